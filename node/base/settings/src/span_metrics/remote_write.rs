//! Receivers of Prometheus remote write.
//!
//! Owns [`RemoteWriteSettings`]. Secrets are files; the sender reads them again when they change, and a missing file
//! does not stop a node from starting.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::Serialize;

use crate::problem::Problems;
use crate::section::{named, section};
use crate::storage::is_host;

const RECEIVERS_MAX: usize = 16;
const HEADERS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 100;
const URL_BYTES_MAX: usize = 2_048;

/// Headers that the protocol sets.
const RESERVED_HEADERS: [&str; 8] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "host",
    "transfer-encoding",
    "user-agent",
    "x-prometheus-remote-write-version",
];

/// Version of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum WriteMessage {
    /// Remote write 1.0, which every receiver accepts.
    V1,
    /// Remote write 2.0; the sender falls back to 1.0 if the receiver refuses it.
    V2,
}

named! { WriteMessage { V1 = "v1", V2 = "v2", } }

section! {
    /// One receiver.
    pub struct RemoteWriteSettings {
        /// Name in metrics and messages. Absent: host and port of the URL.
        #[serde(skip_serializing_if = "String::is_empty")]
        name: String = String::new(),
        /// Where samples are posted, with the path: `http://prometheus:9090/api/v1/write`. Required.
        url: String = String::new(),
        /// v1 or v2.
        message: WriteMessage = WriteMessage::V1,
        /// Name and password (HTTP Basic).
        #[serde(skip_serializing_if = "Option::is_none")]
        basic: Option<BasicSettings> = None,
        /// File with a bearer token.
        #[serde(skip_serializing_if = "Option::is_none")]
        bearer_file: Option<PathBuf> = None,
        /// Further headers with their values.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        headers: BTreeMap<String, String> = BTreeMap::new(),
        /// Further headers with the files that hold their values.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        header_files: BTreeMap<String, PathBuf> = BTreeMap::new(),
        /// Sign requests for Amazon Managed Service for Prometheus.
        #[serde(skip_serializing_if = "Option::is_none")]
        sigv4: Option<Sigv4Settings> = None,
        /// Certificates. Absent: the system's root CAs, and no client certificate.
        #[serde(skip_serializing_if = "Option::is_none")]
        tls: Option<ClientTlsSettings> = None,
    }
}

section! {
    /// HTTP Basic.
    pub struct BasicSettings {
        username: String = String::new(),
        password_file: PathBuf = PathBuf::new(),
    }
}

section! {
    /// AWS Signature Version 4. Without key files the default credential chain is used: environment, web identity (IRSA), container and
    /// instance metadata.
    pub struct Sigv4Settings {
        /// Required.
        region: String = String::new(),
        /// File with the access key id. Needs `secret_access_key_file` too.
        #[serde(skip_serializing_if = "Option::is_none")]
        access_key_id_file: Option<PathBuf> = None,
        /// File with the secret access key.
        #[serde(skip_serializing_if = "Option::is_none")]
        secret_access_key_file: Option<PathBuf> = None,
    }
}

section! {
    /// TLS of one receiver.
    pub struct ClientTlsSettings {
        /// File with the certificate authorities that may have signed the receiver's certificate, instead of the machine's.
        #[serde(skip_serializing_if = "Option::is_none")]
        ca_file: Option<PathBuf> = None,
        /// File with the client certificate. Needs `key_file` too.
        #[serde(skip_serializing_if = "Option::is_none")]
        certificate_file: Option<PathBuf> = None,
        /// File with its key.
        #[serde(skip_serializing_if = "Option::is_none")]
        key_file: Option<PathBuf> = None,
    }
}

impl RemoteWriteSettings {
    /// The receiver's name in metrics and messages.
    pub fn label(&self) -> &str {
        match self.name.as_str() {
            "" => authority(&self.url).unwrap_or(&self.url),
            name => name,
        }
    }

    /// Files with secrets and certificates.
    pub fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let basic = self.basic.iter().map(|basic| &basic.password_file);
        let sigv4 = self.sigv4.iter();
        let tls = self.tls.iter();
        basic
            .chain(&self.bearer_file)
            .chain(self.header_files.values())
            .chain(sigv4.flat_map(|keys| keys.access_key_id_file.iter().chain(&keys.secret_access_key_file)))
            .chain(tls.flat_map(|tls| tls.ca_file.iter().chain(&tls.certificate_file).chain(&tls.key_file)))
    }

    /// Host and port of the URL; `None` if the URL is not accepted.
    pub fn host_and_port(&self) -> Option<(&str, u16)> {
        host_and_port(&self.url)
    }

    fn check(&self, problems: &mut Problems) {
        if self.name.len() > NAME_BYTES_MAX || self.name.contains(char::is_control) {
            problems.add("name", format!("must have at most {NAME_BYTES_MAX} bytes of text"));
        }
        let is_url = self.url.len() <= URL_BYTES_MAX
            && self.url.bytes().all(|byte| byte.is_ascii_graphic())
            && !self.url.contains('#')
            && self.host_and_port().is_some();
        if self.url.is_empty() {
            problems.add("url", "is missing");
        } else if !is_url {
            problems.add(
                "url",
                "must be a URL such as http://prometheus:9090/api/v1/write; a password goes into basic.password_file",
            );
        }
        let signs = [
            self.basic.is_some(),
            self.bearer_file.is_some(),
            self.sigv4.is_some(),
            self.header_names()
                .any(|name| name.eq_ignore_ascii_case("authorization")),
        ];
        if signs.into_iter().filter(|is_set| *is_set).count() > 1 {
            problems.add(
                "",
                "basic, bearer_file, sigv4 and the header Authorization exclude each other",
            );
        }
        if let Some(basic) = &self.basic {
            if basic.username.is_empty() || basic.username.contains(':') {
                problems.add("basic.username", "is missing, or has a colon");
            }
            problems.required("basic.password_file", &basic.password_file);
        }
        if let Some(sigv4) = &self.sigv4 {
            problems.required("sigv4.region", &sigv4.region);
            if sigv4.access_key_id_file.is_some() != sigv4.secret_access_key_file.is_some() {
                problems.add(
                    "sigv4",
                    "access_key_id_file and secret_access_key_file go together: name both or neither",
                );
            }
        }
        if let Some(tls) = &self.tls {
            if tls.certificate_file.is_some() != tls.key_file.is_some() {
                problems.add("tls", "certificate_file and key_file go together: name both or neither");
            }
            if self.url.starts_with("http://") {
                problems.add("tls", "has no effect: the URL begins with http://");
            }
        }
        check_headers(&self.headers, &self.header_files, problems);
    }

    fn header_names(&self) -> impl Iterator<Item = &String> {
        self.headers.keys().chain(self.header_files.keys())
    }
}

/// Checks the fields `headers` and `header_files` of a receiver.
pub(crate) fn check_headers(
    headers: &BTreeMap<String, String>,
    header_files: &BTreeMap<String, PathBuf>,
    problems: &mut Problems,
) {
    let names = || headers.keys().chain(header_files.keys());
    let mut seen = BTreeSet::new();
    problems.names_at_most("headers", names().count(), HEADERS_MAX, "headers");
    for name in names() {
        let field = match headers.contains_key(name) {
            true => format!("headers.{name}"),
            false => format!("header_files.{name}"),
        };
        let lower = name.to_ascii_lowercase();
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_token) {
            problems.add(&field, "is not a valid header name");
        } else if RESERVED_HEADERS.contains(&lower.as_str()) {
            problems.add(&field, "is set by the protocol");
        } else if !seen.insert(lower) {
            problems.add(&field, "is named twice");
        }
    }
    for (name, value) in headers {
        if value.len() > URL_BYTES_MAX || !value.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
            problems.add(&format!("headers.{name}"), "must be plain text of one line");
        }
    }
}

/// `None` unless the URL is one of HTTP without credentials.
pub(crate) fn host_and_port(url: &str) -> Option<(&str, u16)> {
    let authority = authority(url).filter(|authority| is_host(authority))?;
    let usual = if url.starts_with("https://") { 443 } else { 80 };
    match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => Some((host, port.parse().ok()?)),
        _ => Some((authority, usual)),
    }
}

/// `host:port` of a URL without credentials.
fn authority(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    rest.get(..end)
}

pub(super) fn check(receivers: &[RemoteWriteSettings], path: &str, problems: &mut Problems) {
    problems.names_at_most(path, receivers.len(), RECEIVERS_MAX, "receivers");
    let mut seen = BTreeSet::new();
    for (index, receiver) in receivers.iter().enumerate() {
        problems.at(format!("{path}.{index}"), |problems| {
            receiver.check(problems);
            if !seen.insert(receiver.label()) {
                problems.add(
                    "name",
                    format!("{:?} is already the name of another receiver", receiver.label()),
                );
            }
        });
    }
}
