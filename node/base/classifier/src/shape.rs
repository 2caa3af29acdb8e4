//! A span's type by its own kind and attributes, before its relatives are considered.

use crate::attributes::{Mark, Messaging};
use crate::libraries::{NameQuirk, ScopeQuirk};
use crate::span::{CLIENT, CONSUMER, PRODUCER, SERVER, Span};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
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
    pub(crate) fn of(span: &Span) -> Self {
        let facts = &span.facts;
        let quirk = span.name.quirk;
        let receives = facts.messaging == Messaging::Receive || quirk == Some(NameQuirk::Receive);
        let settles = facts.messaging == Messaging::Settle;
        let prepares = quirk == Some(NameQuirk::Connection) || facts.has(Mark::Preparation);
        match span.kind {
            SERVER => Self::Server,
            PRODUCER => Self::Producer,
            CONSUMER if settles => Self::Step,
            CONSUMER if receives && span.library.quirk != Some(ScopeQuirk::ProcessesInReceive) => Self::Poll,
            CONSUMER => Self::Consumer,
            CLIENT if facts.has(Mark::Skipped) => Self::Step,
            CLIENT if receives || settles || prepares => Self::Connection,
            CLIENT => Self::of_client(span),
            _ if facts.messaging == Messaging::Process => Self::Consumer,
            _ if receives || quirk.is_some() => Self::Step,
            _ if facts.database.text != 0 => Self::Database,
            _ if span.library.quirk == Some(ScopeQuirk::Steps) && !facts.has(Mark::GraphQlOperation) => Self::Step,
            _ => Self::Internal,
        }
    }

    pub(crate) fn of_client(span: &Span) -> Self {
        let facts = &span.facts;
        let sends = facts.messaging == Messaging::Send || span.name.quirk == Some(NameQuirk::Send);
        // A batch links to the producer spans of its messages.
        if sends && !span.has_links {
            Self::Producer
        } else if facts.database.text != 0 {
            Self::Database
        } else if facts.host.text != 0 && !facts.has(Mark::Broker) {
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
