//! Tests that time windows are split without gaps.

use migrate::window::Window;
use proptest::prelude::*;

proptest! {
    #[test]
    fn hours_and_halves_cover_a_window(start in 0..1u64 << 62, length in prop_oneof![1..4_000_000u64, 1..1u64 << 46]) {
        let window = Window { start, end: start + length };
        let halves = window.halves();
        prop_assert_eq!(halves.is_none(), start / 1_000_000 == (window.end - 1) / 1_000_000);
        for parts in [window.hours().collect(), halves.map_or(vec![window], Vec::from)] {
            let mut reached = start;
            for part in parts {
                prop_assert!(part.start == reached && part.start < part.end);
                reached = part.end;
            }
            prop_assert_eq!(reached, window.end);
        }
    }
}
