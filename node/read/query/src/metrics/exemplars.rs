//! Exemplars: sample spans that link a series to traces.
//!
//! Among the traces with a counted span, those with the smallest hashes are candidates; there are a few more candidates
//! than are returned. For each interval of a group, the exemplar is a span of the candidate with the smallest hash: the
//! span with the earliest start, then the smallest value, then the smallest id. So the choice does not depend on how
//! spans are divided into chunks, and a chunk reads the same rows for every query over the same spans, however they are
//! grouped. No answer shows the span's id, so a chunk with [large columns](Chunk::has_large_columns) leaves it zero.
//!
//! Ids and starts have several times the bytes that a rate reads otherwise. So a chunk with an [`Origin`] reads neither: it ranks
//! stripes of rows, each as long as its average trace, and its exemplars name a row. The caller looks up those that remain at the
//! end ([`MetricsPartial::identify_exemplars`]). Such a choice changes when blocks are merged.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::BuildHasherDefault;
use std::ops::RangeInclusive;

use model::column::{Rows, Values};
use model::{BlockId, SpanId, TraceId};

use super::partial::{Exemplar, MetricsPartial, Timeline};
use super::tables::IntHasher;
use super::weight::mix;
use crate::budget::BATCH;
use crate::engine::context::Context;
use crate::engine::physical::Physical;
use crate::error::{Error, Result};
use crate::rowset::RowSet;
use crate::source::{Chunk, ColumnRef, ExpectedReads};

/// Extra candidate traces, beyond a quarter more than are shown: some candidates are not the best in any interval.
const EXTRA_TRACES: usize = 4;
/// The start of an exemplar that names a row. It lies in no interval, so the exemplar is not shown.
const UNIDENTIFIED: u64 = u64::MAX;

/// A stored chunk whose rows can be read again later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    pub block: BlockId,
    pub group: u32,
    /// The hashes of the chunk's exemplars. Chunks that are random samples of the same traces may divide all hashes among them, in
    /// proportion to their rows. The smallest then come from few chunks.
    pub hashes: RangeInclusive<u64>,
    pub seed: u64,
}

/// A block, a row group and a row.
pub type RowAddress = (BlockId, u32, u32);

impl Exemplar {
    fn of_row((block, group, row): RowAddress, hash: u64, value: Option<f64>) -> Exemplar {
        Exemplar {
            hash,
            trace_id: TraceId(block.0.to_be_bytes()),
            span_id: SpanId(packed((group, row)).to_be_bytes()),
            unix_nanos: UNIDENTIFIED,
            value,
        }
    }

    fn row(&self) -> Option<RowAddress> {
        let place = u64::from_be_bytes(self.span_id.0);
        (self.unix_nanos == UNIDENTIFIED)
            .then(|| (BlockId(self.trace_id.to_u128()), (place >> 32) as u32, place as u32))
    }
}

impl MetricsPartial {
    /// The rows of the exemplars that may be shown and have no trace id yet.
    pub fn exemplar_rows(&self) -> BTreeSet<RowAddress> {
        let of_legs = self.legs.iter().flat_map(|leg| {
            let buckets = leg.groups.values().flat_map(Timeline::values);
            let exemplars = buckets.filter_map(|bucket| bucket.exemplar.as_deref());
            exemplars
                .filter(|exemplar| leg.chosen.contains(exemplar.hash))
                .filter_map(Exemplar::row)
        });
        of_legs.collect()
    }

    /// Gives exemplars the trace and the start of their rows, and removes those whose row is not `known`. Their span ids are zero.
    pub fn identify_exemplars(&mut self, known: &BTreeMap<RowAddress, (TraceId, u64)>) {
        for bucket in self
            .legs
            .iter_mut()
            .flat_map(|leg| leg.groups.values_mut())
            .flat_map(Timeline::values_mut)
        {
            bucket.exemplar.take_if(|exemplar| {
                if let Some(found) = exemplar.row().and_then(|row| known.get(&row)) {
                    ((exemplar.trace_id, exemplar.unix_nanos), exemplar.span_id) = (*found, SpanId::default());
                }
                exemplar.row().is_some()
            });
        }
    }
}

/// The smallest hashes of traces with a counted span.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExemplarTraces {
    pub hashes: BTreeSet<u64>,
    /// The maximum number of hashes.
    pub most: usize,
}

impl ExemplarTraces {
    pub(crate) fn contains(&self, hash: u64) -> bool {
        self.hashes.contains(&hash)
    }

    /// The greatest hash that can still be chosen.
    pub(super) fn hash_max(&self) -> u64 {
        let worst = self.hashes.last().filter(|_| self.hashes.len() >= self.most);
        worst.copied().unwrap_or(u64::MAX)
    }

    pub(crate) fn merge(&mut self, other: ExemplarTraces) {
        self.most = self.most.max(other.most);
        self.hashes.extend(other.hashes.range(..=self.hash_max()));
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
    /// The exemplars with their groups and intervals, in any order.
    pub(super) fn iter(&self) -> impl Iterator<Item = ((u32, u32), &Exemplar)> {
        self.by_cell
            .iter()
            .map(|(cell, exemplar)| (((cell >> 32) as u32, *cell as u32), exemplar))
    }
}

/// A map keyed by group and interval, [`packed`].
type ByCell<T> = HashMap<u64, T, BuildHasherDefault<IntHasher>>;

fn packed((group, index): (u32, u32)) -> u64 {
    u64::from(group) << 32 | u64::from(index)
}

/// Hashes the whole id, so that ids with one equal half differ.
pub(crate) fn hash(id: &TraceId) -> u64 {
    let id = id.to_u128();
    mix(id as u64 ^ mix((id >> 64) as u64))
}

/// The parts of a chunk that exemplars are made of.
pub(super) fn expected(chunk: &dyn Chunk) -> ExpectedReads {
    ExpectedReads {
        traces: true,
        columns: match chunk.has_large_columns() {
            true => vec![ColumnRef::Start],
            false => vec![ColumnRef::SpanId, ColumnRef::Start],
        },
        ..ExpectedReads::default()
    }
}

/// Chooses exemplars among the counted rows. `cell_of` gives a row's group and interval, `value` its exemplar value.
pub(super) fn choose_candidates(
    ctx: &Context<'_>,
    shown_max: usize,
    origin: Option<&Origin>,
    counted: &RowSet,
    cell_of: &dyn Fn(u32) -> Option<(u32, u32)>,
    value: &dyn Fn(u32) -> Result<Option<f64>>,
) -> Result<ExemplarCandidates> {
    let most = shown_max.saturating_add(shown_max / 4 + EXTRA_TRACES);
    let mut candidates = ExemplarCandidates::default();
    candidates.chosen.most = most;
    if let Some(origin) = origin {
        for (hash, row) in best_rows(counted, ctx.chunk.trace_count()?, origin, most) {
            candidates.chosen.hashes.insert(hash);
            if let Some(cell) = cell_of(row) {
                let exemplar = Exemplar::of_row((origin.block, origin.group, row), hash, value(row)?);
                candidates.by_cell.entry(packed(cell)).or_insert(exemplar);
            }
        }
        return Ok(candidates);
    }
    let matching = match counted.len() == ctx.rows {
        true => RowSet::full(ctx.chunk.trace_count()?),
        false => ctx.traces_of_rows(counted)?,
    };
    let traces = ctx.traces()?;
    let hashed = |ordinal: u32| Some((hash(traces.ids.get(ordinal as usize)?), ordinal));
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
    let span_ids = span_ids(ctx, &rows)?;
    let starts = ctx.columns_at(&ColumnRef::Start, &rows)?;
    let starts = dense(&starts, &rows, |values| match values {
        Values::Int(starts) => Some(starts),
        _ => None,
    })?;
    for (at, row) in rows.iter().enumerate() {
        if at % BATCH == 0 {
            ctx.budget.check()?;
        }
        let Some(cell) = cell_of(*row) else { continue };
        let ordinal = traces.ordinals[*row as usize] as usize;
        let hash = by_ordinal[ordinal];
        let best = candidates.by_cell.get(&packed(cell));
        if best.is_some_and(|best| best.hash < hash) {
            continue;
        }
        let exemplar = Exemplar {
            hash,
            trace_id: traces.ids[ordinal],
            span_id: SpanId(span_ids[at]),
            unix_nanos: starts[at].cast_unsigned(),
            value: value(*row)?,
        };
        if best.is_none_or(|best| exemplar.is_before(best)) {
            candidates.by_cell.insert(packed(cell), exemplar);
        }
    }
    candidates.chosen.hashes = hashes.into_iter().map(|(hash, _)| hash).collect();
    Ok(candidates)
}

fn span_ids(ctx: &Context<'_>, rows: &[u32]) -> Result<Vec<[u8; 8]>> {
    if ctx.chunk.has_large_columns() {
        return Ok(vec![[0; 8]; rows.len()]);
    }
    dense(
        &ctx.columns_at(&ColumnRef::SpanId, rows)?,
        rows,
        |values| match values {
            Values::Fixed8(ids) => Some(ids),
            _ => None,
        },
    )
}

/// The hash and one counted row of each of the `most` stripes with the smallest hashes, ascending.
fn best_rows(counted: &RowSet, traces: usize, origin: &Origin, most: usize) -> Vec<(u64, u32)> {
    let length = (counted.rows() / traces.max(1)).max(1) as u32;
    let (mut stripes, mut stripe, mut worst) = (Vec::new(), 0, u64::MAX);
    while let Some(row) = counted.first_from(stripe * length) {
        if row - stripe * length >= length {
            stripe = row / length;
        }
        let hash = mix(origin.seed ^ u64::from(stripe));
        if hash <= worst {
            stripes.push((hash, row));
        }
        if stripes.len() / 2 > most {
            worst = stripes.select_nth_unstable(most).1.0;
            stripes.truncate(most);
        }
        stripe += 1;
    }
    if most < stripes.len() {
        stripes.select_nth_unstable(most);
        stripes.truncate(most);
    }
    stripes.sort_unstable();
    let (first, width) = (
        *origin.hashes.start(),
        origin.hashes.end().saturating_sub(*origin.hashes.start()),
    );
    for (hash, _) in &mut stripes {
        *hash = first + ((u128::from(*hash) * u128::from(width)) >> 64) as u64;
    }
    stripes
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
