//! The roles and failures of a trace's spans, for the web UI and for MCP.

use std::sync::Arc;

use query::budget::Budget;

use super::Api;
use super::queries::Caller;
use backend::api_error::{ApiError, Kind};
use backend::querier::{TraceAnswer, with_verdicts};

impl Api {
    /// A trace of several tenants is classified by the rules of the first.
    pub(super) async fn classified(&self, caller: &Caller, mut answer: TraceAnswer) -> Result<TraceAnswer, ApiError> {
        let Some(tenant) = caller.tenants.first() else {
            return Ok(answer);
        };
        let budget = Budget::default()
            .with_rules(context::classification_rules(Arc::clone(&self.limits)))
            .for_tenant(tenant);
        let trace = std::mem::take(&mut answer.trace);
        let classifying = tokio::task::spawn_blocking(move || with_verdicts(&trace, &budget));
        let classified = classifying
            .await
            .map_err(|_| ApiError::new(Kind::Internal, "the task that classifies the trace failed"))?;
        answer.trace = classified?.into();
        Ok(answer)
    }
}
