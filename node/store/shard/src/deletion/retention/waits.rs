//! The waits before large deletions (`retention.large_drop_wait`), by age, by size, by thinning and by erasure. No I/O.
//!
//! A wait gives operators time to notice a mistake, so it counts only *running time*: the monotonic time for which the ring has a
//! leader without a clock fault. `datastore` keeps the [`WaitLog`] in the ring.
//!
//! Invariants:
//! - A stop, a new leader and a clock jump pause a wait. They neither end it nor begin it again; progress that was not stored is
//!   waited again.
//! - A wait clears only the data that would be due without those pauses. Whatever a stop or a jump has added is judged anew, so
//!   a wrong clock cannot use a wait that is nearly over.
//! - A wait belongs to one rule. Another retention, budget or query begins it again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::{Clock, TenantId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

/// The task that deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    Age,
    Budget,
    Thinning,
    Erasure,
}

/// Identifies a large deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaitKey {
    pub cause: Cause,
    /// Of the tenant and the rule, which may name a secret.
    pub digest: u64,
}

impl WaitKey {
    /// `tenant` is `None` for a rule of the whole cluster.
    pub fn new(cause: Cause, tenant: Option<&TenantId>, rule: &str) -> Self {
        let text = format!("{}\0{rule}", tenant.map_or("", TenantId::as_str));
        let digest = XxHash3_64::oneshot(text.as_bytes());
        Self { cause, digest }
    }

    /// The expiry of a backup's snapshots.
    pub fn of_snapshots() -> Self {
        Self::new(Cause::Age, None, "snapshots")
    }
}

/// When a wait began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaitStart {
    /// Ring time.
    pub unix_nanos: u64,
    pub running: Duration,
}

/// The state that outlives a leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WaitLog {
    /// The running time so far. It stands still while nothing waits.
    pub running: Duration,
    pub starts: BTreeMap<WaitKey, WaitStart>,
}

/// All waits. One per node.
pub struct Waits {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// `None` until a new leader has loaded it.
    log: Option<WaitLog>,
    /// The monotonic time up to which the log has counted.
    counted_until: Duration,
    is_paused: bool,
}

impl std::fmt::Debug for Waits {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waits").finish_non_exhaustive()
    }
}

impl Waits {
    /// Begins with an empty log.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let state = Mutex::new(State {
            log: Some(WaitLog::default()),
            counted_until: clock.monotonic(),
            is_paused: false,
        });
        Self { clock, state }
    }

    /// The state, with the running time brought up to date.
    fn state(&self) -> parking_lot::MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let now = self.clock.monotonic();
        let step = now.saturating_sub(std::mem::replace(&mut state.counted_until, now));
        if !state.is_paused
            && let Some(log) = state.log.as_mut().filter(|log| !log.starts.is_empty())
        {
            log.running = log.running.saturating_add(step);
        }
        state
    }

    pub fn log(&self) -> Option<WaitLog> {
        self.state().log.clone()
    }

    /// Continues from a stored log. With `None`, every deletion that may have a wait is held up.
    pub fn load(&self, log: Option<WaitLog>) {
        self.state().log = log;
    }

    pub fn set_paused(&self, is_paused: bool) {
        self.state().is_paused = is_paused;
    }

    pub fn has_begun(&self, key: WaitKey) -> bool {
        self.state()
            .log
            .as_ref()
            .is_some_and(|log| log.starts.contains_key(&key))
    }

    /// Begins, continues or ends the wait of a deletion. Returns the ring time by which to choose the data to delete now; `None`
    /// while the deletion waits.
    ///
    /// `is_large` begins a wait. It then lasts while `is_due_at` finds any of its data at a given ring time, however small their
    /// share has become. The clocks must be trusted.
    pub fn judge(
        &self,
        key: WaitKey,
        length: Duration,
        now_unix_nanos: u64,
        is_large: bool,
        is_due_at: impl FnOnce(u64) -> bool,
    ) -> Option<u64> {
        let mut state = self.state();
        let Some(log) = &mut state.log else {
            let may_have_wait = !length.is_zero() && (is_large || is_due_at(now_unix_nanos));
            return (!may_have_wait).then_some(now_unix_nanos);
        };
        let start = log.starts.remove(&key);
        if length.is_zero() {
            return Some(now_unix_nanos);
        }
        if let Some(start) = start {
            let waited = log.running.saturating_sub(start.running);
            let waited_nanos = u64::try_from(waited.as_nanos()).unwrap_or(u64::MAX);
            let without_pauses = start.unix_nanos.saturating_add(waited_nanos).min(now_unix_nanos);
            if is_due_at(without_pauses) {
                log.starts.insert(key, start);
                return (waited >= length).then_some(without_pauses);
            }
        }
        if is_large {
            let start = WaitStart {
                unix_nanos: now_unix_nanos,
                running: log.running,
            };
            log.starts.insert(key, start);
        }
        (!is_large).then_some(now_unix_nanos)
    }

    /// The ring time at which a wait without a length began, which is now unless it has begun before. `None` until a new leader
    /// has loaded the log.
    pub fn begin(&self, key: WaitKey, now_unix_nanos: u64) -> Option<u64> {
        let mut state = self.state();
        let log = state.log.as_mut()?;
        let start = WaitStart {
            unix_nanos: now_unix_nanos,
            running: log.running,
        };
        Some(log.starts.entry(key).or_insert(start).unix_nanos)
    }

    pub fn end(&self, key: WaitKey) {
        if let Some(log) = &mut self.state().log {
            log.starts.remove(&key);
        }
    }

    /// Ends the waits of `cause` whose tenants or rules are gone.
    pub fn keep_only(&self, cause: Cause, in_effect: impl IntoIterator<Item = WaitKey>) {
        let in_effect = BTreeSet::from_iter(in_effect);
        if let Some(log) = &mut self.state().log {
            log.starts
                .retain(|key, _| key.cause != cause || in_effect.contains(key));
        }
    }
}

#[cfg(test)]
mod tests {
    use model::ManualClock;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);
    const HOUR_NANOS: u64 = 3_600 * 1_000_000_000;

    struct Leader {
        clock: Arc<ManualClock>,
        waits: Waits,
    }

    fn key(rule: &str) -> WaitKey {
        WaitKey::new(Cause::Age, None, rule)
    }

    impl Leader {
        fn at(hour: u64, log: Option<WaitLog>) -> Self {
            let clock = Arc::new(ManualClock::at(hour * HOUR_NANOS));
            let waits = Waits::new(clock.clone());
            waits.load(log);
            Self { clock, waits }
        }

        /// Runs for `hours`, and then judges a large deletion. Returns the hour up to which it is cleared.
        fn after(&self, hours: u32, rule: &str) -> Option<u64> {
            self.clock.advance(hours * HOUR);
            let cleared = self
                .waits
                .judge(key(rule), 24 * HOUR, self.clock.unix_nanos(), true, |_| true);
            cleared.map(|unix_nanos| unix_nanos / HOUR_NANOS)
        }
    }

    #[test]
    fn only_the_hours_of_running_count() {
        let mut log = Some(WaitLog::default());
        for (day, cleared) in [(0, None), (1, None), (4, Some(24))] {
            let leader = Leader::at(24 * day, log);
            assert_eq!((leader.after(0, "3d"), leader.after(8, "3d")), (None, cleared));
            log = leader.waits.log();
        }
    }

    #[test]
    fn a_clock_fault_and_a_jump_pause_a_wait() {
        let leader = Leader::at(0, Some(WaitLog::default()));
        assert_eq!((leader.after(0, "3d"), leader.after(23, "3d")), (None, None));
        leader.waits.set_paused(true);
        assert_eq!(leader.after(100, "3d"), None);
        leader.waits.set_paused(false);
        leader.clock.jump_to(9_000 * HOUR_NANOS);
        assert_eq!((leader.after(0, "3d"), leader.after(1, "3d")), (None, Some(24)));
    }

    #[test]
    fn a_wait_begins_again_for_another_rule_and_after_it_has_ended() {
        let leader = Leader::at(0, Some(WaitLog::default()));
        assert_eq!((leader.after(0, "3d"), leader.after(24, "2d")), (None, None));
        leader.waits.keep_only(Cause::Budget, []);
        assert_eq!(leader.after(0, "3d"), Some(24));
        leader.waits.keep_only(Cause::Age, [key("2d")]);
        assert_eq!((leader.after(24, "3d"), leader.after(0, "2d")), (None, Some(48)));
        assert_eq!(leader.waits.judge(key("2d"), 24 * HOUR, 7, false, |_| false), Some(7));
        assert_eq!(leader.after(0, "2d"), None);
    }

    #[test]
    fn a_leader_without_the_log_deletes_nothing_that_may_wait() {
        let waits = Leader::at(0, None).waits;
        let judge = |is_due| waits.judge(key("3d"), HOUR, 7, false, |_| is_due);
        assert_eq!((judge(true), judge(false)), (None, Some(7)));
    }
}
