//! Human-readable formats of timestamps and durations.

/// Nanoseconds since the epoch as `2023-11-14T22:13:20.123Z`.
pub(crate) fn instant(unix_nanos: u64) -> String {
    let time = jiff::Timestamp::from_nanosecond(unix_nanos.into()).expect("u64 nanoseconds end before the year 9999");
    format!("{time:.3}")
}

/// A duration with about three significant digits: `1.5s`, `230ms`, `12.3µs`.
pub(super) fn duration(nanos: u64) -> String {
    let shown = |value: f64, unit: &str| {
        let digits = if value < 10.0 {
            2
        } else if value < 100.0 {
            1
        } else {
            0
        };
        let text = format!("{value:.digits$}");
        let text = if digits > 0 {
            text.trim_end_matches('0').trim_end_matches('.')
        } else {
            &text
        };
        format!("{text}{unit}")
    };
    let value = nanos as f64;
    match nanos {
        0..1_000 => format!("{nanos}ns"),
        1_000..1_000_000 => shown(value / 1e3, "µs"),
        1_000_000..1_000_000_000 => shown(value / 1e6, "ms"),
        1_000_000_000..120_000_000_000 => shown(value / 1e9, "s"),
        120_000_000_000..7_200_000_000_000 => shown(value / 60e9, "m"),
        _ => shown(value / 3600e9, "h"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instants_are_printed_as_rfc_3339() {
        for (unix_nanos, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_827_696_789_000_000, "2000-02-29T12:34:56.789Z"),
            (1_700_000_000_000_000_000, "2023-11-14T22:13:20.000Z"),
            (4_107_542_399_999_000_000, "2100-02-28T23:59:59.999Z"),
        ] {
            assert_eq!(instant(unix_nanos), text);
        }
    }

    #[test]
    fn durations_have_few_digits() {
        for (nanos, text) in [
            (0, "0ns"),
            (999, "999ns"),
            (1_500, "1.5µs"),
            (12_345, "12.3µs"),
            (230_000_000, "230ms"),
            (1_000_000_000, "1s"),
            (119_000_000_000, "119s"),
            (150_000_000_000, "2.5m"),
            (7_200_000_000_000, "2h"),
        ] {
            assert_eq!(duration(nanos), text);
        }
    }
}
