//! Tests that flushes and jobs stay within the job budget of a pod of 2 GiB if values are long and compress well. A separate test
//! binary, because it replaces the global allocator.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[path = "../../../server/tests/memory/allocator.rs"]
#[expect(dead_code, reason = "the tests of queries use the rest")]
mod allocator;

use std::sync::Arc;

use block::word_index::{CoveredBlock, WordIndexWriter};
use block::{
    Block, BlockStats, BlockWriter, Clustering, Columns, MemoryReader, Merge, MergeOptions, Schema, Separation,
};
use futures::executor::block_on;
use model::{BlockId, SpanTable, TenantId, TraceId};
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::{Span, span};
use prost::Message as _;

const BUDGET_BYTES: usize = 128 << 20;
/// What a node derives from that budget.
const BATCH_ROWS: u32 = 83_886;
const BLOCKS: u32 = 3;
/// A block has 64 MB of values.
const SPANS: u32 = 8_000;

#[derive(Debug, Clone, Copy)]
enum Place {
    Statement,
    /// Each value occurs several times.
    Repeated,
    Event,
}

fn trace_id(number: u32) -> TraceId {
    TraceId(
        u128::from(number + 1)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
            .to_be_bytes(),
    )
}

fn table(place: Place, block: u32) -> SpanTable {
    let columns =
        Vec::from_iter((0..800_u32).map(|at| format!("t.{:06x}", at.wrapping_mul(2_654_435_761) >> 8))).join(", ");
    let text = |key: &str, value: String| KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue {
            value: Some(any_value::Value::StringValue(value)),
        }),
        ..KeyValue::default()
    };
    let mut table = SpanTable::new();
    let (resource, scope) = (table.intern_resource(None, &[]), table.intern_scope(None, &[]));
    for number in block * SPANS..(block + 1) * SPANS {
        let long = |key, number: u32| text(key, format!("SELECT {columns} FROM t WHERE id = {number}"));
        let mut span = Span {
            trace_id: trace_id(number).0.into(),
            span_id: vec![1; 8],
            name: "query".to_owned(),
            kind: span::SpanKind::Client.into(),
            start_time_unix_nano: 1_700_000_000_000_000_000,
            end_time_unix_nano: 1_700_000_001_000_000_000,
            ..Span::default()
        };
        match place {
            Place::Statement => {
                span.attributes = vec![
                    text("db.system.name", "postgresql".to_owned()),
                    long("db.query.text", number),
                ]
            }
            Place::Repeated => span.attributes = vec![long("body", number / 4)],
            Place::Event => span.events.push(span::Event {
                attributes: vec![long("body", number)],
                ..span::Event::default()
            }),
        }
        table.append(resource, scope, &span.encode_to_vec()).unwrap();
    }
    table
}

fn spill_file() -> std::fs::File {
    tempfile::tempfile().unwrap()
}

fn open((bytes, summary): (Vec<u8>, block::BlockSummary)) -> Block {
    let (reader, section) = (Arc::new(MemoryReader::new(bytes.into())), &summary.sections[0]);
    block_on(Block::open(reader, "block", &section.into(), &section.tenant)).unwrap()
}

/// The number of spans, and the sum of their checksums.
fn contents(blocks: &[Block]) -> (u64, u64) {
    let (mut spans, mut sum, mut encoded) = (0, 0_u64, Vec::new());
    for block in blocks {
        for group in 0..block.index().fences().len() {
            let rows = block_on(block.row_group(group, Columns::All))
                .unwrap()
                .all_spans()
                .unwrap();
            for row in 0..rows.len() as u32 {
                encoded.clear();
                rows.write_span(row, &mut encoded);
                let mut span = Span::decode(&encoded[..]).unwrap();
                span.attributes.sort_by(|a, b| a.key.cmp(&b.key));
                (spans, sum) = (
                    spans + 1,
                    sum.wrapping_add(block::bloom::hash(0, &span.encode_to_vec())),
                );
            }
        }
    }
    (spans, sum)
}

#[test]
fn jobs_stay_within_their_budget_with_long_values() {
    let (tenant, mut excesses) = (TenantId::single(), Vec::new());
    for place in [Place::Statement, Place::Repeated, Place::Event] {
        let mut measured = |job: &str, work: &mut dyn FnMut() -> Vec<Block>| {
            let before = allocator::restart_peak();
            let (results, peak) = (work(), allocator::peak() - before);
            println!("{place:?} {job}: {} MiB", peak >> 20);
            excesses.extend((peak > BUDGET_BYTES).then(|| format!("{place:?} {job}: {} MiB", peak >> 20)));
            results
        };
        let mut inputs = Vec::new();
        for table in (0..BLOCKS).map(|block| table(place, block)) {
            inputs.extend(measured("flush", &mut || {
                let mut stats = BlockStats::default();
                stats.add_table(&table);
                let mut writer = BlockWriter::new(Vec::new(), Schema::choose(&stats)).unwrap();
                writer.section(&tenant, &[&table]).unwrap();
                vec![open(writer.finish().unwrap())]
            }));
        }
        let (all, first) = (contents(&inputs), contents(&inputs[..1]));
        let options = MergeOptions { batch_rows: BATCH_ROWS };
        let merge = || Merge::new(&inputs, options).with_clustering(Clustering::new(BATCH_ROWS, spill_file()));
        let merged = measured("merge", &mut || {
            vec![open(block_on(merge().recounting(Vec::new())).unwrap())]
        });
        assert_eq!(contents(&merged), all);

        let mut separation = Separation {
            traces: (0..BLOCKS * SPANS).step_by(2).map(trace_id).collect(),
            from_unix_nanos: 0,
        };
        separation.traces.sort_unstable();
        let separated = measured("merge with a seam", &mut || {
            let results = block_on(merge().separating(|| Ok([Vec::new(), Vec::new()]), &separation));
            results
                .unwrap()
                .map(|result| open((result.sink, result.summary)))
                .into()
        });
        assert_eq!(contents(&separated), all);
        let thinned = measured("thinning", &mut || {
            vec![open(
                block_on(block::rewrite(&inputs[0], &|_| true, Vec::new())).unwrap(),
            )]
        });
        assert_eq!(contents(&thinned), first);
        let erased = measured("erasure", &mut || {
            let rewriting = block::rewrite_recounting(&inputs[0], &|trace| *trace != trace_id(0), Vec::new());
            vec![open(block_on(rewriting).unwrap())]
        });
        assert_eq!(erased[0].index().totals().spans, first.0 - 1);
        measured("word index", &mut || {
            let (block, mut writer) = (
                &inputs[0],
                WordIndexWriter::new(&tenant, BUDGET_BYTES / 4, spill_file()),
            );
            let groups = block.index().fences().len();
            let covered = CoveredBlock {
                id: BlockId(1),
                object: BlockId(1),
                created_unix_nanos: 0,
                spans: first.0,
                row_groups: groups as u32,
            };
            writer.add_block(covered, block).unwrap();
            for group in 0..groups {
                writer
                    .add_row_group(&block_on(block.row_group(group, Columns::All)).unwrap())
                    .unwrap();
            }
            Vec::new()
        });
    }
    assert_eq!(excesses, [""; 0]);
}
