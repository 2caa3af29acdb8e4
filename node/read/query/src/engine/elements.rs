//! Evaluates [`crate::elements`] on a chunk: tests and reads a span's events or links one by one.
//!
//! The columns of fields do not tell which element a value is from, so the elements' OTLP messages are decoded, and only for
//! rows that the columns have let pass.

use std::sync::Arc;

use itertools::Itertools as _;
use model::column::{Rows, Values, slice_at};
use model::proto::{Fields, Malformed};
use model::{Scope, TraceId, otlp};

use super::context::{Context, Ints};
use super::filter::{filter, per_row};
use super::physical::{Physical, positions, raw_value, span_id_value};
use super::read::Reader;
use super::row_expr::{ExprValue, is_true};
use crate::ast::LogicOp;
use crate::elements::{Choice, Choices, Condition, SameElement, element_scope};
use crate::error::{Error, Result};
use crate::field::{Field, FieldSet, Intrinsic, Name};
use crate::interrupt::interruptible;
use crate::predicate::Predicate;
use crate::rowset::RowSet;
use crate::source::ColumnRef;
use crate::value::Static;

const MALFORMED: Error = Error::inconsistent("events or links are not OTLP messages");

/// The rows of `within` that satisfy `same`.
pub(super) fn rows<'c>(ctx: &Context<'c>, same: &SameElement, within: &RowSet) -> Result<RowSet> {
    let mut fields = same.independent.fields();
    fields.retain(|field| element_scope(field) == Some(same.scope));
    let groups = same.groups.iter().map(|group| Test::all(ctx, group, &fields, within));
    let groups: Vec<Vec<Test<'c>>> = groups.try_collect()?;
    let elements = Elements::new(ctx, same.scope, fields.into())?;
    per_row(ctx, within, |row| {
        let mut met = vec![false; groups.iter().map(Vec::len).sum()];
        let mut test_element = |element: &[Static]| {
            let results = |group: &Vec<Test<'c>>| group.iter().map(|test| test.holds(ctx, row, element)).collect();
            let results = groups.iter().map(results).collect::<Result<Vec<Vec<bool>>>>()?;
            if results.iter().all(|group| group.contains(&true)) {
                met.iter_mut()
                    .zip(results.iter().flatten())
                    .for_each(|(met, holds)| *met |= holds);
            }
            Ok(())
        };
        if elements.visit(ctx, row, &mut test_element)? == 0 {
            // A condition may have an alternative that needs no element.
            test_element(&vec![Static::Nil; elements.fields.len()])?;
        }
        Ok(!met.contains(&false))
    })
}

/// Reads one field from the element of a [`Choice`].
pub(crate) struct Chosen<'c> {
    elements: Elements<'c>,
    tests: Vec<Test<'c>>,
    /// The field's position in [`Elements::fields`].
    slot: usize,
}

impl<'c> Reader<'c> {
    /// [`Reader::new`] for groups, measured values and results, which take a field of events or links from one of them.
    pub(crate) fn choosing(ctx: &Context<'c>, choices: &Choices, field: &Field, rows: Option<&[u32]>) -> Result<Self> {
        let all = Reader::new(ctx, field, rows)?;
        let Some(choice) = choices.of(field).filter(|choice| !is_settled(choice, &all)) else {
            return Ok(all);
        };
        Ok(Reader::Chosen(Box::new(Chosen {
            tests: Test::all(ctx, &choice.conditions, &choice.fields, &RowSet::full(ctx.rows))?,
            elements: Elements::new(ctx, choice.scope, Arc::clone(&choice.fields))?,
            slot: choice.fields.get_index_of(field).unwrap_or_default(),
        })))
    }
}

/// Whether a field's columns leave nothing to choose: no row has a value, or none has two and no other field has a say.
fn is_settled(choice: &Choice, all: &Reader<'_>) -> bool {
    let Reader::Columns { groups, .. } = all else {
        return false;
    };
    let views = groups
        .iter()
        .flat_map(|group| group.columns.iter())
        .map(|column| column.view());
    match views.filter(|view| !view.values.is_empty()).at_most_one() {
        Ok(None) => true,
        Ok(Some(view)) if choice.fields.len() == 1 => match view.rows {
            Rows::All => true,
            Rows::Sparse(rows) => rows.is_sorted_by(|a, b| a < b),
        },
        _ => false,
    }
}

impl<'c> Chosen<'c> {
    pub(super) fn read(&self, ctx: &Context<'c>, row: u32) -> Result<ExprValue> {
        let mut best_rank = None;
        let mut best = Static::Nil;
        let mut rank_element = |element: &[Static]| {
            let results = self
                .tests
                .iter()
                .map(|test| test.holds(ctx, row, element).map(usize::from));
            let met = results.sum::<Result<usize>>()?;
            let present = element.iter().filter(|value| **value != Static::Nil).count();
            let value = &element[self.slot];
            let rank = Some((met, *value != Static::Nil, present));
            if rank > best_rank {
                best_rank = rank;
                best = value.clone();
            }
            Ok(())
        };
        interruptible(ctx.budget, || self.elements.visit(ctx, row, &mut rank_element))?;
        Ok(cell(best))
    }
}

fn cell(value: Static) -> ExprValue {
    ExprValue { value, each: true }
}

/// A [`Condition`] bound to a chunk.
enum Test<'c> {
    Rows(RowSet),
    /// A comparison, with the source of each of its fields.
    Comparison(Arc<Predicate>, Vec<Source<'c>>),
    Logic(LogicOp, Vec<Test<'c>>),
}

enum Source<'c> {
    /// A position in [`Elements::fields`].
    Element(usize),
    Span(Reader<'c>),
}

impl<'c> Test<'c> {
    /// Tests for elements with these `fields`, in the rows of `within`.
    fn all(ctx: &Context<'c>, conditions: &[Condition], fields: &FieldSet, within: &RowSet) -> Result<Vec<Self>> {
        let source = |field: &Field| match fields.get_index_of(field) {
            Some(slot) => Ok(Source::Element(slot)),
            None => Reader::new(ctx, field, None).map(Source::Span),
        };
        let bind = |condition: &Condition| {
            Ok(match condition {
                Condition::OfSpan(predicate) => Self::Rows(filter(ctx, predicate, within)?),
                Condition::Logic(op, operands) => Self::Logic(*op, Self::all(ctx, operands, fields, within)?),
                Condition::OfElement(comparison) => {
                    let read = comparison.fields();
                    Self::Comparison(Arc::clone(comparison), read.iter().map(source).try_collect()?)
                }
            })
        };
        conditions.iter().map(bind).collect()
    }

    fn holds(&self, ctx: &Context<'c>, row: u32, element: &[Static]) -> Result<bool> {
        match self {
            Self::Rows(rows) => Ok(rows.contains(row)),
            Self::Logic(op, operands) => {
                let decisive = *op == LogicOp::Or;
                for operand in operands {
                    if operand.holds(ctx, row, element)? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
            Self::Comparison(comparison, sources) => {
                let mut read = |at: usize| match &sources[at] {
                    Source::Element(slot) => Ok(cell(element[*slot].clone())),
                    Source::Span(reader) => reader.read(ctx, row),
                };
                Ok(match &**comparison {
                    Predicate::Match(_, matcher) => read(0)?.satisfies(matcher),
                    Predicate::Exists(_) => read(0)?.value != Static::Nil,
                    Predicate::PerSpan(program) => is_true(&program.run(&mut read)?),
                    // A comparison with a constant that has no value, such as `1 / 0`.
                    _ => false,
                })
            }
        }
    }
}

/// The events or the links of a chunk.
struct Elements<'c> {
    messages: Physical<'c>,
    fields: Arc<FieldSet>,
    /// Only read for `event:timeSinceStart`.
    starts: Option<Ints<'c>>,
}

impl<'c> Elements<'c> {
    fn new(ctx: &Context<'c>, scope: Scope, fields: Arc<FieldSet>) -> Result<Self> {
        let keys = fields.iter().filter_map(|field| match &field.name {
            Name::Attribute(_, key) => Some(Arc::clone(key)),
            _ => None,
        });
        let messages = ctx.columns(&match scope {
            Scope::Event => ColumnRef::EventsWith(keys.sorted().collect()),
            _ => ColumnRef::Links,
        })?;
        let needs_starts = fields.contains(&Field::intrinsic(Intrinsic::EventTimeSinceStart));
        let starts = needs_starts.then(|| ctx.starts()).transpose()?;
        Ok(Self {
            messages,
            fields,
            starts,
        })
    }

    /// Calls `each` with the values of the fields in each element of a row, and returns the number of elements.
    fn visit(&self, ctx: &Context<'_>, row: u32, each: &mut dyn FnMut(&[Static]) -> Result<()>) -> Result<usize> {
        let start = self.starts.as_ref().map_or(0, |starts| starts.get(row));
        let mut count = 0;
        for view in self.messages.iter().map(|column| column.view()) {
            let Values::Raw { offsets, bytes } = view.values else {
                return Err(MALFORMED);
            };
            for at in positions(&view, row) {
                let mut messages = Fields::new(slice_at(offsets, bytes, at));
                while let Some(message) = messages.next_field().map_err(|_| MALFORMED)? {
                    // A span may have a thousand elements, so a batch of rows is too long between checks.
                    ctx.budget.check()?;
                    let values = self.fields.iter().map(|field| value_in(message.bytes()?, field, start));
                    let values: Vec<Static> = values.try_collect().map_err(|_| MALFORMED)?;
                    each(&values)?;
                    count += 1;
                }
            }
        }
        Ok(count)
    }
}

/// A field's value in an `Event` or a `Link` of a span that began at `start`.
fn value_in(message: &[u8], field: &Field, start: i64) -> std::result::Result<Static, Malformed> {
    use Intrinsic::{EventName, EventTimeSinceStart, LinkSpanId, LinkTraceId};
    let mut value = match field.name {
        Name::Intrinsic(EventName, _) => Static::str(""),
        Name::Intrinsic(EventTimeSinceStart, _) => Static::Duration(start.wrapping_neg()),
        _ => Static::Nil,
    };
    let mut entries = Fields::new(message);
    while let Some(entry) = entries.next_field()? {
        value = match (&field.name, entry.number) {
            (Name::Intrinsic(EventTimeSinceStart, _), 1) => {
                Static::Duration(entry.fixed64()?.cast_signed().wrapping_sub(start))
            }
            (Name::Intrinsic(EventName, _), 2) => Static::str(&String::from_utf8_lossy(entry.bytes()?)),
            (Name::Intrinsic(LinkTraceId, _), 1) => match entry.bytes()?.try_into().map(TraceId) {
                Ok(id) if id != TraceId::default() => Static::str(&id.to_string()),
                _ => Static::Nil,
            },
            (Name::Intrinsic(LinkSpanId, _), 2) => entry.bytes()?.try_into().map_or(Static::Nil, span_id_value),
            (Name::Attribute(Some(Scope::Event), key), 3) | (Name::Attribute(Some(Scope::Link), key), 4) => {
                match otlp::read_key_value(entry.bytes()?)? {
                    pair if pair.key == key.as_bytes() => raw_value(pair.value),
                    _ => continue,
                }
            }
            _ => continue,
        };
    }
    Ok(match value.items() {
        [only] => only.clone(),
        _ => value,
    })
}
