//! The SDK's pipeline, and its exporter of OTLP/HTTP.
//!
//! `opentelemetry-otlp` would add the SDK of metrics to every build for the same POST. A batch that fails is dropped.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry::{KeyValue, SpanId, TraceId};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator, SdkTracerProvider, SpanData, SpanExporter};
use prost::Message as _;
use reqwest::Url;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use tokio::runtime::Handle;

use crate::{OWN_PREFIX, TRACER};

const PATH: &str = "/v1/traces";
/// The first that is set counts.
const HEADERS_VARIABLES: [&str; 2] = ["OTEL_EXPORTER_OTLP_TRACES_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS"];
/// The default of OTLP exporters.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// A receiver that is down delays the end of the process by this much at most.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The running pipeline. Dropping it blocks until the last spans are sent, which needs another thread of the runtime.
#[derive(Debug)]
pub struct ExportPipeline(SdkTracerProvider);

impl Drop for ExportPipeline {
    fn drop(&mut self) {
        // The exporter logs its own failures.
        let _ = self.0.shutdown_with_timeout(SHUTDOWN_TIMEOUT);
    }
}

/// The variables of OpenTelemetry that the SDK leaves to its caller.
#[derive(Debug, PartialEq)]
struct Environment {
    service: Option<String>,
    headers: HeaderMap,
}

impl Environment {
    /// `None` if the SDK is disabled. An empty variable counts as unset.
    fn read(variable: impl Fn(&str) -> Option<String>) -> anyhow::Result<Option<Self>> {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        if variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Ok(None);
        }
        let headers = HEADERS_VARIABLES.iter().find_map(|name| {
            let parsed = parse_headers(&variable(name)?);
            Some(parsed.with_context(|| format!("{name} must have the form name=value,name=value")))
        });
        Ok(Some(Self {
            service: variable("OTEL_SERVICE_NAME"),
            headers: headers.transpose()?.unwrap_or_default(),
        }))
    }
}

/// Switches self-tracing on for the process, on the current runtime. It follows the `OTEL_` variables, which may disable it.
///
/// Errors: an invalid endpoint or header, or a second call.
pub fn install(endpoint: &str, service: &'static str, instance: &str) -> anyhow::Result<Option<ExportPipeline>> {
    let Some(environment) = Environment::read(|name| std::env::var(name).ok())? else {
        return Ok(None);
    };
    let service = environment.service.unwrap_or_else(|| service.to_owned());
    let client = reqwest::Client::builder()
        .default_headers(environment.headers)
        // A redirect would take the headers to another host.
        .redirect(reqwest::redirect::Policy::none())
        .timeout(EXPORT_TIMEOUT);
    let resource = Resource::builder().with_service_name(service).with_attributes([
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("service.instance.id", instance.to_owned()),
    ]);
    let exporter = Exporter {
        url: traces_url(endpoint).context("the endpoint must be a URL such as http://collector:4318")?,
        client: client.build()?,
        resource: resource.build(),
        runtime: Handle::current(),
        is_failing: AtomicBool::new(false),
    };
    let provider = SdkTracerProvider::builder()
        .with_id_generator(OwnIds::default())
        .with_batch_exporter(exporter)
        .build();
    anyhow::ensure!(
        TRACER.set(provider.tracer("vivace")).is_ok(),
        "self-tracing is on already"
    );
    Ok(Some(ExportPipeline(provider)))
}

pub(crate) fn traces_url(endpoint: &str) -> Option<Url> {
    let mut url = Url::parse(endpoint).ok()?;
    let path = format!("{}{PATH}", url.path().trim_end_matches('/').trim_end_matches(PATH));
    url.set_path(&path);
    ["http", "https"].contains(&url.scheme()).then_some(url)
}

/// Parses `name=value,name=value`, whose values are percent-encoded.
pub(crate) fn parse_headers(text: &str) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for pair in text.split(',').filter(|pair| !pair.trim().is_empty()) {
        let (name, value) = pair.split_once('=')?;
        let value: Vec<u8> = percent_encoding::percent_decode_str(value.trim()).collect();
        let mut value = HeaderValue::from_bytes(&value).ok()?;
        value.set_sensitive(true);
        headers.insert(HeaderName::try_from(name.trim()).ok()?, value);
    }
    Some(headers)
}

/// Random ids, of which those of traces begin with [`OWN_PREFIX`].
#[derive(Debug, Default)]
pub(crate) struct OwnIds(RandomIdGenerator);

impl IdGenerator for OwnIds {
    fn new_trace_id(&self) -> TraceId {
        let mut id = self.0.new_trace_id().to_bytes();
        id[..OWN_PREFIX.len()].copy_from_slice(&OWN_PREFIX);
        TraceId::from_bytes(id)
    }

    fn new_span_id(&self) -> SpanId {
        self.0.new_span_id()
    }
}

#[derive(Debug)]
struct Exporter {
    url: Url,
    client: reqwest::Client,
    resource: Resource,
    /// The batch processor's thread has no reactor.
    runtime: Handle,
    /// An outage is logged once.
    is_failing: AtomicBool,
}

impl Exporter {
    async fn post(&self, body: Vec<u8>) -> anyhow::Result<()> {
        let request = self
            .client
            .post(self.url.clone())
            .header(CONTENT_TYPE, "application/x-protobuf")
            .body(body);
        let response = self.runtime.spawn(async move { request.send().await }).await?;
        let status = response.map_err(reqwest::Error::without_url)?.status();
        anyhow::ensure!(status.is_success(), "the receiver answers {status}");
        Ok(())
    }
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let resource_spans = group_spans_by_resource_and_scope(batch, &(&self.resource).into());
        let body = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
        let sent = self.post(body).await.map_err(|error| format!("{error:#}"));
        if let (false, Err(error)) = (self.is_failing.swap(sent.is_err(), Ordering::Relaxed), &sent) {
            tracing::warn!(%error, "self-tracing drops its spans until the endpoint takes them");
        }
        sent.map_err(OTelSdkError::InternalFailure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variables_for_traces_win_and_the_sdk_can_be_disabled() {
        let read = |disabled: &str| {
            Environment::read(|name| {
                Some(
                    match name {
                        "OTEL_SDK_DISABLED" => disabled,
                        "OTEL_SERVICE_NAME" => "store",
                        "OTEL_EXPORTER_OTLP_TRACES_HEADERS" => "key=traces",
                        _ => "key=all",
                    }
                    .to_owned(),
                )
            })
            .unwrap()
        };
        assert_eq!(read("TRUE"), None);
        let expected = Environment {
            service: Some("store".to_owned()),
            headers: parse_headers("key=traces").unwrap(),
        };
        assert_eq!(read("false"), Some(expected));
    }
}
