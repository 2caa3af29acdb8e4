//! Batching by load: decides how long a write waits for others, to share a message and a sync with them.
//!
//! Small writes wait for the next tick. Ticks are multiples of an interval on the wall clock, so a request that spans many
//! shards waits once. The interval is a few milliseconds, and doubles as far as the node's tasks wait for a CPU anyway
//! ([`SchedulingDelay`]). Larger batches then save CPU, which shortens the interval again.
//!
//! Invariants: a full batch is never held, nor is a sender that is alone; no write is held for more than one interval.
//!
//! Out of scope: a fixed interval (`replication.tick`), for which [`Pacer`] decides.

use std::sync::Arc;
use std::time::Duration;

use context::NodeContext;
use model::Clock;
use parking_lot::Mutex;
use process::scheduling_delay::SchedulingDelay;
use tokio::time::Instant;

use super::pacer::Pacer;

/// A request with this many spans or bytes is a full batch: its spans cost more than its messages and syncs.
const FULL_SPANS: u64 = 128;
const FULL_BYTES: usize = 64 << 10;
/// Small writes are held for this long after two of them have overlapped.
const COMPANY_LASTS: Duration = Duration::from_millis(200);

/// The interval while CPU is to spare. A write waits half of it on average.
const INTERVAL_MIN: Duration = Duration::from_millis(8);
const INTERVAL_MAX: Duration = Duration::from_millis(64);
/// The interval is at most this multiple of the scheduling delay. A replicated write passes about as many task switches, so it is
/// held no longer than it would wait for a CPU.
const DELAYS_PER_INTERVAL: u32 = 8;
/// Timers are this late on an idle node too.
const TIMER_GRANULARITY: Duration = Duration::from_millis(1);

/// The size of the request that a write is, or is a part of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestSize {
    Small,
    /// Its sender probably has more spans waiting.
    Full,
}

impl RequestSize {
    pub(crate) fn new(spans: u64, bytes: usize) -> Self {
        if spans < FULL_SPANS && bytes < FULL_BYTES {
            Self::Small
        } else {
            Self::Full
        }
    }
}

/// Where writes wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Before they are forwarded. They leave early enough to reach their leaders before those propose.
    Gateway,
    /// Before they are proposed.
    Leader,
}

/// Paces the writes of one gateway or one shard.
pub(crate) struct Pacing {
    stage: Stage,
    fixed: Option<Mutex<Pacer>>,
    clock: Arc<dyn Clock>,
    delay: Arc<SchedulingDelay>,
    company: Mutex<Company>,
}

#[derive(Default)]
struct Company {
    unanswered: usize,
    /// When a small write last arrived while another was unanswered.
    overlapped: Option<Instant>,
}

/// A write's wait. The write counts as unanswered until this is dropped.
pub(crate) struct Hold<'p> {
    pub(crate) wait: Duration,
    company: Option<&'p Mutex<Company>>,
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        if let Some(company) = self.company {
            company.lock().unanswered -= 1;
        }
    }
}

impl Pacing {
    pub(crate) fn new(stage: Stage, context: &NodeContext) -> Self {
        let fixed = context.settings.replication.tick.map(|tick| match stage {
            Stage::Gateway => Pacer::of_gateway(tick.duration()),
            Stage::Leader => Pacer::of_leader(tick.duration()),
        });
        Self {
            stage,
            fixed: fixed.map(Mutex::new),
            clock: Arc::clone(&context.clock),
            delay: Arc::clone(&context.scheduling_delay),
            company: Mutex::default(),
        }
    }

    /// Notes a write, and returns how long it waits.
    pub(crate) fn hold(&self, size: RequestSize) -> Hold<'_> {
        let now = self.clock.unix_nanos();
        let (wait, company) = match (&self.fixed, size) {
            (Some(pacer), _) => (pacer.lock().hold(now), None),
            (None, RequestSize::Full) => (Duration::ZERO, None),
            (None, RequestSize::Small) => {
                let has_company = self.company.lock().join();
                let wait = has_company.then(|| until_tick(self.stage, interval(self.delay.average()), now));
                (wait.unwrap_or_default(), Some(&self.company))
            }
        };
        Hold { wait, company }
    }
}

impl Company {
    /// Counts a write, and returns whether others are likely to arrive while it waits.
    fn join(&mut self) -> bool {
        if self.unanswered > 0 {
            self.overlapped = Some(Instant::now());
        }
        self.unanswered += 1;
        self.overlapped.is_some_and(|at| at.elapsed() < COMPANY_LASTS)
    }
}

/// A power of two times the shortest interval, so that nodes with different loads still share ticks.
fn interval(delay: Duration) -> Duration {
    let allowed = delay.saturating_sub(TIMER_GRANULARITY) * DELAYS_PER_INTERVAL;
    let multiple = allowed.min(INTERVAL_MAX).as_millis() / INTERVAL_MIN.as_millis();
    INTERVAL_MIN * (1 << multiple.checked_ilog2().unwrap_or(0))
}

fn until_tick(stage: Stage, interval: Duration, now_unix_nanos: u64) -> Duration {
    let lead = match stage {
        // Timers and clocks are too coarse for so short a lead: a write would often miss its leader's tick.
        Stage::Gateway if interval == INTERVAL_MIN => return Duration::ZERO,
        Stage::Gateway => interval / 4,
        Stage::Leader => Duration::ZERO,
    };
    interval - Duration::from_nanos_u128((u128::from(now_unix_nanos) + lead.as_nanos()) % interval.as_nanos())
}

#[cfg(test)]
mod tests {
    use settings::{NodeSettings, Period};

    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    /// Follows the runtime's paused time.
    #[derive(Debug)]
    struct PausedClock(Instant);

    impl Clock for PausedClock {
        fn unix_nanos(&self) -> u64 {
            u64::try_from(self.monotonic().as_nanos()).unwrap()
        }

        fn monotonic(&self) -> Duration {
            self.0.elapsed()
        }
    }

    fn pacing(stage: Stage, tick: Option<Period>) -> Pacing {
        let mut settings = NodeSettings::default();
        settings.replication.tick = tick;
        Pacing::new(
            stage,
            &NodeContext::new(settings, Arc::new(PausedClock(Instant::now()))),
        )
    }

    /// The longest hold in milliseconds, of a write each millisecond while tasks are `delay_millis` late.
    async fn longest(pacing: &Pacing, size: RequestSize, delay_millis: u32) -> u128 {
        let mut longest = Duration::ZERO;
        for _ in 0..10_000 {
            tokio::time::advance(MILLI).await;
            pacing.delay.observe(delay_millis * MILLI);
            longest = longest.max(pacing.hold(size).wait);
        }
        longest.as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn small_writes_wait_long_only_while_cpu_is_short() {
        for (delay_millis, expected) in [(0, [0, 8]), (2, [0, 8]), (4, [16, 16]), (6, [32, 32]), (500, [64, 64])] {
            for (stage, expected) in [Stage::Gateway, Stage::Leader].into_iter().zip(expected) {
                let pacing = pacing(stage, None);
                let _other = pacing.hold(RequestSize::Small);
                let longest = longest(&pacing, RequestSize::Small, delay_millis).await;
                assert_eq!(longest, expected, "{stage:?}, {delay_millis} ms late");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn neither_a_full_batch_nor_a_lone_sender_is_held() {
        let pacing = pacing(Stage::Leader, None);
        let other = pacing.hold(RequestSize::Small);
        assert_eq!(longest(&pacing, RequestSize::Small, 500).await, 64);
        assert_eq!(longest(&pacing, RequestSize::new(512, 1_000), 500).await, 0);
        drop(other);
        assert_eq!(longest(&pacing, RequestSize::Small, 500).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_tick_in_the_settings_holds_by_that_tick_alone() {
        for (millis, size) in [(0, RequestSize::Small), (150, RequestSize::Full)] {
            let pacing = pacing(Stage::Leader, Some(Period::millis(millis)));
            let _other = pacing.hold(RequestSize::Small);
            assert_eq!(longest(&pacing, size, 500).await, u128::from(millis));
        }
    }
}
