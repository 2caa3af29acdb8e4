//! The pause of one replica's writes, which a stopping node asks for ([`crate::orderly_stop`]).
//!
//! While the pause lasts, the replica acknowledges no write, and as the leader it flushes all its live spans.
//!
//! Invariant: a write is checked again after it is applied, so every acknowledged span was in the head when the pause began.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use backend::api_error::{ApiError, Kind};

#[derive(Debug, Default)]
pub(crate) struct WritePause(Mutex<Option<Interval>>);

#[derive(Debug, Clone, Copy)]
struct Interval {
    since: Instant,
    extended: Instant,
    until: Instant,
    is_flushed: bool,
}

impl WritePause {
    /// Begins the pause or extends it, so that it lasts for at least `duration` from now.
    pub(crate) fn extend(&self, duration: Duration) {
        let now = Instant::now();
        let mut interval = self.0.lock();
        let running = interval.filter(|interval| now < interval.until);
        *interval = Some(Interval {
            since: running.map_or(now, |running| running.since),
            extended: now,
            is_flushed: running.is_some_and(|running| running.is_flushed),
            until: running.map_or(now, |running| running.until).max(now + duration),
        });
    }

    /// Records that the leader has flushed all spans during this pause.
    pub(crate) fn mark_flushed(&self) {
        if let Some(interval) = &mut *self.0.lock() {
            interval.is_flushed = true;
        }
    }

    pub(crate) fn is_flushed(&self) -> bool {
        self.0
            .lock()
            .is_some_and(|interval| interval.is_flushed && Instant::now() < interval.until)
    }

    /// Ends the pause, unless a node has asked for it again since `observed`, when it was found to be needless.
    pub(crate) fn end(&self, observed: Instant) {
        self.0.lock().take_if(|interval| interval.extended < observed);
    }

    /// The time since the pause began; `None` if writes are not paused.
    pub(crate) fn elapsed(&self) -> Option<Duration> {
        let interval = (*self.0.lock())?;
        (Instant::now() < interval.until).then(|| interval.since.elapsed())
    }

    /// Errors: writes are paused.
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        const MESSAGE: &str =
            "nodes are stopping, and the others could not flush these spans without them; send the spans again";
        match self.elapsed() {
            Some(_) => Err(ApiError::new(Kind::Unavailable, MESSAGE)),
            None => Ok(()),
        }
    }
}
