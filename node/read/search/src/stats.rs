//! Query statistics: what a scan cost, and which data it could not read.

use query::InspectedCounts;
use query::budget::Budget;
use query::reason::{Code, Reason};

use crate::error::{chain, is_unreadable};

/// The cost of a query, and the parts that it could not scan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScanStats {
    /// Spans and traces scanned.
    pub inspected: InspectedCounts,
    /// Bytes read from blocks.
    pub bytes: u64,
    /// Read requests for those bytes.
    pub reads: u64,
    /// Blocks of the tenant inside the window.
    pub blocks: u32,
    /// Total size of those blocks.
    pub block_bytes: u64,
    /// Blocks outside the window that were not scanned.
    pub blocks_outside: u32,
    /// Blocks inside the window that were answered from their summaries.
    pub blocks_summarised: u32,
    /// Blocks whose aggregates were cached. The other figures include the scans that made them.
    pub blocks_cached: u32,
    /// Row groups that were read.
    pub row_groups: u32,
    /// Row groups pruned by their index and filters.
    pub row_groups_skipped: u32,
    /// Chunks that were to be scanned.
    pub jobs: u32,
    /// Chunks that were scanned or skipped.
    pub jobs_done: u32,
    /// Split traces that were joined.
    pub joined: u64,
    /// Peak memory.
    pub memory_bytes: u64,
    /// Empty when the answer is complete.
    pub missing: Vec<Reason>,
}

query::impl_codec! {
    ScanStats {
        inspected, bytes, reads, blocks, block_bytes, blocks_outside, blocks_summarised, blocks_cached, row_groups,
        row_groups_skipped, jobs, jobs_done, joined, memory_bytes, missing
    }
}

impl ScanStats {
    /// Keeps only the progress, in per cent, and the missing data. Under a view the cost would tell whether a foreign span has a
    /// value, because indexes prune by it.
    pub fn hide_cost(&mut self) {
        let done = (100 * u64::from(self.jobs_done)).checked_div(self.jobs.into());
        *self = Self {
            jobs: 100,
            jobs_done: done.map_or(100, |done| done.min(100) as u32),
            missing: std::mem::take(&mut self.missing),
            ..Self::default()
        };
    }

    /// Adds the statistics of another part of the query.
    pub fn add(&mut self, other: ScanStats) {
        self.count(other);
        self.missing.sort();
        self.missing.dedup();
    }

    /// Charges the bytes and spans that another node has read for this query.
    pub(crate) fn charge(&self, budget: &Budget) -> query::Result<()> {
        let count = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        budget.spend_bytes(count(self.bytes))?;
        budget.spend_spans(count(self.inspected.spans))
    }

    /// Reports data that could not be read or reached.
    pub fn note_unavailable(&mut self, reasons: impl IntoIterator<Item = String>) {
        self.missing.extend(reasons.into_iter().map(Reason::unavailable));
    }

    /// Reports unreadable data and returns `None` for it. Errors: every other error of `outcome`.
    pub(crate) fn if_readable<T>(&mut self, outcome: query::Result<T>) -> query::Result<Option<T>> {
        match outcome {
            Err(error) if is_unreadable(&error) => {
                self.note_unavailable([chain(&error)]);
                Ok(None)
            }
            outcome => outcome.map(Some),
        }
    }

    /// Reports the models whose cost the query has needed since the last call, and that have no price. Sorts the reasons.
    pub fn note_unpriced(&mut self, budget: &Budget) {
        let note = |model: &str| Code::Unpriced.because(query::prices::unpriced_note(model));
        self.missing
            .extend(budget.take_unpriced().iter().map(|model| note(model)));
        self.missing.sort();
        self.missing.dedup();
    }

    /// Adds the cost of one job, and leaves [`ScanStats::missing`] unsorted.
    pub(crate) fn count(&mut self, other: ScanStats) {
        self.inspected.add(other.inspected);
        self.bytes += other.bytes;
        self.reads += other.reads;
        self.blocks += other.blocks;
        self.block_bytes += other.block_bytes;
        self.blocks_outside += other.blocks_outside;
        self.blocks_summarised += other.blocks_summarised;
        self.blocks_cached += other.blocks_cached;
        self.row_groups += other.row_groups;
        self.row_groups_skipped += other.row_groups_skipped;
        self.jobs += other.jobs;
        self.jobs_done += other.jobs_done;
        self.joined += other.joined;
        self.memory_bytes = self.memory_bytes.max(other.memory_bytes);
        self.missing.extend(other.missing);
    }
}
