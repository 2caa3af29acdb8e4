//! Tests of `block::format::second`.

use block::format::second::{LAST, NANOS, bounds, of};

#[test]
fn every_start_lies_within_its_second() {
    let whole = 1_700_000_000 * NANOS;
    let last = u64::from(LAST) * NANOS;
    for start in [
        0,
        1,
        NANOS - 1,
        NANOS,
        NANOS + 1,
        whole,
        whole + 1,
        last,
        last + 1,
        u64::MAX,
    ] {
        let (first, last) = bounds(of(start));
        assert!(first <= start && start <= last, "{start}");
    }
    assert_eq!(
        [of(0), of(1), of(NANOS), of(NANOS + 1), of(u64::MAX)],
        [0, 1, 1, 2, LAST]
    );
}
