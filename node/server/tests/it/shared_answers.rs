//! Tests that readers who send equal requests at once share an answer only if they may see the same spans.

use serde_json::{Value, json};

use crate::issuer::{Issuer, SigningKey};
use crate::live_limits::now_unix_nanos;
use crate::parts_and_links::merged;
use crate::single_node::start_with;
use crate::test_server::new_client;

const SETTINGS: &str = r#"{tenancy: {multitenancy_enabled: true}, access: {issuers: {sso: {audiences: [vivace], issuer: 'ISSUER'}},
    grants: [{name: teams, jwt: {issuer: sso}, tenants: [a, b], roles: [read], spans: '{ resource.service.name = "{claim.team}" }'},
        {name: owners, jwt: {issuer: sso, claims: {role: owner}}, tenants: [a, b], roles: [read, write]}]}}"#;

fn failed_request(service: &str, trace: u64) -> Value {
    let start = now_unix_nanos() as u64 - 1_000_000_000;
    let span = json!({
        "traceId": format!("{trace:032x}"), "spanId": format!("{trace:016x}"), "name": "GET /", "kind": 2, "status": {"code": 2},
        "startTimeUnixNano": start.to_string(), "endTimeUnixNano": (start + 1_000).to_string(),
    });
    let resource = json!({"attributes": [{"key": "service.name", "value": {"stringValue": service}}]});
    json!({"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": [span]}]}]})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_reader_of_a_crowd_gets_the_spans_of_their_tenant_and_view() {
    let folder = tempfile::tempdir().unwrap();
    let issuer = Issuer::start(None).await;
    let key = SigningKey::new("one");
    issuer.publish(&[&key]);
    let node = start_with(folder.path(), &SETTINGS.replace("ISSUER", &issuer.url)).await;
    let token = |claims: Value| key.sign(&merged(issuer.claims(0), &claims));
    let owner = token(json!({"role": "owner"}));
    let shop = token(json!({"team": "shop"}));
    let client = new_client();
    let send = async |tenant: &str, service: &str, trace: u64| {
        let post = client.post(format!("http://{}/v1/traces", node.otlp_http));
        let post = post.bearer_auth(&owner).header("x-scope-orgid", tenant);
        let response = post.json(&failed_request(service, trace)).send().await.unwrap();
        assert_eq!(response.status(), 200);
    };
    let requests_seen = async |path: &str, token: &str, tenant: &str| {
        let get = client.get(format!("http://{}{path}", node.http));
        let response = get.bearer_auth(token).header("x-scope-orgid", tenant).send().await;
        let answer: Value = response.unwrap().json().await.unwrap();
        let rows = answer["rows"].as_array().or(answer["groups"].as_array()).unwrap();
        rows.iter().map(|row| row["count"].as_f64().unwrap()).sum::<f64>()
    };

    for round in 1..=5_u32 {
        for (offset, tenant, service) in [(0, "a", "shop"), (1, "a", "bank"), (2, "a", "bank"), (3, "b", "bank")] {
            send(tenant, service, u64::from(4 * round + offset)).await;
        }
        let readers = [(&owner, "a", 3), (&shop, "a", 1), (&owner, "b", 1), (&shop, "b", 0)];
        let paths = ["/api/counts?by=service&since=1h", "/api/errors?since=1h"];
        let crowd = readers.iter().cycle().take(24).flat_map(|(token, tenant, per_round)| {
            paths.map(|path| (path, token.as_str(), *tenant, per_round * round))
        });
        let asking = crowd.map(async |(path, token, tenant, expected)| {
            let seen = requests_seen(path, token, tenant).await;
            assert_eq!(seen, f64::from(expected), "{path} of tenant {tenant}");
        });
        futures::future::join_all(asking).await;
    }
}
