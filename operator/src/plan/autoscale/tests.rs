//! Tests of the autoscaler's node count under a load that changes over time.

use crds::TracingCluster;

use super::*;
use crate::admin::{Signals, standalone_like};
use crate::cluster::{Environment, Lookups};
use crate::observe::state::SavedState;
use crate::validate::validate;

fn cluster() -> Cluster {
    let text = "{apiVersion: x, kind: y, metadata: {name: main, namespace: tracing}, spec: {autoscaling: {mode: Operator, \
                minReplicas: 3, maxReplicas: 9, targets: {ingestBytesPerSecond: 1000}}, storage: {type: S3, s3: {bucket: traces}, \
                credentials: {mode: NodeIdentity}}}}";
    let resource: TracingCluster = serde_saphyr::from_str(text).unwrap();
    let environment = Environment {
        version: "0.1.0".to_owned(),
        node_image: "vivace:0.1.0".to_owned(),
        namespace: "operators".to_owned(),
        assigns_ids: false,
        architecture: None,
    };
    validate(&resource, &Lookups::default(), &environment).unwrap()
}

/// A cluster that scales to the recommended node count immediately.
struct Scenario {
    cluster: Cluster,
    scaling: Option<AutoscalingStatus>,
    now: Timestamp,
    changes: Vec<i32>,
}

impl Scenario {
    fn new() -> Self {
        Self {
            cluster: cluster(),
            scaling: None,
            now: "2026-11-22T00:00:00Z".parse().unwrap(),
            changes: Vec::new(),
        }
    }

    /// Applies `load` bytes per second over all nodes for `minutes`, with a decision every 15 seconds.
    fn run(&mut self, load: impl Fn(u32) -> u64, minutes: u32) {
        for step in 0..minutes * 4 {
            self.now += SignedDuration::from_secs(15);
            let nodes = self.scaling.as_ref().map_or(3, |scaling| scaling.desired_replicas);
            let observed = self.observed(u32::try_from(nodes).unwrap(), load(step), 0);
            let recommendation = decide(&self.cluster, &observed).unwrap();
            if recommendation.desired_replicas != nodes {
                self.changes.push(recommendation.desired_replicas);
            }
            self.scaling = Some(recommendation);
        }
    }

    fn observed(&self, nodes: u32, load: u64, refused: u64) -> Observed {
        let status = |index: u32| {
            let signals = Signals {
                ingest_bytes_per_second: load / u64::from(nodes),
                rejected_spans_per_second: refused,
                ..Signals::default()
            };
            (format!("main-node-{index}"), standalone_like(signals))
        };
        Observed {
            now: self.now,
            saved: SavedState {
                groups: [("node".to_owned(), nodes)].into(),
                autoscaling: self.scaling.clone(),
                ..SavedState::default()
            },
            nodes: (0..nodes).map(status).collect(),
            ..Observed::default()
        }
    }
}

#[test]
fn the_autoscaler_follows_the_load_up_and_later_down() {
    let mut scenario = Scenario::new();
    scenario.run(|_| 3_000, 10);
    assert_eq!(scenario.changes, [] as [i32; 0]);
    scenario.run(|_| 6_000, 15);
    assert_eq!(scenario.changes, [6]);
    scenario.run(|_| 3_000, 29);
    assert_eq!(scenario.changes, [6], "no scale-down before the window ends");
    scenario.run(|_| 3_000, 120);
    // Scale-down goes one node at a time, and only while the remaining nodes stay below 80 % of the target.
    assert_eq!(scenario.changes, [6, 5, 4]);
    let scaling = scenario.scaling.clone().unwrap();
    scenario.run(|_| 3_000, 30);
    assert_eq!(scenario.scaling.unwrap(), scaling, "a settled status does not change");
}

#[test]
fn an_oscillating_load_does_not_cause_flapping() {
    let mut scenario = Scenario::new();
    scenario.run(|step| if step % 40 < 20 { 6_000 } else { 2_000 }, 240);
    assert_eq!(
        scenario.changes,
        [6],
        "one scale-up, and no scale-down while peaks recur within the window"
    );
    scenario.changes.clear();
    // Spikes shorter than the scale-up stabilization window cause no scaling.
    let mut scenario = Scenario::new();
    scenario.run(|step| if step % 8 == 0 { 9_000 } else { 3_000 }, 60);
    assert_eq!(scenario.changes, [] as [i32; 0]);
}

#[test]
fn refused_spans_count_at_once_and_bounds_hold() {
    let scenario = Scenario::new();
    let recommendation = decide(&scenario.cluster, &scenario.observed(3, 100, 1)).unwrap();
    assert_eq!(recommendation.desired_replicas, 4);
    let mut scenario = Scenario::new();
    scenario.run(|_| 1_000_000, 60);
    assert_eq!(scenario.changes, [6, 9]);
}

#[test]
fn nothing_is_decided_without_fresh_signals() {
    let scenario = Scenario::new();
    let mut observed = scenario.observed(5, 100_000, 9);
    observed.saved.groups = [("node".to_owned(), 3)].into();
    for node in observed.nodes.values_mut() {
        node.signals = node.signals.map(|signals| Signals {
            age_seconds: 46,
            ..signals
        });
    }
    let recommendation = decide(&scenario.cluster, &observed).unwrap();
    assert_eq!(recommendation.desired_replicas, 3);
}

#[test]
fn small_load_changes_do_not_change_the_status() {
    let mut before = None;
    let mut reported = Vec::new();
    for load in [99, 101, 96, 104, 140, 170, 160, 151, 149, 40] {
        let current = damped_load(load, 1_000, before.as_ref());
        reported.push(current);
        before = Some(SignalStatus {
            name: "ingest".to_owned(),
            current: number(current),
            target: 1_000,
        });
    }
    assert_eq!(reported, [0, 0, 0, 0, 0, 100, 100, 100, 100, 0]);
}
