//! Tests clustered blocks: they hold every span, find every trace, and can be merged and rewritten again.

use std::sync::Arc;

use block::{
    Block, BlockSummary, Columns, Field, MemoryReader, MergeOptions, RangeReader, SectionLocation, TraceFilter,
};
use model::TraceId;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use parquet::file::metadata::ParquetMetaDataReader;
use proptest::prelude::*;

use crate::support::*;

fn flushed(spans: &[Owned]) -> Block {
    opened(&write(&[(&tenant("t"), &[&table(spans)])]))
}

/// Checks that the filter names exactly the row group of each trace.
fn opened((bytes, summary): &(Vec<u8>, BlockSummary)) -> Block {
    let block = open(bytes, summary, 0).unwrap();
    let filter = wait(block.filters(&SectionLocation::from(&summary.sections[0])))
        .unwrap()
        .of_traces();
    for group in 0..block.index().fences().len() {
        for trace in wait(block.trace_ids(group)).unwrap() {
            assert_eq!(filter.groups_of_trace(block.index(), &trace), group..group + 1);
            assert!(
                summary.sections[0]
                    .traces
                    .is_some_and(|(first, last)| (first..=last).contains(&trace))
            );
        }
    }
    block
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_clustered_merge_is_the_union(spans in owned_spans(100), rows in 1u32..6) {
        let expected = spans_of_table(&table(&spans));
        let inputs = Vec::from_iter(spans.chunks(30).chain([&spans[..0]]).map(flushed));
        let once = clustered(&inputs, rows);
        let with_copies = wait(block::merge(&[opened(&once), flushed(&spans)], Vec::new(), MergeOptions::default())).unwrap();
        let rewritten = wait(block::rewrite(&opened(&once), &|_| true, Vec::new())).unwrap();
        for (bytes, summary) in [once, with_copies, rewritten] {
            prop_assert_eq!(&spans_of_block(&bytes, &summary, 0).unwrap(), &expected);
        }
    }
}

#[test]
fn the_newest_version_is_written_only_on_request_or_from_such_a_block() {
    let version = |(bytes, summary): &(Vec<u8>, BlockSummary)| bytes[summary.sections[0].index.start as usize + 4];
    let versions_from = |block: Block| {
        let rewritten = wait(block::rewrite(&block, &|_| true, Vec::new())).unwrap();
        let merged = wait(block::merge(&[block], Vec::new(), MergeOptions::default())).unwrap();
        [version(&rewritten), version(&merged)]
    };
    let inputs = [flushed(&sample_spans(800))];
    assert_eq!(versions_from(inputs[0].clone()), [1, 1]);
    for (rows, is_clustered) in [(101, false), (100, true)] {
        let merged = clustered(&inputs, rows);
        assert_eq!(version(&merged), 3);
        assert_eq!(opened(&merged).index().is_clustered(), is_clustered);
        assert_eq!(versions_from(opened(&merged)), [3, 3]);
    }
}

#[test]
fn the_columns_of_a_metric_are_adjacent_and_the_footer_names_them() {
    let (bytes, summary) = clustered(&[flushed(&sample_spans(800))], 100);
    let block = open(&bytes, &summary, 0).unwrap();
    let range = |field: Field| block.ranges(0, Columns::Some(&[field.ordinal()])).unwrap().remove(0);
    let of_metric = [
        Field::Kind,
        Field::Duration,
        Field::StartSeconds,
        Field::Status,
        Field::Service,
    ]
    .map(range);
    assert!(of_metric.windows(2).all(|pair| pair[0].end == pair[1].start));

    let footer = ParquetMetaDataReader::new()
        .parse_and_finish(&bytes::Bytes::from(bytes))
        .unwrap();
    for field in Field::ALL {
        let mut chunks = footer.row_group(0).columns().iter();
        let named = chunks
            .find(|chunk| chunk.column_descr().name() == field.name())
            .unwrap();
        let (start, length) = named.byte_range();
        assert_eq!(start..start + length, range(field), "{field:?}");
    }
}

#[test]
fn a_rewrite_keeps_the_sample() {
    let sample_of = |block: &Block| {
        Vec::from_iter(
            block
                .index()
                .sample_groups()
                .flat_map(|group| wait(block.trace_ids(group)).unwrap()),
        )
    };
    let block = opened(&clustered(&[flushed(&sample_spans(12_800))], 1_000));
    let mut sample = sample_of(&block);
    assert!((8..40).contains(&sample.len()), "{}", sample.len());
    let erased = sample.remove(3);
    let rewritten = opened(&wait(block::rewrite(&block, &|trace| *trace != erased, Vec::new())).unwrap());
    assert_eq!(sample_of(&rewritten), sample);
    assert_eq!(wait(rewritten.trace(&sample[0])).unwrap()[0].len(), 10);
}

#[test]
fn long_values_of_one_service_are_decoded_in_parts() {
    let mut spans = sample_spans(8_000);
    for owned in &mut spans[..500] {
        owned.resource = 0;
        owned.span.events.push(Event {
            name: "x".repeat(20_000),
            ..Event::default()
        });
    }
    let block = opened(&clustered(&[flushed(&spans)], 1_000));
    let groups = block.index().fences().len();
    assert!(groups >= 16, "ten megabytes take ten parts: {groups}");
    assert_eq!(block.index().totals().spans, 8_000);
}

#[test]
fn pages_of_a_filter_locate_traces_as_the_whole_filter_does() {
    let (bytes, summary) = clustered(&[flushed(&sample_spans(40_000))], 4_000);
    let block = open(&bytes, &summary, 0).unwrap();
    let section = &summary.sections[0];
    let whole = wait(block.filters(&section.into())).unwrap().of_traces();
    let mut wanted = wait(block.trace_ids(3)).unwrap();
    let unwanted = wanted.pop().unwrap();
    wanted.extend((1..50).map(|byte| TraceId([byte; 16])));
    let read = |bytes: Vec<u8>| {
        let reader: Arc<dyn RangeReader> = Arc::new(MemoryReader::new(bytes.into()));
        wait(TraceFilter::read_for(
            &reader,
            "block",
            section.bloom.clone(),
            section.totals.traces,
            &wanted,
        ))
        .unwrap()
    };

    let partial = read(bytes.clone()).unwrap();
    for trace in &wanted {
        assert_eq!(
            partial.groups_of_trace(block.index(), trace),
            whole.groups_of_trace(block.index(), trace)
        );
    }
    assert_eq!(
        partial.groups_of_trace(block.index(), &unwanted),
        0..block.index().fences().len()
    );
    for at in section.bloom.clone().step_by(997) {
        let mut damaged = bytes.clone();
        damaged[at as usize] ^= 1;
        assert!(read(damaged).is_none(), "byte {at}");
    }
}
