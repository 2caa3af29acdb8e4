//! The forms of a time on the command line, which every command shares: `now`, an age such as `7d`, RFC 3339, or a
//! Unix time. As in the HTTP API, the unit of a number follows from its magnitude.

use anyhow::{Context as _, Result, ensure};
use jiff::{SignedDuration, Timestamp};
use settings::Period;

/// The present, in whole seconds.
pub(crate) fn now() -> Timestamp {
    Timestamp::from_second(Timestamp::now().as_second()).expect("the present is in range")
}

pub(crate) fn instant(text: &str) -> Result<Timestamp> {
    parse(text, now())
}

/// A time as its distance from the present, for a `--since` that the node counts back from its own clock.
pub(crate) fn age(text: &str) -> Result<Period> {
    text.parse().or_else(|_| age_at(text, now()))
}

fn age_at(text: &str, now: Timestamp) -> Result<Period> {
    let seconds = now.as_second() - parse(text, now)?.as_second();
    ensure!(seconds > 0, "expected a time in the past");
    // The clock moves on before the node reads its own.
    Ok(format!("{}s", seconds + 1).parse()?)
}

fn parse(text: &str, now: Timestamp) -> Result<Timestamp> {
    let time = if text == "now" {
        Some(now)
    } else if let Ok(age) = text.parse::<Period>() {
        now.saturating_sub(age.duration()).ok()
    } else {
        unix_time(text).or_else(|| text.parse().ok())
    };
    let time = time.context("expected a time such as 2026-01-31T12:00:00Z, unix seconds, or an age such as 7d")?;
    Ok(time.max(Timestamp::UNIX_EPOCH))
}

fn unix_time(text: &str) -> Option<Timestamp> {
    let (whole, fraction) = match text.parse::<u64>() {
        Ok(whole) => (whole, 0.0),
        Err(_) => {
            let number = text
                .parse::<f64>()
                .ok()
                .filter(|number| text.contains('.') && *number >= 0.0)?;
            (number as u64, number.fract())
        }
    };
    let unit_nanos: u32 = match whole {
        0..100_000_000_000 => 1_000_000_000,
        100_000_000_000..100_000_000_000_000 => 1_000_000,
        100_000_000_000_000..100_000_000_000_000_000 => 1_000,
        _ => 1,
    };
    let time = Timestamp::from_nanosecond(i128::from(whole) * i128::from(unit_nanos)).ok()?;
    let rest = SignedDuration::from_nanos((fraction * f64::from(unit_nanos)) as i64);
    time.checked_add(rest).ok()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_form_names_the_same_time() {
        let now: Timestamp = "2025-12-22T12:40:00Z".parse().unwrap();
        for text in [
            "2h",
            "2025-12-22T10:40:00Z",
            "2025-12-22T11:40:00+01:00",
            "1766400000",
            "1766400000.0",
            "1766400000000",
            "1766400000000000",
            "1766400000000000000",
        ] {
            assert_eq!(parse(text, now).unwrap().as_second(), 1_766_400_000, "{text}");
            assert_eq!(age_at(text, now).unwrap().to_string(), "2h1s", "{text}");
        }
        for text in [
            "",
            "yesterday",
            "2026-02-31T00:00:00Z",
            "2026-01-01T00:00:00",
            "-1",
            "1e9",
        ] {
            assert!(parse(text, now).is_err(), "{text}");
        }
        assert!(age_at("2030-01-01T00:00:00Z", now).is_err());
    }

    #[test]
    fn every_command_takes_every_form_under_both_names() {
        for command in [
            "query {}",
            "changes",
            "export --to out",
            "import tempo --from in",
            "import jaeger --from http://localhost",
            "import zipkin --from http://localhost",
        ] {
            for (from, to) in [("--start", "--end"), ("--since", "--until"), ("--since", "--end")] {
                for time in ["2h", "2025-12-22T10:40:00Z", "1766400000"] {
                    for line in [
                        format!("vivace {command} {from} {time}"),
                        format!("vivace {command} {from} {time} {to} now"),
                    ] {
                        let parsed = Cli::try_parse_from(line.split(' '));
                        assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
                    }
                }
            }
        }
    }
}
