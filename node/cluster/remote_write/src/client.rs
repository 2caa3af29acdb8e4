//! The HTTP client of one remote-write receiver, with its credentials and certificates.
//!
//! Invariants: redirects are never followed, so a receiver cannot direct requests elsewhere; secrets are read from
//! their files for each request and certificates once per round, and neither appears in a message.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequestBody;
use reqwest::redirect::Policy;
use settings::span_metrics::remote_write::{ClientTlsSettings, RemoteWriteSettings};
use wire::remote_write::Version;

use super::response::{self, Outcome};
use super::round::{CONNECTIONS, WriteBatch};
use access::tenant::TENANT_HEADER;
use object_store_client::{aws_credentials, read_secret};
use telemetry::request_error;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of a response body that are read; the rest is ignored.
const BODY_MAX: usize = 2_048;
const TLS_FILE_BYTES_MAX: u64 = 4 << 20;

pub(super) struct Client {
    settings: RemoteWriteSettings,
    timeout: Duration,
    files: TlsFiles,
    /// The HTTP client, or why it could not be built.
    http: Result<reqwest::Client, String>,
    /// The AWS credentials if requests are signed, or why there are none.
    credentials: Option<Result<AwsCredentialProvider, String>>,
}

/// The SigV4 service name of Amazon Managed Service for Prometheus.
const AWS_SERVICE: &str = "aps";

/// The contents of the files from which the client was built.
#[derive(Default, PartialEq, Eq)]
struct TlsFiles {
    authorities: Option<Vec<u8>>,
    /// Certificate and key.
    identity: Option<Vec<u8>>,
}

impl Client {
    pub(super) fn new(settings: RemoteWriteSettings, timeout: Duration) -> Self {
        let files = TlsFiles::read(settings.tls.as_ref());
        let http = match &files {
            Ok(files) => build(files, timeout),
            Err(why) => Err(why.clone()),
        };
        let credentials = settings.sigv4.as_ref().map(|sigv4| {
            let files = sigv4
                .access_key_id_file
                .as_deref()
                .zip(sigv4.secret_access_key_file.as_deref());
            let files = files.map(|(id, secret)| [id, secret]);
            aws_credentials(&sigv4.region, files).map_err(|error| format!("{error:#}"))
        });
        Self {
            credentials,
            settings,
            timeout,
            files: files.unwrap_or_default(),
            http,
        }
    }

    pub(super) fn settings(&self) -> &RemoteWriteSettings {
        &self.settings
    }

    /// A rebuilt client, if the TLS files have changed or this client is unusable.
    pub(super) fn renewed(&self) -> Option<Self> {
        let is_usable = self.http.is_ok() && !matches!(self.credentials, Some(Err(_)));
        let is_same = TlsFiles::read(self.settings.tls.as_ref()).is_ok_and(|files| files == self.files);
        (!is_usable || !is_same).then(|| Self::new(self.settings.clone(), self.timeout))
    }

    /// Sends a request once.
    pub(super) async fn send(self: &Arc<Self>, batch: &WriteBatch) -> Outcome {
        let (client, copy) = (Arc::clone(self), batch.clone());
        let request = match process::blocking::call(move || client.request(&copy)).await {
            Ok(request) => request,
            Err(why) => return Outcome::Pause(why),
        };
        let retry = |why| Outcome::Retry { after: None, why };
        let request = match self.signature(batch).await {
            Ok(headers) => request.headers(headers),
            Err(why) => return retry(why),
        };
        let mut response = match request.send().await {
            Ok(response) => response,
            Err(error) => return retry(request_error(error)),
        };
        let (status, headers) = (response.status(), response.headers().clone());
        let mut body = Vec::new();
        while body.len() < BODY_MAX {
            match response.chunk().await {
                Ok(Some(chunk)) => body.extend_from_slice(&chunk),
                // The status is enough to classify the response.
                Ok(None) | Err(_) => break,
            }
        }
        response::read(batch.version, status, &headers, &body)
    }

    /// Reads the secret files.
    ///
    /// Errors: the client is unusable, or a secret cannot be read or is not a valid header value.
    fn request(&self, batch: &WriteBatch) -> Result<reqwest::RequestBuilder, String> {
        let http = self.http.as_ref()?;
        let mut headers = HeaderMap::new();
        if let Some(tenant) = &batch.stream.tenant {
            headers.insert(HeaderName::from_static(TENANT_HEADER), value(tenant.as_str())?);
        }
        for (name, text) in &self.settings.headers {
            headers.insert(header(name)?, value(text)?);
        }
        for (name, file) in &self.settings.header_files {
            let mut value = value(&read(file)?)?;
            value.set_sensitive(true);
            headers.insert(header(name)?, value);
        }
        let (content_type, version) = match batch.version {
            Version::V1 => ("application/x-protobuf", "0.1.0"),
            Version::V2 => ("application/x-protobuf;proto=io.prometheus.write.v2.Request", "2.0.0"),
        };
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("snappy"));
        let name = HeaderName::from_static("x-prometheus-remote-write-version");
        headers.insert(name, HeaderValue::from_static(version));
        let mut request = http.post(&self.settings.url).headers(headers).body(batch.body.clone());
        if let Some(file) = &self.settings.bearer_file {
            request = request.bearer_auth(read(file)?);
        }
        if let Some(basic) = &self.settings.basic {
            request = request.basic_auth(&basic.username, Some(read(&basic.password_file)?));
        }
        Ok(request)
    }

    /// The AWS Signature Version 4 headers; empty unless `sigv4` is configured.
    ///
    /// Errors: no credentials are available.
    async fn signature(&self, batch: &WriteBatch) -> Result<HeaderMap, String> {
        let Some((sigv4, credentials)) = self.settings.sigv4.as_ref().zip(self.credentials.as_ref()) else {
            return Ok(HeaderMap::new());
        };
        let credential = match credentials {
            Ok(provider) => provider.get_credential().await.map_err(|error| error.to_string())?,
            Err(why) => return Err(why.clone()),
        };
        let body = HttpRequestBody::from(batch.body.clone());
        // Other headers are not signed: proxies may change them.
        let mut request = http::Request::post(&self.settings.url)
            .body(body)
            .map_err(|error| error.to_string())?;
        AwsAuthorizer::new(&credential, AWS_SERVICE, &sigv4.region)
            .try_authorize(&mut request, None)
            .map_err(|error| error.to_string())?;
        Ok(std::mem::take(request.headers_mut()))
    }
}

fn header(name: &str) -> Result<HeaderName, String> {
    name.parse().map_err(|_| format!("{name:?} is not a valid header name"))
}

fn value(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_str(text).map_err(|_| "a header is not plain text".to_owned())
}

fn read(file: &Path) -> Result<String, String> {
    read_secret(file).map_err(|error| format!("{error:#}"))
}

fn build(files: &TlsFiles, timeout: Duration) -> Result<reqwest::Client, String> {
    let unusable = |error: reqwest::Error| format!("certificates cannot be used: {}", request_error(error));
    let mut builder = reqwest::Client::builder()
        .user_agent(concat!("vivace/", env!("CARGO_PKG_VERSION")))
        .redirect(Policy::none())
        .no_proxy()
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(timeout)
        .pool_max_idle_per_host(usize::from(CONNECTIONS));
    if let Some(authorities) = &files.authorities {
        builder = builder.tls_certs_only(reqwest::Certificate::from_pem_bundle(authorities).map_err(unusable)?);
    }
    if let Some(identity) = &files.identity {
        builder = builder.identity(reqwest::Identity::from_pem(identity).map_err(unusable)?);
    }
    builder.build().map_err(unusable)
}

impl TlsFiles {
    /// Errors: a file cannot be read; the message names it.
    fn read(tls: Option<&ClientTlsSettings>) -> Result<Self, String> {
        let Some(tls) = tls else { return Ok(Self::default()) };
        let read = |path: &Path| {
            let describe = |error: std::io::Error| format!("cannot read {}: {error}", path.display());
            if std::fs::metadata(path).map_err(describe)?.len() > TLS_FILE_BYTES_MAX {
                return Err(format!("{} is too large for a certificate", path.display()));
            }
            std::fs::read(path).map_err(describe)
        };
        let identity = match (&tls.certificate_file, &tls.key_file) {
            (Some(certificate), Some(key)) => Some([read(certificate)?, b"\n".to_vec(), read(key)?].concat()),
            _ => None,
        };
        Ok(Self {
            authorities: tls.ca_file.as_deref().map(read).transpose()?,
            identity,
        })
    }
}
