//! Tests which chunks are scanned concurrently.

use std::sync::{Arc, Condvar};
use std::time::Duration;

use query::budget::{Budget, Limits};
use query::source::TimeRange;
use search::caches::Caches;
use search::context::QueryContext;
use search::execute::scan::scan;
use search::fair_scheduler::FairScheduler;
use search::snapshot::Snapshot;

use crate::store_fixture::{Fixture, SECOND, START, Span, tenant};

/// A barrier for scanning threads.
#[derive(Default)]
struct Barrier {
    arrived: std::sync::Mutex<usize>,
    on_arrival: Condvar,
}

impl Barrier {
    /// Whether `wanted` threads arrived within half a minute.
    fn wait_for(&self, wanted: usize) -> bool {
        let mut arrived = self.arrived.lock().unwrap();
        *arrived += 1;
        self.on_arrival.notify_all();
        let waited = self
            .on_arrival
            .wait_timeout_while(arrived, Duration::from_secs(30), |arrived| *arrived < wanted);
        !waited.unwrap().1.timed_out()
    }
}

#[tokio::test]
async fn one_block_is_scanned_by_one_thread_per_cpu_slot() {
    let fixture = Fixture::new();
    // A row group has 65,536 rows.
    let spans: Vec<Span> = (0..=u8::MAX)
        .flat_map(|trace| (0..320).map(move |n: u64| (trace, n as u8, START + n * SECOND)))
        .collect();
    let (owner, at_once) = (tenant("calm"), 2);
    let blocks = fixture.flush(&[(&owner, &spans)]).await;
    let snapshot = Arc::new(Snapshot::take(&*fixture.catalog, &[], &owner).await.unwrap());
    let context = QueryContext {
        view: None,
        blocks: Arc::clone(&fixture.blocks),
        caches: Caches::with_pools_of(64 << 20),
        scheduler: FairScheduler::new(at_once, fixture.clock.clone()),
        threads: 2 * at_once,
        budget: Budget::new(Limits::default()),
        scanners: None,
        cpu_account: None,
    };
    let window = TimeRange {
        start_unix_nanos: 0,
        end_unix_nanos: u64::MAX,
    };
    let barrier = Barrier::default();
    let answer = scan(
        &snapshot,
        window,
        &context,
        None,
        move |_, all_arrived: &mut Vec<bool>, _| {
            all_arrived.push(barrier.wait_for(at_once));
            Ok(())
        },
    );
    let answer = answer.await.unwrap();
    assert_eq!((blocks.len(), answer.stats.jobs), (1, 2));
    assert_eq!(answer.parts.concat(), [true, true]);
}
