//! Under a counted load, a node's blocks move from its volume into a bucket. Then mistakes are made in the spec of its three
//! successors: each is reported, and reverting it ends in a ready cluster.

use std::sync::Arc;

use serde_json::{Value, json};
use vivace_e2e::kube::condition;
use vivace_e2e::kube::isolation::HOST_ADDRESS;
use vivace_e2e::ledger::Ledger;
use vivace_e2e::spans::Workload;

use super::{CLUSTER, Load, PODS, ScenarioContext, TENANT, lifecycle};

const NO_PROGRESS: &str = "ProgressDeadlineExceeded";

/// Each change of the spec with the reason of `Ready` that it leads to, and a part of the message.
fn mistakes() -> Vec<(Value, &'static str, &'static str)> {
    let absent = json!({"name": "absent"});
    vec![
        (
            json!({"image": {"tag": "none", "pullPolicy": "Never"}}),
            NO_PROGRESS,
            "ErrImageNeverPull",
        ),
        (
            json!({"storage": {"s3": {"endpoint": format!("http://{HOST_ADDRESS}:1")}}}),
            "StorageUnreachable",
            "endpoint",
        ),
        (
            json!({"storage": {"credentials": {"secretRef": absent}}}),
            "SecretNotFound",
            "absent",
        ),
        (json!({"resources": {"requests": {"cpu": "500"}}}), NO_PROGRESS, "cpu"),
        (json!({"persistence": {"size": "200Gi"}}), "VolumeResizeFailed", "quota"),
        (
            json!({"serviceAccount": {"create": false, "name": "nobody"}}),
            NO_PROGRESS,
            "nobody",
        ),
        (
            json!({"podTemplate": {"spec": {"nodeSelector": {"pool": "none"}}}}),
            NO_PROGRESS,
            "revert",
        ),
        (
            json!({"tls": {"mode": "Secret", "secretRef": absent}}),
            NO_PROGRESS,
            "create Secret absent",
        ),
        (json!({"replicas": 5, "replicationFactor": 5}), NO_PROGRESS, "quota"),
        (json!({"version": "9.0.0"}), "UpgradeBlocked", "9.0.0"),
        (
            json!({"config": {"flush": {"tail": "1s"}}}),
            "ConfigInvalid",
            "spec.config",
        ),
        (
            json!({"exposure": {"service": {"annotations": {"not a key": "x"}}}}),
            "ObjectRefused",
            "not a key",
        ),
        (json!({"replicas": 1, "replicationFactor": 1}), "Running", "1 of 1"),
    ]
}

pub(crate) async fn run(context: &ScenarioContext<'_>) {
    let ledger = Arc::new(Ledger::new(Workload::starting_now(23), [(0, TENANT.to_owned())]));
    let mut manifests = lifecycle::manifests(context);
    manifests[1]["spec"]["upgrade"]["progressDeadline"] = json!("30s");
    let in_bucket = manifests[1]["spec"].clone();
    manifests[1]["spec"]["size"] = json!("demo");
    manifests[1]["spec"]["storage"] = json!({"type": "Filesystem"});
    context
        .deploy_and_verify("a node without a bucket", &manifests, &ledger)
        .await;
    let load = context.load(&ledger).await;
    blocks_move_into_a_bucket(context, &load, &in_bucket).await;

    let hard = json!({"requests.storage": "150Gi", "pods": "4"});
    let quota =
        json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "small"}, "spec": {"hard": hard}});
    context.kube.apply(&quota).await.unwrap();
    for (mistake, reason, said) in mistakes() {
        context.change(json!({"spec": mistake})).await;
        reported(context, reason, said).await;
        replace_spec(context, &in_bucket).await;
        assert_eq!(context.ready().await["status"]["readyReplicas"], 3);
        load.check(&format!("{mistake} is reverted")).await;
    }
    context.end(&ledger, load).await;
}

async fn blocks_move_into_a_bucket(context: &ScenarioContext<'_>, load: &Load, in_bucket: &Value) {
    let on_volume = context
        .wait("a block", |cluster| {
            cluster["status"]["usage"]["storedSpans"].as_u64() > Some(0)
        })
        .await;
    let pod =
        async || context.kube.get(&format!("{PODS}/main-node-0")).await.unwrap().unwrap()["metadata"]["uid"].take();
    let (before, mut wrong) = (pod().await, in_bucket.clone());
    wrong["storage"]["s3"]["bucket"] = json!("nowhere");
    replace_spec(context, &wrong).await;
    reported(context, "CopyFailed", "bucket").await;
    replace_spec(context, &on_volume["spec"]).await;
    context.ready().await;
    let seen = load.check("a wrong bucket is reverted").await;
    assert!(pod().await == before && seen.writes_refused.is_empty(), "{seen:?}");

    replace_spec(context, in_bucket).await;
    let cluster = context.ready().await;
    assert!(cluster["status"]["storage"]["copiedAt"].is_string() && cluster["status"]["readyReplicas"] == 3);
    load.check("the blocks move into a bucket, and one node becomes three")
        .await;
}

async fn reported(context: &ScenarioContext<'_>, reason: &str, said: &str) {
    let is_reported = |cluster: &Value| {
        let (_, found, message) = condition(cluster, "Ready");
        cluster["status"]["observedGeneration"] == cluster["metadata"]["generation"]
            && found == reason
            && message.contains(said)
    };
    let cluster = context.wait(&format!("{reason}, with {said:?}"), is_reported).await;
    println!("{reason}: {}", condition(&cluster, "Ready").2);
}

async fn replace_spec(context: &ScenarioContext<'_>, spec: &Value) {
    let patch = json!([{"op": "replace", "path": "/spec", "value": spec}]).to_string();
    let replacing = context.kube.call(
        reqwest::Method::PATCH,
        CLUSTER,
        "application/json-patch+json",
        Some(patch),
    );
    let (status, answer) = replacing.await.unwrap();
    assert!(status.is_success(), "{answer}");
}
