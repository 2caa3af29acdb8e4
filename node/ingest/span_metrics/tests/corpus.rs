//! The corpus of the fuzz target (`fuzz/corpus`), replayed and mutated.
#![allow(clippy::unwrap_used, reason = "a test may panic on any error")]

use model::otlp::{SpanParts, write_span};
use model::table::write_attribute;
use model::{Value, ValueRef, proto, value};

#[path = "../../../testing/fuzz/replay.rs"]
mod replay;

#[test]
fn metrics_of_span() {
    replay::replay(
        "metrics_of_span",
        vivace_span_metrics::fuzzing::metrics_of_span,
        2_000,
        || {
            let seeds = [
                ("shop", 2, "GET /users/17", "ot=th:c"),
                ("mail", 4, "3fa85f64-5717-4562-b3fc-2c963f66afa6", "x=y,ot=rv:1;th:8"),
                ("", 3, "", ""),
            ];
            let seed = |(service, kind, name, trace_state): (&str, u8, &str, &str)| {
                let pair = value::key_value(b"service.name", &Value::String(service.to_owned()));
                let mut resource = Vec::new();
                proto::write_bytes(&mut resource, 1, &pair);
                let parts = SpanParts {
                    trace_id: [1; 16],
                    span_id: [2; 8],
                    kind,
                    name: name.as_bytes(),
                    trace_state: trace_state.as_bytes(),
                    start_unix_nanos: 1_700_000_000_000_000_000,
                    duration_nanos: 40_000_000,
                    status: 3,
                    ..SpanParts::default()
                };
                let mut bytes = vec![u8::try_from(resource.len()).unwrap()];
                bytes.extend(resource);
                write_span(&mut bytes, &parts, |out| {
                    write_attribute(out, b"a", ValueRef::String(b"x y"));
                    write_attribute(out, b"weight", ValueRef::Double(0.1));
                    write_attribute(out, b"peer.service", ValueRef::String(b"bank"));
                });
                bytes
            };
            seeds.map(seed).to_vec()
        },
    );
}
