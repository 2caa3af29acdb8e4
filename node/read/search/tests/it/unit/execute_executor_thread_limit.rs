//! Tests of `vivace_search::execute::executor::thread_limit`.

use model::shared_memory::SharedMemory;
use query::budget::Budget;
use query::budget::Limits;
use std::sync::Arc;
use vivace_search::execute::executor::thread_limit::ThreadLimit;

fn after(groups: usize, bytes: u64) -> ThreadLimit {
    let mut limit = ThreadLimit::new(32, 1_000);
    (0..groups).for_each(|_| limit.count_read(bytes));
    limit
}

fn with_peak(mib: usize, shared: Vec<Arc<SharedMemory>>) -> Budget {
    let budget = Budget::sharing(Limits::default(), shared);
    budget.hold(mib << 20).unwrap();
    budget.release(mib << 20);
    budget
}

#[test]
fn each_row_group_allows_a_thread_up_to_the_maximum() {
    let budget = with_peak(100, Vec::new());
    let limits = [0, 1, 10, 100].map(|groups| after(groups, 1_000).current(&budget));
    assert_eq!(limits, [8, 9, 18, 32]);
    assert_eq!(ThreadLimit::new(3, 1_000).current(&budget), 3);
}

#[test]
fn wide_scans_and_larger_row_groups_to_come_keep_the_initial_limit() {
    assert_eq!(after(100, 1_000).current(&with_peak(200, Vec::new())), 8);
    assert_eq!(after(100, 100).current(&with_peak(20, Vec::new())), 8);
}

#[test]
fn the_memory_of_other_queries_lowers_the_limit() {
    let pool = Arc::new(SharedMemory::new(400 << 20, "memory.queries"));
    let (budget, other) = (with_peak(100, vec![Arc::clone(&pool)]), with_peak(0, vec![pool]));
    assert_eq!(after(100, 1_000).current(&budget), 32);
    other.hold(150 << 20).unwrap();
    assert_eq!(after(100, 1_000).current(&budget), 8);
}
