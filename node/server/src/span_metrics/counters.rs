//! The node's span metrics counters, by tenant, for the spans that it proposed.
//!
//! Owns [`SpanCounters`]. Rows come from the shards ([`shard::span_counter`]): when the series are read, when spans
//! become a block, and when another node takes over. Settings are read each time, so a change is in effect at once.
//!
//! Locks are taken in one order: a shard's, a table's, a tenant's counters.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use catalog::GroupKey;
use model::{Clock, TenantId};
use parking_lot::{Mutex, RwLock};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use settings::SpanMetricsSettings;
use shard::head::HeadChunk;
use shard::shard_state::Shard;
use shard::span_counter::{SpanCounter, Uncounted};
use span_metrics::{Memory, Now, Options, Series, ShardKey, TableNotes, TenantCounters};

use crate::telemetry::metrics::encode_values;

/// Rows that are counted at once. Appends to the table and readers of the counters wait for so many: below a millisecond.
const SLICE: u32 = 8192;

pub struct SpanCounters {
    settings: Arc<ArcSwap<SpanMetricsSettings>>,
    switches: ArcSwap<Switches>,
    clock: Arc<dyn Clock>,
    memory: Arc<Memory>,
    tenants: RwLock<HashMap<TenantId, Arc<Mutex<Counted>>>>,
    shards: Mutex<Vec<Weak<Shard>>>,
}

/// Which tenants have span metrics enabled. Asked for each batch of spans, so it is worked out once per change of the
/// settings.
struct Switches {
    settings: Arc<SpanMetricsSettings>,
    by_default: bool,
    tenants: HashMap<String, bool>,
}

impl Switches {
    fn new(settings: Arc<SpanMetricsSettings>) -> Self {
        let of = |tenant: &str| settings.of(tenant).makes_any();
        Self {
            // No tenant has this name.
            by_default: of(""),
            tenants: settings
                .tenants
                .keys()
                .map(|tenant| (tenant.clone(), of(tenant)))
                .collect(),
            settings,
        }
    }

    fn is_used(&self) -> bool {
        self.by_default || self.tenants.values().any(|is_on| *is_on)
    }

    fn is_on(&self, tenant: &str) -> bool {
        self.tenants.get(tenant).copied().unwrap_or(self.by_default)
    }
}

/// One tenant's counters, and the settings that they follow.
struct Counted {
    counters: TenantCounters,
    settings: Arc<SpanMetricsSettings>,
    /// When its page was last read, on the monotonic clock; `None` if it was not, or not since the end.
    read: Option<Duration>,
}

/// Label sets of one tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LabelSetCounts {
    /// Counted apart from others.
    pub(crate) apart: u64,
    /// Counted together, because there are too many.
    pub(crate) overflowed: u64,
}

impl std::fmt::Debug for SpanCounters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SpanCounters")
            .field("memory", &self.memory)
            .finish_non_exhaustive()
    }
}

impl SpanCounters {
    pub fn new(settings: Arc<ArcSwap<SpanMetricsSettings>>, clock: Arc<dyn Clock>, bytes_max: usize) -> Self {
        Self {
            switches: ArcSwap::from_pointee(Switches::new(settings.load_full())),
            settings,
            clock,
            memory: Memory::new(bytes_max),
            tenants: RwLock::default(),
            shards: Mutex::default(),
        }
    }

    /// The settings in effect.
    pub(crate) fn settings(&self) -> Arc<SpanMetricsSettings> {
        self.settings.load_full()
    }

    fn is_on(&self, tenant: &TenantId) -> bool {
        self.refreshed().is_on(tenant.as_str())
    }

    fn refreshed(&self) -> Guard<Arc<Switches>> {
        let settings = self.settings.load();
        if !Arc::ptr_eq(&settings, &self.switches.load().settings) {
            let switches = Switches::new(Arc::clone(&settings));
            self.tenants.write().retain(|tenant, _| switches.is_on(tenant.as_str()));
            self.switches.store(Arc::new(switches));
        }
        self.switches.load()
    }

    /// Spans that were counted since the node started, those that came too late included.
    pub fn counted_spans(&self) -> u64 {
        self.count_all();
        let all = self.all().into_iter();
        all.map(|(_, counted)| {
            let counted = counted.lock();
            counted.counters.spans() + counted.counters.late_spans()
        })
        .sum()
    }

    /// The span counter for one shard.
    pub(crate) fn of_shard(self: &Arc<Self>, key: GroupKey) -> Arc<dyn SpanCounter> {
        Arc::new(ShardCounter {
            counters: Arc::clone(self),
            shard: ShardKey((u64::from(key.shard.0) << 32) ^ key.generation.0),
        })
    }

    /// Registers a shard whose spans are counted when the series are read.
    pub(crate) fn watch(&self, shard: &Arc<Shard>) {
        let mut shards = self.shards.lock();
        shards.retain(|known| known.strong_count() > 0);
        shards.push(Arc::downgrade(shard));
    }

    /// All series of all tenants, as they are now. CPU-bound: call it off the I/O threads.
    pub fn collect(&self) -> Vec<(TenantId, Vec<Series>)> {
        self.count_all();
        let mut all: Vec<_> = self.all().into_iter().map(|(tenant, _)| tenant).collect();
        all.sort();
        let series = |tenant: TenantId| {
            let series = self.with_tenant(&tenant, |counted| counted.counters.collect(self.now()))?;
            Some((tenant, series))
        };
        all.into_iter().filter_map(series).collect()
    }

    /// The series of one tenant for a scrape; `None` if nothing is counted for it.
    pub fn collect_of(&self, tenant: &TenantId) -> Option<Vec<Series>> {
        if !self.is_on(tenant) {
            return None;
        }
        self.count_all();
        let series = self.with_tenant(tenant, |counted| {
            let now = self.now();
            counted.read = Some(now.monotonic);
            counted.counters.collect(now)
        });
        Some(series.unwrap_or_default())
    }

    /// Tenants whose page was read since then, on the monotonic clock. After [`Self::end`] only later readers count.
    pub(crate) fn read_since(&self, since: Duration) -> HashSet<TenantId> {
        let all = self.all().into_iter();
        let read = all.filter(|(_, counted)| counted.lock().read.is_some_and(|read| read >= since));
        read.map(|(tenant, _)| tenant).collect()
    }

    /// The label of exemplars that holds the trace id.
    pub(crate) fn exemplar_label(&self, tenant: &TenantId) -> String {
        self.settings.load().of(tenant.as_str()).exemplar_label
    }

    /// Whether span metrics are enabled for any tenant.
    pub(crate) fn is_used(&self) -> bool {
        self.refreshed().is_used()
    }

    /// Label sets of each tenant for which anything was counted.
    pub(crate) fn label_sets(&self) -> Vec<(TenantId, LabelSetCounts)> {
        let all = self.all().into_iter();
        let counts = |counted: &Mutex<Counted>| {
            let counted = counted.lock();
            LabelSetCounts {
                apart: counted.counters.label_sets() as u64,
                overflowed: counted.counters.overflowed() as u64,
            }
        };
        all.map(|(tenant, counted)| (tenant, counts(&counted))).collect()
    }

    /// The node is about to stop: new series show their values in the next [`Self::collect`], which is the last.
    pub fn end(&self) {
        for (_, counted) in self.all() {
            let mut counted = counted.lock();
            counted.counters.end();
            counted.read = None;
        }
    }

    fn count_all(&self) {
        let shards: Vec<_> = self.shards.lock().iter().filter_map(Weak::upgrade).collect();
        shards.iter().for_each(|shard| shard.count_spans());
    }

    /// Calls `look` with a tenant's counters, updated to the newest settings; `None` if it has none.
    fn with_tenant<T>(&self, tenant: &TenantId, look: impl FnOnce(&mut Counted) -> T) -> Option<T> {
        let counted = Arc::clone(self.tenants.read().get(tenant)?);
        let mut counted = counted.lock();
        if !self.refresh(&mut counted, tenant) {
            drop(counted);
            self.tenants.write().remove(tenant);
            return None;
        }
        Some(look(&mut counted))
    }

    fn all(&self) -> Vec<(TenantId, Arc<Mutex<Counted>>)> {
        let tenants = self.tenants.read();
        let all = tenants
            .iter()
            .map(|(tenant, counted)| (tenant.clone(), Arc::clone(counted)));
        all.collect()
    }

    /// Puts the newest settings in effect; says whether anything is still counted for the tenant.
    fn refresh(&self, counted: &mut Counted, tenant: &TenantId) -> bool {
        let settings = self.settings.load_full();
        if Arc::ptr_eq(&settings, &counted.settings) {
            return true;
        }
        let Some(options) = Options::of(&settings, tenant.as_str()) else {
            return false;
        };
        if options != *counted.counters.options() {
            counted.counters.set_options(options, self.now());
        }
        counted.settings = settings;
        true
    }

    /// The counters of a tenant; `None` if nothing is counted for it.
    fn of(&self, tenant: &TenantId) -> Option<Arc<Mutex<Counted>>> {
        if let Some(counted) = self.tenants.read().get(tenant) {
            return Some(Arc::clone(counted));
        }
        let settings = self.settings.load_full();
        let options = Options::of(&settings, tenant.as_str())?;
        let mut tenants = self.tenants.write();
        let counted = tenants.entry(tenant.clone()).or_insert_with(|| {
            let counters = TenantCounters::new(options, Arc::clone(&self.memory));
            Arc::new(Mutex::new(Counted {
                counters,
                settings,
                read: None,
            }))
        });
        Some(Arc::clone(counted))
    }

    fn now(&self) -> Now {
        Now {
            unix_ms: self.clock.unix_nanos() / 1_000_000,
            monotonic: self.clock.monotonic(),
        }
    }
}

/// Counts the spans of one shard.
#[derive(Debug)]
struct ShardCounter {
    counters: Arc<SpanCounters>,
    shard: ShardKey,
}

impl SpanCounter for ShardCounter {
    fn is_on(&self, tenant: &TenantId) -> bool {
        self.counters.is_on(tenant)
    }

    fn count(&self, tenant: &TenantId, chunk: &HeadChunk, uncounted: &[Uncounted]) {
        let Some(counted) = self.counters.of(tenant) else {
            return;
        };
        let mut notes = TableNotes::default();
        let slices = uncounted.iter().flat_map(|Uncounted { rows, arrived }| {
            let starts = rows.clone().step_by(SLICE as usize);
            starts.map(|start| (start..rows.end.min(start.saturating_add(SLICE)), *arrived))
        });
        for (slice, arrived) in slices {
            let table = chunk.table();
            let mut counted = counted.lock();
            if !self.counters.refresh(&mut counted, tenant) {
                return;
            }
            let now = self.counters.now();
            let counters = &mut counted.counters;
            counters.count(self.shard, &table, slice, &mut notes, arrived, now);
        }
    }

    fn let_go(&self) {
        for (_, counted) in self.counters.all() {
            let now = self.counters.now();
            counted.lock().counters.let_go(self.shard, now);
        }
    }
}

/// The node's own metrics about the counters.
#[derive(Debug)]
pub(crate) struct OwnMetrics(pub(crate) Arc<SpanCounters>);

impl Collector for OwnMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let (mut label_sets, mut late_spans, mut edges, mut dropped_spans) = (0, 0, 0, 0);
        for (_, counted) in self.0.all() {
            let counted = counted.lock();
            label_sets += counted.counters.label_sets() as u64;
            late_spans += counted.counters.late_spans();
            edges += counted.counters.edges();
            dropped_spans += counted.counters.dropped_spans();
        }
        let gauges = [
            (
                "span_metrics_label_sets",
                "Label sets of metrics from spans that are counted apart",
                label_sets,
            ),
            (
                "span_metrics_bytes",
                "Memory of metrics from spans",
                self.0.memory.bytes() as u64,
            ),
        ];
        let counters = [
            (
                "span_metrics_late_spans",
                "Spans that metrics leave out because they ended too long before they came, or in the future",
                late_spans,
            ),
            (
                "span_metrics_edges",
                "Requests between services that were counted",
                edges,
            ),
            (
                "span_metrics_dropped_halves",
                "Spans evicted while waiting for the other side of a request, because too many were waiting",
                dropped_spans,
            ),
        ];
        encode_values(&mut encoder, &gauges, &counters)
    }
}
