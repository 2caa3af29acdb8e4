//! The roles and failures of a trace's spans, for the web UI and for MCP.

use super::Api;
use super::caller::Caller;
use crate::api::answer::reserve_decoded;
use backend::api_error::{ApiError, Kind};
use backend::querier::{TraceAnswer, with_verdicts};

impl Api {
    /// A trace of several tenants is classified by the rules that they share, or else by the default ones.
    pub(crate) async fn classified(&self, caller: &Caller, mut answer: TraceAnswer) -> Result<TraceAnswer, ApiError> {
        let Some(tenant) = caller.tenants.first() else {
            return Ok(answer);
        };
        let rules = context::classification::shared_rules(&self.limits.load(), &caller.tenants);
        let budget = answer.held.further_budget().with_rules(rules).for_tenant(tenant);
        let classifying = tokio::task::spawn_blocking(move || {
            // The table of the spans, their verdicts and the new trace take about as much.
            let _decoded = reserve_decoded(&answer)?;
            let classified = with_verdicts(&answer.trace, &budget)?;
            answer.replace_trace(classified.into())?;
            Ok(answer)
        });
        classifying
            .await
            .map_err(|_| ApiError::new(Kind::Internal, "the task that classifies the trace failed"))?
    }
}
