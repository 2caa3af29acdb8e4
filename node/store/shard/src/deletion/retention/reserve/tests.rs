//! Tests that a full bucket is emptied with every proof and every wait, and can be rebuilt at each step.

use std::time::Duration;

use catalog::ObjectId;
use settings::{LimitSettings, Period};

use super::*;
use crate::cataloging::announcements::announce_flush;
use crate::cataloging::catalog_checkpoint::CatalogCheckpointer;
use crate::cataloging::catalog_checkpoint::tests::dropped;
use crate::deletion::retention::{Retention, budget};
use crate::fixture::faults::Refuse;
use crate::fixture::{DAY, Fixture, HOUR, tenant};
use crate::recovery::rebuild::{RebuildOptions, rebuild};

const BLOCKS: usize = 12;

/// A leader whose bucket has just filled up with a block for each of the last hours.
struct Leader {
    fixture: Fixture,
    checkpointer: CatalogCheckpointer,
    retention: Retention,
    reserve: Reserve,
}

impl Leader {
    /// The quota is `overshoot` below the bucket's size.
    async fn with_full_bucket(overshoot: u64) -> Self {
        let fixture = Fixture::new();
        for trace in 0..BLOCKS as u8 {
            fixture.advance(HOUR);
            fixture.flush(&[(&tenant("a"), &[(trace, 1, fixture.now())])]).await;
        }
        let checkpointer = fixture.checkpointer();
        let retention = Retention {
            is_dropped: dropped(&checkpointer),
            ..fixture.retention()
        };
        let reserve = Reserve {
            settings: retention.settings.clone(),
            store: fixture.store.clone(),
            catalog: fixture.catalog.clone(),
            limit: Limit::Overshoots,
        };
        checkpointer.run().await.unwrap();
        reserve.refill().await.unwrap();
        *fixture.inner.quota_bytes.lock() = Some(fixture.inner.bytes() - overshoot);
        Self {
            fixture,
            checkpointer,
            retention,
            reserve,
        }
    }

    async fn checkpoint(&self) -> Result<Outcome> {
        let write = || self.checkpointer.run();
        self.reserve.make_room_for(&self.checkpointer.copy, write).await
    }

    /// An hour passes. Returns the number of deleted objects.
    async fn round(&self, limits: &str) -> usize {
        let limits: LimitSettings = settings::parse(&format!("limits: {limits}")).unwrap().limits;
        self.fixture.advance(HOUR);
        let _ = self.checkpoint().await;
        self.assert_rebuilds().await;
        let kept = limits.defaults.retention.duration();
        let run = self.retention.run(&|_| kept).await.unwrap();
        budget::enforce(&self.retention, &limits).await.unwrap();
        let _ = self.reserve.refill().await;
        self.assert_rebuilds().await;
        run.objects_deleted
    }

    async fn assert_rebuilds(&self) {
        let Fixture { store, names, .. } = &self.fixture;
        let rebuilt = rebuild(store, 7, RebuildOptions::default(), &|| names.next())
            .await
            .unwrap();
        assert!(rebuilt.report.lost.is_empty(), "{:?}", rebuilt.report);
        let view = self.fixture.view();
        assert!(
            view.blocks()
                .all(|block| rebuilt.catalog.view().block(block.id).is_some())
        );
    }

    async fn reserved_bytes(&self) -> u64 {
        self.reserve
            .pieces()
            .await
            .unwrap()
            .iter()
            .map(|piece| piece.bytes)
            .sum()
    }

    async fn may_flush(&self) -> bool {
        let object = ObjectId(self.fixture.names.next());
        announce_flush(&*self.fixture.catalog, object).await.is_ok()
    }
}

#[tokio::test]
async fn a_full_bucket_deletes_each_object_on_time_and_none_earlier() {
    for overshoot in [0, MARGIN_BYTES_MIN / 2] {
        let leader = Leader::with_full_bucket(overshoot).await;
        let mut deleted = Vec::new();
        for _ in 0..2 * BLOCKS + 3 {
            deleted.push(leader.round("{defaults: {retention: 1d}}").await);
        }
        // The first block expires in the 14th round, and its object has an hour of grace.
        assert_eq!(deleted, [vec![0; 14], vec![1; BLOCKS], vec![0]].concat(), "{overshoot}");
    }
}

#[tokio::test]
async fn a_size_budget_frees_a_full_bucket_after_its_whole_wait() {
    let mut leader = Leader::with_full_bucket(0).await;
    leader.retention.settings.large_drop_wait = Period::hours(5);
    leader.fixture.advance(HOUR);
    let mut deleted = Vec::new();
    for _ in 0..8 {
        deleted.push(leader.round("{retention_bytes_max: 1KiB}").await);
    }
    assert_eq!(deleted, [0, 0, 0, 0, 0, 0, BLOCKS, 0]);
}

#[tokio::test]
async fn uploads_wait_until_the_reserve_is_whole_again() {
    let leader = Leader::with_full_bucket(MARGIN_BYTES_MIN / 2).await;
    leader.fixture.advance(DAY);
    leader.retention.run(&|_| Duration::from_nanos(DAY)).await.unwrap();
    leader.fixture.advance(HOUR);
    assert!(leader.may_flush().await);
    leader.checkpoint().await.unwrap();
    assert!(!leader.may_flush().await);
    assert!(leader.reserve.refill().await.unwrap_err().is_store_full());
    assert!(!leader.may_flush().await);
    *leader.fixture.inner.quota_bytes.lock() = None;
    leader.reserve.refill().await.unwrap();
    assert!(leader.may_flush().await && leader.reserved_bytes().await > MARGIN_BYTES_MIN);
}

#[tokio::test]
async fn the_reserve_is_kept_unless_it_lets_objects_be_deleted() {
    let leader = Leader::with_full_bucket(0).await;
    let whole = leader.reserved_bytes().await;
    leader.retention.run(&|_| Duration::ZERO).await.unwrap();
    assert!(
        leader.checkpoint().await.unwrap_err().is_store_full(),
        "within the grace period"
    );
    assert!(leader.may_flush().await && leader.reserved_bytes().await == whole);
}

#[tokio::test]
async fn a_refusal_that_names_no_quota_spends_the_reserve_too() {
    let leader = Leader::with_full_bucket(0).await;
    *leader.fixture.inner.quota_bytes.lock() = None;
    leader.retention.run(&|_| Duration::ZERO).await.unwrap();
    leader.fixture.advance(HOUR);
    *leader.fixture.inner.refuse.lock() = Refuse::Puts;
    assert!(!leader.checkpoint().await.unwrap_err().is_store_full());
    assert!(leader.reserve.refill().await.is_err());
    assert!(!leader.may_flush().await && leader.reserved_bytes().await == 0);
    *leader.fixture.inner.refuse.lock() = Refuse::default();
    leader.reserve.refill().await.unwrap();
    assert!(leader.may_flush().await);
}

#[tokio::test]
async fn the_reserve_grows_and_shrinks_with_the_catalog() {
    let leader = Leader::with_full_bucket(0).await;
    *leader.fixture.inner.quota_bytes.lock() = None;
    let objects = Vec::from_iter((0..2_000).map(|_| ObjectId(leader.fixture.names.next())));
    for object in &objects {
        leader.fixture.announce(*object).await;
    }
    leader.reserve.refill().await.unwrap();
    assert!(leader.reserved_bytes().await > 2_000 * RECORD_BYTES);
    let withdrawal = catalog::Command::Withdraw { objects };
    leader.fixture.catalog.change(withdrawal).await.unwrap();
    leader.reserve.refill().await.unwrap();
    assert!((MARGIN_BYTES_MIN..4 * MARGIN_BYTES_MIN).contains(&leader.reserved_bytes().await));
}
