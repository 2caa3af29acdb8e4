//! The scan budget of a query, from the cores that can serve it.
//!
//! A limit that the settings name applies to each node, and scanners add nothing to it. One that they leave out grows with the
//! query's time limit and the cores of the nodes and of the pool.

use std::time::Duration;

use query::budget::ScanLimits;

/// At most a third of what a core scans in a minute. The rest is left for other queries, for a cold bucket, and for scanners that
/// have yet to start.
const BYTES_PER_CORE_MINUTE: f64 = (1_u64 << 30) as f64;
const SPANS_PER_CORE_MINUTE: f64 = 1e9;

/// The limits that follow the capacity; 0 for one that `written` sets.
pub(super) fn scan_limits(written: &settings::Limits, time_max: Duration, cores: usize) -> ScanLimits {
    let core_minutes = cores as f64 * time_max.as_secs_f64() / 60.0;
    let unless = |is_written: bool, rate: f64| if is_written { 0 } else { (core_minutes * rate) as u64 };
    ScanLimits {
        bytes_max: unless(written.query_bytes_max.is_some(), BYTES_PER_CORE_MINUTE),
        spans_max: unless(written.query_spans_max.is_some(), SPANS_PER_CORE_MINUTE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_limit_that_is_not_written_follows_the_cores_and_the_time() {
        let of = |text: &str, seconds, cores| {
            let written = settings::parse(&format!("limits: {{defaults: {{{text}}}}}")).unwrap();
            let limits = scan_limits(&written.limits.defaults, Duration::from_secs(seconds), cores);
            (limits.bytes_max >> 30, limits.spans_max / 1_000_000_000)
        };
        assert_eq!(of("", 60, 64), (64, 64));
        assert_eq!(of("", 30, 64), (32, 32));
        assert_eq!(of("query_bytes_max: 2GiB", 60, 64), (0, 64));
        assert_eq!(of("query_spans_max: 2000000000", 60, 64), (64, 0));
    }
}
