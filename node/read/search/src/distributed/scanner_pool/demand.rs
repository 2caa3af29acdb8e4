//! The signal for autoscaling the pool: the cores that a node's large scans could use.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The time in which the pool should finish the work that waits, and over which its use of CPU is averaged.
const PERIOD: Duration = Duration::from_secs(5);
/// How long a peak is reported. Autoscalers poll every 15 seconds.
const HELD: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Demand {
    /// The CPU time that all running scans are expected to need.
    backlog_nanos: u128,
    /// The recent periods with large scans, oldest first.
    periods: VecDeque<Period>,
}

#[derive(Debug)]
struct Period {
    began: Instant,
    cpu_nanos: u128,
    peak_backlog_nanos: u128,
}

impl Demand {
    /// Records that a query has used `cpu_nanos` more, and that its backlog has changed from `before` to `after`.
    pub(super) fn note(&mut self, now: Instant, cpu_nanos: u64, (before, after): (u64, u64)) {
        self.backlog_nanos = self.backlog_nanos - u128::from(before) + u128::from(after);
        if self.periods.back().is_none_or(|last| last.began + PERIOD <= now) {
            self.forget_old(now);
            self.periods.push_back(Period {
                began: now,
                cpu_nanos: 0,
                peak_backlog_nanos: 0,
            });
        }
        if let Some(last) = self.periods.back_mut() {
            last.cpu_nanos += u128::from(cpu_nanos);
            last.peak_backlog_nanos = last.peak_backlog_nanos.max(self.backlog_nanos);
        }
    }

    pub(super) fn cores_wanted(&mut self, now: Instant) -> f64 {
        self.forget_old(now);
        let peaks = self.periods.iter().map(|one| one.cpu_nanos.max(one.peak_backlog_nanos));
        peaks.fold(self.backlog_nanos, u128::max) as f64 / PERIOD.as_nanos() as f64
    }

    fn forget_old(&mut self, now: Instant) {
        self.periods.retain(|period| period.began + PERIOD + HELD > now);
    }
}
