//! One machine of the simulation: a runtime of its own, with a clock that moves only when the simulation says so.
//!
//! A runtime per node makes a crash realistic: dropping it drops every task of the node at once, in the middle of
//! whatever it was doing. All runtimes run in turn on one thread.
//!
//! A node also puts work on blocking threads. [`RunToken`] lets them and their runtime run in strict turn: a thread
//! starts only once the runtime has nothing left to do, and the runtime goes on only when the thread has ended. So
//! which of two things came first never depends on the machine. Threads end after their work, for otherwise there would
//! be no end to wait for. Waits here are in real time; while the runtime works, every clock shows the world's
//! ([`crate::clock`]).

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Builder, Runtime};

use crate::clock;

/// A thread that waits for work that only the runtime can do would wait for ever; then both may run, and the run is
/// said not to repeat. Of real time: no work takes so long.
const STUCK: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
struct TokenState {
    is_parked: bool,
    is_working: bool,
    is_over: bool,
    was_stuck: bool,
}

#[derive(Debug, Default)]
struct RunToken {
    turn: Mutex<TokenState>,
    changed: Condvar,
}

impl RunToken {
    fn enter(&self) {
        let mut turn = self.turn.lock();
        while !(turn.is_over || turn.is_parked && !turn.is_working) {
            self.changed.wait(&mut turn);
        }
        turn.is_working = true;
    }

    fn leave(&self) {
        self.turn.lock().is_working = false;
        self.changed.notify_all();
    }

    fn park(&self) {
        clock::simulate(false);
        self.turn.lock().is_parked = true;
        self.changed.notify_all();
    }

    fn unpark(&self) {
        let mut turn = self.turn.lock();
        while turn.is_working && !turn.was_stuck {
            if self.changed.wait_for(&mut turn, STUCK).timed_out() {
                turn.was_stuck = true;
            }
        }
        turn.is_parked = false;
        drop(turn);
        clock::simulate(true);
    }
}

#[derive(Debug)]
pub(crate) struct Host {
    runtime: Runtime,
    token: Arc<RunToken>,
}

impl Host {
    /// A machine that is switched on.
    pub(crate) fn new() -> std::io::Result<Self> {
        let token = Arc::new(RunToken::default());
        let hook = |act: fn(&RunToken)| {
            let token = Arc::clone(&token);
            move || act(&token)
        };
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            // Every so many rounds tokio looks at its queues in another order, and a round may also be a thread's end.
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

    /// Runs the machine for this long of its own time.
    pub(crate) fn run(&self, time: Duration) {
        self.runtime.block_on(async { tokio::time::sleep(time).await });
    }

    /// Lets its clock jump, as if it had been stopped for so long.
    pub(crate) fn skip_time(&self, time: Duration) {
        self.runtime.block_on(async { tokio::time::advance(time).await });
    }

    /// Whether runtime and threads had to run at once: then another run may be different.
    pub(crate) fn was_stuck(&self) -> bool {
        self.token.turn.lock().was_stuck
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.token.turn.lock().is_over = true;
        self.token.changed.notify_all();
    }
}
