//! Finds the requests and health checks. A *handler* is a server span, a consumer span, or a job at the top of a segment.
//!
//! | a handler inside another | counts |
//! |---|---|
//! | anything in a server span | the outer one, which has the time that the client has waited |
//! | a poll in a consumer or a job | the outer one; the poll is a call |
//! | a consumer in a poll or a batch; a server or consumer in a job | the inner one, of which there may be many |

use crate::attributes::{Mark, Messaging};
use crate::shape::Shape;
use crate::span::Route;
use crate::trees::{Layers, Links, Trees};
use crate::verdict::{Call, Entry, Failure, Peer, Role};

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
            let is_job = shape == Shape::Internal && parent.is_none();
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

    fn add_handler(&mut self, at: usize, outer: Option<usize>, nesting: &mut Nesting) {
        let shape = self.shapes[at];
        self.verdicts[at].role = Role::Request;
        if shape.is_consuming() {
            let name = self.spans[at].facts.queue.text;
            self.verdicts[at].call = Some(Call {
                peer: Peer::Consumed,
                name,
                ..Call::default()
            });
        }
        let Some(outer) = outer else { return };
        let layers = Layers { outer, inner: at };
        let is_within = self.starts_within(at, outer);
        match (self.shapes[outer], shape) {
            (Shape::Server, Shape::Server) if is_within => {
                self.verdicts[at].role = Role::Detail;
                nesting.parts.push(layers);
                // The parent may be the hop from a sidecar to its application.
                if let Some(hop) = self.parent(at).filter(|parent| self.shapes[*parent].is_outgoing()) {
                    self.shapes[hop] = Shape::Step;
                }
            }
            (Shape::Server, _) | (_, Shape::Poll) if is_within => {
                self.verdicts[at].role = Role::Call;
                // A response's code tells whether the failure of a message was handled.
                if shape == Shape::Consumer && self.spans[outer].facts.code().is_none() {
                    nesting.parts.push(layers);
                }
            }
            (Shape::Consumer | Shape::Poll, Shape::Consumer)
                if is_within || self.spans[outer].facts.messaging != Messaging::Process =>
            {
                self.verdicts[at].role = self.verdicts[outer].role;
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
            let names_endpoint = is_server || self.spans[inner].facts.has(Mark::GraphQlOperation);
            let lacks_name = self.spans[outer].name.route == Route::Generic || self.spans[outer].facts.has(Mark::Proxy);
            if names_endpoint && lacks_name && operation.route != Route::Generic {
                self.verdicts[outer].operation = operation;
            }
        }
    }

    fn is_health_check(&self, at: usize) -> bool {
        let operation = self.verdicts[at].operation;
        let looks_like_probe = operation.route == Route::HealthCheck || self.spans[at].facts.has(Mark::Probe);
        operation.is_health_check.unwrap_or(looks_like_probe)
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
                true => Some(span.service),
                false => remote_parent.map(|parent| self.spans[parent].service),
            };
            if !is_handler {
                continue;
            }
            if self.is_health_check(at) {
                self.verdicts[at].role = Role::HealthCheck;
            } else if !above.is_in_request {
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
            if self.shapes[at] == Shape::Internal && remote_parent.is_none() && !span.is_root {
                self.verdicts[at].role = Role::Detail;
            }
        }
    }
}
