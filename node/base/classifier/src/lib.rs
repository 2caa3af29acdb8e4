//! Decides what each span of a trace means: its role, whether it failed, and its peer. Pure.
//!
//! ```text
//! spans as trees ─► matching rules ─► facts of attributes ─► shapes, own failures ─► requests ─► calls ─► verdicts ─► errors' origins
//! ```
//! Instrumentation often records one request or call in several spans, its *layers*. One layer counts, and takes the failure and
//! the names of the others. The general rules follow OpenTelemetry's semantic conventions, and decide by evidence: scopes,
//! statements, overlap in time and the mesh's identity. A [`Rule`] makes an exception: a tenant's, or one of `libraries`.
//!
//! Invariants:
//! - Verdicts depend only on the trace and the [`Rules`], not on the order in which spans or attributes were given.
//! - Roles depend only on the spans of the span's own service. Other services contribute the caller and the callee, so a view
//!   can remove them from stored counts. There are two exceptions. An internal span at the top of a *segment*, the connected
//!   spans of a service, is a request only once its parent is known to be in another service. And the spans of a sidecar belong
//!   to the segment of their application (`sidecars`).
//! - The time is linear in the number of spans.
//!
//! A change to any verdict raises `rules::VERSION`, and one to the groups of errors `fingerprint::GroupingVersion`. docs/query/classification.md has the rules for users.

mod attributes;
mod calls;
mod expected_groups;
mod failure;
mod health;
mod libraries;
pub mod origins;
mod reading;
mod requests;
mod routes;
mod rule;
mod rule_table;
mod rules;
mod ruling;
mod shape;
mod sidecars;
mod span;
mod span_texts;
#[cfg(test)]
mod tests;
mod texts;
mod trees;
mod twins;
mod verdict;
mod witnesses;

use std::sync::Arc;

use model::ValueRef;

pub use attributes::{Attribute, Extent, Facts, Source, value_at};
pub use reading::Pass;
pub use rule::{Conditions, Effects, PeerType, Rule, RuleRole, RuleText};
pub use rules::{Overrides, Rules, RulesId, TenantRules};
pub use ruling::RulingFacts;
pub use span::{CLIENT, CONSUMER, ERROR, INTERNAL, Library, NO_PARENT, Name, PRODUCER, SERVER, Span};
pub use span_texts::{SpanTexts, TextPass};
pub use verdict::{Basis, Call, Entry, Failure, Peer, Role, SpanClassification, Witness, peer_label};

use rule_table::RuleSet;
use ruling::{Rulings, set_at};
use span::Route;
use texts::{Numbered, Texts};
use trees::Trees;

/// Classifies the traces of one tenant. Texts become numbers once for each dictionary entry, so a span costs no hashing.
#[derive(Debug)]
pub struct Classifier {
    rules: Arc<Rules>,
    texts: Texts,
    services: Numbered<Vec<Option<u32>>>,
    rulings: Rulings,
}

impl Classifier {
    pub fn new(rules: Arc<Rules>) -> Self {
        let mut classifier = Self {
            rules,
            texts: Texts::new(),
            services: Numbered::new(),
            rulings: Rulings::new(),
        };
        // A span without a name, a scope or a service has their number 0.
        classifier.name(b"");
        classifier.library(b"");
        classifier.service(&[]);
        classifier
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

    /// The number of distinct texts and rulings, by which a caller bounds the memory.
    pub fn text_count(&self) -> usize {
        self.texts.len() + self.rulings.all.len()
    }

    /// The number of the service that these resource attributes identify. The first is its name, and the next two are its namespace.
    pub fn service(&mut self, values: &[Option<ValueRef<'_>>]) -> u32 {
        let texts = values
            .iter()
            .map(|value| value.map(|value| self.number(value)))
            .collect();
        let service = self.services.number(texts);
        if service as usize == self.rulings.by_service.len() {
            let rules = self
                .rules
                .table()
                .services
                .accepting(self.service_name(service).as_bytes(), RuleSet::MAX);
            self.rulings.by_service.push(rules);
        }
        service
    }

    /// By service: the texts of the values that [`Classifier::service`] got.
    pub fn services(&self) -> &[Vec<Option<u32>>] {
        &self.services.values
    }

    pub fn service_name(&self, service: u32) -> &str {
        self.text(self.service_text(service))
    }

    fn service_text(&self, service: u32) -> u32 {
        let values = self.services().get(service as usize);
        values.and_then(|values| *values.first()?).unwrap_or(0)
    }

    pub fn name(&mut self, name: &[u8]) -> Name {
        let number = self.texts.number(name);
        let text = self.texts.get(number);
        let name = Name::new(number, text, &self.rules);
        let names = &self.rules.table().names;
        let among = match name.route {
            Route::Absent => RuleSet::MAX,
            _ => !self.rules.table().built_in,
        };
        set_at(
            &mut self.rulings.by_name,
            number,
            names.accepting(text.as_bytes(), among),
        );
        name
    }

    /// `scope` is the name of an instrumentation scope.
    pub fn library(&mut self, scope: &[u8]) -> Library {
        let text = self.texts.number(scope);
        let rules = self
            .rules
            .table()
            .scopes
            .accepting(self.texts.get(text).as_bytes(), RuleSet::MAX);
        set_at(&mut self.rulings.by_scope, text, rules);
        Library { text }
    }

    /// A verdict for each span of some traces, after [`Classifier::read`]. Parents precede their children, and siblings ascend by
    /// start and id.
    pub fn classify(&self, spans: &[Span]) -> Vec<SpanClassification> {
        let mut trees = Trees::new(spans, self);
        trees.find_requests();
        trees.excuse_expected_errors();
        trees.find_calls();
        trees.find_witnesses();
        trees.verdicts
    }
}
