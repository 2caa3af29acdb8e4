//! Tests of trace-id indexes: which ones are built, and that a lookup through them finds the same spans as one without
//! them, in two dependent reads.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use block::trace_index::{BLOCKS_MAX, ENTRIES_MAX, INDEX_ENTRIES_MAX};
use block::{Error as BlockError, RangeReader, StoreReader};
use bytes::Bytes;
use catalog::{BlockExtent, BlockRecord, ByteRange, Command, DeleteReason, ObjectId, SplitTraces, TRACE_INDEXES_MAX};
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{BlockId, TraceId};
use object_store::ObjectStoreExt;
use parking_lot::Mutex;
use search::snapshot::Snapshot;
use search::trace::{TraceSources, WholeTrace, whole_trace};
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::indexes::trace_index::{ExistingIndex, Indexer, Outcome, PlannedIndex, UNCOVERED_MAX, plan};
use shard::read::blocks::Blocks;
use tokio::sync::oneshot;

use crate::store_fixture::{Fixture, HOUR, START, Span, tenant, trace};

fn record(n: u64, traces: u64) -> Arc<BlockRecord> {
    let id = BlockId::from_parts(START / 1_000_000, u128::from(n));
    Arc::new(BlockRecord {
        id,
        tenant: tenant("a"),
        object: ObjectId(id),
        row_groups: 0..1,
        bloom: ByteRange::default(),
        index: ByteRange::default(),
        bytes: 1,
        spans: traces,
        traces,
        min_unix_nanos: 0,
        max_unix_nanos: 1,
        min_trace: trace(0),
        max_trace: trace(255),
        level: 0,
        split_traces: SplitTraces::default(),
        extent: BlockExtent::default(),
        source: None,
        created_unix_nanos: 0,
    })
}

/// The index that a tenant without hash ranges gets next.
fn choose(blocks: &[Arc<BlockRecord>], indexes: &[ExistingIndex], new_entries_max: u64) -> Option<PlannedIndex> {
    let covered: std::collections::HashSet<_> = indexes
        .iter()
        .flat_map(|index| &index.blocks)
        .map(|record| record.id)
        .collect();
    let uncovered = blocks.iter().filter(|record| !covered.contains(&record.id));
    let mut planned = plan(uncovered.cloned().collect(), indexes.to_vec(), 0, new_entries_max);
    planned.pop().map(|(_, index)| index)
}

fn object(n: u64) -> ObjectId {
    ObjectId(BlockId::from_parts(1, u128::from(n)))
}

#[test]
fn an_index_is_built_when_many_blocks_have_none() {
    let blocks: Vec<_> = (0..UNCOVERED_MAX as u64).map(|n| record(n, 9)).collect();
    assert_eq!(choose(&blocks[1..], &[], ENTRIES_MAX as u64), None);
    let choice = choose(&blocks, &[], ENTRIES_MAX as u64).unwrap();
    assert_eq!((choice.old, choice.blocks), (vec![], blocks.clone()));
    let index = ExistingIndex {
        object: object(1),
        blocks: blocks[..1].to_vec(),
    };
    assert_eq!(
        choose(&blocks, &[index], ENTRIES_MAX as u64),
        None,
        "one of them has an index"
    );
}

#[test]
fn a_full_block_gets_an_index_at_once() {
    let full = shard::compaction::BLOCK_SPANS_MAX / 2;
    assert_eq!(choose(&[record(0, full - 1)], &[], ENTRIES_MAX as u64), None);
    let blocks = [record(0, full)];
    assert_eq!(choose(&blocks, &[], ENTRIES_MAX as u64).unwrap().blocks, blocks);
}

#[test]
fn indexes_grow_by_doubling() {
    // Simulates successive indexer runs while blocks of equal size keep arriving.
    let (mut blocks, mut indexes): (Vec<Arc<BlockRecord>>, Vec<ExistingIndex>) = (Vec::new(), Vec::new());
    let (mut written, mut most) = (0, 0);
    for n in 0..1_024u64 {
        blocks.push(record(n, 9));
        let Some(choice) = choose(&blocks, &indexes, ENTRIES_MAX as u64) else {
            continue;
        };
        written += choice.blocks.len();
        indexes.retain(|index| !choice.old.contains(&index.object));
        indexes.push(ExistingIndex {
            object: object(n),
            blocks: choice.blocks,
        });
        most = most.max(indexes.len());
    }
    let covered: usize = indexes.iter().map(|index| index.blocks.len()).sum();
    assert_eq!(covered, 1_024);
    assert!(most <= 7, "{most} indexes");
    assert!(written <= 1_024 * 7, "{written} blocks written into indexes");
}

#[test]
fn an_index_is_bounded_and_drops_removed_blocks() {
    let large = |n: u64| record(n, ENTRIES_MAX as u64 / 4 - 1);
    let blocks: Vec<_> = (0..20).map(large).collect();
    assert_eq!(choose(&blocks, &[], ENTRIES_MAX as u64).unwrap().blocks, blocks[..4]);
    let very_large: Vec<_> = (0..20).map(|n| record(n, ENTRIES_MAX as u64)).collect();
    assert_eq!(
        choose(&very_large, &[], ENTRIES_MAX as u64).unwrap().blocks,
        very_large[..1],
        "one at a time"
    );
    let full = |n: u64| ExistingIndex {
        object: object(n),
        blocks: vec![record(1_000 + n, INDEX_ENTRIES_MAX - 1)],
    };
    let full: Vec<_> = (0..TRACE_INDEXES_MAX as u64).map(full).collect();
    let ranged = plan(blocks.clone(), full.clone(), 0, ENTRIES_MAX as u64);
    assert_eq!(ranged.len(), 1, "indexes with a hash range are not limited in number");
    assert_eq!(choose(&blocks, &full[1..], ENTRIES_MAX as u64).unwrap().old, []);
    let many: Vec<_> = (0..BLOCKS_MAX as u64 + 1).map(|n| record(n, 1)).collect();
    assert_eq!(choose(&many, &[], ENTRIES_MAX as u64).unwrap().blocks.len(), BLOCKS_MAX);
    let dead = ExistingIndex {
        object: object(7),
        blocks: vec![],
    };
    let choice = choose(&blocks[..1], &[dead], ENTRIES_MAX as u64).unwrap();
    assert_eq!((choice.old, choice.blocks), (vec![object(7)], vec![]));
}

/// Spans for every block, with ids so far apart that no block is pruned by its range of trace ids.
fn boundary_spans(start: u64) -> [Span; 2] {
    [(0, 1, start), (254, 1, start)]
}

/// Flushes `count` blocks. Trace 1 is in the first block and in each `every`th, and each block has one of 200 other
/// traces.
async fn flush_many(fixture: &Fixture, count: u64, every: u64) {
    let a = tenant("a");
    for n in 0..count {
        let own = 2 + (n % 200) as u8;
        let mut spans: Vec<Span> = vec![(own, (n / 200) as u8, START + n)];
        spans.extend(boundary_spans(START + n));
        if n % every == 0 {
            spans.push((1, (n / every) as u8, START + n));
        }
        fixture.flush(&[(&a, &spans)]).await;
    }
}

async fn lookup(fixture: &Fixture, blocks: &Arc<Blocks>, of: TraceId) -> WholeTrace {
    let snapshot = Snapshot::take(&*fixture.catalog, &[], &tenant("a")).await.unwrap();
    whole_trace(&snapshot, blocks, of, TraceSources::ALL, u64::MAX, &Default::default())
        .await
        .unwrap()
}

async fn index_all(indexer: &Indexer) -> usize {
    let mut built = 0;
    while indexer.run(&tenant("a")).await.unwrap() != Outcome::Nothing {
        built += 1;
    }
    built
}

/// A store that completes all pending reads together, whenever every task is blocked. The number of rounds is then the
/// longest chain of dependent reads.
#[derive(Debug)]
struct LockstepReader {
    inner: StoreReader,
    waiting: Arc<Mutex<Vec<oneshot::Sender<()>>>>,
    reads: Arc<std::sync::atomic::AtomicU64>,
}

impl RangeReader for LockstepReader {
    fn read<'a>(
        &'a self,
        object: &'a Arc<str>,
        ranges: &'a [std::ops::Range<u64>],
    ) -> BoxFuture<'a, Result<Vec<Bytes>, BlockError>> {
        Box::pin(async move {
            let (release, wait) = oneshot::channel();
            self.reads.fetch_add(ranges.len() as u64, Ordering::Relaxed);
            self.waiting.lock().push(release);
            wait.await.unwrap();
            self.inner.read(object, ranges).await
        })
    }
}

/// Runs `query` and counts steps and reads.
async fn in_steps<T>(blocks_reader: &LockstepReader, query: impl Future<Output = T>) -> (T, usize, u64) {
    let before = blocks_reader.reads.load(Ordering::Relaxed);
    let mut query = Box::pin(query);
    let mut steps = 0;
    loop {
        // The store is in memory, so any unblocked read completes at once.
        for _ in 0..64 {
            if let Some(answer) = (&mut query).now_or_never() {
                let reads = blocks_reader.reads.load(Ordering::Relaxed) - before;
                return (answer, steps, reads);
            }
            tokio::task::yield_now().await;
        }
        let waiting = std::mem::take(&mut *blocks_reader.waiting.lock());
        assert!(
            !waiting.is_empty(),
            "the query is blocked on something other than the store"
        );
        steps += 1;
        for release in waiting {
            let _ = release.send(());
        }
    }
}

fn slow_blocks(fixture: &Fixture) -> (Arc<Blocks>, Arc<LockstepReader>) {
    let reader = Arc::new(LockstepReader {
        inner: StoreReader::new(Arc::clone(fixture.store.inner())),
        waiting: Arc::default(),
        reads: Arc::default(),
    });
    let blocks = Blocks::new(
        fixture.store.clone(),
        Arc::clone(&reader) as _,
        fixture.dir.path(),
        shard::read::cache::Caches::with_pools_of(64 << 20),
    );
    (Arc::new(blocks), reader)
}

#[tokio::test]
async fn a_trace_among_a_thousand_blocks_costs_two_steps() {
    let mut fixture = Fixture::new();
    flush_many(&fixture, 1_000, 200).await;
    fixture.close_blocks();
    let indexer = fixture.indexer();
    assert_eq!(index_all(&indexer).await, 1);
    assert_eq!(fixture.view().trace_index_count(), 1);
    // Some blocks are flushed later and have no index yet.
    let a = tenant("a");
    for n in 0..UNCOVERED_MAX as u64 - 1 {
        let start = START + HOUR + n;
        let mut spans: Vec<Span> = vec![(250, n as u8, start)];
        spans.extend(boundary_spans(start));
        if n == 3 {
            spans.push((1, 99, start));
        }
        fixture.flush(&[(&a, &spans)]).await;
    }
    assert_eq!(index_all(&indexer).await, 0);

    // A node that has just started: only the index directories are in memory, which its housekeeping preloads.
    let (blocks, reader) = slow_blocks(&fixture);
    let view = fixture.view();
    let warm = async {
        for record in view.trace_indexes_of(&a) {
            blocks.open_index(record).await.unwrap();
        }
    };
    assert_eq!(in_steps(&reader, warm).await.1, 1, "a directory is one read");
    for (of, spans, reads_max) in [
        // Five indexed blocks and one unindexed block.
        (trace(1), 6, 1 + 5 * 3 + 2 * UNCOVERED_MAX as u64 + 1),
        // The unindexed blocks are open by now: one index page and five blocks.
        (trace(7), 5, 1 + 5 * 3),
        // The blocks are cached.
        (trace(1), 6, 1 + 6),
        // An absent trace: one index page.
        (trace(253), 0, 1),
    ] {
        let (whole, steps, reads) = in_steps(&reader, lookup(&fixture, &blocks, of)).await;
        assert_eq!(whole.missing, Vec::<String>::new());
        assert_eq!(whole.spans.len(), spans, "{of}");
        assert!(steps <= 2, "{of} took {steps} steps");
        assert!(reads <= reads_max, "{of} took {reads} reads");
    }

    // Without an index the same lookup takes two thousand reads, but is still correct.
    let (blocks, reader) = slow_blocks(&fixture);
    let indexes = fixture
        .view()
        .trace_indexes_of(&a)
        .map(|index| index.object.id)
        .collect();
    let drop_all = Command::PutTraceIndex {
        tenant: a.clone(),
        old: indexes,
        new: None,
    };
    fixture.catalog.inner.change(drop_all).await.unwrap();
    let (whole, _, reads) = in_steps(&reader, lookup(&fixture, &blocks, trace(1))).await;
    assert_eq!(whole.spans.len(), 6);
    assert!(reads > 2_000);
}

#[tokio::test]
async fn a_missing_or_damaged_index_loses_no_spans_and_is_rebuilt() {
    for is_deleted in [true, false] {
        let mut fixture = Fixture::new();
        flush_many(&fixture, 101, 100).await;
        assert_eq!(index_all(&fixture.indexer()).await, 1);
        let view = fixture.view();
        let index = view.trace_indexes_of(&tenant("a")).next().unwrap();
        let path = fixture.store.path(&index.object.path);
        if is_deleted {
            fixture.store.inner().delete(&path).await.unwrap();
        } else {
            let zeroes = vec![0; index.object.bytes as usize];
            fixture.store.inner().put(&path, zeroes.into()).await.unwrap();
        }
        fixture.close_blocks();
        let whole = lookup(&fixture, &fixture.blocks, trace(1)).await;
        assert_eq!((whole.spans.len(), whole.missing.len()), (2, 0));
        assert_eq!(index_all(&fixture.indexer()).await, 1);
        let view = fixture.view();
        let again = view.trace_indexes_of(&tenant("a")).next().unwrap();
        assert_ne!(again.object.id, index.object.id);
        assert_eq!((view.trace_index_count(), again.blocks()), (1, 101));
    }
}

#[tokio::test]
async fn lookups_skip_indexed_blocks_that_were_deleted() {
    let mut fixture = Fixture::new();
    let a = tenant("a");
    flush_many(&fixture, 101, 100).await;
    let indexer = fixture.indexer();
    index_all(&indexer).await;
    let view = fixture.view();
    let first = view.blocks_of(&a).next().unwrap().id;
    let delete = |ids| Command::Delete {
        ids,
        reason: DeleteReason::Retention,
    };
    fixture.catalog.change(delete(vec![first])).await.unwrap();
    fixture.close_blocks();
    let whole = lookup(&fixture, &fixture.blocks, trace(1)).await;
    assert_eq!((whole.spans.len(), whole.missing.len()), (1, 0));
    assert_eq!(index_all(&indexer).await, 0, "the index still covers other blocks");

    // The other indexed blocks are deleted and a new block is flushed, so the index covers no remaining block.
    let others = view
        .blocks_of(&a)
        .map(|record| record.id)
        .filter(|id| *id != first)
        .collect();
    fixture.flush(&[(&a, &[(1, 77, START)])]).await;
    fixture.catalog.change(delete(others)).await.unwrap();
    assert_eq!(indexer.run(&a).await.unwrap(), Outcome::Dropped(1));
    assert_eq!(fixture.view().trace_index_count(), 0);
    assert_eq!(lookup(&fixture, &fixture.blocks, trace(1)).await.spans.len(), 1);
}

#[tokio::test]
async fn a_damaged_block_is_not_indexed_but_still_looked_up() {
    let mut fixture = Fixture::new();
    let a = tenant("a");
    flush_many(&fixture, 20, 100).await;
    let view = fixture.view();
    let damaged = view.blocks_of(&a).nth(5).unwrap();
    let path = fixture.store.path(&view.object(damaged.object).unwrap().path);
    let whole = fixture.store.inner().get(&path).await.unwrap().bytes().await.unwrap();
    fixture
        .store
        .inner()
        .put(&path, vec![0; whole.len()].into())
        .await
        .unwrap();
    fixture.close_blocks();
    let indexer = fixture.indexer();
    let expected = Outcome::Indexed {
        blocks: 19,
        replaced: 0,
    };
    assert_eq!(indexer.run(&a).await.unwrap(), expected);
    assert_eq!(indexer.run(&a).await.unwrap(), Outcome::Nothing);
    let answer = lookup(&fixture, &fixture.blocks, trace(7)).await;
    assert_eq!(
        (answer.spans.len(), answer.missing.len()),
        (0, 1),
        "{:?}",
        answer.missing
    );
    fixture.store.inner().put(&path, whole.into()).await.unwrap();
    assert_eq!(lookup(&fixture, &fixture.blocks, trace(7)).await.spans.len(), 1);
}

#[tokio::test]
async fn the_collector_keeps_a_listed_index_and_deletes_an_orphaned_one() {
    let fixture = Fixture::new();
    let a = tenant("a");
    flush_many(&fixture, 20, 100).await;
    let indexer = fixture.indexer();
    index_all(&indexer).await;
    let view = fixture.view();
    let some: Vec<_> = view.blocks_of(&a).take(3).map(Arc::clone).collect();
    let plan = PlannedIndex {
        blocks: some,
        old: vec![],
    };
    let orphan = indexer
        .write_index(&view, &a, &plan, &mut Vec::new())
        .await
        .unwrap()
        .unwrap();
    let exists = |fixture: &Fixture, key: &str| fixture.objects().iter().any(|object| object.ends_with(key));
    let listed = fixture
        .view()
        .trace_indexes_of(&a)
        .next()
        .unwrap()
        .object
        .path
        .to_string();
    fixture.advance(30 * HOUR);
    let collector = fixture.collector();
    collector.run().await.unwrap();
    collector.run().await.unwrap();
    assert!(exists(&fixture, &listed), "an index in the catalog is kept");
    assert!(!exists(&fixture, &orphan.object.path), "an orphaned index is deleted");
}

#[tokio::test]
async fn a_lookup_reads_only_the_indexes_and_blocks_of_its_hash_range() {
    let mut fixture = Fixture::new();
    let a = tenant("a");
    let (low, high): (Vec<u8>, Vec<u8>) = (0..255).partition(|n| a.placement_hash(&trace(*n)) < 1 << 63);
    let indexer = fixture.indexer();
    for half in [&low, &high] {
        let spans: Vec<Span> = half.iter().map(|n| (*n, 1, START)).collect();
        let indexed = fixture.flush(&[(&a, &spans)]).await;
        let built = indexer.build(&a, Vec::new(), &indexed).await.unwrap();
        let shard::jobs::JobOutput::Change { command, .. } = built else {
            panic!("{built:?}")
        };
        fixture.catalog.change(*command).await.unwrap();
    }
    let unindexed: Vec<Span> = high.iter().map(|n| (*n, 2, START)).collect();
    fixture.flush(&[(&a, &unindexed)]).await;
    fixture.close_blocks();
    let (blocks, reader) = slow_blocks(&fixture);
    let (whole, _, reads) = in_steps(&reader, lookup(&fixture, &blocks, trace(low[60]))).await;
    assert_eq!((whole.spans.len(), whole.missing.len()), (1, 0));
    assert_eq!(
        reads,
        2 + 3,
        "one directory and page; one block's index, filter and row group"
    );
    let other = lookup(&fixture, &fixture.blocks, trace(high[60])).await;
    assert_eq!(other.spans.len(), 2);
}
