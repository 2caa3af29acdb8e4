//! Tests the counts of requests and calls: summaries and scans equal a naive evaluator, with late, resent, running and erased spans.

mod corrections;
mod details;
mod rollups;
mod rules;
mod sharing;
mod splits;

use std::sync::Arc;

use classifier::{Classifier, Entry, Extent, NO_PARENT, Role, Source, SpanClassification};
use counts::{Breakdown, Counts, Key, MINUTE_NANOS, Peer, Plan, Service, SpanTally, Table};
use model::ValueRef;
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
    /// The message of an error's status.
    message: &'static str,
    is_running: bool,
    minute: u32,
    nanos: i64,
}

impl Sent {
    fn body(&self) -> Vec<u8> {
        let start = self.start();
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
                message: self.message.to_owned(),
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
            text("service.version", format!("v{}", self.trace)),
            text("host.name", format!("pod-{}", self.trace)),
        ];
        body.encode_to_vec()
    }

    fn service(&self) -> Service {
        Service::new("prod", &format!("n{}", self.service / 2), &format!("s{}", self.service))
    }

    fn start(&self) -> u64 {
        START + u64::from(self.minute) * MINUTE_NANOS + u64::from(self.id - 1)
    }
}

fn plan(step_minutes: u32) -> Plan {
    Plan {
        start_minute: (START / MINUTE_NANOS) as u32,
        step_minutes,
        steps: 60 / step_minutes,
        breakdowns: Breakdown::BASIC.into(),
        ..Plan::everything()
    }
}

/// The verdicts on the spans as they were sent, without any storage. The classifier has tests of its own.
fn classified<'a>(spans: &[&'a Sent], classifier: &mut Classifier) -> Vec<(&'a Sent, SpanClassification)> {
    let is_child = |span: &Sent, parent: &Sent| (span.trace, span.parent) == (parent.trace, parent.id);
    let mut latest_first = spans.to_vec();
    latest_first.sort_by_key(|span| std::cmp::Reverse(span.start()));
    let tops = latest_first
        .iter()
        .filter(|span| !spans.iter().any(|parent| is_child(span, parent)));
    let mut waiting = Vec::from_iter(tops.map(|span| (*span, NO_PARENT)));
    let mut order = Vec::new();
    let mut inputs = Vec::new();
    while let Some((sent, parent)) = waiting.pop() {
        waiting.extend(
            latest_first
                .iter()
                .filter(|span| is_child(span, sent))
                .map(|span| (*span, order.len() as u32)),
        );
        let span = classifier::Span {
            parent,
            trace: sent.trace.into(),
            service: sent.service.into(),
            name: classifier.name(sent.name.as_bytes()),
            start_unix_nanos: sent.start(),
            duration_nanos: if sent.is_running {
                u64::MAX
            } else {
                sent.nanos.cast_unsigned()
            },
            kind: sent.kind,
            status: 2 * u8::from(sent.is_error),
            is_root: sent.parent == 0,
            ..classifier::Span::default()
        };
        order.push(sent);
        inputs.push(span);
    }
    let Ok(()) = classifier.read(&mut inputs, Extent::All, |pass| {
        for (position, sent) in (0..).zip(&order) {
            for attribute in pass
                .attributes()
                .iter()
                .filter(|one| one.source == Source::Span(sent.attribute.0))
            {
                pass.value(position, *attribute, ValueRef::String(sent.attribute.1.as_bytes()));
            }
        }
        Ok::<_, std::convert::Infallible>(())
    });
    order.into_iter().zip(classifier.classify(&inputs)).collect()
}

/// Counts span by span. For a view, the foreign spans were never sent.
fn naive(spans: &[Sent], step_minutes: u32, has_view: bool) -> Counts {
    let spans = Vec::from_iter(spans.iter().filter(|span| !has_view || span.service < 2));
    let service = |number: u32| {
        Sent {
            service: number as u8,
            ..Sent::default()
        }
        .service()
    };
    let mut classifier = Classifier::new(Arc::default());
    let mut cells: [Vec<_>; Breakdown::COUNT] = Default::default();
    for (span, verdict) in classified(&spans, &mut classifier)
        .into_iter()
        .filter(|(span, _)| !span.is_running)
    {
        let mut add = |breakdown: Breakdown, key, has_failed| {
            let tally = SpanTally::of(span.nanos, has_failed, if span.trace == 1 { 4 * ONE } else { ONE });
            cells[breakdown as usize].push((key, span.minute / step_minutes, tally));
        };
        let text = |number| Arc::clone(classifier.text(number));
        let own = Key {
            service: span.service(),
            ..Key::default()
        };
        let has_failed = verdict.failure.is_some();
        let is_orphan = verdict.entry == Some(Entry::Orphan);
        if verdict.role == Role::Request || (has_view && is_orphan) {
            let kind = if verdict.call.is_some() || verdict.is_detached {
                CONSUMER
            } else {
                span.kind
            };
            let request = Key {
                kind,
                is_orphan: verdict.role != Role::Request,
                ..own.clone()
            };
            add(
                Breakdown::Operations,
                Key {
                    name: text(verdict.operation.text),
                    ..request.clone()
                },
                has_failed,
            );
            add(
                Breakdown::Pods,
                Key {
                    name: format!("pod-{}", span.trace).into(),
                    detail: format!("v{}", span.trace).into(),
                    ..request.clone()
                },
                has_failed,
            );
            add(
                Breakdown::Services,
                Key {
                    is_root: verdict.entry == Some(Entry::Root),
                    is_orphan,
                    ..request
                },
                has_failed,
            );
        }
        if let Some(call) = verdict
            .call
            .filter(|call| call.peer != Peer::Consumed || call.name != 0 || call.detail != 0)
        {
            add(
                Breakdown::Calls,
                Key {
                    peer: call.peer,
                    name: text(call.name),
                    detail: text(call.detail),
                    other: call.other.map(service),
                    ..own
                },
                has_failed,
            );
        }
        if let Some(caller) = verdict.caller.filter(|_| verdict.stands_for_call) {
            add(
                Breakdown::Calls,
                Key {
                    service: service(caller),
                    other: Some(span.service()),
                    ..Key::default()
                },
                verdict.has_own_failure(),
            );
        }
    }
    Counts {
        tables: cells.map(Table::from_iter),
        ..Counts::default()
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
        ("db.statement", "SELECT 1"),
        ("db.query.text", "SELECT 2"),
        ("db.statement", "COMMIT"),
        ("messaging.destination", "orders"),
        ("messaging.destination", "mails"),
        ("messaging.operation", "receive"),
        ("messaging.operation", "process"),
        ("graphql.field.path", "book"),
        ("component", "proxy"),
    ];
    let labels = (
        select(vec![0, 0, 0, 1, 2]),
        select(vec![1, 2, 2, 3, 3, 4, 5]),
        select(vec!["a", "a", "b", "GET", "GET /healthz", "connect"]),
        select(attributes),
    );
    let one = (
        0..3_u8,
        1..3_u8,
        labels,
        0..10_u8,
        select(vec![0, 0, 0, 0, 0, 1, 7, 19]),
        1..1_i64 << 30,
        0..8_u8,
    );
    prop::collection::vec(one, 1..40).prop_map(|drawn| {
        let mut spans: Vec<(Sent, u8)> = Vec::new();
        for (trace, up, (service, kind, name, attribute), outcome, minute, nanos, batches) in drawn {
            let own = Vec::from_iter(spans.iter().map(|(span, _)| span).filter(|span| span.trace == trace));
            let id = own.len() as u8 + 1;
            let parent = id.saturating_sub(up);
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
                    message: ["", "no row 7", "disk full"][nanos as usize % 3],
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
    search::queries::request_counts::answer(&fixture.snapshot().await, &query, &context)
        .await
        .unwrap()
}

fn listed(counts: &Counts) -> Vec<(&Key, Vec<(u32, SpanTally)>)> {
    counts
        .tables
        .iter()
        .flat_map(Table::series)
        .map(|series| (series.key, series.points().collect()))
        .collect()
}

/// Whether a service outside the views answers a call first, and one inside them answers it too. Counts keep one callee for
/// each call, so a view then takes that call for unanswered.
fn has_callees_on_both_sides(spans: &[Sent]) -> bool {
    let answered = |services: u8, is_foreign: bool| {
        let shown = Vec::from_iter(spans.iter().filter(|span| span.service < services));
        let mut calls = classified(&shown, &mut Classifier::new(Arc::default()));
        calls.retain(|(_, verdict)| {
            verdict
                .call
                .and_then(|call| call.other)
                .is_some_and(|callee| (callee == 2) == is_foreign)
        });
        Vec::from_iter(calls.iter().map(|(span, _)| (span.trace, span.id)))
    };
    let in_view = answered(2, false);
    answered(3, true).iter().any(|call| in_view.contains(call))
}

/// Compares the answers for the tenant and both views. Returns how many of them read no row group.
async fn check(fixture: &mut Fixture, spans: &[Sent], plan: &Plan) -> usize {
    let mut summarised = 0;
    for view in VIEWS.map(Some).into_iter().chain([None]) {
        fixture.view = view.map(|spans| Arc::new(View::new(vec![(spans.to_owned(), Vec::new())]).unwrap()));
        let (mut found, stats) = count(fixture, plan.clone()).await;
        let mut expected = naive(spans, plan.step_minutes, view.is_some());
        if view.is_some() && has_callees_on_both_sides(spans) {
            found.tables[Breakdown::Calls as usize] = Table::default();
            expected.tables[Breakdown::Calls as usize] = Table::default();
        }
        assert_eq!(listed(&found), listed(&expected), "{view:?} {plan:?}");
        assert_eq!(stats.missing, Vec::<String>::new());
        details::check(fixture, spans, plan).await;
        summarised += usize::from(stats.row_groups == 0);
    }
    summarised
}

pub(crate) async fn rewrite(fixture: &Fixture, rewrite: Rewrite) {
    let compactor = fixture.compactor();
    for record in fixture.snapshot().await.blocks() {
        let output = compactor.merger().rewrite(record.id, rewrite.clone()).await.unwrap();
        compactor
            .commit_rewrite(compactor.reserve(record.id).unwrap(), output)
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
                if fixture.snapshot().await.blocks().next().is_none() {
                    check(&mut fixture, &sent_in(batch), &plan).await;
                }
                check_intrinsics(&fixture, &sent_in(2 * batch - 1)).await;
                fixture.flush().await;
                let all = Plan { breakdowns: Breakdown::ALL.into(), ..plan.clone() };
                let of_blocks = count(&fixture, all.clone()).await.0;
                fixture.roll_up(1).await;
                assert_eq!(listed(&count(&fixture, all).await.0), listed(&of_blocks));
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

async fn check_intrinsics(fixture: &Fixture, spans: &[Sent]) {
    let verdicts = classified(&Vec::from_iter(spans), &mut Classifier::new(Arc::default()));
    let intervals = Intervals::instant(START, START + DAY).unwrap();
    let by_span =
        |filter: &str| format!("{{ {filter} }} | count_over_time() by (trace:id, span:id) with (exemplars=false)");
    let roles = [Role::Request, Role::Call];
    for (role, has_failed) in roles.into_iter().flat_map(|role| [(role, false), (role, true)]) {
        let matching = verdicts
            .iter()
            .filter(|(_, verdict)| verdict.role == role && verdict.failure.is_some() == has_failed);
        let ids = matching.map(|(span, _)| {
            format!(
                r#" || (trace:id = "{}" && span:id = "{}")"#,
                trace_id(span.trace),
                model::SpanId([span.id; 8])
            )
        });
        let listed = by_span(&format!(r#"name = "none"{}"#, String::from_iter(ids)));
        let selected = by_span(&format!(
            r#"span:role = "{}" && span:failed = {has_failed}"#,
            role.word()
        ));
        assert_eq!(
            fixture.measure(&selected, intervals).await.0,
            fixture.measure(&listed, intervals).await.0
        );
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

/// Damages the first four parts of the oldest block's counts, which are the detailed tables and the requests by service.
async fn damage_tables(fixture: &mut Fixture) {
    const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
    let tables = fixture.snapshot().await.blocks().next().unwrap().bloom.range().end as usize;
    crate::summaries::change_oldest(fixture, |all| {
        let parts = Vec::from_iter((tables..all.len()).filter(|at| all[*at..].starts_with(&ZSTD_MAGIC)));
        parts[..4].iter().for_each(|at| all[*at] ^= 1);
    })
    .await;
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
    let later = Sent {
        minute: 1,
        ..server(3, 1, "gone")
    };
    let mut fixture = flushed(&[server(0, 1, "kept"), server(2, 1, "kept"), later]).await;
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
            Breakdown::BASIC.map(|one| counts[one].resolution_minutes()),
            resolutions
        );
        assert!(stats.missing[0].contains("thinned"));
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
async fn a_block_within_one_step_is_read_by_the_hour_although_the_step_is_not_aligned() {
    let of = |service, minute: u8| Sent {
        service,
        parent: 0,
        minute: minute.into(),
        ..server(service, minute, "a")
    };
    let spans = Vec::from_iter((7..57).flat_map(|minute| (0..50).map(move |service| of(service, minute))));
    let fixture = flushed(&spans).await;
    let (_, by_hour) = count(&fixture, plan(60)).await;
    for minutes in [50, 49] {
        let (found, stats) = count(
            &fixture,
            Plan {
                start_minute: plan(1).start_minute + 7,
                ..plan(minutes)
            },
        )
        .await;
        assert_eq!(
            listed(&found),
            listed(&naive(&spans[..50 * minutes as usize], 60, false))
        );
        assert_eq!(
            found.tables.each_ref().map(Table::resolution_minutes),
            [1; Breakdown::COUNT]
        );
        assert_eq!(stats.bytes == by_hour.bytes, minutes == 50);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_with_damaged_tables_is_scanned() {
    let spans = [server(0, 1, "a")];
    let mut fixture = flushed(&spans).await;
    damage_tables(&mut fixture).await;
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
    damage_tables(&mut fixture).await;
    let (counts, stats) = count(&fixture, plan(5)).await;
    let series = counts[Breakdown::Services].series().next().unwrap();
    assert_eq!(
        (series.key.service.name(), series.seen(), series.total().weighted()),
        ("s0", (1, 1), 5.0)
    );
    assert!(stats.missing[0].contains("only by service"));
}
