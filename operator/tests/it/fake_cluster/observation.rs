//! The fake cluster as the operator observes it: Kubernetes objects and the nodes' status.

use std::collections::BTreeMap;

use vivace_operator::admin::{AccessView, Member, NodeStatus, RaftId, RingView, StorageProblem, StorageView};
use vivace_operator::cluster::Lookups;
use vivace_operator::names;
use vivace_operator::observe::certificates::{CertificateSecrets, CertificateState};
use vivace_operator::observe::client_tls::ClientTlsState;
use vivace_operator::observe::room::Room;
use vivace_operator::observe::state::{ExternalState, ObservedClaim, ObservedCluster, ObservedPod, ObservedSet};

use super::{Claim, FakeCluster, incarnation};

/// A node reports its whole log until it holds no replica.
const WAL_BYTES: u64 = 4 << 20;

impl FakeCluster {
    fn room(&self) -> Option<Room> {
        let (shared, pod) = (self.shared_machine?, "main-node-1");
        let uid = match shared.keeps_volume {
            true => self.pods.get(pod)?.uid,
            false => self.claims.get(&names::claim(pod))?.uid,
        };
        (uid <= shared.until_uid).then(|| Room {
            pod: pod.to_owned(),
            machine: "free".to_owned(),
            keeps_volume: shared.keeps_volume,
            keeps_spread: true,
        })
    }

    pub(crate) fn observe(&self) -> ObservedCluster {
        let room = self.room();
        let pods = self.pods.iter().map(|(name, pod)| {
            let is_volume_lost = self.claims.get(&names::claim(name)).is_some_and(Claim::is_gone);
            let is_guest = room.as_ref().is_some_and(|room| room.pod == *name);
            let host = if is_guest { "main-node-0" } else { name };
            let observed = ObservedPod {
                uid: pod.uid.to_string(),
                hash: Some(pod.hash.clone()),
                version: None,
                credentials: None,
                restarted_at: None,
                is_ready: self.is_ready(name),
                ready_since: pod.ready_since,
                is_terminating: pod.is_terminating,
                down_since: pod.down_since,
                machine: (!is_volume_lost).then(|| format!("machine-of-{host}")),
                tolerations: Vec::new(),
                has_volume_scope: true,
                has_disruption_choice: false,
                is_volume_lost,
                is_retire_wanted: false,
                ip: None,
                has_client_tls: false,
                has_redact_key: false,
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
                volume: Some(claim.disk.to_string()),
                class: claim.class.clone(),
                missing_labels: BTreeMap::new(),
                blocks_at: None,
                used_as: None,
                missing_annotations: BTreeMap::new(),
                pending: None,
                requested_bytes: claim.bytes,
                capacity_bytes: Some(claim.bytes),
                is_lost: claim.is_lost,
                is_resize_pending: false,
                resize_error: None,
                resizing_since: None,
                is_terminating: claim.is_terminating,
                retired: claim.retired.clone(),
                retired_at: claim.retired_at,
            };
            (name.clone(), observed)
        });
        let sets = self.sets.iter().map(|(name, set)| {
            let observed = ObservedSet {
                uid: set.uid.to_string(),
                created_at: Some(set.created_at),
                claim_template: Some(set.claim_template.clone()),
                replicas: set.replicas,
                template_bytes: Some(set.template_bytes),
                version: None,
                image: None,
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
        ObservedCluster {
            now: self.now,
            rollouts: Vec::new(),
            is_spec_new: false,
            is_distrusted: false,
            saved: self.saved.clone(),
            sets: sets.collect(),
            pods: pods.collect(),
            claims: claims.collect(),
            nodes: nodes.collect(),
            feature_level: Some(self.ring.format),
            scanners: Box::new(self.pool.observe()),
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
            token_secrets: Default::default(),
            access: Default::default(),
            service_accounts: None,
            lookups: Lookups::default(),
            external_state: ExternalState {
                room: room.clone(),
                ..ExternalState::default()
            },
        }
    }

    fn status(&self, pod: &str) -> NodeStatus {
        let id = self.disk_of(pod).unwrap();
        let disk = &self.disks[&id];
        NodeStatus {
            version: "0.6.1".to_owned(),
            incarnation: incarnation(id),
            cluster_id: disk.cluster.clone(),
            raft_id: disk.raft_id.filter(|id| self.member(*id).is_some()),
            ready: self.is_ready(pod),
            drain: disk.drain,
            formats: self.formats,
            scanners: Some(self.pool.view()),
            storage: match self.has_bucket(pod) {
                true => StorageView::Usable { used_bytes: None },
                false => StorageView::Unusable {
                    problem: StorageProblem::Unreachable,
                    message: "object store: it cannot be reached".to_owned(),
                },
            },
            view: disk.raft_id.map(|raft_id| self.view(raft_id)),
            access: AccessView::Absent,
            trust: Some(self.pods[pod].certificates.trust()),
            certificate: Some(self.pods[pod].certificates.signed_by.to_string()),
            ..NodeStatus::default()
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
            shards: self.copies(member.id),
            shards_behind: u32::try_from(
                self.ring
                    .generations
                    .iter()
                    .filter(|generation| generation.replicas.get(&member.id) == Some(&false))
                    .count(),
            )
            .unwrap(),
            wal_bytes: self
                .is_alive(member)
                .then(|| if self.copies(member.id) > 0 { WAL_BYTES } else { 0 }),
            uploads: self.is_alive(member).then_some(0),
            volume: None,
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
}
