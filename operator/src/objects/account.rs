//! The nodes' ServiceAccount, with the annotations for cloud workload identity.

use std::collections::BTreeMap;

use crds::cluster::storage::{CredentialsMode, StorageType};
use k8s_openapi::api::core::v1::ServiceAccount;

use super::metadata;
use crate::cluster::Cluster;

/// Name of the account: from the spec, or the cluster's.
pub(crate) fn name(cluster: &Cluster) -> String {
    let written = cluster.spec.service_account.name.clone();
    written.unwrap_or_else(|| cluster.name.clone())
}

pub(crate) fn build(cluster: &Cluster) -> Option<ServiceAccount> {
    let wanted = &cluster.spec.service_account;
    if !wanted.create {
        return None;
    }
    let mut annotations = BTreeMap::from_iter(identity(cluster));
    annotations.extend(wanted.annotations.clone());
    let mut metadata = metadata(cluster, name(cluster));
    metadata.annotations = (!annotations.is_empty()).then_some(annotations);
    Some(ServiceAccount {
        metadata,
        // Nodes never call the API server; the token for workload identity has its own volume.
        automount_service_account_token: Some(false),
        ..ServiceAccount::default()
    })
}

/// The annotation for workload identity, if that is used.
fn identity(cluster: &Cluster) -> Option<(String, String)> {
    let storage = &cluster.spec.storage;
    let credentials = storage.credentials.as_ref()?;
    if credentials.mode != CredentialsMode::WorkloadIdentity {
        return None;
    }
    let (key, value) = match storage.r#type {
        StorageType::S3 => ("eks.amazonaws.com/role-arn", &credentials.role_arn),
        StorageType::GCS => ("iam.gke.io/gcp-service-account", &credentials.gcp_service_account),
        StorageType::Azure => ("azure.workload.identity/client-id", &credentials.azure_client_id),
        StorageType::Filesystem => return None,
    };
    Some((key.to_owned(), value.clone()?))
}
