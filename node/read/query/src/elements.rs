//! The meaning of a query for a span with several *elements*: events, or links.
//!
//! - Conditions that `&&` joins hold for one element if they name different fields ([`SameElement`]). Conditions on the same
//!   field may each have an element of their own.
//! - Groups, measured values and results read the element that matches the filters best ([`Choice`]).
//!
//! `!(…)` and `= nil` say that no element matches, so they are conditions on the span. So is an alternative between events and
//! links, as in Jaeger's search for tags. Unscoped attributes, `event.*` and `link:wait` stand for the values of all elements.
//!
//! This module plans; [`crate::engine::elements`] evaluates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use itertools::Itertools as _;
use model::Scope;

use crate::ast::{Expr, Flavour, LogicOp, Pipeline, SpansetExpr, SpansetOp, Stage};
use crate::error::Result;
use crate::field::{Field, FieldSet, Intrinsic, Name, scope_repeats};
use crate::plan::mentioned;
use crate::predicate::{Predicate, and, compile_independent, expr_fields};
use crate::value::{CompareOp, Static};

const SCOPES: [Scope; 2] = [Scope::Event, Scope::Link];

/// A condition that is true or false for each element of a span.
#[derive(Debug)]
pub(crate) enum Condition {
    /// Has one result for all elements.
    OfSpan(Predicate),
    /// A single comparison.
    OfElement(Arc<Predicate>),
    Logic(LogicOp, Vec<Condition>),
}

/// True for a span if each condition has an element that meets it, and also meets a condition of every other group.
#[derive(Debug)]
pub struct SameElement {
    pub(crate) scope: Scope,
    /// The conditions, grouped by the fields that they name.
    pub(crate) groups: Vec<Vec<Condition>>,
    /// The same conditions, each for any element. The planner asks it what they depend on.
    pub(crate) independent: Predicate,
}

/// Chooses the element from which a field is read. Candidates are the elements that meet the most `conditions`. Of those
/// that have the field, the first one with the most `fields` is chosen.
#[derive(Debug)]
pub(crate) struct Choice {
    pub(crate) scope: Scope,
    pub(crate) conditions: Vec<Condition>,
    /// Every field of the scope that the query names.
    pub(crate) fields: Arc<FieldSet>,
}

/// The choices of a pipeline, one for each scope that it names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Choices(Vec<Arc<Choice>>);

/// The scope of a field of which each of the span's own elements has a value.
pub(crate) fn element_scope(field: &Field) -> Option<Scope> {
    match field.name {
        _ if field.of_parent => None,
        Name::Attribute(scope, _) => scope.filter(|scope| scope_repeats(*scope)),
        Name::Intrinsic(Intrinsic::EventName | Intrinsic::EventTimeSinceStart, _) => Some(Scope::Event),
        Name::Intrinsic(Intrinsic::LinkTraceId | Intrinsic::LinkSpanId, _) => Some(Scope::Link),
        _ => None,
    }
}

/// The predicates that tie the operands of `&&`, or the fields of one comparison, to one element. Empty if `expr` names only
/// one field of each scope.
pub(crate) fn same_element(expr: &Expr) -> Result<Vec<Predicate>> {
    let mut predicates = Vec::new();
    for scope in SCOPES {
        let (exprs, mut groups) = (conditions_on(scope, expr), BTreeMap::<_, Vec<_>>::new());
        let is_alternative = matches!(exprs[..], [Expr::Logic(..)]);
        if is_alternative || exprs.iter().flat_map(|expr| tested_fields(expr)).all_equal() {
            continue;
        }
        for (at, expr) in exprs.iter().enumerate() {
            // A condition on several fields is a group of its own.
            let key = tested_fields(expr).into_iter().exactly_one().map_err(|_| at);
            groups.entry(key).or_default().push(Condition::new(expr)?);
        }
        predicates.push(Predicate::SameElement(Arc::new(SameElement {
            scope,
            groups: groups.into_values().collect(),
            independent: and(exprs.into_iter().map(independent).try_collect()?),
        })));
    }
    Ok(predicates)
}

fn independent(expr: &Expr) -> Result<Predicate> {
    match expr {
        Expr::Logic(LogicOp::And, operands) => operands.iter().map(independent).try_collect().map(Predicate::And),
        Expr::Logic(LogicOp::Or, operands) => operands.iter().map(independent).try_collect().map(Predicate::Or),
        _ => compile_independent(expr),
    }
}

/// The operands of `&&`, without regard to brackets; any other expression is its own operand.
pub(crate) fn conjuncts(expr: &Expr) -> Vec<&Expr> {
    match expr {
        Expr::Logic(LogicOp::And, operands) => operands.iter().flat_map(conjuncts).collect(),
        _ => vec![expr],
    }
}

/// The conjuncts that test elements of this scope, and none of the other.
fn conditions_on(scope: Scope, expr: &Expr) -> Vec<&Expr> {
    let mut exprs = conjuncts(expr);
    exprs.retain(|expr| tested_fields(expr).iter().filter_map(element_scope).dedup().eq([scope]));
    exprs
}

/// The fields of elements that a condition names outside of negations.
fn tested_fields(expr: &Expr) -> BTreeSet<Field> {
    let mut fields = FieldSet::new();
    match expr {
        Expr::Logic(_, operands) => return operands.iter().flat_map(tested_fields).collect(),
        Expr::Not(inner) if !matches!(**inner, Expr::Field(_)) => {}
        _ if matches!(expr.as_comparison(), Some((_, CompareOp::Eq, Static::Nil))) => {}
        _ => expr_fields(expr, &mut fields),
    }
    fields
        .into_iter()
        .filter(|field| element_scope(field).is_some())
        .collect()
}

impl Condition {
    fn new(expr: &Expr) -> Result<Self> {
        Ok(match expr {
            _ if tested_fields(expr).is_empty() => Self::OfSpan(Predicate::compile(Some(expr))?),
            Expr::Logic(op, operands) => Self::Logic(*op, operands.iter().map(Self::new).try_collect()?),
            _ => Self::OfElement(compile_independent(expr)?.into()),
        })
    }
}

impl Choices {
    /// `read_later` are the fields that a metrics function reads from the pipeline's spans.
    pub(crate) fn new(pipeline: &Pipeline, read_later: &[&Field]) -> Result<Self> {
        let mut named = FieldSet::new();
        let mut choices = Vec::new();
        mentioned(pipeline, &mut named);
        named.extend(read_later.iter().copied().cloned());
        for scope in SCOPES {
            let fields = FieldSet::from_iter(
                named
                    .iter()
                    .filter(|field| element_scope(field) == Some(scope))
                    .cloned(),
            );
            if !fields.is_empty() {
                let exprs = returning_filters(pipeline)
                    .into_iter()
                    .flat_map(|filter| conditions_on(scope, filter));
                let conditions = exprs.map(Condition::new).try_collect()?;
                choices.push(Arc::new(Choice {
                    scope,
                    conditions,
                    fields: fields.into(),
                }));
            }
        }
        Ok(Self(choices))
    }

    /// `None` for a field that is none of an element.
    pub(crate) fn of(&self, field: &Field) -> Option<&Choice> {
        self.0
            .iter()
            .map(|choice| &**choice)
            .find(|choice| choice.fields.contains(field))
    }
}

/// The filters whose spans a pipeline can return: all but the left sides of relations.
fn returning_filters(pipeline: &Pipeline) -> Vec<&Expr> {
    fn of(expr: &SpansetExpr) -> Vec<&Expr> {
        match expr {
            SpansetExpr::Filter(filter) => filter.iter().collect(),
            SpansetExpr::Pipeline(pipeline) => returning_filters(pipeline),
            SpansetExpr::Op { op, lhs, rhs } => match op {
                SpansetOp::Structural(_, Flavour::Plain | Flavour::Negated) | SpansetOp::Link(_, false) => of(rhs),
                _ => [of(lhs), of(rhs)].concat(),
            },
        }
    }
    let filters = pipeline.stages.iter().flat_map(|stage| match stage {
        Stage::Spanset(expr) => of(expr),
        _ => Vec::new(),
    });
    filters.collect()
}
