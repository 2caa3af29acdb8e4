//! Tests of `comparison::critical_path`.

use comparison::critical_path::{CriticalPath, Interval, Timing};
use query::trace_reader::NONE;
use query::trace_reader::TreeNode;

/// Kinds: `c` is a call, `r` is remote.
fn own(spans: &[(u32, u64, u64, char)]) -> Vec<u64> {
    let mut path = CriticalPath::default();
    path.spans
        .extend(spans.iter().map(|&(parent, start, end, kind)| Interval {
            parent,
            start,
            end,
            is_remote: kind == 'r',
            is_call: kind == 'c',
        }));
    path.times().iter().map(|time| time.own).collect()
}

proptest::proptest! {
    #[test]
    fn segments_add_up_to_the_root(drawn in proptest::collection::vec((0..99_u32, 0..99_u64, 1..99_u64, 1..6_u64), 1..12)) {
        let parent_of = |row: u32| drawn[row as usize].0.checked_rem(row).unwrap_or(NONE);
        let spans = Vec::from_iter((0..drawn.len() as u32).map(|row| TreeNode { row, parent: parent_of(row) }));
        let timing_of = |row: u32| {
            let (_, start, duration, kind) = drawn[row as usize];
            Timing { start, duration, kind, pod: u64::from(row % 3), is_detached: kind == 5 }
        };
        let mut path = CriticalPath::default();
        path.load(&spans, timing_of, true);
        path.times();
        let parts = path.segments(0).into_iter().flatten().flatten();
        proptest::prop_assert_eq!(parts.map(|part| part.end - part.start).sum::<u64>(), timing_of(0).duration);
        for (at, nanos) in (0..).zip(path.self_times()) {
            let is_free = |time: &u64| !path.spans.iter().any(|child| child.parent == at && (child.start..child.end).contains(time));
            let span = path.spans[at as usize];
            proptest::prop_assert_eq!((span.start..span.end).filter(is_free).count() as u64, nanos);
        }
    }
}

#[test]
fn concurrent_and_detached_children_are_off_the_path() {
    let spans = [
        (NONE, 0, 100, ' '),
        (0, 10, 30, 'c'),
        (0, 10, 50, ' '),
        (2, 20, 45, ' '),
        (0, 60, 90, ' '),
        (0, 95, 300, ' '),
    ];
    assert_eq!(own(&spans), [30, 0, 15, 25, 30, 0]);
}

#[test]
fn overlapping_calls_leave_their_parent_no_time() {
    assert_eq!(
        own(&[(NONE, 0, 90, ' '), (0, 0, 60, 'c'), (0, 30, 90, 'c')]),
        [0, 30, 60]
    );
}

#[test]
fn another_hosts_clock_does_not_matter() {
    for start in [0, 1_005, 1_020, 9_000] {
        let callee = [(1, start, start + 500, 'r'), (2, start + 100, start + 400, ' ')];
        let spans = [[(NONE, 1_000, 1_510, ' '), (0, 1_001, 1_509, 'c')], callee].concat();
        assert_eq!(own(&spans), [2, 8, 200, 300], "{start}");
    }
}

#[test]
fn a_call_that_times_out_waited_for_its_callee() {
    assert_eq!(own(&[(NONE, 0, 100, 'c'), (0, 5, 900, 'r')]), [0, 100]);
}

#[test]
fn a_handler_beside_its_call_does_not_hide_it() {
    assert_eq!(
        own(&[(NONE, 0, 100, ' '), (0, 1, 99, ' '), (0, 3, 98, 'c')]),
        [2, 3, 95]
    );
}

proptest::proptest! {
    #[test]
    fn own_times_add_up_to_the_duration(children in proptest::collection::vec((0..99_u32, 0..6000_u64, 0..3000_u64, 0..3_usize), 0..30)) {
        let mut spans = vec![(NONE, 500, 5500, ' ')];
        let child = |(at, (parent, start, length, kind)): (u32, (u32, u64, u64, usize))| (parent % at, start, start + length, [' ', 'c', 'r'][kind]);
        spans.extend((1..).zip(children).map(child));
        proptest::prop_assert_eq!(own(&spans).iter().sum::<u64>(), 5000);
    }
}
