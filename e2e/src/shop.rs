//! Sample traces of a small shop with known faults, for tests of the web UI. `frontend` calls `checkout`, which calls
//! `pricing`, `inventory`, `orders` and `payment`; `mailer` links to the order.
//!
//! Every 20th order waits for a slow INSERT, and every 25th card is declined. All other spans take their usual time.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::{Link, SpanKind};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};

pub use crate::spans::text;

/// The number of orders.
pub const ORDERS: u64 = 200;
/// The interval between two orders.
const ORDER_INTERVAL_MS: u64 = 6_000;
const SLOW_EVERY: u64 = 20;
const DECLINED_EVERY: u64 = 25;

/// Whether the INSERT of this order is slow.
pub fn is_slow(order: u64) -> bool {
    order % SLOW_EVERY == SLOW_EVERY - 1
}

/// Whether the card of this order is declined.
pub fn is_declined(order: u64) -> bool {
    order % DECLINED_EVERY == DECLINED_EVERY - 1
}

/// The trace id of an order.
pub fn trace_id(order: u64) -> [u8; 16] {
    (0x5170_0000_0000_0000_0000_0000_0000_0000_u128 + u128::from(order + 1)).to_be_bytes()
}

/// One resource's spans.
pub fn of_service(service: &str, spans: Vec<Span>) -> ResourceSpans {
    ResourceSpans {
        resource: Some(Resource {
            attributes: vec![
                text("service.name", service),
                text("service.instance.id", &format!("{service}-0.shop")),
                text("k8s.pod.name", &format!("{service}-0")),
            ],
            ..Resource::default()
        }),
        scope_spans: vec![ScopeSpans {
            spans,
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    }
}

/// Builds the spans of one trace from span numbers and from times in microseconds after its start.
struct Trace {
    id: [u8; 16],
    start_ns: u64,
}

impl Trace {
    fn span(&self, (id, parent): (u8, u8), name: &str, kind: SpanKind, (from_us, to_us): (u64, u64)) -> Span {
        let span_id = |id: u8| vec![self.id[15], self.id[14], 0, 0, 0, 0, 1, id];
        Span {
            trace_id: self.id.to_vec(),
            span_id: span_id(id),
            parent_span_id: if parent == 0 { Vec::new() } else { span_id(parent) },
            name: name.to_owned(),
            kind: kind as i32,
            start_time_unix_nano: self.start_ns + from_us * 1_000,
            end_time_unix_nano: self.start_ns + to_us * 1_000,
            ..Span::default()
        }
    }
}

/// The traces of all orders; the newest starts a few seconds before `now_ns`.
pub fn shop(now_ns: u64) -> ExportTraceServiceRequest {
    let resource_spans = (0..ORDERS).flat_map(|order| {
        let start_ns = now_ns - (ORDERS - order) * ORDER_INTERVAL_MS * 1_000_000;
        let id = trace_id(order);
        of_order(order, &Trace { id, start_ns })
    });
    ExportTraceServiceRequest {
        resource_spans: resource_spans.collect(),
    }
}

fn of_order(order: u64, trace: &Trace) -> Vec<ResourceSpans> {
    use SpanKind::{Client, Consumer, Internal, Producer, Server};
    // Jitter varies the durations of orders.
    let jitter = order * 7 % 11 * 300;
    let insert = if is_slow(order) { 1_200_000 } else { 10_000 } + jitter;
    let (ordered, paid) = (50_000 + insert, 60_000 + insert + 40_000);
    let mut insert_span = trace.span((11, 10), "INSERT orders", Client, (46_000, 46_000 + insert));
    insert_span.attributes = vec![
        text("db.system.name", "postgresql"),
        text("db.query.text", "INSERT INTO orders (id, total) VALUES ($1, $2)"),
    ];
    let mut charge = trace.span((14, 13), "POST /charge", Server, (ordered + 6_000, paid - 2_000));
    if is_declined(order) {
        charge.status = Some(Status {
            code: StatusCode::Error as i32,
            message: "card declined".to_owned(),
        });
    }
    let published = trace.span(
        (12, 10),
        "order.placed publish",
        Producer,
        (47_000 + insert, 48_000 + insert),
    );
    let mut mail = Trace {
        id: {
            let mut id = trace.id;
            id[4] = 1;
            id
        },
        start_ns: trace.start_ns + (60_000 + insert) * 1_000,
    }
    .span((1, 0), "order.placed process", Consumer, (0, 5_000));
    mail.links = vec![Link {
        trace_id: published.trace_id.clone(),
        span_id: published.span_id.clone(),
        ..Link::default()
    }];
    vec![
        of_service(
            "frontend",
            vec![
                trace.span((1, 0), "POST /checkout", Server, (0, paid + 4_000)),
                trace.span((2, 1), "checkout.Place", Client, (1_000, paid + 3_000)),
            ],
        ),
        of_service(
            "checkout",
            vec![
                trace.span((3, 2), "checkout.Place", Server, (2_000, paid + 2_000)),
                trace.span((4, 3), "GET /price", Client, (3_000, 12_000)),
                trace.span((6, 3), "POST /reserve", Client, (13_000, 40_000)),
                trace.span((9, 3), "POST /orders", Client, (42_000, ordered)),
                trace.span((13, 3), "POST /charge", Client, (ordered + 2_000, paid)),
            ],
        ),
        of_service(
            "pricing",
            vec![trace.span((5, 4), "GET /price", Server, (4_000, 11_000))],
        ),
        of_service(
            "inventory",
            vec![
                trace.span((7, 6), "POST /reserve", Server, (14_000, 39_000)),
                trace.span((8, 7), "SELECT stock", Internal, (15_000, 38_000)),
            ],
        ),
        of_service(
            "orders",
            vec![
                trace.span((10, 9), "POST /orders", Server, (44_000, 49_000 + insert)),
                insert_span,
                published,
            ],
        ),
        of_service("payment", vec![charge]),
        of_service("mailer", vec![mail]),
    ]
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn every_order_is_a_trace_of_fourteen_spans_and_one_mail() {
        let request = shop(1_800_000_000_000_000_000);
        let spans = request
            .resource_spans
            .iter()
            .flat_map(|part| &part.scope_spans[0].spans);
        let ids: HashSet<_> = spans.clone().map(|span| (&span.trace_id, &span.span_id)).collect();
        assert_eq!(
            (ids.len() as u64, spans.clone().count() as u64),
            (ORDERS * 15, ORDERS * 15)
        );
        let slow = spans.filter(|span| {
            span.name == "INSERT orders" && span.end_time_unix_nano - span.start_time_unix_nano > 1_000_000_000
        });
        assert_eq!(slow.count() as u64, ORDERS / SLOW_EVERY);
    }
}
