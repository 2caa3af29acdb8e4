//! The part of a query that another node evaluates, on row groups ([`crate::distributed::remote_scan`]) or on its live spans
//! ([`crate::distributed::live_scan`]), and the traces that it must hide meanwhile.

use std::sync::Arc;

use comparison::scan::{Sampling, Scan};
use model::{Scope, TraceId};
use query::ast::Expr;
use query::codec::{Codec, Malformed};
use query::field::Field;
use query::metrics::MetricsPlan;
use query::source::TimeRange;
use query::tags::TagFilter;
use query::{SearchPlan, TraceSelector, impl_codec, impl_enum_codec};

/// The selectors of one selection, each of which has a bit in a `u64` beside that of the sample.
const SELECTORS_MAX: usize = 63;
/// Maximum number of hidden traces that a query lists for other nodes: 64 KiB.
pub const LISTED_HIDDEN_MAX: usize = 4096;

#[derive(Debug, Clone)]
pub enum RemotePlan {
    Search(Arc<SearchPlan>),
    Metrics(Arc<MetricsPlan>),
    /// Metrics of live spans alone, which are added to those of summaries.
    LiveMetrics(Arc<MetricsPlan>),
    /// A search among these traces.
    Lookup(Arc<SearchPlan>, Vec<TraceId>),
    /// The live spans of a trace, up to about this many bytes of OTLP.
    Spans(TraceId, u64),
    TagNames(TagLookup, Vec<Scope>),
    TagValues(TagLookup, Field),
    /// With the times of the target blocks; `None` if the target is the live spans.
    Select(Rules, Option<TimeRange>),
    /// The pod inventory of a window, from the spans that match the filter.
    Pods(TimeRange, Option<Arc<SearchPlan>>),
    /// A sample of requests for a comparison.
    Requests(Scan, Sampling),
    /// Counts of requests and calls.
    Counts(query::counting::CountsPlan),
    Survey(surveys::Survey),
    /// The spans that start in a window, as row groups of a Parquet file. Never for live spans.
    Export(Option<TraceSelector>, TimeRange),
}

/// The spans from which tag names or values are collected.
#[derive(Debug, Clone)]
pub struct TagLookup {
    pub(crate) window: TimeRange,
    /// `None` for all spans. It travels as TraceQL.
    filter: Option<Expr>,
    /// Maximum number of values, or of names per scope.
    pub(crate) count_max: usize,
}

/// The rules of one selection.
#[derive(Debug, Clone)]
pub struct Rules {
    /// At most 63, because each has a bit in [`crate::queries::select::Selection::found`].
    pub selectors: Vec<TraceSelector>,
    /// `Some`: every trace gets a verdict, and this fraction of the traces (0 to 1) is selected by the hash of the
    /// trace id. `None`: a match need only be found in the block that holds the matching spans, so indexes and filters
    /// avoid most reads.
    pub sample: Option<f64>,
}

/// The traces that are being erased, as a request names them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HiddenTraceList {
    /// Ascending.
    Listed(Vec<TraceId>),
    /// Too many to list. The receiver hides the traces that its own search for these `erase` rules has found, and
    /// declines the request until that search has covered all blocks.
    FoundBy(Vec<String>),
}

impl HiddenTraceList {
    pub const NONE: Self = Self::Listed(Vec::new());

    /// Names the ascending `traces`, which `rules` have found, to a node that reads only those that satisfy `may_read`.
    pub fn of(traces: &[TraceId], rules: &[String], may_read: impl Fn(&TraceId) -> bool) -> Self {
        match traces.len() <= LISTED_HIDDEN_MAX {
            true => Self::Listed(traces.iter().copied().filter(may_read).collect()),
            false => Self::FoundBy(rules.to_vec()),
        }
    }
}

impl TagLookup {
    pub fn new(window: TimeRange, filter: Option<&Expr>, count_max: usize) -> Self {
        Self {
            window,
            filter: filter.cloned(),
            count_max,
        }
    }

    pub(crate) fn compile(&self) -> query::Result<TagFilter> {
        TagFilter::new(self.window, self.filter.as_ref())
    }
}

impl Codec for TagLookup {
    fn write(&self, out: &mut Vec<u8>) {
        let filter = self.filter.as_ref().map(|filter| format!("{{ {filter} }}"));
        (self.window, (filter.unwrap_or_default(), self.count_max)).write(out);
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        let (window, (filter, count_max)): (_, (String, _)) = Codec::read(from)?;
        Ok(Self {
            window,
            filter: query::parse_lenient(&filter),
            count_max,
        })
    }
}

impl RemotePlan {
    /// A range that includes the times of the spans that the plan is about.
    pub fn window(&self) -> TimeRange {
        match self {
            Self::Search(plan) | Self::Lookup(plan, _) => plan.window(),
            Self::Metrics(plan) | Self::LiveMetrics(plan) => plan.intervals().window(),
            Self::TagNames(lookup, _) | Self::TagValues(lookup, _) => lookup.window,
            Self::Counts(counts) => query::counting::window(&counts.plan),
            _ => TimeRange::ALWAYS,
        }
    }

    /// The checks of a request that its types cannot express.
    pub(crate) fn is_valid(&self, hidden: &HiddenTraceList) -> bool {
        !matches!(self, Self::Select(rules, _) if rules.selectors.len() > SELECTORS_MAX)
            && !matches!(hidden, HiddenTraceList::Listed(traces) if !traces.is_sorted())
    }

    /// The traces that the plan is about; `None` if it may read any.
    pub fn only_traces(&self) -> Option<Vec<TraceId>> {
        match self {
            Self::Search(plan) => plan.only_trace().map(|trace| vec![trace]),
            Self::Metrics(plan) => plan.only_traces().map(<[_]>::to_vec),
            Self::Lookup(_, traces) => Some(traces.clone()),
            Self::Spans(trace, _) => Some(vec![*trace]),
            _ => None,
        }
    }
}

impl_codec! {
    Rules { selectors, sample }
}

impl_enum_codec! {
    RemotePlan {
        0: Search(plan),
        1: Metrics(plan),
        2: LiveMetrics(plan),
        3: Lookup(plan, traces),
        4: Spans(trace, bytes_max),
        5: TagNames(lookup, scopes),
        6: TagValues(lookup, field),
        7: Select(rules, blocks),
        8: Pods(window, filter),
        9: Requests(scan, sampling),
        10: Counts(plan),
        11: Survey(survey),
        12: Export(selector, window),
    }
    HiddenTraceList { 0: Listed(traces), 1: FoundBy(rules) }
}
