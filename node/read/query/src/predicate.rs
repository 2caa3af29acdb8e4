//! A compiled span filter, split into vectorized parts and parts that are evaluated span by span.
//!
//! A [`Predicate`] is true or false for a span, never in between: comparisons with a missing value are false, so "not"
//! is the complement. Evaluating it over a chunk is in [`crate::engine::filter`].

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use itertools::Itertools as _;
use model::{Scope, TraceId};

use crate::ast::{Expr, LogicOp};
use crate::check::references_span;
use crate::elements::{SameElement, conjuncts, same_element};
use crate::engine::filter::may_satisfy;
use crate::engine::llm::{may_have_steps, source_columns};
use crate::engine::row_expr::{self, Program};
use crate::error::Result;
use crate::field::{Field, FieldSet, Intrinsic, Name, PRECEDENCE, Type};
use crate::links::{SpanSet, is_wait};
use crate::matcher::Matcher;
use crate::source::{Chunk, ColumnRef};
use crate::value::{CompareOp, Static};

#[derive(Clone, Debug)]
pub enum Predicate {
    All,
    Nothing,
    And(Vec<Predicate>),
    Or(Vec<Predicate>),
    Not(Box<Predicate>),
    /// The field's value satisfies the matcher.
    Match(Field, Matcher),
    /// The field has a value.
    Exists(Field),
    HasNoParentId,
    /// The span has neither a parent id nor a parent in the tree. Decided without the rest of the trace, which is wrong
    /// only for a server span without a parent id whose client span, with the same id, is in another chunk: see
    /// [`model::tree`].
    IsRoot,
    /// The span is among those that the link operator with this text returns; `None` until links are resolved.
    Linked(String, Option<Arc<SpanSet>>),
    /// Conditions hold for one event, or for one link.
    SameElement(Arc<SameElement>),
    /// Anything else, span by span.
    PerSpan(Program),
}

impl Predicate {
    /// Compiles the inside of `{ }`. The expression has passed [`crate::check`].
    pub(crate) fn compile(expr: Option<&Expr>) -> Result<Predicate> {
        expr.map_or(Ok(Predicate::All), compile)
    }

    /// Whether the result for a span can change when more spans of its trace are known.
    pub(crate) fn needs_whole_trace(&self) -> bool {
        match self {
            Predicate::All
            | Predicate::Nothing
            | Predicate::HasNoParentId
            | Predicate::IsRoot
            | Predicate::Linked(..) => false,
            Predicate::And(parts) | Predicate::Or(parts) => parts.iter().any(Predicate::needs_whole_trace),
            Predicate::Not(inner) => inner.needs_whole_trace(),
            Predicate::SameElement(same) => same.independent.needs_whole_trace(),
            Predicate::Match(field, _) | Predicate::Exists(field) => field.needs_whole_trace(),
            Predicate::PerSpan(program) => program.fields.iter().any(Field::needs_whole_trace),
        }
    }

    /// Whether the predicate tests for root spans.
    pub(crate) fn needs_roots(&self) -> bool {
        match self {
            Predicate::HasNoParentId | Predicate::IsRoot => true,
            Predicate::And(parts) | Predicate::Or(parts) => parts.iter().any(Predicate::needs_roots),
            Predicate::Not(inner) => inner.needs_roots(),
            Predicate::SameElement(same) => same.independent.needs_roots(),
            _ => false,
        }
    }

    /// Whether the predicate can change from false to true for a span once the rest of the trace is known.
    pub(crate) fn may_become_true(&self) -> bool {
        match self {
            Predicate::And(parts) | Predicate::Or(parts) => parts.iter().any(Predicate::may_become_true),
            Predicate::Not(inner) => inner.needs_whole_trace() || inner.needs_roots(),
            Predicate::SameElement(same) => same.independent.may_become_true(),
            _ => self.needs_whole_trace(),
        }
    }

    /// A predicate that is true wherever this one could be true once the rest of the trace is known.
    pub(crate) fn relaxed(&self) -> Predicate {
        // The rest of the trace decides which span of a model call counts, but makes no other span a call.
        let has = |key| Predicate::Exists(Field::attribute(Some(Scope::Span), key));
        self.relaxed_with(&|condition| match condition.needs_step() {
            true => or(model::llm::marking_keys().map(has).collect()),
            false => Predicate::All,
        })
    }

    /// Replaces each condition that may become true.
    fn relaxed_with(&self, replace: &dyn Fn(&Predicate) -> Predicate) -> Predicate {
        let all = |parts: &[Predicate]| parts.iter().map(|part| part.relaxed_with(replace)).collect();
        match self {
            _ if !self.may_become_true() => self.clone(),
            Predicate::And(parts) => and(all(parts)),
            Predicate::Or(parts) => or(all(parts)),
            _ => replace(self),
        }
    }

    /// Whether only steps of agents can match.
    pub(crate) fn needs_step(&self) -> bool {
        match self {
            Predicate::Match(field, _) | Predicate::Exists(field) => field.reads_step(),
            Predicate::And(parts) => parts.iter().any(Predicate::needs_step),
            _ => false,
        }
    }

    /// False only if the chunk's metadata shows that no span can match.
    pub(crate) fn may_match(&self, chunk: &dyn Chunk) -> bool {
        match self {
            Predicate::Nothing => false,
            Predicate::And(parts) => parts.iter().all(|part| part.may_match(chunk)),
            Predicate::Or(parts) => parts.iter().any(|part| part.may_match(chunk)),
            Predicate::Match(field, _) | Predicate::Exists(field) if field.reads_step() => may_have_steps(chunk),
            Predicate::Exists(field) if marks_steps(field) => may_have_steps(chunk),
            Predicate::Match(field, matcher) => may_match_field(field, matcher, chunk),
            Predicate::Exists(Field {
                name: Name::Attribute(scope, key),
                ..
            }) => attribute_columns(*scope, key)
                .iter()
                .any(|column| chunk.may_satisfy(column, &|_| true)),
            Predicate::Linked(_, Some(spans)) => chunk.may_hold_any(spans.traces()),
            _ => true,
        }
    }

    /// Whether the condition typically holds for many spans of a service.
    pub(crate) fn is_common(&self) -> bool {
        match self {
            Predicate::Match(field, _) => *field == Field::intrinsic(Intrinsic::Kind),
            Predicate::Or(parts) => parts.iter().all(Predicate::is_common),
            other => matches!(other, Predicate::Exists(_)),
        }
    }

    pub(crate) fn is_on_resource(&self) -> bool {
        matches!(self, Predicate::Match(field, _) if matches!(field.name, Name::Attribute(Some(Scope::Resource), _)))
    }

    /// Whether every match has to meet a condition on its resource.
    pub(crate) fn selects_resources(&self) -> bool {
        match self {
            Predicate::And(parts) => parts.iter().any(Predicate::is_on_resource),
            other => other.is_on_resource(),
        }
    }

    /// Whether a chunk that [lists its resources](Chunk::lists_resources) probably has a match, given that it may.
    pub(crate) fn is_decided_by_resources(&self) -> bool {
        match self {
            Predicate::And(parts) => {
                self.selects_resources() && parts.iter().all(|part| part.is_on_resource() || part.is_common())
            }
            other => matches!(other, Predicate::All) || other.is_on_resource(),
        }
    }

    /// False only if no part of a span in the chunk can make the predicate true for a span that it is folded into.
    pub(crate) fn may_gain_from(&self, chunk: &dyn Chunk) -> bool {
        match self {
            Predicate::And(parts) | Predicate::Or(parts) => parts.iter().any(|part| part.may_gain_from(chunk)),
            Predicate::SameElement(same) => same.independent.may_gain_from(chunk),
            Predicate::Match(field, _) => field.is_added_by_parts() && self.may_match(chunk),
            _ => self.fields().iter().any(Field::is_added_by_parts),
        }
    }

    /// If a span may match only by the values of two parts: a filter for the spans that have one of them.
    pub(crate) fn matches_of_one_part(&self) -> Option<Predicate> {
        /// Lists the conditions on fields that parts add, and returns how many of them have to hold at once.
        fn list(predicate: &Predicate, conditions: &mut Vec<Predicate>) -> usize {
            let fields = predicate.fields();
            match predicate {
                _ if !fields.iter().any(Field::is_added_by_parts) => 0,
                Predicate::And(parts) => parts.iter().map(|part| list(part, conditions)).sum(),
                Predicate::Or(parts) => parts.iter().map(|part| list(part, conditions)).max().unwrap_or(0),
                Predicate::SameElement(same) => list(&same.independent, conditions),
                _ => {
                    let is_single = fields.len() == 1
                        && !fields[0].reads_step()
                        && fields[0] != Field::intrinsic(Intrinsic::Error)
                        && !matches!(predicate, Predicate::PerSpan(_));
                    conditions.push(if is_single { predicate.relaxed() } else { Predicate::All });
                    if is_single { 1 } else { 2 }
                }
            }
        }
        let mut conditions = Vec::new();
        (list(self, &mut conditions) > 1).then_some(Predicate::Or(conditions))
    }

    /// [`Predicate::relaxed`] for a scan that does not follow links, and has no prices. Model calls are taken as each chunk
    /// has them.
    pub(crate) fn relaxed_without_links(&self) -> Predicate {
        let fields = self.fields();
        match self {
            _ if !fields.iter().any(is_wait) && !fields.contains(&Field::intrinsic(Intrinsic::LlmCost)) => self
                .relaxed_with(&|condition| {
                    let fields = condition.fields();
                    let is_local = !condition.needs_roots()
                        && fields
                            .iter()
                            .all(|field| field.reads_step() || !field.needs_whole_trace());
                    if is_local { condition.clone() } else { Predicate::All }
                }),
            Predicate::And(parts) => and(parts.iter().map(Predicate::relaxed_without_links).collect()),
            _ => Predicate::All,
        }
    }

    /// Whether only running spans can match.
    pub(crate) fn needs_running(&self) -> bool {
        match self {
            Predicate::And(parts) => parts.iter().any(Predicate::needs_running),
            Predicate::Match(field, matcher) => is_running(field) && !matcher.accepts_bool(false),
            _ => false,
        }
    }

    /// Whether only failed spans can match.
    pub(crate) fn needs_failure(&self) -> bool {
        match self {
            Predicate::And(parts) => parts.iter().any(Predicate::needs_failure),
            Predicate::Match(field, matcher) => {
                *field == Field::intrinsic(Intrinsic::Failed) && !matcher.accepts_bool(false)
            }
            _ => false,
        }
    }

    /// The fields that the predicate reads.
    pub(crate) fn fields(&self) -> FieldSet {
        let mut fields = FieldSet::new();
        self.add_fields(&mut fields);
        fields
    }

    pub(crate) fn add_fields(&self, out: &mut FieldSet) {
        match self {
            Predicate::All
            | Predicate::Nothing
            | Predicate::HasNoParentId
            | Predicate::IsRoot
            | Predicate::Linked(..) => {}
            Predicate::And(parts) | Predicate::Or(parts) => parts.iter().for_each(|part| part.add_fields(out)),
            Predicate::Not(inner) => inner.add_fields(out),
            Predicate::SameElement(same) => same.independent.add_fields(out),
            Predicate::Match(field, _) | Predicate::Exists(field) => out.extend([field.clone()]),
            Predicate::PerSpan(program) => out.extend(program.fields.iter().cloned()),
        }
    }
}

fn marks_steps(field: &Field) -> bool {
    matches!(&field.name, Name::Attribute(Some(Scope::Span), key) if model::llm::marking_keys().any(|known| known == &**key))
}

fn is_running(field: &Field) -> bool {
    *field == Field::intrinsic(Intrinsic::Running)
}

/// False only if the chunk's metadata shows that the matcher accepts no value of the field.
pub(crate) fn may_match_field(field: &Field, matcher: &Matcher, chunk: &dyn Chunk) -> bool {
    if is_running(field) {
        return matcher.accepts_bool(false) || chunk.may_contain(&ColumnRef::Unfinished, &Static::Bool(true));
    }
    let longest = match field.name {
        _ if field.of_parent => None,
        Name::Intrinsic(Intrinsic::Duration, _) => chunk.longest_span_nanos(),
        Name::Intrinsic(Intrinsic::TraceDuration, _) => chunk.longest_trace_nanos(),
        Name::Intrinsic(Intrinsic::Failed, _) => return matcher.accepts_bool(false) || chunk.may_have_failures(),
        _ => None,
    };
    if let Some(longest) = longest {
        return matcher.accepts_range(0, i64::try_from(longest).unwrap_or(i64::MAX))
            != model::column::FilterOutcome::No;
    }
    match (matcher.wanted(field.ty() == Type::Unknown), probed_columns(field)) {
        (Some(values), Some(columns)) => columns.iter().any(|column| {
            let may_contain = |value: &Static| {
                // Filters and lists hold text; for numbers only their range is known.
                let is_text = matches!(value, Static::Str(_));
                chunk.may_contain(column, value) && (is_text || may_satisfy(chunk, column, matcher))
            };
            values.iter().any(may_contain)
        }),
        // A span without a value for one of these intrinsics counts as having the empty string.
        (None, Some(_)) if matches!(field.name, Name::Intrinsic(..)) && matcher.accepts_str("") => true,
        (None, Some(columns)) => columns.iter().any(|column| may_satisfy(chunk, column, matcher)),
        (_, None) => true,
    }
}

/// Adds the fields that an expression reads.
pub(crate) fn expr_fields(expr: &Expr, out: &mut FieldSet) {
    match expr {
        Expr::Static(_) => {}
        Expr::Field(field) => out.extend([field.clone()]),
        Expr::Not(inner) | Expr::Neg(inner) => expr_fields(inner, out),
        Expr::Logic(_, operands) => operands.iter().for_each(|operand| expr_fields(operand, out)),
        Expr::Compare { lhs, rhs, .. } | Expr::Arith { lhs, rhs, .. } => {
            expr_fields(lhs, out);
            expr_fields(rhs, out);
        }
    }
}

/// The columns to probe for a value of the field. `None` if chunk metadata (Bloom filters) cannot rule the field out.
fn probed_columns(field: &Field) -> Option<Vec<ColumnRef>> {
    // A trace that is whole in the chunk has its root and all parents there; other traces get relaxed filters.
    Some(match &field.name {
        Name::Attribute(scope, key) | Name::Root(scope, key) => attribute_columns(*scope, key),
        Name::Request(key) => attribute_columns(Some(Scope::Span), key),
        Name::Intrinsic(which, _) if which.is_inherited() => source_columns(*which),
        Name::Any(_) => return None,
        Name::Intrinsic(which, _) => match which {
            Intrinsic::Name => vec![ColumnRef::Name],
            Intrinsic::Status => vec![ColumnRef::Status],
            Intrinsic::StatusMessage => vec![ColumnRef::StatusMessage],
            Intrinsic::SpanId => vec![ColumnRef::SpanId],
            Intrinsic::TraceId => vec![ColumnRef::TraceId],
            Intrinsic::EventName => vec![ColumnRef::EventName],
            Intrinsic::LinkTraceId => vec![ColumnRef::LinkTraceId],
            Intrinsic::LinkSpanId => vec![ColumnRef::LinkSpanId],
            Intrinsic::InstrumentationName => vec![ColumnRef::InstrumentationName],
            Intrinsic::InstrumentationVersion => vec![ColumnRef::InstrumentationVersion],
            _ => return None,
        },
    })
}

pub(crate) fn and(parts: Vec<Predicate>) -> Predicate {
    let mut kept = Vec::with_capacity(parts.len());
    for part in parts {
        match part {
            Predicate::All => {}
            Predicate::Nothing => return Predicate::Nothing,
            Predicate::And(inner) => kept.extend(inner),
            other => kept.push(other),
        }
    }
    match kept.len() {
        0 => Predicate::All,
        1 => kept.remove(0),
        _ => Predicate::And(kept),
    }
}

/// `x = "a" || x = "b"` becomes one set lookup.
pub(crate) fn or(parts: Vec<Predicate>) -> Predicate {
    let mut kept: Vec<Predicate> = Vec::with_capacity(parts.len());
    let mut text_lookups: HashMap<Field, usize> = HashMap::new();
    let alternatives = parts.into_iter().flat_map(|part| match part {
        Predicate::Or(inner) => inner,
        other => vec![other],
    });
    for alternative in alternatives {
        match alternative {
            Predicate::Nothing => {}
            Predicate::All => return Predicate::All,
            Predicate::Match(field, matcher) if matcher.is_text_lookup() => {
                let at = *text_lookups.entry(field.clone()).or_insert(kept.len());
                match kept.get_mut(at) {
                    Some(Predicate::Match(_, known)) => unite_texts(known, matcher),
                    _ => kept.push(Predicate::Match(field, matcher)),
                }
            }
            other => kept.push(other),
        }
    }
    match kept.len() {
        0 => Predicate::Nothing,
        1 => kept.remove(0),
        _ => Predicate::Or(kept),
    }
}

/// Both matchers are [text lookups](Matcher::is_text_lookup).
fn unite_texts(known: &mut Matcher, more: Matcher) {
    let texts_of = |matcher| match matcher {
        Matcher::Compare(_, text) => HashSet::from([text.display()]),
        Matcher::OneOf(texts) => texts,
        Matcher::Regex(_) | Matcher::NotRegex(_) => HashSet::new(),
    };
    let mut texts = texts_of(std::mem::replace(known, Matcher::OneOf(HashSet::new())));
    texts.extend(texts_of(more));
    *known = Matcher::OneOf(texts);
}

fn compile(expr: &Expr) -> Result<Predicate> {
    let mut parts = same_element(expr)?;
    match expr {
        // The conjuncts stay as predicates of their own, which prune chunks and rows by their columns.
        Expr::Logic(..) => parts.insert(0, compile_independent(expr)?),
        _ if parts.is_empty() => return compile_independent(expr),
        _ => {}
    }
    Ok(and(parts))
}

/// Compiles an expression without tying its operands to one event or link.
pub(crate) fn compile_independent(expr: &Expr) -> Result<Predicate> {
    if !references_span(expr) {
        let is_true = row_expr::constant(expr) == Static::Bool(true);
        return Ok(if is_true { Predicate::All } else { Predicate::Nothing });
    }
    match expr {
        Expr::Logic(LogicOp::And, _) => conjuncts(expr).into_iter().map(compile).try_collect().map(and),
        Expr::Logic(LogicOp::Or, operands) => operands.iter().map(compile).try_collect().map(or),
        // A field that is not a boolean is neither true nor false.
        Expr::Field(field) => Ok(equals_bool(field, true)),
        Expr::Not(inner) => compile_not(expr, inner),
        Expr::Compare { op, lhs, rhs } => compile_compare(expr, *op, lhs, rhs),
        Expr::Static(_) | Expr::Neg(_) | Expr::Arith { .. } => Ok(Predicate::PerSpan(Program::new(expr)?)),
    }
}

fn compile_not(expr: &Expr, inner: &Expr) -> Result<Predicate> {
    let (mut operand, mut wanted) = (inner, false);
    while let Expr::Not(inner) = operand {
        (operand, wanted) = (inner, !wanted);
    }
    match operand {
        Expr::Field(field) => Ok(equals_bool(field, wanted)),
        Expr::Logic(..) | Expr::Compare { .. } => Ok(match (wanted, compile(operand)?) {
            (true, same) => same,
            (false, Predicate::All) => Predicate::Nothing,
            (false, Predicate::Nothing) => Predicate::All,
            (false, other) => Predicate::Not(other.into()),
        }),
        // Not necessarily a boolean, so its negation is not the complement.
        _ => Ok(Predicate::PerSpan(Program::new(expr)?)),
    }
}

fn equals_bool(field: &Field, wanted: bool) -> Predicate {
    Predicate::Match(field.clone(), Matcher::Compare(CompareOp::Eq, Static::Bool(wanted)))
}

fn compile_compare(expr: &Expr, op: CompareOp, lhs: &Expr, rhs: &Expr) -> Result<Predicate> {
    let literal = |side: &Expr| (!references_span(side)).then(|| row_expr::constant(side));
    match (lhs, literal(lhs), rhs, literal(rhs)) {
        (Expr::Field(field), _, _, Some(value)) => compile_match(field, op, &value),
        (_, Some(value), Expr::Field(field), _) => match op.flipped() {
            Some(op) => compile_match(field, op, &value),
            None => Ok(Predicate::PerSpan(Program::new(expr)?)),
        },
        _ => Ok(Predicate::PerSpan(Program::new(expr)?)),
    }
}

fn compile_match(field: &Field, op: CompareOp, value: &Static) -> Result<Predicate> {
    let which = match &field.name {
        Name::Intrinsic(which, _) if !field.of_parent => Some(*which),
        _ => None,
    };
    if *value == Static::Nil {
        return Ok(match (op, which) {
            (CompareOp::Eq, Some(Intrinsic::ParentId)) => Predicate::HasNoParentId,
            (CompareOp::Eq, _) => Predicate::Not(Predicate::Exists(field.clone()).into()),
            (CompareOp::Ne, _) => Predicate::Exists(field.clone()),
            // A division by zero gives nil, and an ordered comparison with nil is false.
            _ => Predicate::Nothing,
        });
    }
    if which == Some(Intrinsic::NestedSetParent) {
        // The only negative value is -1, that of roots.
        match (op, value) {
            (CompareOp::Lt, Static::Int(0)) | (CompareOp::Le | CompareOp::Eq, Static::Int(-1)) => {
                return Ok(Predicate::IsRoot);
            }
            (CompareOp::Lt | CompareOp::Le, Static::Int(..0)) => return Ok(Predicate::Nothing),
            _ => {}
        }
    }
    let padded = match (which, op, value) {
        (Some(which), CompareOp::Eq | CompareOp::Ne, Static::Str(text)) => padded_id(which, text),
        _ => None,
    };
    let matcher = Matcher::new(op, padded.as_ref().unwrap_or(value))?;
    Ok(Predicate::Match(field.clone(), matcher))
}

/// Ids are compared as lower-case hex of full length, however many leading zeros were typed.
fn padded_id(which: Intrinsic, text: &str) -> Option<Static> {
    let width = match which {
        Intrinsic::TraceId | Intrinsic::LinkTraceId => 32,
        Intrinsic::SpanId | Intrinsic::ParentId | Intrinsic::LinkSpanId => 16,
        _ => return None,
    };
    if text.len() > width {
        return None;
    }
    let full = TraceId::parse_hex(text)?.to_string();
    Some(Static::str(&full[32 - width..]))
}

impl fmt::Display for Predicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Predicate::All => f.write_str("all"),
            Predicate::Nothing => f.write_str("nothing"),
            Predicate::HasNoParentId => f.write_str("names no parent"),
            Predicate::IsRoot => f.write_str("is root"),
            Predicate::Linked(operator, _) => write!(f, "returned by {operator}"),
            Predicate::Not(inner) => write!(f, "not ({inner})"),
            Predicate::And(parts) => write_parts(f, parts, " and "),
            Predicate::Or(parts) => write_parts(f, parts, " or "),
            Predicate::SameElement(same) => write!(f, "in one {} ({})", same.scope.word(), same.independent),
            Predicate::Exists(field) => write!(f, "{field} exists"),
            Predicate::PerSpan(program) => write!(f, "per span {{ {} }}", program.expr),
            Predicate::Match(field, matcher) => match matcher {
                Matcher::Compare(op, value) => write!(f, "{field} {} {value}", op.symbol()),
                Matcher::OneOf(texts) => {
                    let texts = texts.iter().map(|text| Static::str(text).to_string()).sorted();
                    write!(f, "{field} in ({})", texts.format(", "))
                }
                Matcher::Regex(regex) => write!(f, "{field} =~ {}", Static::str(regex.as_str())),
                Matcher::NotRegex(regex) => write!(f, "{field} !~ {}", Static::str(regex.as_str())),
            },
        }
    }
}

fn write_parts(f: &mut fmt::Formatter<'_>, parts: &[Predicate], separator: &str) -> fmt::Result {
    let parts = parts.iter().format_with(separator, |part, write| match part {
        Predicate::And(_) | Predicate::Or(_) => write(&format_args!("({part})")),
        _ => write(part),
    });
    write!(f, "{parts}")
}

/// The attribute columns a field may be read from, in order of precedence.
pub(crate) fn attribute_columns(scope: Option<Scope>, key: &Arc<str>) -> Vec<ColumnRef> {
    let column = |scope| ColumnRef::Attribute(scope, key.clone());
    match scope {
        Some(scope) => vec![column(scope)],
        None => PRECEDENCE.into_iter().map(column).collect(),
    }
}

/// The trace id that a span must have to satisfy the predicate, if it requires one.
pub(crate) fn only_trace(predicate: &Predicate) -> Option<TraceId> {
    match predicate {
        Predicate::And(parts) => parts.iter().find_map(only_trace),
        Predicate::Match(field, Matcher::Compare(CompareOp::Eq, Static::Str(text))) => match &field.name {
            Name::Intrinsic(Intrinsic::TraceId, _) if !field.of_parent => TraceId::parse_hex(text),
            _ => None,
        },
        _ => None,
    }
}
