//! The effect of the operator's actions and admin commands on the fake cluster.

use vivace_operator::admin::{Command, Drain, DrainMode, MemberState, Role};
use vivace_operator::cluster::Cluster;
use vivace_operator::observe::state::ObservedCluster;
use vivace_operator::plan::certificates::CertificateStep;
use vivace_operator::plan::{PlannedAction, growth};

use super::{FakeCluster, RingMember, Set, Violation};

impl FakeCluster {
    /// Applies a StatefulSet. A lower replica count is checked like a shrink action.
    pub(crate) fn apply_set(&mut self, name: &str, replicas: u32, template: &str, template_bytes: u64) {
        let uid = self.next_id();
        let set = self.sets.entry(name.to_owned()).or_insert_with(|| Set {
            uid,
            replicas: 0,
            template: template.to_owned(),
            template_bytes,
            claim_template: self.claim_template.clone(),
            created_at: self.now,
        });
        let before = set.replicas;
        set.template = template.to_owned();
        set.replicas = replicas;
        if replicas < before {
            let now = self.clone_without_log();
            self.check_shrink(name, replicas, before, &now);
        }
    }

    /// Gives the claims the size that the operator requests.
    pub(crate) fn grow_claims(&mut self, cluster: &Cluster, observed: &ObservedCluster) {
        for (name, (seen, bytes)) in growth::due(cluster, observed) {
            if let Some(found) = self
                .claims
                .get_mut(&name)
                .filter(|found| found.uid.to_string() == seen.uid)
            {
                found.bytes = found.bytes.max(bytes);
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
            PlannedAction::Evict { pod, uid }
            | PlannedAction::DeletePod { pod, uid }
            | PlannedAction::ForceDeletePod { pod, uid } => {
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
            // The annotation is the caller's.
            PlannedAction::ClearForceRemove { .. } => {}
            PlannedAction::ShrinkSet { set, uid, pods } => {
                if let Some(found) = self.sets.get_mut(set).filter(|found| found.uid.to_string() == *uid) {
                    let before = found.replicas;
                    found.replicas = *pods;
                    // A node that joined after the operator's observation holds no data yet.
                    self.check_shrink(set, *pods, before, began);
                }
            }
            PlannedAction::Hibernate { set, uid, .. } => {
                let shrink = PlannedAction::ShrinkSet {
                    set: set.clone(),
                    uid: uid.clone(),
                    pods: 0,
                };
                self.perform(&shrink, began);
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
                let has_copies = self.copies(id) > 0;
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
}
