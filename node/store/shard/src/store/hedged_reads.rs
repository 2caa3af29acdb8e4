//! Hedged reads: a read that takes much longer than recent ones is sent again, and the first response wins.
//!
//! An object store stalls a small share of its requests, and a query waits for hundreds. The delay before a hedge follows the
//! store's recent latency. Credits keep early hedges to a tenth of all reads, so that a store that slows down under load is
//! not sent twice as much; without a credit a hedge waits for [`LATE_DELAY`].
//!
//! Invariant: a read that the store has throttled is not hedged. It is slow because its client backs off, as the store has asked.
//!
//! Out of scope: retries after an error (the store's client), outages ([`crate::store::circuit_breaker`]).

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use block::{Error, RangeReader};
use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

/// Requests for one range, including the first.
const ATTEMPTS_MAX: usize = 4;
/// The reads from which the usual latency is taken.
const LATENCIES_MAX: usize = 128;
/// Below this, a delay measures the node's own scheduling.
const DELAY_MIN: Duration = Duration::from_millis(5);
/// The first reads of a burst that end are its smallest, so fewer tell no percentile.
const LATENCIES_MIN: usize = 32;
/// The least delay until then.
const FIRST_DELAY: Duration = Duration::from_millis(200);
const LATE_DELAY: Duration = Duration::from_secs(1);
/// Transferring this much takes about as long as waiting for the first byte.
const BYTES_PER_LATENCY: u64 = 1 << 20;
/// Each read earns one credit.
const HEDGE_CREDITS: u32 = 10;
const CREDITS_MAX: u32 = 20 * HEDGE_CREDITS;

tokio::task_local! {
    /// Shared by the attempts of the read that is being polled. The store's client lies between them and the HTTP status.
    static IS_THROTTLED: Arc<AtomicBool>;
}

/// Ends the hedging of the read on whose behalf the caller has got a 429 or 503. Without effect for other requests.
pub fn note_throttling() {
    _ = IS_THROTTLED.try_with(|is_throttled| is_throttled.store(true, Ordering::Relaxed));
}

#[derive(Debug)]
pub struct HedgedReader {
    inner: Arc<dyn RangeReader>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Of the latest successful requests, scaled to a small one.
    latencies: VecDeque<Duration>,
    credits: u32,
}

impl State {
    /// Half as long again as the 90th percentile.
    fn delay(&self) -> Duration {
        let mut latencies = Vec::from_iter(self.latencies.iter().copied());
        if latencies.is_empty() {
            return FIRST_DELAY;
        }
        let rank = latencies.len() * 9 / 10;
        let least = if latencies.len() < LATENCIES_MIN {
            FIRST_DELAY
        } else {
            DELAY_MIN
        };
        (*latencies.select_nth_unstable(rank).1 * 3 / 2).max(least)
    }

    fn record(&mut self, latency: Duration) {
        if self.latencies.len() == LATENCIES_MAX {
            self.latencies.pop_front();
        }
        self.latencies.push_back(latency);
        self.credits = CREDITS_MAX.min(self.credits + 1);
    }

    fn take_credit(&mut self) -> bool {
        let left = self.credits.checked_sub(HEDGE_CREDITS);
        self.credits = left.unwrap_or(self.credits);
        left.is_some()
    }
}

impl HedgedReader {
    /// Reads from `inner`, which must not be a cache.
    pub fn new(inner: Arc<dyn RangeReader>) -> Self {
        let state = State {
            latencies: VecDeque::new(),
            credits: CREDITS_MAX,
        };
        Self {
            inner,
            state: Mutex::new(state),
        }
    }

    /// The first outcome of any attempt. The other attempts are cancelled.
    async fn read_one(&self, object: &Arc<str>, range: &Range<u64>) -> Result<Vec<Bytes>, Error> {
        let size = 1.0 + range.end.saturating_sub(range.start) as f64 / BYTES_PER_LATENCY as f64;
        let is_throttled = &Arc::<AtomicBool>::default();
        let attempt = || async move {
            let started = Instant::now();
            let reading = self.inner.read(object, std::slice::from_ref(range));
            let outcome = IS_THROTTLED.scope(Arc::clone(is_throttled), reading).await;
            if outcome.is_ok() && !is_throttled.load(Ordering::Relaxed) {
                self.state.lock().record(started.elapsed().div_f64(size));
            }
            outcome
        };
        let mut delay = self.state.lock().delay().mul_f64(size);
        let mut attempts = FuturesUnordered::from_iter([attempt()]);
        let mut is_late = false;
        loop {
            let wait = if is_late { LATE_DELAY.mul_f64(size) } else { delay };
            if let Ok(Some(outcome)) = timeout(wait, attempts.next()).await {
                return outcome;
            }
            let may_hedge = attempts.len() < ATTEMPTS_MAX && !is_throttled.load(Ordering::Relaxed);
            if may_hedge && (is_late || self.state.lock().take_credit()) {
                attempts.push(attempt());
                (delay, is_late) = (2 * delay, false);
            } else {
                is_late = true;
            }
        }
    }
}

impl RangeReader for HedgedReader {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
        let reads: Vec<_> = ranges.iter().map(|range| self.read_one(object, range)).collect();
        Box::pin(async move { Ok(try_join_all(reads).await?.concat()) })
    }

    fn damaged(&self, error: &Error) {
        self.inner.damaged(error);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;

    /// A store whose request number `n` takes `millis(n)` on the paused clock.
    #[derive(Debug)]
    struct Store {
        millis: fn(u64) -> u64,
        requests: AtomicU64,
    }

    impl RangeReader for Store {
        fn read<'a>(&'a self, _: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
            Box::pin(async move {
                let number = self.requests.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis((self.millis)(number))).await;
                Ok(vec![vec![ranges[0].start as u8].into()])
            })
        }
    }

    /// Runs 200 queries of three rounds of ten reads. Returns the 99th percentile of their times, and the requests.
    async fn run(millis: fn(u64) -> u64) -> (Duration, u64) {
        let requests = AtomicU64::new(0);
        let store = Arc::new(Store { millis, requests });
        let (reader, object) = (HedgedReader::new(Arc::clone(&store) as _), Arc::from("block"));
        let (ranges, mut times) = (Vec::from_iter((0..10).map(|at| at..at + 1)), Vec::new());
        for _ in 0..200 {
            let started = Instant::now();
            for _ in 0..3 {
                let read = reader.read(&object, &ranges).await.unwrap();
                assert_eq!(read.concat(), Vec::from_iter(0..10_u8));
            }
            times.push(started.elapsed());
        }
        times.sort();
        (times[197], store.requests.load(Ordering::Relaxed))
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_reads_cost_a_hedge_each_and_little_time() {
        let (healthy, requests) = run(|n| 10 + n % 7).await;
        assert_eq!(requests, 6_000);
        let (stalling, requests) = run(|n| if n % 100 == 99 { 600_000 } else { 10 + n % 7 }).await;
        assert!(stalling <= 3 * healthy, "{stalling:?} against {healthy:?}");
        assert_eq!(requests, 6_060);
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_quick_reads_cause_no_hedges() {
        let (_, requests) = run(|n| if n < 10 { 10 } else { 50 }).await;
        assert_eq!(requests, 6_000);
    }

    #[tokio::test(start_paused = true)]
    async fn hedges_add_at_most_a_tenth_to_an_erratic_store() {
        let (_, requests) = run(|n| if n % 4 == 0 { 500 } else { 10 }).await;
        assert!((6_001..=6_620).contains(&requests), "{requests}");
    }
}
