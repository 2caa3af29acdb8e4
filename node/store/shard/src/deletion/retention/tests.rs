//! Tests of retention: expired blocks are deleted, others are kept, and a wrong clock deletes nothing.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use block::StoreReader;
use catalog::{BlockExtent, BlockRecord, ByteRange, Catalog, ObjectId, ObjectRecord, SplitTraces};
use model::{BlockId, Clock, LogIndex, ManualClock};
use proptest::prelude::*;

use super::deletion::OBJECTS_PER_COMMAND;
use super::*;
use crate::fixture::faults::{Lose, Refuse};
use crate::fixture::{DAY, Fixture, GROUP, HOUR, SECOND, START, Span, tenant, trace};
use crate::read::blocks::Blocks;
use crate::store::disk_cache::{DiskCache, FreeBytes};
use crate::store::range_cache::Objects;

const YEAR: u64 = 365 * DAY;

pub(super) fn days(n: u64) -> impl Fn(&TenantId) -> Duration + Sync {
    move |_| Duration::from_nanos(n * DAY)
}

/// A catalog of (tenant, end time) blocks, each stored at its end time.
fn catalog_of(blocks: &[(&str, u64)]) -> Catalog {
    let stored: Vec<_> = blocks
        .iter()
        .map(|(name, end)| (*name, *end, (*end).max(START)))
        .collect();
    catalog_stored(&stored)
}

/// A catalog of (tenant, end time, storage time) blocks.
fn catalog_stored(blocks: &[(&str, u64, u64)]) -> Catalog {
    let mut catalog = Catalog::new();
    catalog.open_group(GROUP);
    for (n, (name, end, stored)) in blocks.iter().enumerate() {
        let n = n as u64;
        let id = BlockId::from_parts(stored / 1_000_000, u128::from(n));
        let object = ObjectRecord {
            id: ObjectId(id),
            path: Arc::from(format!("l0/{n}")),
            bytes: 1,
            footer: ByteRange::default(),
            checksum: 0,
            etag: None,
        };
        let record = BlockRecord {
            id,
            tenant: tenant(name),
            object: ObjectId(id),
            row_groups: 0..1,
            bloom: ByteRange::default(),
            index: ByteRange::default(),
            bytes: 1,
            spans: 1,
            traces: 1,
            min_unix_nanos: 0,
            max_unix_nanos: *end,
            min_trace: trace(0),
            max_trace: trace(255),
            level: 0,
            split_traces: SplitTraces::default(),
            extent: BlockExtent::default(),
            source: None,
            created_unix_nanos: 0,
        };
        let command = Command::AddBlock {
            group: GROUP,
            from: LogIndex(n),
            to: LogIndex(n + 1),
            object: Some(object),
            records: vec![record],
        };
        catalog.apply(command, at(*stored)).unwrap();
    }
    catalog
}

fn at(unix_nanos: u64) -> RingTime {
    RingTime {
        unix_nanos,
        is_trusted: true,
    }
}

fn safeguards_at_start() -> (Arc<ManualClock>, Safeguards) {
    safeguards_at(START)
}

fn safeguards_at(unix_nanos: u64) -> (Arc<ManualClock>, Safeguards) {
    let clock = Arc::new(ManualClock::at(unix_nanos));
    let safeguards = Safeguards::new(clock.clone(), &RetentionSettings::default());
    (clock, safeguards)
}

#[test]
fn a_block_expires_when_its_latest_span_is_older_than_the_retention() {
    let now = START + YEAR;
    let kept = now - 14 * DAY;
    let blocks = [
        ("long", kept - 1, now),
        ("short", now - 2 * DAY - 1, now),
        ("short", now - 2 * DAY, now),
        ("long", kept, now),
        ("long", now + DAY, now),
        ("long", u64::MAX, now),
        // Blocks with impossible end times, which expire by their storage time.
        ("short", now, now - 3 * DAY),
        ("long", u64::MAX, kept - 1),
        // An end time exactly at the limit of the possible.
        ("short", now - 2 * DAY, now - 2 * DAY - HOUR),
        ("for", 0, now),
    ];
    let catalog = catalog_stored(&blocks);
    let retention_of = |of: &TenantId| match of.as_str() {
        "short" => Duration::from_nanos(2 * DAY),
        "for" => Duration::MAX,
        _ => Duration::from_nanos(14 * DAY),
    };
    let (_, safeguards) = safeguards_at(now);
    let dropped = expired(catalog.view(), &retention_of, at(now), &safeguards, 100).unwrap();
    let ends: Vec<_> = dropped
        .ids
        .iter()
        .map(|id| catalog.view().block(*id).unwrap().max_unix_nanos)
        .collect();
    assert_eq!(ends, [u64::MAX, kept - 1, now, now - 2 * DAY - 1]);
    assert_eq!(dropped.left, 0);
}

#[test]
fn a_run_drops_the_oldest_up_to_a_bound() {
    let blocks: Vec<_> = (0..10u64)
        .map(|n| (["a", "b"][n as usize % 2], START + (n * 7) % 10))
        .collect();
    let catalog = catalog_of(&blocks);
    let (_, safeguards) = safeguards_at(START + 2 * DAY);
    for (drops_max, expected, left) in [(9, 9, 1), (10, 10, 0), (11, 10, 0)] {
        let dropped = expired(catalog.view(), &days(1), at(START + 2 * DAY), &safeguards, drops_max).unwrap();
        assert_eq!((dropped.ids.len(), dropped.left), (expected, left));
        let ends = dropped
            .ids
            .iter()
            .map(|id| catalog.view().block(*id).unwrap().max_unix_nanos);
        assert!(ends.eq((0..expected as u64).map(|n| START + n)));
    }
}

#[test]
fn untrusted_ring_time_blocks_deletions() {
    let catalog = catalog_of(&[("a", START)]);
    let (_, safeguards) = safeguards_at(START + YEAR);
    let jumped = RingTime {
        is_trusted: false,
        ..at(START + YEAR)
    };
    let held = expired(catalog.view(), &days(14), jumped, &safeguards, 10);
    assert_eq!(held, Err(Safeguard::TimeUntrusted));
    assert_eq!(
        expired(catalog.view(), &days(14), at(START + YEAR), &safeguards, 10)
            .unwrap()
            .ids
            .len(),
        1
    );
}

#[test]
fn a_step_of_the_wall_clock_blocks_deletions_until_it_has_settled() {
    const FOUR_DAYS: i64 = 4 * 86_400;
    for seconds in [600, 601, 3_600, FOUR_DAYS, FOUR_DAYS + 1, 315_360_000] {
        for step_nanos in [seconds, -seconds].map(|seconds| seconds * 1_000_000_000) {
            let (clock, safeguards) = safeguards_at(START + YEAR);
            let after = |nanos: u64| {
                clock.advance(Duration::from_nanos(nanos));
                safeguards.check(at(clock.unix_nanos())).err()
            };
            let step = |nanos: i64| clock.jump_to(clock.unix_nanos().checked_add_signed(nanos).unwrap());
            let moved = Duration::from_secs(seconds.unsigned_abs());
            let settling = (seconds > 600).then_some(Safeguard::ClockSettling { moved });
            step(step_nanos);
            if seconds > FOUR_DAYS {
                assert_eq!([after(0), after(7 * DAY)], [Some(Safeguard::ClockJumped { moved }); 2]);
                step(-step_nanos);
            }
            assert_eq!([after(0), after(DAY - 1), after(1)], [settling, settling, None]);
        }
    }
}

#[test]
fn nightly_sleeps_do_not_add_up_to_a_jump() {
    let (clock, safeguards) = safeguards_at_start();
    for _ in 0..10 {
        clock.jump_to(clock.unix_nanos() + 16 * HOUR);
        assert!(safeguards.counts_running_time(at(clock.unix_nanos())));
        clock.advance(Duration::from_nanos(8 * HOUR));
        assert!(safeguards.check(at(clock.unix_nanos())).is_err());
    }
    clock.advance(Duration::from_nanos(16 * HOUR));
    assert_eq!(safeguards.check(at(clock.unix_nanos())), Ok(()));
}

/// The safeguard applies whichever of the two clocks is wrong, even if that clock was already wrong at startup.
#[test]
fn skew_between_wall_clock_and_ring_time_blocks_deletions() {
    let catalog = catalog_of(&[("a", START)]);
    let (clock, safeguards) = safeguards_at(START + YEAR);
    let run =
        |ring: u64| expired(catalog.view(), &days(14), at(ring), &safeguards, 10).map(|dropped| dropped.ids.len());
    let wall = clock.unix_nanos();
    for (seconds, is_held) in [(0, false), (600, false), (601, true), (3_600, true), (31_536_000, true)] {
        let nanos = seconds * SECOND;
        for (ring, is_ahead) in [(wall - nanos, true), (wall + nanos, false)] {
            let by = Duration::from_nanos(nanos);
            let expected = match is_held {
                true => Err(Safeguard::ClocksDiffer { by, is_ahead }),
                false => Ok(1),
            };
            assert_eq!(run(ring), expected, "{seconds} {is_ahead}");
        }
    }
    assert_eq!(run(wall), Ok(1), "the safeguard clears when the clocks agree");
}

/// The expired blocks and all blocks of the only tenant, if their deletion is large.
fn large_drop(catalog: &Catalog, kept: u64, now: u64) -> Option<(usize, usize)> {
    let (tenant, blocks) = catalog.view().tenants().next().unwrap();
    let found = LargeDrop::at(
        tenant,
        blocks,
        Duration::from_nanos(kept),
        Duration::from_secs(600),
        now,
    );
    found.is_large().then_some((found.due, found.blocks))
}

#[test]
fn a_sudden_expiry_is_a_large_drop() {
    // A block a day for ten days.
    let blocks: Vec<_> = (0..10).map(|day| ("a", START + day * DAY)).collect();
    let catalog = catalog_of(&blocks);
    let now = START + 9 * DAY + HOUR;
    for (kept, now, expected, why) in [
        (14 * DAY, now, None, "nothing is due"),
        (14 * DAY, now + YEAR, Some((10, 10)), "a year at once"),
        (7 * DAY, now, None, "two of ten blocks are below the threshold"),
        (6 * DAY, now, Some((3, 10)), "the retention was shortened"),
        (HOUR, now, Some((9, 10)), "the minimum retention is no exception"),
        (u64::MAX, now, None, "for ever"),
    ] {
        assert_eq!(large_drop(&catalog, kept, now), expected, "{why}");
    }
    // All blocks expire between two runs, as for a tenant that sent data for only one hour.
    let catalog = catalog_of(&[("a", START), ("a", START + HOUR)]);
    assert_eq!(
        large_drop(&catalog, 14 * DAY, START + 14 * DAY + HOUR + 600 * SECOND),
        None
    );
}

#[test]
fn small_jumps_add_up() {
    let (clock, safeguards) = safeguards_at_start();
    clock.jump_to(START + 400 * SECOND);
    assert!(safeguards.check(at(START)).is_ok());
    clock.jump_to(START + 800 * SECOND);
    assert!(safeguards.check(at(START)).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn no_block_within_its_retention_is_ever_deleted(
        ends in proptest::collection::vec((0..3usize, 0..40 * DAY), 1..60),
        kept in proptest::array::uniform3(HOUR..30 * DAY),
        steps in proptest::collection::vec((0..10 * DAY, -40i64..40, any::<bool>(), 1..20usize), 1..8),
    ) {
        let names = ["a", "b", "c"];
        let blocks: Vec<_> = ends.iter().map(|(of, end)| (names[*of], START + end)).collect();
        let mut catalog = catalog_of(&blocks);
        let (clock, safeguards) = safeguards_at_start();
        let by_tenant: BTreeMap<_, _> = names.iter().zip(kept).map(|(name, kept)| (tenant(name), kept)).collect();
        let retention_of = |of: &TenantId| Duration::from_nanos(by_tenant[of]);
        let mut now = START;
        let mut has_jumped = false;
        for (nanos, jump_minutes, is_trusted, drops_max) in steps {
            now += nanos;
            clock.advance(Duration::from_nanos(nanos));
            let wall = clock.unix_nanos().checked_add_signed(jump_minutes * 60 * 1_000_000_000).unwrap();
            clock.jump_to(wall);
            has_jumped |= wall.abs_diff(now) > 600 * SECOND;
            let ring = RingTime { unix_nanos: now, is_trusted };
            let before = catalog.clone();
            match expired(before.view(), &retention_of, ring, &safeguards, drops_max) {
                Err(_) => assert!(has_jumped || !is_trusted),
                Ok(ExpiredBlocks { ids, left }) => {
                    assert!(is_trusted && wall.abs_diff(now) <= 600 * SECOND && ids.len() <= drops_max);
                    let reason = DeleteReason::Retention;
                    catalog.apply(Command::Delete { ids: ids.clone(), reason }, ring).unwrap();
                    let is_old = |record: &BlockRecord| record.ages_from_unix_nanos() + by_tenant[&record.tenant] < now;
                    assert!(ids.iter().all(|id| is_old(before.view().block(*id).unwrap())));
                    let old = catalog.view().tenants().flat_map(|(_, blocks)| blocks.iter()).filter(|block| is_old(block));
                    assert_eq!(old.count(), left);
                }
            }
        }
    }
}

#[tokio::test]
async fn an_expired_block_is_removed_from_the_catalog_then_the_store() {
    let fixture = Fixture::new();
    let (a, b) = (tenant("a"), tenant("b"));
    let uploaded = fixture.upload(&[(&a, &[(1, 1, START)]), (&b, &[(2, 1, START)])]).await;
    fixture.commit(uploaded.clone()).await.unwrap();
    fixture.advance(3 * DAY + SECOND);
    fixture.flush(&[(&a, &[(3, 1, START + 3 * DAY + HOUR + SECOND)])]).await;
    let retention_of = |of: &TenantId| Duration::from_nanos(if of.as_str() == "a" { 2 * DAY } else { 4 * DAY });
    let retention = fixture.retention();
    let run = retention.run(&retention_of).await.unwrap();
    assert_eq!((run.blocks_expired, run.objects_deleted), (1, 0));
    assert_eq!(fixture.traces(&a).await.keys().copied().collect::<Vec<_>>(), [trace(3)]);
    assert_eq!(
        fixture.traces(&b).await.keys().copied().collect::<Vec<_>>(),
        [trace(2)],
        "still in the same object"
    );
    fixture.advance(2 * DAY);
    assert_eq!(retention.run(&retention_of).await.unwrap().blocks_expired, 1);
    assert_eq!(fixture.objects().len(), 2, "a query may still read the object");
    fixture.advance(DELETE_GRACE_NANOS - 1);
    assert_eq!(retention.run(&retention_of).await.unwrap().objects_deleted, 0);
    fixture.advance(1);
    assert_eq!(retention.run(&retention_of).await.unwrap().objects_deleted, 1);
    assert_eq!((fixture.objects().len(), fixture.view().pending().count()), (1, 0));
    assert_eq!(retention.run(&retention_of).await.unwrap(), RetentionRun::default());
    // A deposed leader tries to commit the block again.
    let from_the_start = Command::AddBlock {
        group: GROUP,
        from: LogIndex(0),
        to: LogIndex(1),
        object: Some(uploaded.0),
        records: uploaded.1,
    };
    assert!(fixture.catalog.change(from_the_start).await.is_err());
    assert!(fixture.traces(&b).await.is_empty());
    assert_eq!(fixture.metrics.blocks_expired.load(Ordering::Relaxed), 2);
    assert_eq!(fixture.metrics.objects_deleted.load(Ordering::Relaxed), 1);
}

async fn one_old_block(fixture: &Fixture) {
    let spans: [Span; 1] = [(1, 1, START)];
    fixture.flush(&[(&tenant("a"), &spans)]).await;
    fixture.advance(20 * DAY);
}

#[tokio::test]
async fn a_mass_deletion_is_delayed() {
    let fixture = Fixture::new();
    one_old_block(&fixture).await;
    let mut retention = fixture.retention();
    retention.settings.large_drop_wait = settings::Period::days(1);
    let run = retention.run(&days(14)).await.unwrap();
    assert_eq!((run.blocks_expired, run.waiting.len(), run.held), (0, 1, None));
    assert_eq!(fixture.metrics.is_held.load(Ordering::Relaxed), 1);
    fixture.advance(DAY);
    let run = retention.run(&days(14)).await.unwrap();
    assert_eq!((run.blocks_expired, run.waiting.len()), (1, 0));
}

#[tokio::test]
async fn a_stop_pauses_a_delay_and_the_blocks_that_expired_meanwhile_get_their_own() {
    let fixture = Fixture::new();
    one_old_block(&fixture).await;
    fixture.flush(&[(&tenant("a"), &[(2, 1, fixture.now())])]).await;
    let mut retention = fixture.retention();
    retention.settings.large_drop_wait = settings::Period::days(1);
    let expired = async |retention: &Retention| retention.run(&days(14)).await.unwrap().blocks_expired;
    assert_eq!(expired(&retention).await, 0);
    fixture.advance(DAY - HOUR);
    let log = retention.safeguards.waits.log();
    fixture.advance(YEAR);
    retention.safeguards = fixture.safeguards();
    retention.safeguards.waits.load(log);
    let ring = |is_trusted| RingTime {
        unix_nanos: fixture.now(),
        is_trusted,
    };
    fixture.catalog.inner.set_now(ring(false));
    let run = retention.run(&days(14)).await.unwrap();
    assert_eq!((run.waiting.len(), run.held), (1, Some(Safeguard::TimeUntrusted)));
    fixture.catalog.inner.set_now(ring(true));
    for (step, blocks) in [(0, 0), (HOUR, 1), (0, 0), (DAY - HOUR, 0), (HOUR, 1)] {
        fixture.advance(step);
        assert_eq!(expired(&retention).await, blocks);
    }
}

#[tokio::test]
async fn new_blocks_do_not_end_an_announced_delay() {
    let fixture = Fixture::new();
    one_old_block(&fixture).await;
    let mut retention = fixture.retention();
    retention.settings.large_drop_wait = settings::Period::days(1);
    for _ in 0..=LARGE_PART {
        let run = retention.run(&days(14)).await.unwrap();
        assert_eq!((run.blocks_expired, run.waiting.len()), (0, 1));
        let spans: [Span; 1] = [(2, 1, START + 20 * DAY)];
        fixture.flush(&[(&tenant("a"), &spans)]).await;
    }
}

#[tokio::test]
async fn a_grace_period_keeps_blocks_and_adds_no_second_delay() {
    for wait in [settings::Period::secs(0), settings::Period::days(1)] {
        let fixture = Fixture::new();
        one_old_block(&fixture).await;
        let mut retention = fixture.retention();
        retention.settings.large_drop_wait = wait;
        let run = retention.run_with_grace(&days(14), &days(90)).await.unwrap();
        assert_eq!((run.blocks_expired, run.in_grace), (0, vec![tenant("a")]));
        assert_eq!(fixture.metrics.is_held.load(Ordering::Relaxed), 1);
        fixture.advance(DAY);
        assert_eq!(retention.run(&days(14)).await.unwrap().blocks_expired, 1);
    }
}

#[tokio::test]
async fn a_store_that_refuses_deletions_keeps_the_object_and_its_record() {
    let fixture = Fixture::new();
    one_old_block(&fixture).await;
    let retention = fixture.retention();
    retention.run(&days(14)).await.unwrap();
    fixture.advance(2 * HOUR);
    *fixture.inner.refuse.lock() = Refuse::Deletes;
    assert_eq!(
        retention.run(&days(14)).await.unwrap_err().kind(),
        crate::Kind::Unavailable
    );
    assert_eq!((fixture.objects().len(), fixture.view().pending().count()), (1, 1));
    assert_eq!(fixture.metrics.runs_failed.load(Ordering::Relaxed), 1);
    *fixture.inner.refuse.lock() = Refuse::Nothing;
    assert_eq!(retention.run(&days(14)).await.unwrap().objects_deleted, 1);
    assert!(fixture.objects().is_empty());
}

#[tokio::test]
async fn the_record_of_an_already_deleted_object_is_removed() {
    let fixture = Fixture::new();
    one_old_block(&fixture).await;
    let retention = fixture.retention();
    retention.run(&days(14)).await.unwrap();
    fixture.advance(2 * HOUR);
    // A crash between the deletion and `ForgetObject`.
    *fixture.catalog.lose.lock() = Lose::Command;
    assert!(retention.run(&days(14)).await.is_err());
    assert_eq!((fixture.objects().len(), fixture.view().pending().count()), (0, 1));
    assert_eq!(retention.run(&days(14)).await.unwrap().objects_deleted, 1);
    assert_eq!(fixture.view().pending().count(), 0);
}

#[tokio::test]
async fn a_safeguard_keeps_blocks_and_objects() {
    let fixture = Fixture::new();
    one_old_block(&fixture).await;
    one_old_block(&fixture).await;
    let retention = fixture.retention();
    retention.run(&days(14)).await.unwrap();
    fixture.advance(2 * HOUR);
    let pending = fixture.view().pending().count();
    assert!(pending > 0);
    fixture.flush(&[(&tenant("a"), &[(1, 1, START)])]).await;
    let now = fixture.catalog.now();
    fixture.catalog.inner.set_now(RingTime {
        is_trusted: false,
        ..now
    });
    let held = retention.run(&days(14)).await.unwrap();
    assert_eq!(
        (held.held, held.blocks_expired, held.objects_deleted),
        (Some(Safeguard::TimeUntrusted), 0, 0)
    );
    assert_eq!(fixture.metrics.is_held.load(Ordering::Relaxed), 1);
    assert_eq!(
        (*fixture.inner.deletes.lock(), fixture.view().pending().count()),
        (0, pending)
    );
    fixture.catalog.inner.set_now(now);
    retention.run(&days(14)).await.unwrap();
    assert_eq!(fixture.metrics.is_held.load(Ordering::Relaxed), 0);
    assert!(*fixture.inner.deletes.lock() > 0);
}

#[tokio::test]
async fn settings_can_extend_the_grace_period_but_not_shorten_it() {
    for (grace, delay) in [(0, DELETE_GRACE_NANOS), (3 * HOUR, 3 * HOUR)] {
        let fixture = Fixture::new();
        one_old_block(&fixture).await;
        let mut retention = fixture.retention();
        retention.settings.delete_grace = settings::Period(Duration::from_nanos(grace));
        retention.run(&days(14)).await.unwrap();
        fixture.advance(delay - 1);
        assert_eq!(retention.run(&days(14)).await.unwrap().objects_deleted, 0);
        fixture.advance(1);
        assert_eq!(retention.run(&days(14)).await.unwrap().objects_deleted, 1);
    }
}

/// Disk cache entries are evicted when their object has no live block, and other entries are kept.
#[tokio::test]
async fn cached_ranges_of_deleted_blocks_are_evicted() {
    let fixture = Fixture::new();
    let a = tenant("a");
    let old = fixture.flush(&[(&a, &[(1, 1, START)])]).await;
    fixture.flush(&[(&a, &[(2, 1, START + DAY)])]).await;
    let dir = tempfile::tempdir().unwrap();
    let store: Arc<dyn object_store::ObjectStore> = fixture.inner.clone();
    let free: FreeBytes = Arc::new(|| Ok(u64::MAX));
    let cache = DiskCache::open(Arc::new(StoreReader::new(store)), dir.path(), 1 << 30, free).unwrap();
    let cache = Arc::new(cache);
    let reader = Arc::clone(&cache) as _;
    let blocks = Blocks::new(
        fixture.store.clone(),
        reader,
        fixture.dir.path(),
        crate::read::cache::Caches::with_pools_of(1 << 20),
    );
    for record in fixture.view().blocks_of(&a) {
        blocks.open(&fixture.view(), record).await.unwrap();
    }
    let files = || std::fs::read_dir(dir.path()).unwrap().count();
    cache.written().await;
    assert_eq!(files(), 4, "the index and filter of each block");
    assert_eq!(
        cache.keep_only(Objects::named(&fixture.view(), &fixture.store)).await,
        0
    );
    let reason = DeleteReason::Retention;
    fixture
        .catalog
        .change(Command::Delete { ids: old, reason })
        .await
        .unwrap();
    assert_eq!(
        cache.keep_only(Objects::named(&fixture.view(), &fixture.store)).await,
        2
    );
    assert_eq!(files(), 2);
}

/// A catalog of `count` blocks that have just expired after a day, among four times as many that have not.
pub(super) fn many_expired(count: usize) -> (Fixture, Retention) {
    let ends = (0..5 * count).map(|n| ("a", START + if n < count { 0 } else { HOUR }));
    let base = Fixture::new();
    base.advance(DAY + SECOND);
    let fixture = Fixture::with(&base, catalog_of(&ends.collect::<Vec<_>>()));
    let retention = fixture.retention();
    (fixture, retention)
}

#[tokio::test]
async fn a_run_drops_a_fifth_of_a_large_catalog_and_deletes_every_object_that_is_due() {
    let (fixture, retention) = many_expired(5_000);
    let run = retention.run(&days(1)).await.unwrap();
    assert_eq!((run.blocks_expired, run.blocks_left), (5_000, 0));
    fixture.advance(HOUR);
    let commands = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let counted = Arc::clone(&commands);
    *fixture.catalog.observer.lock() = Some(Box::new(move |_| _ = counted.fetch_add(1, Ordering::Relaxed)));
    let run = retention.run(&days(1)).await.unwrap();
    assert_eq!(
        (run.blocks_expired, run.blocks_left),
        (4_000, 16_000),
        "the share is bounded"
    );
    assert_eq!((run.objects_deleted, fixture.view().pending_count()), (5_000, 4_000));
    assert_eq!(
        commands.load(Ordering::Relaxed),
        1 + 5_000usize.div_ceil(OBJECTS_PER_COMMAND)
    );
}

#[tokio::test]
async fn a_clock_jump_during_a_long_run_ends_its_deletions() {
    let (fixture, retention) = many_expired(1_000);
    retention.run(&days(1)).await.unwrap();
    fixture.advance(HOUR);
    let clock = Arc::clone(&fixture.clock);
    *fixture.catalog.observer.lock() = Some(Box::new(move |_| clock.jump_to(START + YEAR)));
    let run = retention.run(&days(2)).await.unwrap();
    assert!(matches!(run.held, Some(Safeguard::ClockJumped { .. })), "{run:?}");
    assert_eq!(run.objects_deleted, OBJECTS_PER_COMMAND);
}
