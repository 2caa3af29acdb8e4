//! The parts of example traces that a record keeps: their outlines, and the exception. They stay when thinning deletes the traces.

use comparison::answer::Kind;
use comparison::changes::Cause;
use model::SpanId;
use serde::{Deserialize, Serialize};
use wire::tempopb::Trace;
use wire::tempopb::common::v1::KeyValue;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::trace::v1::Span;
use wire::tempopb::trace::v1::span::Event;
use wire::tempopb::trace::v1::status::StatusCode;

const EXAMPLE_SPANS_MAX: usize = 25;
const NAME_CHARS_MAX: usize = 100;
const MESSAGE_CHARS_MAX: usize = 500;
/// A longer stack trace loses its middle, because languages differ in which end has the place of the error.
const STACK_CHARS_MAX: usize = 4_000;
const NAMESPACE: [&str; 2] = ["k8s.namespace.name", "service.namespace"];

/// The outline of a trace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Example {
    pub trace_id: String,
    /// False for a trace of the baseline.
    pub is_affected: bool,
    pub span_count: usize,
    /// The failed and the longest spans, by their start.
    pub spans: Vec<ExampleSpan>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ExampleSpan {
    pub service: String,
    pub namespace: String,
    pub name: String,
    /// After the start of the trace.
    pub offset_micros: u64,
    pub duration_micros: u64,
    pub is_error: bool,
}

/// The exception of an affected request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Exception {
    /// The service that has recorded it.
    pub service: String,
    pub namespace: String,
    pub r#type: String,
    pub message: String,
    pub stack_trace: String,
}

/// A span with the names of its resource.
struct Located<'a> {
    service: &'a str,
    namespace: &'a str,
    span: &'a Span,
}

impl Located<'_> {
    fn is_error(&self) -> bool {
        let status = self.span.status.as_ref();
        status.is_some_and(|status| status.code == StatusCode::Error as i32)
    }
}

impl Example {
    /// `None` if the trace has no spans.
    pub(crate) fn of(trace_id: &str, is_affected: bool, trace: &Trace) -> Option<Self> {
        let start = spans_of(trace).map(|one| one.span.start_time_unix_nano).min()?;
        let outline = |one: Located<'_>| ExampleSpan {
            service: clipped(one.service, NAME_CHARS_MAX),
            namespace: clipped(one.namespace, NAME_CHARS_MAX),
            name: clipped(&one.span.name, NAME_CHARS_MAX),
            offset_micros: (one.span.start_time_unix_nano - start) / 1_000,
            duration_micros: one
                .span
                .end_time_unix_nano
                .saturating_sub(one.span.start_time_unix_nano)
                / 1_000,
            is_error: one.is_error(),
        };
        let mut spans = Vec::from_iter(spans_of(trace).map(outline));
        let span_count = spans.len();
        spans.sort_by_key(|span| std::cmp::Reverse((span.is_error, span.duration_micros)));
        spans.truncate(EXAMPLE_SPANS_MAX);
        spans.sort_by_key(|span| span.offset_micros);
        Some(Self {
            trace_id: trace_id.to_owned(),
            is_affected,
            span_count,
            spans,
        })
    }
}

impl Exception {
    /// The exception with the cause's error, or else the one that was thrown first in a failed span. Callers throw theirs later.
    /// A slow request may fail for any other reason, so only a cause of errors has one.
    pub(crate) fn of(trace: &Trace, cause: &Cause) -> Option<Self> {
        if cause.kind != Kind::Errors {
            return None;
        }
        let error = cause.error_message.as_deref().unwrap_or_default();
        let mut candidates = Vec::new();
        for one in spans_of(trace) {
            for event in one.span.events.iter().filter(|event| event.name == "exception") {
                let message = text_of(&event.attributes, "exception.message");
                let first_line = message.lines().next().unwrap_or_default();
                let is_named = !first_line.is_empty() && error.contains(&clipped(first_line, NAME_CHARS_MAX));
                let exception = Self::recorded_in(event, &one);
                if is_named || one.is_error() {
                    let rank = (!is_named, one.service != cause.service, event.time_unix_nano);
                    candidates.push((rank, exception));
                }
            }
        }
        let (_, exception) = candidates.into_iter().min_by_key(|(rank, _)| *rank)?;
        Some(exception)
    }

    /// The last exception of a failed span. A span without one has the `error` of another span of its service.
    pub fn of_span(trace: &Trace, span_id: SpanId, error: &str) -> Option<Self> {
        let last_of = |one: &Located<'_>| {
            let event = one.span.events.iter().rfind(|event| event.name == "exception")?;
            Some(Self::recorded_in(event, one))
        };
        let failed = spans_of(trace).find(|one| one.span.span_id == span_id.0)?;
        let is_named = |exception: &Self| !exception.r#type.is_empty() && error.contains(&exception.r#type);
        let others = spans_of(trace).filter(|one| one.service == failed.service);
        last_of(&failed).or_else(|| others.filter_map(|one| last_of(&one)).find(is_named))
    }

    fn recorded_in(event: &Event, one: &Located<'_>) -> Self {
        let text = |key: &str| text_of(&event.attributes, key);
        Self {
            service: clipped(one.service, NAME_CHARS_MAX),
            namespace: clipped(one.namespace, NAME_CHARS_MAX),
            r#type: clipped(text("exception.type"), NAME_CHARS_MAX),
            message: clipped(text("exception.message"), MESSAGE_CHARS_MAX),
            stack_trace: without_middle(text("exception.stacktrace")),
        }
    }
}

fn spans_of(trace: &Trace) -> impl Iterator<Item = Located<'_>> {
    trace.resource_spans.iter().flat_map(|batch| {
        let attributes = batch.resource.as_ref().map_or(&[][..], |resource| &resource.attributes);
        let service = text_of(attributes, "service.name");
        let mut namespaces = NAMESPACE.iter().map(|key| text_of(attributes, key));
        let namespace = namespaces.find(|name| !name.is_empty()).unwrap_or_default();
        let spans = batch.scope_spans.iter().flat_map(|scope| &scope.spans);
        spans.map(move |span| Located {
            service,
            namespace,
            span,
        })
    })
}

/// Empty if the attribute is absent or no text.
fn text_of<'a>(attributes: &'a [KeyValue], key: &str) -> &'a str {
    let attribute = attributes.iter().find(|pair| pair.key == key);
    match attribute.and_then(|pair| pair.value.as_ref()?.value.as_ref()) {
        Some(Value::StringValue(text)) => text,
        _ => "",
    }
}

fn clipped(text: &str, chars_max: usize) -> String {
    text.chars().take(chars_max).collect()
}

fn without_middle(stack_trace: &str) -> String {
    let length = stack_trace.chars().count();
    if length <= STACK_CHARS_MAX {
        return stack_trace.to_owned();
    }
    let end = String::from_iter(stack_trace.chars().skip(length - STACK_CHARS_MAX / 2));
    format!("{}\n…\n{end}", clipped(stack_trace, STACK_CHARS_MAX / 2))
}

#[cfg(test)]
mod tests {
    use wire::tempopb::common::v1::AnyValue;
    use wire::tempopb::trace::v1::{ResourceSpans, ScopeSpans, Status};

    use super::*;

    fn throwing(message: &str, time_unix_nano: u64) -> Span {
        let attribute = KeyValue {
            key: "exception.message".to_owned(),
            value: Some(AnyValue {
                value: Some(Value::StringValue(message.to_owned())),
            }),
        };
        Span {
            events: vec![Event {
                name: "exception".to_owned(),
                time_unix_nano,
                attributes: vec![attribute],
                ..Event::default()
            }],
            status: Some(Status {
                code: StatusCode::Error as i32,
                ..Status::default()
            }),
            ..Span::default()
        }
    }

    #[test]
    fn a_cause_of_errors_gets_its_own_exception_or_the_first_and_a_slow_one_gets_none() {
        let scope = ScopeSpans {
            spans: vec![throwing("later", 2), throwing("first", 1)],
            ..ScopeSpans::default()
        };
        let trace = Trace {
            resource_spans: vec![ResourceSpans {
                scope_spans: vec![scope],
                ..ResourceSpans::default()
            }],
        };
        for (kind, error, expected) in [
            (Kind::Errors, None, Some("first")),
            (Kind::Errors, Some("Timeout: later"), Some("later")),
            (Kind::Time, None, None),
        ] {
            let mut cause = Cause::default();
            cause.kind = kind;
            cause.error_message = error.map(str::to_owned);
            let message = Exception::of(&trace, &cause).map(|exception| exception.message);
            assert_eq!(message.as_deref(), expected);
        }
    }
}
