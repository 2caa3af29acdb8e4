//! Tests a shard as follower, leader, deposed leader and sealed: the leader holds exactly the log's spans.

use bytes::Bytes;
use model::{LogIndex, TenantId};
use shard::live::command::ShardCommand;
use shard::live::shard_state::{CutOutcome, Shard};

use crate::fixture::{Fixture, NOW, SECOND, append_body, append_command, request, span};

/// A log: entry `n` has two spans of trace `n`; entry 3 repeats entry 1.
fn log() -> Vec<Bytes> {
    let tenant = TenantId::single();
    let batch = |n: u8| append_command(&tenant, &[span(n, 0, 0, 0, n), span(n, 1, 0, 0, n)]);
    vec![batch(1), batch(2), batch(1), batch(4)]
}

fn apply(shard: &Shard, log: &[Bytes], from: usize) {
    for (position, command) in log.iter().enumerate().skip(from) {
        shard.apply(LogIndex(position as u64 + 1), command, None).unwrap();
    }
}

/// Replays the log one entry at a time, as a reader with a small budget would.
fn fill(shard: &Shard, log: &[Bytes], watermark: u64) -> bool {
    let read = |after: LogIndex, upto: LogIndex| {
        assert!(after < upto);
        let next = LogIndex(after.0 + 1);
        Ok::<_, shard::Error>((vec![(next, log[after.0 as usize].clone())], next))
    };
    shard.fill(LogIndex(watermark), read, || true).unwrap()
}

#[test]
fn a_follower_keeps_only_headers_and_a_new_leader_replays_the_tail() {
    let (leader, fixture) = (Fixture::new().shard, Fixture::new());
    let follower = &fixture.shard;
    follower.follow();
    let log = log();
    apply(&leader, &log, 0);
    apply(follower, &log, 0);
    assert_eq!((leader.head().spans(), follower.head().spans()), (6, 0));
    assert!(!follower.is_live());
    assert!(matches!(follower.build_cut().unwrap(), CutOutcome::Nothing));

    assert!(fill(follower, &log, 0));
    assert_eq!(
        follower.head().spans(),
        leader.head().spans(),
        "replay detects the same duplicates"
    );
    // From now on, entries are added to the head as they are applied.
    let more = append_command(&TenantId::single(), &[span(9, 0, 0, 0, 0)]);
    assert_eq!(follower.apply(LogIndex(5), &more, None).unwrap().spans, 1);
    assert_eq!(follower.head().spans(), 7);
    let CutOutcome::Built(block) = follower.build_cut().unwrap() else {
        panic!("there are live spans")
    };
    assert_eq!((block.range().from, block.range().to), (LogIndex(0), LogIndex(5)));
    drop(block);
    follower.follow();
    assert_eq!((follower.head().spans(), follower.head().spooled_blocks()), (0, 0));
}

#[test]
fn a_new_leader_replays_from_the_watermark() {
    let shard = Fixture::new().shard;
    shard.follow();
    let log = log();
    apply(&shard, &log, 0);
    assert!(fill(&shard, &log, 2));
    // Entry 3 duplicates an entry that is in a block; entry 4 is new.
    assert_eq!(shard.head().spans(), 2);
}

#[test]
fn a_member_restored_from_a_snapshot_detects_the_same_duplicates() {
    let batch = |n: u8, seconds: u64| {
        let body = request(&[span(n, 0, 0, 0, n)]);
        append_body(&TenantId::single(), &body, NOW + seconds * SECOND)
    };
    // Entry 3 duplicates entry 1 within the deduplication window. Entry 4 expires that batch, and the snapshot is taken
    // after that.
    let mut log = vec![batch(1, 0), batch(2, 1), batch(1, 295), batch(4, 301)];
    log.push(ShardCommand::Flushed { to: LogIndex(2) }.encode());
    let (member, restarted) = (Fixture::new().shard, Fixture::new().shard);
    for shard in [&member, &restarted] {
        shard.follow();
    }
    apply(&member, &log, 0);
    let (at, snapshot) = member.snapshot();
    assert_eq!(at, LogIndex(2));
    restarted.install(at, snapshot).unwrap();
    apply(&restarted, &log, 2);
    assert_eq!(member.duplicate_positions(LogIndex(3)), [0]);
    assert_eq!(restarted.duplicate_positions(LogIndex(3)), [0]);
}

#[test]
fn a_replay_stops_when_it_is_cancelled_or_fails() {
    let shard = Fixture::new().shard;
    shard.follow();
    apply(&shard, &log(), 0);
    let nothing = |_, upto| Ok::<_, shard::Error>((Vec::new(), upto));
    assert!(!shard.fill(LogIndex(0), nothing, || false).unwrap());
    let failing = |_, _| Err(shard::Error::Ring("away".to_owned()));
    assert!(shard.fill(LogIndex(0), failing, || true).is_err());
    assert!(!shard.is_live());
    assert!(fill(&shard, &log(), 0));
}

#[test]
fn a_late_flush_by_a_former_leader_forces_a_replay_above_it() {
    let shard = Fixture::new().shard;
    let tenant = TenantId::single();
    shard.follow();
    let log = log();
    apply(&shard, &log, 0);
    assert!(fill(&shard, &log, 0));
    // The former leader's block (0, 2] enters the catalog after this node has replayed the log from 0.
    assert!(shard.head().fits(LogIndex(0)));
    assert!(!shard.head().fits(LogIndex(2)));
    assert!(
        shard.tail_above(&tenant, LogIndex(2)).is_err(),
        "a tail never has a gap"
    );
    assert!(fill(&shard, &log, 2));
    let tail = shard.tail_above(&tenant, LogIndex(2)).unwrap();
    let spans: usize = tail.chunks.iter().map(|chunk| chunk.extent().rows).sum();
    assert_eq!(spans, 2);
    assert!(shard.head().fits(LogIndex(2)));
}

#[test]
fn a_late_flush_that_covers_the_whole_tail_loses_no_later_entry() {
    let fixture = Fixture::new();
    let shard = &fixture.shard;
    shard.follow();
    let log = log();
    apply(shard, &log, 0);
    assert!(fill(shard, &log, 0));
    // The former leader's block (0, 4] enters the catalog, and the local flusher learns of it while entry 5 is applied.
    assert!(!shard.head().fits(LogIndex(4)), "the chunk is open and may grow");
    shard.covered_to(LogIndex(4));
    let more = append_command(&TenantId::single(), &[span(9, 0, 0, 0, 0)]);
    shard.apply(LogIndex(5), &more, None).unwrap();
    // A cut now would duplicate the spans of that block.
    assert!(matches!(shard.build_cut().unwrap(), CutOutcome::Nothing));
    let whole = [log, vec![more]].concat();
    assert!(fill(shard, &whole, 4));
    assert_eq!(shard.head().spans(), 1);
    let CutOutcome::Built(block) = shard.build_cut().unwrap() else {
        panic!("there is a live span")
    };
    assert_eq!((block.range().from, block.range().to), (LogIndex(4), LogIndex(5)));
}

#[test]
fn entries_after_a_seal_are_rejected_and_blocks_end_at_it() {
    let fixture = Fixture::new();
    let shard = &fixture.shard;
    let log = log();
    apply(shard, &log[..2], 0);
    let seal = ShardCommand::Seal { epoch: 7 }.encode();
    shard.apply(LogIndex(3), &seal, None).unwrap();
    let late = shard.apply(LogIndex(4), &log[3], None).unwrap();
    assert!(late.is_sealed && late.stored == 0, "{late:?}");
    // A second seal changes nothing.
    shard.apply(LogIndex(5), &seal, None).unwrap();
    assert_eq!((shard.sealed(), shard.head().spans()), (Some(LogIndex(3)), 4));
    let CutOutcome::Built(block) = shard.build_cut().unwrap() else {
        panic!("there are live spans")
    };
    assert_eq!((block.range().from, block.range().to), (LogIndex(0), LogIndex(3)));

    // The seal still holds after it was purged from the log.
    let flushed = ShardCommand::Flushed { to: LogIndex(3) }.encode();
    shard.apply(LogIndex(6), &flushed, None).unwrap();
    let (at, state) = shard.snapshot();
    let other = Fixture::new().shard;
    other.install(at, state).unwrap();
    assert_eq!(other.sealed(), Some(LogIndex(3)));
    assert!(other.apply(LogIndex(7), &log[3], None).unwrap().is_sealed);
}

#[tokio::test]
async fn the_end_of_a_sealed_log_is_covered_although_it_holds_no_spans() {
    let mut fixture = Fixture::new();
    fixture.send(&[span(1, 0, 0, 0, 0)]);
    fixture.flush().await;
    let seal = ShardCommand::Seal { epoch: 7 }.encode();
    fixture.shard.apply(LogIndex(2), &seal, None).unwrap();
    fixture.flush().await;
    fixture.flusher.cover_remainder(LogIndex(2)).await.unwrap();
    let covered = fixture
        .catalog
        .edit(|catalog| catalog.view().watermark(crate::fixture::group()));
    assert_eq!(covered, Some(LogIndex(2)));
    assert_eq!(fixture.trace(1).await.len(), 1);
}

/// The leader can change during a flush, which takes seconds. The spans are then neither in this head nor in a block.
#[tokio::test]
async fn a_deposed_leader_does_not_advance_the_watermark() {
    let mut fixture = Fixture::new();
    fixture.send(&[span(1, 0, 0, 0, 0)]);
    let seal = ShardCommand::Seal { epoch: 7 }.encode();
    fixture.shard.apply(LogIndex(2), &seal, None).unwrap();
    fixture.shard.follow();
    fixture.flusher.cover_remainder(LogIndex(2)).await.unwrap();
    let covered = fixture
        .catalog
        .edit(|catalog| catalog.view().watermark(crate::fixture::group()));
    assert_eq!(covered, Some(LogIndex(0)));
}

#[test]
fn an_empty_log_makes_a_shard_live_at_once() {
    let shard = Fixture::new().shard;
    shard.follow();
    let read = |_, _| -> shard::Result<_> { unreachable!("there is nothing to read") };
    assert!(shard.fill(LogIndex(0), read, || true).unwrap());
}
