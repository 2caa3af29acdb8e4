//! The request of the route between clusters. Queries travel as TraceQL, in which no value is hashed yet.

use counts::{Breakdown, ExactSteps, MINUTE_NANOS, ScanPolicy};
use model::TraceId;
use model::casts::to_u32;
use query::Levels;
use query::answer::Place;
use query::metrics::Intervals;
use query::source::TimeRange;

use backend::querier::{Consistency, TraceSources};

#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    /// The reader's view, which applies together with that of the token. Empty if the reader sees all spans.
    #[prost(message, repeated, tag = "1")]
    pub view: Vec<ViewGrant>,
    /// A position in [`CONSISTENCIES`].
    #[prost(uint32, tag = "2")]
    pub consistency: u32,
    /// `None` for a kind of a later release.
    #[prost(oneof = "Question", tags = "3, 4, 5, 6, 7, 8, 9, 10")]
    pub question: Option<Question>,
}

pub const CONSISTENCIES: [Consistency; 3] = [Consistency::Strict, Consistency::Recent, Consistency::Stale];
pub(crate) const TRACE_SOURCES: [TraceSources; 3] = [TraceSources::All, TraceSources::Recent, TraceSources::Blocks];
const SCANNINGS: [ScanPolicy; 3] = [ScanPolicy::Usual, ScanPolicy::Sparing, ScanPolicy::Least];
/// The most steps of counts that are not whole minutes.
const EXACT_STEPS_MAX: u64 = 10_000;
/// Times are signed 64-bit nanoseconds in many places.
pub(crate) const UNIX_NANOS_MAX: u64 = i64::MAX as u64;

/// The number of a value on the route.
pub(crate) fn number_of<T: PartialEq>(all: &[T], value: &T) -> u32 {
    to_u32(all.iter().take_while(|known| *known != value).count())
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ViewGrant {
    #[prost(string, tag = "1")]
    pub spans: String,
    #[prost(string, repeated, tag = "2")]
    pub hide: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Question {
    /// Shows that the cluster answers, and accepts the token.
    #[prost(message, tag = "3")]
    Probe(()),
    #[prost(message, tag = "4")]
    Trace(Trace),
    #[prost(message, tag = "5")]
    Search(Search),
    #[prost(message, tag = "6")]
    Metrics(Metrics),
    #[prost(message, tag = "7")]
    Counts(Counts),
    #[prost(message, tag = "8")]
    TagNames(Tags),
    #[prost(message, tag = "9")]
    TagValues(Tags),
    #[prost(message, tag = "10")]
    Incidents(Incidents),
}

impl Question {
    /// The kind, text and time range for the query log.
    pub fn description(&self) -> (&'static str, Option<String>, Option<TimeRange>) {
        match self {
            Self::Probe(()) => ("remote-probe", None, None),
            Self::Trace(trace) => (
                "remote-trace",
                trace_id(&trace.id).map(|id| id.to_string()),
                trace.window.map(Into::into),
            ),
            Self::Search(search) => (
                "remote-search",
                Some(search.query.clone()),
                search.window.map(Into::into),
            ),
            Self::Metrics(metrics) => (
                "remote-metrics",
                Some(metrics.query.clone()),
                metrics.steps.and_then(Steps::intervals).map(|steps| steps.window()),
            ),
            Self::Counts(counts) => (
                "remote-counts",
                counts.filter.clone().or_else(|| counts.service.clone()),
                counts.plan().map(|plan| query::counting::window(&plan)),
            ),
            Self::TagNames(tags) => ("remote-tags", tags.filter.clone(), tags.window.map(Into::into)),
            Self::TagValues(tags) => (
                "remote-tag-values",
                Some(format!(
                    "{} {}",
                    tags.subject,
                    tags.filter.as_deref().unwrap_or_default()
                )),
                tags.window.map(Into::into),
            ),
            Self::Incidents(_) => ("remote-incidents", None, None),
        }
    }
}

pub(crate) fn trace_id(bytes: &[u8]) -> Option<TraceId> {
    bytes.try_into().ok().map(TraceId)
}

/// Includes both ends.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Window {
    #[prost(fixed64, tag = "1")]
    pub start_unix_nanos: u64,
    #[prost(fixed64, tag = "2")]
    pub end_unix_nanos: u64,
}

impl From<TimeRange> for Window {
    fn from(range: TimeRange) -> Self {
        Self {
            start_unix_nanos: range.start_unix_nanos,
            end_unix_nanos: range.end_unix_nanos,
        }
    }
}

impl From<Window> for TimeRange {
    fn from(window: Window) -> Self {
        Self {
            start_unix_nanos: window.start_unix_nanos,
            end_unix_nanos: window.end_unix_nanos.max(window.start_unix_nanos),
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Trace {
    #[prost(bytes = "vec", tag = "1")]
    pub id: Vec<u8>,
    #[prost(message, optional, tag = "2")]
    pub window: Option<Window>,
    /// A position in [`TRACE_SOURCES`].
    #[prost(uint32, tag = "3")]
    pub sources: u32,
    #[prost(uint64, tag = "4")]
    pub bytes_max: u64,
    /// Selects spans of the trace.
    #[prost(string, optional, tag = "5")]
    pub filter: Option<String>,
    /// The levels of ancestors that are kept with a selected span; absent for all.
    #[prost(uint32, optional, tag = "6")]
    pub levels_above: Option<u32>,
    #[prost(uint32, optional, tag = "7")]
    pub levels_below: Option<u32>,
}

pub(crate) fn level_count(levels: Levels) -> Option<u32> {
    match levels {
        Levels::UpTo(count) => Some(count),
        Levels::All => None,
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Search {
    #[prost(string, tag = "1")]
    pub query: String,
    #[prost(message, optional, tag = "2")]
    pub window: Option<Window>,
    #[prost(uint32, tag = "3")]
    pub limit: u32,
    #[prost(uint32, tag = "4")]
    pub spans_per_spanset: u32,
    #[prost(message, optional, tag = "5")]
    pub after: Option<Cursor>,
    /// The search stops within this time and within its budget, instead of failing.
    #[prost(uint32, optional, tag = "6")]
    pub stops_within_millis: Option<u32>,
    /// If there are any, only these traces are evaluated, whatever their times.
    #[prost(bytes = "vec", repeated, tag = "7")]
    pub only_traces: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Cursor {
    #[prost(fixed64, tag = "1")]
    pub key: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub trace_id: Vec<u8>,
}

impl From<Place> for Cursor {
    fn from(place: Place) -> Self {
        Self {
            key: place.key(),
            trace_id: place.trace_id().0.to_vec(),
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Metrics {
    #[prost(string, tag = "1")]
    pub query: String,
    #[prost(message, optional, tag = "2")]
    pub steps: Option<Steps>,
    #[prost(uint32, tag = "3")]
    pub exemplars: u32,
    #[prost(uint32, tag = "4")]
    pub series_max: u32,
    /// Summaries answer the query if they can.
    #[prost(bool, tag = "5")]
    pub is_long_range: bool,
    /// A query that exceeds its budget is estimated instead of refused.
    #[prost(bool, tag = "6")]
    pub prefers_estimate: bool,
}

/// The intervals of a metrics query. Each ends at its timestamp.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Steps {
    #[prost(fixed64, tag = "1")]
    pub first_unix_nanos: u64,
    #[prost(uint64, tag = "2")]
    pub step_nanos: u64,
    #[prost(uint32, tag = "3")]
    pub count: u32,
    /// The one interval includes its start too.
    #[prost(bool, tag = "4")]
    pub is_instant: bool,
}

impl From<Intervals> for Steps {
    fn from(intervals: Intervals) -> Self {
        Self {
            first_unix_nanos: intervals.timestamp_unix_nanos(0),
            step_nanos: intervals.step_nanos(),
            count: intervals.count(),
            is_instant: intervals.is_instant(),
        }
    }
}

impl Steps {
    /// `None` if they are invalid.
    pub(crate) fn intervals(self) -> Option<Intervals> {
        let end = self.first_unix_nanos;
        match self.is_instant {
            true => Intervals::instant(end.checked_sub(self.step_nanos)?, end).ok(),
            false => Intervals::steps(end, self.step_nanos, self.count).ok(),
        }
    }
}

/// See [`counts::Plan`] for the fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Counts {
    #[prost(uint32, tag = "1")]
    pub start_minute: u32,
    #[prost(uint32, tag = "2")]
    pub step_minutes: u32,
    #[prost(uint32, tag = "3")]
    pub steps: u32,
    /// The range of steps that are not whole minutes, without its end. Only a question with a filter has it.
    #[prost(message, optional, tag = "4")]
    pub exact_range: Option<Window>,
    #[prost(uint64, tag = "5")]
    pub exact_step_nanos: u64,
    /// Positions in [`Breakdown::ALL`].
    #[prost(uint32, repeated, tag = "6")]
    pub breakdowns: Vec<u32>,
    #[prost(string, optional, tag = "7")]
    pub service: Option<String>,
    #[prost(bool, tag = "8")]
    pub selects_peers: bool,
    #[prost(string, repeated, tag = "9")]
    pub peers: Vec<String>,
    #[prost(string, optional, tag = "10")]
    pub environment: Option<String>,
    #[prost(bool, tag = "11")]
    pub needs_same_rules: bool,
    #[prost(bool, tag = "12")]
    pub merges_error_sites: bool,
    /// A position in [`SCANNINGS`].
    #[prost(uint32, tag = "13")]
    pub scanning: u32,
    /// A search, whose spans are the only ones that count.
    #[prost(string, optional, tag = "14")]
    pub filter: Option<String>,
}

impl Counts {
    pub(crate) fn new(plan: &counts::Plan, filter: Option<String>) -> Self {
        Self {
            start_minute: plan.start_minute,
            step_minutes: plan.step_minutes,
            steps: plan.steps,
            exact_range: plan.exact.map(|exact| Window {
                start_unix_nanos: exact.start_unix_nanos,
                end_unix_nanos: exact.end_unix_nanos,
            }),
            exact_step_nanos: plan.exact.map_or(0, |exact| exact.step_nanos),
            breakdowns: plan.breakdowns.iter().map(|breakdown| *breakdown as u32).collect(),
            service: plan.service.clone(),
            selects_peers: plan.peers.is_some(),
            peers: plan.peers.clone().unwrap_or_default(),
            environment: plan.environment.clone(),
            needs_same_rules: plan.needs_same_rules,
            merges_error_sites: plan.merges_error_sites,
            scanning: number_of(&SCANNINGS, &plan.scanning),
            filter,
        }
    }

    /// `None` if it is invalid.
    pub(crate) fn plan(&self) -> Option<counts::Plan> {
        let minutes = self
            .step_minutes
            .checked_mul(self.steps)
            .filter(|minutes| *minutes > 0)?;
        self.start_minute.checked_add(minutes)?;
        let exact = self.exact_range.map(|range| ExactSteps {
            start_unix_nanos: range.start_unix_nanos,
            end_unix_nanos: range.end_unix_nanos,
            step_nanos: self.exact_step_nanos,
        });
        let is_valid = |exact: ExactSteps| {
            let length = exact.end_unix_nanos.saturating_sub(exact.start_unix_nanos);
            length > 0 && exact.end_unix_nanos <= UNIX_NANOS_MAX && length.div_ceil(EXACT_STEPS_MAX) <= exact.step_nanos
        };
        let is_in_range = u64::from(self.start_minute) <= UNIX_NANOS_MAX / MINUTE_NANOS;
        let breakdowns = self
            .breakdowns
            .iter()
            .map(|at| Breakdown::ALL.get(*at as usize).copied());
        let plan = counts::Plan {
            start_minute: self.start_minute,
            step_minutes: self.step_minutes,
            steps: self.steps,
            exact,
            breakdowns: breakdowns.collect::<Option<_>>()?,
            service: self.service.clone(),
            peers: self.selects_peers.then(|| self.peers.clone()),
            environment: self.environment.clone(),
            needs_same_rules: self.needs_same_rules,
            merges_error_sites: self.merges_error_sites,
            scanning: *SCANNINGS.get(self.scanning as usize)?,
        };
        let has_distinct_tables =
            !plan.breakdowns.is_empty() && itertools::Itertools::all_unique(&mut self.breakdowns.iter());
        (is_in_range && has_distinct_tables && exact.is_some() == self.filter.is_some() && exact.is_none_or(is_valid))
            .then_some(plan)
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Tags {
    /// For names: a scope, or nothing for all. For values: the field.
    #[prost(string, tag = "1")]
    pub subject: String,
    #[prost(string, optional, tag = "2")]
    pub filter: Option<String>,
    #[prost(message, optional, tag = "3")]
    pub window: Option<Window>,
    #[prost(uint64, tag = "4")]
    pub count_max: u64,
}

/// See [`incidents::Selection`] for the fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Incidents {
    #[prost(string, optional, tag = "1")]
    pub id: Option<String>,
    #[prost(uint64, tag = "2")]
    pub start: u64,
    #[prost(uint64, tag = "3")]
    pub end: u64,
    #[prost(string, optional, tag = "4")]
    pub environment: Option<String>,
    #[prost(string, optional, tag = "5")]
    pub service: Option<String>,
    #[prost(string, optional, tag = "6")]
    pub namespace: Option<String>,
    #[prost(bool, tag = "7")]
    pub with_pending: bool,
}

impl From<incidents::Selection> for Incidents {
    fn from(selection: incidents::Selection) -> Self {
        Self {
            id: selection.id,
            start: selection.start,
            end: selection.end,
            environment: selection.environment,
            service: selection.service,
            namespace: selection.namespace,
            with_pending: selection.with_pending,
        }
    }
}

impl From<Incidents> for incidents::Selection {
    fn from(question: Incidents) -> Self {
        Self {
            id: question.id,
            start: question.start,
            end: question.end,
            environment: question.environment,
            service: question.service,
            namespace: question.namespace,
            with_pending: question.with_pending,
        }
    }
}
