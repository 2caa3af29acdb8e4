//! Tests of `block::word_index::page`.

use block::word_index::HASH_BITS;
use block::word_index::SLOT_BITS;
use block::word_index::SLOTS_MAX;
use block::word_index::page::{decode, encode};
use proptest::collection::btree_set;
use proptest::prelude::*;

proptest! {
    #[test]
    fn a_page_returns_its_postings((slots, pairs) in prop_oneof![1..300u64, Just(SLOTS_MAX)].prop_flat_map(|slots| {
        let hash = prop_oneof![20 => 0..2u64, 20 => 0..5_000u64, 1 => 0..1u64 << HASH_BITS];
        (Just(slots), btree_set((hash, 0..slots), 1..400))
    })) {
        let postings = Vec::from_iter(pairs.iter().map(|(hash, slot)| hash << SLOT_BITS | slot));
        let (mut page, mut read) = (Vec::new(), Vec::new());
        encode(&postings, slots, &mut page);
        prop_assert_eq!(decode(&page, postings[0] >> SLOT_BITS, slots, &mut read), Some(()));
        prop_assert_eq!(read, postings);
    }
}
