//! `/api/calltree`, `/api/instrumentation` and `/api/classification/try`.

use ::http::HeaderMap;
use serde_json::json;
use settings::classification::Classification;
use surveys::Subject;

use crate::api::answer::{EncodedAnswer, partial};
use crate::api::params::{Params, parse_survey, refuse};
use crate::api::run::Api;
use crate::api::run::execution::Timeout;
use crate::api::run::query_log::QueryDescription;
use backend::api_error::ApiError;
use backend::querier::{SurveyAnswer, SurveyQuery, budget_limits};

impl Api {
    pub(crate) async fn survey(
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

    /// A dry run of the setting `classification` in the body.
    pub(crate) async fn try_classification(
        &self,
        headers: &HeaderMap,
        query: Option<&str>,
        body: &[u8],
    ) -> Result<EncodedAnswer, ApiError> {
        if self.caller(headers)?.tenants.len() > 1 {
            return Err(refuse("rules are tried for one tenant at a time"));
        }
        let section: Classification =
            serde_json::from_slice(body).map_err(|error| refuse(format!("invalid rules: {error}")))?;
        section.validate().map_err(|problems| refuse(problems.to_string()))?;
        let overrides = context::classification::overrides(&section);
        self.survey(Subject::RuleTrial(overrides.into()), headers, query).await
    }

    pub(crate) async fn run_survey(
        &self,
        subject: Subject,
        headers: &HeaderMap,
        params: &Params,
    ) -> Result<SurveyAnswer, ApiError> {
        let caller = self.caller(headers)?;
        let survey = parse_survey(subject, params, &self.rules(&caller))?;
        let asked = QueryDescription::new("survey", Some(survey.search.text().to_owned()), Some(survey.window))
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
