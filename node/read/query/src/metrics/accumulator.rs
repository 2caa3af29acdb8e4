//! The running sum of a metrics query, to which several threads add chunks.
//!
//! ```text
//! chunk's rows ─► one of a few tallies ─► when it is full, and at the end: buckets by label ─► the sum
//! ```
//! Every row group of a block has the same series and intervals, and with hundreds of series it has only a few rows for each cell.
//! So a tally takes many chunks, and buckets are built once for all of them.
//!
//! Invariants: a chunk that has been added is in a tally or in the sum whenever the locks are free. No thread reads storage or yields
//! its processor while it holds a lock. Tallies are charged to the budget, and are emptied when memory is short.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use model::BlockId;

use super::tally::SeriesTally;
use super::{MetricsPartial, MetricsPlan};
use crate::budget::Budget;
use crate::error::Result;

/// The most memory of one tally, and the share of the query's free memory that all may take.
const TALLY_BYTES_MAX: u64 = 12 << 20;
const MEMORY_SHARE: u64 = 4;

/// A value, and its bytes that are charged to the budget.
#[derive(Default)]
struct Charged<T> {
    value: T,
    held: usize,
}

struct Tallies {
    /// The block of their chunks, if it is kept apart.
    block: Option<BlockId>,
    by_pipeline: Vec<Charged<Option<SeriesTally>>>,
}

/// Sees, and may change, the aggregates of a block that is kept apart. They pass in pieces, on their way to the sum.
pub type BlockHook = Box<dyn Fn(BlockId, &mut MetricsPartial) + Send + Sync>;

/// An accumulator, and a chunk's block if that is to be kept apart.
pub type Target<'a> = (&'a Accumulator, Option<BlockId>);

pub struct Accumulator {
    tallies: Vec<Mutex<Tallies>>,
    sum: Mutex<Charged<MetricsPartial>>,
    /// By pipeline: the hashes of exemplars above this one have lost against chunks that were added before.
    exemplar_hashes_max: Vec<AtomicU64>,
    hook: BlockHook,
    budget: Budget,
}

impl std::fmt::Debug for Accumulator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Accumulator")
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Accumulator {
    /// For `threads` that compute at once.
    pub fn new(plan: &MetricsPlan, threads: usize, budget: &Budget, hook: BlockHook) -> Self {
        let of_thread = |_| {
            Mutex::new(Tallies {
                block: None,
                by_pipeline: plan.legs.iter().map(|_| Charged::default()).collect(),
            })
        };
        Self {
            tallies: (0..threads.max(1)).map(of_thread).collect(),
            sum: Mutex::new(Charged {
                value: MetricsPartial::new(plan),
                held: 0,
            }),
            exemplar_hashes_max: plan.legs.iter().map(|_| AtomicU64::new(u64::MAX)).collect(),
            hook,
            budget: budget.without_pause(),
        }
    }

    /// Adds aggregates, and takes over the `held` bytes that are charged for them.
    pub fn merge(&self, block: Option<BlockId>, mut partial: MetricsPartial, held: usize) -> Result<()> {
        block.inspect(|block| (self.hook)(*block, &mut partial));
        let mut sum = lock(&self.sum);
        let growth = sum.value.merge_counting(partial, self.budget.limits().series_max);
        let (before, now) = (sum.held + held, sum.held.saturating_add_signed(growth));
        self.budget.release(before.saturating_sub(now));
        sum.held = before.min(now);
        self.budget.hold(now - sum.held).map(|()| sum.held = now)
    }

    /// A copy of the sum of all that has been added.
    pub fn so_far(&self) -> Result<MetricsPartial> {
        self.flush_all()?;
        Ok(lock(&self.sum).value.clone())
    }

    /// Takes the sum, and the charge of its bytes.
    pub fn finish(&self) -> Result<(MetricsPartial, usize)> {
        self.flush_all()?;
        let Charged { value, held } = std::mem::take(&mut *lock(&self.sum));
        Ok((value, held))
    }

    /// The greatest hash of an exemplar that may still be shown. A block that is kept apart needs all of its own.
    pub(super) fn exemplar_hash_max(&self, block: Option<BlockId>, leg: usize) -> u64 {
        match block {
            Some(_) => u64::MAX,
            None => self.exemplar_hashes_max[leg].load(Ordering::Relaxed),
        }
    }

    /// Lets `add` count a chunk in a tally of the pipeline `leg`. If it has to begin a new tally, it returns the former one.
    pub(super) fn tally(
        &self,
        block: Option<BlockId>,
        leg: usize,
        add: impl FnOnce(&mut Option<SeriesTally>) -> Option<SeriesTally>,
    ) -> Result<()> {
        let free = || self.tallies.iter().filter_map(|tallies| tallies.try_lock().ok());
        let chosen = free().find(|tallies| tallies.block == block).or_else(|| free().next());
        let mut tallies = chosen.unwrap_or_else(|| lock(&self.tallies[0]));
        if tallies.block != block {
            self.empty(&mut tallies)?;
            tallies.block = block;
        }
        let count = (self.tallies.len() * tallies.by_pipeline.len()) as u64;
        let Charged { value: tally, held } = &mut tallies.by_pipeline[leg];
        self.budget.release(std::mem::take(held));
        self.flush(block, leg, add(tally))?;
        if let Some(tally) = tally {
            self.exemplar_hashes_max[leg].fetch_min(tally.exemplar_hash_max(), Ordering::Relaxed);
        }
        let bytes = tally.as_ref().map_or(0, SeriesTally::held_bytes);
        let fits = bytes as u64 <= TALLY_BYTES_MAX.min(self.budget.memory_free() / MEMORY_SHARE / count);
        if fits && self.budget.hold(bytes).is_ok() {
            *held = bytes;
            return Ok(());
        }
        self.flush(block, leg, tally.take())
    }

    fn flush(&self, block: Option<BlockId>, leg: usize, tally: Option<SeriesTally>) -> Result<()> {
        let Some(tally) = tally else { return Ok(()) };
        let mut legs = vec![Default::default(); leg];
        legs.push(tally.finish(&self.budget)?);
        self.merge(block, MetricsPartial { legs }, 0)
    }

    fn empty(&self, tallies: &mut Tallies) -> Result<()> {
        for (leg, tally) in tallies.by_pipeline.iter_mut().enumerate() {
            self.budget.release(std::mem::take(&mut tally.held));
            self.flush(tallies.block, leg, tally.value.take())?;
        }
        Ok(())
    }

    /// Moves all that has been added through the hook into the sum.
    pub fn flush_all(&self) -> Result<()> {
        self.tallies
            .iter()
            .try_for_each(|tallies| self.empty(&mut lock(tallies)))
    }
}
