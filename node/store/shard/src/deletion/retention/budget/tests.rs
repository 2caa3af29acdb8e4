//! Tests of size budgets: against a naive model, over days of steady traffic, and with each safeguard.

use std::collections::BTreeSet;

use proptest::prelude::*;
use settings::{ByteSize, LimitsPatch, Period};

use super::*;
use crate::fixture::{DAY, Fixture, HOUR, SECOND, START};
use crate::usage::tests::add_block;

const MINUTE: u64 = 60 * SECOND;
const TENANTS: [&str; 3] = ["a", "b", "c"];

fn limits(text: &str) -> LimitSettings {
    settings::parse(&format!("limits: {text}")).unwrap().limits
}

fn stored_bytes(fixture: &Fixture) -> u64 {
    Inventory::new(&fixture.view()).live_bytes
}

/// The task of a leader with the default wait before a mass deletion.
fn task(fixture: &Fixture) -> Retention {
    let mut retention = fixture.retention();
    retention.settings.large_drop_wait = Period::hours(24);
    retention
}

/// Two days of tenant `a`, a block of 100 bytes for each hour.
async fn two_days() -> Fixture {
    let fixture = Fixture::new();
    for hour in 0..48 {
        add_block(&fixture, "a", (0, START - hour * HOUR - MINUTE), 100).await;
    }
    fixture
}

#[derive(Debug, Clone, Copy)]
struct Modelled {
    id: BlockId,
    tenant: usize,
    minutes_old: u64,
    bytes: u64,
}

/// Drops the oldest of `blocks` that `is_counted`, one at a time, and returns them.
fn naive_budget(blocks: &mut Vec<Modelled>, is_counted: impl Fn(&Modelled) -> bool, max: Option<u64>) -> Vec<BlockId> {
    let mut dropped = Vec::new();
    loop {
        let counted = || blocks.iter().filter(|block| is_counted(block));
        let all: u64 = counted().map(|block| block.bytes).sum();
        let last_hour: u64 = counted()
            .filter(|block| block.minutes_old <= 60)
            .map(|block| block.bytes)
            .sum();
        if max.is_none_or(|max| all <= max || last_hour > max) {
            return dropped;
        }
        let oldest = counted().min_by_key(|block| (std::cmp::Reverse(block.minutes_old), block.id));
        let oldest = oldest.unwrap().id;
        dropped.push(oldest);
        blocks.retain(|block| block.id != oldest);
    }
}

proptest! {
    #[test]
    fn budgets_drop_the_blocks_that_a_naive_model_drops(
        blocks in prop::collection::vec((0..3usize, (0..20u64).prop_map(|n| n * 20), 1..100u64), 0..40),
        own in prop::array::uniform3((prop::option::of(1..600u64), 2..9u64)),
        of_cluster in prop::option::of(1..1_500u64),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let (fixture, mut model) = (Fixture::new(), Vec::new());
            for (tenant, minutes_old, bytes) in blocks {
                let id = add_block(&fixture, TENANTS[tenant], (0, START - minutes_old * MINUTE), bytes).await;
                model.push(Modelled { id, tenant, minutes_old, bytes });
            }
            let mut expected: BTreeSet<BlockId> = model.iter().map(|block| block.id).collect();
            let mut limits = LimitSettings { retention_bytes_max: of_cluster.map(ByteSize), ..LimitSettings::default() };
            let mut dropped = Vec::new();
            for (tenant, (max, hours)) in own.into_iter().enumerate() {
                let patch = LimitsPatch {
                    retention: Some(Period::hours(hours)),
                    retention_bytes_max: Some(max.map(ByteSize)),
                    ..LimitsPatch::default()
                };
                limits.tenants.insert(TENANTS[tenant].to_owned(), patch);
                // Expired blocks are left to retention by age.
                model.retain(|block| block.tenant != tenant || block.minutes_old <= hours * 60);
                dropped.extend(naive_budget(&mut model, |block| block.tenant == tenant, max));
            }
            dropped.extend(naive_budget(&mut model, |_| true, of_cluster));
            expected.retain(|id| !dropped.contains(id));
            let retention = fixture.retention();
            assert_eq!(enforce(&retention, &limits).await.unwrap(), dropped.len());
            assert_eq!(fixture.view().blocks().map(|record| record.id).collect::<BTreeSet<_>>(), expected);
            assert_eq!(enforce(&retention, &limits).await.unwrap(), 0);
        });
    }
}

/// Each block is a third of the budget, so a rule that counted all dropped blocks would wait a day for each.
#[tokio::test]
async fn steady_traffic_and_a_burst_never_wait() {
    let (fixture, limits) = (Fixture::new(), limits("{retention_bytes_max: 350B}"));
    let retention = task(&fixture);
    for step in 0..6 * 72 {
        if step % 7 == 0 {
            add_block(&fixture, "a", (0, fixture.now()), if step == 210 { 300 } else { 100 }).await;
        }
        enforce(&retention, &limits).await.unwrap();
        assert!((100..=350).contains(&stored_bytes(&fixture)), "step {step}");
        fixture.advance(10 * MINUTE);
    }
}

#[tokio::test]
async fn a_lowered_budget_waits_a_day_and_again_when_it_changes() {
    for text in ["{retention_bytes_max: SIZE}", "{defaults: {retention_bytes_max: SIZE}}"] {
        let fixture = two_days().await;
        let retention = task(&fixture);
        let run = async |size: &str| enforce(&retention, &limits(&text.replace("SIZE", size))).await.unwrap();
        assert_eq!(run("4400B").await, 4);
        assert_eq!(run("2000B").await, 0);
        fixture.advance(DAY - HOUR);
        assert_eq!(run("1000B").await, 0);
        fixture.advance(2 * HOUR);
        assert_eq!(run("1000B").await, 0);
        let log = retention.safeguards.waits.log();
        retention.safeguards.waits.load(None);
        fixture.advance(DAY);
        retention.safeguards.waits.load(log);
        assert_eq!(run("1000B").await, 0, "the time of a stop does not count");
        fixture.advance(DAY - 2 * HOUR);
        assert_eq!((run("1000B").await, stored_bytes(&fixture)), (34, 1_000));
    }
}

#[tokio::test]
async fn a_small_cut_of_the_cluster_waits_if_it_takes_most_of_one_tenant() {
    let fixture = two_days().await;
    add_block(&fixture, "archive", (0, START - 9 * DAY), 10).await;
    let retention = task(&fixture);
    assert_eq!(
        enforce(&retention, &limits("{retention_bytes_max: 4500B}"))
            .await
            .unwrap(),
        0
    );
}

#[tokio::test]
async fn a_wrong_clock_drops_nothing_and_a_run_at_most_a_fifth() {
    let (fixture, limits) = (two_days().await, limits("{retention_bytes_max: 500B}"));
    let mut retention = fixture.retention();
    retention.settings.drops_per_run_max = 1;
    assert_eq!(enforce(&retention, &limits).await.unwrap(), 9);
    let oldest = fixture.view().blocks().map(|record| record.max_unix_nanos).min();
    assert_eq!(oldest, Some(START - 38 * HOUR - MINUTE));
    fixture.clock.jump_to(START + DAY);
    assert_eq!(enforce(&retention, &limits).await.unwrap(), 0);
}
