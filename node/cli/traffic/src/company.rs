//! The traffic of a middle-sized company: 400 services, 3,200 pods, 800 routes and 2,000 attribute keys.
//!
//! Unlike the shop's, its traces arrive in pieces. Each pod exports every five seconds at a phase of its own, consumers of queues run
//! up to four minutes late, and one export in a thousand is sent again half a minute later. The company has no incident.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use model::proto::{write_bytes, write_fixed64, write_varint_field};

use crate::piece::mix;
use crate::seeded_rng::SeededRng;
use crate::template::Templates;

const MILLI: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLI;
const SERVICES: u64 = 400;
/// The services of one tier. Requests enter at the first tier, and each calls the next.
const TIER: u64 = SERVICES / 5;
const PODS_PER_SERVICE: u64 = 8;
const ENDPOINTS_PER_SERVICE: u64 = 8;
const ROUTES: u64 = 800;
const EXPORT_NANOS: u64 = 5 * SECOND;
const RESEND_NANOS: u64 = 30 * SECOND;
/// A Collector's batch.
const REQUEST_SPANS: u32 = 2_048;

/// OTLP's `SpanKind`.
#[derive(Clone, Copy)]
enum Kind {
    Internal = 1,
    Server,
    Client,
    Producer,
    Consumer,
}

/// The true counts of the traffic so far, in which a resent span counts once.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Totals {
    pub spans: u64,
    pub traces: u64,
    pub errors: u64,
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { spans, traces, errors } = self;
        write!(
            f,
            "without resent ones: {spans} spans in {traces} traces, {errors} of them with an error"
        )
    }
}

#[derive(Debug)]
pub struct Company {
    pub totals: Totals,
    seed: u64,
    rng: SeededRng,
    spans_per_second: f64,
    length_nanos: u64,
    start_unix_nanos: u64,
    /// By pod.
    resources: Vec<Vec<u8>>,
    /// By the time at which they are due, and by pod: `Span` fields, and their number.
    exports: BTreeMap<(u64, u64), (Vec<u8>, u32)>,
}

/// A span under construction. Times count from the start of the traffic.
struct Span {
    trace: u128,
    id: u64,
    pod: u64,
    start: u64,
    fields: Vec<u8>,
}

fn put_attribute(out: &mut Vec<u8>, number: u32, key: &str, write: impl FnOnce(&mut Vec<u8>)) {
    let (mut pair, mut value) = (Vec::with_capacity(128), Vec::with_capacity(64));
    write(&mut value);
    write_bytes(&mut pair, 1, key.as_bytes());
    write_bytes(&mut pair, 2, &value);
    write_bytes(out, number, &pair);
}

impl Span {
    fn text(&mut self, key: &str, text: &str) {
        put_attribute(&mut self.fields, 9, key, |value| write_bytes(value, 1, text.as_bytes()));
    }

    fn int(&mut self, key: &str, number: u64) {
        put_attribute(&mut self.fields, 9, key, |value| write_varint_field(value, 3, number));
    }

    fn http(&mut self, has_failed: bool) {
        self.text("http.request.method", "GET");
        self.int("http.response.status_code", if has_failed { 500 } else { 200 });
    }
}

/// A number below `bound`; small ones are the most frequent.
fn popular(rng: &mut SeededRng, bound: u64) -> u64 {
    let limit = rng.below(bound);
    rng.below(limit + 1)
}

fn resource(seed: u64, pod: u64) -> Vec<u8> {
    let (service, id, mut out) = (pod / PODS_PER_SERVICE, mix(seed ^ mix(pod)), Vec::new());
    for (key, text) in [
        ("service.name", format!("service-{service}")),
        ("service.version", format!("1.{}.0", service % 37)),
        ("deployment.environment.name", "production".to_owned()),
        ("k8s.namespace.name", format!("team-{}", service % 30)),
        ("k8s.deployment.name", format!("service-{service}")),
        (
            "k8s.pod.name",
            format!("service-{service}-{:010x}-{:05x}", mix(service) >> 24, id >> 44),
        ),
        ("k8s.pod.uid", format!("{id:016x}{:016x}", mix(id))),
        (
            "container.id",
            [1, 2, 3, 4].map(|part| format!("{:016x}", mix(id ^ part))).concat(),
        ),
        ("k8s.node.name", format!("node-{}", id % 150)),
        ("cloud.availability_zone", format!("zone-{}", id % 3)),
    ] {
        put_attribute(&mut out, 1, key, |value| write_bytes(value, 1, text.as_bytes()));
    }
    out
}

impl Company {
    pub fn new(seed: u64, spans_per_second: f64, length_nanos: u64) -> Self {
        Self {
            totals: Totals::default(),
            seed,
            rng: SeededRng::new(seed),
            spans_per_second,
            length_nanos,
            start_unix_nanos: 0,
            resources: (0..SERVICES * PODS_PER_SERVICE)
                .map(|pod| resource(seed, pod))
                .collect(),
            exports: BTreeMap::new(),
        }
    }

    /// The requests that are due in the next `slice` of the traffic. The last slice has all that are left.
    pub fn record(&mut self, start_unix_nanos: u64, slice: Range<u64>) -> Option<Templates> {
        self.start_unix_nanos = start_unix_nanos;
        loop {
            let start = (self.totals.spans as f64 / self.spans_per_second * SECOND as f64) as u64;
            if start >= slice.end {
                break;
            }
            self.totals.traces += 1;
            // Another run with the same seed gets other traces.
            let trace = u128::from(self.rng.next_u64()) << 64 | u128::from(mix(self.rng.next_u64() ^ start_unix_nanos));
            let service = popular(&mut self.rng, TIER);
            self.serve((trace, None), service, Kind::Server, start);
        }
        let mut requests: Vec<(Vec<u8>, u32)> = Vec::new();
        let is_last = slice.end >= self.length_nanos;
        while let Some(next) = self
            .exports
            .first_entry()
            .filter(|next| is_last || next.key().0 < slice.end)
        {
            let ((due, pod), (spans, count)) = next.remove_entry();
            if self.rng.happens(1) {
                self.export(due + RESEND_NANOS, pod, &spans, count);
            }
            let mut batch = Vec::new();
            write_bytes(&mut batch, 1, &self.resources[pod as usize]);
            write_bytes(&mut batch, 2, &spans);
            let (mut request, before) = requests.pop_if(|(_, spans)| *spans < REQUEST_SPANS).unwrap_or_default();
            write_bytes(&mut request, 1, &batch);
            requests.push((request, before + count));
        }
        (!requests.is_empty()).then(|| Templates::of_requests(requests, start_unix_nanos))
    }

    fn export(&mut self, due: u64, pod: u64, spans: &[u8], count: u32) {
        let export = self.exports.entry((due, pod)).or_default();
        export.0.extend_from_slice(spans);
        export.1 += count;
    }

    fn begin(&mut self, (trace, parent): (u128, Option<u64>), pod: u64, start: u64) -> Span {
        let (id, mut fields) = (self.rng.next_u64() | 1, Vec::with_capacity(512));
        write_bytes(&mut fields, 1, &trace.to_be_bytes());
        write_bytes(&mut fields, 2, &id.to_be_bytes());
        if let Some(parent) = parent {
            write_bytes(&mut fields, 4, &parent.to_be_bytes());
        }
        Span {
            trace,
            id,
            pod,
            start,
            fields,
        }
    }

    fn end(&mut self, mut span: Span, name: &str, kind: Kind, (end, has_failed): (u64, bool)) {
        write_bytes(&mut span.fields, 5, name.as_bytes());
        write_varint_field(&mut span.fields, 6, kind as u64);
        write_fixed64(&mut span.fields, 7, self.start_unix_nanos + span.start);
        write_fixed64(&mut span.fields, 8, self.start_unix_nanos + end);
        if has_failed {
            let mut status = Vec::new();
            write_varint_field(&mut status, 3, 2);
            write_bytes(&mut span.fields, 15, &status);
        }
        self.totals.spans += 1;
        self.totals.errors += u64::from(has_failed);
        let (phase, mut field) = (mix(span.pod) % EXPORT_NANOS, Vec::new());
        write_bytes(&mut field, 2, &span.fields);
        self.export(
            (end + phase).next_multiple_of(EXPORT_NANOS) - phase,
            span.pod,
            &field,
            1,
        );
    }

    /// One request to a service. Returns its end, and whether it has failed.
    fn serve(&mut self, caller: (u128, Option<u64>), service: u64, kind: Kind, start: u64) -> (u64, bool) {
        let endpoint = service * ENDPOINTS_PER_SERVICE + popular(&mut self.rng, ENDPOINTS_PER_SERVICE);
        let pod = service * PODS_PER_SERVICE + self.rng.below(PODS_PER_SERVICE);
        let (mut span, mut outcome) = (
            self.begin(caller, pod, start),
            (start + self.rng.log_normal(MILLI / 4), false),
        );
        // Every request to an endpoint draws the same steps.
        let mut code = SeededRng::new(mix(self.seed) ^ endpoint);
        for _ in 0..=code.below(6) {
            if !outcome.1 {
                outcome = self.step(&span, service, &mut code, outcome.0);
            }
        }
        let route = format!("/api/things-{}/{{id}}", endpoint % ROUTES);
        span.http(outcome.1);
        span.text("http.route", &route);
        span.text(
            "url.path",
            &route.replace("{id}", &popular(&mut self.rng, 1_000_000).to_string()),
        );
        span.text(
            &format!("app.s{service}.id"),
            &format!("{:012x}", self.rng.next_u64() >> 16),
        );
        for (key, values) in [("state", 4), ("plan", 8), ("experiment", 30)] {
            span.text(
                &format!("app.s{service}.{key}"),
                &format!("{key}-{}", popular(&mut self.rng, values)),
            );
        }
        span.int(&format!("app.s{service}.items"), 1 + popular(&mut self.rng, 100));
        if caller.1.is_none() {
            span.text("customer.id", &format!("customer-{}", popular(&mut self.rng, 5_000)));
            span.text("order.id", &format!("order-{}", self.totals.traces));
        }
        self.end(span, &format!("GET {route}"), kind, outcome);
        outcome
    }

    fn step(&mut self, parent: &Span, service: u64, code: &mut SeededRng, start: u64) -> (u64, bool) {
        let mut span = self.begin((parent.trace, Some(parent.id)), parent.pod, start);
        let (own, callee) = (
            (span.trace, Some(span.id)),
            (service / TIER + 1) * TIER + code.below(TIER),
        );
        let (thing, mut outcome) = (code.below(1_000), (start + self.rng.log_normal(2 * MILLI), false));
        let (name, kind) = match code.below(100) {
            0 if callee < SERVICES => {
                let wait =
                    (SECOND / self.rng.below(1_000).max(1) * 240).min(self.length_nanos.saturating_sub(outcome.0));
                self.serve(own, callee, Kind::Consumer, outcome.0 + wait);
                span.text("messaging.system", "kafka");
                span.text("messaging.destination.name", &format!("topic-{thing}"));
                (format!("send topic-{thing}"), Kind::Producer)
            }
            1..26 if callee < SERVICES => {
                outcome = self.serve(own, callee, Kind::Server, start + MILLI / 5);
                outcome.0 += self.rng.log_normal(MILLI / 5);
                span.http(outcome.1);
                span.text("server.address", &format!("service-{callee}"));
                ("GET".to_owned(), Kind::Client)
            }
            26..80 => {
                outcome.1 = self.rng.happens(1);
                span.text("db.system.name", "postgresql");
                span.text("db.namespace", &format!("service-{service}"));
                span.text(
                    "db.query.text",
                    &format!("SELECT id, owner, state, changed FROM things_{thing} WHERE owner = $1"),
                );
                (format!("SELECT things_{thing}"), Kind::Client)
            }
            _ => (format!("Things{thing}.check"), Kind::Internal),
        };
        self.end(span, &name, kind, outcome);
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashMap};

    use model::SpanTable;

    use super::*;

    #[test]
    fn the_traffic_is_wide_split_and_resent_and_its_totals_are_true() {
        let (mut company, mut table) = (Company::new(1, 1_000.0, 12 * EXPORT_NANOS), SpanTable::new());
        let (scope, mut slices) = (table.intern_scope(None, b""), HashMap::<u32, BTreeSet<u64>>::new());
        for slice in 0..12 {
            let templates = company.record(1 << 60, slice * EXPORT_NANOS..(slice + 1) * EXPORT_NANOS);
            for batch in templates.unwrap().batches(0, 0) {
                let resource = table.intern_resource(Some(&batch.resource), b"");
                for span in &batch.spans {
                    table.append(resource, scope, span).unwrap();
                    slices.entry(*table.trace().last().unwrap()).or_default().insert(slice);
                }
            }
        }
        let distinct = table.span_id().iter().collect::<BTreeSet<_>>().len();
        assert_eq!(
            (distinct as u64, slices.len() as u64),
            (company.totals.spans, company.totals.traces)
        );
        assert!((60_000..60_500).contains(&distinct) && table.len() > distinct);
        assert!(table.resources().len() > 2_500 && table.attributes().len() > 1_900);
        assert!(slices.values().filter(|slices| slices.len() > 1).count() > slices.len() / 4);
        assert!(
            slices
                .values()
                .any(|slices| slices.last().unwrap() - slices.first().unwrap() > 2)
        );
    }
}
