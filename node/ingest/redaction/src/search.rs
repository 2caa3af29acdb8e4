//! Rewrites a query so that a plain value also finds its hashes.
//!
//! ```text
//! span.user.email = "a@b.example"   ─►   span.user.email = "a@b.example" || span.user.email = "hmac:5f…"
//! ```
//! The plain value stays in the query, for the spans that were stored before the rule.
//!
//! A hash answers only equality, and only while its key is known. Any other comparison with a hashed value is
//! *undecided*, and gets the result that shows and deletes least ([`Purpose`]).

use std::borrow::{Borrow, Cow};
use std::collections::BTreeSet;

use query::ast::{Body, Expr, LogicOp, Pipeline, SpansetExpr, Stage};
use query::field::{Field, Intrinsic, Name};
use query::value::{CompareOp, Static};
use regex_syntax::hir::literal::Extractor;
use settings::RedactRule;

use crate::Redactor;
use crate::hash::{begins_with_hash, hash};
use crate::named::RuleSet;
use crate::rule::{Action, Rule, redact_text};

const LITERAL_BYTES_MAX: usize = 4_096;
/// A pattern may stand for this many texts, and one more for each `|`.
const LITERALS_MAX: usize = 250;
const HOLDS_HASH: &str = ".*hmac:[0-9a-f]{32}.*";

/// The use of a query, which settles its undecided comparisons.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// They are made with the hash's text.
    Search,
    /// The span is not shown.
    View,
    /// The trace is kept.
    Keep,
    /// The trace is not erased.
    Erase,
}

/// A query for the stored forms of its values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rewritten {
    pub text: String,
    /// Why a rule may miss hashed values, with the remedy. Quotes no value.
    pub undecided: Option<String>,
}

/// Rewrites a query for the hashes of all `redactors`. A text that is no query is returned as it is. `None` if the query
/// may ask for a hashed value, and the key cannot be read.
pub fn rewrite<R: Borrow<Redactor>>(redactors: &[R], text: &str, purpose: Purpose) -> Option<Rewritten> {
    let mut rewriter = Rewriter::new(redactors, purpose);
    let mut text = text.to_owned();
    if !rewriter.redactors.is_empty()
        && let Ok(mut query) = query::parse(&text)
    {
        query.rewrite_comparisons(&mut |comparison| rewriter.add_hashes(comparison));
        if let (Body::Search(pipeline), true) = (&mut query.body, purpose != Purpose::Search) {
            rewriter.settle_pipeline(pipeline);
        }
        if rewriter.has_changed {
            text = query.to_string();
        }
    }
    let undecided = rewriter.undecided;
    (!rewriter.lacks_key).then_some(Rewritten { text, undecided })
}

/// The rules as they may be stored. A pattern that spells its secret becomes an empty one, which is invalid.
pub fn without_secrets(rules: &[RedactRule]) -> Vec<RedactRule> {
    let mut rules = rules.to_vec();
    for pattern in rules.iter_mut().filter_map(|rule| rule.pattern.as_mut()) {
        if Spelt::of(pattern).is_finite {
            pattern.clear();
        }
    }
    rules
}

struct Rewriter<'r> {
    redactors: Vec<&'r Redactor>,
    purpose: Purpose,
    has_changed: bool,
    lacks_key: bool,
    undecided: Option<String>,
}

impl<'r> Rewriter<'r> {
    fn new<R: Borrow<Redactor>>(redactors: &'r [R], purpose: Purpose) -> Self {
        Self {
            redactors: redactors
                .iter()
                .map(R::borrow)
                .filter(|redactor| redactor.hashes())
                .collect(),
            purpose,
            has_changed: false,
            lacks_key: false,
            undecided: None,
        }
    }

    fn add_hashes(&mut self, comparison: &mut Expr) {
        let Some((field, op, literal)) = comparison.as_comparison() else {
            return;
        };
        let (spelt, mut forms) = (Spelt::by(op, literal), BTreeSet::new());
        for redactor in self.redactors.iter().filter(|redactor| !redactor.keys.is_lost()) {
            for form in spelt.texts.iter().flat_map(|text| redactor.stored_forms(field, text)) {
                self.lacks_key |= redactor.lacks_key();
                // Without a key all values have one form.
                forms.extend((!redactor.keys.is_empty()).then_some(form));
            }
        }
        if forms.is_empty() {
            return;
        }
        if is_pattern(op) {
            let escaped: Vec<_> = forms.iter().map(|form| query::regex_literal(form)).collect();
            let (Spelt { before, after, .. }, choice) = (spelt, escaped.join("|"));
            forms = BTreeSet::from([match escaped.len() {
                1 => format!("{before}{choice}{after}"),
                _ => format!("{before}({choice}){after}"),
            }]);
        }
        let logic = if is_positive(op) { LogicOp::Or } else { LogicOp::And };
        let values = std::iter::once(literal.clone()).chain(forms.iter().map(|text| Static::str(text)));
        *comparison = Expr::comparisons(logic, field, op, values);
        self.has_changed = true;
    }

    fn settle_pipeline(&mut self, pipeline: &mut Pipeline) {
        for stage in &mut pipeline.stages {
            if let Stage::Spanset(spanset) = stage {
                self.settle_spanset(spanset);
            }
        }
    }

    fn settle_spanset(&mut self, spanset: &mut SpansetExpr) {
        match spanset {
            SpansetExpr::Filter(Some(filter)) => self.settle(filter, self.purpose == Purpose::Keep),
            SpansetExpr::Filter(None) => {}
            SpansetExpr::Op { lhs, rhs, .. } => [lhs, rhs].into_iter().for_each(|side| self.settle_spanset(side)),
            SpansetExpr::Pipeline(pipeline) => self.settle_pipeline(pipeline),
        }
    }

    /// Makes each undecided condition in `expr` tend to `result` for spans whose value is hashed.
    fn settle(&mut self, expr: &mut Expr, result: bool) {
        match expr {
            Expr::Logic(_, operands) => return operands.iter_mut().for_each(|operand| self.settle(operand, result)),
            // `!field` is a condition of its own: the field is false.
            Expr::Not(inner) if !matches!(**inner, Expr::Field(_)) => return self.settle(inner, !result),
            _ => {}
        }
        let (op, mut guards) = (expr.as_comparison().map(|(_, op, _)| op), Vec::new());
        for field in fields(expr) {
            let Some(reason) = self.why_undecided(expr, field) else {
                continue;
            };
            self.undecided
                .get_or_insert_with(|| format!("{field} is stored as a hash{reason}"));
            // A hash equals no plain value. A guard on any attribute would spare spans for their other attributes.
            let is_any = matches!(field.name, Name::Any(_)) && op.is_some_and(is_positive);
            let holds_hash = |op| Expr::comparisons(LogicOp::Or, field, op, [Static::str(HOLDS_HASH)]);
            guards.extend(match result {
                true => Some(holds_hash(CompareOp::Match)),
                false if op == Some(CompareOp::Eq) || is_any => None,
                false if op.is_some_and(is_pattern) => Some(holds_hash(CompareOp::NotMatch)),
                false => Some(Expr::Not(Box::new(holds_hash(CompareOp::Match)))),
            });
        }
        if !guards.is_empty() {
            guards.insert(0, expr.clone());
            *expr = Expr::Logic(if result { LogicOp::Or } else { LogicOp::And }, guards);
            self.has_changed = true;
        }
    }

    fn why_undecided(&self, condition: &Expr, field: &Field) -> Option<&'static str> {
        let spelt = match condition.as_comparison() {
            Some((_, _, Static::Nil)) => return None,
            Some((_, op, Static::Str(text)))
                if holds_hash(text) || (is_pattern(op) && [".*", ".+"].contains(&&**text)) =>
            {
                return None;
            }
            Some((_, op, literal)) => Spelt::by(op, literal),
            None => Spelt::default(),
        };
        // A search in all attributes is for text that is stored as it was sent.
        let is_decided = spelt.is_equality || matches!(field.name, Name::Any(_));
        self.redactors.iter().find_map(|redactor| {
            let is_whole = redactor.hashes_whole(field)?;
            if redactor.keys.is_lost()
                && spelt
                    .texts
                    .iter()
                    .any(|text| !redactor.stored_forms(field, text).is_empty())
            {
                return Some(
                    " under a key that limits.redact_key_file lacks: add that key, or erase all values with != nil",
                );
            }
            let is_in_part = self.purpose == Purpose::View && redactor.hashing().any(Rule::reads_texts);
            (!is_decided && (is_whole || is_in_part)).then_some(", which only = and != can test: name the whole value")
        })
    }
}

impl Redactor {
    /// [`rewrite`] for a search.
    pub fn query<'q>(&self, text: &'q str) -> Option<Cow<'q, str>> {
        Some(rewrite(&[self], text, Purpose::Search)?.text.into())
    }

    /// [`Redactor::query`] for a filter of suggestions, which may be incomplete without the key.
    pub fn filter(&self, filter: &mut Expr) {
        let mut rewriter = Rewriter::new(std::slice::from_ref(self), Purpose::Search);
        filter.rewrite_comparisons(&mut |comparison| rewriter.add_hashes(comparison));
    }

    /// Those of this redactor's `written` rules that hash.
    pub fn hashing_rules(&self, written: &[RedactRule]) -> Vec<RedactRule> {
        let hashing = written
            .iter()
            .zip(&self.rules)
            .filter(|(_, rule)| rule.action == Action::Hash);
        hashing.map(|(written, _)| written.clone()).collect()
    }

    fn hashing(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(|rule| rule.action == Action::Hash)
    }

    /// Whether a rule hashes the field's whole value; `None` if not even a pattern applies to the field.
    fn hashes_whole(&self, field: &Field) -> Option<bool> {
        let mut patterns = self.hashing().flat_map(|rule| &rule.keys);
        Some(match &field.name {
            Name::Attribute(_, key) | Name::Root(_, key) | Name::Request(key) => {
                patterns.any(|pattern| pattern.matches(key.as_bytes()) || pattern.matches_in_llm_event(key.as_bytes()))
                    || self.hashing().any(|rule| rule.takes_by_name(key.as_bytes()))
            }
            Name::Intrinsic(which, _) if which.is_llm() && !which.ty().is_numeric() => {
                patterns.any(|pattern| which.attribute_keys().iter().any(|key| pattern.matches(key.as_bytes())))
            }
            Name::Intrinsic(Intrinsic::RootService, _) => patterns.any(|pattern| pattern.matches(b"service.name")),
            Name::Any(_) => {
                patterns.next().is_some() || self.hashing().any(|rule| rule.named.overlaps(RuleSet::BY_KEY))
            }
            Name::Intrinsic(
                Intrinsic::Name
                | Intrinsic::RootName
                | Intrinsic::StatusMessage
                | Intrinsic::EventName
                | Intrinsic::InstrumentationName
                | Intrinsic::InstrumentationVersion,
                _,
            ) => false,
            Name::Intrinsic(..) => return None,
        })
    }

    /// The texts that the rules with `hash` make of `text` in a field, under each key.
    fn stored_forms(&self, field: &Field, text: &str) -> Vec<String> {
        let Some(is_whole) = self.hashes_whole(field) else {
            return Vec::new();
        };
        let keys = self.keys.all().iter().map(Some);
        let forms = keys.chain(self.keys.is_empty().then_some(None)).flat_map(|key| {
            let whole = is_whole.then(|| hash(key, text.as_bytes()));
            whole
                .into_iter()
                .chain(redact_text(self.hashing(), key, text.as_bytes(), |_| {}))
        });
        forms
            .filter_map(|form| String::from_utf8(form).ok())
            .filter(|form| form != text)
            .collect()
    }
}

fn is_pattern(op: CompareOp) -> bool {
    matches!(op, CompareOp::Match | CompareOp::NotMatch)
}

fn is_positive(op: CompareOp) -> bool {
    matches!(op, CompareOp::Eq | CompareOp::Match)
}

fn holds_hash(text: &str) -> bool {
    text.match_indices('h')
        .any(|(at, _)| begins_with_hash(&text.as_bytes()[at..]))
}

fn fields(expr: &Expr) -> Vec<&Field> {
    match expr {
        Expr::Static(_) => Vec::new(),
        Expr::Field(field) => vec![field],
        Expr::Not(inner) | Expr::Neg(inner) => fields(inner),
        Expr::Logic(_, operands) => operands.iter().flat_map(fields).collect(),
        Expr::Compare { lhs, rhs, .. } | Expr::Arith { lhs, rhs, .. } => [fields(lhs), fields(rhs)].concat(),
    }
}

/// The texts that a comparison spells: a literal, `a\.b`, `(a|b)` as Grafana writes a choice, or `(?i).*a.*` as searches by
/// tags do.
#[derive(Default)]
struct Spelt {
    texts: BTreeSet<String>,
    /// `.*`, with or without a word boundary, or nothing, around each text.
    before: &'static str,
    after: &'static str,
    /// Whether there is no other text, but for letter case and `.*`.
    is_finite: bool,
    /// Whether the comparison tests for exactly these texts.
    is_equality: bool,
}

impl Spelt {
    fn by(op: CompareOp, literal: &Static) -> Self {
        let text = match (op, literal) {
            (CompareOp::Match | CompareOp::NotMatch, Static::Str(pattern)) => return Self::of(pattern),
            (CompareOp::Eq | CompareOp::Ne, Static::Str(text)) => text.to_string(),
            (CompareOp::Eq | CompareOp::Ne, Static::Float(number)) => number.to_string(),
            (CompareOp::Eq | CompareOp::Ne, Static::Int(_) | Static::Bool(_)) => literal.to_string(),
            _ => return Self::default(),
        };
        Self {
            texts: [text].into(),
            is_finite: true,
            is_equality: true,
            ..Self::default()
        }
    }

    fn of(pattern: &str) -> Self {
        let pattern = pattern.trim_start_matches("(?s)");
        let cased = pattern.replace("(?i)", "").replace("(?i:", "(?:");
        let before = [r".*\b", ".*"]
            .into_iter()
            .find(|end| cased.starts_with(end))
            .unwrap_or_default();
        let rest = &cased[before.len()..];
        let is_end = |end: &&str| {
            rest.strip_suffix(end)
                .is_some_and(|rest| *end == ".*" || !rest.ends_with('\\'))
        };
        let after = [r"\b.*", ".*"].into_iter().find(is_end).unwrap_or_default();
        let rest = &rest[..rest.len() - after.len()];
        let Ok(parsed) = regex_syntax::Parser::new().parse(&query::translate_pattern(rest)) else {
            return Self::default();
        };
        let found = Extractor::new()
            .limit_literal_len(LITERAL_BYTES_MAX)
            .limit_total(LITERALS_MAX + rest.matches('|').count())
            .extract(&parsed);
        let exact = found
            .literals()
            .into_iter()
            .flatten()
            .filter(|literal| literal.is_exact());
        let mut texts = BTreeSet::new();
        for text in exact.filter_map(|literal| std::str::from_utf8(literal.as_bytes()).ok()) {
            if cased != pattern {
                texts.extend([text.to_lowercase(), text.to_uppercase()]);
            }
            texts.insert(text.to_owned());
        }
        let is_finite = !texts.remove("") && found.is_exact();
        Self {
            texts,
            before,
            after,
            is_finite,
            is_equality: is_finite && rest == pattern,
        }
    }
}

#[cfg(test)]
mod tests;
