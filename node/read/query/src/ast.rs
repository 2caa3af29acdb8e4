//! The abstract syntax tree (AST) of a TraceQL query.
//!
//! Invariants of a tree that [`crate::parse()`] returned: heights are within [`crate::limits::DEPTH_MAX`], a
//! [`Expr::Logic`] has at least two operands and its first operand is not the same operator again, a minus before a
//! number is part of the number. Printing such a tree (its `Display`) and parsing the text gives the same tree.
//! Semantic checks are in `check`.

use crate::field::Field;
use crate::value::{CompareOp, Static};

/// A whole query.
#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    pub body: Body,
    /// `with(...)`, in the order written.
    pub hints: Vec<Hint>,
}

impl Query {
    /// Whether `with(...)` sets this hint to `true`.
    pub(crate) fn is_hinted(&self, key: &str) -> bool {
        let mut hints = self.hints.iter();
        hints.any(|hint| hint.key == key && hint.value == Static::Bool(true))
    }
}

/// A query without its hints.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    Search(Pipeline),
    Metrics(MetricsExpr),
}

/// One `key=value` of `with(...)`.
#[derive(Clone, Debug, PartialEq)]
pub struct Hint {
    pub key: String,
    pub value: Static,
}

/// Stages, left to right. Never empty, and the first is not `coalesce()`.
#[derive(Clone, Debug, PartialEq)]
pub struct Pipeline {
    /// The stages. Where the first is not a spanset expression the pipeline starts with all spans.
    pub stages: Vec<Stage>,
}

/// One stage of a pipeline.
#[derive(Clone, Debug, PartialEq)]
pub enum Stage {
    /// Keeps spans.
    Spanset(SpansetExpr),
    /// Keeps spansets by an aggregate.
    Scalar(ScalarFilter),
    /// Splits each spanset by the value of an expression.
    By(Expr),
    /// Merges the spansets of a trace into one.
    Coalesce,
    /// Adds fields to the result.
    Select(Vec<Field>),
}

/// An expression that selects spans of a trace.
#[derive(Clone, Debug, PartialEq)]
pub enum SpansetExpr {
    /// `{ … }`; None for `{ }`, which keeps all.
    Filter(Option<Expr>),
    Op {
        op: SpansetOp,
        lhs: Box<SpansetExpr>,
        rhs: Box<SpansetExpr>,
    },
    /// A pipeline in brackets.
    Pipeline(Pipeline),
}

/// How two spansets of one trace combine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SpansetOp {
    /// Both sides must be non-empty; gives the spans of both.
    And,
    /// Gives the spans of both.
    Or,
    /// Spans of the right side related to a span of the left side.
    Structural(Relation, Flavour),
    /// Spans of the right side at one end of a link whose other end is a span of the left side, in any trace. With `true`, the
    /// spans at both ends.
    Link(LinkDirection, bool),
}

/// The direction of a link, seen from the left span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LinkDirection {
    /// `->>`: the left span links to the right span.
    To,
    /// `<<-`: the right span links to the left span.
    From,
}

/// The relation of a right span to a left span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Relation {
    /// `>`: the right span is a child of the left span.
    Child,
    /// `>>`: the right span is a descendant of the left span.
    Descendant,
    /// `<`: the right span is the parent of the left span.
    Parent,
    /// `<<`: the right span is an ancestor of the left span.
    Ancestor,
    /// `~`: both spans have the same parent.
    Sibling,
}

/// The variant of a structural operator, which selects the spans that it returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Flavour {
    /// `>`: right spans in this relation to some left span.
    Plain,
    /// `!>`: right spans in this relation to no left span.
    Negated,
    /// `&>`: both spans of each pair in this relation.
    Union,
}

/// An aggregate compared with another, or with a number.
#[derive(Clone, Debug, PartialEq)]
pub struct ScalarFilter {
    /// Never a regex operator.
    pub op: CompareOp,
    pub lhs: ScalarExpr,
    pub rhs: ScalarExpr,
}

/// One value per spanset.
#[derive(Clone, Debug, PartialEq)]
pub enum ScalarExpr {
    /// A literal.
    Static(Static),
    /// An aggregate over the spans of the spanset; only `count` has no operand.
    Aggregate(Aggregate, Option<Expr>),
    Arith {
        op: ArithOp,
        lhs: Box<ScalarExpr>,
        rhs: Box<ScalarExpr>,
    },
    /// A pipeline in brackets that ends in a value: `({ … } | count())`.
    Pipeline(Pipeline, Box<ScalarExpr>),
}

/// How the spans of a spanset become one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Aggregate {
    /// Number of spans.
    Count,
    Min,
    Max,
    Avg,
    Sum,
}

impl Aggregate {
    /// The function's name in TraceQL.
    pub fn word(self) -> &'static str {
        match self {
            Aggregate::Count => "count",
            Aggregate::Min => "min",
            Aggregate::Max => "max",
            Aggregate::Avg => "avg",
            Aggregate::Sum => "sum",
        }
    }

    /// Reverse of [`Aggregate::word`].
    pub fn from_word(word: &str) -> Option<Aggregate> {
        [
            Aggregate::Count,
            Aggregate::Min,
            Aggregate::Max,
            Aggregate::Avg,
            Aggregate::Sum,
        ]
        .into_iter()
        .find(|a| a.word() == word)
    }
}

/// An expression over one span.
#[derive(Clone, Debug, PartialEq)]
pub enum Expr {
    /// A literal.
    Static(Static),
    /// An attribute or intrinsic.
    Field(Field),
    /// `!`
    Not(Box<Expr>),
    /// `-`
    Neg(Box<Expr>),
    /// `&&` or `||` over two or more.
    Logic(LogicOp, Vec<Expr>),
    Compare {
        op: CompareOp,
        lhs: Box<Expr>,
        rhs: Box<Expr>,
    },
    Arith {
        op: ArithOp,
        lhs: Box<Expr>,
        rhs: Box<Expr>,
    },
}

/// Boolean operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LogicOp {
    /// `&&`
    And,
    /// `||`
    Or,
}

/// Arithmetic operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ArithOp {
    /// `+`
    Add,
    /// `-`
    Sub,
    /// `*`
    Mul,
    /// `/`
    Div,
    /// `%`
    Mod,
    /// `^`
    Pow,
}

/// A metrics query.
#[derive(Clone, Debug, PartialEq)]
pub enum MetricsExpr {
    /// Spans counted or measured over time.
    Pipeline {
        /// The spans to measure.
        spans: Pipeline,
        /// The function that turns spans into series.
        first: FirstStage,
        /// The stages applied to the series.
        second: Vec<SecondStage>,
    },
    /// Series combined label by label. Only `+ - * /`.
    Math {
        op: ArithOp,
        lhs: Box<MetricsExpr>,
        rhs: Box<MetricsExpr>,
    },
    /// A number that takes part in [`MetricsExpr::Math`].
    Scalar(f64),
    /// Second stages applied to an expression in brackets.
    Staged(Box<MetricsExpr>, Vec<SecondStage>),
}

/// The stage that turns spans into series.
#[derive(Clone, Debug, PartialEq)]
pub struct FirstStage {
    pub function: Function,
    /// Labels of the series.
    pub by: Vec<Field>,
}

/// A metrics function.
#[derive(Clone, Debug, PartialEq)]
pub enum Function {
    /// Spans per second.
    Rate,
    CountOverTime,
    /// The number of distinct values of a field of any type.
    CountDistinctOverTime(Field),
    MinOverTime(Field),
    MaxOverTime(Field),
    SumOverTime(Field),
    AvgOverTime(Field),
    /// Quantiles of values, each in `0.0..=1.0`.
    QuantileOverTime(Field, Vec<f64>),
    /// Number of spans per power-of-two bucket.
    HistogramOverTime(Field),
    /// Compares the attributes of the selected spans with those of the rest.
    Compare {
        /// The expression inside the selecting `{ }`; None selects all.
        selection: Option<Expr>,
        /// How many values per attribute are kept.
        top: u32,
        /// Only spans inside this window can be selected, in nanoseconds since the epoch.
        window_unix_nanos: Option<(i64, i64)>,
    },
}

impl Function {
    pub(crate) fn counts_distinct_values(&self) -> bool {
        matches!(self, Function::CountDistinctOverTime(_))
    }

    /// The field whose values are measured; `None` if spans are counted or compared.
    pub(crate) fn measured_field(&self) -> Option<&Field> {
        match self {
            Function::Rate | Function::CountOverTime | Function::Compare { .. } => None,
            Function::CountDistinctOverTime(field)
            | Function::MinOverTime(field)
            | Function::MaxOverTime(field)
            | Function::SumOverTime(field)
            | Function::AvgOverTime(field)
            | Function::QuantileOverTime(field, _)
            | Function::HistogramOverTime(field) => Some(field),
        }
    }
}

/// A stage that transforms series.
#[derive(Clone, Debug, PartialEq)]
pub enum SecondStage {
    /// The largest series at each point in time.
    TopK(u32),
    /// The smallest series at each point in time.
    BottomK(u32),
    /// Keeps samples by a comparison with a number (a duration counts as seconds).
    Filter(CompareOp, Static),
}

impl MetricsExpr {
    /// The pipeline that selects the measured spans, if the expression has only one.
    pub fn single_pipeline(&self) -> Option<&Pipeline> {
        match self {
            MetricsExpr::Pipeline { spans, .. } => Some(spans),
            MetricsExpr::Staged(inner, _) => inner.single_pipeline(),
            MetricsExpr::Math { lhs, rhs, .. } => match (&**lhs, &**rhs) {
                (one, MetricsExpr::Scalar(_)) | (MetricsExpr::Scalar(_), one) => one.single_pipeline(),
                _ => None,
            },
            MetricsExpr::Scalar(_) => None,
        }
    }
}
