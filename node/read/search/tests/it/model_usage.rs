//! Tests tokens and costs from summaries: they equal those of a scan, and name the same models as lacking a price.

use std::sync::Arc;

use opentelemetry_proto::tonic::trace::v1::Span;
use proptest::prelude::*;
use query::metrics::Intervals;
use query::view::View;

use crate::fixture::{Fixture, NOW, SECOND, metrics_plan, span, text};
use crate::stand_ins::DAY;

const MINUTE: u64 = 60 * SECOND;
/// A time whose compaction window is closed.
const THEN: u64 = (NOW / DAY - 8) * DAY + 600 * MINUTE;

fn any_step() -> impl Strategy<Value = Span> {
    let tokens = prop::array::uniform4(prop::option::weighted(0.7, 0..9_000_u32));
    let step = (
        1..u128::MAX,
        0..90_u64,
        0..6_u8,
        "chat|chat|invoke_agent",
        "[abc]?",
        tokens,
    );
    step.prop_map(|(trace, minutes, flavour, kind, model, tokens)| {
        let counts = [
            "input_tokens",
            "output_tokens",
            "cache_read.input_tokens",
            "cache_write.input_tokens",
        ]
        .into_iter()
        .zip(tokens);
        let counts = counts.filter_map(|(key, count)| Some(text(&format!("gen_ai.usage.{key}"), count?.to_string())));
        let mut step = span(0, 0, 0, 0, flavour);
        step.attributes
            .extend(counts.chain([text("gen_ai.operation.name", kind), text("gen_ai.request.model", model)]));
        Span {
            trace_id: trace.to_be_bytes().to_vec(),
            start_time_unix_nano: THEN - minutes * MINUTE,
            end_time_unix_nano: THEN - minutes * MINUTE + 1,
            ..step
        }
    })
}

const QUERIES: [&str; 7] = [
    "{ } | sum_over_time(llm:inputTokens) by (resource.service.name, llm:model)",
    "{ status != error } | avg_over_time(llm:cachedTokens)",
    "{ llm:model != nil } | rate() by (status)",
    r#"{ llm:model != "a" && resource.service.name =~ ".*-1" } | count_over_time()"#,
    "{ } | sum_over_time(llm:cost) by (llm:model)",
    r#"{ llm:model =~ "a|b" } | sum_over_time(llm:cost)"#,
    "{ } | avg_over_time(llm:cacheWriteTokens)",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(30))]

    #[test]
    fn summaries_give_the_tokens_and_costs_of_a_scan(
        batches in prop::collection::vec((prop::collection::vec(any_step(), 1..30), 0..4), 1..5),
        minutes in 1..100_u64,
    ) {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let (mut fixture, start) = (Fixture::new(), THEN - minutes * MINUTE);
            let (mut wrappers, mut sent) = (Vec::new(), 0);
            for (mut spans, then) in batches {
                // Each call gets a second span around it, in another service, in its own batch or in the next.
                spans.iter_mut().for_each(|span| span.parent_span_id = vec![7; 8]);
                let around = |span: &Span| Span { span_id: vec![7; 8], parent_span_id: Vec::new(), kind: span.kind ^ 1, ..span.clone() };
                wrappers.extend(spans.iter().map(around));
                let is_whole = sent == 0;
                sent += spans.len();
                spans.extend(wrappers.drain(..wrappers.len() - spans.len() / 2));
                fixture.send(&spans);
                if then > 0 {
                    fixture.flush().await;
                }
                if then > 1 {
                    fixture.merge().await;
                }
                for intervals in [Intervals::range(start, THEN, 10 * MINUTE), Intervals::instant(start, THEN)].map(Result::unwrap) {
                    for query in QUERIES {
                        let text = format!(r#"{query} with(exemplars=false, price="a 2.5 10 1.25 write=3", price="b 0.15 {then} 0")"#);
                        let plan = metrics_plan(&text, intervals).into_long_range();
                        let (summed, stats) = fixture.summarised(&plan).await.unwrap();
                        let (scanned, answer) = fixture.measure(&text, plan.at_whole_cells().unwrap().intervals()).await;
                        let [summed, scanned] = [summed, scanned].map(|set| format!("{set:.9?}"));
                        assert_eq!(summed, scanned, "{query}");
                        assert!(query == QUERIES[4] || stats.missing.is_empty(), "{query}");
                        assert_eq!(stats.missing, answer.stats.missing, "{query}");
                        assert!(stats.row_groups == 0 || intervals.is_instant() || !is_whole, "{query}");
                    }
                }
            }
        });
    }
}

#[test]
fn summaries_do_not_answer_for_a_view_that_hides_what_they_count() {
    let plan = metrics_plan(QUERIES[0], Intervals::instant(THEN, NOW).unwrap());
    for (hidden, is_answered) in [("user.email", true), ("gen_ai.usage.*", false), ("ai.model.id", false)] {
        let view = Arc::new(View::new(vec![("{ }".to_owned(), vec![hidden.to_owned()])]).unwrap());
        assert_eq!(
            plan.within(&view).summary_pipelines().is_some(),
            is_answered,
            "{hidden}"
        );
    }
}
