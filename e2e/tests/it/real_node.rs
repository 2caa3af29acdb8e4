//! Tests the chart and a manifest on a full Kubernetes: operator and nodes run from images on a kubelet with
//! containerd, with Services, DNS, volumes and an in-cluster bucket.
//!
//! Checks that need only the API server are in `operator`. These need containers: images, probes, the Pod Security
//! Standard, Service routing, DNS, certificates between nodes, volumes that outlive pods, and graceful termination. A
//! manifest creates one node, which then grows to three. A writer and a reader run through the Services throughout, and
//! all acknowledged spans are read back at the end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vivace_e2e::kube::isolation::HOST_ADDRESS;
use vivace_e2e::kube::local_cluster::LocalCluster;
use vivace_e2e::kube::{charts, condition, documents, operator_bin};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::process::{Scratch, former_bin, vivace_bin};
use vivace_e2e::s3::{ACCESS_KEY, S3Options, S3Server, SECRET_KEY};
use vivace_e2e::spans::Workload;
use vivace_e2e::stores::create_bucket;
use vivace_e2e::tools::Tool;
use vivace_image::Image;

use super::scenarios::{Load, ScenarioContext, TENANT, machines, reverts, zones};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CLUSTER: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingclusters/main";
const POD: &str = "/api/v1/namespaces/default/pods/main-node-0";
const LONG_TIMEOUT: Duration = Duration::from_secs(240);

/// Expands a short image name as a container runtime does.
fn full_image_name(name: &str, tag: &str) -> String {
    format!("docker.io/library/{name}:{tag}")
}

/// Starts a Kubernetes with a machine in each of `zones`, the operator, and the program as "vivace:next" and under its version.
pub(crate) async fn start(scratch: &Scratch, zones: &[char]) -> LocalCluster {
    let kubernetes = start_without_operator(scratch, zones).await;
    deploy_operator(&kubernetes).await;
    kubernetes
}

pub(crate) async fn start_without_operator(scratch: &Scratch, zones: &[char]) -> LocalCluster {
    let (bin, operator) = (vivace_bin().unwrap(), operator_bin().unwrap());
    let began = Instant::now();
    let mut kubernetes = LocalCluster::start(scratch, zones).await.unwrap();
    println!("Kubernetes is ready after {:?}", began.elapsed());
    for (name, tag, program) in [
        ("vivace", VERSION, &bin),
        ("vivace", "next", &bin),
        ("vivace-operator", VERSION, &operator),
    ] {
        let image = Image::of(&full_image_name(name, tag), program).unwrap();
        kubernetes.import(image).await.unwrap();
    }
    kubernetes
}

fn context<'a>(kubernetes: &LocalCluster, logs: &'a (dyn Fn() -> String + Sync)) -> ScenarioContext<'a> {
    ScenarioContext {
        kube: kubernetes.kube.clone(),
        urls: None,
        store: Value::Null,
        keys: ["traces", "change-me"],
        has_images: true,
        logs,
    }
}

/// An S3 server that pods can reach.
pub(crate) async fn start_s3() -> S3Server {
    let options = S3Options {
        listen: (HOST_ADDRESS, 0).into(),
        ..S3Options::default()
    };
    S3Server::start(options).await.unwrap()
}

fn context_with_s3<'a>(
    kubernetes: &LocalCluster,
    s3: &S3Server,
    logs: &'a (dyn Fn() -> String + Sync),
) -> ScenarioContext<'a> {
    ScenarioContext {
        store: json!({"bucket": s3.bucket(), "endpoint": s3.endpoint(), "forcePathStyle": true}),
        keys: [ACCESS_KEY, SECRET_KEY],
        ..context(kubernetes, logs)
    }
}

fn logs(kubernetes: &LocalCluster) -> String {
    kubernetes.logs("tracing-system", "vivace-operator") + &kubernetes.logs("default", "main-node")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, Kubernetes and the last release's binary"]
async fn the_operator_upgrades_the_last_release_under_load() {
    let former = Image::of(&full_image_name("vivace", "former"), &former_bin().unwrap()).unwrap();
    let scratch = Scratch::new("real_node-upgrade").unwrap();
    let mut kubernetes = start(&scratch, &['a']).await;
    kubernetes.import(former).await.unwrap();
    // Not MinIO, whose connection resets can keep the last release from starting.
    let s3 = start_s3().await;
    let logs = || logs(&kubernetes);
    let context = context_with_s3(&kubernetes, &s3, &logs);
    context.run_single_node_upgrade_scenario().await;
    context.run_upgrade_scenario().await;
    kubernetes.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and Kubernetes"]
async fn nodes_follow_a_load_that_rises_tenfold_and_falls() {
    let scratch = Scratch::new("real_node-autoscaling").unwrap();
    let kubernetes = start(&scratch, &['a']).await;
    let (s3, logs) = (start_s3().await, || logs(&kubernetes));
    Box::pin(context_with_s3(&kubernetes, &s3, &logs).run_autoscaling_scenario()).await;
    kubernetes.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and Kubernetes"]
async fn nodes_follow_an_overload_without_a_zone() {
    let scratch = Scratch::new("real_node-outage").unwrap();
    let kubernetes = start(&scratch, &['b', 'a', 'c']).await;
    let (s3, logs) = (start_s3().await, || logs(&kubernetes));
    Box::pin(context_with_s3(&kubernetes, &s3, &logs).run_overload_without_a_zone(&kubernetes)).await;
    kubernetes.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and Kubernetes"]
async fn scanners_follow_a_query_storm_from_zero_and_back() {
    let scratch = Scratch::new("real_node-scanners").unwrap();
    let kubernetes = start(&scratch, &['a']).await;
    let logs = || logs(&kubernetes) + &kubernetes.logs("default", "main-scanners");
    let s3 = start_s3().await;
    Box::pin(context_with_s3(&kubernetes, &s3, &logs).run_query_storm()).await;
    kubernetes.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, Kubernetes and MinIO"]
async fn a_manifest_becomes_pods_that_keep_every_span() {
    let scratch = Scratch::new("real_node-manifest").unwrap();
    let mut kubernetes = start(&scratch, &['a']).await;
    deploy_minio(&mut kubernetes).await;
    let logs = || logs(&kubernetes);
    let context = context(&kubernetes, &logs);
    let ledger = Arc::new(Ledger::new(Workload::starting_now(11), [(0, TENANT.to_owned())]));
    let text = std::fs::read_to_string(charts().join("examples/minio.yaml")).unwrap();
    context
        .deploy_and_verify("one node", &documents(&text).unwrap(), &ledger)
        .await;
    grafana_has_a_data_source(&context).await;
    let load = context.load(&ledger).await;
    a_killed_pod_restarts_with_its_data(&context, &load).await;
    volumes_grow(&context, &load).await;
    the_standby_operator_takes_over(&context, &load).await;
    context.run_growth_scenarios(&load).await;
    context.end(&ledger, load).await;
    deletion_removes_pods_and_keeps_volumes(&context).await;
    kubernetes.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and Kubernetes"]
async fn blocks_move_into_a_bucket_and_every_mistake_can_be_reverted() {
    let scratch = Scratch::new("real_node-reverts").unwrap();
    let kubernetes = start(&scratch, &['a']).await;
    let (s3, logs) = (start_s3().await, || logs(&kubernetes));
    Box::pin(reverts::run(&context_with_s3(&kubernetes, &s3, &logs))).await;
    kubernetes.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, Kubernetes and kubectl"]
async fn machines_are_drained_upgraded_cut_off_and_lost() {
    let scratch = Scratch::new("real_node-machines").unwrap();
    let mut kubernetes = start(&scratch, &['a', 'b', 'c']).await;
    let (s3, read) = (start_s3().await, kubernetes.log_reader());
    let logs = || read("tracing-system", "vivace-operator") + &read("default", "main-");
    let context = context_with_s3(&kubernetes, &s3, &logs);
    Box::pin(machines::with_local_volumes(&context, &mut kubernetes)).await;
    Box::pin(machines::with_network_volumes(&context, &mut kubernetes)).await;
    kubernetes.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and Kubernetes"]
async fn a_node_leaves_a_shared_machine_when_another_comes() {
    let scratch = Scratch::new("real_node-shared").unwrap();
    let mut kubernetes = start(&scratch, &['a', 'b']).await;
    let (s3, read) = (start_s3().await, kubernetes.log_reader());
    let logs = || read("tracing-system", "vivace-operator");
    let context = context_with_s3(&kubernetes, &s3, &logs);
    Box::pin(machines::with_a_shared_machine(&context, &mut kubernetes)).await;
    kubernetes.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and Kubernetes"]
async fn the_readmes_cluster_survives_the_loss_of_each_zone() {
    let scratch = Scratch::new("real_node-zone-loss").unwrap();
    let kubernetes = start(&scratch, &['a', 'b', 'c', 'a']).await;
    let s3 = start_s3().await;
    let logs = || logs(&kubernetes);
    let context = context_with_s3(&kubernetes, &s3, &logs);
    Box::pin(zones::each_zone_is_cut_off(&context, &kubernetes)).await;
    kubernetes.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, Kubernetes and the last release's binary"]
async fn a_cluster_of_the_last_release_gets_zones_and_another_storage_class() {
    let former = Image::of(&full_image_name("vivace", "former"), &former_bin().unwrap()).unwrap();
    let scratch = Scratch::new("real_node-zones").unwrap();
    let mut kubernetes = start(&scratch, &['a', 'a', 'b']).await;
    kubernetes.import(former).await.unwrap();
    let s3 = start_s3().await;
    let read = kubernetes.log_reader();
    let logs = || read("tracing-system", "vivace-operator");
    let context = context_with_s3(&kubernetes, &s3, &logs);
    Box::pin(zones::zones_and_a_class_are_added(&context, &mut kubernetes)).await;
    kubernetes.stop().await.unwrap();
}

/// Runs MinIO as a pod behind the Service that examples/minio.yaml names.
async fn deploy_minio(kubernetes: &mut LocalCluster) {
    let image = Image::of(&full_image_name("minio", "1"), &Tool::Minio.obtain().unwrap());
    kubernetes.import(image.unwrap()).await.unwrap();
    let kube = &kubernetes.kube;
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
    // Retry until a controller has created the namespace's default ServiceAccount.
    kube.until(LONG_TIMEOUT, "a pod of MinIO", async || {
        Ok(kube.apply(&pod).await.is_ok())
    })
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
    kube.until(LONG_TIMEOUT, "a bucket", async || {
        create_bucket(&endpoint, "traces", "change-me").await?;
        Ok(true)
    })
    .await
    .unwrap();
}

async fn deploy_operator(kubernetes: &LocalCluster) {
    let kube = &kubernetes.kube;
    // The chart promises the restricted Pod Security Standard for its own pods and for those of clusters.
    for namespace in ["tracing-system", "default"] {
        let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
        let object =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}});
        kube.apply(&object).await.unwrap();
    }
    kube.apply(&super::operator::grafana::datasource_crd()).await.unwrap();
    kubernetes.control.install_unchanged().await.unwrap();
    let deployment = "/apis/apps/v1/namespaces/tracing-system/deployments/vivace-operator";
    let waited = kube
        .until(LONG_TIMEOUT, "two operators that are ready", async || {
            Ok(kube.get(deployment).await?.unwrap_or_default()["status"]["readyReplicas"] == 2)
        })
        .await;
    if let Err(error) = waited {
        panic!(
            "{error:#}: {}\n{:#?}",
            kubernetes.logs("tracing-system", "vivace-operator"),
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

async fn grafana_has_a_data_source(context: &ScenarioContext<'_>) {
    let path = "/apis/grafana.integreatly.org/v1beta1/namespaces/default/grafanadatasources";
    let sources = context.kube.items(path).await.unwrap();
    assert_eq!(sources.len(), 1, "{sources:#?}");
    assert_eq!(sources[0]["spec"]["datasource"]["type"], "tempo");
}

async fn a_killed_pod_restarts_with_its_data(context: &ScenarioContext<'_>, load: &Load) {
    let kube = &context.kube;
    let uid = kube.get(POD).await.unwrap().unwrap()["metadata"]["uid"].clone();
    kube.delete(POD, json!({"gracePeriodSeconds": 0})).await.unwrap();
    kube.until(LONG_TIMEOUT, "another pod that is ready", async || {
        let pod = kube.get(POD).await?.unwrap_or_default();
        Ok(!pod.is_null() && pod["metadata"]["uid"] != uid && condition(&pod, "Ready").0 == "True")
    })
    .await
    .unwrap();
    context.ready().await;
    load.check("the only pod is killed").await;
}

/// The claim is expanded and the StatefulSet recreated around its pod. The WAL quota depends on the volume size, so the
/// node restarts afterwards, which the writer survives.
async fn volumes_grow(context: &ScenarioContext<'_>, load: &Load) {
    let kube = &context.kube;
    let size = "/status/effective/volumeSize";
    let before = context.ready().await.pointer(size).cloned();
    let larger = json!({"persistence": {"size": "77Gi"}, "upgrade": {"minReadySeconds": 1}});
    kube.merge(CLUSTER, json!({"spec": larger})).await.unwrap();
    let claim = "/api/v1/namespaces/default/persistentvolumeclaims/data-main-node-0";
    let set = "/apis/apps/v1/namespaces/default/statefulsets/main-node";
    kube.until(LONG_TIMEOUT, "a claim and a template that have grown", async || {
        let (claim, set) = (
            kube.get(claim).await?.unwrap_or_default(),
            kube.get(set).await?.unwrap_or_default(),
        );
        let template = set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"].clone();
        // 77 Gi, with its unit or in bytes.
        let is_grown = |size_value: &Value| *size_value == "77Gi" || *size_value == "82678120448";
        Ok(is_grown(&claim["status"]["capacity"]["storage"]) && is_grown(&template))
    })
    .await
    .unwrap();
    let after = context.ready().await.pointer(size).cloned();
    assert_ne!(before, after);
    load.check("the volume grows").await;
}

async fn the_standby_operator_takes_over(context: &ScenarioContext<'_>, load: &Load) {
    let kube = &context.kube;
    let lease = "/apis/coordination.k8s.io/v1/namespaces/tracing-system/leases/vivace-operator";
    let holder = kube.get(lease).await.unwrap().unwrap()["spec"]["holderIdentity"].clone();
    let holder = holder.as_str().unwrap();
    let path = format!("/api/v1/namespaces/tracing-system/pods/{holder}");
    kube.delete(&path, json!({"gracePeriodSeconds": 0})).await.unwrap();
    kube.until(LONG_TIMEOUT, "another leader", async || {
        let lease = kube.get(lease).await?.unwrap_or_default();
        Ok(lease["spec"]["holderIdentity"] != *holder && !lease["spec"]["holderIdentity"].is_null())
    })
    .await
    .unwrap();
    kube.merge(CLUSTER, json!({"spec": {"retention": {"default": "5d"}}}))
        .await
        .unwrap();
    context
        .wait("the new leader acts", |cluster| {
            cluster["status"]["effective"]["retention"] == "5d" && condition(cluster, "TenantsSynced").0 != "False"
        })
        .await;
    load.check("the leading operator is killed").await;
}

/// Deleting the resource stops the pod by SIGTERM within its grace period, and keeps its volume.
async fn deletion_removes_pods_and_keeps_volumes(context: &ScenarioContext<'_>) {
    let kube = &context.kube;
    kube.delete(CLUSTER, json!({})).await.unwrap();
    kube.until(LONG_TIMEOUT, "no pods", async || {
        Ok(kube.items("/api/v1/namespaces/default/pods").await?.is_empty())
    })
    .await
    .unwrap();
    let claim = "/api/v1/namespaces/default/persistentvolumeclaims/data-main-node-0";
    assert!(kube.get(claim).await.unwrap().is_some());
}
