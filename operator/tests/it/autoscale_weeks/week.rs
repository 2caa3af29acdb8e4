//! The load of a week, and its incidents. Times are hours since Monday 00:00.

use std::f64::consts::TAU;
use std::ops::Range;

pub(super) const HOURS: f64 = 7.0 * 24.0;

const SPIKE: Range<f64> = 27.0..27.5;
const TENANT_OVER_LIMITS: Range<f64> = 48.0..56.0;
/// Begins at night, with the fewest nodes, and lasts until the peak.
const NODE_OUTAGE: Range<f64> = 74.0..86.0;
const CROWD_OF_READERS: Range<f64> = 91.0..93.0;
const BUCKET_OUTAGE: Range<f64> = 110.0..111.0;
const ROLLING_RESTART: f64 = 131.0;
/// The log is flushed this many times as fast as it has filled.
const CATCH_UP: f64 = 10.0;

/// The circumstances of one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Demand {
    /// Accepted spans, as a share of a working day's peak.
    pub(super) spans: f64,
    /// Spans that a tenant's own limits refuse, in the same unit.
    pub(super) refused_spans: f64,
    /// Queries, as a multiple of the calibrated rate.
    pub(super) queries: f64,
    /// The share of the caches that is used.
    pub(super) caches: f64,
    /// The hours of spans in the log that wait for the bucket.
    pub(super) backlog_hours: f64,
    pub(super) is_bucket_down: bool,
    /// Whether one node is cut off, as after the loss of a zone.
    pub(super) is_node_down: bool,
    /// Changes for a rolling restart.
    pub(super) revision: u32,
    /// Whether the load has jumped up in the last hour.
    pub(super) is_surge: bool,
}

pub(super) fn demand(hours: f64) -> Demand {
    let hour = hours % HOURS;
    // Lowest at 02:00, highest at 14:00.
    let daylight = (1.0 - ((hour - 2.0) / 24.0 * TAU).cos()) / 2.0;
    let peak = if hour < 5.0 * 24.0 + 2.0 { 1.0 } else { 0.6 };
    let night = 0.15;
    let usual = night + (peak - night) * daylight;
    let outage_hours = BUCKET_OUTAGE.end - BUCKET_OUTAGE.start;
    let backlog_hours = match hour < BUCKET_OUTAGE.end {
        true => hour - BUCKET_OUTAGE.start,
        false => outage_hours - (hour - BUCKET_OUTAGE.end) * CATCH_UP,
    };
    let surges = [
        SPIKE.start,
        TENANT_OVER_LIMITS.start,
        NODE_OUTAGE.start,
        CROWD_OF_READERS.start,
        BUCKET_OUTAGE.end,
    ];
    Demand {
        spans: if SPIKE.contains(&hour) { 1.5 } else { usual },
        refused_spans: if TENANT_OVER_LIMITS.contains(&hour) { 0.1 } else { 0.0 },
        queries: if CROWD_OF_READERS.contains(&hour) {
            1.0
        } else {
            0.02 * daylight
        },
        caches: if (CROWD_OF_READERS.start..ROLLING_RESTART).contains(&hour) {
            1.0
        } else {
            0.2
        },
        backlog_hours: backlog_hours.max(0.0),
        is_bucket_down: BUCKET_OUTAGE.contains(&hour),
        is_node_down: NODE_OUTAGE.contains(&hour),
        revision: ((hours + HOURS - ROLLING_RESTART) / HOURS) as u32,
        is_surge: surges.iter().any(|start| (*start..start + 1.0).contains(&hour)),
    }
}
