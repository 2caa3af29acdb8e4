//! Boundary tests of the format's limits: one below, at, and one above each limit.

use crate::support::*;
use block::trace_index::{BLOCKS_MAX, TraceIndexWriter};
use block::{AttributeKey, Columns, Kind, format};
use model::{SpanTable, TraceId, ValueType};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use test_spans::otlp::text;

/// `n` spans, each with the attributes that `attributes` returns for its index.
fn spans_with(n: usize, attributes: impl Fn(usize) -> Vec<KeyValue>) -> SpanTable {
    let mut spans = sample_spans(n);
    for (i, owned) in spans.iter_mut().enumerate() {
        owned.span.attributes = attributes(i);
    }
    table(&spans)
}

#[test]
fn an_attribute_in_at_least_half_a_percent_of_spans_gets_a_column() {
    let key = AttributeKey::new(b"k", ValueType::String);
    for (n, has_column) in [(199, true), (200, true), (201, false)] {
        let table = spans_with(n, |i| if i == 3 { vec![text("k", "v")] } else { Vec::new() });
        let (bytes, block) = write(&[(&tenant("t"), &[&table])]);
        let opened = open(&bytes, &block, 0).unwrap();
        assert_eq!(
            opened.index().attribute_column(&key).is_some(),
            has_column,
            "one in {n}"
        );
        assert_eq!(opened.index().overflow_may_hold(0, &key), !has_column);
        let group = wait(opened.row_group(0, Columns::All)).unwrap();
        assert_eq!(group.attribute(b"k").unwrap()[0].view().values.len(), 1);
    }
}

#[test]
fn only_the_64_most_frequent_attributes_get_columns() {
    for keys in [63, 64, 65usize] {
        // Key 0 on every span, key 1 on all but one, and so on.
        let table = spans_with(100, |i| {
            (0..keys)
                .filter(|k| i >= *k)
                .map(|k| text(&format!("k{k:02}"), "v"))
                .collect()
        });
        let (bytes, block) = write(&[(&tenant("t"), &[&table])]);
        let opened = open(&bytes, &block, 0).unwrap();
        assert_eq!(
            opened.index().schema().attributes().len(),
            keys.min(format::ATTRIBUTE_COLUMNS_MAX)
        );
        let last = AttributeKey::new(b"k64", ValueType::String);
        assert!(opened.index().attribute_column(&last).is_none());
        assert_eq!(opened.index().overflow_may_hold(0, &last), keys == 65);
        assert_eq!(spans_of_block(&bytes, &block, 0).unwrap(), spans_of_table(&table));
    }
}

#[test]
fn only_few_values_are_listed() {
    let key = AttributeKey::new(b"k", ValueType::String);
    for (values, is_listed) in [(255, true), (256, true), (257, false)] {
        let table = spans_with(600, |i| vec![text("k", format!("value-{}", i % values))]);
        let (bytes, block) = write(&[(&tenant("t"), &[&table])]);
        let opened = open(&bytes, &block, 0).unwrap();
        let entry = opened.index().catalogue_entry(&key).unwrap().1;
        assert_eq!(entry.listed.as_ref().map(Vec::len), is_listed.then_some(values));
        assert_eq!((entry.values, entry.distinct), (600, values as u64));
        let filters = wait(opened.filters(&(&block.sections[0]).into())).unwrap();
        assert!((0..values).all(|v| filters.may_contain(opened.index(), &key, format!("value-{v}").as_bytes())));
        let false_positives =
            (0..1_000).filter(|v| filters.may_contain(opened.index(), &key, format!("other-{v}").as_bytes()));
        assert_eq!(false_positives.count() == 0, is_listed);
        let absent = AttributeKey::new(b"absent", ValueType::String);
        assert!(!filters.may_contain(opened.index(), &absent, b"x"));
    }
}

#[test]
fn keys_beyond_the_catalogue_are_still_found() {
    let key = |n: usize| format!("key-{n}");
    for keys in [4_095, 4_096, 4_097usize] {
        // Two tables, because a table's column limit equals the catalogue's capacity.
        let mut spans = sample_spans(2_000);
        let halves = [(0, 0..3_000), (1_000, 3_000..keys)].map(|(first, numbers)| {
            let half = &mut spans[first..][..1_000];
            for (i, owned) in half.iter_mut().enumerate() {
                let own = numbers.clone().filter(|k| k % 1_000 == i);
                owned.span.attributes = own.map(|k| text(&key(k), format!("value-{k}"))).collect();
            }
            table(half)
        });
        let (bytes, block) = write(&[(&tenant("t"), &[&halves[0], &halves[1]])]);
        let opened = open(&bytes, &block, 0).unwrap();
        assert_eq!(opened.index().catalogue_is_whole(), keys <= format::CATALOGUE_KEYS_MAX);
        let mut expected: Vec<String> = (0..keys).map(key).collect();
        expected.sort();
        let listed = opened.index().span_keys().expect("the index lists all of them");
        assert!(listed.into_iter().eq(expected.iter().map(String::as_bytes)), "{keys}");
        let filters = wait(opened.filters(&(&block.sections[0]).into())).unwrap();
        let group = wait(opened.row_group(0, Columns::All)).unwrap();
        for k in [0, 2_999, 3_000, keys - 1] {
            let attribute = AttributeKey::new(key(k).as_bytes(), ValueType::String);
            let columns = group.attribute(key(k).as_bytes()).unwrap();
            assert_eq!(columns.len(), 1, "{k} of {keys}");
            assert!(filters.may_contain(opened.index(), &attribute, format!("value-{k}").as_bytes()));
        }
        let mut expected: Vec<Vec<u8>> = halves.iter().flat_map(spans_of_table).collect();
        expected.sort();
        assert_eq!(spans_of_block(&bytes, &block, 0).unwrap(), expected);
    }
}

#[test]
fn an_oversized_trace_is_listed_as_split_and_read_completely() {
    let mut spans = sample_spans(10);
    let root = spans.remove(0);
    let mut table = table(&spans);
    let n = format::TRACE_ROWS_MAX + 5;
    let mut span = root.span.clone();
    span.trace_id = vec![0x77; 16];
    for i in 0..n {
        span.span_id = (u64::from(i) + 1).to_be_bytes().to_vec();
        span.parent_span_id = if i == 0 {
            Vec::new()
        } else {
            u64::from(i).to_be_bytes().to_vec()
        };
        span.start_time_unix_nano += 1;
        table.append(0, 0, &prost::Message::encode_to_vec(&span)).unwrap();
    }
    let (bytes, block) = write(&[(&tenant("t"), &[&table])]);
    let id = TraceId([0x77; 16]);
    assert_eq!(block.sections[0].split_traces, [id]);
    assert_eq!(block.sections[0].totals.traces, 2);
    let opened = open(&bytes, &block, 0).unwrap();
    let pieces = wait(opened.trace(&id)).unwrap();
    assert_eq!(
        pieces.iter().map(|p| p.len()).collect::<Vec<_>>(),
        [format::TRACE_ROWS_MAX as usize, 5]
    );
    // The first span of the second piece has no parent row, but keeps its parent id.
    let first = pieces[1].view().parts(0);
    assert_eq!(
        u64::from_be_bytes(first.parent_span_id),
        u64::from(format::TRACE_ROWS_MAX)
    );
}

#[test]
fn a_trace_index_rejects_blocks_beyond_its_limit() {
    let tenant = tenant("t");
    let (bytes, block) = write(&[(&tenant, &[&SpanTable::new()])]);
    let opened = open(&bytes, &block, 0).unwrap();
    let location = (&block.sections[0]).into();
    let mut writer = TraceIndexWriter::new(&tenant);
    for _ in 0..BLOCKS_MAX {
        wait(writer.add(&opened, &location)).unwrap();
    }
    assert_eq!(wait(writer.add(&opened, &location)).unwrap_err().kind(), Kind::Rejected);
    writer.finish().unwrap();
}

#[test]
fn numbered_keys_take_no_column_from_others() {
    let table = spans_with(3, |i| match i {
        2 => vec![text("tokens", "v")],
        _ => (0..5_000).map(|k| text(&format!("a.{k}.role"), "v")).collect(),
    });
    let (bytes, block) = write(&[(&tenant("t"), &[&table])]);
    let key = AttributeKey::new(b"tokens", ValueType::String);
    assert!(
        open(&bytes, &block, 0)
            .unwrap()
            .index()
            .attribute_column(&key)
            .is_some()
    );
}
