//! Request templates: encoded once, then copied and patched for each send.
//!
//! Owns [`Templates`], the shop's traffic (`requests`) as export requests in arrival order, and [`Layout`], the size
//! and time range of that traffic. [`Templates::copy`] returns one request of one copy of the traffic, with its own
//! ids, times and unique strings.

use model::proto::Fields;

use crate::piece::{Copy, Patch, Piece, mix};
use crate::recorder::{Message, Recorded, Recorder, SECONDS};
use crate::requests;
use crate::seeded_rng::SeededRng;
use crate::shop::{Library, Shop, scope};

/// Spans of one pod in one request: a batch processor sends the spans that accumulated in its interval, up to 512.
const BATCH_SPANS: usize = 50;
/// Spans of one request, which a Collector in front of many pods merges from their batches.
const REQUEST_SPANS: usize = 300;
/// The extra delay with which one span in a hundred is sent.
const LATE_DELAY: u64 = 4 * SECONDS;
/// Shipment messages that the notification service consumes in one batch.
const SHIPMENTS_PER_BATCH: usize = 6;
/// Length and compression flag in front of a gRPC message.
pub const PREFIX_BYTES: usize = 5;

/// The size and time range of one copy of the traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layout {
    /// Spans in a copy, rounded up to complete traces.
    pub spans: u64,
    /// Traces of a copy begin evenly spread over this time.
    pub window_nanos: u64,
    /// This many copies are consecutive in time and end now; later copies use the current time.
    pub copies: u64,
    /// Whether requests are sent in real time. If so, a request holds the complete traces that ended within one second
    /// at most. If not, requests are full and a trace is spread over many requests.
    pub is_live: bool,
    /// Requests as this kind of sender makes them, whether live or not.
    pub sender: Option<Sender>,
}

/// A kind of sender. Both spread a trace over many requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// Requests of about 512 spans of many pods.
    Collector,
    /// Requests of 6 to 18 spans of one pod.
    Sdk,
}

impl Default for Layout {
    /// About 30 MB: a few seconds under high load.
    fn default() -> Self {
        Self {
            spans: 55_000,
            window_nanos: 4 * SECONDS,
            copies: 1,
            is_live: false,
            sender: None,
        }
    }
}

/// One request, with the gRPC prefix in front.
#[derive(Debug)]
struct Template {
    framed: Vec<u8>,
    patches: Vec<Patch>,
    spans: u32,
    /// The end of its last span, relative to the start of the copy.
    ends: u64,
}

/// All requests of one copy.
#[derive(Debug)]
pub struct Templates {
    requests: Vec<Template>,
    layout: Layout,
    spans: u64,
    traces: u32,
    /// All spans have ended this long after the start of the copy.
    ends: u64,
    seed: u64,
    /// The start of a copy whose spans have fixed times.
    start_unix_nanos: Option<u64>,
}

impl Templates {
    /// Generates the traffic of the default layout from a seed.
    pub fn new(seed: u64) -> Self {
        Self::with_layout(seed, Layout::default())
    }

    /// Generates the traffic of a layout. For one seed, every layout has a prefix of the same sequence of traces.
    pub fn with_layout(seed: u64, layout: Layout) -> Self {
        let mut rng = SeededRng::new(seed);
        let shop = Shop::new(&mut rng);
        let mut traces = record(&shop, &mut rng, layout.spans);
        assign_starts(&mut traces, &mut rng, layout.window_nanos);
        let trace_count = u32::try_from(traces.len()).expect("a copy has only thousands of traces");
        let requests = match layout.sender {
            None if layout.is_live => live_requests(&shop, traces),
            sender => busy_requests(&shop, &mut rng, traces, sender),
        };
        Self::of(requests, layout, trace_count, seed)
    }

    /// Traces whose times are relative to `start_unix_nanos`.
    pub(crate) fn dated(shop: &Shop, traces: Vec<Vec<Recorded>>, seed: u64, start_unix_nanos: u64) -> Self {
        let trace_count = u32::try_from(traces.len()).expect("a copy has only thousands of traces");
        let traces = traces.into_iter().map(|spans| Trace {
            spans,
            consumed: Vec::new(),
        });
        let requests = busy_requests(shop, &mut SeededRng::new(seed), traces.collect(), None);
        Self {
            start_unix_nanos: Some(start_unix_nanos),
            ..Self::of(requests, Layout::default(), trace_count, seed)
        }
    }

    /// One request that is sent as it is.
    pub(crate) fn of_request(request: &[u8], spans: u32, start_unix_nanos: u64) -> Self {
        Self::of_requests([(request, spans)], start_unix_nanos)
    }

    /// Requests that are sent as they are, each with the number of its spans.
    pub(crate) fn of_requests(
        requests: impl IntoIterator<Item = (impl AsRef<[u8]>, u32)>,
        start_unix_nanos: u64,
    ) -> Self {
        let templates = requests.into_iter().map(|(request, spans)| {
            let length = u32::try_from(request.as_ref().len()).expect("a request is far smaller than 4 GiB");
            Template {
                framed: [&[0][..], &length.to_be_bytes(), request.as_ref()].concat(),
                patches: Vec::new(),
                spans,
                ends: 0,
            }
        });
        Self {
            start_unix_nanos: Some(start_unix_nanos),
            ..Self::of(templates.collect(), Layout::default(), 0, 0)
        }
    }

    fn of(requests: Vec<Template>, layout: Layout, trace_count: u32, seed: u64) -> Self {
        Self {
            start_unix_nanos: None,
            layout,
            spans: requests.iter().map(|request| u64::from(request.spans)).sum(),
            traces: trace_count,
            ends: requests.iter().map(|request| request.ends).max().unwrap_or(0),
            requests,
            seed,
        }
    }

    /// Requests in one copy.
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    /// Always false: every layout has at least one request.
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Spans in one copy.
    pub fn spans(&self) -> u64 {
        self.spans
    }

    /// Spans in this request of any copy.
    pub fn spans_of(&self, request: usize) -> u32 {
        self.requests[request % self.requests.len()].spans
    }

    /// The time from the start of a copy to the end of its last span.
    pub fn nanos(&self) -> u64 {
        self.ends
    }

    /// One request of copy `copy`, as a gRPC message with its prefix. All spans end by `base_unix_nanos`.
    pub fn copy(&self, copy: u64, request: usize, base_unix_nanos: u64) -> Vec<u8> {
        let template = &self.requests[request % self.requests.len()];
        let mut bytes = template.framed.clone();
        let salt = mix(self.seed ^ mix(copy));
        let base_unix_nanos = base_unix_nanos.saturating_sub(self.ends);
        Copy { salt, base_unix_nanos }.apply(&template.patches, &mut bytes);
        bytes
    }

    /// All requests of a copy, split into resources and spans, for tests and benchmarks that fill tables without a
    /// receiver.
    pub fn batches(&self, copy: u64, base_unix_nanos: u64) -> Vec<Batch> {
        let mut batches = Vec::new();
        for request in 0..self.len() {
            let request = self.copy(copy, request, base_unix_nanos);
            batches.extend(messages(&request[PREFIX_BYTES..], 1).map(|batch| {
                Batch {
                    resource: messages(batch, 1).next().unwrap_or_default().to_vec(),
                    spans: messages(batch, 2)
                        .flat_map(|scope| messages(scope, 2))
                        .map(<[u8]>::to_vec)
                        .collect(),
                }
            }));
        }
        batches
    }

    /// The time by which all spans of a copy end, if sending starts at `started_unix_nanos` without a rate. The first
    /// [`Layout::copies`] copies are consecutive and end at that time. `None` for later copies, which use the time at
    /// which they are sent.
    pub fn base_in_the_past(&self, copy: u64, started_unix_nanos: u64) -> Option<u64> {
        if let Some(start) = self.start_unix_nanos {
            return Some(start + self.ends);
        }
        let after = self.layout.copies.checked_sub(copy + 1)?;
        Some(started_unix_nanos.saturating_sub(after * self.layout.window_nanos))
    }

    /// The time from when a copy's first request is due to the end of its last span, chosen so that no request is sent
    /// before its spans have ended. Negative if all spans end before the first request is due.
    pub fn base_after_first_request(&self, spans_per_nano: f64) -> i64 {
        let mut before = 0;
        let mut lead = i64::MIN;
        for request in &self.requests {
            let due = (before as f64 / spans_per_nano) as i64;
            lead = lead.max(request.ends as i64 - due);
            before += u64::from(request.spans);
        }
        self.ends as i64 - lead
    }

    /// Trace ids of one copy, so that a test can query the traces that were sent.
    pub fn trace_ids(&self, copy: u64) -> impl Iterator<Item = model::TraceId> {
        let copy = Copy {
            salt: mix(self.seed ^ mix(copy)),
            base_unix_nanos: 0,
        };
        (0..self.traces).map(move |trace| model::TraceId(copy.trace_id(trace)))
    }
}

/// Spans of one pod, as OTLP messages.
#[derive(Debug)]
pub struct Batch {
    pub resource: Vec<u8>,
    pub spans: Vec<Vec<u8>>,
}

/// The fields with this number of a generated message.
fn messages(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    let mut fields = Fields::new(message);
    let entries = std::iter::from_fn(move || fields.next_field().ok().flatten());
    entries
        .filter(move |entry| entry.number == number)
        .filter_map(|entry| entry.bytes().ok())
}

/// A trace whose times are relative to its own start until `assign_starts` shifts them.
struct Trace {
    spans: Vec<Recorded>,
    /// Messages of earlier traces that this trace consumes; it begins after they were sent.
    consumed: Vec<Message>,
}

/// Records traces until they total `spans` spans.
fn record(shop: &Shop, rng: &mut SeededRng, spans: u64) -> Vec<Trace> {
    let (mut traces, mut shipments) = (Vec::new(), Vec::new());
    let mut recorded = 0;
    while recorded < spans.max(1) {
        let trace = u32::try_from(traces.len()).expect("a copy has only thousands of traces");
        let number = u32::try_from(recorded).expect("a copy has only tens of thousands of spans");
        let mut run = Recorder::new(shop, rng, trace, number);
        let consumed = if shipments.len() < SHIPMENTS_PER_BATCH {
            requests::Entry::draw(run.rng).record(&mut run);
            Vec::new()
        } else {
            let consumed = std::mem::take(&mut shipments);
            requests::notify(&mut run, &consumed);
            consumed
        };
        shipments.append(&mut run.sent);
        recorded += run.ended.len() as u64;
        let spans = run.ended;
        traces.push(Trace { spans, consumed });
    }
    traces
}

/// Assigns each trace its start. Spans are spread evenly, so that sending them in order yields a constant rate.
fn assign_starts(traces: &mut [Trace], rng: &mut SeededRng, window_nanos: u64) {
    let total: u64 = traces.iter().map(|trace| trace.spans.len() as u64).sum();
    let mut begins = Vec::with_capacity(traces.len());
    let mut before = 0;
    for trace in traces {
        let even = (u128::from(before) * u128::from(window_nanos) / u128::from(total.max(1))) as u64;
        let sent_times = trace
            .consumed
            .iter()
            .map(|message| begins[message.trace as usize] + message.sent);
        let begin = sent_times
            .max()
            .map_or(even, |sent| even.max(sent + rng.log_normal(SECONDS / 4)));
        for span in &mut trace.spans {
            span.ends += begin;
            span.span.delay(begin);
        }
        begins.push(begin);
        before += trace.spans.len() as u64;
    }
}

/// Requests in the order in which busy pods would send them. Each pod sends when it has a full batch, and a Collector
/// merges several batches, so a trace is spread over many requests.
fn busy_requests(shop: &Shop, rng: &mut SeededRng, traces: Vec<Trace>, sender: Option<Sender>) -> Vec<Template> {
    let (batch_spans, request_spans) = match sender {
        None => (BATCH_SPANS..=BATCH_SPANS, REQUEST_SPANS),
        Some(Sender::Collector) => (BATCH_SPANS..=BATCH_SPANS, 512 - BATCH_SPANS / 2),
        Some(Sender::Sdk) => (6..=18, 1),
    };
    let mut batch_spans = batch_spans.cycle().peekable();
    let spans = traces.into_iter().flat_map(|trace| trace.spans);
    let mut sent: Vec<(u64, Recorded)> = spans
        .map(|span| (span.ends + if rng.happens(10) { LATE_DELAY } else { 0 }, span))
        .collect();
    sent.sort_by_key(|(at, _)| *at);
    let mut open: Vec<Vec<Recorded>> = shop.pods.iter().map(|_| Vec::new()).collect();
    let mut batches = Vec::new();
    for (_, span) in sent {
        let batch = &mut open[span.pod];
        batch.push(span);
        if batch_spans.next_if(|spans| batch.len() >= *spans).is_some() {
            batches.push(std::mem::take(batch));
        }
    }
    batches.extend(open.into_iter().filter(|batch| !batch.is_empty()));
    let mut requests = Vec::new();
    let (mut pending, mut spans) = (Vec::new(), 0);
    for batch in batches {
        spans += batch.len();
        pending.push(batch);
        if spans >= request_spans {
            requests.push(into_request(shop, std::mem::take(&mut pending)));
            spans = 0;
        }
    }
    if spans > 0 {
        requests.push(into_request(shop, pending));
    }
    requests
}

/// Requests of complete traces that ended within one second, as sent by a Collector that groups spans by trace. A
/// query for the newest traces therefore finds them complete.
fn live_requests(shop: &Shop, mut traces: Vec<Trace>) -> Vec<Template> {
    let ends = |trace: &Trace| trace.spans.iter().map(|span| span.ends).max().unwrap_or(0);
    traces.sort_by_cached_key(ends);
    let mut requests = Vec::new();
    let (mut pending, mut since) = (Vec::<Recorded>::new(), 0);
    let merged = |mut spans: Vec<Recorded>| {
        spans.sort_by_key(|span| span.pod);
        let mut batches: Vec<Vec<Recorded>> = Vec::new();
        for span in spans {
            match batches.last_mut().filter(|batch| batch[0].pod == span.pod) {
                Some(batch) => batch.push(span),
                None => batches.push(vec![span]),
            }
        }
        into_request(shop, batches)
    };
    for trace in traces {
        let now = ends(&trace);
        if pending.len() >= REQUEST_SPANS || (!pending.is_empty() && now - since >= SECONDS) {
            requests.push(merged(std::mem::take(&mut pending)));
        }
        if pending.is_empty() {
            since = now;
        }
        pending.extend(trace.spans);
    }
    if !pending.is_empty() {
        requests.push(merged(pending));
    }
    requests
}

/// Builds a request from batches that each belong to one pod.
fn into_request(shop: &Shop, batches: Vec<Vec<Recorded>>) -> Template {
    let spans: usize = batches.iter().map(Vec::len).sum();
    let ends = batches.iter().flatten().map(|span| span.ends).max();
    let mut request = Piece::default();
    for batch in batches {
        request.message(1, &resource_spans(shop, batch));
    }
    let mut framed = Piece::default();
    framed.bytes.push(0);
    let length = u32::try_from(request.bytes.len()).expect("a request is far smaller than 4 GiB");
    framed.bytes.extend_from_slice(&length.to_be_bytes());
    assert_eq!(framed.bytes.len(), PREFIX_BYTES);
    framed.append(&request);
    Template {
        framed: framed.bytes,
        patches: framed.patches,
        spans: u32::try_from(spans).expect("a request has only hundreds of spans"),
        ends: ends.unwrap_or(0),
    }
}

/// The batch of one pod: a `ScopeSpans` for each library that produced spans in the batch.
fn resource_spans(shop: &Shop, mut batch: Vec<Recorded>) -> Piece {
    batch.sort_by_key(|span| span.library);
    let pod = &shop.pods[batch[0].pod];
    let mut resource_spans = Piece::default();
    resource_spans.message(1, &pod.resource);
    for spans in batch.chunk_by(|one, next| one.library == next.library) {
        let mut scope_spans = Piece::default();
        scope_spans.message(1, &scope(pod.service, spans[0].library));
        for span in spans {
            scope_spans.message(2, &span.span);
        }
        if spans[0].library != Library::App {
            scope_spans.text(3, "https://opentelemetry.io/schemas/1.44.0");
        }
        resource_spans.message(2, &scope_spans);
    }
    resource_spans
}

#[cfg(test)]
mod tests;
