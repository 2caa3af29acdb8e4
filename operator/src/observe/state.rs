//! The observed state as plain data: the cluster's objects, its nodes' status, and the state saved in the status.
//!
//! Owns [`ObservedCluster`] and [`SavedState`]. Always holds: absence here means "not seen", never "not there"; only explicit
//! evidence (a ring with a quorum, a claim that is lost) supports a conclusion. Not here: reading (`observe`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crds::TracingClusterStatus;
use crds::cluster::status::{
    AccessStatus, AutoscalingStatus, GroupStatus, MoveStatus, Operation, OperationKind, ScannersStatus,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Toleration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::admin::{Member, NodeStatus, RaftId};
use crate::cluster::adoption::StoredTenants;
use crate::cluster::{Cluster, Lookups};
use crate::names;
use crate::objects::client_tls::ClientCa;
use crate::objects::endpoint::StorePods;
use crate::objects::grafana::inventory::Grafanas;
use crate::objects::prometheus::Prometheuses;
use crate::objects::sidecar::Sidecars;
use crate::objects::{ClaimTemplate, DiscoveredKinds};
use crate::observe::certificates::{CertificateSecrets, CertificateState};
use crate::observe::client_tls::{ClientTlsSecrets, ClientTlsState};
use crate::observe::placement::Placement;
use crate::observe::rollouts::Subscriber;
use crate::observe::room::Room;
use crate::observe::scanners::ObservedScanners;
use crate::observe::secrets::MissingSecret;
use crate::observe::service_accounts::ServiceAccountIssuer;
use crate::observe::tokens::TokenSecrets;

/// The only state kept between reconciliations. Stored in the status, and written before it is acted on.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SavedState {
    pub cluster_id: Option<String>,
    /// The ring has been formed and its id observed. Only this distinguishes nodes that never existed from nodes that
    /// are unreachable.
    pub bootstrapped: bool,
    /// The fixed shard count of a cluster that began at feature level 1.
    pub shards: Option<u32>,
    /// Desired pod count of each group. Changes only under an operation.
    pub groups: BTreeMap<String, u32>,
    /// The running operation, which is the lock on disruptions.
    pub operation: Operation,
    /// The time of the last progress; `None` while there is nothing to do.
    pub progressed_at: Option<Timestamp>,
    /// When another running cluster was last seen to own the prefix.
    pub owner_seen_at: Option<Timestamp>,
    pub last_move: Option<MoveStatus>,
    /// Ids of permanently removed members.
    pub retired: Vec<RaftId>,
    /// The time at which each pod was first seen without its volume.
    pub lost_since: BTreeMap<String, Timestamp>,
    /// The value of the restart annotation for the pod template.
    pub restarted_at: Option<String>,
    /// The version whose formats are enabled.
    pub finalized_version: Option<String>,
    /// The autoscaler's state; `None` unless the operator autoscales this cluster.
    pub autoscaling: Option<AutoscalingStatus>,
    /// The state of the scanners' autoscaler; `None` without `spec.scanners`.
    pub scanners: Option<ScannersStatus>,
}

/// Maximum number of retired ids in the status; the oldest are dropped. Ids only grow, so a dropped one is never
/// reused.
const RETIRED_MAX: usize = 500;

impl SavedState {
    /// Reads the saved state from a status.
    pub fn of(status: &TracingClusterStatus) -> Self {
        let groups = status.groups.iter();
        let lost = status
            .members
            .iter()
            .filter_map(|member| Some((member.pod.clone(), member.lost_since.clone()?.0)));
        Self {
            cluster_id: status.cluster_id.clone(),
            bootstrapped: status.bootstrapped,
            shards: status.shards.and_then(|shards| u32::try_from(shards).ok()),
            groups: groups
                .map(|group| (group.name.clone(), u32::try_from(group.pods).unwrap_or_default()))
                .collect(),
            operation: status.operation.clone().unwrap_or_default(),
            progressed_at: status.progressed_at.as_ref().map(|at| at.0),
            owner_seen_at: status.owner_seen_at.as_ref().map(|at| at.0),
            last_move: status.last_move.clone(),
            retired: status
                .retired
                .iter()
                .filter_map(|id| id.parse().ok().map(RaftId))
                .collect(),
            lost_since: lost.collect(),
            restarted_at: status.restarted_at.clone(),
            finalized_version: status.finalized_version.clone(),
            autoscaling: status.autoscaling.clone(),
            scanners: status.scanners.clone(),
        }
    }

    /// Writes the state into a status. The times of volume loss are stored with the members; see `status`.
    pub fn write(&self, status: &mut TracingClusterStatus) {
        status.cluster_id.clone_from(&self.cluster_id);
        status.bootstrapped = self.bootstrapped;
        status.shards = self.shards.and_then(|shards| i32::try_from(shards).ok());
        status.groups = self
            .groups
            .iter()
            .map(|(name, pods)| GroupStatus {
                name: name.clone(),
                pods: i32::try_from(*pods).unwrap_or(i32::MAX),
            })
            .collect();
        status.operation = (self.operation.kind != OperationKind::None).then(|| self.operation.clone());
        status.progressed_at = self.progressed_at.map(Time);
        status.owner_seen_at = self.owner_seen_at.map(Time);
        status.last_move.clone_from(&self.last_move);
        status.retired = self.retired.iter().map(RaftId::to_string).collect();
        status.restarted_at.clone_from(&self.restarted_at);
        status.finalized_version.clone_from(&self.finalized_version);
        status.autoscaling.clone_from(&self.autoscaling);
        status.scanners.clone_from(&self.scanners);
    }

    /// Pods of all groups together.
    pub fn pods(&self) -> u32 {
        self.groups.values().sum()
    }

    /// The member that the running operation acts on, if any.
    pub(crate) fn target_member(&self) -> Option<RaftId> {
        self.operation.target_id.as_ref()?.parse().ok().map(RaftId)
    }

    /// Takes the lock.
    pub(crate) fn begin(&mut self, kind: OperationKind, target: Option<String>, now: Timestamp) {
        self.operation = Operation {
            kind,
            target,
            started_at: Some(Time(now)),
            step_started_at: Some(Time(now)),
            ..Operation::default()
        };
    }

    /// Releases the lock.
    pub(crate) fn end(&mut self) {
        self.operation = Operation::default();
    }

    pub(crate) fn retire(&mut self, member: RaftId) {
        if !self.retired.contains(&member) {
            self.retired.push(member);
        }
        let surplus = self.retired.len().saturating_sub(RETIRED_MAX);
        self.retired.drain(..surplus);
    }
}

/// The observed state of one cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ObservedCluster {
    pub now: Timestamp,
    pub saved: SavedState,
    /// The spec has changed since the status was written.
    pub is_spec_new: bool,
    /// The ring's feature level when a leader last answered.
    pub feature_level: Option<u32>,
    /// StatefulSets by name.
    pub sets: BTreeMap<String, ObservedSet>,
    /// Pods by name.
    pub pods: BTreeMap<String, ObservedPod>,
    /// Volume claims by name.
    pub claims: BTreeMap<String, ObservedClaim>,
    /// The status of each node that answered, by pod.
    pub nodes: BTreeMap<String, NodeStatus>,
    pub scanners: Box<ObservedScanners>,
    /// The TLS handshake with a node has failed.
    pub is_distrusted: bool,
    /// Whether the storage class allows volume expansion; `None` if unknown.
    pub expandable: Option<bool>,
    pub certificates: CertificateState,
    pub certificate_secrets: CertificateSecrets,
    pub client_tls: ClientTlsState,
    pub client_tls_secrets: Box<ClientTlsSecrets>,
    pub token_secrets: TokenSecrets,
    /// `status.access` of the last reconciliation.
    pub access: AccessStatus,
    /// `None` if no grant admits ServiceAccounts, or the issuer cannot be read.
    pub service_accounts: Option<ServiceAccountIssuer>,
    /// Inputs of validation.
    pub lookups: Lookups,
    /// Inputs of the desired objects.
    pub external_state: ExternalState,
    /// Rollouts of applications, by the resource that names them.
    pub rollouts: Vec<Subscriber>,
}

/// Facts about a cluster's environment.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ExternalState {
    /// The optional third-party kinds that are served.
    pub served: DiscoveredKinds,
    pub sidecars: Sidecars,
    pub prometheuses: Prometheuses,
    pub grafanas: Grafanas,
    /// The ServiceAccounts of monitoring pods that may read the cluster's Secrets, as `namespace/name`.
    pub trusted_accounts: Vec<String>,
    /// The other namespaces that `auth.access.senderNamespaceSelector` selects.
    pub sender_namespaces: Vec<String>,
    /// Kind and namespace of the cluster's objects that `apply` would not list by itself: those that no owner reference
    /// ties to it, and the scanners' Deployment.
    pub places: BTreeSet<(&'static str, String)>,
    pub missing_secrets: Vec<MissingSecret>,
    pub placement: Placement,
    /// A free machine for a pod that should move.
    pub room: Option<Room>,
    /// The object store's own pods, as far as known.
    pub store: StorePods,
    /// Ports of remote-write receivers and token issuers, with their pods if known.
    pub receivers: Vec<(i32, StorePods)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedSet {
    pub uid: String,
    pub created_at: Option<Timestamp>,
    pub replicas: u32,
    /// Storage request of the claim template.
    pub template_bytes: Option<u64>,
    pub claim_template: Option<ClaimTemplate>,
    /// The version in the labels of the pod template.
    pub version: Option<String>,
    /// The node's image in the pod template.
    pub image: Option<String>,
    pub is_terminating: bool,
    /// The latest `FailedCreate` event, if a pod is missing.
    pub refusal: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct ObservedPod {
    pub uid: String,
    /// Hash of the template from which the pod was created.
    pub hash: Option<String>,
    /// The version in the pod's labels.
    pub version: Option<String>,
    /// Hash of the object store's credentials when the pod was created.
    pub credentials: Option<String>,
    /// Value of the pod's restart annotation.
    pub restarted_at: Option<String>,
    pub is_ready: bool,
    pub ready_since: Option<Timestamp>,
    pub is_terminating: bool,
    /// Since when the pod has not been ready.
    pub down_since: Option<Timestamp>,
    /// The Kubernetes node to which the pod is bound.
    pub machine: Option<String>,
    pub tolerations: Vec<Toleration>,
    /// The pod has the annotation [`crate::names::VOLUME_SCOPE`].
    pub has_volume_scope: bool,
    /// The pod has the annotation [`crate::names::DO_NOT_DISRUPT`], with any value.
    pub has_disruption_choice: bool,
    /// No machine is left that could mount the pod's volume.
    pub is_volume_lost: bool,
    /// The pod has the annotation `retire`.
    pub is_retire_wanted: bool,
    pub ip: Option<String>,
    /// The pod mounts the certificate for client TLS.
    pub has_client_tls: bool,
    /// The pod mounts the key of redaction.
    pub has_redact_key: bool,
    /// The container's last termination message after a failure, or why it cannot start.
    pub failure_message: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedClaim {
    pub uid: String,
    /// The claim's resource version.
    pub version: String,
    pub created_at: Option<Timestamp>,
    pub requested_bytes: u64,
    pub capacity_bytes: Option<u64>,
    /// The claim was bound, even if its volume is lost now.
    pub has_volume: bool,
    /// The name of the PersistentVolume.
    pub volume: Option<String>,
    pub class: Option<String>,
    /// Why the claim is unbound.
    pub pending: Option<MissingVolumeReason>,
    /// The claim's phase is `Lost`: its volume no longer exists.
    pub is_lost: bool,
    /// The volume has grown; its file system grows when the pod restarts.
    pub is_resize_pending: bool,
    /// Why the storage driver has not expanded the volume.
    pub resize_error: Option<String>,
    /// Since when the volume has been waiting for its expansion.
    pub resizing_since: Option<Timestamp>,
    /// The location of the blocks that the volume's catalog names.
    pub blocks_at: Option<String>,
    /// The uid under which the claim got that location.
    pub used_as: Option<String>,
    /// The labels of `spec.commonMetadata` that the claim lacks.
    pub missing_labels: BTreeMap<String, String>,
    /// Likewise its annotations, and those against pruning.
    pub missing_annotations: BTreeMap<String, String>,
    pub is_terminating: bool,
    /// The id of the removed node that used this claim.
    pub retired: Option<String>,
    pub retired_at: Option<Timestamp>,
}

/// Why a claim has no volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MissingVolumeReason {
    /// The claim names a storage class that does not exist.
    NoClass(String),
    /// The provisioner's message.
    Provisioner(String),
}

impl ObservedClaim {
    /// The file system's capacity once a node has started on it.
    fn usable_bytes(&self) -> Option<u64> {
        let is_live = self.has_volume && !self.is_lost && !self.is_terminating;
        let grown = self.is_resize_pending.then_some(self.requested_bytes);
        self.capacity_bytes
            .filter(|_| is_live)
            .map(|bytes| bytes.max(grown.unwrap_or(0)))
    }
}

impl ObservedCluster {
    /// Capacity of the smallest volume in use, if any.
    pub fn smallest_volume(&self) -> Option<u64> {
        let used = self.claims.values().filter(|claim| claim.retired.is_none());
        used.filter_map(ObservedClaim::usable_bytes).min()
    }

    /// The names of the claims that may hold a node's data, by their group.
    pub fn claims_by_group(&self, cluster: &str) -> BTreeMap<String, Vec<String>> {
        let mut groups = BTreeMap::<String, Vec<String>>::new();
        for (name, claim) in &self.claims {
            let is_used = claim.has_volume && claim.retired.is_none() && !claim.is_terminating;
            if let Some(group) = names::group_of_claim(cluster, name).filter(|_| is_used) {
                groups.entry(group.to_owned()).or_default().push(name.clone());
            }
        }
        groups
    }

    /// Whether no pod exists, and no StatefulSet will create one.
    pub(crate) fn is_stopped(&self) -> bool {
        self.pods.is_empty() && self.sets.values().all(|set| set.replicas == 0)
    }

    /// The first machine that may hold most copies of a shard, with its pods. Nodes place copies by zone, and know no machines.
    pub fn shared_machine(&self, cluster: &Cluster) -> Option<(&str, Vec<&str>)> {
        let copies = cluster.replication_factor as usize;
        // With a zone for each copy, the nodes of one machine share no shard.
        let zones: BTreeSet<&String> = self.members().flat_map(|member| &member.zone).collect();
        if copies < 2 || cluster.spec.topology.zones.len().max(zones.len()) >= copies {
            return None;
        }
        let mut machines = BTreeMap::<&str, Vec<&str>>::new();
        for (name, pod) in &self.pods {
            if let Some(machine) = &pod.machine {
                machines.entry(machine).or_default().push(name);
            }
        }
        machines.into_iter().find(|(_, pods)| pods.len() * 2 > copies)
    }

    /// The members of the ring, if a leader with a quorum has answered.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        let views = self.nodes.values().filter_map(|node| node.view.as_ref());
        let leader = views.filter(|view| view.has_quorum).max_by_key(|view| view.term);
        leader.into_iter().flat_map(|view| &view.members)
    }

    /// Whether any pod has an IP. The pod watch reports when the first one gets it.
    pub fn has_nodes_to_poll(&self) -> bool {
        self.pods.values().any(|pod| pod.ip.is_some())
    }

    /// The version of each node that has reported one.
    pub(crate) fn versions(&self) -> impl Iterator<Item = &str> {
        let versions = self.nodes.values().map(|node| node.version.as_str());
        versions.filter(|version| !version.is_empty())
    }

    /// Number of pods that serve client TLS.
    pub fn pods_with_client_tls(&self) -> usize {
        self.pods.values().filter(|pod| pod.has_client_tls).count()
    }

    /// The CA that clients must trust. `None` while any pod serves only plaintext, so that no client is cut off during
    /// the restart.
    pub fn client_ca(&self) -> Option<ClientCa> {
        let is_everywhere = self.pods_with_client_tls() == self.pods.len();
        (self.client_tls.has_certificate && is_everywhere).then(|| ClientCa(self.client_tls.ca.clone()))
    }

    /// The tenants that have spans, according to the nodes.
    pub fn stored_tenants(&self) -> StoredTenants {
        // Only the leader names the tenants of all blocks.
        let knows_blocks = |node: &NodeStatus| node.view.as_ref().is_some_and(|view| view.has_quorum);
        let named: Option<Vec<_>> = self.nodes.values().map(NodeStatus::stored_tenants).collect();
        match named {
            Some(named) if self.nodes.values().any(knows_blocks) => {
                let all = named.into_iter().flatten();
                StoredTenants::Known(all.map(|(id, tenant)| (id.clone(), tenant.holder.clone())).collect())
            }
            // No leader has answered, or a node refuses the operator's token.
            _ => StoredTenants::Unknown,
        }
    }

    /// The time since `then`; zero if that is in the future.
    pub(crate) fn since(&self, then: Timestamp) -> Duration {
        age(self.now, Some(&Time(then)))
    }

    /// Time since the operation began.
    pub(crate) fn operation_age(&self) -> Duration {
        age(self.now, self.saved.operation.started_at.as_ref())
    }

    /// Time since the operation's present step began.
    pub(crate) fn step_age(&self) -> Duration {
        age(self.now, self.saved.operation.step_started_at.as_ref())
    }
}

/// The elapsed time; zero for a future timestamp, which a clock that was set back causes.
fn age(now: Timestamp, since: Option<&Time>) -> Duration {
    since.map_or(Duration::ZERO, |since| {
        Duration::try_from(now.duration_since(since.0)).unwrap_or_default()
    })
}

/// Whether client TLS must be deferred, because nodes could not restart without a certificate. The pods of a new cluster wait for
/// theirs instead.
pub fn must_defer_client_tls(observed: &ObservedCluster) -> bool {
    let state = &observed.client_tls;
    !(state.is_in_settings || observed.pods.is_empty() || state.has_certificate)
}
