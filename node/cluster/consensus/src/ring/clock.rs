//! Cluster time, also called the ring's time: wall time as its leader stamps it on every command, forced to never go
//! backwards. The leader keeps any single wrong clock from affecting it (`datastore`).

use catalog::RingTime;

/// A larger step counts as a jump. Equals the grace period of deleted objects, so a smaller clock error cannot delete
/// anything too early.
pub const JUMP_NANOS: u64 = 3_600 * 1_000_000_000;

/// The ring's clock. The leader stamps at least one command per minute, so a correct clock never jumps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RingClock {
    /// Nanoseconds since the Unix epoch; 0 before the first command.
    pub unix_nanos: u64,
    /// The time after the last jump; `None` if there was none.
    pub jumped_to_unix_nanos: Option<u64>,
}

impl RingClock {
    /// Advances to a command's timestamp. An older timestamp, from a leader whose clock is behind, changes nothing.
    pub(crate) fn advance(&mut self, stamp_unix_nanos: u64) {
        if stamp_unix_nanos <= self.unix_nanos {
            return;
        }
        let is_first = self.unix_nanos == 0;
        if !is_first && stamp_unix_nanos - self.unix_nanos > JUMP_NANOS {
            self.jumped_to_unix_nanos = Some(stamp_unix_nanos);
        }
        self.unix_nanos = stamp_unix_nanos;
    }

    /// An operator's correction, in either direction. It counts as a jump.
    pub(crate) fn reset(&mut self, unix_nanos: u64) {
        *self = Self {
            unix_nanos,
            jumped_to_unix_nanos: Some(unix_nanos),
        };
    }

    /// Whether the clock may be used for age-based decisions, such as deletion.
    pub fn is_trusted(&self) -> bool {
        self.jumped_to_unix_nanos
            .is_none_or(|jump| self.unix_nanos.saturating_sub(jump) >= JUMP_NANOS)
    }

    pub fn now(&self) -> RingTime {
        RingTime {
            unix_nanos: self.unix_nanos,
            is_trusted: self.is_trusted(),
        }
    }
}
