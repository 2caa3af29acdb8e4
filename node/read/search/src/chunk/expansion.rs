//! Expands the LLM messages of a table, which are held deduplicated, into the columns that a query asks for.
//!
//! Rows are expanded one at a time and only the wanted fields are kept. Those are charged to the query as they grow, so
//! a query that reads no message pays for none, and one that reads too many fails before it has their memory.
//!
//! The attributes that have no column in the table (its overflow) are decoded here too, once a query has asked for many.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hashbrown::HashMap;
use model::column::{Column, ColumnRef};
use model::key_pattern::is_numbered;
use model::otlp::{self, span_field};
use model::proto::Malformed;
use model::table::{Prefix, RawRows};
use model::{Scope, ValueRef};
use parking_lot::Mutex;
use query::budget::{Budget, Reservation};

use super::nested::{self, Nested, ValuesByType};
use super::{TableChunk, damaged};

/// Offsets into a column have 32 bits, whatever the budget allows.
const BYTES_MAX: usize = 2 << 30;
/// After this many numbered keys, or keys of the overflow, one pass decodes them all: a wildcard or `compare()` asks for thousands.
const PASSES_MAX: usize = 8;

/// The expanded columns of one table, and their charge.
#[derive(Debug)]
pub struct Expansion<'a> {
    /// The ascending rows that are expanded; `None` for all.
    only: Option<&'a [u32]>,
    held: Reservation,
    numbered_passes: AtomicUsize,
    overflow_passes: AtomicUsize,
    overflow: Mutex<HashMap<Vec<u8>, Vec<Column>>>,
    columns: Mutex<HashMap<ColumnRef, Vec<Arc<Column>>>>,
}

impl<'a> Expansion<'a> {
    pub fn new(budget: &Budget) -> Self {
        Self {
            only: None,
            held: Reservation::new(budget),
            numbered_passes: AtomicUsize::new(0),
            overflow_passes: AtomicUsize::new(0),
            overflow: Mutex::default(),
            columns: Mutex::default(),
        }
    }

    /// Leaves all but these ascending rows without their messages and events.
    pub(crate) fn only(mut self, rows: &'a [u32]) -> Self {
        self.only = Some(rows);
        self
    }

    fn expands(&self, row: u32) -> bool {
        self.only.is_none_or(|only| only.binary_search(&row).is_ok())
    }

    /// Whether the column is read by [`Expansion::columns`].
    pub(super) fn has(table: Prefix<'_>, column: &ColumnRef) -> bool {
        match column {
            ColumnRef::Attribute(Scope::Span, key) => {
                !table.llm_attribute_rows().is_empty() && model::llm_messages::is_key(key.as_bytes())
            }
            _ => !table.llm_event_rows().is_empty() && nested::messages_of(column) == Some(ColumnRef::Events),
        }
    }

    pub(super) fn columns(&self, table: Prefix<'_>, column: &ColumnRef) -> query::Result<Vec<Arc<Column>>> {
        let mut known = self.columns.lock();
        if let Some(columns) = known.get(column) {
            return Ok(columns.clone());
        }
        let shared = |columns: Vec<Column>| Vec::from_iter(columns.into_iter().map(Arc::new));
        if let ColumnRef::Attribute(Scope::Span, key) = column {
            let key = key.as_bytes();
            let passes = if is_numbered(key) {
                self.numbered_passes.fetch_add(1, Ordering::Relaxed)
            } else {
                0
            };
            if passes > PASSES_MAX {
                return Ok(Vec::new());
            }
            let wants_numbered = passes == PASSES_MAX;
            let is_wanted = |other: &[u8]| other == key || (wants_numbered && is_numbered(other));
            for (key, values) in self.attributes(table, is_wanted)? {
                let key = String::from_utf8_lossy(&key).into();
                known.insert(ColumnRef::Attribute(Scope::Span, key), shared(values.into_columns()));
            }
        } else {
            known.insert(column.clone(), shared(self.events(table, column)?));
        }
        Ok(known.entry(column.clone()).or_default().clone())
    }

    /// A span attribute from the table's overflow; `None` while a pass for this key alone is cheaper, or if memory is short.
    pub(super) fn overflow(&self, table: Prefix<'_>, key: &str) -> Result<Option<Vec<Column>>, Malformed> {
        let (mut overflow, raw) = (self.overflow.lock(), table.overflow());
        if self.overflow_passes.fetch_add(1, Ordering::Relaxed) == PASSES_MAX
            && (4 * raw.bytes.len() as u64) < self.held.budget().memory_free()
            && self.held.grow(2 * raw.bytes.len()).is_ok()
        {
            let decoded = nested::overflow_attributes(raw)?.into_iter();
            overflow.extend(decoded.map(|(key, values)| (key.to_vec(), values.into_columns())));
        }
        Ok((!overflow.is_empty()).then(|| overflow.get(key.as_bytes()).cloned().unwrap_or_default()))
    }

    fn attributes(
        &self,
        table: Prefix<'_>,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> query::Result<HashMap<Vec<u8>, ValuesByType>> {
        let (mut found, mut fields) = (HashMap::<Vec<u8>, ValuesByType>::new(), Vec::new());
        for &row in table.llm_attribute_rows().iter().filter(|row| self.expands(**row)) {
            fields.clear();
            table.write_llm_attributes(row, &mut fields);
            let (mut bytes, keys_before) = (0, found.len());
            for pair in otlp::attributes(&fields, span_field::ATTRIBUTES) {
                let (key, value) = pair.map_err(damaged)?;
                if is_wanted(key) {
                    bytes += value.len() + 2 * size_of::<u32>();
                    let value = ValueRef::from_any_value(value).map_err(damaged)?;
                    found.entry_ref(key).or_default().push(row, value);
                }
            }
            self.hold(bytes + (found.len() - keys_before) * size_of::<ValuesByType>())?;
        }
        Ok(found)
    }

    fn events(&self, table: Prefix<'_>, column: &ColumnRef) -> query::Result<Vec<Column>> {
        let mut rows = [table.events().rows, table.llm_event_rows()].concat();
        rows.retain(|row| self.expands(*row));
        rows.sort_unstable();
        let (mut kept, mut fields) = (nested::Messages::default(), Vec::new());
        for row in rows {
            fields.clear();
            table.write_events(row, &mut fields);
            self.hold(kept.push_events_for(column, row, &fields).map_err(damaged)?)?;
        }
        kept.into_columns(column, |row| table.start_unix_nanos()[row as usize])
            .map_err(damaged)
    }

    fn hold(&self, bytes: usize) -> query::Result<()> {
        self.held.budget().check()?;
        self.held.grow(bytes)?;
        if self.held.bytes() > BYTES_MAX {
            return Err(query::Error::Exhausted {
                what: "bytes of memory",
                limit: BYTES_MAX as u64,
                name: "query_memory_max",
            });
        }
        Ok(())
    }
}

/// `keys` and the keys of the scope that lie among the table's messages, ascending.
pub(super) fn with_keys(
    TableChunk { table, expansion }: TableChunk<'_>,
    scope: Scope,
    keys: Vec<Arc<str>>,
) -> Result<Vec<Arc<str>>, Malformed> {
    let (mut keys, mut fields) = (nested::Keys(keys.into_iter().collect()), Vec::new());
    let is_event = scope == Scope::Event;
    for &row in if is_event {
        table.llm_event_rows()
    } else {
        table.llm_attribute_rows()
    } {
        if expansion.is_some_and(|expansion| !expansion.expands(row)) {
            continue;
        }
        fields.clear();
        if is_event {
            table.write_events(row, &mut fields);
            let raw = RawRows {
                rows: &[row],
                offsets: &[0, fields.len() as u32],
                bytes: &fields,
            };
            keys.0.extend(nested::nested_keys(raw, Nested::Events)?);
        } else {
            table.write_llm_attributes(row, &mut fields);
            for pair in otlp::attributes(&fields, span_field::ATTRIBUTES) {
                keys.add(pair?.0);
            }
        }
    }
    Ok(keys.finish())
}
