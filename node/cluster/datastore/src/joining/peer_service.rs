//! The handler of peer RPC requests.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use consensus::ConsensusError;
use consensus::ring::{NodeRecord, NodeState, RingCommand};
use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use model::{LogIndex, NodeId};
use parking_lot::RwLock;
use shard::jobs::{LeaseRequest, Worker};
use tonic::Status;
use wire::ingest::TraceExcess;

use crate::admin_api::Admin;
use crate::membership::ring::RingClient;
use crate::orderly_stop::OrderlyStop;
use crate::proposals::pacing::RequestSize;
use crate::proposals::proposal_batcher::WriteError;
use crate::read::live_tails::{LiveTails, LogBound};
use crate::read::reader::Reader;
use crate::storage::{peer_copies, replica_lag};
use crate::write::router::Router;
use backend::api_error::{ApiError, Kind};
use backend::querier::Querier as _;
use peer::PeerTransport;
use peer::accept::RequestHandler;
use peer::hello::Hello;
use peer::request::{PeerRequest, PeerResponse};
use peer::scanners::ScannerLink;
use process::cpu::run_on;

/// The components behind the peer service; empty while the node is being built.
#[derive(Default)]
pub(crate) struct PeerService {
    parts: RwLock<Option<Arc<PeerServiceParts>>>,
    worker: RwLock<Option<Arc<Worker>>>,
    admin: RwLock<Weak<Admin>>,
    orderly_stop: RwLock<Weak<OrderlyStop>>,
}

pub(crate) struct PeerServiceParts {
    pub(crate) ring: Arc<RingClient>,
    pub(crate) peers: PeerTransport,
    /// `None` while the shards are being opened.
    pub(crate) shards: Option<ShardServices>,
}

/// The components that serve requests for local shards.
pub(crate) struct ShardServices {
    pub(crate) router: Arc<Router>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) tails: Arc<LiveTails>,
}

impl PeerService {
    /// Starts serving requests.
    pub(crate) fn open(&self, parts: PeerServiceParts) {
        *self.parts.write() = Some(Arc::new(parts));
    }

    /// Starts taking jobs from the ring's leader.
    pub(crate) fn serve_jobs(&self, worker: Arc<Worker>) {
        *self.worker.write() = Some(worker);
    }

    /// Starts taking the admin requests that other nodes forward to the ring's leader.
    pub(crate) fn serve_admin(&self, admin: &Arc<Admin>) {
        *self.admin.write() = Arc::downgrade(admin);
    }

    /// Starts answering the nodes that are stopping.
    pub(crate) fn serve_stops(&self, orderly_stop: &Arc<OrderlyStop>) {
        *self.orderly_stop.write() = Arc::downgrade(orderly_stop);
    }

    fn reader(&self) -> Option<Arc<Reader>> {
        Some(Arc::clone(&self.parts.read().as_ref()?.shards.as_ref()?.reader))
    }

    /// Stops serving requests.
    pub(crate) fn close(&self) {
        *self.worker.write() = None;
        *self.admin.write() = Weak::new();
        *self.parts.write() = None;
    }
}

impl RequestHandler for PeerService {
    fn answer(&self, caller: Arc<Hello>, request: Bytes) -> BoxFuture<'static, Result<Bytes, Status>> {
        let (parts, worker) = (self.parts.read().clone(), self.worker.read().clone());
        let admin = self.admin.read().upgrade();
        let orderly_stop = self.orderly_stop.read().upgrade();
        async move {
            let parts = parts.ok_or_else(|| Status::unavailable("the node is starting or stopping"))?;
            let request = PeerRequest::decode(request).map_err(|error| Status::invalid_argument(error.to_string()))?;
            if let (PeerRequest::Job(job), Some(worker)) = (&request, worker) {
                let job = LeaseRequest::decode(job).map_err(|error| Status::invalid_argument(error.to_string()))?;
                return Ok(PeerResponse::Job(worker.handle(job).await.encode().into()).encode());
            }
            if let (PeerRequest::Stop(request), Some(orderly_stop)) = (&request, orderly_stop) {
                let response = orderly_stop.serve(request).await;
                let response = response.map_err(|error| Status::invalid_argument(error.to_string()))?;
                return Ok(PeerResponse::Stop(response).encode());
            }
            let response = match (request, admin) {
                (PeerRequest::AdminCommand(command), Some(admin)) => admin.serve_command(&command).await,
                (PeerRequest::AdminStatus, Some(admin)) => admin.serve_status().await,
                (request, _) => parts.reply(&caller, request).await,
            };
            Ok(response.encode())
        }
        .boxed()
    }

    fn scanner_name(&self) -> Option<String> {
        Some(self.reader()?.node_context.scanners.load().certificate_name.clone())
    }

    fn use_scanner(&self, link: ScannerLink) -> BoxFuture<'static, ()> {
        // A scanner that comes before the shards are open dials again.
        let using = self.reader().map(|reader| reader.use_scanner(link));
        OptionFuture::from(using).map(drop).boxed()
    }
}

impl PeerServiceParts {
    async fn reply(&self, caller: &Hello, request: PeerRequest) -> PeerResponse {
        match (request, &self.shards) {
            (
                PeerRequest::Join {
                    name,
                    zone,
                    address,
                    feature_level,
                },
                _,
            ) => {
                let view = self.ring.ring_view();
                let known = view.state.nodes.get(&caller.from);
                let record = NodeRecord {
                    id: caller.from,
                    pod: name,
                    zone,
                    address,
                    state: known.map_or(NodeState::Active, |node| node.state),
                    feature_level,
                    joined_unix_nanos: 0,
                };
                if !self.ring.group().is_leader() {
                    return self.not_leader(self.ring.group().leader());
                }
                match self.ring.command(consensus::ring::Body::PutNode(record)).await {
                    Ok(Ok(_)) => PeerResponse::Done,
                    Ok(Err(refusal)) => PeerResponse::Refused(ApiError::new(Kind::Rejected, refusal.to_string())),
                    Err(error) => PeerResponse::Refused(ApiError::new(Kind::Unavailable, error.to_string())),
                }
            }
            (PeerRequest::Propose(command), _) => {
                // An undecodable command would stop the ring on every member.
                let Ok(command) = RingCommand::decode(&command) else {
                    let message = "this version does not know the ring command";
                    return PeerResponse::Refused(ApiError::new(Kind::Rejected, message));
                };
                self.position(self.ring.propose_for(caller.from, command).await)
            }
            (PeerRequest::RingIndex, _) => self.position(self.ring.group().read_index().await),
            (
                PeerRequest::Job(_) | PeerRequest::Stop(_) | PeerRequest::AdminCommand(_) | PeerRequest::AdminStatus,
                _,
            ) => PeerResponse::Refused(ApiError::new(Kind::Unavailable, "the node is starting")),
            // All other requests are for shards.
            (_, None) => self.not_leader(None),
            (PeerRequest::Trace(request), Some(shards)) => {
                let answer = shards.reader.find_trace_locally(*request).await;
                answer.map_or_else(PeerResponse::Refused, PeerResponse::Trace)
            }
            (PeerRequest::Tail { group, after, upto }, Some(shards)) => {
                let upto = upto.map_or(LogBound::Confirmed, LogBound::Known);
                self.tail(shards.tails.serve_tail(group, after, upto).await)
            }
            (PeerRequest::Copy { group, after }, Some(shards)) => {
                self.tail(shards.tails.serve_tail(group, after, LogBound::Unconfirmed).await)
            }
            (PeerRequest::DiskUsage, Some(shards)) => PeerResponse::DiskUsage(shards.tails.shards.disk_usage().await),
            (PeerRequest::ReadCopy(request), Some(shards)) => {
                let ranges = peer_copies::serve(shards.tails.shards.disk_cache(), &request).await;
                ranges.map_or_else(PeerResponse::Refused, PeerResponse::Ranges)
            }
            (PeerRequest::Erasure, Some(shards)) => PeerResponse::Erasure(shards.reader.serve_erasure()),
            (PeerRequest::SavedWork(request), Some(shards)) => shards.reader.serve_saved_change(&request).await,
            (PeerRequest::Behind, Some(shards)) => {
                let lag = replica_lag::local_lag(&shards.tails.shards, self.ring.node());
                PeerResponse::Behind(lag.into_iter().collect())
            }
            (PeerRequest::Received(tenants), Some(shards)) => {
                PeerResponse::Received(shards.reader.usage.reports.received_here(&tenants))
            }
            (PeerRequest::Sampling(tenants), Some(shards)) => {
                PeerResponse::Sampling(shards.reader.usage.reports.encode_own(&tenants))
            }
            (PeerRequest::RemoteScan(request) | PeerRequest::LiveScan(request), Some(shards)) => {
                let (runtime, reader) = (shards.reader.runtime(), Arc::clone(&shards.reader));
                let response = run_on(runtime, Box::pin(async move { reader.serve_scan(&request).await })).await;
                response.map_or_else(PeerResponse::Refused, PeerResponse::ScanResult)
            }
            (PeerRequest::Store { group, frame, is_small }, Some(ShardServices { router, .. })) => {
                let size = if is_small {
                    RequestSize::Small
                } else {
                    RequestSize::Full
                };
                self.stored(router.store_forwarded(group, frame, size).await)
            }
        }
    }

    fn tail(&self, outcome: Result<PeerResponse, String>) -> PeerResponse {
        match outcome {
            Ok(PeerResponse::NotLeader { leader, .. }) => self.not_leader(leader),
            Ok(entries) => entries,
            Err(message) => PeerResponse::Refused(ApiError::new(Kind::Unavailable, message)),
        }
    }

    fn stored(&self, outcome: Result<TraceExcess, WriteError>) -> PeerResponse {
        match outcome {
            Ok(left_out) if left_out == TraceExcess::default() => PeerResponse::Done,
            Ok(left_out) => PeerResponse::Stored(left_out),
            Err(WriteError::NotLeader(leader)) => self.not_leader(leader),
            Err(WriteError::Sealed) => PeerResponse::Sealed {
                epoch: self.ring.ring_view().state.map.epoch,
            },
            Err(WriteError::Refused(refusal)) => PeerResponse::Refused(refusal),
        }
    }

    fn position(&self, outcome: Result<LogIndex, ConsensusError>) -> PeerResponse {
        match outcome {
            Ok(index) => PeerResponse::At(index),
            Err(ConsensusError::NotLeader { leader, .. }) => self.not_leader(leader),
            Err(error) => PeerResponse::Refused(crate::error::of_consensus(error)),
        }
    }

    fn not_leader(&self, leader: Option<NodeId>) -> PeerResponse {
        PeerResponse::NotLeader {
            leader,
            address: leader.and_then(|leader| self.peers.address_book().address_of(leader)),
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests of the peer service through its request interface.

    use std::time::Duration;

    use consensus::ring::Body;
    use model::{Clock as _, ShardId, TenantId};
    use settings::storage::FilesystemSettings;
    use traffic::template::Templates;
    use wire::frame::{BatchHash, SubBatch};
    use wire::ingest::{IngestLimits, scan};

    use super::*;
    use crate::Node;
    use crate::membership::placement;
    use context::NodeContext;
    use peer::hello::ConnectionKind;
    use process::clock::SystemClock;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// A sub-batch with all spans of one generated request, and their number.
    fn sub_batch(seed: u64) -> (SubBatch, usize) {
        // A gRPC frame has five bytes before its message.
        let body = &Templates::new(seed).copy(0, 0, SystemClock::new().unix_nanos())[5..];
        let scan = scan(body, &IngestLimits::default(), |_| ShardId(0)).unwrap();
        let spans = usize::try_from(scan.outcome().received).unwrap();
        let tenant = TenantId::single();
        let mut routed = scan.into_sub_batches(&tenant, BatchHash::of_request(&tenant, body));
        assert_eq!(routed.len(), 1);
        (routed.remove(0).sub_batch, spans)
    }

    async fn wait_until(mut is_true: impl AsyncFnMut() -> bool) {
        let waiting = async {
            while !is_true().await {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, waiting).await.unwrap();
    }

    /// A node with a stale map writes to a sealed generation; the write is refused and not stored.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_write_to_a_sealed_generation_is_refused_and_stored_once_in_the_next() {
        let folder = tempfile::tempdir().unwrap();
        let bucket = folder.path().join("bucket");
        let text = "{listen: {peer: '127.0.0.1:0'}, cluster: {plaintext: true}, shards: {count: 1, follow_nodes: false}, wal: {quota_bytes: 512MiB}}";
        let mut settings = settings::parse(text).unwrap();
        settings.node.data_dir = folder.path().join("data");
        settings.storage.filesystem = Some(FilesystemSettings {
            path: Some(bucket.clone()),
        });
        let flushed = bucket.join(object_store_client::prefix(&settings).as_ref()).join("l0");
        let context = NodeContext::new(settings, Arc::new(SystemClock::new()));
        let objects = object_store_client::open(&context.settings).unwrap();
        let node = Node::open(context, objects).await.unwrap();
        let parts = node.peers.as_ref().unwrap().service.parts.read().clone().unwrap();
        let caller = Hello {
            kind: ConnectionKind::Data,
            cluster: 1,
            from: NodeId(1),
            to: node.membership.ring.node(),
            feature_level: 0,
            address: "elsewhere:1".into(),
        };
        let store = async |group, sub_batch: &SubBatch| {
            let frame = sub_batch.frame().clone();
            parts
                .reply(
                    &caller,
                    PeerRequest::Store {
                        group,
                        frame,
                        is_small: false,
                    },
                )
                .await
        };
        let map = || Arc::clone(&node.membership.ring.ring_view().state.map);
        let former = map().shards[&ShardId(0)].key();
        wait_until(async || matches!(store(former, &sub_batch(1).0).await, PeerResponse::Done)).await;

        // A generation stays sealed until its spans are in a block. A file in place of the `l0` directory blocks the
        // flush.
        std::fs::create_dir_all(flushed.parent().unwrap()).unwrap();
        std::fs::write(&flushed, "").unwrap();
        let (epoch, shards) = (map().epoch, placement::reopened(&map(), &[former].into()).unwrap());
        node.membership
            .ring
            .propose(Body::SetShardMap { epoch, shards })
            .await
            .unwrap();
        wait_until(async || map().sealed[&former].last.is_some()).await;

        let (sub_batch, spans) = sub_batch(2);
        let is_sealed = |reply| matches!(reply, PeerResponse::Sealed { epoch: now } if now == epoch + 1);
        assert!(is_sealed(store(former, &sub_batch).await));
        let next = map().shards[&ShardId(0)].key();
        assert_ne!(next, former);
        wait_until(async || matches!(store(next, &sub_batch).await, PeerResponse::Done)).await;
        // A retry, as after a lost response.
        assert!(matches!(store(next, &sub_batch).await, PeerResponse::Done));
        assert!(is_sealed(store(former, &sub_batch).await));
        let replica = node.storage.shards.get(next).unwrap();
        wait_until(async || replica.shard.is_live()).await;
        assert_eq!(replica.shard.head().spans(), spans);

        // The write is still refused after the former generation is retired and deleted.
        std::fs::remove_file(&flushed).unwrap();
        wait_until(async || map().sealed.is_empty() && node.storage.shards.get(former).is_none()).await;
        assert!(matches!(store(former, &sub_batch).await, PeerResponse::Sealed { .. }));
        assert_eq!(replica.shard.head().spans(), spans);
        drop((replica, parts));
        (node.backend().close)().await;
    }
}
