//! Finds the calls and their peers.
//!
//! | an outgoing span inside another | counts |
//! |---|---|
//! | of the same sort, such as a driver's in an ORM's, or a sidecar's in an SDK's | the inner one: each is a round trip |
//! | its transport, such as HTTP in a database call or a producer | the outer one |
//! | any other | both |

use crate::attributes::Mark;
use crate::shape::Shape;
use crate::span::Span;
use crate::trees::{Layers, Links, Trees};
use crate::verdict::{Call, Failure, Peer, Role};

/// The earlier siblings among which a call's other layer is sought. Concurrent calls lie between the two.
const SIBLINGS_MAX: usize = 8;

enum Nested {
    Layer,
    Transport,
    Separate,
}

/// For each span, a linked list of the calls among its children, the latest first.
struct Siblings {
    last_child: Links,
    previous: Links,
    is_paired: Vec<bool>,
}

impl Trees<'_> {
    pub(crate) fn find_calls(&mut self) {
        let count = self.spans.len();
        // The call that each span is, or is a part of.
        let mut calls = Links::new(count);
        let mut siblings = Siblings {
            last_child: Links::new(count),
            previous: Links::new(count),
            is_paired: vec![false; count],
        };
        let mut layers = Vec::new();
        for (at, span) in self.spans.iter().enumerate() {
            let outer = self.local_parents.get(at).and_then(|parent| calls.get(parent));
            let outer = outer.filter(|outer| self.starts_within(at, *outer));
            // While a database is down, its clients record no statement.
            if self.shapes[at] == Shape::Connection && outer.is_none() && self.has_failed(at) {
                self.shapes[at] = Shape::of_client(span);
            }
            let shape = self.shapes[at];
            if !shape.is_outgoing() {
                calls.set(at, outer.filter(|_| shape != Shape::Server && !shape.is_consuming()));
                continue;
            }
            let other_layer = match outer.map_or(Nested::Separate, |outer| self.nested(outer, at)) {
                Nested::Transport => {
                    calls.set(at, outer);
                    continue;
                }
                Nested::Layer => outer,
                Nested::Separate => self.twin(at, &mut siblings),
            };
            layers.extend(other_layer.map(|outer| Layers { outer, inner: at }));
            calls.set(at, Some(at));
            self.verdicts[at].role = Role::Call;
            self.verdicts[at].call = Some(call_of(span, shape));
        }
        self.unwrap(&layers);
        self.connect_services(&calls);
    }

    fn nested(&self, outer: usize, inner: usize) -> Nested {
        let outer_host = self.spans[outer].facts.host;
        let facts = &self.spans[inner].facts;
        let is_other_host = outer_host.is_domain && facts.host.is_domain && outer_host.text != facts.host.text;
        match (self.shapes[outer], self.shapes[inner]) {
            // An interceptor fetches a token, for example.
            (Shape::Remote, Shape::Remote) if is_other_host && !facts.has(Mark::Proxy) => Nested::Separate,
            (outer, inner) if outer == inner || outer == Shape::Client => Nested::Layer,
            (_, Shape::Remote | Shape::Client) => Nested::Transport,
            _ => Nested::Separate,
        }
    }

    /// The sibling in which another library has recorded the same call. An ORM that does not make its span the current one
    /// leaves the driver's beside it.
    fn twin(&self, at: usize, siblings: &mut Siblings) -> Option<usize> {
        let parent = self.local_parents.get(at)?;
        let span = &self.spans[at];
        let latest = siblings.last_child.get(parent);
        let is_twin = |earlier: &usize| {
            let other = &self.spans[*earlier];
            let encloses =
                span.end_unix_nanos() <= other.end_unix_nanos() || span.start_unix_nanos == other.start_unix_nanos;
            let has_same_peer = || match (self.shapes[*earlier], self.shapes[at]) {
                (Shape::Database, Shape::Database) => other.facts.database.text == span.facts.database.text,
                _ => false,
            };
            other.library != span.library && encloses && !siblings.is_paired[*earlier] && has_same_peer()
        };
        let twin = std::iter::successors(latest, |later| siblings.previous.get(*later))
            .take(SIBLINGS_MAX)
            .find(is_twin);
        match twin {
            Some(twin) => siblings.is_paired[twin] = true,
            None if self.shapes[at] == Shape::Database => {
                siblings.previous.set(at, latest);
                siblings.last_child.set(parent, Some(at));
            }
            None => {}
        }
        twin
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
                self.verdicts[at].stands_for_call = !is_recorded && self.spans[sender].service != span.service;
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
            call.other = Some(self.spans[sending].service);
            self.verdicts[at].call = Some(call);
        }
        call.name != 0 || call.detail != 0
    }

    /// Whether the span's service is the callee of `calling`.
    fn answers(&mut self, at: usize, calling: usize) -> bool {
        let service = self.spans[at].service;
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
