//! The part of the reference evaluator for spans with several events or links: it tries them one at a time.

use std::collections::BTreeSet;

use model::Scope;
use query::ast::{Expr, Flavour, LogicOp, Pipeline, SpansetExpr, SpansetOp, Stage};
use query::field::Field;
use query::value::Static;

use super::{Trace, Values, mentioned};

/// The fields that a query names, and the conjuncts of the filters whose spans it returns.
#[derive(Clone, Default)]
pub(super) struct Asked {
    fields: BTreeSet<Field>,
    conditions: Vec<Expr>,
}

fn scope_of(field: &Field) -> Option<Scope> {
    let text = field.to_string();
    let scope = [Scope::Event, Scope::Link]
        .into_iter()
        .find(|scope| text.starts_with(scope.word()));
    scope.filter(|_| text != "link:wait" && !text.ends_with('*'))
}

fn conjuncts(expr: &Expr) -> Vec<Expr> {
    match expr {
        Expr::Logic(LogicOp::And, operands) => operands.iter().flat_map(conjuncts).collect(),
        _ => vec![expr.clone()],
    }
}

/// The fields of events and links outside of negations.
fn tested(expr: &Expr) -> BTreeSet<Field> {
    match expr {
        Expr::Field(field) => scope_of(field).map(|_| field.clone()).into_iter().collect(),
        Expr::Logic(_, operands) => operands.iter().flat_map(tested).collect(),
        Expr::Compare { .. } if expr.to_string().ends_with(" = nil") => BTreeSet::new(),
        Expr::Compare { lhs, rhs, .. } | Expr::Arith { lhs, rhs, .. } => &tested(lhs) | &tested(rhs),
        Expr::Not(inner) if matches!(**inner, Expr::Field(_)) => tested(inner),
        Expr::Neg(inner) => tested(inner),
        Expr::Not(_) | Expr::Static(_) => BTreeSet::new(),
    }
}

fn is_about(scope: Scope, expr: &Expr) -> bool {
    BTreeSet::from_iter(tested(expr).iter().filter_map(scope_of)) == BTreeSet::from([scope])
}

fn returned(expr: &SpansetExpr) -> Vec<Expr> {
    match expr {
        SpansetExpr::Filter(filter) => filter.iter().flat_map(conjuncts).collect(),
        SpansetExpr::Op { op, lhs, rhs } => match op {
            SpansetOp::And | SpansetOp::Or | SpansetOp::Structural(_, Flavour::Union) | SpansetOp::Link(_, true) => {
                [returned(lhs), returned(rhs)].concat()
            }
            _ => returned(rhs),
        },
        SpansetExpr::Pipeline(pipeline) => Vec::from_iter(pipeline.stages.iter().flat_map(|stage| match stage {
            Stage::Spanset(expr) => returned(expr),
            _ => Vec::new(),
        })),
    }
}

impl Trace {
    /// Notes the query for [`Trace::chosen`].
    pub(super) fn ask(&self, pipeline: &Pipeline) {
        let mut fields = Vec::new();
        mentioned(pipeline, &mut fields);
        self.asked.replace(Asked {
            fields: fields.into_iter().collect(),
            conditions: returned(&SpansetExpr::Pipeline(pipeline.clone())),
        });
    }

    /// Copies of the trace in each of which the span has only one of its events, or links; one copy if it has none.
    fn with_each(&self, scope: Scope, at: usize) -> Vec<Trace> {
        let span = &self.spans[at];
        let count = if scope == Scope::Event {
            span.events.len()
        } else {
            span.links.len()
        };
        let copy = |kept: usize| {
            let mut copy = self.clone();
            match scope {
                Scope::Event => copy.spans[at].events = Vec::from_iter(span.events.get(kept).cloned()),
                _ => copy.spans[at].links = Vec::from_iter(span.links.get(kept).cloned()),
            }
            copy
        };
        (0..count.max(1)).map(copy).collect()
    }

    fn holds_in(&self, copy: &Trace, expr: &Expr, at: usize) -> bool {
        match expr {
            _ if tested(expr).is_empty() => self.is_true(expr, at),
            Expr::Logic(LogicOp::And, operands) => operands.iter().all(|one| self.holds_in(copy, one, at)),
            Expr::Logic(LogicOp::Or, operands) => operands.iter().any(|one| self.holds_in(copy, one, at)),
            _ => copy.is_true(expr, at),
        }
    }

    /// The truth of `&&`, or of a comparison between fields of several events or links; `None` for anything else.
    pub(super) fn in_one_element(&self, expr: &Expr, at: usize) -> Option<bool> {
        let mut scopes = [Scope::Event, Scope::Link].into_iter();
        if matches!(expr, Expr::Compare { .. }) && tested(expr).len() > 1 {
            let copies = self.with_each(scopes.find(|scope| is_about(*scope, expr))?, at);
            return (copies.len() > 1).then(|| copies.iter().any(|copy| copy.is_true(expr, at)));
        }
        let all = matches!(expr, Expr::Logic(LogicOp::And, _)).then(|| conjuncts(expr))?;
        let agree = |scope| {
            let own = Vec::from_iter(all.iter().filter(|one| is_about(scope, one)));
            if own.len() < 2 || BTreeSet::from_iter(own.iter().flat_map(|one| tested(one))).len() < 2 {
                return true;
            }
            let stands_for = |a: &Expr, b: &Expr| a == b || (tested(a).len() == 1 && tested(a) == tested(b));
            let mut copies = self.with_each(scope, at);
            copies.retain(|copy| {
                own.iter()
                    .all(|a| own.iter().any(|b| stands_for(a, b) && self.holds_in(copy, b, at)))
            });
            own.iter()
                .all(|one| copies.iter().any(|copy| self.holds_in(copy, one, at)))
        };
        Some(all.iter().all(|one| self.is_true(one, at)) && scopes.all(agree))
    }

    /// A field as groups, measured values and results have it.
    pub(crate) fn chosen(&self, field: &Field, at: usize) -> Values {
        let Some(scope) = scope_of(field) else {
            return self.field(field, at);
        };
        let (asked, mut copies) = (self.asked.borrow(), self.with_each(scope, at));
        let met = |copy: &Trace| {
            asked
                .conditions
                .iter()
                .filter(|one| is_about(scope, one) && self.holds_in(copy, one, at))
                .count()
        };
        let most = copies.iter().map(met).max();
        copies.retain(|copy| Some(met(copy)) == most && !copy.field(field, at).0.is_empty());
        let own = || asked.fields.iter().filter(|field| scope_of(field) == Some(scope));
        copies.sort_by_key(|copy| own().filter(|field| copy.field(field, at).0.is_empty()).count());
        copies.first().map_or((Vec::new(), true), |copy| copy.field(field, at))
    }

    /// The operand of `by()` or of an aggregate. The generator has no arithmetic on events or links there.
    pub(super) fn operand(&self, expr: &Expr, at: usize) -> Vec<Static> {
        match expr {
            Expr::Field(field) => self.chosen(field, at).0,
            _ => self.value(expr, at).0,
        }
    }
}
