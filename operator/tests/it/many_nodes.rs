//! The cost of a reconciliation at a hundred nodes, counted in requests to the API server and in bytes of objects.

use serde_json::json;
use vivace_operator::names;

use crate::kubernetes::Kubernetes;

const CLUSTER: &str = "tracing.vivace.dev/v1alpha1/a/tracingclusters/shop";

/// A cluster whose claims all wait for a volume, the most expensive state to observe.
async fn waiting_for_volumes(nodes: u32) -> Kubernetes {
    let kubernetes = Kubernetes::new().await;
    let spec = json!({
        "replicas": nodes,
        "storage": {"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}},
    });
    let resource = json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "spec": spec});
    kubernetes.put(CLUSTER, resource);
    kubernetes.put(
        "storage.k8s.io/v1//storageclasses/fast",
        json!({"provisioner": "disks"}),
    );
    kubernetes.runs("a", "shop", 8).await;
    for ordinal in 0..nodes {
        let claim = names::claim(&names::pod("shop", "node", ordinal));
        let object = json!({"metadata": {"labels": names::labels("shop")}, "spec": {"storageClassName": "fast"}});
        kubernetes.put(&format!("v1/a/persistentvolumeclaims/{claim}"), object);
    }
    kubernetes.runs("a", "shop", 2).await;
    kubernetes
}

#[tokio::test]
async fn requests_and_settings_do_not_grow_with_the_nodes() {
    let mut costs = Vec::new();
    for nodes in [3, 100] {
        let kubernetes = waiting_for_volumes(nodes).await;
        let before = kubernetes.requests();
        kubernetes.runs("a", "shop", 1).await;
        let mut settings = kubernetes.settings("a", "shop");
        for grant in settings.access.iter_mut().flat_map(|access| &mut access.grants) {
            grant.token_sha256.clear();
        }
        costs.push((
            kubernetes.requests() - before,
            kubernetes.names().len() - nodes as usize,
            settings,
        ));

        let status = kubernetes.get(CLUSTER).unwrap()["status"].take();
        assert_eq!(status["members"].as_array().unwrap().len(), nodes as usize);
        let bytes = status.to_string().len();
        assert!(bytes < 5_000 + 200 * nodes as usize, "{bytes} bytes at {nodes} nodes");
    }
    assert_eq!(costs[0], costs[1]);
}

#[tokio::test]
async fn each_claim_is_explained_by_its_own_latest_event() {
    let kubernetes = waiting_for_volumes(3).await;
    let event = |name: &str, ordinal: u32, minutes_ago: i64, message: &str| {
        let at = jiff::Timestamp::now() - jiff::SignedDuration::from_mins(minutes_ago);
        let about =
            json!({"kind": "PersistentVolumeClaim", "name": names::claim(&names::pod("shop", "node", ordinal))});
        let object =
            json!({"involvedObject": about, "reason": "ProvisioningFailed", "lastTimestamp": at, "message": message});
        kubernetes.put(&format!("v1/a/events/{name}"), object);
    };
    event("a", 1, 1, "latest");
    event("b", 1, 5, "earlier");
    event("c", 2, 60, "obsolete");
    kubernetes.put(
        "v1/a/persistentvolumeclaims/data-shop-node-0",
        json!({"spec": {"storageClassName": "absent"}}),
    );
    let resource = serde_json::from_value(kubernetes.get(CLUSTER).unwrap()).unwrap();
    let observing = vivace_operator::observe::observe(kubernetes.context(), &resource, jiff::Timestamp::now());
    let claims = Box::pin(observing).await.unwrap().claims;
    let causes: Vec<_> = claims.values().map(|claim| format!("{:?}", claim.pending)).collect();
    assert_eq!(
        causes,
        [r#"Some(NoClass("absent"))"#, r#"Some(Provisioner("latest"))"#, "None"]
    );
}
