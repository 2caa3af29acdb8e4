//! Renders a trace as a call tree with durations and a timeline.
//!
//! Parents precede their children, and siblings are sorted by start time. Spans with a missing parent are marked and
//! drawn as roots. Below the tree, each failed span has a line with the reason.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Write as _;

use quoting::terminal;
use wire::tempopb::Trace;
use wire::tempopb::common::v1::KeyValue;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::trace::v1::{ResourceSpans, Span};

use super::{Screen, counted, time};

/// Minimum and maximum width of the timeline bar, in columns.
const BAR_MIN: usize = 20;
const BAR_MAX: usize = 60;
/// Deeper spans are drawn at this depth, so that the indentation leaves space for names.
const DEPTH_MAX: usize = 20;
const NAME_MAX: usize = 44;
/// A status message may be a whole stack trace.
const MESSAGE_MAX: usize = 300;

struct Line<'a> {
    service: &'a str,
    /// The box-drawing prefix before the name.
    branch: String,
    span: &'a Span,
    is_orphan: bool,
    has_failed: bool,
}

pub(super) fn print(trace: &Trace, screen: Screen) -> String {
    let spans: Vec<(&str, &Span)> = trace
        .resource_spans
        .iter()
        .flat_map(|resource| {
            let service = service_name(resource);
            let spans = resource.scope_spans.iter().flat_map(|scope| &scope.spans);
            spans.map(move |span| (service, span))
        })
        .collect();
    let Some(start) = spans.iter().map(|(_, span)| span.start_time_unix_nano).min() else {
        return "an empty trace\n".to_owned();
    };
    let end = spans
        .iter()
        .map(|(_, span)| span.end_time_unix_nano.max(span.start_time_unix_nano))
        .fold(start, u64::max);
    let lines = lines(&spans);
    let services: HashSet<&str> = spans.iter().map(|(service, _)| *service).collect();
    let id = spans.first().map_or(String::new(), |(_, span)| hex(&span.trace_id));
    let mut out = format!(
        "trace {id}  {}  {}  {}  {}\n\n",
        counted(spans.len(), "span"),
        counted(services.len(), "service"),
        time::duration(end - start),
        time::instant(start)
    );
    let names: Vec<String> = lines.iter().map(name).collect();
    let service_width = widest(lines.iter().map(|line| line.service)).clamp(7, 24);
    let name_width = widest(&names).min(NAME_MAX + 2 * DEPTH_MAX);
    let took: Vec<String> = lines.iter().map(|line| length(line.span)).collect();
    let took_width = widest(&took);
    let used = service_width + name_width + took_width + 6;
    let bar_width = screen.width.saturating_sub(used).clamp(BAR_MIN, BAR_MAX);
    for ((line, name), took) in lines.iter().zip(&names).zip(&took) {
        let bar = bar(line.span, start, end, bar_width);
        let (name, bar) = if line.has_failed {
            (screen.red(&fit(name, name_width)), screen.red(&bar))
        } else {
            (fit(name, name_width), bar)
        };
        let text = format!(
            "{}  {name}  {took:>took_width$}  {bar}",
            fit(line.service, service_width)
        );
        let _ = writeln!(out, "{}", text.trim_end());
    }
    out + &failures(&lines)
}

/// The failed spans in the order of the tree; empty if there are none.
fn failures(lines: &[Line<'_>]) -> String {
    let failed = Vec::from_iter(lines.iter().filter(|line| line.has_failed));
    if failed.is_empty() {
        return String::new();
    }
    let mut out = format!("\n{}\n", counted(failed.len(), "failed span"));
    for Line { service, span, .. } in failed {
        let place = format!("{}  {}  {}", hex(&span.span_id), cell(service), cell(&span.name));
        let _ = writeln!(out, "{place}: {}", failure_reason(span));
    }
    out
}

/// The span's own words for its failure, and then the evidence by which the node counts it as failed.
fn failure_reason(span: &Span) -> String {
    let status_message = span.status.as_ref().map_or("", |status| &status.message);
    let exception = last_exception(span).unwrap_or_default();
    let error_type = text_of(&span.attributes, "error.type").unwrap_or_default();
    let mut messages: Vec<&str> = Vec::new();
    for message in [status_message, &exception, error_type] {
        // Libraries repeat the exception, or a part of it, in the other two.
        let is_new = !message.is_empty() && !messages.iter().any(|earlier| earlier.contains(message));
        if is_new {
            messages.retain(|earlier| !message.contains(earlier));
            messages.push(message);
        }
    }
    let evidence = cell(text_of(&span.attributes, "span:failure").unwrap_or_default());
    // For HTTP, `error.type` is the status code.
    messages.retain(|message| !evidence.contains(message));
    if messages.is_empty() {
        return evidence;
    }
    let shown = Vec::from_iter(messages.iter().map(|message| clip(message, MESSAGE_MAX)));
    format!("{} ({evidence})", shown.join("; "))
}

/// `TYPE: MESSAGE`, or the one that the event has.
fn last_exception(span: &Span) -> Option<String> {
    let event = span
        .events
        .iter()
        .rfind(|event| conventions::is_exception_event(&event.name))?;
    let parts = ["exception.type", "exception.message"].map(|key| text_of(&event.attributes, key));
    Some(Vec::from_iter(parts.into_iter().flatten().filter(|part| !part.is_empty())).join(": "))
}

fn text_of<'a>(attributes: &'a [KeyValue], key: &str) -> Option<&'a str> {
    let attribute = attributes.iter().find(|attribute| attribute.key == key)?;
    match attribute.value.as_ref()?.value.as_ref()? {
        Value::StringValue(text) => Some(text),
        _ => None,
    }
}

fn hex(id: &[u8]) -> String {
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn service_name(spans: &ResourceSpans) -> &str {
    let resource = spans.resource.as_ref();
    resource
        .and_then(|resource| text_of(&resource.attributes, "service.name"))
        .unwrap_or("?")
}

fn length(span: &Span) -> String {
    match span.end_time_unix_nano {
        0 => "running".to_owned(),
        end => time::duration(end.saturating_sub(span.start_time_unix_nano)),
    }
}

fn lines<'a>(spans: &[(&'a str, &'a Span)]) -> Vec<Line<'a>> {
    let mut by_id: HashMap<&[u8], usize> = HashMap::new();
    for (at, (_, span)) in spans.iter().enumerate() {
        by_id.entry(&span.span_id).or_insert(at);
    }
    let mut children: BTreeMap<Option<usize>, Vec<usize>> = BTreeMap::new();
    for (at, (_, span)) in spans.iter().enumerate() {
        let parent = by_id.get(&span.parent_span_id[..]).copied();
        let parent = parent.filter(|parent| *parent != at && !span.parent_span_id.is_empty());
        children.entry(parent).or_default().push(at);
    }
    for siblings in children.values_mut() {
        siblings.sort_by_key(|at| (spans[*at].1.start_time_unix_nano, &spans[*at].1.span_id));
    }
    let mut lines = Vec::with_capacity(spans.len());
    let mut seen = vec![false; spans.len()];
    let tops = children.get(&None).cloned().unwrap_or_default();
    // Spans in a cycle have no root, so each one that was not reached starts a tree.
    for top in tops.into_iter().chain(0..spans.len()) {
        // Depth first, without recursion: a trace may be a chain of thousands.
        let mut stack = vec![(top, 0, true, String::new())];
        while let Some((at, depth, is_last, indent)) = stack.pop() {
            if std::mem::replace(&mut seen[at], true) {
                continue;
            }
            let (service, span) = spans[at];
            let branch = match depth {
                0 => String::new(),
                _ => format!("{indent}{}", if is_last { "└ " } else { "├ " }),
            };
            lines.push(Line {
                service,
                branch,
                span,
                is_orphan: depth == 0 && !span.parent_span_id.is_empty(),
                has_failed: text_of(&span.attributes, "span:failure").is_some(),
            });
            let deeper = match depth {
                0 => String::new(),
                _ if depth >= DEPTH_MAX => indent,
                _ => format!("{indent}{}", if is_last { "  " } else { "│ " }),
            };
            let below = children.get(&Some(at)).map_or(&[][..], Vec::as_slice);
            for (i, child) in below.iter().enumerate().rev() {
                stack.push((*child, depth + 1, i + 1 == below.len(), deeper.clone()));
            }
        }
    }
    lines
}

fn name(line: &Line<'_>) -> String {
    let mut name = clip(&line.span.name, NAME_MAX);
    if line.has_failed {
        name.push_str(" (failed)");
    }
    if line.is_orphan {
        name.push_str(" (parent missing)");
    }
    format!("{}{name}", line.branch)
}

/// The span's timeline bar, with a resolution of an eighth of a column and at least that wide. That of a running
/// span reaches the edge.
fn bar(span: &Span, start: u64, end: u64, columns: usize) -> String {
    const LEFT: [char; 8] = ['█', '▉', '▊', '▋', '▌', '▍', '▎', '▏'];
    let whole = (end - start).max(1) as f64;
    let eighths = |unix_nanos: u64| {
        let part = unix_nanos.saturating_sub(start) as f64 / whole;
        ((part * (columns * 8) as f64).round() as usize).min(columns * 8)
    };
    let from = (eighths(span.start_time_unix_nano) / 8).min(columns - 1);
    let to = match span.end_time_unix_nano {
        0 => columns * 8,
        end => eighths(end),
    };
    let to = to.max(from * 8 + 1);
    let (full, rest) = ((to - from * 8) / 8, (to - from * 8) % 8);
    let mut bar = " ".repeat(from);
    bar.extend(std::iter::repeat_n('█', full));
    if rest > 0 {
        bar.push(LEFT[8 - rest]);
    }
    bar
}

/// Counts characters, which equals display columns for typical names.
fn width(text: &str) -> usize {
    text.chars().count()
}

pub(super) fn widest(texts: impl IntoIterator<Item = impl AsRef<str>>) -> usize {
    let widths = texts.into_iter().map(|text| width(&cell(text.as_ref())));
    widths.max().unwrap_or(0)
}

/// The text as a table shows it. Statements and stack traces read better with spaces than with escaped line breaks.
pub(super) fn cell(text: &str) -> String {
    terminal::line(&text.replace(['\n', '\r', '\t'], " "))
}

/// Truncates a [`cell`] to `columns` characters with an ellipsis.
pub(super) fn clip(text: &str, columns: usize) -> String {
    let text = cell(text);
    if width(&text) <= columns {
        return text;
    }
    let mut cut: String = text.chars().take(columns.saturating_sub(1)).collect();
    cut.push('…');
    cut
}

/// Truncates or pads text to exactly `columns` characters.
pub(super) fn fit(text: &str, columns: usize) -> String {
    format!("{:columns$}", clip(text, columns))
}
