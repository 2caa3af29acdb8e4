//! `status.usage` and the condition `BudgetEnforced` of a cluster and of a tenant, from the leader's report. Pure.
//!
//! A figure keeps its former value while it is close to the reported one, so that load does not rewrite the status in
//! every reconciliation. Counts are exact once no spans arrive.

use ::usage::text::{bytes, period};
use ::usage::{BudgetState, Report, Sampling, Totals};
use crds::ConditionType;
use crds::cluster::status::Usage;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use settings::listen::SINGLE_TENANT;

use super::Conditions;
use super::conditions::UNSEEN;
use super::numbers::saturating_i64;
use crate::cluster::Cluster;
use crate::observe::state::ObservedCluster;

const DAY_SECONDS: f64 = 86_400.0;

/// The newest report; a deposed leader may still send an older one.
fn report(observed: &ObservedCluster) -> Option<&Report> {
    let reports = observed.nodes.values().filter_map(|node| node.usage.as_ref());
    reports.max_by_key(|report| report.now_unix_ms)
}

/// `former`, unless `reported` differs from it by more than `tolerance` of its value.
fn steady(former: Option<f64>, reported: f64, tolerance: f64) -> f64 {
    let is_close = |former: &f64| (former - reported).abs() <= tolerance * reported;
    former.filter(is_close).unwrap_or(reported)
}

pub(super) fn steady_count(former: Option<i64>, reported: u64, tolerance: f64) -> i64 {
    steady(
        former.map(|former| former as f64),
        saturating_i64(reported) as f64,
        tolerance,
    ) as i64
}

fn figures(totals: &Totals, sampling: Option<Sampling>, former: &Usage) -> Usage {
    let received = &totals.received;
    let (fine, coarse) = if received.bytes_per_minute == 0 {
        (0.0, 0.0)
    } else {
        (0.01, 0.1)
    };
    let stored = steady_count(former.stored_bytes, totals.stored_bytes, fine);
    let growth = steady_count(former.growth_bytes_per_day, totals.growth_bytes_per_day, 0.1);
    let holds = totals.budget.and_then(|budget| budget.holds_seconds);
    let days = holds.map(|seconds| (seconds as f64 / DAY_SECONDS * 100.0).round() / 100.0);
    let oldest = totals
        .oldest_unix_ms
        .and_then(|ms| Timestamp::from_second(saturating_i64(ms / 1_000)).ok());
    let rate = |former, per_minute: u64| Some(steady_count(former, per_minute.div_ceil(60), 0.1));
    Usage {
        received_bytes: Some(steady_count(former.received_bytes, received.bytes, coarse)),
        received_spans: Some(steady_count(former.received_spans, received.spans, coarse)),
        ingest_bytes_per_second: rate(former.ingest_bytes_per_second, received.bytes_per_minute),
        ingest_spans_per_second: rate(former.ingest_spans_per_second, received.spans_per_minute),
        // A merge patch removes no field, so both are written from the first sampling on.
        sampled_out_spans: (sampling.is_some() || received.sampled_out_spans > 0 || former.sampled_out_spans.is_some())
            .then(|| steady_count(former.sampled_out_spans, received.sampled_out_spans, coarse)),
        sampling_percent: (sampling.map(|sampling| sampling.percent)).or(former.sampling_percent.map(|_| 100.0)),
        stored_bytes: Some(stored),
        stored: Some(bytes(stored.unsigned_abs())),
        stored_spans: Some(steady_count(former.stored_spans, totals.stored_spans, fine)),
        oldest_span: oldest.map(Time),
        growth_bytes_per_day: Some(growth),
        growth_per_day: Some(bytes(growth.unsigned_abs())),
        plateau_bytes: Some(steady_count(former.plateau_bytes, totals.plateau_bytes, 0.1)),
        budget_holds_days: days.map(|days| steady(former.budget_holds_days, days, 0.1)),
    }
}

/// Sets the condition and returns the usage, of one tenant or, with `None`, of the whole cluster. Without a report the
/// `former` usage stays.
pub(super) fn update(
    conditions: &mut Conditions<'_>,
    (cluster, observed): (&Cluster, &ObservedCluster),
    tenant: Option<&str>,
    former: Option<&Usage>,
) -> Option<Usage> {
    let (limits, nothing) = (&cluster.settings.limits, Totals::default());
    let totals = report(observed).and_then(|report| match tenant {
        Some(tenant) => Some(report.tenants.get(tenant).map_or(&nothing, |usage| &usage.totals)),
        None => report.cluster.as_ref().map(|cluster| &cluster.totals),
    });
    let only_tenant = (!cluster.settings.tenancy.multitenancy_enabled).then_some(SINGLE_TENANT);
    let sampling = report(observed).and_then(|report| report.tenants.get(tenant.or(only_tenant)?)?.sampling);
    let usage = totals.map(|totals| figures(totals, sampling, &former.cloned().unwrap_or_default()));
    let usage = usage.or(former.cloned());
    let Some(max) = tenant.map_or(limits.retention_bytes_max, |tenant| {
        limits.of(tenant).retention_bytes_max
    }) else {
        return usage;
    };
    let budget = totals.and_then(|totals| totals.budget);
    match budget.filter(|budget| budget.max_bytes == max.bytes()) {
        None => conditions.set_unknown(
            ConditionType::BudgetEnforced,
            UNSEEN,
            "no leader has reported on this budget yet",
        ),
        Some(budget) => {
            let days = usage.as_ref().and_then(|usage| usage.budget_holds_days);
            let holds = days.map_or_else(
                || "no spans have been stored for a day".to_owned(),
                |days| format!("it holds {} at the current growth", period((days * DAY_SECONDS) as u64)),
            );
            let enforced = format!(
                "the oldest blocks beyond {} are deleted; {holds}",
                bytes(budget.max_bytes)
            );
            let message = budget.problem("spec.retention.maxBytes").unwrap_or(enforced);
            let reason = match budget.state {
                BudgetState::Enforced => "Enforced",
                BudgetState::TooSmall => "TooSmall",
                BudgetState::Delayed => "Delayed",
            };
            conditions.set(
                ConditionType::BudgetEnforced,
                budget.state == BudgetState::Enforced,
                reason,
                message,
            );
        }
    }
    usage
}
