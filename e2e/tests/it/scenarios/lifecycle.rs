//! Lifecycle scenarios of a multi-node cluster under the operator: pod and volume loss, rollouts, scaling and settings
//! changes. A writer and a reader run throughout.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::task::JoinHandle;
use vivace_e2e::kube::{charts, condition, documents};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::spans::Workload;

use super::load::{Load, read_all};
use super::{CLAIMS, CLUSTER, LONG_TIMEOUT, PODS, ScenarioContext, TENANT, deletion};

/// The manual's manifest with the test's bucket, and nodes small enough that five fit on one machine.
pub(super) fn manifests(context: &ScenarioContext<'_>) -> Vec<Value> {
    let text = std::fs::read_to_string(charts().join("examples/minimal.yaml")).unwrap();
    let mut cluster = documents(&text).unwrap().remove(0);
    cluster["spec"]["storage"]["s3"].clone_from(&context.store);
    cluster["spec"]["resources"] = json!({"requests": {"cpu": "50m"}, "limits": {"memory": "768Mi"}});
    cluster["spec"]["upgrade"] = json!({"minReadySeconds": 1});
    // Shorten the flush and checkpoint intervals, which otherwise take minutes.
    cluster["spec"]["config"] = json!({"flush": {"tail_age": "10s"}, "retention": {"interval": "5s"}});
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"},
        "stringData": {"access_key_id": context.keys[0], "access_key_secret": context.keys[1]},
    });
    vec![secret, cluster]
}

/// Scenarios that remove and replace nodes.
pub(super) async fn pod_scenarios(context: &ScenarioContext<'_>) {
    let (ledger, load) = begin(context).await;
    the_leader_is_killed(context, &load).await;
    a_volume_is_lost(context, &load).await;
    the_machine_is_drained(context, &load).await;
    a_pause_defers_all_changes(context, &load).await;
    the_next_image_is_rolled_out(context, &load).await;
    an_hpa_scales_from_three_to_five_and_back(context, &load).await;
    end(context, &ledger, load).await;
}

/// Grows an existing single node to three, then runs scenarios on them.
pub(super) async fn growth_scenarios(context: &ScenarioContext<'_>, load: &Load) {
    let three = json!({"replicas": 3, "replicationFactor": 3, "upgrade": {"minReadySeconds": 1}});
    context.change(json!({"spec": three})).await;
    let found = context.ready().await;
    assert_eq!(found["status"]["raft"]["voters"].as_array().unwrap().len(), 3);
    load.check("one node becomes three").await;
    the_leader_is_killed(context, load).await;
    a_volume_is_lost(context, load).await;
    the_next_image_is_rolled_out(context, load).await;
}

/// Scenarios of the operator's own decisions and of changed settings.
pub(super) async fn settings_and_deletion_scenarios(context: &ScenarioContext<'_>) {
    let (ledger, load) = begin(context).await;
    the_ca_is_renewed(context, &load).await;
    retention_and_limits_change_live(context, &load).await;
    the_operator_autoscales_by_load(context, &load).await;
    deletion::volumes_outlive_the_resource(context, &load).await;
    end(context, &ledger, load).await;
    context.assert_no_writes_when_idle(Duration::ZERO).await;
    deletion::the_bucket_outlives_the_volumes(context, &ledger).await;
    deletion::delete_all(context).await;
}

async fn begin(context: &ScenarioContext<'_>) -> (Arc<Ledger>, Load) {
    let ledger = Arc::new(Ledger::new(Workload::starting_now(12), [(0, TENANT.to_owned())]));
    context.deploy_three_nodes(&ledger).await;
    let load = context.load(&ledger).await;
    (ledger, load)
}

pub(super) async fn end(context: &ScenarioContext<'_>, ledger: &Ledger, load: Load) {
    load.end().await;
    let read = read_all(&context.endpoints().await, ledger).await;
    println!(
        "{} spans of {read} traces acknowledged and read back, none lost",
        ledger.acknowledged()
    );
}

fn member<'a>(cluster: &'a Value, pod: &str) -> &'a Value {
    let members = cluster["status"]["members"].as_array().unwrap();
    members.iter().find(|member| member["pod"] == pod).unwrap()
}

async fn uids(context: &ScenarioContext<'_>) -> BTreeSet<String> {
    let pods = context.kube.items(PODS).await.unwrap();
    pods.iter().map(|pod| pod["metadata"]["uid"].to_string()).collect()
}

async fn the_leader_is_killed(context: &ScenarioContext<'_>, load: &Load) {
    let leader = context.cluster().await["status"]["raft"]["leader"].clone();
    let leader = leader.as_str().unwrap();
    let path = format!("{PODS}/{leader}");
    let kube = &context.kube;
    let uid = kube.get(&path).await.unwrap().unwrap()["metadata"]["uid"].clone();
    kube.delete(&path, json!({"gracePeriodSeconds": 0})).await.unwrap();
    kube.until(LONG_TIMEOUT, "another pod in its place", async || {
        let pod = kube.get(&path).await?.unwrap_or_default();
        Ok(!pod.is_null() && pod["metadata"]["uid"] != uid && condition(&pod, "Ready").0 == "True")
    })
    .await
    .unwrap();
    context.ready().await;
    load.check("the leader's pod is killed").await;
}

async fn a_volume_is_lost(context: &ScenarioContext<'_>, load: &Load) {
    let before = context
        .wait("a status with the member's Raft id", |cluster| {
            !member(cluster, "main-node-1")["raftID"].is_null()
        })
        .await;
    let old = member(&before, "main-node-1")["raftID"].clone();
    let kube = &context.kube;
    kube.delete(&format!("{CLAIMS}/data-main-node-1"), json!({}))
        .await
        .unwrap();
    kube.delete(&format!("{PODS}/main-node-1"), json!({"gracePeriodSeconds": 0}))
        .await
        .unwrap();
    context
        .wait("a new node under the old name", |cluster| {
            let member = member(cluster, "main-node-1");
            member["raftID"] != old && !member["raftID"].is_null() && member["role"] == "Voter"
        })
        .await;
    let after = context.ready().await;
    assert_eq!(after["status"]["raft"]["voters"].as_array().unwrap().len(), 3);
    assert_eq!(after["status"]["retired"], json!([old]));
    load.check("a volume is lost with its pod").await;
}

/// Evicts pods as `kubectl drain` does. There is only one machine, so evicted pods return when it is uncordoned.
async fn the_machine_is_drained(context: &ScenarioContext<'_>, load: &Load) {
    let kube = &context.kube;
    let (node, before) = ("/api/v1/nodes/here", uids(context).await);
    let evict = async |pod: &str| {
        let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
        kube.create(&format!("{PODS}/{pod}/eviction"), body).await
    };
    kube.merge(node, json!({"spec": {"unschedulable": true}}))
        .await
        .unwrap();
    evict("main-node-0").await.unwrap();
    let second = evict("main-node-1").await.unwrap_err().to_string();
    assert!(second.contains("429"), "the second eviction must be refused: {second}");
    load.wait_for_acks(20).await;
    kube.merge(node, json!({"spec": {"unschedulable": null}}))
        .await
        .unwrap();
    for pod in ["main-node-1", "main-node-2"] {
        kube.until(LONG_TIMEOUT, "an eviction that the budget allows", async || {
            Ok(evict(pod).await.is_ok())
        })
        .await
        .unwrap();
    }
    // The cluster's status may still be that of the last pod's predecessor.
    let replaced = kube.until(LONG_TIMEOUT, "all pods are replaced", async || {
        Ok(uids(context).await.difference(&before).count() == before.len())
    });
    replaced.await.unwrap();
    context.ready().await;
    load.check("the machine is drained").await;
}

/// Pauses by the spec field, then by the annotation. Changes made meanwhile are applied when both are removed.
async fn a_pause_defers_all_changes(context: &ScenarioContext<'_>, load: &Load) {
    let before = uids(context).await;
    let is_paused = |cluster: &Value| {
        let is_observed = cluster["status"]["observedGeneration"] == cluster["metadata"]["generation"];
        is_observed && condition(cluster, "Paused").0 == "True" && cluster["status"]["phase"] == "Paused"
    };
    context
        .change(json!({"spec": {"paused": true, "image": {"tag": "next"}}}))
        .await;
    context.wait("a pause", is_paused).await;
    let budget = "/apis/policy/v1/namespaces/default/poddisruptionbudgets/main";
    context.kube.delete(budget, json!({})).await.unwrap();
    // An operator that has seen this change has reconciled after the budget was deleted.
    context
        .change(json!({
            "metadata": {"annotations": {"tracing.vivace.dev/paused": "true"}},
            "spec": {"paused": null, "retention": {"default": "13d"}},
        }))
        .await;
    context.wait("a pause by annotation", is_paused).await;
    assert_eq!(before, uids(context).await, "a pod was restarted under a pause");
    assert!(
        context.kube.get(budget).await.unwrap().is_none(),
        "the budget was recreated during a pause"
    );
    load.check("a pause").await;
    context
        .change(json!({"metadata": {"annotations": {"tracing.vivace.dev/paused": null}}}))
        .await;
    let recreated = context.kube.until(LONG_TIMEOUT, "the budget is recreated", async || {
        Ok(context.kube.get(budget).await?.is_some())
    });
    recreated.await.unwrap();
}

async fn the_next_image_is_rolled_out(context: &ScenarioContext<'_>, load: &Load) {
    if context.has_images {
        a_missing_image_stops_the_rollout(context).await;
    }
    context.change(json!({"spec": {"image": {"tag": "next"}}})).await;
    context.ready().await;
    for pod in context.kube.items(PODS).await.unwrap() {
        assert_eq!(pod["spec"]["containers"][0]["image"], "vivace:next");
    }
    load.check("the next image is rolled out").await;
}

/// The rollout stops at the first pod, the status gives the reason, and another image can replace the missing one.
async fn a_missing_image_stops_the_rollout(context: &ScenarioContext<'_>) {
    let before = uids(context).await;
    context
        .change(json!({"spec": {"image": {"tag": "none", "pullPolicy": "Never"}}}))
        .await;
    context
        .wait("the reason why the pod does not come up", |cluster| {
            condition(cluster, "Ready").2.contains("ErrImageNeverPull")
        })
        .await;
    let unchanged = before.intersection(&uids(context).await).count();
    assert_eq!(unchanged, before.len() - 1, "the rollout did not stop at the first pod");
}

/// The HorizontalPodAutoscaler sets the node count through /scale. Without metrics it keeps to its bounds, which the
/// test changes.
async fn an_hpa_scales_from_three_to_five_and_back(context: &ScenarioContext<'_>, load: &Load) {
    let kube = &context.kube;
    let autoscaler = |replicas: i32| {
        json!({
            "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "main"},
            "spec": {
                "scaleTargetRef": {"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "name": "main"},
                "minReplicas": replicas, "maxReplicas": replicas,
                "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 65}}}],
            },
        })
    };
    context
        .change(json!({"spec": {"autoscaling": {"mode": "External"}}}))
        .await;
    for (replicas, what) in [(5, "from three to five nodes"), (3, "from five to three nodes")] {
        let began = Instant::now();
        kube.apply(&autoscaler(replicas)).await.unwrap();
        context
            .wait(what, |cluster| {
                cluster["spec"]["replicas"] == replicas && cluster["status"]["effective"]["replicas"] == replicas
            })
            .await;
        let found = context.ready().await;
        assert_eq!(found["status"]["replicas"], replicas);
        println!("{what}: {:?}", began.elapsed());
        load.check(what).await;
    }
    let path = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers/main";
    kube.delete(path, json!({})).await.unwrap();
}

/// The operator scales the nodes by their ingest load.
async fn the_operator_autoscales_by_load(context: &ScenarioContext<'_>, load: &Load) {
    let history = DesiredReplicas::watch(context);
    let scaling = json!({
        "mode": "Operator", "minReplicas": 3, "maxReplicas": 4,
        "targets": {"ingestBytesPerSecond": "2Ki"},
        "scaleUp": {"stabilization": "5s", "cooldown": "5s"},
        "scaleDown": {"stabilization": "20s", "cooldown": "5s"},
    });
    context
        .change(json!({"spec": {"replicas": null, "autoscaling": scaling}}))
        .await;
    let is_wanted = |cluster: &Value, nodes: i32| {
        let status = &cluster["status"];
        status["autoscaling"]["desiredReplicas"] == nodes && status["readyReplicas"] == nodes
    };
    context.wait("a scale-up", |cluster| is_wanted(cluster, 4)).await;
    context.ready().await;
    load.check("the load causes a scale-up").await;
    load.slow_down();
    context.wait("a scale-down", |cluster| is_wanted(cluster, 3)).await;
    let found = context.ready().await;
    println!("{}", found["status"]["autoscaling"]);
    load.check("the load causes a scale-down").await;
    // One scale-up and one scale-down, without flapping.
    assert_eq!(history.end(), [3, 4, 3]);
    context
        .change(json!({"spec": {"replicas": 3, "autoscaling": {"mode": "Disabled"}}}))
        .await;
    context.ready().await;
}

/// Records each change of the autoscaler's desired replica count.
struct DesiredReplicas {
    seen: Arc<Mutex<Vec<i64>>>,
    task: JoinHandle<()>,
}

impl DesiredReplicas {
    fn watch(context: &ScenarioContext<'_>) -> Self {
        let seen = Arc::<Mutex<Vec<i64>>>::default();
        let (kube, noted) = (context.kube.clone(), seen.clone());
        let task = tokio::spawn(async move {
            let mut changes = kube.watch(CLUSTER).await.unwrap();
            while let Some(cluster) = changes.next().await.unwrap() {
                let desired = cluster["status"]["autoscaling"]["desiredReplicas"].as_i64();
                let mut noted = noted.lock().unwrap();
                if desired.is_some() && desired != noted.last().copied() {
                    noted.extend(desired);
                }
            }
        });
        Self { seen, task }
    }

    fn end(self) -> Vec<i64> {
        assert!(!self.task.is_finished(), "the watch ended early");
        self.task.abort();
        std::mem::take(&mut *self.seen.lock().unwrap())
    }
}

async fn the_ca_is_renewed(context: &ScenarioContext<'_>, load: &Load) {
    let kube = &context.kube;
    let secret = "/api/v1/namespaces/default/secrets/main-ca";
    let old = kube.get(secret).await.unwrap().unwrap()["data"]["ca.crt"].clone();
    let before = uids(context).await;
    context
        .change(json!({"metadata": {"annotations": {"tracing.vivace.dev/renew-ca": "now"}}}))
        .await;
    let renewed = kube
        .until(LONG_TIMEOUT, "the old CA is no longer trusted", async || {
            let data = kube.get(secret).await?.unwrap_or_default()["data"].clone();
            Ok(data["ca.crt"] != old && data["previous.crt"].is_null())
        })
        .await;
    if let Err(error) = renewed {
        context.fail(&format!("{error:#}")).await;
    }
    context.ready().await;
    assert_eq!(before, uids(context).await, "a pod was restarted");
    load.check("the certificate authority is renewed").await;
}

async fn retention_and_limits_change_live(context: &ScenarioContext<'_>, load: &Load) {
    let before = uids(context).await;
    context
        .change(json!({"spec": {"retention": {"default": "5d"}, "limits": {"maxTraceBytes": "7Mi"}}}))
        .await;
    context
        .wait("nodes that have the new limits", |cluster| {
            cluster["status"]["effective"]["retention"] == "5d" && condition(cluster, "TenantsSynced").0 != "False"
        })
        .await;
    assert_eq!(before, uids(context).await, "a pod was restarted");
    load.check("retention and limits change").await;
}
