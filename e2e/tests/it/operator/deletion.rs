//! Tests of the deletion policies of TracingTenants and TracingClusters.

use serde_json::{Value, json};
use vivace_e2e::kube::condition;
use vivace_e2e::ledger::Ledger;
use vivace_e2e::s3::{ACCESS_KEY, SECRET_KEY};

use super::{CLUSTERS, Harness, LONG_TIMEOUT, PODS, blocks_of_main, minimal, send_and_read};

pub(super) async fn a_tenant_with_policy_delete_waits_for_its_spans_to_expire(harness: &Harness) {
    const TENANTS: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingtenants";
    let tenants = json!({"spec": {"auth": {"mode": "Header", "access": {"mode": "ProtectReads"}}}});
    harness.kube.merge(&format!("{CLUSTERS}/other"), tenants).await.unwrap();
    let tenant = |name: &str, policy: &str| {
        json!({
            "apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant", "metadata": {"name": name},
            "spec": {"clusterRef": {"name": "other"}, "deletionPolicy": policy, "retention": {"default": "2d"}},
        })
    };
    harness.kube.apply(&tenant("stays", "Retain")).await.unwrap();
    harness.kube.apply(&tenant("goes", "Delete")).await.unwrap();
    let get = async |name: &str| {
        harness
            .kube
            .get(&format!("{TENANTS}/{name}"))
            .await
            .unwrap()
            .unwrap_or_default()
    };
    harness
        .kube
        .until(LONG_TIMEOUT, "tenants that are synced", async || {
            let (stays, goes) = (get("stays").await, get("goes").await);
            let has_finalizer = goes["metadata"]["finalizers"]
                .as_array()
                .is_some_and(|held| !held.is_empty());
            Ok(condition(&stays, "Ready").0 == "True" && condition(&goes, "Ready").0 == "True" && has_finalizer)
        })
        .await
        .unwrap();
    for name in ["stays", "goes"] {
        harness
            .kube
            .delete(&format!("{TENANTS}/{name}"), json!({}))
            .await
            .unwrap();
    }
    harness
        .kube
        .until(LONG_TIMEOUT, "the status of the tenant being deleted", async || {
            let goes = get("goes").await;
            Ok(get("stays").await.is_null() && goes["status"]["effective"]["retention"] == "1h")
        })
        .await
        .unwrap();
    // Changing the policy releases the tenant at once.
    let kept = json!({"spec": {"deletionPolicy": "Retain"}});
    harness.kube.merge(&format!("{TENANTS}/goes"), kept).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the tenant is deleted", async || {
            Ok(get("goes").await.is_null())
        })
        .await
        .unwrap();
}

pub(super) async fn the_deletion_policy_decides_about_volumes(harness: &Harness, ledger: &Ledger) {
    let claim = |name: &str| format!("/api/v1/namespaces/default/persistentvolumeclaims/data-{name}-node-0");
    // With DeletePVCs, the volumes are deleted with the cluster.
    harness
        .kube
        .merge(
            &format!("{CLUSTERS}/other"),
            json!({"spec": {"deletionPolicy": "DeletePVCs"}}),
        )
        .await
        .unwrap();
    harness
        .kube
        .delete(&format!("{CLUSTERS}/other"), json!({}))
        .await
        .unwrap();
    // With the default policy, they are retained.
    harness
        .kube
        .delete(&format!("{CLUSTERS}/main"), json!({}))
        .await
        .unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "both clusters and their pods are deleted", async || {
            let pods = harness.kube.items(PODS).await?;
            let others = harness.kube.items(CLUSTERS).await?;
            let claim = harness.kube.get(&claim("other")).await?;
            // A controller lifts the protection of claims in use later; a deletion timestamp is enough here.
            let is_deleting = claim.is_none_or(|claim| !claim["metadata"]["deletionTimestamp"].is_null());
            Ok(pods.is_empty() && others.is_empty() && is_deleting)
        })
        .await
        .unwrap();
    let kept = harness.kube.get(&claim("main")).await.unwrap().unwrap();
    assert!(kept["metadata"]["deletionTimestamp"].is_null());
    // The same manifest adopts the retained volumes.
    harness.kube.apply(&minimal("main", &harness.s3)).await.unwrap();
    harness.wait("main", "Ready", "True").await;
    send_and_read(harness, ledger, 100).await;
}

/// Argo CD deletes in the foreground, and prunes what has no owner.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane"]
async fn delete_all_in_the_foreground_finishes_or_names_what_it_lacks() {
    const CORE: &str = "/api/v1/namespaces/default";
    let mut harness = Harness::start("operator::foreground").await;
    harness.control.install().await.unwrap();
    harness.start_operator().await;
    let keys = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"},
        "stringData": {"access_key_id": ACCESS_KEY, "access_key_secret": SECRET_KEY}});
    let mut cluster = minimal("main", &harness.s3);
    cluster["spec"]["deletionPolicy"] = json!("DeleteAll");
    cluster["spec"]["auth"] = json!({"access": {"mode": "Required"}});
    cluster["spec"]["persistence"] = json!({"maxSize": "1Ti"});
    // The emulated kubelet binds no claims.
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "one"},
        "spec": {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}});
    harness.kube.create("/api/v1/persistentvolumes", volume).await.unwrap();
    for object in [&keys, &cluster] {
        harness.kube.apply(object).await.unwrap();
    }
    harness.wait("main", "Ready", "True").await;
    let items = async |kind: &str| {
        let of_main = format!("{CORE}/{kind}?labelSelector=tracing.vivace.dev%2Fcluster%3Dmain");
        harness.kube.items(&of_main).await.unwrap()
    };
    let mut ownerless = [items("secrets").await, items("persistentvolumeclaims").await].concat();
    ownerless.retain(|object| object["metadata"]["ownerReferences"].is_null());
    assert!(ownerless.len() >= 3);
    for metadata in ownerless.iter().map(|object| &object["metadata"]) {
        let options = &metadata["annotations"]["argocd.argoproj.io/sync-options"];
        assert_eq!(options, "Prune=false,Delete=false", "{}", metadata["name"]);
    }
    assert_ne!(
        condition(&harness.cluster("main").await, "VolumesCanGrow").1,
        "NodesUnseen"
    );

    harness
        .kube
        .delete(&format!("{CORE}/secrets/s3"), json!({}))
        .await
        .unwrap();
    let foreground = json!({"propagationPolicy": "Foreground"});
    harness
        .kube
        .delete(&format!("{CLUSTERS}/main"), foreground)
        .await
        .unwrap();
    harness.wait("main", "Stalled", "True").await;
    let (_, _, message) = condition(&harness.cluster("main").await, "Stalled");
    assert!(
        message.contains("without Secret s3") && message.contains("DeletePVCs"),
        "{message}"
    );
    harness.kube.apply(&keys).await.unwrap();
    let is_deleted = async || Ok(harness.cluster("main").await.is_null());
    harness
        .kube
        .until(LONG_TIMEOUT, "the cluster is deleted", is_deleted)
        .await
        .unwrap();
    assert_eq!(blocks_of_main(&harness), [] as [String; 0], "left in the bucket");
    assert_eq!(
        [items("serviceaccounts").await, items("configmaps").await].concat(),
        [] as [Value; 0]
    );
    harness.close().await;
}
