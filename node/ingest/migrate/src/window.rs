//! Time ranges, and their division for search APIs that have a limit and no paging.

use std::fmt;

use jiff::Timestamp;

pub(crate) const MILLI: u64 = 1_000_000;
pub(crate) const HOUR: u64 = 3_600_000 * MILLI;

/// Unix nanoseconds from `start` up to `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    pub start: u64,
    pub end: u64,
}

impl Window {
    /// The window split at every full hour, oldest part first.
    pub fn hours(self) -> impl DoubleEndedIterator<Item = Self> {
        let hours = (self.start / HOUR..self.end.div_ceil(HOUR)).map(move |hour| Self {
            start: self.start.max(hour * HOUR),
            end: self.end.min((hour + 1).saturating_mul(HOUR)),
        });
        hours.filter(|hour| hour.start < hour.end)
    }

    /// The older and the newer half, split at a full millisecond. `None` if the window lies within one millisecond.
    pub fn halves(self) -> Option<[Self; 2]> {
        let middle = (self.start / MILLI).midpoint(self.end.div_ceil(MILLI)) * MILLI;
        (middle > self.start).then_some([Self { end: middle, ..self }, Self { start: middle, ..self }])
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", timestamp(self.start), timestamp(self.end))
    }
}

pub(crate) fn timestamp(unix_nanos: u64) -> Timestamp {
    Timestamp::from_nanosecond(unix_nanos.into()).expect("64 bits of nanoseconds end in the year 2554")
}

/// Times outside the range of the result are clamped.
pub fn unix_nanos(time: Timestamp) -> u64 {
    u64::try_from(time.as_nanosecond().max(0)).unwrap_or(u64::MAX)
}
