//! Lists the pipelines, spanset expressions and fields of a query.

use crate::ast::{Body, FirstStage, Function, MetricsExpr, Pipeline, Query, ScalarExpr, SpansetExpr, Stage};
use crate::field::{Field, Intrinsic, Name};
use crate::plan::mentioned;
use crate::predicate::{add_field, expr_fields};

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

    /// Every field that the query names, once.
    pub(crate) fn fields(&self) -> Vec<Field> {
        let (walk, mut fields) = (Walk::of(self), Vec::new());
        walk.pipelines
            .iter()
            .for_each(|pipeline| mentioned(pipeline, &mut fields));
        for first in walk.functions {
            let named = first.by.iter().chain(first.function.measured_field());
            named.for_each(|field| add_field(field, &mut fields));
            if let Function::Compare {
                selection: Some(expr), ..
            } = &first.function
            {
                expr_fields(expr, &mut fields);
            }
        }
        fields
    }

    /// Whether nodes of version 0.1 read the query's text as this version does.
    pub(crate) fn is_in_former_syntax(&self) -> bool {
        let is_new = |field: &Field| matches!(field.name, Name::Any(_) | Name::Intrinsic(Intrinsic::Running, _));
        !self.follows_links() && !self.fields().iter().any(is_new)
    }
}
