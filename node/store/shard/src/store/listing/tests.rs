//! Tests that no reader of listings is misled by a store that still lists deleted objects.

use std::sync::Arc;
use std::time::Duration;

use catalog::ObjectId;
use futures::FutureExt as _;

use super::*;
use crate::cataloging::catalog_checkpoint::{ROOTS, Root, has_root};
use crate::fixture::{DAY, Fixture, START, tenant};
use crate::recovery::backup::tests::Site;
use crate::recovery::backup::{Backup, Restore};
use crate::recovery::fsck::{Depth, fsck};
use crate::recovery::rebuild::{RebuildOptions, rebuild};
use crate::recovery::repair::tests::Repairing;
use crate::recovery::restore::restore;
use crate::store::claims;

/// A cluster with three flushed traces and a root.
async fn cluster() -> Fixture {
    let fixture = Fixture::new();
    fixture.inner.list_deleted_objects();
    for trace in 1..=3 {
        fixture.flush(&[(&tenant("a"), &[(trace, 1, START)])]).await;
    }
    fixture.checkpointer().run().await.unwrap();
    fixture
}

async fn keys(listing: Listing<'_>) -> Vec<String> {
    listing.map_ok(|(key, _)| key).try_collect().await.unwrap()
}

async fn delete_all(store: &Store) {
    for key in keys(store.list("")).await {
        store.delete(&key).await.unwrap();
    }
}

async fn delete_oldest_block(fixture: &Fixture) -> Arc<str> {
    let key = Arc::clone(&fixture.view().objects().next().unwrap().path);
    fixture.store.delete(&key).await.unwrap();
    key
}

#[tokio::test]
async fn an_emptied_prefix_is_empty() {
    let fixture = cluster().await;
    let store = &fixture.store;
    delete_all(store).await;
    assert_eq!(keys(store.list_unconfirmed("")).await.len(), 4);
    assert_eq!(keys(store.list("")).await, [""; 0]);
    assert_eq!(store.any_key_in(&["l0", "catalog"]).await.unwrap(), None);
    assert!(!has_root(store).await.unwrap());
}

#[tokio::test]
async fn a_root_that_is_replaced_during_the_listing_does_not_hide_its_successor() {
    let fixture = cluster().await;
    let store = fixture.store.clone();
    let former = Root::key(fixture.view().revision());
    *fixture.inner.after_list.lock() = Some(Box::new(move || {
        let replace = async {
            store.upload(&Root::key(99), "root".into()).await.unwrap();
            store.delete(&former).await.unwrap();
        };
        replace.now_or_never().unwrap();
    }));
    assert_eq!(keys(fixture.store.list(ROOTS)).await, [Root::key(99)]);
}

#[tokio::test]
async fn a_deleted_object_is_not_unknown_and_stops_no_deletion() {
    let fixture = cluster().await;
    for _ in 0..100 {
        let key = Store::merged_key(&tenant("a"), ObjectId(fixture.names.next()));
        fixture.store.upload(&key, "expired".into()).await.unwrap();
        fixture.store.delete(&key).await.unwrap();
    }
    fixture.upload(&[(&tenant("a"), &[(4, 1, START)])]).await;
    fixture.advance(2 * DAY);
    let collector = fixture.collector();
    for orphans in [1, 0] {
        let run = collector.run().await.unwrap();
        assert_eq!((run.unknown, run.held, run.orphans_deleted), (0, None, orphans));
    }
}

#[tokio::test]
async fn a_merged_orphan_stays_while_one_of_its_inputs_is_only_listed() {
    let fixture = cluster().await;
    let merged = ObjectId(fixture.names.next());
    fixture.announce(merged).await;
    let key = Store::merged_key(&tenant("a"), merged);
    fixture.store.upload(&key, "the only copy".into()).await.unwrap();
    delete_oldest_block(&fixture).await;
    fixture.advance(2 * DAY);
    let run = fixture.collector().run().await.unwrap();
    assert_eq!((run.lost, run.orphans_deleted), (1, 0));
}

#[tokio::test]
async fn fsck_rebuild_and_restore_report_a_lost_block_and_ignore_a_deleted_orphan() {
    let fixture = cluster().await;
    let lost = delete_oldest_block(&fixture).await;
    let (orphan, _) = fixture.upload(&[(&tenant("a"), &[(4, 1, START)])]).await;
    fixture.store.delete(&orphan.path).await.unwrap();
    for depth in [Depth::Names, Depth::Bytes] {
        let findings = fsck(&fixture.store, 7, depth).await.unwrap();
        let missing = (lost.to_string(), "is listed in the catalog but missing".to_owned());
        assert_eq!((findings.problems, findings.unnamed), (vec![missing], 0));
    }
    let (options, new_id) = (RebuildOptions::default(), || fixture.names.next());
    let target = Store::new(fixture.inner.clone(), "copy".into());
    for rebuilt in [
        rebuild(&fixture.store, 7, options, &new_id).await,
        restore(&fixture.store, &target, 7, options, &new_id).await,
    ] {
        let report = rebuilt.unwrap().report;
        assert_eq!(report.lost, std::slice::from_ref(&lost));
        assert_eq!((report.blocks_since, report.unnamed), (0, 0));
    }
}

#[tokio::test]
async fn a_restore_into_an_emptied_prefix_copies_every_block_again() {
    let fixture = cluster().await;
    let target = Store::new(fixture.inner.clone(), "copy".into());
    for _ in 0..2 {
        let new_id = || fixture.names.next();
        let restored = restore(&fixture.store, &target, 7, RebuildOptions::default(), &new_id).await;
        let copy = Fixture::at(&fixture, target.clone(), restored.unwrap().catalog);
        assert_eq!(copy.traces(&tenant("a")).await, fixture.traces(&tenant("a")).await);
        delete_all(&target).await;
    }
}

#[tokio::test]
async fn a_backup_is_restored_into_the_emptied_bucket_of_its_source() {
    let site = Site::new().await;
    let target = &site.source.store;
    site.source.inner.list_deleted_objects();
    site.snapshot().await;
    let traces = site.traces().await;
    site.flush(3).await;
    delete_all(target).await;
    let restoring = site.backup.restore(Restore {
        number: None,
        target,
        cluster: 8,
        now_unix_nanos: site.source.now(),
        accepts_lost_policies: false,
    });
    let restored = Repairing::new(&site.source, restoring.await.unwrap().catalog, &site.backup);
    assert!(restored.settle().await.restore.unwrap().is_finished);
    assert_eq!(keys(target.list("l0")).await.len(), 2);
    assert_eq!(restored.traces().await, traces);
}

#[tokio::test]
async fn an_emptied_backup_begins_again_and_copies_every_block() {
    let site = Site::new().await;
    site.bucket.list_deleted_objects();
    for _ in 0..5 {
        site.snapshot().await;
    }
    delete_all(&site.backup.store).await;
    assert!(!Backup::is_in(&site.backup.store).await.unwrap());
    delete_all(&site.source.store.below("catalog/backups")).await;
    let completed = site.snapshot().await;
    assert_eq!((completed.snapshot.number, completed.objects_copied), (1, 2));
    assert_eq!(completed.objects_repaired, 0);
}

#[tokio::test]
async fn checkpoints_go_on_beside_deleted_roots() {
    let fixture = cluster().await;
    let checkpointer = fixture.checkpointer();
    for trace in 4..10 {
        fixture.flush(&[(&tenant("a"), &[(trace, 1, START)])]).await;
        checkpointer.run().await.unwrap();
        let newest = Root::key(fixture.view().revision());
        fixture.store.delete(&newest).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_deleted_claims_of_a_deleted_key_block_nobody() {
    let fixture = cluster().await;
    for (claimant, content) in [(9, "first"), (1, "second")] {
        let creating = claims::create_once(&fixture.store, "key", content.into(), claimant);
        let created = tokio::time::timeout(Duration::from_secs(1), creating).await;
        assert_eq!(created.unwrap().unwrap(), content);
        fixture.store.delete("key").await.unwrap();
    }
}
