//! Gives spans the meaning of their attributes and events, which the caller reads for it in two passes.
//!
//! The first pass reads the conditions of rules. The rules that match then decide, with the span's kind, which values the second
//! pass needs. Rules that name error groups add a pass for each text of an error. Within a pass, span attributes may come in any order, but before the other sources.

use std::sync::Arc;

use hashbrown::HashMap;
use model::ValueRef;
use model::column::{ColumnView, Rows, Values};

use crate::Classifier;
use crate::attributes::{Attribute, Extent, Fact, Mark, Meaning, value_at};
use crate::rule_table::{ConditionSet, RuleSet};
use crate::span::{CLIENT, ERROR, Span};
use crate::span_texts::TextPass;

/// The progress of matching one span.
#[derive(Debug, Clone, Copy)]
struct Matching {
    candidates: RuleSet,
    met: ConditionSet,
}

/// One pass over some spans. A span is named by its position.
#[derive(Debug)]
pub struct Pass<'a> {
    classifier: &'a mut Classifier,
    spans: &'a mut [Span],
    attributes: &'a [Attribute<'a>],
    /// By span, in the pass of conditions; empty in the other.
    matching: &'a mut [Matching],
    /// A rule marks errors as expected, so the exceptions of failed spans matter.
    has_expected_errors: bool,
    /// The spans with an error status, and the inner ones with [`Mark::NestedInLibrary`].
    unusual: &'a [u32],
    /// The meaning of the last attribute, if it mattered to no span.
    unneeded: Option<Meaning>,
    /// Takes the values of an error's text.
    text: Option<TextPass<'a>>,
}

impl Classifier {
    /// Completes spans that have all but their facts. `read` gives each pass the values of its [`Pass::attributes`].
    ///
    /// Errors: those of `read`.
    pub fn read<E>(
        &mut self,
        spans: &mut [Span],
        extent: Extent,
        mut read: impl FnMut(&mut Pass<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let rules = Arc::clone(&self.rules);
        let table = rules.table();
        let has_expected_errors = table.sets_failed(false);
        let mut asked = 0;
        let mut unusual = Vec::new();
        for at in 0..spans.len() {
            if mark_nested_calls(spans, at) || spans[at].status == ERROR {
                unusual.push(at as u32);
            }
            let span = &mut spans[at];
            span.operation = span.name;
            let candidates = self.candidates(span);
            asked |= candidates & table.conditional;
            if candidates != 0 && candidates & table.conditional == 0 {
                self.apply(candidates, span);
            }
        }
        if asked != 0 {
            let mut matching = Vec::from_iter(spans.iter().map(|span| Matching {
                candidates: self.candidates(span),
                met: 0,
            }));
            read(&mut Pass {
                classifier: self,
                spans,
                attributes: &Vec::from_iter(Attribute::of_conditions(&rules, asked)),
                matching: &mut matching,
                has_expected_errors,
                unusual: &unusual,
                unneeded: None,
                text: None,
            })?;
            for (span, Matching { candidates, met }) in spans.iter_mut().zip(matching) {
                if candidates & table.conditional != 0 {
                    self.apply(table.matching(candidates, met), span);
                }
            }
        }
        read(&mut Pass {
            classifier: self,
            spans,
            attributes: &Attribute::of_facts(&rules, extent),
            matching: &mut [],
            has_expected_errors,
            unusual: &unusual,
            unneeded: None,
            text: None,
        })?;
        self.name_by_routes(spans);
        self.expect_groups(spans, &mut |classifier, spans, text| {
            read(&mut Pass {
                classifier,
                spans,
                attributes: &[Attribute::of_error(text.source)],
                matching: &mut [],
                has_expected_errors,
                unusual: &[],
                unneeded: None,
                text: Some(text.reborrowed()),
            })
        })
    }
}

/// Only the statements of two nested spans of one library are compared, so no others are read. Returns whether the span is the
/// inner one of such a pair.
#[inline]
fn mark_nested_calls(spans: &mut [Span], at: usize) -> bool {
    let parent = spans[at].parent as usize;
    let span = &spans[at];
    let is_nested =
        span.kind == CLIENT && parent < at && spans[parent].kind == CLIENT && spans[parent].library == span.library;
    if is_nested {
        spans[parent].facts.set(Mark::NestedInLibrary);
        spans[at].facts.set(Mark::NestedInLibrary);
    }
    is_nested
}

impl<'a> Pass<'a> {
    /// The values that the pass may need, in the order in which they are cheapest to give.
    pub fn attributes(&self) -> &'a [Attribute<'a>] {
        self.attributes
    }

    /// False only if the pass needs no value of the span, or there is no such span.
    #[inline]
    pub fn concerns(&self, position: u32) -> bool {
        match self.matching.get(position as usize) {
            Some(matching) => matching.candidates & self.classifier.rules.table().conditional != 0,
            None if let Some(text) = &self.text => text.wants(position),
            None => (position as usize) < self.spans.len(),
        }
    }

    /// Whether the attribute matters to any span. Must be asked in the order of [`Pass::attributes`], which spares most walks over
    /// all spans.
    pub fn needs(&mut self, attribute: Attribute<'_>) -> bool {
        use Meaning::{
            Condition, CopiedOperation, CopiedPeer, Escaped, EventName, EventTime, ExceptionType, FailedMethod,
            Skipped, Statement,
        };
        let matters = |position: u32| self.matters(attribute, position);
        let is_needed = match (self.unneeded, attribute.meaning) {
            (_, Condition | CopiedOperation | CopiedPeer) => (0..self.spans.len() as u32).any(matters),
            (_, ExceptionType | FailedMethod | Skipped | Statement) => self.unusual.iter().copied().any(matters),
            // Both matter only to spans with an exception.
            (Some(EventName), EventTime) | (Some(EventTime), Escaped) => false,
            (Some(unneeded), meaning) if unneeded == meaning => false,
            _ => (0..self.spans.len() as u32).any(matters),
        };
        self.unneeded = (!is_needed).then_some(attribute.meaning);
        is_needed
    }

    /// False only if no value could change a verdict, or there is no such span.
    #[inline(always)]
    pub fn matters(&self, attribute: Attribute<'_>, position: u32) -> bool {
        let Some(span) = self.spans.get(position as usize) else {
            return false;
        };
        match attribute.meaning {
            Meaning::Condition => {
                let tests = &self.classifier.rules.table().tests[usize::from(attribute.rank)];
                self.matching[position as usize].candidates & tests.rules != 0
            }
            Meaning::ErrorText => self.concerns(position),
            Meaning::CopiedOperation => self.classifier.ruling_of(span).operation_key == Some(attribute.rank.into()),
            Meaning::CopiedPeer => self.classifier.ruling_of(span).peer_key == Some(attribute.rank.into()),
            Meaning::EventName if self.has_expected_errors && span.reports_error() => true,
            _ => attribute.matters_to(span),
        }
    }

    pub fn start_unix_nanos(&self, position: u32) -> u64 {
        self.spans[position as usize].start_unix_nanos
    }

    /// Notes one value of a span.
    pub fn value(&mut self, position: u32, attribute: Attribute<'_>, value: ValueRef<'_>) {
        if !self.matters(attribute, position) {
            return;
        }
        match attribute.meaning {
            _ if let Some(text) = &mut self.text => text.value(position, value),
            Meaning::Condition => self.matching[position as usize].met |= self.conditions_met(attribute, value),
            _ => self
                .classifier
                .fact(attribute, value)
                .add_to(&mut self.spans[position as usize]),
        }
    }

    /// Notes a column. `positions` has each row's position, or a number beyond the spans.
    pub fn column(&mut self, positions: &[u32], attribute: Attribute<'_>, column: ColumnView<'_>) {
        match attribute.meaning {
            _ if let Some(text) = &mut self.text => text.column(positions, column),
            Meaning::Condition => self.each_value(
                positions,
                attribute,
                column,
                |pass, value| pass.conditions_met(attribute, value),
                |pass, position, met| pass.matching[position].met |= met,
            ),
            _ => self.each_value(
                positions,
                attribute,
                column,
                |pass, value| pass.classifier.fact(attribute, value),
                |pass, position, fact: Fact| fact.add_to(&mut pass.spans[position]),
            ),
        }
    }

    /// Calls `judge` once for each distinct value that matters, as far as the column tells them, and `add` for each span.
    fn each_value<T: Copy + Default>(
        &mut self,
        positions: &[u32],
        attribute: Attribute<'_>,
        column: ColumnView<'_>,
        judge: impl Fn(&mut Self, ValueRef<'_>) -> T,
        add: impl Fn(&mut Self, usize, T),
    ) {
        let mut by_entry = match column.values {
            Values::Dict { dict, .. } => vec![None; dict.len()],
            _ => Vec::new(),
        };
        let mut by_number = HashMap::new();
        for at in 0..column.values.len() {
            let row = match column.rows {
                Rows::All => at,
                Rows::Sparse(rows) => rows[at] as usize,
            };
            let Some(&position) = positions
                .get(row)
                .filter(|position| self.matters(attribute, **position))
            else {
                continue;
            };
            let mut read = || {
                value_at(column.values, at)
                    .map(|value| judge(self, value))
                    .unwrap_or_default()
            };
            let judged = match column.values {
                Values::Dict { ids, .. } if let Some(known) = by_entry.get_mut(ids[at] as usize) => {
                    *known.get_or_insert_with(read)
                }
                Values::Int(numbers) if matches!(attribute.meaning, Meaning::Port | Meaning::Condition) => {
                    *by_number.entry(numbers[at]).or_insert_with(read)
                }
                _ => read(),
            };
            add(self, position as usize, judged);
        }
    }

    fn conditions_met(&self, attribute: Attribute<'_>, value: ValueRef<'_>) -> ConditionSet {
        let tests = &self.classifier.rules.table().tests[usize::from(attribute.rank)];
        match value {
            // Blocks store no empty status message, so an empty text is no value anywhere.
            ValueRef::String([]) => 0,
            ValueRef::String(text) => tests.met_by(text),
            ValueRef::Int(number) => tests.met_by(number.to_string().as_bytes()),
            ValueRef::Double(number) => tests.met_by(number.to_string().as_bytes()),
            ValueRef::Bool(flag) => tests.met_by(flag.to_string().as_bytes()),
            _ => 0,
        }
    }
}
