//! Load signals for autoscaling.

use serde::{Deserialize, Serialize};

/// A node's load, as the autoscaler reads it.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Signals {
    /// Age of these measurements.
    pub age_seconds: u64,
    pub ingest_bytes_per_second: u64,
    pub ingest_requests_per_second: u64,
    /// Spans per second that were refused because the node is full, not because a tenant is over its limit.
    pub rejected_spans_per_second: u64,
    /// Thousandths of a CPU.
    pub cpu_millis: u64,
    /// The part of `cpu_millis` that receives, forwards and replicates, without queries and jobs.
    pub foreground_cpu_millis: u64,
    /// The part of `cpu_millis` that merges and indexes.
    pub job_cpu_millis: u64,
    pub memory_bytes: u64,
    /// The part of `memory_bytes` in caches, which fill up on any number of nodes.
    pub cache_bytes: u64,
    /// The part of `memory_bytes` that running queries hold.
    pub query_memory_bytes: u64,
    /// Usage of the log's disk quota, in percent.
    pub wal_percent: u64,
    /// Queries that wait behind the node's limit, not behind their tenant's.
    pub query_queue: u64,
}
