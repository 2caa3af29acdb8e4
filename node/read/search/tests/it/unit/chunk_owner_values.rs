//! Tests of `vivace_search::chunk::owner_values`.

use model::Value;
use model::column::nested::{ResourceField, resource_values};
use model::proto::write_bytes;
use vivace_search::chunk::owner_values::OwnerValues;

fn field(number: u32, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    write_bytes(&mut out, number, bytes);
    out
}

/// Every third pod, the first and the last among them, lacks `zone`. The others have that key twice.
fn pod(number: usize) -> Vec<u8> {
    let pair = |key: &str, text: &str| {
        field(
            1,
            &[field(1, key.as_bytes()), field(2, &field(1, text.as_bytes()))].concat(),
        )
    };
    let zones = match number % 3 {
        0 => Vec::new(),
        zone => [pair("zone", &zone.to_string()), pair("zone", "ignored")].concat(),
    };
    model::table::owner_blob(Some(&[zones, pair("pod", &number.to_string())].concat()), b"")
}

#[test]
fn every_owner_keeps_its_value_and_equal_values_are_stored_once() {
    let pods = Vec::from_iter((0..100).map(pod));
    let blobs = || pods.iter().map(Vec::as_slice);
    let keys = ["pod", "zone"];
    let decoded = OwnerValues::decode(blobs(), 1, &keys).unwrap();
    for (key, values) in keys.map(str::as_bytes).into_iter().zip(&decoded) {
        let expected = resource_values(blobs(), ResourceField::Attribute { number: 1, key }).unwrap();
        assert_eq!(
            Vec::from_iter((0..values.codes().len() as u32).map(|id| values.get(id).cloned())),
            expected
        );
    }
    assert_eq!(decoded[1].distinct().len(), 3);
    assert_eq!(
        decoded[1].owners_with("2").unwrap(),
        Vec::from_iter((2..100).step_by(3))
    );
    assert!(OwnerValues::decode(blobs(), 1, &["other"]).unwrap()[0].is_absent());
}

#[test]
fn a_text_rules_out_no_owner_if_some_values_are_no_strings() {
    assert_eq!(OwnerValues::of_each(vec![Some(Value::Int(7))]).owners_with("7"), None);
}
