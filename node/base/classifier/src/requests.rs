//! Finds the requests and health checks. A *handler* is a server span, a consumer span, or a job at the top of a segment.
//!
//! | a handler inside another | counts |
//! |---|---|
//! | anything in a server span | the outer one, which has the time that the client has waited |
//! | a poll in a consumer or a job | the outer one; the poll is a call |
//! | a consumer in a poll or a batch; a server or consumer in a job | the inner one, of which there may be many |
//! | one that a rule makes a request, or a job that starts long after the other has ended | both |

use crate::attributes::{Mark, Messaging};
use crate::shape::Shape;
use crate::span::{Route, SERVER};
use crate::trees::{Layers, Links, Trees};
use crate::verdict::{Basis, Call, Entry, Failure, Peer, Role};

/// An internal span that starts so long after its request has ended was queued. A task that only follows the response starts at once.
const QUEUED_NANOS_MIN: u64 = 1_000_000_000;

/// A span's ancestry within its segment.
#[derive(Clone, Copy)]
struct Origin {
    top: u32,
    /// The span is a request, or lies below one.
    is_in_request: bool,
}

/// The nested handlers of some traces.
#[derive(Default)]
struct Nesting {
    /// The inner span counts.
    wrapped: Vec<Layers>,
    /// The outer span counts.
    parts: Vec<Layers>,
}

impl Trees<'_> {
    pub(crate) fn find_requests(&mut self) {
        self.nest_server_twins();
        self.resolve_polls();
        let Nesting { wrapped, parts } = self.find_handlers();
        self.unwrap(&wrapped);
        self.merge_parts(&parts);
        self.find_entries();
    }

    /// A poll with a consumer in it is a batch, and one without any sign of a message is a step.
    fn resolve_polls(&mut self) {
        if !self.shapes.contains(&Shape::Poll) {
            return;
        }
        let mut has_work = vec![false; self.spans.len()];
        for (at, span) in self.spans.iter().enumerate().rev() {
            let parent = self.local_parents.get(at);
            let has_sender = parent.map_or(!span.is_root, |parent| self.shapes[parent] == Shape::Producer);
            let has_message = has_sender || has_work[at] || span.has_links || span.facts.has(Mark::Message);
            if self.shapes[at] == Shape::Poll && !has_message {
                self.shapes[at] = Shape::Connection;
                self.verdicts[at].basis = Some(Basis::EmptyPoll);
            }
            if let Some(poll) = parent.filter(|parent| self.shapes[*parent] == Shape::Poll) {
                match self.shapes[at] {
                    Shape::Consumer => self.shapes[poll] = Shape::Consumer,
                    Shape::Internal | Shape::Database | Shape::Producer => has_work[poll] = true,
                    _ => {}
                }
            }
        }
    }

    fn find_handlers(&mut self) -> Nesting {
        let mut nesting = Nesting::default();
        // The nearest handler at or above each span, with no call between them.
        let mut handlers = Links::new(self.spans.len());
        for (at, span) in self.spans.iter().enumerate() {
            let parent = self.local_parents.get(at);
            let outer = parent.and_then(|parent| handlers.get(parent));
            let shape = self.shapes[at];
            let is_job = shape == Shape::Internal && parent.is_none_or(|parent| self.was_queued(at, parent, outer));
            if is_job || shape == Shape::Server || shape.is_consuming() {
                self.add_handler(at, outer, &mut nesting);
                handlers.set(at, Some(at));
            } else if let Some(outer) = outer {
                let is_sidecar_hop = span.facts.has(Mark::Proxy) && self.spans[outer].facts.has(Mark::Proxy);
                if !shape.is_outgoing() || is_sidecar_hop {
                    handlers.set(at, Some(outer));
                }
                let is_graphql = span.facts.has(Mark::GraphQlOperation) || span.facts.has(Mark::RootResolver);
                if is_graphql && self.starts_within(at, outer) {
                    nesting.parts.push(Layers { outer, inner: at });
                }
            }
        }
        nesting
    }

    #[inline]
    fn was_queued(&self, at: usize, parent: usize, handler: Option<usize>) -> bool {
        let span = &self.spans[at];
        let is_long_after = |earlier: usize| {
            span.start_unix_nanos
                .saturating_sub(self.spans[earlier].end_unix_nanos())
                >= QUEUED_NANOS_MIN
        };
        // An instrumentation's own steps may have an old context, but they are no `Shape::Internal`.
        is_long_after(parent) && handler.is_none_or(is_long_after) && span.duration_nanos > 0
    }

    fn add_handler(&mut self, at: usize, outer: Option<usize>, nesting: &mut Nesting) {
        let span = &self.spans[at];
        let shape = self.shapes[at];
        let parent = self.local_parents.get(at);
        let follows_parent = parent.is_some_and(|parent| !self.starts_within(at, parent));
        let verdict = &mut self.verdicts[at];
        verdict.role = Role::Request;
        verdict.is_detached = shape.is_consuming() || (follows_parent && span.kind != SERVER);
        verdict.basis = match shape {
            _ if span.is_declared_request() => None,
            Shape::Server => Some(Basis::ServerSpan),
            Shape::Internal if parent.is_some() => Some(Basis::QueuedJob),
            Shape::Internal => Some(Basis::Job),
            _ => Some(Basis::ConsumerSpan),
        };
        if shape.is_consuming() {
            let name = self.spans[at].facts.queue.text;
            self.verdicts[at].call = Some(Call {
                peer: Peer::Consumed,
                name,
                ..Call::default()
            });
        }
        // A rule that matches both layers of a request does not make two.
        let is_layer_by_rule = |outer: &usize| {
            let other = &self.spans[*outer];
            span.kind == SERVER && other.kind == SERVER && other.ruled.ruling == span.ruled.ruling
        };
        if let Some(outer) = outer.filter(|outer| !span.is_declared_request() || is_layer_by_rule(outer)) {
            self.nest(Layers { outer, inner: at }, nesting);
        }
    }

    fn nest(&mut self, layers: Layers, nesting: &mut Nesting) {
        let Layers { outer, inner } = layers;
        let shape = self.shapes[inner];
        let outer_span = &self.spans[outer];
        let outer_shape = if outer_span.is_declared_request() {
            Shape::Server
        } else {
            self.shapes[outer]
        };
        let is_within = self.starts_within(inner, outer);
        let processes = outer_span.facts.messaging == Messaging::Process;
        match (outer_shape, shape) {
            (Shape::Server, Shape::Server) if is_within => {
                self.verdicts[inner].role = Role::Detail;
                self.verdicts[inner].basis = Some(Basis::InnerLayer);
                self.note_duplicate(layers);
                nesting.parts.push(layers);
                // The parent may be the hop from a sidecar to its application.
                if let Some(hop) = self
                    .local_parents
                    .get(inner)
                    .filter(|parent| self.shapes[*parent].is_outgoing())
                {
                    self.shapes[hop] = Shape::Step;
                }
            }
            (Shape::Server, Shape::Consumer) | (_, Shape::Poll) if is_within => {
                let verdict = &mut self.verdicts[inner];
                verdict.role = Role::Call;
                verdict.basis = Some(Basis::MessageInRequest);
                verdict.is_detached = false;
                // A response's code tells whether the failure of a message was handled.
                if shape == Shape::Consumer && outer_span.facts.code().is_none() {
                    nesting.parts.push(layers);
                }
            }
            (Shape::Consumer | Shape::Poll, Shape::Consumer) if is_within || !processes => {
                self.verdicts[inner].role = self.verdicts[outer].role;
                self.verdicts[inner].is_detached = self.verdicts[outer].role != Role::Call;
                self.verdicts[inner].is_duplicate = processes && outer_span.library != self.spans[inner].library;
                nesting.wrapped.push(layers);
            }
            (Shape::Internal, Shape::Server | Shape::Consumer) => nesting.wrapped.push(layers),
            _ => {}
        }
    }

    /// Gives the outer spans the failures and the names of their parts.
    fn merge_parts(&mut self, parts: &[Layers]) {
        let mut has_later_attempt = vec![false; self.spans.len()];
        for &Layers { outer, inner } in parts.iter().rev() {
            let is_server = self.shapes[inner] == Shape::Server;
            let was_retried = is_server && std::mem::replace(&mut has_later_attempt[outer], true);
            if self.has_failed(self.deputies.get(inner).unwrap_or(inner)) && !was_retried {
                self.fail(outer, Failure::InnerLayer);
            }
            let operation = self.verdicts[inner].operation;
            let [outer_span, inner_span] = [outer, inner].map(|at| &self.spans[at]);
            let names_endpoint = is_server || inner_span.facts.has(Mark::GraphQlOperation);
            let lacks_name = outer_span.name.route == Route::Generic || outer_span.facts.has(Mark::Proxy);
            let is_better = (lacks_name && operation.route != Route::Generic) || inner_span.ruled.has_operation;
            if names_endpoint && is_better && !outer_span.ruled.has_operation {
                self.verdicts[outer].operation = operation;
            }
            if is_server && inner_span.is_health_check == Some(true) {
                self.verdicts[outer].operation.is_health_check = Some(true);
            }
        }
    }

    fn mark_health_check(&mut self, at: usize) {
        let span = &self.spans[at];
        let verdict = &mut self.verdicts[at];
        let decided = span.is_health_check.or(verdict.operation.is_health_check);
        if decided.unwrap_or(verdict.operation.route == Route::HealthCheck || span.facts.has(Mark::Probe)) {
            verdict.role = Role::HealthCheck;
            verdict.basis = decided.is_none().then_some(Basis::HealthCheck);
        }
    }

    /// Sets each span's caller, tells health checks from requests, and marks the requests that begin their traces.
    fn find_entries(&mut self) {
        let mut origins: Vec<Origin> = Vec::with_capacity(self.spans.len());
        for (at, span) in self.spans.iter().enumerate() {
            let above = match self.local_parents.get(at) {
                Some(parent) => origins[parent],
                None => Origin {
                    top: at as u32,
                    is_in_request: false,
                },
            };
            let is_handler = self.verdicts[at].role == Role::Request;
            origins.push(Origin {
                is_in_request: above.is_in_request || is_handler,
                ..above
            });
            let remote_parent = self.parent(above.top as usize);
            self.verdicts[at].caller = match above.is_in_request {
                true => Some(self.service(at)),
                false => remote_parent.map(|parent| self.service(parent)),
            };
            if !is_handler {
                continue;
            }
            self.mark_health_check(at);
            if self.verdicts[at].role == Role::Request && !above.is_in_request {
                // A browser or a load generator begins a trace with a call.
                let begins_trace = |origin: Origin| !origin.is_in_request && self.spans[origin.top as usize].is_root;
                let is_root = begins_trace(remote_parent.map_or(above, |parent| origins[parent]));
                self.verdicts[at].entry = if is_root {
                    Some(Entry::Root)
                } else {
                    remote_parent.is_none().then_some(Entry::Orphan)
                };
            }
            // Children end first, so such a span is mostly a step of a request that is still on its way.
            if self.shapes[at] == Shape::Internal && self.parent(at).is_none() && !span.is_root {
                self.verdicts[at].role = Role::Detail;
                self.verdicts[at].basis = None;
            }
        }
    }
}
