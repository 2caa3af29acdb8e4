//! Runs the plan of a Zipkin or Jaeger query.
//!
//! Each query of a plan runs like a query to Tempo's API: it waits in the query queue and has the tenant's limits. The
//! whole plan times out after the tenant's `query_time_max`.

use std::sync::Arc;

use compat::plan::{Counts, FoundTraces, Plan, Search, Selection, TraceEncoder};
use futures::StreamExt as _;
use http::request;
use model::TraceId;
use query::field::Field;
use query::metrics::Series;
use query::reason::Reason;
use query::source::TimeRange;
use query::value::Static;
use settings::Period;

use crate::api::answer::{self, EncodedAnswer, trace_size};
use crate::api::params::{
    self, NAMES_UNLIMITED, Params, Shape, TraceParams, ValuesParams, nanos, refuse, text_of_nanos,
};
use crate::api::run::Api;
use crate::api::run::caller::Caller;
use crate::api::run::partial::{Audience, Mark, admit_lookup};
use backend::api_error::{ApiError, Kind};
use backend::querier::{HeldMemory, TraceAnswer};

/// Concurrent trace lookups. Each holds up to three times `trace_bytes_max` of the tenant's `queries_memory_max`.
const CONCURRENT_LOOKUPS: usize = 4;
/// Maximum number of distinct reasons in a partial response.
const MISSING_MAX: usize = 16;
/// The part of `response_bytes_max` that is reserved for the envelope around the traces.
const ENVELOPE_BYTES: usize = 16 << 10;
/// The factor by which the room for an encoded trace exceeds its OTLP at first, and by which it grows.
const GROWTH: usize = 4;
/// Upper bound on the JSON size of one point of a series.
const POINT_BYTES: usize = 100;

struct Executor<'a> {
    api: &'a Api,
    caller: &'a Caller,
    missing: &'a mut Vec<Reason>,
    /// The memory budget of the first query, to which the encoded response is charged too.
    held: Option<HeldMemory>,
}

/// Runs `plan`, and adds to `missing` the reasons why its result may be incomplete, even if the result is an error.
pub(super) async fn run(
    api: &Api,
    head: &request::Parts,
    plan: Plan,
    missing: &mut Vec<Reason>,
) -> Result<EncodedAnswer, ApiError> {
    if let Plan::Ready(body) = plan {
        return Ok(EncodedAnswer::json(body));
    }
    let mut caller = api.caller_of_clusters(&head.headers)?;
    caller.audience = Audience::of_other_api(&head.headers, head.uri.path());
    let time_max = caller.limits.query_time_max.duration();
    let mut executor = Executor {
        api,
        caller: &caller,
        missing,
        held: None,
    };
    let body = tokio::time::timeout(time_max, Box::pin(executor.run(plan))).await;
    let body =
        body.map_err(|_| ApiError::new(Kind::TimedOut, format!("query exceeds query_time_max: {time_max:?}")))??;
    Ok(EncodedAnswer {
        held: executor.held.unwrap_or_default(),
        ..EncodedAnswer::json(body)
    })
}

/// Runs an encoder on the encoding pool, so that it does not block the threads that receive spans.
pub(super) async fn encode(
    api: &Api,
    work: impl FnOnce() -> compat::Result<Vec<u8>> + Send + 'static,
) -> Result<Vec<u8>, ApiError> {
    api.encoding_pool.run(work).await?.map_err(|error| match error {
        compat::Error::TooLarge { .. } => answer::too_large(api.settings.query.response_bytes_max),
        error => error.into(),
    })
}

/// Encodes a trace into at most `bytes_max`. A format that repeats the resource for each span may make a small trace huge, so the
/// memory for the result is reserved in growing steps.
fn encode_trace(
    answer: &TraceAnswer,
    encode: TraceEncoder,
    bytes_max: usize,
) -> query::Result<compat::Result<Vec<u8>>> {
    let _decoded = answer::reserve_decoded(answer)?;
    let mut allowed = (GROWTH * answer.trace.len()).min(bytes_max);
    loop {
        let _encoded = answer.held.reserve(allowed)?;
        match encode(&answer.trace, allowed) {
            Err(compat::Error::TooLarge { .. }) if allowed < bytes_max => allowed = (GROWTH * allowed).min(bytes_max),
            outcome => return Ok(outcome),
        }
    }
}

impl Executor<'_> {
    async fn run(&mut self, plan: Plan) -> Result<Vec<u8>, ApiError> {
        let work: Box<dyn FnOnce() -> compat::Result<Vec<u8>> + Send> = match plan {
            Plan::Ready(body) => return Ok(body),
            Plan::Values { lookups, encode } => {
                let lists = self.values(lookups).await?;
                Box::new(|| encode(lists))
            }
            Plan::Counts {
                queries,
                window,
                encode,
            } => {
                let mut results = Vec::new();
                for query in &queries {
                    results.push(self.counts(query, window).await?);
                }
                Box::new(|| encode(results))
            }
            Plan::Series {
                queries,
                window,
                step_nanos,
                sliding_nanos,
                encode,
            } => {
                let mut results = Vec::new();
                for query in &queries {
                    results.push(self.series(query, window, Some(step_nanos), sliding_nanos).await?);
                }
                Box::new(|| encode(results))
            }
            Plan::TraceIds { search, encode } => {
                let found = self.search(search).await?;
                Box::new(|| encode(found))
            }
            Plan::Traces { selection, each, join } => {
                let is_lookup = matches!(selection, Selection::Ids(_));
                let ids = match selection {
                    Selection::Ids(ids) => ids,
                    Selection::Search(search) => self.search(search).await?.into_iter().map(|(id, _)| id).collect(),
                };
                let found = self.traces(ids, each, is_lookup).await?;
                Box::new(move || join(found))
            }
        };
        encode(self.api, work).await
    }

    /// Records why a result is partial: the data that was not read, and the limit that truncated it.
    fn record_missing(&mut self, unread: Vec<Reason>, cut: Option<&str>) {
        for reason in unread.into_iter().chain(cut.map(Reason::limit)) {
            if self.missing.len() < MISSING_MAX && !self.missing.contains(&reason) {
                self.missing.push(reason);
            }
        }
    }

    /// The lookups run concurrently, so together they take at most `query.tag_timeout`.
    async fn values(&mut self, lookups: Vec<(Field, String)>) -> Result<Vec<Vec<String>>, ApiError> {
        let mut running = Vec::new();
        for (field, query) in lookups {
            // A time window would hide services without recent spans.
            let params = ValuesParams {
                query,
                window: Some(TimeRange::ALWAYS),
                values_max: NAMES_UNLIMITED,
            };
            running.push(self.api.run_values(self.caller, field, params, None));
        }
        let mut lists = Vec::new();
        for answer in futures::future::try_join_all(running).await? {
            let cut = answer.is_truncated.then_some("the list exceeds tag_values_bytes_max");
            self.record_missing(answer.stats.missing, cut);
            let texts = answer.values.iter().filter(|(_, text)| !text.is_empty());
            lists.push(
                texts
                    .map(|(_, text)| String::from_utf8_lossy(text).into_owned())
                    .collect(),
            );
        }
        Ok(lists)
    }

    fn check_range(&self, window: TimeRange) -> Result<(), ApiError> {
        let range_max = self.caller.limits.search_range_max;
        // Some callers take start and end from two readings of their clock.
        if window.end_unix_nanos - window.start_unix_nanos > nanos(range_max).saturating_add(nanos(Period::secs(1))) {
            return Err(refuse(format!(
                "the time range exceeds search_range_max, which is {range_max}"
            )));
        }
        Ok(())
    }

    /// Jaeger's UI requests a week of dependencies, so the window is counted in slices of `metrics_range_max`.
    async fn counts(&mut self, query: &str, window: TimeRange) -> Result<Counts, ApiError> {
        self.check_range(window)?;
        // Slices without spans cost a query each, so the window is cut to the times that may have some.
        let latest = self.api.clock.unix_nanos().saturating_add(nanos(Period::days(1)));
        let (mut counts, mut end_unix_nanos) = (Counts::new(), window.end_unix_nanos.min(latest));
        let longest = nanos(self.caller.limits.searched_range()).saturating_add(nanos(Period::days(2)));
        // A start of 0 would mean "not given".
        let first = window
            .start_unix_nanos
            .max(end_unix_nanos.saturating_sub(longest))
            .max(1);
        let slice = nanos(self.caller.limits.metrics_range_max).max(1);
        while end_unix_nanos > first {
            let start_unix_nanos = end_unix_nanos.saturating_sub(slice).max(first);
            let window = TimeRange {
                start_unix_nanos,
                end_unix_nanos,
            };
            for series in self.series(query, window, None, 0).await? {
                let labels = series.labels.iter().map(|(_, value)| match value {
                    Static::Str(text) => text.to_string(),
                    other => other.to_string(),
                });
                let count: f64 = series.samples.iter().map(|(_, count)| count).sum();
                *counts.entry(labels.collect()).or_default() += count.round() as u64;
            }
            end_unix_nanos = start_unix_nanos;
        }
        Ok(counts)
    }

    /// Runs a range query, or an instant query if there is no step.
    async fn series(
        &mut self,
        query: &str,
        window: TimeRange,
        step_nanos: Option<u64>,
        sliding_nanos: u64,
    ) -> Result<Vec<Series>, ApiError> {
        let (api, caller) = (self.api, self.caller);
        let pairs = Params::from_pairs(vec![
            ("q", query.to_owned()),
            ("start", text_of_nanos(window.start_unix_nanos)),
            ("end", text_of_nanos(window.end_unix_nanos)),
            ("step", step_nanos.map(|step| format!("{step}ns")).unwrap_or_default()),
            ("exemplars", "false".to_owned()),
        ]);
        let shape = step_nanos.map_or(Shape::Instant, |_| Shape::Range);
        let params = params::parse_metrics(&pairs, shape, &api.rules(caller))?;
        let plan = Arc::unwrap_or_clone(params.plan()?).with_sliding_window(sliding_nanos);
        let answer = api.run_metrics(caller, Arc::new(plan), params.series_max, None).await?;
        let cut = answer.is_truncated.then_some("the answer exceeds metrics_series_max");
        self.record_missing(answer.stats.missing, cut);
        let bytes = POINT_BYTES * answer.series.iter().map(|series| series.samples.len()).sum::<usize>();
        let bytes_max = api.settings.query.response_bytes_max;
        if bytes > bytes_max.as_usize() {
            return Err(answer::too_large(bytes_max));
        }
        self.held.get_or_insert(answer.held).grow(bytes)?;
        Ok(answer.series)
    }

    async fn search(&mut self, search: Search) -> Result<Vec<(TraceId, TimeRange)>, ApiError> {
        let (api, caller) = (self.api, self.caller);
        self.check_range(search.window)?;
        let pairs = vec![
            ("q", search.query),
            ("limit", search.limit.to_string()),
            ("spss", "1".to_owned()),
        ];
        let mut params = params::parse_search(&Params::from_pairs(pairs), &api.rules(caller))?;
        params.window = search.window;
        let answer = api.run_search(caller, params.plan()?, None).await?;
        self.record_missing(answer.stats.missing, None);
        self.held = Some(answer.held);
        let found = answer.traces.iter().map(|trace| {
            let window = TimeRange {
                start_unix_nanos: trace.start_unix_nanos,
                end_unix_nanos: trace.start_unix_nanos.saturating_add(trace.duration_nanos),
            };
            (trace.trace_id, window)
        });
        Ok(found.collect())
    }

    /// Reads and encodes traces in order, until the response reaches its size limit.
    async fn traces(
        &mut self,
        ids: Vec<TraceId>,
        each: TraceEncoder,
        is_lookup: bool,
    ) -> Result<FoundTraces, ApiError> {
        let (api, caller, wanted) = (self.api, self.caller, ids.len());
        let bytes_max = api.settings.query.response_bytes_max;
        let lookup = |id| async move {
            (
                id,
                api.run_trace(caller, id, TraceParams::anywhere(), Mark::Status).await,
            )
        };
        let mut lookups = futures::stream::iter(ids)
            .map(lookup)
            .buffered(CONCURRENT_LOOKUPS)
            .boxed();
        let (mut found, mut bytes_left) = (
            FoundTraces::default(),
            bytes_max.as_usize().saturating_sub(ENVELOPE_BYTES),
        );
        while let Some((id, answer)) = lookups.next().await {
            let mut answer = answer?;
            if is_lookup {
                admit_lookup(&answer)?;
            }
            let too_large = || trace_size::too_large(caller.limits.trace_bytes_max.bytes());
            self.record_missing(
                std::mem::take(&mut answer.stats.missing),
                answer.is_truncated.then(too_large).as_deref(),
            );
            if answer.trace.is_empty() {
                found.absent.push(id);
                continue;
            }
            let held = self.held.get_or_insert_with(|| answer.held.further_budget().into());
            match api
                .encoding_pool
                .run(move || encode_trace(&answer, each, bytes_left))
                .await??
            {
                Ok(encoded) if encoded.len() < bytes_left => {
                    bytes_left -= encoded.len() + 1;
                    // Charged twice: for the encoded trace, and for its copy in the joined response.
                    held.grow(2 * encoded.len())?;
                    found.traces.push(encoded);
                }
                Ok(_) | Err(compat::Error::TooLarge { .. }) => {
                    let fitting = found.traces.len();
                    if fitting == 0 {
                        return Err(answer::too_large(bytes_max));
                    }
                    self.missing.push(Reason::limit(format!(
                        "{fitting} of {wanted} traces fit into query.response_bytes_max, which is {bytes_max}"
                    )));
                    break;
                }
                Err(error) => return Err(ApiError::new(Kind::Internal, error.to_string())),
            }
        }
        found.warnings = Reason::texts(self.missing);
        Ok(found)
    }
}
