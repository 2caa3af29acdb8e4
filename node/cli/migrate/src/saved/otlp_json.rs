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
use crate::import::TRACE_BYTES_MAX;

/// Spans are passed on in messages of about this size.
const CHUNK_BYTES: usize = 256 << 10;
/// Spans are held back for a resource, scope or schema URL that may follow them, up to this size once the resource is known.
const HELD_BYTES_MAX: usize = 16 << 20;
/// Parsed into a tree, JSON takes many times its size.
const REWRITTEN_BYTES_MAX: usize = 2 << 20;

/// A `ResourceSpans` or `ScopeSpans` that is being read.
#[derive(Default)]
struct Group<T> {
    /// The encoded fields other than the list.
    fields: Vec<u8>,
    list: Vec<T>,
}

/// Each scope's list has chunks of encoded `spans` fields.
#[derive(Default)]
struct Resource {
    group: Group<Group<Vec<u8>>>,
    held_bytes: usize,
    /// Whether spans were passed on before the end.
    is_flushed: bool,
}

pub(super) fn resources(scanner: &mut Scanner<'_>, reader: &mut Reader<'_>) -> Result<()> {
    objects(scanner, |scanner| {
        let mut resource = Resource::default();
        let read = resource.read(scanner, reader);
        // Without their resource, the spans before a syntax error would be stored for no service.
        if read.is_ok() || !resource.group.fields.is_empty() {
            resource.flush(reader)?;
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
                "resource" => field(&table::RESOURCE, 1, &mut self.group.fields, scanner, reader)?,
                "schemaurl" => schema_url(&mut self.group.fields, scanner)?,
                "spans" => return Err(scanner.error("invalid OTLP: spans outside of scopeSpans")),
                _ => drop(scanner.value()?),
            }
        }
        Ok(())
    }

    fn scope(&mut self, scanner: &mut Scanner<'_>, reader: &mut Reader<'_>) -> Result<()> {
        let mut key = Vec::new();
        self.is_flushed = false;
        self.held_bytes += size_of::<Group<Vec<u8>>>();
        self.group.list.push(Group::default());
        while scanner.next_key(&mut key)? {
            match folded(&key).as_str() {
                "spans" => elements(scanner, |scanner| self.span(scanner, reader))?,
                "scope" | "instrumentationlibrary" => {
                    if self.is_flushed {
                        reader.problem(&format!(
                            "line {}: this scope follows 16 MiB of its spans, which lack it",
                            scanner.line
                        ))?;
                    }
                    field(
                        &table::INSTRUMENTATION_SCOPE,
                        1,
                        &mut self.last().fields,
                        scanner,
                        reader,
                    )?;
                }
                "schemaurl" => schema_url(&mut self.last().fields, scanner)?,
                _ => drop(scanner.value()?),
            }
        }
        self.held_bytes += self.last().fields.len();
        self.limit(scanner, reader)
    }

    fn span(&mut self, scanner: &mut Scanner<'_>, reader: &mut Reader<'_>) -> Result<()> {
        let chunks = &mut self.last().list;
        let mut chunk = chunks.pop_if(|chunk| chunk.len() < CHUNK_BYTES).unwrap_or_default();
        let before = chunk.len();
        let read = field(&table::OTLP_SPAN, 2, &mut chunk, scanner, reader);
        self.held_bytes += chunk.len() - before;
        if !chunk.is_empty() {
            self.last().list.push(chunk);
        }
        read?;
        self.limit(scanner, reader)
    }

    fn last(&mut self) -> &mut Group<Vec<u8>> {
        self.group.list.last_mut().expect("a scope is being read")
    }

    fn limit(&mut self, scanner: &Scanner<'_>, reader: &mut Reader<'_>) -> Result<()> {
        if self.held_bytes > HELD_BYTES_MAX && !self.group.fields.is_empty() {
            return self.flush(reader);
        }
        if self.held_bytes > TRACE_BYTES_MAX {
            return Err(scanner.error("64 MiB of spans precede their resource"));
        }
        Ok(())
    }

    /// Passes the held spans on. The last scope stays, because more of its spans may follow.
    fn flush(&mut self, reader: &mut Reader<'_>) -> Result<()> {
        let (resource, mut scopes) = (self.group.fields.as_slice(), Vec::new());
        let mut pass_on = |scopes: Vec<u8>| {
            let mut message = Vec::new();
            write_bytes(&mut message, 1, &[resource, &scopes].concat());
            reader.spans(message)
        };
        for scope in &mut self.group.list {
            for chunk in std::mem::take(&mut scope.list) {
                write_bytes(&mut scopes, 2, &[scope.fields.as_slice(), &chunk].concat());
                // Each message repeats the resource. With as many bytes of scopes, the copies at most double the output.
                if scopes.len() >= CHUNK_BYTES.max(resource.len()) {
                    pass_on(std::mem::take(&mut scopes))?;
                }
            }
        }
        if !scopes.is_empty() {
            pass_on(scopes)?;
        }
        self.group.list.drain(..self.group.list.len().saturating_sub(1));
        (self.held_bytes, self.is_flushed) = (0, true);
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
