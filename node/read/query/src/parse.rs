//! The TraceQL parser: recursive descent with precedence climbing.
//!
//! Precedence ranks, loose to tight: `|` · `&& ||` (one rank, left to right) · comparisons and structural operators ·
//! `+ -` · `!` · `* / %` · `^` (right to left). An operator's meaning depends on its operands: `>` is structural
//! between spansets, a comparison between aggregates, and a filter after a metrics query. Expressions inside `{ }` are
//! in [`expr`], metrics functions in [`metrics`].
//!
//! Invariants: for any input, neither the recursion depth nor the tree's height exceeds [`limits::DEPTH_MAX`]; a
//! returned tree satisfies the invariants of [`crate::ast`].

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

mod expr;
mod metrics;
mod operators;
mod words;

use self::operators::{arith_op, compare_op, pipeline_rank, scalar_compare_op, spanset_op};
use self::words::{is_known_word, nearest_word};
use crate::ast::{
    Aggregate, ArithOp, Body, Expr, Hint, MetricsExpr, Pipeline, Query, ScalarExpr, ScalarFilter, SecondStage,
    SpansetExpr, Stage,
};
use crate::check::{measured_type, misplaced_wildcard, series_type};
use crate::engine::row_expr::arith;
use crate::error::Result;
use crate::field::{Field, Intrinsic, Name};
use crate::lex::{Sym, Tok, Token, error_at, lex};
use crate::limits;
use crate::print::rank;
use crate::value::{SpanKind, Static, Status};

/// Parses a query without semantic checks, which are in [`crate::check`].
pub(crate) fn parse_query(text: &str) -> Result<Query> {
    let tokens = lex(text)?;
    let mut parser = Parser::new(text, &tokens);
    let query = parser.query()?;
    parser.expect_end()?;
    Ok(query)
}

/// Parses one field as a URL path segment or a parameter names it (`.foo`, `span.foo`, `name`, `event:name`).
pub fn parse_field(text: &str) -> Result<Field> {
    let tokens = lex(text)?;
    let mut parser = Parser::new(text, &tokens);
    // A client that has listed the name `*` asks for its values without quotes.
    if let [
        Token {
            tok: Tok::Field(Field {
                name: Name::Any(scope), ..
            }),
            ..
        },
        _end,
    ] = tokens.as_slice()
    {
        return Ok(Field::attribute(*scope, "*"));
    }
    let field = parser.field()?;
    parser.expect_end()?;
    Ok(field)
}

/// Parses the tokens of an expression as written inside `{ }`. The last token must be [`Tok::End`].
pub(crate) fn parse_expr_tokens(text: &str, tokens: &[Token<'_>]) -> Result<Expr> {
    let mut parser = Parser::new(text, tokens);
    let expr = parser.expr()?;
    parser.expect_end()?;
    Ok(expr)
}

/// A tree and its height.
struct WithHeight<T> {
    node: T,
    height: u32,
}

/// The possible results of parsing a bracket or a stage.
enum Node {
    Spanset(SpansetExpr),
    Scalar(ScalarExpr),
    Filter(ScalarFilter),
    Metrics(MetricsExpr),
}

impl Node {
    fn noun(&self) -> &'static str {
        match self {
            Node::Spanset(_) => "a spanset",
            Node::Scalar(_) => "a value",
            Node::Filter(_) => "a scalar filter",
            Node::Metrics(_) => "a metrics query",
        }
    }
}

/// The final stage of a pipeline.
enum FinalStage {
    Spansets,
    Scalar(ScalarExpr),
    Metrics(MetricsExpr),
}

const STAGES: &str = "a spanset filter { … }, an aggregate, by(), coalesce(), select() or a metrics function";
const SPANSET: &str = "a spanset filter such as { span.name = \"value\" }";

struct Parser<'t, 'a> {
    text: &'a str,
    tokens: &'t [Token<'a>],
    at: usize,
    depth: u32,
    spansets: usize,
    stages: usize,
    regexes: usize,
}

impl<'t, 'a> Parser<'t, 'a> {
    fn new(text: &'a str, tokens: &'t [Token<'a>]) -> Self {
        Parser {
            text,
            tokens,
            at: 0,
            depth: 0,
            spansets: 0,
            stages: 0,
            regexes: 0,
        }
    }

    fn token(&self) -> &'t Token<'a> {
        // The parser never advances past the end token.
        &self.tokens[self.at.min(self.tokens.len() - 1)]
    }

    fn tok(&self) -> &'t Tok<'a> {
        &self.token().tok
    }

    fn advance(&mut self) {
        self.at = (self.at + 1).min(self.tokens.len() - 1);
    }

    fn eat(&mut self, sym: Sym) -> bool {
        let hit = *self.tok() == Tok::Sym(sym);
        if hit {
            self.advance();
        }
        hit
    }

    fn eat_word(&mut self, word: &str) -> bool {
        let hit = matches!(self.tok(), Tok::Word(w) if *w == word);
        if hit {
            self.advance();
        }
        hit
    }

    fn fail<T>(&self, message: impl Into<String>) -> Result<T> {
        self.fail_at(self.token().start, message)
    }

    fn fail_at<T>(&self, offset: usize, message: impl Into<String>) -> Result<T> {
        Err(error_at(self.text, offset, message))
    }

    /// The error for an unexpected token.
    fn unexpected<T>(&self, expected: &str) -> Result<T> {
        if let Tok::Word(word) = self.tok()
            && !is_known_word(word)
        {
            let meant = match word.to_ascii_lowercase().as_str() {
                "and" => Some("&&"),
                "or" => Some("||"),
                _ => nearest_word(word),
            };
            let near = match meant {
                Some(meant) => format!(", did you mean {meant}?"),
                None if expected.ends_with("a value") => {
                    format!(", expected \"{word}\" for text or .{word} for an attribute")
                }
                None => format!(", expected {expected}"),
            };
            return self.fail(format!("unknown identifier: {word}{near}"));
        }
        let is_double_equals = matches!(self.tok(), Tok::Sym(Sym::Eq)) && self.text.contains("==");
        let remedy = if is_double_equals {
            "; write = instead of =="
        } else {
            ""
        };
        self.fail(format!(
            "syntax error: unexpected {}, expected {expected}{remedy}",
            self.tok()
        ))
    }

    fn expect(&mut self, sym: Sym) -> Result<()> {
        if self.eat(sym) {
            return Ok(());
        }
        self.unexpected(&format!("'{}'", sym.text()))
    }

    fn expect_end(&self) -> Result<()> {
        if *self.tok() == Tok::End {
            return Ok(());
        }
        self.unexpected("end of query")
    }

    /// Runs `parse` one bracket deeper.
    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.depth += 1;
        if self.depth > limits::DEPTH_MAX {
            return self.fail(format!("query nests deeper than {} levels", limits::DEPTH_MAX));
        }
        let result = parse(self);
        self.depth -= 1;
        result
    }

    /// The height of a node whose children have these heights; an error if it exceeds the limit.
    fn parent_height(&self, a: u32, b: u32) -> Result<u32> {
        let height = 1 + a.max(b);
        if height > limits::DEPTH_MAX {
            return self.fail(format!("expression nests deeper than {} levels", limits::DEPTH_MAX));
        }
        Ok(height)
    }

    fn count_stage(&mut self) -> Result<()> {
        self.stages += 1;
        if self.stages > limits::STAGES_MAX {
            return self.fail(format!("query has more than {} pipeline stages", limits::STAGES_MAX));
        }
        Ok(())
    }

    fn query(&mut self) -> Result<Query> {
        let (stages, tail) = self.pipe()?;
        let body = match tail {
            FinalStage::Spansets => Body::Search(Pipeline { stages }),
            FinalStage::Metrics(metrics) => Body::Metrics(metrics),
            FinalStage::Scalar(_) => return self.unexpected("a comparison, as in count() > 2"),
        };
        let hints = if self.eat_word("with") {
            self.hints()?
        } else {
            Vec::new()
        };
        Ok(Query { body, hints })
    }

    fn hints(&mut self) -> Result<Vec<Hint>> {
        self.expect(Sym::ParenOpen)?;
        let mut hints = Vec::new();
        loop {
            let Tok::Word(key) = self.tok() else {
                return self.fail(format!(
                    "syntax error: unexpected {}, expected a hint such as most_recent=true",
                    self.tok()
                ));
            };
            self.advance();
            self.expect(Sym::Eq)?;
            let value = self.literal()?;
            hints.push(Hint {
                key: (*key).to_owned(),
                value,
            });
            if self.eat(Sym::ParenClose) {
                return Ok(hints);
            }
            self.expect(Sym::Comma)?;
        }
    }

    /// A literal with an optional sign.
    fn literal(&mut self) -> Result<Static> {
        let negative = self.eat(Sym::Minus);
        let Some(value) = self.static_here() else {
            return self.fail(format!("syntax error: unexpected {}, expected a value", self.tok()));
        };
        let Some(value) = (if negative { negated(&value) } else { Some(value) }) else {
            return self.fail(format!("syntax error: unexpected {}, expected a number", self.tok()));
        };
        self.advance();
        Ok(value)
    }

    /// The literal at the current token, if it is one.
    fn static_here(&self) -> Option<Static> {
        match self.tok() {
            Tok::Literal(value) => Some(value.clone()),
            Tok::Word(word) => match *word {
                "true" => Some(Static::Bool(true)),
                "false" => Some(Static::Bool(false)),
                "nil" => Some(Static::Nil),
                "minInt" => Some(Static::Int(i64::MIN)),
                "maxInt" => Some(Static::Int(i64::MAX)),
                word => Status::from_word(word)
                    .map(Static::Status)
                    .or_else(|| SpanKind::from_word(word).map(Static::Kind)),
            },
            _ => None,
        }
    }

    /// The field at the current token, if it is one.
    fn field_here(&self) -> Option<Field> {
        match self.tok() {
            Tok::Field(field) => Some(field.clone()),
            Tok::Word(word) => Intrinsic::from_bare(word).map(Field::intrinsic),
            _ => None,
        }
    }

    fn field(&mut self) -> Result<Field> {
        match self.field_here() {
            Some(field) if matches!(field.name, Name::Any(_)) => self.fail(misplaced_wildcard(&field)),
            Some(field) => {
                self.advance();
                Ok(field)
            }
            None => self.unexpected("an attribute such as span.name or an intrinsic such as duration"),
        }
    }

    /// One or more fields and the closing bracket; the opening one is already read.
    fn fields_to_close(&mut self) -> Result<Vec<Field>> {
        let mut fields = vec![self.field()?];
        while self.eat(Sym::Comma) {
            fields.push(self.field()?);
        }
        self.expect(Sym::ParenClose)?;
        Ok(fields)
    }

    /// Stages separated by `|`, up to the first token that starts no stage.
    fn pipe(&mut self) -> Result<(Vec<Stage>, FinalStage)> {
        let mut stages = Vec::new();
        loop {
            self.count_stage()?;
            if let Tok::Word(word) = self.tok() {
                if metrics::is_first_stage(word) {
                    if stages.is_empty() {
                        return self.fail(format!(
                            "syntax error: unexpected '{word}', expected {SPANSET} before it"
                        ));
                    }
                    let first = self.first_stage()?;
                    let second = self.second_stages(measured_type(&first))?;
                    let spans = Pipeline { stages };
                    return Ok((
                        Vec::new(),
                        FinalStage::Metrics(MetricsExpr::Pipeline { spans, first, second }),
                    ));
                }
                if let Some(stage) = self.word_stage(word, stages.is_empty())? {
                    stages.push(stage);
                    if self.eat(Sym::Pipe) {
                        continue;
                    }
                    return Ok((stages, FinalStage::Spansets));
                }
            }
            let start = self.token().start;
            match self.operators(rank::LOGIC)?.node {
                Node::Spanset(expr) => stages.push(Stage::Spanset(expr)),
                Node::Filter(filter) => stages.push(Stage::Scalar(filter)),
                Node::Scalar(scalar) => {
                    if stages.is_empty() || has_aggregate(&scalar) {
                        return Ok((stages, FinalStage::Scalar(scalar)));
                    }
                    return self.fail_at(
                        start,
                        format!("syntax error: unexpected value {scalar}, expected {STAGES}"),
                    );
                }
                Node::Metrics(metrics) => {
                    if !stages.is_empty() {
                        return self.fail_at(start, "a metrics query in brackets cannot follow other stages");
                    }
                    let second = self.second_stages(series_type(&metrics))?;
                    let metrics = staged(metrics, second);
                    return Ok((stages, FinalStage::Metrics(metrics)));
                }
            }
            if !self.eat(Sym::Pipe) {
                return Ok((stages, FinalStage::Spansets));
            }
        }
    }

    /// `by`, `coalesce`, `select`; None if `word` is none of them.
    fn word_stage(&mut self, word: &str, is_first: bool) -> Result<Option<Stage>> {
        let stage = match word {
            "by" => {
                self.advance();
                self.expect(Sym::ParenOpen)?;
                let expr = self.expr()?;
                self.expect(Sym::ParenClose)?;
                Stage::By(expr)
            }
            "coalesce" => {
                if is_first {
                    return self.fail(format!(
                        "syntax error: unexpected 'coalesce', expected {SPANSET} before it"
                    ));
                }
                self.advance();
                self.expect(Sym::ParenOpen)?;
                self.expect(Sym::ParenClose)?;
                Stage::Coalesce
            }
            "select" => {
                self.advance();
                self.expect(Sym::ParenOpen)?;
                Stage::Select(self.fields_to_close()?)
            }
            _ => return Ok(None),
        };
        Ok(Some(stage))
    }

    /// Spanset, scalar and metrics operators of at least `rank_min`.
    fn operators(&mut self, rank_min: u8) -> Result<WithHeight<Node>> {
        let mut lhs = self.operand()?;
        loop {
            let Tok::Sym(sym) = *self.tok() else { return Ok(lhs) };
            let Some(rank) = pipeline_rank(sym) else { return Ok(lhs) };
            if rank < rank_min {
                return Ok(lhs);
            }
            let at = self.token().start;
            self.advance();
            let rhs = self.operators(if sym == Sym::Caret { rank } else { rank + 1 })?;
            let height = self.parent_height(lhs.height, rhs.height)?;
            lhs = WithHeight {
                node: self.combine(at, sym, lhs.node, rhs.node)?,
                height,
            };
        }
    }

    fn combine(&self, at: usize, sym: Sym, lhs: Node, rhs: Node) -> Result<Node> {
        let nouns = (lhs.noun(), rhs.noun());
        let mismatch = || {
            let text = format!(
                "syntax error: operator '{}' does not go between {} and {}",
                sym.text(),
                nouns.0,
                nouns.1
            );
            self.fail_at(at, text)
        };
        match (lhs, rhs) {
            (Node::Scalar(lhs), Node::Scalar(rhs)) => {
                if let Some(op) = arith_op(sym) {
                    return Ok(Node::Scalar(ScalarExpr::Arith {
                        op,
                        lhs: lhs.into(),
                        rhs: rhs.into(),
                    }));
                }
                let Some(op) = scalar_compare_op(sym) else {
                    return mismatch();
                };
                if !has_aggregate(&lhs) && !has_aggregate(&rhs) {
                    return self.fail_at(
                        at,
                        "syntax error: comparing two constants, expected an aggregate such as count()",
                    );
                }
                Ok(Node::Filter(ScalarFilter { op, lhs, rhs }))
            }
            (Node::Metrics(lhs), Node::Scalar(rhs)) if compare_op(sym).is_some() && !has_aggregate(&rhs) => {
                let Some(op) = scalar_compare_op(sym) else {
                    return mismatch();
                };
                let value = self.threshold(at, &rhs, series_type(&lhs))?;
                Ok(Node::Metrics(staged(lhs, vec![SecondStage::Filter(op, value)])))
            }
            (lhs @ Node::Metrics(_), rhs) | (lhs, rhs @ Node::Metrics(_)) => {
                let op = arith_op(sym).filter(|op| !matches!(op, ArithOp::Mod | ArithOp::Pow));
                match (op, self.metrics_operand(at, lhs)?, self.metrics_operand(at, rhs)?) {
                    (Some(op), Some(lhs), Some(rhs)) => Ok(Node::Metrics(MetricsExpr::Math {
                        op,
                        lhs: lhs.into(),
                        rhs: rhs.into(),
                    })),
                    _ => mismatch(),
                }
            }
            (lhs, rhs) => match (spanset_op(sym), spanset_operand(lhs), spanset_operand(rhs)) {
                (Some(op), Some(lhs), Some(rhs)) => Ok(Node::Spanset(SpansetExpr::Op {
                    op,
                    lhs: lhs.into(),
                    rhs: rhs.into(),
                })),
                _ => mismatch(),
            },
        }
    }

    /// None if the node cannot be an operand of metrics arithmetic.
    fn metrics_operand(&self, at: usize, node: Node) -> Result<Option<MetricsExpr>> {
        Ok(match node {
            Node::Metrics(metrics) => Some(metrics),
            Node::Scalar(scalar) if !has_aggregate(&scalar) => match self.constant(at, &scalar)? {
                Static::Int(v) => Some(MetricsExpr::Scalar(v as f64)),
                Static::Float(v) => Some(MetricsExpr::Scalar(v)),
                value @ Static::Duration(_) => {
                    let text = format!("series are combined with plain numbers, not with a duration: {value}");
                    return self.fail_at(at, text);
                }
                _ => None,
            },
            _ => None,
        })
    }

    /// Evaluates a constant expression.
    fn constant(&self, at: usize, scalar: &ScalarExpr) -> Result<Static> {
        let value = constant(scalar);
        match value {
            Some(Static::Float(v)) if !v.is_finite() => {}
            Some(Static::Nil) | None => {}
            Some(value) => return Ok(value),
        }
        self.fail_at(at, format!("syntax error: {scalar} is not a number"))
    }

    fn operand(&mut self) -> Result<WithHeight<Node>> {
        let node = match self.tok() {
            Tok::Sym(Sym::BraceOpen) => Node::Spanset(SpansetExpr::Filter(self.filter()?)),
            Tok::Sym(Sym::ParenOpen) => {
                return self.nested(|p| {
                    p.advance();
                    let node = p.bracketed()?;
                    p.expect(Sym::ParenClose)?;
                    Ok(WithHeight { node, height: p.depth })
                });
            }
            Tok::Word(word) if let Some(aggregate) = Aggregate::from_word(word) => {
                self.advance();
                self.expect(Sym::ParenOpen)?;
                let expr = match aggregate {
                    Aggregate::Count => None,
                    _ => Some(self.expr()?),
                };
                self.expect(Sym::ParenClose)?;
                Node::Scalar(ScalarExpr::Aggregate(aggregate, expr))
            }
            tok if *tok == Tok::Sym(Sym::Minus) || self.static_here().is_some() => {
                Node::Scalar(ScalarExpr::Static(self.literal()?))
            }
            _ => return self.unexpected(STAGES),
        };
        Ok(WithHeight { node, height: 1 })
    }

    /// `{ … }`: the expression inside, None if there is none.
    fn filter(&mut self) -> Result<Option<Expr>> {
        self.expect(Sym::BraceOpen)?;
        self.spansets += 1;
        if self.spansets > limits::SPANSETS_MAX {
            return self.fail(format!("query has more than {} spanset filters", limits::SPANSETS_MAX));
        }
        if self.eat(Sym::BraceClose) {
            return Ok(None);
        }
        let expr = self.expr()?;
        self.expect(Sym::BraceClose)?;
        Ok(Some(expr))
    }

    /// Parses the contents of parentheses.
    fn bracketed(&mut self) -> Result<Node> {
        let (mut stages, tail) = self.pipe()?;
        Ok(match tail {
            FinalStage::Metrics(metrics) => Node::Metrics(metrics),
            FinalStage::Scalar(scalar) if stages.is_empty() => Node::Scalar(scalar),
            FinalStage::Scalar(scalar) => Node::Scalar(ScalarExpr::Pipeline(Pipeline { stages }, scalar.into())),
            FinalStage::Spansets => match (stages.pop(), stages.is_empty()) {
                // Brackets around one spanset only group.
                (Some(Stage::Spanset(expr)), true) => Node::Spanset(expr),
                (last, _) => {
                    stages.extend(last);
                    Node::Spanset(SpansetExpr::Pipeline(Pipeline { stages }))
                }
            },
        })
    }
}

fn staged(metrics: MetricsExpr, more: Vec<SecondStage>) -> MetricsExpr {
    if more.is_empty() {
        return metrics;
    }
    match metrics {
        MetricsExpr::Staged(inner, mut second) => {
            second.extend(more);
            MetricsExpr::Staged(inner, second)
        }
        MetricsExpr::Pipeline {
            spans,
            first,
            mut second,
        } => {
            second.extend(more);
            MetricsExpr::Pipeline { spans, first, second }
        }
        other => MetricsExpr::Staged(other.into(), more),
    }
}

fn has_aggregate(scalar: &ScalarExpr) -> bool {
    match scalar {
        ScalarExpr::Static(_) => false,
        ScalarExpr::Aggregate(..) | ScalarExpr::Pipeline(..) => true,
        ScalarExpr::Arith { lhs, rhs, .. } => has_aggregate(lhs) || has_aggregate(rhs),
    }
}

fn constant(scalar: &ScalarExpr) -> Option<Static> {
    match scalar {
        ScalarExpr::Static(value) => Some(value.clone()),
        ScalarExpr::Arith { op, lhs, rhs } => Some(arith(*op, &constant(lhs)?, &constant(rhs)?)),
        ScalarExpr::Aggregate(..) | ScalarExpr::Pipeline(..) => None,
    }
}

fn spanset_operand(node: Node) -> Option<SpansetExpr> {
    match node {
        Node::Spanset(expr) => Some(expr),
        Node::Filter(filter) => Some(SpansetExpr::Pipeline(Pipeline {
            stages: vec![Stage::Scalar(filter)],
        })),
        _ => None,
    }
}

/// `-value`, for numbers.
fn negated(value: &Static) -> Option<Static> {
    Some(match value {
        Static::Int(v) => Static::Int(v.checked_neg()?),
        Static::Float(v) => Static::Float(-v),
        Static::Duration(v) => Static::Duration(v.checked_neg()?),
        _ => return None,
    })
}
