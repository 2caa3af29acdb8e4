//! Tests of the compaction policy in isolation, with synthetic records and merges that only add up sizes.

use std::collections::{BTreeMap, BTreeSet};

use catalog::{BlockExtent, ByteRange, ObjectId, SplitTraces};
use model::TraceId;
use proptest::prelude::*;

use super::*;
use crate::fixture::{DAY, HOUR, SECOND, START, tenant};

fn rules() -> Rules {
    Rules::new(&CompactionSettings::default())
}

/// A block of `spans` spans that ends `at` after the start and was flushed a minute later.
fn record(id: u128, spans: u64, at: u64) -> Arc<BlockRecord> {
    Arc::new(BlockRecord {
        id: BlockId(id),
        tenant: tenant("a"),
        object: ObjectId(BlockId(id)),
        row_groups: 0..u32::try_from(spans.div_ceil(65_536)).unwrap(),
        bloom: ByteRange::default(),
        index: ByteRange::default(),
        bytes: spans * 55,
        spans,
        traces: 1,
        min_unix_nanos: START,
        max_unix_nanos: START + at,
        min_trace: TraceId([0; 16]),
        max_trace: TraceId([255; 16]),
        level: 0,
        split_traces: SplitTraces::default(),
        extent: BlockExtent::default(),
        source: None,
        created_unix_nanos: START + at + 60 * SECOND,
    })
}

/// The record that this merge would produce.
fn merged(id: u128, job: &Job, now: u64) -> Arc<BlockRecord> {
    let sum = |of: fn(&BlockRecord) -> u64| job.inputs.iter().map(|input| of(input)).sum::<u64>();
    let spans = sum(|input| input.spans);
    Arc::new(BlockRecord {
        id: BlockId(id),
        bytes: sum(|input| input.bytes),
        spans,
        row_groups: 0..u32::try_from(spans.div_ceil(65_536)).unwrap(),
        max_unix_nanos: job.inputs.iter().map(|input| input.max_unix_nanos).max().unwrap(),
        level: job.inputs.iter().map(|input| input.level).max().unwrap() + 1,
        created_unix_nanos: now,
        ..(*job.inputs[0]).clone()
    })
}

fn choose(blocks: &[Arc<BlockRecord>], rules: &Rules, now: u64) -> Option<Job> {
    due(blocks, rules, now).into_iter().next()
}

fn outstanding(blocks: &[Arc<BlockRecord>], rules: &Rules, now: u64) -> u64 {
    due(blocks, rules, now).iter().map(|job| job.inputs.len() as u64).sum()
}

fn ids(job: Option<Job>) -> Vec<u128> {
    job.map(|job| job.inputs.iter().map(|input| input.id.0).collect())
        .unwrap_or_default()
}

const OPEN: u64 = START + HOUR / 2;
const CLOSED: u64 = START + HOUR + CLOSING_NANOS;

#[test]
fn flushes_with_split_traces_wait_for_their_late_spans() {
    let flushes = |count: u64, seconds: u64| {
        let listing = |n: u64| BlockRecord {
            split_traces: SplitTraces::Listed([TraceId([1; 16])].into()),
            ..(*record(n.into(), 40_000, n * seconds * SECOND)).clone()
        };
        let blocks: Vec<_> = (0..count).map(listing).map(Arc::new).collect();
        let job = choose(&blocks, &rules(), blocks.last().unwrap().created_unix_nanos);
        assert!(job.as_ref().is_none_or(|job| job.settles));
        ids(job).len()
    };
    assert_eq!([flushes(17, 30), flushes(18, 30)], [0, 8], "those of five minutes wait");
    assert_eq!([flushes(31, 1), flushes(32, 1)], [0, 8], "at most 24 wait");
    assert_eq!(
        [flushes(5, 120), flushes(6, 120)],
        [0, 3],
        "rare ones do not wait for eight"
    );
}

#[test]
fn an_open_window_merges_once_a_size_class_has_eight_blocks() {
    let mut blocks: Vec<_> = (0..7).map(|n| record(n, 100_000, SECOND)).collect();
    blocks.push(record(7, 5_000, SECOND));
    assert_eq!(ids(choose(&blocks, &rules(), OPEN)), []);
    assert_eq!(outstanding(&blocks, &rules(), OPEN), 0);
    blocks.push(record(8, 90_000, SECOND));
    assert_eq!(ids(choose(&blocks, &rules(), OPEN)), [0, 1, 2, 3, 4, 5, 6, 8]);
    assert_eq!(outstanding(&blocks, &rules(), OPEN), 8);
}

#[test]
fn a_window_is_closed_some_time_after_its_end_and_then_merged_fully() {
    let blocks: Vec<_> = (0..3)
        .map(|n| record(n, 100_000, HOUR - 1 - u64::try_from(n).unwrap()))
        .collect();
    assert_eq!(ids(choose(&blocks, &rules(), CLOSED - 1)), []);
    assert_eq!(ids(choose(&blocks, &rules(), CLOSED)), [0, 1, 2]);
    let next = [record(0, 100_000, HOUR - 1), record(1, 100_000, HOUR)];
    assert_eq!(
        ids(choose(&next, &rules(), CLOSED + HOUR)),
        [],
        "blocks of different windows are not merged"
    );
}

#[test]
fn the_inputs_of_a_merge_are_bounded() {
    assert_eq!(CompactionSettings::default().input_blocks_max, 100);
    for (blocks, taken) in [(99, 99), (100, 100), (101, 100)] {
        let blocks: Vec<_> = (0..blocks).map(|n| record(n, 10, 0)).collect();
        assert_eq!(ids(choose(&blocks, &rules(), CLOSED)).len(), taken);
    }
}

#[test]
fn the_memory_of_a_merge_is_bounded() {
    let blocks: Vec<_> = (0..10).map(|n| record(n, 1_000, 0)).collect();
    let five = 5 * input_memory(&blocks[0]);
    for (inputs, taken) in [(five - 1, 4), (five, 5), (five + 1, 5)] {
        // Half of a job's memory is for its inputs.
        let rules = Rules::new(&CompactionSettings {
            job_memory: Some(settings::ByteSize(2 * inputs)),
            ..CompactionSettings::default()
        });
        assert_eq!(ids(choose(&blocks, &rules, CLOSED)).len(), taken, "{inputs}");
    }
}

#[test]
fn full_blocks_are_not_merged() {
    let half = BLOCK_SPANS_MAX / 2;
    let spans = [record(0, half, 0), record(1, half, 0), record(2, half - 1, 0)];
    assert_eq!(ids(choose(&spans, &rules(), CLOSED)), []);
    let by_bytes = |id, bytes| {
        Arc::new(BlockRecord {
            bytes,
            ..(*record(id, 10, 0)).clone()
        })
    };
    let half = rules().block_bytes_max / 2;
    assert_eq!(
        ids(choose(&[by_bytes(0, half), by_bytes(1, half)], &rules(), CLOSED)),
        []
    );
    let smaller = [by_bytes(0, half - 200), by_bytes(1, half - 200)];
    assert_eq!(ids(choose(&smaller, &rules(), CLOSED)), [0, 1]);
}

#[test]
fn a_few_stragglers_do_not_rewrite_a_large_block() {
    let mut blocks = vec![record(0, 4_000_000, 0), record(1, 100_000, 0), record(2, 100_000, 0)];
    assert_eq!(ids(choose(&blocks, &rules(), CLOSED)), [1, 2]);
    blocks.push(record(3, 900_000, 0));
    assert_eq!(
        ids(choose(&blocks, &rules(), CLOSED)),
        [1, 2],
        "900,000 is more than four times 200,000"
    );
    blocks.push(record(4, 700_000, 0));
    assert_eq!(ids(choose(&blocks, &rules(), CLOSED)), [0, 1, 2, 3, 4]);
}

#[test]
fn eight_similar_blocks_are_merged_whatever_their_size() {
    for spans in (10..=20).map(|power| 1_u64 << power) {
        let blocks = Vec::from_iter((0..8_u64).map(|id| record(id.into(), spans - 4 + id, id * SECOND)));
        assert_eq!(ids(choose(&blocks, &rules(), OPEN)).len(), 8, "{spans}");
    }
}

#[test]
fn a_closed_window_merges_neighbours_in_time() {
    let flush = |id: u64| record(id.into(), 200_000 + id * 7 % 24 * 10_000, id * 30 * SECOND);
    let rules = Rules {
        inputs_max: 8,
        ..rules()
    };
    let jobs = due(&Vec::from_iter((0..24).map(flush)), &rules, CLOSED);
    assert_eq!(
        Vec::from_iter(jobs.into_iter().map(|job| ids(Some(job)))),
        [0..8, 8..16, 16..24].map(Vec::from_iter)
    );
}

#[test]
fn merge_limits_hold_at_their_boundaries() {
    let blocks: Vec<_> = (0..101).map(|n| record(n, 1_000, 0)).collect();
    for (inputs_max, expected) in [(2, 2), (99, 99), (100, 100)] {
        let rules = Rules { inputs_max, ..rules() };
        assert_eq!(ids(choose(&blocks, &rules, CLOSED)).len(), expected);
        assert_eq!(
            ids(choose(&blocks, &rules, OPEN)).len(),
            expected,
            "waiting would not help"
        );
    }
    let four: Vec<_> = (0..4).map(|n| record(n, 2_500_000, 0)).collect();
    for (spans, expected) in [(9_999_999, 3), (10_000_000, 4), (10_000_001, 4)] {
        let rules = Rules {
            block_spans_max: spans,
            block_bytes_max: u64::MAX,
            ..rules()
        };
        assert_eq!(ids(choose(&four, &rules, CLOSED)).len(), expected, "{spans}");
    }
    let each = input_memory(&four[0]);
    for (input_memory, expected) in [(0, 2), (3 * each - 1, 2), (3 * each, 3), (4 * each, 4)] {
        let rules = Rules {
            input_memory,
            ..rules()
        };
        assert_eq!(ids(choose(&four, &rules, CLOSED)).len(), expected);
    }
}

#[test]
fn a_wrong_clock_merges_no_blocks_of_different_times_and_a_merge_does_not_renew_their_age() {
    let with_wrong_span = |id, at| {
        let mut record = (*record(id, 1_000, at)).clone();
        record.max_unix_nanos = START + 8_760 * HOUR;
        record.extent.times = [START + at, record.max_unix_nanos]
            .map(|time| (time, time))
            .into_iter()
            .collect();
        Arc::new(record)
    };
    let blocks = [
        with_wrong_span(0, 0),
        with_wrong_span(1, 5 * HOUR),
        record(2, 1_000, SECOND),
    ];
    assert_eq!(ids(choose(&blocks, &rules(), CLOSED)), [0, 2]);
    let merged = BlockRecord {
        extent: BlockExtent::merged([&*blocks[0], &*blocks[2]]),
        created_unix_nanos: START + 9_000 * HOUR,
        ..(*blocks[0]).clone()
    };
    assert_eq!(merged.ages_from_unix_nanos(), START + SECOND);
}

#[test]
fn the_oldest_closed_window_comes_first() {
    let blocks = [
        record(0, 10, 2 * HOUR),
        record(1, 10, 2 * HOUR),
        record(2, 10, HOUR),
        record(3, 10, HOUR),
    ];
    assert_eq!(ids(choose(&blocks, &rules(), CLOSED + 2 * HOUR)), [2, 3]);
    assert_eq!(outstanding(&blocks, &rules(), CLOSED + 2 * HOUR), 4);
}

/// Merges until no job is due. Returns the remaining blocks and the number of spans written.
fn merge_until_stable(mut blocks: Vec<Arc<BlockRecord>>, rules: &Rules, now: u64) -> (Vec<Arc<BlockRecord>>, u64) {
    let mut written = 0;
    let mut id = (1 << 64) + u128::from(now);
    while let Some(job) = choose(&blocks, rules, now) {
        assert!(outstanding(&blocks, rules, now) >= job.inputs.len() as u64);
        check(&blocks, &job, rules);
        let before = blocks.len();
        id += 1;
        let result = merged(id, &job, now);
        written += result.spans;
        blocks.retain(|block| !job.inputs.contains(block));
        blocks.push(result);
        assert!(blocks.len() < before, "every merge leaves fewer blocks");
    }
    assert_eq!(outstanding(&blocks, rules, now), 0);
    (blocks, written)
}

fn check(blocks: &[Arc<BlockRecord>], job: &Job, rules: &Rules) {
    assert!((2..=rules.inputs_max).contains(&job.inputs.len()));
    let windows: BTreeSet<_> = job.inputs.iter().map(|input| rules.window_of(input)).collect();
    assert_eq!(windows.len(), 1, "windows are not mixed");
    let distinct: BTreeSet<_> = job.inputs.iter().map(|input| input.id).collect();
    assert_eq!(distinct.len(), job.inputs.len());
    let sum = |of: fn(&BlockRecord) -> u64| job.inputs.iter().map(|input| of(input)).sum::<u64>();
    assert!(sum(|input| input.spans) <= rules.block_spans_max);
    assert!(sum(|input| input.bytes) <= rules.block_bytes_max + 2 * job.inputs.len() as u64 * 110);
    let is_large = |input: &BlockRecord| 2 * input.spans >= rules.block_spans_max;
    assert!(
        !job.inputs.iter().any(|input| is_large(input)),
        "full blocks are not merged"
    );
    let backwards: Vec<_> = blocks.iter().rev().cloned().collect();
    assert_eq!(
        choose(&backwards, rules, CLOSED + DAY),
        choose(blocks, rules, CLOSED + DAY)
    );
}

prop_compose! {
    fn some_block()(spans in prop_oneof![1..100u64, 1_000..200_000u64, 1_000_000..9_000_000u64], at in 0..3 * HOUR)
        -> (u64, u64) { (spans, at) }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn merging_ends_with_few_blocks(
        drawn in proptest::collection::vec(some_block(), 0..300),
        inputs_max in prop_oneof![Just(2), Just(3), Just(10), Just(100)],
        memory in prop_oneof![Just(0), Just(64 << 20), Just(256 << 20)],
        all_closed: bool,
    ) {
        let rules = Rules { inputs_max, input_memory: memory, ..rules() };
        let blocks: Vec<_> = drawn.iter().enumerate().map(|(n, (spans, at))| record(n as u128, *spans, *at)).collect();
        let total: u64 = blocks.iter().map(|block| block.spans).sum();
        let now = if all_closed { CLOSED + DAY } else { CLOSED };
        let (left, _) = merge_until_stable(blocks, &rules, now);
        assert_eq!(left.iter().map(|block| block.spans).sum::<u64>(), total);
        let mut windows = BTreeMap::<_, Vec<u64>>::new();
        for block in &left {
            windows.entry(rules.window_of(block)).or_default().push(block.spans);
        }
        for (window, mut sizes) in windows {
            sizes.sort_unstable();
            let small: Vec<_> = sizes.iter().filter(|size| 2 * **size < rules.block_spans_max).collect();
            if rules.is_closed(window, now) {
                for pair in small.windows(2) {
                    assert!(pair[1] / STRAGGLER_DIVISOR > *pair[0], "{sizes:?} could be fewer");
                }
                assert!(small.len() <= 12);
            } else {
                // At most seven blocks in each of eight size classes.
                assert!(small.len() <= 7 * 8, "{sizes:?}");
            }
        }
    }
}

#[test]
fn a_day_of_traffic_is_written_about_twice() {
    let rules = rules();
    let mut blocks = Vec::new();
    let (mut flushed, mut written, mut most) = (0u64, 0u64, 0usize);
    for minute in 0..24 * 60u64 {
        let now = START + minute * 60 * SECOND;
        // Sixteen shards flush every two minutes, 23,000 spans a second together.
        for shard in 0..8u64 {
            let spans = 120_000 + shard * 15_000;
            flushed += spans;
            blocks.push(record(u128::from(minute * 100 + shard), spans, minute * 60 * SECOND));
        }
        // Each minute also adds a straggler block from a random earlier time.
        let late = (minute * 7_919) % (minute + 1);
        blocks.push(record(u128::from(minute * 100 + 99), 50, late * 60 * SECOND));
        let (settled, more) = merge_until_stable(blocks, &rules, now);
        blocks = settled;
        written += more;
        most = most.max(blocks.len());
    }
    let factor = written as f64 / flushed as f64;
    // 23,000 spans a second are 83 million an hour: at best 8 blocks, at worst 17 half full ones and a few small ones.
    assert!(factor < 2.5, "{factor}");
    assert!(most < 24 * 17 + 56, "{most}");
}

#[test]
fn a_low_volume_tenant_has_few_blocks() {
    // Three spans a minute, a flush every two, kept for two weeks; also measures the write amplification.
    let kept = Duration::from_secs(14 * 24 * 3_600);
    let kept_nanos = u64::try_from(kept.as_nanos()).unwrap();
    let mut blocks: Vec<Arc<BlockRecord>> = Vec::new();
    let (mut most, mut written, mut merges) = (0, 0, 0u32);
    for flush in 0..16 * 24 * 30 {
        let at = flush * 120 * SECOND;
        let now = START + at + 60 * SECOND;
        blocks.push(record(u128::from(flush), 6, at));
        blocks.retain(|block| block.ages_from_unix_nanos() + kept_nanos >= now);
        while let Some(job) = choose(&blocks, &rules().for_tenant(&blocks, kept), now) {
            (written, merges) = (
                written + job.inputs.iter().map(|input| input.spans).sum::<u64>(),
                merges + 1,
            );
            let result = merged(job.inputs[0].id.0, &job, now);
            blocks.retain(|block| job.inputs.iter().all(|input| input.id != block.id));
            blocks.push(result);
        }
        most = most.max(blocks.len());
    }
    assert!(most <= 20, "{most} blocks");
    assert!(merges < 16 * 24 * 30 / 6, "{merges} merges");
    assert!(written < 16 * 24 * 30 * 1_000, "{written} spans");
}

#[test]
fn window_length_follows_a_tenants_volume_and_retention() {
    let hours = |spans: u64, kept_days: u64| {
        let blocks: Vec<_> = (0..48)
            .map(|n| record(n, spans, u64::try_from(n).unwrap() * HOUR + 1))
            .collect();
        let kept = Duration::from_secs(kept_days * 24 * 3_600);
        rules().for_tenant(&blocks, kept).window_nanos / HOUR
    };
    assert_eq!(hours(10, 14), 48);
    assert_eq!(hours(10, 7), 24);
    assert_eq!(hours(50_000, 14), 12);
    assert_eq!(hours(5_000_000, 14), 1);
    assert_eq!(hours(10, 0), 1, "never shorter than the configured window");
    assert_eq!(hours(10, 3_650), 7 * 24);
}

#[test]
fn recent_blocks_of_a_busy_cluster_are_merged_within_their_hash_range() {
    let of_shard = |n: u64| {
        let first = (n % 2) << 63;
        let mut record = (*record(u128::from(n), 100_000, SECOND)).clone();
        record.extent.hashes = Some((first + n, first + ((1 << 63) - 99)));
        Arc::new(record)
    };
    let blocks: Vec<_> = (0..6).map(of_shard).collect();
    let jobs = |depth, recent_depth, now| -> Vec<_> {
        let rules = Rules {
            depth,
            recent_depth,
            ..rules()
        };
        due(&blocks, &rules, now).into_iter().map(Some).map(ids).collect()
    };
    let (apart, together) = (vec![vec![0, 2, 4], vec![1, 3, 5]], vec![vec![0, 1, 2, 3, 4, 5]]);
    assert_eq!(jobs(0, 0, CLOSED), together);
    assert_eq!(jobs(0, 1, CLOSED + HOUR - 1), apart);
    assert_eq!(jobs(0, 1, CLOSED + HOUR), together, "no flush is compared with them");
    assert_eq!(jobs(1, 0, CLOSED + DAY), apart, "the tenant sends much");
    assert_eq!(jobs(5, 0, CLOSED), apart, "no partition is narrower than its blocks");
}

/// A flush every 20 seconds, each with split traces.
fn flushes(count: u64, spans: u64) -> Vec<BlockRecord> {
    let flush = |n: u64| BlockRecord {
        split_traces: SplitTraces::All,
        created_unix_nanos: START + n * 20 * SECOND,
        ..(*record(n.into(), spans, n * 20 * SECOND)).clone()
    };
    (1..=count).map(flush).collect()
}

/// The inputs of the merge that is due when the last block arrives.
fn merged_at_once(records: Vec<BlockRecord>) -> Vec<u128> {
    let now = records.last().unwrap().created_unix_nanos;
    ids(choose(
        &Vec::from_iter(records.into_iter().map(Arc::new)),
        &rules(),
        now,
    ))
}

#[test]
fn busy_flushes_wait_only_for_a_successor_in_their_hash_range() {
    let mut records = flushes(9, 200_000);
    assert_eq!(merged_at_once(records.clone()), Vec::from_iter(1..=8));

    records[7].extent.hashes = Some((0, 99));
    records[8].extent.hashes = Some((100, 199));
    assert!(merged_at_once(records).is_empty());
}

#[test]
fn flushes_wait_for_late_spans_unless_a_second_merge_follows_soon() {
    assert!(merged_at_once(flushes(9, 100_000)).is_empty(), "the rate is low");
    assert!(
        merged_at_once(flushes(9, 700_000)).is_empty(),
        "the result would be full"
    );

    let mut backlog = flushes(9, 200_000);
    backlog.iter_mut().for_each(|record| record.created_unix_nanos += DAY);
    assert!(merged_at_once(backlog).is_empty(), "the window is closed");
}

#[test]
fn the_end_of_a_backlog_waits_for_its_last_flush() {
    let rules = rules().with_tail_age(Duration::from_secs(120));
    let sent = START + DAY;
    let backlog = Vec::from_iter(flushes(9, 200_000).into_iter().map(|record| {
        Arc::new(BlockRecord {
            created_unix_nanos: sent,
            ..record
        })
    }));
    let early = due_except(&backlog, &HashSet::new(), &rules, sent + 130 * SECOND);
    assert_eq!((early.jobs.len(), early.postponed), (0, 9));
    assert_eq!(
        ids(choose(&backlog, &rules, sent + 180 * SECOND)),
        Vec::from_iter(1..=9)
    );
}

#[test]
fn recent_flushes_do_not_count_as_postponed() {
    let live = Vec::from_iter(flushes(9, 100_000).into_iter().map(Arc::new));
    let found = due_except(&live, &HashSet::new(), &rules(), live[8].created_unix_nanos);
    assert_eq!((found.jobs.len(), found.postponed), (0, 0));
}
