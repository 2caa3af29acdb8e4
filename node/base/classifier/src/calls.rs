//! Finds the calls and their peers.
//!
//! | an outgoing span inside another | counts |
//! |---|---|
//! | of the same sort, such as a driver's in an ORM's, or a sidecar's in an SDK's | the inner one: each is a round trip |
//! | its transport, such as HTTP in a database call or in a producer that names its broker or queue | the outer one |
//! | another statement of the same library, one that a rule makes a call, or any other | both |

use crate::attributes::Mark;
use crate::rule::RuleRole;
use crate::shape::Shape;
use crate::span::Span;
use crate::trees::{Layers, Links, Trees};
use crate::twins::Siblings;
use crate::verdict::{Basis, Call, Failure, Peer, Role};

enum Nested {
    Layer,
    Transport,
    Separate,
}

fn is_declared_call(span: &Span) -> bool {
    span.ruled.role == Some(RuleRole::Call)
}

impl Trees<'_> {
    pub(crate) fn find_calls(&mut self) {
        let count = self.spans.len();
        // The call that each span is, or is a part of.
        let mut calls = Links::new(count);
        let mut siblings = Siblings::new(count);
        let mut layers = Vec::new();
        let mut prepares = false;
        for (at, span) in self.spans.iter().enumerate() {
            prepares |= span.ruled.role == Some(RuleRole::Preparation);
            let outer = self.local_parents.get(at).and_then(|parent| calls.get(parent));
            let outer = outer.filter(|outer| self.starts_within(at, *outer));
            // While a database is down, its clients record no statement.
            let is_failed_connection = self.shapes[at] == Shape::Connection && outer.is_none() && self.has_failed(at);
            if is_failed_connection {
                self.shapes[at] = Shape::of_client(span);
            }
            // Not in `Shape::of`, so that no request depends on an attribute that names a peer.
            if self.shapes[at] == Shape::Client && span.facts.host.text == 0 && span.facts.has(Mark::Database) {
                self.shapes[at] = Shape::Database;
            }
            let shape = self.shapes[at];
            if !shape.is_outgoing() {
                calls.set(at, outer.filter(|_| shape != Shape::Server && !shape.is_consuming()));
                continue;
            }
            let pair = match outer.map_or(Nested::Separate, |outer| self.nested(outer, at)) {
                Nested::Transport => {
                    calls.set(at, outer);
                    self.verdicts[at].basis = Some(Basis::Transport);
                    continue;
                }
                Nested::Layer => outer.map(|outer| Layers { outer, inner: at }),
                Nested::Separate if is_declared_call(span) => None,
                Nested::Separate => self.call_twin(at, &mut siblings),
            };
            layers.extend(pair);
            calls.set(at, Some(at));
            let verdict = &mut self.verdicts[at];
            verdict.role = Role::Call;
            verdict.call = Some(call_of(span, shape));
            verdict.basis = match is_failed_connection {
                true => Some(Basis::FailedConnection),
                false => (!is_declared_call(span)).then_some(Basis::OutgoingSpan),
            };
        }
        layers.sort_by_key(|layers| layers.inner);
        for &pair in &layers {
            self.note_duplicate(pair);
            if self.shapes[pair.inner] == Shape::Database {
                self.verdicts[pair.inner].statement_at = Some(pair.outer as u32);
            }
        }
        self.unwrap(&layers);
        if prepares {
            self.find_preparations();
        }
        self.connect_services(&calls);
    }

    fn nested(&self, outer: usize, inner: usize) -> Nested {
        let [outer_span, span] = [outer, inner].map(|at| &self.spans[at]);
        let [around, facts] = [&outer_span.facts, &span.facts];
        let is_other_host = around.host.is_domain && facts.host.is_domain && around.host.text != facts.host.text;
        let has_statements = around.statement != 0 && facts.statement != 0;
        let is_other_statement =
            has_statements && around.statement != facts.statement && outer_span.library == span.library;
        let has_broker = around.queue.text != 0 || around.has(Mark::Broker);
        match (self.shapes[outer], self.shapes[inner]) {
            _ if is_declared_call(span) => Nested::Separate,
            // An interceptor fetches a token, for example.
            (Shape::Remote, Shape::Remote) if is_other_host && !facts.has(Mark::Proxy) => Nested::Separate,
            // An ORM loads the relations of the rows that it has found.
            (Shape::Database, Shape::Database) if is_other_statement => Nested::Separate,
            (outer, inner) if outer == inner || outer == Shape::Client => match is_declared_call(outer_span) {
                true => Nested::Transport,
                false => Nested::Layer,
            },
            // A message bus runs a handler in its own process.
            (Shape::Producer, _) if !has_broker => Nested::Separate,
            (_, Shape::Remote | Shape::Client) => Nested::Transport,
            _ => Nested::Separate,
        }
    }

    /// Gives each execution the statement that was prepared last among its siblings.
    fn find_preparations(&mut self) {
        let mut prepared = Links::new(self.spans.len());
        for (at, span) in self.spans.iter().enumerate() {
            let Some(parent) = self.local_parents.get(at) else {
                continue;
            };
            match span.ruled.role {
                Some(RuleRole::Preparation) => prepared.set(parent, Some(at)),
                Some(RuleRole::Execution) if let Some(preparation) = prepared.get(parent) => {
                    self.verdicts[at].statement_at = Some(preparation as u32);
                }
                _ => {}
            }
        }
    }

    /// Joins each request to the call or the message that has caused it.
    fn connect_services(&mut self, calls: &Links) {
        // The parent of each span's outermost wrapper.
        let mut senders = Links::new(self.spans.len());
        for (at, span) in self.spans.iter().enumerate() {
            let local_parent = self.local_parents.get(at);
            let wrapper =
                local_parent.filter(|parent| self.verdicts[*parent].is_wrapper && !self.shapes[*parent].is_outgoing());
            let sender = wrapper.map_or_else(|| self.parent(at), |wrapper| senders.get(wrapper));
            senders.set(at, sender);
            let verdict = self.verdicts[at];
            let is_first_of_service = local_parent.is_none() && (!verdict.is_wrapper || self.shapes[at].is_outgoing());
            if let Some(sender) = sender.filter(|_| verdict.is_served() || is_first_of_service) {
                let call = calls.get(sender).map(|call| self.deputies.get(call).unwrap_or(call));
                let is_recorded = self.consumes(at, call) || call.is_some_and(|call| self.answers(at, call));
                let is_work = !matches!(verdict.basis, Some(Basis::Instant | Basis::OpenConnection))
                    && !matches!(span.ruled.role, Some(RuleRole::Detail | RuleRole::Socket));
                self.verdicts[at].stands_for_call = !is_recorded && is_work && self.service(sender) != self.service(at);
            }
        }
    }

    /// Whether the span reads a known queue. Its two sides may name it differently, as an exchange or topic and a subscription.
    fn consumes(&mut self, at: usize, sending: Option<usize>) -> bool {
        let Some(mut call) = self.verdicts[at].call.filter(|call| call.peer == Peer::Consumed) else {
            return false;
        };
        if let Some(sending) = sending
            && let Some(Call {
                peer: Peer::Produced,
                name: name @ 1..,
                ..
            }) = self.verdicts[sending].call
            && name != call.name
        {
            call.detail = name;
            call.other = Some(self.service(sending));
            self.verdicts[at].call = Some(call);
        }
        call.name != 0 || call.detail != 0
    }

    /// Whether the span's service is the callee of `calling`.
    fn answers(&mut self, at: usize, calling: usize) -> bool {
        let service = self.service(at);
        let has_failed = self.verdicts[at].has_own_failure();
        let verdict = &mut self.verdicts[calling];
        let Some(call) = verdict.call.as_mut().filter(|_| self.shapes[calling].may_have_callee()) else {
            return false;
        };
        if *call.other.get_or_insert(service) != service {
            return false;
        }
        // If a proxy has retried, the last attempt decides.
        verdict.failure.take_if(|failure| *failure == Failure::Callee);
        if has_failed {
            self.fail(calling, Failure::Callee);
        }
        true
    }
}

fn call_of(span: &Span, shape: Shape) -> Call {
    let facts = &span.facts;
    let call = |peer, name, detail| Call {
        peer,
        name,
        detail,
        other: None,
    };
    match shape {
        Shape::Producer => call(Peer::Produced, facts.queue.text, 0),
        Shape::Database => call(Peer::Database, facts.host.text, facts.database.text),
        Shape::Remote => call(Peer::Host, facts.host.text, facts.port()),
        _ => call(Peer::Unnamed, span.name.text, 0),
    }
}
