//! Gathers one column from the columns of several chunks: copies values and merges dictionaries.

use std::ops::Range;
use std::sync::Arc;

use crate::Value;
use crate::column::{Column, ColumnView, Dict, DictView, NULL_ID, OwnedValues, Rows, Values, slice_at};
use hashbrown::HashMap;

/// Consecutive rows of a source chunk, and the output row at which they start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowRun {
    pub rows: Range<u32>,
    pub at: u32,
}

/// Builds one output column per physical type; more if a source chunk has several columns of one type.
#[derive(Debug, Default)]
pub struct ColumnGather {
    columns: Vec<ColumnBuilder>,
}

#[derive(Debug)]
struct ColumnBuilder {
    rows: Vec<u32>,
    values: ValuesBuilder,
}

#[derive(Debug)]
enum ValuesBuilder {
    Texts {
        ids: Vec<u32>,
        offsets: Vec<u32>,
        bytes: Vec<u8>,
        /// Deduplicates strings, so that a filter evaluates each only once, however many chunks contain it.
        known: HashMap<Box<[u8]>, u32>,
    },
    Owners {
        ids: Vec<u32>,
        values: Vec<Option<Value>>,
    },
    Plain(OwnedValues),
}

impl ColumnGather {
    /// Appends the column's values at `runs`, which must follow all rows added from other chunks.
    pub fn add(&mut self, column: &ColumnView<'_>, runs: &[RowRun]) {
        let (rows, at) = select_rows(column, runs);
        let Some(first) = rows.first() else { return };
        let can_append =
            |known: &ColumnBuilder| known.values.has_type_of(&column.values) && known.rows.last() < Some(first);
        let place = self.columns.iter().position(can_append).unwrap_or_else(|| {
            self.columns.push(ColumnBuilder {
                rows: Vec::new(),
                values: ValuesBuilder::with_type_of(&column.values),
            });
            self.columns.len() - 1
        });
        let known = &mut self.columns[place];
        known.values.extend(&column.values, &at);
        known.rows.extend(rows);
    }

    /// `rows` is the row count of the output chunk.
    pub fn finish(self, rows: usize) -> impl Iterator<Item = Column> {
        self.columns.into_iter().map(move |column| {
            let is_dense = column.rows.len() == rows && (0u32..).zip(&column.rows).all(|(at, row)| at == *row);
            Column {
                rows: (!is_dense).then_some(column.rows),
                values: column.values.finish(),
            }
        })
    }
}

/// The values of a chunk's `columns` at the ascending `rows`. Row numbers are preserved.
pub fn only_rows(columns: &[Column], rows: &[u32], row_count: usize) -> Arc<[Arc<Column>]> {
    let runs = runs_of(rows.iter().map(|row| (*row, *row)));
    let mut gather = ColumnGather::default();
    columns.iter().for_each(|column| gather.add(&column.view(), &runs));
    gather.finish(row_count).map(Arc::new).collect()
}

/// Keeps of each row only the value in the last column that has one. A block may have the first value of a key that
/// was sent twice in its own column, and the later ones in the overflow.
pub fn last_values(columns: Vec<Column>, row_count: usize) -> Vec<Column> {
    if columns.len() < 2 {
        return columns;
    }
    let (mut is_taken, mut kept) = (vec![false; row_count], Vec::new());
    for column in columns.into_iter().rev() {
        let mut rows = column.rows.clone().unwrap_or_else(|| (0..row_count as u32).collect());
        rows.retain(|row| {
            is_taken
                .get_mut(*row as usize)
                .is_some_and(|taken| !std::mem::replace(taken, true))
        });
        match rows.len() == column.view().values.len() {
            true => kept.push(column),
            false => kept.extend(
                only_rows(&[column], &rows, row_count)
                    .iter()
                    .map(|rest| Column::clone(rest)),
            ),
        }
    }
    kept.reverse();
    kept
}

/// Joins ascending pairs of an output row and its source row into runs.
pub fn runs_of(rows: impl Iterator<Item = (u32, u32)>) -> Vec<RowRun> {
    let mut runs: Vec<RowRun> = Vec::new();
    for (at, row) in rows {
        match runs.last_mut() {
            Some(last) if last.rows.end == row && last.at + last.rows.len() as u32 == at => last.rows.end += 1,
            _ => runs.push(RowRun { rows: row..row + 1, at }),
        }
    }
    runs
}

/// The output rows of a column's values at `runs`, and the positions of those values.
fn select_rows(column: &ColumnView<'_>, runs: &[RowRun]) -> (Vec<u32>, Vec<u32>) {
    let (mut rows, mut at) = (Vec::new(), Vec::new());
    match column.rows {
        Rows::All => {
            for run in runs {
                at.extend(run.rows.clone());
                rows.extend((run.at..).take(run.rows.len()));
            }
        }
        Rows::Sparse(listed) => {
            let (mut from, mut end) = (0, 0);
            for run in runs {
                // The runs of a view do not always ascend.
                if run.rows.start < std::mem::replace(&mut end, run.rows.end) {
                    from = 0;
                }
                from += listed[from..].partition_point(|row| *row < run.rows.start);
                while let Some(row) = listed.get(from).filter(|row| **row < run.rows.end) {
                    at.push(from as u32);
                    rows.push(run.at + (row - run.rows.start));
                    from += 1;
                }
            }
        }
    }
    (rows, at)
}

impl ValuesBuilder {
    fn with_type_of(values: &Values<'_>) -> Self {
        match values {
            Values::Dict {
                dict: DictView::Bytes { .. },
                ..
            } => Self::Texts {
                ids: Vec::new(),
                offsets: vec![0],
                bytes: Vec::new(),
                known: HashMap::new(),
            },
            Values::Dict { .. } => Self::Owners {
                ids: Vec::new(),
                values: Vec::new(),
            },
            Values::Bytes { .. } => Self::Plain(OwnedValues::Bytes {
                offsets: vec![0],
                bytes: Vec::new(),
            }),
            Values::Raw { .. } => Self::Plain(OwnedValues::Raw {
                offsets: vec![0],
                bytes: Vec::new(),
            }),
            Values::Int(_) => Self::Plain(OwnedValues::Int(Vec::new())),
            Values::Double(_) => Self::Plain(OwnedValues::Double(Vec::new())),
            Values::Bool(_) => Self::Plain(OwnedValues::Bool(Vec::new())),
            Values::Fixed8(_) => Self::Plain(OwnedValues::Fixed8(Vec::new())),
            Values::Fixed16(_) => Self::Plain(OwnedValues::Fixed16(Vec::new())),
        }
    }

    fn has_type_of(&self, values: &Values<'_>) -> bool {
        use OwnedValues::{Bool, Bytes, Double, Fixed8, Fixed16, Int, Raw};
        match (self, values) {
            (Self::Texts { .. }, Values::Dict { dict, .. }) => matches!(dict, DictView::Bytes { .. }),
            (Self::Owners { .. }, Values::Dict { dict, .. }) => matches!(dict, DictView::Values(_)),
            (Self::Plain(output), input) => matches!(
                (output, input),
                (Bytes { .. }, Values::Bytes { .. })
                    | (Raw { .. }, Values::Raw { .. })
                    | (Int(_), Values::Int(_))
                    | (Double(_), Values::Double(_))
                    | (Bool(_), Values::Bool(_))
                    | (Fixed8(_), Values::Fixed8(_))
                    | (Fixed16(_), Values::Fixed16(_))
            ),
            _ => false,
        }
    }

    /// Appends the values at the positions `at`. The caller has checked [`ValuesBuilder::has_type_of`].
    fn extend(&mut self, input: &Values<'_>, at: &[u32]) {
        match (self, input) {
            (
                Self::Texts {
                    ids,
                    offsets,
                    bytes,
                    known,
                },
                Values::Dict { ids: input, dict },
            ) => {
                let DictView::Bytes {
                    offsets: starts,
                    bytes: texts,
                } = dict
                else {
                    return;
                };
                // The texts of one dictionary are distinct, so they are indexed only when a second one is added.
                let is_first = offsets.len() == 1;
                let unindexed = known.len()..offsets.len() - 1;
                known.extend(unindexed.map(|id| (slice_at(offsets, bytes, id).into(), id as u32)));
                remap_ids(ids, (input, dict.len()), at, |id| {
                    let text = slice_at(starts, texts, id);
                    let number = offsets.len() as u32 - 1;
                    if !is_first {
                        if let Some(number) = known.get(text) {
                            return *number;
                        }
                        known.insert(text.into(), number);
                    }
                    push_text(offsets, bytes, text);
                    number
                });
            }
            (Self::Owners { ids, values }, Values::Dict { ids: input, dict }) => {
                let DictView::Values(owners) = dict else { return };
                remap_ids(ids, (input, dict.len()), at, |id| {
                    values.push(owners.get(id).cloned().flatten());
                    values.len() as u32 - 1
                });
            }
            (
                Self::Plain(OwnedValues::Bytes { offsets, bytes }),
                Values::Bytes {
                    offsets: starts,
                    bytes: texts,
                },
            )
            | (
                Self::Plain(OwnedValues::Raw { offsets, bytes }),
                Values::Raw {
                    offsets: starts,
                    bytes: texts,
                },
            ) => at
                .iter()
                .for_each(|at| push_text(offsets, bytes, slice_at(starts, texts, *at as usize))),
            (Self::Plain(OwnedValues::Int(output)), Values::Int(input)) => take(output, input, at),
            (Self::Plain(OwnedValues::Double(output)), Values::Double(input)) => take(output, input, at),
            (Self::Plain(OwnedValues::Bool(output)), Values::Bool(input)) => take(output, input, at),
            (Self::Plain(OwnedValues::Fixed8(output)), Values::Fixed8(input)) => take(output, input, at),
            (Self::Plain(OwnedValues::Fixed16(output)), Values::Fixed16(input)) => take(output, input, at),
            _ => {}
        }
    }

    fn finish(self) -> OwnedValues {
        match self {
            Self::Texts {
                ids, offsets, bytes, ..
            } => OwnedValues::Dict {
                ids,
                dict: Arc::new(Dict::Bytes { offsets, bytes }),
            },
            Self::Owners { ids, values } => OwnedValues::Dict {
                ids,
                dict: Arc::new(Dict::Values(values)),
            },
            Self::Plain(values) => values,
        }
    }
}

/// Copies dictionary ids, remapping them with `number`, which is called once per distinct id.
fn remap_ids(
    output: &mut Vec<u32>,
    (input, dict_len): (&[u32], usize),
    at: &[u32],
    mut number: impl FnMut(usize) -> u32,
) {
    // A table is quicker than a map, unless it is much longer than the input.
    let mut table = vec![NULL_ID; if dict_len <= 16 * at.len() { dict_len } else { 0 }];
    let mut map: HashMap<u32, u32> = HashMap::new();
    output.extend(at.iter().map(|at| {
        let Some(id) = input.get(*at as usize).filter(|id| **id != NULL_ID) else {
            return NULL_ID;
        };
        let known = table
            .get_mut(*id as usize)
            .unwrap_or_else(|| map.entry(*id).or_insert(NULL_ID));
        if *known == NULL_ID {
            *known = number(*id as usize);
        }
        *known
    }));
}

fn take<T: Copy + Default>(output: &mut Vec<T>, input: &[T], at: &[u32]) {
    output.extend(at.iter().map(|at| input.get(*at as usize).copied().unwrap_or_default()));
}

fn push_text(offsets: &mut Vec<u32>, bytes: &mut Vec<u8>, text: &[u8]) {
    bytes.extend_from_slice(text);
    offsets.push(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(rows: Range<u32>, at: u32) -> RowRun {
        RowRun { rows, at }
    }

    fn texts<'a>(ids: &'a [u32], offsets: &'a [u32], bytes: &'a [u8]) -> Values<'a> {
        Values::Dict {
            ids,
            dict: DictView::Bytes { offsets, bytes },
        }
    }

    /// Row and text of each value.
    fn read(column: &Column) -> Vec<(u32, &[u8])> {
        let view = column.view();
        let Values::Dict {
            ids,
            dict: DictView::Bytes { offsets, bytes },
        } = view.values
        else {
            panic!("no texts")
        };
        let row = |at: usize| match view.rows {
            Rows::All => at as u32,
            Rows::Sparse(rows) => rows[at],
        };
        let text = |id: u32| slice_at(offsets, bytes, id as usize);
        ids.iter().enumerate().map(|(at, id)| (row(at), text(*id))).collect()
    }

    #[test]
    fn merged_dictionaries_hold_each_text_once() {
        let mut gather = ColumnGather::default();
        let first = ColumnView {
            rows: Rows::All,
            values: texts(&[2, 0, 1, 0], &[0, 1, 2, 3], b"abc"),
        };
        gather.add(&first, &[run(0..1, 0), run(3..4, 1)]);
        let second = ColumnView {
            // In an event column, a row number can repeat.
            rows: Rows::Sparse(&[1, 5, 5, 8, 9]),
            values: texts(&[0, 1, 0, 0, 0], &[0, 1, 2], b"ca"),
        };
        gather.add(&second, &[run(4..6, 2), run(9..11, 4)]);
        let columns: Vec<_> = gather.finish(6).collect();
        assert_eq!(columns.len(), 1);
        let expected: Vec<(u32, &[u8])> = vec![(0, b"c"), (1, b"a"), (3, b"a"), (3, b"c"), (4, b"c")];
        assert_eq!(read(&columns[0]), expected);
        let OwnedValues::Dict { dict, .. } = &columns[0].values else {
            panic!("no dictionary")
        };
        assert_eq!(dict.view().len(), 2);
    }

    /// A key may have its own column and, for other rows, be in the overflow.
    #[test]
    fn rows_ascend_when_a_chunk_has_two_columns_of_one_type() {
        let mut gather = ColumnGather::default();
        for rows in [[0, 3], [1, 2]] {
            let view = ColumnView {
                rows: Rows::Sparse(&rows),
                values: Values::Int(&[7, 8]),
            };
            gather.add(&view, &[run(0..4, 0)]);
        }
        let whole = ColumnView {
            rows: Rows::All,
            values: Values::Int(&[1, 2]),
        };
        gather.add(&whole, &[run(0..2, 4)]);
        let rows: Vec<_> = gather.finish(6).map(|column| column.rows.clone()).collect();
        assert_eq!(rows, [Some(vec![0, 3, 4, 5]), Some(vec![1, 2])]);
        let mut gather = ColumnGather::default();
        gather.add(&whole, &[run(0..2, 0)]);
        assert_eq!(gather.finish(2).next().unwrap().rows, None, "a value in every row");
    }
}
