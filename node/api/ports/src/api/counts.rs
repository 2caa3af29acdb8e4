//! `/api/counts`: requests by service, operation or pod, and the calls between services, from summaries.
//!
//! Rows know a service by its name and namespace. They add up its environments, unless one is chosen.

mod calls;
mod gauges;
mod requests;
mod rows;
mod services;

use std::collections::BTreeSet;

use ::http::HeaderMap;
use counts::{Breakdown, ExactSteps, HOUR_MINUTES, Peer, Plan, Table, Tally};

use serde_json::json;

use self::rows::Writer;
use self::services::Chosen;
use super::Api;
use super::answer::{EncodedAnswer, partial};
use super::params::{Params, flag, parse_counts};
use super::queries::Timeout;
use super::query_log::Asked;
use backend::api_error::{ApiError, Kind};
use backend::querier::{CountsAnswer, CountsQuery, budget_limits};

impl Api {
    pub(super) async fn counts(&self, headers: &HeaderMap, params: &Params) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller(headers)?;
        let rules = self.rules(&caller);
        let ((plan, steps, filter), now) = (parse_counts(params, &rules)?, rules.now_unix_nanos);
        let breakdown = plan.breakdowns[0];
        let wants_rows = flag(params, "rows")?.unwrap_or(true);
        let text = filter.as_ref().map(|filter| filter.text().to_owned());
        let asked = Asked::new(
            "counts",
            text.or(plan.service.clone()),
            Some(query::counting::window(&plan)),
        );
        let ask = |plan, filter| {
            self.querier.counts(CountsQuery {
                view: caller.view.clone(),
                tenants: caller.tenants.clone(),
                consistency: caller.consistency,
                limits: budget_limits(&caller.limits),
                plan,
                filter,
            })
        };
        let running = async {
            let mut answer = ask(plan.clone(), filter.clone()).await?;
            let minutes = answer.counts[breakdown].resolution_minutes().min(24 * HOUR_MINUTES);
            if minutes > 1 {
                drop(answer);
                answer = ask(plan.clone().covering(steps, minutes), filter.clone()).await?;
            }
            // A service that has been down for the whole range has answered nobody in it, and a filter may leave out its answers.
            let mut earlier = None;
            if wants_rows && has_dead_host(&answer.counts[Breakdown::Calls]) {
                let start_minute = plan.start_minute.saturating_sub(HOUR_MINUTES);
                earlier = ask(
                    Plan {
                        start_minute,
                        step_minutes: 2 * HOUR_MINUTES,
                        steps: 1,
                        exact: None,
                        ..plan
                    },
                    None,
                )
                .await
                .ok();
            }
            Ok((answer, earlier))
        };
        let asked = asked.with_stats(|(answer, _): &mut (CountsAnswer, Option<CountsAnswer>)| &mut answer.stats);
        let (answer, earlier) = self.run_queued(&caller, Timeout::Metrics, asked, running).await?;
        let namespace = params.get_even_if_empty("namespace").map(str::to_owned);
        let operation = params.get_even_if_empty("operation").map(str::to_owned);
        let encoding = tokio::task::spawn_blocking(move || {
            encode(
                &answer,
                earlier.as_ref(),
                namespace.as_deref(),
                operation.as_deref(),
                wants_rows,
                now,
            )
        });
        encoding
            .await
            .map_err(|_| ApiError::new(Kind::Internal, "the task that encodes counts failed"))
    }
}

fn has_dead_host(calls: &Table) -> bool {
    let is_dead = |tally: Tally| tally.weighted_failed() > 0.9 * tally.weighted();
    calls
        .edges()
        .series()
        .any(|edge| edge.key.peer == Peer::Host && is_dead(edge.total()))
}

fn encode(
    CountsAnswer {
        plan,
        counts,
        stats,
        quick_scan,
        ..
    }: &CountsAnswer,
    earlier: Option<&CountsAnswer>,
    namespace: Option<&str>,
    operation: Option<&str>,
    wants_rows: bool,
    now: u64,
) -> EncodedAnswer {
    let (
        breakdown,
        ExactSteps {
            start_unix_nanos,
            end_unix_nanos,
            step_nanos,
        },
    ) = (plan.breakdowns[0], plan.used_steps());
    // The future has no spans, and would lower every rate.
    let end_unix_nanos = if now > start_unix_nanos {
        end_unix_nanos.min(now)
    } else {
        end_unix_nanos
    };
    let table = &counts[breakdown];
    let mut writer = Writer {
        steps: (end_unix_nanos - start_unix_nanos).div_ceil(step_nanos) as usize,
        head: json!({
            "start": start_unix_nanos as f64 / 1e9,
            "end": end_unix_nanos as f64 / 1e9,
            "step": step_nanos as f64 / 1e9,
            "environments": BTreeSet::from_iter(table.keys().iter().map(|key| key.service.environment())),
            "metrics": { "inspectedBytes": stats.bytes, "reads": stats.reads, "summaries": stats.blocks_summarised },
        }),
        wants_rows,
        rows: Vec::new(),
        missing: stats.missing.clone(),
    };
    if let Some(part) = quick_scan {
        let [start, end] = [part.start, part.end].map(|nanos| nanos.div_ceil(1_000_000_000));
        writer.head["quickScan"] = json!({ "start": start, "end": end });
    }
    let chosen = Chosen {
        name: plan.service.as_deref(),
        namespace,
        environment: plan.environment.as_deref(),
    };
    match breakdown {
        Breakdown::Calls => writer.calls(table, earlier.map(|earlier| &earlier.counts[breakdown]), chosen),
        _ => writer.requests(table, breakdown, chosen, operation),
    }
    if !writer.missing.is_empty() {
        (writer.head["status"], writer.head["message"]) = ("PARTIAL".into(), writer.missing.join("; ").into());
    }
    let body = format!(
        r#"{{"rows":[{}],{}"#,
        writer.rows.join(","),
        &writer.head.to_string()[1..]
    );
    let mut answer = EncodedAnswer::json(body.into_bytes());
    answer.headers.extend(partial(&writer.missing));
    answer
}
