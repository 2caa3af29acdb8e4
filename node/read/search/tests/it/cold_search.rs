//! Counts the requests of a search without a hit, by block and row group, on row groups of full size: only there are
//! columns too far apart to be read together.

use std::sync::Arc;

use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::Span;
use query::source::TimeRange;
use twox_hash::XxHash3_64;

use crate::counted::CountingStore;
use crate::fixture::{Fixture, span, text, trace_id};

const SPANS: u64 = 120_000;
const ROW_GROUPS: u64 = 2;
/// The request for a block's index. Its filter is not read, since it shares no traces.
const OPENING: u64 = 1;

fn number(key: &str, value: i64) -> KeyValue {
    let value = Some(any_value::Value::IntValue(value));
    KeyValue {
        key: key.into(),
        value: Some(AnyValue { value }),
        ..Default::default()
    }
}

/// Ids and times are random, so that their columns are as large as real ones.
fn random_span(n: u64) -> Span {
    let random = |seed: u64, of: u64| XxHash3_64::oneshot_with_seed(seed, &of.to_le_bytes());
    let mut span = span(0, 0, 0, n / 1_000, (n % 251) as u8);
    span.trace_id = [random(0, n / 20), random(1, n / 20)].map(u64::to_le_bytes).concat();
    span.span_id = random(2, n).to_le_bytes().to_vec();
    span.start_time_unix_nano += random(3, n) % 1_000_000_000;
    span.end_time_unix_nano = span.start_time_unix_nano + random(4, n) % 1_000_000_000;
    span.attributes.push(number("code", 200 + (n % 3) as i64 * 100));
    span.attributes
        .push(text("url", format!("/item/{}", random(5, n) % 5_000)));
    span
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_without_a_hit_reads_only_the_columns_of_its_filter() {
    let store = Arc::new(CountingStore::default());
    let mut fixture = Fixture::over(Arc::clone(&store) as _);
    for first in (0..SPANS).step_by(10_000) {
        let mut spans: Vec<Span> = (first..first + 10_000).map(random_span).collect();
        spans.sort_by_key(|span| span.kind % 2);
        fixture.send(&spans);
    }
    fixture.flush().await;
    let mut wrong = Vec::new();
    for (query, per_row_group) in [
        // The block's index rules these out.
        (r#"{ name =~ "no.*" }"#, 0),
        (r#"{ span.flavour =~ "no.*" }"#, 0),
        (r#"{ .flavour > "g" }"#, 0),
        (r#"{ resource.service.name =~ "no.*" }"#, 0),
        ("{ span.code >= 500 }", 0),
        ("{ span.code = 599 }", 0),
        (r#"{ .absent =~ ".+" }"#, 0),
        ("{ span.absent != nil }", 0),
        ("{ duration > 5s }", 0),
        // These need a column, or neighbouring ones.
        (r#"{ span.url =~ ".*nowhere.*" }"#, 1),
        ("{ span.code = 250 }", 1),
        ("{ duration = 1ns }", 1),
        ("{ status = ok }", 1),
        (r#"{ resource.service.name = "service-0" && duration = 1ns }"#, 1),
        ("{ status = ok } >> { kind = internal && status = ok }", 1),
    ] {
        fixture.close_blocks();
        store.take();
        let answer = fixture.search(query, TimeRange::ALWAYS).await;
        let (stats, (requests, bytes)) = (answer.stats, store.take());
        let row_groups = u64::from(stats.row_groups + stats.row_groups_skipped);
        assert_eq!(
            (answer.traces.len(), stats.blocks, row_groups),
            (0, 1, ROW_GROUPS),
            "{query}"
        );
        if requests != OPENING + per_row_group * ROW_GROUPS || bytes > stats.block_bytes / 3 {
            wrong.push(format!(
                "{query}: {requests} requests, {bytes} of {} bytes",
                stats.block_bytes
            ));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    let answer = fixture.search("{ status = ok }", TimeRange::ALWAYS).await;
    assert_eq!(answer.stats.inspected.traces, SPANS / 20);
}

/// The index has the range of an attribute's column, but not of its values in the overflow.
#[tokio::test(flavor = "multi_thread")]
async fn a_number_in_the_overflow_is_found_outside_the_range_of_its_column() {
    let mut fixture = Fixture::new();
    let mut spans: Vec<Span> = (0..400).map(random_span).collect();
    // A repeated key is stored in the overflow.
    spans[7].attributes.push(number("code", 900));
    fixture.send(&spans);
    let live = fixture.find("{ span.code > 800 }").await;
    fixture.flush().await;
    assert_eq!((live.len(), fixture.find("{ span.code > 800 }").await), (1, live));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_slowest_traces_are_sought_in_the_row_groups_with_the_longest() {
    let mut fixture = Fixture::new();
    // The newest block has the quickest traces.
    for block in 0..12 {
        let trace = |trace: u8| span(trace, 0, 0, block.into(), 200 - trace);
        fixture.send(&Vec::from_iter((10 * block..10 * (block + 1)).map(trace)));
        fixture.flush().await;
    }
    let answer = fixture.search("{ } with(slowest=true)", TimeRange::ALWAYS).await;
    let found = Vec::from_iter(answer.traces.iter().map(|trace| trace.trace_id));
    assert_eq!(found, Vec::from_iter((0..10).map(trace_id)));
    // One for each of the threads, which begin without a floor.
    assert!(answer.stats.row_groups <= 3, "{:?}", answer.stats);
}
