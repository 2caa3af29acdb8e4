//! System calls that a slow or hung mount may block for ever: reads of settings, secrets and certificates, and `statvfs`.
//!
//! Two such calls on the runtime's threads would stop a node on two cores. Invariant: they run on the blocking pool, and
//! hold at most [`THREADS_MAX`] of its threads, which ingest and flushes also need.
//!
//! Out of scope: CPU-bound work ([`crate::cpu`]), and the node's output (`telemetry::output`).

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// More than the node has periodic readers of files, and a sixteenth of the blocking pool.
const THREADS_MAX: usize = 32;
/// How long after the start of a read the callers of [`LastKnown::refresh`] wait for it.
const PATIENCE: Duration = Duration::from_secs(1);

/// Runs `work` on a thread that may block, and waits for it without a time limit.
///
/// Cancel safety: a call that has started runs to its end, and its result is dropped.
pub async fn call<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    static THREADS: Semaphore = Semaphore::const_new(THREADS_MAX);
    let permit = THREADS.acquire().await;
    let working = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    match working.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// A value that is read again for each use, and whose last reading serves while the next one hangs.
#[derive(Debug)]
pub struct LastKnown<T> {
    value: Arc<Mutex<T>>,
    /// The deadline of the latest read, and a channel that closes when it ends.
    read: Mutex<Option<(Instant, watch::Receiver<()>)>>,
}

impl<T: Clone + Send + 'static> LastKnown<T> {
    pub fn new(value: T) -> Self {
        Self {
            value: Arc::new(Mutex::new(value)),
            read: Mutex::default(),
        }
    }

    /// Calls `read`, or joins the read that is running. Returns the last known value if that read returns `None`, or
    /// has taken a second.
    pub async fn refresh(&self, read: impl FnOnce() -> Option<T> + Send + 'static) -> T {
        let (deadline, mut ended) = {
            let mut latest = self.read.lock();
            latest.take_if(|(_, ended)| ended.has_changed().is_err());
            let running = latest.get_or_insert_with(|| {
                let ((running, ended), value) = (watch::channel(()), Arc::clone(&self.value));
                // A task of its own, because the read must go on for the others when this caller leaves.
                tokio::spawn(call(move || {
                    if let Some(new) = read() {
                        *value.lock() = new;
                    }
                    drop(running);
                }));
                (Instant::now() + PATIENCE, ended)
            });
            running.clone()
        };
        let _ = tokio::time::timeout_at(deadline, ended.changed()).await;
        self.value.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_hung_read_holds_one_thread_and_the_last_value_serves() {
        let known = LastKnown::new(1);
        assert_eq!(known.refresh(|| Some(2)).await, 2);
        assert_eq!(known.refresh(|| None).await, 2);
        let (release, hung) = mpsc::channel();
        assert_eq!(known.refresh(move || hung.recv().ok()).await, 2);
        assert_eq!(known.refresh(|| Some(9)).await, 2, "no second read starts");
        release.send(3).unwrap();
        while known.refresh(|| None).await != 3 {
            tokio::task::yield_now().await;
        }
    }
}
