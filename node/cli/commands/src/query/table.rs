//! Renders search results, tag names and tag values as tables.

use std::fmt::Write as _;

use query::field::{Field, scope_from_word};
use query::value::Static;
use quoting::terminal;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::common::v1::{AnyValue, KeyValue};
use wire::tempopb::{SearchResponse, SearchTagValuesV2Response, SearchTagsV2Response, Span, TraceSearchMetadata};

use super::tree::{cell, clip};
use super::{counted, time};

/// Maximum width of a cell, except in the last column.
const CELL_MAX: usize = 36;

/// The characters of a value that are shown on each side of a match.
const CONTEXT_CHARS: usize = 24;

/// Rows under a heading, each column as wide as its widest cell. The last column is never cut.
fn table(headings: &[&str], rows: &[Vec<String>]) -> String {
    let last = headings.len() - 1;
    let clipped = |row: &Vec<String>| -> Vec<String> {
        let cell = |(at, text): (usize, &String)| clip(text, if at == last { usize::MAX / 2 } else { CELL_MAX });
        row.iter().enumerate().map(cell).collect()
    };
    let header = headings.iter().map(|heading| (*heading).to_owned()).collect();
    let rows: Vec<_> = std::iter::once(&header).chain(rows).map(clipped).collect();
    usage::text::columns(&rows, headings.len())
}

/// One line per trace, followed by its matching spans.
pub(super) fn print_search(found: &SearchResponse) -> String {
    if found.traces.is_empty() {
        return "nothing found\n".to_owned();
    }
    let mut rows = Vec::new();
    for trace in &found.traces {
        let matched: u32 = trace.span_sets.iter().map(|set| set.matched).sum();
        rows.push(vec![
            trace.trace_id.clone(),
            time::instant(trace.start_time_unix_nano),
            duration_of(trace),
            matched.to_string(),
            trace.root_service_name.clone(),
            trace.root_trace_name.clone(),
        ]);
        for set in &trace.span_sets {
            let group = pairs(&set.attributes);
            if !group.is_empty() {
                rows.push(vec![
                    format!("  {group}"),
                    String::new(),
                    String::new(),
                    set.matched.to_string(),
                ]);
            }
            rows.extend(set.spans.iter().map(span_row));
        }
    }
    let headings = ["TRACE", "START", "DURATION", "SPANS", "SERVICE", "NAME"];
    let mut out = table(&headings, &rows);
    if let Some(metrics) = &found.metrics {
        let _ = writeln!(
            out,
            "\n{}; looked at {} spans in {} of {} jobs, {} bytes read",
            counted(found.traces.len(), "trace"),
            metrics.inspected_spans,
            metrics.completed_jobs,
            metrics.total_jobs,
            metrics.inspected_bytes
        );
    }
    out
}

fn duration_of(trace: &TraceSearchMetadata) -> String {
    match trace.duration_ms {
        0 => "<1ms".to_owned(),
        millis => time::duration(u64::from(millis) * 1_000_000),
    }
}

/// Rows that are printed one by one have columns of a fixed width.
fn followed_line([trace, start, duration, service, name]: [&str; 5]) -> String {
    format!("{trace:32}  {start:24}  {duration:8}  {service:20}  {name}")
}

pub(super) fn followed_headings() -> String {
    followed_line(["TRACE", "START", "DURATION", "SERVICE", "NAME"])
}

pub(super) fn followed_row(trace: &TraceSearchMetadata) -> String {
    followed_line([
        &cell(&trace.trace_id),
        &time::instant(trace.start_time_unix_nano),
        &duration_of(trace),
        &clip(&trace.root_service_name, CELL_MAX),
        &cell(&trace.root_trace_name),
    ])
}

/// One line for each attribute in which `wanted` was found.
pub(super) fn print_matches(found: &SearchResponse, wanted: &str) -> String {
    let mut rows = Vec::new();
    for trace in &found.traces {
        for span in trace.span_sets.iter().flat_map(|set| &set.spans) {
            let matched = span.attributes.iter().map(|pair| {
                let value = pair.value.as_ref().map_or_else(String::new, text);
                format!("{}={}", pair.key, excerpt(&value, wanted))
            });
            let mut matched = Vec::from_iter(matched);
            if span.name.contains(wanted) && span.attributes.iter().all(|pair| pair.key != "name") {
                matched.push(format!("name={}", excerpt(&span.name, wanted)));
            }
            let (start, service) = (time::instant(span.start_time_unix_nano), &trace.root_service_name);
            let row = |matched| vec![trace.trace_id.clone(), start.clone(), service.clone(), matched];
            rows.extend(matched.into_iter().map(row));
        }
    }
    if rows.is_empty() {
        return format!(
            "nothing found: no attribute, name or status message contains {}\n",
            terminal::line(&Static::str(wanted).to_string())
        );
    }
    table(&["TRACE", "START", "ROOT SERVICE", "MATCH"], &rows)
}

/// The first occurrence of `wanted` with its surroundings.
fn excerpt(value: &str, wanted: &str) -> String {
    let (before, rest) = value.split_at(value.find(wanted).unwrap_or(0));
    let before = clip(&String::from_iter(cell(before).chars().rev()), CONTEXT_CHARS);
    String::from_iter(before.chars().rev()) + &clip(rest, cell(wanted).chars().count() + CONTEXT_CHARS)
}

fn span_row(span: &Span) -> Vec<String> {
    vec![
        format!("  {}", span.span_id),
        time::instant(span.start_time_unix_nano),
        time::duration(span.duration_nanos),
        String::new(),
        String::new(),
        format!("{} {}", span.name, pairs(&span.attributes)).trim().to_owned(),
    ]
}

/// Formats attributes as `key=value key=value`.
pub(super) fn pairs(attributes: &[KeyValue]) -> String {
    let pairs: Vec<String> = attributes
        .iter()
        .map(|pair| format!("{}={}", pair.key, pair.value.as_ref().map_or_else(String::new, text)))
        .collect();
    pairs.join(" ")
}

fn text(value: &AnyValue) -> String {
    match &value.value {
        None => String::new(),
        Some(Value::StringValue(text)) => text.clone(),
        Some(Value::BoolValue(value)) => value.to_string(),
        Some(Value::IntValue(value)) => value.to_string(),
        Some(Value::DoubleValue(value)) => Static::Float(*value).display(),
        Some(Value::ArrayValue(items)) => format!("[{}]", items.values.iter().map(text).collect::<Vec<_>>().join(", ")),
        Some(Value::KvlistValue(pairs)) => format!("{{{}}}", self::pairs(&pairs.values)),
        Some(Value::BytesValue(bytes)) => bytes.iter().map(|byte| format!("{byte:02x}")).collect(),
    }
}

/// One line for each name, as a query spells it.
pub(super) fn print_tags(found: &SearchTagsV2Response) -> String {
    let mut out = String::new();
    for scope in &found.scopes {
        for tag in &scope.tags {
            let field = match scope_from_word(&scope.name) {
                Some(scope) => Field::attribute(Some(scope), tag).to_string(),
                None => tag.clone(),
            };
            let _ = writeln!(out, "{}", terminal::line(&field));
        }
    }
    out
}

pub(super) fn print_values(found: &SearchTagValuesV2Response) -> String {
    let rows: Vec<Vec<String>> = found
        .tag_values
        .iter()
        .map(|value| vec![value.r#type.clone(), value.value.clone()])
        .collect();
    if rows.is_empty() {
        return "no values\n".to_owned();
    }
    table(&["TYPE", "VALUE"], &rows)
}
