//! Fault injection and user interventions in the fake cluster.

use vivace_operator::admin::{RaftId, Role};
use vivace_operator::names;

use super::{Disk, FakeCluster, Generation, RingMember};

impl FakeCluster {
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

    /// Deletes the resource, and retains its claims.
    pub(crate) fn delete_resource(&mut self) {
        self.sets.clear();
        self.pods.clear();
        self.saved = Default::default();
        self.record("the resource is deleted".to_owned());
    }

    /// Deletes every claim and pod; they are then recreated.
    pub(crate) fn delete_claims_and_pods(&mut self) {
        self.claims.values_mut().for_each(|claim| claim.is_terminating = true);
        self.pods.values_mut().for_each(|pod| pod.is_terminating = true);
        self.disrupted = None;
        self.record("every claim and every pod is deleted".to_owned());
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
        let is_kept = |generation: &Generation| {
            let on = |id: &RaftId| {
                self.member(*id)
                    .is_some_and(|member| member.disk != disk && stays(member.disk))
            };
            generation
                .replicas
                .iter()
                .filter(|(id, is_complete)| **is_complete && on(id))
                .count()
                * 2
                > generation.replicas.len()
        };
        self.members_on(disk) == 0 || (left * 2 > voters.len() && self.ring.generations.iter().all(is_kept))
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

    /// A shard begins its next generation, and the last one waits for its flush.
    pub(crate) fn move_a_shard(&mut self) {
        let next = self.ring.generations[0].clone();
        self.ring.generations[0].is_sealed = true;
        self.ring.generations.push(next);
    }

    /// The user requests a CA rotation.
    pub(crate) fn request_ca_rotation(&mut self) {
        self.is_rotation_requested = true;
        self.record("the user requests a CA rotation".to_owned());
    }
}
