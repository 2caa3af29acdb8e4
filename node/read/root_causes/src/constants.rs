//! The times, sizes and thresholds that several steps of the analysis share.

use comparison::MINUTE;

/// The maximum number of requests that each scan keeps: those of some thousand traces.
pub const REQUESTS_MAX: usize = 20_000;
pub(crate) const BASELINE: u64 = 30 * MINUTE;
/// Without a start, the change is looked for in this time before the end.
pub(crate) const SEARCHED: u64 = 60 * MINUTE;
/// Ages at which the searched time is cut into strata, so that the sample is densest in the last minutes.
pub(crate) const AGES: [u64; 4] = [0, 5 * MINUTE, 20 * MINUTE, SEARCHED + BASELINE];
/// The significance level.
pub(crate) const LEVEL: f64 = 0.01;
/// A verdict of `same` needs this many traces on each side, and this share of the window's requests compared.
pub(crate) const TRACES_MIN: usize = 20;
pub(crate) const NO_BASELINE: &str =
    "there are no traces of the time before to compare with; choose a later start, or ago";
/// Anomalies that begin within this many seconds may have one cause.
pub(crate) const TOGETHER: u64 = 180;
/// A watch that was not advanced for this long says nothing about the present.
pub(crate) const STALE: u64 = 600;
/// The spans of blocks that a scan reads at first: a dozen row groups.
pub(crate) const SCANNED_SPANS: u64 = 768 << 10;
/// In minutes. A young change is also tested against a short baseline, so that an earlier incident does not hide it.
pub(crate) const BASELINE_MIN: usize = 5;
/// A baseline needs this many spans.
pub(crate) const SPANS_MIN: f64 = 10.0;
/// Requests were steady if no part of the baseline had less than this share of the mean.
pub(crate) const STEADY: f64 = 0.3;
/// This many sampled requests have to be missing, for at least this long, after a baseline of at least that long.
pub(crate) const MISSING_MIN: f64 = 25.0;
pub(crate) const CAUSES_MAX: usize = 10;
