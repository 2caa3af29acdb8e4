//! Tests that repairs bring back what the catalog names, in time, and nothing else.

use catalog::{Catalog, Command, DeleteReason};
use futures::future::BoxFuture;

use super::*;
use crate::fixture::{Fixture, HOUR, START, tenant};
use crate::jobs::{JobRunner, JobSpec};
use crate::read::blocks::Blocks;
use crate::recovery::backup::Backup;
use crate::recovery::backup::tests::{IN_A_PAGE, Site, Traces, flip};
use crate::recovery::rebuild::{RebuildOptions, rebuild};
use crate::store::transfer::marks::marked_objects;

/// A cluster with a backup, whose leader is its only worker.
pub(crate) struct Repairing {
    pub(crate) fixture: Fixture,
    pub(crate) repairs: Repairs,
    fallback: Arc<Fallback>,
}

impl Repairing {
    /// `catalog` over the bucket of `other`.
    pub(crate) fn new(other: &Fixture, catalog: Catalog, backup: &Backup) -> Self {
        let backup = backup.clone();
        let fallback = Fallback::new(Box::new(move || Ok(backup.clone())));
        let store = other.store.clone().with_fallback(Some(fallback.clone()));
        let mut fixture = Fixture::at(other, store.clone(), catalog);
        fixture.blocks = Arc::new(Blocks::new(
            store.clone(),
            store.reader(),
            fixture.dir.path(),
            crate::read::cache::Caches::with_pools_of(64 << 20),
        ));
        Self {
            repairs: Self::planner(&fixture, &fallback),
            fixture,
            fallback,
        }
    }

    fn planner(fixture: &Fixture, fallback: &Arc<Fallback>) -> Repairs {
        Repairs::new(RepairsOptions {
            store: fixture.store.clone(),
            catalog: fixture.catalog.clone(),
            fallback: Some(Arc::clone(fallback)),
            cluster: 8,
            clock: fixture.clock.clone(),
            marks_interval: Duration::ZERO,
            metrics: Arc::clone(&fixture.metrics),
        })
    }

    /// Runs every job that is due.
    pub(crate) async fn settle(&self) -> Progress {
        self.repairs.plan(true).await.unwrap();
        while let Some(reservation) = self.repairs.next_planned() {
            self.repairs.repair(reservation, self).await;
        }
        self.repairs.plan(true).await.unwrap();
        self.repairs.progress().unwrap()
    }

    pub(crate) async fn traces(&self) -> Traces {
        self.fixture.traces(&tenant("a*")).await
    }
}

impl JobRunner for Repairing {
    fn run(&self, job: JobSpec) -> BoxFuture<'_, Result<JobOutput>> {
        let JobSpec::Repair { objects } = job else {
            panic!("{job:?}")
        };
        Box::pin(async move {
            let backup = self.fallback.backup().unwrap().data();
            work(&self.fixture.store, &backup, &*self.fixture.catalog, &objects).await
        })
    }
}

async fn backed_up() -> (Site, Repairing) {
    let site = Site::new().await;
    site.source.checkpointer().run().await.unwrap();
    site.snapshot().await;
    let cluster = Repairing::new(&site.source, Catalog::of((*site.source.view()).clone()), &site.backup);
    (site, cluster)
}

#[tokio::test]
async fn a_missing_object_is_read_from_the_backup_and_then_copied_back() {
    let (site, cluster) = backed_up().await;
    let flushed = site.traces().await;
    site.source.store.delete(&site.keys()[0]).await.unwrap();
    assert_eq!(cluster.traces().await, flushed);
    assert_eq!(cluster.settle().await.repaired_unix_nanos, Some(START));
    assert!(site.source.store.get(&site.keys()[0]).await.is_ok());
}

#[tokio::test]
async fn damage_that_a_follower_reads_reaches_the_leader() {
    let (site, leader) = backed_up().await;
    let flushed = site.traces().await;
    let view = site.source.view();
    let record = view.blocks().next().unwrap();
    let in_index = 8 * usize::try_from(record.index.offset + record.index.length / 2).unwrap();
    flip(&site.source.store, &site.keys()[0], in_index).await;
    let follower = Repairing::new(&site.source, Catalog::of((*view).clone()), &site.backup);
    assert!(follower.fixture.blocks.open(&view, record).await.is_err());
    follower.repairs.plan(false).await.unwrap();

    assert_eq!(leader.settle().await.objects_left, 0);
    assert_eq!(follower.traces().await, flushed);
    assert!(marked_objects(&site.source.store).await.unwrap().is_empty());
}

#[tokio::test]
async fn an_object_that_has_left_the_catalog_does_not_come_back() {
    let (site, cluster) = backed_up().await;
    let key = &site.keys()[0];
    site.source.store.delete(key).await.unwrap();
    cluster.repairs.request_listing();
    cluster.repairs.plan(true).await.unwrap();
    let reservation = cluster.repairs.next_planned().unwrap();
    let expiry = Command::Delete {
        ids: vec![site.source.view().blocks().next().unwrap().id],
        reason: DeleteReason::Retention,
    };
    cluster.fixture.catalog.change(expiry).await.unwrap();
    cluster.repairs.repair(reservation, &cluster).await;
    assert_eq!(site.source.store.get_optional(key).await.unwrap(), None);
    assert_eq!(cluster.settle().await, Progress::default());
}

#[tokio::test]
async fn a_restore_copies_the_newest_spans_first_and_a_new_leader_finishes_it() {
    let site = Site::new().await;
    for hour in (1..=70).rev() {
        let start = START - u64::from(hour) * HOUR;
        site.source.flush(&[(&tenant("a*"), &[(3, hour, start)])]).await;
    }
    site.source.checkpointer().run().await.unwrap();
    site.snapshot().await;
    let mut restoring = site.begin_restore(None).await.unwrap();
    restoring.repairs.plan(true).await.unwrap();
    assert!(restoring.repairs.is_restore_waiting());
    restoring
        .repairs
        .repair(restoring.repairs.next_planned().unwrap(), &restoring)
        .await;
    let store = restoring.fixture.store.clone();
    let names = || restoring.fixture.names.next();
    let rebuilt = rebuild(&store, 8, RebuildOptions::default(), &names).await.unwrap();
    assert_eq!(rebuilt.report.spans, 72);
    assert_eq!(rebuilt.report.lost, site.keys()[2..10]);

    restoring.repairs = Repairing::planner(&restoring.fixture, &restoring.fallback);
    let progress = restoring.settle().await;
    assert!(progress.restore.unwrap().is_finished && progress.repaired_unix_nanos.is_none());
    assert!(!site.bucket.keys().iter().any(|key| key.contains("holds")));
}

#[tokio::test]
async fn a_restore_keeps_a_damaged_object_and_no_leader_takes_it_for_complete() {
    let (site, _) = backed_up().await;
    let key = &site.keys()[0];
    flip(&site.backup.data(), key, IN_A_PAGE).await;
    let mut restoring = site.begin_restore(None).await.unwrap();
    for _ in 0..2 {
        let progress = restoring.settle().await;
        assert!(!progress.restore.unwrap().is_finished && !progress.is_under_way);
        assert_eq!(Vec::from_iter(progress.losses.iter().map(|loss| &loss.key)), [key]);
        assert!(!restoring.repairs.has_planned(), "it backs off");
        restoring.repairs = Repairing::planner(&restoring.fixture, &restoring.fallback);
    }
    let copy = restoring.fixture.store.get(key).await.unwrap();
    assert!(copy == site.backup.data().get(key).await.unwrap());
}
