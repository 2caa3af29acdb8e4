//! Converts the JSON of OTLP's `ResourceSpans` span by span, in the dialects that programs save.
//!
//! Tempo writes ids in base64, and Python's protobuf library may write names in snake case. Grafana uses the names from
//! before OTLP 0.16, ids without their leading zeros, and values in fields of the wrong type. Conforming JSON is converted
//! directly; anything else is first rewritten to conform.

use std::borrow::Cow;

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use model::otlp::span_field;
use model::proto::{Fields, write_bytes};
use serde_json::Value;
use wire::json::Dialect;
use wire::schema::{Kind, Message, Shape};
use wire::tempopb::table;

use super::Reader;
use super::scanner::Scanner;
use super::spool::Spool;
use crate::import::TRACE_BYTES_MAX;

/// Spans are passed on in messages of about this size.
const CHUNK_BYTES: usize = 256 << 10;
/// The memory for the scopes of one resource. Its spans get as much as the largest trace.
const SCOPES_BYTES_MAX: usize = 8 << 20;
/// Parsed into a tree, JSON takes many times its size.
const REWRITTEN_BYTES_MAX: usize = 2 << 20;

/// A `ResourceSpans` that is being read. Its spans wait for its end, because a resource, scope or schema URL may follow them.
struct Resource {
    /// The encoded fields other than the list of scopes.
    fields: Vec<u8>,
    /// For each scope with spans: the number of its chunks, then its other encoded fields.
    scopes: Spool,
    /// Encoded `spans` fields.
    chunks: Spool,
}

/// A `ScopeSpans` that is being read.
#[derive(Default)]
struct Scope {
    /// The encoded fields other than the list of spans.
    fields: Vec<u8>,
    /// The spans that are not in the spool yet.
    chunk: Vec<u8>,
    chunk_count: usize,
}

pub(super) fn resources(scanner: &mut Scanner<'_>, reader: &mut Reader<'_>) -> Result<()> {
    objects(scanner, |scanner| {
        let mut resource = Resource {
            fields: Vec::new(),
            scopes: Spool::new(SCOPES_BYTES_MAX, reader.may_spill),
            chunks: Spool::new(TRACE_BYTES_MAX, reader.may_spill),
        };
        let read = resource.read(scanner, reader);
        // Without their resource, the spans before a syntax error would be stored for no service.
        if read.is_ok() || !resource.fields.is_empty() {
            resource.pass_on(reader)?;
        }
        read
    })
}

/// Enters each object of a list, which may be `null`.
fn objects(scanner: &mut Scanner<'_>, mut each: impl FnMut(&mut Scanner<'_>) -> Result<()>) -> Result<()> {
    elements(scanner, |scanner| match scanner.enter(b'{')? {
        true => each(scanner),
        false => Err(scanner.error("invalid OTLP: expected an object")),
    })
}

pub(super) fn elements(scanner: &mut Scanner<'_>, mut each: impl FnMut(&mut Scanner<'_>) -> Result<()>) -> Result<()> {
    if !scanner.enter(b'[')? {
        let is_null = scanner.value()? == b"null";
        return is_null
            .then_some(())
            .ok_or_else(|| scanner.error("invalid OTLP: expected a list"));
    }
    while scanner.next_element()? {
        each(scanner)?;
    }
    Ok(())
}

impl Resource {
    fn read(&mut self, scanner: &mut Scanner<'_>, reader: &mut Reader<'_>) -> Result<()> {
        let mut key = Vec::new();
        while scanner.next_key(&mut key)? {
            match folded(&key).as_str() {
                "scopespans" | "instrumentationlibraryspans" => {
                    objects(scanner, |scanner| self.scope(scanner, reader))?
                }
                "resource" => field(&table::RESOURCE, 1, &mut self.fields, scanner, reader)?,
                "schemaurl" => schema_url(&mut self.fields, scanner)?,
                "spans" => return Err(scanner.error("invalid OTLP: spans outside of scopeSpans")),
                _ => drop(scanner.value()?),
            }
        }
        Ok(())
    }

    /// The spans before an error are kept.
    fn scope(&mut self, scanner: &mut Scanner<'_>, reader: &mut Reader<'_>) -> Result<()> {
        let mut scope = Scope::default();
        let read = scope.read(&mut self.chunks, scanner, reader);
        let ended = scope.end_chunk(&mut self.chunks);
        if scope.chunk_count > 0 {
            self.scopes
                .push([&scope.chunk_count.to_le_bytes()[..], &scope.fields].concat())?;
        }
        ended.and(read)
    }

    fn pass_on(self, reader: &mut Reader<'_>) -> Result<()> {
        let (resource, mut chunks, mut scopes) = (self.fields.as_slice(), self.chunks.into_records(), Vec::new());
        let mut send = |scopes: Vec<u8>| {
            let mut message = Vec::new();
            write_bytes(&mut message, 1, &[resource, &scopes].concat());
            reader.spans(message)
        };
        for scope in self.scopes.into_records() {
            let scope = scope?;
            let (count, fields) = scope.split_first_chunk().expect("a scope begins with its count");
            for chunk in chunks.by_ref().take(usize::from_le_bytes(*count)) {
                write_bytes(&mut scopes, 2, &[fields, &chunk?].concat());
                // Each message repeats the resource. With as many bytes of scopes, the copies at most double the output.
                if scopes.len() >= CHUNK_BYTES.max(resource.len()) {
                    send(std::mem::take(&mut scopes))?;
                }
            }
        }
        if !scopes.is_empty() {
            send(scopes)?;
        }
        Ok(())
    }
}

impl Scope {
    fn read(&mut self, chunks: &mut Spool, scanner: &mut Scanner<'_>, reader: &mut Reader<'_>) -> Result<()> {
        let mut key = Vec::new();
        while scanner.next_key(&mut key)? {
            match folded(&key).as_str() {
                "spans" => elements(scanner, |scanner| {
                    field(&table::OTLP_SPAN, 2, &mut self.chunk, scanner, reader)?;
                    if self.chunk.len() >= CHUNK_BYTES {
                        self.end_chunk(chunks)?;
                    }
                    Ok(())
                })?,
                "scope" | "instrumentationlibrary" => {
                    field(&table::INSTRUMENTATION_SCOPE, 1, &mut self.fields, scanner, reader)?;
                }
                "schemaurl" => schema_url(&mut self.fields, scanner)?,
                _ => drop(scanner.value()?),
            }
        }
        Ok(())
    }

    fn end_chunk(&mut self, chunks: &mut Spool) -> Result<()> {
        if !self.chunk.is_empty() {
            chunks.push(std::mem::take(&mut self.chunk))?;
            self.chunk_count += 1;
        }
        Ok(())
    }
}

fn schema_url(out: &mut Vec<u8>, scanner: &mut Scanner<'_>) -> Result<()> {
    if let Ok(url) = serde_json::from_slice::<String>(&scanner.value()?) {
        write_bytes(out, 3, url.as_bytes());
    }
    Ok(())
}

/// Converts the next value to field `number`, or reports it.
fn field(
    message: &'static Message,
    number: u32,
    out: &mut Vec<u8>,
    scanner: &mut Scanner<'_>,
    reader: &mut Reader<'_>,
) -> Result<()> {
    let (line, bytes) = (scanner.line, scanner.value()?);
    if bytes == b"null" {
        return Ok(());
    }
    match convert(message, &as_utf8(&bytes, line, reader)?) {
        Ok(converted) => write_bytes(out, number, &converted),
        Err(error) => reader.problem(&format!("line {line}: invalid {}: {error}", message.name))?,
    }
    Ok(())
}

/// Another encoding cannot be guessed, so its characters are lost, which is reported.
pub(super) fn as_utf8<'t>(bytes: &'t [u8], line: u64, reader: &mut Reader<'_>) -> Result<Cow<'t, str>> {
    if let Ok(text) = str::from_utf8(bytes) {
        return Ok(text.into());
    }
    if !std::mem::replace(&mut reader.has_invalid_text, true) {
        reader.problem(&format!(
            "line {line}: characters that are not UTF-8 are replaced: save the file as UTF-8"
        ))?;
    }
    Ok(String::from_utf8_lossy(bytes))
}

fn convert(message: &'static Message, text: &str) -> Result<Vec<u8>> {
    let is_span = std::ptr::eq(message, &table::OTLP_SPAN);
    // Names in snake case would be skipped as unknown. Spans that have them also lack their ids.
    let is_conforming = |bytes: &Vec<u8>| {
        if is_span {
            has_ids(bytes, &SPAN_IDS)
        } else {
            !text.contains("_value\"")
        }
    };
    let direct = |dialect| {
        wire::json::read(message, text.as_bytes(), dialect)
            .ok()
            .filter(is_conforming)
    };
    if let Some(bytes) = direct(Dialect::Otlp).or_else(|| direct(Dialect::Tempo)) {
        return Ok(bytes);
    }
    ensure!(
        text.len() <= REWRITTEN_BYTES_MAX,
        "larger than 2 MiB, and not in OTLP's own form"
    );
    let mut json = compat::json::parse(wire::json::repaired(text.as_bytes()).as_bytes())?;
    conform(message, &mut json);
    Ok(wire::json::read(message, json.to_string().as_bytes(), Dialect::Otlp)?)
}

/// Field numbers with the lengths of their ids.
const SPAN_IDS: [(u32, usize); 3] = [
    (span_field::TRACE_ID, 16),
    (span_field::SPAN_ID, 8),
    (span_field::PARENT_SPAN_ID, 8),
];

/// Whether a span, or a link, has ids of the right lengths.
fn has_ids(message: &[u8], ids: &[(u32, usize)]) -> bool {
    let (mut fields, mut count) = (Fields::new(message), 0);
    while let Ok(Some(field)) = fields.next_field() {
        let bytes = field.bytes().unwrap_or_default();
        match ids.iter().find(|(number, _)| *number == field.number) {
            Some((_, length)) if bytes.len() != *length => return false,
            Some(_) => count += 1,
            None if field.number == span_field::LINKS && !has_ids(bytes, &SPAN_IDS[..2]) => return false,
            None => {}
        }
    }
    count >= 2
}

/// Rewrites the names, ids and values of a message as OTLP/JSON has them.
fn conform(message: &'static Message, json: &mut Value) {
    let members = match json {
        Value::Array(items) => return items.iter_mut().for_each(|item| conform(message, item)),
        Value::Object(members) => members,
        _ => return,
    };
    for (key, mut value) in std::mem::take(members) {
        let key = folded(key.as_bytes());
        let Some(field) = message
            .fields
            .iter()
            .find(|field| field.json.eq_ignore_ascii_case(&key))
        else {
            continue;
        };
        let mut name = field.json;
        match (field.kind, &mut value) {
            (_, Value::Null) | (Kind::Text, Value::String(_)) => {}
            (Kind::Message(inner), value) => conform(inner, value),
            (Kind::Id, Value::String(id)) if !id.is_empty() => {
                *id = hex_id(id, if name == "traceId" { 32 } else { 16 })
            }
            (Kind::Text, other) => *other = other.to_string().into(),
            (Kind::Int64, Value::Number(number)) if !number.is_i64() => name = "doubleValue",
            (Kind::Enum(names), Value::String(text)) => {
                let suffix = format!("_{}", text.to_uppercase());
                let is_meant = |(number, name): &&(i32, &str)| name.ends_with(&suffix) || text.parse() == Ok(*number);
                let known = names.iter().find(is_meant);
                known.into_iter().for_each(|(_, name)| *text = (*name).to_owned());
            }
            _ => {}
        }
        // An odd value must not cost its span, or all spans their resource.
        if field.shape == Shape::Oneof
            && !matches!(field.kind, Kind::Message(_) | Kind::Text)
            && wire::json::read(
                message,
                serde_json::json!({name: value}).to_string().as_bytes(),
                Dialect::Otlp,
            )
            .is_err()
        {
            (name, value) = (
                "stringValue",
                value.as_str().map_or_else(|| value.to_string(), str::to_owned).into(),
            );
        }
        members.insert(name.to_owned(), value);
    }
}

/// An id in hexadecimal of any length or in base64, as `digits` hexadecimal digits; unchanged if it is neither.
fn hex_id(id: &str, digits: usize) -> String {
    if id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return format!("{id:0>digits$}");
    }
    let unpadded = id.trim_end_matches('=');
    match STANDARD_NO_PAD
        .decode(unpadded)
        .or_else(|_| URL_SAFE_NO_PAD.decode(unpadded))
    {
        Ok(bytes) => {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{hex:0>digits$}")
        }
        Err(_) => id.to_owned(),
    }
}

/// A key without its quotes, underscores and capitals.
fn folded(key: &[u8]) -> String {
    let letters = key.iter().filter(|byte| byte.is_ascii_alphanumeric());
    letters.map(|byte| char::from(byte.to_ascii_lowercase())).collect()
}
