//! Whether the nodes reach each remote cluster, as a list and as the condition `RemoteClustersReachable`. Pure.
//!
//! Queries of this cluster alone never wait for another, so the condition does not affect `Ready`.

use crds::ConditionType;
use crds::cluster::remote_clusters::RemoteCluster;
use crds::cluster::status::RemoteClusterStatus;

use super::conditions::Conditions;
use crate::cluster::{Cluster, remote_clusters};
use crate::observe::state::ObservedCluster;

const REACHABLE: &str = "Reachable";

pub(super) fn status(cluster: &Cluster, observed: &ObservedCluster) -> Vec<RemoteClusterStatus> {
    let entries = remote_clusters::entries(&cluster.spec);
    entries.map(|entry| status_of(entry, observed)).collect()
}

/// A cluster is reachable only if every node that has probed it says so.
fn status_of(entry: &RemoteCluster, observed: &ObservedCluster) -> RemoteClusterStatus {
    let views = observed.nodes.values().flat_map(|node| &node.remote_clusters);
    let views = Vec::from_iter(views.filter(|view| view.name == entry.name && view.tenant == entry.local_tenant));
    let problem = views.iter().find_map(|view| view.problem.as_ref());
    let state = match problem {
        Some(_) => "Unreachable",
        None if views.is_empty() => "Unknown",
        None => REACHABLE,
    };
    RemoteClusterStatus {
        name: entry.name.clone(),
        local_tenant: entry.local_tenant.clone(),
        state: state.to_owned(),
        message: problem.map(|problem| format!("{problem:.400}")),
    }
}

pub(super) fn condition(conditions: &mut Conditions<'_>, cluster: &Cluster, observed: &ObservedCluster) {
    let all = status(cluster, observed);
    let failing = Vec::from_iter(all.iter().filter_map(|one| Some((&one.name, one.message.as_ref()?))));
    let (reason, message) = match failing[..] {
        _ if all.is_empty() => return,
        _ if !cluster.runs_0_7 => (
            "NodesTooOld",
            "remote clusters need nodes of 0.7: finish the upgrade".to_owned(),
        ),
        [(name, problem)] => ("Unreachable", format!("remote cluster {name}: {problem}")),
        [(name, problem), ..] => {
            let others = failing.len() - 1;
            (
                "Unreachable",
                format!("remote cluster {name}: {problem}; status.remoteClusters has {others} more"),
            )
        }
        [] if all.iter().all(|one| one.state == REACHABLE) => {
            (REACHABLE, "the nodes reach every remote cluster".to_owned())
        }
        [] => (
            "WaitingForNodes",
            "the nodes have not probed every remote cluster yet: wait a minute".to_owned(),
        ),
    };
    conditions.set(
        ConditionType::RemoteClustersReachable,
        reason == REACHABLE,
        reason,
        message,
    );
}
