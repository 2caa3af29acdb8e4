//! EXPLAIN: renders plans as text, to diagnose slow queries.
//!
//! Below the steps, each part of their filters lists its access paths in the order tried. `index`, `word index` and the
//! `bloom` filter of trace ids skip a row group that lacks a value, before it is read. Then the part is evaluated once per entry of a
//! `dictionary`, per value of a `column`, per resource or instrumentation scope, per trace, or, at the highest cost, `per span`.

use std::fmt::Write as _;

use itertools::Itertools as _;
use model::Scope;

use super::{Plan, Scalar, ScalarStep, SearchPlan, SpansetStep, Step};
use crate::engine::read::intrinsic_column;
use crate::field::{Field, FieldSet, Intrinsic, Name};
use crate::matcher::Matcher;
use crate::predicate::{Predicate, attribute_columns};
use crate::source::{ColumnRef, TimeRange};
use crate::value::{CompareOp, Static};

pub(super) fn explain(search: &SearchPlan) -> String {
    let mut out = String::new();
    let request = &search.request;
    let _ = writeln!(out, "search {}", search.text);
    let window = match request.window {
        TimeRange::ALWAYS => "always".to_owned(),
        TimeRange {
            start_unix_nanos,
            end_unix_nanos,
        } => format!("{start_unix_nanos}..={end_unix_nanos} ns"),
    };
    let _ = writeln!(
        out,
        "window: {window}, limit: {}, spans per spanset: {}",
        request.limit, request.spans_per_spanset
    );
    let whole = if search.plan.needs_whole_trace() { "yes" } else { "no" };
    let _ = writeln!(out, "needs whole traces: {whole}");
    explain_plan(&search.plan, &mut out);
    let _ = writeln!(out, "shows: {}", listed(&search.shown, "nothing more"));
    out
}

pub(crate) fn explain_plan(plan: &Plan, out: &mut String) {
    let _ = writeln!(out, "reads: {}", listed(&plan.fields(), "nothing"));
    for step in &plan.steps {
        let _ = writeln!(out, "- {}", step_text(plan, step));
    }
    explain_filters(&plan.leaves, out);
}

fn listed(fields: &FieldSet, if_empty: &str) -> String {
    match fields.is_empty() {
        true => if_empty.to_owned(),
        false => fields.iter().join(", "),
    }
}

/// A line for each part of the filters, see the module's documentation.
pub(crate) fn explain_filters(filters: &[Predicate], out: &mut String) {
    let mut lines = Vec::new();
    filters.iter().for_each(|filter| explain_filter(filter, &mut lines));
    for line in lines.iter().unique() {
        let _ = writeln!(out, "  {line}");
    }
}

fn explain_filter(filter: &Predicate, lines: &mut Vec<String>) {
    let line = match filter {
        Predicate::All | Predicate::Nothing => return,
        Predicate::And(parts) | Predicate::Or(parts) => {
            return parts.iter().for_each(|part| explain_filter(part, lines));
        }
        Predicate::Not(inner) => return explain_filter(inner, lines),
        Predicate::HasNoParentId | Predicate::IsRoot => format!("{filter}: column"),
        Predicate::Linked(..) => format!("{filter}: links followed first, then index, bloom"),
        Predicate::PerSpan(program) => format!("{{ {} }}: per span", program.expr),
        Predicate::SameElement(_) => format!("{filter}: per span"),
        Predicate::Exists(field) => format!("{filter}: {}", access_paths(field, None)),
        Predicate::Match(field, matcher) => format!("{filter}: {}", access_paths(field, Some(matcher))),
    };
    lines.push(line);
}

/// The access paths for a field's values that satisfy the matcher; `None` matches any value.
fn access_paths(field: &Field, matcher: Option<&Matcher>) -> String {
    let is_text = match matcher {
        Some(Matcher::Compare(_, value)) => matches!(value, Static::Str(_)),
        Some(Matcher::OneOf(_) | Matcher::Regex(_) | Matcher::NotRegex(_)) => true,
        None => false,
    };
    let is_one_text = is_text && matches!(matcher, Some(Matcher::OneOf(_) | Matcher::Compare(CompareOp::Eq, _)));
    let columns: Vec<ColumnRef> = match &field.name {
        _ if field.of_parent => return "per span".to_owned(),
        Name::Attribute(scope, key) => attribute_columns(*scope, key),
        Name::Root(..) | Name::Request(_) => return "per trace".to_owned(),
        Name::Intrinsic(which, _) if which.reads_step() => return "index, per step".to_owned(),
        Name::Intrinsic(which, _) if which.is_classified() => return "per trace, dictionary".to_owned(),
        Name::Any(_) if is_one_text => return "every key: word index, index, dictionary".to_owned(),
        Name::Any(_) => return "every key: index, dictionary".to_owned(),
        Name::Intrinsic(which, _) => match (intrinsic_column(*which), which) {
            (Some((column, ..)), _) => vec![column],
            (None, Intrinsic::TraceId) if is_one_text => return "index, bloom, per trace".to_owned(),
            (None, Intrinsic::TraceId | Intrinsic::TraceDuration | Intrinsic::RootName | Intrinsic::RootService)
                if matcher.is_some() =>
            {
                return "per trace".to_owned();
            }
            (None, _) => return "per span".to_owned(),
        },
    };
    let tried = |column: &ColumnRef| -> &'static [&'static str] {
        match column {
            ColumnRef::Attribute(Scope::Resource, _) => &["resource table"],
            ColumnRef::Attribute(Scope::Instrumentation, _)
            | ColumnRef::InstrumentationName
            | ColumnRef::InstrumentationVersion => &["scope table"],
            ColumnRef::Attribute(Scope::Span, _) if is_one_text => &["word index", "dictionary"],
            ColumnRef::Name if is_one_text => &["index", "dictionary"],
            ColumnRef::Attribute(Scope::Span, _) | ColumnRef::Name | ColumnRef::StatusMessage if is_text => {
                &["dictionary"]
            }
            _ => &["column"],
        }
    };
    columns.iter().flat_map(tried).unique().join(", ")
}

fn step_text(plan: &Plan, step: &Step) -> String {
    match step {
        Step::Spanset(spanset) => spanset_text(plan, spanset),
        Step::Scalar(ScalarStep { op, lhs, rhs }) => {
            format!(
                "keep spansets where {} {} {}",
                scalar_text(plan, lhs),
                op.symbol(),
                scalar_text(plan, rhs)
            )
        }
        Step::By(_, label) => format!("split {label}"),
        Step::Coalesce => "merge spansets".to_owned(),
    }
}

fn spanset_text(plan: &Plan, step: &SpansetStep) -> String {
    match step {
        SpansetStep::Leaf(leaf) => format!("[{}]", plan.leaves[*leaf]),
        SpansetStep::Op(op, lhs, rhs) => {
            format!(
                "({} {} {})",
                spanset_text(plan, lhs),
                op.symbol(),
                spanset_text(plan, rhs)
            )
        }
        SpansetStep::Pipeline(steps) => steps_text(plan, steps),
    }
}

fn steps_text(plan: &Plan, steps: &[Step]) -> String {
    format!("({})", steps.iter().map(|step| step_text(plan, step)).join(", then "))
}

fn scalar_text(plan: &Plan, scalar: &Scalar) -> String {
    match scalar {
        Scalar::Static(value) => value.to_string(),
        Scalar::Aggregate(_, _, label) => label.to_string(),
        Scalar::Arith(op, lhs, rhs) => {
            format!(
                "({} {} {})",
                scalar_text(plan, lhs),
                op.symbol(),
                scalar_text(plan, rhs)
            )
        }
        Scalar::Pipeline(steps, value, _) => format!("{} of {}", scalar_text(plan, value), steps_text(plan, steps)),
    }
}
