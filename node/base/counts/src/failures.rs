//! The keys under which the failed spans of one trace are counted.
//!
//! A failure in another service can change a span's origin, its peer, and whether it has failed at all. A reader who may not see that
//! service must get the counts of a trace without its spans. So such a span has two keys that name the service, one for each kind of
//! reader ([`Subject::is_without_other`]).
//!
//! Limit: a key names one service. A view that shows only some of the failed services below a span may get the other kind's key.

use classifier::origins::{Attribution, Outcome, Reason, attribute_errors};
use classifier::{Call, INTERNAL, NO_PARENT, Peer, Role, Span, SpanClassification};

use crate::{Key, Subject};

/// The texts of a failed span.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Error {
    /// The number of its fingerprint.
    pub(crate) text: u32,
    pub(crate) reason: Option<Reason>,
}

/// A trace, whose spans lie from the position `first` on.
pub(crate) struct FailedTrace<'a> {
    pub(crate) first: u32,
    pub(crate) spans: &'a [Span],
    pub(crate) verdicts: &'a [SpanClassification],
    /// The default unless the span [may tell an error](SpanClassification::may_tell_error).
    pub(crate) errors: &'a [Error],
}

/// One count of a span. The subject has the span's name as it was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Occurrence {
    /// An index into the trace's spans.
    pub(crate) span: usize,
    pub(crate) key: Key<u32, u32, u32>,
    pub(crate) subject: Subject<u32>,
}

/// The failures of a trace as one kind of reader sees them.
struct Reading {
    outcomes: Vec<Outcome>,
    attributions: Vec<Attribution>,
    /// Whether each service's spans are read as if those of the others had not arrived.
    is_alone: bool,
}

impl FailedTrace<'_> {
    pub(crate) fn occurrences(&self) -> Vec<Occurrence> {
        let whole = self.reading(false);
        let alone = self.reading(true);
        let requests = self.requests();
        let failed_callees = self.failed_callees();
        let mut found = Vec::new();
        for at in (0..self.spans.len()).filter(|at| self.verdicts[*at].failure.is_some()) {
            let is_consumer = self.verdicts[at].call.is_some_and(|call| call.peer == Peer::Consumed);
            let other = match is_consumer {
                true => failed_callees[at].or(self.other_end(at)),
                false => self.other_end(at).or(failed_callees[at]),
            };
            let with_other = self.occurrence(at, &whole, other, requests[at]);
            let without_other = self.occurrence(at, &alone, other, requests[at]);
            if other.is_none() || with_other == without_other {
                found.extend(with_other);
                continue;
            }
            for (occurrence, is_without_other) in [(with_other, false), (without_other, true)] {
                found.extend(occurrence.map(|mut occurrence| {
                    occurrence.key.other = other;
                    occurrence.subject.is_without_other = is_without_other;
                    occurrence
                }));
            }
        }
        found
    }

    /// The callee or the producer of a span, unless that is its own service.
    fn other_end(&self, at: usize) -> Option<u32> {
        let other = self.verdicts[at].call?.other;
        other.filter(|other| *other != self.spans[at].service)
    }

    fn parent(&self, at: usize) -> Option<usize> {
        let parent = self.spans[at].parent;
        (parent != NO_PARENT).then(|| (parent - self.first) as usize)
    }

    fn local_parent(&self, at: usize) -> Option<usize> {
        self.parent(at)
            .filter(|parent| self.spans[*parent].service == self.spans[at].service)
    }

    fn reading(&self, is_alone: bool) -> Reading {
        let outcome = |(at, verdict): (usize, &SpanClassification)| {
            let may_tell = if is_alone && self.other_end(at).is_some() {
                verdict.has_own_failure()
            } else {
                verdict.may_tell_error()
            };
            let parent = if is_alone {
                self.local_parent(at)
            } else {
                self.parent(at)
            };
            let of_failure = Outcome {
                outer_layer: Outcome::of(verdict).outer_layer.map(|position| position - self.first),
                reason: self.errors[at].reason,
                ..Outcome::of(verdict)
            };
            Outcome {
                parent: parent.map(|parent| parent as u32),
                has_local_parent: self.local_parent(at).is_some(),
                ..if may_tell { of_failure } else { Outcome::default() }
            }
        };
        let outcomes = Vec::from_iter(self.verdicts.iter().enumerate().map(outcome));
        Reading {
            attributions: attribute_errors(&outcomes),
            outcomes,
            is_alone,
        }
    }

    /// By span: the nearest request or health check of its service at or above it.
    fn requests(&self) -> Vec<Option<usize>> {
        let mut requests = vec![None; self.spans.len()];
        for (at, verdict) in self.verdicts.iter().enumerate() {
            requests[at] = match verdict.role {
                Role::Request | Role::HealthCheck => Some(at),
                Role::Call | Role::Detail => self.local_parent(at).and_then(|parent| requests[parent]),
            };
        }
        requests
    }

    /// Whether the span's error is why its request has failed: the request shows that error, or has no origin of its own.
    fn fails(&self, at: usize, request: usize, reading: &Reading) -> bool {
        let [own, of_request] = [at, request].map(|span| reading.attributions[span]);
        let is_unexplained = of_request.described_by as usize == request && of_request.origin.is_none();
        self.verdicts[request].role == Role::Request
            && reading.outcomes[request].failure.is_some()
            && (own.described_by == of_request.described_by || is_unexplained)
    }

    /// By span: the first other service below it, in or below which something has failed.
    fn failed_callees(&self) -> Vec<Option<u32>> {
        let mut callees = vec![None; self.spans.len()];
        let mut has_failure = Vec::from_iter(self.verdicts.iter().map(|verdict| verdict.failure.is_some()));
        for at in (0..self.spans.len()).rev() {
            let Some(parent) = self.parent(at).filter(|_| has_failure[at]) else {
                continue;
            };
            has_failure[parent] = true;
            let callee = match self.local_parent(at) {
                Some(_) => callees[at],
                None => Some(self.spans[at].service),
            };
            callees[parent] = callee.or(callees[parent]);
        }
        callees
    }

    /// `None` if the span has not failed for this reader, or only passes an error on inside a request.
    fn occurrence(
        &self,
        at: usize,
        reading: &Reading,
        other: Option<u32>,
        request: Option<usize>,
    ) -> Option<Occurrence> {
        let has_failed = reading.outcomes[at].failure.is_some();
        let Attribution { origin, described_by } = reading.attributions[at];
        let verdict = &self.verdicts[at];
        let is_request = verdict.role == Role::Request;
        if !has_failed || !(origin.is_some() || is_request || verdict.call.is_some()) {
            return None;
        }
        let error = self.errors[described_by as usize];
        let other_end = self.other_end(at);
        let sees_other_end = other_end.is_none() || (!reading.is_alone && other_end == other);
        let call = verdict.call.map(|call| match call.peer {
            // A consumer is counted under the producer's name for its queue.
            Peer::Consumed => Call {
                name: match call.detail != 0 && sees_other_end {
                    true => call.detail,
                    false => call.name,
                },
                detail: 0,
                ..call
            },
            _ if call.other.is_some() && sees_other_end => Call::default(),
            Peer::Unnamed => Call::default(),
            _ => call,
        });
        let call = call.unwrap_or_default();
        let failed_request = request.filter(|request| self.fails(at, *request, reading));
        Some(Occurrence {
            span: at,
            key: Key {
                service: self.spans[at].service,
                peer: call.peer,
                name: call.name,
                detail: call.detail,
                kind: failed_request.map_or(0, |request| self.spans[request].kind.max(INTERNAL)),
                ..Key::default()
            },
            subject: Subject {
                text: error.text,
                span_name: match is_request && error.reason.is_some() {
                    true => 0,
                    false => self.spans[at].name.text,
                },
                operation: request.map_or(0, |request| self.verdicts[request].operation.text),
                origin,
                is_request,
                ..Subject::default()
            },
        })
    }
}
