//! The leader's side of leases: waits for a free slot on any node, grants the job, and renews its lease until it ends.

use std::sync::Arc;
use std::time::Duration;

use catalog::ObjectId;
use futures::future::BoxFuture;
use model::{BlockId, NodeId};
use parking_lot::Mutex;
use seeded_bugs::SeededBug;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::retries::{JobKey, Retries};
use super::{JobFailure, JobOutput, JobRunner, JobSpec, LEASE, LeaseRequest, LeaseResponse, RENEWAL, Slots};
use crate::cataloging::catalog_client::CatalogClient;
use crate::error::{Kind, Result};

/// Timeout of one request: a renewal's wait, and the way there and back.
const REQUEST_TIMEOUT: Duration = RENEWAL.saturating_add(Duration::from_secs(2));
/// A node that failed gets no job for this long: with a broken disk it would always be the first to be free.
const FAILURE_BACKOFF: Duration = Duration::from_secs(10);
/// The pause before a busy node is asked again, a renewal is repeated, or the list of workers is read again.
const PAUSE: Duration = Duration::from_millis(500);

/// The nodes that take jobs.
pub trait Workers: Send + Sync {
    /// Ascending, and never empty.
    fn available(&self) -> Vec<NodeId>;

    /// `None` if the node cannot be reached.
    fn send(&self, node: NodeId, request: LeaseRequest) -> BoxFuture<'_, Option<LeaseResponse>>;
}

/// Distributes jobs over the workers.
pub struct Scheduler {
    workers: Arc<dyn Workers>,
    catalog: Arc<dyn CatalogClient>,
    new_lease_id: Arc<dyn Fn() -> BlockId + Send + Sync>,
    slots: Mutex<Slots>,
    retries: Mutex<Retries>,
    /// The zero of the times in `slots` and `retries`.
    started: Instant,
    /// Held while waiting for a slot. The lock is fair, so the kinds of jobs take turns.
    turn: tokio::sync::Mutex<()>,
    released: Notify,
}

impl std::fmt::Debug for Scheduler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scheduler").finish_non_exhaustive()
    }
}

/// Room for one job on one node. Released on drop.
#[derive(Debug)]
pub struct Slot {
    scheduler: Arc<Scheduler>,
    node: NodeId,
}

/// Runs jobs under leases.
#[derive(Debug)]
pub struct LeasedRunner {
    scheduler: Arc<Scheduler>,
    /// The slot for the first job.
    reserved: Mutex<Option<Slot>>,
}

impl Scheduler {
    /// `jobs_max` is the number of slots that each worker is expected to have.
    pub fn new(
        workers: Arc<dyn Workers>,
        catalog: Arc<dyn CatalogClient>,
        new_lease_id: Arc<dyn Fn() -> BlockId + Send + Sync>,
        jobs_max: u32,
    ) -> Arc<Self> {
        Arc::new(Self {
            workers,
            catalog,
            new_lease_id,
            slots: Mutex::new(Slots::new(jobs_max)),
            retries: Mutex::default(),
            started: Instant::now(),
            turn: tokio::sync::Mutex::default(),
            released: Notify::new(),
        })
    }

    /// Waits for a free slot. A caller that takes its slot before it chooses a job holds no blocks while it waits.
    pub async fn reserve(self: &Arc<Self>) -> Slot {
        let _turn = self.turn.lock().await;
        loop {
            let workers = self.workers.available();
            let taken = self.slots.lock().take(&workers, self.started.elapsed());
            if let Some(node) = taken {
                let scheduler = Arc::clone(self);
                return Slot { scheduler, node };
            }
            let _ = timeout(PAUSE, self.released.notified()).await;
        }
    }

    /// A runner whose first job takes the `reserved` slot. Other jobs wait for one.
    pub fn runner(self: &Arc<Self>, reserved: Option<Slot>) -> LeasedRunner {
        LeasedRunner {
            scheduler: Arc::clone(self),
            reserved: Mutex::new(reserved),
        }
    }

    /// Forgets the failed jobs that are no longer needed, and describes the others for operators.
    pub fn review_failures(&self) -> Option<String> {
        let view = self.catalog.view();
        let is_index = |id| view.knows_object(ObjectId(id)) && !view.is_pending(ObjectId(id));
        let mut retries = self.retries.lock();
        retries.prune(|id| view.block(id).is_some() || is_index(id), self.started.elapsed());
        retries.notice()
    }

    fn record(&self, key: JobKey, outcome: &Result<JobOutput, JobFailure>) {
        match outcome {
            // Nothing was uploaded, and the planners leave a damaged input out.
            Ok(JobOutput::Obsolete)
            | Err(JobFailure {
                damaged_object: Some(_),
                ..
            }) => {}
            Ok(_) => self.retries.lock().succeeded(key),
            Err(failure) => self.retries.lock().failed(key, failure.clone(), self.started.elapsed()),
        }
    }

    fn input_bytes(&self, job: &JobSpec) -> u64 {
        let inputs = match job {
            JobSpec::Merge { inputs } | JobSpec::Settle { inputs } => &inputs[..],
            JobSpec::Thin { block, .. } | JobSpec::Erase { block, .. } => std::slice::from_ref(block),
            JobSpec::Index { .. }
            | JobSpec::IndexWords { .. }
            | JobSpec::RollUp { .. }
            | JobSpec::FindLongTraces { .. }
            | JobSpec::Probe { .. }
            | JobSpec::Delete { .. }
            | JobSpec::Repair { .. } => &[],
        };
        let view = self.catalog.view();
        inputs.iter().filter_map(|id| Some(view.block(*id)?.bytes)).sum()
    }
}

impl JobRunner for LeasedRunner {
    /// A job that a node does not accept goes to the next one. A job whose lease is lost fails, and backs off: the job itself
    /// may have killed the node.
    fn run(&self, job: JobSpec) -> BoxFuture<'_, Result<JobOutput>> {
        let mut reserved = self.reserved.lock().take();
        Box::pin(async move {
            let scheduler = &self.scheduler;
            let key = JobKey::of(&job).filter(|_| !seeded_bugs::is(SeededBug::RetriesWithoutBackoff));
            if let Some(key) = key {
                scheduler.retries.lock().admit(key, scheduler.started.elapsed())?;
            }
            let outcome = loop {
                let slot = match reserved.take() {
                    Some(slot) => slot,
                    None => scheduler.reserve().await,
                };
                if let Some(lease) = slot.grant(&job).await {
                    break slot.renew_until_done(lease).await;
                }
            };
            if let Some(key) = key {
                scheduler.record(key, &outcome);
            }
            Ok(outcome?)
        })
    }
}

impl Slot {
    /// Returns the lease, if the node has started the job.
    async fn grant(&self, job: &JobSpec) -> Option<u128> {
        let scheduler = &self.scheduler;
        let bytes = scheduler.input_bytes(job);
        scheduler.slots.lock().charge(self.node, bytes);
        let lease = (scheduler.new_lease_id)().0;
        let grant = LeaseRequest::Grant {
            lease,
            revision: scheduler.catalog.view().revision(),
            job: job.clone(),
        };
        match self.send(grant).await {
            Some(LeaseResponse::Running) => return Some(lease),
            Some(_) => self.back_off(PAUSE),
            None => self.back_off(FAILURE_BACKOFF),
        }
        None
    }

    async fn renew_until_done(&self, lease: u128) -> Result<JobOutput, JobFailure> {
        let lost = || JobFailure::new(Kind::Unavailable, "the lease of the job was lost");
        let mut renewed = Instant::now();
        let mut failure = loop {
            match self.send(LeaseRequest::Renew { lease }).await {
                Some(LeaseResponse::Done(output)) => return Ok(output),
                Some(LeaseResponse::Running) => renewed = Instant::now(),
                Some(LeaseResponse::Failed(failure)) => break failure,
                None if renewed.elapsed() < LEASE => sleep(PAUSE).await,
                Some(LeaseResponse::Refused) | None => break lost(),
            }
        };
        if self.scheduler.workers.available() != [self.node] {
            failure.message = format!("on node {}: {}", self.node, failure.message);
            if failure.kind == Kind::Unavailable {
                self.back_off(FAILURE_BACKOFF);
            }
        }
        Err(failure)
    }

    async fn send(&self, request: LeaseRequest) -> Option<LeaseResponse> {
        let sending = self.scheduler.workers.send(self.node, request);
        timeout(REQUEST_TIMEOUT, sending).await.ok().flatten()
    }

    fn back_off(&self, time: Duration) {
        let until = self.scheduler.started.elapsed() + time;
        self.scheduler.slots.lock().back_off(self.node, until);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.scheduler.slots.lock().release(self.node);
        self.scheduler.released.notify_one();
    }
}
