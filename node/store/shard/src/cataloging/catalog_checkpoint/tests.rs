//! Tests the round trip of a catalog checkpoint, and the deletions that it holds back.

use std::time::Duration;

use catalog::{Command, DeleteReason, ObjectId};
use settings::CompactionSettings;

use super::*;
use crate::deletion::retention::Retention;
use crate::fixture::faults::{Lose, Refuse};
use crate::fixture::{DAY, Fixture, HOUR, START, tenant};

/// The checkpoint that a rebuild would start from.
async fn newest(fixture: &Fixture) -> NewestCheckpoint {
    read_newest(&fixture.store, 7).await.unwrap().unwrap()
}

/// The check that retention makes before deleting an object.
pub(crate) fn dropped(checkpointer: &CatalogCheckpointer) -> Arc<dyn Fn(ObjectId) -> bool + Send + Sync> {
    let copy = Arc::clone(&checkpointer.copy);
    Arc::new(move |object| copy.has_dropped(object))
}

fn manifests(fixture: &Fixture) -> Vec<String> {
    let mut keys = fixture.objects();
    keys.retain(|key| key.contains("/manifests/"));
    keys
}

#[tokio::test]
async fn a_checkpoint_round_trips() {
    let fixture = Fixture::new();
    let (a, b) = (tenant("a*"), tenant("b"));
    for day in 0..5 {
        let start = START + day * DAY;
        fixture.flush(&[(&a, &[(1, 1, start)]), (&b, &[(2, 1, start)])]).await;
        fixture.advance(DAY);
    }
    let checkpointer = fixture.checkpointer();
    assert_eq!(checkpointer.run().await.unwrap(), Outcome::Written { manifests: 8 });
    let kept = newest(&fixture).await;
    assert_eq!(kept.root.manifests.len(), 8, "four older days of two tenants");
    assert_eq!(kept.root.recent.view().block_count(), 2);
    let view = fixture.view();
    assert_eq!(kept.root.recent.view().revision(), view.revision());
    let rest = |view: &CatalogView| {
        let watermarks: Vec<_> = view.watermarks().collect();
        let pending: Vec<_> = view.pending().cloned().collect();
        (watermarks, pending, view.announced().collect::<Vec<_>>())
    };
    assert_eq!(rest(kept.catalog.view()), rest(&view));
    let blocks = |view: &CatalogView| -> Vec<_> { view.blocks().map(|record| (**record).clone()).collect() };
    assert_eq!(blocks(kept.catalog.view()), blocks(&view));
    assert!(
        view.objects()
            .all(|object| kept.catalog.view().object(object.id) == Some(object))
    );
    assert_eq!(checkpointer.run().await.unwrap(), Outcome::Unchanged);
    // A later run writes only new data, and the next leader's checkpointer finds that root.
    fixture.flush(&[(&a, &[(3, 1, START + 5 * DAY)])]).await;
    let next = fixture.checkpointer();
    assert_eq!(checkpointer.run().await.unwrap(), Outcome::Written { manifests: 0 });
    assert_eq!(next.run().await.unwrap(), Outcome::Unchanged);
}

#[tokio::test]
async fn an_older_catalog_never_overwrites_a_newer_checkpoint() {
    let fixture = Fixture::new();
    let a = tenant("a");
    fixture.flush(&[(&a, &[(1, 1, START)])]).await;
    let older = fixture.view();
    fixture.flush(&[(&a, &[(2, 1, START)])]).await;
    let checkpointer = fixture.checkpointer();
    checkpointer.run().await.unwrap();
    let revision = fixture.view().revision();
    let other = Fixture::with(&fixture, Catalog::of((*older).clone()));
    assert_eq!(other.checkpointer().run().await.unwrap(), Outcome::Newer { revision });
    // The same revision, reached by different changes.
    let deleted = other.view().blocks_of(&a).map(|record| record.id).collect();
    let reason = DeleteReason::Operator;
    other
        .catalog
        .inner
        .change(Command::Delete { ids: deleted, reason })
        .await
        .unwrap();
    while other.view().revision() < revision {
        other.announce(ObjectId(other.names.next())).await;
    }
    assert_eq!(other.checkpointer().run().await.unwrap(), Outcome::Newer { revision });
    assert_eq!(newest(&fixture).await.catalog.view().block_count(), 2);
}

#[tokio::test]
async fn a_deposed_leader_does_not_take_the_root_of_its_successor_for_a_newer_copy() {
    let fixture = Fixture::new();
    let a = tenant("a");
    let stale = fixture.view();
    fixture.flush(&[(&a, &[(1, 1, START)])]).await;
    fixture.checkpointer().run().await.unwrap();
    let deposed = async || {
        *fixture.catalog.stale.lock() = Some(Arc::clone(&stale));
        fixture.checkpointer().run().await.map_err(|error| error.kind())
    };
    assert_eq!(deposed().await, Ok(Outcome::Unchanged));
    *fixture.catalog.lose.lock() = Lose::Command;
    assert_eq!(deposed().await, Err(crate::Kind::Unavailable), "cut off from the ring");
    *fixture.catalog.stale.lock() = None;
    fixture.flush(&[(&a, &[(2, 1, START)])]).await;
    assert_eq!(deposed().await, Ok(Outcome::Written { manifests: 0 }));
    assert_eq!(newest(&fixture).await.catalog.view().block_count(), 2);
}

#[tokio::test]
async fn objects_needed_by_the_newest_root_are_not_deleted() {
    let fixture = Fixture::new();
    let a = tenant("a");
    fixture.flush(&[(&a, &[(1, 1, START)])]).await;
    fixture.flush(&[(&a, &[(2, 1, START)])]).await;
    let checkpointer = fixture.checkpointer();
    let retention = Retention {
        is_dropped: dropped(&checkpointer),
        ..fixture.retention()
    };
    checkpointer.run().await.unwrap();
    fixture.advance(2 * HOUR);
    let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
    compactor
        .merge(compactor.next().unwrap(), compactor.merger())
        .await
        .unwrap();
    fixture.advance(2 * HOUR);
    assert_eq!(retention.run(&|_| Duration::MAX).await.unwrap().objects_deleted, 0);
    *fixture.inner.refuse.lock() = Refuse::Puts;
    assert!(checkpointer.run().await.is_err());
    assert_eq!(retention.run(&|_| Duration::MAX).await.unwrap().objects_deleted, 0);
    *fixture.inner.refuse.lock() = Refuse::Nothing;
    checkpointer.run().await.unwrap();
    assert_eq!(retention.run(&|_| Duration::MAX).await.unwrap().objects_deleted, 2);
    checkpointer.copy.on_leadership_lost();
    let deleted = fixture.view().blocks_of(&a).map(|record| record.id).collect();
    let reason = DeleteReason::Operator;
    fixture
        .catalog
        .change(Command::Delete { ids: deleted, reason })
        .await
        .unwrap();
    fixture.advance(2 * HOUR);
    assert_eq!(retention.run(&|_| Duration::MAX).await.unwrap().objects_deleted, 0);
}

#[tokio::test]
async fn old_roots_and_manifests_are_deleted() {
    let fixture = Fixture::new();
    let a = tenant("a");
    let checkpointer = fixture.checkpointer();
    // The store's modification times come from the real clock, which is years ahead of the test's.
    let mut first = Vec::new();
    for day in 0..8 {
        first.extend(fixture.flush(&[(&a, &[(1, 1, START + day * DAY)])]).await);
        fixture.advance(DAY);
        checkpointer.run().await.unwrap();
    }
    let roots = fixture.objects().into_iter().filter(|key| key.contains("/roots/"));
    assert_eq!(roots.count(), ROOTS_KEPT);
    assert_eq!(manifests(&fixture).len(), 7);
    // Every day's manifest changes; the old manifests stay until they are old by the store's clock.
    let ids = first.split_off(6);
    let reason = DeleteReason::Operator;
    fixture
        .catalog
        .change(Command::Delete { ids: first, reason })
        .await
        .unwrap();
    checkpointer.run().await.unwrap();
    assert_eq!(
        (manifests(&fixture).len(), newest(&fixture).await.root.manifests.len()),
        (7, 1)
    );
    fixture.advance(60 * 365 * DAY);
    for id in ids {
        let (ids, reason) = (vec![id], DeleteReason::Operator);
        fixture.catalog.change(Command::Delete { ids, reason }).await.unwrap();
        checkpointer.run().await.unwrap();
    }
    fixture.announce(ObjectId(fixture.names.next())).await;
    checkpointer.run().await.unwrap();
    assert_eq!(newest(&fixture).await.root.manifests, []);
    assert!(
        manifests(&fixture).len() <= 2,
        "only manifests of the kept roots remain: {:?}",
        manifests(&fixture)
    );
}

#[tokio::test]
async fn corrupt_and_foreign_checkpoints_are_errors() {
    let fixture = Fixture::new();
    fixture.flush(&[(&tenant("a"), &[(1, 1, START)])]).await;
    fixture.advance(5 * DAY);
    fixture.checkpointer().run().await.unwrap();
    assert!(
        read_newest(&fixture.store, 8)
            .await
            .unwrap_err()
            .to_string()
            .contains("is of cluster")
    );
    let root = Root::key(fixture.view().revision());
    for key in [manifests(&fixture)[0].strip_prefix("our/prefix/").unwrap(), &root] {
        let original = fixture.store.get(key).await.unwrap();
        for at in 0..original.len() {
            let mut broken = original.to_vec();
            broken[at] ^= 1 << (at % 8);
            fixture.store.upload(key, broken.into()).await.unwrap();
            let error = read_newest(&fixture.store, 7).await.unwrap_err();
            assert!(matches!(error, Error::Checkpoint { .. }), "byte {at}: {error}");
        }
        fixture.store.upload(key, original).await.unwrap();
    }
    assert_eq!(newest(&fixture).await.catalog.view().block_count(), 1);
}
