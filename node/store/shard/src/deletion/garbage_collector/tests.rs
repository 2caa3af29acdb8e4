//! Tests that orphans are deleted and nothing else is, whatever a listing returns.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use catalog::{DeleteReason, GroupKey, LogRange};
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{BlockId, Generation, LogIndex, ShardId, TenantId};
use object_store::path::Path;
use proptest::prelude::*;
use settings::Period;

use super::*;
use crate::Kind;
use crate::fixture::faults::{Lose, Refuse};
use crate::fixture::{DAY, Fixture, HOUR, SECOND, START, tenant};
use crate::store::incomplete_uploads::{IncompleteUpload, Uploads};

const MILLI: u64 = 1_000_000;

#[test]
fn only_keys_in_our_exact_format_are_recognised() {
    let object = ObjectId(BlockId::from_parts(START / MILLI, 77));
    let range = LogRange {
        group: GroupKey {
            shard: ShardId(3),
            generation: Generation(12),
        },
        from: LogIndex(0),
        to: LogIndex(u64::MAX),
    };
    let tenant = TenantId::new("a*b").unwrap();
    let ours = [
        Store::flushed_key(range, object),
        Store::merged_key(&tenant, object),
        Store::trace_index_key(&tenant, object.0),
    ];
    for key in &ours {
        assert_eq!(object_of(key), Some(object), "{key}");
    }
    let id = object.0.to_string();
    let from_to = "00000000000000000001-00000000000000000002";
    for foreign in [
        format!("blocks/a/{}.parquet", id.to_uppercase()),
        format!("blocks/a/old-{id}.parquet"),
        format!("blocks/a/{id}.index"),
        format!("blocks/a/b/{id}.parquet"),
        format!("blocks/{id}.parquet"),
        format!("traces/a/{id}.parquet"),
        format!("traces/a/{id}"),
        format!("backup/a/{id}.parquet"),
        format!("l0/3-12/{id}.parquet"),
        format!("l0/3-12/1-2-{id}.parquet"),
        format!("l0/03-12/{from_to}-{id}.parquet"),
        format!("l0/3/{from_to}-{id}.parquet"),
        format!("l0/3-12/{from_to}_{id}.parquet"),
        "blocks/a/00000000-0000-4000-8000-000000000000.parquet".to_owned(),
        "blocks/a/00000000-0000-0000-0000-000000000000.parquet".to_owned(),
        "blocks/readme.txt".to_owned(),
        String::new(),
    ] {
        assert_eq!(object_of(&foreign), None, "{foreign}");
    }
}

proptest! {
    #[test]
    fn parsing_arbitrary_keys_never_panics(key in "(l0|blocks|traces)?/?[-0-9a-fé./]{0,60}(.parquet|.index)?") {
        let _ = object_of(&key);
    }
}

/// Announces and uploads an object without adding it to the catalog.
async fn orphan(fixture: &Fixture, of: &str) -> String {
    let object = ObjectId(fixture.names.next());
    fixture.announce(object).await;
    let key = Store::merged_key(&tenant(of), object);
    fixture.store.upload(&key, "orphan".into()).await.unwrap();
    key
}

#[tokio::test]
async fn an_orphan_is_deleted_once_it_is_old_enough() {
    let fixture = Fixture::new();
    // This tenant's key segment is percent-encoded, and the store encodes it again.
    orphan(&fixture, "a*(b)").await;
    let collector = fixture.collector();
    fixture.advance(DAY);
    assert_eq!(collector.run().await.unwrap().orphans_deleted, 0);
    fixture.advance(MILLI);
    let run = collector.run().await.unwrap();
    assert_eq!((run.objects, run.orphans_deleted, run.foreign), (1, 1, 0));
    assert!(fixture.objects().is_empty());
    assert_eq!(fixture.metrics.orphans_deleted.load(Ordering::Relaxed), 1);
}

/// A fake list of incomplete uploads, which can be made to fail.
#[derive(Debug, Default)]
struct FakeUploads {
    uploads: parking_lot::Mutex<Vec<IncompleteUpload>>,
    is_refused: std::sync::atomic::AtomicBool,
}

impl Uploads for FakeUploads {
    fn unfinished<'a>(&'a self, below: &'a Path) -> BoxFuture<'a, object_store::Result<Vec<IncompleteUpload>>> {
        assert_eq!(below.as_ref(), "our/prefix");
        let result = match self.is_refused.load(Ordering::Relaxed) {
            true => Err(object_store::Error::NotImplemented {
                operation: "list".to_owned(),
                implementer: "it".to_owned(),
            }),
            false => Ok(self.uploads.lock().clone()),
        };
        futures::future::ready(result).boxed()
    }

    fn abort_upload<'a>(&'a self, upload: &'a IncompleteUpload) -> BoxFuture<'a, object_store::Result<()>> {
        self.uploads.lock().retain(|incomplete| incomplete != upload);
        futures::future::ready(Ok(())).boxed()
    }
}

#[tokio::test]
async fn an_old_incomplete_upload_is_aborted() {
    let fixture = Fixture::new();
    let incomplete = Arc::new(FakeUploads::default());
    let upload = |key: &str| IncompleteUpload {
        path: fixture.store.path(key),
        id: key.to_owned(),
        begun_unix_nanos: fixture.now(),
    };
    let ours = upload(&Store::merged_key(&tenant("a*(b)"), ObjectId(fixture.names.next())));
    let foreign = upload("backup/other.parquet");
    *incomplete.uploads.lock() = vec![ours, foreign.clone()];
    let mut collector = fixture.collector();
    collector.store = collector.store.with_uploads(Some(incomplete.clone()));
    fixture.advance(DAY);
    assert_eq!(collector.run().await.unwrap().uploads_aborted, 0);
    fixture.advance(MILLI);
    incomplete.is_refused.store(true, Ordering::Relaxed);
    assert_eq!(
        collector.run().await.unwrap().uploads_aborted,
        0,
        "a failed listing of uploads does not fail the run"
    );
    incomplete.is_refused.store(false, Ordering::Relaxed);
    assert_eq!(collector.run().await.unwrap().uploads_aborted, 1);
    assert_eq!(*incomplete.uploads.lock(), [foreign]);
}

#[tokio::test]
async fn a_run_deletes_up_to_a_bound() {
    for (drops_max, expected) in [(2, 2), (3, 3), (4, 3)] {
        let fixture = Fixture::new();
        for of in ["a", "b", "c"] {
            orphan(&fixture, of).await;
        }
        fixture.advance(2 * DAY);
        let mut collector = fixture.collector();
        collector.settings.drops_per_run_max = drops_max;
        let run = collector.run().await.unwrap();
        assert_eq!((run.objects, run.orphans_deleted), (3, expected));
        assert_eq!(collector.run().await.unwrap().orphans_deleted, 3 - expected);
    }
}

#[tokio::test]
async fn no_setting_makes_the_collector_race_a_slow_upload() {
    let fixture = Fixture::new();
    let mut collector = fixture.collector();
    collector.settings.orphan_age = Period::minutes(1);
    let a = tenant("a");
    let uploaded = fixture.upload(&[(&a, &[(1, 1, START)])]).await;
    fixture.advance(NAME_AGE_MAX_NANOS);
    assert_eq!(collector.run().await.unwrap().orphans_deleted, 0);
    fixture.commit(uploaded).await.unwrap();
    let late = fixture.upload(&[(&a, &[(2, 1, START)])]).await;
    fixture.advance(NAME_AGE_MAX_NANOS + NAME_MARGIN_NANOS + MILLI);
    assert_eq!(collector.run().await.unwrap().orphans_deleted, 1);
    assert_eq!(
        fixture.commit(late).await.unwrap_err().kind(),
        Kind::Fenced,
        "the catalog refuses the collected object"
    );
    assert_eq!(fixture.traces(&a).await.len(), 1);
}

#[tokio::test]
async fn objects_in_the_catalog_are_kept() {
    let fixture = Fixture::new();
    let a = tenant("a");
    fixture.flush(&[(&a, &[(1, 1, START)])]).await;
    let deleted = fixture.flush(&[(&a, &[(2, 1, START)])]).await;
    let reason = DeleteReason::Operator;
    fixture
        .catalog
        .change(Command::Delete { ids: deleted, reason })
        .await
        .unwrap();
    fixture.advance(30 * DAY);
    assert_eq!(fixture.collector().run().await.unwrap().orphans_deleted, 0);
    assert_eq!(
        fixture.objects().len(),
        2,
        "one object is live, the other pending deletion"
    );
}

#[tokio::test]
async fn foreign_objects_are_counted_and_never_touched() {
    let fixture = Fixture::new();
    let foreign = ["l0/notes.txt", "blocks/a/mine.parquet", "traces/x/y/z"];
    for key in foreign.iter().chain(&["cluster.json"]) {
        fixture.store.upload(key, "theirs".into()).await.unwrap();
    }
    orphan(&fixture, "a").await;
    fixture.advance(300 * DAY);
    let run = fixture.collector().run().await.unwrap();
    assert_eq!((run.foreign, run.orphans_deleted), (3, 1));
    assert_eq!(fixture.metrics.foreign_objects.load(Ordering::Relaxed), 3);
    assert_eq!(fixture.objects().len(), 4);
}

#[tokio::test]
async fn an_object_committed_during_the_listing_is_kept() {
    let fixture = Arc::new(Fixture::new());
    let a = tenant("a");
    let uploaded = fixture.upload(&[(&a, &[(1, 1, START)])]).await;
    // The collector trusts the time, but the node that adds the block does not yet.
    fixture.advance(2 * DAY);
    let now = fixture.catalog.now();
    let committer = Arc::clone(&fixture);
    *fixture.inner.after_list.lock() = Some(Box::new(move || {
        let distrust = RingTime {
            is_trusted: false,
            ..now
        };
        committer.catalog.inner.set_now(distrust);
        committer.commit(uploaded).now_or_never().unwrap().unwrap();
        committer.catalog.inner.set_now(now);
    }));
    assert_eq!(fixture.collector().run().await.unwrap().orphans_deleted, 0);
    assert_eq!(fixture.traces(&a).await.len(), 1);
}

#[tokio::test]
async fn a_node_with_a_stale_view_deletes_no_committed_object() {
    let fixture = Fixture::new();
    let a = tenant("a");
    let stale = fixture.view();
    fixture.flush(&[(&a, &[(1, 1, START)])]).await;
    fixture.advance(2 * DAY);
    *fixture.catalog.stale.lock() = Some(Arc::clone(&stale));
    assert_eq!(fixture.collector().run().await.unwrap().orphans_deleted, 0);
    assert_eq!(fixture.traces(&a).await.len(), 1);
    // A node that cannot reach the ring deletes nothing either.
    orphan(&fixture, "a").await;
    fixture.advance(2 * DAY);
    *fixture.catalog.stale.lock() = Some(stale);
    *fixture.catalog.lose.lock() = Lose::Command;
    assert_eq!(fixture.collector().run().await.unwrap_err().kind(), Kind::Unavailable);
    assert_eq!(fixture.objects().len(), 2);
}

#[tokio::test]
async fn a_view_that_lacks_any_number_of_objects_is_not_taken_for_an_older_copy() {
    let fixture = Fixture::new();
    let stale = fixture.view();
    for _ in 0..=UNKNOWN_MAX {
        orphan(&fixture, "a").await;
    }
    *fixture.catalog.stale.lock() = Some(stale);
    let run = fixture.collector().run().await.unwrap();
    assert_eq!((run.objects, run.unknown, run.held), (UNKNOWN_MAX as u64 + 1, 0, None));
}

#[tokio::test]
async fn a_store_error_fails_the_run_without_deletions() {
    let fixture = Fixture::new();
    orphan(&fixture, "a").await;
    fixture.advance(2 * DAY);
    let collector = fixture.collector();
    for refuse in [Refuse::Lists, Refuse::Deletes] {
        *fixture.inner.refuse.lock() = refuse;
        assert_eq!(collector.run().await.unwrap_err().kind(), Kind::Unavailable);
        assert_eq!(fixture.objects().len(), 1);
    }
    assert_eq!(
        *fixture.inner.deletes.lock(),
        1,
        "the partial results of a failed listing cause no deletion"
    );
    assert_eq!(fixture.metrics.runs_failed.load(Ordering::Relaxed), 2);
    *fixture.inner.refuse.lock() = Refuse::Nothing;
    assert_eq!(collector.run().await.unwrap().orphans_deleted, 1);
}

#[tokio::test]
async fn safeguards_hold_before_and_during_a_run() {
    let fixture = Arc::new(Fixture::new());
    orphan(&fixture, "a").await;
    fixture.advance(2 * DAY);
    let collector = fixture.collector();
    let now = fixture.catalog.now();
    let distrust = RingTime {
        is_trusted: false,
        ..now
    };
    fixture.catalog.inner.set_now(distrust);
    assert_eq!(collector.run().await.unwrap().held, Some(Safeguard::TimeUntrusted));
    fixture.catalog.inner.set_now(now);
    let jumping = Arc::clone(&fixture);
    *fixture.inner.after_list.lock() = Some(Box::new(move || jumping.clock.jump_to(START + 10 * 365 * DAY)));
    assert!(matches!(
        collector.run().await.unwrap().held,
        Some(Safeguard::ClockJumped { .. })
    ));
    assert_eq!(fixture.objects().len(), 1);
    assert_eq!(fixture.metrics.runs_held.load(Ordering::Relaxed), 2);
    fixture.clock.jump_to(now.unix_nanos + HOUR + SECOND);
    assert!(
        collector.run().await.unwrap().held.is_some(),
        "a corrected clock has to settle"
    );
}
