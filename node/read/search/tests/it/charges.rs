//! Tests the bytes that a query is charged: the same however warm the caches are, and fewer by pruning and sampling.

use std::sync::Arc;

use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use query::metrics::Intervals;
use query::source::TimeRange;
use query::view::View;

use crate::fixture::{Fixture, NOW, SECOND, span, text};

/// One block. `code` is 200, 404 or 503 as text; the rare attributes have no columns of their own.
async fn stored() -> Fixture {
    let spans = (0..2_000_usize).map(|number| {
        let mut span: Span = span((number / 10) as u8, (number % 10) as u8, 0, 0, number as u8);
        span.attributes
            .push(text("code", ["200", "404", "503"][number % 3].to_owned()));
        span.attributes
            .push(text(&format!("rare{}", number % 500), number.to_string()));
        span
    });
    let mut fixture = Fixture::new();
    fixture.send(&spans.collect::<Vec<_>>());
    fixture.flush().await;
    fixture
}

fn minute() -> Intervals {
    Intervals::instant(NOW - SECOND, NOW + 60 * SECOND).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_is_charged_the_same_cold_and_cached() {
    let queries = [
        "{ } | rate() by (span.rare1, span.rare2, span.rare3)",
        "{ .rare1 != nil || .rare2 != nil || .rare3 != nil } | rate()",
        "{ duration > 100ms } | quantile_over_time(duration, .5)",
        "{ duration > 100ms } | rate()",
        "{ span.code = 1 || name = \"op-1\" && kind = client } | rate() by (resource.service.name)",
        "{ } | compare({ status = error })",
    ];
    let shared = stored().await;
    for query in queries {
        let fresh = stored().await;
        let mut charges = Vec::new();
        for fixture in [&fresh, &fresh, &shared, &shared] {
            charges.push(fixture.measure(query, minute()).await.1.stats.bytes);
        }
        assert!(charges[0] > 0);
        assert_eq!(charges, [charges[0]; 4], "{query}");
    }
    for query in [
        "{ .rare7 != nil } | select(span.rare8, span.code)",
        "{ duration > 9ms } >> { }",
    ] {
        let fresh = stored().await;
        let cold = fresh.search(query, TimeRange::ALWAYS).await.stats.bytes;
        assert_eq!(
            fresh.search(query, TimeRange::ALWAYS).await.stats.bytes,
            cold,
            "{query}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_in_text_are_compared_by_value_and_still_prune() {
    let fixture = stored().await;
    for (condition, spans) in [
        (">= 500", 666),
        ("= 503", 666),
        ("!= 200", 1_333),
        ("= 500", 0),
        ("> 503", 0),
    ] {
        let query = format!("{{ span.code {condition} }} | count_over_time()");
        let (set, answer) = fixture.measure(&query, minute()).await;
        let counted: f64 = set.series.iter().map(|series| series.samples[0].1).sum();
        assert_eq!(
            (counted as u32, answer.stats.row_groups),
            (spans, spans.min(1)),
            "{query}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pattern_on_any_attribute_finds_and_costs_the_same_after_earlier_ones() {
    let shared = stored().await;
    for (pattern, is_there) in [
        (".*nope.*", false),
        (".*1999.*", true),
        ("op-1", true),
        ("503", true),
        (".*none.*", false),
    ] {
        let query = format!(r#"{{ .* =~ "{pattern}" }} | count_over_time()"#);
        let (found, warm) = shared.measure(&query, minute()).await;
        let (expected, cold) = stored().await.measure(&query, minute()).await;
        assert_eq!((&found, warm.stats.bytes), (&expected, cold.stats.bytes), "{query}");
        let counted: f64 = found.series.iter().map(|series| series.samples[0].1).sum();
        assert_eq!(counted > 0.0, is_there, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_block_gives_exemplars_without_reading_every_span_id() {
    const SPANS: u64 = 9 * block::format::ROW_GROUP_ROWS as u64;
    let random = |number: u64| twox_hash::XxHash3_128::oneshot(&number.to_le_bytes()).to_be_bytes();
    let mut fixture = Fixture::new();
    for first in (0..SPANS).step_by(8_192) {
        fixture.send(&Vec::from_iter((first..first + 8_192).map(|number| Span {
            trace_id: random(number / 32).to_vec(),
            span_id: random(number)[..8].to_vec(),
            name: if number % 100_032 == 0 { "rare" } else { "usual" }.to_owned(),
            attributes: Vec::new(),
            ..span(0, 0, 0, number / 32 % 50, 1)
        })));
    }
    fixture.flush().await;
    let steps = Intervals::range(NOW - SECOND, NOW + 60 * SECOND, SECOND).unwrap();
    for (filter, bytes_per_span_max) in [("", 4), ("name = \"usual\"", 5), ("name = \"rare\"", 12)] {
        let (found, answer) = fixture.measure(&format!("{{ {filter} }} | rate()"), steps).await;
        assert_eq!(found.series[0].exemplars.len(), 5, "{filter}");
        assert!(
            answer.stats.bytes < SPANS * bytes_per_span_max,
            "{filter}: {:?}",
            answer.stats
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_of_few_spans_answers_as_a_store_of_only_those_and_reads_no_span_ids() {
    const SPANS: u64 = 3 * block::PAGE_ROWS as u64;
    let random = |number: u64| twox_hash::XxHash3_128::oneshot(&number.to_le_bytes()).to_be_bytes();
    let event = |number: u64| Event {
        name: format!("event-{}", number % 5),
        ..Event::default()
    };
    let mut spans = Vec::from_iter((0..SPANS).map(|number| Span {
        trace_id: random(number / 64).to_vec(),
        span_id: random(number)[..8].to_vec(),
        kind: i32::from(number % 64 < 3),
        name: format!("name-{}", number % 47),
        attributes: vec![text("order", format!("order-{number}-x"))],
        events: vec![event(number), event(number / 64)],
        ..span(0, 0, 0, number % 50, 1)
    }));
    let mut shared = Fixture::new();
    shared.send(&spans);
    shared.flush().await;
    let own_spans = r#"{ resource.service.name = "service-1" }"#;
    shared.view = Some(Arc::new(View::new(vec![(own_spans.to_owned(), Vec::new())]).unwrap()));
    spans.retain(|span| span.kind == 1);
    let mut alone = Fixture::new();
    alone.send(&spans);
    alone.flush().await;

    let steps = Intervals::range(NOW - 10 * SECOND, NOW + 60 * SECOND, 10 * SECOND).unwrap();
    for query in [
        "{ } | max_over_time(duration)",
        r#"{ event:name = "event-1" } | rate() by (name)"#,
        r#"{ name = "name-1" && .* =~ ".*0-x.*" } | rate() by (span.order)"#,
    ] {
        let (wanted, _) = alone.measure(query, steps).await;
        assert!(
            wanted.series.iter().any(|series| !series.exemplars.is_empty()),
            "{query}"
        );
        let (found, answer) = shared.measure(query, steps).await;
        assert_eq!(found, wanted, "{query}");
        assert!(
            query.contains(".*") || answer.stats.bytes < 8 * SPANS,
            "{query}: {:?}",
            answer.stats
        );
    }
}
