//! The one check of ownership. Nodes, rebuilds, restores, backups and purges all learn the owner of a prefix from [`Records::read`].
//!
//! No single object can be trusted. `owner.json` may be missing, or a late write may have put a former epoch back. The fences
//! are never stale, but a lifecycle rule may have expired the older ones. So the owner is the newest epoch that any of them names.

use std::sync::Arc;

use futures::TryStreamExt as _;
use object_store::path::Path;
use object_store::{ObjectStore, Result};
use object_store_client::folder_move::{FENCES, MARKER};
use seeded_bugs::SeededBug;
use shard::cataloging::catalog_checkpoint::writer_of_newest;
use shard::store::Store;

use super::{Owner, key, of_store, read};

/// An epoch is a time in microseconds, and so is above this. The catalog of a cluster that was never rebuilt stays far below.
const EPOCH_MIN: u64 = 1_000_000_000_000_000;

/// What the objects of a prefix say about its owner.
#[derive(Debug)]
pub(crate) struct Records {
    /// The owner of the newest epoch, even if its rebuild has not got as far as the file. `None` if the prefix is vacant.
    pub(crate) owner: Option<Owner>,
    /// The content of `owner.json`.
    pub(crate) file: Option<Owner>,
    /// Whether the file is missing and a root of the catalog is there.
    pub(super) has_only_root: bool,
}

impl Records {
    /// Reads the records. `confirmed` is the owner that the caller's previous check has found: while the file still names it, only
    /// its own fence can be new, and the check takes two reads and no listing.
    pub(crate) async fn read(objects: &Arc<dyn ObjectStore>, prefix: &Path, confirmed: Option<&Owner>) -> Result<Self> {
        let store = Store::new(Arc::clone(objects), prefix.clone());
        let file = read(&**objects, &key(prefix)).await?;
        let of_catalog = match file {
            Some(_) => None,
            None => by_catalog(&store).await?,
        };
        let has_only_root = of_catalog.is_some();
        let mut owner = match &file {
            Some(file) => Some(file.clone()),
            // An unfinished move into the bucket has a marker in place of the file.
            None => read(&**objects, &store.path(MARKER)).await?.or(of_catalog),
        };
        let is_unchanged = file.as_ref().zip(confirmed).is_some_and(|(file, last)| file.is(last));
        if !is_unchanged {
            owner = by_newest_fence(&store, owner.as_ref()).await?.or(owner);
        }
        let reads_no_fence = is_unchanged && seeded_bugs::is(SeededBug::ReadsNoFence);
        while let Some(former) = owner.as_ref().filter(|_| !reads_no_fence)
            && let Some(next) = successor(&**objects, prefix, former).await?
        {
            owner = Some(next);
        }
        Ok(Self {
            owner,
            file,
            has_only_root,
        })
    }
}

/// The writer of the newest root. The revisions of a rebuilt catalog begin at its epoch.
async fn by_catalog(store: &Store) -> Result<Option<Owner>> {
    let writer = writer_of_newest(store).await.map_err(of_store)?;
    Ok(writer.map(|(cluster, revision)| {
        let epoch = (revision >= EPOCH_MIN).then_some(revision);
        Owner {
            is_epoch_estimated: epoch.is_some(),
            ..Owner::new(cluster, None, epoch)
        }
    }))
}

/// The owner that the newest fence names, if that is a better answer than `known`.
async fn by_newest_fence(store: &Store, known: Option<&Owner>) -> Result<Option<Owner>> {
    let listed = store.list_unconfirmed(FENCES).map_ok(|(key, _)| Owner::fenced_by(&key));
    let listed: Vec<_> = listed.try_collect().await.map_err(of_store)?;
    let mut fenced = Vec::from_iter(listed.into_iter().flatten());
    fenced.retain(|former| {
        known.is_none_or(|known| {
            known.cluster == former.cluster && (known.is_epoch_estimated || known.epoch <= former.epoch)
        })
    });
    fenced.sort_by_key(|former| former.epoch);
    while let Some(former) = fenced.pop() {
        if let Some(next) = successor(&**store.inner(), &store.path(""), &former).await? {
            let is_outdated = known.is_some_and(|known| known.supersedes(&next));
            return Ok((!is_outdated).then_some(next));
        }
    }
    Ok(None)
}

/// The owner that a rebuild has put in the place of `owner`.
pub(super) async fn successor(objects: &dyn ObjectStore, prefix: &Path, owner: &Owner) -> Result<Option<Owner>> {
    let successor = read(objects, &prefix.clone().join(FENCES).join(owner.owner_id())).await?;
    Ok(successor.filter(|successor| successor.epoch > owner.epoch))
}
