//! The part of a cell that names single spans, and its packed form. Sums do not depend on their order, because ids break ties.
//!
//! ```text
//! a bit for each field that follows:u8; total; first start, last start - first, first release;
//! per example: trace id, span id, start, duration
//! ```

use model::proto::{write_sized, write_varint};
use model::{ByteReader, SpanId, TraceId};

use crate::Text;
use crate::encoding::{read_text, shared};

/// One span. Examples are ordered by their start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Example {
    pub start_unix_nanos: u64,
    pub trace: TraceId,
    pub span: SpanId,
    pub duration_nanos: u64,
}

/// The first and the last start of some spans.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartRange {
    pub first_unix_nanos: u64,
    pub last_unix_nanos: u64,
    /// The release of the first span, if that has failed. As a label it would multiply the series of a long range.
    pub first_release: Text,
}

impl StartRange {
    pub fn add(&mut self, other: &StartRange) {
        if (other.first_unix_nanos, &other.first_release) < (self.first_unix_nanos, &self.first_release) {
            self.first_unix_nanos = other.first_unix_nanos;
            self.first_release = Text::clone(&other.first_release);
        }
        self.last_unix_nanos = self.last_unix_nanos.max(other.last_unix_nanos);
    }
}

/// Each table fills in the fields that it needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Details {
    /// The durations of statements, times their sampling weights.
    pub total_nanos: u64,
    /// In the table of errors. It outlives their examples.
    pub seen: Option<StartRange>,
    /// Of errors.
    pub earliest: Option<Example>,
    pub latest: Option<Example>,
    /// Of statements and requests.
    pub slowest: Option<Example>,
}

const HAS_TOTAL: u8 = 1;
const HAS_SEEN: u8 = 2;
/// By the order of [`Details::examples`].
const HAS_EXAMPLE: [u8; 3] = [4, 8, 16];

fn either<T>(one: Option<T>, other: Option<T>, combine: impl FnOnce(T, T) -> T) -> Option<T> {
    match (one, other) {
        (Some(one), Some(other)) => Some(combine(one, other)),
        (one, other) => one.or(other),
    }
}

impl Details {
    pub fn of_activity(start_unix_nanos: u64) -> Self {
        Self::seen_at(start_unix_nanos, Text::default())
    }

    pub fn of_error(span: Example, release: Text) -> Self {
        Self {
            earliest: Some(span),
            latest: Some(span),
            ..Self::seen_at(span.start_unix_nanos, release)
        }
    }

    fn seen_at(unix_nanos: u64, first_release: Text) -> Self {
        Self {
            seen: Some(StartRange {
                first_unix_nanos: unix_nanos,
                last_unix_nanos: unix_nanos,
                first_release,
            }),
            ..Self::default()
        }
    }

    /// `weight` is in the fixed point of [`model::weight`].
    pub fn of_statement(span: Example, weight: u64) -> Self {
        let nanos = u128::from(span.duration_nanos) * u128::from(weight) / u128::from(model::weight::ONE);
        Self {
            total_nanos: nanos.try_into().unwrap_or(u64::MAX),
            ..Self::of_request(span)
        }
    }

    pub fn of_request(span: Example) -> Self {
        Self {
            slowest: Some(span),
            ..Self::default()
        }
    }

    pub fn add(&mut self, other: &Details) {
        self.total_nanos = self.total_nanos.saturating_add(other.total_nanos);
        match (&mut self.seen, &other.seen) {
            (Some(seen), Some(other)) => seen.add(other),
            (own @ None, other) => own.clone_from(other),
            (Some(_), None) => {}
        }
        self.earliest = either(self.earliest, other.earliest, Example::min);
        self.latest = either(self.latest, other.latest, Example::max);
        self.slowest = either(self.slowest, other.slowest, |one, other| {
            std::cmp::max_by_key(one, other, |span| (span.duration_nanos, *span))
        });
    }

    fn examples(&self) -> [Option<Example>; 3] {
        [self.earliest, self.latest, self.slowest]
    }

    pub(crate) fn pack(&self, out: &mut Vec<u8>) {
        let fields = out.len();
        out.push(0);
        if self.total_nanos > 0 {
            out[fields] |= HAS_TOTAL;
            write_varint(out, self.total_nanos);
        }
        if let Some(seen) = &self.seen {
            out[fields] |= HAS_SEEN;
            write_varint(out, seen.first_unix_nanos);
            write_varint(out, seen.last_unix_nanos - seen.first_unix_nanos);
            write_sized(out, seen.first_release.as_bytes());
        }
        for (bit, example) in HAS_EXAMPLE.into_iter().zip(self.examples()) {
            let Some(example) = example else { continue };
            out[fields] |= bit;
            out.extend(example.trace.0);
            out.extend(example.span.0);
            write_varint(out, example.start_unix_nanos);
            write_varint(out, example.duration_nanos);
        }
    }

    /// `None` if the bytes are absent or malformed.
    pub(crate) fn unpack(from: &mut ByteReader<'_>) -> Option<Self> {
        let fields = from.u8()?;
        let mut details = Self::default();
        if fields & HAS_TOTAL != 0 {
            details.total_nanos = from.varint()?;
        }
        if fields & HAS_SEEN != 0 {
            let first_unix_nanos = from.varint()?;
            details.seen = Some(StartRange {
                first_unix_nanos,
                last_unix_nanos: first_unix_nanos.checked_add(from.varint()?)?,
                first_release: shared(read_text(from)?),
            });
        }
        let examples = [&mut details.earliest, &mut details.latest, &mut details.slowest];
        for (bit, example) in HAS_EXAMPLE.into_iter().zip(examples) {
            if fields & bit != 0 {
                *example = Some(Example {
                    trace: TraceId(from.array()?),
                    span: SpanId(from.array()?),
                    start_unix_nanos: from.varint()?,
                    duration_nanos: from.varint()?,
                });
            }
        }
        Some(details)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(crate) fn any_details() -> impl Strategy<Value = Details> {
        (0..3_u8, 0..4_u64, any::<u8>(), 0..4_u64).prop_map(|(table, start_unix_nanos, id, duration_nanos)| {
            let span = Example {
                start_unix_nanos,
                trace: TraceId([id; 16]),
                span: SpanId([id; 8]),
                duration_nanos,
            };
            match table {
                0 => Details::of_error(span, (id % 3).to_string().into()),
                1 => Details::of_statement(span, model::weight::ONE),
                _ => Details::of_request(span),
            }
        })
    }

    proptest! {
        #[test]
        fn a_sum_is_the_same_in_any_order_and_round_trips(mut all in prop::collection::vec(any_details(), 1..9)) {
            let sum = |all: &[Details]| {
                let mut sum = Details::default();
                all.iter().for_each(|one| sum.add(one));
                sum
            };
            let forwards = sum(&all);
            all.reverse();
            prop_assert_eq!(&sum(&all), &forwards);
            let mut packed = Vec::new();
            forwards.pack(&mut packed);
            prop_assert_eq!(Details::unpack(&mut ByteReader::new(&packed)), Some(forwards));
        }
    }
}
