//! Tests of `block::bloom`.

use block::bloom::{build, bytes_for, hash, may_contain};
use block::format::TRACE_FILTER_BITS;

#[test]
fn no_false_negatives_and_few_false_positives() {
    for (rate, bits) in [(0.01, 10.5), (0.001, TRACE_FILTER_BITS)] {
        let keys: Vec<u64> = (0..20_000u64).map(|i| hash(7, &i.to_le_bytes())).collect();
        let filter = build(keys.iter().copied(), bytes_for(keys.len(), bits));
        assert!(keys.iter().all(|k| may_contain(&filter, *k)));
        let false_positives = (0..200_000u64)
            .filter(|i| may_contain(&filter, hash(8, &i.to_le_bytes())))
            .count();
        assert!(
            (false_positives as f64) < 200_000.0 * rate * 1.2,
            "{false_positives} at {rate}"
        );
    }
}

#[test]
fn an_empty_filter_rules_out_nothing() {
    assert!(may_contain(&[], 5));
    assert!(!may_contain(&build([].iter().copied(), 32), 5));
}
