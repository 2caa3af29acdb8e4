//! Batches one shard's sub-batches into Raft entries and proposes them.
//!
//! Owns [`ProposalBatcher`]. Batching makes entries large and syncs few. It adds no latency when idle: with no entry in
//! flight, a sub-batch is proposed at once; otherwise the next entry grows until it is large enough, old enough, or the
//! previous one is done.

use std::sync::Arc;
use std::time::Duration;

use consensus::{ConsensusError, Group, Payload};
use model::{Clock, NodeId};
use settings::node::ReplicationSettings;
use shard::command::ShardCommand;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wire::frame::{EntryBuilder, SubBatch};

use super::state_machine::ShardMachine;
use crate::api_error::{ApiError, Kind};
use crate::process::cpu::CpuPool;

/// Sub-batches waiting to be gathered. Their bytes are in the receiver's in-flight budget.
const QUEUE_CAPACITY: usize = 1024;
/// Entries in flight at once: enough to overlap compressing with syncing.
const IN_FLIGHT_MAX: usize = 4;

/// Commit timeout. Without a majority an entry may never commit; the caller then retries elsewhere.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// One sub-batch and the channel for its result.
struct Submission {
    sub_batch: SubBatch,
    done: oneshot::Sender<Result<(), WriteError>>,
}

/// Why a sub-batch is not known to be stored. A retry is safe, because it is deduplicated.
#[derive(Debug, Clone)]
pub(crate) enum WriteError {
    /// This node is not the leader; carries the leader, if known.
    NotLeader(Option<NodeId>),
    /// The generation is sealed.
    Sealed,
    /// A refusal that a retry on another node would not change.
    Refused(ApiError),
}

impl From<ConsensusError> for WriteError {
    fn from(error: ConsensusError) -> Self {
        match error {
            ConsensusError::NotLeader { leader, .. } | ConsensusError::OutcomeUnknown { leader, .. } => {
                Self::NotLeader(leader)
            }
            ConsensusError::NoQuorum { .. } | ConsensusError::Closed { .. } => Self::NotLeader(None),
            error => Self::Refused(error.into()),
        }
    }
}

/// The handle for submitting sub-batches. Dropping all handles ends the task.
#[derive(Debug)]
pub(crate) struct ProposalBatcher {
    queue: mpsc::Sender<Submission>,
    stop: CancellationToken,
}

struct Task {
    group: Group<ShardMachine>,
    linger: Duration,
    batch_bytes: usize,
    clock: Arc<dyn Clock>,
    cpu: CpuPool,
    in_flight: Arc<Semaphore>,
    tasks: TaskTracker,
}

impl ProposalBatcher {
    pub(crate) fn open(
        group: Group<ShardMachine>,
        settings: &ReplicationSettings,
        clock: Arc<dyn Clock>,
        cpu: CpuPool,
        tasks: &TaskTracker,
    ) -> Self {
        let (queue, submissions) = mpsc::channel(QUEUE_CAPACITY);
        let stop = CancellationToken::new();
        let task = Task {
            group,
            linger: settings.linger.duration(),
            batch_bytes: settings.batch_bytes.as_usize(),
            clock,
            cpu,
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT_MAX)),
            tasks: tasks.clone(),
        };
        tasks.spawn(task.run(submissions, stop.clone()));
        Self { queue, stop }
    }

    /// Resolves when the sub-batch is committed.
    ///
    /// Cancel: the sub-batch may still be committed.
    pub(crate) async fn submit(&self, sub_batch: SubBatch) -> Result<(), WriteError> {
        let (done, outcome) = oneshot::channel();
        self.queue
            .send(Submission { sub_batch, done })
            .await
            .map_err(|_| stopping())?;
        outcome.await.map_err(|_| stopping())?
    }

    /// Ends the task once the queued sub-batches are proposed.
    pub(crate) fn close(&self) {
        self.stop.cancel();
    }
}

fn stopping() -> WriteError {
    WriteError::NotLeader(None)
}

impl Task {
    async fn run(self, mut submissions: mpsc::Receiver<Submission>, stop: CancellationToken) {
        let mut left_over = None;
        loop {
            let first = match left_over.take() {
                Some(first) => first,
                None => tokio::select! {
                    biased;
                    submission = submissions.recv() => match submission {
                        Some(submission) => submission,
                        None => return,
                    },
                    () = stop.cancelled() => return,
                },
            };
            let mut gathered = vec![first];
            left_over = self.gather(&mut gathered, &mut submissions).await;
            let Ok(permit) = Arc::clone(&self.in_flight).acquire_owned().await else {
                return;
            };
            let (group, clock, cpu) = (self.group.clone(), Arc::clone(&self.clock), self.cpu.clone());
            self.tasks.spawn(async move {
                let (sub_batches, waiting): (Vec<_>, Vec<_>) = gathered
                    .into_iter()
                    .map(|submission| (submission.sub_batch, submission.done))
                    .unzip();
                let outcome = propose(&group, &*clock, &cpu, sub_batches).await;
                drop(permit);
                for done in waiting {
                    // The caller may have been cancelled.
                    let _ = done.send(outcome.clone());
                }
            });
        }
    }

    /// Adds submissions to `gathered` until the deadline or the size limit; returns the one that did not fit.
    async fn gather(
        &self,
        gathered: &mut Vec<Submission>,
        submissions: &mut mpsc::Receiver<Submission>,
    ) -> Option<Submission> {
        let deadline = tokio::time::Instant::now() + self.linger;
        let mut bytes: usize = gathered
            .iter()
            .map(|submission| submission.sub_batch.body().len())
            .sum();
        while bytes < self.batch_bytes {
            let next = match submissions.try_recv() {
                Ok(next) => next,
                Err(_) if self.in_flight.available_permits() == IN_FLIGHT_MAX => break,
                Err(_) => match tokio::time::timeout_at(deadline, submissions.recv()).await {
                    Ok(Some(next)) => next,
                    Ok(None) | Err(_) => break,
                },
            };
            if bytes + next.sub_batch.body().len() > self.batch_bytes {
                return Some(next);
            }
            bytes += next.sub_batch.body().len();
            gathered.push(next);
        }
        None
    }
}

async fn propose(
    group: &Group<ShardMachine>,
    clock: &dyn Clock,
    cpu: &CpuPool,
    sub_batches: Vec<SubBatch>,
) -> Result<(), WriteError> {
    let stamped_unix_nanos = clock.unix_nanos();
    let build = move || {
        let mut builder = EntryBuilder::default();
        for sub_batch in &sub_batches {
            if builder.push(sub_batch.clone()).is_err() {
                return Err(ApiError::new(Kind::TooLarge, "the batch does not fit in one log entry"));
            }
        }
        let command = ShardCommand::Append {
            stamped_unix_nanos,
            entry: builder.finish(),
        };
        Ok((command.encode(), Arc::new(sub_batches)))
    };
    let built = cpu.run(build).await.map_err(WriteError::Refused)?;
    let (data, hint) = built.map_err(WriteError::Refused)?;
    let proposed = tokio::time::timeout(COMMIT_TIMEOUT, group.propose(Payload::with_hint(data, hint))).await;
    match proposed {
        Ok(Ok((_, appended))) if appended.is_sealed => Err(WriteError::Sealed),
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(error.into()),
        Err(_) => Err(WriteError::NotLeader(None)),
    }
}
