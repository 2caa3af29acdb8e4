//! The writes of the reader with a view: spans under the ids of foreign ones, and the outlines themselves.

use serde_json::{Value, json};
use test_spans::json::{attribute, merged, traces};

use super::TEAM;
use super::spans::{FIRST_REQUEST, SECRET};
use crate::cluster::{Member, http_client};
use crate::parts_and_links::{get, post, send};

/// The number of forged spans, each in a trace of its own.
pub(super) const SPANS: u64 = 10;

async fn write(node: &Member, path: &str, message: Vec<u8>) -> Value {
    let request = http_client()
        .post(format!("http://{}{path}", node.otlp_http))
        .body(message);
    send(
        request
            .bearer_auth(TEAM)
            .header("content-type", "application/x-protobuf"),
    )
    .await
}

/// Sends each kind of forgery as live spans and as an import. Those with a name guess the one in the request `guessed`,
/// which is right in one store. Returns the answers.
pub(super) async fn send_all(node: &Member, guessed: &Value) -> Vec<Value> {
    let outranking = json!([attribute(model::parts::ADDRESS_KEY, "x")]);
    let changes = [
        json!({"name": "", "attributes": outranking}),
        json!({"name": ""}),
        json!({"name": "", "endTimeUnixNano": 0, "status": {"code": 2}}),
        json!({"kind": 0, "attributes": outranking}),
        json!({}),
    ];
    let mut answers = Vec::new();
    for (at, change) in (0..SPANS).zip(changes.iter().cycle()) {
        let trace = FIRST_REQUEST + at;
        let lookup = || get(node.http, &format!("/api/v2/traces/{trace:x}")).bearer_auth(TEAM);
        let shown = send(lookup()).await;
        let mut groups = shown["trace"]["resourceSpans"].as_array().unwrap().iter();
        let outline = groups
            .rfind(|group| group.to_string().contains("vivace.foreign"))
            .unwrap();
        let ids = json!({"traceId": format!("{trace:032x}"), "spanId": format!("{:016x}", 3), "parentSpanId": format!("{:016x}", 2)});
        let span = merged(outline["scopeSpans"][0]["spans"][0].clone(), &ids);
        let mut real = guessed["resourceSpans"]
            .as_array()
            .unwrap()
            .iter()
            .map(|group| &group["scopeSpans"][0]["spans"][0]);
        let real = real
            .find(|real| real["traceId"] == ids["traceId"] && real["spanId"] == ids["spanId"])
            .unwrap();
        let named = merged(span.clone(), &json!({"name": real["name"]}));
        let mut request = traces("pay", &[merged(named, change)]);
        let scopes = request["resourceSpans"][0]["scopeSpans"].as_array_mut().unwrap();
        scopes.push(json!({"scope": outline["scopeSpans"][0]["scope"], "spans": [span]}));
        if at < SPANS / 2 {
            let answer = send(post(node.otlp_http, "/v1/traces", &request).bearer_auth(TEAM)).await;
            assert_eq!(answer["partialSuccess"]["rejectedSpans"], "1", "{answer}");
            answers.push(answer);
        } else {
            let message = wire::json::export_request(request.to_string().as_bytes()).unwrap();
            let receipt = write(node, "/v1/import", message).await;
            assert_eq!(
                (&receipt["stored"], &receipt["rejected"]),
                (&json!(1), &json!({"outline": 1}))
            );
        }
        let after = send(lookup()).await["trace"].take();
        let text = after.to_string();
        assert!(
            text.matches("(hidden)").count() == 1 && !text.contains(SECRET),
            "{text}"
        );
        answers.push(after);
    }
    answers
}
