//! Disaster recovery: rebuilds a cluster that has lost all volumes from its bucket.
//!
//! The founder does the rebuild (`cluster.rebuild` in its settings). Without approval it starts empty, finds that the
//! bucket belongs to a cluster whose nodes do not respond, logs that and exits. A user approves with the uid of the
//! founder's new volume claim, so that the approval covers this loss and no later one. If the bucket's cluster is alive or
//! hibernated, only a forced rebuild goes ahead, and fences it.
//!
//! `spec.storage.recovery: Automatic` is a standing approval. **Always holds:** it never forces, never applies while a claim is
//! left that may hold unflushed spans, and does not take the restart of an owner at another site for its loss. The founder refuses
//! it if the owner is too old to be fenced.

use std::time::Duration;

use crds::cluster::status::OperationKind;
use crds::cluster::storage::{Recovery, StorageType};
use jiff::Timestamp;

use super::{ClusterView, NextStep, OperationReadiness, PlannedAction, Stall, founder};
use crate::admin::{OWNER_HIBERNATED, OWNER_NOT_FENCEABLE, PREFIX_IN_USE, RESTORE_FAILED};
use crate::cluster::Cluster;
use crate::names;
use crate::objects::Rebuild;
use crate::observe::state::{ObservedClaim, ObservedCluster};

/// The advice in a node's error when the bucket belongs to a cluster that it cannot find
/// (`datastore::joining::bootstrap_mode`).
const REBUILD_ADVICE: &str = "vivace catalog rebuild";

/// The advice in a node's error when the catalog checkpoint in the bucket is unusable.
const WITHOUT_ROOT: &str = "vivace catalog rebuild --without-root";

/// The sight of a running owner is saved this often.
const OWNER_SEEN_INTERVAL: Duration = Duration::from_secs(60);

/// The approved rebuild, while no node belongs to a cluster.
pub fn approved(cluster: &Cluster, observed: &ObservedCluster) -> Option<Rebuild> {
    let declared = is_declared(cluster) && observed.nodes.is_empty() && automatic_blocker(cluster, observed).is_none();
    by_annotation(cluster, observed).or(declared.then_some(Rebuild {
        without_root: false,
        force: false,
        unattended: true,
    }))
}

fn is_declared(cluster: &Cluster) -> bool {
    let storage = &cluster.spec.storage;
    storage.recovery == Recovery::Automatic && storage.r#type != StorageType::Filesystem
}

/// Why `spec.storage.recovery` does not apply.
fn automatic_blocker(cluster: &Cluster, observed: &ObservedCluster) -> Option<String> {
    let mut claims = observed.claims.iter();
    let used = claims.find(|(name, claim)| may_hold_spans(cluster, observed, name, claim));
    let wait = cluster
        .spec
        .persistence
        .auto_replace_after
        .duration()
        .unwrap_or_default();
    let is_recent = |seen| wait.is_zero() || observed.since(seen) < wait + OWNER_SEEN_INTERVAL;
    if let Some((name, _)) = used {
        Some(format!("claim {name} may hold spans that the bucket lacks"))
    } else {
        let message = "that cluster was seen running, and has not been silent for spec.persistence.autoReplaceAfter";
        observed
            .saved
            .owner_seen_at
            .is_some_and(is_recent)
            .then(|| message.to_owned())
    }
}

/// A backup tool may bring a claim back with its annotations and an empty volume. Such a claim counts only until its pod
/// runs: a node that finds data on it answers the founder.
fn may_hold_spans(cluster: &Cluster, observed: &ObservedCluster, name: &str, claim: &ObservedClaim) -> bool {
    let is_recreated = claim.used_as.as_ref().is_some_and(|uid| *uid != claim.uid);
    // The founder rebuilds only on an empty volume.
    let is_founders = name == names::claim(&founder(cluster));
    let is_mounted = || {
        observed
            .pods
            .iter()
            .any(|(pod, seen)| names::claim(pod) == name && seen.ip.is_some())
    };
    claim.blocks_at.is_some() && claim.retired.is_none() && !(is_recreated && (is_founders || is_mounted()))
}

/// The time to save as the last sight of a running owner.
pub(super) fn owner_seen_at(view: &ClusterView<'_>) -> Option<Timestamp> {
    let saved = view.observed.saved.owner_seen_at;
    let is_stale = saved.is_none_or(|seen| view.observed.since(seen) >= OWNER_SEEN_INTERVAL);
    if is_declared(view.cluster) && is_in_use(view) && is_stale {
        return Some(view.observed.now);
    }
    saved.filter(|_| view.observed.nodes.is_empty())
}

/// The rebuild whose annotation names the uid of the founder's claim.
fn by_annotation(cluster: &Cluster, observed: &ObservedCluster) -> Option<Rebuild> {
    let claim = observed.claims.get(&names::claim(&founder(cluster)))?;
    let written = super::annotation(cluster, names::REBUILD)?;
    let (written, force) = match written.strip_suffix(names::REBUILD_FORCE) {
        Some(rest) => (rest, true),
        None => (written, false),
    };
    let (uid, without_root) = match written.strip_suffix(names::REBUILD_WITHOUT_ROOT) {
        Some(uid) => (uid, true),
        None => (written, false),
    };
    let has_no_cluster = observed.nodes.values().all(|node| node.cluster_id.is_none());
    (has_no_cluster && uid == claim.uid).then_some(Rebuild {
        without_root,
        force,
        unattended: false,
    })
}

/// Whether the founder exited because it could not reach the bucket's cluster.
fn is_lost(view: &ClusterView<'_>, founder: &str) -> bool {
    view.node(founder).is_none() && (has_logged(view, founder, REBUILD_ADVICE) || is_in_use(view))
}

fn is_in_use(view: &ClusterView<'_>) -> bool {
    use_of_prefix(view).is_some()
}

/// The founder's words for an owner that is running or hibernated.
fn use_of_prefix(view: &ClusterView<'_>) -> Option<&'static str> {
    let founder = founder(view.cluster);
    [PREFIX_IN_USE, OWNER_HIBERNATED]
        .into_iter()
        .find(|words| has_logged(view, &founder, words))
}

fn is_unfenceable(view: &ClusterView<'_>) -> bool {
    has_logged(view, &founder(view.cluster), OWNER_NOT_FENCEABLE)
}

/// The approved rebuild, unless the founder has refused such a one.
fn permitted(view: &ClusterView<'_>) -> Option<Rebuild> {
    approved(view.cluster, view.observed)
        .filter(|rebuild| rebuild.force || !is_in_use(view))
        .filter(|rebuild| !rebuild.unattended || !is_unfenceable(view))
}

/// Whether the founder's termination message contains this text.
fn has_logged(view: &ClusterView<'_>, founder: &str, text: &str) -> bool {
    let last = view.pod(founder).and_then(|pod| pod.failure_message.as_deref());
    last.is_some_and(|last| last.contains(text))
}

/// A rebuild is due if the status records a ring that the founder cannot find.
pub(super) fn due(view: &ClusterView<'_>) -> OperationReadiness {
    if view.ring().is_some() || !is_lost(view, &founder(view.cluster)) {
        return OperationReadiness::No;
    }
    match permitted(view) {
        Some(_) => OperationReadiness::begin(OperationKind::Bootstrap, "the cluster is rebuilt from its bucket"),
        None => OperationReadiness::Blocked(stall(view)),
    }
}

/// The next step for a founder that cannot find its cluster.
pub(super) fn step(view: &ClusterView<'_>) -> Option<NextStep> {
    let founder = founder(view.cluster);
    if let Some(stall) = restore_failed(view, &founder) {
        return Some(NextStep::Stall(stall));
    }
    if !is_lost(view, &founder) {
        return None;
    }
    match permitted(view) {
        None => return Some(NextStep::Stall(stall(view))),
        Some(Rebuild {
            without_root: false, ..
        }) if has_logged(view, &founder, WITHOUT_ROOT) => {
            return Some(NextStep::Stall(catalog_damaged(view)));
        }
        Some(_) => {}
    }
    // Restart the pod: the node reads the approval only at startup, and its crash-loop backoff keeps growing.
    let uid = view.pod(&founder)?.uid.clone();
    Some(NextStep::Do("Rebuild", PlannedAction::DeletePod { pod: founder, uid }))
}

/// The stall for a founder that cannot read the backup. It keeps trying, and never begins empty instead.
fn restore_failed(view: &ClusterView<'_>, founder: &str) -> Option<Stall> {
    let last = view.pod(founder)?.failure_message.as_deref()?;
    let error = last[last.rfind(RESTORE_FAILED)?..].trim_end();
    Some(Stall {
        reason: "RestoreFailed",
        message: format!(
            "{error}. Correct spec.backup or its Secret; to begin empty instead, remove spec.backup.restore and set \
             spec.storage.recovery to Manual"
        ),
    })
}

/// Uid of the founder's claim, which the approving annotation must name.
fn uid<'a>(view: &'a ClusterView<'_>) -> &'a str {
    let claim = names::claim(&founder(view.cluster));
    view.observed.claims.get(&claim).map_or("", |claim| &claim.uid)
}

/// The stall for a catalog checkpoint that was lost or damaged together with the volumes.
fn catalog_damaged(view: &ClusterView<'_>) -> Stall {
    Stall {
        reason: "CatalogDamaged",
        message: format!(
            "the copy of the catalog in the bucket, under {}, is unusable; see the node's log. A rebuild without it recovers all blocks, but counts spans twice that were merged shortly before the loss: kubectl annotate trc {} \
             {}={}{} --overwrite",
            view.cluster.prefix,
            view.cluster.name,
            names::REBUILD,
            uid(view),
            names::REBUILD_WITHOUT_ROOT,
        ),
    }
}

fn stall(view: &ClusterView<'_>) -> Stall {
    if let Some(is_in_use) = use_of_prefix(view) {
        return Stall {
            reason: "PrefixInUse",
            message: format!(
                "{} in the bucket {is_in_use}: give this one another spec.storage.prefix. To take the prefix over, after which \
                 the other cluster refuses spans: kubectl tracing restore {} --force",
                view.cluster.prefix, view.cluster.name
            ),
        };
    }
    let uid = uid(view);
    let claims = view.observed.claims.iter();
    let used = claims.filter(|(name, claim)| may_hold_spans(view.cluster, view.observed, name, claim));
    let used = match Vec::from_iter(used.map(|(name, _)| name.as_str())).join(", ") {
        names if names.is_empty() => names,
        names => format!(" A rebuild loses the unflushed spans on {names}, so first get their pods to run."),
    };
    let blocker = automatic_blocker(view.cluster, view.observed).filter(|_| is_declared(view.cluster));
    let blocker = blocker
        .or_else(|| is_unfenceable(view).then(|| format!("that cluster {OWNER_NOT_FENCEABLE}")))
        .map(|why| format!(" Automatic recovery waits, because {why}."))
        .unwrap_or_default();
    Stall {
        reason: "VolumesLost",
        message: format!(
            "{} in the bucket belongs to a cluster whose volumes are not here: bring them back.{used}{blocker} If all are lost permanently, rebuild the cluster from the bucket: kubectl annotate trc {} {}={uid}",
            view.cluster.prefix,
            view.cluster.name,
            names::REBUILD
        ),
    }
}
