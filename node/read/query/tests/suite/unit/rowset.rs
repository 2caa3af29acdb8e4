//! Tests of `query::rowset`.

use query::budget::BATCH;
use query::rowset::RowSet;

#[test]
fn positions_of_ascending_values_equal_a_test_of_each() {
    for (rows, repeats, stride) in [(0, 1, 1), (65, 1, 1), (1000, 1, 3), (1000, 7, 1), (1000, 150, 1)] {
        let values = Vec::from_iter((0..rows).map(|row| row / repeats * stride));
        for (period, members) in [(1, 0), (1, 1), (2, 1), (97, 1), (97, 96), (200, 100)] {
            let set = RowSet::from_fn((rows * stride) as usize, |value| value % period < members);
            let expected = RowSet::from_values(&values, |value| set.contains(value));
            assert_eq!(
                set.positions_in(&values),
                expected,
                "{repeats} {stride} {period} {members}"
            );
        }
    }
}

#[test]
fn operations_are_correct_at_word_and_batch_boundaries() {
    for rows in [0, 1, 63, 64, 65, 130, BATCH + 1, 2 * BATCH + 70] {
        let full = RowSet::full(rows);
        assert_eq!(full.len(), rows);
        assert_eq!(full.iter().count(), rows);
        assert_eq!(full, RowSet::from_fn(rows, |_| true));
        for every in [1, 2, 3, BATCH] {
            let some = RowSet::from_fn(rows, |row| row % every == 0);
            let mut each = Vec::new();
            for run in some.batches().flat_map(|batch| batch.runs().collect::<Vec<_>>()) {
                let joins = each.last().is_some_and(|last: &u32| last + 1 == run.start);
                assert!(!run.is_empty() && (!joins || (run.start as usize).is_multiple_of(BATCH)));
                each.extend(run);
            }
            assert_eq!(each, some.iter().collect::<Vec<_>>());
        }
        for every in [1, 2, 3, 64, 65, BATCH] {
            let values: Vec<usize> = (0..rows).map(|row| row * 7 % 5).collect();
            let within = RowSet::from_fn(rows, |row| row % every == 0);
            let mut expected = RowSet::from_values(&values, |v| v < 2);
            expected.intersect_with(&within);
            assert_eq!(RowSet::from_values_within(&values, &within, |v| v < 2), expected);
        }
        let mut odd = RowSet::from_values(&(0..rows).collect::<Vec<_>>(), |v| v % 2 == 1);
        assert_eq!(odd.len(), rows / 2);
        odd.remove_all(&full);
        assert!(odd.is_empty());
    }
}
