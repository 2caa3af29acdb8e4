//! A record as a document for a postmortem: Markdown, or one HTML file without scripts and links. Pure.
//!
//! Invariant: text from spans is in a code span or a code block in Markdown, and escaped in HTML.

use root_causes::{Chart, Ending, Harm, RequestCount};

use crate::example::{Example, ExampleSpan};
use crate::record::{Record, State};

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

fn measured_impact(RequestCount { requests, affected }: RequestCount, harm: Harm, is_estimate: bool) -> String {
    let word = match harm {
        Harm::Failure => "failed",
        Harm::Slowness => "slow",
        Harm::Lag => "delayed",
        Harm::Absence => "missing",
    };
    let mut text = impact(affected, requests);
    if requests > 0 {
        text += &format!(", {} % {word}", percent(affected as f64 / requests as f64));
    }
    text + if is_estimate { " (estimated)" } else { "" }
}

/// With at least two significant digits.
fn percent(share: f64) -> String {
    let percent = 100.0 * share;
    let scale = 10_f64.powi((1.0 - percent.log10().floor()).clamp(0.0, 6.0) as i32);
    ((percent * scale).round() / scale).to_string()
}

fn duration(seconds: u64) -> String {
    let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
    format!("{:#}", jiff::SignedDuration::from_secs(seconds))
}

fn facts(record: &Record) -> Vec<Fact> {
    let cause = &record.cause;
    let fact = |name, value: &str| Fact {
        name,
        value: value.to_owned(),
    };
    let whole = &record.impact;
    let count = RequestCount {
        requests: whole.requests,
        affected: whole.affected,
    };
    let recovering = if record.is_recovering { ", recovering" } else { "" };
    let mut facts = vec![
        fact("Title", &cause.title),
        fact("State", &format!("{}{recovering}", record.state.word())),
        fact(
            if cause.is_unattributed { "Change" } else { "Root cause" },
            &cause.summary,
        ),
        fact("Source", record.source.as_deref().unwrap_or_default()),
        fact("Service", &cause.service),
        fact("Environment", &cause.environment),
        fact("Namespace", &cause.namespace),
        fact("Start", &instant(record.start)),
        fact("End", &record.end.map_or_else(|| "still open".to_owned(), instant)),
        fact("Closed because", record.ending.map_or("", Ending::reason)),
        fact("Duration", &duration(whole.until.saturating_sub(record.start).max(1))),
        fact("Impact", &measured_impact(count, whole.harm, whole.is_estimate)),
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
        let name = format!("{}/{}", one.namespace, one.service);
        let name = name.strip_prefix('/').unwrap_or(&name);
        fact(
            "Affected service",
            &format!("{name}: {}", measured_impact(one.count, one.harm, one.is_estimate)),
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

/// The events and the first and last affected request, each with its time. The earliest is first.
fn timeline(record: &Record) -> Vec<(u64, String)> {
    let events = record.timeline.events().iter();
    let mut rows = Vec::from_iter(events.map(|event| (event.time, event.text())));
    rows.push((record.start, "the first affected request".to_owned()));
    if (record.state == State::Resolved && record.ending != Some(Ending::NewBaseline)) || record.is_recovering {
        rows.push((record.impact.until, "the last affected request".to_owned()));
    }
    rows.sort_by_key(|(time, _)| *time);
    rows
}

fn stack_trace(record: &Record) -> Option<&str> {
    Some(record.exception.as_ref()?.stack_trace.as_str()).filter(|text| !text.is_empty())
}

pub fn markdown(record: &Record) -> String {
    let line = |Fact { name, value }| format!("- **{name}:** {}\n", quoting::markdown::code(&value));
    let mut text = format!("## Incident {}\n\n", record.id);
    text.extend(facts(record).into_iter().map(line));
    text += "\n### Timeline\n\n";
    for (time, event) in timeline(record) {
        text += &format!("- {}: {}\n", instant(time), quoting::markdown::code(&event));
    }
    for example in &record.examples {
        text += &format!("\n### {}\n\n{}\n\n", title(example), selection(example));
        text.extend(example.spans.iter().map(span_line));
    }
    if let Some(stack_trace) = stack_trace(record) {
        text += "\n### Stack trace\n\n";
        // No text can end an indented code block.
        let indented = |line: &str| format!("    {}\n", quoting::terminal::line(&line.replace('\t', "    ")));
        text.extend(stack_trace.lines().map(indented));
    }
    text
}

fn title(example: &Example) -> &'static str {
    if example.is_affected {
        "Affected trace"
    } else {
        "Normal trace"
    }
}

fn selection(example: &Example) -> String {
    match example.span_count > example.spans.len() {
        true => format!(
            "These are the failed and the longest of its {} spans.",
            example.span_count
        ),
        false => "These are its spans.".to_owned(),
    }
}

fn span_line(span: &ExampleSpan) -> String {
    let [offset, length] = [span.offset_micros, span.duration_micros].map(|micros| micros as f64 / 1e3);
    let name = quoting::markdown::code(&format!("{}: {}", span.service, span.name));
    let failed = if span.is_error { ", failed" } else { "" };
    format!("- {name} at {offset:.1} ms for {length:.1} ms{failed}\n")
}

pub fn html(record: &Record) -> String {
    let id = escaped(&record.id);
    let row = |name: &str, value: &str| format!("<tr><th>{name}<td>{}\n", escaped(value));
    let rows = String::from_iter(facts(record).iter().map(|fact| row(fact.name, &fact.value)));
    let chart = latency_chart(record) + &chart(&record.chart);
    let events = String::from_iter(timeline(record).iter().map(|(time, event)| row(&instant(*time), event)));
    let events = format!("<h2>Timeline</h2><table>{events}</table>");
    let stack_trace = stack_trace(record).map(|text| format!("<h2>Stack trace</h2><pre>{}</pre>\n", escaped(text)));
    let stack_trace = stack_trace.unwrap_or_default();
    let examples = String::from_iter(record.examples.iter().map(outline));
    format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>Incident {id}</title><style>{STYLE}</style>\n\
    <h1>Incident {id}</h1><table>{rows}</table>{chart}{events}{stack_trace}{examples}</html>\n"
    )
}

/// Empty unless requests are slow or wait.
fn latency_chart(record: &Record) -> String {
    let means = Vec::from_iter(record.chart.mean_millis().into_iter().map(Option::unwrap_or_default));
    let top = means.iter().copied().fold(0.0, f64::max);
    if top == 0.0 {
        return String::new();
    }
    let bar = |(at, mean): (usize, &f64)| format!("M{at} 100v-{0:.1}h.9v{0:.1}z", 100.0 * mean / top);
    format!(
        "<h2>Mean {subject}</h2><p>A bar stands for {step} seconds, and the highest for {top:.1} ms.</p>\
    <svg viewBox=\"0 0 {steps} 100\" preserveAspectRatio=\"none\"><path fill=\"#48c\" d=\"{bars}\"/></svg>{axis}",
        subject = if record.impact.harm == Harm::Lag {
            "wait"
        } else {
            "latency"
        },
        step = record.chart.step,
        steps = means.len(),
        bars = String::from_iter(means.iter().enumerate().map(bar)),
        axis = time_axis(&record.chart)
    )
}

fn time_axis(chart: &Chart) -> String {
    let [start, end] = [0, chart.requests.len() as u64].map(|steps| instant(chart.start + steps * chart.step));
    format!("<div class=\"axis\"><span>{start}</span><span>{end}</span></div>\n")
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
    <path fill=\"#ccd\" d=\"{all}\"/><path fill=\"#d33\" d=\"{affected}\"/></svg>{axis}",
        step = chart.step,
        all = bars(&chart.requests),
        affected = bars(&chart.affected),
        axis = time_axis(chart)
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
        "<h2>{title}</h2><p>Its id is {id}. {selection}</p><table>{rows}</table>",
        title = title(example),
        id = escaped(&example.trace_id),
        selection = selection(example),
        rows = String::from_iter(rows)
    )
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::Exception;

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
    fn the_reports_have_the_figures_of_the_page() {
        let record = serde_json::json!({
            "state": "resolved", "start": 75, "end": 340,
            "impact": {"requests": 800, "affected": 20, "until": 340, "harm": "slowness"},
            "chart": {"step": 60, "requests": [10, 10], "affected": [0, 9], "micros": [50_000, 9_000_000]},
            "timeline": [{"time": 70, "kind": "release", "service": "web", "name": "1", "withdrawn": "2"}],
            "examples": [{"isAffected": true, "spans": [{"service": "web", "name": "Buy", "durationMicros": 900_000}]}],
        });
        let record: Record = serde_json::from_value(record).unwrap();
        let text = markdown(&record);
        for expected in [
            "- **Duration:** `4m 25s`\n- **Impact:** `20 of 800 requests affected, 2.5 % slow`\n",
            "00:01:10Z: `web withdrew the release 2, and runs 1`\n- 1970-01-01T00:01:15Z: `the first affected request`\n",
            "00:05:40Z: `the last affected request`\n",
            "- `web: Buy` at 0.0 ms for 900.0 ms\n",
        ] {
            assert!(text.contains(expected), "{expected} in {text}");
        }
        assert!(
            html(&record).contains("Mean latency</h2><p>A bar stands for 60 seconds, and the highest for 900.0 ms")
        );
    }

    #[test]
    fn the_filter_keeps_its_backticks() {
        let mut record = Record::default();
        record.impact.filter = r#"name = "load `order`""#.to_owned();
        assert!(markdown(&record).contains(r#"``{ name = "load `order`" }``"#));
    }
}
