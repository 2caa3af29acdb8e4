//! Early termination of a search over a long range: it goes newest first, and ends with the matches that its budget allows.
//!
//! Scanning stops at half of each limit, and joining at three quarters. The rest is left for the jobs under way and for reading
//! the results.

use std::time::Duration;

use parking_lot::Mutex;
use query::budget::Budget;
use query::reason::Reason;
use tokio::time::Instant;

use crate::snapshot::rfc3339;

pub(super) struct Cutoff {
    budget: Budget,
    started: Instant,
    time_max: Duration,
    /// The latest start of a trace that was not searched, and the limit that was reached.
    unsearched: Mutex<Option<(u64, &'static str)>>,
}

impl Cutoff {
    pub(super) fn new(budget: &Budget, time_max: Duration) -> Self {
        Self {
            budget: budget.clone(),
            started: Instant::now(),
            time_max,
            unsearched: Mutex::default(),
        }
    }

    /// Whether to leave out work on traces that start at or before `latest_start`. If so, the note will say it.
    pub(super) fn leaves_out(&self, latest_start: u64, is_join: bool) -> bool {
        let (quarters, limits) = (if is_join { 3 } else { 2 }, self.budget.scan_limits());
        let limit = if self.budget.bytes_spent() > limits.bytes_max / 4 * quarters {
            "query_bytes_max"
        } else if self.budget.spans_spent() > limits.spans_max / 4 * quarters {
            "query_spans_max"
        } else if self.started.elapsed() > self.time_max / 4 * quarters as u32 {
            "its time limit"
        } else {
            return false;
        };
        let mut unsearched = self.unsearched.lock();
        *unsearched = (*unsearched).max(Some((latest_start, limit)));
        true
    }

    /// The reason that marks the answer as partial.
    pub(super) fn note(&self) -> Option<Reason> {
        let (until, limit) = (*self.unsearched.lock())?;
        let until = rfc3339(until);
        Some(Reason::limit(format!(
            "searched back to {until} and stopped short of {limit}: end the range there for older traces"
        )))
    }
}
