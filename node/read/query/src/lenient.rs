//! Lenient parsing of unfinished queries, which editors send for autocompletion.
//!
//! The result is one filter that matches a superset of the finished query's possible matches: complete comparisons are
//! kept, the rest is ignored. Parsing never fails; if nothing is usable, there is no filter.

use crate::ast::{Body, Expr, LogicOp, MetricsExpr, Pipeline, ScalarExpr, SpansetExpr, Stage};
use crate::check::check_filter;
use crate::lex::{Sym, Tok, Token, lex_unfinished};
use crate::parse::{parse_expr_tokens, parse_query};

/// The maximum number of alternatives. With more, the filter is pointless and is dropped.
const ALTERNATIVES_MAX: usize = 100;

/// The span filter implied by a finished or unfinished query. `None` matches all spans. Never fails.
pub fn parse_lenient(text: &str) -> Option<Expr> {
    let mut spansets = Vec::new();
    match parse_query(text).map(|query| query.body) {
        Ok(Body::Search(pipeline)) => collect_pipeline(&pipeline, &mut spansets),
        Ok(Body::Metrics(metrics)) => collect_metrics(&metrics, &mut spansets),
        Err(_) => collect_tokens(text, &lex_unfinished(text), &mut spansets),
    }
    // A span matches if any of the spansets could contain it, so one unfiltered spanset means that there is no filter.
    let mut alternatives = Vec::new();
    for spanset in spansets {
        let expr = spanset.filter(|expr| check_filter(expr).is_ok())?;
        if !alternatives.contains(&expr) {
            alternatives.push(expr);
        }
        if alternatives.len() > ALTERNATIVES_MAX {
            return None;
        }
    }
    match alternatives.len() {
        0 => None,
        1 => alternatives.pop(),
        _ => Some(Expr::Logic(LogicOp::Or, alternatives)),
    }
}

fn collect_metrics(metrics: &MetricsExpr, out: &mut Vec<Option<Expr>>) {
    match metrics {
        MetricsExpr::Pipeline { spans, .. } => collect_pipeline(spans, out),
        MetricsExpr::Math { lhs, rhs, .. } => {
            collect_metrics(lhs, out);
            collect_metrics(rhs, out);
        }
        MetricsExpr::Staged(inner, _) => collect_metrics(inner, out),
        MetricsExpr::Scalar(_) => {}
    }
}

/// Only the first stage matters, because later stages only remove spans.
fn collect_pipeline(pipeline: &Pipeline, out: &mut Vec<Option<Expr>>) {
    match pipeline.stages.first() {
        Some(Stage::Spanset(expr)) => collect_spanset(expr, out),
        Some(Stage::Scalar(filter)) => {
            for side in [&filter.lhs, &filter.rhs] {
                match side {
                    ScalarExpr::Pipeline(pipeline, _) => collect_pipeline(pipeline, out),
                    ScalarExpr::Static(_) => {}
                    _ => out.push(None),
                }
            }
        }
        _ => out.push(None),
    }
}

fn collect_spanset(expr: &SpansetExpr, out: &mut Vec<Option<Expr>>) {
    match expr {
        SpansetExpr::Filter(filter) => out.push(filter.clone()),
        SpansetExpr::Pipeline(pipeline) => collect_pipeline(pipeline, out),
        SpansetExpr::Op { lhs, rhs, .. } => {
            collect_spanset(lhs, out);
            collect_spanset(rhs, out);
        }
    }
}

/// Collects every `{ … }` of the tokens; the last one may be unclosed. Skips that of `compare({ … })`, which does not
/// remove spans.
fn collect_tokens(text: &str, tokens: &[Token<'_>], out: &mut Vec<Option<Expr>>) {
    let mut open = None;
    for (i, token) in tokens.iter().enumerate() {
        match token.tok {
            Tok::Sym(Sym::BraceOpen) => {
                let before: Vec<_> = tokens[..i].iter().rev().take(2).map(|token| &token.tok).collect();
                let is_selection = before == [&Tok::Sym(Sym::ParenOpen), &Tok::Word("compare")];
                open = (!is_selection).then_some(i + 1);
            }
            Tok::Sym(Sym::BraceClose) | Tok::End => {
                if let Some(start) = open.take() {
                    out.push(usable_parts(text, &tokens[start..i]));
                }
            }
            _ => {}
        }
    }
}

/// The parts between `&&` and `||` that parse and pass the type check, joined by their original operators.
fn usable_parts(text: &str, tokens: &[Token<'_>]) -> Option<Expr> {
    let mut kept: Option<Expr> = None;
    let mut op = LogicOp::And;
    let mut start = 0;
    let mut depth = 0usize;
    for at in 0..=tokens.len() {
        let sym = match tokens.get(at).map(|token| &token.tok) {
            Some(Tok::Sym(sym)) => Some(*sym),
            _ => None,
        };
        match sym {
            Some(Sym::ParenOpen) => depth += 1,
            Some(Sym::ParenClose) => depth = depth.saturating_sub(1),
            _ => {}
        }
        let next = match sym {
            Some(Sym::AndAnd) if depth == 0 => Some(LogicOp::And),
            Some(Sym::OrOr) if depth == 0 => Some(LogicOp::Or),
            _ => None,
        };
        if next.is_none() && at < tokens.len() {
            continue;
        }
        let part = usable_part(text, &tokens[start..at]);
        kept = if start == 0 { part } else { join(op, kept, part) };
        op = next.unwrap_or(op);
        start = at + 1;
    }
    kept
}

/// Joins two parts; None means unknown, and so keeps all spans.
fn join(op: LogicOp, lhs: Option<Expr>, rhs: Option<Expr>) -> Option<Expr> {
    match (op, lhs, rhs) {
        (op, Some(Expr::Logic(same, mut parts)), Some(rhs)) if same == op => {
            parts.push(rhs);
            Some(Expr::Logic(op, parts))
        }
        (op, Some(lhs), Some(rhs)) => Some(Expr::Logic(op, vec![lhs, rhs])),
        (LogicOp::And, known, None) | (LogicOp::And, None, known) => known,
        (LogicOp::Or, ..) => None,
    }
}

fn usable_part(text: &str, tokens: &[Token<'_>]) -> Option<Expr> {
    let last = tokens.last()?;
    let mut closed = tokens.to_vec();
    closed.push(Token {
        tok: Tok::End,
        start: last.end,
        end: last.end,
    });
    let part = parse_expr_tokens(text, &closed).ok()?;
    check_filter(&part).ok().map(|()| part)
}
