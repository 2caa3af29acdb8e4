//! The node's span metrics counters, by tenant, for the spans that it proposed.
//!
//! Owns [`SpanCounters`]. The shards ([`shard::live::span_counter`]) submit their rows when the series are read, when spans
//! are flushed to a block, and when leadership moves. Settings are read each time, so a change takes effect at once.
//!
//! Lock order: shard, table, tenant's counters.

mod redaction;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use catalog::GroupKey;
use lifecycle::Erasures;
use model::{Clock, TenantId};
use parking_lot::{Mutex, RwLock};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use settings::{LimitSettings, SpanMetricsSettings};
use shard::live::head::HeadChunk;
use shard::live::shard_state::Shard;
use shard::live::span_counter::{RowsToCount, SpanCounter};
use span_metrics::{Memory, Now, Options, Series, ShardKey, TableCache, TenantCounters};

use self::redaction::Redaction;
use crate::redactors::{Purpose, Redactors};
use telemetry::metrics::encode_values;

/// Rows counted per lock acquisition. Appends to the table and readers of the counters wait for one slice, which takes
/// under a millisecond.
const SLICE_ROWS: u32 = 8192;

pub struct SpanCounters {
    settings: Arc<ArcSwap<SpanMetricsSettings>>,
    enablement: ArcSwap<Enablement>,
    limits: Arc<ArcSwap<LimitSettings>>,
    erasures: Arc<Erasures>,
    redactors: Arc<Redactors>,
    clock: Arc<dyn Clock>,
    memory: Arc<Memory>,
    tenants: RwLock<HashMap<TenantId, Arc<Mutex<TenantState>>>>,
    /// The part of the node's own counters that departed tenants have contributed.
    departed: Mutex<Totals>,
    shards: Mutex<Vec<Weak<Shard>>>,
}

/// The node's own counters, over tenants.
#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    late_spans: u64,
    edges: u64,
    dropped_spans: u64,
}

impl Totals {
    fn add(&mut self, counters: &TenantCounters) {
        self.late_spans += counters.late_spans();
        self.edges += counters.edges();
        self.dropped_spans += counters.dropped_spans();
    }
}

/// Which tenants have span metrics enabled. Checked for each batch of spans, so it is computed once per change of the
/// settings.
struct Enablement {
    settings: Arc<SpanMetricsSettings>,
    by_default: bool,
    tenants: HashMap<String, bool>,
}

impl Enablement {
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
struct TenantState {
    counters: TenantCounters,
    settings: Arc<SpanMetricsSettings>,
    /// The queries of `erase` that every counted span was checked against.
    erase: Vec<String>,
    /// When the tenant's series were last scraped, on the monotonic clock; `None` if never, or not since
    /// [`SpanCounters::end`].
    last_scrape: Option<Duration>,
}

/// The numbers of one tenant's label sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LabelSetCounts {
    /// Label sets that have series of their own.
    pub distinct: u64,
    /// Label sets that share the overflow series, because of the cardinality limit.
    pub overflowed: u64,
}

impl std::fmt::Debug for SpanCounters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SpanCounters")
            .field("memory", &self.memory)
            .finish_non_exhaustive()
    }
}

impl SpanCounters {
    /// The memory of the counters, and of the recent spans kept for the service graph.
    pub fn heap_bytes(&self) -> usize {
        self.memory.bytes()
    }

    pub fn new(
        settings: Arc<ArcSwap<SpanMetricsSettings>>,
        limits: Arc<ArcSwap<LimitSettings>>,
        erasures: Arc<Erasures>,
        redactors: Arc<Redactors>,
        clock: Arc<dyn Clock>,
        bytes_max: usize,
    ) -> Self {
        Self {
            enablement: ArcSwap::from_pointee(Enablement::new(settings.load_full())),
            settings,
            limits,
            erasures,
            redactors,
            clock,
            memory: Memory::new(bytes_max),
            tenants: RwLock::default(),
            departed: Mutex::default(),
            shards: Mutex::default(),
        }
    }

    /// The settings in effect.
    pub fn settings(&self) -> Arc<SpanMetricsSettings> {
        self.settings.load_full()
    }

    fn is_on(&self, tenant: &TenantId) -> bool {
        self.refreshed().is_on(tenant.as_str())
    }

    fn refreshed(&self) -> Guard<Arc<Enablement>> {
        let settings = self.settings.load();
        if !Arc::ptr_eq(&settings, &self.enablement.load().settings) {
            let enablement = Enablement::new(Arc::clone(&settings));
            self.tenants
                .write()
                .retain(|tenant, _| enablement.is_on(tenant.as_str()));
            self.enablement.store(Arc::new(enablement));
        }
        self.enablement.load()
    }

    /// The number of spans counted since the node started, including late ones.
    pub fn counted_spans(&self) -> u64 {
        self.count_all();
        let all = self.all().into_iter();
        all.map(|(_, state)| {
            let state = state.lock();
            state.counters.spans() + state.counters.late_spans()
        })
        .sum()
    }

    /// The span counter for one shard.
    pub fn of_shard(self: &Arc<Self>, key: GroupKey) -> Arc<dyn SpanCounter> {
        Arc::new(ShardCounter {
            counters: Arc::clone(self),
            shard: ShardKey((u64::from(key.shard.0) << 32) ^ key.generation.0),
        })
    }

    /// Registers a shard whose spans are counted when the series are read.
    pub fn watch(&self, shard: &Arc<Shard>) {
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
            let series = self.with_tenant(&tenant, |state| state.counters.collect(self.now()))?;
            Some((tenant, series))
        };
        all.into_iter().filter_map(series).collect()
    }

    /// The series of one tenant for a scrape; `None` if span metrics are disabled for it.
    pub fn collect_of(&self, tenant: &TenantId) -> Option<Vec<Series>> {
        if !self.is_on(tenant) {
            return None;
        }
        self.count_all();
        let series = self.with_tenant(tenant, |state| {
            let now = self.now();
            state.last_scrape = Some(now.monotonic);
            state.counters.collect(now)
        });
        Some(series.unwrap_or_default())
    }

    /// Tenants that were scraped at or after `since`, on the monotonic clock. After [`Self::end`] only later scrapes
    /// count.
    pub fn scraped_since(&self, since: Duration) -> HashSet<TenantId> {
        let all = self.all().into_iter();
        let read = all.filter(|(_, state)| state.lock().last_scrape.is_some_and(|read| read >= since));
        read.map(|(tenant, _)| tenant).collect()
    }

    /// The label of exemplars that holds the trace id.
    pub fn exemplar_label(&self, tenant: &TenantId) -> String {
        self.settings.load().of(tenant.as_str()).exemplar_label
    }

    /// Whether span metrics are enabled for any tenant.
    pub fn is_used(&self) -> bool {
        self.refreshed().is_used()
    }

    /// The label set counts of each tenant that has counters.
    pub fn label_sets(&self) -> Vec<(TenantId, LabelSetCounts)> {
        let all = self.all().into_iter();
        let counts = |state: &Mutex<TenantState>| {
            let state = state.lock();
            LabelSetCounts {
                distinct: state.counters.label_sets() as u64,
                overflowed: state.counters.overflowed() as u64,
            }
        };
        all.map(|(tenant, state)| (tenant, counts(&state))).collect()
    }

    /// Drops the counters of the tenants that `keep` rejects, and so ends their series.
    pub(crate) fn retain_tenants(&self, keep: impl Fn(&TenantId) -> bool) {
        let mut departed = self.departed.lock();
        let removed = Vec::from_iter(self.tenants.write().extract_if(|tenant, _| !keep(tenant)));
        for (_, state) in removed {
            departed.add(&state.lock().counters);
        }
    }

    /// Prepares for shutdown: new series report their values in the next [`Self::collect`], which is the last.
    pub fn end(&self) {
        for (_, state) in self.all() {
            let mut state = state.lock();
            state.counters.end();
            state.last_scrape = None;
        }
    }

    fn count_all(&self) {
        let shards: Vec<_> = self.shards.lock().iter().filter_map(Weak::upgrade).collect();
        shards.iter().for_each(|shard| shard.count_spans());
    }

    /// Calls `visit` with a tenant's counters, updated to the newest settings; `None` if it has none.
    fn with_tenant<T>(&self, tenant: &TenantId, visit: impl FnOnce(&mut TenantState) -> T) -> Option<T> {
        let state = Arc::clone(self.tenants.read().get(tenant)?);
        let mut state = state.lock();
        if !self.refresh(&mut state, tenant) {
            drop(state);
            self.tenants.write().remove(tenant);
            return None;
        }
        Some(visit(&mut state))
    }

    fn all(&self) -> Vec<(TenantId, Arc<Mutex<TenantState>>)> {
        let tenants = self.tenants.read();
        let all = tenants
            .iter()
            .map(|(tenant, state)| (tenant.clone(), Arc::clone(state)));
        all.collect()
    }

    /// Applies the newest settings; returns whether span metrics are still enabled for the tenant.
    fn refresh(&self, state: &mut TenantState, tenant: &TenantId) -> bool {
        let settings = self.settings.load_full();
        let erase = self.limits.load().erase_rules(tenant.as_str());
        let has_new_rule = erase.iter().any(|rule| !state.erase.contains(rule));
        state.erase = erase;
        if Arc::ptr_eq(&settings, &state.settings) && !has_new_rule {
            return true;
        }
        let Some(options) = Options::of(&settings, tenant.as_str()) else {
            return false;
        };
        if has_new_rule {
            // Any label may be text of a trace that the new rule erases.
            state.counters = TenantCounters::new(options, Arc::clone(&self.memory));
        } else if options != *state.counters.options() {
            state.counters.set_options(options, self.now());
        }
        state.settings = settings;
        true
    }

    /// The counters of a tenant, created on first use; `None` if span metrics are disabled for it.
    fn of(&self, tenant: &TenantId) -> Option<Arc<Mutex<TenantState>>> {
        if let Some(state) = self.tenants.read().get(tenant) {
            return Some(Arc::clone(state));
        }
        let settings = self.settings.load_full();
        let options = Options::of(&settings, tenant.as_str())?;
        let mut tenants = self.tenants.write();
        let state = tenants.entry(tenant.clone()).or_insert_with(|| {
            let counters = TenantCounters::new(options, Arc::clone(&self.memory));
            Arc::new(Mutex::new(TenantState {
                counters,
                settings,
                erase: self.limits.load().erase_rules(tenant.as_str()),
                last_scrape: None,
            }))
        });
        Some(Arc::clone(state))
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

    fn count(&self, tenant: &TenantId, chunk: &HeadChunk, uncounted: &[RowsToCount]) {
        let Some(state) = self.counters.of(tenant) else {
            return;
        };
        let mut notes = TableCache::default();
        let hiding = self.counters.erasures.hiding(tenant, &self.counters.limits.load());
        let has_rules = hiding.is_lost || !hiding.rules.is_empty();
        let with_hashes = |rule: &str| Some(self.counters.redactors.query(tenant, rule, Purpose::Erase).ok()?.text);
        let classifying = || {
            let rules = crate::classification::shared_rules(&self.counters.limits.load(), std::slice::from_ref(tenant));
            query::budget::Budget::default().with_rules(rules).for_tenant(tenant)
        };
        let redaction = has_rules
            .then(|| Redaction::new(&chunk.table(), &hiding, with_hashes, classifying))
            .flatten();
        let slices = uncounted.iter().flat_map(|RowsToCount { rows, arrived }| {
            let starts = rows.clone().step_by(SLICE_ROWS as usize);
            starts.map(|start| (start..rows.end.min(start.saturating_add(SLICE_ROWS)), *arrived))
        });
        for (slice, arrived) in slices {
            let table = chunk.table();
            let mut state = state.lock();
            // A rule that was added meanwhile has reset the counters, and these rows were not checked against it.
            if !self.counters.refresh(&mut state, tenant) || state.erase.iter().any(|rule| !hiding.rules.contains(rule))
            {
                return;
            }
            let (counters, now) = (&mut state.counters, self.counters.now());
            let Some(redaction) = &redaction else {
                counters.count(self.shard, &table, slice, &mut notes, arrived, now);
                continue;
            };
            let (runs, redacted) = redaction.divide(&table, slice);
            for run in runs {
                counters.count(self.shard, &table, run, &mut notes, arrived, now);
            }
            if !redacted.is_empty() {
                let rows = 0..redacted.len() as u32;
                counters.count(self.shard, &redacted, rows, &mut TableCache::default(), arrived, now);
            }
        }
    }

    fn on_leadership_lost(&self) {
        for (_, state) in self.counters.all() {
            let now = self.counters.now();
            state.lock().counters.on_leadership_lost(self.shard, now);
        }
    }
}

/// The node's own metrics about the counters.
#[derive(Debug)]
pub struct OwnMetrics(pub(crate) Arc<SpanCounters>);

impl Collector for OwnMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let departed = self.0.departed.lock();
        let mut totals = *departed;
        let mut label_sets = 0;
        for (_, state) in self.0.all() {
            let state = state.lock();
            label_sets += state.counters.label_sets() as u64;
            totals.add(&state.counters);
        }
        drop(departed);
        let gauges = [
            (
                "span_metrics_label_sets",
                "Label sets of metrics from spans that have series of their own",
                label_sets,
            ),
            (
                "span_metrics_bytes",
                "Memory of metrics from spans",
                self.0.heap_bytes() as u64,
            ),
        ];
        let counters = [
            (
                "span_metrics_late_spans",
                "Spans that metrics leave out because they ended too long before they arrived, or in the future",
                totals.late_spans,
            ),
            (
                "span_metrics_edges",
                "Requests between services that were counted",
                totals.edges,
            ),
            (
                "span_metrics_dropped_halves",
                "Spans evicted while waiting for the other side of a request, because too many were waiting",
                totals.dropped_spans,
            ),
        ];
        encode_values(&mut encoder, &gauges, &counters)
    }
}
