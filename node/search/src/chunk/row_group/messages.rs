//! Decodes the parts of a block that are stored as OTLP messages: attributes without a column of their own (the tail),
//! events, links, and instrumentation scopes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use block::{Field, RowGroup};
use model::Scope;
use model::column::{Column, Dict, OwnedValues};
use query::source::{Chunk as _, ColumnRef};

use super::{RowGroupChunk, TailAttributes};
use crate::caches::names::NameList;
use crate::chunk::corrupt;
use crate::chunk::nested::{self, Nested, RawRows, ResourceField};

/// Each lookup of a tail attribute reads the whole tail. After this many lookups the tail is decoded into columns once,
/// because `compare()` requests hundreds of keys.
const TAIL_PASSES_MAX: usize = 4;

impl RowGroupChunk {
    /// Counts a request for a tail attribute; true once decoding the whole tail is cheaper than one pass per key.
    pub(super) fn wants_whole_tail(&self) -> bool {
        self.tail_requests.fetch_add(1, Ordering::Relaxed) >= TAIL_PASSES_MAX
    }

    /// The tail, decoded into columns.
    pub(super) fn tail(&self) -> query::Result<&TailAttributes> {
        if self.tail.get().is_none() {
            let tail = self.fetch_fields(&[Field::Tail], RowGroup::tail_attributes)?;
            let of = |(key, columns): (&Vec<u8>, &Vec<Column>)| {
                key.len() + 64 + columns.iter().map(Column::heap_bytes).sum::<usize>()
            };
            self.hold(tail.iter().map(of).sum())?;
            // If another thread set it first, the value is the same.
            let _ = self.tail.set(tail);
        }
        self.tail.get().ok_or(query::Error::Inconsistent {
            what: "the tail was just loaded",
        })
    }

    /// Whether no event or link here has an attribute of this key, by the index or by the keys cached from earlier
    /// scans.
    pub(super) fn lacks_nested(&self, scope: Scope, key: &Arc<str>) -> bool {
        if let Some(listed) = self.listed_keys(scope) {
            return listed.binary_search_by(|known| (**known).cmp(key.as_bytes())).is_err();
        }
        let known = self.cached_keys(self.group, scope);
        known.is_some_and(|keys| !keys.contains(key))
    }

    /// Keys of events' or links' attributes as the block's index lists them.
    pub(super) fn listed_keys(&self, scope: Scope) -> Option<&[Box<[u8]>]> {
        match scope {
            Scope::Event => self.block.index().event_keys(),
            _ => self.block.index().link_keys(),
        }
    }

    /// Attribute keys of events or links. Cached, because all events or links must be read if the index does not list
    /// the keys.
    pub(super) fn nested_keys(&self, scope: Scope) -> query::Result<NameList> {
        let listed = self.listed_keys(scope);
        let group = if listed.is_some() { 0 } else { self.group };
        if let Some(known) = self.cached_keys(group, scope) {
            return Ok(known);
        }
        if let Some(listed) = listed {
            let texts = listed.iter().filter_map(|key| std::str::from_utf8(key).ok());
            return Ok(self.cache_keys(group, scope, texts.map(Arc::from).collect()));
        }
        let (field, nested) = match scope {
            Scope::Event => (Field::Events, Nested::Events),
            _ => (Field::Links, Nested::Links),
        };
        let messages = self.fetch_fields(&[field], |row_group| row_group.column(field.ordinal()))?;
        let plain = plain_bytes(&messages.values);
        let rows: Vec<u32> = (0..plain.0.len().saturating_sub(1) as u32).collect();
        let raw = RawRows {
            rows: &rows,
            offsets: &plain.0,
            bytes: &plain.1,
        };
        let mut keys =
            nested::nested_keys(raw, nested).map_err(|error| corrupt("events or links of a block", error))?;
        keys.sort_unstable();
        keys.dedup();
        Ok(self.cache_keys(group, scope, keys))
    }

    /// Keys in the tail, if some of them found no room in the block's catalogue.
    pub(super) fn open_tail_keys(&self) -> query::Result<Vec<Arc<str>>> {
        let fence = self.block.index().fences().get(self.group);
        if !fence.is_some_and(|fence| fence.tail_is_open) {
            return Ok(Vec::new());
        }
        let fields = self.fetch_fields(&[Field::Tail], |row_group| row_group.column(Field::Tail.ordinal()))?;
        self.fetching.budget.check()?;
        let (offsets, bytes) = plain_bytes(&fields.values);
        let rows: Vec<u32> = (0..offsets.len().saturating_sub(1) as u32).collect();
        let raw = RawRows {
            rows: &rows,
            offsets: &offsets,
            bytes: &bytes,
        };
        nested::tail_keys(raw).map_err(|error| corrupt("attributes of a block", error))
    }

    pub(super) fn read_nested(&self, column: &ColumnRef) -> query::Result<Vec<Column>> {
        if let ColumnRef::Attribute(scope @ (Scope::Event | Scope::Link), key) = column
            && !self.nested_keys(*scope)?.contains(key)
        {
            return Ok(Vec::new());
        }
        let is_event = matches!(
            column,
            ColumnRef::EventName | ColumnRef::EventTimeSinceStart | ColumnRef::Attribute(Scope::Event, _)
        );
        let field = if is_event { Field::Events } else { Field::Links };
        let messages = self.fetch_fields(&[field], |row_group| row_group.column(field.ordinal()))?;
        let all_rows: Vec<u32>;
        let rows = match &messages.rows {
            Some(rows) => rows.as_slice(),
            None => {
                all_rows = (0..self.row_count() as u32).collect();
                &all_rows
            }
        };
        let plain = plain_bytes(&messages.values);
        let raw = RawRows {
            rows,
            offsets: &plain.0,
            bytes: &plain.1,
        };
        let damaged = |error| corrupt("events or links of a block", error);
        match column {
            ColumnRef::EventName => nested::event_names(raw).map(|column| vec![column]),
            ColumnRef::EventTimeSinceStart => {
                let starts = self.columns(&ColumnRef::Start)?;
                let start = |row: u32| match starts.first().map(|column| column.view().values) {
                    Some(model::Values::Int(starts)) => starts.get(row as usize).map_or(0, |s| s.cast_unsigned()),
                    _ => 0,
                };
                nested::event_times(raw, start).map(|column| vec![column])
            }
            ColumnRef::LinkTraceId => nested::link_trace_ids(raw).map(|column| vec![column]),
            ColumnRef::LinkSpanId => nested::link_span_ids(raw).map(|column| vec![column]),
            ColumnRef::Attribute(Scope::Event, key) => nested::nested_attribute(raw, Nested::Events, key.as_bytes()),
            ColumnRef::Attribute(_, key) => nested::nested_attribute(raw, Nested::Links, key.as_bytes()),
            _ => Ok(Vec::new()),
        }
        .map_err(damaged)
    }

    pub(super) fn scope_text(&self, number: u32) -> query::Result<Vec<Column>> {
        let scopes = self.block.index().owners().scopes.view();
        let blobs = (0..scopes.len()).map(|id| scopes.get(id));
        let values = nested::resource_values(blobs, ResourceField::Text(number));
        let values = values.map_err(|error| corrupt("instrumentation scopes of a block", error))?;
        if values.iter().all(Option::is_none) {
            return Ok(Vec::new());
        }
        self.resource_field(Field::Scope, &Arc::new(Dict::Values(values)))
    }
}

/// The bytes of a binary column, dictionary resolved.
fn plain_bytes(values: &OwnedValues) -> (Vec<u32>, Vec<u8>) {
    match values {
        OwnedValues::Bytes { offsets, bytes } | OwnedValues::Raw { offsets, bytes } => (offsets.clone(), bytes.clone()),
        OwnedValues::Dict { ids, dict } => {
            let (mut offsets, mut bytes) = (vec![0], Vec::new());
            for id in ids {
                if let Dict::Bytes {
                    offsets: starts,
                    bytes: text,
                } = &**dict
                {
                    bytes.extend_from_slice(model::column::slice_at(starts, text, *id as usize));
                }
                offsets.push(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
            }
            (offsets, bytes)
        }
        _ => (vec![0], Vec::new()),
    }
}
