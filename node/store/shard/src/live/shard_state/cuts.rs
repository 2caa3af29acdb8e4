//! Cuts a shard's live spans into spooled blocks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use catalog::LogRange;

use super::Shard;
use crate::error::Result;
use crate::live::spool::{self, SpooledBlock};

/// The result of a cut.
#[derive(Debug, Clone)]
pub enum CutOutcome {
    /// Nothing was appended since the last cut.
    Nothing,
    /// The range holds only duplicate batches. It is covered by the next block, or by a catalog command without a
    /// block.
    Empty(LogRange),
    /// A spooled block that awaits upload.
    Built(Arc<SpooledBlock>),
}

impl Shard {
    /// Builds a block now if live memory is full. This happens only when a replay after a restart outruns the flusher;
    /// new spans are refused at ingest earlier.
    ///
    /// After a disk error the build is retried only after further growth, so that not every entry pays for a failing
    /// build. From twice the maximum on, nothing is applied until a build succeeds.
    pub(super) fn spill_if_full(&self) {
        let max = self.options.live_bytes_max;
        if self.head.heap_bytes() < self.spill_at_bytes.load(Ordering::Relaxed) {
            return;
        }
        while let Err(error) = self.build_cut() {
            let live = self.head.heap_bytes();
            tracing::error!(
                error = &error as &dyn std::error::Error,
                shard = %self.group,
                live,
                "live spans fill their memory and cannot become a block"
            );
            if live < max.saturating_mul(2) {
                self.spill_at_bytes
                    .store(live.saturating_add(max / 8 + 1), Ordering::Relaxed);
                return;
            }
            (self.options.wait_for_disk)();
        }
        self.spill_at_bytes.store(max, Ordering::Relaxed);
    }

    /// Cuts the head and builds the block, on this thread.
    ///
    /// Errors leave the spans live; the same cut is built again by the next call.
    pub fn build_cut(&self) -> Result<CutOutcome> {
        let _building = self.building.lock();
        // The cut does this too, but while it blocks appends.
        self.head.catch_up(None);
        let (cut, tail_before) = {
            let mut state = self.state.lock();
            if !self.head.can_be_cut() {
                // Another node's block ends inside the tail, which must first be replayed from that block's end.
                return Ok(CutOutcome::Nothing);
            }
            let tail = std::mem::take(&mut state.tail);
            (self.head.cut(state.cut_end()), tail)
        };
        if tail_before.since.is_none() {
            return Ok(CutOutcome::Nothing);
        }
        if cut.tenants.is_empty() {
            let range = LogRange {
                group: self.group,
                from: cut.from,
                to: cut.to,
            };
            return Ok(CutOutcome::Empty(range));
        }
        match spool::build(
            &self.options.spool_dir,
            self.group,
            &cut,
            (self.options.new_block_id)(),
            &self.options.rules,
        ) {
            Ok(block) => {
                let block = Arc::new(block);
                self.head.spool(Arc::clone(&block));
                Ok(CutOutcome::Built(block))
            }
            Err(error) => {
                let mut state = self.state.lock();
                state.tail.log_bytes += tail_before.log_bytes;
                state.tail.since = tail_before.since.or(state.tail.since);
                Err(error)
            }
        }
    }
}
