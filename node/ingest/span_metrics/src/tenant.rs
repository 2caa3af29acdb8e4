//! Span metrics are counted here: one tenant's RED metrics, service graph and hosts on one node.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use model::SpanTable;

use crate::edges::{EdgeSets, ShardSpans};
use crate::endpoint_slots::SlottedEndpoint;
use crate::hosts::{HostSets, HostsByResource};
use crate::label_cache::LabelCache;
use crate::label_sets::Now;
use crate::memory::{Budgets, Memory};
use crate::operations::Operations;
use crate::options::Options;
use crate::page_text::{OPERATIONS_BYTES_MAX, OTHERS_BYTES_MAX};
use crate::series::{Labels, Series, Value};
use crate::slice::Slice;
use crate::span_labels::SERVICE;
use crate::span_sets::{SpanSets, Target};
use crate::weights::{WeightRule, Weights};

/// The gauge of label sets in overflow, over all metrics.
const OVERFLOW: &str = "traces_spanmetrics_overflow_label_sets";

/// Identifies a shard of this node. All spans of a trace are in the same shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ShardKey(pub u64);

/// The counters of one tenant on one node.
#[derive(Debug)]
pub struct TenantCounters {
    options: Options,
    /// The sampling weight rules for spans and for edges.
    weights: (WeightRule, WeightRule),
    /// Budgets for the label sets of operations.
    operations: Budgets,
    /// Budgets for all other label sets, which operation names must not crowd out.
    others: Budgets,
    spans: Option<SpanSets>,
    edges: Option<EdgeSets>,
    /// Recent spans that may still form edges, by shard.
    recent: HashMap<ShardKey, ShardSpans>,
    /// Dropped spans of shards that this node no longer leads.
    dropped_spans: u64,
    hosts: Option<HostSets>,
    counted_spans: u64,
    late_spans: u64,
    /// The time of the last check for stale series.
    last_expiry: Duration,
    is_ending: bool,
    /// Changes with the options.
    version: u64,
}

/// Results cached for one span table, reused across its slices.
#[derive(Debug, Default)]
pub struct TableCache {
    operations: Operations,
    spans: Option<LabelCache<Option<Target>>>,
    edges: Option<LabelCache<Option<SlottedEndpoint>>>,
    hosts: HostsByResource,
    weights: Weights,
    /// The versions of the counters and their label sets for which this cache is valid.
    versions: (u64, u64, u64),
}

impl TenantCounters {
    pub fn new(options: Options, memory: Arc<Memory>) -> Self {
        let [operations, others] = [OPERATIONS_BYTES_MAX, OTHERS_BYTES_MAX].map(|bytes_max| Budgets {
            memory: Arc::clone(&memory),
            page: Memory::new(bytes_max),
        });
        Self {
            spans: SpanSets::new(&options, &operations, &others),
            edges: EdgeSets::new(&options, &others),
            recent: HashMap::new(),
            dropped_spans: 0,
            hosts: HostSets::new(&options, &others),
            weights: weight_rules(&options),
            options,
            operations,
            others,
            counted_spans: 0,
            late_spans: 0,
            last_expiry: Duration::ZERO,
            is_ending: false,
            version: 0,
        }
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Applies new options. Series that still exist keep their values; histograms whose form changed restart at 0. If
    /// the dimensions changed, edges that still wait for a span are not counted.
    pub fn set_options(&mut self, options: Options, now: Now) {
        // Recent spans store the values of the previous dimensions by position.
        let is_same = options.generator.service_graphs.dimensions == self.options.generator.service_graphs.dimensions;
        if !is_same && let Some(edges) = &mut self.edges {
            for spans in self.recent.values_mut() {
                edges.finish(spans, &self.options, now);
            }
        }
        let mut spans = SpanSets::new(&options, &self.operations, &self.others);
        if let (Some(spans), Some(before)) = (&mut spans, self.spans.take()) {
            spans.inherit_from(before, now);
        }
        let mut edges = EdgeSets::new(&options, &self.others);
        if let (Some(edges), Some(before)) = (&mut edges, self.edges.take()) {
            edges.inherit_from(before, now);
        }
        let mut hosts = HostSets::new(&options, &self.others);
        if let (Some(hosts), Some(before)) = (&mut hosts, self.hosts.take()) {
            hosts.inherit_from(before);
        }
        (self.spans, self.edges, self.hosts) = (spans, edges, hosts);
        if self.edges.is_none() || !is_same {
            let dropped = self.recent.drain().map(|(_, spans)| spans.dropped());
            self.dropped_spans += dropped.sum::<u64>();
        }
        self.weights = weight_rules(&options);
        self.options = options;
        self.version += 1;
    }

    /// Counts a range of rows of a shard's table, a few thousand per call. `arrived` is their arrival time on the
    /// monotonic clock.
    pub fn count(
        &mut self,
        shard: ShardKey,
        table: &SpanTable,
        rows: Range<u32>,
        cache: &mut TableCache,
        arrived: Duration,
        now: Now,
    ) {
        self.expire(now);
        let slice = Slice {
            table,
            start: rows.start,
            end: rows.end.min(table.len() as u32),
            timely_ends: timely_ends(now, arrived, self.options.generator.late_max.duration()),
        };
        let versions = (
            self.version,
            self.spans.as_ref().map_or(0, SpanSets::version),
            self.hosts.as_ref().map_or(0, HostSets::version),
        );
        if cache.versions != versions {
            *cache = TableCache {
                versions,
                ..TableCache::default()
            };
        }
        let TableCache {
            operations, weights, ..
        } = cache;
        operations.begin_slice(&slice);
        let options = &self.options;
        let (of_spans, of_edges) = &self.weights;
        if let Some(spans) = &mut self.spans {
            let label_cache = cache.spans.get_or_insert_with(|| spans.label_cache());
            weights.read(of_spans, slice.table, slice.start, slice.end);
            spans.count(&slice, operations, label_cache, weights, options, now);
        }
        if let Some(edges) = &mut self.edges {
            let label_cache = cache.edges.get_or_insert_with(|| edges.label_cache());
            let recent = self
                .recent
                .entry(shard)
                .or_insert_with(|| ShardSpans::new(&self.others.memory));
            if self.spans.is_none() || of_edges != of_spans {
                weights.read(of_edges, slice.table, slice.start, slice.end);
            }
            edges.count(&slice, operations, label_cache, weights, recent, arrived, options, now);
        }
        if let Some(hosts) = &mut self.hosts {
            hosts.count(&slice, &mut cache.hosts, options, now);
        }
        let late = slice.late_spans();
        self.late_spans += late;
        self.counted_spans += u64::from(slice.end - slice.start) - late - slice.unfinished_spans();
    }

    fn expire(&mut self, now: Now) {
        if now.monotonic.saturating_sub(self.last_expiry) < self.options.interval {
            return;
        }
        self.last_expiry = now.monotonic;
        if let Some(spans) = &mut self.spans {
            spans.expire(&self.options, now);
        }
        if let Some(edges) = &mut self.edges {
            edges.expire_sets(&self.options, now);
        }
        if let Some(hosts) = &mut self.hosts {
            hosts.expire(&self.options, now);
        }
    }

    /// Counts the edges of the buffered spans.
    fn settle(&mut self, now: Now) {
        let Some(edges) = &mut self.edges else { return };
        edges.settle_waits(&self.options, now);
        for spans in self.recent.values_mut() {
            match self.is_ending {
                true => edges.finish(spans, &self.options, now),
                false => edges.settle(spans, now.monotonic, &self.options, now),
            }
        }
    }

    /// The current value of every series. All spans that arrived before `now` must have been counted.
    pub fn collect(&mut self, now: Now) -> Vec<Series> {
        self.expire(now);
        self.settle(now);
        let (options, is_last) = (&self.options, self.is_ending);
        let mut series = Vec::new();
        if let Some(spans) = &mut self.spans {
            spans.collect(options, now, is_last, &mut series);
        }
        if let Some(edges) = &mut self.edges {
            edges.collect(options, now, is_last, &mut series);
        }
        if let Some(hosts) = &self.hosts {
            hosts.collect(now, &mut series);
        }
        self.collect_overflowed(now, &mut series);
        series
    }

    fn collect_overflowed(&self, now: Now, out: &mut Vec<Series>) {
        let mut by_service: BTreeMap<Option<&Arc<str>>, usize> = BTreeMap::new();
        for (service, sets) in self.overflowed_sets() {
            *by_service.entry(service).or_default() += sets;
        }
        let (name, label): (Arc<str>, Arc<str>) = (OVERFLOW.into(), SERVICE.into());
        out.extend(by_service.into_iter().map(|(service, sets)| {
            let service = service.map(|service| (Arc::clone(&label), Arc::clone(service)));
            let labels = Labels::new(service.into_iter().collect());
            Series::new(&name, &labels, now.unix_ms, Value::Gauge(sets as f64))
        }));
    }

    /// The number of overflowed label sets by service, if they have one. A service may occur several times.
    fn overflowed_sets(&self) -> impl Iterator<Item = (Option<&Arc<str>>, usize)> {
        let of_spans = self.spans.iter().flat_map(SpanSets::overflowed);
        let of_edges = self.edges.iter().flat_map(EdgeSets::overflowed);
        let of_hosts = self.hosts.iter().flat_map(HostSets::overflowed);
        of_spans.chain(of_edges).chain(of_hosts)
    }

    /// Called when this node loses the shard's leadership. Edges that still wait for a span are not counted.
    pub fn on_leadership_lost(&mut self, shard: ShardKey, now: Now) {
        if let Some(mut spans) = self.recent.remove(&shard) {
            self.dropped_spans += spans.dropped();
            if let Some(edges) = &mut self.edges {
                edges.finish(&mut spans, &self.options, now);
            }
        }
    }

    /// Called before shutdown: new series report their values at once, because no later sample will be taken.
    pub fn end(&mut self) {
        self.is_ending = true;
    }

    /// Spans that were counted, or excluded by a filter policy.
    pub fn spans(&self) -> u64 {
        self.counted_spans
    }

    /// Spans that ended too long before they arrived, or in the future.
    pub fn late_spans(&self) -> u64 {
        self.late_spans
    }

    /// Edges that were counted.
    pub fn edges(&self) -> u64 {
        self.edges.as_ref().map_or(0, EdgeSets::edges)
    }

    /// Spans evicted before their pairing was settled, because there were too many.
    pub fn dropped_spans(&self) -> u64 {
        self.dropped_spans + self.recent.values().map(ShardSpans::dropped).sum::<u64>()
    }

    /// Label sets that are admitted.
    pub fn label_sets(&self) -> usize {
        self.spans.as_ref().map_or(0, SpanSets::admitted)
            + self.edges.as_ref().map_or(0, EdgeSets::admitted)
            + self.hosts.as_ref().map_or(0, HostSets::admitted)
    }

    /// Label sets that are counted in an overflow set, because of the cardinality limit.
    pub fn overflowed(&self) -> usize {
        self.overflowed_sets().map(|(_, sets)| sets).sum()
    }
}

fn weight_rules(options: &Options) -> (WeightRule, WeightRule) {
    let (spans, edges) = (&options.generator.span_metrics, &options.generator.service_graphs);
    (
        WeightRule::new(spans.enable_tracestate_span_multiplier, &spans.span_multiplier_key),
        WeightRule::new(edges.enable_tracestate_span_multiplier, &edges.span_multiplier_key),
    )
}

/// The inclusive range of end times in which a span that arrived at `arrived` is counted.
fn timely_ends(now: Now, arrived: Duration, late_max: Duration) -> (u64, u64) {
    let nanos = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    let arrived_unix_nanos = now.unix_ms.saturating_mul(1_000_000);
    let arrived_unix_nanos = arrived_unix_nanos.saturating_sub(nanos(now.monotonic.saturating_sub(arrived)));
    (
        arrived_unix_nanos.saturating_sub(nanos(late_max)),
        arrived_unix_nanos.saturating_add(nanos(late_max)),
    )
}
