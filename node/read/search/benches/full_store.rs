//! Benchmark of a flush, a merge, a search and a lookup in a store of ten billion spans, compared with an empty store.
//!
//! `cargo bench -p vivace-search --bench full_store`. The store is a catalog of 1,500 blocks over thirty days, each
//! with the index and the filters of 700,000 traces; all share one object, so that the store fits on a small machine.
//! In addition, real spans are received, flushed and merged. `VIVACE_BENCH_BLOCKS` changes the number of blocks.
//!
//! Caches are as small as on a node with 512 MiB. Times are this process's CPU time; runs alternate between the empty
//! and the full store.

#![allow(clippy::disallowed_methods, reason = "measures time")]
#![allow(clippy::unwrap_used, reason = "a benchmark panics on any error")]

// Inside its own benches the crate has its package name; everywhere else it is `search`.
extern crate vivace_search as search;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use catalog::{Catalog, IndexKind, IndexRecord};
use query::source::TimeRange;
use search::trace::{TraceSources, whole_trace};
use settings::CompactionSettings;
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::compaction::{Compactor, CompactorOptions};
use shard::indexes::trace_index::{Indexer, Outcome};
use shard::read::blocks::Blocks;

use self::fixture::{Fixture, NOW, SECOND, span};
use self::stand_ins::{DAY, count_reads, fill};

#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../tests/it/fixture.rs"]
mod fixture;
#[path = "../tests/it/stand_ins.rs"]
mod stand_ins;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Traces of a block of ten million spans.
const TRACES: u32 = 700_000;
const SPANS_OF_TRACE: u8 = 14;
/// Traces per flush, and flushes per round.
const RECEIVED: u32 = 4_000;
const FLUSHES: u32 = 16;
const ROUNDS: usize = 3;

fn env(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

fn cpu_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// Spans of traces `first..first + count`, `spans` per trace.
fn traces(
    first: u32,
    count: u32,
    spans: u8,
    start_seconds: u64,
) -> impl Iterator<Item = Vec<opentelemetry_proto::tonic::trace::v1::Span>> {
    let numbers: Vec<u32> = (first..first + count).collect();
    let chunks: Vec<Vec<u32>> = numbers.chunks(500).map(<[u32]>::to_vec).collect();
    chunks.into_iter().map(move |chunk| {
        let of_trace = |trace: u32| {
            (0..spans).map(move |n| {
                let mut span = span(0, n, 0, start_seconds, n);
                // Scatters the ids like random ones.
                let id = u128::from(trace).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
                span.trace_id = id.to_be_bytes().to_vec();
                span
            })
        };
        chunk.into_iter().flat_map(of_trace).collect()
    })
}

/// A store with `blocks` blocks and cold caches.
async fn store(blocks: u64) -> Fixture {
    let mut fixture = Fixture::new();
    if blocks > 0 {
        for spans in traces(0, TRACES, 1, 0) {
            fixture.send(&spans);
        }
        fixture.flush().await;
        fill(&fixture, blocks, 30 * DAY / blocks);
    }
    fixture
}

fn compactor(fixture: &Fixture, dir: &std::path::Path) -> Compactor {
    Compactor::new(CompactorOptions {
        tail_age: Default::default(),
        settings: CompactionSettings::default(),
        scratch_dir: dir.join("merge"),
        threads: Default::default(),
        store: fixture.flusher.store.clone(),
        catalog: Arc::clone(&fixture.flusher.catalog),
        blocks: Arc::clone(&fixture.flusher.blocks),
        new_block_id: Arc::clone(&fixture.flusher.new_block_id),
        clock: Arc::new(model::ManualClock::at(NOW)),
        retention_of: Arc::new(|_| Duration::from_secs(30 * 24 * 3_600)),
        metrics: Arc::default(),
    })
    .unwrap()
}

struct Received {
    cpu_seconds_per_million: f64,
    reads_per_flush: u64,
    merges: u32,
}

/// Receives, flushes and merges.
async fn receive(fixture: &mut Fixture, round: usize) -> Received {
    let dir = tempfile::tempdir().unwrap();
    let reads = count_reads(fixture);
    let compactor = compactor(fixture, dir.path());
    let (mut flush_reads, mut merges) = (0, 0);
    let started = cpu_seconds();
    for flush in 0..FLUSHES {
        let first = (1 + round as u32) * 100_000_000 + flush * RECEIVED;
        for spans in traces(first, RECEIVED, SPANS_OF_TRACE, u64::from(flush) * 120) {
            fixture.send(&spans);
        }
        let before = reads.load(Ordering::Relaxed);
        fixture.flush().await;
        flush_reads = flush_reads.max(reads.load(Ordering::Relaxed) - before);
        while let Some(reservation) = compactor.next() {
            compactor.merge(reservation, compactor.merger()).await.unwrap();
            merges += 1;
        }
    }
    let spans = f64::from(FLUSHES * RECEIVED) * f64::from(SPANS_OF_TRACE);
    Received {
        cpu_seconds_per_million: (cpu_seconds() - started) / spans * 1e6,
        reads_per_flush: flush_reads,
        merges,
    }
}

/// Builds some trace-id indexes and prints their cost.
async fn index(fixture: &Fixture) {
    let dir = tempfile::tempdir().unwrap();
    let indexer = Indexer {
        store: fixture.flusher.store.clone(),
        catalog: Arc::clone(&fixture.flusher.catalog),
        blocks: Arc::clone(&fixture.flusher.blocks),
        new_block_id: Arc::clone(&fixture.flusher.new_block_id),
        scratch_dir: dir.path().to_owned(),
        threads: Default::default(),
        memory: 128 << 20,
        metrics: Arc::default(),
        state: Arc::default(),
    };
    let started = cpu_seconds();
    // Enough to show the growth: each run indexes about eight million traces.
    for _ in 0..6 {
        if indexer.run(&fixture.tenant).await.unwrap() == Outcome::Nothing {
            break;
        }
    }
    let view = fixture.catalog.view();
    let indexes = view.trace_indexes_of(&fixture.tenant);
    let sum = |(count, entries, bytes), index: &Arc<IndexRecord>| {
        let IndexKind::TraceIds { entries: own, .. } = index.kind else {
            return (count, entries, bytes);
        };
        (count + 1, entries + own, bytes + index.object.bytes)
    };
    let (count, entries, bytes) = indexes.fold((0, 0, 0), sum);
    println!(
        "{count} trace-id indexes with {entries} entries in {bytes} bytes, made in {:.1} CPU-s",
        cpu_seconds() - started
    );
}

fn main() {
    let blocks = env("VIVACE_BENCH_BLOCKS", 1_500);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        println!("{blocks} blocks of {TRACES} traces, as many as ten million spans have; 30 days");
        let mut ratios = Vec::new();
        for round in 0..ROUNDS {
            let (mut empty, mut full) = (store(0).await, store(blocks).await);
            let (without, with) = (receive(&mut empty, round).await, receive(&mut full, round).await);
            let ratio = with.cpu_seconds_per_million / without.cpu_seconds_per_million;
            println!(
                "receiving, flushing, merging: {:.2} CPU-s per million spans beside nothing, {:.2} beside the store: {ratio:.3}; \
                 at most {} reads for a flush, {} merges",
                without.cpu_seconds_per_million, with.cpu_seconds_per_million, with.reads_per_flush, with.merges
            );
            ratios.push(ratio);
        }
        ratios.sort_by(f64::total_cmp);
        println!("median {:.3}, goal 1.05", ratios[ratios.len() / 2]);

        let mut fixture = store(blocks).await;
        let encoded = Catalog::of((*fixture.catalog.view()).clone()).encode().len();
        println!("the catalog takes {encoded} bytes");
        for (what, days, length) in [("an hour", 10, 3_600), ("a minute", 20, 60), ("thirty days", 30, 30 * 86_400)] {
            let reads = count_reads(&mut fixture);
            let start = NOW - days * DAY;
            let window = TimeRange {
                start_unix_nanos: start,
                end_unix_nanos: start + length * SECOND,
            };
            let answer = fixture.search("{ span.flavour = \"nowhere\" }", window).await;
            println!(
                "a search of {what}: {} reads, {} blocks in the window, {} spans scanned",
                reads.load(Ordering::Relaxed),
                answer.stats.blocks,
                answer.stats.inspected.spans
            );
        }
        index(&fixture).await;
        let reads = count_reads(&mut fixture);
        let blocks: Arc<Blocks> = Arc::clone(&fixture.blocks);
        let snapshot = fixture.snapshot().await;
        let found = whole_trace(&snapshot, &blocks, model::TraceId([9; 16]), TraceSources::ALL, u64::MAX, &Default::default()).await.unwrap();
        println!(
            "a trace that is nowhere, most blocks without an index: {} reads, {} spans",
            reads.load(Ordering::Relaxed),
            found.spans.len()
        );
    });
}
