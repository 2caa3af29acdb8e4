//! Tests that the repeated histories of agents are stored once and come back whole: flushed, merged and rewritten.

use crate::support::*;
use block::{Block, BlockSummary, Columns, MergeOptions, merge, rewrite};
use opentelemetry_proto::tonic::trace::v1::span::Event;
use proptest::prelude::*;
use prost::Message as _;
use test_spans::otlp::text;

/// Hex digits that no other seed shares.
fn noise(seed: usize, bytes: usize) -> String {
    let word = |at: usize| twox_hash::XxHash3_64::oneshot_with_seed(seed as u64, &at.to_le_bytes());
    Vec::from_iter((0..bytes / 16).map(|at| format!("{:016x}", word(at)))).concat()
}

/// One trace whose steps each have all messages so far, in one value and flattened. Also returns the distinct text.
fn run(steps: usize) -> (Vec<Owned>, String) {
    let (mut spans, mut history, mut flattened) = (sample_spans(steps), String::new(), Vec::new());
    for (step, Owned { span, .. }) in spans.iter_mut().enumerate() {
        let message = noise(step, 2_500);
        history += &message;
        flattened.push(text(&format!("llm.input_messages.{step}.message.content"), &message));
        (span.trace_id, span.parent_span_id, span.start_time_unix_nano) = (vec![1; 16], Vec::new(), 1 + step as u64);
        span.attributes.push(text("input.value", &history));
        span.attributes.extend(flattened.iter().cloned());
    }
    (spans, history)
}

fn flushed(spans: &[Owned]) -> Block {
    let (bytes, block) = write(&[(&tenant("t"), &[&table(spans)])]);
    open(&bytes, &block, 0).unwrap()
}

fn holds((bytes, block): &(Vec<u8>, BlockSummary), spans: &[Owned]) -> bool {
    spans_of_block(bytes, block, 0).unwrap() == spans_of_table(&table(spans))
}

#[test]
fn a_table_holds_a_history_once_and_a_resent_step_not_at_all() {
    let (spans, history) = run(100);
    let mut table = model::SpanTable::new();
    for (at, Owned { span, .. }) in spans.iter().chain(&spans).enumerate() {
        let row = table.append_distinct(0, 0, &span.encode_to_vec()).unwrap();
        assert_eq!(row.is_some(), at < spans.len());
    }
    let cost = (table.trace_size(0).bytes - table.repeated_bytes(0)) as usize;
    assert!((history.len()..4 * history.len()).contains(&cost), "{cost}");
    assert!(table.heap_bytes() < 3 * cost, "{}", table.heap_bytes());
}

#[test]
fn a_run_of_200_steps_takes_little_more_than_its_distinct_text() {
    let (spans, history) = run(200);
    let inputs = Vec::from_iter(spans.chunks(70).map(flushed));
    let merged = wait(merge(&inputs, Vec::new(), MergeOptions::default())).unwrap();
    assert!(holds(&merged, &spans));
    assert_eq!(merged.1.sections[0].row_groups, 0..1);
    let distinct = zstd::bulk::compress(history.as_bytes(), 3).unwrap().len();
    assert!(merged.0.len() <= 3 * distinct, "{} for {distinct}", merged.0.len());

    let group = wait(open(&merged.0, &merged.1, 0).unwrap().row_group(0, Columns::All)).unwrap();
    let decoded = group.all_spans().unwrap();
    assert!(decoded.view().llm_messages.unwrap().heap_bytes() < 8 * history.len());
}

#[test]
fn row_groups_are_bounded_by_the_expanded_messages() {
    let mut spans = sample_spans(40);
    let prompt = text("input.value", noise(0, 1 << 20));
    spans
        .iter_mut()
        .for_each(|one| one.span.attributes.push(prompt.clone()));
    assert!(
        flushed(&spans)
            .index()
            .fences()
            .iter()
            .map(|fence| fence.rows)
            .eq([30, 10])
    );
}

#[test]
fn a_merge_takes_fewer_rows_at_a_time_if_their_messages_are_distinct() {
    let mut spans = sample_spans(120);
    for (at, Owned { span, .. }) in spans.iter_mut().enumerate() {
        span.attributes.push(text("input.value", noise(at, 50_000)));
    }
    let merged = wait(merge(&[flushed(&spans)], Vec::new(), MergeOptions { batch_rows: 1 })).unwrap();
    assert!(holds(&merged, &spans));
    assert!(merged.1.sections[0].row_groups.len() > 2);
}

#[test]
fn a_page_that_compresses_enormously_stays_readable() {
    let (mut spans, long) = (sample_spans(40), "x".repeat(2 << 20));
    for (at, Owned { span, .. }) in spans.iter_mut().enumerate() {
        span.attributes = vec![text("body", format!("{at}{long}"))];
    }
    assert!(holds(&write(&[(&tenant("t"), &[&table(&spans)])]), &spans));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn messages_survive_among_other_fields(
        added in prop::collection::vec((0..3_000_usize, any::<[bool; 3]>(), attributes()), 2..40),
    ) {
        let mut spans = sample_spans(added.len());
        for (Owned { span, .. }, (bytes, [in_span, in_event, has_other], others)) in spans.iter_mut().zip(added) {
            let prompt = text("gen_ai.input.messages", noise(0, bytes));
            let event = |name: &str| Event { name: name.into(), attributes: vec![prompt.clone()], ..Event::default() };
            span.events.extend(in_event.then(|| event("gen_ai.choice")));
            span.events.extend(has_other.then(|| event("other")));
            span.attributes.extend(in_span.then_some(prompt).into_iter().chain(others));
        }
        let live = table(&spans);
        for (row, Owned { span, .. }) in (0..).zip(&spans) {
            let mut read = Vec::new();
            live.write_span(row, &mut read);
            prop_assert_eq!(normal(&read, b"", b""), normal(&span.encode_to_vec(), b"", b""));
        }
        let inputs = Vec::from_iter(spans.chunks(7).map(flushed));
        let merged = wait(merge(&inputs, Vec::new(), MergeOptions::default())).unwrap();
        let rewritten = wait(rewrite(&open(&merged.0, &merged.1, 0).unwrap(), &|_| true, Vec::new())).unwrap();
        prop_assert!(holds(&merged, &spans) && holds(&rewritten, &spans));
        prop_assert!(holds(&clustered(&inputs, 1), &spans));
    }
}
