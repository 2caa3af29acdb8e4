//! The part of the reference evaluator that chooses the fields of a result.

use query::ast::{Expr, Pipeline, ScalarExpr, SpansetExpr, Stage};
use query::field::{Field, Intrinsic, Name};

/// The fields that a query mentions, except those that every result includes anyway.
pub(super) fn mentioned(pipeline: &Pipeline, out: &mut Vec<Field>) {
    fn expr(e: &Expr, out: &mut Vec<Field>) {
        match e {
            Expr::Static(_) => {}
            Expr::Field(field) => add(field, out),
            Expr::Not(e) | Expr::Neg(e) => expr(e, out),
            Expr::Logic(_, es) => es.iter().for_each(|e| expr(e, out)),
            Expr::Compare { lhs, rhs, .. } | Expr::Arith { lhs, rhs, .. } => {
                expr(lhs, out);
                expr(rhs, out);
            }
        }
    }
    fn add(field: &Field, out: &mut Vec<Field>) {
        use Intrinsic::{Duration, RootName, RootService, SpanId, TraceDuration, TraceId};
        let known = [
            Duration,
            Intrinsic::Name,
            TraceDuration,
            RootName,
            RootService,
            TraceId,
            SpanId,
        ];
        let has_own_field = matches!(&field.name, Name::Intrinsic(w, _) if !field.of_parent && known.contains(w));
        if !has_own_field && !out.contains(field) {
            out.push(field.clone());
        }
    }
    fn spanset(e: &SpansetExpr, out: &mut Vec<Field>) {
        match e {
            SpansetExpr::Filter(filter) => filter.iter().for_each(|e| expr(e, out)),
            SpansetExpr::Pipeline(p) => mentioned(p, out),
            SpansetExpr::Op { lhs, rhs, .. } => {
                spanset(lhs, out);
                spanset(rhs, out);
            }
        }
    }
    fn scalar(e: &ScalarExpr, out: &mut Vec<Field>) {
        match e {
            ScalarExpr::Static(_) | ScalarExpr::Aggregate(_, None) => {}
            ScalarExpr::Aggregate(_, Some(e)) => expr(e, out),
            ScalarExpr::Arith { lhs, rhs, .. } => {
                scalar(lhs, out);
                scalar(rhs, out);
            }
            ScalarExpr::Pipeline(p, value) => {
                mentioned(p, out);
                scalar(value, out);
            }
        }
    }
    for stage in &pipeline.stages {
        match stage {
            Stage::Spanset(e) => spanset(e, out),
            Stage::By(e) => expr(e, out),
            Stage::Coalesce => {}
            Stage::Select(fields) => fields.iter().for_each(|field| add(field, out)),
            Stage::Scalar(filter) => {
                scalar(&filter.lhs, out);
                scalar(&filter.rhs, out);
            }
        }
    }
}
