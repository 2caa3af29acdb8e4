//! The traffic of `vivace load --frameworks`: spans as real libraries record them, often several for one request or call.
//!
//! ```text
//! load balancer without spans ─► portal ─┬► PostgreSQL, through an ORM and a driver
//!                                        ├► pricing: RPC inside HTTP, behind a sidecar
//!                                        ├► reviews: GraphQL, on another port of the same host
//!                                        └► events:paid ~► billing: process below receive         reports: a job
//! ```
//! Each service gets one request a second, of which every tenth fails, and one health check. Each edge has one call a second.

use std::ops::Range;

use model::otlp::span_field;
use model::proto::{write_bytes, write_fixed64};
use model::{Value, value};

use crate::recorder::{Kind, MILLIS, SECONDS};
use crate::scripted::{Request, Span, text};
use crate::template::Templates;

const SERVICES: [&str; 5] = ["portal", "pricing", "reviews", "billing", "reports"];
const HTTP_STATUS: &str = "http.response.status_code";

/// One second of the traffic.
#[derive(Clone, Copy)]
struct Round(u64);

impl Round {
    fn during(self, millis: Range<u64>) -> Range<u64> {
        self.0 * SECONDS + millis.start * MILLIS..self.0 * SECONDS + millis.end * MILLIS
    }

    /// The services fail in turn.
    fn fails(self, service: &str) -> bool {
        SERVICES.get(self.0 as usize % 10) == Some(&service)
    }

    /// Errors that are no failures: a 404 with an error status, and an exception that is handled.
    fn misleads(self) -> bool {
        self.0 % 10 == 9
    }
}

/// The spans that are sent within `sent`, in nanoseconds after `start_unix_nanos`; `None` if there are none.
pub fn record(seed: u64, start_unix_nanos: u64, sent: Range<u64>) -> Option<Templates> {
    let mut request = Request::new(seed, start_unix_nanos, sent);
    for round in request.begun(SECONDS, SECONDS).map(Round) {
        request.visit(round);
        request.background(round);
    }
    request.finish()
}

fn to_apps(span: Span, port: i64) -> Span {
    span.with("server.address", text("apps"))
        .with("server.port", Value::Int(port))
}

impl Request {
    fn visit(&mut self, round: Round) {
        let balancer = Span::new(self.id("visit", round.0), "portal", "", Kind::Client, 0..0);
        let page = balancer.child(0, "GET /offers/{id}", Kind::Server, round.during(0..200));
        self.statement(round, &page);
        self.rpc(round, &page);
        self.graphql(round, &page);
        self.message(round, &page);
        self.push(&match round.fails("portal") {
            // Micrometer's tags.
            true => page.with("outcome", text("SERVER_ERROR")).with("status", text("503")),
            false if round.misleads() => page.with(HTTP_STATUS, Value::Int(404)).failed_if(true),
            false => page.with(HTTP_STATUS, Value::Int(200)),
        });
    }

    fn statement(&mut self, round: Round, page: &Span) {
        let call = |number, name, millis| {
            page.child(number, name, Kind::Client, round.during(millis))
                .with("db.system.name", text("postgresql"))
        };
        let query = |span: Span| span.with("db.query.text", text("SELECT * FROM offers WHERE id = $1"));
        self.push(&call(0, "connect", 1..2).recorded_by("orm"));
        self.push(&query(call(1, "SELECT offers", 3..12)).recorded_by("orm"));
        self.push(&query(call(2, "SELECT", 4..11)).recorded_by("driver"));
    }

    fn rpc(&mut self, round: Round, page: &Span) {
        let sdk = to_apps(page.child(3, "POST", Kind::Client, round.during(20..80)), 8001);
        let sidecar = to_apps(sdk.child(0, "apps:8001/*", Kind::Client, round.during(21..79)), 8001);
        let http = sidecar
            .child(0, "POST", Kind::Server, round.during(22..78))
            .in_service("pricing");
        let rpc = http.child(0, "shop.Pricing/Quote", Kind::Server, round.during(23..77));
        self.push(&rpc.with(
            "rpc.grpc.status_code",
            Value::Int(if round.fails("pricing") { 13 } else { 0 }),
        ));
        self.push(&http.with(HTTP_STATUS, Value::Int(200)));
        self.push(&sidecar);
        self.push(&sdk);
    }

    fn graphql(&mut self, round: Round, page: &Span) {
        let call = to_apps(page.child(4, "POST", Kind::Client, round.during(90..150)), 8002);
        let http = call
            .child(0, "POST", Kind::Server, round.during(91..149))
            .in_service("reviews");
        let query = http.child(0, "query Reviews", Kind::Internal, round.during(92..148));
        let resolver = query.child(0, "graphql.resolve reviews", Kind::Internal, round.during(93..147));
        self.push(
            &resolver
                .with("graphql.field.path", text("reviews"))
                .failed_if(round.fails("reviews")),
        );
        self.push(&query.with("graphql.operation.type", text("query")));
        self.push(&http.with(HTTP_STATUS, Value::Int(200)));
        self.push(&call);
    }

    fn message(&mut self, round: Round, page: &Span) {
        let consuming = |span: Span, operation| {
            span.on_queue("events:paid:invoices")
                .with("messaging.operation.type", text(operation))
        };
        let send = page.child(5, "send events:paid", Kind::Producer, round.during(160..165));
        let receive = send
            .child(0, "receive invoices", Kind::Consumer, round.during(300..301))
            .in_service("billing");
        let mut process = receive.child(0, "process invoices", Kind::Consumer, round.during(301..600));
        if round.fails("billing") || round.misleads() {
            let mut event = Vec::new();
            let thrown = if round.misleads() {
                process.times.start
            } else {
                process.times.end
            };
            write_fixed64(&mut event, 1, self.start_unix_nanos + thrown);
            write_bytes(&mut event, 2, b"exception");
            write_bytes(&mut event, 3, &value::key_value(b"exception.type", &text("RangeError")));
            write_bytes(&mut process.fields, span_field::EVENTS, &event);
        }
        self.push(&send.on_queue("events:paid"));
        self.push(&consuming(receive, "receive"));
        self.push(&consuming(process, "process"));
        let empty = Span::new(
            self.id("poll", round.0),
            "billing",
            "receive invoices",
            Kind::Consumer,
            round.during(600..900),
        );
        self.push(&consuming(empty, "receive"));
    }

    fn background(&mut self, round: Round) {
        let job = Span::new(
            self.id("report", round.0),
            "reports",
            "Digest.send",
            Kind::Internal,
            round.during(0..700),
        );
        self.push(&job.failed_if(round.fails("reports")));
        for service in SERVICES {
            self.push(&Span::new(
                self.id(service, round.0),
                service,
                "GET /healthz",
                Kind::Server,
                round.during(0..1),
            ));
        }
    }
}
