//! The messages of Tempo's query API, and their JSON encoding.
//!
//! The Rust types, the service and the tables are generated from `proto/*.proto` by `just codegen`, and checked in. A
//! trace's spans are OTLP's: [`trace::v1`] and [`common::v1`] have its field numbers, so a [`Trace`] is an OTLP `TracesData`
//! byte for byte.

#![allow(
    missing_debug_implementations,
    unreachable_pub,
    unused_qualifications,
    rustdoc::broken_intra_doc_links,
    clippy::all,
    reason = "generated code"
)]

use prost::Message;

use crate::error::Error;
use crate::json::{self, Dialect};

/// Attribute values, scopes and resources.
pub mod common {
    /// As of OTLP 1.
    pub mod v1 {
        include!("generated/tempopb.common.v1.rs");
    }
}

/// Spans.
pub mod trace {
    /// As of OTLP 1.
    pub mod v1 {
        include!("generated/tempopb.trace.v1.rs");
    }
}

include!("generated/tempopb.rs");

/// One [`crate::schema::Message`] per message.
pub mod table {
    use crate::schema::{Field, Kind, Message, Shape};

    include!("generated/tables.rs");

    /// [`TRACE`] with the field name of Tempo's v1 trace API.
    pub static TRACE_V1: Message = Message {
        name: "Trace",
        fields: &[Field {
            number: 1,
            json: "batches",
            kind: Kind::Message(&RESOURCE_SPANS),
            shape: Shape::Repeated,
        }],
    };

    /// Metrics messages as they were before June 2026, for [`crate::json::write_as`]. Older versions of Grafana's data source
    /// and tempo-cli refuse a JSON response with `backendReads`, `backendBytes` or `additionalMetrics`; protobuf
    /// readers skip them.
    pub static BEFORE_BACKEND_READS: [(&Message, &Message); 3] = [
        (&SEARCH_METRICS, &first(&SEARCH_METRICS, 7)),
        (&METADATA_METRICS, &first(&METADATA_METRICS, 5)),
        (&TRACE_BY_ID_METRICS, &first(&TRACE_BY_ID_METRICS, 1)),
    ];

    /// The message with only its first fields.
    const fn first(message: &'static Message, count: usize) -> Message {
        Message {
            name: message.name,
            fields: message.fields.split_at(count).0,
        }
    }
}

/// A message that has a table.
pub trait HasSchema: Message {
    /// The message's descriptor.
    const TABLE: &'static crate::schema::Message;
}

/// The JSON of a response, as Go's jsonpb writes it.
pub fn to_json<M: HasSchema>(message: &M) -> Vec<u8> {
    let mut out = Vec::new();
    json::write(M::TABLE, &message.encode_to_vec(), Dialect::Tempo, &mut out)
        .expect("the prost type and the table are generated from the same .proto file");
    out
}

/// Parses a response from its JSON. Unknown fields are ignored.
pub fn from_json<M: HasSchema + Default>(text: &[u8]) -> Result<M, Error> {
    let bytes = json::read(M::TABLE, text, Dialect::Tempo)?;
    Ok(M::decode(&bytes[..]).expect("both are generated from the same .proto file"))
}

#[cfg(test)]
mod tests;
