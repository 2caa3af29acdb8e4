//! A growing table as it was at one moment, so that every step of a query sees the same spans.
//!
//! A table only appends: rows, traces and interned values keep their numbers. Its former state is therefore a prefix of
//! each column, and an [`Extent`] describes it in constant space.

use std::borrow::Cow;

use super::{AttributeColumn, SpanTable, SparseBytes, ValueType};
use crate::column::{ColumnView, DictView, Rows, Values};
use crate::ids::TraceId;
use crate::parts::Completion;

/// How far a table has grown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    pub rows: usize,
    traces: usize,
    names: usize,
    resources: usize,
    scopes: usize,
    /// Earliest start; `u64::MAX` without rows.
    pub min_start_unix_nanos: u64,
    /// Latest end; 0 without rows.
    pub max_end_unix_nanos: u64,
}

/// The part of a table within an [`Extent`]. Its methods are those of [`SpanTable`], and show nothing beyond that part.
#[derive(Debug, Clone, Copy)]
pub struct Prefix<'a> {
    table: &'a SpanTable,
    extent: Extent,
}

/// The raw protobuf fields of the rows that have any.
#[derive(Debug, Clone, Copy)]
pub struct RawRows<'a> {
    /// Ascending.
    pub rows: &'a [u32],
    /// Has one more element than `rows`.
    pub offsets: &'a [u32],
    /// The fields, concatenated.
    pub bytes: &'a [u8],
}

impl SpanTable {
    pub fn extent(&self) -> Extent {
        Extent {
            rows: self.len(),
            traces: self.traces.len(),
            names: self.names.len(),
            resources: self.resources.len(),
            scopes: self.scopes.len(),
            min_start_unix_nanos: self.min_start,
            max_end_unix_nanos: self.max_end,
        }
    }

    /// The table as it was when it had this [`SpanTable::extent`]. The methods of the result panic for the extent of a
    /// larger table.
    pub fn prefix(&self, extent: Extent) -> Prefix<'_> {
        Prefix { table: self, extent }
    }
}

impl<'a> Prefix<'a> {
    pub fn extent(&self) -> Extent {
        self.extent
    }

    pub fn traces(&self) -> &'a [TraceId] {
        &self.table.traces[..self.extent.traces]
    }

    pub fn find_trace(&self, id: &TraceId) -> Option<u32> {
        let found = self.table.find_trace(id);
        found.filter(|trace| (*trace as usize) < self.extent.traces)
    }

    pub fn trace(&self) -> &'a [u32] {
        &self.table.trace[..self.extent.rows]
    }

    pub fn span_id(&self) -> &'a [[u8; 8]] {
        &self.table.span_id[..self.extent.rows]
    }

    pub fn parent_span_id(&self) -> &'a [[u8; 8]] {
        &self.table.parent_span_id[..self.extent.rows]
    }

    pub fn start_unix_nanos(&self) -> &'a [u64] {
        &self.table.start[..self.extent.rows]
    }

    pub fn duration_nanos(&self) -> &'a [i64] {
        &self.table.duration[..self.extent.rows]
    }

    pub fn kind(&self) -> &'a [u8] {
        &self.table.kind[..self.extent.rows]
    }

    pub fn status(&self) -> &'a [u8] {
        &self.table.status[..self.extent.rows]
    }

    pub fn name(&self) -> Values<'a> {
        let dict = self.table.names.view();
        Values::Dict {
            ids: &self.table.name[..self.extent.rows],
            dict: first_values(dict, self.extent.names),
        }
    }

    pub fn has_name(&self, name: &[u8]) -> bool {
        let found = self.table.names.find(name);
        found.is_some_and(|id| (id as usize) < self.extent.names)
    }

    /// A streamed span whose parent arrived later has its mark again.
    pub fn resource(&self) -> Cow<'a, [u32]> {
        let (streamed, mut ids) = (
            &self.table.streamed,
            Cow::from(&self.table.resource[..self.extent.rows]),
        );
        let later = streamed
            .replaced
            .iter()
            .rev()
            .take_while(|(cause, _)| !self.has_row(*cause));
        for ((_, row), mark) in later
            .filter(|(_, row)| self.has_row(*row))
            .zip(streamed.mark.iter().cycle())
        {
            ids.to_mut()[*row as usize] = *mark;
        }
        ids
    }

    /// The blobs that [`Prefix::resource`] indexes.
    pub fn resources(&self) -> DictView<'a> {
        first_values(self.table.resources.view(), self.extent.resources)
    }

    pub fn scope(&self) -> &'a [u32] {
        &self.table.scope[..self.extent.rows]
    }

    /// The blobs that [`Prefix::scope`] indexes.
    pub fn scopes(&self) -> DictView<'a> {
        first_values(self.table.scopes.view(), self.extent.scopes)
    }

    pub fn trace_state(&self) -> RawRows<'a> {
        self.raw(&self.table.trace_state)
    }

    pub fn status_message(&self) -> RawRows<'a> {
        self.raw(&self.table.status_message)
    }

    /// Without the events of [`Prefix::llm_event_rows`].
    pub fn events(&self) -> RawRows<'a> {
        self.raw(&self.table.events)
    }

    pub fn links(&self) -> RawRows<'a> {
        self.raw(&self.table.links)
    }

    pub fn overflow(&self) -> RawRows<'a> {
        self.raw(&self.table.overflow)
    }

    /// The rows that have attributes with the messages of an LLM.
    pub fn llm_attribute_rows(&self) -> &'a [u32] {
        self.within(self.table.llm_messages.attributes.rows())
    }

    /// The rows that have events with such messages.
    pub fn llm_event_rows(&self) -> &'a [u32] {
        self.within(self.table.llm_messages.events.rows())
    }

    /// Appends the raw attributes with messages of `row`.
    pub fn write_llm_attributes(&self, row: u32, out: &mut Vec<u8>) {
        self.table.llm_messages.attributes.write(row, out);
    }

    /// Appends all raw events of `row`.
    pub fn write_events(&self, row: u32, out: &mut Vec<u8>) {
        out.extend_from_slice(self.table.events.get(row));
        self.table.llm_messages.events.write(row, out);
    }

    /// The keys of the attribute columns; a key with values of several types repeats.
    pub fn attribute_keys(&self) -> impl Iterator<Item = &'a [u8]> {
        let has_rows = |column: &&AttributeColumn| !self.within(column.rows()).is_empty();
        self.table.attributes.iter().filter(has_rows).map(AttributeColumn::key)
    }

    pub fn attribute(&self, key: &[u8], value_type: ValueType) -> Option<ColumnView<'a>> {
        let column = self.table.attribute(key, value_type)?;
        let (whole, rows) = (column.view(), self.within(column.rows()));
        if rows.len() == column.rows().len() {
            return Some(whole);
        }
        let count = Some(rows.len()).filter(|count| *count > 0)?;
        let first_bytes = |offsets: &'a [u32], bytes: &'a [u8]| (&offsets[..=count], &bytes[..offsets[count] as usize]);
        let values = match whole.values {
            Values::Dict { ids, dict } => {
                let ids = &ids[..count];
                let distinct = ids.iter().copied().max().map_or(0, |last| last as usize + 1);
                let dict = first_values(dict, distinct);
                Values::Dict { ids, dict }
            }
            Values::Bytes { offsets, bytes } => {
                let (offsets, bytes) = first_bytes(offsets, bytes);
                Values::Bytes { offsets, bytes }
            }
            Values::Raw { offsets, bytes } => {
                let (offsets, bytes) = first_bytes(offsets, bytes);
                Values::Raw { offsets, bytes }
            }
            Values::Int(values) => Values::Int(&values[..count]),
            Values::Double(values) => Values::Double(&values[..count]),
            Values::Bool(values) => Values::Bool(&values[..count]),
            Values::Fixed8(values) => Values::Fixed8(&values[..count]),
            Values::Fixed16(values) => Values::Fixed16(&values[..count]),
        };
        let rows = Rows::Sparse(rows);
        Some(ColumnView { rows, values })
    }

    /// The rows that are parts of spans, ascending.
    pub fn unfinished_rows(&self) -> impl ExactSizeIterator<Item = (u32, Completion)> {
        let rows = self.within(&self.table.unfinished).iter();
        rows.map(|row| (*row, self.table.completion(*row)))
    }

    /// The traces in which [`SpanTable::append_distinct`] has met rows that may be copies; a trace may repeat.
    pub fn traces_with_copies(&self) -> impl Iterator<Item = TraceId> {
        let rows = self.within(&self.table.repeated).iter();
        rows.map(|row| self.table.traces[self.table.trace[*row as usize] as usize])
    }

    /// Writes `row` as an OTLP `Span` message.
    pub fn write_span(&self, row: u32, out: &mut Vec<u8>) {
        assert!(self.has_row(row), "row {row} is beyond {:?}", self.extent);
        self.table.write_span(row, out);
    }

    /// See [`SpanTable::written_spans`].
    pub fn written_spans(&self, rows: &[u32]) -> impl Iterator<Item = Vec<u8>> {
        assert!(
            rows.last().is_none_or(|row| self.has_row(*row)),
            "rows are beyond {:?}",
            self.extent
        );
        self.table.written_spans(rows)
    }

    fn has_row(&self, row: u32) -> bool {
        (row as usize) < self.extent.rows
    }

    /// The leading ones of ascending `rows` that lie within the extent.
    fn within(&self, rows: &'a [u32]) -> &'a [u32] {
        &rows[..rows.partition_point(|row| self.has_row(*row))]
    }

    fn raw(&self, column: &'a SparseBytes) -> RawRows<'a> {
        let rows = self.within(column.rows());
        let offsets = &column.offsets()[..=rows.len()];
        let bytes = &column.bytes()[..offsets[rows.len()] as usize];
        RawRows { rows, offsets, bytes }
    }
}

fn first_values(dict: DictView<'_>, count: usize) -> DictView<'_> {
    match dict {
        DictView::Bytes { offsets, bytes } => DictView::Bytes {
            offsets: &offsets[..=count],
            bytes: &bytes[..offsets[count] as usize],
        },
        DictView::Values(values) => DictView::Values(&values[..count]),
    }
}
