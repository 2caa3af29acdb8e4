//! Row group pruning: evaluates predicates on the block's index and Bloom filters, without reading
//! a column.

use std::sync::{Arc, Weak};

use block::{AttributeKey, GroupContents, RowGroup};
use hashbrown::HashSet;
use model::column::DictView;
use model::{Scope, TraceId, Value, ValueType};
use query::source::{ColumnRef, ColumnValues};
use query::value::{Static, Status};
use shard::read::blocks::OpenBlock;

use super::RowGroupChunk;
use super::attributes::AttributeCache;

/// The set of traces that was last located in a block, and its row groups.
#[derive(Debug, Default)]
pub(super) struct GroupsOfTraces(Weak<HashSet<TraceId>>, HashSet<usize>);

/// Whether `group` is among the row groups that `locate` finds for `traces`. Queries of the same blocks share their set of split
/// traces, so the block remembers the answer.
pub(crate) fn is_among_groups_of(
    traces: &Arc<HashSet<TraceId>>,
    (block, group): (&OpenBlock, usize),
    locate: impl FnOnce() -> HashSet<usize>,
) -> bool {
    let mut known = block.attachment::<AttributeCache>().split_groups.lock();
    if known.0.as_ptr() != Arc::as_ptr(traces) {
        *known = GroupsOfTraces(Arc::downgrade(traces), locate());
    }
    known.1.contains(&group)
}

/// The part of the sorted list `traces` that may be in a row group: empty if its index and filter exclude all of it.
pub(crate) fn traces_in_row_group<'h>(traces: &'h [TraceId], block: &OpenBlock, group: usize) -> &'h [TraceId] {
    let Some(fence) = block.index().fences().get(group) else {
        return traces;
    };
    let traces = &traces[traces.partition_point(|trace| *trace < fence.first_trace)..];
    let traces = &traces[..traces.partition_point(|trace| *trace <= fence.last_trace)];
    // With more traces than rows, reading the row group's trace ids is cheaper than probing the filter.
    let may_overlap =
        traces.len() > fence.rows as usize || traces.iter().any(|trace| block.groups_of_trace(trace).contains(&group));
    if may_overlap { traces } else { &[] }
}

impl RowGroupChunk {
    /// Reads the block's filter if the scan has not needed it so far. An unreadable one rules nothing out.
    pub(super) fn may_hold_traces(&self, traces: &[TraceId]) -> bool {
        self.fetch_context.wait(self.block.load_trace_filter()).is_err()
            || !traces_in_row_group(traces, &self.block, self.group).is_empty()
    }

    pub(super) fn contents(&self) -> Option<&GroupContents> {
        self.block.index().contents(self.group)
    }

    /// Whether `accepts` takes a value that the row group's resources, or the block's scopes, have under `key`.
    fn owners_allow(&self, scope: Scope, key: &Arc<str>, accepts: impl Fn(&[Option<Value>]) -> bool) -> bool {
        let owners = match self.owner_values(scope, key) {
            Ok(Some(owners)) => owners,
            Ok(None) => return false,
            // The scan reports the error.
            Err(_) => return true,
        };
        let values = owners.distinct();
        let Some(contents) = self.contents().filter(|_| scope == Scope::Resource) else {
            return accepts(values);
        };
        let mut is_tested = vec![false; values.len()];
        let mut is_accepted =
            |code: usize| !std::mem::replace(&mut is_tested[code], true) && accepts(&values[code..=code]);
        contents
            .resources()
            .any(|id| owners.codes().get(id).is_none_or(|code| is_accepted(*code as usize)))
    }

    /// See [`query::source::Chunk::may_contain`].
    pub(super) fn may_hold(&self, column: &ColumnRef, value: &Static) -> bool {
        let index = self.block.index();
        match (column, value) {
            (ColumnRef::Unfinished, _) => !self.lacks_parts(),
            (ColumnRef::Links | ColumnRef::LinkTraceId | ColumnRef::LinkSpanId, _) => index.may_have_links(self.group),
            (ColumnRef::Attribute(scope @ (Scope::Event | Scope::Link), key), _) => !self.lacks_nested(*scope, key),
            (ColumnRef::Attribute(Scope::Span, key), _)
                if !index.may_have_key(key.as_bytes())
                    || RowGroup::attribute_columns(index, self.group, key.as_bytes()).is_empty() =>
            {
                false
            }
            (ColumnRef::TraceId, Static::Str(text)) => {
                TraceId::parse_hex(text).is_none_or(|trace| self.may_hold_traces(&[trace]))
            }
            (ColumnRef::Attribute(Scope::Span, key), Static::Str(text)) => {
                let attribute = AttributeKey::new(key.as_bytes(), ValueType::String);
                let raw = AttributeKey::new(key.as_bytes(), ValueType::Raw);
                // An array may hold the text; arrays have no list.
                index.catalogue_number(&raw).is_some() || index.may_have_text(&attribute, text.as_bytes())
            }
            // Numbers have no list, and as text too many spellings for one. The catalogue records which types a key has.
            (ColumnRef::Attribute(Scope::Span, key), Static::Int(_) | Static::Float(_) | Static::Bool(_)) => {
                let types: &[ValueType] = match value {
                    Static::Bool(_) => &[ValueType::Bool, ValueType::String, ValueType::Raw],
                    _ => &[ValueType::Int, ValueType::Double, ValueType::String, ValueType::Raw],
                };
                let holds = |value_type: &ValueType| {
                    index
                        .catalogue_entry(&AttributeKey::new(key.as_bytes(), *value_type))
                        .is_some()
                };
                !index.catalogue_is_whole() || types.iter().any(holds)
            }
            (ColumnRef::Attribute(Scope::Resource, key), Static::Str(text))
                if index.is_clustered()
                    && let Some(contents) = self.contents()
                    && let Ok(Some(values)) = self.owner_values(Scope::Resource, key)
                    && let Some(resources) = values.owners_with(text) =>
            {
                resources.iter().any(|id| contents.has_resource(*id as usize))
            }
            (ColumnRef::Attribute(scope @ (Scope::Resource | Scope::Instrumentation), key), value) => self
                .owners_allow(*scope, key, |values| {
                    values.iter().flatten().any(|stored| may_equal(stored, value))
                }),
            (ColumnRef::Status, Static::Status(Status::Error)) => {
                self.contents().is_none_or(|contents| contents.has_error_status)
            }
            (ColumnRef::Name, Static::Str(text)) => index
                .names()
                .is_none_or(|names| names.binary_search_by(|name| (**name).cmp(text.as_bytes())).is_ok()),
            _ => true,
        }
    }

    /// See [`query::source::Chunk::may_satisfy`].
    pub(super) fn index_allows(&self, column: &ColumnRef, accepts: &dyn Fn(ColumnValues<'_>) -> bool) -> bool {
        let index = self.block.index();
        let accepts_listed = || {
            let listed = self.listed_texts(column);
            listed.is_none_or(|texts| accepts(ColumnValues::Values(texts.view())))
        };
        match column {
            ColumnRef::Name => accepts_listed(),
            ColumnRef::Attribute(scope @ (Scope::Event | Scope::Link), key) => !self.lacks_nested(*scope, key),
            ColumnRef::Attribute(scope @ (Scope::Resource | Scope::Instrumentation), key) => {
                self.owners_allow(*scope, key, |values| {
                    accepts(ColumnValues::Values(DictView::Values(values)))
                })
            }
            ColumnRef::Attribute(Scope::Span, key) if !index.may_have_key(key.as_bytes()) => false,
            ColumnRef::Attribute(Scope::Span, key) => {
                use ValueType::{Bool, Double, Int, Raw, String};
                [String, Int, Double, Bool, Raw].into_iter().any(|value_type| {
                    let attribute = AttributeKey::new(key.as_bytes(), value_type);
                    let is_in_overflow = index.overflow_may_hold(self.group, &attribute);
                    match value_type {
                        _ if !is_in_overflow && index.attribute_column(&attribute).is_none() => false,
                        String => accepts_listed(),
                        // The range covers only the attribute's own column.
                        Int if !is_in_overflow => {
                            let range = index.catalogue_entry(&attribute).and_then(|(_, entry)| entry.range);
                            range.is_none_or(|(low, high)| accepts(ColumnValues::Ranges(&[(low as i64, high as i64)])))
                        }
                        Int | Double | Bool | Raw => true,
                    }
                })
            }
            _ => true,
        }
    }

    /// See [`query::source::Chunk::listed_values`].
    pub(super) fn values_in_index(&self, column: &ColumnRef) -> Option<Vec<Static>> {
        let index = self.block.index();
        let texts = |values: &[Box<[u8]>]| {
            let texts = values.iter().map(|value| String::from_utf8_lossy(value));
            texts.map(|text| Static::Str(Arc::from(&*text))).collect()
        };
        match column {
            ColumnRef::Name => index.names().map(texts),
            ColumnRef::Attribute(Scope::Span, key) if index.catalogue_is_whole() => {
                let others = [ValueType::Int, ValueType::Double, ValueType::Bool, ValueType::Raw];
                let entry = |value_type| index.catalogue_entry(&AttributeKey::new(key.as_bytes(), value_type));
                if others.into_iter().any(|value_type| entry(value_type).is_some()) {
                    return None;
                }
                match entry(ValueType::String) {
                    Some((_, entry)) => entry.listed.as_deref().map(texts),
                    None => Some(Vec::new()),
                }
            }
            _ => None,
        }
    }
}

/// False only if the stored value cannot equal the query's value.
fn may_equal(stored: &Value, wanted: &Static) -> bool {
    match (stored, wanted) {
        (Value::String(stored), Static::Str(wanted)) => **stored == **wanted,
        (Value::Bool(stored), Static::Bool(wanted)) => stored == wanted,
        (Value::Empty, _)
        | (Value::Int(_) | Value::Double(_), Static::Str(_) | Static::Bool(_))
        | (Value::Bool(_), Static::Str(_) | Static::Int(_) | Static::Float(_)) => false,
        // Text may spell the value and an array may contain it; queries see maps and bytes as strings.
        _ => true,
    }
}
