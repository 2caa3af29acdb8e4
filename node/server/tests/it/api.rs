//! Tests the query API against a fake querier: exact responses and error messages, and the queries that reach the
//! querier. This file has the shared fixtures.

mod limits;
mod protocol;
mod search;
mod tags;
mod traces;

use std::collections::BTreeMap;
use std::sync::Arc;

use backend::querier::{ScanStats, SearchAnswer};
use model::{SpanId, TraceId};
use query::InspectedCounts;
use query::answer::{Root, ServiceStats, SpanMatch, SpansetMatch, TraceMatch};
use query::value::{Static, Status};

const SECOND: u64 = 1_000_000_000;
const PROTOBUF: &[(&str, &str)] = &[("accept", "application/protobuf")];

fn found() -> SearchAnswer {
    let span = SpanMatch {
        span_id: SpanId([0, 0, 0, 0, 0, 0, 0, 9]),
        name: "GET /".into(),
        start_unix_nanos: 5 * SECOND,
        duration_nanos: 1_500_000_000,
        attributes: vec![
            ("a".into(), Static::str("x")),
            ("n".into(), Static::Int(7)),
            ("f".into(), Static::Float(0.5)),
            ("b".into(), Static::Bool(true)),
            ("d".into(), Static::Duration(1_500_000_000)),
            ("s".into(), Static::Status(Status::from_word("error").unwrap())),
            ("l".into(), Static::List(Arc::from([Static::Int(1), Static::str("y")]))),
        ],
    };
    let trace = TraceMatch {
        trace_id: TraceId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x0a, 0xbc]),
        start_unix_nanos: 5 * SECOND,
        duration_nanos: 2_345_678_901,
        root: Some(Root {
            service: "cart".into(),
            name: "GET /".into(),
        }),
        spansets: vec![SpansetMatch {
            matched: 3,
            spans: vec![span],
            attributes: vec![("count()".into(), Static::Int(3))],
        }],
        services: BTreeMap::from([(
            "cart".into(),
            ServiceStats {
                span_count: 3,
                error_count: 1,
            },
        )]),
    };
    let rootless = TraceMatch {
        root: None,
        spansets: vec![],
        services: BTreeMap::new(),
        ..trace.clone()
    };
    let stats = ScanStats {
        inspected: InspectedCounts { spans: 9, traces: 2 },
        bytes: 100,
        jobs: 4,
        jobs_done: 3,
        ..ScanStats::default()
    };
    SearchAnswer {
        traces: vec![trace, rootless],
        stats,
        ..SearchAnswer::default()
    }
}
