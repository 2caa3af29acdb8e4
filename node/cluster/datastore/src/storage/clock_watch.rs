//! Clock fault detection: compares this machine's clock with the ring's time.
//!
//! Owns [`ClockWatch`], which runs on every node: credentials and queries use the ring's time while the local
//! clock is wrong, and a node with a wrong clock may become the ring's leader, which runs retention. [`Safeguards`]
//! prevents deletion by age meanwhile.
//!
//! Invariant: a ring time that lags proves no fault. It is the time of the ring's last command, so after a shutdown of
//! the whole cluster, or without a leader, it is behind every clock until it advances again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use settings::Period;
use shard::cataloging::catalog_client::CatalogClient;
use shard::deletion::retention::{Safeguard, Safeguards};
use shard::housekeeping::HousekeepingMetrics;
use tokio_util::sync::CancellationToken;

use super::housekeeping::set_notice;
use context::NodeContext;
use process::sleep_unless_stopped;

/// How often the clocks are compared.
const POLL: Duration = Duration::from_secs(10);
/// A healthy ring advances its time at least this often.
const STEP_MAX: Duration = Duration::from_secs(60);
pub(crate) const NOTICE: &str = "clock";

pub(super) struct ClockWatch {
    pub(super) context: NodeContext,
    pub(super) catalog: Arc<dyn CatalogClient>,
    pub(super) safeguards: Arc<Safeguards>,
    pub(super) metrics: Arc<HousekeepingMetrics>,
    pub(super) seen: ObservedRingTime,
}

/// The ring's time as it was last seen.
#[derive(Debug, Default)]
pub(super) struct ObservedRingTime {
    unix_nanos: u64,
    /// When the value was first seen, on the monotonic clock.
    since: Duration,
    /// The ring's time last advanced by about the elapsed time, so it is not being replayed from old entries.
    is_steady: bool,
}

impl ObservedRingTime {
    /// Whether the ring's time is advancing.
    fn is_advancing(&mut self, ring_unix_nanos: u64, monotonic: Duration) -> bool {
        let took = monotonic.saturating_sub(self.since);
        if ring_unix_nanos == self.unix_nanos {
            return self.is_steady && took <= STEP_MAX;
        }
        let is_steady = match ring_unix_nanos.checked_sub(self.unix_nanos) {
            Some(step) => Duration::from_nanos(step).abs_diff(took) <= STEP_MAX,
            // An operator has reset the ring's time.
            None => true,
        };
        *self = Self {
            unix_nanos: ring_unix_nanos,
            since: monotonic,
            is_steady,
        };
        self.is_steady
    }
}

impl ClockWatch {
    pub(super) async fn run(mut self, stop: CancellationToken) {
        loop {
            self.check();
            if !sleep_unless_stopped(POLL, &stop).await {
                return;
            }
        }
    }

    fn check(&mut self) {
        let (clock, now) = (&self.context.clock, self.catalog.now());
        let is_advancing = self.seen.is_advancing(now.unix_nanos, clock.monotonic());
        // The ring's time does not advance between commands or without a leader, so add the time since it last did.
        let elapsed = clock.monotonic().saturating_sub(self.seen.since).as_nanos();
        let ring = now
            .unix_nanos
            .saturating_add(u64::try_from(elapsed).unwrap_or_default());
        // A node without peers has no other clock to compare with.
        let is_far_off = Duration::from_nanos(ring.abs_diff(clock.unix_nanos())) > STEP_MAX
            && self.context.settings.listen.peer.is_some();
        // While the ring has no leader, a correction stays as it is.
        if is_advancing || !is_far_off {
            self.context.cluster_clock.correct(is_far_off.then_some(ring));
        }
        // A ring time ahead of this clock cannot be stale.
        if !is_advancing && now.unix_nanos <= clock.unix_nanos() {
            return;
        }
        let fault = self.safeguards.clock_fault(now);
        self.context.access.correct_clock(fault.is_some().then_some(ring));
        self.metrics
            .has_clock_fault
            .store(fault.is_some().into(), Ordering::Relaxed);
        set_notice(&self.context.notices, NOTICE, fault.and_then(advice));
    }
}

/// Advice for an operator about a clock fault.
fn advice(fault: Safeguard) -> Option<String> {
    match fault {
        Safeguard::ClockJumped { moved } => Some(format!(
            "the clock of this machine was moved by {} while the node ran. The node deletes nothing by age until the \
             clock is corrected; if the clock is right, restart the node",
            roughly(moved)
        )),
        Safeguard::ClockSettling { moved } => Some(format!(
            "the clock of this machine was moved by {} while the node ran, or the machine has slept. The node deletes by age \
             again when the clock has run steadily for retention.large_drop_wait: if it is wrong, correct it before then",
            roughly(moved)
        )),
        Safeguard::ClocksDiffer { by, is_ahead } => Some(format!(
            "the clock of this machine is {} {} the cluster's time, so this node deletes nothing by age. If the clock \
             is wrong, set it; if it is right, `vivace admin reset-clock` corrects the cluster's time",
            roughly(by),
            if is_ahead { "ahead of" } else { "behind" }
        )),
        _ => None,
    }
}

/// Rounds a duration for messages.
fn roughly(time: Duration) -> Period {
    let minutes = time.as_secs().div_ceil(60);
    Period::minutes(if minutes < 48 * 60 {
        minutes
    } else {
        minutes - minutes % (24 * 60)
    })
}

#[cfg(test)]
mod tests {
    //! Tests the clock notice for given machine and ring times.

    use catalog::{Catalog, RingTime};
    use model::{Clock as _, ManualClock};
    use settings::NodeSettings;
    use shard::cataloging::catalog_client::LocalCatalog;

    use super::*;

    const NOW: u64 = 1_700_000_000_000_000_000;
    const SECOND: u64 = 1_000_000_000;
    const HOUR: u64 = 3_600 * SECOND;

    fn seconds(unix_nanos: u64) -> i64 {
        i64::try_from(unix_nanos / SECOND).unwrap()
    }

    struct Machine {
        clock: Arc<ManualClock>,
        ring: Arc<LocalCatalog>,
        watch: ClockWatch,
    }

    fn ring_time(unix_nanos: u64) -> RingTime {
        RingTime {
            unix_nanos,
            is_trusted: true,
        }
    }

    impl Machine {
        /// A machine whose clock reads `own`, in a ring whose last command has the time `ring`.
        fn new(own: u64, ring: u64) -> Self {
            let clock = Arc::new(ManualClock::at(own));
            let ring = Arc::new(LocalCatalog::new(Catalog::default(), ring_time(ring)));
            let watch = ClockWatch {
                context: NodeContext::new(NodeSettings::default(), clock.clone()),
                catalog: ring.clone(),
                safeguards: Arc::new(Safeguards::new(clock.clone(), &NodeSettings::default().retention)),
                metrics: Arc::default(),
                seen: ObservedRingTime::default(),
            };
            Self { clock, ring, watch }
        }

        /// Advances the clock by `seconds`, sets the ring's time to `ring`, and returns the clock notice.
        fn check(&mut self, seconds: u64, ring: u64) -> String {
            self.clock.advance(Duration::from_secs(seconds));
            self.ring.set_now(ring_time(ring));
            self.watch.check();
            let notice = self.watch.context.notices.lines();
            let is_wrong = self.watch.metrics.has_clock_fault.load(Ordering::Relaxed) == 1;
            assert_eq!(is_wrong, !notice.is_empty());
            notice
        }
    }

    #[test]
    fn a_clock_that_is_behind_is_detected_at_once() {
        let mut machine = Machine::new(NOW - HOUR, NOW);
        assert!(machine.check(0, NOW).contains("behind"));
        // Credentials also expire while there is no leader.
        for minutes in 1..4 {
            assert!(machine.check(60, NOW).contains("behind"));
            assert_eq!(
                machine.watch.context.access.now().as_second(),
                seconds(NOW) + 60 * minutes
            );
        }
        machine.clock.jump_to(NOW + 180 * SECOND);
        assert!(machine.check(10, NOW + 190 * SECOND).contains("was moved"));
    }

    #[test]
    fn a_clock_that_is_ahead_is_detected_once_the_rings_time_advances() {
        let mut machine = Machine::new(NOW + HOUR, NOW);
        assert_eq!(machine.check(0, NOW), "");
        assert_eq!(machine.check(10, NOW), "");
        assert!(machine.check(10, NOW + 20 * SECOND).contains("ahead of"));
        // Without a leader the ring's time does not advance.
        assert!(machine.check(3_600, NOW + 20 * SECOND).contains("ahead of"));
    }

    #[test]
    fn a_stale_ring_time_is_not_a_clock_fault() {
        let mut machine = Machine::new(NOW, NOW - 60 * HOUR);
        assert_eq!(machine.check(0, NOW - 60 * HOUR), "");
        // The ring's log is replayed.
        assert_eq!(machine.check(10, NOW - 50 * HOUR), "");
        for seconds in [10, 30, 30] {
            let now = machine.clock.unix_nanos();
            assert_eq!(machine.check(seconds, now), "");
        }
        // The ring has no leader for an hour, then elects one.
        let before = machine.clock.unix_nanos();
        for seconds in [3_600, 10] {
            assert_eq!(machine.check(seconds, before), "");
        }
        let now = machine.clock.unix_nanos();
        assert_eq!(machine.check(10, now), "");
    }
}
