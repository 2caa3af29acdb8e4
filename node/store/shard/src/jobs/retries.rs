//! Backoff and a retry budget for the jobs that upload, so that a lasting fault costs few attempts. Pure.
//!
//! Planners list a failed job again in every plan. Until its turn it fails at once with its last error, as behind a circuit
//! breaker, so its planner goes on reporting the cause.
//!
//! Invariants:
//! - A job that has not failed is never held up.
//! - While no job succeeds, retries follow each other at a pace that does not depend on their number.

use std::collections::BTreeMap;
use std::time::Duration;

use model::BlockId;
use model::backoff::Backoff;

use super::{JobFailure, JobSpec};

const OF_ONE_JOB: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));
/// At this pace the uploads of a day leave a third of the announcements that jobs may have ([`crate::cataloging::announcements`]).
const BETWEEN_RETRIES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// A job that no plan has listed for this long is no longer needed.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(1_800);

/// Identifies a job from one plan to the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct JobKey {
    /// As in "the merge of a block".
    kind: &'static str,
    /// The oldest block, or else the oldest index, that the job reads.
    pub(super) input: BlockId,
}

impl JobKey {
    /// `None` for a job that announces no upload.
    pub(super) fn of(job: &JobSpec) -> Option<Self> {
        let (kind, blocks, indexes) = match job {
            JobSpec::Merge { inputs } | JobSpec::Settle { inputs } => ("merge", &inputs[..], &[][..]),
            JobSpec::Index { blocks, old, .. } => ("trace-id index", &blocks[..], &old[..]),
            JobSpec::IndexWords { blocks, old, .. } => ("word index", &blocks[..], &old[..]),
            JobSpec::RollUp { blocks, old, .. } => ("rollup", &blocks[..], &old[..]),
            JobSpec::FindLongTraces { oldest, .. } => ("search for long traces", std::slice::from_ref(oldest), &[][..]),
            JobSpec::Thin { block, .. } | JobSpec::Erase { block, .. } => {
                ("rewrite", std::slice::from_ref(block), &[][..])
            }
            JobSpec::Probe { .. } | JobSpec::Delete { .. } | JobSpec::Repair { .. } => return None,
        };
        let oldest_index = indexes.iter().map(|index| index.0).min();
        let input = blocks.iter().copied().min().or(oldest_index)?;
        Some(Self { kind, input })
    }
}

#[derive(Debug)]
struct FailedJob {
    failure: JobFailure,
    failed_retries: u32,
    failed_at: Duration,
    listed_at: Duration,
}

/// Times are monotonic.
#[derive(Debug, Default)]
pub(super) struct Retries {
    failed: BTreeMap<JobKey, FailedJob>,
    /// Of all jobs, since one last succeeded.
    failed_retries: u32,
    retried_at: Duration,
}

/// The first retry follows at once, because another node may succeed.
fn pause(backoff: Backoff, failed_retries: u32) -> Duration {
    let earlier = failed_retries.checked_sub(1);
    earlier.map_or(Duration::ZERO, |earlier| backoff.pause_after(earlier))
}

impl Retries {
    /// Errors: the job's last failure, while it has to wait.
    pub(super) fn admit(&mut self, key: JobKey, now: Duration) -> Result<(), JobFailure> {
        let Some(job) = self.failed.get_mut(&key) else {
            return Ok(());
        };
        job.listed_at = now;
        let own_turn = job.failed_at + pause(OF_ONE_JOB, job.failed_retries);
        let next_retry = self.retried_at + pause(BETWEEN_RETRIES, self.failed_retries);
        if now < own_turn.max(next_retry) {
            return Err(job.failure.clone());
        }
        self.retried_at = now;
        Ok(())
    }

    pub(super) fn succeeded(&mut self, key: JobKey) {
        self.failed.remove(&key);
        self.failed_retries = 0;
    }

    pub(super) fn failed(&mut self, key: JobKey, failure: JobFailure, now: Duration) {
        let before = self.failed.get(&key).map(|job| job.failed_retries);
        self.failed_retries = self.failed_retries.saturating_add(before.is_some().into());
        let job = FailedJob {
            failure,
            failed_retries: before.map_or(0, |retries| retries.saturating_add(1)),
            failed_at: now,
            listed_at: now,
        };
        self.failed.insert(key, job);
    }

    /// Forgets the jobs that are no longer planned, or whose input is gone.
    pub(super) fn prune(&mut self, exists: impl Fn(BlockId) -> bool, now: Duration) {
        self.failed
            .retain(|key, job| exists(key.input) && now < job.listed_at + FORGOTTEN_AFTER);
    }

    /// Describes the jobs that have failed, for operators; `None` if there are none.
    pub(super) fn notice(&self) -> Option<String> {
        let (key, last) = self.failed.iter().max_by_key(|(_, job)| job.failed_at)?;
        Some(format!(
            "background jobs fail and are tried again, {} at present. The last was a {}: {}",
            self.failed.len(),
            key.kind,
            last.failure
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Kind;

    const PLAN_EVERY: Duration = Duration::from_secs(30);
    const PLANS_A_DAY: u32 = 2_880;

    fn key(input: u128) -> JobKey {
        let inputs = vec![BlockId(input)];
        JobKey::of(&JobSpec::Merge { inputs }).unwrap()
    }

    /// Lists the `jobs` in one plan, of which those below `refused` fail. Returns those that were attempted.
    fn plan(retries: &mut Retries, jobs: std::ops::Range<u128>, refused: u128, now: Duration) -> Vec<u128> {
        let mut attempted = Vec::new();
        for job in jobs {
            if retries.admit(key(job), now).is_err() {
                continue;
            }
            attempted.push(job);
            match job < refused {
                true => retries.failed(key(job), JobFailure::new(Kind::Unavailable, "413"), now),
                false => retries.succeeded(key(job)),
            }
        }
        attempted
    }

    #[test]
    fn a_day_of_refusals_costs_an_attempt_for_each_plan_and_all_jobs_resume() {
        let mut retries = Retries::default();
        let attempts = (1..=PLANS_A_DAY).map(|round| plan(&mut retries, 0..400, 400, round * PLAN_EVERY).len());
        assert_eq!(attempts.sum::<usize>(), 400 + PLANS_A_DAY as usize - 1);
        assert!(retries.notice().unwrap().ends_with("a merge: 413"));
        for round in 1..=20 {
            plan(&mut retries, 0..400, 0, (PLANS_A_DAY + round) * PLAN_EVERY);
        }
        assert_eq!(retries.notice(), None);
    }

    #[test]
    fn a_job_that_always_fails_backs_off_and_holds_up_no_other() {
        let mut retries = Retries::default();
        let mut attempts = 0;
        for round in 1..=PLANS_A_DAY {
            let attempted = plan(&mut retries, 0..2, 1, round * PLAN_EVERY);
            assert!(attempted.contains(&1));
            attempts += attempted.len() - 1;
        }
        assert!((144..160).contains(&attempts), "{attempts}");
    }

    #[test]
    fn a_job_is_forgotten_with_its_input_or_its_plan() {
        let mut retries = Retries::default();
        plan(&mut retries, 0..2, 2, Duration::ZERO);
        retries.prune(|input| input == BlockId(0), Duration::ZERO);
        assert_eq!(retries.failed.len(), 1);
        retries.prune(|_| true, FORGOTTEN_AFTER);
        assert_eq!(retries.notice(), None);
    }
}
