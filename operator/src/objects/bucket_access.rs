//! The parts of a pod and its ServiceAccount that open the bucket: keys, a cloud identity, and the store's CA.
//!
//! Nodes and scanners get the same parts, each for their own credentials.

use crds::cluster::storage::{Credentials, CredentialsMode, Storage, StorageType};
use k8s_openapi::api::core::v1::{
    EnvVar, ProjectedVolumeSource, ServiceAccountTokenProjection, Volume, VolumeProjection,
};

use super::pod_parts::{FILE_MODE, config_map_volume, only_key, secret_volume, variable};
use crate::cluster::{CREDENTIALS, Cluster};

const STORAGE_CA: &str = "/etc/vivace/storage-ca";
/// The folder of the public CAs in the image.
const SYSTEM_CAS: &str = "/etc/ssl/certs";
const TOKEN: &str = "/var/run/secrets/tracing.vivace.dev/token";

/// A bucket, with the credentials of one kind of pod.
#[derive(Debug, Clone, Copy)]
pub(super) struct BucketAccess<'a> {
    pub(super) storage: &'a Storage,
    pub(super) credentials: Option<&'a Credentials>,
}

impl<'a> BucketAccess<'a> {
    pub(super) fn of_nodes(cluster: &'a Cluster) -> Self {
        let storage = &cluster.spec.storage;
        let credentials = storage.credentials.as_ref();
        Self { storage, credentials }
    }

    pub(super) fn mode(self) -> Option<CredentialsMode> {
        self.credentials.map(|credentials| credentials.mode)
    }

    fn has_workload_identity(self, kind: StorageType) -> bool {
        self.storage.r#type == kind && self.mode() == Some(CredentialsMode::WorkloadIdentity)
    }

    /// Whether new keys in the Secret need a restart. Only those of S3 are reloaded.
    pub(super) fn needs_restart_for_keys(self) -> bool {
        self.storage.r#type != StorageType::S3
    }

    /// The annotation of the ServiceAccount for workload identity, if that is used.
    pub(super) fn account_annotation(self) -> Option<(String, String)> {
        let credentials = self.credentials?;
        if credentials.mode != CredentialsMode::WorkloadIdentity {
            return None;
        }
        let (key, value) = match self.storage.r#type {
            StorageType::S3 => ("eks.amazonaws.com/role-arn", &credentials.role_arn),
            StorageType::GCS => ("iam.gke.io/gcp-service-account", &credentials.gcp_service_account),
            StorageType::Azure => ("azure.workload.identity/client-id", &credentials.azure_client_id),
            StorageType::Filesystem => return None,
        };
        Some((key.to_owned(), value.clone()?))
    }

    pub(super) fn pod_label(self) -> Option<(String, String)> {
        self.has_workload_identity(StorageType::Azure)
            .then(|| ("azure.workload.identity/use".to_owned(), "true".to_owned()))
    }

    pub(super) fn variables(self) -> Vec<EnvVar> {
        let mut variables = Vec::new();
        if self.has_workload_identity(StorageType::S3)
            && let Some(role) = self.credentials.and_then(|credentials| credentials.role_arn.clone())
        {
            // The variables that EKS's webhook would add; with these it adds nothing, and without the webhook they are
            // needed.
            variables.push(variable("AWS_ROLE_ARN", role));
            variables.push(variable("AWS_WEB_IDENTITY_TOKEN_FILE", format!("{TOKEN}/token")));
            let region = self.storage.s3.as_ref().and_then(|s3| s3.region.clone());
            variables.extend(region.map(|region| variable("AWS_REGION", region)));
        }
        if self.storage.tls.ca_config_map_ref.is_some() {
            variables.push(variable("SSL_CERT_FILE", format!("{STORAGE_CA}/ca.crt")));
            // The file alone would replace the image's CAs, which token issuers and remote write need.
            variables.push(variable("SSL_CERT_DIR", SYSTEM_CAS.to_owned()));
        }
        variables
    }

    pub(super) fn keys_volume(self) -> Option<Volume> {
        let reference = self.credentials?.secret_ref.as_ref()?;
        Some(secret_volume("credentials", reference.name.clone()))
    }

    pub(super) fn ca_volume(self) -> Option<Volume> {
        let reference = self.storage.tls.ca_config_map_ref.as_ref()?;
        let items = only_key(reference, "ca.crt".to_owned());
        Some(config_map_volume("storage-ca", reference.name.clone(), items))
    }

    pub(super) fn token_volume(self) -> Option<Volume> {
        self.has_workload_identity(StorageType::S3).then(|| Volume {
            name: "token".to_owned(),
            projected: Some(ProjectedVolumeSource {
                default_mode: FILE_MODE,
                sources: Some(vec![VolumeProjection {
                    service_account_token: Some(ServiceAccountTokenProjection {
                        audience: Some("sts.amazonaws.com".to_owned()),
                        expiration_seconds: Some(3_600),
                        path: "token".to_owned(),
                    }),
                    ..VolumeProjection::default()
                }]),
            }),
            ..Volume::default()
        })
    }
}

/// Where one of the volumes of a [`BucketAccess`] is mounted; `None` for any other volume.
pub(super) fn mount_path(volume: &str) -> Option<&'static str> {
    match volume {
        "credentials" => Some(CREDENTIALS),
        "storage-ca" => Some(STORAGE_CA),
        "token" => Some(TOKEN),
        _ => None,
    }
}
