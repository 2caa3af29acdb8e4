//! Changes of a running cluster's access control: the upgrade into the default mode, a stricter mode, the first tenant.

use crds::TracingCluster;
use crds::cluster::access::AccessMode;
use crds::cluster::status::AccessStatus;
use jiff::SignedDuration;
use serde_json::{Value, json};
use vivace_operator::admin::AccessView;
use vivace_operator::apply::apply;
use vivace_operator::observe::state::ObservedCluster;
use vivace_operator::observe::{self, observe};
use vivace_operator::plan::plan;
use vivace_operator::status::after_apply;
use vivace_operator::status::tenant_status::{ClusterState, of_tenant};
use vivace_operator::token::Token;
use vivace_operator::validate::validate;

use crate::kubernetes::Kubernetes;
use crate::objects::current_environment;
use crate::sim::converged_pool;
use crate::stack::{CLUSTER, SOURCES, add_tenant, file, install, tenant_path};

/// The operator on the fake API server, with three simulated nodes that load their settings after each run.
struct Running {
    kubernetes: Kubernetes,
    nodes: ObservedCluster,
    /// Whether the pods keep their template, as while a restart waits for its window.
    is_restart_held: bool,
}

impl Running {
    async fn new(spec: Value) -> Self {
        let kubernetes = install(Kubernetes::with(current_environment()).await, spec).await;
        kubernetes.privilege(&["monitoring:default"]);
        let storage = json!({"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}});
        kubernetes.put(CLUSTER, json!({"spec": {"size": "small", "storage": storage}}));
        let mut running = Self {
            kubernetes,
            nodes: converged_pool(3).2,
            is_restart_held: false,
        };
        running.set_versions(["0.7.0"; 3]);
        running
    }

    fn set_versions(&mut self, versions: [&str; 3]) {
        for (node, version) in self.nodes.nodes.values_mut().zip(versions) {
            version.clone_into(&mut node.version);
        }
    }

    /// Reconciles this many times, ten seconds apart.
    async fn runs(&mut self, times: u32) {
        for _ in 0..times {
            Box::pin(self.run()).await;
        }
    }

    async fn run(&mut self) {
        self.nodes.now += SignedDuration::from_secs(10);
        let context = self.kubernetes.context();
        let resource: TracingCluster = serde_json::from_value(self.kubernetes.get(CLUSTER).unwrap()).unwrap();
        let read = Box::pin(observe(context, &resource, self.nodes.now)).await.unwrap();
        let mut observed = ObservedCluster {
            lookups: read.lookups,
            token_secrets: read.token_secrets,
            certificate_secrets: read.certificate_secrets,
            client_tls: read.client_tls,
            client_tls_secrets: read.client_tls_secrets,
            access: read.access,
            ..self.nodes.clone()
        };
        observed.lookups.oldest_version = observed.nodes.values().map(|node| node.version.clone()).min();
        observed.lookups.stored_tenants = observed.stored_tenants();
        let cluster = validate(&resource, &observed.lookups, &context.environment).unwrap();
        Box::pin(observe::complete(context, &resource, &cluster, &mut observed))
            .await
            .unwrap();
        let plan = plan(&cluster, &observed, &mut Token::random).unwrap();
        let applied = Box::pin(apply(context, &plan)).await.unwrap();
        let status = after_apply(&resource, &plan, &applied);
        for (candidate, verdict) in observed.lookups.candidates.iter().zip(&cluster.tenants.verdicts) {
            let state = ClusterState::new(&cluster, &observed, &status);
            let status = of_tenant(&candidate.tenant, verdict, &cluster, &observed, &applied, state);
            self.kubernetes
                .put(&tenant_path(&verdict.name), json!({ "status": status }));
        }
        self.kubernetes.put(CLUSTER, json!({"status": null}));
        self.kubernetes.put(CLUSTER, json!({ "status": status }));
        for node in self.nodes.nodes.values_mut() {
            node.access = AccessView::Policy(plan.access.settings.hash());
        }
        for pod in self.nodes.pods.values_mut().filter(|_| !self.is_restart_held) {
            pod.hash = plan.objects.pod_hashes.values().next().cloned();
        }
    }

    fn edit(&self, spec: Value) {
        self.kubernetes.put(CLUSTER, json!({ "spec": spec }));
    }

    /// The mode in the nodes' settings, and the reason of `AccessProtected`.
    fn state(&self) -> (AccessMode, String) {
        let status = self.kubernetes.get(CLUSTER).unwrap()["status"]["access"].take();
        let mode = serde_json::from_value::<AccessStatus>(status).unwrap().mode.unwrap();
        let in_settings = self.kubernetes.settings("a", "main").access.unwrap().mode;
        assert_eq!(format!("{mode:?}"), format!("{in_settings:?}"));
        (mode, self.kubernetes.condition("a", "main", "AccessProtected").1)
    }

    /// The names of Grafana's data sources, each with whether it has a token.
    fn datasources(&self) -> Vec<(String, bool)> {
        let sources = file(&self.kubernetes, SOURCES)["datasources"].take();
        let sources = sources.as_array().into_iter().flatten();
        let line = |source: &Value| {
            let has_token = source["secureJsonData"].to_string().contains("Bearer ");
            (source["name"].as_str().unwrap().to_owned(), has_token)
        };
        sources.map(line).collect()
    }

    /// The grants for reading and writing in the nodes' settings, with their tenants.
    fn grants(&self) -> Vec<String> {
        let access = self.kubernetes.settings("a", "main").access.unwrap();
        let lines = access
            .grants
            .iter()
            .map(|grant| format!("{} {}", grant.name, grant.tenants.join(",")));
        lines
            .filter(|line| line.contains("-write") || line.contains("-read"))
            .collect()
    }

    fn tenant_condition(&self, tenant: &str, kind: &str) -> Value {
        let conditions = self.kubernetes.get(&tenant_path(tenant)).unwrap()["status"]["conditions"].take();
        let mut conditions = conditions.as_array().unwrap().iter();
        conditions.find(|found| found["type"] == kind).unwrap()["reason"].clone()
    }
}

fn source(name: &str) -> (String, bool) {
    (name.to_owned(), true)
}

#[tokio::test]
async fn a_new_cluster_is_never_open() {
    let mut running = Running::new(json!({})).await;
    for _ in 0..4 {
        running.runs(1).await;
        assert_eq!(running.state().0, AccessMode::ProtectReads);
    }
    assert_eq!(running.state().1, "ReadsProtected");
    assert_eq!(running.datasources(), [source("a/main")]);
}

#[tokio::test]
async fn neither_a_silent_node_nor_a_lost_config_map_opens_the_cluster() {
    let mut running = Running::new(json!({})).await;
    running.runs(2).await;
    assert_eq!(running.state(), (AccessMode::ProtectReads, "ReadsProtected".to_owned()));
    running.nodes.nodes.pop_last();
    running.kubernetes.delete("v1/a/configmaps/main-config");
    running.runs(2).await;
    assert_eq!(running.state().0, AccessMode::ProtectReads);
}

#[tokio::test]
async fn grafana_has_its_token_before_the_nodes_of_an_open_cluster_ask_for_it() {
    let mut running = Running::new(json!({"auth": {"access": {"mode": "Open"}}})).await;
    for mode in [AccessMode::ProtectReads, AccessMode::Required] {
        running.edit(json!({"auth": {"access": {"mode": "Open"}}}));
        running.runs(3).await;
        assert_eq!(running.datasources(), [("a/main".to_owned(), false)]);
        running.edit(json!({"auth": {"access": {"mode": mode}}}));
        running.runs(9).await;
        assert_eq!(running.state(), (AccessMode::Observe, "DeliveringTokens".to_owned()));
        assert_eq!(running.datasources(), [source("a/main")]);
        running.runs(4).await;
        assert_eq!(running.state().0, mode);
    }
}

#[tokio::test]
async fn the_first_tenant_cuts_off_no_client_and_waits_for_the_restart() {
    let mut running = Running::new(json!({"auth": {"access": {"mode": "Required"}}})).await;
    running.runs(4).await;
    let before = file(&running.kubernetes, SOURCES)["datasources"][0].take();
    running.is_restart_held = true;
    running.edit(json!({"auth": {"mode": "Header"}}));
    add_tenant(&running.kubernetes, "shop", json!({}));
    running.runs(4).await;
    let own = ["a/trc-main-write single-tenant", "a/trc-main-read single-tenant"];
    assert_eq!(running.grants(), own);
    assert_eq!(running.datasources(), [source("a/main")]);
    assert_eq!(running.tenant_condition("shop", "TokensReady"), "AwaitsRestart");

    running.is_restart_held = false;
    running.runs(6).await;
    assert_eq!(
        running.grants(),
        [own, ["a/trt-shop-write shop", "a/trt-shop-read shop"]].concat()
    );
    assert_eq!(running.datasources(), [source("a/main"), source("a/main: shop")]);
    let after = file(&running.kubernetes, SOURCES)["datasources"][0].take();
    assert_eq!(
        [&after["uid"], &after["secureJsonData"]],
        [&before["uid"], &before["secureJsonData"]]
    );
    assert_eq!(running.tenant_condition("shop", "AccessProtected"), "Required");

    // A kept token ends with its Secret, and a copy of that Secret does not revive it.
    let path = "v1/a/secrets/trc-main-read";
    let secret = running.kubernetes.get(path).unwrap();
    running.kubernetes.delete(path);
    running.runs(2).await;
    running.kubernetes.put(path, secret);
    running.runs(2).await;
    assert!(!running.grants().contains(&own[1].to_owned()) && running.grants().contains(&own[0].to_owned()));
    assert_eq!(running.datasources(), [source("a/main: shop")]);

    running.edit(json!({"auth": {"mode": "None"}}));
    running.kubernetes.runs("a", "main", 2).await;
    let (_, _, message) = running.kubernetes.condition("a", "main", "Stalled");
    assert!(
        message.contains("cut off the clients of TracingTenant a/shop"),
        "{message}"
    );
    assert!(running.grants().contains(&"a/trt-shop-write shop".to_owned()));
}

#[tokio::test]
async fn a_tenant_with_views_has_a_data_source_for_all_spans_only_if_that_is_written() {
    let mut running = Running::new(json!({"auth": {"mode": "Header", "access": {"mode": "Required"}}})).await;
    let grants = |spans: &str| json!({"access": {"grants": [{"name": "web", "roles": ["Read"], "spans": spans}]}});
    add_tenant(&running.kubernetes, "shop", grants(r#"{ resource.team = "web" }"#));
    running.runs(4).await;
    assert_eq!(running.datasources(), [source("a/main: shop (web)")]);
    add_tenant(&running.kubernetes, "shop", grants("{ resource.team = "));
    running.runs(1).await;
    assert_eq!(running.datasources(), []);

    // The API server's former default has no author, or the one whose applied manifest lacks it.
    let applied = "kubectl.kubernetes.io/last-applied-configuration";
    let owned = json!({"f:spec": {"f:grafana": {"f:enabled": {}}}});
    let mut by_apply = owned.clone();
    by_apply["f:metadata"] = json!({"f:annotations": {format!("f:{applied}"): {}}});
    for (fields, is_written) in [(json!({"f:spec": {}}), false), (by_apply, false), (owned, true)] {
        let metadata = json!({"managedFields": [{"fieldsV1": fields}], "annotations": {applied: "{}"}});
        let tenant = json!({"metadata": metadata, "spec": {"grafana": {"enabled": true}}});
        running.kubernetes.put(&tenant_path("shop"), tenant);
        running.runs(1).await;
        assert_eq!(running.datasources().len(), usize::from(is_written), "{fields}");
    }
}

#[tokio::test]
async fn a_view_of_a_single_tenant_cluster_replaces_its_data_source() {
    let grants = json!([{"name": "web", "roles": ["Read"], "hide": ["user.email"]}]);
    let mut running = Running::new(json!({"auth": {"access": {"grants": grants}}})).await;
    running.runs(4).await;
    assert_eq!(running.datasources(), [source("a/main (web)")]);

    // An invalid view is revoked, which must not bring back the data source for all spans.
    running.edit(json!({"auth": {"access": {"grants": [{"name": "web", "roles": ["Read"], "spans": "{"}]}}}));
    running.kubernetes.runs("a", "main", 3).await;
    assert_eq!(running.datasources(), []);

    running.edit(json!({"auth": {"access": {"grants": grants}}, "grafana": {"datasource": {"enabled": true}}}));
    running.runs(4).await;
    assert_eq!(running.datasources(), [source("a/main"), source("a/main (web)")]);
}
