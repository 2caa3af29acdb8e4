//! Exponential backoff for blocks whose merge failed, up to a bound that depends on the cause.

use std::collections::HashMap;
use std::time::Duration;

use model::BlockId;

/// The first backoff: about the delay that a busy object store requests.
const BACKOFF_MIN: Duration = Duration::from_secs(30);
/// The longest backoff. A damaged block is retried hourly, in case it was repaired.
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(3_600);
/// The longest backoff after a transient error. An outage fails all merges, and they should resume soon after it ends.
pub(super) const TRANSIENT_BACKOFF_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy)]
struct Delay {
    until: Duration,
    failures: u32,
}

/// The blocks that are excluded from merges until their backoff ends. Times are monotonic.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    blocks: HashMap<BlockId, Delay>,
}

impl Backoff {
    /// The blocks whose backoff has not ended.
    pub(super) fn waiting(&self, now: Duration) -> impl Iterator<Item = BlockId> {
        let waiting = self.blocks.iter().filter(move |(_, delay)| now < delay.until);
        waiting.map(|(id, _)| *id)
    }

    /// Records a failed merge; the block's backoff is at most `longest`.
    pub(super) fn add(&mut self, id: BlockId, longest: Duration, now: Duration) {
        let before = self.blocks.get(&id).map_or(0, |delay| delay.failures);
        let until = now + model::backoff::Backoff::new(BACKOFF_MIN, longest).pause_after(before);
        let failures = before.saturating_add(1);
        self.blocks.insert(id, Delay { until, failures });
    }

    /// Records a merge that failed because this block is damaged.
    pub(super) fn add_damaged(&mut self, id: BlockId, now: Duration) {
        let (until, failures) = (now + BACKOFF_MAX, u32::MAX);
        self.blocks.insert(id, Delay { until, failures });
    }

    /// Drops the entries of blocks that no longer exist.
    pub(super) fn retain(&mut self, exists: impl Fn(BlockId) -> bool) {
        self.blocks.retain(|id, _| exists(*id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Backoff {
        fn contains(&self, id: BlockId, now: Duration) -> bool {
            self.waiting(now).any(|waiting| waiting == id)
        }
    }

    #[test]
    fn the_backoff_doubles_up_to_a_bound() {
        let id = BlockId(1);
        let mut backoff = Backoff::default();
        let mut now = Duration::ZERO;
        for seconds in [30, 60, 120, 240, 480, 960, 1_920, 3_600, 3_600] {
            assert!(!backoff.contains(id, now));
            backoff.add(id, BACKOFF_MAX, now);
            now += Duration::from_secs(seconds);
            assert!(backoff.contains(id, now - Duration::from_nanos(1)));
        }
        backoff.add(id, TRANSIENT_BACKOFF_MAX, now);
        now += TRANSIENT_BACKOFF_MAX;
        assert!(!backoff.contains(id, now));
        backoff.add_damaged(BlockId(2), now);
        backoff.retain(|existing| existing == BlockId(2));
        assert!(backoff.contains(BlockId(2), now) && !backoff.contains(id, Duration::ZERO));
    }
}
