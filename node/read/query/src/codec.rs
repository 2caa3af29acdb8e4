//! Serialization of plans and partial results between nodes.
//!
//! Numbers are varints, signed ones zigzag; strings and collections are length-prefixed. The encoding has no version of its
//! own: the enclosing message carries it.
//!
//! Invariants: values round-trip; malformed bytes are rejected, and allocation is proportional to the input's size.
//!
//! The counts of `compare()` are not part of a [`MetricsPartial`]'s encoding. They are
//! sent as [`WithComparisons`].

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

mod plans;
mod series;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::proto::write_varint;
use model::{BlockId, ByteReader, Generation, LogIndex, Scope, ShardId, SpanId, TenantId, TraceId};

use crate::answer::{Place, Root, ServiceStats, SpanMatch, SpansetMatch, TraceMatch};
use crate::budget::Limits;
use crate::field::{Field, Intrinsic, Name, Spelling, scope_from_word, scope_word};
use crate::metrics::attributes::{AttributeCounts, Comparison};
use crate::metrics::exemplars::ExemplarTraces;
use crate::metrics::partial::{Bucket, Exemplar, GroupKey, LegPartial, Log2Bucket};
use crate::metrics::{Intervals, MetricsPartial, MetricsRequest};
use crate::source::TimeRange;
use crate::value::{SpanKind, Static, Status};
use crate::{InspectedCounts, Marks, SearchRequest, SplitCandidate};

/// The bytes are invalid, or were written by a newer version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a part of an answer is malformed")]
pub struct Malformed;

type Read<T> = Result<T, Malformed>;

/// A value that is sent between nodes.
pub trait Codec: Sized {
    /// Appends the encoding.
    fn write(&self, out: &mut Vec<u8>);
    /// Decodes a value from the front of the input, and advances the input.
    fn read(from: &mut &[u8]) -> Read<Self>;
}

/// Reads from the front with a [`ByteReader`], and advances the input.
#[inline]
fn read_with<'a, T>(from: &mut &'a [u8], read: impl FnOnce(&mut ByteReader<'a>) -> Option<T>) -> Read<T> {
    let mut reader = ByteReader::new(from);
    let value = read(&mut reader).ok_or(Malformed)?;
    *from = reader.rest();
    Ok(value)
}

impl Codec for u8 {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(*self);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        read_with(from, ByteReader::u8)
    }
}

impl Codec for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        match u8::read(from)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed),
        }
    }
}

impl Codec for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        write_varint(out, *self);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        read_with(from, ByteReader::varint)
    }
}

impl Codec for u32 {
    fn write(&self, out: &mut Vec<u8>) {
        u64::from(*self).write(out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        u64::read(from)?.try_into().map_err(|_| Malformed)
    }
}

impl Codec for usize {
    fn write(&self, out: &mut Vec<u8>) {
        (*self as u64).write(out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        u64::read(from)?.try_into().map_err(|_| Malformed)
    }
}

impl Codec for i64 {
    fn write(&self, out: &mut Vec<u8>) {
        ((self << 1) ^ (self >> 63)).cast_unsigned().write(out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        let zigzag = u64::read(from)?;
        Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
    }
}

impl Codec for i32 {
    fn write(&self, out: &mut Vec<u8>) {
        i64::from(*self).write(out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        i64::read(from)?.try_into().map_err(|_| Malformed)
    }
}

impl Codec for i128 {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_le_bytes());
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        read_with(from, ByteReader::array).map(Self::from_le_bytes)
    }
}

impl Codec for f64 {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_bits().to_le_bytes());
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        read_with(from, ByteReader::u64).map(Self::from_bits)
    }
}

impl Codec for f32 {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_le_bytes());
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        read_with(from, ByteReader::array).map(Self::from_le_bytes)
    }
}

impl Codec for Arc<str> {
    fn write(&self, out: &mut Vec<u8>) {
        write_text(self, out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        read_text(from).map(Self::from)
    }
}

impl Codec for String {
    fn write(&self, out: &mut Vec<u8>) {
        write_text(self, out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        read_text(from).map(str::to_owned)
    }
}

fn write_text(text: &str, out: &mut Vec<u8>) {
    write_bytes(text.as_bytes(), out);
}

/// Appends bytes with their length.
pub fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    bytes.len().write(out);
    out.extend_from_slice(bytes);
}

/// Reads the output of [`write_bytes`] without copying it.
pub fn read_bytes<'a>(from: &mut &'a [u8]) -> Result<&'a [u8], Malformed> {
    read_with(from, ByteReader::bytes)
}

/// The encoding of one value.
pub fn encode(value: &impl Codec) -> Vec<u8> {
    let mut out = Vec::new();
    value.write(&mut out);
    out
}

/// Decodes one value that takes all of `bytes`.
pub fn decode<T: Codec>(mut bytes: &[u8]) -> Result<T, Malformed> {
    let value = T::read(&mut bytes)?;
    bytes.is_empty().then_some(value).ok_or(Malformed)
}

fn read_text<'a>(from: &mut &'a [u8]) -> Read<&'a str> {
    std::str::from_utf8(read_bytes(from)?).map_err(|_| Malformed)
}

impl Codec for TraceId {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        read_with(from, ByteReader::array).map(Self)
    }
}

impl Codec for SpanId {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        read_with(from, ByteReader::array).map(Self)
    }
}

impl Codec for BlockId {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0.to_le_bytes());
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        read_with(from, ByteReader::u128).map(Self)
    }
}

impl<T: Codec> Codec for Option<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_some().write(out);
        if let Some(value) = self {
            value.write(out);
        }
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        bool::read(from)?.then(|| T::read(from)).transpose()
    }
}

impl<T: Codec> Codec for Box<T> {
    fn write(&self, out: &mut Vec<u8>) {
        (**self).write(out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        T::read(from).map(Self::new)
    }
}

impl<T: Codec> Codec for Arc<T> {
    fn write(&self, out: &mut Vec<u8>) {
        (**self).write(out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        T::read(from).map(Self::new)
    }
}

impl<T: Codec, const N: usize> Codec for [T; N] {
    fn write(&self, out: &mut Vec<u8>) {
        self.iter().for_each(|item| item.write(out));
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        let items = (0..N).map(|_| T::read(from)).collect::<Read<Vec<T>>>()?;
        items.try_into().map_err(|_| Malformed)
    }
}

impl<T: Codec + Ord> Codec for BTreeSet<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.len().write(out);
        self.iter().for_each(|item| item.write(out));
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        Ok(Vec::read(from)?.into_iter().collect())
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.len().write(out);
        self.iter().for_each(|item| item.write(out));
    }
    /// Grows with the items read, so a declared length alone allocates nothing.
    fn read(from: &mut &[u8]) -> Read<Self> {
        let mut items = Self::new();
        for _ in 0..usize::read(from)? {
            items.push(T::read(from)?);
        }
        Ok(items)
    }
}

impl<K: Codec + Ord, V: Codec> Codec for BTreeMap<K, V> {
    fn write(&self, out: &mut Vec<u8>) {
        self.len().write(out);
        for (key, value) in self {
            key.write(out);
            value.write(out);
        }
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        let mut items = Self::new();
        for _ in 0..usize::read(from)? {
            items.insert(K::read(from)?, V::read(from)?);
        }
        Ok(items)
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        Ok((A::read(from)?, B::read(from)?))
    }
}

/// Implements [`Codec`] for a struct, encoding the fields in the order given.
#[macro_export]
macro_rules! impl_codec {
    ($($type:ident { $($field:ident),+ })+) => {
        $(impl $crate::codec::Codec for $type {
            fn write(&self, out: &mut Vec<u8>) {
                // Without `..`, so that a new field cannot be forgotten.
                let Self { $($field),+ } = self;
                $($crate::codec::Codec::write($field, out);)+
            }
            fn read(from: &mut &[u8]) -> ::std::result::Result<Self, $crate::codec::Malformed> {
                Ok(Self { $($field: $crate::codec::Codec::read(from)?),+ })
            }
        })+
    };
}

/// Implements [`Codec`] for an enum: the variant's number, and then its fields.
#[macro_export]
macro_rules! impl_enum_codec {
    ($($type:ident { $($number:literal: $variant:ident $(($($field:ident),+))? $({ $($named:ident),+ })?),+ $(,)? })+) => {
        $(impl $crate::codec::Codec for $type {
            fn write(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$variant $(($($field),+))? $({ $($named),+ })? => {
                        out.push($number);
                        $($($crate::codec::Codec::write($field, out);)+)?
                        $($($crate::codec::Codec::write($named, out);)+)?
                    })+
                }
            }
            fn read(from: &mut &[u8]) -> ::std::result::Result<Self, $crate::codec::Malformed> {
                match <u8 as $crate::codec::Codec>::read(from)? {
                    $($number => {
                        $($(let $field = $crate::codec::Codec::read(from)?;)+)?
                        Ok(Self::$variant $(($($field),+))? $({ $($named: $crate::codec::Codec::read(from)?),+ })?)
                    })+
                    _ => Err($crate::codec::Malformed),
                }
            }
        })+
    };
}

/// Implements [`Codec`] for structs of one unnamed field.
macro_rules! impl_newtype_codec {
    ($($type:ident),+) => {
        $(impl Codec for $type {
            fn write(&self, out: &mut Vec<u8>) {
                self.0.write(out);
            }
            fn read(from: &mut &[u8]) -> Read<Self> {
                Codec::read(from).map(Self)
            }
        })+
    };
}

impl_newtype_codec!(Marks, GroupKey, LogIndex, ShardId, Generation);

impl_codec! {
    ExemplarTraces { most, hashes }
    TimeRange { start_unix_nanos, end_unix_nanos }
    InspectedCounts { spans, traces }
    SplitCandidate { trace_id, start_unix_nanos, marks }
    Root { service, name }
    ServiceStats { span_count, error_count }
    SpanMatch { span_id, name, start_unix_nanos, duration_nanos, attributes }
    SpansetMatch { matched, spans, attributes }
    TraceMatch { trace_id, start_unix_nanos, duration_nanos, root, spansets, services }
    Log2Bucket { is_duration, exponent }
    Exemplar { hash, trace_id, span_id, unix_nanos, value }
    Bucket { count, measured, exemplar }
    MetricsPartial { legs }
    SearchRequest { window, limit, spans_per_spanset, after }
    Intervals { first_unix_nanos, step_nanos, count, bounds, instant }
    MetricsRequest { intervals, exemplars }
    Limits { spans_max, bytes_max, memory_max, join_steps_max, samples_max, series_max }
    Field { of_parent, name }
    AttributeCounts { values, packed, totals, too_many }
    Comparison { attributes }
}

impl Codec for TenantId {
    fn write(&self, out: &mut Vec<u8>) {
        write_text(self.as_str(), out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        Self::new(read_text(from)?).map_err(|_| Malformed)
    }
}

impl Codec for bytes::Bytes {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(self, out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        read_bytes(from).map(Self::copy_from_slice)
    }
}

impl Codec for Scope {
    fn write(&self, out: &mut Vec<u8>) {
        write_text(scope_word(*self), out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        scope_from_word(read_text(from)?).ok_or(Malformed)
    }
}

impl Codec for Name {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Attribute(scope, key) => {
                (0_u8, *scope).write(out);
                key.write(out);
            }
            Self::Intrinsic(which, spelling) => {
                (1_u8, *spelling == Spelling::Scoped).write(out);
                write_text(which.scoped().or(which.bare()).unwrap_or_default(), out);
            }
            Self::Any(scope) => (2_u8, *scope).write(out),
            Self::Root(scope, key) => {
                (3_u8, *scope).write(out);
                key.write(out);
            }
            Self::Request(key) => {
                4_u8.write(out);
                key.write(out);
            }
        }
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        match u8::read(from)? {
            0 => Ok(Self::Attribute(Codec::read(from)?, Codec::read(from)?)),
            1 => {
                let (is_scoped, word) = (bool::read(from)?, read_text(from)?);
                let which = Intrinsic::from_scoped(word).or_else(|| Intrinsic::from_bare(word));
                let spelling = if is_scoped { Spelling::Scoped } else { Spelling::Bare };
                Ok(Self::Intrinsic(which.ok_or(Malformed)?, spelling))
            }
            2 => Ok(Self::Any(Codec::read(from)?)),
            3 => Ok(Self::Root(Codec::read(from)?, Codec::read(from)?)),
            4 => Ok(Self::Request(Codec::read(from)?)),
            _ => Err(Malformed),
        }
    }
}

/// A partial result whose encoding includes the counts of `compare()`, and collected spans.
#[derive(Debug, Clone, PartialEq)]
pub struct WithComparisons(pub MetricsPartial);

impl Codec for WithComparisons {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.0.legs.iter().for_each(|leg| leg.comparison.write(out));
        self.0.legs.iter().for_each(|leg| leg.collected.write(out));
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        let mut partial = MetricsPartial::read(from)?;
        for leg in &mut partial.legs {
            leg.comparison = Codec::read(from)?;
        }
        for leg in &mut partial.legs {
            leg.collected = Codec::read(from)?;
        }
        Ok(Self(partial))
    }
}

impl Codec for Place {
    fn write(&self, out: &mut Vec<u8>) {
        (self.key(), self.trace_id()).write(out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        <(u64, TraceId)>::read(from).map(|(key, trace)| Self::new(key, trace))
    }
}

impl Codec for LegPartial {
    fn write(&self, out: &mut Vec<u8>) {
        let Self {
            groups,
            cut,
            chosen,
            comparison: _,
            collected: _,
        } = self;
        groups.write(out);
        cut.write(out);
        chosen.write(out);
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        Ok(Self {
            groups: Codec::read(from)?,
            cut: Codec::read(from)?,
            chosen: Codec::read(from)?,
            ..Self::default()
        })
    }
}

impl Codec for Static {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Nil => out.push(0),
            Self::Int(value) => (1_u8, *value).write(out),
            Self::Float(value) => (2_u8, *value).write(out),
            Self::Str(text) => {
                out.push(3);
                write_text(text, out);
            }
            Self::Bool(value) => (4_u8, *value).write(out),
            Self::Duration(value) => (5_u8, *value).write(out),
            Self::Status(status) => (6_u8, *status as u8).write(out),
            Self::Kind(kind) => (7_u8, *kind as u8).write(out),
            Self::List(items) => {
                out.push(8);
                items.len().write(out);
                items.iter().for_each(|item| item.write(out));
            }
        }
    }
    fn read(from: &mut &[u8]) -> Read<Self> {
        Ok(match u8::read(from)? {
            0 => Self::Nil,
            1 => Self::Int(Codec::read(from)?),
            2 => Self::Float(Codec::read(from)?),
            3 => Self::Str(Arc::from(read_text(from)?)),
            4 => Self::Bool(Codec::read(from)?),
            5 => Self::Duration(Codec::read(from)?),
            6 => Self::Status(Status::from_code(u8::read(from)?.into())),
            7 => Self::Kind(SpanKind::from_code(u8::read(from)?.into())),
            8 => {
                let mut items = Vec::new();
                for _ in 0..usize::read(from)? {
                    // Nested lists are never written, and would allow recursion as deep as the input is long.
                    if from.first() == Some(&8) {
                        return Err(Malformed);
                    }
                    items.push(Self::read(from)?);
                }
                Self::List(items.into())
            }
            _ => return Err(Malformed),
        })
    }
}
