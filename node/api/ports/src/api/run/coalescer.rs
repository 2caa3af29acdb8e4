//! Lets equal requests share their work. Those that arrive during a run all get the result of the next one.
//!
//! Invariant: a result was begun after its request arrived, so it has every span that was acknowledged before. Nothing is kept
//! once the last request has left.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

#[derive(Debug)]
pub(crate) struct Coalescer<K, V>(Mutex<HashMap<K, Weak<Line<V>>>>);

impl<K, V> Default for Coalescer<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

/// The requests with one key.
#[derive(Debug)]
struct Line<V> {
    arrivals: AtomicU64,
    /// Locked during a run.
    latest: tokio::sync::Mutex<Option<Run<V>>>,
}

#[derive(Debug)]
struct Run<V> {
    /// The requests that had arrived when it began.
    arrivals: u64,
    result: V,
}

impl<K: Eq + Hash, V: Clone> Coalescer<K, V> {
    /// The result of `work`, or of another request's. If the running request is dropped, the next one runs its own.
    pub(crate) async fn run(&self, key: K, work: impl Future<Output = V>) -> V {
        let line = self.line_of(key);
        let arrival = line.arrivals.fetch_add(1, Ordering::SeqCst);
        let mut latest = line.latest.lock().await;
        if let Some(run) = latest.as_ref().filter(|run| arrival < run.arrivals) {
            return run.result.clone();
        }
        let arrivals = line.arrivals.load(Ordering::SeqCst);
        let result = work.await;
        latest.insert(Run { arrivals, result }).result.clone()
    }

    fn line_of(&self, key: K) -> Arc<Line<V>> {
        let mut lines = self.0.lock();
        lines.retain(|_, line| line.strong_count() > 0);
        lines.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let line = Arc::new(Line {
                arrivals: AtomicU64::new(0),
                latest: tokio::sync::Mutex::new(None),
            });
            lines.insert(key, Arc::downgrade(&line));
            line
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_that_arrive_during_a_run_share_the_next_one() {
        let coalescer = Coalescer::default();
        let runs = AtomicU64::new(0);
        let work = || async {
            let run = runs.fetch_add(1, Ordering::SeqCst);
            tokio::task::yield_now().await;
            run
        };
        let requests = ["a", "a", "b", "a", "a"].map(|key| coalescer.run(key, work()));
        assert_eq!(futures::future::join_all(requests).await, [0, 2, 1, 2, 2]);
        assert_eq!(coalescer.run("a", work()).await, 3);
        assert_eq!(coalescer.0.lock().len(), 1);
    }
}
