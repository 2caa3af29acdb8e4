//! Tests of "what changed?" on written traces with the traits of real instrumentation: addresses, retries, queues, statements.

use std::sync::Arc;

use comparison::differences::Thresholds;
use comparison::scan::{Sample, Scan};
use comparison::store::Store;
use futures::FutureExt as _;
use parking_lot::Mutex;
use query::metrics::{MetricsPartial, MetricsPlan};
use query::source::TimeRange;
use root_causes::{Cause, NoteKind, Watch};

use crate::fixture::{Tables, changes, each_second, question, table, trace_at};

/// The only cause of 300 changed seconds after 300 healthy ones, with a start and without.
fn only_cause(lines: impl Fn(u64, bool) -> String) -> Cause {
    let spans = each_second(0..600, |at| lines(at, at >= 300));
    let [with_start, without] = [Some(300), None].map(|start| changes(&question(start, 600), &spans));
    let ([cause], [other]) = (&with_start.causes[..], &without.causes[..]) else {
        panic!("{with_start:#?} {without:#?}")
    };
    assert_eq!(cause.service, other.service);
    cause.clone()
}

/// A call of `web` that `pay` answers after `millis`, with ids from `id` on.
fn answered(id: u64, pod: u64, millis: u64) -> String {
    format!(
        "{id} 1 web client POST 1 {} server.address=10.0.0.{pod} server.port=80\n{} {id} pay/1/pay-{pod} server Charge 2 {}",
        millis + 3,
        id + 1,
        millis + 2
    )
}

#[test]
fn a_frozen_pod_is_found_by_its_address_and_retries_are_its_effect() {
    let cause = only_cause(|at, is_new| match (is_new, at % 2) {
        (true, 0) => format!(
            "1 0 web server Buy 0 2020\n2 1 web client POST 1 2001 server.address=10.0.0.0 server.port=80 timeout of 2000ms\n{}",
            answered(3, 1, 6)
        ),
        (_, pod) => format!("1 0 web server Buy 0 10\n{}", answered(2, pod, 6)),
    });
    let expected = "calls from web to pay fail in 50 % of requests instead of 0 %: timeout of 2000ms; its pod pay-0 has sent no span since";
    assert_eq!((&*cause.service, &*cause.message), ("pay", expected));
    assert_eq!(cause.confined_to["pod"], "pay-0");
}

#[test]
fn a_dead_callee_is_found_behind_the_span_of_its_connection_and_without_an_address() {
    for failed in [
        "2 1 web client Pay/Charge 1 3 server.address=10.0.0.1 server.port=80 !\n3 2 web internal tcp.connect 1 2 ECONNREFUSED",
        "2 1 web client Pay/Charge 1 3 ECONNREFUSED",
    ] {
        let cause = only_cause(|_, is_new| match is_new {
            true => format!("1 0 web server Buy 0 4 !\n{failed}"),
            false => format!(
                "1 0 web server Buy 0 10\n{}",
                answered(2, 1, 6).replace("POST", "Pay/Charge")
            ),
        });
        assert!(
            cause.service == "pay" && cause.message.contains("ECONNREFUSED; its pod pay-1"),
            "{cause:?}"
        );
    }
}

#[test]
fn late_spans_of_a_callee_are_not_the_time_of_its_caller() {
    let spans = each_second(0..600, |at| {
        let call = answered(2, 1, 500);
        format!(
            "1 0 web server Buy 0 505\n{}",
            if at < 570 { &call } else { call.lines().next().unwrap() }
        )
    });
    assert_eq!(changes(&question(Some(560), 600), &spans).causes, []);
}

#[test]
fn a_timeout_is_the_callers_if_it_was_lowered_and_otherwise_follows_from_the_slow_peer() {
    for (timeout, outside, service, words) in [
        (
            60,
            150,
            "web",
            "web has a new timeout of 60 ms for calls to pay, which usually take 153 ms",
        ),
        (
            1_000,
            3_000,
            "psp.example",
            "psp.example takes 3000 ms instead of 150 to answer pay",
        ),
    ] {
        let cause = only_cause(|_, is_new| {
            let (waited, error, outside) = if is_new {
                (timeout, "deadline exceeded", outside)
            } else {
                (153, "", 150)
            };
            let (end, done) = (waited + 1, outside + 2);
            format!(
                "1 0 web server Buy 0 {end}\n2 1 web client POST 1 {end} server.address=pay {error}
                 3 2 pay server Charge 2 {done}\n4 3 pay client POST 2 {done} http.url=https://psp.example/v1"
            )
        });
        assert!(
            cause.service == service && cause.message.starts_with(words),
            "{cause:?}"
        );
    }
}

#[test]
fn a_fallback_is_an_effect_of_the_cache_that_is_down() {
    let cause = only_cause(|_, is_new| {
        let get = "2 1 web client GET 1 2 db.system=redis server.address=cache";
        match is_new {
            true => format!("1 0 web server Get 0 300\n{get} error 111\n3 1 web client SELECT 2 299 db.system=mysql"),
            false => format!("1 0 web server Get 0 3\n{get}"),
        }
    });
    assert_eq!(
        cause.message,
        "calls from web to cache fail in 100 % of requests instead of 0 %: error 111"
    );
}

#[test]
fn an_error_has_its_example_and_the_parameter_that_its_requests_share() {
    let cause = only_cause(|at, is_new| {
        let currency = ["JPY", "EUR", "USD"][at as usize % 3];
        let error = if is_new && currency == "JPY" {
            "no rate for order 17"
        } else {
            ""
        };
        format!(
            "1 0 pay/{} server Charge 0 5 http.target=/?currency={currency}&id={at} {error}",
            1 + u64::from(is_new)
        )
    });
    assert_eq!(
        cause.message,
        "pay fails in 33 % of requests instead of 0 % for Charge: no rate for order 17; it came with the release 2; currency=JPY in \
         100 % of the affected requests and 0 % of the others"
    );
}

#[test]
fn the_flag_of_the_affected_requests_is_found_among_their_events() {
    let cause = only_cause(|at, is_new| {
        let (millis, variant) = if is_new && at % 3 == 0 { (900, "on") } else { (9, "off") };
        format!("1 0 web server Get 0 {millis} flag:dark=on flag:ranker={variant} flag:beta=off")
    });
    assert_eq!(
        Vec::from_iter(cause.inputs),
        [("feature_flag.ranker".into(), "on".into())]
    );
}

#[test]
fn status_500_is_a_failure_without_a_span_status() {
    let cause = only_cause(|_, is_new| {
        format!(
            "1 0 proxy server Get 0 5 http.status_code={}",
            if is_new { 500 } else { 200 }
        )
    });
    assert_eq!(
        cause.message,
        "proxy fails in 100 % of requests instead of 0 % for Get: status 500"
    );
    assert!(cause.filter.contains("span:failed = true"), "{cause:?}");
}

#[test]
fn the_slow_one_of_several_statements_is_named_without_its_literals() {
    let cause = only_cause(|at, is_new| {
        let end = if is_new { 900 } else { 9 };
        format!(
            "1 0 web server Get 0 {end}\n2 1 web client query 0 8 db.statement=SELECT·a·FROM·b
             3 1 web client query 8 {end} db.statement=DELETE·FROM·c·WHERE·d·<·{at}"
        )
    });
    assert_eq!(cause.statement.unwrap(), "DELETE FROM c WHERE d < ?");
}

#[test]
fn time_before_a_flooded_server_begins_is_its_queue() {
    let trace = |id: u64, at: u64, user: u64| {
        let [begun, end] = [0, 20].map(|more| more + if at < 300 { 1 } else { 800 });
        let lines = format!(
            "1 0 web server Get 0 {end} user.id={user}\n2 1 web client GET 0 {end}\n3 2 api server List {begun} {end}"
        );
        Vec::from_iter(trace_at(id.into(), at, &lines))
    };
    let flood = (0..900).flat_map(|id| trace(1 + 2 * id, 300 + id / 3, 7));
    let spans = table((0..600).flat_map(|at| trace(2 + 2 * at, at, at % 50)).chain(flood));
    let cause = changes(&question(Some(300), 600), &spans).causes.remove(0);
    assert!(
        cause.message.starts_with("api is busy: calls from web wait 800 ms") && cause.inputs["user.id"] == "7",
        "{cause:?}"
    );
}

#[test]
fn a_backlog_is_found_by_parent_and_by_link() {
    for is_linked in [false, true] {
        let traces = (1..600).flat_map(|at| {
            let [begun, end] = [0, 50].map(|more| more + if at < 300 { 500 } else { 29_000 });
            let send = "1 0 web producer send 0 1 messaging.destination.name=mails";
            let consumer = match is_linked {
                true => trace_at(
                    1_000 + u128::from(at),
                    at,
                    &format!("2 0 mail consumer run {begun} {end} messaging.destination.name=mails link={at}"),
                )
                .next(),
                false => trace_at(at.into(), at, &format!("2 1 mail consumer run {begun} {end}")).next(),
            };
            Vec::from_iter(trace_at(at.into(), at, send).chain(consumer))
        });
        let answer = changes(&question(Some(300), 600), &table(traces));
        assert_eq!(
            answer.result.message,
            "messages wait up to 29 s instead of 0.5 in the queue mails before mail begins run"
        );
    }
}

#[test]
fn the_usual_trace_is_of_the_affected_endpoint() {
    let cause = only_cause(|at, is_new| {
        let (root, millis) = if at % 4 == 0 {
            ("Rare", if is_new { 900 } else { 9 })
        } else {
            ("Common", 6)
        };
        format!("1 0 web server {root} 0 {}\n{}", millis + 5, answered(2, 1, millis))
    });
    assert_eq!((u64::from_str_radix(&cause.traces.old, 16).unwrap() - 1) % 4, 0);
}

#[test]
fn a_few_more_milliseconds_are_only_noted() {
    let spans = each_second(0..600, |at| {
        format!("1 0 web server Get 0 {}", if at < 300 { 20 } else { 55 })
    });
    let answer = changes(&question(None, 600), &spans);
    assert_eq!((answer.causes, answer.notes[0].kind), (vec![], NoteKind::Time));
}

/// Counts the traces of each sample, and the spans that each lookup is for.
struct Counting<'a>(Tables<'a>, Mutex<Vec<usize>>);

impl Store for Counting<'_> {
    type Error = query::Error;

    fn step(&self, _: TimeRange, _: u64) -> usize {
        1
    }

    async fn sample_from(&self, level: u32, scans: &[Scan]) -> query::Result<Sample> {
        let sample = self.0.sample_from(level, scans).await?;
        self.1.lock().push(
            sample
                .requests
                .rows
                .chunk_by(|one, next| one.trace == next.trace)
                .count(),
        );
        Ok(sample)
    }

    async fn collect(&self, plan: Arc<MetricsPlan>) -> query::Result<MetricsPartial> {
        self.1.lock().push(plan.listed_spans());
        self.0.collect(plan).await
    }

    async fn counts_among(&self, _: Option<Arc<query::SearchPlan>>, _: counts::Plan) -> query::Result<counts::Table> {
        panic!("no requests are missing, and the sample is whole")
    }

    fn chunk_of(spans: &model::SpanTable) -> impl query::source::Chunk {
        search::chunk::TableChunk::new(spans)
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> query::Result<T> {
        Ok(work())
    }
}

#[test]
fn details_and_links_are_read_for_few_traces() {
    let lines = |at: u64| {
        format!(
            "1 0 mail consumer run 0 {} link={}",
            if at < 1_800 { 5 } else { 500 },
            9_000 + at
        )
    };
    let spans = each_second(0..3_600, lines);
    let store = Counting(
        Tables {
            tables: &[&spans],
            is_large: false,
        },
        Mutex::default(),
    );
    let answer = question(Some(1_800), 3_600)
        .answer(&store, &Thresholds::default(), &Watch::default())
        .now_or_never();
    assert_eq!(answer.unwrap().unwrap().causes.len(), 1);
    assert_eq!(store.1.into_inner(), [3_600, 2 * 400, 2 * 120]);
}
