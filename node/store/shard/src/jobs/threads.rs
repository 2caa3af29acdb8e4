//! The threads on which jobs compute.

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// The blocking threads of a runtime of lower priority; by default those of the caller's runtime.
#[derive(Debug, Clone, Default)]
pub struct JobThreads(pub Option<Handle>);

impl JobThreads {
    pub(crate) fn spawn<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
        self.0.clone().unwrap_or_else(Handle::current).spawn_blocking(work)
    }

    /// Runs a future that computes for long between its reads. The threads that it starts are these too.
    pub(crate) fn block_on<F>(&self, work: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.spawn(|| Handle::current().block_on(work))
    }
}
