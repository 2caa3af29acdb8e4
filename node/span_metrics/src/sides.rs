//! A span as one endpoint of service graph edges: toward its parent, and toward its children.

use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashTable};
use settings::span_metrics::processors::ServiceGraphsProcessor;

use crate::attributes::{Attribute, Sources};
use crate::combinations::Facts;
use crate::filter::Filter;
use crate::source_values::Source;

const SERVER: u8 = 2;
const CLIENT: u8 = 3;
const PRODUCER: u8 = 4;
const CONSUMER: u8 = 5;
const ERROR: u8 = 2;
/// The minimum number of sides at which unused ones are evicted.
const KNOWN_MIN: usize = 10_000;

/// A span's role in edges, derived from its kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    /// A client or producer.
    Calls,
    /// A server or consumer.
    Serves,
    /// Nothing: its parent and children are of its own service, if they do not say otherwise.
    Neither,
}

/// One side of an edge, as far as it is the same for all spans of a combination.
#[derive(Debug)]
pub(crate) struct Side {
    /// Differs from that of any other side; never 0.
    pub(crate) id: u64,
    pub(crate) service: Arc<str>,
    pub(crate) role: Role,
    pub(crate) is_messaging: bool,
    pub(crate) is_error: bool,
    /// A policy keeps it out, and the edge with it.
    pub(crate) is_filtered: bool,
    /// The database that it called, as it is named if it sends no spans.
    pub(crate) database: Option<Arc<str>>,
    /// Whether a span of the callee was ever seen.
    pub(crate) is_answered: AtomicBool,
    /// The peer's name according to this span, for peers that may send no spans.
    pub(crate) peer: Option<Arc<str>>,
    /// Values of the dimensions, in their order.
    pub(crate) dimensions: Box<[Option<Arc<str>>]>,
}

impl Side {
    /// All but its number.
    fn meaning(&self) -> impl Hash + Eq {
        let flags = [self.is_messaging, self.is_error, self.is_filtered];
        (
            &self.service,
            self.role,
            flags,
            &self.database,
            &self.peer,
            &self.dimensions,
        )
    }
}

/// The sides that are in use, each once: so an edge is known by two numbers, whichever tables its halves came from.
#[derive(Debug, Default)]
pub(crate) struct Sides {
    known: HashTable<Arc<Side>>,
    hasher: DefaultHashBuilder,
    /// At this many sides, those without other references are evicted.
    known_max: usize,
}

impl Sides {
    pub(crate) fn once(&mut self, side: Side) -> Arc<Side> {
        if self.known.len() >= self.known_max {
            self.known.retain(|side| Arc::strong_count(side) > 1);
            self.known_max = KNOWN_MIN.max(self.known.len() * 2);
        }
        let hash = |side: &Side| self.hasher.hash_one(side.meaning());
        let is_same = |known: &Arc<Side>| known.meaning() == side.meaning();
        match self.known.entry(hash(&side), is_same, |side| hash(side)) {
            Entry::Occupied(known) => Arc::clone(known.get()),
            Entry::Vacant(place) => Arc::clone(place.insert(Arc::new(side)).get()),
        }
    }
}

/// How sides are found.
#[derive(Debug)]
pub(crate) struct SideRules {
    pub(crate) sources: Arc<[Source]>,
    filter: Filter,
    dimensions: Vec<Attribute>,
    peers: Vec<Attribute>,
    databases: Vec<Attribute>,
    /// Better names of a database than its attribute.
    database_hosts: [Attribute; 2],
    peer_address: Attribute,
    peer_port: Attribute,
    /// Position of the source that says whether a span is a root.
    root: usize,
}

impl SideRules {
    pub(crate) fn new(processor: &ServiceGraphsProcessor) -> Self {
        let mut sources = Sources::default();
        Self {
            filter: Filter::new(&processor.filter_policies, &mut sources),
            dimensions: sources.attributes(&processor.dimensions),
            peers: sources.attributes(&processor.peer_attributes),
            databases: sources.attributes(&processor.database_name_attributes),
            database_hosts: ["peer.service", "server.address"].map(|key| sources.attribute(key)),
            peer_address: sources.attribute("network.peer.address"),
            peer_port: sources.attribute("network.peer.port"),
            root: sources.position(Source::Root),
            sources: sources.finish(),
        }
    }

    /// `None` for spans of no service.
    pub(crate) fn of(&self, facts: &Facts<'_>) -> Option<Side> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        let (role, is_messaging) = match facts.kind {
            CLIENT => (Role::Calls, false),
            PRODUCER => (Role::Calls, true),
            SERVER => (Role::Serves, false),
            CONSUMER => (Role::Serves, true),
            _ => (Role::Neither, false),
        };
        let service = Arc::clone(facts.resource.get("service.name")?);
        let first = |attributes: &[Attribute]| attributes.iter().find_map(|attribute| attribute.of(facts));
        let is_filtered = !self.filter.admits(facts);
        let database = || {
            let name = first(&self.databases)?;
            let host = first(&self.database_hosts).or_else(|| self.peer(facts));
            Some(host.unwrap_or(name))
        };
        let database = if role == Role::Calls { database() } else { None };
        // A server that is no root has a client, and a database was named above.
        let may_be_alone = match role {
            Role::Calls => database.is_none(),
            Role::Serves => facts.source(self.root).is_some(),
            Role::Neither => false,
        };
        // Only span attributes count: a resource describes itself, not its peer.
        let peer = || self.peers.iter().find_map(|attribute| attribute.of_span(facts));
        Some(Side {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            service,
            role,
            is_messaging,
            is_error: facts.status == ERROR,
            is_filtered,
            database,
            is_answered: AtomicBool::new(false),
            peer: if may_be_alone { peer() } else { None },
            dimensions: self.dimensions.iter().map(|attribute| attribute.of(facts)).collect(),
        })
    }

    fn peer(&self, facts: &Facts<'_>) -> Option<Arc<str>> {
        let address = self.peer_address.of(facts)?;
        Some(match self.peer_port.of(facts) {
            Some(port) => format!("{address}:{port}").into(),
            None => address,
        })
    }
}
