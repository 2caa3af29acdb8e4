//! Rewrites a query so that a plain value also finds its hashes.
//!
//! ```text
//! span.user.email = "a@b.example"   ─►   span.user.email = "a@b.example" || span.user.email = "hmac:5f…"
//! ```
//! The plain value stays in the query, for the spans that were stored before the rule.

use std::borrow::Cow;

use query::ast::{Expr, LogicOp};
use query::field::{Field, Intrinsic, Name};
use query::value::{CompareOp, Static};
use regex_syntax::hir::literal::Extractor;

use crate::Redactor;
use crate::hash::hash;
use crate::rule::{Action, redact_text};

const LITERAL_BYTES_MAX: usize = 4_096;

impl Redactor {
    /// The query for the stored forms of its values. A text that is no query is returned as it is. `None` if the query may ask for
    /// a hashed value, and the key is missing.
    pub fn query<'q>(&self, text: &'q str) -> Option<Cow<'q, str>> {
        let Some(mut query) = self.hashes().then(|| query::parse(text).ok()).flatten() else {
            return Some(text.into());
        };
        let mut has_changed = false;
        query.rewrite_comparisons(&mut |comparison| has_changed |= self.add_hashes(comparison));
        match has_changed {
            true => (!self.keys.is_empty()).then(|| query.to_string().into()),
            false => Some(text.into()),
        }
    }

    /// [`Redactor::query`] for a filter of suggestions, which may be incomplete without the key.
    pub fn filter(&self, filter: &mut Expr) {
        filter.rewrite_comparisons(&mut |comparison| {
            self.add_hashes(comparison);
        });
    }

    /// Returns whether the comparison has changed.
    fn add_hashes(&self, comparison: &mut Expr) -> bool {
        let Some((field, op, literal)) = comparison.as_comparison() else {
            return false;
        };
        let hashes = |text: &str| self.stored_forms(field, text).into_iter();
        let added: Vec<String> = match (op, literal) {
            (CompareOp::Eq | CompareOp::Ne, Static::Str(text)) => hashes(text).collect(),
            (CompareOp::Eq | CompareOp::Ne, Static::Int(_) | Static::Bool(_)) => hashes(&literal.to_string()).collect(),
            (CompareOp::Match | CompareOp::NotMatch, Static::Str(pattern)) => {
                let (before, rest) = pattern.strip_prefix(".*").map_or(("", &**pattern), |rest| (".*", rest));
                let (rest, after) = rest.strip_suffix(".*").map_or((rest, ""), |rest| (rest, ".*"));
                let stored = literals(rest).into_iter().flat_map(|text| hashes(&text));
                stored
                    .map(|text| format!("{before}{}{after}", regex_syntax::escape(&text)))
                    .collect()
            }
            _ => Vec::new(),
        };
        if added.is_empty() {
            return false;
        }
        let logic = if matches!(op, CompareOp::Eq | CompareOp::Match) {
            LogicOp::Or
        } else {
            LogicOp::And
        };
        let values = std::iter::once(literal.clone()).chain(added.iter().map(|text| Static::str(text)));
        *comparison = Expr::comparisons(logic, field, op, values);
        true
    }

    /// The texts that the rules with `hash` make of `text` in a field, under each key.
    fn stored_forms(&self, field: &Field, text: &str) -> Vec<String> {
        let hashing = || self.rules.iter().filter(|rule| rule.action == Action::Hash);
        let mut patterns = hashing().flat_map(|rule| &rule.keys);
        let is_hashed_whole = match &field.name {
            Name::Attribute(_, key) | Name::Root(_, key) => {
                patterns.any(|pattern| pattern.matches(key.as_bytes()) || pattern.matches_in_llm_event(key.as_bytes()))
            }
            Name::Intrinsic(which, _) if which.is_llm() && !which.ty().is_numeric() => {
                patterns.any(|pattern| which.attribute_keys().iter().any(|key| pattern.matches(key.as_bytes())))
            }
            Name::Any(_) => patterns.next().is_some(),
            Name::Intrinsic(
                Intrinsic::Name
                | Intrinsic::RootName
                | Intrinsic::RootService
                | Intrinsic::StatusMessage
                | Intrinsic::EventName
                | Intrinsic::InstrumentationName
                | Intrinsic::InstrumentationVersion,
                _,
            ) => false,
            Name::Intrinsic(..) => return Vec::new(),
        };
        let keys = self
            .keys
            .all()
            .iter()
            .map(Some)
            .chain(self.keys.is_empty().then_some(None));
        let forms = keys.flat_map(|key| {
            let whole = is_hashed_whole.then(|| hash(key, text.as_bytes()));
            whole
                .into_iter()
                .chain(redact_text(hashing(), key, text.as_bytes(), |_| {}))
        });
        let mut forms = Vec::from_iter(
            forms
                .filter_map(|form| String::from_utf8(form).ok())
                .filter(|form| form != text),
        );
        forms.dedup();
        forms
    }
}

/// The texts that a pattern matches, if they are few: `a\.b`, or `(a|b)` as Grafana writes a choice of values.
fn literals(pattern: &str) -> Vec<String> {
    let Ok(parsed) = regex_syntax::Parser::new().parse(&query::translate_pattern(pattern)) else {
        return Vec::new();
    };
    let found = Extractor::new().limit_literal_len(LITERAL_BYTES_MAX).extract(&parsed);
    let exact = found
        .literals()
        .into_iter()
        .flatten()
        .filter(|literal| literal.is_exact() && !literal.is_empty());
    exact
        .filter_map(|literal| String::from_utf8(literal.as_bytes().to_vec()).ok())
        .collect()
}
