//! The grace period of a shortened retention: the former one still applies for `retention.large_drop_wait`. Pure.
//!
//! The ring records the last retention of the defaults, and of each tenant that differs from them ([`super::policies`]).
//!
//! Invariants:
//! - Retention deletes by the *next* records, so a change that is not recorded yet has its whole grace period ahead.
//! - A restart, a new leader and a rebuild neither end a grace period nor begin it again. Another shortening does begin it again.
//! - A grace period begins by the later of ring time and the wall clock, and ends by the earlier.
//! - A jump of ring time, as after a stop of the cluster, pauses a grace period: its start moves by as much. So do a rebuild and a
//!   restore. No grace period ends during a fault of the clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use admin_protocol::ShortenedRetention;
use consensus::ring::RingClock;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use settings::policy::Scope;
use settings::{LimitSettings, Period};

/// The progress of a grace period is recorded in steps of this length. A stop loses the last one.
pub(super) const PROGRESS_NANOS: u64 = 300 * 1_000_000_000;

/// The recorded retention of one scope.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct RecordedRetention {
    pub(super) current: Period,
    pub(super) grace: Option<Grace>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Grace {
    pub(super) former: Period,
    pub(super) since_unix_nanos: u64,
    /// A recent time at which the cluster ran. 0 in a record without this field.
    #[serde(default)]
    running_unix_nanos: u64,
}

impl Grace {
    /// Leaves out the time from the last recorded progress to a later jump.
    fn advanced(self, timing: Timing) -> Self {
        let now = timing.latest_unix_nanos();
        let recorded = self.running_unix_nanos.max(self.since_unix_nanos);
        let resumed = recorded.max(timing.ring.jumped_to_unix_nanos.unwrap_or(0));
        let running = match timing.ring.unix_nanos >= resumed.saturating_add(PROGRESS_NANOS) {
            true => timing.ring.unix_nanos,
            false => resumed,
        };
        Self {
            former: self.former,
            // A time in the future came from a wrong clock.
            since_unix_nanos: (self.since_unix_nanos + (resumed - recorded)).min(now),
            running_unix_nanos: running.min(now),
        }
    }
}

/// The clocks by which grace periods run, and their length.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    pub(super) ring: RingClock,
    pub(super) wall_unix_nanos: u64,
    pub(super) has_clock_fault: bool,
    pub(super) wait: Duration,
}

impl Timing {
    fn latest_unix_nanos(self) -> u64 {
        self.ring.unix_nanos.max(self.wall_unix_nanos)
    }

    fn has_ended(self, grace: Grace) -> bool {
        let earliest = self.ring.unix_nanos.min(self.wall_unix_nanos);
        let elapsed = Duration::from_nanos(earliest.saturating_sub(grace.since_unix_nanos));
        self.ring.is_trusted() && !self.has_clock_fault && elapsed >= self.wait
    }
}

impl RecordedRetention {
    pub(super) fn settled(current: Period) -> Self {
        Self { current, grace: None }
    }

    /// The record for a new ring, whose time has not jumped. The time since the last recorded progress does not count.
    pub(super) fn resumed_at(mut self, unix_nanos: u64) -> Self {
        if let Some(grace) = &mut self.grace {
            let elapsed = grace.running_unix_nanos.saturating_sub(grace.since_unix_nanos);
            (grace.since_unix_nanos, grace.running_unix_nanos) = (unix_nanos.saturating_sub(elapsed), unix_nanos);
        }
        self
    }

    /// The running grace period of a scope with this record.
    pub(super) fn shortened(self, scope: &Scope, wait: Period) -> Option<ShortenedRetention> {
        let grace = self.grace?;
        let end = Duration::from_nanos(grace.since_unix_nanos).saturating_add(wait.duration());
        Some(ShortenedRetention {
            tenant: scope.clone(),
            former: grace.former,
            current: self.current,
            until: Timestamp::from_second(i64::try_from(end.as_secs()).ok()?).ok()?,
        })
    }

    /// The retention by which blocks expire.
    pub(super) fn enforced(self) -> Period {
        self.grace.map_or(self.current, |grace| grace.former)
    }

    fn changed_to(mut self, current: Period, timing: Timing) -> Self {
        let now = timing.latest_unix_nanos();
        self.grace = self.grace.map(|grace| grace.advanced(timing));
        self.grace.take_if(|grace| timing.has_ended(*grace));
        let former = self.enforced();
        let begun = Grace {
            former,
            since_unix_nanos: now,
            running_unix_nanos: now,
        };
        let running = self.grace.filter(|_| current >= self.current);
        let has_grace = former > current && !timing.wait.is_zero();
        let grace = has_grace.then_some(running.unwrap_or(begun));
        Self { current, grace }
    }
}

/// A tenant without a record has that of the defaults.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Retentions(pub(super) BTreeMap<Scope, RecordedRetention>);

impl Retentions {
    /// `None` until the defaults have a record.
    pub(super) fn of(&self, scope: &Scope) -> Option<RecordedRetention> {
        self.0.get(scope).or_else(|| self.0.get(&None)).copied()
    }

    /// The record that succeeds that of one scope under the limits in effect.
    pub(super) fn next_of(&self, scope: &Scope, limits: &LimitSettings, timing: Timing) -> RecordedRetention {
        let own = scope.as_ref().and_then(|tenant| limits.tenants.get(tenant)?.retention);
        let current = own.unwrap_or(limits.defaults.retention);
        match self.of(scope) {
            Some(recorded) => recorded.changed_to(current, timing),
            None => RecordedRetention::settled(current),
        }
    }

    /// The same for all scopes.
    pub(super) fn next(&self, limits: &LimitSettings, timing: Timing) -> Self {
        let defaults = self.next_of(&None, limits, timing);
        let mut next = BTreeMap::from([(None, defaults)]);
        let tenants: BTreeSet<&String> = limits.tenants.keys().chain(self.0.keys().flatten()).collect();
        for tenant in tenants {
            let scope = Some(tenant.clone());
            let record = self.next_of(&scope, limits, timing);
            if record != defaults {
                next.insert(scope, record);
            }
        }
        Self(next)
    }
}

#[cfg(test)]
mod tests {
    use settings::LimitsPatch;

    use super::*;

    const HOUR_NANOS: u64 = 3_600 * 1_000_000_000;

    fn at(hour: u64) -> Timing {
        Timing {
            ring: RingClock {
                unix_nanos: hour * HOUR_NANOS,
                jumped_to_unix_nanos: None,
            },
            wall_unix_nanos: hour * HOUR_NANOS,
            has_clock_fault: false,
            wait: Duration::from_nanos(24 * HOUR_NANOS),
        }
    }

    /// Each step is a time, the default retention, the tenant's own or "", and the one that is then enforced for it.
    fn check(steps: &[(Timing, &str, &str, &str)]) -> Retentions {
        let mut records = Retentions::default();
        for step @ (timing, default, own, enforced) in steps {
            let mut limits = LimitSettings::default();
            limits.defaults.retention = default.parse().unwrap();
            let patch = LimitsPatch {
                retention: own.parse().ok(),
                ..LimitsPatch::default()
            };
            limits.tenants.insert("shop".to_owned(), patch);
            records = records.next(&limits, *timing);
            let record = records.of(&Some("shop".to_owned())).unwrap();
            assert_eq!(record.enforced(), enforced.parse().unwrap(), "{step:?}");
            assert_eq!(records.next(&limits, *timing), records, "{step:?}");
        }
        records
    }

    #[test]
    fn a_shortened_retention_applies_after_the_wait() {
        let records = check(&[
            (at(0), "14d", "90d", "90d"),
            (at(1), "14d", "", "90d"),
            (at(24), "14d", "", "90d"),
            (at(25), "14d", "", "14d"),
        ]);
        assert_eq!(records.0.len(), 1, "a tenant with the defaults needs no record");
    }

    #[test]
    fn an_inherited_retention_has_a_grace_period_too() {
        check(&[(at(0), "7d", "", "7d"), (at(1), "1h", "", "7d")]);
        check(&[(at(0), "7d", "", "7d"), (at(1), "7d", "6d", "7d")]);
    }

    #[test]
    fn each_shortening_gets_the_whole_wait() {
        check(&[
            (at(0), "90d", "", "90d"),
            (at(1), "30d", "", "90d"),
            (at(20), "3d", "", "90d"),
            (at(43), "30d", "", "90d"),
            (at(44), "30d", "", "30d"),
            (at(45), "3d", "", "30d"),
            (at(46), "30d", "", "30d"),
            (at(68), "3d", "", "30d"),
            (at(91), "3d", "", "30d"),
        ]);
    }

    #[test]
    fn the_shortest_retention_has_a_grace_period_too() {
        check(&[
            (at(0), "7d", "365d", "365d"),
            (at(1), "7d", "1h", "365d"),
            (at(24), "7d", "60m", "365d"),
            (at(25), "7d", "1h", "1h"),
        ]);
    }

    #[test]
    fn a_wait_of_zero_applies_at_once() {
        let mut no_wait = at(1);
        no_wait.wait = Duration::ZERO;
        check(&[(at(0), "7d", "", "7d"), (no_wait, "2d", "", "2d")]);
    }

    #[test]
    fn one_wrong_clock_does_not_shorten_the_wait() {
        let ring_behind = |hour| Timing {
            ring: at(0).ring,
            ..at(hour)
        };
        check(&[
            (at(0), "7d", "", "7d"),
            (ring_behind(100), "2d", "", "7d"),
            (ring_behind(900), "2d", "", "7d"),
            (at(123), "2d", "", "7d"),
            (at(124), "2d", "", "2d"),
        ]);
    }

    fn after_jump_to(jump_hour: u64, hour: u64) -> Timing {
        let mut timing = at(hour);
        timing.ring.jumped_to_unix_nanos = Some(jump_hour * HOUR_NANOS);
        timing
    }

    #[test]
    fn a_stop_or_a_jump_pauses_the_wait() {
        check(&[
            (at(0), "7d", "", "7d"),
            (at(1), "2d", "", "7d"),
            (at(9), "2d", "", "7d"),
            (after_jump_to(900, 900), "2d", "", "7d"),
            (after_jump_to(900, 915), "2d", "", "7d"),
            (after_jump_to(900, 916), "2d", "", "2d"),
        ]);
    }

    #[test]
    fn a_rebuild_and_a_clock_fault_pause_the_wait() {
        let records = check(&[
            (at(0), "7d", "", "7d"),
            (at(1), "2d", "", "7d"),
            (at(9), "2d", "", "7d"),
        ]);
        let rebuilt = records.of(&None).unwrap().resumed_at(900 * HOUR_NANOS);
        let faulty = Timing {
            has_clock_fault: true,
            ..at(916)
        };
        let enforced = [at(915), at(916), faulty].map(|timing| rebuilt.changed_to(Period::days(2), timing).enforced());
        assert_eq!(enforced, [7, 2, 7].map(Period::days));
    }

    #[test]
    fn a_clock_that_was_reset_begins_the_wait_again() {
        check(&[
            (at(0), "7d", "", "7d"),
            (at(1), "2d", "", "7d"),
            (after_jump_to(900, 902), "2d", "", "7d"),
            (after_jump_to(4, 4), "2d", "", "7d"),
            (after_jump_to(4, 27), "2d", "", "7d"),
            (after_jump_to(4, 28), "2d", "", "2d"),
        ]);
    }
}
