//! Expressions evaluated span by span: arithmetic, fields against fields, group keys.
//!
//! A [`Program`] is an expression with its fields numbered and its patterns compiled, so that nothing is looked up or
//! compiled per row. Missing values, overflow and division by zero give nil, and every comparison with such a value
//! is false. Only the literal `nil` asks whether there is one.

use crate::ast::{ArithOp, Expr, LogicOp};
use crate::error::Result;
use crate::field::FieldSet;
use crate::interrupt;
use crate::matcher::Matcher;
use crate::value::{CompareOp, Static};

/// A value and, for a list, how its elements are compared.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ExprValue {
    pub(crate) value: Static,
    /// The list has one element per event or link, each of which may satisfy a comparison alone; an array must satisfy
    /// `!=` and `!~` as a whole.
    pub(crate) each: bool,
}

impl ExprValue {
    pub(crate) fn new(value: Static) -> ExprValue {
        ExprValue { value, each: false }
    }

    /// The elements of a list, or the one value; nil has none.
    pub(crate) fn items(&self) -> &[Static] {
        self.value.items()
    }

    /// Whether the matcher accepts any element or, for `!=` and `!~` on an array, all of them; see [`ExprValue::each`].
    pub(crate) fn satisfies(&self, matcher: &Matcher) -> bool {
        let items = self.items();
        match matcher.wants_all() && !self.each {
            true => !items.is_empty() && items.iter().all(|item| matcher.accepts_static(item)),
            false => items.iter().any(|item| matcher.accepts_static(item)),
        }
    }
}

/// A compiled expression.
#[derive(Clone, Debug)]
pub struct Program {
    pub(crate) expr: Expr,
    /// The fields that the program reads; [`Node::Field`] indexes into it.
    pub(crate) fields: FieldSet,
    root: Node,
}

#[derive(Clone, Debug)]
enum Node {
    Static(Static),
    Field(usize),
    Not(Box<Node>),
    Neg(Box<Node>),
    Logic(LogicOp, Vec<Node>),
    Exists(Box<Node>),
    Match(Matcher, Box<Node>),
    Compare(CompareOp, Box<Node>, Box<Node>),
    Arith(ArithOp, Box<Node>, Box<Node>),
}

impl Program {
    pub(crate) fn new(expr: &Expr) -> Result<Program> {
        let mut fields = FieldSet::new();
        let root = lower(expr, &mut fields)?;
        Ok(Program {
            expr: expr.clone(),
            fields,
            root,
        })
    }

    /// Evaluates the expression; `read` returns the value of a field by its index in [`Program::fields`].
    pub(crate) fn run(&self, read: &mut dyn FnMut(usize) -> Result<ExprValue>) -> Result<ExprValue> {
        run(&self.root, read)
    }
}

/// The value of an expression without fields. Nil if a pattern does not compile, which the type check has already
/// rejected.
pub(crate) fn constant(expr: &Expr) -> Static {
    let program = Program::new(expr);
    let value = program.and_then(|program| program.run(&mut |_| Ok(ExprValue::new(Static::Nil))));
    value.map_or(Static::Nil, |cell| cell.value)
}

fn lower(expr: &Expr, fields: &mut FieldSet) -> Result<Node> {
    Ok(match expr {
        Expr::Static(value) => Node::Static(value.clone()),
        Expr::Field(field) => Node::Field(fields.insert_full(field.clone()).0),
        Expr::Not(inner) => Node::Not(lower(inner, fields)?.into()),
        Expr::Neg(inner) => Node::Neg(lower(inner, fields)?.into()),
        Expr::Logic(op, operands) => Node::Logic(
            *op,
            operands
                .iter()
                .map(|operand| lower(operand, fields))
                .collect::<Result<_>>()?,
        ),
        Expr::Compare {
            op: op @ (CompareOp::Match | CompareOp::NotMatch),
            lhs,
            rhs,
        } => match &**rhs {
            Expr::Static(pattern @ Static::Str(_)) => {
                Node::Match(Matcher::new(*op, pattern)?, lower(lhs, fields)?.into())
            }
            _ => Node::Static(Static::Bool(false)),
        },
        Expr::Compare { op, lhs, rhs } => match (&**lhs, &**rhs, op.flipped()) {
            (operand, Expr::Static(Static::Nil), _) | (Expr::Static(Static::Nil), operand, _)
                if matches!(op, CompareOp::Eq | CompareOp::Ne) && lhs != rhs =>
            {
                let exists = Node::Exists(lower(operand, fields)?.into());
                if *op == CompareOp::Ne {
                    exists
                } else {
                    Node::Not(exists.into())
                }
            }
            // A string literal can also match numbers and booleans.
            (_, Expr::Static(text @ Static::Str(_)), _) => {
                Node::Match(Matcher::new(*op, text)?, lower(lhs, fields)?.into())
            }
            (Expr::Static(text @ Static::Str(_)), _, Some(op)) => {
                Node::Match(Matcher::new(op, text)?, lower(rhs, fields)?.into())
            }
            _ => Node::Compare(*op, lower(lhs, fields)?.into(), lower(rhs, fields)?.into()),
        },
        Expr::Arith { op, lhs, rhs } => Node::Arith(*op, lower(lhs, fields)?.into(), lower(rhs, fields)?.into()),
    })
}

fn run(node: &Node, read: &mut dyn FnMut(usize) -> Result<ExprValue>) -> Result<ExprValue> {
    let truth = |value: bool| Ok(ExprValue::new(Static::Bool(value)));
    match node {
        Node::Static(value) => Ok(ExprValue::new(value.clone())),
        Node::Field(slot) => read(*slot),
        Node::Not(inner) => {
            let cell = run(inner, read)?;
            let value = map(&cell.value, |item| match *item.spelled() {
                Static::Bool(value) => Static::Bool(!value),
                _ => Static::Nil,
            });
            Ok(ExprValue { value, each: cell.each })
        }
        Node::Neg(inner) => {
            let cell = run(inner, read)?;
            Ok(ExprValue {
                value: map(&cell.value, negate),
                each: cell.each,
            })
        }
        Node::Logic(op, operands) => {
            for operand in operands {
                let value = is_true(&run(operand, read)?);
                if value == (*op == LogicOp::Or) {
                    return truth(value);
                }
            }
            truth(*op == LogicOp::And)
        }
        Node::Exists(inner) => truth(run(inner, read)?.items().iter().any(|item| *item != Static::Nil)),
        Node::Match(matcher, inner) => truth(run(inner, read)?.satisfies(matcher)),
        Node::Compare(op, lhs, rhs) => truth(compare(*op, &run(lhs, read)?, &run(rhs, read)?)),
        Node::Arith(op, lhs, rhs) => {
            let (lhs, rhs) = (run(lhs, read)?, run(rhs, read)?);
            let each = lhs.each || rhs.each;
            let value = match (&lhs.value, &rhs.value) {
                (Static::List(_), Static::List(_)) => Static::Nil,
                (list @ Static::List(_), single) => map(list, |item| arith(*op, item, single)),
                (single, list @ Static::List(_)) => map(list, |item| arith(*op, single, item)),
                (a, b) => arith(*op, a, b),
            };
            Ok(ExprValue { value, each })
        }
    }
}

/// Whether a value in a boolean context is true; an array is true if any element is.
pub(crate) fn is_true(cell: &ExprValue) -> bool {
    cell.items().iter().any(|item| *item.spelled() == Static::Bool(true))
}

fn map(value: &Static, f: impl Fn(&Static) -> Static) -> Static {
    match value {
        Static::List(items) => Static::List(items.iter().map(f).collect()),
        single => f(single),
    }
}

/// Compares two cells element by element; see [`ExprValue::each`].
fn compare(op: CompareOp, lhs: &ExprValue, rhs: &ExprValue) -> bool {
    let (left, right) = (lhs.items(), rhs.items());
    if left.is_empty() || right.is_empty() {
        return false;
    }
    // Two long arrays have billions of pairs.
    let uninterrupted = left.iter().take_while(|_| interrupt::may_spend(right.len()));
    let mut pairs = uninterrupted.flat_map(|a| right.iter().map(move |b| (a, b)));
    let holds = |(a, b): (&Static, &Static)| {
        let ordering = match (a, b) {
            (Static::Str(_), Static::Str(_)) => a.order(b),
            _ => a.spelled().order(&b.spelled()),
        };
        ordering.is_some_and(|ordering| op.accepts(ordering))
    };
    match op.wants_all() && !lhs.each && !rhs.each {
        true => pairs.all(holds),
        false => pairs.any(holds),
    }
}

fn negate(value: &Static) -> Static {
    match &*value.spelled() {
        Static::Int(v) => v.checked_neg().map_or(Static::Nil, Static::Int),
        Static::Duration(v) => v.checked_neg().map_or(Static::Nil, Static::Duration),
        Static::Float(v) => Static::Float(-v),
        _ => Static::Nil,
    }
}

/// Arithmetic on two numbers; nil for everything else.
///
/// Integers stay integers. A duration with a number is a duration, except that duration over duration and powers are
/// plain numbers.
pub(crate) fn arith(op: ArithOp, lhs: &Static, rhs: &Static) -> Static {
    use Static::{Duration, Float, Int};
    let whole = |value: Option<i64>, wrap: fn(i64) -> Static| value.map_or(Static::Nil, wrap);
    let (lhs, rhs) = (lhs.spelled(), rhs.spelled());
    let (lhs, rhs) = (&*lhs, &*rhs);
    match (lhs, rhs) {
        (Int(a), Int(b)) => match op {
            ArithOp::Pow if *b < 0 => float(op, *a as f64, *b as f64),
            _ => whole(integer(op, *a, *b), Int),
        },
        (Duration(a), Duration(b)) => match op {
            ArithOp::Add | ArithOp::Sub | ArithOp::Mod => whole(integer(op, *a, *b), Duration),
            _ => float(op, *a as f64, *b as f64),
        },
        (Duration(a), Int(b)) | (Int(a), Duration(b)) if op != ArithOp::Pow => whole(integer(op, *a, *b), Duration),
        _ => {
            let (Some(a), Some(b)) = (lhs.as_f64(), rhs.as_f64()) else {
                return Static::Nil;
            };
            let is_duration = op != ArithOp::Pow && (matches!(lhs, Duration(_)) || matches!(rhs, Duration(_)));
            match float(op, a, b) {
                value if !is_duration => value,
                Float(v) if v.is_finite() && v.abs() < 9.2e18 => Duration(v.round() as i64),
                _ => Static::Nil,
            }
        }
    }
}

fn integer(op: ArithOp, a: i64, b: i64) -> Option<i64> {
    match op {
        ArithOp::Add => a.checked_add(b),
        ArithOp::Sub => a.checked_sub(b),
        ArithOp::Mul => a.checked_mul(b),
        ArithOp::Div => a.checked_div(b),
        ArithOp::Mod => a.checked_rem(b),
        ArithOp::Pow => a.checked_pow(u32::try_from(b).ok()?),
    }
}

fn float(op: ArithOp, a: f64, b: f64) -> Static {
    let value = match op {
        ArithOp::Add => a + b,
        ArithOp::Sub => a - b,
        ArithOp::Mul => a * b,
        ArithOp::Div => a / b,
        ArithOp::Mod => a % b,
        ArithOp::Pow => a.powf(b),
    };
    if value.is_nan() {
        Static::Nil
    } else {
        Static::Float(value)
    }
}
