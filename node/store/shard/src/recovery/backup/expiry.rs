//! Decides which snapshots have expired, and deletes their objects as far as holds and the bucket allow. Every run tries the
//! others again.

use std::time::Duration;

use catalog::RingTime;
use futures::future::join_all;
use seeded_bugs::SeededBug;
use settings::backup::BackupSettings;

use super::index::Index;
use super::{Backup, Snapshot, holds};
use crate::deletion::retention::Safeguards;
use crate::deletion::retention::large_deletions::{LARGE_PART, LATE_AFTER};
use crate::deletion::retention::waits::WaitKey;
use crate::error::Result;

const DELETES_IN_FLIGHT: usize = 16;
/// Later objects are younger, so an immutable bucket would refuse most of them too.
const REFUSALS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Expiry {
    pub(super) objects_deleted: usize,
    /// The bucket's first refusal.
    pub(super) refusal: Option<String>,
    /// See [`super::Registration::oldest_revision`].
    pub(super) oldest_revision: u64,
}

/// The number of the oldest snapshots that have had a successor for `retention` at `unix_nanos`.
///
/// A time in the future, or before that of an earlier snapshot, came from a wrong clock. The next snapshot's counts in its place.
pub(super) fn count(snapshots: &[Snapshot], retention: Duration, unix_nanos: u64) -> usize {
    let (mut latest, mut expired) = (0, 0);
    for (predecessors, snapshot) in snapshots.iter().enumerate() {
        if (latest..=unix_nanos).contains(&snapshot.taken_unix_nanos) {
            latest = snapshot.taken_unix_nanos;
            if Duration::from_nanos(unix_nanos - latest) >= retention {
                expired = predecessors;
            }
        }
    }
    expired
}

/// [`super::Run::expiry_unix_nanos`] for a node. Snapshots that expire together after a gap in time wait as blocks do.
pub fn trusted_expiry_time(
    snapshots: &[Snapshot],
    settings: &BackupSettings,
    safeguards: &Safeguards,
    (now, wall_unix_nanos): (RingTime, u64),
    large_drop_wait: Duration,
) -> Option<u64> {
    if seeded_bugs::is(SeededBug::SnapshotsExpireByWallClock) {
        return Some(wall_unix_nanos);
    }
    if !now.is_trusted || !safeguards.counts_running_time(now) {
        return None;
    }
    let late_after = settings
        .retention
        .duration()
        .saturating_add(LATE_AFTER + settings.interval.duration());
    let late_at = |unix_nanos| count(snapshots, late_after, unix_nanos);
    let is_large = late_at(wall_unix_nanos) * LARGE_PART > snapshots.len();
    let key = WaitKey::of_snapshots();
    let cleared = (safeguards.waits).judge(key, large_drop_wait, wall_unix_nanos, is_large, |at| late_at(at) > 0);
    cleared.filter(|_| safeguards.check(now).is_ok())
}

/// `index` is committed. Without a time to trust, no hold ends and nothing is deleted.
pub(super) async fn run(backup: &Backup, index: &Index, now_unix_nanos: Option<u64>) -> Result<Expiry> {
    let held = match now_unix_nanos {
        Some(now_unix_nanos) => holds::oldest_held(&backup.store, now_unix_nanos).await?,
        None => Some(0),
    };
    let expired = index.expired_objects();
    let free = expired.partition_point(|object| held.is_none_or(|held| object.unneeded_from <= held));
    let data = backup.data();
    let mut expiry = Expiry::default();
    let mut refused = Vec::new();
    for objects in expired[..free].chunks(DELETES_IN_FLIGHT) {
        let outcomes = join_all(objects.iter().map(|object| data.delete(&object.key))).await;
        for (object, outcome) in objects.iter().zip(outcomes) {
            match outcome {
                Ok(()) => expiry.objects_deleted += 1,
                Err(error) if error.is_refusal() => {
                    expiry.refusal.get_or_insert_with(|| error.with_causes());
                    refused.push(object);
                }
                Err(error) => return Err(error),
            }
        }
        if refused.len() >= REFUSALS_MAX {
            break;
        }
    }
    let oldest_left = refused.first().copied().or(expired.get(free));
    expiry.oldest_revision = index.oldest_revision(oldest_left.map(|object| object.unneeded_from));
    Ok(expiry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_a_wrong_clock_neither_stop_nor_hasten_expiry() {
        let expired = |times: &[u64]| {
            let snapshot = |time: &u64| Snapshot {
                taken_unix_nanos: *time,
                ..Snapshot::default()
            };
            count(
                &Vec::from_iter(times.iter().map(snapshot)),
                Duration::from_nanos(10),
                100,
            )
        };
        assert_eq!(expired(&[80, 85, 90, 91, 100]), 2);
        assert_eq!(expired(&[80, 9_000, 9_001, 90, 100]), 3);
        assert_eq!(expired(&[80, 85, 1, 2, 95, 100]), 1);
    }
}
