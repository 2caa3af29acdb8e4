//! Name conflicts: foreign objects are left unchanged and reported.

use serde_json::{Value, json};

use crate::kubernetes::Kubernetes;

const CLUSTERS: &str = "tracing.vivace.dev/v1alpha1/a/tracingclusters";

/// A cluster of three nodes with self-signed certificates.
fn cluster() -> Value {
    json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1",
        "kind": "TracingCluster",
        "spec": {"storage": {"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}}},
    })
}

/// Objects that a cluster `billing` creates, each with its name in messages.
const WANTED: [(&str, &str); 8] = [
    ("v1/a/services/billing", "Service billing"),
    ("v1/a/services/billing-query", "Service billing-query"),
    ("v1/a/configmaps/billing-config", "ConfigMap billing-config"),
    ("v1/a/serviceaccounts/billing", "ServiceAccount billing"),
    ("v1/a/secrets/billing-ca", "Secret billing-ca"),
    (
        "v1/a/persistentvolumeclaims/data-billing-node-1",
        "PersistentVolumeClaim data-billing-node-1",
    ),
    ("apps/v1/a/statefulsets/billing-node", "StatefulSet billing-node"),
    (
        "policy/v1/a/poddisruptionbudgets/billing",
        "PodDisruptionBudget billing",
    ),
];

#[tokio::test]
async fn foreign_objects_are_left_alone_and_reported() {
    for (path, described) in WANTED {
        let kubernetes = Kubernetes::new().await;
        kubernetes.put(
            path,
            json!({"metadata": {"labels": {"app": "billing"}}, "spec": {"selector": {"app": "billing"}}}),
        );
        let theirs = kubernetes.get(path);
        kubernetes.put(&format!("{CLUSTERS}/billing"), cluster());
        let names = kubernetes.names();
        kubernetes.runs("a", "billing", 8).await;
        let (status, reason, message) = kubernetes.condition("a", "billing", "Ready");
        assert_eq!(
            (status.as_str(), reason.as_str()),
            ("False", "NameTaken"),
            "{described}: {message}"
        );
        assert!(
            message.contains(described) && message.contains("another name"),
            "{message}"
        );
        assert_eq!(kubernetes.names(), names, "no object may be created");
        assert_eq!(kubernetes.get(path), theirs, "{described}");
        // Deleting the cluster does not delete the foreign object either.
        kubernetes.delete(&format!("{CLUSTERS}/billing"));
        kubernetes.runs("a", "billing", 8).await;
        assert_eq!(kubernetes.get(&format!("{CLUSTERS}/billing")), None);
        assert_eq!(kubernetes.get(path), theirs, "{described}");
    }
}

#[tokio::test]
async fn the_older_of_two_clusters_wins_a_name_conflict() {
    for (older, newer) in [("shop", "shop-query"), ("shop-query", "shop")] {
        let kubernetes = Kubernetes::new().await;
        kubernetes.put(&format!("{CLUSTERS}/{older}"), cluster());
        kubernetes.put(&format!("{CLUSTERS}/{newer}"), cluster());
        // The order of reconciliation must not matter.
        for _ in 0..8 {
            kubernetes.runs("a", newer, 1).await;
            kubernetes.runs("a", older, 1).await;
        }
        let (status, reason, message) = kubernetes.condition("a", newer, "Ready");
        assert_eq!((status.as_str(), reason.as_str()), ("False", "NameTaken"), "{message}");
        assert!(
            message.contains(&format!("Service shop-query of TracingCluster {older}")),
            "{message}"
        );
        let service = kubernetes.get("v1/a/services/shop-query").unwrap();
        assert_eq!(service["spec"]["selector"]["app.kubernetes.io/instance"], older);
        assert_ne!(kubernetes.condition("a", older, "Ready").1, "NameTaken");
        let is_of = |name: &String| name.ends_with(&format!("{newer}-config"));
        assert!(!kubernetes.names().iter().any(is_of), "{:?}", kubernetes.names());
    }
}

#[tokio::test]
async fn a_name_conflict_of_a_running_cluster_is_reported_and_recovers() {
    let kubernetes = Kubernetes::new().await;
    kubernetes.put(&format!("{CLUSTERS}/shop"), cluster());
    kubernetes.runs("a", "shop", 8).await;
    let path = "v1/a/services/shop-query";
    assert!(kubernetes.get(path).is_some(), "{:?}", kubernetes.names());
    kubernetes.delete(path);
    kubernetes.put(path, json!({"spec": {"selector": {"app": "query"}}}));
    let theirs = kubernetes.get(path);
    kubernetes.runs("a", "shop", 3).await;
    assert_eq!(kubernetes.get(path), theirs);
    for condition in ["Ready", "Stalled"] {
        let (_, reason, message) = kubernetes.condition("a", "shop", condition);
        assert_eq!(reason, "NameTaken", "{condition}: {message}");
        assert!(message.contains("Service shop-query"), "{message}");
    }
    kubernetes.delete(path);
    kubernetes.runs("a", "shop", 3).await;
    assert_eq!(
        kubernetes.get(path).unwrap()["spec"]["selector"]["app.kubernetes.io/instance"],
        "shop"
    );
    assert_eq!(kubernetes.condition("a", "shop", "Stalled").0, "");
}

/// Another operator version recognises its predecessor's objects, and a deleted resource's leftovers belong to the next
/// one.
#[tokio::test]
async fn a_cluster_keeps_its_objects_after_status_loss_or_recreation() {
    let kubernetes = Kubernetes::new().await;
    let path = format!("{CLUSTERS}/shop");
    kubernetes.put(&path, cluster());
    kubernetes.runs("a", "shop", 8).await;
    let writes = kubernetes.writes();
    kubernetes.runs("a", "shop", 3).await;
    assert_eq!(kubernetes.writes(), writes, "a settled cluster must get no writes");
    // With the status lost, all initial checks run again.
    let resource = kubernetes.get(&path).unwrap();
    kubernetes.put(&path, json!({"status": null}));
    kubernetes.runs("a", "shop", 3).await;
    assert_ne!(kubernetes.condition("a", "shop", "Ready").1, "NameTaken");

    // The resource is deleted with Retain, and recreated before the garbage collector has run.
    let uid = resource["metadata"]["uid"].as_str().unwrap();
    let labels = json!({"tracing.vivace.dev/cluster": "shop", "app.kubernetes.io/managed-by": "tracing-operator"});
    let claim = "v1/a/persistentvolumeclaims/data-shop-node-0";
    kubernetes.put(
        claim,
        json!({"metadata": {"labels": labels}, "spec": {"volumeName": "pv-1"}}),
    );
    kubernetes.delete(&path);
    kubernetes.runs("a", "shop", 3).await;
    assert_eq!(kubernetes.get(&path), None);
    let owner = json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "name": "shop", "uid": uid, "controller": true});
    kubernetes.put(&path, cluster());
    kubernetes.put(
        "v1/a/services/shop",
        json!({"metadata": {"labels": labels, "ownerReferences": [owner]}}),
    );
    kubernetes.runs("a", "shop", 8).await;
    assert_ne!(kubernetes.condition("a", "shop", "Ready").1, "NameTaken");
    let again = kubernetes.get(&path).unwrap();
    let service = kubernetes.get("v1/a/services/shop").unwrap();
    assert_eq!(
        service["metadata"]["ownerReferences"][0]["uid"],
        again["metadata"]["uid"]
    );
    assert!(kubernetes.get(claim).is_some());
}
