//! Usage accounting: the bytes that each tenant stores, their growth, and the parts of spans that they consist of.
//!
//! ```text
//! catalog ─► Inventory ─┬► forecast, retention::budget ─► report     no read of the bucket
//!                       └► breakdown ─► a bounded sample of row groups
//! ```
//! Invariant: every figure is a function of the catalog, the ring's time and the limits, so all nodes agree. Out of
//! scope: received spans, which each node counts (`datastore`).

pub mod breakdown;
mod forecast;

use std::time::Duration;

use ::usage::{Budget, BudgetState, ClusterUsage, Report, TenantUsage, Totals};
use settings::{LimitSettings, RetentionSettings};

pub use self::forecast::history;
use self::forecast::{Growth, holds};
use crate::cataloging::inventory::Inventory;
use crate::deletion::retention::budget::{BudgetEffect, Plan};

const NANOS_PER_MILLI: u64 = 1_000_000;
const HOUR_SECONDS: f64 = 3_600.0;
const DAY_SECONDS: f64 = 86_400.0;

/// The totals of every tenant that has blocks or limits of its own, and of the cluster.
pub fn report(inventory: &Inventory, limits: &LimitSettings, settings: &RetentionSettings, now_nanos: u64) -> Report {
    let plan = Plan::new(inventory, limits, settings.interval.duration(), now_nanos);
    let may_wait = settings.large_drop_wait.duration() > Duration::ZERO;
    let budget = |verdict: &BudgetEffect, holds: Option<f64>| Budget {
        max_bytes: verdict.max_bytes,
        // A young store that will outgrow its budget within an hour says so before it does.
        state: match verdict.excess.is_empty() && holds.is_some_and(|seconds| seconds < HOUR_SECONDS) {
            true => BudgetState::TooSmall,
            false => verdict.state(may_wait),
        },
        holds_seconds: holds.map(|seconds| seconds as u64),
        last_hour_bytes: verdict.last_hour_bytes,
    };
    let mut tenants = Vec::new();
    for (tenant, stored) in &inventory.tenants {
        let own = limits.of(tenant.as_str());
        let growth = Growth::measure(stored, &own, now_nanos);
        let retention = own.retention.duration().as_secs_f64();
        let verdict = plan.tenants.get(tenant);
        let holds = verdict.and_then(|verdict| holds(verdict.max_bytes, retention, |age| growth.size_at(age)));
        let usage = TenantUsage {
            totals: Totals {
                stored_spans: stored.spans(),
                stored_bytes: stored.bytes(),
                oldest_unix_ms: stored.oldest_unix_nanos().map(|nanos| nanos / NANOS_PER_MILLI),
                growth_bytes_per_day: (growth.bytes_per_second * DAY_SECONDS) as u64,
                budget: verdict.map(|verdict| budget(verdict, holds)),
                ..Totals::default()
            },
            growth_measured_seconds: growth.measured_seconds as u64,
            retention_seconds: retention as u64,
            ..TenantUsage::default()
        };
        let kept = kept(retention, usage.totals.budget);
        tenants.push((tenant, usage, growth, kept));
    }
    let longest = tenants.iter().map(|(.., kept)| *kept).fold(0.0, f64::max);
    let size_at = |age: f64| {
        tenants
            .iter()
            .map(|(.., growth, kept)| growth.size_at(age.min(*kept)))
            .sum()
    };
    let holds = plan
        .cluster
        .as_ref()
        .and_then(|verdict| holds(verdict.max_bytes, longest, size_at));
    let mut all = Totals {
        stored_bytes: inventory.live_bytes,
        budget: plan.cluster.as_ref().map(|verdict| budget(verdict, holds)),
        ..Totals::default()
    };
    let mut report = Report {
        now_unix_ms: now_nanos / NANOS_PER_MILLI,
        ..Report::default()
    };
    for (tenant, mut usage, growth, own) in tenants {
        let kept = kept(own, all.budget);
        (usage.kept_seconds, usage.totals.plateau_bytes) = (kept as u64, growth.size_at(kept) as u64);
        let own = &usage.totals;
        all.stored_spans += own.stored_spans;
        all.oldest_unix_ms = all.oldest_unix_ms.into_iter().chain(own.oldest_unix_ms).min();
        all.growth_bytes_per_day = all.growth_bytes_per_day.saturating_add(own.growth_bytes_per_day);
        all.plateau_bytes = all.plateau_bytes.saturating_add(own.plateau_bytes);
        report.tenants.insert(tenant.to_string(), usage);
    }
    for tenant in limits.tenants.keys() {
        report
            .tenants
            .entry(tenant.clone())
            .or_insert_with(|| without_blocks(limits, tenant));
    }
    report.cluster = Some(ClusterUsage {
        totals: all,
        deleting_bytes: inventory.deleting_bytes,
        bucket_bytes: inventory.live_bytes + inventory.deleting_bytes,
    });
    report
}

/// The seconds for which spans stay: `otherwise`, unless the budget deletes them earlier.
fn kept(otherwise: f64, budget: Option<Budget>) -> f64 {
    let deleting = budget.filter(|budget| budget.state != BudgetState::TooSmall);
    deleting
        .and_then(|budget| budget.holds_seconds)
        .map_or(otherwise, |holds| otherwise.min(holds as f64))
}

/// The usage of a tenant that has no block.
pub fn without_blocks(limits: &LimitSettings, tenant: &str) -> TenantUsage {
    let limits = limits.of(tenant);
    let retention_seconds = limits.retention.duration().as_secs();
    let budget = limits.retention_bytes_max.map(|max| Budget {
        max_bytes: max.bytes(),
        ..Budget::default()
    });
    TenantUsage {
        totals: Totals {
            budget,
            ..Totals::default()
        },
        retention_seconds,
        kept_seconds: retention_seconds,
        ..TenantUsage::default()
    }
}

#[cfg(test)]
pub(crate) mod tests;
