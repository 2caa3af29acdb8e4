//! `compare()`: how often each value of each attribute occurs among selected spans and among the rest.
//!
//! An attribute holds at most [`limits::COMPARE_VALUES_MAX`] values. Beyond that, each chunk and each merge keeps the most
//! frequent values of each side, so a count may lack the chunks in which its value was rare. Totals are always exact.

use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::ops::Range;

use model::Scope;
use model::column::{ColumnView, Rows, Values, slice_at};

use super::Intervals;
use super::groups::encode_field;
use super::partial::GroupKey;
use super::series_cells::SeriesCells;
use super::weight::Weights;
use crate::elements::Choices;
use crate::engine::context::Context;
use crate::engine::physical::{LogicalType, dict_value, value_at};
use crate::error::Result;
use crate::field::{Field, Intrinsic};
use crate::limits;
use crate::rowset::RowSet;
use crate::source::{ColumnRef, Expected, Resources};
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
    /// By value (a key with one element), then by [`Side`].
    pub values: BTreeMap<GroupKey, [Counts; 2]>,
    /// Over all values, by [`Side`].
    pub totals: [Counts; 2],
    /// Whether rare values were dropped, because there are more than [`limits::COMPARE_VALUES_MAX`].
    pub too_many: bool,
}

/// Counts of all attributes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Comparison {
    pub attributes: BTreeMap<Field, AttributeCounts>,
}

/// Which values to keep, given each one's count by side; `None` if all fit. Of equally frequent values the first stay.
fn most_frequent(sums: &[[u64; 2]]) -> Option<Vec<bool>> {
    const OF_SIDE: usize = limits::COMPARE_VALUES_MAX / 2;
    sums.iter()
        .filter(|sums| **sums != [0; 2])
        .nth(limits::COMPARE_VALUES_MAX)?;
    let mut is_kept = vec![false; sums.len()];
    for side in 0..2 {
        let present = sums.iter().enumerate().filter(|(_, sums)| sums[side] > 0);
        let mut ranked = Vec::from_iter(present.map(|(at, sums)| (Reverse(sums[side]), at)));
        if ranked.len() > OF_SIDE {
            ranked.select_nth_unstable(OF_SIDE);
        }
        ranked.iter().take(OF_SIDE).for_each(|(_, at)| is_kept[*at] = true);
    }
    Some(is_kept)
}

impl AttributeCounts {
    /// Counts a value, or every element of a list.
    fn add(&mut self, value: &Static, sides: &[Counts; 2]) {
        for value in value.items() {
            add_sides(&mut self.totals, sides);
            let known = self.values.entry(GroupKey(vec![value.clone().shown()]));
            known
                .and_modify(|known| add_sides(known, sides))
                .or_insert_with(|| sides.clone());
        }
    }

    fn held_bytes(&self) -> usize {
        104 + self
            .values
            .values()
            .chain([&self.totals])
            .map(sides_bytes)
            .sum::<usize>()
    }

    /// Returns the bytes of the dropped values.
    fn drop_rare_values(&mut self) -> usize {
        if self.values.len() <= limits::COMPARE_VALUES_MAX {
            return 0;
        }
        let sums = self
            .values
            .values()
            .map(|sides| sides.each_ref().map(|counts| counts.values().sum()));
        let Some(is_kept) = most_frequent(&Vec::from_iter(sums)) else {
            return 0;
        };
        let mut is_kept = is_kept.into_iter();
        self.too_many = true;
        let rare = self.values.extract_if(.., |_, _| is_kept.next() != Some(true));
        rare.map(|(_, sides)| sides_bytes(&sides)).sum()
    }
}

pub(super) fn add_sides(mine: &mut [Counts; 2], theirs: &[Counts; 2]) {
    for (mine, theirs) in mine.iter_mut().zip(theirs) {
        for (index, count) in theirs {
            *mine.entry(*index).or_default() += count;
        }
    }
}

impl Comparison {
    /// The spans of a side, in fixed point.
    pub fn spans(&self, side: Side) -> u64 {
        let kinds = self.attributes.get(&Field::intrinsic(Intrinsic::Kind));
        kinds.map_or(0, |kinds| kinds.totals[side as usize].values().sum())
    }

    /// Removes the counts of a side.
    pub fn clear(&mut self, side: Side) {
        let clear = |sides: &mut [Counts; 2]| {
            sides[side as usize].clear();
            !sides.iter().all(Counts::is_empty)
        };
        self.attributes.retain(|_, counts| {
            counts.values.retain(|_, sides| clear(sides));
            clear(&mut counts.totals)
        });
    }

    /// Returns the growth of [`Comparison::held_bytes`].
    pub(crate) fn merge(&mut self, other: Comparison) -> isize {
        let (mut added, mut removed) = (0, 0);
        for (field, theirs) in other.attributes {
            let mine = match self.attributes.entry(field) {
                Entry::Occupied(mine) => mine.into_mut(),
                Entry::Vacant(place) => {
                    added += place.insert(theirs).held_bytes();
                    continue;
                }
            };
            removed += sides_bytes(&mine.totals);
            add_sides(&mut mine.totals, &theirs.totals);
            added += sides_bytes(&mine.totals);
            mine.too_many |= theirs.too_many;
            for (value, theirs) in theirs.values {
                let known = mine.values.entry(value).and_modify(|mine| {
                    removed += sides_bytes(mine);
                    add_sides(mine, &theirs);
                });
                added += sides_bytes(known.or_insert(theirs));
            }
            removed += mine.drop_rare_values();
        }
        added.cast_signed() - removed.cast_signed()
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.attributes.values().map(AttributeCounts::held_bytes).sum()
    }
}

fn sides_bytes(counts: &[Counts; 2]) -> usize {
    96 + (counts[0].len() + counts[1].len()) * 24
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
/// The most entries of a table by value, interval and side: 2 MiB.
const TABLE_MAX: usize = 1 << 18;

/// Where the rows of a chunk are counted.
struct Cells {
    /// For each row: its interval, its side, and its weight, which is 0 if it is not counted.
    by_row: Vec<(u32, Side, u64)>,
    /// The intervals of the counted rows.
    intervals: Range<u32>,
}

/// Counts the attribute values of `rows`; the rows in `selected` are the selection, and the rest the baseline.
pub(crate) fn compare_rows(
    ctx: &Context<'_>,
    rows: &RowSet,
    selected: &RowSet,
    intervals: &Intervals,
    weights: &Weights<'_>,
) -> Result<Comparison> {
    let mut expected = Expected {
        traces: true,
        structure: true,
        columns: vec![ColumnRef::Start],
        ..Expected::default()
    };
    expected.fields(&COMPARED.map(Field::intrinsic));
    ctx.chunk.expect(&expected)?;
    let (series_cells, mut by_row) = (
        SeriesCells::new(ctx, intervals, None)?,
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
    let cells = Cells {
        by_row,
        intervals: first..end,
    };
    let mut comparison = Comparison::default();
    let mut add = |field: Field, mut counts: AttributeCounts| {
        counts.drop_rare_values();
        if !counts.totals.iter().all(Counts::is_empty) {
            comparison.attributes.insert(field, counts);
        }
    };
    for scope in [Scope::Span, Scope::Resource] {
        let mut keys = ctx.chunk.attribute_keys(scope)?;
        // One run of an agent may have more keys of messages than can be compared.
        keys.retain(|key| !model::llm_messages::is_key(key.as_bytes()));
        for keys in keys.chunks(PREFETCHED_MAX) {
            if scope == Scope::Resource
                && let Some(resources) = ctx.chunk.resources(keys)?
            {
                for (key, counts) in keys.iter().zip(cells.count_resources(&resources)) {
                    ctx.budget.check()?;
                    add(Field::attribute(Some(scope), key), counts);
                }
                continue;
            }
            let expected = Expected {
                columns: keys
                    .iter()
                    .map(|key| ColumnRef::Attribute(scope, key.clone()))
                    .collect(),
                ..Expected::default()
            };
            ctx.chunk.expect(&expected)?;
            for (key, column) in keys.iter().zip(&expected.columns) {
                let mut counts = AttributeCounts::default();
                // Not retained, or every column of the chunk would be in memory at once.
                for column in ctx.chunk.columns_once_at(column, &listed)? {
                    ctx.budget.check()?;
                    cells.count_column(column.view(), &mut counts);
                }
                add(Field::attribute(Some(scope), key), counts);
            }
        }
    }
    for which in COMPARED {
        let (field, mut counts) = (Field::intrinsic(which), AttributeCounts::default());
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

impl Cells {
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

    fn count_column(&self, view: ColumnView<'_>, counts: &mut AttributeCounts) {
        match view.values {
            Values::Dict { ids, dict } => {
                let coded = self.counted(view.rows, ids, dict.len());
                let value_of = |id| dict_value(&dict, id, LogicalType::Plain);
                let is_text = matches!(dict, model::column::DictView::Bytes { .. });
                self.count(coded, dict.len(), !is_text, value_of, counts);
            }
            Values::Int(values) => self.count_by(view, |at| values[at], counts),
            Values::Double(values) => self.count_by(view, |at| values[at].to_bits(), counts),
            Values::Bool(values) => self.count_by(view, |at| values[at], counts),
            Values::Bytes { offsets, bytes } | Values::Raw { offsets, bytes } => {
                self.count_by(view, |at| slice_at(offsets, bytes, at), counts);
            }
            Values::Fixed8(_) | Values::Fixed16(_) => self.count_by(view, |at| at, counts),
        }
    }

    /// Counts a column without a dictionary, whose values are equal where their `key`s are.
    fn count_by<K: Hash + Eq>(&self, view: ColumnView<'_>, key: impl Fn(usize) -> K, counts: &mut AttributeCounts) {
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
        counts: &mut AttributeCounts,
    ) {
        let mut sums = vec![[0; 2]; codes];
        for (row, code) in &coded {
            let (_, side, weight) = self.by_row[*row as usize];
            sums[*code as usize][side as usize] += weight;
        }
        let is_kept = most_frequent(&sums).filter(|_| !may_be_lists);
        counts.too_many |= is_kept.is_some();
        let is_listed = |code: &usize| sums[*code] != [0; 2] && is_kept.as_ref().is_none_or(|is_kept| is_kept[*code]);
        let listed = Vec::from_iter((0..codes).filter(is_listed));
        // The last position stands for all codes that are dropped.
        let mut positions = vec![listed.len(); codes];
        listed.iter().enumerate().for_each(|(at, code)| positions[*code] = at);
        coded
            .iter_mut()
            .for_each(|(_, code)| *code = positions[*code as usize] as u32);
        let mut by_position = self.by_code(&coded, listed.len() + 1);
        add_sides(&mut counts.totals, &by_position.pop().unwrap_or_default());
        for (code, sides) in listed.into_iter().zip(by_position) {
            counts.add(&value_of(code), &sides);
        }
    }

    /// The counts of each attribute, from one pass over the rows.
    fn count_resources(&self, resources: &Resources) -> impl Iterator<Item = AttributeCounts> {
        let known = resources
            .values
            .iter()
            .flatten()
            .map(|dict| dict.view().len())
            .min()
            .unwrap_or(0);
        let by_id = self.by_code(&self.counted(Rows::All, &resources.ids, known), known);
        resources.values.iter().map(move |dict| {
            let mut counts = AttributeCounts::default();
            for (id, sides) in by_id.iter().enumerate() {
                if let Some(dict) = dict.as_ref().filter(|_| !sides.iter().all(Counts::is_empty)) {
                    counts.add(&dict_value(&dict.view(), id, LogicalType::Plain), sides);
                }
            }
            counts
        })
    }

    /// The counts of each code below `codes`.
    fn by_code(&self, coded: &[(u32, u32)], codes: usize) -> Vec<[Counts; 2]> {
        let coded = coded.iter().map(|(row, code)| (*row as usize, *code as usize));
        let (mut by_code, width) = (vec![<[Counts; 2]>::default(); codes], self.intervals.len().max(1));
        if 2 * codes * width > TABLE_MAX {
            for (row, code) in coded {
                let (index, side, weight) = self.by_row[row];
                *by_code[code][side as usize].entry(index).or_default() += weight;
            }
            return by_code;
        }
        let mut table = vec![0; 2 * codes * width];
        for (row, code) in coded {
            let (index, side, weight) = self.by_row[row];
            table[(2 * code + side as usize) * width + (index - self.intervals.start) as usize] += weight;
        }
        for (counts, sums) in by_code.iter_mut().flatten().zip(table.chunks(width)) {
            counts.extend(
                self.intervals
                    .clone()
                    .zip(sums.iter().copied())
                    .filter(|(_, sum)| *sum > 0),
            );
        }
        by_code
    }
}
