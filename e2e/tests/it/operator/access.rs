//! Tests of a cluster with access control: clients need only their tenant's Secret, and tokens appear nowhere else.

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

use super::{CLUSTERS, Harness, LONG_TIMEOUT, log_tails, minimal, receivers, secret};

const TENANT: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingtenants/shop";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
/// The host name of the ingest Service of "main".
const INGEST: &str = "main-ingest.default.svc";

impl Harness {
    /// Waits until a Secret has a value for `key` that `is_wanted` accepts, and returns it.
    async fn secret_value(&self, name: &str, key: &str, is_wanted: impl Fn(&str) -> bool) -> String {
        let mut value = String::new();
        let what = format!("{key} in Secret {name}");
        let waited = self.kube.until(LONG_TIMEOUT, &what, async || {
            let secret = self.kube.get(&format!("{SECRETS}/{name}")).await?.unwrap_or_default();
            value = secret_text(&secret, key).unwrap_or_default();
            Ok(!value.is_empty() && is_wanted(&value))
        });
        let waited = waited.await;
        if let Err(error) = waited {
            panic!("{error:#}: {:#}", self.cluster("main").await["status"]["conditions"]);
        }
        value
    }
}

/// Sends spans as an SDK would with `OTEL_EXPORTER_OTLP_HEADERS` set to `headers`.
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
#[ignore = "needs Kubernetes' control plane"]
async fn a_protected_cluster_accepts_the_tokens_of_its_tenants() {
    let mut harness = Harness::start("operator::access").await;
    harness.control.install().await.unwrap();
    harness.start_operator().await;
    harness.kube.apply(&secret()).await.unwrap();
    let mut cluster = minimal("main", &harness.s3);
    let gateway = json!({"name": "gateway", "tenants": ["*"], "roles": ["Write"]});
    cluster["spec"]["auth"] = json!({
        "mode": "Header", "access": {"mode": "Required", "grants": [gateway]}, "tenancy": {"namespaceSelector": {}},
    });
    cluster["spec"]["grafana"] = json!({"sidecar": {"enabled": "Always"}});
    harness.kube.apply(&cluster).await.unwrap();
    let tenant = json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant", "metadata": {"name": "shop"},
        "spec": {"clusterRef": {"name": "main"}},
    });
    harness.kube.apply(&tenant).await.unwrap();

    let headers = harness
        .secret_value("trt-shop-write", "OTEL_EXPORTER_OTLP_HEADERS", |_| true)
        .await;
    let [write, read] = ["trt-shop-write", "trt-shop-read"].map(|name| harness.secret_value(name, "token", |_| true));
    let (write, read) = (write.await, read.await);
    harness.wait("main", "AccessProtected", "True").await;
    harness.wait("main", "Ready", "True").await;
    let is_ready = harness.kube.until(LONG_TIMEOUT, "a tenant with tokens", async || {
        let tenant = harness.kube.get(TENANT).await?.unwrap_or_default();
        Ok(condition(&tenant, "TokensReady").0 == "True" && condition(&tenant, "Ready").0 == "True")
    });
    is_ready.await.unwrap();

    let pod = harness.pod("main-node-0").await;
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
    let response = get(&read).await;
    assert_eq!(response.status(), StatusCode::OK);
    assert!(response.text().await.unwrap().contains("\"spans\""));
    assert_eq!(get(&write).await.status(), StatusCode::FORBIDDEN);

    clients_connect_with_tls(&harness, ip, &request, &headers, &trace).await;
    let pod_tokens = service_account_tokens_are_accepted(&harness, ip, &workload, &read).await;

    // Renewal replaces the token in the Secret; the previous token stays valid for running pods.
    let renew = json!({"metadata": {"annotations": {"tracing.vivace.dev/renew-token": "1"}}});
    harness.kube.merge(TENANT, renew).await.unwrap();
    let renewed = harness
        .secret_value("trt-shop-write", "token", |token| token != write)
        .await;
    assert_eq!(send(ip, &request, &headers).await, StatusCode::OK);
    assert_eq!(
        send(ip, &request, &format!("Authorization=Bearer%20{renewed}")).await,
        StatusCode::OK
    );
    let revoke = json!({"metadata": {"annotations": {"tracing.vivace.dev/revoke-token": "1"}}});
    harness.kube.merge(TENANT, revoke).await.unwrap();
    let is_rejected = harness
        .kube
        .until(LONG_TIMEOUT, "the previous token is rejected", async || {
            Ok(send(ip, &request, &headers).await == StatusCode::UNAUTHORIZED)
        });
    is_rejected.await.unwrap();
    assert_eq!(
        harness.pod("main-node-0").await["metadata"]["uid"],
        pod["metadata"]["uid"]
    );

    let next = AtomicU64::new(20);
    receivers::only_allowed_receivers_are_called(&harness, TENANT, async || {
        let request = workload.request(0, next.fetch_add(20, Ordering::Relaxed), 20);
        send(ip, &request, &format!("Authorization=Bearer%20{renewed}")).await;
    })
    .await;
    let gateway = an_existing_tenant_needs_adoption(&harness, ip, &request).await;
    plaintext_can_be_refused(&harness, ip, &request).await;
    assert_no_token_leaked(&harness, &[vec![write, read, renewed, gateway], pod_tokens].concat()).await;
    an_admission_policy_can_require_access_control(&harness).await;
    harness.close().await;
}

/// Creating a TracingTenant in a namespace yields no tokens for a tenant that already has spans, until the cluster
/// allows the adoption. Returns the gateway's token.
async fn an_existing_tenant_needs_adoption(harness: &Harness, ip: &str, request: &ExportTraceServiceRequest) -> String {
    let gateway = harness.secret_value("trc-main-gateway", "token", |_| true).await;
    let headers = format!("Authorization=Bearer%20{gateway},X-Scope-OrgID=bank");
    assert_eq!(send(ip, request, &headers).await, StatusCode::OK);
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "claims"}});
    harness.kube.apply(&namespace).await.unwrap();
    let tenant = json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant",
        "metadata": {"name": "bank", "namespace": "claims"},
        "spec": {"clusterRef": {"name": "main", "namespace": "default"}},
    });
    harness.kube.apply(&tenant).await.unwrap();
    let path = "/apis/tracing.vivace.dev/v1alpha1/namespaces/claims/tracingtenants/bank";
    let becomes = async |reason: &str| {
        let waited = harness.kube.until(LONG_TIMEOUT, reason, async || {
            let tenant = harness.kube.get(path).await?.unwrap_or_default();
            Ok(condition(&tenant, "Accepted").1 == reason)
        });
        waited.await.unwrap();
        harness.kube.get(path).await.unwrap().unwrap()
    };
    becomes("Claimed").await;
    let secrets = harness.kube.items("/api/v1/namespaces/claims/secrets").await.unwrap();
    assert_eq!(secrets.len(), 0);
    let adopt = json!({"spec": {"auth": {"tenancy": {"adopt": ["claims/bank"]}}}});
    harness.kube.merge(&format!("{CLUSTERS}/main"), adopt).await.unwrap();
    let adopted = becomes("Accepted").await;
    assert!(adopted["status"]["acceptedAt"].is_string(), "{adopted:#}");
    gateway
}

/// The hex id of a request's first trace.
fn first_trace(request: &ExportTraceServiceRequest) -> String {
    let id = &request.resource_spans[0].scope_spans[0].spans[0].trace_id;
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Pods need no Secret if their tenant names their ServiceAccount: they present projected tokens that Kubernetes signs.
/// Returns the tokens used.
async fn service_account_tokens_are_accepted(
    harness: &Harness,
    ip: &str,
    workload: &Workload,
    read: &str,
) -> Vec<String> {
    for name in ["app", "other"] {
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}});
        harness.kube.apply(&account).await.unwrap();
    }
    let ours = ["tracing.vivace.dev/default/main"];
    let app = harness.kube.token_for("default", "app", &ours).await.unwrap();
    let other = harness.kube.token_for("default", "other", &ours).await.unwrap();
    // A pod's default token is valid for the API server only.
    let default_token = harness.kube.token("default", "app").await.unwrap();
    let request = workload.request(1, 0, 20);
    let sent = async |token: &str| send(ip, &request, &format!("Authorization=Bearer%20{token}")).await;
    assert_eq!(sent(&app).await, StatusCode::UNAUTHORIZED);

    let named = |accounts: Value| json!({"spec": {"access": {"serviceAccounts": accounts}}});
    harness.kube.merge(TENANT, named(json!(["app"]))).await.unwrap();
    let is_accepted = harness
        .kube
        .until(LONG_TIMEOUT, "the ServiceAccount is accepted", async || {
            Ok(sent(&app).await == StatusCode::OK)
        });
    if let Err(error) = is_accepted.await {
        panic!(
            "{error:#}: {:#}",
            harness.kube.get(TENANT).await.unwrap().unwrap()["status"]
        );
    }
    let url = format!("http://{ip}:3200/api/v2/traces/{}", first_trace(&request));
    let response = strict::send(reqwest::Client::new().get(url).bearer_auth(read))
        .await
        .unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    assert!(
        response.text().await.unwrap().contains("\"spans\""),
        "the spans belong to the tenant"
    );
    assert_eq!(sent(&other).await, StatusCode::UNAUTHORIZED);
    assert_eq!(sent(&default_token).await, StatusCode::UNAUTHORIZED);
    // Every node has the policy that the operator has written.
    harness.wait("main", "AccessProtected", "True").await;

    harness.kube.merge(TENANT, named(Value::Null)).await.unwrap();
    let is_rejected = harness
        .kube
        .until(LONG_TIMEOUT, "the ServiceAccount is rejected", async || {
            Ok(sent(&app).await == StatusCode::UNAUTHORIZED)
        });
    is_rejected.await.unwrap();
    vec![app, other, default_token]
}

/// Over https, clients need only their Secret, and Grafana only its sidecar's file.
async fn clients_connect_with_tls(
    harness: &Harness,
    ip: &str,
    request: &ExportTraceServiceRequest,
    headers: &str,
    trace: &str,
) {
    harness.wait("main", "ClientTlsReady", "True").await;
    let ca = harness.secret_value("trt-shop-write", "ca.crt", |_| true).await;
    let client = client_trusting(&ca, INGEST, ip);
    let sent = export(&client, &format!("https://{INGEST}:4318"), request, headers).await;
    assert_eq!(sent, StatusCode::OK);

    let is_encrypted = |file: &str| file.contains("https://");
    let file = harness.secret_value("default-main-datasources", "default-main.yaml", is_encrypted);
    let file: Value = serde_saphyr::from_str(&file.await).unwrap();
    let response = get_as_grafana(&file["datasources"][0], ip, &format!("/api/v2/traces/{trace}")).await;
    assert_eq!(response.status(), StatusCode::OK);
    assert!(response.text().await.unwrap().contains("\"spans\""));
}

/// Sends a request to a pod with nothing but the URL, CA, header and password of a provisioned data source.
pub(super) async fn get_as_grafana(source: &Value, ip: &str, path: &str) -> reqwest::Response {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let secrets = &source["secureJsonData"];
    let mut get = client_trusting(&text(&secrets["tlsCACert"]), "main-query.default.svc", ip)
        .get(format!("{}{path}", text(&source["url"])))
        .basic_auth(text(&source["basicAuthUser"]), secrets["basicAuthPassword"].as_str());
    if let Some(header) = source["jsonData"]["httpHeaderName1"].as_str() {
        get = get.header(header, text(&secrets["httpHeaderValue1"]));
    }
    strict::send(get).await.unwrap()
}

/// A client that trusts only this CA, and reaches a pod by the name of its Service.
fn client_trusting(ca: &str, host: &str, ip: &str) -> reqwest::Client {
    let ca = reqwest::Certificate::from_pem_bundle(ca.as_bytes()).unwrap();
    let address = SocketAddr::new(ip.parse().unwrap(), 0);
    let builder = reqwest::Client::builder().tls_certs_only(ca).resolve(host, address);
    builder.build().unwrap()
}

/// With plaintext refused, probes and the operator use TLS, and the tenant's Secret has an https endpoint.
async fn plaintext_can_be_refused(harness: &Harness, ip: &str, request: &ExportTraceServiceRequest) {
    let uid = harness.pod("main-node-0").await["metadata"]["uid"].clone();
    let began = Instant::now();
    let refuse = json!({"spec": {"clientTls": {"plaintext": "Refuse"}}});
    harness.kube.merge(&format!("{CLUSTERS}/main"), refuse).await.unwrap();
    let is_ready = harness.kube.until(LONG_TIMEOUT, "a new pod that is ready", async || {
        let pod = harness.pod("main-node-0").await;
        Ok(!pod.is_null() && pod["metadata"]["uid"] != uid && condition(&pod, "Ready").0 == "True")
    });
    is_ready.await.unwrap();
    harness.wait("main", "Ready", "True").await;
    println!("from refusing plain text to Ready {:?}", began.elapsed());

    let refused = strict::get(format!("http://{ip}:3200/ready")).await.unwrap();
    assert_eq!(refused.status(), StatusCode::BAD_REQUEST);
    assert_eq!(refused.text().await.unwrap(), "this port speaks TLS: use https");

    let secret_value = |key| harness.secret_value("trt-shop-write", key, |_| true);
    let is_encrypted = |url: &str| url.starts_with("https://");
    let url = harness.secret_value("trt-shop-write", "OTEL_EXPORTER_OTLP_ENDPOINT", is_encrypted);
    let (url, headers, ca) = (
        url.await,
        secret_value("OTEL_EXPORTER_OTLP_HEADERS").await,
        secret_value("ca.crt").await,
    );
    let sent = export(&client_trusting(&ca, INGEST, ip), &url, request, &headers).await;
    assert_eq!(sent, StatusCode::OK);
}

/// The example admission policy refuses clusters without access control, but existing ones can still be deleted.
async fn an_admission_policy_can_require_access_control(harness: &Harness) {
    let mut open = minimal("open", &harness.s3);
    open["spec"]["auth"] = json!({"access": {"mode": "Open"}});
    harness.kube.apply(&open).await.unwrap();
    let policy = std::fs::read_to_string(charts().join("examples/require-access.yaml")).unwrap();
    for object in documents(&policy).unwrap() {
        harness.kube.apply(&object).await.unwrap();
    }
    open["metadata"]["name"] = json!("another");
    let mut text = String::new();
    let refused = harness
        .kube
        .until(LONG_TIMEOUT, "a refusal of an open cluster", async || {
            let applied = harness.kube.dry_run(&open).await;
            text = applied.err().map(|error| error.to_string()).unwrap_or_default();
            Ok(!text.is_empty())
        });
    refused.await.unwrap();
    assert!(text.contains("spec.auth.access.mode"), "{text}");
    harness.kube.dry_run(&minimal("another", &harness.s3)).await.unwrap();
    harness
        .kube
        .delete(&format!("{CLUSTERS}/open"), json!({}))
        .await
        .unwrap();
    let deleted = harness
        .kube
        .until(LONG_TIMEOUT, "the open cluster is deleted", async || {
            Ok(harness.cluster("open").await.is_null())
        });
    deleted.await.unwrap();
}

/// Searches for leaked tokens wherever users without access to Secrets can read.
async fn assert_no_token_leaked(harness: &Harness, tokens: &[String]) {
    let mut text = log_tails(harness.scratch.path(), usize::MAX);
    for list in [
        "/apis/events.k8s.io/v1/events",
        "/api/v1/configmaps",
        "/api/v1/pods",
        "/apis/tracing.vivace.dev/v1alpha1/tracingclusters",
        "/apis/tracing.vivace.dev/v1alpha1/tracingtenants",
    ] {
        text.push_str(&Value::from(harness.kube.items(list).await.unwrap()).to_string());
    }
    let metrics = strict::get(format!("{}/metrics", harness.operator_url)).await.unwrap();
    text.push_str(&metrics.text().await.unwrap());
    for token in tokens {
        assert!(!text.contains(token.as_str()), "a token has leaked");
    }
}
