//! The observed state as planning uses it: desired pods, members, and the ring's view.
//!
//! **Always holds:** the ring view comes from a leader of this cluster that has a quorum, or there is none. If a node
//! answers, its member is matched by incarnation, so that an empty disk under an old pod name is never mistaken for the
//! old node.

use std::collections::BTreeMap;

use jiff::Timestamp;

use crds::cluster::security::TlsMode;

use crate::admin::{Member, NodeStatus, RaftId, RingView, Role, StorageProblem, StorageView};
use crate::cluster::Cluster;
use crate::names;
use crate::objects::tls_secret;
use crate::observe::placement::Obstacle;
use crate::observe::state::{ObservedClaim, ObservedCluster, ObservedPod, SavedState};
use crate::plan::autoscale::{self, ScalingDecision};
use crate::plan::scanners::{self, ScannerPlan};

/// Hash of the pod template by group.
pub type Hashes = BTreeMap<String, String>;

/// One desired pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredPod {
    pub pod: String,
    pub group: String,
    pub zone: Option<String>,
    pub ordinal: u32,
}

/// Desired and observed state of one cluster, combined.
#[derive(Debug)]
pub struct ClusterView<'a> {
    pub cluster: &'a Cluster,
    pub observed: &'a ObservedCluster,
    /// Desired node count over all groups, from the spec or the autoscaler.
    pub replicas: u32,
    /// `None` unless the operator does the autoscaling.
    pub scaling: Option<ScalingDecision>,
    /// `None` without `spec.scanners`.
    pub scanners: Option<ScannerPlan>,
    hashes: &'a Hashes,
    slots: Vec<DesiredPod>,
    ring: Option<&'a RingView>,
}

impl<'a> ClusterView<'a> {
    pub fn new(cluster: &'a Cluster, observed: &'a ObservedCluster, hashes: &'a Hashes) -> Self {
        let mut slots = Vec::new();
        for group in &cluster.groups {
            for ordinal in 0..observed.saved.groups.get(&group.name).copied().unwrap_or_default() {
                slots.push(DesiredPod {
                    pod: names::pod(&cluster.name, &group.name, ordinal),
                    group: group.name.clone(),
                    zone: group.zone.clone(),
                    ordinal,
                });
            }
        }
        let mut view = Self {
            ring: ring(cluster, observed),
            replicas: cluster.replicas,
            scaling: None,
            scanners: scanners::decide(cluster, observed),
            cluster,
            observed,
            hashes,
            slots,
        };
        view.scaling = autoscale::decide(&view);
        let by_load = view.scaling.as_ref().map(|scaling| scaling.status.desired_replicas);
        view.replicas = by_load
            .and_then(|nodes| u32::try_from(nodes).ok())
            .unwrap_or(view.replicas);
        view
    }

    /// The desired pods, ordered by group and ordinal.
    pub fn slots(&self) -> &[DesiredPod] {
        &self.slots
    }

    pub fn slot(&self, pod: &str) -> Option<&DesiredPod> {
        self.slots.iter().find(|slot| slot.pod == pod)
    }

    /// Whether the pool of scanners runs, even if it is scaled to zero.
    pub fn has_scanners(&self) -> bool {
        self.scanners.as_ref().is_some_and(|pool| pool.inputs.is_ok())
    }

    /// The ring as its leader sees it; `None` unless a leader with a quorum answered.
    pub fn ring(&self) -> Option<&'a RingView> {
        self.ring
    }

    /// Explains why the ring's state is unknown: the leader did not answer, or no node did. `None` if the ring is
    /// known, or if the nodes report that there is no leader.
    pub fn ring_unknown_reason(&self) -> Option<String> {
        if self.ring.is_some() || self.cluster.is_single || !self.observed.saved.bootstrapped {
            return None;
        }
        let nodes = &self.observed.nodes;
        if nodes.is_empty() {
            let is_ready = |slot: &DesiredPod| self.is_pod_ready(&slot.pod);
            let secret = tls_secret(self.cluster.locator());
            let is_external = self.cluster.has_certificates() && self.cluster.spec.tls.mode != TlsMode::SelfSigned;
            let message = if is_external && self.observed.certificate_secrets.trust().is_none() {
                format!(
                    "the operator has no certificate to ask the nodes with: create Secret {secret} with tls.crt, tls.key and \
                     ca.crt, or revert spec.tls"
                )
            } else if self.was_standalone() {
                "the node cannot be asked until it has restarted as the first member of a ring: wait".to_owned()
            } else if self.observed.is_distrusted {
                format!(
                    "the nodes and the operator do not trust each other's certificates, as after a change of the CA. Nodes load a \
                     changed Secret {secret} within two minutes. If spec.tls has changed, revert it, or restart all nodes at once: \
                     kubectl delete pod -l {}",
                    names::nodes_selector(&self.cluster.name)
                )
            } else {
                "pods are ready, and no node answers the operator: look at NetworkPolicies between them".to_owned()
            };
            return self.slots.iter().any(is_ready).then_some(message);
        }
        let views = nodes.values().filter_map(|node| node.view.as_ref());
        let view = views.max_by_key(|view| (view.term, view.leader.is_some()))?;
        let leader = view.members.iter().find(|member| Some(member.raft_id) == view.leader)?;
        (!nodes.contains_key(&leader.pod)).then(|| {
            format!(
                "{} is the leader according to other nodes, and does not answer the operator: look at its log, and at NetworkPolicies \
                 between them",
                leader.pod
            )
        })
    }

    pub fn pod(&self, pod: &str) -> Option<&'a ObservedPod> {
        self.observed.pods.get(pod)
    }

    pub fn is_pod_ready(&self, pod: &str) -> bool {
        self.pod(pod).is_some_and(|pod| pod.is_ready)
    }

    pub fn claim(&self, pod: &str) -> Option<&'a ObservedClaim> {
        self.observed.claims.get(&names::claim(pod))
    }

    /// Why the pod could not be scheduled again with its volume.
    pub(super) fn obstacle(&self, pod: &str) -> Option<&'a Obstacle> {
        self.observed.external_state.placement.obstacles.get(pod)
    }

    /// The zone of a slot's group, or else that of its pod's machine.
    pub fn zone_of(&self, slot: &DesiredPod) -> Option<String> {
        let of_machine = || self.observed.external_state.placement.zones.get(&slot.pod).cloned();
        slot.zone.clone().or_else(of_machine)
    }

    /// Why a pod is missing or not running, as Kubernetes or the node reports it.
    pub fn not_running_reason(&self, slot: &DesiredPod) -> Option<String> {
        let Some(pod) = self.pod(&slot.pod) else {
            // An unbound claim does not prevent pod creation, so a refusal of the pod takes precedence.
            return self
                .refusal(slot)
                .or_else(|| super::claims::pending_reason(self, &slot.pod));
        };
        if self.is_stranded(&slot.pod) {
            return Some(
                "its volume is on a cordoned machine; it moves to a free one after spec.persistence.autoReplaceAfter"
                    .to_owned(),
            );
        }
        let room = self.observed.external_state.room.as_ref();
        if pod.machine.is_none() && room.is_some_and(|room| room.pod == slot.pod && !room.keeps_spread) {
            return Some(format!(
                "its volume is on a cordoned machine, and a move to any free one would give a zone the majority. Uncordon the \
                 machine or add one in its zone; to move the node anyway, kubectl annotate trc {} {}={}",
                self.cluster.name,
                names::FORCE_REMOVE,
                slot.pod
            ));
        }
        if self.is_volume_lost(&slot.pod) {
            return Some("its volume is lost, or no machine is left that could mount it".to_owned());
        }
        // For an unbound claim the scheduler reports only that no machine fits.
        let unbound = super::claims::pending_reason(self, &slot.pod).filter(|_| pod.ip.is_none());
        unbound.or_else(|| pod.failure_message.clone())
    }

    /// Why the API server rejected a pod or its claim.
    fn refusal(&self, slot: &DesiredPod) -> Option<String> {
        let set = self.observed.sets.get(&names::set(&self.cluster.name, &slot.group))?;
        let cause = set.refusal.as_ref()?;
        // Kubernetes drops an object's events beyond a rate, so the latest may be about a pod that has been created since.
        let is_named = |pod: &String| cause.contains(&format!(" Pod {pod} in StatefulSet "));
        if self.observed.pods.keys().any(is_named) {
            return Some("no event says yet why it is not created; check the namespace's quota".to_owned());
        }
        Some(format!(
            "{cause}; correct what it names. If that is a quota, raise it, or lower spec.persistence.size or spec.resources"
        ))
    }

    /// The status of the pod's node, if it answered.
    pub fn node(&self, pod: &str) -> Option<&'a NodeStatus> {
        self.observed.nodes.get(pod)
    }

    /// Whether a standalone node is being converted into a cluster. Its saved cluster id is then still the resource's
    /// uid (`bootstrap::step`).
    pub fn was_standalone(&self) -> bool {
        !self.cluster.is_single && was_standalone(self.cluster, self.observed)
    }

    /// The ring's members; none if the ring is unknown.
    pub fn members(&self) -> impl Iterator<Item = &'a Member> + use<'a> {
        self.ring.into_iter().flat_map(|ring| &ring.members)
    }

    /// Whether the ring lists a member in this pod, regardless of its incarnation.
    pub fn has_member_in(&self, pod: &str) -> bool {
        self.members().any(|member| member.pod == pod)
    }

    /// Whether the ring is known, and the pod's node has not joined it.
    pub(super) fn is_waiting(&self, pod: &str) -> bool {
        self.ring.is_some() && self.node(pod).is_none() && !self.has_member_in(pod)
    }

    /// Whether the ring has members in a group and its leader reaches none of them, as after the loss of a zone.
    pub(super) fn is_group_down(&self, group: &str) -> bool {
        let is_in_group = |member: &&Member| names::ordinal(&self.cluster.name, group, &member.pod).is_some();
        let mut members = self.members().filter(is_in_group).peekable();
        members.peek().is_some() && members.all(|member| !member.reachable)
    }

    /// The copies that a shard has now, or more while shards move; 0 if the ring is unknown.
    pub(super) fn copies(&self) -> u32 {
        let all: u32 = self.members().map(|member| member.shards).sum();
        all.div_ceil(self.ring.map_or(1, |ring| ring.shards.total.max(1)))
    }

    pub fn member(&self, id: RaftId) -> Option<&'a Member> {
        self.members().find(|member| member.raft_id == id)
    }

    /// The member in a pod: the one with the node's incarnation or, if the node does not respond, the pod's member with
    /// the highest raft id.
    pub fn member_in(&self, pod: &str) -> Option<&'a Member> {
        let mut members = self.members().filter(|member| member.pod == pod);
        match self.node(pod) {
            Some(node) => members.find(|member| member.incarnation == node.incarnation),
            None => members.max_by_key(|member| member.raft_id),
        }
    }

    /// Members whose pod now reports a different disk, including members that are already marked as lost.
    pub fn members_without_disk(&self) -> impl Iterator<Item = &'a Member> + '_ {
        self.members().filter(|member| !self.has_disk(member))
    }

    /// The pod of the ring's leader.
    pub fn leader(&self) -> Option<&'a str> {
        let leader = self.ring?.leader?;
        self.member(leader).map(|member| member.pod.as_str())
    }

    pub fn is_leader(&self, member: &Member) -> bool {
        self.ring.is_some_and(|ring| ring.leader == Some(member.raft_id))
    }

    pub fn voters(&self) -> impl Iterator<Item = &'a Member> + '_ {
        self.members().filter(|member| member.role == Role::Voter)
    }

    /// False only if the member's pod reports a different disk.
    pub fn has_disk(&self, member: &Member) -> bool {
        self.node(&member.pod)
            .is_none_or(|node| node.incarnation == member.incarnation)
    }

    /// Whether a pod has the desired template; `None` if the pod is missing.
    pub fn is_current(&self, slot: &DesiredPod) -> Option<bool> {
        let wanted = self.hashes.get(&slot.group)?;
        Some(self.pod(&slot.pod)?.hash.as_ref() == Some(wanted))
    }

    /// Whether the pod's group is no longer in the spec.
    pub(super) fn is_removed(&self, slot: &DesiredPod) -> bool {
        let mut groups = self.cluster.groups.iter();
        groups.any(|group| group.name == slot.group && group.is_removed)
    }

    /// The node's problem with the bucket, if it has one. Lost objects are none: they may stay lost for a whole retention, and
    /// hinder neither a start nor a flush.
    pub(super) fn storage_problem(&self, pod: &str) -> Option<&'a str> {
        match &self.node(pod)?.storage {
            StorageView::Unusable { problem, message } if *problem != StorageProblem::ObjectsMissing => Some(message),
            _ => None,
        }
    }

    /// Whether the node cannot use the bucket, and has other settings than it would get by a restart.
    pub(super) fn needs_restart_for_storage(&self, slot: &DesiredPod) -> bool {
        self.is_current(slot) == Some(false) && self.storage_problem(&slot.pod).is_some()
    }

    /// Whether the pod's volume is gone, or is to be left on a drained machine.
    pub fn is_volume_lost(&self, pod: &str) -> bool {
        let is_gone =
            self.pod(pod).is_some_and(|pod| pod.is_volume_lost) || self.claim(pod).is_some_and(|claim| claim.is_lost);
        is_gone || self.is_stranded(pod)
    }

    /// Whether a replicated node waits for a volume on a drained machine, while another machine has room for it.
    pub(super) fn is_stranded(&self, pod: &str) -> bool {
        let has_room = self
            .observed
            .external_state
            .room
            .as_ref()
            .is_some_and(|room| room.pod == pod && !room.keeps_volume && room.keeps_spread);
        let is_replicated = self.cluster.replication_factor >= 3 && self.voters().count() >= 3;
        has_room && is_replicated && self.pod(pod).is_some_and(|pod| pod.machine.is_none())
    }

    /// The saved state, updated with the times at which volumes were lost, the autoscaling recommendations, and the
    /// finalized version if it has none yet.
    pub(super) fn updated_state(&self) -> SavedState {
        let mut saved = self.observed.saved.clone();
        let now = self.observed.now;
        let mut lost: BTreeMap<String, Timestamp> = BTreeMap::new();
        for slot in &self.slots {
            let known = saved.lost_since.get(&slot.pod).copied();
            // Without an observation the entry stays: a missing pod is no sign that its volume is back.
            let is_seen = self.pod(&slot.pod).is_some() || self.claim(&slot.pod).is_some();
            if self.is_volume_lost(&slot.pod) || (known.is_some() && !is_seen) {
                lost.insert(slot.pod.clone(), known.unwrap_or(now));
            }
        }
        saved.lost_since = lost;
        saved.last_move = super::moves::last_move(self);
        saved.owner_seen_at = super::rebuild::owner_seen_at(self);
        saved.finalized_version = saved.finalized_version.or_else(|| self.version_at_enabled_level());
        saved.autoscaling = self.scaling.as_ref().map(|scaling| scaling.status.clone());
        saved.scanners = self.scanners.as_ref().map(|pool| pool.status.clone());
        saved
    }

    /// The leader's version, if the newest feature level of that version is enabled. A new cluster starts that way, and
    /// cannot roll back although it was never finalized.
    fn version_at_enabled_level(&self) -> Option<String> {
        let leader = self.node(self.leader()?)?;
        (leader.formats > 0 && self.ring?.format == leader.formats).then(|| leader.version.clone())
    }

    /// Whether every pod is ready and up to date, and every node is a caught-up member.
    pub(crate) fn is_settled(&self) -> bool {
        self.unsettled().is_none() && self.slots.iter().all(|slot| self.is_current(slot) == Some(true))
    }

    /// Describes the first pod that is not ready or whose node is not a caught-up member.
    pub(crate) fn unsettled(&self) -> Option<String> {
        self.slots.iter().find_map(|slot| {
            let name = &slot.pod;
            let Some(pod) = self.pod(name) else {
                return Some(format!("{name} is not created yet"));
            };
            if pod.is_terminating {
                return Some(format!("{name} is terminating"));
            }
            if !pod.is_ready {
                return Some(format!("{name} is not ready"));
            }
            if self.cluster.is_single {
                return None;
            }
            match self.member_in(name) {
                Some(member) if member.is_caught_up() => None,
                Some(member) if !member.reachable => Some(format!("{name} does not answer the leader")),
                Some(member) => Some(format!("{name} is {} entries behind", member.lag)),
                None if self.ring.is_none() => Some("no leader with a quorum answered".to_owned()),
                None => Some(format!("{name} has not joined the ring")),
            }
        })
    }
}

/// The view of this cluster's leader with a quorum. If two nodes claim to be the leader, the later term wins.
pub(super) fn ring<'a>(cluster: &Cluster, observed: &'a ObservedCluster) -> Option<&'a RingView> {
    // Until an id is saved, any cluster id is accepted.
    let is_unknown = observed.saved.cluster_id.is_none() || was_standalone(cluster, observed);
    let ours = observed.nodes.iter().filter(|(pod, node)| match cluster.is_single {
        // Each pod of a manually scaled StatefulSet would be a ring of its own.
        true => **pod == super::founder(cluster),
        false => is_unknown || node.cluster_id == observed.saved.cluster_id,
    });
    ours.filter_map(|(_, node)| {
        let view = node.view.as_ref()?;
        (view.has_quorum && view.leader.is_some() && view.leader == node.raft_id).then_some(view)
    })
    .max_by_key(|view| (view.term, view.commit_index))
}

pub(super) fn was_standalone(cluster: &Cluster, observed: &ObservedCluster) -> bool {
    observed.saved.cluster_id.as_ref() == Some(&cluster.uid)
}
