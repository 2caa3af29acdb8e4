//! The attributes and events that the classifier reads, and the spans for which it needs each.
//!
//! Invariant: facts merge in any order, and [`Attribute::matters_to`] skips only values that cannot change a verdict. So columns
//! and single values may be given in any order, provided that events come last.

mod facts;
mod signs;

use conventions::{DATABASE, PEER, PORT, QUEUE, ROUTE, RPC_SERVICE, STATUS, URL};
use model::column::{ColumnView, DictView, Rows, Values, slice_at};
use model::{Value, ValueRef};

pub use self::facts::Facts;
pub(crate) use self::facts::{Mark, Messaging};
use crate::Classifier;
use crate::libraries::ScopeQuirk;
use crate::span::{CLIENT, CONSUMER, ERROR, INTERNAL, PRODUCER, Route, SERVER, Span, UNSET};

/// How much of the verdicts a caller uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// Only those of requests and health checks, without their peers. This spares the columns that name peers.
    Requests,
    All,
}

/// The place of a value in a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Span(&'static str),
    StatusMessage,
    Event(&'static str),
    EventName,
    /// Nanoseconds since the span's start.
    EventTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Meaning {
    HttpStatus,
    RpcStatus,
    /// Micrometer's `status` is an HTTP status only beside its `outcome`.
    Outcome,
    TaggedStatus,
    ErrorType,
    Database,
    /// otelpgx names the preparation of a statement like the statement.
    Preparation,
    Broker,
    Messaging,
    /// Shows that a poll has returned a message.
    Message,
    GraphQlOperation,
    GraphQlPath,
    Component,
    Path,
    UserAgent,
    TemporaryQueue,
    Queue,
    /// A peer's name that is no address.
    LogicalPeer,
    Host,
    Url,
    /// A gRPC call that got no connection has no address.
    FailedMethod,
    Port,
    Skipped,
    EventName,
    EventTime,
    Escaped,
    ExceptionType,
}

type Keys = &'static [(Meaning, &'static [&'static str])];

const OF_REQUESTS: Keys = &[
    (Meaning::HttpStatus, STATUS.split_at(2).0),
    (Meaning::RpcStatus, STATUS.split_at(2).1),
    (Meaning::RpcStatus, &["rpc.connect_rpc.error_code", "grpc.status_code"]),
    (Meaning::Outcome, &["outcome"]),
    (Meaning::TaggedStatus, &["status"]),
    (Meaning::ErrorType, &["error.type"]),
    (Meaning::Database, &DATABASE),
    (Meaning::Database, &["jdbc.datasource.driver"]),
    (Meaning::Preparation, &["pgx.prepare_stmt.name"]),
    (Meaning::Broker, &["messaging.system"]),
    (Meaning::Messaging, &["messaging.operation.type", "messaging.operation"]),
    (
        Meaning::Message,
        &[
            "messaging.batch.message_count",
            "messaging.message.id",
            "messaging.message_id",
        ],
    ),
    (
        Meaning::Message,
        &[
            "messaging.kafka.offset",
            "messaging.kafka.message.offset",
            "messaging.kafka.partition",
        ],
    ),
    (Meaning::GraphQlOperation, &["graphql.operation.type"]),
    (Meaning::GraphQlPath, &["graphql.field.path", "graphql.path"]),
    (Meaning::Component, &["component"]),
    (Meaning::Path, &ROUTE),
    (
        Meaning::UserAgent,
        &["user_agent.original", "http.user_agent", "user_agent"],
    ),
];

/// By precedence.
const OF_PEERS: Keys = &[
    (Meaning::Queue, &["messaging.destination.template"]),
    (Meaning::TemporaryQueue, &["messaging.destination.temporary"]),
    (Meaning::Queue, &QUEUE),
    (Meaning::Queue, &["messaging.source.name", "bullmq.queue.name"]),
    (
        Meaning::Queue,
        &[
            "messaging.rabbitmq.destination.routing_key",
            "messaging.rabbitmq.routing_key",
        ],
    ),
    (Meaning::LogicalPeer, PEER.split_at(2).0),
    (Meaning::Host, PEER.split_at(2).1),
    (Meaning::Url, &URL),
    (Meaning::LogicalPeer, &RPC_SERVICE),
    (Meaning::FailedMethod, &["rpc.method"]),
    (Meaning::Port, &PORT),
];

const OF_OUTCOMES: [(Meaning, Source); 5] = [
    (Meaning::Skipped, Source::StatusMessage),
    (Meaning::EventName, Source::EventName),
    (Meaning::EventTime, Source::EventTime),
    (Meaning::Escaped, Source::Event("exception.escaped")),
    (Meaning::ExceptionType, Source::Event("exception.type")),
];

/// A value that the classifier reads.
#[derive(Debug, Clone, Copy)]
pub struct Attribute {
    pub source: Source,
    meaning: Meaning,
    /// Of several attributes for one purpose, that of the lowest rank counts.
    rank: u8,
}

impl Attribute {
    /// In the order in which they are cheapest to give: a URL is parsed only for a span without a host.
    pub fn all(extent: Extent) -> Vec<Self> {
        let of_peers = if extent == Extent::All { OF_PEERS } else { &[] };
        let lists = OF_REQUESTS.iter().chain(of_peers);
        let of_spans = lists.flat_map(|(meaning, keys)| keys.iter().map(|key| (*meaning, Source::Span(key))));
        let all = of_spans.chain(OF_OUTCOMES).zip(0..);
        all.map(|((meaning, source), rank)| Self { source, meaning, rank })
            .collect()
    }

    pub fn key(self) -> Option<&'static str> {
        match self.source {
            Source::Span(key) | Source::Event(key) => Some(key),
            Source::StatusMessage | Source::EventName | Source::EventTime => None,
        }
    }

    /// Whether its column is large and mostly not needed, so that it is not worth fetching ahead.
    pub fn is_rarely_needed(self) -> bool {
        matches!(self.meaning, Meaning::Url | Meaning::Path | Meaning::Message)
            || !matches!(self.source, Source::Span(_))
    }

    /// False only if no value could change a verdict.
    #[inline]
    pub fn matters_to(self, span: &Span) -> bool {
        let facts = &span.facts;
        match self.meaning {
            Meaning::HttpStatus
            | Meaning::RpcStatus
            | Meaning::Outcome
            | Meaning::TaggedStatus
            | Meaning::Component => true,
            Meaning::GraphQlOperation | Meaning::GraphQlPath => span.kind <= SERVER,
            Meaning::ErrorType => span.status == UNSET,
            Meaning::Database => span.kind == CLIENT || span.kind <= INTERNAL,
            Meaning::Broker | Meaning::Preparation => span.kind == CLIENT,
            Meaning::Messaging | Meaning::Queue | Meaning::TemporaryQueue => span.kind != SERVER,
            Meaning::Message => span.kind == CONSUMER && facts.messaging != Messaging::Process,
            Meaning::Path => span.kind == SERVER && matches!(span.name.route, Route::Generic | Route::Absent),
            Meaning::UserAgent => span.kind == SERVER,
            Meaning::LogicalPeer | Meaning::Host => span.kind <= INTERNAL || span.kind == CLIENT,
            Meaning::Url => span.kind == CLIENT && self.rank < facts.host.rank,
            Meaning::Port => span.kind == CLIENT,
            Meaning::FailedMethod | Meaning::Skipped => span.kind == CLIENT && span.status == ERROR,
            Meaning::EventName => may_fail_by_event(span),
            Meaning::EventTime | Meaning::Escaped => facts.exceptions > 0,
            Meaning::ExceptionType => span.status == ERROR && facts.has(Mark::RootResolver),
        }
    }
}

/// A response's code tells the outcome better than an exception does, which may have been handled.
fn may_fail_by_event(span: &Span) -> bool {
    let has_wrong_code = span.library.quirk == Some(ScopeQuirk::RecordsEscapeTwice);
    let may_be_request = match span.kind {
        SERVER | CONSUMER => true,
        CLIENT | PRODUCER => false,
        _ => span.is_root || span.facts.messaging == Messaging::Process || span.facts.has(Mark::GraphQlOperation),
    };
    may_be_request && span.status == UNSET && (span.facts.code().is_none() || has_wrong_code)
}

impl Classifier {
    /// Notes one value of a span.
    pub fn value(&mut self, span: &mut Span, attribute: Attribute, value: ValueRef<'_>) {
        if attribute.matters_to(span) {
            self.fact(attribute, value).add_to(span);
        }
    }

    /// Notes a column. `positions` has each row's position in `spans`, or a larger number.
    pub fn column(&mut self, spans: &mut [Span], positions: &[u32], attribute: Attribute, column: ColumnView<'_>) {
        let mut by_entry = match column.values {
            Values::Dict { dict, .. } => vec![None; dict.len()],
            _ => Vec::new(),
        };
        let mut by_number = hashbrown::HashMap::new();
        for at in 0..column.values.len() {
            let row = match column.rows {
                Rows::All => at,
                Rows::Sparse(rows) => rows[at] as usize,
            };
            let span = positions
                .get(row)
                .and_then(|position| spans.get_mut(*position as usize));
            let Some(span) = span.filter(|span| attribute.matters_to(span)) else {
                continue;
            };
            let mut read = || {
                value_at(column.values, at)
                    .map(|value| self.fact(attribute, value))
                    .unwrap_or_default()
            };
            let fact = match column.values {
                Values::Dict { ids, .. } if let Some(known) = by_entry.get_mut(ids[at] as usize) => {
                    *known.get_or_insert_with(read)
                }
                Values::Int(numbers) if attribute.meaning == Meaning::Port => {
                    *by_number.entry(numbers[at]).or_insert_with(read)
                }
                _ => read(),
            };
            fact.add_to(span);
        }
    }
}

#[inline]
fn value_at(values: Values<'_>, at: usize) -> Option<ValueRef<'_>> {
    Some(match values {
        Values::Dict { ids, dict } => {
            let id = Some(ids[at] as usize).filter(|id| *id < dict.len())?;
            match dict {
                DictView::Bytes { offsets, bytes } => ValueRef::String(slice_at(offsets, bytes, id)),
                DictView::Values(values) => match values[id].as_ref()? {
                    Value::String(text) => ValueRef::String(text.as_bytes()),
                    Value::Int(number) => ValueRef::Int(*number),
                    Value::Double(number) => ValueRef::Double(*number),
                    Value::Bool(flag) => ValueRef::Bool(*flag),
                    _ => return None,
                },
            }
        }
        Values::Bytes { offsets, bytes } => ValueRef::String(slice_at(offsets, bytes, at)),
        Values::Int(numbers) => ValueRef::Int(numbers[at]),
        Values::Double(numbers) => ValueRef::Double(numbers[at]),
        Values::Bool(flags) => ValueRef::Bool(flags[at]),
        Values::Raw { offsets, bytes } => ValueRef::from_any_value(slice_at(offsets, bytes, at)).ok()?,
        _ => return None,
    })
}
