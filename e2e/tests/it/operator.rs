//! Tests of the operator against a real control plane (etcd, kube-apiserver, kube-controller-manager). Pods are node
//! processes, the bucket is an S3 server, and the operator has only the chart's RBAC permissions.
//!
//! Each test runs many scenarios in sequence on one control plane, because starting it takes longer than the scenarios.

mod access;
mod chart;
mod examples;
pub(crate) mod grafana;
mod misconfiguration;
mod namespaced;
mod operator_killer;
mod plugin;
mod receivers;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::kube::control::ControlPlane;
use vivace_e2e::kube::kubelet::Kubelet;
use vivace_e2e::kube::service_proxy::ServiceProxy;
use vivace_e2e::kube::{Kube, condition, operator_bin};
use vivace_e2e::ledger::{Ledger, ReadResult};
use vivace_e2e::process::{Process, Scratch, vivace_bin};
use vivace_e2e::s3::{ACCESS_KEY, S3Options, S3Server, SECRET_KEY};
use vivace_e2e::skip::skipped;
use vivace_e2e::spans::{Workload, flatten};
use vivace_e2e::tools::Tool;

use crate::scenarios::{ScenarioContext, TENANT, idle_duration};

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
    async fn start(test: &str) -> Option<Self> {
        let needed = [Tool::Etcd, Tool::KubeApiserver, Tool::KubeControllers].map(Tool::obtain);
        let missing = needed.into_iter().find_map(Result::err);
        let (bin, operator_bin) = match (vivace_bin(), operator_bin(), missing) {
            (Ok(bin), Ok(operator), None) => (bin, operator),
            (Err(reason), ..) | (_, Err(reason), _) | (.., Some(reason)) => {
                skipped(test, &reason);
                return None;
            }
        };
        let scratch = Scratch::new(&test.replace("::", "-")).unwrap();
        let control = ControlPlane::start(scratch.path()).await.unwrap();
        let kube = control.kube.clone();
        let kubelet = Kubelet::start(kube.clone(), scratch.dir("kubelet").unwrap(), bin)
            .await
            .unwrap();
        let s3 = S3Server::start(S3Options::default()).await.unwrap();
        Some(Self {
            scratch,
            control,
            kube,
            s3,
            operator_bin,
            operators: 0,
            operator: None,
            operator_url: String::new(),
            _kubelet: kubelet,
        })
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
async fn multi_node_operations_survive_an_operator_kill_at_every_step() {
    let Some(mut harness) = Harness::start("operator::several").await else {
        return;
    };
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
async fn a_multi_node_cluster_follows_its_spec_and_load() {
    let Some(mut harness) = Harness::start("operator::life").await else {
        return;
    };
    let has_helm = chart::try_install(&harness).await;
    if !has_helm {
        harness.control.install().await.unwrap();
    }
    harness.start_operator().await;
    let proxies = proxies(&harness).await;
    let folder = harness.scratch.path().to_owned();
    let logs = || logs_in(&folder);
    scenario_context(&harness, &proxies, &logs)
        .run_settings_and_deletion_scenarios()
        .await;
    assert_eq!(blocks_of_main(&harness), [] as [String; 0], "left in the bucket");
    if has_helm {
        chart::upgrade_and_reinstall(&harness).await;
    }
    harness.close().await;
}

/// The other tests check an idle cluster briefly; this test leaves it idle for `VIVACE_IDLE_SECONDS`.
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cluster_is_left_alone() {
    let idle = idle_duration();
    if idle.is_zero() {
        return println!("not requested: VIVACE_IDLE_SECONDS=300 leaves a cluster idle for five minutes");
    }
    let Some(mut harness) = Harness::start("operator::idle").await else {
        return;
    };
    harness.control.install().await.unwrap();
    harness.start_operator().await;
    let proxies = proxies(&harness).await;
    let folder = harness.scratch.path().to_owned();
    let logs = || logs_in(&folder);
    let context = scenario_context(&harness, &proxies, &logs);
    let ledger = Ledger::new(Workload::starting_now(13), [(0, TENANT.to_owned())]);
    context.deploy_three_nodes(&ledger).await;
    context.assert_no_writes_when_idle(idle).await;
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
        } else if path.is_file() && (name.contains("main-node") || name.contains("operator-")) {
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
async fn a_tracing_cluster_on_a_real_api_server() {
    let Some(mut harness) = Harness::start("operator::cluster").await else {
        return;
    };
    harness.control.install().await.unwrap();
    misconfiguration::invalid_specs_are_refused(&harness).await;
    harness.kube.apply(&grafana::datasource_crd()).await.unwrap();
    harness.start_operator().await;
    examples::every_example_gets_its_pods(&harness).await;

    let ledger = Ledger::new(Workload::starting_now(7), [(0, TENANT.to_owned())]);
    a_new_cluster_becomes_ready_and_serves_spans(&harness, &ledger).await;
    grafana::every_provisioning_method_works(&harness).await;
    a_settled_cluster_is_not_written_to(&harness).await;
    plugin::commands_work(&harness).await;
    manual_changes_are_reverted(&harness).await;
    retention_is_pushed_without_a_restart(&harness).await;
    a_new_setting_restarts_the_node_and_loses_nothing(&mut harness, &ledger).await;
    a_pause_stops_reconciliation(&harness).await;
    an_annotation_also_pauses(&harness).await;
    Box::pin(misconfiguration::mistakes_are_reported_until_fixed(&harness)).await;
    a_tenant_with_policy_delete_waits_for_its_spans_to_expire(&harness).await;
    an_hpa_sets_the_replica_count(&harness).await;
    the_deletion_policy_decides_about_volumes(&harness, &ledger).await;
    namespaced::operator_is_confined_to_its_namespace(&mut harness).await;
    harness.close().await;
}

async fn a_new_cluster_becomes_ready_and_serves_spans(harness: &Harness, ledger: &Ledger) {
    harness.kube.apply(&secret()).await.unwrap();
    let began = Instant::now();
    harness.kube.apply(&minimal("main", &harness.s3)).await.unwrap();
    harness.wait("main", "Ready", "True").await;
    let ready = began.elapsed();
    the_service_selects_the_pod(harness).await;
    send_and_read(harness, ledger, 0).await;
    println!(
        "from apply to Ready {ready:?}, to the first span read back {:?}",
        began.elapsed()
    );
    let status = harness.cluster("main").await["status"].clone();
    for (path, wanted) in [
        ("/phase", json!("Running")),
        ("/replicas", json!(1)),
        ("/readyReplicas", json!(1)),
        ("/bootstrapped", json!(true)),
        ("/effective/prefix", json!("default/main")),
        ("/endpoints/otlpGrpc", json!("main-ingest.default.svc:4317")),
    ] {
        assert_eq!(status.pointer(path), Some(&wanted), "{path}: {status:#}");
    }
    // kstatus expects conditions of the current generation, and none that no longer hold.
    let found = harness.cluster("main").await;
    for condition in found["status"]["conditions"].as_array().unwrap() {
        assert_eq!(
            condition["observedGeneration"], found["metadata"]["generation"],
            "{condition}"
        );
        let kind = condition["type"].as_str().unwrap();
        assert!(!["Reconciling", "Stalled", "Paused"].contains(&kind), "{condition}");
    }
    let events = harness
        .kube
        .items("/apis/events.k8s.io/v1/namespaces/default/events")
        .await
        .unwrap();
    assert!(events.iter().any(|event| event["reason"] == "Ready"), "{events:#?}");
}

/// Endpoints may not be loopback addresses, so the test resolves the Service itself: selector, then port by name.
async fn the_service_selects_the_pod(harness: &Harness) {
    let service = harness
        .kube
        .get("/api/v1/namespaces/default/services/main-ingest")
        .await
        .unwrap()
        .unwrap();
    let selector = service["spec"]["selector"].as_object().unwrap().iter();
    let selector: Vec<String> = selector
        .map(|(key, value)| format!("{key}%3D{}", value.as_str().unwrap()))
        .collect();
    let pods = harness
        .kube
        .items(&format!("{PODS}?labelSelector={}", selector.join(",")))
        .await
        .unwrap();
    assert_eq!(pods.len(), 1);
    let ports = pods[0]["spec"]["containers"][0]["ports"].as_array().unwrap();
    for port in service["spec"]["ports"].as_array().unwrap() {
        let target = ports
            .iter()
            .find(|target| target["name"] == port["targetPort"])
            .unwrap();
        assert_eq!(target["containerPort"], port["port"]);
    }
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
    let tempo = Tempo::new(&format!("http://{ip}:3200"), None).unwrap();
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

async fn a_settled_cluster_is_not_written_to(harness: &Harness) {
    // After Ready, the operator still has to see its limits on the node.
    harness.wait("main", "TenantsSynced", "True").await;
    let mut before = (harness.versions().await, harness.counter("writes_total").await);
    // Let writes that were in flight when the condition appeared finish.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let settled = (harness.versions().await, harness.counter("writes_total").await);
    if before != settled {
        before = settled;
    }
    let runs = harness.counter("reconcile_total").await;
    // Extra reconciliations must not change the result.
    for number in 0..3 {
        let patch = json!({"metadata": {"annotations": {"example.com/look": number.to_string()}}});
        harness.kube.merge(&format!("{CLUSTERS}/main"), patch).await.unwrap();
        harness
            .kube
            .until(SHORT_TIMEOUT, "another reconciliation", async || {
                Ok(harness.counter("reconcile_total").await > runs + number)
            })
            .await
            .unwrap();
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (mut after, writes) = (harness.versions().await, harness.counter("writes_total").await);
    let ours = format!("{CLUSTERS}/main");
    after.retain(|(name, _)| *name != ours);
    before.0.retain(|(name, _)| *name != ours);
    assert_eq!(before, (after, writes), "a settled cluster was written to");
}

async fn manual_changes_are_reverted(harness: &Harness) {
    let service = "/api/v1/namespaces/default/services/main-query";
    let set = "/apis/apps/v1/namespaces/default/statefulsets/main-node";
    let patch = json!([{"op": "replace", "path": "/spec/ports/0/port", "value": 9999}]).to_string();
    let (status, _) = harness
        .kube
        .call(
            reqwest::Method::PATCH,
            service,
            "application/json-patch+json",
            Some(patch),
        )
        .await
        .unwrap();
    assert!(status.is_success());
    harness
        .kube
        .until(SHORT_TIMEOUT, "the port is restored", async || {
            let found = harness.kube.get(service).await?.unwrap_or_default();
            let ports = found["spec"]["ports"].as_array().into_iter().flatten();
            let mut ports: Vec<u64> = ports.filter_map(|port| port["port"].as_u64()).collect();
            ports.sort_unstable();
            Ok(ports == [3200, 3201])
        })
        .await
        .unwrap();
    harness
        .kube
        .delete("/api/v1/namespaces/default/services/main-peers", json!({}))
        .await
        .unwrap();
    harness
        .kube
        .until(SHORT_TIMEOUT, "the Service is recreated", async || {
            Ok(harness
                .kube
                .get("/api/v1/namespaces/default/services/main-peers")
                .await?
                .is_some())
        })
        .await
        .unwrap();
    // Scaling the StatefulSet directly is refused with advice, once the API server has loaded the admission policy.
    let scale = format!("{set}/scale");
    let mut refusal = String::new();
    let refused = harness
        .kube
        .until(SHORT_TIMEOUT, "a refusal to scale the StatefulSet", async || {
            let scaled = harness.kube.merge(&scale, json!({"spec": {"replicas": 1}})).await;
            refusal = scaled.err().map(|error| error.to_string()).unwrap_or_default();
            Ok(!refusal.is_empty())
        });
    refused.await.unwrap();
    assert!(refusal.contains("kubectl scale trc"), "{refusal}");
    // A manually scaled StatefulSet is scaled back; its extra pod holds no member.
    harness.kube.merge(set, json!({"spec": {"replicas": 2}})).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the StatefulSet is back at one replica", async || {
            let set = harness.kube.get(set).await?.unwrap_or_default();
            Ok(set["spec"]["replicas"] == 1 && harness.pod("main-node-1").await.is_null())
        })
        .await
        .unwrap();
    // The claim stays, since its deletion was not requested. It is marked as retired, so that a recreated resource does
    // not mistake it for a node's.
    let claim = "/api/v1/namespaces/default/persistentvolumeclaims/data-main-node-1";
    harness
        .kube
        .until(
            SHORT_TIMEOUT,
            "the leftover claim is annotated as retired",
            async || {
                let claim = harness.kube.get(claim).await?.unwrap_or_default();
                Ok(!claim["metadata"]["annotations"]["tracing.vivace.dev/retired"].is_null())
            },
        )
        .await
        .unwrap();
    harness.wait("main", "Ready", "True").await;
}

async fn retention_is_pushed_without_a_restart(harness: &Harness) {
    let uid = harness.pod("main-node-0").await["metadata"]["uid"].clone();
    let patch = json!({"spec": {"retention": {"default": "3d"}}});
    harness.kube.merge(&format!("{CLUSTERS}/main"), patch).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the node has the new retention", async || {
            let status = harness.cluster("main").await;
            Ok(status["status"]["effective"]["retention"] == "3d" && condition(&status, "TenantsSynced").0 == "True")
        })
        .await
        .unwrap();
    let pod = harness.pod("main-node-0").await;
    let ip = pod["status"]["podIP"].as_str().unwrap().to_owned();
    let overrides = vivace_e2e::strict::get(format!("http://{ip}:3200/status/overrides/anybody"))
        .await
        .unwrap()
        .text()
        .await
        .unwrap();
    assert!(overrides.contains("retention: 3d"), "{overrides}");
    assert_eq!(pod["metadata"]["uid"], uid, "the pod was restarted");
}

async fn a_new_setting_restarts_the_node_and_loses_nothing(harness: &mut Harness, ledger: &Ledger) {
    let uid = harness.pod("main-node-0").await["metadata"]["uid"].clone();
    let patch = json!({"spec": {"observability": {"logLevel": "debug"}}});
    harness.kube.merge(&format!("{CLUSTERS}/main"), patch).await.unwrap();
    // Kill the operator once it has recorded its next step; its successor resumes there.
    harness
        .kube
        .until(LONG_TIMEOUT, "the upgrade is under way", async || {
            Ok(harness.cluster("main").await["status"]["operation"]["kind"] == "Restart")
        })
        .await
        .unwrap();
    harness.operator.as_mut().unwrap().kill().await.unwrap();
    // Delete the Lease instead of waiting for it to expire.
    let lease = "/apis/coordination.k8s.io/v1/namespaces/tracing-system/leases/vivace-operator";
    harness.kube.delete(lease, json!({})).await.unwrap();
    harness.start_operator().await;
    harness
        .kube
        .until(LONG_TIMEOUT, "the new pod serves", async || {
            let pod = harness.pod("main-node-0").await;
            Ok(!pod.is_null() && pod["metadata"]["uid"] != uid && condition(&pod, "Ready").0 == "True")
        })
        .await
        .unwrap();
    harness.wait("main", "Ready", "True").await;
    send_and_read(harness, ledger, 50).await;
}

async fn a_pause_stops_reconciliation(harness: &Harness) {
    let path = format!("{CLUSTERS}/main");
    harness
        .kube
        .merge(&path, json!({"spec": {"paused": true}}))
        .await
        .unwrap();
    harness.wait("main", "Paused", "True").await;
    let service = "/api/v1/namespaces/default/services/main-query";
    harness.kube.delete(service, json!({})).await.unwrap();
    harness
        .kube
        .merge(
            &path,
            json!({"metadata": {"annotations": {"example.com/look": "paused"}}}),
        )
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(
        harness.kube.get(service).await.unwrap().is_none(),
        "the Service was recreated during a pause"
    );
    harness
        .kube
        .merge(&path, json!({"spec": {"paused": null}}))
        .await
        .unwrap();
    harness.wait("main", "Ready", "True").await;
    assert!(harness.kube.get(service).await.unwrap().is_some());
    assert_eq!(
        condition(&harness.cluster("main").await, "Paused").0,
        "",
        "the Paused condition is listed only while it is true"
    );
}

async fn an_annotation_also_pauses(harness: &Harness) {
    let path = format!("{CLUSTERS}/main");
    let pause = |value: Value| json!({"metadata": {"annotations": {"tracing.vivace.dev/paused": value}}});
    harness.kube.merge(&path, pause(json!("true"))).await.unwrap();
    harness.wait("main", "Paused", "True").await;
    let status = harness.cluster("main").await;
    assert_eq!(status["status"]["phase"], "Paused");
    harness.kube.merge(&path, pause(Value::Null)).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the end of the pause", async || {
            let found = harness.cluster("main").await;
            Ok(condition(&found, "Paused").0.is_empty() && condition(&found, "Ready").0 == "True")
        })
        .await
        .unwrap();
}

async fn a_tenant_with_policy_delete_waits_for_its_spans_to_expire(harness: &Harness) {
    const TENANTS: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingtenants";
    let tenants = json!({"spec": {"auth": {"mode": "Header"}}});
    harness.kube.merge(&format!("{CLUSTERS}/other"), tenants).await.unwrap();
    let tenant = |name: &str, policy: &str| {
        json!({
            "apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant", "metadata": {"name": name},
            "spec": {"clusterRef": {"name": "other"}, "deletionPolicy": policy, "retention": {"default": "2d"}},
        })
    };
    harness.kube.apply(&tenant("stays", "Retain")).await.unwrap();
    harness.kube.apply(&tenant("goes", "Delete")).await.unwrap();
    let get = async |name: &str| {
        harness
            .kube
            .get(&format!("{TENANTS}/{name}"))
            .await
            .unwrap()
            .unwrap_or_default()
    };
    harness
        .kube
        .until(LONG_TIMEOUT, "tenants that are synced", async || {
            let (stays, goes) = (get("stays").await, get("goes").await);
            let has_finalizer = goes["metadata"]["finalizers"]
                .as_array()
                .is_some_and(|held| !held.is_empty());
            Ok(condition(&stays, "Ready").0 == "True" && condition(&goes, "Ready").0 == "True" && has_finalizer)
        })
        .await
        .unwrap();
    for name in ["stays", "goes"] {
        harness
            .kube
            .delete(&format!("{TENANTS}/{name}"), json!({}))
            .await
            .unwrap();
    }
    harness
        .kube
        .until(
            LONG_TIMEOUT,
            "the minimum retention for the tenant being deleted",
            async || {
                let goes = get("goes").await;
                Ok(get("stays").await.is_null() && goes["status"]["effective"]["retention"] == "1h")
            },
        )
        .await
        .unwrap();
    // Changing the policy releases the tenant at once.
    let kept = json!({"spec": {"deletionPolicy": "Retain"}});
    harness.kube.merge(&format!("{TENANTS}/goes"), kept).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the tenant is deleted", async || {
            Ok(get("goes").await.is_null())
        })
        .await
        .unwrap();
}

/// The HorizontalPodAutoscaler reads and writes /scale. Without metrics it requests its minimum, which suffices to test
/// the subresource.
async fn an_hpa_sets_the_replica_count(harness: &Harness) {
    let mut scaled = minimal("scaled", &harness.s3);
    scaled["spec"]["size"] = json!("small");
    scaled["spec"]["autoscaling"] = json!({"mode": "External", "minReplicas": 3, "maxReplicas": 9});
    harness.kube.apply(&scaled).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the initial replica count and selector", async || {
            let found = harness.cluster("scaled").await;
            Ok(found["spec"]["replicas"] == 3 && !found["status"]["selector"].is_null())
        })
        .await
        .unwrap();
    let autoscaler = json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "scaled"},
        "spec": {
            "scaleTargetRef": {"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "name": "scaled"},
            "minReplicas": 5, "maxReplicas": 9,
            "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 65}}}],
        },
    });
    harness.kube.apply(&autoscaler).await.unwrap();
    let path = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers/scaled";
    let waited = harness
        .kube
        .until(LONG_TIMEOUT, "five replicas", async || {
            let found = harness.cluster("scaled").await;
            Ok(found["spec"]["replicas"] == 5 && found["status"]["effective"]["replicas"] == 5)
        })
        .await;
    if let Err(error) = waited {
        panic!(
            "{error:#}: {:#}",
            harness.kube.get(path).await.unwrap().unwrap_or_default()["status"]
        );
    }
    let found = harness.kube.get(path).await.unwrap().unwrap();
    assert_eq!(condition(&found, "AbleToScale").0, "True", "{found:#}");
    // The operator sets the replica count only once and then leaves it alone.
    harness.kube.delete(path, json!({})).await.unwrap();
    let everything = json!({"spec": {"deletionPolicy": "DeletePVCs"}});
    harness
        .kube
        .merge(&format!("{CLUSTERS}/scaled"), everything)
        .await
        .unwrap();
    harness
        .kube
        .delete(&format!("{CLUSTERS}/scaled"), json!({}))
        .await
        .unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the scaled cluster is deleted", async || {
            Ok(harness.cluster("scaled").await.is_null())
        })
        .await
        .unwrap();
}

/// The names of the blocks of "main" in the bucket.
fn blocks_of_main(harness: &Harness) -> Vec<String> {
    let objects = harness.s3.memory().objects(harness.s3.bucket(), "default/main/");
    objects.into_iter().map(|(name, _)| name).collect()
}

async fn the_deletion_policy_decides_about_volumes(harness: &Harness, ledger: &Ledger) {
    let claim = |name: &str| format!("/api/v1/namespaces/default/persistentvolumeclaims/data-{name}-node-0");
    // With DeletePVCs, the volumes are deleted with the cluster.
    harness
        .kube
        .merge(
            &format!("{CLUSTERS}/other"),
            json!({"spec": {"deletionPolicy": "DeletePVCs"}}),
        )
        .await
        .unwrap();
    harness
        .kube
        .delete(&format!("{CLUSTERS}/other"), json!({}))
        .await
        .unwrap();
    // With the default policy, they are retained.
    harness
        .kube
        .delete(&format!("{CLUSTERS}/main"), json!({}))
        .await
        .unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "both clusters and their pods are deleted", async || {
            let pods = harness.kube.items(PODS).await?;
            let others = harness.kube.items(CLUSTERS).await?;
            let claim = harness.kube.get(&claim("other")).await?;
            // A controller lifts the protection of claims in use later; a deletion timestamp is enough here.
            let is_deleting = claim.is_none_or(|claim| !claim["metadata"]["deletionTimestamp"].is_null());
            Ok(pods.is_empty() && others.is_empty() && is_deleting)
        })
        .await
        .unwrap();
    let kept = harness.kube.get(&claim("main")).await.unwrap().unwrap();
    assert!(kept["metadata"]["deletionTimestamp"].is_null());
    // The same manifest adopts the retained volumes.
    harness.kube.apply(&minimal("main", &harness.s3)).await.unwrap();
    harness.wait("main", "Ready", "True").await;
    send_and_read(harness, ledger, 100).await;
}
