//! The cost of erasure and thinning: `cargo bench -p vivace-lifecycle`.
//!
//! An hour of the traffic of `vivace load` (`VIVACE_BENCH_SPANS`, 14 million) is flushed and merged in this process,
//! with manual clocks. A secret that every block holds is erased, and two days later the blocks are thinned.

#![allow(clippy::disallowed_methods, reason = "measures time")]
#![allow(clippy::unwrap_used, reason = "a benchmark may panic on any error")]
#![allow(dead_code, reason = "the tests use the rest of their fixtures")]

#[path = "../../search/tests/it/fixture.rs"]
mod fixture;
#[path = "../tests/it/node.rs"]
mod node;

use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::BlockRecord;
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::compaction::{Compactor, CompactorOptions};
use traffic::template::{PREFIX_BYTES, Templates};

use self::fixture::{NOW, text};
use self::node::{HOUR, Node, span_of};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const ERASE: &str = "retention: 400d, erase: ['{ span.db.password != nil }']";
const KEEP: &str = "retention: 400d, thin_after: 48h, keep_percent: 1, \
                    keep: ['{ status = error && resource.service.name = \"checkout\" }', '{ traceDuration > 5s }']";
/// Copies of the traffic in one flush: about the 16 MiB of log at which a node cuts.
const COPIES_PER_FLUSH: u64 = 5;

/// Wall time and the CPU time of this process, in seconds.
async fn timed(work: impl Future<Output = ()>) -> (f64, f64) {
    let cpu = || {
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
        let ticks = stat.rsplit_once(')').unwrap().1.split_whitespace().skip(11).take(2);
        ticks.map(|ticks| ticks.parse::<f64>().unwrap()).sum::<f64>() / 100.0
    };
    let (started, before) = (Instant::now(), cpu());
    work.await;
    (started.elapsed().as_secs_f64(), cpu() - before)
}

fn total(node: &Node, of: fn(&BlockRecord) -> u64) -> f64 {
    let fixture = &node.host.fixture;
    let view = fixture.catalog.view();
    view.blocks_of(&fixture.tenant).map(|record| of(record)).sum::<u64>() as f64
}

/// Returns the number of traces that hold the secret: one in each flush.
async fn receive(node: &mut Node, templates: &Templates, copies: u64) -> u32 {
    let mut leaks = 0;
    for copy in 1..=copies {
        for request in 0..templates.len() {
            let framed = templates.copy(copy, request, NOW + copy * (HOUR / copies));
            node.host.fixture.send_body(&framed[PREFIX_BYTES..]);
        }
        if copy % COPIES_PER_FLUSH == 0 || copy == copies {
            let mut leak = span_of(leaks, 0, copy * 3_600 / copies, 1);
            leak.attributes.push(text("db.password", "hunter2".to_owned()));
            node.flush(&[leak]).await;
            leaks += 1;
        }
    }
    leaks
}

/// Merges with a node's default settings.
async fn merge(node: &Node) {
    let (fixture, scratch) = (&node.host.fixture, tempfile::tempdir().unwrap());
    let compactor = Compactor::new(CompactorOptions {
        tail_age: Default::default(),
        settings: settings::CompactionSettings::default(),
        scratch_dir: scratch.path().join("merge"),
        threads: Default::default(),
        store: fixture.flusher.store.clone(),
        catalog: Arc::clone(&fixture.catalog) as _,
        blocks: Arc::clone(&fixture.blocks),
        new_block_id: Arc::clone(&fixture.flusher.new_block_id),
        clock: Arc::clone(&node.host.clock) as _,
        retention_of: Arc::new(|_| Duration::MAX),
        metrics: Arc::default(),
    })
    .unwrap();
    while let Some(reservation) = compactor.next() {
        compactor.merge(reservation, compactor.merger()).await.unwrap();
    }
}

#[tokio::main]
async fn main() {
    let target_spans = std::env::var("VIVACE_BENCH_SPANS").map_or(14_000_000, |text| text.parse::<u64>().unwrap());
    let (mut node, templates, mut leaks) = (Node::new("retention: 400d"), Templates::new(7), 0);
    let (_, storing) = timed(async {
        leaks = receive(&mut node, &templates, target_spans.div_ceil(templates.spans())).await;
        node.jump_to(3 * HOUR);
        merge(&node).await;
    })
    .await;
    let (spans, bytes) = (total(&node, |block| block.spans), total(&node, |block| block.bytes));
    let blocks = total(&node, |_| 1);
    println!("{spans} spans, {:.0} MB in {blocks} blocks", bytes / 1e6);
    println!(
        "storing, merges included: {:.0} ns of CPU a span",
        storing / spans * 1e9
    );

    node.configure(ERASE);
    let (hiding, _) = timed(node.scan()).await;
    assert_eq!(node.host.fixture.hidden.len(), leaks as usize);
    println!("erasure: hidden after {hiding:.1} s");
    let (rewriting, _) = timed(Box::pin(node.run_until(5 * HOUR))).await;
    assert_eq!(total(&node, |block| block.spans), spans - f64::from(leaks));
    let hours = 1e12 / bytes * rewriting / 2.0 / 3_600.0;
    println!("erasure: written again in {rewriting:.0} s by one job; 1 TB would take two jobs {hours:.1} h");

    node.configure(KEEP);
    let (_, thinning) = timed(Box::pin(node.run_until(52 * HOUR))).await;
    assert_eq!(total(&node, |block| (!block.extent.is_thinned).into()), 0.0);
    assert_eq!(node.counted().await as f64, spans - f64::from(leaks));
    let (nanos, ratio) = (thinning / spans * 1e9, 1.0 + thinning / storing);
    println!("thinning: {nanos:.0} ns of CPU a span, {ratio:.3} times that of storing alone");
    let kept_spans = 100.0 * total(&node, |block| block.spans) / spans;
    let kept_bytes = 100.0 * total(&node, |block| block.bytes) / bytes;
    // A block stays unthinned for 50 hours at most.
    let month = (50.0 * 100.0 + 670.0 * kept_bytes) / 720.0;
    println!(
        "thinning: {kept_spans:.1} % of the spans stay, in {kept_bytes:.1} % of the bytes; 30 days take {month:.1} %"
    );
}
