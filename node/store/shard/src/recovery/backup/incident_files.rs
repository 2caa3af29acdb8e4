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
    let journals = copy_chosen(source, target, INCIDENTS_FOLDER, |key| !key.contains("=archive")).await?;
    Ok(journals + copy_chosen(source, target, INCIDENTS_FOLDER, |key| key.contains("=archive")).await?)
}

/// Copies some files of a folder, and returns their number. A file that is deleted meanwhile is left out.
pub(super) async fn copy_chosen(
    source: &Store,
    target: &Store,
    folder: &str,
    is_chosen: fn(&str) -> bool,
) -> Result<usize> {
    let listed = source.list_unconfirmed(folder).map_ok(|(key, _)| key);
    let mut keys: Vec<String> = listed.try_collect().await?;
    keys.retain(|key| is_chosen(key));
    let copies = stream::iter(keys).map(|key| async move {
        match source.get_optional(&key).await? {
            Some(bytes) => target.upload(&key, bytes).await.map(|_| 1),
            None => Ok(0),
        }
    });
    let counts: Vec<usize> = copies.buffer_unordered(STREAMS).try_collect().await?;
    Ok(counts.iter().sum())
}
