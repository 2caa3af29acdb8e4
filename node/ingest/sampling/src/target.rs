//! The controller of the rates at ingestion, which turns the nodes' settings and traffic into schedules.
//!
//! The controller measures the spans that arrive, which its own rate does not change, so it cannot oscillate. A trace is cut if its
//! spans start on both sides of a step, and only one of the two rates keeps it. Steps are therefore small and rare.

use std::collections::{BTreeMap, BTreeSet};

use model::TenantId;
use model::weight::Schedule;
use serde::{Deserialize, Serialize};
use settings::LimitSettings;
use settings::sampling::IngestSampling;

use crate::records::{Change, Key, Record, Records};
use crate::{RATE_MIN, SECOND, rate_of, rounded};

/// With [`STEP_FACTOR_MAX`], a rate changes by at most 1.7 % a second. That cuts less than 1 % of the kept traces if their spans
/// start within half a second on average.
const STEP_INTERVAL: u64 = 15 * SECOND;
const STEP_FACTOR_MAX: f64 = 1.3;
/// The rates of one decade, about 12 % apart. Blocks and summaries are smaller if their spans share few weights.
const RUNGS: [f64; 20] = [
    1.0, 0.9, 0.8, 0.71, 0.63, 0.56, 0.5, 0.45, 0.4, 0.36, 0.32, 0.28, 0.25, 0.22, 0.2, 0.18, 0.16, 0.14, 0.125, 0.11,
];
/// A rate rises only if the kept spans then stay this far below the target, so that noise does not move it.
const HEADROOM: f64 = 1.05;
/// An hour of steps at the fastest pace, and days of usual ones, in 7 KB.
const STEPS_MAX: usize = 256;
/// A tenant's record is removed once it has had the default rate for this long.
const OBSOLETE_AFTER: u64 = 24 * 3_600 * SECOND;

/// The settings `sampling` of one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeSampling {
    defaults: IngestSampling,
    tenants: BTreeMap<String, IngestSampling>,
}

impl NodeSampling {
    pub fn of(limits: &LimitSettings) -> Self {
        let own = limits.tenants.iter();
        let own = own.filter_map(|(tenant, patch)| Some((tenant.clone(), patch.sampling.clone()?)));
        Self {
            defaults: limits.defaults.sampling.clone(),
            tenants: own.collect(),
        }
    }

    pub fn is_set(&self) -> bool {
        self.defaults.is_set() || self.tenants.values().any(IngestSampling::is_set)
    }

    fn of_tenant(&self, tenant: &str) -> &IngestSampling {
        self.tenants.get(tenant).unwrap_or(&self.defaults)
    }

    /// The settings that keep at least as much as those of either node. A lower rate thus waits until every node has it.
    #[must_use]
    pub fn or_more(&self, other: &Self) -> Self {
        let named = self.tenants.keys().chain(other.tenants.keys());
        let tenants = named.map(|tenant| (tenant.clone(), self.of_tenant(tenant).or_more(other.of_tenant(tenant))));
        Self {
            defaults: self.defaults.or_more(&other.defaults),
            tenants: tenants.collect(),
        }
    }
}

/// The inputs of one round.
#[derive(Debug, Default)]
pub struct Round {
    pub wanted: NodeSampling,
    /// The spans that all nodes have received in the last minute, by tenant.
    pub spans_per_minute: BTreeMap<TenantId, u64>,
    /// Whether some traffic may be missing from those, as after a restart. No target then raises its rate.
    pub may_lack_traffic: bool,
    /// The time from which new rates apply.
    pub start_unix_nanos: u64,
}

impl Round {
    /// The changes that bring the records up to date. `has_spans` tells whether a tenant, or with `None` any tenant, has sent spans.
    /// The first rate of a tenant without spans also applies to the past, because it cannot cut a trace. A later rate never does,
    /// because a leader that has just restarted does not know of the spans in the logs of other nodes.
    pub fn changes(&self, records: &Records, has_spans: impl Fn(Option<&TenantId>) -> bool) -> Vec<Change> {
        let now = self.start_unix_nanos;
        let with_rate = |schedule: &Schedule, tenant: Option<&TenantId>, rate: f64| {
            let has_record = tenant.map_or(*schedule != Schedule::default(), |id| records.rates.contains_key(id));
            let is_first = rate != schedule.at(now) && !has_record && !has_spans(tenant);
            schedule.with(if is_first { 0 } else { now }, rate, STEPS_MAX)
        };
        let default_rate = rate_of(self.wanted.defaults.percent_max());
        let defaults = with_rate(&records.default_rates, None, default_rate);
        let named = self.wanted.tenants.keys().filter_map(|name| TenantId::new(name).ok());
        let known = records.rates.keys().chain(self.spans_per_minute.keys()).cloned();
        let mut changes = Vec::new();
        for tenant in BTreeSet::from_iter(named.chain(known)) {
            let own = records.rates.get(&tenant);
            let schedule = records.rates_of(&tenant);
            let rate = self.next_rate(&tenant, schedule);
            let next = with_rate(schedule, Some(&tenant), rate);
            let has_setting = self.wanted.tenants.contains_key(tenant.as_str());
            let is_default = rate == default_rate && !has_setting;
            let is_old = |schedule: &Schedule| schedule.changed_before(now).saturating_add(OBSOLETE_AFTER) < now;
            match own {
                None if is_default => {}
                Some(_) if is_default && is_old(&next) && is_old(&defaults) => {
                    changes.push(Change::Remove(Key::Rates(Some(tenant))));
                }
                Some(own) if **own == next => {}
                _ => changes.push(Change::Put(Record::Rates {
                    tenant: Some(tenant),
                    schedule: next,
                })),
            }
        }
        // The defaults come last, so that they never apply to a tenant that is about to get its own record.
        if defaults != *records.default_rates {
            changes.push(Change::Put(Record::Rates {
                tenant: None,
                schedule: defaults,
            }));
        }
        changes
    }

    fn next_rate(&self, tenant: &TenantId, schedule: &Schedule) -> f64 {
        let setting = self.wanted.of_tenant(tenant.as_str());
        let now = self.start_unix_nanos;
        let current = schedule.at(now);
        let ceiling = rate_of(setting.percent_max());
        let Some(target) = setting.spans_per_second.filter(|_| current <= ceiling) else {
            return ceiling;
        };
        if now - schedule.changed_before(now) < STEP_INTERVAL {
            return current;
        }
        let ideal = 60.0 * target as f64 / self.spans_per_minute.get(tenant).copied().unwrap_or(0) as f64;
        if ideal < current {
            let reachable = rungs().take_while(|rung| *rung >= current / STEP_FACTOR_MAX).last();
            return rung_below(ideal).max(reachable.unwrap_or(current)).min(current);
        }
        if self.may_lack_traffic {
            return current;
        }
        let goal = if ideal >= ceiling {
            ceiling
        } else {
            rung_below(ideal / HEADROOM)
        };
        goal.min(rung_below(current * STEP_FACTOR_MAX)).max(current)
    }
}

/// The rates that a target may have, descending.
fn rungs() -> impl Iterator<Item = f64> {
    static RATES: std::sync::LazyLock<Vec<f64>> = std::sync::LazyLock::new(|| {
        let decades = (0..5).flat_map(|decade| RUNGS.map(|rung| rounded(rung * 0.1_f64.powi(decade), 3)));
        decades.chain([RATE_MIN]).collect()
    });
    RATES.iter().copied()
}

fn rung_below(rate: f64) -> f64 {
    rungs().find(|rung| *rung <= rate).unwrap_or(RATE_MIN)
}

#[cfg(test)]
mod tests;
