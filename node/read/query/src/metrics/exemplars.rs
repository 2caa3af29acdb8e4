//! Exemplars: sample spans that link a series to traces.
//!
//! Among the traces with a counted span, those with the smallest hashes are candidates; there are a few more candidates
//! than are returned. For each interval of a group, the exemplar is a span of the candidate with the smallest hash: the
//! span with the smallest id, then the earliest start, then the shortest duration. So the choice does not depend on how
//! spans are divided into chunks, and a chunk reads the same rows for every query over the same spans, however they are
//! grouped.
//!
//! The exception is a chunk that stands for others ([`super::metrics_chunk_sampling`]). Its hashes are divided by its weight, so
//! exemplars still follow the density of traces.

use std::collections::{BTreeSet, HashMap};
use std::hash::BuildHasherDefault;

use model::column::{Rows, Values};
use model::{SpanId, TraceId};

use super::partial::Exemplar;
use super::tables::IntHasher;
use super::weight::mix;
use crate::budget::BATCH;
use crate::engine::context::Context;
use crate::engine::physical::Physical;
use crate::error::{Error, Result};
use crate::rowset::RowSet;
use crate::source::{ColumnRef, Expected};

/// Extra candidate traces, beyond a quarter more than are shown: some candidates are not the best in any interval.
const EXTRA_TRACES: usize = 4;
/// With this many matching traces in one random sample, every other sample has some.
pub(super) const SAMPLED_TRACES_MIN: usize = 64;

/// The smallest hashes of traces with a counted span.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExemplarTraces {
    pub(crate) hashes: BTreeSet<u64>,
    /// The maximum number of hashes.
    pub(crate) most: usize,
}

impl ExemplarTraces {
    pub(crate) fn contains(&self, hash: u64) -> bool {
        self.hashes.contains(&hash)
    }

    pub(crate) fn merge(&mut self, other: ExemplarTraces) {
        self.most = self.most.max(other.most);
        self.hashes.extend(other.hashes);
        while self.hashes.len() > self.most {
            self.hashes.pop_last();
        }
    }
}

/// A chunk's candidates: the traces it has chosen, and the best exemplar of each group and interval.
#[derive(Default)]
pub(super) struct ExemplarCandidates {
    pub(super) chosen: ExemplarTraces,
    by_cell: ByCell<Exemplar>,
}

impl ExemplarCandidates {
    /// The exemplar of a group and interval.
    pub(super) fn take(&mut self, cell: (u32, u32)) -> Option<Exemplar> {
        match self.by_cell.is_empty() {
            true => None,
            false => self.by_cell.remove(&packed(cell)),
        }
    }
}

/// A map keyed by group and interval, [`packed`].
type ByCell<T> = HashMap<u64, T, BuildHasherDefault<IntHasher>>;

/// The sort key of exemplars, smallest first: hash and id of the trace, id and start of the span. The start breaks
/// ties, because both sides of a call may share an id.
pub(super) type Rank = (u64, TraceId, SpanId, u64);

fn packed((group, index): (u32, u32)) -> u64 {
    u64::from(group) << 32 | u64::from(index)
}

/// Hashes the whole id, so that ids with one equal half differ.
pub(crate) fn hash(id: &TraceId) -> u64 {
    let id = id.to_u128();
    mix(id as u64 ^ mix((id >> 64) as u64))
}

/// The parts of a chunk that exemplars are made of.
pub(super) fn expected() -> Expected {
    Expected {
        traces: true,
        columns: vec![ColumnRef::SpanId, ColumnRef::Start],
        ..Expected::default()
    }
}

/// Chooses exemplars among the counted rows. `cell_of` gives a row's group and interval, `value` its exemplar value.
pub(super) fn choose_candidates(
    ctx: &Context<'_>,
    shown_max: usize,
    weight: u32,
    counted: &RowSet,
    cell_of: &dyn Fn(u32) -> Option<(u32, u32)>,
    value: &dyn Fn(u32) -> Result<Option<f64>>,
) -> Result<ExemplarCandidates> {
    let matching = match counted.len() == ctx.rows {
        true => RowSet::full(ctx.chunk.trace_count()?),
        false => ctx.traces_of_rows(counted)?,
    };
    let weight = match weight {
        _ if matching.len() < SAMPLED_TRACES_MIN => 1,
        0 => return Ok(ExemplarCandidates::default()),
        weight => u64::from(weight),
    };
    let traces = ctx.traces()?;
    let most = shown_max.saturating_add(shown_max / 4 + EXTRA_TRACES);
    let hashed = |ordinal: u32| Some((hash(traces.ids.get(ordinal as usize)?) / weight, ordinal));
    let mut hashes: Vec<(u64, u32)> = matching.iter().filter_map(hashed).collect();
    if let Some(last) = most.checked_sub(1).filter(|last| *last < hashes.len()) {
        hashes.select_nth_unstable(last);
    }
    hashes.truncate(most);
    let (mut chosen, mut by_ordinal) = (RowSet::empty(traces.ids.len()), vec![0; traces.ids.len()]);
    for (hash, ordinal) in &hashes {
        chosen.insert(*ordinal);
        by_ordinal[*ordinal as usize] = *hash;
    }
    let mut rows = ctx.rows_of_traces(&chosen)?;
    rows.intersect_with(counted);
    let rows: Vec<u32> = rows.iter().collect();
    let span_ids = ctx.columns_at(&ColumnRef::SpanId, &rows)?;
    let span_ids = dense(&span_ids, &rows, |values| match values {
        Values::Fixed8(ids) => Some(ids),
        _ => None,
    })?;
    let starts = ctx.columns_at(&ColumnRef::Start, &rows)?;
    let starts = dense(&starts, &rows, |values| match values {
        Values::Int(starts) => Some(starts),
        _ => None,
    })?;
    let mut best: ByCell<(Rank, usize)> = HashMap::default();
    for (at, row) in rows.iter().enumerate() {
        if at % BATCH == 0 {
            ctx.budget.check()?;
        }
        let Some(cell) = cell_of(*row) else { continue };
        let ordinal = traces.ordinals[*row as usize] as usize;
        let start = starts[at].cast_unsigned();
        let rank = (by_ordinal[ordinal], traces.ids[ordinal], SpanId(span_ids[at]), start);
        let known = best.entry(packed(cell)).or_insert((rank, at));
        if rank < known.0 || rank == known.0 && at != known.1 && value(*row)? < value(rows[known.1])? {
            *known = (rank, at);
        }
    }
    let mut candidates = ExemplarCandidates::default();
    candidates.chosen.most = most;
    candidates.chosen.hashes = hashes.into_iter().map(|(hash, _)| hash).collect();
    for (cell, ((hash, trace_id, span_id, unix_nanos), at)) in best {
        let exemplar = Exemplar {
            hash,
            trace_id,
            span_id,
            unix_nanos,
            value: value(rows[at])?,
        };
        candidates.by_cell.insert(cell, exemplar);
    }
    Ok(candidates)
}

/// The values of `rows`, in their order, from columns that were read for these rows.
fn dense<'v, T: Copy + 'v>(
    columns: &'v Physical<'_>,
    rows: &[u32],
    values: impl Fn(Values<'v>) -> Option<&'v [T]>,
) -> Result<Vec<T>> {
    let view = columns.first().map(|column| column.view());
    let found = view.and_then(|view| {
        let values = values(view.values)?;
        match view.rows {
            Rows::Sparse(known) if known == rows => Some(values.to_vec()),
            Rows::Sparse(known) => {
                let of = |row: &u32| values.get(known.binary_search(row).ok()?).copied();
                rows.iter().map(of).collect()
            }
            Rows::All => rows.iter().map(|row| values.get(*row as usize).copied()).collect(),
        }
    });
    match found {
        Some(found) => Ok(found),
        None if rows.is_empty() => Ok(Vec::new()),
        None => Err(Error::inconsistent("a column without the rows that were asked for")),
    }
}
