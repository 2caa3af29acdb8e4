//! The pool of scanners in the simulation: storms of queries among the nodes' faults, and the count against a naive model.

use crds::cluster::scanners::{ScannerMode, Scanners};
use jiff::SignedDuration;
use vivace_operator::plan::scanners::{self, PoolStopReason};

use super::*;

const MAX: u32 = 8;
const QUIET: SignedDuration = SignedDuration::from_secs(60);

/// Each scanner has one core.
fn pool(min: u32, mode: ScannerMode) -> Option<Scanners> {
    let spec = format!("{{mode: {mode:?}, minReplicas: {min}, maxReplicas: {MAX}, scaleDown: {{stabilization: 60s}}}}");
    Some(crate::test_yaml::parse(&spec))
}

/// A settled cluster of four nodes with a pool.
fn settled(min: u32) -> Run {
    let mut run = Run::new(1, None);
    (run.desired.replicas, run.desired.scanners) = (4, pool(min, ScannerMode::Operator));
    run.fake.formats = 5;
    run.converge();
    assert_eq!(run.fake.pool.replicas(), Some(min));
    run
}

fn reconcile_for(run: &mut Run, ticks: u32) {
    for _ in 0..ticks {
        run.fake.tick();
        run.reconcile(0);
    }
}

/// The nodes begin with the level of 0.6, and learn the next one at a random step.
fn storms_among_faults(seed: u64, bug: Option<SeededBug>) -> FakeCluster {
    let (mut run, mut rng) = (Run::new(seed, bug), Rng::new(!seed));
    (run.fake.formats, run.desired.scanners) = (4, pool(0, ScannerMode::Operator));
    for _ in 0..FAULT_STEPS {
        match rng.below(60) {
            0..6 => run.fake.pool.cores_wanted = rng.below(30) as f64 / 10.0,
            6 => run.fake.formats = 5,
            7 => run.desired.scanners = None,
            8 => run.desired.scanners = pool(0, ScannerMode::External),
            9 | 10 => run.desired.scanners = pool(rng.below(3) as u32, ScannerMode::Operator),
            _ => run.step(),
        }
        assert!(run.fake.pool.replicas() <= Some(MAX), "SIM_SEED={seed}");
    }
    (run.fake.formats, run.fake.pool.cores_wanted) = (5, 0.0);
    run.desired.scanners = pool(1, ScannerMode::Operator);
    if run.fake.violations.is_empty() {
        run.converge();
        assert_eq!(run.fake.pool.replicas(), Some(1), "SIM_SEED={seed}");
    }
    run.fake
}

#[test]
fn storms_among_faults_keep_the_invariants_and_end_at_the_minimum() {
    for seed in seeds(6) {
        let fake = storms_among_faults(seed, None);
        assert!(fake.violations.is_empty(), "SIM_SEED={seed}: {}", fake.log.join("\n"));
    }
}

#[test]
fn scanners_that_start_before_finalization_are_found() {
    let is_found = |seed| {
        let fake = storms_among_faults(seed, Some(SeededBug::FinalizedAtOnce));
        fake.violations.contains(&Violation::ScannersTooEarly)
    };
    assert!((1..20).any(is_found));
}

#[test]
fn the_count_is_the_highest_need_within_the_quiet_time() {
    for seed in seeds(6) {
        let (min, mut rng) = (seed as u32 % 3, Rng::new(seed));
        let mut run = settled(min);
        let mut needs = vec![(run.fake.now - QUIET, min)];
        for _ in 0..200 {
            run.fake.tick();
            if rng.one_in(5) {
                run.fake.pool.cores_wanted = (rng.below(2) * rng.below(25)) as f64 / 8.0;
            }
            run.reconcile(0);
            let (now, cores) = (run.fake.now, 4.0 * run.fake.pool.cores_wanted);
            needs.push((now, (cores.ceil() as u32).clamp(min, MAX)));
            // A need lasts until the next one is seen.
            let first = needs
                .iter()
                .rposition(|(at, _)| now.duration_since(*at) >= QUIET)
                .unwrap();
            let highest = needs[first..].iter().map(|(_, need)| *need).max();
            assert_eq!(run.fake.pool.replicas(), highest, "SIM_SEED={seed}: {needs:?}");
        }
    }
}

#[test]
fn no_scanner_is_removed_while_no_node_reports() {
    let mut run = settled(0);
    run.fake.pool.cores_wanted = 0.5;
    reconcile_for(&mut run, 1);
    for pod in run.fake.pod_names() {
        run.fake.partition(&pod, 30);
    }
    run.fake.pool.cores_wanted = 0.0;
    reconcile_for(&mut run, 29);
    assert_eq!(run.fake.pool.replicas(), Some(2));
    reconcile_for(&mut run, 20);
    assert_eq!(run.fake.pool.replicas(), Some(0));
}

#[test]
fn hibernation_removes_the_pool_until_the_cluster_wakes() {
    let mut run = settled(2);
    for (is_hibernated, replicas) in [(true, None), (false, Some(2))] {
        run.desired.is_hibernated = is_hibernated;
        reconcile_for(&mut run, 20);
        assert_eq!(run.fake.pool.replicas(), replicas);
    }
}

#[test]
fn scanners_get_a_new_version_after_the_last_node() {
    let run = settled(1);
    let (mut cluster, mut observed) = (run.desired.cluster(), run.fake.observe());
    let former = std::mem::replace(&mut cluster.version, "0.8.0".to_owned());
    let version = |observed: &ObservedCluster| {
        let inputs = scanners::decide(&cluster, observed).unwrap().inputs;
        inputs.map(|inputs| inputs.release.version)
    };
    observed
        .pods
        .values_mut()
        .for_each(|pod| pod.version = Some(former.clone()));
    for pod in run.fake.pod_names() {
        assert_eq!(version(&observed), Ok(former.clone()));
        // A pool that is added meanwhile has no version to keep.
        let mut without_pool = observed.clone();
        without_pool.scanners.deployment = None;
        assert_eq!(version(&without_pool), Err(PoolStopReason::MixedVersions));
        observed.pods.get_mut(&pod).unwrap().version = Some(cluster.version.clone());
    }
    assert_eq!(version(&observed), Ok(cluster.version.clone()));
}
