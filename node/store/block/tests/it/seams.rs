//! Tests that a merge with a seam divides the traces, and leaves nothing of a trace in the block that does not get it.

use std::sync::Arc;

use block::summary::{Detail, Grain, StoredSummary};
use block::{Block, MemoryReader, MergeOptions, RangeReader, SeparatedSeam, Separation, merge_separating};
use model::TraceId;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use proptest::prelude::*;

use crate::support::*;

fn trace_of(owned: &Owned) -> TraceId {
    TraceId(owned.span.trace_id.clone().try_into().unwrap())
}

/// Merges two blocks with half of the spans each.
fn separated(spans: &[Owned], mut traces: Vec<TraceId>, from_unix_nanos: u64) -> [SeparatedSeam<Vec<u8>>; 2] {
    let (first, second) = spans.split_at(spans.len() / 2);
    let inputs = [first, second].map(|spans| {
        let (bytes, block) = write(&[(&tenant("t"), &[&table(spans)])]);
        open(&bytes, &block, 0).unwrap()
    });
    traces.sort_unstable();
    let (separation, options) = (
        Separation {
            traces,
            from_unix_nanos,
        },
        MergeOptions { batch_rows: 1 },
    );
    wait(merge_separating(
        &inputs,
        || Ok([Vec::new(), Vec::new()]),
        &separation,
        options,
    ))
    .unwrap()
}

fn opened(result: &SeparatedSeam<Vec<u8>>) -> Block {
    open(&result.sink, &result.summary, 0).unwrap()
}

fn assert_divided(spans: &[Owned], [main, seam]: &[SeparatedSeam<Vec<u8>>; 2]) {
    let (moved, others): (Vec<_>, Vec<_>) = spans
        .iter()
        .cloned()
        .partition(|span| seam.traces.contains(&trace_of(span)));
    for (result, spans) in [(main, others), (seam, moved)] {
        let mut expected = spans_of_table(&table(&spans));
        expected.dedup();
        assert!(spans_of_block(&result.sink, &result.summary, 0).unwrap() == expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn each_trace_is_in_one_result(spans in owned_spans(60), shared in 0usize..8) {
        let traces: Vec<_> = spans.iter().take(shared).map(trace_of).collect();
        let results = separated(&spans, traces.clone(), 0);
        assert_divided(&spans, &results);
        prop_assert!(traces.iter().all(|trace| results[0].traces.contains(trace) != results[1].traces.contains(trace)));
    }
}

#[test]
fn a_seam_is_filled_from_many_batches() {
    let spans = sample_spans(40_000);
    let results = separated(&spans, spans.iter().step_by(30).map(trace_of).collect(), 0);
    assert_eq!(results[1].traces.len(), 1_334);
    assert_divided(&spans, &results);
}

#[test]
fn the_main_blocks_index_has_nothing_of_a_moved_trace() {
    let mut spans = sample_spans(100);
    let text = |key: &str| KeyValue {
        key: key.into(),
        value: Some(AnyValue {
            value: Some(any_value::Value::StringValue("secret".into())),
        }),
        ..Default::default()
    };
    spans[19].span.attributes = vec![text("http.method"), text("secret")];
    spans[19].span.events[0].attributes = vec![text("secret")];
    spans[19].scope = 1;
    let traces_of_secret = |result: SeparatedSeam<Vec<u8>>| {
        let block = opened(&result);
        let (index, is_secret) = (block.index(), |text: &[u8]| text == b"secret");
        [
            index.attribute_columns().any(|column| is_secret(&column.key)),
            index.known_span_keys().into_iter().any(is_secret),
            index
                .attribute_stats()
                .iter()
                .flat_map(|entry| entry.listed.iter().flatten())
                .any(|value| is_secret(value)),
            index.event_keys().unwrap().iter().any(|key| is_secret(key)),
            index.owners().scopes.view().len() > 1,
        ]
    };
    assert_eq!(
        separated(&spans, vec![trace_of(&spans[19])], 0).map(traces_of_secret),
        [[false; 5], [true; 5]]
    );
}

#[test]
fn old_traces_stay() {
    let spans = sample_spans(100);
    let shared = [10, 20, 30].map(|at| trace_of(&spans[at])).to_vec();
    let [main, _] = separated(&spans, shared.clone(), spans[11].span.start_time_unix_nano);
    assert_eq!(main.traces, [shared[0]].into());
}

#[test]
fn a_model_call_counts_in_the_block_that_gets_its_trace() {
    let mut spans = sample_spans(100);
    for (at, model) in [(10, "stays"), (20, "moves")] {
        spans[at].span.attributes = vec![KeyValue {
            key: "gen_ai.request.model".to_owned(),
            value: Some(AnyValue {
                value: Some(any_value::Value::StringValue(model.to_owned())),
            }),
            ..KeyValue::default()
        }];
    }
    let models = separated(&spans, vec![trace_of(&spans[20])], 0).map(|result| {
        let reader: Arc<dyn RangeReader> = Arc::new(MemoryReader::new(result.sink.into()));
        let (object, end) = ("block".into(), result.summary.sections[0].index.start);
        let stored = StoredSummary::read(&reader, &object, end, Grain::FiveMinutes, Detail::Counts);
        let stored = wait(stored).unwrap().unwrap();
        let (_, usage, _) = stored.decode_with_caveats(&tenant("t")).unwrap();
        Vec::from_iter(usage.unwrap().0.into_keys().map(|(_, model, _)| model.to_string()))
    });
    assert_eq!(models, [["stays"], ["moves"]]);
}
