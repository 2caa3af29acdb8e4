//! Reads the `llm:` intrinsics: the steps of a chunk as columns, their cost, and values that spans inherit.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

use model::column::{Column, ColumnCow, Dict, OwnedValues};
use model::llm::{self, Resolver, Step, Steps, duplicates};
use model::{Scope, Value};

use super::context::Context;
use super::filter::present_rows;
use super::physical::Physical;
use super::read::Group;
use super::tree::NONE;
use crate::error::Result;
use crate::field::Intrinsic;
use crate::field::source::{Source, StepName, StepValue};
use crate::prices::Rates;
use crate::rowset::RowSet;
use crate::source::{Chunk, ColumnRead, ColumnRef, ExpectedReads, Reuse};
use crate::value::Static;

const CACHE_NAME: &str = "llm steps";

fn span_column(key: &str) -> ColumnRef {
    ColumnRef::Attribute(Scope::Span, key.into())
}

/// The columns of [`Intrinsic::attribute_keys`].
pub(crate) fn source_columns(which: Intrinsic) -> Vec<ColumnRef> {
    which.attribute_keys().iter().copied().map(span_column).collect()
}

/// False only if the chunk has neither a step nor a part of one. Reads no columns.
pub(crate) fn may_have_steps(chunk: &dyn Chunk) -> bool {
    llm::keys().any(|key| chunk.may_contain(&span_column(key), &Static::Nil))
}

impl<'c> Context<'c> {
    pub(crate) fn steps(&self) -> Result<&Arc<Steps>> {
        if let Some(known) = self.steps.get() {
            return Ok(known);
        }
        let steps = match self.chunk.recall(CACHE_NAME)?.and_then(|note| note.downcast().ok()) {
            Some(cached) => cached,
            None => self.resolve_steps()?,
        };
        Ok(self.steps.get_or_init(|| steps))
    }

    fn resolve_steps(&self) -> Result<Arc<Steps>> {
        let Some(mut steps) = self.reported_steps()? else {
            return Ok(Arc::default());
        };
        steps.correct(self.corrections(&steps)?);
        let steps = Arc::new(steps);
        self.chunk
            .remember(CACHE_NAME, Arc::clone(&steps) as _, steps.heap_bytes());
        Ok(steps)
    }

    /// The step of each row by its own attributes; `None` if no column had to be read.
    pub(crate) fn reported_steps(&self) -> Result<Option<Steps>> {
        let may_be_there = |key: &&str| self.chunk.may_contain(&span_column(key), &Static::Nil);
        if !llm::marking_keys().any(|key| may_be_there(&key)) {
            return Ok(None);
        }
        let keys = Vec::from_iter(llm::keys().filter(may_be_there));
        self.chunk.expect(&ExpectedReads {
            columns: keys.iter().copied().map(span_column).collect(),
            ..ExpectedReads::default()
        })?;
        let read = |key: &&str| {
            self.budget.check()?;
            self.checked(
                self.chunk
                    .read_column(ColumnRead::all(&span_column(key)).with_reuse(Reuse::Uncached))?,
            )
        };
        let columns = keys.iter().map(read).collect::<Result<Vec<_>>>()?;
        let mut resolver = Resolver::default();
        for (key, columns) in keys.iter().zip(&columns) {
            for column in columns.iter() {
                resolver.add_column(key.as_bytes(), || column.view(), &(0..self.rows as u32));
            }
        }
        Ok(Some(resolver.finish()))
    }

    /// The ascending rows whose steps the other spans of the chunk change, with the steps that count.
    fn corrections(&self, steps: &Steps) -> Result<Vec<(u32, Option<Step>)>> {
        let mut found = Vec::new();
        if steps.calls().nth(1).is_none() {
            return Ok(found);
        }
        let (ordinals, unfinished) = (self.traces()?.ordinals, self.unfinished_rows()?);
        let mut traces = Vec::from_iter(steps.calls().map(|(row, _)| ordinals[row as usize]));
        traces.sort_unstable();
        for calls in traces
            .chunk_by(|one, other| one == other)
            .filter(|calls| calls.len() > 1)
        {
            self.budget.check()?;
            let run = self.run(calls[0])?;
            let mut spans = self.spans_with(steps, run.iter().filter(|row| !unfinished.contains(*row)))?;
            duplicates::resolve(&mut spans);
            let changed = spans
                .into_iter()
                .filter(|span| span.step.as_ref() != steps.at(span.row));
            found.extend(changed.map(|span| (span.row, span.step)));
        }
        found.sort_unstable_by_key(|(row, _)| *row);
        Ok(found)
    }

    pub(crate) fn spans_with(&self, steps: &Steps, rows: impl Iterator<Item = u32>) -> Result<Vec<duplicates::Span>> {
        let (starts, durations) = (self.starts()?, self.durations()?);
        let span = |row| {
            Ok(duplicates::Span {
                row,
                id: self.span_id(row)?,
                parent: self.parent_id(row)?.unwrap_or_default(),
                start_unix_nanos: starts.get(row).cast_unsigned(),
                duration_nanos: durations.get(row),
                step: steps.at(row).cloned(),
            })
        };
        rows.map(span).collect()
    }

    /// The steps among `within`.
    pub(crate) fn step_rows(&self, within: &RowSet) -> Result<RowSet> {
        let mut rows = RowSet::empty(self.rows);
        self.steps()?.iter().for_each(|(row, _)| rows.insert(row));
        rows.intersect_with(within);
        Ok(rows)
    }

    /// The names or tokens of the steps as a sparse column.
    pub(crate) fn step_column(&self, value: StepValue) -> Result<Physical<'c>> {
        let steps = self.steps()?;
        let (rows, values) = match value {
            StepValue::Tokens(at) => {
                let counts = steps
                    .calls()
                    .filter_map(|(row, call)| Some((row, i64::from(call.count(at)?))));
                let (rows, counts) = counts.unzip();
                (rows, OwnedValues::Int(counts))
            }
            StepValue::Name(which) => {
                let (mut rows, mut ids, mut names, mut known) = (Vec::new(), Vec::new(), Vec::new(), HashMap::new());
                for (row, step) in steps.iter() {
                    let Some(name) = name_of(step, which) else { continue };
                    rows.push(row);
                    ids.push(*known.entry(name).or_insert_with(|| {
                        names.push(Some(Value::String(name.to_string())));
                        names.len() as u32 - 1
                    }));
                }
                let dict = Arc::new(Dict::Values(names));
                (rows, OwnedValues::Dict { ids, dict })
            }
        };
        let rows = Some(rows);
        Ok(vec![ColumnCow::Owned(Arc::new(Column { rows, values }))].into())
    }
}

fn name_of(step: &Step, which: StepName) -> Option<&str> {
    match (which, step) {
        (StepName::Model, Step::Call(call)) => Some(&call.model),
        (StepName::Provider, Step::Call(call)) => call.provider.as_deref(),
        (StepName::Tool, Step::Tool(tool)) => Some(tool),
        (StepName::Model | StepName::Provider | StepName::Tool, _) => None,
    }
}

/// The position for [`llm::Call::count`].
pub(crate) fn token_position(which: Intrinsic) -> Option<usize> {
    match which.source() {
        Source::Step(StepValue::Tokens(at)) => Some(at),
        _ => None,
    }
}

/// Reads `llm:cost` row by row, so that only the models whose cost the query needs are reported as lacking a price.
#[derive(Default)]
pub(crate) struct Costs {
    prices: RefCell<HashMap<Arc<str>, Option<Rates>>>,
    /// Set where the query asks which calls have a cost.
    pub(crate) expects_unpriced: bool,
}

impl Costs {
    pub(crate) fn read(&self, ctx: &Context<'_>, row: u32) -> Result<Static> {
        let Some(Step::Call(call)) = ctx.steps()?.at(row) else {
            return Ok(Static::Nil);
        };
        let Some(tokens) = call.billed() else {
            return Ok(Static::Nil);
        };
        let mut prices = self.prices.borrow_mut();
        let price = prices.entry(Arc::clone(&call.model)).or_insert_with(|| {
            let price = ctx.bindings.prices.rates(ctx.budget.tenant(), &call.model);
            if price.is_none() && !self.expects_unpriced {
                ctx.budget.note_unpriced(&call.model);
            }
            price
        });
        Ok(price.map_or(Static::Nil, |price| {
            Static::Float(price.cost(tokens, call.cache_write.unwrap_or(0).into()))
        }))
    }
}

/// Finds a row's nearest ancestor with a value, the row included. Each trace is walked once.
pub(crate) struct Ancestors {
    with_value: RowSet,
    /// By row: the row found, [`NONE`] or [`UNSEEN`].
    nearest: RefCell<Vec<u32>>,
}

const UNSEEN: u32 = NONE - 1;

impl Ancestors {
    pub(crate) fn new(rows: usize, groups: &[Group<'_>]) -> Self {
        let mut with_value = RowSet::empty(rows);
        groups
            .iter()
            .for_each(|group| with_value.add_all(&present_rows(rows, group)));
        Self {
            with_value,
            nearest: vec![UNSEEN; rows].into(),
        }
    }

    pub(crate) fn nearest(&self, ctx: &Context<'_>, row: u32) -> Result<Option<u32>> {
        let mut nearest = self.nearest.borrow_mut();
        if nearest[row as usize] == UNSEEN {
            let ordinal = ctx.traces()?.ordinals[row as usize];
            let run = ctx.run(ordinal)?;
            run.iter().for_each(|row| nearest[row as usize] = NONE);
            if run.iter().any(|row| self.with_value.contains(row)) {
                let tree = ctx.tree(ordinal)?;
                for position in &tree.order {
                    let row = run.row(*position);
                    nearest[row as usize] = match tree.parent[*position as usize] {
                        _ if self.with_value.contains(row) => row,
                        NONE => NONE,
                        parent => nearest[run.row(parent) as usize],
                    };
                }
            }
        }
        Ok(Some(nearest[row as usize]).filter(|row| *row < UNSEEN))
    }
}
