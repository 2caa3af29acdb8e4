//! Property test: a query has the answer of one node when leaders scan their live spans for it. Traces are partly live
//! and partly in blocks, spans are sent twice, and the shards are replaced by more or fewer.

use std::sync::Arc;

use catalog::GroupKey;
use comparison::pods::Pod;
use comparison::scan::{Collector, Scan};
use comparison::selection::Selection;
use model::{Generation, LogIndex, Scope, ShardId, TraceId};
use opentelemetry_proto::tonic::trace::v1::Span;
use proptest::prelude::*;
use query::budget::{Budget, Limits};
use query::metrics::{Intervals, MetricsPlan, SeriesSet};
use query::source::TimeRange;
use query::tags::{TagNames, TagValues};
use query::{SearchPlan, SearchRequest, TraceSelector};
use search::context::QueryContext;
use search::distributed::live_scan::{LiveScanResponse, ScannedTails};
use search::distributed::remote_plan::{HiddenTraceList, RemotePlan, TagLookup};
use search::distributed::scan_request::{ScanQuery, ScanRequest, Tails};
use search::queries::select::{Rules, Target};
use search::snapshot::Snapshot;
use search::stats::ScanStats;
use search::trace::{TraceSources, whole_trace};
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::flush::Flusher;

use crate::cut_anywhere::{METRICS, QUERIES, spans};
use crate::fixture::{Fixture, NOW, SECOND, append_command, metrics_plan, span, trace_id};

const TRACES: u8 = 6;
const HOUR: u64 = 3_600 * SECOND;

/// A generation and its leader.
struct Leader {
    flusher: Flusher,
    range: (u64, u64),
    is_sealed: bool,
    entries: u64,
}

/// Leaders that share the fixture's catalog and bucket.
pub(crate) struct Cluster {
    pub(crate) fixture: Fixture,
    leaders: Vec<Leader>,
    generation: u64,
    /// The encoded requests and responses so far.
    pub(crate) messages: Vec<Vec<u8>>,
}

pub(crate) fn plan_of(request: &[u8]) -> RemotePlan {
    match ScanRequest::decode(request) {
        Ok(ScanRequest::Tails(query, _)) => query.plan,
        other => panic!("not a scan of tails: {other:?}"),
    }
}

impl Cluster {
    pub(crate) fn new(shards: u32) -> Self {
        let mut cluster = Self {
            fixture: Fixture::new(),
            leaders: Vec::new(),
            generation: 1,
            messages: Vec::new(),
        };
        cluster.reshard(shards);
        cluster
    }

    fn reshard(&mut self, count: u32) {
        self.generation += 1;
        self.leaders.iter_mut().for_each(|leader| leader.is_sealed = true);
        let width = u64::MAX / u64::from(count);
        for index in 0..count {
            let (shard, generation) = (ShardId(index), Generation(self.generation));
            let first = u64::from(index) * width;
            self.leaders.push(Leader {
                flusher: self.fixture.open_generation(GroupKey { shard, generation }),
                range: (
                    first,
                    if index + 1 == count {
                        u64::MAX
                    } else {
                        first + width - 1
                    },
                ),
                is_sealed: false,
                entries: 0,
            });
        }
    }

    pub(crate) fn send(&mut self, spans: &[Span]) {
        let tenant = &self.fixture.tenant;
        for leader in self.leaders.iter_mut().filter(|leader| !leader.is_sealed) {
            let hash = |span: &Span| tenant.placement_hash(&TraceId(span.trace_id[..].try_into().unwrap()));
            let is_own = |span: &&Span| (leader.range.0..=leader.range.1).contains(&hash(span));
            let own: Vec<Span> = spans.iter().filter(is_own).cloned().collect();
            if !own.is_empty() {
                leader.entries += 1;
                let (shard, command) = (&leader.flusher.shard, append_command(tenant, &own));
                shard.apply(LogIndex(leader.entries), &command, None).unwrap();
            }
        }
    }

    /// Flushes the generations whose bit is set, and retires the sealed ones among them.
    pub(crate) async fn flush(&mut self, bits: u32) {
        for (at, leader) in std::mem::take(&mut self.leaders).into_iter().enumerate() {
            let is_flushed = bits >> (at % 32) & 1 == 1;
            if is_flushed {
                leader.flusher.cut().await.unwrap();
                while leader.flusher.flush_oldest().await.unwrap().is_some() {}
            }
            if !(is_flushed && leader.is_sealed) {
                self.leaders.push(leader);
            }
        }
    }

    fn context(&self) -> QueryContext {
        self.fixture.context(Budget::default())
    }

    fn snapshot_of<'a>(&self, leaders: impl Iterator<Item = &'a Leader> + Clone) -> Snapshot {
        let shards = Vec::from_iter(leaders.clone().map(|leader| Arc::clone(&leader.flusher.shard)));
        Snapshot {
            ranges: leaders
                .map(|leader| (leader.flusher.shard.group(), leader.range))
                .collect(),
            hidden: Arc::clone(&self.fixture.hidden),
            ..Snapshot::at(self.fixture.catalog.view(), &shards, &self.fixture.tenant).unwrap()
        }
    }

    /// The snapshot of one node that has all tails, and that of a node for which leaders have scanned `plan`.
    async fn snapshots(&mut self, plan: Option<RemotePlan>) -> [Arc<Snapshot>; 2] {
        let is_alone = |leader: &&Leader| {
            let overlaps = |other: &&Leader| other.range.0 <= leader.range.1 && leader.range.0 <= other.range.1;
            self.leaders.iter().filter(overlaps).count() == 1
        };
        let (mut results, mut messages) = (Vec::new(), Vec::new());
        for (leader, plan) in self.leaders.iter().filter(is_alone).zip(plan.iter().cycle()) {
            let query = ScanQuery {
                view: None,
                tenant: self.fixture.tenant.clone(),
                limits: Limits::default(),
                hidden: HiddenTraceList::of(&self.fixture.hidden, &[], |_| true),
                plan: plan.clone(),
            };
            let group = leader.flusher.shard.group();
            let tails = Tails {
                ring_index: LogIndex(1),
                generations: vec![((group.shard, group.generation), LogIndex(0))],
                needs_majority: true,
                pin: None,
            };
            let (request, snapshot) = (
                ScanRequest::Tails(query, tails).encode(),
                self.snapshot_of([leader].into_iter()),
            );
            let result = search::workers::live_worker::run(snapshot, &plan_of(&request), &self.context()).await;
            let response = query::codec::encode(&LiveScanResponse::Scanned(result.unwrap()));
            let Ok(LiveScanResponse::Scanned(result)) = query::codec::decode(&response) else {
                panic!("the response cannot be read");
            };
            assert_eq!(result.stats.missing, [""; 0]);
            results.push(result);
            messages.extend([request.to_vec(), response]);
        }
        let coordinator = Snapshot {
            scanned: Arc::new(ScannedTails::new(results, &Budget::default()).unwrap()),
            ..self.snapshot_of(self.leaders.iter().filter(|leader| !is_alone(leader)))
        };
        self.messages.extend(messages);
        [self.snapshot_of(self.leaders.iter()), coordinator].map(Arc::new)
    }

    /// Asserts that `query` gives the same result on both snapshots.
    async fn check<T: PartialEq + std::fmt::Debug>(
        &mut self,
        plan: Option<RemotePlan>,
        name: &str,
        query: impl AsyncFn(&Arc<Snapshot>, &QueryContext) -> T,
    ) {
        let [one_node, coordinator] = self.snapshots(plan).await;
        let expected = query(&one_node, &self.context()).await;
        assert_eq!(query(&coordinator, &self.context()).await, expected, "{name}");
    }

    pub(crate) async fn check_searches(&mut self, window: TimeRange, limit: usize) {
        let by_id = format!("{{ trace:id = \"{}\" }} | count() > 1", trace_id(1));
        for text in QUERIES
            .into_iter()
            .chain([&*by_id, "{ status = error } with(slowest=true)"])
        {
            let plan = search_plan(text, window, limit);
            self.check(
                Some(RemotePlan::Search(Arc::clone(&plan))),
                text,
                async |snapshot, context| {
                    let answer = search::queries::search::search(snapshot, &plan, context, None)
                        .await
                        .unwrap();
                    (answer.traces, answer.stats.missing)
                },
            )
            .await;
        }
        let (plan, traces) = (search_plan("{} | count() > 1", window, 9), [0, 2, 3].map(trace_id));
        let lookup = RemotePlan::Lookup(Arc::clone(&plan), traces.into());
        self.check(Some(lookup), "lookup", async |snapshot, context| {
            let answer = search::queries::search::look_up(snapshot, &plan, &traces, context).await;
            answer.unwrap().traces
        })
        .await;
    }

    async fn check_metrics(&mut self, window: TimeRange) {
        let start = window.start_unix_nanos.max(NOW);
        let end = window.end_unix_nanos.clamp(start + 1, NOW + 4 * HOUR);
        let intervals = Intervals::range(start, end, ((end - start) / 4).max(SECOND)).unwrap();
        for text in METRICS {
            let plan = Arc::new(metrics_plan(text, intervals));
            self.check(
                Some(RemotePlan::Metrics(Arc::clone(&plan))),
                text,
                async |snapshot, context| {
                    let answer = search::queries::metrics_query::measure(snapshot, &plan, context, None)
                        .await
                        .unwrap();
                    (
                        answer.partial.finish(&plan, &context.budget).unwrap(),
                        answer.stats.missing,
                    )
                },
            )
            .await;
        }
        // A summary counts hidden traces and a scan does not, and either may answer for a block with copies.
        if !self.fixture.hidden.is_empty() {
            return;
        }
        let days = Intervals::range(NOW - 24 * HOUR, NOW + 24 * HOUR, HOUR).unwrap();
        let plan = metrics_plan("{} | count_over_time() by (status)", days).into_long_range();
        self.summarised(&plan).await;
    }

    /// The answer from summaries, which has to be the same with and without leaders.
    pub(crate) async fn summarised(&mut self, plan: &MetricsPlan) -> (SeriesSet, ScanStats) {
        let widened = search::queries::summary::widened(&[], plan).unwrap().unwrap();
        let mut answers = Vec::new();
        for snapshot in self.snapshots(Some(RemotePlan::LiveMetrics(widened))).await {
            let (snapshots, context) = ([snapshot], self.context());
            let answer = search::queries::summary::answer(&snapshots, plan, &context).await;
            let (plan, answer) = answer.unwrap().unwrap();
            answers.push((answer.partial.finish(&plan, &context.budget).unwrap(), answer.stats));
        }
        assert_eq!(answers[1].0, answers[0].0, "{}", plan.text());
        answers.remove(1)
    }

    async fn check_tags(&mut self, window: TimeRange) {
        let filter = query::parse_lenient("{ status = error || name =~ \"op-[12]\" && ");
        let (lookup, scopes) = (
            TagLookup::new(window, filter.as_ref(), 3),
            [Scope::Span, Scope::Resource],
        );
        let plan = RemotePlan::TagNames(lookup.clone(), scopes.into());
        self.check(Some(plan), "names", async |snapshot, context| {
            let scanned = search::queries::tags::names(snapshot, &lookup, &scopes, context, None).await;
            let mut names = TagNames::new(3);
            scanned.unwrap().parts.into_iter().for_each(|part| names.merge(part));
            names
        })
        .await;
        let field = query::parse_field("span.flavour").unwrap();
        self.check(
            Some(RemotePlan::TagValues(lookup.clone(), field.clone())),
            "values",
            async |snapshot, context| {
                let scanned = search::queries::tags::values(snapshot, &lookup, &field, context, None).await;
                let mut values = TagValues::new(3);
                scanned.unwrap().parts.into_iter().for_each(|part| values.merge(part));
                (values.is_truncated(), values.into_list())
            },
        )
        .await;
    }

    async fn check_selections(&mut self) {
        let view = self.fixture.catalog.view();
        let blocks = Vec::from_iter(view.blocks().map(|record| record.id));
        let (oldest, others) = blocks.split_at(blocks.len().min(1));
        for (text, sample) in [(QUERIES[1], None), (QUERIES[7], None), ("{} | count() < 4", Some(0.3))] {
            let selectors = vec![TraceSelector::parse(text).unwrap()];
            let rules = Arc::new(Rules { selectors, sample });
            for target in [Target::Live, Target::Blocks(oldest), Target::Blocks(others)] {
                let name = format!("{text} in {target:?}");
                self.check(rules.remote_plan(target, &view), &name, async |snapshot, context| {
                    let selected = search::queries::select::select(snapshot, target, &rules, context)
                        .await
                        .unwrap();
                    (sample.map(|_| selected.traces), selected.found, selected.missing)
                })
                .await;
            }
        }
    }

    pub(crate) async fn check_comparisons(&mut self, window: TimeRange) {
        self.check(
            Some(RemotePlan::Pods(window, None)),
            "pods",
            async |snapshot, context| {
                search::queries::compare::pods(snapshot, window, None, context)
                    .await
                    .unwrap()
                    .0
                    .pods
            },
        )
        .await;
        let pod = Pod {
            service: "service-0".to_owned(),
            ..Pod::default()
        };
        let selection = Selection {
            search: search_plan(QUERIES[1], window, 1),
            window,
            split: None,
            now_unix_nanos: NOW,
        };
        let question = root_causes::Question {
            search: None,
            start_unix_nanos: Some(window.start_unix_nanos),
            end_unix_nanos: window.end_unix_nanos,
            ago: None,
            now_unix_nanos: u64::MAX,
        };
        for (scan, requests_max) in [
            (question.scans().remove(0), 1_000),
            (Scan::of_service(pod.clone(), window), 100),
            (Scan::of_service(pod, window), 2),
            (selection.scan_for_roots(), 100),
        ] {
            let plan = RemotePlan::Requests(scan.clone(), Collector::new(requests_max).sampling());
            self.check(Some(plan), "requests", async |snapshot, context| {
                let collector = Arc::new(Collector::new(requests_max));
                search::queries::compare::requests(snapshot, &scan, &collector, context)
                    .await
                    .unwrap();
                let sample = collector.finish();
                let requests = &sample.requests;
                let rows = requests.rows.iter().map(|row| {
                    let values = requests.values_of(row).iter();
                    let mut facts =
                        Vec::from_iter(values.map(|(fact, value)| (requests.facts[*fact].clone(), value.to_bits())));
                    facts.sort();
                    let operation = requests.operations[row.operation].clone();
                    (row.trace, row.start_unix_nanos, row.pod, row.stratum, operation, facts)
                });
                let mut rows = Vec::from_iter(rows);
                rows.sort();
                (rows, sample.is_partial())
            })
            .await;
        }
    }

    async fn check_traces(&mut self) {
        for trace in (0..TRACES).map(trace_id) {
            self.check(
                Some(RemotePlan::Spans(trace, u64::MAX)),
                "spans",
                async |snapshot, context| {
                    let whole = whole_trace(
                        snapshot,
                        &context.blocks,
                        trace,
                        TraceSources {
                            leaders: true,
                            ..TraceSources::ALL
                        },
                        u64::MAX,
                        &context.budget,
                    )
                    .await
                    .unwrap();
                    let mut spans = Vec::from_iter(
                        whole
                            .spans
                            .span_id()
                            .iter()
                            .zip(whole.spans.resource())
                            .map(|(id, resource)| (*id, whole.spans.resources().get(*resource).to_vec())),
                    );
                    spans.sort();
                    (spans, whole.missing)
                },
            )
            .await;
        }
    }

    pub(crate) async fn check_every_kind(&mut self, window: TimeRange, limit: usize) {
        self.check_searches(window, limit).await;
        self.check_metrics(window).await;
        self.check_tags(window).await;
        self.check_selections().await;
        self.check_comparisons(window).await;
        self.check_traces().await;
    }
}

fn search_plan(text: &str, window: TimeRange, limit: usize) -> Arc<SearchPlan> {
    let request = SearchRequest {
        window,
        limit,
        spans_per_spanset: 3,
        after: None,
    };
    Arc::new(SearchPlan::new(&query::parse(text).unwrap(), request).unwrap())
}

/// The step that follows a batch.
#[derive(Debug, Clone, Copy)]
enum Step {
    Nothing,
    /// The first generation's block stays in the spool.
    Cut,
    /// One bit for each generation.
    Flush(u32),
    Merge,
    /// With one bit for each former generation that is flushed and retired at once.
    Reshard(u32, u32),
}

fn step() -> impl Strategy<Value = Step> {
    let bits = || prop_oneof![Just(u32::MAX), any::<u32>()];
    prop_oneof![
        2 => Just(Step::Nothing),
        1 => Just(Step::Cut),
        4 => bits().prop_map(Step::Flush),
        1 => Just(Step::Merge),
        1 => (1u32..5, bits()).prop_map(|(count, bits)| Step::Reshard(count, bits)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn answers_are_those_of_one_node(
        shards in 1u32..4,
        batches in proptest::collection::vec((spans(), step()), 1..9),
        last in spans(),
        hidden in prop_oneof![3 => Just(None), 1 => (0..TRACES).prop_map(Some)],
        window in prop_oneof![Just(None), (0u64..20, 0u64..6).prop_map(Some)],
        limit in 1usize..8,
    ) {
        let window = window.map_or(TimeRange::ALWAYS, |(start, length)| TimeRange {
            start_unix_nanos: NOW + start * SECOND,
            end_unix_nanos: NOW + (start + length) * SECOND,
        });
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(async {
            let mut cluster = Cluster::new(shards);
            for (spans, step) in batches {
                cluster.send(&spans);
                match step {
                    Step::Nothing => {}
                    Step::Cut => _ = cluster.leaders[0].flusher.cut().await.unwrap(),
                    Step::Flush(bits) => cluster.flush(bits).await,
                    Step::Merge => _ = cluster.fixture.merge().await,
                    Step::Reshard(count, bits) => {
                        cluster.reshard(count);
                        cluster.flush(bits).await;
                    }
                }
            }
            cluster.send(&last);
            cluster.fixture.hidden = hidden.map(trace_id).into_iter().collect();
            cluster.check_every_kind(window, limit).await;
        });
    }
}

/// One trace has a part every 50 minutes. Another has a part hours before one that was cut in two.
#[tokio::test(flavor = "multi_thread")]
async fn parts_that_lie_hours_before_the_live_ones_are_joined_as_on_one_node() {
    let mut cluster = Cluster::new(2);
    for part in 0..4u8 {
        let start = u64::from(part) * 3_000;
        cluster.send(&[span(0, part, 0, start, part + 1)]);
        if part == 0 || part == 3 {
            cluster.send(&[span(1, part, 0, start, 4)]);
        }
        cluster.flush(u32::MAX).await;
    }
    cluster.send(&[span(0, 4, 0, 9_100, 1), span(1, 4, 0, 9_100, 1)]);
    let last_minutes = TimeRange {
        start_unix_nanos: NOW + 8_900 * SECOND,
        end_unix_nanos: NOW + 9_200 * SECOND,
    };
    for window in [TimeRange::ALWAYS, last_minutes] {
        cluster.check_searches(window, 5).await;
        cluster.check_metrics(window).await;
        cluster.check_comparisons(window).await;
    }
}

/// Thirty matches begin in blocks and have the newest live spans; sixty later ones are live.
#[tokio::test(flavor = "multi_thread")]
async fn a_search_with_enough_live_matches_opens_no_block() {
    let mut cluster = Cluster::new(3);
    cluster.send(&Vec::from_iter((0..30).map(|trace| span(trace, 0, 0, 1, 4))));
    cluster.flush(u32::MAX).await;
    cluster.send(&Vec::from_iter((0..30).map(|trace| span(trace, 1, 0, 9, 1))));
    cluster.send(&Vec::from_iter((30..90).map(|trace| span(trace, 0, 0, 5, 4))));
    for (limit, is_any_open) in [(5, false), (61, true)] {
        let plan = search_plan("{ status = error }", TimeRange::ALWAYS, limit);
        let [_, snapshot] = cluster.snapshots(Some(RemotePlan::Search(Arc::clone(&plan)))).await;
        let answer = search::queries::search::search(&snapshot, &plan, &cluster.context(), None).await;
        let is_open = |record: &Arc<catalog::BlockRecord>| cluster.fixture.blocks.cached(record.id).is_some();
        let found = (answer.unwrap().traces.len(), snapshot.blocks().any(is_open));
        assert_eq!(found, (limit, is_any_open));
    }
    cluster.check_searches(TimeRange::ALWAYS, 5).await;
}

/// The bytes of the messages for a search and a metrics query, with `count` live spans in each of 200 traces.
async fn bytes_between_nodes(count: u8) -> usize {
    let mut cluster = Cluster::new(3);
    for id in 0..count {
        cluster.send(&Vec::from_iter((0..200).map(|trace| span(trace, id, 0, 1, id % 4))));
    }
    let minute = Intervals::range(NOW, NOW + 60 * SECOND, 60 * SECOND).unwrap();
    let metrics = Arc::new(metrics_plan("{} | quantile_over_time(duration, .99) by (name)", minute));
    let search = search_plan("{ status = error }", TimeRange::ALWAYS, 20);
    for plan in [RemotePlan::Search(search), RemotePlan::Metrics(metrics)] {
        cluster.snapshots(Some(plan)).await;
    }
    assert_eq!(cluster.messages.len(), 2 * 3 * 2);
    cluster.messages.iter().map(Vec::len).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bytes_between_nodes_do_not_grow_with_the_live_spans() {
    let (few, many) = (bytes_between_nodes(12).await, bytes_between_nodes(120).await);
    assert!(many < few + few / 10 && many < 20_000, "{few} and {many} bytes");
}

/// Each trace has a span whose error comes in a later part, and that links to the next trace.
#[tokio::test(flavor = "multi_thread")]
async fn leaders_fold_parts_and_follow_links_as_one_node_does() {
    use opentelemetry_proto::tonic::trace::v1::Status;
    use opentelemetry_proto::tonic::trace::v1::span::Link;
    let finished = Vec::from_iter((0..TRACES).map(|trace| Span {
        status: None,
        links: vec![Link {
            trace_id: trace_id((trace + 1) % TRACES).0.into(),
            span_id: span(0, 1, 0, 1, 0).span_id,
            ..Link::default()
        }],
        ..span(trace, 1, 0, 1, 0)
    }));
    let failed = Vec::from_iter(finished.iter().map(|span| Span {
        end_time_unix_nano: 0,
        status: Some(Status {
            code: 2,
            ..Status::default()
        }),
        ..span.clone()
    }));
    let (text, intervals) = (
        "{ status = error } <<- { status = error } | count_over_time()",
        Intervals::instant(NOW, NOW + HOUR),
    );
    let (query, intervals) = (query::parse(text).unwrap(), intervals.unwrap());
    for (first, second, bits) in [
        (&finished, &failed, 7),
        (&failed, &finished, 7),
        (&finished, &failed, 2),
    ] {
        let mut cluster = Cluster::new(3);
        cluster.send(first);
        cluster.flush(bits).await;
        cluster.send(second);
        let cluster = tokio::sync::Mutex::new(cluster);
        let scan = async |plan: Arc<MetricsPlan>| {
            let mut cluster = cluster.lock().await;
            let [_, coordinator] = cluster.snapshots(Some(RemotePlan::Metrics(Arc::clone(&plan)))).await;
            let answer = search::queries::metrics_query::measure(&coordinator, &plan, &cluster.context(), None).await;
            answer.map(|answer| answer.partial)
        };
        let resolved = query::links::resolve(&query, intervals.window(), Default::default(), &scan).await;
        let linked = metrics_plan(text, intervals).with_links(resolved.unwrap().links);
        for plan in [
            linked,
            metrics_plan("{ status = error } | count_over_time()", intervals),
        ]
        .map(Arc::new)
        {
            let counted = scan(Arc::clone(&plan))
                .await
                .unwrap()
                .finish(&plan, &Budget::default())
                .unwrap();
            assert_eq!(
                counted.series[0].samples[0].1,
                f64::from(TRACES),
                "{} {bits}",
                plan.text()
            );
        }
    }
}
