//! Background progress of the fake cluster: StatefulSets create pods, nodes join the ring, and shards move.

use std::collections::BTreeSet;

use jiff::SignedDuration;
use vivace_operator::admin::{LAG_MAX, MemberState, RaftId, Role};
use vivace_operator::names;

use super::{Claim, Disk, FakeCluster, Generation, Pod, Ring, RingMember, Set, votes};

impl FakeCluster {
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
                        .generations
                        .iter()
                        .all(|generation| generation.replicas.get(&member.id) != Some(&false))
            });
            if is_gone || (self.is_ready(&pod) && is_complete) {
                self.disrupted = None;
            }
        }
    }

    fn tick_sets(&mut self) {
        let wanted: Vec<(String, Set)> = self
            .sets
            .iter()
            .flat_map(|(name, set)| (0..set.replicas).map(move |ordinal| (format!("{name}-{ordinal}"), set.clone())))
            .collect();
        for (pod, set) in &wanted {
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
                        bytes: set.template_bytes,
                        class: set.claim_template.class.clone(),
                        retired: None,
                        retired_at: None,
                    };
                    self.claims.insert(claim, created);
                }
            }
            let uid = self.next_id();
            let created = Pod {
                uid,
                hash: set.template.clone(),
                is_terminating: false,
                starts_in: 2,
                ready_since: None,
                down_since: Some(self.now),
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
            pod.down_since = (!is_ready).then(|| pod.down_since.unwrap_or(now));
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
                    generations: (0..self.shard_count).map(|_| Generation::on([id])).collect(),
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
            } else {
                member.lag = (member.lag + 20).min(1_000);
            }
        }
        self.tick_generations(&alive);
        self.tick_members();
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
        let shards = &self.ring.generations;
        self.ring.members.retain(|member| {
            let is_named = shards
                .iter()
                .any(|generation| generation.replicas.contains_key(&member.id));
            member.state != MemberState::Lost || is_named || member.role == Role::Voter
        });
    }

    /// First every current generation with a majority accepts spans, which its unavailable replicas miss. Then replicas
    /// catch up, a sealed generation is flushed and retired, or a shard gets its next generation: one of these at a time.
    fn tick_generations(&mut self, alive: &BTreeSet<RaftId>) {
        let can_flush = !self.is_bucket_unavailable && self.pods.keys().all(|pod| self.has_bucket(pod));
        let generations = &mut self.ring.generations;
        for generation in generations
            .iter_mut()
            .filter(|generation| !generation.is_sealed && generation.has_majority(alive))
        {
            for (id, is_complete) in &mut generation.replicas {
                *is_complete &= alive.contains(id);
            }
        }
        for generation in &mut *generations {
            let mut live: Vec<&mut bool> = generation
                .replicas
                .iter_mut()
                .filter(|(id, _)| alive.contains(id))
                .map(|(_, is_complete)| is_complete)
                .collect();
            if live.iter().any(|is_complete| **is_complete) && live.iter().any(|is_complete| !**is_complete) {
                live.iter_mut().for_each(|is_complete| **is_complete = true);
                return;
            }
        }
        let flushed = generations
            .iter()
            .position(|generation| generation.is_sealed && generation.has_majority(alive));
        if let Some(index) = flushed.filter(|_| can_flush) {
            generations.remove(index);
            return;
        }
        let mut moves = self.ring.generations.iter().enumerate();
        if let Some((index, next)) =
            moves.find_map(|(index, generation)| Some((index, self.successor(generation, alive)?)))
        {
            self.ring.generations[index].is_sealed = true;
            self.ring.generations.push(next);
        }
    }

    /// The next generation of a shard that lacks replicas, has one on a departing member, or can give one to an idle member.
    fn successor(&self, current: &Generation, alive: &BTreeSet<RaftId>) -> Option<Generation> {
        let active = self
            .ring
            .members
            .iter()
            .filter(|member| member.state == MemberState::Active);
        let holds = |id: &RaftId| current.replicas.contains_key(id);
        let mut candidates: Vec<RaftId> = active
            .map(|member| member.id)
            .filter(|id| holds(id) || alive.contains(id))
            .collect();
        let has_spare = current
            .replicas
            .keys()
            .all(|id| self.copies(*id) > 1 && alive.contains(id));
        candidates.sort_by_key(|id| (!(has_spare && self.copies(*id) == 0), !holds(id), self.copies(*id)));
        let members = candidates.get(..self.replication).filter(|_| !current.is_sealed)?;
        (!members.iter().all(holds)).then(|| Generation::on(members.iter().copied()))
    }
}
