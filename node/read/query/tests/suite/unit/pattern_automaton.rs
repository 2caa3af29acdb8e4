//! Tests of `query::pattern::automaton`.

use proptest::prelude::*;
use query::budget::Budget;
use query::error::Error;
use query::interrupt::interruptible;
use query::pattern::Pattern;
use query::pattern::automaton::Automaton;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

proptest! {
    #[test]
    fn the_stepwise_match_agrees_with_the_library(
        pattern in r"(\(\?i\))?([abé.|]|\\b|\\d|\[\^a\]|\(a\|b\)|[ab.][*+?]|\.\{1,3\}){0,6}",
        texts in prop::collection::vec("[aAbé1 \n]{0,5}", 20),
    ) {
        let automaton = Automaton::new(&pattern).unwrap();
        let anchored = format!(r"(?s)\A(?:{})\z", Pattern::new(&pattern).text());
        let library = regex::Regex::new(&anchored).unwrap();
        for text in texts {
            prop_assert_eq!(automaton.is_match(&text), library.is_match(&text));
            prop_assert_eq!(automaton.match_stepwise(&text), Some(library.is_match(&text)), "{:?}", text);
        }
    }
}

#[test]
fn a_cancelled_query_stops_inside_a_long_text() {
    let automaton = Automaton::new(".*a.{500}").unwrap();
    let budget = Budget::default();
    let checks = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&checks);
    let cancelling = budget.clone();
    let cancels_at_third_check = budget.pausing(Arc::new(move || {
        if counter.fetch_add(1, Ordering::Relaxed) == 2 {
            cancelling.cancel();
        }
    }));
    let text = "a".repeat(1 << 20);
    let mut is_match = true;
    let outcome = interruptible(&cancels_at_third_check, || {
        is_match = automaton.is_match(&text);
        Ok(())
    });
    assert!(matches!(outcome, Err(Error::Cancelled)) && !is_match);
    assert!(automaton.is_match(&text), "nothing is interrupted afterwards");
}

#[test]
fn groups_take_no_slots() {
    let automaton = Automaton::new(&"(a?)".repeat(2000)).unwrap();
    assert_eq!(automaton.engines.group_info().slot_len(), 2);
}
