//! Tests that a catalog restored from an older copy deletes nothing that only the newer copy knows, and that a catalog
//! resumed after a crash at any step deletes its orphans.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use catalog::{Catalog, DeleteReason};
use model::{BlockId, LogIndex};
use object_store::memory::InMemory;
use object_store::path::Path;
use parking_lot::Mutex;
use settings::CompactionSettings;

use super::*;
use crate::cataloging::catalog_client::LocalCatalog;
use crate::deletion::retention::Retention;
use crate::fixture::faults::Lose;
use crate::fixture::{DAY, Fixture, GROUP, HOUR, START, tenant};
use crate::indexes::trace_index::UNCOVERED_MAX;

/// A snapshot of a node's catalog, log position and bucket.
struct Snapshot {
    catalog: Vec<u8>,
    /// The last index of the node's log.
    log_end: u64,
    bucket: InMemory,
    now: RingTime,
}

impl Snapshot {
    fn catalog(&self) -> Catalog {
        Catalog::decode(&self.catalog).unwrap()
    }
}

/// Runs five flushes, one of which crashes before its commit, a merge with the deletion of its inputs, and a merge
/// whose commit is lost. Returns a snapshot after every catalog change and every upload.
async fn record_history() -> Vec<Snapshot> {
    let fixture = Arc::new(Fixture::new());
    let (snapshots, log_end) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicU64::new(0)));
    let stats = (Arc::downgrade(&fixture), Arc::clone(&snapshots), Arc::clone(&log_end));
    *fixture.catalog.observer.lock() = Some(Box::new(move |catalog: &LocalCatalog| {
        let (fixture, snapshots, log_end) = &stats;
        let Some(fixture) = fixture.upgrade() else { return };
        snapshots.lock().push(Snapshot {
            catalog: catalog.edit(|catalog| catalog.encode()),
            log_end: log_end.load(Ordering::Relaxed),
            bucket: fixture.inner.copy(),
            now: catalog.now(),
        });
    }));
    let uploads = Arc::downgrade(&fixture);
    *fixture.inner.after_put.lock() = Some(Box::new(move |_| {
        if let Some(fixture) = uploads.upgrade() {
            fixture.catalog.notify_observer();
        }
    }));
    let a = tenant("a");
    let flush = async |n: u8| {
        // The cut range is in the log before the block is announced.
        log_end.fetch_add(1, Ordering::Relaxed);
        fixture.flush(&[(&a, &[(n, 1, START)])]).await;
        fixture.advance(HOUR / 4);
    };
    flush(1).await;
    log_end.fetch_add(1, Ordering::Relaxed);
    fixture.upload(&[(&a, &[(2, 1, START)])]).await;
    fixture.flush(&[(&a, &[(2, 1, START)])]).await;
    fixture.advance(2 * HOUR);
    let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
    let merged = compactor
        .merge(compactor.next().unwrap(), compactor.merger())
        .await
        .unwrap();
    assert!(matches!(merged, crate::compaction::Outcome::Merged(_)));
    let retention = fixture.retention();
    fixture.advance(2 * HOUR);
    assert_eq!(retention.run(&|_| Duration::MAX).await.unwrap().objects_deleted, 2);
    flush(3).await;
    flush(4).await;
    fixture.advance(2 * HOUR);
    *fixture.catalog.lose.lock() = Lose::Command;
    assert!(
        compactor
            .merge(compactor.next().unwrap(), compactor.merger())
            .await
            .is_err()
    );
    fixture.advance(2 * HOUR);
    flush(5).await;
    fixture.catalog.observer.lock().take();
    let snapshots = std::mem::take(&mut *snapshots.lock());
    assert!(snapshots.len() > 20, "{}", snapshots.len());
    snapshots
}

fn keys(store: &InMemory) -> BTreeSet<String> {
    use futures::{FutureExt, StreamExt};
    let listed = object_store::ObjectStore::list(store, None).collect::<Vec<_>>();
    let listed = listed.now_or_never().expect("an in-memory listing is ready at once");
    let keys = listed.into_iter().map(|meta| meta.unwrap().location.to_string());
    keys.map(|key| key.strip_prefix("our/prefix/").unwrap().to_owned())
        .collect()
}

/// The bucket's contents and the collector's report after two days with this catalog.
async fn two_days_later(catalog: Catalog, at: &Snapshot) -> (BTreeSet<String>, CollectorRun) {
    let fixture = Fixture::new();
    let bucket = Arc::new(at.bucket.fork());
    let now = RingTime {
        unix_nanos: at.now.unix_nanos + 2 * DAY,
        is_trusted: true,
    };
    fixture.clock.jump_to(now.unix_nanos);
    let catalog: Arc<dyn CatalogClient> = Arc::new(LocalCatalog::new(catalog, now));
    let store = Store::new(Arc::clone(&bucket) as _, Path::from("our/prefix"));
    let collector = Collector {
        store: store.clone(),
        catalog: Arc::clone(&catalog),
        ..fixture.collector()
    };
    let retention = Retention {
        store,
        catalog,
        safeguards: Arc::clone(&collector.safeguards),
        ..fixture.retention()
    };
    let run = collector.run().await.unwrap();
    retention.run(&|_| Duration::MAX).await.unwrap();
    collector.run().await.unwrap();
    (keys(&bucket), run)
}

/// Parses the log range (from, to] from the key of a flushed block.
fn range_of(key: &str) -> Option<(u64, u64)> {
    let name = key.strip_prefix("l0/0-1/")?;
    Some((name[..20].parse().unwrap(), name[21..41].parse().unwrap()))
}

#[tokio::test]
async fn a_restored_older_catalog_deletes_only_data_that_it_still_has() {
    let snapshots = record_history().await;
    let (mut unknown, mut lost, mut pairs) = (0, 0, 0);
    for (end, last) in snapshots.iter().enumerate() {
        let newest = last.catalog();
        let named: BTreeSet<String> = newest.view().object_keys().map(str::to_owned).collect();
        for (begin, copy) in snapshots[..end].iter().enumerate() {
            let restored = copy.catalog();
            let (left, run) = two_days_later(restored.clone(), last).await;
            let watermark = restored.view().watermark(GROUP).unwrap_or(LogIndex(0)).0;
            for key in named.difference(&left) {
                let Some((from, to)) = range_of(key) else {
                    // A catalog that missed the merge must still have all its inputs.
                    let inputs: Vec<_> = restored
                        .view()
                        .objects()
                        .map(|object| object.path.to_string())
                        .collect();
                    assert!(
                        !inputs.is_empty() && inputs.iter().all(|input| left.contains(input)),
                        "{begin} of {end}: deleted {key} although {inputs:?} are missing"
                    );
                    continue;
                };
                assert!(
                    watermark <= from && to <= copy.log_end,
                    "{begin} of {end}: deleted {key}, has ({watermark}, {}] in its log",
                    copy.log_end
                );
            }
            if run.unknown > 0 {
                assert_eq!(left, keys(&last.bucket), "{begin} of {end}: nothing is deleted");
            }
            unknown += u32::from(run.unknown > 0);
            lost += u32::from(run.unknown == 0 && matches!(run.held, Some(Safeguard::Lost { .. })));
            pairs += 1;
        }
    }
    assert!(
        unknown > 50 && lost > 0,
        "of {pairs} pairs {unknown} unknown, {lost} lost"
    );
}

#[tokio::test]
async fn orphans_are_collected_after_a_crash_at_any_step() {
    for (n, snapshot) in record_history().await.iter().enumerate() {
        let catalog = snapshot.catalog();
        let (left, run) = two_days_later(catalog.clone(), snapshot).await;
        assert_eq!((run.unknown, run.lost, run.held), (0, 0, None), "{n}");
        let named: BTreeSet<String> = catalog.view().object_keys().map(str::to_owned).collect();
        assert_eq!(left, named, "{n}");
    }
}

#[tokio::test]
async fn merges_and_indexes_announce_their_uploads() {
    let fixture = Arc::new(Fixture::new());
    let a = tenant("a");
    for n in 0..UNCOVERED_MAX as u8 {
        fixture.flush(&[(&a, &[(n, 1, START)])]).await;
    }
    fixture.advance(2 * HOUR);
    let (weak_fixture, uploads) = (Arc::downgrade(&fixture), Arc::new(Mutex::new(Vec::new())));
    let uploaded = Arc::clone(&uploads);
    *fixture.inner.after_put.lock() = Some(Box::new(move |path| {
        let fixture = weak_fixture.upgrade().expect("the fixture is alive");
        let object = Store::object_of_key(path.as_ref()).expect("a key of ours");
        let folder = path.parts().nth(2).expect("a folder below the prefix");
        uploaded
            .lock()
            .push((folder.as_ref().to_owned(), fixture.view().is_announced(object)));
    }));
    fixture.indexer().run(&a).await.unwrap();
    let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
    compactor
        .merge(compactor.next().unwrap(), compactor.merger())
        .await
        .unwrap();
    let uploads = std::mem::take(&mut *uploads.lock());
    assert_eq!(uploads, [("traces".to_owned(), true), ("blocks".to_owned(), true)]);
}

#[tokio::test]
async fn an_unknown_object_blocks_all_deletions_until_it_is_removed() {
    let fixture = Fixture::new();
    let a = tenant("a");
    let deleted = fixture.flush(&[(&a, &[(1, 1, START)])]).await;
    let reason = DeleteReason::Operator;
    fixture
        .catalog
        .change(Command::Delete { ids: deleted, reason })
        .await
        .unwrap();
    let unknown = Store::merged_key(&a, ObjectId(fixture.names.next()));
    fixture.store.upload(&unknown, "of another copy".into()).await.unwrap();
    let (collector, retention) = (fixture.collector(), fixture.retention());
    let retention = Retention {
        safeguards: Arc::clone(&collector.safeguards),
        ..retention
    };
    let run = collector.run().await.unwrap();
    assert_eq!(
        (run.unknown, run.first_unknown_key.as_deref()),
        (1, Some(unknown.as_str())),
        "an unknown object is reported at any age"
    );
    assert_eq!(fixture.metrics.unknown_objects.load(Ordering::Relaxed), 1);
    fixture.advance(2 * HOUR);
    let run = retention.run(&|_| Duration::MAX).await.unwrap();
    assert_eq!(
        (run.objects_deleted, run.held),
        (0, Some(Safeguard::OlderCopy { unknown: 1 }))
    );
    fixture.advance(30 * DAY);
    assert_eq!(
        collector.run().await.unwrap().held,
        Some(Safeguard::OlderCopy { unknown: 1 })
    );
    assert_eq!(fixture.objects().len(), 2);
    // An operator removes the unknown object.
    fixture.store.delete(&unknown).await.unwrap();
    let run = collector.run().await.unwrap();
    assert_eq!((run.unknown, run.held), (0, None));
    assert_eq!(fixture.metrics.unknown_objects.load(Ordering::Relaxed), 0);
    assert_eq!(retention.run(&|_| Duration::MAX).await.unwrap().objects_deleted, 1);
    // Another node took over maintenance, so the survey is no longer valid.
    collector.safeguards.on_leadership_lost();
    let run = retention.run(&|_| Duration::MAX).await.unwrap();
    assert_eq!(run.held, Some(Safeguard::NotSurveyed));
}

#[tokio::test]
async fn an_upload_concurrent_with_the_listing_is_not_unknown() {
    use futures::FutureExt;
    let fixture = Arc::new(Fixture::new());
    fixture.flush(&[(&tenant("a"), &[(1, 1, START)])]).await;
    let uploader = Arc::clone(&fixture);
    // The hook runs after the first prefix is listed; the object is uploaded under the last prefix.
    *fixture.inner.after_list.lock() = Some(Box::new(move || {
        let object = ObjectId(uploader.names.next());
        uploader.announce(object).now_or_never().unwrap();
        let key = Store::trace_index_key(&tenant("a"), object.0);
        let uploaded = uploader.store.upload(&key, "index".into());
        uploaded.now_or_never().unwrap().unwrap();
    }));
    let run = fixture.collector().run().await.unwrap();
    assert_eq!((run.objects, run.unknown, run.held), (2, 0, None));
}

#[tokio::test]
async fn unknown_objects_beyond_the_recheck_limit_are_counted() {
    for count in [UNKNOWN_MAX - 1, UNKNOWN_MAX, UNKNOWN_MAX + 1] {
        let fixture = Fixture::new();
        for _ in 0..count {
            let key = Store::merged_key(&tenant("a"), ObjectId(fixture.names.next()));
            fixture.store.upload(&key, "x".into()).await.unwrap();
        }
        let run = fixture.collector().run().await.unwrap();
        assert_eq!(run.unknown, count as u64);
    }
}

#[tokio::test]
async fn an_announcement_without_an_object_is_withdrawn() {
    let fixture = Fixture::new();
    fixture
        .announce(ObjectId(BlockId::from_parts(START / 1_000_000, 99)))
        .await;
    let collector = fixture.collector();
    fixture.advance(DAY);
    collector.run().await.unwrap();
    assert_eq!(fixture.view().announced().count(), 1);
    fixture.advance(1_000_000);
    collector.run().await.unwrap();
    assert_eq!(fixture.view().announced().count(), 0);
}
