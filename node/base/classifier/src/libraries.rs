//! Libraries' deviations from the semantic conventions: built-in rules in the form of a tenant's, and lists of values. Their
//! own names for standard attributes are rows of `attributes`.
//!
//! The first rule that matches counts. A pattern for names matches no route or RPC method, which may be called anything.

use crate::rule::{Conditions, Effects, PeerType, Rule, RuleRole};
use crate::span::{CLIENT, CONSUMER, INTERNAL, SERVER};

const CONNECTIONS: &[&str] = &[
    // SQLAlchemy; Node's pg, net, tls, dns and redis; otelsql, otelpgx, go-redis, Npgsql and JDBC.
    "connect",
    "*.connect",
    "*-connect",
    "*.dial",
    "dns.lookup",
    "*.getConnection",
    "pool.acquire",
    // otelsql and otelpgx.
    "sql.rows",
    "sql.conn.reset_session",
    "sql.conn.prepare",
    "db.Prepare",
    "prepare *",
    // otelhttptrace.
    "http.getconn",
    "http.dns",
    "http.tls",
    "http.headers",
    "http.send",
    "http.receive",
    // datasource-micrometer and Prisma.
    "connection",
    "result-set",
    "generated-keys",
    "prisma:engine:connection",
];
/// The application names BullMQ's scope.
const BULLMQ_HOUSEKEEPING: &[&str] = &[
    "moveStalledJobsToWait *",
    "startStalledCheckTimer *",
    "extendLocks *",
    "getNextJob *",
];
/// The conventions name a span after its operation, which not every library also records as an attribute.
const POLLS: &[&str] = &["recv", "receive *", "* receive"];
/// A root among their internal spans is start-up code.
const SCOPES_OF_STEPS: &[&str] = &[
    "@opentelemetry/instrumentation-*",
    "prisma",
    "next.js",
    "io.opentelemetry.hibernate*",
    "io.opentelemetry.spring-data*",
    "io.opentelemetry.jdbc",
    "opentelemetry.instrumentation.jinja2",
    "opentelemetry.instrumentation.asyncio",
    "OpenTelemetry::Instrumentation::ActiveRecord",
    "OpenTelemetry::Instrumentation::Sidekiq",
];
/// Their `receive` span covers the message's handler.
const SCOPES_PROCESSING_IN_RECEIVE: &[&str] = &[
    "opentelemetry.instrumentation.pika*",
    "opentelemetry.instrumentation.aio_pika*",
    "org.springframework.boot",
];
const PHP: &[&str] = &["io.opentelemetry.contrib.php.*"];
const TEMPORAL: &[&str] = &["temporalio.*"];
const ASGI: &[&str] = &[
    "opentelemetry.instrumentation.asgi",
    "opentelemetry.instrumentation.fastapi",
    "opentelemetry.instrumentation.starlette",
];

pub(crate) fn rules() -> Vec<Rule> {
    use RuleRole::{Connection, Detail, Execution, Poll, Preparation, Process, Request, Socket, Step};
    vec![
        // Net::HTTP records no request if it cannot connect.
        Rule::of("ruby-connect", INTERNAL, Connection)
            .scopes(&["OpenTelemetry::Instrumentation::Net::HTTP"])
            .names(&["connect"]),
        Rule::of("connections", CLIENT, Connection).names(CONNECTIONS),
        Rule::of("connections", INTERNAL, Socket).names(CONNECTIONS),
        Rule::of("php-connections", CLIENT, Connection).scopes(PHP).names(&[
            "*::__construct",
            "*::connect",
            "*::fetch*",
        ]),
        Rule::of("php-prepare", CLIENT, Preparation)
            .scopes(PHP)
            .names(&["*::prepare"]),
        Rule::of("php-execute", CLIENT, Execution)
            .scopes(PHP)
            .names(&["*::execute"]),
        // The job has a span of its own, outside of the poll.
        Rule::of("laravel-polls", CONSUMER, Connection)
            .scopes(&["io.opentelemetry.contrib.php.laravel"])
            .names(&["receive *"]),
        Rule::of("process-in-receive", CONSUMER, Process).scopes(SCOPES_PROCESSING_IN_RECEIVE),
        Rule::of("polls", CONSUMER, Poll).names(POLLS),
        Rule::of("polls", CLIENT, Connection).names(&["recv"]),
        Rule::of("bullmq-housekeeping", INTERNAL, Detail).names(BULLMQ_HOUSEKEEPING),
        Rule::of("hangfire-jobs", INTERNAL, Request).scopes(&["OpenTelemetry.Instrumentation.Hangfire"]),
        // A workflow has two spans without a duration, of which the second has its outcome.
        Rule::of("temporal-workflow-start", SERVER, Detail)
            .scopes(TEMPORAL)
            .names(&["RunWorkflow:*"]),
        Rule::of("temporal-workflow-end", INTERNAL, Request)
            .scopes(TEMPORAL)
            .names(&["CompleteWorkflow:*"]),
        // SignalR and Blazor mark their long polls and event streams.
        Rule::of("aspnet-long-running", SERVER, Detail)
            .scopes(&["*AspNetCore"])
            .attribute("http.long_running", &["true"]),
        // These WebSockets have the status 200.
        Rule::of("asgi-websockets", SERVER, Detail)
            .scopes(ASGI)
            .attribute("http.scheme", &["ws", "wss"]),
        Rule::of("asgi-websockets", SERVER, Detail)
            .scopes(ASGI)
            .attribute("url.scheme", &["ws", "wss"]),
        Rule::of("steps", INTERNAL, Step).scopes(SCOPES_OF_STEPS),
        Rule::with(
            "sqs-send",
            CLIENT,
            Effects {
                peer_type: Some(PeerType::Queue),
                ..Effects::default()
            },
        )
        .names(&["SQS.SendMessage*"]),
        Rule::with(
            "python-grpc-exceptions",
            SERVER,
            Effects {
                records_escape_twice: true,
                ..Effects::default()
            },
        )
        .scopes(&["opentelemetry.instrumentation.grpc"]),
    ]
}

/// Events by which a span says that it failed: BullMQ's.
pub(crate) const FAILURE_EVENTS: &[&str] = &["job failed"];
/// The exceptions that a GraphQL resolver throws on purpose, like a status 4xx.
pub(crate) const CLIENT_EXCEPTIONS: &[&str] = &["*GraphQLError", "BAD_USER_INPUT", "UNAUTHENTICATED", "FORBIDDEN"];
/// The status of an attempt that Go's database/sql replaces by a prepared statement.
pub(crate) const SKIPPED_MESSAGES: &[&str] = &["driver: skip fast-path*"];
/// RabbitMQ's default exchange, for which the routing key names the queue.
pub(crate) const DEFAULT_EXCHANGES: &[&str] = &["<default>", "amq.default"];
/// Reply queues of RabbitMQ and NATS, which have a random name for each client.
pub(crate) const TEMPORARY_QUEUES: &[&str] = &["amq.gen-*", "amq.rabbitmq.reply-to*", "_INBOX.*"];

/// In a pattern, `*` stands for any text.
pub(crate) fn is_listed(patterns: &[&str], text: &str) -> bool {
    patterns
        .iter()
        .any(|pattern| conventions::wildcard::matches(pattern, text.as_bytes()))
}

fn texts(list: &[&str]) -> Vec<String> {
    list.iter().map(|text| (*text).to_owned()).collect()
}

impl Rule {
    fn of(name: &str, kind: u8, role: RuleRole) -> Self {
        Self::with(
            name,
            kind,
            Effects {
                role: Some(role),
                ..Effects::default()
            },
        )
    }

    fn with(name: &str, kind: u8, effects: Effects) -> Self {
        Self {
            name: name.to_owned(),
            conditions: Conditions {
                kinds: vec![kind],
                ..Conditions::default()
            },
            effects,
        }
    }

    fn scopes(mut self, patterns: &[&str]) -> Self {
        self.conditions.scopes = texts(patterns);
        self
    }

    fn names(mut self, patterns: &[&str]) -> Self {
        self.conditions.names = texts(patterns);
        self
    }

    fn attribute(mut self, key: &str, patterns: &[&str]) -> Self {
        self.conditions.attributes.insert(key.to_owned(), texts(patterns));
        self
    }
}
