//! Tests of `comparison::statistics`.

use comparison::statistics::{Count, fisher, quantile, weighted_quantile};

fn p((x, old): (usize, usize), (y, new): (usize, usize)) -> f64 {
    fisher(Count::unweighted(x, old), Count::unweighted(y, new))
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

/// The weights with which a sampler keeps a hit and another request of each of two endpoints.
type Sampler = [[u64; 2]; 2];

/// The count that a sampler stores of 4,000 requests, of which `per_mille` in a thousand are hits.
fn stored(sampler: Sampler, per_mille: u64, state: &mut u64) -> Count {
    let mut below = |end: u64| {
        *state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (*state >> 33) % end
    };
    Count::weighted((0..4_000).filter_map(|at| {
        let is_hit = below(1_000) < per_mille;
        let weight = sampler[at % 2][usize::from(!is_hit)];
        (below(weight) == 0).then_some((is_hit, weight as f32))
    }))
}

#[test]
fn samplers_neither_make_chance_significant_nor_hide_a_rise() {
    let uniform: [Sampler; 2] = [[[1, 1]; 2], [[30, 30]; 2]];
    let preferring: [Sampler; 2] = [[[1, 100]; 2], [[1, 10]; 2]];
    let by_endpoint: Sampler = [[1, 1], [30, 30]];
    // The manual names the remaining pairs as a limitation: a preference for hits replaces rates by endpoint, or the reverse.
    let groups = [[uniform, preferring].concat(), [&uniform[..], &[by_endpoint]].concat()];
    let pairs = groups.iter().flat_map(|group| {
        group
            .iter()
            .flat_map(move |old| group.iter().map(move |new| (*old, *new)))
    });
    let mut state = 1;
    for (old, new) in pairs {
        let mut significant = |per_mille| {
            let mut p = || fisher(stored(old, 30, &mut state), stored(new, per_mille, &mut state));
            (0..100).filter(|_| p() <= 0.01).count()
        };
        let [by_chance, found] = [significant(30), significant(300)];
        assert!(by_chance <= 4 && found >= 90, "{old:?} {new:?}: {by_chance} {found}");
    }
}

proptest::proptest! {
    #[test]
    fn equal_weights_change_no_statistic(
        values in proptest::collection::vec(0.0_f32..10.0, 0..60),
        weight in 1.0_f32..1_000.0,
        at in proptest::sample::select(vec![0.0, 0.1, 0.5, 0.95, 1.0]),
    ) {
        let weighted = weighted_quantile(values.iter().map(|value| (*value, weight)), at);
        proptest::prop_assert_eq!(weighted, quantile(&values, at));
        let [plain, sampled] = [1.0, weight].map(|weight| {
            let [old, new] = [9.0, 5.0].map(|limit| Count::weighted(values.iter().map(|value| (*value >= limit, weight))));
            [old.share(), new.share(), fisher(old, new)]
        });
        proptest::prop_assert_eq!(plain, sampled);
    }

    #[test]
    fn fisher_equals_the_sum_in_integers(x in 0..25_usize, a in 0..25_usize, y in 0..25_usize, b in 0..25_usize) {
        let choose = |n: usize, k: usize| (0..k).fold(1_u128, |c, i| c * n.saturating_sub(i) as u128 / (i as u128 + 1));
        let (old, new, k) = (x + a, y + b, x + y);
        let ways: u128 = (y..=k).map(|i| choose(new, i) * choose(old, k - i)).sum();
        let exact = ways as f64 / choose(old + new, k) as f64;
        proptest::prop_assert!((p((x, old), (y, new)) / exact - 1.0).abs() < 1e-6);
    }
}
