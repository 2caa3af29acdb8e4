//! The columnar table of spans of one tenant: the head's in-memory format and the block writer's input.
//!
//! A row is appended once, straight from OTLP bytes. Traces, resources, scopes, names and repeated attribute values are
//! interned, so that a predicate is evaluated once per distinct value, and the block writer need not build
//! dictionaries. Attributes are sparse: there is a column per (key, type), which lists only the rows that have a value.
//! This layout takes half the time of one dense builder per key and a fifth of the memory of owned structs.
//!
//! Invariants:
//! - every dense column has [`SpanTable::len`] entries; every sparse column's rows ascend and stay below it;
//! - nothing of a span is lost: a field without a column is kept raw in `overflow` (attributes) or `extra` (other fields);
//! - attributes and events with the messages of LLM applications are only in [`SpanTable::llm_messages`];
//! - a failed append leaves the table as it was.
//!
//! Out of scope: locks (`shard::live::head`), sort order and pages (`block`).

mod append;
pub mod attribute;
mod deduplicated;
pub mod interner;
mod owner_ids;
mod prefix;
mod span_index;
pub mod sparse;
mod streamed;

#[cfg(test)]
mod tests;

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashMap, HashTable};

pub use self::attribute::{AttributeColumn, AttributeData, ValueType};
pub use self::deduplicated::{DeduplicatedBytes, LlmMessages};
pub use self::interner::Interner;
pub use self::owner_ids::OwnerIds;
pub use self::prefix::{Extent, Prefix, RawRows};
use self::span_index::SpanIndex;
pub use self::sparse::{SparseBytes, SparseCounts};
pub use self::streamed::STREAMED_KEY;
pub(crate) use self::streamed::STREAMED_RESOURCE;
use self::streamed::Streamed;
use crate::ids::TraceId;
use crate::otlp::{self, SpanParts, span_field};
use crate::parts::Completion;
use crate::proto::{self, Malformed};
use crate::times::TimeCoverage;
use crate::tree::ShownAs;
use crate::value::ValueRef;

/// The maximum number of attribute columns in a table. Further keys go into `overflow`, so a sender that generates keys
/// cannot exhaust memory. Real services have a few hundred keys (447 in the data set the layout was measured on).
pub const ATTRIBUTE_COLUMNS_MAX: usize = 4096;

/// The entity that an attribute belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Scope {
    /// The span itself.
    Span = 1,
    /// The span's source: a process, a pod.
    Resource = 2,
    /// The instrumentation library.
    Instrumentation = 3,
    /// An event of the span.
    Event = 4,
    /// A link of the span.
    Link = 5,
}

impl Scope {
    /// The scope's TraceQL prefix, without the dot.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Span => "span",
            Self::Resource => "resource",
            Self::Event => "event",
            Self::Link => "link",
            Self::Instrumentation => "instrumentation",
        }
    }
}

/// The size of one trace's spans in a table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TraceSize {
    /// OTLP bytes of its spans.
    pub bytes: u64,
    pub spans: u32,
}

const NO_COLUMN: u32 = u32::MAX;
/// Bounds the list of attributes that [`SpanTable::written_spans`] holds. Tests cross it with few rows.
const WRITTEN_AT_ONCE: usize = if cfg!(test) { 3 } else { 4096 };

/// The spans of one tenant in columns.
#[derive(Debug, Clone, Default)]
pub struct SpanTable {
    traces: Vec<TraceId>,
    /// Per trace: OTLP bytes and spans so far, for the trace size limit.
    trace_sizes: Vec<TraceSize>,
    /// Upper bounds of the bytes and of the spans of any one trace.
    largest_trace: TraceSize,
    trace_index: HashTable<u32>,
    hasher: DefaultHashBuilder,
    trace: Vec<u32>,
    /// The rows of [`SpanTable::append_distinct`].
    span_index: SpanIndex,
    span_id: Vec<[u8; 8]>,
    parent_span_id: Vec<[u8; 8]>,
    start: Vec<u64>,
    duration: Vec<i64>,
    kind: Vec<u8>,
    status: Vec<u8>,
    flags: Vec<u32>,
    name: Vec<u32>,
    names: Interner,
    resource: Vec<u32>,
    resources: Interner,
    scope: Vec<u32>,
    scopes: Interner,
    trace_state: SparseBytes,
    status_message: SparseBytes,
    dropped_attributes: SparseCounts,
    dropped_events: SparseCounts,
    dropped_links: SparseCounts,
    events: SparseBytes,
    links: SparseBytes,
    overflow: SparseBytes,
    extra: SparseBytes,
    llm_messages: LlmMessages,
    /// The attributes with messages of the span that is being appended.
    pending_messages: Vec<u8>,
    /// By trace: the OTLP bytes that `llm_messages` has saved.
    repeated_bytes: HashMap<u32, u64>,
    attributes: Vec<AttributeColumn>,
    attribute_index: HashTable<u32>,
    /// Entry `i` is the column that last followed column `i - 1`; entry 0 is for a span's first attribute. SDKs send
    /// the same keys in the same order, so one comparison replaces a hash lookup in nine cases out of ten.
    next_column: Vec<u32>,
    span_bytes: Vec<u32>,
    /// OTLP bytes of all rows.
    otlp_bytes: u64,
    min_start: u64,
    max_end: u64,
    /// The part of each span that lies within [`crate::times::JOINED_WITHIN_NANOS`] of its end.
    joined_times: TimeCoverage,
    /// The times of the spans that are longer than that.
    long_times: TimeCoverage,
    /// The traces of those long spans, in arrival order.
    long_traces: Vec<u32>,
    streamed: Streamed,
    /// The rows that are parts of spans, ascending.
    unfinished: Vec<u32>,
    /// The rows of [`SpanTable::append_distinct`] that may be copies of earlier ones, ascending.
    repeated: Vec<u32>,
}

impl SpanTable {
    pub fn new() -> Self {
        Self {
            min_start: u64::MAX,
            next_column: vec![NO_COLUMN],
            ..Self::default()
        }
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.trace.len()
    }

    pub fn is_empty(&self) -> bool {
        self.trace.is_empty()
    }

    /// Interns a resource, given its message (`None` when the sender left it out) and schema URL, and returns its id.
    pub fn intern_resource(&mut self, message: Option<&[u8]>, schema_url: &[u8]) -> u32 {
        let id = self.resources.intern(&owner_blob(message, schema_url));
        if message == Some(STREAMED_RESOURCE) && schema_url.is_empty() {
            self.streamed.mark = Some(id);
        }
        id
    }

    /// Like [`SpanTable::intern_resource`], for an instrumentation scope.
    pub fn intern_scope(&mut self, message: Option<&[u8]>, schema_url: &[u8]) -> u32 {
        self.scopes.intern(&owner_blob(message, schema_url))
    }

    /// The traces in the order first seen; [`SpanTable::trace`] indexes into it.
    pub fn traces(&self) -> &[TraceId] {
        &self.traces
    }

    /// The index of `id` in [`SpanTable::traces`].
    pub fn find_trace(&self, id: &TraceId) -> Option<u32> {
        let hash = self.hasher.hash_one(*id);
        self.trace_index
            .find(hash, |index| self.traces.get(*index as usize) == Some(id))
            .copied()
    }

    /// The size in this table of the trace with index `trace`.
    pub fn trace_size(&self, trace: u32) -> TraceSize {
        self.trace_sizes.get(trace as usize).copied().unwrap_or_default()
    }

    /// The bytes of [`SpanTable::trace_size`] that take no memory, because they repeat earlier messages.
    pub fn repeated_bytes(&self, trace: u32) -> u64 {
        self.repeated_bytes.get(&trace).copied().unwrap_or(0)
    }

    /// Upper bounds of [`SpanTable::trace_size`]. Bytes and spans may come from different traces, and be one span too high
    /// after a duplicate was removed.
    pub fn largest_trace(&self) -> TraceSize {
        self.largest_trace
    }

    /// Per row: index into [`SpanTable::traces`].
    pub fn trace(&self) -> &[u32] {
        &self.trace
    }

    /// Per row: the span's id.
    pub fn span_id(&self) -> &[[u8; 8]] {
        &self.span_id
    }

    /// Per row: the parent's id, all zero for a root.
    pub fn parent_span_id(&self) -> &[[u8; 8]] {
        &self.parent_span_id
    }

    /// Per row: start in nanoseconds since the epoch.
    pub fn start_unix_nanos(&self) -> &[u64] {
        &self.start
    }

    /// Per row: end minus start, wrapping; negative when the sender's end lies before its start.
    pub fn duration_nanos(&self) -> &[i64] {
        &self.duration
    }

    /// Per row: `SpanKind`, 0 to 5.
    pub fn kind(&self) -> &[u8] {
        &self.kind
    }

    /// Per row: 0 when the span has no status, else `StatusCode` plus one.
    pub fn status(&self) -> &[u8] {
        &self.status
    }

    /// Per row: W3C flags.
    pub fn flags(&self) -> &[u32] {
        &self.flags
    }

    /// Per row: index into [`SpanTable::names`].
    pub fn name(&self) -> &[u32] {
        &self.name
    }

    /// Distinct span names.
    pub fn names(&self) -> &Interner {
        &self.names
    }

    /// Per row: index into [`SpanTable::resources`].
    pub fn resource(&self) -> &[u32] {
        &self.resource
    }

    /// Distinct resources, each a blob; see [`read_owner`].
    pub fn resources(&self) -> &Interner {
        &self.resources
    }

    /// Per row: index into [`SpanTable::scopes`].
    pub fn scope(&self) -> &[u32] {
        &self.scope
    }

    /// Distinct instrumentation scopes, each a blob; see [`read_owner`].
    pub fn scopes(&self) -> &Interner {
        &self.scopes
    }

    /// W3C `tracestate` of the rows that have one.
    pub fn trace_state(&self) -> &SparseBytes {
        &self.trace_state
    }

    /// Status text of the rows that have one.
    pub fn status_message(&self) -> &SparseBytes {
        &self.status_message
    }

    /// Attributes the sender dropped.
    pub fn dropped_attributes(&self) -> &SparseCounts {
        &self.dropped_attributes
    }

    /// Events the sender dropped.
    pub fn dropped_events(&self) -> &SparseCounts {
        &self.dropped_events
    }

    /// Links the sender dropped.
    pub fn dropped_links(&self) -> &SparseCounts {
        &self.dropped_links
    }

    /// Raw `events` fields of a span, tags included.
    pub fn events(&self) -> &SparseBytes {
        &self.events
    }

    /// Raw `links` fields of a span, tags included.
    pub fn links(&self) -> &SparseBytes {
        &self.links
    }

    /// Raw `attributes` fields that have no column, tags included.
    pub fn overflow(&self) -> &SparseBytes {
        &self.overflow
    }

    /// Raw fields that have no column, tags included.
    pub fn extra(&self) -> &SparseBytes {
        &self.extra
    }

    /// The attributes and events that no other column has, nor [`SpanTable::parts`].
    pub fn llm_messages(&self) -> &LlmMessages {
        &self.llm_messages
    }

    /// Attribute columns in the order first seen.
    pub fn attributes(&self) -> &[AttributeColumn] {
        &self.attributes
    }

    /// The column of one key and type.
    pub fn attribute(&self, key: &[u8], value_type: ValueType) -> Option<&AttributeColumn> {
        let hash = self.hasher.hash_one((key, value_type as u8));
        let at = |index: &u32| self.attributes.get(*index as usize);
        let index = self
            .attribute_index
            .find(hash, |index| at(index).is_some_and(|c| c.matches(key, value_type)))?;
        at(index)
    }

    /// Earliest start; `u64::MAX` when the table is empty.
    pub fn min_start_unix_nanos(&self) -> u64 {
        self.min_start
    }

    /// Latest end; 0 when the table is empty.
    pub fn max_end_unix_nanos(&self) -> u64 {
        self.max_end
    }

    /// The times at which the table's spans match a query window ([`crate::times::SpanTimes`]).
    pub fn times(&self) -> TimeCoverage {
        let mut times = self.joined_times.clone();
        times.add_all(&self.long_times);
        times
    }

    /// The times near which queries search for other parts of the table's traces. Parts of [`SpanTable::long_traces`]
    /// may lie elsewhere.
    pub fn joined_times(&self) -> &TimeCoverage {
        &self.joined_times
    }

    /// Traces with a span longer than [`crate::times::JOINED_WITHIN_NANOS`]; may hold duplicates.
    pub fn long_traces(&self) -> impl Iterator<Item = TraceId> + '_ {
        let traces = self.long_traces.iter();
        traces.filter_map(|trace| self.traces.get(*trace as usize).copied())
    }

    /// The rows that are parts of spans ([`crate::parts`]), ascending.
    pub fn unfinished_rows(&self) -> &[u32] {
        &self.unfinished
    }

    /// How much of its span `row` holds. `row` must be below [`SpanTable::len`].
    #[inline]
    pub fn completion(&self, row: u32) -> Completion {
        let at = row as usize;
        let is_nameless = || self.names.get(self.name[at]).is_empty();
        Completion::of(self.start[at], self.duration[at], self.kind[at], is_nameless)
    }

    /// Per row: bytes of the OTLP span that was appended.
    pub fn span_bytes(&self) -> &[u32] {
        &self.span_bytes
    }

    /// Bytes of the OTLP spans appended.
    pub fn otlp_bytes(&self) -> u64 {
        self.otlp_bytes
    }

    /// Writes `row` as an OTLP `Span` message.
    ///
    /// Cost: one binary search per attribute column of the table; for many rows walk the columns instead.
    pub fn write_span(&self, row: u32, out: &mut Vec<u8>) {
        self.write_parts(row, &self.parts(row), out);
    }

    /// Writes the row `shown.row` with substituted ids: see [`crate::tree::distinct_ids`].
    pub fn write_span_as(&self, shown: &ShownAs, out: &mut Vec<u8>) {
        let parts = SpanParts {
            span_id: shown.id.to_be_bytes(),
            parent_span_id: shown.parent.to_be_bytes(),
            ..self.parts(shown.row)
        };
        self.write_parts(shown.row, &parts, out);
    }

    /// The output of [`SpanTable::write_span`] for each of the ascending `rows`. With thousands of columns this is much faster, because
    /// each column is searched once for a batch of rows.
    pub fn written_spans(&self, rows: &[u32]) -> impl Iterator<Item = Vec<u8>> {
        let mut is_wanted = vec![false; self.len()];
        rows.iter().for_each(|row| is_wanted[*row as usize] = true);
        rows.chunks(WRITTEN_AT_ONCE).flat_map(move |batch| {
            let mut cells = self.cells_of(batch, &is_wanted).into_iter().peekable();
            batch.iter().map(move |row| {
                let own = std::iter::from_fn(|| cells.next_if(|cell| cell.0 == *row));
                let values =
                    own.map(|(_, number, at)| (&self.attributes[number], self.attributes[number].value_at(at)));
                let mut out = Vec::new();
                self.write_with(*row, &self.parts(*row), values, &mut out);
                out
            })
        })
    }

    /// The attributes of the ascending `rows`, sorted: row, column, and position in the column.
    fn cells_of(&self, rows: &[u32], is_wanted: &[bool]) -> Vec<(u32, usize, usize)> {
        let mut cells = Vec::new();
        for (number, column) in self.attributes.iter().enumerate() {
            let all = column.rows();
            let from = all.partition_point(|row| Some(row) < rows.first());
            let own = &all[from..all.partition_point(|row| Some(row) <= rows.last())];
            // A binary search costs about as much as this many steps of a scan.
            if 32 * rows.len() < own.len() {
                let cell = |row: &u32| Some((*row, number, from + own.binary_search(row).ok()?));
                cells.extend(rows.iter().filter_map(cell));
            } else {
                let wanted = (from..).zip(own).filter(|(_, row)| is_wanted[**row as usize]);
                cells.extend(wanted.map(|(at, row)| (*row, number, at)));
            }
        }
        cells.sort_unstable();
        cells
    }

    fn write_parts(&self, row: u32, parts: &SpanParts<'_>, out: &mut Vec<u8>) {
        let values = self.attributes.iter().map(|column| (column, column.value(row)));
        self.write_with(row, parts, values, out);
    }

    fn write_with<'t>(
        &self,
        row: u32,
        parts: &SpanParts<'_>,
        values: impl Iterator<Item = (&'t AttributeColumn, Option<ValueRef<'t>>)>,
        out: &mut Vec<u8>,
    ) {
        otlp::write_span(out, parts, |out| {
            for (column, value) in values {
                if let Some(value) = value {
                    write_attribute(out, column.key(), value);
                }
            }
            out.extend_from_slice(self.overflow.get(row));
            self.llm_messages.write(row, out);
        });
    }

    /// The single-valued fields of `row`. `row` must be below [`SpanTable::len`].
    pub fn parts(&self, row: u32) -> SpanParts<'_> {
        let at = row as usize;
        SpanParts {
            trace_id: self.traces[self.trace[at] as usize].0,
            span_id: self.span_id[at],
            parent_span_id: self.parent_span_id[at],
            trace_state: self.trace_state.get(row),
            name: self.names.get(self.name[at]),
            kind: self.kind[at],
            start_unix_nanos: self.start[at],
            duration_nanos: self.duration[at],
            dropped_attributes: self.dropped_attributes.get(row),
            dropped_events: self.dropped_events.get(row),
            dropped_links: self.dropped_links.get(row),
            status: self.status[at],
            status_message: self.status_message.get(row),
            flags: self.flags[at],
            events: self.events.get(row),
            links: self.links.get(row),
            extra: self.extra.get(row),
        }
    }

    /// Bytes held on the heap, capacity included.
    pub fn heap_bytes(&self) -> usize {
        let dense = self.trace.capacity() * 4
            + self.span_id.capacity() * 8
            + self.parent_span_id.capacity() * 8
            + self.start.capacity() * 8
            + self.duration.capacity() * 8
            + self.kind.capacity()
            + self.status.capacity()
            + (self.flags.capacity() + self.name.capacity() + self.resource.capacity() + self.scope.capacity()) * 4
            + self.span_bytes.capacity() * 4;
        let interned = self.traces.capacity() * 16
            + self.trace_sizes.capacity() * 16
            + self.trace_index.allocation_size()
            + self.span_index.heap_bytes()
            + self.attribute_index.allocation_size()
            + self.names.heap_bytes()
            + self.resources.heap_bytes()
            + self.scopes.heap_bytes()
            + self.streamed.heap_bytes()
            + self.llm_messages.heap_bytes()
            + self.repeated_bytes.allocation_size()
            + 4 * (self.long_traces.capacity() + self.unfinished.capacity() + self.repeated.capacity());
        let sparse = [
            &self.trace_state,
            &self.status_message,
            &self.events,
            &self.links,
            &self.overflow,
            &self.extra,
        ];
        let counts = [&self.dropped_attributes, &self.dropped_events, &self.dropped_links];
        dense
            + interned
            + sparse.iter().map(|column| column.heap_bytes()).sum::<usize>()
            + counts.iter().map(|column| column.heap_bytes()).sum::<usize>()
            + self.attributes.iter().map(AttributeColumn::heap_bytes).sum::<usize>()
    }
}

/// Writes one `attributes` field of a span.
pub fn write_attribute(out: &mut Vec<u8>, key: &[u8], value: ValueRef<'_>) {
    let sized = |length: usize| 1 + proto::varint_len(length as u64) + length;
    let value_length = match value {
        ValueRef::String(text) => sized(text.len()),
        ValueRef::Bool(_) => 2,
        ValueRef::Int(number) => 1 + proto::varint_len(number.cast_unsigned()),
        ValueRef::Double(_) => 9,
        ValueRef::Raw(message) => message.len(),
    };
    proto::write_bytes_head(out, span_field::ATTRIBUTES, sized(key.len()) + sized(value_length));
    proto::write_bytes(out, 1, key);
    proto::write_bytes_head(out, 2, value_length);
    value.write_any_value(out);
}

/// The bytes under which a resource or scope is interned: `[0|1 message present][varint length][schema url][message]`.
/// [`read_owner`] decodes them.
pub fn owner_blob(message: Option<&[u8]>, schema_url: &[u8]) -> Vec<u8> {
    let mut blob = Vec::with_capacity(3 + schema_url.len() + message.map_or(0, <[u8]>::len));
    blob.push(u8::from(message.is_some()));
    proto::write_sized(&mut blob, schema_url);
    blob.extend_from_slice(message.unwrap_or_default());
    blob
}

/// Decodes an [`owner_blob`] into the `Resource` or `InstrumentationScope` message (`None` when the sender left it out)
/// and the schema URL.
pub fn read_owner(blob: &[u8]) -> Result<(Option<&[u8]>, &[u8]), Malformed> {
    let (present, rest) = blob.split_first().ok_or(Malformed::Truncated)?;
    let mut length = 0u64;
    for (position, byte) in rest.iter().take(5).enumerate() {
        length |= u64::from(byte & 0x7f) << (7 * position);
        if byte & 0x80 == 0 {
            let rest = rest.get(position + 1..).ok_or(Malformed::Truncated)?;
            let length = usize::try_from(length).map_err(|_| Malformed::Truncated)?;
            let (schema_url, message) = rest.split_at_checked(length).ok_or(Malformed::Truncated)?;
            return match (*present, message.is_empty()) {
                (0, true) => Ok((None, schema_url)),
                (1, _) => Ok((Some(message), schema_url)),
                _ => Err(Malformed::Tag),
            };
        }
    }
    Err(Malformed::Varint)
}
