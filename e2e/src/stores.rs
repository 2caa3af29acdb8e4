//! Third-party object stores, started on loopback, with the settings to reach them.
//!
//! [`start`] returns a [`Store`]: a process with one empty bucket. Its [`Settings`] configure either a test's client
//! ([`Settings::client`]) or a node ([`Settings::for_node`]).

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::signer::Signer as _;
use object_store::{ClientOptions, ObjectStore};
use s3s::crypto::{Checksum as _, Sha256};
use serde_json::{Value, json};

use crate::base64;
use crate::client::http_client;
use crate::gcs_proxy::GcsProxy;
use crate::process::{Process, START_TIMEOUT, free_addr};
use crate::s3::{ACCESS_KEY, Dialect, REGION, S3Server, SECRET_KEY, client_builder};
use crate::tools::Tool;

/// The bucket or container of every store. Some stores refuse names under three characters.
pub const BUCKET: &str = "traces";

/// Azurite's only account, as documented by its authors.
const AZURE_ACCOUNT: &str = "devstoreaccount1";
const AZURE_KEY: &str = "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";

/// Node.js programs are slow to start on a busy machine.
const STORE_START_TIMEOUT: Duration = Duration::from_secs(240);

/// How to reach a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Settings {
    /// An S3-compatible store, with path-style requests over plain HTTP.
    S3 {
        /// `http://HOST:PORT`.
        endpoint: String,
        /// An existing bucket.
        bucket: String,
        /// Access key id.
        access_key: String,
        /// Secret access key.
        secret_key: String,
    },
    /// Azure Blob Storage or a compatible store.
    Azure {
        /// The base URL, with the account in its path.
        endpoint: String,
        account: String,
        /// The account's shared key, in base64.
        key: String,
        /// An existing container.
        container: String,
    },
    /// Google Cloud Storage or a compatible store, without authentication.
    Gcs {
        /// `http://HOST:PORT`.
        endpoint: String,
        /// An existing bucket.
        bucket: String,
    },
}

/// A running store; its process is killed on drop.
#[derive(Debug)]
pub struct Store {
    /// The display name.
    pub name: &'static str,
    /// How to reach its bucket.
    pub settings: Settings,
    _process: Process,
    _proxy: Option<GcsProxy>,
}

/// The stores that [`start`] supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// S3 on a disk.
    Minio,
    /// S3 in memory, in Python.
    Moto,
    /// Azure in memory.
    Azurite,
    /// fake-gcs-server, behind a proxy for the parts of the XML API that it lacks.
    FakeGcs,
}

impl Kind {
    /// The program that implements this store.
    pub fn tool(self) -> Tool {
        match self {
            Self::Minio => Tool::Minio,
            Self::Moto => Tool::Moto,
            Self::Azurite => Tool::Azurite,
            Self::FakeGcs => Tool::FakeGcs,
        }
    }
}

/// Starts a store with an empty bucket; its files and its log go to `scratch`.
pub async fn start(kind: Kind, scratch: &Path) -> anyhow::Result<Store> {
    let program = kind.tool().obtain()?;
    let started = match kind {
        Kind::Minio => minio(&program, scratch).await,
        Kind::Moto => moto(&program, scratch).await,
        Kind::Azurite => azurite(&program, scratch).await,
        Kind::FakeGcs => fake_gcs(&program, scratch).await,
    };
    started.with_context(|| format!("{} did not start", kind.tool().name()))
}

async fn minio(program: &Path, scratch: &Path) -> anyhow::Result<Store> {
    let addr = free_addr()?;
    let data = scratch.join("minio-data");
    std::fs::create_dir_all(&data)?;
    let mut command = Command::new(program);
    command
        .args([
            "server",
            "--quiet",
            "--address",
            &addr.to_string(),
            "--console-address",
            "127.0.0.1:0",
        ])
        .arg(&data)
        .env("MINIO_ROOT_USER", ACCESS_KEY)
        .env("MINIO_ROOT_PASSWORD", SECRET_KEY)
        .env("MINIO_BROWSER", "off")
        // Disables MinIO's update checks and call-home.
        .env("MINIO_UPDATE", "off")
        .env("MINIO_CALLHOME_ENABLE", "off");
    let mut process = Process::start("minio", command, scratch).await?;
    process
        .wait_for_http(&format!("http://{addr}/minio/health/ready"), STORE_START_TIMEOUT)
        .await?;
    s3_store("minio", addr, process).await
}

async fn moto(python: &Path, scratch: &Path) -> anyhow::Result<Store> {
    let addr = free_addr()?;
    let mut command = Command::new(python);
    command.args(["-m", "moto.server", "-H", "127.0.0.1", "-p", &addr.port().to_string()]);
    let mut process = Process::start("moto", command, scratch).await?;
    process.wait_for_port(addr, STORE_START_TIMEOUT).await?;
    s3_store("moto", addr, process).await
}

async fn s3_store(name: &'static str, addr: SocketAddr, mut process: Process) -> anyhow::Result<Store> {
    let endpoint = format!("http://{addr}");
    // MinIO reports readiness shortly before it accepts writes.
    process
        .until(STORE_START_TIMEOUT, "create a bucket", async || {
            create_bucket(&endpoint, ACCESS_KEY, SECRET_KEY).await.is_ok()
        })
        .await?;
    let settings = Settings::S3 {
        endpoint,
        bucket: BUCKET.to_owned(),
        access_key: ACCESS_KEY.to_owned(),
        secret_key: SECRET_KEY.to_owned(),
    };
    Ok(Store {
        name,
        settings,
        _process: process,
        _proxy: None,
    })
}

/// Creates [`BUCKET`] in an S3-compatible store.
pub async fn create_bucket(endpoint: &str, access_key: &str, secret_key: &str) -> anyhow::Result<()> {
    let client = client_builder(endpoint, BUCKET, access_key, secret_key).build()?;
    let path = object_store::path::Path::default();
    let url = client.signed_url(http::Method::PUT, &path, START_TIMEOUT).await?;
    let created = http_client()?.put(url).header("content-length", "0").send().await?;
    ensure!(
        created.status().is_success(),
        "creating the bucket: {}",
        created.status()
    );
    Ok(())
}

async fn azurite(script: &Path, scratch: &Path) -> anyhow::Result<Store> {
    let addr = free_addr()?;
    let mut command = Command::new("node");
    command
        .arg(script)
        .args([
            "--inMemoryPersistence",
            "--skipApiVersionCheck",
            "--silent",
            "--disableTelemetry",
        ])
        .args(["--blobHost", "127.0.0.1", "--blobPort", &addr.port().to_string()])
        .current_dir(scratch);
    let mut process = Process::start("azurite", command, scratch).await?;
    process.wait_for_port(addr, STORE_START_TIMEOUT).await?;
    let endpoint = format!("http://{addr}/{AZURE_ACCOUNT}");
    create_container(&endpoint).await?;
    let settings = Settings::Azure {
        endpoint,
        account: AZURE_ACCOUNT.to_owned(),
        key: AZURE_KEY.to_owned(),
        container: BUCKET.to_owned(),
    };
    Ok(Store {
        name: "azurite",
        settings,
        _process: process,
        _proxy: None,
    })
}

async fn fake_gcs(program: &Path, scratch: &Path) -> anyhow::Result<Store> {
    let addr = free_addr()?;
    let mut command = Command::new(program);
    // The XML API is served only on the public host.
    command
        .args(["-scheme", "http", "-backend", "memory", "-host", "127.0.0.1"])
        .args(["-port", &addr.port().to_string(), "-public-host", &addr.to_string()])
        .current_dir(scratch);
    let mut process = Process::start("fake-gcs-server", command, scratch).await?;
    process.wait_for_port(addr, STORE_START_TIMEOUT).await?;
    let created = http_client()?
        .post(format!("http://{addr}/storage/v1/b"))
        .header("content-type", "application/json")
        .body(json!({"name": BUCKET}).to_string())
        .send()
        .await?;
    ensure!(
        created.status().is_success(),
        "creating the bucket: {}",
        created.status()
    );
    let proxy = GcsProxy::start(addr).await?;
    Ok(Store {
        name: "fake-gcs-server",
        settings: Settings::Gcs {
            endpoint: format!("http://{}", proxy.addr),
            bucket: BUCKET.to_owned(),
        },
        _process: process,
        _proxy: Some(proxy),
    })
}

/// `Create Container`, which object_store has no call for, signed with the account's shared key.
async fn create_container(endpoint: &str) -> anyhow::Result<()> {
    let version = "2021-08-06";
    let date = jiff::fmt::rfc2822::DateTimePrinter::new().timestamp_to_rfc9110_string(&jiff::Timestamp::now())?;
    let headers = format!("x-ms-date:{date}\nx-ms-version:{version}");
    // Eleven empty lines: content headers, date and conditions that are not sent.
    let text =
        format!("PUT\n\n\n\n\n\n\n\n\n\n\n\n{headers}\n/{AZURE_ACCOUNT}/{AZURE_ACCOUNT}/{BUCKET}\nrestype:container");
    let signature = base64::encode(&hmac_sha256(&base64::decode(AZURE_KEY)?, text.as_bytes()));
    let response = http_client()?
        .put(format!("{endpoint}/{BUCKET}?restype=container"))
        .header("x-ms-date", date)
        .header("x-ms-version", version)
        .header("authorization", format!("SharedKey {AZURE_ACCOUNT}:{signature}"))
        .header("content-length", "0")
        .send()
        .await?;
    let status = response.status();
    ensure!(
        status.is_success(),
        "creating the container: {status}: {}",
        response.text().await?
    );
    Ok(())
}

impl Settings {
    /// The settings for the in-process server.
    pub fn of(server: &S3Server) -> Self {
        if server.dialect() == Dialect::Gcs {
            return Self::Gcs {
                endpoint: server.endpoint(),
                bucket: server.bucket().to_owned(),
            };
        }
        Self::S3 {
            endpoint: server.endpoint(),
            bucket: server.bucket().to_owned(),
            access_key: ACCESS_KEY.to_owned(),
            secret_key: SECRET_KEY.to_owned(),
        }
    }

    /// An object_store client for the bucket.
    pub fn client(&self) -> anyhow::Result<Arc<dyn ObjectStore>> {
        Ok(match self {
            Self::S3 {
                endpoint,
                bucket,
                access_key,
                secret_key,
            } => Arc::new(client_builder(endpoint, bucket, access_key, secret_key).build()?),
            Self::Azure {
                endpoint,
                account,
                key,
                container,
            } => Arc::new(
                MicrosoftAzureBuilder::new()
                    .with_endpoint(endpoint.clone())
                    .with_account(account)
                    .with_access_key(key)
                    .with_container_name(container)
                    .with_allow_http(true)
                    .build()?,
            ),
            Self::Gcs { endpoint, bucket } => Arc::new(
                GoogleCloudStorageBuilder::new()
                    .with_service_account_key(service_account(endpoint))
                    .with_bucket_name(bucket)
                    .with_disable_bulk_delete(true)
                    .with_client_options(ClientOptions::new().with_allow_http(true))
                    .build()?,
            ),
        })
    }

    /// The `storage` section of a node's settings. A node reads keys from files, which are written to `secrets`.
    pub fn for_node(&self, secrets: &Path) -> anyhow::Result<Value> {
        std::fs::create_dir_all(secrets)?;
        Ok(match self {
            Self::S3 {
                endpoint,
                bucket,
                access_key,
                secret_key,
            } => json!({"type": "S3", "s3": {
                "bucket": bucket,
                "region": REGION,
                "endpoint": endpoint,
                "allow_http": true,
                "access_key_id_file": secret_file(secrets, "access-key-id", access_key)?,
                "secret_access_key_file": secret_file(secrets, "secret-access-key", secret_key)?,
            }}),
            Self::Azure {
                endpoint,
                account,
                key,
                container,
            } => json!({"type": "Azure", "azure": {
                "account": account,
                "container": container,
                "endpoint": endpoint,
                "allow_http": true,
                "account_key_file": secret_file(secrets, "account-key", key)?,
            }}),
            Self::Gcs { endpoint, bucket } => json!({"type": "GCS", "gcs": {
                "bucket": bucket,
                "service_account_file": secret_file(secrets, "service-account.json", &service_account(endpoint))?,
            }}),
        })
    }
}

/// A service account file that names the endpoint and disables OAuth.
fn service_account(endpoint: &str) -> String {
    json!({
        "gcs_base_url": endpoint,
        "disable_oauth": true,
        "client_email": "",
        "private_key": "",
        "private_key_id": "",
    })
    .to_string()
}

fn secret_file(dir: &Path, name: &str, content: &str) -> anyhow::Result<PathBuf> {
    let path = dir.join(name);
    std::fs::write(&path, content)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    Ok(path)
}

/// RFC 2104, for keys of at most one block.
fn hmac_sha256(key: &[u8], message: &[u8]) -> Vec<u8> {
    let pad = |with: u8| -> Vec<u8> { (0..64).map(|at| key.get(at).copied().unwrap_or(0) ^ with).collect() };
    let inner = Sha256::checksum(&[&pad(0x36), message].concat());
    Sha256::checksum(&[pad(0x5c).as_slice(), inner.as_ref()].concat())
        .as_ref()
        .to_vec()
}
