//! Zipkin's and Jaeger's ports on a complete node, and a client for them.

mod queries;
mod receivers;
mod refusals;
mod strategies;

use std::time::Duration;

use reqwest::{Method, RequestBuilder};
use serde_json::Value;

use crate::single_node::{Running, start_with};
use crate::test_server::{GrpcResponse, framed, grpc_call};

const JSON: &str = "application/json";
const THRIFT: &str = "application/x-thrift";
const POST_SPANS: &str = "/jaeger.api_v2.CollectorService/PostSpans";
const REPORT: &str = "/zipkin.proto3.SpanService/Report";
const STRATEGY: &str = "/jaeger.api_v2.SamplingManager/GetSamplingStrategy";

const SETTINGS: &str = "
receivers:
  zipkin: {address: 0, allowed_origins: ['https://shop.example']}
  jaeger: {grpc: 0, http: 0, udp_compact: 0, udp_binary: 0, tenant: agents, sampling: {http: 0, rate: 0.5}}
query: {jaeger: {address: 0, grpc: 0}, zipkin: {autocomplete_keys: [code]}, response_bytes_max: 64KiB}
limits: {defaults: {retention: 36500d, search_range_max: 7d}}
";

fn example(name: &str) -> Vec<u8> {
    std::fs::read(format!(
        "{}/../ingest/compat/fuzz/corpus/{name}",
        env!("CARGO_MANIFEST_DIR")
    ))
    .unwrap()
}

struct Node {
    running: Running,
    client: reqwest::Client,
    _data: tempfile::TempDir,
}

async fn start(settings: &str) -> Node {
    let data = tempfile::tempdir().unwrap();
    Node {
        running: start_with(&data.path().join("data"), settings).await,
        client: reqwest::Client::builder().tls_certs_only([]).build().unwrap(),
        _data: data,
    }
}

async fn status_and_text(request: RequestBuilder) -> (u16, String) {
    let response = request.send().await.unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting).await.unwrap();
}

fn send_datagram(address: std::net::SocketAddr, datagram: &[u8]) {
    std::net::UdpSocket::bind("127.0.0.1:0")
        .unwrap()
        .send_to(datagram, address)
        .unwrap();
}

/// The ids at a JSON pointer in each element of a list, without leading zeros.
fn ids(list: &Value, pointer: &str) -> String {
    let ids = list
        .as_array()
        .unwrap()
        .iter()
        .map(|item| item.pointer(pointer).unwrap().as_str().unwrap());
    Vec::from_iter(ids.map(|id| id.trim_start_matches('0'))).join(" ")
}

impl Node {
    /// `url` starts with the name of a port.
    fn request(&self, method: Method, url: &str) -> RequestBuilder {
        let (port, path) = url.split_once('/').unwrap();
        self.client
            .request(method, format!("http://{}/{path}", self.running.addresses[port]))
    }

    fn get(&self, url: &str) -> RequestBuilder {
        self.request(Method::GET, url)
    }

    fn post(&self, url: &str, content_type: &str, body: impl Into<Vec<u8>>) -> RequestBuilder {
        self.request(Method::POST, url)
            .header("content-type", content_type)
            .body(body.into())
    }

    async fn json(&self, url: &str) -> Value {
        let (status, text) = status_and_text(self.get(url)).await;
        assert_eq!(status, 200, "{url}: {text}");
        serde_json::from_str(&text).unwrap()
    }

    async fn call(&self, port: &str, path: &str, message: &[u8]) -> GrpcResponse {
        grpc_call(self.running.addresses[port], path, &[], framed(false, message)).await
    }

    async fn send(&self, spans: impl Into<Vec<u8>>) {
        assert_eq!(
            status_and_text(self.post("zipkin/api/v2/spans", JSON, spans)).await,
            (202, String::new())
        );
    }
}
