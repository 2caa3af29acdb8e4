//! The request and the answer of a lookup by trace id, as the ports and the other nodes see them. All kinds of queries share
//! the types of their tenants, view, consistency and memory.

use std::sync::Arc;

use bytes::Bytes;
use model::{TenantId, TraceId};
use query::budget::{Budget, Limits, Reservation};
use query::source::TimeRange;

use crate::stats::ScanStats;

/// The tenants of a query: sorted, distinct, never empty.
pub type Tenants = Arc<[TenantId]>;

/// The view of a query's reader; `None` if the reader sees all spans.
pub type OptionalView = Option<Arc<query::view::View>>;

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Consistency {
    /// Majorities confirm the map, the catalog and every leader. Unconfirmed data is still returned, and the answer is
    /// marked as partial.
    #[default]
    Strict,
    /// This node's view of the ring is used unconfirmed, so its latest changes may be missing. Leaders are confirmed.
    Recent,
    /// Nothing is confirmed, so spans that have not reached the nearest replica may be missing.
    Stale,
}

/// The memory of an answer, charged to its query's budget until the answer and all clones of this are dropped.
#[derive(Debug, Clone)]
pub struct HeldMemory(Budget);

impl HeldMemory {
    /// The bytes that the query's budget holds.
    pub fn bytes(&self) -> u64 {
        self.0.held()
    }

    /// Charges memory for as long as the answer lives.
    ///
    /// Errors: a memory limit, which the error names, would be exceeded.
    pub fn grow(&self, bytes: usize) -> query::Result<()> {
        self.0.hold(bytes)
    }

    /// Charges memory until the result is dropped. Errors as [`HeldMemory::grow`].
    pub fn reserve(&self, bytes: usize) -> query::Result<Reservation> {
        self.0.reserve(bytes)
    }

    /// The budget to which the memory is charged.
    pub fn budget(&self) -> &Budget {
        &self.0
    }

    /// The charge for the answer's next form, which outlives this one. Errors as [`HeldMemory::grow`].
    pub fn successor(&self, bytes: usize) -> query::Result<Self> {
        let successor = Self(self.further_budget());
        successor.grow(bytes).map(|()| successor)
    }

    /// A budget for further work on the answer, with the query's limits and memory pools.
    pub fn further_budget(&self) -> Budget {
        self.0.afresh()
    }
}

/// For answers whose size has a small bound of its own: nothing is refused.
impl Default for HeldMemory {
    fn default() -> Self {
        Self(Budget::new(Limits {
            memory_max: u64::MAX,
            ..Limits::default()
        }))
    }
}

impl From<Budget> for HeldMemory {
    fn from(budget: Budget) -> Self {
        Self(budget)
    }
}

/// Held memory is ignored when answers are compared.
impl PartialEq for HeldMemory {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// Where to look for a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TraceSources {
    All,
    /// Only live spans.
    Recent,
    /// Only blocks.
    Blocks,
}

/// A lookup of one trace by its id.
#[derive(Debug, Clone, PartialEq)]
pub struct TraceQuery {
    pub tenants: Tenants,
    pub view: OptionalView,
    pub consistency: Consistency,
    pub trace_id: TraceId,
    /// A hint: blocks outside this window need not be read. `None`: all times.
    pub window: Option<TimeRange>,
    pub sources: TraceSources,
    /// The size in OTLP bytes at which the trace may be truncated.
    pub bytes_max: u64,
    /// Selects spans of the trace. `None`: all.
    pub pick: Option<query::SpanPick>,
}

/// One trace, as far as it could be read.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TraceAnswer {
    /// OTLP `TracesData`; empty when there is no such trace.
    pub trace: Bytes,
    /// Whether spans were left out because of `bytes_max`.
    pub is_truncated: bool,
    /// Whether spans were left out because of the query's `pick`.
    pub is_picked: bool,
    pub stats: ScanStats,
    pub held: HeldMemory,
}

impl TraceAnswer {
    /// Replaces the trace, and its charge. Errors as [`HeldMemory::grow`].
    pub fn replace_trace(&mut self, trace: Bytes) -> query::Result<()> {
        if !std::ptr::eq(&*trace, &*self.trace) {
            self.held = self.held.successor(trace.len())?;
            self.trace = trace;
        }
        Ok(())
    }
}
