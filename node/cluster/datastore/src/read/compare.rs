//! Runs the scans of a comparison, all on one snapshot.
//!
//! A scan of many spans first reads a part of the chunks. It reads more only while its sample is too small, so the cost
//! follows the question and not the traffic.
//!
//! Invariant: no verdict is given after an incomplete scan.

use std::sync::Arc;

use admin_protocol::feature_level;
use comparison::answer::Answer;
use comparison::changes::{self, Changes, Watch};
use comparison::plan::Question;
use comparison::pods::Inventory;
use comparison::rollout::{self, judge};
use comparison::scan::{Collector, Sample, Scan};
use comparison::selection::{Roots, Selection, TRACES_MAX};
use model::TenantId;
use query::budget::Limits;
use query::metrics::{MetricsPartial, MetricsPlan};
use query::reason::{Code, Reason};
use query::source::TimeRange;
use search::context::QueryContext;
use search::remote_plan::RemotePlan;
use search::snapshot::Snapshot;

use super::query_snapshot::QuerySnapshot;
use super::reader::{CancelOnDrop, Reader};
use backend::api_error::{ApiError, Kind};
use backend::querier::{ChangesQuery, CompareQuery, Compared, ScanStats};

/// The spans of blocks that each scan for changes reads at first: a dozen row groups.
const CHANGES_SPANS: u64 = 768 << 10;
/// The same for a rollout, whose service has only a part of the spans.
const ROLLOUT_SPANS: u64 = 2 << 20;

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

fn require_complete(stats: ScanStats) -> Result<(), Stop> {
    match stats.missing.is_empty() {
        true => Ok(()),
        false => Err(Stop::Inconclusive(Box::new(Answer::incomplete(Reason::texts(
            &stats.missing,
        ))))),
    }
}

struct Comparison<'a, C> {
    reader: &'a Reader,
    snapshot: &'a QuerySnapshot<'a>,
    query: &'a CompareQuery<C>,
    context: QueryContext,
}

impl Reader {
    /// Below feature level 3 other nodes may extract other facts, so this node reads all blocks.
    fn comparing_context<C>(&self, query: &CompareQuery<C>, limits: Limits) -> (QueryContext, CancelOnDrop) {
        match self.ring.ring_view().state.feature_level >= feature_level::PINNED_SNAPSHOTS {
            true => self.shared_context(&query.tenants, query.view.clone(), limits),
            false => self.context(&query.tenants, query.view.clone(), limits),
        }
    }

    pub(super) async fn run_compare(
        &self,
        snapshot: Arc<QuerySnapshot<'_>>,
        query: &CompareQuery,
    ) -> Result<Answer, ApiError> {
        let mut limits = query.limits;
        // The rollout determines the window, so a caller could not follow a refusal's advice to shorten it. The timeout applies.
        if matches!(query.compared, Compared::Rollout(_)) {
            limits.bytes_max = u64::MAX;
        }
        let (context, _cancel) = self.comparing_context(query, limits);
        let comparison = Comparison {
            reader: self,
            snapshot: &snapshot,
            query,
            context,
        };
        let outcome = match &query.compared {
            Compared::Rollout(question) => comparison.rollout(question).await,
            Compared::Selection(selection) => comparison.selection(selection.clone()).await,
        };
        outcome.or_else(|stop| match stop {
            Stop::Inconclusive(answer) => Ok(*answer),
            Stop::Failed(error) => Err(error),
        })
    }

    fn for_changes<'a>(
        &'a self,
        snapshot: &'a QuerySnapshot<'a>,
        query: &'a ChangesQuery,
    ) -> (Comparison<'a, changes::Question>, CancelOnDrop) {
        // The scans bound their own reads.
        let limits = Limits {
            bytes_max: u64::MAX,
            ..query.limits
        };
        let (context, cancel) = self.comparing_context(query, limits);
        (
            Comparison {
                reader: self,
                snapshot,
                query,
                context,
            },
            cancel,
        )
    }

    pub(super) async fn run_changes(
        &self,
        snapshot: Arc<QuerySnapshot<'_>>,
        query: &ChangesQuery,
        watch: &Watch,
    ) -> Result<Changes, ApiError> {
        let (comparison, _cancel) = self.for_changes(&snapshot, query);
        comparison.changes(watch).await.or_else(|stop| match stop {
            Stop::Inconclusive(answer) => Ok((*answer).into()),
            Stop::Failed(error) => Err(error),
        })
    }

    pub(super) async fn run_watch(
        &self,
        snapshot: Arc<QuerySnapshot<'_>>,
        query: &ChangesQuery,
        watch: Watch,
    ) -> Result<Watch, ApiError> {
        let (comparison, _cancel) = self.for_changes(&snapshot, query);
        let advanced = Box::pin(watch.advance(&comparison, query.compared.end_unix_nanos)).await;
        advanced.map_err(|stop| match stop {
            Stop::Inconclusive(answer) => ApiError::new(Kind::Unavailable, answer.result.message),
            Stop::Failed(error) => error,
        })
    }
}

impl Comparison<'_, changes::Question> {
    async fn changes(&self, watch: &Watch) -> Result<Changes, Stop> {
        let question = &self.query.compared;
        if self.is_thinned(&question.scans()) {
            let reason = "only kept traces are left of this time, and they are no fair sample; see thin_after";
            return Ok(Answer::inconclusive(reason).into());
        }
        Box::pin(question.answer(self, &self.query.thresholds, watch)).await
    }
}

impl changes::Store for Comparison<'_, changes::Question> {
    type Error = Stop;

    fn step(&self, window: TimeRange) -> usize {
        search::compare::step(&self.reader.stored_blocks(&self.query.tenants), window, CHANGES_SPANS)
    }

    async fn sample(&self, scans: &[Scan]) -> Result<Sample, Stop> {
        // A cause may lie in another team's service.
        let view = self.context.view.as_ref().map(|view| Arc::new(view.with_outlines()));
        let context = QueryContext {
            view,
            ..self.context.clone()
        };
        let outlined = Comparison { context, ..*self };
        outlined.collect_requests(scans, self.query.requests_max).await
    }

    async fn collect(&self, plan: Arc<MetricsPlan>) -> Result<MetricsPartial, Stop> {
        let mut all = MetricsPartial::new(&plan);
        for tenant in self.query.tenants.iter() {
            let snapshot = self.snapshot(tenant, RemotePlan::Metrics(Arc::clone(&plan))).await?;
            let found = Box::pin(search::metrics_query::measure(&snapshot, &plan, &self.context, None)).await?;
            all.merge(found.partial, self.query.limits.series_max);
        }
        Ok(all)
    }

    async fn counts(&self, plan: counts::Plan) -> Result<counts::Table, Stop> {
        let (mut counts, mut stats) = Box::pin(self.snapshot.counts(&self.query.tenants, &plan, &self.context)).await?;
        // Older blocks without names only shorten the baseline. An erasure or an upgrade must not stop the alert.
        stats.missing.retain(|reason| reason.code != Code::Summarised);
        require_complete(stats)?;
        Ok(std::mem::take(&mut counts[counts::Breakdown::Operations]))
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Stop> {
        self.run_blocking(work).await
    }
}

impl Comparison<'_, Compared> {
    async fn rollout(&self, question: &Question) -> Result<Answer, Stop> {
        let (thresholds, requests_max) = (&self.query.thresholds, self.query.requests_max);
        let plan = question
            .plan(&self.inventory(question).await?)
            .map_err(Stop::Inconclusive)?;
        if self.is_thinned(&plan.scans) {
            let message = "only kept traces are left of this time; choose ago and since shorter than thin_after";
            return Err(ApiError::new(Kind::Rejected, message).into());
        }
        let (mut scans, checkpoint) = (plan.scans, plan.checkpoint);
        let stored = self.reader.stored_blocks(&self.query.tenants);
        for scan in &mut scans {
            scan.stride.steps = [search::compare::step(&stored, scan.window, ROLLOUT_SPANS); 2];
        }
        loop {
            let (sample, thresholds) = (self.collect_requests(&scans, requests_max).await?, thresholds.clone());
            let heading = Answer {
                sampled: sample.is_partial(),
                ..plan.heading.clone()
            };
            let judging = self.run_blocking(move || judge(heading, &sample.requests, checkpoint, &thresholds));
            let mut answer = judging.await?;
            let mut is_enough = true;
            for scan in &mut scans {
                is_enough &= !scan.stride.widen(rollout::needs_more(&answer, requests_max));
            }
            if is_enough {
                let scans = answer.scans_for_details(&scans);
                answer.add_details(&self.collect_requests(&scans, requests_max).await?);
                return Ok(answer);
            }
        }
    }

    async fn selection(&self, selection: Selection) -> Result<Answer, Stop> {
        let Some(roots) = Roots::of(&self.collect_requests(&[selection.scan_for_roots()], TRACES_MAX).await?) else {
            return Ok(Answer::inconclusive("the query selects no trace in this window"));
        };
        let sample = self
            .collect_requests(&[selection.scan_for_facts(&roots)], TRACES_MAX)
            .await?;
        let thresholds = self.query.thresholds.clone();
        self.run_blocking(move || selection.explain(&roots, &sample, &thresholds))
            .await
    }

    async fn inventory(&self, question: &Question) -> Result<Inventory, Stop> {
        let mut inventory = Inventory::default();
        let (window, filter) = (question.window, question.new.filter());
        for tenant in self.query.tenants.iter() {
            let snapshot = self.snapshot(tenant, RemotePlan::Pods(window, filter.cloned())).await?;
            let (pods, stats) = search::compare::pods(&snapshot, window, filter, &self.context).await?;
            require_complete(stats)?;
            inventory.merge(&pods);
        }
        Ok(inventory)
    }
}

impl<C> Comparison<'_, C> {
    /// Thinning keeps traces by rule, such as all errors, so the kept traces are not a representative sample.
    fn is_thinned(&self, scans: &[Scan]) -> bool {
        let stored = self.reader.stored_blocks(&self.query.tenants);
        let is_thinned = |scan: &Scan| stored.iter().any(|blocks| blocks.thinned_until(scan.window).is_some());
        scans.iter().any(is_thinned)
    }

    async fn collect_requests(&self, scans: &[Scan], requests_max: usize) -> Result<Sample, Stop> {
        let collector = Arc::new(Collector::new(requests_max));
        for tenant in self.query.tenants.iter() {
            for scan in scans {
                let plan = RemotePlan::Requests(scan.clone(), collector.sampling());
                let snapshot = self.snapshot(tenant, plan).await?;
                require_complete(search::compare::requests(&snapshot, scan, &collector, &self.context).await?)?;
            }
        }
        let mut sample = collector.finish();
        if scans.iter().any(|scan| scan.stride.skips_chunks()) {
            sample.mark_skipped_chunks();
        }
        Ok(sample)
    }

    async fn snapshot(&self, tenant: &TenantId, plan: RemotePlan) -> Result<Arc<Snapshot>, ApiError> {
        self.snapshot.step(tenant, &plan, &self.context).await
    }

    /// Runs the statistics on a query thread, holding one of the tenant's CPU slots.
    async fn run_blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Stop> {
        let scheduler = &self.context.scheduler;
        let slot = self.query.tenants.first().map(|tenant| scheduler.of(tenant));
        let running = scheduler.spawn(move || {
            let _slot = slot.inspect(|slot| slot.take());
            work()
        });
        Ok(running
            .await
            .map_err(|_| ApiError::new(Kind::Internal, "the comparison was lost"))?)
    }
}
