//! The traffic of `vivace load --queues`: messages that cross two queues by span links, and jobs that are sent in parts.
//!
//! ```text
//! orders-api ─► orders ─► warehouse ─► shipments ─► mailer        indexer: a job every two minutes
//!   one a second    waits 0.5 s … 9.5 s, in batches of ten    waits 2 s
//! ```
//! All times are fixed, so that answers can be checked against them. Each arrow into a service begins a new trace.

use std::ops::Range;

use model::Value;
use model::otlp::span_field;
use model::proto::{write_bytes, write_fixed64};

use crate::recorder::{Kind, MILLIS, SECONDS};
use crate::scripted::{ERROR, Request, Span, text};
use crate::template::Templates;

const ORDERS_PER_BATCH: u64 = 10;
/// The wait of the last order of a batch. Each earlier one waits a second longer.
const LAST_ORDER_WAIT_NANOS: u64 = 500 * MILLIS;
const SHIPMENT_WAIT_NANOS: u64 = 2 * SECONDS;
const JOB_INTERVAL_NANOS: u64 = 120 * SECONDS;
const STEP_NANOS: u64 = 60 * SECONDS;
const JOB_STEPS: u64 = 5;

/// The spans and parts that are sent within `sent`, in nanoseconds after `start_unix_nanos`; `None` if there are none.
pub fn record(seed: u64, start_unix_nanos: u64, sent: Range<u64>) -> Option<Templates> {
    let mut request = Request::new(seed, start_unix_nanos, sent);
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
    request.finish()
}

impl Request {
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
