//! Tests of the autoscaler's node count under a load that changes over time.

use crds::TracingCluster;
use crds::cluster::scanners::Scanners;
use crds::cluster::status::SignalStatus;
use jiff::Timestamp;

use super::load::damped_load;
use super::*;
use crate::admin::{
    Member, NodeStatus, RaftId, RingView, Shards, Signals, StorageProblem, StorageView, standalone_like,
};
use crate::cluster::{Cluster, Environment, Lookups};
use crate::observe::state::{ObservedCluster, ObservedSet, SavedState};
use crate::plan::Hashes;
use crate::validate::validate;

fn decide(cluster: &Cluster, observed: &ObservedCluster) -> Option<ScalingDecision> {
    ClusterView::new(cluster, observed, &Hashes::new()).scaling
}

fn cluster() -> Cluster {
    cluster_with(None)
}

fn cluster_with(scanners: Option<Box<Scanners>>) -> Cluster {
    let text = "{apiVersion: x, kind: y, metadata: {name: main, namespace: tracing}, spec: {autoscaling: {mode: Operator, \
                minReplicas: 3, maxReplicas: 9, targets: {ingestBytesPerSecond: '1000'}}, storage: {type: S3, s3: {bucket: traces}, \
                credentials: {mode: NodeIdentity}}}}";
    let mut resource: TracingCluster = crate::test_yaml::parse(text);
    resource.spec.scanners = scanners;
    let environment = Environment {
        version: "0.6.0".to_owned(),
        node_image: "vivace:0.6.0".to_owned(),
        namespace: "operators".to_owned(),
        assigns_ids: false,
        architecture: None,
        ..Environment::default()
    };
    validate(&resource, &Lookups::default(), &environment).unwrap()
}

/// A cluster that gets the recommended pods immediately.
struct Scenario {
    cluster: Cluster,
    pods: u32,
    /// Further pods are refused.
    quota: u32,
    /// Changes what the operator observes.
    fault: fn(&mut ObservedCluster),
    scaling: Option<AutoscalingStatus>,
    limit: Option<&'static str>,
    now: Timestamp,
    changes: Vec<i32>,
    /// The reason of the last change.
    why: String,
}

impl Scenario {
    fn new() -> Self {
        Self {
            cluster: cluster(),
            pods: 3,
            quota: u32::MAX,
            fault: |_| {},
            scaling: None,
            limit: None,
            now: "2026-11-22T00:00:00Z".parse().unwrap(),
            changes: Vec::new(),
            why: String::new(),
        }
    }

    /// Applies `load` bytes per second over all nodes for `minutes`, with a decision every 15 seconds.
    fn run(&mut self, load: impl Fn(u32) -> u64, minutes: u32) {
        for step in 0..minutes * 4 {
            self.now += SignedDuration::from_secs(15);
            let ScalingDecision { status, limit } = decide(&self.cluster, &self.observed(load(step), 0)).unwrap();
            let pods = u32::try_from(status.desired_replicas).unwrap();
            if pods != self.pods {
                self.changes.push(status.desired_replicas);
                self.why = status.reason.clone().unwrap();
            }
            (self.pods, self.scaling, self.limit) = (pods, Some(status), limit);
        }
    }

    fn reason(&self) -> &str {
        self.scaling.as_ref().unwrap().reason.as_deref().unwrap()
    }

    fn observed(&self, load: u64, refused: u64) -> ObservedCluster {
        let nodes = self.pods.min(self.quota);
        let member = |index: u32| Member {
            raft_id: RaftId(index.into()),
            pod: format!("main-node-{index}"),
            reachable: true,
            ..Member::default()
        };
        let status = |member: Member| {
            let signals = Signals {
                ingest_bytes_per_second: load / u64::from(nodes),
                rejected_spans_per_second: refused,
                ..Signals::default()
            };
            let status = NodeStatus {
                raft_id: Some(member.raft_id),
                ..standalone_like(signals)
            };
            (member.pod, status)
        };
        let set = ObservedSet {
            uid: String::new(),
            created_at: None,
            replicas: self.pods,
            template_bytes: None,
            claim_template: None,
            version: None,
            image: None,
            is_terminating: false,
            refusal: Some("no room".to_owned()),
        };
        let mut observed = ObservedCluster {
            now: self.now,
            saved: SavedState {
                groups: [("node".to_owned(), self.pods)].into(),
                autoscaling: self.scaling.clone(),
                ..SavedState::default()
            },
            sets: [("main-node".to_owned(), set)].into(),
            nodes: (0..nodes).map(member).map(status).collect(),
            ..ObservedCluster::default()
        };
        observed.nodes.get_mut("main-node-0").unwrap().view = Some(RingView {
            leader: Some(RaftId(0)),
            has_quorum: true,
            format: admin_protocol::feature_level::NEWEST,
            members: (0..nodes).map(member).collect(),
            shards: Shards {
                total: 2,
                ..Shards::default()
            },
            ..RingView::default()
        });
        (self.fault)(&mut observed);
        observed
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
    // Scale-down goes one node at a time, back to the size before the peak.
    assert_eq!(scenario.changes, [6, 5, 4, 3]);
    let scaling = scenario.scaling.clone().unwrap();
    scenario.run(|_| 3_000, 30);
    assert_eq!(scenario.scaling.unwrap(), scaling, "a settled status does not change");
}

/// The nodes that four nodes need, each with these signals, a request of one CPU, 2 GiB and the default targets.
fn needed_by_four(signals: Signals) -> u64 {
    needed_by_four_at(5, cluster(), signals)
}

fn needed_by_four_at(feature_level: u32, cluster: Cluster, signals: Signals) -> u64 {
    let mut scenario = Scenario {
        cluster,
        pods: 4,
        ..Scenario::new()
    };
    scenario.cluster.spec.autoscaling.targets = None;
    let mut observed = scenario.observed(0, 0);
    observed
        .nodes
        .values_mut()
        .for_each(|node| node.signals = Some(signals));
    observed.saved.bootstrapped = true;
    let rings = observed.nodes.values_mut().filter_map(|node| node.view.as_mut());
    rings.for_each(|ring| ring.format = feature_level);
    let hashes = Hashes::new();
    Load::measure(&ClusterView::new(&scenario.cluster, &observed, &hashes), 4).needed_nodes()
}

#[test]
fn only_the_cpu_of_small_batches_is_expected_to_shrink_with_the_cluster() {
    for (what, foreground_cpu_millis, ingest_requests_per_second, needed) in [
        ("batches of 4 KB", 540, 1_000, 3),
        ("batches of 4 MB", 540, 1, 4),
        ("queries", 20, 1_000, 4),
        ("queries without spans", 540, 0, 4),
    ] {
        let signals = Signals {
            cpu_millis: 540,
            foreground_cpu_millis,
            ingest_bytes_per_second: 4_000_000 * u64::from(ingest_requests_per_second > 0),
            ingest_requests_per_second,
            ..Signals::default()
        };
        assert_eq!(needed_by_four(signals), needed, "{what}");
    }
}

#[test]
fn with_a_running_pool_only_the_load_of_spans_adds_nodes() {
    let receiving = Signals {
        ingest_bytes_per_second: 4_000_000,
        ingest_requests_per_second: 1,
        ..Signals::default()
    };
    let cpu = |foreground_cpu_millis, job_cpu_millis, base| Signals {
        cpu_millis: 1_300,
        foreground_cpu_millis,
        job_cpu_millis,
        ..base
    };
    let memory = |query_memory_bytes| Signals {
        memory_bytes: 1_800 << 20,
        query_memory_bytes,
        ..receiving
    };
    let queue = Signals {
        query_queue: 90,
        ..receiving
    };
    for (what, signals, adds_nodes) in [
        ("scans", cpu(100, 100, receiving), false),
        ("scans without spans", cpu(1_300, 0, Signals::default()), false),
        ("waiting queries", queue, false),
        ("the memory of queries", memory(900 << 20), false),
        ("receiving", cpu(1_300, 0, receiving), true),
        ("merges", cpu(400, 900, receiving), true),
        ("the memory of spans", memory(0), true),
    ] {
        let with_pool = |level| needed_by_four_at(level, cluster_with(Some(Box::default())), signals);
        assert_eq!(with_pool(5) > 4, adds_nodes, "{what}");
        assert!(
            with_pool(4) > 4 && needed_by_four(signals) > 4,
            "{what}, without a running pool"
        );
    }
}

#[test]
fn full_caches_neither_add_nor_keep_nodes() {
    for (cache_bytes, needed) in [(0, 5), (800 << 20, 3)] {
        let signals = Signals {
            memory_bytes: 1_800 << 20,
            cache_bytes,
            ..Signals::default()
        };
        assert_eq!(needed_by_four(signals), needed);
    }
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
    let recommendation = decide(&scenario.cluster, &scenario.observed(100, 1)).unwrap();
    assert_eq!(recommendation.status.desired_replicas, 4);
    let mut scenario = Scenario::new();
    scenario.run(|_| 1_000_000, 60);
    assert_eq!(scenario.changes, [6, 9]);
    assert_eq!(scenario.limit, Some("MaxReplicas"));
    assert_eq!(
        scenario.reason(),
        "the load needs 1000 nodes, and maxReplicas is 9: raise it"
    );
}

#[test]
fn missing_or_stale_signals_never_scale_down() {
    let faults: [fn(&mut ObservedCluster); 3] = [
        |observed| drop(observed.nodes.remove("main-node-5")),
        |observed| observed.nodes.clear(),
        |observed| {
            let signals = observed.nodes.values_mut().flat_map(|node| &mut node.signals);
            signals.for_each(|signals| signals.age_seconds = 46);
        },
    ];
    for fault in faults {
        let mut scenario = Scenario {
            pods: 6,
            ..Scenario::new()
        };
        scenario.run(|_| 0, 1);
        scenario.fault = fault;
        scenario.run(|_| 0, 120);
        assert_eq!(scenario.limit, Some("SignalsMissing"));
        // The time without signals is no part of the stabilization window.
        scenario.fault = |_| {};
        scenario.run(|_| 0, 29);
        assert_eq!(scenario.changes, [] as [i32; 0]);
        scenario.run(|_| 0, 2);
        assert_eq!(scenario.changes, [5]);
    }
}

#[test]
fn the_survivors_load_adds_nodes_and_removes_none() {
    let mut scenario = Scenario::new();
    scenario.fault = |observed| {
        let lost = observed.nodes.remove("main-node-1").unwrap().signals.unwrap();
        let survivors = observed.nodes.len() as u64;
        for node in observed.nodes.values_mut() {
            node.signals.as_mut().unwrap().ingest_bytes_per_second += lost.ingest_bytes_per_second / survivors;
            node.view.iter_mut().for_each(|view| view.members[1].reachable = false);
        }
    };
    scenario.run(|_| 2_000, 10);
    assert_eq!(scenario.changes, [] as [i32; 0]);
    scenario.run(|_| 3_000, 10);
    assert_eq!(scenario.why, "the load needs 3 nodes besides the 1 down");
    scenario.run(|_| 0, 120);
    assert_eq!(scenario.changes, [4]);
}

#[test]
fn the_autoscaler_begins_with_the_nodes_that_run() {
    let mut scenario = Scenario {
        pods: 7,
        ..Scenario::new()
    };
    scenario.cluster.spec.autoscaling.scale_down.enabled = false;
    scenario.run(|_| 0, 120);
    assert_eq!(scenario.changes, [] as [i32; 0]);
    assert_eq!(scenario.reason(), "the load is below target, and scaleDown is disabled");
    // A recommendation does not outlive its mode.
    scenario.cluster.spec.autoscaling.mode = AutoscalingMode::Disabled;
    let decision = crate::plan::decide(&scenario.cluster, &scenario.observed(0, 0), &Hashes::new());
    assert_eq!(decision.saved.autoscaling, None);
}

#[test]
fn pods_that_do_not_start_are_taken_back_when_the_load_has_gone() {
    let mut scenario = Scenario {
        quota: 4,
        ..Scenario::new()
    };
    scenario.cluster.spec.autoscaling.scale_down.enabled = false;
    scenario.run(|_| 9_000, 60);
    assert_eq!(
        (&scenario.changes[..], scenario.limit),
        (&[6][..], Some("PodsNotStarted"))
    );
    assert!(
        scenario.reason().contains("main-node-4: no room"),
        "{}",
        scenario.reason()
    );
    scenario.run(|_| 0, 2);
    assert_eq!((&scenario.changes[..], scenario.limit), (&[6, 4][..], None));
    let why = "2 pods that did not start are removed; main-node-4: no room";
    assert!(scenario.why.starts_with(why), "{}", scenario.why);
}

#[test]
fn a_pod_that_is_still_starting_is_not_taken_back() {
    let mut scenario = Scenario {
        quota: 3,
        ..Scenario::new()
    };
    scenario.run(|_| 3_400, 2);
    scenario.run(|_| 3_200, 2);
    assert_eq!(scenario.changes, [4]);
    scenario.run(|_| 3_200, 1);
    assert_eq!(scenario.changes, [4, 3]);
}

#[test]
fn no_node_is_added_while_the_bucket_is_unusable() {
    let mut scenario = Scenario::new();
    scenario.fault = |observed| {
        observed.nodes.get_mut("main-node-1").unwrap().storage = StorageView::Unusable {
            problem: StorageProblem::Unreachable,
            message: String::new(),
        };
    };
    scenario.run(|_| 9_000, 30);
    let shedding = decide(&scenario.cluster, &scenario.observed(9_000, 5)).unwrap();
    assert_eq!(
        (shedding.status.desired_replicas, shedding.limit),
        (3, Some("StorageUnusable"))
    );
    // The bucket answers again, though it has lost objects.
    scenario.fault = |observed| {
        observed.nodes.get_mut("main-node-1").unwrap().storage = StorageView::Unusable {
            problem: StorageProblem::ObjectsMissing,
            message: String::new(),
        };
    };
    scenario.run(|_| 9_000, 2);
    assert_eq!(scenario.changes, [6]);
}

#[test]
fn nodes_beyond_a_fixed_number_of_shards_are_reported() {
    let mut scenario = Scenario::new();
    scenario.run(|_| 3_000, 1);
    assert_eq!((scenario.reason(), scenario.limit), ("the load is on target", None));
    scenario.cluster.settings.shards.follow_nodes = false;
    scenario.run(|_| 3_000, 1);
    assert_eq!(scenario.limit, Some("TooFewShards"));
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
            current: i64::try_from(current).unwrap(),
            target: 1_000,
        });
    }
    assert_eq!(reported, [0, 0, 0, 0, 0, 100, 100, 100, 100, 0]);
}
