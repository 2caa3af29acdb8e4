//! A cluster that asks for tokens: its tenants' Secrets are all that clients need, and nothing else shows their
//! contents.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message as _;
use reqwest::StatusCode;
use serde_json::{Value, json};
use vivace_e2e::kube::{charts, condition, documents, secret_text};
use vivace_e2e::spans::Workload;
use vivace_e2e::strict;

use super::{CLUSTERS, LONG, Stage, ends_in, minimal, receivers, secret};

const TENANT: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingtenants/shop";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
/// Where clients of "main" send spans.
const INGEST: &str = "main-ingest.default.svc";

impl Stage {
    /// A Secret's value for a key, once it is there and `is_wanted`.
    async fn told(&self, name: &str, key: &str, is_wanted: impl Fn(&str) -> bool) -> String {
        let mut told = String::new();
        let what = format!("{key} in Secret {name}");
        let waited = self.kube.until(LONG, &what, async || {
            let secret = self.kube.get(&format!("{SECRETS}/{name}")).await?.unwrap_or_default();
            told = secret_text(&secret, key).unwrap_or_default();
            Ok(!told.is_empty() && is_wanted(&told))
        });
        let waited = waited.await;
        if let Err(error) = waited {
            panic!("{error:#}: {:#}", self.cluster("main").await["status"]["conditions"]);
        }
        told
    }
}

/// Sends spans as an SDK does that has `OTEL_EXPORTER_OTLP_HEADERS`.
async fn send(ip: &str, request: &ExportTraceServiceRequest, headers: &str) -> StatusCode {
    export(&reqwest::Client::new(), &format!("http://{ip}:4318"), request, headers).await
}

async fn export(client: &reqwest::Client, url: &str, request: &ExportTraceServiceRequest, headers: &str) -> StatusCode {
    let mut post = client
        .post(format!("{url}/v1/traces"))
        .header("content-type", "application/x-protobuf")
        .body(request.encode_to_vec());
    for (name, value) in headers.split(',').filter_map(|header| header.split_once('=')) {
        post = post.header(name, value);
    }
    strict::send(post).await.unwrap().status()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_protected_cluster_takes_spans_by_the_secret_of_their_tenant() {
    let Some(mut stage) = Stage::set("operator::access").await else {
        return;
    };
    stage.control.install().await.unwrap();
    stage.operate().await;
    stage.kube.apply(&secret()).await.unwrap();
    let mut cluster = minimal("main", &stage.s3);
    let gateway = json!({"name": "gateway", "tenants": ["*"], "roles": ["Write"]});
    cluster["spec"]["auth"] = json!({
        "mode": "Header", "access": {"mode": "Required", "grants": [gateway]}, "tenancy": {"namespaceSelector": {}},
    });
    cluster["spec"]["clientTls"] = json!({"mode": "SelfSigned"});
    cluster["spec"]["grafana"] = json!({"sidecar": {"enabled": "Always"}});
    stage.kube.apply(&cluster).await.unwrap();
    let tenant = json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant", "metadata": {"name": "shop"},
        "spec": {"clusterRef": {"name": "main"}},
    });
    stage.kube.apply(&tenant).await.unwrap();

    let headers = stage
        .told("trt-shop-write", "OTEL_EXPORTER_OTLP_HEADERS", |_| true)
        .await;
    let [write, read] = ["trt-shop-write", "trt-shop-read"].map(|name| stage.told(name, "token", |_| true));
    let (write, read) = (write.await, read.await);
    stage.wait("main", "AccessProtected", "True").await;
    stage.wait("main", "Ready", "True").await;
    let is_ready = stage.kube.until(LONG, "a tenant with tokens", async || {
        let tenant = stage.kube.get(TENANT).await?.unwrap_or_default();
        Ok(condition(&tenant, "TokensReady").0 == "True" && condition(&tenant, "Ready").0 == "True")
    });
    is_ready.await.unwrap();

    let pod = stage.pod("main-node-0").await;
    let ip = pod["status"]["podIP"].as_str().unwrap();
    let workload = Workload::starting_now(3);
    let request = workload.request(0, 0, 20);
    let trace = first_trace(&request);
    assert_eq!(send(ip, &request, "").await, StatusCode::UNAUTHORIZED);
    assert_eq!(
        send(ip, &request, &format!("Authorization=Bearer%20{read}")).await,
        StatusCode::FORBIDDEN
    );
    assert_eq!(send(ip, &request, &headers).await, StatusCode::OK);
    let get = async |token: &str| {
        let get = reqwest::Client::new().get(format!("http://{ip}:3200/api/v2/traces/{trace}"));
        strict::send(get.bearer_auth(token)).await.unwrap()
    };
    let answer = get(&read).await;
    assert_eq!(answer.status(), StatusCode::OK);
    assert!(answer.text().await.unwrap().contains("\"spans\""));
    assert_eq!(get(&write).await.status(), StatusCode::FORBIDDEN);

    clients_speak_tls(&stage, ip, &request, &headers, &trace).await;
    let of_pods = pods_show_the_tokens_of_their_accounts(&stage, ip, &workload, &read).await;

    // A new token replaces the one in the Secret, and pods go on with the one that they have.
    let renew = json!({"metadata": {"annotations": {"tracing.vivace.dev/renew-token": "1"}}});
    stage.kube.merge(TENANT, renew).await.unwrap();
    let renewed = stage.told("trt-shop-write", "token", |token| token != write).await;
    assert_eq!(send(ip, &request, &headers).await, StatusCode::OK);
    assert_eq!(
        send(ip, &request, &format!("Authorization=Bearer%20{renewed}")).await,
        StatusCode::OK
    );
    let revoke = json!({"metadata": {"annotations": {"tracing.vivace.dev/revoke-token": "1"}}});
    stage.kube.merge(TENANT, revoke).await.unwrap();
    let is_over = stage.kube.until(LONG, "the end of the former token", async || {
        Ok(send(ip, &request, &headers).await == StatusCode::UNAUTHORIZED)
    });
    is_over.await.unwrap();
    assert_eq!(
        stage.pod("main-node-0").await["metadata"]["uid"],
        pod["metadata"]["uid"]
    );

    let next = AtomicU64::new(20);
    receivers::of_a_tenant_are_called_where_the_cluster_allows_it(&stage, TENANT, async || {
        let request = workload.request(0, next.fetch_add(20, Ordering::Relaxed), 20);
        send(ip, &request, &format!("Authorization=Bearer%20{renewed}")).await;
    })
    .await;
    let gateway = spans_go_to_another_namespace_by_adoption(&stage, ip, &request).await;
    plain_text_can_be_refused(&stage, ip, &request).await;
    nobody_tells(&stage, &[vec![write, read, renewed, gateway], of_pods].concat()).await;
    a_platform_can_insist(&stage).await;
    stage.close().await;
}

/// Creating a TracingTenant in a namespace yields no tokens for a tenant that had spans before. Gives the gateway's
/// token.
async fn spans_go_to_another_namespace_by_adoption(
    stage: &Stage,
    ip: &str,
    request: &ExportTraceServiceRequest,
) -> String {
    let gateway = stage.told("trc-main-gateway", "token", |_| true).await;
    let headers = format!("Authorization=Bearer%20{gateway},X-Scope-OrgID=bank");
    assert_eq!(send(ip, request, &headers).await, StatusCode::OK);
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "claims"}});
    stage.kube.apply(&namespace).await.unwrap();
    let tenant = json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant",
        "metadata": {"name": "bank", "namespace": "claims"},
        "spec": {"clusterRef": {"name": "main", "namespace": "default"}},
    });
    stage.kube.apply(&tenant).await.unwrap();
    let path = "/apis/tracing.vivace.dev/v1alpha1/namespaces/claims/tracingtenants/bank";
    let becomes = async |reason: &str| {
        let waited = stage.kube.until(LONG, reason, async || {
            let tenant = stage.kube.get(path).await?.unwrap_or_default();
            Ok(condition(&tenant, "Accepted").1 == reason)
        });
        waited.await.unwrap();
        stage.kube.get(path).await.unwrap().unwrap()
    };
    becomes("Claimed").await;
    let secrets = stage.kube.items("/api/v1/namespaces/claims/secrets").await.unwrap();
    assert_eq!(secrets.len(), 0);
    let adopt = json!({"spec": {"auth": {"tenancy": {"adopt": ["claims/bank"]}}}});
    stage.kube.merge(&format!("{CLUSTERS}/main"), adopt).await.unwrap();
    let adopted = becomes("Accepted").await;
    assert!(adopted["status"]["acceptedAt"].is_string(), "{adopted:#}");
    gateway
}

/// The first trace of a request, as queries name it.
fn first_trace(request: &ExportTraceServiceRequest) -> String {
    let id = &request.resource_spans[0].scope_spans[0].spans[0].trace_id;
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Pods need no Secret where their tenant names their ServiceAccount: they present tokens that Kubernetes signs for
/// them. Gives these tokens.
async fn pods_show_the_tokens_of_their_accounts(
    stage: &Stage,
    ip: &str,
    workload: &Workload,
    read: &str,
) -> Vec<String> {
    for name in ["app", "other"] {
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}});
        stage.kube.apply(&account).await.unwrap();
    }
    let ours = ["tracing.vivace.dev/default/main"];
    let app = stage.kube.token_for("default", "app", &ours).await.unwrap();
    let other = stage.kube.token_for("default", "other", &ours).await.unwrap();
    // A pod's default token is valid for the API server only.
    let usual = stage.kube.token("default", "app").await.unwrap();
    let request = workload.request(1, 0, 20);
    let sent = async |token: &str| send(ip, &request, &format!("Authorization=Bearer%20{token}")).await;
    assert_eq!(sent(&app).await, StatusCode::UNAUTHORIZED);

    let named = |accounts: Value| json!({"spec": {"access": {"serviceAccounts": accounts}}});
    stage.kube.merge(TENANT, named(json!(["app"]))).await.unwrap();
    let is_let_in = stage.kube.until(LONG, "an account that is let in", async || {
        Ok(sent(&app).await == StatusCode::OK)
    });
    if let Err(error) = is_let_in.await {
        panic!(
            "{error:#}: {:#}",
            stage.kube.get(TENANT).await.unwrap().unwrap()["status"]
        );
    }
    let url = format!("http://{ip}:3200/api/v2/traces/{}", first_trace(&request));
    let answer = strict::send(reqwest::Client::new().get(url).bearer_auth(read))
        .await
        .unwrap();
    assert_eq!(answer.status(), StatusCode::OK);
    assert!(
        answer.text().await.unwrap().contains("\"spans\""),
        "they are the tenant's"
    );
    assert_eq!(sent(&other).await, StatusCode::UNAUTHORIZED);
    assert_eq!(sent(&usual).await, StatusCode::UNAUTHORIZED);
    // Every node has the policy that the operator has written.
    stage.wait("main", "AccessProtected", "True").await;

    stage.kube.merge(TENANT, named(Value::Null)).await.unwrap();
    let is_over = stage.kube.until(LONG, "the end of what the account may do", async || {
        Ok(sent(&app).await == StatusCode::UNAUTHORIZED)
    });
    is_over.await.unwrap();
    vec![app, other, usual]
}

/// Over https, clients need only their Secret, and Grafana only its sidecar's file.
async fn clients_speak_tls(stage: &Stage, ip: &str, request: &ExportTraceServiceRequest, headers: &str, trace: &str) {
    stage.wait("main", "ClientTlsReady", "True").await;
    let ca = stage.told("trt-shop-write", "ca.crt", |_| true).await;
    let client = believing(&ca, INGEST, ip);
    let sent = export(&client, &format!("https://{INGEST}:4318"), request, headers).await;
    assert_eq!(sent, StatusCode::OK);

    let is_encrypted = |file: &str| file.contains("https://");
    let file = stage.told("default-main-datasources", "default-main.yaml", is_encrypted);
    let file: Value = serde_saphyr::from_str(&file.await).unwrap();
    let source = &file["datasources"][0];
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let secrets = &source["secureJsonData"];
    let get = believing(&text(&secrets["tlsCACert"]), "main-query.default.svc", ip)
        .get(format!("{}/api/v2/traces/{trace}", text(&source["url"])))
        .header(
            text(&source["jsonData"]["httpHeaderName1"]),
            text(&secrets["httpHeaderValue1"]),
        )
        .basic_auth(text(&source["basicAuthUser"]), secrets["basicAuthPassword"].as_str());
    let answer = strict::send(get).await.unwrap();
    assert_eq!(answer.status(), StatusCode::OK);
    assert!(answer.text().await.unwrap().contains("\"spans\""));
}

/// A client that trusts only this CA, and reaches a pod by the name of its Service.
fn believing(ca: &str, host: &str, ip: &str) -> reqwest::Client {
    let ca = reqwest::Certificate::from_pem_bundle(ca.as_bytes()).unwrap();
    let address = SocketAddr::new(ip.parse().unwrap(), 0);
    let builder = reqwest::Client::builder().tls_certs_only(ca).resolve(host, address);
    builder.build().unwrap()
}

/// Probes and the operator speak TLS from then on, and the tenant's Secret tells its clients to.
async fn plain_text_can_be_refused(stage: &Stage, ip: &str, request: &ExportTraceServiceRequest) {
    let uid = stage.pod("main-node-0").await["metadata"]["uid"].clone();
    let began = Instant::now();
    let refuse = json!({"spec": {"clientTls": {"plaintext": "Refuse"}}});
    stage.kube.merge(&format!("{CLUSTERS}/main"), refuse).await.unwrap();
    let is_ready = stage.kube.until(LONG, "a new pod that is ready", async || {
        let pod = stage.pod("main-node-0").await;
        Ok(!pod.is_null() && pod["metadata"]["uid"] != uid && condition(&pod, "Ready").0 == "True")
    });
    is_ready.await.unwrap();
    stage.wait("main", "Ready", "True").await;
    println!("from refusing plain text to Ready {:?}", began.elapsed());

    let refused = strict::get(format!("http://{ip}:3200/ready")).await.unwrap();
    assert_eq!(refused.status(), StatusCode::BAD_REQUEST);
    assert_eq!(refused.text().await.unwrap(), "this port speaks TLS: use https");

    let told = |key| stage.told("trt-shop-write", key, |_| true);
    let is_encrypted = |url: &str| url.starts_with("https://");
    let url = stage.told("trt-shop-write", "OTEL_EXPORTER_OTLP_ENDPOINT", is_encrypted);
    let (url, headers, ca) = (
        url.await,
        told("OTEL_EXPORTER_OTLP_HEADERS").await,
        told("ca.crt").await,
    );
    let sent = export(&believing(&ca, INGEST, ip), &url, request, &headers).await;
    assert_eq!(sent, StatusCode::OK);
}

/// The policy of the examples: open clusters are refused, but existing ones can be deleted.
async fn a_platform_can_insist(stage: &Stage) {
    let open = minimal("open", &stage.s3);
    stage.kube.apply(&open).await.unwrap();
    let policy = std::fs::read_to_string(charts().join("examples/require-access.yaml")).unwrap();
    for object in documents(&policy).unwrap() {
        stage.kube.apply(&object).await.unwrap();
    }
    let mut said = String::new();
    let refused = stage.kube.until(LONG, "a refusal of an open cluster", async || {
        let applied = stage.kube.dry_run(&minimal("another", &stage.s3)).await;
        said = applied.err().map(|error| error.to_string()).unwrap_or_default();
        Ok(!said.is_empty())
    });
    refused.await.unwrap();
    assert!(said.contains("spec.auth.access.mode: Required"), "{said}");
    let mut protected = minimal("another", &stage.s3);
    protected["spec"]["auth"] = json!({"access": {"mode": "Required"}});
    stage.kube.dry_run(&protected).await.unwrap();
    stage.kube.delete(&format!("{CLUSTERS}/open"), json!({})).await.unwrap();
    let gone = stage.kube.until(LONG, "the end of the open one", async || {
        Ok(stage.cluster("open").await.is_null())
    });
    gone.await.unwrap();
}

/// Searches for leaked tokens wherever users without access to Secrets can read.
async fn nobody_tells(stage: &Stage, tokens: &[String]) {
    let mut said = ends_in(stage.scratch.path(), usize::MAX);
    for list in [
        "/apis/events.k8s.io/v1/events",
        "/api/v1/configmaps",
        "/api/v1/pods",
        "/apis/tracing.vivace.dev/v1alpha1/tracingclusters",
        "/apis/tracing.vivace.dev/v1alpha1/tracingtenants",
    ] {
        said.push_str(&Value::from(stage.kube.items(list).await.unwrap()).to_string());
    }
    let metrics = strict::get(format!("{}/metrics", stage.operator_url)).await.unwrap();
    said.push_str(&metrics.text().await.unwrap());
    for token in tokens {
        assert!(!said.contains(token.as_str()), "a token is told");
    }
}
