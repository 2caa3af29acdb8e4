//! Fault tests of flushes and queries: lost replies, outages, damaged blocks, a full disk and restarts.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use block::{Columns, Field, RangeReader, StoreReader};
use bytes::Bytes;
use catalog::{CatalogView, Change, Command, RingTime, SplitTraces};
use futures::StreamExt;
use futures::future::BoxFuture;
use model::{LogIndex, ManualClock, TenantId};
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};
use shard::cataloging::catalog_client::{CatalogClient, LocalCatalog};
use shard::live::shard_state::{CutOutcome, Shard, ShardOptions};
use shard::store::circuit_breaker::{CircuitBreakerReader, FAILURES_MAX, PROBES_MAX};
use tokio::sync::watch;

use crate::fixture::{Fixture, NOW, append_command, group, ids, span};

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_reply_does_not_repeat_the_flush() {
    let mut fixture = Fixture::new();
    fixture.send(&[span(0, 0, 0, 0, 0)]);
    fixture.flusher.cut().await.unwrap();
    // This node's first attempt already flushed the range, but the reply was lost.
    let range = fixture.shard.head().oldest_spooled().unwrap().range();
    let command = Command::AddBlock {
        group: group(),
        from: range.from,
        to: range.to,
        object: None,
        records: vec![],
    };
    fixture.catalog.change(command).await.unwrap();
    assert_eq!(fixture.flusher.flush_oldest().await.unwrap(), Some(range.to));
    assert_eq!(fixture.shard.head().spooled_blocks(), 0);
    assert_eq!(fixture.catalog.view().block_count(), 0);
}

/// A catalog that checks the store before it accepts a command.
struct CheckingCatalog {
    catalog: Arc<LocalCatalog>,
    store: Arc<InMemory>,
    announced: AtomicUsize,
}

impl CatalogClient for CheckingCatalog {
    fn view(&self) -> Arc<CatalogView> {
        self.catalog.view()
    }

    fn watch(&self) -> watch::Receiver<Arc<CatalogView>> {
        self.catalog.watch()
    }

    fn change(&self, command: Command) -> BoxFuture<'_, shard::Result<Change>> {
        Box::pin(async move {
            match &command {
                Command::Announce { object } => {
                    let keys: Vec<_> = self
                        .store
                        .list(None)
                        .map(|found| found.unwrap().location)
                        .collect()
                        .await;
                    let is_uploaded = keys.iter().any(|key| key.as_ref().contains(&object.0.to_string()));
                    assert!(
                        !is_uploaded || self.view().is_announced(*object),
                        "uploaded before it was announced: {keys:?}"
                    );
                    self.announced.fetch_add(1, Ordering::Relaxed);
                }
                Command::AddBlock { object, .. } => {
                    let object = object.as_ref().unwrap();
                    assert!(
                        self.view().is_announced(object.id),
                        "added to the catalog without an announcement"
                    );
                }
                other => panic!("unexpected command from a flush: {other:?}"),
            }
            self.catalog.change(command).await
        })
    }

    fn now(&self) -> RingTime {
        self.catalog.now()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_announces_before_it_uploads() {
    let store = Arc::new(InMemory::new());
    let mut fixture = Fixture::over(Arc::clone(&store) as _);
    let checking = Arc::new(CheckingCatalog {
        catalog: Arc::clone(&fixture.catalog),
        store,
        announced: AtomicUsize::new(0),
    });
    fixture.flusher.catalog = Arc::clone(&checking) as _;
    for n in 0..3 {
        fixture.send(&[span(n, 0, 0, 0, 0)]);
        fixture.flush().await;
    }
    // A flush writes two ring entries: the announcement and the block.
    assert_eq!(checking.announced.load(Ordering::Relaxed), 3);
    assert_eq!(fixture.catalog.view().block_count(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spooled_block_with_an_expired_id_gets_a_new_one() {
    let mut fixture = Fixture::new();
    fixture.send(&[span(0, 0, 0, 0, 0)]);
    fixture.flusher.cut().await.unwrap();
    let first = fixture.shard.head().oldest_spooled().unwrap().object();
    // The object store was unavailable for half a day.
    let half_a_day = catalog::NAME_AGE_MAX_NANOS + 1_000_000;
    let now = RingTime {
        unix_nanos: NOW + half_a_day,
        is_trusted: true,
    };
    fixture.catalog.set_now(now);
    let more = std::sync::atomic::AtomicU64::new(1);
    fixture.flusher.new_block_id = Arc::new(move || {
        model::BlockId::from_parts(
            (NOW + half_a_day) / 1_000_000,
            u128::from(more.fetch_add(1, Ordering::Relaxed)),
        )
    });
    assert_eq!(fixture.flusher.flush_oldest().await.unwrap(), Some(LogIndex(1)));
    let view = fixture.catalog.view();
    let object = view.objects().next().unwrap();
    assert_ne!(object.id, first);
    assert!(object.path.contains(&object.id.0.to_string()), "{}", object.path);
    assert_eq!(view.announced().count(), 0);
    assert_eq!(fixture.find("{}").await.len(), 1);
}

/// A remote store that responds after a delay, or is unavailable.
#[derive(Debug)]
struct RemoteStore {
    store: StoreReader,
    is_down: AtomicBool,
}

impl RangeReader for RemoteStore {
    fn read<'a>(
        &'a self,
        object: &'a Arc<str>,
        ranges: &'a [Range<u64>],
    ) -> BoxFuture<'a, Result<Vec<Bytes>, block::Error>> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            if self.is_down.load(Ordering::Relaxed) {
                return Err(block::Error::Store {
                    object: Arc::clone(object),
                    start: 0,
                    end: 1,
                    source: Arc::new(object_store::Error::Generic {
                        store: "test",
                        source: "connection refused".into(),
                    }),
                });
            }
            self.store.read(object, ranges).await
        })
    }
}

#[tokio::test]
async fn a_successful_upload_closes_the_circuit_breaker() {
    let mut fixture = Fixture::new();
    let remote = Arc::new(RemoteStore {
        store: StoreReader::new(Arc::clone(fixture.flusher.store.inner())),
        is_down: AtomicBool::new(true),
    });
    let clock = Arc::new(ManualClock::at(NOW));
    let reads = Arc::new(CircuitBreakerReader::new(
        Arc::clone(&remote) as _,
        Arc::clone(&clock) as _,
    ));
    // A flush opens all blocks, which outnumber the circuit breaker's probes.
    let blocks = u8::try_from(PROBES_MAX).unwrap();
    for n in 0..blocks {
        fixture.send(&[span(n, 0, 0, 0, 0)]);
        fixture.flush().await;
    }
    fixture.read_through(Arc::clone(&reads));
    let anything = 0..1;
    for _ in 0..FAILURES_MAX {
        let failed = reads.read(&"object".into(), std::slice::from_ref(&anything)).await;
        assert_eq!(failed.unwrap_err().kind(), block::Kind::Unavailable);
    }
    assert!(reads.is_open());
    remote.is_down.store(false, Ordering::Relaxed);
    clock.advance(shard::store::circuit_breaker::BACKOFF_MAX);
    fixture.send(&[span(blocks, 0, 0, 0, 0)]);
    fixture.flush().await;
    assert_eq!(fixture.shard.head().spooled_blocks(), 0);
    assert!(!reads.is_open());
}

#[tokio::test(flavor = "multi_thread")]
async fn spooled_blocks_are_queryable_and_flushed_in_order() {
    let mut fixture = Fixture::new();
    for n in 0..3u8 {
        fixture.send(&[span(n, 0, 0, u64::from(n), n)]);
        assert!(fixture.flusher.cut().await.unwrap());
    }
    assert_eq!(fixture.shard.head().spooled_blocks(), 3);
    assert_eq!(fixture.shard.head().heap_bytes(), 0);
    assert!(!fixture.shard.head().tenants().is_empty());
    assert_eq!(fixture.find("{}").await.len(), 3);
    // Each block is flushed once, oldest first.
    let mut covered = Vec::new();
    while let Some(to) = fixture.flusher.flush_oldest().await.unwrap() {
        covered.push(to);
        assert_eq!(fixture.find("{}").await.len(), 3);
    }
    assert_eq!(covered, [LogIndex(1), LogIndex(2), LogIndex(3)]);
    assert_eq!(fixture.catalog.view().watermark(group()), Some(LogIndex(3)));
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_entries_advance_the_watermark_without_a_block() {
    let mut fixture = Fixture::new();
    let spans = [span(0, 0, 0, 0, 0)];
    assert_eq!(fixture.send(&spans).stored, 1);
    fixture.flush().await;
    assert_eq!(fixture.send(&spans).duplicates, 1);
    fixture.flush().await;
    assert_eq!(fixture.catalog.view().watermark(group()), Some(LogIndex(2)));
    assert_eq!(fixture.catalog.view().block_count(), 1);
    // The new watermark is written to the log once.
    assert_eq!(fixture.flusher.purgeable_to(), Some(LogIndex(2)));
    let flushed_command = shard::live::command::ShardCommand::Flushed { to: LogIndex(2) }.encode();
    fixture.shard.apply(LogIndex(3), &flushed_command, None).unwrap();
    assert_eq!(fixture.flusher.purgeable_to(), None);
    assert_eq!(fixture.find("{}").await[0].spansets[0].matched, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_span_in_two_batches_counts_once_even_across_blocks() {
    let mut fixture = Fixture::new();
    fixture.send(&[span(0, 0, 0, 0, 0), span(0, 1, 0, 1, 1)]);
    fixture.flush().await;
    fixture.send(&[span(0, 1, 0, 1, 1), span(0, 2, 0, 2, 2)]);
    assert_eq!(fixture.find("{}").await[0].spansets[0].matched, 3);
    fixture.flush().await;
    assert_eq!(fixture.find("{}").await[0].spansets[0].matched, 3);
    assert_eq!(fixture.trace(0).await.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_block_is_reported_in_a_partial_result() {
    let store = Arc::new(InMemory::new());
    let mut fixture = Fixture::over(Arc::clone(&store) as _);
    fixture.send(&[span(0, 0, 0, 0, 0)]);
    fixture.flush().await;
    let objects: Vec<_> = store.list(None).collect().await;
    for object in objects {
        store.delete(&object.unwrap().location).await.unwrap();
    }
    fixture.send(&[span(1, 0, 0, 0, 0)]);
    let answer = fixture.search("{}", query::source::TimeRange::ALWAYS).await;
    assert_eq!(answer.traces.len(), 1);
    assert_eq!(answer.stats.missing.len(), 1, "{:?}", answer.stats.missing);
    assert!(answer.stats.jobs_done < answer.stats.jobs);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_does_not_wait_for_a_damaged_block_and_nothing_is_missing_once_it_is_repaired() {
    for is_deleted in [true, false] {
        let store = Arc::new(InMemory::new());
        let mut fixture = Fixture::over(Arc::clone(&store) as _);
        // One of the three traces is in both blocks.
        fixture.send(&[span(0, 0, 0, 0, 0), span(1, 0, 0, 0, 0)]);
        fixture.flush().await;
        let object = store.list(None).next().await.unwrap().unwrap().location;
        let original = store.get(&object).await.unwrap().bytes().await.unwrap();
        if is_deleted {
            store.delete(&object).await.unwrap();
        } else {
            let zeroes = vec![0; original.len()];
            store.put(&object, zeroes.into()).await.unwrap();
        }
        // Simulates a restart: the first block's filter is no longer in memory.
        fixture.read_through(Arc::clone(&fixture.flusher.reads));
        fixture.send(&[span(0, 1, 0, 1, 1), span(2, 0, 0, 0, 0)]);
        fixture.flush().await;
        assert_eq!(fixture.blocks.damaged_filters(), 1);
        let view = fixture.catalog.view();
        assert_eq!(view.block_count(), 2);
        let newest = view.blocks_of(&fixture.tenant).last().unwrap();
        // Trace 2 is beyond the largest id of the damaged block.
        let expected = SplitTraces::Listed(Arc::from([crate::fixture::trace_id(0)]));
        assert_eq!(newest.split_traces, expected);

        store.put(&object, original.into()).await.unwrap();
        let found = fixture.find("{}").await;
        let counts: Vec<_> = found
            .iter()
            .map(|trace| (trace.trace_id, trace.spansets[0].matched))
            .collect();
        let expected = [(2, 1), (1, 1), (0, 2)].map(|(trace, spans)| (crate::fixture::trace_id(trace), spans));
        assert_eq!(counts.len(), 3);
        for one in expected {
            assert!(counts.contains(&one), "{counts:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_split_trace_is_joined_although_the_newer_block_has_no_split_list() {
    let mut fixture = Fixture::new();
    fixture.send(&[span(0, 0, 0, 0, 0), span(1, 0, 0, 0, 1)]);
    fixture.flush().await;
    fixture.send(&[span(0, 1, 0, 1, 1)]);
    fixture.flush().await;
    let newest = fixture.catalog.view().blocks_of(&fixture.tenant).last().unwrap().id;
    fixture.unlist(newest);
    let found = fixture.find("{} | count() > 1").await;
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0].spansets[0].matched, 2);
    assert_eq!(fixture.find("{}").await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_never_see_each_other() {
    let mut fixture = Fixture::new();
    fixture.tenant = TenantId::new("a").unwrap();
    fixture.send(&[span(0, 0, 0, 0, 0)]);
    fixture.tenant = TenantId::new("b").unwrap();
    fixture.send(&[span(1, 0, 0, 0, 0)]);
    for flushed in [false, true] {
        if flushed {
            fixture.flush().await;
        }
        for (tenant, own, foreign) in [("a", 0, 1), ("b", 1, 0), ("c", 2, 0)] {
            fixture.tenant = TenantId::new(tenant).unwrap();
            let found: Vec<_> = fixture.find("{}").await.iter().map(|trace| trace.trace_id).collect();
            let expected = if tenant == "c" {
                vec![]
            } else {
                vec![crate::fixture::trace_id(own)]
            };
            assert_eq!(found, expected);
            assert!(fixture.trace(foreign).await.is_empty());
        }
    }
}

#[test]
fn replaying_the_log_above_the_watermark_rebuilds_the_live_spans() {
    let (mut before, after) = (Fixture::new(), Fixture::new());
    let tenant = TenantId::single();
    let batches: Vec<Bytes> = (0..4u8)
        .map(|n| append_command(&tenant, &[span(n, 0, 0, 0, n), span(n, 1, 0, 0, n)]))
        .collect();
    for n in 0..4u8 {
        before.send(&[span(n, 0, 0, 0, n), span(n, 1, 0, 0, n)]);
    }
    // The catalog already covers the first two entries, but the log's snapshot does not record that yet.
    after.shard.covered_to(LogIndex(2));
    for (position, batch) in batches.iter().enumerate() {
        after.shard.apply(LogIndex(position as u64 + 1), batch, None).unwrap();
    }
    assert_eq!(before.shard.head().spans(), 8);
    assert_eq!(after.shard.head().spans(), 4);
    let CutOutcome::Built(block) = after.shard.build_cut().unwrap() else {
        panic!("there are live spans")
    };
    assert_eq!((block.range().from, block.range().to), (LogIndex(2), LogIndex(4)));
}

#[test]
fn an_unwritable_spool_fails_no_entry_and_pauses_replay_within_bounded_memory() {
    let dir = tempfile::tempdir().unwrap();
    let spool = dir.path().join("spool");
    let waits = Arc::new(AtomicUsize::new(0));
    let options = ShardOptions {
        spool_dir: spool.clone(),
        rules: counts::TenantRules::default(),
        live_bytes_max: 64 << 10,
        clock: Arc::new(ManualClock::at(NOW)),
        new_block_id: ids(),
        wait_for_disk: {
            let (waits, spool) = (Arc::clone(&waits), spool.clone());
            Arc::new(move || {
                // On the third wait, disk space is freed.
                if waits.fetch_add(1, Ordering::Relaxed) == 2 {
                    std::fs::create_dir(&spool).unwrap();
                }
            })
        },
    };
    let shard = Shard::starting_after(group(), LogIndex(0), options);
    let tenant = TenantId::single();
    let (mut index, mut peak_bytes) = (0, 0);
    while shard.head().spooled_blocks() == 0 {
        index += 1;
        assert!(index < 100_000, "no block was built");
        let spans = [span((index % 200) as u8, (index / 200 % 200) as u8, 0, index, 1)];
        let applied = shard.apply(LogIndex(index), &append_command(&tenant, &spans), None);
        assert_eq!(applied.unwrap().stored, 1);
        peak_bytes = peak_bytes.max(shard.head().heap_bytes());
    }
    assert_eq!(waits.load(Ordering::Relaxed), 3);
    assert!((128 << 10..192 << 10).contains(&peak_bytes), "{peak_bytes}");
    let spooled = shard.head().oldest_spooled().unwrap();
    assert_eq!(
        (spooled.range().from, spooled.range().to),
        (LogIndex(0), LogIndex(index - 1))
    );
    assert_eq!(shard.head().spans(), 1);
}

#[test]
fn the_replicated_state_survives_a_snapshot() {
    let mut fixture = Fixture::new();
    fixture.send(&[span(0, 0, 0, 0, 0)]);
    fixture.send(&[span(1, 0, 0, 0, 0)]);
    let flushed = shard::live::command::ShardCommand::Flushed { to: LogIndex(1) }.encode();
    fixture.shard.apply(LogIndex(3), &flushed, None).unwrap();
    let (at, state) = fixture.shard.snapshot();
    assert_eq!(at, LogIndex(1));
    let other = Fixture::new();
    other.shard.install(at, state).unwrap();
    // The snapshot records the first batch as seen. The second is replayed from the log and is new.
    let tenant = TenantId::single();
    let first = append_command(&tenant, &[span(0, 0, 0, 0, 0)]);
    let second = append_command(&tenant, &[span(1, 0, 0, 0, 0)]);
    assert_eq!(other.shard.apply(LogIndex(2), &second, None).unwrap().stored, 1);
    assert_eq!(other.shard.apply(LogIndex(4), &first, None).unwrap().duplicates, 1);
}

/// Newer matches displace older ones before their result fields are read.
#[tokio::test(flavor = "multi_thread")]
async fn unreadable_matches_displace_no_readable_ones() {
    let store = Arc::new(InMemory::new());
    let mut fixture = Fixture::over(Arc::clone(&store) as _);
    let flush = async |fixture: &mut Fixture, traces: Range<u8>| {
        let spans: Vec<_> = traces.map(|trace| span(trace, 0, 0, trace.into(), 0)).collect();
        fixture.send(&spans);
        fixture.flush().await;
    };
    flush(&mut fixture, 0..4).await;
    // This block's trace displaces one match of the other block. The search is repeated, and must charge the remaining
    // matches only once.
    flush(&mut fixture, 4..5).await;
    let view = fixture.catalog.view();
    let newest = view
        .blocks_of(&fixture.tenant)
        .max_by_key(|block| block.min_unix_nanos)
        .unwrap();
    let block = fixture.blocks.open(&view, newest).await.unwrap();
    // Matching reads only start times; the span ids are read later, for the result fields.
    let ids = block
        .block()
        .ranges(0, Columns::Some(&[Field::SpanId.ordinal()]))
        .unwrap();
    let object = object_store::path::Path::parse(&**block.block().object()).unwrap();
    let mut bytes = store.get(&object).await.unwrap().bytes().await.unwrap().to_vec();
    bytes[ids[0].start as usize..ids[0].end as usize].fill(7);
    store.put(&object, bytes.into()).await.unwrap();

    let request = query::SearchRequest {
        window: query::source::TimeRange::ALWAYS,
        limit: 3,
        spans_per_spanset: 3,
        after: None,
    };
    let answer = fixture.search_with("{}", request, None).await;
    let found: Vec<_> = answer.traces.iter().map(|trace| trace.trace_id).collect();
    assert_eq!(found, [3, 2, 1].map(crate::fixture::trace_id));
    assert_eq!(answer.stats.missing.len(), 1, "{:?}", answer.stats.missing);
}
