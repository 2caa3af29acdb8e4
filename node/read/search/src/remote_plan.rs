//! The part of a query that another node evaluates, on row groups ([`crate::remote_scan`]) or on its live spans
//! ([`crate::live_scan`]), and the traces that it must hide meanwhile.

use std::sync::Arc;

use comparison::scan::{Sampling, Scan};
use model::{Scope, TraceId};
use query::ast::Expr;
use query::codec::{Codec, Malformed};
use query::field::Field;
use query::metrics::MetricsPlan;
use query::source::TimeRange;
use query::tags::TagFilter;
use query::{SearchPlan, TraceSelector, impl_codec};

/// The selectors of one selection, each of which has a bit in a `u64` beside that of the sample.
const SELECTORS_MAX: usize = 63;
/// Maximum number of hidden traces that a query lists for other nodes: 64 KiB.
const LISTED_HIDDEN_MAX: usize = 4096;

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
    Select(RemoteSelection),
    /// The pod inventory of a window, from the spans that match the filter.
    Pods(TimeRange, Option<Arc<SearchPlan>>),
    /// A sample of requests for a comparison.
    Requests(Scan, Sampling),
}

/// The spans from which tag names or values are collected.
#[derive(Debug, Clone)]
pub struct TagLookup {
    window: TimeRange,
    /// A TraceQL query; empty for all spans.
    filter: String,
    /// Maximum number of values, or of names per scope.
    pub(crate) count_max: usize,
}

/// The rules of a [`crate::select::select`].
#[derive(Debug, Clone)]
pub struct RemoteSelection {
    pub(crate) selectors: Vec<TraceSelector>,
    pub(crate) sample: Option<f64>,
    /// The times of the target blocks; `None` if the target is the live spans.
    pub(crate) blocks: Option<TimeRange>,
}

/// The traces that are being erased, as a request names them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hidden {
    /// Ascending.
    Listed(Vec<TraceId>),
    /// Too many to list. The receiver hides the traces that its own search for these `erase` rules has found, and
    /// declines the request until that search has covered all blocks.
    FoundBy(Vec<String>),
}

impl Hidden {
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
            filter: filter.map_or_else(String::new, |filter| format!("{{ {filter} }}")),
            count_max,
        }
    }

    pub(crate) fn window(&self) -> TimeRange {
        self.window
    }

    pub(crate) fn compile(&self) -> query::Result<TagFilter> {
        TagFilter::new(self.window, query::parse_lenient(&self.filter).as_ref())
    }
}

impl RemotePlan {
    /// A range that includes the times of the spans that the plan is about.
    pub fn window(&self) -> TimeRange {
        match self {
            Self::Search(plan) | Self::Lookup(plan, _) => plan.window(),
            Self::Metrics(plan) | Self::LiveMetrics(plan) => plan.intervals().window(),
            Self::TagNames(lookup, _) | Self::TagValues(lookup, _) => lookup.window,
            _ => TimeRange::ALWAYS,
        }
    }

    /// Whether nodes of feature level 2 know the plan.
    pub fn is_of_level_two(&self) -> bool {
        let knows = |lookup: &TagLookup| {
            query::parse(&lookup.filter)
                .ok()
                .is_none_or(|query| query.is_of_level_two())
        };
        match self {
            Self::Search(plan) | Self::Lookup(plan, _) | Self::Pods(_, Some(plan)) => plan.is_of_level_two(),
            Self::Metrics(plan) | Self::LiveMetrics(plan) => plan.is_of_level_two(),
            Self::TagNames(lookup, _) => knows(lookup),
            Self::TagValues(lookup, field) => knows(lookup) && field.is_of_level_two(),
            Self::Select(selection) => selection.selectors.iter().all(TraceSelector::is_of_level_two),
            Self::Spans(..) | Self::Pods(_, None) => true,
            Self::Requests(..) => false,
        }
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
    TagLookup { window, filter, count_max }
    RemoteSelection { selectors, sample, blocks }
}

/// Precedes a plan with `llm:` or `root.`. Version 0.2 would count a model call twice; it refuses this byte, and the sender reads
/// the spans itself.
const COUNTS_CALLS_ONCE: u8 = 0x40;

/// Writes a kind byte and then each field.
macro_rules! write_kind {
    ($out:ident, $kind:literal $(, $field:expr)*) => {{
        $out.push($kind);
        $($field.write($out);)*
    }};
}

/// Nodes below feature level 2 know the kinds 0 and 1, and those of level 2 the kinds up to 9. Kind 9 asked for requests with
/// fewer facts. It is refused, so that its sender reads the spans itself and gets the same facts from all of them.
impl Codec for RemotePlan {
    fn write(&self, out: &mut Vec<u8>) {
        if !matches!(self, Self::Requests(..)) && !self.is_of_level_two() {
            out.push(COUNTS_CALLS_ONCE);
        }
        match self {
            Self::Search(plan) => write_kind!(out, 0, plan),
            Self::Metrics(plan) => write_kind!(out, 1, plan),
            Self::LiveMetrics(plan) => write_kind!(out, 2, plan),
            Self::Lookup(plan, traces) => write_kind!(out, 3, plan, traces),
            Self::Spans(trace, bytes_max) => write_kind!(out, 4, trace, bytes_max),
            Self::TagNames(lookup, scopes) => write_kind!(out, 5, lookup, scopes),
            Self::TagValues(lookup, field) => write_kind!(out, 6, lookup, field),
            Self::Select(selection) => write_kind!(out, 7, selection),
            Self::Pods(window, filter) => write_kind!(out, 8, window, filter),
            Self::Requests(scan, sampling) => write_kind!(out, 10, scan, sampling),
        }
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        *from = from.strip_prefix(&[COUNTS_CALLS_ONCE]).unwrap_or(from);
        Ok(match u8::read(from)? {
            0 => Self::Search(Codec::read(from)?),
            1 => Self::Metrics(Codec::read(from)?),
            2 => Self::LiveMetrics(Codec::read(from)?),
            3 => Self::Lookup(Codec::read(from)?, Codec::read(from)?),
            4 => Self::Spans(Codec::read(from)?, Codec::read(from)?),
            5 => Self::TagNames(Codec::read(from)?, Codec::read(from)?),
            6 => Self::TagValues(Codec::read(from)?, Codec::read(from)?),
            7 => match RemoteSelection::read(from)? {
                selection if selection.selectors.len() <= SELECTORS_MAX => Self::Select(selection),
                _ => return Err(Malformed),
            },
            8 => Self::Pods(Codec::read(from)?, Codec::read(from)?),
            10 => Self::Requests(Codec::read(from)?, Codec::read(from)?),
            _ => return Err(Malformed),
        })
    }
}

impl Codec for Hidden {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Listed(traces) => write_kind!(out, 0, traces),
            Self::FoundBy(rules) => write_kind!(out, 1, rules),
        }
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        match u8::read(from)? {
            0 => {
                let traces = Vec::<TraceId>::read(from)?;
                traces.is_sorted().then_some(Self::Listed(traces)).ok_or(Malformed)
            }
            1 => Ok(Self::FoundBy(Codec::read(from)?)),
            _ => Err(Malformed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_hidden_traces_are_named_by_their_rules() {
        let traces = Vec::from_iter((0..=LISTED_HIDDEN_MAX as u128).map(|id| TraceId(id.to_be_bytes())));
        let (rules, is_last) = (["{ }".to_owned()], |trace: &TraceId| Some(trace) == traces.last());
        let listed = Hidden::Listed(traces[LISTED_HIDDEN_MAX..].to_vec());
        assert_eq!(Hidden::of(&traces[1..], &rules, is_last), listed);
        assert_eq!(Hidden::of(&traces, &rules, is_last), Hidden::FoundBy(rules.to_vec()));
    }
}
