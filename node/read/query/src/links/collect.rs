//! A metrics scan that lists the selected spans, or their links, instead of measuring them.

use std::sync::Arc;

use model::TraceId;
use model::column::{Values, slice_at};
use model::otlp::linked_spans;

use super::{SpanRef, SpanSet};
use crate::budget::BATCH;
use crate::engine::context::{Context, Ints};
use crate::engine::physical::positions;
use crate::engine::search::span_id;
use crate::error::Result;
use crate::metrics::exemplars::hash;
use crate::rowset::RowSet;
use crate::source::ColumnRef;

/// The request to list spans or links.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Collection {
    pub(crate) lists_links: bool,
    /// Only these spans are listed, or only the links to them.
    pub(crate) among: Option<Arc<SpanSet>>,
    /// Traces that are looked up by id instead of scanning the window, ascending.
    pub(crate) looked_up: Option<Vec<TraceId>>,
    /// Beyond `limit`, the entries of an even sample of traces are kept; otherwise the newest.
    pub(crate) is_sample: bool,
    pub(crate) limit: usize,
}

/// A span, or one of its links.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    /// The lowest ranks are kept.
    rank: u64,
    pub(crate) span: SpanRef,
    /// The linked span; `None` if spans are listed.
    pub(crate) target: Option<SpanRef>,
    /// For a link, the start of its span. For a span, its end, or 0 if it has none.
    pub(crate) unix_nanos: u64,
}

/// The result of a [`Collection`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CollectedLinks {
    /// At most twice `limit`, in any order.
    entries: Vec<Entry>,
    /// The number of entries, with those that were dropped.
    pub(crate) found: u64,
    limit: usize,
}

crate::impl_codec! {
    Collection { lists_links, among, looked_up, is_sample, limit }
    Entry { rank, span, target, unix_nanos }
    CollectedLinks { entries, found, limit }
}

impl CollectedLinks {
    pub fn is_empty(&self) -> bool {
        self.found == 0
    }

    pub(crate) fn merge(&mut self, other: CollectedLinks) {
        self.limit = self.limit.max(other.limit);
        self.found = self.found.saturating_add(other.found);
        self.entries.extend(other.entries);
        self.truncate_above(self.limit.saturating_mul(2));
    }

    fn truncate_above(&mut self, count: usize) {
        if self.entries.len() > count {
            self.entries.select_nth_unstable(self.limit);
            self.entries.truncate(self.limit);
        }
    }

    pub(crate) fn held_bytes(&self) -> usize {
        size_of_val(self.entries.as_slice())
    }

    pub(crate) fn is_truncated(&self) -> bool {
        self.found > self.limit as u64
    }

    pub(crate) fn into_entries(mut self) -> Vec<Entry> {
        self.truncate_above(self.limit);
        self.entries
    }
}

impl Collection {
    /// The spans to which the scan is restricted.
    pub(crate) fn only_spans(&self) -> Option<&SpanSet> {
        self.among.as_deref().filter(|_| !self.lists_links)
    }

    /// Lists `rows`, or their links.
    pub(crate) fn collect(&self, ctx: &Context<'_>, rows: &RowSet) -> Result<CollectedLinks> {
        let mut collected = CollectedLinks {
            limit: self.limit,
            ..CollectedLinks::default()
        };
        let links = match self.lists_links {
            true => ctx.columns(&ColumnRef::Links)?,
            false => Default::default(),
        };
        let targets = |row: u32| {
            let raw = links.iter().flat_map(move |column| {
                let view = column.view();
                positions(&view, row).map(move |at| match view.values {
                    Values::Raw { offsets, bytes } => slice_at(offsets, bytes, at),
                    _ => &[],
                })
            });
            let is_wanted = |target: &SpanRef| self.among.as_ref().is_none_or(|among| among.contains(target));
            raw.flat_map(linked_spans).filter(is_wanted)
        };
        let is_listed = |row: &u32| !self.lists_links || targets(*row).next().is_some();
        let rows: Vec<u32> = rows.iter().filter(is_listed).collect();
        if rows.is_empty() {
            return Ok(collected);
        }
        let (traces, ids) = (ctx.traces()?, ctx.columns_at(&ColumnRef::SpanId, &rows)?);
        let starts = Ints::sparse(ctx.columns_at(&ColumnRef::Start, &rows)?)?;
        let durations = match self.lists_links {
            true => None,
            false => Some(Ints::sparse(ctx.columns_at(&ColumnRef::Duration, &rows)?)?),
        };
        for (at, row) in rows.into_iter().enumerate() {
            if at % BATCH == 0 {
                ctx.budget.check()?;
            }
            let trace = traces.ids[traces.ordinals[row as usize] as usize];
            let start = starts.get_sparse(row).cast_unsigned();
            let duration = durations.as_ref().map_or(0, |durations| durations.get_sparse(row));
            let entry = |target| Entry {
                rank: if self.is_sample { hash(&trace) } else { !start },
                span: (trace, span_id(&ids, row)),
                target,
                unix_nanos: match start.wrapping_add_signed(duration) {
                    0 => 0,
                    _ => start.saturating_add_signed(duration.max(0)),
                },
            };
            let before = collected.entries.len();
            match self.lists_links {
                true => collected.entries.extend(targets(row).map(Some).map(entry)),
                false => collected.entries.push(entry(None)),
            }
            collected.found += (collected.entries.len() - before) as u64;
            collected.truncate_above(self.limit.saturating_mul(2));
        }
        Ok(collected)
    }
}
