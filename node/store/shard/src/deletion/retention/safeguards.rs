//! Safeguards that keep a wrong clock, or an old copy of the catalog, from deleting anything.
//!
//! Whatever deletes by age asks them whether time can be trusted, and their [`Waits`] how long the cluster has run.

use std::sync::Arc;
use std::time::Duration;

use model::Clock;
use parking_lot::Mutex;
use seeded_bugs::SeededBug;
use settings::RetentionSettings;

use super::waits::Waits;
use catalog::RingTime;

/// The minimum tolerance between the clocks, regardless of the settings: ring time advances only in steps.
const DIFFERENCE_MIN: Duration = Duration::from_secs(60);
/// The longest step of the wall clock that may be a sleep: a long weekend.
const SLEEP_MAX: Duration = Duration::from_secs(4 * 24 * 3_600);

/// An active safeguard: the reason why nothing is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Safeguard {
    /// Ring time jumped and has not advanced steadily for long enough since. Clears by itself.
    #[error("ring time has jumped and is not trusted yet")]
    TimeUntrusted,
    /// This node's wall clock moved against its monotonic clock by more than any sleep. Stays on until the clock is corrected or
    /// the node restarts.
    #[error("the wall clock moved by {moved:?} against the monotonic clock")]
    ClockJumped {
        /// In either direction.
        moved: Duration,
    },
    /// A smaller step, as after a sleep or a correction. Clears when the clock has run steadily for `retention.large_drop_wait`.
    #[error("the wall clock moved by {moved:?}, and has not run steadily for long enough since")]
    ClockSettling { moved: Duration },
    /// This node's wall clock disagrees with the ring's time, so one of them is wrong. Clears when they agree again.
    #[error("the wall clock and ring time differ by {by:?}")]
    ClocksDiffer {
        by: Duration,
        /// Whether the wall clock is ahead of ring time.
        is_ahead: bool,
    },
    /// The store has not been compared with the catalog since this node took over its maintenance.
    #[error("the object store has not been compared with the catalog yet")]
    NotSurveyed,
    /// The store holds objects of this cluster that the catalog neither lists nor announced. Clears when they are
    /// removed.
    #[error(
        "the object store holds {unknown} objects of this cluster that its catalog has never heard of, so the data directory \
         seems to be older than they are"
    )]
    OlderCopy { unknown: u64 },
    /// The catalog names objects that are not in the store. Clears when they are restored or leave the catalog.
    #[error("the catalog names {lost} objects that are not in the object store")]
    Lost { lost: u64 },
}

/// Checks the clocks and the last survey of the store before anything is deleted. One per node, created at startup and
/// shared by all deleting tasks.
pub struct Safeguards {
    clock: Arc<dyn Clock>,
    jump_max: Duration,
    settling_time: Duration,
    steps: Mutex<Steps>,
    /// Unknown objects at the last survey of the store; `None` before the first.
    unknown: Mutex<Option<u64>>,
    pub waits: Waits,
}

/// The steps of the wall clock. An origin is the wall clock at the monotonic clock's zero.
#[derive(Debug)]
struct Steps {
    trusted_origin: i128,
    /// The origin since the last step.
    origin: i128,
    /// The size and the monotonic time of the last step; `None` once it has settled.
    last: Option<(Duration, Duration)>,
    /// Of the steps since the clock was trusted.
    largest: Duration,
}

impl Steps {
    fn trusting(origin: i128) -> Self {
        Self {
            trusted_origin: origin,
            origin,
            last: None,
            largest: Duration::ZERO,
        }
    }
}

impl std::fmt::Debug for Safeguards {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Safeguards")
            .field("jump_max", &self.jump_max)
            .field("steps", &self.steps)
            .finish_non_exhaustive()
    }
}

impl Safeguards {
    /// Compares the clocks from now on. A total drift beyond `clock_jump_max` counts as a step.
    pub fn new(clock: Arc<dyn Clock>, settings: &RetentionSettings) -> Self {
        Self {
            steps: Mutex::new(Steps::trusting(origin(&*clock))),
            waits: Waits::new(Arc::clone(&clock)),
            clock,
            jump_max: settings.clock_jump_max.duration(),
            settling_time: settings.large_drop_wait.duration(),
            unknown: Mutex::default(),
        }
    }

    /// Records a survey of the store that found `unknown` objects that the catalog should know.
    pub fn surveyed(&self, unknown: u64) {
        *self.unknown.lock() = Some(unknown);
    }

    /// Called when another node takes over maintenance: discards the findings, which would go stale.
    pub fn on_leadership_lost(&self) {
        *self.unknown.lock() = None;
    }

    /// Whether anything may be deleted from the store.
    pub fn check_store(&self, now: RingTime) -> Result<(), Safeguard> {
        self.check(now)?;
        match *self.unknown.lock() {
            None => Err(Safeguard::NotSurveyed),
            Some(0) => Ok(()),
            Some(unknown) => Err(Safeguard::OlderCopy { unknown }),
        }
    }

    /// Whether the clocks can be trusted for deleting by age.
    pub fn check(&self, now: RingTime) -> Result<(), Safeguard> {
        match self.clock_fault(now) {
            Some(fault) => Err(fault),
            None if !now.is_trusted => Err(Safeguard::TimeUntrusted),
            None => Ok(()),
        }
    }

    /// Whether running time counts towards the [`Waits`]. It does while a step settles, so that a sleep costs one wait and not two.
    pub fn counts_running_time(&self, now: RingTime) -> bool {
        matches!(self.clock_fault(now), None | Some(Safeguard::ClockSettling { .. }))
    }

    /// The fault, if any, of this node's wall clock or of ring time.
    pub fn clock_fault(&self, now: RingTime) -> Option<Safeguard> {
        let own = self.clock.unix_nanos();
        let by = Duration::from_nanos(own.abs_diff(now.unix_nanos));
        let is_ahead = own > now.unix_nanos;
        let difference = (by > self.jump_max.max(DIFFERENCE_MIN)).then_some(Safeguard::ClocksDiffer { by, is_ahead });
        match self.step() {
            jump @ Some(Safeguard::ClockJumped { .. }) => jump,
            settling => difference.or(settling),
        }
    }

    fn step(&self) -> Option<Safeguard> {
        let mut steps = self.steps.lock();
        let (origin, now) = (origin(&*self.clock), self.clock.monotonic());
        let step = distance(origin, steps.origin);
        if step > self.jump_max {
            (steps.origin, steps.last, steps.largest) = (origin, Some((step, now)), steps.largest.max(step));
        }
        let (last, since) = steps.last?;
        // Several sleeps may add up to more than one, and a correction undoes a jump.
        let moved = distance(origin, steps.trusted_origin).min(steps.largest);
        if moved > SLEEP_MAX && !seeded_bugs::is(SeededBug::TrustsAnyStep) {
            return Some(Safeguard::ClockJumped { moved });
        }
        if now.saturating_sub(since) < self.settling_time || seeded_bugs::is(SeededBug::StepNeverSettles) {
            return Some(Safeguard::ClockSettling { moved: last });
        }
        *steps = Steps::trusting(origin);
        None
    }
}

fn distance(one_nanos: i128, other_nanos: i128) -> Duration {
    Duration::from_nanos(u64::try_from(one_nanos.abs_diff(other_nanos)).unwrap_or(u64::MAX))
}

fn origin(clock: &dyn Clock) -> i128 {
    let monotonic = i128::try_from(clock.monotonic().as_nanos()).unwrap_or(i128::MAX);
    i128::from(clock.unix_nanos()) - monotonic
}
