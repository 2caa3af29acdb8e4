//! Common user mistakes: the status names each, and the operator continues once it is corrected.

use admin_protocol::{StorageProblem, StorageView};
use serde_json::{Value, json};

use crate::kubernetes::Kubernetes;

const CLUSTER: &str = "tracing.vivace.dev/v1alpha1/a/tracingclusters/main";

fn demo(more: Value) -> Value {
    let mut cluster = json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1",
        "kind": "TracingCluster",
        "spec": {"size": "demo", "storage": {"type": "Filesystem"}},
    });
    for (key, value) in more.as_object().unwrap() {
        cluster["spec"][key] = value.clone();
    }
    cluster
}

/// The claim that the StatefulSet controller would create from its template.
fn claim(size: &str, class: &str) -> Value {
    let labels = json!({"tracing.vivace.dev/cluster": "main", "app.kubernetes.io/managed-by": "tracing-operator"});
    json!({
        "metadata": {"labels": labels},
        "spec": {"storageClassName": class, "resources": {"requests": {"storage": size}}},
        "status": {"phase": "Pending"},
    })
}

const CLAIM: &str = "v1/a/persistentvolumeclaims/data-main-node-0";

#[tokio::test]
async fn a_missing_storage_class_is_reported_and_its_claim_recreated() {
    let kubernetes = Kubernetes::new().await;
    kubernetes.put(CLUSTER, demo(json!({"persistence": {"storageClassName": "gp3"}})));
    kubernetes.runs("a", "main", 5).await;
    kubernetes.put(CLAIM, claim("10Gi", "gp3"));
    kubernetes.runs("a", "main", 3).await;
    for condition in ["Ready", "Stalled"] {
        let (_, reason, message) = kubernetes.condition("a", "main", condition);
        assert_eq!(reason, "StorageClassNotFound", "{condition}: {message}");
        assert!(message.contains("StorageClass gp3"), "{message}");
    }
    assert!(
        kubernetes.get(CLAIM).is_some(),
        "a claim that matches the spec must stay"
    );
    // The resource is deleted and recreated with another class; the old claim is still there.
    kubernetes.delete(CLUSTER);
    kubernetes.runs("a", "main", 3).await;
    assert!(kubernetes.get(CLAIM).is_some());
    kubernetes.put(CLUSTER, demo(json!({})));
    kubernetes.runs("a", "main", 8).await;
    assert_eq!(
        kubernetes.get(CLAIM),
        None,
        "{:?}",
        kubernetes.condition("a", "main", "Ready")
    );
    // A bound claim is never recreated.
    let mut bound = claim("10Gi", "gp3");
    bound["spec"]["volumeName"] = json!("pv-1");
    kubernetes.put(CLAIM, bound);
    kubernetes.runs("a", "main", 3).await;
    assert!(kubernetes.get(CLAIM).is_some());
}

#[tokio::test]
async fn the_volume_size_can_shrink_before_a_claim_is_bound() {
    let kubernetes = Kubernetes::new().await;
    kubernetes.put(CLUSTER, demo(json!({})));
    kubernetes.runs("a", "main", 5).await;
    let set = "apps/v1/a/statefulsets/main-node";
    let size = || {
        let templates = kubernetes.get(set).unwrap()["spec"]["volumeClaimTemplates"].take();
        templates[0]["spec"]["resources"]["requests"]["storage"].clone()
    };
    assert_eq!(size(), "10Gi");
    kubernetes.put(CLUSTER, json!({"spec": {"persistence": {"size": "5Gi"}}}));
    kubernetes.runs("a", "main", 5).await;
    assert_eq!(size(), "5Gi");
}

#[tokio::test]
async fn bucket_cleanup_does_not_block_namespace_deletion() {
    let kubernetes = Kubernetes::new().await;
    kubernetes.put("v1//namespaces/a", json!({}));
    let storage =
        json!({"type": "S3", "prefix": "run-1", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}});
    kubernetes.put(
        CLUSTER,
        demo(json!({"deletionPolicy": "DeleteAll", "storage": storage})),
    );
    kubernetes.runs("a", "main", 5).await;
    kubernetes.put(CLUSTER, json!({"status": {"bootstrapped": true, "ownerID": "0f"}}));
    kubernetes.put(
        "v1//namespaces/a",
        json!({"metadata": {"deletionTimestamp": "2026-11-23T00:00:00Z"}}),
    );
    kubernetes.delete(CLUSTER);
    kubernetes.runs("a", "main", 6).await;
    assert_eq!(
        kubernetes.get(CLUSTER),
        None,
        "{:?}",
        kubernetes.condition("a", "main", "Ready")
    );
    let events = kubernetes.events();
    let warnings: Vec<&Value> = events
        .iter()
        .filter(|event| event["reason"] == "BucketNotEmptied")
        .collect();
    let note = warnings[0]["note"].as_str().unwrap();
    assert!(note.contains("bucket traces") && note.contains("run-1/"), "{note}");
    // The event must outlive the namespace.
    assert_eq!(
        (warnings.len(), &warnings[0]["metadata"]["namespace"]),
        (1, &json!("default"))
    );
}

#[tokio::test]
async fn only_a_volume_of_one_machine_is_lost_with_the_last_node() {
    for (key, is_lost) in [
        ("kubernetes.io/hostname", true),
        ("topology.topolvm.io/node", true),
        ("topology.kubernetes.io/zone", false),
        ("topology.ebs.csi.aws.com/zone", false),
        ("example.com/rack", false),
    ] {
        let kubernetes = Kubernetes::new().await;
        kubernetes.put(CLUSTER, demo(json!({})));
        kubernetes.runs("a", "main", 3).await;
        let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": ["x"]}]});
        let volume = json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}});
        kubernetes.put("v1//persistentvolumes/pv-1", volume);
        add_node(&kubernetes, json!({}));
        kubernetes.runs("a", "main", 2).await;
        let member = kubernetes.get(CLUSTER).unwrap()["status"]["members"][0].take();
        assert_eq!(member["lostSince"].is_string(), is_lost, "{key}");
    }
}

const POD: &str = "v1/a/pods/main-node-0";

/// Creates the first pod with this status, and its bound claim.
fn add_node(kubernetes: &Kubernetes, status: Value) {
    let mut bound = claim("10Gi", "gp3");
    bound["spec"]["volumeName"] = json!("pv-1");
    bound["metadata"]["labels"]["app.kubernetes.io/component"] = json!("storage");
    kubernetes.put(POD, json!({"metadata": bound["metadata"], "status": status}));
    if let Some(set) = kubernetes.get("apps/v1/a/statefulsets/main-node") {
        kubernetes.put(POD, json!({"metadata": set["spec"]["template"]["metadata"]}));
    }
    kubernetes.put(CLAIM, bound);
}

fn bucket() -> Value {
    json!({"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}})
}

#[tokio::test]
async fn a_prefix_is_purged_only_for_its_owner() {
    const JOB: &str = "batch/v1/a/jobs/main-purge";
    for (status, has_proof) in [
        (json!({"bootstrapped": true}), false),
        (json!({"ownerID": "0f", "storage": {"folder": "bucket"}}), false),
        (json!({"ownerID": "0f"}), true),
    ] {
        let kubernetes = Kubernetes::new().await;
        let spec = json!({"deletionPolicy": "DeleteAll", "storage": bucket()});
        kubernetes.put(CLUSTER, demo(spec));
        kubernetes.runs("a", "main", 4).await;
        kubernetes.put(CLUSTER, json!({"status": status}));
        kubernetes.delete(CLUSTER);
        kubernetes.runs("a", "main", 2).await;
        assert_eq!(kubernetes.get(JOB).is_some(), has_proof, "{status}");
        if let Some(job) = kubernetes.get(JOB) {
            let container = &job["spec"]["template"]["spec"]["containers"][0];
            assert_eq!(container["args"].as_array().unwrap()[..3], ["purge", "--owner", "0f"]);
            assert_eq!(container["image"], kubernetes.context().environment.node_image);
            let refused = json!({"type": "Failed", "status": "True", "reason": "PodFailurePolicy"});
            kubernetes.put(JOB, json!({"status": {"conditions": [refused]}}));
        }
        kubernetes.runs("a", "main", 3).await;
        assert_eq!(kubernetes.get(CLUSTER), None, "{status}");
        assert_eq!(kubernetes.events().last().unwrap()["reason"], "BucketNotEmptied");
    }
}

#[tokio::test]
async fn a_resource_that_was_never_valid_deletes_no_retained_volume() {
    let kubernetes = Kubernetes::new().await;
    add_node(&kubernetes, json!({}));
    kubernetes.delete(POD);
    kubernetes.put(
        CLUSTER,
        demo(json!({"deletionPolicy": "DeletePVCs", "config": {"unknown": 1}})),
    );
    kubernetes.runs("a", "main", 3).await;
    kubernetes.delete(CLUSTER);
    kubernetes.runs("a", "main", 3).await;
    assert!(kubernetes.get(CLUSTER).is_none() && kubernetes.get(CLAIM).is_some());
}

#[tokio::test]
async fn only_a_forced_rebuild_takes_the_prefix_of_a_running_or_hibernated_cluster() {
    for last_words in [admin_protocol::PREFIX_IN_USE, admin_protocol::OWNER_HIBERNATED] {
        Box::pin(assert_rebuild_needs_force(last_words)).await;
    }
}

async fn assert_rebuild_needs_force(last_words: &str) {
    let kubernetes = Kubernetes::new().await;
    kubernetes.put(CLUSTER, demo(json!({"storage": bucket()})));
    kubernetes.runs("a", "main", 3).await;
    let ended = json!({"terminated": {"exitCode": 1, "message": last_words}});
    add_node(
        &kubernetes,
        json!({"containerStatuses": [{"name": "node", "state": ended}]}),
    );
    let claim = kubernetes.get(CLAIM).unwrap();
    let uid = claim["metadata"]["uid"].as_str().unwrap();
    for (approval, is_forced) in [("", false), (uid, false), (&format!("{uid},force"), true)] {
        let annotations = json!({"tracing.vivace.dev/rebuild-from-bucket": approval});
        kubernetes.put(CLUSTER, json!({"metadata": {"annotations": annotations}}));
        kubernetes.runs("a", "main", 2).await;
        assert_eq!(
            kubernetes.condition("a", "main", "Stalled").1 != "PrefixInUse",
            is_forced
        );
        assert_eq!(kubernetes.settings("a", "main").cluster.rebuild_force, is_forced);
        assert_eq!(kubernetes.get(POD).is_none(), is_forced);
    }
}

#[tokio::test]
async fn a_cluster_that_has_lost_its_prefix_or_its_objects_is_not_ready() {
    let mut operator = crate::fixture::Operator::new().await;
    for problem in [StorageProblem::Fenced, StorageProblem::ObjectsMissing] {
        let (node, message) = (operator.observed.nodes.values_mut().last().unwrap(), "why".to_owned());
        node.storage = StorageView::Unusable { problem, message };
        operator.reconcile().await;
        let ready = operator.condition("Ready");
        assert_eq!((&*ready.status, ready.reason), ("False", format!("{problem:?}")));
        let is_fenced = problem == StorageProblem::Fenced;
        assert_eq!(operator.condition("Available").status == "False", is_fenced);
        assert_eq!(ready.message.contains("restore main --force"), is_fenced);
    }
}

#[tokio::test]
async fn a_takeover_of_the_prefix_raises_one_event() {
    let mut operator = crate::fixture::Operator::new().await;
    for (owner, is_raised) in [("ab", false), ("ab-17", true), ("ab-17", false)] {
        for node in operator.observed.nodes.values_mut() {
            node.owner_id = Some(owner.to_owned());
        }
        let (_, events) = operator.reconcile().await;
        assert_eq!(events.contains(&"PrefixTakenOver".to_owned()), is_raised, "{owner}");
    }
}

#[tokio::test]
async fn the_removal_of_redaction_rules_raises_one_event() {
    const TENANT: &str = "tracing.vivace.dev/v1alpha1/a/tracingtenants/shop";
    let kubernetes = Kubernetes::new().await;
    kubernetes.put(CLUSTER, demo(json!({"auth": {"mode": "Header"}})));
    kubernetes.put(TENANT, json!({"spec": {"clusterRef": {"name": "main"}}}));
    for rules in [json!([{"pattern": "hunter2"}]), json!([])] {
        for path in [CLUSTER, TENANT] {
            kubernetes.put(path, json!({"spec": {"limits": {"redact": rules}}}));
        }
        kubernetes.runs("a", "main", 4).await;
    }
    let mut events = kubernetes.events();
    events.retain(|event| event["reason"] == "RedactionRemoved");
    let about: Vec<&Value> = events.iter().map(|event| &event["regarding"]["name"]).collect();
    assert_eq!(about, ["main", "shop"]);
    assert!(!json!(events).to_string().contains("hunter2"));
}

#[tokio::test]
async fn a_pod_whose_claim_was_deleted_is_neither_restarted_nor_drained() {
    let kubernetes = Kubernetes::new().await;
    kubernetes.put(CLUSTER, demo(json!({})));
    kubernetes.runs("a", "main", 3).await;
    add_node(&kubernetes, json!({}));
    kubernetes.put(POD, json!({"spec": {"nodeName": "machine"}}));
    kubernetes.put(
        CLAIM,
        json!({"metadata": {"finalizers": ["kubernetes.io/pvc-protection"]}}),
    );
    kubernetes.delete(CLAIM);
    for change in [
        json!({"resources": {"requests": {"cpu": "60m"}}}),
        json!({"hibernated": true}),
    ] {
        kubernetes.put(CLUSTER, json!({"spec": change}));
        kubernetes.runs("a", "main", 3).await;
        assert!(kubernetes.get(POD).is_some(), "{change}");
        let spec = |path| kubernetes.get(path).unwrap()["spec"].take();
        assert_eq!(spec("apps/v1/a/statefulsets/main-node")["replicas"], 1);
        assert_eq!(spec("policy/v1/a/poddisruptionbudgets/main")["maxUnavailable"], 0);
        let (_, _, message) = kubernetes.condition("a", "main", "ClaimsIntact");
        assert!(message.contains("data-main-node-0"), "{message}");
    }
}

#[tokio::test]
async fn values_are_replaced_until_every_pod_has_the_key_to_hash_them() {
    let kubernetes = Kubernetes::new().await;
    let limits = json!({"redactKeySecretName": "key", "redact": [{"attribute": "a", "with": "hash"}]});
    kubernetes.put(CLUSTER, demo(json!({"limits": limits})));
    kubernetes.runs("a", "main", 3).await;
    assert_eq!(
        kubernetes.condition("a", "main", "RedactionKeyReady").1,
        "SecretNotFound"
    );
    kubernetes.put("v1/a/secrets/key", json!({"data": {"key": "a2V5"}}));
    for (volume, with) in [("other", "[redacted]"), ("redact-key", "hash")] {
        add_node(&kubernetes, json!({}));
        kubernetes.put(POD, json!({"spec": {"volumes": [{"name": volume}]}}));
        kubernetes.runs("a", "main", 1).await;
        assert_eq!(kubernetes.settings("a", "main").limits.defaults.redact[0].with, with);
    }
}

#[tokio::test]
async fn a_resource_made_anew_with_another_storage_waits_for_its_revert() {
    let kubernetes = Kubernetes::new().await;
    kubernetes.put(CLUSTER, demo(json!({})));
    kubernetes.runs("a", "main", 3).await;
    add_node(&kubernetes, json!({}));
    kubernetes.put(CLUSTER, json!({"status": {"bootstrapped": true}}));
    kubernetes.runs("a", "main", 1).await;
    kubernetes.delete(CLUSTER);
    kubernetes.runs("a", "main", 2).await;
    let reverted = json!({"type": "Filesystem", "s3": null, "credentials": null});
    for (storage, runs) in [(bucket(), false), (reverted, true)] {
        kubernetes.put(CLUSTER, demo(json!({"storage": storage})));
        kubernetes.runs("a", "main", 4).await;
        assert_eq!(kubernetes.get("apps/v1/a/statefulsets/main-node").is_some(), runs);
        assert_eq!(
            kubernetes.condition("a", "main", "Stalled").2.contains("in Filesystem"),
            !runs
        );
    }
}

#[tokio::test]
async fn a_machine_with_most_copies_is_named() {
    let mut operator = crate::fixture::Operator::new().await;
    operator.cluster.groups.iter_mut().for_each(|group| group.zone = None);
    operator.reconcile().await;
    assert!(
        operator
            .status()
            .conditions
            .iter()
            .all(|one| one.type_ != "CopiesApart")
    );
    for pod in operator.observed.pods.values_mut().take(2) {
        pod.machine = Some("shared".to_owned());
    }
    operator.reconcile().await;
    assert!(
        operator
            .condition("CopiesApart")
            .message
            .starts_with("machine shared runs")
    );
    assert_eq!(operator.condition("Ready").status, "True");
}
