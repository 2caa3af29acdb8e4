//! A node's answer to `/api/export?arrived_since=`: the times for which an export's files may be out of date.

use serde::{Deserialize, Serialize};

/// All times are Unix nanoseconds. Ranges include both ends, and may cover more than has arrived.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Arrivals {
    /// The `arrived_since` of the next request.
    pub cursor: u64,
    /// The times of the spans that have arrived.
    pub spans: Vec<(u64, u64)>,
    /// The times of those that may be late events or other parts of earlier spans.
    pub parts: Vec<(u64, u64)>,
    /// Retention may have deleted spans before this time.
    pub retained_from: u64,
    /// Thinning may have deleted spans before this time.
    pub thinned_until: u64,
    /// Whether the tenant has `erase` rules.
    pub is_erasing: bool,
}
