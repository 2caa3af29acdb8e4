//! Tests of `block::word_index::collect`.

use block::word_index::SLOT_BITS;
use block::word_index::collect::Collector;
use block::word_index::hash_of;
use model::words::of_whole_text;
use std::collections::BTreeSet;

proptest::proptest! {
    #[test]
    fn a_repeated_history_loses_no_word(steps in proptest::collection::vec(("[a-f1. -]{0,200}", 0..90usize), 1..9)) {
        let (mut history, mut found, mut wanted) = (String::new(), Vec::new(), BTreeSet::new());
        let mut collector = Collector::new(0, &mut found);
        for (added, dropped) in steps {
            history.truncate(history.len().saturating_sub(dropped));
            history += &added;
            collector.text(history.as_bytes());
            of_whole_text(history.as_bytes(), |word| _ = wanted.insert(hash_of(word) << SLOT_BITS));
        }
        proptest::prop_assert_eq!(BTreeSet::from_iter(found), wanted);
    }
}
