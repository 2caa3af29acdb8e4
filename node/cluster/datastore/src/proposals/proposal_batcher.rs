//! Batches one shard's sub-batches into Raft entries and proposes them (group commit).
//!
//! Owns [`ProposalBatcher`]. Batching makes entries large, and messages and syncs few. A sub-batch waits for others:
//!
//! | while | until |
//! |---|---|
//! | the shard is idle | not at all |
//! | an entry is in flight | an entry commits, or `replication.linger` has passed |
//! | the shard is busy with small requests ([`Pacing`]) | the next tick, or the entry is worth its cost |
//!
//! The other leaders propose at the same tick. If `replication.tick` is set, the log then waits a tenth of it for their entries,
//! and syncs once.
//!
//! Invariants: entries are compressed and submitted one after the other, because the small ones of a replicated shard
//! continue a stream ([`EntryStream`]); any failure ends that stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use consensus::{ConsensusError, Group, Payload, PendingProposal};
use model::{Clock, NodeId};
use shard::live::command::ShardCommand;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use wire::frame::{ENTRY_BODY_BYTES_MAX, EntryBuilder, EntryStream, SubBatch};

use super::pacing::{Pacing, RequestSize, Stage};
use super::state_machine::ShardMachine;
use backend::api_error::{ApiError, Kind};
use context::NodeContext;
use process::batch_queue::BatchQueue;
use process::cpu::CpuPool;
use process::scheduling_delay::SchedulingDelay;

/// Bodies up to this size are scanned on the I/O thread: a third of a microsecond per span.
pub(crate) const INLINE_BYTES_MAX: usize = 256 << 10;
/// Entries in flight at once: enough to overlap compressing with syncing.
const IN_FLIGHT_MAX: usize = 4;
/// For each member, the uncompressed bytes from which an entry's spans cost more than its message and its sync.
const WORTH_PROPOSING_BYTES: usize = 96 << 10;
/// The log is not purged inside a stream, so a slow one ends early.
const STREAM_AGE_MAX: Duration = Duration::from_secs(10);
/// Commit timeout. Without a majority an entry may never commit; the caller then retries elsewhere.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

type Queue = BatchQueue<SubBatch, Result<(), WriteError>>;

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
            error => Self::Refused(crate::error::of_consensus(error)),
        }
    }
}

/// The handle for submitting sub-batches. Dropping it ends the task.
pub(crate) struct ProposalBatcher {
    /// The sub-batches' bytes are in the in-flight budget of their receiver or of forwarded writes.
    queue: Arc<Queue>,
    in_flight: Arc<Semaphore>,
    /// A queued sub-batch waits only for an entry in flight.
    lingers: Arc<AtomicBool>,
    pacing: Pacing,
    group: Group<ShardMachine>,
    linger: Duration,
    /// How long after a tick the log waits for other entries.
    sync_wait: Duration,
    worth_bytes: usize,
}

struct Task {
    queue: Arc<Queue>,
    group: Group<ShardMachine>,
    is_replicated: bool,
    clock: Arc<dyn Clock>,
    cpu: CpuPool,
    delay: Arc<SchedulingDelay>,
    in_flight: Arc<Semaphore>,
    lingers: Arc<AtomicBool>,
    tasks: TaskTracker,
    stream: Option<OpenStream>,
}

struct OpenStream {
    entries: EntryStream,
    begun: Instant,
    has_failed: Arc<AtomicBool>,
}

impl ProposalBatcher {
    pub(crate) fn open(group: Group<ShardMachine>, members: usize, context: &NodeContext, tasks: &TaskTracker) -> Self {
        let settings = &context.settings.replication;
        let queue = Arc::new(Queue::new(settings.batch_bytes.as_usize()));
        let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
        let lingers = Arc::<AtomicBool>::default();
        let task = Task {
            queue: Arc::clone(&queue),
            group: group.clone(),
            is_replicated: members > 1,
            clock: Arc::clone(&context.clock),
            cpu: context.cpu.clone(),
            delay: Arc::clone(&context.scheduling_delay),
            in_flight: Arc::clone(&in_flight),
            lingers: Arc::clone(&lingers),
            tasks: tasks.clone(),
            stream: None,
        };
        tasks.spawn(task.run());
        Self {
            queue,
            in_flight,
            lingers,
            pacing: Pacing::new(Stage::Leader, context),
            group,
            linger: settings.linger.duration(),
            sync_wait: match members {
                ..=1 => Duration::ZERO,
                _ => settings.tick_duration() / 10,
            },
            worth_bytes: members * WORTH_PROPOSING_BYTES,
        }
    }

    /// Resolves when the sub-batch is committed.
    ///
    /// Cancel: the sub-batch may still be committed.
    pub(crate) async fn submit(&self, sub_batch: SubBatch, size: RequestSize) -> Result<(), WriteError> {
        let (bytes, hold) = (sub_batch.body().len(), self.pacing.hold(size));
        let queued = self.queue.push(sub_batch, bytes, |queued_bytes| {
            if queued_bytes >= self.worth_bytes || hold.wait.is_zero() {
                // Set before the check, so that an entry that ends in between sees it.
                self.lingers.store(true, Ordering::SeqCst);
                let is_idle = self.in_flight.available_permits() == IN_FLIGHT_MAX;
                return Instant::now() + if is_idle { Duration::ZERO } else { self.linger };
            }
            if queued_bytes == bytes && !self.sync_wait.is_zero() {
                let from = hold.wait.saturating_sub(self.sync_wait / 4);
                self.group.wal().gather(from..hold.wait + self.sync_wait);
            }
            Instant::now() + hold.wait
        });
        queued.map_err(|_| stopping())?.await.map_err(|_| stopping())?
    }

    /// Ends the task once the queued sub-batches are proposed.
    pub(crate) fn close(&self) {
        self.queue.close();
    }
}

impl Drop for ProposalBatcher {
    fn drop(&mut self) {
        self.close();
    }
}

fn stopping() -> WriteError {
    WriteError::NotLeader(None)
}

impl Task {
    async fn run(mut self) {
        loop {
            let waiting_since = Instant::now();
            if !self.queue.wait().await {
                return;
            }
            // A batch that was due earlier has waited for the disk or the followers, not for a CPU.
            self.delay.observe(self.queue.overdue().min(waiting_since.elapsed()));
            let Ok(permit) = Arc::clone(&self.in_flight).acquire_owned().await else {
                return;
            };
            self.lingers.store(false, Ordering::SeqCst);
            let (sub_batches, waiting) = self.queue.take();
            if sub_batches.is_empty() {
                continue;
            }
            let submitted = self.submit(sub_batches).await;
            let has_failed = self.stream.as_ref().map(|stream| Arc::clone(&stream.has_failed));
            let (queue, lingers) = (Arc::clone(&self.queue), Arc::clone(&self.lingers));
            self.tasks.spawn(async move {
                let outcome = async { committed(submitted?).await }.await;
                if let (Err(_), Some(has_failed)) = (&outcome, has_failed) {
                    has_failed.store(true, Ordering::Relaxed);
                }
                drop(permit);
                if lingers.load(Ordering::SeqCst) {
                    queue.hasten();
                }
                for done in waiting {
                    // The caller may have been cancelled.
                    let _ = done.send(outcome.clone());
                }
            });
        }
    }

    async fn submit(&mut self, sub_batches: Vec<SubBatch>) -> Result<PendingProposal<ShardMachine>, WriteError> {
        let stamped_unix_nanos = self.clock.unix_nanos();
        let mut builder = EntryBuilder::default();
        for sub_batch in &sub_batches {
            if builder.push(sub_batch.clone()).is_err() {
                let message = format!("the batch does not fit in one log entry of {ENTRY_BODY_BYTES_MAX} bytes");
                let refusal = ApiError::new(Kind::TooLarge, message);
                return Err(WriteError::Refused(refusal));
            }
        }
        let encode = move |entry| {
            let command = ShardCommand::Append {
                stamped_unix_nanos,
                entry,
            };
            command.encode()
        };
        let data = match self.continue_stream(&builder, stamped_unix_nanos) {
            Some(entry) => encode(entry),
            None if builder.body_bytes() <= INLINE_BYTES_MAX => encode(builder.finish()),
            None => {
                let built = self.cpu.run(move || encode(builder.finish())).await;
                built.map_err(WriteError::Refused)?
            }
        };
        let payload = Payload::with_hint(data, Arc::new(sub_batches));
        let submitted = tokio::time::timeout(COMMIT_TIMEOUT, self.group.submit(payload)).await;
        Ok(submitted.map_err(|_| stopping())??)
    }

    /// The entry as part of a stream; `None` if it is better compressed alone. A large entry gains little from a
    /// history, and a single copy would lose a whole stream to one damaged record.
    fn continue_stream(&mut self, builder: &EntryBuilder, salt: u64) -> Option<Bytes> {
        if !self.is_replicated || builder.body_bytes() > INLINE_BYTES_MAX {
            self.stream = None;
            return None;
        }
        let stream = self.stream.get_or_insert_with(|| OpenStream {
            entries: EntryStream::new(salt),
            begun: Instant::now(),
            has_failed: Arc::default(),
        });
        let is_usable = stream.begun.elapsed() < STREAM_AGE_MAX && !stream.has_failed.load(Ordering::Relaxed);
        if is_usable && let Some(entry) = stream.entries.push(builder) {
            return Some(entry);
        }
        stream.entries.restart(salt);
        (stream.begun, stream.has_failed) = (Instant::now(), Arc::default());
        stream.entries.push(builder)
    }
}

async fn committed(submitted: PendingProposal<ShardMachine>) -> Result<(), WriteError> {
    match tokio::time::timeout(COMMIT_TIMEOUT, submitted.outcome()).await {
        Ok(Ok((_, appended))) if appended.is_sealed => Err(WriteError::Sealed),
        // A flush or another leader has ended the stream. The router sends the sub-batches again.
        Ok(Ok((_, appended))) if appended.is_out_of_stream => Err(WriteError::NotLeader(None)),
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(error.into()),
        Err(_) => Err(WriteError::NotLeader(None)),
    }
}
