//! Tests of `block::summary::rollup`.

use block::summary::rollup::{Directory, RollupBlock};
use model::BlockId;
use proptest::prelude::*;

proptest! {
    #[test]
    fn a_directory_round_trips_and_a_cut_one_is_refused(
        (blocks, has_spans, is_lossy, cut) in any::<(Vec<(u128, u64, bool)>, bool, bool, prop::sample::Index)>(),
    ) {
        let blocks = blocks.into_iter().map(|(id, created_unix_nanos, has_parts)| RollupBlock { id: BlockId(id), created_unix_nanos, has_parts }).collect();
        let directory = Directory { blocks, has_spans, is_lossy };
        let bytes = directory.encode();
        prop_assert_eq!(Directory::decode(&bytes), Some(directory));
        prop_assert_eq!(Directory::decode(&bytes[..cut.index(bytes.len())]), None);
    }
}
