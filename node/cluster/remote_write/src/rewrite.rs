//! Rare rewrites of encoded requests: downgrading 2.0 to 1.0, splitting an oversized request in two, and moving first
//! points forward in time. The result is always 1.0, which every receiver accepts.

use prost::Message as _;
use wire::remote_write::{STALE, Sample, Version, WriteRequest, v2};

use super::round::{WriteBatch, compress};

/// Decodes our own request; empty if it cannot be read, which would be a bug.
fn read(batch: &WriteBatch) -> WriteRequest {
    let request = snap::raw::Decoder::new()
        .decompress_vec(&batch.body)
        .unwrap_or_default();
    match batch.version {
        Version::V1 => WriteRequest::decode(&*request).unwrap_or_default(),
        Version::V2 => v2::Request::decode(&*request).unwrap_or_default().into_v1(),
    }
}

fn with(batch: &WriteBatch, request: &WriteRequest) -> WriteBatch {
    WriteBatch {
        version: Version::V1,
        body: compress(&request.encode_to_vec()),
        samples: request.timeseries.len(),
        ..batch.clone()
    }
}

pub(super) fn to_v1(batch: WriteBatch) -> WriteBatch {
    match batch.version {
        Version::V1 => batch,
        Version::V2 => with(&batch, &read(&batch)),
    }
}

/// Splits a request in two; `None` if it has a single series. Both halves list all of its members, because it is no
/// longer known which series belongs to which member.
pub(super) fn halves(batch: &WriteBatch) -> Option<[WriteBatch; 2]> {
    let mut first = read(batch);
    let half = first.timeseries.len() / 2;
    if half == 0 {
        return None;
    }
    let second = WriteRequest {
        timeseries: first.timeseries.split_off(half),
    };
    Some([with(batch, &first), with(batch, &second)])
}

/// Moves first points to `at_ms`. Staleness markers among them are dropped: their series ended long ago.
pub(super) fn redated(batch: WriteBatch, at_ms: u64) -> WriteBatch {
    let mut request = read(&batch);
    let timestamp = at_ms.cast_signed();
    let is_marker = |value: f64| value.to_bits() == STALE.to_bits();
    for series in &mut request.timeseries {
        series.samples.retain(|sample| !is_marker(sample.value));
        series.histograms.retain(|histogram| !is_marker(histogram.sum));
        for sample in &mut series.samples {
            *sample = Sample { timestamp, ..*sample };
        }
        for histogram in &mut series.histograms {
            histogram.timestamp = timestamp;
        }
    }
    request
        .timeseries
        .retain(|series| !series.samples.is_empty() || !series.histograms.is_empty());
    with(&batch, &request)
}

/// The labels of the request's first series, in PromQL syntax.
pub(super) fn name(batch: &WriteBatch) -> String {
    let request = read(batch);
    let labels = request.timeseries.first().map(|series| series.labels.as_slice());
    let labels = labels.unwrap_or_default().iter();
    let labels: Vec<_> = labels
        .map(|label| format!("{}={:?}", label.name, label.value))
        .collect();
    format!("{{{}}}", labels.join(", "))
}
