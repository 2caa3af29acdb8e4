//! Tests the requests of Grafana's Traces Drilldown and Jaeger's Monitor tab on a complete node, over up to a month.

use serde_json::{Value, json};

use crate::live_limits::now_unix_nanos;
use crate::single_node::{Running, start_with};
use crate::strict;
use crate::test_server::new_client;

const DAY: u128 = 86_400;

/// Starts a node with one failed root span for each start and duration, in seconds.
async fn node_with(folder: &std::path::Path, limits: &str, spans: &[(u128, u128)]) -> Running {
    let settings = format!("query: {{jaeger: {{address: 0}}}}\nlimits: {{defaults: {{retention: 60d, {limits}}}}}");
    let node = start_with(folder, &settings).await;
    let text = |key: &str, value: &str| json!([{"key": key, "value": {"stringValue": value}}]);
    let spans = (1..).zip(spans).map(|(id, (start, duration))| {
        json!({"traceId": format!("{id:032x}"), "spanId": format!("{id:016x}"), "name": "get", "kind": 2,
            "status": {"code": 2}, "attributes": text("http.route", "/cart"),
            "startTimeUnixNano": format!("{start}000000000"), "endTimeUnixNano": format!("{}000000000", start + duration)})
    });
    let request = json!({"resourceSpans": [{"resource": {"attributes": text("service.name", "shop")},
        "scopeSpans": [{"spans": Vec::from_iter(spans)}]}]});
    let post = new_client().post(format!("http://{}/v1/traces", node.addresses["otlp-http"]));
    assert_eq!(strict::send(post.json(&request)).await.unwrap().status(), 200);
    node
}

async fn get(node: &Running, path: &str, query: &str) -> reqwest::Response {
    let url = reqwest::Url::parse_with_params(&format!("http://{}/{path}", node.http), [("q", query)]);
    new_client().get(url.unwrap()).send().await.unwrap()
}

async fn complete(response: reqwest::Response) -> Value {
    assert_eq!(response.headers().get("x-vivace-partial"), None);
    let text = response.text().await.unwrap();
    serde_json::from_str(&text).unwrap_or_else(|_| panic!("{text}"))
}

#[tokio::test]
async fn every_tab_is_answered_from_two_to_thirty_days() {
    let (folder, now) = (tempfile::tempdir().unwrap(), now_unix_nanos() / 1_000_000_000);
    let spans = Vec::from_iter((0..30).map(|day| (now - day * DAY - 60, 1)));
    let node = node_with(folder.path(), "", &spans).await;
    for days in [2, 3, 7, 14, 30] {
        let range = format!("start={}&end={now}", now - days * DAY);
        for filter in ["nestedSetParent<0 && true", "true && span.http.route != \"\""] {
            for (rest, points) in [
                ("} | rate() with(sample=true)", 64),
                ("} | histogram_over_time(duration) with(sample=true)", 24),
                ("&& status=error && name != nil} | rate() by(name)", 64),
                (
                    "&& span.http.route != nil} | quantile_over_time(duration, 0.9) by(span.http.route)",
                    64,
                ),
                ("} | compare({status = error})", 1),
            ] {
                let path = format!("api/metrics/query_range?{range}&step={}s", days * DAY / points);
                let answer = complete(get(&node, &path, &format!("{{{filter} {rest}")).await).await;
                assert!(answer["series"][0]["samples"].is_array(), "{filter} {rest}: {answer}");
            }
            let structure = format!("({{{filter}}} &>> {{kind = server}}) || ({{{filter}}}) | select(nestedSetLeft)");
            let answer = complete(get(&node, &format!("api/search?{range}&limit=200"), &structure).await).await;
            assert_eq!(answer["traces"].as_array().unwrap().len() as u128, days);
        }
        let path = format!("api/metrics/query?{range}&step=1h");
        let response = get(&node, &path, "{} | count_over_time() by (span.http.route)").await;
        assert_eq!(response.headers()["x-vivace-ignored"], "step");
        assert_eq!(
            complete(response).await["series"][0]["value"].as_f64(),
            Some(days as f64)
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn a_long_scan_beyond_its_budget_is_refused_with_the_hint() {
    let (folder, now) = (tempfile::tempdir().unwrap(), now_unix_nanos() / 1_000_000_000);
    let node = node_with(folder.path(), "query_spans_max: 1000", &[(now - 60, 1); 2000]).await;
    let response = get(
        &node,
        "api/metrics/query_range?since=30d",
        "{ kind = server } | rate() by (span.http.route)",
    )
    .await;
    assert_eq!(response.status(), 422);
    let text = response.text().await.unwrap();
    assert!(
        text.contains("query_spans_max") && text.contains("with(sample=true)"),
        "{text}"
    );
    node.stop().await;
}

#[tokio::test]
async fn a_point_of_the_monitor_tab_covers_rate_per() {
    let (folder, end) = (tempfile::tempdir().unwrap(), now_unix_nanos() / 60_000_000_000 * 60);
    let node = node_with(folder.path(), "", &[(end - 330, 8), (end - 210, 2), (end - 150, 1)]).await;
    let points = async |metric: &str, scale: f64| {
        let path = format!(
            "jaeger/api/metrics/{metric}?service=shop&quantile=1&endTs={end}000&lookback=300000&step=60000&ratePer=180000"
        );
        let answer = complete(get(&node, &path, "").await).await;
        let points = answer["metrics"][0]["metricPoints"].as_array().unwrap().iter();
        Vec::from_iter(points.map(|point| (point["gaugeValue"]["doubleValue"].as_f64().unwrap() * scale).round()))
    };
    // Calls in six minutes; the first two points cover one and two minutes.
    assert_eq!(points("calls", 360.0).await, [6.0, 3.0, 4.0, 4.0, 4.0, 2.0]);
    assert_eq!(points("latencies", 0.001).await, [8.0, 8.0, 8.0, 2.0, 2.0, 1.0]);
    node.stop().await;
}
