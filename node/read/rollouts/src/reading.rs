//! The reads of a verdict. A scan of many spans first reads a part of the chunks. It reads more only while its sample is too
//! small, so the cost follows the question and not the traffic.

use comparison::answer::Answer;
use comparison::differences::Thresholds;
use comparison::store::Store;

use crate::plan::Plan;
use crate::verdict::{judge, needs_more};

/// The spans of blocks that each scan of a rollout reads at first. Its service has only a part of them.
const ROLLOUT_SPANS: u64 = 2 << 20;

impl Plan {
    /// `requests_max` is the size of the store's samples. Errors: those of the store.
    pub async fn answer<S: Store>(
        self,
        store: &S,
        thresholds: &Thresholds,
        requests_max: usize,
    ) -> Result<Answer, S::Error> {
        let (mut scans, checkpoint) = (self.scans, self.checkpoint);
        for scan in &mut scans {
            scan.stride.steps = [store.step(scan.window, ROLLOUT_SPANS); 2];
        }
        loop {
            let (sample, thresholds, mut heading) =
                (store.sample(&scans).await?, thresholds.clone(), self.heading.clone());
            heading.sampled = sample.is_partial();
            let judging =
                store.compute(move || judge(heading, &sample.requests.with_folded_names(), checkpoint, &thresholds));
            let (mut answer, mut is_enough) = (judging.await?, true);
            for scan in &mut scans {
                is_enough &= !scan.stride.widen(needs_more(&answer, requests_max));
            }
            if is_enough {
                let scans = answer.scans_for_details(&scans);
                answer.add_details(&store.sample(&scans).await?);
                return Ok(answer);
            }
        }
    }
}
