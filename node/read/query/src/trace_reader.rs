//! A chunk as plain arrays and trees, for analyses that TraceQL cannot express.
//!
//! [`TraceReader`] hides the physical forms of columns, and whether trees are stored or built from ids. Values are decoded once
//! per distinct value; rows get small numbers.

use std::sync::Arc;

use hashbrown::HashMap;
use model::Scope;
use model::column::{ColumnCow, Dict, Rows, Values};
use model::weight::RowWeights;

use crate::SearchPlan;
use crate::budget::Budget;
use crate::engine::context::{Context, TraceRun};
use crate::engine::physical::{LogicalType, Physical, dict_value, value_at};
use crate::engine::pipeline::Run;
use crate::error::{Error, Result};
use crate::field::{Field, Intrinsic};
use crate::source::{Chunk, ColumnRead, ColumnRef, Resources, Reuse, TraceRows};
use crate::value::Static;

/// The sentinel for "no group" and "no parent".
pub const NONE: u32 = model::tree::NONE;

/// Up to one row in this many, decoding single values is cheaper than decoding a column.
const FEW_ROWS: usize = 16;

/// Reads one chunk on one thread. Errors of all methods: as [`crate::search_chunk`].
pub struct TraceReader<'c> {
    pub(crate) ctx: Context<'c>,
    reuse: Reuse,
}

impl std::fmt::Debug for TraceReader<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TraceReader")
    }
}

/// Rows grouped by their values in some columns.
#[derive(Debug, Default)]
pub struct Groups {
    /// By row: an index into `values`; [`NONE`] for rows that were not requested.
    pub of_row: Vec<u32>,
    /// By group: a value for each column. Two groups may have equal values.
    pub values: Vec<Vec<Static>>,
}

/// A span of a trace whose spans are listed in depth-first order.
#[derive(Debug, Clone, Copy)]
pub struct TreeNode {
    /// Its row in the chunk.
    pub row: u32,
    /// Its parent's position in the list; [`NONE`] for roots and orphans.
    pub parent: u32,
}

impl<'c> TraceReader<'c> {
    /// Creates a reader; columns are read on demand.
    pub fn new(chunk: &'c dyn Chunk, budget: &'c Budget) -> Self {
        let ctx = Context::new(chunk, budget);
        Self {
            ctx,
            reuse: Reuse::Once,
        }
    }

    /// See [`Chunk::weights`].
    pub fn weights(&self) -> Result<RowWeights> {
        self.ctx.chunk.weights(self.reuse)
    }

    /// For a caller that caches its result in the chunk ([`Chunk::remember`]): the columns are not cached beside it.
    #[must_use]
    pub fn uncached(self) -> Self {
        Self {
            reuse: Reuse::Uncached,
            ..self
        }
    }

    pub(crate) fn read(&self, column: &ColumnRef) -> Result<Physical<'c>> {
        self.ctx.budget.check()?;
        let read = ColumnRead::all(column).with_reuse(self.reuse);
        self.ctx.checked(self.ctx.chunk.read_column(read)?)
    }

    /// [`TraceReader::read`] for a caller that uses only `rows` (ascending).
    pub(crate) fn read_at(&self, column: &ColumnRef, rows: &[u32]) -> Result<Physical<'c>> {
        if rows.len() * FEW_ROWS > self.ctx.rows {
            return self.read(column);
        }
        self.ctx.budget.check()?;
        let read = ColumnRead::at(column, rows).with_reuse(self.reuse);
        self.ctx.checked(self.ctx.chunk.read_column(read)?)
    }

    /// The trace of each row.
    pub fn traces(&self) -> Result<TraceRows<'c>> {
        self.ctx.traces()
    }

    /// By trace: the earliest start of its spans.
    pub fn trace_starts(&self) -> Result<&[u64]> {
        self.ctx.trace_starts()
    }

    /// The model calls and tool executions.
    pub fn steps(&self) -> Result<Arc<model::llm::Steps>> {
        self.ctx.steps().cloned()
    }

    pub fn span_id(&self, row: u32) -> Result<model::SpanId> {
        self.ctx.span_id(row).map(model::SpanId)
    }

    /// Whether a span is a root. An orphan, whose parent id is set, is not.
    pub fn is_root(&self, row: u32) -> Result<bool> {
        Ok(self.ctx.roots()?.contains(row))
    }

    /// Replaces `nodes` by the spans of a trace: parents before children, siblings by start.
    pub fn tree(&self, ordinal: u32, nodes: &mut Vec<TreeNode>) -> Result<()> {
        self.ctx.budget.check()?;
        nodes.clear();
        let run = self.ctx.run(ordinal)?;
        if let (Some(preorder), TraceRun::Range(start, end)) = (self.ctx.preorder()?, run) {
            nodes.extend((start..end).map(|row| TreeNode {
                row,
                parent: match preorder.parent_distance[row as usize] {
                    0 => NONE,
                    distance => (row - start).checked_sub(distance).unwrap_or(NONE),
                },
            }));
            return Ok(());
        }
        let tree = self.ctx.tree(ordinal)?;
        let mut listed_at = vec![NONE; tree.len()];
        for (at, position) in (0..).zip(&tree.order) {
            listed_at[*position as usize] = at;
            let parent = listed_at.get(tree.parent[*position as usize] as usize);
            nodes.push(TreeNode {
                row: run.row(*position),
                parent: parent.copied().unwrap_or(NONE),
            });
        }
        Ok(())
    }

    /// By row: whether the search returns this span. Every trace is treated as complete; the plan's window and limit do
    /// not apply.
    pub fn matches(&self, search: &SearchPlan) -> Result<Vec<bool>> {
        let mut matches = vec![false; self.ctx.rows];
        if !search.plan.may_match(self.ctx.chunk) {
            return Ok(matches);
        }
        let ctx = Context::new(self.ctx.chunk, self.ctx.budget).with(&search.bindings);
        let reads_cost = search.plan.fields().contains(&Field::intrinsic(Intrinsic::LlmCost));
        let run = Run::new(if reads_cost { &ctx } else { &self.ctx }, &search.plan);
        run.evaluate_filters(None, None)?;
        if let Some(rows) = run.only_rows()? {
            rows.iter().for_each(|row| matches[row as usize] = true);
            return Ok(matches);
        }
        for ordinal in run.candidates()? {
            self.ctx.budget.check()?;
            let trace = self.ctx.run(ordinal)?;
            for position in run.trace(ordinal)?.iter().flat_map(|set| &set.positions) {
                matches[trace.row(*position) as usize] = true;
            }
        }
        Ok(matches)
    }

    /// Removes the rows that are parts of spans ([`model::parts`]).
    pub fn retain_finished(&self, rows: &mut Vec<u32>) -> Result<()> {
        let parts = self.ctx.unfinished_rows()?;
        rows.retain(|row| !parts.contains(*row));
        Ok(())
    }

    /// By row: start, duration, kind or status; 0 where it is absent or negative.
    pub fn numbers(&self, column: &ColumnRef) -> Result<Vec<u64>> {
        self.numbers_at(column, &Vec::from_iter(0..self.ctx.rows as u32))
    }

    /// [`TraceReader::numbers`] that decodes only `rows` (ascending). Other rows are 0.
    pub fn sparse_numbers(&self, column: &ColumnRef, rows: &[u32]) -> Result<Vec<u64>> {
        let numbers = self.numbers_at(column, rows)?;
        if rows.len() == self.ctx.rows {
            return Ok(numbers);
        }
        let mut by_row = vec![0; self.ctx.rows];
        for (row, number) in rows.iter().zip(numbers) {
            by_row[*row as usize] = number;
        }
        Ok(by_row)
    }

    /// [`TraceReader::numbers`] for each of `rows` (ascending).
    pub(crate) fn numbers_at(&self, column: &ColumnRef, rows: &[u32]) -> Result<Vec<u64>> {
        let mut numbers = vec![0; rows.len()];
        for column in self.read_at(column, rows)?.iter() {
            let view = column.view();
            match view.values {
                Values::Int(values) => gather(view.rows, rows, |at| values.get(at).copied(), &mut numbers),
                Values::Dict { ids, dict } => {
                    let entry = |id| match dict_value(&dict, id, LogicalType::Plain) {
                        Static::Int(number) => number,
                        _ => 0,
                    };
                    let entries: Vec<i64> = (0..dict.len()).map(entry).collect();
                    gather(
                        view.rows,
                        rows,
                        |at| entries.get(*ids.get(at)? as usize).copied(),
                        &mut numbers,
                    );
                }
                _ => return Err(Error::inconsistent("an intrinsic number is no integer")),
            }
        }
        Ok(numbers)
    }

    /// Dictionary-encodes the values at `rows` (ascending): calls `each` with the row and the code of every value, and
    /// returns the distinct values by code. The column is not kept in memory.
    pub fn values(&self, column: &ColumnRef, rows: &[u32], each: &mut dyn FnMut(u32, u32)) -> Result<Vec<Static>> {
        Ok(encode(&self.read_at(column, rows)?, rows, each))
    }

    /// Groups `rows` (ascending). If a row has several values, as with events, the last one wins.
    pub fn group(&self, columns: &[ColumnRef], rows: &[u32]) -> Result<Groups> {
        let mut groups = Groups {
            of_row: vec![NONE; self.ctx.rows],
            values: Vec::new(),
        };
        if rows.is_empty() {
            return Ok(groups);
        }
        rows.iter().for_each(|row| groups.of_row[*row as usize] = 0);
        // A trie of the keys: each node has its parent, a column and a code. Rows without a value stay at their nodes, so a sparse
        // column costs only its own rows.
        let (mut nodes, mut distinct) = (vec![(0, usize::MAX, NONE)], Vec::new());
        for (at, column) in columns.iter().enumerate() {
            let (mut children, first_new) = (HashMap::new(), nodes.len() as u32);
            distinct.push(encode(&self.read_at(column, rows)?, rows, |row, code| {
                let node = &mut groups.of_row[row as usize];
                let parent = if *node < first_new {
                    *node
                } else {
                    nodes[*node as usize].0
                };
                *node = *children.entry((parent, code)).or_insert_with(|| {
                    nodes.push((parent, at, code));
                    nodes.len() as u32 - 1
                });
            }));
        }
        let mut numbers = vec![NONE; nodes.len()];
        rows.iter()
            .for_each(|row| numbers[groups.of_row[*row as usize] as usize] = 0);
        for (mut node, number) in numbers.iter_mut().enumerate().filter(|(_, number)| **number != NONE) {
            let mut key = vec![Static::Nil; columns.len()];
            while node > 0 {
                let (parent, at, code) = nodes[node];
                (key[at], node) = (distinct[at][code as usize].clone(), parent as usize);
            }
            *number = groups.values.len() as u32;
            groups.values.push(key);
        }
        for row in rows {
            groups.of_row[*row as usize] = numbers[groups.of_row[*row as usize] as usize];
        }
        Ok(groups)
    }

    /// [`TraceReader::group`] for all rows and these attributes of resources.
    pub fn resources(&self, keys: &[Arc<str>]) -> Result<Groups> {
        self.resources_at(keys, &Vec::from_iter(0..self.ctx.rows as u32))
    }

    /// [`TraceReader::resources`] for `rows` (ascending). A row group of a large block has thousands of resources.
    pub fn resources_at(&self, keys: &[Arc<str>], rows: &[u32]) -> Result<Groups> {
        self.ctx.budget.check()?;
        let Some(Resources { ids, values }) = self.ctx.chunk.resources_at(keys, rows)? else {
            let columns = keys
                .iter()
                .map(|key| ColumnRef::Attribute(Scope::Resource, Arc::clone(key)));
            return self.group(&columns.collect::<Vec<_>>(), rows);
        };
        let count = values.iter().flatten().map(|dict| dict.view().len()).max().unwrap_or(0);
        let mut groups = Vec::new();
        let mut group_of_id = vec![NONE; count + 1];
        let mut of_row = vec![NONE; self.ctx.rows];
        for (&row, id) in rows.iter().zip(&ids) {
            let group = &mut group_of_id[count.min(*id as usize)];
            if *group == NONE {
                *group = groups.len() as u32;
                let value = |dict: &Option<Arc<Dict>>| match dict {
                    Some(dict) => dict_value(&dict.view(), *id as usize, LogicalType::Plain),
                    None => Static::Nil,
                };
                groups.push(values.iter().map(value).collect());
            }
            of_row[row as usize] = *group;
        }
        Ok(Groups { of_row, values: groups })
    }
}

fn gather(present: Rows<'_>, rows: &[u32], value: impl Fn(usize) -> Option<i64>, numbers: &mut [u64]) {
    each_value(present, rows, |index, at| {
        numbers[index] = value(at).unwrap_or(0).max(0).cast_unsigned()
    });
}

/// Calls `visit` for each value of a column at `rows` (ascending), with the index of its row there and its own position.
#[inline]
fn each_value(present: Rows<'_>, rows: &[u32], mut visit: impl FnMut(usize, usize)) {
    let Rows::Sparse(present) = present else {
        return rows
            .iter()
            .enumerate()
            .for_each(|(index, row)| visit(index, *row as usize));
    };
    let mut next = 0;
    for (at, row) in present.iter().enumerate() {
        while next < rows.len() && rows[next] < *row {
            next += 1;
        }
        if rows.get(next) == Some(row) {
            visit(next, at);
        }
    }
}

/// See [`TraceReader::values`].
fn encode(columns: &[ColumnCow<'_>], rows: &[u32], mut each: impl FnMut(u32, u32)) -> Vec<Static> {
    let (mut distinct, mut codes) = (Vec::new(), HashMap::new());
    for column in columns {
        let view = column.view();
        let mut code_at = |at: usize| {
            let value = value_at(&view.values, at, LogicalType::Plain);
            let key = match &value {
                Static::Nil => return NONE,
                Static::Str(text) => (true, Arc::clone(text)),
                other => (false, other.to_string().into()),
            };
            *codes.entry(key).or_insert_with(|| {
                distinct.push(value);
                distinct.len() as u32 - 1
            })
        };
        let mut code_of_id = match view.values {
            Values::Dict { dict, .. } => vec![None; dict.len()],
            _ => Vec::new(),
        };
        each_value(view.rows, rows, |index, at| {
            let code = match view.values {
                Values::Dict { ids, .. } => {
                    let known = ids.get(at).and_then(|id| code_of_id.get_mut(*id as usize));
                    known.map_or(NONE, |known| *known.get_or_insert_with(|| code_at(at)))
                }
                _ => code_at(at),
            };
            if code != NONE {
                each(rows[index], code);
            }
        });
    }
    distinct
}
