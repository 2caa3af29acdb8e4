//! Filtering and counting without materializing a column: rows are classified by a filter's verdict on the distinct
//! values, and start times are read to the second.

use std::sync::Arc;

use block::{Field, RowGroup};
use model::Scope;
use model::column::{Dict, Seconds, Sorted, Verdict};
use query::source::{ColumnRef, Distinct};

use super::{RowGroupChunk, resource_of};
use crate::caches::decoded_cache::{Decoded, Part};

type Judge<'a> = &'a dyn Fn(Distinct<'_>) -> Vec<Verdict>;

impl RowGroupChunk {
    /// See [`query::source::Chunk::sort_rows`].
    pub(super) fn sorted(&self, column: &ColumnRef, wanted: &[u64], judge: Judge<'_>) -> query::Result<Option<Sorted>> {
        if self.columns.lock().contains_key(column) || self.is_cached(&Part::Column(column.clone())) {
            return Ok(None);
        }
        let values = |dict: &Dict| judge(Distinct::Values(dict.view()));
        let field = match column {
            ColumnRef::Name => Field::Name,
            ColumnRef::Kind => Field::Kind,
            ColumnRef::Status => Field::Status,
            ColumnRef::Duration => {
                let ranges = |dict: &Dict| judge(Distinct::Ranges(&duration_ranges(dict)));
                return self.fetch_fields(&[Field::DurationBucket], |row_group| {
                    row_group.sort_rows_by(Field::DurationBucket, wanted, &ranges)
                });
            }
            ColumnRef::Attribute(Scope::Span, key) => {
                let columns = RowGroup::attribute_columns(self.block.index(), self.group, key.as_bytes());
                return match columns.as_slice() {
                    [] => Ok(Some(self.no_rows())),
                    [one] if *one != Field::Tail.ordinal() => {
                        self.fetch(&[*one], |row_group| row_group.sort_rows(*one, wanted, &values))
                    }
                    _ => Ok(None),
                };
            }
            ColumnRef::Attribute(scope, key) if self.is_service(*scope, key)? => Field::Service,
            ColumnRef::Attribute(scope @ (Scope::Resource | Scope::Instrumentation), key) => {
                let Some(owners) = self.owner_values(*scope, key)? else {
                    return Ok(Some(self.no_rows()));
                };
                let field = resource_of(*scope);
                let of_resources = values(&owners);
                let of_ids = |ids: &Dict| {
                    let verdict = |id: Option<i64>| of_resources.get(usize::try_from(id?).ok()?).copied();
                    numbers(ids).map(|id| verdict(id).unwrap_or(Verdict::No)).collect()
                };
                return self.fetch_fields(&[field], |row_group| row_group.sort_rows_by(field, wanted, &of_ids));
            }
            _ => return Ok(None),
        };
        self.fetch_fields(&[field], |row_group| row_group.sort_rows_by(field, wanted, &values))
    }

    fn no_rows(&self) -> Sorted {
        use query::source::Chunk as _;
        Sorted {
            kept: vec![0; self.row_count().div_ceil(64)],
            unsure: Vec::new(),
        }
    }

    /// See [`query::source::Chunk::start_seconds`].
    pub(super) fn seconds(&self) -> query::Result<Option<Arc<Seconds>>> {
        if let Some(known) = self.seconds.get() {
            return Ok(known.clone());
        }
        let seconds = match self.cached(&Part::Seconds)? {
            Some(Decoded::Seconds(seconds)) => Some(seconds),
            _ => {
                let before = self.decoded_bytes();
                let read = self.fetch_fields(&[Field::StartSeconds], RowGroup::start_seconds)?;
                let seconds = read.map(Arc::new);
                if let Some(seconds) = &seconds {
                    self.store_in_cache(&Part::Seconds, Decoded::Seconds(Arc::clone(seconds)), before);
                }
                seconds
            }
        };
        if let Some(seconds) = &seconds {
            self.hold(Decoded::Seconds(Arc::clone(seconds)).heap_bytes())?;
        }
        // If another thread set it first, the value is the same.
        Ok(self.seconds.get_or_init(|| seconds).clone())
    }
}

/// A dictionary's numbers.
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
