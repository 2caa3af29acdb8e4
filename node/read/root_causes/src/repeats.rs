//! Finds the share of an anomaly's requests that others count too.
//!
//! A dead service or a slow database is seen at its callers. If one of those calls another, a request is affected at both.
//! Counts cannot tell that, so the share is taken from the sample of the diagnosis.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use model::TraceId;

use crate::anomaly::{Anomaly, Harm};
use crate::history::Scope;
use comparison::facts::{Request, Requests};
use comparison::statistics::Count;

/// From this share on, all requests are repeats. The latest traces may still lack the span of the caller.
const ALL: f64 = 0.95;

/// The sampled traces in which an anomaly has a hit.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct HitTraces {
    scope: Scope,
    harm: Harm,
    /// With their sampling weights.
    traces: BTreeMap<TraceId, f32>,
    /// Whether most of the hits were called by their own service.
    is_inner: bool,
}

impl HitTraces {
    pub(crate) fn of(anomaly: &Anomaly, all: &Requests, hits: &[&Request]) -> Self {
        let inner = hits
            .iter()
            .filter(|row| all.operation_of(row).caller == anomaly.scope.service);
        Self {
            scope: anomaly.scope.clone(),
            harm: anomaly.harm,
            traces: hits.iter().map(|row| (row.trace, row.sampling_weight)).collect(),
            is_inner: 2 * inner.count() > hits.len(),
        }
    }
}

/// For each of the `new` anomalies that was sampled: the share of its traces that are counted at a `known` anomaly, or at a
/// larger new one. Operations that a service serves side by side all count.
pub(crate) fn repeated_shares(known: &[&Anomaly], new: &[&Anomaly], sampled: &[HitTraces]) -> BTreeMap<Scope, f64> {
    let traces_of = |one: &&Anomaly| {
        let own = sampled
            .iter()
            .filter(|hits| hits.scope == one.scope && hits.harm == one.harm);
        // Each round of the diagnosis may have some.
        own.max_by_key(|hits| hits.traces.len())
    };
    // By service.
    let mut counted = BTreeMap::<&str, BTreeSet<TraceId>>::new();
    for one in known.iter().filter_map(traces_of) {
        counted.entry(&one.scope.service).or_default().extend(one.traces.keys());
    }
    let mut new = Vec::from_iter(new.iter().filter_map(traces_of));
    new.sort_by_key(|one| (one.is_inner, Reverse(one.traces.len())));
    let mut shares = BTreeMap::new();
    for one in new {
        let is_repeat = |trace: &TraceId| {
            let mut others = counted
                .iter()
                .filter(|(service, _)| one.is_inner || **service != one.scope.service);
            others.any(|(_, traces)| traces.contains(trace))
        };
        let share = Count::weighted(one.traces.iter().map(|(trace, weight)| (is_repeat(trace), *weight))).share();
        shares.insert(one.scope.clone(), if share < ALL { share } else { 1.0 });
        let own = Vec::from_iter(one.traces.keys().filter(|trace| share < ALL && !is_repeat(trace)));
        counted.entry(&one.scope.service).or_default().extend(own);
    }
    shares
}
