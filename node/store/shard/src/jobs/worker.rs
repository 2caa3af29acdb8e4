//! A worker's side of leases: runs each granted job in a task of its own, and cancels it when its lease expires.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{JobFailure, JobOutput, JobRunner, JobSpec, LEASE, LeaseRequest, LeaseResponse, RENEWAL};
use crate::cataloging::catalog_client::CatalogClient;
use crate::error::{Error, Result};

/// Runs the jobs that are leased to this node.
pub struct Worker {
    runner: Arc<dyn JobRunner>,
    catalog: Arc<dyn CatalogClient>,
    slots: Arc<Semaphore>,
    /// A finished job stays until its lease expires, so that a lost response can be repeated.
    leases: Mutex<BTreeMap<u128, Arc<Lease>>>,
    /// `None` after [`Worker::close`].
    tasks: Mutex<Option<JoinSet<()>>>,
}

struct Lease {
    renewed: Notify,
    state: watch::Sender<LeaseResponse>,
}

impl std::fmt::Debug for Worker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Worker").finish_non_exhaustive()
    }
}

impl Worker {
    /// At most `jobs_max` jobs run at once, because each holds memory and disk.
    pub fn new(runner: Arc<dyn JobRunner>, catalog: Arc<dyn CatalogClient>, jobs_max: u32) -> Arc<Self> {
        Arc::new(Self {
            runner,
            catalog,
            slots: Arc::new(Semaphore::new(jobs_max as usize)),
            leases: Mutex::default(),
            tasks: Mutex::new(Some(JoinSet::new())),
        })
    }

    /// Answers a leader. Cancel: the job goes on until its lease expires.
    pub async fn handle(self: &Arc<Self>, request: LeaseRequest) -> LeaseResponse {
        match request {
            LeaseRequest::Grant { lease, revision, job } => self.start(lease, revision, job),
            LeaseRequest::Renew { lease } => {
                let Some(lease) = self.leases.lock().get(&lease).map(Arc::clone) else {
                    return LeaseResponse::Refused;
                };
                lease.renewed.notify_one();
                let mut state = lease.state.subscribe();
                let _ = timeout(RENEWAL, state.wait_for(|state| *state != LeaseResponse::Running)).await;
                state.borrow().clone()
            }
        }
    }

    /// Cancels all jobs, and refuses new ones.
    pub async fn close(&self) {
        let tasks = self.tasks.lock().take();
        for lease in std::mem::take(&mut *self.leases.lock()).into_values() {
            lease.state.send_replace(LeaseResponse::Refused);
        }
        if let Some(mut tasks) = tasks {
            tasks.shutdown().await;
        }
    }

    fn start(self: &Arc<Self>, id: u128, revision: u64, job: JobSpec) -> LeaseResponse {
        let mut tasks = self.tasks.lock();
        let (Some(tasks), Ok(slot)) = (&mut *tasks, Arc::clone(&self.slots).try_acquire_owned()) else {
            return LeaseResponse::Refused;
        };
        while tasks.try_join_next().is_some() {}
        let lease = Arc::new(Lease {
            renewed: Notify::new(),
            state: watch::Sender::new(LeaseResponse::Running),
        });
        self.leases.lock().insert(id, Arc::clone(&lease));
        let worker = Arc::clone(self);
        tasks.spawn(async move {
            worker.run_while_leased(&lease, slot, revision, job).await;
            worker.leases.lock().remove(&id);
        });
        LeaseResponse::Running
    }

    async fn run_while_leased(&self, lease: &Lease, slot: OwnedSemaphorePermit, revision: u64, job: JobSpec) {
        let running = async {
            let response = match self.run(revision, job).await {
                Ok(output) => LeaseResponse::Done(output),
                Err(error) => LeaseResponse::Failed(JobFailure::of(&error)),
            };
            // The slot is free before the leader learns of the end and grants the next job.
            drop(slot);
            lease.state.send_replace(response);
            std::future::pending::<()>().await;
        };
        let expiry = async { while timeout(LEASE, lease.renewed.notified()).await.is_ok() {} };
        tokio::select! {
            biased;
            () = expiry => {}
            () = running => {}
        }
    }

    async fn run(&self, revision: u64, job: JobSpec) -> Result<JobOutput> {
        // In an older view the job's inputs would seem to have left the catalog.
        let mut views = self.catalog.watch();
        let catching_up = async { views.wait_for(|view| view.revision() >= revision).await.is_ok() };
        if timeout(LEASE, catching_up).await != Ok(true) {
            return Err(Error::Ring("this node's catalog is behind the leader's".to_owned()));
        }
        self.runner.run(job).await
    }
}
