//! Decides what each span of a trace means: its role, whether it failed, and its peer. Pure.
//!
//! ```text
//! spans as trees, with their attributes ─► shapes ─► own failures ─► requests ─► calls ─► a verdict for each span
//! ```
//! Instrumentation often records one request or call in several spans, its *layers*. One layer counts, and takes the failure and
//! the names of the others. The general rules follow OpenTelemetry's semantic conventions, and `libraries` has the exceptions.
//!
//! Invariants:
//! - Verdicts depend only on the trace and the [`Rules`], not on the order in which spans or attributes were given.
//! - Roles depend only on the span's *segment*: the connected spans of its service. Other services contribute the caller and
//!   the callee, so a view can remove them from stored counts, and a flush between two services changes no role. The exception
//!   is an internal span at the top of a segment, which is a request only once its parent is known to be in another service.
//! - The time is linear in the number of spans.
//!
//! A change to any verdict raises `rules::VERSION`. docs/query/classification.md has the rules for users.

mod attributes;
mod calls;
mod failure;
mod health;
mod libraries;
mod requests;
mod rules;
mod shape;
mod span;
#[cfg(test)]
mod tests;
mod texts;
mod trees;
mod verdict;

use std::sync::Arc;

use model::ValueRef;

pub use attributes::{Attribute, Extent, Facts, Source};
pub use rules::{Overrides, Rules, RulesId, TenantRules};
pub use span::{CLIENT, CONSUMER, ERROR, INTERNAL, Library, NO_PARENT, Name, PRODUCER, SERVER, Span};
pub use verdict::{Call, Entry, Failure, Peer, Role, Verdict, peer_label};

use texts::{Numbered, Texts};
use trees::Trees;

/// Classifies the traces of one tenant. Texts become numbers once for each dictionary entry, so a span costs no hashing.
#[derive(Debug)]
pub struct Classifier {
    rules: Arc<Rules>,
    texts: Texts,
    services: Numbered<Vec<Option<u32>>>,
}

impl Classifier {
    pub fn new(rules: Arc<Rules>) -> Self {
        Self {
            rules,
            texts: Texts::new(),
            services: Numbered::new(),
        }
    }

    pub fn rules(&self) -> &Arc<Rules> {
        &self.rules
    }

    /// The number of a value's text; 0 if it is empty, too long, or neither a string nor an integer.
    pub fn number(&mut self, value: ValueRef<'_>) -> u32 {
        match value {
            ValueRef::String(text) => self.texts.number(text),
            ValueRef::Int(number) => self.texts.number(number.to_string().as_bytes()),
            _ => 0,
        }
    }

    pub fn text(&self, number: u32) -> &Arc<str> {
        self.texts.get(number)
    }

    /// The number of distinct texts, by which a caller bounds the memory.
    pub fn text_count(&self) -> usize {
        self.texts.len()
    }

    /// The number of the service that these resource attributes identify. The first is its name.
    pub fn service(&mut self, values: &[Option<ValueRef<'_>>]) -> u32 {
        let texts = values
            .iter()
            .map(|value| value.map(|value| self.number(value)))
            .collect();
        self.services.number(texts)
    }

    /// By service: the texts of the values that [`Classifier::service`] got.
    pub fn services(&self) -> &[Vec<Option<u32>>] {
        &self.services.values
    }

    pub fn service_name(&self, service: u32) -> &str {
        let name = self.services()[service as usize].first().copied().flatten();
        self.text(name.unwrap_or(0))
    }

    pub fn name(&mut self, name: &[u8]) -> Name {
        let number = self.texts.number(name);
        Name::new(number, self.texts.get(number), &self.rules)
    }

    /// `scope` is the name of an instrumentation scope.
    pub fn library(&mut self, scope: &[u8]) -> Library {
        let number = self.texts.number(scope);
        Library::new(number, self.texts.get(number))
    }

    /// A verdict for each span of some traces. Parents precede their children, and siblings ascend by start and id.
    pub fn classify(&self, spans: &[Span]) -> Vec<Verdict> {
        let mut trees = Trees::new(spans, &self.rules);
        trees.find_requests();
        trees.find_calls();
        trees.verdicts
    }
}
