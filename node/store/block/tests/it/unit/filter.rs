//! Tests of `block::filter`.

use block::filter::{Filters, TraceFilter, TraceHash};
use block::range::RangeReader;
use block::writer::BlockWriter;
use block::{BlockStats, MemoryReader, Schema};
use bytes::Bytes;
use futures::executor::block_on;
use model::TraceId;
use model::{SpanTable, TenantId};
use std::ops::Range;
use std::sync::Arc;

fn id(n: u32) -> TraceId {
    let mut id = [7; 16];
    id[..4].copy_from_slice(&n.to_be_bytes());
    TraceId(id)
}

/// A section of `traces` traces of one span each.
fn section(traces: u32) -> (Arc<dyn RangeReader>, Range<u64>) {
    let mut table = SpanTable::new();
    let (resource, scope) = (table.intern_resource(None, b""), table.intern_scope(None, b""));
    for n in 0..traces {
        let mut span = Vec::new();
        model::proto::write_bytes(&mut span, 1, &id(n).0);
        model::proto::write_bytes(&mut span, 2, &[1; 8]);
        table.append(resource, scope, &span).unwrap();
    }
    let mut writer = BlockWriter::new(Vec::new(), Schema::choose(&BlockStats::default())).unwrap();
    writer.section(&TenantId::single(), &[&table]).unwrap();
    let (bytes, summary) = writer.finish().unwrap();
    (
        Arc::new(MemoryReader::new(bytes.into())),
        summary.sections[0].bloom.clone(),
    )
}

#[test]
fn the_second_filter_removes_false_positives_of_the_first() {
    let (reader, bloom) = section(20_000);
    let filter = block_on(TraceFilter::read(&reader, "block", bloom.clone(), 20_000)).unwrap();
    assert!((0..20_000).all(|n| filter.may_contain((&id(n)).into())));
    let absent_traces = || (1_000_000..1_500_000).map(|n| TraceHash::from(&id(n)));
    assert_eq!(absent_traces().filter(|hash| filter.may_contain(*hash)).count(), 0);
    // Simulates a block that has only the first filter.
    let single_filter = TraceFilter {
        checks: Bytes::new(),
        ..filter.clone()
    };
    assert!(absent_traces().any(|hash| single_filter.may_contain(hash)));
    let all = block_on(Filters::read(&reader, "block", bloom)).unwrap();
    assert_eq!(all.of_traces().ids, filter.ids);
    assert!(all.may_contain_trace(&id(5)) && !all.may_contain_trace(&id(1_000_000)));
}

#[test]
fn a_wrong_guess_of_the_number_of_traces_costs_a_second_read() {
    let (reader, bloom) = section(20_000);
    let filter = block_on(TraceFilter::read(&reader, "block", bloom, 1)).unwrap();
    assert!((0..20_000).all(|n| filter.may_contain((&id(n)).into())));
}
