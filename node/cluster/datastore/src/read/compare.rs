//! Runs the scans of a comparison, all on one snapshot. The crate `comparison` decides which.
//!
//! Invariant: an incomplete scan is an error, so that no verdict rests on it. Only detection goes on without the missing spans, and
//! says so: a lost block must not hide an outage.

use std::sync::Arc;

use backend::api_error::{ApiError, Kind};
use backend::querier::{ChangesQuery, CompareQuery, ComparedSides, ScanStats};
use comparison::answer::Answer;
use comparison::differences::Thresholds;
use comparison::pods::Inventory;
use comparison::scan::{Collector, Sample, Scan};
use comparison::selection::TRACES_MAX;
use comparison::store::Store;
use incidents::DetectionResult;
use model::TenantId;
use model::weight::Schedule;
use parking_lot::Mutex;
use query::counting::CountsPlan;
use query::metrics::{MetricsPartial, MetricsPlan};
use query::reason::Reason;
use query::source::TimeRange;
use rollouts::plan::Question;
use root_causes::{Changes, Watch};
use search::context::QueryContext;
use search::distributed::remote_plan::RemotePlan;
use search::snapshot::Snapshot;
use tokio::time::{Instant, timeout_at};

use super::cutoff::RetentionCutoff;
use super::query_snapshot::QuerySnapshot;
use super::reader::{CancelOnDrop, Reader};

/// Detection takes turns with the tenants, so it does not wait behind its own tenant's readers.
const DETECTION_ACCOUNT: &str = "vivace.detection";

/// Why a comparison ends without a verdict.
enum Stop {
    Inconclusive(Box<Answer>),
    Failed(ApiError),
}

impl<E: Into<ApiError>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

impl Stop {
    fn into_answer(self) -> Result<Answer, ApiError> {
        match self {
            Self::Inconclusive(answer) => Ok(*answer),
            Self::Failed(error) => Err(error),
        }
    }
}

fn require_complete(stats: ScanStats) -> Result<(), Stop> {
    let incomplete = || Stop::Inconclusive(Box::new(Answer::incomplete(Reason::texts(&stats.missing))));
    stats.missing.is_empty().then_some(()).ok_or_else(incomplete)
}

/// The part of `window` that has not expired. No verdict rests on a cutoff by a clock that is not trusted.
fn retained(cutoff: &RetentionCutoff, window: TimeRange) -> Result<Option<TimeRange>, Stop> {
    require_complete(ScanStats {
        missing: Vec::from_iter(
            cutoff
                .mark
                .clone()
                .filter(|_| window.start_unix_nanos < cutoff.expired_until),
        ),
        ..ScanStats::default()
    })?;
    Ok(cutoff.clamp(window))
}

#[derive(Clone)]
struct Comparison<'a> {
    snapshot: &'a QuerySnapshot<'a>,
    tenants: &'a [TenantId],
    stored: Vec<Arc<Snapshot>>,
    /// Of each tenant.
    cutoffs: Vec<RetentionCutoff>,
    /// Of the tenant that has sampled at the lowest rate.
    ingest_rates: Arc<Schedule>,
    context: QueryContext,
    /// Whether samples have the outlines of spans outside the view: a cause may lie in another team's service.
    has_outlines: bool,
    requests_max: usize,
    series_max: usize,
    /// Reads fail from then on.
    deadline: Option<Instant>,
    /// For detection: the first reason of each read that was incomplete.
    partial_reads: Option<Arc<Mutex<Vec<Reason>>>>,
}

impl Reader {
    /// Scans that bound their own reads have `u64::MAX` as `bytes_max`: a caller could not follow a refusal's advice.
    fn comparison<'a, C>(
        &self,
        snapshot: &'a QuerySnapshot<'a>,
        query: &'a CompareQuery<C>,
        bytes_max: u64,
    ) -> (Comparison<'a>, CancelOnDrop) {
        let mut limits = query.limits;
        limits.bytes_max = bytes_max;
        let (context, cancel) = self.shared_context(&query.tenants, query.view.clone(), limits);
        let records = self.node_context.sampler.records();
        let lowest = |rates: &&Arc<Schedule>| rates.extremes(0..u64::MAX).0.to_bits();
        let ingest_rates = query
            .tenants
            .iter()
            .map(|tenant| records.rates_of(tenant))
            .min_by_key(lowest);
        let comparison = Comparison {
            snapshot,
            tenants: &query.tenants,
            stored: self.stored_blocks(&query.tenants),
            cutoffs: Vec::from_iter(
                query
                    .tenants
                    .iter()
                    .map(|tenant| self.cutoff(tenant, TimeRange::ALWAYS)),
            ),
            ingest_rates: ingest_rates.cloned().unwrap_or_default(),
            context,
            has_outlines: false,
            requests_max: query.requests_max,
            series_max: limits.series_max,
            deadline: None,
            partial_reads: None,
        };
        (comparison, cancel)
    }

    pub(super) async fn run_compare(
        &self,
        snapshot: Arc<QuerySnapshot<'_>>,
        query: &CompareQuery,
    ) -> Result<Answer, ApiError> {
        let outcome = match &query.compared {
            ComparedSides::Rollout(question) => {
                let (store, _cancel) = self.comparison(&snapshot, query, u64::MAX);
                Box::pin(store.rollout(question, &query.thresholds)).await
            }
            ComparedSides::Selection(selection) => {
                let (mut store, _cancel) = self.comparison(&snapshot, query, query.limits.bytes_max);
                store.requests_max = TRACES_MAX;
                let mut selection = selection.clone();
                let cutoff = self.shared_cutoff(&query.tenants, selection.window);
                match retained(&cutoff, selection.window) {
                    Ok(Some(window)) => selection.window = window,
                    Ok(None) => return Ok(Answer::inconclusive("the spans of this time have expired")),
                    Err(stop) => return stop.into_answer(),
                }
                Box::pin(selection.answer(&store, query.thresholds.clone())).await
            }
        };
        outcome.or_else(Stop::into_answer)
    }

    pub(super) async fn run_changes(
        &self,
        snapshot: Arc<QuerySnapshot<'_>>,
        query: &ChangesQuery,
        watch: &Watch,
    ) -> Result<Changes, ApiError> {
        let (mut store, _cancel) = self.comparison(&snapshot, query, u64::MAX);
        store.has_outlines = true;
        if store.is_thinned(&query.compared.scans()) {
            let reason = "only kept traces are left of this time, and they are no fair sample; see thin_after";
            return Ok(Answer::inconclusive(reason).into());
        }
        let outcome = Box::pin(query.compared.answer(&store, &query.thresholds, watch)).await;
        outcome.or_else(|stop| stop.into_answer().map(Changes::from))
    }

    pub(super) async fn run_watch(
        &self,
        snapshot: Arc<QuerySnapshot<'_>>,
        query: &ChangesQuery,
        watch: Watch,
        deadline: Instant,
    ) -> Result<DetectionResult, ApiError> {
        let (mut store, _cancel) = self.comparison(&snapshot, query, u64::MAX);
        store.cutoffs.fill(RetentionCutoff::default());
        store.context.cpu_account = TenantId::new(DETECTION_ACCOUNT).ok();
        let partial_reads = Arc::clone(store.partial_reads.insert(Arc::default()));
        let mut traces = store.clone();
        traces.deadline = Some(deadline);
        match Box::pin(watch.advance(&store, &traces, query.compared.end_unix_nanos)).await {
            Ok(run) => Ok(DetectionResult {
                run,
                missing: partial_reads.lock().first().map(Reason::to_string),
            }),
            Err(stop) => Err(ApiError::new(Kind::Unavailable, stop.into_answer()?.result.message)),
        }
    }
}

impl Store for Comparison<'_> {
    type Error = Stop;

    fn step(&self, window: TimeRange, spans: u64) -> usize {
        search::queries::compare::step(&self.stored, window, spans)
    }

    async fn sample_from(&self, level: u32, scans: &[Scan]) -> Result<Sample, Stop> {
        let collector = Arc::new(Collector::at_level(self.requests_max, level));
        let mut context = self.context.clone();
        if self.has_outlines {
            context.view = context.view.map(|view| Arc::new(view.with_outlines()));
        }
        for (tenant, cutoff) in self.tenants.iter().zip(&self.cutoffs) {
            for scan in scans {
                let mut scan = scan.clone();
                let Some(window) = retained(cutoff, scan.window)? else {
                    continue;
                };
                scan.window = window;
                let plan = RemotePlan::Requests(scan.clone(), collector.sampling());
                let snapshot = self.in_time(self.snapshot.step(tenant, &plan, &context)).await??;
                let scanning = Box::pin(search::queries::compare::requests(
                    &snapshot, &scan, &collector, &context,
                ));
                self.accept(self.in_time(scanning).await??)?;
            }
        }
        let mut sample = collector.finish();
        if scans.iter().any(|scan| scan.stride.skips_chunks()) {
            sample.mark_skipped_chunks();
        }
        Ok(sample)
    }

    async fn collect(&self, plan: Arc<MetricsPlan>) -> Result<MetricsPartial, Stop> {
        let (mut all, step) = (MetricsPartial::new(&plan), RemotePlan::Metrics(Arc::clone(&plan)));
        for snapshot in self.snapshot.steps(self.tenants, step, &self.context).await? {
            let measuring = Box::pin(search::queries::metrics_query::measure(
                &snapshot,
                &plan,
                &self.context,
                None,
            ));
            all.merge(self.in_time(measuring).await??.partial, self.series_max);
        }
        Ok(all)
    }

    async fn counts_among(
        &self,
        filter: Option<Arc<query::SearchPlan>>,
        mut plan: counts::Plan,
    ) -> Result<counts::Table, Stop> {
        if filter.is_some() {
            plan.exact = Some(plan.used_steps());
        }
        let plan = CountsPlan { plan, filter };
        let counting = Box::pin(self.snapshot.counts(self.tenants, &self.cutoffs, &plan, &self.context));
        let (mut counts, mut stats) = self.in_time(counting).await??;
        // Older blocks without names only shorten the baseline. An erasure or an upgrade must not stop the alert.
        stats.missing.retain(|reason| !reason.leaves_counts_usable());
        self.accept(stats)?;
        Ok(std::mem::take(&mut counts[plan.plan.breakdowns[0]]))
    }

    fn partial_reads(&self) -> usize {
        self.partial_reads.as_ref().map_or(0, |reasons| reasons.lock().len())
    }

    fn ingest_rates(&self) -> Arc<Schedule> {
        Arc::clone(&self.ingest_rates)
    }

    fn budget(&self) -> query::budget::Budget {
        self.context.budget.clone()
    }

    fn chunk_of(spans: &model::SpanTable) -> impl query::source::Chunk {
        search::chunk::TableChunk::new(spans)
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Stop> {
        let tenant = self.tenants.first().ok_or(query::Error::Cancelled)?;
        Ok(self
            .context
            .compute(tenant, |budget| {
                budget.check()?;
                let result = work();
                budget.check().map(|()| result)
            })
            .await?)
    }
}

impl Comparison<'_> {
    fn accept(&self, stats: ScanStats) -> Result<(), Stop> {
        let Some(partial_reads) = &self.partial_reads else {
            return require_complete(stats);
        };
        partial_reads.lock().extend(stats.missing.into_iter().next());
        Ok(())
    }

    async fn rollout(&self, question: &Question, thresholds: &Thresholds) -> Result<Answer, Stop> {
        let (mut inventory, filter) = (Inventory::default(), question.new.filter());
        for (tenant, cutoff) in self.tenants.iter().zip(&self.cutoffs) {
            let Some(window) = retained(cutoff, question.window)? else {
                continue;
            };
            let step = RemotePlan::Pods(window, filter.cloned());
            let snapshot = self.snapshot.step(tenant, &step, &self.context).await?;
            let (pods, stats) = search::queries::compare::pods(&snapshot, window, filter, &self.context).await?;
            require_complete(stats)?;
            inventory.merge(&pods);
        }
        let plans = question.plan(&inventory);
        if self.is_thinned(&Vec::from_iter(plans.scans().cloned())) {
            let message = "only kept traces are left of this time; choose ago and since shorter than thin_after";
            return Err(ApiError::new(Kind::Rejected, message).into());
        }
        Box::pin(plans.answer(self, thresholds, self.requests_max)).await
    }

    /// Thinning keeps traces by rule, such as all errors, so the kept traces are not a representative sample.
    fn is_thinned(&self, scans: &[Scan]) -> bool {
        let is_thinned = |blocks: &Arc<Snapshot>| scans.iter().any(|scan| blocks.thinned_until(scan.window).is_some());
        self.stored.iter().any(is_thinned)
    }

    async fn in_time<T>(&self, read: impl Future<Output = T>) -> query::Result<T> {
        match self.deadline {
            Some(deadline) => timeout_at(deadline, read).await.or(Err(query::Error::Cancelled)),
            None => Ok(read.await),
        }
    }
}
