//! The conditions of a cluster and its tenant during faults. They are recorded in `testdata/argocd.json`, on which the
//! end-to-end suite runs the health checks for Argo CD.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::{Value, json};
use vivace_operator::admin::{StorageProblem, StorageView, limits_hash};
use vivace_operator::status::by_type;

use crate::fixture::Operator;
use crate::golden::check;

/// The conditions that the health checks read.
const READ: [&str; 9] = [
    "Ready",
    "Available",
    "Stalled",
    "Reconciling",
    "Paused",
    "Bootstrapped",
    "QuorumHealthy",
    "ReplicationHealthy",
    "StorageReady",
];

async fn operator_in(state: &str) -> Operator {
    let mut operator = Operator::new().await;
    let limits = limits_hash(&operator.cluster.settings.limits);
    for node in operator.observed.nodes.values_mut() {
        node.limits = Some(limits.clone());
    }
    operator.reconcile().await;
    let observed = &mut operator.observed;
    let views = observed.nodes.values_mut().filter_map(|node| node.view.as_mut());
    match state {
        "node_down" => {
            let (pod, _) = observed.nodes.pop_last().unwrap();
            observed.pods.get_mut(&pod).unwrap().is_ready = false;
        }
        "bucket_lost" => {
            observed.nodes.values_mut().next().unwrap().storage = StorageView::Unusable {
                problem: StorageProblem::BucketNotFound,
                message: "there is no such bucket".to_owned(),
            };
        }
        "quorum_lost" => views.for_each(|view| {
            view.leader = None;
            view.has_quorum = false;
        }),
        "shard_lost" => views.for_each(|view| view.shards.unavailable = 1),
        "paused" => operator.cluster.spec.paused = true,
        _ => {}
    }
    operator.reconcile().await;
    operator
}

fn brief(conditions: &[Condition]) -> Vec<Value> {
    let read = conditions.iter().filter(|one| READ.contains(&one.type_.as_str()));
    read.map(|one| json!({"type": one.type_, "status": one.status, "reason": one.reason, "message": one.message}))
        .collect()
}

#[tokio::test]
async fn a_tenant_is_ready_while_its_spans_are_accepted() {
    let mut recorded = json!({});
    for (state, reason) in [
        ("healthy", "Synced"),
        ("node_down", "Synced"),
        ("bucket_lost", "Synced"),
        ("quorum_lost", "ClusterUnavailable"),
        ("shard_lost", "ClusterUnavailable"),
        ("paused", "Synced"),
    ] {
        let operator = Box::pin(operator_in(state)).await;
        let of_tenant = &operator.tenant_status().conditions;
        let ready = by_type(of_tenant)["Ready"];
        assert_eq!(ready.reason, reason, "{state}");
        assert_eq!(ready.status, operator.condition("Available").status, "{state}");
        let status = operator.status();
        let ring = json!({"unavailable": json!(status.ring)["unavailable"]});
        recorded[state] = json!({
            "TracingCluster": {"conditions": brief(&status.conditions), "ring": ring},
            "TracingTenant": {"conditions": brief(of_tenant)},
        });
    }
    check("argocd.json", &format!("{recorded:#}\n"));
}
