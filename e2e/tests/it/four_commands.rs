//! Runs the four commands of docs/kubernetes/install.md, as the page has them, on an empty Kubernetes, and then those of
//! production.md.

use std::process::Stdio;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use vivace_e2e::kube::local_cluster::LocalCluster;
use vivace_e2e::kube::operator_bin;
use vivace_e2e::process::{Scratch, vivace_bin};
use vivace_e2e::s3::{ACCESS_KEY, SECRET_KEY};
use vivace_e2e::strict;
use vivace_e2e::tools::Tool;

use crate::tidy::workspace;

const CLUSTER: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/tracing/tracingclusters/main";

const EXAMPLE: &str = "charts/vivace/examples/protected.yaml";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, Kubernetes, kubectl and Helm"]
async fn four_commands_lead_to_a_trace_and_on_to_production() {
    let page = std::fs::read_to_string(workspace().join("docs/kubernetes/install.md")).unwrap();
    let lines: Vec<&str> = page.split("```").nth(1).unwrap().trim().lines().collect();
    let [load, install, demo, open] = lines[..] else {
        panic!("{lines:?}")
    };

    let scratch = Scratch::new("four_commands").unwrap();
    let (programs, plugins) = (scratch.dir("programs").unwrap(), scratch.dir("plugins").unwrap());
    std::os::unix::fs::symlink(vivace_bin().unwrap(), programs.join("vivace")).unwrap();
    for name in ["vivace-operator", "kubectl-tracing", "image"] {
        std::os::unix::fs::symlink(operator_bin().unwrap().with_file_name(name), programs.join(name)).unwrap();
    }
    let mut path = vec![plugins.clone()];
    path.extend([Tool::Kubectl, Tool::Helm, Tool::Containerd].map(|tool| tool.obtain().unwrap().with_file_name("")));
    path.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap()));
    let kubernetes = LocalCluster::start(&scratch, &['a']).await.unwrap();
    let shell = |line: &str| {
        let mut command = Command::new("bash");
        command
            .args(["-c", line])
            .current_dir(workspace())
            .env_remove("BROWSER");
        command.env("PATH", std::env::join_paths(&path).unwrap());
        command.env("KUBECONFIG", kubernetes.kubeconfig());
        command.env("KUBECACHEDIR", scratch.path().join("kube-cache"));
        command.env("CONTAINERD_ADDRESS", kubernetes.machines[0].socket());
        command
            .env("CARGO_TARGET_DIR", scratch.path())
            .env("PLUGIN_DIR", &plugins);
        command.env("VIVACE_PROGRAMS", &programs);
        command.env("VIVACE_CA_BUNDLE", "/etc/ssl/certs/ca-certificates.crt");
        command
    };
    let run = async |line: &str| {
        let output = shell(line).output().await.unwrap();
        assert!(
            output.status.success(),
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    };
    for line in [load, install, demo] {
        run(line).await;
    }

    let mut forward = shell(open).process_group(0).stdout(Stdio::piped()).spawn().unwrap();
    let mut printed = BufReader::new(forward.stdout.take().unwrap()).lines();
    printed.next_line().await.unwrap();
    let line = printed.next_line().await.unwrap().unwrap();
    let (address, token) = line.rsplit(' ').next().unwrap().split_once("#token=").unwrap();
    let search = reqwest::Client::new().get(format!("{address}api/search?q=%7B%7D"));
    let refused = strict::send(search.try_clone().unwrap()).await;
    let found = strict::send(search.bearer_auth(token)).await;
    let found = found.unwrap().text().await;
    let group = rustix::process::Pid::from_raw(forward.id().unwrap().cast_signed()).unwrap();
    rustix::process::kill_process_group(group, rustix::process::Signal::TERM).unwrap();
    forward.wait().await.unwrap();
    assert_eq!(refused.unwrap().status(), 401);
    assert!(found.unwrap().contains("traceID"));

    // An upgrade adopts the cluster that the hook has created, and neither it nor a new release replaces it.
    let uid = async || kubernetes.kube.get(CLUSTER).await.unwrap().unwrap()["metadata"]["uid"].clone();
    let first = uid().await;
    for line in [
        &install.replace(" install ", " upgrade "),
        "helm uninstall vivace -n tracing-system",
        install,
    ] {
        run(line).await;
        let cluster = kubernetes.kube.get(CLUSTER).await.unwrap().unwrap();
        assert_eq!(
            (uid().await, cluster["metadata"].get("deletionTimestamp")),
            (first.clone(), None),
            "{line}"
        );
    }

    // The page's commands, but for its registry, its keys and the bucket's address; three nodes must fit on this machine.
    let s3 = crate::real_node::start_s3().await;
    let example = std::fs::read_to_string(workspace().join(EXAMPLE)).unwrap();
    let example = example.replace(
        "{bucket: traces}",
        &format!("{{bucket: {}, endpoint: '{}'}}", s3.bucket(), s3.endpoint()),
    );
    let small = "  resources: {requests: {cpu: 50m}, limits: {memory: 768Mi}}\n  upgrade: {minReadySeconds: 0}\n";
    let manifest = scratch.path().join("protected.yaml");
    std::fs::write(&manifest, example + small).unwrap();
    let count = async || {
        let service = kubernetes
            .kube
            .get("/api/v1/namespaces/tracing/services/main-query")
            .await
            .unwrap()
            .unwrap();
        let query = "q=%7B%7D%7Ccount_over_time()with(extrapolate=false)&since=2h";
        let url = format!(
            "http://{}:3200/api/metrics/query?{query}",
            service["spec"]["clusterIP"].as_str().unwrap()
        );
        let answer = strict::send(reqwest::Client::new().get(url).bearer_auth(token))
            .await
            .unwrap();
        answer.json::<Value>().await.unwrap()["series"][0]["value"]
            .as_f64()
            .unwrap()
    };
    let spans = count().await;
    let page = std::fs::read_to_string(workspace().join("docs/kubernetes/production.md")).unwrap();
    let blocks = page.split("\n## ").next().unwrap().split("```").skip(3).step_by(2);
    for line in blocks.flat_map(|block| block.trim().lines()) {
        let line = line
            .replace(" --set global.imageRegistry=REGISTRY", "")
            .replace(EXAMPLE, manifest.to_str().unwrap());
        run(&line.replacen("...", ACCESS_KEY, 1).replacen("...", SECRET_KEY, 1)).await;
    }
    let cluster = kubernetes.kube.get(CLUSTER).await.unwrap().unwrap();
    assert_eq!(
        (uid().await, &cluster["status"]["readyReplicas"]),
        (first, &Value::from(3)),
        "{cluster:#}"
    );
    let started =
        "/api/v1/namespaces/tracing/events?fieldSelector=reason%3DScheduled,involvedObject.name%3Dmain-node-0";
    let pods = kubernetes.kube.items(started).await.unwrap();
    assert_eq!(pods.len(), 2, "the node restarts once: {pods:#?}");
    // The first release's values no longer reach the cluster.
    run(&install.replace(" install ", " upgrade ")).await;
    assert_eq!(
        kubernetes.kube.get(CLUSTER).await.unwrap().unwrap()["spec"],
        cluster["spec"]
    );
    assert!(spans > 1000.0 && count().await == spans);
    assert!(!s3.memory().objects(s3.bucket(), "tracing/main/owner.json").is_empty());
    kubernetes.stop().await.unwrap();
}
