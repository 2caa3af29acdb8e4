//! Tests on real nodes what is closed without a token: foreign host names, and a store whose section `access` is lost.

use std::net::SocketAddr;

use crate::cluster::until;
use crate::migration::assert_contains;
use crate::single_node::start_with;
use crate::test_server::{new_client, open};

async fn status(address: SocketAddr, path: &str, headers: &[(&str, &str)]) -> u16 {
    let request = new_client().get(format!("http://{address}{path}"));
    let request = headers
        .iter()
        .fold(request, |request, (name, value)| request.header(*name, *value));
    request.send().await.unwrap().status().as_u16()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_port_on_loopback_refuses_foreign_names() {
    let folder = tempfile::tempdir().unwrap();
    let admin = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let settings = format!(
        "listen: {{otlp_grpc: '127.0.0.1:0', otlp_http: '127.0.0.1:0', http: '127.0.0.1:0', admin: '{admin}', allowed_hosts: [proxy]}}
receivers: {{zipkin: {{address: 0}}, jaeger: {{grpc: 0, http: 0, sampling: {{http: 0}}}}, xray: {{tcp: 0}}}}
query: {{jaeger: {{address: 0, grpc: 0}}}}"
    );
    let node = start_with(folder.path(), &settings).await;
    for (port, address) in node.addresses.iter().chain([(&"admin", &admin)]) {
        assert_eq!(status(*address, "/", &[("host", "pages.example")]).await, 403, "{port}");
        for host in ["localhost", "proxy:8080"] {
            assert_ne!(status(*address, "/", &[("host", host)]).await, 403, "{port}");
        }
    }
    assert_eq!(
        status(admin, "/admin/v1/status", &[("origin", "https://pages.example")]).await,
        403
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sender_with_a_foreign_name_is_listed_in_its_own_tenants_status() {
    let folder = tempfile::tempdir().unwrap();
    let settings = "listen: {otlp_grpc: '127.0.0.1:0', otlp_http: '127.0.0.1:0', http: '127.0.0.1:0'}
receivers: {zipkin: {address: 0}, jaeger: {grpc: 0, http: 0}, xray: {tcp: 0, tenant: shop}}
tenancy: {multitenancy_enabled: true}";
    let node = start_with(folder.path(), settings).await;
    let client = reqwest::Client::new();
    let refusals_of = async |tenant: &str| {
        let request = client.get(format!("http://{}/api/status/ingest", node.http));
        let page = request.header("x-scope-orgid", tenant).send().await.unwrap();
        serde_json::from_str::<serde_json::Value>(&page.text().await.unwrap()).unwrap()["refused"].take()
    };
    let receivers = node.addresses.iter().filter(|(_, address)| **address != node.http);
    let mut count = 0;
    for (port, address) in receivers {
        let mut request = client.post(format!("http://{address}/"));
        if !port.starts_with("xray") {
            request = request.header("x-scope-orgid", "shop");
        }
        let response = request
            .header("host", "host.docker.internal:4318")
            .send()
            .await
            .unwrap();
        assert_eq!(response.status(), 403);
        count += 1;
        let refusal = refusals_of("shop").await[0].take();
        assert_eq!(refusal["count"], count, "{address}");
        let message = refusal["message"].as_str().unwrap();
        assert!(message.contains(r#""host.docker.internal""#), "{message}");
    }
    assert_eq!(count, 6);
    assert_eq!(refusals_of("bank").await, serde_json::json!([]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_port_serves_any_name_beyond_loopback_or_behind_tokens() {
    for (ip, mode, expected) in [
        ("0.0.0.0", "open", [200, 200]),
        ("127.0.0.1", "protect_reads", [200, 403]),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let settings = format!(
            "listen: {{otlp_grpc: '127.0.0.1:0', otlp_http: '{ip}:0', http: '{ip}:0'}}\naccess: {{mode: {mode}}}"
        );
        let node = start_with(folder.path(), &settings).await;
        let local = |address: SocketAddr| SocketAddr::from(([127, 0, 0, 1], address.port()));
        until("the node is ready", async || {
            status(local(node.http), "/ready", &[]).await == 200
        })
        .await;
        for (address, expected) in [node.http, node.otlp_http].into_iter().zip(expected) {
            assert_eq!(
                status(local(address), "/ready", &[("host", "traces.example")]).await,
                expected,
                "{mode}"
            );
        }
        node.stop().await;
    }
}

#[tokio::test]
async fn requests_in_plain_text_are_counted_without_probes() {
    let server = open("").await;
    for path in ["/ready", "/status/version", "/api/echo"] {
        server.page(path).await;
    }
    server.post(&[], "").await;
    let metrics = server.metrics.encode();
    for (port, count) in [("http", 1), ("otlp-http", 1), ("otlp-grpc", 0)] {
        assert_contains(
            &metrics,
            &format!("vivace_plaintext_requests_total{{port=\"{port}\"}} {count}\n"),
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_has_required_tokens_opens_only_for_a_written_mode() {
    let [store, first, second] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let with = |more: &str| {
        format!(
            "storage: {{filesystem: {{path: '{}'}}}}\n{more}",
            store.path().display()
        )
    };
    let is_recorded = || {
        let file = std::fs::read_to_string(store.path().join("catalog/policies.json"));
        file.is_ok_and(|text| text.contains("requires_tokens"))
    };
    for (folder, settings, expected) in [
        (&first, "access: {mode: protect_reads}", 401),
        (&first, "", 503),
        (&second, "cluster: {rebuild: true}", 503),
        (&second, "access: {mode: open}", 200),
        (&second, "", 200),
    ] {
        let node = start_with(folder.path(), &with(settings)).await;
        assert_eq!(status(node.http, "/api/search", &[]).await, expected, "{settings}");
        until("the bucket has the record", async || is_recorded() == (expected != 200)).await;
        node.stop().await;
    }
}
