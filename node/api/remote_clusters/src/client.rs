//! Sends a question to a remote cluster, and describes each failure with its remedy.
//!
//! Invariants: a request follows no redirect; no message has the token; the body of a reply is bounded before it is decoded.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use query::reason::Reason;
use reqwest::header::{CONTENT_TYPE, HeaderValue};
use reqwest::{Certificate, Client, Response, StatusCode, redirect};
use settings::{ByteSize, RemoteCluster};

use crate::Reply;
use crate::protocol::question::{CONSISTENCIES, Question, Request, ViewGrant, number_of};
use crate::protocol::{self, Flaw};
use backend::querier::{Consistency, HeldMemory};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Shorter than the time after which a node or a load balancer closes an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);
/// Bounds the decompressed body of a reply, whatever memory its query has.
const REPLY_BYTES_MAX: ByteSize = ByteSize::mib(256);
const REFUSAL_CHARS_MAX: usize = 300;
/// Certificates are replaced over time, so the clients of former ones must go.
const CLIENTS_MAX: usize = 64;

/// The connection pools of a node, by the certificate authorities that they trust.
#[derive(Debug, Default)]
pub struct Clients(Mutex<HashMap<Option<String>, Client>>);

impl Clients {
    fn trusting(&self, authorities: Option<String>) -> reqwest::Result<Client> {
        if let Some(client) = self.0.lock().get(&authorities) {
            return Ok(client.clone());
        }
        let mut builder = Client::builder()
            .user_agent(concat!("vivace/", env!("CARGO_PKG_VERSION")))
            .redirect(redirect::Policy::none())
            .no_proxy()
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT);
        if let Some(pem) = &authorities {
            builder = builder.tls_certs_only(Certificate::from_pem_bundle(pem.as_bytes())?);
        }
        let client = builder.build()?;
        let mut clients = self.0.lock();
        if clients.len() >= CLIENTS_MAX {
            clients.clear();
        }
        Ok(clients.entry(authorities).or_insert(client).clone())
    }
}

/// A remote cluster, as one reader may query it.
#[derive(Debug, Clone)]
pub struct RemoteSource {
    pub clients: Arc<Clients>,
    pub cluster: RemoteCluster,
    /// False on a cluster that is open to all readers, which must not publish a protected one.
    pub sends_token: bool,
    /// The reader's grants there, as filters and hidden keys. Empty if the reader sees all spans.
    pub view: Vec<(String, Vec<String>)>,
    /// Whether the node's last probe got no answer.
    pub was_unreachable: bool,
}

/// The reason why a cluster has given no usable reply.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) reason: Reason,
    /// Whether the cluster did not answer at all, so that further questions would only wait again.
    pub(crate) is_unreachable: bool,
}

/// The start of the problem of a cluster that has not answered.
pub(crate) const UNREACHABLE: &str = "it cannot be reached";

impl Failure {
    pub(crate) fn unreachable(cause: impl std::fmt::Display) -> Self {
        Self {
            reason: Reason::unavailable(format!("{UNREACHABLE}: {cause}")),
            is_unreachable: true,
        }
    }

    fn unavailable(text: impl Into<String>) -> Self {
        Reason::unavailable(text).into()
    }

    /// The message leaves out the URL, which readers need not know.
    fn of_request(error: reqwest::Error) -> Self {
        Self::unreachable(telemetry::error_chain(&error.without_url()))
    }
}

impl From<Reason> for Failure {
    fn from(reason: Reason) -> Self {
        Self {
            reason,
            is_unreachable: false,
        }
    }
}

impl From<Flaw> for Failure {
    fn from(flaw: Flaw) -> Self {
        match flaw {
            Flaw::Invalid(part) => Self::unavailable(format!("its answer is invalid ({part})")),
            Flaw::TooLarge(error) => Reason::limit(format!("its answer is too large: {error}")).into(),
        }
    }
}

impl RemoteSource {
    /// The reply is charged to `held`.
    pub(crate) async fn ask(
        &self,
        question: Question,
        consistency: Consistency,
        held: HeldMemory,
    ) -> Result<Reply, Failure> {
        let view = self.view.iter().cloned().map(|(spans, hide)| ViewGrant { spans, hide });
        let request = Request {
            view: view.collect(),
            consistency: number_of(&CONSISTENCIES, &consistency),
            question: Some(question.clone()),
        };
        let source = self.clone();
        let request = process::blocking::call(move || source.prepare(request.encode_to_vec())).await?;
        let mut response = request.send().await.map_err(Failure::of_request)?;
        if response.status() != StatusCode::OK {
            return Err(self.refusal(response).await);
        }
        if response.headers().get(CONTENT_TYPE) != Some(&HeaderValue::from_static(protocol::CONTENT_TYPE)) {
            return Err(Failure::unavailable(
                "its url does not lead to Vivace: the answer has another content type",
            ));
        }
        let of_body = held.reserve(0).map_err(Flaw::from)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(Failure::of_request)? {
            if body.len() + chunk.len() > REPLY_BYTES_MAX.as_usize() {
                return Err(Reason::limit(format!("its answer is larger than {REPLY_BYTES_MAX}")).into());
            }
            of_body.grow(chunk.len()).map_err(Flaw::from)?;
            body.extend_from_slice(&chunk);
        }
        let decoding = tokio::task::spawn_blocking(move || {
            let _of_body = of_body;
            protocol::decode_reply(&Bytes::from(body), &question, held)
        });
        Ok(decoding.await.unwrap_or(Err(Flaw::Invalid("encoding")))?)
    }

    /// Reads the files for every request, so that a rotated token or authority applies at once. Blocks.
    fn prepare(&self, body: Vec<u8>) -> Result<reqwest::RequestBuilder, Failure> {
        let read = |setting: &str, path: &Path| {
            settings::read_text(path).map_err(|_| Failure::unavailable(format!("its {setting} cannot be read")))
        };
        let cluster = &self.cluster;
        let authorities = cluster.ca_file.as_ref().map(|path| read("ca_file", path)).transpose()?;
        let client = self.clients.trusting(authorities);
        let client = client.map_err(|_| Failure::unavailable("its ca_file has no usable certificate in PEM"))?;
        let url = format!("{}{}", cluster.url.trim_end_matches('/'), protocol::PATH);
        let mut request = client.post(url).header(CONTENT_TYPE, protocol::CONTENT_TYPE).body(body);
        if let Some(tenant) = &cluster.tenant {
            request = request.header("x-scope-orgid", tenant);
        }
        if let Some(path) = cluster.token_file.as_ref().filter(|_| self.sends_token) {
            let token = read("token_file", path)?;
            let token = token.trim();
            if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(Failure::unavailable("its token_file does not hold one token"));
            }
            request = request.bearer_auth(token);
        }
        Ok(request)
    }

    async fn refusal(&self, mut response: Response) -> Failure {
        let status = response.status();
        let is_withheld = !self.sends_token && self.cluster.token_file.is_some();
        let text = match status {
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
                "it lacks the route for other clusters: upgrade it to Vivace 0.7 or later, or check its url".to_owned()
            }
            StatusCode::UNAUTHORIZED if is_withheld => {
                "it needs a token, which this cluster does not send while it is open to all readers".to_owned()
            }
            _ if status.is_redirection() => {
                "it answers with a redirect, which is not followed: correct its url".to_owned()
            }
            _ => {
                let start = response.chunk().await.ok().flatten().unwrap_or_default();
                let words = String::from_utf8_lossy(&start);
                let excerpt = words
                    .chars()
                    .filter(|letter| !letter.is_control())
                    .take(REFUSAL_CHARS_MAX);
                format!("it answers {status}: {}", String::from_iter(excerpt))
            }
        };
        match status {
            StatusCode::UNPROCESSABLE_ENTITY => Reason::limit(text).into(),
            _ => Failure::unavailable(text),
        }
    }
}
