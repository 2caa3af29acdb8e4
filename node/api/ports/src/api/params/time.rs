//! Parses the timestamps that clients send: `start` and `end` of every route, including gRPC.
//!
//! A number has no unit, so the unit is inferred from its magnitude: today is 1.8 · 10⁹ in seconds, and a thousand
//! times more in each finer unit. Times from 1973 to 2500 are unambiguous in every unit.

use super::{NANOS, Params, excerpt, refuse};
use backend::api_error::ApiError;

/// Pairs of an exclusive upper bound and the unit, in nanoseconds, of numbers below it. Larger numbers are nanoseconds.
const UNITS: [(u64, u64); 3] = [
    (100_000_000_000, NANOS),
    (100_000_000_000_000, 1_000_000),
    (100_000_000_000_000_000, 1_000),
];

/// The unit of a numeric timestamp, in nanoseconds.
fn unit_of(number: u64) -> u64 {
    let unit = UNITS.iter().find(|(below, _)| number < *below);
    unit.map_or(1, |(_, nanos)| *nanos)
}

/// Converts a numeric timestamp to nanoseconds; `None` if it is out of range.
pub(crate) fn unix_nanos(number: u64) -> Option<u64> {
    number.checked_mul(unit_of(number))
}

/// Seconds of the years 2000 to 2200.
const PLAUSIBLE_SECONDS: std::ops::Range<u64> = 946_684_800..7_258_118_400;

/// Formats a timestamp of a gRPC message for [`instant`]; empty for 0, which means unset. The field is in nanoseconds,
/// so another unit is assumed only if it gives a time within [`PLAUSIBLE_SECONDS`].
pub(crate) fn text_of_nanos(unix_nanos: u64) -> String {
    let units = [1, 1_000, 1_000_000, NANOS];
    match unix_nanos {
        0 => String::new(),
        number if units.iter().any(|unit| PLAUSIBLE_SECONDS.contains(&(number / unit))) => number.to_string(),
        early => format!("{}.{:09}", early / NANOS, early % NANOS),
    }
}

/// Unix seconds, milliseconds, microseconds or nanoseconds, with or without a fraction, or RFC 3339; as nanoseconds.
#[expect(clippy::cast_possible_truncation, reason = "a cast of a float saturates")]
pub(super) fn instant(params: &Params, name: &'static str) -> Result<Option<u64>, ApiError> {
    let Some(text) = params.get(name) else { return Ok(None) };
    let invalid = || {
        refuse(format!(
            "invalid {name}: {:?} is neither a unix time in seconds, milliseconds, microseconds or nanoseconds nor an \
             RFC 3339 time of before the year 2500",
            excerpt(text)
        ))
    };
    if let Ok(number) = text.parse::<u64>() {
        return unix_nanos(number).map(Some).ok_or_else(invalid);
    }
    let fraction = text
        .parse::<f64>()
        .ok()
        .filter(|number| text.contains('.') && *number >= 0.0);
    if let Some(number) = fraction {
        let nanos = number * unit_of(number as u64) as f64;
        // Rounded to microseconds, the precision of an `f64` for present-day times.
        let micros = (nanos / 1e3).round();
        return if micros * 1e3 < u64::MAX as f64 {
            Ok(Some(micros as u64 * 1_000))
        } else {
            Err(invalid())
        };
    }
    rfc3339_nanos(text).map(Some).ok_or_else(invalid)
}

/// A time in any form as unix seconds.
pub(crate) fn unix_seconds(text: &str) -> Option<u64> {
    let params = Params::from_pairs(vec![("time", text.to_owned())]);
    instant(&params, "time").ok().flatten().map(|nanos| nanos / NANOS)
}

/// `2024-01-02T03:04:05.678Z` or with an offset, as nanoseconds since the epoch.
fn rfc3339_nanos(text: &str) -> Option<u64> {
    u64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_nanosecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<u64> {
        let params = Params::from_pairs(vec![("start", text.to_owned())]);
        instant(&params, "start").ok().flatten()
    }

    #[test]
    fn the_unit_is_inferred_from_the_magnitude() {
        let noon = 1_766_400_000 * NANOS;
        for (text, nanos) in [
            ("1766400000", noon),
            ("1766400000000", noon),
            ("1766400000000000", noon),
            ("1766400000000000000", noon),
            ("1766400000.0", noon),
            ("1766400000.25", noon + NANOS / 4),
            ("1766400000000.0", noon),
            ("1.7664e+18", noon),
            ("2025-12-22T10:40:00Z", noon),
            ("0", 0),
            ("1", NANOS),
            ("18446744073", 18_446_744_073 * NANOS),
        ] {
            assert_eq!(read(text), Some(nanos), "{text}");
        }
        for text in [
            "18446744074",
            "99999999999",
            "99999999999999999999",
            "-1",
            "x",
            "1e9",
            "1e400.0",
            "1.0e300",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn grpc_times_are_nanoseconds_unless_another_unit_is_plausible() {
        let noon = 1_766_400_000 * NANOS;
        for (number, nanos) in [
            (noon, Some(noon)),
            (noon / 1_000, Some(noon)),
            (noon / 1_000_000, Some(noon)),
            (noon / NANOS, Some(noon)),
            (0, None),
            (100 * NANOS, Some(100 * NANOS)),
            (1_500_000, Some(1_500_000)),
        ] {
            assert_eq!(read(&text_of_nanos(number)), nanos, "{number}");
        }
    }

    #[test]
    fn rfc3339_times_need_a_zone() {
        assert_eq!(rfc3339_nanos("2024-02-29T00:00:00.5Z"), Some(1_709_164_800_500_000_000));
        assert_eq!(rfc3339_nanos("1970-01-01T00:00:00Z"), Some(0));
        for bad in [
            "2024-13-01T00:00:00Z",
            "2024-02-31T00:00:00Z",
            "2023-02-29T00:00:00Z",
            "2024-04-31T00:00:00Z",
            "2024-12-32T00:00:00Z",
            "2024-01-01",
            "2024-01-01T00:00:00",
            "2024-1x-01T00:00:00Z",
            "",
            "T:Z",
            "é",
        ] {
            assert_eq!(rfc3339_nanos(bad), None, "{bad}");
        }
    }
}
