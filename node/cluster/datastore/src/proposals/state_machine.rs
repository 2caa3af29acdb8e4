//! Adapts a shard to the Raft state machine interface.

use std::sync::Arc;

use bytes::Bytes;
use consensus::{AppliedPosition, Machine, MachineError, MachineSnapshot, Payload, SnapshotPoint};
use model::LogIndex;
use shard::live::shard_state::{AppendResult, Shard};
use wire::frame::SubBatch;

#[derive(Debug)]
pub(crate) struct ShardMachine {
    shard: Arc<Shard>,
}

impl ShardMachine {
    pub(crate) fn new(shard: Arc<Shard>) -> Self {
        Self { shard }
    }
}

impl Machine for ShardMachine {
    type Response = AppendResult;

    fn apply(&mut self, at: AppliedPosition, payload: Payload) -> Result<AppendResult, MachineError> {
        let hint = payload.hint::<Vec<SubBatch>>();
        let hint = hint.as_ref().map(|sub_batches| sub_batches.as_slice());
        let applied = match at.is_own {
            true => self.shard.apply_own(at.index, payload.data(), hint),
            false => self.shard.apply(at.index, payload.data(), hint),
        };
        applied.map_err(|error| MachineError(error.into()))
    }

    fn publish(&mut self, applied: LogIndex) {
        self.shard.pass(applied);
    }

    fn snapshot(&self) -> MachineSnapshot {
        let (at, state) = self.shard.snapshot();
        MachineSnapshot {
            point: SnapshotPoint::At(at),
            state,
        }
    }

    fn install(&mut self, at: LogIndex, state: Bytes) -> Result<(), MachineError> {
        self.shard
            .install(at, state)
            .map_err(|error| MachineError(error.into()))
    }
}
