//! Reads the samples of traces, their details and the counts of requests that root cause analysis works on.

use std::collections::BTreeMap;

use query::links::{DISTANCE_NANOS, ends_of};
use query::source::TimeRange;

use crate::answer::Cause;
use crate::constants::REQUESTS_MAX;
use crate::observed::ObservedSample;
use crate::question::Question;
use crate::releases::Releases;
use crate::traffic::{Environments, Traffic};
use crate::{environments, peers};
use comparison::details::{CLUES_MAX, Clue};
use comparison::facts::Requests;
use comparison::scan::{Sample, Scan};
use comparison::store::Store;
use comparison::{MINUTE, between};

/// A scan with a stride is repeated with a shorter one if it finds fewer requests.
const SAMPLED_MIN: usize = REQUESTS_MAX * 2 / 5;
/// The first sampling level to try. [`SCANNED_SPANS`] fill a sample at it if one in twenty begins a request.
const LIKELY_LEVEL: u32 = 2;

impl Question {
    /// The scans, with strides at which each reads about this many spans.
    pub(crate) fn strided(&self, store: &impl Store, spans: u64) -> Vec<Scan> {
        let mut scans = self.scans();
        // A stride leaves out split traces, such as those of long waits. They must not seem to begin with the latest stratum.
        let skips = self.windows().is_none() && scans.iter().any(|scan| store.step(scan.window, spans) > 1);
        for scan in &mut scans {
            scan.stride.steps = [store.step(scan.window, spans); 2];
            if skips {
                scan.skip_split_traces();
            }
        }
        scans
    }
}

/// Resolves the peers and links of the sample of `scans`, of which the latest is first.
pub(crate) async fn observe<S: Store>(store: &S, sample: Sample, scans: &[Scan]) -> Result<ObservedSample, S::Error> {
    Ok(observe_parts(store, sample, scans, |all| vec![all]).await?.remove(0))
}

/// [`observe`] for each environment.
pub(crate) async fn observe_environments<S: Store>(
    store: &S,
    sample: Sample,
    scans: &[Scan],
) -> Result<Vec<ObservedSample>, S::Error> {
    observe_parts(store, sample, scans, environments::split).await
}

async fn observe_parts<S: Store>(
    store: &S,
    sample: Sample,
    scans: &[Scan],
    split: fn(Requests) -> Vec<Requests>,
) -> Result<Vec<ObservedSample>, S::Error> {
    let linked = peers::linked_spans(&sample.requests);
    let mut ends = BTreeMap::new();
    if !linked.is_empty() {
        let start = scans[scans.len() - 1].window.start_unix_nanos;
        let near = between(start.saturating_sub(DISTANCE_NANOS), scans[0].window.end_unix_nanos);
        ends = ends_of(linked, near, |plan| store.collect(plan)).await?;
    }
    let weight = |(scan, level): (&Scan, u32)| scan.stride.steps[0] as f64 * f64::from(level).exp2();
    let weights = Vec::from_iter(scans.iter().zip(sample.levels.0).map(weight));
    let budget = store.budget();
    let resolving = store.compute(move || {
        let parts = split(sample.requests.with_folded_names());
        let resolve = |part: Requests| {
            let (requests, peers) = peers::resolve(&part, &ends);
            let releases = Releases::of(&requests);
            ObservedSample {
                requests,
                peers,
                releases,
                weights: weights.clone(),
                densities: sample.densities.clone(),
                budget: budget.clone(),
                late_gaps: Vec::new(),
            }
        };
        Vec::from_iter(parts.into_iter().map(resolve))
    });
    resolving.await
}

/// Reads the details of the first causes that were found by `scans`.
pub(crate) async fn add_details<S: Store>(
    store: &S,
    mut causes: Vec<Cause>,
    scans: &[Scan],
) -> Result<Vec<Cause>, S::Error> {
    let scans = Clue::scans(
        causes.iter().take(CLUES_MAX).filter_map(|cause| cause.clue.as_ref()),
        scans,
    );
    if scans.is_empty() {
        return Ok(causes);
    }
    let details = store.sample(&scans).await?;
    let adding = store.compute(move || {
        causes.iter_mut().for_each(|cause| cause.add_details(&details));
        causes
    });
    adding.await
}

/// Shortens the strides of the scans until each stratum has enough requests.
pub(crate) async fn sample<S: Store>(store: &S, scans: &mut [Scan]) -> Result<Sample, S::Error> {
    // From level 0, the first chunks would measure many traces that the others displace.
    if scans.iter().all(Scan::is_large_and_unfiltered) {
        let sample = store.sample_from(LIKELY_LEVEL, scans).await?;
        let would_overflow_below = |count: &usize| 2 * count > REQUESTS_MAX;
        if sample.counts()[..scans.len()].iter().all(would_overflow_below) {
            return Ok(sample);
        }
    }
    loop {
        let sample = store.sample(scans).await?;
        let mut is_enough = true;
        for (count, scan) in sample.counts().into_iter().zip(&mut *scans) {
            is_enough &= !scan.stride.widen([count < SAMPLED_MIN; 2]);
        }
        if is_enough {
            return Ok(sample);
        }
    }
}

/// The traffic of each of the `parts`, from one read of the counts.
pub(crate) async fn count<S: Store>(
    store: &S,
    ranges: &[TimeRange],
    parts: Vec<Environments>,
) -> Result<Vec<Traffic>, S::Error> {
    let empty = Traffic::over(ranges, MINUTE, store.ingest_rates());
    let mut traffic = vec![empty.clone(); parts.len()];
    for plan in empty.plans() {
        let (table, parts) = (store.counts(plan.clone()).await?, parts.clone());
        let adding = store.compute(move || {
            let added = traffic.into_iter().zip(&parts);
            Vec::from_iter(added.map(|(own, environments)| own.with_counts(&plan, &table, environments)))
        });
        traffic = adding.await?;
    }
    Ok(traffic)
}
