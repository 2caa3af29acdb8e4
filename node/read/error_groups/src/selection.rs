//! The failed spans that a screen asks about, as keys of the counts and as TraceQL.

use comparison::conditions::{all_of, equals, may_be, operation_is};
use counts::{Key, Origin, Peer, peer_label};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    /// Each failure once, where it began.
    OriginInTrace,
    /// Where each service saw a failure first, which may be a call.
    OriginInService,
    /// The failed requests of an endpoint.
    Operation(String),
    /// The failed calls to a peer, and the failed consumers of a queue.
    Peer(PeerChoice),
    /// All of these.
    Any,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerKind {
    Database,
    Host,
    Queue,
}

/// A database, a host or a queue. `None` is any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerChoice {
    pub name: String,
    pub kind: Option<PeerKind>,
    /// The system of a database.
    pub system: Option<String>,
}

impl PeerChoice {
    /// Whether it is the peer of an edge, an error or a statement.
    pub fn is_of(&self, key: &Key) -> bool {
        let kind = match key.peer {
            Peer::Database => PeerKind::Database,
            Peer::Host => PeerKind::Host,
            Peer::Produced | Peer::Consumed => PeerKind::Queue,
            Peer::Service | Peer::Unnamed => return false,
        };
        let has_system = |system: &String| kind == PeerKind::Database && **system == *key.detail;
        *self.name == *key.name
            && self.kind.is_none_or(|own| own == kind)
            && self.system.as_ref().is_none_or(has_system)
    }

    /// The condition on the spans that call it; wider if its kind or system is open.
    pub fn condition(&self) -> String {
        let peer = match (self.kind, &self.system) {
            (_, Some(system)) => Some(equals("span:peer", &peer_label(Peer::Database, &self.name, system))),
            (Some(PeerKind::Queue), _) => Some(equals("span:peer", &self.name)),
            // A host is followed by its port.
            (Some(PeerKind::Host), _) => Some(may_be("span:peer", &format!("{}{}", self.name, conventions::OTHER))),
            (Some(PeerKind::Database) | None, None) => None,
        };
        let kinds = match self.kind.or(self.system.as_ref().map(|_| PeerKind::Database)) {
            Some(PeerKind::Database) => r#"span:peerType = "database""#,
            Some(PeerKind::Host) => r#"span:peerType = "host""#,
            Some(PeerKind::Queue) => r#"(span:peerType = "produces" || span:peerType = "consumes")"#,
            None => "span:peerType != nil",
        };
        all_of([Some(kinds.to_owned()), peer])
    }
}

/// Whether the counts show requests of this name under `endpoint`, which may be a pattern.
pub fn is_of_endpoint(name: &str, endpoint: &str) -> bool {
    let has_pattern =
        || endpoint.contains(conventions::ID) && conventions::name_pattern(name).as_deref() == Some(endpoint);
    let is_excess = || {
        let prefix = endpoint.strip_suffix(conventions::OTHER);
        prefix.is_some_and(|prefix| name.starts_with(prefix))
    };
    name == endpoint || has_pattern() || is_excess()
}

impl Selection {
    pub(crate) fn has(&self, key: &Key) -> bool {
        key.subject.as_ref().is_some_and(|subject| match self {
            Self::OriginInTrace => subject.origin == Some(Origin::Trace),
            Self::OriginInService => subject.origin.is_some(),
            Self::Operation(endpoint) => subject.is_request && is_of_endpoint(&subject.operation, endpoint),
            Self::Peer(peer) => peer.is_of(key),
            Self::Any => true,
        })
    }

    pub(crate) fn condition(&self) -> Option<String> {
        Some(match self {
            Self::OriginInTrace => r#"span:errorOrigin = "trace""#.to_owned(),
            Self::OriginInService => "span:errorOrigin != nil".to_owned(),
            Self::Operation(endpoint) => all_of([Some(r#"span:role = "request""#.to_owned()), operation_is(endpoint)]),
            Self::Peer(peer) => peer.condition(),
            Self::Any => return None,
        })
    }
}
