//! Flux's controllers, as processes, install the chart and the folder from a Git repository, with autoscaling. They then upgrade
//! both, correct drift, and prune.

use std::process::Stdio;

use axum::Router;
use axum::body::Bytes;
use axum::routing::{get, post};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use vivace_e2e::kube::{charts, documents, path_of};
use vivace_e2e::process::{Process, free_addr};
use vivace_e2e::tools::Tool;

use super::*;
use crate::real_node::start_without_operator;

const PODS: &str = "/api/v1/namespaces/tracing/pods";
const CLAIMS: &str = "/api/v1/namespaces/tracing/persistentvolumeclaims";
const TENANT: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/shop/tracingtenants/shop";
const OPERATOR: &str = "/apis/apps/v1/namespaces/tracing-system/deployments/vivace-operator";
/// Any load needs a fourth node.
const AUTOSCALING: &str = "  autoscaling: {mode: Operator, maxReplicas: 4, targets: {ingestBytesPerSecond: '10'}, \
                           scaleUp: {stabilization: 5s}}\n  upgrade: {minReadySeconds: 1}\n";
const RESOURCES: &str = "
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: {name: platform, namespace: default}
spec: {interval: 5s, url: 'URL', ref: {branch: main}}
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: vivace, namespace: default}
spec:
  interval: 10s
  releaseName: vivace
  targetNamespace: tracing-system
  install: {createNamespace: true}
  driftDetection: {mode: enabled}
  chart: {spec: {chart: ./vivace, sourceRef: {kind: GitRepository, name: platform}}}
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: tracing, namespace: default}
spec: {interval: 10s, timeout: 1m, path: ./folder, prune: true, wait: true, sourceRef: {kind: GitRepository, name: platform}}
";

async fn git(repository: &Path, arguments: &str, input: &[u8]) -> Vec<u8> {
    let mut command = Command::new("git");
    command.args(["-c", "user.name=test", "-c", "user.email=test@example.com"]);
    command.args(arguments.split(' ')).current_dir(repository);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).await.unwrap();
    child.wait_with_output().await.unwrap().stdout
}

/// Serves a repository over Git's smart HTTP protocol, and returns its URL.
async fn serve(repository: &Path) -> String {
    let (of_references, of_packs) = (repository.to_owned(), repository.to_owned());
    let references = async move || {
        let references = git(&of_references, "upload-pack --stateless-rpc --advertise-refs .", &[]).await;
        [b"001e# service=git-upload-pack\n0000".as_slice(), &references].concat()
    };
    let pack = async move |request: Bytes| git(&of_packs, "upload-pack --stateless-rpc .", &request).await;
    let routes = Router::new()
        .route("/platform/info/refs", get(references))
        .route("/platform/git-upload-pack", post(pack));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/platform", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, routes).into_future());
    url
}

/// Starts the controllers of sources, of kustomizations and of Helm releases.
async fn start_flux(scratch: &Scratch, kubernetes: &LocalCluster) -> Vec<Process> {
    let program = Tool::Flux.obtain().unwrap();
    let crds = program.with_file_name("crds");
    kubectl(kubernetes, &format!("apply --server-side -f {}", crds.display())).await;
    kubectl(kubernetes, "wait crd --all --for=condition=Established").await;
    let (storage, mut processes) = (free_addr().unwrap(), Vec::new());
    for name in ["source-controller", "kustomize-controller", "helm-controller"] {
        let mut command = std::process::Command::new(program.with_file_name(name));
        command.args(["--metrics-addr=0", "--health-addr=0"]);
        if name == "source-controller" {
            command.args([
                format!("--storage-addr={storage}"),
                format!("--storage-adv-addr={storage}"),
            ]);
            command.arg("--storage-path").arg(scratch.dir("artifacts").unwrap());
        }
        command.env("KUBECONFIG", kubernetes.kubeconfig());
        command.env("AWS_EC2_METADATA_DISABLED", "true");
        processes.push(Process::start(name, command, scratch.path()).await.unwrap());
    }
    processes
}

struct Platform {
    kubernetes: LocalCluster,
    repository: PathBuf,
    /// The GitRepository, the HelmRelease and the Kustomization.
    resources: Vec<Value>,
    began: Instant,
}

impl Platform {
    fn edit(&self, file: &str, edit: impl FnOnce(String) -> String) {
        let path = self.repository.join(file);
        std::fs::write(&path, edit(std::fs::read_to_string(&path).unwrap())).unwrap();
    }

    async fn get(&self, path: &str) -> Value {
        self.kubernetes.kube.get(path).await.unwrap().unwrap_or_default()
    }

    async fn until(&self, what: &str, mut holds: impl AsyncFnMut() -> bool) {
        let waited = self
            .kubernetes
            .kube
            .until(TIMEOUT, what, async || Ok(holds().await))
            .await;
        if let Err(error) = waited {
            for resource in &self.resources {
                println!("{:#}", self.get(&path_of(resource).unwrap()).await["status"]);
            }
            panic!("{error:#}: {:#}", self.get(CLUSTER).await["status"]);
        }
        println!("{:4} s  {what}", self.began.elapsed().as_secs());
    }

    /// Commits the files, and waits until Flux finds all of that commit healthy.
    async fn push(&self, what: &str) {
        git(&self.repository, "add --all", &[]).await;
        git(&self.repository, "commit --quiet --file -", what.as_bytes()).await;
        let commit = String::from_utf8(git(&self.repository, "rev-parse HEAD", &[]).await).unwrap();
        self.until(what, async || {
            let release = self.get(&path_of(&self.resources[1]).unwrap()).await;
            let folder = self.get(&path_of(&self.resources[2]).unwrap()).await;
            [release, folder.clone()]
                .iter()
                .all(|one| condition(one, "Ready").0 == "True")
                && folder["status"]["lastAppliedRevision"]
                    .to_string()
                    .contains(commit.trim())
        })
        .await;
    }

    async fn has_nodes_of(&self, image: &str) -> bool {
        let pods = self.kubernetes.kube.items(PODS).await.unwrap();
        pods.iter()
            .filter(|pod| pod["spec"]["containers"][0]["image"] == image)
            .count()
            == 4
            && condition(&self.get(CLUSTER).await, "Ready").0 == "True"
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, Kubernetes, kubectl and Flux"]
async fn flux_installs_upgrades_corrects_and_prunes() {
    let [scratch, files] = ["flux", "flux-repository"].map(|name| Scratch::new(name).unwrap());
    let kubernetes = start_without_operator(&scratch, &['a']).await;
    let (s3, repository) = (start_s3().await, files.path().to_owned());
    let (_, ca) = folder(&files, &s3);
    let copied = Command::new("cp")
        .arg("-r")
        .args([&charts(), &repository])
        .status()
        .await;
    assert!(copied.unwrap().success());
    git(&repository, "init --quiet --initial-branch main", &[]).await;
    let controllers = start_flux(&scratch, &kubernetes).await;
    let resources = documents(&RESOURCES.replace("URL", &serve(&repository).await)).unwrap();
    for resource in &resources {
        kubernetes.kube.apply(resource).await.unwrap();
    }
    let platform = Platform {
        kubernetes,
        repository,
        resources,
        began: Instant::now(),
    };
    let kubernetes = &platform.kubernetes;
    platform.edit("folder/cluster.yaml", |text| text + AUTOSCALING);
    platform.push("the installation").await;
    assert_eq!(condition(&platform.get(CLUSTER).await, "Ready").0, "True");

    let (client, mut sent) = (connect(kubernetes, &ca).await, 0);
    let mut send = async || sent += u32::from(client.send(sent + 1).await.is_ok());
    let image = format!("vivace:{}", env!("CARGO_PKG_VERSION"));
    let has_grown = async || {
        send().await;
        platform.has_nodes_of(&image).await
    };
    platform.until("a fourth node", has_grown).await;

    platform.edit("vivace/Chart.yaml", |text| {
        text.replace("\nversion: 0.", "\nversion: 1.")
    });
    platform.edit("vivace/values.yaml", |text| {
        text.replace(r#"""          # the operator's own"#, "next #")
    });
    platform.push("the chart's upgrade").await;
    let is_upgraded = async || {
        send().await;
        platform.has_nodes_of("vivace:next").await
    };
    platform.until("four upgraded nodes", is_upgraded).await;
    // Neither the operator nor the autoscaler has written anything that Flux takes for drift.
    for (controller, sign) in controllers[1..].iter().zip([r#":"configured""#, "drifted"]) {
        let log = std::fs::read_to_string(controller.log()).unwrap();
        assert_eq!(log.lines().find(|line| line.contains(sign)), None);
    }

    let kube = &kubernetes.kube;
    kube.merge(CLUSTER, json!({"spec": {"retention": {"default": "8d"}}}))
        .await
        .unwrap();
    kube.merge(OPERATOR, json!({"spec": {"replicas": 0}})).await.unwrap();
    let is_corrected = async || {
        platform.get(CLUSTER).await["spec"]["retention"]["default"] == "7d"
            && platform.get(OPERATOR).await["spec"]["replicas"] == 2
    };
    platform.until("the drift is corrected", is_corrected).await;

    git(
        &platform.repository,
        "rm --quiet folder/cluster.yaml folder/tenant.yaml",
        &[],
    )
    .await;
    platform.push("the pruning").await;
    let is_pruned = async || {
        platform.get(CLUSTER).await.is_null()
            && platform.get(TENANT).await.is_null()
            && kube.items(PODS).await.unwrap().is_empty()
    };
    platform.until("no resource and no pod", is_pruned).await;
    assert_eq!(kube.items(CLAIMS).await.unwrap().len(), 4);
    git(&platform.repository, "checkout HEAD~ folder", &[]).await;
    platform.push("the revert").await;
    let client = connect(kubernetes, &ca).await;
    for number in 1..=sent {
        assert_eq!(client.spans(number).await.unwrap(), SPANS, "trace {number} of {sent}");
    }
    assert!(sent > 0 && platform.has_nodes_of("vivace:next").await);
    drop(controllers);
    platform.kubernetes.stop().await.unwrap();
}
