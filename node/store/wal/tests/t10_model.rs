//! Model-based tests: the log and a reference store must match the model under any sequence of calls, reopens and
//! crashes.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod support;

use proptest::prelude::*;
use support::file_per_group::FilePerGroup;
use support::store::{check, ops};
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
