//! The status codes of HTTP and gRPC, and which of them are the server's fault.

use std::fmt;

/// By code.
const RPC_NAMES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum StatusCode {
    Http(u16),
    /// gRPC's codes, which Connect shares.
    Rpc(u8),
}

impl StatusCode {
    /// An HTTP status like `429`, or a gRPC name like `NOT_FOUND`.
    pub fn parse(text: &str) -> Option<Self> {
        let http = text.parse().ok().filter(|code| (100..600).contains(code));
        http.map(Self::Http).or_else(|| Self::rpc_named(text))
    }

    pub fn rpc(code: i64) -> Option<Self> {
        (0..RPC_NAMES.len() as i64)
            .contains(&code)
            .then_some(Self::Rpc(code as u8))
    }

    /// Also reads the spellings of Connect and Go: `not_found`, `NotFound`, `canceled`.
    pub fn rpc_named(name: &str) -> Option<Self> {
        fn letters(name: &str) -> impl Iterator<Item = u8> {
            name.bytes()
                .filter(|byte| *byte != b'_')
                .map(|byte| byte.to_ascii_uppercase())
        }
        let name = if name.eq_ignore_ascii_case("canceled") {
            "CANCELLED"
        } else {
            name
        };
        RPC_NAMES
            .iter()
            .position(|known| letters(known).eq(letters(name)))
            .map(|code| Self::Rpc(code as u8))
    }

    /// Whether the conventions give a server span with this code the status error.
    #[inline]
    pub fn is_server_error(self) -> bool {
        // UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE and DATA_LOSS.
        matches!(self, Self::Http(500..) | Self::Rpc(2 | 4 | 12..=15))
    }

    /// Whether the server has turned the request away or redirected it.
    #[inline]
    pub fn is_refusal(self) -> bool {
        matches!(self, Self::Http(300..) | Self::Rpc(1..)) && !self.is_server_error()
    }
}

impl fmt::Display for StatusCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(code) => write!(f, "HTTP {code}"),
            Self::Rpc(code) => write!(f, "gRPC {}", status_name(&code.to_string())),
        }
    }
}

/// A value of [`crate::STATUS`], with gRPC's name instead of its number.
pub fn status_name(status: &str) -> &str {
    let name = status.parse().ok().and_then(|code: usize| RPC_NAMES.get(code));
    name.map_or(status, |name| name)
}
