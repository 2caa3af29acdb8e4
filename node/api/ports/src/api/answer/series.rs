//! Responses of metrics queries in Tempo's format.
//!
//! A label keeps the type of its group-by value, except that lists become text, because no client shows them. An
//! incomplete result has the status PARTIAL and the reason in its body.

use http::header::USER_AGENT;
use http::{HeaderMap, HeaderName, HeaderValue};
use query::metrics::{Series, SeriesExemplar};
use query::reason::{Code, Reason};
use query::value::Static;
use settings::ByteSize;
use wire::tempopb::common::v1::KeyValue;
use wire::tempopb::{
    Exemplar, InstantSeries, PartialStatus, QueryInstantResponse, QueryRangeResponse, Sample, TimeSeries, table,
};

use super::{EncodedAnswer, Encoding, ResponseFormat, any_value, columns, search_metrics, too_large};
use backend::api_error::ApiError;
use backend::querier::MetricsAnswer;

/// The step of a range response, in seconds, for the clients whose JSON must not have the field `step`.
const STEP_HEADER: HeaderName = HeaderName::from_static("x-vivace-step");
const NANOS_PER_MILLI: u64 = 1_000_000;
/// The minimum size of an encoded sample: tag, length, and the tag and varint of a present-day timestamp, with no
/// value.
const SAMPLE_BYTES_MIN: u64 = 9;

/// Whether a client takes the field `step` of a range response. Grafana's data source needs it to draw the steps without a sample
/// as gaps. Its older versions reject JSON with that field, and do not name themselves in their user agent.
pub(crate) fn takes_step(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok());
    let mut products = agent.unwrap_or_default().split(' ').skip(1);
    ResponseFormat::of(headers) != ResponseFormat::Json || products.any(|product| product.starts_with("tempo/"))
}

/// `tempopb.QueryRangeResponse`.
pub(crate) fn range(
    answer: &MetricsAnswer,
    series_max: u32,
    format: ResponseFormat,
    takes_step: bool,
    bytes_max: ByteSize,
) -> Result<EncodedAnswer, ApiError> {
    let samples: usize = answer.series.iter().map(|series| series.samples.len()).sum();
    if samples as u64 * SAMPLE_BYTES_MIN > bytes_max.bytes() {
        return Err(too_large(bytes_max));
    }
    let encoding = encoding(&table::QUERY_RANGE_RESPONSE, answer, format, bytes_max);
    let mut encoded = encoding.encode(|| QueryRangeResponse {
        step: if takes_step { answer.step_nanos } else { 0 },
        ..range_message(answer, series_max)
    })?;
    name_codes(&mut encoded, answer, series_max);
    let step = HeaderValue::try_from((answer.step_nanos as f64 / 1e9).to_string());
    encoded.headers.extend(step.ok().map(|step| (STEP_HEADER, step)));
    Ok(encoded)
}

/// `tempopb.QueryInstantResponse`, always JSON.
pub(crate) fn instant(
    answer: &MetricsAnswer,
    series_max: u32,
    format: ResponseFormat,
    bytes_max: ByteSize,
) -> Result<EncodedAnswer, ApiError> {
    let format = if format == ResponseFormat::Protobuf {
        ResponseFormat::Json
    } else {
        format
    };
    let encoding = encoding(&table::QUERY_INSTANT_RESPONSE, answer, format, bytes_max);
    let mut encoded = encoding.encode(|| instant_message(answer, series_max))?;
    name_codes(&mut encoded, answer, series_max);
    Ok(encoded)
}

fn encoding<'a>(
    table: &'static wire::schema::Message,
    answer: &'a MetricsAnswer,
    format: ResponseFormat,
    bytes_max: ByteSize,
) -> Encoding<'a> {
    Encoding {
        table,
        format,
        bytes_max,
        missing: &answer.stats.missing,
        held: &answer.held,
        message_bytes: message_bytes(&answer.series),
    }
}

/// The memory of a message with these series.
pub(crate) fn message_bytes(series: &[Series]) -> usize {
    series.iter().map(Series::held_bytes).sum()
}

/// The codes include those of the reasons that only the body has.
fn name_codes(encoded: &mut EncodedAnswer, answer: &MetricsAnswer, series_max: u32) {
    if let Some((name, codes)) = super::partial_codes(&reasons(answer, series_max)) {
        encoded.headers.insert(name, codes);
    }
}

pub(crate) fn range_message(answer: &MetricsAnswer, series_max: u32) -> QueryRangeResponse {
    let (status, message) = completeness(answer, series_max);
    QueryRangeResponse {
        series: answer.series.iter().map(time_series).collect(),
        metrics: Some(search_metrics(&answer.stats)),
        status,
        message,
        step: answer.step_nanos,
    }
}

pub(crate) fn instant_message(answer: &MetricsAnswer, series_max: u32) -> QueryInstantResponse {
    let (status, reasons) = completeness(answer, series_max);
    let message = Vec::from_iter(
        Some(reasons)
            .filter(|reasons| !reasons.is_empty())
            .into_iter()
            .chain(answer.advice.clone()),
    )
    .join("; ");
    QueryInstantResponse {
        series: answer.series.iter().filter_map(instant_series).collect(),
        metrics: Some(search_metrics(&answer.stats)),
        status,
        message,
    }
}

pub(crate) fn reasons(answer: &MetricsAnswer, series_max: u32) -> Vec<Reason> {
    let ranked = series_max.max(query::limits::RANKED_GROUPS_MAX as u32);
    let cut = answer.is_truncated.then(|| {
        Code::Series.because(format!(
            "more than {series_max} series (metrics_series_max); the largest are returned, of the first {ranked} by their labels"
        ))
    });
    answer.stats.missing.iter().cloned().chain(cut).collect()
}

pub(crate) fn completeness(answer: &MetricsAnswer, series_max: u32) -> (i32, String) {
    let reasons = reasons(answer, series_max);
    let status = if reasons.is_empty() {
        PartialStatus::Complete
    } else {
        PartialStatus::Partial
    };
    (status as i32, reasons.join("; "))
}

pub(crate) fn time_series(series: &Series) -> TimeSeries {
    let sample = |(unix_nanos, value): &(u64, f64)| Sample {
        value: *value,
        timestamp_ms: millis(*unix_nanos),
    };
    TimeSeries {
        labels: labels(&series.labels),
        samples: series.samples.iter().map(sample).collect(),
        exemplars: series
            .exemplars
            .iter()
            .map(|found| exemplar(found, &series.labels))
            .collect(),
    }
}

fn instant_series(series: &Series) -> Option<InstantSeries> {
    Some(InstantSeries {
        labels: labels(&series.labels),
        value: series.samples.last()?.1,
    })
}

fn exemplar(found: &SeriesExemplar, of: &[(String, Static)]) -> Exemplar {
    let groups = of.iter().filter(|(key, _)| key != "__name__");
    let mut labels: Vec<KeyValue> = groups.map(label).collect();
    let trace_id = Static::str(&found.trace_id.to_string());
    labels.push(label(&("trace:id".to_owned(), trace_id)));
    Exemplar {
        labels,
        value: found.value,
        timestamp_ms: millis(found.unix_nanos),
    }
}

fn labels(pairs: &[(String, Static)]) -> Vec<KeyValue> {
    pairs.iter().map(label).collect()
}

fn label((key, value): &(String, Static)) -> KeyValue {
    let typed = any_value(value);
    KeyValue {
        key: key.clone(),
        value: Some(match value {
            Static::List(_) => columns::as_text(&typed),
            _ => typed,
        }),
    }
}

fn millis(unix_nanos: u64) -> i64 {
    i64::try_from(unix_nanos / NANOS_PER_MILLI).unwrap_or(i64::MAX)
}
