//! The uniform wording of a limit in messages: its setting and its value.
//!
//! A rejection or truncation message states the excess and then the limit; [`Limit`] is the second half of that
//! sentence.
//! Out of scope: the limits themselves (`settings`).

use std::fmt;

/// A limit that was reached. Prints as `limit trace_spans_max 50,000`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    /// The limit's name in the settings file; empty if the limit is not configurable.
    pub setting: &'static str,
    pub max: u64,
}

impl Limit {
    /// A configurable limit.
    pub fn new(setting: &'static str, max: u64) -> Self {
        Self { setting, max }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.setting {
            "" => write!(f, "fixed limit {}", GroupedDigits(self.max)),
            setting => write!(f, "limit {setting} {}", GroupedDigits(self.max)),
        }
    }
}

/// A number with its digits in groups of three: `81,234`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupedDigits(pub u64);

impl fmt::Display for GroupedDigits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.0.to_string();

        for (at, digit) in digits.chars().enumerate() {
            if at > 0 && (digits.len() - at).is_multiple_of(3) {
                f.write_str(",")?;
            }
            write!(f, "{digit}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_are_grouped_by_three() {
        for (number, text) in [
            (0, "0"),
            (12, "12"),
            (999, "999"),
            (1_000, "1,000"),
            (81_234, "81,234"),
            (100_000, "100,000"),
            (1_048_576, "1,048,576"),
            (u64::MAX, "18,446,744,073,709,551,615"),
        ] {
            assert_eq!(GroupedDigits(number).to_string(), text);
        }
    }

    #[test]
    fn a_limit_has_a_name_and_a_value() {
        assert_eq!(
            Limit::new("trace_spans_max", 50_000).to_string(),
            "limit trace_spans_max 50,000"
        );
        assert_eq!(Limit::new("", 1 << 20).to_string(), "fixed limit 1,048,576");
    }
}
