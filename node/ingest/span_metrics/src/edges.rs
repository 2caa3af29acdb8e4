//! The service graph (requests between services): the metrics `traces_service_graph_*`.
//!
//! A parent and its child form an edge if their services differ, regardless of their kinds, because a gateway may have
//! a single span. A client span and its child server span form an edge even within one service. If one endpoint sends
//! no span, its name is derived from the other span. This applies to databases, callers of a root span, and
//! uninstrumented peers ("virtual nodes").
//!
//! A queue is such a node. A producer without a consumer among its children has an edge to its queue, and each link of a
//! consumer is an edge from its queue. Neither needs the other span, so both are exact in any cluster; only the waiting
//! time does ([`crate::queue_waits`]).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hashbrown::HashMap;
use model::otlp::linked_spans;
use model::{SpanId, TraceId};
use settings::span_metrics::processors::Processor;

use crate::edge_labels::{EdgeLabels, is_message};
use crate::endpoint_slots::{EndpointSlots, Slot, SlottedEndpoint};
use crate::endpoints::{EdgeEndpoint, EndpointInterner, EndpointRules, PRODUCER, Role};
use crate::histogram::{Durations, HistogramForm, seconds};
use crate::label_cache::{LabelCache, SpanValues};
use crate::label_sets::{LabelSets, Now, SeriesStart, SetId, SetSize};
use crate::memory::{Budgets, Memory};
use crate::operations::Operations;
use crate::options::Options;
use crate::page_text::PageText;
use crate::queue_waits::{Message, ProducerKey, QueueWaits};
use crate::recent_spans::{Millis, Outcome, RecentSpan, RecentSpans};
use crate::series::{Exemplar, Series, Value};
use crate::slice::Slice;
use crate::weights::{PackedParts, Weights, spans};

/// Maximum number of endpoint pairs whose label set is cached.
const SET_CACHE_MAX: usize = 20_000;

/// Span flags that indicate whether its parent is in another process: a validity bit and the value.
const REMOTE_KNOWN: u32 = 0x100;
const REMOTE: u32 = 0x200;

/// One span of an edge whose other span is not paired with it yet. `S` is a [`Slot`] while it is stored, else a reference.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PendingEdge<S> {
    endpoint: S,
    start: u64,
    nanos: u64,
    parts: PackedParts,
}

impl<S> PendingEdge<S> {
    /// The same span with another representation of its endpoint.
    fn with_endpoint<T>(&self, endpoint: T) -> PendingEdge<T> {
        PendingEdge {
            endpoint,
            start: self.start,
            nanos: self.nanos,
            parts: self.parts,
        }
    }
}

type StoredEdge = PendingEdge<Slot>;

impl StoredEdge {
    fn resolve<'a>(&self, endpoints: &'a EndpointSlots) -> Option<PendingEdge<&'a EdgeEndpoint>> {
        Some(self.with_endpoint(endpoints.get(self.endpoint)?))
    }
}

// Pairing visits spans at random, so each has the size of one cache line.
const _: () = assert!(RecentSpans::<StoredEdge>::BYTES == 64);

/// Recent spans of one shard, with their endpoints.
#[derive(Debug)]
pub(crate) struct ShardSpans {
    recent: RecentSpans<StoredEdge>,
    endpoints: EndpointSlots,
}

impl ShardSpans {
    pub(crate) fn new(memory: &Arc<Memory>) -> Self {
        Self {
            recent: RecentSpans::new(memory),
            endpoints: EndpointSlots::default(),
        }
    }

    /// Spans evicted before their pairing was settled.
    pub(crate) fn dropped(&self) -> u64 {
        self.recent.dropped()
    }
}

/// A row of a slice whose endpoint is known.
struct ClassifiedRow {
    offset: u32,
    slot: Slot,
    serves: bool,
    may_be_alone: bool,
}

/// Copies ids and times. This loop is separate from the look-ups of endpoints, whose mispredicted branches would stall
/// its loads.
fn recent_spans(
    slice: &Slice<'_>,
    rows: &[ClassifiedRow],
    weights: &Weights,
    arrived: Millis,
) -> impl Iterator<Item = RecentSpan<StoredEdge>> {
    let table = slice.table;
    let (traces, trace_of_row, flags) = (
        table.traces(),
        slice.rows_of(table.trace()),
        slice.rows_of(table.flags()),
    );
    let (span_ids, parent_ids) = (slice.rows_of(table.span_id()), slice.rows_of(table.parent_span_id()));
    let (starts, durations) = (
        slice.rows_of(table.start_unix_nanos()),
        slice.rows_of(table.duration_nanos()),
    );
    rows.iter().map(move |row| {
        let at = row.offset as usize;
        // The span's parent is in the same process, so there is no edge between them.
        let is_local = (flags[at] & (REMOTE_KNOWN | REMOTE) == REMOTE_KNOWN) & !row.serves;
        RecentSpan {
            trace: traces[trace_of_row[at] as usize],
            own: span_ids[at],
            parent: if is_local { [0; 8] } else { parent_ids[at] },
            arrived,
            serves: row.serves,
            may_be_alone: row.may_be_alone,
            edge: PendingEdge {
                endpoint: row.slot,
                start: starts[at],
                nanos: durations[at].max(0).cast_unsigned(),
                parts: PackedParts::new(weights.of(at)),
            },
        }
    })
}

/// Whether a parent and its child are two endpoints of a request or message.
fn is_edge(parent: &EdgeEndpoint, child: &EdgeEndpoint) -> bool {
    let is_call = parent.role == Role::Calls && child.role == Role::Serves;
    is_call || parent.service != child.service
}

/// The counters of one edge.
#[derive(Debug)]
struct Totals {
    /// Weighted.
    requests: u64,
    /// The weighted count of requests that failed on either endpoint.
    failed: Option<(SeriesStart, u64)>,
    server: Durations,
    client: Durations,
    /// From the producer's end to the consumer's start.
    messaging: Option<(SeriesStart, Durations)>,
}

impl Totals {
    fn observe_wait(&mut self, form: &HistogramForm, nanos: u64, parts: u64, trace: TraceId, now: Now) {
        let begin = || (SeriesStart::new(now), Durations::new(form));
        let (_, durations) = self.messaging.get_or_insert_with(begin);
        observe(durations, form, nanos, parts, trace, now);
    }
}

/// The label sets and counters of one tenant's service graph.
#[derive(Debug)]
pub(crate) struct EdgeSets {
    rules: EndpointRules,
    endpoints: EndpointInterner,
    wait: Duration,
    labels: EdgeLabels,
    form: HistogramForm,
    /// When the histograms last changed their form; `None` if they never did.
    form_since: Option<SeriesStart>,
    has_messaging: bool,
    waits: QueueWaits,
    sets: LabelSets<Totals>,
    /// Cache of label sets by the ids of both endpoints (0 for an endpoint without spans). Valid for one version of
    /// `sets`.
    set_cache: HashMap<(u64, u64), SetId>,
    set_cache_version: u64,
    /// When `set_cache` was last cleared because of its age, on the monotonic clock.
    set_cache_cleared_at: Duration,
    edges: u64,
    names: Names,
}

/// Metric names; `None` for a disabled metric.
#[derive(Debug)]
struct Names {
    requests: Option<Arc<str>>,
    failed: Arc<str>,
    server: Option<Arc<str>>,
    client: Option<Arc<str>>,
    messaging: Arc<str>,
    info: Option<Arc<str>>,
}

impl Names {
    fn new(options: &Options) -> Self {
        let if_enabled = |part, name: &str| options.generator.makes(part).then(|| Arc::from(name));
        Self {
            requests: if_enabled(Processor::ServiceGraphsRequest, "traces_service_graph_request_total"),
            failed: "traces_service_graph_request_failed_total".into(),
            server: if_enabled(
                Processor::ServiceGraphsLatency,
                "traces_service_graph_request_server_seconds",
            ),
            client: if_enabled(
                Processor::ServiceGraphsLatency,
                "traces_service_graph_request_client_seconds",
            ),
            messaging: "traces_service_graph_request_messaging_system_seconds".into(),
            info: if_enabled(
                Processor::ServiceGraphsConnectionInfo,
                "traces_service_graph_connection_info",
            ),
        }
    }
}

impl EdgeSets {
    /// `None` if all service graph metrics are disabled.
    pub(crate) fn new(options: &Options, budgets: &Budgets) -> Option<Self> {
        let processor = &options.generator.service_graphs;
        let names = Names::new(options);
        let is_enabled = names.requests.is_some() || names.server.is_some() || names.info.is_some();
        is_enabled.then(|| Self {
            rules: EndpointRules::new(processor),
            endpoints: EndpointInterner::default(),
            wait: processor.wait.duration(),
            labels: EdgeLabels::new(processor),
            form: HistogramForm::new(options.generator.histograms, &processor.histogram_buckets),
            form_since: None,
            has_messaging: processor.enable_messaging_system_latency_histogram,
            waits: QueueWaits::new(&budgets.memory),
            sets: LabelSets::new("client", budgets),
            set_cache: HashMap::new(),
            set_cache_version: 0,
            set_cache_cleared_at: Duration::ZERO,
            edges: 0,
            names,
        })
    }

    /// Inherits the counts from before a change of options. Histograms whose form changed restart at 0.
    pub(crate) fn inherit_from(&mut self, before: Self, now: Now) {
        (self.sets, self.edges, self.form_since) = (before.sets, before.edges, before.form_since);
        if before.labels == self.labels {
            self.waits = before.waits;
        }
        if before.form != self.form {
            let form = &self.form;
            self.sets.change_values(self.size(true), |totals| {
                totals.server = Durations::new(form);
                totals.client = Durations::new(form);
                if let Some(messaging) = &mut totals.messaging {
                    *messaging = (SeriesStart::new(now), Durations::new(form));
                }
            });
            self.form_since = Some(SeriesStart::new(now));
        }
    }

    /// The size of one label set. An edge from a queue has the histogram of waits even if no other edge has.
    fn size(&self, is_from_queue: bool) -> SetSize {
        let Names {
            requests,
            failed,
            server,
            client,
            messaging,
            info,
        } = &self.names;
        let mut text = PageText::default();
        for name in requests.iter().chain(requests.as_ref().map(|_| failed)).chain(info) {
            text = text.single(name);
        }
        let messaging = (self.has_messaging || is_from_queue).then_some(messaging);
        for name in server.iter().chain(client).chain(messaging) {
            text = text.histogram(name, &self.form);
        }
        SetSize {
            heap: self.form.heap_bytes() * 2,
            text,
        }
    }

    pub(crate) fn label_cache(&self) -> LabelCache<Option<SlottedEndpoint>> {
        LabelCache::new(Arc::clone(&self.rules.sources))
    }

    /// Buffers the spans of a slice. Their edges are counted by [`Self::settle`].
    #[expect(
        clippy::too_many_arguments,
        reason = "takes the state of the table, the shard and the node"
    )]
    pub(crate) fn count(
        &mut self,
        slice: &Slice<'_>,
        operations: &Operations,
        label_cache: &mut LabelCache<Option<SlottedEndpoint>>,
        weights: &Weights,
        spans: &mut ShardSpans,
        arrived: Duration,
        options: &Options,
        now: Now,
    ) {
        if spans.recent.is_full() {
            self.settle(spans, arrived, options, now);
        }
        let ShardSpans { recent, endpoints } = spans;
        let mut values = label_cache.begin_slice(slice, operations);
        let are_all_timely = slice.late_spans() + slice.unfinished_spans() == 0;
        let mut rows = Vec::with_capacity(operations.of_rows().len());
        for (row, operation) in (slice.start..slice.end).zip(operations.of_rows()) {
            if !are_all_timely && !slice.timing(row as usize).is_some_and(|timing| timing.is_timely) {
                continue;
            }
            let cache_key = (*operation, row);
            let combination = label_cache.find(cache_key, &mut values).or_else(|| {
                let intern = |endpoint| SlottedEndpoint::new(self.endpoints.intern(endpoint));
                let make = |span_values: &SpanValues<'_>| self.rules.of(span_values).map(intern);
                label_cache.add(slice, operations, cache_key, &mut values, make)
            });
            let Some(slotted) = combination.and_then(|combination| label_cache.value_mut(combination)?.as_mut()) else {
                continue;
            };
            let number = recent.next_number().wrapping_add(rows.len() as u32);
            let slot = endpoints.hold(slotted, number, |number| recent.is_evicted(number));
            let EdgeEndpoint {
                role,
                database,
                peer,
                is_messaging,
                ..
            } = &*slotted.endpoint;
            if *is_messaging {
                let parts = weights.of((row - slice.start) as usize);
                self.count_messages(slice, row, &slotted.endpoint, parts, arrived, options, now);
            }
            rows.push(ClassifiedRow {
                offset: row - slice.start,
                slot,
                serves: *role == Role::Serves,
                may_be_alone: (*role == Role::Calls) & (database.is_some() | peer.is_some() | is_messaging),
            });
        }
        let added = recent.extend(recent_spans(slice, &rows, weights, Millis::new(arrived)));
        for root in added.iter().filter(|span| span.parent == [0; 8] && span.serves) {
            if let Some(server) = root.edge.resolve(endpoints).filter(|edge| !edge.endpoint.is_messaging) {
                self.count_edge(root.trace, None, Some(server), options, now);
            }
        }
    }

    /// Records a producer, or counts the edges from a consumer's queue.
    #[expect(clippy::too_many_arguments, reason = "takes a span and the state of the node")]
    fn count_messages(
        &mut self,
        slice: &Slice<'_>,
        row: u32,
        endpoint: &Arc<EdgeEndpoint>,
        parts: u64,
        arrived: Duration,
        options: &Options,
        now: Now,
    ) {
        let span = slice.table.parts(row);
        let (trace, start) = (TraceId(span.trace_id), span.start_unix_nanos);
        let nanos = span.duration_nanos.max(0).cast_unsigned();
        if span.kind == PRODUCER {
            let key = ProducerKey::new(trace, SpanId(span.span_id));
            return self.waits.add_producer(key, start.saturating_add(nanos), arrived);
        }
        // A link to the parent repeats the edge that pairing finds.
        let is_own = |(to, id): &(TraceId, SpanId)| *to == trace && [span.span_id, span.parent_span_id].contains(&id.0);
        let mut messages = 0;
        for (to, id) in linked_spans(span.links).filter(|link| !is_own(link) && !endpoint.is_filtered) {
            messages += 1;
            let message = Message {
                producer: ProducerKey::new(to, id),
                consumer: Arc::clone(endpoint),
                trace,
                start_unix_nanos: start,
                parts,
                arrived,
            };
            if let Some((message, nanos)) = self.waits.add_message(message) {
                self.count_wait(&message, nanos, options, now);
            }
        }
        let is_root = span.parent_span_id == [0; 8] && endpoint.queue.is_some();
        let consumer = PendingEdge {
            endpoint: &**endpoint,
            start,
            nanos,
            parts: PackedParts::new(parts),
        };
        for _ in 0..messages.max(u32::from(is_root)) {
            self.count_edge(trace, None, Some(consumer), options, now);
        }
    }

    /// Counts the waits of messages whose producers arrived after their consumers.
    pub(crate) fn settle_waits(&mut self, options: &Options, now: Now) {
        for (message, nanos) in self.waits.settle(now.monotonic, self.wait) {
            self.count_wait(&message, nanos, options, now);
        }
    }

    fn count_wait(&mut self, message: &Message, nanos: u64, options: &Options, now: Now) {
        let set = self.set_of(None, Some(&message.consumer), options, now);
        if let Some(totals) = self.sets.count(set, now) {
            totals.observe_wait(&self.form, nanos, message.parts, message.trace, now);
        }
    }

    /// Counts the edges of buffered spans, and the virtual nodes of spans whose wait has expired. Every span that
    /// arrived before `until` must be buffered.
    pub(crate) fn settle(&mut self, spans: &mut ShardSpans, until: Duration, options: &Options, now: Now) {
        let ShardSpans { recent, endpoints } = spans;
        let wait = self.wait;
        let on_outcome =
            |trace, outcome: Outcome<'_, StoredEdge>| self.count_outcome(trace, outcome, endpoints, options, now);
        recent.settle(until, wait, is_edge_of(endpoints), on_outcome);
        endpoints.shrink(|number| recent.is_evicted(number));
    }

    /// Settles all remaining spans once no more will arrive.
    pub(crate) fn finish(&mut self, spans: &mut ShardSpans, options: &Options, now: Now) {
        let ShardSpans { recent, endpoints } = spans;
        let wait = self.wait;
        let on_outcome =
            |trace, outcome: Outcome<'_, StoredEdge>| self.count_outcome(trace, outcome, endpoints, options, now);
        recent.finish(wait, is_edge_of(endpoints), on_outcome);
        endpoints.shrink(|number| recent.is_evicted(number));
    }

    fn count_outcome(
        &mut self,
        trace: TraceId,
        outcome: Outcome<'_, StoredEdge>,
        endpoints: &EndpointSlots,
        options: &Options,
        now: Now,
    ) {
        match outcome {
            Outcome::Paired(client, server) => {
                let (client, server) = (client.resolve(endpoints), server.resolve(endpoints));
                if let Some(client) = client {
                    client.endpoint.has_callee_spans.store(true, Ordering::Relaxed);
                }
                self.count_edge(trace, client, server, options, now);
            }
            Outcome::Alone { edge, is_early } => {
                let Some(client) = edge.resolve(endpoints) else { return };
                // A span that is evicted early counts only if it called a database or a queue that has never sent a span.
                let endpoint = client.endpoint;
                let is_uninstrumented = (endpoint.database.is_some() || endpoint.is_messaging)
                    && !endpoint.has_callee_spans.load(Ordering::Relaxed);
                if !is_early || is_uninstrumented {
                    self.count_edge(trace, Some(client), None, options, now);
                }
            }
        }
    }

    fn count_edge(
        &mut self,
        trace: TraceId,
        client: Option<PendingEdge<&EdgeEndpoint>>,
        server: Option<PendingEdge<&EdgeEndpoint>>,
        options: &Options,
        now: Now,
    ) {
        let is_filtered = |edge: PendingEdge<&EdgeEndpoint>| edge.endpoint.is_filtered;
        if client.is_some_and(is_filtered) || server.is_some_and(is_filtered) {
            return;
        }
        let set = self.set_of(
            client.map(|edge| edge.endpoint),
            server.map(|edge| edge.endpoint),
            options,
            now,
        );
        self.edges += 1;
        let form = &self.form;
        let Some(totals) = self.sets.count(set, now) else {
            return;
        };
        let parts_of = |edge: Option<PendingEdge<&EdgeEndpoint>>| edge.map_or(0, |edge| edge.parts.get());
        let parts = parts_of(client).max(parts_of(server));
        totals.requests = totals.requests.saturating_add(parts);
        let is_error = |edge: PendingEdge<&EdgeEndpoint>| edge.endpoint.is_error;
        if client.is_some_and(is_error) || server.is_some_and(is_error) {
            let (_, failed) = totals.failed.get_or_insert_with(|| (SeriesStart::new(now), 0));
            *failed = failed.saturating_add(parts);
        }
        // For a database that sends no spans, the server duration is the client's.
        let of_server = server.or(client.filter(|client| client.endpoint.database.is_some()));
        let nanos_of = |edge: Option<PendingEdge<&EdgeEndpoint>>| edge.map_or(0, |edge| edge.nanos);
        observe(&mut totals.client, form, nanos_of(client), parts, trace, now);
        observe(&mut totals.server, form, nanos_of(of_server), parts, trace, now);
        if self.has_messaging
            && let (Some(client), Some(server)) = (client, server)
            && is_message(Some(client.endpoint), Some(server.endpoint))
            && let Some(nanos) = server.start.checked_sub(client.start.saturating_add(client.nanos))
            && nanos > 0
        {
            totals.observe_wait(form, nanos, parts, trace, now);
        }
    }

    fn set_of(
        &mut self,
        client: Option<&EdgeEndpoint>,
        server: Option<&EdgeEndpoint>,
        options: &Options,
        now: Now,
    ) -> SetId {
        if self.set_cache_version != self.sets.version() || self.set_cache.len() >= SET_CACHE_MAX {
            self.set_cache.clear();
            self.set_cache_version = self.sets.version();
        }
        let id = |endpoint: Option<&EdgeEndpoint>| endpoint.map_or(0, |endpoint| endpoint.id);
        let key = (id(client), id(server));
        if let Some(set) = self.set_cache.get(&key) {
            return *set;
        }
        let (form, size) = (&self.form, self.size(client.is_none() && is_message(None, server)));
        let new = || Totals {
            requests: 0,
            failed: None,
            server: Durations::new(form),
            client: Durations::new(form),
            messaging: None,
        };
        let labels = self.labels.of(client, server);
        let set = self.sets.admit(labels, options.label_sets_max(), size, now, new);
        self.set_cache.insert(key, set);
        set
    }

    /// Appends the current value of every series to `out`.
    pub(crate) fn collect(&mut self, options: &Options, now: Now, is_last: bool, out: &mut Vec<Series>) {
        let (names, form) = (&self.names, &self.form);
        for set in self.sets.iter_mut() {
            let labels = &set.labels;
            let mut push = |name: &Arc<str>, start: &SeriesStart, value| {
                out.push(Series::new(name, labels, start.started_ms, value));
            };
            let is_zero = |start: &mut SeriesStart| start.is_zero(now, options.interval) && !is_last;
            let counter = |parts: u64, is_zero: bool| Value::Counter(if is_zero { 0.0 } else { spans(parts) });
            let totals = &mut set.value;
            let is_new = is_zero(&mut set.start);
            if let Some(name) = &names.requests {
                push(name, &set.start, counter(totals.requests, is_new));
                if let Some((start, failed)) = &mut totals.failed {
                    let is_new = is_zero(start);
                    push(&names.failed, start, counter(*failed, is_new));
                }
            }
            let start = set.start.latest(&mut self.form_since);
            let is_new = is_zero(start);
            for (name, durations) in [(&names.server, &totals.server), (&names.client, &totals.client)] {
                let Some(name) = name else { continue };
                let values = durations.snapshot(form, is_new);
                values.for_each(|value| push(name, start, value));
            }
            if let Some((start, durations)) = &mut totals.messaging {
                let is_new = is_zero(start);
                let values = durations.snapshot(form, is_new);
                values.for_each(|value| push(&names.messaging, start, value));
            }
            if let Some(name) = &names.info {
                push(name, &set.start, Value::Gauge(1.0));
            }
        }
    }

    pub(crate) fn expire_sets(&mut self, options: &Options, now: Now) {
        let stale_after = options.generator.stale_after.duration();
        // Only a cache miss refreshes the last-seen time of an overflowed label set, so the cache is cleared before it
        // expires.
        if now.monotonic.saturating_sub(self.set_cache_cleared_at) >= stale_after / 2 {
            self.set_cache.clear();
            self.set_cache_cleared_at = now.monotonic;
        }
        self.sets.expire(now, stale_after);
        self.waits.expire(now);
    }

    pub(crate) fn admitted(&self) -> usize {
        self.sets.admitted()
    }

    /// How many label sets are in overflow, by client service.
    pub(crate) fn overflowed(&self) -> impl Iterator<Item = (Option<&Arc<str>>, usize)> {
        self.sets.overflowed()
    }

    /// Edges counted since the node started.
    pub(crate) fn edges(&self) -> u64 {
        self.edges
    }
}

/// [`is_edge`] for buffered spans.
fn is_edge_of(endpoints: &EndpointSlots) -> impl Fn(&StoredEdge, &StoredEdge) -> bool {
    move |parent, child| {
        let endpoints = endpoints.get(parent.endpoint).zip(endpoints.get(child.endpoint));
        endpoints.is_some_and(|(parent, child)| is_edge(parent, child))
    }
}

fn observe(durations: &mut Durations, form: &HistogramForm, nanos: u64, parts: u64, trace: TraceId, now: Now) {
    durations.observe(form, nanos, parts);
    durations.set_exemplar(Exemplar {
        trace_id: trace,
        value: seconds(nanos),
        at_ms: now.unix_ms,
    });
}
