//! Copies another cluster's blocks under a new cluster's prefix, so that both can run side by side.
//!
//! ```text
//! <source>/catalog, l0/, blocks/ ─► catalog (as [`crate::recovery::rebuild`] reads it) ─► copies below <target> ─► catalog of the copies
//! ```
//! Invariants:
//! - Nothing is written or deleted below the source's prefix. Its cluster may keep running meanwhile.
//! - The returned catalog references only objects that were copied completely.
//! - The target's [`RestoreRecord`] names the objects that the source has lost.
//! - An interrupted restore resumes: an object that exists with its full length is not copied again.
//!
//! The source may merge blocks while they are copied, and delete the old ones hours later. An object deleted for that
//! reason is not lost: the source's catalog is read again and names its replacement. Out of scope: ownership of the
//! target (`datastore::storage::prefix_owner`); the caller owns it already.

mod record;

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::{BlockRecord, Catalog, CatalogView, ObjectRecord};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use model::BlockId;
use object_store::ObjectStoreExt as _;

pub use self::record::RestoreRecord;
use crate::error::{Error, Result};
use crate::recovery::rebuild::{RebuildOptions, Rebuilt, rebuild};
use crate::store::{Store, object_of, transfer};

/// The number of attempts, each rereading the source's catalog, before a missing object counts as an error. Another
/// round is needed only where copying takes longer than the source's `retention.delete_grace`.
pub(crate) const ROUNDS_MAX: usize = 4;
/// The copies are server-side, so they cost this process neither memory nor bandwidth.
const COPIES_IN_FLIGHT: usize = 16;

/// Copies the objects that the catalog of `source` names to `target`. `cluster` owns the source; `new_block_id`
/// generates block ids.
///
/// Errors: those of [`rebuild`] and of the object store. Copied objects stay for the next call. Cancel: the same.
#[boxed::future]
pub async fn restore(
    source: &Store,
    target: &Store,
    cluster: u128,
    options: RebuildOptions,
    new_block_id: &(dyn Fn() -> BlockId + Sync),
) -> Result<Rebuilt> {
    let mut round = 1;
    loop {
        match restore_once(source, target, cluster, options, new_block_id).await {
            Err(error) if error.missing_object().is_some() && round < ROUNDS_MAX => round += 1,
            restored => return restored,
        }
    }
}

async fn restore_once(
    source: &Store,
    target: &Store,
    cluster: u128,
    options: RebuildOptions,
    new_block_id: &(dyn Fn() -> BlockId + Sync),
) -> Result<Rebuilt> {
    let rebuilt = rebuild(source, cluster, options, new_block_id).await?;
    let lost: BTreeSet<&str> = rebuilt.report.lost.iter().map(|key| &**key).collect();
    let view = rebuilt.catalog.view();
    let exists = |object: &Arc<ObjectRecord>| !lost.contains(&*object.path);
    let is_intact = |block: &&Arc<BlockRecord>| view.object(block.object).is_some_and(exists);
    let mut catalog = Catalog::of(view.only(view.blocks().filter(is_intact)));
    let present = transfer::sizes(target).await?;
    let is_absent = |object: &&Arc<ObjectRecord>| present.get(&*object.path) != Some(&object.bytes);
    let absent = Vec::from_iter(catalog.view().objects().filter(is_absent).cloned());
    // The source may have merged away blocks that an earlier attempt has copied. Announced, they are collected as orphans.
    if RestoreRecord::read(target)
        .await?
        .is_some_and(|begun| begun.is_under_way())
    {
        let copied = present.keys().filter_map(|key| object_of(key));
        catalog.absorb(&CatalogView::of_announced(copied))?;
    }
    let mut record = RestoreRecord {
        source: source.path("").to_string(),
        missing: RestoreRecord::losses_of(&rebuilt.report),
        bytes: catalog.view().objects().map(|object| object.bytes).sum(),
        ..RestoreRecord::default()
    };
    record.write(target).await?;
    tracing::info!(objects = absent.len(), there = present.len(), "copying blocks");
    let copies = stream::iter(absent).map(|object| async move {
        let from = source.path(&object.path);
        let copied = source.inner().copy(&from, &target.path(&object.path)).await;
        copied.map_err(Error::store("copy", &from))
    });
    copies.buffer_unordered(COPIES_IN_FLIGHT).try_collect::<()>().await?;
    crate::recovery::backup::incident_files::copy(source, target).await?;
    crate::recovery::backup::saved_files::copy(source, target).await?;

    record.is_finished = true;
    record.write(target).await?;
    Ok(Rebuilt { catalog, ..rebuilt })
}

#[cfg(test)]
mod tests {
    //! Tests that a restored cluster has the source's spans.

    use settings::CompactionSettings;

    use super::*;
    use crate::fixture::{Fixture, HOUR, START, tenant};

    async fn restored(fixture: &Fixture, target: &Store) -> Result<Rebuilt> {
        let names = Arc::clone(&fixture.names);
        restore(&fixture.store, target, 7, RebuildOptions::default(), &|| names.next()).await
    }

    #[tokio::test]
    async fn a_new_cluster_has_the_spans_and_the_old_one_keeps_its_objects() {
        let fixture = Fixture::new();
        let a = tenant("a*");
        fixture.flush(&[(&a, &[(1, 1, START)])]).await;
        fixture.flush(&[(&a, &[(2, 1, START)])]).await;
        fixture.checkpointer().run().await.unwrap();
        fixture.advance(2 * HOUR);
        let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
        compactor
            .merge(compactor.next().unwrap(), compactor.merger())
            .await
            .unwrap();
        fixture.checkpointer().run().await.unwrap();
        fixture.flush(&[(&a, &[(3, 1, START)])]).await;
        let before = fixture.objects();

        let target = Store::new(fixture.inner.clone(), object_store::path::Path::from("our/prefix-2"));
        let rebuilt = restored(&fixture, &target).await.unwrap();
        let ours = |key: &String| !key.starts_with("our/prefix-2/");
        assert_eq!(fixture.objects().into_iter().filter(ours).collect::<Vec<_>>(), before);
        let second = Fixture::at(&fixture, target.clone(), rebuilt.catalog.clone());
        assert_eq!(second.traces(&a).await, fixture.traces(&a).await);
        assert_eq!(rebuilt.report.spans, 3);
        let run = second.collector().run().await.unwrap();
        assert_eq!((run.unknown, run.lost), (0, 0));

        // An interrupted restore resumes and copies only the missing objects.
        let view = rebuilt.catalog.view();
        let one = Arc::clone(&view.objects().next().unwrap().path);
        target.delete(&one).await.unwrap();
        let second = restored(&fixture, &target).await.unwrap();
        assert_eq!(second.catalog.view().block_count(), view.block_count());
        assert!(target.get(&one).await.is_ok());
    }

    #[tokio::test]
    async fn the_copies_of_an_interrupted_restore_are_collected_if_the_source_has_merged_them_since() {
        let fixture = Fixture::new();
        for trace in [1, 2] {
            fixture.flush(&[(&tenant("a"), &[(trace, 1, START)])]).await;
        }
        let target = Store::new(fixture.inner.clone(), object_store::path::Path::from("other"));
        restored(&fixture, &target).await.unwrap();
        let mut record = RestoreRecord::read(&target).await.unwrap().unwrap();
        record.is_finished = false;
        record.write(&target).await.unwrap();
        fixture.advance(2 * HOUR);
        let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
        let merging = compactor.merge(compactor.next().unwrap(), compactor.merger());
        merging.await.unwrap();
        fixture.checkpointer().run().await.unwrap();

        let catalog = restored(&fixture, &target).await.unwrap().catalog;
        let copy = Fixture::at(&fixture, target, catalog);
        copy.advance(48 * HOUR);
        let run = copy.collector().run().await.unwrap();
        assert_eq!((run.unknown, run.orphans_deleted), (0, 2));
    }

    #[tokio::test]
    async fn objects_missing_from_the_source_are_not_restored() {
        let fixture = Fixture::new();
        let a = tenant("a");
        fixture.flush(&[(&a, &[(1, 1, START)])]).await;
        let deleted = fixture.flush(&[(&a, &[(2, 1, START)])]).await[0];
        fixture.checkpointer().run().await.unwrap();
        let view = fixture.view();
        let deleted = &view.object(view.block(deleted).unwrap().object).unwrap().path;
        fixture.store.delete(deleted).await.unwrap();
        let target = Store::new(fixture.inner.clone(), object_store::path::Path::from("other"));
        let rebuilt = restored(&fixture, &target).await.unwrap();
        assert_eq!(rebuilt.report.lost, std::slice::from_ref(deleted));
        assert_eq!(rebuilt.catalog.view().block_count(), 1);
        let record = RestoreRecord::read(&target).await.unwrap().unwrap();
        assert_eq!(record.missing, [format!("{deleted} is missing")]);
    }
}
