//! The PromQL that the operator gives Grafana, in links and in the dashboard, on a real Prometheus with two tenants' series.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use serde_json::{Value, json};
use vivace_e2e::client::{Otlp, Reply, Tempo, http_client};
use vivace_e2e::shop::of_service;
use vivace_e2e::tools::Tool;

use super::{CLUSTERS, Harness, grafana, minimal, secret};
use crate::fixture::eventually;
use crate::prometheus::receiver::Prometheus;
use crate::ui_trace::{MILLI, now, span};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// The range of the links' rates, which also stands for the dashboard's.
const RANGE_SECONDS: f64 = 300.0;

/// The requests of one tenant to the service `checkout`.
struct Traffic {
    tenant: &'static str,
    calls: u32,
    failed: u32,
    duration_ms: u64,
    /// The 95th percentile within the bucket of that duration.
    p95_seconds: f64,
}

const TRAFFIC: [Traffic; 2] = [
    Traffic {
        tenant: "staging",
        calls: 7,
        failed: 2,
        duration_ms: 100,
        p95_seconds: 0.064 * 1.95,
    },
    Traffic {
        tenant: "production",
        calls: 100,
        failed: 30,
        duration_ms: 400,
        p95_seconds: 0.256 * 1.95,
    },
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane and Debian's Prometheus"]
async fn every_generated_query_returns_each_tenants_numbers() {
    let mut harness = Harness::start("operator::grafana_queries").await;
    harness.control.install().await.unwrap();
    harness.start_operator().await;
    let (host, prometheus) = deploy(&harness).await;

    // A counter has no rate until a scrape has seen it, so each kind of request is made twice.
    for is_counted in [false, true] {
        for traffic in &TRAFFIC {
            send(&host, traffic, is_counted).await;
        }
        read_and_be_refused(&host).await;
        let refused = if is_counted { 2.0 } else { 1.0 };
        prometheus
            .assert_query("sum(vivace_receiver_refused_requests_total)", &[("", refused)])
            .await;
    }
    links_count_one_tenant(&harness, &prometheus).await;
    panels_show_the_node(&harness, &prometheus).await;
    eventually("the status of the links to metrics", 60, async || {
        let links = harness.cluster("main").await["status"]["links"].take();
        [&links[1], &links[2]].iter().all(|link| link["state"] == "Works")
    })
    .await;
    prometheus.stop().await;
    harness.close().await;
}

/// Returns the node's address, once it sends span metrics to a Prometheus that also scrapes it.
async fn deploy(harness: &Harness) -> (String, Prometheus) {
    let mut cluster = minimal("main", &harness.s3);
    cluster["spec"]["auth"] = json!({"mode": "Header", "access": {"mode": "Open"}});
    cluster["spec"]["config"] = json!({"flush": {"tail_age": "5s"}, "retention": {"interval": "5s"}});
    cluster["spec"]["retention"] = json!({"maxBytes": "100Gi"});
    cluster["spec"]["grafana"] = json!({"sidecar": {"enabled": "Always", "kind": "ConfigMap"}});
    let tenants = TRAFFIC.iter().map(|traffic| {
        json!({
            "apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant", "metadata": {"name": traffic.tenant},
            "spec": {"clusterRef": {"name": "main"}},
        })
    });
    for object in tenants.chain([secret(), cluster]) {
        harness.kube.apply(&object).await.unwrap();
    }
    harness.wait("main", "Ready", "True").await;
    harness.wait("main", "TenantsSynced", "True").await;
    let host = harness.pod("main-node-0").await["status"]["podIP"]
        .as_str()
        .unwrap()
        .to_owned();
    let target = json!({"targets": [format!("{host}:3200")], "labels": {"namespace": "default", "pod": "main-node-0"}});
    let job = json!({"job_name": "node", "scrape_interval": "1s", "static_configs": [target]});
    let prometheus = Prometheus::scraping(Tool::PackagedPrometheus, &harness.scratch, job).await;
    let source = json!({"name": "Prometheus", "type": "prometheus", "url": prometheus.write_url()});
    harness
        .kube
        .apply(&grafana::foreign_sources(json!([source])))
        .await
        .unwrap();
    let receiver = json!({"name": "test", "url": prometheus.write_url()});
    let span_metrics = json!({"interval": "1s", "tenantLabel": "tenant", "remoteWrite": [receiver]});
    let patch = json!({"spec": {"spanMetrics": span_metrics}});
    harness.kube.merge(&format!("{CLUSTERS}/main"), patch).await.unwrap();
    eventually("the node has its receiver", 60, async || {
        !prometheus.query("vivace_span_metrics_lag_seconds").await.is_empty()
    })
    .await;
    (host, prometheus)
}

/// Sends the tenant's requests, or one of another service.
async fn send(host: &str, traffic: &Traffic, is_counted: bool) {
    let start = now() - 2_000 * MILLI;
    let spans = (1..=if is_counted { traffic.calls } else { 1 }).map(|id| Span {
        trace_id: (u128::from(id) << 1 | u128::from(is_counted)).to_be_bytes().to_vec(),
        status: (id <= traffic.failed).then(|| Status {
            code: StatusCode::Error as i32,
            ..Status::default()
        }),
        ..span((id, 0), "pay", start, (0, traffic.duration_ms))
    });
    let resource_spans = vec![of_service(
        if is_counted { "checkout" } else { "other" },
        spans.collect(),
    )];
    let mut otlp = Otlp::grpc(&format!("http://{host}:4317"), Some(traffic.tenant)).unwrap();
    assert_eq!(
        otlp.export(ExportTraceServiceRequest { resource_spans }).await,
        Reply::Accepted
    );
}

/// A lookup of a trace, a streamed search, a request that reads no spans, and spans that are refused.
async fn read_and_be_refused(host: &str) {
    let tempo = Tempo::new(&format!("http://{host}:3200"), Some("staging")).unwrap();
    tempo.trace(2_u128.to_be_bytes()).await.unwrap();
    tempo.get("/api/echo", "*/*").await.unwrap();
    for (url, content_type, body) in [
        (
            format!("http://{host}:3200/tempopb.StreamingQuerier/Search"),
            "application/grpc",
            vec![0; 5],
        ),
        (
            format!("http://{host}:4318/v1/traces"),
            "application/json",
            b"[".to_vec(),
        ),
    ] {
        let request = http_client().unwrap().post(url).header("content-type", content_type);
        let response = request
            .header("x-scope-orgid", "staging")
            .body(body)
            .send()
            .await
            .unwrap();
        response.bytes().await.unwrap();
    }
}

async fn file_in(harness: &Harness, name: &str) -> Value {
    let map = harness.kube.get(&format!("{MAPS}/{name}")).await.unwrap().unwrap();
    serde_saphyr::from_str(
        map["data"]
            .as_object()
            .unwrap()
            .values()
            .next()
            .unwrap()
            .as_str()
            .unwrap(),
    )
    .unwrap()
}

/// Waits for these values. `rate()` extrapolates by up to one interval, which weighs less with each sample.
async fn expect_near(prometheus: &Prometheus, query: &str, expected: &[(&str, f64)]) {
    eventually(&format!("{query} to be {expected:?}"), 30, async || {
        let found = prometheus.query(query).await;
        let is_near = |(labels, value): &(&str, f64)| {
            found
                .get(*labels)
                .is_some_and(|found| (found - value).abs() <= value * 0.05)
        };
        found.len() == expected.len() && expected.iter().all(is_near)
    })
    .await;
}

async fn links_count_one_tenant(harness: &Harness, prometheus: &Prometheus) {
    let file = file_in(harness, "default-main-datasources").await;
    for traffic in &TRAFFIC {
        let mut sources = file["datasources"].as_array().unwrap().iter();
        let source = sources.find(|source| source["secureJsonData"]["httpHeaderValue1"] == traffic.tenant);
        let queries = source.unwrap()["jsonData"]["tracesToMetrics"]["queries"]
            .as_array()
            .unwrap();
        let [calls, failed] = [traffic.calls, traffic.failed].map(|count| f64::from(count) / RANGE_SECONDS);
        assert_eq!(queries.len(), 3);
        for (query, expected) in queries.iter().zip([calls, failed, traffic.p95_seconds]) {
            let query = query["query"]
                .as_str()
                .unwrap()
                .replace("$$__tags", r#"service="checkout", span_name="pay""#);
            expect_near(prometheus, &query, &[("", expected)]).await;
        }
    }
}

async fn panels_show_the_node(harness: &Harness, prometheus: &Prometheus) {
    let dashboard = file_in(harness, "default-main-dashboards").await;
    let panels = dashboard["panels"].as_array().unwrap().iter().map(|panel| {
        let query = panel["targets"][0]["expr"]
            .as_str()
            .unwrap()
            .replace("$__rate_interval", "5m");
        (panel["title"].as_str().unwrap(), query)
    });
    let mut panels = BTreeMap::from_iter(panels);
    let by_node = |value| vec![("main-node-0", value)];
    for (title, expected) in [
        (
            "Spans taken, by tenant",
            vec![("production", 100.0 / RANGE_SECONDS), ("staging", 7.0 / RANGE_SECONDS)],
        ),
        ("Stored spans, by tenant", vec![("production", 101.0), ("staging", 8.0)]),
        ("Live spans, by node", by_node(0.0)),
        ("Live bytes, by node", by_node(0.0)),
        ("Blocks that wait for the bucket", by_node(0.0)),
        ("Objects deleted by retention", by_node(0.0)),
    ] {
        expect_near(prometheus, &panels.remove(title).unwrap(), &expected).await;
    }
    let ingest = [
        "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        "/v1/traces",
    ];
    let queries = ["/api/v2/traces/{traceID}", "/tempopb.StreamingQuerier/Search"];
    for (title, routes) in [
        ("Time to acknowledge, 99th percentile", ingest),
        ("Time to answer, 95th percentile", queries),
    ] {
        let found = prometheus.query(&panels.remove(title).unwrap()).await;
        assert_eq!(Vec::from_iter(found.keys()), routes, "{title}");
        assert!(found.values().all(|seconds| *seconds > 0.0), "{title}: {found:?}");
    }
    // The other values depend on encodings and on time. Only a kubelet has the metrics of containers.
    for (title, query) in panels {
        let is_kubelets = query.contains("container_");
        eventually(title, 30, async || {
            prometheus.query(&query).await.is_empty() == is_kubelets
        })
        .await;
        println!("{title}: {:?}", prometheus.query(&query).await);
    }
}
