//! Takes the snapshot for one plan and tenant: the catalog, and above its watermarks every generation's live spans.
//!
//! ```text
//! ring confirmed ─► generations ─┬► alone in their range ─► scanned by their leaders ─► results ─┬► snapshot
//!                                └► all others ─► read in place or mirrored ─► tails ────────────┘
//! ```
//! When this node leads all that the query needs, there are no live scans.
//!
//! Invariant: blocks, tails and results belong to one state of the ring, so no span is missed or read twice.

use std::sync::Arc;
use std::time::Duration;

use consensus::ring::RingView;
use lifecycle::HiddenTraces;
use model::TenantId;
use search::context::QueryContext;
use search::distributed::live_scan::ScannedTails;
use search::distributed::remote_plan::RemotePlan;
use search::snapshot::Snapshot;
use seeded_bugs::SeededBug;
use shard::cataloging::catalog_client::CatalogClient as _;

use super::live_scans::LiveScans;
use super::live_tails::LiveGeneration;
use super::query_snapshot::{PinnedLeaders, QueryPins};
use super::reader::Reader;
use backend::api_error::{ApiError, Kind};
use backend::querier::Consistency;

/// Retries of a snapshot whose tail was flushed before the local catalog named the block; a flush takes seconds.
const STALE_RETRIES_MAX: u32 = 40;
const STALE_PAUSE: Duration = Duration::from_millis(50);
/// How long a query waits for a node's first search for traces to be erased.
const ERASURE_WAIT: Duration = Duration::from_secs(5);

impl Reader {
    /// The snapshot for a query whose only step is `plan`, without the traces that are being erased. `None`: live spans do not
    /// matter. The leaders' results are charged to the context's budget.
    pub(super) async fn snapshot(
        &self,
        tenant: &TenantId,
        consistency: Consistency,
        plan: Option<&RemotePlan>,
        context: &QueryContext,
    ) -> Result<Arc<Snapshot>, ApiError> {
        let (snapshot, _) = self.pinned_snapshot(tenant, consistency, plan, None, context).await?;
        Ok(Arc::new(snapshot))
    }

    /// [`Reader::snapshot`], which with `pinning` has the tails for later steps too. Also returns the leaders' part in
    /// those steps.
    pub(super) async fn pinned_snapshot(
        &self,
        tenant: &TenantId,
        consistency: Consistency,
        plan: Option<&RemotePlan>,
        pinning: Option<&QueryPins>,
        context: &QueryContext,
    ) -> Result<(Snapshot, Option<PinnedLeaders>), ApiError> {
        let limits = &self.node_context.limits;
        // Later steps may read any time.
        let start = plan
            .filter(|_| pinning.is_none())
            .map_or(0, |plan| plan.window().start_unix_nanos);
        let is_withheld = || self.erasures.withholds(tenant, &limits.load(), start);
        loop {
            self.check_erasure(tenant)?;
            // Asked first: the findings only grow.
            let was_withheld = is_withheld();
            let hiding = self.erasures.hiding(tenant, &limits.load());
            self.check_erasure(tenant)?;
            let taking = self.take_snapshot(tenant, consistency, plan, &hiding, pinning, context);
            let (mut snapshot, leaders) = self_tracing::Span::child("snapshot").run(taking).await?;
            if !was_withheld || snapshot.is_empty() {
                self.erasures.apply(hiding, &mut snapshot);
                // After a stop, a rebuild or an upgrade the job has not had its time yet.
                let has_run_long = self.node_context.clock.monotonic() >= shard::indexes::long_traces::OVERDUE;
                snapshot.judged_at = has_run_long.then(|| self.ring.now().unix_nanos);
                return Ok((snapshot, leaders));
            }
            self.erasures.add_tenant(tenant);
            let searching = async {
                while is_withheld() {
                    tokio::time::sleep(STALE_PAUSE).await;
                }
            };
            tokio::time::timeout(ERASURE_WAIT, searching).await.map_err(|_| {
                let message = "this node is still searching this time for traces to be erased";
                ApiError::new(Kind::Unavailable, message)
            })?;
        }
    }

    /// Each tenant's blocks in the local catalog, for decisions that come before a snapshot.
    pub(super) fn stored_blocks(&self, tenants: &[TenantId]) -> Vec<Arc<Snapshot>> {
        let ring = self.ring.ring_view();
        let of = |tenant| Snapshot::of_blocks(catalog_of(&ring), tenant);
        tenants.iter().map(of).map(Arc::new).collect()
    }

    /// A snapshot whose blocks and tails include the traces being erased. It must never be used for a response to a
    /// client before `hiding` is applied.
    pub(super) async fn take_snapshot(
        &self,
        tenant: &TenantId,
        consistency: Consistency,
        plan: Option<&RemotePlan>,
        hiding: &HiddenTraces,
        pinning: Option<&QueryPins>,
        context: &QueryContext,
    ) -> Result<(Snapshot, Option<PinnedLeaders>), ApiError> {
        let unconfirmed = self.tails.confirm_ring(consistency).await;
        let is_for_plan = needed_by(plan, tenant);
        let needs_all = pinning.is_some_and(|pinning| pinning.covers_all);
        let is_needed = |generation: &LiveGeneration| needs_all || is_for_plan(generation);
        let mut scans = plan.map(|plan| LiveScans::new(self, tenant, consistency, plan, hiding, context));
        let mut failure = None;
        for _ in 0..=STALE_RETRIES_MAX {
            let stale_catalog =
                seeded_bugs::is(SeededBug::LiveBeforeCatalog).then(|| catalog_of(&self.ring.ring_view()));
            if stale_catalog.is_some() {
                // Stands in for the time that a majority may take to confirm.
                tokio::time::sleep(10 * STALE_PAUSE).await;
            }
            let ring = self.ring.ring_view();
            let mut here: Vec<_> = LiveGeneration::all_of(&ring.state.map).filter(is_needed).collect();
            let round = match &mut scans {
                Some(scans) if self.peers.is_some() => scans.next_round(&ring, pinning, &mut here),
                _ => None,
            };
            let scanning = async {
                match scans.as_mut().zip(round.as_ref()) {
                    Some((scans, round)) => scans.run(&ring, pinning, round).await,
                    None => Ok(true),
                }
            };
            let reading = self.read_tails(tenant, consistency, &here, round.as_ref().map(|_| &*ring));
            match futures::future::try_join(scanning, reading).await? {
                (true, Ok(mut snapshot)) => {
                    if let Some(catalog) = stale_catalog {
                        snapshot.view = catalog;
                    }
                    let scans = scans.filter(|_| round.is_some());
                    let (results, pins) = scans.map(LiveScans::into_results).unwrap_or_default();
                    snapshot.scanned = Arc::new(ScannedTails::new(results, &context.budget)?);
                    snapshot.missing.splice(..0, unconfirmed);
                    let leaders = pinning.map(|_| PinnedLeaders {
                        ring: Arc::clone(&ring),
                        pins,
                        hiding: hiding.clone(),
                    });
                    return Ok((snapshot, leaders));
                }
                (false, Ok(_)) => {}
                (_, Err(error)) => {
                    failure = Some(error);
                    tokio::time::sleep(STALE_PAUSE).await;
                }
            }
        }
        Err(failure.unwrap_or_else(keep_moving))
    }

    /// The catalog of `ring`, or else the newest one, with the tails of `generations`. The inner error asks for a retry.
    async fn read_tails(
        &self,
        tenant: &TenantId,
        consistency: Consistency,
        generations: &[LiveGeneration],
        ring: Option<&RingView>,
    ) -> Result<Result<Snapshot, ApiError>, ApiError> {
        let readable = self.tails.readable(generations, consistency).await;
        let snapshot = match ring {
            // The spans of a generation that was retired meanwhile are only in a newer catalog.
            Some(_) if readable.has_retired => return Ok(Err(keep_moving())),
            Some(ring) => Snapshot::at(catalog_of(ring), &readable.shards, tenant),
            // On a standalone node the shards are never behind the catalog, so it is enough to wait for the catalog.
            None if self.tails.is_standalone() => Ok(Snapshot::take(&*self.ring, &readable.shards, tenant)
                .await
                .map_err(crate::error::of_storage)?),
            None => Snapshot::take_now(&*self.ring, &readable.shards, tenant),
        };
        Ok(match snapshot {
            // A shard that has lost leadership has dropped its spans, perhaps before the snapshot was taken.
            Ok(snapshot) if readable.is_complete() => Ok(Snapshot {
                ranges: readable.ranges,
                missing: readable.missing,
                ..snapshot
            }),
            Ok(_) => Err(keep_moving()),
            Err(stale) => Err(crate::error::of_storage(stale.into())),
        })
    }
}

/// Whether a generation may hold live spans that matter to `plan`.
pub(super) fn needed_by(plan: Option<&RemotePlan>, tenant: &TenantId) -> impl Fn(&LiveGeneration) -> bool + use<> {
    let traces = plan.map_or(Some(Vec::new()), RemotePlan::only_traces);
    let hashes = traces.map(|traces| Vec::from_iter(traces.iter().map(|trace| tenant.placement_hash(trace))));
    move |generation| {
        let contains = |hash: &u64| generation.range.contains(*hash);
        hashes.as_ref().is_none_or(|hashes| hashes.iter().any(contains))
    }
}

fn catalog_of(ring: &RingView) -> Arc<catalog::CatalogView> {
    Arc::clone(ring.state.catalog.view())
}

fn keep_moving() -> ApiError {
    ApiError::new(Kind::Unavailable, "live spans keep moving to other nodes")
}
