//! The one snapshot that all steps of a query read: the scans for links and running spans, those of a comparison, lookups.
//!
//! ```text
//! first step ─► catalog and local tails, kept here ─┬► later steps: the same ones
//!            └► leaders scan, and pin their tails ──┘
//! ```
//! If a leader loses its pin, the query begins again on a new snapshot; its last attempt mirrors all tails, which needs no
//! other node afterwards.
//!
//! Out of scope: taking a snapshot ([`super::snapshots`]), and the leader's side ([`super::pins`]).

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use backend::api_error::{ApiError, Kind};
use backend::querier::Consistency;
use catalog::GroupKey;
use lifecycle::HiddenTraces;
use model::{NodeId, TenantId};
use parking_lot::Mutex;
use peer::call::LiveScan;
use search::context::QueryContext;
use search::distributed::live_scan::ScannedTails;
use search::distributed::remote_plan::RemotePlan;
use search::distributed::scan_request::ScanRequest;
use search::snapshot::Snapshot;
use seeded_bugs::SeededBug;

use super::live_scans::LiveScans;
use super::live_tails::{LiveGeneration, LiveTails};
use super::reader::Reader;
use super::snapshots::needed_by;
use crate::View;

/// The attempt, counted from 0, that mirrors every tail.
const MIRRORING_ATTEMPT: u32 = 2;
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// A snapshot that a leader keeps for this query.
pub(super) struct LeaderPin {
    pub(super) node: NodeId,
    pub(super) generations: Vec<LiveGeneration>,
    pub(super) id: u64,
}

/// The other nodes' part of a snapshot.
pub(super) struct PinnedLeaders {
    /// The state of the ring that the pins belong to.
    pub(super) ring: View,
    pub(super) pins: Vec<LeaderPin>,
    pub(super) hiding: HiddenTraces,
}

/// The pins of one attempt at a query. Dropping it releases them.
pub(super) struct QueryPins {
    tails: Arc<LiveTails>,
    /// Whether later steps may need any generation.
    pub(super) covers_all: bool,
    /// The generations that no leader is asked for; `None` stands for all.
    mirrored: Option<BTreeSet<GroupKey>>,
    /// Every pin that was asked for, whether or not its answer arrived.
    asked: Mutex<Vec<(NodeId, u64)>>,
}

impl QueryPins {
    pub(super) fn mirrors(&self, key: GroupKey) -> bool {
        self.mirrored.as_ref().is_none_or(|mirrored| mirrored.contains(&key))
    }

    pub(super) fn new_pin(&self, node: NodeId) -> u64 {
        let id = rand::random();
        self.asked.lock().push((node, id));
        id
    }
}

impl Drop for QueryPins {
    fn drop(&mut self) {
        for (node, id) in self.asked.get_mut().drain(..) {
            let peers = self.tails.peers.clone().filter(|_| node != self.tails.ring.node());
            match peers.zip(tokio::runtime::Handle::try_current().ok()) {
                // Nobody waits for the answer: a pin that is not released expires.
                Some((peers, runtime)) => drop(runtime.spawn(async move {
                    let scan = ScanRequest::Release(id).encode();
                    peers.ask(node, LiveScan { scan }, RELEASE_TIMEOUT).await
                })),
                None => self.tails.pins.release(id),
            }
        }
    }
}

/// One tenant's snapshot without the results of a step.
struct Kept {
    local: Snapshot,
    leaders: PinnedLeaders,
}

/// One attempt at a query.
pub(super) struct QuerySnapshot<'a> {
    reader: &'a Reader,
    consistency: Consistency,
    /// `None` for a query of one step.
    pinning: Option<QueryPins>,
    kept: Mutex<HashMap<TenantId, Arc<Kept>>>,
    /// The generations whose leaders have failed a later step.
    lost: Mutex<BTreeSet<GroupKey>>,
}

/// Whether a query reads a tenant's spans more than once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Steps {
    One,
    /// Several, of which the later ones need no shard that the first does not.
    Narrowing,
    Several,
}

impl Reader {
    /// A snapshot with all tails on this node, for a scan that leaders do not know.
    pub(super) async fn mirrored_snapshot(
        &self,
        tenant: &TenantId,
        consistency: Consistency,
        context: &QueryContext,
    ) -> Result<Arc<Snapshot>, ApiError> {
        let pinning = QueryPins {
            tails: Arc::clone(&self.tails),
            covers_all: true,
            mirrored: None,
            asked: Mutex::default(),
        };
        let taking = self.pinned_snapshot(tenant, consistency, None, Some(&pinning), context);
        Ok(Arc::new(Box::pin(taking).await?.0))
    }

    /// Runs `query` on one snapshot, and again if that is lost.
    pub(super) async fn on_one_snapshot<'a, T, F: Future<Output = Result<T, ApiError>>>(
        &'a self,
        consistency: Consistency,
        steps: Steps,
        query: impl Fn(Arc<QuerySnapshot<'a>>) -> F,
    ) -> Result<T, ApiError> {
        let (mut attempt, mut mirrored) = (0, BTreeSet::new());
        loop {
            let is_pinned = steps != Steps::One && !seeded_bugs::is(SeededBug::SnapshotForEachStep);
            let snapshot = Arc::new(QuerySnapshot {
                reader: self,
                consistency,
                pinning: is_pinned.then(|| QueryPins {
                    tails: Arc::clone(&self.tails),
                    covers_all: steps == Steps::Several,
                    mirrored: (attempt < MIRRORING_ATTEMPT).then(|| mirrored.clone()),
                    asked: Mutex::default(),
                }),
                kept: Mutex::default(),
                lost: Mutex::default(),
            });
            let outcome = query(Arc::clone(&snapshot)).await;
            let mut lost = snapshot.lost.lock();
            if outcome.is_ok() || lost.is_empty() {
                return outcome;
            }
            mirrored.append(&mut lost);
            attempt += 1;
        }
    }
}

impl QuerySnapshot<'_> {
    /// The tenant's spans for the step `plan`. The leaders' results are charged to the context's budget.
    pub(super) async fn step(
        &self,
        tenant: &TenantId,
        plan: &RemotePlan,
        context: &QueryContext,
    ) -> Result<Arc<Snapshot>, ApiError> {
        let kept = self.kept.lock().get(tenant).cloned();
        let Some(kept) = kept else {
            let taking =
                self.reader
                    .pinned_snapshot(tenant, self.consistency, Some(plan), self.pinning.as_ref(), context);
            let (snapshot, leaders) = Box::pin(taking).await?;
            if let Some(leaders) = leaders {
                let local = Snapshot {
                    scanned: Arc::default(),
                    ..snapshot.clone()
                };
                self.kept
                    .lock()
                    .insert(tenant.clone(), Arc::new(Kept { local, leaders }));
            }
            return Ok(Arc::new(snapshot));
        };
        let PinnedLeaders { ring, pins, hiding } = &kept.leaders;
        let scans = LiveScans::new(self.reader, tenant, self.consistency, plan, hiding, context);
        let is_needed = needed_by(Some(plan), tenant);
        let needed = Vec::from_iter(pins.iter().filter(|pin| pin.generations.iter().any(&is_needed)));
        let scanning = needed.iter().map(|pin| scans.scan_pinned(ring, pin));
        let results = futures::future::try_join_all(Vec::from_iter(scanning)).await?;
        let failed = needed.iter().zip(&results).filter(|(_, result)| result.is_none());
        let failed = failed.flat_map(|(pin, _)| &pin.generations);
        self.lost.lock().extend(failed.map(|generation| generation.key));
        let results: Option<Vec<_>> = results.into_iter().collect();
        let results =
            results.ok_or_else(|| ApiError::new(Kind::Unavailable, "a leader has lost the query's snapshot"))?;
        Ok(Arc::new(Snapshot {
            scanned: Arc::new(ScannedTails::new(results, &context.budget)?),
            ..kept.local.clone()
        }))
    }

    /// [`QuerySnapshot::step`] for each tenant.
    pub(super) async fn steps(
        &self,
        tenants: &[TenantId],
        plan: RemotePlan,
        context: &QueryContext,
    ) -> Result<Vec<Arc<Snapshot>>, ApiError> {
        let mut snapshots = Vec::new();
        for tenant in tenants {
            snapshots.push(self.step(tenant, &plan, context).await?);
        }
        Ok(snapshots)
    }
}
