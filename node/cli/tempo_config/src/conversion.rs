//! Converts Tempo's values into those of the settings: Go's durations, bare numbers of bytes, and the meanings of 0.
//!
//! **Always holds:** a duration is never rounded down, and a value with a placeholder is never copied.

use std::time::Duration;

use serde_json::Value;
use settings::{ByteSize, Period};

use crate::filters;
use crate::keys::Outcome;
use crate::yaml::has_placeholder;

pub(crate) const HAS_PLACEHOLDER: &str = "has a placeholder or a template: put the value into the output";
pub(crate) const KEEPS_DEFAULT: &str = "Vivace's default applies, which is at least as high";

/// Nanoseconds per unit. Go's durations end at hours; those of Prometheus, which overrides use, go on to years.
const UNITS: [(&str, u128); 10] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
    ("d", 86_400_000_000_000),
    ("w", 604_800_000_000_000),
    ("y", 31_536_000_000_000_000),
];

#[derive(Debug, Clone, Copy)]
pub(crate) enum Conversion {
    /// The settings have the same form.
    Same,
    /// A scalar as text.
    Text,
    Flag,
    InvertedFlag,
    /// A limit in bytes; 0 is unlimited.
    Bytes,
    /// A limit; 0 is unlimited.
    Count,
    /// A limit that is only worth setting above this default.
    CountAbove(u64),
    /// 0 means that the key is not set.
    Duration,
    /// Tempo's words, each with ours.
    Choice(&'static [(&'static str, &'static str)]),
    Processors,
    FilterPolicies,
}

impl Conversion {
    /// The value for the settings, or the outcome of a key that gives none.
    pub(crate) fn apply(self, value: &Value) -> Result<Value, Outcome> {
        if has_placeholder(value) {
            return Err(Outcome::unsupported(HAS_PLACEHOLDER));
        }
        if value == "" {
            return Err(Outcome::unnecessary("has no value"));
        }
        let converted = match self {
            Self::Same => Some(value.clone()),
            Self::Text => text(value).map(Value::from),
            Self::Flag => flag(value).map(Value::from),
            Self::InvertedFlag => flag(value).map(|is_set| Value::from(!is_set)),
            Self::Bytes => limit(value)?.map(|bytes| ByteSize(bytes).to_string().into()),
            Self::Count => limit(value)?.map(Value::from),
            Self::CountAbove(default) => match limit(value)? {
                Some(count) if count <= default => {
                    return Err(Outcome::translated("", KEEPS_DEFAULT));
                }
                count => count.map(Value::from),
            },
            Self::Duration => match duration(value) {
                Some(Duration::ZERO) => return Err(Outcome::unnecessary("0 leaves the default")),
                duration => duration.map(|duration| Period(duration).to_string().into()),
            },
            Self::Choice(words) => words
                .iter()
                .find(|(theirs, _)| value == theirs)
                .map(|(_, ours)| Value::from(*ours)),
            // TraceQL metrics need no processor in Vivace.
            Self::Processors => value
                .as_array()
                .map(|names| names.iter().filter(|name| *name != "local-blocks").cloned().collect()),
            Self::FilterPolicies => Some(filters::translate(value)?),
        };
        converted.ok_or_else(|| Outcome::unsupported("the value is not understood"))
    }
}

fn limit(value: &Value) -> Result<Option<u64>, Outcome> {
    match whole_number(value) {
        Some(0) => Err(Outcome::unsupported(
            "Vivace has no unlimited value, so its default limit applies",
        )),
        number => Ok(number),
    }
}

pub(crate) fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

pub(crate) fn flag(value: &Value) -> Option<bool> {
    value.as_bool().or_else(|| value.as_str()?.parse().ok())
}

/// Also reads `15_000_000`, and `1.5e+07`, which is how Helm prints large numbers.
pub(crate) fn whole_number(value: &Value) -> Option<u64> {
    let digits = text(value)?.replace('_', "");
    let float = || {
        digits
            .parse::<f64>()
            .ok()
            .filter(|number| *number >= 0.0 && number.fract() == 0.0)
    };
    digits.parse().ok().or_else(|| float().map(|number| number as u64))
}

/// Reads `336h`, `1h30m`, `1.5h`, `30d` or `0`.
pub(crate) fn duration(value: &Value) -> Option<Duration> {
    let whole = text(value).filter(|text| !text.is_empty())?;
    if whole == "0" {
        return Some(Duration::ZERO);
    }
    let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
    let mut rest = whole.as_str();
    let mut nanos: u128 = 0;
    while !rest.is_empty() {
        let (number, after_number) = rest.split_at(rest.find(|character| !is_numeric(character))?);
        let (unit, after_unit) = after_number.split_at(after_number.find(is_numeric).unwrap_or(after_number.len()));
        let (_, scale) = UNITS.iter().find(|(name, _)| *name == unit)?;
        let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
        let mantissa: u128 = format!("{integer}{fraction}").parse().ok()?;
        let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
        nanos = nanos.checked_add(mantissa.checked_mul(*scale)?.div_ceil(divisor))?;
        rest = after_unit;
    }
    u64::try_from(nanos).ok().map(Duration::from_nanos)
}

/// The parts of a URL that can be printed.
#[derive(Debug)]
pub(crate) struct PublicUrl {
    pub url: String,
    pub had_userinfo: bool,
    pub had_query: bool,
}

/// Removes the userinfo, the query and the fragment. `None` if it is unclear where the userinfo ends.
pub(crate) fn public_url(url: &str) -> Option<PublicUrl> {
    let (scheme, rest) = url
        .split_once("://")
        .filter(|(scheme, _)| ["http", "https"].contains(scheme))?;
    let (userinfo, location) = rest.rsplit_once('@').unwrap_or(("", rest));
    if userinfo.contains(['/', '?', '#']) {
        return None;
    }
    let (public, query) = location.split_once(['?', '#']).unwrap_or((location, ""));
    Some(PublicUrl {
        url: format!("{scheme}://{public}"),
        had_userinfo: !userinfo.is_empty(),
        had_query: !query.is_empty(),
    })
}
