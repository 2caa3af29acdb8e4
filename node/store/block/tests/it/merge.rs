//! Tests that a merged block holds each span of its inputs once, with every trace in one piece.

use std::sync::Arc;

use crate::support::*;
use block::trace_index::{TraceIndex, TraceIndexWriter};
use block::{Block, BlockSummary, Columns, MemoryReader, MergeOptions, merge};
use bytes::Bytes;
use model::{SpanTable, TraceId};
use proptest::prelude::*;

fn merged(blocks: &[(Vec<u8>, BlockSummary)], batch_rows: u32) -> (Vec<u8>, BlockSummary) {
    let inputs: Vec<Block> = blocks
        .iter()
        .map(|(bytes, block)| open(bytes, block, 0).unwrap())
        .collect();
    wait(merge(&inputs, Vec::new(), MergeOptions { batch_rows })).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn a_merge_is_the_union(
        spans in owned_spans(100),
        places in proptest::collection::vec(any::<usize>(), 100),
        inputs in 1usize..5,
        batch_rows in 1u32..60,
    ) {
        let tenant = tenant("t");
        // The inputs share one draw: separate ones could hold copies of a span, which a merge folds.
        let mut parts = vec![Vec::new(); inputs];
        for (span, place) in spans.into_iter().zip(places) {
            parts[place % inputs].push(span);
        }
        let tables: Vec<SpanTable> = parts.iter().map(|spans| table(spans)).collect();
        let blocks: Vec<_> = tables.iter().map(|t| write(&[(&tenant, &[t])])).collect();
        let mut expected: Vec<Vec<u8>> = tables.iter().flat_map(spans_of_table).collect();
        expected.sort();
        expected.dedup();
        let (bytes, block) = merged(&blocks, batch_rows);
        prop_assert_eq!(spans_of_block(&bytes, &block, 0).unwrap(), expected.clone());
        prop_assert_eq!(block.sections[0].totals.spans, expected.len() as u64);
        // Merging the block with a copy of itself only drops the duplicates.
        let twice = [(bytes.clone(), block.clone()), (bytes, block)];
        let (bytes, block) = merged(&twice, batch_rows);
        prop_assert_eq!(spans_of_block(&bytes, &block, 0).unwrap(), expected);
    }
}

#[test]
fn batches_do_not_leave_small_row_groups() {
    let tenant = tenant("t");
    let spans = sample_spans(6_000);
    let tables: Vec<SpanTable> = spans.chunks(1_000).map(table).collect();
    let blocks: Vec<_> = tables.iter().map(|t| write(&[(&tenant, &[t])])).collect();
    let (bytes, block) = merged(&blocks, 1);
    let opened = open(&bytes, &block, 0).unwrap();
    assert_eq!(block.sections[0].totals.spans, 6_000);
    assert_eq!(block.sections[0].totals.traces, 600);
    assert_eq!(opened.index().fences().len(), 1, "six small inputs fit one row group");
    let trace = TraceId(spans[4_321].span.trace_id.clone().try_into().unwrap());
    assert_eq!(wait(opened.trace(&trace)).unwrap()[0].len(), 10);
}

/// A scan takes a request for each row group, so their number is the cost of a cold query.
#[test]
fn row_groups_are_full_although_those_of_the_inputs_end_at_different_traces() {
    let tenant = tenant("t");
    let spans = sample_spans(240_000);
    // Each input has traces from the whole range of ids, and its first row group ends at another one.
    let input_of = |trace: usize| usize::from(trace % 24 >= 9) + usize::from(trace % 24 >= 17);
    let input = |number: usize| {
        let traces = spans
            .chunks(10)
            .enumerate()
            .filter(|(trace, _)| input_of(*trace) == number);
        let own: Vec<_> = traces.flat_map(|(_, spans)| spans).cloned().collect();
        write(&[(&tenant, &[&table(&own)])])
    };
    let (bytes, block) = merged(&[0, 1, 2].map(input), MergeOptions::default().batch_rows);
    let opened = open(&bytes, &block, 0).unwrap();
    let sizes: Vec<u32> = opened.index().fences().iter().map(|fence| fence.rows).collect();
    assert_eq!((sizes.len(), sizes.iter().sum::<u32>()), (2, 240_000), "{sizes:?}");
}

#[test]
fn rows_deferred_to_the_next_batch_are_not_lost() {
    let tenant = tenant("t");
    let rows = block::format::MERGED_ROW_GROUP_ROWS;
    let spans = sample_spans(2 * rows as usize + 20_000);
    let tables: Vec<SpanTable> = spans.chunks(60_000).map(table).collect();
    let blocks: Vec<_> = tables.iter().map(|t| write(&[(&tenant, &[t])])).collect();
    let (bytes, block) = merged(&blocks, 2 * rows);
    assert_eq!(block.sections[0].totals.spans as usize, spans.len());
    let opened = open(&bytes, &block, 0).unwrap();
    let sizes: Vec<u32> = opened.index().fences().iter().map(|f| f.rows).collect();
    // Traces of ten spans do not fill a row group exactly, so each batch has a few extra rows, which start the next
    // batch.
    assert!(
        sizes.iter().rev().skip(1).all(|n| *n > rows - 10 && *n <= rows),
        "{sizes:?}"
    );
    let mut seen: Vec<[u8; 8]> = Vec::new();
    for group in 0..sizes.len() {
        seen.extend(
            wait(opened.row_group(group, Columns::All))
                .unwrap()
                .all_spans()
                .unwrap()
                .view()
                .span_id,
        );
    }
    seen.sort_unstable();
    let mut expected: Vec<[u8; 8]> = spans
        .iter()
        .map(|s| s.span.span_id.clone().try_into().unwrap())
        .collect();
    expected.sort_unstable();
    assert_eq!(seen, expected);
}

#[test]
fn pieces_of_a_trace_are_joined() {
    let tenant = tenant("t");
    let spans = sample_spans(10);
    // The children are in the first block, and their root in a later one.
    let (late, early) = spans.split_at(1);
    let blocks = [
        write(&[(&tenant, &[&table(early)])]),
        write(&[(&tenant, &[&table(late)])]),
    ];
    let before = wait(open(&blocks[0].0, &blocks[0].1, 0).unwrap().row_group(0, Columns::All)).unwrap();
    assert_eq!(
        before.structure().unwrap().1.iter().filter(|up| **up == 0).count(),
        2,
        "two orphans without their root"
    );
    let (bytes, block) = merged(&blocks, 1_000);
    let after = wait(open(&bytes, &block, 0).unwrap().row_group(0, Columns::All)).unwrap();
    let (desc, up) = after.structure().unwrap();
    assert_eq!((desc[0], up[0]), (9, 0));
    assert!(up[1..].iter().all(|up| *up > 0));
}

#[test]
fn a_overflow_attribute_gets_a_column_if_it_is_frequent_in_the_merged_block() {
    use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
    let tenant = tenant("t");
    let mut spans = sample_spans(1_000);
    let text = |v: &str| {
        Some(AnyValue {
            value: Some(Value::StringValue(v.into())),
        })
    };
    // The key is in 2 of the first block's 1,000 spans (overflow), and in all spans of the second (column).
    for i in [10, 20] {
        spans[i].span.attributes.push(KeyValue {
            key: "k".into(),
            value: text("rare"),
            ..Default::default()
        });
    }
    let mut more = sample_spans(1_500).split_off(1_000);
    for owned in &mut more {
        owned.span.attributes.push(KeyValue {
            key: "k".into(),
            value: text("often"),
            ..Default::default()
        });
    }
    let blocks = [
        write(&[(&tenant, &[&table(&spans)])]),
        write(&[(&tenant, &[&table(&more)])]),
    ];
    let key = block::AttributeKey::new(b"k", model::ValueType::String);
    let first = open(&blocks[0].0, &blocks[0].1, 0).unwrap();
    assert!(first.index().attribute_column(&key).is_none() && first.index().overflow_may_hold(0, &key));
    let group = wait(first.row_group(0, Columns::All)).unwrap();
    assert_eq!(group.attribute(b"k").unwrap()[0].view().values.len(), 2);

    let (bytes, block) = merged(&blocks, 4_000);
    let opened = open(&bytes, &block, 0).unwrap();
    assert!(opened.index().attribute_column(&key).is_some() && !opened.index().overflow_may_hold(0, &key));
    let group = wait(opened.row_group(0, Columns::All)).unwrap();
    let columns = group.attribute(b"k").unwrap();
    assert_eq!(columns.iter().map(|c| c.view().values.len()).sum::<usize>(), 502);
    let mut expected: Vec<Vec<u8>> = spans_of_table(&table(&spans));
    expected.extend(spans_of_table(&table(&more)));
    expected.sort();
    assert_eq!(spans_of_block(&bytes, &block, 0).unwrap(), expected);
    let listed = opened.index().catalogue_entry(&key).unwrap().1.listed.clone().unwrap();
    assert_eq!(listed, [b"often"[..].into(), b"rare"[..].into()]);
}

#[test]
fn inputs_are_bounded_and_of_one_tenant() {
    let (alice, bob) = (tenant("alice"), tenant("bob"));
    let empty = SpanTable::new();
    let (bytes, block) = write(&[(&alice, &[&empty]), (&bob, &[&empty])]);
    let (a, b) = (open(&bytes, &block, 0).unwrap(), open(&bytes, &block, 1).unwrap());
    let mixed = wait(merge(&[a.clone(), b], Vec::new(), MergeOptions::default()));
    assert!(matches!(mixed, Err(block::Error::WrongTenant { .. })));
    let ok = vec![a.clone(); block::MERGE_INPUTS_MAX];
    assert!(wait(merge(&ok, Vec::new(), MergeOptions::default())).is_ok());
    let many = vec![a; block::MERGE_INPUTS_MAX + 1];
    let refused = wait(merge(&many, Vec::new(), MergeOptions::default())).unwrap_err();
    assert_eq!(refused.kind(), block::Kind::Rejected);
}

#[test]
fn the_trace_index_finds_every_trace_of_every_block() {
    let tenant = tenant("t");
    let spans = sample_spans(3_000);
    let tables: Vec<SpanTable> = spans.chunks(755).map(table).collect();
    let blocks: Vec<_> = tables.iter().map(|t| write(&[(&tenant, &[t])])).collect();
    let opened: Vec<Block> = blocks
        .iter()
        .map(|(bytes, block)| open(bytes, block, 0).unwrap())
        .collect();
    let mut writer = TraceIndexWriter::new(&tenant);
    for (block, (_, summary)) in opened.iter().zip(&blocks) {
        wait(writer.add(block, &(&summary.sections[0]).into())).unwrap();
    }
    let (bytes, directory) = writer.finish().unwrap();
    let range = directory..bytes.len() as u64;
    let reader = Arc::new(MemoryReader::new(Bytes::from(bytes)));
    let index = wait(TraceIndex::open(reader, "tindex", range, &tenant)).unwrap();
    assert_eq!(index.blocks().len(), 4);
    for chunk in spans.chunks(10) {
        let trace = TraceId(chunk[0].span.trace_id.clone().try_into().unwrap());
        let places = wait(index.find(&trace)).unwrap();
        let mut count = 0;
        for place in places {
            let block = &opened[place.block as usize];
            let group = wait(block.row_group(place.row_group as usize, Columns::All)).unwrap();
            count += group.trace_rows(&trace).unwrap().map_or(0, |rows| rows.len());
        }
        assert_eq!(count, 10, "a trace cut over two blocks is found in both");
    }
    assert!(wait(index.find(&TraceId([7; 16]))).unwrap().is_empty());
}
