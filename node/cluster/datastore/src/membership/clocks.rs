//! Clock skew tolerance: the ring's leader chooses the ring's time so that one wrong clock has no effect.
//!
//! Owns [`Clocks`]. Every voter periodically sends the leader a command stamped with its own wall clock. The leader
//! records that timestamp and replaces it with one that it chooses itself.
//!
//! Invariants: the ring's time follows the leader's clock while the two are close. Otherwise it advances only to a time
//! that a majority of the voters' clocks have reached, and therefore at least one correct clock. It does not advance
//! while too few clocks are known.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use consensus::ring::JUMP_NANOS;
use model::{Clock, NodeId};
use parking_lot::Mutex;

/// How long a voter's clock report stays valid. Voters report twice a minute.
const REPORT_VALID_FOR: Duration = Duration::from_secs(300);

pub(crate) struct Clocks {
    own: Arc<dyn Clock>,
    /// Each node's reported wall time, and its arrival on our monotonic clock.
    reports: Mutex<BTreeMap<NodeId, (u64, Duration)>>,
}

impl Clocks {
    pub(crate) fn new(own: Arc<dyn Clock>) -> Self {
        Self {
            own,
            reports: Mutex::default(),
        }
    }

    /// This node's clock.
    pub(crate) fn own(&self) -> &dyn Clock {
        &*self.own
    }

    /// Records another node's current wall time.
    pub(crate) fn observe(&self, node: NodeId, unix_nanos: u64) {
        let now = self.own.monotonic();
        let mut reports = self.reports.lock();
        reports.retain(|_, (_, at)| now.saturating_sub(*at) <= REPORT_VALID_FOR);
        reports.insert(node, (unix_nanos, now));
    }

    /// The latest time that the clocks of a majority of `voters` have reached; `None` while too few of them are known.
    pub(crate) fn agreed(&self, me: NodeId, voters: &BTreeSet<NodeId>) -> Option<u64> {
        let now = self.own.monotonic();
        let reports = self.reports.lock();
        let reading = |node: &NodeId| {
            if *node == me {
                return Some(self.own.unix_nanos());
            }
            let (unix_nanos, at) = reports.get(node)?;
            let since = now.saturating_sub(*at);
            let since_nanos = u64::try_from(since.as_nanos()).unwrap_or(u64::MAX);
            (since <= REPORT_VALID_FOR).then(|| unix_nanos.saturating_add(since_nanos))
        };
        let mut readings: Vec<u64> = voters.iter().filter_map(reading).collect();
        readings.sort_unstable_by(|a, b| b.cmp(a));
        readings.get(voters.len() / 2).copied()
    }

    /// The leader's timestamp for a command when the ring's time is `ring_unix_nanos`.
    pub(crate) fn stamp(&self, ring_unix_nanos: u64, agreed: impl FnOnce() -> Option<u64>) -> u64 {
        let own = self.own.unix_nanos();
        // The very first timestamp initializes the ring's time.
        if ring_unix_nanos == 0 || are_close(own, ring_unix_nanos) {
            return own;
        }
        agreed().unwrap_or(ring_unix_nanos)
    }
}

/// Whether two clock readings are within the skew that the ring tolerates.
pub(crate) fn are_close(a_unix_nanos: u64, b_unix_nanos: u64) -> bool {
    a_unix_nanos.abs_diff(b_unix_nanos) <= JUMP_NANOS
}

#[cfg(test)]
mod tests {
    //! Tests the ring's next timestamp for given voter clocks.

    use model::ManualClock;

    use super::*;

    const HOUR: u64 = JUMP_NANOS;
    const YEAR: u64 = 365 * 24 * HOUR;
    const NOW: u64 = 50 * YEAR;

    /// The timestamp that node 1 chooses as leader, given the clock reports `others`. The ring's time is `NOW`.
    fn stamp(own: u64, others: &[(u64, u64)], voters: u64) -> u64 {
        let clocks = Clocks::new(Arc::new(ManualClock::at(own)));
        for (node, reading) in others {
            clocks.observe(NodeId(*node), *reading);
        }
        let voters = (1..=voters).map(NodeId).collect();
        clocks.stamp(NOW, || clocks.agreed(NodeId(1), &voters))
    }

    #[test]
    fn one_wrong_clock_does_not_move_the_rings_time() {
        let later = NOW + HOUR / 60;
        for wrong in [NOW + YEAR, NOW - YEAR, NOW + 2 * HOUR, 0, u64::MAX] {
            assert_eq!(
                stamp(later, &[(2, wrong), (3, later)], 3),
                later,
                "a follower's clock: {wrong}"
            );
            assert_eq!(
                stamp(wrong, &[(2, later), (3, later)], 3),
                later,
                "the leader's clock: {wrong}"
            );
            let not_beyond = stamp(wrong, &[(2, later)], 3);
            assert!(
                not_beyond <= later,
                "one of three voters has not reported: {not_beyond}"
            );
        }
        let five = [(2, NOW + YEAR), (3, later), (4, later), (5, later)];
        assert_eq!(stamp(NOW + YEAR, &five, 5), later, "two of five");
    }

    #[test]
    fn after_long_downtime_time_advances_once_a_majority_agrees() {
        let later = NOW + 100 * HOUR;
        assert_eq!(stamp(later, &[], 1), later, "single voter");
        assert_eq!(stamp(later, &[], 3), NOW, "no other voter has reported yet");
        assert_eq!(stamp(later, &[(4, later)], 3), NOW, "a non-voter does not count");
        assert_eq!(stamp(later, &[(3, later + 5)], 3), later);
        assert_eq!(stamp(NOW + HOUR, &[], 3), NOW + HOUR, "a small step needs no majority");
    }

    #[test]
    fn clock_reports_advance_with_time_and_expire() {
        let clock = Arc::new(ManualClock::at(NOW));
        let clocks = Clocks::new(clock.clone());
        let voters = [1, 2, 3].map(NodeId).into();
        clocks.observe(NodeId(2), NOW);
        clock.advance(REPORT_VALID_FOR);
        let now = clock.unix_nanos();
        assert_eq!(clocks.agreed(NodeId(1), &voters), Some(now));
        clock.advance(Duration::from_nanos(1));
        assert_eq!(clocks.agreed(NodeId(1), &voters), None);
    }
}
