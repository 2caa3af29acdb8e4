//! A thread pool for CPU-bound work that would hold up the IO threads for more than about half a millisecond.
//!
//! Owns [`CpuPool`]: a bound on how much of it runs at once, on the runtime's blocking threads. Those sleep when there
//! is nothing to do; a work-stealing pool spins between two pieces of work, which cost a thirtieth of the CPU of a node
//! that is busy receiving. The queue is bounded by the in-flight budget of receivers and the concurrency limit of
//! queries.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::api_error::{ApiError, Kind};

/// Turns on the CPU, cheap to clone.
#[derive(Debug, Clone)]
pub struct CpuPool {
    turns: Arc<Semaphore>,
    /// The runtime whose blocking pool does the work; `None`: the caller's runtime.
    threads: Option<Handle>,
}

/// How much nicer than the rest of the process a thread is that computes for a query. 2 weighs two thirds, which is
/// enough for a waking receiver thread to go first most of the time.
///
/// Niceness counts against other programs too. With 5, a third, queries took twice as long there; and since they hold
/// live spans while they look at them, writes waited for them: 2 s instead of 60 ms for one in ten, with four busy
/// programs on two CPUs.
const NICENESS: i32 = 2;
/// The nicest that there is.
const NICENESS_MAX: i32 = 19;

/// Threads for queries.
pub fn computing() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("query")
        .on_thread_start(|| {
            #[cfg(target_os = "linux")]
            if let Err(error) = be_nicer() {
                tracing::debug!(%error, "threads for queries are as important as all others");
            }
        })
        .build()
}

/// Lets other threads of the process go first.
#[cfg(target_os = "linux")]
fn be_nicer() -> rustix::io::Result<()> {
    use rustix::process::{getpriority_process, setpriority_process};
    let thread = Some(rustix::thread::gettid());
    setpriority_process(thread, (getpriority_process(thread)? + NICENESS).min(NICENESS_MAX))
}

impl CpuPool {
    /// At most `at_once` pieces of work run at once.
    pub fn new(at_once: usize) -> Self {
        Self::on(None, at_once)
    }

    /// A pool on a separate runtime's threads, such as those of [`computing`] for query work.
    pub fn on(threads: Option<Handle>, at_once: usize) -> Self {
        Self {
            turns: Arc::new(Semaphore::new(at_once.clamp(1, Semaphore::MAX_PERMITS))),
            threads,
        }
    }

    /// Turns of their own on the same threads.
    pub fn apart(&self, at_once: usize) -> Self {
        Self::on(self.threads.clone(), at_once)
    }

    /// Runs `work` and waits for it.
    ///
    /// Cancel: work that has begun ends and its result is dropped.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
        let lost = |_| ApiError::new(Kind::Internal, "work was lost");
        let turn = Arc::clone(&self.turns)
            .acquire_owned()
            .await
            .map_err(|_| ApiError::new(Kind::Internal, "work was lost"))?;
        let work = move || {
            let done = work();
            drop(turn);
            done
        };
        let working = match &self.threads {
            Some(threads) => threads.spawn_blocking(work),
            None => tokio::task::spawn_blocking(work),
        };
        working.await.map_err(lost)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::process::getpriority_process;
    use rustix::thread::gettid;

    use super::*;

    /// Each step of niceness takes a fifth of a thread's weight.
    #[test]
    fn queries_have_more_than_half_the_weight_of_writes() {
        let niceness = || getpriority_process(Some(gettid())).unwrap();
        let runtime = computing().unwrap();
        let of_queries = runtime.block_on(runtime.spawn_blocking(niceness)).unwrap();
        let nicer = of_queries - niceness();
        assert!((1..=3).contains(&nicer) || of_queries == NICENESS_MAX, "{nicer}");
    }
}
