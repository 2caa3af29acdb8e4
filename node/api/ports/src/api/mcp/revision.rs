//! The revisions of MCP. Up to 2025-11-25 a client agrees on one in `initialize`. From 2026-07-28 on there is no handshake: each
//! request names its revision in `_meta`, and repeats it and its method in headers, by which gateways route and authorize.

use ::http::HeaderMap;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{INVALID_PARAMS, excerpt, server_info};

/// Newest first.
pub(super) const VERSIONS: [&str; 5] = ["2026-07-28", "2025-11-25", "2025-06-18", "2025-03-26", "2024-11-05"];
pub(super) const HANDSHAKE_VERSIONS: &[&str] = VERSIONS.split_at(1).1;

const HEADER_MISMATCH: i32 = -32_020;
const UNSUPPORTED_VERSION: i32 = -32_022;
const VERSION_KEY: &str = "io.modelcontextprotocol/protocolVersion";
const CAPABILITIES_KEY: &str = "io.modelcontextprotocol/clientCapabilities";
/// Tools and pages change only with an upgrade.
const CACHE_MILLIS: u64 = 300_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Revision {
    Handshake,
    PerRequest,
}

impl Revision {
    /// Errors: the JSON-RPC error to send with status 400.
    pub(super) fn of(headers: &HeaderMap, method: &str, message: &Value) -> Result<Self, Value> {
        let (params, meta) = (&message["params"], &message["params"]["_meta"]);
        let announced = header(headers, "mcp-protocol-version");
        let version = match meta[VERSION_KEY].as_str().or(announced.as_deref()) {
            Some(version) if method != "initialize" => version,
            _ => return Ok(Self::Handshake),
        };
        let mirrored = |name, value: &str| match header(headers, name).as_deref() == Some(value) {
            true => Ok(()),
            false => Err(
                json!({"code": HEADER_MISMATCH, "message": format!("the header {name} must be {}", excerpt(value))}),
            ),
        };
        mirrored("mcp-protocol-version", version)?;
        if !VERSIONS.contains(&version) {
            let data = json!({"supported": VERSIONS, "requested": excerpt(version)});
            return Err(json!({"code": UNSUPPORTED_VERSION, "message": "unsupported protocol version", "data": data}));
        }
        if HANDSHAKE_VERSIONS.contains(&version) {
            return Ok(Self::Handshake);
        }
        // A notification has no effect, and need not have `_meta`.
        if message.get("id").is_some() {
            if !meta[VERSION_KEY].is_string() || !meta[CAPABILITIES_KEY].is_object() {
                let message = format!("params._meta must have {VERSION_KEY} and {CAPABILITIES_KEY}");
                return Err(json!({"code": INVALID_PARAMS, "message": message}));
            }
            mirrored("mcp-method", method)?;
            if let ("tools/call", Some(name), _) | ("resources/read", _, Some(name)) =
                (method, params["name"].as_str(), params["uri"].as_str())
            {
                mirrored("mcp-name", name)?;
            }
        }
        Ok(Self::PerRequest)
    }

    /// Adds the members that this revision requires of a result.
    pub(super) fn complete(self, method: &str, mut result: Value) -> Value {
        if self == Self::PerRequest {
            result["resultType"] = "complete".into();
            result["_meta"] = json!({"io.modelcontextprotocol/serverInfo": server_info()});
            if method != "tools/call" {
                result["ttlMs"] = CACHE_MILLIS.into();
                result["cacheScope"] = "private".into();
            }
        }
        result
    }
}

/// A header's text, which clients wrap as `=?base64?…?=` unless it is plain ASCII.
fn header(headers: &HeaderMap, name: &str) -> Option<String> {
    let text = String::from_utf8_lossy(headers.get(name)?.as_bytes());
    match text.strip_prefix("=?base64?").and_then(|rest| rest.strip_suffix("?=")) {
        Some(encoded) => String::from_utf8(STANDARD.decode(encoded).ok()?).ok(),
        None => Some(text.into_owned()),
    }
}
