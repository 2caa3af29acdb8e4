//! Tests that a search over a long range stops at its budget, and says how far it got.

use std::sync::Arc;
use std::time::Duration;

use query::budget::{Budget, Limits};
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};

use crate::fixture::{Fixture, NOW, SECOND, span};

#[tokio::test(flavor = "multi_thread")]
async fn a_long_search_returns_the_newest_matches_that_its_budget_allows() {
    let mut fixture = Fixture::new();
    for day in 0..30 {
        fixture.send(&[span(day, 0, 0, u64::from(day) * 86_400, 1)]);
        fixture.flush().await;
    }
    let request = SearchRequest {
        window: TimeRange::ALWAYS,
        limit: 100,
        spans_per_spanset: 1,
        after: None,
    };
    let plan = SearchPlan::new(&query::parse("{ kind = internal }").unwrap(), request).unwrap();
    let stopping = plan.clone().stopping_within(Duration::from_secs(3_600));
    let snapshot = fixture.snapshot().await;
    let run = async |plan: &SearchPlan, spans_max| {
        let mut context = fixture.context(Budget::new(Limits {
            spans_max,
            ..Limits::default()
        }));
        context.threads = 1;
        search::queries::search::search(&snapshot, &Arc::new(plan.clone()), &context, None).await
    };
    assert!(run(&plan, 20).await.is_err());
    let whole = run(&stopping, 1_000).await.unwrap();
    assert_eq!((whole.traces.len(), whole.stats.missing), (30, Vec::new()));
    let cut = run(&stopping, 20).await.unwrap();
    assert_eq!(cut.traces, whole.traces[..11]);
    assert_eq!(whole.traces[11].start_unix_nanos, NOW + 18 * 86_400 * SECOND);
    let note = "searched back to 2023-12-02T22:13:20Z and stopped short of query_spans_max";
    assert!(cut.stats.missing[0].starts_with(note), "{:?}", cut.stats.missing);
}
