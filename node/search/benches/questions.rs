//! Checks the block layout's scan gates against the production query engine: queries as text, planned, run by one
//! thread over one block, each as a ratio to reading the same spans' OTLP from memory once.
//!
//! `cargo bench -p vivace-search --bench questions` prints them for 4 M spans in one block, as merging makes them, in a
//! minute and with 4 GB of memory; `VIVACE_BENCH_SPANS=1000000` for fewer. The displayed fields of a search's twenty
//! traces take some 3 ms to read however many spans there are, which is a quarter of it there and most of it in a small
//! block. `VIVACE_BENCH_QUESTION=rate` asks the query of that name, or those whose names hold it.
//!
//! Times are CPU time of this process, the best of several runs, because the machine is shared; everything takes part
//! in every round, so that background load affects all alike.
//!
//! Each query is asked in two states of a node that has been asked before:
//! - **stored**: columns are in memory as they are stored, and decoded for each query. The gates are about this one.
//! - **decoded**: columns are in memory as an earlier query left them.
//!
//! A gate that fails is marked and makes the run fail with `VIVACE_BENCH_STRICT=1`.

#![allow(clippy::disallowed_methods, reason = "measures time")]
#![allow(clippy::unwrap_used, reason = "a measurement stops at the first surprise")]

// Inside its own benches the crate has its package name; everywhere else it is `search`.
extern crate vivace_search as search;

use fixture::{Ask, Fixture, SECOND, env, time};
use model::TraceId;
use wire::ingest::IngestLimits;

#[path = "../../block/benches/layout/data.rs"]
mod data;
#[path = "questions/fixture.rs"]
mod fixture;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

struct Question {
    name: &'static str,
    /// The largest acceptable ratio; `None` if the query has no gate.
    gate: Option<f64>,
    ask: Ask,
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

fn questions(data: &data::Data) -> Vec<Question> {
    let mut all = Vec::new();
    let mut add = |name, gate, ask| {
        all.push(Question {
            name,
            gate,
            ask,
            stored: Best(f64::INFINITY),
            decoded: Best(f64::INFINITY),
        });
    };
    let service = format!("resource.service.name = \"{}\"", data::service_name(3));
    let minutes = Some(60 * SECOND);
    let (status, slow) = ("span.http.response.status_code >= 500", "duration > 100ms");
    add("service = x", Some(0.1), Ask::Search(format!("{{ {service} }}")));
    add(
        "service = x, counted",
        Some(0.1),
        Ask::Measure(format!("{{ {service} }} | count_over_time()"), None),
    );
    add("status_code >= 500", Some(0.15), Ask::Search(format!("{{ {status} }}")));
    add(
        "status_code >= 500, counted",
        Some(0.15),
        Ask::Measure(format!("{{ {status} }} | count_over_time()"), None),
    );
    add(
        "service = x && duration > 100ms",
        Some(0.45),
        Ask::Search(format!("{{ {service} && {slow} }}")),
    );
    add(
        "service = x && duration > 100ms, counted",
        Some(0.45),
        Ask::Measure(format!("{{ {service} && {slow} }} | count_over_time()"), None),
    );
    add(
        "rate() by service",
        Some(0.25),
        Ask::Measure("{} | rate() by (resource.service.name)".into(), minutes),
    );
    add(
        "rate() by service, with exemplars",
        None,
        Ask::Show("{} | rate() by (resource.service.name)".into(), 60 * SECOND),
    );
    add(
        "{service = x} >> {status = error}",
        Some(0.4),
        Ask::Search(format!("{{ {service} }} >> {{ status = error }}")),
    );
    add(
        "uuid needle",
        Some(0.15),
        Ask::Search(format!("{{ span.request.id = \"{}\" }}", data.request_id)),
    );
    add("name =~ GET.*", None, Ask::Search("{ name =~ \"GET.*\" }".into()));
    add(
        "errors by service",
        None,
        Ask::Measure(
            "{ status = error } | count_over_time() by (resource.service.name)".into(),
            None,
        ),
    );
    add(
        "p99 by service",
        None,
        Ask::Measure(
            "{} | quantile_over_time(duration, 0.99) by (resource.service.name)".into(),
            minutes,
        ),
    );
    let trace = data.trace_ids.first().unwrap();
    add("trace by id", None, Ask::Trace(TraceId(*trace)));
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
    let (world, _) = Fixture::new(&data.requests, &IngestLimits::default());
    println!(
        "{} spans, {} traces, {:.0} bytes of OTLP per span, {} blocks",
        data.spans,
        data.traces,
        data.bytes as f64 / n,
        world.snapshot().blocks().count()
    );
    let mut questions = questions(&data);
    // The first round fetches the columns and fills the decoded cache.
    let mut found: Vec<usize> = Vec::new();
    for query in &questions {
        found.push(world.ask(&world.stored, &query.ask));
        assert_eq!(
            world.ask(&world.decoded, &query.ask),
            found[found.len() - 1],
            "{}",
            query.name
        );
    }
    let mut baseline = Best(f64::INFINITY);
    for _ in 0..env("VIVACE_BENCH_ROUNDS", 9) {
        baseline.take(time(|| read(&data.requests)).0);
        for query in &mut questions {
            let stored = time(|| world.ask(&world.stored, &query.ask)).0;
            let decoded = time(|| world.ask(&world.decoded, &query.ask)).0;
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
    for (query, found) in questions.iter().zip(found) {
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
