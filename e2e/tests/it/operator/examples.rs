//! Applies every example of the chart unchanged: the operator must create its objects, and Kubernetes must admit its
//! pods under the restricted Pod Security Standard.
//!
//! The Kubernetes node is cordoned meanwhile, so that only the example without dependencies starts. The buckets of the
//! others do not exist; `stores` tests each kind of store and credentials.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use vivace_e2e::kube::{charts, condition, documents, path_of};

use super::{Harness, LONG_TIMEOUT};

/// The namespace of the only example that starts.
const RUNNABLE: &str = "example-filesystem";

/// Examples applied at once. The objects and events of all examples together would overload a small machine.
const BATCH: usize = 5;

/// The API path of a namespace's TracingClusters.
fn clusters(namespace: &str) -> String {
    format!("/apis/tracing.vivace.dev/v1alpha1/namespaces/{namespace}/tracingclusters")
}

async fn set_unschedulable(harness: &Harness, is_unschedulable: Value) {
    let patch = json!({"spec": {"unschedulable": is_unschedulable}});
    harness.kube.merge("/api/v1/nodes/here", patch).await.unwrap();
}

pub(super) async fn every_example_gets_its_pods(harness: &Harness) {
    let kube = &harness.kube;
    set_unschedulable(harness, json!(true)).await;
    let entries = std::fs::read_dir(charts().join("examples")).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    // This admission policy would refuse the other examples; `access` tests it.
    paths.retain(|path| !path.ends_with("require-access.yaml"));
    // These are resources of other controllers; the server's tests request their URLs.
    paths.retain(|path| !path.ends_with("argo-rollouts.yaml") && !path.ends_with("flagger.yaml"));
    paths.sort();
    let has_one_that_starts = paths.iter().any(|path| namespace_of(path) == RUNNABLE);
    assert!(has_one_that_starts, "{paths:?}");
    for paths in paths.chunks(BATCH) {
        apply_batch(harness, paths).await;
    }
    wait_for_only_pods_of(harness, Some(RUNNABLE)).await;
    set_unschedulable(harness, Value::Null).await;
    let waited = kube.until(LONG_TIMEOUT, "the filesystem example is ready", async || {
        let clusters = kube.items(&clusters(RUNNABLE)).await?;
        Ok(clusters.iter().all(|cluster| condition(cluster, "Ready").0 == "True"))
    });
    waited.await.unwrap();
    kube.delete(&clusters(RUNNABLE), json!({})).await.unwrap();
    wait_for_only_pods_of(harness, None).await;
    println!("{} examples applied", paths.len());
}

fn namespace_of(example: &Path) -> String {
    format!("example-{}", example.file_stem().unwrap().to_str().unwrap())
}

async fn apply_batch(harness: &Harness, paths: &[PathBuf]) {
    let kube = &harness.kube;
    for path in paths {
        let name = namespace_of(path);
        let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}});
        kube.apply(&namespace).await.unwrap();
        for mut object in documents(&std::fs::read_to_string(path).unwrap()).unwrap() {
            object["metadata"]["namespace"] = json!(name);
            let applied = kube.apply(&object).await;
            applied.unwrap_or_else(|error| panic!("{}: {error:#}", path_of(&object).unwrap()));
        }
    }
    for name in paths.iter().map(|path| namespace_of(path)) {
        let sets = format!("/apis/apps/v1/namespaces/{name}/statefulsets");
        let waited = kube.until(LONG_TIMEOUT, "all pods", async || {
            let sets = kube.items(&sets).await?;
            let has_all_pods = |set: &Value| set["spec"]["replicas"] == set["status"]["replicas"];
            Ok(!sets.is_empty() && sets.iter().all(has_all_pods))
        });
        if let Err(error) = waited.await {
            let events = kube.items(&format!("/api/v1/namespaces/{name}/events")).await.unwrap();
            let clusters = kube.items(&clusters(&name)).await.unwrap();
            let log = harness
                .operator
                .as_ref()
                .map(|operator| std::fs::read_to_string(operator.log()));
            let log = log.and_then(Result::ok).unwrap_or_default();
            let warnings: Vec<&str> = log.lines().filter(|line| line.contains("WARN")).collect();
            panic!("{name}: {error:#}: {warnings:#?}\n{clusters:#?}\n{events:#?}");
        }
        if name == RUNNABLE {
            continue;
        }
        kube.delete(&clusters(&name), json!({})).await.unwrap();
        // The garbage collector would delete these, but it takes half a minute to discover new owner kinds.
        kube.delete(&sets, json!({"propagationPolicy": "Background"}))
            .await
            .unwrap();
        kube.delete(&format!("/api/v1/namespaces/{name}/pods"), json!({}))
            .await
            .unwrap();
    }
}

async fn wait_for_only_pods_of(harness: &Harness, namespace: Option<&str>) {
    let waited = harness
        .kube
        .until(LONG_TIMEOUT, "the other examples' pods are deleted", async || {
            let pods = harness.kube.items("/api/v1/pods").await?;
            Ok(pods
                .iter()
                .all(|pod| pod["metadata"]["namespace"].as_str() == namespace))
        });
    waited.await.unwrap();
}
