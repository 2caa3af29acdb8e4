//! The operator against a real API server: etcd, kube-apiserver and kube-controller-manager, pods that are our node's
//! processes, a bucket that is an S3 server, and the rights of the chart and no more.
//!
//! One control plane for the whole file, one story after another: starting it costs more than the stories.

mod access;
mod assassin;
mod chart;
mod examples;
pub(crate) mod grafana;
mod mistakes;
mod plugin;
mod receivers;
mod team;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::kube::control::ControlPlane;
use vivace_e2e::kube::kubelet::Kubelet;
use vivace_e2e::kube::service_proxy::ServiceProxy;
use vivace_e2e::kube::{Kube, condition, operator_bin};
use vivace_e2e::ledger::{Ledger, Reading};
use vivace_e2e::process::{Process, Scratch, vivace_bin};
use vivace_e2e::s3::{ACCESS_KEY, S3Options, S3Server, SECRET_KEY};
use vivace_e2e::skip::skipped;
use vivace_e2e::spans::{Workload, flatten};
use vivace_e2e::tools::Tool;

use crate::several::{Scene, TENANT, idle};

const CLUSTERS: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingclusters";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SHORT: Duration = Duration::from_secs(30);
const LONG: Duration = Duration::from_secs(300);

struct Stage {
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

impl Stage {
    async fn set(test: &str) -> Option<Self> {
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

    /// Starts the next operator.
    async fn operate(&mut self) {
        self.operators += 1;
        let name = format!("operator-{}", self.operators);
        let started = self
            .control
            .operate(&self.operator_bin, &name, self.scratch.path())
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

    /// Waits until a condition of a cluster is so, as `kubectl wait` does.
    async fn wait(&self, name: &str, kind: &str, status: &str) {
        let waited = self
            .kube
            .until(LONG, &format!("{name} {kind}={status}"), async || {
                let found = self.cluster(name).await;
                let is_seen = found["status"]["observedGeneration"] == found["metadata"]["generation"];
                Ok(is_seen && condition(&found, kind).0 == status)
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

    /// Versions of every object that the operator may have written.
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
async fn proxies(stage: &Stage) -> [ServiceProxy; 2] {
    let selector = "app.kubernetes.io%2Finstance%3Dmain,app.kubernetes.io%2Fcomponent%3Dstorage";
    let spans = ServiceProxy::open(stage.kube.clone(), selector, 4317).await.unwrap();
    let queries = ServiceProxy::open(stage.kube.clone(), selector, 3200).await.unwrap();
    [spans, queries]
}

fn scene<'a>(stage: &Stage, proxies: &[ServiceProxy; 2], logs: &'a (dyn Fn() -> String + Sync)) -> Scene<'a> {
    Scene {
        kube: stage.kube.clone(),
        urls: Some(proxies.each_ref().map(|proxy| proxy.url.clone())),
        store: json!({"bucket": stage.s3.bucket(), "endpoint": stage.s3.endpoint(), "forcePathStyle": true}),
        keys: [ACCESS_KEY, SECRET_KEY],
        has_images: false,
        logs,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn several_nodes_under_an_operator_that_is_killed_at_every_step() {
    let Some(mut stage) = Stage::set("operator::several").await else {
        return;
    };
    stage.control.install().await.unwrap();
    stage.operate().await;
    let proxies = proxies(&stage).await;
    let folder = stage.scratch.path().to_owned();
    let logs = || logs_in(&folder);
    let scene = scene(&stage, &proxies, &logs);
    let mut struck = BTreeSet::new();
    tokio::select! {
        () = scene.stories_of_pods() => {}
        () = assassin::goes_about(&mut stage, &mut struck) => {}
    }
    println!("the operator was killed at {struck:?}");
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
        assert!(struck.contains(step), "not at {step}: {struck:?}");
    }
    stage.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn several_nodes_follow_what_is_asked_and_sent() {
    let Some(mut stage) = Stage::set("operator::life").await else {
        return;
    };
    let has_helm = chart::is_installed(&stage).await;
    if !has_helm {
        stage.control.install().await.unwrap();
    }
    stage.operate().await;
    let proxies = proxies(&stage).await;
    let folder = stage.scratch.path().to_owned();
    let logs = || logs_in(&folder);
    scene(&stage, &proxies, &logs).stories_of_a_life().await;
    assert_eq!(blocks_of_main(&stage), [] as [String; 0], "left in the bucket");
    if has_helm {
        chart::goes_and_comes(&stage).await;
    }
    stage.close().await;
}

/// The other tests check an idle cluster briefly; this one leaves it idle for `VIVACE_IDLE_SECONDS`.
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cluster_is_left_alone() {
    let idle = idle();
    if idle.is_zero() {
        return println!("not asked for: VIVACE_IDLE_SECONDS=300 leaves it alone for five minutes");
    }
    let Some(mut stage) = Stage::set("operator::idle").await else {
        return;
    };
    stage.control.install().await.unwrap();
    stage.operate().await;
    let proxies = proxies(&stage).await;
    let folder = stage.scratch.path().to_owned();
    let logs = || logs_in(&folder);
    let scene = scene(&stage, &proxies, &logs);
    let ledger = Ledger::new(Workload::starting_now(13), [(0, TENANT.to_owned())]);
    scene.three_nodes(&ledger).await;
    scene.rests(idle).await;
    stage.close().await;
}

/// The ends of everything that processes of a test have written.
fn logs_in(folder: &Path) -> String {
    ends_in(folder, 40)
}

/// The last lines of each file that a node or an operator has written.
fn ends_in(folder: &Path, lines_max: usize) -> String {
    let mut text = String::new();
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let name = path.display().to_string();
        if path.is_dir() && (name.ends_with("kubelet") || name.ends_with("logs")) {
            text.push_str(&ends_in(&path, lines_max));
        } else if path.is_file() && (name.contains("main-node") || name.contains("operator-")) {
            let whole = std::fs::read_to_string(&path).unwrap_or_default();
            let lines: Vec<&str> = whole.lines().collect();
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
    let Some(mut stage) = Stage::set("operator::cluster").await else {
        return;
    };
    stage.control.install().await.unwrap();
    mistakes::are_refused_at_the_door(&stage).await;
    stage.kube.apply(&grafana::kind()).await.unwrap();
    stage.operate().await;
    examples::become_pods(&stage).await;

    let ledger = Ledger::new(Workload::starting_now(7), [(0, TENANT.to_owned())]);
    from_apply_to_a_span(&stage, &ledger).await;
    grafana::every_way_is_taken(&stage).await;
    a_settled_cluster_is_not_written_to(&stage).await;
    plugin::answers(&stage).await;
    what_somebody_changes_is_put_back(&stage).await;
    retention_is_pushed_without_a_restart(&stage).await;
    a_new_setting_restarts_the_node_and_loses_nothing(&mut stage, &ledger).await;
    a_pause_stops_everything(&stage).await;
    a_pause_by_annotation_is_the_same(&stage).await;
    Box::pin(mistakes::are_said_and_mended(&stage)).await;
    a_tenant_that_goes_with_its_spans_waits_for_them(&stage).await;
    an_autoscaler_of_kubernetes_sets_the_number_of_nodes(&stage).await;
    what_goes_with_the_resource(&stage, &ledger).await;
    team::has_an_operator_of_its_own(&mut stage).await;
    stage.close().await;
}

async fn from_apply_to_a_span(stage: &Stage, ledger: &Ledger) {
    stage.kube.apply(&secret()).await.unwrap();
    let began = Instant::now();
    stage.kube.apply(&minimal("main", &stage.s3)).await.unwrap();
    stage.wait("main", "Ready", "True").await;
    let ready = began.elapsed();
    the_service_leads_to_the_pod(stage).await;
    send_and_read(stage, ledger, 0).await;
    println!(
        "from apply to Ready {ready:?}, to the first span read back {:?}",
        began.elapsed()
    );
    let status = stage.cluster("main").await["status"].clone();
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
    // As kstatus reads them: of this generation, and without conditions that no longer hold.
    let found = stage.cluster("main").await;
    for condition in found["status"]["conditions"].as_array().unwrap() {
        assert_eq!(
            condition["observedGeneration"], found["metadata"]["generation"],
            "{condition}"
        );
        let kind = condition["type"].as_str().unwrap();
        assert!(!["Reconciling", "Stalled", "Paused"].contains(&kind), "{condition}");
    }
    let events = stage
        .kube
        .items("/apis/events.k8s.io/v1/namespaces/default/events")
        .await
        .unwrap();
    assert!(events.iter().any(|event| event["reason"] == "Ready"), "{events:#?}");
}

/// Endpoints may not be loopback addresses, so the test resolves the Service itself: selector, then port by name.
async fn the_service_leads_to_the_pod(stage: &Stage) {
    let service = stage
        .kube
        .get("/api/v1/namespaces/default/services/main-ingest")
        .await
        .unwrap()
        .unwrap();
    let selector = service["spec"]["selector"].as_object().unwrap().iter();
    let selector: Vec<String> = selector
        .map(|(key, value)| format!("{key}%3D{}", value.as_str().unwrap()))
        .collect();
    let pods = stage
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

/// Sends spans to the node of "main" and reads all that were ever acknowledged.
async fn send_and_read(stage: &Stage, ledger: &Ledger, first: u64) {
    let ip = stage.pod("main-node-0").await["status"]["podIP"]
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
        let verdict = ledger.verify(&Reading {
            floor,
            tenant: TENANT,
            traces: Some([id].into()),
            spans,
        });
        assert!(verdict.is_clean() && verdict.required > 0, "{verdict}");
    }
}

async fn a_settled_cluster_is_not_written_to(stage: &Stage) {
    // Ready is not the end: limits have yet to be seen on the node.
    stage.wait("main", "TenantsSynced", "True").await;
    let mut before = (stage.versions().await, stage.counter("writes_total").await);
    // Let writes that were in flight when the condition appeared finish.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let settled = (stage.versions().await, stage.counter("writes_total").await);
    if before != settled {
        before = settled;
    }
    let runs = stage.counter("reconcile_total").await;
    // Extra reconciliations must not change the result.
    for number in 0..3 {
        let patch = json!({"metadata": {"annotations": {"example.com/look": number.to_string()}}});
        stage.kube.merge(&format!("{CLUSTERS}/main"), patch).await.unwrap();
        stage
            .kube
            .until(SHORT, "another run", async || {
                Ok(stage.counter("reconcile_total").await > runs + number)
            })
            .await
            .unwrap();
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (mut after, writes) = (stage.versions().await, stage.counter("writes_total").await);
    let ours = format!("{CLUSTERS}/main");
    after.retain(|(name, _)| *name != ours);
    before.0.retain(|(name, _)| *name != ours);
    assert_eq!(before, (after, writes), "a settled cluster was written to");
}

async fn what_somebody_changes_is_put_back(stage: &Stage) {
    let service = "/api/v1/namespaces/default/services/main-query";
    let set = "/apis/apps/v1/namespaces/default/statefulsets/main-node";
    let patch = json!([{"op": "replace", "path": "/spec/ports/0/port", "value": 9999}]).to_string();
    let (status, _) = stage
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
    stage
        .kube
        .until(SHORT, "the port is put back", async || {
            let found = stage.kube.get(service).await?.unwrap_or_default();
            let ports = found["spec"]["ports"].as_array().into_iter().flatten();
            let mut ports: Vec<u64> = ports.filter_map(|port| port["port"].as_u64()).collect();
            ports.sort_unstable();
            Ok(ports == [3200, 3201])
        })
        .await
        .unwrap();
    stage
        .kube
        .delete("/api/v1/namespaces/default/services/main-peers", json!({}))
        .await
        .unwrap();
    stage
        .kube
        .until(SHORT, "the Service is made again", async || {
            Ok(stage
                .kube
                .get("/api/v1/namespaces/default/services/main-peers")
                .await?
                .is_some())
        })
        .await
        .unwrap();
    // Scaling a set directly is refused with advice, once the API server has taken up the policy.
    let scale = format!("{set}/scale");
    let mut said = String::new();
    let refused = stage.kube.until(SHORT, "a refusal to scale a set", async || {
        let scaled = stage.kube.merge(&scale, json!({"spec": {"replicas": 1}})).await;
        said = scaled.err().map(|error| error.to_string()).unwrap_or_default();
        Ok(!said.is_empty())
    });
    refused.await.unwrap();
    assert!(said.contains("kubectl scale trc"), "{said}");
    // A manually scaled StatefulSet is scaled back; its extra pod holds no member.
    stage.kube.merge(set, json!({"spec": {"replicas": 2}})).await.unwrap();
    stage
        .kube
        .until(LONG, "the set is back at one", async || {
            let set = stage.kube.get(set).await?.unwrap_or_default();
            Ok(set["spec"]["replicas"] == 1 && stage.pod("main-node-1").await.is_null())
        })
        .await
        .unwrap();
    // The claim stays, since its deletion was not requested. It is marked as retired, so that a recreated resource does
    // not mistake it for a node's.
    let claim = "/api/v1/namespaces/default/persistentvolumeclaims/data-main-node-1";
    stage
        .kube
        .until(SHORT, "a note on the claim that was left behind", async || {
            let claim = stage.kube.get(claim).await?.unwrap_or_default();
            Ok(!claim["metadata"]["annotations"]["tracing.vivace.dev/retired"].is_null())
        })
        .await
        .unwrap();
    stage.wait("main", "Ready", "True").await;
}

async fn retention_is_pushed_without_a_restart(stage: &Stage) {
    let uid = stage.pod("main-node-0").await["metadata"]["uid"].clone();
    let patch = json!({"spec": {"retention": {"default": "3d"}}});
    stage.kube.merge(&format!("{CLUSTERS}/main"), patch).await.unwrap();
    stage
        .kube
        .until(LONG, "the node has the new retention", async || {
            let status = stage.cluster("main").await;
            Ok(status["status"]["effective"]["retention"] == "3d" && condition(&status, "TenantsSynced").0 == "True")
        })
        .await
        .unwrap();
    let pod = stage.pod("main-node-0").await;
    let ip = pod["status"]["podIP"].as_str().unwrap().to_owned();
    let said = vivace_e2e::strict::get(format!("http://{ip}:3200/status/overrides/anybody"))
        .await
        .unwrap()
        .text()
        .await
        .unwrap();
    assert!(said.contains("retention: 3d"), "{said}");
    assert_eq!(pod["metadata"]["uid"], uid, "the pod was restarted");
}

async fn a_new_setting_restarts_the_node_and_loses_nothing(stage: &mut Stage, ledger: &Ledger) {
    let uid = stage.pod("main-node-0").await["metadata"]["uid"].clone();
    let patch = json!({"spec": {"observability": {"logLevel": "debug"}}});
    stage.kube.merge(&format!("{CLUSTERS}/main"), patch).await.unwrap();
    // Kill the operator once it has recorded its next step; its successor resumes there.
    stage
        .kube
        .until(LONG, "the upgrade is under way", async || {
            Ok(stage.cluster("main").await["status"]["operation"]["kind"] == "Restart")
        })
        .await
        .unwrap();
    stage.operator.as_mut().unwrap().kill().await.unwrap();
    // The lease of the dead one would have to run out first.
    let lease = "/apis/coordination.k8s.io/v1/namespaces/tracing-system/leases/vivace-operator";
    stage.kube.delete(lease, json!({})).await.unwrap();
    stage.operate().await;
    stage
        .kube
        .until(LONG, "the new pod serves", async || {
            let pod = stage.pod("main-node-0").await;
            Ok(!pod.is_null() && pod["metadata"]["uid"] != uid && condition(&pod, "Ready").0 == "True")
        })
        .await
        .unwrap();
    stage.wait("main", "Ready", "True").await;
    send_and_read(stage, ledger, 50).await;
}

async fn a_pause_stops_everything(stage: &Stage) {
    let path = format!("{CLUSTERS}/main");
    stage
        .kube
        .merge(&path, json!({"spec": {"paused": true}}))
        .await
        .unwrap();
    stage.wait("main", "Paused", "True").await;
    let service = "/api/v1/namespaces/default/services/main-query";
    stage.kube.delete(service, json!({})).await.unwrap();
    stage
        .kube
        .merge(
            &path,
            json!({"metadata": {"annotations": {"example.com/look": "paused"}}}),
        )
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(
        stage.kube.get(service).await.unwrap().is_none(),
        "it was made again under a pause"
    );
    stage
        .kube
        .merge(&path, json!({"spec": {"paused": null}}))
        .await
        .unwrap();
    stage.wait("main", "Ready", "True").await;
    assert!(stage.kube.get(service).await.unwrap().is_some());
    assert_eq!(
        condition(&stage.cluster("main").await, "Paused").0,
        "",
        "it is there only while it is true"
    );
}

async fn a_pause_by_annotation_is_the_same(stage: &Stage) {
    let path = format!("{CLUSTERS}/main");
    let pause = |value: Value| json!({"metadata": {"annotations": {"tracing.vivace.dev/paused": value}}});
    stage.kube.merge(&path, pause(json!("true"))).await.unwrap();
    stage.wait("main", "Paused", "True").await;
    let status = stage.cluster("main").await;
    assert_eq!(status["status"]["phase"], "Paused");
    stage.kube.merge(&path, pause(Value::Null)).await.unwrap();
    stage
        .kube
        .until(LONG, "the end of the pause", async || {
            let found = stage.cluster("main").await;
            Ok(condition(&found, "Paused").0.is_empty() && condition(&found, "Ready").0 == "True")
        })
        .await
        .unwrap();
}

async fn a_tenant_that_goes_with_its_spans_waits_for_them(stage: &Stage) {
    const TENANTS: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingtenants";
    let tenants = json!({"spec": {"auth": {"mode": "Header"}}});
    stage.kube.merge(&format!("{CLUSTERS}/other"), tenants).await.unwrap();
    let tenant = |name: &str, policy: &str| {
        json!({
            "apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant", "metadata": {"name": name},
            "spec": {"clusterRef": {"name": "other"}, "deletionPolicy": policy, "retention": {"default": "2d"}},
        })
    };
    stage.kube.apply(&tenant("stays", "Retain")).await.unwrap();
    stage.kube.apply(&tenant("goes", "Delete")).await.unwrap();
    let get = async |name: &str| {
        stage
            .kube
            .get(&format!("{TENANTS}/{name}"))
            .await
            .unwrap()
            .unwrap_or_default()
    };
    stage
        .kube
        .until(LONG, "tenants that are synced", async || {
            let (stays, goes) = (get("stays").await, get("goes").await);
            let is_held = goes["metadata"]["finalizers"]
                .as_array()
                .is_some_and(|held| !held.is_empty());
            Ok(condition(&stays, "Ready").0 == "True" && condition(&goes, "Ready").0 == "True" && is_held)
        })
        .await
        .unwrap();
    for name in ["stays", "goes"] {
        stage
            .kube
            .delete(&format!("{TENANTS}/{name}"), json!({}))
            .await
            .unwrap();
    }
    stage
        .kube
        .until(LONG, "the shortest retention for the one that goes", async || {
            let goes = get("goes").await;
            Ok(get("stays").await.is_null() && goes["status"]["effective"]["retention"] == "1h")
        })
        .await
        .unwrap();
    // Changing the policy releases the tenant at once.
    let kept = json!({"spec": {"deletionPolicy": "Retain"}});
    stage.kube.merge(&format!("{TENANTS}/goes"), kept).await.unwrap();
    stage
        .kube
        .until(LONG, "the tenant's end", async || Ok(get("goes").await.is_null()))
        .await
        .unwrap();
}

/// The HorizontalPodAutoscaler reads and writes /scale. Without metrics it requests its minimum, which suffices to test
/// the subresource.
async fn an_autoscaler_of_kubernetes_sets_the_number_of_nodes(stage: &Stage) {
    let mut scaled = minimal("scaled", &stage.s3);
    scaled["spec"]["size"] = json!("small");
    scaled["spec"]["autoscaling"] = json!({"mode": "External", "minReplicas": 3, "maxReplicas": 9});
    stage.kube.apply(&scaled).await.unwrap();
    stage
        .kube
        .until(LONG, "a number of replicas and a selector to begin with", async || {
            let found = stage.cluster("scaled").await;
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
    stage.kube.apply(&autoscaler).await.unwrap();
    let path = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers/scaled";
    let waited = stage
        .kube
        .until(LONG, "five replicas", async || {
            let found = stage.cluster("scaled").await;
            Ok(found["spec"]["replicas"] == 5 && found["status"]["effective"]["replicas"] == 5)
        })
        .await;
    if let Err(error) = waited {
        panic!(
            "{error:#}: {:#}",
            stage.kube.get(path).await.unwrap().unwrap_or_default()["status"]
        );
    }
    let found = stage.kube.get(path).await.unwrap().unwrap();
    assert_eq!(condition(&found, "AbleToScale").0, "True", "{found:#}");
    // The operator has seeded the number once and leaves it alone.
    stage.kube.delete(path, json!({})).await.unwrap();
    let everything = json!({"spec": {"deletionPolicy": "DeletePVCs"}});
    stage
        .kube
        .merge(&format!("{CLUSTERS}/scaled"), everything)
        .await
        .unwrap();
    stage
        .kube
        .delete(&format!("{CLUSTERS}/scaled"), json!({}))
        .await
        .unwrap();
    stage
        .kube
        .until(LONG, "the end of the scaled one", async || {
            Ok(stage.cluster("scaled").await.is_null())
        })
        .await
        .unwrap();
}

/// The names of the blocks of "main" in the bucket.
fn blocks_of_main(stage: &Stage) -> Vec<String> {
    let objects = stage.s3.memory().objects(stage.s3.bucket(), "default/main/");
    objects.into_iter().map(|(name, _)| name).collect()
}

async fn what_goes_with_the_resource(stage: &Stage, ledger: &Ledger) {
    let claim = |name: &str| format!("/api/v1/namespaces/default/persistentvolumeclaims/data-{name}-node-0");
    // Volumes go with this one.
    stage
        .kube
        .merge(
            &format!("{CLUSTERS}/other"),
            json!({"spec": {"deletionPolicy": "DeletePVCs"}}),
        )
        .await
        .unwrap();
    stage
        .kube
        .delete(&format!("{CLUSTERS}/other"), json!({}))
        .await
        .unwrap();
    // And stay with this one.
    stage.kube.delete(&format!("{CLUSTERS}/main"), json!({})).await.unwrap();
    stage
        .kube
        .until(LONG, "both are gone with their pods", async || {
            let pods = stage.kube.items(PODS).await?;
            let others = stage.kube.items(CLUSTERS).await?;
            let claim = stage.kube.get(&claim("other")).await?;
            // The protection of claims in use is lifted by a controller; that it is asked to go is enough.
            let is_going = claim.is_none_or(|claim| !claim["metadata"]["deletionTimestamp"].is_null());
            Ok(pods.is_empty() && others.is_empty() && is_going)
        })
        .await
        .unwrap();
    let kept = stage.kube.get(&claim("main")).await.unwrap().unwrap();
    assert!(kept["metadata"]["deletionTimestamp"].is_null());
    // The same manifest adopts the retained volumes.
    stage.kube.apply(&minimal("main", &stage.s3)).await.unwrap();
    stage.wait("main", "Ready", "True").await;
    send_and_read(stage, ledger, 100).await;
}
