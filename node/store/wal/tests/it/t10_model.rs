//! Model-based tests: the log and a reference store must match the model under any sequence of calls, reopens and
//! crashes.

use crate::support::file_per_group::FilePerGroup;
use crate::support::store::{check, ops};
use proptest::prelude::*;
use vivace_wal::Wal;

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, max_shrink_iters: 20_000, ..ProptestConfig::default() })]

    #[test]
    fn log_agrees_with_model(seed: u64, ops in ops()) {
        check::<Wal>(seed, &ops);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 50, ..ProptestConfig::default() })]

    #[test]
    fn file_per_group_agrees_with_model(seed: u64, ops in ops()) {
        check::<FilePerGroup>(seed, &ops);
    }
}
