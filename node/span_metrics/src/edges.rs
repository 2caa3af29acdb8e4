//! The service graph (requests between services): the metrics `traces_service_graph_*`.
//!
//! Every parent and child of different services are an edge, whatever their kinds: a gateway may have a single span. So are a
//! client span and the server span below it, in one service too. Where it is clear that one side will not come, the other tells
//! its name: databases, callers of a root span, and peers that send no spans ("virtual nodes").

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hashbrown::HashMap;
use model::TraceId;
use settings::span_metrics::processors::{Processor, ServiceGraphsProcessor, label_of};

use crate::combinations::{Combinations, Facts};
use crate::histogram::{Durations, HistogramForm, seconds};
use crate::label_sets::{LabelSets, Now, SeriesStart, SetId, SetSize};
use crate::memory::{Budgets, Memory};
use crate::operations::Operations;
use crate::options::Options;
use crate::page_text::PageText;
use crate::recent_spans::{Millis, Outcome, RecentSpan, RecentSpans};
use crate::series::{Exemplar, Labels, Series, Value};
use crate::sides::{Role, Side, SideRules, Sides};
use crate::slice::Slice;
use crate::waiting_sides::{Place, PlacedSide, WaitingSides};
use crate::weights::{PackedParts, Weights, spans};

/// The client name for an unknown caller.
const USER: &str = "user";
/// Pairs of sides whose label set is remembered.
const KNOWN_MAX: usize = 20_000;

/// Flags of a span that say whether its parent is in another process: a validity bit and the value.
const REMOTE_KNOWN: u32 = 0x100;
const REMOTE: u32 = 0x200;

/// A span that is one side of an edge. `S` is the place of its side in one that is kept, and a reference in others.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Half<S> {
    side: S,
    start: u64,
    nanos: u64,
    parts: PackedParts,
}

impl<S> Half<S> {
    /// The same span, with its side held in another way.
    fn with<T>(&self, side: T) -> Half<T> {
        Half {
            side,
            start: self.start,
            nanos: self.nanos,
            parts: self.parts,
        }
    }
}

/// A half that is kept.
type KeptHalf = Half<Place>;

impl KeptHalf {
    fn found<'a>(&self, sides: &'a WaitingSides) -> Option<Half<&'a Side>> {
        Some(self.with(sides.get(self.side)?))
    }
}

// There are many, and each is looked for by its children: it is in one line of the cache.
const _: () = assert!(RecentSpans::<KeptHalf>::BYTES == 64);

/// Recent spans of one shard, with their sides.
#[derive(Debug)]
pub(crate) struct ShardSpans {
    recent: RecentSpans<KeptHalf>,
    sides: WaitingSides,
}

impl ShardSpans {
    pub(crate) fn new(memory: &Arc<Memory>) -> Self {
        Self {
            recent: RecentSpans::new(memory),
            sides: WaitingSides::default(),
        }
    }

    /// Spans evicted before their pairing was settled.
    pub(crate) fn dropped(&self) -> u64 {
        self.recent.dropped()
    }
}

/// Whether a parent and its child are two sides of a request or message.
fn is_edge(parent: &Side, child: &Side) -> bool {
    let is_call = parent.role == Role::Calls && child.role == Role::Serves;
    is_call || parent.service != child.service
}

/// Whether the edge is a message rather than a request. A consumer's own calls are not messages.
fn is_message(client: Option<&Side>, server: Option<&Side>) -> bool {
    let is = |side: Option<&Side>, role| side.is_some_and(|side| side.is_messaging && side.role == role);
    is(client, Role::Calls) || is(server, Role::Serves)
}

/// The counters of one edge.
#[derive(Debug)]
struct Totals {
    /// Weighted.
    requests: u64,
    /// The weighted count of requests that failed on either side.
    failed: Option<(SeriesStart, u64)>,
    server: Durations,
    client: Durations,
    /// From the producer's end to the consumer's start.
    messaging: Option<(SeriesStart, Durations)>,
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct EdgeSets {
    rules: SideRules,
    sides: Sides,
    wait: Duration,
    labels: EdgeLabels,
    form: HistogramForm,
    /// Since when histograms have that form, if they had another one before.
    form_since: Option<SeriesStart>,
    has_messaging: bool,
    sets: LabelSets<Totals>,
    /// Sets by the ids of both sides, 0 for one without spans; good for one version of the sets.
    known: HashMap<(u64, u64), SetId>,
    known_version: u64,
    /// When they were last forgotten because of their age, on the monotonic clock.
    known_since: Duration,
    edges: u64,
    names: Names,
}

/// Names of metrics; those that are not wanted are `None`.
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
        let wanted = |part, name: &str| options.generator.makes(part).then(|| Arc::from(name));
        Self {
            requests: wanted(Processor::ServiceGraphsRequest, "traces_service_graph_request_total"),
            failed: "traces_service_graph_request_failed_total".into(),
            server: wanted(
                Processor::ServiceGraphsLatency,
                "traces_service_graph_request_server_seconds",
            ),
            client: wanted(
                Processor::ServiceGraphsLatency,
                "traces_service_graph_request_client_seconds",
            ),
            messaging: "traces_service_graph_request_messaging_system_seconds".into(),
            info: wanted(
                Processor::ServiceGraphsConnectionInfo,
                "traces_service_graph_connection_info",
            ),
        }
    }
}

/// How an edge's labels are made.
#[derive(Debug)]
struct EdgeLabels {
    /// For each dimension its label, or those of client and server.
    dimensions: Vec<Dimension>,
    has_virtual_node: bool,
}

#[derive(Debug)]
enum Dimension {
    /// The server's value, else the client's.
    One(Arc<str>),
    Each {
        client: Arc<str>,
        server: Arc<str>,
    },
}

impl EdgeLabels {
    fn new(processor: &ServiceGraphsProcessor) -> Self {
        let dimension = |key: &String| match processor.enable_client_server_prefix {
            true => Dimension::Each {
                client: format!("client_{}", label_of(key)).into(),
                server: format!("server_{}", label_of(key)).into(),
            },
            false => Dimension::One(label_of(key).into()),
        };
        Self {
            dimensions: processor.dimensions.iter().map(dimension).collect(),
            has_virtual_node: processor.enable_virtual_node_label,
        }
    }

    fn of(&self, client: Option<&Side>, server: Option<&Side>) -> Labels {
        let pair = |name: &str, value: &str| (Arc::from(name), Arc::from(value));
        let database = client
            .and_then(|client| client.database.as_ref())
            .filter(|_| server.is_none());
        let of_peer = |other: Option<&Side>| other.and_then(|other| other.peer.clone());
        let client_name = client.map(|side| Arc::clone(&side.service));
        let client_name = client_name.or_else(|| of_peer(server)).unwrap_or_else(|| USER.into());
        let server_name = server.map(|side| Arc::clone(&side.service));
        let server_name = server_name.or_else(|| database.cloned()).or_else(|| of_peer(client));
        let mut pairs = vec![(Arc::from("client"), client_name)];
        pairs.extend(server_name.map(|name| (Arc::from("server"), name)));
        let virtual_node = match (client, server) {
            _ if database.is_some() => {
                pairs.push(pair("connection_type", "database"));
                None
            }
            (Some(_), None) => Some("server"),
            (None, _) => Some("client"),
            (Some(_), Some(_)) => {
                if is_message(client, server) {
                    pairs.push(pair("connection_type", "messaging_system"));
                }
                None
            }
        };
        if let Some(virtual_node) = virtual_node {
            pairs.push(pair("connection_type", "virtual_node"));
            if self.has_virtual_node {
                pairs.push(pair("virtual_node", virtual_node));
            }
        }
        for (position, dimension) in self.dimensions.iter().enumerate() {
            let of = |side: Option<&Side>| side.and_then(|side| side.dimensions.get(position)?.clone());
            let mut push = |name: &Arc<str>, value: Option<Arc<str>>| {
                pairs.extend(value.map(|value| (Arc::clone(name), value)));
            };
            match dimension {
                Dimension::One(name) => push(name, of(server).or_else(|| of(client))),
                Dimension::Each {
                    client: of_client,
                    server: of_server,
                } => {
                    push(of_client, of(client));
                    push(of_server, of(server));
                }
            }
        }
        Labels::new(pairs)
    }
}

impl EdgeSets {
    /// `None` if no part of it is wanted.
    pub(crate) fn new(options: &Options, budgets: &Budgets) -> Option<Self> {
        let processor = &options.generator.service_graphs;
        let names = Names::new(options);
        let is_wanted = names.requests.is_some() || names.server.is_some() || names.info.is_some();
        is_wanted.then(|| Self {
            rules: SideRules::new(processor),
            sides: Sides::default(),
            wait: processor.wait.duration(),
            labels: EdgeLabels::new(processor),
            form: HistogramForm::new(options.generator.histograms, &processor.histogram_buckets),
            form_since: None,
            has_messaging: processor.enable_messaging_system_latency_histogram,
            sets: LabelSets::new("client", budgets),
            known: HashMap::new(),
            known_version: 0,
            known_since: Duration::ZERO,
            edges: 0,
            names,
        })
    }

    /// Takes over the counts of those before, whose options were others. Histograms of another form begin at 0.
    pub(crate) fn go_on_from(&mut self, before: Self, now: Now) {
        (self.sets, self.edges, self.form_since) = (before.sets, before.edges, before.form_since);
        if before.form != self.form {
            let form = &self.form;
            self.sets.change_values(self.size(), |totals| {
                totals.server = Durations::new(form);
                totals.client = Durations::new(form);
                if let Some(messaging) = &mut totals.messaging {
                    *messaging = (SeriesStart::new(now), Durations::new(form));
                }
            });
            self.form_since = Some(SeriesStart::new(now));
        }
    }

    /// The size of one label set.
    fn size(&self) -> SetSize {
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
        let messaging = self.has_messaging.then_some(messaging);
        for name in server.iter().chain(client).chain(messaging) {
            text = text.histogram(name, &self.form);
        }
        SetSize {
            heap: self.form.heap_bytes() * 2,
            text,
        }
    }

    pub(crate) fn combinations(&self) -> Combinations<Option<PlacedSide>> {
        Combinations::new(Arc::clone(&self.rules.sources))
    }

    /// Takes note of a slice, whose rows came at `arrived`. Most of it is counted by [`Self::settle`].
    #[expect(
        clippy::too_many_arguments,
        reason = "what is kept for the table, the shard and the node"
    )]
    pub(crate) fn count(
        &mut self,
        slice: &Slice<'_>,
        operations: &Operations,
        combinations: &mut Combinations<Option<PlacedSide>>,
        weights: &Weights,
        spans: &mut ShardSpans,
        arrived: Duration,
        options: &Options,
        now: Now,
    ) {
        let table = slice.table;
        if spans.recent.is_full() {
            self.settle(spans, arrived, options, now);
        }
        let ShardSpans { recent, sides } = spans;
        let arrived = Millis::new(arrived);
        let mut values = combinations.look_at(slice, operations);
        for (offset, operation) in operations.of_rows().iter().enumerate() {
            let row = slice.start as usize + offset;
            let Some(timing) = slice.timing(row).filter(|timing| timing.is_timely) else {
                continue;
            };
            let place = (*operation, row as u32);
            let combination = combinations.find(place, &mut values).or_else(|| {
                let once = |side| PlacedSide::new(self.sides.once(side));
                let make = |facts: &Facts<'_>| self.rules.of(facts).map(once);
                combinations.add(slice, operations, place, &mut values, make)
            });
            let side = combination.and_then(|combination| combinations.made_mut(combination)?.as_mut());
            let trace = table.trace().get(row);
            let trace = trace.and_then(|trace| table.traces().get(*trace as usize));
            let ids = table.span_id().get(row).zip(table.parent_span_id().get(row));
            let (Some(placed), Some(trace), Some((own, parent))) = (side, trace, ids) else {
                continue;
            };
            let flags = table.flags().get(row).copied().unwrap_or_default();
            let half = Half {
                side: (),
                start: timing.start,
                nanos: timing.nanos,
                parts: PackedParts::new(weights.of(offset)),
            };
            let side = &*placed.side;
            let role = side.role;
            if role == Role::Serves && *parent == [0; 8] {
                self.count_edge(*trace, None, Some(half.with(side)), options, now);
            }
            // The span's parent is in the same process, so there is no edge between them.
            let is_local = flags & (REMOTE_KNOWN | REMOTE) == REMOTE_KNOWN && role != Role::Serves;
            let may_be_alone = role == Role::Calls && (side.database.is_some() || side.peer.is_some());
            let place = sides.hold(placed, recent.next_number(), |number| recent.has_gone(number));
            let span = RecentSpan {
                trace: *trace,
                own: *own,
                parent: if is_local { [0; 8] } else { *parent },
                arrived,
                serves: role == Role::Serves,
                may_be_alone,
                half: half.with(place),
            };
            recent.push(span);
        }
    }

    /// Counts the edges of spans that have come, and of those whose other side had not come at `when`: all that came before
    /// is there.
    pub(crate) fn settle(&mut self, spans: &mut ShardSpans, when: Duration, options: &Options, now: Now) {
        let ShardSpans { recent, sides } = spans;
        let wait = self.wait;
        let done = |trace, outcome: Outcome<'_, KeptHalf>| self.found(trace, outcome, sides, options, now);
        recent.settle(when, wait, is_edge_of(sides), done);
        sides.shrink(|number| recent.has_gone(number));
    }

    /// Settles all remaining spans once no more will arrive.
    pub(crate) fn finish(&mut self, spans: &mut ShardSpans, options: &Options, now: Now) {
        let ShardSpans { recent, sides } = spans;
        let wait = self.wait;
        let done = |trace, outcome: Outcome<'_, KeptHalf>| self.found(trace, outcome, sides, options, now);
        recent.finish(wait, is_edge_of(sides), done);
        sides.shrink(|number| recent.has_gone(number));
    }

    fn found(
        &mut self,
        trace: TraceId,
        outcome: Outcome<'_, KeptHalf>,
        sides: &WaitingSides,
        options: &Options,
        now: Now,
    ) {
        match outcome {
            Outcome::Paired(client, server) => {
                let (client, server) = (client.found(sides), server.found(sides));
                if let Some(client) = client {
                    client.side.is_answered.store(true, Ordering::Relaxed);
                }
                self.count_edge(trace, client, server, options, now);
            }
            Outcome::Alone { half, is_early } => {
                let Some(client) = half.found(sides) else { return };
                // Before its time only databases count, of which no span ever came: of them hardly any will.
                let side = client.side;
                let is_silent = side.database.is_some() && !side.is_answered.load(Ordering::Relaxed);
                if !is_early || is_silent {
                    self.count_edge(trace, Some(client), None, options, now);
                }
            }
        }
    }

    fn count_edge(
        &mut self,
        trace: TraceId,
        client: Option<Half<&Side>>,
        server: Option<Half<&Side>>,
        options: &Options,
        now: Now,
    ) {
        let is_filtered = |half: Half<&Side>| half.side.is_filtered;
        if client.is_some_and(is_filtered) || server.is_some_and(is_filtered) {
            return;
        }
        let set = self.set_of(client.map(|half| half.side), server.map(|half| half.side), options, now);
        self.edges += 1;
        let form = &self.form;
        let Some(totals) = self.sets.count(set, now) else {
            return;
        };
        let parts_of = |half: Option<Half<&Side>>| half.map_or(0, |half| half.parts.get());
        let parts = parts_of(client).max(parts_of(server));
        totals.requests = totals.requests.saturating_add(parts);
        let is_error = |half: Half<&Side>| half.side.is_error;
        if client.is_some_and(is_error) || server.is_some_and(is_error) {
            let (_, failed) = totals.failed.get_or_insert_with(|| (SeriesStart::new(now), 0));
            *failed = failed.saturating_add(parts);
        }
        // A database that sends no spans took as long as the call.
        let of_server = server.or(client.filter(|client| client.side.database.is_some()));
        let nanos_of = |half: Option<Half<&Side>>| half.map_or(0, |half| half.nanos);
        observe(&mut totals.client, form, nanos_of(client), parts, trace, now);
        observe(&mut totals.server, form, nanos_of(of_server), parts, trace, now);
        if self.has_messaging
            && let (Some(client), Some(server)) = (client, server)
            && is_message(Some(client.side), Some(server.side))
            && let Some(nanos) = server.start.checked_sub(client.start.saturating_add(client.nanos))
            && nanos > 0
        {
            let begin = || (SeriesStart::new(now), Durations::new(form));
            let (_, durations) = totals.messaging.get_or_insert_with(begin);
            observe(durations, form, nanos, parts, trace, now);
        }
    }

    fn set_of(&mut self, client: Option<&Side>, server: Option<&Side>, options: &Options, now: Now) -> SetId {
        if self.known_version != self.sets.version() || self.known.len() >= KNOWN_MAX {
            self.known.clear();
            self.known_version = self.sets.version();
        }
        let id = |side: Option<&Side>| side.map_or(0, |side| side.id);
        let key = (id(client), id(server));
        if let Some(set) = self.known.get(&key) {
            return *set;
        }
        let (form, size) = (&self.form, self.size());
        let new = || Totals {
            requests: 0,
            failed: None,
            server: Durations::new(form),
            client: Durations::new(form),
            messaging: None,
        };
        let labels = self.labels.of(client, server);
        let set = self.sets.admit(labels, options.label_sets_max(), size, now, new);
        self.known.insert(key, set);
        set
    }

    /// Adds all series, as they are now.
    pub(crate) fn collect(&mut self, options: &Options, now: Now, is_last: bool, out: &mut Vec<Series>) {
        let (names, form) = (&self.names, &self.form);
        for set in self.sets.iter_mut() {
            let labels = &set.labels;
            let mut push = |name: &Arc<str>, beginning: &SeriesStart, value| {
                out.push(Series {
                    name: Arc::clone(name),
                    labels: labels.clone(),
                    started_ms: beginning.started_ms,
                    value,
                });
            };
            let is_zero = |beginning: &mut SeriesStart| beginning.is_zero(now, options.interval) && !is_last;
            let counter = |parts: u64, is_zero: bool| Value::Counter(if is_zero { 0.0 } else { spans(parts) });
            let totals = &mut set.value;
            let is_new = is_zero(&mut set.beginning);
            if let Some(name) = &names.requests {
                push(name, &set.beginning, counter(totals.requests, is_new));
                if let Some((beginning, failed)) = &mut totals.failed {
                    let is_new = is_zero(beginning);
                    push(&names.failed, beginning, counter(*failed, is_new));
                }
            }
            let beginning = set.beginning.latest(&mut self.form_since);
            let is_new = is_zero(beginning);
            for (name, durations) in [(&names.server, &totals.server), (&names.client, &totals.client)] {
                let values = name
                    .iter()
                    .flat_map(|name| durations.show(form, is_new).map(move |value| (name, value)));
                values.for_each(|(name, value)| push(name, beginning, value));
            }
            if let Some((beginning, durations)) = &mut totals.messaging {
                let is_new = is_zero(beginning);
                let values = durations.show(form, is_new);
                values.for_each(|value| push(&names.messaging, beginning, value));
            }
            if let Some(name) = &names.info {
                push(name, &set.beginning, Value::Gauge(1.0));
            }
        }
    }

    pub(crate) fn expire_sets(&mut self, options: &Options, now: Now) {
        let stale_after = options.generator.stale_after.duration();
        // A label set in overflow is seen only when it is looked for.
        if now.monotonic.saturating_sub(self.known_since) >= stale_after / 2 {
            self.known.clear();
            self.known_since = now.monotonic;
        }
        self.sets.expire(now, stale_after);
    }

    pub(crate) fn admitted(&self) -> usize {
        self.sets.admitted()
    }

    /// How many label sets are in overflow, by the service that calls.
    pub(crate) fn overflowed(&self) -> impl Iterator<Item = (Option<&Arc<str>>, usize)> {
        self.sets.overflowed()
    }

    /// Edges counted since the node started.
    pub(crate) fn edges(&self) -> u64 {
        self.edges
    }
}

/// The same as [`is_edge`] for spans that are kept.
fn is_edge_of(sides: &WaitingSides) -> impl Fn(&KeptHalf, &KeptHalf) -> bool {
    move |parent, child| {
        let sides = sides.get(parent.side).zip(sides.get(child.side));
        sides.is_some_and(|(parent, child)| is_edge(parent, child))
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
