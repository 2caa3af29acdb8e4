//! Tests of the operator's reconciliation: a new cluster becomes ready, a settled one gets no writes, manual changes
//! are reverted, and spec changes, pauses and an autoscaler take effect.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vivace_e2e::kube::condition;
use vivace_e2e::ledger::Ledger;

use super::{CLUSTERS, Harness, LONG_TIMEOUT, PODS, SHORT_TIMEOUT, minimal, secret, send_and_read};

pub(super) async fn a_new_cluster_becomes_ready_and_serves_spans(harness: &Harness, ledger: &Ledger) {
    harness.kube.apply(&secret()).await.unwrap();
    let began = Instant::now();
    harness.kube.apply(&minimal("main", &harness.s3)).await.unwrap();
    harness.wait("main", "Ready", "True").await;
    let ready = began.elapsed();
    the_service_selects_the_pod(harness).await;
    send_and_read(harness, ledger, 0).await;
    println!(
        "from apply to Ready {ready:?}, to the first span read back {:?}",
        began.elapsed()
    );
    let status = harness.cluster("main").await["status"].clone();
    for (path, wanted) in [
        ("/phase", json!("Running")),
        ("/replicas", json!(1)),
        ("/readyReplicas", json!(1)),
        ("/bootstrapped", json!(true)),
        ("/effective/prefix", json!("default/main")),
        ("/endpoints/otlpGrpc", json!("main-ingest.default.svc:4317")),
    ] {
        assert_eq!(status.pointer(path), Some(&wanted), "{path}: {status:#}");
    }
    // kstatus expects conditions of the current generation, and none that no longer hold.
    let found = harness.cluster("main").await;
    for condition in found["status"]["conditions"].as_array().unwrap() {
        assert_eq!(
            condition["observedGeneration"], found["metadata"]["generation"],
            "{condition}"
        );
        let kind = condition["type"].as_str().unwrap();
        assert!(!["Reconciling", "Stalled", "Paused"].contains(&kind), "{condition}");
    }
    let events = harness
        .kube
        .items("/apis/events.k8s.io/v1/namespaces/default/events")
        .await
        .unwrap();
    assert!(events.iter().any(|event| event["reason"] == "Ready"), "{events:#?}");
}

/// Endpoints may not be loopback addresses, so the test resolves the Service itself: selector, then port by name.
async fn the_service_selects_the_pod(harness: &Harness) {
    let service = harness
        .kube
        .get("/api/v1/namespaces/default/services/main-ingest")
        .await
        .unwrap()
        .unwrap();
    let selector = service["spec"]["selector"].as_object().unwrap().iter();
    let selector: Vec<String> = selector
        .map(|(key, value)| format!("{key}%3D{}", value.as_str().unwrap()))
        .collect();
    let pods = harness
        .kube
        .items(&format!("{PODS}?labelSelector={}", selector.join(",")))
        .await
        .unwrap();
    assert_eq!(pods.len(), 1);
    let ports = pods[0]["spec"]["containers"][0]["ports"].as_array().unwrap();
    for port in service["spec"]["ports"].as_array().unwrap() {
        let target = ports
            .iter()
            .find(|target| target["name"] == port["targetPort"])
            .unwrap();
        assert_eq!(target["containerPort"], port["port"]);
    }
}

pub(super) async fn a_settled_cluster_is_not_written_to(harness: &Harness) {
    // After Ready, the operator still has to see its limits on the node.
    harness.wait("main", "TenantsSynced", "").await;
    // Let writes that were in flight when the condition appeared finish.
    tokio::time::sleep(Duration::from_secs(3)).await;
    // The spans that were just sent change the usage a few times, until they are flushed.
    let compared = harness
        .kube
        .until(LONG_TIMEOUT, "a time with the same usage", async || {
            Ok(assert_no_writes_but_usage(harness).await)
        });
    compared.await.unwrap();
}

/// Forces reconciliations; returns false, and asserts nothing, if the usage has changed meanwhile.
async fn assert_no_writes_but_usage(harness: &Harness) -> bool {
    let usage = harness.cluster("main").await["status"]["usage"].take();
    let mut before = (harness.versions().await, harness.counter("writes_total").await);
    let runs = harness.counter("reconcile_total").await;
    // Extra reconciliations must not change the result.
    for number in 0..3 {
        let patch = json!({"metadata": {"annotations": {"example.com/look": (runs + number).to_string()}}});
        harness.kube.merge(&format!("{CLUSTERS}/main"), patch).await.unwrap();
        harness
            .kube
            .until(SHORT_TIMEOUT, "another reconciliation", async || {
                Ok(harness.counter("reconcile_total").await > runs + number)
            })
            .await
            .unwrap();
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (mut after, writes) = (harness.versions().await, harness.counter("writes_total").await);
    let ours = format!("{CLUSTERS}/main");
    after.retain(|(name, _)| *name != ours);
    before.0.retain(|(name, _)| *name != ours);
    let is_comparable = usage == harness.cluster("main").await["status"]["usage"];
    assert!(
        !is_comparable || before == (after, writes),
        "a settled cluster was written to"
    );
    is_comparable
}

pub(super) async fn manual_changes_are_reverted(harness: &Harness) {
    let service = "/api/v1/namespaces/default/services/main-query";
    let set = "/apis/apps/v1/namespaces/default/statefulsets/main-node";
    let patch = json!([{"op": "replace", "path": "/spec/ports/0/port", "value": 9999}]).to_string();
    let (status, _) = harness
        .kube
        .call(
            reqwest::Method::PATCH,
            service,
            "application/json-patch+json",
            Some(patch),
        )
        .await
        .unwrap();
    assert!(status.is_success());
    harness
        .kube
        .until(SHORT_TIMEOUT, "the port is restored", async || {
            let found = harness.kube.get(service).await?.unwrap_or_default();
            let ports = found["spec"]["ports"].as_array().into_iter().flatten();
            let mut ports: Vec<u64> = ports.filter_map(|port| port["port"].as_u64()).collect();
            ports.sort_unstable();
            Ok(ports == [3200, 3201])
        })
        .await
        .unwrap();
    harness
        .kube
        .delete("/api/v1/namespaces/default/services/main-peers", json!({}))
        .await
        .unwrap();
    harness
        .kube
        .until(SHORT_TIMEOUT, "the Service is recreated", async || {
            Ok(harness
                .kube
                .get("/api/v1/namespaces/default/services/main-peers")
                .await?
                .is_some())
        })
        .await
        .unwrap();
    // Scaling the StatefulSet directly is refused with advice, once the API server has loaded the admission policy.
    let scale = format!("{set}/scale");
    let mut refusal = String::new();
    let refused = harness
        .kube
        .until(SHORT_TIMEOUT, "a refusal to scale the StatefulSet", async || {
            let scaled = harness.kube.merge(&scale, json!({"spec": {"replicas": 1}})).await;
            refusal = scaled.err().map(|error| error.to_string()).unwrap_or_default();
            Ok(!refusal.is_empty())
        });
    refused.await.unwrap();
    assert!(refusal.contains("kubectl scale trc"), "{refusal}");
    // A manually scaled StatefulSet is scaled back; its extra pod holds no member.
    harness.kube.merge(set, json!({"spec": {"replicas": 2}})).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the StatefulSet is back at one replica", async || {
            let set = harness.kube.get(set).await?.unwrap_or_default();
            Ok(set["spec"]["replicas"] == 1 && harness.pod("main-node-1").await.is_null())
        })
        .await
        .unwrap();
    // The claim stays, since its deletion was not requested. It is marked as retired, so that a recreated resource does
    // not mistake it for a node's.
    let claim = "/api/v1/namespaces/default/persistentvolumeclaims/data-main-node-1";
    harness
        .kube
        .until(
            SHORT_TIMEOUT,
            "the leftover claim is annotated as retired",
            async || {
                let claim = harness.kube.get(claim).await?.unwrap_or_default();
                Ok(!claim["metadata"]["annotations"]["tracing.vivace.dev/retired"].is_null())
            },
        )
        .await
        .unwrap();
    harness.wait("main", "Ready", "True").await;
}

pub(super) async fn retention_is_pushed_without_a_restart(harness: &Harness) {
    let uid = harness.pod("main-node-0").await["metadata"]["uid"].clone();
    let patch = json!({"spec": {"retention": {"default": "3d"}}});
    harness.kube.merge(&format!("{CLUSTERS}/main"), patch).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the node has the new retention", async || {
            let status = harness.cluster("main").await;
            Ok(status["status"]["effective"]["retention"] == "3d" && condition(&status, "TenantsSynced").0 != "False")
        })
        .await
        .unwrap();
    let pod = harness.pod("main-node-0").await;
    let node = harness.reader("operator").await;
    let response = node.get("/status/overrides/anybody", "*/*").await.unwrap();
    let overrides = response.text().await.unwrap();
    assert!(overrides.contains("retention: 3d"), "{overrides}");
    assert_eq!(pod["metadata"]["uid"], uid, "the pod was restarted");
}

pub(super) async fn a_new_setting_restarts_the_node_and_loses_nothing(harness: &mut Harness, ledger: &Ledger) {
    let uid = harness.pod("main-node-0").await["metadata"]["uid"].clone();
    let patch = json!({"spec": {"observability": {"logLevel": "debug"}}});
    harness.kube.merge(&format!("{CLUSTERS}/main"), patch).await.unwrap();
    // Kill the operator once it has recorded its next step; its successor resumes there.
    harness
        .kube
        .until(LONG_TIMEOUT, "the upgrade is under way", async || {
            Ok(harness.cluster("main").await["status"]["operation"]["kind"] == "Restart")
        })
        .await
        .unwrap();
    harness.operator.as_mut().unwrap().kill().await.unwrap();
    // Delete the Lease instead of waiting for it to expire.
    let lease = "/apis/coordination.k8s.io/v1/namespaces/tracing-system/leases/vivace-operator";
    harness.kube.delete(lease, json!({})).await.unwrap();
    harness.start_operator().await;
    harness
        .kube
        .until(LONG_TIMEOUT, "the new pod serves", async || {
            let pod = harness.pod("main-node-0").await;
            Ok(!pod.is_null() && pod["metadata"]["uid"] != uid && condition(&pod, "Ready").0 == "True")
        })
        .await
        .unwrap();
    harness.wait("main", "Ready", "True").await;
    send_and_read(harness, ledger, 50).await;
}

pub(super) async fn a_pause_stops_reconciliation(harness: &Harness) {
    let path = format!("{CLUSTERS}/main");
    harness
        .kube
        .merge(&path, json!({"spec": {"paused": true}}))
        .await
        .unwrap();
    harness.wait("main", "Paused", "True").await;
    let service = "/api/v1/namespaces/default/services/main-query";
    harness.kube.delete(service, json!({})).await.unwrap();
    harness
        .kube
        .merge(
            &path,
            json!({"metadata": {"annotations": {"example.com/look": "paused"}}}),
        )
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(
        harness.kube.get(service).await.unwrap().is_none(),
        "the Service was recreated during a pause"
    );
    harness
        .kube
        .merge(&path, json!({"spec": {"paused": null}}))
        .await
        .unwrap();
    harness.wait("main", "Ready", "True").await;
    assert!(harness.kube.get(service).await.unwrap().is_some());
    assert_eq!(
        condition(&harness.cluster("main").await, "Paused").0,
        "",
        "the Paused condition is listed only while it is true"
    );
}

pub(super) async fn an_annotation_also_pauses(harness: &Harness) {
    let path = format!("{CLUSTERS}/main");
    let pause = |value: Value| json!({"metadata": {"annotations": {"tracing.vivace.dev/paused": value}}});
    harness.kube.merge(&path, pause(json!("true"))).await.unwrap();
    harness.wait("main", "Paused", "True").await;
    let status = harness.cluster("main").await;
    assert_eq!(status["status"]["phase"], "Paused");
    harness.kube.merge(&path, pause(Value::Null)).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the end of the pause", async || {
            let found = harness.cluster("main").await;
            Ok(condition(&found, "Paused").0.is_empty() && condition(&found, "Ready").0 == "True")
        })
        .await
        .unwrap();
}

/// The HorizontalPodAutoscaler reads and writes /scale. Without metrics it requests its minimum, which suffices to test
/// the subresource.
pub(super) async fn an_hpa_sets_the_replica_count(harness: &Harness) {
    let mut scaled = minimal("scaled", &harness.s3);
    scaled["spec"]["size"] = json!("small");
    scaled["spec"]["autoscaling"] = json!({"mode": "External", "minReplicas": 3, "maxReplicas": 9});
    harness.kube.apply(&scaled).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the initial replica count and selector", async || {
            let found = harness.cluster("scaled").await;
            Ok(found["spec"]["replicas"] == 3 && !found["status"]["selector"].is_null())
        })
        .await
        .unwrap();
    let autoscaler = json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "scaled"},
        "spec": {
            "scaleTargetRef": {"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "name": "scaled"},
            "minReplicas": 5, "maxReplicas": 9,
            "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 65}}}],
        },
    });
    harness.kube.apply(&autoscaler).await.unwrap();
    let path = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers/scaled";
    let waited = harness
        .kube
        .until(LONG_TIMEOUT, "five replicas", async || {
            let found = harness.cluster("scaled").await;
            Ok(found["spec"]["replicas"] == 5 && found["status"]["effective"]["replicas"] == 5)
        })
        .await;
    if let Err(error) = waited {
        panic!(
            "{error:#}: {:#}",
            harness.kube.get(path).await.unwrap().unwrap_or_default()["status"]
        );
    }
    let found = harness.kube.get(path).await.unwrap().unwrap();
    assert_eq!(condition(&found, "AbleToScale").0, "True", "{found:#}");
    // The operator sets the replica count only once and then leaves it alone.
    harness.kube.delete(path, json!({})).await.unwrap();
    let everything = json!({"spec": {"deletionPolicy": "DeletePVCs"}});
    harness
        .kube
        .merge(&format!("{CLUSTERS}/scaled"), everything)
        .await
        .unwrap();
    harness
        .kube
        .delete(&format!("{CLUSTERS}/scaled"), json!({}))
        .await
        .unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the scaled cluster is deleted", async || {
            Ok(harness.cluster("scaled").await.is_null())
        })
        .await
        .unwrap();
}
