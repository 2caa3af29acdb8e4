//! Names the traces of a search in a view that lacks their roots. `params::view_roots` rewrites the query.

use std::collections::HashMap;
use std::time::Duration;

use query::answer::{Root, TraceMatch};
use query::source::TimeRange;

use super::Api;
use super::caller::Caller;
use super::execution::Timeout;
use super::query_log::QueryDescription;
use crate::api::params::SearchParams;
use backend::querier::{SearchQuery, budget_limits};

/// The traces of one answer that are named, and the time that this may add to their search.
const NAMED_MAX: usize = 1_000;
const NAMING_TIME_MAX: Duration = Duration::from_secs(5);

impl Api {
    /// Names the traces without a root by their earliest topmost span. If that search fails, they stay without a name.
    pub(super) async fn name_by_topmost(&self, caller: &Caller, traces: &mut [TraceMatch]) {
        let Some(Ok(plan)) = search_for_topmost(traces).map(|search| search.plan()) else {
            return;
        };
        let asked = QueryDescription::new("search", None, Some(plan.request().window));
        let query = SearchQuery {
            view: caller.view.clone(),
            tenants: caller.tenants.clone(),
            consistency: caller.consistency,
            limits: budget_limits(&caller.limits),
            plan,
        };
        let running = self.run_queued(
            caller,
            Timeout::Search,
            asked,
            self.querier_of(caller).search(query, None),
        );
        let Ok(Ok(answer)) = tokio::time::timeout(NAMING_TIME_MAX, running).await else {
            return;
        };
        let found: HashMap<_, _> = answer.traces.iter().map(|trace| (trace.trace_id, trace)).collect();
        for trace in traces.iter_mut().filter(|trace| trace.root.is_none()) {
            trace.root = found.get(&trace.trace_id).copied().and_then(first_match);
        }
    }
}

fn search_for_topmost(traces: &[TraceMatch]) -> Option<SearchParams> {
    let rootless = || traces.iter().filter(|trace| trace.root.is_none()).take(NAMED_MAX);
    let ids = Vec::from_iter(rootless().map(|trace| trace.trace_id.to_string()));
    let ends = rootless().map(|trace| trace.start_unix_nanos.saturating_add(trace.duration_nanos));
    Some(SearchParams {
        window: TimeRange {
            start_unix_nanos: rootless().map(|trace| trace.start_unix_nanos).min()?,
            end_unix_nanos: ends.max()?.saturating_add(1),
        },
        query: format!(
            r#"{{ trace:id =~ "{}" && parent = nil }} | select(resource.service.name)"#,
            ids.join("|")
        ),
        limit: ids.len() as u32,
        spans_per_spanset: 1,
        after: None,
    })
}

fn first_match(trace: &TraceMatch) -> Option<Root> {
    let span = trace.spansets.first()?.spans.first()?;
    let service = span.attributes.iter().find(|(key, _)| key == query::view::SERVICE_KEY);
    Some(Root {
        service: service.map(|(_, name)| name.display()).unwrap_or_default(),
        name: span.name.clone(),
    })
}
