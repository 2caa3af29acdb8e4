//! Records the spans of one trace while its request runs in virtual time.
//!
//! Owns [`Recorder`]. The simulated services ([`crate::requests`]) open spans around their work and advance the clock,
//! so children lie inside their parents and durations add up. Concurrent branches start together
//! ([`Recorder::concurrently`]); asynchronous work ([`Recorder::later`]) may end after its parent.
//!
//! Times are relative to the start of the trace; [`crate::template`] assigns each trace its start.

use crate::piece::{Piece, mix};
use crate::rollout::Visit;
use crate::scenarios::Fault;
use crate::seeded_rng::SeededRng;
use crate::shop::{Library, Pod, Service, Shop};

pub(crate) const MICROS: u64 = 1_000;
pub(crate) const MILLIS: u64 = 1_000 * MICROS;
pub(crate) const SECONDS: u64 = 1_000 * MILLIS;

/// OTLP's span kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Internal = 1,
    Server = 2,
    Client = 3,
    Producer = 4,
    Consumer = 5,
}

/// A span that has ended.
#[derive(Debug)]
pub(crate) struct Recorded {
    pub(crate) pod: usize,
    pub(crate) library: Library,
    pub(crate) ends: u64,
    /// The `Span` message.
    pub(crate) span: Piece,
}

/// A message in a queue that a later trace may consume.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Message {
    /// The span that sent it.
    pub(crate) trace: u32,
    pub(crate) span: u32,
    pub(crate) sent: u64,
}

/// A span that has not ended.
#[derive(Debug)]
struct OpenSpan {
    number: u32,
    pod: usize,
    /// The thread that runs it; a request stays on one thread within a pod.
    thread: u64,
    library: Library,
    kind: Kind,
    name: String,
    start: u64,
    /// Attributes, events and links, as fields of `Span`.
    fields: Piece,
    error: Option<String>,
}

/// A trace that is being recorded.
#[derive(Debug)]
pub(crate) struct Recorder<'a> {
    pub(crate) shop: &'a Shop,
    pub(crate) rng: &'a mut SeededRng,
    pub(crate) trace: u32,
    /// The number of the most recently opened span.
    number: u32,
    now: u64,
    open: Vec<OpenSpan>,
    pub(crate) ended: Vec<Recorded>,
    /// The messages that this trace has published.
    pub(crate) sent: Vec<Message>,
    /// Whether the trace carries the threshold of a 50 % head sampler.
    is_sampled: bool,
    /// The service that is rolled out, and this trace's request to it.
    pub(crate) rollout: Option<(Service, Visit)>,
    /// Multiplies the durations inside the open span.
    slowness: f64,
}

impl<'a> Recorder<'a> {
    /// Spans are numbered from `number + 1`.
    pub(crate) fn new(shop: &'a Shop, rng: &'a mut SeededRng, trace: u32, number: u32) -> Self {
        let is_sampled = rng.happens(100);
        Self {
            shop,
            rng,
            trace,
            number,
            now: 0,
            open: Vec::new(),
            ended: Vec::new(),
            sent: Vec::new(),
            is_sampled,
            rollout: None,
            slowness: 1.0,
        }
    }

    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    /// The pod that called the current pod.
    pub(crate) fn caller(&self) -> Option<&'a Pod> {
        let callee = self.open.last()?.pod;
        let caller = self.open.iter().rev().find(|open| open.pod != callee)?;
        Some(&self.shop.pods[caller.pod])
    }

    /// The number of the span that was opened last.
    pub(crate) fn last_number(&self) -> u32 {
        self.number
    }

    /// Number of the open span.
    pub(crate) fn number(&self) -> u32 {
        self.open.last().map_or(0, |open| open.number)
    }

    /// The current pod, in which the open span runs.
    pub(crate) fn pod(&self) -> &'a Pod {
        &self.shop.pods[self.open.last().map_or(0, |open| open.pod)]
    }

    /// The pod that serves a request to this service.
    pub(crate) fn pod_of(&mut self, service: Service) -> usize {
        match self.rollout {
            Some((rolled_out, visit)) if rolled_out == service => self.shop.first_pod_of(service) + visit.pod,
            _ => self.shop.pod_of(service, self.rng),
        }
    }

    /// The rollout's visit, if the open span belongs to the service that is rolled out.
    fn current_visit(&self) -> Option<Visit> {
        let (service, visit) = self.rollout?;
        (self.pod().service == service).then_some(visit)
    }

    /// The fault injected into the open span's service, if any.
    pub(crate) fn fault(&self) -> Option<Fault> {
        self.current_visit()?.fault
    }

    /// The fault injected into this service, if any.
    pub(crate) fn fault_of(&self, service: Service) -> Option<Fault> {
        self.rollout.filter(|(faulty, _)| *faulty == service)?.1.fault
    }

    /// The time for which a throttled process stands still, with a chance of `per_mille`.
    fn stall(&mut self, per_mille: u64) {
        if self.rng.happens(per_mille) {
            self.now += 20 * MILLIS + self.rng.below(70 * MILLIS);
        }
    }

    /// Applies the rollout to the span that has just been opened.
    fn apply_rollout(&mut self) {
        let (Some(visit), Some(open)) = (self.current_visit(), self.open.last_mut()) else {
            return;
        };
        let is_request = matches!(open.kind, Kind::Server | Kind::Consumer);
        if is_request {
            self.slowness = visit.slowness;
        }
        match visit.fault {
            Some(Fault::Slower(name, percent)) if open.name.ends_with(name) => self.slowness *= percent as f64 / 100.0,
            Some(Fault::Wait(name, nanos)) if open.name == name => self.now += nanos,
            Some(Fault::Busy(nanos)) if is_request => self.now += nanos,
            Some(Fault::Delay(nanos)) if matches!(open.kind, Kind::Client | Kind::Producer) => self.now += nanos,
            Some(Fault::HeavyCustomer) if is_request => self.now += SECONDS,
            Some(Fault::Throttled) => self.stall(300),
            Some(Fault::Renamed) if open.name == "SELECT orders" => open.name = "orders.select".to_owned(),
            Some(Fault::Fail(message)) if is_request => self.fail("InternalError", message),
            _ => {}
        }
    }

    /// Advances the clock by a random duration around `median_nanos`.
    pub(crate) fn elapse(&mut self, median_nanos: u64) {
        self.now += (self.rng.log_normal(median_nanos) as f64 * self.slowness) as u64;
    }

    /// Advances the clock by exactly `nanos`.
    pub(crate) fn wait(&mut self, nanos: u64) {
        self.now += nanos;
    }

    /// Records a span around `body`, in the current pod.
    pub(crate) fn span<T>(
        &mut self,
        library: Library,
        kind: Kind,
        name: impl Into<String>,
        body: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let pod = self.open.last().map_or(0, |open| open.pod);
        self.span_in(pod, library, kind, name, body)
    }

    /// Records a span around `body`, in `pod`.
    pub(crate) fn span_in<T>(
        &mut self,
        pod: usize,
        library: Library,
        kind: Kind,
        name: impl Into<String>,
        body: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.number += 1;
        let of_callee = self
            .fault_of(self.shop.pods[pod].service)
            .filter(|_| kind == Kind::Server);
        if of_callee == Some(Fault::Throttled) {
            self.stall(600);
        }
        let caller = self.open.last().filter(|open| open.pod == pod);
        let thread = match caller {
            Some(caller) => caller.thread,
            None => self.rng.below(24),
        };
        self.open.push(OpenSpan {
            number: self.number,
            pod,
            thread,
            library,
            kind,
            name: name.into(),
            start: self.now,
            fields: Piece::default(),
            error: None,
        });
        if let Some(name) = self.pod().service.thread(thread) {
            self.int("thread.id", 31 + thread);
            self.text("thread.name", &name);
        }
        let outer_slowness = self.slowness;
        self.apply_rollout();
        let result = body(self);
        self.slowness = outer_slowness;
        self.end();
        if let Some(Fault::Delay(nanos)) = of_callee {
            self.now += nanos;
        }
        result
    }

    fn end(&mut self) {
        let Some(open) = self.open.pop() else { return };
        self.now = self.now.max(open.start + MICROS);
        if self.fault_of(self.shop.pods[open.pod].service) == Some(Fault::Unexported) {
            return;
        }
        let parent = self.open.last();
        let mut span = Piece::default();
        span.trace_id(1, self.trace);
        span.span_id(2, open.number);
        if self.is_sampled {
            span.text(3, "ot=th:8");
        }
        if let Some(parent) = parent {
            span.span_id(4, parent.number);
        }
        span.text(5, &open.name);
        span.varint(6, open.kind as u64);
        let ahead = match self.fault_of(self.shop.pods[open.pod].service) {
            Some(Fault::Clock(nanos)) => nanos,
            _ if self.shop.has_clock_skew => mix(open.pod as u64) % (5 * MILLIS),
            _ => 0,
        };
        span.time(7, open.start + ahead);
        span.time(8, self.now + ahead);
        span.append(&open.fields);
        if let Some(message) = &open.error {
            let mut status = Piece::default();
            if !message.is_empty() {
                status.text(2, message);
            }
            status.varint(3, 2);
            span.message(15, &status);
        }
        // Flags: sampled, "is remote" is known, and whether the parent is in another process.
        let is_remote = parent.is_some_and(|parent| parent.pod != open.pod);
        span.fixed32(16, if is_remote { 0x301 } else { 0x101 });
        self.ended.push(Recorded {
            pod: open.pod,
            library: open.library,
            ends: self.now,
            span,
        });
    }

    /// Runs branches that start together. The clock continues from the end of the slowest branch.
    pub(crate) fn concurrently(&mut self, branches: usize, mut body: impl FnMut(&mut Self, usize)) {
        let start = self.now;
        let mut ends = start;
        for branch in 0..branches {
            if self.fault() != Some(Fault::Sequential) {
                self.now = start + branch as u64 * 30 * MICROS;
            }
            body(self, branch);
            ends = ends.max(self.now);
        }
        self.now = ends;
    }

    /// Runs `body` asynchronously after `delay`; the caller's clock does not advance.
    pub(crate) fn later(&mut self, delay: u64, body: impl FnOnce(&mut Self)) {
        let now = self.now;
        self.now += delay;
        body(self);
        self.now = now;
    }

    fn fields(&mut self) -> &mut Piece {
        let open = self.open.last_mut().expect("attributes belong to an open span");
        &mut open.fields
    }

    fn attribute(&mut self, key: &str, fill: impl FnOnce(&mut Piece)) {
        self.fields().attribute(9, key, fill);
    }

    pub(crate) fn text(&mut self, key: &str, value: &str) {
        self.attribute(key, |any| any.text(1, value));
    }

    pub(crate) fn flag(&mut self, key: &str, value: bool) {
        self.attribute(key, |any| any.varint(2, u64::from(value)));
    }

    pub(crate) fn int(&mut self, key: &str, value: u64) {
        self.attribute(key, |any| any.varint(3, value));
    }

    pub(crate) fn double(&mut self, key: &str, value: f64) {
        self.attribute(key, |any| any.double(4, value));
    }

    pub(crate) fn list(&mut self, key: &str, values: &[&str]) {
        let mut list = Piece::default();
        for value in values {
            let mut item = Piece::default();
            item.text(1, value);
            list.message(1, &item);
        }
        self.attribute(key, |any| any.message(5, &list));
    }

    pub(crate) fn map(&mut self, key: &str, pairs: &[(&str, &str)]) {
        let mut map = Piece::default();
        for (key, value) in pairs {
            map.attribute(1, key, |any| any.text(1, value));
        }
        self.attribute(key, |any| any.message(6, &map));
    }

    pub(crate) fn bytes(&mut self, key: &str, value: &[u8]) {
        self.attribute(key, |any| model::proto::write_bytes(&mut any.bytes, 7, value));
    }

    /// Adds a string attribute that is unique to this copy of the traffic. Equal numbers yield equal strings.
    pub(crate) fn unique(&mut self, key: &str, number: u32) {
        self.attribute(key, |any| any.unique_text(1, number));
    }

    /// Marks the open span as failed, with an error type and a status message.
    pub(crate) fn fail(&mut self, error_type: &str, message: &str) {
        let open = self.open.last_mut().expect("a span that fails is open");
        if open.error.is_none() {
            open.error = Some(message.to_owned());
            self.text("error.type", error_type);
        }
    }

    /// Adds an event at the current time to the open span.
    pub(crate) fn event(&mut self, name: &str, attributes: &[(&str, &str)]) {
        let mut event = Piece::default();
        event.time(1, self.now);
        event.text(2, name);
        for (key, value) in attributes {
            event.attribute(3, key, |any| any.text(1, value));
        }
        self.fields().message(11, &event);
    }

    /// Links the open span to the span that sent `message`.
    pub(crate) fn link(&mut self, message: Message) {
        let mut link = Piece::default();
        link.trace_id(1, message.trace);
        link.span_id(2, message.span);
        // Flags: sampled, and remote.
        link.fixed32(6, 0x301);
        self.fields().message(13, &link);
    }
}
