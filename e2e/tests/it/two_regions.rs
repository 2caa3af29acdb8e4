//! Connects two TracingClusters on a full Kubernetes with the steps of docs/query/several-clusters.md, and follows one trace
//! across them in a browser.

use std::time::Duration;

use prost::Message as _;
use serde_json::{Value, json};
use tokio::process::Command;
use vivace_e2e::browser::{Browser, Options};
use vivace_e2e::client::{hex, http_client};
use vivace_e2e::kube::local_cluster::LocalCluster;
use vivace_e2e::kube::{condition, operator_bin};
use vivace_e2e::process::Scratch;
use vivace_e2e::shop::trace_id;
use vivace_e2e::tools::Tool;

use crate::several_clusters::service_of;
use crate::tidy::workspace;
use crate::ui::shop_now;
use crate::ui_causes::text_of;

const CLUSTERS: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingclusters";
const TIMEOUT: Duration = Duration::from_secs(300);

/// Runs a script with kubectl and the plugin, and returns its output.
async fn shell(kubernetes: &LocalCluster, scratch: &Scratch, script: &str) -> String {
    let mut path =
        Vec::from([Tool::Kubectl.obtain().unwrap(), operator_bin().unwrap()].map(|bin| bin.with_file_name("")));
    path.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap()));
    let mut command = Command::new("bash");
    command
        .args(["-e", "-o", "pipefail", "-c", script])
        .env("OTHER", "-n default");
    command.env("PATH", std::env::join_paths(path).unwrap());
    command.env("KUBECONFIG", kubernetes.kubeconfig());
    command.env("KUBECACHEDIR", scratch.path().join("kube-cache"));
    let output = command.output().await.unwrap();
    let logs = || kubernetes.logs("default", "eu-node");
    assert!(output.status.success(), "{script}: {output:?}\n{}", logs());
    String::from_utf8(output.stdout).unwrap()
}

async fn wait_until_ready(kubernetes: &LocalCluster, name: &str) {
    let is_ready = async || {
        let cluster = kubernetes
            .kube
            .get(&format!("{CLUSTERS}/{name}"))
            .await?
            .unwrap_or_default();
        let is_current = cluster["status"]["observedGeneration"] == cluster["metadata"]["generation"];
        Ok(is_current && condition(&cluster, "Ready").0 == "True")
    };
    kubernetes.kube.until(TIMEOUT, name, is_ready).await.unwrap();
}

async fn url_of(kubernetes: &LocalCluster, service: &str, port: u16) -> String {
    let path = format!("/api/v1/namespaces/default/services/{service}");
    let service = kubernetes.kube.get(&path).await.unwrap().unwrap();
    format!("http://{}:{port}", service["spec"]["clusterIP"].as_str().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, Kubernetes, kubectl and Chromium"]
async fn a_trace_is_whole_once_the_clusters_are_connected() {
    let page = std::fs::read_to_string(workspace().join("docs/query/several-clusters.md")).unwrap();
    let (_, steps) = page.split_once("## Connect two clusters on Kubernetes").unwrap();
    let blocks = Vec::from_iter(steps.split("```").skip(1).step_by(2));
    let [connect, edit, wait, ..] = blocks[..] else {
        panic!("{blocks:?}")
    };
    let edit: Value = serde_saphyr::from_str(edit.trim_start_matches("yaml")).unwrap();

    let scratch = Scratch::new("two_regions").unwrap();
    let kubernetes = crate::real_node::start(&scratch, &['a']).await;
    let kube = &kubernetes.kube;
    for name in ["eu", "us"] {
        let spec = json!({"size": "demo", "storage": {"type": "Filesystem"}, "upgrade": {"minReadySeconds": 0}});
        let cluster = json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster",
            "metadata": {"name": name, "namespace": "default"}, "spec": spec});
        kube.apply(&cluster).await.unwrap();
    }
    for name in ["eu", "us"] {
        wait_until_ready(&kubernetes, name).await;
        let mut request = shop_now();
        let is_in_us = |service: &str| service != "frontend";
        request
            .resource_spans
            .retain(|group| is_in_us(service_of(group)) == (name == "us"));
        let url = url_of(&kubernetes, &format!("{name}-ingest"), 4318).await;
        let export = http_client().unwrap().post(format!("{url}/v1/traces"));
        let export = export
            .header("content-type", "application/x-protobuf")
            .body(request.encode_to_vec());
        let token = kube.issued_token(&format!("trc-{name}-write")).await.unwrap();
        export
            .bearer_auth(token)
            .send()
            .await
            .unwrap()
            .error_for_status()
            .unwrap();
    }

    let printed = shell(&kubernetes, &scratch, connect).await;
    let entry: Value = serde_saphyr::from_str(printed.rsplit_once("# - ").unwrap().1).unwrap();
    for (field, value) in entry.as_object().unwrap() {
        assert_eq!(
            edit["spec"]["remoteClusters"]["clusters"][0][field], *value,
            "{printed}"
        );
    }
    shell(&kubernetes, &scratch, &printed).await;
    kube.merge(&format!("{CLUSTERS}/eu"), edit).await.unwrap();
    shell(&kubernetes, &scratch, wait).await;
    wait_until_ready(&kubernetes, "eu").await;

    let url = url_of(&kubernetes, "eu-query", 3200).await;
    let trace = hex(&trace_id(0));
    let lookup = http_client().unwrap().get(format!("{url}/api/traces/{trace}"));
    let former_token = kube.issued_token("trc-eu-read").await.unwrap();
    let refused = lookup
        .header("x-vivace-clusters", "us")
        .bearer_auth(former_token)
        .send()
        .await;
    assert_eq!(refused.unwrap().status(), 403);

    let token = kube.issued_token("trc-eu-all.clusters").await.unwrap();
    let browser = Browser::start(scratch.path(), Options::default()).await.unwrap();
    browser
        .open(&format!("{url}/?trace={trace}&clusters=all#token={token}"))
        .await
        .unwrap();
    assert!(text_of(&browser, ".trace-head", "14 spans").await.contains("in eu, us"));
    browser.end().await.unwrap();

    kube.delete(&format!("{CLUSTERS}/us"), json!({})).await.unwrap();
    let is_reported =
        async || {
            let cluster = kube.get(&format!("{CLUSTERS}/eu")).await?.unwrap_or_default();
            Ok(cluster["status"]["remoteClusters"][0]["state"] == "Unreachable"
                && condition(&cluster, "Ready").0 == "True")
        };
    kube.until(TIMEOUT, "the lost cluster is reported", is_reported)
        .await
        .unwrap();
    kubernetes.stop().await.unwrap();
}
