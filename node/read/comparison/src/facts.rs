//! Requests reduced to facts: sparse rows of numbers, in which a fact that is not listed is 0.

mod fact;
mod folding;

use std::hash::{BuildHasher as _, Hash};
use std::ops::{Index, Range};

use hashbrown::{DefaultHashBuilder, HashTable};
use model::TraceId;
use query::value::Static;

pub use self::fact::{Fact, Measure, PeerKind, Spans};
pub use self::fact::{NO_ADDRESS, PLACES};
use crate::statistics::weighted_quantile;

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
    /// Empty in a rollout, which has only one, and in a selection.
    pub environment: String,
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
    /// The requests that it stands for after its sender's sampling ([`model::weight`]).
    pub sampling_weight: f32,
    /// Range of [`Requests::values`].
    pub values: Range<usize>,
}

impl Request {
    /// The requests that some stored ones stand for.
    pub fn total_weight<'a>(requests: impl IntoIterator<Item = &'a Self>) -> f64 {
        let weights = requests.into_iter().map(|request| f64::from(request.sampling_weight));
        weights.fold(0.0, |sum, weight| sum + weight)
    }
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
    #[inline]
    pub fn operation_of(&self, request: &Request) -> &Operation {
        &self.operations[request.operation]
    }

    #[inline]
    pub fn values_of(&self, request: &Request) -> &[(u32, f32)] {
        &self.values[request.values.clone()]
    }

    /// The value of the request's first fact of this measure.
    #[inline]
    pub fn value_of(&self, request: &Request, measure: Measure) -> Option<f32> {
        let mut values = self.values_of(request).iter();
        let found = values.find(|(fact, _)| self.facts[*fact].measure() == measure);
        found.map(|(_, value)| *value)
    }

    /// The request's facts of this measure, with their values.
    #[inline]
    pub fn facts_of(&self, request: &Request, measure: Measure) -> impl Iterator<Item = (&Fact, f32)> {
        let facts = self
            .values_of(request)
            .iter()
            .map(|(fact, value)| (&self.facts[*fact], *value));
        facts.filter(move |(fact, _)| fact.measure() == measure)
    }

    /// A quantile of one measure, among those of the requests that have it.
    pub fn quantile_of<'a>(&self, requests: impl Iterator<Item = &'a Request>, measure: Measure, at: f64) -> f32 {
        let weighted = |request| Some((self.value_of(request, measure)?, request.sampling_weight));
        weighted_quantile(requests.filter_map(weighted), at)
    }

    /// The request's value for one of [`PLACES`].
    pub fn place_of(&self, request: &Request, key: &str) -> Option<&str> {
        let found = self
            .facts_of(request, Measure::Place)
            .find(|(fact, _)| fact.name() == key);
        found.map(|(fact, _)| fact.detail())
    }

    /// The requests of each trace; the first is its root.
    pub fn traces(&self) -> impl Iterator<Item = &[Request]> {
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
    pub fn retain(&mut self, keep: impl Fn(&Request) -> bool) {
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
    pub fn heap_bytes(&self) -> usize {
        let names = self.operations.entries.len() + self.facts.entries.len();
        size_of_val(&*self.rows) + size_of_val(&*self.values) + names * TEXT_BYTES_MAX
    }
}

/// Accumulates the values of one request at a time, with one entry per fact.
#[derive(Debug, Default)]
pub struct Sums {
    pub values: Vec<(u32, f32)>,
    /// Where the current request begins.
    pub from: usize,
    /// By fact: its last position in `values`, plus one.
    ends: Vec<usize>,
}

impl Sums {
    pub fn of(&mut self, fact: u32) -> &mut f32 {
        if self.ends.len() <= fact as usize {
            self.ends.resize(fact as usize + 1, 0);
        }
        let end = &mut self.ends[fact as usize];
        if *end <= self.from {
            self.values.push((fact, 0.0));
            *end = self.values.len();
        }
        &mut self.values[*end - 1].1
    }

    pub fn raise(&mut self, fact: u32, value: f32) {
        let known = self.of(fact);
        *known = value.max(*known);
    }
}

/// Assigns dense ids, from 0, to distinct values.
#[derive(Debug, Clone)]
pub struct Dictionary<T> {
    pub entries: Vec<T>,
    /// By entry. A fact has several texts, which a growing table would hash again and again.
    hashes: Vec<u64>,
    numbers: HashTable<u32>,
    hasher: DefaultHashBuilder,
}

impl<T> Default for Dictionary<T> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            hashes: Vec::new(),
            numbers: HashTable::new(),
            hasher: DefaultHashBuilder::default(),
        }
    }
}

impl<T: Clone + Eq + Hash> Dictionary<T> {
    pub fn intern(&mut self, value: &T) -> u32 {
        let hash = self.hasher.hash_one(value);
        self.find(hash, value).unwrap_or_else(|| self.push(hash, value.clone()))
    }

    pub fn intern_owned(&mut self, value: T) -> u32 {
        let hash = self.hasher.hash_one(&value);
        self.find(hash, &value).unwrap_or_else(|| self.push(hash, value))
    }

    pub fn number_of(&self, value: &T) -> Option<u32> {
        self.find(self.hasher.hash_one(value), value)
    }

    fn find(&self, hash: u64, value: &T) -> Option<u32> {
        self.numbers.find(hash, |number| self[*number] == *value).copied()
    }

    fn push(&mut self, hash: u64, value: T) -> u32 {
        let number = self.entries.len() as u32;
        self.entries.push(value);
        self.hashes.push(hash);
        self.numbers
            .insert_unique(hash, number, |known| self.hashes[*known as usize]);
        number
    }
}

impl<T> Index<u32> for Dictionary<T> {
    type Output = T;

    fn index(&self, number: u32) -> &T {
        &self.entries[number as usize]
    }
}

/// A value as bounded text: empty for nil, and the first element of a list.
pub fn text(value: &Static) -> String {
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
