//! The ServiceAccounts of nodes and scanners, with the annotations for cloud workload identity.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ServiceAccount;
use kube::core::ObjectMeta;

use super::bucket_access::BucketAccess;
use super::metadata;
use crate::cluster::Cluster;

/// Name of the nodes' account: from the spec, or the cluster's.
pub(crate) fn name(cluster: &Cluster) -> String {
    let written = cluster.spec.service_account.name.clone();
    written.unwrap_or_else(|| cluster.name.clone())
}

/// The nodes' account, unless it is the user's.
pub(crate) fn build(cluster: &Cluster) -> Option<ServiceAccount> {
    let (wanted, access) = (&cluster.spec.service_account, BucketAccess::of_nodes(cluster));
    wanted
        .create
        .then(|| with_identity(metadata(cluster, name(cluster)), access, &wanted.annotations))
}

pub(super) fn with_identity(
    mut metadata: ObjectMeta,
    access: BucketAccess<'_>,
    written: &BTreeMap<String, String>,
) -> ServiceAccount {
    let mut annotations = BTreeMap::from_iter(access.account_annotation());
    annotations.extend(written.clone());
    metadata.annotations = (!annotations.is_empty()).then_some(annotations);
    ServiceAccount {
        metadata,
        // The pods never call the API server; the token for workload identity has its own volume.
        automount_service_account_token: Some(false),
        ..ServiceAccount::default()
    }
}
