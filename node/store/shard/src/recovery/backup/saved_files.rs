//! Copies saved queries and archived traces between a cluster and a snapshot. Their size is limited, so each snapshot has its own.
//!
//! `datastore::saved` owns their format.

use futures::TryStreamExt as _;

use super::incident_files::copy_chosen;
use crate::error::Result;
use crate::store::{SAVED_FOLDER, SAVED_INDEX, Store};

pub(super) async fn count(store: &Store) -> Result<usize> {
    Ok(store.list(SAVED_FOLDER).try_collect::<Vec<_>>().await?.len())
}

/// Returns the number of files. A trace is uploaded before an index names it, so the indexes are copied first.
pub(crate) async fn copy(source: &Store, target: &Store) -> Result<usize> {
    let indexes = copy_chosen(source, target, SAVED_FOLDER, |key| key.ends_with(SAVED_INDEX)).await?;
    if indexes == 0 {
        return Ok(0);
    }
    Ok(indexes + copy_chosen(source, target, SAVED_FOLDER, |key| !key.ends_with(SAVED_INDEX)).await?)
}
