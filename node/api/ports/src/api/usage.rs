//! `/api/usage`: the usage report of the caller's tenants. `/status/usage`: that of all tenants, without details.

use ::http::HeaderMap;
use usage::Report;

use super::Api;
use super::answer::EncodedAnswer;
use super::params::{Params, refuse};
use super::queries::Timeout;
use super::query_log::Asked;
use backend::api_error::{ApiError, Kind};
use backend::querier::{Consistency, UsageQuery};

impl Api {
    pub(super) async fn usage(&self, headers: &HeaderMap, query: Option<&str>) -> Result<EncodedAnswer, ApiError> {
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
                .run_queued(&caller, Timeout::Metrics, Asked::new("usage", None, None), async {
                    Ok(report.await)
                })
                .await?,
        )
    }

    pub(super) async fn usage_of_all(&self) -> Result<EncodedAnswer, ApiError> {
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
