//! The ring: the metadata Raft group, which holds the members, the shard map and the block catalog.
//!
//! [`RingState`] is deterministic: it applies or refuses a command using only the command's timestamp. [`RingMachine`]
//! lets a [`crate::Group`] replicate it and gives readers an immutable copy after every run of commands. The ring is
//! not on the write path: without it, spans are still accepted and queries of recent data are served; only flushes and
//! changes of the map wait.
//!
//! Invariants:
//! - The shards' ranges partition the hash space. A generation number is used once per shard, ever.
//! - A generation that was replaced stays listed as [`SealedGeneration`] until blocks cover its log up to its last entry, so
//!   readers never miss entries that a leader with a stale map still acknowledged.
//! - Ring time goes backwards only by [`Body::ResetClock`]. After a jump of more than [`JUMP_NANOS`] it is untrusted
//!   until it has advanced steadily for as long; meanwhile nothing may be deleted for its age.
//! - Every lease holder has a fencing token that was never issued before.
//! - Equal states encode to equal bytes; installing a snapshot restores the state exactly.
//!
//! Out of scope: choosing the commands (`datastore`), the catalog's rules ([`catalog`]).

mod clock;
mod command;
mod encoding;
mod lease;
mod map;
mod node;
mod state;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use model::LogIndex;
use parking_lot::Mutex;
use tokio::sync::watch;

pub use self::clock::{JUMP_NANOS, RingClock};
pub use self::command::{Body, RingChange, RingCommand, RingCommandError};
pub use self::lease::{LEASES_MAX, Lease, LeaseName, Leases};
pub use self::map::{HashRange, MEMBERS_MAX, SHARDS_MAX, SealedGeneration, ShardMap, ShardRecord};
pub use self::node::{NODES_MAX, NodeRecord, NodeState};
pub use self::state::{RingState, SETTINGS_BYTES_MAX, TENANTS_MAX, TenantRecord};
use crate::payload::{AppliedPosition, Payload};
use crate::state_machine::{Machine, MachineError, MachineSnapshot, SnapshotPoint};

/// The result of applying a ring command.
pub type RingResponse = Result<RingChange, RingCommandError>;

/// The ring's state at some point of its log.
#[derive(Debug, Clone, Default)]
pub struct RingView {
    /// The last applied entry.
    pub applied: LogIndex,
    /// The state after the applied entries.
    pub state: RingState,
}

/// Maximum number of results that a member keeps. A node that forwarded a command to the leader waits seconds for its
/// result here, and the ring commits some tens of commands per second.
const RESULTS_MAX: usize = 4_096;

/// The results of the ring's latest commands, on this member.
///
/// Results are deterministic, so a node that forwarded a command learns the result by applying it; by then its own view
/// shows the change too.
#[derive(Debug, Clone, Default)]
pub struct RingResults {
    latest: Arc<Mutex<VecDeque<(LogIndex, RingResponse)>>>,
}

impl RingResults {
    /// The result of the command at `index`. `None` if the command is not applied here yet, was covered by a snapshot,
    /// or its result was evicted.
    pub fn at(&self, index: LogIndex) -> Option<RingResponse> {
        let latest = self.latest.lock();
        let at = latest.binary_search_by_key(&index, |(index, _)| *index).ok()?;
        latest.get(at).map(|(_, response)| response.clone())
    }

    fn push(&self, index: LogIndex, response: &RingResponse) {
        let mut latest = self.latest.lock();
        if latest.len() == RESULTS_MAX {
            latest.pop_front();
        }
        latest.push_back((index, response.clone()));
    }
}

/// The state machine of [`crate::GroupId::Ring`].
#[derive(Debug)]
pub struct RingMachine {
    state: RingState,
    readers: watch::Sender<Arc<RingView>>,
    answers: RingResults,
}

impl RingMachine {
    /// Returns an empty ring and the readers' view, which follows the state, including across snapshot installs.
    pub fn new() -> (Self, watch::Receiver<Arc<RingView>>) {
        let (readers, view) = watch::channel(Arc::default());
        (
            Self {
                state: RingState::default(),
                readers,
                answers: RingResults::default(),
            },
            view,
        )
    }

    /// A handle to the results of the latest commands.
    pub fn results(&self) -> RingResults {
        self.answers.clone()
    }
}

impl Machine for RingMachine {
    type Response = RingResponse;

    fn apply(&mut self, at: AppliedPosition, payload: Payload) -> Result<RingResponse, MachineError> {
        let command = RingCommand::decode(payload.data()).map_err(|error| MachineError(error.into()))?;
        let response = self.state.apply(command);
        self.answers.push(at.index, &response);
        Ok(response)
    }

    fn publish(&mut self, applied: LogIndex) {
        self.readers.send_replace(Arc::new(RingView {
            applied,
            state: self.state.clone(),
        }));
    }

    fn snapshot(&self) -> MachineSnapshot {
        MachineSnapshot {
            point: SnapshotPoint::Applied,
            state: self.state.encode().into(),
        }
    }

    fn install(&mut self, _: LogIndex, state: Bytes) -> Result<(), MachineError> {
        self.state = RingState::decode(&state).map_err(|error| MachineError(error.into()))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
