//! Holds: leases on the objects of a snapshot, for the time of a restore.
//!
//! A hold is an empty object, `backup-holds/<snapshot>-<holder>-<renewed>`. Each renewal has a new name, which an immutable
//! bucket accepts too. A restore writes its hold and then checks the index, and a run commits the index and then lists the holds.
//! So either the restore finds its snapshot gone, or the run finds the hold.

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;

use super::Backup;
use crate::error::Result;
use crate::store::Store;

const FOLDER: &str = "backup-holds";
/// A hold ends this long after its renewal. It allows for lost renewals, and for the difference of two machines' clocks.
const VALIDITY: Duration = Duration::from_secs(3_600);
const NANOS_PER_SECOND: u64 = 1_000_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hold {
    pub snapshot: u64,
    /// The id of the cluster or command that restores.
    pub holder: u128,
}

/// One file of a hold.
struct Renewal {
    key: String,
    hold: Hold,
    unix_seconds: u64,
}

impl Hold {
    /// The time between two renewals.
    pub const RENEWAL: Duration = Duration::from_secs(600);

    /// Begins or extends the hold. A restore with read-only keys goes on without one.
    pub async fn renew(self, backup: &Backup, now_unix_nanos: u64) {
        let Self { snapshot, holder } = self;
        let key = format!(
            "{FOLDER}/{snapshot}-{holder:032x}-{}",
            now_unix_nanos / NANOS_PER_SECOND
        );
        if let Err(error) = backup.store.upload(&key, Bytes::new()).await {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(
                error,
                "cannot hold snapshot-{snapshot}, so it may expire during its restore"
            );
        }
    }

    /// Ends the hold early, if the backup allows that.
    pub async fn release(self, backup: &Backup) {
        let renewals = renewals(&backup.store).await.unwrap_or_default();
        remove(&backup.store, renewals.iter().filter(|renewal| renewal.hold == self)).await;
    }
}

impl Renewal {
    fn of(key: String) -> Option<Self> {
        let mut parts = key.strip_prefix(FOLDER)?.strip_prefix('/')?.split('-');
        let hold = Hold {
            snapshot: parts.next()?.parse().ok()?,
            holder: u128::from_str_radix(parts.next()?, 16).ok()?,
        };
        let unix_seconds = parts.next()?.parse().ok()?;
        Some(Self {
            key,
            hold,
            unix_seconds,
        })
    }
}

async fn renewals(store: &Store) -> Result<Vec<Renewal>> {
    let listed = store.list(FOLDER).map_ok(|(key, _)| Renewal::of(key));
    let renewals: Vec<_> = listed.try_collect().await?;
    Ok(renewals.into_iter().flatten().collect())
}

/// Stops at the first refusal: the files that are left have no effect once they are old.
async fn remove(store: &Store, renewals: impl Iterator<Item = &Renewal>) {
    for key in Vec::from_iter(renewals.map(|renewal| renewal.key.as_str())) {
        if store.delete(key).await.is_err() {
            break;
        }
    }
}

/// The oldest snapshot that is held. Removes the files of holds that have ended.
pub(super) async fn oldest_held(store: &Store, now_unix_nanos: u64) -> Result<Option<u64>> {
    // A hold from the far future, by a wrong clock, must not stop all deletions.
    let age = |renewal: &Renewal| Duration::from_secs(renewal.unix_seconds.abs_diff(now_unix_nanos / NANOS_PER_SECOND));
    let (valid, mut ended): (Vec<_>, Vec<_>) =
        (renewals(store).await?.into_iter()).partition(|renewal| age(renewal) < VALIDITY);
    ended.sort_by_key(|renewal| renewal.unix_seconds);
    remove(store, ended.iter()).await;
    Ok(valid.iter().map(|renewal| renewal.hold.snapshot).min())
}
