//! The state of metrics from spans and of their remote write.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The state of one node's span metrics generator.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SpanMetricsView {
    pub label_sets: u64,
    /// Label sets that were merged into the overflow series because of the cardinality limit.
    pub overflowed: u64,
    pub receivers: Vec<ReceiverView>,
    /// By tenant id; empty in versions without per-tenant statistics.
    pub tenants: BTreeMap<String, TenantMetricsView>,
}

/// Span metrics statistics of one tenant.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TenantMetricsView {
    pub label_sets: u64,
    pub overflowed: u64,
    /// Time of the last successful remote write, if any.
    pub last_written: Option<Timestamp>,
}

/// The state of a remote-write receiver.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReceiverView {
    pub name: String,
    /// The tenant that owns the receiver; `None` if it serves all tenants.
    pub tenant: Option<String>,
    /// Time of the last successful write.
    pub last_written_ms: Option<u64>,
    /// The receiver's error message.
    pub problem: Option<String>,
}
