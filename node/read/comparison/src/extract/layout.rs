//! The layout of one request: the critical path through its spans, and the call and callee that each span belongs to.

use query::trace_reader::TreeNode;

use super::columns::{CLIENT, SERVER};
use super::{Extraction, Grain};
use crate::critical_path::{CriticalPath, OnPath, Timing};

/// The part of a span in another pod's work.
#[derive(Clone, Copy, Default)]
pub(super) struct Callee {
    /// The resource of its first remote child.
    pub(super) resource: Option<u32>,
    /// The time of its remote children on the path.
    pub(super) nanos: u64,
}

impl Extraction<'_> {
    /// Replaces `calls` by a position for each span: that of the client span of which it is a part, such as the span of its
    /// connection, or else its own.
    pub(super) fn enclosing_calls(&self, spans: &[TreeNode], grain: Grain, calls: &mut Vec<u32>) {
        calls.clear();
        for (at, span) in (0..).zip(spans) {
            let is_inner = grain != Grain::Trace && self.kinds[span.row as usize] < SERVER;
            let call = calls.get(span.parent as usize).copied().filter(|call| {
                let call = spans[*call as usize].row;
                is_inner && self.kinds[call as usize] == CLIENT && !self.is_remote(span.row, call)
            });
            calls.push(call.unwrap_or(at));
        }
    }

    /// Whether a span was timed by another clock than its parent.
    pub(super) fn is_remote(&self, row: u32, parent: u32) -> bool {
        self.pod(row).0 != self.pod(parent).0
    }

    /// Whether a span handles a message, for which its parent does not wait.
    pub(super) fn is_detached(&self, row: u32, parent: u32) -> bool {
        self.timing(row, 0).is_detached_from(&self.timing(parent, 0))
    }

    fn timing(&self, row: u32, duration: u64) -> Timing {
        Timing {
            start: self.starts[row as usize],
            duration,
            kind: self.kinds[row as usize],
            pod: self.pod(row).0,
            is_detached: self.classified.verdict(row).is_detached,
        }
    }

    pub(super) fn critical_path<'p>(
        &self,
        spans: &[TreeNode],
        durations: &[u64],
        grain: Grain,
        path: &'p mut CriticalPath,
    ) -> &'p [OnPath] {
        path.load(
            spans,
            |row| self.timing(row, durations[row as usize]),
            grain == Grain::Trace,
        );
        path.times()
    }

    /// Replaces `callees` by one entry for each span.
    pub(super) fn find_callees(&self, spans: &[TreeNode], times: &[OnPath], callees: &mut Vec<Callee>) {
        callees.clear();
        callees.resize(spans.len(), Callee::default());
        for (span, time) in spans.iter().zip(times) {
            if let Some(parent) = spans.get(span.parent as usize)
                && self.is_remote(span.row, parent.row)
                && !self.is_detached(span.row, parent.row)
            {
                let callee = &mut callees[span.parent as usize];
                callee.resource.get_or_insert(self.resources[span.row as usize]);
                callee.nanos += time.whole;
            }
        }
    }
}
