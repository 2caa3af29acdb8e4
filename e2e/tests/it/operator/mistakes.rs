//! Common user mistakes: Secrets, keys, buckets, prefixes, fields that contradict each other.
//!
//! The API server refuses statically invalid specs. Everything else is reported in a condition and an event, with the
//! remedy, and recovers once that is applied; other clusters in the bucket are unaffected.

use object_store::ObjectStoreExt as _;
use serde_json::{Value, json};
use vivace_e2e::kube::condition;
use vivace_e2e::s3::{Rule, SECRET_KEY, Toxic};

use super::{CLUSTERS, LONG, Stage, blocks_of_main, minimal, secret};

pub(super) async fn are_refused_at_the_door(stage: &Stage) {
    for (spec, said) in [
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
        let refused = stage.kube.dry_run(&object).await.expect_err(said).to_string();
        assert!(refused.contains("422") && refused.contains(said), "{refused}");
    }
}

pub(super) async fn are_said_and_mended(stage: &Stage) {
    a_missing_secret_is_said(stage).await;
    tokio::join!(
        a_key_that_is_refused_is_said_and_mended(stage),
        a_policy_that_denies_is_said_and_mended(stage),
        a_bucket_that_is_not_there_is_said(stage),
        what_the_api_server_refuses_is_said(stage),
        a_pod_that_is_not_admitted_is_said(stage),
    );
    two_clusters_under_one_prefix_are_refused(stage).await;
}

/// Waits for a warning about this cluster; returns its text.
async fn told(stage: &Stage, name: &str, reason: &str) -> String {
    let path = "/apis/events.k8s.io/v1/namespaces/default/events";
    let mut note = Value::Null;
    let what = format!("the event {reason}");
    let waited = stage.kube.until(LONG, &what, async || {
        let events = stage.kube.items(path).await?;
        let found = events.iter().find(|event| {
            event["reason"] == reason && event["type"] == "Warning" && event["regarding"]["name"] == name
        });
        note = found.map(|event| event["note"].clone()).unwrap_or_default();
        Ok(found.is_some())
    });
    waited.await.unwrap();
    note.as_str().unwrap().to_owned()
}

async fn a_missing_secret_is_said(stage: &Stage) {
    let mut other = minimal("other", &stage.s3);
    other["spec"]["storage"]["credentials"]["secretRef"]["name"] = json!("later");
    stage.kube.apply(&other).await.unwrap();
    stage.wait("other", "StorageReady", "False").await;
    let (_, reason, message) = condition(&stage.cluster("other").await, "StorageReady");
    assert_eq!(reason, "SecretNotFound");
    assert!(
        message.contains("later") && message.contains("access_key_id"),
        "{message}"
    );
}

/// The Secret is created, at first with a wrong key; it has no owner and is watched. A node with data keeps running
/// without its bucket, so only a new node is stopped by the wrong key.
async fn a_key_that_is_refused_is_said_and_mended(stage: &Stage) {
    let with_key = |key: &str| {
        let mut secret = secret();
        secret["metadata"]["name"] = json!("later");
        secret["stringData"]["access_key_secret"] = json!(key);
        secret
    };
    stage.kube.apply(&with_key("not the key")).await.unwrap();
    let said = stage
        .kube
        .until(LONG, "AccessDenied", async || {
            Ok(condition(&stage.cluster("other").await, "StorageReady").1 == "AccessDenied")
        })
        .await;
    let (_, _, message) = condition(&stage.cluster("other").await, "StorageReady");
    said.unwrap_or_else(|error| panic!("{error:#}: {message}"));
    assert!(message.contains("grant") || message.contains("correct"), "{message}");
    told(stage, "other", "AccessDenied").await;
    stage.kube.apply(&with_key(SECRET_KEY)).await.unwrap();
    stage.wait("other", "Ready", "True").await;
}

/// The key is valid, but a bucket policy denies its requests.
async fn a_policy_that_denies_is_said_and_mended(stage: &Stage) {
    let denied = Rule::always(&[], Toxic::forbidden()).under("default/denied");
    stage.s3.toxics().add(denied);
    stage.kube.apply(&minimal("denied", &stage.s3)).await.unwrap();
    let message = told(stage, "denied", "AccessDenied").await;
    assert!(message.contains("grant") || message.contains("correct"), "{message}");
    stage.s3.toxics().heal();
    stage.wait("denied", "Ready", "True").await;
    stage
        .kube
        .delete(&format!("{CLUSTERS}/denied"), json!({}))
        .await
        .unwrap();
}

/// A mistake that the CEL rules miss: the API server rejects an object, and the cluster keeps running. Then
/// contradictory fields.
async fn what_the_api_server_refuses_is_said(stage: &Stage) {
    let path = format!("{CLUSTERS}/main");
    let annotations = |value: Value| json!({"spec": {"exposure": {"service": {"annotations": value}}}});
    let wrong = annotations(json!({"not a key": "x"}));
    stage.kube.merge(&path, wrong).await.unwrap();
    let message = told(stage, "main", "ObjectRefused").await;
    assert!(
        message.contains("Service \"main\"") && message.contains("not a key"),
        "{message}"
    );
    stage.wait("main", "Stalled", "True").await;
    stage.kube.merge(&path, annotations(Value::Null)).await.unwrap();
    stage.wait("main", "Ready", "True").await;
    fields_that_contradict_each_other_change_nothing(stage).await;
}

/// Kubernetes reports this only in the StatefulSet's events.
async fn a_pod_that_is_not_admitted_is_said(stage: &Stage) {
    let mut strange = minimal("strange", &stage.s3);
    strange["spec"]["serviceAccount"] = json!({"create": false, "name": "nobody"});
    stage.kube.apply(&strange).await.unwrap();
    let mut message = String::new();
    let said = stage.kube.until(LONG, "why there is no pod", async || {
        (.., message) = condition(&stage.cluster("strange").await, "Ready");
        Ok(message.contains("nobody"))
    });
    said.await.unwrap_or_else(|error| panic!("{error:#}: {message}"));
    let own = json!({"spec": {"serviceAccount": null}});
    stage.kube.merge(&format!("{CLUSTERS}/strange"), own).await.unwrap();
    stage.wait("strange", "Ready", "True").await;
    stage
        .kube
        .delete(&format!("{CLUSTERS}/strange"), json!({}))
        .await
        .unwrap();
}

/// A mistake that only arithmetic over several fields shows: the cluster goes on as it was.
async fn fields_that_contradict_each_other_change_nothing(stage: &Stage) {
    let path = format!("{CLUSTERS}/main");
    let uid = stage.pod("main-node-0").await["metadata"]["uid"].clone();
    let resources = |memory: Value| json!({"spec": {"resources": memory}});
    let wrong = json!({"requests": {"memory": "4Gi"}, "limits": {"memory": "1Gi"}});
    stage.kube.merge(&path, resources(wrong)).await.unwrap();
    stage.wait("main", "Stalled", "True").await;
    let (_, reason, message) = condition(&stage.cluster("main").await, "Stalled");
    assert_eq!(reason, "ConfigInvalid");
    assert!(message.contains("spec.resources.limits.memory"), "{message}");
    told(stage, "main", "ConfigInvalid").await;
    stage.kube.merge(&path, resources(Value::Null)).await.unwrap();
    stage.wait("main", "Ready", "True").await;
    assert_eq!(
        stage.pod("main-node-0").await["metadata"]["uid"],
        uid,
        "it was restarted"
    );
}

async fn a_bucket_that_is_not_there_is_said(stage: &Stage) {
    let mut lost = minimal("lost", &stage.s3);
    lost["spec"]["storage"]["s3"]["bucket"] = json!("nowhere");
    // Another controller's finalizer must be left alone.
    lost["metadata"]["finalizers"] = json!(["example.com/hold"]);
    stage.kube.apply(&lost).await.unwrap();
    stage
        .kube
        .until(LONG, "BucketNotFound", async || {
            Ok(condition(&stage.cluster("lost").await, "StorageReady").1 == "BucketNotFound")
        })
        .await
        .unwrap();
    let found = stage.cluster("lost").await;
    let (_, reason, message) = condition(&found, "Ready");
    assert_eq!(reason, "BucketNotFound");
    assert!(message.contains("create it"), "{message}");
    told(stage, "lost", "BucketNotFound").await;
    let path = format!("{CLUSTERS}/lost");
    stage.kube.delete(&path, json!({})).await.unwrap();
    stage
        .kube
        .until(LONG, "only the finalizer of others", async || {
            Ok(stage.cluster("lost").await["metadata"]["finalizers"] == json!(["example.com/hold"]))
        })
        .await
        .unwrap();
    let none = json!({"metadata": {"finalizers": null}});
    stage.kube.merge(&path, none).await.unwrap();
    stage
        .kube
        .until(LONG, "the end of the lost one", async || {
            Ok(stage.cluster("lost").await.is_null())
        })
        .await
        .unwrap();
}

async fn two_clusters_under_one_prefix_are_refused(stage: &Stage) {
    // A block of the first one, whether it has written any by now or not.
    let bucket = stage.s3.client().build().unwrap();
    let block = object_store::path::Path::from("default/main/blocks/of-the-first");
    bucket.put(&block, "spans".into()).await.unwrap();
    let mut second = minimal("second", &stage.s3);
    second["spec"]["storage"]["prefix"] = json!("default/main");
    stage.kube.apply(&second).await.unwrap();
    stage.wait("second", "Ready", "False").await;
    let found = stage.cluster("second").await;
    let (_, reason, message) = condition(&found, "Stalled");
    assert_eq!(reason, "PrefixOwnedByOther", "{found:#}");
    assert!(
        message.contains("default/main") && message.contains("another prefix"),
        "{message}"
    );
    told(stage, "second", "PrefixOwnedByOther").await;
    // The cluster has created nothing, so its deletion completes even with DeleteAll.
    assert!(stage.pod("second-node-0").await.is_null());
    let everything = json!({"spec": {"deletionPolicy": "DeleteAll"}});
    stage
        .kube
        .merge(&format!("{CLUSTERS}/second"), everything)
        .await
        .unwrap();
    stage
        .kube
        .delete(&format!("{CLUSTERS}/second"), json!({}))
        .await
        .unwrap();
    stage
        .kube
        .until(LONG, "the end of the second", async || {
            Ok(stage.cluster("second").await.is_null())
        })
        .await
        .unwrap();
    assert!(!blocks_of_main(stage).is_empty(), "the first one's blocks are gone");
}
