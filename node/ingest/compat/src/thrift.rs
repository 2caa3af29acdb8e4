//! A pull reader for Thrift's binary and compact protocols that borrows from its input and never allocates.
//!
//! The `thrift` crate is not used because it builds owned structs and allocates the lengths that the input claims.

use model::ByteReader;

use crate::{Error, Result};

/// Maximum nesting depth of a skipped field.
const DEPTH_MAX: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Type {
    Bool,
    Byte,
    I16,
    I32,
    I64,
    Double,
    /// Also strings.
    Binary,
    /// Also sets.
    List,
    Map,
    Struct,
    Uuid,
}

#[derive(Debug, Clone)]
pub(crate) struct Reader<'a> {
    input: ByteReader<'a>,
    is_compact: bool,
    /// The compact protocol stores a bool field's value in the field's header.
    field_bool: Option<bool>,
}

/// The position in a struct: the compact protocol counts field ids from the previous one.
#[derive(Debug, Default)]
pub(crate) struct Fields(i16);

#[cold]
fn invalid(reason: &str) -> Error {
    Error::Malformed(format!("invalid Thrift: {reason}"))
}

#[cold]
fn truncated() -> Error {
    invalid("the input ends inside a value")
}

impl Fields {
    /// The next field's id and type. The caller reads or skips its value.
    #[inline]
    pub(crate) fn next(&mut self, reader: &mut Reader<'_>) -> Result<Option<(i16, Type)>> {
        let [header] = reader.array()?;
        if header == 0 {
            return Ok(None);
        }
        if !reader.is_compact {
            return Ok(Some((reader.i16()?, reader.type_of(header)?)));
        }
        self.0 = match header >> 4 {
            0 => reader.i16()?,
            delta => self.0.wrapping_add(delta.into()),
        };
        let ty = reader.type_of(header & 15)?;
        reader.field_bool = (ty == Type::Bool).then_some(header & 15 == 1);
        Ok(Some((self.0, ty)))
    }
}

impl<'a> Reader<'a> {
    /// Reads bare values in the binary protocol.
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self {
            input: ByteReader::new(bytes),
            is_compact: false,
            field_bool: None,
        }
    }

    /// Reads the header of a call or one-way message in either protocol. Returns the method and a reader of its arguments.
    pub(crate) fn message(bytes: &'a [u8]) -> Result<(&'a [u8], Self)> {
        match bytes {
            [0x82, 0x21 | 0x81, rest @ ..] => {
                let mut reader = Self::new(rest);
                reader.is_compact = true;
                let _sequence = reader.varint()?;
                Ok((reader.binary()?, reader))
            }
            [0x80, 1, _, 1 | 4, rest @ ..] => {
                let mut reader = Self::new(rest);
                let (method, _sequence) = (reader.binary()?, reader.i32()?);
                Ok((method, reader))
            }
            _ => Err(invalid("no message header")),
        }
    }

    /// Refuses bytes after the last value: a body in another format must not pass for an empty batch.
    pub(crate) fn finish(&self) -> Result<()> {
        match self.input.is_empty() {
            true => Ok(()),
            false => Err(invalid("bytes follow the last value")),
        }
    }

    pub(crate) fn bool(&mut self) -> Result<bool> {
        match self.field_bool.take() {
            Some(flag) => Ok(flag),
            None => Ok(self.array()? == [1]),
        }
    }

    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "Thrift takes the low bits of a varint")]
    pub(crate) fn i16(&mut self) -> Result<i16> {
        match self.is_compact {
            true => Ok(self.i64()? as i16),
            false => self.array().map(i16::from_be_bytes),
        }
    }

    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "Thrift takes the low bits of a varint")]
    pub(crate) fn i32(&mut self) -> Result<i32> {
        match self.is_compact {
            true => Ok(self.i64()? as i32),
            false => self.array().map(i32::from_be_bytes),
        }
    }

    #[inline]
    pub(crate) fn i64(&mut self) -> Result<i64> {
        if !self.is_compact {
            return self.array().map(i64::from_be_bytes);
        }
        let zigzag = self.varint()?;
        Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
    }

    /// An i64 that holds a span id or half a trace id.
    pub(crate) fn id(&mut self) -> Result<[u8; 8]> {
        self.i64().map(i64::to_be_bytes)
    }

    /// An i64 that holds a time or a duration; a negative one is 0.
    pub(crate) fn micros(&mut self) -> Result<u64> {
        Ok(self.i64()?.try_into().unwrap_or(0))
    }

    pub(crate) fn double(&mut self) -> Result<f64> {
        match self.is_compact {
            true => self.array().map(f64::from_le_bytes),
            false => self.array().map(f64::from_be_bytes),
        }
    }

    #[inline]
    pub(crate) fn binary(&mut self) -> Result<&'a [u8]> {
        let length = self.length()?;
        self.input.take(length).ok_or_else(truncated)
    }

    /// Reads the header of a list of structs and returns their number.
    pub(crate) fn struct_list(&mut self) -> Result<usize> {
        match self.list()? {
            (Type::Struct, count) => Ok(count),
            _ => Err(invalid("a list of structs is expected")),
        }
    }

    /// Reads a struct with `read`. If that fails, the reader moves behind the struct and the inner result has the error.
    ///
    /// Errors: the end of the struct cannot be found, because Thrift gives no lengths.
    pub(crate) fn recovering<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<Result<T>> {
        let start = self.clone();
        let result = read(self);
        if result.is_err() {
            *self = start;
            self.skip(Type::Struct)?;
        }
        Ok(result)
    }

    pub(crate) fn skip(&mut self, ty: Type) -> Result<()> {
        self.skip_nested(ty, DEPTH_MAX)
    }

    fn skip_nested(&mut self, ty: Type, depth: usize) -> Result<()> {
        let depth = depth
            .checked_sub(1)
            .ok_or_else(|| invalid(&format!("values are nested deeper than {DEPTH_MAX}")))?;
        match ty {
            Type::Bool => self.bool().map(drop),
            Type::Byte => self.array::<1>().map(drop),
            Type::I16 => self.i16().map(drop),
            Type::I32 => self.i32().map(drop),
            Type::I64 => self.i64().map(drop),
            Type::Double => self.double().map(drop),
            Type::Uuid => self.array::<16>().map(drop),
            Type::Binary => self.binary().map(drop),
            Type::List => {
                let (element, count) = self.list()?;
                (0..count).try_for_each(|_| self.skip_nested(element, depth))
            }
            Type::Map => {
                let (codes, count) = self.map()?;
                (0..2 * count).try_for_each(|at| self.skip_nested(self.type_of(codes[at % 2])?, depth))
            }
            Type::Struct => {
                let mut fields = Fields::default();
                while let Some((_, ty)) = fields.next(self)? {
                    self.skip_nested(ty, depth)?;
                }
                Ok(())
            }
        }
    }

    fn list(&mut self) -> Result<(Type, usize)> {
        let [header] = self.array()?;
        Ok(match (self.is_compact, header >> 4) {
            (false, _) => (self.type_of(header)?, self.length()?),
            (true, 15) => (self.type_of(header & 15)?, self.length()?),
            (true, count) => (self.type_of(header & 15)?, count.into()),
        })
    }

    /// The type codes of key and value, and the number of entries.
    fn map(&mut self) -> Result<([u8; 2], usize)> {
        if !self.is_compact {
            return Ok((self.array()?, self.length()?));
        }
        let count = self.length()?;
        let [codes] = if count == 0 { [0] } else { self.array()? };
        Ok(([codes >> 4, codes & 15], count))
    }

    /// A number of bytes or elements. Every element takes at least one byte.
    #[inline]
    fn length(&mut self) -> Result<usize> {
        let length = match self.is_compact {
            true => self.varint()?,
            false => u32::from_be_bytes(self.array()?).into(),
        };
        let length = usize::try_from(length)
            .ok()
            .filter(|length| *length <= self.input.len());
        length.ok_or_else(|| invalid("a length exceeds the rest of the input"))
    }

    #[inline]
    fn type_of(&self, code: u8) -> Result<Type> {
        Ok(match (self.is_compact, code) {
            (true, 1) | (_, 2) => Type::Bool,
            (_, 3) => Type::Byte,
            (true, 4) | (false, 6) => Type::I16,
            (true, 5) | (false, 8) => Type::I32,
            (true, 6) | (false, 10) => Type::I64,
            (true, 7) | (false, 4) => Type::Double,
            (true, 8) | (false, 11) => Type::Binary,
            (true, 9 | 10) | (false, 14 | 15) => Type::List,
            (true, 11) | (false, 13) => Type::Map,
            (_, 12) => Type::Struct,
            (true, 13) | (false, 16) => Type::Uuid,
            _ => return Err(invalid("unknown type")),
        })
    }

    #[inline]
    fn varint(&mut self) -> Result<u64> {
        self.input.varint().ok_or_else(truncated)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.input.array().ok_or_else(truncated)
    }
}
