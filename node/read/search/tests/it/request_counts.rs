//! Tests the counts of requests and calls: summaries and scans equal a naive evaluator, with late, resent, running and erased spans.

mod rollups;

use std::sync::Arc;

use counts::{Breakdown, Counts, Key, MINUTE_NANOS, Peer, Plan, Service, Table, Tally};
use model::weight::ONE;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use proptest::prelude::*;
use proptest::sample::select;
use prost::Message as _;
use query::budget::Budget;
use query::counting::CountsPlan;
use query::metrics::Intervals;
use query::view::View;
use search::stats::ScanStats;
use shard::compaction::Rewrite;

use crate::fixture::{Fixture, NOW, metrics_plan, request, text, trace_id};
use crate::stand_ins::DAY;

/// Midnight of a day whose compaction window is closed.
const START: u64 = (NOW / DAY - 8) * DAY;
const SERVER: u8 = 2;
const CLIENT: u8 = 3;
const PRODUCER: u8 = 4;
const CONSUMER: u8 = 5;
/// Each selects the services 0 and 1. Summaries know the first attribute, and not the second.
const VIEWS: [&str; 2] = [
    r#"{ resource.k8s.namespace.name = "n0" }"#,
    r#"{ resource.team = "n0" }"#,
];

#[derive(Debug, Clone, Default)]
struct Sent {
    trace: u8,
    id: u8,
    /// 0 for a root.
    parent: u8,
    service: u8,
    kind: u8,
    name: &'static str,
    attribute: (&'static str, &'static str),
    is_error: bool,
    is_running: bool,
    minute: u32,
    nanos: i64,
}

impl Sent {
    fn body(&self) -> Vec<u8> {
        let start = START + u64::from(self.minute) * MINUTE_NANOS + u64::from(self.id - 1);
        let span = Span {
            trace_id: trace_id(self.trace).0.to_vec(),
            span_id: vec![self.id; 8],
            parent_span_id: vec![self.parent; if self.parent == 0 { 0 } else { 8 }],
            name: self.name.to_owned(),
            kind: self.kind.into(),
            start_time_unix_nano: start,
            end_time_unix_nano: if self.is_running {
                0
            } else {
                start + self.nanos.cast_unsigned()
            },
            trace_state: if self.trace == 1 { "ot=th:c" } else { "" }.to_owned(),
            attributes: vec![text(self.attribute.0, self.attribute.1.to_owned())],
            status: self.is_error.then(|| Status {
                code: 2,
                ..Status::default()
            }),
            ..Span::default()
        };
        let mut body = ExportTraceServiceRequest::decode(&*request(&[crate::fixture::span(0, 1, 0, 0, 1)])).unwrap();
        body.resource_spans[0].scope_spans[0].spans = vec![span];
        let service = self.service();
        body.resource_spans[0].resource.as_mut().unwrap().attributes = vec![
            text("service.name", service.name().to_owned()),
            text("k8s.namespace.name", service.namespace().to_owned()),
            text("team", service.namespace().to_owned()),
            text("deployment.environment", service.environment().to_owned()),
            text("host.name", format!("pod-{}", self.trace)),
        ];
        body.encode_to_vec()
    }

    fn service(&self) -> Service {
        Service::new("prod", &format!("n{}", self.service / 2), &format!("s{}", self.service))
    }

    fn has_failed(&self) -> bool {
        self.is_error || self.attribute == ("http.status_code", "503")
    }

    fn has_queue(&self, kind: u8) -> bool {
        self.kind == kind && self.attribute.0 == "messaging.destination"
    }
}

fn plan(step_minutes: u32) -> Plan {
    Plan {
        start_minute: (START / MINUTE_NANOS) as u32,
        step_minutes,
        steps: 60 / step_minutes,
        ..Plan::everything()
    }
}

/// The definitions, span by span. A client span has one child at most, and no name is generic.
fn naive(spans: &[Sent], step_minutes: u32, has_view: bool) -> Counts {
    let spans = Vec::from_iter(spans.iter().filter(|span| !has_view || span.service < 2));
    let parent_of = |span: &Sent| {
        spans
            .iter()
            .copied()
            .find(|other| (other.trace, other.id) == (span.trace, span.parent))
    };
    let is_call = |span: &Sent| span.kind == CLIENT && span.attribute.0 != "db.system";
    let mut cells: [Vec<_>; 4] = Default::default();
    for span in spans.iter().copied().filter(|span| !span.is_running) {
        let mut add = |breakdown: Breakdown, key, has_failed_callee: bool| {
            let tally = Tally::of(
                span.nanos,
                span.has_failed() || has_failed_callee,
                if span.trace == 1 { 4 * ONE } else { ONE },
            );
            cells[breakdown as usize].push((key, span.minute / step_minutes, tally));
        };
        let is_root = span.parent == 0 || (has_view && parent_of(span).is_none());
        let caller = parent_of(span).filter(|parent| parent.service != span.service);
        let mut above =
            std::iter::successors(parent_of(span), |one| parent_of(one)).take_while(|one| one.service == span.service);
        let is_request = match span.kind {
            SERVER | CONSUMER => above.find(|one| one.kind > 1).is_none_or(|one| one.kind != span.kind),
            _ => is_root || caller.is_some(),
        };
        let key = |kind, peer, name: &str| Key {
            service: span.service(),
            kind,
            peer,
            name: name.into(),
            ..Key::default()
        };
        if is_request {
            add(
                Breakdown::Services,
                Key {
                    is_root,
                    ..key(span.kind, Peer::Service, "")
                },
                false,
            );
            add(Breakdown::Operations, key(span.kind, Peer::Service, span.name), false);
            add(
                Breakdown::Pods,
                key(span.kind, Peer::Service, &format!("pod-{}", span.trace)),
                false,
            );
        }
        if is_call(span) {
            let child = spans
                .iter()
                .find(|other| (other.trace, other.parent) == (span.trace, span.id));
            let callee =
                child.filter(|one| !one.has_queue(CONSUMER) && (one.kind == SERVER || one.service != span.service));
            let call = match span.attribute.0 {
                "server.address" | "url.full" => key(0, Peer::Host, "host"),
                _ => key(0, Peer::Unnamed, span.name),
            };
            add(
                Breakdown::Calls,
                Key {
                    other: callee.map(|one| one.service()),
                    ..call
                },
                callee.is_some_and(|one| one.has_failed()),
            );
        } else if span.kind == CLIENT {
            add(
                Breakdown::Calls,
                Key {
                    detail: "redis".into(),
                    ..key(0, Peer::Database, "")
                },
                false,
            );
        } else if span.has_queue(PRODUCER) {
            add(Breakdown::Calls, key(0, Peer::Produced, "orders"), false);
        }
        if span.has_queue(CONSUMER) {
            add(Breakdown::Calls, key(0, Peer::Consumed, "orders"), false);
        } else if let Some(caller) = caller.filter(|caller| !is_call(caller)) {
            add(
                Breakdown::Calls,
                Key {
                    service: caller.service(),
                    other: Some(span.service()),
                    ..Key::default()
                },
                false,
            );
        }
    }
    Counts {
        tables: cells.map(Table::from_iter),
        is_lossy: false,
    }
}

/// Spans, each with a bit for every batch that it is sent in. A span in none has not arrived.
fn any_spans() -> impl Strategy<Value = Vec<(Sent, u8)>> {
    let attributes = vec![
        ("http.status_code", "503"),
        ("http.status_code", "404"),
        ("server.address", "host:80"),
        ("url.full", "http://me@host/a"),
        ("db.system", "redis"),
        ("messaging.destination", "orders"),
    ];
    let labels = (
        select(vec![0, 0, 0, 1, 2]),
        select(vec![1, 2, 2, 3, 3, 4, 5]),
        select(vec!["a", "b"]),
        select(attributes),
    );
    let one = (0..3_u8, 1..3_u8, labels, 0..10_u8, 0..20_u32, 1..1_i64 << 30, 0..8_u8);
    prop::collection::vec(one, 1..40).prop_map(|drawn| {
        let mut spans: Vec<(Sent, u8)> = Vec::new();
        for (trace, up, (service, kind, name, attribute), outcome, minute, nanos, batches) in drawn {
            let own = Vec::from_iter(spans.iter().map(|(span, _)| span).filter(|span| span.trace == trace));
            let id = own.len() as u8 + 1;
            let is_client = own.iter().any(|span| span.id + up == id && span.kind == CLIENT);
            let parent = id.saturating_sub(if is_client { 1 } else { up });
            let (is_error, is_running) = (outcome < 2, outcome == 2);
            spans.push((
                Sent {
                    trace,
                    id,
                    parent,
                    service,
                    kind,
                    name,
                    attribute,
                    is_error,
                    is_running,
                    minute,
                    nanos,
                },
                batches,
            ));
        }
        spans
    })
}

async fn count(fixture: &Fixture, plan: Plan) -> (Counts, ScanStats) {
    let (query, context) = (CountsPlan { plan, filter: None }, fixture.context(Budget::default()));
    search::request_counts::answer(&fixture.snapshot().await, &query, &context)
        .await
        .unwrap()
}

fn listed(counts: &Counts) -> Vec<(&Key, Vec<(u32, Tally)>)> {
    counts
        .tables
        .iter()
        .flat_map(Table::series)
        .map(|series| (series.key, series.points().collect()))
        .collect()
}

/// Compares the answers for the tenant and both views. Returns how many of them read no row group.
async fn check(fixture: &mut Fixture, spans: &[Sent], plan: &Plan) -> usize {
    let mut summarised = 0;
    for view in VIEWS.map(Some).into_iter().chain([None]) {
        fixture.view = view.map(|spans| Arc::new(View::new(vec![(spans.to_owned(), Vec::new())]).unwrap()));
        let (found, stats) = count(fixture, plan.clone()).await;
        assert_eq!(
            listed(&found),
            listed(&naive(spans, plan.step_minutes, view.is_some())),
            "{view:?} {plan:?}"
        );
        assert_eq!(stats.missing, Vec::<String>::new());
        summarised += usize::from(stats.row_groups == 0);
    }
    summarised
}

async fn rewrite(fixture: &Fixture, rewrite: Rewrite) {
    let compactor = fixture.compactor();
    for record in fixture.snapshot().await.blocks() {
        let output = compactor.merger().rewrite(record.id, rewrite.clone()).await.unwrap();
        compactor
            .commit_rewrite(compactor.claim(record.id).unwrap(), output)
            .await
            .unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn summaries_and_scans_equal_the_naive_evaluator(spans in any_spans(), step in select(vec![1, 5, 60])) {
        tokio::runtime::Runtime::new().unwrap().block_on(Box::pin(async {
            let (mut fixture, plan) = (Fixture::new(), plan(step));
            let exact = Plan { exact: Some(plan.used_steps()), ..plan.clone() };
            let sent_in = |mask: u8| Vec::from_iter(spans.iter().filter(|(_, bits)| bits & mask != 0).map(|(span, _)| span.clone()));
            for batch in [1, 2, 4].into_iter().filter(|batch| !sent_in(*batch).is_empty()) {
                fixture.send_body(&Vec::from_iter(sent_in(batch).iter().flat_map(Sent::body)));
                check(&mut fixture, &sent_in(2 * batch - 1), &exact).await;
                fixture.flush().await;
                let of_blocks = count(&fixture, plan.clone()).await.0;
                fixture.roll_up(1).await;
                assert_eq!(listed(&count(&fixture, plan.clone()).await.0), listed(&of_blocks));
            }
            while fixture.merge().await {}
            let mut spans = sent_in(7);
            assert!(check(&mut fixture, &spans, &plan).await >= 2);
            check_traceql(&mut fixture).await;

            spans.retain(|span| span.trace != 0);
            fixture.hidden = [trace_id(0)].into();
            check(&mut fixture, &spans, &plan).await;
            rewrite(&fixture, Rewrite::Erase { keeps: Arc::new(|trace| *trace != trace_id(0)), forgets: Arc::new(|_| false) }).await;
            assert!(check(&mut fixture, &spans, &plan).await >= 2);
            fixture.hidden = Arc::default();
            check_traceql(&mut fixture).await;
        }));
    }
}

/// Compares TraceQL from summaries with its scan, for the tenant and for the view by namespace.
async fn check_traceql(fixture: &mut Fixture) {
    let query = r#"{ resource.deployment.environment = "prod" } | sum_over_time(duration) by (resource.k8s.namespace.name, name) with (exemplars=false)"#;
    let intervals = Intervals::range(START - DAY, START + DAY, 60 * MINUTE_NANOS).unwrap();
    for view in [
        Some(Arc::new(View::new(vec![(VIEWS[0].to_owned(), Vec::new())]).unwrap())),
        None,
    ] {
        let plan = view
            .iter()
            .fold(metrics_plan(query, intervals).into_long_range(), |plan, view| {
                plan.within(view)
            });
        fixture.view = view;
        let (summed, stats) = fixture.summarised(&plan).await.unwrap();
        assert_eq!(
            (summed, stats.row_groups),
            (fixture.measure(query, intervals).await.0, 0)
        );
    }
}

fn server(trace: u8, id: u8, name: &'static str) -> Sent {
    Sent {
        trace,
        id,
        parent: id - 1,
        kind: SERVER,
        name,
        attribute: ("a", "b"),
        minute: 7,
        nanos: 1,
        ..Sent::default()
    }
}

async fn flushed(spans: &[Sent]) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.send_body(&Vec::from_iter(spans.iter().flat_map(Sent::body)));
    fixture.flush().await;
    fixture
}

fn names(table: &Table) -> Vec<(&str, u64)> {
    table
        .series()
        .map(|series| (&*series.key.name, series.total().spans))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_server_spans_are_one_request_with_the_more_specific_name() {
    let fixture = flushed(&[server(0, 1, "GET"), server(0, 2, "GET /cart"), server(0, 3, "render")]).await;
    assert_eq!(
        names(&count(&fixture, plan(1)).await.0[Breakdown::Operations]),
        [("GET /cart", 1)]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn thinning_keeps_coarser_counts_and_only_the_names_of_kept_spans() {
    let mut fixture = flushed(&[server(0, 1, "kept"), server(2, 1, "kept"), server(3, 1, "gone")]).await;
    rewrite(
        &fixture,
        Rewrite::Thin {
            keeps: Arc::new(|trace| *trace == trace_id(0)),
        },
    )
    .await;
    for (step, resolutions) in [(1, [5, 60, 60, 1]), (60, [1; 4])] {
        let (counts, stats) = count(&fixture, plan(step)).await;
        assert_eq!(names(&counts[Breakdown::Operations]), [("", 1), ("kept", 2)]);
        assert_eq!(names(&counts[Breakdown::Pods]), [("", 2), ("pod-0", 1)]);
        assert_eq!(
            (counts.tables.each_ref().map(Table::resolution_minutes), stats.missing),
            (resolutions, Vec::new())
        );
    }
    fixture.hidden = [trace_id(0)].into();
    let (counts, stats) = count(&fixture, plan(60)).await;
    assert_eq!(names(&counts[Breakdown::Operations]), [("", 3)]);
    assert!(stats.missing[0].contains("being erased"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attribute_that_a_view_hides_is_not_counted() {
    let mut fixture = flushed(&[Sent {
        attribute: ("http.status_code", "503"),
        ..server(0, 1, "a")
    }])
    .await;
    for (hidden, expected) in [("other", ("pod-0", 1)), ("host.*", ("", 1)), ("http.*", ("pod-0", 0))] {
        fixture.view = Some(Arc::new(
            View::new(vec![("{ }".to_owned(), vec![hidden.to_owned()])]).unwrap(),
        ));
        let (counts, _) = count(&fixture, plan(1)).await;
        let pod = counts[Breakdown::Pods].series().next().unwrap();
        assert_eq!((&*pod.key.name, pod.total().failed), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_service_and_whole_hours_read_a_part_of_a_large_table() {
    let of = |service, minute: u8| Sent {
        service,
        parent: 0,
        minute: minute.into(),
        nanos: 1 << (service ^ minute).min(30),
        ..server(service, minute + 1, "a")
    };
    let spans = Vec::from_iter((0..50).flat_map(|service| (0..60).map(move |minute| of(service, minute))));
    let (fixture, mut bytes) = (flushed(&spans).await, Vec::new());
    for (step, service, spans) in [
        (1, None, &spans[..]),
        (60, None, &spans),
        (60, Some("s0".to_owned()), &spans[..60]),
    ] {
        let (found, stats) = count(&fixture, Plan { service, ..plan(step) }).await;
        assert_eq!(listed(&found), listed(&naive(spans, step, false)));
        bytes.push(stats.bytes);
    }
    assert!(bytes.is_sorted_by(|a, b| a > b), "{bytes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_with_damaged_tables_is_scanned() {
    let spans = [server(0, 1, "a")];
    let mut fixture = flushed(&spans).await;
    let tables = fixture.snapshot().await.blocks().next().unwrap().bloom.range().end as usize;
    crate::summaries::change_oldest(&mut fixture, |all| all[tables] ^= 1).await;
    assert_eq!(check(&mut fixture, &spans, &plan(1)).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thinned_block_without_readable_tables_is_counted_by_service() {
    let spans = [server(0, 1, "a"), server(1, 1, "a")];
    let mut fixture = flushed(&spans).await;
    rewrite(
        &fixture,
        Rewrite::Thin {
            keeps: Arc::new(|trace| *trace == trace_id(0)),
        },
    )
    .await;
    let tables = fixture.snapshot().await.blocks().next().unwrap().bloom.range().end as usize;
    crate::summaries::change_oldest(&mut fixture, |all| all[tables] ^= 1).await;
    let (counts, stats) = count(&fixture, plan(5)).await;
    let series = counts[Breakdown::Services].series().next().unwrap();
    assert_eq!(
        (series.key.service.name(), series.seen(), series.total().weighted()),
        ("s0", (1, 1), 5.0)
    );
    assert!(stats.missing[0].contains("only by service"));
}
