//! Cross-tenant search: one page of results for one or several tenants (`a|b`).
//!
//! Each tenant is searched separately. A trace that matches in several tenants is ranked by its best-ranked part, so
//! the tenants' own top-N lists decide which traces are on the page. Parts that are not in their tenant's list are then
//! looked up by trace id: at most `limit` lookups per tenant.
//!
//! Traces that the window does not reach, at the end of a link or with a span that is still running, are looked up by id and
//! ranked with the others ([`RankedPage::add_whole`]).
//!
//! Invariants: a trace has the matching spans of every tenant, and appears on exactly one page. A page omits traces that an
//! earlier page has returned, so it can be short, or empty, and still have a successor.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::TraceId;
use query::SearchPlan;
use query::answer::{Order, Place, TopTraces, TraceMatch};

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
    /// For each tenant: traces that were evaluated whole, whatever their times; `None` if they do not match.
    whole: Vec<BTreeMap<TraceId, Option<TraceMatch>>>,
    on_page: BTreeSet<TraceId>,
    next: Option<Place>,
    stats: ScanStats,
}

impl RankedPage {
    /// Searches one snapshot per tenant. The other methods name a tenant by its position among them.
    ///
    /// Errors: the same as for [`search`].
    #[boxed::future]
    pub async fn search(
        snapshots: &[Arc<Snapshot>],
        plan: &Arc<SearchPlan>,
        context: &QueryContext,
        observer: Option<SearchObserver>,
    ) -> Result<Self> {
        // A preview of one tenant's results could be displaced by the next tenant's.
        let observer = observer.filter(|_| snapshots.len() == 1);
        let mut answers = Vec::with_capacity(snapshots.len());
        for snapshot in snapshots {
            answers.push(search(snapshot, plan, context, observer.clone()).await?);
        }
        Ok(Self::of_answers(plan, answers))
    }

    /// Ranks the answers of several tenants, which may be in different clusters.
    pub fn of_answers(plan: &Arc<SearchPlan>, answers: Vec<SearchAnswer>) -> Self {
        let mut page = Self {
            plan: Arc::clone(plan),
            lists: Vec::with_capacity(answers.len()),
            whole: vec![BTreeMap::new(); answers.len()],
            on_page: BTreeSet::new(),
            next: None,
            stats: ScanStats::default(),
        };
        for found in answers {
            page.stats.add(found.stats);
            page.lists.push(found.traces);
        }
        page.rank();
        page
    }

    /// The traces on the page of which the tenant's list has no part.
    pub fn unlisted(&self, tenant: usize) -> Vec<TraceId> {
        let listed = self.lists[tenant].iter().map(|trace| trace.trace_id).collect();
        self.on_page.difference(&listed).copied().collect()
    }

    fn rank(&mut self) {
        let (limit, order) = (self.plan.request().limit, self.plan.order());
        let mut best: BTreeMap<TraceId, Place> = BTreeMap::new();
        let whole = self.whole.iter().flat_map(BTreeMap::values).flatten();
        for place in self.lists.iter().flatten().chain(whole).map(|trace| order.place(trace)) {
            let known = best.entry(place.trace_id()).or_insert(place);
            *known = place.min(*known);
        }
        let ranked: BTreeSet<Place> = best.into_values().collect();
        self.on_page = ranked.iter().take(limit).map(Place::trace_id).collect();
        self.next = ranked.iter().nth(limit - 1).copied();
    }

    /// Whether a trace that began before the window can still get onto the page.
    pub fn has_room_for_earlier(&self) -> bool {
        let start = self.plan.request().window.start_unix_nanos;
        match self.plan.only_trace() {
            Some(_) => self.on_page.is_empty(),
            None => {
                self.plan.order() == Order::Slowest || self.next.is_none_or(|last| last.start_unix_nanos() <= start)
            }
        }
    }

    /// The tenant's traces on the page that matched by an addition whose span was not seen: it may have begun hours earlier.
    pub fn unattached(&self, tenant: usize) -> impl Iterator<Item = TraceId> {
        let is_unattached = |trace: &&TraceMatch| {
            let mut spans = trace.spansets.iter().flat_map(|set| &set.spans);
            self.on_page.contains(&trace.trace_id) && spans.any(|span| span.name.is_empty())
        };
        self.lists[tenant]
            .iter()
            .filter(is_unattached)
            .map(|trace| trace.trace_id)
    }

    /// Adds the result of looking up `traces` without a window. It replaces what the search has seen of them.
    pub fn add_whole(&mut self, tenant: usize, traces: &[TraceId], found: SearchAnswer) {
        let (after, order) = (self.plan.request().after, self.plan.order());
        if found.stats.missing.is_empty() {
            self.whole[tenant].extend(traces.iter().map(|trace| (*trace, None)));
        }
        let is_due = |trace: &TraceMatch| after.is_none_or(|after| order.place(trace) > after);
        let matches = found.traces.into_iter().filter(is_due);
        self.whole[tenant].extend(matches.map(|trace| (trace.trace_id, Some(trace))));
        self.stats.add(found.stats);
        self.rank();
    }

    /// Drops each tenant's traces that ended before its time.
    pub fn retain_since(&mut self, unix_nanos: &[u64]) {
        for ((list, whole), since) in self.lists.iter_mut().zip(&mut self.whole).zip(unix_nanos) {
            let has_ended = |trace: &TraceMatch| trace.start_unix_nanos.saturating_add(trace.duration_nanos) < *since;
            list.retain(|trace| !has_ended(trace));
            for trace in whole.values_mut() {
                trace.take_if(|trace| has_ended(trace));
            }
        }
        self.rank();
    }

    /// The arguments of [`super::look_up`] for the traces on the page that the tenant's list may lack.
    pub fn lookups(&self, tenant: usize) -> Option<(Arc<SearchPlan>, Vec<TraceId>)> {
        let (request, list) = (self.plan.request(), &self.lists[tenant]);
        let has_all_matches = list.len() < request.limit && request.after.is_none();
        let traces = self.unlisted(tenant);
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
        let parts = self.lists.into_iter().zip(self.whole).flat_map(|(mut list, whole)| {
            list.retain(|part| !whole.contains_key(&part.trace_id));
            list.into_iter().chain(whole.into_values().flatten())
        });
        for part in parts {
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
