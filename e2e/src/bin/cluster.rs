//! Runs a local Kubernetes cluster with the operator and one TracingCluster, for manual use, until Ctrl-C. `e2e/cluster
//! up` builds its prerequisites and starts it.
//! With `--empty` it has one machine and nothing installed, which needs root.
//!
//! As root, pods are containers: three machines in three zones run images of our builds. Otherwise only the API server and its
//! controllers are real, pods are plain processes, and the reason for this fallback is printed.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use vivace_e2e::kube::control::ControlPlane;
use vivace_e2e::kube::kubelet::Kubelet;
use vivace_e2e::kube::local_cluster::{LocalCluster, unavailable};
use vivace_e2e::kube::{Kube, condition, operator_bin};
use vivace_e2e::process::{Scratch, vivace_bin};
use vivace_image::Image;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CLUSTERS: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingclusters";

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let scratch = Scratch::new("cluster")?;
    let is_empty = std::env::args().any(|argument| argument == "--empty");
    match unavailable() {
        None if is_empty => serve(LocalCluster::start(&scratch, &['a']).await?).await,
        Some(reason) if is_empty => Err(reason),
        None => run_with_containers(&scratch, &vivace_bin()?, &operator_bin()?).await,
        Some(reason) => {
            println!("no containers: {reason}. Pods are processes instead.");
            run_with_processes(&scratch, vivace_bin()?, &operator_bin()?).await
        }
    }
}

async fn run_with_containers(scratch: &Scratch, node: &Path, operator: &Path) -> anyhow::Result<()> {
    let machines = std::env::var("VIVACE_MACHINES").map_or(Ok(3), |count| count.parse())?;
    let zones = Vec::from_iter(['a', 'b', 'c'].into_iter().cycle().take(machines));
    let mut kubernetes = LocalCluster::start(scratch, &zones).await?;
    for (name, program) in [("vivace", node), ("vivace-operator", operator)] {
        let name = format!("docker.io/library/{name}:{VERSION}");
        kubernetes.import(Image::of(&name, program)?).await?;
    }
    kubernetes.control.install_unchanged().await?;
    create_cluster(&kubernetes.kube).await?;
    let address = async |service: &str| -> anyhow::Result<String> {
        let path = format!("/api/v1/namespaces/default/services/{service}");
        let found = kubernetes.kube.get(&path).await?.unwrap_or_default();
        Ok(found["spec"]["clusterIP"].as_str().unwrap_or_default().to_owned())
    };
    let (ingest, query) = (address("main-ingest").await?, address("main-query").await?);
    println!("spans: {ingest}:4317, queries: http://{query}:3200");
    serve(kubernetes).await
}

/// Prints the environment for kubectl and for `operator/image/load`, and runs until a signal.
async fn serve(kubernetes: LocalCluster) -> anyhow::Result<()> {
    if let [only] = &kubernetes.machines[..] {
        println!("export CONTAINERD_ADDRESS={}", only.socket().display());
    }
    println!("export KUBECONFIG={}", kubernetes.kubeconfig().display());
    wait_for_signal().await?;
    kubernetes.stop().await
}

async fn run_with_processes(scratch: &Scratch, node: std::path::PathBuf, operator: &Path) -> anyhow::Result<()> {
    let control = ControlPlane::start(scratch.path()).await?;
    let kube = control.kube.clone();
    let _kubelet = Kubelet::start(kube.clone(), scratch.dir("kubelet")?, node).await?;
    control.install().await?;
    let (mut operator, _) = control.start_operator(operator, "operator", scratch.path()).await?;
    create_cluster(&kube).await?;
    let pod = kube
        .get("/api/v1/namespaces/default/pods/main-node-0")
        .await?
        .unwrap_or_default();
    let ip = pod["status"]["podIP"].as_str().unwrap_or_default();
    println!("spans: {ip}:4317, queries: http://{ip}:3200");
    println!(
        "export KUBECONFIG={}",
        scratch.path().join("administrator.kubeconfig").display()
    );
    wait_for_signal().await?;
    operator.terminate(Duration::from_secs(10)).await?;
    control.stop().await
}

/// Creates a single-node TracingCluster and waits until it is ready.
async fn create_cluster(kube: &Kube) -> anyhow::Result<Value> {
    let began = Instant::now();
    let cluster = json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1",
        "kind": "TracingCluster",
        "metadata": {"name": "main"},
        "spec": {"size": "demo", "storage": {"type": "Filesystem"}},
    });
    kube.apply(&cluster).await?;
    let path = format!("{CLUSTERS}/main");
    kube.until(Duration::from_secs(180), "Ready", async || {
        let found = kube.get(&path).await?.unwrap_or_default();
        Ok(condition(&found, "Ready").0 == "True")
    })
    .await?;
    println!("TracingCluster main is ready after {:?}", began.elapsed());
    Ok(kube.get(&path).await?.unwrap_or_default())
}

async fn wait_for_signal() -> anyhow::Result<()> {
    println!("Ctrl-C stops the cluster");
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        interrupted = tokio::signal::ctrl_c() => interrupted?,
        _ = terminate.recv() => {}
    }
    Ok(())
}
