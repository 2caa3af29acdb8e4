//! `thinAfter`, `keep`, `keepPercent` and `erase` of a TracingTenant, as the nodes' limits. Pure.
//!
//! The API server cannot parse TraceQL, and nodes reject all limits if one query is invalid. **Always holds:** a
//! tenant's invalid rule deletes nothing, and does not affect its retention, its other rules or other tenants.

use crds::tenant::TenantRetention;
use query::TraceSelector;
use settings::{LimitsPatch, Period};

/// The first rule that does not parse, with its field and the reason.
pub fn problem(rules: &TenantRetention) -> Option<String> {
    thinning_problem(rules).or_else(|| query_problem("erase", rules.erase.as_deref()))
}

fn thinning_problem(rules: &TenantRetention) -> Option<String> {
    let period = rules.thin_after.as_ref().and_then(|after| after.duration().err());
    let period = period.map(|error| format!("spec.retention.thinAfter: {error}"));
    period.or_else(|| query_problem("keep", rules.keep.as_deref()))
}

fn query_problem(field: &str, queries: Option<&[String]>) -> Option<String> {
    queries?.iter().enumerate().find_map(|(at, query)| {
        let error = TraceSelector::parse(query).err()?;
        Some(format!("spec.retention.{field}[{at}]: {error}"))
    })
}

/// Writes the valid rules into `patch`. An invalid thinning rule pauses thinning.
pub(super) fn apply(rules: &TenantRetention, retention: Period, patch: &mut LimitsPatch) {
    patch.erase.clone_from(&rules.erase);
    if let Some(queries) = &mut patch.erase {
        queries.retain(|query| TraceSelector::parse(query).is_ok());
    }
    if thinning_problem(rules).is_some() {
        patch.thin_after = Some(Some(retention));
        return;
    }
    let after = rules.thin_after.as_ref().and_then(|after| after.duration().ok());
    patch.thin_after = after.map(|after| Some(Period(after)));
    patch.keep.clone_from(&rules.keep);
    patch.keep_percent = rules.keep_percent.map(Some);
}
