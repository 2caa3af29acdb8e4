//! Two nodes on one machine, while another machine has room.

use vivace_operator::objects::Evictions;
use vivace_operator::plan::ClusterView;
use vivace_operator::plan::disruption_budget::evictions;

use super::*;
use crate::fake_cluster::SharedMachine;

fn sharing(seed: u64, keeps_volume: bool) -> Run {
    let mut run = Run::new(seed, None);
    (run.desired.zones, run.desired.replicas) = (0, 3);
    run.converge();
    let until_uid = run.fake.next_id();
    run.fake.shared_machine = Some(SharedMachine {
        until_uid,
        keeps_volume,
    });
    run
}

/// Converges, with time for a move that begins only in a settled cluster.
fn settle(run: &mut Run) {
    (run.faults, run.fake.is_bucket_unavailable) = (false, false);
    run.desired.template = run.desired.template.replace("bad", "v");
    let mut waited = 0;
    for _ in 0..300 {
        run.reconcile(0);
        run.fake.tick();
        waited = run.follow_advice(waited);
    }
    run.converge();
}

#[test]
#[ignore = "slow"]
fn nodes_are_parted_under_faults() {
    // Seed 17 kills the pod before its claim is deleted.
    for seed in seeds(3).chain([17]) {
        let mut run = sharing(seed, seed % 2 == 0);
        run.faults = true;
        run.run_with_faults();
        settle(&mut run);
        let is_apart = run.fake.observe().shared_machine(&run.cluster()).is_none();
        assert!(
            is_apart && run.fake.violations.is_empty(),
            "SIM_SEED={seed}: {}",
            run.fake.log.join("\n")
        );
    }
}

#[test]
fn a_pod_that_the_scheduler_puts_back_is_evicted_once() {
    for keeps_volume in [false, true] {
        let mut run = sharing(1, keeps_volume);
        run.fake.shared_machine.as_mut().unwrap().until_uid = u64::MAX;
        settle(&mut run);
        let count = |action: &str| run.fake.log.iter().filter(|line| line.starts_with(action)).count();
        assert_eq!(
            (count("act Evict"), count("act DeleteClaim")),
            (1, usize::from(!keeps_volume))
        );
        assert!(run.fake.violations.is_empty(), "{}", run.fake.log.join("\n"));
    }
}

/// The operator may stop after any reconciliation, so each has to leave the budget closed.
#[test]
fn the_disruption_budget_is_closed_from_before_a_move_until_the_former_member_is_gone() {
    let mut run = sharing(1, false);
    let cluster = run.cluster();
    let hashes = run.desired.hashes(&cluster);
    let former = ClusterView::new(&cluster, &run.fake.observe(), &hashes)
        .member_in("main-node-1")
        .unwrap()
        .raft_id;
    let mut budgets = Vec::new();
    for _ in 0..100 {
        let observed = run.fake.observe();
        let view = ClusterView::new(&cluster, &observed, &hashes);
        let budget = evictions(&view, &decide(&cluster, &observed, &hashes));
        assert!(
            budget != Evictions::OneAtATime || view.member(former).is_none(),
            "{budgets:?}"
        );
        budgets.push(budget);
        run.reconcile(0);
        run.fake.tick();
    }
    budgets.dedup();
    let own_eviction = Evictions::Only("main-node-1".to_owned());
    assert_eq!(
        budgets,
        [Evictions::None, own_eviction, Evictions::None, Evictions::OneAtATime]
    );
}
