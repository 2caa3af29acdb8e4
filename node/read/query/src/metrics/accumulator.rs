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

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::tally::Tally;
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

/// By pipeline.
type Tallies = Vec<Charged<Option<Tally>>>;

pub struct Accumulator {
    tallies: Vec<Mutex<Tallies>>,
    sum: Mutex<Charged<MetricsPartial>>,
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
    pub fn new(plan: &MetricsPlan, threads: usize, budget: &Budget) -> Self {
        let of_thread = |_| Mutex::new(plan.legs.iter().map(|_| Charged::default()).collect());
        Self {
            tallies: (0..threads.max(1)).map(of_thread).collect(),
            sum: Mutex::new(Charged {
                value: MetricsPartial::new(plan),
                held: 0,
            }),
            budget: budget.without_pause(),
        }
    }

    /// Adds aggregates, and takes over the `held` bytes that are charged for them.
    pub fn merge(&self, partial: MetricsPartial, held: usize) -> Result<()> {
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

    /// Lets `add` count a chunk in a tally of the pipeline `leg`. If it has to begin a new tally, it returns the former one.
    pub(super) fn tally(&self, leg: usize, add: impl FnOnce(&mut Option<Tally>) -> Option<Tally>) -> Result<()> {
        let free = self.tallies.iter().find_map(|tallies| tallies.try_lock().ok());
        let mut tallies = free.unwrap_or_else(|| lock(&self.tallies[0]));
        let count = (self.tallies.len() * tallies.len()) as u64;
        let Charged { value: tally, held } = &mut tallies[leg];
        self.budget.release(std::mem::take(held));
        self.flush(leg, add(tally))?;
        let bytes = tally.as_ref().map_or(0, Tally::held_bytes);
        let fits = bytes as u64 <= TALLY_BYTES_MAX.min(self.budget.memory_free() / MEMORY_SHARE / count);
        if fits && self.budget.hold(bytes).is_ok() {
            *held = bytes;
            return Ok(());
        }
        self.flush(leg, tally.take())
    }

    fn flush(&self, leg: usize, tally: Option<Tally>) -> Result<()> {
        let Some(tally) = tally else { return Ok(()) };
        let mut legs = vec![Default::default(); leg];
        legs.push(tally.finish(&self.budget)?);
        self.merge(MetricsPartial { legs }, 0)
    }

    fn flush_all(&self) -> Result<()> {
        for tallies in &self.tallies {
            for (leg, tally) in lock(tallies).iter_mut().enumerate() {
                self.budget.release(std::mem::take(&mut tally.held));
                self.flush(leg, tally.value.take())?;
            }
        }
        Ok(())
    }
}
