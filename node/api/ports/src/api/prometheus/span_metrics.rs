//! `/metrics/spans`: the span metrics that this node counted for one tenant, as OpenMetrics text for scrapers.

use std::sync::Arc;

use ::http::HeaderMap;

use super::page;
use crate::api::answer::EncodedAnswer;
use crate::api::answer::plain::open_metrics;
use crate::api::run::Api;
use backend::api_error::{ApiError, Kind};

impl Api {
    pub(crate) async fn span_metrics(&self, headers: &HeaderMap) -> Result<EncodedAnswer, ApiError> {
        let tenants = self.tenancy.of_read(headers)?;
        let [tenant] = &tenants[..] else {
            let message = "metrics from spans are read for one tenant at a time";
            return Err(ApiError::new(Kind::Rejected, message));
        };
        let not_configured = || {
            let message = format!(
                "no metrics are generated from spans of tenant {tenant}: name processors in span_metrics.defaults or \
                 span_metrics.tenants"
            );
            ApiError::new(Kind::NotFound, message)
        };
        let counters = Arc::clone(&self.span_counters);
        let owner = tenant.clone();
        let write = move || {
            let series = counters.collect_of(&owner)?;
            Some(page::write(&series, &counters.exemplar_label(&owner)))
        };
        let text = self.encoding_pool.run(write).await?;
        Ok(open_metrics(text.ok_or_else(not_configured)?))
    }
}
