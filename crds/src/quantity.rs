//! Durations and byte sizes in the notation of the resources: `14d`, `1h30m`, `50Gi`, `1.5Ti`.
//!
//! Owns [`Period`] and [`Size`]: text that the schema has already checked, with the arithmetic beside it. Text stays as
//! it was written, so that it round-trips.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use k8s_openapi::jiff::fmt::friendly::SpanParser;
use k8s_openapi::jiff::{Span, SpanRelativeTo};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// A length of time: whole numbers with the units y, w, d, h, m and s, the largest first. A day is 24 hours, and a
/// year 365 days.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Period(pub String);

/// A number of bytes: a number with a unit of Kubernetes (Ki, Mi, Gi, Ti, Pi, k, M, G, T, P), or a whole number.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Size(pub String);

/// Text that is not a quantity. It can only come from an object that was not validated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a quantity: use a number and a unit, as in 14d, 1h30m or 1.5Ti")]
pub struct QuantityError(pub String);

/// Six digits at most: 999,999 weeks still fit in 64 bits of nanoseconds' seconds, and in CEL's integers.
const PERIOD_PATTERN: &str = "^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?\
                              ((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$";
/// No size is zero, and a fraction needs a unit. Twelve digits of Pi do not fit in 64 bits: [`Size::bytes`] refuses what
/// the pattern lets through.
const SIZE_PATTERN: &str = "^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))\
                            (Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$";

impl Period {
    pub fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// The length; an error for text that the schema would have refused.
    pub fn duration(&self) -> Result<Duration, QuantityError> {
        let span = SpanParser::new().parse_span(&self.0).ok();
        let in_days = |span: Span| {
            span.years(0)
                .try_days(span.get_days() + 365 * i32::from(span.get_years()))
                .ok()
        };
        let length = span.and_then(|span| in_days(span)?.to_duration(SpanRelativeTo::days_are_24_hours()).ok());
        let length = length.and_then(|length| Duration::try_from(length).ok());
        length.ok_or_else(|| QuantityError(self.0.clone()))
    }
}

impl Size {
    pub fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// The bytes, rounded up as by Kubernetes; an error for text that the schema would have refused and for more than 64 bits.
    pub fn bytes(&self) -> Result<u64, QuantityError> {
        let wrong = || QuantityError(self.0.clone());
        let (number, unit) = self
            .0
            .split_at(self.0.find(char::is_alphabetic).unwrap_or(self.0.len()));
        let scale: u128 = match unit {
            "" => 1,
            "k" => 1_000,
            "M" => 1_000_000,
            "G" => 1_000_000_000,
            "T" => 1_000_000_000_000,
            "P" => 1_000_000_000_000_000,
            "Ki" => 1 << 10,
            "Mi" => 1 << 20,
            "Gi" => 1 << 30,
            "Ti" => 1 << 40,
            "Pi" => 1 << 50,
            _ => return Err(wrong()),
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits: u64 = format!("{whole}{fraction}").parse().map_err(|_| wrong())?;
        let places = u32::try_from(fraction.len()).map_err(|_| wrong())?;
        let divisor = 10_u128.checked_pow(places).ok_or_else(wrong)?;
        u64::try_from((u128::from(digits) * scale).div_ceil(divisor)).map_err(|_| wrong())
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl JsonSchema for Period {
    fn inline_schema() -> bool {
        true
    }
    fn schema_name() -> Cow<'static, str> {
        "Period".into()
    }
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "pattern": PERIOD_PATTERN, "minLength": 2, "maxLength": 35})
    }
}

impl JsonSchema for Size {
    fn inline_schema() -> bool {
        true
    }
    fn schema_name() -> Cow<'static, str> {
        "Size".into()
    }
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "pattern": SIZE_PATTERN, "maxLength": 18})
    }
}
