//! Tests of `query::tags::entry`.

use proptest::prelude::*;
use query::tags::entry::{Entry, sort};
use std::collections::BTreeSet;

proptest! {
    #[test]
    fn sorting_orders_and_deduplicates(
        values in proptest::collection::vec((4..6u8, "(https://)?(a\\.example/){0,2}[ab\0]{0,9}"), 0..200),
    ) {
        let (mut texts, mut entries) = (Vec::new(), Vec::new());
        for (kind, text) in &values {
            entries.push(Entry::new(*kind, texts.len() as u32, text.len()).unwrap());
            texts.extend_from_slice(text.as_bytes());
        }
        sort(&mut entries, &texts);
        let got = entries.iter().map(|entry| (entry.kind(), entry.text(&texts)));
        let expected: BTreeSet<(u8, &[u8])> = values.iter().map(|(kind, text)| (*kind, text.as_bytes())).collect();
        prop_assert!(got.eq(expected));
    }
}
