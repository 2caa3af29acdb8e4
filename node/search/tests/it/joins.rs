//! Tests that the reads for joining split traces grow with the number of blocks, not with blocks
//! times traces.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use opentelemetry_proto::tonic::trace::v1::Span;
use query::budget::{Budget, Limits};
use query::source::{ColumnRef, TimeRange};
use search::whole_traces::{self, Visitor};

use crate::fixture::{Fixture, span};

const BLOCKS: u32 = 40;
/// Traces that each block shares with the next.
const SPLIT_TRACES: u32 = 50;

#[tokio::test(flavor = "multi_thread")]
async fn many_small_blocks_are_read_a_few_times_when_memory_holds_only_some() {
    let mut fixture = Fixture::new();
    for block in 0..BLOCKS {
        let part = |cut: u32, number: u8| {
            (cut * SPLIT_TRACES..(cut + 1) * SPLIT_TRACES).map(move |trace| Span {
                trace_id: (u128::from(trace) + 1)
                    .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
                    .to_be_bytes()
                    .to_vec(),
                ..span(0, number, 0, block.into(), 1)
            })
        };
        fixture.send(&part(block, 1).chain(part(block + 1, 0)).collect::<Vec<_>>());
        fixture.flush().await;
    }
    let bytes_within = async |memory_max| {
        let spans = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&spans);
        let visitor: Visitor = Box::new(move |chunk, is_split, _| {
            chunk.columns(&ColumnRef::Duration)?;
            let traces = chunk.traces()?;
            let whole = traces
                .ordinals
                .iter()
                .filter(|at| !is_split(&traces.ids[**at as usize]));
            counted.fetch_add(whole.count(), Ordering::Relaxed);
            Ok(traces.ids.iter().copied().filter(is_split).collect())
        });
        let context = fixture.context(Budget::new(Limits {
            memory_max,
            ..Limits::default()
        }));
        let stats = whole_traces::scan(&fixture.snapshot().await, TimeRange::ALWAYS, &context, visitor).await;
        assert_eq!(spans.load(Ordering::Relaxed), (2 * BLOCKS * SPLIT_TRACES) as usize);
        stats.unwrap().bytes
    };
    // A batch holds eight row groups.
    let (in_batches, at_once) = (bytes_within(800 << 10).await, bytes_within(1 << 30).await);
    assert!(in_batches < 4 * at_once, "{in_batches} and {at_once} bytes");
}
