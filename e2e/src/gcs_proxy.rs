//! A proxy in front of fake-gcs-server that translates the XML API of Google Cloud Storage to its JSON API.
//!
//! object_store writes and lists through the XML API. fake-gcs-server (1.56.1) supports reads, ranges and deletes in
//! XML, but writes only in JSON, and its XML listing has neither pagination nor a start key. Supported requests pass
//! through; writes, copies and listings are translated to JSON. Generations, conditions, order and pagination therefore
//! remain fake-gcs-server's, with two exceptions: the proxy holds the parts of an upload until completion, and copies
//! are not conditional.
//!
//! Alternatives: gcp-storage-emulator (2026.7.19) supports only JSON. Google's own testbench, which accepts XML PUTs,
//! and the fork of fake-gcs-server with XML support are in no package registry.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context as _, anyhow};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use reqwest::Url;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::client::http_client;

/// Far above the size of any part or block in the tests.
const BODY_BYTES_MAX: usize = 64 << 20;
/// Small, so that a dozen objects need several pages.
const PAGE_OBJECTS: usize = 5;
/// Headers that are forwarded unchanged.
const FORWARDED_HEADERS: [header::HeaderName; 5] = [
    header::RANGE,
    header::IF_MATCH,
    header::IF_NONE_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_UNMODIFIED_SINCE,
];

/// A running proxy; its socket is closed on drop.
#[derive(Debug)]
pub(crate) struct GcsProxy {
    pub(crate) addr: SocketAddr,
    server: JoinHandle<()>,
}

#[derive(Debug, Clone)]
struct Upstream {
    client: reqwest::Client,
    /// `http://HOST:PORT` of fake-gcs-server.
    base: String,
    uploads: Arc<Mutex<Uploads>>,
}

#[derive(Debug, Default)]
struct Uploads {
    started: u64,
    /// The parts, by number, of each upload that is neither completed nor aborted.
    open: HashMap<String, BTreeMap<u32, Bytes>>,
}

impl GcsProxy {
    /// Starts a proxy for the fake-gcs-server at `upstream`.
    pub(crate) async fn start(upstream: SocketAddr) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((std::net::Ipv4Addr::LOCALHOST, 0)).await?;
        let addr = listener.local_addr()?;
        let state = Upstream {
            client: http_client()?,
            base: format!("http://{upstream}"),
            uploads: Arc::default(),
        };
        let router = Router::new().fallback(handle).with_state(state);
        let server = tokio::spawn(async move {
            // Runs until the task is aborted.
            let _ = axum::serve(listener, router).await;
        });
        Ok(Self { addr, server })
    }
}

impl Drop for GcsProxy {
    fn drop(&mut self) {
        self.server.abort();
    }
}

async fn handle(State(upstream): State<Upstream>, request: Request) -> Response {
    let what = format!("{} {}", request.method(), request.uri());
    match upstream.translate(request).await {
        Ok(response) => response,
        Err(error) => (StatusCode::BAD_GATEWAY, format!("{what}: {error:#}")).into_response(),
    }
}

impl Upstream {
    async fn translate(&self, request: Request) -> anyhow::Result<Response> {
        let (head, body) = request.into_parts();
        let body = to_bytes(body, BODY_BYTES_MAX).await?;
        let target = head.uri.path_and_query().context("a request without a path")?;
        let url = Url::parse(&format!("{}{target}", self.base))?;
        let query: HashMap<String, String> = url.query_pairs().into_owned().collect();
        let path = url.path().trim_start_matches('/');
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        if key.is_empty() {
            return self.list(bucket, &query).await;
        }
        let upload = query.get("uploadId");
        match (&head.method, upload) {
            (&Method::PUT, Some(upload)) => self.part(upload, query.get("partNumber"), body),
            (&Method::PUT, None) => match head.headers.get("x-goog-copy-source") {
                Some(source) => self.copy(source.to_str()?, bucket, key).await,
                None => self.write(bucket, key, body, &head.headers).await,
            },
            (&Method::POST, None) => self.begin(),
            (&Method::POST, Some(upload)) => self.complete(upload, bucket, key).await,
            (&Method::DELETE, Some(upload)) => {
                self.uploads().open.remove(upload);
                Ok(StatusCode::NO_CONTENT.into_response())
            }
            _ => self.forward(head.method, target, &head.headers).await,
        }
    }

    fn uploads(&self) -> std::sync::MutexGuard<'_, Uploads> {
        self.uploads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn forward(&self, method: Method, target: &PathAndQuery, headers: &HeaderMap) -> anyhow::Result<Response> {
        let mut request = self.client.request(method, format!("{}{target}", self.base));
        for name in FORWARDED_HEADERS {
            if let Some(value) = headers.get(&name) {
                request = request.header(name, value);
            }
        }
        let reply = request.send().await?;
        let mut response = Response::new(Body::empty());
        *response.status_mut() = reply.status();
        *response.headers_mut() = reply.headers().clone();
        *response.body_mut() = Body::from(reply.bytes().await?);
        Ok(response)
    }

    async fn write(&self, bucket: &str, key: &str, body: Bytes, headers: &HeaderMap) -> anyhow::Result<Response> {
        let mut url = Url::parse(&format!("{}/upload/storage/v1/b/{bucket}/o", self.base))?;
        url.query_pairs_mut()
            .append_pair("uploadType", "media")
            .append_pair("name", &percent_decode(key)?);
        if let Some(generation) = headers.get("x-goog-if-generation-match") {
            url.query_pairs_mut()
                .append_pair("ifGenerationMatch", generation.to_str()?);
        }
        let reply = self.client.post(url).body(body).send().await?;
        let status = reply.status();
        if !status.is_success() {
            return Ok((status, reply.bytes().await?).into_response());
        }
        let object: Value = serde_json::from_slice(&reply.bytes().await?)?;
        let field = |name: &str| object[name].as_str().map(str::to_owned).context("no such field");
        let headers = [
            ("etag", format!("\"{}\"", field("etag")?)),
            ("x-goog-generation", field("generation")?),
        ];
        Ok((status, headers).into_response())
    }

    /// `source` is the value of the header: bucket, slash, and the percent-encoded key.
    async fn copy(&self, source: &str, bucket: &str, key: &str) -> anyhow::Result<Response> {
        let (from_bucket, from) = source.split_once('/').context("a source without a key")?;
        let to = percent_decode(key)?.replace('%', "%25").replace('/', "%2F");
        let url = format!(
            "{}/storage/v1/b/{from_bucket}/o/{from}/rewriteTo/b/{bucket}/o/{to}",
            self.base
        );
        let reply = self.client.post(url).send().await?;
        Ok((reply.status(), reply.bytes().await?).into_response())
    }

    fn begin(&self) -> anyhow::Result<Response> {
        let mut uploads = self.uploads();
        uploads.started += 1;
        let id = format!("upload-{}", uploads.started);
        uploads.open.insert(id.clone(), BTreeMap::new());
        Ok(xml(format!(
            "<InitiateMultipartUploadResult><UploadId>{id}</UploadId></InitiateMultipartUploadResult>"
        )))
    }

    fn part(&self, upload: &str, number: Option<&String>, body: Bytes) -> anyhow::Result<Response> {
        let number: u32 = number.context("a part without a number")?.parse()?;
        let mut uploads = self.uploads();
        let Some(parts) = uploads.open.get_mut(upload) else {
            return Ok(StatusCode::NOT_FOUND.into_response());
        };
        parts.insert(number, body);
        Ok([("etag", format!("\"{upload}-{number}\""))].into_response())
    }

    async fn complete(&self, upload: &str, bucket: &str, key: &str) -> anyhow::Result<Response> {
        let Some(parts) = self.uploads().open.remove(upload) else {
            return Ok(StatusCode::NOT_FOUND.into_response());
        };
        let parts: Vec<Bytes> = parts.into_values().collect();
        let written = self
            .write(bucket, key, parts.concat().into(), &HeaderMap::new())
            .await?;
        if !written.status().is_success() {
            return Ok(written);
        }
        let header = |name: &str| {
            let value = written.headers().get(name).cloned();
            value.ok_or_else(|| anyhow!("no {name}"))
        };
        let generation = header("x-goog-generation")?;
        let text = format!(
            "<CompleteMultipartUploadResult><ETag>{}</ETag></CompleteMultipartUploadResult>",
            header("etag")?.to_str()?
        );
        Ok(([("x-goog-generation", generation)], xml(text)).into_response())
    }

    async fn list(&self, bucket: &str, query: &HashMap<String, String>) -> anyhow::Result<Response> {
        let mut url = Url::parse(&format!("{}/storage/v1/b/{bucket}/o", self.base))?;
        let wanted = query.get("max-keys").and_then(|text| text.parse().ok());
        let page = wanted.unwrap_or(PAGE_OBJECTS).min(PAGE_OBJECTS);
        url.query_pairs_mut().append_pair("maxResults", &page.to_string());
        for (xml, json) in [
            ("prefix", "prefix"),
            ("delimiter", "delimiter"),
            ("continuation-token", "pageToken"),
            ("start-after", "startOffset"),
        ] {
            if let Some(value) = query.get(xml) {
                url.query_pairs_mut().append_pair(json, value);
            }
        }
        let reply = self.client.get(url).send().await?;
        let status = reply.status();
        let body = reply.bytes().await?;
        if !status.is_success() {
            return Ok((status, body).into_response());
        }
        let listed: Value = serde_json::from_slice(&body)?;
        Ok(xml(listing(&listed, query.get("start-after"))?))
    }
}

/// Converts a JSON listing to XML. JSON's `startOffset` is inclusive and XML's `start-after` is exclusive, so the
/// object `after` is dropped.
fn listing(listed: &Value, after: Option<&String>) -> anyhow::Result<String> {
    let array = |name: &str| listed[name].as_array().cloned().unwrap_or_default();
    let mut text = "<ListBucketResult>".to_owned();
    for object in array("items") {
        let field = |name: &str| object[name].as_str().context("an object lacks a field");
        if after.is_some_and(|after| field("name").is_ok_and(|name| name == after)) {
            continue;
        }
        write!(
            text,
            "<Contents><Key>{}</Key><Size>{}</Size><LastModified>{}</LastModified><ETag>\"{}\"</ETag></Contents>",
            escaped(field("name")?),
            field("size")?,
            field("updated")?,
            field("etag")?,
        )?;
    }
    for prefix in array("prefixes") {
        let prefix = prefix.as_str().context("a prefix is not a string")?;
        write!(
            text,
            "<CommonPrefixes><Prefix>{}</Prefix></CommonPrefixes>",
            escaped(prefix)
        )?;
    }
    if let Some(token) = listed["nextPageToken"].as_str().filter(|token| !token.is_empty()) {
        write!(
            text,
            "<NextContinuationToken>{}</NextContinuationToken>",
            escaped(token)
        )?;
    }
    text.push_str("</ListBucketResult>");
    Ok(text)
}

fn xml(text: String) -> Response {
    ([(header::CONTENT_TYPE, "application/xml")], text).into_response()
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Percent-decodes a key from a URL path.
fn percent_decode(key: &str) -> anyhow::Result<String> {
    let mut bytes = Vec::with_capacity(key.len());
    let mut rest = key.as_bytes();
    while let Some((&first, tail)) = rest.split_first() {
        if first == b'%' {
            let digits = tail.get(..2).context("a truncated percent escape")?;
            bytes.push(u8::from_str_radix(std::str::from_utf8(digits)?, 16)?);
            rest = &tail[2..];
        } else {
            bytes.push(first);
            rest = tail;
        }
    }
    Ok(String::from_utf8(bytes)?)
}
