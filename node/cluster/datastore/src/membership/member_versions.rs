//! Reports the members whose version is too old to run beside this one.
//!
//! The handshake refuses a peer by its feature level, but versions 0.5 and 0.6 announce the same level. Until the upgrade is
//! finalized, every node therefore asks the members of that level for their version. After that, the handshake refuses both.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin_protocol::feature_level::NEWEST;
use admin_protocol::version::{OLDEST, is_supported};
use consensus::ring::{NodeRecord, NodeState};
use model::NodeId;
use peer::PeerTransport;
use peer::call::GetStatus;
use telemetry::notice::Notices;
use tokio::time::Instant;

use super::ring::RingClient;

const NOTICE: &str = "upgrade";
/// `feature_level` has the first part of this notice.
const NOTICE_PART: u64 = 1;
const POLL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(5);
/// A member may be restarted with another version. The ring's leader needs some work for its status, so members are asked rarely.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(20);

struct ReportedVersion {
    version: String,
    at: Instant,
}

/// Keeps the notice up to date. Ends when the cluster has enabled this program's feature level.
pub(crate) async fn watch(ring: Arc<RingClient>, peers: PeerTransport, notices: Arc<Notices>) {
    let mut reported = BTreeMap::<NodeId, ReportedVersion>::new();
    while let Some(members) = members_to_upgrade(&ring) {
        reported.retain(|id, _| members.iter().any(|member| member.id == *id));
        let is_due = |id: &NodeId| reported.get(id).is_none_or(|last| last.at.elapsed() >= ASK_AGAIN_AFTER);
        let due = Vec::from_iter(members.iter().map(|member| member.id).filter(is_due));
        for (id, status) in peers.ask_all(&due, GetStatus {}, TIMEOUT).await {
            let answer = ReportedVersion {
                version: status.version,
                at: Instant::now(),
            };
            reported.insert(id, answer);
        }
        let versions = members
            .iter()
            .filter_map(|member| Some((&*member.pod, reported.get(&member.id)?.version.as_str())));
        notices.warn_of(NOTICE, NOTICE_PART, notice(versions));
        tokio::time::sleep(POLL).await;
    }
    notices.set_of(NOTICE, NOTICE_PART, None);
}

/// The other members that lack this program's feature level, or `None` if the cluster has enabled it.
fn members_to_upgrade(ring: &RingClient) -> Option<Vec<NodeRecord>> {
    let view = ring.ring_view();
    let others = view.state.nodes.values().filter(|node| node.id != ring.node());
    let older = others.filter(|node| node.feature_level < NEWEST && node.state != NodeState::Lost);
    (view.state.feature_level < NEWEST).then(|| older.cloned().collect())
}

/// `versions` has the name and the version of each member.
fn notice<'a>(versions: impl Iterator<Item = (&'a str, &'a str)>) -> Option<String> {
    let too_old = versions.filter(|(_, version)| !is_supported(version));
    let too_old = Vec::from_iter(too_old.map(|(name, version)| format!("{name} runs {version}")));
    (!too_old.is_empty()).then(|| {
        format!(
            "nodes older than {OLDEST} must not run beside this version, but {}. Restart these nodes with version {OLDEST} or \
             later (docs/operate/upgrades.md)",
            too_old.join(", and ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notice_names_only_the_members_that_are_too_old() {
        assert_eq!(notice([("a", "0.6.0"), ("b", "0.6.3")].into_iter()), None);
        let notice = notice([("a", "0.5.0"), ("b", "0.6.0"), ("c", "0.4.1")].into_iter()).unwrap();
        assert!(notice.contains("but a runs 0.5.0, and c runs 0.4.1."), "{notice}");
    }
}
