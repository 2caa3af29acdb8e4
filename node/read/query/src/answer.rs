//! Search results as plain data: traces with their spansets, their order, and how they merge.
//!
//! The API (`ports`) turns these into Tempo's JSON and protobuf. All results are self-contained and owned, so that
//! they can be sent between nodes.
//!
//! Invariants: spansets of a trace are ordered by their group values; spans of a spanset are ordered by start, then
//! span id, and truncated to the requested number; `matched` counts them before truncation. If the query begins with
//! `&&` or `||`, the spans of the smaller operand come first: Kiali asks `{ service } && { }` and looks for the service.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use model::{SpanId, TraceId};

use crate::value::{ALLOCATION_BYTES, Static, named_values_bytes};

/// A match, its entries in [`TopTraces`], and the first node of its map of services.
const TRACE_BYTES: usize = 640;
const SERVICE_BYTES: usize = 64;

/// A trace that matches a search.
#[derive(Clone, Debug, PartialEq)]
pub struct TraceMatch {
    pub trace_id: TraceId,
    /// First start of its spans.
    pub start_unix_nanos: u64,
    /// Last end minus first start.
    pub duration_nanos: u64,
    /// The span without a parent; None while it has not arrived.
    pub root: Option<Root>,
    /// Matching spans, by group.
    pub spansets: Vec<SpansetMatch>,
    /// Counts over all spans of the trace, by `service.name` (empty text where there is none).
    pub services: BTreeMap<String, ServiceStats>,
}

/// Name and service of a trace's root span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Root {
    /// Its `service.name`; empty when it has none.
    pub service: String,
    pub name: String,
}

/// Counts over the spans of one service in one trace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServiceStats {
    pub span_count: u32,
    /// Spans with status error.
    pub error_count: u32,
}

/// One spanset of a matching trace.
#[derive(Clone, Debug, PartialEq)]
pub struct SpansetMatch {
    /// The number of spans before truncation to spans-per-spanset.
    pub matched: u32,
    /// The first of these spans.
    pub spans: Vec<SpanMatch>,
    /// Values of `by(...)` and of aggregates, labelled by their text (`by(kind)`).
    pub attributes: Vec<(String, Static)>,
}

/// One matching span.
#[derive(Clone, Debug, PartialEq)]
pub struct SpanMatch {
    pub span_id: SpanId,
    pub name: String,
    pub start_unix_nanos: u64,
    /// End minus start.
    pub duration_nanos: u64,
    /// The span's values of the fields that the query mentions or selects.
    pub attributes: Vec<(String, Static)>,
}

impl SpanMatch {
    pub(crate) fn held_bytes(&self) -> usize {
        size_of::<Self>() + ALLOCATION_BYTES + self.name.len() + named_values_bytes(&self.attributes)
    }
}

/// Sort order of search results. Ties are broken by trace id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// By the start of the trace, descending.
    #[default]
    Newest,
    /// By the duration of the trace, descending: `with(slowest=true)`. Always scans the whole window.
    Slowest,
}

impl Order {
    /// The hint that selects [`Order::Slowest`].
    pub const SLOWEST_HINT: &str = "slowest";

    /// The place of a trace in this order.
    pub fn place(self, found: &TraceMatch) -> Place {
        match self {
            Order::Newest => found.place(),
            Order::Slowest => Place::new(found.duration_nanos, found.trace_id),
        }
    }
}

/// Position of a trace in an [`Order`]: by sort key (start or duration in nanoseconds) descending, then by id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place(Reverse<u64>, TraceId);

impl Place {
    /// The place of a trace with this sort key.
    pub fn new(key: u64, trace_id: TraceId) -> Place {
        Place(Reverse(key), trace_id)
    }

    /// The sort key.
    pub fn key(&self) -> u64 {
        self.0.0
    }

    pub fn trace_id(&self) -> TraceId {
        self.1
    }

    /// The sort key of a place in [`Order::Newest`].
    pub fn start_unix_nanos(&self) -> u64 {
        self.0.0
    }
}

impl TraceMatch {
    /// The place in [`Order::Newest`].
    pub fn place(&self) -> Place {
        Place::new(self.start_unix_nanos, self.trace_id)
    }

    /// Approximate memory use in bytes, for the query's budget.
    pub fn held_bytes(&self) -> usize {
        let set_bytes = |set: &SpansetMatch| {
            let spans = set.spans.iter().map(SpanMatch::held_bytes).sum::<usize>();
            size_of::<SpansetMatch>() + named_values_bytes(&set.attributes) + spans
        };
        let root = self
            .root
            .as_ref()
            .map_or(0, |root| root.service.len() + root.name.len());
        let services = self.services.keys().map(String::len).sum::<usize>();
        TRACE_BYTES
            + root
            + SERVICE_BYTES * self.services.len()
            + services
            + self.spansets.iter().map(set_bytes).sum::<usize>()
    }

    /// Merges another match of the same trace that was computed from other spans. Keeps the earliest start, the longest
    /// duration, a known root, the larger counts per service, and per group the spanset with more matches.
    ///
    /// Only for sources that cannot be joined (a remote store, an unreachable shard); traces known to be split are loaded
    /// whole and evaluated once instead.
    pub fn absorb(&mut self, other: TraceMatch) {
        self.start_unix_nanos = self.start_unix_nanos.min(other.start_unix_nanos);
        self.duration_nanos = self.duration_nanos.max(other.duration_nanos);
        if self.root.is_none() {
            self.root = other.root;
        }
        for (service, stats) in other.services {
            let mine = self.services.entry(service).or_default();
            mine.span_count = mine.span_count.max(stats.span_count);
            mine.error_count = mine.error_count.max(stats.error_count);
        }
        for set in other.spansets {
            match self.spansets.iter_mut().find(|mine| same_group(mine, &set)) {
                Some(mine) if mine.matched < set.matched => *mine = set,
                Some(_) => {}
                None => self.spansets.push(set),
            }
        }
    }

    /// Merges another tenant's match of the trace, whose spans are disjoint: counts add up, and of spansets of the same group
    /// the first `spans_max` spans are kept (0: all). Aggregates cannot be added up, so spansets with aggregates stay
    /// separate.
    pub fn unite(&mut self, other: TraceMatch, spans_max: usize) {
        let end = |found: &TraceMatch| found.start_unix_nanos.saturating_add(found.duration_nanos);
        let end_unix_nanos = end(self).max(end(&other));
        if self.root.is_none() || (other.root.is_some() && other.start_unix_nanos < self.start_unix_nanos) {
            self.root = other.root;
        }
        self.start_unix_nanos = self.start_unix_nanos.min(other.start_unix_nanos);
        self.duration_nanos = end_unix_nanos - self.start_unix_nanos;
        for (service, stats) in other.services {
            let mine = self.services.entry(service).or_default();
            mine.span_count = mine.span_count.saturating_add(stats.span_count);
            mine.error_count = mine.error_count.saturating_add(stats.error_count);
        }
        for set in other.spansets {
            let is_plain = set.attributes.iter().all(|(label, _)| label.starts_with("by("));
            let same = |mine: &&mut SpansetMatch| is_plain && mine.attributes == set.attributes;
            let Some(mine) = self.spansets.iter_mut().find(same) else {
                self.spansets.push(set);
                continue;
            };
            mine.matched = mine.matched.saturating_add(set.matched);
            mine.spans.extend(set.spans);
            mine.spans.sort_by_key(|span| (span.start_unix_nanos, span.span_id));
            if spans_max > 0 {
                mine.spans.truncate(spans_max);
            }
        }
    }
}

/// Whether two spansets are the same `by(...)` group; values of aggregates differ between parts and do not count.
fn same_group(a: &SpansetMatch, b: &SpansetMatch) -> bool {
    let is_group = |(label, _): &&(String, Static)| label.starts_with("by(");
    let [a, b] = [a, b].map(|set| set.attributes.iter().filter(is_group));
    a.eq(b)
}

/// The first traces of a search in an [`Order`], merged from any number of chunks in any order.
///
/// As long as each trace is pushed once, the result does not depend on the order of [`TopTraces::push`].
#[derive(Clone, Debug)]
pub struct TopTraces {
    limit: usize,
    order: Order,
    by_place: BTreeMap<Place, TraceMatch>,
    places: BTreeMap<TraceId, Place>,
    held_bytes: usize,
}

impl TopTraces {
    /// Keeps the `limit` newest.
    pub fn new(limit: usize) -> TopTraces {
        TopTraces::in_order(limit, Order::Newest)
    }

    /// Keeps the first `limit` in this order.
    pub fn in_order(limit: usize, order: Order) -> TopTraces {
        TopTraces {
            limit,
            order,
            by_place: BTreeMap::new(),
            places: BTreeMap::new(),
            held_bytes: 0,
        }
    }

    /// Adds a match. Returns whether it is kept.
    pub fn push(&mut self, found: TraceMatch) -> bool {
        self.insert(found, TraceMatch::absorb)
    }

    /// Adds a match from a different tenant than the earlier ones: see [`TraceMatch::unite`].
    pub fn push_of_other_tenant(&mut self, found: TraceMatch, spans_max: usize) -> bool {
        self.insert(found, |known, found| known.unite(found, spans_max))
    }

    fn insert(&mut self, mut found: TraceMatch, merge: impl FnOnce(&mut TraceMatch, TraceMatch)) -> bool {
        if let Some(place) = self.places.remove(&found.trace_id)
            && let Some(mut known) = self.by_place.remove(&place)
        {
            self.held_bytes -= known.held_bytes();
            merge(&mut known, found);
            found = known;
        }
        let (trace_id, place) = (found.trace_id, self.order.place(&found));
        self.places.insert(trace_id, place);
        self.held_bytes += found.held_bytes();
        self.by_place.insert(place, found);
        while self.by_place.len() > self.limit {
            if let Some((_, dropped)) = self.by_place.pop_last() {
                self.held_bytes -= dropped.held_bytes();
                self.places.remove(&dropped.trace_id);
            }
        }
        self.places.contains_key(&trace_id)
    }

    /// The last kept place once the limit is reached: a trace that sorts after it can be skipped.
    pub fn floor(&self) -> Option<Place> {
        if self.by_place.len() < self.limit {
            return None;
        }
        self.by_place.last_key_value().map(|(place, _)| *place)
    }

    /// Approximate bytes of the traces held.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Number of traces held.
    pub fn len(&self) -> usize {
        self.by_place.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_place.is_empty()
    }

    /// The traces held, in order.
    pub fn iter(&self) -> impl Iterator<Item = &TraceMatch> {
        self.by_place.values()
    }

    /// The traces, in order.
    pub fn into_vec(self) -> Vec<TraceMatch> {
        self.by_place.into_values().collect()
    }
}
