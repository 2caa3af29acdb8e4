//! The roots of a view that lacks spans: a team behind a shared gateway owns no span without a parent, so its topmost own
//! spans take their place.
//!
//! ```text
//! nestedSetParent < 0   ─►   parent = nil
//! ```
//! A foreign parent and one that has not arrived look the same, so no answer depends on foreign spans. `rootName`,
//! `rootServiceName` and `root.` in a query still mean the span without a parent id.

use std::collections::HashMap;
use std::time::Duration;

use query::answer::{Root, TraceMatch};
use query::ast::Expr;
use query::field::{Field, Intrinsic};
use query::source::TimeRange;
use query::value::{CompareOp, Static};

use super::Api;
use super::params::SearchParams;
use super::queries::{Caller, Timeout};
use super::query_log::Asked;
use backend::querier::{SearchQuery, budget_limits};

/// The traces of one answer that are named, and the time that this may add to their search.
const NAMED_MAX: usize = 1_000;
const NAMING_TIME_MAX: Duration = Duration::from_secs(5);

/// The query with its tests for a root replaced. A text that is no query, or has no such test, is returned as it is.
pub(super) fn rewrite(text: String) -> String {
    let Some(Ok(mut query)) = text.contains("nestedSetParent").then(|| query::parse(&text)) else {
        return text;
    };
    let mut has_changed = false;
    query.rewrite_comparisons(&mut |comparison| {
        let found = comparison.as_comparison();
        let op = match found.filter(|(field, ..)| **field == Field::intrinsic(Intrinsic::NestedSetParent)) {
            Some((_, CompareOp::Lt, Static::Int(0)) | (_, CompareOp::Le | CompareOp::Eq, Static::Int(-1))) => {
                CompareOp::Eq
            }
            Some((_, CompareOp::Ge, Static::Int(0)) | (_, CompareOp::Gt | CompareOp::Ne, Static::Int(-1))) => {
                CompareOp::Ne
            }
            _ => return,
        };
        *comparison = Expr::Compare {
            op,
            lhs: Expr::Field(Field::intrinsic(Intrinsic::Parent)).into(),
            rhs: Expr::Static(Static::Nil).into(),
        };
        has_changed = true;
    });
    if has_changed { query.to_string() } else { text }
}

impl Api {
    /// Names the traces without a root by their earliest topmost span. If that search fails, they stay without a name.
    pub(super) async fn name_by_topmost(&self, caller: &Caller, traces: &mut [TraceMatch]) {
        let Some(Ok(plan)) = search_for_topmost(traces).map(|search| search.plan()) else {
            return;
        };
        let asked = Asked::new("search", None, Some(plan.request().window));
        let query = SearchQuery {
            view: caller.view.clone(),
            tenants: caller.tenants.clone(),
            consistency: caller.consistency,
            limits: budget_limits(&caller.limits),
            plan,
        };
        let running = self.run_queued(caller, Timeout::Search, asked, self.querier.search(query, None));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_for_a_root_are_replaced() {
        for (text, expected) in [
            (
                "{nestedSetParent<0 && true} | rate()",
                "{ parent = nil && true } | rate()",
            ),
            (
                "{ nestedSetParent = -1 } > { nestedSetParent >= 0 }",
                "{ parent = nil } > { parent != nil }",
            ),
        ] {
            assert_eq!(rewrite(text.to_owned()), query::parse(expected).unwrap().to_string());
        }
        for text in [
            "{nestedSetParent=3}",
            r#"{name="nestedSetParent < 0"}"#,
            "{ nestedSetParent < 0",
        ] {
            assert_eq!(rewrite(text.to_owned()), text);
        }
    }
}
