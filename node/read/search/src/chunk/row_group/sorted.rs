//! Filtering and counting without materializing a column: rows are classified by a filter's verdict on the distinct
//! values, and start times are read to the second.

use std::sync::Arc;

use block::{Field, RowGroup};
use model::column::{Dict, DictView, FilterBitmaps, FilterOutcome, Seconds};
use query::source::{Chunk as _, ColumnRef, ColumnValues};

use super::{RowGroupChunk, Stored};
use crate::caches::row_groups::{Part as _, SecondsPart};

type Predicate<'a> = &'a dyn Fn(ColumnValues<'_>) -> Vec<FilterOutcome>;

impl RowGroupChunk {
    /// See [`query::source::Chunk::sort_rows`].
    pub(super) fn sorted(
        &self,
        column: &ColumnRef,
        wanted: &[u64],
        predicate: Predicate<'_>,
    ) -> query::Result<Option<FilterBitmaps>> {
        // Durations are filtered by their buckets even if they are cached, because buckets are charged less.
        let is_decoded = match column {
            ColumnRef::Duration => self.columns.lock().contains_key(column),
            _ => self.is_decoded(column),
        };
        if is_decoded {
            return Ok(None);
        }
        let values = |dict: &Dict| predicate(ColumnValues::Values(dict.view()));
        let sort_by = |field, predicate: &dyn Fn(&Dict) -> Vec<FilterOutcome>| {
            self.fetch_fields(&[field], |row_group| row_group.sort_rows_by(field, wanted, predicate))
        };
        match self.stored(column)? {
            Stored::Field(field @ (Field::Name | Field::Service)) => {
                self.with_dictionary(field.ordinal(), |fetched, texts| {
                    let sorted = texts.map(|texts| fetched.sort_rows_with(field.ordinal(), wanted, &values(texts)));
                    sorted.transpose()
                })
            }
            Stored::Field(field @ (Field::Kind | Field::Status)) => sort_by(field, &values),
            Stored::Field(Field::Duration) => {
                let ranges = |dict: &Dict| predicate(ColumnValues::Ranges(&duration_ranges(dict)));
                sort_by(Field::DurationBucket, &ranges)
            }
            Stored::Attribute(_, columns) if columns.len() == 1 && columns[0] != Field::Overflow.ordinal() => {
                self.fetch(&columns, |row_group| row_group.sort_rows(columns[0], wanted, &values))
            }
            Stored::Owner(field, owners) => {
                let verdicts = predicate(ColumnValues::Values(DictView::Values(owners.distinct())));
                let verdict = |id: Option<i64>| {
                    verdicts
                        .get(*owners.codes().get(usize::try_from(id?).ok()?)? as usize)
                        .copied()
                };
                sort_by(field, &|ids| {
                    numbers(ids)
                        .map(|id| verdict(id).unwrap_or(FilterOutcome::No))
                        .collect()
                })
            }
            Stored::Absent => Ok(Some(FilterBitmaps {
                kept: vec![0; self.row_count().div_ceil(64)],
                unsure: Vec::new(),
            })),
            _ => Ok(None),
        }
    }

    /// See [`query::source::Chunk::tops`].
    pub(super) fn sorted_tops(&self) -> query::Result<Option<Vec<u64>>> {
        if self.trees.get().is_some() || !self.block.index().servers_stand_below_clients() {
            return Ok(None);
        }
        let is_top = |distances: &Dict| {
            numbers(distances)
                .map(|distance| {
                    if distance == Some(0) {
                        FilterOutcome::Yes
                    } else {
                        FilterOutcome::No
                    }
                })
                .collect()
        };
        let (field, all) = (Field::ParentDistance, vec![u64::MAX; self.row_count().div_ceil(64)]);
        Ok(self
            .fetch_fields(&[field], |row_group| row_group.sort_rows_by(field, &all, &is_top))?
            .map(|sorted| sorted.kept))
    }

    /// See [`query::source::Chunk::start_seconds`].
    pub(super) fn seconds(&self) -> query::Result<Option<Arc<Seconds>>> {
        if let Some(known) = self.seconds.get() {
            return Ok(known.clone());
        }
        let seconds = match self.cached(SecondsPart)? {
            Some(seconds) => Some(seconds),
            None => {
                let before = self.columns_used();
                let read = self.fetch_fields(&[Field::StartSeconds], RowGroup::start_seconds)?;
                let seconds = read.map(Arc::new);
                if let Some(seconds) = &seconds {
                    self.store_in_cache(SecondsPart, Arc::clone(seconds), before);
                }
                seconds
            }
        };
        if let Some(seconds) = &seconds {
            self.hold(SecondsPart.heap_bytes(seconds))?;
        }
        // If another thread set it first, the value is the same.
        Ok(self.seconds.get_or_init(|| seconds).clone())
    }
}

/// The integers of a dictionary; `None` for a value of another type.
fn numbers(dict: &Dict) -> impl Iterator<Item = Option<i64>> {
    let values = match dict {
        Dict::Values(values) => values.as_slice(),
        Dict::Bytes { .. } => &[],
    };
    values.iter().map(|value| match value {
        Some(model::Value::Int(number)) => Some(*number),
        _ => None,
    })
}

/// First and last duration of each bucket. Negative durations count as zero.
fn duration_ranges(buckets: &Dict) -> Vec<(i64, i64)> {
    let range = |bucket: Option<i64>| {
        let bucket = bucket.and_then(|bucket| u16::try_from(bucket).ok()).unwrap_or(u16::MAX);
        let (first, end) = block::format::duration::bounds(bucket);
        let signed = |nanos: u64| i64::try_from(nanos).unwrap_or(i64::MAX);
        (signed(first), end.map_or(i64::MAX, |end| signed(end) - 1))
    };
    numbers(buckets).map(range).collect()
}
