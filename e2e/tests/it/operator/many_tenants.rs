//! A cluster with a thousand TracingTenants, each with its tokens, its data source and a copy of the CA.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vivace_e2e::kube::condition;

use super::{CLUSTERS, Harness, LONG_TIMEOUT, minimal, secret};

const COUNT: usize = 1_000;
const TENANTS: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingtenants";
/// Half of the limit of a Secret or ConfigMap.
const DATA_BYTES_MAX: usize = 512 << 10;
/// Longer than the operator's pause between two reconciliations of a cluster.
const OBSERVED: Duration = Duration::from_secs(65);

fn is_ready(tenant: &Value) -> bool {
    let is_observed = tenant["status"]["observedGeneration"] == tenant["metadata"]["generation"];
    is_observed
        && ["Ready", "TokensReady"]
            .iter()
            .all(|kind| condition(tenant, kind).0 == "True")
}

/// The API server's count of all requests for the kinds of which each tenant has some.
async fn requests(harness: &Harness) -> usize {
    let metrics = harness.kube.get("/metrics").await.unwrap().unwrap();
    let labels = ["tracingtenants", "namespaces", "secrets", "configmaps"].map(|kind| format!(",resource=\"{kind}\""));
    let is_counted =
        |line: &&str| line.starts_with("apiserver_request_total") && labels.iter().any(|label| line.contains(label));
    let lines = metrics.as_str().unwrap().lines().filter(is_counted);
    lines
        .map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap())
        .sum()
}

fn data_bytes(object: &Value) -> usize {
    let values = object["data"].as_object().into_iter().flatten();
    values.map(|(_, value)| value.as_str().unwrap().len()).sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane"]
async fn a_thousand_tenants_become_ready_and_an_edit_takes_few_requests() {
    let mut harness = Harness::start("operator::many_tenants").await;
    harness.control.install().await.unwrap();
    harness.start_operator().await;
    let kube = harness.kube.clone();
    let mut cluster = minimal("main", &harness.s3);
    cluster["spec"]["auth"] = json!({"mode": "Header", "access": {"mode": "Required"}});
    cluster["spec"]["clientTls"] = json!({"mode": "SelfSigned"});
    cluster["spec"]["grafana"] = json!({"sidecar": {"enabled": "Always"}});
    kube.apply(&secret()).await.unwrap();
    kube.apply(&cluster).await.unwrap();

    let begun = Instant::now();
    for number in 0..COUNT {
        let tenant = json!({
            "apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant", "metadata": {"name": format!("team-{number}")},
            "spec": {"clusterRef": {"name": "main"}},
        });
        kube.apply(&tenant).await.unwrap();
    }
    let waiting = kube.until(2 * LONG_TIMEOUT, "all tenants to be ready", async || {
        // The list is expensive.
        tokio::time::sleep(Duration::from_secs(10)).await;
        Ok(kube.items(TENANTS).await?.iter().all(is_ready))
    });
    waiting.await.unwrap();
    harness.wait("main", "Ready", "True").await;
    println!("ready after {:?}", begun.elapsed());
    tokio::time::sleep(OBSERVED).await;

    let before = requests(&harness).await;
    assert!(before > COUNT);
    let edited = format!("{TENANTS}/team-7");
    kube.merge(&edited, json!({"spec": {"retention": {"default": "3d"}}}))
        .await
        .unwrap();
    let applying = kube.until(LONG_TIMEOUT, "the edit to be applied", async || {
        tokio::time::sleep(OBSERVED).await;
        Ok(kube.get(&edited).await?.is_some_and(|tenant| is_ready(&tenant)))
    });
    applying.await.unwrap();
    let made = requests(&harness).await - before;
    println!("{made} requests for an edit");
    assert!(made < COUNT / 2, "{made} requests");
    assert!(kube.items(TENANTS).await.unwrap().iter().all(is_ready));

    let largest = async |kind: &str| {
        let objects = kube.items(&format!("/api/v1/namespaces/default/{kind}")).await.unwrap();
        objects.iter().map(data_bytes).max().unwrap()
    };
    // A Secret's values are in Base64.
    let sizes = [
        largest("secrets").await * 3 / 4,
        largest("configmaps").await,
        kube.items(CLUSTERS).await.unwrap()[0].to_string().len(),
    ];
    println!("the largest Secret, ConfigMap and TracingCluster: {sizes:?} bytes");
    assert!(sizes.iter().all(|bytes| *bytes <= DATA_BYTES_MAX), "{sizes:?}");
    harness.close().await;
}
