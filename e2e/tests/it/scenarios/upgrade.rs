//! The operator upgrades a cluster of the last release under load, rolls it back, upgrades it again and finalizes it.

use std::sync::Arc;

use serde_json::{Value, json};
use vivace_e2e::client::Tempo;
use vivace_e2e::kube::condition;
use vivace_e2e::ledger::Ledger;
use vivace_e2e::spans::Workload;

use super::{PODS, ScenarioContext, TENANT, lifecycle};
use crate::cluster::upgrade::{FORMER_LEVEL, LEVEL};

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
pub(super) const FORMER_VERSION: &str = "0.6.0";
/// Without a new feature level the operator has nothing to finalize, and the rollback stays open.
const FINALIZED: &str = if LEVEL > FORMER_LEVEL { VERSION } else { FORMER_VERSION };

fn is_finalized(cluster: &Value) -> bool {
    let status = &cluster["status"];
    status["version"] == VERSION && status["formatVersion"] == LEVEL && status["finalizedVersion"] == FINALIZED
}

impl ScenarioContext<'_> {
    /// Upgrades and finalizes a single node, which the operator reads from its status pages until then.
    pub(crate) async fn run_single_node_upgrade_scenario(&self) {
        let mut manifests = lifecycle::manifests(self);
        let spec = &mut manifests.last_mut().unwrap()["spec"];
        spec["size"] = json!("demo");
        spec["version"] = json!(FORMER_VERSION);
        spec["image"] = json!({"tag": "former"});
        let ledger = Arc::new(Ledger::new(Workload::starting_now(15), [(0, TENANT.to_owned())]));
        self.deploy_and_verify("one node of the last release", &manifests, &ledger)
            .await;
        self.change(json!({"spec": {"limits": {"maxTraceBytes": "7Mi"}}})).await;
        // Without tenants, the condition is absent once the node has the limit.
        for status in ["False", ""] {
            self.wait("the new limit", |cluster| {
                condition(cluster, "TenantsSynced").0 == status
            })
            .await;
        }
        let load = self.load(&ledger).await;
        self.change(json!({"spec": {"version": VERSION, "image": {"tag": "next"}}}))
            .await;
        self.wait("the finalize", is_finalized).await;
        self.ready().await;
        load.check("the single node is upgraded and finalized").await;
        self.end(&ledger, load).await;
        self.delete("DeleteAll").await;
    }

    /// Needs the images "vivace:former" and "vivace:next".
    pub(crate) async fn run_upgrade_scenario(&self) {
        let mut manifests = lifecycle::manifests(self);
        let spec = &mut manifests.last_mut().unwrap()["spec"];
        spec["version"] = json!(FORMER_VERSION);
        spec["image"] = json!({"tag": "former"});
        spec["upgrade"]["finalize"] = json!("Manual");
        let ledger = Arc::new(Ledger::new(Workload::starting_now(14), [(0, TENANT.to_owned())]));
        self.deploy_and_verify("the last release", &manifests, &ledger).await;
        let load = self.load(&ledger).await;
        for (tag, version) in [("next", VERSION), ("former", FORMER_VERSION), ("next", VERSION)] {
            self.change(json!({"spec": {"version": version, "image": {"tag": tag}}}))
                .await;
            let found = self.ready().await;
            for pod in self.kube.items(PODS).await.unwrap() {
                assert_eq!(pod["spec"]["containers"][0]["image"], format!("vivace:{tag}"));
            }
            assert_ne!(found["status"]["finalizedVersion"], VERSION);
            let mut members = found["status"]["members"].as_array().unwrap().iter();
            assert!(members.all(|member| member["walBytes"].as_u64() > Some(0)), "{found:#}");
            let is_protected = |cluster: &Value| condition(cluster, "AccessProtected").1 == "ReadsProtected";
            self.wait("the protection of reads", is_protected).await;
            let tempo = Tempo::new(&self.query_url().await, None).unwrap();
            assert_eq!(tempo.get("/api/search", "*/*").await.unwrap().status(), 401);
            let seen = load.check(&format!("the nodes run vivace:{tag}")).await;
            assert!(!seen.unanswered.concat().contains("401"), "{seen:?}");
        }
        self.change(json!({"metadata": {"annotations": {"tracing.vivace.dev/finalize": VERSION}}}))
            .await;
        self.wait("the finalize", is_finalized).await;
        // Twenty seconds of writes, during which the shards are replaced.
        load.wait_for_acks(130).await;
        self.ready().await;
        load.check("the cluster is finalized").await;
        self.end(&ledger, load).await;
    }
}
