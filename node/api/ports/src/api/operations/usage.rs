//! `/api/usage`: the usage report of the caller's tenants. `/status/usage`: that of all tenants, without details.

use ::http::HeaderMap;
use usage::Report;

use crate::api::answer::EncodedAnswer;
use crate::api::params::{Params, refuse};
use crate::api::run::Api;
use crate::api::run::execution::Timeout;
use crate::api::run::query_log::QueryDescription;
use backend::api_error::{ApiError, Kind};
use backend::querier::{Consistency, UsageQuery};

impl Api {
    pub(crate) async fn usage(&self, headers: &HeaderMap, query: Option<&str>) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller(headers)?;
        let has_details = match Params::parse(query)?.get("details") {
            None | Some("true") => true,
            Some("false") => false,
            Some(_) => return Err(refuse("invalid details: use true or false")),
        };
        let report = self.querier.usage(UsageQuery {
            tenants: Some(caller.tenants.clone()),
            consistency: caller.consistency,
            has_details,
        });
        encode(
            &self
                .run_queued(
                    &caller,
                    Timeout::Metrics,
                    QueryDescription::new("usage", None, None),
                    async { Ok(report.await) },
                )
                .await?,
        )
    }

    pub(crate) async fn usage_of_all(&self) -> Result<EncodedAnswer, ApiError> {
        let report = self.querier.usage(UsageQuery {
            tenants: None,
            consistency: Consistency::Strict,
            has_details: false,
        });
        encode(&report.await)
    }
}

fn encode(report: &Report) -> Result<EncodedAnswer, ApiError> {
    let json = serde_json::to_string(report).map_err(|error| ApiError::new(Kind::Internal, error.to_string()))?;
    Ok(EncodedAnswer::json(json))
}
