//! The attributes and events that the classifier reads, and the spans for which it needs each.
//!
//! Invariant: facts merge in any order, and [`Attribute::matters_to`] skips only values that cannot change a verdict. So columns
//! and single values may be given in any order, provided that events come last (`reading`).

mod facts;
mod signs;

use conventions::{
    DATABASE, DATABASE_NAME, DATABASE_OPERATION, HTTP_METHOD, KAFKA_OFFSET, MESSAGE_ID, MESSAGING_OPERATION,
    MESSAGING_SYSTEM, MODEL_PROVIDER, PEER_HOST, PEER_SERVICE, PORT, QUEUE, ROUTE, ROUTING_KEY, RPC_SERVICE, STATEMENT,
    STATUS, URL, USER_AGENT,
};
use fingerprint::ErrorTexts;
use model::column::{DictView, Values, slice_at};
use model::{Value, ValueRef};

pub use self::facts::Facts;
pub(crate) use self::facts::{Fact, Mark, Messaging};
use crate::rule_table::{RuleSet, members};
use crate::rules::Rules;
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
pub enum Source<'k> {
    Span(&'k str),
    StatusMessage,
    Event(&'k str),
    EventName,
    /// Nanoseconds since the span's start.
    EventTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// Rules test it. This and the next two have an index into their table as their rank.
    Condition,
    /// Rules take an operation from it.
    CopiedOperation,
    CopiedPeer,
    HttpStatus,
    RpcStatus,
    /// Micrometer's `status` is an HTTP status only beside its `outcome`.
    Outcome,
    TaggedStatus,
    ErrorType,
    /// OpenTracing's mark of a failure, which Envoy still uses.
    ErrorTag,
    Database,
    /// Shows that a call without a system or a host goes to a database.
    DatabaseSign,
    Statement,
    /// otelpgx names the preparation of a statement like the statement.
    Preparation,
    Broker,
    Messaging,
    /// Shows that a poll has returned a message.
    Message,
    GraphQlOperation,
    GraphQlPath,
    Component,
    /// The application of an Istio sidecar.
    MeshService,
    Route,
    Method,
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
    /// The provider of a language model.
    Provider,
    Port,
    Skipped,
    EventName,
    EventTime,
    Escaped,
    ExceptionType,
    /// A text of an error, for the rules that name groups.
    ErrorText,
}

type Keys = &'static [(Meaning, &'static [&'static str])];

const OF_REQUESTS: Keys = &[
    (Meaning::HttpStatus, STATUS.split_at(2).0),
    (Meaning::RpcStatus, STATUS.split_at(2).1),
    (Meaning::RpcStatus, &["rpc.connect_rpc.error_code", "grpc.status_code"]),
    (Meaning::Outcome, &["outcome"]),
    (Meaning::TaggedStatus, &["status"]),
    (Meaning::ErrorType, &["error.type"]),
    (Meaning::ErrorTag, &["error"]),
    (Meaning::Database, &DATABASE),
    (Meaning::Database, &["jdbc.datasource.driver", "db.type"]),
    (Meaning::Preparation, &["pgx.prepare_stmt.name"]),
    (Meaning::Broker, &MESSAGING_SYSTEM),
    (Meaning::Messaging, &MESSAGING_OPERATION),
    (Meaning::Message, &["messaging.batch.message_count"]),
    (Meaning::Message, &MESSAGE_ID),
    (Meaning::Message, &KAFKA_OFFSET),
    (Meaning::Message, &["messaging.kafka.partition"]),
    (Meaning::GraphQlOperation, &["graphql.operation.type"]),
    (Meaning::GraphQlPath, &["graphql.field.path", "graphql.path"]),
    (Meaning::Component, &["component"]),
    (Meaning::MeshService, &["istio.canonical_service"]),
    (Meaning::Route, ROUTE.split_at(1).0),
    (Meaning::Method, &HTTP_METHOD),
    (Meaning::Path, ROUTE.split_at(1).1),
    (Meaning::UserAgent, &USER_AGENT),
];

/// By precedence.
const OF_PEERS: Keys = &[
    (Meaning::Queue, &["messaging.destination.template"]),
    (Meaning::TemporaryQueue, &["messaging.destination.temporary"]),
    (Meaning::Queue, &QUEUE),
    (Meaning::Queue, &["messaging.source.name", "bullmq.queue.name"]),
    (Meaning::Queue, &ROUTING_KEY),
    (Meaning::LogicalPeer, PEER_SERVICE),
    (Meaning::Host, PEER_HOST),
    (Meaning::Host, &["out.host"]),
    (Meaning::Url, &URL),
    (Meaning::LogicalPeer, &RPC_SERVICE),
    (Meaning::FailedMethod, &["rpc.method"]),
    (Meaning::Provider, &MODEL_PROVIDER),
    (Meaning::Port, &PORT),
    (Meaning::DatabaseSign, &DATABASE_OPERATION),
    (Meaning::DatabaseSign, &DATABASE_NAME),
    (Meaning::DatabaseSign, &STATEMENT),
    (Meaning::Statement, &STATEMENT),
];

const OF_OUTCOMES: [(Meaning, Source<'static>); 5] = [
    (Meaning::Skipped, Source::StatusMessage),
    (Meaning::EventName, Source::EventName),
    (Meaning::EventTime, Source::EventTime),
    (Meaning::Escaped, Source::Event("exception.escaped")),
    (Meaning::ExceptionType, Source::Event("exception.type")),
];

/// A value that the classifier reads.
#[derive(Debug, Clone, Copy)]
pub struct Attribute<'r> {
    pub source: Source<'r>,
    pub(crate) meaning: Meaning,
    /// Of several attributes for one purpose, that of the lowest rank counts. A rule's text has the rank 0.
    pub(crate) rank: u8,
}

impl<'r> Attribute<'r> {
    /// All that a classification by these rules may read. A source may repeat.
    pub fn all(rules: &'r Rules, extent: Extent) -> Vec<Self> {
        let of_errors = members(rules.table().of_groups).take(1);
        Self::of_conditions(rules, RuleSet::MAX)
            .chain(Self::of_facts(rules, extent))
            .chain(
                of_errors
                    .flat_map(|_| ErrorTexts::sources().concat())
                    .map(Self::of_error),
            )
            .collect()
    }

    pub(crate) fn of_error(source: fingerprint::Source) -> Self {
        Self {
            source: match source {
                fingerprint::Source::Span(key) => Source::Span(key),
                fingerprint::Source::Event(key) => Source::Event(key),
                fingerprint::Source::StatusMessage => Source::StatusMessage,
            },
            meaning: Meaning::ErrorText,
            rank: 0,
        }
    }

    /// The values that these rules test.
    pub(crate) fn of_conditions(rules: &'r Rules, asked: RuleSet) -> impl Iterator<Item = Self> {
        let all = rules.table().tests.iter().zip(0..);
        all.filter(move |(tests, _)| tests.rules & asked != 0)
            .map(|(tests, rank)| Self {
                source: tests.source(),
                meaning: Meaning::Condition,
                rank,
            })
    }

    /// In the order in which they are cheapest to give: a URL is parsed only for a span without a host.
    pub(crate) fn of_facts(rules: &'r Rules, extent: Extent) -> Vec<Self> {
        let copied = rules.table().copied_keys.iter().zip(0..).flat_map(|(key, rank)| {
            let source = Source::Span(key);
            [Meaning::CopiedOperation, Meaning::CopiedPeer].map(|meaning| Self { source, meaning, rank })
        });
        // The group of a call has its host.
        let needs_peers = extent == Extent::All || rules.table().of_groups != 0;
        let of_peers = if needs_peers { OF_PEERS } else { &[] };
        let lists = OF_REQUESTS.iter().chain(of_peers);
        let of_spans = lists.flat_map(|(meaning, keys)| keys.iter().map(|key| (*meaning, Source::Span(key))));
        let built_in = of_spans.chain(OF_OUTCOMES).zip(1..);
        copied
            .chain(built_in.map(|((meaning, source), rank)| Self { source, meaning, rank }))
            .collect()
    }

    pub fn key(self) -> Option<&'r str> {
        match self.source {
            Source::Span(key) | Source::Event(key) => Some(key),
            Source::StatusMessage | Source::EventName | Source::EventTime => None,
        }
    }

    /// Whether its column is mostly not needed, so that it is not worth fetching ahead.
    pub fn is_rarely_needed(self) -> bool {
        use Meaning::{Condition, DatabaseSign, ErrorText, Message, Method, Path, Statement, Url};
        matches!(
            self.meaning,
            Condition | DatabaseSign | ErrorText | Message | Method | Path | Statement | Url
        ) || !matches!(self.source, Source::Span(_))
    }

    /// False only if no value could change a verdict. `reading` decides for the attributes of rules.
    #[inline(always)]
    pub(crate) fn matters_to(self, span: &Span) -> bool {
        let facts = &span.facts;
        let may_call = || span.kind <= INTERNAL || span.is_client();
        match self.meaning {
            Meaning::Condition
            | Meaning::ErrorText
            | Meaning::CopiedOperation
            | Meaning::CopiedPeer
            | Meaning::HttpStatus
            | Meaning::RpcStatus
            | Meaning::Outcome
            | Meaning::TaggedStatus
            | Meaning::Component
            | Meaning::MeshService => true,
            Meaning::GraphQlOperation | Meaning::GraphQlPath => span.kind <= SERVER,
            Meaning::ErrorType | Meaning::ErrorTag => span.status == UNSET,
            Meaning::Database | Meaning::LogicalPeer | Meaning::Host => may_call(),
            Meaning::DatabaseSign => span.is_client() && facts.database.text == 0 && facts.host.text == 0,
            Meaning::Statement => facts.has(Mark::NestedInLibrary),
            Meaning::Preparation => span.kind == CLIENT,
            Meaning::Broker => span.is_client() || span.kind == PRODUCER,
            Meaning::Messaging | Meaning::Queue | Meaning::TemporaryQueue => span.kind != SERVER,
            Meaning::Message => span.is_consumer() && facts.messaging != Messaging::Process,
            Meaning::Method => span.kind == SERVER && span.name.route == Route::Absent,
            Meaning::Path => span.kind == SERVER && matches!(span.name.route, Route::Generic | Route::Absent),
            Meaning::Route | Meaning::UserAgent => span.kind == SERVER,
            Meaning::Url => span.is_client() && self.rank < facts.host.rank,
            Meaning::Port | Meaning::Provider => span.is_client(),
            Meaning::FailedMethod | Meaning::Skipped => span.kind == CLIENT && span.status == ERROR,
            Meaning::EventName => may_fail_by_event(span),
            Meaning::EventTime | Meaning::Escaped => facts.exceptions > 0,
            Meaning::ExceptionType => span.status == ERROR && facts.has(Mark::RootResolver),
        }
    }
}

/// A response's code tells the outcome better than an exception does, which may have been handled.
fn may_fail_by_event(span: &Span) -> bool {
    let may_be_request = match span.kind {
        SERVER | CONSUMER => true,
        _ if span.is_declared_request() => true,
        CLIENT | PRODUCER => false,
        _ => span.is_root || span.facts.messaging == Messaging::Process || span.facts.has(Mark::GraphQlOperation),
    };
    may_be_request && span.status == UNSET && (span.facts.code().is_none() || span.ruled.records_escape_twice)
}

#[inline]
pub fn value_at(values: Values<'_>, at: usize) -> Option<ValueRef<'_>> {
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
