//! The usage report: the spans and bytes that each tenant sends and stores, and its size budget.
//!
//! Only types, their [`text`] and their [`savings`], shared by the node, the command line, the operator and its plugin. The JSON is that
//! of `/api/usage`; readers ignore unknown fields. Out of scope: computing the figures (`shard::usage`).

pub mod savings;
pub mod text;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The usage of some tenants, or of all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// The ring's time when the catalog was read.
    pub now_unix_ms: u64,
    pub tenants: BTreeMap<String, TenantUsage>,
    /// Absent for a caller who may not see all tenants.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterUsage>,
    /// Reasons why figures are incomplete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
}

/// The figures that add up over tenants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Totals {
    pub received: Received,
    /// Spans in blocks; live spans count once they are flushed.
    pub stored_spans: u64,
    /// Blocks and trace-id indexes in the bucket.
    pub stored_bytes: u64,
    /// Start of the earliest stored span.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_unix_ms: Option<u64>,
    /// Stored bytes that a day's spans add, before thinning and deletion.
    pub growth_bytes_per_day: u64,
    /// The size at which deletion balances this growth.
    pub plateau_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget: Option<Budget>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TenantUsage {
    #[serde(flatten)]
    pub totals: Totals,
    /// The time over which the growth was measured; below a day it is extrapolated.
    pub growth_measured_seconds: u64,
    pub retention_seconds: u64,
    /// How long spans stay at this growth: the retention, or less if a budget ends it.
    pub kept_seconds: u64,
    /// Absent unless the tenant samples at ingestion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sampling: Option<Sampling>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub breakdown: Option<Breakdown>,
}

/// A tenant's sampling at ingestion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Sampling {
    /// The percentage of traces that is kept now. Never NaN.
    pub percent: f64,
    /// The target; absent with a fixed percentage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spans_per_second: Option<u64>,
}

impl Eq for Sampling {}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterUsage {
    #[serde(flatten)]
    pub totals: Totals,
    /// Replaced and expired data that is still in the bucket.
    pub deleting_bytes: u64,
    /// Stored and deleting bytes: the listing of the prefix, without catalog checkpoints and unfinished work.
    pub bucket_bytes: u64,
}

/// Acknowledged spans and their decompressed OTLP bytes. The counts begin at each node's start; the rates are the mean
/// of the last minute.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Received {
    pub spans: u64,
    pub bytes: u64,
    pub spans_per_minute: u64,
    pub bytes_per_minute: u64,
    /// The part of the spans that sampling at ingestion has dropped.
    #[serde(skip_serializing_if = "is_zero")]
    pub sampled_out_spans: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub sampled_out_spans_per_minute: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Received {
    pub fn add(&mut self, other: &Self) {
        self.spans = self.spans.saturating_add(other.spans);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.spans_per_minute = self.spans_per_minute.saturating_add(other.spans_per_minute);
        self.bytes_per_minute = self.bytes_per_minute.saturating_add(other.bytes_per_minute);
        self.sampled_out_spans = self.sampled_out_spans.saturating_add(other.sampled_out_spans);
        self.sampled_out_spans_per_minute = self
            .sampled_out_spans_per_minute
            .saturating_add(other.sampled_out_spans_per_minute);
    }
}

/// A size budget of a tenant or of the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Budget {
    pub max_bytes: u64,
    pub state: BudgetState,
    /// The age at which spans fill the budget at the current growth. Absent if nothing grows, or, for the cluster, if
    /// the tenants level off below it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holds_seconds: Option<u64>,
    /// Bytes of the blocks with spans of the last hour, which no budget deletes.
    pub last_hour_bytes: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BudgetState {
    /// The stored bytes fit, or the next retention run makes them fit.
    #[default]
    Enforced,
    /// An hour of spans exceeds the budget, so it deletes nothing.
    TooSmall,
    /// The budget would delete a large part at once, which waits for `retention.large_drop_wait`.
    Delayed,
}

/// The stored bytes by the time of their spans, in equal intervals.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct History {
    pub start_unix_ms: u64,
    pub step_ms: u64,
    /// The first and the last interval also hold the bytes of earlier and later times.
    pub bytes: Vec<u64>,
}

/// A tenant's stored bytes in three ways. Each list has the largest first, and ends with one entry for all others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Breakdown {
    /// Whether the lists are estimated from some of the row groups.
    pub is_sampled: bool,
    /// Spans of the row groups that were read.
    pub spans_read: u64,
    pub services: Vec<Share>,
    pub span_names: Vec<Share>,
    /// `span.KEY` and `event.KEY` for attributes; the other parts of spans and blocks are in parentheses.
    pub attributes: Vec<Share>,
}

/// The name of the entry for all that a list leaves out.
pub const OTHERS: &str = "(others)";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Share {
    pub name: String,
    /// The service of a span name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    pub bytes: u64,
    /// Absent for attributes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spans: Option<u64>,
    /// The services with the most bytes of an attribute.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<Share>,
    /// Only for a span name or an attribute that one rule can drop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saving: Option<savings::Saving>,
}
