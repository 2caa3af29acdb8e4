//! Libraries' deviations from the semantic conventions, as tables. Their attributes are rows of `attributes`.
//!
//! A pattern may begin or end with `*`. The first row that matches counts.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameQuirk {
    /// Prepares or finishes a call: a connection, a pool or a cursor.
    Connection,
    /// A framework's own work, which is no job even as a root.
    Housekeeping,
    /// Messaging spans that lack `messaging.operation.type`.
    Receive,
    Send,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScopeQuirk {
    /// Its internal spans are steps of other work, so a root among them is start-up code and no job.
    Steps,
    /// Its `receive` span covers the message's handler.
    ProcessesInReceive,
    /// The library leaves the status `OK` if a handler throws, and records that exception twice.
    RecordsEscapeTwice,
}

pub(crate) type Table<T> = &'static [(T, &'static [&'static str])];

pub(crate) const NAMES: Table<NameQuirk> = &[
    // SQLAlchemy; Node's pg, net, tls, dns and redis; otelsql, otelpgx, go-redis, Npgsql, JDBC and Ruby's Net::HTTP.
    (
        NameQuirk::Connection,
        &[
            "connect",
            "*.connect",
            "*-connect",
            "*.dial",
            "dns.lookup",
            "*.getConnection",
            "pool.acquire",
        ],
    ),
    // otelsql and otelpgx.
    (
        NameQuirk::Connection,
        &[
            "sql.rows",
            "sql.conn.reset_session",
            "sql.conn.prepare",
            "db.Connect",
            "db.Prepare",
            "prepare *",
        ],
    ),
    // otelhttptrace.
    (
        NameQuirk::Connection,
        &[
            "http.getconn",
            "http.dns",
            "http.tls",
            "http.headers",
            "http.send",
            "http.receive",
        ],
    ),
    // datasource-micrometer and Prisma.
    (
        NameQuirk::Connection,
        &["connection", "result-set", "generated-keys", "prisma:engine:connection"],
    ),
    // BullMQ, whose scope the application names.
    (
        NameQuirk::Housekeeping,
        &[
            "moveStalledJobsToWait *",
            "startStalledCheckTimer *",
            "extendLocks *",
            "getNextJob *",
        ],
    ),
    // confluent-kafka for Python.
    (NameQuirk::Receive, &["recv"]),
    // botocore.
    (NameQuirk::Send, &["SQS.SendMessage*"]),
];

pub(crate) const SCOPES: Table<ScopeQuirk> = &[
    (
        ScopeQuirk::Steps,
        &["@opentelemetry/instrumentation-*", "prisma", "next.js"],
    ),
    (
        ScopeQuirk::Steps,
        &[
            "io.opentelemetry.hibernate*",
            "io.opentelemetry.spring-data*",
            "io.opentelemetry.jdbc",
        ],
    ),
    (
        ScopeQuirk::Steps,
        &[
            "opentelemetry.instrumentation.jinja2",
            "opentelemetry.instrumentation.asyncio",
        ],
    ),
    (
        ScopeQuirk::Steps,
        &[
            "OpenTelemetry::Instrumentation::ActiveRecord",
            "OpenTelemetry::Instrumentation::Sidekiq",
        ],
    ),
    (
        ScopeQuirk::ProcessesInReceive,
        &[
            "opentelemetry.instrumentation.pika*",
            "opentelemetry.instrumentation.aio_pika*",
        ],
    ),
    (ScopeQuirk::ProcessesInReceive, &["org.springframework.boot"]),
    (ScopeQuirk::RecordsEscapeTwice, &["opentelemetry.instrumentation.grpc"]),
];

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

pub(crate) fn look_up<T: Copy>(table: Table<T>, text: &str) -> Option<T> {
    table
        .iter()
        .find(|(_, patterns)| is_listed(patterns, text))
        .map(|(quirk, _)| *quirk)
}

pub(crate) fn is_listed(patterns: &[&str], text: &str) -> bool {
    patterns.iter().any(|pattern| match pattern.as_bytes() {
        [b'*', end @ ..] => text.as_bytes().ends_with(end),
        [start @ .., b'*'] => text.as_bytes().starts_with(start),
        _ => text == *pattern,
    })
}
