//! Span links in queries: the operators `->>` and `<<-`, and `link:wait`.
//!
//! A link crosses traces, so no chunk can evaluate it. Links are followed before the query runs, as a semi-join:
//!
//! ```text
//! query ─► resolve ─┬► collect the links of one side ─► collect their targets by id ─► Links ─► bound to the plan ─► scan
//!                   └► each step is a metrics scan, so it joins, deduplicates and is distributed like one
//! ```
//! A link operator is then a filter on span ids, and `link:wait` a column.
//!
//! Invariants: one tenant's links are resolved among its own spans; a resolution that meets a bound says so.

pub(crate) mod collect;
mod resolve;

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{SpanId, TraceId};

pub use self::collect::CollectedLinks;
pub use self::resolve::{Bounds, DISTANCE_NANOS, ResolvedLinks, ends_of, resolve};
use crate::ast::{Query, SpansetExpr, SpansetOp};
use crate::codec::{Codec, Malformed};
use crate::field::{Field, Intrinsic, Name};

pub type SpanRef = (TraceId, SpanId);

/// A set of spans, by their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpanSet {
    /// Ascending.
    spans: Vec<SpanRef>,
    /// The traces of `spans`, ascending.
    traces: Vec<TraceId>,
}

impl SpanSet {
    pub(crate) fn contains(&self, span: &SpanRef) -> bool {
        self.spans.binary_search(span).is_ok()
    }

    pub(crate) fn traces(&self) -> &[TraceId] {
        &self.traces
    }
}

impl FromIterator<SpanRef> for SpanSet {
    fn from_iter<I: IntoIterator<Item = SpanRef>>(spans: I) -> Self {
        let mut spans = Vec::from_iter(spans);
        spans.sort_unstable();
        spans.dedup();
        let mut traces = Vec::from_iter(spans.iter().map(|(trace, _)| *trace));
        traces.dedup();
        Self { spans, traces }
    }
}

impl Codec for SpanSet {
    fn write(&self, out: &mut Vec<u8>) {
        self.spans.write(out);
    }
    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        Ok(Vec::<SpanRef>::read(from)?.into_iter().collect())
    }
}

/// The followed links of a query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Links {
    /// The spans that each link operator returns, by its text.
    pub(crate) returned: BTreeMap<String, Arc<SpanSet>>,
    /// The waits of each linking span, in nanoseconds.
    pub(crate) waits: Arc<BTreeMap<SpanRef, Vec<i64>>>,
}

crate::impl_codec! {
    Links { returned, waits }
}

impl Links {
    /// Adds the links that were followed in another tenant.
    pub fn add(&mut self, other: Links) {
        for (operator, spans) in other.returned {
            let known = self.returned.entry(operator).or_default();
            *known = Arc::new(known.spans.iter().chain(&spans.spans).copied().collect());
        }
        Arc::make_mut(&mut self.waits).extend(Arc::unwrap_or_clone(other.waits));
    }

    /// The number of span ids.
    pub fn spans(&self) -> usize {
        self.waits.len() + self.returned.values().map(|set| set.spans.len()).sum::<usize>()
    }
}

pub(crate) fn is_wait(field: &Field) -> bool {
    matches!(field.name, Name::Intrinsic(Intrinsic::LinkWait, _))
}

fn is_link_operator(expr: &SpansetExpr) -> bool {
    matches!(
        expr,
        SpansetExpr::Op {
            op: SpansetOp::Link(..),
            ..
        }
    )
}

impl Query {
    /// Whether the query has a link operator or `link:wait`, so that it needs [`resolve()`].
    pub fn follows_links(&self) -> bool {
        self.fields().iter().any(is_wait) || self.spansets().into_iter().any(is_link_operator)
    }
}
