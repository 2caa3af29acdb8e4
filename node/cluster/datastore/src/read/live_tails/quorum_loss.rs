//! Quorum loss: tracks groups that have lacked a majority for so long that queries stop waiting for one.
//!
//! Owns [`QuorumLosses`]. A query whose wait for a majority timed out records its start time
//! ([`QuorumLosses::record`]). Once that is [`QUORUM_WAIT`] ago, later queries return the available data at once,
//! marked as partial. [`LiveTails::probe_lost_quorums`] keeps probing and clears the record when the majority is back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::GroupKey;
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{CONFIRM_TIMEOUT, LiveGeneration, LiveTails, LogBound};

/// Long enough for an election, which begins after three seconds without a leader.
pub(super) const QUORUM_WAIT: Duration = Duration::from_secs(4);

/// Interval of the background probes for a lost quorum.
const PROBE_EVERY: Duration = Duration::from_secs(1);

/// Identifies the ring or a shard's Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum QuorumOf {
    Ring,
    Shard(GroupKey),
}

#[derive(Default)]
pub(crate) struct QuorumLosses {
    since: Mutex<BTreeMap<QuorumOf, Instant>>,
    changed: Notify,
}

impl QuorumLosses {
    /// Records that the group has had no quorum since `since` or earlier.
    pub(super) fn record(&self, group: QuorumOf, since: Instant) {
        self.since.lock().entry(group).or_insert(since);
        self.changed.notify_one();
    }

    /// Records that the group has a quorum.
    pub(super) fn clear(&self, group: QuorumOf) {
        self.since.lock().remove(&group);
    }

    /// Whether the quorum has been lost for at least [`QUORUM_WAIT`].
    pub(super) fn is_prolonged(&self, group: QuorumOf) -> bool {
        let since = self.since.lock().get(&group).copied();
        since.is_some_and(|since| since.elapsed() >= QUORUM_WAIT)
    }

    /// Waits until some group lacks a quorum, then returns all that do.
    pub(super) async fn any(&self) -> Vec<QuorumOf> {
        loop {
            let lost: Vec<QuorumOf> = self.since.lock().keys().copied().collect();
            if !lost.is_empty() {
                return lost;
            }
            self.changed.notified().await;
        }
    }
}

impl LiveTails {
    /// Whether the group has a quorum now. After a long outage, returns false without probing.
    pub(super) async fn is_confirmed(&self, group: QuorumOf) -> bool {
        !self.losses.is_prolonged(group) && self.probe_quorum(group).await
    }

    /// Probes for a quorum and records the result. After a successful probe of the ring, its view is as new as this
    /// call.
    async fn probe_quorum(&self, group: QuorumOf) -> bool {
        let begun = Instant::now();
        let has_quorum = match group {
            QuorumOf::Ring => self.ring.refresh(CONFIRM_TIMEOUT).await.is_ok(),
            QuorumOf::Shard(key) => self.has_leader(key).await,
        };
        match has_quorum {
            true => self.losses.clear(group),
            false => self.losses.record(group, begun),
        }
        has_quorum
    }

    /// Whether any member is confirmed as the leader; also true for a retired generation.
    pub(crate) async fn has_leader(&self, key: GroupKey) -> bool {
        let ring = self.ring.ring_view();
        let members = ring.state.map.live_generations().find(|(known, _)| *known == key);
        let Some((_, members)) = members.filter(|(_, members)| !members.is_empty()) else {
            return true;
        };
        let request = members.iter().map(|member| {
            let is_led = self.responds(*member, key, LogBound::Confirmed);
            is_led.map(|is_led| is_led.then_some(()).ok_or(())).boxed()
        });
        futures::future::select_ok(request).await.is_ok()
    }

    /// The live generations of the newest map whose range contains `hash`.
    fn groups_of(&self, hash: u64) -> Vec<QuorumOf> {
        let ring = self.ring.ring_view();
        let generations = LiveGeneration::all_of(&ring.state.map).filter(|one| one.range.contains(hash));
        generations.map(|one| QuorumOf::Shard(one.key)).collect()
    }

    /// Whether a generation whose range contains `hash` is known to have no leader.
    pub(crate) fn is_leaderless(&self, hash: u64) -> bool {
        self.groups_of(hash)
            .iter()
            .any(|group| self.losses.is_prolonged(*group))
    }

    /// Whether the ring or a generation for `hash` has lost its quorum, so that a retry cannot complete the answer.
    pub(crate) async fn has_lost_quorum(&self, hash: u64) -> bool {
        let group = self.groups_of(hash).into_iter().chain([QuorumOf::Ring]);
        let probes =
            group.map(|group| async move { !self.is_confirmed(group).await && self.losses.is_prolonged(group) });
        let found = futures::future::join_all(probes).await;
        found.contains(&true)
    }

    /// Probes in the background for the return of lost quorums.
    pub(crate) async fn probe_lost_quorums(self: Arc<Self>, stop: CancellationToken) {
        let probing = async {
            loop {
                let lost = self.losses.any().await;
                let probes = lost.into_iter().map(|group| self.probe_quorum(group));
                futures::future::join_all(probes).await;
                tokio::time::sleep(PROBE_EVERY).await;
            }
        };
        stop.run_until_cancelled(probing).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn queries_stop_waiting_after_a_long_quorum_loss() {
        let losses = QuorumLosses::default();
        let begun = Instant::now();
        assert!(losses.any().now_or_never().is_none() && !losses.is_prolonged(QuorumOf::Ring));
        tokio::time::advance(QUORUM_WAIT / 2).await;
        losses.record(QuorumOf::Ring, begun);
        assert!(!losses.is_prolonged(QuorumOf::Ring), "an election may be in progress");
        tokio::time::advance(QUORUM_WAIT / 2).await;
        losses.record(QuorumOf::Ring, Instant::now());
        assert!(losses.is_prolonged(QuorumOf::Ring), "the earliest record counts");
        assert_eq!(losses.any().await, [QuorumOf::Ring]);
        losses.clear(QuorumOf::Ring);
        assert!(!losses.is_prolonged(QuorumOf::Ring));
        assert!(losses.any().now_or_never().is_none());
    }
}
