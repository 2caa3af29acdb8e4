//! Asks the clusters of one request at the same time, and turns each failure into a gap.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use query::reason::{Code, Reason};
use tokio::time::{Instant, timeout_at};

use crate::client::Failure;
use crate::{LocalCluster, Question, RemoteSource, Reply};
use backend::api_error::{ApiError, Kind};
use backend::querier::{HeldMemory, ScanStats, budget_limits};

/// A cluster that the last probe could not reach gets only this long, so that it does not delay every query.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(2);

/// A cluster that a request covers.
#[derive(Debug)]
pub struct Source {
    pub name: String,
    /// `None` for the node's own cluster.
    pub remote: Option<RemoteSource>,
}

/// The result of the request's earlier questions to a source.
#[derive(Debug, Clone, Default)]
enum Standing {
    #[default]
    Unknown,
    /// Has the [`Reply::origin`].
    Answering(u128),
    /// Another source is the same tenant of the same cluster.
    Repeated,
    Unreachable(Reason),
}

#[derive(Debug)]
pub(crate) struct Sources {
    pub(crate) local: LocalCluster,
    pub(crate) list: Vec<Source>,
    /// The setting `remote_clusters.timeout`.
    pub(crate) timeout: Duration,
    standings: Mutex<Vec<Standing>>,
}

/// The rounds of questions for one answer.
#[derive(Debug)]
pub(crate) struct Inquiry<'s> {
    sources: &'s Sources,
    /// No remote cluster is awaited beyond this time, so that the answer is ready within its own timeout.
    deadline: Instant,
    /// The cost of all replies, and their reasons under the names of their clusters.
    pub(crate) stats: ScanStats,
    /// The memory of the remote replies.
    pub(crate) held: HeldMemory,
    needs_whole_traces: bool,
}

impl Sources {
    pub(crate) fn new(local: LocalCluster, list: Vec<Source>, timeout: Duration) -> Self {
        Self {
            standings: Mutex::new(vec![Standing::default(); list.len()]),
            local,
            list,
            timeout,
        }
    }

    /// Begins an answer that fails after `time_max`.
    pub(crate) fn inquiry(&self, time_max: Duration) -> Inquiry<'_> {
        let local = &self.local;
        let time_max = time_max.min(local.limits.query_time_max.duration());
        Inquiry {
            sources: self,
            deadline: Instant::now() + time_max.mul_f64(0.8),
            stats: ScanStats::default(),
            held: local.querier.memory_for(&local.tenants(), budget_limits(&local.limits)),
            needs_whole_traces: false,
        }
    }

    /// Whether a trace may lie in several of the sources.
    pub(crate) fn are_several(&self) -> bool {
        let standings = self.standings.lock();
        standings
            .iter()
            .filter(|standing| !matches!(standing, Standing::Repeated))
            .count()
            > 1
    }
}

impl<'s> Inquiry<'s> {
    pub(crate) fn name(&self, source: usize) -> &'s str {
        &self.sources.list[source].name
    }

    /// The time that a remote cluster has from now on.
    pub(crate) fn time_left(&self) -> Duration {
        self.sources
            .timeout
            .min(self.deadline.saturating_duration_since(Instant::now()))
    }

    /// Asks each source the question for its name.
    pub(crate) async fn ask_all(
        &mut self,
        question_for: impl Fn(&str) -> Question,
    ) -> Result<Vec<(usize, Reply)>, ApiError> {
        let questions = self.sources.list.iter().map(|source| question_for(&source.name));
        let replies = self.ask(questions.enumerate().collect()).await?;
        Ok((0..)
            .zip(replies)
            .filter_map(|(source, reply)| Some((source, reply?)))
            .collect())
    }

    /// Asks each source by its position. The reply to a question is `None` if it is a gap, or if the source is repeated.
    ///
    /// Errors: those of the own cluster, as in a query of it alone.
    pub(crate) async fn ask(&mut self, questions: Vec<(usize, Question)>) -> Result<Vec<Option<Reply>>, ApiError> {
        let positions = Vec::from_iter(questions.iter().map(|(source, _)| *source));
        let asking = questions
            .into_iter()
            .map(|(source, question)| self.ask_one(source, question));
        let outcomes = futures::future::try_join_all(asking).await?;
        let replies = positions
            .into_iter()
            .zip(outcomes)
            .map(|(source, outcome)| match outcome? {
                Ok(reply) => self.accept(source, reply),
                Err(failure) => {
                    if failure.is_unreachable {
                        self.sources.standings.lock()[source] = Standing::Unreachable(failure.reason.clone());
                    }
                    self.note_missing(source, failure.reason);
                    None
                }
            });
        Ok(replies.collect())
    }

    async fn ask_one(&self, source: usize, question: Question) -> Result<Option<Result<Reply, Failure>>, ApiError> {
        let standing = self.sources.standings.lock()[source].clone();
        let remote = match (standing, &self.sources.list[source].remote) {
            (Standing::Repeated, _) => return Ok(None),
            (Standing::Unreachable(reason), _) => return Ok(Some(Err(reason.into()))),
            (_, None) => return Ok(Some(Ok(Box::pin(self.sources.local.answer(question)).await?))),
            (_, Some(remote)) => remote,
        };
        let time = match remote.was_unreachable {
            true => self.time_left().min(UNREACHABLE_TIMEOUT),
            false => self.time_left(),
        };
        // Each reply has an account of its own, so that one which is too large takes no memory from the others afterwards.
        let held = HeldMemory::from(self.held.further_budget());
        let asking = remote.ask(question, self.sources.local.consistency, held);
        let outcome = timeout_at(Instant::now() + time, asking).await;
        let too_late = |_| Err(Failure::unreachable(format!("no answer came within {time:.1?}")));
        Ok(Some(outcome.unwrap_or_else(too_late)))
    }

    fn accept(&mut self, source: usize, mut reply: Reply) -> Option<Reply> {
        let mut standings = self.sources.standings.lock();
        let is_same = |(other, standing): (usize, &Standing)| {
            other != source && matches!(standing, Standing::Answering(origin) if *origin == reply.origin)
        };
        if standings.iter().enumerate().any(is_same) {
            standings[source] = Standing::Repeated;
            return None;
        }
        standings[source] = Standing::Answering(reply.origin);
        drop(standings);
        let mut stats = std::mem::take(&mut reply.stats);
        for reason in std::mem::take(&mut stats.missing) {
            self.note_missing(source, reason);
        }
        self.stats.add(stats);
        self.needs_whole_traces |= reply.needs_whole_traces;
        Some(reply)
    }

    pub(crate) fn note_missing(&mut self, source: usize, reason: Reason) {
        let text = format!("cluster {}: {reason}", self.name(source));
        self.note(reason.code.because(text));
    }

    pub(crate) fn note_invalid(&mut self, source: usize, part: &'static str) {
        self.note_missing(source, Failure::from(crate::protocol::Flaw::Invalid(part)).reason);
    }

    /// Marks the answer as an estimate, unless it has only one cluster.
    pub(crate) fn note_estimate(&mut self, text: impl Into<String>) {
        if self.sources.are_several() {
            self.note(Code::Estimated.because(text));
        }
    }

    fn note(&mut self, reason: Reason) {
        if !self.stats.missing.contains(&reason) {
            self.stats.missing.push(reason);
        }
    }

    /// The statistics and the memory of the answer.
    pub(crate) fn finish(mut self) -> (ScanStats, HeldMemory) {
        if self.needs_whole_traces {
            self.note_estimate(
                "the query needs whole traces, and each cluster has judged only its own part of a trace",
            );
        }
        (self.stats, self.held)
    }
}

/// Runs the merging of large replies on a thread that may block.
pub(crate) async fn off_runtime<T: Send + 'static>(
    replies: Vec<(usize, Reply)>,
    sources: &Sources,
    merge: impl FnOnce(Vec<(Arc<str>, Reply)>) -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let named = replies
        .into_iter()
        .map(|(source, reply)| (sources.list[source].name.as_str().into(), reply));
    let named = named.collect();
    let merging = tokio::task::spawn_blocking(move || merge(named));
    merging
        .await
        .map_err(|_| ApiError::new(Kind::Internal, "the task that merges the answers failed"))?
}
