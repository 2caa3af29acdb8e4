//! The cost of counting a span: `cargo bench -p vivace-span-metrics`. Prints nanoseconds per span, the best of several
//! runs, and the ratio to appending the same spans to their table. The spans are those of `vivace load`.

#![allow(clippy::disallowed_methods, reason = "measures time")]
#![allow(clippy::expect_used, reason = "a benchmark may panic on any error")]

use std::time::{Duration, Instant};

use model::SpanTable;
use traffic::template::Templates;
use vivace_span_metrics::{Memory, Now, Options, ShardKey, TableCache, TenantCounters};

/// The same allocator as in a node.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const RUNS: usize = 7;
/// Tables in a run, each with the traffic of four seconds under high load: enough for recent spans to reach their
/// limit.
const TABLES: u64 = 6;
/// Rows per slice, as on a node.
const SLICE: u32 = 8192;
const BEGIN_UNIX_MS: u64 = 1_800_000_000_000;

/// The variants' names and processors.
const VARIANTS: [(&str, &str); 4] = [
    ("spans", "processors: [span-metrics]"),
    ("edges", "processors: [service-graphs]"),
    ("both", "processors: [span-metrics, service-graphs]"),
    (
        "five dimensions",
        "processors: [span-metrics, service-graphs], span_metrics: {dimensions: [http.route, http.response.status_code, \
         rpc.method, db.system.name, messaging.destination.name]}",
    ),
];

fn main() {
    let templates = Templates::new(7);
    let mut appending = f64::MAX;
    let mut tables = Vec::new();
    for copy in 0..TABLES {
        let batches = templates.batches(copy, (BEGIN_UNIX_MS + copy * 4000) * 1_000_000);
        let mut table = SpanTable::new();
        let started = Instant::now();
        for batch in &batches {
            let resource = table.intern_resource(Some(&batch.resource), b"");
            for span in &batch.spans {
                let appended = table.append_distinct(resource, 0, span);
                appended.expect("the generator produces valid spans");
            }
        }
        appending = appending.min(started.elapsed().as_nanos() as f64 / table.len() as f64);
        tables.push(table);
    }
    let spans: usize = tables.iter().map(SpanTable::len).sum();
    println!("{spans} spans");
    println!("{:16} {appending:8.1} ns per span", "appending");
    for (name, settings) in VARIANTS {
        let settings = settings::parse(&format!("span_metrics: {{defaults: {{{settings}}}}}"));
        let settings = settings.expect("the settings are valid");
        let options = Options::of(&settings.span_metrics, "").expect("the settings enable a processor");
        let mut best = f64::MAX;
        for _ in 0..RUNS {
            let mut counters = TenantCounters::new(options.clone(), Memory::new(128 << 20));
            let started = Instant::now();
            tables
                .iter()
                .zip(0..)
                .for_each(|(table, at)| count(&mut counters, table, at));
            best = best.min(started.elapsed().as_nanos() as f64 / spans as f64);
            assert_eq!(counters.spans(), spans as u64);
        }
        println!("{name:16} {best:8.1} ns per span, {:.2} of appending", best / appending);
    }
}

fn count(counters: &mut TenantCounters, table: &SpanTable, at: u64) {
    let mut cache = TableCache::default();
    let rows = table.len() as u32;
    for start in (0..rows).step_by(SLICE as usize) {
        let now = Now {
            unix_ms: BEGIN_UNIX_MS + at * 4000,
            monotonic: Duration::from_secs(1000 + at * 4),
        };
        let slice = start..rows.min(start + SLICE);
        counters.count(ShardKey(0), table, slice, &mut cache, now.monotonic, now);
    }
}
