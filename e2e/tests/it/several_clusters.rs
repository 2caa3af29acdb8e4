//! Queries that cover several clusters, each of which is one real node.

mod access;
mod answers;
mod failures;
mod split_oracle;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::ResourceSpans;
use prost::Message as _;
use serde_json::{Value, json};
use vivace_e2e::client::{http_client, with_query};
use vivace_e2e::process::Node;
use vivace_e2e::strict;

use crate::fixture::{Fixture, fixture};

pub(crate) struct Region {
    pub(crate) node: Node,
    fixture: Fixture,
}

/// A response of the query port.
#[derive(Debug)]
struct Response {
    status: u16,
    /// The codes and the reasons of a partial answer; empty for a complete one.
    codes: String,
    reasons: String,
    text: String,
}

impl Response {
    fn json(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        serde_json::from_str(&self.text).unwrap()
    }

    fn complete(&self) -> Value {
        assert_eq!(self.reasons, "", "{self:?}");
        self.json()
    }
}

impl Region {
    pub(crate) async fn start(name: &str, settings: Value) -> Self {
        Self::of(fixture(&format!("several_clusters::{name}"), settings)).await
    }

    async fn of(fixture: Fixture) -> Self {
        let node = fixture.start().await;
        Self { node, fixture }
    }

    /// The entry with which another cluster lists this one.
    pub(crate) fn entry(&self, name: &str) -> Value {
        json!({"name": name, "url": self.node.http_url(), "allow_plaintext": true})
    }

    pub(crate) async fn send(&self, resource_spans: Vec<ResourceSpans>, headers: &[(&str, &str)]) {
        let url = format!("{}/v1/traces", self.node.otlp_http_url());
        let request = http_client()
            .unwrap()
            .post(url)
            .header("content-type", "application/x-protobuf");
        let request = with_headers(request, headers).body(ExportTraceServiceRequest { resource_spans }.encode_to_vec());
        request.send().await.unwrap().error_for_status().unwrap();
    }

    /// Runs a command of `vivace` for all clusters.
    async fn run(&self, arguments: &[&str]) -> std::process::Output {
        let mut command = tokio::process::Command::new(&self.fixture.options.bin);
        command
            .args(arguments)
            .args(["--url", &self.node.http_url(), "--clusters", "all"]);
        command.output().await.unwrap()
    }

    async fn get(&self, path: &str, parameters: &[(&str, &str)], headers: &[(&str, &str)]) -> Response {
        let url = format!("{}{}", self.node.http_url(), with_query(path, parameters).unwrap());
        let response = strict::send(with_headers(http_client().unwrap().get(url), headers))
            .await
            .unwrap();
        let header = |name| {
            response
                .headers()
                .get(name)
                .map_or("", |value| value.to_str().unwrap())
                .to_owned()
        };
        Response {
            status: response.status().as_u16(),
            codes: header("x-vivace-partial-code"),
            reasons: header("x-vivace-partial"),
            text: response.text().await.unwrap(),
        }
    }
}

const ALL: (&str, &str) = ("x-vivace-clusters", "all");

fn with_headers(request: reqwest::RequestBuilder, headers: &[(&str, &str)]) -> reqwest::RequestBuilder {
    headers
        .iter()
        .fold(request, |request, (name, value)| request.header(*name, *value))
}

/// The settings of the cluster `eu`, which lists these others.
pub(crate) fn listing(clusters: impl IntoIterator<Item = Value>) -> Value {
    json!({"remote_clusters": {"local_name": "eu", "clusters": Value::from_iter(clusters)}})
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The name of a resource's service.
pub(crate) fn service_of(group: &ResourceSpans) -> &str {
    use opentelemetry_proto::tonic::common::v1::any_value::Value::StringValue;
    let name = group.resource.as_ref().unwrap().attributes[0].value.as_ref().unwrap();
    let Some(StringValue(name)) = &name.value else {
        panic!("{name:?}")
    };
    name
}
