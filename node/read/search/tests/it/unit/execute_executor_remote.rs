//! Tests of `vivace_search::execute::executor::remote`.

use model::NodeId;
use std::collections::BTreeSet;
use vivace_search::execute::executor::remote::PendingJobs;

#[test]
fn threads_take_local_jobs_first_and_then_steal_the_newest() {
    let mut pending = PendingJobs::new(3);
    pending.remote.insert(NodeId(1), [4, 7, 8, 10, 11].into());
    pending.remote.insert(NodeId(2), [3, 9].into());
    pending.remote.insert(NodeId(3), BTreeSet::new());
    assert_eq!(pending.take_for(NodeId(1), |one, other| one % 2 == other % 2), [4, 8]);
    assert_eq!(pending.take_for(NodeId(1), |_, _| true), [7]);
    assert!(pending.take_for(NodeId(4), |_, _| true).is_empty());
    let taken: Vec<usize> = std::iter::from_fn(|| pending.take()).collect();
    assert_eq!(taken, [0, 1, 2, 3, 9, 10, 11]);
    assert!(pending.is_empty());
}

#[test]
fn no_thread_steals_a_job_from_the_node_that_has_its_copy() {
    let mut pending = PendingJobs::new(0);
    pending.at_copies.insert(NodeId(1), [4, 7].into());
    assert_eq!(
        (pending.has_job_for_thread(), pending.take(), pending.first()),
        (false, None, Some(4))
    );
    assert_eq!(pending.take_for(NodeId(1), |_, _| true), [4, 7]);
}
