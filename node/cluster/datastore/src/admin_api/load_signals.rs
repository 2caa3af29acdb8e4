//! The node's load signals for autoscaling.
//!
//! Rates are computed against a sample that is at least [`INTERVAL_MIN`] old, so that two pollers do not shorten each
//! other's interval. Invariant: [`rates`] is pure, and a counter that did not move is a rate of zero.

use std::sync::atomic::Ordering;
use std::time::Duration;

use admin_protocol::Signals;
use process::CpuTime;

use super::Admin;
use crate::memory_gauges::cache_owners;

/// Rates over a shorter interval are noise.
const INTERVAL_MIN: Duration = Duration::from_secs(5);
const MILLIS_PER_CPU: u64 = 1_000;

/// Counter values at one moment of the monotonic clock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Sample {
    at: Duration,
    bytes: u64,
    requests: u64,
    spans: u64,
    shed_requests: u64,
    cpu: CpuTime,
}

/// The sample that rates are computed from, and its successor.
#[derive(Debug, Default)]
pub(crate) struct LoadSamples {
    from: Sample,
    next: Sample,
}

/// Rates per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Rates {
    bytes: u64,
    requests: u64,
    shed_spans: u64,
    cpu_millis: u64,
    foreground_cpu_millis: u64,
    job_cpu_millis: u64,
}

fn rates(from: &Sample, to: &Sample) -> Rates {
    let millis = u64::try_from(to.at.saturating_sub(from.at).as_millis()).unwrap_or(u64::MAX);
    if millis == 0 {
        return Rates::default();
    }
    let per_second = |from: u64, to: u64| to.saturating_sub(from).saturating_mul(1_000) / millis;
    // Shed requests were not decoded; assume that they are as large as the average accepted one.
    let spans_per_request = (to.spans / to.requests.max(1)).max(1);
    let shed = to.shed_requests.saturating_sub(from.shed_requests);
    let cpu_millis = |time: Duration| {
        u64::try_from(time.as_millis())
            .unwrap_or(u64::MAX)
            .saturating_mul(MILLIS_PER_CPU)
            / millis
    };
    let cpu = to.cpu.total.saturating_sub(from.cpu.total);
    Rates {
        bytes: per_second(from.bytes, to.bytes),
        requests: (to.requests.saturating_sub(from.requests) * 1_000).div_ceil(millis),
        shed_spans: (shed * spans_per_request).saturating_mul(1_000).div_ceil(millis),
        cpu_millis: cpu_millis(cpu),
        foreground_cpu_millis: cpu_millis(to.cpu.foreground_since(&from.cpu).min(cpu)),
        job_cpu_millis: cpu_millis(to.cpu.jobs_since(&from.cpu).min(cpu)),
    }
}

impl LoadSamples {
    /// The baseline sample for rates at `now`.
    fn advance(&mut self, now: &Sample) -> &Sample {
        if now.at.saturating_sub(self.next.at) >= INTERVAL_MIN {
            self.from = std::mem::replace(&mut self.next, now.clone());
        }
        &self.from
    }
}

impl Admin {
    pub(super) fn signals(&self) -> Signals {
        let metrics = &self.context.metrics;
        let now = Sample {
            at: self.context.clock.monotonic(),
            bytes: metrics.acknowledged.bytes.load(Ordering::Relaxed),
            requests: metrics.acknowledged.requests.load(Ordering::Relaxed),
            spans: metrics.acknowledged.spans.load(Ordering::Relaxed),
            shed_requests: metrics.shed_requests.load(Ordering::Relaxed),
            cpu: CpuTime::now(),
        };
        let rates = rates(self.load_samples.lock().advance(&now), &now);
        let usage = self.wal.usage();
        let quota = self.context.settings.wal.quota_bytes.bytes().max(1);
        Signals {
            age_seconds: 0,
            ingest_bytes_per_second: rates.bytes,
            ingest_requests_per_second: rates.requests,
            rejected_spans_per_second: rates.shed_spans,
            cpu_millis: rates.cpu_millis,
            foreground_cpu_millis: rates.foreground_cpu_millis,
            job_cpu_millis: rates.job_cpu_millis,
            memory_bytes: resident_bytes().unwrap_or(0),
            cache_bytes: cache_owners(&self.stored).iter().map(|(_, bytes)| bytes).sum(),
            query_memory_bytes: self.reader.memory.held(),
            wal_percent: usage.used.saturating_mul(100) / quota,
            query_queue: u64::try_from(metrics.queries_waiting_for_node.get()).unwrap_or(0),
        }
    }
}

/// The resident set size of this process, from proc(5).
fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let size = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = size.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(seconds: u64, bytes: u64, shed_requests: u64) -> Sample {
        let mut cpu = CpuTime::default();
        cpu.total = Duration::from_secs(seconds / 2);
        Sample {
            at: Duration::from_secs(seconds),
            bytes,
            requests: 10,
            spans: 3_000,
            shed_requests,
            cpu,
        }
    }

    #[test]
    fn counters_become_rates() {
        let rates = rates(&sample(10, 1_000, 1), &sample(20, 51_000, 2));
        assert_eq!((rates.bytes, rates.shed_spans, rates.cpu_millis), (5_000, 30, 500));
        assert_eq!(super::rates(&sample(10, 0, 0), &sample(10, 9, 9)), Rates::default());
    }

    #[test]
    fn frequent_polls_do_not_shorten_the_rate_interval() {
        let mut load_samples = LoadSamples::default();
        let from = |load_samples: &mut LoadSamples, seconds| load_samples.advance(&sample(seconds, 0, 0)).at.as_secs();
        assert_eq!(from(&mut load_samples, 3), 0);
        assert_eq!(from(&mut load_samples, 10), 0);
        assert_eq!((from(&mut load_samples, 11), from(&mut load_samples, 14)), (0, 0));
        assert_eq!((from(&mut load_samples, 15), from(&mut load_samples, 16)), (10, 10));
    }
}
