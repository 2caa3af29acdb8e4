//! Tests of `comparison::statistics`.

use comparison::statistics::{Count, fisher};

fn p((x, old): (usize, usize), (y, new): (usize, usize)) -> f64 {
    fisher(Count { hits: x, of: old }, Count { hits: y, of: new })
}

#[test]
fn known_p_values() {
    for (old, new, expected) in [
        ((0, 10), (3, 10), "1.1e-1"),
        ((3, 3087), (9, 189), "1.1e-9"),
        ((2, 2520), (1, 567), "4.6e-1"),
        ((90_000, 100_000), (5, 100_000), "1.0e0"),
        ((0, 0), (5, 5), "1.0e0"),
    ] {
        assert_eq!(format!("{:.1e}", p(old, new)), expected, "{old:?} {new:?}");
    }
}

proptest::proptest! {
    #[test]
    fn fisher_equals_the_sum_in_integers(x in 0..25_usize, a in 0..25_usize, y in 0..25_usize, b in 0..25_usize) {
        let choose = |n: usize, k: usize| (0..k).fold(1_u128, |c, i| c * n.saturating_sub(i) as u128 / (i as u128 + 1));
        let (old, new, k) = (x + a, y + b, x + y);
        let ways: u128 = (y..=k).map(|i| choose(new, i) * choose(old, k - i)).sum();
        let exact = ways as f64 / choose(old + new, k) as f64;
        proptest::prop_assert!((p((x, old), (y, new)) / exact - 1.0).abs() < 1e-6);
    }
}
