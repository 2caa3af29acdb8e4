//! WAL scrubbing: the log's sealed segments are read again every `wal.scrub_interval`, at `wal.scrub_rate`, to find bit
//! rot while the affected spans are still in memory.
//!
//! Owns [`DamagedLog`], the findings of the latest passes. Consequences of damage:
//! - each location is logged once, counted (`vivace_wal_damaged_places`), and reported at `/status` until a pass finds
//!   it intact or the segment is freed;
//! - every shard that is led here cuts its head ([`DamagedLog::wants_cut`]): memory holds spans that the log may not
//!   replay, and once they are in blocks the segment is freed.
//!
//! The node keeps running: acknowledged spans are served from memory, and entries unreadable after a restart are left
//! to recovery and the other nodes. Out of scope: detecting the damage ([`wal::Scrub`]).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use wal::{DamagedPosition, Scrub, Wal};

use context::NodeContext;
use process::sleep_unless_stopped;

/// Bytes read per step; the scrubber sleeps between steps.
const STEP_BYTES: u64 = 1 << 20;
/// Maximum number of damaged locations to record; there may be more.
const PLACES_MAX: usize = 1000;
const NOTICE: &str = "log";

/// The known corruption in the log.
#[derive(Debug, Default)]
pub(crate) struct DamagedLog {
    places: Mutex<BTreeSet<DamagedPosition>>,
    /// Monotonic time of the last discovery, in nanoseconds; 0: there was none.
    found_at: AtomicU64,
}

impl DamagedLog {
    /// The number of damaged locations.
    pub(crate) fn places(&self) -> usize {
        self.places.lock().len()
    }

    /// Whether spans that have been unflushed since `since` predate the last damage found.
    pub(crate) fn wants_cut(&self, since: Duration) -> bool {
        let found_at = self.found_at.load(Ordering::Relaxed);
        found_at > 0 && since <= Duration::from_nanos(found_at)
    }

    fn found(&self, place: DamagedPosition, now: Duration) {
        {
            let mut places = self.places.lock();
            if places.len() >= PLACES_MAX || !places.insert(place) {
                return;
            }
        }
        let now = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        self.found_at.store(now.max(1), Ordering::Relaxed);
        tracing::error!(
            segment = place.segment,
            offset = place.offset,
            "the log is damaged on disk; flushing the live spans now. Check the disk"
        );
    }

    /// Ends a pass: drops the recorded locations that are not in `found`.
    fn finish_pass(&self, found: &BTreeSet<DamagedPosition>) {
        self.places.lock().retain(|place| found.contains(place));
    }

    fn notice(&self) -> Option<String> {
        let places = self.places.lock();
        let first = places.first()?;
        Some(format!(
            "damaged on disk at {} places, the first in segment {} at offset {}: the live spans are being flushed; if \
             the node restarts before that is done, spans that no other node has are lost. Check the disk",
            places.len(),
            first.segment,
            first.offset
        ))
    }
}

/// Runs until stopped.
pub(crate) async fn run(context: NodeContext, wal: Wal, damaged: Arc<DamagedLog>, stop: CancellationToken) {
    let settings = &context.settings.wal;
    let (interval, rate) = (settings.scrub_interval.duration(), settings.scrub_rate.bytes());
    if interval.is_zero() {
        return;
    }
    let (mut scrub, mut found, mut pause) = (Scrub::default(), BTreeSet::new(), interval);
    while sleep_unless_stopped(pause, &stop).await {
        let (log, mut at) = (wal.clone(), scrub);
        let step = tokio::task::spawn_blocking(move || {
            let step = log.scrub(&mut at, STEP_BYTES as usize);
            (at, step)
        });
        let Ok((at, step)) = step.await else { return };
        scrub = at;
        pause = Duration::from_secs_f64(step.bytes as f64 / rate as f64);
        for place in step.damage {
            damaged.found(place, context.clock.monotonic());
            if found.len() < PLACES_MAX {
                found.insert(place);
            }
        }
        if step.is_over {
            damaged.finish_pass(&found);
            found.clear();
            pause = interval;
        }
        context.notices.set(NOTICE, damaged.notice());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_known_until_a_pass_does_not_find_it() {
        let log = DamagedLog::default();
        assert_eq!(log.notice(), None);
        assert!(!log.wants_cut(Duration::ZERO));
        let at = |offset| DamagedPosition { segment: 7, offset };
        log.found(at(64), Duration::from_secs(5));
        log.found(at(32), Duration::from_secs(9));
        // Finding a known location again does not update the time of discovery.
        log.found(at(64), Duration::from_secs(20));
        assert!(
            log.notice()
                .unwrap()
                .starts_with("damaged on disk at 2 places, the first in segment 7 at offset 32:")
        );
        for (since, expected) in [(8, true), (9, true), (10, false)] {
            assert_eq!(log.wants_cut(Duration::from_secs(since)), expected, "{since}");
        }
        log.finish_pass(&BTreeSet::from([at(64), at(65)]));
        assert_eq!(log.places(), 1);
        log.finish_pass(&BTreeSet::new());
        assert_eq!((log.places(), log.notice()), (0, None));
    }

    #[test]
    fn the_number_of_damaged_places_is_bounded() {
        let log = DamagedLog::default();
        for offset in 0..PLACES_MAX as u32 + 1 {
            assert_eq!(log.places(), offset as usize);
            log.found(DamagedPosition { segment: 1, offset }, Duration::from_secs(1));
        }
        assert_eq!(log.places(), PLACES_MAX);
    }
}
