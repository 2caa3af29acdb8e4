//! Tolerant parsing of export requests: OTLP/JSON and its common deviations.
//!
//! A sender may not retry a refused request, so the parser accepts as much as it can and warns the sender of
//! deviations ([`ExportRequest::note`], returned as OTLP's partial success warning): a byte order mark, also of UTF-16, several
//! documents in one body, misspelt fields, the JSON of another product. A body that is not JSON at all is refused.
//!
//! A value that does not fit its field costs no span. An attribute's scalar is kept with its JSON type, so `2**64` as a double,
//! and any other value is left out. The request is refused only if it then has no span with ids.

use model::limit::Grouped;
use model::otlp;
use model::proto::Fields;

use super::Dialect;
use super::read::Reader;
use super::text::{as_utf8, check_encoding};
use crate::error::{Error, JsonReason};
use crate::schema::Message;
use crate::tempopb::table;

/// An export request decoded from JSON.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExportRequest {
    /// The `ExportTraceServiceRequest`. Its texts may have bytes that are not UTF-8, which [`crate::ingest::scan`] replaces.
    pub message: Vec<u8>,
    /// A warning for the sender; empty if there is none.
    pub note: String,
}

/// The expected shape of a request, for error messages.
const EXPECTED: &str = r#"expected OTLP/JSON: {"resourceSpans":[{"scopeSpans":[{"spans":[…]}]}]}"#;

/// Fields that reveal another JSON format than OTLP's, each with that format's name.
const FOREIGN_FIELDS: [(&str, &str); 7] = [
    (
        "instrumentationLibrarySpans",
        "OTLP before 0.16 and called scopeSpans now",
    ),
    ("data", "Jaeger's JSON"),
    ("process", "Jaeger's JSON"),
    ("batches", "an answer of Tempo and called resourceSpans here"),
    (
        "resourceMetrics",
        "a request with metrics, and only traces are accepted here",
    ),
    ("resourceLogs", "a request with logs, and only traces are accepted here"),
    (
        "resourceProfiles",
        "a request with profiles, and only traces are accepted here",
    ),
];

/// Bytes of an unknown field's name that are echoed to the sender.
const NAME_BYTES_MAX: usize = 64;

/// Reads an export request.
pub fn export(text: &[u8]) -> Result<ExportRequest, Error> {
    check_encoding(text).map_err(|reason| Error::Json { position: 0, reason })?;
    let text = as_utf8(text);
    let mut reader = Reader::new(&text, Dialect::Otlp, Some(Tolerated::default()));
    let documents = documents(&mut reader).map_err(|reason| reader.error(reason))?;
    let (message, tolerated) = (reader.out, reader.tolerated.unwrap_or_default());
    tolerated.check_usable(&message, otlp::span_field::SPAN_ID)?;
    let note = tolerated.note(documents, || otlp::spans(&message).next().is_some());
    Ok(ExportRequest { message, note })
}

/// The top-level structure of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Documents {
    /// The number of requests, one per line, as the Collector's file exporter writes them. Concatenated protobuf
    /// messages decode as one merged message.
    Requests(u64),
    /// A JSON array, which is never a valid request.
    List,
}

fn documents(reader: &mut Reader<'_>) -> Result<Documents, JsonReason> {
    if reader.lexer.peek()? == b'[' {
        reader.lexer.skip()?;
        return match reader.lexer.is_finished() {
            true => Ok(Documents::List),
            false => Err(JsonReason::Trailing),
        };
    }
    let mut count = 0;
    loop {
        reader.object(&table::TRACE)?;
        count += 1;
        let is_another_line = reader.lexer.is_next_on_another_line();
        if reader.lexer.is_finished() {
            return Ok(Documents::Requests(count));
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
    /// The first field that matches a known one except for case and underscores: the name as sent, and the correct one.
    misspelt: Option<(String, &'static str)>,
    /// The first unknown field.
    unknown: Option<String>,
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

    /// Records an unknown field of `message`. Newer senders may add fields, so it is reported only if it is a likely mistake.
    pub(super) fn unknown(&mut self, message: &'static Message, key: &[u8]) {
        if self.misspelt.is_some() {
            return;
        }
        let folded = |name: &[u8]| -> Vec<u8> {
            let letters = name.iter().filter(|byte| **byte != b'_');
            letters.map(u8::to_ascii_lowercase).collect()
        };
        if key.len() <= NAME_BYTES_MAX {
            let name = folded(key);
            let known = message
                .fields
                .iter()
                .find(|field| folded(field.json.as_bytes()) == name);
            self.misspelt = known.map(|field| (printable(key), field.json));
        }
        if self.unknown.is_none() {
            self.unknown = Some(printable(key));
        }
    }

    fn note(&self, documents: Documents, has_spans: impl Fn() -> bool) -> String {
        let mut parts = Vec::new();
        let count = match documents {
            Documents::Requests(count) => count,
            Documents::List => {
                return format!("nothing was stored: a list is not understood, as Zipkin's JSON is one; {EXPECTED}");
            }
        };
        if let Some((name, known)) = &self.misspelt {
            parts.push(format!("field \"{name}\" is not understood, it is spelt \"{known}\""));
        }
        if let Some(name) = &self.unknown
            && !has_spans()
        {
            if self.misspelt.is_none() {
                let foreign = FOREIGN_FIELDS.iter().find(|(known, _)| known == name);
                let origin = foreign.map_or_else(String::new, |(_, origin)| format!(", it is from {origin}"));
                parts.push(format!("field \"{name}\" is not understood{origin}"));
            }
            parts.push(format!("no span was found; {EXPECTED}"));
        }
        if self.values_with_members > 0 {
            parts.push(format!(
                "{} attribute values have several members, of which the last one was taken",
                Grouped(self.values_with_members)
            ));
        }
        if let Some((position, reason, count)) = self.invalid {
            parts.push(format!(
                "invalid values were converted or left out: {}, first at byte {position}: {reason}",
                Grouped(count)
            ));
        }
        if count > 1 {
            parts.push(format!(
                "the body has {} JSON documents where OTLP has one; all were read",
                Grouped(count)
            ));
        }
        parts.join("; ")
    }
}

/// Sanitizes a field name for echoing to the sender.
fn printable(name: &[u8]) -> String {
    let name = name.iter().take(NAME_BYTES_MAX);
    name.map(|byte| match byte {
        b'"' | b'\\' => '?',
        byte if byte.is_ascii_graphic() => char::from(*byte),
        _ => '?',
    })
    .collect()
}
