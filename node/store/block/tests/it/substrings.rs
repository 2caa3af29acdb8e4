//! Tests of the substring search over undecoded columns.

use block::{Columns, Field, RowGroup};
use model::column::OwnedValues;
use opentelemetry_proto::tonic::common::v1::any_value::Value;

use crate::support::*;

#[test]
fn only_keys_with_the_substring_and_of_other_types_are_left() {
    let mut spans = sample_spans(9_000);
    for (number, owned) in spans.iter_mut().enumerate() {
        // Unique values get no dictionary.
        let mut url = owned.span.attributes[0].clone();
        url.key = "url".into();
        url.value.as_mut().unwrap().value = Some(Value::StringValue(format!("/page/{number}/")));
        owned.span.attributes.push(url);
    }
    let (bytes, summary) = write(&[(&tenant("acme"), &[&table(&spans)])]);
    let block = open(&bytes, &summary, 0).unwrap();
    for (needle, wanted) in [
        ("absent", "http.status_code"),
        ("POST", "http.method http.status_code"),
        ("ob-8507", "http.status_code rare.key"),
        ("e/8999/", "http.status_code url"),
    ] {
        let mut columns = RowGroup::searched_columns(block.index(), 0, needle.as_bytes(), |_| true);
        columns.push(Field::Overflow.ordinal());
        let group = wait(block.row_group(0, Columns::Some(&columns))).unwrap();
        let mut keys = Vec::from_iter(
            group
                .span_keys_with(&columns, (needle.as_bytes(), true), &|_| true)
                .unwrap(),
        );
        keys.sort();
        assert_eq!(String::from_utf8_lossy(&keys.join(&b' ')), wanted);
    }
}

#[test]
fn a_search_of_some_rows_skips_the_pages_and_frames_of_the_others() {
    let url = |number: usize| format!("/page/{number}/");
    let mut spans = sample_spans(9_000);
    for (number, owned) in spans.iter_mut().enumerate() {
        // Ten spans share each long overflow, so that the writer clusters the overflows.
        let group = number % 900;
        let rare_key = format!("{:x}.", block::bloom::hash(0, &group.to_le_bytes())).repeat(10);
        let urls_of_group = (group..9_000).step_by(900).map(url).collect();
        for (key, value) in [("url".to_owned(), url(number)), (rare_key, urls_of_group)] {
            let mut attribute = owned.span.attributes[0].clone();
            attribute.value.as_mut().unwrap().value = Some(Value::StringValue(value));
            attribute.key = key;
            owned.span.attributes.push(attribute);
        }
    }
    let (bytes, summary) = write(&[(&tenant("acme"), &[&table(&spans)])]);
    let block = open(&bytes, &summary, 0).unwrap();
    let group = wait(block.row_group(0, Columns::All)).unwrap();
    let mut columns = RowGroup::searched_columns(block.index(), 0, b"/page", |_| true);
    columns.push(Field::Overflow.ordinal());
    let keys_at =
        |rows: Option<&[u32]>, needle: &[u8]| group.span_keys_at(rows, &columns, (needle, true), &|_| true).unwrap();
    let url_at = |row: u32| match group.attribute_at(b"url", &[row]).unwrap().remove(0).values {
        OwnedValues::Bytes { bytes, .. } => bytes,
        other => panic!("{other:?}"),
    };

    for row in (0..9_000).step_by(271) {
        assert_eq!(
            keys_at(Some(&[row]), &url_at(row)),
            keys_at(None, &url_at(row)),
            "{row}"
        );
    }
    assert!(!keys_at(Some(&[0]), &url_at(8_999)).contains(b"url".as_slice()));
    assert!(keys_at(None, b"/page").len() > 900);
    assert!(keys_at(Some(&[0]), b"/page").len() < 300);
}

#[test]
fn a_long_dictionary_is_searched_only_for_rows_with_a_value() {
    let mut spans = sample_spans(9_000);
    for (number, owned) in spans.iter_mut().enumerate().step_by(2) {
        let mut statement = owned.span.attributes[0].clone();
        statement.key = "statement".into();
        let text = format!("select {} from orders", "id, ".repeat(number % 200));
        statement.value.as_mut().unwrap().value = Some(Value::StringValue(text));
        owned.span.attributes.push(statement);
    }
    let (bytes, summary) = write(&[(&tenant("acme"), &[&table(&spans)])]);
    let block = open(&bytes, &summary, 0).unwrap();
    let group = wait(block.row_group(0, Columns::All)).unwrap();
    let columns = RowGroup::searched_columns(block.index(), 0, b"orders", |_| true);
    for row in 0..20 {
        let keys = group.span_keys_at(Some(&[row]), &columns, (b"orders", true), &|_| true);
        let values = group.attribute_at(b"statement", &[row]).unwrap();
        let has_value = values.iter().any(|column| !column.view().values.is_empty());
        assert_eq!(keys.unwrap().contains(b"statement".as_slice()), has_value, "{row}");
    }
}

#[test]
fn a_substring_that_no_resource_has_does_not_hide_the_next_one() {
    let (bytes, summary) = write(&[(&tenant("acme"), &[&table(&sample_spans(10))])]);
    let block = open(&bytes, &summary, 0).unwrap();
    let finds = |needle: &str| {
        let keys = block.index().resource_keys_with(needle.as_bytes(), &|_| true).unwrap();
        keys.contains(b"service.name".as_slice())
    };
    assert_eq!(
        ["absent", "absent", "service", "service"].map(finds),
        [false, false, true, true]
    );
}
