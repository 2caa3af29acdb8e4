//! Tests of common misconfigurations: Secrets, keys, buckets, prefixes and contradictory fields.
//!
//! The API server refuses statically invalid specs. The operator reports every other mistake in a condition and an
//! event, with the remedy, and the cluster recovers once that is applied. Other clusters in the bucket are unaffected.

use object_store::ObjectStoreExt as _;
use serde_json::{Value, json};
use vivace_e2e::kube::condition;
use vivace_e2e::s3::{Rule, SECRET_KEY, Toxic};

use super::{CLUSTERS, Harness, LONG_TIMEOUT, blocks_of_main, minimal, secret};

pub(super) async fn invalid_specs_are_refused(harness: &Harness) {
    for (spec, expected) in [
        (json!({"storage": {"type": "S3"}}), "s3"),
        (
            json!({"size": "small", "storage": {"type": "Filesystem"}}),
            "single node",
        ),
        (
            json!({"size": "demo", "replicas": 0, "storage": {"type": "Filesystem"}}),
            "replicas",
        ),
        (
            json!({"size": "demo", "retention": {"default": "1m"}, "storage": {"type": "Filesystem"}}),
            "retention",
        ),
    ] {
        let object = json!({
            "apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "metadata": {"name": "wrong"}, "spec": spec,
        });
        let refused = harness.kube.dry_run(&object).await.expect_err(expected).to_string();
        assert!(refused.contains("422") && refused.contains(expected), "{refused}");
    }
}

pub(super) async fn mistakes_are_reported_until_fixed(harness: &Harness) {
    a_missing_secret_is_reported(harness).await;
    tokio::join!(
        a_wrong_key_is_reported_until_fixed(harness),
        a_denying_bucket_policy_is_reported_until_fixed(harness),
        a_missing_bucket_is_reported(harness),
        a_rejected_object_is_reported(harness),
        a_rejected_pod_is_reported(harness),
    );
    two_clusters_under_one_prefix_are_refused(harness).await;
}

/// Waits for a warning event about this cluster, and returns its text.
async fn warning_event(harness: &Harness, name: &str, reason: &str) -> String {
    let path = "/apis/events.k8s.io/v1/namespaces/default/events";
    let mut note = Value::Null;
    let what = format!("the event {reason}");
    let waited = harness.kube.until(LONG_TIMEOUT, &what, async || {
        let events = harness.kube.items(path).await?;
        let found = events.iter().find(|event| {
            event["reason"] == reason && event["type"] == "Warning" && event["regarding"]["name"] == name
        });
        note = found.map(|event| event["note"].clone()).unwrap_or_default();
        Ok(found.is_some())
    });
    waited.await.unwrap();
    note.as_str().unwrap().to_owned()
}

async fn a_missing_secret_is_reported(harness: &Harness) {
    let mut other = minimal("other", &harness.s3);
    other["spec"]["storage"]["credentials"]["secretRef"]["name"] = json!("later");
    harness.kube.apply(&other).await.unwrap();
    harness.wait("other", "StorageReady", "False").await;
    let (_, reason, message) = condition(&harness.cluster("other").await, "StorageReady");
    assert_eq!(reason, "SecretNotFound");
    assert!(
        message.contains("later") && message.contains("access_key_id"),
        "{message}"
    );
}

/// The Secret is created, at first with a wrong key; it has no owner and is watched. A node with data keeps running
/// without its bucket, so only a new node is stopped by the wrong key.
async fn a_wrong_key_is_reported_until_fixed(harness: &Harness) {
    let with_key = |key: &str| {
        let mut secret = secret();
        secret["metadata"]["name"] = json!("later");
        secret["stringData"]["access_key_secret"] = json!(key);
        secret
    };
    harness.kube.apply(&with_key("not the key")).await.unwrap();
    let reported = harness
        .kube
        .until(LONG_TIMEOUT, "AccessDenied", async || {
            Ok(condition(&harness.cluster("other").await, "StorageReady").1 == "AccessDenied")
        })
        .await;
    let (_, _, message) = condition(&harness.cluster("other").await, "StorageReady");
    reported.unwrap_or_else(|error| panic!("{error:#}: {message}"));
    assert!(message.contains("grant") || message.contains("correct"), "{message}");
    warning_event(harness, "other", "AccessDenied").await;
    harness.kube.apply(&with_key(SECRET_KEY)).await.unwrap();
    harness.wait("other", "Ready", "True").await;
}

/// The key is valid, but a bucket policy denies its requests.
async fn a_denying_bucket_policy_is_reported_until_fixed(harness: &Harness) {
    let denied = Rule::always(&[], Toxic::forbidden()).under("default/denied");
    harness.s3.toxics().add(denied);
    harness.kube.apply(&minimal("denied", &harness.s3)).await.unwrap();
    let message = warning_event(harness, "denied", "AccessDenied").await;
    assert!(message.contains("grant") || message.contains("correct"), "{message}");
    harness.s3.toxics().heal();
    harness.wait("denied", "Ready", "True").await;
    harness
        .kube
        .delete(&format!("{CLUSTERS}/denied"), json!({}))
        .await
        .unwrap();
}

/// A mistake that the CEL rules miss: the API server rejects an object, and the cluster keeps running. Then
/// contradictory fields.
async fn a_rejected_object_is_reported(harness: &Harness) {
    let path = format!("{CLUSTERS}/main");
    let annotations = |value: Value| json!({"spec": {"exposure": {"service": {"annotations": value}}}});
    let wrong = annotations(json!({"not a key": "x"}));
    harness.kube.merge(&path, wrong).await.unwrap();
    let message = warning_event(harness, "main", "ObjectRefused").await;
    assert!(
        message.contains("Service \"main\"") && message.contains("not a key"),
        "{message}"
    );
    harness.wait("main", "Stalled", "True").await;
    harness.kube.merge(&path, annotations(Value::Null)).await.unwrap();
    harness.wait("main", "Ready", "True").await;
    contradictory_fields_change_nothing(harness).await;
}

/// Kubernetes reports this only in the StatefulSet's events.
async fn a_rejected_pod_is_reported(harness: &Harness) {
    let mut strange = minimal("strange", &harness.s3);
    strange["spec"]["serviceAccount"] = json!({"create": false, "name": "nobody"});
    harness.kube.apply(&strange).await.unwrap();
    let mut message = String::new();
    let reported = harness
        .kube
        .until(LONG_TIMEOUT, "the reason for the missing pod", async || {
            (.., message) = condition(&harness.cluster("strange").await, "Ready");
            Ok(message.contains("nobody"))
        });
    reported.await.unwrap_or_else(|error| panic!("{error:#}: {message}"));
    let own = json!({"spec": {"serviceAccount": null}});
    harness.kube.merge(&format!("{CLUSTERS}/strange"), own).await.unwrap();
    harness.wait("strange", "Ready", "True").await;
    harness
        .kube
        .delete(&format!("{CLUSTERS}/strange"), json!({}))
        .await
        .unwrap();
}

/// A mistake that only a comparison of several fields reveals. The cluster keeps running unchanged.
async fn contradictory_fields_change_nothing(harness: &Harness) {
    let path = format!("{CLUSTERS}/main");
    let uid = harness.pod("main-node-0").await["metadata"]["uid"].clone();
    let resources = |memory: Value| json!({"spec": {"resources": memory}});
    let wrong = json!({"requests": {"memory": "4Gi"}, "limits": {"memory": "1Gi"}});
    harness.kube.merge(&path, resources(wrong)).await.unwrap();
    harness.wait("main", "Stalled", "True").await;
    let (_, reason, message) = condition(&harness.cluster("main").await, "Stalled");
    assert_eq!(reason, "ConfigInvalid");
    assert!(message.contains("spec.resources.limits.memory"), "{message}");
    warning_event(harness, "main", "ConfigInvalid").await;
    harness.kube.merge(&path, resources(Value::Null)).await.unwrap();
    harness.wait("main", "Ready", "True").await;
    assert_eq!(
        harness.pod("main-node-0").await["metadata"]["uid"],
        uid,
        "the pod was restarted"
    );
}

async fn a_missing_bucket_is_reported(harness: &Harness) {
    let mut lost = minimal("lost", &harness.s3);
    lost["spec"]["storage"]["s3"]["bucket"] = json!("nowhere");
    // Another controller's finalizer must be left alone.
    lost["metadata"]["finalizers"] = json!(["example.com/hold"]);
    harness.kube.apply(&lost).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "BucketNotFound", async || {
            Ok(condition(&harness.cluster("lost").await, "StorageReady").1 == "BucketNotFound")
        })
        .await
        .unwrap();
    let found = harness.cluster("lost").await;
    let (_, reason, message) = condition(&found, "Ready");
    assert_eq!(reason, "BucketNotFound");
    assert!(message.contains("create it"), "{message}");
    warning_event(harness, "lost", "BucketNotFound").await;
    let path = format!("{CLUSTERS}/lost");
    harness.kube.delete(&path, json!({})).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "only the foreign finalizer remains", async || {
            Ok(harness.cluster("lost").await["metadata"]["finalizers"] == json!(["example.com/hold"]))
        })
        .await
        .unwrap();
    let none = json!({"metadata": {"finalizers": null}});
    harness.kube.merge(&path, none).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the cluster without a bucket is deleted", async || {
            Ok(harness.cluster("lost").await.is_null())
        })
        .await
        .unwrap();
}

async fn two_clusters_under_one_prefix_are_refused(harness: &Harness) {
    // Write a block for the first cluster, which may not have flushed yet.
    let bucket = harness.s3.client().build().unwrap();
    let block = object_store::path::Path::from("default/main/blocks/of-the-first");
    bucket.put(&block, "spans".into()).await.unwrap();
    let mut second = minimal("second", &harness.s3);
    second["spec"]["storage"]["prefix"] = json!("default/main");
    harness.kube.apply(&second).await.unwrap();
    harness.wait("second", "Ready", "False").await;
    let found = harness.cluster("second").await;
    let (_, reason, message) = condition(&found, "Stalled");
    assert_eq!(reason, "PrefixOwnedByOther", "{found:#}");
    assert!(
        message.contains("default/main") && message.contains("another prefix"),
        "{message}"
    );
    warning_event(harness, "second", "PrefixOwnedByOther").await;
    // The cluster has created nothing, so its deletion completes even with DeleteAll.
    assert!(harness.pod("second-node-0").await.is_null());
    let everything = json!({"spec": {"deletionPolicy": "DeleteAll"}});
    harness
        .kube
        .merge(&format!("{CLUSTERS}/second"), everything)
        .await
        .unwrap();
    harness
        .kube
        .delete(&format!("{CLUSTERS}/second"), json!({}))
        .await
        .unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the second cluster is deleted", async || {
            Ok(harness.cluster("second").await.is_null())
        })
        .await
        .unwrap();
    assert!(
        !blocks_of_main(harness).is_empty(),
        "the first cluster's blocks were deleted"
    );
}
