//! The safety invariants that the operator's actions must keep, and the check for convergence.

use std::collections::BTreeSet;

use vivace_operator::admin::{Command, DrainMode, Role};
use vivace_operator::names;
use vivace_operator::plan::PlannedAction;

use super::{Claim, FakeCluster, Generation, RingMember, Violation};

impl FakeCluster {
    /// The invariants that this action would violate now.
    pub(super) fn violated_by(&self, action: &PlannedAction) -> BTreeSet<Violation> {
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
                    && self.ring.generations.iter().any(|generation| {
                        self.complete_replicas(generation, None) > 0
                            && self.complete_replicas(generation, Some(found.disk)) == 0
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
                    let is_last = |generation: &Generation| {
                        generation.replicas.get(id) == Some(&true)
                            && self.disks.contains_key(&member.disk)
                            && self.complete_replicas(generation, Some(member.disk)) == 0
                    };
                    if self.ring.generations.iter().any(is_last) || (self.copies(*id) > 0 && self.is_alive(member)) {
                        violations.insert(Violation::DataLost);
                    }
                }
                _ => {}
            },
            _ => {}
        }
        violations
    }

    /// Drops the members that have joined since `earlier` and are not ready: neither a ring view of that time nor their
    /// pods show them, and they hold no data yet.
    pub(crate) fn forget_unready_members_since(&mut self, earlier: &FakeCluster) {
        let mut members = self.ring.members.clone();
        members.retain(|member| earlier.member(member.id).is_some() || self.is_ready(&member.pod));
        self.ring.members = members;
    }

    pub(super) fn check_shrink(&mut self, set: &str, replicas: u32, before: u32, began: &FakeCluster) {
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

    /// Whether a shard or the ring has a majority with the node in this pod, and none without it.
    fn is_needed_for_majority(&self, pod: &str) -> bool {
        let is_here = |member: &RingMember| self.is_alive(member) && member.pod != pod;
        let owned = self.ring.generations.iter().any(|generation| {
            let live = |is_counted: &dyn Fn(&RingMember) -> bool| {
                let complete = generation.replicas.iter().filter(|(_, is_complete)| **is_complete);
                complete
                    .filter(|(id, _)| self.member(**id).is_some_and(is_counted))
                    .count()
            };
            let (with, without) = (live(&|member| self.is_alive(member)), live(&is_here));
            with * 2 > generation.replicas.len() && without * 2 <= generation.replicas.len()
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

    /// Why the cluster has not converged to the spec; `None` if it has.
    pub(crate) fn divergence(&self, replicas: usize, template: &str) -> Option<String> {
        let members = &self.ring.members;
        let votes = members.iter().filter(|member| member.role == Role::Voter).count();
        let (shards, voters) = (self.shards(), super::votes(replicas));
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
        let class = &self.claim_template.class;
        let has_former_class = |pod: &&String| {
            let claim = self.claims.get(&names::claim(pod));
            class.is_some() && claim.is_some_and(|claim| claim.class != *class)
        };
        if let Some(pod) = self.pods.keys().find(has_former_class) {
            return Some(format!("{pod} has a volume of another class"));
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
