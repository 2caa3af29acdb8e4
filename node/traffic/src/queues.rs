//! The traffic of `vivace load --queues`: messages that cross two queues by span links, and jobs that are sent in parts.
//!
//! ```text
//! orders-api ─► orders ─► warehouse ─► shipments ─► mailer        indexer: a job every two minutes
//!   one a second    waits 0.5 s … 9.5 s, in batches of ten    waits 2 s
//! ```
//! All times are fixed, so that answers can be checked against them. Each arrow into a service begins a new trace.

use std::ops::Range;

use model::otlp::{SpanParts, span_field, write_span};
use model::proto::{write_bytes, write_fixed64};
use model::{Value, value};

use crate::piece::mix;
use crate::recorder::{Kind, MILLIS, SECONDS};
use crate::template::Templates;

const ORDERS_PER_BATCH: u64 = 10;
/// The wait of the last order of a batch. Each earlier one waits a second longer.
const LAST_ORDER_WAIT_NANOS: u64 = 500 * MILLIS;
const SHIPMENT_WAIT_NANOS: u64 = 2 * SECONDS;
const JOB_INTERVAL_NANOS: u64 = 120 * SECONDS;
const STEP_NANOS: u64 = 60 * SECONDS;
const JOB_STEPS: u64 = 5;
/// `SpanParts::status`
const ERROR: u8 = 3;

/// The spans and parts that are sent within `sent`, in nanoseconds after `start_unix_nanos`; `None` if there are none.
pub fn record(seed: u64, start_unix_nanos: u64, sent: Range<u64>) -> Option<Templates> {
    let mut request = Request {
        salt: mix(seed ^ mix(start_unix_nanos)),
        start_unix_nanos,
        sent,
        bytes: Vec::new(),
        spans: 0,
    };
    let batch_nanos = ORDERS_PER_BATCH * SECONDS;
    for batch in request.begun(batch_nanos, 2 * batch_nanos) {
        request.batch(batch);
    }
    for job in request.begun(JOB_INTERVAL_NANOS, JOB_STEPS * STEP_NANOS) {
        request.job(job);
    }
    let abandoned = Span::new(
        request.id("export", 0),
        "indexer",
        "export catalog",
        Kind::Internal,
        0..0,
    );
    request.push_part(&abandoned, 0);
    (request.spans > 0).then(|| Templates::of_request(&request.bytes, request.spans, start_unix_nanos))
}

/// A trace id and a span id.
type Id = ([u8; 16], [u8; 8]);

#[derive(Clone)]
struct Span {
    id: Id,
    parent: [u8; 8],
    service: &'static str,
    name: &'static str,
    kind: u8,
    /// Nanoseconds after the start of the traffic.
    times: Range<u64>,
    status: u8,
    /// Attributes, events and links, as fields of `Span`.
    fields: Vec<u8>,
}

impl Span {
    fn new(id: Id, service: &'static str, name: &'static str, kind: Kind, times: Range<u64>) -> Self {
        Self {
            id,
            parent: [0; 8],
            service,
            name,
            kind: kind as u8,
            times,
            status: 0,
            fields: Vec::new(),
        }
    }

    /// `number` tells the children of one span apart.
    fn child(&self, number: u64, name: &'static str, kind: Kind, times: Range<u64>) -> Self {
        let own = mix(u64::from_be_bytes(self.id.1) ^ (number + 1)).to_be_bytes();
        Self {
            parent: self.id.1,
            ..Self::new((self.id.0, own), self.service, name, kind, times)
        }
    }

    fn with(mut self, key: &str, value: Value) -> Self {
        let pair = value::key_value(key.as_bytes(), &value);
        write_bytes(&mut self.fields, span_field::ATTRIBUTES, &pair);
        self
    }

    fn on_queue(self, queue: &str) -> Self {
        self.with("messaging.system", text("kafka"))
            .with("messaging.destination.name", text(queue))
    }

    fn linked(mut self, (trace, span): Id) -> Self {
        let mut link = Vec::new();
        write_bytes(&mut link, 1, &trace);
        write_bytes(&mut link, 2, &span);
        write_bytes(&mut self.fields, span_field::LINKS, &link);
        self
    }
}

fn text(text: &str) -> Value {
    Value::String(text.to_owned())
}

/// An export request under construction.
struct Request {
    salt: u64,
    start_unix_nanos: u64,
    sent: Range<u64>,
    bytes: Vec<u8>,
    spans: u32,
}

impl Request {
    /// The numbers of the workflows that begin every `interval` and, lasting `length`, may send within the request's time.
    fn begun(&self, interval: u64, length: u64) -> Range<u64> {
        self.sent.start.saturating_sub(length) / interval..self.sent.end.div_ceil(interval)
    }

    fn id(&self, workflow: &str, number: u64) -> Id {
        let high = workflow
            .bytes()
            .fold(mix(self.salt ^ number), |hash, byte| mix(hash ^ u64::from(byte)));
        let trace = u128::from(high) << 64 | u128::from(mix(high));
        (trace.to_be_bytes(), mix(!high).to_be_bytes())
    }

    fn batch(&mut self, batch: u64) {
        let orders = batch * ORDERS_PER_BATCH..(batch + 1) * ORDERS_PER_BATCH;
        let start = (orders.end - 1) * SECONDS + 30 * MILLIS + LAST_ORDER_WAIT_NANOS;
        let times = start..start + 400 * MILLIS;
        let mut process = Span::new(
            self.id("batch", batch),
            "warehouse",
            "process orders",
            Kind::Consumer,
            times,
        )
        .on_queue("orders")
        .with(
            "messaging.batch.message_count",
            Value::Int(ORDERS_PER_BATCH.cast_signed()),
        );
        for order in orders {
            let (at, name) = (order * SECONDS, text(&format!("ORD-{}", 4700 + order)));
            let times = at..at + 40 * MILLIS;
            let post = Span::new(
                self.id("order", order),
                "orders-api",
                "POST /orders",
                Kind::Server,
                times,
            );
            let send = post.child(0, "send orders", Kind::Producer, at + 25 * MILLIS..at + 30 * MILLIS);
            process = process.linked(send.id);
            self.push(&send.on_queue("orders"));
            self.push(&post.with("order.id", name));
        }
        let send = process.child(
            0,
            "send shipments",
            Kind::Producer,
            start + 380 * MILLIS..start + 390 * MILLIS,
        );
        let start = send.times.end + SHIPMENT_WAIT_NANOS;
        let times = start..start + 120 * MILLIS;
        let mail = Span::new(
            self.id("mail", batch),
            "mailer",
            "process shipments",
            Kind::Consumer,
            times,
        );
        self.push(&mail.on_queue("shipments").linked(send.id));
        self.push(&send.on_queue("shipments"));
        self.push(&process);
    }

    /// A job is sent at its start, adds an event after each step, and is sent again at its end. Every third one fails.
    fn job(&mut self, number: u64) {
        let start = number * JOB_INTERVAL_NANOS;
        let times = start..start + JOB_STEPS * STEP_NANOS;
        let mut job = Span::new(
            self.id("job", number),
            "indexer",
            "rebuild index",
            Kind::Internal,
            times,
        )
        .with("job.id", text(&format!("JOB-{number}")));
        self.push_part(&job, start);
        for step in 0..JOB_STEPS {
            let end = start + (step + 1) * STEP_NANOS;
            self.push(&job.child(step, "index shard", Kind::Internal, end - STEP_NANOS..end));
            let mut addition = Span::new(job.id, job.service, "", Kind::Internal, end..end);
            let mut event = Vec::new();
            write_fixed64(&mut event, 1, self.start_unix_nanos + end);
            write_bytes(&mut event, 2, b"shard indexed");
            write_bytes(&mut addition.fields, span_field::EVENTS, &event);
            self.push_part(&addition, end);
        }
        job.status = if number % 3 == 2 { ERROR } else { 0 };
        self.push(&job);
    }

    fn push(&mut self, span: &Span) {
        self.write(span, span.times.end, self.start_unix_nanos + span.times.end);
    }

    /// Adds the span without its end, if `sent` is within the request's time.
    fn push_part(&mut self, span: &Span, sent: u64) {
        self.write(span, sent, 0);
    }

    fn write(&mut self, span: &Span, sent: u64, end_unix_nanos: u64) {
        if !self.sent.contains(&sent) {
            return;
        }
        let start_unix_nanos = self.start_unix_nanos + span.times.start;
        let parts = SpanParts {
            trace_id: span.id.0,
            span_id: span.id.1,
            parent_span_id: span.parent,
            name: span.name.as_bytes(),
            kind: span.kind,
            start_unix_nanos,
            duration_nanos: end_unix_nanos.wrapping_sub(start_unix_nanos).cast_signed(),
            status: span.status,
            ..SpanParts::default()
        };
        let [mut message, mut scope, mut resource, mut both] = [const { Vec::new() }; 4];
        write_span(&mut message, &parts, |out| out.extend_from_slice(&span.fields));
        write_bytes(&mut scope, 2, &message);
        write_bytes(
            &mut resource,
            1,
            &value::key_value(b"service.name", &text(span.service)),
        );
        write_bytes(&mut both, 1, &resource);
        write_bytes(&mut both, 2, &scope);
        write_bytes(&mut self.bytes, 1, &both);
        self.spans += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use prost::Message as _;
    use wire::tempopb::trace::v1::Span;

    use super::*;

    /// The spans of the first ten minutes, recorded in slices of this many seconds.
    fn spans(slice: u64) -> Vec<Span> {
        let slices =
            (0..600 / slice).filter_map(|at| record(1, 1 << 60, at * slice * SECONDS..(at + 1) * slice * SECONDS));
        let batches = slices.flat_map(|templates| templates.batches(0, 0));
        let spans = batches.flat_map(|batch| batch.spans);
        let mut spans = Vec::from_iter(spans.map(|span| Span::decode(&span[..]).unwrap()));
        spans.sort_by_key(Span::encode_to_vec);
        spans
    }

    #[test]
    fn waits_are_the_known_ones_however_the_time_is_sliced() {
        let all = spans(5);
        assert_eq!(all, spans(600));
        let ends = BTreeMap::from_iter(all.iter().map(|span| (&span.span_id, span.end_time_unix_nano)));
        let mut waits: BTreeMap<(&str, u64), u64> = BTreeMap::new();
        for span in &all {
            for link in &span.links {
                let millis = (span.start_time_unix_nano - ends[&link.span_id]) / MILLIS;
                *waits.entry((&span.name, millis)).or_default() += 1;
            }
        }
        let orders = (0..10).map(|second| (("process orders", 500 + second * 1000), 60));
        assert_eq!(waits, orders.chain([(("process shipments", 2000), 59)]).collect());
        let jobs = all.iter().filter(|span| span.name == "rebuild index");
        let (running, finished): (Vec<_>, Vec<_>) = jobs.partition(|span| span.end_time_unix_nano == 0);
        assert_eq!((running.len(), finished.len()), (5, 3));
    }
}
