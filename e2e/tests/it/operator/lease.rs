//! An operator that loses its lease keeps running, reconciles nothing, and leads again when the lease is free.

use std::time::Duration;

use serde_json::json;

use super::{CLUSTERS, Harness, LONG_TIMEOUT, minimal};

const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/tracing-system/leases/vivace-operator";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane"]
async fn an_operator_that_loses_its_lease_stands_by_and_regains_it() {
    let mut harness = Harness::start("operator::lease").await;
    harness.control.install().await.unwrap();
    harness.start_operator().await;
    let kube = &harness.kube;
    let observed = async || harness.cluster("main").await["status"]["observedGeneration"].clone();
    let mut cluster = minimal("main", &harness.s3);
    cluster["spec"]["hibernated"] = json!(true);
    kube.apply(&cluster).await.unwrap();
    for generation in 1..=2 {
        let is_reconciled = async || Ok(observed().await == generation);
        kube.until(LONG_TIMEOUT, "a reconciliation", is_reconciled)
            .await
            .unwrap();

        let rival = json!({"spec": {"holderIdentity": "rival", "renewTime": "2100-01-01T00:00:00.000000Z"}});
        kube.merge(LEASE, rival).await.unwrap();
        let stands_by = async || Ok(harness.counter("leader").await == 0);
        kube.until(LONG_TIMEOUT, "a standby", stands_by).await.unwrap();
        let edit = json!({"spec": {"retention": {"default": format!("{}d", 30 + generation)}}});
        kube.merge(&format!("{CLUSTERS}/main"), edit).await.unwrap();
        // A leader reacts to an edit within a second.
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(observed().await, generation);

        kube.merge(LEASE, json!({"spec": {"holderIdentity": null}}))
            .await
            .unwrap();
    }
    let is_reconciled = async || Ok(observed().await == 3);
    kube.until(LONG_TIMEOUT, "the last edit", is_reconciled).await.unwrap();
    harness.close().await;
}
