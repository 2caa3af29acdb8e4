//! Answers a [`Question`] from the node's own cluster, for a query of this node or for one that another cluster has forwarded.

use std::sync::Arc;
use std::time::Duration;

use model::TenantId;
use query::answer::Place;
use query::ast::{Expr, Query};
use query::field::scope_from_word;
use query::metrics::{MetricsPlan, MetricsRequest};
use query::source::TimeRange;
use query::tags::TagValue;
use query::{Levels, SearchPlan, SearchRequest, SpanPick};
use settings::{Limits, Period};
use twox_hash::XxHash3_128;

use crate::Reply;
use crate::protocol::question::{self, Question, TRACE_SOURCES, trace_id};
use backend::api_error::{ApiError, Kind};
use backend::querier::{
    Consistency, CountsQuery, IncidentsQuery, MetricsQuery, OptionalView, Querier, SearchQuery, TagsQuery, Tenants,
    TraceQuery, ValuesQuery, budget_limits,
};

/// Adapts TraceQL to the spans that this cluster stores: it adds the hashes of values, and the roots of a view.
pub trait Translator: Send + Sync {
    /// Errors: the query is too costly to parse, or a redaction key cannot be read.
    fn query(&self, text: &str) -> Result<String, ApiError>;
    /// The filter of suggestions. Errors: as [`Translator::query`].
    fn filter(&self, text: &str) -> Result<Option<Expr>, ApiError>;
}

/// One tenant of this cluster, as one reader sees it.
pub struct LocalCluster {
    pub querier: Arc<dyn Querier>,
    pub translator: Box<dyn Translator>,
    pub tenant: TenantId,
    pub view: OptionalView,
    pub consistency: Consistency,
    pub limits: Limits,
    /// The setting `query.tag_timeout`.
    pub tag_timeout: Duration,
}

impl std::fmt::Debug for LocalCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LocalCluster")
            .field("tenant", &self.tenant)
            .finish_non_exhaustive()
    }
}

fn invalid(part: &str) -> ApiError {
    ApiError::new(Kind::Rejected, format!("the question has an invalid {part}"))
}

fn is_longer(range: TimeRange, limit: Period) -> bool {
    u128::from(range.end_unix_nanos - range.start_unix_nanos) > limit.duration().as_nanos()
}

impl LocalCluster {
    /// Refuses a forwarded question that exceeds the tenant's limits here. The cluster that asks has checked only its own.
    pub fn check_limits(&self, question: &Question, now_unix_nanos: u64) -> Result<(), ApiError> {
        let limits = &self.limits;
        let until_now = |window: question::Window| {
            let end_unix_nanos = window.end_unix_nanos.min(now_unix_nanos);
            TimeRange::from(question::Window {
                end_unix_nanos,
                ..window
            })
        };
        let exceeded = match question {
            Question::Search(search) if search.limit > limits.search_limit_max => "search_limit_max",
            Question::Search(search) if search.spans_per_spanset > limits.spans_per_spanset_max => {
                "spans_per_spanset_max"
            }
            // A lookup by id has no limit of its range.
            Question::Search(search) if !search.only_traces.is_empty() => return Ok(()),
            Question::Search(search)
                if is_longer(until_now(search.window.unwrap_or_default()), limits.search_range_max) =>
            {
                "search_range_max"
            }
            Question::Counts(counts)
                if is_longer(
                    until_now(counts.exact_range.unwrap_or_default()),
                    limits.metrics_range_max,
                ) =>
            {
                "metrics_range_max"
            }
            _ => return Ok(()),
        };
        Err(ApiError::new(
            Kind::AnswerTooLarge,
            format!("the query exceeds {exceeded}"),
        ))
    }

    pub async fn answer(&self, question: Question) -> Result<Reply, ApiError> {
        let reply = match question {
            Question::Probe(()) => Reply::default(),
            Question::Trace(trace) => self.trace(trace).await?,
            Question::Search(search) => self.search(search).await?,
            Question::Metrics(metrics) => self.metrics(metrics).await?,
            Question::Counts(counts) => self.counts(counts).await?,
            Question::TagNames(tags) => self.tag_names(tags).await?,
            Question::TagValues(tags) => self.tag_values(tags).await?,
            Question::Incidents(selection) => self.incidents(selection).await?,
        };
        let identity = format!("{} {}", self.querier.cluster_id(), self.tenant);
        Ok(Reply {
            origin: XxHash3_128::oneshot(identity.as_bytes()),
            ..reply
        })
    }

    pub(crate) fn tenants(&self) -> Tenants {
        Arc::from([self.tenant.clone()])
    }

    fn parse(&self, text: &str) -> Result<Query, ApiError> {
        Ok(query::parse(&self.translator.query(text)?)?)
    }

    async fn trace(&self, asked: question::Trace) -> Result<Reply, ApiError> {
        let levels = |count: Option<u32>| count.map_or(Levels::All, Levels::UpTo);
        let pick = match &asked.filter {
            Some(filter) => Some(SpanPick::new(
                &self.parse(filter)?,
                levels(asked.levels_above),
                levels(asked.levels_below),
            )?),
            None => None,
        };
        let needs_whole_traces = pick.as_ref().is_some_and(SpanPick::needs_whole_trace);
        let query = TraceQuery {
            tenants: self.tenants(),
            view: self.view.clone(),
            consistency: self.consistency,
            trace_id: trace_id(&asked.id).ok_or_else(|| invalid("trace id"))?,
            window: asked.window.map(Into::into),
            sources: *TRACE_SOURCES
                .get(asked.sources as usize)
                .ok_or_else(|| invalid("mode"))?,
            bytes_max: asked.bytes_max.min(self.limits.trace_bytes_max.bytes()),
            pick,
        };
        let answer = self.querier.trace_by_id(query).await?;
        Ok(Reply {
            trace: answer.trace,
            is_truncated: answer.is_truncated,
            is_picked: answer.is_picked,
            needs_whole_traces,
            stats: answer.stats,
            held: answer.held,
            ..Reply::default()
        })
    }

    async fn search(&self, asked: question::Search) -> Result<Reply, ApiError> {
        let after = match &asked.after {
            Some(cursor) => Some(Place::new(
                cursor.key,
                trace_id(&cursor.trace_id).ok_or_else(|| invalid("cursor"))?,
            )),
            None => None,
        };
        let request = SearchRequest {
            window: asked.window.unwrap_or_default().into(),
            limit: asked.limit as usize,
            spans_per_spanset: asked.spans_per_spanset as usize,
            after,
        };
        let mut plan = SearchPlan::new(&self.parse(&asked.query)?, request)?;
        if let Some(millis) = asked.stops_within_millis {
            let time_max = Duration::from_millis(millis.into()).min(self.limits.query_time_max.duration());
            plan = plan.stopping_within(time_max);
        }
        let needs_whole_traces = plan.needs_whole_trace() || plan.follows_links() || plan.order() != Default::default();
        let only_traces: Option<Vec<_>> = asked.only_traces.iter().map(|id| trace_id(id)).collect();
        let only_traces =
            only_traces.filter(|ids| ids.is_empty() || (ids.len() <= request.limit && !plan.follows_links()));
        let only_traces = only_traces.ok_or_else(|| invalid("list of traces"))?;
        let query = SearchQuery {
            tenants: self.tenants(),
            view: self.view.clone(),
            consistency: self.consistency,
            limits: budget_limits(&self.limits),
            plan: Arc::new(plan),
        };
        let answer = match only_traces.is_empty() {
            true => self.querier.search(query, None).await?,
            false => self.querier.look_up(query, only_traces).await?,
        };
        Ok(Reply {
            matches: answer.traces,
            needs_whole_traces,
            stats: answer.stats,
            held: answer.held,
            ..Reply::default()
        })
    }

    async fn metrics(&self, asked: question::Metrics) -> Result<Reply, ApiError> {
        let intervals = asked
            .steps
            .and_then(question::Steps::intervals)
            .ok_or_else(|| invalid("step"))?;
        let request = MetricsRequest {
            intervals,
            exemplars: asked.exemplars.min(self.limits.exemplars_max) as usize,
        };
        let mut plan = MetricsPlan::new(&self.parse(&asked.query)?, request)?;
        if asked.is_long_range {
            plan = plan.into_long_range();
        }
        if asked.prefers_estimate {
            plan = plan.preferring_estimate();
        }
        let needs_whole_traces = plan.needs_whole_trace() || plan.follows_links();
        let mut limits = budget_limits(&self.limits);
        limits.series_max = asked.series_max.clamp(1, self.limits.metrics_series_max.max(1)) as usize;
        let query = MetricsQuery {
            tenants: self.tenants(),
            view: self.view.clone(),
            consistency: self.consistency,
            limits,
            plan: Arc::new(plan),
        };
        let answer = self.querier.partial_metrics(query).await?;
        Ok(Reply {
            intervals: answer.intervals,
            partial: answer.partial,
            needs_whole_traces,
            stats: answer.stats,
            held: answer.held,
            ..Reply::default()
        })
    }

    async fn counts(&self, asked: question::Counts) -> Result<Reply, ApiError> {
        let plan = asked.plan().ok_or_else(|| invalid("plan of counts"))?;
        let request = SearchRequest {
            window: TimeRange::ALWAYS,
            limit: 1,
            spans_per_spanset: 0,
            after: None,
        };
        let filter = match &asked.filter {
            Some(filter) => Some(Arc::new(SearchPlan::new(&self.parse(filter)?, request)?)),
            None => None,
        };
        if filter.as_ref().is_some_and(|filter| filter.follows_links()) {
            return Err(invalid("filter"));
        }
        let needs_whole_traces = filter.as_ref().is_some_and(|filter| filter.needs_whole_trace());
        let query = CountsQuery {
            view: self.view.clone(),
            tenants: self.tenants(),
            consistency: self.consistency,
            limits: budget_limits(&self.limits),
            plan,
            filter,
        };
        let answer = self.querier.counts(query).await?;
        Ok(Reply {
            counts: answer.counts,
            quick_scan_from: answer.quick_scan.map(|part| part.start),
            has_few_spans: answer.has_few_spans,
            needs_whole_traces,
            stats: answer.stats,
            held: answer.held,
            ..Reply::default()
        })
    }

    fn tag_filter(&self, asked: &question::Tags) -> Result<Option<Expr>, ApiError> {
        asked
            .filter
            .as_deref()
            .map_or(Ok(None), |text| self.translator.filter(text))
    }

    async fn tag_names(&self, asked: question::Tags) -> Result<Reply, ApiError> {
        let scope = match asked.subject.as_str() {
            "" => None,
            word => Some(scope_from_word(word).ok_or_else(|| invalid("scope"))?),
        };
        let query = TagsQuery {
            tenants: self.tenants(),
            view: self.view.clone(),
            consistency: self.consistency,
            limits: budget_limits(&self.limits),
            scope,
            filter: self.tag_filter(&asked)?,
            window: asked.window.map(Into::into),
            names_max: asked.count_max.min(self.limits.tag_names_max.into()) as usize,
            time_max: self.tag_timeout,
        };
        let answer = self.querier.tags(query, None).await?;
        Ok(Reply {
            names: answer.scopes,
            is_truncated: answer.is_truncated,
            stats: answer.stats,
            ..Reply::default()
        })
    }

    async fn tag_values(&self, asked: question::Tags) -> Result<Reply, ApiError> {
        let query = ValuesQuery {
            tenants: self.tenants(),
            view: self.view.clone(),
            consistency: self.consistency,
            limits: budget_limits(&self.limits),
            field: query::parse_field(&asked.subject)?,
            filter: self.tag_filter(&asked)?,
            window: asked.window.map(Into::into),
            values_max: usize::try_from(asked.count_max).unwrap_or(usize::MAX),
            bytes_max: self.limits.tag_values_bytes_max.as_usize(),
            time_max: self.tag_timeout,
        };
        let answer = self.querier.tag_values(query, None).await?;
        let values = answer.values.iter().map(|(kind, text)| TagValue {
            kind,
            text: String::from_utf8_lossy(text).into_owned(),
        });
        Ok(Reply {
            values: values.collect(),
            is_truncated: answer.is_truncated,
            stats: answer.stats,
            ..Reply::default()
        })
    }

    async fn incidents(&self, asked: question::Incidents) -> Result<Reply, ApiError> {
        let query = IncidentsQuery {
            tenant: self.tenant.clone(),
            view: self.view.clone(),
            consistency: self.consistency,
            limits: budget_limits(&self.limits),
            selection: asked.into(),
        };
        Ok(Reply {
            incidents: self.querier.incident_records(query).await?,
            ..Reply::default()
        })
    }
}
