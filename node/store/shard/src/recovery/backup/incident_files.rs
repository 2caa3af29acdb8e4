//! Copies the records of incidents between a cluster and a snapshot. They are small and change, so each snapshot has its own.
//!
//! The crate `incidents` owns their format, and reports a damaged one when a restored cluster reads it.

use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::error::Result;
use crate::store::transfer::STREAMS;
use crate::store::{INCIDENTS_FOLDER, Store};

pub(super) async fn keys(store: &Store) -> Result<Vec<String>> {
    store.list(INCIDENTS_FOLDER).map_ok(|(key, _)| key).try_collect().await
}

/// Returns the number of files. A record moves from a tenant's journal to its archive, so the archives are copied last.
pub(crate) async fn copy(source: &Store, target: &Store) -> Result<usize> {
    let mut copied = 0;
    for are_archives in [false, true] {
        let listed = source.list_unconfirmed(INCIDENTS_FOLDER).map_ok(|(key, _)| key);
        let mut keys: Vec<String> = listed.try_collect().await?;
        keys.retain(|key| key.contains("=archive") == are_archives);
        let copies = stream::iter(keys).map(|key| async move {
            match source.get_optional(&key).await? {
                Some(bytes) => target.upload(&key, bytes).await.map(|_| 1),
                None => Ok(0),
            }
        });
        let counts: Vec<usize> = copies.buffer_unordered(STREAMS).try_collect().await?;
        copied += counts.iter().sum::<usize>();
    }
    Ok(copied)
}
