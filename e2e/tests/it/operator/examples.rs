//! Every example of the chart, applied as it is: the operator makes its objects, and Kubernetes admits its pods under the
//! restricted standard.
//!
//! The machine is closed meanwhile, so that none of them starts but one that needs nothing. Their buckets are nowhere;
//! a node's handling of each kind of store and credentials is in `stores`.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use vivace_e2e::kube::{charts, condition, documents, path_of};

use super::{LONG, Stage};

/// The only example that starts.
const STARTS: &str = "example-filesystem";

/// So many are there at once: the objects and events of all of them together would keep a small machine busy.
const AT_ONCE: usize = 5;

/// Where its TracingClusters are.
fn clusters(namespace: &str) -> String {
    format!("/apis/tracing.vivace.dev/v1alpha1/namespaces/{namespace}/tracingclusters")
}

async fn close_the_machine(stage: &Stage, is_closed: Value) {
    let closed = json!({"spec": {"unschedulable": is_closed}});
    stage.kube.merge("/api/v1/nodes/here", closed).await.unwrap();
}

pub(super) async fn become_pods(stage: &Stage) {
    let kube = &stage.kube;
    close_the_machine(stage, json!(true)).await;
    let entries = std::fs::read_dir(charts().join("examples")).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    // This admission policy would refuse the others; `access` tries it.
    paths.retain(|path| !path.ends_with("require-access.yaml"));
    // Resources of other controllers; the server's tests ask their URLs.
    paths.retain(|path| !path.ends_with("argo-rollouts.yaml") && !path.ends_with("flagger.yaml"));
    paths.sort();
    let has_one_that_starts = paths.iter().any(|path| namespace_of(path) == STARTS);
    assert!(has_one_that_starts, "{paths:?}");
    for paths in paths.chunks(AT_ONCE) {
        become_pods_together(stage, paths).await;
    }
    only_pods_of(stage, Some(STARTS)).await;
    close_the_machine(stage, Value::Null).await;
    let waited = kube.until(LONG, "the example that needs nothing", async || {
        let clusters = kube.items(&clusters(STARTS)).await?;
        Ok(clusters.iter().all(|cluster| condition(cluster, "Ready").0 == "True"))
    });
    waited.await.unwrap();
    kube.delete(&clusters(STARTS), json!({})).await.unwrap();
    only_pods_of(stage, None).await;
    println!("{} examples applied", paths.len());
}

fn namespace_of(example: &Path) -> String {
    format!("example-{}", example.file_stem().unwrap().to_str().unwrap())
}

async fn become_pods_together(stage: &Stage, paths: &[PathBuf]) {
    let kube = &stage.kube;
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
        let waited = kube.until(LONG, "all pods", async || {
            let sets = kube.items(&sets).await?;
            let is_whole = |set: &Value| set["spec"]["replicas"] == set["status"]["replicas"];
            Ok(!sets.is_empty() && sets.iter().all(is_whole))
        });
        if let Err(error) = waited.await {
            let events = kube.items(&format!("/api/v1/namespaces/{name}/events")).await.unwrap();
            let clusters = kube.items(&clusters(&name)).await.unwrap();
            let log = stage
                .operator
                .as_ref()
                .map(|operator| std::fs::read_to_string(operator.log()));
            let log = log.and_then(Result::ok).unwrap_or_default();
            let warnings: Vec<&str> = log.lines().filter(|line| line.contains("WARN")).collect();
            panic!("{name}: {error:#}: {warnings:#?}\n{clusters:#?}\n{events:#?}");
        }
        if name == STARTS {
            continue;
        }
        kube.delete(&clusters(&name), json!({})).await.unwrap();
        // All would go by itself, but Kubernetes' collector takes half a minute to learn of new kinds of owners.
        kube.delete(&sets, json!({"propagationPolicy": "Background"}))
            .await
            .unwrap();
        kube.delete(&format!("/api/v1/namespaces/{name}/pods"), json!({}))
            .await
            .unwrap();
    }
}

async fn only_pods_of(stage: &Stage, namespace: Option<&str>) {
    let waited = stage.kube.until(LONG, "the end of the others' pods", async || {
        let pods = stage.kube.items("/api/v1/pods").await?;
        Ok(pods
            .iter()
            .all(|pod| pod["metadata"]["namespace"].as_str() == namespace))
    });
    waited.await.unwrap();
}
