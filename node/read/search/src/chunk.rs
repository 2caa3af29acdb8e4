//! Chunks, the units that queries scan: adapters from blocks and the head to the `query` crate's columns.
//!
//! A [`TableChunk`] presents a live table, or a table into which the pieces of split traces were joined, in the form
//! that the query crate reads. Dense columns and attribute columns are borrowed without copying; nested columns are
//! decoded on demand.

pub mod expansion;
pub(crate) mod folded;
pub(crate) mod hidden;
pub(crate) mod joined;
pub mod owner_values;
pub mod row_group;
pub mod viewed;

use std::sync::Arc;

use model::column::{Column, ColumnCow, ColumnView, DictView, OwnedValues, Rows, Values, gather, nested};
use model::proto::Malformed;
use model::table::Prefix;
use model::{Scope, SpanTable, TraceId, ValueType};
use query::budget::Budget;
use query::source::{Chunk, ColumnRead, ColumnRef, Resources, TimeRange, TraceRows};
use query::value::Static;

use self::expansion::Expansion;
use self::nested::{Nested, ResourceField};

/// The field number of `Resource.attributes`.
const RESOURCE_ATTRIBUTES: u32 = 1;
/// The field number of `InstrumentationScope.attributes`.
const SCOPE_ATTRIBUTES: u32 = 3;
const SCOPE_NAME: u32 = 1;
const SCOPE_VERSION: u32 = 2;

const VALUE_TYPES: [ValueType; 5] = [
    ValueType::String,
    ValueType::Int,
    ValueType::Double,
    ValueType::Bool,
    ValueType::Raw,
];

/// A span table, adapted to the query engine's [`Chunk`] interface.
#[derive(Debug, Clone, Copy)]
pub struct TableChunk<'a> {
    table: Prefix<'a>,
    expansion: Option<&'a Expansion<'a>>,
}

impl<'a> From<Prefix<'a>> for TableChunk<'a> {
    fn from(table: Prefix<'a>) -> Self {
        Self { table, expansion: None }
    }
}

impl<'a> TableChunk<'a> {
    pub fn new(table: &'a SpanTable) -> Self {
        Self::from(table.prefix(table.extent()))
    }

    /// This chunk, with the LLM messages that a query reads kept and charged in `expansion`, which serves no other table.
    pub fn expanding_into(self, expansion: &'a Expansion<'a>) -> Self {
        Self {
            expansion: Some(expansion),
            ..self
        }
    }

    fn gathered(&self, column: &ColumnRef) -> Result<Vec<Column>, Malformed> {
        let table = self.table;
        let ints = |values| {
            let values = OwnedValues::Int(values);
            vec![Column { rows: None, values }]
        };
        let starts = table.start_unix_nanos();
        let start = |row: u32| starts.get(row as usize).copied().unwrap_or(0);
        Ok(match column {
            ColumnRef::Kind => ints(table.kind().iter().map(|kind| i64::from(*kind)).collect()),
            ColumnRef::Status => {
                let codes = table.status().iter().map(|status| i64::from(status.saturating_sub(1)));
                ints(codes.collect())
            }
            ColumnRef::Events
            | ColumnRef::EventsWith(_)
            | ColumnRef::EventName
            | ColumnRef::EventTimeSinceStart
            | ColumnRef::Attribute(Scope::Event, _) => nested::columns(table.events(), column, start)?,
            ColumnRef::Links
            | ColumnRef::LinkTraceId
            | ColumnRef::LinkSpanId
            | ColumnRef::Attribute(Scope::Link, _) => nested::columns(table.links(), column, start)?,
            ColumnRef::Unfinished => folded::unfinished_column(table.unfinished_rows()),
            ColumnRef::InstrumentationName => self.scope_column(ResourceField::Text(SCOPE_NAME))?,
            ColumnRef::InstrumentationVersion => self.scope_column(ResourceField::Text(SCOPE_VERSION))?,
            ColumnRef::Attribute(Scope::Span, key) => {
                match self.expansion.map_or(Ok(None), |all| all.overflow(table, key))? {
                    Some(columns) => columns,
                    None => nested::overflow_attribute(table.overflow(), key.as_bytes())?,
                }
            }
            ColumnRef::Attribute(Scope::Resource, key) => {
                let (number, key) = (RESOURCE_ATTRIBUTES, key.as_bytes());
                let (blobs, wanted) = (interned(table.resources()), ResourceField::Attribute { number, key });
                nested::resource_column(&table.resource(), nested::resource_values(blobs, wanted)?)
            }
            ColumnRef::Attribute(Scope::Instrumentation, key) => self.scope_column(ResourceField::Attribute {
                number: SCOPE_ATTRIBUTES,
                key: key.as_bytes(),
            })?,
            ColumnRef::Name
            | ColumnRef::Start
            | ColumnRef::StatusMessage
            | ColumnRef::Duration
            | ColumnRef::TraceState
            | ColumnRef::SpanId
            | ColumnRef::ParentSpanId
            | ColumnRef::ParentDistance
            | ColumnRef::LinkWait
            | ColumnRef::TraceId => Vec::new(),
        })
    }

    fn borrowed(&self, column: &ColumnRef) -> Vec<ColumnView<'a>> {
        let table = self.table;
        let all = |values| {
            vec![ColumnView {
                rows: Rows::All,
                values,
            }]
        };
        match column {
            ColumnRef::Name => all(table.name()),
            ColumnRef::Start => all(Values::Int(zerocopy::transmute_ref!(table.start_unix_nanos()))),
            ColumnRef::Duration => all(Values::Int(table.duration_nanos())),
            ColumnRef::SpanId => all(Values::Fixed8(table.span_id())),
            ColumnRef::ParentSpanId => all(Values::Fixed8(table.parent_span_id())),
            ColumnRef::StatusMessage | ColumnRef::TraceState => {
                let text = match column {
                    ColumnRef::TraceState => table.trace_state(),
                    _ => table.status_message(),
                };
                let values = Values::Bytes {
                    offsets: text.offsets,
                    bytes: text.bytes,
                };
                vec![ColumnView {
                    rows: Rows::Sparse(text.rows),
                    values,
                }]
            }
            ColumnRef::Attribute(Scope::Span, key) => {
                let column = |kind: &ValueType| table.attribute(key.as_bytes(), *kind);
                VALUE_TYPES.iter().filter_map(column).collect()
            }
            _ => Vec::new(),
        }
    }

    fn scope_column(&self, wanted: ResourceField<'_>) -> Result<Vec<Column>, Malformed> {
        let values = nested::resource_values(interned(self.table.scopes()), wanted)?;
        Ok(nested::resource_column(self.table.scope(), values))
    }
}

/// The blobs of a table's resources or scopes.
fn interned(blobs: DictView<'_>) -> impl ExactSizeIterator<Item = &[u8]> {
    (0..blobs.len()).map(move |id| blob(blobs, id))
}

pub(crate) fn blob(blobs: DictView<'_>, id: usize) -> &[u8] {
    let DictView::Bytes { offsets, bytes } = blobs else {
        unreachable!("an interner's dictionary holds bytes")
    };
    model::column::slice_at(offsets, bytes, id)
}

fn owned(columns: impl IntoIterator<Item = impl Into<Arc<Column>>>) -> Vec<ColumnCow<'static>> {
    Vec::from_iter(columns.into_iter().map(|column| ColumnCow::Owned(column.into())))
}

/// The error for bytes that passed ingest and are malformed now: the log or a block is damaged.
pub(crate) fn corrupt(what: &str, error: Malformed) -> query::Error {
    query::Error::Source {
        what: what.to_owned(),
        corrupt: true,
        source: Box::new(error),
    }
}

fn damaged(error: Malformed) -> query::Error {
    corrupt("live spans", error)
}

impl folded::Foldable for TableChunk<'_> {
    fn resource_messages(&self, rows: &[u32]) -> query::Result<Vec<&[u8]>> {
        let (ids, blobs) = (self.table.resource(), Vec::from_iter(interned(self.table.resources())));
        let message = |row: &u32| model::ownership::resource_message(blobs[ids[*row as usize] as usize]);
        let messages: Result<_, _> = rows.iter().map(message).collect();
        messages.map_err(damaged)
    }
}

/// Returns the distinct `ids`, which are below `count`, and replaces each by its position among them.
fn renumber(ids: &mut [u32], count: usize) -> Vec<u32> {
    let mut distinct = Vec::new();
    let mut positions = vec![None; count];
    for id in ids {
        *id = *positions[*id as usize].get_or_insert_with(|| {
            distinct.push(*id);
            distinct.len() as u32 - 1
        });
    }
    distinct
}

impl Chunk for TableChunk<'_> {
    fn row_count(&self) -> usize {
        self.table.extent().rows
    }

    fn time_range(&self) -> TimeRange {
        TimeRange {
            start_unix_nanos: self.table.extent().min_start_unix_nanos,
            end_unix_nanos: self.table.extent().max_end_unix_nanos,
        }
    }

    fn traces(&self) -> query::Result<TraceRows<'_>> {
        Ok(TraceRows {
            ordinals: self.table.trace(),
            ids: self.table.traces(),
            in_preorder: false,
        })
    }

    fn read_column(&self, ColumnRead { column, .. }: ColumnRead<'_>) -> query::Result<Vec<ColumnCow<'_>>> {
        if Expansion::has(self.table, column) {
            let columns = match self.expansion {
                Some(expansion) => expansion.columns(self.table, column),
                None => Expansion::new(&Budget::default()).columns(self.table, column),
            };
            return columns.map(owned);
        }
        let borrowed = self.borrowed(column).into_iter().map(ColumnCow::Borrowed);
        let gathered = self.gathered(column).map_err(damaged)?;
        Ok(borrowed.chain(owned(gathered)).collect())
    }

    fn resources(&self, keys: &[Arc<str>]) -> query::Result<Option<Resources>> {
        let values = nested::resource_attributes(interned(self.table.resources()), keys);
        let (ids, values) = (self.table.resource().into_owned(), values.map_err(damaged)?);
        Ok(Some(Resources { ids, values }))
    }

    fn resources_at(&self, keys: &[Arc<str>], rows: &[u32]) -> query::Result<Option<Resources>> {
        let of_rows = self.table.resource();
        let blobs = Vec::from_iter(interned(self.table.resources()));
        let mut ids = Vec::from_iter(rows.iter().map(|row| of_rows[*row as usize]));
        let used = renumber(&mut ids, blobs.len());
        let values = nested::resource_attributes(used.iter().map(|id| blobs[*id as usize]), keys).map_err(damaged)?;
        Ok(Some(Resources { ids, values }))
    }

    fn may_contain(&self, column: &ColumnRef, value: &Static) -> bool {
        match (column, value) {
            (ColumnRef::Unfinished, _) => self.may_add_to_spans(),
            (ColumnRef::Links, _) => !self.table.links().rows.is_empty(),
            (ColumnRef::Name, Static::Str(text)) => self.table.has_name(text.as_bytes()),
            (ColumnRef::TraceId, Static::Str(text)) => {
                TraceId::parse_hex(text).is_none_or(|id| self.table.find_trace(&id).is_some())
            }
            _ => true,
        }
    }

    fn may_hold_any(&self, traces: &[TraceId]) -> bool {
        traces.iter().any(|trace| self.table.find_trace(trace).is_some())
    }

    fn is_subset(&self) -> bool {
        false
    }

    fn has_folded_parts(&self) -> bool {
        false
    }

    fn may_add_to_spans(&self) -> bool {
        self.table.unfinished_rows().len() > 0
    }

    fn key_frequency(&self, key: &Arc<str>) -> query::Result<u64> {
        let columns = self.borrowed(&ColumnRef::Attribute(Scope::Span, Arc::clone(key)));
        Ok(columns.iter().map(|column| column.values.len() as u64).sum())
    }

    fn attribute_keys(&self, scope: Scope) -> query::Result<Vec<Arc<str>>> {
        let keys = match scope {
            Scope::Span => nested::overflow_keys(self.table.overflow()).and_then(|mut keys| {
                let of_columns = self.table.attribute_keys();
                keys.extend(of_columns.filter_map(|key| std::str::from_utf8(key).ok().map(Arc::from)));
                expansion::with_keys(*self, scope, keys)
            }),
            Scope::Resource => nested::resource_keys(interned(self.table.resources()), RESOURCE_ATTRIBUTES),
            Scope::Instrumentation => nested::resource_keys(interned(self.table.scopes()), SCOPE_ATTRIBUTES),
            Scope::Event => nested::nested_keys(self.table.events(), Nested::Events)
                .and_then(|keys| expansion::with_keys(*self, scope, keys)),
            Scope::Link => nested::nested_keys(self.table.links(), Nested::Links),
        };
        keys.map_err(damaged)
    }
}
