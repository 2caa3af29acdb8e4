//! Tests of `query::metrics::present`.

use query::metrics::Intervals;

#[test]
fn a_settled_range_ends_before_the_delay_and_keeps_its_whole_steps() {
    let range = |start, end, step| Intervals::range(start, end, step).unwrap();
    let instant = |start, end| Intervals::instant(start, end).unwrap();
    for (asked, settled) in [
        (range(405, 1005, 2), range(374, 974, 2)),
        (range(995, 1005, 1), range(965, 975, 1)),
        (range(705, 2000, 100), range(600, 900, 100)),
        (range(600, 970, 60), range(600, 960, 60)),
        (range(600, 900, 60), range(600, 900, 60)),
        (instant(945, 1005), instant(915, 975)),
        (instant(645, 945), instant(645, 945)),
    ] {
        assert_eq!(asked.settled(1005, 30), Some(settled));
        assert_eq!(settled.settled(1005, 30), Some(settled));
    }
}
