//! Runs parsed queries on the querier: traces by id, searches, metrics, and tag names and values.

use std::sync::Arc;

use jiff::Timestamp;
use model::TraceId;
use query::SearchPlan;
use query::field::{Field, Name};
use query::metrics::MetricsPlan;
use settings::Period;

use super::Api;
use super::caller::Caller;
use super::execution::Timeout;
use super::partial::{Audience, Mark};
use super::query_log::QueryDescription;
use crate::api::answer::{fixed_values, service};
use crate::api::params::{self, TagScope, TagsParams, TraceParams, ValuesParams};
use backend::api_error::{ApiError, Kind};
use backend::progress::OnProgress;
use backend::querier::{
    MetricsAnswer, MetricsQuery, SearchAnswer, SearchQuery, TagsAnswer, TagsQuery, TraceAnswer, TraceQuery,
    ValuesAnswer, ValuesQuery, budget_limits,
};

/// A search this long stops at its budget instead of failing: a week, less an hour of daylight saving and a minute between
/// two clocks.
const LONG_SEARCH_NANOS: u64 = ((7 * 24 - 1) * 60 - 1) * 60 * 1_000_000_000;

impl Api {
    pub(crate) async fn run_trace(
        &self,
        caller: &Caller,
        trace_id: TraceId,
        params: TraceParams,
        mark: Mark,
    ) -> Result<TraceAnswer, ApiError> {
        let asked = QueryDescription::new("trace", Some(trace_id.to_string()), params.window);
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
            .run_queued(
                caller,
                Timeout::Trace,
                asked,
                self.querier_of(caller).trace_by_id(query),
            )
            .await?;
        let named = service::named(answer.trace.clone())
            .map_err(|error| ApiError::new(Kind::Internal, format!("cannot read the trace: {error}")))?;
        answer.replace_trace(named)?;
        if answer.trace.is_empty() && !answer.is_picked {
            let sampler = &self.context.sampler;
            let retention = caller.limits.retention.duration();
            let reason = |tenant| sampler.reason_for_missing(tenant, &trace_id, retention);
            answer.stats.missing.extend(caller.tenants.iter().filter_map(reason));
        }
        Ok(answer)
    }

    pub(crate) async fn run_search(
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
        let asked = QueryDescription::new("search", Some(plan.text().to_owned()), Some(plan.request().window));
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
        let running = self.querier_of(caller).search(query, on_progress);
        let mut answer = self.run_queued(caller, Timeout::Search, asked, running).await?;
        if caller.lacks_spans() {
            self.name_by_topmost(caller, &mut answer.traces).await;
        }
        Ok(answer)
    }

    /// The range in which a search has found nothing. Clients have different defaults for it, and thinning may have deleted a match.
    pub(crate) fn empty_search_advice(
        &self,
        caller: &Caller,
        plan: &SearchPlan,
        answer: &SearchAnswer,
    ) -> Option<String> {
        if !answer.traces.is_empty() || plan.request().after.is_some() {
            return None;
        }
        let window = plan.request().window;
        let start = window.start_unix_nanos;
        // An end that was only rounded up stays, so that `since=1h` reads as 1h and not as 59m59s.
        let now = self.clock.unix_nanos().max(start);
        let is_open_ended = window.end_unix_nanos > now.saturating_add(60_000_000_000);
        let end = if is_open_ended { now } else { window.end_unix_nanos };
        let time = |unix_nanos: u64| Timestamp::from_nanosecond(unix_nanos.into()).unwrap_or(Timestamp::MAX);
        let length = Period::secs((end - start).div_ceil(1_000_000) / 1_000);
        let mut advice = format!("searched the {length} from {:.0} to {:.0}", time(start), time(end));
        let thinned = caller
            .tenants
            .iter()
            .filter_map(|tenant| self.querier.thinned_until(tenant));
        if let Some(until) = thinned.max().filter(|until| *until >= start) {
            advice += &format!("; before {:.0}, thinning has left only the kept traces", time(until));
        }
        Some(advice)
    }

    pub(crate) async fn run_metrics(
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
        let asked = QueryDescription::new("metrics", Some(plan.text().to_owned()), Some(plan.intervals().window()));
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
                self.querier_of(caller).metrics(query, on_progress),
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

    pub(crate) async fn run_tags(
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
        let asked = QueryDescription::new("tags", Some(params.query.clone()), params.window);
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
        let running = self.querier_of(caller).tags(query, on_progress);
        let mut answer = self.run_queued(caller, Timeout::Search, asked, running).await?;
        caller.audience.mark_names(&mut answer);
        Ok(answer)
    }

    pub(crate) async fn run_values(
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
        let asked = QueryDescription::new("tag-values", Some(text), params.window);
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
        let running = self.querier_of(caller).tag_values(query, on_progress);
        let mut answer = self.run_queued(caller, Timeout::Search, asked, running).await?;
        caller.audience.mark_values(&mut answer);
        Ok(answer)
    }
}
