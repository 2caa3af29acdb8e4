//! The meaning of a span's attributes and events, in a few numbers.

use conventions::{StatusCode, peer_name, split_port, url_host};
use fingerprint::StatementTexts;
use model::ValueRef;

use super::{Attribute, Meaning};
use crate::libraries::{
    CLIENT_EXCEPTIONS, DEFAULT_EXCHANGES, FAILURE_EVENTS, SKIPPED_MESSAGES, TEMPORARY_QUEUES, is_listed,
};
use crate::span::{Name, Route, Span};
use crate::{Classifier, health};

/// Added to the rank of an IP address, which names a peer only if nothing else does.
const ADDRESS_RANK: u8 = 100;
const TEMPORARY_QUEUE: &str = "(temporary)";
/// An event is at the end of its span within this time, and within the last tenth.
const END_NANOS: u64 = 2_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    Outcome,
    ErrorType,
    ErrorTag,
    Database,
    /// A client span whose parent or child is a client span of the same library.
    NestedInLibrary,
    Preparation,
    Broker,
    Message,
    GraphQlOperation,
    RootResolver,
    Proxy,
    Probe,
    Skipped,
    Escaped,
    EventAtEnd,
    /// An event that is no exception.
    OtherEvent,
    ClientException,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Messaging {
    #[default]
    Unknown,
    Settle,
    Send,
    Receive,
    Process,
}

/// A text, with the rank of the attribute that it comes from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ranked {
    pub(crate) text: u32,
    pub(crate) rank: u8,
    /// The text is a name in the DNS.
    pub(crate) is_domain: bool,
}

impl Default for Ranked {
    #[inline]
    fn default() -> Self {
        Self {
            text: 0,
            rank: u8::MAX,
            is_domain: false,
        }
    }
}

impl Ranked {
    /// Returns whether `other` was taken.
    fn offer(&mut self, other: Self) -> bool {
        let is_better = other.rank < self.rank;
        if is_better {
            *self = other;
        }
        is_better
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Facts {
    pub(crate) host: Ranked,
    pub(crate) database: Ranked,
    pub(crate) queue: Ranked,
    pub(crate) method: Ranked,
    pub(crate) route: u32,
    pub(crate) mesh_service: u32,
    /// A hash of the statement's fingerprint; 0 if it is not known.
    pub(crate) statement: u32,
    port: Ranked,
    /// The port in the value that `host` comes from.
    port_of_host: u32,
    http_status: u16,
    tagged_status: u16,
    rpc_status: Option<u8>,
    marks: u32,
    pub(crate) messaging: Messaging,
    pub(crate) exceptions: u8,
}

impl Facts {
    pub(crate) fn has(&self, mark: Mark) -> bool {
        self.marks & 1 << mark as u32 != 0
    }

    pub(crate) fn set(&mut self, mark: Mark) {
        self.marks |= 1 << mark as u32;
    }

    /// Names the peer, of whichever type it is, before all attributes.
    pub(crate) fn set_peer(&mut self, text: u32) {
        let name = Ranked {
            text,
            rank: 0,
            is_domain: false,
        };
        self.host = name;
        self.queue = name;
        self.port = Ranked { text: 0, ..name };
        self.port_of_host = 0;
    }

    /// The text of the port; 0 for HTTP's default ports, which only some libraries record.
    pub(crate) fn port(&self) -> u32 {
        if self.port_of_host == 0 {
            self.port.text
        } else {
            self.port_of_host
        }
    }

    /// The status of the response. gRPC reports its errors inside HTTP's 200.
    pub(crate) fn code(&self) -> Option<StatusCode> {
        let is_tagged = self.http_status == 0 && self.has(Mark::Outcome);
        let http = if is_tagged {
            self.tagged_status
        } else {
            self.http_status
        };
        match self.rpc_status {
            Some(code) if code != 0 || http == 0 => Some(StatusCode::Rpc(code)),
            _ => (http != 0).then_some(StatusCode::Http(http)),
        }
    }
}

/// The meaning of one value.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Fact {
    #[default]
    Nothing,
    Mark(Mark),
    Code(StatusCode),
    TaggedStatus(u16),
    Messaging(Messaging),
    Database(Ranked),
    Queue(Ranked),
    Host {
        name: Ranked,
        port: u32,
    },
    Port(Ranked),
    Route {
        text: u32,
        is_probe: bool,
    },
    Method(Ranked),
    MeshService(u32),
    Statement(u32),
    RuledOperation(Name),
    RuledPeer(u32),
    Exception,
    EventAfterNanos(u64),
}

impl Fact {
    #[inline]
    pub(crate) fn add_to(self, span: &mut Span) {
        let facts = &mut span.facts;
        match self {
            Self::Nothing => {}
            Self::Mark(mark) => facts.set(mark),
            Self::Code(StatusCode::Http(code)) => facts.http_status = facts.http_status.max(code),
            Self::Code(StatusCode::Rpc(code)) => facts.rpc_status = facts.rpc_status.max(Some(code)),
            Self::TaggedStatus(code) => facts.tagged_status = facts.tagged_status.max(code),
            Self::Messaging(operation) => facts.messaging = facts.messaging.max(operation),
            Self::Database(system) => _ = facts.database.offer(system),
            Self::Queue(name) => _ = facts.queue.offer(name),
            Self::Port(port) => _ = facts.port.offer(port),
            Self::Host { name, port } => {
                if facts.host.offer(name) {
                    facts.port_of_host = port;
                }
            }
            Self::Route { text, is_probe } => {
                facts.route = text;
                if is_probe && matches!(span.name.route, Route::Generic | Route::Absent) {
                    facts.set(Mark::Probe);
                }
            }
            Self::Method(method) => _ = facts.method.offer(method),
            Self::MeshService(name) => facts.mesh_service = name,
            Self::Statement(hash) => facts.statement = facts.statement.max(hash),
            Self::RuledOperation(operation) => span.set_ruled_operation(operation),
            Self::RuledPeer(name) => span.set_ruled_peer(name),
            Self::Exception => facts.exceptions = facts.exceptions.saturating_add(1),
            Self::EventAfterNanos(nanos) => {
                let is_at_end = span.duration_nanos.saturating_sub(nanos) <= END_NANOS.min(span.duration_nanos / 10);
                if is_at_end {
                    facts.set(Mark::EventAtEnd);
                }
            }
        }
    }
}

impl Classifier {
    pub(crate) fn fact(&mut self, attribute: Attribute<'_>, value: ValueRef<'_>) -> Fact {
        use Meaning::{CopiedOperation, CopiedPeer, ErrorTag, Escaped, TemporaryQueue};
        let fact = match value {
            ValueRef::Int(number) if matches!(attribute.meaning, CopiedOperation | CopiedPeer) => {
                self.fact_of_text(attribute, &number.to_string())
            }
            ValueRef::Int(number) => self.fact_of_number(attribute, number),
            ValueRef::Double(number) => self.fact_of_number(attribute, number as i64),
            ValueRef::Bool(true) if matches!(attribute.meaning, ErrorTag | Escaped | TemporaryQueue) => {
                self.fact_of_text(attribute, "true")
            }
            ValueRef::String(bytes) => {
                let text = std::str::from_utf8(bytes).ok().filter(|text| !text.is_empty());
                text.and_then(|text| self.fact_of_text(attribute, text))
            }
            _ => None,
        };
        fact.unwrap_or_default()
    }

    fn fact_of_number(&mut self, Attribute { meaning, rank, .. }: Attribute<'_>, number: i64) -> Option<Fact> {
        Some(match meaning {
            Meaning::HttpStatus => Fact::Code(StatusCode::Http(number.try_into().ok()?)),
            Meaning::RpcStatus => Fact::Code(StatusCode::rpc(number)?),
            Meaning::TaggedStatus => Fact::TaggedStatus(number.try_into().ok()?),
            Meaning::Message if number > 0 => Fact::Mark(Mark::Message),
            Meaning::Port if number > 0 => Fact::Port(self.ranked(rank, without_default_port(&number.to_string()))),
            Meaning::EventTime => Fact::EventAfterNanos(number.try_into().ok()?),
            _ => return None,
        })
    }

    fn fact_of_text(&mut self, attribute: Attribute<'_>, text: &str) -> Option<Fact> {
        let Attribute { meaning, rank, .. } = attribute;
        let mark_if = |holds: bool, mark| holds.then_some(Fact::Mark(mark));
        match meaning {
            Meaning::RpcStatus if let Some(code) = StatusCode::rpc_named(text) => Some(Fact::Code(code)),
            Meaning::HttpStatus | Meaning::RpcStatus | Meaning::TaggedStatus | Meaning::Port | Meaning::EventTime => {
                self.fact_of_number(attribute, text.parse().ok()?)
            }
            Meaning::Outcome => mark_if(
                matches!(text, "SUCCESS" | "REDIRECTION" | "CLIENT_ERROR" | "SERVER_ERROR"),
                Mark::Outcome,
            ),
            Meaning::ErrorType => mark_if(!text.eq_ignore_ascii_case("none"), Mark::ErrorType),
            Meaning::ErrorTag => mark_if(text.eq_ignore_ascii_case("true"), Mark::ErrorTag),
            Meaning::DatabaseSign => Some(Fact::Mark(Mark::Database)),
            Meaning::Statement => {
                let statement = StatementTexts::new([text, "", ""]).fingerprint();
                Some(Fact::Statement(fingerprint::id(&statement) as u32))
            }
            Meaning::Route if conventions::is_generic_name(text) => None,
            Meaning::Route => Some(Fact::Route {
                text: self.texts.number(text.as_bytes()),
                is_probe: health::is_path(text),
            }),
            Meaning::Method => Some(Fact::Method(self.ranked(rank, text))),
            Meaning::MeshService => Some(Fact::MeshService(self.texts.number(text.as_bytes()))),
            Meaning::CopiedOperation => Some(Fact::RuledOperation(self.name(text.as_bytes()))),
            Meaning::CopiedPeer => Some(Fact::RuledPeer(self.texts.number(text.as_bytes()))),
            Meaning::Condition | Meaning::ErrorText => None,
            Meaning::Preparation => Some(Fact::Mark(Mark::Preparation)),
            Meaning::Broker => Some(Fact::Mark(Mark::Broker)),
            Meaning::Message => mark_if(text != "0", Mark::Message),
            Meaning::GraphQlOperation => Some(Fact::Mark(Mark::GraphQlOperation)),
            Meaning::GraphQlPath => mark_if(!text.trim_start_matches('/').contains(['.', '/']), Mark::RootResolver),
            Meaning::Component => mark_if(text == "proxy", Mark::Proxy),
            Meaning::Path => mark_if(health::is_path(text), Mark::Probe),
            Meaning::UserAgent => mark_if(health::is_prober(text), Mark::Probe),
            Meaning::Skipped => mark_if(is_listed(SKIPPED_MESSAGES, text), Mark::Skipped),
            Meaning::Escaped => mark_if(text.eq_ignore_ascii_case("true"), Mark::Escaped),
            Meaning::ExceptionType => mark_if(is_listed(CLIENT_EXCEPTIONS, text), Mark::ClientException),
            Meaning::EventName if conventions::is_exception_event(text) => Some(Fact::Exception),
            Meaning::EventName if is_listed(FAILURE_EVENTS, text) => Some(Fact::Mark(Mark::Escaped)),
            Meaning::EventName => Some(Fact::Mark(Mark::OtherEvent)),
            Meaning::Messaging => Some(Fact::Messaging(messaging_operation(text))),
            Meaning::Database => Some(Fact::Database(self.ranked(rank, text))),
            Meaning::TemporaryQueue => (text == "true").then(|| Fact::Queue(self.ranked(rank, TEMPORARY_QUEUE))),
            Meaning::Queue if is_listed(DEFAULT_EXCHANGES, text) => None,
            Meaning::Queue if is_listed(TEMPORARY_QUEUES, text) => {
                Some(Fact::Queue(self.ranked(rank, TEMPORARY_QUEUE)))
            }
            Meaning::Queue => Some(Fact::Queue(self.ranked(rank, text))),
            Meaning::FailedMethod | Meaning::Provider => Some(Fact::Host {
                name: self.ranked(rank + ADDRESS_RANK, text),
                port: 0,
            }),
            Meaning::LogicalPeer | Meaning::Host => Some(self.host(attribute, text)),
            Meaning::Url => Some(self.host(attribute, std::str::from_utf8(url_host(text.as_bytes())?).ok()?)),
        }
    }

    fn host(&mut self, Attribute { meaning, rank, .. }: Attribute<'_>, address: &str) -> Fact {
        let (host, port) = split_port(address);
        let is_name = peer_name(address).is_some();
        Fact::Host {
            name: Ranked {
                is_domain: is_name && meaning != Meaning::LogicalPeer,
                ..self.ranked(if is_name { rank } else { rank + ADDRESS_RANK }, host)
            },
            port: self.texts.number(without_default_port(port).as_bytes()),
        }
    }

    fn ranked(&mut self, rank: u8, text: &str) -> Ranked {
        Ranked {
            text: self.texts.number(text.as_bytes()),
            rank,
            is_domain: false,
        }
    }
}

fn without_default_port(port: &str) -> &str {
    if matches!(port, "80" | "443") { "" } else { port }
}

fn messaging_operation(text: &str) -> Messaging {
    match text {
        "process" | "deliver" => Messaging::Process,
        "receive" | "poll" => Messaging::Receive,
        "send" | "publish" => Messaging::Send,
        "settle" | "ack" | "nack" => Messaging::Settle,
        _ => Messaging::Unknown,
    }
}
