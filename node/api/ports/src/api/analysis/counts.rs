//! `/api/counts`: requests by service, operation or pod, the calls between services, statements and the slowest requests, from summaries.
//!
//! Rows know a service by its name and namespace. They add up its environments, unless one is chosen.

mod calls;
mod details;
pub(crate) mod requests;
mod rows;
pub(super) mod services;

use std::collections::BTreeSet;
use std::sync::Arc;

use ::http::HeaderMap;
use counts::{Breakdown, ExactSteps, HOUR_MINUTES, Peer, Plan, ScanPolicy, SpanTally, Table};
use query::SearchPlan;
use query::reason::{Code, Reason};
use serde_json::{Value, json};

use self::rows::Writer;
use self::services::Chosen;
use crate::api::answer::{EncodedAnswer, partial};
use crate::api::params::{CountedRange, CountsParams, Params, parse_counts};
use crate::api::run::Api;
use crate::api::run::caller::Caller;
use crate::api::run::query_log::QueryDescription;
use crate::api::run::shared_answers::SharedAnswer;
use backend::api_error::{ApiError, Kind};
use backend::querier::{CountsAnswer, CountsQuery, budget_limits};

/// The answer to a request, and the calls that tell which service answers at an address.
struct Counting {
    answer: CountsAnswer,
    earlier: Option<CountsAnswer>,
}

impl Api {
    pub(crate) async fn counts(&self, headers: &HeaderMap, params: &Params) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller_of_clusters(headers)?;
        let parsed = parse_counts(params, &self.rules(&caller))?;
        let plan = &parsed.counted.plan;
        let text = parsed.filter.as_ref().map(|filter| filter.text().to_owned());
        let asked = QueryDescription::new(
            "counts",
            text.or(plan.service.clone()),
            Some(query::counting::window(plan)),
        );
        let answering = async {
            let rules = self.rules(&caller);
            let now = rules.now_unix_nanos;
            let parsed = parse_counts(params, &rules)?;
            let running = Box::pin(self.count_rows(&caller, &parsed));
            let mut counting = self.with_permit(&caller, running).await?;
            let stats = caller.hide_cost(&mut counting.answer.stats);
            off_runtime(move || SharedAnswer::new(encode(&counting, &parsed, now), stats)).await
        };
        self.run_shared(&caller, params, asked.with_stats(SharedAnswer::stats), answering)
            .await
    }

    async fn count_rows(&self, caller: &Caller, params: &CountsParams) -> Result<Counting, ApiError> {
        let mut plan = params.counted.plan.clone();
        if plan.breakdowns == [Breakdown::Calls] {
            plan.peers = match params.filter {
                Some(_) => None,
                None => self.peers_that_matter(caller, &plan).await?,
            };
        }
        let answer = self
            .count_covering(caller, plan.clone(), params.counted.steps, params.filter.clone())
            .await?;
        // A service that has been down for the whole range has answered nobody in it, and a filter may leave out its answers.
        let mut earlier = None;
        if params.wants_rows && has_dead_host(&answer.counts[Breakdown::Calls]) {
            let two_hours = Plan {
                start_minute: plan.start_minute.saturating_sub(HOUR_MINUTES),
                step_minutes: 2 * HOUR_MINUTES,
                steps: 1,
                exact: None,
                ..plan
            };
            earlier = self.count_plan(caller, two_hours, None).await.ok();
        }
        Ok(Counting { answer, earlier })
    }

    /// The [`Plan::peers`] with which the edges of one service or peer are those of the whole map; `None` for all calls.
    async fn peers_that_matter(&self, caller: &Caller, plan: &Plan) -> Result<Option<Vec<String>>, ApiError> {
        let named = BTreeSet::from_iter(plan.peers.iter().flatten().chain(&plan.service).cloned());
        if named.is_empty() {
            return Ok(None);
        }
        let of_named = Plan {
            peers: Some(named.iter().cloned().collect()),
            scanning: ScanPolicy::Least,
            exact: None,
            ..plan.clone()
        };
        let near = self.count_plan(caller, of_named, None).await?;
        let peers = calls::peers_that_matter(&near.counts[Breakdown::Calls], plan.service.as_deref(), named);
        let has_all_calls = near
            .stats
            .missing
            .iter()
            .all(|reason| matches!(reason.code, Code::Provisional | Code::Estimated));
        Ok(peers.filter(|_| has_all_calls && !near.has_few_spans))
    }

    /// Counts a plan, and again with longer steps if some of its range is stored only in coarser cells.
    pub(super) async fn count_covering(
        &self,
        caller: &Caller,
        plan: Plan,
        asked: ExactSteps,
        filter: Option<Arc<SearchPlan>>,
    ) -> Result<CountsAnswer, ApiError> {
        let answer = self.count_plan(caller, plan.clone(), filter.clone()).await?;
        let minutes = answer.counts[plan.breakdowns[0]].resolution_minutes();
        if minutes == 1 {
            return Ok(answer);
        }
        drop(answer);
        self.count_plan(caller, plan.covering(asked, minutes.min(24 * HOUR_MINUTES)), filter)
            .await
    }

    pub(crate) async fn count_plan(
        &self,
        caller: &Caller,
        plan: Plan,
        filter: Option<Arc<SearchPlan>>,
    ) -> Result<CountsAnswer, ApiError> {
        let query = CountsQuery {
            view: caller.view.clone(),
            tenants: caller.tenants.clone(),
            consistency: caller.consistency,
            limits: budget_limits(&caller.limits),
            plan,
            filter,
        };
        self.querier_of(caller).counts(query).await
    }
}

/// Thousands of rows are too slow for the async runtime.
pub(super) async fn off_runtime<T: Send + 'static>(encode: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    tokio::task::spawn_blocking(encode)
        .await
        .map_err(|_| ApiError::new(Kind::Internal, "the task that encodes counts failed"))
}

fn has_dead_host(calls: &Table) -> bool {
    let is_dead = |tally: SpanTally| tally.weighted_failed() > 0.9 * tally.weighted();
    calls
        .edges()
        .series()
        .any(|edge| edge.key.peer == Peer::Host && is_dead(edge.total()))
}

/// The steps of an answer without those in the future, which has no spans and would lower every rate.
pub(super) fn elapsed_steps(plan: &Plan, now_unix_nanos: u64) -> ExactSteps {
    let mut steps = plan.used_steps();
    if now_unix_nanos > steps.start_unix_nanos {
        steps.end_unix_nanos = steps.end_unix_nanos.min(now_unix_nanos);
    }
    steps
}

pub(super) fn step_count(steps: ExactSteps) -> usize {
    (steps.end_unix_nanos - steps.start_unix_nanos).div_ceil(steps.step_nanos) as usize
}

/// The fields that every answer from counts has.
pub(super) fn head(answer: &CountsAnswer, steps: ExactSteps) -> Value {
    let stats = &answer.stats;
    json!({
        "start": steps.start_unix_nanos as f64 / 1e9,
        "end": steps.end_unix_nanos as f64 / 1e9,
        "step": steps.step_nanos as f64 / 1e9,
        "metrics": {
            "inspectedBytes": stats.bytes,
            "reads": stats.reads,
            "summaries": stats.blocks_summarised,
            "rowGroups": stats.row_groups,
        },
    })
}

/// `fields` are encoded members of the same object as `head`.
pub(super) fn encoded(fields: &str, mut head: Value, missing: &[Reason]) -> EncodedAnswer {
    if !missing.is_empty() {
        head["status"] = "PARTIAL".into();
        head["message"] = missing.join("; ").into();
    }
    let body = format!("{{{fields},{}", &head.to_string()[1..]);
    let mut answer = EncodedAnswer::json(body.into_bytes());
    answer.headers.extend(partial(missing));
    answer
}

fn encode(Counting { answer, earlier }: &Counting, params: &CountsParams, now: u64) -> EncodedAnswer {
    let CountedRange {
        operation, peer, limit, ..
    } = &params.counted;
    let breakdown = answer.plan.breakdowns[0];
    let table = &answer.counts[breakdown];
    let steps = elapsed_steps(&answer.plan, now);
    let mut writer = Writer {
        steps: step_count(steps),
        head: head(answer, steps),
        wants_rows: params.wants_rows,
        rows: Vec::new(),
        missing: answer.stats.missing.clone(),
    };
    writer.head["environments"] = json!(BTreeSet::from_iter(
        table.keys().iter().map(|key| key.service.environment())
    ));
    if let Some(part) = &answer.quick_scan {
        let [start, end] = [part.start, part.end].map(|nanos| nanos.div_ceil(1_000_000_000));
        writer.head["quickScan"] = json!({ "start": start, "end": end });
    }
    if answer.has_few_spans {
        writer.head["fewSpans"] = true.into();
    }
    let chosen = Chosen::of(&params.counted);
    let earlier = earlier.as_ref().map(|earlier| &earlier.counts[breakdown]);
    match breakdown {
        Breakdown::Calls => writer.calls(table, earlier, chosen, peer.as_ref()),
        Breakdown::Statements => writer.statements(table, chosen, peer.as_ref(), *limit),
        Breakdown::Slowest => writer.slowest(table, chosen, operation.as_deref(), *limit),
        _ => writer.requests(table, breakdown, chosen, operation.as_deref()),
    }
    encoded(
        &format!(r#""rows":[{}]"#, writer.rows.join(",")),
        writer.head,
        &writer.missing,
    )
}
