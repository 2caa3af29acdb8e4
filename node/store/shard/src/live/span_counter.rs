//! The hook by which span metrics count the spans that this node proposed.
//!
//! Every committed span is counted by one node: the one that proposed its entry. Applying an entry only records its row
//! range in the head. The rows are counted later, by column: when the series are read
//! ([`crate::live::shard_state::Shard::count_spans`]), and at the latest when they leave memory. An entry that does not enter
//! the head, because this node no longer leads or has not replayed the tail yet, is counted as it is applied.

use std::ops::Range;
use std::time::Duration;

use model::TenantId;

use crate::live::head::HeadChunk;

/// Counts the spans of one shard. Calls may come from several threads at once.
pub trait SpanCounter: std::fmt::Debug + Send + Sync {
    /// Whether spans of this tenant are counted. Called once per sub-batch.
    fn is_on(&self, tenant: &TenantId) -> bool;

    /// Counts rows of one table. No row is passed twice.
    fn count(&self, tenant: &TenantId, chunk: &HeadChunk, rows: &[RowsToCount]);

    /// Called when another node leads the shard: the remaining spans of its traces will not arrive here.
    fn on_leadership_lost(&self);
}

/// Rows that are to be counted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowsToCount {
    pub rows: Range<u32>,
    /// The arrival time of the first row, on the monotonic clock.
    pub arrived: Duration,
}

/// Rows that arrive within this time of each other share one arrival time.
const COALESCE_WINDOW: Duration = Duration::from_millis(500);

/// Row ranges that are still to be counted, in order.
#[derive(Debug, Default)]
pub(crate) struct UncountedRows(Vec<RowsToCount>);

impl UncountedRows {
    pub(crate) fn push(&mut self, rows: Range<u32>, arrived: Duration) {
        if rows.is_empty() {
            return;
        }
        match self.0.last_mut() {
            Some(last) if last.rows.end == rows.start && arrived.saturating_sub(last.arrived) < COALESCE_WINDOW => {
                last.rows.end = rows.end;
            }
            _ => self.0.push(RowsToCount { rows, arrived }),
        }
    }

    pub(crate) fn take(&mut self) -> Vec<RowsToCount> {
        std::mem::take(&mut self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_rows_that_arrive_together_are_coalesced() {
        let mut rows = UncountedRows::default();
        let at = Duration::from_millis;
        for (range, arrived) in [(0..3, 0), (3..3, 1), (3..5, 499), (5..6, 500), (9..10, 600)] {
            rows.push(range, at(arrived));
        }
        let pending: Vec<_> = rows
            .take()
            .into_iter()
            .map(|pending| (pending.rows, pending.arrived))
            .collect();
        assert_eq!(pending, [(0..5, at(0)), (5..6, at(500)), (9..10, at(600))]);
        assert!(rows.take().is_empty());
    }
}
