//! Tests that reading a few pages of a column gives the same values as reading all of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::support::*;
use block::{Columns, Field, PAGE_ROWS};
use model::column::{Column, Dict, DictView, FilterOutcome, OwnedValues, Rows, Values, slice_at};
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};

/// Values by row, as text.
fn values(columns: &[Column]) -> BTreeMap<u32, String> {
    let mut all = BTreeMap::new();
    for column in columns {
        let view = column.view();
        for at in 0..view.values.len() {
            let row = match view.rows {
                Rows::All => at as u32,
                Rows::Sparse(rows) => rows[at],
            };
            let value = match view.values {
                Values::Dict { ids, dict } => match dict {
                    DictView::Bytes { offsets, bytes } => format!("{:?}", slice_at(offsets, bytes, ids[at] as usize)),
                    DictView::Values(values) => format!("{:?}", values[ids[at] as usize]),
                },
                Values::Bytes { offsets, bytes } => String::from_utf8_lossy(slice_at(offsets, bytes, at)).into_owned(),
                Values::Int(values) => values[at].to_string(),
                Values::Fixed8(values) => format!("{:?}", values[at]),
                other => format!("{other:?}"),
            };
            all.insert(row, value);
        }
    }
    all
}

#[test]
fn decoding_some_rows_agrees_with_decoding_all() {
    let mut spans = sample_spans(5 * PAGE_ROWS as usize - 100);
    for (i, owned) in spans.iter_mut().enumerate() {
        let key = if i % 2_000 < 1_000 { "often" } else { "seldom" };
        if i % 7 == 0 {
            let value = AnyValue {
                value: Some(Value::StringValue(format!("value {i}"))),
            };
            owned.span.attributes = vec![KeyValue {
                key: key.to_owned(),
                value: Some(value),
                ..Default::default()
            }];
        }
    }
    let table = table(&spans);
    let (bytes, block) = write(&[(&tenant("t"), &[&table])]);
    let opened = open(&bytes, &block, 0).unwrap();
    let group = wait(opened.row_group(0, Columns::All)).unwrap();
    assert_eq!(group.len(), spans.len());
    let last = group.len() as u32 - 1;
    for rows in [
        vec![],
        vec![0],
        vec![PAGE_ROWS - 1, PAGE_ROWS],
        vec![3, 3 * PAGE_ROWS + 5, last],
        (0..=last).collect(),
    ] {
        let fields = [
            Field::Name,
            Field::Kind,
            Field::Status,
            Field::Start,
            Field::Duration,
            Field::SpanId,
            Field::ParentSpanId,
        ];
        for field in fields {
            let all = values(&[group.field(field).unwrap()]);
            let some = values(&[group.field_at(field, &rows).unwrap()]);
            for row in &rows {
                assert_eq!(some.get(row), all.get(row), "{field:?} of {row}");
            }
            let pages = |rows: &mut dyn Iterator<Item = u32>| rows.map(|row| row / PAGE_ROWS).collect::<Vec<_>>();
            let mut decoded = pages(&mut some.keys().copied());
            decoded.dedup();
            let mut wanted = pages(&mut rows.iter().copied());
            wanted.dedup();
            assert!(
                decoded.iter().all(|page| wanted.contains(page)),
                "{field:?}: no other page"
            );
        }
        let names = Arc::new(group.distinct_texts(Field::Name.ordinal()).unwrap().unwrap());
        assert_eq!(
            values(&[group.column_with(Field::Name.ordinal(), &names, &rows).unwrap()]),
            values(&[group.field_at(Field::Name, &rows).unwrap()])
        );
        assert_eq!(
            group.start_seconds_of(Some(&rows)).unwrap(),
            group.start_seconds().unwrap().map(|all| all.of_rows(&rows))
        );
        for key in [b"often".as_slice(), b"seldom"] {
            let all = values(&group.attribute(key).unwrap());
            let some = values(&group.attribute_at(key, &rows).unwrap());
            assert!(rows.iter().all(|row| some.get(row) == all.get(row)), "{rows:?}");
        }
    }
}

/// Filtering on the dictionary selects the same rows as filtering on the values, restricted to the wanted pages.
#[test]
fn predicate_pushdown_classifies_rows_by_the_dictionary() {
    let spans = sample_spans(5 * PAGE_ROWS as usize - 100);
    let (bytes, block) = write(&[(&tenant("t"), &[&table(&spans)])]);
    let opened = open(&bytes, &block, 0).unwrap();
    let group = wait(opened.row_group(0, Columns::All)).unwrap();
    let pages = group.len().div_ceil(PAGE_ROWS as usize);
    let verdict = |entry: usize| [FilterOutcome::Yes, FilterOutcome::No, FilterOutcome::Unsure][entry % 3];
    let predicate = |dict: &Dict| (0..dict.view().len()).map(verdict).collect();
    let mut sorted_columns = 0;
    for column in 0..group.index().schema().len() {
        let all = group.column(column).unwrap();
        let OwnedValues::Dict { ids, .. } = &all.values else {
            continue;
        };
        for page in [None, Some(0), Some(pages - 1)] {
            let is_wanted = |row: usize| page.is_none_or(|page| row / PAGE_ROWS as usize == page);
            let mut wanted = vec![0u64; group.len().div_ceil(64)];
            (0..group.len())
                .filter(|row| is_wanted(*row))
                .for_each(|row| wanted[row / 64] |= 1 << (row % 64));
            let sorted = group.sort_rows(column, &wanted, &predicate).unwrap().unwrap();
            let (mut kept, mut unsure) = (vec![0u64; wanted.len()], vec![0u64; wanted.len()]);
            for (at, id) in ids.iter().enumerate() {
                let row = all.rows.as_ref().map_or(at, |rows| rows[at] as usize);
                let words = match verdict(*id as usize) {
                    FilterOutcome::Yes if is_wanted(row) => &mut kept,
                    FilterOutcome::Unsure if is_wanted(row) => &mut unsure,
                    _ => continue,
                };
                words[row / 64] |= 1 << (row % 64);
            }
            assert_eq!(sorted.kept, kept, "column {column}, page {page:?}");
            if !sorted.unsure.is_empty() || unsure.iter().any(|word| *word != 0) {
                assert_eq!(sorted.unsure, unsure, "column {column}, page {page:?}");
            }
        }
        sorted_columns += 1;
    }
    assert!(sorted_columns > 10, "{sorted_columns}");
}

#[test]
fn a_span_starts_within_its_second() {
    let spans = sample_spans(500);
    let (bytes, block) = write(&[(&tenant("t"), &[&table(&spans)])]);
    let opened = open(&bytes, &block, 0).unwrap();
    let group = wait(opened.row_group(0, Columns::All)).unwrap();
    let seconds = group.start_seconds().unwrap().unwrap();
    let OwnedValues::Int(starts) = group.field(Field::Start).unwrap().values else {
        panic!("starts are integers");
    };
    assert_eq!(seconds.rows.len(), starts.len());
    for (second, start) in seconds.rows.iter().zip(starts) {
        let (first, last) = seconds.bounds[*second as usize];
        assert!((first..=last).contains(&start.cast_unsigned()));
    }
}
