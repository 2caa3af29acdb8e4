//! Tests of wall clocks that are wrong by a year: nothing is deleted, and flushes continue.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use commands::admin::Action;
use model::Clock;
use process::clock::SystemClock;

use crate::cluster::{LIVE, Member, Shape, start_with_clock, until};
use crate::damaged_log::send_one;
use crate::strict;

const HOUR: i64 = 3_600 * 1_000_000_000;
pub(crate) const YEAR: i64 = 365 * 24 * HOUR;

/// This machine's clock with an offset in nanoseconds.
#[derive(Default)]
pub(crate) struct WrongClock {
    system: SystemClock,
    pub(crate) ahead_nanos: AtomicI64,
}

impl Clock for WrongClock {
    fn unix_nanos(&self) -> u64 {
        let ahead = self.ahead_nanos.load(Ordering::SeqCst);
        self.system.unix_nanos().checked_add_signed(ahead).unwrap()
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic()
    }
}

/// How far the ring's time is ahead of the true time, in nanoseconds.
pub(crate) fn ring_offset_nanos(member: &Member) -> i64 {
    let ring = member.observer.ring().state.clock.unix_nanos;
    ring.checked_signed_diff(SystemClock::new().unix_nanos()).unwrap()
}

fn spans_in_blocks(member: &Member) -> u64 {
    let ring = member.observer.ring();
    let tenants = ring.state.catalog.view().tenants();
    tenants
        .flat_map(|(_, blocks)| blocks.iter())
        .map(|block| block.spans)
        .sum()
}

/// Traces of one span each, enough for every shard to have some.
const TRACES: u64 = 24;

/// Sends the traces of batch `number` to a member, retrying until each is accepted.
async fn send(to: &Member, number: usize) {
    let first = u128::from(number as u64 * TRACES) + 1;
    for trace in first..first + u128::from(TRACES) {
        until("a span is accepted", async || {
            send_one(to.otlp_http, trace).await == "{}"
        })
        .await;
    }
}

const SHAPE: Shape = Shape {
    tail_age: "1s",
    shards: 4,
    retention_interval: "1s",
    ..LIVE
};

/// The ring's leader is a year ahead, and another node is a year behind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_clocks_stop_no_flush_and_delete_nothing() {
    let bucket = tempfile::tempdir().unwrap();
    let clocks: [Arc<WrongClock>; 3] = Default::default();
    let mut members: Vec<Member> = Vec::new();
    for clock in &clocks {
        let seeds: Vec<_> = members.iter().map(|member| Arc::clone(&member.peer)).collect();
        let folder = tempfile::tempdir().unwrap();
        members.push(start_with_clock(clock.clone(), folder, bucket.path(), &seeds, "127.0.0.1:0", SHAPE).await);
    }
    let leads = |member: &Member| {
        member
            .observer
            .replicas()
            .iter()
            .any(|replica| replica.group.leadership.is_leader)
    };
    until("three voters, and something to flush for each", async || {
        members.iter().all(|member| {
            let observer = &member.observer;
            observer.is_settled(3) && observer.ring_group().voters.len() == 3 && leads(member)
        })
    })
    .await;

    let ahead = members
        .iter()
        .position(|member| member.observer.ring_group().leadership.is_leader);
    let ahead = ahead.unwrap();
    clocks[ahead].ahead_nanos.store(YEAR, Ordering::SeqCst);
    clocks[(ahead + 1) % 3].ahead_nanos.store(-YEAR, Ordering::SeqCst);
    for (number, member) in members.iter().enumerate() {
        send(member, number).await;
    }
    let written = members.len() as u64 * TRACES;
    until("everything is in blocks", async || {
        assert!(ring_offset_nanos(&members[0]) < HOUR, "the ring adopted the wrong time");
        spans_in_blocks(&members[0]) >= written
    })
    .await;
    for wrong in [ahead, (ahead + 1) % 3] {
        until("each node with a wrong clock reports it", async || {
            members[wrong].status().await.contains("clock: ")
        })
        .await;
        until(
            "each node with a wrong clock answers by the cluster's time",
            async || {
                let page = strict::get(format!("http://{}/api/status/ingest", members[wrong].http));
                let page: serde_json::Value = page.await.unwrap().json().await.unwrap();
                let now_nanos = page["now_unix_ms"].as_u64().unwrap() * 1_000_000;
                now_nanos.abs_diff(SystemClock::new().unix_nanos()) < HOUR.unsigned_abs()
            },
        )
        .await;
    }
    assert!(spans_in_blocks(&members[0]) >= written, "nothing was deleted");
    assert!(members[0].observer.ring().state.clock.is_trusted());
    for member in members {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reset_clock_corrects_the_clusters_time() {
    let bucket = tempfile::tempdir().unwrap();
    // The clock check must run even with a long retention interval.
    let shape = Shape {
        retention_interval: LIVE.retention_interval,
        ..SHAPE
    };
    let wrong = Arc::new(WrongClock::default());
    wrong.ahead_nanos.store(YEAR, Ordering::SeqCst);
    let folder = tempfile::tempdir().unwrap();
    let founder = start_with_clock(wrong, folder, bucket.path(), &[], "127.0.0.1:0", shape).await;
    let (folder, peer) = founder.stop().await;
    let system = Arc::new(SystemClock::new());
    let member = start_with_clock(system, folder, bucket.path(), &[], &peer, shape).await;
    assert!(ring_offset_nanos(&member) > YEAR - HOUR);

    let flush = async |number: usize| {
        send(&member, number).await;
        let written = (number as u64 + 1) * TRACES;
        until("everything is in blocks", async || spans_in_blocks(&member) >= written).await;
    };
    flush(0).await;
    until("the status advises reset-clock", async || {
        member.status().await.contains("vivace admin reset-clock")
    })
    .await;
    assert_eq!(member.admin(Action::ResetClock).await.unwrap(), "done\n");
    assert!(ring_offset_nanos(&member).abs() < HOUR);
    flush(1).await;
    until("the clock notice is cleared", async || {
        !member.status().await.contains("clock: ")
    })
    .await;
    member.stop().await;
}
