//! Finds the spans that only know of another's failure ([`Witness`]).

use std::ops::Range;

use crate::rule::RuleRole;
use crate::shape::Shape;
use crate::trees::{Links, Trees};
use crate::verdict::{Failure, Role, Witness};

impl Trees<'_> {
    pub(crate) fn find_witnesses(&mut self) {
        let mut first = 0;
        for trace in self.spans.chunk_by(|one, next| one.trace == next.trace) {
            let positions = first..first + trace.len();
            first = positions.end;
            if positions.clone().any(|at| self.has_failed(at)) {
                self.find_last_steps(positions.clone());
                self.find_connections(positions);
            }
        }
    }

    /// The parent as an index into a trace that begins at `first`.
    fn parent_within(&self, first: usize, at: usize) -> Option<usize> {
        self.local_parents.get(at)?.checked_sub(first)
    }

    /// An exception that an earlier step has recorded was handled, or the request would not have gone on.
    fn find_last_steps(&mut self, trace: Range<usize>) {
        let first = trace.start;
        let mut last_steps = Links::new(trace.len());
        for at in trace.clone() {
            let verdict = &self.verdicts[at];
            let is_step = matches!(self.shapes[at], Shape::Internal | Shape::Step | Shape::Server)
                && verdict.role == Role::Detail
                && self.spans[at].ruled.role != Some(RuleRole::Socket);
            let repeats_response =
                self.shapes[at] != Shape::Server && matches!(verdict.failure, Some(Failure::Code(_)));
            if let Some(parent) = self.parent_within(first, at).filter(|_| is_step && !repeats_response) {
                last_steps.set(parent, Some(at));
            }
        }
        for request in trace {
            if self.verdicts[request].role == Role::Request && self.has_failed(request) {
                for step in std::iter::successors(Some(request), |above| last_steps.get(above - first)) {
                    let is_undecided = self.spans[step].ruled.failed.is_none() && !self.has_failed(step);
                    self.verdicts[step].witness = is_undecided.then_some(Witness::LastStep);
                }
            }
        }
    }

    /// Node.js records a socket inside its call, or beside it.
    fn find_connections(&mut self, trace: Range<usize>) {
        let is_failed_call = |at: usize| self.verdicts[at].role == Role::Call && self.has_failed(at);
        let is_failed_socket =
            |at: &usize| self.spans[*at].ruled.role == Some(RuleRole::Socket) && self.has_failed(*at);
        let sockets = Vec::from_iter(trace.clone().filter(is_failed_socket));
        if sockets.is_empty() {
            return;
        }
        let key = |at: usize| (self.local_parents.get(at), self.spans[at].start_unix_nanos);
        let mut calls = Vec::from_iter(trace.filter(|at| is_failed_call(*at)));
        calls.sort_by_key(|call| key(*call));
        let is_of_call = |&socket: &usize| {
            // The two may start in the same millisecond, so the call may come first or second.
            let next = calls.partition_point(|call| key(*call) < key(socket));
            let mut neighbours = calls[next.saturating_sub(1)..].iter().take(2);
            let overlaps = |call: usize| self.starts_within(call, socket) && self.starts_within(socket, call);
            let parent = self.local_parents.get(socket);
            parent.is_some_and(|parent| {
                is_failed_call(parent) || neighbours.any(|call| key(*call).0 == Some(parent) && overlaps(*call))
            })
        };
        let of_calls = Vec::from_iter(sockets.iter().map(is_of_call));
        for (socket, is_of_call) in sockets.into_iter().zip(of_calls) {
            let above = self
                .local_parents
                .get(socket)
                .and_then(|parent| self.verdicts[parent].witness);
            self.verdicts[socket].witness =
                (is_of_call || above == Some(Witness::Connection)).then_some(Witness::Connection);
        }
    }
}
