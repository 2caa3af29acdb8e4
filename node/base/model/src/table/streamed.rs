//! Spans that take the resource of their parent: the subsegments that an X-Ray SDK streams ahead of their segment.
//!
//! Such a span is stored and acknowledged at once, with a resource that only marks it. All spans of a trace reach the same
//! table, whichever node received them, and the mark is replaced as soon as the table also has the parent's resource. If a cut
//! falls between the two, the mark stays in the block.

use hashbrown::HashMap;

use super::SpanTable;
use crate::ownership::{Ownership, resource_message};

/// A resource whose only attribute is this one, with the value `true`, stands for the resource of the span's parent.
pub const STREAMED_KEY: &str = "aws.xray.streamed";
/// The encoded `Resource` message with only [`STREAMED_KEY`].
pub(crate) const STREAMED_RESOURCE: &[u8] = b"\x0a\x17\x0a\x11aws.xray.streamed\x12\x02\x10\x01";

/// The index of a trace, and a span id.
type SpanKey = (u32, [u8; 8]);

#[derive(Debug, Clone, Default)]
pub(super) struct Streamed {
    /// The id of [`STREAMED_RESOURCE`], if it was interned.
    pub(super) mark: Option<u32>,
    /// The rows that still have the mark, by their parent.
    waiting: HashMap<SpanKey, Vec<u32>>,
    /// Each row whose mark was replaced, after the later row that caused it; ascending by that row.
    pub(super) replaced: Vec<(u32, u32)>,
}

impl Streamed {
    pub(super) fn heap_bytes(&self) -> usize {
        self.waiting.allocation_size() + 16 * self.waiting.len() + 8 * self.replaced.capacity()
    }
}

impl SpanTable {
    /// Whether a marked row may take a resource. One with attributes that a grant has fixed is another sender's.
    pub(super) fn is_inheritable(&self, resource: u32) -> bool {
        resource_message(self.resources.get(resource))
            .is_ok_and(|parent| Ownership::of(&[], parent) != Ownership::Different)
    }

    /// Gives a marked row the resource of its parent, if the table has it.
    pub(super) fn take_parents_resource(&mut self, row: u32) {
        let at = row as usize;
        if self.streamed.mark != Some(self.resource[at]) {
            return;
        }
        let parents = self.representatives(self.trace[at], self.parent_span_id[at]);
        let inheritable = parents.filter(|parent| self.is_inheritable(self.resource[*parent as usize]));
        // The earliest row, because the order of the index differs between processes.
        if let Some(parent) = inheritable.min() {
            self.resource[at] = self.resource[parent as usize];
        }
    }

    /// Passes a new row's resource to the marked rows below it, or lets the row wait if it is marked itself.
    pub(super) fn pass_resource_down(&mut self, row: u32) {
        let Some(mark) = self.streamed.mark else { return };
        let at = row as usize;
        let (trace, resource) = (self.trace[at], self.resource[at]);
        if resource == mark {
            let siblings = self.streamed.waiting.entry((trace, self.parent_span_id[at]));
            return siblings.or_default().push(row);
        }
        let key = (trace, self.span_id[at]);
        if !self.streamed.waiting.contains_key(&key) || !self.is_inheritable(resource) {
            return;
        }
        let mut rows = self.streamed.waiting.remove(&key).unwrap_or_default();
        while let Some(marked) = rows.pop() {
            self.resource[marked as usize] = resource;
            self.streamed.replaced.push((row, marked));
            let children = self.streamed.waiting.remove(&(trace, self.span_id[marked as usize]));
            rows.extend(children.into_iter().flatten());
        }
    }
}
