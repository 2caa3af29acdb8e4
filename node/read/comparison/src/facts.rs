//! Requests reduced to facts: sparse rows of numbers, in which a fact that is not listed is 0.

use std::hash::Hash;
use std::ops::{Index, Range};

use hashbrown::HashMap;
use model::TraceId;
use query::value::Static;

/// Longer names and messages are truncated.
pub(crate) const TEXT_BYTES_MAX: usize = 256;

/// Only requests of the same operation are compared.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Operation {
    /// Empty in a rollout, whose two sides may name their service differently.
    pub service: String,
    pub name: String,
    /// The service of the parent span. Without it, the behaviour of a client that sticks to one pod would be blamed on
    /// the release.
    pub caller: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Measure {
    /// 1 if the request's first span failed.
    Failed,
    /// 1 if such a span failed and none of its descendants did.
    Error,
    /// The number of client and producer spans.
    Calls,
    /// Calls that follow a failed one of the same name and target. Only used for wording.
    Retries,
    /// The number of calls on the critical path. Detects concurrent calls that have become sequential, however short
    /// each is.
    Awaited,
    /// Milliseconds of the whole request.
    Duration,
    /// Milliseconds on the critical path that no child span covers.
    Time,
    /// 1 if a span has this value.
    Attribute,
    /// Milliseconds that calls take beyond the spans of their callees: in networks, proxies and queues of connections.
    /// `service` is the callee, `name` the call and `detail` the caller. All are empty for the call to the request itself.
    Transit,
    /// Milliseconds on the critical path that are not spent on calls to other traced pods.
    Own,
    /// 1 if a request lacks a call that it usually makes. Derived from `Calls` by [`crate::shapes`].
    Missing,
    /// 1 if a request with a generic name is for this path, or reaches this operation. Tells endpoints apart.
    Route,
    /// 1 if the request ran in this one of [`PLACES`].
    Place,
    /// How many such requests the trace waited for; less than 1 for one beside the critical path.
    Weight,
    /// Milliseconds that a message waited for its consumer. `detail` is the queue.
    Lag,
    /// The number of calls to language models.
    Steps,
    /// Their tokens of the kind `detail`: input or output.
    Tokens,
    /// Milliseconds from the start of a call to that of its callee, with the offset between their clocks.
    Queued,
    /// Milliseconds of the longest successful call of this `name` to the peer `detail`. `service` is [`DATABASE`], [`REMOTE`]
    /// or empty.
    RoundTrip,
    /// Milliseconds of the longest failed call of this `name` to the address `detail`. `service` is the callee.
    Failure,
    /// 1 if the request was sent to the address `detail`.
    Address,
    /// 1 if the request enters the traced system. `name` is [`REQUEST`], or [`MESSAGE`] with the queue as `detail`.
    Entry,
    /// 1 if the request sends a message to the queue `detail`.
    Sent,
    /// Milliseconds from the start of the trace to a consumer that links to the span `name` of the trace `service`.
    Link,
    /// Milliseconds in spans of this `name` with the statement `detail`. Only in a scan for details.
    Statement,
    /// 1 if a span of this `name` has the error `detail`, with its numbers, in the statement `service`. Only in a scan for
    /// details.
    Example,
}

/// The kinds of peers: a database, and a server with another protocol.
pub(crate) const DATABASE: &str = "database";
pub(crate) const REMOTE: &str = "remote";
/// The address of a failed call that names none, as gRPC's when no connection was made.
pub(crate) const NO_ADDRESS: &str = "?";
/// The kinds of entries.
pub(crate) const REQUEST: &str = "request";
pub(crate) const MESSAGE: &str = "message";

/// The names of `Place` facts, narrowest first.
pub(crate) const PLACES: [&str; 4] = ["pod", "node", "zone", "version"];

impl Measure {
    pub(crate) const COUNT: usize = Self::Example as usize + 1;

    /// Whether values are 0 or 1.
    pub(crate) fn is_binary(self) -> bool {
        matches!(
            self,
            Self::Failed | Self::Error | Self::Attribute | Self::Missing | Self::Route | Self::Place
        ) || matches!(self, Self::Address | Self::Entry | Self::Sent | Self::Example)
    }

    /// Whether several values in one request give the largest, and not their sum.
    pub(crate) fn is_maximum(self) -> bool {
        self.is_binary() || matches!(self, Self::Lag | Self::RoundTrip | Self::Failure | Self::Link)
    }

    /// Whether the measure only explains the differences of others, so that it gets no column in a table.
    pub(crate) fn is_context(self) -> bool {
        self >= Self::Queued
    }

    /// Whether the measure only describes a request, so that its changes are no findings.
    pub(crate) fn is_descriptive(self) -> bool {
        matches!(self, Self::Retries | Self::Route | Self::Place | Self::Weight)
    }

    pub fn is_time(self) -> bool {
        matches!(
            self,
            Self::Duration | Self::Time | Self::Transit | Self::Own | Self::Lag
        )
    }
}

/// A quantity that is measured for each request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fact {
    pub measure: Measure,
    /// The span's service if the request is a whole trace. Otherwise empty, or the callee that the fact is about.
    pub service: String,
    /// A span's name or an attribute's key.
    pub name: String,
    /// A call's target, an error's type and message, or an attribute's value in TraceQL.
    pub detail: String,
}

impl Fact {
    pub(crate) fn new(measure: Measure, service: &str, name: &str, detail: &str) -> Self {
        Self {
            measure,
            service: service.to_owned(),
            name: name.to_owned(),
            detail: detail.to_owned(),
        }
    }

    pub(crate) const fn of_request(measure: Measure) -> Self {
        Self {
            measure,
            service: String::new(),
            name: String::new(),
            detail: String::new(),
        }
    }

    /// Another measure of the same spans.
    pub(crate) fn with(&self, measure: Measure) -> Self {
        Self {
            measure,
            ..self.clone()
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    pub trace: TraceId,
    pub start_unix_nanos: u64,
    /// A hash of the pod's identity.
    pub pod: u64,
    /// Index into [`Requests::operations`].
    pub operation: u32,
    /// Each stratum is sampled separately; the scan defines the strata.
    pub stratum: u8,
    /// Range of [`Requests::values`].
    pub values: Range<usize>,
}

#[derive(Debug, Clone, Default)]
pub struct Requests {
    pub operations: Dictionary<Operation>,
    pub facts: Dictionary<Fact>,
    pub rows: Vec<Request>,
    /// Pairs of an index into `facts` and a value.
    pub values: Vec<(u32, f32)>,
}

impl Requests {
    pub(crate) fn operation_of(&self, request: &Request) -> &Operation {
        &self.operations[request.operation]
    }

    #[inline]
    pub fn values_of(&self, request: &Request) -> &[(u32, f32)] {
        &self.values[request.values.clone()]
    }

    /// The value of the request's first fact of this measure.
    pub(crate) fn value_of(&self, request: &Request, measure: Measure) -> Option<f32> {
        let mut values = self.values_of(request).iter();
        let found = values.find(|(fact, _)| self.facts[*fact].measure == measure);
        found.map(|(_, value)| *value)
    }

    /// The request's facts of this measure, with their values.
    pub(crate) fn facts_of(&self, request: &Request, measure: Measure) -> impl Iterator<Item = (&Fact, f32)> {
        let facts = self
            .values_of(request)
            .iter()
            .map(|(fact, value)| (&self.facts[*fact], *value));
        facts.filter(move |(fact, _)| fact.measure == measure)
    }

    /// The request's value for one of [`PLACES`].
    pub(crate) fn place_of(&self, request: &Request, key: &str) -> Option<&str> {
        let found = self
            .facts_of(request, Measure::Place)
            .find(|(fact, _)| fact.name == key);
        found.map(|(fact, _)| &*fact.detail)
    }

    /// The requests of each trace; the first is its root.
    pub(crate) fn traces(&self) -> impl Iterator<Item = &[Request]> {
        self.rows.chunk_by(|one, next| one.trace == next.trace)
    }

    /// Adds the requests of `other` that `keep` accepts, with only the names that they use.
    pub fn append(&mut self, other: &Self, keep: impl Fn(&Request) -> bool) {
        let mut operations = vec![None; other.operations.entries.len()];
        let mut facts = vec![None; other.facts.entries.len()];
        for request in other.rows.iter().filter(|request| keep(request)) {
            let from = self.values.len();
            self.values
                .extend(other.values_of(request).iter().map(|&(fact, value)| {
                    let number = facts[fact as usize].get_or_insert_with(|| self.facts.intern(&other.facts[fact]));
                    (*number, value)
                }));
            let intern = || self.operations.intern(&other.operations[request.operation]);
            self.rows.push(Request {
                operation: *operations[request.operation as usize].get_or_insert_with(intern),
                values: from..self.values.len(),
                ..*request
            });
        }
    }

    /// Removes the requests that `keep` rejects, in place. Their names stay.
    pub(crate) fn retain(&mut self, keep: impl Fn(&Request) -> bool) {
        self.rows.retain(keep);
        let mut end = 0;
        for request in &mut self.rows {
            self.values.copy_within(request.values.clone(), end);
            request.values = end..end + request.values.len();
            end = request.values.end;
        }
        self.values.truncate(end);
    }

    /// An estimate.
    pub(crate) fn heap_bytes(&self) -> usize {
        let names = self.operations.entries.len() + self.facts.entries.len();
        size_of_val(&*self.rows) + size_of_val(&*self.values) + names * TEXT_BYTES_MAX
    }
}

/// Assigns dense ids, from 0, to distinct values.
#[derive(Debug, Clone)]
pub struct Dictionary<T> {
    pub(crate) entries: Vec<T>,
    numbers: HashMap<T, u32>,
}

impl<T> Default for Dictionary<T> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            numbers: HashMap::new(),
        }
    }
}

impl<T: Clone + Eq + Hash> Dictionary<T> {
    pub fn intern(&mut self, value: &T) -> u32 {
        self.numbers.get(value).copied().unwrap_or_else(|| {
            let number = self.entries.len() as u32;
            self.entries.push(value.clone());
            self.numbers.insert(value.clone(), number);
            number
        })
    }

    pub(crate) fn number_of(&self, value: &T) -> Option<u32> {
        self.numbers.get(value).copied()
    }
}

impl<T> Index<u32> for Dictionary<T> {
    type Output = T;

    fn index(&self, number: u32) -> &T {
        &self.entries[number as usize]
    }
}

/// A value as bounded text: empty for nil, and the first element of a list.
pub(crate) fn text(value: &Static) -> String {
    match value {
        Static::Nil => String::new(),
        Static::Str(text) => text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned(),
        Static::List(items) => items.first().map(text).unwrap_or_default(),
        other => other.display(),
    }
}

/// The first of these values that is present.
pub(crate) fn first_text(values: &[Static]) -> String {
    values
        .iter()
        .map(text)
        .find(|text| !text.is_empty())
        .unwrap_or_default()
}
