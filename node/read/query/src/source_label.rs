//! The attribute `resource.vivace.source`, which names the cluster that stores a span in a query of several clusters.
//!
//! No span has it. Each cluster gets the query with its own name in place of the attribute, and its results get the label
//! afterwards. So summaries still answer such a query, and a sender cannot claim another source.

use model::Scope;

use crate::answer::TraceMatch;
use crate::ast::{Body, Expr, MetricsExpr, Query, Stage};
use crate::check::references_span;
use crate::engine::row_expr;
use crate::field::{Field, Name};
use crate::metrics::partial::GroupKey;
use crate::metrics::{MetricsPartial, MetricsPlan};
use crate::value::{CompareOp, Static};

pub const SOURCE_KEY: &str = "vivace.source";

pub fn is_source(field: &Field) -> bool {
    let is_attribute =
        matches!(&field.name, Name::Attribute(None | Some(Scope::Resource), key) if &**key == SOURCE_KEY);
    is_attribute && !field.of_parent
}

impl Query {
    /// The query that the cluster `source` has to answer.
    #[must_use]
    pub fn for_source(&self, source: &str) -> Query {
        let mut query = self.clone();
        query.rewrite_comparisons(&mut |comparison| substitute(comparison, source));
        if let Body::Metrics(metrics) = &mut query.body {
            stop_grouping(metrics);
        }
        query
    }
}

impl Expr {
    /// The filter that the cluster `source` has to apply.
    #[must_use]
    pub fn for_source(&self, source: &str) -> Expr {
        let mut filter = self.clone();
        filter.rewrite_comparisons(&mut |comparison| substitute(comparison, source));
        filter
    }
}

fn substitute(comparison: &mut Expr, source: &str) {
    if let Some((field, op, Static::Nil)) = comparison.as_comparison()
        && is_source(field)
    {
        *comparison = Expr::Static(Static::Bool(op == CompareOp::Ne));
    }
    let Expr::Compare { lhs, rhs, .. } = comparison else {
        return;
    };
    let mut has_changed = false;
    for side in [lhs, rhs] {
        if matches!(&**side, Expr::Field(field) if is_source(field)) {
            **side = Expr::Static(Static::str(source));
            has_changed = true;
        }
    }
    // The type checker would refuse a comparison of the name with a number, which is merely false for an attribute.
    if has_changed && !references_span(comparison) {
        *comparison = Expr::Static(Static::Bool(row_expr::constant(comparison) == Static::Bool(true)));
    }
}

fn stop_grouping(metrics: &mut MetricsExpr) {
    match metrics {
        MetricsExpr::Pipeline { first, .. } => first.by.retain(|field| !is_source(field)),
        MetricsExpr::Math { lhs, rhs, .. } => [lhs, rhs].into_iter().for_each(|side| stop_grouping(side)),
        MetricsExpr::Staged(inner, _) => stop_grouping(inner),
        MetricsExpr::Scalar(_) => {}
    }
}

impl MetricsPartial {
    /// Turns the result of [`Query::for_source`] into a part of the result of `plan`. `None` if it has other pipelines or labels
    /// than that query.
    pub fn labelled(mut self, plan: &MetricsPlan, source: &str) -> Option<MetricsPartial> {
        if self.legs.len() != plan.legs.len() {
            return None;
        }
        for (leg, partial) in plan.legs.iter().zip(&mut self.legs) {
            let labelled = |key: GroupKey| {
                let mut values = key.0.into_iter();
                let value_of = |field| match is_source(field) {
                    true => Some(Static::str(source)),
                    false => values.next(),
                };
                let key = GroupKey(leg.first.by.iter().map(value_of).collect::<Option<_>>()?);
                values.next().is_none().then_some(key)
            };
            if let Some(cut) = partial.cut.take() {
                partial.cut = Some(labelled(cut)?);
            }
            let groups = std::mem::take(&mut partial.groups).into_iter();
            partial.groups = groups
                .map(|(key, timeline)| Some((labelled(key)?, timeline)))
                .collect::<Option<_>>()?;
        }
        Some(self)
    }
}

impl TraceMatch {
    /// Gives each span its source, and each spanset too if `query` groups by it.
    pub fn label(&mut self, query: &Query, source: &str) {
        let pipelines = query.pipelines();
        let stages = pipelines.iter().flat_map(|pipeline| &pipeline.stages);
        let groupings = Vec::from_iter(stages.filter_map(|stage| match stage {
            Stage::By(Expr::Field(field)) if is_source(field) => Some(format!("by({field})")),
            _ => None,
        }));
        let set_value = |attributes: &mut Vec<(String, Static)>, name: &str| {
            attributes.retain(|(known, _)| known != name);
            attributes.push((name.to_owned(), Static::str(source)));
        };
        for set in &mut self.spansets {
            groupings.iter().for_each(|name| set_value(&mut set.attributes, name));
            set.spans
                .iter_mut()
                .for_each(|span| set_value(&mut span.attributes, SOURCE_KEY));
        }
    }
}
