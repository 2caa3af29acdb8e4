//! `/api/compare`: the verdict on a rollout (canary analysis), or how a selection of traces differs from the others.
//! `/api/changes`: the causes of what changed in a window.
//!
//! Missing data is an inconclusive verdict and not an HTTP error, because Argo Rollouts aborts a rollout after repeated
//! errors. Flagger reads only the status, so the parameter `ok` turns verdicts into 409.
//!
//! Flagger takes a token from a Secret only for a metrics provider, so the verdict is also served as a query of Prometheus.

use ::http::{HeaderMap, HeaderValue, StatusCode};
use comparison::answer::Outcome;
use query::source::TimeRange;
use serde_json::json;

use crate::api::answer::{EncodedAnswer, plain};
use crate::api::params::{CompareParams, Params, parse_canary_metric, parse_changes, parse_compare, refuse};
use crate::api::run::Api;
use crate::api::run::caller::Caller;
use crate::api::run::execution::Timeout;
use crate::api::run::query_log::QueryDescription;
use crate::api::run::shared_answers::SharedAnswer;
use backend::api_error::{ApiError, Kind};
use backend::querier::{
    ChangesAnswer, ChangesQuery, CompareAnswer, CompareQuery, ComparedSides, ScanStats, budget_limits,
};

/// Flagger tests a provider of the type `prometheus` with this query.
const ONLINE_QUERY: &str = "vector(1)";

impl Api {
    /// `body` is empty, or the payload of a Flagger webhook.
    pub(crate) async fn compare(
        &self,
        headers: &HeaderMap,
        params: &Params,
        body: &[u8],
    ) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller(headers)?;
        let canary = (!body.is_empty()).then(|| serde_json::from_slice(body)).transpose();
        let canary =
            canary.map_err(|_| refuse("invalid body: JSON with the name and namespace of a Canary is expected"))?;
        let params = parse_compare(params, canary, &self.rules(&caller))?;
        self.judge(&caller, params, json).await
    }

    /// The query of a MetricTemplate of Flagger. An accepted verdict has the value 1.
    pub(crate) async fn canary_metric(&self, headers: &HeaderMap, params: &Params) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller(headers)?;
        let one = |outcome: Option<&Outcome>| {
            let labels = outcome.map_or_else(|| json!({}), |outcome| json!(outcome));
            // Flagger ignores the sample's time.
            let sample = json!({"metric": labels, "value": [0, "1"]});
            json(&json!({"status": "success", "data": {"resultType": "vector", "result": [sample]}}))
        };
        let query = params.get("query").unwrap_or_default().trim();
        if query == ONLINE_QUERY {
            return one(None);
        }
        let params = parse_canary_metric(query, &self.rules(&caller))?;
        self.judge(&caller, params, |answer| one(Some(&answer.result))).await
    }

    /// `encode` writes the answer if its verdict is among those of `ok`.
    async fn judge(
        &self,
        caller: &Caller,
        params: CompareParams,
        encode: impl FnOnce(&CompareAnswer) -> Result<EncodedAnswer, ApiError>,
    ) -> Result<EncodedAnswer, ApiError> {
        let asked = match &params.compared {
            ComparedSides::Rollout(rollout) => {
                QueryDescription::new("rollout", rollout.service.clone(), Some(rollout.window))
            }
            ComparedSides::Selection(of) => {
                QueryDescription::new("selection", Some(of.search.text().to_owned()), Some(of.window))
            }
        };
        let query = CompareQuery {
            view: caller.view.clone(),
            tenants: caller.tenants.clone(),
            consistency: caller.consistency,
            limits: budget_limits(&caller.limits),
            compared: params.compared,
            thresholds: params.thresholds,
            requests_max: self.settings.query.compare_requests_max as usize,
        };
        let answer = match self
            .run_queued(caller, Timeout::Metrics, asked, self.querier.compare(query))
            .await
        {
            Err(error) if error.kind == Kind::Unavailable => incomplete(&error),
            other => other?,
        };
        if !params.ok.contains(&answer.result.verdict) {
            let mut encoded = plain::text(&format!("{}: {}", answer.result.verdict.word(), answer.result.message));
            encoded
                .headers
                .insert("x-content-type-options", HeaderValue::from_static("nosniff"));
            encoded.status = StatusCode::CONFLICT;
            return Ok(encoded);
        }
        encode(&answer)
    }

    pub(crate) async fn changes(&self, headers: &HeaderMap, params: &Params) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller(headers)?;
        let (asked, _) = self.changes_query(&caller, params)?;
        let analysing = self.with_permit(&caller, async {
            let (_, query) = self.changes_query(&caller, params)?;
            let changes = self.querier.changes(query).await?;
            Ok(SharedAnswer::new(json(&changes)?, ScanStats::default()))
        });
        match self.run_shared(&caller, params, asked, analysing).await {
            Err(error) if error.kind == Kind::Unavailable => json(&ChangesAnswer::from(incomplete(&error))),
            other => other,
        }
    }

    fn changes_query(
        &self,
        caller: &Caller,
        params: &Params,
    ) -> Result<(QueryDescription<SharedAnswer>, ChangesQuery), ApiError> {
        let (question, thresholds) = parse_changes(params, &self.rules(caller))?;
        let window = question.start_unix_nanos.map(|start_unix_nanos| TimeRange {
            start_unix_nanos,
            end_unix_nanos: question.end_unix_nanos,
        });
        let text = question.search.as_ref().map(|search| search.text().to_owned());
        let asked = QueryDescription::new("changes", text, window);
        let query = CompareQuery {
            view: caller.view.clone(),
            tenants: caller.tenants.clone(),
            consistency: caller.consistency,
            limits: budget_limits(&caller.limits),
            compared: question,
            thresholds,
            requests_max: root_causes::REQUESTS_MAX,
        };
        Ok((asked, query))
    }
}

fn incomplete(error: &ApiError) -> CompareAnswer {
    CompareAnswer::incomplete(vec![error.message.to_string()])
}

fn json(answer: &impl serde::Serialize) -> Result<EncodedAnswer, ApiError> {
    let body = serde_json::to_vec(answer).map_err(|error| ApiError::new(Kind::Internal, error.to_string()))?;
    Ok(EncodedAnswer::json(body))
}
