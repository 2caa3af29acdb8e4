//! Tests of remote write to a real Prometheus: it accepts our span metrics, and Grafana's queries find them.

pub(crate) mod receiver;

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use vivace_e2e::client::{Tempo, http_client};
use vivace_e2e::process::Node;
use vivace_e2e::tools::Tool;

use crate::cluster::authority::Authority;
use crate::fixture::{eventually, fixture};
use receiver::{PASSWORD, PASSWORD_HASH, Prometheus, USER};

const TRACE: &str = "5b8efff798038103d269b633813fc60c";

/// Sends one trace through several services, a database, a queue and an uninstrumented service.
async fn send_trace(node: &Node, trace_state: &str) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as u64;
    let start = now - 2_000_000_000;
    let attribute = |(key, value): &(&str, &str)| json!({"key": key, "value": {"stringValue": value}});
    // Number, service, name, kind, parent, start and length in ms, status, attributes.
    type Row = (
        u64,
        &'static str,
        &'static str,
        u8,
        u64,
        u64,
        u64,
        u8,
        &'static [(&'static str, &'static str)],
    );
    let rows: [Row; 7] = [
        (1, "shop", "GET /cart", 2, 0, 0, 100, 0, &[]),
        (2, "shop", "GET stock", 3, 1, 5, 40, 0, &[]),
        (3, "stock", "GET /stock", 2, 2, 10, 30, 0, &[]),
        (
            4,
            "stock",
            "SELECT",
            3,
            3,
            15,
            10,
            2,
            &[("db.name", "items"), ("db.system", "postgresql")],
        ),
        (5, "shop", "publish", 4, 1, 48, 2, 0, &[]),
        (6, "mail", "consume", 5, 5, 1_050, 5, 0, &[]),
        (7, "shop", "charge", 3, 1, 60, 20, 0, &[("peer.service", "bank")]),
    ];
    let resources: Vec<Value> = rows
        .iter()
        .map(|(id, service, name, kind, parent, at, length, status, attributes)| {
            let mut span = json!({
                "traceId": TRACE,
                "spanId": format!("{id:016x}"),
                "name": name,
                "kind": kind,
                "startTimeUnixNano": (start + at * 1_000_000).to_string(),
                "endTimeUnixNano": (start + (at + length) * 1_000_000).to_string(),
                "status": {"code": status},
                "attributes": attributes.iter().map(attribute).collect::<Vec<_>>(),
                "traceState": trace_state,
            });
            if *parent > 0 {
                span["parentSpanId"] = json!(format!("{parent:016x}"));
            }
            let mut resource = vec![attribute(&("service.name", service))];
            if *service == "shop" {
                resource.push(attribute(&("service.namespace", "eu")));
            }
            json!({
                "resource": {"attributes": resource},
                "scopeSpans": [{"spans": [span]}],
            })
        })
        .collect();
    let url = format!("{}/v1/traces", node.otlp_http_url());
    let body = json!({"resourceSpans": resources});
    let response = http_client().unwrap().post(url).json(&body).send().await.unwrap();
    assert!(response.status().is_success(), "{response:?}");
}

async fn grafana_finds_everything(test: &str, tool: Tool, message: &str) {
    let mut fixture = fixture(test, json!({}));
    let prometheus = Prometheus::start(tool, &fixture.scratch).await;
    fixture.options.settings["span_metrics"] = json!({
        "interval": "1s",
        "remote_write": [{"url": prometheus.write_url(), "message": message}],
        "defaults": {"service_graphs": {
            "wait": "1s",
            "dimensions": ["service.namespace"],
            "enable_client_server_prefix": true,
            "enable_virtual_node_label": true,
            "enable_messaging_system_latency_histogram": true,
        }},
    });
    let node = fixture.start().await;
    send_trace(&node, "").await;
    spans_are_counted(&prometheus).await;
    edges_are_counted(&prometheus).await;
    grafanas_queries_find_the_series(&prometheus).await;

    let range = [
        ("query", "traces_spanmetrics_latency_bucket{service=\"stock\"}"),
        ("start", "0"),
        ("end", "9999999999"),
    ];
    let exemplars = prometheus.get("query_exemplars", &range).await;
    assert_eq!(exemplars[0]["exemplars"][0]["labels"]["traceID"], TRACE, "{exemplars}");

    // The trace state says that one request in four is sampled. Calls and durations are scaled up, bytes are not.
    const SIZE: &str = "sum(traces_spanmetrics_size_total)";
    let size = prometheus.query(SIZE).await[""];
    send_trace(&node, "ot=th:c").await;
    node.stop().await.unwrap();
    for metric in ["calls_total", "latency_count"] {
        let sum = format!("sum(traces_spanmetrics_{metric})");
        prometheus.assert_query(&sum, &[("", 7.0 + 4.0 * 7.0)]).await;
    }
    let trace_states = prometheus.query(SIZE).await[""] - 2.0 * size;
    assert!((0.0..100.0).contains(&trace_states), "{trace_states} bytes more");
    prometheus.stop().await;
}

async fn spans_are_counted(prometheus: &Prometheus) {
    let calls = "sum by (service, span_name, span_kind, status_code) (traces_spanmetrics_calls_total)";
    let expected = [
        ("mail SPAN_KIND_CONSUMER consume STATUS_CODE_UNSET", 1.0),
        ("shop SPAN_KIND_CLIENT GET stock STATUS_CODE_UNSET", 1.0),
        ("shop SPAN_KIND_CLIENT charge STATUS_CODE_UNSET", 1.0),
        ("shop SPAN_KIND_PRODUCER publish STATUS_CODE_UNSET", 1.0),
        ("shop SPAN_KIND_SERVER GET /cart STATUS_CODE_UNSET", 1.0),
        ("stock SPAN_KIND_CLIENT SELECT STATUS_CODE_ERROR", 1.0),
        ("stock SPAN_KIND_SERVER GET /stock STATUS_CODE_UNSET", 1.0),
    ];
    prometheus.assert_query(calls, &expected).await;
    let buckets = "sum by (le) (traces_spanmetrics_latency_bucket{span_name=\"GET stock\",le=~\"0.032|0.064\"})";
    prometheus
        .assert_query(buckets, &[("0.032", 0.0), ("0.064", 1.0)])
        .await;
    let sum = "sum by (service) (traces_spanmetrics_latency_sum{span_name=\"GET stock\"})";
    prometheus.assert_query(sum, &[("shop", 0.04)]).await;
}

async fn edges_are_counted(prometheus: &Prometheus) {
    let edges = "sum by (client, connection_type, server, virtual_node) (traces_service_graph_request_total)";
    let expected = [
        ("shop messaging_system mail", 1.0),
        ("shop stock", 1.0),
        ("shop virtual_node bank server", 1.0),
        ("stock database items", 1.0),
        ("user virtual_node shop client", 1.0),
    ];
    prometheus.assert_query(edges, &expected).await;
    let of = |metric: &str| format!("sum by (client, server) (traces_service_graph_request_{metric})");
    prometheus
        .assert_query(&of("failed_total"), &[("stock items", 1.0)])
        .await;
    let server = [
        ("shop bank", 0.0),
        ("shop mail", 0.005),
        ("shop stock", 0.03),
        ("stock items", 0.01),
        ("user shop", 0.1),
    ];
    prometheus.assert_query(&of("server_seconds_sum"), &server).await;
    let client = [
        ("shop bank", 0.02),
        ("shop mail", 0.002),
        ("shop stock", 0.04),
        ("stock items", 0.01),
        ("user shop", 0.0),
    ];
    prometheus.assert_query(&of("client_seconds_sum"), &client).await;
    let waited = "sum by (le) (traces_service_graph_request_messaging_system_seconds_bucket{le=~\"0.8|1.6\"})";
    prometheus.assert_query(waited, &[("0.8", 0.0), ("1.6", 1.0)]).await;
}

/// The queries as Grafana's data source writes them, over the user's time range.
async fn grafanas_queries_find_the_series(prometheus: &Prometheus) {
    let mut queries = Vec::new();
    for (metric, edges) in [
        ("traces_service_graph_request_server_seconds_sum", 5),
        ("traces_service_graph_request_total", 5),
        ("traces_service_graph_request_failed_total", 1),
        ("traces_service_graph_request_server_seconds_bucket", 5),
    ] {
        queries.push((format!("sum by (client, server) (rate({metric}[3600s]))"), edges));
        queries.push((format!("group by (client, connection_type, server) ({metric})"), edges));
    }
    for (query, rows) in [
        (
            "topk(5, sum(rate(traces_spanmetrics_calls_total{span_kind=\"SPAN_KIND_SERVER\"}[3600s])) by (span_name))",
            2,
        ),
        (
            "topk(5, sum(rate(traces_spanmetrics_calls_total{status_code=\"STATUS_CODE_ERROR\",span_name=~\"SELECT\"}[3600s])) by (span_name))",
            1,
        ),
        (
            "histogram_quantile(.9, sum(rate(traces_spanmetrics_latency_bucket{span_name=~\"GET /cart\"}[3600s])) by (le))",
            1,
        ),
        (
            "group by (le) (traces_spanmetrics_latency_bucket{service=\"shop\"})",
            15,
        ),
    ] {
        queries.push((query.to_owned(), rows));
    }
    for (expression, rows) in queries {
        eventually(&expression, 30, async || {
            let found = prometheus.query(&expression).await;
            // Without a first point of 0 the rates of a single request would be 0.
            found.len() == rows && found.values().any(|value| *value > 0.0)
        })
        .await;
    }
    let namespaces = "group by (client, client_service_namespace, server, server_service_namespace) \
                      (traces_service_graph_request_total)";
    let expected = [
        ("shop eu bank", 1.0),
        ("shop eu mail", 1.0),
        ("shop eu stock", 1.0),
        ("stock items", 1.0),
        ("user shop eu", 1.0),
    ];
    prometheus.assert_query(namespaces, &expected).await;
    // Grafana tells native histograms from classic ones by this request.
    let classic = [("match[]", "traces_service_graph_request_server_seconds")];
    assert_eq!(prometheus.get("series", &classic).await, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn debians_prometheus_shows_the_service_graph() {
    grafana_finds_everything("prometheus::packaged", Tool::PackagedPrometheus, "v1").await;
}

/// Debian's Prometheus does not support remote write 2.0, so the node falls back to 1.0.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn remote_write_falls_back_to_v1() {
    grafana_finds_everything("prometheus::packaged_v2", Tool::PackagedPrometheus, "v2").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the newest Prometheus"]
async fn the_newest_prometheus_shows_the_service_graph() {
    for message in ["v1", "v2"] {
        grafana_finds_everything(&format!("prometheus::newest_{message}"), Tool::Prometheus, message).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the newest Prometheus"]
async fn native_histograms_are_one_series() {
    for message in ["v1", "v2"] {
        native(&format!("prometheus::native_{message}"), message).await;
    }
}

async fn native(test: &str, message: &str) {
    let mut fixture = fixture(test, json!({}));
    let prometheus = Prometheus::start(Tool::Prometheus, &fixture.scratch).await;
    fixture.options.settings["span_metrics"] = json!({
        "interval": "1s",
        "remote_write": [{"url": prometheus.write_url(), "message": message}],
        "defaults": {"histograms": "native"},
    });
    let node = fixture.start().await;
    send_trace(&node, "").await;
    const OF_ONE: &str = "traces_spanmetrics_latency{span_name=\"GET stock\"}";
    let of = |function: &str| format!("sum by (service) ({function}({OF_ONE}))");
    prometheus.assert_query(&of("histogram_count"), &[("shop", 1.0)]).await;
    prometheus.assert_query(&of("histogram_sum"), &[("shop", 0.04)]).await;
    // Only bucket -37 of schema 3 is filled.
    let data = prometheus.get("query", &[("query", OF_ONE)]).await;
    let buckets = &data["result"][0]["histogram"][1]["buckets"];
    let bound = |at: usize| -> f64 { buckets[0][at].as_str().unwrap().parse().unwrap() };
    assert_eq!(
        (buckets.as_array().unwrap().len(), &buckets[0][3]),
        (1, &json!("1")),
        "{buckets}"
    );
    for (at, power) in [(1, -38.0), (2, -37.0)] {
        assert!((bound(at) - (power / 8.0_f64).exp2()).abs() < 1e-9, "{buckets}");
    }
    let quantile = "histogram_quantile(.9, sum(rate(traces_spanmetrics_latency{span_name=~\"GET stock\"}[1m])))";
    eventually("a quantile of the rate", 30, async || {
        let found = prometheus.query(quantile).await;
        found.get("").is_some_and(|value| (0.037..0.044).contains(value))
    })
    .await;
    node.stop().await.unwrap();
}

/// The interval is the maximum, so nothing is sent before the shutdown.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn a_node_writes_its_final_counts_on_shutdown() {
    let test = "prometheus::last_values";
    let mut fixture = fixture(test, json!({}));
    let prometheus = Prometheus::start(Tool::PackagedPrometheus, &fixture.scratch).await;
    fixture.options.settings["span_metrics"] = json!({
        "interval": "5m",
        "remote_write": [{"url": prometheus.write_url()}],
    });
    for starts in 1..3 {
        let node = fixture.start().await;
        send_trace(&node, "").await;
        node.stop().await.unwrap();
        let growth = prometheus.growth("traces_spanmetrics_calls_total").await;
        assert_eq!(growth, f64::from(7 * starts));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Debian's Prometheus"]
async fn remote_write_uses_a_client_certificate_and_basic_auth() {
    let test = "prometheus::protected";
    let mut fixture = fixture(test, json!({}));
    let authority = Authority::new(fixture.scratch.dir("authority").unwrap());
    let files = authority.sign(0);
    let web = fixture.scratch.path().join("web.yaml");
    let protection = json!({
        "tls_server_config": {
            "cert_file": files["certificate_file"],
            "key_file": files["key_file"],
            "client_auth_type": "RequireAndVerifyClientCert",
            "client_ca_file": files["ca_file"],
        },
        "basic_auth_users": {USER: PASSWORD_HASH},
    });
    std::fs::write(&web, protection.to_string()).unwrap();
    let client = authority.client(([127, 0, 0, 1], 0).into());
    let started = Prometheus::protected(Tool::PackagedPrometheus, &fixture.scratch, client, &web);
    let prometheus = started.await;
    let basic = |name: &str, password: &str| {
        let file = fixture.scratch.path().join(name);
        std::fs::write(&file, password).unwrap();
        json!({"username": USER, "password_file": file})
    };
    let identity = json!({
        "ca_file": files["ca_file"], "certificate_file": files["certificate_file"], "key_file": files["key_file"],
    });
    let receiver = |name: &str, basic: Value, tls: &Value| json!({"name": name, "url": prometheus.write_url(), "basic": basic, "tls": tls});
    let receivers = [
        receiver("known", basic("password", PASSWORD), &identity),
        receiver("guesses", basic("guess", "123456"), &identity),
        receiver(
            "nameless",
            basic("password", PASSWORD),
            &json!({"ca_file": files["ca_file"]}),
        ),
    ];
    fixture.options.settings["span_metrics"] = json!({
        "interval": "1s",
        "remote_write": receivers,
        "defaults": {"stale_after": "20s"},
    });
    let node = fixture.start().await;
    send_trace(&node, "").await;
    prometheus
        .assert_query("sum(traces_spanmetrics_calls_total)", &[("", 7.0)])
        .await;
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    let writes = async |target: &str, outcome: &str| {
        let series =
            format!("vivace_span_metrics_writes_total{{target=\"{target}\",tenant=\"\",outcome=\"{outcome}\"}}");
        tempo.metric(&series).await.unwrap().unwrap_or_default()
    };
    eventually("failed writes to the misconfigured receivers", 30, async || {
        writes("guesses", "failed").await > 0.0 && writes("nameless", "failed").await > 0.0
    })
    .await;
    assert_eq!(
        writes("guesses", "written").await + writes("nameless", "written").await,
        0.0
    );
    // The problem is reported in the next round.
    let mut status = String::new();
    eventually("the status reports the wrong password", 30, async || {
        status = tempo.get("/status", "*/*").await.unwrap().text().await.unwrap();
        status.contains("guesses: ") && status.contains("401 Unauthorized")
    })
    .await;
    assert!(!status.contains("known: "), "{status}");
    // No more spans arrived. Without a staleness marker the series would be found for five minutes.
    prometheus.assert_query("traces_spanmetrics_calls_total", &[]).await;
    node.stop().await.unwrap();
}
