//! `/api/incidents`: the records of a tenant's incidents, or one of them with its reports.

use ::http::HeaderMap;
use incidents::{Listing, Record, report};
use serde_json::json;

use super::Api;
use super::answer::EncodedAnswer;
use super::params::{IncidentFilter, Params, parse_incidents, refuse};
use super::queries::Timeout;
use super::query_log::Asked;
use super::status::json_page;
use backend::api_error::{ApiError, Kind};

/// The reports that a language model gets.
const REPORTS_MAX: usize = 20;

impl Api {
    pub(super) async fn incidents(&self, headers: &HeaderMap, params: &Params) -> Result<EncodedAnswer, ApiError> {
        let mut listing = self.selected_incidents(headers, params).await?;
        if let Some(id) = params.get("id") {
            let missing = || {
                ApiError::new(
                    Kind::NotFound,
                    "there is no incident with this id: it may be older than the retention",
                )
            };
            let record = listing
                .incidents
                .iter()
                .find(|record| record.id == id)
                .ok_or_else(missing)?;
            return Ok(json_page(
                &json!({"incident": record, "markdown": report::markdown(record), "html": report::html(record)}),
            ));
        }
        listing.incidents.iter_mut().for_each(|record| record.examples.clear());
        Ok(json_page(&json!(listing)))
    }

    pub(super) async fn latest_incidents(
        &self,
        headers: &HeaderMap,
        params: &Params,
    ) -> Result<EncodedAnswer, ApiError> {
        let records = self.selected_incidents(headers, params).await?.incidents;
        let reports = Vec::from_iter(records.iter().take(REPORTS_MAX).map(report::markdown));
        Ok(json_page(&json!({"count": records.len(), "latest": reports})))
    }

    async fn selected_incidents(&self, headers: &HeaderMap, params: &Params) -> Result<Listing, ApiError> {
        let caller = self.caller(headers)?;
        let [tenant] = &*caller.tenants else {
            return Err(refuse("incidents are read for one tenant at a time"));
        };
        let filter = parse_incidents(params, self.clock.unix_nanos())?;
        // Records tell of the whole tenant, so for a view no time is recorded.
        if caller.view.is_some() {
            return Ok(Listing::default());
        }
        let reading = self.querier.incident_records(tenant.clone());
        let mut listing = self
            .run_queued(&caller, Timeout::Metrics, Asked::new("incidents", None, None), reading)
            .await?;
        listing.incidents.retain(|record| is_selected(record, &filter));
        Ok(listing)
    }
}

fn is_selected(record: &Record, filter: &IncidentFilter<'_>) -> bool {
    let overlaps = record.start <= filter.end && record.end.is_none_or(|end| end >= filter.start);
    overlaps && filter.environment.is_none_or(|name| name == record.cause.environment)
}
