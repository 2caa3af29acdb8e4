//! The present time for queries: this machine's clock, or the cluster's time while this machine's clock is wrong.
//!
//! A relative range such as "the last hour" must cover the same spans on every node.

use std::sync::Arc;
use std::time::Duration;

use model::Clock;
use parking_lot::RwLock;

pub struct ClusterClock {
    own: Arc<dyn Clock>,
    /// The cluster's time at an instant of the monotonic clock. `None` while the machine's clock is right.
    correction: RwLock<Option<(u64, Duration)>>,
}

impl std::fmt::Debug for ClusterClock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterClock").finish_non_exhaustive()
    }
}

impl ClusterClock {
    pub(crate) fn new(own: Arc<dyn Clock>) -> Self {
        Self {
            own,
            correction: RwLock::default(),
        }
    }

    /// Continues from this time instead of the machine's. `None` returns to the machine's clock.
    pub fn correct(&self, unix_nanos: Option<u64>) {
        *self.correction.write() = unix_nanos.map(|unix_nanos| (unix_nanos, self.own.monotonic()));
    }
}

impl Clock for ClusterClock {
    fn unix_nanos(&self) -> u64 {
        let Some((unix_nanos, at)) = *self.correction.read() else {
            return self.own.unix_nanos();
        };
        let elapsed = self.own.monotonic().saturating_sub(at);
        unix_nanos.saturating_add(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX))
    }

    fn monotonic(&self) -> Duration {
        self.own.monotonic()
    }
}

#[cfg(test)]
mod tests {
    use model::ManualClock;

    use super::*;

    #[test]
    fn a_corrected_clock_runs_on_and_ignores_steps_of_the_machines() {
        let own = Arc::new(ManualClock::at(9_000));
        let clock = ClusterClock::new(own.clone());
        clock.correct(Some(1_000));
        own.advance(Duration::from_nanos(5));
        own.jump_to(70_000);
        assert_eq!(clock.unix_nanos(), 1_005);
        clock.correct(None);
        assert_eq!(clock.unix_nanos(), 70_000);
    }
}
