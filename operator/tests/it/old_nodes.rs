//! Nodes before version 0.6: the operator changes nothing of them, and hibernation leads to a current version.

use crds::TracingCluster;
use serde_json::{Value, json};
use vivace_operator::names;
use vivace_operator::observe::old_nodes;

use crate::kubernetes::Kubernetes;
use crate::objects::current_environment;
use crate::sim::converged_pool;
use crate::stack::{CLUSTER, add_tenant, edit};

const SET: &str = "apps/v1/a/statefulsets/main-node";
const POD: &str = "v1/a/pods/main-node-0";
const SETTINGS: &str = "v1/a/configmaps/main-config";

/// Only the ConfigMap knows the policy of `lost`, which has no TracingTenant, and that of `invalid`.
const OLD_SETTINGS: &str = "
memory: {head: 100MiB}
limits:
  tenants:
    shop: {retention: 30d}
    lost: {retention: 90d, redact: [{attribute: card}]}
    invalid: {retention: 60d, ingest_rate: 1KiB, ingest_burst: 1B}
";

async fn created(spec: Value) -> Kubernetes {
    let kubernetes = Kubernetes::with(current_environment()).await;
    let storage = json!({"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}});
    let base = json!({"size": "demo", "storage": storage, "auth": {"mode": "Header", "tenancy": {"mode": "Strict"}}});
    let resource = json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "spec": base});
    kubernetes.put(CLUSTER, resource);
    kubernetes.put(CLUSTER, json!({"spec": spec}));
    kubernetes.runs("a", "main", 4).await;
    kubernetes
}

/// A cluster with this spec, whose node does not answer. Its pod has the version `label`, and last reported `reported`.
async fn old_cluster(spec: Value, label: &str, reported: Option<&str>) -> Kubernetes {
    let kubernetes = created(json!({"image": spec["image"]})).await;
    let labels = json!({"metadata": {"labels": {names::VERSION: label}}});
    kubernetes.put(SET, json!({"spec": {"template": labels}}));
    let mut pod = kubernetes.get(SET).unwrap()["spec"]["template"].take();
    pod["metadata"]["annotations"][names::POD_HASH] = json!("outdated");
    kubernetes.put(POD, pod);
    kubernetes.put(SETTINGS, json!({"data": {"node.yaml": OLD_SETTINGS}}));
    let status = json!({"version": reported, "bootstrapped": true, "operation": null, "appliedSpec": null});
    kubernetes.put(CLUSTER, json!({"spec": spec, "status": status}));
    add_tenant(&kubernetes, "shop", json!({"retention": {"default": "30d"}}));
    add_tenant(&kubernetes, "invalid", json!({"limits": {"maxSearchRange": "0s"}}));
    kubernetes
}

/// The pod, its template and its settings.
fn of_nodes(kubernetes: &Kubernetes) -> [Option<Value>; 3] {
    let template = kubernetes.get(SET).map(|mut set| set["spec"]["template"].take());
    [kubernetes.get(POD), template, kubernetes.get(SETTINGS)]
}

fn replicas(kubernetes: &Kubernetes) -> Value {
    kubernetes.get(SET).unwrap()["spec"]["replicas"].take()
}

#[track_caller]
fn assert_stalled(kubernetes: &Kubernetes, reason: &str, text: &str) {
    let found = kubernetes.condition("a", "main", "Stalled");
    assert!(found.1 == reason && found.2.contains(text), "{found:?}");
}

/// Hibernates the cluster, whose pod ends only after some reconciliations.
async fn hibernate(kubernetes: &Kubernetes) {
    let before = of_nodes(kubernetes);
    edit(kubernetes, json!({"hibernated": true})).await;
    assert_eq!(replicas(kubernetes), 0);
    assert_eq!(of_nodes(kubernetes), before);
    kubernetes.delete(POD);
    kubernetes.runs("a", "main", 2).await;
    assert_eq!(kubernetes.condition("a", "main", "Hibernated").0, "True");
}

#[tokio::test]
async fn old_nodes_are_left_alone_and_their_successors_get_every_policy() {
    for (pinned, version, reported) in [
        (false, "0.1.0", false),
        (false, "0.2.0", true),
        (true, "0.2.0", true),
        (true, "0.3.0", false),
        (false, "0.5.0", true),
    ] {
        let spec = json!({"version": pinned.then_some(version)});
        let kubernetes = old_cluster(spec, version, reported.then_some(version)).await;
        let before = of_nodes(&kubernetes);
        edit(&kubernetes, json!({"retention": {"default": "3d"}, "replicas": 3})).await;
        assert_stalled(&kubernetes, "NodesTooOld", "Set spec.hibernated: true");
        assert_eq!(of_nodes(&kubernetes), before, "{version}");
        assert_eq!(replicas(&kubernetes), 1);

        edit(&kubernetes, json!({"replicas": null})).await;
        hibernate(&kubernetes).await;
        edit(&kubernetes, json!({"version": pinned.then_some("0.7.0")})).await;
        edit(&kubernetes, json!({"hibernated": false})).await;
        assert_eq!(replicas(&kubernetes), 1);
        let template = kubernetes.get(SET).unwrap()["spec"]["template"].take();
        assert_eq!(template["spec"]["containers"][0]["image"], "vivace:0.7.0");
        // The new node does not answer yet.
        kubernetes.put(POD, template);
        kubernetes.runs("a", "main", 2).await;
        assert_eq!(kubernetes.condition("a", "main", "Stalled").1, "", "{version}");
        let limits = kubernetes.settings("a", "main").limits;
        let retentions = ["shop", "lost", "invalid", "other"].map(|tenant| limits.of(tenant).retention);
        assert_eq!(json!(retentions), json!(["30d", "90d", "60d", "3d"]));
        assert_eq!(json!(limits.tenants["lost"].redact)[0]["attribute"], "card");
    }
}

#[tokio::test]
async fn a_new_version_without_hibernation_changes_nothing() {
    let kubernetes = old_cluster(json!({"version": "0.5.0"}), "0.5.0", None).await;
    // The StatefulSet is about to create the pod again.
    kubernetes.delete(POD);
    let before = of_nodes(&kubernetes);
    for version in ["0.6.0", "0.7.0"] {
        edit(&kubernetes, json!({"version": version})).await;
        assert_stalled(&kubernetes, "NodesTooOld", "nodes of version 0.5.0");
        assert_eq!(of_nodes(&kubernetes), before);
    }
}

#[tokio::test]
async fn stopped_nodes_are_not_woken_with_their_old_version_or_image() {
    let digest = |digit: &str| json!({"image": {"digest": format!("sha256:{}", digit.repeat(64))}});
    let tag = |tag: &str| json!({"image": {"tag": tag}});
    for (old, label, new) in [
        (json!({"version": "0.2.0"}), "0.2.0", json!({"version": null})),
        // The label has the version of the operator that created the pod.
        (digest("0"), "0.6.0", digest("1")),
        (tag("former"), "0.6.0", tag("next")),
    ] {
        let kubernetes = old_cluster(old, label, Some("0.2.0")).await;
        let [_, template, settings] = of_nodes(&kubernetes);
        hibernate(&kubernetes).await;
        edit(&kubernetes, json!({"hibernated": false})).await;
        assert_stalled(&kubernetes, "NodesTooOld", "0.2.0 are stopped");
        assert_eq!(of_nodes(&kubernetes), [None, template, settings]);
        assert_eq!(replicas(&kubernetes), 0);

        edit(&kubernetes, new).await;
        assert_eq!(kubernetes.condition("a", "main", "Stalled").1, "");
        assert_eq!(replicas(&kubernetes), 1);
    }
}

#[test]
fn a_nodes_report_counts_before_its_label_and_before_the_status() {
    for (reports, label, in_status, wanted) in [
        (["0.5.0", "0.6.0", "0.6.0"], "0.6.0", "0.6.0", Some("0.5.0")),
        (["0.7.0", "0.7.0", "0.7.0"], "0.5.0", "0.5.0", None),
        (["0.7.0", "", ""], "0.7.0", "0.5.0", None),
        (["0.6.0", "0.6.0", ""], "0.5.0", "0.6.0", Some("0.5.0")),
        (["", "", ""], "0.6.0", "0.3.0", Some("0.3.0")),
        (["dev", "dev", "dev"], "0.7.0", "dev", None),
    ] {
        let (_, _, mut observed) = converged_pool(3);
        assert_eq!(observed.nodes.len(), reports.len());
        for (node, report) in observed.nodes.values_mut().zip(reports) {
            report.clone_into(&mut node.version);
        }
        for pod in observed.pods.values_mut() {
            pod.version = Some(label.to_owned());
        }
        let resource: TracingCluster = crate::test_yaml::parse(&format!(
            "{{apiVersion: x, kind: y, metadata: {{}}, spec: {{storage: {{type: Filesystem}}}}, status: {{version: {in_status}}}}}"
        ));
        assert_eq!(
            old_nodes::find(&resource, &observed, "0.7.0").as_deref(),
            wanted,
            "{reports:?}"
        );
    }
}

#[tokio::test]
async fn an_old_version_is_refused_for_a_new_cluster_and_as_a_rollback() {
    let new = created(json!({"version": "0.5.0"})).await;
    assert_stalled(&new, "UpgradeBlocked", "set at least 0.6.0");
    assert_eq!(of_nodes(&new), [None, None, None]);

    let running = created(json!({})).await;
    let before = of_nodes(&running);
    edit(&running, json!({"version": "0.5.0"})).await;
    assert_stalled(&running, "UpgradeBlocked", "set at least 0.6.0");
    assert_eq!(of_nodes(&running), before);
}

#[tokio::test]
async fn a_cluster_of_old_nodes_is_purged_with_the_operators_image() {
    let spec = json!({"version": "0.5.0", "image": {"tag": "former"}, "deletionPolicy": "DeleteAll"});
    let kubernetes = old_cluster(spec, "0.5.0", Some("0.5.0")).await;
    kubernetes.put(CLUSTER, json!({"status": {"ownerID": "0f"}}));
    kubernetes.runs("a", "main", 2).await;
    kubernetes.delete(CLUSTER);
    kubernetes.delete(POD);
    kubernetes.runs("a", "main", 3).await;
    let job = "batch/v1/a/jobs/main-purge";
    let pod = kubernetes.get(job).unwrap()["spec"]["template"]["spec"].take();
    assert_eq!(pod["containers"][0]["image"], "vivace:0.7.0");
    let complete = json!({"succeeded": 1, "conditions": [{"type": "Complete", "status": "True"}]});
    kubernetes.put(job, json!({"status": complete}));
    kubernetes.runs("a", "main", 2).await;
    assert_eq!([kubernetes.get(CLUSTER), kubernetes.get(SETTINGS)], [None, None]);
}
