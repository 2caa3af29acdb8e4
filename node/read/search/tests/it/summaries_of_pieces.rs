//! Tests metrics from summaries for traces that arrive in pieces: with late parts of spans, or with the spans of one model call apart.

use std::sync::Arc;

use catalog::Settlement;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use query::metrics::{Intervals, SeriesSet};
use shard::compaction::Rewrite;

use crate::fixture::{NOW, SECOND, metrics_plan, span, text, trace_id};
use crate::live_scans::Cluster;
use crate::request_counts::rewrite;
use crate::stand_ins::DAY;

const HOUR: u64 = 3_600 * SECOND;
/// The end of the queries' range, on a day whose compaction window is closed.
const END: u64 = (NOW / DAY - 8) * DAY + 10 * HOUR;
const ERRORS: &str = "{ status = error } | count_over_time()";
const TOKENS: &str = "{ } | sum_over_time(llm:inputTokens) by (resource.service.name, llm:model)";

/// A span of trace 1 that lasts ten seconds. `service` is 0 or 1.
fn plain(id: u8, parent: u8, service: i32) -> Span {
    Span {
        kind: 2 + service,
        start_time_unix_nano: END - 60 * SECOND,
        end_time_unix_nano: END - 50 * SECOND,
        ..span(1, id, parent, 0, 1)
    }
}

fn call(mut span: Span, model: &str, tokens: Option<u32>) -> Span {
    span.attributes.push(text("gen_ai.request.model", model.to_owned()));
    span.attributes
        .extend(tokens.map(|count| text("gen_ai.usage.input_tokens", count.to_string())));
    span
}

/// An empty addition to `whole`, so many seconds after its start.
fn addition(whole: &Span, seconds: u64) -> Span {
    Span {
        trace_id: whole.trace_id.clone(),
        span_id: whole.span_id.clone(),
        start_time_unix_nano: whole.start_time_unix_nano + seconds * SECOND,
        ..Span::default()
    }
}

/// The labels and the total of each series.
fn totals(set: &SeriesSet) -> String {
    let lines = set.series.iter().map(|series| {
        let labels = Vec::from_iter(series.labels.iter().map(|(_, value)| value.display()));
        let values = series.samples.iter().map(|(_, value)| *value);
        let total: f64 = values.filter(|value| !value.is_nan()).sum();
        format!("{} {total}", labels.join(" "))
    });
    Vec::from_iter(lines).join(", ")
}

/// The totals from summaries, and whether a block was scanned for them.
async fn answer(cluster: &mut Cluster, query: &str) -> (String, bool) {
    let intervals = Intervals::range(END - 2 * DAY, END, HOUR).unwrap();
    let plan = metrics_plan(&format!("{query} with(exemplars=false)"), intervals);
    let (set, stats) = cluster.summarised(&plan.into_long_range()).await;
    assert_eq!(stats.missing, [""; 0]);
    (totals(&set), stats.row_groups > 0)
}

/// Sends the pieces with a flush between them, and leaves the last one live.
async fn sent_apart(pieces: &[&[Span]]) -> Cluster {
    let mut cluster = Cluster::new(1);
    for piece in pieces {
        cluster.flush(1).await;
        cluster.send(piece);
    }
    cluster
}

/// Asserts the answer while the last piece is live, once it is flushed, and after each merge.
async fn assert_at_every_stage(pieces: &[&[Span]], query: &str, expected: &str) {
    let mut cluster = sent_apart(pieces).await;
    let mut found = vec![answer(&mut cluster, query).await.0];
    cluster.flush(1).await;
    found.push(answer(&mut cluster, query).await.0);
    while cluster.fixture.merge().await {
        found.push(answer(&mut cluster, query).await.0);
    }
    assert_eq!(found, vec![expected; found.len().max(3)]);
    assert!(!answer(&mut cluster, query).await.1, "merged blocks are not scanned");
}

fn failed_late(seconds: u64) -> [Span; 2] {
    let whole = plain(0, 0, 0);
    let status = Some(Status {
        message: String::new(),
        code: 2,
    });
    let late = Span {
        status,
        ..addition(&whole, seconds)
    };
    [whole, late]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_error_counts_whether_its_time_is_in_the_span_after_it_or_after_the_range() {
    for seconds in [5, 30, 90] {
        let [whole, late] = failed_late(seconds).map(|span| [span]);
        assert_at_every_stage(&[&whole, &late], ERRORS, "count_over_time 1").await;
        assert_at_every_stage(&[&late, &whole], ERRORS, "count_over_time 1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_error_counts_between_blocks_that_no_merge_will_join() {
    let [whole, late] = failed_late(5);
    let mut cluster = sent_apart(&[&[whole], &[late], &[]]).await;
    for record in cluster.fixture.snapshot().await.blocks() {
        let fixture = &cluster.fixture;
        fixture.change_record(record.id, |record| record.extent.settlement = Settlement::Settled);
    }
    assert_eq!(answer(&mut cluster, ERRORS).await.0, "count_over_time 1");
}

#[tokio::test(flavor = "multi_thread")]
async fn late_tokens_count() {
    let whole = call(plain(0, 0, 0), "m", None);
    for seconds in [5, 90] {
        let late = Span {
            attributes: vec![text("gen_ai.usage.input_tokens", "80".to_owned())],
            ..addition(&whole, seconds)
        };
        assert_at_every_stage(&[std::slice::from_ref(&whole), &[late]], TOKENS, "service-0 m 80").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_counts_once_and_for_its_inner_span_in_any_order_of_arrival() {
    let outer = [call(plain(0, 0, 0), "fast", Some(80))];
    let (between, inner) = ([plain(1, 0, 0)], [call(plain(2, 1, 1), "m", Some(80))]);
    let mut pieces: [&[Span]; 3] = [&outer, &between, &inner];
    for turn in 0..6 {
        pieces.swap(turn % 2, 2);
        assert_at_every_stage(&pieces, TOKENS, "service-1 m 80").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn siblings_with_one_response_count_once() {
    let [one, other] = [1, 2].map(|id| {
        let mut span = call(plain(id, 0, 0), "m", Some(80));
        span.attributes.push(text("gen_ai.response.id", "answer".to_owned()));
        [span]
    });
    assert_at_every_stage(&[&one, &other], TOKENS, "service-0 m 80").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_is_cut_between_its_calls_is_not_scanned() {
    let [first, second] = [1, 2].map(|id| call(plain(id, 0, 0), "m", Some(80)));
    let mut cluster = sent_apart(&[&[first], &[second, plain(0, 0, 0)]]).await;
    for _ in 0..2 {
        assert_eq!(
            answer(&mut cluster, TOKENS).await,
            ("service-0 m 160".to_owned(), false)
        );
        cluster.flush(1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn thinning_keeps_the_tokens_of_removed_calls_and_erasure_does_not() {
    let other = Span {
        trace_id: trace_id(2).0.to_vec(),
        ..call(plain(0, 0, 0), "b", Some(5))
    };
    let calls = [call(plain(0, 0, 0), "a", Some(80)), other];
    let keeps = Arc::new(|trace: &model::TraceId| *trace == trace_id(2));
    let erasure = Rewrite::Erase {
        keeps: Arc::clone(&keeps) as _,
        forgets: Arc::new(|_| false),
    };
    for (change, expected) in [
        (Rewrite::Thin { keeps }, "service-0 a 80, service-0 b 5"),
        (erasure, "service-0 b 5"),
    ] {
        let mut cluster = sent_apart(&[&calls, &[]]).await;
        rewrite(&cluster.fixture, change).await;
        assert_eq!(answer(&mut cluster, TOKENS).await.0, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thinned_block_keeps_its_counts_when_one_of_its_spans_is_sent_again() {
    let spans = [1, 2].map(|trace| Span {
        trace_id: trace_id(trace).0.to_vec(),
        ..call(plain(0, 0, 0), ["a", "b"][usize::from(trace) - 1], Some(80))
    });
    let mut cluster = sent_apart(&[&spans, &[]]).await;
    let keeps = Arc::new(|trace: &model::TraceId| *trace == trace_id(2));
    rewrite(&cluster.fixture, Rewrite::Thin { keeps }).await;
    cluster.send(&spans[1..]);
    let removed = r#"{ llm:model = "a" } | sum_over_time(llm:inputTokens)"#;
    assert_eq!(answer(&mut cluster, removed).await.0, "sum_over_time 80");
}

#[tokio::test(flavor = "multi_thread")]
async fn running_totals_count_once_wherever_their_loop_is_cut() {
    let child = |id: u8, attribute: (&str, &str)| {
        let mut span = plain(id, 0, 0);
        span.start_time_unix_nano += u64::from(id) * SECOND;
        span.attributes.push(text(attribute.0, attribute.1.to_owned()));
        span
    };
    let [first, second] = [(1, 80, "10"), (3, 200, "25")].map(|(id, input, output)| {
        let mut span = call(child(id, ("gen_ai.system", "openai")), "m", Some(input));
        span.attributes
            .push(text("gen_ai.usage.output_tokens", output.to_owned()));
        span
    });
    let mut advisor = child(0, ("spring.ai.advisor.name", "call"));
    advisor
        .attributes
        .push(text("gen_ai.operation.name", "framework".to_owned()));
    let spans = [
        first,
        child(2, ("spring.ai.tool.definition.name", "find")),
        second,
        advisor,
    ];
    for cut in 1..spans.len() {
        assert_at_every_stage(&[&spans[..cut], &spans[cut..]], TOKENS, "service-0 m 200").await;
    }
}
