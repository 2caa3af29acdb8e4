//! Tests of the compactor with real blocks: every span survives a merge, despite concurrent changes.

mod settling;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use std::sync::Arc;

use catalog::{BlockRecord, Command, DeleteReason, ObjectId, ObjectRecord, SplitTraces};
use model::BlockId;
use proptest::prelude::*;
use settings::CompactionSettings;

use super::*;
use crate::cataloging::catalog_client::CatalogClient;
use crate::fixture::faults::{Lose, Refuse};
use crate::fixture::{DAY, Fixture, HOUR, START, Span, tenant, trace};
use crate::read::blocks::Blocks;

async fn merge_all(compactor: &Compactor) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    while let Some(reservation) = compactor.next() {
        assert!(outcomes.len() < 200, "the merges do not end");
        outcomes.push(compactor.merge(reservation, compactor.merger()).await.unwrap());
    }
    outcomes
}

fn listed(fixture: &Fixture, id: BlockId) -> Vec<model::TraceId> {
    match &fixture.view().block(id).unwrap().split_traces {
        SplitTraces::Listed(traces) => traces.to_vec(),
        SplitTraces::All => panic!("the block has no list of split traces"),
    }
}

/// Replaces a block's list of split traces by swapping in a copy of its record, because records are immutable.
fn set_split(fixture: &Fixture, id: BlockId, split_traces: SplitTraces) {
    let view = fixture.view();
    let record = (**view.block(id).unwrap()).clone();
    let object = (**view.object(record.object).unwrap()).clone();
    let copy = ObjectRecord {
        id: ObjectId(fixture.names.next()),
        ..object
    };
    let changed = BlockRecord {
        object: copy.id,
        id: fixture.names.next(),
        split_traces,
        ..record
    };
    let replace = Command::Replace {
        old: vec![id],
        objects: vec![copy],
        records: vec![changed],
    };
    fixture
        .catalog
        .inner
        .edit(|catalog| catalog.apply(replace, fixture.catalog.now()))
        .unwrap();
}

#[tokio::test]
async fn small_tenants_get_their_own_blocks_from_one_job_in_one_object() {
    let fixture = Fixture::new();
    let tenants = Vec::from_iter((10..40).map(|number| tenant(&format!("t{number}"))));
    for flush in 1..=8 {
        let spans = Vec::from_iter((1..=30).map(|span| (flush, span, START)));
        fixture
            .flush(&Vec::from_iter(
                tenants.iter().zip(1..).map(|(tenant, count)| (tenant, &spans[..count])),
            ))
            .await;
    }
    assert_eq!(
        merge_all(&fixture.compactor(CompactionSettings::default(), "batch"))
            .await
            .len(),
        1
    );
    let view = fixture.view();
    assert_eq!(view.objects().count(), 1);
    for (tenant, count) in tenants.iter().zip(1..) {
        let [record] = Vec::from_iter(view.blocks_of(tenant))[..] else {
            panic!("{tenant} has several blocks")
        };
        assert_eq!(
            fixture.blocks.open(&view, record).await.unwrap().index().totals().spans,
            8 * count
        );
    }
}

#[tokio::test]
async fn merged_blocks_leave_the_block_cache() {
    let (fixture, a) = (Fixture::new(), tenant("a"));
    for trace in 1..=4 {
        fixture.flush(&[(&a, &[(trace, 1, START)])]).await;
    }
    let inputs = fixture.view();
    for record in inputs.blocks() {
        fixture.blocks.trace_filter(&inputs, record).await.unwrap();
        fixture.blocks.open(&inputs, record).await.unwrap();
    }
    let cached = fixture.blocks.cached_bytes();
    fixture.blocks.keep_only(&inputs);
    assert_eq!(fixture.blocks.cached_bytes(), cached);
    fixture.advance(DAY);
    merge_all(&fixture.compactor(CompactionSettings::default(), "scratch")).await;
    fixture.blocks.keep_only(&fixture.view());
    assert!(
        inputs
            .blocks()
            .all(|record| !fixture.blocks.has_trace_filter(record.id))
    );
}

#[tokio::test]
async fn a_merged_block_holds_the_same_traces_as_its_inputs() {
    let fixture = Fixture::new();
    let (a, b) = (tenant("a"), tenant("b*"));
    // Trace 1 is in three flushes, one span of it in two of them; trace 9 is in both tenants.
    fixture
        .flush(&[(&a, &[(1, 1, START), (2, 1, START)]), (&b, &[(9, 1, START)])])
        .await;
    fixture
        .flush(&[(&a, &[(1, 1, START), (1, 2, START + 5), (9, 3, START)])])
        .await;
    fixture
        .flush(&[(&a, &[(1, 4, START + 7), (3, 1, START)]), (&b, &[(9, 2, START)])])
        .await;
    let before = (fixture.traces(&a).await, fixture.traces(&b).await);
    assert_eq!(before.0[&trace(1)].len(), 3, "a duplicate span counts once");
    fixture.advance(2 * HOUR);
    let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
    assert_eq!(compactor.plan(), 5);
    let outcomes = merge_all(&compactor).await;
    assert_eq!(outcomes.len(), 2, "one merge per tenant");
    assert_eq!(before, (fixture.traces(&a).await, fixture.traces(&b).await));
    let view = fixture.view();
    assert_eq!((view.block_count(), compactor.plan()), (2, 0));
    let merged = view.blocks_of(&a).next().unwrap();
    assert_eq!(
        (merged.spans, merged.traces, merged.level, merged.source),
        (6, 4, 1, None)
    );
    assert_eq!(
        merged.split_traces,
        SplitTraces::default(),
        "all pieces are in one block now"
    );
    let object = view.object(merged.object).unwrap();
    assert_eq!(object.footer.end(), Some(object.bytes));
    assert_eq!(std::fs::read_dir(compactor.scratch_dir()).unwrap().count(), 0);
    assert_eq!(fixture.metrics.merges_done.load(Ordering::Relaxed), 2);
    assert_eq!(fixture.metrics.merged_blocks_in.load(Ordering::Relaxed), 5);
}

#[tokio::test]
async fn the_checksum_is_that_of_the_object() {
    let fixture = Fixture::new();
    let a = tenant("a");
    fixture.flush(&[(&a, &[(1, 1, START)])]).await;
    fixture.flush(&[(&a, &[(2, 1, START)])]).await;
    fixture.advance(2 * HOUR);
    merge_all(&fixture.compactor(CompactionSettings::default(), "scratch")).await;
    let view = fixture.view();
    let object = view.objects().next().unwrap();
    let path = fixture.store.path(&object.path);
    let stored = object_store::ObjectStoreExt::get(fixture.store.inner().as_ref(), &path)
        .await
        .unwrap();
    let bytes = stored.bytes().await.unwrap();
    assert_eq!(twox_hash::XxHash3_64::oneshot(&bytes), object.checksum);
}

async fn two_small_blocks(fixture: &Fixture) {
    let a = tenant("a");
    let spans: [&[Span]; 2] = [&[(1, 1, START)], &[(1, 2, START), (2, 1, START)]];
    for spans in spans {
        fixture.flush(&[(&a, spans)]).await;
    }
    fixture.advance(2 * HOUR);
}

#[tokio::test]
async fn of_two_compactors_one_wins_and_the_other_leaves_nothing() {
    let fixture = Fixture::new();
    two_small_blocks(&fixture).await;
    let before = fixture.traces(&tenant("a")).await;
    let settings = CompactionSettings::default;
    let (one, other) = (
        fixture.compactor(settings(), "one"),
        fixture.compactor(settings(), "other"),
    );
    let reservations = (one.next().unwrap(), other.next().unwrap());
    assert_eq!(reservations.0.job(), reservations.1.job());
    let outcomes = tokio::join!(
        one.merge(reservations.0, one.merger()),
        other.merge(reservations.1, other.merger())
    );
    let lost = [&outcomes.0, &outcomes.1].map(|outcome| matches!(outcome, Ok(Outcome::Lost)));
    assert_eq!(lost.iter().filter(|lost| **lost).count(), 1, "{outcomes:?}");
    assert_eq!(fixture.view().block_count(), 1);
    assert_eq!(fixture.traces(&tenant("a")).await, before);
    // Two inputs pending deletion, and one result.
    assert_eq!(fixture.objects().len(), 3);
    assert_eq!(fixture.metrics.merges_lost.load(Ordering::Relaxed), 1);
    for scratch in ["one", "other"] {
        assert_eq!(std::fs::read_dir(fixture.dir.path().join(scratch)).unwrap().count(), 0);
    }
}

#[tokio::test]
async fn a_crash_between_upload_and_replace_leaves_an_orphan_that_is_collected() {
    let fixture = Fixture::new();
    two_small_blocks(&fixture).await;
    let before = fixture.traces(&tenant("a")).await;
    let inputs = fixture.objects();
    *fixture.catalog.lose.lock() = Lose::Command;
    let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
    let failed = compactor.merge(compactor.next().unwrap(), compactor.merger()).await;
    assert_eq!(failed.unwrap_err().kind(), crate::Kind::Unavailable);
    assert_eq!(
        fixture.objects().len(),
        3,
        "the result is kept while the outcome of the commit is unknown"
    );
    assert!(compactor.next().is_none(), "a failed merge backs off");

    // Simulate a restart.
    drop(compactor);
    let collector = fixture.collector();
    assert_eq!(collector.run().await.unwrap().orphans_deleted, 0);
    fixture.advance(DAY + 1_000_000);
    assert_eq!(collector.run().await.unwrap().orphans_deleted, 1);
    assert_eq!(fixture.objects(), inputs);
    assert_eq!(fixture.traces(&tenant("a")).await, before);
    let outcomes = merge_all(&fixture.compactor(CompactionSettings::default(), "scratch")).await;
    assert!(matches!(outcomes[..], [Outcome::Merged(_)]));
    assert_eq!(fixture.traces(&tenant("a")).await, before);
}

#[tokio::test]
async fn a_lost_reply_is_looked_up_in_the_catalog() {
    let fixture = Fixture::new();
    two_small_blocks(&fixture).await;
    *fixture.catalog.lose.lock() = Lose::Reply;
    let outcomes = merge_all(&fixture.compactor(CompactionSettings::default(), "scratch")).await;
    let [Outcome::Merged(merged)] = outcomes[..] else {
        panic!("{outcomes:?}")
    };
    assert!(fixture.view().block(merged).is_some());
    assert_eq!(fixture.objects().len(), 3);
}

#[tokio::test]
async fn retention_may_delete_an_input_of_a_reserved_merge() {
    let fixture = Fixture::new();
    two_small_blocks(&fixture).await;
    let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
    let reservation = compactor.next().unwrap();
    let ids = vec![reservation.job().inputs[0].id];
    let reason = DeleteReason::Retention;
    // Retention deletes an input after the merge was reserved.
    fixture.catalog.change(Command::Delete { ids, reason }).await.unwrap();
    assert_eq!(
        compactor.merge(reservation, compactor.merger()).await.unwrap(),
        Outcome::Lost
    );
    assert_eq!(fixture.view().block_count(), 1, "a deleted input does not reappear");
    assert_eq!(fixture.objects().len(), 2);
}

#[tokio::test]
async fn a_result_is_deleted_only_when_provably_unreferenced() {
    let fixture = Fixture::new();
    two_small_blocks(&fixture).await;
    let settings = CompactionSettings::default;
    let (one, other) = (
        fixture.compactor(settings(), "one"),
        fixture.compactor(settings(), "other"),
    );
    let reservations = (one.next().unwrap(), other.next().unwrap());
    // The second compactor has a stale view that lacks the first one's merge.
    let stale = fixture.view();
    one.merge(reservations.0, one.merger()).await.unwrap();
    *fixture.catalog.stale.lock() = Some(stale);
    let refused = other.merge(reservations.1, other.merger()).await.unwrap_err();
    assert_eq!(refused.kind(), crate::Kind::Fenced);
    assert_eq!(
        fixture.objects().len(),
        4,
        "the result is left to the garbage collector"
    );
}

fn scratch_files(compactor: &Compactor) -> usize {
    std::fs::read_dir(compactor.scratch_dir()).unwrap().count()
}

#[tokio::test]
async fn a_merge_stops_when_its_future_is_dropped() {
    let fixture = Fixture::new();
    two_small_blocks(&fixture).await;
    let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
    // Open the inputs, then block reads so that their row groups never arrive.
    for record in fixture.view().blocks_of(&tenant("a")) {
        fixture.blocks.open(&fixture.view(), record).await.unwrap();
    }
    fixture.inner.hold_reads.send_replace(true);
    let mut run = Box::pin(compactor.merge(compactor.next().unwrap(), compactor.merger()));
    while scratch_files(&compactor) == 0 {
        assert!(futures::poll!(run.as_mut()).is_pending());
        tokio::task::yield_now().await;
    }
    assert!(compactor.next().is_none(), "the running merge holds the claim");
    drop(run);
    while scratch_files(&compactor) > 0 {
        tokio::task::yield_now().await;
    }
    assert!(compactor.next().is_some(), "the claim is released");
    assert_eq!((fixture.view().block_count(), fixture.objects().len()), (2, 2));
}

#[tokio::test]
async fn a_store_that_refuses_uploads_changes_nothing() {
    let fixture = Fixture::new();
    two_small_blocks(&fixture).await;
    *fixture.inner.refuse.lock() = Refuse::Puts;
    let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
    assert!(
        compactor
            .merge(compactor.next().unwrap(), compactor.merger())
            .await
            .is_err()
    );
    assert_eq!(fixture.metrics.merges_failed.load(Ordering::Relaxed), 1);
    assert_eq!(fixture.view().block_count(), 2);
    assert_eq!(std::fs::read_dir(compactor.scratch_dir()).unwrap().count(), 0);
    *fixture.inner.refuse.lock() = Refuse::Nothing;
    assert!(compactor.next().is_none());
    fixture.clock.advance(Duration::from_secs(30));
    let outcomes = merge_all(&compactor).await;
    assert!(matches!(outcomes[..], [Outcome::Merged(_)]));
}

#[tokio::test]
async fn a_damaged_block_does_not_keep_its_neighbours_from_being_merged() {
    let mut fixture = Fixture::new();
    two_small_blocks(&fixture).await;
    let a = tenant("a");
    let damaged = fixture.flush(&[(&a, &[(0, 1, START), (7, 1, START)])]).await[0];
    let view = fixture.view();
    let object = view.object(view.block(damaged).unwrap().object).unwrap();
    fixture
        .store
        .upload(&object.path, vec![0; 10_000].into())
        .await
        .unwrap();
    fixture.close_blocks();
    let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
    let error = compactor
        .merge(compactor.next().unwrap(), compactor.merger())
        .await
        .unwrap_err();
    assert_eq!(error.kind(), crate::Kind::Corrupt);
    // The damaged block may hold a part of any trace that its neighbours list.
    let listing = fixture.view().blocks_of(&a).nth(1).unwrap().split_traces.clone();
    assert_eq!(listing, SplitTraces::Listed([trace(1)].into()));
    let outcome = compactor
        .merge(compactor.next().unwrap(), compactor.merger())
        .await
        .unwrap();
    let Outcome::Merged(merged) = outcome else {
        panic!("{outcome:?}")
    };
    assert!(fixture.view().block(damaged).is_some());
    let seam = fixture.view().blocks_of(&a).find(|record| record.is_seam()).unwrap().id;
    assert_eq!(
        (listed(&fixture, merged), listed(&fixture, seam)),
        (vec![], vec![trace(1)])
    );
    assert!(compactor.next().is_none());
    fixture.clock.advance(backoff::BACKOFF_MAX);
    assert!(
        compactor.next().is_some(),
        "the damaged block is retried in case it was repaired"
    );
}

#[tokio::test]
async fn reservations_are_exclusive_and_round_robin_over_tenants() {
    let fixture = Fixture::new();
    let names = ["a", "b", "c"].map(tenant);
    for window in 0..2 {
        for n in 0..2 {
            let spans: [Span; 1] = [(n, 1, START + window * HOUR)];
            for name in &names {
                fixture.flush(&[(name, &spans)]).await;
            }
        }
    }
    fixture.advance(4 * HOUR);
    let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
    let mut reservations = Vec::new();
    compactor.plan();
    while let Some(reservation) = compactor.next_planned() {
        reservations.push(reservation);
    }
    let reserved_tenants: Vec<_> = reservations
        .iter()
        .map(|reservation| reservation.job().tenant.as_str())
        .collect();
    assert_eq!(reserved_tenants, ["a", "b", "c", "a", "b", "c"]);
    reservations.pop();
    assert_eq!(compactor.next().unwrap().job().tenant, names[2]);
    let off = CompactionSettings {
        enabled: false,
        ..CompactionSettings::default()
    };
    assert!(fixture.compactor(off, "off").next().is_none());
}

#[tokio::test]
async fn the_inputs_of_a_merge_are_read_concurrently() {
    let mut fixture = Fixture::new();
    for n in 0..block::MERGE_READS_IN_FLIGHT as u8 {
        fixture.flush(&[(&tenant("a"), &[(n, 1, START)])]).await;
    }
    fixture.advance(2 * HOUR);
    let reader = Arc::new(RoundTrips {
        inner: block::StoreReader::new(fixture.inner.clone()),
        depth: AtomicU64::new(0),
    });
    let blocks = Blocks::new(
        fixture.store.clone(),
        reader.clone(),
        fixture.dir.path(),
        crate::read::cache::Caches::with_pools_of(64 << 20),
    );
    fixture.blocks = Arc::new(blocks);
    let outcomes = merge_all(&fixture.compactor(CompactionSettings::default(), "scratch")).await;
    assert!(matches!(outcomes[..], [Outcome::Merged(_)]));
    let round_trips = reader.depth.load(Ordering::Relaxed);
    assert!(round_trips <= 6, "{round_trips} round trips in series");
}

/// A reader that measures the longest chain of reads in which each began after the one before had ended.
#[derive(Debug)]
struct RoundTrips {
    inner: block::StoreReader,
    depth: AtomicU64,
}

impl block::RangeReader for RoundTrips {
    fn read<'a>(
        &'a self,
        object: &'a Arc<str>,
        ranges: &'a [std::ops::Range<u64>],
    ) -> futures::future::BoxFuture<'a, Result<Vec<bytes::Bytes>, block::Error>> {
        Box::pin(async move {
            let before = self.depth.load(Ordering::Relaxed);
            // Concurrent reads all begin before the first one ends.
            for _ in 0..8 {
                tokio::task::yield_now().await;
            }
            self.depth.fetch_max(before + 1, Ordering::Relaxed);
            self.inner.read(object, ranges).await
        })
    }
}

#[tokio::test]
async fn a_merge_whose_inputs_were_replaced_meanwhile_uploads_nothing() {
    let fixture = Fixture::new();
    two_small_blocks(&fixture).await;
    let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
    let reservation = compactor.next().unwrap();
    let (ids, reason) = (vec![reservation.job().inputs[0].id], DeleteReason::Operator);
    fixture.inner.hold_reads.send_replace(true);
    let mut run = Box::pin(compactor.merge(reservation, compactor.merger()));
    assert!(futures::poll!(run.as_mut()).is_pending());
    fixture.catalog.change(Command::Delete { ids, reason }).await.unwrap();
    fixture.inner.hold_reads.send_replace(false);
    *fixture.inner.refuse.lock() = Refuse::Puts;
    assert_eq!(run.await.unwrap(), Outcome::Lost);
    assert_eq!(fixture.view().announced().count(), 0);
}

#[tokio::test]
async fn pairwise_merges_lose_no_span() {
    let fixture = Fixture::new();
    let a = tenant("a");
    for n in 0..12 {
        let spans: Vec<Span> = (0..20)
            .map(|id| (id % 5, id + n, START + u64::from(n) * 1_000_000))
            .collect();
        fixture.flush(&[(&a, &spans)]).await;
    }
    let before = fixture.traces(&a).await;
    fixture.advance(2 * HOUR);
    let settings = CompactionSettings {
        input_blocks_max: 2,
        ..CompactionSettings::default()
    };
    let outcomes = merge_all(&fixture.compactor(settings, "scratch")).await;
    assert_eq!((outcomes.len(), fixture.view().block_count()), (11, 1));
    assert_eq!(fixture.traces(&a).await, before);
}

#[tokio::test]
async fn startup_empties_the_scratch_directory() {
    let fixture = Fixture::new();
    let left = fixture.dir.path().join("scratch");
    std::fs::create_dir(&left).unwrap();
    std::fs::write(left.join("half.parquet"), b"PAR1").unwrap();
    fixture.compactor(CompactionSettings::default(), "scratch");
    assert_eq!(std::fs::read_dir(left).unwrap().count(), 0);
}

/// Operations on a tenant's blocks, in any order.
#[derive(Debug, Clone)]
enum Step {
    /// Spans as (trace, span id, hour).
    Flush(Vec<(u8, u8, u64)>),
    /// A merge by one of two independent compactors, or by both concurrently.
    Merge { by_one: bool, by_other: bool },
    /// Advances the clocks.
    Wait { minutes: u64 },
    /// The oldest block expires.
    Expire,
}

fn step() -> impl Strategy<Value = Step> {
    let span = (0..12u8, 0..4u8, 0..3u64);
    prop_oneof![
        5 => proptest::collection::vec(span, 1..8).prop_map(Step::Flush),
        4 => (any::<bool>(), any::<bool>()).prop_map(|(by_one, by_other)| Step::Merge { by_one, by_other }),
        2 => (1..90u64).prop_map(|minutes| Step::Wait { minutes }),
        1 => Just(Step::Expire),
    ]
}

/// Checks that, of two blocks that hold a trace within an hour, one lists the trace and their records show that they
/// may share traces. Otherwise a query would not join the trace.
async fn check_splits(fixture: &Fixture, of: &model::TenantId) {
    let view = fixture.view();
    for n in 0..12 {
        let mut locations: Vec<(&Arc<BlockRecord>, u64)> = Vec::new();
        for record in view.blocks_of(of) {
            let open = fixture.blocks.open(&view, record).await.unwrap();
            let spans = open.block().trace(&trace(n)).await.unwrap();
            let starts = spans.iter().flat_map(|rows| rows.view().start.to_vec());
            locations.extend(starts.map(|start| (record, start)));
        }
        for (one, start) in &locations {
            for (other, later) in locations.iter().filter(|(other, _)| other.id > one.id) {
                if start.abs_diff(*later) > HOUR {
                    continue;
                }
                let lists = |record: &BlockRecord| match &record.split_traces {
                    SplitTraces::Listed(traces) => traces.contains(&trace(n)),
                    SplitTraces::All => true,
                };
                assert!(
                    lists(one) || lists(other),
                    "trace {n} is in {} and {}",
                    one.id,
                    other.id
                );
                assert!(one.may_share_traces(other) && other.may_share_traces(one));
            }
        }
    }
}

async fn run_steps(steps: Vec<Step>) {
    let fixture = Fixture::new();
    let a = tenant("a");
    let compactors = [
        fixture.compactor(CompactionSettings::default(), "one"),
        fixture.compactor(CompactionSettings::default(), "other"),
    ];
    for step in steps {
        let mut before = fixture.traces(&a).await;
        match step {
            Step::Flush(spans) => {
                let spans: Vec<Span> = spans
                    .iter()
                    .map(|(trace, id, hour)| (*trace, *id, START + hour * HOUR))
                    .collect();
                fixture.flush(&[(&a, &spans)]).await;
                let after = fixture.traces(&a).await;
                for (trace, spans) in &before {
                    assert!(spans.iter().all(|span| after[trace].contains(span)));
                }
                before = after;
            }
            Step::Merge { by_one, by_other } => {
                let reservations = (
                    by_one.then(|| compactors[0].next()),
                    by_other.then(|| compactors[1].next()),
                );
                let run = |n: usize, reservation: Option<Option<MergeReservation>>| {
                    let compactor = &compactors[n];
                    async move {
                        if let Some(reservation) = reservation.flatten() {
                            compactor.merge(reservation, compactor.merger()).await.unwrap();
                        }
                    }
                };
                tokio::join!(run(0, reservations.0), run(1, reservations.1));
            }
            Step::Wait { minutes } => fixture.advance(minutes * HOUR / 60),
            Step::Expire => {
                let ids = fixture.view().blocks_of(&a).take(1).map(|block| block.id).collect();
                let reason = DeleteReason::Retention;
                fixture.catalog.change(Command::Delete { ids, reason }).await.unwrap();
                before = fixture.traces(&a).await;
            }
        }
        assert_eq!(fixture.traces(&a).await, before);
        check_splits(&fixture, &a).await;
    }
    let before = fixture.traces(&a).await;
    fixture.advance(DAY);
    merge_all(&compactors[0]).await;
    assert_eq!(fixture.traces(&a).await, before);
    check_splits(&fixture, &a).await;
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn merges_preserve_traces_under_any_order_of_operations(steps in proptest::collection::vec(step(), 1..20)) {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(run_steps(steps));
    }
}
