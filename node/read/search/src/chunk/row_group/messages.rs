//! Decodes the parts of a block that are stored as OTLP messages: attributes without a column of their own (the overflow),
//! events and links.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use block::{Field, RowGroup};
use model::Scope;
use model::column::{Column, Dict, OwnedValues};
use model::otlp::{self, span_field};
use model::proto::Malformed;
use model::table::RawRows;
use query::source::{Chunk as _, ColumnRead, ColumnRef};

use super::{OverflowAttributes, RowGroupChunk, Stored};
use crate::caches::names::NameList;
use crate::chunk::corrupt;
use crate::chunk::nested::{self, Messages, Nested};

/// Each lookup of an overflow attribute reads the whole overflow. After this many lookups the overflow is decoded into columns once,
/// because `compare()` requests hundreds of keys.
const OVERFLOW_PASSES_MAX: usize = 4;

type ListedKeys = Result<Vec<Arc<str>>, Malformed>;

impl RowGroupChunk {
    /// Counts a request for an overflow attribute; true once decoding the whole overflow is cheaper than one pass per key.
    pub(super) fn wants_whole_overflow(&self, key: &[u8]) -> bool {
        !is_history(key) && self.overflow_requests.fetch_add(1, Ordering::Relaxed) >= OVERFLOW_PASSES_MAX
    }

    /// Skips the passes for single keys if more overflow attributes are announced than those would serve.
    pub(super) fn expect_overflow(&self, columns: &[ColumnRef]) {
        let is_in_overflow = |column: &&ColumnRef| matches!(self.stored(column), Ok(Stored::Attribute(_, stored)) if stored.contains(&Field::Overflow.ordinal()));
        if columns.len() > OVERFLOW_PASSES_MAX
            && columns.iter().filter(is_in_overflow).nth(OVERFLOW_PASSES_MAX).is_some()
        {
            self.overflow_requests.fetch_max(OVERFLOW_PASSES_MAX, Ordering::Relaxed);
        }
    }

    /// The overflow without its histories, decoded into columns.
    pub(super) fn overflow(&self) -> query::Result<&OverflowAttributes> {
        if let Some(overflow) = self.overflow.get() {
            self.use_columns(&[Field::Overflow.ordinal()])?;
            return Ok(overflow);
        }
        let overflow = self.fetch_fields(&[Field::Overflow], |rows| {
            match self.fetch_context.budget.reserve(streamed_overflow_bytes(rows)?) {
                Ok(_decoding) => rows.overflow_attributes_where(|key| !is_history(key)).map(Ok),
                Err(refusal) => Ok(Err(refusal)),
            }
        })??;
        let of = |(key, columns): (&Vec<u8>, &Vec<Column>)| {
            key.len() + 64 + columns.iter().map(Column::heap_bytes).sum::<usize>()
        };
        self.hold(overflow.iter().map(of).sum())?;
        // If another thread set it first, the value is the same.
        Ok(self.overflow.get_or_init(|| overflow))
    }

    /// Whether the index, or the keys cached by earlier scans, show that no event or link of the row group has an
    /// attribute with this key.
    pub(super) fn lacks_nested(&self, scope: Scope, key: &Arc<str>) -> bool {
        if let Some(listed) = self.listed_keys(scope) {
            return listed.binary_search_by(|known| (**known).cmp(key.as_bytes())).is_err();
        }
        let known = self.cached_keys(self.group, scope);
        known.is_some_and(|keys| !keys.contains(key))
    }

    /// The attribute keys of events or links, if the block's index lists them.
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
        let keys = match (listed, scope) {
            (Some(listed), _) => {
                let texts = listed.iter().filter_map(|key| std::str::from_utf8(key).ok());
                Ok(texts.map(Arc::from).collect())
            }
            (None, Scope::Event) => self.keys_in(Field::Events, |raw| nested::nested_keys(raw, Nested::Events))?,
            (None, _) => self.keys_in(Field::Links, |raw| nested::nested_keys(raw, Nested::Links))?,
        };
        Ok(self.cache_keys(group, scope, keys.map_err(damaged)?))
    }

    /// Keys in the overflow, if the block's catalogue does not list all of them.
    pub(super) fn open_overflow_keys(&self) -> query::Result<Vec<Arc<str>>> {
        if !self.fence().is_some_and(|fence| fence.overflow_is_open) {
            return Ok(Vec::new());
        }
        let keys = self.keys_in(Field::Overflow, nested::overflow_keys)?;
        self.fetch_context.budget.check()?;
        keys.map_err(|error| corrupt("attributes of a block", error))
    }

    /// Decodes a column of the events or links in `field`, at the ascending `rows` or else at all.
    pub(super) fn read_nested(
        &self,
        field: Field,
        column: &ColumnRef,
        rows: Option<&[u32]>,
    ) -> query::Result<Vec<Column>> {
        if let ColumnRef::Attribute(scope, key) = column
            && !self.nested_keys(*scope)?.contains(key)
        {
            return Ok(Vec::new());
        }
        let messages = self.fetch_fields(&[field], |row_group| {
            if field != Field::Events || !row_group.is_streamed(field) {
                return whole_messages(row_group, field, rows).map(Ok);
            }
            self.stream(
                row_group,
                field,
                Messages::with_capacity,
                |kept, row, events| match rows.is_none_or(|rows| rows.binary_search(&row).is_ok()) {
                    true => kept.push_events_for(column, row, events),
                    false => Ok(0),
                },
            )
        })??;
        let starts = match column {
            ColumnRef::EventTimeSinceStart => self.read_column(ColumnRead::all(&ColumnRef::Start))?,
            _ => Vec::new(),
        };
        let start = |row: u32| match starts.first().map(|column| column.view().values) {
            Some(model::Values::Int(starts)) => starts.get(row as usize).map_or(0, |s| s.cast_unsigned()),
            _ => 0,
        };
        messages.into_columns(column, start).map_err(damaged)
    }

    /// The keys that `list` finds in the raw fields of all rows, ascending.
    fn keys_in(&self, field: Field, list: impl Fn(RawRows<'_>) -> ListedKeys) -> query::Result<ListedKeys> {
        self.fetch_fields(&[field], |row_group| {
            if !row_group.is_streamed(field) {
                return Ok(list(whole_messages(row_group, field, None)?.raw()));
            }
            let mut keys = nested::Keys::default();
            row_group.each_row(field, &(0..row_group.len() as u32), |row, bytes| {
                let (rows, offsets) = (&[row], &[0, bytes.len() as u32]);
                list(RawRows { rows, offsets, bytes }).map(|listed| keys.0.extend(listed))
            })?;
            Ok(Ok(keys.finish()))
        })
    }
}

/// Whether each value of the key may be the whole history of an agent. Such a column takes tens of megabytes, while
/// flattened messages repeat as whole values, which a dictionary holds once.
pub(super) fn is_history(key: &[u8]) -> bool {
    model::llm_messages::is_key(key) && !model::key_pattern::is_numbered(key)
}

/// The bytes of a streamed overflow's values, without its histories. Any other overflow is charged by the size of its pages.
fn streamed_overflow_bytes(row_group: &RowGroup) -> block::Result<usize> {
    let mut bytes = 0;
    if row_group.is_streamed(Field::Overflow) {
        row_group.each_row(Field::Overflow, &(0..row_group.len() as u32), |_, fields| {
            for pair in otlp::attributes(fields, span_field::ATTRIBUTES) {
                let (key, value) = pair?;
                bytes += if is_history(key) { 0 } else { value.len() };
            }
            Ok(())
        })?;
    }
    Ok(bytes)
}

fn whole_messages(row_group: &RowGroup, field: Field, rows: Option<&[u32]>) -> block::Result<Messages> {
    let column = match rows {
        Some(rows) => row_group.column_at(field.ordinal(), rows)?,
        None => row_group.column(field.ordinal())?,
    };
    let rows = column.rows.unwrap_or_else(|| (0..row_group.len() as u32).collect());
    let (offsets, bytes) = plain_bytes(column.values);
    Ok(Messages { rows, offsets, bytes })
}

fn damaged(error: Malformed) -> query::Error {
    corrupt("events or links of a block", error)
}

/// The offsets and bytes of a binary column, with any dictionary expanded.
fn plain_bytes(values: OwnedValues) -> (Vec<u32>, Vec<u8>) {
    let (mut plain_offsets, mut plain) = (vec![0], Vec::new());
    match values {
        OwnedValues::Bytes { offsets, bytes } | OwnedValues::Raw { offsets, bytes } => return (offsets, bytes),
        OwnedValues::Dict { ids, dict } => {
            for id in ids {
                if let Dict::Bytes { offsets, bytes } = &*dict {
                    plain.extend_from_slice(model::column::slice_at(offsets, bytes, id as usize));
                }
                plain_offsets.push(u32::try_from(plain.len()).unwrap_or(u32::MAX));
            }
        }
        _ => {}
    }
    (plain_offsets, plain)
}
