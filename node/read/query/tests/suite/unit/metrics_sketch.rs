//! Tests of `query::metrics::sketch`.

use model::log_buckets::RELATIVE_ERROR;
use model::weight::ONE;
use proptest::prelude::*;
use query::codec::{decode, encode};
use query::metrics::sketch::{Counts, Form, Sketch};

#[test]
fn a_percentile_is_the_value_of_the_nearest_rank() {
    // 0.07 * 100 is a little more than 7 in floating point.
    for (count, q, rank) in [
        (12, 0.95, 12),
        (20, 0.95, 19),
        (100, 0.07, 7),
        (4, 0.5, 2),
        (4, 0.0, 1),
        (4, 1.0, 4),
    ] {
        let mut sketch = Sketch::default();
        (1..=count).for_each(|n| sketch.add(2_f64.powi(n)));
        assert_eq!(
            sketch.quantile(q).unwrap().log2().round(),
            f64::from(rank),
            "{q} of {count}"
        );
    }
}

#[test]
fn an_outlier_does_not_create_a_large_table() {
    let mut sketch = Sketch::default();
    let near = Sketch::of_codes(0, (100..120).map(|code| (code, 100 * ONE)).collect());
    sketch.merge(&near);
    sketch.merge(&near);
    assert!(matches!(sketch.form, Form::Counted(_, Counts::Many { .. })));
    let far = Sketch::of_codes(0, vec![(3_000, ONE)]);
    sketch.merge(&far);
    sketch.merge(&near);
    assert!(sketch.held_bytes() < 500, "{}", sketch.held_bytes());
    assert_eq!(sketch.codes().last(), Some((3_000, ONE)));
}

#[test]
fn a_sketch_travels_with_two_bytes_for_a_value_or_a_code() {
    let mut values = Sketch::default();
    (1..=400).for_each(|millis| values.add(f64::from(millis) / 1e3));
    let counted = Sketch::of_codes(0, (49_000..49_400).map(|code| (code, 100 * ONE)).collect());
    for sketch in [values, counted] {
        assert!(encode(&sketch).len() < 820);
    }
}

proptest! {
    #[test]
    fn merging_equals_adding_for_every_representation(
        parts in proptest::collection::vec(proptest::collection::vec((prop_oneof![9 => -40..40i32, 1 => 5000..5010i32], 1..5u64), 0..60), 1..6),
    ) {
        let (mut merged, mut added) = (Sketch::default(), Sketch::default());
        for part in parts {
            let mut sketch = Sketch::default();
            for (code, count) in part {
                sketch.add_code(code, count);
                added.add_code(code, count);
            }
            merged.merge(&sketch);
            prop_assert_eq!(&merged, &added);
        }
    }

    #[test]
    fn merging_sent_sketches_equals_adding(
        parts in proptest::collection::vec(
            proptest::collection::vec(prop_oneof![500 => 49_000..49_300i32, 1 => Just(0), 1 => Just(51_000)], 0..700),
            1..6,
        ),
        weight in prop::sample::select(vec![ONE, ONE, 3 * ONE, ONE + 1]),
    ) {
        let (mut merged, mut added) = (Sketch::default(), Sketch::default());
        for part in parts {
            let mut sketch = Sketch::default();
            for code in part {
                sketch.add_code(code, weight);
                added.add_code(code, weight);
            }
            merged.merge(&decode(&encode(&sketch)).unwrap());
            prop_assert_eq!(&merged, &added);
        }
    }

    #[test]
    fn quantiles_are_within_the_relative_error(
        mut values in proptest::collection::vec(prop_oneof![-1e9..1e9f64, 1e-9..1e-3f64, Just(0.0)], 1..200),
        q in 0.0..=1.0f64,
        cut in any::<prop::sample::Index>(),
    ) {
        let at = cut.index(values.len());
        let (mut one, mut two) = (Sketch::default(), Sketch::default());
        values[..at].iter().for_each(|v| one.add(*v));
        values[at..].iter().for_each(|v| two.add(*v));
        one.merge(&two);
        values.sort_by(f64::total_cmp);
        let exact = values[((q * values.len() as f64).ceil() as usize).max(1) - 1];
        let answer = one.quantile(q).unwrap();
        prop_assert!((answer - exact).abs() <= exact.abs() * RELATIVE_ERROR * 1.000_001, "{answer} for {exact}");
    }
}
