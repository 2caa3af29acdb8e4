//! Tests that span metrics count each span that a node proposed exactly once, across cuts and
//! changes of leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::Bytes;
use model::{LogIndex, ManualClock, TenantId};
use shard::live::head::HeadChunk;
use shard::live::shard_state::{CutOutcome, Shard, ShardOptions};
use shard::live::span_counter::{RowsToCount, SpanCounter};

use crate::fixture::{NOW, append_command, group, ids, span};

#[derive(Debug, Default)]
struct TestCounter {
    spans: AtomicU32,
    is_off: AtomicBool,
}

impl SpanCounter for TestCounter {
    fn is_on(&self, _: &TenantId) -> bool {
        !self.is_off.load(Ordering::Relaxed)
    }

    fn count(&self, _: &TenantId, chunk: &HeadChunk, uncounted: &[RowsToCount]) {
        for RowsToCount { rows, .. } in uncounted {
            assert!(rows.end as usize <= chunk.table().len());
            self.spans.fetch_add(rows.end - rows.start, Ordering::Relaxed);
        }
    }

    fn on_leadership_lost(&self) {}
}

/// A follower shard, its span counter, and the folder of its blocks.
fn counted() -> (Shard, Arc<TestCounter>, tempfile::TempDir) {
    let (counter, dir) = (Arc::<TestCounter>::default(), tempfile::tempdir().unwrap());
    let options = ShardOptions {
        spool_dir: dir.path().to_owned(),
        rules: counts::TenantRules::default(),
        live_bytes_max: usize::MAX,
        clock: Arc::new(ManualClock::at(NOW)),
        new_block_id: ids(),
        wait_for_disk: Arc::new(|| panic!("unexpected wait for disk space")),
    };
    let shard = Shard::following(group(), options).counted_by(Arc::clone(&counter) as _);
    (shard, counter, dir)
}

/// Entry `n` has `n` spans.
fn entry(n: u8) -> Bytes {
    let spans: Vec<_> = (0..n).map(|id| span(n, id, 0, 0, n)).collect();
    append_command(&TenantId::single(), &spans)
}

fn fill(shard: &Shard, entries: &[u8], watermark: u64) {
    let read = |after: LogIndex, upto: LogIndex| {
        let entries = (1..).zip(entries).map(|(index, n)| (LogIndex(index), entry(*n)));
        let between = entries.filter(|(index, _)| after < *index && *index <= upto);
        Ok::<_, shard::Error>((between.collect(), upto))
    };
    assert!(shard.fill(LogIndex(watermark), read, || true).unwrap());
}

#[test]
fn only_locally_proposed_spans_are_counted_and_only_once() {
    let (shard, counter, _dir) = counted();
    let count = || counter.spans.load(Ordering::Relaxed);
    let own = |index: u64, n: u8| shard.apply_own(LogIndex(index), &entry(n), None).unwrap();
    shard.apply(LogIndex(1), &entry(1), None).unwrap();
    // The node is elected, but has not yet replayed its log tail.
    own(2, 2);
    assert_eq!(count(), 2);
    fill(&shard, &[1, 2], 0);
    shard.count_spans();
    assert_eq!((shard.head().spans(), count()), (3, 2));

    own(3, 3);
    own(4, 3);
    assert_eq!(count(), 2, "rows are not counted until count_spans is called");
    shard.count_spans();
    shard.count_spans();
    assert_eq!(count(), 5, "entry 4 repeats entry 3");

    own(5, 5);
    assert!(matches!(shard.build_cut().unwrap(), CutOutcome::Built(_)));
    assert_eq!(count(), 10, "spans are counted before they leave memory");

    own(6, 6);
    shard.on_leadership_lost();
    assert_eq!(count(), 16);
    // Entry 7 was proposed while this node led, and committed by the next leader.
    own(7, 7);
    shard.apply(LogIndex(8), &entry(8), None).unwrap();
    assert_eq!(count(), 23);
    fill(&shard, &[1, 2, 3, 3, 5, 6, 7, 8], 0);
    shard.count_spans();
    assert_eq!((shard.head().spans(), count()), (32, 23));
}

#[test]
fn spans_received_while_counting_is_off_stay_uncounted() {
    let (shard, counter, _dir) = counted();
    fill(&shard, &[], 0);
    counter.is_off.store(true, Ordering::Relaxed);
    shard.apply_own(LogIndex(1), &entry(1), None).unwrap();
    counter.is_off.store(false, Ordering::Relaxed);
    shard.apply_own(LogIndex(2), &entry(2), None).unwrap();
    shard.count_spans();
    assert_eq!(counter.spans.load(Ordering::Relaxed), 2);
}
