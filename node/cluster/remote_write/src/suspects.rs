//! Finds the metrics that a receiver refuses, by bisection, so that they cost the others no samples. No I/O.
//!
//! The metrics of a refused request are sent in ever smaller groups. One that is refused alone is quarantined: it is left out for as
//! long as it has been refused so far, and then retried apart from the healthy ones. A receiver that refuses everything for a while
//! is therefore written to again within that same time.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use super::round::{Member, WriteBatch};

/// The longest time between two attempts with a refused metric.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// The number of groups into which the metrics of a refused request are split.
const PARTS: usize = 8;
/// Maximum number of groups. Without it, a receiver that refuses everything would get one request per metric.
pub(super) const GROUPS_MAX: usize = 64;
/// A group that is unresolved for this long is dropped: its series no longer exist.
const GROUP_AGE_MAX: Duration = Duration::from_secs(1_800);

#[derive(Debug, Default)]
pub(super) struct Suspects {
    groups: BTreeMap<u32, Group>,
    next_group: u32,
    quarantined: HashMap<Member, Quarantine>,
}

#[derive(Debug)]
struct Group {
    since: Duration,
    members: Vec<Member>,
}

#[derive(Debug)]
struct Quarantine {
    since: Duration,
    retry_at: Duration,
}

/// The result of a refused request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    Undecided,
    /// Its only metric is refused alone for the first time.
    Quarantined,
}

impl Suspects {
    /// The metrics that are sent separately in this round, with their group; `None` for those that are left out.
    pub(super) fn isolated(&mut self, now: Duration) -> HashMap<Member, Option<u32>> {
        let expired = self
            .groups
            .extract_if(.., |_, group| group.since + GROUP_AGE_MAX <= now);
        for member in expired.flat_map(|(_, group)| group.members) {
            self.quarantined.remove(&member);
        }
        let grouped = self.grouped();
        let due = self
            .quarantined
            .iter()
            .filter(|(member, quarantine)| quarantine.retry_at <= now && !grouped.contains_key(member));
        let due = Vec::from_iter(due.map(|(member, _)| *member));
        if !due.is_empty() && self.groups.len() < GROUPS_MAX {
            self.add_group(due, now);
        }
        let left_out = self.quarantined.keys().map(|member| (*member, None));
        let sent = self.grouped().into_iter().map(|(member, group)| (member, Some(group)));
        left_out.chain(sent).collect()
    }

    pub(super) fn has_quarantined(&self) -> bool {
        !self.quarantined.is_empty()
    }

    /// Releases the metrics of an accepted request. First points prove nothing about the samples that follow them.
    pub(super) fn accepted(&mut self, batch: &WriteBatch) {
        let group = batch.group.filter(|_| !batch.is_first);
        if let Some(group) = group.and_then(|group| self.groups.remove(&group)) {
            for member in &group.members {
                self.quarantined.remove(member);
            }
        }
    }

    /// Splits the metrics of a refused request into smaller groups, or quarantines its only one.
    pub(super) fn refused(&mut self, batch: &WriteBatch, now: Duration) -> Finding {
        let members = match batch.group.and_then(|group| self.groups.remove(&group)) {
            Some(group) => group.members,
            None => {
                let grouped = self.grouped();
                let is_new = |member: &Member| !grouped.contains_key(member) && !self.quarantined.contains_key(member);
                let distinct = BTreeSet::from_iter(batch.members.iter().copied());
                distinct.into_iter().filter(is_new).collect()
            }
        };
        if let [only] = members.as_slice() {
            return self.quarantine(*only, now);
        }
        if !members.is_empty() && self.groups.len() + PARTS <= GROUPS_MAX {
            for part in members.chunks(members.len().div_ceil(PARTS)) {
                self.add_group(part.to_vec(), now);
            }
        }
        Finding::Undecided
    }

    fn quarantine(&mut self, member: Member, now: Duration) -> Finding {
        let known_since = self.quarantined.get(&member).map(|quarantine| quarantine.since);
        let since = known_since.unwrap_or(now);
        let retry_at = now + now.saturating_sub(since).min(RETRY_AFTER_MAX);
        self.quarantined.insert(member, Quarantine { since, retry_at });
        known_since.map_or(Finding::Quarantined, |_| Finding::Undecided)
    }

    fn add_group(&mut self, members: Vec<Member>, since: Duration) {
        self.next_group = self.next_group.wrapping_add(1);
        self.groups.insert(self.next_group, Group { since, members });
    }

    fn grouped(&self) -> HashMap<Member, u32> {
        let groups = self.groups.iter();
        groups
            .flat_map(|(id, group)| group.members.iter().map(|member| (*member, *id)))
            .collect()
    }
}
