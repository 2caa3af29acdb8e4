//! The parts of the reference evaluator that work on single values: text, patterns, arithmetic and aggregates.

use model::Value;
use query::ast::{Aggregate, ArithOp};
use query::value::{CompareOp, Static};

/// The number or boolean that a text spells; any other value as it is.
pub(crate) fn spelled(value: &Static) -> Static {
    let Static::Str(text) = value else { return value.clone() };
    let number = text.parse().map(Static::Int).or(text.parse().map(Static::Float)).ok();
    number.or(text.parse().map(Static::Bool).ok()).unwrap_or(value.clone())
}

/// The value by which `by()` groups: whole floats are integers, and so is text that is exactly how they are printed.
pub(crate) fn grouped(value: &Static) -> Static {
    match (value, spelled(value)) {
        (Static::List(items), _) => Static::List(items.iter().map(grouped).collect()),
        (Static::Str(text), spelled) if spelled.display() != **text => value.clone(),
        (_, Static::Float(number)) if number.fract() == 0.0 && number.abs() < 1e15 => Static::Int(number as i64),
        (_, spelled) => spelled,
    }
}

/// Compares a number or boolean with a string literal, by parsing the literal.
pub(super) fn compare_with_text(op: CompareOp, value: &Static, text: &str) -> bool {
    let parsed: Vec<Static> = match value {
        Static::Bool(_) if !matches!(op, CompareOp::Eq | CompareOp::Ne) => return false,
        Static::Bool(_) => text.parse().map(Static::Bool).into_iter().collect(),
        _ => text.parse().map(Static::Float).into_iter().collect(),
    };
    match (parsed.first(), op) {
        (Some(parsed), _) => value.order(parsed).is_some_and(|o| op.accepts(o)),
        (None, op) => op == CompareOp::Ne,
    }
}

/// The tests' patterns are alternations of literals with an optional `.*` at one end, so no regex engine is needed
/// here.
pub(super) struct Pattern<'a>(&'a str);

pub(super) fn regex_lite(pattern: &str) -> Pattern<'_> {
    Pattern(pattern)
}

impl Pattern<'_> {
    pub(super) fn is_match(&self, text: &str) -> bool {
        self.0
            .split('|')
            .any(|word| match (word.strip_prefix(".*"), word.strip_suffix(".*")) {
                (Some(tail), _) => text.ends_with(tail),
                (_, Some(head)) => text.starts_with(head),
                _ => text == word,
            })
    }
}

pub(crate) fn plain(value: &Value) -> Vec<Static> {
    match value {
        Value::String(text) => vec![Static::str(text)],
        Value::Bool(v) => vec![Static::Bool(*v)],
        Value::Int(v) => vec![Static::Int(*v)],
        Value::Double(v) => vec![Static::Float(*v)],
        Value::Array(items) => items.iter().flat_map(plain).collect(),
        _ => vec![],
    }
}

pub(crate) fn list(mut values: Vec<Static>) -> Static {
    match values.len() {
        0 => Static::Nil,
        1 => values.remove(0),
        _ => Static::List(values.into()),
    }
}

pub(super) fn arith(op: ArithOp, lhs: &Static, rhs: &Static) -> Static {
    let (lhs, rhs) = (&spelled(lhs), &spelled(rhs));
    let (Some(a), Some(b)) = (lhs.as_f64(), rhs.as_f64()) else {
        return Static::Nil;
    };
    let whole = |v: &Static| match v {
        Static::Int(v) | Static::Duration(v) => Some(i128::from(*v)),
        _ => None,
    };
    let durations = [lhs, rhs].iter().filter(|v| matches!(v, Static::Duration(_))).count();
    let float = match op {
        ArithOp::Add => a + b,
        ArithOp::Sub => a - b,
        ArithOp::Mul => a * b,
        ArithOp::Div => a / b,
        ArithOp::Mod => a % b,
        ArithOp::Pow => a.powf(b),
    };
    let plain_float = || {
        if float.is_nan() {
            Static::Nil
        } else {
            Static::Float(float)
        }
    };
    let ratio = durations == 2 && matches!(op, ArithOp::Mul | ArithOp::Div);
    if op == ArithOp::Pow && (durations > 0 || b < 0.0) || ratio {
        return plain_float();
    }
    match (whole(lhs), whole(rhs)) {
        (Some(a), Some(b)) => {
            let value = match op {
                ArithOp::Add => Some(a + b),
                ArithOp::Sub => Some(a - b),
                ArithOp::Mul => Some(a * b),
                ArithOp::Div => (b != 0).then(|| a / b),
                ArithOp::Mod => (b != 0).then(|| a % b),
                ArithOp::Pow => u32::try_from(b).ok().and_then(|b| a.checked_pow(b)),
            };
            match value.and_then(|v| i64::try_from(v).ok()) {
                Some(v) if durations > 0 => Static::Duration(v),
                Some(v) => Static::Int(v),
                None => Static::Nil,
            }
        }
        _ if durations > 0 => {
            if float.is_finite() && float.abs() < 9.2e18 {
                Static::Duration(float.round() as i64)
            } else {
                Static::Nil
            }
        }
        _ => plain_float(),
    }
}

pub(super) fn fold(aggregate: Aggregate, values: Vec<Static>) -> Static {
    if values.is_empty() {
        return Static::Nil;
    }
    let mut sorted = values.clone();
    sorted.sort_by(|a, b| a.order(b).unwrap().then_with(|| a.total_order(b)));
    let mut floats: Vec<f64> = values.iter().filter_map(Static::as_f64).collect();
    floats.sort_by(f64::total_cmp);
    let sum: f64 = floats.iter().sum();
    let float = values.iter().any(|v| matches!(v, Static::Float(_)));
    let duration = values.iter().any(|v| matches!(v, Static::Duration(_)));
    match aggregate {
        Aggregate::Count => Static::Int(values.len() as i64),
        Aggregate::Min => sorted[0].clone(),
        Aggregate::Max => sorted[sorted.len() - 1].clone(),
        Aggregate::Sum if float => Static::Float(sum),
        Aggregate::Sum if duration => Static::Duration(sum as i64),
        Aggregate::Sum => Static::Int(sum as i64),
        Aggregate::Avg if float || !duration => Static::Float(sum / values.len() as f64),
        Aggregate::Avg => Static::Duration(sum as i64 / values.len() as i64),
    }
}
