//! Tests of `block::locator`.

use block::bloom;
use block::locator::{ANY_RUN, TraceLocation, build, deduplicate, run_of};

fn hash(number: usize) -> u64 {
    bloom::hash(0, &number.to_le_bytes())
}

#[test]
fn each_trace_has_its_run_and_few_others_have_any() {
    for count in [0, 1, 2, 50, 1_000, 30_000] {
        let locator = build(
            &Vec::from_iter((0..count).map(|n| TraceLocation::new(hash(n), n % 100))),
            100,
        );
        assert!((0..count).all(|n| run_of(&locator, hash(n)) == Some((n % 100) as u16)));
        let false_positives = (count..count + 10_000)
            .filter_map(|n| run_of(&locator, hash(n)))
            .count();
        assert!(false_positives < 40, "{false_positives}");
        assert!(locator.len() <= count * 5 / 2 + 512);
    }
}

#[test]
fn equal_hashes_in_two_runs_are_sought_in_all() {
    let mut traces = vec![
        TraceLocation::new(7, 0),
        TraceLocation::new(8, 1),
        TraceLocation::new(7, 1),
    ];
    deduplicate(&mut traces);
    assert_eq!(
        [7, 8].map(|hash| run_of(&build(&traces, 2), hash)),
        [Some(ANY_RUN), Some(1)]
    );
}
