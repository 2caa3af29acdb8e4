//! The chart and a manifest on a whole Kubernetes: operator and nodes are pods made from images, on a kubelet with
//! containerd, behind Services, with names, volumes and a bucket in the cluster.
//!
//! Checks that need only the API server are in `operator`. These need containers: images, probes, the pod security
//! standard, Services that lead somewhere, names, certificates between nodes, volumes that outlive pods, endings in
//! order. One node comes from a manifest and becomes three. A writer and a reader go on all the time, through the
//! Services, and everything that was acknowledged is read back at the end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vivace_e2e::kube::machine::{Machine, unavailable};
use vivace_e2e::kube::{charts, condition, documents, operator_bin};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::process::{Scratch, vivace_bin};
use vivace_e2e::skip::{Unavailable, skipped};
use vivace_e2e::spans::Workload;
use vivace_e2e::stores::create_bucket;
use vivace_e2e::tools::Tool;
use vivace_image::Image;

use super::several::{Load, Scene, TENANT};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CLUSTER: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingclusters/main";
const POD: &str = "/api/v1/namespaces/default/pods/main-node-0";
const LONG: Duration = Duration::from_secs(240);

/// Expands a short image name as a container runtime does.
fn short(name: &str, tag: &str) -> String {
    format!("docker.io/library/{name}:{tag}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_becomes_pods_that_keep_every_span() {
    let test = "real_node::manifest";
    let missing = unavailable().or_else(|| Tool::Minio.obtain().err());
    let (bin, operator) = match (vivace_bin(), operator_bin(), missing) {
        (Ok(bin), Ok(operator), None) => (bin, operator),
        (Err(reason), ..) | (_, Err(reason), _) | (.., Some(reason)) => return skipped(test, &reason),
    };
    let scratch = Scratch::new(&test.replace("::", "-")).unwrap();
    let began = Instant::now();
    // Restrictions on root show only in the attempt.
    let machine = match Machine::start(&scratch).await {
        Ok(machine) => machine,
        Err(error) => return skipped(test, &Unavailable::because("no Kubernetes node on this machine", error)),
    };
    println!("a Kubernetes node is ready after {:?}", began.elapsed());
    for (name, tag, program) in [
        ("vivace", VERSION, &bin),
        ("vivace", "next", &bin),
        ("vivace-operator", VERSION, &operator),
        ("minio", "1", &Tool::Minio.obtain().unwrap()),
    ] {
        machine
            .import(&Image::of(&short(name, tag), program).unwrap())
            .await
            .unwrap();
    }
    a_bucket_in_the_cluster(&machine).await;
    the_operator_runs_as_the_chart_says(&machine).await;
    let logs = || machine.logs("tracing-system", "vivace-operator") + &machine.logs("default", "main-node");
    let scene = Scene {
        kube: machine.kube.clone(),
        urls: None,
        store: Value::Null,
        keys: ["traces", "change-me"],
        has_images: true,
        logs: &logs,
    };
    let ledger = Arc::new(Ledger::new(Workload::starting_now(11), [(0, TENANT.to_owned())]));
    let text = std::fs::read_to_string(charts().join("examples/minio.yaml")).unwrap();
    scene
        .manifest_to_span("one node", &documents(&text).unwrap(), &ledger)
        .await;
    grafana_has_a_source(&scene).await;
    let load = scene.load(&ledger).await;
    a_pod_that_is_killed_comes_back_with_its_data(&scene, &load).await;
    volumes_grow(&scene, &load).await;
    an_operator_that_is_killed_is_followed_by_the_other(&scene, &load).await;
    scene.stories_of_growth(&load).await;
    scene.end(&ledger, load).await;
    pods_end_in_order(&scene).await;
    machine.stop().await.unwrap();
}

/// MinIO as a pod behind a Service, where examples/minio.yaml looks for it.
async fn a_bucket_in_the_cluster(machine: &Machine) {
    let kube = &machine.kube;
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "minio"}});
    kube.apply(&namespace).await.unwrap();
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "minio", "namespace": "minio", "labels": {"app": "minio"}},
        "spec": {
            "securityContext": {"fsGroup": 10_001},
            "containers": [{
                "name": "minio", "image": "minio:1", "imagePullPolicy": "Never", "args": ["server", "--quiet", "/data"],
                "env": [
                    {"name": "MINIO_ROOT_USER", "value": "traces"},
                    {"name": "MINIO_ROOT_PASSWORD", "value": "change-me"},
                    {"name": "MINIO_BROWSER", "value": "off"},
                    {"name": "MINIO_UPDATE", "value": "off"},
                    {"name": "MINIO_CALLHOME_ENABLE", "value": "off"},
                ],
                "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            }],
            "volumes": [{"name": "data", "emptyDir": {}}],
        },
    });
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "minio", "namespace": "minio"},
        "spec": {"selector": {"app": "minio"}, "ports": [{"port": 9000}]},
    });
    // The namespace's account is made by a controller.
    kube.until(LONG, "a pod of MinIO", async || Ok(kube.apply(&pod).await.is_ok()))
        .await
        .unwrap();
    kube.apply(&service).await.unwrap();
    let found = kube
        .get("/api/v1/namespaces/minio/services/minio")
        .await
        .unwrap()
        .unwrap();
    let address = &found["spec"]["clusterIP"];
    let endpoint = format!("http://{}:9000", address.as_str().unwrap());
    kube.until(LONG, "a bucket", async || {
        create_bucket(&endpoint, "traces", "change-me").await?;
        Ok(true)
    })
    .await
    .unwrap();
}

async fn the_operator_runs_as_the_chart_says(machine: &Machine) {
    let kube = &machine.kube;
    // The chart promises the restricted standard for its own pods and for those of clusters.
    for namespace in ["tracing-system", "default"] {
        let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
        let object =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}});
        kube.apply(&object).await.unwrap();
    }
    kube.apply(&super::operator::grafana::kind()).await.unwrap();
    machine.control.install_whole().await.unwrap();
    let deployment = "/apis/apps/v1/namespaces/tracing-system/deployments/vivace-operator";
    let waited = kube
        .until(LONG, "two operators that are ready", async || {
            Ok(kube.get(deployment).await?.unwrap_or_default()["status"]["readyReplicas"] == 2)
        })
        .await;
    if let Err(error) = waited {
        panic!(
            "{error:#}: {}\n{:#?}",
            machine.logs("tracing-system", "vivace-operator"),
            kube.items("/api/v1/namespaces/tracing-system/events").await.unwrap()
        );
    }
    // The request behind `kubectl logs`; `exec` takes the same path.
    let pods = kube.items("/api/v1/namespaces/tracing-system/pods").await.unwrap();
    let mut logs = String::new();
    for pod in pods {
        let name = pod["metadata"]["name"].as_str().unwrap();
        let path = format!("/api/v1/namespaces/tracing-system/pods/{name}/log");
        logs += &kube.get(&path).await.unwrap().unwrap().to_string();
    }
    assert!(logs.contains("listening http"), "{logs}");
}

async fn grafana_has_a_source(scene: &Scene<'_>) {
    let path = "/apis/grafana.integreatly.org/v1beta1/namespaces/default/grafanadatasources";
    let sources = scene.kube.items(path).await.unwrap();
    assert_eq!(sources.len(), 1, "{sources:#?}");
    assert_eq!(sources[0]["spec"]["datasource"]["type"], "tempo");
}

async fn a_pod_that_is_killed_comes_back_with_its_data(scene: &Scene<'_>, load: &Load) {
    let kube = &scene.kube;
    let uid = kube.get(POD).await.unwrap().unwrap()["metadata"]["uid"].clone();
    kube.delete(POD, json!({"gracePeriodSeconds": 0})).await.unwrap();
    kube.until(LONG, "another pod that is ready", async || {
        let pod = kube.get(POD).await?.unwrap_or_default();
        Ok(!pod.is_null() && pod["metadata"]["uid"] != uid && condition(&pod, "Ready").0 == "True")
    })
    .await
    .unwrap();
    scene.ready().await;
    load.met("the only pod is killed").await;
}

/// The claim is expanded and the StatefulSet recreated around its pod. The WAL quota depends on the volume size, so the
/// node restarts afterwards, which the writer survives.
async fn volumes_grow(scene: &Scene<'_>, load: &Load) {
    let kube = &scene.kube;
    let size = "/status/effective/volumeSize";
    let before = scene.ready().await.pointer(size).cloned();
    let larger = json!({"persistence": {"size": "77Gi"}, "upgrade": {"minReadySeconds": 1}});
    kube.merge(CLUSTER, json!({"spec": larger})).await.unwrap();
    let claim = "/api/v1/namespaces/default/persistentvolumeclaims/data-main-node-0";
    let set = "/apis/apps/v1/namespaces/default/statefulsets/main-node";
    kube.until(LONG, "a claim and a template that have grown", async || {
        let (claim, set) = (
            kube.get(claim).await?.unwrap_or_default(),
            kube.get(set).await?.unwrap_or_default(),
        );
        let template = set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"].clone();
        // 77 Gi, as it is written or in bytes.
        let is_grown = |said: &Value| *said == "77Gi" || *said == "82678120448";
        Ok(is_grown(&claim["status"]["capacity"]["storage"]) && is_grown(&template))
    })
    .await
    .unwrap();
    let after = scene.ready().await.pointer(size).cloned();
    assert_ne!(before, after);
    load.met("the volume grows").await;
}

async fn an_operator_that_is_killed_is_followed_by_the_other(scene: &Scene<'_>, load: &Load) {
    let kube = &scene.kube;
    let lease = "/apis/coordination.k8s.io/v1/namespaces/tracing-system/leases/vivace-operator";
    let holder = kube.get(lease).await.unwrap().unwrap()["spec"]["holderIdentity"].clone();
    let holder = holder.as_str().unwrap();
    let path = format!("/api/v1/namespaces/tracing-system/pods/{holder}");
    kube.delete(&path, json!({"gracePeriodSeconds": 0})).await.unwrap();
    kube.until(LONG, "another leader", async || {
        let lease = kube.get(lease).await?.unwrap_or_default();
        Ok(lease["spec"]["holderIdentity"] != *holder && !lease["spec"]["holderIdentity"].is_null())
    })
    .await
    .unwrap();
    kube.merge(CLUSTER, json!({"spec": {"retention": {"default": "5d"}}}))
        .await
        .unwrap();
    scene
        .wait("the new leader acts", |cluster| {
            cluster["status"]["effective"]["retention"] == "5d" && condition(cluster, "TenantsSynced").0 == "True"
        })
        .await;
    load.met("the leading operator is killed").await;
}

/// Deleting the resource ends the pod by SIGTERM, within its grace period, and keeps its volume.
async fn pods_end_in_order(scene: &Scene<'_>) {
    let kube = &scene.kube;
    kube.delete(CLUSTER, json!({})).await.unwrap();
    kube.until(LONG, "no pods", async || {
        Ok(kube.items("/api/v1/namespaces/default/pods").await?.is_empty())
    })
    .await
    .unwrap();
    let claim = "/api/v1/namespaces/default/persistentvolumeclaims/data-main-node-0";
    assert!(kube.get(claim).await.unwrap().is_some());
}
