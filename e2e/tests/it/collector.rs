//! Tests with real senders: all spans that the OpenTelemetry Collector and telemetrygen send over gRPC and HTTP are
//! returned, also by a node that requires tokens.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rcgen::{CertifiedKey, generate_simple_self_signed};
use serde_json::{Value, json};
use vivace_e2e::base64;
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::process::{Node, Process, START_TIMEOUT, free_addr};
use vivace_e2e::spans::{Workload, flatten};
use vivace_e2e::tools::Tool;

use crate::fixture::{binary, eventually, fixture, read_everything, send, token};

const TENANT: &str = "single-tenant";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the OpenTelemetry Collector"]
async fn the_collector_forwards_everything() {
    let program = Tool::Collector.obtain().unwrap();
    let fixture = fixture("collector::forwards", json!({}));
    let node = fixture.start().await;
    let receivers = [free_addr().unwrap(), free_addr().unwrap()];
    let config = fixture.scratch.path().join("collector.yaml");
    std::fs::write(&config, collector_config(receivers, &node)).unwrap();
    let mut command = Command::new(program);
    command.arg("--config").arg(format!("file:{}", config.display()));
    let mut collector = Process::start("otelcol", command, fixture.scratch.path())
        .await
        .unwrap();
    for receiver in receivers {
        collector.wait_for_port(receiver, START_TIMEOUT).await.unwrap();
    }

    let ledger = Ledger::new(
        Workload::starting_now(3),
        [(0, TENANT.to_owned()), (1, TENANT.to_owned())],
    );
    let mut grpc = Otlp::grpc(&format!("http://{}", receivers[0]), None).unwrap();
    let mut http = Otlp::grpc(&format!("http://{}", receivers[1]), None).unwrap();
    for batch in 0..20 {
        assert_eq!(send(&mut grpc, &ledger, 0, batch * 100, 100).await, Reply::Accepted);
        assert_eq!(send(&mut http, &ledger, 1, batch * 100, 100).await, Reply::Accepted);
    }
    // The Collector acknowledges spans before it forwards them, and flushes its batches when it stops.
    collector.terminate(Duration::from_secs(60)).await.unwrap();
    let verdict = read_everything(&node, &ledger, TENANT).await.unwrap();
    assert!(verdict.is_clean(), "{verdict}");
    assert_eq!(verdict.required, 4_000);
    node.stop().await.unwrap();
}

/// One pipeline per exporter, so that a missing span identifies the exporter that lost it.
fn collector_config([to_grpc, to_http]: [SocketAddr; 2], node: &Node) -> String {
    format!(
        r"
receivers:
  otlp/to-grpc: {{protocols: {{grpc: {{endpoint: '{to_grpc}'}}}}}}
  otlp/to-http: {{protocols: {{grpc: {{endpoint: '{to_http}'}}}}}}
processors:
  batch: {{send_batch_size: 512, timeout: 200ms}}
exporters:
  otlp_grpc:
    endpoint: '{}'
    tls: {{insecure: true}}
  otlp_http:
    endpoint: '{}'
    compression: gzip
service:
  telemetry:
    metrics: {{level: none}}
  pipelines:
    traces/grpc: {{receivers: [otlp/to-grpc], processors: [batch], exporters: [otlp_grpc]}}
    traces/http: {{receivers: [otlp/to-http], processors: [batch], exporters: [otlp_http]}}
",
        node.otlp_grpc,
        node.otlp_http_url()
    )
}

/// Each way of sending a token has its own tenant and token.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the OpenTelemetry Collector"]
async fn the_collectors_credentials_route_spans_to_their_tenants() {
    let program = Tool::Collector.obtain().unwrap();
    let bin = binary();
    let tenants = ["bearer", "header", "basic", "file"];
    let issued = tenants.map(|tenant| token(&bin, &["--name", tenant, "--tenant", tenant]));
    let mut grants: Vec<Value> = issued.iter().map(|(_, grant)| grant.clone()).collect();
    grants.push(json!({"name": "readers", "anonymous": true, "tenants": ["*"], "roles": ["read"]}));
    let settings = json!({
        "tenancy": {"multitenancy_enabled": true},
        "access": {"mode": "required", "grants": grants},
    });
    let mut fixture = fixture("collector::credentials", settings);
    let folder = fixture.scratch.path().to_owned();
    fixture.options.settings["listen"] = json!({"tls": self_signed_tls(&folder)});
    let node = fixture.start().await;
    let receivers = tenants.map(|_| free_addr().unwrap());
    let tokens = issued.map(|(token, _)| token);
    std::fs::write(folder.join("token"), &tokens[3]).unwrap();
    let config = folder.join("collector.yaml");
    std::fs::write(&config, config_with_credentials(receivers, &tokens, &node, &folder)).unwrap();
    let mut command = Command::new(program);
    command.arg("--config").arg(format!("file:{}", config.display()));
    let mut collector = Process::start("otelcol", command, &folder).await.unwrap();

    let owners = (0..).zip(tenants.map(str::to_owned));
    let ledger = Ledger::new(Workload::starting_now(5), owners);
    for (client, receiver) in (0..).zip(receivers) {
        collector.wait_for_port(receiver, START_TIMEOUT).await.unwrap();
        let mut otlp = Otlp::grpc(&format!("http://{receiver}"), None).unwrap();
        assert_eq!(send(&mut otlp, &ledger, client, 0, 100).await, Reply::Accepted);
    }
    collector.terminate(Duration::from_secs(60)).await.unwrap();
    for tenant in tenants {
        let verdict = read_everything(&node, &ledger, tenant).await.unwrap();
        assert!(verdict.is_clean(), "{tenant}: {verdict}");
        assert_eq!(verdict.required, 100, "{tenant}");
        let tempo = Tempo::new(&node.http_url(), Some(tenant)).unwrap();
        let own = ledger.traces_of(tenant).len();
        eventually(&format!("{own} traces of {tenant} and no others"), 30, async || {
            let found = tempo.search("{ }", &[("limit", "1000")]).await.unwrap();
            found.traces.len() == own
        })
        .await;
    }
    node.stop().await.unwrap();
}

/// TLS settings with a self-signed certificate for 127.0.0.1; plaintext stays allowed.
fn self_signed_tls(folder: &Path) -> Value {
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let [certificate, key] = ["tls.crt", "tls.key"].map(|name| folder.join(name));
    std::fs::write(&certificate, cert.pem()).unwrap();
    std::fs::write(&key, signing_key.serialize_pem()).unwrap();
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).unwrap();
    json!({"certificate_file": certificate, "key_file": key, "plaintext": "allow"})
}

/// One pipeline per way of sending a token; the last reads it from a file. Over gRPC, auth extensions send their token
/// only with TLS.
fn config_with_credentials(
    [to_bearer, to_header, to_basic, to_file]: [SocketAddr; 4],
    [bearer, header, basic, _]: &[String; 4],
    node: &Node,
    folder: &Path,
) -> String {
    let (grpc, http, folder) = (node.otlp_grpc, node.otlp_http, folder.display());
    let basic = base64::encode(format!("anybody:{basic}").as_bytes());
    format!(
        r"
receivers:
  otlp/bearer: {{protocols: {{grpc: {{endpoint: '{to_bearer}'}}}}}}
  otlp/header: {{protocols: {{grpc: {{endpoint: '{to_header}'}}}}}}
  otlp/basic: {{protocols: {{grpc: {{endpoint: '{to_basic}'}}}}}}
  otlp/file: {{protocols: {{grpc: {{endpoint: '{to_file}'}}}}}}
extensions:
  bearertokenauth: {{token: '{bearer}'}}
  bearertokenauth/file: {{filename: '{folder}/token'}}
exporters:
  otlp_grpc/bearer:
    endpoint: '{grpc}'
    tls: {{ca_file: '{folder}/tls.crt'}}
    auth: {{authenticator: bearertokenauth}}
  otlp_grpc/header:
    endpoint: '{grpc}'
    tls: {{insecure: true}}
    headers: {{authorization: 'Bearer {header}'}}
  otlp_http/basic:
    endpoint: 'http://{http}'
    headers: {{authorization: 'Basic {basic}'}}
  otlp_http/file:
    endpoint: 'https://{http}'
    tls: {{ca_file: '{folder}/tls.crt'}}
    auth: {{authenticator: bearertokenauth/file}}
service:
  extensions: [bearertokenauth, bearertokenauth/file]
  telemetry:
    metrics: {{level: none}}
  pipelines:
    traces/bearer: {{receivers: [otlp/bearer], exporters: [otlp_grpc/bearer]}}
    traces/header: {{receivers: [otlp/header], exporters: [otlp_grpc/header]}}
    traces/basic: {{receivers: [otlp/basic], exporters: [otlp_http/basic]}}
    traces/file: {{receivers: [otlp/file], exporters: [otlp_http/file]}}
"
    )
}

/// The node requires a token, which Go's SDK reads from the environment.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs telemetrygen"]
async fn traces_from_telemetrygen_are_found() {
    let program = Tool::Telemetrygen.obtain().unwrap();
    let bin = binary();
    let (token, grant) = token(&bin, &[]);
    let readers = json!({"name": "readers", "anonymous": true, "roles": ["read"]});
    let settings = json!({"access": {"mode": "required", "grants": [grant, readers]}});
    let fixture = fixture("collector::telemetrygen", settings);
    let node = fixture.start().await;
    for (service, endpoint, http) in [("gen-grpc", node.otlp_grpc, false), ("gen-http", node.otlp_http, true)] {
        let mut command = Command::new(&program);
        command.args(["traces", "--otlp-insecure", "--otlp-endpoint", &endpoint.to_string()]);
        command.args([
            "--traces",
            "50",
            "--child-spans",
            "3",
            "--workers",
            "2",
            "--rate",
            "0",
            "--service",
            service,
        ]);
        if http {
            command.arg("--otlp-http");
        }
        command.env("OTEL_EXPORTER_OTLP_HEADERS", format!("Authorization=Bearer%20{token}"));
        let mut generator = Process::start(service, command, fixture.scratch.path()).await.unwrap();
        assert!(
            generator
                .wait_for_exit(Duration::from_secs(60))
                .await
                .unwrap()
                .success()
        );
    }
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    for service in ["gen-grpc", "gen-http"] {
        let query = format!("{{ resource.service.name = \"{service}\" }}");
        let mut found = Vec::new();
        // Two workers send fifty traces each.
        eventually(&format!("100 traces of {service}"), 30, async || {
            found = tempo.search(&query, &[("limit", "1000")]).await.unwrap().traces;
            found.len() >= 100
        })
        .await;
        assert_eq!(found.len(), 100, "{service}");
        for trace in &found {
            let mut id = [0; 16];
            for (at, byte) in id.iter_mut().enumerate() {
                *byte = u8::from_str_radix(&trace.full_id()[at * 2..at * 2 + 2], 16).unwrap();
            }
            let spans = flatten(tempo.trace(id).await.unwrap().resource_spans);
            assert_eq!(spans.len(), 4, "{service} {}", trace.trace_id);
        }
    }
    node.stop().await.unwrap();
}
