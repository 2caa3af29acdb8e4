//! Several nodes under the operator: everything that happens to them in their life, with a writer and a reader that never
//! stop, and an operator that is killed at every step it takes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::task::JoinHandle;
use vivace_e2e::kube::{charts, condition, documents};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::spans::Workload;

use super::load::{Load, read_all};
use super::{CLAIMS, CLUSTER, LONG, PODS, Scene, TENANT, ends};

/// The manifest of the README with the test's bucket, and nodes that are small enough to be five on one machine.
pub(super) fn manifests(scene: &Scene<'_>) -> Vec<Value> {
    let text = std::fs::read_to_string(charts().join("examples/minimal.yaml")).unwrap();
    let mut cluster = documents(&text).unwrap().remove(0);
    cluster["spec"]["storage"]["s3"].clone_from(&scene.store);
    cluster["spec"]["resources"] = json!({"requests": {"cpu": "50m"}, "limits": {"memory": "768Mi"}});
    cluster["spec"]["upgrade"] = json!({"minReadySeconds": 1});
    // Shorten the flush and checkpoint intervals, which otherwise take minutes.
    cluster["spec"]["config"] = json!({"flush": {"tail_age": "10s"}, "retention": {"interval": "5s"}});
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"},
        "stringData": {"access_key_id": scene.keys[0], "access_key_secret": scene.keys[1]},
    });
    vec![secret, cluster]
}

/// Scenarios that remove and replace nodes.
pub(super) async fn of_pods(scene: &Scene<'_>) {
    let (ledger, load) = begin(scene).await;
    the_leader_is_killed(scene, &load).await;
    a_volume_is_lost(scene, &load).await;
    the_machine_is_drained(scene, &load).await;
    a_pause_holds_everything(scene, &load).await;
    the_next_image_is_rolled_out(scene, &load).await;
    from_three_to_five_and_back(scene, &load).await;
    end(scene, &ledger, load).await;
}

/// Grows an existing single node to three, then runs scenarios on them.
pub(super) async fn of_growth(scene: &Scene<'_>, load: &Load) {
    let three = json!({"replicas": 3, "replicationFactor": 3, "upgrade": {"minReadySeconds": 1}});
    scene.change(json!({"spec": three})).await;
    let found = scene.ready().await;
    assert_eq!(found["status"]["raft"]["voters"].as_array().unwrap().len(), 3);
    load.met("one node becomes three").await;
    the_leader_is_killed(scene, load).await;
    a_volume_is_lost(scene, load).await;
    the_next_image_is_rolled_out(scene, load).await;
}

/// Scenarios of the operator's own decisions and of changed settings.
pub(super) async fn of_a_life(scene: &Scene<'_>) {
    let (ledger, load) = begin(scene).await;
    the_authority_is_renewed(scene, &load).await;
    retention_and_limits_change_live(scene, &load).await;
    the_load_decides(scene, &load).await;
    ends::volumes_outlive_the_resource(scene, &load).await;
    end(scene, &ledger, load).await;
    scene.rests(Duration::ZERO).await;
    ends::the_bucket_outlives_the_volumes(scene, &ledger).await;
    ends::everything_goes(scene).await;
}

async fn begin(scene: &Scene<'_>) -> (Arc<Ledger>, Load) {
    let ledger = Arc::new(Ledger::new(Workload::starting_now(12), [(0, TENANT.to_owned())]));
    scene.three_nodes(&ledger).await;
    let load = scene.load(&ledger).await;
    (ledger, load)
}

pub(super) async fn end(scene: &Scene<'_>, ledger: &Ledger, load: Load) {
    load.end().await;
    let read = read_all(&scene.queries().await, ledger).await;
    println!(
        "{} spans of {read} traces acknowledged and read back, none lost",
        ledger.acknowledged()
    );
}

fn member<'a>(cluster: &'a Value, pod: &str) -> &'a Value {
    let members = cluster["status"]["members"].as_array().unwrap();
    members.iter().find(|member| member["pod"] == pod).unwrap()
}

async fn uids(scene: &Scene<'_>) -> BTreeSet<String> {
    let pods = scene.kube.items(PODS).await.unwrap();
    pods.iter().map(|pod| pod["metadata"]["uid"].to_string()).collect()
}

async fn the_leader_is_killed(scene: &Scene<'_>, load: &Load) {
    let leader = scene.cluster().await["status"]["raft"]["leader"].clone();
    let leader = leader.as_str().unwrap();
    let path = format!("{PODS}/{leader}");
    let kube = &scene.kube;
    let uid = kube.get(&path).await.unwrap().unwrap()["metadata"]["uid"].clone();
    kube.delete(&path, json!({"gracePeriodSeconds": 0})).await.unwrap();
    kube.until(LONG, "another pod in its place", async || {
        let pod = kube.get(&path).await?.unwrap_or_default();
        Ok(!pod.is_null() && pod["metadata"]["uid"] != uid && condition(&pod, "Ready").0 == "True")
    })
    .await
    .unwrap();
    scene.ready().await;
    load.met("the leader's pod is killed").await;
}

async fn a_volume_is_lost(scene: &Scene<'_>, load: &Load) {
    let before = scene
        .wait("a look at which every node answered", |cluster| {
            !member(cluster, "main-node-1")["raftID"].is_null()
        })
        .await;
    let old = member(&before, "main-node-1")["raftID"].clone();
    let kube = &scene.kube;
    kube.delete(&format!("{CLAIMS}/data-main-node-1"), json!({}))
        .await
        .unwrap();
    kube.delete(&format!("{PODS}/main-node-1"), json!({"gracePeriodSeconds": 0}))
        .await
        .unwrap();
    scene
        .wait("a new node under the old name", |cluster| {
            let member = member(cluster, "main-node-1");
            member["raftID"] != old && !member["raftID"].is_null() && member["role"] == "Voter"
        })
        .await;
    let after = scene.ready().await;
    assert_eq!(after["status"]["raft"]["voters"].as_array().unwrap().len(), 3);
    assert_eq!(after["status"]["retired"], json!([old]));
    load.met("a volume is lost with its pod").await;
}

/// As `kubectl drain` does it, on the only machine there is: evicted pods come back when the machine does.
async fn the_machine_is_drained(scene: &Scene<'_>, load: &Load) {
    let kube = &scene.kube;
    let node = "/api/v1/nodes/here";
    let evict = async |pod: &str| {
        let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
        kube.create(&format!("{PODS}/{pod}/eviction"), body).await
    };
    kube.merge(node, json!({"spec": {"unschedulable": true}}))
        .await
        .unwrap();
    evict("main-node-0").await.unwrap();
    let second = evict("main-node-1").await.unwrap_err().to_string();
    assert!(second.contains("429"), "two nodes at once: {second}");
    load.goes_on(20).await;
    kube.merge(node, json!({"spec": {"unschedulable": null}}))
        .await
        .unwrap();
    for pod in ["main-node-1", "main-node-2"] {
        kube.until(LONG, "an eviction that the budget allows", async || {
            Ok(evict(pod).await.is_ok())
        })
        .await
        .unwrap();
    }
    scene.ready().await;
    load.met("the machine is drained").await;
}

/// By the field and by the annotation. Changes made meanwhile are applied when both are gone.
async fn a_pause_holds_everything(scene: &Scene<'_>, load: &Load) {
    let before = uids(scene).await;
    let is_seen = |cluster: &Value| {
        let is_of_now = cluster["status"]["observedGeneration"] == cluster["metadata"]["generation"];
        is_of_now && condition(cluster, "Paused").0 == "True" && cluster["status"]["phase"] == "Paused"
    };
    scene
        .change(json!({"spec": {"paused": true, "image": {"tag": "next"}}}))
        .await;
    scene.wait("a pause", is_seen).await;
    let budget = "/apis/policy/v1/namespaces/default/poddisruptionbudgets/main";
    scene.kube.delete(budget, json!({})).await.unwrap();
    // An operator that has seen this change has reconciled after the budget was deleted.
    scene
        .change(json!({
            "metadata": {"annotations": {"tracing.vivace.dev/paused": "true"}},
            "spec": {"paused": null, "retention": {"default": "13d"}},
        }))
        .await;
    scene.wait("a pause by annotation", is_seen).await;
    assert_eq!(before, uids(scene).await, "a pod was restarted under a pause");
    assert!(
        scene.kube.get(budget).await.unwrap().is_none(),
        "it was made again under a pause"
    );
    load.met("a pause").await;
    scene
        .change(json!({"metadata": {"annotations": {"tracing.vivace.dev/paused": null}}}))
        .await;
    let made = scene.kube.until(LONG, "the budget again", async || {
        Ok(scene.kube.get(budget).await?.is_some())
    });
    made.await.unwrap();
}

async fn the_next_image_is_rolled_out(scene: &Scene<'_>, load: &Load) {
    if scene.has_images {
        an_image_that_does_not_exist_stops_at_the_first(scene).await;
    }
    scene.change(json!({"spec": {"image": {"tag": "next"}}})).await;
    scene.ready().await;
    for pod in scene.kube.items(PODS).await.unwrap() {
        assert_eq!(pod["spec"]["containers"][0]["image"], "vivace:next");
    }
    load.met("the next image is rolled out").await;
}

/// The status gives the reason, and another image can replace it.
async fn an_image_that_does_not_exist_stops_at_the_first(scene: &Scene<'_>) {
    let before = uids(scene).await;
    scene
        .change(json!({"spec": {"image": {"tag": "none", "pullPolicy": "Never"}}}))
        .await;
    scene
        .wait("the reason why the pod does not come up", |cluster| {
            condition(cluster, "Ready").2.contains("ErrImageNeverPull")
        })
        .await;
    let still = before.intersection(&uids(scene).await).count();
    assert_eq!(still, before.len() - 1, "it did not stop at the first");
}

/// The HorizontalPodAutoscaler sets the node count through /scale. Without metrics it keeps to its bounds, which the
/// test changes.
async fn from_three_to_five_and_back(scene: &Scene<'_>, load: &Load) {
    let kube = &scene.kube;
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
    scene
        .change(json!({"spec": {"autoscaling": {"mode": "External"}}}))
        .await;
    for (replicas, what) in [(5, "from three to five nodes"), (3, "from five to three nodes")] {
        let began = Instant::now();
        kube.apply(&autoscaler(replicas)).await.unwrap();
        scene
            .wait(what, |cluster| {
                cluster["spec"]["replicas"] == replicas && cluster["status"]["effective"]["replicas"] == replicas
            })
            .await;
        let found = scene.ready().await;
        assert_eq!(found["status"]["replicas"], replicas);
        println!("{what}: {:?}", began.elapsed());
        load.met(what).await;
    }
    let path = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers/main";
    kube.delete(path, json!({})).await.unwrap();
}

/// The operator scales the nodes by their ingest load.
async fn the_load_decides(scene: &Scene<'_>, load: &Load) {
    let wishes = Wishes::watch(scene);
    let scaling = json!({
        "mode": "Operator", "minReplicas": 3, "maxReplicas": 4,
        "targets": {"ingestBytesPerSecond": "2Ki"},
        "scaleUp": {"stabilization": "5s", "cooldown": "5s"},
        "scaleDown": {"stabilization": "20s", "cooldown": "5s"},
    });
    scene
        .change(json!({"spec": {"replicas": null, "autoscaling": scaling}}))
        .await;
    let is_wanted = |cluster: &Value, nodes: i32| {
        let status = &cluster["status"];
        status["autoscaling"]["desiredReplicas"] == nodes && status["readyReplicas"] == nodes
    };
    scene.wait("a node more", |cluster| is_wanted(cluster, 4)).await;
    scene.ready().await;
    load.met("the load asks for a node more").await;
    load.slow_down();
    scene.wait("a node less", |cluster| is_wanted(cluster, 3)).await;
    let found = scene.ready().await;
    println!("{}", found["status"]["autoscaling"]);
    load.met("the load asks for a node less").await;
    // Up once and down once, and nothing in between.
    assert_eq!(wishes.end(), [3, 4, 3]);
    scene
        .change(json!({"spec": {"replicas": 3, "autoscaling": {"mode": "Disabled"}}}))
        .await;
    scene.ready().await;
}

/// Every number of nodes that was wished for, in order.
struct Wishes {
    seen: Arc<Mutex<Vec<i64>>>,
    task: JoinHandle<()>,
}

impl Wishes {
    fn watch(scene: &Scene<'_>) -> Self {
        let seen = Arc::<Mutex<Vec<i64>>>::default();
        let (kube, noted) = (scene.kube.clone(), seen.clone());
        let task = tokio::spawn(async move {
            let mut changes = kube.watch(CLUSTER).await.unwrap();
            while let Some(cluster) = changes.next().await.unwrap() {
                let wish = cluster["status"]["autoscaling"]["desiredReplicas"].as_i64();
                let mut noted = noted.lock().unwrap();
                if wish.is_some() && wish != noted.last().copied() {
                    noted.extend(wish);
                }
            }
        });
        Self { seen, task }
    }

    fn end(self) -> Vec<i64> {
        assert!(!self.task.is_finished(), "the watch has ended before");
        self.task.abort();
        std::mem::take(&mut *self.seen.lock().unwrap())
    }
}

async fn the_authority_is_renewed(scene: &Scene<'_>, load: &Load) {
    let kube = &scene.kube;
    let secret = "/api/v1/namespaces/default/secrets/main-ca";
    let old = kube.get(secret).await.unwrap().unwrap()["data"]["ca.crt"].clone();
    let before = uids(scene).await;
    scene
        .change(json!({"metadata": {"annotations": {"tracing.vivace.dev/renew-ca": "now"}}}))
        .await;
    let renewed = kube
        .until(LONG, "nobody who believes the old one", async || {
            let data = kube.get(secret).await?.unwrap_or_default()["data"].clone();
            Ok(data["ca.crt"] != old && data["previous.crt"].is_null())
        })
        .await;
    if let Err(error) = renewed {
        scene.give_up(&format!("{error:#}")).await;
    }
    scene.ready().await;
    assert_eq!(before, uids(scene).await, "a pod was restarted");
    load.met("the certificate authority is renewed").await;
}

async fn retention_and_limits_change_live(scene: &Scene<'_>, load: &Load) {
    let before = uids(scene).await;
    scene
        .change(json!({"spec": {"retention": {"default": "5d"}, "limits": {"maxTraceBytes": "7Mi"}}}))
        .await;
    scene
        .wait("nodes that have the new limits", |cluster| {
            cluster["status"]["effective"]["retention"] == "5d" && condition(cluster, "TenantsSynced").0 == "True"
        })
        .await;
    assert_eq!(before, uids(scene).await, "a pod was restarted");
    load.met("retention and limits change").await;
}
