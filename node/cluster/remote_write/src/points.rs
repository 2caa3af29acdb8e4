//! Converts a metric's current value to Prometheus series. A classic histogram becomes one series per bucket, plus its
//! sum and count.

use std::sync::Arc;

use span_metrics::{Exemplar, Histogram, NativeHistogram, Value};
use wire::remote_write::{
    BucketSpan, Count, Histogram as NativePoint, Label, Metric, Point, RequestWriter, STALE, Sample, ZeroCount,
};

/// The set of Prometheus series that represents a metric.
#[derive(Debug, Clone)]
pub(super) enum SeriesForm {
    Single(Metric),
    /// The bucket bounds as text, infinity last.
    Classic(Arc<[String]>),
    /// A native histogram with its schema, which may change between rounds.
    Native(i8),
}

impl SeriesForm {
    pub(super) fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Single(left), Self::Single(right)) => left == right,
            (Self::Classic(left), Self::Classic(right)) => left == right,
            (Self::Native(_), Self::Native(_)) => true,
            _ => false,
        }
    }

    /// Whether the metric is monotonic.
    pub(super) fn is_cumulative(&self) -> bool {
        !matches!(self, Self::Single(Metric::Gauge))
    }

    /// The number of Prometheus series.
    pub(super) fn series(&self) -> usize {
        match self {
            Self::Single(_) | Self::Native(_) => 1,
            Self::Classic(bounds) => bounds.len() + 2,
        }
    }
}

/// The kind of sample to write for a metric.
#[derive(Debug)]
pub(super) enum SeriesEvent<'a> {
    /// The initial zero sample.
    First,
    /// The staleness marker.
    End,
    Value {
        value: &'a Value,
        /// The exemplar and the name of its trace id label.
        exemplar: Option<(&'a str, Exemplar)>,
        started_ms: u64,
    },
}

/// Writes all series of a metric, whose labels must already be set in `writer`.
pub(super) fn write(writer: &mut RequestWriter, name: &str, form: &SeriesForm, event: &SeriesEvent<'_>, at_ms: u64) {
    let (constant, started_ms) = match event {
        SeriesEvent::First => (0.0, at_ms),
        SeriesEvent::End => (STALE, 0),
        SeriesEvent::Value { started_ms, .. } => (0.0, *started_ms),
    };
    let (timestamp, start_timestamp) = (at_ms.cast_signed(), started_ms.cast_signed());
    let sample = |value: f64| {
        Point::Sample(Sample {
            value,
            timestamp,
            start_timestamp,
        })
    };
    let (value, exemplar) = match event {
        SeriesEvent::Value { value, exemplar, .. } => (Some(*value), *exemplar),
        SeriesEvent::First | SeriesEvent::End => (None, None),
    };
    match form {
        SeriesForm::Single(metric) => {
            let now = match value {
                Some(Value::Counter(now) | Value::Gauge(now)) => *now,
                _ => constant,
            };
            writer.series(*metric, name, None, &sample(now), None);
        }
        SeriesForm::Classic(bounds) => {
            let histogram = match value {
                Some(Value::Histogram(histogram)) => Some(histogram),
                _ => None,
            };
            let (bucket, mut total) = (format!("{name}_bucket"), 0.0);
            let with_exemplar = histogram
                .zip(exemplar)
                .map(|(histogram, (_, exemplar))| bucket_of(histogram, exemplar));
            for (index, le) in bounds.iter().enumerate() {
                let count = histogram.and_then(|histogram| histogram.counts.get(index));
                total += count.copied().unwrap_or_default();
                let now = if histogram.is_some() { total } else { constant };
                let exemplar = exemplar.filter(|_| with_exemplar == Some(index)).map(message);
                writer.series(Metric::Histogram, &bucket, Some(le), &sample(now), exemplar);
            }
            let (sum, count) = histogram.map_or((constant, constant), |histogram| (histogram.sum, total));
            writer.series(Metric::Histogram, &format!("{name}_sum"), None, &sample(sum), None);
            writer.series(Metric::Histogram, &format!("{name}_count"), None, &sample(count), None);
        }
        SeriesForm::Native(schema) => {
            let point = match value {
                Some(Value::Native(histogram)) => native(histogram),
                // A native histogram carries the staleness marker in its sum.
                _ => NativePoint {
                    count: Some(Count::Int(0)),
                    zero_count: Some(ZeroCount::Int(0)),
                    sum: constant,
                    schema: i32::from(*schema),
                    zero_threshold: ZERO_THRESHOLD,
                    ..NativePoint::default()
                },
            };
            let point = NativePoint {
                timestamp,
                start_timestamp,
                ..point
            };
            writer.series(
                Metric::Histogram,
                name,
                None,
                &Point::Native(point),
                exemplar.map(message),
            );
        }
    }
}

/// The bucket that an exemplar was counted in.
fn bucket_of(histogram: &Histogram, exemplar: Exemplar) -> usize {
    histogram.bounds.partition_point(|bound| *bound < exemplar.value)
}

fn message((label, exemplar): (&str, Exemplar)) -> wire::remote_write::Exemplar {
    wire::remote_write::Exemplar {
        labels: vec![Label {
            name: label.to_owned(),
            value: exemplar.trace_id.to_string(),
        }],
        value: exemplar.value,
        timestamp: exemplar.at_ms.cast_signed(),
    }
}

/// Observations below this would be in the zero bucket; ours are 0 or at least a nanosecond.
const ZERO_THRESHOLD: f64 = f64::from_bits((1023 - 128) << 52);
/// 2^53: above it, a double cannot represent every integer.
const EXACT_INTEGER_MAX: f64 = 9_007_199_254_740_992.0;

fn native(histogram: &NativeHistogram) -> NativePoint {
    let NativeHistogram {
        schema,
        zero,
        buckets,
        sum,
        exemplar: _,
    } = histogram;
    let mut spans: Vec<BucketSpan> = Vec::new();
    let mut next = 0;
    for (index, _) in buckets {
        match spans.last_mut() {
            Some(span) if *index == next => span.length += 1,
            _ => spans.push(BucketSpan {
                // The first span's offset is the bucket index itself.
                offset: index - next,
                length: 1,
            }),
        }
        next = index + 1;
    }
    let total = zero + buckets.iter().map(|(_, count)| count).sum::<f64>();
    let is_integral =
        total < EXACT_INTEGER_MAX && zero.fract() == 0.0 && buckets.iter().all(|(_, count)| count.fract() == 0.0);
    let mut point = NativePoint {
        schema: i32::from(*schema),
        sum: *sum,
        zero_threshold: ZERO_THRESHOLD,
        positive_spans: spans,
        ..NativePoint::default()
    };
    if is_integral {
        // Exact: the counts are integers below 2^53, as checked above.
        let integer = |count: f64| count as i64;
        let mut before = 0;
        for (_, count) in buckets {
            point.positive_deltas.push(integer(*count) - before);
            before = integer(*count);
        }
        point.count = Some(Count::Int(integer(total).cast_unsigned()));
        point.zero_count = Some(ZeroCount::Int(integer(*zero).cast_unsigned()));
    } else {
        point.positive_counts = buckets.iter().map(|(_, count)| *count).collect();
        point.count = Some(Count::Float(total));
        point.zero_count = Some(ZeroCount::Float(*zero));
    }
    point
}
