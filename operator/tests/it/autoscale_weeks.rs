//! Runs the real planner against the fake cluster for simulated weeks, under load signals that follow real nodes'.
//!
//! The nodes' hours are compared with the fewest that would have met every target at each moment, with no time to start
//! or drain a node. The table of the manual's page on autoscaling is this test's output.

mod calibration;
mod week;

use std::collections::BTreeMap;

use crds::TracingCluster;
use jiff::SignedDuration;
use vivace_operator::admin::Signals;
use vivace_operator::cluster::{Cluster, Lookups};
use vivace_operator::names;
use vivace_operator::observe::state::ObservedCluster;
use vivace_operator::plan::{Decision, applied_pods, decide};
use vivace_operator::validate::validate;

use crate::fake_cluster::{FakeCluster, Violation};
use crate::objects::environment;
use crate::sim::Rng;
use calibration::{Calibration, Usage};
use week::Demand;

const WEEKS: u32 = 2;
/// Twice the operator's interval, which halves the test's time.
const STEP: SignedDuration = SignedDuration::from_secs(30);
const STEPS_PER_HOUR: u32 = 120;
const MEMORY_BYTES: f64 = (512 << 20) as f64;
/// The bounds of all caches at that memory.
const CACHE_BYTES: f64 = (165 << 20) as f64;
/// The default targets, as shares.
const CPU_TARGET: f64 = 0.65;
const MEMORY_TARGET: f64 = 0.75;
const DISK_TARGET: f64 = 0.7;
/// The share of each node's log that an hour of the peak's spans takes, on the nodes that the peak needs.
const LOG_PER_HOUR: f64 = 0.85;

/// A cluster and its senders.
struct Model {
    calibration: Calibration,
    copies: u32,
    sender: &'static str,
    peak_nodes: u32,
    cpu_request_millis: f64,
}

impl Model {
    /// The CPU request is such that a working day's peak needs two thirds of the largest cluster.
    fn new(copies: u32, sender: &'static str) -> Self {
        let calibration = Calibration::of(copies);
        let peak_nodes = calibration.nodes_max() * 2 / 3;
        let peak = calibration.usage(peak_nodes, sender, 1.0);
        Self {
            cpu_request_millis: (1.05 * peak.cpu_millis / f64::from(peak_nodes) / CPU_TARGET).ceil(),
            calibration,
            copies,
            sender,
            peak_nodes,
        }
    }

    fn cluster(&self) -> Cluster {
        let text = format!(
            "{{apiVersion: x, kind: y, metadata: {{name: main, namespace: tracing}}, spec: {{size: {size}, \
             resources: {{requests: {{cpu: {cpu}m, memory: 512Mi}}, limits: {{memory: 512Mi}}}}, \
             autoscaling: {{mode: Operator, minReplicas: {min}, maxReplicas: {max}}}, \
             storage: {{type: S3, s3: {{bucket: traces}}, credentials: {{mode: NodeIdentity}}}}}}}}",
            size = if self.copies == 1 { "demo" } else { "small" },
            cpu = self.cpu_request_millis,
            min = self.copies,
            max = self.calibration.nodes_max(),
        );
        let resource: TracingCluster = crate::test_yaml::parse(&text);
        validate(&resource, &Lookups::default(), &environment()).unwrap()
    }

    fn usage(&self, nodes: u32, demand: &Demand) -> Usage {
        let of = |load, level| self.calibration.usage(nodes, load, level);
        let accepted = of(self.sender, demand.spans);
        // A refused request is taken to cost as much as an accepted one.
        let received = of(self.sender, demand.spans + demand.refused_spans);
        Usage {
            ingest_bytes: accepted.ingest_bytes,
            requests: accepted.requests,
            ..received.plus(demand.queries, of("queries", 0.0), of("queries", 1.0))
        }
    }

    fn log_share(&self, nodes: u32, demand: &Demand) -> f64 {
        demand.backlog_hours * LOG_PER_HOUR * f64::from(self.peak_nodes) / f64::from(nodes)
    }

    /// The highest ratio of a signal to its target.
    fn pressure(&self, nodes: u32, demand: &Demand) -> f64 {
        let usage = self.usage(nodes, demand);
        let cpu = usage.cpu_millis / f64::from(nodes) / self.cpu_request_millis / CPU_TARGET;
        let memory = usage.memory_bytes / f64::from(nodes) / MEMORY_BYTES / MEMORY_TARGET;
        cpu.max(memory).max(self.log_share(nodes, demand) / DISK_TARGET)
    }

    fn fewest_nodes(&self, demand: &Demand, down: u32) -> u32 {
        let max = self.calibration.nodes_max();
        (self.copies..max)
            .find(|nodes| self.pressure(nodes - down, demand) <= 1.0)
            .unwrap_or(max)
    }

    /// Gives each node that answers its share of the load, with noise of up to 10 % on its CPU.
    fn report(&self, observed: &mut ObservedCluster, demand: &Demand, rng: &mut Rng) {
        let nodes = u32::try_from(observed.nodes.len()).unwrap().max(1);
        let usage = self.usage(nodes, demand);
        let share = |sum: f64| sum / f64::from(nodes);
        let cache_bytes = demand.caches * CACHE_BYTES;
        let is_saturated = share(usage.cpu_millis) > 1.5 * self.cpu_request_millis;
        for node in observed.nodes.values_mut() {
            let noise = 0.9 + rng.below(201) as f64 / 1_000.0;
            node.signals = Some(Signals {
                ingest_bytes_per_second: share(usage.ingest_bytes) as u64,
                ingest_requests_per_second: share(usage.requests).ceil() as u64,
                rejected_spans_per_second: is_saturated.into(),
                cpu_millis: (share(usage.cpu_millis) * noise).round() as u64,
                foreground_cpu_millis: (share(usage.foreground_cpu_millis) * noise).round() as u64,
                memory_bytes: (share(usage.memory_bytes) + cache_bytes) as u64,
                cache_bytes: cache_bytes as u64,
                wal_percent: (self.log_share(nodes, demand) * 100.0).min(100.0) as u64,
                ..Signals::default()
            });
        }
    }
}

/// Applies the StatefulSets, and then the planner's decision.
fn reconcile(fake: &mut FakeCluster, cluster: &Cluster, observed: &ObservedCluster, template: &str) {
    let began = fake.clone_without_log();
    let mut hashes = BTreeMap::new();
    for group in &cluster.groups {
        hashes.insert(group.name.clone(), template.to_owned());
        if let Some(pods) = observed.saved.groups.get(&group.name) {
            let set = names::set(&cluster.name, &group.name);
            let replicas = applied_pods(cluster, *pods, observed.sets.get(&set).map(|set| set.replicas));
            fake.apply_set(&set, replicas, template, cluster.volume_bytes);
        }
    }
    let Decision { saved, action, .. } = decide(cluster, observed, &hashes);
    fake.saved = saved;
    if let Some(action) = action {
        fake.perform(&action, &began);
    }
}

#[derive(Debug, Default)]
struct Outcome {
    steps: u32,
    pod_steps: u32,
    fewest_steps: u32,
    /// Steps with a signal more than 10 % above its target.
    overloaded_steps: u32,
    changes: u32,
    /// Scale-ups within an hour of a scale-down, without a jump of the load.
    flaps: u32,
    /// For each day, the fewest pods that ran less the fewest that were needed.
    surplus_at_low: Vec<u32>,
}

fn simulate(model: &Model) -> Outcome {
    let cluster = model.cluster();
    let mut fake = FakeCluster::new(model.copies);
    let mut rng = Rng::new(1);
    let mut outcome = Outcome::default();
    let mut desired = None;
    let mut last_scale_down = None;
    for day in 0..7 * WEEKS {
        let mut pods_min = u32::MAX;
        let mut fewest_min = u32::MAX;
        for step in day * 24 * STEPS_PER_HOUR..(day + 1) * 24 * STEPS_PER_HOUR {
            let demand = week::demand(f64::from(step) / f64::from(STEPS_PER_HOUR));
            let next = fake.now + STEP;
            fake.is_bucket_unavailable = demand.is_bucket_down;
            // A single copy outlives no outage.
            let down = u32::from(demand.is_node_down && model.copies > 1);
            if down > 0 {
                fake.partition("main-node-1", 2);
            }
            fake.tick();
            fake.now = next;
            let mut observed = fake.observe();
            model.report(&mut observed, &demand, &mut rng);
            reconcile(&mut fake, &cluster, &observed, &format!("v{}", demand.revision));

            let wanted = fake.saved.autoscaling.as_ref().map(|status| status.desired_replicas);
            let before = std::mem::replace(&mut desired, wanted);
            if before.is_some() && before != wanted {
                let follows_scale_down = last_scale_down.is_some_and(|last| step < last + STEPS_PER_HOUR);
                outcome.changes += 1;
                outcome.flaps += u32::from(wanted > before && follows_scale_down && !demand.is_surge);
                last_scale_down = (wanted < before).then_some(step);
            }
            let pods = u32::try_from(observed.pods.len()).unwrap().max(model.copies);
            let fewest = model.fewest_nodes(&demand, down);
            outcome.steps += 1;
            outcome.pod_steps += pods;
            outcome.fewest_steps += fewest;
            outcome.overloaded_steps += u32::from(model.pressure(pods - down, &demand) > 1.1);
            pods_min = pods_min.min(pods);
            fewest_min = fewest_min.min(fewest);
        }
        outcome.surplus_at_low.push(pods_min.saturating_sub(fewest_min));
    }
    if model.copies == 1 {
        // No restart keeps a majority of one.
        fake.violations.remove(&Violation::MajorityLost);
    }
    assert!(fake.violations.is_empty(), "{:?}", fake.violations);
    let last_template = format!("v{WEEKS}");
    assert!(
        fake.observe()
            .pods
            .values()
            .all(|pod| pod.hash.as_ref() == Some(&last_template))
    );
    outcome
}

fn check(copies: u32, sender: &'static str) {
    let outcome = simulate(&Model::new(copies, sender));
    let ratio = f64::from(outcome.pod_steps) / f64::from(outcome.fewest_steps);
    let overloaded = f64::from(outcome.overloaded_steps) / f64::from(outcome.steps);
    println!(
        "copies {copies}, {sender}: {ratio:.2} of the fewest node-hours, {:.1} changes a day, {:.1} % of the time over a target",
        f64::from(outcome.changes) / f64::from(7 * WEEKS),
        overloaded * 100.0
    );
    assert!(ratio <= 1.3 && overloaded <= 0.03, "{outcome:?}");
    assert_eq!(outcome.flaps, 0, "{outcome:?}");
    assert!(
        outcome.surplus_at_low.iter().all(|surplus| *surplus == 0),
        "{outcome:?}"
    );
}

#[test]
#[ignore = "slow"]
fn one_copy_follows_small_batches() {
    check(1, "sdk");
}

#[test]
#[ignore = "slow"]
fn one_copy_follows_full_batches() {
    check(1, "collector");
}

#[test]
#[ignore = "slow"]
fn three_copies_follow_small_batches() {
    check(3, "sdk");
}

#[test]
#[ignore = "slow"]
fn three_copies_follow_full_batches() {
    check(3, "collector");
}
