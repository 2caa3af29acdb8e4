//! Gives the spans without an end a provisional one for Grafana, whose data source subtracts the start from the end as
//! unsigned integers and would draw a span of five centuries.

use backend::querier::TraceAnswer;
use model::otlp;
use model::proto::Malformed;
use prost::Message as _;
use wire::tempopb::Trace;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::common::v1::{AnyValue, KeyValue};

use crate::api::answer::reserve_decoded;

/// A span that never ended is drawn this long.
const SHOWN_NANOS_MAX: u64 = 24 * 3600 * 1_000_000_000;

/// The trace with each running span ending now and marked `vivace.running`. Other traces keep their bytes.
pub(super) fn with_provisional_ends(mut answer: TraceAnswer, now_unix_nanos: u64) -> query::Result<TraceAnswer> {
    let lacks_end = |span| otlp::read_span(span, |_| Ok::<_, Malformed>(())).is_ok_and(|span| span.end_unix_nanos == 0);
    if !otlp::spans(&answer.trace).flatten().any(lacks_end) {
        return Ok(answer);
    }
    let _decoded = reserve_decoded(&answer)?;
    let Ok(mut trace) = Trace::decode(&answer.trace[..]) else {
        return Ok(answer);
    };
    let scopes = trace
        .resource_spans
        .iter_mut()
        .flat_map(|resource| &mut resource.scope_spans);
    for span in scopes
        .flat_map(|scope| &mut scope.spans)
        .filter(|span| span.end_time_unix_nano == 0)
    {
        let start = span.start_time_unix_nano;
        span.end_time_unix_nano = start;
        // A part without a name only adds to a span that has not arrived.
        if !span.name.is_empty() {
            span.end_time_unix_nano = now_unix_nanos.clamp(start, start.saturating_add(SHOWN_NANOS_MAX));
            span.attributes.push(KeyValue {
                key: "vivace.running".to_owned(),
                value: Some(AnyValue {
                    value: Some(Value::BoolValue(true)),
                }),
            });
        }
    }
    answer.replace_trace(trace.encode_to_vec().into())?;
    Ok(answer)
}
