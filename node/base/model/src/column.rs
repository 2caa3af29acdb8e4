//! A query's view of stored spans: typed columns over the rows of one chunk, borrowed from a head or a decoded block.
//!
//! A predicate is evaluated once per dictionary value and then on ids, so the view exposes dictionaries as they are
//! stored, never as one string per row.

pub mod gather;
pub mod nested;

use std::fmt;
use std::sync::Arc;

use crate::table::Scope;
use crate::value::Value;

/// The id that stands for "no value" in a dictionary column that has one entry per row.
pub const NULL_ID: u32 = u32::MAX;

/// Which rows of the chunk the values belong to.
#[derive(Debug, Clone, Copy)]
pub enum Rows<'a> {
    /// Value `i` belongs to row `i`; there are as many values as rows.
    All,
    /// Value `i` belongs to row `rows[i]`. Ascending. A row repeats where it has several values: events, links, arrays.
    Sparse(&'a [u32]),
}

/// Distinct values of a dictionary column; value `i` is `get(i)`.
#[derive(Debug, Clone, Copy)]
pub enum DictView<'a> {
    /// Byte strings, end to end. `offsets` has one entry more than there are values.
    Bytes {
        /// Where value `i` starts; the last entry is the length of `bytes`.
        offsets: &'a [u32],
        bytes: &'a [u8],
    },
    /// Values of any type, for resource and scope attributes. `None` means that the attribute is absent. Values may
    /// repeat.
    Values(&'a [Option<Value>]),
}

/// The values of a column.
#[derive(Debug, Clone, Copy)]
pub enum Values<'a> {
    /// Ids into a dictionary; [`NULL_ID`] where a row of [`Rows::All`] has no value.
    Dict {
        /// One per value.
        ids: &'a [u32],
        dict: DictView<'a>,
    },
    /// Text without dictionary encoding.
    Bytes {
        /// Where value `i` starts; the last entry is the length of `bytes`.
        offsets: &'a [u32],
        bytes: &'a [u8],
    },
    /// Signed integers, durations in nanoseconds, and times as `u64` bits.
    Int(&'a [i64]),
    Double(&'a [f64]),
    Bool(&'a [bool]),
    /// Span ids.
    Fixed8(&'a [[u8; 8]]),
    /// Trace ids.
    Fixed16(&'a [[u8; 16]]),
    /// `AnyValue` messages of everything nested: arrays, maps, bytes, empty.
    Raw {
        /// Where value `i` starts; the last entry is the length of `bytes`.
        offsets: &'a [u32],
        bytes: &'a [u8],
    },
}

/// One physical column of a chunk, borrowed.
#[derive(Debug, Clone, Copy)]
pub struct ColumnView<'a> {
    pub rows: Rows<'a>,
    pub values: Values<'a>,
}

impl<'a> DictView<'a> {
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes { offsets, .. } => offsets.len().saturating_sub(1),
            Self::Values(values) => values.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Entry `index` of concatenated values; empty when there is no such entry.
#[inline]
pub fn slice_at<'a>(offsets: &[u32], bytes: &'a [u8], index: usize) -> &'a [u8] {
    let bounds = offsets.get(index).zip(offsets.get(index + 1));
    bounds
        .and_then(|(start, end)| bytes.get(*start as usize..*end as usize))
        .unwrap_or_default()
}

impl Values<'_> {
    pub fn len(&self) -> usize {
        match self {
            Self::Dict { ids, .. } => ids.len(),
            Self::Bytes { offsets, .. } | Self::Raw { offsets, .. } => offsets.len().saturating_sub(1),
            Self::Int(values) => values.len(),
            Self::Double(values) => values.len(),
            Self::Bool(values) => values.len(),
            Self::Fixed8(values) => values.len(),
            Self::Fixed16(values) => values.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[derive(Debug, Clone)]
pub enum Dict {
    /// See [`DictView::Bytes`].
    Bytes {
        /// One more than there are values.
        offsets: Vec<u32>,
        bytes: Vec<u8>,
    },
    /// See [`DictView::Values`].
    Values(Vec<Option<Value>>),
}

/// Owned values, see [`Values`].
#[derive(Debug, Clone)]
pub enum OwnedValues {
    /// Ids into a dictionary that several columns may share.
    Dict {
        /// One per value.
        ids: Vec<u32>,
        dict: Arc<Dict>,
    },
    /// Text.
    Bytes {
        /// One more than there are values.
        offsets: Vec<u32>,
        bytes: Vec<u8>,
    },
    Int(Vec<i64>),
    Double(Vec<f64>),
    Bool(Vec<bool>),
    /// Span ids.
    Fixed8(Vec<[u8; 8]>),
    /// Trace ids.
    Fixed16(Vec<[u8; 16]>),
    /// `AnyValue` messages.
    Raw {
        /// One more than there are values.
        offsets: Vec<u32>,
        bytes: Vec<u8>,
    },
}

/// A filter's result for a distinct value, or for all values in a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum FilterOutcome {
    /// The value does not match.
    No = 0,
    /// The value matches.
    Yes = 1,
    /// Some values of the range may match.
    Unsure = 2,
}

/// A filter's result as row bitmaps. Row `r` is bit `r % 64` of word `r / 64`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilterBitmaps {
    /// Rows with a matching value.
    pub kept: Vec<u64>,
    /// Rows whose result is undecided; empty if there are none.
    pub unsure: Vec<u64>,
}

/// The start times of a chunk's spans, at a resolution of one second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seconds {
    /// Per row: index into `bounds`.
    pub rows: Vec<u32>,
    /// First and last start that have this index, in nanoseconds since the epoch. A whole second belongs to the
    /// interval that ends at it.
    pub bounds: Vec<(u64, u64)>,
}

impl Seconds {
    /// The seconds of only these rows, in their order. Rows beyond the last are left out.
    #[must_use]
    pub fn of_rows(&self, rows: &[u32]) -> Self {
        Self {
            rows: Vec::from_iter(rows.iter().filter_map(|row| self.rows.get(*row as usize).copied())),
            bounds: self.bounds.clone(),
        }
    }
}

/// One physical column of a chunk, owned: decoded from a block, or gathered from events and links.
#[derive(Debug, Clone)]
pub struct Column {
    /// `None`: one value per row of the chunk.
    pub rows: Option<Vec<u32>>,
    pub values: OwnedValues,
}

impl Dict {
    /// Approximate heap size in bytes.
    pub fn heap_bytes(&self) -> usize {
        match self {
            Self::Bytes { offsets, bytes } => offsets.len() * 4 + bytes.len(),
            Self::Values(values) => values.len() * size_of::<Option<Value>>(),
        }
    }

    pub fn view(&self) -> DictView<'_> {
        match self {
            Self::Bytes { offsets, bytes } => DictView::Bytes { offsets, bytes },
            Self::Values(values) => DictView::Values(values),
        }
    }
}

impl Column {
    /// Heap size in bytes, including the dictionary, which is rarely shared.
    pub fn heap_bytes(&self) -> usize {
        let rows = self.rows.as_ref().map_or(0, |rows| rows.len() * 4);
        rows + match &self.values {
            OwnedValues::Dict { ids, dict } => ids.len() * 4 + dict.heap_bytes(),
            OwnedValues::Bytes { offsets, bytes } | OwnedValues::Raw { offsets, bytes } => {
                offsets.len() * 4 + bytes.len()
            }
            OwnedValues::Int(values) => values.len() * 8,
            OwnedValues::Double(values) => values.len() * 8,
            OwnedValues::Bool(values) => values.len(),
            OwnedValues::Fixed8(values) => values.len() * 8,
            OwnedValues::Fixed16(values) => values.len() * 16,
        }
    }

    pub fn view(&self) -> ColumnView<'_> {
        let rows = self.rows.as_deref().map_or(Rows::All, Rows::Sparse);
        let values = match &self.values {
            OwnedValues::Dict { ids, dict } => Values::Dict { ids, dict: dict.view() },
            OwnedValues::Bytes { offsets, bytes } => Values::Bytes { offsets, bytes },
            OwnedValues::Int(values) => Values::Int(values),
            OwnedValues::Double(values) => Values::Double(values),
            OwnedValues::Bool(values) => Values::Bool(values),
            OwnedValues::Fixed8(values) => Values::Fixed8(values),
            OwnedValues::Fixed16(values) => Values::Fixed16(values),
            OwnedValues::Raw { offsets, bytes } => Values::Raw { offsets, bytes },
        };
        ColumnView { rows, values }
    }
}

/// A column that is either borrowed from the chunk or was gathered for this query.
#[derive(Debug, Clone)]
pub enum ColumnCow<'a> {
    /// Stored in the chunk in this form.
    Borrowed(ColumnView<'a>),
    Owned(Arc<Column>),
}

impl ColumnCow<'_> {
    pub fn view(&self) -> ColumnView<'_> {
        match self {
            Self::Borrowed(view) => *view,
            Self::Owned(column) => column.view(),
        }
    }
}

/// One row's value, if it is an integer, a boolean, a text or a span id.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum RowValue<'a> {
    Absent,
    Int(i64),
    Bytes(&'a [u8]),
    Other,
}

impl<'a> RowValue<'a> {
    /// The value of `row` in the physical columns of one field.
    #[inline]
    pub fn at(columns: &'a [ColumnCow<'_>], row: u32) -> Self {
        let found = columns.iter().map(ColumnCow::view).find_map(|view| {
            let at = match view.rows {
                Rows::All => row as usize,
                Rows::Sparse(rows) => rows.binary_search(&row).ok()?,
            };
            Some(match view.values {
                Values::Int(values) => Self::Int(*values.get(at)?),
                Values::Bool(values) => Self::Int((*values.get(at)?).into()),
                Values::Fixed8(ids) => Self::Bytes(ids.get(at)?),
                Values::Bytes { offsets, bytes } | Values::Raw { offsets, bytes } => {
                    Self::Bytes(slice_at(offsets, bytes, at))
                }
                Values::Dict { ids, dict } => {
                    let id = Some(*ids.get(at)? as usize).filter(|id| *id < dict.len())?;
                    match dict {
                        DictView::Bytes { offsets, bytes } => Self::Bytes(slice_at(offsets, bytes, id)),
                        DictView::Values(values) => match values[id].as_ref()? {
                            Value::Int(number) => Self::Int(*number),
                            Value::String(text) => Self::Bytes(text.as_bytes()),
                            _ => Self::Other,
                        },
                    }
                }
                Values::Double(_) | Values::Fixed16(_) => Self::Other,
            })
        });
        found.unwrap_or(Self::Absent)
    }

    #[inline]
    pub fn int(self) -> i64 {
        if let Self::Int(number) = self { number } else { 0 }
    }

    #[inline]
    pub fn bytes(self) -> &'a [u8] {
        if let Self::Bytes(bytes) = self { bytes } else { &[] }
    }

    #[inline]
    pub fn id(self) -> [u8; 8] {
        self.bytes().try_into().unwrap_or_default()
    }
}

/// A column that the engine can read. Each variant lists its accepted physical forms; a chunk may return a mix of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ColumnRef {
    /// Span name: dictionary or bytes, every row.
    Name,
    /// Span kind as OTLP numbers: integers, or a dictionary whose values are integers.
    Kind,
    /// Status code as OTLP numbers 0 unset, 1 ok, 2 error: integers, or a dictionary of integers. No value means unset.
    Status,
    /// Status text: dictionary or bytes. Rows without a text may be left out; the empty text is then assumed.
    StatusMessage,
    /// Start in nanoseconds since the epoch: integers (`u64` bits), every row.
    Start,
    /// End minus start in nanoseconds: integers, every row. Negative is read as 0.
    Duration,
    /// Span id: `Fixed8`, every row.
    SpanId,
    /// Parent's span id: `Fixed8`; zero or no value means that the span has none. If the chunk is in preorder, a row may be
    /// left out when [`ColumnRef::ParentDistance`] already points at the row with that id.
    ParentSpanId,
    /// Distance in rows back to the span's parent, 0 for roots and orphans: integers, or a dictionary of integers. Only
    /// requested from chunks with `in_preorder`.
    ParentDistance,
    /// `name` of each event: dictionary or bytes, sparse, a row repeats per event.
    EventName,
    /// Time of each event minus start of its span: integers, sparse, a row repeats per event.
    EventTimeSinceStart,
    /// Trace id of each link: `Fixed16`, sparse, a row repeats per link.
    LinkTraceId,
    /// Span id of each link: `Fixed8`, sparse, a row repeats per link.
    LinkSpanId,
    /// Name of the instrumentation scope: dictionary or bytes.
    InstrumentationName,
    /// Version of the instrumentation scope: dictionary or bytes.
    InstrumentationVersion,
    /// `tracestate` of the span: dictionary or bytes. Rows without one may be left out.
    TraceState,
    /// An attribute. One view per physical type it has in this chunk: text, integer, double, bool, raw `AnyValue`.
    /// Resource and scope attributes are dictionaries whose ids are the resources, so that a predicate is evaluated once
    /// per resource. For attributes of events and links, a row repeats per value.
    Attribute(Scope, Arc<str>),
    /// Trace id. Only used with a chunk's filters, never read as a column (the chunk's trace rows hold the ids).
    TraceId,
    /// Booleans, sparse: a value for each row that is a part ([`crate::parts`]), which is true for a running span.
    Unfinished,
    /// The raw `events` fields of a span, tags included: `Raw`, sparse.
    Events,
    /// The raw `links` fields of a span, tags included: `Raw`, sparse.
    Links,
    /// The time from the end of each linked span to the start of this one: integers, sparse. Chunks have none; the engine
    /// takes them from its plan.
    LinkWait,
    /// [`ColumnRef::Events`] with only the attributes of these keys, so without long messages and stack traces.
    EventsWith(Arc<[Arc<str>]>),
}

impl fmt::Display for ColumnRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ColumnRef::Attribute(scope, key) => write!(f, "{}.{key}", scope.word()),
            other => write!(f, "{other:?}"),
        }
    }
}

/// A cached value derived from a chunk.
pub type Note = Arc<dyn std::any::Any + Send + Sync>;
