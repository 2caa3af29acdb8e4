//! Flattens a trace into a list of spans in depth-first order, each with its position and identity.

use std::collections::{BTreeMap, HashMap};

use query::value::{SpanKind, Status};
use serde::{Serialize, Serializer};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use wire::tempopb::Trace;
use wire::tempopb::common::v1::KeyValue;
use wire::tempopb::common::v1::any_value::Value as Any;
use wire::tempopb::trace::v1::Span;

use super::Warning;
use crate::api::answer::llm::hex;

/// Maximum bytes of a trace's paths and identities. Each span repeats its service, its parent's name and the path from
/// the root, so a chain of 50,000 small spans would take 10 GB.
pub(super) const REPEATED_BYTES_MAX: usize = 32 << 20;

/// The key that matches spans across two traces, whose span ids always differ.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Identity {
    pub(super) service: String,
    pub(super) name: String,
    pub(super) kind: &'static str,
}

#[derive(Debug, Clone)]
pub(super) struct FlatSpan {
    pub(super) identity: Identity,
    /// `None` for roots and orphans.
    pub(super) parent: Option<Identity>,
    /// The index among its siblings of each span on the path from the root.
    pub(super) path: Vec<usize>,
    pub(super) start: u64,
    pub(super) end: u64,
    /// `None` if a timestamp is missing or the span ends before it starts.
    pub(super) duration_nanos: Option<i64>,
    pub(super) status: &'static str,
    pub(super) attributes: BTreeMap<String, Shown>,
}

/// A value in the JSON of a diff.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Shown {
    Scalar(Value),
    /// A list or a map, with sorted keys. As a [`Value`], a small map would take a hundred times its bytes.
    Nested(Box<RawValue>),
}

impl Shown {
    fn of(pair: &KeyValue) -> Self {
        let plain = Plain::of(pair);
        let shown = match plain.0 {
            Some(Any::ArrayValue(_) | Any::KvlistValue(_)) => to_raw_value(&plain).map(Self::Nested),
            _ => serde_json::to_value(plain).map(Self::Scalar),
        };
        shown.expect("all keys are strings")
    }
}

#[derive(Debug)]
pub(super) struct FlatTrace {
    pub(super) trace_id: String,
    pub(super) spans: Vec<FlatSpan>,
    pub(super) warnings: Vec<Warning>,
}

/// One side of a comparison.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Side {
    pub(crate) trace_id: String,
    pub(crate) span_count: usize,
}

impl FlatTrace {
    pub(super) fn side(&self) -> Side {
        Side {
            trace_id: self.trace_id.clone(),
            span_count: self.spans.len(),
        }
    }
}

/// `side` names the trace in warnings. `None` if the trace exceeds [`REPEATED_BYTES_MAX`].
pub(super) fn flatten(trace: &Trace, side: &str) -> Option<FlatTrace> {
    let mut spans: Vec<(&str, &Span)> = Vec::new();
    for resource in &trace.resource_spans {
        let attributes = resource.resource.iter().flat_map(|resource| &resource.attributes);
        let service = text_of(attributes, "service.name").unwrap_or_default();
        let of_resource = resource.scope_spans.iter().flat_map(|scope| &scope.spans);
        spans.extend(of_resource.map(|span| (service, span)));
    }
    spans.sort_by(|(_, a), (_, b)| {
        (a.start_time_unix_nano, &a.name, &a.span_id).cmp(&(b.start_time_unix_nano, &b.name, &b.span_id))
    });
    let trace_id = spans.first().map_or(String::new(), |(_, span)| hex(&span.trace_id));
    let mut by_id: HashMap<&[u8], usize> = HashMap::new();
    for (at, (_, span)) in spans.iter().enumerate() {
        by_id.entry(&span.span_id).or_insert(at);
    }
    let duplicates = spans.len() - by_id.len();
    let parents: Vec<Option<usize>> = spans
        .iter()
        .enumerate()
        .map(|(at, (_, span))| {
            by_id
                .get(&span.parent_span_id[..])
                .copied()
                .filter(|parent| *parent != at)
        })
        .collect();
    let mut children: Vec<Vec<usize>> = vec![Vec::new(); spans.len()];
    for (at, parent) in parents.iter().enumerate() {
        if let Some(parent) = parent {
            children[*parent].push(at);
        }
    }
    let mut flat = FlatTrace {
        trace_id,
        spans: Vec::with_capacity(spans.len()),
        warnings: warnings(&spans, side, duplicates),
    };
    let mut seen = vec![false; spans.len()];
    let (mut top, mut bytes_left) = (0, REPEATED_BYTES_MAX);
    let identity_bytes = |at: usize| spans[at].0.len() + spans[at].1.name.len();
    let roots = (0..spans.len()).filter(|at| parents[*at].is_none());
    // Spans in a cycle have no root and come last.
    for root in roots.chain(0..spans.len()) {
        if seen[root] {
            continue;
        }
        let mut stack = vec![(root, vec![top])];
        top += 1;
        while let Some((at, path)) = stack.pop() {
            if std::mem::replace(&mut seen[at], true) {
                continue;
            }
            let below: Vec<usize> = children[at].iter().copied().filter(|child| !seen[*child]).collect();
            let paths = below.len() * (path.len() + 1) * size_of::<usize>();
            bytes_left = bytes_left.checked_sub(paths + identity_bytes(at) + parents[at].map_or(0, identity_bytes))?;
            for (number, child) in below.into_iter().enumerate().rev() {
                stack.push((child, [&path[..], &[number]].concat()));
            }
            let parent = parents[at].map(|parent| identity(spans[parent]));
            flat.spans.push(flat_span(spans[at], parent, path));
        }
    }
    Some(flat)
}

fn warnings(spans: &[(&str, &Span)], side: &str, duplicates: usize) -> Vec<Warning> {
    let mut warnings = Vec::new();
    let mut warn = |code, message| warnings.push(Warning { code, message });
    if spans.is_empty() {
        warn("zero_span_trace", format!("the {side} trace has no spans"));
    }
    if duplicates > 0 {
        warn(
            "duplicate_span_id",
            format!("the {side} trace has {duplicates} spans whose id another span has too"),
        );
    }
    let invalid = spans.iter().filter(|(_, span)| duration(span).is_none()).count();
    if invalid > 0 {
        warn(
            "invalid_duration",
            format!("the {side} trace has {invalid} spans that end before they start or lack a time"),
        );
    }
    if spans.iter().any(|(_, span)| contains_id(&span.name)) {
        warn(
            "high_cardinality_span_name",
            "some span names hold ids, so equivalent spans do not match".to_owned(),
        );
    }
    warnings
}

/// Whether a word of the name is a long number or looks like a hash or UUID.
fn contains_id(name: &str) -> bool {
    let mut words = name.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    words.any(|word| {
        let digits = word.bytes().filter(u8::is_ascii_digit).count();
        let hex = word.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        (digits == word.len() && digits >= 6) || (hex && word.len() >= 16 && digits >= 2)
    })
}

fn identity((service, span): (&str, &Span)) -> Identity {
    Identity {
        service: service.to_owned(),
        name: span.name.clone(),
        kind: SpanKind::from_code(span.kind.into()).word(),
    }
}

fn flat_span(of: (&str, &Span), parent: Option<Identity>, path: Vec<usize>) -> FlatSpan {
    let span = of.1;
    FlatSpan {
        identity: identity(of),
        parent,
        path,
        start: span.start_time_unix_nano,
        end: span.end_time_unix_nano,
        duration_nanos: duration(span),
        status: Status::from_code(span.status.as_ref().map_or(0, |status| status.code).into()).word(),
        attributes: span
            .attributes
            .iter()
            .map(|pair| (pair.key.clone(), Shown::of(pair)))
            .collect(),
    }
}

fn duration(span: &Span) -> Option<i64> {
    let nanos = span.end_time_unix_nano.checked_sub(span.start_time_unix_nano)?;
    (span.start_time_unix_nano > 0).then(|| i64::try_from(nanos).ok())?
}

fn text_of<'a>(mut attributes: impl Iterator<Item = &'a KeyValue>, key: &str) -> Option<&'a str> {
    match attributes
        .find(|pair| pair.key == key)?
        .value
        .as_ref()?
        .value
        .as_ref()?
    {
        Any::StringValue(text) => Some(text),
        _ => None,
    }
}

/// An attribute's value as JSON, without OTLP's type names.
struct Plain<'a>(Option<&'a Any>);

impl<'a> Plain<'a> {
    fn of(pair: &'a KeyValue) -> Self {
        Self(pair.value.as_ref().and_then(|value| value.value.as_ref()))
    }
}

impl Serialize for Plain<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            None => serializer.serialize_unit(),
            Some(Any::StringValue(text)) => text.serialize(serializer),
            Some(Any::BoolValue(flag)) => flag.serialize(serializer),
            Some(Any::IntValue(int)) => int.serialize(serializer),
            Some(Any::DoubleValue(double)) if double.is_finite() => double.serialize(serializer),
            // JSON has no NaN or infinities, so they become strings.
            Some(Any::DoubleValue(double)) => serializer.collect_str(double),
            Some(Any::ArrayValue(items)) => {
                serializer.collect_seq(items.values.iter().map(|item| Plain(item.value.as_ref())))
            }
            Some(Any::KvlistValue(pairs)) => {
                let members = pairs.values.iter().map(|pair| (&pair.key, Plain::of(pair)));
                BTreeMap::from_iter(members).serialize(serializer)
            }
            Some(Any::BytesValue(bytes)) => hex(bytes).serialize(serializer),
        }
    }
}
