//! Encodes span metrics in the OpenMetrics text format, for scrapers.
//!
//! The format has no native histograms, so only their sum and count are written.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use span_metrics::{Exemplar, Labels, Series, Value};

/// Encodes all series. `exemplar_label` is the label for an exemplar's trace id.
pub(crate) fn write(series: &[Series], exemplar_label: &str) -> String {
    let mut families: BTreeMap<&str, Vec<&Series>> = BTreeMap::new();
    for one in series {
        families.entry(&one.name).or_default().push(one);
    }
    let mut out = String::new();
    for (name, members) in families {
        let has_classic = members.iter().any(|one| matches!(one.value, Value::Histogram(_)));
        let (family, kind) = match members.first().map(|first| &first.value) {
            Some(Value::Counter(_)) => (name.strip_suffix("_total").unwrap_or(name), "counter"),
            Some(Value::Histogram(_) | Value::Native(_)) => (name, "histogram"),
            Some(Value::Gauge(_)) | None => (name, "gauge"),
        };
        line(&mut out, format_args!("# TYPE {family} {kind}"));
        for one in members {
            let labels = &one.labels;
            match &one.value {
                Value::Counter(value) | Value::Gauge(value) => sample(&mut out, name, "", labels, None, *value, None),
                Value::Histogram(histogram) => {
                    let bounds = histogram.bounds.iter().copied().chain([f64::INFINITY]);
                    let mut total = 0.0;
                    let mut below = f64::NEG_INFINITY;
                    for (bound, count) in bounds.zip(&histogram.counts) {
                        total += count;
                        let is_here = |exemplar: &Exemplar| below < exemplar.value && exemplar.value <= bound;
                        let exemplar = histogram.exemplar.filter(is_here);
                        let exemplar = exemplar.map(|exemplar| (exemplar_label, exemplar));
                        sample(&mut out, name, "_bucket", labels, Some(bound), total, exemplar);
                        below = bound;
                    }
                    sample(&mut out, name, "_count", labels, None, total, None);
                    sample(&mut out, name, "_sum", labels, None, histogram.sum, None);
                }
                Value::Native(histogram) if !has_classic => {
                    let total = histogram.zero + histogram.buckets.iter().map(|(_, count)| count).sum::<f64>();
                    sample(&mut out, name, "_bucket", labels, Some(f64::INFINITY), total, None);
                    sample(&mut out, name, "_count", labels, None, total, None);
                    sample(&mut out, name, "_sum", labels, None, histogram.sum, None);
                }
                Value::Native(_) => {}
            }
        }
    }
    out.push_str("# EOF\n");
    out
}

fn line(out: &mut String, text: std::fmt::Arguments<'_>) {
    // Writing into a String cannot fail.
    let _ = out.write_fmt(text);
    out.push('\n');
}

fn sample(
    out: &mut String,
    name: &str,
    suffix: &str,
    labels: &Labels,
    bound: Option<f64>,
    value: f64,
    exemplar: Option<(&str, Exemplar)>,
) {
    out.push_str(name);
    out.push_str(suffix);
    let bound = bound.map(|bound| match bound.is_finite() {
        true => format!("{bound:?}"),
        false => "+Inf".to_owned(),
    });
    let pairs = labels.iter().chain(bound.as_deref().map(|bound| ("le", bound)));
    let mut separator = '{';
    for (label, text) in pairs {
        out.push(separator);
        out.push_str(label);
        out.push_str("=\"");
        escape(text, out);
        out.push('"');
        separator = ',';
    }
    if separator == ',' {
        out.push('}');
    }
    match exemplar {
        None => line(out, format_args!(" {value}")),
        Some((label, exemplar)) => {
            let Exemplar {
                trace_id,
                value: example,
                at_ms,
            } = exemplar;
            let at = at_ms as f64 / 1000.0;
            line(
                out,
                format_args!(" {value} # {{{label}=\"{trace_id}\"}} {example} {at}"),
            );
        }
    }
}

fn escape(text: &str, out: &mut String) {
    if !text.contains(['\\', '"', '\n']) {
        out.push_str(text);
        return;
    }
    for letter in text.chars() {
        match letter {
            '\\' => out.push_str("\\\\"),
            '"' => out.push_str("\\\""),
            '\n' => out.push_str("\\n"),
            _ => out.push(letter),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use std::time::Duration;

    use model::otlp::{SpanParts, write_span};
    use model::{SpanTable, TraceId};
    use span_metrics::{Histogram, Memory, NativeHistogram, Now, Options, ShardKey, TableCache, TenantCounters};

    use super::*;

    fn series(name: &str, labels: &[(&str, &str)], value: Value) -> Series {
        let pairs = labels.iter().map(|(name, value)| (Arc::from(*name), Arc::from(*value)));
        Series {
            name: name.into(),
            labels: Labels::new(pairs.collect()),
            started_ms: 0,
            value,
        }
    }

    /// Label sets are admitted by an estimate of their text's length, which this test compares with the real encoding.
    #[test]
    fn the_page_size_matches_its_budget() {
        let settings = "span_metrics: {defaults: {processors: [span-metrics, service-graphs]}}";
        let settings = settings::parse(settings).unwrap().span_metrics;
        let mut counters = TenantCounters::new(Options::of(&settings, "").unwrap(), Memory::new(usize::MAX));
        let mut table = SpanTable::new();
        let resource = table.intern_resource(None, b"");
        for number in 0..3_000_u64 {
            let name = format!("{number} \"{}\"", "x\\".repeat(400));
            let parts = SpanParts {
                trace_id: [1; 16],
                span_id: (number + 1).to_be_bytes(),
                name: name.as_bytes(),
                start_unix_nanos: 1_000_000_000,
                ..SpanParts::default()
            };
            let mut span = Vec::new();
            write_span(&mut span, &parts, |_| {});
            table.append(resource, 0, &span).unwrap();
        }
        let now = Now {
            unix_ms: 1_000,
            monotonic: Duration::from_secs(100),
        };
        counters.count(
            ShardKey(0),
            &table,
            0..3_000,
            &mut TableCache::default(),
            now.monotonic,
            now,
        );
        counters.end();
        let page = write(&counters.collect(now), "traceID");
        assert!((46 << 20..49 << 20).contains(&page.len()), "{} bytes", page.len());
        let calls = page
            .lines()
            .filter(|line| line.starts_with("traces_spanmetrics_calls_total"));
        let calls = calls.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u32>().unwrap());
        assert_eq!(calls.sum::<u32>(), 3_000);
    }

    #[test]
    fn series_are_grouped_and_escaped() {
        let exemplar = Exemplar {
            trace_id: TraceId([0xab; 16]),
            value: 0.04,
            at_ms: 1500,
        };
        let histogram = Histogram {
            bounds: Arc::from([0.002, 1.0]),
            counts: vec![0.0, 1.5, 2.0],
            sum: 7.25,
            exemplar: Some(exemplar),
        };
        let native = NativeHistogram {
            schema: 3,
            zero: 1.0,
            buckets: vec![(-37, 2.0)],
            sum: 0.08,
            exemplar: None,
        };
        let text = write(
            &[
                series("calls_total", &[("service", "a \"b\"\\\n")], Value::Counter(1.5)),
                series("latency", &[("service", "a")], Value::Histogram(histogram)),
                series("size_total", &[], Value::Counter(1e21)),
                series("calls_total", &[("service", "b")], Value::Counter(2.0)),
                series("wait", &[], Value::Native(native)),
                series("info", &[("x", "y")], Value::Gauge(1.0)),
            ],
            "traceID",
        );
        let trace = "ab".repeat(16);
        let expected = format!(
            r#"# TYPE calls counter
calls_total{{service="a \"b\"\\\n"}} 1.5
calls_total{{service="b"}} 2
# TYPE info gauge
info{{x="y"}} 1
# TYPE latency histogram
latency_bucket{{service="a",le="0.002"}} 0
latency_bucket{{service="a",le="1.0"}} 1.5 # {{traceID="{trace}"}} 0.04 1.5
latency_bucket{{service="a",le="+Inf"}} 3.5
latency_count{{service="a"}} 3.5
latency_sum{{service="a"}} 7.25
# TYPE size counter
size_total 1000000000000000000000
# TYPE wait histogram
wait_bucket{{le="+Inf"}} 3
wait_count 3
wait_sum 0.08
# EOF
"#
        );
        assert_eq!(text, expected);
    }
}
