//! The client of the ring: the newest local view, proposals that are forwarded to the leader, and the catalog
//! ([`CatalogClient`]).
//!
//! Invariants: when a proposal returns, the local view includes it, even if it was forwarded. A change with an unknown
//! outcome is an error; the caller checks the view before retrying. Only the leader sets the ring's time
//! ([`super::clocks`]). As a [`Clock`] the client returns the node's wall time, or the ring's time if the two are far
//! apart.

use std::sync::Arc;
use std::time::Duration;

use catalog::{CatalogView, Change, Command, GroupKey, RingTime};
use consensus::ring::{Body, RingChange, RingCommand, RingCommandError, RingMachine, RingResponse, RingResults};
use consensus::{ConsensusError, Group, Payload};
use futures::future::BoxFuture;
use model::{Clock, LogIndex, NodeId};
use parking_lot::Mutex;
use shard::cataloging::catalog_client::CatalogClient;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wal::WalError;

use super::clocks::{Clocks, are_close, nanos};
use crate::View;
use backend::api_error::ApiError;
use peer::PeerTransport;
use peer::call::{Call, CallError, Propose, RingIndex};
use process::sleep_unless_stopped;

/// Recovery advice for when this node cannot take part in the ring any more.
pub(crate) const RING_IS_DAMAGED: &str = "the ring's part of the log is damaged on this disk, so this node must not \
    vote any more. If other nodes are running: run `vivace admin remove NAME --lost` against one of them, and start \
    this node with an empty data directory. If it was the only node: make a new data directory from the object store \
    with `vivace catalog rebuild`, start a node on it, then recover the unflushed spans with `vivace salvage`";
/// The ring's time must advance at least once a minute, or retention does not trust it. Every voter reports its own
/// clock at the same interval.
const TICK: Duration = Duration::from_secs(30);
/// A voter checks this often whether the leader has changed or its own clock was set, and then reports at once.
const REPORT_CHECK_EVERY: Duration = Duration::from_secs(1);
/// A smaller step of the wall clock waits for the next regular report.
const STEP_MIN: Duration = Duration::from_secs(5);
/// The ring's log is compacted into a snapshot after this many entries at most, which bounds its replay at startup.
const LOG_ENTRIES_MAX: u64 = 10_000;
/// A large catalog waits for an entry per this many blocks, so that each change costs a constant part of a snapshot.
const BLOCKS_PER_ENTRY: u64 = 8;
const COMPACT_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a command to be committed and applied locally; it allows for an election.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of one attempt.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(50);
/// No node uploads while this lease is held. As a lease, the pause ends by itself under a leader that does not know it.
const UPLOAD_PAUSE: &str = "upload-pause";
const UPLOAD_PAUSE_NANOS: u64 = 300 * 1_000_000_000;
const DAMAGE_CHECK_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct RingClient {
    group: Group<RingMachine>,
    view: watch::Receiver<View>,
    answers: RingResults,
    catalog: watch::Sender<Arc<CatalogView>>,
    clocks: Clocks,
    /// The ring's time, and when this node first saw it on the monotonic clock.
    seen_time: Mutex<(u64, Duration)>,
    /// `None` on a standalone node.
    peers: Option<PeerTransport>,
}

/// Why a ring command failed, or its outcome is unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RingError {
    #[error(transparent)]
    Group(#[from] ConsensusError),
    #[error("the leader of the ring refused: {0}")]
    Refused(ApiError),
    #[error("the leader of the ring cannot be reached")]
    NoLeader,
    #[error("the outcome of the ring command is unknown")]
    Unknown,
}

impl RingClient {
    pub(crate) fn new(
        group: Group<RingMachine>,
        view: watch::Receiver<View>,
        answers: RingResults,
        clock: Arc<dyn Clock>,
        peers: Option<PeerTransport>,
    ) -> Self {
        let (catalog, _) = watch::channel(Arc::clone(view.borrow().state.catalog.view()));
        Self {
            group,
            view,
            answers,
            catalog,
            clocks: Clocks::new(clock),
            seen_time: Mutex::default(),
            peers,
        }
    }

    /// This node's id.
    pub(crate) fn node(&self) -> NodeId {
        self.group.node()
    }

    pub(crate) fn group(&self) -> &Group<RingMachine> {
        &self.group
    }

    pub(crate) fn ring_view(&self) -> View {
        Arc::clone(&self.view.borrow())
    }

    /// Subscribes to the ring's views.
    pub(crate) fn views(&self) -> watch::Receiver<View> {
        self.view.clone()
    }

    /// The log index up to which blocks cover a generation, according to the local view.
    pub(crate) fn watermark(&self, key: GroupKey) -> LogIndex {
        self.view().watermark(key).unwrap_or_default()
    }

    /// Proposes a change to the ring. On return, [`RingClient::ring_view`] includes it.
    pub(crate) async fn propose(&self, body: Body) -> anyhow::Result<RingChange> {
        Ok(self.command(body).await??)
    }

    pub(crate) async fn command(&self, body: Body) -> Result<Result<RingChange, RingCommandError>, RingError> {
        let mut command = RingCommand::new(0, body);
        let changing = async {
            let mut hint = None;
            loop {
                if self.group.is_leader() || self.peers.is_none() {
                    match self.stamp_and_propose(&mut command).await {
                        Ok((_, response)) => return Ok(response),
                        Err(ConsensusError::NotLeader { leader, .. }) if self.peers.is_some() => hint = leader,
                        Err(error) => return Err(error.into()),
                    }
                } else {
                    // The leader records this as our clock's reading and restamps the command.
                    command.stamp_unix_nanos = self.clocks.own().unix_nanos();
                    let call = Propose {
                        command: command.encode().into(),
                    };
                    // Without a response the command may have been proposed, so it must not be sent again.
                    match self.send_to_leader(hint.take(), call, Err(RingError::Unknown)).await? {
                        LeaderResponse::At(index) => return self.result_at(index).await,
                        LeaderResponse::Redirect(leader) => hint = leader,
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        let changed = tokio::time::timeout(COMMAND_TIMEOUT, changing).await;
        changed.map_err(|_| RingError::Unknown)?
    }

    /// Asks the last known leader; returns `unanswered` if no response comes.
    async fn send_to_leader(
        &self,
        hint: Option<NodeId>,
        call: impl Call<Response = LogIndex>,
        unanswered: Result<LeaderResponse, RingError>,
    ) -> Result<LeaderResponse, RingError> {
        let peers = self.peers.as_ref().ok_or(RingError::NoLeader)?;
        let leader = hint.or_else(|| self.group.leader());
        let Some(leader) = leader.filter(|leader| *leader != self.node()) else {
            return Ok(LeaderResponse::Redirect(None));
        };
        match peers.ask(leader, call, REQUEST_TIMEOUT).await {
            Ok(index) => Ok(LeaderResponse::At(index)),
            Err(CallError::Transport(_)) => unanswered,
            Err(CallError::NotLeader(leader)) => Ok(LeaderResponse::Redirect(leader)),
            Err(CallError::Refused(refusal)) => Err(RingError::Refused(refusal)),
            Err(CallError::Sealed | CallError::Malformed) => Err(RingError::Unknown),
        }
    }

    async fn result_at(&self, index: LogIndex) -> Result<Result<RingChange, RingCommandError>, RingError> {
        self.wait_applied(index).await?;
        self.answers.at(index).ok_or(RingError::Unknown)
    }

    async fn wait_applied(&self, index: LogIndex) -> Result<(), RingError> {
        let mut views = self.view.clone();
        let applied = views.wait_for(|view| view.applied >= index).await;
        applied.map(drop).map_err(|_| RingError::Unknown)
    }

    /// Waits until the local view includes every change that was committed before the call.
    pub(crate) async fn refresh(&self, timeout: Duration) -> Result<(), RingError> {
        if self.peers.is_none() {
            return Ok(());
        }
        let refreshing = async {
            let mut hint = None;
            loop {
                if self.group.is_leader() {
                    let index = self.group.read_index().await?;
                    return self.wait_applied(index).await;
                }
                match self
                    .send_to_leader(hint.take(), RingIndex {}, Ok(LeaderResponse::Redirect(None)))
                    .await?
                {
                    LeaderResponse::At(index) => return self.wait_applied(index).await,
                    LeaderResponse::Redirect(leader) => hint = leader,
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        let refreshed = tokio::time::timeout(timeout, refreshing).await;
        refreshed.map_err(|_| RingError::NoLeader)?
    }

    /// Proposes a forwarded command. The sender learns the result when it applies the entry.
    pub(crate) async fn propose_for(&self, node: NodeId, mut command: RingCommand) -> Result<LogIndex, ConsensusError> {
        self.clocks.observe(node, command.stamp_unix_nanos);
        Ok(self.stamp_and_propose(&mut command).await?.0)
    }

    async fn stamp_and_propose(&self, command: &mut RingCommand) -> Result<(LogIndex, RingResponse), ConsensusError> {
        command.stamp_unix_nanos = self
            .clocks
            .stamp(self.now().unix_nanos, self.node(), &self.group.status().voters);
        // Ring commands free space in the log, so they may use its reserve.
        self.group.propose(Payload::control(command.encode())).await
    }

    /// The time that a majority of the voters' clocks have reached; `None` while too few have reported. Only the leader
    /// receives reports.
    pub(crate) fn agreed_unix_nanos(&self) -> Option<u64> {
        self.clocks.agreed(self.node(), &self.group.status().voters)
    }

    /// The ring's time as it would be now. It only advances with commands, so the time since the last one is added, as far as this
    /// node's wall clock agrees. In a cluster, a wrong wall clock cannot move it further.
    pub(crate) fn current_unix_nanos(&self) -> u64 {
        if self.peers.is_none() {
            return self.unix_nanos();
        }
        let (ring, age) = self.time_with_age();
        self.clocks
            .own()
            .unix_nanos()
            .clamp(ring, ring.saturating_add(nanos(age)))
    }

    /// As [`RingClient::current_unix_nanos`], but a slow wall clock does not hold the result back. Use it for a time that must not
    /// lie in the past, because the last command may be half a minute old.
    pub(crate) fn latest_unix_nanos(&self) -> u64 {
        if self.peers.is_none() {
            return self.unix_nanos();
        }
        let (ring, age) = self.time_with_age();
        ring.saturating_add(nanos(age))
    }

    /// The ring's time, and for how long this node has seen it.
    fn time_with_age(&self) -> (u64, Duration) {
        let mut seen = self.seen_time.lock();
        let (ring, now) = (self.now().unix_nanos, self.monotonic());
        if seen.0 != ring {
            *seen = (ring, now);
        }
        (ring, now.saturating_sub(seen.1))
    }

    /// Waits until the leader's reading of this node's clock is out of date: it is not `leader` any more, or the clock was set.
    async fn wait_for_stale_report(&self, leader: Option<NodeId>) {
        let own = self.clocks.own();
        let origin = || i128::from(own.unix_nanos()) - i128::from(nanos(own.monotonic()));
        let reported = origin();
        loop {
            tokio::time::sleep(REPORT_CHECK_EVERY).await;
            let has_new_leader = self.group.leader().is_some_and(|current| Some(current) != leader);
            if has_new_leader || origin().abs_diff(reported) > STEP_MIN.as_nanos() {
                return;
            }
        }
    }
}

/// Wall time for block ids; the ring's time replaces a local clock that is far from it.
impl Clock for RingClient {
    fn unix_nanos(&self) -> u64 {
        let (own, ring) = (self.clocks.own().unix_nanos(), self.now().unix_nanos);
        if are_close(own, ring) { own } else { ring }
    }

    fn monotonic(&self) -> Duration {
        self.clocks.own().monotonic()
    }
}

enum LeaderResponse {
    At(LogIndex),
    Redirect(Option<NodeId>),
}

impl CatalogClient for RingClient {
    fn view(&self) -> Arc<CatalogView> {
        Arc::clone(self.view.borrow().state.catalog.view())
    }

    fn watch(&self) -> watch::Receiver<Arc<CatalogView>> {
        self.catalog.subscribe()
    }

    fn change(&self, command: Command) -> BoxFuture<'_, shard::Result<Change>> {
        Box::pin(async move {
            let span = self_tracing::Span::child("commit");
            match span.record(span.run(self.command(Body::Catalog(command))).await) {
                Ok(Ok(RingChange::Catalog(change))) => Ok(change),
                Ok(Ok(other)) => Err(shard::Error::Ring(format!("the ring answered {other:?}"))),
                Ok(Err(RingCommandError::Catalog(refusal))) => Err(refusal.into()),
                Ok(Err(refusal)) => Err(shard::Error::Ring(refusal.to_string())),
                Err(error) => Err(shard::Error::Ring(error.to_string())),
            }
        })
    }

    fn now(&self) -> RingTime {
        self.view.borrow().state.clock.now()
    }

    fn are_uploads_paused(&self) -> bool {
        let state = &self.view.borrow().state;
        let lease = state.leases.get(UPLOAD_PAUSE);
        lease.is_some_and(|lease| lease.expires_unix_nanos > state.clock.unix_nanos)
    }

    fn pause_uploads(&self, is_paused: bool) -> BoxFuture<'_, shard::Result<()>> {
        Box::pin(async move {
            let lease = UPLOAD_PAUSE.into();
            let held = self.ring_view().state.leases.get(UPLOAD_PAUSE).copied();
            // A new leader continues the lease of the former one.
            let holder = held.map_or(self.node(), |held| held.holder);
            let body = match (is_paused, held) {
                (true, _) => Body::AcquireLease {
                    lease,
                    holder,
                    duration_nanos: UPLOAD_PAUSE_NANOS,
                },
                (false, Some(held)) => Body::ReleaseLease {
                    lease,
                    holder,
                    fence: held.fence,
                },
                (false, None) => return Ok(()),
            };
            let proposed = self.propose(body).await;
            proposed
                .map(drop)
                .map_err(|error| shard::Error::Ring(error.to_string()))
        })
    }
}

/// Advances the ring's time while the ring is idle, reports this voter's clock to the leader, and compacts the ring's
/// log.
pub(crate) async fn tick_clock(ring: Arc<RingClient>, stop: CancellationToken) {
    let mut tick = tokio::time::interval(TICK);
    let mut leader = None;
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = tick.tick() => {}
            () = ring.wait_for_stale_report(leader) => {}
        }
        leader = ring.group.leader();
        if ring.group.status().voters.contains(&ring.node()) {
            let ticked = tokio::select! {
                () = stop.cancelled() => return,
                ticked = ring.propose(Body::Tick) => ticked,
            };
            if let Err(error) = ticked
                && ring.group.is_leader()
            {
                tracing::warn!(%error, "cannot advance the ring's clock");
            }
        }
        let entries_max = LOG_ENTRIES_MAX.max(ring.view().block_count() as u64 / BLOCKS_PER_ENTRY);
        if let Err(error) = ring.group.compact_log(entries_max, COMPACT_TIMEOUT).await {
            tracing::warn!(%error, "cannot compact the ring's log");
        }
    }
}

/// Exits the process if damage to the local ring log has stopped the group: without ring updates a node flushes nothing
/// and serves from a stale view. The next start prints recovery advice. While the group still runs, a damaged replica
/// only gives up leadership.
pub(crate) async fn exit_if_damaged(ring: Arc<RingClient>, abort: impl Fn(&WalError) + Send, stop: CancellationToken) {
    let mut has_stepped_aside = false;
    while sleep_unless_stopped(DAMAGE_CHECK_EVERY, &stop).await {
        let Some(ConsensusError::Log { source, .. }) = ring.group.damage() else {
            continue;
        };
        if !ring.group.status().is_running {
            tracing::error!(error = &source as &dyn std::error::Error, "stopping: {RING_IS_DAMAGED}");
            abort(&source);
            return;
        }
        if !has_stepped_aside && ring.peers.is_some() {
            tracing::error!(
                error = &source as &dyn std::error::Error,
                "the ring's log is damaged on this node; giving up its leadership"
            );
            ring.group.step_down(REQUEST_TIMEOUT).await;
            has_stepped_aside = true;
        }
    }
}

/// Notifies the tasks that wait for a newer catalog.
pub(crate) async fn forward_views(ring: Arc<RingClient>, stop: CancellationToken) {
    let mut views = ring.view.clone();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            changed = views.changed() => if changed.is_err() { return },
        }
        let catalog = Arc::clone(views.borrow_and_update().state.catalog.view());
        // Notes when the ring's time has changed.
        ring.time_with_age();
        ring.catalog.send_if_modified(|known| {
            let is_new = known.revision() != catalog.revision();
            *known = catalog;
            is_new
        });
    }
}
