//! Cross-tenant search: one page of results for one or several tenants (`a|b`).
//!
//! Each tenant is searched separately. A trace that matches in several tenants is ranked by its best-ranked part, so
//! the tenants' own top-N lists decide which traces are on the page. Parts that are not in their tenant's list are then
//! looked up by trace id: at most `limit` lookups per tenant.
//!
//! Invariants: a trace has the matching spans of every tenant, and appears on exactly one page. A page omits traces that an
//! earlier page has returned, so it can be short, or empty, and still have a successor.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::TraceId;
use query::SearchPlan;
use query::answer::{Place, TopTraces, TraceMatch};

use super::{Search, SearchObserver, search};
use crate::context::QueryContext;
use crate::error::Result;
use crate::executor;
use crate::job::Job;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// One page of search results.
#[derive(Debug, Clone, PartialEq)]
pub struct SearchPage {
    /// In the plan's order.
    pub traces: Vec<TraceMatch>,
    /// The cursor of the next page; `None` on the last one.
    pub next: Option<Place>,
    /// Summed over all tenants.
    pub stats: ScanStats,
}

/// Searches one snapshot per tenant and merges the results.
///
/// Errors: the same as for [`search`].
pub async fn search_tenants(
    snapshots: &[Arc<Snapshot>],
    plan: &Arc<SearchPlan>,
    context: &QueryContext,
    observer: Option<SearchObserver>,
) -> Result<SearchPage> {
    let (request, order) = (plan.request(), plan.order());
    // A preview of one tenant's results could be displaced by the next tenant's.
    let observer = observer.filter(|_| snapshots.len() == 1);
    let mut stats = ScanStats::default();
    let mut lists = Vec::with_capacity(snapshots.len());
    let mut best: BTreeMap<TraceId, Place> = BTreeMap::new();
    for snapshot in snapshots {
        let found = search(snapshot, plan, context, observer.clone()).await?;
        for place in found.traces.iter().map(|trace| order.place(trace)) {
            let known = best.entry(place.trace_id()).or_insert(place);
            *known = place.min(*known);
        }
        stats.add(found.stats);
        lists.push(found.traces);
    }
    let ranked: BTreeSet<Place> = best.into_values().collect();
    let next = ranked.iter().nth(request.limit - 1).copied();
    let mut on_page: BTreeSet<TraceId> = ranked.iter().take(request.limit).map(Place::trace_id).collect();

    for (snapshot, list) in snapshots.iter().zip(&mut lists) {
        let has_all_matches = list.len() < request.limit && request.after.is_none();
        let listed = list.iter().map(|trace| trace.trace_id).collect();
        let jobs: Vec<Job> = on_page.difference(&listed).copied().map(Job::Trace).collect();
        if has_all_matches || jobs.is_empty() {
            continue;
        }
        let lookup = Arc::new(Search::new(&Arc::new(plan.without_cursor()), None, None));
        executor::run(snapshot, context, &lookup, jobs, &mut stats).await?;
        let parts: Vec<TraceMatch> = lookup.found.lock().top.iter().cloned().collect();
        for part in parts {
            if request.after.is_some_and(|after| order.place(&part) <= after) {
                on_page.remove(&part.trace_id);
            }
            list.push(part);
        }
    }

    let mut top = TopTraces::in_order(request.limit, order);
    for part in lists.into_iter().flatten() {
        if on_page.contains(&part.trace_id) {
            top.push_of_other_tenant(part, request.spans_per_spanset);
        }
    }
    let traces = top.into_vec();
    Ok(SearchPage { traces, next, stats })
}
