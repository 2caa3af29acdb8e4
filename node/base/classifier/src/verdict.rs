//! The classifier's result for one span. Services and texts are numbers of the [`crate::Classifier`].

use std::fmt;

use conventions::StatusCode;

use crate::span::{CONSUMER, Name, SERVER, Span};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Role {
    /// A unit of a service's work: a served request, a processed message or a job.
    Request,
    Call,
    HealthCheck,
    /// A step of a request, or a layer that does not count.
    #[default]
    Detail,
}

impl Role {
    /// The value of `span:role`.
    pub fn word(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Call => "call",
            Self::HealthCheck => "health_check",
            Self::Detail => "detail",
        }
    }
}

/// The reason why a span counts as failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Failure {
    Status,
    Code(StatusCode),
    ErrorType,
    ErrorTag,
    Exception,
    Rule,
    InnerLayer,
    OuterLayer,
    /// The only reason that comes from another service.
    Callee,
}

/// The value of `span:failure`.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Code(code) => return code.fmt(f),
            Self::Status => "error status",
            Self::ErrorType => "error.type is set",
            Self::ErrorTag => "error is true",
            Self::Rule => "matches a rule",
            Self::Exception => "ended with an exception",
            Self::InnerLayer => "inner span failed",
            Self::OuterLayer => "outer span failed",
            Self::Callee => "callee failed",
        })
    }
}

/// The general rule that has given a span its role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Basis {
    ServerSpan,
    ConsumerSpan,
    Job,
    /// An internal span that starts long after the work that has queued it.
    QueuedJob,
    HealthCheck,
    /// A message that is consumed as a part of a request.
    MessageInRequest,
    OutgoingSpan,
    FailedConnection,
    /// A layer inside it counts.
    OuterLayer,
    /// A layer around it counts.
    InnerLayer,
    Transport,
    EmptyPoll,
    /// A span without a duration, such as a log line.
    Instant,
    OpenConnection,
    Sidecar,
}

impl Basis {
    pub fn word(self) -> &'static str {
        match self {
            Self::ServerSpan => "server-span",
            Self::ConsumerSpan => "consumer-span",
            Self::Job => "job",
            Self::QueuedJob => "queued-job",
            Self::HealthCheck => "health-check",
            Self::MessageInRequest => "message-in-request",
            Self::OutgoingSpan => "outgoing-span",
            Self::FailedConnection => "failed-connection",
            Self::OuterLayer => "outer-layer",
            Self::InnerLayer => "inner-layer",
            Self::Transport => "transport",
            Self::EmptyPoll => "empty-poll",
            Self::Instant => "instant",
            Self::OpenConnection => "open-connection",
            Self::Sidecar => "sidecar",
        }
    }
}

/// A span that may tell the reason of another's failure, and is no error of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Witness {
    /// The last step of a failed request, or of such a step. Some frameworks record the exception there without a status.
    LastStep,
    /// The failed socket or lookup of a failed call.
    Connection,
}

/// A request that no other request is known to have caused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Entry {
    Root,
    /// Its caller's span has not arrived, and may never do so.
    Orphan,
}

impl Entry {
    /// The value of `span:entry`.
    pub fn word(self) -> &'static str {
        match self {
            Self::Root => "root",
            Self::Orphan => "orphan",
        }
    }
}

/// The meaning of a call's name. The order is a part of the format of stored counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Peer {
    /// No name: only the other service is known.
    #[default]
    Service,
    Host,
    Database,
    /// A queue that the service writes to.
    Produced,
    /// A queue that it reads. Without a name, only the consumer's links tell its source.
    Consumed,
    /// No attribute names the peer, so the span's name stands in.
    Unnamed,
}

impl Peer {
    pub const ALL: [Self; 6] = [
        Self::Service,
        Self::Host,
        Self::Database,
        Self::Produced,
        Self::Consumed,
        Self::Unnamed,
    ];

    /// The value of `span:peerType`.
    pub fn word(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Host => "host",
            Self::Database => "database",
            Self::Produced => "produces",
            Self::Consumed => "consumes",
            Self::Unnamed => "operation",
        }
    }
}

/// The value of `span:peer` for a [`Call`] that no service has answered.
pub fn peer_label(peer: Peer, name: &str, detail: &str) -> String {
    match peer {
        _ if detail.is_empty() => name.to_owned(),
        Peer::Host => format!("{name}:{detail}"),
        Peer::Database if !name.is_empty() => format!("{detail}://{name}"),
        _ => detail.to_owned(),
    }
}

/// The other end of a call or a consumed message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Call {
    pub peer: Peer,
    pub name: u32,
    /// A host's port, a database's system, or the producer's name for a consumed queue if that is another.
    pub detail: u32,
    /// The service that answered, or the producer that `detail` comes from.
    pub other: Option<u32>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SpanClassification {
    pub role: Role,
    pub failure: Option<Failure>,
    /// The span's name, or the more specific one of an inner layer.
    pub operation: Name,
    /// Also set for an internal span without its parent, which would be a request if that were in another service.
    pub entry: Option<Entry>,
    /// The service above the span's segment, or its own if a request of the segment lies above it.
    pub caller: Option<u32>,
    pub call: Option<Call>,
    /// No span of `caller` records its call to this segment, so this span stands for it.
    pub stands_for_call: bool,
    /// A layer inside the span counts in its place.
    pub is_wrapper: bool,
    /// The span handles a message or a queued job, for which its parent does not wait.
    pub is_detached: bool,
    /// The position of the next outer layer of the same request or call. It may be a sibling.
    pub outer_layer: Option<u32>,
    /// The span and `outer_layer` record the same work, so one of their libraries could be turned off.
    pub is_duplicate: bool,
    /// The position of the span that has the call's statement if the call itself lacks one.
    pub statement_at: Option<u32>,
    /// `None` for a plain step, and where a [`crate::Rule`] has set the role.
    pub basis: Option<Basis>,
    /// The span has only passed on an error that a rule marks as expected.
    pub has_expected_error: bool,
    pub witness: Option<Witness>,
    pub(crate) ruling: u32,
    /// The decision of the tenant's lists of codes.
    pub(crate) fails_by_list: Option<bool>,
}

impl SpanClassification {
    /// The `SpanKind` under which the span's request is counted. Counts take an incoming one for a request even without its parent.
    pub fn request_kind(&self, span: &Span) -> u8 {
        let is_job = span.kind != SERVER && (span.is_declared_request() || self.is_detached);
        // Only a message's handler is both a request and an end of an edge, whatever its kind.
        if is_job || self.call.is_some() {
            CONSUMER
        } else {
            span.kind
        }
    }

    /// Whether the span's own service has seen a failure.
    pub fn has_own_failure(&self) -> bool {
        self.failure.is_some_and(|failure| failure != Failure::Callee)
    }

    /// Whether [`crate::origins`] needs the span's texts.
    pub fn may_tell_error(&self) -> bool {
        self.failure.is_some() || self.witness.is_some()
    }

    /// Whether the span is a request, or may be one for a reader who cannot see its parent.
    pub fn may_be_request(&self) -> bool {
        self.role == Role::Request || self.entry.is_some()
    }

    pub(crate) fn is_served(&self) -> bool {
        matches!(self.role, Role::Request | Role::HealthCheck)
    }
}
