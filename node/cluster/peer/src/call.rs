//! Typed calls between nodes: a [`Call`] knows its response, and every other outcome is a [`CallError`].
//!
//! A new call carries the JSON of a serde type, as [`RunCommand`] does, so that the type is its schema and fields can be added.
//! The bytes of all messages are in [`crate::request`].

use std::sync::Arc;
use std::time::Duration;

use admin_protocol::DiskUsage;
use admin_protocol::{Command, NodeStatus};
use api_error::ApiError;
use bytes::Bytes;
use catalog::GroupKey;
use consensus::PeerError;
use model::{LogIndex, NodeId, TenantId};
use search::lookup::{TraceAnswer, TraceQuery};
use self_tracing::Span;
use tokio::time::Instant;
use usage::Received;
use wire::ingest::TraceExcess;

use crate::PeerTransport;
use crate::request::{PeerRequest as Request, PeerResponse as Response, TailEntry};

pub trait Call {
    /// The name of the call's span.
    const NAME: &'static str;
    type Response;

    fn request(self) -> Request;

    /// `None` for the response to another call.
    fn response(response: Response) -> Option<Self::Response>;
}

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// No response came. Unless it has refused the message, the peer may have executed the call.
    #[error(transparent)]
    Transport(#[from] PeerError),
    /// The peer does not lead, and may know who does.
    #[error("the node is not the leader")]
    NotLeader(Option<NodeId>),
    #[error("the generation is sealed")]
    Sealed,
    #[error("{0}")]
    Refused(ApiError),
    #[error("the response is malformed or of a newer program")]
    Malformed,
}

/// The outcome of a call, also of one that this node has served itself.
pub fn outcome<C: Call>(response: Response) -> Result<C::Response, CallError> {
    match response {
        Response::NotLeader { leader, .. } => Err(CallError::NotLeader(leader)),
        Response::Sealed { .. } => Err(CallError::Sealed),
        Response::Refused(refusal) => Err(CallError::Refused(refusal)),
        response => C::response(response).ok_or(CallError::Malformed),
    }
}

impl PeerTransport {
    /// Waits at most `timeout` for the response.
    ///
    /// Cancel: the peer may still execute the call.
    pub async fn ask<C: Call>(&self, to: NodeId, call: C, timeout: Duration) -> Result<C::Response, CallError> {
        self.decode::<C>(
            self.traced_round_trip(C::NAME, to, call.request().encode(), timeout)
                .await?,
        )
    }

    /// Asks all nodes at once, and returns the responses of those that answered, in the order of `nodes`.
    pub async fn ask_all<C: Call>(&self, nodes: &[NodeId], call: C, timeout: Duration) -> Vec<(NodeId, C::Response)> {
        let request = call.request().encode();
        let asking = Vec::from_iter(
            nodes
                .iter()
                .map(|node| self.traced_round_trip(C::NAME, *node, request.clone(), timeout)),
        );
        let responses = futures::future::join_all(asking).await;
        let decode = |(node, bytes): (&NodeId, Result<_, _>)| Some((*node, self.decode::<C>(bytes.ok()?).ok()?));
        nodes.iter().zip(responses).filter_map(decode).collect()
    }

    /// As [`Self::ask`], for a write. It is compressed, and waits until `due` for others to the same peer.
    pub async fn forward(
        &self,
        to: NodeId,
        call: Store,
        due: Instant,
        timeout: Duration,
    ) -> Result<TraceExcess, CallError> {
        self.decode::<Store>(
            self.round_trip_compressed(to, call.request().encode(), due, timeout)
                .await?,
        )
    }

    async fn traced_round_trip(
        &self,
        name: &'static str,
        to: NodeId,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        let span = Span::client(name).with_name("vivace.peer", to);
        span.record(span.run(self.round_trip(to, request, timeout)).await)
    }

    /// Also learns the address of a leader that the response names.
    fn decode<C: Call>(&self, bytes: Bytes) -> Result<C::Response, CallError> {
        let response = Response::decode(bytes).map_err(|_| CallError::Malformed)?;
        if let Response::NotLeader {
            leader: Some(leader),
            address: Some(address),
        } = &response
        {
            self.address_book().observe(*leader, address);
        }
        outcome::<C>(response)
    }
}

/// One page of committed entries. The page ends at `reached`, and the whole tail at `upto`.
#[derive(Debug)]
pub struct TailPage {
    pub entries: Vec<TailEntry>,
    pub reached: LogIndex,
    pub upto: LogIndex,
}

/// Declares calls as a table: their fields, their response, their message, and the messages that answer them. The variants of
/// [`Request`] say what each does.
macro_rules! calls {
    ($($name:ident { $($field:ident: $type:ty),* } -> $response:ty = $request:expr, $($pattern:pat => $value:expr),+;)*) => {$(
        #[derive(Debug, Clone)]
        pub struct $name { $(pub $field: $type),* }

        impl Call for $name {
            const NAME: &'static str = concat!("ask ", stringify!($name));
            type Response = $response;

            fn request(self) -> Request {
                let Self { $($field),* } = self;
                $request
            }

            fn response(response: Response) -> Option<$response> {
                let value = match response {
                    $($pattern => $value,)+
                    _ => return None,
                };
                Some(value)
            }
        }
    )*};
}

calls! {
    Join { name: Arc<str>, zone: Arc<str>, address: Arc<str>, feature_level: u32 } -> ()
        = Request::Join { name, zone, address, feature_level }, Response::Done => ();
    Propose { command: Bytes } -> LogIndex = Request::Propose(command), Response::At(index) => index;
    RingIndex {} -> LogIndex = Request::RingIndex, Response::At(index) => index;

    Store { group: GroupKey, frame: Bytes, is_small: bool } -> TraceExcess = Request::Store { group, frame, is_small },
        Response::Done => TraceExcess::default(), Response::Stored(left_out) => left_out;

    FindTrace { query: Box<TraceQuery> } -> TraceAnswer = Request::Trace(query), Response::Trace(answer) => answer;
    ReadTail { group: GroupKey, after: LogIndex, upto: Option<LogIndex> } -> TailPage = Request::Tail { group, after, upto },
        Response::Tail { entries, reached, upto } => TailPage { entries, reached, upto };
    CopyTail { group: GroupKey, after: LogIndex } -> TailPage = Request::Copy { group, after },
        Response::Tail { entries, reached, upto } => TailPage { entries, reached, upto };
    RemoteScan { scan: Bytes } -> Bytes = Request::RemoteScan(scan), Response::ScanResult(result) => result;
    ReadCopy { request: Bytes } -> Bytes = Request::ReadCopy(request), Response::Ranges(ranges) => ranges;
    LiveScan { scan: Bytes } -> Bytes = Request::LiveScan(scan), Response::ScanResult(result) => result;
    Lease { lease: Bytes } -> Bytes = Request::Job(lease), Response::Job(state) => state;

    GetLag {} -> Vec<(NodeId, u32)> = Request::Behind, Response::Behind(lag) => lag;
    GetDiskUsage {} -> DiskUsage = Request::DiskUsage, Response::DiskUsage(usage) => usage;
    ChangeSavedWork { request: Bytes } -> Bytes = Request::SavedWork(request), Response::SavedWork(changed) => changed;
    GetErasure {} -> Bytes = Request::Erasure, Response::Erasure(report) => report;
    CoordinateStop { request: Bytes } -> Bytes = Request::Stop(request), Response::Stop(response) => response;
    GetReceived { tenants: Vec<TenantId> } -> Vec<(TenantId, Received)>
        = Request::Received(tenants), Response::Received(counts) => counts;
    GetSampling { tenants: Vec<TenantId> } -> Bytes = Request::Sampling(tenants), Response::Sampling(report) => report;
    GetStatus {} -> NodeStatus = Request::AdminStatus, Response::AdminStatus(json) => serde_json::from_slice(&json).ok()?;
    RunCommand { command: Command } -> ()
        = Request::AdminCommand(serde_json::to_vec(&command).expect("a command has only strings as keys").into()),
        Response::Done => ();
}
