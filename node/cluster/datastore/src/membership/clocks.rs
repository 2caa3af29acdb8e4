//! Clock skew tolerance: the ring's leader chooses the ring's time so that one wrong clock has no effect.
//!
//! Owns [`Clocks`]. Every voter periodically sends the leader a command stamped with its own wall clock. The leader
//! records that timestamp and replaces it with one that it chooses itself.
//!
//! Invariants:
//! - The ring's time steps forward only to a time that the clocks of a majority of the voters have reached, however small the step is.
//! - It does not pass a time that the clocks of a majority have not reached.
//! - Between those bounds, or while too few clocks are known, it advances by the elapsed time on the leader's monotonic clock. So a
//!   slow clock does not stop it either.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use consensus::ring::JUMP_NANOS;
use model::{Clock, NodeId};
use parking_lot::Mutex;

/// How long a voter's clock report stays valid. Voters report twice a minute.
const REPORT_VALID_FOR: Duration = Duration::from_secs(300);
/// A report is moved forward by at most this much elapsed time, in case the leader's monotonic clock is fast too.
const REPORT_AGES_FOR: Duration = Duration::from_secs(60);

pub(crate) struct Clocks {
    own: Arc<dyn Clock>,
    /// Each node's reported wall time, and its arrival on our monotonic clock.
    reports: Mutex<BTreeMap<NodeId, (u64, Duration)>>,
    /// This node's last timestamp as the leader, and when it chose it on the monotonic clock.
    last_stamp: Mutex<(u64, Duration)>,
}

impl Clocks {
    pub(crate) fn new(own: Arc<dyn Clock>) -> Self {
        Self {
            own,
            reports: Mutex::default(),
            last_stamp: Mutex::default(),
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

    /// The known clocks of `voters`, the earliest first.
    fn readings(&self, me: NodeId, voters: &BTreeSet<NodeId>) -> Vec<u64> {
        let now = self.own.monotonic();
        let reports = self.reports.lock();
        let reading = |node: &NodeId| {
            if *node == me {
                return Some(self.own.unix_nanos());
            }
            let (unix_nanos, at) = reports.get(node)?;
            let since = now.saturating_sub(*at);
            (since <= REPORT_VALID_FOR).then(|| unix_nanos.saturating_add(nanos(since.min(REPORT_AGES_FOR))))
        };
        let mut readings: Vec<u64> = voters.iter().filter_map(reading).collect();
        readings.sort_unstable();
        readings
    }

    /// The latest time that the clocks of a majority of `voters` have reached; `None` while too few of them are known.
    pub(crate) fn agreed(&self, me: NodeId, voters: &BTreeSet<NodeId>) -> Option<u64> {
        self.readings(me, voters).into_iter().nth_back(voters.len() / 2)
    }

    /// The timestamp that the leader `me` gives a command when the ring's time is `ring_unix_nanos`.
    pub(crate) fn stamp(&self, ring_unix_nanos: u64, me: NodeId, voters: &BTreeSet<NodeId>) -> u64 {
        let mut last_stamp = self.last_stamp.lock();
        let (own, now) = (self.own.unix_nanos(), self.own.monotonic());
        let (last, chosen_at) = *last_stamp;
        // The last stamp may not be applied yet. It no longer counts after another leader's command or a reset.
        let is_current = last
            .checked_sub(ring_unix_nanos)
            .is_some_and(|ahead| ahead <= nanos(REPORT_AGES_FOR));
        let steady = match is_current {
            // The very first timestamp initializes the ring's time.
            _ if ring_unix_nanos == 0 => own,
            true => last.saturating_add(nanos(now.saturating_sub(chosen_at))),
            false => ring_unix_nanos,
        };
        let readings = self.readings(me, voters);
        let reached = readings.iter().nth_back(voters.len() / 2).copied();
        let not_passed = readings.get(voters.len() / 2).copied();
        // The leader's own clock is a bound only while it is the only evidence.
        let stamp = steady.min(not_passed.unwrap_or(own)).max(reached.unwrap_or(0));
        *last_stamp = (stamp.max(ring_unix_nanos), now);
        stamp
    }
}

pub(super) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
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
        clocks.stamp(NOW, NodeId(1), &voters)
    }

    #[test]
    fn one_wrong_clock_does_not_move_the_rings_time() {
        let later = NOW + HOUR / 60;
        for wrong in [
            NOW + YEAR,
            NOW - YEAR,
            NOW + 2 * HOUR,
            NOW + HOUR,
            later + 1,
            0,
            u64::MAX,
        ] {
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
        assert_eq!(stamp(NOW + HOUR, &[], 3), NOW, "a small step needs a majority too");
    }

    /// Node 1 leads for an hour, and its wall clock gains `gain_nanos` every ten seconds. The other clocks have these offsets, and report
    /// twice a minute. Returns the largest lead and the final lag of the ring's time against the true time.
    fn lead_and_lag(start_offset: i64, gain_nanos: i64, others: &[i64], voters: u64) -> (u64, u64) {
        let clock = Arc::new(ManualClock::at(NOW.saturating_add_signed(start_offset)));
        let (clocks, voters) = (Clocks::new(clock.clone()), (1..=voters).map(NodeId).collect());
        let (mut ring, mut now, mut lead) = (NOW, NOW, 0);
        for step in 1..=360 {
            ring = ring.max(clocks.stamp(ring, NodeId(1), &voters));
            lead = lead.max(ring.saturating_sub(now));
            now += HOUR / 360;
            clock.advance(Duration::from_secs(10));
            clock.jump_to(clock.unix_nanos().saturating_add_signed(gain_nanos));
            for (node, offset) in (2..).zip(others).filter(|_| step % 3 == 0) {
                clocks.observe(NodeId(node), now.saturating_add_signed(*offset));
            }
        }
        (lead, now.saturating_sub(ring))
    }

    #[test]
    fn the_ring_keeps_the_true_time_whatever_one_clock_does() {
        const MINUTE: i64 = HOUR.cast_signed() / 60;
        let errors = [
            0,
            1,
            MINUTE / 60,
            9 * MINUTE,
            50 * MINUTE,
            61 * MINUTE,
            YEAR.cast_signed(),
        ];
        for error in errors.into_iter().flat_map(|error| [error, -error]) {
            for (name, (lead, lag)) in [
                ("the leader starts wrong", lead_and_lag(error, 0, &[0, 0], 3)),
                ("the leader steps", lead_and_lag(0, error / 100, &[0, 0], 3)),
                (
                    "the leader starts wrong, and a voter is down",
                    lead_and_lag(error, 0, &[0], 3),
                ),
                (
                    "the leader steps, and a voter is down",
                    lead_and_lag(0, error / 100, &[0], 3),
                ),
                ("a follower is wrong", lead_and_lag(0, 0, &[error, 0], 3)),
                (
                    "a follower is wrong, and a voter is down",
                    lead_and_lag(0, 0, &[error], 3),
                ),
                ("one of two is wrong", lead_and_lag(0, 0, &[error], 2)),
                ("two of five are wrong", lead_and_lag(error, 0, &[error, 0, 0, 0], 5)),
            ] {
                assert!(
                    lead == 0 && lag <= HOUR / 60,
                    "{name} by {error}: lead {lead}, lag {lag}"
                );
            }
        }
    }

    #[test]
    fn clock_reports_advance_with_time_and_expire() {
        let clock = Arc::new(ManualClock::at(NOW));
        let clocks = Clocks::new(clock.clone());
        let voters = [1, 2, 3].map(NodeId).into();
        clocks.observe(NodeId(2), NOW);
        clock.advance(REPORT_AGES_FOR);
        let now = clock.unix_nanos();
        assert_eq!(clocks.agreed(NodeId(1), &voters), Some(now));
        clock.advance(REPORT_VALID_FOR.saturating_sub(REPORT_AGES_FOR));
        assert_eq!(clocks.agreed(NodeId(1), &voters), Some(now));
        clock.advance(Duration::from_nanos(1));
        assert_eq!(clocks.agreed(NodeId(1), &voters), None);
    }
}
