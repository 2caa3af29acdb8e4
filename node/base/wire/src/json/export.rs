//! Tolerant parsing of export requests: OTLP/JSON and its common deviations.
//!
//! A sender may not retry a refused request, so the parser accepts as much as it can and warns the sender of
//! deviations ([`ExportRequest::note`], returned as OTLP's partial success warning): a byte order mark, also of UTF-16, several
//! documents in one body. Fields may be in snake case. A body that is no JSON, or the JSON of another product, is refused.
//!
//! A value that does not fit its field costs no span. An attribute's scalar is kept with its JSON type, so `2**64` as a double,
//! and any other value is left out. The request is refused only if it then has no span with ids.

use model::limit::GroupedDigits;
use model::otlp;
use model::proto::Fields;

use super::Dialect;
use super::read::Reader;
use super::text::{as_utf8, check_encoding};
use crate::error::{Error, JsonReason};
use crate::tempopb::table;

/// An export request decoded from JSON.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExportRequest {
    /// The `ExportTraceServiceRequest`. Its texts may have bytes that are not UTF-8, which [`crate::ingest::scan`] replaces.
    pub message: Vec<u8>,
    /// A warning for the sender; empty if there is none.
    pub note: String,
}

/// Fields that reveal another JSON format than OTLP's, each with the error's words for that format.
const FOREIGN_FIELDS: [(&str, &str); 7] = [
    (
        "instrumentationLibrarySpans",
        "instrumentationLibrarySpans is from OTLP before 0.16, and is called scopeSpans now",
    ),
    ("data", "this is Jaeger's JSON"),
    ("process", "this is Jaeger's JSON"),
    (
        "batches",
        "batches is from an answer of Tempo, and is called resourceSpans here",
    ),
    (
        "resourceMetrics",
        "these are metrics, and only traces are accepted here",
    ),
    ("resourceLogs", "these are logs, and only traces are accepted here"),
    (
        "resourceProfiles",
        "these are profiles, and only traces are accepted here",
    ),
];

/// Reads an export request.
pub fn export(text: &[u8]) -> Result<ExportRequest, Error> {
    check_encoding(text).map_err(|reason| Error::Json { position: 0, reason })?;
    let text = as_utf8(text);
    let mut reader = Reader::new(&text, Dialect::Otlp, Some(Tolerated::default()));
    let documents = documents(&mut reader).map_err(|reason| reader.error(reason))?;
    let (message, tolerated) = (reader.out, reader.tolerated.unwrap_or_default());
    tolerated.check_usable(&message, otlp::span_field::SPAN_ID)?;
    if let Some((position, what)) = tolerated.skipped.filter(|_| otlp::spans(&message).next().is_none()) {
        let reason = JsonReason::Foreign(what);
        return Err(Error::Json { position, reason });
    }
    let note = tolerated.note(documents);
    Ok(ExportRequest { message, note })
}

/// Returns the number of requests, one per line, as the Collector's file exporter writes them. Concatenated protobuf messages
/// decode as one merged message.
fn documents(reader: &mut Reader<'_>) -> Result<u64, JsonReason> {
    if reader.lexer.peek()? == b'[' {
        return Err(JsonReason::Foreign("this is a list, as Zipkin's JSON is"));
    }
    let mut count = 0;
    loop {
        reader.object(&table::TRACE)?;
        count += 1;
        let is_another_line = reader.lexer.is_next_on_another_line();
        if reader.lexer.is_finished() {
            return Ok(count);
        }
        if !is_another_line {
            return Err(JsonReason::Trailing);
        }
    }
}

/// Deviations that were tolerated in a request.
#[derive(Debug, Default)]
pub(super) struct Tolerated {
    /// Values with more than one member.
    pub(super) values_with_members: u64,
    /// The position of the first unknown field that could hold spans, and the error's words for it.
    skipped: Option<(usize, &'static str)>,
    /// The position and the flaw of the first value that did not fit its field, and the number of such values.
    invalid: Option<(usize, JsonReason, u64)>,
}

impl Tolerated {
    pub(super) fn invalid(&mut self, position: usize, reason: JsonReason) {
        self.invalid.get_or_insert((position, reason, 0)).2 += 1;
    }

    /// Errors: that of the first invalid value, if no span or log record of `request` has a span id in the field `id_number`.
    pub(super) fn check_usable(&self, request: &[u8], id_number: u32) -> Result<(), Error> {
        let has_id = |message| {
            let mut fields = Fields::new(message);
            std::iter::from_fn(|| fields.next_field().ok()?).any(|field| field.number == id_number)
        };
        match self.invalid {
            Some((position, reason, _)) if !otlp::spans(request).flatten().any(has_id) => {
                Err(Error::Json { position, reason })
            }
            _ => Ok(()),
        }
    }

    /// Records an unknown field with a list or an object. Newer senders may add fields, so it matters only without any span.
    pub(super) fn skipped(&mut self, position: usize, key: &[u8]) {
        let foreign = FOREIGN_FIELDS.iter().find(|(known, _)| known.as_bytes() == key);
        let what = foreign.map_or("the field there is unknown", |(_, what)| what);
        self.skipped.get_or_insert((position, what));
    }

    fn note(&self, count: u64) -> String {
        let mut parts = Vec::new();
        if self.values_with_members > 0 {
            parts.push(format!(
                "{} attribute values have several members, of which the last one was taken",
                GroupedDigits(self.values_with_members)
            ));
        }
        if let Some((position, reason, count)) = self.invalid {
            parts.push(format!(
                "invalid values were converted or left out: {}, first at byte {position}: {reason}",
                GroupedDigits(count)
            ));
        }
        if count > 1 {
            parts.push(format!(
                "the body has {} JSON documents where OTLP has one; all were read",
                GroupedDigits(count)
            ));
        }
        parts.join("; ")
    }
}
