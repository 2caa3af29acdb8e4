//! A test node that leads the ring and is driven round by round.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::RingTime;
use futures::future::BoxFuture;
use lifecycle::{Eraser, Erasures, Host, RuleJobs, Scanner, Thinner};
use model::{BlockId, Clock, ManualClock, TenantId, TraceId};
use opentelemetry_proto::tonic::trace::v1::Span;
use parking_lot::Mutex;
use query::budget::Budget;
use query::metrics::{Intervals, SeriesSet};
use query::source::{Chunk, TimeRange};
use search::context::QueryContext;
use search::queries::select::{Rules, Target};
use search::snapshot::Snapshot;
use settings::{LimitSettings, NodeSettings, RetentionSettings};
use shard::cataloging::catalog_client::CatalogClient;
use shard::deletion::retention::{Retention, Safeguards};
use shard::jobs::{JobOutput, JobRunner, JobSpec};

use crate::fixture::{Fixture, NOW, SECOND, metrics_plan, span};

pub(crate) const MINUTE: u64 = 60 * SECOND;
pub(crate) const HOUR: u64 = 60 * MINUTE;
pub(crate) const DAY: u64 = 24 * HOUR;

pub(crate) fn id(trace: u32) -> TraceId {
    TraceId(
        (u128::from(trace) + 1)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
            .to_be_bytes(),
    )
}

/// Span 0 is the root. A span whose flavour is divisible by 4 is an error.
pub(crate) fn span_of(trace: u32, number: u8, start_seconds: u64, flavour: u8) -> Span {
    Span {
        trace_id: id(trace).0.to_vec(),
        ..span(0, number, 0, start_seconds, flavour)
    }
}

pub(crate) fn first_hours(step: u64) -> Intervals {
    Intervals::range(NOW - HOUR, NOW + 2 * HOUR, step).unwrap()
}

/// The end of a query that is paused.
pub(crate) const PAUSED: &str = "} ";

pub(crate) struct TestHost {
    pub(crate) fixture: Fixture,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) settings: NodeSettings,
    /// A block that is replaced, as by a merge, just before the first snapshot that is taken to scan it.
    pub(crate) replaced_when_asked: Option<BlockId>,
    /// If present, gets the trace of each span that a block has when it is thinned.
    pub(crate) thinned_spans: Option<Mutex<Vec<TraceId>>>,
    pub(crate) has_lost_classification: bool,
}

impl TestHost {
    pub(crate) fn everything(&self, tenant: &TenantId) -> Snapshot {
        let snapshot = Snapshot::take_now(self.catalog(), &[Arc::clone(&self.fixture.shard)], tenant);
        // A rebuilt catalog does not know the shard.
        snapshot.unwrap_or_else(|_| Snapshot::of_blocks(self.catalog().view(), tenant))
    }
}

impl Host for TestHost {
    fn limits(&self) -> Arc<LimitSettings> {
        Arc::new(self.settings.limits.clone())
    }

    fn is_paused(&self, query: &str) -> bool {
        query.ends_with(PAUSED)
    }

    fn has_lost_classification(&self, _: &TenantId) -> bool {
        self.has_lost_classification
    }

    fn settings(&self) -> &RetentionSettings {
        &self.settings.retention
    }

    fn catalog(&self) -> &dyn CatalogClient {
        &*self.fixture.catalog
    }

    fn clock(&self) -> &dyn Clock {
        &*self.clock
    }

    fn unfiltered_snapshot<'a>(
        &'a self,
        tenant: &'a TenantId,
        target: Target<'_>,
        _: &Rules,
    ) -> BoxFuture<'a, anyhow::Result<Snapshot>> {
        if let Target::Blocks(&[block]) = target
            && self.replaced_when_asked == Some(block)
            && self.catalog().view().block(block).is_some()
        {
            self.fixture.unlist(block);
        }
        Box::pin(async { Ok(self.everything(tenant)) })
    }

    fn background_context(&self) -> QueryContext {
        let section = self.settings.limits.classification(TenantId::SINGLE);
        let rules = classifier::Rules::new(&classifier::Overrides {
            failure_codes: section.failure_codes.clone(),
            success_codes: section.success_codes.clone(),
            ..Default::default()
        });
        let rules = classifier::TenantRules::new(move |_| rules.clone());
        self.fixture.context(Budget::default().with_rules(rules))
    }
}

impl JobRunner for TestHost {
    fn run(&self, job: JobSpec) -> BoxFuture<'_, shard::Result<JobOutput>> {
        if matches!(job, JobSpec::IndexWords { .. }) {
            return self.fixture.run(job);
        }
        Box::pin(async move {
            let (host, compactor) = (self, self.fixture.compactor());
            let merger = compactor.merger();
            match job {
                JobSpec::Settle { .. } => merger.run(job).await,
                _ => RuleJobs { host, merger }.run(job).await,
            }
        })
    }
}

pub(crate) struct Node {
    pub(crate) host: TestHost,
    pub(crate) erasures: Arc<Erasures>,
    pub(crate) scanner: Scanner,
    pub(crate) eraser: Eraser,
    pub(crate) thinner: Thinner,
    safeguards: Arc<Safeguards>,
}

impl Node {
    pub(crate) fn new(limits: &str) -> Self {
        let clock = Arc::new(ManualClock::at(NOW));
        let mut node = Self::restarted(TestHost {
            fixture: Fixture::new(),
            clock,
            settings: NodeSettings::default(),
            replaced_when_asked: None,
            thinned_spans: None,
            has_lost_classification: false,
        });
        node.configure(limits);
        node
    }

    /// A freshly started process, with only the settings and the stored data.
    pub(crate) fn restarted(host: TestHost) -> Self {
        let safeguards = Arc::new(Safeguards::new(
            Arc::clone(&host.clock) as _,
            &RetentionSettings::default(),
        ));
        safeguards.surveyed(0);
        let erasures = Arc::new(Erasures::new(host.limits()));
        Self {
            scanner: Scanner::new(Arc::clone(&erasures), 1_000),
            eraser: Eraser::new(Arc::clone(&erasures), Arc::clone(&safeguards)),
            thinner: Thinner::new(Arc::clone(&safeguards), &host),
            host,
            erasures,
            safeguards,
        }
    }

    /// Stops the node for `nanos`, and starts it with the waits that the ring has stored.
    pub(crate) fn after_a_stop(self, nanos: u64) -> Self {
        let log = self.safeguards.waits.log();
        self.jump_to(self.elapsed() + nanos);
        let node = Self::restarted(self.host);
        node.safeguards.waits.load(log);
        node
    }

    /// Sets the limits of the fixture's tenant.
    pub(crate) fn configure(&mut self, limits: &str) {
        let text = format!(
            "retention: {{delete_grace: 1h}}\nlimits: {{tenants: {{{}: {{{limits}}}}}}}",
            TenantId::single()
        );
        self.host.settings = settings::parse(&text).unwrap();
    }

    pub(crate) async fn flush(&mut self, spans: &[Span]) {
        self.host.fixture.send(spans);
        self.host.fixture.flush().await;
    }

    /// Sets all clocks to `nanos` after [`NOW`].
    pub(crate) fn jump_to(&self, nanos: u64) {
        let unix_nanos = NOW + nanos;
        self.host
            .clock
            .advance(Duration::from_nanos(unix_nanos - self.host.clock.unix_nanos()));
        self.host.fixture.catalog.set_now(RingTime {
            unix_nanos,
            is_trusted: true,
        });
    }

    /// Searches for traces to be erased, and hides them from the fixture's queries.
    pub(crate) async fn scan(&mut self) {
        let limits = self.host.limits();
        while self
            .scanner
            .pass(&self.host, &self.erasures.tenants(&limits, Vec::new))
            .await
        {}
        let mut snapshot = self.host.everything(&TenantId::single());
        self.erasures.hide(&mut snapshot, &limits);
        self.host.fixture.hidden = snapshot.hidden;
    }

    pub(crate) async fn plan_erasure(&self) {
        self.eraser.plan(&self.host, &self.host).await;
    }

    /// Rewrites the next planned block on this node; false if there is none.
    pub(crate) async fn step(&self) -> bool {
        self.step_on(&self.host).await
    }

    /// Has `runner` rewrite the next planned block.
    pub(crate) async fn step_on(&self, runner: &dyn JobRunner) -> bool {
        let (host, compactor) = (&self.host, &self.host.fixture.compactor());
        if let Some(erasure) = self.eraser.next_planned(compactor) {
            self.eraser.erase(host, compactor, runner, erasure).await;
        } else if let Some(reservation) = self.thinner.next_planned(compactor) {
            let before = host.catalog().view();
            self.thinner.thin(host, compactor, runner, reservation).await;
            let (after, tenant) = (host.catalog().view(), &host.fixture.tenant);
            // The step may have merged the block with another one instead.
            let mut new = after
                .blocks_of(tenant)
                .filter(|record| before.block(record.id).is_none());
            let has_thinned = new.any(|record| record.extent.is_thinned);
            if let Some(thinned) = host.thinned_spans.as_ref().filter(|_| has_thinned) {
                let mut replaced = Vec::from_iter(before.blocks_of(tenant).cloned());
                replaced.retain(|record| after.block(record.id).is_none());
                let snapshot = Snapshot::of_blocks(Arc::new(before.only(&replaced)), tenant);
                let spans = Box::pin(self.traces_of_spans(snapshot)).await;
                thinned.lock().extend(spans);
            }
        } else {
            return false;
        }
        true
    }

    /// Everything that a node does in one `retention.interval`, except merges. Returns the notice about thinning.
    pub(crate) async fn round(&mut self) -> Option<String> {
        self.host.fixture.find_long_traces().await;
        self.scan().await;
        let host = &self.host;
        self.plan_erasure().await;
        let notice = self.thinner.plan(host).await;
        while self.step().await {}
        let retention = Retention {
            settings: host.settings().clone(),
            store: host.fixture.flusher.store.clone(),
            catalog: Arc::clone(&host.fixture.catalog) as _,
            safeguards: Arc::clone(&self.safeguards),
            scheduler: None,
            is_dropped: Arc::new(|_| true),
            metrics: Arc::default(),
        };
        retention
            .run(&|tenant| host.limits().of(tenant.as_str()).retention.duration())
            .await
            .unwrap();
        if self
            .erasures
            .is_wipe_due(host.clock.monotonic(), Duration::from_secs(1))
        {
            self.erasures.note_wipe(Ok(host.clock.monotonic()));
        }
        notice
    }

    pub(crate) fn elapsed(&self) -> u64 {
        self.host.clock.unix_nanos() - NOW
    }

    /// A round every half hour.
    pub(crate) async fn run_until(&mut self, nanos: u64) {
        while self.elapsed() < nanos {
            self.jump_to(nanos.min(self.elapsed() + 30 * MINUTE));
            self.round().await;
        }
    }

    /// Why the condition `Erased` is false.
    pub(crate) fn pending(&self) -> Option<String> {
        let limits = self.host.limits();
        let tenants = self.erasures.tenants(&limits, Vec::new);
        self.erasures
            .status(&tenants, &limits, true, self.host.clock.monotonic())
            .pending
            .into_values()
            .next()
    }

    /// Spans by trace, as they are stored.
    pub(crate) async fn stored(&self) -> BTreeMap<TraceId, usize> {
        let (snapshot, mut spans) = (self.host.everything(&self.host.fixture.tenant), BTreeMap::new());
        for trace in self.traces_of_spans(snapshot).await {
            *spans.entry(trace).or_default() += 1;
        }
        spans
    }

    async fn traces_of_spans(&self, snapshot: Snapshot) -> Vec<TraceId> {
        let snapshot = Arc::new(snapshot);
        let list = |chunk: &dyn Chunk, all: &mut Vec<TraceId>, _: &Budget| {
            let traces = chunk.traces()?;
            all.extend(traces.ordinals.iter().map(|ordinal| traces.ids[*ordinal as usize]));
            Ok(())
        };
        let scanned = search::execute::scan::scan(
            &snapshot,
            TimeRange::ALWAYS,
            &self.host.background_context(),
            None,
            list,
        )
        .await;
        scanned.unwrap().parts.concat()
    }

    pub(crate) async fn summarised(&self, query: &str) -> SeriesSet {
        let plan = metrics_plan(query, first_hours(5 * MINUTE)).into_long_range();
        let (set, stats) = self.host.fixture.summarised(&plan).await.unwrap();
        assert_eq!(stats.missing, Vec::<String>::new());
        set
    }

    /// The number of spans according to the summaries.
    pub(crate) async fn counted(&self) -> usize {
        let start = NOW - NOW % HOUR - HOUR;
        let intervals = Intervals::range(start, start + 6 * DAY, HOUR).unwrap();
        let plan = metrics_plan("{ } | count_over_time()", intervals).into_long_range();
        let (set, stats) = self.host.fixture.summarised(&plan).await.unwrap();
        assert_eq!(stats.missing, Vec::<String>::new());
        set.series
            .iter()
            .flat_map(|series| &series.samples)
            .map(|(_, count)| *count as usize)
            .sum()
    }
}
