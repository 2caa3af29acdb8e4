//! Tests that Zipkin's and Jaeger's query APIs find the tags that they show, and draw Zipkin's links between services.

use serde_json::{Value, json};

use crate::live_limits::now_unix_nanos;
use crate::single_node::start_with;
use crate::strict;
use crate::test_server::new_client;

const SETTINGS: &str = "receivers: {zipkin: {address: 0}}\nquery: {zipkin: {}, jaeger: {address: 0}}";

async fn get(url: String, parameters: &[(&str, &str)]) -> Value {
    let url = reqwest::Url::parse_with_params(&url, parameters).unwrap();
    let text = new_client().get(url).send().await.unwrap().text().await.unwrap();
    serde_json::from_str(&text).unwrap_or_else(|_| panic!("{text}"))
}

async fn post(url: String, body: &Value) {
    let response = strict::send(new_client().post(url).json(body)).await.unwrap();
    assert!(response.status().is_success());
}

#[tokio::test]
async fn every_tag_is_found_as_it_is_shown() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), SETTINGS).await;
    let list = |values: Value| json!({"arrayValue": {"values": values}});
    let map = json!([{"key": "z", "value": {"doubleValue": 1.0}}, {"key": "a", "value": {"stringValue": "\"é"}}]);
    let attributes = json!({
        "error": {"boolValue": true}, "span.kind": {"stringValue": "client"}, "otel.scope.name": {"stringValue": "lib"},
        "code": {"intValue": "7"}, "ratio": {"doubleValue": 0.5}, "raw": {"bytesValue": "AQI="},
        "words": list(json!([{"stringValue": "a"}, {"stringValue": "b c"}])),
        "numbers": list(json!([{"doubleValue": 1.0}, {"doubleValue": 2.5}])),
        "mixed": list(json!([{"intValue": "1"}, {"stringValue": "b"}])),
        "map": {"kvlistValue": {"values": map}},
    });
    let attributes = attributes.as_object().unwrap();
    let pairs = Vec::from_iter(
        attributes
            .iter()
            .map(|(key, value)| json!({"key": key, "value": value})),
    );
    let start = (now_unix_nanos() - 5_000_000_000).to_string();
    let span = json!({"traceId": format!("{:032x}", 1), "spanId": format!("{:016x}", 1), "name": "get", "attributes": pairs,
        "startTimeUnixNano": start, "endTimeUnixNano": start});
    let request = json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]});
    post(format!("http://{}/v1/traces", node.addresses["otlp-http"]), &request).await;

    let url = |path: &str| format!("http://{}/{path}", node.http);
    let shown = get(url("zipkin/api/v2/trace/1"), &[]).await;
    let tags = shown[0]["tags"].as_object().unwrap();
    assert_eq!(tags.len(), attributes.len());
    for (key, value) in tags {
        let service = "unknown_service";
        for (value, expected) in [(value.as_str().unwrap(), 1), (r#"["a","other"]"#, 0)] {
            let (term, tag) = (format!("{key}={value}"), format!("{key}:{value}"));
            let zipkin = get(
                url("zipkin/api/v2/traces"),
                &[("serviceName", service), ("annotationQuery", &term)],
            )
            .await;
            let jaeger = get(url("jaeger/api/traces"), &[("service", service), ("tag", &tag)]).await;
            let found = [&zipkin, &jaeger["data"]].map(|traces| traces.as_array().unwrap().len());
            assert_eq!(found, [expected; 2], "{term}");
        }
        let found = get(url("zipkin/api/v2/traces"), &[("annotationQuery", key)]).await;
        assert_eq!(found.as_array().unwrap().len(), 1, "{key}");
    }
    node.stop().await;
}

#[tokio::test]
async fn zipkins_links_include_brokers_and_callers_without_spans() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), SETTINGS).await;
    let micros = now_unix_nanos() / 1_000 - 5_000_000;
    // Id, parent, kind, service, peer, and whether the span failed. Span 12 has another endpoint than its shared parent,
    // and call 7 has neither name nor end.
    let spans = [
        (1, 0, "SERVER", "api", "legacy", false),
        (2, 1, "PRODUCER", "api", "kafka", false),
        (3, 2, "CONSUMER", "mail", "kafka", true),
        (4, 1, "CLIENT", "api", "alias", true),
        (5, 4, "SERVER", "pay", "alias", false),
        (6, 5, "", "pay", "db", false),
        (7, 1, "CLIENT", "api", "", true),
        (7, 1, "SERVER", "shared", "", false),
        (8, 99, "CLIENT", "orphan", "", false),
        (10, 1, "PRODUCER", "api", "", false),
        (11, 10, "CONSUMER", "direct", "", false),
        (12, 7, "CLIENT", "shared", "", false),
    ];
    let spans = spans.map(|(id, parent, kind, service, peer, has_failed)| {
        json!({"traceId": "1", "id": id, "parentId": parent, "kind": kind, "timestamp": micros + id, "duration": (id != 7).then_some(1),
            "shared": id == 7 && kind == "SERVER",
            "localEndpoint": {"serviceName": service, "port": if id == 12 { 0 } else { 80 }},
            "remoteEndpoint": {"serviceName": peer},
            "tags": {"error": has_failed.then_some("boom")}})
    });
    post(
        format!("http://{}/api/v2/spans", node.addresses["zipkin"]),
        &json!(spans),
    )
    .await;
    let links = get(format!("http://{}/zipkin/api/v2/dependencies", node.http), &[]).await;
    let link = |link: &Value| {
        let [parent, child] = ["parent", "child"].map(|side| link[side].as_str().unwrap());
        format!(
            "{parent}>{child} {}/{}",
            link["errorCount"].as_u64().unwrap_or(0),
            link["callCount"]
        )
    };
    assert_eq!(
        Vec::from_iter(links.as_array().unwrap().iter().map(link)).join(", "),
        "api>direct 0/1, api>kafka 0/1, api>orphan 0/1, api>pay 1/1, api>shared 0/2, kafka>mail 1/1, legacy>api 0/1, pay>db 0/1"
    );
    node.stop().await;
}
