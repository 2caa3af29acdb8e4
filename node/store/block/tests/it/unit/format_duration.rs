//! Tests of `block::format::duration`.

use block::format::duration::{EDGES, bounds, bucket};

#[test]
fn every_duration_lies_between_its_buckets_edges() {
    let mut probes: Vec<i64> = EDGES
        .iter()
        .flat_map(|e| [e - (*e > 0) as u64, *e, e + 1])
        .map(u64::cast_signed)
        .collect();
    probes.extend([7_777, 123_456_789, 99_999_999, 100_000_000, 100_000_001, i64::MAX]);
    for nanos in probes {
        let (lower, upper) = bounds(bucket(nanos));
        assert!(lower <= nanos.cast_unsigned(), "{nanos}");
        assert!(upper.is_none_or(|u| nanos.cast_unsigned() < u), "{nanos}");
    }
    assert_eq!([bucket(0), bucket(-5), bucket(i64::MIN)], [0; 3]);
    assert!(EDGES.len() < 512);
}

#[test]
fn round_numbers_are_edges() {
    for ms in [1u64, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000] {
        assert_eq!(bounds(bucket((ms * 1_000_000).cast_signed())).0, ms * 1_000_000);
    }
}
