//! How the nodes lie in zones, and whether the cluster outlives the loss of any one. Pure.
//!
//! Nodes spread copies and votes as evenly as their zones allow (`datastore::membership::placement`). So the pods' zones
//! decide whether some zone has to hold a majority, and an uneven count of pods alone does not matter.

use std::collections::BTreeMap;

use super::state::ObservedCluster;
use crate::admin::Role;
use crate::cluster::Cluster;

/// The zone of each pod: that of its machine, or while it has none, the one that the ring has recorded.
pub fn of_pods(observed: &ObservedCluster) -> BTreeMap<&str, &str> {
    let members = observed
        .members()
        .filter(|member| observed.pods.contains_key(&member.pod));
    let recorded = members.filter_map(|member| Some((member.pod.as_str(), member.zone.as_deref()?)));
    let of_machines = observed.external_state.placement.zones.iter();
    recorded
        .chain(of_machines.map(|(pod, zone)| (pod.as_str(), zone.as_str())))
        .collect()
}

/// The zones of a replicated cluster's pods.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout<'a> {
    pods_by_zone: BTreeMap<&'a str, Vec<&'a str>>,
    copies: usize,
    voters: usize,
}

impl<'a> Layout<'a> {
    pub fn of(cluster: &Cluster, observed: &'a ObservedCluster) -> Option<Self> {
        Self::new(cluster, observed, &of_pods(observed))
    }

    /// `None` if the cluster outlives no loss at all, or too few pods have a zone to tell.
    pub fn new(cluster: &Cluster, observed: &ObservedCluster, zones: &BTreeMap<&'a str, &'a str>) -> Option<Self> {
        let copies = cluster.replication_factor as usize;
        if copies < 3 || cluster.voters < 3 || zones.len() < copies {
            return None;
        }
        // Unless the spec fixes their number, the ring chooses more voters as it grows.
        let voting = observed.members().filter(|member| member.role == Role::Voter).count();
        let voters = voting.max(cluster.voters as usize).min(zones.len());
        let mut pods_by_zone: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (pod, zone) in zones {
            pods_by_zone.entry(zone).or_default().push(pod);
        }
        Some(Self {
            pods_by_zone,
            copies,
            voters: voters - usize::from(voters.is_multiple_of(2)),
        })
    }

    /// The copies and votes beyond a minority that one zone has to hold; 0 if any zone may be lost.
    pub fn excess(&self) -> usize {
        let of_group = |size: usize| {
            let room = |share: usize| {
                self.pods_by_zone
                    .values()
                    .map(|pods| pods.len().min(share))
                    .sum::<usize>()
            };
            let share = (1..size).find(|share| room(*share) >= size).unwrap_or(size);
            share.saturating_sub(size / 2)
        };
        of_group(self.copies) + of_group(self.voters)
    }

    pub fn zones(&self) -> impl Iterator<Item = &'a str> {
        self.pods_by_zone.keys().copied()
    }

    /// The zone with the most pods, and these. Among equals it is that of the last pod, so that a pod which the scheduler has put
    /// into another full zone is chosen again, and waits for its retry.
    pub fn fullest(&self) -> (&'a str, &[&'a str]) {
        let zones = self.pods_by_zone.iter();
        let (zone, pods) = zones
            .max_by_key(|(_, pods)| (pods.len(), pods.last()))
            .expect("a layout has pods");
        (zone, pods)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_holds_a_majority_only_if_the_others_have_too_few_pods() {
        for (pods, copies, voters, excess) in [
            (&[1, 1, 1][..], 3, 3, 0),
            (&[2, 1], 3, 3, 2),
            (&[3], 3, 3, 4),
            (&[6, 6], 3, 3, 2),
            (&[10, 1, 1], 3, 3, 0),
            (&[10, 1, 1], 3, 5, 1),
            (&[9, 2, 1], 3, 5, 0),
            (&[2, 2, 1], 5, 5, 0),
        ] {
            let zones = ["a", "b", "c"].into_iter().zip(pods);
            let layout = Layout {
                pods_by_zone: zones.map(|(zone, pods)| (zone, vec!["pod"; *pods])).collect(),
                copies,
                voters,
            };
            assert_eq!(layout.excess(), excess, "{pods:?}, {copies} copies, {voters} voters");
        }
    }
}
