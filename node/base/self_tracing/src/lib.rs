//! Self-tracing: the spans that a node or the operator sends about its own work, by OpenTelemetry's SDK.
//!
//! ```text
//! Span ─► the SDK's sampler and batch processor (a thread, a bounded queue) ─► OTLP/HTTP
//! ```
//! The current span follows a future through [`Span::run`], a thread through [`propagate`], and a call through [`traceparent`].
//!
//! Invariants:
//! - Without [`install`] a span costs one atomic load: no allocation, no clock, no thread.
//! - Names and attributes are numbers and literals of the program, so they cannot hold a tenant's values. The one exception is
//!   [`Span::with_name`]. Log lines and error messages never reach a span, which is why this is no layer of `tracing`.
//! - Storing these spans makes no new ones: receiving is not traced, nor is work on blocks that have [only own traces](is_own).
//! - A request has a bounded number of spans in each process.

mod export;

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use futures::future::Either;
use opentelemetry::context::{FutureExt as _, WithContext};
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::{Span as _, SpanBuilder, SpanKind, Status, TraceContextExt as _};
use opentelemetry::{Context, KeyValue, Value};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracer;

pub use export::{ExportPipeline, install};

/// The header of W3C Trace Context. `tracestate` and baggage are the caller's text, and are not read.
pub const TRACEPARENT: &str = "traceparent";
/// The first bytes of the trace ids that begin here. Samplers read the last seven.
const OWN_PREFIX: [u8; 2] = [0x5e, 0x1f];
/// Steps, and calls, below one root. Both together are half of the SDK's queue.
const CHILDREN_MAX: usize = 512;

static TRACER: OnceLock<SdkTracer> = OnceLock::new();

/// Whether all trace ids from `min` to `max` are those of self-tracing, of this cluster or another.
pub fn is_own(min: &[u8; 16], max: &[u8; 16]) -> bool {
    min.starts_with(&OWN_PREFIX) && max.starts_with(&OWN_PREFIX)
}

/// The spans below one root. Calls are counted apart, so that thousands of reads leave room for later stages.
#[derive(Default)]
struct Children {
    steps: AtomicUsize,
    calls: AtomicUsize,
}

/// A span, which ends once it and the futures and threads that run in it are dropped. The default records nothing.
#[derive(Debug, Default)]
pub struct Span(Option<Context>);

impl Span {
    /// Begins a trace.
    pub fn root(name: &'static str) -> Self {
        Self::local_root(|| (SpanBuilder::from_name(name), Context::new()))
    }

    /// Begins a trace whose first step has just ended, for work that only this step shows to be worth tracing.
    #[allow(
        clippy::disallowed_methods,
        reason = "the SDK takes all other times of spans from this clock"
    )]
    pub fn root_after(name: &'static str, step: &'static str, took: Duration) -> Self {
        let Some(tracer) = TRACER.get() else {
            return Self(None);
        };
        let began = SystemTime::now() - took;
        let builder = |name: &'static str| SpanBuilder::from_name(name).with_start_time(began);
        let root = Self::local_root(|| (builder(name), Context::new()));
        if let Some(context) = &root.0 {
            builder(step).start_with_context(tracer, context).end();
        }
        root
    }

    /// The span of a request. It continues the caller's trace if `traceparent` is valid, and otherwise begins one.
    pub fn server(name: &'static str, traceparent: Option<&[u8]>) -> Self {
        Self::local_root(|| {
            let header = String::from_utf8_lossy(traceparent.unwrap_or_default()).into_owned();
            let headers = HashMap::from([(TRACEPARENT.to_owned(), header)]);
            let parent = TraceContextPropagator::new().extract_with_context(&Context::new(), &headers);
            (SpanBuilder::from_name(name).with_kind(SpanKind::Server), parent)
        })
    }

    /// A step of the current span. Outside of a trace it records nothing.
    pub fn child(name: &'static str) -> Self {
        Self::below_current(name, SpanKind::Internal)
    }

    /// As [`Span::child`], for a call to another process.
    pub fn client(name: &'static str) -> Self {
        Self::below_current(name, SpanKind::Client)
    }

    fn local_root(describe: impl FnOnce() -> (SpanBuilder, Context)) -> Self {
        Self(TRACER.get().and_then(|tracer| {
            let (builder, parent) = describe();
            let span = builder.start_with_context(tracer, &parent);
            span.is_recording()
                .then(|| parent.with_value(Children::default()).with_span(span))
        }))
    }

    fn below_current(name: &'static str, kind: SpanKind) -> Self {
        Self(TRACER.get().and_then(|tracer| {
            let parent = Context::current();
            let Children { steps, calls } = parent.get::<Children>()?;
            let earlier = if kind == SpanKind::Client { calls } else { steps }.fetch_add(1, Ordering::Relaxed);
            if earlier == CHILDREN_MAX {
                parent.span().set_attribute(KeyValue::new("vivace.truncated", true));
            }
            let builder = SpanBuilder::from_name(name).with_kind(kind);
            (earlier < CHILDREN_MAX).then(|| parent.with_span(builder.start_with_context(tracer, &parent)))
        }))
    }

    fn attribute(&self, key: &'static str, value: impl FnOnce() -> Value) {
        if let Some(context) = &self.0 {
            context.span().set_attribute(KeyValue::new(key, value()));
        }
    }

    pub fn set(&self, key: &'static str, number: impl TryInto<i64>) {
        self.attribute(key, || Value::I64(number.try_into().unwrap_or(i64::MAX)));
    }

    pub fn set_label(&self, key: &'static str, label: &'static str) {
        self.attribute(key, || label.into());
    }

    pub fn with(self, key: &'static str, number: impl TryInto<i64>) -> Self {
        self.set(key, number);
        self
    }

    /// Names a node, a shard or a cluster. The name must not come from a tenant.
    pub fn with_name(self, key: &'static str, name: impl Display) -> Self {
        self.attribute(key, || name.to_string().into());
        self
    }

    /// Marks the span as failed if `result` is an error. The message may quote a tenant, and is left to the log.
    pub fn record<T, E>(&self, result: Result<T, E>) -> Result<T, E> {
        if let (Some(context), Err(_)) = (&self.0, &result) {
            context.span().set_status(Status::error(""));
        }
        result
    }

    /// `work`, with this span as the current one whenever it is polled.
    pub fn run<F: Future>(&self, work: F) -> Either<WithContext<F>, F> {
        match &self.0 {
            Some(context) => Either::Left(work.with_context(context.clone())),
            None => Either::Right(work),
        }
    }

    /// In hexadecimal; `None` if the span records nothing.
    pub fn trace_id(&self) -> Option<String> {
        Some(self.0.as_ref()?.span().span_context().trace_id().to_string())
    }
}

fn current() -> Option<Context> {
    TRACER.get().map(|_| Context::current())
}

/// `work` for another thread, on which it runs in the span that is current now.
pub fn propagate<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let context = current();
    move || {
        let _attached = context.map(Context::attach);
        work()
    }
}

/// The header with which another process continues the current span; `None` outside of a trace.
pub fn traceparent() -> Option<String> {
    let (context, mut headers) = (current()?, HashMap::<String, String>::new());
    TraceContextPropagator::new().inject_context(&context, &mut headers);
    headers.remove(TRACEPARENT)
}

#[cfg(test)]
mod tests;
