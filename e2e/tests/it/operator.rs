//! Tests of the operator against a real control plane (etcd, kube-apiserver, kube-controller-manager). Pods are node
//! processes, the bucket is an S3 server, and the operator has only the chart's RBAC permissions.
//!
//! Each test runs many scenarios in sequence on one control plane, because starting it takes longer than the scenarios.

mod access;
mod argocd;
mod chart;
mod defaults;
mod deletion;
mod diff;
mod examples;
pub(crate) mod grafana;
mod grafana_queries;
mod lease;
mod many_tenants;
mod misconfiguration;
mod namespaced;
mod operator_killer;
mod plugin;
mod receivers;
mod reconcile;
mod status_fields;
mod usage;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::kube::control::ControlPlane;
use vivace_e2e::kube::kubelet::Kubelet;
use vivace_e2e::kube::service_proxy::ServiceProxy;
use vivace_e2e::kube::{Kube, condition, operator_bin};
use vivace_e2e::ledger::{Ledger, ReadResult};
use vivace_e2e::process::{Process, Scratch, vivace_bin};
use vivace_e2e::s3::{ACCESS_KEY, S3Options, S3Server, SECRET_KEY};
use vivace_e2e::spans::{Workload, flatten};

use crate::scenarios::{ScenarioContext, TENANT};

const CLUSTERS: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingclusters";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SHORT_TIMEOUT: Duration = Duration::from_secs(30);
const LONG_TIMEOUT: Duration = Duration::from_secs(300);

struct Harness {
    scratch: Scratch,
    control: ControlPlane,
    kube: Kube,
    s3: S3Server,
    operator_bin: PathBuf,
    operators: u32,
    operator: Option<Process>,
    operator_url: String,
    _kubelet: Kubelet,
}

impl Harness {
    async fn start(test: &str) -> Self {
        let (bin, operator_bin) = (vivace_bin().unwrap(), operator_bin().unwrap());
        let scratch = Scratch::new(&test.replace("::", "-")).unwrap();
        let control = ControlPlane::start(scratch.path()).await.unwrap();
        let kube = control.kube.clone();
        let kubelet = Kubelet::start(kube.clone(), scratch.dir("kubelet").unwrap(), bin)
            .await
            .unwrap();
        let s3 = S3Server::start(S3Options::default()).await.unwrap();
        Self {
            scratch,
            control,
            kube,
            s3,
            operator_bin,
            operators: 0,
            operator: None,
            operator_url: String::new(),
            _kubelet: kubelet,
        }
    }

    /// Starts a new operator process.
    async fn start_operator(&mut self) {
        self.operators += 1;
        let name = format!("operator-{}", self.operators);
        let started = self
            .control
            .start_operator(&self.operator_bin, &name, self.scratch.path())
            .await;
        let (operator, url) = started.unwrap();
        self.operator = Some(operator);
        self.operator_url = url;
    }

    async fn counter(&self, name: &str) -> u64 {
        let text = vivace_e2e::strict::get(format!("{}/metrics", self.operator_url))
            .await
            .unwrap()
            .text()
            .await
            .unwrap();
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(&format!("tracing_operator_{name} ")));
        value.unwrap().parse().unwrap()
    }

    async fn cluster(&self, name: &str) -> Value {
        self.kube
            .get(&format!("{CLUSTERS}/{name}"))
            .await
            .unwrap()
            .unwrap_or_default()
    }

    /// Waits until a cluster's condition has this status, as `kubectl wait` does.
    async fn wait(&self, name: &str, kind: &str, status: &str) {
        let waited = self
            .kube
            .until(LONG_TIMEOUT, &format!("{name} {kind}={status}"), async || {
                let found = self.cluster(name).await;
                let is_observed = found["status"]["observedGeneration"] == found["metadata"]["generation"];
                Ok(is_observed && condition(&found, kind).0 == status)
            })
            .await;
        if let Err(error) = waited {
            panic!("{error:#}: {:#}", self.cluster(name).await["status"]);
        }
    }

    async fn pod(&self, name: &str) -> Value {
        self.kube
            .get(&format!("{PODS}/{name}"))
            .await
            .unwrap()
            .unwrap_or_default()
    }

    /// A client of the first node of "main", with the token of this grant.
    async fn reader(&self, grant: &str) -> Tempo {
        let pod = self.pod("main-node-0").await;
        let url = format!("http://{}:3200", pod["status"]["podIP"].as_str().unwrap());
        let token = self.kube.issued_token(&format!("trc-main-{grant}")).await.unwrap();
        Tempo::new(&url, None).unwrap().with_token(&token)
    }

    /// The resource version of every object that the operator may have written.
    async fn versions(&self) -> Vec<(String, String)> {
        let mut versions = Vec::new();
        for kind in [
            CLUSTERS,
            "/api/v1/namespaces/default/services",
            "/api/v1/namespaces/default/configmaps",
            "/api/v1/namespaces/default/secrets",
            "/api/v1/namespaces/default/serviceaccounts",
            "/apis/apps/v1/namespaces/default/statefulsets",
            "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies",
            "/apis/policy/v1/namespaces/default/poddisruptionbudgets",
        ] {
            for item in self.kube.items(kind).await.unwrap() {
                let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
                let metadata = &item["metadata"];
                versions.push((
                    format!("{kind}/{}", text(&metadata["name"])),
                    text(&metadata["resourceVersion"]),
                ));
            }
        }
        versions
    }

    async fn close(mut self) {
        if let Some(operator) = &mut self.operator {
            operator.kill().await.unwrap();
        }
        self.control.stop().await.unwrap();
    }
}

/// Proxies in front of the nodes of "main", for spans and for queries.
async fn proxies(harness: &Harness) -> [ServiceProxy; 2] {
    let selector = "app.kubernetes.io%2Finstance%3Dmain,app.kubernetes.io%2Fcomponent%3Dstorage";
    let spans = ServiceProxy::open(harness.kube.clone(), selector, 4317).await.unwrap();
    let queries = ServiceProxy::open(harness.kube.clone(), selector, 3200).await.unwrap();
    [spans, queries]
}

fn scenario_context<'a>(
    harness: &Harness,
    proxies: &[ServiceProxy; 2],
    logs: &'a (dyn Fn() -> String + Sync),
) -> ScenarioContext<'a> {
    ScenarioContext {
        kube: harness.kube.clone(),
        urls: Some(proxies.each_ref().map(|proxy| proxy.url.clone())),
        store: json!({"bucket": harness.s3.bucket(), "endpoint": harness.s3.endpoint(), "forcePathStyle": true}),
        keys: [ACCESS_KEY, SECRET_KEY],
        has_images: false,
        logs,
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane"]
async fn multi_node_operations_survive_an_operator_kill_at_every_step() {
    let mut harness = Harness::start("operator::several").await;
    harness.control.install().await.unwrap();
    harness.start_operator().await;
    let proxies = proxies(&harness).await;
    let folder = harness.scratch.path().to_owned();
    let logs = || logs_in(&folder);
    let context = scenario_context(&harness, &proxies, &logs);
    let mut killed_at = BTreeSet::new();
    tokio::select! {
        () = context.run_pod_scenarios() => {}
        () = operator_killer::run(&mut harness, &mut killed_at) => {}
    }
    println!("the operator was killed at {killed_at:?}");
    for step in [
        "Bootstrap/Adopt",
        "Replace/Remove",
        "ScaleUp/Grow",
        "ScaleDown/Drain",
        "ScaleDown/Remove",
        "ScaleDown/RetireClaim",
        "ScaleDown/Shrink",
        "Restart/Drain",
        "Restart/Evict",
    ] {
        assert!(
            killed_at.contains(step),
            "the operator was not killed at {step}: {killed_at:?}"
        );
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane and Helm"]
async fn a_multi_node_cluster_follows_its_spec_and_load() {
    let mut harness = Harness::start("operator::life").await;
    chart::install(&harness).await;
    harness.start_operator().await;
    let proxies = proxies(&harness).await;
    let folder = harness.scratch.path().to_owned();
    let logs = || logs_in(&folder);
    scenario_context(&harness, &proxies, &logs)
        .run_settings_and_deletion_scenarios()
        .await;
    assert_eq!(blocks_of_main(&harness), [] as [String; 0], "left in the bucket");
    chart::upgrade_and_reinstall(&harness).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane"]
async fn a_query_storm_scales_the_scanners_from_zero_and_back() {
    let mut harness = Harness::start("operator::scanners").await;
    harness.control.install().await.unwrap();
    harness.start_operator().await;
    let proxies = proxies(&harness).await;
    let folder = harness.scratch.path().to_owned();
    let logs = || logs_in(&folder);
    Box::pin(scenario_context(&harness, &proxies, &logs).run_query_storm()).await;
    harness.close().await;
}

/// The other tests check an idle cluster briefly; this test leaves it idle for five minutes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane"]
async fn an_idle_cluster_is_left_alone() {
    let mut harness = Harness::start("operator::idle").await;
    harness.control.install().await.unwrap();
    harness.start_operator().await;
    let proxies = proxies(&harness).await;
    let folder = harness.scratch.path().to_owned();
    let logs = || logs_in(&folder);
    let context = scenario_context(&harness, &proxies, &logs);
    let ledger = Ledger::new(Workload::starting_now(13), [(0, TENANT.to_owned())]);
    context.deploy_three_nodes(&ledger).await;
    context.assert_no_writes_when_idle(Duration::from_secs(300)).await;
    harness.close().await;
}

/// The tails of a test's logs.
fn logs_in(folder: &Path) -> String {
    log_tails(folder, 40)
}

/// The last lines of each node's and operator's log.
fn log_tails(folder: &Path, lines_max: usize) -> String {
    let mut text = String::new();
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let name = path.display().to_string();
        if path.is_dir() && (name.ends_with("kubelet") || name.ends_with("logs")) {
            text.push_str(&log_tails(&path, lines_max));
        } else if path.is_file()
            && (name.contains("main-node") || name.contains("main-scanners") || name.contains("operator-"))
        {
            let content = std::fs::read_to_string(&path).unwrap_or_default();
            let lines: Vec<&str> = content.lines().collect();
            text.push_str(&format!(
                "== {name}\n{}\n",
                lines[lines.len().saturating_sub(lines_max)..].join("\n")
            ));
        }
    }
    text
}

fn secret() -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"},
        "stringData": {"access_key_id": ACCESS_KEY, "access_key_secret": SECRET_KEY},
    })
}

fn minimal(name: &str, s3: &S3Server) -> Value {
    json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1",
        "kind": "TracingCluster",
        "metadata": {"name": name},
        "spec": {
            "size": "demo",
            "storage": {
                "type": "S3",
                "s3": {"bucket": s3.bucket(), "endpoint": s3.endpoint(), "forcePathStyle": true},
                "credentials": {"secretRef": {"name": "s3"}},
            },
            "upgrade": {"minReadySeconds": 0},
        },
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane and Helm"]
async fn specs_are_validated_and_every_example_gets_its_pods() {
    let mut harness = Harness::start("operator::examples").await;
    harness.control.install().await.unwrap();
    misconfiguration::invalid_specs_are_refused(&harness).await;
    defaults::new_rules_spare_the_stored_spec(&harness).await;
    harness.kube.apply(&grafana::datasource_crd()).await.unwrap();
    harness.start_operator().await;
    examples::every_example_gets_its_pods(&harness).await;
    namespaced::operator_is_confined_to_its_namespace(&mut harness).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane"]
async fn a_reconciliation_is_traced_with_its_steps_and_requests() {
    let receiving = crate::fixture::fixture("operator::traces", json!({}));
    let receiver = receiving.start().await;
    let mut harness = Harness::start("operator::traced").await;
    harness.control.operator_flags = vec![format!("--self-tracing-endpoint={}", receiver.otlp_http_url())];
    harness.control.install().await.unwrap();
    harness.start_operator().await;
    harness.kube.apply(&secret()).await.unwrap();
    harness.kube.apply(&minimal("main", &harness.s3)).await.unwrap();
    let query =
        r#"{ name = "reconcile" && span.vivace.cluster = "main" } > { name = "apply" } > { name = "kubernetes" }"#;
    crate::fixture::eventually(query, 240, async || {
        crate::self_tracing::count(&receiver, query).await > 0
    })
    .await;
    harness.close().await;
}

/// Starts a control plane with the operator and a single node, "main", that has taken its first spans.
async fn single_node(test: &str) -> (Harness, Ledger) {
    let mut harness = Harness::start(test).await;
    harness.control.install().await.unwrap();
    harness.kube.apply(&grafana::datasource_crd()).await.unwrap();
    harness.start_operator().await;
    let ledger = Ledger::new(Workload::starting_now(7), [(0, TENANT.to_owned())]);
    reconcile::a_new_cluster_becomes_ready_and_serves_spans(&harness, &ledger).await;
    (harness, ledger)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane"]
async fn a_single_node_follows_its_spec_and_the_plugin() {
    let (mut harness, ledger) = single_node("operator::cluster").await;
    defaults::only_a_trusted_grafana_reads(&harness).await;
    grafana::every_provisioning_method_works(&harness).await;
    reconcile::a_settled_cluster_is_not_written_to(&harness).await;
    plugin::commands_work(&harness).await;
    reconcile::manual_changes_are_reverted(&harness).await;
    reconcile::retention_is_pushed_without_a_restart(&harness).await;
    reconcile::a_new_setting_restarts_the_node_and_loses_nothing(&mut harness, &ledger).await;
    reconcile::a_pause_stops_reconciliation(&harness).await;
    reconcile::an_annotation_also_pauses(&harness).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane"]
async fn mistakes_are_reported_and_deletions_follow_their_policy() {
    let (harness, ledger) = single_node("operator::mistakes").await;
    Box::pin(misconfiguration::mistakes_are_reported_until_fixed(&harness)).await;
    deletion::a_tenant_with_policy_delete_waits_for_its_spans_to_expire(&harness).await;
    reconcile::an_hpa_sets_the_replica_count(&harness).await;
    deletion::the_deletion_policy_decides_about_volumes(&harness, &ledger).await;
    harness.close().await;
}

/// Sends spans to the node of "main" and verifies all spans acknowledged so far.
async fn send_and_read(harness: &Harness, ledger: &Ledger, first: u64) {
    let ip = harness.pod("main-node-0").await["status"]["podIP"]
        .as_str()
        .unwrap()
        .to_owned();
    let mut otlp = Otlp::grpc(&format!("http://{ip}:4317"), None).unwrap();
    let sent = ledger.send(0, first, 50);
    let reply = otlp.export(ledger.workload().request(0, first, 50)).await;
    ledger.settle(sent, reply.outcome());
    assert_eq!(reply, Reply::Accepted);
    let tempo = harness.reader("read").await;
    for id in ledger.traces_of(TENANT) {
        let floor = ledger.floor();
        let spans = flatten(tempo.trace(id).await.unwrap().resource_spans);
        let verdict = ledger.verify(&ReadResult {
            floor,
            tenant: TENANT,
            traces: Some([id].into()),
            spans,
        });
        assert!(verdict.is_clean() && verdict.required > 0, "{verdict}");
    }
}

/// The names of the blocks of "main" in the bucket.
fn blocks_of_main(harness: &Harness) -> Vec<String> {
    let objects = harness.s3.memory().objects(harness.s3.bucket(), "default/main/");
    objects.into_iter().map(|(name, _)| name).collect()
}
