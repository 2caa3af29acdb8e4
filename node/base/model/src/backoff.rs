//! Exponential backoff: the pauses between retries. Pure; the caller sleeps on its own clock and adds any jitter.

use std::time::Duration;

/// Pauses that double from `first` up to `longest`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    failures: u32,
}

impl Backoff {
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self {
            first,
            longest,
            failures: 0,
        }
    }

    /// Counts a failure and returns the pause before the next attempt.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.first.saturating_mul(2_u32.saturating_pow(self.failures));
        self.failures = self.failures.saturating_add(1);
        pause.min(self.longest)
    }

    /// The pause after `failures` earlier failures, for a caller that counts them itself.
    pub fn pause_after(self, failures: u32) -> Duration {
        Self { failures, ..self }.next_pause()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_stay_there() {
        let mut backoff = Backoff::new(Duration::from_millis(30), Duration::from_millis(200));
        let pauses = [(); 5].map(|()| backoff.next_pause().as_millis());
        assert_eq!(pauses, [30, 60, 120, 200, 200]);
        assert_eq!(backoff.pause_after(1).as_millis(), 60);
        assert_eq!(backoff.pause_after(u32::MAX).as_millis(), 200);
    }
}
