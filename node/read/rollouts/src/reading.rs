//! The reads of a verdict. A scan of many spans first reads a part of the chunks. It reads more only while its sample is too
//! small, so the cost follows the question and not the traffic.
//!
//! Such a sample lacks the traces that lie in several chunks, as those of timeouts do, and any sample ends at its checkpoint. So a
//! pass is checked against the stored counts of all requests, up to the present.

use std::collections::BTreeSet;

use comparison::MINUTE;
use comparison::all_clear::{AllClear, pod_minutes};
use comparison::answer::{Answer, ComparisonVerdict, Kind, Outcome};
use comparison::differences::Thresholds;
use comparison::findings::number;
use comparison::pods::Pod;
use comparison::scan::Scan;
use comparison::store::Store;

use crate::environments::decisive;
use crate::failures::Failures;
use crate::plan::{Plan, Plans};
use crate::verdict::{judge, later_failures, needs_more};

/// The spans of blocks that each scan of a rollout reads at first. Its service has only a part of them.
const ROLLOUT_SPANS: u64 = 2 << 20;
/// The share of the failures that findings cover is known only from the sample, so the counts may have this many times as much.
const COVERED_MARGIN: f64 = 1.25;

impl Plans {
    pub fn scans(&self) -> impl Iterator<Item = &Scan> {
        self.0.iter().flatten().flat_map(|plan| &plan.scans)
    }

    /// `requests_max` is the size of the store's samples. Errors: those of the store, unless a rollout has failed before them.
    pub async fn answer<S: Store>(
        self,
        store: &S,
        thresholds: &Thresholds,
        requests_max: usize,
    ) -> Result<Answer, S::Error> {
        let mut answers: Vec<Answer> = Vec::new();
        for planned in self.0 {
            let outcome = match planned {
                Ok(plan) => plan.answer(store, thresholds, requests_max).await,
                Err(undecided) => Ok(*undecided),
            };
            match outcome {
                Err(_)
                    if answers
                        .iter()
                        .any(|answer| answer.result.verdict == ComparisonVerdict::Fail) =>
                {
                    break;
                }
                other => answers.push(other?),
            }
        }
        Ok(decisive(answers))
    }
}

impl Plan {
    async fn answer<S: Store>(
        &self,
        store: &S,
        thresholds: &Thresholds,
        requests_max: usize,
    ) -> Result<Answer, S::Error> {
        let (mut scans, checkpoint) = (self.scans.clone(), self.checkpoint);
        for scan in &mut scans {
            scan.stride.steps = [store.step(scan.window, ROLLOUT_SPANS); 2];
        }
        loop {
            let (sample, own_thresholds, mut heading) =
                (store.sample(&scans).await?, thresholds.clone(), self.heading.clone());
            heading.sampled = sample.is_partial();
            let requests = sample.requests;
            let judging =
                store.compute(move || judge(heading, &requests.with_folded_names(), checkpoint, &own_thresholds));
            let (mut answer, mut is_enough) = (judging.await?, true);
            for scan in &mut scans {
                is_enough &= !scan.stride.widen(needs_more(&answer, requests_max));
            }
            if is_enough {
                answer.add_details(&store.sample(&answer.scans_for_details(&scans)).await?);
                if answer.result.verdict == ComparisonVerdict::Pass
                    && let Some(message) = self.objection(store, &answer, scans, thresholds).await?
                {
                    answer.result = Outcome {
                        verdict: ComparisonVerdict::Inconclusive,
                        message,
                    };
                }
                return Ok(answer);
            }
        }
    }

    /// Why a pass does not hold for all requests, if it does not. `scans` are those of its sample.
    async fn objection<S: Store>(
        &self,
        store: &S,
        passed: &Answer,
        mut scans: Vec<Scan>,
        thresholds: &Thresholds,
    ) -> Result<Option<String>, S::Error> {
        if let Some(last) = scans.last_mut() {
            last.window.end_unix_nanos = self.until_unix_nanos.max(last.window.end_unix_nanos);
        }
        let checkpoint = self.checkpoint;
        let all_clear = AllClear {
            errors: thresholds.errors + covered_share(passed, thresholds),
            level: checkpoint.level(),
        };
        let [whole, later] = self.counted_failures(store, &scans).await?.map(|counted| {
            let baseline = counted.refuting_baseline(all_clear)?;
            let [old, new] = [baseline, counted.new].map(|count| number(100.0 * count.share()));
            Some(format!(
                "{new} % of all requests to the new pods fail instead of {old} %, but the sampled traces do not show why; see the service's errors"
            ))
        });
        let mut is_sampled = passed.sampled;
        // Traces know more than counts: the failures that are ignored, and those that belong together.
        if later.is_some() || self.pods.is_none() {
            let sample = store.sample(&scans).await?;
            is_sampled |= sample.is_partial();
            let (requests, passed, thresholds) = (sample.requests, passed.clone(), thresholds.clone());
            let judging = move || later_failures(&passed, &requests.with_folded_names(), checkpoint, &thresholds);
            if let Some(message) = store.compute(judging).await? {
                return Ok(Some(message));
            }
        }
        Ok(whole.or(later).filter(|_| is_sampled))
    }

    /// Since minute 0, and since the checkpoint. Without requests if a filter selects a side, because counts know no attributes.
    async fn counted_failures<S: Store>(&self, store: &S, scans: &[Scan]) -> Result<[Failures; 2], S::Error> {
        let mut periods = [Failures::default(); 2];
        let Some([old, new]) = &self.pods else {
            return Ok(periods);
        };
        let starts = [self.checkpoint.start_unix_nanos, self.checkpoint.end()];
        for (is_new, pods, scan) in [(false, old, &scans[0]), (true, new, &scans[scans.len() - 1])] {
            let names = BTreeSet::from_iter(pods.iter().map(|pod| (&*pod.name, counted_release(pod))));
            // With `ago`, the old pods are those of an earlier time, which no inventory lists.
            let is_earlier = !is_new && scans.len() > 1;
            for service in BTreeSet::from_iter(pods.iter().map(|pod| &pod.service)) {
                for minute in pod_minutes(store, service, scan.window).await? {
                    let is_own = minute.environment == self.heading.environment
                        && (is_earlier || names.contains(&(&*minute.pod, &*minute.release)));
                    for (failures, start) in periods.iter_mut().zip(starts).filter(|_| is_own) {
                        let count = match (is_new, minute.start_unix_nanos + MINUTE > start) {
                            (true, true) => &mut failures.new,
                            (true, false) => continue,
                            (false, true) => &mut failures.concurrent,
                            (false, false) => &mut failures.before,
                        };
                        *count = count.merged(minute.failures);
                    }
                }
            }
        }
        Ok(periods)
    }
}

/// The share of the new requests whose failures may be ignored, or covered by a finding.
fn covered_share(passed: &Answer, thresholds: &Thresholds) -> f64 {
    if thresholds.ignore.is_empty() && passed.findings.iter().all(|finding| finding.kind != Kind::Errors) {
        return 0.0;
    }
    let sides = passed.operations.iter().filter_map(|operation| operation.new.as_ref());
    let failed: f64 = sides.map(|new| new.errors * new.requests as f64).sum();
    COVERED_MARGIN * failed / passed.requests.new.max(1) as f64
}

/// A pod's release as counts name it.
fn counted_release(pod: &Pod) -> &str {
    if pod.version.is_empty() {
        &pod.image_tag
    } else {
        &pod.version
    }
}
