//! Tests searches over two tenants that hold parts of the same traces.

use std::sync::Arc;

use query::budget::Budget;
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use search::queries::search::{RankedPage, look_up};

use crate::fixture::{Fixture, span};

/// Every page of a search, as (trace, matched spans).
async fn pages(tenants: [&Fixture; 2], query: &str, limit: usize) -> Vec<Vec<(u8, u32)>> {
    let snapshots = [tenants[0].snapshot().await, tenants[1].snapshot().await];
    let (mut pages, mut after) = (Vec::new(), None);
    loop {
        let request = SearchRequest {
            window: TimeRange::ALWAYS,
            limit,
            spans_per_spanset: 3,
            after,
        };
        let plan = Arc::new(SearchPlan::new(&query::parse(query).unwrap(), request).unwrap());
        let context = tenants[0].context(Budget::default());
        let mut page = RankedPage::search(&snapshots, &plan, &context, None).await.unwrap();
        for (tenant, snapshot) in snapshots.iter().enumerate() {
            if let Some((plan, traces)) = page.lookups(tenant) {
                page.add(tenant, look_up(snapshot, &plan, &traces, &context).await.unwrap());
            }
        }
        let page = page.finish();
        assert!(page.stats.joined as usize <= limit, "look-ups are bounded by the page");
        let traces = page.traces.iter();
        pages.push(
            traces
                .map(|found| (found.trace_id.0[0] - 1, found.spansets[0].matched))
                .collect(),
        );
        after = page.next;
        if after.is_none() {
            return pages;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_in_the_top_list_of_one_tenant_has_the_spans_of_both_on_one_page() {
    let (mut a, mut b) = (Fixture::new(), Fixture::new());
    // Trace 0 is the oldest and fastest of a, and the newest and slowest of b.
    for trace in 0..5 {
        a.send(&[span(trace, 0, 0, u64::from(trace), trace)]);
    }
    a.flush().await;
    b.send(&[span(0, 1, 0, 9, 9), span(5, 0, 0, 5, 5)]);
    for query in ["{ }", "{ } with(slowest=true)"] {
        for limit in 1..8 {
            let pages = pages([&a, &b], query, limit).await;
            assert!(pages[0].contains(&(0, 2)), "{query}, {limit}: {pages:?}");
            let mut all = pages.concat();
            all.sort_unstable();
            assert_eq!(
                all,
                [(0, 2), (1, 1), (2, 1), (3, 1), (4, 1), (5, 1)],
                "{query}, {limit}"
            );
        }
    }
}
