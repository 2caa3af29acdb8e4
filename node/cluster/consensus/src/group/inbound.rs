//! Handles inbound Raft RPCs from peers.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use openraft::raft::{AppendEntriesRequest, SnapshotResponse};
use parking_lot::Mutex;
use wal::{Level, Space, WalError};

use super::Core;
use crate::codec::decode_snapshot;
use crate::codec::wire::{
    PeerMessage, Request, encode_append_response, encode_snapshot_response, encode_transfer_response,
    encode_vote_response,
};
use crate::error::Source;
use crate::log_store::{entry_bytes, space_for};
use crate::network::PeerError;
use crate::raft::{Snapshot, Types, Vote};

/// The polling interval while the log's queue is full; it drains at the speed of the disk.
const CAPACITY_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Polls for one second in total, well within the leader's RPC timeout.
const CAPACITY_POLLS_MAX: u32 = 200;

fn refused(error: impl Into<Source>) -> PeerError {
    PeerError::Refused(error.into())
}

impl Core {
    /// Handles one RPC and returns its response.
    pub(crate) async fn handle_rpc(&self, message: PeerMessage) -> Result<PeerMessage, PeerError> {
        match Request::decode(&message).map_err(refused)? {
            Request::Vote(mut request) => {
                if let Some(from) = &mut request.leadership_transfer_from {
                    // The message says in which term a leader authorized the transfer, but not which leader.
                    let own = self.raft.with_raft_state(|state| *state.vote_ref()).await;
                    from.leader_id.node_id = own.map_err(refused)?.leader_id.node_id;
                }
                let response = self.raft.vote(request).await.map_err(refused)?;
                Ok(encode_vote_response(&response))
            }
            Request::PreVote(request) => {
                let response = self.raft.pre_vote(request).await.map_err(refused)?;
                Ok(encode_vote_response(&response))
            }
            Request::Append(request) => {
                self.wait_for_capacity(&request).await?;
                let response = self.raft.append_entries(request).await.map_err(refused)?;
                Ok(encode_append_response(&response))
            }
            Request::Snapshot { vote, snapshot } => {
                let (meta, snapshot) = decode_snapshot(self.id, &snapshot).map_err(refused)?;
                let installed = self.install(vote, Snapshot { meta, snapshot }).await?;
                Ok(encode_snapshot_response(&installed))
            }
            Request::TransferLeader(request) => {
                let response = self.raft.handle_transfer_leader(request).await.map_err(refused)?;
                Ok(encode_transfer_response(&response))
            }
        }
    }

    /// Handles a pipelined stream of appends in order. The responses end with the input, or after an error.
    pub(crate) fn handle_append_stream(
        self: &Arc<Self>,
        messages: BoxStream<'static, PeerMessage>,
    ) -> BoxStream<'static, Result<PeerMessage, PeerError>> {
        let rejection = Arc::new(Mutex::new(None::<PeerError>));
        let rejection_slot = rejection.clone();
        let this = self.clone();
        let requests = messages
            .then(move |message| {
                let this = this.clone();
                async move {
                    match Request::decode(&message) {
                        Ok(Request::Append(request)) => this.wait_for_capacity(&request).await.map(|()| request),
                        Ok(_) => Err(refused("a stream may contain only appends")),
                        Err(error) => Err(refused(error)),
                    }
                }
            })
            .scan(rejection_slot, |rejection_slot, request| {
                let request = request.map_err(|error| *rejection_slot.lock() = Some(error)).ok();
                futures::future::ready(request)
            });
        let responses = self.raft.stream_append(requests).map(|result| match result {
            Ok(result) => Ok(encode_append_response(&result)),
            Err(fatal) => Err(refused(fatal)),
        });
        // A rejected request ends the input stream; its error becomes the last response.
        let last = stream::once(async move { rejection.lock().take() })
            .filter_map(|rejection| futures::future::ready(rejection.map(Err)));
        Box::pin(responses.chain(last))
    }

    /// Persists a snapshot, then installs it in place of the group's state.
    async fn install(&self, vote: Vote, snapshot: Snapshot) -> Result<SnapshotResponse<Types>, PeerError> {
        let _one_at_a_time = self.receiving.lock().await;
        let (file, meta, state) = (self.snapshots.clone(), snapshot.meta.clone(), snapshot.snapshot.clone());
        let received = tokio::task::spawn_blocking(move || file.receive(&meta, &state)).await;
        let received = received.map_err(refused)?;
        received.map_err(|error| {
            tracing::warn!(group = %self.id, %error, "cannot store the leader's snapshot; the leader will send it again");
            refused(error)
        })?;
        let installed = self.raft.install_full_snapshot(vote, snapshot).await;
        self.snapshots.discard_received();
        installed.map_err(refused)
    }

    /// Waits until the log can accept these entries without blocking; refuses them if it is full or stays busy.
    ///
    /// openraft stops the group if an append fails; a request refused here is retried by the leader instead. This check
    /// is more lenient than that of [`super::Group::propose`], so that an entry that a leader has accepted still fits
    /// on its followers.
    async fn wait_for_capacity(&self, request: &AppendEntriesRequest<Types>) -> Result<(), PeerError> {
        if request.entries.is_empty() || space_for(&request.entries) == Space::Reserved {
            return Ok(());
        }
        let bytes = request.entries.iter().map(entry_bytes).sum();
        for _ in 0..CAPACITY_POLLS_MAX {
            match self.wal.admit(bytes) {
                Err(WalError::Throttled { .. }) => tokio::time::sleep(CAPACITY_POLL_INTERVAL).await,
                Err(full @ WalError::Full { .. }) if self.wal.level() >= Level::ReservedOnly => {
                    return Err(refused(full));
                }
                _ => return Ok(()),
            }
        }
        Err(refused("the log is busy"))
    }
}
