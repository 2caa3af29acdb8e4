//! The nodes' settings for the cluster's bucket and for its backup, and the scanners' for the bucket.

use std::path::PathBuf;

use crds::Period;
use crds::cluster::storage::{Credentials, CredentialsMode, Recovery, Storage, StorageType};
use settings::backup::{AUTOMATIC, BackupSettings, RoleSettings};
use settings::storage::{AzureSettings, FilesystemSettings, GcsSettings, S3Settings, StorageSettings};

use crate::cluster::scanners::ScannerKeys;
use crate::cluster::secrets::StoreKeys;
use crate::cluster::{BACKUP_CREDENTIALS, CREDENTIALS, Cluster, Problem, period};

/// The mounted Secret of static credentials.
struct KeyFiles<'a> {
    folder: &'static str,
    names: StoreKeys<'a>,
    has_session_token: bool,
}

impl<'a> KeyFiles<'a> {
    fn of(cluster: &'a Cluster) -> Self {
        Self {
            folder: CREDENTIALS,
            names: StoreKeys::of_storage(&cluster.spec),
            has_session_token: cluster.has_session_token,
        }
    }
}

/// The share of a volume for the disk cache, which gives way to the log and to merges.
const READ_CACHE_PERCENT: u64 = 50;

pub(super) fn storage(cluster: &Cluster) -> StorageSettings {
    let mut storage = bucket(&cluster.spec.storage, cluster.prefix.clone(), &KeyFiles::of(cluster));
    if cluster.spec.storage.r#type != StorageType::Filesystem {
        let mebibytes = (cluster.disk_bytes >> 20) * READ_CACHE_PERCENT / 100;
        storage.read_cache = Some(settings::ByteSize(mebibytes << 20));
    }
    storage
}

/// The nodes' bucket, with their timeouts and without their disk. `own` replaces the nodes' credentials.
pub(super) fn for_scanners(cluster: &Cluster, own: Option<&Credentials>, secret: &ScannerKeys) -> StorageSettings {
    let mut settings = StorageSettings {
        read_cache: None,
        move_from: None,
        ..cluster.settings.storage.clone()
    };
    if let Some(own) = own {
        let storage = Storage {
            credentials: Some(own.clone()),
            ..cluster.spec.storage.clone()
        };
        let keys = KeyFiles {
            folder: CREDENTIALS,
            names: StoreKeys::new(own.secret_keys.as_ref()),
            has_session_token: secret.has_session_token,
        };
        let StorageSettings { s3, gcs, azure, .. } = bucket(&storage, cluster.prefix.clone(), &keys);
        (settings.s3, settings.gcs, settings.azure) = (s3, gcs, azure);
    }
    settings
}

pub(super) fn backup(cluster: &Cluster, problems: &mut Vec<Problem>) -> Option<BackupSettings> {
    let wanted = cluster.spec.backup.as_ref()?;
    let target = wanted.storage.clone();
    let mut storage = Storage {
        r#type: target.r#type,
        s3: target.s3,
        gcs: target.gcs,
        azure: target.azure,
        ..cluster.spec.storage.clone()
    };
    let mut keys = KeyFiles::of(cluster);
    if let Some(credentials) = &wanted.storage.credentials {
        storage.credentials = Some(Credentials::default());
        keys = KeyFiles {
            folder: BACKUP_CREDENTIALS,
            names: StoreKeys::new(credentials.secret_keys.as_ref()),
            has_session_token: cluster.has_backup_session_token,
        };
    } else if target.r#type != cluster.spec.storage.r#type {
        problems.push(Problem::new(
            "spec.backup.storage.credentials",
            "spec.storage is of another type, so name a Secret with the keys",
        ));
    }
    let prefix = target
        .prefix
        .unwrap_or_else(|| format!("{}/{}", cluster.namespace, cluster.name));
    let mut parsed =
        |field: &str, written: &Option<Period>| Some(settings::Period(period(field, written.as_ref()?, problems)));
    let mut backup = BackupSettings::default();
    backup.storage = bucket(&storage, prefix, &keys);
    backup.interval = parsed("spec.backup.interval", &wanted.interval).unwrap_or(backup.interval);
    backup.retention = parsed("spec.backup.retention", &wanted.retention).unwrap_or(backup.retention);
    backup.suspended = wanted.suspended;
    backup.verify_period = parsed("spec.backup.verifyPeriod", &wanted.verify_period);
    backup.take_over.clone_from(&wanted.take_over);
    backup.role = target.role.map(|wanted| {
        let mut role = RoleSettings::default();
        role.arn = wanted.arn;
        role.external_id = wanted.external_id;
        role
    });
    let own = &cluster.spec.storage;
    let is_automatic = own.recovery == Recovery::Automatic && own.restore_from.is_none();
    backup.restore = wanted.restore.clone().or(is_automatic.then(|| AUTOMATIC.to_owned()));
    if parsed("spec.backup.maxAge", &wanted.max_age).is_some_and(|age| age <= backup.interval) {
        problems.push(Problem::new("spec.backup.maxAge", "must be longer than the interval"));
    }
    Some(backup)
}

fn bucket(wanted: &Storage, prefix: String, keys: &KeyFiles<'_>) -> StorageSettings {
    let credentials = wanted.credentials.clone().unwrap_or_default();
    let file = |key: &str| {
        (credentials.mode == CredentialsMode::Static).then(|| PathBuf::from(format!("{}/{key}", keys.folder)))
    };
    let is_plain = |endpoint: &Option<String>| endpoint.as_deref().is_some_and(|url| url.starts_with("http://"));
    let mut storage = StorageSettings {
        prefix,
        ..StorageSettings::default()
    };
    match wanted.r#type {
        StorageType::Filesystem => {
            storage.r#type = settings::storage::StorageType::Filesystem;
            storage.filesystem = Some(FilesystemSettings::default());
        }
        StorageType::S3 => {
            storage.r#type = settings::storage::StorageType::S3;
            storage.s3 = wanted.s3.as_ref().map(|s3| S3Settings {
                bucket: s3.bucket.clone(),
                region: s3.region.clone(),
                endpoint: s3.endpoint.as_deref().map(|url| url.trim_end_matches('/').to_owned()),
                allow_http: is_plain(&s3.endpoint),
                virtual_hosted_style: !s3.force_path_style.unwrap_or(s3.endpoint.is_some()),
                access_key_id_file: file(keys.names.access_key_id),
                secret_access_key_file: file(keys.names.secret_access_key),
                session_token_file: keys.has_session_token.then(|| file(keys.names.session_token)).flatten(),
                kms_key_id: s3.kms_key_id.clone(),
            });
        }
        StorageType::GCS => {
            storage.r#type = settings::storage::StorageType::GCS;
            storage.gcs = wanted.gcs.as_ref().map(|gcs| GcsSettings {
                bucket: gcs.bucket.clone(),
                service_account_file: file(keys.names.service_account_key),
            });
        }
        StorageType::Azure => {
            storage.r#type = settings::storage::StorageType::Azure;
            storage.azure = wanted.azure.as_ref().map(|azure| AzureSettings {
                account: azure.account.clone(),
                container: azure.container.clone(),
                endpoint: azure.endpoint.clone(),
                allow_http: is_plain(&azure.endpoint),
                account_key_file: file(keys.names.account_key),
                client_id: credentials.azure_client_id.clone(),
            });
        }
    }
    storage
}
