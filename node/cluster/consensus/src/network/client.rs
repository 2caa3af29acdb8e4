//! Adapts a [`PeerNetwork`] to openraft's network interface.
//!
//! openraft's own multi-group helper overrides neither the append stream nor pre-votes, so it would send one append at a
//! time and grant every pre-vote; hence this adapter.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use model::NodeId;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::EmptyNode;
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use seeded_bugs::SeededBug;

use super::{Peer, PeerError, PeerMessage, PeerNetwork, TrafficClass};
use crate::codec::wire::{
    Request, decode_append_response, decode_snapshot_response, decode_transfer_response, decode_vote_response,
};
use crate::codec::{CodecError, encode_snapshot};
use crate::payload::GroupId;
use crate::raft::{Snapshot, Types, Vote};

type Appended = Result<AppendResult<Types>, RPCError<Types>>;

/// Timeouts of a peer's client.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StreamLimits {
    /// A request without a response for this long breaks the stream, so that a hung peer does not hold a window of
    /// entries. Longer than a slow sync; openraft's own limit would be one heartbeat.
    pub(crate) stall_max: Duration,
    /// Timeout of one snapshot transfer.
    pub(crate) snapshot_max: Duration,
}

/// Creates clients for the members of one group.
#[derive(Debug, Clone)]
pub(crate) struct Peers {
    pub(crate) network: Arc<dyn PeerNetwork>,
    pub(crate) group: GroupId,
    pub(crate) limits: StreamLimits,
}

impl Peers {
    fn client(&self, node: u64, class: TrafficClass) -> PeerClient {
        PeerClient {
            network: self.network.clone(),
            to: Peer {
                node: NodeId(node),
                group: self.group,
            },
            class,
            limits: self.limits,
        }
    }
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> PeerClient {
        self.client(target, TrafficClass::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _: &EmptyNode) -> PeerClient {
        self.client(target, TrafficClass::Control)
    }

    async fn new_snapshot_client(&mut self, target: u64, _: &EmptyNode) -> PeerClient {
        self.client(target, TrafficClass::Snapshot)
    }
}

/// The client for one member.
#[derive(Debug)]
pub(crate) struct PeerClient {
    network: Arc<dyn PeerNetwork>,
    to: Peer,
    class: TrafficClass,
    limits: StreamLimits,
}

impl PeerClient {
    /// A single call. All but snapshots use the control connection, which entries cannot block.
    async fn call<T>(
        &self,
        request: Request,
        within: Duration,
        decode: impl FnOnce(&PeerMessage) -> Result<T, CodecError>,
    ) -> Result<T, RPCError<Types>> {
        let class = match request {
            Request::Snapshot { .. } => TrafficClass::Snapshot,
            _ => TrafficClass::Control,
        };
        let response = self.network.call(self.to, class, request.encode(), within);
        let response = match tokio::time::timeout(within, response).await {
            Ok(response) => response.map_err(rpc_error)?,
            Err(_) => return Err(stalled()),
        };
        decode(&response).map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))
    }

    async fn heartbeat(&self, request: AppendEntriesRequest<Types>, within: Duration) -> Appended {
        let previous = request.prev_log_id;
        let response = self.call(Request::Append(request), within, decode_append_response);
        match response.await {
            Err(_) if seeded_bugs::is(SeededBug::HeartbeatVouches) => Ok(Ok(previous)),
            response => response,
        }
    }
}

fn rpc_error(error: PeerError) -> RPCError<Types> {
    match &error {
        PeerError::Unreachable(_) | PeerError::Refused(_) => RPCError::Unreachable(Unreachable::new(&error)),
        PeerError::Broken(_) => RPCError::Network(NetworkError::new(&error)),
    }
}

fn stalled() -> RPCError<Types> {
    let error = io::Error::new(io::ErrorKind::TimedOut, "peer did not answer in time");
    RPCError::Unreachable(Unreachable::new(&error))
}

impl NetBackoff<Types> for PeerClient {
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

impl NetStreamAppend<Types> for PeerClient {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        if self.class == TrafficClass::Control {
            // Heartbeats are not pipelined: each is a single call.
            let this = &*self;
            let responses = input.then(move |request| this.heartbeat(request, option.soft_ttl()));
            return Box::pin(async move { Ok(Box::pin(responses) as BoxStream<'s, Appended>) });
        }
        let pipeline = Pipeline::Waiting { input: Box::pin(input) };
        let this = &*self;
        let appended = stream::unfold(pipeline, move |pipeline| pipeline.next(this));
        Box::pin(async move { Ok(Box::pin(appended) as BoxStream<'s, Appended>) })
    }
}

type Requests = BoxStream<'static, AppendEntriesRequest<Types>>;
type Responses = BoxStream<'static, Result<PeerMessage, PeerError>>;
/// The number of a stream's requests that await their response.
type Outstanding = Arc<AtomicUsize>;

/// The state of a stream of appends, from its first request to its last response.
enum Pipeline {
    /// Nothing to send yet. openraft backs off inside its stream of requests, so the connection must not be opened
    /// before the first request arrives: a peer that is down would otherwise be retried in a tight loop.
    Waiting { input: Requests },
    /// Many requests may be in flight.
    Open {
        responses: Responses,
        outstanding: Outstanding,
    },
    /// An error was the last item.
    Ended,
}

impl Pipeline {
    async fn next(self, client: &PeerClient) -> Option<(Appended, Self)> {
        match self {
            Self::Waiting { mut input } => {
                let first = input.next().await?;
                let last = first.entries.last().map(|entry| entry.log_id).or(first.prev_log_id);
                let outstanding = Outstanding::default();
                let (to, sent) = (client.to, outstanding.clone());
                // A shard's followers only store its entries, so they learn of a commit with the next entry or
                // heartbeat. This halves the messages. The ring's members wait for their commands to be applied.
                let is_urgent = move |request: &AppendEntriesRequest<Types>| {
                    futures::future::ready(to.group == GroupId::Ring || !request.entries.is_empty())
                };
                let requests = stream::iter([first])
                    .chain(input.filter(is_urgent))
                    .map(move |request| {
                        sent.fetch_add(1, Ordering::Relaxed);
                        Request::Append(request).encode()
                    });
                let opening = client.network.stream(to, Box::pin(requests));
                match tokio::time::timeout(client.limits.stall_max, opening).await {
                    Ok(Ok(responses)) => next_response(responses, outstanding, client).await,
                    Ok(Err(_)) if seeded_bugs::is(SeededBug::CountUnreachable) => Some((Ok(Ok(last)), Self::Ended)),
                    Ok(Err(error)) => Some((Err(rpc_error(error)), Self::Ended)),
                    Err(_) => Some((Err(stalled()), Self::Ended)),
                }
            }
            Self::Open { responses, outstanding } => next_response(responses, outstanding, client).await,
            Self::Ended => None,
        }
    }
}

/// The next response; an error is the last item. A stall is an error only if a request was outstanding for the whole
/// last half of `stall_max`, so a request sent just before the check gets its full time.
async fn next_response(
    mut responses: Responses,
    outstanding: Outstanding,
    client: &PeerClient,
) -> Option<(Appended, Pipeline)> {
    let mut was_outstanding = false;
    let response = loop {
        match tokio::time::timeout(client.limits.stall_max / 2, responses.next()).await {
            Ok(response) => break response?,
            Err(_) if outstanding.load(Ordering::Relaxed) == 0 => was_outstanding = false,
            Err(_) if was_outstanding => return Some((Err(stalled()), Pipeline::Ended)),
            Err(_) => was_outstanding = true,
        }
    };
    outstanding.fetch_sub(1, Ordering::Relaxed);
    let result = response.map_err(rpc_error).and_then(|message| {
        decode_append_response(&message).map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))
    });
    match result {
        Ok(Ok(_)) => Some((result, Pipeline::Open { responses, outstanding })),
        // An error, a conflict or a higher vote ends the stream; openraft may open a new one at another index.
        _ => Some((result, Pipeline::Ended)),
    }
}

impl NetVote<Types> for PeerClient {
    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call(Request::Vote(request), option.soft_ttl(), decode_vote_response)
            .await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call(Request::PreVote(request), option.soft_ttl(), decode_vote_response)
            .await
    }
}

impl NetSnapshot<Types> for PeerClient {
    type SnapshotData = bytes::Bytes;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let snapshot = encode_snapshot(self.to.group, &snapshot.meta, &snapshot.snapshot);
        let request = Request::Snapshot { vote, snapshot };
        let sending = self.call(request, self.limits.snapshot_max, decode_snapshot_response);
        tokio::select! {
            sent = sending => sent.map_err(StreamingError::from),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }
}

impl NetTransferLeader<Types> for PeerClient {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        // The target waits for its log to be synced before it responds, up to an election timeout.
        let within = self.limits.stall_max;
        self.call(Request::TransferLeader(request), within, decode_transfer_response)
            .await
    }
}
