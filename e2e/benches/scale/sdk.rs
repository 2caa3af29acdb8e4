//! An application with OpenTelemetry's Rust SDK at its defaults: one batch of 512 spans in flight, and a queue of 2,048.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use opentelemetry::trace::{TraceContextExt as _, Tracer as _, TracerProvider as _};
use opentelemetry_otlp::WithExportConfig as _;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};

const SPANS_PER_TRACE: u64 = 10;

/// The SDK does not publish the number of its drops, so the spans that leave it are counted.
#[derive(Debug)]
struct Counting {
    exporter: opentelemetry_otlp::SpanExporter,
    acknowledged: Arc<AtomicU64>,
}

impl SpanExporter for Counting {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len() as u64;
        self.exporter.export(batch).await?;
        self.acknowledged.fetch_add(spans, Ordering::Relaxed);
        Ok(())
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

/// Makes `rate` spans a second for `length`. Returns their number, and how many of them were dropped.
pub(crate) async fn drops(endpoint: &str, rate: u32, length: Duration) -> anyhow::Result<(u64, u64)> {
    let acknowledged = Arc::<AtomicU64>::default();
    let exporter = opentelemetry_otlp::SpanExporter::builder().with_tonic();
    let exporter = Counting {
        exporter: exporter.with_endpoint(format!("http://{endpoint}")).build()?,
        acknowledged: Arc::clone(&acknowledged),
    };
    let provider = SdkTracerProvider::builder().with_batch_exporter(exporter).build();
    let application = move || {
        let (tracer, begun, mut made) = (provider.tracer("bench"), Instant::now(), 0);
        while begun.elapsed() < length {
            if made as f64 > begun.elapsed().as_secs_f64() * f64::from(rate) {
                std::thread::sleep(Duration::from_millis(1));
                continue;
            }
            let request = opentelemetry::Context::current_with_span(tracer.start("request"));
            (1..SPANS_PER_TRACE).for_each(|_| drop(tracer.start_with_context("call", &request)));
            made += SPANS_PER_TRACE;
        }
        provider.shutdown().map(|()| made)
    };
    let made = tokio::task::spawn_blocking(application).await??;
    Ok((made, made - acknowledged.load(Ordering::Relaxed)))
}
