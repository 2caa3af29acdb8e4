//! Recognises the JSON formats by their keys, in any order and in any number of documents.
//!
//! | saved from | shape |
//! |---|---|
//! | OTLP, the Collector, Jaeger's API v3 | `{"resourceSpans":[…]}`, also within `result` |
//! | Java's `logging-otlp` | `{"resource":{…},"scopeSpans":[…]}` |
//! | Python's and Go's console exporters | spans with `context` or `SpanContext` ([`console`]) |
//! | the Collector's logs | `{"resourceLogs":[…]}`, for the events and exceptions of spans |
//! | Tempo, Vivace, Grafana | `{"batches":[…]}`, `{"trace":{"resourceSpans":[…]}}` |
//! | Jaeger | `{"data":[{"spans":[…],"processes":{…}}]}`, or one trace |
//! | Zipkin, v1 and v2 | spans with `traceId` and `id`, in lists of any depth |
//! | X-Ray | `{"Traces":[{"Segments":[{"Document":"…"}]}]}`, or segments |
//!
//! A console also has an application's log. Its lines are passed over, unless they hold a document or a part of a span.

use std::io::BufRead;

use anyhow::Result;
use compat::ConvertedRequest;
use wire::json::repaired;

use super::scanner::{Scanner, Syntax};
use super::{FORMATS, Reader, console, otlp_json};
use crate::import::TRACE_BYTES_MAX;

const DEPTH_MAX: u32 = 16;
/// Larger notes about missing data are not parsed.
const NOTE_BYTES_MAX: usize = 64 << 10;

/// The start of OTLP's documents, with or without their envelope.
const OTLP_STARTS: [&str; 3] = [r#"{"resource":{"#, r#"{"resourceSpans""#, r#"{"resourceLogs""#];
/// A key of every format's spans, which the logs of applications do not have.
const SPAN_KEYS: [&str; 7] = [
    "startTimeUnixNano",
    "start_time_unix_nano",
    "\"parent_id\"",
    "\"SpanContext\"",
    "\"processID\"",
    "\"localEndpoint\"",
    "\"subsegments\"",
];

pub(super) fn read(input: &mut dyn BufRead, reader: &mut Reader<'_>) -> Result<()> {
    let (mut scanner, mut has_documents, mut first_text) = (Scanner::new(input), false, None);
    while scanner.peek()?.is_some() {
        // A logger's prefix may begin with a bracket too.
        let (line, is_list) = (scanner.line, scanner.enter(b'[')?);
        let read = match (is_list, scanner.peek()?) {
            (false, Some(b'{')) => value(&mut scanner, reader, 0),
            (true, None | Some(b'{' | b'[' | b'"' | b']')) => list(&mut scanner, reader, 0),
            (true, _) if scanner.line > line => list(&mut scanner, reader, 0),
            _ => {
                first_text.get_or_insert(line);
                has_documents |= log_line(&scanner.rest_of_line()?, line, reader)?;
                continue;
            }
        };
        has_documents = true;
        if !is_well_formed(read, reader)? {
            scanner.resynchronize()?;
        }
    }
    first_text
        .filter(|_| !has_documents)
        .map_or(Ok(()), |line| not_json(line, reader))
}

fn not_json(line: u64, reader: &mut Reader<'_>) -> Result<()> {
    reader.problem(&format!("line {line}: this is not JSON; expected {FORMATS}"))
}

/// Reports a syntax error, after which reading continues.
fn is_well_formed(read: Result<()>, reader: &mut Reader<'_>) -> Result<bool> {
    match read {
        Err(error) if error.is::<Syntax>() => reader.problem(&format!("{error}; expected {FORMATS}")).map(|()| false),
        read => read.map(|()| true),
    }
}

/// Reads the documents behind a logger's prefix, and reports a line with the remains of a span. Returns false for other text.
fn log_line(mut text: &[u8], line: u64, reader: &mut Reader<'_>) -> Result<bool> {
    let find = |text: &[u8], words: &[&str]| {
        (0..text.len()).find(|at| words.iter().any(|word| text[*at..].starts_with(word.as_bytes())))
    };
    let has_spans = |text: &[u8]| find(text, &SPAN_KEYS).is_some();
    let starts = match find(text, &OTLP_STARTS) {
        Some(_) => &OTLP_STARTS[..],
        None if has_spans(text) => &["{\""],
        None if text.contains(&0) => return not_json(line, reader).map(|()| true),
        None => return Ok(false),
    };
    loop {
        let (prefix, rest) = text.split_at(find(text, starts).unwrap_or(text.len()));
        if has_spans(prefix) {
            not_json(line, reader)?;
        }
        text = rest;
        let mut scanner = Scanner::new(&mut text);
        scanner.line = line;
        if rest.is_empty() || !is_well_formed(value(&mut scanner, reader, 0), reader)? {
            return Ok(true);
        }
    }
}

/// Reads the elements of a list that has been entered.
fn list(scanner: &mut Scanner<'_>, reader: &mut Reader<'_>, depth: u32) -> Result<()> {
    while scanner.next_element()? {
        value(scanner, reader, depth + 1)?;
    }
    Ok(())
}

fn value(scanner: &mut Scanner<'_>, reader: &mut Reader<'_>, depth: u32) -> Result<()> {
    if depth > DEPTH_MAX {
        return Err(scanner.error(&format!("lists and envelopes are nested deeper than {DEPTH_MAX}")));
    }
    if scanner.enter(b'[')? {
        return list(scanner, reader, depth);
    }
    if scanner.enter(b'{')? {
        return object(scanner, reader, depth);
    }
    let (line, text) = (scanner.line, scanner.value()?);
    if text == b"null" {
        return Ok(());
    }
    match serde_json::from_slice::<String>(&text) {
        Ok(document) if document.trim_start().starts_with('{') => pass_on(
            compat::xray::from_document(&repaired(document.as_bytes()), TRACE_BYTES_MAX),
            line,
            reader,
        ),
        _ => reader.problem(&format!("line {line}: no trace or span; expected {FORMATS}")),
    }
}

/// The keys of an object that tell its format.
#[derive(Default)]
struct Keys {
    is_envelope: bool,
    has_processes: bool,
    has_zipkin_trace_id: bool,
    has_xray_trace_id: bool,
    has_id: bool,
    is_resource_spans: bool,
    is_resource_logs: bool,
    is_console_span: bool,
    is_partial: bool,
    message: String,
}

/// Descends into the members of an envelope, and converts any other object whole.
fn object(scanner: &mut Scanner<'_>, reader: &mut Reader<'_>, depth: u32) -> Result<()> {
    let (line, mut key, mut text, mut keys) = (scanner.line, Vec::new(), b"[{".to_vec(), Keys::default());
    while scanner.next_key(&mut key)? {
        let name = &key[1..key.len() - 1];
        match name {
            b"resourceSpans" | b"resource_spans" | b"batches" => otlp_json::resources(scanner, reader)?,
            b"trace"
            | b"traces"
            | b"result"
            | b"data"
            | b"Traces"
            | b"Segments"
            | b"Document"
            | b"TraceSegmentDocuments" => value(scanner, reader, depth + 1)?,
            // The Collector's file exporter writes all signals into one file.
            b"resourceMetrics" | b"resourceProfiles" | b"scopeMetrics" => drop(scanner.value()?),
            b"resourceLogs" => log_events(scanner, reader)?,
            _ => {
                text.extend_from_slice(&key);
                text.push(b':');
                let start = text.len();
                scanner.copy(&mut text)?;
                if let Some(note) = keys.note(name, &text[start..]) {
                    reader.problem(&format!("line {}: the file was saved incomplete: {note}", scanner.line))?;
                }
                text.push(b',');
                continue;
            }
        }
        keys.is_envelope = true;
    }
    if keys.is_partial {
        reader.problem(&format!("line {line}: the file was saved incomplete: {}", keys.message))?;
    }
    if keys.is_envelope || text.pop() != Some(b',') {
        return Ok(());
    }
    text.extend_from_slice(b"}]");
    let list = otlp_json::as_utf8(&text, line, reader)?;
    let object = &list[1..list.len() - 1];
    if keys.is_resource_spans {
        return resource_spans(list.as_bytes(), line, reader);
    }
    if keys.is_resource_logs {
        let mut list = list.as_bytes();
        let mut scanner = Scanner::new(&mut list);
        scanner.line = line;
        return log_events(&mut scanner, reader);
    }
    if keys.is_console_span {
        if let Err(error) = compat::json::check_values(object.as_bytes(), console::VALUES_MAX) {
            return reader.problem(&format!("line {line}: {error}"));
        }
        if let Some(resource) = console::to_resource_spans(object) {
            return resource_spans(format!("[{resource}]").as_bytes(), line, reader);
        }
    }
    let converted = if keys.has_processes {
        compat::jaeger::from_json_trace(object.as_bytes(), TRACE_BYTES_MAX)
    } else if keys.has_id && keys.has_zipkin_trace_id {
        compat::zipkin::from_json(list.as_bytes(), TRACE_BYTES_MAX)
            .or_else(|error| compat::zipkin::from_json_v1(list.as_bytes(), TRACE_BYTES_MAX).map_err(|_| error))
    } else if keys.has_id && keys.has_xray_trace_id {
        compat::xray::from_document(&repaired(object.as_bytes()), TRACE_BYTES_MAX)
    } else {
        return reader.problem(&format!("line {line}: an object without spans; expected {FORMATS}"));
    };
    pass_on(converted, line, reader)
}

/// Converts a list of `ResourceSpans` that began in `line`.
fn resource_spans(mut list: &[u8], line: u64, reader: &mut Reader<'_>) -> Result<()> {
    let mut scanner = Scanner::new(&mut list);
    scanner.line = line;
    otlp_json::resources(&mut scanner, reader)
}

/// Passes on the log records that are events or exceptions of a span. Like metrics, other records are no part of a trace.
fn log_events(scanner: &mut Scanner<'_>, reader: &mut Reader<'_>) -> Result<()> {
    otlp_json::elements(scanner, |scanner| {
        let line = scanner.line;
        let request = [br#"{"resourceLogs":["#, scanner.value()?.as_slice(), b"]}"].concat();
        let request = match wire::json::logs_request(&request) {
            Ok(request) => request,
            Err(error) => return reader.problem(&format!("line {line}: invalid log records: {error}")),
        };
        let now = crate::window::unix_nanos(jiff::Timestamp::now());
        match compat::logs::from_protobuf(&request, TRACE_BYTES_MAX, now) {
            Ok(converted) if converted.request.is_empty() => Ok(()),
            Ok(converted) => reader.spans(converted.request),
            Err(error) => reader.problem(&format!("line {line}: {error}")),
        }
    })
}

impl Keys {
    /// Records a member. Returns its text if it says that the source left data out.
    fn note(&mut self, key: &[u8], value: &[u8]) -> Option<String> {
        let parsed = || compat::json::parse(value.get(..NOTE_BYTES_MAX).unwrap_or(value));
        match key {
            b"processes" => self.has_processes = true,
            b"traceId" => self.has_zipkin_trace_id = true,
            b"trace_id" => self.has_xray_trace_id = true,
            b"id" => self.has_id = true,
            b"scopeSpans" | b"scope_spans" => self.is_resource_spans = true,
            b"scopeLogs" => self.is_resource_logs = true,
            b"context" | b"SpanContext" => self.is_console_span = true,
            b"status" => self.is_partial = value == b"\"PARTIAL\"",
            b"message" => self.message = parsed().ok()?.as_str()?.to_owned(),
            b"errors" | b"UnprocessedTraceIds" | b"NextToken" | b"LimitExceeded" => {
                let note = parsed().map_or("…".to_owned(), |value| value.to_string());
                let is_empty = ["null", "false", "[]", "\"\""].contains(&note.as_str());
                return (!is_empty).then(|| format!("{} {note}", key.escape_ascii()));
            }
            _ => {}
        }
        None
    }
}

fn pass_on(converted: compat::Result<ConvertedRequest>, line: u64, reader: &mut Reader<'_>) -> Result<()> {
    match converted {
        Ok(converted) => {
            for (reason, count) in converted.skipped {
                reader.problem(&format!("line {line}: {count} spans are left out ({reason})"))?;
            }
            reader.spans(converted.request)
        }
        Err(error) => reader.problem(&format!("line {line}: {error}")),
    }
}
