//! Table-driven conversion of protobuf bytes to JSON.
//!
//! In [`Dialect::Tempo`] the form is that of Go's jsonpb, which Grafana and tempo-cli parse: zero values left out, 64-bit
//! integers as strings, enumerations by name, bytes in base64, present but empty messages as `{}`, fields in the order of
//! declaration. Fields missing from the table are left out, because tempo-cli refuses responses with unknown fields.

use std::io::Write as _;
use std::ptr;

use model::proto::{Entry, Fields, Malformed};

use super::{Dialect, base64};
use crate::ingest::VALUE_DEPTH_MAX;
use crate::schema::{Field, Kind, Message, Shape};

const ASKED_EVERY_BYTES: usize = 64 << 10;
/// Deeper messages are refused. Each level of an ingested map takes three messages, and fewer than 16 enclose a value.
const DEPTH_MAX: usize = 3 * VALUE_DEPTH_MAX + 16;

/// Appends the JSON of `bytes`, a protobuf `message`.
pub fn write(message: &'static Message, bytes: &[u8], dialect: Dialect, out: &mut Vec<u8>) -> Result<(), Malformed> {
    write_as(&[], message, bytes, dialect, out)
}

/// As [`write()`], but each pair in `tables` replaces its first table by its second. This hides newer fields from older
/// clients.
pub fn write_as(
    tables: &[(&'static Message, &'static Message)],
    message: &'static Message,
    bytes: &[u8],
    dialect: Dialect,
    out: &mut Vec<u8>,
) -> Result<(), Malformed> {
    write_within(tables, message, bytes, dialect, out, &mut |_| true)
}

/// As [`write_as`], but asks `may_have` with the length of `out` whenever that has grown by another 64 KiB.
///
/// Errors: also [`Malformed::TooMany`], if `may_have` refuses.
pub fn write_within(
    tables: &[(&'static Message, &'static Message)],
    message: &'static Message,
    bytes: &[u8],
    dialect: Dialect,
    out: &mut Vec<u8>,
    may_have: &mut dyn FnMut(usize) -> bool,
) -> Result<(), Malformed> {
    let mut writer = Writer {
        tables,
        dialect,
        unasked_until: out.len() + ASKED_EVERY_BYTES,
        out,
        may_have,
    };
    writer.message(message, bytes, DEPTH_MAX)
}

/// Estimates by how much a message's JSON is longer than its protobuf. Tags are control characters too.
pub fn growth(message: &[u8]) -> usize {
    let growth = |byte: &u8| match byte {
        0..0x20 => 5,
        b'"' | b'\\' => 1,
        _ => 0,
    };
    message.iter().map(growth).sum()
}

struct Writer<'o> {
    tables: &'o [(&'static Message, &'static Message)],
    dialect: Dialect,
    out: &'o mut Vec<u8>,
    may_have: &'o mut dyn FnMut(usize) -> bool,
    unasked_until: usize,
}

impl Writer<'_> {
    fn message(&mut self, message: &'static Message, bytes: &[u8], depth: usize) -> Result<(), Malformed> {
        let depth = depth.checked_sub(1).ok_or(Malformed::TooDeep)?;
        let other = self.tables.iter().find(|(table, _)| ptr::eq(*table, message));
        let message = other.map_or(message, |(_, replacement)| replacement);
        let present = Present::of(message, bytes)?;
        self.out.push(b'{');
        let mut is_first = true;
        for (index, field) in message.fields.iter().enumerate() {
            if !present.has(index, field) {
                continue;
            }
            let before = self.out.len();
            if !is_first {
                self.out.push(b',');
            }
            self.out.push(b'"');
            self.out.extend_from_slice(field.json.as_bytes());
            self.out.extend_from_slice(b"\":");
            if self.field(field, present.only(index).unwrap_or(bytes), depth)? {
                is_first = false;
            } else {
                self.out.truncate(before);
            }
        }
        self.out.push(b'}');
        if self.out.len() > self.unasked_until {
            self.unasked_until = self.out.len() + ASKED_EVERY_BYTES;
            return (self.may_have)(self.out.len()).then_some(()).ok_or(Malformed::TooMany);
        }
        Ok(())
    }

    /// Writes the value of a field; returns false if the value is zero and is omitted.
    fn field(&mut self, field: &'static Field, bytes: &[u8], depth: usize) -> Result<bool, Malformed> {
        match field.shape {
            Shape::Repeated => self.list(field, bytes, depth).map(|()| true),
            Shape::Map => self.map(field, bytes, depth).map(|()| true),
            Shape::Singular | Shape::Optional | Shape::Oneof => self.single(field, bytes, depth),
        }
    }

    fn single(&mut self, field: &'static Field, bytes: &[u8], depth: usize) -> Result<bool, Malformed> {
        let (mut last, mut count) = (None, 0);
        for_each_occurrence(field, bytes, |entry| {
            last = Some(entry);
            count += 1;
            Ok(())
        })?;
        let Some(last) = last else { return Ok(false) };
        if let (Kind::Message(message), 2..) = (field.kind, count) {
            // A message given in pieces is their concatenation.
            let mut merged = Vec::new();
            for_each_occurrence(field, bytes, |entry| {
                merged.extend_from_slice(entry.bytes()?);
                Ok(())
            })?;
            self.message(message, &merged, depth)?;
            return Ok(true);
        }
        if field.shape == Shape::Singular && is_zero(field.kind, last)? {
            return Ok(false);
        }
        self.value(field.kind, last, depth)?;
        Ok(true)
    }

    fn list(&mut self, field: &'static Field, bytes: &[u8], depth: usize) -> Result<(), Malformed> {
        self.out.push(b'[');
        let mut is_first = true;
        for_each_occurrence(field, bytes, |entry| {
            if !std::mem::take(&mut is_first) {
                self.out.push(b',');
            }
            self.value(field.kind, entry, depth)
        })?;
        self.out.push(b']');
        Ok(())
    }

    fn map(&mut self, field: &'static Field, bytes: &[u8], depth: usize) -> Result<(), Malformed> {
        let Kind::Message(Message {
            fields: [key_field, value_field],
            ..
        }) = field.kind
        else {
            return Err(Malformed::WireType(field.number));
        };
        self.out.push(b'{');
        let mut is_first = true;
        for_each_occurrence(field, bytes, |entry| {
            if !std::mem::take(&mut is_first) {
                self.out.push(b',');
            }
            let (mut key, mut value) = (&[][..], None);
            let mut members = Fields::new(entry.bytes()?);
            while let Some(member) = members.next_field()? {
                match member.number {
                    n if n == key_field.number => key = member.bytes()?,
                    n if n == value_field.number => value = Some(member),
                    _ => {}
                }
            }
            quote(key, self.out);
            self.out.push(b':');
            match value {
                Some(value) => self.value(value_field.kind, value, depth),
                None => self.absent(value_field.kind),
            }
        })?;
        self.out.push(b'}');
        Ok(())
    }

    /// Writes the zero value of a map entry, which protobuf omits but JSON requires.
    fn absent(&mut self, kind: Kind) -> Result<(), Malformed> {
        let zero: &[u8] = match kind {
            Kind::Message(_) => b"{}",
            Kind::Text | Kind::Bytes | Kind::Id => b"\"\"",
            Kind::Int64 | Kind::Uint64 | Kind::Fixed64 => b"\"0\"",
            Kind::Bool => b"false",
            Kind::Double | Kind::Int32 | Kind::Uint32 | Kind::Fixed32 | Kind::Enum(_) => b"0",
        };
        self.out.extend_from_slice(zero);
        Ok(())
    }

    #[expect(
        clippy::cast_possible_truncation,
        reason = "protobuf takes the low bits of a varint for a 32-bit field"
    )]
    fn value(&mut self, kind: Kind, entry: Entry<'_>, depth: usize) -> Result<(), Malformed> {
        match kind {
            Kind::Message(message) => return self.message(message, entry.bytes()?, depth),
            Kind::Text => quote(entry.bytes()?, self.out),
            Kind::Id if self.dialect == Dialect::Otlp => self.hex(entry.bytes()?),
            Kind::Bytes | Kind::Id => {
                self.out.push(b'"');
                base64::encode(entry.bytes()?, self.out);
                self.out.push(b'"');
            }
            Kind::Bool => self.plain(entry.varint()? != 0),
            Kind::Int32 => self.integer(entry.varint()? as u32 as i32),
            Kind::Int64 => self.quoted(entry.varint()?.cast_signed()),
            Kind::Uint64 => self.quoted(entry.varint()?),
            Kind::Fixed64 => self.quoted(entry.fixed64()?),
            // A 32-bit integer on the wire may have more bits; protobuf keeps the lower ones.
            Kind::Uint32 => self.integer(entry.varint()? as u32),
            Kind::Fixed32 => self.integer(entry.fixed32()?),
            Kind::Double => self.double(f64::from_bits(entry.fixed64()?)),
            Kind::Enum(names) => {
                let value = entry.varint()? as u32 as i32;
                match names.iter().find(|(known, _)| *known == value) {
                    Some((_, name)) if self.dialect == Dialect::Tempo => quote(name.as_bytes(), self.out),
                    _ => self.integer(value),
                }
            }
        }
        Ok(())
    }

    fn plain(&mut self, value: impl std::fmt::Display) {
        // Writing to a vector cannot fail.
        let _ = write!(self.out, "{value}");
    }

    fn integer(&mut self, value: impl itoa::Integer) {
        self.out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
    }

    fn quoted(&mut self, value: impl itoa::Integer) {
        self.out.push(b'"');
        self.integer(value);
        self.out.push(b'"');
    }

    fn hex(&mut self, bytes: &[u8]) {
        self.out.push(b'"');
        for byte in bytes {
            for nibble in [byte >> 4, byte & 15] {
                self.out.push(b"0123456789abcdef"[usize::from(nibble)]);
            }
        }
        self.out.push(b'"');
    }

    #[expect(clippy::cast_possible_truncation, reason = "a cast of a float saturates")]
    fn double(&mut self, value: f64) {
        if value.is_nan() {
            self.out.extend_from_slice(b"\"NaN\"");
        } else if value.is_infinite() {
            self.out
                .extend_from_slice(if value > 0.0 { b"\"Infinity\"" } else { b"\"-Infinity\"" });
        } else if value == 0.0 {
            self.plain(value);
        } else if value.abs() < 1e15 && value.fract() == 0.0 {
            self.integer(value as i64);
        } else {
            // Debug writes an exponent where Display would write hundreds of zeros.
            self.plain(format_args!("{value:?}"));
        }
    }
}

/// Which fields of a message occur; of a oneof, only the last member counts.
#[derive(Default)]
struct Present<'b> {
    fields: u64,
    oneof: Option<usize>,
    /// The encoding of each of the first fields, if it occurs once. That saves a search in the small messages of which answers consist.
    leading: [Option<&'b [u8]>; 4],
}

impl<'b> Present<'b> {
    fn of(message: &'static Message, bytes: &'b [u8]) -> Result<Self, Malformed> {
        let mut present = Self::default();
        let mut fields = Fields::new(bytes);
        while let Some(entry) = fields.next_field()? {
            if let Some(index) = message.fields.iter().position(|field| field.number == entry.number) {
                if let Some(only) = present.leading.get_mut(index) {
                    *only = (present.fields & (1 << index) == 0).then_some(entry.raw);
                }
                present.fields |= 1 << index;
                if message.fields[index].shape == Shape::Oneof {
                    present.oneof = Some(index);
                }
            }
        }
        Ok(present)
    }

    fn only(&self, index: usize) -> Option<&'b [u8]> {
        *self.leading.get(index)?
    }

    fn has(&self, index: usize, field: &Field) -> bool {
        self.fields & (1 << index) != 0 && (field.shape != Shape::Oneof || self.oneof == Some(index))
    }
}

fn for_each_occurrence<'b>(
    field: &Field,
    bytes: &'b [u8],
    mut visit: impl FnMut(Entry<'b>) -> Result<(), Malformed>,
) -> Result<(), Malformed> {
    let mut fields = Fields::new(bytes);
    while let Some(entry) = fields.next_field()? {
        if entry.number == field.number {
            visit(entry)?;
        }
    }
    Ok(())
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "protobuf takes the low bits of a varint for a 32-bit field"
)]
fn is_zero(kind: Kind, entry: Entry<'_>) -> Result<bool, Malformed> {
    Ok(match kind {
        Kind::Message(_) => false,
        Kind::Text | Kind::Bytes | Kind::Id => entry.bytes()?.is_empty(),
        Kind::Bool | Kind::Int64 | Kind::Uint64 => entry.varint()? == 0,
        Kind::Int32 | Kind::Uint32 | Kind::Enum(_) => entry.varint()? as u32 == 0,
        Kind::Fixed64 | Kind::Double => entry.fixed64()? == 0,
        Kind::Fixed32 => entry.fixed32()? == 0,
    })
}

/// Appends a JSON string. Text was checked at ingest; any invalid UTF-8 that remains is replaced, never written raw.
pub fn quote(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    // Branch-free, so that most strings are checked sixteen bytes at a time.
    let is_special = |byte: &u8| (*byte < 0x20) | (*byte == b'"') | (*byte == b'\\') | (*byte >= 0x80);
    if text.iter().fold(false, |any, byte| any | is_special(byte)) {
        escape(text, out);
    } else {
        out.extend_from_slice(text);
    }
    out.push(b'"');
}

fn escape(text: &[u8], out: &mut Vec<u8>) {
    let checked = String::from_utf8_lossy(text);
    let mut rest = checked.as_bytes();
    while let Some(special) = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0..=0x1f)) {
        out.extend_from_slice(&rest[..special]);
        match rest[special] {
            byte @ (b'"' | b'\\') => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            byte => out.extend_from_slice(format!("\\u{byte:04x}").as_bytes()),
        }
        rest = &rest[special + 1..];
    }
    out.extend_from_slice(rest);
}
