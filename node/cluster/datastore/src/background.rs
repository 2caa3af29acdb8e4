//! The tasks that run until the node is closed.
//!
//! Invariant: closing ends within [`STOP_TIMEOUT`], even if a task waits for a majority that has stopped first. Every
//! task survives a crash between any two steps, so it may be dropped there too.

use std::panic::Location;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const STOP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Background {
    pub(crate) stop: CancellationToken,
    tasks: TaskTracker,
}

impl Background {
    /// Spawns the task that `make` returns. The task should end soon after its token is cancelled.
    #[track_caller]
    pub(crate) fn spawn<F>(&self, make: impl FnOnce(CancellationToken) -> F) -> JoinHandle<()>
    where
        F: Future + Send + 'static,
    {
        self.spawn_boxed(make(self.stop.clone()).map(drop).boxed())
    }

    /// Not generic, so that the runtime's code for a task is compiled once and not for each caller.
    #[track_caller]
    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        let (stop, started_at) = (self.stop.clone(), Location::caller());
        self.tasks.spawn(async move {
            let overdue = async {
                stop.cancelled().await;
                tokio::time::sleep(STOP_TIMEOUT).await;
            };
            tokio::select! {
                biased;
                () = task => {}
                () = overdue => tracing::warn!(%started_at, "stopping without waiting any longer for a task"),
            }
        })
    }

    pub(crate) async fn close(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_task_may_finish_after_the_stop_but_cannot_block_it() {
        let (background, (finished, has_finished)) = (Background::default(), tokio::sync::oneshot::channel());
        background.spawn(|_| std::future::pending::<()>());
        background.spawn(|stop| async move {
            stop.cancelled().await;
            tokio::time::sleep(STOP_TIMEOUT / 2).await;
            finished.send(())
        });
        tokio::time::sleep(2 * STOP_TIMEOUT).await;
        let closed = tokio::time::timeout(2 * STOP_TIMEOUT, background.close()).await;
        assert_eq!((closed, has_finished.await), (Ok(()), Ok(())));
    }
}
