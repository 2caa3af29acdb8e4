//! A model of Kubernetes and the nodes for testing the plan: API objects, StatefulSets that create pods, disks, a ring,
//! the bucket's owner. It advances step by step and checks the operator's actions. The founder forms the ring if the
//! bucket has no owner, empty nodes join, the ring assigns votes and opens generations of shards; a node that has not joined does not
//! answer, and a node refuses a command that would lose data.
//!
//! A harmful action is not refused but recorded as a [`Violation`], so that a seeded bug shows. An action is checked
//! against the state when the reconciliation began and against the present state; it is a violation only if it is wrong
//! in both, because the operator cannot foresee later changes.
//!
//! This file holds the state and the ground truth derived from it; each submodule adds one aspect of the behaviour.

mod actions;
mod faults;
mod invariants;
mod observation;
mod progress;
mod scanners;

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use vivace_operator::admin::{Drain, LAG_MAX, MemberState, RaftId, Role, Shards};
use vivace_operator::names;
use vivace_operator::objects::ClaimTemplate;
use vivace_operator::observe::state::SavedState;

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
    /// Scanners were started while a node could have taken them for nodes.
    ScannersTooEarly,
}

#[derive(Debug, Clone)]
struct Set {
    uid: u64,
    replicas: u32,
    template: String,
    template_bytes: u64,
    claim_template: ClaimTemplate,
    created_at: Timestamp,
}

#[derive(Debug, Clone)]
struct Pod {
    uid: u64,
    hash: String,
    is_terminating: bool,
    /// Ticks until the pod is up.
    starts_in: u32,
    ready_since: Option<Timestamp>,
    down_since: Option<Timestamp>,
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
    class: Option<String>,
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
}

impl RingMember {
    /// Whether the member's shards are being moved away.
    fn is_departing(&self) -> bool {
        matches!(self.state, MemberState::Leaving | MemberState::Lost)
    }
}

/// One generation of a shard. Its members never change: a shard moves by opening the next generation.
#[derive(Debug, Clone)]
struct Generation {
    /// The member of each replica, and whether the replica is complete.
    replicas: BTreeMap<RaftId, bool>,
    /// The generation is replaced, and stays until it is flushed.
    is_sealed: bool,
}

impl Generation {
    fn on(members: impl IntoIterator<Item = RaftId>) -> Self {
        Self {
            replicas: members.into_iter().map(|id| (id, true)).collect(),
            is_sealed: false,
        }
    }

    fn has_majority(&self, alive: &BTreeSet<RaftId>) -> bool {
        let live = self
            .replicas
            .iter()
            .filter(|(id, is_complete)| **is_complete && alive.contains(id));
        live.count() * 2 > self.replicas.len()
    }
}

#[derive(Debug, Clone, Default)]
struct Ring {
    cluster: String,
    term: u64,
    index: u64,
    leader: Option<RaftId>,
    members: Vec<RingMember>,
    generations: Vec<Generation>,
    format: u32,
}

/// A disk's incarnation is the id of its first node.
fn incarnation(disk: u64) -> String {
    format!("{disk:016x}")
}

/// The first two pods share a machine, and another has room.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SharedMachine {
    /// The second pod leaves once it, or a claim that is tied to the machine, has a higher uid.
    pub(crate) until_uid: u64,
    pub(crate) keeps_volume: bool,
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
    /// How many times a ring was bootstrapped under the prefix.
    foundings: u32,
    /// Whether the founder may rebuild the bucket's cluster if it finds none of its nodes.
    pub(crate) is_rebuild_approved: bool,
    pub(crate) is_bucket_unavailable: bool,
    /// Hibernation: every pod is deleted, and no disk.
    pub(crate) is_hibernated: bool,
    pub(crate) shared_machine: Option<SharedMachine>,
    /// The claim template with which StatefulSets are created.
    pub(crate) claim_template: ClaimTemplate,
    /// The newest feature level that the nodes know.
    pub(crate) formats: u32,
    pub(crate) pool: scanners::Pool,
    certificates: Certificates,
    /// The user has requested a CA rotation.
    is_rotation_requested: bool,
    ring: Ring,
    next: u64,
    /// Templates whose pods never come up.
    pub(crate) broken_templates: BTreeSet<String>,
    /// Templates whose nodes cannot use the bucket.
    pub(crate) bucketless_templates: BTreeSet<String>,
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
            shared_machine: None,
            claim_template: ClaimTemplate::default(),
            formats: 1,
            pool: scanners::Pool::default(),
            certificates: Certificates::default(),
            is_rotation_requested: false,
            ring: Ring::default(),
            next: 1,
            broken_templates: BTreeSet::new(),
            bucketless_templates: BTreeSet::new(),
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

    pub(crate) fn next_id(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn record(&mut self, line: String) {
        self.log.push(line);
    }

    fn disk_of(&self, pod: &str) -> Option<u64> {
        let claim = self.claims.get(&names::claim(pod)).filter(|claim| !claim.is_gone())?;
        Some(claim.disk)
    }

    fn is_up(&self, pod: &str) -> bool {
        self.pods.get(pod).is_some_and(|it| {
            it.starts_in == 0 && !it.is_terminating && it.down_ticks == 0 && !self.broken_templates.contains(&it.hash)
        }) && self.disk_of(pod).is_some()
    }

    fn has_bucket(&self, pod: &str) -> bool {
        self.pods
            .get(pod)
            .is_none_or(|pod| !self.bucketless_templates.contains(&pod.hash))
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
    fn complete_replicas(&self, generation: &Generation, without: Option<u64>) -> usize {
        let on_disk = |id: &RaftId| {
            let member = self.member(*id);
            member.is_some_and(|member| self.disks.contains_key(&member.disk) && Some(member.disk) != without)
        };
        generation
            .replicas
            .iter()
            .filter(|(id, is_complete)| **is_complete && on_disk(id))
            .count()
    }

    /// The number of generations, sealed ones too, of which the member has a replica.
    fn copies(&self, id: RaftId) -> u32 {
        let held = self
            .ring
            .generations
            .iter()
            .filter(|generation| generation.replicas.contains_key(&id));
        u32::try_from(held.count()).unwrap()
    }

    fn shards(&self) -> Shards {
        let mut shards = Shards::default();
        for generation in &self.ring.generations {
            if generation.is_sealed {
                shards.moving += 1;
                continue;
            }
            shards.total += 1;
            let alive = |id: &RaftId| self.member(*id).is_some_and(|member| self.is_alive(member));
            let live = generation
                .replicas
                .iter()
                .filter(|(id, is_complete)| **is_complete && alive(id))
                .count();
            let want = self.replication;
            match live {
                _ if live * 2 <= generation.replicas.len() => shards.unavailable += 1,
                _ if live < want || generation.replicas.values().any(|is_complete| !is_complete) => {
                    shards.under_replicated += 1
                }
                _ => shards.healthy += 1,
            }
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

    fn members_on(&self, disk: u64) -> usize {
        self.ring.members.iter().filter(|member| member.disk == disk).count()
    }

    /// The disk that a pod's claim is bound to, even if it is temporarily unavailable.
    fn pod_disk(&self, pod: &str) -> Option<u64> {
        let claim = self.claims.get(&names::claim(pod))?;
        (!claim.is_lost).then_some(claim.disk)
    }

    fn change(&mut self, id: RaftId, change: impl FnOnce(&mut RingMember)) {
        self.ring.index += 1;
        if let Some(member) = self.ring.members.iter_mut().find(|member| member.id == id) {
            change(member);
        }
    }

    pub(crate) fn pod_names(&self) -> Vec<String> {
        self.pods.keys().cloned().collect()
    }

    /// The pods of the ring's voters.
    pub(crate) fn voter_pods(&self) -> Vec<String> {
        let voters = self.ring.members.iter().filter(|member| member.role == Role::Voter);
        voters.map(|member| member.pod.clone()).collect()
    }

    pub(crate) fn disk_count(&self) -> usize {
        self.disks.len()
    }

    /// How many times a ring was bootstrapped under the prefix.
    pub(crate) fn foundings(&self) -> u32 {
        self.foundings
    }

    pub(crate) fn set_names(&self) -> Vec<String> {
        self.sets.keys().cloned().collect()
    }
}

/// The number of voters for this many members.
fn votes(members: usize) -> usize {
    [(9, 5), (3, 3), (1, 1)]
        .into_iter()
        .find(|(least, _)| members >= *least)
        .map_or(0, |(_, votes)| votes)
}
