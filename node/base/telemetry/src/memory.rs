//! The gauges that attribute a node's memory: `vivace_memory_bytes` by owner, beside the allocator's own figures.
//!
//! Out of scope: who the owners are (`datastore::memory_gauges`), and the memory limit (`process::memory`).

use std::sync::OnceLock;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::metrics::encode_values;

/// The allocator's view of the heap, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AllocatorStats {
    /// Allocated and not returned to the allocator's arenas.
    pub allocated: u64,
    /// The part of `allocated` that is freed, and that threads keep for their next allocations.
    pub thread_caches: u64,
    /// Also the allocator's metadata, the unused parts of pages, and freed pages that it has not returned yet.
    pub resident: u64,
}

static ALLOCATOR: OnceLock<fn() -> Option<AllocatorStats>> = OnceLock::new();

/// Sets the source of the allocator's figures, once at startup. Only the program knows its allocator.
pub fn set_allocator(stats: fn() -> Option<AllocatorStats>) {
    ALLOCATOR.get_or_init(|| stats);
}

/// Encodes the bytes of each owner, and as the owner `other` the allocated bytes that none of them claims.
pub fn encode(encoder: &mut DescriptorEncoder<'_>, owners: &[(&str, u64)], anonymous: u64) -> std::fmt::Result {
    let allocator = ALLOCATOR.get().and_then(|stats| stats()).unwrap_or_default();
    let thread_caches = ("thread_caches", allocator.thread_caches);
    let owned = owners.iter().chain([&thread_caches]).map(|(_, bytes)| bytes).sum();
    let other = ("other", allocator.allocated.saturating_sub(owned));
    let help = "Heap bytes by owner; `other` is the allocated rest";
    let mut family = encoder.encode_descriptor("memory_bytes", help, None, MetricType::Gauge)?;
    for &(owner, bytes) in owners.iter().chain([&thread_caches, &other]) {
        let gauge = ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX));
        gauge.encode(family.encode_family(&[("owner", owner)])?)?;
    }
    let totals = [
        (
            "memory_allocated_bytes",
            "Heap bytes in use according to the allocator; 0 in a build without jemalloc",
            allocator.allocated,
        ),
        (
            "memory_allocator_resident_bytes",
            "Bytes of the pages that the allocator holds, used or not; 0 in a build without jemalloc",
            allocator.resident,
        ),
        (
            "memory_anonymous_bytes",
            "Resident bytes of the process that no file backs, according to the kernel",
            anonymous,
        ),
    ];
    encode_values(encoder, &totals, &[])
}

#[cfg(test)]
mod tests {
    use prometheus_client::collector::Collector;

    use super::*;
    use crate::metrics::Metrics;

    #[derive(Debug)]
    struct TwoOwners;

    impl Collector for TwoOwners {
        fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
            encode(&mut encoder, &[("a", 30), ("b", 50)], 140)
        }
    }

    #[test]
    fn the_owners_add_up_to_the_allocated_bytes() {
        set_allocator(|| {
            Some(AllocatorStats {
                allocated: 100,
                thread_caches: 5,
                resident: 120,
            })
        });
        let metrics = Metrics::new();
        metrics.register(|registry| registry.register_collector(Box::new(TwoOwners)));
        let page = metrics.encode();
        let samples: Vec<_> = page
            .lines()
            .filter_map(|line| line.strip_prefix("vivace_memory_"))
            .collect();
        let expected = [
            r#"bytes{owner="a"} 30"#,
            r#"bytes{owner="b"} 50"#,
            r#"bytes{owner="thread_caches"} 5"#,
            r#"bytes{owner="other"} 15"#,
            "allocated_bytes 100",
            "allocator_resident_bytes 120",
            "anonymous_bytes 140",
        ];
        assert_eq!(samples, expected);
    }
}
