//! A span's type by its own kind, attributes and rules, before its relatives are considered.

use conventions::StatusCode;

use crate::attributes::{Mark, Messaging};
use crate::rule::{PeerType, RuleRole};
use crate::span::{CLIENT, CONSUMER, PRODUCER, SERVER, Span};

/// The status with which a request becomes a WebSocket. Its span then lasts as long as the connection.
const SWITCHING_PROTOCOLS: StatusCode = StatusCode::Http(101);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// A server span, or one that a rule makes a request.
    Server,
    /// Processes a message.
    Consumer,
    /// Waits for messages, and may have got none.
    Poll,
    Producer,
    Database,
    /// A client span that names its peer.
    Remote,
    /// A client span that does not.
    Client,
    /// Serves a call, and is one only if it fails before the call is made.
    Connection,
    /// An internal span that is a job at the top of a segment.
    Internal,
    /// An internal span that never is.
    Step,
}

impl Shape {
    #[inline]
    pub(crate) fn of(span: &Span) -> Self {
        match span.ruled.role {
            Some(RuleRole::Request | RuleRole::HealthCheck) if span.kind == CONSUMER => Self::Consumer,
            Some(RuleRole::Request | RuleRole::HealthCheck) => Self::Server,
            Some(RuleRole::Call) => Self::of_client(span),
            Some(RuleRole::Detail | RuleRole::Socket) => Self::Step,
            Some(RuleRole::Connection | RuleRole::Preparation) => Self::Connection,
            Some(RuleRole::Poll) if span.facts.messaging != Messaging::Process => Self::Poll,
            Some(RuleRole::Process) => Self::Consumer,
            Some(RuleRole::Poll | RuleRole::Step | RuleRole::Execution) | None => Self::of_kind(span),
        }
    }

    fn of_kind(span: &Span) -> Self {
        let facts = &span.facts;
        let receives = facts.messaging == Messaging::Receive;
        let settles = facts.messaging == Messaging::Settle;
        match span.kind {
            SERVER | CLIENT if is_open_connection(span) => Self::Step,
            SERVER => Self::Server,
            PRODUCER => Self::of_client(span),
            CONSUMER if settles => Self::Step,
            CONSUMER if receives => Self::Poll,
            CONSUMER => Self::Consumer,
            CLIENT if facts.has(Mark::Skipped) => Self::Step,
            CLIENT if receives || settles || facts.has(Mark::Preparation) => Self::Connection,
            CLIENT => Self::of_client(span),
            _ if facts.messaging == Messaging::Process => Self::Consumer,
            _ if receives => Self::Step,
            _ if facts.database.text != 0 => Self::Database,
            _ if span.ruled.role == Some(RuleRole::Step) && !facts.has(Mark::GraphQlOperation) => Self::Step,
            _ => Self::Internal,
        }
    }

    pub(crate) fn of_client(span: &Span) -> Self {
        let facts = &span.facts;
        let is_ruled = span.ruled.role == Some(RuleRole::Call) || span.ruled.has_peer;
        // A batch links to the producer spans of its messages.
        let is_batch = span.has_links && span.kind != PRODUCER && !is_ruled;
        let sends = match span.ruled.peer_type {
            Some(PeerType::Host) => return Self::Remote,
            Some(PeerType::Database) => return Self::Database,
            Some(PeerType::Queue) => true,
            None => span.kind == PRODUCER || facts.messaging == Messaging::Send,
        };
        if sends && !is_batch {
            Self::Producer
        } else if facts.database.text != 0 {
            Self::Database
        } else if span.ruled.has_peer || (facts.host.text != 0 && !facts.has(Mark::Broker)) {
            Self::Remote
        } else {
            // The queue is a broker's edge, and not its host.
            Self::Client
        }
    }

    pub(crate) fn is_outgoing(self) -> bool {
        matches!(self, Self::Producer | Self::Database) || self.may_have_callee()
    }

    pub(crate) fn may_have_callee(self) -> bool {
        matches!(self, Self::Remote | Self::Client)
    }

    pub(crate) fn is_consuming(self) -> bool {
        matches!(self, Self::Consumer | Self::Poll)
    }
}

pub(crate) fn is_open_connection(span: &Span) -> bool {
    span.facts.code() == Some(SWITCHING_PROTOCOLS)
}
