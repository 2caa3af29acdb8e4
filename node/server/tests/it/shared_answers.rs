//! Tests that readers who send equal requests at once share an answer only if they may see the same spans.

use serde_json::{Value, json};

use crate::live_limits::now_unix_nanos;
use crate::single_node::start_with;
use crate::test_server::new_client;

const OWNER: &str = "token-of-the-owners-0123456789abcdef";
const SHOP: &str = "token-of-the-shop-0123456789abcdef";
/// The digests come from: `printf %s TOKEN | sha256sum`.
const SETTINGS: &str = r#"
tenancy: {multitenancy_enabled: true}
access:
  grants:
    - name: owners
      token_sha256: ['bcb92a92ab26d5438f2a80f0948fdbce71066c50570e2fbd73a462a7243433f7']
      tenants: [a, b]
      roles: [read, write]
    - name: shop
      token_sha256: ['34e63fd5dfa08ee6362f3977123b8d451df16b78d558e7f583e617cfa8b19568']
      tenants: [a, b]
      roles: [read]
      spans: '{ resource.service.name = "shop" }'
"#;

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
    let node = start_with(folder.path(), SETTINGS).await;
    let client = new_client();
    let send = async |tenant: &str, service: &str, trace: u64| {
        let post = client.post(format!("http://{}/v1/traces", node.otlp_http));
        let post = post.bearer_auth(OWNER).header("x-scope-orgid", tenant);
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
        let readers = [(OWNER, "a", 3), (SHOP, "a", 1), (OWNER, "b", 1), (SHOP, "b", 0)];
        let paths = ["/api/counts?by=service&since=1h", "/api/errors?since=1h"];
        let crowd = readers
            .iter()
            .cycle()
            .take(24)
            .flat_map(|(token, tenant, per_round)| paths.map(|path| (path, *token, *tenant, per_round * round)));
        let asking = crowd.map(async |(path, token, tenant, expected)| {
            let seen = requests_seen(path, token, tenant).await;
            assert_eq!(seen, f64::from(expected), "{path} of tenant {tenant}");
        });
        futures::future::join_all(asking).await;
    }
}
