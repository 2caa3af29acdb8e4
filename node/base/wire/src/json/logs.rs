//! OTLP/JSON log requests. The tables have only the fields that `compat::logs` reads; the reader skips the others.

use super::Dialect;
use super::export::Tolerated;
use super::read::Reader;
use super::text::{as_utf8, check_encoding};
use crate::error::Error;
use crate::schema::Shape::{Repeated, Singular};
use crate::schema::{Field, Kind, Message, Shape};
use crate::tempopb::table::{ANY_VALUE, INSTRUMENTATION_SCOPE, KEY_VALUE, RESOURCE};

const SPAN_ID: u32 = 10;

const fn field(number: u32, json: &'static str, kind: Kind, shape: Shape) -> Field {
    Field {
        number,
        json,
        kind,
        shape,
    }
}

static REQUEST: Message = Message {
    name: "ExportLogsServiceRequest",
    fields: &[field(1, "resourceLogs", Kind::Message(&RESOURCE_LOGS), Repeated)],
};
static RESOURCE_LOGS: Message = Message {
    name: "ResourceLogs",
    fields: &[
        field(1, "resource", Kind::Message(&RESOURCE), Singular),
        field(2, "scopeLogs", Kind::Message(&SCOPE_LOGS), Repeated),
    ],
};
static SCOPE_LOGS: Message = Message {
    name: "ScopeLogs",
    fields: &[
        field(1, "scope", Kind::Message(&INSTRUMENTATION_SCOPE), Singular),
        field(2, "logRecords", Kind::Message(&LOG_RECORD), Repeated),
    ],
};
static LOG_RECORD: Message = Message {
    name: "LogRecord",
    fields: &[
        field(1, "timeUnixNano", Kind::Fixed64, Singular),
        field(3, "severityText", Kind::Text, Singular),
        field(5, "body", Kind::Message(&ANY_VALUE), Singular),
        field(6, "attributes", Kind::Message(&KEY_VALUE), Repeated),
        field(7, "droppedAttributesCount", Kind::Uint32, Singular),
        field(8, "flags", Kind::Fixed32, Singular),
        field(9, "traceId", Kind::Id, Singular),
        field(SPAN_ID, "spanId", Kind::Id, Singular),
        field(11, "observedTimeUnixNano", Kind::Fixed64, Singular),
        field(12, "eventName", Kind::Text, Singular),
    ],
};

/// Turns an OTLP/JSON log request into the protobuf bytes of `ExportLogsServiceRequest`.
pub fn logs_request(text: &[u8]) -> Result<Vec<u8>, Error> {
    check_encoding(text).map_err(|reason| Error::Json { position: 0, reason })?;
    let text = as_utf8(text);
    let mut reader = Reader::new(&text, Dialect::Otlp, Some(Tolerated::default()));
    reader.document(&REQUEST).map_err(|reason| reader.error(reason))?;
    reader
        .tolerated
        .unwrap_or_default()
        .check_usable(&reader.out, SPAN_ID)?;
    Ok(reader.out)
}
