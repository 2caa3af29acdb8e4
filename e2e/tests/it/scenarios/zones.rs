//! Zones under a counted load: their loss, and a running cluster that gets zones and another storage class.

use std::sync::Arc;

use serde_json::{Value, json};
use vivace_e2e::kube::local_cluster::LocalCluster;
use vivace_e2e::kube::volumes::SHARED_CLASS;
use vivace_e2e::kube::{charts, condition, documents};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::spans::Workload;

use super::machines::{begin, scenario};
use super::upgrade::{FORMER_VERSION, VERSION};
use super::{CLAIMS, LONG_TIMEOUT, PODS, ScenarioContext, TENANT, lifecycle};

/// The README's resource with the test's bucket, and its Secret.
fn readme_manifests(context: &ScenarioContext<'_>) -> Vec<Value> {
    let readme = std::fs::read_to_string(charts().join("../../README.md")).unwrap();
    let resource = readme
        .split("```yaml\n")
        .find(|block| block.contains("\nkind: TracingCluster\n"));
    let (resource, _) = resource.unwrap().split_once("```").unwrap();
    let mut cluster = documents(resource).unwrap().remove(0);
    cluster["spec"]["storage"]["s3"].clone_from(&context.store);
    vec![lifecycle::manifests(context).remove(0), cluster]
}

/// The zones of the members, sorted, as one word.
fn zones(cluster: &Value) -> String {
    let members = cluster["status"]["members"].as_array().into_iter().flatten();
    let mut zones = Vec::from_iter(members.filter_map(|member| member["zone"].as_str()));
    zones.sort_unstable();
    zones.concat()
}

/// Needs machines in the zones a, b, c and a.
pub(crate) async fn each_zone_is_cut_off(context: &ScenarioContext<'_>, kubernetes: &LocalCluster) {
    let ledger = Arc::new(Ledger::new(Workload::starting_now(24), [(0, TENANT.to_owned())]));
    let manifests = readme_manifests(context);
    context
        .deploy_and_verify("the README's resource", &manifests, &ledger)
        .await;
    let cluster = context.cluster().await;
    assert_eq!(zones(&cluster), "abc");
    assert_eq!(condition(&cluster, "ZoneRedundant").0, "True");
    for pod in context.kube.items(PODS).await.unwrap() {
        assert_eq!(pod["metadata"]["annotations"]["karpenter.sh/do-not-disrupt"], "true");
    }
    let load = context.load(&ledger).await;
    // The clients stand on the first machine that is not the last one cut off.
    for (zone, machines) in [('a', &[3, 0][..]), ('b', &[1]), ('c', &[2])] {
        scenario(context, &load, &format!("zone {zone} is cut off and returns"), async {
            for index in machines {
                kubernetes.set_cut_off(*index, true).unwrap();
            }
            let has_noticed = async || {
                let pods = context.kube.items(PODS).await?;
                Ok(pods.iter().any(|pod| condition(pod, "Ready").0 != "True"))
            };
            let noticed = context.kube.until(LONG_TIMEOUT, "a pod that is not ready", has_noticed);
            noticed.await.unwrap();
            load.wait_for_acks(50).await;
            for index in machines.iter().rev() {
                kubernetes.set_cut_off(*index, false).unwrap();
            }
        })
        .await;
    }
    assert_eq!(zones(&context.cluster().await), "abc");
    context.end(&ledger, load).await;
}

/// Needs machines in the zones a, a and b, and the images "vivace:former" and "vivace:next".
pub(crate) async fn zones_and_a_class_are_added(context: &ScenarioContext<'_>, kubernetes: &mut LocalCluster) {
    let former = json!({"version": FORMER_VERSION, "image": {"tag": "former"}});
    let (ledger, load) = begin(context, 25, former).await;
    let next = json!({"version": VERSION, "image": {"tag": "next"}});
    scenario(context, &load, "an upgrade", context.change(json!({"spec": next}))).await;
    assert_eq!(
        condition(&context.cluster().await, "ZoneRedundant").1,
        "MajorityInOneZone"
    );

    scenario(context, &load, "a third zone gets a machine", async {
        kubernetes.add_machine('c', kubernetes.control.release).await.unwrap();
        let is_spread = |cluster: &Value| zones(cluster) == "abc" && cluster["status"]["retired"].is_array();
        context.wait("a node in each zone", is_spread).await;
    })
    .await;
    assert_eq!(condition(&context.cluster().await, "ZoneRedundant").0, "True");

    let pinned = json!({"spec": {"topology": {"zones": ["a", "b", "c"]}}});
    scenario(context, &load, "the spec lists zones", context.change(pinned)).await;
    let pods = context.kube.items(PODS).await.unwrap();
    let names = Vec::from_iter(pods.iter().map(|pod| &pod["metadata"]["name"]));
    assert_eq!(names, ["main-a-0", "main-b-0", "main-c-0"]);

    let class = json!({"spec": {"persistence": {"storageClassName": SHARED_CLASS}}});
    scenario(context, &load, "another storage class", context.change(class)).await;
    for name in names {
        let path = format!("{CLAIMS}/data-{}", name.as_str().unwrap());
        let claim = context.kube.get(&path).await.unwrap().unwrap();
        assert_eq!(claim["spec"]["storageClassName"], SHARED_CLASS);
    }
    context.end(&ledger, load).await;
}
