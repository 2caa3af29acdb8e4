//! Tests X-Ray's two ports on a complete node with tenants and tokens.

use std::time::Duration;

use serde_json::{Value, json};

use crate::access::{READ, READ_SHA256};
use crate::live_limits::now_unix_nanos;
use crate::single_node::{count_by_trace, start_with};
use crate::strict;
use crate::test_server::new_client;

const TRACE: &str = "1-6553f100-000102030405060708090a0b";

fn segment(id: &str) -> String {
    let now = now_unix_nanos() / 1_000_000_000;
    json!({"name": "cart", "id": id, "trace_id": TRACE, "start_time": now, "end_time": now}).to_string()
}

#[tokio::test]
async fn segments_of_both_ports_reach_the_configured_tenant() {
    let folder = tempfile::tempdir().unwrap();
    let settings = format!(
        "receivers: {{xray: {{udp: 0, tcp: 0, tenant: shop, rate: 0.5}}}}\ntenancy: {{multitenancy_enabled: true}}\n\
         access: {{grants: [{{name: a, token_sha256: [{READ_SHA256}], tenants: [shop, bank], roles: [read, write]}}]}}"
    );
    let node = start_with(folder.path(), &settings).await;
    let client = new_client();
    let post = |path: &str, body: &Value| {
        client
            .post(format!("http://{}{path}", node.addresses["xray-tcp"]))
            .json(body)
    };
    let call = async |request, status: u16| -> Value {
        let response = strict::send(request).await.unwrap();
        assert_eq!(response.status(), status);
        assert_eq!(response.headers().contains_key("x-amzn-errortype"), status != 200);
        serde_json::from_str(&response.text().await.unwrap()).unwrap()
    };

    let rules = call(post("/GetSamplingRules", &json!({})), 200).await;
    assert_eq!(rules["SamplingRuleRecords"][0]["SamplingRule"]["FixedRate"], 0.5);
    let targets = call(post("/SamplingTargets", &json!({})), 200).await;
    assert_eq!(targets["SamplingTargetDocuments"][0]["ReservoirQuota"], 1);

    let in_progress = segment("a3").replace('{', r#"{"in_progress":true,"#);
    let body = json!({"TraceSegmentDocuments": [segment("wrong"), segment("a1"), in_progress]});
    call(post("/TraceSegments", &body), 401).await;
    call(
        post("/TraceSegments", &body)
            .bearer_auth(READ)
            .header("origin", "https://shop.example"),
        403,
    )
    .await;
    call(post("/TraceSegments", &json!({})).bearer_auth(READ), 400).await;
    assert_eq!(
        call(post("/TraceSegments", &body).bearer_auth(READ), 200).await["UnprocessedTraceSegments"],
        json!([{"Id": "wrong", "ErrorCode": "InvalidSegment", "Message": "id is missing or invalid"}])
    );

    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    for datagram in [
        segment("a4"),
        format!("{{\"format\": \"json\", \"version\": 1}}\n{}", segment("a2")),
    ] {
        socket.send_to(datagram.as_bytes(), node.addresses["xray-udp"]).unwrap();
    }
    let trace = |tenant| {
        let get = client
            .get(format!("http://{}/api/traces/{TRACE}", node.http))
            .bearer_auth(READ);
        strict::send(
            get.header("x-scope-orgid", tenant)
                .header("accept", "application/protobuf"),
        )
    };
    let arrival = async {
        while count_by_trace(&trace("shop").await.unwrap().bytes().await.unwrap())
            .values()
            .sum::<usize>()
            != 3
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), arrival)
        .await
        .expect("the spans of both ports");
    assert_eq!(trace("bank").await.unwrap().status(), 404);
    node.stop().await;
}

#[tokio::test]
async fn streamed_subsegments_get_the_service_of_their_segment_in_any_order() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "receivers: {xray: {tcp: 0}}").await;
    let (client, now) = (new_client(), now_unix_nanos() / 1_000_000_000);
    // Segment `b0` of `pay` is called by subsegment `a2` of `cart`. The last row repeats the first.
    for (id, parent, service) in [
        ("a2", "a1", None),
        ("b1", "b0", None),
        ("a1", "a0", None),
        ("b0", "a2", Some("pay")),
        ("a0", "", Some("cart")),
        ("a3", "a0", None),
        ("a2", "a1", None),
    ] {
        let document = json!({"id": id, "parent_id": parent, "trace_id": TRACE, "start_time": now, "end_time": now,
            "name": service.unwrap_or("db"), "type": service.is_none().then_some("subsegment")});
        let post = client.post(format!("http://{}/TraceSegments", node.addresses["xray-tcp"]));
        let post = post.json(&json!({"TraceSegmentDocuments": [document.to_string()]}));
        assert_eq!(strict::send(post).await.unwrap().status(), 200);
    }
    let search = client.get(format!("http://{}/api/search?q=%7B%7D", node.http));
    let found: Value = serde_json::from_str(&strict::send(search).await.unwrap().text().await.unwrap()).unwrap();
    let expected = json!({"cart": {"spanCount": 4}, "pay": {"spanCount": 2}});
    assert_eq!(found["traces"][0]["serviceStats"], expected);
    node.stop().await;
}
