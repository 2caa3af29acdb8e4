//! Tests queries over blocks whose indexes do not fit into memory together.

use std::sync::Arc;

use model::shared_memory::SharedMemory;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message as _;
use query::budget::{Budget, Limits};
use query::metrics::Intervals;
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};

use crate::fixture::{Fixture, NOW, SECOND, metrics_plan, request, span, text};

const BLOCKS: u8 = 60;
const INDEX_BYTES: usize = 200_000;
/// Half of all indexes.
const SHORT_BYTES: u64 = BLOCKS as u64 * INDEX_BYTES as u64 / 2;

/// Each trace has its root in one block, its child in the next, and a copy of that child in the third.
async fn stored() -> Fixture {
    let mut fixture = Fixture::new();
    for block in 2..2 + BLOCKS {
        let child = |trace: u8| span(trace, 1, 0, trace.into(), 2);
        let spans = [span(block, 0, 0, block.into(), 4), child(block - 1), child(block - 2)];
        let mut body = ExportTraceServiceRequest::decode(&request(&spans)[..]).unwrap();
        for resource in body.resource_spans.iter_mut().flat_map(|spans| &mut spans.resource) {
            resource.attributes.push(text("filler", "x".repeat(INDEX_BYTES)));
        }
        fixture.send_body(&body.encode_to_vec());
        fixture.flush().await;
    }
    fixture
}

fn within(bytes: u64) -> (Budget, Arc<SharedMemory>) {
    let pool = Arc::new(SharedMemory::new(bytes, "memory.queries"));
    (Budget::sharing(Limits::default(), vec![Arc::clone(&pool)]), pool)
}

#[tokio::test(flavor = "multi_thread")]
async fn smaller_stages_give_the_same_answers() {
    let mut answers = Vec::new();
    let mut peaks = Vec::new();
    for bytes in [u64::MAX, SHORT_BYTES] {
        let fixture = stored().await;
        let snapshot = fixture.snapshot().await;
        let (budget, pool) = within(bytes);
        let mut counts = Vec::new();
        for query in ["{ } | count_over_time()", "{ } > { } | count_over_time()"] {
            let plan = Arc::new(metrics_plan(
                query,
                Intervals::instant(NOW - SECOND, NOW + 99 * SECOND).unwrap(),
            ));
            let context = fixture.context(budget.afresh());
            let answer = search::queries::metrics_query::measure(&snapshot, &plan, &context, None)
                .await
                .unwrap();
            assert!(answer.stats.missing.is_empty());
            counts.push(answer.partial.finish(&plan, &Budget::default()).unwrap().series[0].samples[0].1);
        }
        // The first two children have no root, and the last root has no child.
        assert_eq!(counts, [f64::from(2 * BLOCKS + 1), f64::from(BLOCKS - 1)], "{bytes}");

        let request = SearchRequest {
            window: TimeRange::ALWAYS,
            limit: 100,
            spans_per_spanset: 3,
            after: None,
        };
        let plan = Arc::new(SearchPlan::new(&query::parse("{ } | count() = 2").unwrap(), request).unwrap());
        let context = fixture.context(budget);
        let found = search::queries::search::search(&snapshot, &plan, &context, None)
            .await
            .unwrap();
        assert_eq!(found.traces.len(), usize::from(BLOCKS - 1));
        assert_eq!(pool.held(), context.budget.held(), "the indexes are released");
        answers.push(found.traces);
        peaks.push(pool.take_held_most());
    }
    assert_eq!(answers[0], answers[1]);
    assert!(peaks[0] > 2 * SHORT_BYTES, "all indexes are charged: {peaks:?}");
}
