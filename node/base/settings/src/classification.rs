//! A tenant's overrides of the rules for health checks and failures.

use conventions::StatusCode;
use serde::{Deserialize, Deserializer, Serialize};

use crate::problem::Problems;

/// Every distinct span name is compared with each pattern.
const ENTRIES_MAX: usize = 64;

/// In operations, `*` stands for any text. Codes are HTTP's numbers or gRPC's names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Classification {
    /// Operations that are health checks, besides the built-in ones.
    #[serde(deserialize_with = "texts", skip_serializing_if = "Vec::is_empty")]
    pub health_checks: Vec<String>,
    /// Operations that are requests, although they look like health checks.
    #[serde(deserialize_with = "texts", skip_serializing_if = "Vec::is_empty")]
    pub not_health_checks: Vec<String>,
    /// Status codes that are always failures.
    #[serde(deserialize_with = "texts", skip_serializing_if = "Vec::is_empty")]
    pub failure_codes: Vec<String>,
    /// Status codes that never are.
    #[serde(deserialize_with = "texts", skip_serializing_if = "Vec::is_empty")]
    pub success_codes: Vec<String>,
}

/// A list in which numbers need no quotes. A key without a value is an empty list.
fn texts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "a text or a number is expected")]
    enum Entry {
        Number(u64),
        Text(String),
    }

    let entries = Option::<Vec<Entry>>::deserialize(deserializer)?.into_iter().flatten();
    Ok(Vec::from_iter(entries.map(|entry| match entry {
        Entry::Number(number) => number.to_string(),
        Entry::Text(text) => text,
    })))
}

impl Classification {
    pub(crate) fn check(&self, problems: &mut Problems) {
        let operations = [
            ("health_checks", &self.health_checks),
            ("not_health_checks", &self.not_health_checks),
        ];
        let codes = [
            ("failure_codes", &self.failure_codes),
            ("success_codes", &self.success_codes),
        ];
        for (field, list) in operations.into_iter().chain(codes) {
            if list.len() > ENTRIES_MAX {
                problems.add(
                    &format!("classification.{field}"),
                    format!("has more than {ENTRIES_MAX} entries"),
                );
            }
        }
        for (field, list) in codes {
            for (at, _) in list
                .iter()
                .enumerate()
                .filter(|(_, code)| StatusCode::parse(code).is_none())
            {
                problems.add(
                    &format!("classification.{field}[{at}]"),
                    "must be an HTTP status such as 429, or a gRPC status such as NOT_FOUND",
                );
            }
        }
        let failures = Vec::from_iter(self.failure_codes.iter().filter_map(|code| StatusCode::parse(code)));
        let successes = self.success_codes.iter().filter_map(|code| StatusCode::parse(code));
        for code in successes.filter(|code| failures.contains(code)) {
            problems.add(
                "classification.success_codes",
                format!("{code} is also among failure_codes"),
            );
        }
    }
}
