//! Tests of the substring search over undecoded columns.

use block::{Columns, Field, RowGroup};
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
        columns.push(Field::Tail.ordinal());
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
