//! `/api/calltree` and `/api/instrumentation`.

use ::http::HeaderMap;
use comparison::survey::Subject;
use serde_json::json;

use super::Api;
use super::answer::{EncodedAnswer, partial};
use super::params::{Params, parse_survey};
use super::queries::Timeout;
use super::query_log::Asked;
use backend::api_error::ApiError;
use backend::querier::{SurveyAnswer, SurveyQuery, budget_limits};

impl Api {
    pub(super) async fn survey(
        &self,
        subject: Subject,
        headers: &HeaderMap,
        query: Option<&str>,
    ) -> Result<EncodedAnswer, ApiError> {
        let SurveyAnswer { found, stats } = self.run_survey(subject, headers, &Params::parse(query)?).await?;
        let mut body = json!(found);
        if !stats.missing.is_empty() {
            body["status"] = "PARTIAL".into();
            body["message"] = stats.missing.join("; ").into();
        }
        let mut answer = EncodedAnswer::json(body.to_string());
        answer.headers.extend(partial(&stats.missing));
        Ok(answer)
    }

    pub(super) async fn run_survey(
        &self,
        subject: Subject,
        headers: &HeaderMap,
        params: &Params,
    ) -> Result<SurveyAnswer, ApiError> {
        let caller = self.caller(headers)?;
        let survey = parse_survey(subject, params, &self.rules(&caller))?;
        let asked = Asked::new("survey", Some(survey.search.text().to_owned()), Some(survey.window))
            .with_stats(|answer: &mut SurveyAnswer| &mut answer.stats);
        let query = SurveyQuery {
            view: caller.view.clone(),
            tenants: caller.tenants.clone(),
            consistency: caller.consistency,
            limits: budget_limits(&caller.limits),
            survey,
        };
        Box::pin(self.run_queued(&caller, Timeout::Metrics, asked, self.querier.survey(query))).await
    }
}
