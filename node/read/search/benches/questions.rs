//! Query benchmark: checks the block layout's scan gates against the production query engine. Queries are parsed,
//! planned and run by one thread over one block; each time is a ratio to reading the same spans' OTLP from memory once.
//!
//! `cargo bench -p vivace-search --bench questions` prints the ratios for 4 M spans in one block, the size that merges
//! produce. It takes a minute and 4 GB of memory; `VIVACE_BENCH_SPANS=1000000` uses fewer spans. Reading the result
//! fields of a search's twenty traces takes about 3 ms regardless of the number of spans: a quarter of the search's
//! time at the default size, and most of it in a small block. `VIVACE_BENCH_QUESTION=rate` runs the query with that
//! name, or else those whose names contain it.
//!
//! Times are CPU time of this process, the best of several runs, because the machine is shared. Every round runs all
//! measurements, so that background load affects all equally.
//!
//! Each query runs in two warm cache states:
//! - **stored**: columns are cached in their stored form, and decoded for each query. The gates apply to this state.
//! - **decoded**: columns are cached in decoded form.
//!
//! A failed gate is marked in the output. With `VIVACE_BENCH_STRICT=1` it also fails the run.

#![allow(clippy::disallowed_methods, reason = "measures time")]
#![allow(clippy::unwrap_used, reason = "a benchmark panics on any error")]

// Inside its own benches the crate has its package name; everywhere else it is `search`.
extern crate vivace_search as search;

use fixture::{Fixture, QueryKind, SECOND, env, time};
use model::TraceId;
use wire::ingest::IngestLimits;

#[path = "../../../store/block/benches/layout/data.rs"]
mod data;
#[path = "questions/fixture.rs"]
mod fixture;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

struct Query {
    name: &'static str,
    /// The largest acceptable ratio; `None` if the query has no gate.
    gate: Option<f64>,
    kind: QueryKind,
    stored: Best,
    decoded: Best,
}

/// The best time of several runs.
struct Best(f64);

impl Best {
    fn take(&mut self, nanos: f64) {
        self.0 = self.0.min(nanos);
    }
}

fn queries(data: &data::Data) -> Vec<Query> {
    let mut all = Vec::new();
    let mut add = |name, gate, kind| {
        all.push(Query {
            name,
            gate,
            kind,
            stored: Best(f64::INFINITY),
            decoded: Best(f64::INFINITY),
        });
    };
    let service = format!("resource.service.name = \"{}\"", data::service_name(3));
    let minutes = Some(60 * SECOND);
    let (status, slow) = ("span.http.response.status_code >= 500", "duration > 100ms");
    add("service = x", Some(0.1), QueryKind::Search(format!("{{ {service} }}")));
    add(
        "service = x, counted",
        Some(0.1),
        QueryKind::Metrics(format!("{{ {service} }} | count_over_time()"), None),
    );
    add(
        "status_code >= 500",
        Some(0.15),
        QueryKind::Search(format!("{{ {status} }}")),
    );
    add(
        "status_code >= 500, counted",
        Some(0.15),
        QueryKind::Metrics(format!("{{ {status} }} | count_over_time()"), None),
    );
    add(
        "service = x && duration > 100ms",
        Some(0.45),
        QueryKind::Search(format!("{{ {service} && {slow} }}")),
    );
    add(
        "service = x && duration > 100ms, counted",
        Some(0.45),
        QueryKind::Metrics(format!("{{ {service} && {slow} }} | count_over_time()"), None),
    );
    add(
        "rate() by service",
        Some(0.25),
        QueryKind::Metrics("{} | rate() by (resource.service.name)".into(), minutes),
    );
    add(
        "rate() by service, with exemplars",
        None,
        QueryKind::MetricsWithExemplars("{} | rate() by (resource.service.name)".into(), 60 * SECOND),
    );
    add(
        "{service = x} >> {status = error}",
        Some(0.4),
        QueryKind::Search(format!("{{ {service} }} >> {{ status = error }}")),
    );
    add(
        "uuid needle",
        Some(0.15),
        QueryKind::Search(format!("{{ span.request.id = \"{}\" }}", data.request_id)),
    );
    add("name =~ GET.*", None, QueryKind::Search("{ name =~ \"GET.*\" }".into()));
    add(
        "errors by service",
        None,
        QueryKind::Metrics(
            "{ status = error } | count_over_time() by (resource.service.name)".into(),
            None,
        ),
    );
    add(
        "p99 by service",
        None,
        QueryKind::Metrics(
            "{} | quantile_over_time(duration, 0.99) by (resource.service.name)".into(),
            minutes,
        ),
    );
    let trace = data.trace_ids.first().unwrap();
    add("trace by id", None, QueryKind::Trace(TraceId(*trace)));
    let wanted = std::env::var("VIVACE_BENCH_QUESTION").unwrap_or_default();
    let is_one = all.iter().any(|query| query.name == wanted);
    all.retain(|query| query.name == wanted || (!is_one && query.name.contains(&wanted)));
    all
}

/// Reads all the bytes once, as fast as one thread can.
fn read(requests: &[Vec<u8>]) -> u64 {
    let sum = |request: &Vec<u8>| {
        let words = request.as_chunks::<8>().0.iter();
        words.fold(0u64, |sum, word| sum.wrapping_add(u64::from_le_bytes(*word)))
    };
    requests.iter().map(sum).fold(0, u64::wrapping_add)
}

fn main() {
    let data = data::generate(
        env("VIVACE_BENCH_SPANS", 4_000_000),
        env("VIVACE_BENCH_SEED", 42) as u64,
    );
    let n = data.spans as f64;
    let (fixture, _) = Fixture::new(&data.requests, &IngestLimits::default());
    println!(
        "{} spans, {} traces, {:.0} bytes of OTLP per span, {} blocks",
        data.spans,
        data.traces,
        data.bytes as f64 / n,
        fixture.snapshot().blocks().count()
    );
    let mut queries = queries(&data);
    // The first round fetches the columns and fills the decoded cache.
    let mut found: Vec<usize> = Vec::new();
    for query in &queries {
        found.push(fixture.run(&fixture.stored, &query.kind));
        assert_eq!(
            fixture.run(&fixture.decoded, &query.kind),
            found[found.len() - 1],
            "{}",
            query.name
        );
    }
    let mut baseline = Best(f64::INFINITY);
    for _ in 0..env("VIVACE_BENCH_ROUNDS", 9) {
        baseline.take(time(|| read(&data.requests)).0);
        for query in &mut queries {
            let stored = time(|| fixture.run(&fixture.stored, &query.kind)).0;
            let decoded = time(|| fixture.run(&fixture.decoded, &query.kind)).0;
            query.stored.take(stored);
            query.decoded.take(decoded);
        }
    }
    println!("reading the OTLP once: {:.1} ns/span\n", baseline.0 / n);
    println!(
        "     {:<42} {:>7}  {:<7} {:>8} {:>9} {:>9} {:>6}",
        "/ reading the OTLP once", "stored", "gate", "decoded", "ns/span", "decoded", "found"
    );
    let mut failed = 0;
    for (query, found) in queries.iter().zip(found) {
        assert!(found > 0, "{} finds nothing", query.name);
        let (stored, decoded) = (query.stored.0, query.decoded.0);
        let ratio = stored / baseline.0;
        let verdict = match query.gate {
            None => "    ",
            Some(gate) if ratio <= gate => "ok  ",
            Some(_) => "FAIL",
        };
        failed += usize::from(verdict == "FAIL");
        let gate = query.gate.map_or(String::new(), |gate| format!("<= {gate}"));
        println!(
            "{verdict} {:<42} {ratio:>7.3}  {gate:<7} {:>8.3} {:>9.2} {:>9.2} {found:>6}",
            query.name,
            decoded / baseline.0,
            stored / n,
            decoded / n,
        );
    }
    println!("{failed} gates failed");
    if failed > 0 && env("VIVACE_BENCH_STRICT", 0) == 1 {
        std::process::exit(1);
    }
}
