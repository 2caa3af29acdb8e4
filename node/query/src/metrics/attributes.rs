//! `compare()`: how often each value of each attribute occurs among selected spans and among the rest.
//!
//! An attribute holds at most [`limits::COMPARE_VALUES_MAX`] values. Beyond that, each chunk and each merge keeps the most
//! frequent values of each side, so a count may lack the chunks in which its value was rare. Totals are always exact.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

use model::Scope;
use model::column::{ColumnView, Rows, Values, slice_at};

use super::Intervals;
use super::groups::encode_field;
use super::partial::GroupKey;
use super::weight::Weights;
use crate::engine::context::Context;
use crate::engine::physical::{LogicalType, dict_value, value_at};
use crate::error::Result;
use crate::field::{Field, Intrinsic};
use crate::limits;
use crate::rowset::RowSet;
use crate::source::ColumnRef;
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
    fn drop_rare_values(&mut self) {
        if self.values.len() <= limits::COMPARE_VALUES_MAX {
            return;
        }
        let sums = self
            .values
            .values()
            .map(|sides| sides.each_ref().map(|counts| counts.values().sum()));
        if let Some(is_kept) = most_frequent(&Vec::from_iter(sums)) {
            let mut is_kept = is_kept.into_iter();
            self.values.retain(|_, _| is_kept.next() == Some(true));
            self.too_many = true;
        }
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
    pub(crate) fn merge(&mut self, other: Comparison) {
        for (field, theirs) in other.attributes {
            let mine = self.attributes.entry(field).or_default();
            add_sides(&mut mine.totals, &theirs.totals);
            mine.too_many |= theirs.too_many;
            for (value, theirs) in theirs.values {
                let known = mine.values.entry(value).and_modify(|mine| add_sides(mine, &theirs));
                known.or_insert(theirs);
            }
            mine.drop_rare_values();
        }
    }

    pub(crate) fn held_bytes(&self) -> usize {
        let of = |counts: &[Counts; 2]| (counts[0].len() + counts[1].len()) * 24;
        let attribute =
            |a: &AttributeCounts| 200 + of(&a.totals) + a.values.values().map(|counts| 96 + of(counts)).sum::<usize>();
        self.attributes.values().map(attribute).sum()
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

/// Where the rows of a chunk are counted.
struct Cells {
    /// For each row: its interval, its side, and its weight, which is 0 if it is not counted.
    by_row: Vec<(u32, Side, u64)>,
    /// The interval of all counted rows, if they share one.
    only_interval: Option<u32>,
}

/// Counts the attribute values of `rows`; the rows in `selected` are the selection, and the rest the baseline.
pub(crate) fn compare_rows(
    ctx: &Context<'_>,
    rows: &RowSet,
    selected: &RowSet,
    intervals: &Intervals,
    weights: &Weights<'_>,
) -> Result<Comparison> {
    let (starts, mut by_row) = (ctx.starts()?, vec![(0, Side::Baseline, 0); ctx.rows]);
    let (mut first, mut last) = (u32::MAX, 0);
    for row in rows.iter() {
        if let Some(index) = intervals.index(starts.get(row).cast_unsigned()) {
            let side = if selected.contains(row) {
                Side::Selection
            } else {
                Side::Baseline
            };
            by_row[row as usize] = (index, side, weights.of(row));
            (first, last) = (first.min(index), last.max(index));
        }
    }
    let cells = Cells {
        by_row,
        only_interval: (first == last).then_some(first),
    };
    let mut comparison = Comparison::default();
    let mut add = |field: Field, mut counts: AttributeCounts| {
        counts.drop_rare_values();
        if !counts.totals.iter().all(Counts::is_empty) {
            comparison.attributes.insert(field, counts);
        }
    };
    for scope in [Scope::Span, Scope::Resource] {
        for key in ctx.chunk.attribute_keys(scope)? {
            // One run of an agent may have more keys of messages than can be compared.
            if model::llm_messages::is_key(key.as_bytes()) {
                continue;
            }
            let mut counts = AttributeCounts::default();
            // Not retained, or every column of the chunk would be in memory at once.
            for column in ctx.chunk.columns_once(&ColumnRef::Attribute(scope, key.clone()))? {
                ctx.budget.check()?;
                cells.count_column(column.view(), &mut counts);
            }
            add(Field::attribute(Some(scope), &key), counts);
        }
    }
    for which in COMPARED {
        let (field, mut counts) = (Field::intrinsic(which), AttributeCounts::default());
        let encoded = encode_field(ctx, &field, rows)?;
        let value_of = |code: usize| match &encoded.values[code] {
            Static::Str(text) if text.is_empty() && which != Intrinsic::Name => Static::Nil,
            value => value.clone(),
        };
        let coded = cells.counted(Rows::All, encoded.codes.iter().map(|code| *code as usize));
        cells.count(coded, encoded.values.len(), true, value_of, &mut counts);
        add(field, counts);
    }
    Ok(comparison)
}

impl Cells {
    /// The values of a column that are counted, each with its row.
    fn counted<T>(
        &self,
        rows: Rows<'_>,
        values: impl Iterator<Item = T> + Clone,
    ) -> impl Iterator<Item = (usize, T)> + Clone {
        values.enumerate().filter_map(move |(at, value)| {
            let row = match rows {
                Rows::All => at,
                Rows::Sparse(rows) => *rows.get(at)? as usize,
            };
            (self.by_row.get(row)?.2 > 0).then_some((row, value))
        })
    }

    fn count_column(&self, view: ColumnView<'_>, counts: &mut AttributeCounts) {
        match view.values {
            Values::Dict { ids, dict } => {
                let coded = self.counted(view.rows, ids.iter().map(|id| *id as usize));
                let value_of = |id| dict_value(&dict, id, LogicalType::Plain);
                let is_text = matches!(dict, model::column::DictView::Bytes { .. });
                self.count(
                    coded.filter(|(_, id)| *id < dict.len()),
                    dict.len(),
                    !is_text,
                    value_of,
                    counts,
                );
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
        let coded = self.counted(view.rows, 0..view.values.len()).map(|(row, at)| {
            let code = codes.entry(key(at)).or_insert_with(|| {
                first_positions.push(at);
                first_positions.len() - 1
            });
            (row, *code)
        });
        let coded = Vec::from_iter(coded);
        let value_of = |code: usize| value_at(&view.values, first_positions[code], LogicalType::Plain);
        let is_raw = matches!(view.values, Values::Raw { .. });
        self.count(coded.iter().copied(), first_positions.len(), is_raw, value_of, counts);
    }

    /// Counts rows by a code below `codes`, and decodes only the codes that are kept. With `may_be_lists`, a code may stand for
    /// no value or for several, so all that occur are decoded.
    fn count(
        &self,
        coded: impl Iterator<Item = (usize, usize)> + Clone,
        codes: usize,
        may_be_lists: bool,
        value_of: impl Fn(usize) -> Static,
        counts: &mut AttributeCounts,
    ) {
        let mut sums = vec![[0; 2]; codes];
        for (row, code) in coded.clone() {
            let (_, side, weight) = self.by_row[row];
            sums[code][side as usize] += weight;
        }
        let is_kept = most_frequent(&sums).filter(|_| !may_be_lists);
        counts.too_many |= is_kept.is_some();
        // The code `codes` stands for all that are dropped.
        let kept = |code: usize| match &is_kept {
            Some(is_kept) if !is_kept[code] => codes,
            _ => code,
        };
        let mut by_code: BTreeMap<usize, [Counts; 2]> = BTreeMap::new();
        let mut add = |code: usize, side: usize, index: u32, count: u64| {
            *by_code.entry(code).or_default()[side].entry(index).or_default() += count;
        };
        match self.only_interval {
            Some(index) => {
                let mut dropped = [0; 2];
                for (code, side) in (0..codes).flat_map(|code| [(code, 0), (code, 1)]) {
                    match sums[code][side] {
                        0 => {}
                        sum if kept(code) == codes => dropped[side] += sum,
                        sum => add(code, side, index, sum),
                    }
                }
                (0..2)
                    .filter(|side| dropped[*side] > 0)
                    .for_each(|side| add(codes, side, index, dropped[side]));
            }
            None => coded.for_each(|(row, code)| {
                let (index, side, weight) = self.by_row[row];
                add(kept(code), side as usize, index, weight);
            }),
        }
        for (code, sides) in by_code {
            if code == codes {
                add_sides(&mut counts.totals, &sides);
                continue;
            }
            // Every element of a list counts.
            for value in value_of(code).items() {
                add_sides(&mut counts.totals, &sides);
                add_sides(
                    counts.values.entry(GroupKey(vec![value.clone().shown()])).or_default(),
                    &sides,
                );
            }
        }
    }
}
