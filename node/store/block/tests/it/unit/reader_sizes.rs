//! Tests of `block::reader::sizes`.

use block::reader::sizes::{NAMED_KEYS_MAX, Probes, SpanPart, largest_parts};
use block::schema::Field;

#[test]
fn a_large_key_is_named_behind_ten_thousand_small_ones() {
    let mut probes = Probes::new(SpanPart::Field(Field::Overflow));
    for n in 0..=10_000 {
        let (mut pair, mut field) = (Vec::new(), Vec::new());
        model::proto::write_bytes(&mut pair, 1, format!("key.{n:05}").as_bytes());
        model::proto::write_bytes(&mut field, model::otlp::span_field::ATTRIBUTES, &pair);
        (0..=n / 10_000).for_each(|operation| probes.push_value(operation, &field));
    }
    let weights = Vec::from_iter(probes.probes.iter().map(|(key, probe)| (*key, probe.length as f64)));
    let is_named = largest_parts(&weights, probes.parts.len());
    assert!(is_named[probes.numbers[&b"key.10000"[..]]]);
    assert_eq!(is_named.iter().filter(|is_named| **is_named).count(), NAMED_KEYS_MAX);
}
