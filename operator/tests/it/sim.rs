//! Deterministic simulation of the plan against a fake cluster with fault injection.
//!
//! One seed is one run: two operators reconcile in turn with Kubernetes, the nodes and faults; they are killed between
//! any two writes, read stale state, and lose their connection to each other. After the faults stop, the cluster must
//! converge to the spec and then get no more writes.
//!
//! `SIM_SEED=n` runs one seed and prints its log; `SIM_SEEDS=n` runs that many seeds. [`SeededBug`] lists deliberate
//! bugs; the simulation must find each, which proves that the invariant it breaks is checked.

mod edits;
mod field_edits;
mod moves;
mod recovery;
mod replacements;
mod scanners;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crds::TracingCluster;
use crds::cluster::scanners::Scanners;
use crds::cluster::status::{Operation, OperationKind};
use crds::cluster::storage::Recovery;
use vivace_operator::admin::MemberState;
use vivace_operator::cluster::{Cluster, Lookups};
use vivace_operator::names;
use vivace_operator::objects::ClaimTemplate;
use vivace_operator::observe::state::{ObservedCluster, SavedState};
use vivace_operator::plan::{Decision, PlannedAction, applied_pods, approved_rebuild, decide};
use vivace_operator::validate::validate;

use crate::fake_cluster::{FakeCluster, Violation};
use crate::objects::environment;

/// A deliberate bug that the invariant checks must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SeededBug {
    /// The operation lock is ignored.
    NoLock,
    /// A StatefulSet's replica count is taken from the observed pods.
    SizeFromPods,
    /// The saved state is written without a version check.
    NoVersionCheck,
    /// A leaving node counts as drained at once.
    DrainedAtOnce,
    /// A disk is identified by its pod's name instead of its incarnation.
    DiskByName,
    /// An unavailable volume counts as lost for long enough at once.
    LostAtOnce,
    /// Every node counts as healthy, and every shard as fully replicated.
    AllHealthy,
    /// The newest feature level counts as enabled.
    FinalizedAtOnce,
}

/// A seeded pseudo-random generator.
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        for _ in 0..8 {
            rng.below(2);
        }
        rng
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }

    fn one_in(&mut self, bound: u64) -> bool {
        self.below(bound) == 0
    }
}

/// The current desired state.
#[derive(Debug, Clone, PartialEq)]
struct DesiredState {
    replicas: u32,
    zones: u32,
    template: String,
    volume: String,
    class: Option<String>,
    /// The groups in the status, which may have left the spec.
    saved_groups: BTreeMap<String, u32>,
    /// The user's annotations on the resource.
    annotations: BTreeMap<String, String>,
    is_hibernated: bool,
    recovery: Recovery,
    scanners: Option<Scanners>,
}

impl DesiredState {
    fn cluster(&self) -> Cluster {
        let zones = ["a", "b", "c"][..self.zones as usize].join(", ");
        let text = format!(
            "{{apiVersion: x, kind: y, metadata: {{name: main, namespace: tracing}}, spec: {{replicas: {}, \
             topology: {{zones: [{zones}]}}, persistence: {{size: {}, autoReplaceAfter: 1m}}, upgrade: {{minReadySeconds: 10, \
             progressDeadline: 10m}}, storage: {{type: S3, s3: {{bucket: traces}}, credentials: {{mode: NodeIdentity}}}}}}}}",
            self.replicas, self.volume
        );
        let mut cluster: TracingCluster = crate::test_yaml::parse(&text);
        cluster.metadata.annotations = Some(self.annotations.clone());
        cluster.spec.hibernated = self.is_hibernated;
        cluster.spec.scanners = self.scanners.clone().map(Box::new);
        cluster.spec.storage.recovery = self.recovery;
        cluster.spec.persistence.storage_class_name.clone_from(&self.class);
        let saved = SavedState {
            groups: self.saved_groups.clone(),
            ..SavedState::default()
        };
        saved.write(cluster.status.insert(Default::default()));
        validate(&cluster, &Lookups::default(), &environment()).unwrap()
    }

    fn hashes(&self, cluster: &Cluster) -> BTreeMap<String, String> {
        cluster
            .groups
            .iter()
            .map(|group| (group.name.clone(), self.template.clone()))
            .collect()
    }
}

/// One operator process, with its cached observation.
#[derive(Default)]
struct Operator {
    /// A stale observation that the operator may still act on.
    cached: Option<(u64, ObservedCluster, FakeCluster)>,
}

struct Run {
    /// The validated spec; rebuilt when the spec changes.
    cluster: Option<(DesiredState, Rc<Cluster>)>,
    fake: FakeCluster,
    desired: DesiredState,
    rng: Rng,
    bug: Option<SeededBug>,
    operators: [Operator; 2],
    faults: bool,
    /// The violation to look for; with `None`, any violation ends the run.
    expected_violation: Option<Violation>,
    /// The user's latest annotations.
    written: BTreeMap<String, String>,
}

/// The number of steps with faults, and the maximum number of steps to converge afterwards.
const FAULT_STEPS: u32 = 220;
const CONVERGENCE_STEPS: u32 = 900;
/// Steps that the simulated user waits before following the operator's advice.
const USER_WAIT_STEPS: u32 = 30;

impl Run {
    fn new(seed: u64, bug: Option<SeededBug>) -> Self {
        let mut rng = Rng::new(seed);
        let zones = if rng.one_in(2) { 3 } else { 0 };
        let desired = DesiredState {
            replicas: 3 + u32::try_from(rng.below(4)).unwrap(),
            zones,
            template: "v1".to_owned(),
            volume: "20Gi".to_owned(),
            class: None,
            saved_groups: BTreeMap::new(),
            annotations: BTreeMap::new(),
            is_hibernated: false,
            recovery: Recovery::Manual,
            scanners: None,
        };
        Self {
            cluster: None,
            fake: FakeCluster::new(3),
            desired,
            rng,
            bug,
            operators: Default::default(),
            faults: true,
            expected_violation: None,
            written: BTreeMap::new(),
        }
    }

    fn cluster(&mut self) -> Rc<Cluster> {
        self.desired.saved_groups.clone_from(&self.fake.saved.groups);
        match &self.cluster {
            Some((desired, cluster)) if *desired == self.desired => cluster.clone(),
            _ => {
                let cluster = Rc::new(self.desired.cluster());
                self.cluster = Some((self.desired.clone(), cluster.clone()));
                cluster
            }
        }
    }

    /// An operator's observation: current, or stale for a while.
    fn observe(&mut self, operator: usize) -> (u64, ObservedCluster, FakeCluster) {
        if let Some((version, observed, began)) = self.operators[operator].cached.clone()
            && self.faults
            && self.rng.one_in(3)
        {
            return (version, observed, began);
        }
        let mut observed = self.fake.observe();
        let mut began = self.fake.clone_without_log();
        if self.faults && self.rng.one_in(4) {
            // Some lists are older than others.
            if let Some((_, old, earlier)) = &self.operators[operator].cached {
                match self.rng.below(4) {
                    0 => observed.pods.clone_from(&old.pods),
                    1 => observed.claims.clone_from(&old.claims),
                    2 => {
                        observed.nodes.clone_from(&old.nodes);
                        began.forget_unready_members_since(earlier);
                    }
                    _ => observed.sets.clone_from(&old.sets),
                }
            }
        }
        if self.faults && self.rng.one_in(5) {
            // Some nodes do not answer in time.
            let names: Vec<String> = observed.nodes.keys().cloned().collect();
            for name in names {
                if self.rng.one_in(3) {
                    observed.nodes.remove(&name);
                }
            }
        }
        let observation = (self.fake.version, observed, began);
        self.operators[operator].cached = Some(observation.clone());
        observation
    }

    fn with_seeded_bug(&self, mut observed: ObservedCluster) -> ObservedCluster {
        match self.bug {
            Some(SeededBug::NoLock) => observed.saved.operation = Default::default(),
            Some(SeededBug::DrainedAtOnce) => {
                for view in observed.nodes.values_mut().filter_map(|node| node.view.as_mut()) {
                    for member in view
                        .members
                        .iter_mut()
                        .filter(|member| member.state == MemberState::Leaving)
                    {
                        member.shards = 0;
                        member.wal_bytes = Some(0);
                        member.role = vivace_operator::admin::Role::Learner;
                    }
                }
            }
            Some(SeededBug::DiskByName) => {
                let views = observed.nodes.values().filter_map(|node| node.view.as_ref());
                let mut by_pod: BTreeMap<String, String> = BTreeMap::new();
                for member in views.flat_map(|view| &view.members) {
                    let (pod, incarnation) = (member.pod.clone(), member.incarnation.clone());
                    by_pod.entry(pod).or_insert(incarnation);
                }
                for (pod, node) in &mut observed.nodes {
                    if let Some(incarnation) = by_pod.get(pod) {
                        node.incarnation.clone_from(incarnation);
                    }
                }
            }
            Some(SeededBug::LostAtOnce) => {
                let long_ago = observed.now - jiff::SignedDuration::from_hours(1);
                let lost = observed.pods.iter().filter(|(_, pod)| pod.is_volume_lost);
                observed.saved.lost_since = lost.map(|(name, _)| (name.clone(), long_ago)).collect();
            }
            Some(SeededBug::AllHealthy) => {
                for pod in observed.pods.values_mut() {
                    pod.is_ready = true;
                }
                let views = observed.nodes.values().filter_map(|node| node.view.clone());
                let members = views
                    .max_by_key(|view| view.term)
                    .map(|view| view.members)
                    .unwrap_or_default();
                if let Some(node) = observed.nodes.values().next().cloned() {
                    for member in members.iter().filter(|member| observed.pods.contains_key(&member.pod)) {
                        let mut absent = node.clone();
                        (absent.raft_id, absent.view) = (Some(member.raft_id), None);
                        absent.incarnation.clone_from(&member.incarnation);
                        observed.nodes.entry(member.pod.clone()).or_insert(absent);
                    }
                }
                for node in observed.nodes.values_mut() {
                    let Some(view) = &mut node.view else { continue };
                    view.shards.healthy = view.shards.total;
                    (
                        view.shards.under_replicated,
                        view.shards.unavailable,
                        view.shards.moving,
                    ) = (0, 0, 0);
                    for member in &mut view.members {
                        (member.lag, member.reachable, member.shards_behind) = (0, true, 0);
                    }
                }
            }
            Some(SeededBug::FinalizedAtOnce) => {
                let views = observed.nodes.values_mut().filter_map(|node| node.view.as_mut());
                views.for_each(|view| view.format = 5);
            }
            Some(SeededBug::SizeFromPods | SeededBug::NoVersionCheck) | None => {}
        }
        observed
    }

    /// One reconciliation; the operator may be killed after any write. Returns whether anything was written.
    fn reconcile(&mut self, operator: usize) -> bool {
        let (version, observed, began) = self.observe(operator);
        let observed = self.with_seeded_bug(observed);
        let cluster = self.cluster();
        self.fake.is_hibernated = cluster.spec.hibernated;
        self.fake.claim_template = ClaimTemplate::of(&cluster);
        let hashes = self.desired.hashes(&cluster);
        let mut is_written = false;
        self.fake.is_rebuild_approved = approved_rebuild(&cluster, &observed).is_some();

        for group in &cluster.groups {
            let Some(pods) = observed.saved.groups.get(&group.name).copied() else {
                continue;
            };
            let set = names::set(&cluster.name, &group.name);
            let seen = observed.sets.get(&set);
            let mut replicas = applied_pods(&cluster, pods, seen.map(|set| set.replicas));
            if self.bug == Some(SeededBug::SizeFromPods) && seen.is_some() {
                let here = observed.pods.iter().filter(|(name, pod)| {
                    names::ordinal(&cluster.name, &group.name, name).is_some() && !pod.is_terminating
                });
                replicas = u32::try_from(here.count()).unwrap();
            }
            let bytes = seen.and_then(|set| set.template_bytes).unwrap_or(cluster.volume_bytes);
            // Applied with the version that was read: a StatefulSet that was changed meanwhile is left alone.
            let actual = self.fake.observe().sets.get(&set).cloned();
            if actual.as_ref() == seen {
                is_written |= seen.is_none_or(|seen| seen.replicas != replicas);
                self.fake.apply_set(&set, replicas, &self.desired.template, bytes);
            }
            if self.killed() {
                return true;
            }
        }

        let pool = vivace_operator::plan::scanners::decide(&cluster, &observed);
        is_written |= self.fake.apply_pool(pool.and_then(|pool| pool.inputs.ok()));
        self.fake.grow_claims(&cluster, &observed);
        let Decision { saved, action, .. } = decide(&cluster, &observed, &hashes);
        let is_saved = saved == observed.saved;
        if !is_saved || action.is_some() {
            is_written = true;
            if self.fake.version != version && self.bug != Some(SeededBug::NoVersionCheck) {
                return true;
            }
            if saved.operation != observed.saved.operation {
                let Operation {
                    kind,
                    target,
                    target_id,
                    step,
                    attempts,
                    ..
                } = &saved.operation;
                let about = format!(
                    "{} {}",
                    target.as_deref().unwrap_or(""),
                    target_id.as_deref().unwrap_or("")
                );
                let step = step.as_deref().unwrap_or("");
                let now = self.fake.now;
                self.fake.log.push(format!(
                    "{now} operator {operator}: {kind:?} {about} {step} {attempts} {:?}",
                    saved.groups
                ));
            }
            self.fake.version += 1;
            self.fake.saved = saved;
        }
        if self.killed() {
            return true;
        }
        if let Some(action) = action {
            if let PlannedAction::ClearForceRemove { .. } = action {
                self.desired.annotations.remove(names::FORCE_REMOVE);
            }
            self.fake.perform(&action, &began);
        }
        is_written
    }

    fn killed(&mut self) -> bool {
        let is_killed = self.faults && self.rng.one_in(12);
        if is_killed {
            self.fake.log.push("operator is killed".to_owned());
        }
        is_killed
    }

    fn inject_fault(&mut self) {
        let pods = self.fake.pod_names();
        let pick = |rng: &mut Rng| {
            pods.get(usize::try_from(rng.below(pods.len().max(1) as u64)).unwrap())
                .cloned()
        };
        match self.rng.below(40) {
            0 | 1 => {
                if let Some(pod) = pick(&mut self.rng).filter(|pod| self.fake.can_kill(pod)) {
                    self.fake.kill(&pod);
                }
            }
            2 | 3 => {
                if let Some(pod) = pick(&mut self.rng) {
                    let steps = 1 + u32::try_from(self.rng.below(12)).unwrap();
                    self.fake.partition(&pod, steps);
                }
            }
            4 => {
                if let Some(pod) = pick(&mut self.rng).filter(|pod| self.fake.can_lose(pod)) {
                    self.fake.lose_volume(&pod);
                }
            }
            5 => self.fake.is_bucket_unavailable = !self.fake.is_bucket_unavailable,
            6 => self.desired.replicas = 3 + u32::try_from(self.rng.below(5)).unwrap(),
            7 => {
                let version = 2 + self.rng.below(4);
                self.desired.template = format!("v{version}");
                if self.rng.one_in(4) {
                    self.desired.template = format!("bad{version}");
                    self.fake.broken_templates.insert(self.desired.template.clone());
                }
            }
            8 => self.fake.request_ca_rotation(),
            9 => self.desired.volume = ["20Gi", "30Gi", "40Gi"][usize::try_from(self.rng.below(3)).unwrap()].to_owned(),
            11 | 12 => {
                if let Some(pod) = pick(&mut self.rng) {
                    let steps = 1 + u32::try_from(self.rng.below(20)).unwrap();
                    self.fake.make_volume_unavailable(&pod, steps);
                }
            }
            10 => {
                let sets = self.fake.set_names();
                if let Some(set) = sets.first() {
                    let replicas = u32::try_from(self.rng.below(6)).unwrap();
                    self.fake.scale_manually(set, replicas);
                }
            }
            _ => {}
        }
    }

    fn step(&mut self) {
        match self.rng.below(5) {
            0 => {
                self.reconcile(0);
            }
            1 if self.rng.one_in(2) => {
                self.reconcile(1);
            }
            2 => self.inject_fault(),
            _ => self.fake.tick(),
        }
    }

    /// Stops the faults, runs one operator until the cluster converges, and checks that it then writes nothing.
    fn converge(&mut self) {
        self.faults = false;
        self.fake.is_bucket_unavailable = false;
        if self.desired.template.starts_with("bad") {
            self.desired.template = "v9".to_owned();
        }
        let replicas = self.desired.replicas as usize;
        let mut waited = 0;
        for _ in 0..CONVERGENCE_STEPS {
            self.fake.tick();
            self.reconcile(0);
            self.fake.tick();
            waited = self.follow_advice(waited);
            let is_idle = self.fake.saved.operation == Default::default();
            let has_former_group = self.cluster().groups.iter().any(|group| group.is_removed);
            if is_idle && !has_former_group && self.fake.divergence(replicas, &self.desired.template).is_none() {
                break;
            }
        }
        if let Some(why) = self.fake.divergence(replicas, &self.desired.template) {
            let (message, state) = (decide_message(self), self.fake.describe());
            self.fake
                .log
                .push(format!("VIOLATION: not converged: {why}; decision: {message}{state}"));
            self.fake.violations.insert(Violation::NotConverged);
            return;
        }
        // Let cleanup finish; afterwards nothing may be written.
        for _ in 0..20 {
            self.reconcile(0);
            self.fake.tick();
        }
        for _ in 0..20 {
            if self.reconcile(0) {
                self.fake.log.push("VIOLATION: write after convergence".to_owned());
                self.fake.violations.insert(Violation::WriteAfterConvergence);
            }
            // Less than an hour passes, so no retired claim becomes due for deletion.
            self.fake.tick();
        }
    }

    /// Simulates a user who reads the status, waits a while, and then follows its advice. Nothing else helps: every
    /// fault must be recoverable from the messages alone.
    fn follow_advice(&mut self, waited: u32) -> u32 {
        let cluster = self.cluster();
        let hashes = self.desired.hashes(&cluster);
        let observed = self.with_seeded_bug(self.fake.observe());
        let message = decide(&cluster, &observed, &hashes).stalled.map(|stall| stall.message);
        let advice = message.as_deref().and_then(advice);
        let Some((key, value)) = advice else {
            // Remove the annotation afterwards, or it would apply to a later node of the same name.
            let is_over = self.fake.saved.operation.kind != OperationKind::Bootstrap;
            if !self.desired.annotations.is_empty() && message.is_none() && is_over {
                self.desired.annotations.clear();
            }
            return 0;
        };
        if waited < USER_WAIT_STEPS || self.desired.annotations.get(&key) == Some(&value) {
            return waited + 1;
        }
        self.fake.log.push(format!("the user sets {key}={value}"));
        self.desired.annotations.insert(key, value);
        self.written.clone_from(&self.desired.annotations);
        0
    }

    fn run(mut self) -> FakeCluster {
        self.run_with_faults();
        if self.fake.violations.is_empty() {
            self.converge();
        }
        self.fake
    }

    fn run_with_faults(&mut self) {
        for _ in 0..FAULT_STEPS {
            self.step();
            let found = &self.fake.violations;
            if self.expected_violation.map_or(!found.is_empty(), |expected_violation| {
                found.contains(&expected_violation)
            }) {
                return;
            }
        }
    }
}

/// A settled cluster of three or more nodes: desired state, template hashes, and observed state.
pub(crate) fn converged() -> (Cluster, BTreeMap<String, String>, ObservedCluster) {
    outcome(Run::new(1, None))
}

/// Like [`converged`], for a cluster without zones.
pub(crate) fn converged_pool(replicas: u32) -> (Cluster, BTreeMap<String, String>, ObservedCluster) {
    let mut run = Run::new(1, None);
    run.desired.zones = 0;
    run.desired.replicas = replicas;
    outcome(run)
}

fn outcome(mut run: Run) -> (Cluster, BTreeMap<String, String>, ObservedCluster) {
    run.converge();
    let cluster = run.desired.cluster();
    let hashes = run.desired.hashes(&cluster);
    (cluster, hashes, run.fake.observe())
}

/// The annotation that a status message advises the user to set.
fn advice(message: &str) -> Option<(String, String)> {
    let (_, words) = message.split_once("kubectl annotate trc main ")?;
    let (key, value) = words
        .split(|end: char| end.is_whitespace() || end == ';')
        .next()?
        .split_once('=')?;
    Some((key.to_owned(), value.to_owned()))
}

fn decide_message(run: &Run) -> String {
    let cluster = run.desired.cluster();
    let decision = decide(
        &cluster,
        &run.with_seeded_bug(run.fake.observe()),
        &run.desired.hashes(&cluster),
    );
    format!(
        "{:?} {} {:?}",
        decision.saved.operation, decision.message, decision.stalled
    )
}

pub(crate) fn seeds(usual: u64) -> std::ops::Range<u64> {
    let set = |name: &str| std::env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    match (set("SIM_SEED"), set("SIM_SEEDS")) {
        (Some(seed), _) => seed..seed + 1,
        (None, Some(seeds)) => 1..seeds + 1,
        (None, None) => 1..usual + 1,
    }
}

#[test]
#[ignore = "slow"]
fn random_runs_keep_the_invariants_and_converge() {
    // `.ci/run deep` asks for 120.
    for seed in seeds(std::env::var("RANDOM_CASES").map_or(24, |cases| cases.parse().unwrap())) {
        let fake = Run::new(seed, None).run();
        if std::env::var_os("SIM_SEED").is_some() {
            println!("{}", fake.log.join("\n"));
        }
        assert!(
            fake.violations.is_empty(),
            "SIM_SEED={seed}: {:?}\n{}",
            fake.violations,
            fake.log[fake.log.len().saturating_sub(60)..].join("\n")
        );
    }
}

#[test]
#[ignore = "slow"]
fn seeded_bugs_are_found() {
    // Each search starts near a seed that finds the bug, to keep it short.
    for (bug, expected, near) in [
        (SeededBug::NoLock, Violation::NotConverged, 1),
        (SeededBug::SizeFromPods, Violation::ShrankOverMember, 1),
        (SeededBug::NoVersionCheck, Violation::MajorityLost, 100),
        (SeededBug::DrainedAtOnce, Violation::DataLost, 1),
        (SeededBug::DrainedAtOnce, Violation::VoterRemovedTooEarly, 1),
        (SeededBug::DiskByName, Violation::NotConverged, 1),
        (SeededBug::LostAtOnce, Violation::GivenUpTooEarly, 1),
        (SeededBug::AllHealthy, Violation::MajorityLost, 12),
    ] {
        let mut seen = BTreeSet::new();
        let found = (near..near + 400).find(|seed| {
            let mut run = Run::new(*seed, Some(bug));
            run.expected_violation = Some(expected);
            run.run_with_faults();
            if expected == Violation::NotConverged {
                run.converge();
            }
            seen.extend(run.fake.violations.iter().copied());
            run.fake.violations.contains(&expected)
        });
        assert!(found.is_some(), "{bug:?} was not found as {expected:?}, only {seen:?}");
        println!("{bug:?}: {expected:?} with seed {}", found.unwrap());
    }
}

#[test]
fn a_hibernated_cluster_wakes_unchanged() {
    let mut run = Run::new(1, None);
    run.converge();
    let (pods, saved, before) = (run.fake.pod_names(), run.fake.saved.clone(), run.fake.disk_count());
    run.desired.is_hibernated = true;
    for _ in 0..20 {
        run.reconcile(0);
        run.fake.tick();
    }
    assert_eq!(run.fake.pod_names(), Vec::<String>::new());
    assert!(
        (0..5).all(|_| !run.reconcile(0)),
        "a hibernated cluster must get no writes"
    );
    run.desired.is_hibernated = false;
    run.converge();
    assert!(run.fake.violations.is_empty(), "{}", run.fake.log.join("\n"));
    assert_eq!(
        (run.fake.pod_names(), run.fake.foundings(), run.fake.disk_count()),
        (pods, 1, before)
    );
    let now = &run.fake.saved;
    assert_eq!((&now.groups, &now.cluster_id), (&saved.groups, &saved.cluster_id));
}
