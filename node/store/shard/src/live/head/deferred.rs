//! Appends that wait for a scan, so that their senders do not.
//!
//! A scan borrows a whole table, for up to some hundred milliseconds. Sub-batches that are applied meanwhile are queued in their
//! chunk and acknowledged. They are in the log already; the next append, query or cut moves them into the table.
//!
//! Invariants: only an open chunk that has spans has a queue. The queue is emptied in order, under the table's write lock. Its size is
//! zero only if the table and all counters have every queued span.

use std::collections::VecDeque;
use std::time::Duration;

use model::SpanTable;
use model::table::TraceSize;
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};

/// A few seconds of a busy shard. Further appends wait for the scan.
const BYTES_MAX: u64 = 8 << 20;
/// Longer than an append holds a table.
pub(super) const BRIEF_WAIT: Duration = Duration::from_millis(5);

pub(crate) struct DeferredAppend {
    /// See [`super::Head::append`].
    pub(crate) arrived: Option<Duration>,
    /// Of all its spans together; not zero.
    pub(crate) size: TraceSize,
    pub(crate) fill: Box<dyn FnOnce(&mut SpanTable) + Send>,
}

impl std::fmt::Debug for DeferredAppend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("DeferredAppend").field(&self.size).finish()
    }
}

#[derive(Debug, Default)]
pub(super) struct Queue(Mutex<(VecDeque<DeferredAppend>, TraceSize)>);

impl Queue {
    /// False if the queue is full.
    pub(super) fn push(&self, append: DeferredAppend) -> bool {
        let (queue, size) = &mut *self.0.lock();
        let fits = size.bytes < BYTES_MAX;
        if fits {
            size.bytes += append.size.bytes;
            size.spans += append.size.spans;
            queue.push_back(append);
        }
        fits
    }

    pub(super) fn size(&self) -> TraceSize {
        self.0.lock().1
    }

    /// Passes the appends to `apply`, also those that are queued meanwhile.
    pub(super) fn drain(&self, mut apply: impl FnMut(DeferredAppend)) {
        let next = || self.0.lock().0.pop_front();
        while let Some(append) = next() {
            let done = append.size;
            apply(append);
            let size = &mut self.0.lock().1;
            size.bytes -= done.bytes;
            size.spans -= done.spans;
        }
    }
}

/// Runs `wait`. A worker of the runtime first hands over its other tasks, among which are those of senders.
pub(super) fn off_runtime<T>(wait: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(wait),
        _ => wait(),
    }
}
