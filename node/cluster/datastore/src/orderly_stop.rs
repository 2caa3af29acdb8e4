//! The flush at a graceful shutdown: a stopping node keeps voting until the cluster no longer needs it to flush.
//!
//! Nodes that stop together may lose their disks next, as when a namespace is deleted. So a stopping node asks all nodes
//! whether they stay. If a generation or the ring has no majority without the stopping nodes ([`Majorities`]), the node has the
//! writes of the affected generations paused ([`WritePause`]), and waits until their leaders have flushed them.
//!
//! Invariants:
//! - A node marks itself as stopping before it asks, so of two nodes that stop at once, at least one sees the other.
//! - A pause outlasts the node that asked for it, so the nodes that stop later hold no unflushed spans. It ends as soon as the
//!   majorities are back, and at the latest `flush.stop_timeout` after the last request.
//! - A node that others do not need asks once and leaves, and so does one that was drained for a restart while all others stay.
//! - The wait may be cut off at any point: every acknowledged span is in the log.
//!
//! [`WritePause`]: crate::proposals::write_pause::WritePause

mod majorities;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use admin_protocol::feature_level;
use bytes::Bytes;
use futures::future::join_all;
use model::NodeId;
use model::backoff::Backoff;
use serde::{Deserialize, Serialize};
use settings::storage::StorageType;
use tokio::time::{Instant, sleep, timeout};

use self::majorities::Majorities;
use crate::membership::Membership;
use crate::membership::members::restarting_nodes;
use crate::membership::ring::RingClient;
use crate::storage::Storage;
use crate::storage::prefix_owner::OwnedStore;
use crate::storage::shards::{Replica, Shards};
use context::NodeContext;
use peer::PeerTransport;
use peer::call::CoordinateStop;

/// The pauses between rounds. A flush usually ends within the first few, and an outage of the bucket may last for minutes.
const ROUND_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// A leader that no majority confirms in this time reports nothing in this round.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// A node counts as gone after this many rounds without an answer: under a second if its port is closed, and eight if it hangs.
const MISSED_ROUNDS_MAX: u32 = 4;
/// The shortest pause of writes. It covers the time in which a node closes after its last request.
const PAUSE_MIN: Duration = Duration::from_secs(10);
/// How often a node with paused replicas checks whether the majorities are back.
const RESUME_CHECK_EVERY: Duration = Duration::from_millis(500);
/// Kubernetes may delete the nodes' names from DNS before it stops them, so each node connects to all others beforehand.
const CONNECT_EVERY: Duration = Duration::from_secs(30);

/// The request of [`CoordinateStop`]. Generations are named by their text, such as `3-1`.
#[derive(Debug, Default, Serialize, Deserialize)]
struct StopRequest {
    pause: BTreeSet<String>,
    pause_for: Duration,
    /// Set in the last request: the caller has seen that all these generations are flushed.
    are_flushed: bool,
}

/// The response of [`CoordinateStop`].
#[derive(Debug, Serialize, Deserialize)]
struct StopResponse {
    is_stopping: bool,
    /// The paused generations that this node leads, and whose spans are all in blocks.
    flushed: BTreeSet<String>,
}

type Responses = BTreeMap<NodeId, StopResponse>;

/// This node's part in the stop of any node, including itself.
pub(crate) struct OrderlyStop {
    context: NodeContext,
    ring: Arc<RingClient>,
    shards: Arc<Shards>,
    ownership: Arc<OwnedStore>,
    /// `None` on a standalone node.
    peers: Option<PeerTransport>,
    is_stopping: AtomicBool,
}

impl OrderlyStop {
    pub(crate) fn new(context: &NodeContext, membership: &Membership, storage: &Storage) -> Arc<Self> {
        Arc::new(Self {
            context: context.clone(),
            ring: Arc::clone(&membership.ring),
            shards: Arc::clone(&storage.shards),
            ownership: Arc::clone(&storage.stored.ownership),
            peers: membership.transport(),
            is_stopping: AtomicBool::new(false),
        })
    }

    /// Returns when this node may close, after `flush.stop_timeout` at the latest.
    pub(crate) async fn flush(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        let limit = self.context.stop_timeout.load().duration();
        if limit.is_zero() || self.are_blocks_on_own_disk() || self.has_older_member() {
            return;
        }
        let mut request = StopRequest {
            pause_for: limit.max(PAUSE_MIN),
            ..StopRequest::default()
        };
        let mut flushed = BTreeSet::new();
        let outcome = timeout(limit, self.wait_for_flushes(&mut request, &mut flushed)).await;
        // Another node's report decides only the message, because the leader's pause may have ended before the local one.
        let is_at_risk = |replica: &Arc<Replica>| {
            let name = replica.key.to_string();
            request.pause.contains(&name) && !flushed.contains(&name) && !replica.pause.is_flushed()
        };
        match outcome.unwrap_or(Err("the flush did not end within flush.stop_timeout")) {
            Err(cause) if self.shards.all().iter().any(is_at_risk) => tracing::warn!(
                "stopping without a last flush, because {cause}. Keep the data directory: its log has any unflushed spans"
            ),
            _ if request.pause.is_empty() => {}
            _ => tracing::info!("stopping: this node's spans are in the object store"),
        }
        if !flushed.is_empty() {
            // The nodes that are left may have no leader to ask, and would warn of a loss.
            request.pause = flushed;
            request.are_flushed = true;
            self.ask_all(&request).await;
        }
    }

    /// Keeps the generations that need this node in `request`, and those of them that are flushed in `flushed`.
    ///
    /// Errors: why the others cannot be flushed.
    async fn wait_for_flushes(
        &self,
        request: &mut StopRequest,
        flushed: &mut BTreeSet<String>,
    ) -> Result<(), &'static str> {
        let me = self.ring.node();
        let mut backoff = ROUND_BACKOFF;
        let mut missed_rounds = BTreeMap::<NodeId, u32>::new();
        loop {
            let responses = self.ask_all(request).await;
            let view = self.ring.ring_view();
            for node in view.state.nodes.keys() {
                let missed = missed_rounds.entry(*node).or_default();
                *missed = if responses.contains_key(node) { 0 } else { *missed + 1 };
            }
            let present = missed_rounds.iter().filter(|(_, missed)| **missed < MISSED_ROUNDS_MAX);
            let majorities = Majorities {
                present: present.map(|(node, _)| *node).collect(),
                ..self.majorities(&responses)
            };
            let do_all_others_stay = majorities.staying.len() + 1 == view.state.nodes.len();
            if do_all_others_stay && restarting_nodes(&view).contains(&me) {
                request.pause.clear();
                flushed.clear();
                return Ok(());
            }
            let generations = view.state.map.live_generations();
            let needed = generations.filter(|(_, members)| majorities.needs(me, members));
            let needed = BTreeMap::from_iter(needed.map(|(key, members)| (key.to_string(), members)));
            flushed.extend(responses.into_values().flat_map(|response| response.flushed));
            // A generation that was not needed for a while has accepted writes again.
            flushed.retain(|key| needed.contains_key(key));
            let is_first_request = request.pause.is_empty();
            request.pause = needed.keys().cloned().collect();
            let unflushed = Vec::from_iter(needed.iter().filter(|(key, _)| !flushed.contains(*key)));
            if unflushed.is_empty() {
                return Ok(());
            }
            if !unflushed.iter().any(|(_, members)| majorities.can_flush(members)) {
                return Err("too few nodes are left for a majority");
            }
            if self.ownership.loss().is_some() {
                return Err("the prefix of the object store belongs to another cluster");
            }
            if is_first_request {
                tracing::info!(
                    shards = unflushed.len(),
                    "stopping: flushing, because no majority would remain"
                );
            } else {
                sleep(backoff.next_pause()).await;
            }
        }
    }

    /// Ends the pauses of local replicas whose majorities are back, and keeps connections to all nodes. Never returns.
    pub(crate) async fn resume_writes(self: Arc<Self>) {
        let mut last_round = None::<Instant>;
        let mut known_nodes = 0;
        loop {
            sleep(RESUME_CHECK_EVERY).await;
            let mut paused = self.shards.all();
            paused.retain(|replica| replica.pause.elapsed().is_some());
            let view = self.ring.ring_view();
            let is_connected = known_nodes == view.state.nodes.len()
                && last_round.is_some_and(|round| round.elapsed() < CONNECT_EVERY);
            if paused.is_empty() && (is_connected || self.has_older_member()) {
                continue;
            }
            let began = Instant::now();
            last_round = Some(began);
            known_nodes = view.state.nodes.len();
            let majorities = self.majorities(&self.ask_all(&StopRequest::default()).await);
            for (key, members) in view.state.map.live_generations() {
                if let Some(replica) = paused.iter().find(|replica| replica.key == key)
                    && majorities.survives(members)
                {
                    replica.pause.end(began);
                }
            }
        }
    }

    /// Answers a peer's [`CoordinateStop`].
    pub(crate) async fn serve(&self, request: &[u8]) -> serde_json::Result<Bytes> {
        let response = self.respond(&serde_json::from_slice(request)?).await;
        serde_json::to_vec(&response).map(Bytes::from)
    }

    async fn respond(&self, request: &StopRequest) -> StopResponse {
        let mut paused = self.shards.all();
        paused.retain(|replica| request.pause.contains(&replica.key.to_string()));
        // Followers pause too, because one of them may become the leader.
        for replica in &paused {
            replica.pause.extend(request.pause_for);
            if request.are_flushed {
                replica.pause.mark_flushed();
            }
        }
        let checks = paused.iter().map(|replica| name_if_flushed(replica));
        let flushed = join_all(checks).await.into_iter().flatten().collect();
        StopResponse {
            is_stopping: self.is_stopping.load(Ordering::SeqCst),
            flushed,
        }
    }

    /// The responses of this node and of the others that answer in time.
    async fn ask_all(&self, request: &StopRequest) -> Responses {
        let me = self.ring.node();
        let view = self.ring.ring_view();
        let others = Vec::from_iter(view.state.nodes.keys().copied().filter(|node| *node != me));
        let call = CoordinateStop {
            request: serde_json::to_vec(request).expect("a request is plain data").into(),
        };
        let asking = async {
            match &self.peers {
                Some(peers) => peers.ask_all(&others, call, REQUEST_TIMEOUT).await,
                None => Vec::new(),
            }
        };
        let (own, theirs) = tokio::join!(self.respond(request), asking);
        let decode = |(node, json): (NodeId, Bytes)| Some((node, serde_json::from_slice(&json).ok()?));
        theirs.into_iter().filter_map(decode).chain([(me, own)]).collect()
    }

    fn majorities(&self, responses: &Responses) -> Majorities {
        let staying = responses.iter().filter(|(_, response)| !response.is_stopping);
        Majorities {
            ring_voters: self.ring.group().status().voters,
            present: responses.keys().copied().collect(),
            staying: staying.map(|(node, _)| *node).collect(),
        }
    }

    /// Whether the blocks would be lost together with the log, so that a flush saves nothing.
    fn are_blocks_on_own_disk(&self) -> bool {
        let settings = &self.context.settings;
        self.peers.is_none()
            && settings.storage.r#type == StorageType::Filesystem
            && object_store_client::folder(settings).starts_with(&settings.node.data_dir)
    }

    /// Whether a member runs a program that does not know [`CoordinateStop`].
    fn has_older_member(&self) -> bool {
        let view = self.ring.ring_view();
        let mut others = view.state.nodes.values().filter(|node| node.id != self.ring.node());
        others.any(|node| node.feature_level < feature_level::ORDERLY_STOP)
    }
}

/// The name of a paused generation, if this node leads it and all its spans are in blocks.
async fn name_if_flushed(replica: &Replica) -> Option<String> {
    // The head's count lacks spans that are queued beside a table, and the tail's age lacks spans that are being cut.
    let is_flushed = || replica.shard.tail().since.is_none() && replica.shard.is_fully_flushed();
    if !is_flushed() {
        return None;
    }
    // A deposed leader may not know the newest spans.
    timeout(CONFIRM_TIMEOUT, replica.group.read_index()).await.ok()?.ok()?;
    is_flushed().then(|| replica.key.to_string())
}
