//! Scheduling delay (event loop lag): how long a task that is due waits for a CPU.
//!
//! Unlike the process's CPU time, it also sees a cgroup's throttling and busy neighbours. Tasks report how late they woke,
//! so measuring takes no timer of its own.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time constant of the moving average.
const SMOOTHING: Duration = Duration::from_millis(500);
/// The most weight of one sample, and its largest value: a single stall is no shortage of CPU.
const WEIGHT_MAX: f64 = 1.0 / 8.0;
const SAMPLE_MAX: Duration = Duration::from_millis(20);
/// Without samples for this long, the average is forgotten.
const AGE_MAX: Duration = Duration::from_secs(1);

/// The moving average of a node's scheduling delay.
#[derive(Debug, Default)]
pub struct SchedulingDelay {
    /// The average, and the time of its last sample.
    last: Mutex<Option<(Duration, Instant)>>,
}

impl SchedulingDelay {
    /// Notes that a task has run `delay` after it was due.
    pub fn observe(&self, delay: Duration) {
        let (now, mut last) = (Instant::now(), self.last.lock());
        let (average, since) = last
            .filter(|(_, at)| now - *at < AGE_MAX)
            .unwrap_or((Duration::ZERO, now));
        let weight = (now - since).div_duration_f64(SMOOTHING).min(WEIGHT_MAX);
        *last = Some((
            average.mul_f64(1.0 - weight) + delay.min(SAMPLE_MAX).mul_f64(weight),
            now,
        ));
    }

    /// Includes the granularity of the runtime's timers, about a millisecond.
    pub fn average(&self) -> Duration {
        let recent = self.last.lock().filter(|(_, at)| at.elapsed() < AGE_MAX);
        recent.map_or(Duration::ZERO, |(average, _)| average)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn a_lasting_delay_counts_but_not_one_stall_or_an_old_one() {
        let delay = SchedulingDelay::default();
        let observe = async |times, sample| {
            for _ in 0..times {
                tokio::time::advance(10 * MILLI).await;
                delay.observe(sample);
            }
            delay.average().as_millis()
        };
        assert_eq!(observe(10, Duration::ZERO).await, 0);
        assert_eq!(observe(1, 3_000 * MILLI).await, 0);
        assert_eq!(observe(200, 8 * MILLI).await, 7);
        tokio::time::advance(AGE_MAX).await;
        assert_eq!(delay.average(), Duration::ZERO);
        assert_eq!(observe(1, Duration::ZERO).await, 0);
    }
}
