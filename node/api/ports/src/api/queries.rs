//! Runs parsed queries on the querier: resolves tenants and limits, waits in the query queue, and enforces timeouts.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use model::{TenantId, TraceId};
use prost::Message as _;
use query::SearchPlan;
use query::field::{Field, Name, scope_from_word};
use query::metrics::MetricsPlan;
use query::reason::Code;
use self_tracing::Span;
use settings::Limits;
use wire::tempopb::Trace;

use super::Api;
use super::answer::{fixed_values, reserve_decoded, service};
use super::params::{self, Params, Rules, TagScope, TagsParams, TraceParams, ValuesParams, refuse};
use super::partial::{Audience, Mark, admit_lookup};
use super::query_log::{Asked, Requester};
use super::{consistency, running, trace_size};
use crate::api::pruning::{Pruned, Pruning};
use access::view::GrantView;
use backend::api_error::{ApiError, Kind};
use backend::progress::OnProgress;
use backend::querier::{
    Consistency, MetricsAnswer, MetricsQuery, OptionalView, SearchAnswer, SearchQuery, TagsAnswer, TagsQuery, Tenants,
    TraceAnswer, TraceQuery, ValuesAnswer, ValuesQuery, budget_limits,
};
use context::redactors::{Purpose, rewrite};
use query::view::View;
use redaction::Redactor;

/// A search this long stops at its budget instead of failing: a week, less an hour of daylight saving and a minute between
/// two clocks.
const LONG_SEARCH_NANOS: u64 = ((7 * 24 - 1) * 60 - 1) * 60 * 1_000_000_000;

/// The version of Tempo's trace-by-id API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TraceApi {
    V1,
    V2,
}

/// A trace, with the size limit and pruning applied to it.
#[derive(Debug)]
pub(super) struct FoundTrace {
    pub(super) answer: TraceAnswer,
    /// The size limit at which the trace is truncated.
    pub(super) bytes_max: u64,
    pub(super) pruned: Pruned,
}

/// A query's tenants, view, limits and consistency level.
#[derive(Debug, Clone)]
pub(super) struct Caller {
    pub(super) tenants: Tenants,
    pub(super) view: OptionalView,
    /// The grants that the view consists of.
    pub(super) view_grants: Vec<GrantView>,
    /// The tenants' redactors that hash values.
    redactors: Vec<Arc<Redactor>>,
    /// A federated read has the strictest limits of its tenants.
    pub(super) limits: Limits,
    pub(super) prices: Box<super::price_list::PriceList>,
    pub(super) consistency: Consistency,
    pub(super) audience: Audience,
    pub(super) requester: Requester,
    traceparent: Option<HeaderValue>,
}

/// Which of the settings' timeouts applies to a query.
#[derive(Debug, Clone, Copy)]
pub(super) enum Timeout {
    Trace,
    Search,
    Metrics,
}

impl Caller {
    /// The span of a query, in the caller's trace.
    pub(super) fn span(&self, kind: &'static str) -> Span {
        Span::server(kind, self.traceparent.as_ref().map(HeaderValue::as_bytes))
    }

    /// Whether the caller has a view that leaves out spans, and not only attributes.
    fn lacks_spans(&self) -> bool {
        self.view.as_ref().is_some_and(|view| !view.has_all_spans())
    }

    /// Has a stream's previews edited, if the caller has a view.
    fn edit_previews<T>(&self, previews: &OnProgress<T>, edit: fn(&mut T)) {
        if let (Some(previews), Some(_)) = (previews, &self.view) {
            previews.edit_with(edit);
        }
    }

    /// The filter of suggestions, from a query that may be unfinished.
    fn filter(&self, query: &str) -> Option<query::ast::Expr> {
        let mut filter = query::parse_lenient(query)?;
        self.redactors.iter().for_each(|redactor| redactor.filter(&mut filter));
        Some(filter)
    }
}

/// The refusal of something that tells of a whole tenant.
pub(super) fn beyond_view(what: &str) -> ApiError {
    let message = format!("{what} covers all spans of the tenant, and this credential sees only a view of them");
    ApiError::new(Kind::Forbidden, message)
}

impl Api {
    /// Identifies the caller from the headers of a request or the metadata of a call.
    pub(super) fn caller(&self, headers: &HeaderMap) -> Result<Caller, ApiError> {
        let tenants = self.tenancy.of_read(headers)?;
        let limits = self.limits.load().of_query(tenants.iter().map(TenantId::as_str));
        let redactors = Vec::from_iter(tenants.iter().flat_map(|tenant| self.redaction.for_queries(tenant)));
        let view_grants = access::view::of(headers)?;
        let written = |grant: &GrantView| {
            Ok((
                rewrite(&redactors, &grant.spans, Purpose::View)?.text,
                grant.hide.clone(),
            ))
        };
        let written: Vec<_> = view_grants.iter().map(written).collect::<Result<_, ApiError>>()?;
        let view = (!written.is_empty())
            .then(|| View::new(written).map(Arc::new))
            .transpose();
        let prices = tenants
            .iter()
            .map(|tenant| (tenant, self.limits.load().of(tenant.as_str()).prices));
        Ok(Caller {
            prices: super::price_list::join(prices.collect()),
            tenants,
            view: view.map_err(|error| {
                ApiError::new(Kind::Forbidden, format!("the credential's view is invalid: {error}"))
            })?,
            view_grants,
            redactors,
            limits,
            consistency: consistency::of(headers)?,
            audience: Audience::of(headers),
            requester: Requester::of(headers),
            traceparent: headers.get(self_tracing::TRACEPARENT).cloned(),
        })
    }

    pub(super) async fn trace_by_id(
        &self,
        api: TraceApi,
        id: &str,
        headers: &HeaderMap,
        query: Option<&str>,
    ) -> Result<FoundTrace, ApiError> {
        let caller = self.caller(headers)?;
        let trace_id = TraceId::parse_hex(id)
            .or_else(|| compat::xray::parse_trace_id(id))
            .ok_or_else(|| refuse("trace IDs can only contain hex characters: 1 to 32 of 0-9 and a-f"))?;
        let pairs = Params::parse(query)?;
        let mut params = params::parse_trace(&pairs, self.clock.unix_nanos())?;
        let mut pruning = None;
        let classifies = api == TraceApi::V2 && params::parse_classify(&pairs)?;
        if api == TraceApi::V2 {
            params.pick = params::parse_pick(&pairs, &self.rules(&caller))?;
            pruning = params::parse_pruning(&pairs)?;
        }
        let bytes_max = caller.limits.trace_bytes_max.bytes();
        let mark = match api {
            TraceApi::V1 => Mark::Status,
            TraceApi::V2 => Mark::Grafana,
        };
        let mut answer = self.run_trace(&caller, trace_id, params, mark).await?;
        admit_lookup(&answer)?;
        if !answer.is_cut && !answer.is_picked {
            answer.stats.missing.extend(
                trace_size::limit_warning(trace_id, &answer.trace, &caller.limits)
                    .map(|text| Code::Refused.because(text)),
            );
        }
        if classifies {
            answer = self.classified(&caller, answer).await?;
        }
        if Audience::of(headers) == Audience::Dashboard {
            let now = self.clock.unix_nanos();
            answer = self
                .cpu
                .run(move || running::with_provisional_ends(answer, now))
                .await??;
        }
        let found = FoundTrace {
            answer,
            bytes_max,
            pruned: Pruned::Unchanged,
        };
        match pruning {
            Some(pruning) => self.prune(found, pruning).await,
            None => Ok(found),
        }
    }

    /// Prunes the trace last, so that filters see spans and not summaries.
    async fn prune(&self, mut found: FoundTrace, pruning: Pruning) -> Result<FoundTrace, ApiError> {
        let prune = move || {
            let _decoded = reserve_decoded(&found.answer)?;
            let mut trace = Trace::decode(found.answer.trace.clone())
                .map_err(|error| ApiError::new(Kind::Internal, format!("cannot prune the trace: {error}")))?;
            found.pruned = pruning.apply(&mut trace);
            // Otherwise the stored bytes are kept, which preserves unknown fields.
            if matches!(found.pruned, Pruned::Here) {
                found.answer.replace_trace(trace.encode_to_vec().into())?;
            }
            Ok(found)
        };
        self.cpu.run(prune).await?
    }

    pub(super) async fn run_trace(
        &self,
        caller: &Caller,
        trace_id: TraceId,
        params: TraceParams,
        mark: Mark,
    ) -> Result<TraceAnswer, ApiError> {
        let asked = Asked::new("trace", Some(trace_id.to_string()), params.window);
        let asked = asked
            .with_stats(|answer: &mut TraceAnswer| &mut answer.stats)
            .with_mark(move |_| mark);
        let query = TraceQuery {
            view: caller.view.clone(),
            tenants: caller.tenants.clone(),
            consistency: caller.consistency,
            trace_id,
            window: params.window,
            sources: params.sources,
            bytes_max: caller.limits.trace_bytes_max.bytes(),
            pick: params.pick,
        };
        let mut answer = self
            .run_queued(caller, Timeout::Trace, asked, self.querier.trace_by_id(query))
            .await?;
        let named = service::named(answer.trace.clone())
            .map_err(|error| ApiError::new(Kind::Internal, format!("cannot read the trace: {error}")))?;
        answer.replace_trace(named)?;
        Ok(answer)
    }

    pub(super) async fn run_search(
        &self,
        caller: &Caller,
        plan: Arc<SearchPlan>,
        on_progress: OnProgress<SearchAnswer>,
    ) -> Result<SearchAnswer, ApiError> {
        let window = plan.request().window;
        let range_nanos = window
            .end_unix_nanos
            .min(self.clock.unix_nanos())
            .saturating_sub(window.start_unix_nanos);
        let time_max = self.settings.query.search_timeout.min(caller.limits.query_time_max);
        let plan = match range_nanos >= LONG_SEARCH_NANOS || caller.audience == Audience::Page {
            true => Arc::new(Arc::unwrap_or_clone(plan).stopping_within(time_max.duration())),
            false => plan,
        };
        let asked = Asked::new("search", Some(plan.text().to_owned()), Some(plan.request().window));
        let asked = asked.with_stats(|answer: &mut SearchAnswer| &mut answer.stats);
        let searched = Arc::clone(&plan);
        let asked = asked.with_mark(move |answer| Mark::of_search(&searched, answer));
        caller.edit_previews(&on_progress, |preview| preview.stats.hide_cost());
        let query = SearchQuery {
            view: caller.view.clone(),
            tenants: caller.tenants.clone(),
            consistency: caller.consistency,
            limits: budget_limits(&caller.limits),
            plan,
        };
        let running = self.querier.search(query, on_progress);
        let mut answer = self.run_queued(caller, Timeout::Search, asked, running).await?;
        if caller.lacks_spans() {
            self.name_by_topmost(caller, &mut answer.traces).await;
        }
        Ok(answer)
    }

    pub(super) async fn run_metrics(
        &self,
        caller: &Caller,
        plan: Arc<MetricsPlan>,
        series_max: u32,
        on_progress: OnProgress<MetricsAnswer>,
    ) -> Result<MetricsAnswer, ApiError> {
        let run =
            |audience, on_progress| self.run_metrics_for(audience, caller, Arc::clone(&plan), series_max, on_progress);
        let answer = run(caller.audience, on_progress).await?;
        match answer
            .series
            .is_empty()
            .then(|| caller.audience.fallback(&plan))
            .flatten()
        {
            Some(audience) => run(audience, None).await,
            None => Ok(answer),
        }
    }

    async fn run_metrics_for(
        &self,
        audience: Audience,
        caller: &Caller,
        plan: Arc<MetricsPlan>,
        series_max: u32,
        on_progress: OnProgress<MetricsAnswer>,
    ) -> Result<MetricsAnswer, ApiError> {
        let mut limits = budget_limits(&caller.limits);
        limits.series_max = series_max as usize;
        let asked = Asked::new("metrics", Some(plan.text().to_owned()), Some(plan.intervals().window()));
        let asked = asked.with_stats(|answer: &mut MetricsAnswer| &mut answer.stats);
        let mark = Mark::of_metrics(&plan);
        let asked = asked.with_mark(move |_| mark);
        caller.edit_previews(&on_progress, |preview| preview.stats.hide_cost());
        let advice = params::long_scan_advice(&plan);
        let plan = Arc::new(audience.prepare(Arc::unwrap_or_clone(plan)));
        let query = MetricsQuery {
            view: caller.view.clone(),
            tenants: caller.tenants.clone(),
            consistency: caller.consistency,
            limits,
            plan: Arc::clone(&plan),
        };
        let answer = self
            .run_queued(
                caller,
                Timeout::Metrics,
                asked,
                self.querier.metrics(query, on_progress),
            )
            .await
            .map_err(|refusal| match (advice, refusal.kind) {
                (None, Kind::AnswerTooLarge)
                    if audience == Audience::Program && !plan.may_estimate() && !plan.is_long_range() =>
                {
                    ApiError::new(
                        refusal.kind,
                        format!(
                            "{}. A query that ends in with(sample=true) is estimated",
                            refusal.message
                        ),
                    )
                }
                (Some(advice), Kind::AnswerTooLarge | Kind::TimedOut) => {
                    ApiError::new(refusal.kind, format!("{}. {advice}", refusal.message))
                }
                _ => refusal,
            })?;
        caller.audience.adapt(answer, &plan, series_max)
    }

    pub(super) async fn tags(
        &self,
        headers: &HeaderMap,
        query: Option<&str>,
    ) -> Result<(TagsAnswer, TagScope), ApiError> {
        let caller = self.caller(headers)?;
        let params = params::parse_tags(&Params::parse(query)?, &self.rules(&caller))?;
        let scope = params.scope;
        Ok((self.run_tags(&caller, params, None).await?, scope))
    }

    pub(super) async fn run_tags(
        &self,
        caller: &Caller,
        params: TagsParams,
        on_progress: OnProgress<TagsAnswer>,
    ) -> Result<TagsAnswer, ApiError> {
        let scope = match params.scope {
            // Intrinsics are fixed, so no data is read.
            TagScope::Intrinsic => return Ok(TagsAnswer::default()),
            TagScope::All => None,
            TagScope::Only(scope) => Some(scope),
        };
        let asked = Asked::new("tags", Some(params.query.clone()), params.window);
        let asked = asked
            .with_stats(|answer: &mut TagsAnswer| &mut answer.stats)
            .with_mark(|_| Mark::Entry);
        caller.edit_previews(&on_progress, |preview| preview.stats.hide_cost());
        let query = TagsQuery {
            view: caller.view.clone(),
            tenants: caller.tenants.clone(),
            consistency: caller.consistency,
            limits: budget_limits(&caller.limits),
            scope,
            filter: caller.filter(&params.query),
            window: params.window,
            names_max: params.names_max,
            time_max: self.settings.query.tag_timeout.duration(),
        };
        let running = self.querier.tags(query, on_progress);
        let mut answer = self.run_queued(caller, Timeout::Search, asked, running).await?;
        caller.audience.mark_names(&mut answer);
        Ok(answer)
    }

    pub(super) async fn run_values(
        &self,
        caller: &Caller,
        field: Field,
        params: ValuesParams,
        on_progress: OnProgress<ValuesAnswer>,
    ) -> Result<ValuesAnswer, ApiError> {
        if let Name::Intrinsic(which, _) = field.name
            && let Some(mut values) = fixed_values(which)
        {
            values.truncate(params.values_max);
            return Ok(ValuesAnswer {
                values,
                ..ValuesAnswer::default()
            });
        }
        let text = format!("{field} {}", params.query).trim_end().to_owned();
        let asked = Asked::new("tag-values", Some(text), params.window);
        let asked = asked
            .with_stats(|answer: &mut ValuesAnswer| &mut answer.stats)
            .with_mark(|_| Mark::Entry);
        caller.edit_previews(&on_progress, |preview| preview.stats.hide_cost());
        let query = ValuesQuery {
            view: caller.view.clone(),
            tenants: caller.tenants.clone(),
            consistency: caller.consistency,
            limits: budget_limits(&caller.limits),
            field,
            filter: caller.filter(&params.query),
            window: params.window,
            values_max: params.values_max,
            bytes_max: caller.limits.tag_values_bytes_max.as_usize(),
            time_max: self.settings.query.tag_timeout.duration(),
        };
        let running = self.querier.tag_values(query, on_progress);
        let mut answer = self.run_queued(caller, Timeout::Search, asked, running).await?;
        caller.audience.mark_values(&mut answer);
        Ok(answer)
    }

    /// Waits for a permit and then for the result. `timeout`, or the tenant's `query_time_max` if shorter, covers both.
    pub(super) async fn run_queued<T>(
        &self,
        caller: &Caller,
        timeout: Timeout,
        asked: Asked<T>,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        self.run_logged(caller, timeout, asked, self.with_permit(caller, work))
            .await
    }

    /// Runs `work` once the queue has room for it.
    pub(super) async fn with_permit<T>(
        &self,
        caller: &Caller,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let limits = self.limits.load_full();
        let places = Vec::from_iter(caller.tenants.iter().map(|tenant| {
            let own = limits.of(tenant.as_str());
            (tenant, own.queries_concurrent_max, own.queries_queued_max)
        }));
        let _permit = Span::child("queue").run(self.queue.acquire_all(&places)).await?;
        work.await
    }

    /// [`Api::run_queued`] for work that takes its own permit.
    pub(super) async fn run_logged<T>(
        &self,
        caller: &Caller,
        timeout: Timeout,
        asked: Asked<T>,
        served: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let query = &self.settings.query;
        let (mut name, mut time) = match timeout {
            Timeout::Trace => ("query.trace_timeout", query.trace_timeout.duration()),
            Timeout::Search => ("query.search_timeout", query.search_timeout.duration()),
            Timeout::Metrics => ("query.metrics_timeout", query.metrics_timeout.duration()),
        };
        if caller.limits.query_time_max.duration() < time {
            (name, time) = ("query_time_max", caller.limits.query_time_max.duration());
        }
        let span = caller.span(asked.kind);
        let (stats, mark) = (asked.stats, Arc::clone(&asked.mark));
        let entry = self.begin_entry(caller, asked, &span);
        let mut result = tokio::time::timeout(time, span.run(served))
            .await
            .unwrap_or_else(|_| Err(ApiError::new(Kind::TimedOut, format!("query exceeds {name}: {time:?}"))));
        if let (Ok(answer), Some(stats)) = (&mut result, stats) {
            let mark = mark(answer);
            if let Err(refusal) = caller.audience.admit(mark, &stats(answer).missing) {
                result = Err(refusal);
            }
        }
        entry.finish(&mut result);
        if let (Ok(answer), Some(stats), Some(_)) = (&mut result, stats, &caller.view) {
            stats(answer).hide_cost();
        }
        span.record(result)
    }

    pub(super) fn rules<'a>(&'a self, caller: &'a Caller) -> Rules<'a> {
        Rules {
            query: &self.settings.query,
            limits: &caller.limits,
            prices: &caller.prices,
            redactors: &caller.redactors,
            lacks_spans: caller.lacks_spans(),
            now_unix_nanos: self.clock.unix_nanos(),
        }
    }
}

/// Parses a tag name of the v1 API, which has unscoped attributes and its own names for a few intrinsics.
pub(super) fn field_v1(name: &str) -> Field {
    let intrinsic = match name {
        "root.name" => Some("rootName"),
        "root.service.name" => Some("rootServiceName"),
        "status.code" => Some("status"),
        "name" | "status" | "kind" | "duration" | "rootName" | "rootServiceName" | "traceDuration"
        | "statusMessage" => Some(name),
        _ => None,
    };
    match intrinsic.and_then(query::field::Intrinsic::from_bare) {
        Some(which) => Field::intrinsic(which),
        None => Field::attribute(None, name),
    }
}

/// Parses a tag name of the v2 API: a TraceQL field, or a scope and an unquoted key that TraceQL would need in quotes,
/// as clients assemble it from a tags response.
pub(super) fn field_v2(name: &str) -> Result<Field, ApiError> {
    query::parse_field(name).or_else(|error| {
        if let Some((word, key)) = name.split_once('.')
            && (scope_from_word(word).is_some() || (word.is_empty() && !key.is_empty()))
        {
            return Ok(Field::attribute(scope_from_word(word), key));
        }
        let name = params::excerpt(name);
        Err(refuse(format!(
            "tag name is not valid intrinsic or scoped attribute: {name}: {error}"
        )))
    })
}
