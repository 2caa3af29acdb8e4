//! A resource that is deleted and applied again: the Secrets that its clients have copied survive, and its tenants
//! block nothing.

use std::sync::Arc;

use serde_json::{Value, json};
use vivace_operator::orphans;

use crate::kubernetes::Kubernetes;

const CLUSTER: &str = "tracing.vivace.dev/v1alpha1/a/tracingclusters/shop";
const TENANT: &str = "tracing.vivace.dev/v1alpha1/a/tracingtenants/web";
const FINALIZER: &str = "tracing.vivace.dev/cleanup";

fn cluster(more: Value) -> Value {
    let mut spec = json!({
        "storage": {"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}},
        "auth": {"access": {"mode": "Required"}},
        "clientTls": {"mode": "SelfSigned"},
    });
    crate::kubernetes::merge(&mut spec, &more);
    json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "spec": spec})
}

/// The Secrets of a cluster `shop` whose contents clients or nodes have copied.
const KEPT: [&str; 5] = [
    "shop-ca",
    "shop-peer-tls",
    "shop-client-ca",
    "shop-client-tls",
    "shop-access",
];

fn secret(kubernetes: &Kubernetes, name: &str) -> Option<Value> {
    kubernetes.get(&format!("v1/a/secrets/{name}"))
}

/// The token that the ledger records for a Secret.
fn ledger_token(kubernetes: &Kubernetes, secret_id: &str) -> Value {
    let ledger = secret(kubernetes, "shop-access").unwrap()["data"]["tokens.json"].take();
    let ledger: k8s_openapi::ByteString = serde_json::from_value(ledger).unwrap();
    let mut ledger: Value = serde_json::from_slice(&ledger.0).unwrap();
    let entry = ledger[secret_id].take();
    [&entry["token"], &entry["next"]]
        .into_iter()
        .find(|token| token.is_string())
        .unwrap()
        .clone()
}

#[tokio::test]
async fn secrets_are_retained_with_the_volumes() {
    let kubernetes = Kubernetes::new().await;
    kubernetes.put(CLUSTER, cluster(json!({})));
    kubernetes.runs("a", "shop", 8).await;
    let before = KEPT.map(|name| secret(&kubernetes, name).unwrap_or_else(|| panic!("{name}"))["data"].take());
    let token = ledger_token(&kubernetes, "a/trc-shop-read");
    // With these owner references the garbage collector would delete the Secrets.
    let uid = kubernetes.get(CLUSTER).unwrap()["metadata"]["uid"].take();
    let owner = json!([{"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "name": "shop", "uid": uid, "controller": true}]);
    for name in KEPT {
        kubernetes.put(
            &format!("v1/a/secrets/{name}"),
            json!({"metadata": {"ownerReferences": owner}}),
        );
    }
    kubernetes.delete(CLUSTER);
    kubernetes.runs("a", "shop", 3).await;
    assert_eq!(kubernetes.get(CLUSTER), None);
    kubernetes.put(CLUSTER, cluster(json!({})));
    kubernetes.runs("a", "shop", 8).await;
    let after = KEPT.map(|name| secret(&kubernetes, name).unwrap_or_else(|| panic!("{name}"))["data"].take());
    // The ledger is not compared, because it records the uid of its resource.
    assert_eq!(before[..4], after[..4]);
    assert_eq!(ledger_token(&kubernetes, "a/trc-shop-read"), token);
    let writes = kubernetes.writes();
    kubernetes.runs("a", "shop", 3).await;
    assert_eq!(kubernetes.writes(), writes, "a settled cluster must get no writes");
}

/// The resource may be deleted without its finalizer running: its CRD is deleted, or the finalizer is removed by hand.
#[tokio::test]
async fn kept_secrets_have_no_owner_reference() {
    let kubernetes = Kubernetes::new().await;
    kubernetes.put(CLUSTER, cluster(json!({})));
    kubernetes.runs("a", "shop", 8).await;
    let uid = kubernetes.get(CLUSTER).unwrap()["metadata"]["uid"].take();
    let owner = json!([{"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "name": "shop", "uid": uid, "controller": true}]);
    kubernetes.put(
        "v1/a/secrets/shop-client-ca",
        json!({"metadata": {"ownerReferences": owner}}),
    );
    kubernetes.runs("a", "shop", 2).await;
    for name in KEPT {
        let owners = secret(&kubernetes, name).unwrap()["metadata"]["ownerReferences"].take();
        assert_eq!(owners, Value::Null, "{name}");
    }
}

#[tokio::test]
async fn secrets_are_deleted_with_the_volumes() {
    let kubernetes = Kubernetes::new().await;
    kubernetes.put(CLUSTER, cluster(json!({"deletionPolicy": "DeletePVCs"})));
    kubernetes.runs("a", "shop", 8).await;
    // Secrets of another cluster and of a user.
    let other = json!({"metadata": {"labels": {"tracing.vivace.dev/cluster": "shop-eu", "app.kubernetes.io/instance": "shop-eu"}}});
    kubernetes.put("v1/a/secrets/shop-eu-ca", other);
    kubernetes.put("v1/a/secrets/trc-shop-write", json!({"data": {"token": ""}}));
    kubernetes.delete(CLUSTER);
    kubernetes.runs("a", "shop", 8).await;
    assert_eq!(kubernetes.get(CLUSTER), None);
    for name in KEPT {
        assert_eq!(secret(&kubernetes, name), None);
    }
    assert!(secret(&kubernetes, "shop-eu-ca").is_some() && secret(&kubernetes, "trc-shop-write").is_some());
}

fn tenant(finalizers: Value) -> Value {
    json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1",
        "kind": "TracingTenant",
        "metadata": {"finalizers": finalizers},
        "spec": {"clusterRef": {"name": "shop"}, "deletionPolicy": "Delete"},
    })
}

/// One reconciliation of the tenant controller.
async fn reconcile_tenant(kubernetes: &Kubernetes) {
    if let Some(tenant) = kubernetes.get(TENANT) {
        let tenant = serde_json::from_value(tenant).unwrap();
        orphans::reconcile(Arc::new(tenant), kubernetes.shared_context())
            .await
            .unwrap();
    }
}

fn ready(kubernetes: &Kubernetes) -> Value {
    let conditions = kubernetes.get(TENANT).unwrap()["status"]["conditions"].take();
    let conditions = conditions.as_array().cloned().unwrap_or_default();
    let ready = conditions.into_iter().find(|condition| condition["type"] == "Ready");
    ready.map(|ready| ready["reason"].clone()).unwrap_or_default()
}

#[tokio::test]
async fn a_tenant_with_policy_delete_is_released_when_its_cluster_is_deleted() {
    // Deleted before the cluster, as happens when their namespace is deleted, or after it.
    for is_first in [true, false] {
        let kubernetes = Kubernetes::new().await;
        kubernetes.put(CLUSTER, cluster(json!({"auth": {"mode": "Header"}})));
        kubernetes.put(TENANT, tenant(json!([])));
        kubernetes.runs("a", "shop", 8).await;
        assert_eq!(
            kubernetes.get(TENANT).unwrap()["metadata"]["finalizers"],
            json!([FINALIZER])
        );
        // A bootstrapped cluster may have spans.
        kubernetes.put(CLUSTER, json!({"status": {"bootstrapped": true}}));
        if is_first {
            kubernetes.delete(TENANT);
            kubernetes.runs("a", "shop", 2).await;
            reconcile_tenant(&kubernetes).await;
            assert!(kubernetes.get(TENANT).is_some(), "its spans are not deleted yet");
        }
        kubernetes.delete(CLUSTER);
        kubernetes.runs("a", "shop", 3).await;
        assert_eq!(kubernetes.get(CLUSTER), None);
        if !is_first {
            assert_eq!(ready(&kubernetes), "ClusterNotFound");
            kubernetes.delete(TENANT);
        }
        assert_eq!(kubernetes.get(TENANT), None);
        let is_warned = kubernetes
            .events()
            .iter()
            .any(|event| event["reason"] == "SpansNotDeleted");
        assert_eq!(
            is_warned, is_first,
            "only a tenant that awaits the deletion of its spans gets the warning"
        );
    }
}

/// The cluster was deleted while the operator was down, or it never existed.
#[tokio::test]
async fn an_orphaned_tenant_loses_its_finalizer() {
    let kubernetes = Kubernetes::new().await;
    kubernetes.put(TENANT, tenant(json!([FINALIZER, "somebody/else"])));
    reconcile_tenant(&kubernetes).await;
    assert_eq!(
        kubernetes.get(TENANT).unwrap()["metadata"]["finalizers"],
        json!(["somebody/else"])
    );
    assert_eq!(ready(&kubernetes), "ClusterNotFound");
    let writes = kubernetes.writes();
    reconcile_tenant(&kubernetes).await;
    assert_eq!(kubernetes.writes(), writes, "the status is written only once");

    kubernetes.put(TENANT, json!({"metadata": {"finalizers": [FINALIZER]}}));
    kubernetes.delete(TENANT);
    assert!(kubernetes.get(TENANT).is_some());
    reconcile_tenant(&kubernetes).await;
    assert_eq!(kubernetes.get(TENANT), None);
}
