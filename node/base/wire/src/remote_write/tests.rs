//! Written requests decode to the intended series, in both versions.

use std::collections::BTreeMap;

use proptest::prelude::*;
use prost::Message as _;

use super::*;

type Labels = BTreeMap<String, String>;

#[derive(Debug, Clone)]
struct InputSeries {
    labels: Labels,
    name: String,
    le: Option<String>,
    point: Point,
    exemplar: Option<Exemplar>,
}

fn labels() -> impl Strategy<Value = Labels> {
    // Names on both sides of `__name__` and `le`.
    let name = prop_oneof!["[A-Z]{1,2}", "_[a-z]", "[a-z]{1,3}"]
        .prop_filter("le is reserved for histograms", |name| name != "le");
    prop::collection::btree_map(name, "[a-zé]{1,3}", 0..5)
}

fn input() -> impl Strategy<Value = InputSeries> {
    let sample = (any::<f64>(), any::<i64>()).prop_map(|(value, timestamp)| {
        Point::Sample(Sample {
            value,
            timestamp,
            start_timestamp: 5,
        })
    });
    let native = (any::<u64>(), any::<i64>(), any::<i32>()).prop_map(|(count, delta, offset)| {
        Point::Native(Histogram {
            count: Some(Count::Int(count)),
            positive_spans: vec![BucketSpan { offset, length: 1 }],
            positive_deltas: vec![delta],
            start_timestamp: 7,
            ..Histogram::default()
        })
    });
    let exemplar = (any::<i64>(), "[0-9a-f]{4}").prop_map(|(timestamp, value)| Exemplar {
        labels: vec![Label {
            name: "traceID".to_owned(),
            value,
        }],
        value: 0.5,
        timestamp,
    });
    let rest = (
        "[a-z_]{1,8}",
        prop::option::of("[0-9]{1,3}"),
        prop_oneof![sample, native],
        prop::option::of(exemplar),
    );
    (labels(), rest).prop_map(|(labels, (name, le, point, exemplar))| InputSeries {
        labels,
        name,
        le,
        point,
        exemplar,
    })
}

/// Reference implementation: builds the expected 1.0 request from structs.
fn expected(series: &[InputSeries]) -> WriteRequest {
    let timeseries = series.iter().map(|input| {
        let mut labels = input.labels.clone();
        labels.insert("__name__".to_owned(), input.name.clone());
        labels.extend(input.le.clone().map(|le| ("le".to_owned(), le)));
        let labels = labels.into_iter().map(|(name, value)| Label { name, value });
        let mut series = TimeSeries {
            labels: labels.collect(),
            exemplars: input.exemplar.clone().into_iter().collect(),
            ..TimeSeries::default()
        };
        match input.point.clone() {
            Point::Sample(sample) => series.samples.push(Sample {
                start_timestamp: 0,
                ..sample
            }),
            Point::Native(histogram) => series.histograms.push(Histogram {
                start_timestamp: 0,
                ..histogram
            }),
        }
        series
    });
    WriteRequest {
        timeseries: timeseries.collect(),
    }
}

fn write(version: Version, series: &[InputSeries]) -> Vec<u8> {
    let mut writer = RequestWriter::new(version);
    for input in series {
        writer.labels(input.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let (le, exemplar) = (input.le.as_deref(), input.exemplar.clone());
        writer.series(Metric::Counter, &input.name, le, &input.point, exemplar);
    }
    assert_eq!(writer.samples(), series.len());
    writer.finish()
}

proptest! {
    #[test]
    fn written_requests_decode_to_the_input_series(series in prop::collection::vec(input(), 0..6)) {
        let expected = expected(&series);
        let v1 = write(Version::V1, &series);
        prop_assert_eq!(&v1, &expected.encode_to_vec());
        let v2 = v2::Request::decode(&*write(Version::V2, &series)).unwrap();
        prop_assert_eq!(v2.symbols.first().map(String::as_str), Some(""));
        for (input, written) in series.iter().zip(&v2.timeseries) {
            match &input.point {
                Point::Sample(_) => prop_assert_eq!(written.samples[0].start_timestamp, 5),
                Point::Native(_) => prop_assert_eq!(written.histograms[0].start_timestamp, 7),
            }
        }
        prop_assert_eq!(v2.into_v1().encode_to_vec(), expected.encode_to_vec());
    }
}

#[test]
fn the_staleness_marker_keeps_its_bits() {
    let sample = Sample {
        value: STALE,
        timestamp: 1,
        start_timestamp: 0,
    };
    let mut writer = RequestWriter::new(Version::V1);
    writer.labels([("a", "b")]);
    writer.series(Metric::Gauge, "up", None, &Point::Sample(sample), None);
    let read = WriteRequest::decode(&*writer.finish()).unwrap();
    assert_eq!(read.timeseries[0].samples[0].value.to_bits(), 0x7ff0_0000_0000_0002);
}
