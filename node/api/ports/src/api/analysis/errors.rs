//! `/api/errors`: the error groups of a window, each judged by the whole retention ([`error_groups`]).

use ::http::HeaderMap;
use counts::Breakdown;
use error_groups::{Group, GroupAnswer, GroupId, History, Selection, Window};
use model::{SpanId, TraceId};
use prost::Message as _;
use query::reason::Reason;
use serde::Serialize;
use wire::tempopb::Trace;

use super::counts::services::{Chosen, Namespaces};
use super::counts::{elapsed_steps, encoded, head, off_runtime, step_count};
use crate::api::answer::{EncodedAnswer, reserve_decoded};
use crate::api::params::{CountedRange, ErrorsParams, Params, TraceParams, parse_errors, refuse};
use crate::api::run::Api;
use crate::api::run::caller::Caller;
use crate::api::run::execution::Timeout;
use crate::api::run::partial::Mark;
use crate::api::run::query_log::QueryDescription;
use crate::api::run::shared_answers::SharedAnswer;
use backend::api_error::{ApiError, Kind};
use backend::querier::CountsAnswer;

/// The examples that are looked up for a stack trace.
const LOOKUPS_MAX: usize = 3;

struct Tables {
    counted: CountedRange,
    now_unix_nanos: u64,
    window: CountsAnswer,
    /// An error leaves the groups without a status, and does not fail the request.
    history: Result<CountsAnswer, ApiError>,
}

impl Api {
    pub(crate) async fn errors(&self, headers: &HeaderMap, params: &Params) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller_of_clusters(headers)?;
        let counted = parse_errors(params, &self.rules(&caller))?.counted;
        let asked = described(&counted).with_stats(SharedAnswer::stats);
        self.run_shared(&caller, params, asked, self.list_errors(&caller, params))
            .await
    }

    async fn list_errors(&self, caller: &Caller, params: &Params) -> Result<SharedAnswer, ApiError> {
        let ErrorsParams {
            counted,
            selection,
            statuses,
            text,
        } = parse_errors(params, &self.rules(caller))?;
        let counting = Box::pin(self.error_tables(caller, counted));
        let mut tables = self.with_permit(caller, counting).await?;
        let stats = caller.hide_cost(&mut tables.window.stats);
        let selection = selection.unwrap_or(Selection::OriginInTrace);
        off_runtime(move || {
            let limit = tables.counted.limit;
            let listing = tables.read(|window, history| {
                error_groups::list(window, history, &selection, &statuses, text.as_deref(), limit)
            });
            Ok(SharedAnswer::new(tables.encode(&listing)?, stats))
        })
        .await?
    }

    pub(crate) async fn error_group(
        &self,
        id: &str,
        headers: &HeaderMap,
        params: &Params,
    ) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller_of_clusters(headers)?;
        let id = GroupId::parse(id).ok_or_else(|| refuse("invalid id: 16 hexadecimal digits are expected"))?;
        let ErrorsParams { counted, selection, .. } = parse_errors(params, &self.rules(&caller))?;
        let narrowest_first = || vec![Selection::OriginInTrace, Selection::OriginInService, Selection::Any];
        let selections = selection.map_or_else(narrowest_first, |selection| vec![selection]);
        let asked = described(&counted).with_stats(|tables: &mut Tables| &mut tables.window.stats);
        let counting = Box::pin(self.error_tables(&caller, counted));
        let tables = self.run_queued(&caller, Timeout::Metrics, asked, counting).await?;
        let finding = off_runtime(move || {
            let group = tables.read(|window, history| error_groups::find(window, history, &selections, id));
            (group, tables)
        });
        let (group, tables) = finding.await?;
        let Some(mut group) = group else {
            return Err(tables.absence(id));
        };
        group.exception = self.exception_of(&caller, &group).await;
        tables.encode(&GroupAnswer { group })
    }

    async fn error_tables(&self, caller: &Caller, counted: CountedRange) -> Result<Tables, ApiError> {
        let now_unix_nanos = self.clock.unix_nanos();
        let plan = &counted.plan;
        let window = self.count_covering(caller, plan.clone(), counted.steps, None).await?;
        // The history comes second, so that it has every error of the window.
        let history = self.count_plan(caller, History::plan(plan), None).await;
        Ok(Tables {
            counted,
            now_unix_nanos,
            window,
            history,
        })
    }

    /// The exception of the newest example that can be read and has one.
    async fn exception_of(&self, caller: &Caller, group: &Group) -> Option<error_groups::Exception> {
        for example in group.examples.iter().take(LOOKUPS_MAX) {
            let trace_id = TraceId::parse_hex(&example.trace_id)?;
            let span_id = SpanId(u64::from_str_radix(&example.span_id, 16).ok()?.to_be_bytes());
            let Ok(answer) = self
                .run_trace(caller, trace_id, TraceParams::anywhere(), Mark::Needless)
                .await
            else {
                continue;
            };
            let error = group.error.clone();
            let reading = off_runtime(move || {
                let _decoded = reserve_decoded(&answer).ok()?;
                incidents::Exception::of_span(&Trace::decode(answer.trace.clone()).ok()?, span_id, &error)
            });
            if let Ok(Some(exception)) = reading.await {
                return Some(error_groups::Exception {
                    r#type: exception.r#type,
                    message: exception.message,
                    stack_trace: exception.stack_trace,
                });
            }
        }
        None
    }
}

fn described<T>(counted: &CountedRange) -> QueryDescription<T> {
    let plan = &counted.plan;
    QueryDescription::new("errors", plan.service.clone(), Some(query::counting::window(plan)))
}

impl Tables {
    fn read<T>(&self, read: impl for<'a> FnOnce(&Window<'a>, &History<'a>) -> T) -> T {
        let table = &self.window.counts[Breakdown::Errors];
        let steps = elapsed_steps(&self.window.plan, self.now_unix_nanos);
        let chosen = Chosen::of(&self.counted);
        let namespaces = Namespaces::of(table);
        let window = Window {
            table,
            // A sender's clock may be a little ahead.
            unix_nanos: steps.start_unix_nanos..self.window.plan.used_steps().end_unix_nanos,
            steps: step_count(steps),
            has_service: &|service| chosen.has(service),
            service_condition: &|service| namespaces.condition(service),
        };
        let unknown = counts::Table::default();
        let history = match &self.history {
            Ok(history) => {
                let is_readable = self.history_problems().is_empty();
                let complete_from = is_readable.then_some(history.counts.complete_from_unix_nanos);
                History::new(&history.counts[Breakdown::Errors], complete_from)
            }
            Err(_) => History::new(&unknown, None),
        };
        read(&window, &history)
    }

    /// Why any part of the history may be missing. Blocks that cannot be summarised only shorten it.
    fn history_problems(&self) -> Vec<Reason> {
        match &self.history {
            Ok(history) => {
                let reasons = history.stats.missing.iter();
                reasons
                    .filter(|reason| !reason.leaves_counts_usable())
                    .cloned()
                    .collect()
            }
            Err(error) => vec![Reason::limit(format!("the history of errors is unknown: {error}"))],
        }
    }

    fn absence(&self, id: GroupId) -> ApiError {
        match self.history_problems().first() {
            Some(reason) => ApiError::new(
                Kind::Unavailable,
                format!("error group {id} was not found, but {reason}"),
            ),
            None => ApiError::new(Kind::NotFound, format!("no stored span has the error group {id}")),
        }
    }

    fn encode(&self, answer: &impl Serialize) -> Result<EncodedAnswer, ApiError> {
        let object = serde_json::to_string(answer).map_err(|error| ApiError::new(Kind::Internal, error.to_string()))?;
        let mut missing = self.window.stats.missing.clone();
        for reason in self.history_problems() {
            if !missing.contains(&reason) {
                missing.push(reason);
            }
        }
        let head = head(&self.window, elapsed_steps(&self.window.plan, self.now_unix_nanos));
        Ok(encoded(&object[1..object.len() - 1], head, &missing))
    }
}
