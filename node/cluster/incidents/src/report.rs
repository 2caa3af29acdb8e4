//! A record as a document for a postmortem: Markdown, or one HTML file without scripts and links. Pure.
//!
//! Invariant: text from spans is in a code span or a code block in Markdown, and escaped in HTML.

use comparison::changes::{Chart, RequestCount};

use crate::example::Example;
use crate::record::Record;

const SERVICES_MAX: usize = 20;
const STYLE: &str = "body{font:15px/1.5 system-ui,sans-serif;max-width:60em;margin:2em auto;padding:0 1em}\
    table{width:100%;border-collapse:collapse}th,td{text-align:left;vertical-align:top;padding:.2em 1em .2em 0}\
    svg{width:100%;height:12em;border:solid #888;border-width:0 0 1px 1px}.axis{display:flex;justify-content:space-between}\
    pre{white-space:pre-wrap;overflow-wrap:anywhere}.bar{height:1em;min-width:1px;background:#48c}.error{background:#d33}";

struct Fact {
    name: &'static str,
    value: String,
}

/// Unix seconds in RFC 3339.
pub fn instant(seconds: u64) -> String {
    jiff::Timestamp::from_second(i64::try_from(seconds).unwrap_or(i64::MAX))
        .unwrap_or(jiff::Timestamp::MAX)
        .to_string()
}

pub(crate) fn impact(affected: u64, requests: u64) -> String {
    format!("{affected} of {requests} requests affected")
}

fn facts(record: &Record) -> Vec<Fact> {
    let cause = &record.cause;
    let fact = |name, value: &str| Fact {
        name,
        value: value.to_owned(),
    };
    let estimate = if record.impact.is_estimate { " (estimated)" } else { "" };
    let mut facts = vec![
        fact("Title", &cause.title),
        fact("State", record.state.word()),
        fact(
            if cause.is_unattributed { "Change" } else { "Root cause" },
            &cause.summary,
        ),
        fact("Service", &cause.service),
        fact("Environment", &cause.environment),
        fact("Namespace", &cause.namespace),
        fact("Start", &instant(record.start)),
        fact("End", &record.end.map_or_else(|| "still open".to_owned(), instant)),
        fact(
            "Impact",
            &(impact(record.impact.affected, record.impact.requests) + estimate),
        ),
        fact("Error", cause.error_message.as_deref().unwrap_or_default()),
        fact("Statement", cause.statement.as_deref().unwrap_or_default()),
        fact("Release", cause.release.as_deref().unwrap_or_default()),
    ];
    let places = cause.confined_to.iter().map(|(key, place)| format!("{key} {place}"));
    facts.extend(places.map(|place| fact("Confined to", &place)));
    let inputs = cause.inputs.iter().map(|(key, value)| format!("{key}={value}"));
    facts.extend(inputs.map(|input| fact("Input", &input)));
    facts.push(fact("Request path", &cause.path.join(" → ")));
    facts.extend(record.services.iter().take(SERVICES_MAX).map(|one| {
        let RequestCount { requests, affected } = one.count;
        let name = format!("{}/{}", one.namespace, one.service);
        let name = name.strip_prefix('/').unwrap_or(&name);
        fact(
            "Affected service",
            &format!("{name}: {affected} of {requests} requests"),
        )
    }));
    facts.extend(cause.effects.iter().map(|effect| fact("Effect", &effect.message)));
    facts.extend(record.exception.iter().map(|thrown| {
        let text = format!("{}: {} (in {})", thrown.r#type, thrown.message, thrown.service);
        fact("Exception", text.trim_start_matches([':', ' ']))
    }));
    facts.extend([
        fact("Affected trace", &cause.traces.new),
        fact("Normal trace", &cause.traces.old),
        fact("TraceQL", &format!("{{ {} }}", record.impact.filter)),
    ]);
    facts.retain(|fact| !fact.value.is_empty());
    facts
}

fn stack_trace(record: &Record) -> Option<&str> {
    Some(record.exception.as_ref()?.stack_trace.as_str()).filter(|text| !text.is_empty())
}

pub fn markdown(record: &Record) -> String {
    let line = |Fact { name, value }| format!("- **{name}:** {}\n", quoting::markdown::code(&value));
    let mut text = format!("## Incident {}\n\n", record.id);
    text.extend(facts(record).into_iter().map(line));
    if !record.timeline.events().is_empty() {
        text += "\n### Timeline\n\n";
    }
    for event in record.timeline.events() {
        text += &format!(
            "- {}: {}\n",
            instant(event.time),
            quoting::markdown::code(&event.text())
        );
    }
    if let Some(stack_trace) = stack_trace(record) {
        text += "\n### Stack trace\n\n";
        // No text can end an indented code block.
        let indented = |line: &str| format!("    {}\n", quoting::terminal::line(&line.replace('\t', "    ")));
        text.extend(stack_trace.lines().map(indented));
    }
    text
}

pub fn html(record: &Record) -> String {
    let id = escaped(&record.id);
    let row = |name: &str, value: &str| format!("<tr><th>{name}<td>{}\n", escaped(value));
    let rows = String::from_iter(facts(record).iter().map(|fact| row(fact.name, &fact.value)));
    let chart = chart(&record.chart);
    let events = record.timeline.events().iter();
    let mut events = String::from_iter(events.map(|event| row(&instant(event.time), &event.text())));
    if !events.is_empty() {
        events = format!("<h2>Timeline</h2><table>{events}</table>");
    }
    let stack_trace = stack_trace(record).map(|text| format!("<h2>Stack trace</h2><pre>{}</pre>\n", escaped(text)));
    let stack_trace = stack_trace.unwrap_or_default();
    let examples = String::from_iter(record.examples.iter().map(outline));
    format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>Incident {id}</title><style>{STYLE}</style>\n\
    <h1>Incident {id}</h1><table>{rows}</table>{chart}{events}{stack_trace}{examples}</html>\n"
    )
}

fn chart(chart: &Chart) -> String {
    let Some(&top) = chart.requests.iter().max() else {
        return String::new();
    };
    let bars = |values: &[u64]| {
        String::from_iter(
            values
                .iter()
                .enumerate()
                .map(|(at, value)| format!("M{at} {top}v-{value}h.9v{value}z")),
        )
    };
    let steps = chart.requests.len() as u64;
    format!(
        "<h2>Requests</h2><p>Affected requests are red. A bar stands for {step} seconds, and the highest for {top} requests.</p>\
    <svg viewBox=\"0 0 {steps} {top}\" preserveAspectRatio=\"none\">\
    <path fill=\"#ccd\" d=\"{all}\"/><path fill=\"#d33\" d=\"{affected}\"/></svg>\
    <div class=\"axis\"><span>{start}</span><span>{end}</span></div>\n",
        step = chart.step,
        all = bars(&chart.requests),
        affected = bars(&chart.affected),
        start = instant(chart.start),
        end = instant(chart.start + steps * chart.step)
    )
}

fn outline(example: &Example) -> String {
    let whole = example
        .spans
        .iter()
        .map(|span| span.offset_micros + span.duration_micros)
        .fold(1, u64::max) as f64;
    let rows = example.spans.iter().map(|span| {
        format!(
            "<tr><td>{service}<td>{name}{failed}<td>{millis:.1} ms<td style=\"width:40%\">\
    <div class=\"bar {class}\" style=\"margin-left:{left:.1}%;width:{width:.1}%\"></div>\n",
            service = escaped(&span.service),
            name = escaped(&span.name),
            failed = if span.is_error { " (failed)" } else { "" },
            millis = span.duration_micros as f64 / 1e3,
            class = if span.is_error { "error" } else { "" },
            left = 100.0 * span.offset_micros as f64 / whole,
            width = 100.0 * span.duration_micros as f64 / whole
        )
    });
    format!(
        "<h2>{title} trace</h2><p>Trace {id} has {count} spans. These are the failed and the longest ones.</p><table>{rows}</table>",
        title = if example.is_affected { "Affected" } else { "Normal" },
        id = escaped(&example.trace_id),
        count = example.span_count,
        rows = String::from_iter(rows)
    )
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{ExampleSpan, Exception};

    #[test]
    fn span_text_stays_text() {
        let hostile = "`<script>\n# @all";
        let span = ExampleSpan {
            service: hostile.to_owned(),
            name: hostile.to_owned(),
            ..ExampleSpan::default()
        };
        let mut record = Record::default();
        record.cause.summary = hostile.to_owned();
        record.exception = Some(Exception {
            stack_trace: format!("```\n{hostile}"),
            ..Exception::default()
        });
        record.examples.push(Example {
            spans: vec![span],
            ..Example::default()
        });
        assert_eq!(html(&record).matches("&lt;script&gt;").count(), 4);
        assert!(markdown(&record).ends_with("\n\n    ```\n    `<script>\n    # @all\n"));
        assert!(!html(&record).contains("<script"));
        assert!(markdown(&record).contains("- **Root cause:** `` `<script>\\n# @all ``\n"));
    }

    #[test]
    fn the_filter_keeps_its_backticks() {
        let mut record = Record::default();
        record.impact.filter = r#"name = "load `order`""#.to_owned();
        assert!(markdown(&record).contains(r#"``{ name = "load `order`" }``"#));
    }
}
