//! Tests queries and samples on blocks whose row groups differ from each other: clustered ones, and those with timed ids.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use catalog::RingTime;
use comparison::scan::{Collector, Stride};
use futures::FutureExt as _;
use futures::future::{BoxFuture, pending, ready};
use model::{BlockId, NodeId};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use prost::Message as _;
use query::budget::Budget;
use query::metrics::{Intervals, SeriesSet};
use query::source::TimeRange;
use query::view::View;
use query::{SearchPlan, SearchRequest};
use root_causes::Question;
use search::distributed::remote_scan::RemoteScanners;
use shard::cataloging::catalog_client::CatalogClient as _;

use crate::fixture::{Fixture, NOW, SECOND, metrics_plan, span, text, trace_id};
use crate::stand_ins::DAY;

const TRACES: u64 = 64_000;
const SECONDS: u64 = 100;

/// Traces of one span, whose ids ascend with their time. Each service has half the traces of the one before, and one in 101 fails.
fn send(fixture: &mut Fixture, numbers: std::ops::Range<u64>, all: u64) {
    send_with_ids(fixture, numbers, all, timed_id);
}

fn timed_id(number: u64) -> u128 {
    u128::from((1 << 40) + number)
}

fn scattered_id(number: u64) -> u128 {
    u128::from((number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)) << 64
}

fn send_with_ids(fixture: &mut Fixture, numbers: std::ops::Range<u64>, all: u64, id_of: fn(u64) -> u128) {
    let of_service = |service: u32| {
        let spans = numbers
            .clone()
            .filter(|number| number.trailing_ones() == service)
            .map(|number| {
                let start = NOW + 1 + number * SECONDS * SECOND / all;
                Span {
                    trace_id: id_of(number).to_be_bytes().to_vec(),
                    kind: 2,
                    start_time_unix_nano: start,
                    end_time_unix_nano: start + u64::from(service),
                    ..span(0, 0, 0, 0, u8::from(number % 101 > 0))
                }
            });
        let attributes = vec![
            text("service.name", format!("s{service}")),
            text("team", format!("t{}", service / 4)),
        ];
        ResourceSpans {
            resource: Some(Resource {
                attributes,
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans: spans.collect(),
                ..ScopeSpans::default()
            }],
            schema_url: String::new(),
        }
    };
    fixture.send_body(
        &ExportTraceServiceRequest {
            resource_spans: (0..20).map(of_service).collect(),
        }
        .encode_to_vec(),
    );
}

/// One block of about 33 row groups.
async fn clustered() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.row_group_spans = Some(2_000);
    for half in [0..TRACES / 2, TRACES / 2..TRACES] {
        send(&mut fixture, half, TRACES);
        fixture.flush().await;
    }
    fixture.catalog.set_now(RingTime {
        unix_nanos: NOW + 30 * DAY,
        is_trusted: true,
    });
    assert!(fixture.merge().await);
    fixture.close_blocks();
    fixture
}

/// Of the block of [`clustered`].
fn has_read_the_filter(fixture: &Fixture) -> bool {
    fixture
        .catalog
        .view()
        .blocks_of(&fixture.tenant)
        .any(|record| record.traces == TRACES && fixture.blocks.cached(record.id).is_some())
}

/// The trace ids that root cause analysis reads with this stride.
async fn sampled(fixture: &Fixture, step: usize, filter: Option<&str>) -> Vec<u128> {
    let request = SearchRequest {
        window: TimeRange::ALWAYS,
        limit: 1,
        spans_per_spanset: 1,
        after: None,
    };
    let question = Question {
        search: filter.map(|filter| Arc::new(SearchPlan::new(&query::parse(filter).unwrap(), request).unwrap())),
        start_unix_nanos: Some(NOW),
        end_unix_nanos: NOW + 3 * DAY,
        ago: None,
        now_unix_nanos: u64::MAX,
    };
    let mut scan = question.scans().remove(0);
    scan.stride = Stride::every(step);
    let collector = Arc::new(Collector::new(usize::MAX));
    search::queries::compare::requests(
        &fixture.snapshot().await,
        &scan,
        &collector,
        &fixture.context(Budget::default()),
    )
    .await
    .unwrap();
    collector
        .finish()
        .requests
        .rows
        .iter()
        .map(|request| request.trace.to_u128())
        .collect()
}

fn steps(count: u64) -> Intervals {
    Intervals::range(NOW, NOW + SECONDS * SECOND, SECONDS * SECOND / count).unwrap()
}

fn values(found: &SeriesSet) -> Vec<f64> {
    found
        .series
        .iter()
        .flat_map(|series| &series.samples)
        .map(|(_, value)| *value)
        .filter(|value| *value > 0.0)
        .collect()
}

/// The counts of an estimate from a twentieth of the spans, and its note.
async fn estimate(fixture: &Fixture, filter: &str, intervals: Intervals) -> (Vec<f64>, String) {
    let plan =
        Arc::new(metrics_plan(&format!("{filter} | count_over_time() with(sample=true)"), intervals).into_long_range());
    let context = fixture.context(Budget::default());
    let answer = search::queries::estimate::answer(&fixture.snapshot().await, &plan, 0.05, &context)
        .await
        .unwrap();
    (
        values(&answer.partial.finish(&plan, &context.budget).unwrap()),
        answer.stats.missing.join(";"),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_reads_only_the_row_groups_of_its_resources_or_errors() {
    let fixture = clustered().await;
    for (filter, spans, row_groups_max) in [
        (r#"{ resource.service.name = "s6" }"#, 500.0, 3),
        (r#"{ resource.team =~ "t[12]" && span:role = "request" }"#, 3_985.0, 5),
        ("{ status = error }", 634.0, 2),
        ("{ span:failed = true }", 634.0, 2),
        ("{ span:failed = false }", 63_366.0, 40),
        ("{ duration >= 7ns }", 500.0, 3),
    ] {
        let (found, answer) = fixture
            .measure(&format!("{filter} | count_over_time()"), steps(1))
            .await;
        assert_eq!(values(&found), [spans], "{filter}");
        assert!(
            answer.stats.row_groups <= row_groups_max,
            "{filter}: {:?}",
            answer.stats
        );
    }
    assert!(!has_read_the_filter(&fixture));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_classifiers_columns_are_fetched_together_with_the_filters() {
    let fixture = clustered().await;
    let query =
        r#"{ resource.service.name = "s6" && span:role = "request" } | count_over_time() with(exemplars=false)"#;
    let (found, answer) = fixture.measure(query, steps(1)).await;
    assert_eq!(values(&found), [500.0]);
    assert_eq!(answer.stats.reads, u64::from(answer.stats.row_groups));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rare_service_gets_an_exemplar_from_each_of_its_traces() {
    for id_of in [scattered_id, timed_id] {
        let mut fixture = Fixture::new();
        for third in [0..32_000, 32_000..64_000, 64_000..96_000] {
            send_with_ids(&mut fixture, third, 96_000, id_of);
        }
        fixture.flush().await;
        let query = r#"{ resource.service.name = "s9" } | rate() with(exemplars=100)"#;
        let (found, _) = fixture.measure(query, steps(1_000)).await;
        assert_eq!(found.series[0].exemplars.len(), 94);
    }
}

/// A first run skips the row groups whose exemplars cannot win. A repeated query records each block, and so skips none.
#[tokio::test(flavor = "multi_thread")]
async fn skipped_row_groups_change_no_exemplar() {
    let mut fixture = Fixture::new();
    fixture.row_group_spans = Some(10_000);
    for third in [0..32_000, 32_000..64_000, 64_000..96_000] {
        send_with_ids(&mut fixture, third, 96_000, scattered_id);
    }
    fixture.flush().await;
    for filter in ["{ }", "{ status = error }", r#"{ resource.service.name = "s7" }"#] {
        let query = format!("{filter} | rate() with(exemplars=20)");
        let (first, _) = fixture.measure(&query, steps(100)).await;
        let (repeated, _) = fixture.measure(&query, steps(100)).await;
        assert!(first.series[0].exemplars.len() > 10, "{filter}");
        assert_eq!(first.series[0].exemplars, repeated.series[0].exemplars, "{filter}");
    }
}

/// The home node of every block. It refuses its scans, which then run locally.
#[derive(Debug, Default)]
struct RefusingPeer {
    was_asked: AtomicBool,
}

impl RemoteScanners for RefusingPeer {
    fn share_delay(&self) -> BoxFuture<'static, ()> {
        ready(()).boxed()
    }

    fn home_of(&self, _: BlockId) -> Option<NodeId> {
        Some(NodeId(2))
    }

    fn send(&self, _: NodeId, _: Bytes) -> BoxFuture<'static, Option<Bytes>> {
        self.was_asked.store(true, Ordering::Relaxed);
        ready(None).boxed()
    }

    fn straggler_timeout(&self, _: NodeId) -> BoxFuture<'static, ()> {
        pending().boxed()
    }
}

/// Repeats the query, because local threads may finish it before its jobs are assigned.
async fn is_distributed(fixture: &mut Fixture, filter: &str) -> bool {
    let peer = Arc::new(RefusingPeer::default());
    fixture.scanners = Some(Arc::clone(&peer) as _);
    for round in 0..100 {
        fixture
            .measure(&format!("{filter} | count_over_time() with(round={round})"), steps(1))
            .await;
        if peer.was_asked.load(Ordering::Relaxed) {
            return true;
        }
    }
    false
}

#[tokio::test(flavor = "multi_thread")]
async fn a_selective_filter_or_view_keeps_a_scan_on_one_node() {
    let mut fixture = clustered().await;
    let of_team = r#"{ resource.team = "t1" }"#;
    assert!(is_distributed(&mut fixture, "{ }").await);
    assert!(!is_distributed(&mut fixture, of_team).await);

    fixture.view = Some(Arc::new(View::new(vec![(of_team.to_owned(), Vec::new())]).unwrap()));
    assert!(!is_distributed(&mut fixture, "{ }").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resent_trace_needs_only_pages_of_the_filter() {
    let mut fixture = clustered().await;
    send(&mut fixture, 63..64, TRACES);
    fixture.flush().await;
    fixture.close_blocks();
    for filter in [
        r#"{ resource.service.name = "s6" }"#,
        r#"{ resource.service.name = "s6" && span:role = "request" }"#,
    ] {
        let (found, answer) = fixture
            .measure(&format!("{filter} | count_over_time()"), steps(1))
            .await;
        assert_eq!(values(&found), [500.0], "{filter}");
        assert!(
            answer.stats.row_groups <= 4 && answer.stats.joined == 1,
            "{filter}: {:?}",
            answer.stats
        );
    }
    assert!(!has_read_the_filter(&fixture));
}

#[tokio::test(flavor = "multi_thread")]
async fn statistics_of_row_groups_allow_for_late_spans_and_failures_without_a_status() {
    let mut fixture = Fixture::new();
    fixture.row_group_spans = Some(2);
    for trace in 1..=60 {
        let mut root = span(trace, 0, 0, trace.into(), 2);
        if trace % 10 == 0 {
            root.attributes
                .push(text("http.response.status_code", "503".to_owned()));
        }
        fixture.send(&[root, span(trace, 1, 0, 99, 1)]);
        if trace % 30 == 0 {
            fixture.flush().await;
        }
    }
    fixture.catalog.set_now(RingTime {
        unix_nanos: NOW + 30 * DAY,
        is_trusted: true,
    });
    assert!(fixture.merge().await);

    let (failed, _) = fixture
        .measure("{ span:failed = true } | count_over_time()", steps(1))
        .await;
    assert_eq!(values(&failed), [6.0]);
    let newest = fixture.search("{ }", TimeRange::ALWAYS).await;
    assert!(
        newest
            .traces
            .iter()
            .map(|found| found.trace_id)
            .eq((51..=60).rev().map(trace_id))
    );
    assert!(
        newest.stats.row_groups < newest.stats.jobs * 2 / 3,
        "{:?}",
        newest.stats
    );
}

fn until(end_unix_nanos: u64) -> TimeRange {
    TimeRange {
        start_unix_nanos: NOW,
        end_unix_nanos,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_that_ends_inside_a_block_inspects_only_the_row_groups_of_its_newest_traces() {
    let fixture = clustered().await;
    let middle = TRACES / 2;
    let request = SearchRequest {
        window: until(NOW + 1 + SECONDS * SECOND / 2),
        limit: 1,
        spans_per_spanset: 1,
        after: None,
    };
    let plan = Arc::new(SearchPlan::new(&query::parse("{ }").unwrap(), request).unwrap());
    let mut context = fixture.context(Budget::default());
    context.threads = 1;
    let found = search::queries::search::search(&fixture.snapshot().await, &plan, &context, None)
        .await
        .unwrap();
    assert_eq!(found.traces[0].trace_id.to_u128(), u128::from((1 << 40) + middle));
    assert!(found.stats.inspected.spans < TRACES / 3, "{:?}", found.stats);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_joins_no_trace_that_starts_after_its_window() {
    let mut fixture = Fixture::new();
    let piece = |trace: u8, id: u8, second: u64| Span {
        start_time_unix_nano: NOW + second * SECOND,
        end_time_unix_nano: NOW + 30 * SECOND,
        ..span(trace, id, 0, 0, 1)
    };
    // Trace 1 starts at the window's end in a block, and trace 2 in a live span.
    for id in [1, 2] {
        let second_of = |trace| if trace == 1 && id == 1 { 10 } else { 20 };
        fixture.send(&Vec::from_iter(
            (1..=50).map(|trace| piece(trace, id, second_of(trace))),
        ));
        fixture.flush().await;
    }
    fixture.send(&[piece(2, 0, 10)]);

    let found = fixture.search("{ }", until(NOW + 10 * SECOND)).await;
    assert_eq!(found.traces.len(), 2);
    let joined_spans = found.stats.inspected.spans - 101;
    assert_eq!(joined_spans, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_for_failures_joins_only_traces_with_a_sign_of_one() {
    let mut fixture = Fixture::new();
    let piece = |trace: u64, id, has_error: bool| Span {
        trace_id: u128::from(trace).to_be_bytes().to_vec(),
        kind: 2,
        ..span(0, id, 0, 50, u8::from(!has_error))
    };
    let without_status = |trace| Span {
        attributes: vec![text("http.response.status_code", "503".to_owned())],
        ..piece(trace, 2, false)
    };
    // Only these two blocks are large enough for statistics. Each has one row group, like a seam, and they share 1,000 traces.
    for (id, first_trace, failing_trace) in [(0, 1, 1_001), (1, 1_001, 1_002)] {
        let spans = (first_trace..first_trace + 2_000).map(|trace| piece(trace, id, trace == failing_trace));
        fixture.send(&Vec::from_iter(spans));
        fixture.flush().await;
    }
    fixture.send(&[without_status(1_003)]);
    fixture.flush().await;
    fixture.send(&[without_status(1_004)]);
    fixture.send(&Vec::from_iter((1_005..1_500).map(|trace| piece(trace, 2, false))));

    let count = async |filter: &str| {
        fixture
            .measure(&format!("{filter} | count_over_time() by (trace:id)"), steps(1))
            .await
    };
    let (expected, unpruned) = count("{ span:failure != nil }").await;
    let (found, pruned) = count("{ span:failed = true }").await;
    assert_eq!(values(&expected).len(), 4);
    assert_eq!(values(&found), values(&expected));
    let spared = unpruned.stats.inspected.spans - pruned.stats.inspected.spans;
    assert!(spared >= 2 * 996 + 495, "{spared}");
    let (either, _) = count("{ span:failed = true } || { span:childCount > 0 }").await;
    assert_eq!(values(&either).len(), 1_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_of_a_clustered_block_have_each_service_in_proportion() {
    let fixture = clustered().await;
    let (counts, note) = estimate(&fixture, r#"{ resource.service.name = "s0" }"#, steps(1)).await;
    let stated: f64 = note
        .split("a count of ")
        .nth(1)
        .unwrap()
        .split(' ')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    assert!(
        stated < 32_000.0 && (counts[0] / 32_000.0 - 1.0).abs() < 0.1,
        "{counts:?} {note}"
    );
    let of_rare = estimate(&fixture, r#"{ resource.service.name = "s8" }"#, steps(1)).await;
    assert_eq!(of_rare, (vec![125.0], String::new()), "its few row groups are read");

    let requests = sampled(&fixture, 16, None).await;
    for (service, share) in [(0, 0.5), (1, 0.25), (2, 0.125)] {
        let own = requests.iter().filter(|trace| trace.trailing_ones() == service).count();
        assert!(
            (own as f64 / requests.len() as f64 - share).abs() < 0.05,
            "{own} of {}",
            requests.len()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_estimate_of_steady_traffic_is_steady_with_timed_ids() {
    let mut fixture = Fixture::new();
    for part in 0..4 {
        send(&mut fixture, part * 25_000..(part + 1) * 25_000, 100_000);
    }
    fixture.flush().await;
    assert_eq!(estimate(&fixture, "{ }", steps(4)).await.0, [25_000.0; 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_block_without_sample_groups_does_not_outweigh_the_sample() {
    let mut fixture = Fixture::new();
    let next_day = 1_000 * TRACES;
    // The second merge has a clustered input, but too few row groups for a sample.
    for (day, row_group_spans, bounds) in [
        (30, 100, vec![0, 500, 1_000]),
        (32, 500, vec![1_000, 2_000]),
        (34, 2_000, vec![next_day, next_day + TRACES / 2, next_day + TRACES]),
    ] {
        for bound in bounds.windows(2) {
            send(&mut fixture, bound[0]..bound[1], TRACES);
            fixture.flush().await;
        }
        fixture.row_group_spans = Some(row_group_spans);
        fixture.catalog.set_now(RingTime {
            unix_nanos: NOW + day * DAY,
            is_trusted: true,
        });
        assert!(fixture.merge().await);
    }
    let of_small = |traces: Vec<u128>| traces.iter().filter(|trace| **trace < (1 << 40) + 2_000).count();
    assert_eq!(of_small(sampled(&fixture, 1, None).await), 2_000);
    assert_eq!(of_small(sampled(&fixture, 16, None).await), 0);
    let of_rare_service = sampled(&fixture, 16, Some(r#"{ resource.service.name = "s8" }"#)).await;
    assert_eq!(of_small(of_rare_service), 4, "a narrow question reads the block");
}
