//! Tests server spans that share their client's id: they are its children in new blocks, are detected in earlier
//! blocks, and are reordered by a merge.

use std::sync::Arc;

use crate::support::*;
use block::{Block, Columns, MemoryReader, MergeOptions, RowGroup, SectionLocation, merge};
use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::Span;

/// Trace, id, parent, start, kind.
type TestSpan = (u8, u8, u8, u64, i32);

fn blocks_of(spans: &[TestSpan]) -> Block {
    let id = |n: u8| vec![0, 0, 0, 0, 0, 0, 0, n];
    let spans: Vec<Owned> = spans
        .iter()
        .map(|(trace, span, parent, start, kind)| Owned {
            span: Span {
                trace_id: vec![*trace; 16],
                span_id: id(*span),
                parent_span_id: if *parent == 0 { Vec::new() } else { id(*parent) },
                kind: *kind,
                start_time_unix_nano: *start,
                end_time_unix_nano: *start,
                ..Span::default()
            },
            resource: 2,
            scope: 2,
        })
        .collect();
    let (bytes, block) = write(&[(&tenant("t"), &[&table(&spans)])]);
    open(&bytes, &block, 0).unwrap()
}

fn frozen(section: usize) -> Block {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/v1");
    let bytes = Bytes::from(std::fs::read(folder.join("shared-ids.block")).unwrap());
    let text = std::fs::read_to_string(folder.join("shared-ids.txt")).unwrap();
    let mut words = text.lines().nth(section).unwrap().split(' ');
    let owner = tenant(words.next().unwrap());
    let mut number = || words.next().unwrap().parse::<u64>().unwrap();
    let location = SectionLocation {
        index: number()..number(),
        bloom: number()..number(),
    };
    wait(Block::open(
        Arc::new(MemoryReader::new(bytes)),
        "old",
        &location,
        &owner,
    ))
    .unwrap()
}

fn row_group(block: &Block) -> RowGroup {
    wait(block.row_group(0, Columns::All)).unwrap()
}

/// Formats each row as `id<parent id:distance`.
fn shape(rows: &RowGroup) -> String {
    let (_, distances) = rows.structure().unwrap();
    let spans = rows.all_spans().unwrap();
    let view = spans.view();
    let ids = view.span_id.iter().zip(view.parent_span_id).zip(distances);
    let shown: Vec<String> = ids
        .map(|((id, parent), distance)| format!("{}<{}:{distance}", id[7], parent[7]))
        .collect();
    shown.join(" ")
}

#[test]
fn a_server_span_is_a_child_of_its_client_and_keeps_its_parent_id() {
    let block = blocks_of(&[(1, 3, 2, 30, 3), (1, 1, 0, 10, 2), (1, 2, 1, 25, 2), (1, 2, 1, 20, 3)]);
    assert_eq!(shape(&row_group(&block)), "1<0:0 2<1:1 2<1:1 3<2:1");
    assert!(block.index().servers_stand_below_clients());
    // Neither span has a parent id, and the server's clock is behind.
    let block = blocks_of(&[(1, 2, 0, 20, 3), (1, 2, 0, 15, 2), (1, 3, 2, 16, 3)]);
    assert_eq!(shape(&row_group(&block)), "2<0:0 2<0:1 3<2:1");
}

#[test]
fn pairs_are_found_in_earlier_blocks_and_merged_into_order() {
    let old = frozen(0);
    assert!(!old.index().servers_stand_below_clients());
    let rows = row_group(&old);
    let (traces, _) = rows.traces().unwrap();
    let (descendants, distances) = rows.structure().unwrap();
    assert!(rows.may_share_ids(&traces, &descendants, &distances).unwrap() && rows.shares_ids(&traces).unwrap());
    let spans = rows.all_spans().unwrap();
    assert_eq!(rows.parent_ids().unwrap(), spans.view().parent_span_id);

    let merged = wait(merge(std::slice::from_ref(&old), Vec::new(), MergeOptions::default())).unwrap();
    let merged = open(&merged.0, &merged.1, 0).unwrap();
    assert_eq!(
        shape(&row_group(&merged)),
        [
            "1<0:0 2<1:1 2<1:1 3<2:1",
            "2<0:0 2<0:1 3<2:1",
            "1<0:0 2<1:1 2<0:1 3<2:1",
            "1<0:0 2<1:1 3<2:1 4<3:1",
        ]
        .join(" ")
    );
    assert!(merged.index().servers_stand_below_clients());
    let spans_of = |block: &Block| {
        let mut spans = spans_of_rows(&row_group(block).all_spans().unwrap());
        spans.sort();
        spans
    };
    assert_eq!(spans_of(&merged), spans_of(&old));
}

#[test]
fn ordinary_traces_of_earlier_blocks_need_no_read_of_span_ids() {
    let rows = row_group(&frozen(1));
    let (traces, _) = rows.traces().unwrap();
    let (descendants, distances) = rows.structure().unwrap();
    assert!(!rows.may_share_ids(&traces, &descendants, &distances).unwrap());
    assert!(!rows.shares_ids(&traces).unwrap());
}
