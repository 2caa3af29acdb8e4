//! The Model Context Protocol (MCP) server: the query API as tools for agents. Off unless `query.mcp_enabled`.
//!
//! The transport is Streamable HTTP without streams, which the protocol allows: each POST is one JSON-RPC message and
//! each response one JSON body. The server is stateless, so there are no sessions. Tools are in [`tools`], and the
//! differences between the protocol's revisions in [`revision`].
//!
//! Invariants: a failed tool call returns a result with the reason (`isError`), so that the caller can correct its
//! call; only protocol violations are protocol errors. A web page may call the server only if its [`origin`] is
//! allowed.

mod revision;
mod size;
mod tools;

use ::http::{HeaderMap, StatusCode, Uri};
use serde_json::{Value, json};

use self::revision::{HANDSHAKE_VERSIONS, Revision, VERSIONS};
use crate::api::answer::EncodedAnswer;
use crate::api::params::excerpt;
use crate::api::run::partial::Audience;
use crate::api::run::{Api, origin};
use backend::api_error::{ApiError, Kind};

const INSTRUCTIONS: &str = "Traces of a distributed system. Look for attribute names and values before writing TraceQL; \
    docs-traceql explains the language.";

/// Maximum JSON values of a message, whose tree is held while its query waits. A tool's call has about ten.
const VALUES_MAX: usize = 4_096;

const PARSE_ERROR: i32 = -32_700;
const INVALID_REQUEST: i32 = -32_600;
const METHOD_NOT_FOUND: i32 = -32_601;
const INVALID_PARAMS: i32 = -32_602;
const RESOURCE_NOT_FOUND: i32 = -32_002;

/// A JSON-RPC error: code and message.
struct Failure(i32, String);

/// The documentation resources: URI, description and text.
const PAGES: [(&str, &str, &str); 6] = [
    (
        "docs://traceql/basic",
        "How TraceQL selects spans: attributes, intrinsics, values, operators",
        include_str!("mcp/traceql/basic.md"),
    ),
    (
        "docs://traceql/aggregates",
        "Aggregates over the matching spans of a trace: count, avg, by",
        include_str!("mcp/traceql/aggregates.md"),
    ),
    (
        "docs://traceql/structural",
        "Structural operators: parents, children, descendants",
        include_str!("mcp/traceql/structural.md"),
    ),
    (
        "docs://traceql/metrics",
        "Metrics queries: rates, quantiles, comparisons",
        include_str!("mcp/traceql/metrics.md"),
    ),
    (
        "docs://config/overview",
        "What the sections of the settings file are for",
        CONFIG_OVERVIEW,
    ),
    (
        "docs://config/reference",
        "Every setting with its default",
        include_str!("../../../../base/settings/example.yaml"),
    ),
];

const CONFIG_OVERVIEW: &str = "\
One YAML file; every field is optional and unknown ones are refused. docs://config/reference is that file with every \
default and what each field does. The sections, in the order of the data path: listen (ports and what one \
connection may do), tenancy (who may write and read), limits (what one tenant may do, with exceptions by tenant; read \
again while the node runs), shards and replication (how spans are spread and batched), wal (the log on disk), flush \
(when live spans become a block), storage (the object store), compaction and retention, query (timeouts and defaults \
of queries), memory (budgets), log.";

impl Api {
    /// Refuses a browser's request from an origin that is not allowed.
    pub(super) fn check_mcp_origin(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
        // With MCP disabled, every origin gets the same response.
        let query = &self.settings.query;
        if !query.mcp_enabled || origin::is_same_or_allowed_origin(uri, headers, &query.mcp_origins) {
            return Ok(());
        }
        Err(origin::forbidden_origin())
    }

    /// Handles one JSON-RPC message.
    pub(super) async fn mcp(&self, headers: &HeaderMap, body: &[u8]) -> Result<EncodedAnswer, ApiError> {
        if !self.settings.query.mcp_enabled {
            return Err(ApiError::new(Kind::NotFound, "404 page not found"));
        }
        let message = match compat::json::check_values(body, VALUES_MAX).and_then(|()| compat::json::parse(body)) {
            Ok(message) => message,
            Err(error) => return Ok(reply(Value::Null, Err(Failure(PARSE_ERROR, error.to_string())))),
        };
        let (id, method) = (message.get("id").cloned(), message["method"].as_str());
        let (Some(method), true) = (method, message["jsonrpc"] == "2.0") else {
            let failure = Failure(INVALID_REQUEST, "a JSON-RPC 2.0 request is expected".to_owned());
            return Ok(reply(id.unwrap_or(Value::Null), Err(failure)));
        };
        let revision = match Revision::of(headers, method, &message) {
            Ok(revision) => revision,
            Err(error) => {
                return Ok(EncodedAnswer {
                    status: StatusCode::BAD_REQUEST,
                    ..EncodedAnswer::json(json!({"jsonrpc": "2.0", "id": id, "error": error}).to_string())
                });
            }
        };
        let Some(id) = id else {
            // A notification gets no JSON-RPC response.
            return Ok(EncodedAnswer {
                status: StatusCode::ACCEPTED,
                ..EncodedAnswer::default()
            });
        };
        let params = &message["params"];
        let mut result = match method {
            "initialize" => Ok(initialize(params)),
            "server/discover" if revision == Revision::PerRequest => Ok(discover()),
            "ping" if revision == Revision::Handshake => Ok(json!({})),
            "tools/list" => Ok(json!({"tools": tools::list()})),
            "tools/call" => self.call_tool(headers, params).await,
            "resources/list" => Ok(json!({"resources": resources()})),
            "resources/templates/list" => Ok(json!({"resourceTemplates": []})),
            "resources/read" => read_resource(params),
            "prompts/list" => Ok(json!({"prompts": []})),
            other => Err(Failure(METHOD_NOT_FOUND, format!("no method {}", excerpt(other)))),
        };
        let mut status = StatusCode::OK;
        match (revision, &mut result) {
            (Revision::PerRequest, Err(Failure(METHOD_NOT_FOUND, _))) => status = StatusCode::NOT_FOUND,
            (Revision::PerRequest, Err(Failure(code @ RESOURCE_NOT_FOUND, _))) => *code = INVALID_PARAMS,
            _ => {}
        }
        Ok(EncodedAnswer {
            status,
            ..reply(id, result.map(|result| revision.complete(method, result)))
        })
    }

    /// Handles one message and returns the response body, for the fuzzer.
    pub(crate) async fn mcp_bytes(&self, message: &[u8]) -> Result<Vec<u8>, ApiError> {
        Ok(self.mcp(&HeaderMap::new(), message).await?.body)
    }

    async fn call_tool(&self, headers: &HeaderMap, params: &Value) -> Result<Value, Failure> {
        let name = params["name"].as_str().unwrap_or_default();
        let arguments = tools::Arguments::of(name, &params["arguments"])
            .ok_or_else(|| Failure(INVALID_PARAMS, format!("no tool {}", excerpt(name))))?;
        // A tool's text has the mark, whatever language its client is written in.
        let mut headers = headers.clone();
        Audience::accept_partial(&mut headers);
        let (text, is_error) = match self.run_tool(&headers, arguments).await {
            Ok(text) => (size::fit_text(text), false),
            Err(refusal) => (refusal.message.into_owned(), true),
        };
        Ok(json!({"content": [{"type": "text", "text": text}], "isError": is_error}))
    }
}

fn reply(id: Value, result: Result<Value, Failure>) -> EncodedAnswer {
    let body = match result {
        Ok(result) => json!({"jsonrpc": "2.0", "id": id, "result": result}),
        Err(Failure(code, message)) => {
            json!({"jsonrpc": "2.0", "id": id, "error": {"code": code, "message": message}})
        }
    };
    EncodedAnswer::json(body.to_string())
}

fn initialize(params: &Value) -> Value {
    let requested = params["protocolVersion"].as_str().unwrap_or_default();
    let version = HANDSHAKE_VERSIONS.iter().find(|version| **version == requested);
    json!({
        "protocolVersion": version.unwrap_or(&HANDSHAKE_VERSIONS[0]),
        "capabilities": capabilities(),
        "serverInfo": server_info(),
        "instructions": INSTRUCTIONS,
    })
}

fn discover() -> Value {
    json!({"supportedVersions": VERSIONS, "capabilities": capabilities(), "instructions": INSTRUCTIONS})
}

fn capabilities() -> Value {
    json!({"tools": {}, "resources": {}})
}

fn server_info() -> Value {
    json!({"name": "vivace", "version": telemetry::VERSION})
}

fn resources() -> Vec<Value> {
    let resource = |(uri, description, _): &(&str, &str, &str)| {
        json!({
            "uri": uri,
            "name": uri.trim_start_matches("docs://"),
            "description": description,
            "mimeType": mime_type(uri),
        })
    };
    PAGES.iter().map(resource).collect()
}

fn mime_type(uri: &str) -> &'static str {
    match uri {
        "docs://config/reference" => "application/yaml",
        _ => "text/markdown",
    }
}

fn read_resource(params: &Value) -> Result<Value, Failure> {
    let uri = params["uri"].as_str().unwrap_or_default();
    let text = page(uri).ok_or_else(|| Failure(RESOURCE_NOT_FOUND, format!("no resource {}", excerpt(uri))))?;
    Ok(json!({"contents": [{"uri": uri, "mimeType": mime_type(uri), "text": text}]}))
}

/// The text of the documentation resource with this URI.
fn page(uri: &str) -> Option<&'static str> {
    PAGES.iter().find(|(known, ..)| *known == uri).map(|(.., text)| *text)
}
