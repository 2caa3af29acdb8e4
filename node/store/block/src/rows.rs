//! Spans in columnar form, as input of the writer: borrowed from a live table or from rows decoded from a block.
//!
//! [`RowsView`] is the writer's only input, so flushes and merges share their code. [`SpanRows`] is its owned form, the
//! result of decoding a row group. Both are lossless: [`SpanRows::write_span`] returns the original OTLP span, up to
//! attribute order, which has no meaning in OTLP.

mod builder;
mod by_row;

use std::sync::Arc;

use model::column::{Column, ColumnView, DictView, Rows, Values, slice_at};
use model::otlp::{self, SpanParts};
use model::table::{LlmMessages, OwnerIds};
use model::{SpanTable, TraceId, ValueRef, ValueType};

pub(crate) use self::builder::Builder;
pub use self::by_row::SpanWriter;
use crate::schema::AttributeKey;

/// Concatenated byte strings; `offsets` has one entry more than there are strings.
#[derive(Debug, Clone, Copy)]
pub struct TextView<'a> {
    /// Where string `i` starts.
    pub offsets: &'a [u32],
    pub bytes: &'a [u8],
}

impl<'a> TextView<'a> {
    pub fn len(&self) -> usize {
        self.offsets.len().saturating_sub(1)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// String `index`; empty if `index` is out of range.
    pub fn get(&self, index: usize) -> &'a [u8] {
        slice_at(self.offsets, self.bytes, index)
    }

    pub fn iter(self) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone {
        (0..self.len()).map(move |index| self.get(index))
    }
}

/// A sparse column of byte strings; `rows` ascend.
#[derive(Debug, Clone, Copy)]
pub struct SparseView<'a> {
    pub rows: &'a [u32],
    pub text: TextView<'a>,
}

/// A sparse column of counts; `rows` ascend.
#[derive(Debug, Clone, Copy)]
pub struct CountsView<'a> {
    pub rows: &'a [u32],
    pub counts: &'a [u32],
}

/// One attribute column: sparse, of one type.
#[derive(Debug, Clone, Copy)]
pub struct AttributeView<'a> {
    pub key: &'a [u8],
    pub value_type: ValueType,
    /// The rows are sparse and distinct.
    pub column: ColumnView<'a>,
}

/// Borrowed rows of one tenant. Slices have one entry per row, except for `traces` and the dictionaries.
#[derive(Debug, Clone)]
pub struct RowsView<'a> {
    /// Distinct traces, in any order.
    pub traces: &'a [TraceId],
    /// Per row: index into `traces`.
    pub trace: &'a [u32],
    pub span_id: &'a [[u8; 8]],
    /// Per row; all zero for a root.
    pub parent_span_id: &'a [[u8; 8]],
    /// Per row: nanoseconds since the epoch.
    pub start: &'a [u64],
    /// Per row: nanoseconds, wrapping.
    pub duration: &'a [i64],
    pub kind: &'a [u8],
    /// Per row: 0 for no status, else the code plus one.
    pub status: &'a [u8],
    pub flags: &'a [u32],
    /// Per row: index into `names`.
    pub name: &'a [u32],
    /// Distinct span names.
    pub names: TextView<'a>,
    /// Per row: index into `resources`.
    pub resource: &'a [u32],
    /// Blobs of [`model::table::owner_blob`].
    pub resources: TextView<'a>,
    /// Per row: index into `scopes`.
    pub scope: &'a [u32],
    /// Blobs of [`model::table::owner_blob`].
    pub scopes: TextView<'a>,
    /// W3C `tracestate`.
    pub trace_state: SparseView<'a>,
    pub status_message: SparseView<'a>,
    /// Raw OTLP fields, tags included.
    pub events: SparseView<'a>,
    /// Raw OTLP fields, tags included.
    pub links: SparseView<'a>,
    /// Raw OTLP fields, tags included.
    pub extra: SparseView<'a>,
    /// Raw `attributes` fields without a column.
    pub overflow: SparseView<'a>,
    /// Further attributes and events, if any row has the messages of an LLM.
    pub llm_messages: Option<&'a LlmMessages>,
    /// The numbers of attributes, events and links that the sender dropped.
    pub dropped: [CountsView<'a>; 3],
    /// Attribute columns, in any order.
    pub attributes: Vec<AttributeView<'a>>,
}

fn sparse(column: &model::table::SparseBytes) -> SparseView<'_> {
    SparseView {
        rows: column.rows(),
        text: TextView {
            offsets: column.offsets(),
            bytes: column.bytes(),
        },
    }
}

fn counts(column: &model::table::SparseCounts) -> CountsView<'_> {
    CountsView {
        rows: column.rows(),
        counts: column.counts(),
    }
}

pub(crate) fn interned(interner: &model::table::Interner) -> TextView<'_> {
    TextView {
        offsets: interner.offsets(),
        bytes: interner.bytes(),
    }
}

impl<'a> RowsView<'a> {
    pub fn len(&self) -> usize {
        self.trace.len()
    }

    pub fn is_empty(&self) -> bool {
        self.trace.is_empty()
    }

    /// The rows of a live table.
    pub fn of_table(table: &'a SpanTable) -> Self {
        Self {
            traces: table.traces(),
            trace: table.trace(),
            span_id: table.span_id(),
            parent_span_id: table.parent_span_id(),
            start: table.start_unix_nanos(),
            duration: table.duration_nanos(),
            kind: table.kind(),
            status: table.status(),
            flags: table.flags(),
            name: table.name(),
            names: interned(table.names()),
            resource: table.resource(),
            resources: interned(table.resources()),
            scope: table.scope(),
            scopes: interned(table.scopes()),
            trace_state: sparse(table.trace_state()),
            status_message: sparse(table.status_message()),
            events: sparse(table.events()),
            links: sparse(table.links()),
            extra: sparse(table.extra()),
            overflow: sparse(table.overflow()),
            llm_messages: Some(table.llm_messages()).filter(|messages| messages.expanded_bytes() > 0),
            dropped: [
                counts(table.dropped_attributes()),
                counts(table.dropped_events()),
                counts(table.dropped_links()),
            ],
            attributes: table
                .attributes()
                .iter()
                .map(|c| AttributeView {
                    key: c.key(),
                    value_type: c.value_type(),
                    column: c.view(),
                })
                .collect(),
        }
    }

    /// The row's fields that are neither attributes nor in [`RowsView::llm_messages`].
    pub fn parts(&self, row: u32) -> SpanParts<'a> {
        let at = row as usize;
        SpanParts {
            trace_id: self.traces[self.trace[at] as usize].0,
            span_id: self.span_id[at],
            parent_span_id: self.parent_span_id[at],
            trace_state: self.trace_state.get(row),
            name: self.names.get(self.name[at] as usize),
            kind: self.kind[at],
            start_unix_nanos: self.start[at],
            duration_nanos: self.duration[at],
            dropped_attributes: self.dropped[0].get(row),
            dropped_events: self.dropped[1].get(row),
            dropped_links: self.dropped[2].get(row),
            status: self.status[at],
            status_message: self.status_message.get(row),
            flags: self.flags[at],
            events: self.events.get(row),
            links: self.links.get(row),
            extra: self.extra.get(row),
        }
    }

    /// Writes `row` as an OTLP `Span` message, its attributes in column order.
    pub fn write_span(&self, row: u32, out: &mut Vec<u8>) {
        let attributes = self.attributes.iter();
        let present = attributes.filter_map(|attribute| Some((attribute.key, attribute.value(row)?)));
        self.write_span_with(row, present, out);
    }

    fn write_span_with(&self, row: u32, attributes: impl Iterator<Item = (&'a [u8], ValueRef<'a>)>, out: &mut Vec<u8>) {
        otlp::write_span(out, &self.parts(row), |out| {
            attributes.for_each(|(key, value)| model::table::write_attribute(out, key, value));
            out.extend_from_slice(self.overflow.get(row));
            if let Some(messages) = self.llm_messages {
                messages.write(row, out);
            }
        });
    }
}

impl<'a> SparseView<'a> {
    /// The string of `row`; empty when it has none.
    pub fn get(&self, row: u32) -> &'a [u8] {
        self.rows.binary_search(&row).map_or(&[], |at| self.text.get(at))
    }
}

impl CountsView<'_> {
    /// The count of `row`; 0 if it has none.
    pub fn get(&self, row: u32) -> u32 {
        self.rows
            .binary_search(&row)
            .ok()
            .and_then(|at| self.counts.get(at).copied())
            .unwrap_or(0)
    }
}

impl<'a> AttributeView<'a> {
    /// The rows that have a value, ascending.
    pub fn rows(&self) -> &'a [u32] {
        match self.column.rows {
            Rows::Sparse(rows) => rows,
            Rows::All => &[],
        }
    }

    /// The value of `row`, if it has one.
    pub fn value(&self, row: u32) -> Option<ValueRef<'a>> {
        let at = self.rows().binary_search(&row).ok()?;
        value_at(&self.column.values, at)
    }
}

/// Value `at` of a column of attributes.
#[inline]
pub(crate) fn value_at<'a>(values: &Values<'a>, at: usize) -> Option<ValueRef<'a>> {
    Some(match values {
        Values::Dict {
            ids,
            dict: DictView::Bytes { offsets, bytes },
        } => ValueRef::String(slice_at(offsets, bytes, *ids.get(at)? as usize)),
        Values::Bytes { offsets, bytes } => ValueRef::String(slice_at(offsets, bytes, at)),
        Values::Raw { offsets, bytes } => ValueRef::Raw(slice_at(offsets, bytes, at)),
        Values::Int(values) => ValueRef::Int(*values.get(at)?),
        Values::Double(values) => ValueRef::Double(*values.get(at)?),
        Values::Bool(values) => ValueRef::Bool(*values.get(at)?),
        Values::Dict {
            dict: DictView::Values(_),
            ..
        }
        | Values::Fixed8(_)
        | Values::Fixed16(_) => return None,
    })
}

/// The owned form of [`TextView`].
#[derive(Debug, Clone)]
pub struct Text {
    /// Where string `i` starts; one entry more than there are strings.
    pub offsets: Vec<u32>,
    pub bytes: Vec<u8>,
}

impl Default for Text {
    fn default() -> Self {
        Self {
            offsets: vec![0],
            bytes: Vec::new(),
        }
    }
}

impl Text {
    pub(crate) fn of(interner: &model::table::Interner) -> Self {
        let (offsets, bytes) = (interner.offsets().to_vec(), interner.bytes().to_vec());
        Self { offsets, bytes }
    }

    pub fn push(&mut self, value: &[u8]) {
        self.bytes.extend_from_slice(value);
        self.offsets
            .push(u32::try_from(self.bytes.len()).expect("a row group's text is bounded far below 4 GiB"));
    }

    pub fn view(&self) -> TextView<'_> {
        TextView {
            offsets: &self.offsets,
            bytes: &self.bytes,
        }
    }
}

/// The owned form of [`SparseView`].
#[derive(Debug, Clone, Default)]
pub struct SparseColumn {
    /// The rows that have a value, ascending.
    pub rows: Vec<u32>,
    pub text: Text,
}

impl SparseColumn {
    pub fn view(&self) -> SparseView<'_> {
        SparseView {
            rows: &self.rows,
            text: self.text.view(),
        }
    }
}

/// One owned attribute column. Its rows are always listed.
#[derive(Debug, Clone)]
pub struct Attribute {
    pub key: AttributeKey,
    pub column: Column,
}

/// Rows decoded from a row group: one trace, several, or the whole row group.
#[derive(Debug, Clone)]
pub struct SpanRows {
    pub(crate) traces: Vec<TraceId>,
    pub(crate) trace: Vec<u32>,
    pub(crate) span_id: Vec<[u8; 8]>,
    pub(crate) parent_span_id: Vec<[u8; 8]>,
    pub(crate) start: Vec<u64>,
    pub(crate) duration: Vec<i64>,
    pub(crate) kind: Vec<u8>,
    pub(crate) status: Vec<u8>,
    pub(crate) flags: Vec<u32>,
    pub(crate) name: Vec<u32>,
    pub(crate) names: Text,
    pub(crate) resource: Vec<u32>,
    pub(crate) scope: Vec<u32>,
    pub(crate) owners: Arc<Owners>,
    pub(crate) trace_state: SparseColumn,
    pub(crate) status_message: SparseColumn,
    pub(crate) events: SparseColumn,
    pub(crate) links: SparseColumn,
    pub(crate) extra: SparseColumn,
    pub(crate) overflow: SparseColumn,
    pub(crate) llm_messages: LlmMessages,
    pub(crate) dropped: [(Vec<u32>, Vec<u32>); 3],
    pub(crate) attributes: Vec<Attribute>,
}

/// Resources and instrumentation scopes of one section, as blobs ([`model::table::read_owner`]).
#[derive(Debug, Clone, Default)]
pub struct Owners {
    /// By resource id.
    pub resources: Text,
    /// By scope id.
    pub scopes: Text,
}

impl SpanRows {
    pub fn len(&self) -> usize {
        self.trace.len()
    }

    pub fn is_empty(&self) -> bool {
        self.trace.is_empty()
    }

    /// The blob of the row's resource.
    pub fn resource(&self, row: u32) -> &[u8] {
        self.owners.resources.view().get(self.resource[row as usize] as usize)
    }

    /// The blob of the row's instrumentation scope.
    pub fn scope(&self, row: u32) -> &[u8] {
        self.owners.scopes.view().get(self.scope[row as usize] as usize)
    }

    /// Each trace with its rows.
    pub(crate) fn runs(&self) -> impl Iterator<Item = (TraceId, std::ops::Range<u32>)> {
        self.trace.chunk_by(|a, b| a == b).scan(0, |end, run| {
            let start = std::mem::replace(end, *end + run.len() as u32);
            Some((self.trace_id(start), start..*end))
        })
    }

    /// The row's trace.
    pub fn trace_id(&self, row: u32) -> TraceId {
        self.traces[self.trace[row as usize] as usize]
    }

    /// Writes `row` as an OTLP `Span` message.
    pub fn write_span(&self, row: u32, out: &mut Vec<u8>) {
        self.view().write_span(row, out);
    }

    /// Appends every row to a live table, as if it had just been received.
    pub fn append_to(&self, table: &mut SpanTable) -> crate::Result<()> {
        self.append_rows_to(0..self.len() as u32, table)
    }

    pub(crate) fn append_rows_to(&self, rows: impl Iterator<Item = u32>, table: &mut SpanTable) -> crate::Result<()> {
        let writer = self.writer();
        let mut owners = OwnerIds::default();
        let mut span = Vec::new();
        for row in rows {
            let resource = owners.resource(self.resource[row as usize], self.resource(row), table)?;
            let scope = owners.scope(self.scope[row as usize], self.scope(row), table)?;
            span.clear();
            writer.write_span(row, &mut span);
            table.append(resource, scope, &span)?;
        }
        Ok(())
    }

    /// Prepares to write many rows as OTLP.
    pub fn writer(&self) -> SpanWriter<'_> {
        SpanWriter::new(self.view())
    }

    pub fn view(&self) -> RowsView<'_> {
        debug_assert!(self.dropped.iter().all(|(rows, counts)| rows.len() == counts.len()));
        RowsView {
            traces: &self.traces,
            trace: &self.trace,
            span_id: &self.span_id,
            parent_span_id: &self.parent_span_id,
            start: &self.start,
            duration: &self.duration,
            kind: &self.kind,
            status: &self.status,
            flags: &self.flags,
            name: &self.name,
            names: self.names.view(),
            resource: &self.resource,
            resources: self.owners.resources.view(),
            scope: &self.scope,
            scopes: self.owners.scopes.view(),
            trace_state: self.trace_state.view(),
            status_message: self.status_message.view(),
            events: self.events.view(),
            links: self.links.view(),
            extra: self.extra.view(),
            overflow: self.overflow.view(),
            llm_messages: Some(&self.llm_messages).filter(|messages| messages.expanded_bytes() > 0),
            dropped: [0, 1, 2].map(|i| CountsView {
                rows: &self.dropped[i].0,
                counts: &self.dropped[i].1,
            }),
            attributes: self
                .attributes
                .iter()
                .map(|a| AttributeView {
                    key: &a.key.key,
                    value_type: a.key.value_type,
                    column: a.column.view(),
                })
                .collect(),
        }
    }

    /// Moves the attributes that `wanted` accepts from the overflow into columns of their own, because the block being
    /// written has such columns.
    pub(crate) fn expand_overflow(&mut self, wanted: &dyn Fn(&[u8], ValueType) -> bool) -> crate::Result<()> {
        if self.overflow.rows.is_empty() {
            return Ok(());
        }

        let mut columns: Vec<(AttributeKey, Builder)> = Vec::new();
        let mut rest = SparseColumn::default();
        let view = self.overflow.view();
        let mut left: Vec<u8> = Vec::new();
        for (at, &row) in view.rows.iter().enumerate() {
            left.clear();
            let mut fields = model::proto::Fields::new(view.text.get(at));
            while let Some(entry) = fields.next_field()? {
                let pair = otlp::read_key_value(entry.bytes()?)?;
                let (key, value) = (pair.key, ValueRef::from_any_value(pair.value)?);
                let value_type = ValueType::of(value);
                let is_column = pair.is_plain
                    && wanted(key, value_type)
                    && !self
                        .attributes
                        .iter()
                        .any(|a| *a.key.key == *key && a.key.value_type == value_type);
                if is_column {
                    let index = columns
                        .iter()
                        .position(|(k, _)| *k.key == *key && k.value_type == value_type);
                    let index = index.unwrap_or_else(|| {
                        columns.push((AttributeKey::new(key, value_type), Builder::new(value_type)));
                        columns.len() - 1
                    });
                    if columns[index].1.push(row, value) {
                        continue;
                    }
                }
                left.extend_from_slice(entry.raw);
            }
            if !left.is_empty() {
                rest.rows.push(row);
                rest.text.push(&left);
            }
        }
        self.overflow = rest;
        self.attributes.extend(columns.into_iter().map(|(key, b)| Attribute {
            key,
            column: b.finish(),
        }));
        Ok(())
    }
}
