//! Long traces, whose stored parts lie over an hour apart. Flushes and merges compare a block only with its neighbours in time, so a
//! background job finds these, and queries and rules join them by its lists.
//!
//! ```text
//! leader   blocks that arrived after the watermark ─► a job for each hash partition ─┐                 ┌► PutTraceIndex
//! worker                            trace-id indexes, merged ─► repeated hashes ─► ids and times ─► a list
//! ```
//! Invariants:
//! - A list's *watermark* is a ring time. Each long trace of its hash range with a part that arrived before then is in a list.
//! - Lists name traces and times, and no block that was read. So merges and rewrites leave them valid.
//! - A lost list only moves the watermark back.
//! - A tenant without long traces costs a query no read.
//!
//! Out of scope: the format ([`block::long_traces`]), and the join (`search`).

mod finder;
mod planner;
mod progress;

use std::sync::Arc;

use block::long_traces::{LongTrace, LongTraceList};
use catalog::{AHEAD_NANOS, BlockRecord, CatalogView, IndexKind, IndexRecord, ObjectId};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use hashbrown::HashMap;
use model::{TenantId, TimeCoverage, TraceId};

pub use self::planner::{LongTracePlanner, LongTraceReservation};
pub use self::progress::{OVERDUE, oldest_unjoined};
use crate::error::{Error, Result};
use crate::read::blocks::Blocks;
use crate::read::cache::{CatalogContents, Key, Kind};

const LISTS_IN_FLIGHT: usize = 8;

/// Some long traces, and the times at which they have parts.
#[derive(Debug, Default)]
pub struct LongTraces {
    traces: HashMap<TraceId, TimeCoverage>,
    /// Of all traces: ascending and disjoint.
    times: Vec<(u64, u64)>,
    /// If these are all traces of some lists, the ids of those lists.
    lists: Vec<ObjectId>,
}

impl<'a> FromIterator<(TraceId, &'a TimeCoverage)> for LongTraces {
    fn from_iter<T: IntoIterator<Item = (TraceId, &'a TimeCoverage)>>(all: T) -> Self {
        let Self {
            mut traces,
            mut times,
            lists,
        } = Self::default();
        for (trace, of_trace) in all {
            traces.entry(trace).or_default().add_all(of_trace);
            times.extend(of_trace.intervals());
        }
        times.sort_unstable();
        times.dedup_by(|next, kept| {
            let overlaps = next.0 <= kept.1;
            if overlaps {
                kept.1 = kept.1.max(next.1);
            }
            overlaps
        });
        Self { traces, times, lists }
    }
}

impl LongTraces {
    /// The listed traces that `is_wanted` accepts.
    pub fn of(lists: &[Arc<LongTraceList>], is_wanted: impl Fn(&LongTrace) -> bool) -> Self {
        let wanted = lists
            .iter()
            .flat_map(|list| &list.traces)
            .filter(|trace| is_wanted(trace));
        wanted.map(|trace| (trace.id, &trace.times)).collect()
    }

    /// Those among `traces`.
    pub fn among(&self, traces: &[TraceId]) -> Self {
        let known = traces
            .iter()
            .filter_map(|trace| Some((*trace, self.traces.get(trace)?)));
        known.collect()
    }

    /// The lists whose traces these are; empty if they are only a selection.
    pub fn whole_lists(&self) -> &[ObjectId] {
        &self.lists
    }

    pub fn is_empty(&self) -> bool {
        self.traces.is_empty()
    }

    pub fn contains(&self, trace: &TraceId) -> bool {
        self.traces.contains_key(trace)
    }

    /// The times at which a trace had parts when it was listed. Some may have been deleted since.
    pub fn times_of(&self, trace: &TraceId) -> Option<&TimeCoverage> {
        self.traces.get(trace)
    }

    pub fn ids(&self) -> impl Iterator<Item = &TraceId> {
        self.traces.keys()
    }

    /// The earliest and the latest time of a part.
    pub fn extent(&self) -> Option<(u64, u64)> {
        Some((self.times.first()?.0, self.times.last()?.1))
    }

    /// Whether the block may hold a part.
    pub fn may_be_in(&self, record: &BlockRecord) -> bool {
        let overlaps = |(start, end): &(u64, u64)| {
            let next = self.times.partition_point(|(_, to)| to < start);
            self.times.get(next).is_some_and(|(from, _)| from <= end)
        };
        !self.is_empty() && record.times().intervals().iter().any(overlaps)
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ListKey(ObjectId);

impl Key for ListKey {
    type Value = Arc<LongTraceList>;
    const KIND: Kind = Kind::LongTraces;

    fn heap_bytes(&self, list: &Self::Value) -> usize {
        list.memory_bytes()
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_object(self.0)
    }
}

/// All traces of some lists.
#[derive(Debug, PartialEq, Eq, Hash)]
struct UnionKey(Vec<ObjectId>);

impl Key for UnionKey {
    type Value = Arc<LongTraces>;
    const KIND: Kind = Kind::LongTraces;

    fn heap_bytes(&self, long: &Self::Value) -> usize {
        long.traces.allocation_size() + long.traces.len() * 64 + size_of_val(&*long.times)
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        self.0.iter().all(|list| stored.has_object(*list))
    }
}

/// The lists that may have a trace with a part from this time on.
fn lists_from<'a>(view: &'a CatalogView, tenant: &TenantId, from_unix_nanos: u64) -> Vec<&'a Arc<IndexRecord>> {
    let is_wanted = |list: &&Arc<IndexRecord>| {
        length_of(list) > 0 && watermark_of(list).saturating_add(AHEAD_NANOS) >= from_unix_nanos
    };
    view.long_traces_of(tenant).filter(is_wanted).collect()
}

/// The number of traces and unread blocks in a list.
fn length_of(list: &IndexRecord) -> u32 {
    match list.kind {
        IndexKind::LongTraces { length, .. } => length,
        _ => 0,
    }
}

fn watermark_of(list: &IndexRecord) -> u64 {
    match list.kind {
        IndexKind::LongTraces {
            watermark_unix_nanos, ..
        } => watermark_unix_nanos,
        _ => 0,
    }
}

impl Blocks {
    /// The tenant's lists that may have a trace with a part from this time on: one read each, or none if it is empty or cached.
    pub async fn long_traces(
        &self,
        view: &CatalogView,
        tenant: &TenantId,
        from_unix_nanos: u64,
    ) -> Result<Vec<Arc<LongTraceList>>> {
        let lists = lists_from(view, tenant, from_unix_nanos).into_iter();
        let reading = Vec::from_iter(lists.map(|list| self.long_trace_list(list)));
        stream::iter(reading).buffered(LISTS_IN_FLIGHT).try_collect().await
    }

    /// All traces of the `lists` that [`Blocks::long_traces`] has returned for the same arguments. Queries share them.
    pub fn all_long_traces(
        &self,
        view: &CatalogView,
        tenant: &TenantId,
        from_unix_nanos: u64,
        lists: &[Arc<LongTraceList>],
    ) -> Arc<LongTraces> {
        let ids = lists_from(view, tenant, from_unix_nanos)
            .into_iter()
            .map(|list| list.object.id);
        let key = UnionKey(ids.collect());
        self.caches.get(&key).unwrap_or_else(|| {
            let all = Arc::new(LongTraces {
                lists: key.0.clone(),
                ..LongTraces::of(lists, |_| true)
            });
            self.caches.insert(key, Arc::clone(&all));
            all
        })
    }

    async fn long_trace_list(&self, list: &IndexRecord) -> Result<Arc<LongTraceList>> {
        let load = async {
            let path = self.store().path(&list.object.path).as_ref().into();
            let read = LongTraceList::read(&self.reader, &path, list.object.footer.offset, &list.tenant).await;
            read.map(Arc::new).map_err(Error::from).inspect_err(|error| {
                if error.damaged_object().is_some() && self.damaged_long_traces.lock().insert(list.object.id) {
                    let error = error as &dyn std::error::Error;
                    tracing::error!(error, "a list of long traces is damaged; they are searched for again");
                }
            })
        };
        self.caches.get_or_load(ListKey(list.object.id), load).await
    }
}
