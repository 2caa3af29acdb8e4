//! The node's [`Querier`]: runs queries over snapshots of blocks and live spans.
//!
//! A query reads one snapshot per tenant ([`super::query_snapshot`]). A dropped query cancels its budget, which stops its
//! threads within a few thousand rows.
//!
//! Traces are looked up by [`super::trace_lookup`], tags by [`super::tags`], and [`super::metrics`] runs metrics queries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin_protocol::arrivals::Arrivals;
use bytes::Bytes;
use futures::future::BoxFuture;
use lifecycle::trial::Trial;
use lifecycle::{ErasureStatus, Erasures};
use model::Clock as _;
use model::shared_memory::SharedMemory;
use model::{TenantId, TraceId};
use query::answer::{Order, TraceMatch};
use query::budget::{Budget, Limits};
use search::caches::Caches;
use search::context::QueryContext;
use search::distributed::remote_plan::RemotePlan;
use search::distributed::scanner_pool::{PoolRules, PoolUse, ScannerPool};
use search::fair_scheduler::{Background, FairScheduler};
use search::queries::search::RankedPage;
use search::snapshot::Snapshot;
use settings::retention_rules::RetentionRules;
use shard::read::blocks::Blocks;
use tokio::sync::mpsc::Sender;

use super::answers::SearchWatcher;
use super::capacity;
use super::incidents::unavailable;
use super::links;
use super::live_tails::LiveTails;
use super::query_snapshot::{QuerySnapshot, Steps};
use super::saved_work::SavedWork;
use super::scan_peers::{self, ScanPeers};
use super::tenant_memory::{TenantMemory, share_of};
use crate::membership::peer_backoff::PeerBackoff;
use crate::membership::ring::RingClient;
use crate::storage::Storage;
use crate::storage::policies::EnforcedRetentions;
use crate::storage::usage::Usage;
use crate::write::router::Router;
use backend::api_error::ApiError;
use backend::partial_metrics::PartialMetrics;
use backend::progress::OnProgress;
use backend::querier::{
    ChangesAnswer, ChangesQuery, CompareAnswer, CompareQuery, CountsAnswer, CountsQuery, ExportQuery, HeldMemory,
    IncidentsQuery, MetricsAnswer, MetricsQuery, OpenIncident, OptionalView, Querier, ScanStats, SearchAnswer,
    SearchQuery, SurveyAnswer, SurveyQuery, TagsAnswer, TagsQuery, TraceAnswer, TraceQuery, TracesQuery, UsageQuery,
    ValuesAnswer, ValuesQuery,
};
use backend::saved;
use context::NodeContext;
use incidents::{Files, Listing, Monitor};
use peer::PeerTransport;
use process::cores;

/// Threads of one query, most of which wait for the object store.
pub(crate) const THREADS_MAX: usize = 32;

pub(crate) struct Reader {
    pub(crate) ring: Arc<RingClient>,
    pub(super) tails: Arc<LiveTails>,
    /// Knows the leader of each shard.
    pub(super) router: Arc<Router>,
    pub(crate) blocks: Arc<Blocks>,
    pub(crate) caches: Arc<Caches>,
    pub(crate) scheduler: Arc<FairScheduler>,
    /// The memory pool shared by all queries.
    pub(crate) memory: Arc<SharedMemory>,
    tenant_memory: TenantMemory,
    pub(super) pool: Arc<ScannerPool>,
    pub(crate) node_context: NodeContext,
    /// `None` on a standalone node.
    pub(super) peers: Option<PeerTransport>,
    backoff: PeerBackoff,
    pub(super) incidents: Monitor,
    pub(super) saved: SavedWork,
    pub(crate) usage: Arc<Usage>,
    pub(crate) erasures: Arc<Erasures>,
    pub(super) retentions: Arc<EnforcedRetentions>,
}

/// The other processes that may scan blocks for a query.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Helpers {
    All,
    /// For suggestions and exports, which are not worth the CPU of further nodes.
    Scanners,
}

/// Cancels a query's threads when its future is dropped.
pub(crate) struct CancelOnDrop(pub(crate) Budget);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl Reader {
    pub(crate) fn new(
        node_context: NodeContext,
        tails: Arc<LiveTails>,
        router: Arc<Router>,
        storage: &Storage,
    ) -> Self {
        let stored = &storage.stored;
        // The number of threads, over all queries, that may compute at once.
        let cpu_slots = node_context
            .settings
            .query
            .threads
            .map_or(cores(), |threads| threads as usize);
        let shards = Arc::clone(&tails.shards);
        let background = node_context.background_runtime.clone().map(|threads| Background {
            threads,
            is_receiving: Box::new(move || shards.live().iter().any(|shard| shard.head().spans() > 0)),
        });
        Self {
            usage: Usage::new(&node_context, &tails.ring, tails.peers.clone(), &stored.blocks),
            ring: Arc::clone(&tails.ring),
            peers: tails.peers.clone(),
            tails,
            router,
            blocks: Arc::clone(&stored.blocks),
            caches: Arc::clone(&stored.caches),
            scheduler: FairScheduler::on(background, cpu_slots, Arc::clone(&node_context.clock)),
            memory: Arc::new(SharedMemory::new(
                node_context.budgets.queries.bytes(),
                "memory.queries",
            )),
            tenant_memory: TenantMemory::new(node_context.budgets.queries),
            pool: Arc::default(),
            backoff: storage.stored.backoff.clone(),
            incidents: Monitor::new(
                Files::new(stored.blocks.store().clone()),
                Arc::clone(&node_context.cluster_clock) as _,
            ),
            saved: SavedWork::new(stored.blocks.store().clone()),
            erasures: Arc::clone(&node_context.erasures),
            retentions: Arc::clone(&storage.retentions),
            node_context,
        }
    }

    /// A query's context, and a guard that cancels the query on drop. A federated query's memory is charged to each of
    /// its tenants.
    pub(crate) fn context(
        &self,
        tenants: &[TenantId],
        view: OptionalView,
        limits: Limits,
    ) -> (QueryContext, CancelOnDrop) {
        let mut shared = vec![Arc::clone(&self.memory)];
        let of_tenant = |tenant| self.tenant_memory.of(tenant, share_of(tenant, &self.node_context));
        shared.extend(tenants.iter().map(of_tenant));
        let context = self.context_within(Budget::sharing(limits, shared), THREADS_MAX);
        let cancel = CancelOnDrop(context.budget.clone());
        (QueryContext { view, ..context }, cancel)
    }

    pub(super) fn context_within(&self, budget: Budget, threads: usize) -> QueryContext {
        QueryContext {
            blocks: Arc::clone(&self.blocks),
            caches: Arc::clone(&self.caches),
            scheduler: Arc::clone(&self.scheduler),
            threads,
            budget: budget.with_rules(self.node_context.classification_rules()),
            scanners: None,
            cpu_account: None,
            view: None,
        }
    }

    /// [`Reader::context`] for a query that has `query.metrics_timeout`, and whose blocks other nodes and scanners may scan.
    pub(super) fn shared_context(
        &self,
        tenants: &[TenantId],
        view: OptionalView,
        limits: Limits,
    ) -> (QueryContext, CancelOnDrop) {
        let timeout = self.node_context.settings.query.metrics_timeout.duration();
        self.distributed_context(tenants, view, limits, (Helpers::All, Some(timeout)))
    }

    /// [`Reader::context`] for a query whose blocks `helpers` may scan within `timeout`. Each node among them adds its share to
    /// the limits on bytes and spans, and those that no setting names follow the [`capacity`].
    pub(super) fn distributed_context(
        &self,
        tenants: &[TenantId],
        view: OptionalView,
        limits: Limits,
        (helpers, timeout): (Helpers, Option<Duration>),
    ) -> (QueryContext, CancelOnDrop) {
        let written = self
            .node_context
            .limits
            .load()
            .of_query(tenants.iter().map(TenantId::as_str));
        let time_max = timeout.map(|timeout| timeout.min(written.query_time_max.duration()));
        let scanners = self.node_context.scanners.load();
        let pool_cores = self.pool.size().1.max(scanners.cores_max as usize);
        let rules = PoolRules {
            share_after: self.node_context.settings.query.share_after.duration(),
            spans_min: scanners.spans_min,
            time_max,
        };
        let scan_peers = self.peers.clone().and_then(|peers| {
            let pool = (pool_cores > 0).then(|| PoolUse::new(Arc::clone(&self.pool), rules));
            let (ring, clock) = (self.ring.ring_view(), Arc::clone(&self.node_context.clock));
            let ring = (helpers == Helpers::All).then_some(&*ring);
            ScanPeers::of(ring, pool, peers, clock, rules.share_after, self.backoff.clone())
        });
        let nodes = scan_peers.as_ref().map_or(1, ScanPeers::nodes);
        let (mut context, cancel) = self.context(tenants, view, scan_peers::pooled(limits, nodes as u64));
        // The ring does not know the cores of other nodes. Those of a cluster are usually alike.
        let cores = nodes * self.scheduler.at_once() + pool_cores;
        let wanted = capacity::scan_limits(&written, time_max.unwrap_or_default(), cores);
        context.budget = context.budget.extended_to(wanted);
        context.scanners = scan_peers.map(|scan_peers| Arc::new(scan_peers) as _);
        (context, cancel)
    }

    async fn run_search(
        &self,
        snapshot: Arc<QuerySnapshot<'_>>,
        mut query: SearchQuery,
        on_progress: OnProgress<SearchAnswer>,
    ) -> Result<SearchAnswer, ApiError> {
        let helpers = (
            Helpers::All,
            Some(self.node_context.settings.query.search_timeout.duration()),
        );
        let (context, _cancel) = self.distributed_context(&query.tenants, query.view.clone(), query.limits, helpers);
        let (mut stats, mut outside) = (ScanStats::default(), vec![Vec::new(); query.tenants.len()]);
        let asked_window = query.plan.request().window;
        let cutoffs = Vec::from_iter(query.tenants.iter().map(|tenant| self.cutoff(tenant, asked_window)));
        let retained_from = Vec::from_iter(cutoffs.iter().map(|cutoff| cutoff.unix_nanos));
        let marks = Vec::from_iter(cutoffs.iter().filter_map(|cutoff| cutoff.mark.clone()).take(1));
        let Some(window) = cutoffs
            .iter()
            .min_by_key(|cutoff| cutoff.unix_nanos)
            .and_then(|cutoff| cutoff.clamp(asked_window))
        else {
            stats.missing = marks;
            return Ok(SearchAnswer {
                stats,
                ..SearchAnswer::default()
            });
        };
        let is_truncated = window != asked_window;
        if is_truncated {
            query.plan = Arc::new(Arc::unwrap_or_clone(query.plan).in_window(window));
        }
        if query.plan.follows_links() {
            let links;
            let asked = (query.plan.text(), query.plan.window());
            (links, outside, stats) = links::follow(asked, &query.tenants, &snapshot, &context).await?;
            query.plan = Arc::new(Arc::unwrap_or_clone(query.plan).with_links(links));
        }
        let remote_plan = RemotePlan::Search(Arc::clone(&query.plan));
        let snapshots = snapshot.steps(&query.tenants, remote_plan, &context).await?;
        // Traces outside the window may displace previewed ones.
        let on_progress = on_progress.filter(|_| outside.iter().all(Vec::is_empty));
        let budget = context.budget.clone();
        let observer = on_progress.map(|preview| Arc::new(SearchWatcher { preview, budget }) as _);
        let mut page = RankedPage::search(&snapshots, &query.plan, &context, observer).await?;
        drop(snapshots);
        for (at, (tenant, mut traces)) in query.tenants.iter().zip(outside).enumerate() {
            let earlier = query.plan.still_running(self.node_context.cluster_clock.unix_nanos());
            if let Some(earlier) = earlier
                .filter(|_| !is_truncated && page.has_room_for_earlier())
                .map(Arc::new)
            {
                let snapshot = snapshot
                    .step(tenant, &RemotePlan::Search(Arc::clone(&earlier)), &context)
                    .await?;
                let found = Box::pin(search::queries::search::search(&snapshot, &earlier, &context, None)).await?;
                traces.extend(found.traces.iter().map(|trace| trace.trace_id));
                stats.add(ScanStats {
                    missing: found.stats.missing,
                    ..ScanStats::default()
                });
            }
            traces.extend(page.unattached(at));
            traces.sort_unstable();
            traces.dedup();
            if !traces.is_empty() {
                let plan = Arc::new(query.plan.without_window(traces.len()));
                let lookup = RemotePlan::Lookup(Arc::clone(&plan), traces.clone());
                let snapshot = snapshot.step(tenant, &lookup, &context).await?;
                let found = Box::pin(search::queries::search::look_up(&snapshot, &plan, &traces, &context)).await?;
                page.add_whole(at, &traces, found);
            }
        }
        for (at, tenant) in query.tenants.iter().enumerate() {
            let Some((plan, traces)) = page.lookups(at) else {
                continue;
            };
            let lookup = RemotePlan::Lookup(Arc::clone(&plan), traces.clone());
            let snapshot = snapshot.step(tenant, &lookup, &context).await?;
            page.add(
                at,
                search::queries::search::look_up(&snapshot, &plan, &traces, &context).await?,
            );
        }
        page.retain_since(&retained_from);
        let page = page.finish();
        // A full page of the newest traces would have none from before the cutoff anyway.
        if page.next.is_none() || query.plan.order() != Order::Newest {
            stats.missing.extend(marks);
        }
        stats.add(page.stats);
        stats.note_unpriced(&context.budget);
        stats.memory_bytes = context.budget.held_most();
        Ok(SearchAnswer {
            traces: page.traces,
            next: page.next,
            stats,
            held: context.budget.into(),
        })
    }

    /// Evaluates a search on the ascending `traces`, without its window.
    async fn run_lookup(
        &self,
        snapshot: Arc<QuerySnapshot<'_>>,
        query: &SearchQuery,
        traces: &[TraceId],
    ) -> Result<SearchAnswer, ApiError> {
        let (context, _cancel) = self.context(&query.tenants, query.view.clone(), query.limits);
        let plan = Arc::new(query.plan.without_window(traces.len()));
        let lookup = RemotePlan::Lookup(Arc::clone(&plan), traces.to_vec());
        let mut answer = SearchAnswer::default();
        for tenant in query.tenants.iter() {
            let snapshot = snapshot.step(tenant, &lookup, &context).await?;
            let found = Box::pin(search::queries::search::look_up(&snapshot, &plan, traces, &context)).await?;
            let retained_from = self.retained_from(tenant);
            let is_retained =
                |trace: &TraceMatch| trace.start_unix_nanos.saturating_add(trace.duration_nanos) >= retained_from;
            answer.traces.extend(found.traces.into_iter().filter(is_retained));
            answer.stats.add(found.stats);
        }
        answer.held = context.budget.into();
        Ok(answer)
    }
}

impl Querier for Reader {
    fn runtime(&self) -> Option<tokio::runtime::Handle> {
        self.scheduler.runtime()
    }

    fn changes(&self, query: ChangesQuery) -> BoxFuture<'_, Result<ChangesAnswer, ApiError>> {
        Box::pin(async move {
            let watch = self.watch_for(&query).await;
            let run = |snapshot| self.run_changes(snapshot, &query, &watch);
            self.on_one_snapshot(query.consistency, Steps::Several, run).await
        })
    }

    fn open_incidents(
        &self,
        tenant: TenantId,
        patience: Duration,
    ) -> BoxFuture<'_, Result<Vec<OpenIncident>, ApiError>> {
        Box::pin(async move {
            self.incidents
                .scrape(self, &tenant, patience)
                .await
                .map_err(unavailable)
        })
    }

    fn all_open_incidents(&self) -> BoxFuture<'_, Result<BTreeMap<TenantId, Vec<OpenIncident>>, ApiError>> {
        Box::pin(async { self.incidents.scrape_all(self).await.map_err(unavailable) })
    }

    fn incident_records(&self, query: IncidentsQuery) -> BoxFuture<'_, Result<Listing, ApiError>> {
        Box::pin(self.list_incidents(query))
    }

    fn compare(&self, query: CompareQuery) -> BoxFuture<'_, Result<CompareAnswer, ApiError>> {
        Box::pin(async move {
            let run = |snapshot| self.run_compare(snapshot, &query);
            self.on_one_snapshot(query.consistency, Steps::Several, run).await
        })
    }

    fn trace_by_id(&self, query: TraceQuery) -> BoxFuture<'_, Result<TraceAnswer, ApiError>> {
        Box::pin(self.find_trace(query))
    }

    fn search(
        &self,
        query: SearchQuery,
        on_progress: OnProgress<SearchAnswer>,
    ) -> BoxFuture<'_, Result<SearchAnswer, ApiError>> {
        Box::pin(async move {
            let steps = match &query.tenants[..] {
                [tenant] if !query.plan.follows_links() => {
                    // A pinned snapshot waits until all times were searched for erasure. Answers are partial until then anyway.
                    match self.erasures.withholds(tenant, &self.node_context.limits.load(), 0) {
                        true => Steps::One,
                        false => Steps::Narrowing,
                    }
                }
                _ => Steps::Several,
            };
            let run = |snapshot| self.run_search(snapshot, query.clone(), on_progress.clone());
            self.on_one_snapshot(query.consistency, steps, run).await
        })
    }

    fn metrics(
        &self,
        query: MetricsQuery,
        on_progress: OnProgress<MetricsAnswer>,
    ) -> BoxFuture<'_, Result<MetricsAnswer, ApiError>> {
        Box::pin(self.answer_metrics(query, on_progress))
    }

    fn partial_metrics(&self, query: MetricsQuery) -> BoxFuture<'_, Result<PartialMetrics, ApiError>> {
        Box::pin(self.answer_partial_metrics(query))
    }

    fn look_up(&self, query: SearchQuery, mut traces: Vec<TraceId>) -> BoxFuture<'_, Result<SearchAnswer, ApiError>> {
        traces.sort_unstable();
        traces.dedup();
        Box::pin(async move {
            let run = |snapshot| self.run_lookup(snapshot, &query, &traces);
            self.on_one_snapshot(query.consistency, Steps::Several, run).await
        })
    }

    fn cluster_id(&self) -> u128 {
        self.ring.ring_view().state.cluster
    }

    fn memory_for(&self, tenants: &[TenantId], limits: Limits) -> HeldMemory {
        self.context(tenants, None, limits).0.budget.afresh().into()
    }

    fn survey(&self, query: SurveyQuery) -> BoxFuture<'_, Result<SurveyAnswer, ApiError>> {
        Box::pin(async move {
            let run = |snapshot| self.run_survey(snapshot, &query);
            self.on_one_snapshot(query.consistency, Steps::Several, run).await
        })
    }

    fn counts(&self, query: CountsQuery) -> BoxFuture<'_, Result<CountsAnswer, ApiError>> {
        Box::pin(async move {
            let run = |snapshot| self.run_counts(snapshot, &query);
            self.on_one_snapshot(query.consistency, Steps::One, run).await
        })
    }

    fn tags(
        &self,
        query: TagsQuery,
        on_progress: OnProgress<TagsAnswer>,
    ) -> BoxFuture<'_, Result<TagsAnswer, ApiError>> {
        Box::pin(self.read_tags(query, on_progress))
    }

    fn tag_values(
        &self,
        query: ValuesQuery,
        on_progress: OnProgress<ValuesAnswer>,
    ) -> BoxFuture<'_, Result<ValuesAnswer, ApiError>> {
        Box::pin(self.read_values(query, on_progress))
    }

    fn export(&self, query: ExportQuery, sink: Sender<Bytes>) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(self.run_export(query, sink))
    }

    fn export_traces(
        &self,
        query: TracesQuery,
        sink: Sender<(TraceId, TraceAnswer)>,
    ) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(self.run_trace_export(query, sink))
    }

    fn arrivals(&self, query: ExportQuery, since: u64) -> BoxFuture<'_, Result<Arrivals, ApiError>> {
        Box::pin(self.find_arrivals(query, since))
    }

    fn usage(&self, query: UsageQuery) -> BoxFuture<'_, usage::Report> {
        Box::pin(async move {
            let unconfirmed = self.tails.confirm_ring(query.consistency).await;
            let mut report = self.usage.report(&query, &self.erasures).await;
            report.missing.extend(unconfirmed);
            report
        })
    }

    fn saved_work(&self, request: saved::ListRequest) -> BoxFuture<'_, Result<saved::Listing, ApiError>> {
        Box::pin(self.list_saved(request))
    }

    fn change_saved_work(
        &self,
        request: saved::ChangeRequest,
    ) -> BoxFuture<'_, Result<saved::ChangedRecord, ApiError>> {
        Box::pin(self.change_saved(request))
    }

    fn try_rules(&self, tenant: TenantId, rules: RetentionRules) -> BoxFuture<'_, Result<Trial, ApiError>> {
        Box::pin(self.run_trial(tenant, rules))
    }

    fn erasure_status(&self) -> ErasureStatus {
        self.erasure()
    }

    fn cluster_erasure_status(&self) -> BoxFuture<'_, ErasureStatus> {
        Box::pin(self.cluster_erasure())
    }

    fn thinned_until(&self, tenant: &TenantId) -> Option<u64> {
        Snapshot::take_now(&*self.ring, &[], tenant)
            .ok()?
            .thinned_until(query::source::TimeRange::ALWAYS)
    }

    fn stored_tenants(&self, after: &str, count_max: usize) -> Vec<TenantId> {
        // Read live spans first: spans flushed in between are then in the catalog.
        let mut tenants = self.tails.shards.live_tenants();
        let view = self.ring.ring_view();
        let in_blocks = view.state.catalog.view().tenants().map(|(tenant, _)| tenant);
        let is_wanted = |tenant: &TenantId| tenant.as_str() > after;
        // The catalog's tenants are sorted, so the first `count_max` suffice.
        tenants.extend(in_blocks.filter(|tenant| is_wanted(tenant)).take(count_max).cloned());
        tenants.extend(crate::saved::marker::tenants_with_records(&view.state));
        tenants.into_iter().filter(is_wanted).take(count_max).collect()
    }
}
