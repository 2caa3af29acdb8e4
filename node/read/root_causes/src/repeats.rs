//! Finds the anomalies that would count the requests of others again.
//!
//! A dead service or a slow database is seen at its callers. If one of those calls another, a request is affected at both.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use model::TraceId;

use crate::anomaly::{Anomaly, Harm};
use crate::history::Scope;
use comparison::facts::{Request, Requests};

/// The sampled traces in which an anomaly has a hit.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct HitTraces {
    scope: Scope,
    harm: Harm,
    traces: BTreeSet<TraceId>,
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
            traces: hits.iter().map(|row| row.trace).collect(),
            is_inner: 2 * inner.count() > hits.len(),
        }
    }
}

/// The scopes among `counted` whose traces are mostly those of the others. Operations that a service serves side by side stay.
pub(crate) fn repeated_scopes(counted: &[&Anomaly], sampled: &[HitTraces]) -> BTreeSet<Scope> {
    let traces_of = |one: &&Anomaly| {
        sampled
            .iter()
            .find(|hits| hits.scope == one.scope && hits.harm == one.harm)
    };
    let mut all = Vec::from_iter(counted.iter().filter_map(traces_of));
    all.sort_by_key(|one| (one.is_inner, Reverse(one.traces.len())));
    let mut kept: Vec<&HitTraces> = Vec::new();
    let mut repeated = BTreeSet::new();
    for one in all {
        let may_cover = |other: &&&HitTraces| one.is_inner || other.scope.service != one.scope.service;
        let others = Vec::from_iter(kept.iter().filter(may_cover));
        let is_covered = |trace: &&TraceId| others.iter().any(|other| other.traces.contains(*trace));
        if 2 * one.traces.iter().filter(is_covered).count() > one.traces.len() {
            repeated.insert(one.scope.clone());
        } else {
            kept.push(one);
        }
    }
    repeated
}
