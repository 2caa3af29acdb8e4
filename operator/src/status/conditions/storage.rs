//! The storage condition: the bucket's health according to the Secret, the nodes, or a node's termination message.

use crate::admin::{RESTORE_FAILED, StorageProblem, StorageView, names_prefix_owner, storage_problem_in};
use crate::names;
use crate::observe::state::ObservedCluster;
use crate::plan::{ClusterView, Stall};

/// The reason while the bucket's health is unknown; not a storage fault.
pub(super) const NOT_CHECKED: &str = "WaitingForNodes";
/// Prefix of a node's storage errors, which already include a remedy (`object_store_client::advice`).
const BY_NODE: &str = "object store: ";

/// The condition's reason for a storage problem.
fn storage_reason(problem: StorageProblem) -> &'static str {
    match problem {
        StorageProblem::AccessDenied => "AccessDenied",
        StorageProblem::BucketNotFound => "BucketNotFound",
        StorageProblem::Unreachable => "StorageUnreachable",
        StorageProblem::Fenced => "Fenced",
        StorageProblem::ObjectsMissing => "ObjectsMissing",
        StorageProblem::Full => "BucketFull",
    }
}

/// The default remedy, for messages that include none.
fn remedy(problem: StorageProblem) -> &'static str {
    match problem {
        StorageProblem::AccessDenied => "correct the Secret's keys, or their permissions in the bucket's policy",
        StorageProblem::BucketNotFound => "create the bucket, or correct its name in spec.storage",
        StorageProblem::Unreachable => "check the endpoint in spec.storage, and that pods of this namespace reach it",
        StorageProblem::Fenced => {
            "send spans to the cluster that has the prefix now, and salvage the spans that are still on the volumes"
        }
        StorageProblem::Full => "raise the bucket's quota, or shorten the retention",
        StorageProblem::ObjectsMissing => {
            "restore the objects, and find the lifecycle rule or the job that deletes them"
        }
    }
}

/// The stall of a cluster whose prefix has another owner.
pub(super) fn fenced(view: &ClusterView<'_>) -> Option<Stall> {
    let is_fenced = |storage: &StorageView| {
        matches!(
            storage,
            StorageView::Unusable {
                problem: StorageProblem::Fenced,
                ..
            }
        )
    };
    let name = &view.cluster.name;
    view.observed.nodes.values().any(|node| is_fenced(&node.storage)).then(|| Stall {
        reason: storage_reason(StorageProblem::Fenced),
        message: format!(
            "another cluster has taken {} in the bucket, so this one refuses spans. First copy a volume, and save its unflushed \
             spans with `vivace salvage`. Then delete this cluster, or take the prefix back: kubectl delete pvc,pod -l {}, and \
             once the reason is PrefixInUse or VolumesLost, kubectl tracing restore {name} --force",
            view.cluster.prefix,
            names::nodes_selector(name)
        ),
    })
}

/// Status, reason and message of `StorageReady`.
pub(super) fn storage_condition(
    observed: &ObservedCluster,
    failure_message: Option<&str>,
) -> (bool, &'static str, String) {
    if let Some((reason, message)) = &observed.lookups.credentials_problem {
        return (false, reason, message.clone());
    }
    let views = observed.nodes.values().map(|node| &node.storage);
    let mut is_usable = false;
    for view in views {
        match view {
            StorageView::Unusable { problem, message } => return (false, storage_reason(*problem), message.clone()),
            StorageView::Usable { .. } => is_usable = true,
            StorageView::Unknown => {}
        }
    }
    let is_past_the_store = |message: &str| names_prefix_owner(message) || message.contains(RESTORE_FAILED);
    if is_usable || failure_message.is_some_and(is_past_the_store) {
        return (true, "Usable", "the object store answers the nodes".to_owned());
    }
    match failure_message.and_then(|message| Some((storage_problem_in(message)?, message))) {
        Some((problem, message)) if message.contains(BY_NODE) => (false, storage_reason(problem), message.to_owned()),
        Some((problem, message)) => (
            false,
            storage_reason(problem),
            format!("{message}; {}", remedy(problem)),
        ),
        None => (
            false,
            NOT_CHECKED,
            "no node has checked the object store yet: wait".to_owned(),
        ),
    }
}

#[cfg(test)]
mod tests {
    //! Tests the reason and remedy for object store errors.

    use super::*;

    #[test]
    fn the_remedy_matches_the_error_and_is_not_repeated() {
        let message_for = |error: &str| storage_condition(&ObservedCluster::default(), Some(error)).2;
        let refused = message_for("error sending request: Connection refused");
        assert!(refused.contains("endpoint") && !refused.contains("Secret"), "{refused}");
        assert!(message_for("403 Forbidden").contains("Secret"));
        let by_node = "object store: cannot write probe: it cannot be reached: check endpoint and network (refused)";
        assert_eq!(message_for(by_node), by_node);
    }

    #[test]
    fn a_prefix_owner_error_proves_the_store_usable() {
        let error = "the prefix \"a/b\" of the object store belongs to cluster 0f, and this data directory is new";
        let (is_usable, reason, _) = storage_condition(&ObservedCluster::default(), Some(error));
        assert_eq!((is_usable, reason), (true, "Usable"));
    }
}
