//! Gives the spans without an end a provisional one for Grafana, whose data source subtracts the start from the end as
//! unsigned integers and would draw a span of five centuries.

use bytes::Bytes;
use model::otlp;
use model::proto::Malformed;
use prost::Message as _;
use wire::tempopb::Trace;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::common::v1::{AnyValue, KeyValue};

/// A span that never ended is drawn this long.
const SHOWN_NANOS_MAX: u64 = 24 * 3600 * 1_000_000_000;

/// The trace with each running span ending now and marked `vivace.running`. Other traces keep their bytes.
pub(super) fn with_provisional_ends(bytes: Bytes, now_unix_nanos: u64) -> Bytes {
    let lacks_end = |span| otlp::read_span(span, |_| Ok::<_, Malformed>(())).is_ok_and(|span| span.end_unix_nanos == 0);
    let is_unfinished = otlp::spans(&bytes).flatten().any(lacks_end);
    let Some(Ok(mut trace)) = is_unfinished.then(|| Trace::decode(&bytes[..])) else {
        return bytes;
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
    trace.encode_to_vec().into()
}
