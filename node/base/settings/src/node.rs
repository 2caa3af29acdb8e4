//! Settings of the node's identity, memory, sharding, replication, write-ahead log and logging.
//!
//! Owns [`IdentitySettings`], [`MemorySettings`], [`ShardSettings`], [`ReplicationSettings`], [`WalSettings`],
//! [`LogSettings`] and [`SelfTracingSettings`].

use std::path::PathBuf;

use serde::Serialize;

use crate::problem::Problems;
use crate::quantity::{ByteSize, Period};
use crate::section::{named, section};
use crate::span_metrics::remote_write::host_and_port;

section! {
    /// The cluster's name and the data directory.
    pub struct IdentitySettings {
        /// Name of the cluster, stored beside its blocks at bootstrap: a node with another cluster name does not join
        /// it and does not start.
        cluster: String = String::from("vivace"),
        /// Folder of everything this node keeps on disk.
        data_dir: PathBuf = PathBuf::from("./data"),
    }
}

section! {
    /// Memory budgets. Each counts the bytes held, not the allocator's usage. An absent budget is a share of the process's
    /// memory limit, as the manual's page on sizing shows.
    pub struct MemorySettings {
        /// Memory for the spans that are not in a block yet. When it is full, senders get 429.
        #[serde(skip_serializing_if = "Option::is_none")]
        heads: Option<ByteSize> = None,
        /// Memory for the decompressed requests that are not answered yet. When it is full, senders get 429.
        #[serde(skip_serializing_if = "Option::is_none")]
        in_flight: Option<ByteSize> = None,
        /// The part of `in_flight` that one shard may hold.
        #[serde(skip_serializing_if = "Option::is_none")]
        in_flight_per_shard: Option<ByteSize> = None,
        /// Indexes and filters of blocks.
        #[serde(skip_serializing_if = "Option::is_none")]
        block_cache: Option<ByteSize> = None,
        /// Cache of the columns that queries have read, encoded and decoded.
        #[serde(skip_serializing_if = "Option::is_none")]
        column_cache: Option<ByteSize> = None,
        /// Memory that all queries of this node may hold together; a query that does not fit is refused.
        #[serde(skip_serializing_if = "Option::is_none")]
        queries: Option<ByteSize> = None,
        /// Counters of metrics from spans, and the recent spans kept for the service graph.
        #[serde(skip_serializing_if = "Option::is_none")]
        span_metrics: Option<ByteSize> = None,
        /// The counts of live spans and the sums of block summaries, which queries share.
        #[serde(skip_serializing_if = "Option::is_none")]
        summaries: Option<ByteSize> = None,
    }
}

section! {
    /// Sharding.
    pub struct ShardSettings {
        /// Number of shards at bootstrap, a power of two. Two suit one node of two to four cores. While shards do not
        /// follow the nodes, a cluster with `listen.peer` splits them until it has this many.
        count: u32 = 2,
        /// Whether a cluster with `listen.peer` keeps one shard for each active node, and at least two.
        #[serde(skip_serializing_if = "Clone::clone")]
        follow_nodes: bool = true,
    }
}

section! {
    /// How batches become log entries.
    pub struct ReplicationSettings {
        /// How long the leader waits for more batches while an entry is in flight.
        linger: Period = Period::millis(10),
        /// A fixed interval at which a busy node forwards and proposes batches together. It saves CPU, and senders
        /// wait for it. Absent: only small requests wait, for 8 ms at most unless CPU is short. 0s: none waits.
        #[serde(skip_serializing_if = "Option::is_none")]
        tick: Option<Period> = None,
        /// Uncompressed bytes at which the leader proposes without waiting.
        batch_bytes: ByteSize = ByteSize::mib(1),
    }
}

section! {
    /// The segmented log that all groups of this node share.
    pub struct WalSettings {
        /// Size of one pre-written, recycled segment file.
        segment_bytes: ByteSize = ByteSize::mib(32),
        /// Disk the log may take. Above 70 % of it, live spans are flushed early. Above 85 %, new spans are refused
        /// with 503.
        quota_bytes: ByteSize = ByteSize::gib(8),
        /// How often the log is scrubbed, to find damage while its spans are still in memory. 0s: never.
        scrub_interval: Period = Period::secs(600),
        /// Bytes per second that scrubbing reads.
        scrub_rate: ByteSize = ByteSize::mib(8),
    }
}

/// The valid plain log levels.
const LOG_LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// Form of the log lines on stderr.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    Text,
    Json,
}

named! { LogFormat { Text = "text", Json = "json", } }

section! {
    /// The node's own logging.
    pub struct LogSettings {
        /// Lowest level that is printed: error, warn, info, debug or trace, or directives such as `info,shard=debug`.
        level: String = String::from("info"),
        /// text or json.
        format: LogFormat = LogFormat::Text,
        /// Lines of one kind per minute; further ones are counted and summed up.
        repeats_per_minute: u32 = 20,
        /// Queries that take this long or longer get a JSON line on stdout; 0s for all. Absent: none.
        #[serde(skip_serializing_if = "Option::is_none")]
        queries_slower_than: Option<Period> = None,
    }
}

section! {
    /// The node's traces of its own queries, flushes and jobs.
    pub struct SelfTracingSettings {
        /// The OTLP/HTTP receiver of these traces, such as `http://collector:4318`. Absent: the node makes none.
        #[serde(skip_serializing_if = "Option::is_none")]
        endpoint: Option<String> = None,
    }
}

impl IdentitySettings {
    pub(crate) fn check(&self, problems: &mut Problems) {
        let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if !(1..=63).contains(&self.cluster.len()) || !self.cluster.bytes().all(allowed) {
            problems.add("cluster", "must be 1 to 63 of a-z, 0-9 and -");
        }
        problems.required("data_dir", &self.data_dir);
    }
}

impl MemorySettings {
    pub(crate) fn check(&self, problems: &mut Problems) {
        for (field, written, least) in [
            ("heads", self.heads, ByteSize::mib(16)),
            ("in_flight", self.in_flight, ByteSize::mib(1)),
            ("in_flight_per_shard", self.in_flight_per_shard, ByteSize::mib(1)),
            ("block_cache", self.block_cache, ByteSize::mib(1)),
            ("column_cache", self.column_cache, ByteSize::mib(1)),
            ("queries", self.queries, ByteSize::mib(1)),
            ("span_metrics", self.span_metrics, ByteSize::mib(1)),
            ("summaries", self.summaries, ByteSize::mib(1)),
        ] {
            if let Some(written) = written {
                problems.at_least(field, written, least);
            }
        }
        if let (Some(all), Some(of_one)) = (self.in_flight, self.in_flight_per_shard)
            && all < of_one
        {
            problems.add("in_flight_per_shard", "must not be above in_flight");
        }
    }
}

impl ShardSettings {
    pub(crate) fn check(&self, problems: &mut Problems) {
        if !self.count.is_power_of_two() || self.count > 1024 {
            problems.add("count", "must be a power of two from 1 to 1024");
        }
    }
}

impl ReplicationSettings {
    /// Zero without a tick.
    pub fn tick_duration(&self) -> std::time::Duration {
        self.tick.map(|tick| tick.duration()).unwrap_or_default()
    }

    pub(crate) fn check(&self, problems: &mut Problems) {
        problems.at_most("linger", self.linger, Period::secs(1));
        if let Some(tick) = self.tick {
            problems.at_most("tick", tick, Period::secs(1));
        }
        problems.between("batch_bytes", self.batch_bytes, ByteSize::kib(1), ByteSize::mib(4));
    }
}

impl WalSettings {
    pub(crate) fn check(&self, problems: &mut Problems) {
        // Two of the largest entries, 4 MiB each.
        problems.between("segment_bytes", self.segment_bytes, ByteSize::mib(8), ByteSize::gib(1));
        if !self.segment_bytes.0.is_multiple_of(4096) {
            problems.add("segment_bytes", "must be a multiple of 4 KiB");
        }
        // Two segments are held back for votes and seals, so fewer than eight would leave little for spans.
        if self.quota_bytes.0 / 8 < self.segment_bytes.0 {
            problems.add("quota_bytes", "must be at least eight segments");
        }
        if self.scrub_interval != Period::secs(0) {
            problems.at_least("scrub_interval", self.scrub_interval, Period::secs(1));
        }
        problems.at_least("scrub_rate", self.scrub_rate, ByteSize::kib(64));
    }
}

impl LogSettings {
    pub(crate) fn check(&self, problems: &mut Problems) {
        // `telemetry` validates directives, because their syntax is that of `tracing-subscriber`.
        let is_level = |name| self.level.eq_ignore_ascii_case(name);
        if self.level.trim().is_empty() {
            problems.add("level", "is missing: use error, warn, info, debug or trace");
        } else if !self.level.contains(['=', ',']) && !LOG_LEVELS.into_iter().any(is_level) {
            problems.add(
                "level",
                format!("{:?} is not a level: use error, warn, info, debug or trace", self.level),
            );
        }
        problems.at_least_one("repeats_per_minute", self.repeats_per_minute);
    }
}

impl SelfTracingSettings {
    pub(crate) fn is_default(&self) -> bool {
        self.endpoint.is_none()
    }

    /// `None` without a valid endpoint.
    pub fn host_and_port(&self) -> Option<(&str, u16)> {
        host_and_port(self.endpoint.as_ref()?)
    }

    pub(crate) fn check(&self, problems: &mut Problems) {
        if self.endpoint.is_some() && self.host_and_port().is_none() {
            problems.add(
                "endpoint",
                "must be a URL such as http://collector:4318; credentials go into OTEL_EXPORTER_OTLP_HEADERS",
            );
        }
    }
}
