//! The interface between the query API and the node's reader.
//!
//! Queries arrive validated and planned; answers are plain data that `ports::api` encodes. Every answer lists in
//! [`ScanStats::missing`] the data that could not be read, and is complete if that list is empty.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin_protocol::arrivals::Arrivals;
use bytes::Bytes;
pub use comparison::answer::Answer as CompareAnswer;
use futures::future::BoxFuture;
pub use incidents::OpenIncident;
use lifecycle::ErasureStatus;
use lifecycle::trial::Trial;
use model::{Scope, TenantId, TraceId};
use query::SearchPlan;
use query::answer::{Place, TraceMatch};
use query::ast::Expr;
use query::budget::{Budget, Limits};
use query::field::Field;
use query::metrics::{MetricsPlan, Series};
pub use query::reason::{Code, Reason};
use query::source::TimeRange;
use query::tags::ValueList;
pub use root_causes::Changes as ChangesAnswer;
pub use search::lookup::{Consistency, HeldMemory, OptionalView, Tenants, TraceAnswer, TraceQuery, TraceSources};
pub use search::stats::ScanStats;
pub use search::trace::classified_trace::with_verdicts;
use settings::retention_rules::RetentionRules;

use crate::api_error::{ApiError, Kind};
use crate::partial_metrics::PartialMetrics;
use crate::progress::OnProgress;
use crate::saved;

/// The spans that start in a window, for a Parquet file.
#[derive(Debug, Clone)]
pub struct ExportQuery {
    pub tenant: TenantId,
    pub view: OptionalView,
    pub consistency: Consistency,
    pub limits: Limits,
    /// Selects traces. `None`: all.
    pub selector: Option<query::TraceSelector>,
    pub window: TimeRange,
}

/// A lookup of many traces by their ids, for an export.
#[derive(Debug, Clone)]
pub struct TracesQuery {
    pub tenant: TenantId,
    pub view: OptionalView,
    pub consistency: Consistency,
    pub limits: Limits,
    /// Ascending and distinct.
    pub trace_ids: Vec<TraceId>,
    /// See [`TraceQuery::bytes_max`].
    pub bytes_max: u64,
}

/// The per-query limits of a tenant. The reader extends them by the capacity, and limits the memory of all its queries together.
pub fn budget_limits(limits: &settings::Limits) -> Limits {
    Limits {
        bytes_max: limits
            .query_bytes_max
            .unwrap_or(settings::limits::QUERY_BYTES_LEAST)
            .bytes(),
        spans_max: limits.query_spans_max.unwrap_or(settings::limits::QUERY_SPANS_LEAST),
        join_steps_max: limits.query_join_steps_max.into(),
        samples_max: limits.query_samples_max.into(),
        memory_max: limits.query_memory_max.bytes(),
        series_max: Limits::default().series_max,
    }
}

/// A TraceQL search.
#[derive(Debug, Clone)]
pub struct SearchQuery {
    pub tenants: Tenants,
    pub view: OptionalView,
    pub consistency: Consistency,
    pub limits: Limits,
    pub plan: Arc<SearchPlan>,
}

/// Traces in the plan's order, at most as many as the plan's limit.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SearchAnswer {
    pub traces: Vec<TraceMatch>,
    /// The cursor of the next page; `None` on the last one.
    pub next: Option<Place>,
    pub stats: ScanStats,
    pub held: HeldMemory,
}

/// A TraceQL metrics query.
#[derive(Debug, Clone)]
pub struct MetricsQuery {
    pub tenants: Tenants,
    pub view: OptionalView,
    pub consistency: Consistency,
    /// If the answer has more than `series_max` series, the largest are kept.
    pub limits: Limits,
    pub plan: Arc<MetricsPlan>,
}

/// Series by their labels.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MetricsAnswer {
    pub series: Vec<Series>,
    /// The time that one sample covers, which may be longer than requested.
    pub step_nanos: u64,
    /// Whether series were dropped because of `series_max`.
    pub is_truncated: bool,
    /// See [`query::advice`].
    pub advice: Option<String>,
    /// In a preview: samples of intervals that begin before this time may still grow. `None`: all samples are final.
    pub unfinished_to: Option<u64>,
    pub stats: ScanStats,
    pub held: HeldMemory,
}

#[derive(Debug, Clone)]
pub struct CountsQuery {
    pub view: OptionalView,
    pub tenants: Arc<[TenantId]>,
    pub consistency: Consistency,
    pub limits: Limits,
    pub plan: counts::Plan,
    /// See [`query::counting::CountsPlan::filter`].
    pub filter: Option<Arc<SearchPlan>>,
}

#[derive(Debug)]
pub struct CountsAnswer {
    /// The query's, without [`counts::Plan::exact`] if the range has too many spans for that.
    pub plan: counts::Plan,
    pub counts: counts::Counts,
    /// The newest part of the range that is cheap to scan, in unix nanoseconds; `None` if all of it is.
    pub quick_scan: Option<std::ops::Range<u64>>,
    /// Whether any scan of the range is cheap.
    pub has_few_spans: bool,
    pub stats: ScanStats,
    pub held: HeldMemory,
}

/// The two sides of a comparison.
#[derive(Debug, Clone)]
pub enum ComparedSides {
    Rollout(rollouts::plan::Question),
    Selection(comparison::selection::Selection),
}

/// A comparison of two sets of requests.
#[derive(Debug, Clone)]
pub struct CompareQuery<C = ComparedSides> {
    pub tenants: Tenants,
    pub view: OptionalView,
    pub consistency: Consistency,
    pub limits: Limits,
    pub compared: C,
    pub thresholds: comparison::differences::Thresholds,
    /// Maximum of requests sampled from each side of a rollout.
    pub requests_max: usize,
}

/// A comparison of a window with the time before it.
pub type ChangesQuery = CompareQuery<root_causes::Question>;

/// A query for the records of incidents.
#[derive(Debug, Clone)]
pub struct IncidentsQuery {
    pub tenant: TenantId,
    pub view: OptionalView,
    pub consistency: Consistency,
    pub limits: Limits,
    pub selection: incidents::Selection,
}

/// A query for a call tree or an instrumentation check.
#[derive(Debug, Clone)]
pub struct SurveyQuery {
    pub tenants: Tenants,
    pub view: OptionalView,
    pub consistency: Consistency,
    pub limits: Limits,
    pub survey: surveys::Survey,
}

#[derive(Debug)]
pub struct SurveyAnswer {
    pub found: surveys::Answer,
    pub stats: ScanStats,
}

/// A query for attribute names (tags).
#[derive(Debug, Clone, PartialEq)]
pub struct TagsQuery {
    pub tenants: Tenants,
    pub view: OptionalView,
    pub consistency: Consistency,
    pub limits: Limits,
    /// `None`: all scopes.
    pub scope: Option<Scope>,
    /// Restricts the names to spans that match this filter.
    pub filter: Option<Expr>,
    /// `None`: all times.
    pub window: Option<TimeRange>,
    /// Maximum number of names per scope.
    pub names_max: usize,
    /// The timeout, after which the names found so far are returned.
    pub time_max: Duration,
}

/// Attribute names by scope, each sorted.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TagsAnswer {
    pub scopes: Vec<(Scope, Vec<String>)>,
    pub stats: ScanStats,
    /// Whether the lists were truncated by `names_max` or `time_max`.
    pub is_truncated: bool,
}

/// A query for the values of a field (tag values).
#[derive(Debug, Clone, PartialEq)]
pub struct ValuesQuery {
    pub tenants: Tenants,
    pub view: OptionalView,
    pub consistency: Consistency,
    pub limits: Limits,
    pub field: Field,
    pub filter: Option<Expr>,
    pub window: Option<TimeRange>,
    pub values_max: usize,
    /// Maximum total size of the values.
    pub bytes_max: usize,
    /// The timeout, after which the values found so far are returned.
    pub time_max: Duration,
}

/// Distinct values, sorted.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ValuesAnswer {
    pub values: ValueList,
    pub stats: ScanStats,
    pub is_truncated: bool,
}

/// A query for the usage report.
#[derive(Debug, Clone, PartialEq)]
pub struct UsageQuery {
    /// `None`: all tenants, and the cluster.
    pub tenants: Option<Tenants>,
    pub consistency: Consistency,
    /// Whether each of `tenants` gets its history and its breakdown, which reads blocks.
    pub has_details: bool,
}

/// Executes queries. The futures are boxed because the trait is called through `dyn`; tests substitute a scripted fake.
///
/// Cancel: dropping the future stops the work soon after. The caller enforces deadlines that way.
/// Errors: a refused query, or a failure that leaves no useful result. Partly readable data gives an answer with
/// `missing`.
pub trait Querier: Send + Sync + 'static {
    /// The runtime on which queries are to run now, if not the caller's.
    fn runtime(&self) -> Option<tokio::runtime::Handle> {
        None
    }
    fn compare(&self, query: CompareQuery) -> BoxFuture<'_, Result<CompareAnswer, ApiError>>;
    fn changes(&self, query: ChangesQuery) -> BoxFuture<'_, Result<ChangesAnswer, ApiError>>;
    /// The open incidents of one tenant. Only the ring's leader has any; this default is that of the other nodes. If detection has
    /// to run first, traces are read for `patience` at most; an incident whose cause takes longer opens without it.
    fn open_incidents(
        &self,
        _tenant: TenantId,
        _patience: Duration,
    ) -> BoxFuture<'_, Result<Vec<OpenIncident>, ApiError>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    /// The same for all tenants, as of the last runs of detection.
    fn all_open_incidents(&self) -> BoxFuture<'_, Result<BTreeMap<TenantId, Vec<OpenIncident>>, ApiError>> {
        Box::pin(async { Ok(BTreeMap::new()) })
    }
    /// The records of incidents, on any node.
    fn incident_records(&self, _query: IncidentsQuery) -> BoxFuture<'_, Result<incidents::Listing, ApiError>> {
        Box::pin(async { Ok(incidents::Listing::default()) })
    }
    fn trace_by_id(&self, query: TraceQuery) -> BoxFuture<'_, Result<TraceAnswer, ApiError>>;
    /// A trace that appears in a preview stays in the final answer, at the same position unless a running trace precedes it.
    fn search(
        &self,
        query: SearchQuery,
        on_progress: OnProgress<SearchAnswer>,
    ) -> BoxFuture<'_, Result<SearchAnswer, ApiError>>;
    fn metrics(
        &self,
        query: MetricsQuery,
        on_progress: OnProgress<MetricsAnswer>,
    ) -> BoxFuture<'_, Result<MetricsAnswer, ApiError>>;
    /// [`Querier::metrics`] for a caller that merges the result with others. This default and the next are those of an empty store.
    fn partial_metrics(&self, _query: MetricsQuery) -> BoxFuture<'_, Result<PartialMetrics, ApiError>> {
        Box::pin(async { Ok(PartialMetrics::default()) })
    }
    /// Evaluates a search on these traces, whatever their times. It follows no links.
    fn look_up(&self, _query: SearchQuery, _traces: Vec<TraceId>) -> BoxFuture<'_, Result<SearchAnswer, ApiError>> {
        Box::pin(async { Ok(SearchAnswer::default()) })
    }
    /// Tells this cluster from all others. It is the same on each of its nodes.
    fn cluster_id(&self) -> u128 {
        0
    }
    /// An empty account in the pools of query memory, for work on answers that this querier has not made.
    fn memory_for(&self, _tenants: &[TenantId], limits: Limits) -> HeldMemory {
        Budget::new(limits).into()
    }
    /// Counts of requests and calls. The default is that of an empty store.
    fn counts(&self, query: CountsQuery) -> BoxFuture<'_, Result<CountsAnswer, ApiError>> {
        let (counts, stats, held) = Default::default();
        Box::pin(async {
            Ok(CountsAnswer {
                has_few_spans: true,
                quick_scan: None,
                plan: query.plan,
                counts,
                stats,
                held,
            })
        })
    }
    /// The default is that of an empty store.
    fn survey(&self, query: SurveyQuery) -> BoxFuture<'_, Result<SurveyAnswer, ApiError>> {
        let found = surveys::Surveyor::new(query.survey).answer();
        Box::pin(async {
            Ok(SurveyAnswer {
                found,
                stats: ScanStats::default(),
            })
        })
    }
    /// Previews have the names found so far.
    fn tags(
        &self,
        query: TagsQuery,
        on_progress: OnProgress<TagsAnswer>,
    ) -> BoxFuture<'_, Result<TagsAnswer, ApiError>>;
    /// Previews have the values found so far.
    fn tag_values(
        &self,
        query: ValuesQuery,
        on_progress: OnProgress<ValuesAnswer>,
    ) -> BoxFuture<'_, Result<ValuesAnswer, ApiError>>;
    /// The first `count_max` tenants after `after`, sorted, that have spans in blocks or live on this node, or saved work.
    fn stored_tenants(&self, after: &str, count_max: usize) -> Vec<TenantId>;
    /// Sends the pieces of a Parquet file to `sink`, and none if there are no spans, as in this default. After an error the file
    /// lacks its footer.
    fn export(
        &self,
        _query: ExportQuery,
        _sink: tokio::sync::mpsc::Sender<Bytes>,
    ) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async { Ok(()) })
    }
    /// Sends to `sink`, in any order, what [`Querier::trace_by_id`] answers for each trace. It may leave out any trace, and this
    /// default leaves out all.
    fn export_traces(
        &self,
        _query: TracesQuery,
        _sink: tokio::sync::mpsc::Sender<(TraceId, TraceAnswer)>,
    ) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async { Ok(()) })
    }
    /// The times of the tenant's spans that have arrived since a cursor. Of the query's window, only the end counts: it is now.
    fn arrivals(&self, _query: ExportQuery, _since: u64) -> BoxFuture<'_, Result<Arrivals, ApiError>> {
        Box::pin(async { Ok(Arrivals::default()) })
    }
    /// The saved queries or archived traces that a reader may see. The default is that of an empty store.
    fn saved_work(&self, _request: saved::ListRequest) -> BoxFuture<'_, Result<saved::Listing, ApiError>> {
        Box::pin(async { Ok(saved::Listing::default()) })
    }
    /// Returns once the change is in the bucket. Cancel: the change may still be made.
    fn change_saved_work(
        &self,
        _request: saved::ChangeRequest,
    ) -> BoxFuture<'_, Result<saved::ChangedRecord, ApiError>> {
        Box::pin(async { Err(ApiError::new(Kind::NotFound, "this server has no node")) })
    }
    /// The usage report. The default is that of an empty store.
    fn usage(&self, _query: UsageQuery) -> BoxFuture<'_, usage::Report> {
        Box::pin(async { usage::Report::default() })
    }
    /// A dry run of `keep` and `erase`. This default, and the next two, are those of a store without blocks.
    fn try_rules(&self, _tenant: TenantId, _rules: RetentionRules) -> BoxFuture<'_, Result<Trial, ApiError>> {
        Box::pin(async { Ok(Trial::default()) })
    }
    /// This node's part of the condition `Erased`.
    fn erasure_status(&self) -> ErasureStatus {
        ErasureStatus::default()
    }
    /// The parts of all nodes together.
    fn cluster_erasure_status(&self) -> BoxFuture<'_, ErasureStatus> {
        Box::pin(async { self.erasure_status() })
    }
    /// The end of the tenant's latest thinned block, in nanoseconds since the epoch.
    fn thinned_until(&self, _tenant: &TenantId) -> Option<u64> {
        None
    }
}
