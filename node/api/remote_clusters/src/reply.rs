//! One cluster's answer to a [`crate::Question`], in the form in which it merges with those of others.

use bytes::Bytes;
use counts::Counts;
use incidents::Listing;
use model::Scope;
use query::answer::TraceMatch;
use query::metrics::{Intervals, MetricsPartial};
use query::tags::TagValue;

use backend::querier::{HeldMemory, ScanStats};

/// Each kind of question fills its own fields, and leaves the others empty.
#[derive(Debug, Default)]
pub struct Reply {
    /// Equal only for the same tenant of the same cluster.
    pub(crate) origin: u128,
    pub stats: ScanStats,
    /// Whether a limit has left out spans of the trace, names or values.
    pub(crate) is_truncated: bool,
    /// Whether the question's filter has left out spans of the trace.
    pub(crate) is_picked: bool,
    /// Whether the parts of its traces in other clusters could change the result.
    pub(crate) needs_whole_traces: bool,
    /// OTLP `TracesData`.
    pub(crate) trace: Bytes,
    pub(crate) matches: Vec<TraceMatch>,
    /// The intervals of `partial`; `None` if all have expired.
    pub(crate) intervals: Option<Intervals>,
    pub(crate) partial: MetricsPartial,
    pub(crate) counts: Counts,
    /// The start of the range that is cheap to scan, in unix nanoseconds; `None` if all of it is.
    pub(crate) quick_scan_from: Option<u64>,
    pub(crate) has_few_spans: bool,
    pub(crate) names: Vec<(Scope, Vec<String>)>,
    pub(crate) values: Vec<TagValue>,
    pub(crate) incidents: Listing,
    pub held: HeldMemory,
}
