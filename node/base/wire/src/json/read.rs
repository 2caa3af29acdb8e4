//! Table-driven conversion of JSON to protobuf bytes.
//!
//! The rules are those of OTLP/JSON, which are protobuf's with hexadecimal ids: unknown fields are ignored, `null`
//! means absent, 64-bit integers may be strings or numbers, enumerations numbers or names, doubles also `"NaN"`,
//! `"Infinity"` and `"-Infinity"`. The same field twice is an error: keeping either would lose the other.
//!
//! [`Reader`] also has a tolerant mode ([`mod@super::export`]).

use std::borrow::Cow;

use model::{proto, value};

use super::export::Tolerated;
use super::lexer::{InvalidText, Lexer};
use super::{Dialect, base64};
use crate::error::{Error, JsonReason};
use crate::schema::{Field, Kind, Message, Shape};

/// Reads a JSON text as `message` and returns its protobuf bytes, which are not longer than the text plus a constant.
pub fn read(message: &'static Message, text: &[u8], dialect: Dialect) -> Result<Vec<u8>, Error> {
    std::str::from_utf8(text).map_err(|error| Error::Json {
        position: error.valid_up_to(),
        reason: JsonReason::Utf8,
    })?;
    let mut reader = Reader::new(text, dialect, None);
    match reader.document(message) {
        Ok(()) => Ok(reader.out),
        Err(reason) => Err(reader.error(reason)),
    }
}

pub(super) struct Reader<'t> {
    pub(super) lexer: Lexer<'t>,
    dialect: Dialect,
    pub(super) out: Vec<u8>,
    /// The tolerated deviations so far. `None`: strict parsing.
    pub(super) tolerated: Option<Tolerated>,
}

impl<'t> Reader<'t> {
    /// Reads `text`, which must be UTF-8 in strict mode.
    pub(super) fn new(text: &'t [u8], dialect: Dialect, tolerated: Option<Tolerated>) -> Self {
        let invalid_text = match tolerated {
            None => InvalidText::Refused,
            Some(_) => InvalidText::Kept,
        };
        Self {
            lexer: Lexer::new(text, invalid_text),
            dialect,
            out: Vec::with_capacity(text.len() / 2),
            tolerated,
        }
    }

    pub(super) fn error(&self, reason: JsonReason) -> Error {
        Error::Json {
            position: self.lexer.at,
            reason,
        }
    }

    pub(super) fn document(&mut self, message: &'static Message) -> Result<(), JsonReason> {
        self.object(message)?;
        if self.lexer.is_finished() {
            Ok(())
        } else {
            Err(JsonReason::Trailing)
        }
    }

    pub(super) fn object(&mut self, message: &'static Message) -> Result<(), JsonReason> {
        if self.lexer.peek()? != b'{' {
            return Err(JsonReason::Type(message.name, "an object"));
        }
        self.lexer.open(b'{')?;
        let mut seen = 0u64;
        // Offset in `out` of the oneof member, so that a later member can replace it.
        let mut oneof_start = 0;
        let mut is_first = true;
        while self.lexer.next_member(b'}', is_first)? {
            is_first = false;
            let key = self.lexer.key()?;
            let exact = message.fields.iter().position(|f| f.json.as_bytes() == &*key);
            let Some(index) = exact.or_else(|| message.fields.iter().position(|f| is_spelling_of(f.json, &key))) else {
                if let Some(tolerated) = &mut self.tolerated
                    && matches!(self.lexer.peek(), Ok(b'[' | b'{'))
                {
                    tolerated.skipped(self.lexer.at, &key);
                }
                self.recovering(None, |reader| reader.lexer.skip())?;
                continue;
            };
            let field = &message.fields[index];
            if self.lexer.null()? {
                continue;
            }
            let bit = if field.shape == Shape::Oneof {
                1 << 63
            } else {
                1 << index
            };
            if seen & bit != 0 {
                match &mut self.tolerated {
                    // As in protobuf, the last member of a oneof wins.
                    Some(tolerated) if field.shape == Shape::Oneof => {
                        tolerated.values_with_members += 1;
                        self.out.truncate(oneof_start);
                    }
                    // Protobuf's rules then apply: lists are joined, and the last scalar wins.
                    Some(tolerated) => tolerated.invalid(self.lexer.at, JsonReason::Duplicate(field.json)),
                    None => return Err(JsonReason::Duplicate(field.json)),
                }
            }
            seen |= bit;
            if field.shape == Shape::Oneof {
                oneof_start = self.out.len();
            }
            self.recovering(Some(field), |reader| reader.field(field))?;
        }
        Ok(())
    }

    /// Reads one value. In tolerant mode, JSON that does not fit its field costs only that field.
    #[inline]
    fn recovering(
        &mut self,
        field: Option<&Field>,
        read: impl FnOnce(&mut Self) -> Result<(), JsonReason>,
    ) -> Result<(), JsonReason> {
        let before = (self.lexer.at, self.lexer.depth, self.out.len());
        read(self).or_else(|reason| self.recover(field, before, reason))
    }

    #[cold]
    fn recover(
        &mut self,
        field: Option<&Field>,
        (at, depth, written): (usize, usize, usize),
        reason: JsonReason,
    ) -> Result<(), JsonReason> {
        // A syntax error leaves the reader strict, so that the enclosing values are not skipped one after the other.
        let mut tolerated = self.tolerated.take().ok_or(reason)?;
        tolerated.invalid(self.lexer.at, reason);
        (self.lexer.at, self.lexer.depth) = (at, depth);
        self.out.truncate(written);
        let text = self.lexer.skip_unreadable()?;
        self.tolerated = Some(tolerated);
        if field.is_some_and(|field| field.shape == Shape::Oneof) {
            self.scalar_as_written(text)?;
        }
        Ok(())
    }

    /// Writes the member of an `AnyValue` that has the JSON type of `text`; none for a list or an object.
    fn scalar_as_written(&mut self, text: &[u8]) -> Result<(), JsonReason> {
        let (out, word) = (&mut self.out, str::from_utf8(text).unwrap_or_default());
        if text.starts_with(b"\"") {
            proto::write_bytes(
                out,
                value::field::STRING,
                &Lexer::new(text, InvalidText::Kept).string()?,
            );
        } else if let Ok(flag) = word.parse::<bool>() {
            proto::write_varint_field(out, value::field::BOOL, flag.into());
        } else if let Ok(integer) = word.parse::<i64>() {
            proto::write_varint_field(out, value::field::INT, integer.cast_unsigned());
        } else if let Ok(double) = word.parse::<f64>() {
            proto::write_fixed64(out, value::field::DOUBLE, double.to_bits());
        }
        Ok(())
    }

    fn field(&mut self, field: &'static Field) -> Result<(), JsonReason> {
        match field.shape {
            Shape::Singular => self.value(field, false),
            Shape::Optional | Shape::Oneof => self.value(field, true),
            Shape::Repeated => self.list(field),
            Shape::Map => self.map(field),
        }
    }

    fn list(&mut self, field: &'static Field) -> Result<(), JsonReason> {
        if self.lexer.peek()? != b'[' {
            return Err(JsonReason::Type(field.json, "a list"));
        }
        self.lexer.open(b'[')?;
        let mut is_first = true;
        while self.lexer.next_member(b']', is_first)? {
            is_first = false;
            self.recovering(None, |reader| reader.value(field, true))?;
        }
        Ok(())
    }

    fn map(&mut self, field: &'static Field) -> Result<(), JsonReason> {
        let Kind::Message(Message {
            fields: [key_field, value_field],
            ..
        }) = field.kind
        else {
            return Err(JsonReason::Type(field.json, "a map"));
        };
        if self.lexer.peek()? != b'{' {
            return Err(JsonReason::Type(field.json, "an object"));
        }
        self.lexer.open(b'{')?;
        let mut is_first = true;
        while self.lexer.next_member(b'}', is_first)? {
            is_first = false;
            let key = self.lexer.key()?;
            let start = self.begin(field.number);
            proto::write_bytes(&mut self.out, key_field.number, &key);
            self.value(value_field, true)?;
            self.end(start);
        }
        Ok(())
    }

    /// Writes the field; zero is left out unless `keep_zero`.
    #[expect(clippy::cast_possible_truncation, reason = "the value was read as 32 bits")]
    fn value(&mut self, field: &'static Field, keep_zero: bool) -> Result<(), JsonReason> {
        let number = field.number;
        let bits = match field.kind {
            Kind::Message(message) => {
                let start = self.begin(number);
                self.object(message)?;
                self.end(start);
                return Ok(());
            }
            Kind::Text | Kind::Bytes | Kind::Id => {
                let bytes = match field.kind {
                    Kind::Text => self.text(field)?,
                    _ => self.bytes(field)?.into(),
                };
                if keep_zero || !bytes.is_empty() {
                    proto::write_bytes(&mut self.out, number, &bytes);
                }
                return Ok(());
            }
            Kind::Bool => u64::from(self.boolean(field)?),
            Kind::Double => self.double(field)?.to_bits(),
            Kind::Enum(names) => i64::from(self.enumeration(field, names)?).cast_unsigned(),
            Kind::Int32 => i64::from(self.integer::<i32>(field)?).cast_unsigned(),
            Kind::Int64 => self.integer::<i64>(field)?.cast_unsigned(),
            Kind::Uint32 | Kind::Fixed32 => u64::from(self.integer::<u32>(field)?),
            Kind::Uint64 | Kind::Fixed64 => self.integer::<u64>(field)?,
        };
        if keep_zero || bits != 0 {
            match field.kind {
                Kind::Double | Kind::Fixed64 => proto::write_fixed64(&mut self.out, number, bits),
                Kind::Fixed32 => proto::write_fixed32(&mut self.out, number, bits as u32),
                _ => proto::write_varint_field(&mut self.out, number, bits),
            }
        }
        Ok(())
    }

    fn text(&mut self, field: &'static Field) -> Result<Cow<'t, [u8]>, JsonReason> {
        if self.lexer.peek()? != b'"' {
            return Err(JsonReason::Type(field.json, "a string"));
        }
        self.lexer.string()
    }

    fn bytes(&mut self, field: &'static Field) -> Result<Vec<u8>, JsonReason> {
        let is_hex = self.dialect == Dialect::Otlp && matches!(field.kind, Kind::Id);
        let text = self.text(field)?;
        if is_hex {
            return unhex(&text).ok_or(JsonReason::Hex(field.json));
        }
        base64::decode(&text).ok_or(JsonReason::Base64(field.json))
    }

    fn boolean(&mut self, field: &'static Field) -> Result<bool, JsonReason> {
        match self.lexer.peek()? {
            b't' => self.lexer.literal(b"true").map(|()| true),
            b'f' => self.lexer.literal(b"false").map(|()| false),
            _ => Err(JsonReason::Type(field.json, "true or false")),
        }
    }

    fn double(&mut self, field: &'static Field) -> Result<f64, JsonReason> {
        let number = if self.lexer.peek()? == b'"' {
            let text = self.lexer.string()?;
            match &*text {
                b"NaN" => return Ok(f64::NAN),
                b"Infinity" => return Ok(f64::INFINITY),
                b"-Infinity" => return Ok(f64::NEG_INFINITY),
                _ => quoted_number(&text)
                    .ok_or(JsonReason::Type(field.json, "a number"))?
                    .to_owned(),
            }
        } else {
            self.lexer.number()?.to_owned()
        };
        let value: f64 = number.parse().map_err(|_| JsonReason::Number)?;
        if value.is_finite() {
            Ok(value)
        } else {
            Err(JsonReason::Range(field.json))
        }
    }

    fn enumeration(&mut self, field: &'static Field, names: &[(i32, &str)]) -> Result<i32, JsonReason> {
        if self.lexer.peek()? != b'"' {
            return self.integer(field);
        }
        let name = self.lexer.string()?;
        let known = names.iter().find(|(_, known)| known.as_bytes() == &*name);
        known.map(|(value, _)| *value).ok_or(JsonReason::Enum(field.json))
    }

    fn integer<T>(&mut self, field: &'static Field) -> Result<T, JsonReason>
    where
        T: std::str::FromStr + TryFrom<i128>,
    {
        let not_an_integer = JsonReason::Type(field.json, "an integer");
        let text;
        let number = match self.lexer.peek()? {
            b'"' => {
                text = self.lexer.string()?;
                quoted_number(&text).ok_or(not_an_integer)?
            }
            b'-' | b'0'..=b'9' => self.lexer.number()?,
            _ => return Err(not_an_integer),
        };
        if let Ok(value) = number.parse() {
            return Ok(value);
        }
        match scaled(number) {
            Scaled::Integer(value) => T::try_from(value).map_err(|_| JsonReason::Range(field.json)),
            Scaled::Fraction => Err(not_an_integer),
            Scaled::TooLarge => Err(JsonReason::Range(field.json)),
        }
    }

    /// Writes the tag of a message and leaves its length to [`Reader::end`].
    fn begin(&mut self, number: u32) -> usize {
        proto::write_varint(&mut self.out, u64::from(number) << 3 | 2);
        self.out.len()
    }

    /// Puts the length before the message that was written from `start` on.
    fn end(&mut self, start: usize) {
        let length = self.out.len() - start;
        let prefix = proto::varint_len(length as u64);
        proto::write_varint(&mut self.out, length as u64);
        // The length now follows the message: move it to the front.
        self.out[start..].rotate_right(prefix);
    }
}

/// The number in a string, if the entire string is a JSON number.
fn quoted_number(text: &[u8]) -> Option<&str> {
    let mut lexer = Lexer::new(text, InvalidText::Refused);
    let number = lexer.number().ok()?;
    (number.len() == text.len()).then_some(number)
}

/// The integer value, if any, of a number with a decimal point or an exponent.
#[derive(Debug, PartialEq, Eq)]
enum Scaled {
    Integer(i128),
    Fraction,
    TooLarge,
}

/// Parses a JSON number exactly: `5.0` is an integer, and so is `1.766e+18`, as Python writes a time. A double has only
/// 53 bits of precision.
fn scaled(number: &str) -> Scaled {
    let (sign, number) = match number.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, number),
    };
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    let digits = digits.trim_start_matches('0');
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Scaled::Integer(0);
    }
    let Ok(exponent) = exponent.parse::<i32>() else {
        return match exponent.starts_with('-') {
            true => Scaled::Fraction,
            false => Scaled::TooLarge,
        };
    };
    // The power of ten of the last digit that is not zero.
    let last = i64::from(exponent) - fraction.len() as i64 + (digits.len() - significant.len()) as i64;
    let Ok(last) = u32::try_from(last) else {
        return if last < 0 { Scaled::Fraction } else { Scaled::TooLarge };
    };
    let value = significant.parse::<i128>().ok().zip(10i128.checked_pow(last));
    match value.and_then(|(value, power)| value.checked_mul(power)) {
        Some(value) => Scaled::Integer(sign * value),
        None => Scaled::TooLarge,
    }
}

#[expect(clippy::cast_possible_truncation, reason = "two hexadecimal digits are one byte")]
fn unhex(text: &[u8]) -> Option<Vec<u8>> {
    if !text.len().is_multiple_of(2) {
        return None;
    }
    let digit = |byte: u8| char::from(byte).to_digit(16);
    text.chunks(2)
        .map(|pair| Some((digit(pair[0])? << 4 | digit(pair[1])?) as u8))
        .collect()
}

/// Whether `key` is `name` but for case and underscores, as protobuf's own name of a field is.
fn is_spelling_of(name: &str, key: &[u8]) -> bool {
    let letters = key.iter().filter(|byte| **byte != b'_').map(u8::to_ascii_lowercase);
    letters.eq(name.bytes().map(|byte| byte.to_ascii_lowercase()))
}
