//! Tests that a status can be read at a glance: `Ready` stands alone, unused features have no condition, and a planned restart
//! raises no warning.

use crds::ConditionType;
use crds::cluster::status::OperationKind;
use jiff::SignedDuration;
use serde_json::json;

use crate::fixture::Operator;
use crate::kubernetes::Kubernetes;
use crate::stack::{CLUSTER, add_tenant, beside_the_stack, prometheus_source, provide, tenant_path};

#[test]
fn the_manual_names_every_type_and_the_schemas_name_none() {
    let page = include_str!("../../../docs/kubernetes/conditions.md");
    for kind in ConditionType::ALL {
        assert!(
            page.contains(&format!("`{kind}`")) || page.contains(&format!("## {kind}")),
            "{kind}"
        );
    }
    for definition in crds::definitions() {
        let schema = &json!(definition)["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let kind = &schema["properties"]["status"]["properties"]["conditions"]["items"]["properties"]["type"];
        assert!(kind["type"] == "string" && kind["enum"].is_null(), "{kind}");
    }
}

fn types(kubernetes: &Kubernetes, path: &str) -> Vec<String> {
    let conditions = kubernetes.get(path).unwrap()["status"]["conditions"].take();
    let conditions = conditions.as_array().unwrap().iter();
    conditions
        .map(|condition| condition["type"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test]
async fn features_that_are_not_in_use_have_no_condition() {
    // One open node without tenants, TLS or span metrics, beside a Grafana without Loki.
    let kubernetes = beside_the_stack(json!({"spanMetrics": {"enabled": "Never"}})).await;
    provide(&kubernetes, "monitoring", json!([prometheus_source()]));
    kubernetes.runs("a", "main", 4).await;
    let expected = [
        "Ready",
        "Available",
        "Reconciling",
        "Bootstrapped",
        "StorageReady",
        "GrafanaReady",
        "PrometheusReady",
    ];
    assert_eq!(types(&kubernetes, CLUSTER), expected);

    // A bucket without automatic recovery, and a tenant without a Grafana.
    let kubernetes = Kubernetes::new().await;
    let storage = json!({"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "PodIdentity"}});
    let spec = json!({"storage": storage, "auth": {"mode": "Header", "access": {"mode": "Open"}}});
    kubernetes.put(
        CLUSTER,
        json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "spec": spec}),
    );
    add_tenant(&kubernetes, "shop", json!({}));
    kubernetes.runs("a", "main", 4).await;
    let of_cluster = types(&kubernetes, CLUSTER).join(" ");
    assert!(
        of_cluster.contains("TenantsSynced") && !of_cluster.contains("Recoverable"),
        "{of_cluster}"
    );
    assert_eq!(
        types(&kubernetes, &tenant_path("shop")),
        ["Accepted", "Synced", "Ready"]
    );
}

/// Takes a node that does not lead away, and returns its pod.
fn take_follower_down(operator: &mut Operator) -> String {
    let observed = &mut operator.observed;
    let is_follower = |node: &vivace_operator::admin::NodeStatus| node.view.as_ref().unwrap().leader != node.raft_id;
    let pod = observed
        .nodes
        .iter()
        .find(|(_, node)| is_follower(node))
        .unwrap()
        .0
        .clone();
    observed.nodes.remove(&pod);
    observed.pods.get_mut(&pod).unwrap().is_ready = false;
    let views = observed.nodes.values_mut().filter_map(|node| node.view.as_mut());
    for member in views
        .flat_map(|view| &mut view.members)
        .filter(|member| member.pod == pod)
    {
        member.reachable = false;
    }
    pod
}

fn begin_restart(operator: &mut Operator, pod: &str) {
    let operation = &mut operator.observed.saved.operation;
    operation.kind = OperationKind::Restart;
    operation.target = Some(pod.to_owned());
    operation.step = Some("Restart".to_owned());
    operation.step_started_at = Some(operator.observed.now.into());
}

#[tokio::test]
async fn ready_names_the_cause_and_the_remedy() {
    let mut operator = Operator::new().await;
    let pod = take_follower_down(&mut operator);
    operator.reconcile().await;
    let message = operator.condition("Ready").message;
    assert!(message.contains(&format!("{pod} is not ready")), "{message}");
    assert!(
        message.contains(&format!("see kubectl describe pod {pod}")),
        "{message}"
    );

    operator.observed.pods.get_mut(&pod).unwrap().failure_message = Some("ImagePullBackOff".to_owned());
    operator.reconcile().await;
    let message = operator.condition("Ready").message;
    assert!(
        message.contains("ImagePullBackOff") && message.ends_with("revert the last change"),
        "{message}"
    );
}

#[tokio::test]
async fn only_a_voter_that_is_down_unplanned_or_for_long_raises_a_warning() {
    for is_planned in [false, true] {
        let mut operator = Operator::new().await;
        operator.reconcile().await;
        let pod = take_follower_down(&mut operator);
        if is_planned {
            begin_restart(&mut operator, &pod);
            let (_, events) = operator.reconcile().await;
            assert_eq!(events, ["RestartStarted"]);
            assert_eq!(operator.condition("QuorumHealthy").reason, "Restarting");
            operator.observed.now += SignedDuration::from_mins(5);
        }
        assert_eq!(operator.reconcile().await.1, ["QuorumAtRisk"]);
    }
}

#[tokio::test]
async fn the_planned_restart_of_the_only_voter_is_no_lost_quorum() {
    let mut operator = Operator::new().await;
    operator.cluster.voters = 1;
    operator.reconcile().await;
    let pod = take_follower_down(&mut operator);
    for view in operator
        .observed
        .nodes
        .values_mut()
        .filter_map(|node| node.view.as_mut())
    {
        view.leader = None;
        view.has_quorum = false;
    }
    begin_restart(&mut operator, &pod);
    assert_eq!(operator.reconcile().await.1, ["RestartStarted"]);
    operator.observed.now += SignedDuration::from_mins(5);
    assert_eq!(operator.reconcile().await.1, ["QuorumLost"]);
}

#[tokio::test]
async fn a_standalone_node_that_restarts_into_a_ring_loses_no_quorum() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    operator.observed.saved.cluster_id = Some(operator.cluster.uid.clone());
    operator.observed.nodes.clear();
    operator.observed.pods.values_mut().for_each(|pod| pod.is_ready = false);
    let (_, events) = operator.reconcile().await;
    assert!(!events.iter().any(|reason| reason.starts_with("Quorum")), "{events:?}");
    assert_eq!(operator.condition("QuorumHealthy").reason, "Restarting");
}
