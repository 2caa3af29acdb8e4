//! Simulated calls between services and to their dependencies: HTTP, gRPC, PostgreSQL, Redis, OpenSearch, Kafka.
//!
//! Each call produces the spans that an instrumentation library would, following OpenTelemetry's semantic conventions.
//! The call graph is in [`crate::requests`].

use crate::recorder::{Kind, MICROS, MILLIS, Message, Recorder, SECONDS};
use crate::scenarios::Fault;
use crate::shop::{Library, Service};
use crate::statements::Statement;

/// The reason why a call failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    NotFound,
    Declined,
    OutOfStock,
    Internal,
}

pub(crate) type Outcome = Result<(), Failure>;

impl Failure {
    fn http(self) -> u64 {
        match self {
            Self::NotFound => 404,
            Self::Declined => 402,
            Self::OutOfStock => 409,
            Self::Internal => 500,
        }
    }

    fn grpc(self) -> &'static str {
        match self {
            Self::NotFound => "NOT_FOUND",
            Self::Declined | Self::OutOfStock => "FAILED_PRECONDITION",
            Self::Internal => "INTERNAL",
        }
    }

    /// Whether the server is at fault. By the semantic conventions, only then is the server span an error.
    fn is_server_fault(self) -> bool {
        self == Self::Internal
    }
}

/// A third-party API that is called over HTTPS.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Provider {
    host: &'static str,
    path: &'static str,
}

impl Provider {
    pub(crate) const fn new(host: &'static str, path: &'static str) -> Self {
        Self { host, path }
    }
}

const BROWSERS: [&str; 6] = [
    "Mozilla/5.0 (iPhone; CPU iPhone OS 18_7 like Mac OS X) AppleWebKit/605.1.15 Version/26.1 Mobile/15E148 Safari/604.1",
    "Mozilla/5.0 (Linux; Android 10; K) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/143.0.0.0 Mobile Safari/537.36",
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/143.0.0.0 Safari/537.36",
    "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/605.1.15 (KHTML, like Gecko) Version/26.1 Safari/605.1.15",
    "Mozilla/5.0 (X11; Linux x86_64; rv:146.0) Gecko/20100101 Firefox/146.0",
    "ShopApp/8.14.2 (Android 16; Pixel 9)",
];

impl Recorder<'_> {
    /// Records an external request, which is the root span of the trace.
    pub(crate) fn visit(
        &mut self,
        to: Service,
        (method, route, path): (&str, &str, &str),
        agent: Option<&str>,
        body: impl FnOnce(&mut Self) -> Outcome,
    ) {
        let pod = self.pod_of(to);
        let (name, route) = match self.shop.has_generic_roots {
            true => ("/*".to_owned(), "/*"),
            false => (format!("{method} {route}"), route),
        };
        self.span_in(pod, Library::HttpServer, Kind::Server, name, |run| {
            run.http_server(to, (method, route, path));
            run.text("url.scheme", "https");
            let browser = run.rng.pick(&BROWSERS);
            run.text("user_agent.original", agent.unwrap_or(browser));
            let address = format!("203.0.113.{}", 1 + run.rng.below(254));
            run.text("client.address", &address);
            run.elapse(150 * MICROS);
            let outcome = body(run);
            run.elapse(200 * MICROS);
            run.http_server_response(outcome);
        });
    }

    fn http_server(&mut self, to: Service, (method, route, path): (&str, &str, &str)) {
        self.text("http.request.method", method);
        self.text("http.route", route);
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        self.text("url.path", path);
        if !query.is_empty() {
            self.text("url.query", query);
        }
        self.text("network.protocol.version", "1.1");
        self.text("server.address", &address(to));
        self.request_attributes();
    }

    /// Adds the attributes that the shop's middleware sets on each incoming request, including its origin.
    fn request_attributes(&mut self) {
        let number = self.number();
        self.unique("app.request.id", number);
        if let Some(caller) = self.caller() {
            let port = 32_768 + self.rng.below(28_000);
            self.peer(&caller.ip, port);
        }
    }

    fn peer(&mut self, address: &str, port: u64) {
        self.text("network.transport", "tcp");
        self.text("network.peer.address", address);
        self.int("network.peer.port", port);
    }

    fn http_server_response(&mut self, outcome: Outcome) {
        let outcome = match self.fault() {
            Some(Fault::Fail(_)) => Err(Failure::Internal),
            _ => outcome,
        };
        let status = outcome.map_or_else(Failure::http, |()| 200);
        self.int("http.response.status_code", status);
        if outcome.is_err_and(Failure::is_server_fault) {
            self.fail(&status.to_string(), "");
        }
    }

    /// Calls another service over HTTP.
    pub(crate) fn http(
        &mut self,
        to: Service,
        (method, route, path): (&str, &str, &str),
        body: impl FnOnce(&mut Self) -> Outcome,
    ) -> Outcome {
        let pod = self.pod_of(to);
        let name = format!("{method} {route}");
        self.span(Library::HttpClient, Kind::Client, &*name, |run| {
            run.text("http.request.method", method);
            run.text("url.full", &format!("http://{}:8080{path}", address(to)));
            run.text("url.template", route);
            run.text("service.peer.name", to.name());
            run.text("server.address", &address(to));
            run.int("server.port", 8080);
            run.peer(&run.shop.pods[pod].ip, 8080);
            run.network();
            let outcome = run.span_in(pod, Library::HttpServer, Kind::Server, &*name, |run| {
                run.http_server(to, (method, route, path));
                run.text("url.scheme", "http");
                run.elapse(120 * MICROS);
                let outcome = body(run);
                run.elapse(60 * MICROS);
                run.http_server_response(outcome);
                outcome
            });
            run.network();
            run.http_response(outcome.map_or_else(Failure::http, |()| 200));
            outcome
        })
    }

    /// Records the status that an HTTP client received. For a client, every status from 400 on is an error.
    pub(crate) fn http_response(&mut self, mut status: u64) {
        if let Some(Fault::ProviderStatus(instead)) = self.fault() {
            status = instead;
        }
        self.int("http.response.status_code", status);
        if status >= 400 {
            self.fail(&status.to_string(), "");
        }
    }

    /// Calls another service over gRPC.
    pub(crate) fn grpc(&mut self, to: Service, method: &str, body: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        if self.fault() == Some(Fault::Skip(to.name())) {
            return Ok(());
        }
        if self.fault_of(to) == Some(Fault::Frozen) {
            self.time_out(to, method, 2 * SECONDS);
            if let Some((_, visit)) = &mut self.rollout {
                (visit.pod, visit.fault) = (visit.pod + 1, None);
            }
        }
        if let Some(Fault::Timeout(callee, nanos)) = self.fault()
            && callee == to.name()
        {
            (0..3).for_each(|_| self.time_out(to, method, nanos));
            return Err(Failure::Internal);
        }
        let pod = self.pod_of(to);
        self.span(Library::Grpc, Kind::Client, method, |run| {
            run.grpc_client(to, pod, method);
            if run.fault_of(to) == Some(Fault::Down) {
                run.text("rpc.status_code", "UNAVAILABLE");
                run.fail("UNAVAILABLE", "connection refused");
                return Err(Failure::Internal);
            }
            let outcome = run.span_in(pod, Library::Grpc, Kind::Server, method, |run| {
                run.text("rpc.system.name", "grpc");
                run.text("rpc.method", method);
                run.text("server.address", &address(to));
                run.int("server.port", 50051);
                run.request_attributes();
                run.elapse(70 * MICROS);
                let outcome = body(run);
                run.elapse(40 * MICROS);
                run.text("rpc.status_code", outcome.map_or_else(Failure::grpc, |()| "OK"));
                if let Err(failure) = outcome
                    && failure.is_server_fault()
                {
                    run.fail(failure.grpc(), "");
                }
                outcome
            });
            run.network();
            run.text("rpc.status_code", outcome.map_or_else(Failure::grpc, |()| "OK"));
            if let Err(failure) = outcome {
                run.fail(failure.grpc(), "");
            }
            outcome
        })
    }

    fn grpc_client(&mut self, to: Service, pod: usize, method: &str) {
        self.text("rpc.system.name", "grpc");
        self.text("rpc.method", method);
        self.text("service.peer.name", to.name());
        self.text("server.address", &address(to));
        self.int("server.port", 50051);
        self.peer(&self.shop.pods[pod].ip, 50051);
        self.network();
    }

    /// A gRPC call that gets no answer within `nanos`.
    fn time_out(&mut self, to: Service, method: &str, nanos: u64) {
        let pod = self.pod_of(to);
        self.span(Library::Grpc, Kind::Client, method, |run| {
            run.grpc_client(to, pod, method);
            run.wait(nanos);
            run.text("rpc.status_code", "DEADLINE_EXCEEDED");
            run.fail(
                "DEADLINE_EXCEEDED",
                &format!("no response within {} ms", nanos / MILLIS),
            );
        });
    }

    /// The one-way network latency between two pods.
    fn network(&mut self) {
        self.elapse(280 * MICROS);
    }

    /// Calls a third-party API; `on_response` records the outcome.
    pub(crate) fn provider<T>(&mut self, to: Provider, on_response: impl FnOnce(&mut Self) -> T) -> T {
        let name = format!("POST {}", to.path);
        self.span(Library::HttpClient, Kind::Client, name, |run| {
            run.text("http.request.method", "POST");
            run.text("url.full", &format!("https://{}{}", to.host, to.path));
            run.text("url.template", to.path);
            run.text("server.address", to.host);
            run.int("server.port", 443);
            on_response(run)
        })
    }

    /// Calls a third-party API that responds with `status` after about `median_nanos`.
    pub(crate) fn call_provider(&mut self, to: Provider, median_nanos: u64, status: u64) {
        self.provider(to, |run| {
            run.elapse(median_nanos);
            run.http_response(status);
        });
    }

    /// Runs a statement on the service's own database. Occasionally it waits for a lock or a disk.
    pub(crate) fn sql(&mut self, statement: &Statement, rows: u64) {
        if matches!(self.fault(), Some(Fault::Saved(table)) if table == statement.table) {
            return;
        }
        let waits = if self.rng.happens(4) { 60 * MILLIS } else { 0 };
        self.sql_in(statement, 800 * MICROS + waits, |run| {
            run.int("db.response.returned_rows", rows)
        });
    }

    /// Runs a statement that takes about `median_nanos`; `on_response` records the result.
    pub(crate) fn sql_in(&mut self, statement: &Statement, median_nanos: u64, on_response: impl FnOnce(&mut Self)) {
        let name = format!("{} {}", statement.operation, statement.table);
        self.span(Library::Sql, Kind::Client, &*name, |run| {
            let service = run.pod().service.name();
            run.text("db.system.name", "postgresql");
            run.text("db.namespace", service);
            run.text("db.operation.name", statement.operation);
            run.text("db.collection.name", statement.table);
            run.text("db.query.summary", &name);
            run.text("db.query.text", statement.text);
            run.text("server.address", &format!("{service}-db.shop.internal"));
            run.int("server.port", 5432);
            run.peer(&format!("10.0.128.{}", 10 + run.pod().service as u8), 5432);
            run.elapse(median_nanos);
            on_response(run);
        });
    }

    /// Sends a command to the service's own Redis.
    pub(crate) fn redis(&mut self, command: &str, key: &str, on_response: impl FnOnce(&mut Self)) {
        self.span(Library::Redis, Kind::Client, command, |run| {
            let service = run.pod().service.name();
            run.text("db.system.name", "redis");
            run.text("db.namespace", "0");
            run.text("db.operation.name", command);
            run.text("db.query.text", &format!("{command} {key}"));
            run.text("server.address", &format!("{service}-cache.shop.internal"));
            run.int("server.port", 6379);
            run.peer(&format!("10.0.129.{}", 10 + run.pod().service as u8), 6379);
            run.elapse(190 * MICROS);
            on_response(run);
        });
    }

    /// Looks up `key` in the cache, with a hit rate of `per_mille`.
    pub(crate) fn is_cached(&mut self, key: &str, per_mille: u64) -> bool {
        let is_hit = self.rng.happens(per_mille) && self.fault() != Some(Fault::CacheMiss);
        self.redis("GET", key, |run| run.flag("app.cache.hit", is_hit));
        if !is_hit {
            self.event("cache miss", &[("app.cache.key", key)]);
        }
        is_hit
    }

    /// Sends a message to a topic; `consumer` may process it in the same trace.
    pub(crate) fn publish(&mut self, topic: &str, key: &str, consumer: impl FnOnce(&mut Self, Message)) {
        self.span(Library::Kafka, Kind::Producer, format!("send {topic}"), |run| {
            let message = Message {
                trace: run.trace,
                span: run.number(),
                sent: run.now(),
            };
            run.messaging_attributes(topic, "send", "send");
            run.text("messaging.kafka.message.key", key);
            run.unique("messaging.message.id", message.span);
            run.elapse(900 * MICROS);
            let sent = Message {
                sent: run.now(),
                ..message
            };
            consumer(run, sent);
        });
    }

    /// A consumer receives a message `lag` after it was sent. The producer does not wait for it.
    pub(crate) fn consume(
        &mut self,
        consumer: Service,
        topic: &str,
        message: Message,
        lag: u64,
        body: impl FnOnce(&mut Self),
    ) {
        let lag = match self.fault_of(consumer) {
            Some(Fault::Stopped) => return,
            Some(Fault::Backlog(nanos)) => lag + nanos,
            _ => lag,
        };
        let pod = self.pod_of(consumer);
        self.later(lag, |run| {
            run.span_in(pod, Library::Kafka, Kind::Consumer, format!("process {topic}"), |run| {
                run.messaging_attributes(topic, "process", "process");
                run.text("messaging.consumer.group.name", consumer.name());
                run.unique("messaging.message.id", message.span);
                let offset = 48_000_000 + run.rng.below(1 << 20);
                run.int("messaging.kafka.offset", offset);
                run.int("app.consumer.lag_ms", lag / MILLIS);
                run.link(message);
                run.elapse(80 * MICROS);
                body(run);
            });
        });
    }

    /// Adds the attributes common to all messaging spans.
    pub(crate) fn messaging_attributes(&mut self, topic: &str, operation: &str, operation_type: &str) {
        let partition = self.rng.below(12).to_string();
        self.text("messaging.system", "kafka");
        self.text("messaging.destination.name", topic);
        self.text("messaging.operation.name", operation);
        self.text("messaging.operation.type", operation_type);
        self.text("messaging.destination.partition.id", &partition);
        self.text("server.address", "kafka.shop.internal");
    }

    /// Records an internal span for a step of the service's own work.
    pub(crate) fn step<T>(&mut self, name: &str, median_nanos: u64, body: impl FnOnce(&mut Self) -> T) -> T {
        self.span(Library::App, Kind::Internal, name, |run| {
            run.elapse(median_nanos);
            body(run)
        })
    }
}

fn address(service: Service) -> String {
    format!("{}.shop.svc.cluster.local", service.name())
}
