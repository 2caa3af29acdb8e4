//! Benchmark of metrics queries over thirty days of ten billion spans: `cargo bench -p vivace-search --bench
//! summaries`.
//!
//! The store is a catalog of 1,500 blocks and their summaries, without rows: 40 services of three kinds, whose durations are
//! log-normal. Times are medians, on two threads, up to the finished series.

#![allow(clippy::disallowed_methods, reason = "measures time")]
#![allow(clippy::unwrap_used, reason = "a benchmark panics on any error")]

extern crate vivace_search as search;

use std::sync::Arc;
use std::time::{Duration, Instant};

use block::summary::totals::Totals;
use block::summary::{Details, Group, Service, Summary};
use catalog::{BlockExtent, BlockRecord, ByteRange, CatalogView, ObjectId};
use model::cells::{CellTable, Histogram, INTERVAL_NANOS, SummaryCell, interval_of};
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use query::metrics::Intervals;
use shard::cataloging::catalog_client::CatalogClient as _;

use self::fixture::{Fixture, NOW, SECOND, metrics_plan, span};

#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../tests/it/fixture.rs"]
mod fixture;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const DAY: u64 = 86_400 * SECOND;
const BLOCKS: u32 = 1_500;
const GROUPS: u32 = 120;
/// Five-minute intervals in thirty days.
const INTERVALS: u32 = 8_640;
const CELL_SPANS: u64 = 10_000_000_000 / (GROUPS * INTERVALS) as u64;
/// Distinct histograms per group; no block has the same one twice.
const VARIANTS: u32 = 7;

/// The last three are panels of Grafana's Traces Drilldown, which asks for 64 steps.
const QUERIES: [(&str, &str); 5] = [
    ("rate", "{ } | rate() by (resource.service.name)"),
    (
        "p99",
        "{ } | quantile_over_time(duration, .99) by (resource.service.name)",
    ),
    ("roots", "{ nestedSetParent < 0 && true } | rate()"),
    (
        "histogram",
        "{ nestedSetParent < 0 && true } | histogram_over_time(duration)",
    ),
    (
        "by name",
        "{ nestedSetParent < 0 && true && name != nil } | rate() by (name)",
    ),
];

const THINNED: &str = "30 days, 28 of them thinned";

/// Histograms and totals.
fn histograms() -> [CellTable; 2] {
    let mut sums = CellTable::default();
    let (mut table, mut histogram, mut state) = (CellTable::default(), Histogram::default(), 1_u64);
    let mut uniform = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        ((state >> 11) + 1) as f64 / (1_u64 << 53) as f64
    };
    for group in (0..GROUPS * VARIANTS).map(|number| number / VARIANTS) {
        let mut totals = Totals::default();
        for _ in 0..CELL_SPANS {
            let normal = (-2.0 * uniform().ln()).sqrt() * (std::f64::consts::TAU * uniform()).cos();
            let nanos = (1e6 * f64::from(1 + group % 11) * normal.exp()) as i64;
            histogram.add(nanos);
            totals.add(nanos);
        }
        table.push_histogram(group, 0, CELL_SPANS, &mut histogram);
        sums.push(SummaryCell {
            group,
            interval: 0,
            spans: CELL_SPANS,
            durations: &totals.packed(),
        });
    }
    [table, sums]
}

/// Returns the bytes of all summaries. The blocks of the first `thinned_days` are marked as thinned.
async fn fill(fixture: &mut Fixture, thinned_days: u32) -> u64 {
    fixture.send(&[span(0, 0, 0, 0, 0)]);
    fixture.flush().await;
    let view = fixture.catalog.view();
    let template = view.blocks_of(&fixture.tenant).next().unwrap();
    let tables = histograms();
    let [histograms, totals] = tables.each_ref().map(|table| Vec::from_iter(table.iter()));
    let mut total = 0;
    for block in 0..BLOCKS {
        let [first, end] = [block, block + 1].map(|block| interval_of(NOW) - INTERVALS + block * INTERVALS / BLOCKS);
        let mut summary = Summary::default();
        for group in 0..GROUPS {
            let service = Service::Named(format!("service-{:02}", group / 3).as_bytes().into());
            summary.groups.push(Group {
                details: Some(Details {
                    is_root: group % 3 == 1,
                    has_own_service: false,
                    weight: block::summary::Weight::Each(model::weight::ONE),
                }),
                name: Some(format!("operation-{group}").as_bytes().into()),
                ..Group::new(service, 1 + (group % 3) as u8, 0)
            });
            for interval in first..end {
                let variant = (group * VARIANTS + interval % VARIANTS) as usize;
                summary.cells.push(SummaryCell {
                    interval,
                    ..histograms[variant]
                });
                summary.totals.push(SummaryCell {
                    interval,
                    ..totals[variant]
                });
            }
        }
        let bytes = summary.encode(&fixture.tenant).unwrap();
        let mut object = (**view.object(template.object).unwrap()).clone();
        object.id = ObjectId((fixture.flusher.new_block_id)());
        object.path = format!("summaries/{block}").into();
        let record = BlockRecord {
            id: (fixture.flusher.new_block_id)(),
            object: object.id,
            index: ByteRange {
                offset: bytes.len() as u64,
                length: 0,
            },
            spans: u64::from(GROUPS * (end - first)) * CELL_SPANS,
            min_unix_nanos: u64::from(first - 1) * INTERVAL_NANOS + 1,
            max_unix_nanos: u64::from(end - 1) * INTERVAL_NANOS,
            extent: BlockExtent {
                is_thinned: block < thinned_days * BLOCKS / 30,
                ..BlockExtent::default()
            },
            ..(**template).clone()
        };
        total += record.index.offset;
        fixture.flusher.store.upload(&object.path, bytes.into()).await.unwrap();
        let part = CatalogView::of_object(object, vec![record]);
        fixture.catalog.edit(|catalog| catalog.absorb(&part)).unwrap();
    }
    total
}

#[tokio::main]
async fn main() {
    let store = Arc::new(ThrottledStore::new(InMemory::new(), ThrottleConfig::default()));
    let mut fixture = Fixture::over(Arc::clone(&store) as _);
    println!("summaries take {} MB", fill(&mut fixture, 0).await / 1_000_000);
    let mut thinned = Fixture::new();
    fill(&mut thinned, 28).await;
    println!(
        "{:44}{}",
        "ms",
        QUERIES.map(|(name, _)| format!(" {name:>10}")).concat()
    );
    for (name, days, is_first, read_millis, rounds) in [
        ("30 days", 30, false, 0, 31),
        (THINNED, 30, false, 0, 31),
        ("7 days", 7, false, 0, 31),
        ("24 hours", 1, false, 0, 31),
        ("30 days, first time, summaries in memory", 30, true, 0, 5),
        ("30 days, first time, 20 ms a read", 30, true, 20, 3),
    ] {
        let fixture = if name == THINNED { &mut thinned } else { &mut fixture };
        store.config_mut(|config| config.wait_get_per_call = Duration::from_millis(read_millis));
        let start = NOW - days * DAY;
        let intervals = Intervals::range(start, NOW, Intervals::auto_step_nanos(start, NOW)).unwrap();
        print!("{name:44}");
        for (_, query) in QUERIES {
            let intervals = match query.contains("nestedSetParent") {
                true => Intervals::range(start, NOW, days * DAY / 64).unwrap(),
                false => intervals,
            };
            let plan = metrics_plan(query, intervals).into_long_range();
            let mut times = Vec::new();
            for _ in 0..rounds {
                if is_first {
                    fixture.caches = search::caches::Caches::with_pools_of(128 << 20);
                }
                let started = Instant::now();
                let (set, stats) = fixture.summarised(&plan).await.unwrap();
                times.push(started.elapsed());
                assert!(!set.series.is_empty() && (name == THINNED || stats.missing.is_empty()));
            }
            times.sort();
            print!(" {:10.1}", times[rounds / 2].as_secs_f64() * 1e3);
        }
        println!();
    }
}
