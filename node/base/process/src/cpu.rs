//! A thread pool for CPU-bound work that would hold up the IO threads for more than about half a millisecond.
//!
//! Owns [`CpuPool`]: a bound on the number of concurrent jobs on the runtime's blocking threads. These threads sleep when
//! idle, whereas a work-stealing pool spins between two jobs, which cost a thirtieth of the CPU of a node
//! that is busy receiving. The queue is bounded by the in-flight budget of receivers and the concurrency limit of
//! queries.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Semaphore;
use tokio::task::JoinError;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use api_error::{ApiError, Kind};

/// Bounds how many CPU-bound jobs run at once. Clones share the bound.
#[derive(Debug, Clone)]
pub struct CpuPool {
    permits: Arc<Semaphore>,
    /// The runtime whose blocking pool does the work; `None`: the caller's runtime.
    threads: Option<Handle>,
}

/// The niceness of background threads, above that of the process: a third of the weight. It counts against other programs of
/// the same control group too, and a node that receives at full speed must still answer and merge.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 5;
#[cfg(target_os = "linux")]
const NICENESS_MAX: i32 = 19;

/// The names of the threads of [`background_runtime`] and [`job_runtime`].
pub(crate) const BACKGROUND_THREAD: &str = "background";
pub(crate) const JOB_THREAD: &str = "jobs";
/// An idle thread of jobs outlasts two polls of the load, because its CPU time disappears with it.
const JOB_THREAD_KEEP_ALIVE: Duration = Duration::from_secs(90);

/// The runtime that answers queries at a lower priority, so that senders do not wait for that work.
///
/// Its threads must not enter the other runtime to start blocking threads, which would inherit their niceness for good.
pub fn background_runtime() -> std::io::Result<Runtime> {
    low_priority().thread_name(BACKGROUND_THREAD).build()
}

/// The runtime that merges and indexes, at the same priority. It is a separate one so that the load signals can tell the CPU
/// time of jobs from that of queries.
pub fn job_runtime() -> std::io::Result<Runtime> {
    let mut builder = low_priority();
    builder
        .thread_name(JOB_THREAD)
        .thread_keep_alive(JOB_THREAD_KEEP_ALIVE)
        .build()
}

fn low_priority() -> Builder {
    let mut builder = Builder::new_multi_thread();
    // Linux keeps a niceness for each thread, and a thread inherits that of its parent: so the value is computed once.
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{getpriority_process, setpriority_process};
        use rustix::thread::gettid;
        let niceness = getpriority_process(Some(gettid())).map(|own| (own + NICENESS).min(NICENESS_MAX));
        builder.on_thread_start(move || {
            if let Err(error) = niceness.and_then(|niceness| setpriority_process(Some(gettid()), niceness)) {
                tracing::debug!(%error, "cannot lower the priority of a background thread");
            }
        });
    }
    builder.enable_all();
    builder
}

/// Runs `work` as a task of `runtime`, or here without one. Cancel: the task is aborted.
pub async fn run_on<T: Send + 'static>(runtime: Option<Handle>, work: impl Future<Output = T> + Send + 'static) -> T {
    let Some(runtime) = runtime else { return work.await };
    match AbortOnDropHandle::new(runtime.spawn(work))
        .await
        .map_err(JoinError::try_into_panic)
    {
        Ok(done) => done,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The process is ending.
        Err(Err(_)) => std::future::pending().await,
    }
}

impl CpuPool {
    /// A pool that runs at most `at_once` jobs concurrently.
    pub fn new(at_once: usize) -> Self {
        Self::on(None, at_once)
    }

    /// A pool on a separate runtime's threads, such as those of [`background_runtime`] for query work.
    pub fn on(threads: Option<Handle>, at_once: usize) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(at_once.clamp(1, Semaphore::MAX_PERMITS))),
            threads,
        }
    }

    /// A pool with its own bound on the same threads.
    pub fn with_own_limit(&self, at_once: usize) -> Self {
        Self::on(self.threads.clone(), at_once)
    }

    /// As [`CpuPool::run`], for work that may take seconds: the token is cancelled when the caller stops waiting, because
    /// its client has left or its deadline has passed. The work must check it often.
    pub async fn run_cancellable<T: Send + 'static>(
        &self,
        work: impl FnOnce(&CancellationToken) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let abandoned = CancellationToken::new();
        let _on_drop = abandoned.clone().drop_guard();
        self.run(move || work(&abandoned)).await
    }

    /// Runs `work` and waits for it. The work must be linear in an input of bounded size.
    ///
    /// Cancel safety: a job that has started runs to its end, and its result is dropped.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
        let lost = || ApiError::new(Kind::Internal, "work was lost");
        let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(|_| lost())?;
        let work = move || {
            let done = work();
            drop(permit);
            done
        };
        let working = match &self.threads {
            Some(threads) => threads.spawn_blocking(work),
            None => tokio::task::spawn_blocking(work),
        };
        working.await.map_err(|_| lost())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::process::getpriority_process;
    use rustix::thread::gettid;

    use super::*;

    #[test]
    fn the_niceness_of_nested_threads_does_not_add_up() {
        let niceness = || getpriority_process(Some(gettid())).unwrap();
        let runtime = background_runtime().unwrap();
        // A scan thread that waits for the object store starts the next one.
        let nested = move || {
            Handle::current()
                .block_on(tokio::task::spawn_blocking(niceness))
                .unwrap()
        };
        let of_queries = runtime.block_on(runtime.spawn_blocking(nested)).unwrap();
        let nicer = of_queries - niceness();
        assert!(nicer == NICENESS || of_queries == NICENESS_MAX, "{nicer}");
    }

    #[test]
    fn a_request_runs_in_the_background_until_its_caller_leaves() {
        let (runtime, (begin, has_begun)) = (background_runtime().unwrap(), tokio::sync::oneshot::channel());
        let (alive, has_ended) = tokio::sync::oneshot::channel::<()>();
        let mut request = Box::pin(run_on(Some(runtime.handle().clone()), async move {
            let _alive = alive;
            begin.send(std::thread::current().name().map(str::to_owned)).unwrap();
            std::future::pending::<()>().await;
        }));
        futures::executor::block_on(async {
            assert!(futures::poll!(&mut request).is_pending());
            assert_eq!(has_begun.await.unwrap().as_deref(), Some("background"));
            drop(request);
            has_ended.await.unwrap_err();
        });
    }

    #[tokio::test]
    async fn work_whose_caller_has_left_gives_its_thread_back() {
        let (pool, (begin, has_begun)) = (CpuPool::new(1), tokio::sync::oneshot::channel());
        let endless = pool.run_cancellable(|abandoned| {
            begin.send(()).unwrap();
            futures::executor::block_on(abandoned.cancelled());
        });
        tokio::select! {
            _ = endless => panic!("the work ended by itself"),
            _ = has_begun => {}
        }
        assert_eq!(pool.run(|| 7).await.unwrap(), 7);
    }
}
