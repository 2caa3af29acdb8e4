//! Maps the symbols of TraceQL to operators, and to their precedence.

use crate::ast::{ArithOp, Flavour, Relation, SpansetOp};
use crate::lex::Sym;
use crate::print::rank;
use crate::value::CompareOp;

pub(super) fn arith_op(sym: Sym) -> Option<ArithOp> {
    Some(match sym {
        Sym::Plus => ArithOp::Add,
        Sym::Minus => ArithOp::Sub,
        Sym::Star => ArithOp::Mul,
        Sym::Slash => ArithOp::Div,
        Sym::Percent => ArithOp::Mod,
        Sym::Caret => ArithOp::Pow,
        _ => return None,
    })
}

pub(super) fn compare_op(sym: Sym) -> Option<CompareOp> {
    Some(match sym {
        Sym::Eq => CompareOp::Eq,
        Sym::Ne => CompareOp::Ne,
        Sym::Lt => CompareOp::Lt,
        Sym::Le => CompareOp::Le,
        Sym::Gt => CompareOp::Gt,
        Sym::Ge => CompareOp::Ge,
        Sym::Match => CompareOp::Match,
        Sym::NotMatch => CompareOp::NotMatch,
        _ => return None,
    })
}

/// The comparisons of aggregates and samples: all but those with a regular expression.
pub(super) fn scalar_compare_op(sym: Sym) -> Option<CompareOp> {
    compare_op(sym).filter(|op| op.flipped().is_some())
}

pub(super) fn spanset_op(sym: Sym) -> Option<SpansetOp> {
    Some(match sym {
        Sym::AndAnd => SpansetOp::And,
        Sym::OrOr => SpansetOp::Or,
        Sym::Gt => SpansetOp::Structural(Relation::Child, Flavour::Plain),
        Sym::Lt => SpansetOp::Structural(Relation::Parent, Flavour::Plain),
        Sym::NotMatch => SpansetOp::Structural(Relation::Sibling, Flavour::Negated),
        Sym::Structural(relation, flavour) => SpansetOp::Structural(relation, flavour),
        Sym::Link(direction, is_union) => SpansetOp::Link(direction, is_union),
        _ => return None,
    })
}

/// Rank of `sym` as an operator outside `{ }`; None if it is not an operator there.
pub(super) fn pipeline_rank(sym: Sym) -> Option<u8> {
    if let Some(op) = spanset_op(sym) {
        return Some(op.rank());
    }
    if compare_op(sym).is_some() {
        return Some(rank::COMPARE);
    }
    arith_op(sym).map(ArithOp::rank)
}
