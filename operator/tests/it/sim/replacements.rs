//! Changes that replace every node: zones that come or go, and another storage class.

use super::*;

fn settled(seed: u64, zones: u32, replicas: u32) -> Run {
    let mut run = Run::new(seed, None);
    run.desired.zones = zones;
    run.desired.replicas = replicas;
    run.converge();
    run
}

/// Runs without faults until the operator rests, and returns the fewest ready pods and the most pods.
fn finish(run: &mut Run) -> std::ops::RangeInclusive<usize> {
    let mut fewest = usize::MAX;
    let mut most = 0;
    let mut quiet = 0;
    for _ in 0..CONVERGENCE_STEPS {
        quiet = if run.reconcile(0) { 0 } else { quiet + 1 };
        run.fake.tick();
        let pods = run.fake.observe().pods;
        fewest = fewest.min(pods.values().filter(|pod| pod.is_ready).count());
        most = most.max(pods.len());
        if quiet > 60 {
            break;
        }
    }
    run.converge();
    assert!(run.fake.violations.is_empty(), "{}", run.fake.log.join("\n"));
    fewest..=most
}

fn count(run: &Run, action: &str) -> usize {
    run.fake.log.iter().filter(|line| line.starts_with(action)).count()
}

#[test]
fn zones_come_and_go_with_one_node_more_and_none_less() {
    let mut run = settled(1, 0, 6);
    run.desired.zones = 3;
    assert_eq!(finish(&mut run), 6..=7);
    assert_eq!(run.fake.set_names(), ["main-a", "main-b", "main-c"]);
    run.desired.zones = 0;
    assert_eq!(finish(&mut run), 6..=7);
    assert_eq!(run.fake.set_names(), ["main-node"]);
    assert_eq!((run.fake.foundings(), count(&run, "act Evict")), (1, 0));
}

#[test]
fn another_storage_class_replaces_each_node_once_and_one_at_a_time() {
    for zones in [0, 3] {
        let mut run = settled(1, zones, 4);
        run.desired.class = Some("fast".to_owned());
        assert_eq!(finish(&mut run), 3..=4);
        assert_eq!(count(&run, "act DeleteClaim"), 4);
        // The default class is not known, so the volumes stay.
        run.desired.class = None;
        assert_eq!(finish(&mut run), 4..=4);
    }
}

#[test]
#[ignore = "slow"]
fn nodes_are_replaced_under_faults() {
    for seed in seeds(12) {
        let mut run = settled(seed, 0, 3);
        if seed % 2 == 0 {
            run.desired.zones = 3;
        }
        if seed % 4 != 0 {
            run.desired.class = Some("fast".to_owned());
        }
        run.faults = true;
        run.run_with_faults();
        run.converge();
        finish(&mut run);
        assert_eq!(
            run.fake.set_names().len(),
            run.desired.zones.max(1) as usize,
            "SIM_SEED={seed}"
        );
    }
}
