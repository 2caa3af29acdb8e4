//! The bucket and the credentials for it.
//!
//! One flat enum says which store it is, and one optional block per store holds its options: an enum with data would
//! not make a structural schema. The data's location (type, bucket, prefix) is fixed once a bucket has the blocks; how it
//! is reached is not.

use kube::core::Rule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::rule::{FORBIDDEN, INVALID, REQUIRED, immutable, present, rule, rules, value};
use crate::section::section;

/// The folder of a node's volume that is the store with type Filesystem.
pub const FOLDER: &str = "objects";

/// Kind of object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StorageType {
    /// S3 or an S3-compatible store.
    S3,
    /// Google Cloud Storage.
    GCS,
    /// Azure Blob Storage.
    Azure,
    /// A folder on the node's own volume: for a single node.
    Filesystem,
}

/// The treatment of a prefix whose cluster has lost all volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum Recovery {
    /// The cluster is Stalled until kubectl tracing restore.
    #[default]
    Manual,
    /// The cluster is rebuilt from the bucket, unless its former nodes still run. An empty bucket is restored from the backup,
    /// if that has a snapshot.
    Automatic,
}

/// Where blocks live.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = rules(storage_rules())))]
pub struct Storage {
    /// Kind of object store; the block of that name holds its options. Required. Change: immutable, except from Filesystem
    /// to a bucket, into which the blocks are then moved.
    pub r#type: StorageType,
    /// Folder in the bucket that belongs to this cluster alone. Default: namespace/name. Change: immutable.
    #[serde(default)]
    #[schemars(
        length(min = 1, max = 256),
        regex(pattern = "^[A-Za-z0-9_-][A-Za-z0-9._-]*(/[A-Za-z0-9_-][A-Za-z0-9._-]*)*$")
    )]
    pub prefix: Option<String>,
    /// Prefix of another cluster in the same bucket, whose blocks this one begins with (namespace/name where that cluster names
    /// none). They are copied; the other cluster is not affected. Used only until this cluster is bootstrapped.
    /// Default: none, it begins empty. Change: live.
    #[serde(default)]
    #[schemars(
        length(min = 1, max = 256),
        regex(pattern = "^[A-Za-z0-9_-][A-Za-z0-9._-]*(/[A-Za-z0-9_-][A-Za-z0-9._-]*)*$")
    )]
    pub restore_from: Option<String>,
    /// Whether a cluster without volumes, as on a new Kubernetes, is rebuilt from its bucket without a command, and an empty
    /// bucket is restored from spec.backup. Change: live.
    #[serde(default)]
    pub recovery: Recovery,
    /// Options of S3; with type S3 and only then.
    #[serde(default)]
    pub s3: Option<S3>,
    /// Options of Google Cloud Storage; with type GCS and only then.
    #[serde(default)]
    pub gcs: Option<Gcs>,
    /// Options of Azure Blob Storage; with type Azure and only then.
    #[serde(default)]
    pub azure: Option<Azure>,
    /// Credentials for the object store. Required except for Filesystem.
    #[serde(default)]
    pub credentials: Option<Credentials>,
    /// TLS trust for the object store.
    #[serde(default)]
    pub tls: StorageTls,
}

/// S3 or an S3-compatible store.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct S3 {
    /// Name of the bucket. Required. Change: immutable.
    #[schemars(length(min = 3, max = 63), regex(pattern = "^[a-z0-9][a-z0-9.-]*[a-z0-9]$"))]
    pub bucket: String,
    /// Region. Default: us-east-1, which most other S3-compatible stores accept too. Change: rolling restart.
    #[serde(default)]
    #[schemars(length(min = 1, max = 64))]
    pub region: Option<String>,
    /// URL of a store that is not Amazon's. Default: Amazon's for the region. Change: rolling restart.
    #[serde(default)]
    #[schemars(length(max = 512), regex(pattern = "^https?://[^/]+/?$"))]
    pub endpoint: Option<String>,
    /// Use URLs of the form endpoint/bucket/key instead of bucket.endpoint/key. Default: true with an endpoint, false without. Change: rolling
    /// restart.
    #[serde(default)]
    pub force_path_style: Option<bool>,
    /// KMS key with which the store encrypts objects. Default: the bucket's own setting. Change: rolling restart.
    #[serde(default)]
    #[schemars(length(min = 1, max = 2048))]
    pub kms_key_id: Option<String>,
}

/// Google Cloud Storage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Gcs {
    /// Name of the bucket. Required. Change: immutable.
    #[schemars(length(min = 3, max = 222), regex(pattern = "^[a-z0-9][a-z0-9._-]*[a-z0-9]$"))]
    pub bucket: String,
}

/// Azure Blob Storage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Azure {
    /// Storage account. Required. Change: immutable.
    #[schemars(length(min = 3, max = 24), regex(pattern = "^[a-z0-9]+$"))]
    pub account: String,
    /// Container. Required. Change: immutable.
    #[schemars(length(min = 3, max = 63), regex(pattern = "^[a-z0-9][a-z0-9-]*[a-z0-9]$"))]
    pub container: String,
    /// URL of a store that is not Azure's, with the account in its path. Default: Azure's. Change: rolling restart.
    #[serde(default)]
    #[schemars(length(max = 512), regex(pattern = "^https?://"))]
    pub endpoint: Option<String>,
}

/// Credentials for the object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum CredentialsMode {
    /// Keys from a Secret, mounted as files.
    #[default]
    Static,
    /// The ServiceAccount's token is exchanged for keys: IRSA, GKE and Azure workload identity.
    WorkloadIdentity,
    /// EKS Pod Identity: an association made outside; nothing is injected here.
    PodIdentity,
    /// The machine's own identity, from its metadata service. Default machines of EKS hide it from pods, and default
    /// machines of GKE may only read.
    NodeIdentity,
}

section! {
    /// Credentials for the object store.
    pub struct Credentials {
        /// Source of the credentials. Change: rolling restart.
        mode: CredentialsMode = CredentialsMode::Static,
        /// Secret with the keys, with mode Static and only then. S3: access_key_id, access_key_secret and session_token
        /// where there is one. GCS: key.json. Azure: account_key. Change: rolling restart; other keys in the same
        /// Secret are reloaded live with S3.
        secret_ref: Option<super::placement::LocalReference> = None,
        /// The names of the keys in that Secret, if they are not the usual ones; with mode Static and only then.
        #[serde(skip_serializing_if = "Option::is_none")]
        secret_keys: Option<SecretKeys> = None,
        /// IAM role that the ServiceAccount assumes. Required with S3 and mode WorkloadIdentity, and only then. Change: rolling restart.
        #[schemars(length(max = 2048), regex(pattern = "^arn:[^:]+:iam::[0-9]+:role/.+$"))]
        role_arn: Option<String> = None,
        /// Client id of the managed identity. Required with Azure and mode WorkloadIdentity, allowed with NodeIdentity. Change:
        /// rolling restart.
        #[schemars(length(max = 36), regex(pattern = "^[0-9a-fA-F-]{36}$"))]
        azure_client_id: Option<String> = None,
        /// Google service account that the ServiceAccount impersonates; with GCS and mode WorkloadIdentity. Default: the
        /// ServiceAccount itself is granted access. Change: rolling restart.
        #[schemars(length(max = 320), regex(pattern = "^[^@]+@[^@]+$"))]
        gcp_service_account: Option<String> = None,
    }
}

/// A key of a Secret, which is also the name of its file.
const KEY_PATTERN: &str = "^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$";

section! {
    /// The names of the keys in a Secret with credentials for an object store.
    #[derive(Eq)]
    #[non_exhaustive]
    pub struct SecretKeys {
        /// The access key id of S3. Default: access_key_id. Change: rolling restart.
        #[schemars(length(max = 253), regex(pattern = KEY_PATTERN))]
        #[serde(skip_serializing_if = "Option::is_none")]
        access_key_id: Option<String> = None,
        /// The secret access key of S3. Default: access_key_secret. Change: rolling restart.
        #[schemars(length(max = 253), regex(pattern = KEY_PATTERN))]
        #[serde(skip_serializing_if = "Option::is_none")]
        secret_access_key: Option<String> = None,
        /// The session token of S3. Default: session_token, if the Secret has that key. Change: rolling restart.
        #[schemars(length(max = 253), regex(pattern = KEY_PATTERN))]
        #[serde(skip_serializing_if = "Option::is_none")]
        session_token: Option<String> = None,
        /// The service account key of GCS. Default: key.json. Change: rolling restart.
        #[schemars(length(max = 253), regex(pattern = KEY_PATTERN))]
        #[serde(skip_serializing_if = "Option::is_none")]
        service_account_key: Option<String> = None,
        /// The account key of Azure. Default: account_key. Change: rolling restart.
        #[schemars(length(max = 253), regex(pattern = KEY_PATTERN))]
        #[serde(skip_serializing_if = "Option::is_none")]
        account_key: Option<String> = None,
    }
}

section! {
    /// TLS trust for the object store.
    pub struct StorageTls {
        /// ConfigMap with the certificates of the store's CA. Default: the root CAs in the image. Change: rolling restart.
        ca_config_map_ref: Option<ConfigMapKey> = None,
    }
}

/// One key of a ConfigMap in the same namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigMapKey {
    /// Name of the ConfigMap. Required. Change: rolling restart.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key in it. Change: rolling restart.
    #[serde(default = "ca_key")]
    #[schemars(length(min = 1, max = 253), regex(pattern = "^[-._a-zA-Z0-9]+$"))]
    pub key: String,
}

fn ca_key() -> String {
    "ca.crt".to_owned()
}

/// The rules that tie each store's block of options to its type.
pub(super) fn option_rules() -> [Rule; 3] {
    [("s3", "S3"), ("gcs", "GCS"), ("azure", "Azure")].map(|(name, kind)| {
        rule(
            INVALID,
            &format!(".{name}"),
            &format!("{name} goes with type {kind}, and only with it"),
            format!("has(self.{name}) == (self.type == '{kind}')"),
        )
    })
}

/// The rules of the [`Credentials`] at `path` below the rules' object. `kind` is CEL for the type of the store.
pub(super) fn credential_rules(path: &str, kind: &str) -> Vec<Rule> {
    let mode = value("self", &format!("{path}.mode"), "'Static'");
    let has = |field: &str| present("self", &format!("{path}.{field}"));
    let only_with = |field: &str, condition: String, message: &str| {
        let expression = format!("!({}) || ({condition})", has(field));
        rule(FORBIDDEN, &format!(".{path}.{field}"), message, expression)
    };
    vec![
        rule(
            REQUIRED,
            &format!(".{path}.secretRef"),
            "credentials.mode Static needs credentials.secretRef.name, a Secret in this namespace",
            format!(
                "!({}) || {mode} != 'Static' || has(self.{path}.secretRef)",
                present("self", path)
            ),
        ),
        only_with(
            "secretRef",
            format!("{mode} == 'Static'"),
            "a Secret goes with credentials.mode Static, and only with it",
        ),
        only_with(
            "secretKeys",
            format!("{mode} == 'Static'"),
            "the keys of a Secret go with credentials.mode Static, and only with it",
        ),
        only_with(
            "roleArn",
            format!("{mode} == 'WorkloadIdentity' && {kind} == 'S3'"),
            "goes with type S3 and credentials.mode WorkloadIdentity, and only with them",
        ),
        only_with(
            "azureClientId",
            format!("({mode} == 'WorkloadIdentity' || {mode} == 'NodeIdentity') && {kind} == 'Azure'"),
            "goes with type Azure and credentials.mode WorkloadIdentity or NodeIdentity, and only with them",
        ),
        only_with(
            "gcpServiceAccount",
            format!("{mode} == 'WorkloadIdentity' && {kind} == 'GCS'"),
            "goes with type GCS and credentials.mode WorkloadIdentity, and only with them",
        ),
        rule(
            REQUIRED,
            &format!(".{path}.roleArn"),
            "with S3, credentials.mode WorkloadIdentity needs credentials.roleArn",
            format!("{mode} != 'WorkloadIdentity' || {kind} != 'S3' || has(self.{path}.roleArn)"),
        ),
        rule(
            REQUIRED,
            &format!(".{path}.azureClientId"),
            "with Azure, credentials.mode WorkloadIdentity needs credentials.azureClientId",
            format!("{mode} != 'WorkloadIdentity' || {kind} != 'Azure' || has(self.{path}.azureClientId)"),
        ),
        rule(
            INVALID,
            &format!(".{path}.mode"),
            "PodIdentity is EKS's: it goes with type S3 only",
            format!("{mode} != 'PodIdentity' || {kind} == 'S3'"),
        ),
    ]
}

fn storage_rules() -> Vec<Rule> {
    let mut rules = Vec::from(option_rules());
    rules.push(rule(
        REQUIRED,
        ".credentials",
        "set the nodes' credentials: credentials: {secretRef: {name: ...}}, or a mode; Filesystem needs none",
        "has(self.credentials) == (self.type != 'Filesystem')",
    ));
    rules.extend(credential_rules("credentials", "self.type"));
    rules.push(rule(
        INVALID,
        ".restoreFrom",
        "names the prefix of another cluster in the same bucket: it cannot be this cluster's own, nor go with type Filesystem",
        "!has(self.restoreFrom) || (self.type != 'Filesystem' && (!has(self.prefix) || self.restoreFrom != self.prefix))",
    ));
    rules
}

/// The rules that fix the data's location. They stand at the resource's root, because its status says where the data is.
pub(crate) fn location_rules() -> Vec<Rule> {
    let folder = value("oldSelf", "status.storage.folder", "''");
    let may_move = format!(
        "!{bootstrapped} || ({folder} != '' && !has(oldSelf.status.storage.copiedAt) && (self.spec.storage.type != 'Filesystem' || \
         {folder} == (has(self.spec.storage.prefix) ? '{FOLDER}/' + self.spec.storage.prefix : '{FOLDER}')))",
        bootstrapped = value("oldSelf", "status.bootstrapped", "true"),
    );
    let fields = [
        "type",
        "prefix",
        "s3.bucket",
        "gcs.bucket",
        "azure.account",
        "azure.container",
    ];
    let fixed = fields.map(|field| {
        let message =
            "is fixed, since the data would stay behind; only blocks on a node's volume can move, into a bucket";
        let mut rule = match field {
            "type" => rule(
                FORBIDDEN,
                ".spec.storage.type",
                message,
                "self.spec.storage.type == oldSelf.spec.storage.type",
            ),
            _ => immutable(&format!("spec.storage.{field}"), "''", message),
        };
        // A change of the type is refused once, by its own rule.
        if field.contains('.') {
            rule.rule = format!("self.spec.storage.type != oldSelf.spec.storage.type || {}", rule.rule);
        }
        rule.rule = format!("{} || {may_move}", rule.rule);
        rule
    });
    fixed.into()
}
