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

use super::{SearchAnswer, SearchObserver, search};
use crate::context::QueryContext;
use crate::error::Result;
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

/// The traces of a page, before the missing parts are looked up.
#[derive(Debug)]
pub struct RankedPage {
    plan: Arc<SearchPlan>,
    /// The matches of each tenant.
    lists: Vec<Vec<TraceMatch>>,
    on_page: BTreeSet<TraceId>,
    next: Option<Place>,
    stats: ScanStats,
}

impl RankedPage {
    /// Searches one snapshot per tenant. The other methods name a tenant by its position among them.
    ///
    /// Errors: the same as for [`search`].
    pub async fn search(
        snapshots: &[Arc<Snapshot>],
        plan: &Arc<SearchPlan>,
        context: &QueryContext,
        observer: Option<SearchObserver>,
    ) -> Result<Self> {
        let (limit, order) = (plan.request().limit, plan.order());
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
        Ok(Self {
            plan: Arc::clone(plan),
            lists,
            on_page: ranked.iter().take(limit).map(Place::trace_id).collect(),
            next: ranked.iter().nth(limit - 1).copied(),
            stats,
        })
    }

    /// The arguments of [`super::look_up`] for the traces on the page that the tenant's list may lack.
    pub fn lookups(&self, tenant: usize) -> Option<(Arc<SearchPlan>, Vec<TraceId>)> {
        let (request, list) = (self.plan.request(), &self.lists[tenant]);
        let has_all_matches = list.len() < request.limit && request.after.is_none();
        let listed = list.iter().map(|trace| trace.trace_id).collect();
        let traces: Vec<TraceId> = self.on_page.difference(&listed).copied().collect();
        (!has_all_matches && !traces.is_empty()).then(|| (Arc::new(self.plan.without_cursor()), traces))
    }

    /// Adds the result of the tenant's [`RankedPage::lookups`].
    pub fn add(&mut self, tenant: usize, found: SearchAnswer) {
        let (after, order) = (self.plan.request().after, self.plan.order());
        self.stats.add(found.stats);
        for part in found.traces {
            if after.is_some_and(|after| order.place(&part) <= after) {
                self.on_page.remove(&part.trace_id);
            }
            self.lists[tenant].push(part);
        }
    }

    pub fn finish(self) -> SearchPage {
        let request = self.plan.request();
        let mut top = TopTraces::in_order(request.limit, self.plan.order());
        for part in self.lists.into_iter().flatten() {
            if self.on_page.contains(&part.trace_id) {
                top.push_of_other_tenant(part, request.spans_per_spanset);
            }
        }
        SearchPage {
            traces: top.into_vec(),
            next: self.next,
            stats: self.stats,
        }
    }
}
