//! Counts trees of spans by the [`crate::definitions`], for the block writer and for scans alike.
//!
//! The caller lists the spans, parents first, passes their attribute columns, and has them counted. Texts and resources become
//! numbers once for each dictionary entry, so a span costs a few hashes of integers.

use std::sync::Arc;

use conventions::{DATABASE, PEER, QUEUE, RPC_SERVICE, URL, is_generic_name, peer_name, url_host};
use hashbrown::HashMap;
use model::column::{ColumnView, DictView, Rows, Values, slice_at};
use model::log_buckets::NanosCodes;
use model::{Value, ValueRef};

use crate::definitions::{
    CLIENT, CONSUMER, HTTP_STATUS, INTERNAL, POD, PRODUCER, SERVER, SERVICE_KEYS, is_failure, is_incoming,
};
use crate::key::{Key, Peer, Service, Text};
use crate::table::{Cells, Table};
use crate::tally::{Accumulator, bucket_of};
use crate::{Breakdown, Counts, Grouping};

pub const NO_PARENT: u32 = u32::MAX;
/// A longer text counts as empty.
const TEXT_BYTES_MAX: usize = 256;
/// Added to the rank of an IP address, which names a peer only if nothing else does.
const ADDRESS_RANK: u8 = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    HttpStatus,
    Database,
    Queue,
    Broker,
    Host,
    Url,
    /// A gRPC call that got no connection has no address.
    FailedMethod,
}

/// A span attribute that counting reads.
#[derive(Debug, Clone, Copy)]
pub struct Attribute {
    pub key: &'static str,
    role: Role,
    /// Of several attributes for one purpose, that of the lowest rank counts.
    rank: u8,
}

impl Attribute {
    /// In the order in which their columns are cheapest to pass: a URL is parsed only for a span without a host.
    pub fn of(breakdowns: &[Breakdown]) -> Vec<Attribute> {
        let lists: [(Role, &[&str]); 8] = [
            (Role::HttpStatus, &HTTP_STATUS),
            (Role::Database, &DATABASE),
            (Role::Queue, &QUEUE),
            (Role::Broker, &["messaging.system"]),
            (Role::Host, &PEER),
            (Role::Url, &URL),
            (Role::Host, &RPC_SERVICE),
            (Role::FailedMethod, &["rpc.method"]),
        ];
        let all = lists
            .into_iter()
            .flat_map(|(role, keys)| keys.iter().map(move |key| (role, *key)));
        let wanted = all
            .zip(0..)
            .filter(|((role, _), _)| *role == Role::HttpStatus || breakdowns.contains(&Breakdown::Calls));
        wanted.map(|((role, key), rank)| Self { key, role, rank }).collect()
    }

    /// Whether a value could change how the span is counted.
    #[inline]
    pub fn matters_to(self, span: &Span) -> bool {
        match self.role {
            Role::HttpStatus => true,
            Role::Database => span.kind == CLIENT,
            Role::Queue => matches!(span.kind, PRODUCER | CONSUMER),
            Role::FailedMethod if !is_failure(span.status, None) => false,
            _ => span.kind == CLIENT && self.rank < span.attributes.peer.0,
        }
    }
}

/// A rank and the number of a text.
type Ranked = (u8, u32);

/// The meaning of a span's attributes.
#[derive(Debug, Clone, Copy)]
pub struct Attributes {
    peer: Ranked,
    database: Ranked,
    has_failed: bool,
}

impl Default for Attributes {
    fn default() -> Self {
        Self {
            peer: (u8::MAX, 0),
            database: (u8::MAX, 0),
            has_failed: false,
        }
    }
}

impl Attributes {
    #[inline]
    fn add(&mut self, other: Self) {
        self.peer = self.peer.min(other.peer);
        self.database = self.database.min(other.database);
        self.has_failed |= other.has_failed;
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Span {
    /// The parent's position, which is before the span's own, or [`NO_PARENT`].
    pub parent: u32,
    /// From [`Counter::resource`].
    pub resource: u32,
    /// From [`Counter::text`].
    pub name: u32,
    /// The unix minute or the step of its start.
    pub time: u32,
    pub duration_nanos: i64,
    /// In the fixed point of [`model::weight`].
    pub weight: u64,
    pub kind: u8,
    /// The OTLP `StatusCode`.
    pub status: u8,
    /// False for a span whose parent has not arrived.
    pub is_root: bool,
    /// False for a span that still runs, or lies outside of a query's range.
    pub is_counted: bool,
    pub has_links: bool,
    pub attributes: Attributes,
}

impl Span {
    fn has_failed(&self) -> bool {
        self.attributes.has_failed || is_failure(self.status, None)
    }

    fn calls_database(&self) -> bool {
        self.attributes.database.1 != 0
    }
}

#[derive(Debug, Clone, Copy)]
struct Resource {
    service: u32,
    pod: u32,
    release: u32,
}

#[derive(Debug, Clone, Copy, Default)]
struct Sample {
    weight: u64,
    time: u32,
    bucket: u16,
    has_failed: bool,
}

/// The facts that a span gets from its relatives.
#[derive(Debug, Clone, Copy, Default)]
struct Relations {
    /// The position of the request that the span is, or that it lies in with only internal spans between.
    request: Option<u32>,
    /// The service that answered a client span, and whether it failed.
    callee: Option<(u32, bool)>,
}

/// Values by their numbers, and the numbers of values.
#[derive(Debug)]
struct Numbered<T> {
    values: Vec<T>,
    numbers: HashMap<T, u32>,
}

impl<T: Clone + Eq + std::hash::Hash + Default> Numbered<T> {
    /// The default value has the number 0.
    fn new() -> Self {
        Self {
            values: vec![T::default()],
            numbers: HashMap::from([(T::default(), 0)]),
        }
    }

    fn number(&mut self, value: T) -> u32 {
        *self.numbers.entry(value).or_insert_with_key(|value| {
            self.values.push(value.clone());
            self.values.len() as u32 - 1
        })
    }
}

/// Takes 20 bytes for each span and table that it counts in, until it is finished.
#[derive(Debug)]
pub struct Counter {
    texts: Numbered<Text>,
    services: Numbered<[Option<u32>; SERVICE_KEYS.len()]>,
    resources: Vec<Resource>,
    /// `None` for a table that is not wanted.
    samples: [Option<Samples>; 4],
    is_lossy: bool,
}

type Samples = Grouping<Key<u32, u32>, Sample>;

impl Counter {
    pub fn new(breakdowns: &[Breakdown]) -> Self {
        Self {
            texts: Numbered::new(),
            services: Numbered::new(),
            resources: Vec::new(),
            samples: Breakdown::ALL.map(|breakdown| breakdowns.contains(&breakdown).then(Samples::default)),
            is_lossy: false,
        }
    }

    /// The number of distinct texts, by which a caller bounds the counter's memory.
    pub fn text_count(&self) -> usize {
        self.texts.values.len()
    }

    pub fn text(&mut self, bytes: &[u8]) -> u32 {
        match std::str::from_utf8(bytes) {
            Ok(text) if text.len() <= TEXT_BYTES_MAX => self
                .texts
                .numbers
                .get(text)
                .copied()
                .unwrap_or_else(|| self.texts.number(text.into())),
            _ => 0,
        }
    }

    /// The number of a resource with these values of [`crate::definitions::resource_keys`].
    pub fn resource(&mut self, values: &[Option<ValueRef<'_>>]) -> u32 {
        let (of_service, rest) = values.split_at(SERVICE_KEYS.len());
        let service = std::array::from_fn(|at| {
            let value = of_service[at]?;
            let number = self.text_of(value);
            self.is_lossy |= !matches!(value, ValueRef::String(text) if text.is_empty() || number != 0);
            Some(number)
        });
        let [pod, release] = <[_; 2]>::from(rest.split_at(POD.len())).map(|values| {
            values
                .iter()
                .flatten()
                .map(|value| self.text_of(*value))
                .find(|text| *text != 0)
                .unwrap_or(0)
        });
        self.resources.push(Resource {
            service: self.services.number(service),
            pod,
            release,
        });
        self.resources.len() as u32 - 1
    }

    fn text_of(&mut self, value: ValueRef<'_>) -> u32 {
        match value {
            ValueRef::String(text) => self.text(text),
            ValueRef::Int(number) => self.text(number.to_string().as_bytes()),
            _ => 0,
        }
    }

    /// Notes one value of a span's attribute.
    pub fn value(&mut self, span: &mut Span, attribute: Attribute, value: ValueRef<'_>) {
        if attribute.matters_to(span) {
            span.attributes.add(self.meaning(attribute, value));
        }
    }

    /// Notes a column. `positions` has each row's position in `spans`, or a larger number.
    pub fn column(&mut self, spans: &mut [Span], positions: &[u32], attribute: Attribute, column: ColumnView<'_>) {
        let (ids, mut meanings) = match column.values {
            Values::Dict { ids, dict } => (ids, vec![None; dict.len()]),
            _ => (&[][..], Vec::new()),
        };
        for at in 0..column.values.len() {
            // Most numbers are the statuses of successes, and their spans lie far apart in memory.
            if matches!(column.values, Values::Int(numbers) if !is_failure(0, Some(numbers[at]))) {
                continue;
            }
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
            let mut meaning = || {
                value_at(column.values, at)
                    .map(|value| self.meaning(attribute, value))
                    .unwrap_or_default()
            };
            span.attributes
                .add(match ids.get(at).and_then(|id| meanings.get_mut(*id as usize)) {
                    Some(known) => *known.get_or_insert_with(meaning),
                    None => meaning(),
                });
        }
    }

    fn meaning(&mut self, Attribute { role, rank, .. }: Attribute, value: ValueRef<'_>) -> Attributes {
        let mut meaning = Attributes::default();
        let text = match value {
            ValueRef::String(url) if role == Role::Url => url_host(url),
            ValueRef::String(text) => Some(text),
            _ => None,
        };
        let text = text
            .and_then(|text| std::str::from_utf8(text).ok())
            .filter(|text| !text.is_empty());
        match (role, text) {
            (Role::HttpStatus, _) => {
                let status = match value {
                    ValueRef::Int(status) => Some(status),
                    ValueRef::Double(status) => Some(status as i64),
                    _ => text.and_then(|text| text.parse().ok()),
                };
                meaning.has_failed = is_failure(0, status);
            }
            (_, None) => {}
            (Role::Database, Some(text)) => meaning.database = (rank, self.text(text.as_bytes())),
            // The queue is the edge, not the broker's host.
            (Role::Broker, _) => meaning.peer = (rank, 0),
            (Role::Queue, Some(text)) => meaning.peer = (rank, self.text(text.as_bytes())),
            (Role::FailedMethod, Some(text)) => meaning.peer = (rank + ADDRESS_RANK, self.text(text.as_bytes())),
            (Role::Host | Role::Url, Some(text)) => {
                let (rank, name) = peer_name(text).map_or((rank + ADDRESS_RANK, text), |name| (rank, name));
                meaning.peer = (rank, self.text(name.as_bytes()));
            }
        }
        meaning
    }

    /// Counts the spans of some traces.
    pub fn count(&mut self, mut spans: Vec<Span>) {
        let (codes, mut relations) = (NanosCodes::get(), vec![Relations::default(); spans.len()]);
        for at in 0..spans.len() {
            self.relate(&mut spans, &mut relations, at, codes);
        }
        for (at, (span, relations)) in (0..)
            .zip(spans.iter().zip(relations))
            .filter(|(_, (span, _))| span.is_counted)
        {
            let Resource { service, pod, release } = self.resources[span.resource as usize];
            let parent = spans.get(span.parent as usize).map(|parent| self.service_of(parent));
            let own = Key {
                service,
                ..Key::default()
            };
            // Orphans of other kinds are requests only in views, as the plan decides.
            if relations.request == Some(at) || parent != Some(service) {
                let (sample, plain) = (Sample::of(span, codes), Key { kind: span.kind, ..own });
                let with_parent = Key {
                    is_root: span.is_root,
                    other: parent,
                    ..plain
                };
                let key = if is_incoming(span.kind) { plain } else { with_parent };
                self.add(Breakdown::Services, with_parent, sample);
                self.add(Breakdown::Operations, Key { name: span.name, ..key }, sample);
                self.add(
                    Breakdown::Pods,
                    Key {
                        name: pod,
                        detail: release,
                        ..key
                    },
                    sample,
                );
            }
            let name = span.attributes.peer.1;
            let call = match span.kind {
                CLIENT if span.calls_database() => Key {
                    peer: Peer::Database,
                    name,
                    detail: span.attributes.database.1,
                    ..own
                },
                CLIENT => Key {
                    peer: if name == 0 { Peer::Unnamed } else { Peer::Host },
                    name: if name == 0 { span.name } else { name },
                    other: relations.callee.map(|(callee, _)| callee),
                    has_failed_callee: relations
                        .callee
                        .is_some_and(|(_, has_failed)| has_failed && !span.has_failed()),
                    ..own
                },
                PRODUCER if name != 0 => Key {
                    peer: Peer::Produced,
                    name,
                    ..own
                },
                CONSUMER if name != 0 || (span.has_links && span.is_root) => Key {
                    peer: Peer::Consumed,
                    name,
                    has_links: span.has_links,
                    ..own
                },
                _ => continue,
            };
            self.add(Breakdown::Calls, call, Sample::of(span, codes));
        }
    }

    /// Relates a span to its parent, and counts the call between them if no client span stands for it.
    #[inline]
    fn relate(&mut self, spans: &mut [Span], relations: &mut [Relations], at: usize, codes: NanosCodes) {
        let (span, above) = (spans[at], spans[at].parent as usize);
        relations[at].request = is_incoming(span.kind).then_some(at as u32);
        let Some(parent) = spans.get(above).copied() else {
            return;
        };
        let (service, caller) = (self.service_of(&span), self.service_of(&parent));
        if let Some(request) = relations[above].request.filter(|_| service == caller) {
            let outer = &mut spans[request as usize];
            if span.kind <= INTERNAL || span.kind == outer.kind {
                relations[at].request = Some(request);
            }
            // An HTTP server's span often has only the method, and the framework's span in it has the route.
            let is_generic = |name: u32| is_generic_name(&self.texts.values[name as usize]);
            if span.kind == outer.kind && is_generic(outer.name) && !is_generic(span.name) {
                outer.name = span.name;
            }
        }
        let reads_queue = span.kind == CONSUMER && span.attributes.peer.1 != 0;
        if reads_queue || (service == caller && span.kind != SERVER) {
            return;
        }
        let is_client = parent.kind == CLIENT && !parent.calls_database();
        if is_client && relations[above].callee.is_none_or(|(callee, _)| callee == service) {
            // If a proxy has retried, the last attempt decides.
            relations[above].callee = Some((service, span.has_failed()));
        } else if service != caller && span.is_counted {
            let call = Key {
                service: caller,
                other: Some(service),
                ..Key::default()
            };
            self.add(Breakdown::Calls, call, Sample::of(&span, codes));
        }
    }

    #[inline]
    fn service_of(&self, span: &Span) -> u32 {
        self.resources[span.resource as usize].service
    }

    #[inline]
    fn add(&mut self, breakdown: Breakdown, key: Key<u32, u32>, sample: Sample) {
        if let Some(samples) = &mut self.samples[breakdown as usize] {
            samples.push(key, sample);
        }
    }

    pub fn finish(self) -> Counts {
        let text = |number: u32| Text::clone(&self.texts.values[number as usize]);
        let services = self
            .services
            .values
            .iter()
            .map(|values| Service(Arc::new(values.map(|value| value.map(text)))));
        let (services, mut sum) = (Vec::from_iter(services), Accumulator::new());
        let tables = self.samples.map(|samples| {
            let (groups, mut samples) = samples.unwrap_or_default().finish();
            let named = groups.into_iter().map(|(key, range)| {
                let key = Key {
                    service: services[key.service as usize].clone(),
                    name: text(key.name),
                    detail: text(key.detail),
                    kind: key.kind,
                    is_root: key.is_root,
                    peer: key.peer,
                    other: key.other.map(|other| services[other as usize].clone()),
                    has_links: key.has_links,
                    has_failed_callee: key.has_failed_callee,
                };
                (key, range)
            });
            let (mut named, mut keys, mut cells) = (Vec::from_iter(named), Vec::new(), Cells::default());
            named.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            for (key, range) in named {
                let samples = &mut samples[range];
                samples.sort_unstable_by_key(|sample| sample.time);
                for run in samples.chunk_by(|a, b| a.time == b.time) {
                    run.iter()
                        .for_each(|sample| sum.add_span(sample.bucket, sample.has_failed, sample.weight));
                    cells.push(keys.len() as u32, run[0].time, |out| sum.drain(|tally| tally.pack(out)));
                }
                keys.push(key);
            }
            Table {
                keys,
                cells,
                resolution: 0,
            }
        });
        Counts {
            tables,
            is_lossy: self.is_lossy,
        }
    }
}

impl Sample {
    #[inline]
    fn of(span: &Span, codes: NanosCodes) -> Self {
        Self {
            weight: span.weight,
            time: span.time,
            bucket: bucket_of(codes, span.duration_nanos),
            has_failed: span.has_failed(),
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
                    _ => return None,
                },
            }
        }
        Values::Bytes { offsets, bytes } => ValueRef::String(slice_at(offsets, bytes, at)),
        Values::Int(numbers) => ValueRef::Int(numbers[at]),
        Values::Double(numbers) => ValueRef::Double(numbers[at]),
        _ => return None,
    })
}
