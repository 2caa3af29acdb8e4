//! Background jobs on all nodes: merges, trace-id indexes, thinning, erasure, deletion and repair, leased out by the
//! ring's leader.
//!
//! ```text
//! leader   plan ─► Scheduler: a free slot ─► Grant ─► Renew … Renew ─► check rules and safeguards ─► catalog
//! worker                                       └► read, write, Announce, upload ─► the catalog command ─┘
//! ```
//! Invariants:
//! - **A worker commits nothing.** It returns a catalog command, and the leader that granted the lease proposes it. So
//!   rules and safeguards are checked on one node, and a job whose lease has expired leaves at most an orphan.
//! - **The catalog fences.** A deposed leader may still propose a result; it is accepted only if its inputs are there.
//! - **A lease is state in memory** of both nodes, and costs messages only while its job runs. Each side gives it up
//!   after [`LEASE`] without the other.
//! - A node runs at most `compaction.jobs_max` jobs, whichever leaders granted them.
//! - A job that has failed is retried with a backoff, whatever its kind (`retries`).
//!
//! Out of scope: choosing the jobs ([`crate::compaction`], [`crate::indexes::trace_index`], `lifecycle`), the network (`datastore`).

mod encoding;
mod retries;
mod scheduler;
mod slots;
mod threads;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Command, ObjectId};
use futures::future::BoxFuture;
use model::{BlockId, TenantId, TraceId};

pub use self::scheduler::{LeasedRunner, Scheduler, Slot, Workers};
pub use self::slots::Slots;
pub use self::threads::JobThreads;
pub use self::worker::Worker;
pub use crate::error::JobFailure;
use crate::error::Result;
use crate::store::transfer::MendOutcome;

/// A lease ends this long after its last renewal.
pub const LEASE: Duration = Duration::from_secs(15);
/// A worker answers a renewal when the job ends, or after this time.
const RENEWAL: Duration = Duration::from_secs(3);
/// Maximum number of trace ids in a job or its output: 16 MiB, half of the largest message between nodes.
pub const TRACES_MAX: usize = 1 << 20;

/// The work that a lease covers.
#[derive(Debug, Clone, PartialEq)]
pub enum JobSpec {
    /// Merge these blocks into one.
    Merge { inputs: Vec<BlockId> },
    /// Merge these blocks into one of whole traces and a seam.
    Settle { inputs: Vec<BlockId> },
    /// Build a trace-id index of `blocks` that replaces the indexes `old`.
    Index {
        tenant: TenantId,
        old: Vec<ObjectId>,
        blocks: Vec<BlockId>,
    },
    /// Build a word index of `blocks` and of the indexes `old`, which it replaces.
    IndexWords {
        tenant: TenantId,
        old: Vec<ObjectId>,
        blocks: Vec<BlockId>,
    },
    /// Add up the summaries of `blocks`, of one period of `hours`, in place of the rollups `old`.
    RollUp {
        tenant: TenantId,
        old: Vec<ObjectId>,
        blocks: Vec<BlockId>,
        hours: u32,
    },
    /// Find the long traces among these placement hashes, of which `oldest` is the first block that was not searched.
    FindLongTraces {
        tenant: TenantId,
        hashes: (u64, u64),
        oldest: BlockId,
    },
    /// Rewrite a block with the traces that a query of `keep` matches, and a sample of the others.
    Thin {
        block: BlockId,
        keep: Vec<String>,
        keep_percent: f64,
        /// The id of the tenant's own rules of classification, if the queries depend on them. The worker must have the same.
        classification: Option<u64>,
    },
    /// Rewrite a block without these traces, which ascend, and without the names of services that `erase` matches.
    Erase {
        block: BlockId,
        traces: Arc<[TraceId]>,
        erase: Vec<String>,
    },
    /// Find which of these traces, which ascend, each block holds. The job carries the records, because the blocks may
    /// leave the catalog meanwhile.
    Probe { blocks: Catalog, traces: Arc<[TraceId]> },
    /// Delete those of these objects from the store that the catalog lists for deletion.
    Delete { objects: Vec<ObjectId> },
    /// Verify these objects, and copy them from the backup unless they are intact.
    Repair { objects: Vec<ObjectId> },
}

/// The result of a job that did not fail.
#[derive(Debug, Clone, PartialEq)]
pub enum JobOutput {
    /// An input has left the catalog.
    Obsolete,
    /// The command that commits the job's upload.
    Change {
        command: Box<Command>,
        /// Blocks that an index leaves out because they cannot be read.
        damaged: Vec<BlockId>,
    },
    /// The command that commits a thinned block, and the dropped traces that other blocks may hold parts of, ascending.
    Thinned { command: Box<Command>, split: Vec<TraceId> },
    /// For the first blocks of a probe, in order: the traces that it may hold, or why it cannot be read. The list ends
    /// early when it reaches [`TRACES_MAX`].
    Held(Vec<Result<Vec<TraceId>, String>>),
    /// For each object of a repair, in order.
    Repaired(Vec<MendOutcome>),
}

impl JobOutput {
    pub(crate) fn change(command: Command) -> Self {
        Self::Change {
            command: Box::new(command),
            damaged: Vec::new(),
        }
    }
}

/// Runs jobs, on this node or on another.
pub trait JobRunner: Send + Sync {
    /// Errors, cancel: the catalog's blocks are unchanged; the garbage collector deletes any upload.
    fn run(&self, job: JobSpec) -> BoxFuture<'_, Result<JobOutput>>;
}

/// From the leader to a worker.
#[derive(Debug, Clone, PartialEq)]
pub enum LeaseRequest {
    /// Start a job, once the worker's catalog has reached `revision`. `lease` is never reused.
    Grant { lease: u128, revision: u64, job: JobSpec },
    /// Extend a lease, and wait briefly for the job's end.
    Renew { lease: u128 },
}

/// From a worker to the leader.
#[derive(Debug, Clone, PartialEq)]
pub enum LeaseResponse {
    Running,
    Done(JobOutput),
    Failed(JobFailure),
    /// To a grant: no slot is free. To a renewal: the lease has expired, or the node has restarted.
    Refused,
}

#[cfg(test)]
mod tests;
