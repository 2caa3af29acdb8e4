//! Adapts a [`PeerNetwork`] to openraft's network interface.
//!
//! openraft's own multi-group helper overrides neither the append stream nor pre-votes, so it would send one append at a
//! time and grant every pre-vote; hence this adapter.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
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
    AppendEntriesRequest, SnapshotResponse, StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use seeded_bugs::SeededBug;

use super::contacts::{Contacts, Stamp};
use super::{Peer, PeerError, PeerMessage, PeerNetwork, TrafficClass};
use crate::codec::wire::{
    Request, decode_append_response, decode_snapshot_response, decode_transfer_response, decode_vote_response,
};
use crate::codec::{CodecError, encode_snapshot};
use crate::payload::GroupId;
use crate::raft::{Snapshot, Types, Vote};

type Appended = Result<StreamAppendResult<Types>, RPCError<Types>>;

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
    pub(crate) contacts: Arc<Contacts>,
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
            contacts: self.contacts.clone(),
        }
    }
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> PeerClient {
        // A new leader, or a new member, need not wait for the first heartbeat.
        self.contacts.mark_active(target);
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
    contacts: Arc<Contacts>,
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
        let (member, previous) = (self.to.node.0, request.prev_log_id);
        self.contacts.mark_active(member);
        let stamp = self.contacts.stamp(&request.vote);
        let response = match self
            .call(Request::Append(request), within, decode_append_response)
            .await
        {
            Err(_) if seeded_bugs::is(SeededBug::HeartbeatVouches) => Ok(previous),
            response => response?,
        };
        self.contacts.on_response(member, stamp, &response);
        Ok(response)
    }

    /// Refuses to begin a stream or a snapshot while the leader is silent for want of a majority. openraft retries.
    fn check_active(&self) -> Result<(), RPCError<Types>> {
        match self.contacts.is_active(self.to.node.0) {
            true => Ok(()),
            false => Err(rpc_error(PeerError::Unreachable("heartbeats are paused".into()))),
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
        let pipeline = Pipeline::Waiting {
            input: Box::pin(end_when_stuck(end_when_deposed(input))),
        };
        let this = &*self;
        let appended = stream::unfold(pipeline, move |pipeline| pipeline.next(this));
        Box::pin(async move { Ok(Box::pin(appended) as BoxStream<'s, Appended>) })
    }
}

/// Ends a stream before a request that carries the commit index of a later leadership.
///
/// openraft checks that it still leads and only then reads the commit index. If the node loses and regains the group in
/// between, a follower of the old term would apply entries that were never committed. A leader publishes only commits
/// of its own entries, so the entry's leader id tells the two apart.
fn end_when_deposed(
    input: impl Stream<Item = AppendEntriesRequest<Types>> + Send + 'static,
) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send + 'static {
    input.take_while(|request| {
        let committed_by = request.leader_commit.map(|commit| commit.leader_id);
        futures::future::ready(committed_by <= Some(request.vote.leader_id))
    })
}

/// Ends a stream that would never send anything again.
///
/// When the log has purged entries that a member lacks, openraft sends it a snapshot. Meanwhile it may resume an
/// earlier command to send just those entries. It then sends a hundred empty requests a second and ignores its work
/// after the snapshot, so the member gets nothing until the next election. These requests are empty although later
/// entries are committed; a single such request is normal, and announces a commit. When a stream ends, openraft checks
/// for new commands.
fn end_when_stuck(
    input: impl Stream<Item = AppendEntriesRequest<Types>> + Send + 'static,
) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send + 'static {
    let mut was_stuck = false;
    input.take_while(move |request| {
        let is_stuck = request.entries.is_empty() && request.leader_commit > request.prev_log_id;
        let should_continue = !(is_stuck && was_stuck);
        was_stuck = is_stuck;
        futures::future::ready(should_continue)
    })
}

type Requests = BoxStream<'static, AppendEntriesRequest<Types>>;
type Responses = BoxStream<'static, Result<PeerMessage, PeerError>>;
/// The requests of a stream that await their response, oldest first.
type Outstanding = Arc<Mutex<VecDeque<Stamp>>>;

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
                if let Err(error) = client.check_active() {
                    return Some((Err(error), Self::Ended));
                }
                let last = first.entries.last().map(|entry| entry.log_id).or(first.prev_log_id);
                let outstanding = Outstanding::default();
                let (to, sent, contacts) = (client.to, outstanding.clone(), client.contacts.clone());
                // A shard's followers only store its entries, so they learn of a commit with the next entry or
                // heartbeat. This halves the messages. The ring's members wait for their commands to be applied.
                let is_urgent = move |request: &AppendEntriesRequest<Types>| {
                    futures::future::ready(to.group == GroupId::Ring || !request.entries.is_empty())
                };
                sent.lock().push_back(contacts.stamp(&first.vote));
                let rest = input.filter(is_urgent).inspect(move |request| {
                    sent.lock().push_back(contacts.stamp(&request.vote));
                });
                let requests = stream::iter([first])
                    .chain(rest)
                    .map(|request| Request::Append(request).encode());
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
            Err(_) if outstanding.lock().is_empty() => was_outstanding = false,
            Err(_) if was_outstanding => return Some((Err(stalled()), Pipeline::Ended)),
            Err(_) => was_outstanding = true,
        }
    };
    let stamp = outstanding.lock().pop_front();
    let result = response.map_err(rpc_error).and_then(|message| {
        decode_append_response(&message).map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))
    });
    if let (Some(stamp), Ok(response)) = (stamp, &result) {
        client.contacts.on_response(client.to.node.0, stamp, response);
    }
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
        self.check_active()?;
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

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use openraft::EntryPayload;

    use super::*;
    use crate::raft::{Entry, LeaderId, LogId};

    fn log_id(index: u64) -> LogId {
        LogId::new(LeaderId { term: 1, node_id: 1 }, index)
    }

    /// An append of `entries` entries after `previous`, with commit index `committed`.
    fn append(previous: u64, entries: u64, committed: u64) -> AppendEntriesRequest<Types> {
        let entry = |index| Entry {
            log_id: log_id(index),
            payload: EntryPayload::Blank,
        };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(previous)),
            entries: (previous + 1..=previous + entries).map(entry).collect(),
            leader_commit: Some(log_id(committed)),
        }
    }

    #[test]
    fn a_commit_of_a_later_leadership_is_not_sent() {
        let later = AppendEntriesRequest {
            leader_commit: Some(LogId::new(LeaderId { term: 3, node_id: 1 }, 6)),
            ..append(5, 1, 5)
        };
        let requests = stream::iter([append(4, 1, 4), later, append(6, 1, 5)]);
        assert_eq!(end_when_deposed(requests).count().now_or_never(), Some(1));
    }

    #[test]
    fn a_stream_stuck_on_purged_entries_ends() {
        let sent = |requests: Vec<AppendEntriesRequest<Types>>| {
            let all = end_when_stuck(stream::iter(requests)).count();
            all.now_or_never().unwrap()
        };
        let stuck = || append(5, 0, 9);
        assert_eq!(sent(vec![append(2, 3, 2), stuck(), stuck(), stuck()]), 2);
        // Empty requests that announce a commit do not end the stream, nor do stuck requests followed by entries.
        assert_eq!(sent(vec![append(9, 0, 8), append(9, 0, 9), append(9, 0, 9)]), 3);
        assert_eq!(sent(vec![stuck(), append(5, 4, 9), stuck(), append(5, 4, 9)]), 4);
    }
}
