//! A model of Kubernetes and the nodes for testing the plan: API objects, StatefulSets that create pods, disks, a ring,
//! the bucket's owner. It advances step by step and checks the operator's actions. The founder forms the ring if the
//! bucket has no owner, empty nodes join, the ring assigns votes and moves shards; a node that has not joined does not
//! answer, and a node refuses a command that would lose data.
//!
//! A harmful action is not refused but recorded as a [`Violation`], so that a seeded bug shows. An action is checked
//! against the state when the reconciliation began and against the present state; it is a violation only if it is wrong
//! in both, because the operator cannot foresee later changes.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use vivace_operator::admin::{
    AccessView, Command, Drain, DrainMode, LAG_MAX, Member, MemberState, NodeStatus, RaftId, RingView, Role, Shards,
    StorageView,
};
use vivace_operator::cluster::Lookups;
use vivace_operator::names;
use vivace_operator::observe::certificates::{CertificateSecrets, CertificateState};
use vivace_operator::observe::client_tls::ClientTlsState;
use vivace_operator::observe::state::{ExternalState, Observed, ObservedClaim, ObservedPod, ObservedSet, SavedState};
use vivace_operator::plan::PlannedAction;
use vivace_operator::plan::certificates::CertificateStep;

/// A violated invariant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Violation {
    /// A healthy node was disrupted while another disruption was in progress.
    ConcurrentDisruptions,
    /// A StatefulSet shrank over a member of the ring.
    ShrankOverMember,
    /// A voter was removed before enough other voters were caught up.
    VoterRemovedTooEarly,
    /// The last complete replica of a shard was deleted.
    DataLost,
    /// The disruption of a healthy node cost a shard or the ring its majority.
    MajorityLost,
    /// A volume was given up although it might have come back in time.
    GivenUpTooEarly,
    /// The cluster did not converge.
    NotConverged,
    /// The cluster was written to after it had settled.
    WriteAfterConvergence,
    /// A rotation step ran before every node trusted, or presented, the new certificate.
    TrustBroken,
}

#[derive(Debug, Clone)]
struct Set {
    uid: u64,
    replicas: u32,
    template: String,
    template_bytes: u64,
}

#[derive(Debug, Clone)]
struct Pod {
    uid: u64,
    hash: String,
    is_terminating: bool,
    /// Ticks until the pod is up.
    starts_in: u32,
    ready_since: Option<Timestamp>,
    /// The pod is partitioned from the network for this many ticks.
    down_ticks: u32,
    /// The certificates that the pod's node loaded last.
    certificates: Certificates,
}

/// The contents of the two certificate Secrets: the current CA, whether the previous CA is still trusted, and the CA
/// that signed the nodes' certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Certificates {
    authority: u32,
    has_previous: bool,
    signed_by: u32,
}

impl Certificates {
    /// Whether nodes with these two sets of certificates trust each other.
    fn mutually_trusts(self, other: Self) -> bool {
        let trusts = |of: Self, signer: u32| signer == of.authority || (of.has_previous && signer + 1 == of.authority);
        trusts(self, other.signed_by) && trusts(other, self.signed_by)
    }

    fn trust(self) -> String {
        format!("{} {}", self.authority, self.has_previous)
    }
}

#[derive(Debug, Clone)]
struct Claim {
    uid: u64,
    disk: u64,
    created_at: Timestamp,
    is_lost: bool,
    /// The volume is unavailable for this many ticks, as when its machine is down.
    down_ticks: u32,
    /// The time at which the volume became unavailable.
    gone_since: Option<Timestamp>,
    is_terminating: bool,
    bytes: u64,
    retired: Option<String>,
    retired_at: Option<Timestamp>,
}

impl Claim {
    fn is_gone(&self) -> bool {
        self.is_lost || self.down_ticks > 0
    }
}

#[derive(Debug, Clone, Default)]
struct Disk {
    cluster: Option<String>,
    raft_id: Option<RaftId>,
    drain: Drain,
}

#[derive(Debug, Clone)]
struct RingMember {
    id: RaftId,
    disk: u64,
    pod: String,
    zone: Option<String>,
    role: Role,
    state: MemberState,
    lag: u64,
    wal: u64,
}

impl RingMember {
    /// Whether the member's shards are being moved away.
    fn is_departing(&self) -> bool {
        matches!(self.state, MemberState::Leaving | MemberState::Lost)
    }
}

/// A shard's replicas: the member of each, and whether the replica is complete.
#[derive(Debug, Clone)]
struct Replicas(BTreeMap<RaftId, bool>);

#[derive(Debug, Clone, Default)]
struct Ring {
    cluster: String,
    term: u64,
    index: u64,
    leader: Option<RaftId>,
    members: Vec<RingMember>,
    shards: Vec<Replicas>,
    format: u32,
}

/// A disk's incarnation is the id of its first node.
fn incarnation(disk: u64) -> String {
    format!("{disk:016x}")
}

/// The complete simulated state.
#[derive(Debug, Clone)]
pub(crate) struct FakeCluster {
    pub(crate) now: Timestamp,
    /// The resource version, which counts writes of the resource. Its status is [`FakeCluster::saved`].
    pub(crate) version: u64,
    pub(crate) saved: SavedState,
    sets: BTreeMap<String, Set>,
    pods: BTreeMap<String, Pod>,
    claims: BTreeMap<String, Claim>,
    disks: BTreeMap<u64, Disk>,
    /// The id of the cluster that owns the bucket.
    owner: Option<String>,
    /// How many times a ring was founded under the prefix.
    foundings: u32,
    /// Whether the founder may rebuild the bucket's cluster if it finds none of its nodes.
    pub(crate) is_rebuild_approved: bool,
    pub(crate) is_bucket_unavailable: bool,
    /// Hibernation: every pod is deleted, and no disk.
    pub(crate) is_hibernated: bool,
    certificates: Certificates,
    /// The user has requested a CA rotation.
    is_rotation_requested: bool,
    ring: Ring,
    next: u64,
    /// Templates whose pods never come up.
    pub(crate) broken_templates: BTreeSet<String>,
    replication: usize,
    shard_count: u32,
    /// How long the operator must wait for an unavailable volume (`autoReplaceAfter`).
    replace_after: SignedDuration,
    /// The pod that the operator disrupted and that has not recovered yet.
    disrupted: Option<String>,
    pub(crate) violations: BTreeSet<Violation>,
    pub(crate) log: Vec<String>,
}

impl FakeCluster {
    pub(crate) fn new(replication: u32) -> Self {
        Self {
            now: "2026-11-22T00:00:00Z".parse().unwrap(),
            version: 1,
            saved: SavedState::default(),
            sets: BTreeMap::new(),
            pods: BTreeMap::new(),
            claims: BTreeMap::new(),
            disks: BTreeMap::new(),
            owner: None,
            foundings: 0,
            is_rebuild_approved: false,
            is_bucket_unavailable: false,
            is_hibernated: false,
            certificates: Certificates::default(),
            is_rotation_requested: false,
            ring: Ring::default(),
            next: 1,
            broken_templates: BTreeSet::new(),
            replication: replication as usize,
            shard_count: 4,
            replace_after: SignedDuration::from_secs(60),
            disrupted: None,
            violations: BTreeSet::new(),
            log: Vec::new(),
        }
    }

    /// A copy of the state without the log.
    pub(crate) fn clone_without_log(&mut self) -> Self {
        let log = std::mem::take(&mut self.log);
        let quiet = self.clone();
        self.log = log;
        quiet
    }

    /// The ring's members and the pods, for failure reports.
    pub(crate) fn describe(&self) -> String {
        let members = self
            .ring
            .members
            .iter()
            .map(|member| format!("\n  {member:?} alive {}", self.is_alive(member)));
        let pods = self.pods.iter().map(|(name, pod)| {
            format!(
                "\n  {name} {pod:?} ready {} disk {:?}",
                self.is_ready(name),
                self.disk_of(name).map(|id| (id, &self.disks[&id]))
            )
        });
        let claims = self.claims.iter().map(|(name, claim)| format!("\n  {name} {claim:?}"));
        let all: String = members.chain(pods).chain(claims).collect();
        format!(
            "{all}\n  leader {:?} quorum {} retired {:?} {:?}",
            self.ring.leader,
            self.has_quorum(),
            self.saved.retired,
            self.sets
        )
    }

    fn next_id(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn record(&mut self, line: String) {
        self.log.push(line);
    }

    // ---- ground truth

    fn disk_of(&self, pod: &str) -> Option<u64> {
        let claim = self.claims.get(&names::claim(pod)).filter(|claim| !claim.is_gone())?;
        Some(claim.disk)
    }

    fn is_up(&self, pod: &str) -> bool {
        self.pods.get(pod).is_some_and(|it| {
            it.starts_in == 0 && !it.is_terminating && it.down_ticks == 0 && !self.broken_templates.contains(&it.hash)
        }) && self.disk_of(pod).is_some()
    }

    fn is_alive(&self, member: &RingMember) -> bool {
        self.is_up(&member.pod) && self.disk_of(&member.pod) == Some(member.disk)
    }

    fn has_quorum(&self) -> bool {
        let voters: Vec<&RingMember> = self
            .ring
            .members
            .iter()
            .filter(|member| member.role == Role::Voter)
            .collect();
        let alive = voters.iter().filter(|member| self.is_alive(member)).count();
        !voters.is_empty() && alive * 2 > voters.len()
    }

    fn member(&self, id: RaftId) -> Option<&RingMember> {
        self.ring.members.iter().find(|member| member.id == id)
    }

    fn is_caught_up(&self, member: &RingMember) -> bool {
        self.is_alive(member) && member.lag < LAG_MAX && member.state == MemberState::Active
    }

    fn is_ready(&self, pod: &str) -> bool {
        let is_active = self
            .ring
            .members
            .iter()
            .any(|member| member.pod == pod && self.is_alive(member) && member.lag < LAG_MAX);
        self.is_up(pod) && is_active
    }

    /// The number of a shard's complete replicas on existing disks, not counting the disk `without`.
    fn complete_replicas(&self, replicas: &Replicas, without: Option<u64>) -> usize {
        let on_disk = |id: &RaftId| {
            let member = self.member(*id);
            member.is_some_and(|member| self.disks.contains_key(&member.disk) && Some(member.disk) != without)
        };
        replicas
            .0
            .iter()
            .filter(|(id, is_complete)| **is_complete && on_disk(id))
            .count()
    }

    fn shards(&self) -> Shards {
        let mut shards = Shards {
            total: u32::try_from(self.ring.shards.len()).unwrap(),
            ..Shards::default()
        };
        for replicas in &self.ring.shards {
            let alive = |id: &RaftId| self.member(*id).is_some_and(|member| self.is_alive(member));
            let live = replicas
                .0
                .iter()
                .filter(|(id, is_complete)| **is_complete && alive(id))
                .count();
            let want = self.replication;
            match live {
                _ if live * 2 <= want => shards.unavailable += 1,
                _ if live < want || replicas.0.values().any(|is_complete| !is_complete) => shards.under_replicated += 1,
                _ => shards.healthy += 1,
            }
            let leaving = |id: &RaftId| self.member(*id).is_some_and(RingMember::is_departing);
            shards.moving += u32::from(replicas.0.keys().any(leaving));
        }
        shards
    }

    /// Whether this is the founder with an empty disk, and no node of the bucket's cluster is left.
    fn cannot_find_cluster(&self, pod: &str) -> bool {
        let founder = self.sets.keys().next().map(|set| format!("{set}-0"));
        let is_empty = |pod: &str| self.disk_of(pod).is_some_and(|id| self.disks[&id].raft_id.is_none());
        let is_gone = |member: &RingMember| !self.disks.contains_key(&member.disk);
        Some(pod) == founder.as_deref()
            && self.owner.is_some()
            && self.is_up(pod)
            && is_empty(pod)
            && self.ring.members.iter().all(is_gone)
    }

    // ---- the operator's observations

    pub(crate) fn observe(&self) -> Observed {
        let pods = self.pods.iter().map(|(name, pod)| {
            let is_volume_lost = self.claims.get(&names::claim(name)).is_some_and(Claim::is_gone);
            let observed = ObservedPod {
                uid: pod.uid.to_string(),
                hash: Some(pod.hash.clone()),
                credentials: None,
                restarted_at: None,
                is_ready: self.is_ready(name),
                ready_since: pod.ready_since,
                is_terminating: pod.is_terminating,
                is_volume_lost,
                is_retire_wanted: false,
                ip: None,
                has_client_tls: false,
                failure_message: self
                    .cannot_find_cluster(name)
                    .then(|| "try `vivace catalog rebuild`".to_owned()),
            };
            (name.clone(), observed)
        });
        let claims = self.claims.iter().map(|(name, claim)| {
            let observed = ObservedClaim {
                created_at: Some(claim.created_at),
                uid: claim.uid.to_string(),
                version: String::new(),
                has_volume: true,
                pending: None,
                requested_bytes: claim.bytes,
                capacity_bytes: Some(claim.bytes),
                is_lost: claim.is_lost,
                is_resize_pending: false,
                is_terminating: claim.is_terminating,
                retired: claim.retired.clone(),
                retired_at: claim.retired_at,
            };
            (name.clone(), observed)
        });
        let sets = self.sets.iter().map(|(name, set)| {
            let observed = ObservedSet {
                uid: set.uid.to_string(),
                created_at: None,
                replicas: set.replicas,
                template_bytes: Some(set.template_bytes),
                pod_hash: Some(set.template.clone()),
                is_terminating: false,
                refusal: None,
            };
            (name.clone(), observed)
        });
        let nodes = self
            .pods
            .keys()
            // A node that has not joined does not answer.
            .filter(|pod| self.is_up(pod) && self.disk_of(pod).is_some_and(|id| self.disks[&id].raft_id.is_some()))
            .map(|pod| (pod.clone(), self.status(pod)));
        Observed {
            now: self.now,
            rollouts: Vec::new(),
            saved: self.saved.clone(),
            sets: sets.collect(),
            pods: pods.collect(),
            claims: claims.collect(),
            nodes: nodes.collect(),
            expandable: Some(true),
            certificates: CertificateState {
                is_ca_due: self.is_rotation_requested,
                has_previous: self.certificates.has_previous,
                is_leaf_of_current: self.certificates.signed_by == self.certificates.authority,
                bundle_hash: self.certificates.trust(),
                leaf_hash: self.certificates.signed_by.to_string(),
                ..CertificateState::default()
            },
            certificate_secrets: CertificateSecrets::default(),
            client_tls: ClientTlsState::default(),
            client_tls_secrets: Box::default(),
            token_secrets: None,
            service_accounts: None,
            lookups: Lookups::default(),
            external_state: ExternalState::default(),
        }
    }

    fn status(&self, pod: &str) -> NodeStatus {
        let id = self.disk_of(pod).unwrap();
        let disk = &self.disks[&id];
        NodeStatus {
            version: "0.4.1".to_owned(),
            incarnation: incarnation(id),
            cluster_id: disk.cluster.clone(),
            raft_id: disk.raft_id.filter(|id| self.member(*id).is_some()),
            ready: self.is_ready(pod),
            drain: disk.drain,
            formats: 1,
            storage: StorageView::Usable { used_bytes: None },
            view: disk.raft_id.map(|raft_id| self.view(raft_id)),
            signals: None,
            span_metrics: None,
            limits: None,
            erasure: None,
            access: AccessView::Absent,
            trust: Some(self.pods[pod].certificates.trust()),
            certificate: Some(self.pods[pod].certificates.signed_by.to_string()),
            tenants: None,
        }
    }

    fn view(&self, of: RaftId) -> RingView {
        let members = self.ring.members.iter().map(|member| Member {
            raft_id: member.id,
            incarnation: incarnation(member.disk),
            pod: member.pod.clone(),
            zone: member.zone.clone(),
            role: member.role,
            state: member.state,
            reachable: self.is_alive(member),
            lag: member.lag,
            shards: u32::try_from(
                self.ring
                    .shards
                    .iter()
                    .filter(|replicas| replicas.0.contains_key(&member.id))
                    .count(),
            )
            .unwrap(),
            shards_behind: u32::try_from(
                self.ring
                    .shards
                    .iter()
                    .filter(|replicas| replicas.0.get(&member.id) == Some(&false))
                    .count(),
            )
            .unwrap(),
            wal_bytes: member.wal,
            uploads: 0,
        });
        RingView {
            term: self.ring.term,
            commit_index: self.ring.index,
            last_index: self.ring.index,
            leader: self.ring.leader,
            has_quorum: self.has_quorum() && self.ring.leader == Some(of),
            format: self.ring.format,
            members: members.collect(),
            shards: self.shards(),
            tenants: Some(BTreeMap::new()),
        }
    }

    // ---- the operator's actions

    /// Applies a StatefulSet. A lower replica count is checked like a shrink action.
    pub(crate) fn apply_set(&mut self, name: &str, replicas: u32, template: &str, template_bytes: u64) {
        let uid = self.next_id();
        let set = self.sets.entry(name.to_owned()).or_insert_with(|| Set {
            uid,
            replicas: 0,
            template: template.to_owned(),
            template_bytes,
        });
        let before = set.replicas;
        set.template = template.to_owned();
        set.replicas = replicas;
        if replicas < before {
            let now = self.clone_without_log();
            self.check_shrink(name, replicas, before, &now);
        }
    }

    fn check_shrink(&mut self, set: &str, replicas: u32, before: u32, began: &FakeCluster) {
        if self.is_hibernated {
            return;
        }
        for ordinal in replicas..before {
            let pod = format!("{set}-{ordinal}");
            let has_member = |state: &FakeCluster| state.ring.members.iter().any(|member| member.pod == pod);
            if has_member(self) && has_member(began) {
                self.record(format!("VIOLATION: {set} shrinks over {pod}"));
                self.violations.insert(Violation::ShrankOverMember);
            }
        }
    }

    /// Performs an action. `began` is the state when the operator began to observe.
    pub(crate) fn perform(&mut self, action: &PlannedAction, began: &FakeCluster) {
        self.record(format!("act {action:?}"));
        for violation in self.violated_by(action) {
            // An action that was right at observation time is excused, unless the resource has been written since,
            // which the operator could have detected.
            let is_late = began.version + 1 < self.version;
            if is_late || began.violated_by(action).contains(&violation) {
                self.record(format!("VIOLATION: {violation:?}"));
                self.violations.insert(violation);
            }
        }
        match action {
            PlannedAction::Evict { pod, uid } | PlannedAction::DeletePod { pod, uid } => {
                let was_ready = self.is_ready(pod);
                if let Some(found) = self.pods.get_mut(pod).filter(|found| found.uid.to_string() == *uid) {
                    found.is_terminating = true;
                    if was_ready {
                        self.disrupted = Some(pod.clone());
                    }
                }
            }
            PlannedAction::DeleteClaim { claim, uid } | PlannedAction::RecreateClaim { claim, uid, .. } => {
                if let Some(found) = self.claims.get_mut(claim).filter(|found| found.uid.to_string() == *uid) {
                    found.is_terminating = true;
                }
            }
            PlannedAction::RetireClaim { claim, uid, member } => {
                let now = self.now;
                if let Some(found) = self.claims.get_mut(claim).filter(|found| found.uid.to_string() == *uid) {
                    found.retired = Some(member.map_or_else(String::new, |id| id.to_string()));
                    found.retired_at = Some(now);
                }
            }
            PlannedAction::GrowClaim { claim, uid, bytes } => {
                if let Some(found) = self.claims.get_mut(claim).filter(|found| found.uid.to_string() == *uid) {
                    found.bytes = *bytes;
                }
            }
            PlannedAction::ShrinkSet { set, uid, pods } => {
                if let Some(found) = self.sets.get_mut(set).filter(|found| found.uid.to_string() == *uid) {
                    let before = found.replicas;
                    found.replicas = *pods;
                    // A node that joined after the operator's observation holds no data yet.
                    self.check_shrink(set, *pods, before, began);
                }
            }
            PlannedAction::OrphanSet { set, uid } => {
                if self.sets.get(set).is_some_and(|found| found.uid.to_string() == *uid) {
                    self.sets.remove(set);
                }
            }
            PlannedAction::SendCommand { pod, command } => self.handle_command(pod, command),
            PlannedAction::Certificates(step) => self.rotate_certificates(*step),
        }
    }

    /// Running and partitioned nodes keep their certificates until they reload the Secret.
    fn rotate_certificates(&mut self, step: CertificateStep) {
        let next = &mut self.certificates;
        match step {
            // Each step is conditional on the Secret's version, so a late one does nothing.
            CertificateStep::NewCa if !next.has_previous => {
                (next.authority, next.has_previous) = (next.authority + 1, true);
                self.is_rotation_requested = false;
            }
            CertificateStep::NewLeaf if next.has_previous => next.signed_by = next.authority,
            CertificateStep::RemovePrevious if next.signed_by == next.authority => next.has_previous = false,
            _ => {}
        }
        let next = self.certificates;
        let disagrees = |member: &&RingMember| {
            let pod = self.pods.get(&member.pod);
            pod.is_some_and(|pod| pod.starts_in == 0 && !pod.certificates.mutually_trusts(next))
        };
        if let Some(member) = self.ring.members.iter().find(disagrees) {
            let line = format!("VIOLATION: {} has no mutual trust with {next:?}", member.pod);
            self.record(line);
            self.violations.insert(Violation::TrustBroken);
        }
    }

    /// Whether a shard or the ring has a majority with the node in this pod, and none without it.
    fn is_needed_for_majority(&self, pod: &str) -> bool {
        let is_here = |member: &RingMember| self.is_alive(member) && member.pod != pod;
        let owned = self.ring.shards.iter().any(|replicas| {
            let live = |is_counted: &dyn Fn(&RingMember) -> bool| {
                let complete = replicas.0.iter().filter(|(_, is_complete)| **is_complete);
                complete
                    .filter(|(id, _)| self.member(**id).is_some_and(is_counted))
                    .count()
            };
            let (with, without) = (live(&|member| self.is_alive(member)), live(&is_here));
            with * 2 > self.replication && without * 2 <= self.replication
        });
        let voters: Vec<&RingMember> = self
            .ring
            .members
            .iter()
            .filter(|member| member.role == Role::Voter)
            .collect();
        let without = voters.iter().filter(|member| is_here(member)).count();
        owned || (voters.len() > 1 && self.has_quorum() && without * 2 <= voters.len())
    }

    fn members_on(&self, disk: u64) -> usize {
        self.ring.members.iter().filter(|member| member.disk == disk).count()
    }

    /// The disk that a pod's claim is bound to, even if it is temporarily unavailable.
    fn pod_disk(&self, pod: &str) -> Option<u64> {
        let claim = self.claims.get(&names::claim(pod))?;
        (!claim.is_lost).then_some(claim.disk)
    }

    /// The invariants that this action would violate now.
    fn violated_by(&self, action: &PlannedAction) -> BTreeSet<Violation> {
        let mut violations = BTreeSet::new();
        match action {
            PlannedAction::Evict { pod, uid } | PlannedAction::DeletePod { pod, uid } => {
                let is_this = self.pods.get(pod).is_some_and(|found| found.uid.to_string() == *uid);
                let is_other = self.disrupted.as_ref().is_some_and(|disrupted| disrupted != pod);
                let leaves = self
                    .ring
                    .members
                    .iter()
                    .any(|member| member.is_departing() && member.pod != *pod);
                if is_this && self.is_ready(pod) && (is_other || leaves) {
                    violations.insert(Violation::ConcurrentDisruptions);
                }
                if is_this && self.is_ready(pod) && self.is_needed_for_majority(pod) {
                    violations.insert(Violation::MajorityLost);
                }
            }
            PlannedAction::DeleteClaim { claim, uid } | PlannedAction::RecreateClaim { claim, uid, .. } => {
                let found = self.claims.get(claim).filter(|found| found.uid.to_string() == *uid);
                if let Some(found) = found
                    && self.disks.contains_key(&found.disk)
                    && found
                        .gone_since
                        .is_some_and(|since| self.now.duration_since(since) < self.replace_after)
                    && self.members_on(found.disk) > 0
                {
                    violations.insert(Violation::GivenUpTooEarly);
                }
                if let Some(found) = found
                    && self.ring.shards.iter().any(|replicas| {
                        self.complete_replicas(replicas, None) > 0
                            && self.complete_replicas(replicas, Some(found.disk)) == 0
                    })
                {
                    violations.insert(Violation::DataLost);
                }
            }
            PlannedAction::SendCommand { command, .. } => match command {
                Command::Drain {
                    member: id,
                    mode: DrainMode::Remove,
                } => {
                    let pod = self.member(*id).map(|member| member.pod.as_str());
                    if self.disrupted.is_some() && self.disrupted.as_deref() != pod {
                        violations.insert(Violation::ConcurrentDisruptions);
                    }
                }
                Command::Remove { member: id, lost } => {
                    let Some(member) = self.member(*id) else {
                        return violations;
                    };
                    let others = self
                        .ring
                        .members
                        .iter()
                        .filter(|other| other.id != *id && other.role == Role::Voter);
                    let (others, caught_up) = others.fold((0, 0), |(others, caught_up), other| {
                        (others + 1, caught_up + usize::from(self.is_caught_up(other)))
                    });
                    // The remaining voters must have a quorum without the removed member.
                    if caught_up * 2 <= others || (member.role == Role::Voter && !lost) {
                        violations.insert(Violation::VoterRemovedTooEarly);
                    }
                    if *lost && self.pod_disk(&member.pod) == Some(member.disk) {
                        violations.insert(Violation::GivenUpTooEarly);
                    }
                    let is_last = |replicas: &Replicas| {
                        replicas.0.get(id) == Some(&true)
                            && self.disks.contains_key(&member.disk)
                            && self.complete_replicas(replicas, Some(member.disk)) == 0
                    };
                    if self.ring.shards.iter().any(is_last) || (member.wal > 0 && self.is_alive(member)) {
                        violations.insert(Violation::DataLost);
                    }
                }
                _ => {}
            },
            _ => {}
        }
        violations
    }

    fn handle_command(&mut self, pod: &str, command: &Command) {
        if !self.is_up(pod) {
            return;
        }
        let disk_id = self.disk_of(pod).unwrap();
        let own = self.disks[&disk_id].raft_id;
        let leads = self.has_quorum() && own.is_some() && self.ring.leader == own;
        match command {
            Command::Remove { member: id, lost } if leads => {
                let id = *id;
                let has_copies = self.ring.shards.iter().any(|replicas| replicas.0.contains_key(&id));
                let Some(member) = self.member(id) else { return };
                let is_drained = member.state == MemberState::Leaving && !has_copies && member.role == Role::Learner;
                if *lost && !self.is_alive(member) {
                    self.change(id, |member| member.state = MemberState::Lost);
                } else if !lost && is_drained {
                    self.ring.index += 1;
                    self.ring.members.retain(|member| member.id != id);
                }
            }
            Command::Drain { member: id, mode } => match mode {
                DrainMode::Remove if leads => {
                    let is_active = |member: &&RingMember| member.state == MemberState::Active;
                    let stay = self
                        .ring
                        .members
                        .iter()
                        .filter(is_active)
                        .any(|member| member.id != *id);
                    if stay && self.member(*id).is_some_and(|member| member.state != MemberState::Lost) {
                        self.change(*id, |member| member.state = MemberState::Leaving);
                    }
                }
                DrainMode::Restart if own == Some(*id) && self.has_quorum() => {
                    // One restart at a time: no other node may still be drained.
                    let mut others = self.ring.members.iter().filter(|member| member.id != *id);
                    let is_taken = others.any(|member| {
                        let disk = self.disks.get(&member.disk);
                        disk.is_some_and(|disk| disk.drain != Drain::None)
                    });
                    if !is_taken {
                        self.disks.get_mut(&disk_id).unwrap().drain = Drain::RestartReady;
                    }
                }
                _ => {}
            },
            Command::Undrain { member: id } => {
                if own == Some(*id) {
                    self.disks.get_mut(&disk_id).unwrap().drain = Drain::None;
                }
                if leads {
                    self.change(*id, |member| {
                        if member.state == MemberState::Leaving {
                            member.state = MemberState::Active;
                        }
                    });
                }
            }
            Command::Finalize { format } if leads => self.ring.format = *format,
            _ => {}
        }
    }

    /// Replaces a pod's disk with an empty one, which has a new incarnation. The claim stays.
    fn empty_disk(&mut self, disk: u64, pod: &str) {
        self.disks.remove(&disk);
        let fresh = self.next_id();
        self.disks.insert(fresh, Disk::default());
        if let Some(claim) = self.claims.get_mut(&names::claim(pod)) {
            claim.disk = fresh;
            claim.down_ticks = 0;
            claim.retired = None;
            claim.retired_at = None;
        }
    }

    /// Running empty nodes: the founder forms the ring if the bucket has no owner, the others join.
    fn tick_empty_nodes(&mut self) {
        let pods: Vec<String> = self.pods.keys().filter(|pod| self.is_up(pod)).cloned().collect();
        let founder = self.sets.keys().next().map(|set| format!("{set}-0"));
        for pod in pods {
            let disk = self.disk_of(&pod).unwrap();
            if self.disks[&disk].raft_id.is_some() {
                continue;
            }
            let id = RaftId(disk);
            let member = |role, state, lag| RingMember {
                id,
                disk,
                pod: pod.clone(),
                zone: None,
                role,
                state,
                lag,
                wal: 0,
            };
            let is_rebuild = self.is_rebuild_approved && self.cannot_find_cluster(&pod);
            if self.owner.is_none() || is_rebuild {
                if Some(&pod) != founder.as_ref() || self.is_bucket_unavailable {
                    continue;
                }
                let cluster = self.owner.get_or_insert_with(|| format!("cluster-{disk}")).clone();
                self.foundings += 1;
                self.ring = Ring {
                    cluster,
                    term: 1,
                    index: 1,
                    leader: Some(id),
                    members: vec![member(Role::Voter, MemberState::Active, 0)],
                    shards: (0..self.shard_count).map(|_| Replicas([(id, true)].into())).collect(),
                    format: 1,
                };
            } else if self.has_quorum() {
                self.ring.index += 1;
                self.ring
                    .members
                    .push(member(Role::Learner, MemberState::Joining, 1_000));
            } else {
                continue;
            }
            let cluster = self.ring.cluster.clone();
            let disk = self.disks.get_mut(&disk).unwrap();
            disk.raft_id = Some(id);
            disk.cluster = Some(cluster);
        }
    }

    /// The ring's leader assigns votes, and drops lost members that no shard refers to.
    fn tick_members(&mut self) {
        let mut eligible: Vec<(bool, RaftId)> = self
            .ring
            .members
            .iter()
            .filter(|member| member.state == MemberState::Active)
            .filter(|member| member.role == Role::Voter || self.is_caught_up(member))
            .map(|member| (member.role == Role::Learner, member.id))
            .collect();
        eligible.sort();
        let count = votes(eligible.len());
        for member in &mut self.ring.members {
            let votes = eligible.iter().take(count).any(|(_, id)| *id == member.id);
            if count > 0 {
                member.role = if votes { Role::Voter } else { Role::Learner };
            }
        }
        let shards = &self.ring.shards;
        self.ring.members.retain(|member| {
            let is_named = shards.iter().any(|replicas| replicas.0.contains_key(&member.id));
            member.state != MemberState::Lost || is_named || member.role == Role::Voter
        });
    }

    fn change(&mut self, id: RaftId, change: impl FnOnce(&mut RingMember)) {
        self.ring.index += 1;
        if let Some(member) = self.ring.members.iter_mut().find(|member| member.id == id) {
            change(member);
        }
    }

    // ---- background progress

    /// Advances Kubernetes and the nodes by one step.
    pub(crate) fn tick(&mut self) {
        self.now += SignedDuration::from_secs(7);
        let known = &self.saved.lost_since;
        for (name, claim) in &mut self.claims {
            claim.down_ticks = claim.down_ticks.saturating_sub(1);
            // A return between two observations goes unnoticed.
            if !claim.is_gone() && !known.contains_key(name.trim_start_matches("data-")) {
                claim.gone_since = None;
            }
        }
        self.tick_sets();
        self.tick_pods();
        self.tick_empty_nodes();
        self.tick_ring();
        if let Some(pod) = self.disrupted.clone() {
            let is_gone = !self
                .sets
                .iter()
                .any(|(set, it)| (0..it.replicas).any(|ordinal| format!("{set}-{ordinal}") == pod));
            let is_complete = self.ring.members.iter().any(|member| {
                member.pod == pod
                    && self.is_caught_up(member)
                    && self
                        .ring
                        .shards
                        .iter()
                        .all(|replicas| replicas.0.get(&member.id) != Some(&false))
            });
            if is_gone || (self.is_ready(&pod) && is_complete) {
                self.disrupted = None;
            }
        }
    }

    fn tick_sets(&mut self) {
        let wanted: Vec<(String, String, u64)> = self
            .sets
            .iter()
            .flat_map(|(name, set)| {
                (0..set.replicas)
                    .map(move |ordinal| (format!("{name}-{ordinal}"), set.template.clone(), set.template_bytes))
            })
            .collect();
        for (pod, template, bytes) in &wanted {
            if self.pods.contains_key(pod) {
                continue;
            }
            let claim = names::claim(pod);
            match self.claims.get(&claim) {
                Some(found) if found.is_terminating => continue,
                Some(_) => {}
                None => {
                    let (uid, disk) = (self.next_id(), self.next_id());
                    self.disks.insert(disk, Disk::default());
                    let created = Claim {
                        uid,
                        disk,
                        created_at: self.now,
                        is_lost: false,
                        down_ticks: 0,
                        // An operator that recorded the previous volume's loss has yet to observe this one.
                        gone_since: self.saved.lost_since.contains_key(pod).then_some(self.now),
                        is_terminating: false,
                        bytes: *bytes,
                        retired: None,
                        retired_at: None,
                    };
                    self.claims.insert(claim, created);
                }
            }
            let uid = self.next_id();
            let created = Pod {
                uid,
                hash: template.clone(),
                is_terminating: false,
                starts_in: 2,
                ready_since: None,
                down_ticks: 0,
                certificates: self.certificates,
            };
            self.pods.insert(pod.clone(), created);
        }
        // Deleting a StatefulSet with orphan propagation leaves its pods running.
        let names: BTreeSet<String> = self.sets.keys().cloned().collect();
        for (pod, found) in &mut self.pods {
            let set = pod.rsplit_once('-').map(|(set, _)| set.to_owned()).unwrap_or_default();
            if names.contains(&set) && !wanted.iter().any(|(wanted, ..)| wanted == pod) {
                found.is_terminating = true;
            }
        }
    }

    fn tick_pods(&mut self) {
        let ended: Vec<String> = self
            .pods
            .iter()
            .filter(|(_, pod)| pod.is_terminating)
            .map(|(name, _)| name.clone())
            .collect();
        for pod in ended {
            self.pods.remove(&pod);
        }
        let gone: Vec<String> = self
            .claims
            .iter()
            .filter(|(name, claim)| claim.is_terminating && !self.pods.contains_key(name.trim_start_matches("data-")))
            .map(|(name, _)| name.clone())
            .collect();
        for claim in gone {
            if let Some(found) = self.claims.remove(&claim) {
                self.disks.remove(&found.disk);
            }
        }
        let names: Vec<String> = self.pods.keys().cloned().collect();
        for name in names {
            let has_disk = self.disk_of(&name).is_some();
            let pod = self.pods.get_mut(&name).unwrap();
            pod.down_ticks = pod.down_ticks.saturating_sub(1);
            if has_disk {
                pod.starts_in = pod.starts_in.saturating_sub(1);
            }
            // A Secret update reaches a pod after a delay, and does not reach a partitioned pod.
            if pod.down_ticks == 0 && self.now.as_second() % 2 == 0 {
                pod.certificates = self.certificates;
            }
            let is_ready = self.is_ready(&name);
            let now = self.now;
            let pod = self.pods.get_mut(&name).unwrap();
            pod.ready_since = is_ready.then(|| pod.ready_since.unwrap_or(now));
        }
    }

    fn tick_ring(&mut self) {
        if !self.has_quorum() {
            return;
        }
        let is_led = self
            .ring
            .leader
            .and_then(|id| self.member(id))
            .is_some_and(|member| self.is_alive(member) && member.role == Role::Voter);
        if !is_led {
            let voters = self
                .ring
                .members
                .iter()
                .filter(|member| member.role == Role::Voter && self.is_alive(member));
            self.ring.leader = voters
                .min_by_key(|member| (member.lag, member.id))
                .map(|member| member.id);
            self.ring.term += 1;
        }
        let alive: BTreeSet<RaftId> = self
            .ring
            .members
            .iter()
            .filter(|member| self.is_alive(member))
            .map(|member| member.id)
            .collect();
        for member in &mut self.ring.members {
            if alive.contains(&member.id) {
                member.lag = member.lag.saturating_sub(400);
                if member.state == MemberState::Joining && member.lag < LAG_MAX {
                    member.state = MemberState::Active;
                }
                match member.state {
                    MemberState::Active => member.wal = 64 << 20,
                    MemberState::Leaving => member.wal = member.wal.saturating_sub(40 << 20),
                    _ => {}
                }
            } else {
                member.lag = (member.lag + 20).min(1_000);
            }
        }
        self.tick_shards(&alive);
        self.tick_members();
    }

    /// First every shard with a majority accepts spans, which its unavailable replicas miss. Then at most one shard
    /// gets a missing replica, completes one, or drops the replica of a leaving member.
    fn tick_shards(&mut self, alive: &BTreeSet<RaftId>) {
        let wanted = self.replication;
        for replicas in &mut self.ring.shards {
            let live = replicas
                .0
                .iter()
                .filter(|(id, is_complete)| **is_complete && alive.contains(id))
                .count();
            if live * 2 > wanted.min(replicas.0.len()) {
                for (id, is_complete) in &mut replicas.0 {
                    *is_complete &= alive.contains(id);
                }
            }
        }
        let eligible: Vec<RaftId> = self
            .ring
            .members
            .iter()
            .filter(|member| member.state == MemberState::Active && alive.contains(&member.id))
            .map(|member| member.id)
            .collect();
        let leaving: BTreeSet<RaftId> = self
            .ring
            .members
            .iter()
            .filter(|member| member.is_departing())
            .map(|member| member.id)
            .collect();
        let load =
            |shards: &[Replicas], id: RaftId| shards.iter().filter(|replicas| replicas.0.contains_key(&id)).count();
        for index in 0..self.ring.shards.len() {
            let replicas = self.ring.shards[index].clone();
            let has_source = replicas
                .0
                .iter()
                .any(|(id, is_complete)| *is_complete && alive.contains(id));
            if let Some(behind) = replicas
                .0
                .iter()
                .find(|(id, is_complete)| !**is_complete && alive.contains(id))
                .map(|(id, _)| *id)
            {
                if has_source {
                    self.ring.shards[index].0.insert(behind, true);
                    return;
                }
                continue;
            }
            let staying = replicas.0.keys().filter(|id| !leaving.contains(id)).count();
            if staying < self.replication && has_source {
                let free = eligible.iter().filter(|id| !replicas.0.contains_key(id));
                if let Some(next) = free.min_by_key(|id| load(&self.ring.shards, **id)).copied() {
                    self.ring.shards[index].0.insert(next, false);
                    return;
                }
            }
            let complete = replicas
                .0
                .iter()
                .filter(|(id, is_complete)| **is_complete && !leaving.contains(id))
                .count();
            if complete >= self.replication.min(eligible.len())
                && let Some(leaver) = replicas.0.keys().find(|id| leaving.contains(id)).copied()
            {
                self.ring.shards[index].0.remove(&leaver);
                return;
            }
        }
    }

    // ---- faults

    pub(crate) fn pod_names(&self) -> Vec<String> {
        self.pods.keys().cloned().collect()
    }

    /// A pod is killed or its machine drained.
    pub(crate) fn kill(&mut self, pod: &str) {
        if let Some(found) = self.pods.get_mut(pod) {
            found.is_terminating = true;
            self.record(format!("fault: {pod} is killed"));
        }
    }

    /// Partitions a pod from the network for `steps` ticks.
    pub(crate) fn partition(&mut self, pod: &str, steps: u32) {
        if let Some(found) = self.pods.get_mut(pod) {
            found.down_ticks = steps;
            self.record(format!("fault: {pod} is partitioned for {steps} ticks"));
        }
    }

    /// Loses a volume permanently, even if that is unrecoverable (see [`Self::can_lose`]).
    pub(crate) fn lose_volume(&mut self, pod: &str) {
        let now = self.now;
        let Some(claim) = self.claims.get_mut(&names::claim(pod)).filter(|claim| !claim.is_lost) else {
            return;
        };
        claim.is_lost = true;
        claim.gone_since.get_or_insert(now);
        let disk = claim.disk;
        self.disks.remove(&disk);
        if self.disrupted.as_deref() == Some(pod) {
            self.disrupted = None;
        }
        self.record(format!("fault: the volume of {pod} is lost"));
    }

    /// Makes a volume unavailable, and its pod unschedulable, for `steps` ticks.
    pub(crate) fn make_volume_unavailable(&mut self, pod: &str, steps: u32) {
        let now = self.now;
        if let Some(claim) = self.claims.get_mut(&names::claim(pod)).filter(|claim| !claim.is_gone()) {
            claim.down_ticks = steps;
            claim.gone_since.get_or_insert(now);
            self.record(format!("fault: the volume of {pod} is unavailable for {steps} ticks"));
        }
    }

    /// Loses every volume at once, and binds every claim to a new empty one.
    pub(crate) fn lose_all_volumes(&mut self) {
        let pods: Vec<String> = self.pods.keys().cloned().collect();
        for pod in pods {
            if let Some(disk) = self.disk_of(&pod) {
                self.empty_disk(disk, &pod);
                let uid = self.next_id();
                self.claims.get_mut(&names::claim(&pod)).unwrap().uid = uid;
            }
        }
        self.ring.leader = None;
        self.disrupted = None;
        self.record("fault: every disk is empty".to_owned());
    }

    /// Deletes every claim and pod; they are then recreated.
    pub(crate) fn delete_claims_and_pods(&mut self) {
        self.claims.values_mut().for_each(|claim| claim.is_terminating = true);
        self.pods.values_mut().for_each(|pod| pod.is_terminating = true);
        self.disrupted = None;
        self.record("every claim and every pod is deleted".to_owned());
    }

    /// The pods of the ring's voters.
    pub(crate) fn voter_pods(&self) -> Vec<String> {
        let voters = self.ring.members.iter().filter(|member| member.role == Role::Voter);
        voters.map(|member| member.pod.clone()).collect()
    }

    pub(crate) fn disk_count(&self) -> usize {
        self.disks.len()
    }

    /// How many times a ring was founded under the prefix.
    pub(crate) fn foundings(&self) -> u32 {
        self.foundings
    }

    /// Whether the ring and every shard keep a majority if this pod's volume is lost permanently. The simulation uses
    /// this to avoid unrecoverable faults.
    pub(crate) fn can_lose(&self, pod: &str) -> bool {
        let Some(disk) = self.pod_disk(pod) else {
            return true;
        };
        // A terminating claim disappears with its pod's next restart.
        let is_terminating = |disk: u64| {
            self.claims
                .values()
                .any(|claim| claim.disk == disk && claim.is_terminating)
        };
        let stays = |disk: u64| self.disks.contains_key(&disk) && !is_terminating(disk);
        let is_left = |member: &&RingMember| member.disk != disk && stays(member.disk);
        let voters: Vec<&RingMember> = self
            .ring
            .members
            .iter()
            .filter(|member| member.role == Role::Voter)
            .collect();
        let left = voters.iter().copied().filter(is_left).count();
        let is_kept = |replicas: &Replicas| {
            let on = |id: &RaftId| {
                self.member(*id)
                    .is_some_and(|member| member.disk != disk && stays(member.disk))
            };
            replicas
                .0
                .iter()
                .filter(|(id, is_complete)| **is_complete && on(id))
                .count()
                * 2
                > replicas.0.len()
        };
        self.members_on(disk) == 0 || (left * 2 > voters.len() && self.ring.shards.iter().all(is_kept))
    }

    /// Whether the ring and every shard keep a majority without this pod, and without its claim if that is terminating.
    pub(crate) fn can_kill(&self, pod: &str) -> bool {
        let claim = self.claims.get(&names::claim(pod));
        !claim.is_some_and(|claim| claim.is_terminating) || self.can_lose(pod)
    }

    pub(crate) fn scale_manually(&mut self, set: &str, replicas: u32) {
        if let Some(found) = self.sets.get_mut(set) {
            found.replicas = replicas;
            self.record(format!("fault: {set} is scaled to {replicas} by hand"));
        }
    }

    pub(crate) fn set_names(&self) -> Vec<String> {
        self.sets.keys().cloned().collect()
    }

    /// The user requests a CA rotation.
    pub(crate) fn request_ca_rotation(&mut self) {
        self.is_rotation_requested = true;
        self.record("the user requests a CA rotation".to_owned());
    }

    // ---- convergence

    /// Why the cluster has not converged to the spec; `None` if it has.
    pub(crate) fn divergence(&self, replicas: usize, template: &str) -> Option<String> {
        let members = &self.ring.members;
        let votes = members.iter().filter(|member| member.role == Role::Voter).count();
        let (shards, voters) = (self.shards(), self::votes(replicas));
        if members.len() != replicas || votes != voters {
            return Some(format!(
                "{} members and {votes} votes instead of {replicas} and {voters}",
                members.len()
            ));
        }
        if self.pods.len() != replicas {
            return Some(format!("{} pods instead of {replicas}", self.pods.len()));
        }
        if let Some(member) = members.iter().find(|member| !self.is_caught_up(member)) {
            return Some(format!("{member:?} is not caught up"));
        }
        if self.is_rotation_requested || self.certificates.has_previous {
            return Some(format!("the CA rotation is incomplete: {:?}", self.certificates));
        }
        // An unused, unmarked claim would be mistaken for a node's by an operator that starts from the volumes.
        let is_stray = |name: &str, claim: &Claim| {
            claim.retired.is_none() && !self.pods.contains_key(name.trim_start_matches("data-"))
        };
        if let Some((name, _)) = self.claims.iter().find(|(name, claim)| is_stray(name, claim)) {
            return Some(format!("{name} is unused and not retired"));
        }
        if let Some((name, _)) = self
            .pods
            .iter()
            .find(|(name, pod)| pod.hash != template || !self.is_ready(name))
        {
            return Some(format!("{name} is out of date or not ready"));
        }
        (shards.healthy != shards.total).then(|| format!("{shards:?}"))
    }
}

/// The number of voters for this many members.
fn votes(members: usize) -> usize {
    [(9, 5), (3, 3), (1, 1)]
        .into_iter()
        .find(|(least, _)| members >= *least)
        .map_or(0, |(_, votes)| votes)
}
