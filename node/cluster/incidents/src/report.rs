//! A record as a document for a postmortem: Markdown, or one HTML file without scripts and links. Pure.
//!
//! Invariant: text from spans is in a code span in Markdown, and escaped in HTML.

use comparison::changes::Chart;

use crate::record::{Example, Record};

const STYLE: &str = "body{font:15px/1.5 system-ui,sans-serif;max-width:60em;margin:2em auto;padding:0 1em}\
    table{width:100%;border-collapse:collapse}th,td{text-align:left;vertical-align:top;padding:.2em 1em .2em 0}\
    svg{width:100%;height:12em;border:solid #888;border-width:0 0 1px 1px}.axis{display:flex;justify-content:space-between}\
    .bar{height:1em;min-width:1px;background:#48c}.error{background:#d33}";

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

pub(crate) fn impact(record: &Record) -> String {
    format!(
        "{} of {} requests affected",
        record.impact.affected, record.impact.requests
    )
}

fn facts(record: &Record) -> Vec<Fact> {
    let cause = &record.cause;
    let fact = |name, value: &str| Fact {
        name,
        value: value.to_owned(),
    };
    let mut facts = vec![
        fact("Root cause", &cause.message),
        fact("Service", &cause.service),
        fact("Environment", &cause.environment),
        fact("Namespace", &cause.namespace),
        fact("Start", &instant(record.start)),
        fact("End", &record.end.map_or_else(|| "still open".to_owned(), instant)),
        fact("Impact", &impact(record)),
        fact("Request path", &cause.path.join(" → ")),
    ];
    facts.extend(cause.effects.iter().map(|effect| fact("Effect", &effect.message)));
    facts.extend([
        fact("Affected trace", &cause.traces.new),
        fact("Normal trace", &cause.traces.old),
        fact("TraceQL", &format!("{{ {} }}", cause.filter)),
    ]);
    facts.retain(|fact| !fact.value.is_empty());
    facts
}

pub fn markdown(record: &Record) -> String {
    let line = |Fact { name, value }| format!("- **{name}:** {}\n", quoting::markdown::code(&value));
    format!(
        "## Incident {}\n\n{}",
        record.id,
        String::from_iter(facts(record).into_iter().map(line))
    )
}

pub fn html(record: &Record) -> String {
    let id = escaped(&record.id);
    let rows = String::from_iter(
        facts(record)
            .iter()
            .map(|fact| format!("<tr><th>{}<td>{}\n", fact.name, escaped(&fact.value))),
    );
    let chart = chart(&record.chart);
    let examples = String::from_iter(record.examples.iter().map(timeline));
    format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>Incident {id}</title><style>{STYLE}</style>\n\
    <h1>Incident {id}</h1><table>{rows}</table>{chart}{examples}</html>\n"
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

fn timeline(example: &Example) -> String {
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
    use crate::record::ExampleSpan;

    #[test]
    fn span_text_stays_text() {
        let hostile = "`<script>\n# @all";
        let span = ExampleSpan {
            service: hostile.to_owned(),
            name: hostile.to_owned(),
            ..ExampleSpan::default()
        };
        let mut record = Record::default();
        record.cause.message = hostile.to_owned();
        record.examples.push(Example {
            spans: vec![span],
            ..Example::default()
        });
        assert_eq!(html(&record).matches("&lt;script&gt;").count(), 3);
        assert!(!html(&record).contains("<script"));
        assert!(markdown(&record).contains("- **Root cause:** `` `<script>\\n# @all ``\n"));
    }

    #[test]
    fn the_filter_keeps_its_backticks() {
        let mut record = Record::default();
        record.cause.filter = r#"name = "load `order`""#.to_owned();
        assert!(markdown(&record).contains(r#"``{ name = "load `order`" }``"#));
    }
}
