//! A client that drops an answer while it arrives, so that the allocator counts the node alone.

use std::collections::HashMap;
use std::net::SocketAddr;

use http_body_util::BodyExt as _;

use crate::requests::{Body, Request};

/// Enough for any refusal.
const KEPT_BYTES_MAX: usize = 4096;

pub(crate) struct Client {
    addresses: HashMap<&'static str, SocketAddr>,
    http: reqwest::Client,
    grpc: reqwest::Client,
}

impl Client {
    pub(crate) fn new(addresses: HashMap<&'static str, SocketAddr>) -> Self {
        let builder = || reqwest::Client::builder().tls_certs_only([]).no_gzip();
        Self {
            addresses,
            http: builder().build().unwrap(),
            grpc: builder().http2_prior_knowledge().build().unwrap(),
        }
    }

    pub(crate) async fn send_spans(&self, tenant: &str, path: &str, spans: Vec<u8>) {
        let request = self.http.post(format!("http://{}{path}", self.addresses["otlp-http"]));
        let request = request.header("content-type", "application/x-protobuf");
        let response = request
            .header("x-scope-orgid", tenant)
            .body(spans)
            .send()
            .await
            .unwrap();
        assert_eq!(response.status(), 200, "{}", response.text().await.unwrap());
    }

    pub(crate) async fn text(&self, request: &Request) -> String {
        self.response("empty", request).await.text().await.unwrap()
    }

    /// Errors: the refusal, in whichever form the protocol has it.
    pub(crate) async fn ask(&self, tenant: &str, request: &Request) -> Result<(), String> {
        let (mut head, mut body) = http::Response::from(self.response(tenant, request).await).into_parts();
        let mut kept = Vec::new();
        while let Some(frame) = body.frame().await {
            match frame.map_err(|error| error.to_string())?.into_data() {
                Ok(data) => kept.extend_from_slice(&data[..data.len().min(KEPT_BYTES_MAX - kept.len())]),
                Err(frame) => head.headers.extend(frame.into_trailers().unwrap()),
            }
        }
        let text = String::from_utf8_lossy(&kept).into_owned();
        match head.headers.get("grpc-status") {
            Some(code) if code != "0" => Err(head.headers["grpc-message"].to_str().unwrap().replace("%20", " ")),
            None if !head.status.is_success() || text.contains(r#""isError":true"#) => Err(text),
            _ => Ok(()),
        }
    }

    async fn response(&self, tenant: &str, request: &Request) -> reqwest::Response {
        let url = format!("http://{}{}", self.addresses["http"], request.path);
        let builder = match &request.body {
            Body::None => self.http.get(url),
            Body::Json(json) => self.http.post(url).json(json),
            Body::Forwarded(question) => self.http.post(url).body(question.clone()),
            Body::Call(message) => {
                let call = self.grpc.post(url).header("content-type", "application/grpc");
                call.body(wire::grpc::frame(message))
            }
        };
        let builder = request
            .header
            .iter()
            .fold(builder, |builder, [name, value]| builder.header(*name, *value));
        builder.header("x-scope-orgid", tenant).send().await.unwrap()
    }
}
