//! Gives the attributes of a search answer one type per key, as table columns need.
//!
//! Grafana creates a column for each attribute that a search returns, and takes the column's type from one of the
//! values. Its data source panics on a value of another type, which happens when services use one key for different
//! things, and on every list. So if the values of a key differ in type or include a list, they are all converted to
//! text.

use std::collections::{HashMap, HashSet};

use wire::tempopb::TraceSearchMetadata;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::common::v1::{AnyValue, KeyValue};

use super::llm::plain;

/// The type of a table column.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Text,
    Number,
    Bool,
}

impl Column {
    /// `None` for a value that no column can hold as it is.
    fn of(value: &AnyValue) -> Option<Self> {
        match value.value.as_ref()? {
            Value::StringValue(_) => Some(Self::Text),
            Value::IntValue(_) | Value::DoubleValue(_) => Some(Self::Number),
            Value::BoolValue(_) => Some(Self::Bool),
            Value::ArrayValue(_) | Value::KvlistValue(_) | Value::BytesValue(_) => None,
        }
    }
}

/// Converts to text the values of keys that have several types, or lists, in these traces.
pub(crate) fn unify_types(traces: &mut [TraceSearchMetadata]) {
    let mut columns: HashMap<&str, Column> = HashMap::new();
    let mut mixed: HashSet<String> = HashSet::new();
    for KeyValue { key, value } in traces.iter().flat_map(|trace| &trace.span_sets).flat_map(|set| {
        let of_spans = set.spans.iter().flat_map(|span| &span.attributes);
        set.attributes.iter().chain(of_spans)
    }) {
        let column = value.as_ref().and_then(Column::of);
        let fits_column = column.is_some_and(|column| *columns.entry(key).or_insert(column) == column);
        if !fits_column && !mixed.contains(key) {
            mixed.insert(key.clone());
        }
    }
    if mixed.is_empty() {
        return;
    }
    for set in traces
        .iter_mut()
        .flat_map(|trace| trace.span_set.iter_mut().chain(&mut trace.span_sets))
    {
        let of_spans = set.spans.iter_mut().flat_map(|span| &mut span.attributes);
        for attribute in set.attributes.iter_mut().chain(of_spans) {
            if mixed.contains(&attribute.key) {
                attribute.value = attribute.value.as_ref().map(as_text);
            }
        }
    }
}

/// The value as text; a list as JSON, as Grafana shows lists in a trace.
pub(crate) fn as_text(value: &AnyValue) -> AnyValue {
    let text = match plain(value) {
        serde_json::Value::String(text) => text,
        other => other.to_string(),
    };
    AnyValue {
        value: Some(Value::StringValue(text)),
    }
}

#[cfg(test)]
mod tests {
    use query::value::Static;
    use wire::tempopb::{Span, SpanSet};

    use super::super::any_value;
    use super::*;

    fn attributes(pairs: &[(&str, Static)]) -> Vec<KeyValue> {
        let pair = |(key, value): &(&str, Static)| KeyValue {
            key: (*key).to_owned(),
            value: Some(any_value(value)),
        };
        pairs.iter().map(pair).collect()
    }

    fn trace(group: &[(&str, Static)], spans: &[&[(&str, Static)]]) -> TraceSearchMetadata {
        let span = |pairs: &&[(&str, Static)]| Span {
            attributes: attributes(pairs),
            ..Span::default()
        };
        let set = SpanSet {
            spans: spans.iter().map(span).collect(),
            attributes: attributes(group),
            matched: 0,
        };
        TraceSearchMetadata {
            span_set: Some(set.clone()),
            span_sets: vec![set],
            ..TraceSearchMetadata::default()
        }
    }

    #[test]
    fn a_column_has_one_type() {
        let list = |items: &[Static]| Static::List(items.into());
        let (int, text) = (Static::Int, Static::str);
        let sent = [
            trace(
                &[("by(.a)", Static::Nil), ("count()", int(1))],
                &[
                    &[("code", int(200)), ("n", int(1))],
                    &[("n", Static::Float(0.5)), ("ok", Static::Bool(true))],
                ],
            ),
            trace(
                &[("by(.a)", int(5)), ("count()", int(2))],
                &[
                    &[("code", text("200")), ("tags", list(&[text("a"), text("b\"")]))],
                    &[("tags", text("c"))],
                ],
            ),
        ];
        let expected = [
            trace(
                &[("by(.a)", text("nil")), ("count()", int(1))],
                &[
                    &[("code", text("200")), ("n", int(1))],
                    &[("n", Static::Float(0.5)), ("ok", Static::Bool(true))],
                ],
            ),
            trace(
                &[("by(.a)", text("5")), ("count()", int(2))],
                &[
                    &[("code", text("200")), ("tags", text(r#"["a","b\""]"#))],
                    &[("tags", text("c"))],
                ],
            ),
        ];
        let mut unified = sent;
        unify_types(&mut unified);
        assert_eq!(unified, expected);
    }
}
