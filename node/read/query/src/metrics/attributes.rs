//! `compare()`: how often each value of each attribute occurs among selected spans and among the rest.
//!
//! An attribute holds at most [`crate::limits::COMPARE_VALUES_MAX`] values. Beyond that, each chunk and each merge keeps the most
//! frequent values of each side, so a count may lack the chunks in which its value was rare. Totals are always exact.

pub mod value_counts;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hash::Hash;
use std::ops::Range;

use hashbrown::HashMap;
use model::column::{ColumnView, DictView, Rows, Values, slice_at};
use model::weight::RowWeights;
use model::{Scope, Value};

pub use self::value_counts::ValueCounts;
use self::value_counts::{Entry, Occurrences, add_pair, most_frequent};
use super::Intervals;
use super::groups::encode_field;
use super::partial::GroupKey;
use super::series_cells::SeriesCells;
use crate::elements::Choices;
use crate::engine::context::Context;
use crate::engine::physical::{LogicalType, dict_value, value_at};
use crate::error::Result;
use crate::field::{Field, Intrinsic};
use crate::rowset::RowSet;
use crate::source::{ColumnRead, ColumnRef, ExpectedReads, Resources, Reuse};
use crate::value::Static;

/// Whether a span matches the selecting filter of `compare()`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Side {
    Baseline = 0,
    Selection = 1,
}

/// Counts by interval, in fixed point (see [`model::weight::ONE`]).
pub type Counts = BTreeMap<u32, u64>;

/// Counts of one attribute.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AttributeCounts {
    /// By value (a key with one element), then by [`Side`]. Filled by [`Comparison::unpack`], and kept by merges.
    pub values: BTreeMap<GroupKey, [Counts; 2]>,
    /// The same in a fraction of the memory, while `values` is empty. A node uses only this form.
    pub packed: ValueCounts,
    /// Over all values, by [`Side`].
    pub totals: [Counts; 2],
    /// Whether rare values were dropped, because there are more than [`crate::limits::COMPARE_VALUES_MAX`].
    pub too_many: bool,
}

/// Counts of all attributes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Comparison {
    pub attributes: BTreeMap<Field, AttributeCounts>,
}

impl AttributeCounts {
    /// The values, whichever form has them.
    pub(super) fn value_counts(&self) -> Cow<'_, ValueCounts> {
        let entry =
            |(key, sides): (&GroupKey, &[Counts; 2])| Some((key.0.first()?.clone(), Occurrences::of_sides(sides)));
        match self.values.is_empty() {
            true => Cow::Borrowed(&self.packed),
            false => Cow::Owned(ValueCounts::new(self.values.iter().filter_map(entry).collect())),
        }
    }

    /// Returns whether the values were unpacked.
    fn pack(&mut self) -> bool {
        if let Cow::Owned(packed) = self.value_counts() {
            self.packed = packed;
        }
        !std::mem::take(&mut self.values).is_empty()
    }

    fn unpack(&mut self) {
        let entries = std::mem::take(&mut self.packed).into_entries().into_iter();
        self.values
            .extend(entries.map(|(value, occurrences)| (GroupKey(vec![value]), sides_of(&occurrences))));
    }

    fn merge(&mut self, mut other: Self) {
        let is_unpacked = self.pack() | other.pack();
        for (mine, theirs) in self.totals.iter_mut().zip(other.totals) {
            for (index, count) in theirs {
                *mine.entry(index).or_default() += count;
            }
        }
        self.packed.merge(other.packed);
        self.too_many |= self.packed.drop_rare() || other.too_many;
        if is_unpacked {
            self.unpack();
        }
    }

    fn held_bytes(&self) -> usize {
        200 + 24 * (self.totals[0].len() + self.totals[1].len()) + self.value_counts().held_bytes()
    }
}

fn sides_of(occurrences: &Occurrences) -> [Counts; 2] {
    [Side::Baseline, Side::Selection].map(|side| occurrences.of_side(side))
}

impl Comparison {
    /// The spans of a side, in fixed point.
    pub fn spans(&self, side: Side) -> u64 {
        let kinds = self.attributes.get(&Field::intrinsic(Intrinsic::Kind));
        kinds.map_or(0, |kinds| kinds.totals[side as usize].values().sum())
    }

    /// Removes the counts of a side.
    pub fn clear(&mut self, side: Side) {
        self.edit(|(index, mut counts)| {
            counts[side as usize] = 0;
            (index, counts)
        });
    }

    /// Fills [`AttributeCounts::values`].
    pub fn unpack(&mut self) {
        self.attributes.values_mut().for_each(AttributeCounts::unpack);
    }

    /// Replaces each interval and its counts by [`Side`]. `edit` must keep the order of intervals.
    pub(crate) fn edit(&mut self, edit: impl Fn((u32, [u64; 2])) -> (u32, [u64; 2])) {
        self.attributes.retain(|_, counts| {
            let is_unpacked = counts.pack();
            counts.packed.edit(&edit);
            if is_unpacked {
                counts.unpack();
            }
            counts.totals = sides_of(&Occurrences::of_sides(&counts.totals).edited(&edit));
            !counts.totals.iter().all(Counts::is_empty)
        });
    }

    /// Returns the growth of [`Comparison::held_bytes`].
    pub(crate) fn merge(&mut self, other: Comparison) -> isize {
        let (mut added, mut removed) = (0, 0);
        for (field, theirs) in other.attributes {
            if let Some(mine) = self.attributes.get_mut(&field) {
                removed += mine.held_bytes();
                mine.merge(theirs);
                added += mine.held_bytes();
            } else {
                added += theirs.held_bytes();
                self.attributes.insert(field, theirs);
            }
        }
        added.cast_signed() - removed.cast_signed()
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.attributes.values().map(AttributeCounts::held_bytes).sum()
    }
}

/// Intrinsics that are compared like attributes.
const COMPARED: [Intrinsic; 6] = [
    Intrinsic::Name,
    Intrinsic::Status,
    Intrinsic::StatusMessage,
    Intrinsic::Kind,
    Intrinsic::RootName,
    Intrinsic::RootService,
];

/// Attributes that are fetched together; their stored bytes are held meanwhile.
const PREFETCHED_MAX: usize = 64;
/// Of many keys that differ only in a number, those of fewer spans are left out.
const KEY_SPANS_MIN: u64 = 10;
/// A table by value and interval is quicker than sorting the rows while it has at most so many entries for each.
const TABLE_ENTRIES_PER_ROW: usize = 4;

/// Where the rows of a chunk are counted.
struct RowPlacement {
    /// For each row: its interval, its side, and its weight, which is 0 if it is not counted.
    by_row: Vec<(u32, Side, u64)>,
    /// The intervals of the counted rows.
    intervals: Range<u32>,
}

/// The values of one attribute in a chunk, from all its columns.
#[derive(Default)]
struct Counted {
    entries: Vec<Entry>,
    /// The spans of the values that were dropped before they were decoded.
    dropped: Occurrences,
}

/// Counts the attribute values of `rows`; the rows in `selected` are the selection, and the rest the baseline.
pub(crate) fn compare_rows(
    ctx: &Context<'_>,
    rows: &RowSet,
    selected: &RowSet,
    intervals: &Intervals,
    weights: &RowWeights,
) -> Result<Comparison> {
    let mut expected = ExpectedReads {
        traces: true,
        structure: true,
        columns: vec![ColumnRef::Start],
        ..ExpectedReads::default()
    };
    expected.fields(&COMPARED.map(Field::intrinsic));
    ctx.chunk.expect(&expected)?;
    let (series_cells, mut by_row) = (
        SeriesCells::new(ctx, intervals, None, None)?,
        vec![(0, Side::Baseline, 0); ctx.rows],
    );
    let (mut first, mut end, listed) = (u32::MAX, 0, Vec::from_iter(rows.iter()));
    for &row in &listed {
        if let Some((_, index)) = series_cells.at(row) {
            let side = if selected.contains(row) {
                Side::Selection
            } else {
                Side::Baseline
            };
            by_row[row as usize] = (index, side, weights.of(row));
            (first, end) = (first.min(index), end.max(index + 1));
        }
    }
    let cells = RowPlacement {
        by_row,
        intervals: first..end,
    };
    let mut comparison = Comparison::default();
    let mut add = |field: Field, counted: Counted| {
        if !counted.entries.is_empty() {
            comparison.attributes.insert(field, cells.finish(counted));
        }
    };
    for scope in [Scope::Span, Scope::Resource] {
        let mut keys = ctx.chunk.attribute_keys(scope)?;
        // One run of an agent may have more keys of messages than can be compared.
        keys.retain(|key| !model::llm_messages::is_key(key.as_bytes()));
        drop_rare_keys(ctx, scope, &mut keys)?;
        for keys in keys.chunks(PREFETCHED_MAX) {
            if scope == Scope::Resource
                && let Some(resources) = ctx.chunk.resources(keys)?
            {
                let (by_resource, ids) = cells.by_resource(&resources);
                for (key, dict) in keys.iter().zip(&resources.values) {
                    ctx.budget.check()?;
                    let Some(dict) = dict else { continue };
                    let mut counts = Counted::default();
                    by_resource.count_dict(Rows::All, &ids, dict.view(), &mut counts);
                    add(Field::attribute(Some(scope), key), counts);
                }
                continue;
            }
            let expected = ExpectedReads {
                columns: keys
                    .iter()
                    .map(|key| ColumnRef::Attribute(scope, key.clone()))
                    .collect(),
                ..ExpectedReads::default()
            };
            ctx.chunk.expect(&expected)?;
            for (key, column) in keys.iter().zip(&expected.columns) {
                let mut counts = Counted::default();
                // Not retained, or every column of the chunk would be in memory at once.
                for column in ctx
                    .chunk
                    .read_column(ColumnRead::at(column, &listed).with_reuse(Reuse::Once))?
                {
                    ctx.budget.check()?;
                    cells.count_column(column.view(), &mut counts);
                }
                add(Field::attribute(Some(scope), key), counts);
            }
        }
    }
    for which in COMPARED {
        let (field, mut counts) = (Field::intrinsic(which), Counted::default());
        let encoded = encode_field(ctx, &Choices::default(), &field, rows)?;
        let value_of = |code: usize| match &encoded.values[code] {
            Static::Str(text) if text.is_empty() && which != Intrinsic::Name => Static::Nil,
            value => value.clone(),
        };
        let coded = cells.counted(Rows::All, &encoded.codes, encoded.values.len());
        cells.count(coded, encoded.values.len(), true, value_of, &mut counts);
        add(field, counts);
    }
    Ok(comparison)
}

/// Each key costs a pass over the chunk and several series. Keys with ids have a span or two each, and tell nothing.
fn drop_rare_keys(ctx: &Context<'_>, scope: Scope, keys: &mut Vec<std::sync::Arc<str>>) -> Result<()> {
    let mut variants = conventions::VariantCounter::default();
    keys.iter().for_each(|key| _ = variants.add(key));
    let numbered = Vec::from_iter(keys.extract_if(.., |key| variants.variants_of(key) > conventions::VARIANTS_MAX));
    for key in numbered.into_iter().filter(|_| scope == Scope::Span) {
        if ctx.chunk.key_frequency(&key)? >= KEY_SPANS_MIN {
            keys.push(key);
        }
    }
    Ok(())
}

impl RowPlacement {
    /// The row and the code of each counted value of a column, if its code is below `end`.
    fn counted(&self, rows: Rows<'_>, codes: &[u32], end: usize) -> Vec<(u32, u32)> {
        let mut counted: Vec<(u32, u32)> = match rows {
            Rows::All => (0..codes.len() as u32).zip(codes.iter().copied()).collect(),
            Rows::Sparse(rows) => rows.iter().copied().zip(codes.iter().copied()).collect(),
        };
        counted.retain(|(row, code)| {
            (*code as usize) < end && self.by_row.get(*row as usize).is_some_and(|cell| cell.2 > 0)
        });
        counted
    }

    fn count_column(&self, view: ColumnView<'_>, counts: &mut Counted) {
        match view.values {
            Values::Dict { ids, dict } => self.count_dict(view.rows, ids, dict, counts),
            Values::Int(values) => self.count_by(view, |at| values[at], counts),
            Values::Double(values) => self.count_by(view, |at| values[at].to_bits(), counts),
            Values::Bool(values) => self.count_by(view, |at| values[at], counts),
            Values::Bytes { offsets, bytes } | Values::Raw { offsets, bytes } => {
                self.count_by(view, |at| slice_at(offsets, bytes, at), counts);
            }
            Values::Fixed8(_) | Values::Fixed16(_) => self.count_by(view, |at| at, counts),
        }
    }

    fn count_dict(&self, rows: Rows<'_>, ids: &[u32], dict: DictView<'_>, counts: &mut Counted) {
        let (mut coded, mut may_be_lists) = (self.counted(rows, ids, dict.len()), false);
        if let DictView::Values(values) = dict {
            // Thousands of pods have the same namespace, which is counted under the first of their ids.
            let (mut codes, mut texts, mut ints) = (vec![u32::MAX; values.len()], HashMap::new(), HashMap::new());
            coded.retain_mut(|(_, id)| {
                let code = &mut codes[*id as usize];
                if *code == u32::MAX {
                    *code = match &values[*id as usize] {
                        None => return false,
                        Some(Value::String(text)) => *texts.entry(text.as_str()).or_insert(*id),
                        Some(Value::Int(number)) => *ints.entry(*number).or_insert(*id),
                        Some(_) => {
                            may_be_lists = true;
                            *id
                        }
                    };
                }
                *id = *code;
                true
            });
        }
        let value_of = |id| dict_value(&dict, id, LogicalType::Plain);
        self.count(coded, dict.len(), may_be_lists, value_of, counts);
    }

    /// Counts a column without a dictionary, whose values are equal where their `key`s are.
    fn count_by<K: Hash + Eq>(&self, view: ColumnView<'_>, key: impl Fn(usize) -> K, counts: &mut Counted) {
        let (mut codes, mut first_positions) = (HashMap::new(), Vec::new());
        let len = view.values.len();
        let mut coded = self.counted(view.rows, &Vec::from_iter(0..len as u32), len);
        for (_, at) in &mut coded {
            *at = *codes.entry(key(*at as usize)).or_insert_with(|| {
                first_positions.push(*at as usize);
                first_positions.len() as u32 - 1
            });
        }
        let value_of = |code: usize| value_at(&view.values, first_positions[code], LogicalType::Plain);
        let is_raw = matches!(view.values, Values::Raw { .. });
        self.count(coded, first_positions.len(), is_raw, value_of, counts);
    }

    /// Counts rows by a code below `codes`, and decodes only the codes that are kept. With `may_be_lists`, a code may stand for
    /// no value or for several, so all that occur are decoded.
    fn count(
        &self,
        mut coded: Vec<(u32, u32)>,
        codes: usize,
        may_be_lists: bool,
        value_of: impl Fn(usize) -> Static,
        counts: &mut Counted,
    ) {
        let mut sums = vec![[0; 2]; codes];
        for (row, code) in &coded {
            let (_, side, weight) = self.by_row[*row as usize];
            sums[*code as usize][side as usize] += weight;
        }
        let is_kept = most_frequent(&sums).filter(|_| !may_be_lists);
        let is_listed = |code: &usize| sums[*code] != [0; 2] && is_kept.as_ref().is_none_or(|is_kept| is_kept[*code]);
        let listed = Vec::from_iter((0..codes).filter(is_listed));
        // The last position stands for all codes that are dropped.
        let mut positions = vec![listed.len(); codes];
        listed.iter().enumerate().for_each(|(at, code)| positions[*code] = at);
        let mut by_position = if self.intervals.len() == 1 {
            let mut totals = vec![[0; 2]; listed.len() + 1];
            positions
                .iter()
                .zip(sums)
                .for_each(|(at, sums)| add_pair(&mut totals[*at], sums));
            self.by_table_row(&totals)
        } else {
            coded
                .iter_mut()
                .for_each(|(_, code)| *code = positions[*code as usize] as u32);
            self.by_code(&coded, listed.len() + 1)
        };
        counts.dropped.add(&by_position.pop().unwrap_or_default());
        counts.entries.reserve(listed.len());
        for (code, occurrences) in listed.into_iter().zip(by_position) {
            match value_of(code).shown() {
                Static::Nil => {}
                Static::List(items) => counts
                    .entries
                    .extend(items.iter().map(|item| (item.clone(), occurrences.clone()))),
                value => counts.entries.push((value, occurrences)),
            }
        }
    }

    fn finish(&self, Counted { entries, dropped }: Counted) -> AttributeCounts {
        let mut totals = vec![[0; 2]; self.intervals.len()];
        let all = entries.iter().flat_map(|(_, occurrences)| occurrences.intervals());
        for (index, counts) in all.chain(dropped.intervals()) {
            add_pair(&mut totals[(index - self.intervals.start) as usize], *counts);
        }
        let mut packed = ValueCounts::new(entries);
        AttributeCounts {
            too_many: packed.drop_rare() || !dropped.intervals().is_empty(),
            totals: sides_of(&self.by_table_row(&totals)[0]),
            values: BTreeMap::new(),
            packed,
        }
    }

    /// These cells with one row for each resource, interval and side, and the resources of those rows.
    fn by_resource(&self, resources: &Resources) -> (RowPlacement, Vec<u32>) {
        let known = resources
            .values
            .iter()
            .flatten()
            .map(|dict| dict.view().len())
            .min()
            .unwrap_or(0);
        let by_id = self.by_code(&self.counted(Rows::All, &resources.ids, known), known);
        let (mut by_row, mut ids, intervals) = (Vec::new(), Vec::new(), self.intervals.clone());
        for (id, occurrences) in (0..).zip(&by_id) {
            for (index, counts) in occurrences.intervals() {
                let sides = [Side::Baseline, Side::Selection].map(|side| (*index, side, counts[side as usize]));
                by_row.extend(sides.into_iter().filter(|(.., weight)| *weight > 0));
            }
            ids.resize(by_row.len(), id);
        }
        (RowPlacement { by_row, intervals }, ids)
    }

    /// The counts of each code below `codes`.
    fn by_code(&self, coded: &[(u32, u32)], codes: usize) -> Vec<Occurrences> {
        let width = self.intervals.len().max(1);
        if codes * width <= TABLE_ENTRIES_PER_ROW * coded.len() {
            let mut table = vec![[0; 2]; codes * width];
            for (row, code) in coded {
                let (index, side, weight) = self.by_row[*row as usize];
                table[*code as usize * width + (index - self.intervals.start) as usize][side as usize] += weight;
            }
            return self.by_table_row(&table);
        }
        let mut sorted = Vec::from_iter(
            coded
                .iter()
                .map(|(row, code)| ((*code, self.by_row[*row as usize].0), *row)),
        );
        sorted.sort_unstable_by_key(|(cell, _)| *cell);
        let mut by_code = vec![Occurrences::default(); codes];
        for same in sorted.chunk_by(|one, next| one.0 == next.0) {
            let ((code, index), mut counts) = (same[0].0, [0; 2]);
            for (_, side, weight) in same.iter().map(|(_, row)| self.by_row[*row as usize]) {
                counts[side as usize] += weight;
            }
            by_code[code as usize].push((index, counts));
        }
        by_code
    }

    /// The rows of a table that has a column for each interval.
    fn by_table_row(&self, table: &[[u64; 2]]) -> Vec<Occurrences> {
        Vec::from_iter(table.chunks(self.intervals.len().max(1)).map(|row| {
            let mut occurrences = Occurrences::default();
            for (index, counts) in self.intervals.clone().zip(row) {
                occurrences.push((index, *counts));
            }
            occurrences
        }))
    }
}
