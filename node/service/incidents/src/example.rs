//! The parts of example traces that a record keeps: their outlines, and the exception. They stay when thinning deletes the traces.

use std::collections::{BTreeMap, BTreeSet};

use comparison::answer::Kind;
use conventions::is_exception_event;
use model::SpanId;
use root_causes::Cause;
use serde::{Deserialize, Serialize};
use wire::tempopb::Trace;
use wire::tempopb::common::v1::KeyValue;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::trace::v1::Span;
use wire::tempopb::trace::v1::span::{Event, SpanKind};
use wire::tempopb::trace::v1::status::StatusCode;

const EXAMPLE_SPANS_MAX: usize = 25;
const NAME_CHARS_MAX: usize = 100;
const MESSAGE_CHARS_MAX: usize = 500;
/// A record is stored and sent in notifications, so its stack trace is short. That of an error group is only shown.
const RECORDED_STACK_CHARS_MAX: usize = 4_000;
const SHOWN_STACK_CHARS_MAX: usize = 64_000;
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
    /// After the start of the trace, without clock skew.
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
#[derive(Clone, Copy)]
struct Located<'a> {
    service: &'a str,
    namespace: &'a str,
    /// Spans of one resource share a clock.
    resource: &'a [KeyValue],
    span: &'a Span,
}

impl Located<'_> {
    fn is_error(&self) -> bool {
        let status = self.span.status.as_ref();
        status.is_some_and(|status| status.code == StatusCode::Error as i32)
    }

    fn nanos(&self) -> u64 {
        self.span
            .end_time_unix_nano
            .saturating_sub(self.span.start_time_unix_nano)
    }

    /// Its start below a parent that has been moved to `parent_start`. A span of another clock is moved into the middle of its parent
    /// if it begins before that, or if it answers a successful call after that has ended.
    fn start_below(&self, parent: &Self, parent_start: u64) -> u64 {
        let start = self.span.start_time_unix_nano;
        if self.resource == parent.resource {
            return start.saturating_add_signed(
                parent_start
                    .wrapping_sub(parent.span.start_time_unix_nano)
                    .cast_signed(),
            );
        }
        let is_answer = self.span.kind == SpanKind::Server as i32 && parent.span.kind == SpanKind::Client as i32;
        let slack = parent.nanos().checked_sub(self.nanos());
        let is_late = slack.is_some_and(|slack| start > parent_start.saturating_add(slack));
        match start < parent_start || (is_late && is_answer && !parent.is_error()) {
            true => parent_start.saturating_add(slack.unwrap_or(0) / 2),
            false => start,
        }
    }
}

/// The spans of a trace with their starts without clock skew. Parents precede their children.
fn without_skew(trace: &Trace) -> Vec<(Located<'_>, u64)> {
    let mut children: BTreeMap<&[u8], Vec<Located<'_>>> = BTreeMap::new();
    for one in spans_of(trace) {
        children.entry(&one.span.parent_span_id).or_default().push(one);
    }
    let ids = BTreeSet::from_iter(spans_of(trace).map(|one| &one.span.span_id[..]));
    let mut placed: Vec<(Located<'_>, u64)> = Vec::new();
    let mut next = 0;
    // Spans without a stored parent come first, and then any of a cycle.
    let mut parents = Vec::from_iter(children.keys().copied());
    parents.sort_by_key(|id| ids.contains(id));
    for id in parents {
        for top in children.remove(id).unwrap_or_default() {
            let start = top.span.start_time_unix_nano;
            placed.push((top, start));
        }
        while let Some(&(parent, parent_start)) = placed.get(next) {
            let below = children.remove(&parent.span.span_id[..]).unwrap_or_default();
            placed.extend(
                below
                    .into_iter()
                    .map(|one| (one, one.start_below(&parent, parent_start))),
            );
            next += 1;
        }
    }
    placed
}

impl Example {
    /// `None` if the trace has no spans.
    pub(crate) fn of(trace_id: &str, is_affected: bool, trace: &Trace) -> Option<Self> {
        let placed = without_skew(trace);
        let first = placed.iter().map(|(_, start)| *start).min()?;
        let outline = |(one, start): (Located<'_>, u64)| ExampleSpan {
            service: clipped(one.service, NAME_CHARS_MAX),
            namespace: clipped(one.namespace, NAME_CHARS_MAX),
            name: clipped(&one.span.name, NAME_CHARS_MAX),
            offset_micros: (start - first) / 1_000,
            duration_micros: one.nanos() / 1_000,
            is_error: one.is_error(),
        };
        let mut spans = Vec::from_iter(placed.into_iter().map(outline).enumerate());
        let span_count = spans.len();
        spans.sort_by_key(|(_, span)| std::cmp::Reverse((span.is_error, span.duration_micros)));
        spans.truncate(EXAMPLE_SPANS_MAX);
        spans.sort_by_key(|(at, span)| (span.offset_micros, *at));
        let spans = spans.into_iter().map(|(_, span)| span).collect();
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
            for event in one.span.events.iter().filter(|event| is_exception_event(&event.name)) {
                let message = text_of(&event.attributes, "exception.message");
                let first_line = message.lines().next().unwrap_or_default();
                let is_named = !first_line.is_empty() && error.contains(&clipped(first_line, NAME_CHARS_MAX));
                let exception = Self::recorded_in(event, &one, RECORDED_STACK_CHARS_MAX);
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
            let event = one.span.events.iter().rfind(|event| is_exception_event(&event.name))?;
            Some(Self::recorded_in(event, one, SHOWN_STACK_CHARS_MAX))
        };
        let failed = spans_of(trace).find(|one| one.span.span_id == span_id.0)?;
        let is_named = |exception: &Self| {
            let class = fingerprint::masked_type(&exception.r#type);
            !class.is_empty() && error.contains(&class)
        };
        let others = spans_of(trace).filter(|one| one.service == failed.service);
        last_of(&failed).or_else(|| others.filter_map(|one| last_of(&one)).find(is_named))
    }

    fn recorded_in(event: &Event, one: &Located<'_>, stack_chars_max: usize) -> Self {
        let text = |key: &str| text_of(&event.attributes, key);
        Self {
            service: clipped(one.service, NAME_CHARS_MAX),
            namespace: clipped(one.namespace, NAME_CHARS_MAX),
            r#type: clipped(text("exception.type"), NAME_CHARS_MAX),
            message: clipped(text("exception.message"), MESSAGE_CHARS_MAX),
            stack_trace: shortened(text("exception.stacktrace"), stack_chars_max),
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
            resource: attributes,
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

/// A stack trace that is too long loses the middle of each list of frames, because languages differ in which end has the place of the
/// error. The lines that are not indented, such as `Caused by`, stay if they fit.
fn shortened(stack_trace: &str, chars_max: usize) -> String {
    let length = stack_trace.chars().count();
    if length <= chars_max {
        return stack_trace.to_owned();
    }
    let lines = Vec::from_iter(stack_trace.lines());
    let is_frame = |line: &str| line.starts_with(char::is_whitespace);
    let keeping = |frames: usize| {
        let runs = lines.chunk_by(|line, next| is_frame(line) && is_frame(next));
        let kept = runs.flat_map(|run| match run.len() > 2 * frames + 1 {
            true => [&run[..frames], &["\t…"], &run[run.len() - frames..]].concat(),
            false => run.to_vec(),
        });
        Vec::from_iter(kept).join("\n")
    };
    let mut attempts = [64, 32, 16, 12, 8, 6, 4, 2, 1].into_iter().map(keeping);
    attempts
        .find(|text| text.chars().count() <= chars_max)
        .unwrap_or_else(|| {
            let end = String::from_iter(stack_trace.chars().skip(length - chars_max / 2));
            format!("{}\n…\n{end}", clipped(stack_trace, chars_max / 2))
        })
}

#[cfg(test)]
mod tests {
    use wire::tempopb::common::v1::AnyValue;
    use wire::tempopb::common::v1::Resource;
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
    fn a_long_stack_trace_keeps_each_cause_and_its_first_frames() {
        let frames = "\tat org.springframework.web.Filter.doFilter(Filter.java:116)\n".repeat(50);
        let whole =
            format!("Outer: no\n{frames}Caused by: Inner: why\n\tat shop.Cart.add(Cart.java:7)\n{frames}{frames}");
        assert_eq!(shortened(&whole, SHOWN_STACK_CHARS_MAX), whole);
        let short = shortened(&whole, RECORDED_STACK_CHARS_MAX);
        assert!(short.contains("Caused by: Inner: why\n\tat shop.Cart.add"), "{short}");
        assert!(short.chars().count() <= RECORDED_STACK_CHARS_MAX);
        assert_eq!(shortened("abcdefgh", 4), "ab\n…\ngh");
    }

    #[test]
    fn a_callee_with_a_wrong_clock_is_moved_into_its_call() {
        let batch = |service: &str, spans: &[(u8, SpanKind, u64, u64)]| {
            let span = |&(id, kind, start, millis): &(u8, SpanKind, u64, u64)| Span {
                span_id: vec![id],
                parent_span_id: vec![id - 1],
                name: id.to_string(),
                kind: kind as i32,
                start_time_unix_nano: start * 1_000_000,
                end_time_unix_nano: (start + millis) * 1_000_000,
                ..Span::default()
            };
            let name = KeyValue {
                key: "service.name".to_owned(),
                value: Some(AnyValue {
                    value: Some(Value::StringValue(service.to_owned())),
                }),
            };
            ResourceSpans {
                resource: Some(Resource {
                    attributes: vec![name],
                    ..Resource::default()
                }),
                scope_spans: vec![ScopeSpans {
                    spans: spans.iter().map(span).collect(),
                    ..ScopeSpans::default()
                }],
                ..ResourceSpans::default()
            }
        };
        for (callee_start, expected) in [(70, 7), (130, 7), (103, 3)] {
            let callee = [
                (3, SpanKind::Server, callee_start, 10),
                (4, SpanKind::Internal, callee_start + 1, 5),
            ];
            let caller = [(1, SpanKind::Server, 100, 30), (2, SpanKind::Client, 102, 20)];
            let trace = Trace {
                resource_spans: vec![batch("pay", &callee), batch("web", &caller)],
            };
            let spans = Example::of("1", true, &trace).unwrap().spans;
            let starts = Vec::from_iter(spans.iter().map(|span| (&*span.name, span.offset_micros / 1_000)));
            assert_eq!(starts, [("1", 0), ("2", 2), ("3", expected), ("4", expected + 1)]);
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
