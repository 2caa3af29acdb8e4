//! `/api/incidents`: the records of a tenant's incidents, or one of them with its reports.

use ::http::HeaderMap;
use incidents::{Listing, report};
use root_causes::Chart;
use serde_json::json;

use crate::api::answer::plain::json_page;
use crate::api::answer::{EncodedAnswer, partial};
use crate::api::params::{Params, parse_incidents, refuse};
use crate::api::run::Api;
use crate::api::run::execution::Timeout;
use crate::api::run::query_log::QueryDescription;
use backend::api_error::{ApiError, Kind};
use backend::querier::{IncidentsQuery, Reason, budget_limits};

/// The reports that a language model gets.
const REPORTS_MAX: usize = 20;

impl Api {
    pub(crate) async fn incidents(&self, headers: &HeaderMap, params: &Params) -> Result<EncodedAnswer, ApiError> {
        let mut listing = self.selected_incidents(headers, params).await?;
        if params.get("id").is_some() {
            let missing = || match listing.gaps.first() {
                Some(gap) => ApiError::new(Kind::Unavailable, format!("the incident was not found, but {gap}")),
                None => ApiError::new(
                    Kind::NotFound,
                    "there is no incident with this id: it may be older than the retention, or have ended while it was pending",
                ),
            };
            let record = listing.incidents.first().ok_or_else(missing)?;
            return Ok(json_page(&json!({
                "incident": record,
                "detection": listing.detection,
                "markdown": report::markdown(record),
                "html": report::html(record),
            })));
        }
        for record in &mut listing.incidents {
            record.examples.clear();
            record
                .exception
                .iter_mut()
                .for_each(|exception| exception.stack_trace.clear());
            record
                .services
                .iter_mut()
                .for_each(|service| service.chart = Chart::default());
        }
        Ok(with_gaps(json_page(&json!(listing)), &listing))
    }

    pub(crate) async fn latest_incidents(
        &self,
        headers: &HeaderMap,
        params: &Params,
    ) -> Result<EncodedAnswer, ApiError> {
        let listing = self.selected_incidents(headers, params).await?;
        let reports = Vec::from_iter(listing.incidents.iter().take(REPORTS_MAX).map(report::markdown));
        let mut answer = json!({"count": listing.incidents.len(), "latest": reports});
        if let Some(detection) = listing.detection {
            answer["detection"] =
                json!({"lastRun": detection.last_run.map(report::instant), "problem": detection.problem});
        }
        if !listing.gaps.is_empty() {
            answer["gaps"] = json!(listing.gaps);
        }
        Ok(json_page(&answer))
    }

    async fn selected_incidents(&self, headers: &HeaderMap, params: &Params) -> Result<Listing, ApiError> {
        let caller = self.caller_of_clusters(headers)?;
        let [tenant] = &*caller.tenants else {
            return Err(refuse("incidents are read for one tenant at a time"));
        };
        let reading = self.querier_of(&caller).incident_records(IncidentsQuery {
            tenant: tenant.clone(),
            view: caller.view.clone(),
            consistency: caller.consistency,
            limits: budget_limits(&caller.limits),
            selection: parse_incidents(params, self.clock.unix_nanos())?,
        });
        self.run_queued(
            &caller,
            Timeout::Metrics,
            QueryDescription::new("incidents", None, None),
            reading,
        )
        .await
    }
}

fn with_gaps(mut answer: EncodedAnswer, listing: &Listing) -> EncodedAnswer {
    answer
        .headers
        .extend(partial(&Vec::from_iter(listing.gaps.iter().map(Reason::unavailable))));
    answer
}
