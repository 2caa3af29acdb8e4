//! Tests of `query::metrics::attributes::value_counts`.

use proptest::collection::vec;
use proptest::{prop_assert_eq, proptest};
use query::codec::{decode, encode};
use query::metrics::attributes::value_counts::ValueCounts;
use query::value::Static;

fn counted(spans: &[(i64, u32, [u64; 2])]) -> ValueCounts {
    let value = |n: i64| {
        if n % 2 == 0 {
            Static::Int(n)
        } else {
            Static::Str(format!("v{n}").into())
        }
    };
    ValueCounts::new(
        spans
            .iter()
            .map(|(n, index, counts)| (value(*n), vec![(*index, *counts)].into()))
            .collect(),
    )
}

proptest! {
    #[test]
    fn merged_parts_equal_the_whole(parts in vec(vec((0..60_i64, 0..3_u32, [0..3_u64, 0..2_u64]), 0..40), 0..6)) {
        let mut merged = ValueCounts::default();
        for part in &parts {
            merged.merge(decode(&encode(&counted(part))).unwrap());
        }
        prop_assert_eq!(merged, counted(&parts.concat()));
    }
}
