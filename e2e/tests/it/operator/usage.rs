//! Tests of usage and size budgets through the API server: the statuses and the plugin.

use std::process::Command;

use serde_json::{Value, json};
use vivace_e2e::client::{Otlp, Reply};
use vivace_e2e::kube::condition;
use vivace_e2e::spans::Workload;

use super::{CLUSTERS, Harness, LONG_TIMEOUT, minimal, secret};

const TENANT: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingtenants/shop";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane"]
async fn statuses_have_the_buckets_listing_and_the_state_of_budgets() {
    let mut harness = Harness::start("operator::usage").await;
    harness.control.install().await.unwrap();
    harness.start_operator().await;
    let mut cluster = minimal("main", &harness.s3);
    cluster["spec"]["auth"] = json!({"mode": "Header", "access": {"mode": "ProtectReads"}});
    cluster["spec"]["config"] = json!({"flush": {"tail_age": "1s"}});
    cluster["spec"]["retention"] = json!({"maxBytes": "100Gi"});
    let tenant = json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant", "metadata": {"name": "shop"},
        "spec": {"clusterRef": {"name": "main"}, "retention": {"maxBytes": "1Ki"}},
    });
    for object in [secret(), cluster, tenant] {
        harness.kube.apply(&object).await.unwrap();
    }
    harness.wait("main", "Ready", "True").await;
    let pod = harness.pod("main-node-0").await;
    let url = format!("http://{}:4317", pod["status"]["podIP"].as_str().unwrap());
    let request = Workload::starting_now(3).request(0, 0, 5_000);
    assert_eq!(
        Otlp::grpc(&url, Some("shop")).unwrap().export(request).await,
        Reply::Accepted
    );

    let get = async |path: &str| harness.kube.get(path).await.unwrap().unwrap();
    let is_reported = async || {
        let (tenant, cluster) = (get(TENANT).await, get(&format!("{CLUSTERS}/main")).await);
        let is_counted = |object: &Value| {
            ["storedSpans", "receivedSpans"].map(|field| &object["status"]["usage"][field]) == [5_000; 2]
        };
        Ok(is_counted(&tenant) && is_counted(&cluster))
    };
    harness
        .kube
        .until(LONG_TIMEOUT, "the usage of tenant and cluster", is_reported)
        .await
        .unwrap();
    let (tenant, cluster) = (get(TENANT).await, harness.cluster("main").await);
    let objects = harness.s3.memory().objects(harness.s3.bucket(), "default/main/");
    let used = objects.iter().filter(|(key, _)| !key.contains("catalog/reserve/"));
    let listed: u64 = used.map(|(_, object)| object.data.len() as u64).sum();
    for bytes in [
        &tenant["status"]["usage"]["storedBytes"],
        &cluster["status"]["storage"]["usedBytes"],
    ] {
        assert!(
            bytes.as_u64().unwrap().abs_diff(listed) * 50 <= listed,
            "{bytes} of {listed}"
        );
    }
    let (status, reason, message) = condition(&tenant, "BudgetEnforced");
    assert!(
        (&*status, &*reason) == ("False", "TooSmall") && message.contains("Raise it"),
        "{message}"
    );
    assert_eq!(condition(&cluster, "BudgetEnforced").0, "True");
    assert!(
        cluster["status"]["usage"]["budgetHoldsDays"].as_f64().unwrap() > 1.0,
        "{cluster:#}"
    );

    let stored = tenant["status"]["usage"]["stored"].as_str().unwrap();
    for name in ["main", "shop"] {
        let mut plugin = Command::new(harness.operator_bin.with_file_name("kubectl-tracing"));
        plugin.env("KUBECONFIG", harness.scratch.path().join("administrator.kubeconfig"));
        let output = plugin.args(["-n", "default", "usage", name]).output().unwrap();
        let table = String::from_utf8_lossy(&output.stdout);
        let has_row = table
            .lines()
            .any(|line| line.starts_with("shop ") && line.contains(stored));
        assert!(has_row && table.contains("deletes nothing"), "{output:?}");
    }
    harness.close().await;
}
