//! Backups: their bucket, schedule and retention, and the restore of a new cluster.

use kube::core::Rule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::placement::LocalReference;
use super::storage::{Azure, Gcs, S3, StorageType, option_rules};
use crate::quantity::Period;
use crate::rule::{INVALID, rule, rules};

/// Incremental snapshots of blocks and policies in another bucket.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Backup {
    /// The backup's bucket, of any provider. Required.
    pub storage: BackupStorage,
    /// Time between two snapshots. Default: 1h. Change: rolling restart.
    #[serde(default)]
    pub interval: Option<Period>,
    /// How long a snapshot is kept after the next was made; an erasure takes this much longer. Default: 1d. Change: rolling
    /// restart.
    #[serde(default)]
    pub retention: Option<Period>,
    /// Age of the newest snapshot from which condition BackedUp is false and an alert fires. Default: three intervals.
    /// Change: live.
    #[serde(default)]
    pub max_age: Option<Period>,
    /// How often every object is verified in both buckets. Backup runs replace a damaged copy. Default: 7d. Change:
    /// rolling restart.
    #[serde(default)]
    pub verify_period: Option<Period>,
    /// The id of another cluster whose backup this one continues, as condition BackedUp names it. Default: none; a restored
    /// cluster continues a backup only in the original's bucket and prefix. Change: rolling restart.
    #[serde(default)]
    #[schemars(length(max = 32), regex(pattern = "^[0-9a-f]{32}$"))]
    pub take_over: Option<String>,
    /// Whether snapshots are suspended, for example in a cluster that only restores one. Change: rolling restart.
    #[serde(default)]
    pub suspended: bool,
    /// The snapshot with which this cluster begins: latest, or a name such as snapshot-12. Used only while its own prefix has no
    /// cluster. Default: none, it begins empty; with spec.storage.recovery Automatic, the latest if there is one. Change: live.
    #[serde(default)]
    #[schemars(length(max = 28), regex(pattern = "^(latest|snapshot-[0-9]+)$"))]
    pub restore: Option<String>,
}

/// Where a backup lives.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = rules(storage_rules())))]
#[non_exhaustive]
pub struct BackupStorage {
    /// S3, GCS or Azure; the block of that name holds its options. Required. Change: rolling restart.
    pub r#type: StorageType,
    /// Folder in the bucket that belongs to this backup alone. Default: namespace/name. Change: rolling restart.
    #[serde(default)]
    #[schemars(
        length(min = 1, max = 256),
        regex(pattern = "^[A-Za-z0-9_-][A-Za-z0-9._-]*(/[A-Za-z0-9_-][A-Za-z0-9._-]*)*$")
    )]
    pub prefix: Option<String>,
    /// Options of S3; with type S3 and only then. A backup's bucket may change, which begins a new backup.
    #[serde(default)]
    pub s3: Option<S3>,
    /// Options of Google Cloud Storage; with type GCS and only then.
    #[serde(default)]
    pub gcs: Option<Gcs>,
    /// Options of Azure Blob Storage; with type Azure and only then.
    #[serde(default)]
    pub azure: Option<Azure>,
    /// Keys for this bucket. Default: the keys or the identity of spec.storage, which must then have the same type.
    #[serde(default)]
    pub credentials: Option<BackupCredentials>,
    /// An AWS role that the nodes assume for this bucket, using the backup's credentials or their own identity; with
    /// type S3 and only then.
    #[serde(default)]
    pub role: Option<BackupRole>,
}

/// A role of AWS, usually of the account that has the backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BackupRole {
    /// The role's ARN. Required. Change: rolling restart.
    #[schemars(length(max = 2048), regex(pattern = "^arn:"))]
    pub arn: String,
    /// The external id that the role's trust policy demands. Default: none. Change: rolling restart.
    #[serde(default)]
    #[schemars(length(min = 2, max = 1224))]
    pub external_id: Option<String>,
}

/// Keys for a backup's bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BackupCredentials {
    /// Secret with the keys. S3: access_key_id and access_key_secret, and session_token for temporary keys. GCS: key.json.
    /// Azure: account_key. Required. Change: rolling restart; other keys in the same Secret are reloaded live.
    pub secret_ref: LocalReference,
    /// The names of the keys in that Secret, if they are not the usual ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_keys: Option<super::storage::SecretKeys>,
}

fn storage_rules() -> Vec<Rule> {
    let in_bucket = rule(
        INVALID,
        ".type",
        "a backup needs a bucket: use S3, GCS or Azure",
        "self.type != 'Filesystem'",
    );
    option_rules().into_iter().chain([in_bucket]).collect()
}
