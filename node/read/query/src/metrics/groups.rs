//! Group by: assigns each row of a chunk to a series. Groups are numbers instead of labels: dictionary ids where the
//! field has a dictionary.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashMap;
use model::Value;
use model::column::{ColumnView, DictView, Rows, Values, slice_at};

use super::partial::GroupKey;
use crate::budget::BATCH;
use crate::elements::Choices;
use crate::engine::context::Context;
use crate::engine::parents::Parents;
use crate::engine::physical::{LogicalType, dict_value, value_at};
use crate::engine::read::{Group, Reader};
use crate::error::Result;
use crate::field::Field;
use crate::field::source::Computed;
use crate::rowset::RowSet;
use crate::value::Static;

/// The code for "no value".
const NIL: u32 = 0;

/// Marks a dictionary entry that no row has used yet.
const UNSEEN: u32 = u32::MAX;

/// If at most one row in this many is grouped, only the values of those rows are decoded.
pub(super) const FEW_ROWS: usize = 16;

/// Group numbers of rows.
pub(super) enum Groups {
    /// All rows are in the one group.
    One,
    /// The group of each row, which is arbitrary for rows that were not requested; or of each of a few rows.
    Many(Vec<u32>),
}

impl Groups {
    /// The group of each row; `None` if there is only one group.
    pub(super) fn by_row(&self) -> Option<&[u32]> {
        match self {
            Groups::One => None,
            Groups::Many(groups) => Some(groups),
        }
    }
}

/// The group of each row, and the key of each group. If `few` lists the `rows`, there is a group for each entry of that list instead.
pub(super) fn group_rows(
    ctx: &Context<'_>,
    choices: &Choices,
    by: &[Field],
    (rows, few): (&RowSet, Option<&[u32]>),
) -> Result<(Groups, Vec<GroupKey>)> {
    let Some((first, more)) = by.split_first() else {
        return Ok((Groups::One, vec![GroupKey(Vec::new())]));
    };
    let encoded = encode(ctx, choices, first, rows, few)?;
    let mut keys: Vec<GroupKey> = encoded.values.into_iter().map(|value| GroupKey(vec![value])).collect();
    let mut groups = encoded.codes;
    for field in more {
        let EncodedField { codes, values } = encode(ctx, choices, field, rows, few)?;
        let mut pairs = Pairs::new(keys.len(), values.len());
        let mut combined: Vec<GroupKey> = Vec::new();
        let positions = few.map(|few| RowSet::full(few.len()));
        for batch in positions.as_ref().unwrap_or(rows).batches() {
            ctx.budget.check()?;
            for row in batch.runs().flatten() {
                let pair = (groups[row as usize], codes[row as usize]);
                let slot = pairs.of(pair);
                if *slot == NO_GROUP {
                    *slot = combined.len() as u32;
                    let mut key = keys[pair.0 as usize].clone();
                    key.0.push(values[pair.1 as usize].clone());
                    combined.push(key);
                }
                groups[row as usize] = *slot;
            }
        }
        keys = combined;
    }
    Ok((Groups::Many(groups), keys))
}

/// Maps pairs of codes to group numbers: a dense table if that is small enough, else a hash map.
struct Pairs {
    table: Vec<u32>,
    width: usize,
    map: HashMap<(u32, u32), u32>,
}

/// No group yet.
const NO_GROUP: u32 = u32::MAX;
/// The maximum number of entries in the dense table, 4 bytes each.
const PAIRS_MAX: usize = 1 << 18;

impl Pairs {
    fn new(first: usize, second: usize) -> Pairs {
        let entries = first.saturating_mul(second);
        Pairs {
            table: match entries {
                ..=PAIRS_MAX => vec![NO_GROUP; entries],
                _ => Vec::new(),
            },
            width: second,
            map: HashMap::new(),
        }
    }

    #[inline(always)]
    fn of(&mut self, (first, second): (u32, u32)) -> &mut u32 {
        match self.table.get_mut(first as usize * self.width + second as usize) {
            Some(slot) => slot,
            None => self.map.entry((first, second)).or_insert(NO_GROUP),
        }
    }
}

/// A dictionary-encoded field: each row's code, and the value of each code. Code 0 is nil.
pub(super) struct EncodedField {
    pub(super) codes: Vec<u32>,
    pub(super) values: Vec<Static>,
}

/// Dictionary-encodes the values of a field.
pub(super) fn encode_field(ctx: &Context<'_>, choices: &Choices, field: &Field, rows: &RowSet) -> Result<EncodedField> {
    encode(ctx, choices, field, rows, None)
}

/// If `listed` lists the `rows`, the codes are those of its entries. For a few rows that spares a table with all rows of the chunk.
fn encode(
    ctx: &Context<'_>,
    choices: &Choices,
    field: &Field,
    rows: &RowSet,
    listed: Option<&[u32]>,
) -> Result<EncodedField> {
    if field.of_parent {
        let parents = Parents::of(ctx, rows)?;
        let own = encode_field(ctx, &Choices::default(), &field.own(), &parents.rows)?;
        let mut codes = vec![NIL; ctx.rows];
        for (child, parent) in parents.pairs {
            codes[child as usize] = own.codes.get(parent as usize).copied().unwrap_or(NIL);
        }
        if let Some(listed) = listed {
            codes = listed.iter().map(|row| codes[*row as usize]).collect();
        }
        return Ok(EncodedField { codes, ..own });
    }
    let few = listed.map(Cow::Borrowed).or_else(|| rows.few(FEW_ROWS).map(Cow::Owned));
    let length = listed.map_or(ctx.rows, <[u32]>::len);
    let reader = Reader::choosing(ctx, choices, field, few.as_deref())?;
    let mut encoder = Encoder {
        texts: HashMap::new(),
        codes: BTreeMap::new(),
        values: vec![Static::Nil],
    };
    let values_max = FEW_ROWS * few.as_ref().map_or_else(|| rows.len(), |few| few.len());
    let has_others = |group: &Group<'_>| {
        group
            .columns
            .iter()
            .any(|column| column.view().values.len() > values_max)
    };
    if let Reader::Columns { groups, missing } = &reader
        && !groups.iter().any(has_others)
        && groups.iter().all(|group| is_single_valued(ctx.rows, group))
    {
        let mut codes = Vec::new();
        for group in groups {
            encode_group(ctx, group, listed, &mut codes, &mut encoder)?;
        }
        codes.resize(length, NIL);
        let is_missing = match &few {
            _ if *missing == Static::Nil => false,
            Some(rows) if listed.is_none() => rows.iter().any(|row| codes[*row as usize] == NIL),
            _ => codes.contains(&NIL),
        };
        if is_missing {
            let code = encoder.code(missing.clone());
            codes.iter_mut().filter(|c| **c == NIL).for_each(|c| *c = code);
        }
        let values = encoder.values;
        return Ok(EncodedField { codes, values });
    }
    let mut codes = vec![NIL; length];
    let traces = match reader {
        Reader::Computed(Computed::RootName | Computed::RootService) | Reader::OfRoot(_) => Some(ctx.traces()?),
        _ => None,
    };
    let mut by_trace = vec![UNSEEN; traces.map_or(0, |traces| traces.ids.len())];
    for (i, row) in rows.iter().enumerate() {
        if i % BATCH == 0 {
            ctx.budget.check()?;
        }
        let mut of_row = UNSEEN;
        let code = traces.map_or(&mut of_row, |traces| {
            &mut by_trace[traces.ordinals[row as usize] as usize]
        });
        if *code == UNSEEN {
            *code = encoder.code(reader.read(ctx, row)?.value);
        }
        codes[listed.map_or(row as usize, |_| i)] = *code;
    }
    Ok(EncodedField {
        codes,
        values: encoder.values,
    })
}

struct Encoder {
    /// Codes of strings, the common case.
    texts: HashMap<Arc<str>, u32>,
    /// Codes of all other values.
    codes: BTreeMap<GroupKey, u32>,
    values: Vec<Static>,
}

impl Encoder {
    /// Long strings with the same displayed prefix get the same code.
    fn code(&mut self, value: Static) -> u32 {
        let value = value.shown();
        let values = &mut self.values;
        let mut new = |value: Static| {
            values.push(value);
            values.len() as u32 - 1
        };
        match value {
            Static::Nil => NIL,
            Static::Str(text) => *self
                .texts
                .entry(text)
                .or_insert_with_key(|text| new(Static::Str(Arc::clone(text)))),
            other => *self
                .codes
                .entry(GroupKey(vec![other.clone()]))
                .or_insert_with(|| new(other)),
        }
    }

    /// The code of a dictionary entry. Most strings are already known, because many spans share a few owners.
    #[inline(never)]
    fn code_of(&mut self, dict: &DictView<'_>, id: usize, logical_type: LogicalType) -> u32 {
        let text = match dict {
            DictView::Bytes { offsets, bytes } => std::str::from_utf8(slice_at(offsets, bytes, id)).ok(),
            DictView::Values(values) => match values.get(id) {
                Some(Some(Value::String(text))) => Some(text.as_str()),
                _ => None,
            },
        };
        match text.and_then(|text| self.texts.get(text)) {
            Some(code) => *code,
            None => self.code(dict_value(dict, id, logical_type)),
        }
    }
}

/// Whether each row has at most one value, as far as the columns themselves show.
fn is_single_valued(rows: usize, group: &Group<'_>) -> bool {
    let mut taken = RowSet::empty(rows);
    let several = group.columns.len() > 1;
    group.columns.iter().all(|column| {
        let view = column.view();
        let single = match view.rows {
            Rows::All => !several,
            Rows::Sparse(at_rows) => {
                let repeats = at_rows
                    .iter()
                    .zip(at_rows.iter().skip(1))
                    .fold(false, |any, (row, next)| any | (row == next));
                // A span may carry one key twice, with values of two types.
                let shared = several && at_rows.iter().any(|row| taken.contains(*row));
                at_rows.iter().filter(|_| several).for_each(|row| taken.insert(*row));
                !repeats && !shared
            }
        };
        let lists = match view.values {
            Values::Raw { .. } => true,
            Values::Dict {
                dict: DictView::Values(values),
                ..
            } => values.iter().any(|value| matches!(value, Some(Value::Array(_)))),
            _ => false,
        };
        single && !lists
    })
}

/// Fills in the codes of those `rows` that have none yet.
fn encode_ids(rows: impl Iterator<Item = usize>, ids: &[u32], codes: &mut [u32], mut code_of: impl FnMut(&u32) -> u32) {
    for (row, id) in rows.zip(ids) {
        if let code @ &mut NIL = &mut codes[row] {
            *code = code_of(id);
        }
    }
}

/// For each value of a column, the position of its row among the ascending `listed`, or else the position after the last.
fn positions_among(listed: &[u32], view: &ColumnView<'_>) -> Vec<u32> {
    let mut next = 0;
    let position = |row: u32| {
        next += listed[next..].iter().take_while(|earlier| **earlier < row).count();
        if listed.get(next) == Some(&row) {
            next as u32
        } else {
            listed.len() as u32
        }
    };
    match view.rows {
        Rows::All => (0..view.values.len() as u32).map(position).collect(),
        Rows::Sparse(rows) => rows.iter().copied().map(position).collect(),
    }
}

/// Fills in the codes of rows, or of the `listed` ones, that have none yet. `codes` is empty before the first column, which often has
/// all rows.
fn encode_group(
    ctx: &Context<'_>,
    group: &Group<'_>,
    listed: Option<&[u32]>,
    codes: &mut Vec<u32>,
    encoder: &mut Encoder,
) -> Result<()> {
    for column in group.columns.iter() {
        let positions = listed.map(|listed| positions_among(listed, &column.view()));
        let mut view = column.view();
        view.rows = positions.as_deref().map_or(view.rows, Rows::Sparse);
        if !codes.is_empty() || !matches!((view.rows, view.values), (Rows::All, Values::Dict { .. })) {
            codes.resize(listed.map_or(ctx.rows, |listed| listed.len() + 1), NIL);
        }
        if let Values::Dict { ids, dict } = view.values {
            ctx.budget.check()?;
            encoder.texts.reserve(dict.len().min(ids.len()));
            // Each entry is decoded once, on first use.
            let mut by_id = vec![UNSEEN; dict.len()];
            let by_id = by_id.as_mut_slice();
            let code_of = |id: &u32| match by_id.get_mut(*id as usize) {
                Some(known @ &mut UNSEEN) => {
                    *known = encoder.code_of(&dict, *id as usize, group.logical_type);
                    *known
                }
                known => known.map_or(NIL, |known| *known),
            };
            match view.rows {
                Rows::All if codes.is_empty() => codes.extend(ids.iter().map(code_of)),
                Rows::All => encode_ids(0..ctx.rows, ids, codes, code_of),
                Rows::Sparse(rows) => encode_ids(rows.iter().map(|row| *row as usize), ids, codes, code_of),
            }
            continue;
        }
        let mut by_int: HashMap<i64, u32> = HashMap::new();
        for at in 0..view.values.len() {
            if at % BATCH == 0 {
                ctx.budget.check()?;
            }
            let row = match view.rows {
                Rows::All => at,
                Rows::Sparse(rows) => rows[at] as usize,
            };
            if codes[row] != NIL {
                continue;
            }
            codes[row] = match view.values {
                Values::Int(values) => *by_int
                    .entry(values[at])
                    .or_insert_with(|| encoder.code(group.logical_type.of_int(values[at]))),
                values => encoder.code(value_at(&values, at, group.logical_type)),
            };
        }
    }
    Ok(())
}
