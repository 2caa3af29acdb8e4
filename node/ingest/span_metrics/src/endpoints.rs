//! The endpoints of service graph edges. A span is an endpoint of the edge to its parent and of the edges to its
//! children.

use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashSet, HashTable};
use settings::span_metrics::processors::ServiceGraphsProcessor;

use crate::attributes::{Attribute, Sources};
use crate::filter::Filter;
use crate::label_cache::SpanValues;
use crate::source_values::Source;

const SERVER: u8 = 2;
const CLIENT: u8 = 3;
pub(crate) const PRODUCER: u8 = 4;
const CONSUMER: u8 = 5;
const ERROR: u8 = 2;
/// The name of a queue that its spans do not name.
const UNNAMED_QUEUE: &str = "queue";
/// The minimum number of endpoints at which unused ones are evicted.
const EVICTION_THRESHOLD_MIN: usize = 10_000;

/// A span's role in edges, derived from its kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    /// A client or producer.
    Calls,
    /// A server or consumer.
    Serves,
    /// Any other kind: its parent and children are assumed to be in its own service unless their spans show otherwise.
    Neither,
}

/// The properties of an edge endpoint that all spans of a label cache combination share.
#[derive(Debug)]
pub(crate) struct EdgeEndpoint {
    /// Unique among endpoints; never 0.
    pub(crate) id: u64,
    pub(crate) service: Arc<str>,
    pub(crate) role: Role,
    pub(crate) is_messaging: bool,
    pub(crate) is_error: bool,
    /// A filter policy excludes the span, and therefore its edge.
    pub(crate) is_filtered: bool,
    /// The name of the called database, used if the database sends no spans.
    pub(crate) database: Option<Arc<str>>,
    /// Whether a span of the callee was ever seen.
    pub(crate) has_callee_spans: AtomicBool,
    /// The peer's name according to this span, for peers that may send no spans.
    pub(crate) peer: Option<Arc<str>>,
    /// The queue that a producer or consumer names.
    pub(crate) queue: Option<Arc<str>>,
    /// Values of the dimensions, in their order.
    pub(crate) dimensions: Box<[Option<Arc<str>>]>,
}

impl EdgeEndpoint {
    /// The node that stands for the other end of a producer or consumer whose other span is not in its trace.
    pub(crate) fn queue_name(&self) -> Arc<str> {
        self.queue.clone().unwrap_or_else(|| UNNAMED_QUEUE.into())
    }

    /// Every field that identifies the endpoint, except `id`.
    fn key(&self) -> impl Hash + Eq {
        let flags = [self.is_messaging, self.is_error, self.is_filtered];
        (
            &self.service,
            self.role,
            flags,
            &self.database,
            &self.peer,
            &self.queue,
            &self.dimensions,
        )
    }
}

/// Interns endpoints, so that two ids identify an edge, whichever tables its spans came from.
#[derive(Debug, Default)]
pub(crate) struct EndpointInterner {
    known: HashTable<Arc<EdgeEndpoint>>,
    /// Interned service names, so that equal names are compared by pointer.
    services: HashSet<Arc<str>>,
    hasher: DefaultHashBuilder,
    /// At this many endpoints, those without other references are evicted.
    eviction_threshold: usize,
}

impl EndpointInterner {
    pub(crate) fn intern(&mut self, mut endpoint: EdgeEndpoint) -> Arc<EdgeEndpoint> {
        if self.known.len() >= self.eviction_threshold {
            self.known.retain(|endpoint| Arc::strong_count(endpoint) > 1);
            self.eviction_threshold = EVICTION_THRESHOLD_MIN.max(self.known.len() * 2);
            self.services.clear();
        }
        endpoint.service = Arc::clone(self.services.get_or_insert(endpoint.service));
        let hash = |endpoint: &EdgeEndpoint| self.hasher.hash_one(endpoint.key());
        let is_same = |known: &Arc<EdgeEndpoint>| known.key() == endpoint.key();
        match self.known.entry(hash(&endpoint), is_same, |endpoint| hash(endpoint)) {
            Entry::Occupied(known) => Arc::clone(known.get()),
            Entry::Vacant(vacant) => Arc::clone(vacant.insert(Arc::new(endpoint)).get()),
        }
    }
}

/// The attributes and filters from which an endpoint is derived.
#[derive(Debug)]
pub(crate) struct EndpointRules {
    pub(crate) sources: Arc<[Source]>,
    filter: Filter,
    dimensions: Vec<Attribute>,
    peers: Vec<Attribute>,
    /// Name the peer of a call that has none of `peers`; empty if `peers` were configured.
    conventional_peers: Vec<Attribute>,
    /// Positions of the sources with a URL's host; empty if `peers` were configured.
    url_hosts: Vec<usize>,
    /// Name a queue before `peers` do; empty if `peers` were configured.
    destinations: Vec<Attribute>,
    /// Name a queue that `peers` do not.
    other_queue_names: Vec<Attribute>,
    messaging_operation: Attribute,
    databases: Vec<Attribute>,
    /// Attributes that take precedence over `databases` as the name of a database.
    database_hosts: [Attribute; 2],
    peer_address: Attribute,
    peer_port: Attribute,
    /// Position of the source that indicates whether a span is a root.
    root: usize,
}

impl EndpointRules {
    pub(crate) fn new(processor: &ServiceGraphsProcessor) -> Self {
        let mut sources = Sources::default();
        let is_default = processor.peer_attributes == ServiceGraphsProcessor::default().peer_attributes;
        let conventional = conventions::PEER.iter().chain(&conventions::RPC_SERVICE);
        let queues = conventions::QUEUE.map(|key| sources.attribute(key));
        let urls = conventions::URL.iter().filter(|_| is_default);
        Self {
            url_hosts: urls.map(|key| sources.position(Source::UrlHost(key))).collect(),
            destinations: queues.iter().filter(|_| is_default).cloned().collect(),
            other_queue_names: queues
                .into_iter()
                .chain(conventions::MESSAGING_SYSTEM.map(|key| sources.attribute(key)))
                .collect(),
            messaging_operation: sources.attribute("messaging.operation.type"),
            conventional_peers: conventional
                .filter(|_| is_default)
                .map(|key| sources.attribute(key))
                .collect(),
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

    /// `None` for a span without a service name.
    pub(crate) fn of(&self, span_values: &SpanValues<'_>) -> Option<EdgeEndpoint> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        let (role, is_messaging) = match span_values.kind {
            // A consumer that pulls its messages is a client of the broker.
            CLIENT if self.messaging_operation.of_span(span_values).as_deref() == Some("receive") => {
                (Role::Serves, true)
            }
            CLIENT => (Role::Calls, false),
            PRODUCER => (Role::Calls, true),
            SERVER => (Role::Serves, false),
            CONSUMER => (Role::Serves, true),
            _ => (Role::Neither, false),
        };
        let service = Arc::clone(span_values.resource.get("service.name")?);
        let first = |attributes: &[Attribute]| attributes.iter().find_map(|attribute| attribute.of(span_values));
        let is_filtered = !self.filter.admits(span_values);
        let database = || {
            let name = first(&self.databases)?;
            let host = first(&self.database_hosts).or_else(|| self.peer(span_values));
            Some(host.unwrap_or(name))
        };
        // Only span attributes count: a resource describes itself, not its peer.
        let of_span = |attributes: &[Attribute]| attributes.iter().find_map(|attribute| attribute.of_span(span_values));
        let destination = is_messaging.then(|| of_span(&self.destinations)).flatten();
        let database = (role == Role::Calls && destination.is_none()).then(database).flatten();
        // A peer name is needed only for a consumer, a root server span, or for a call that is not to a database.
        let may_be_alone = match role {
            Role::Calls => database.is_none(),
            Role::Serves => is_messaging || span_values.source(self.root).is_some(),
            Role::Neither => false,
        };
        let peer = || of_span(&self.peers).or_else(|| (!is_messaging).then(|| self.conventional_peer(span_values))?);
        let peer = (may_be_alone && destination.is_none()).then(peer).flatten();
        let queue = || {
            destination
                .or_else(|| peer.clone())
                .or_else(|| of_span(&self.other_queue_names))
        };
        Some(EdgeEndpoint {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            service,
            role,
            is_messaging,
            is_error: span_values.status == ERROR,
            is_filtered,
            database,
            has_callee_spans: AtomicBool::new(false),
            queue: is_messaging.then(queue).flatten(),
            peer,
            dimensions: self
                .dimensions
                .iter()
                .map(|attribute| attribute.of(span_values))
                .collect(),
        })
    }

    /// Only for client spans: on others these attributes name the server itself, or a broker.
    fn conventional_peer(&self, span_values: &SpanValues<'_>) -> Option<Arc<str>> {
        let name = |attribute: &Attribute| conventions::peer_name(&attribute.of_span(span_values)?).map(Arc::from);
        let host = |source: &usize| conventions::peer_name(&span_values.source(*source)?).map(Arc::from);
        let of_url = || self.url_hosts.iter().find_map(host);
        (span_values.kind == CLIENT).then(|| self.conventional_peers.iter().find_map(name).or_else(of_url))?
    }

    fn peer(&self, span_values: &SpanValues<'_>) -> Option<Arc<str>> {
        let address = self.peer_address.of(span_values)?;
        Some(match self.peer_port.of(span_values) {
            Some(port) => format!("{address}:{port}").into(),
            None => address,
        })
    }
}
