//! Deletes the objects that are due from the store, in batches that the leader and every free worker take in turn.
//!
//! Invariants:
//! - The leader checks the safeguards before each batch, and commits each result.
//! - A worker deletes only objects that its own view of the catalog lists for deletion.
//! - The leader needs no job slot, and repeats a batch that a worker fails: busy or broken workers stop nothing.

use std::sync::Arc;

use catalog::{CatalogView, Command, ObjectId};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Retention, Safeguard};
use crate::error::Result;
use crate::housekeeping::count;
use crate::jobs::{JobFailure, JobOutput, JobRunner as _, JobSpec, LeasedRunner};
use crate::store::Store;

/// Concurrent deletions of one batch. At 25 ms each they remove 1,280 objects a second; five million spans a second
/// leave 25.
pub const DELETES_IN_FLIGHT: usize = 32;
/// The objects of a batch, which one command forgets.
pub(super) const OBJECTS_PER_COMMAND: usize = 256;
/// Batches at workers at once, so that a backlog leaves job slots to merges and is not throttled by the store.
const LEASES_MAX: usize = 8;

/// A worker's part: runs [`JobSpec::Delete`].
pub async fn work(store: &Store, view: &CatalogView, objects: &[ObjectId]) -> Result<JobOutput> {
    let (objects, outcome) = delete(store, view, objects).await;
    outcome.map(|()| JobOutput::change(Command::ForgetObjects { objects }))
}

/// Returns the deleted objects. The first error ends the batch, because a store that refuses one deletion refuses them
/// all.
async fn delete(store: &Store, view: &CatalogView, objects: &[ObjectId]) -> (Vec<ObjectId>, Result<()>) {
    let listed = objects.iter().filter_map(|id| view.pending_object(*id));
    let listed: Vec<_> = listed.map(|pending| Arc::clone(&pending.object)).collect();
    let mut deletions = stream::iter(listed)
        .map(|object| async move { store.delete(&object.path).await.map(|()| object.id) })
        .buffer_unordered(DELETES_IN_FLIGHT);
    let (mut deleted, mut outcome) = (Vec::new(), Ok(()));
    while outcome.is_ok()
        && let Some(deletion) = deletions.next().await
    {
        outcome = deletion.map(|object| deleted.push(object));
    }
    (deleted, outcome)
}

/// The state of one run's deletions.
struct Batches {
    /// The next one is last.
    left: Vec<Vec<ObjectId>>,
    /// The batches that workers have failed.
    failed: Vec<Vec<ObjectId>>,
    deleted: usize,
    held: Option<Safeguard>,
}

impl Retention {
    /// Returns the number of deleted objects, and the safeguard that stopped the deletions.
    pub(super) async fn delete_all(&self, due: &[ObjectId]) -> Result<(usize, Option<Safeguard>)> {
        let batches = &Mutex::new(Batches {
            left: due.chunks(OBJECTS_PER_COMMAND).rev().map(<[_]>::to_vec).collect(),
            failed: Vec::new(),
            deleted: 0,
            held: None,
        });
        let drained = Notify::new();
        let own = async {
            let outcome = self.delete_here(batches).await;
            drained.notify_one();
            outcome
        };
        let leased = async {
            let Some(scheduler) = self.scheduler.as_ref().filter(|_| due.len() > OBJECTS_PER_COMMAND) else {
                return;
            };
            let next = |()| async move {
                let runner = scheduler.runner(Some(scheduler.reserve().await));
                Some(((runner, self.next_batch(batches)?), ()))
            };
            let granted = stream::unfold((), next).take_until(drained.notified());
            let lease = |(runner, batch)| self.delete_at_worker(runner, batch, batches);
            granted.for_each_concurrent(LEASES_MAX, lease).await;
        };
        futures::future::join(own, leased).await.0?;
        let failed = std::mem::take(&mut batches.lock().failed);
        batches.lock().left.extend(failed);
        self.delete_here(batches).await?;
        let batches = batches.lock();
        Ok((batches.deleted, batches.held))
    }

    fn next_batch(&self, batches: &Mutex<Batches>) -> Option<Vec<ObjectId>> {
        let mut batches = batches.lock();
        // A clock may jump during a long run.
        batches.held = self.safeguards.check_store(self.catalog.now()).err();
        match batches.held {
            Some(_) => None,
            None => batches.left.pop(),
        }
    }

    async fn delete_here(&self, batches: &Mutex<Batches>) -> Result<()> {
        while let Some(batch) = self.next_batch(batches) {
            let (deleted, outcome) = delete(&self.store, &self.catalog.view(), &batch).await;
            self.forget(deleted, batches).await?;
            outcome?;
        }
        Ok(())
    }

    async fn delete_at_worker(&self, runner: LeasedRunner, batch: Vec<ObjectId>, batches: &Mutex<Batches>) {
        let objects = batch.clone();
        let deleting = async {
            if let JobOutput::Change { command, .. } = runner.run(JobSpec::Delete { objects }).await?
                && let Command::ForgetObjects { objects } = *command
            {
                return self.forget(objects, batches).await;
            }
            Err(JobFailure::unexpected())
        };
        if let Err(error) = deleting.await {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "a worker could not delete objects"
            );
            batches.lock().failed.push(batch);
        }
    }

    /// Removes deleted objects from the catalog.
    async fn forget(&self, objects: Vec<ObjectId>, batches: &Mutex<Batches>) -> Result<()> {
        count(&self.metrics.objects_deleted, objects.len() as u64);
        batches.lock().deleted += objects.len();
        if !objects.is_empty() {
            self.catalog.change(Command::ForgetObjects { objects }).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    //! Tests deletion with real schedulers and workers, on a store that takes 25 ms a deletion, in paused time.

    use std::collections::BTreeMap;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use std::time::Duration;

    use futures::future::BoxFuture;
    use model::{BlockId, NodeId};
    use object_store::throttle::{ThrottleConfig, ThrottledStore};

    use super::*;
    use crate::deletion::retention::tests::{days, many_expired};
    use crate::fixture::{Fixture, HOUR};
    use crate::jobs::{JobRunner, LeaseRequest, LeaseResponse, Scheduler, Worker, Workers};

    const OBJECTS: usize = 12 * OBJECTS_PER_COMMAND;

    struct Node {
        retention: Retention,
        is_broken: bool,
        jobs: AtomicUsize,
    }

    impl JobRunner for Node {
        fn run(&self, job: JobSpec) -> BoxFuture<'_, Result<JobOutput>> {
            self.jobs.fetch_add(1, Relaxed);
            let Retention { store, catalog, .. } = &self.retention;
            Box::pin(async move {
                match job {
                    JobSpec::Delete { objects } if !self.is_broken => work(store, &catalog.view(), &objects).await,
                    _ => Err(JobFailure::unexpected()),
                }
            })
        }
    }

    struct Cluster(BTreeMap<NodeId, (Arc<Node>, Arc<Worker>)>);

    impl Workers for Cluster {
        fn available(&self) -> Vec<NodeId> {
            self.0.keys().copied().collect()
        }

        fn send(&self, node: NodeId, request: LeaseRequest) -> BoxFuture<'_, Option<LeaseResponse>> {
            let request = LeaseRequest::decode(&request.encode()).unwrap();
            Box::pin(async move { Some(self.0[&node].1.handle(request).await) })
        }
    }

    /// A leader with [`OBJECTS`] that are due, and five workers of one slot.
    async fn cluster(is_broken: bool) -> (Fixture, Retention, Arc<Cluster>) {
        let (fixture, mut retention) = many_expired(OBJECTS);
        retention.run(&days(1)).await.unwrap();
        fixture.advance(HOUR);
        let config = ThrottleConfig {
            wait_delete_per_call: Duration::from_millis(25),
            ..ThrottleConfig::default()
        };
        let slow = ThrottledStore::new(Arc::clone(retention.store.inner()), config);
        retention.store = Store::new(Arc::new(slow), retention.store.path(""));
        let node = |number| {
            let node = Arc::new(Node {
                retention: retention.clone(),
                is_broken,
                jobs: AtomicUsize::new(0),
            });
            let worker = Worker::new(node.clone(), Arc::clone(&retention.catalog), 1);
            (NodeId(number), (node, worker))
        };
        let cluster = Arc::new(Cluster((1..=5).map(node).collect()));
        let leases = AtomicUsize::new(0);
        let new_id = Arc::new(move || BlockId(leases.fetch_add(1, Relaxed) as u128));
        let scheduler = Scheduler::new(cluster.clone(), Arc::clone(&retention.catalog), new_id, 1);
        retention.scheduler = Some(scheduler);
        (fixture, retention, cluster)
    }

    async fn deletes_all(fixture: &Fixture, retention: &Retention) {
        assert_eq!(retention.run(&days(2)).await.unwrap().objects_deleted, OBJECTS);
        assert_eq!(fixture.view().pending_count(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn every_node_deletes_its_share() {
        let (fixture, retention, cluster) = cluster(false).await;
        deletes_all(&fixture, &retention).await;
        assert!(cluster.0.values().all(|(node, _)| node.jobs.load(Relaxed) == 2));
    }

    #[tokio::test(start_paused = true)]
    async fn broken_workers_stop_nothing() {
        let (fixture, retention, cluster) = cluster(true).await;
        deletes_all(&fixture, &retention).await;
        let jobs: usize = cluster.0.values().map(|(node, _)| node.jobs.load(Relaxed)).sum();
        assert!((1..=12).contains(&jobs), "{jobs}");
    }

    #[tokio::test(start_paused = true)]
    async fn busy_workers_stop_nothing() {
        let (fixture, retention, _) = cluster(false).await;
        let scheduler = retention.scheduler.as_ref().unwrap();
        let _taken = futures::future::join_all((0..5).map(|_| scheduler.reserve())).await;
        deletes_all(&fixture, &retention).await;
    }

    #[tokio::test]
    async fn a_worker_keeps_an_object_that_holds_blocks() {
        let (fixture, retention) = many_expired(1);
        let view = fixture.view();
        let live: Vec<_> = view.blocks().map(|block| block.object).collect();
        let output = work(&retention.store, &view, &live).await.unwrap();
        assert_eq!(output, JobOutput::change(Command::ForgetObjects { objects: vec![] }));
    }
}
