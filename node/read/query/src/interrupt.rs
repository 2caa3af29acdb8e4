//! Cancellation inside predicates whose cost the number of rows does not bound, such as a large regular expression on long texts.
//!
//! Predicates are pure functions without a budget, so the budget reaches them through the thread. They report their steps
//! ([`may_spend`]), and every few milliseconds of work the budget is checked, which also lets other tenants have the CPU.
//!
//! Invariant: an interrupted predicate returns an arbitrary result, and [`interruptible`] then returns an error instead of
//! anything that was computed from it. Outside that function nothing is interrupted.

use std::cell::{Cell, RefCell};

use crate::budget::Budget;
use crate::error::Result;

/// A step is one state of an automaton for one byte, or one comparison: a few nanoseconds at worst.
pub(crate) const STEPS_PER_CHECK: usize = 1 << 22;

thread_local! {
    static BUDGET: RefCell<Option<Budget>> = const { RefCell::new(None) };
    static UNCHECKED_STEPS: Cell<usize> = const { Cell::new(0) };
}

/// Runs `work`, whose predicates stop early if `budget` is cancelled.
pub fn interruptible<T>(budget: &Budget, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let outer = BUDGET.replace(Some(budget.clone()));
    let outcome = work();
    BUDGET.set(outer);
    outcome.and_then(|value| budget.check().map(|()| value))
}

/// Counts steps that are about to be taken. False if the query is cancelled.
#[inline]
pub(crate) fn may_spend(steps: usize) -> bool {
    let unchecked = UNCHECKED_STEPS.get().saturating_add(steps);
    if unchecked < STEPS_PER_CHECK {
        UNCHECKED_STEPS.set(unchecked);
        return true;
    }
    let goes_on = BUDGET.with_borrow(|budget| budget.as_ref().is_none_or(|budget| budget.check().is_ok()));
    UNCHECKED_STEPS.set(if goes_on { 0 } else { STEPS_PER_CHECK });
    goes_on
}
