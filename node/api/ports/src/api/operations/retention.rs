//! `POST /api/retention/try`: a dry run of `keep` and `erase` rules, which reports their effect on the newest blocks.

use ::http::HeaderMap;
use settings::retention_rules::RetentionRules;
use settings::{LimitSettings, NodeSettings};

use crate::api::answer::{EncodedAnswer, plain};
use crate::api::params::refuse;
use crate::api::run::Api;
use crate::api::run::execution::Timeout;
use crate::api::run::query_log::QueryDescription;
use backend::api_error::ApiError;
use context::reload::check_rules;

impl Api {
    pub(crate) async fn try_rules(&self, headers: &HeaderMap, body: &[u8]) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller(headers)?;
        let [tenant] = &caller.tenants[..] else {
            return Err(refuse("rules are tried for one tenant at a time"));
        };
        let rules: RetentionRules =
            serde_json::from_slice(body).map_err(|error| refuse(format!("invalid rules: {error}")))?;
        let queries = Vec::from_iter(rules.keep.iter().flatten().chain(&rules.erase).map(String::as_str));
        query::check_patterns(&queries).map_err(|error| refuse(format!("invalid rules: {error}")))?;
        // Validated as settings, so that rules which pass here are also accepted in the settings.
        let mut settings = NodeSettings::default();
        settings.limits.defaults = rules.applied_to(&LimitSettings::default(), tenant.as_str());
        let checked = settings.validate().and_then(|()| check_rules(&settings, false));
        checked.map_err(|problems| refuse(problems.to_string().replace("limits.defaults.", "")))?;
        // The rules are left out: one for `erase` may quote a secret.
        let asked = QueryDescription::new("retention-trial", None, None);
        let trial = self
            .run_queued(
                &caller,
                Timeout::Metrics,
                asked,
                self.querier.try_rules(tenant.clone(), rules),
            )
            .await?;
        Ok(plain::text(&trial.to_string()))
    }
}
