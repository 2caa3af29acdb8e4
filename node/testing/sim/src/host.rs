//! The tokio runtime of one simulated machine, with a paused clock that only the simulation advances.
//!
//! A runtime per node makes a crash realistic: dropping it drops every task of the node at once, in the middle of
//! whatever it was doing. All runtimes run in turn on one thread.
//!
//! A node also puts work on blocking threads. [`RunToken`] makes them alternate strictly with their runtime: a thread
//! starts only once the runtime is idle, and the runtime resumes only when the thread has exited. So the order of events
//! never depends on the real machine. Threads are not kept alive after their work, because their exit is the signal that
//! the runtime waits for. These waits use real time; while the runtime runs, every clock shows simulated time
//! ([`crate::clock`]).

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Builder, Runtime};

use crate::clock;

/// Deadlock timeout, in real time and far above any real job. If a thread waits for work that only the runtime can do,
/// both may run after this time, and the run is reported as not deterministic.
const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
struct TokenState {
    is_parked: bool,
    is_working: bool,
    is_over: bool,
    was_stuck: bool,
}

#[derive(Debug, Default)]
struct RunToken {
    state: Mutex<TokenState>,
    changed: Condvar,
}

impl RunToken {
    fn enter(&self) {
        let mut state = self.state.lock();
        while !(state.is_over || state.is_parked && !state.is_working) {
            self.changed.wait(&mut state);
        }
        state.is_working = true;
    }

    fn leave(&self) {
        self.state.lock().is_working = false;
        self.changed.notify_all();
    }

    fn park(&self) {
        clock::simulate(false);
        self.state.lock().is_parked = true;
        self.changed.notify_all();
    }

    fn unpark(&self) {
        let mut state = self.state.lock();
        while state.is_working && !state.was_stuck {
            if self.changed.wait_for(&mut state, DEADLOCK_TIMEOUT).timed_out() {
                state.was_stuck = true;
            }
        }
        state.is_parked = false;
        drop(state);
        clock::simulate(true);
    }
}

#[derive(Debug)]
pub(crate) struct Host {
    runtime: Runtime,
    token: Arc<RunToken>,
}

impl Host {
    pub(crate) fn new() -> std::io::Result<Self> {
        let token = Arc::new(RunToken::default());
        let hook = |act: fn(&RunToken)| {
            let token = Arc::clone(&token);
            move || act(&token)
        };
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            // Tokio changes its polling order every N ticks, and the exit of a thread may count as a tick.
            .global_queue_interval(u32::MAX)
            .event_interval(u32::MAX)
            .thread_keep_alive(Duration::ZERO)
            .on_thread_start(hook(RunToken::enter))
            .on_thread_stop(hook(RunToken::leave))
            .on_thread_park(hook(RunToken::park))
            .on_thread_unpark(hook(RunToken::unpark))
            .build()?;
        Ok(Self { runtime, token })
    }

    /// Starts a task of the machine.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // The task ends with the machine.
        drop(self.runtime.spawn(task));
    }

    /// Runs the machine for `time` of simulated time.
    pub(crate) fn run(&self, time: Duration) {
        self.runtime.block_on(async { tokio::time::sleep(time).await });
    }

    /// Advances the clock without running tasks in between, as if the process had been paused.
    pub(crate) fn skip_time(&self, time: Duration) {
        self.runtime.block_on(async { tokio::time::advance(time).await });
    }

    /// Whether the deadlock timeout expired, after which the run is not deterministic.
    pub(crate) fn was_stuck(&self) -> bool {
        self.token.state.lock().was_stuck
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.token.state.lock().is_over = true;
        self.token.changed.notify_all();
    }
}
