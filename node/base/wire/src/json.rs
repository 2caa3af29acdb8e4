//! Table-driven conversion between JSON and protobuf bytes ([`crate::schema`]) without building structs.
//!
//! In: OTLP/JSON export requests become the same bytes an exporter would have sent as protobuf, so that there is one
//! ingest path. Out: responses of the query API in the form of Go's jsonpb, and OTLP's own responses.
//!
//! Why not serde on the generated types: the public OTLP types do not read enumeration names, `"NaN"` or unknown members of
//! a value, and every trace response would be decoded into structs only to be written again.

mod base64;
mod export;
mod lexer;
mod logs;
mod read;
mod text;
pub mod tree;
mod write;

pub use export::{ExportRequest, export};
pub(crate) use lexer::DEPTH_MAX;
pub use logs::logs_request;
pub use read::read;
pub use text::{as_utf8, check_encoding, repaired, repaired_with};
pub use write::{growth, quote, write, write_as, write_within};

use crate::error::Error;

/// The variant of protobuf's JSON mapping: how ids and enumerations are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// OTLP/JSON: ids in hexadecimal, enumerations as numbers.
    Otlp,
    /// Tempo's responses, as Go's jsonpb writes them: ids in base64, enumerations by name.
    Tempo,
}

/// Turns an OTLP/JSON export request into the protobuf bytes of `ExportTraceServiceRequest`.
///
/// Only the structure is checked here; [`crate::ingest::scan`] validates the spans. For the warnings to the sender, see
/// [`export()`].
pub fn export_request(text: &[u8]) -> Result<Vec<u8>, Error> {
    export(text).map(|request| request.message)
}

#[cfg(test)]
mod tests;
