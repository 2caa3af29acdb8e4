//! Type checking and semantic validation of a parsed query: types, operators, arguments.
//!
//! Attributes have no type until the data is read, so they are compatible with every type here; at run time a type
//! mismatch does not match, and is not an error. The same queries are rejected as in Tempo, with two exceptions:
//! `parent.` and arithmetic or comparison between aggregates are supported; spanset operators over several spansets per
//! trace are rejected here, before anything is read, rather than at run time.

use itertools::Itertools as _;
use model::Scope;

use crate::ast::{
    Aggregate, ArithOp, Body, Expr, FirstStage, Function, MetricsExpr, Pipeline, Query, ScalarExpr, ScalarFilter,
    SecondStage, SpansetExpr, Stage,
};
use crate::error::{Error, Result, shortened};
use crate::field::{Field, Name, Type};
use crate::lex::{Sym, Tok, Token, lex, position};
use crate::limits;
use crate::pattern::compile_regex;
use crate::value::{CompareOp, Static};

/// Checks a whole query.
pub(crate) fn check_query(query: &Query) -> Result<()> {
    match &query.body {
        Body::Search(pipeline) => check_pipeline(pipeline).map(drop),
        Body::Metrics(metrics) => check_metrics(metrics),
    }
}

/// Checks the expression inside `{ }`.
pub(crate) fn check_filter(expr: &Expr) -> Result<()> {
    match check_expr(expr)? {
        Type::Bool | Type::Unknown => Ok(()),
        _ => refuse(format!(
            "a filter needs a condition that is true or false: {{ {expr} }}"
        )),
    }
}

/// Longer quotes are not located: the search could be slow on repetitive text.
const QUOTED_TOKENS_MAX: usize = 64;

/// Appends the position of the part that an error quotes at its end, if the query contains that part as printed.
pub(crate) fn located(text: &str, error: Error) -> Error {
    let Error::Invalid { message } = error else {
        return error;
    };
    let place = message.split_once(": ").and_then(|(_, quoted)| {
        let (mut tokens, mut quoted) = (lex(text).ok()?, lex(quoted).ok()?);
        // Drop the `End` token.
        quoted.pop();
        let start = offset_of(&quoted, &tokens).or_else(|| {
            // Brackets are printed where the tree needs them, not where they were written.
            let is_bracket = |token: &Token<'_>| matches!(token.tok, Tok::Sym(Sym::ParenOpen | Sym::ParenClose));
            tokens.retain(|token| !is_bracket(token));
            quoted.retain(|token| !is_bracket(token));
            offset_of(&quoted, &tokens)
        })?;
        Some(position(text, start))
    });
    match place {
        Some((line, col)) => Error::invalid(format!("{} (line {line}, col {col})", shortened(message))),
        None => Error::invalid(shortened(message)),
    }
}

/// The byte offset of the first occurrence of `wanted` in `tokens`.
fn offset_of(wanted: &[Token<'_>], tokens: &[Token<'_>]) -> Option<usize> {
    if wanted.is_empty() || wanted.len() > QUOTED_TOKENS_MAX {
        return None;
    }
    let is_match = |tokens: &&[Token<'_>]| tokens.iter().zip(wanted).all(|(token, wanted)| token.tok == wanted.tok);
    tokens
        .windows(wanted.len())
        .find(is_match)?
        .first()
        .map(|first| first.start)
}

fn refuse<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::invalid(message))
}

/// Whether a pipeline may produce several spansets per trace.
type MayBeSeveral = bool;

fn check_pipeline(pipeline: &Pipeline) -> Result<MayBeSeveral> {
    let mut several = false;
    for stage in &pipeline.stages {
        match stage {
            Stage::Spanset(expr) => several |= check_spanset(expr)?,
            Stage::Scalar(filter) => check_scalar_filter(filter)?,
            Stage::By(expr) => {
                check_expr(expr)?;
                if !references_span(expr) {
                    return refuse(format!("by() needs an expression that refers to the span: by({expr})"));
                }
                several = true;
            }
            Stage::Coalesce => several = false,
            Stage::Select(_) => {}
        }
    }
    Ok(several)
}

fn check_spanset(expr: &SpansetExpr) -> Result<MayBeSeveral> {
    match expr {
        SpansetExpr::Filter(None) => Ok(false),
        SpansetExpr::Filter(Some(expr)) => check_filter(expr).map(|()| false),
        SpansetExpr::Pipeline(pipeline) => check_pipeline(pipeline),
        SpansetExpr::Op { lhs, rhs, .. } => {
            if check_spanset(lhs)? | check_spanset(rhs)? {
                return refuse(format!(
                    "a trace has several spansets here; merge them with coalesce() first: {expr}"
                ));
            }
            Ok(false)
        }
    }
}

fn check_scalar_filter(filter: &ScalarFilter) -> Result<()> {
    let (lhs, rhs) = (check_scalar(&filter.lhs)?, check_scalar(&filter.rhs)?);
    if !comparable(lhs, rhs) || lhs == Type::Nil || rhs == Type::Nil {
        return refuse(format!("both sides must be of one type: {filter}"));
    }
    Ok(())
}

fn check_scalar(scalar: &ScalarExpr) -> Result<Type> {
    match scalar {
        ScalarExpr::Static(value) => Ok(value.ty()),
        ScalarExpr::Aggregate(Aggregate::Count, _) => Ok(Type::Int),
        ScalarExpr::Aggregate(_, None) => refuse(format!("aggregate needs an expression: {scalar}")),
        ScalarExpr::Aggregate(aggregate, Some(expr)) => {
            let ty = check_expr(expr)?;
            if !may_be_numeric(ty) {
                return refuse(format!("only numbers can be aggregated: {scalar}"));
            }
            if !references_span(expr) {
                return refuse(format!(
                    "an aggregate needs an expression that refers to the span: {scalar}"
                ));
            }
            Ok(match (aggregate, ty) {
                (Aggregate::Avg, Type::Int) => Type::Float,
                // An attribute of any type is a number by the time it is compared.
                (_, Type::Unknown) => Type::Float,
                _ => ty,
            })
        }
        ScalarExpr::Arith { op, lhs, rhs } => {
            let (left, right) = (check_scalar(lhs)?, check_scalar(rhs)?);
            if !left.is_numeric() || !right.is_numeric() {
                return refuse(format!("this operator does not take these types: {scalar}"));
            }
            Ok(arith_type(*op, left, right))
        }
        ScalarExpr::Pipeline(pipeline, value) => {
            if check_pipeline(pipeline)? {
                return refuse(format!(
                    "aggregates in brackets need one spanset per trace; merge them with coalesce() first: {scalar}"
                ));
            }
            check_scalar(value)
        }
    }
}

fn arith_type(op: ArithOp, lhs: Type, rhs: Type) -> Type {
    match (lhs, rhs) {
        (Type::Unknown, _) | (_, Type::Unknown) => Type::Unknown,
        // A ratio of two durations is a plain number, a duration times a number is a duration.
        (Type::Duration, Type::Duration) if op == ArithOp::Div => Type::Float,
        (Type::Duration, _) | (_, Type::Duration) => Type::Duration,
        (Type::Float, _) | (_, Type::Float) => Type::Float,
        _ => Type::Int,
    }
}

fn may_be_numeric(ty: Type) -> bool {
    ty.is_numeric() || ty == Type::Unknown
}

/// Whether values of these types can be compared; unknown is compatible with every type.
fn comparable(lhs: Type, rhs: Type) -> bool {
    lhs == rhs || lhs == Type::Unknown || rhs == Type::Unknown || (lhs.is_numeric() && rhs.is_numeric())
}

fn check_expr(expr: &Expr) -> Result<Type> {
    match expr {
        Expr::Static(value) => Ok(value.ty()),
        Expr::Field(field) if matches!(field.name, Name::Any(_)) => refuse(misplaced_wildcard(field)),
        Expr::Field(field) => Ok(field.ty()),
        // Like `name != nil`, this is allowed for a field that is always present.
        Expr::Not(inner)
            if let Expr::Compare {
                op: CompareOp::Eq,
                lhs,
                rhs,
            } = &**inner
                && [lhs, rhs]
                    .iter()
                    .any(|side| matches!(***side, Expr::Static(Static::Nil))) =>
        {
            check_compare(inner, CompareOp::Ne, lhs, rhs)
        }
        Expr::Not(inner) => match check_expr(inner)? {
            Type::Bool | Type::Unknown => Ok(Type::Bool),
            _ => refuse(format!("this operator does not take this type: {expr}")),
        },
        Expr::Neg(inner) => match check_expr(inner)? {
            ty if may_be_numeric(ty) => Ok(ty),
            _ => refuse(format!("this operator does not take this type: {expr}")),
        },
        Expr::Logic(op, operands) => {
            for operand in operands {
                if !matches!(check_expr(operand)?, Type::Bool | Type::Unknown) {
                    let word = op.symbol();
                    return refuse(format!(
                        "operands of {word} must resolve to a boolean, {operand} does not: {expr}"
                    ));
                }
            }
            Ok(Type::Bool)
        }
        Expr::Compare { op, lhs, rhs } => check_compare(expr, *op, lhs, rhs),
        Expr::Arith { op, lhs, rhs } => {
            let (left, right) = (check_expr(lhs)?, check_expr(rhs)?);
            if !may_be_numeric(left) || !may_be_numeric(right) {
                return refuse(format!("this operator does not take these types: {expr}"));
            }
            let zero = matches!(**rhs, Expr::Static(Static::Int(0) | Static::Duration(0)));
            if zero && matches!(op, ArithOp::Div | ArithOp::Mod) {
                return refuse(format!("division by zero: {expr}"));
            }
            Ok(arith_type(*op, left, right))
        }
    }
}

pub(crate) fn misplaced_wildcard(field: &Field) -> String {
    let quoted = field.to_string().replace('*', "\"*\"");
    format!("any attribute can only be compared with a value, by = or =~, and the one named * is {quoted}: {field}")
}

fn check_compare(expr: &Expr, op: CompareOp, lhs: &Expr, rhs: &Expr) -> Result<Type> {
    let is_any = |side: &Expr| matches!(side, Expr::Field(Field { name: Name::Any(_), .. }));
    let is_value = |side: &Expr| matches!(side, Expr::Static(value) if *value != Static::Nil);
    match (op, rhs) {
        (CompareOp::Eq, _) if (is_any(lhs) && is_value(rhs)) || (is_value(lhs) && is_any(rhs)) => {
            return Ok(Type::Bool);
        }
        (CompareOp::Match, Expr::Static(Static::Str(pattern))) if is_any(lhs) => {
            return compile_regex(pattern).map(|_| Type::Bool);
        }
        _ => {}
    }
    let (left, right) = (check_expr(lhs)?, check_expr(rhs)?);
    if left == Type::Nil || right == Type::Nil {
        return check_nil(expr, op, lhs, rhs);
    }
    if matches!(op, CompareOp::Match | CompareOp::NotMatch) {
        let Expr::Static(Static::Str(pattern)) = rhs else {
            return refuse(format!("regular expressions must be literal strings: {expr}"));
        };
        if !matches!(left, Type::String | Type::Unknown) {
            return refuse(format!("this operator does not take these types: {expr}"));
        }
        compile_regex(pattern)?;
        return Ok(Type::Bool);
    }
    if !comparable(left, right) {
        let remedy = match (left, right) {
            (Type::Status | Type::Kind | Type::Duration, Type::String) => "write the value without quotes; ",
            _ => "",
        };
        return refuse(format!("{remedy}both sides must be of one type: {expr}"));
    }
    let ordered = !matches!(op, CompareOp::Eq | CompareOp::Ne);
    let unordered_type = |ty: Type| matches!(ty, Type::Status | Type::Kind | Type::Bool);
    if ordered && (unordered_type(left) || unordered_type(right)) {
        return refuse(format!("this operator does not take these types: {expr}"));
    }
    Ok(Type::Bool)
}

/// `x = nil` tests whether x is missing, so x must be optional.
fn check_nil(expr: &Expr, op: CompareOp, lhs: &Expr, rhs: &Expr) -> Result<Type> {
    if !matches!(op, CompareOp::Eq | CompareOp::Ne) {
        return refuse(format!("nil can only be compared with = and !=: {expr}"));
    }
    for side in [lhs, rhs] {
        match side {
            Expr::Static(Static::Nil) => {}
            // `!= nil` on a field that is always present is pointless but harmless.
            Expr::Field(_) if op == CompareOp::Ne => {}
            Expr::Field(field) if field.of_parent => {}
            Expr::Field(Field {
                name: Name::Intrinsic(which, _),
                ..
            }) if !which.may_be_nil() => {
                return refuse(format!("intrinsics cannot be compared with nil: {expr}"));
            }
            Expr::Field(Field {
                name: Name::Attribute(Some(Scope::Resource), key),
                ..
            }) if &**key == "service.name" => {
                return refuse(format!("resource.service.name cannot be compared with nil: {expr}"));
            }
            Expr::Field(_) => {}
            _ => return refuse(format!("only attributes can be compared with nil: {expr}")),
        }
    }
    Ok(Type::Bool)
}

pub(crate) fn references_span(expr: &Expr) -> bool {
    match expr {
        Expr::Static(_) => false,
        Expr::Field(_) => true,
        Expr::Not(inner) | Expr::Neg(inner) => references_span(inner),
        Expr::Logic(_, operands) => operands.iter().any(references_span),
        Expr::Compare { lhs, rhs, .. } | Expr::Arith { lhs, rhs, .. } => references_span(lhs) || references_span(rhs),
    }
}

/// Type of the samples of series.
pub(crate) fn series_type(metrics: &MetricsExpr) -> Type {
    match metrics {
        MetricsExpr::Pipeline { first, .. } => measured_type(first),
        MetricsExpr::Math { op, lhs, rhs } => arith_type(*op, series_type(lhs), series_type(rhs)),
        MetricsExpr::Scalar(_) => Type::Float,
        MetricsExpr::Staged(inner, _) => series_type(inner),
    }
}

/// The type of the values that a first stage measures.
pub(crate) fn measured_type(first: &FirstStage) -> Type {
    match &first.function {
        // These samples are counts, whatever the type of the field.
        Function::HistogramOverTime(_) | Function::CountDistinctOverTime(_) => Type::Float,
        function => function.measured_field().map_or(Type::Float, Field::ty),
    }
}

fn check_metrics(metrics: &MetricsExpr) -> Result<()> {
    match metrics {
        MetricsExpr::Scalar(_) => Ok(()),
        MetricsExpr::Math { lhs, rhs, .. } => {
            for side in [lhs, rhs] {
                check_metrics(side)?;
                if has_compare(side) {
                    return refuse(format!("compare() cannot take part in maths: {metrics}"));
                }
            }
            Ok(())
        }
        MetricsExpr::Staged(inner, second) => {
            check_metrics(inner)?;
            check_second(second, has_compare(inner))
        }
        MetricsExpr::Pipeline { spans, first, second } => {
            check_pipeline(spans)?;
            check_first(first)?;
            check_second(second, matches!(first.function, Function::Compare { .. }))
        }
    }
}

fn has_compare(metrics: &MetricsExpr) -> bool {
    match metrics {
        MetricsExpr::Scalar(_) => false,
        MetricsExpr::Math { lhs, rhs, .. } => has_compare(lhs) || has_compare(rhs),
        MetricsExpr::Staged(inner, _) => has_compare(inner),
        MetricsExpr::Pipeline { first, .. } => matches!(first.function, Function::Compare { .. }),
    }
}

fn check_first(first: &FirstStage) -> Result<()> {
    if let Some(field) = first.function.measured_field()
        && !may_be_numeric(field.ty())
        && !first.function.counts_distinct_values()
    {
        return refuse(format!("{} needs a number: {field}", first.function.word()));
    }
    let mut by_max = limits::METRICS_BY_MAX;
    match &first.function {
        Function::HistogramOverTime(_) => by_max = limits::METRICS_BY_BUCKETED_MAX,
        Function::QuantileOverTime(_, quantiles) => {
            if let Some(bad) = quantiles.iter().find(|q| !(0.0..=1.0).contains(*q)) {
                return refuse(format!("quantile must be between 0 and 1: {bad:?}"));
            }
            by_max = limits::METRICS_BY_BUCKETED_MAX;
        }
        Function::Compare {
            selection,
            top,
            window_unix_nanos,
        } => {
            if let Some(expr) = selection {
                check_filter(expr)?;
            }
            if *top == 0 || *top > limits::COMPARE_TOP_MAX {
                return refuse(format!(
                    "compare() topN must be between 1 and {}: {first}",
                    limits::COMPARE_TOP_MAX
                ));
            }
            if window_unix_nanos.is_some_and(|(start, end)| start < 0 || end <= start) {
                return refuse(format!("compare() selection window must end after it starts: {first}"));
            }
            if !first.by.is_empty() {
                return refuse(format!("compare() cannot be grouped: {}", by_clause(&first.by)));
            }
        }
        _ => {}
    }
    if first.by.len() > by_max {
        return refuse(format!(
            "{} takes at most {by_max} by() attributes: {}",
            first.function.word(),
            by_clause(&first.by)
        ));
    }
    Ok(())
}

fn by_clause(fields: &[Field]) -> String {
    format!("by({})", fields.iter().format(", "))
}

fn check_second(second: &[SecondStage], after_compare: bool) -> Result<()> {
    let shown = |stage: &SecondStage| stage.to_string().trim_start_matches([' ', '|']).to_owned();
    if let Some(next) = second.first().filter(|_| after_compare) {
        return refuse(format!(
            "compare() cannot be followed by another stage: {}",
            shown(next)
        ));
    }
    for stage in second {
        if let SecondStage::TopK(0) | SecondStage::BottomK(0) = stage {
            return refuse(format!(
                "topk() and bottomk() must keep at least one series: {}",
                shown(stage)
            ));
        }
    }
    Ok(())
}
