//! Tracks bursts of lookups, so that cache writes can wait for the end of a short query. They would take a seventh of its CPU.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time without a lookup that ends a burst.
pub(super) const PAUSE: Duration = Duration::from_millis(150);
/// A write waits at most this many times [`PAUSE`].
pub(super) const WAITS_MAX: usize = 10;
/// A longer burst gains little from delayed writes, and would pass their cost on to the next query.
pub(super) const SHORT_LOOKUPS_MAX: u64 = 256;

struct Burst {
    last_lookup: Instant,
    lookups: u64,
}

impl Burst {
    fn is_ongoing(&self) -> bool {
        self.last_lookup.elapsed() < PAUSE
    }
}

#[derive(Default)]
pub(super) struct Bursts {
    latest: Mutex<Option<Burst>>,
}

impl Bursts {
    pub(super) fn count_lookup(&self) {
        let mut latest = self.latest.lock();
        let earlier = latest.take().filter(Burst::is_ongoing).map_or(0, |burst| burst.lookups);
        *latest = Some(Burst {
            last_lookup: Instant::now(),
            lookups: earlier + 1,
        });
    }

    /// Waits until the current burst has ended or has become long.
    pub(super) async fn wait_while_short(&self) {
        let is_short = |burst: &Burst| burst.is_ongoing() && burst.lookups <= SHORT_LOOKUPS_MAX;
        for _ in 0..WAITS_MAX {
            if !self.latest.lock().as_ref().is_some_and(is_short) {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
