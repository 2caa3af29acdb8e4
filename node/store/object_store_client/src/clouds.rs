//! The clients of S3, Google Cloud Storage and Azure, from settings and environment.
//!
//! The environment is read because platforms put the inputs of the credential chain (IRSA, ECS, workload identity)
//! there. Invariant: settings override the environment, and if the settings name keys, no part of a credential comes
//! from the environment: a mix of both gives an invalid signature and a misleading error. The environment is a
//! parameter; an empty variable counts as unset.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use anyhow::anyhow;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{MicrosoftAzure, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{Certificate, ClientOptions, RetryConfig};
use settings::storage::{AzureSettings, GcsSettings, S3Settings, StorageSettings};

use super::keys::{Files, KeyFiles};
use super::{read_secret, throttling};

/// Idle connections kept open per host.
const IDLE_CONNECTIONS: usize = 32;

/// Environment variables; those that are not UTF-8 are ignored.
pub(super) type Environment = [(String, String)];

pub(super) fn environment() -> Vec<(String, String)> {
    let all = std::env::vars_os();
    all.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(_, value)| !value.is_empty())
        .collect()
}

pub(super) fn s3(storage: &StorageSettings, s3: &S3Settings, environment: &Environment) -> anyhow::Result<AmazonS3> {
    Ok(s3_builder(storage, s3, environment)?.build()?)
}

pub(super) fn s3_builder(
    storage: &StorageSettings,
    s3: &S3Settings,
    environment: &Environment,
) -> anyhow::Result<AmazonS3Builder> {
    let key_files = match (&s3.access_key_id_file, &s3.secret_access_key_file) {
        (Some(id), Some(secret)) => Some(Files {
            id: id.clone(),
            secret: secret.clone(),
            token: s3.session_token_file.clone(),
        }),
        _ => None,
    };
    // Objects are deleted one by one, because not every S3-compatible store implements `DeleteObjects`.
    let mut builder = AmazonS3Builder::new().with_disable_bulk_delete(true);
    for (name, value) in environment.iter().filter(|(name, _)| name.starts_with("AWS_")) {
        use AmazonS3ConfigKey::{AccessKeyId, SecretAccessKey, Token};
        match name.to_ascii_lowercase().parse() {
            Ok(AccessKeyId | SecretAccessKey | Token) if key_files.is_some() => {}
            Ok(key) => builder = builder.with_config(key, value),
            Err(_) => {}
        }
    }
    let from_environment = || {
        let named = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint];
        named.iter().find_map(|key| builder.get_config_value(key))
    };
    // The client appends a slash of its own, so a trailing one is removed.
    let endpoint = s3.endpoint.clone().or_else(from_environment);
    let endpoint = endpoint.map(|url| url.trim_end_matches('/').to_owned());
    let (endpoint, bucket_in_host) = resolve_addressing(s3, endpoint);
    builder = builder
        .with_bucket_name(&s3.bucket)
        .with_virtual_hosted_style_request(bucket_in_host)
        .with_allow_http(s3.allow_http)
        .with_client_options(client(storage, s3.allow_http)?)
        .with_http_connector(throttling::Connector::new(storage))
        .with_retry(retry(storage));
    if let Some(region) = &s3.region {
        builder = builder.with_region(region);
    }
    if let Some(endpoint) = endpoint {
        // This key overrides all other endpoint settings.
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
    }
    if let Some(files) = key_files {
        builder = builder.with_credentials(Arc::new(KeyFiles::open(files)?));
    }
    if let Some(key) = &s3.kms_key_id {
        builder = builder.with_sse_kms_encryption(key);
    }
    Ok(builder)
}

/// The endpoint in the form that the client expects, and whether to use virtual-hosted-style requests. In that style
/// the client expects the bucket name in the endpoint's host, where some users have already put it.
fn resolve_addressing(s3: &S3Settings, endpoint: Option<String>) -> (Option<String>, bool) {
    let bucket = &s3.bucket;
    // A wildcard certificate covers only one label, so not a bucket name with a dot.
    let has_certificate = !bucket.contains('.');
    let Some((scheme, rest)) = endpoint.as_deref().and_then(|url| url.split_once("://")) else {
        return (endpoint, s3.virtual_hosted_style && has_certificate);
    };
    let host = rest.split('/').next().unwrap_or_default();
    let has_bucket_in_host = host
        .strip_prefix(bucket.as_str())
        .is_some_and(|rest| rest.starts_with('.'));
    let is_address = host.parse::<SocketAddr>().is_ok() || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    match s3.virtual_hosted_style {
        true if has_bucket_in_host => (endpoint, true),
        true if !is_address && (has_certificate || scheme == "http") => {
            (Some(format!("{scheme}://{bucket}.{rest}")), true)
        }
        _ => (endpoint, false),
    }
}

pub(super) fn gcs(
    storage: &StorageSettings,
    gcs: &GcsSettings,
    environment: &Environment,
) -> anyhow::Result<GoogleCloudStorage> {
    Ok(gcs_with_url(storage, gcs, environment)?.0)
}

/// The client, and the URL of its server if that is not Google's.
pub(super) fn gcs_with_url(
    storage: &StorageSettings,
    gcs: &GcsSettings,
    environment: &Environment,
) -> anyhow::Result<(GoogleCloudStorage, Option<String>)> {
    use GoogleConfigKey::{ApplicationCredentials, BaseUrl, ServiceAccount, ServiceAccountKey};
    let mut builder = GoogleCloudStorageBuilder::new();
    for (name, value) in environment {
        let key = match name.as_str() {
            "SERVICE_ACCOUNT" => Ok(ServiceAccount),
            _ if name.starts_with("GOOGLE_") => name.to_ascii_lowercase().parse(),
            _ => continue,
        };
        match key {
            Ok(ServiceAccount | ServiceAccountKey | ApplicationCredentials) if gcs.service_account_file.is_some() => {}
            Ok(key) => builder = builder.with_config(key, value),
            Err(_) => {}
        }
    }
    if let Some(key) = &gcs.service_account_file {
        builder = builder.with_service_account_path(key.to_string_lossy());
    }
    // A service account key for a test server holds that server's URL. An unreadable key is left to the client to
    // report.
    let key = builder
        .get_config_value(&ServiceAccount)
        .and_then(|path| std::fs::read_to_string(path).ok())
        .or_else(|| builder.get_config_value(&ServiceAccountKey));
    let url = builder.get_config_value(&BaseUrl).or_else(|| {
        let key: serde_json::Value = serde_json::from_str(&key?).ok()?;
        Some(key.get("gcs_base_url")?.as_str()?.to_owned())
    });
    let allow_http = url.as_ref().is_some_and(|url| url.starts_with("http://"));
    builder = builder
        .with_bucket_name(&gcs.bucket)
        // Objects are deleted one by one, and a batch would hide the status of a refusal.
        .with_disable_bulk_delete(true)
        .with_client_options(client(storage, allow_http)?)
        .with_http_connector(throttling::Connector::new(storage))
        .with_retry(retry(storage));
    Ok((builder.build()?, url))
}

pub(super) fn azure(storage: &StorageSettings, azure: &AzureSettings) -> anyhow::Result<MicrosoftAzure> {
    Ok(azure_builder(storage, azure)?.build()?)
}

pub(super) fn azure_builder(storage: &StorageSettings, azure: &AzureSettings) -> anyhow::Result<MicrosoftAzureBuilder> {
    let mut builder = MicrosoftAzureBuilder::from_env()
        .with_account(&azure.account)
        .with_container_name(&azure.container)
        .with_allow_http(azure.allow_http)
        .with_client_options(client(storage, azure.allow_http)?)
        .with_http_connector(throttling::Connector::new(storage))
        .with_retry(retry(storage));
    if let Some(endpoint) = &azure.endpoint {
        builder = builder.with_endpoint(endpoint.clone());
    }
    if let Some(key) = &azure.account_key_file {
        builder = builder.with_access_key(read_secret(key)?);
    }
    if let Some(id) = &azure.client_id {
        builder = builder.with_client_id(id);
    }
    Ok(builder)
}

pub(super) fn client(storage: &StorageSettings, allow_http: bool) -> anyhow::Result<ClientOptions> {
    let options = ClientOptions::new()
        .with_timeout(storage.request_timeout.duration())
        .with_connect_timeout(storage.connect_timeout.duration())
        .with_pool_max_idle_per_host(IDLE_CONNECTIONS)
        .with_allow_http(allow_http);
    let authorities = storage.ca_file.as_deref().map(authorities).transpose()?;
    Ok((authorities.into_iter().flatten()).fold(options, ClientOptions::with_root_certificate))
}

fn authorities(file: &Path) -> anyhow::Result<Vec<Certificate>> {
    let pem = settings::read_text(file).map_err(|error| anyhow!("storage.ca_file: {error}"))?;
    let certificates = Certificate::from_pem_bundle(pem.trim_start_matches('\u{feff}').as_bytes()).ok();
    let certificates = certificates.filter(|certificates| !certificates.is_empty());
    certificates.ok_or_else(|| anyhow!("storage.ca_file: {} must hold certificates as PEM", file.display()))
}

fn retry(storage: &StorageSettings) -> RetryConfig {
    RetryConfig {
        max_retries: storage.retries_max as usize,
        retry_timeout: storage.retry_budget.duration(),
        ..RetryConfig::default()
    }
}

#[cfg(test)]
mod tests;
