//! Lists the pipelines, spanset expressions and fields of a query, and rewrites its comparisons.

use crate::ast::{
    Body, Expr, FirstStage, Function, LogicOp, MetricsExpr, Pipeline, Query, ScalarExpr, SpansetExpr, Stage,
};
use crate::field::{Field, FieldSet};
use crate::plan::mentioned;
use crate::predicate::expr_fields;
use crate::value::{CompareOp, Static};

#[derive(Default)]
struct Walk<'q> {
    pipelines: Vec<&'q Pipeline>,
    spansets: Vec<&'q SpansetExpr>,
    functions: Vec<&'q FirstStage>,
}

impl<'q> Walk<'q> {
    fn of(query: &'q Query) -> Self {
        let mut walk = Self::default();
        match &query.body {
            Body::Search(pipeline) => walk.pipeline(pipeline),
            Body::Metrics(metrics) => walk.metrics(metrics),
        }
        walk
    }

    fn metrics(&mut self, metrics: &'q MetricsExpr) {
        match metrics {
            MetricsExpr::Pipeline { spans, first, .. } => {
                self.pipeline(spans);
                self.functions.push(first);
            }
            MetricsExpr::Math { lhs, rhs, .. } => [lhs, rhs].into_iter().for_each(|side| self.metrics(side)),
            MetricsExpr::Staged(inner, _) => self.metrics(inner),
            MetricsExpr::Scalar(_) => {}
        }
    }

    fn pipeline(&mut self, pipeline: &'q Pipeline) {
        self.pipelines.push(pipeline);
        for stage in &pipeline.stages {
            match stage {
                Stage::Spanset(expr) => self.spanset(expr),
                Stage::Scalar(filter) => [&filter.lhs, &filter.rhs]
                    .into_iter()
                    .for_each(|side| self.scalar(side)),
                Stage::By(_) | Stage::Coalesce | Stage::Select(_) => {}
            }
        }
    }

    fn spanset(&mut self, expr: &'q SpansetExpr) {
        match expr {
            SpansetExpr::Filter(_) => {}
            SpansetExpr::Op { lhs, rhs, .. } => [lhs, rhs].into_iter().for_each(|side| self.spanset(side)),
            SpansetExpr::Pipeline(pipeline) => self.pipeline(pipeline),
        }
        self.spansets.push(expr);
    }

    fn scalar(&mut self, scalar: &'q ScalarExpr) {
        match scalar {
            ScalarExpr::Static(_) | ScalarExpr::Aggregate(..) => {}
            ScalarExpr::Arith { lhs, rhs, .. } => [lhs, rhs].into_iter().for_each(|side| self.scalar(side)),
            ScalarExpr::Pipeline(pipeline, value) => {
                self.pipeline(pipeline);
                self.scalar(value);
            }
        }
    }
}

impl Query {
    /// All pipelines, those in brackets too.
    pub(crate) fn pipelines(&self) -> Vec<&Pipeline> {
        Walk::of(self).pipelines
    }

    /// All spanset expressions, operands before their operators.
    pub(crate) fn spansets(&self) -> Vec<&SpansetExpr> {
        Walk::of(self).spansets
    }

    pub fn counts_distinct_values(&self) -> bool {
        let functions = Walk::of(self).functions;
        functions.iter().any(|first| first.function.counts_distinct_values())
    }

    /// Every field that the query names, once.
    pub(crate) fn fields(&self) -> FieldSet {
        let walk = Walk::of(self);
        let mut fields = FieldSet::new();
        walk.pipelines
            .iter()
            .for_each(|pipeline| mentioned(pipeline, &mut fields));
        for first in walk.functions {
            let named = first.by.iter().chain(first.function.measured_field());
            fields.extend(named.cloned());
            if let Function::Compare {
                selection: Some(expr), ..
            } = &first.function
            {
                expr_fields(expr, &mut fields);
            }
        }
        fields
    }
}

/// A function that may replace a comparison.
type Rewrite<'f> = &'f mut dyn FnMut(&mut Expr);

impl Query {
    /// Calls `rewrite` for each comparison in a span filter.
    pub fn rewrite_comparisons(&mut self, rewrite: Rewrite<'_>) {
        match &mut self.body {
            Body::Search(pipeline) => pipeline.rewrite_comparisons(rewrite),
            Body::Metrics(metrics) => metrics.rewrite_comparisons(rewrite),
        }
    }
}

impl MetricsExpr {
    fn rewrite_comparisons(&mut self, rewrite: Rewrite<'_>) {
        match self {
            MetricsExpr::Pipeline { spans, first, .. } => {
                spans.rewrite_comparisons(rewrite);
                if let Function::Compare { selection, .. } = &mut first.function {
                    selection.iter_mut().for_each(|expr| expr.rewrite_comparisons(rewrite));
                }
            }
            MetricsExpr::Math { lhs, rhs, .. } => [lhs, rhs]
                .into_iter()
                .for_each(|side| side.rewrite_comparisons(rewrite)),
            MetricsExpr::Staged(inner, _) => inner.rewrite_comparisons(rewrite),
            MetricsExpr::Scalar(_) => {}
        }
    }
}

impl Pipeline {
    fn rewrite_comparisons(&mut self, rewrite: Rewrite<'_>) {
        for stage in &mut self.stages {
            match stage {
                Stage::Spanset(expr) => expr.rewrite_comparisons(rewrite),
                Stage::Scalar(filter) => [&mut filter.lhs, &mut filter.rhs]
                    .into_iter()
                    .for_each(|side| side.rewrite_comparisons(rewrite)),
                Stage::By(_) | Stage::Coalesce | Stage::Select(_) => {}
            }
        }
    }
}

impl SpansetExpr {
    fn rewrite_comparisons(&mut self, rewrite: Rewrite<'_>) {
        match self {
            SpansetExpr::Filter(filter) => filter.iter_mut().for_each(|expr| expr.rewrite_comparisons(rewrite)),
            SpansetExpr::Op { lhs, rhs, .. } => [lhs, rhs]
                .into_iter()
                .for_each(|side| side.rewrite_comparisons(rewrite)),
            SpansetExpr::Pipeline(pipeline) => pipeline.rewrite_comparisons(rewrite),
        }
    }
}

impl ScalarExpr {
    fn rewrite_comparisons(&mut self, rewrite: Rewrite<'_>) {
        match self {
            ScalarExpr::Static(_) | ScalarExpr::Aggregate(..) => {}
            ScalarExpr::Arith { lhs, rhs, .. } => [lhs, rhs]
                .into_iter()
                .for_each(|side| side.rewrite_comparisons(rewrite)),
            ScalarExpr::Pipeline(pipeline, _) => pipeline.rewrite_comparisons(rewrite),
        }
    }
}

impl Expr {
    /// Calls `rewrite` for each comparison that only `&&`, `||` and `!` enclose.
    pub fn rewrite_comparisons(&mut self, rewrite: Rewrite<'_>) {
        match self {
            Expr::Compare { .. } => rewrite(self),
            Expr::Not(inner) => inner.rewrite_comparisons(rewrite),
            Expr::Logic(_, operands) => operands
                .iter_mut()
                .for_each(|operand| operand.rewrite_comparisons(rewrite)),
            Expr::Static(_) | Expr::Field(_) | Expr::Neg(_) | Expr::Arith { .. } => {}
        }
    }

    /// The field, operator and literal of a comparison between the two. With `=` and `!=`, either may come first.
    pub fn as_comparison(&self) -> Option<(&Field, CompareOp, &Static)> {
        let Expr::Compare { op, lhs, rhs } = self else {
            return None;
        };
        match (&**lhs, op, &**rhs) {
            (Expr::Field(field), _, Expr::Static(value))
            | (Expr::Static(value), CompareOp::Eq | CompareOp::Ne, Expr::Field(field)) => Some((field, *op, value)),
            _ => None,
        }
    }

    /// The comparisons of a field with each value, joined by `logic`. Without a value the result is false.
    pub fn comparisons(logic: LogicOp, field: &Field, op: CompareOp, values: impl IntoIterator<Item = Static>) -> Expr {
        let compare = |value| Expr::Compare {
            op,
            lhs: Box::new(Expr::Field(field.clone())),
            rhs: Box::new(Expr::Static(value)),
        };
        let mut operands: Vec<Expr> = values.into_iter().map(compare).collect();
        match operands.len() {
            0 | 1 => operands.pop().unwrap_or(Expr::Static(Static::Bool(false))),
            _ => Expr::Logic(logic, operands),
        }
    }
}
