//! Faults and maintenance of whole machines, under a counted load. Each scenario prints how long copies were missing, how long
//! the sender waited, and what the cluster's status said.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vivace_e2e::kube::condition;
use vivace_e2e::kube::control::Release;
use vivace_e2e::kube::local_cluster::LocalCluster;
use vivace_e2e::kube::volumes::SHARED_CLASS;
use vivace_e2e::ledger::Ledger;
use vivace_e2e::spans::Workload;
use vivace_e2e::tools::Tool;

use super::{CLUSTER, LONG_TIMEOUT, Load, PODS, ScenarioContext, TENANT, lifecycle};

/// Runs a fault that ends with three copies, and reports on it.
pub(super) async fn scenario(context: &ScenarioContext<'_>, load: &Load, what: &str, fault: impl Future<Output = ()>) {
    let (began, mut said, mut restored) = (Instant::now(), Vec::<(u64, String)>::new(), Duration::ZERO);
    let watching = async {
        loop {
            let cluster = context.cluster().await;
            let (status, (_, reason, _)) = (&cluster["status"], condition(&cluster, "Ready"));
            let phase = status["phase"].as_str().unwrap_or_default();
            let line = format!("{} ready, {phase} ({reason})", status["readyReplicas"]);
            if said.last().is_none_or(|(_, last)| *last != line) {
                said.push((began.elapsed().as_secs(), line));
            }
            if condition(&cluster, "ReplicationHealthy").0 != "True" {
                restored = began.elapsed();
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    let healing = async {
        fault.await;
        context
            .wait("three copies", |cluster| {
                condition(cluster, "ReplicationHealthy").0 == "True"
            })
            .await;
        context.ready().await;
    };
    tokio::select! {
        () = Box::pin(healing) => {}
        () = watching => {}
    }
    load.check(what).await;
    println!(
        "  three copies after {} s; the status, by second: {said:?}",
        restored.as_secs()
    );
}

pub(super) async fn begin(context: &ScenarioContext<'_>, seed: u64, spec: Value) -> (Arc<Ledger>, Load) {
    let ledger = Arc::new(Ledger::new(Workload::starting_now(seed), [(0, TENANT.to_owned())]));
    let mut manifests = lifecycle::manifests(context);
    manifests[1]["spec"]["storage"]["prefix"] = json!(format!("run-{seed}"));
    manifests[1]["spec"]
        .as_object_mut()
        .unwrap()
        .extend(spec.as_object().unwrap().clone());
    context.deploy_and_verify("three machines", &manifests, &ledger).await;
    let load = context.load(&ledger).await;
    (ledger, load)
}

pub(crate) async fn kubectl(kubernetes: &LocalCluster, line: &str) {
    let mut command = tokio::process::Command::new(Tool::Kubectl.obtain().unwrap());
    command.env("KUBECACHEDIR", kubernetes.kubeconfig().with_file_name("kube-cache"));
    let output = command
        .env("KUBECONFIG", kubernetes.kubeconfig())
        .args(line.split(' '))
        .output()
        .await
        .unwrap();
    assert!(
        output.status.success(),
        "{line}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Carries out the command of the status message that begins with `start`.
async fn follow_the_remedy(context: &ScenarioContext<'_>, kubernetes: &LocalCluster, start: &str) {
    let stalled = context
        .wait("the remedy", |cluster| condition(cluster, "Stalled").2.contains(start))
        .await;
    let message = condition(&stalled, "Stalled").2;
    let command = message[message.find(start).unwrap()..].split(';').next().unwrap();
    kubectl(kubernetes, command.strip_prefix("kubectl ").unwrap()).await;
}

fn member_ids(cluster: &Value) -> Vec<Value> {
    let members = cluster["status"]["members"].as_array().unwrap().iter();
    members.map(|member| member["raftID"].clone()).collect()
}

/// One node in each zone, on a volume of its machine. Leaves three machines of the oldest release.
pub(crate) async fn with_local_volumes(context: &ScenarioContext<'_>, kubernetes: &mut LocalCluster) {
    let spec = json!({
        "topology": {"zones": ["a", "b", "c"]},
        "persistence": {"autoReplaceAfter": "10s"},
        "upgrade": {"minReadySeconds": 1, "progressDeadline": "30s"},
    });
    let (ledger, load) = begin(context, 21, spec).await;
    let members = member_ids(&context.cluster().await);
    let stalled = async || {
        drop(
            context
                .wait("a stall", |cluster| condition(cluster, "Stalled").0 == "True")
                .await,
        )
    };
    scenario(context, &load, "a zone is cut off and returns", async {
        kubernetes.set_cut_off(1, true).unwrap();
        stalled().await;
        kubernetes.set_cut_off(1, false).unwrap();
    })
    .await;
    scenario(context, &load, "a machine is drained and restarts", async {
        kubectl(kubernetes, "drain machine-0 --delete-emptydir-data").await;
        kubernetes.power_off(0).await.unwrap();
        stalled().await;
        kubernetes.boot(0, Release::Oldest).await.unwrap();
        kubectl(kubernetes, "uncordon machine-0").await;
    })
    .await;
    assert_eq!(
        member_ids(&context.cluster().await),
        members,
        "a machine that returned was taken for lost"
    );
    for (index, zone, remedy) in [(2, 'c', "kubectl delete node"), (1, 'b', "kubectl annotate")] {
        scenario(
            context,
            &load,
            &format!("a machine dies with its volume, then {remedy}"),
            async {
                kubernetes.power_off(index).await.unwrap();
                kubernetes.add_machine(zone, Release::Oldest).await.unwrap();
                follow_the_remedy(context, kubernetes, remedy).await;
                let is_replaced = |cluster: &Value| {
                    cluster["status"]["retired"]
                        .as_array()
                        .is_some_and(|ids| ids.contains(&members[index]))
                };
                context.wait("a new node", is_replaced).await;
            },
        )
        .await;
    }
    context
        .wait("no annotation", |cluster| cluster["metadata"]["annotations"].is_null())
        .await;
    context.end(&ledger, load).await;
    kubectl(kubernetes, "delete node machine-1").await;
    context.delete("DeletePVCs").await;
    assert_eq!(context.kube.get(CLUSTER).await.unwrap(), None);
}

/// Three nodes without zones, on volumes that follow their pods. Continues on the machines that [`with_local_volumes`] has left.
pub(crate) async fn with_network_volumes(context: &ScenarioContext<'_>, kubernetes: &mut LocalCluster) {
    let (ledger, load) = begin(context, 22, json!({"persistence": {"storageClassName": SHARED_CLASS}})).await;
    let members = member_ids(&context.cluster().await);
    let all_run = async || {
        let are_ready = async || {
            let pods = context.kube.items(PODS).await?;
            Ok(pods.len() == 3 && pods.iter().all(|pod| condition(pod, "Ready").0 == "True"))
        };
        context
            .kube
            .until(LONG_TIMEOUT, "three pods that are ready", are_ready)
            .await
            .unwrap();
    };
    let pod = context.kube.get(&format!("{PODS}/main-node-0")).await.unwrap().unwrap();
    let machine = pod["spec"]["nodeName"].as_str().unwrap();
    scenario(context, &load, "a drain to another machine", async {
        kubectl(kubernetes, &format!("drain {machine} --delete-emptydir-data")).await;
        all_run().await;
        kubectl(kubernetes, &format!("uncordon {machine}")).await;
    })
    .await;
    scenario(
        context,
        &load,
        "all machines are drained and upgraded, one by one",
        async {
            for index in [0, 3, 4] {
                kubectl(kubernetes, &format!("drain machine-{index} --delete-emptydir-data")).await;
                kubernetes.power_off(index).await.unwrap();
                kubernetes.boot(index, kubernetes.control.release).await.unwrap();
                kubectl(kubernetes, &format!("uncordon machine-{index}")).await;
            }
            all_run().await;
        },
    )
    .await;
    assert_eq!(member_ids(&context.cluster().await), members);
    context.end(&ledger, load).await;
}

/// Three nodes on two machines, with volumes that cannot follow their pods.
pub(crate) async fn with_a_shared_machine(context: &ScenarioContext<'_>, kubernetes: &mut LocalCluster) {
    let (ledger, load) = begin(context, 23, json!({})).await;
    assert_eq!(condition(&context.cluster().await, "CopiesApart").0, "False");
    scenario(context, &load, "a third machine comes", async {
        kubernetes.add_machine('c', kubernetes.control.release).await.unwrap();
        context
            .wait("a new node", |cluster| cluster["status"]["retired"].is_array())
            .await;
    })
    .await;
    assert_eq!(condition(&context.cluster().await, "CopiesApart").0, "");
    context.end(&ledger, load).await;
}
