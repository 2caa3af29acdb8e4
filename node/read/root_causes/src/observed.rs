//! A sample of requests, as every comparison of windows reads it.

use comparison::SECOND;
use comparison::facts::{Request, Requests};
use comparison::scan::Density;

use crate::history::Gap;
use crate::{peers, releases};

/// A sample, with what was derived from it once for all windows.
pub(crate) struct ObservedSample {
    pub(crate) requests: Requests,
    pub(crate) peers: peers::Peers,
    pub(crate) releases: releases::Releases,
    /// By stratum: the traces that each sampled one stands for.
    pub(crate) weights: Vec<f64>,
    pub(crate) densities: Vec<Density>,
    pub(crate) budget: query::budget::Budget,
    /// Of its services whose spans are late.
    pub(crate) late_gaps: Vec<Gap>,
}

impl ObservedSample {
    /// False once nobody waits for the answer, which is then discarded.
    pub(crate) fn is_wanted(&self) -> bool {
        self.budget.check().is_ok()
    }

    /// Takes those of the gaps that are late, and lie in one of its services and environments.
    pub(crate) fn add_late_gaps(&mut self, gaps: &[Gap]) {
        let operations = &self.requests.operations.entries;
        let is_own = |gap: &&Gap| {
            let scope = &gap.scope;
            let mut own = operations.iter();
            gap.is_late && own.any(|one| one.service == scope.service && one.environment == scope.environment)
        };
        self.late_gaps = gaps.iter().filter(is_own).cloned().collect();
    }

    /// The unix nanoseconds from which the spans of an operation are still on their way; `u64::MAX` unless they are late.
    pub(crate) fn arrived_until(&self, service: &str, operation: &str) -> u64 {
        let late = self.late_gaps.iter().find(|gap| gap.has_sampled(service, operation));
        late.map_or(u64::MAX, |gap| gap.since * SECOND)
    }

    /// The stored requests that a sampled one stands for.
    pub(crate) fn scan_weight_of(&self, request: &Request) -> f64 {
        self.weights[usize::from(request.stratum)] / Density::factor_at(&self.densities, request.start_unix_nanos)
    }

    /// The requests that a sampled one stands for, before its sender's sampling too.
    pub(crate) fn weight_of(&self, request: &Request) -> f64 {
        self.scan_weight_of(request) * f64::from(request.sampling_weight)
    }
}
