//! Keeps a search for the newest traces from listing and joining every long trace of its window.
//!
//! ```text
//! row group without a ranking ─► scanned whole ─► crowded with long matches? ─► ranked after its stage, and cached
//! row group with a ranking ─► its newest long traces, and all others ─┬► few of those match ─► the rest at once
//!                                                                     └► many match ─► the rest is postponed
//! after the joins ─► the postponed traces that may still beat the floor are scanned and joined
//! ```
//! Invariant: the candidates are those of a plain scan, less traces that start before the floor. So the answer is the same with and
//! without a ranking.

use std::ops::Range;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use model::TraceId;
use parking_lot::Mutex;
use query::answer::Place;
use query::budget::Budget;
use query::rowset::RowSet;
use query::{Finds, SearchPlan, SplitCandidate};
use shard::indexes::long_traces::LongTraces;

use super::Search;
use super::long_ranking::{RankedTrace, Ranker, Ranking, StoredGroup};
use crate::context::QueryContext;
use crate::error::Result;
use crate::execute::driver::Driver;
use crate::piece::Piece;
use crate::plan::job::Job;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// The first pass over a row group takes this many long traces for each trace of the page.
const LEADING_PER_RESULT: usize = 4;
/// Fewer long traces are joined in about the time that it takes to rank them.
const LEADING_MIN: usize = 64;

/// One search's state about the pieces of long traces.
pub(super) struct LongPieces {
    snapshot: Arc<Snapshot>,
    context: QueryContext,
    long: Arc<LongTraces>,
    limit: usize,
    /// The row groups of the current stage with many matching long traces that no ranking has.
    crowded: Mutex<Vec<(StoredGroup, Vec<SplitCandidate>)>>,
    postponed: Mutex<Vec<Postponed>>,
    /// The traces of the joins so far, if some are postponed. A trace may have pieces of both kinds.
    joined: Mutex<HashSet<TraceId>>,
}

/// The long traces of a row group from a rank on.
struct Postponed {
    group: StoredGroup,
    ranking: Arc<Ranking>,
    from: usize,
}

impl Postponed {
    fn latest_start(&self) -> u64 {
        self.ranking.traces[self.from].start_unix_nanos
    }
}

impl LongPieces {
    pub(super) fn new(
        snapshot: &Arc<Snapshot>,
        context: &QueryContext,
        long: &Arc<LongTraces>,
        plan: &SearchPlan,
    ) -> Self {
        Self {
            snapshot: Arc::clone(snapshot),
            context: context.clone(),
            long: Arc::clone(long),
            limit: plan.request().limit,
            crowded: Mutex::default(),
            postponed: Mutex::default(),
            joined: Mutex::default(),
        }
    }

    fn leading(&self) -> usize {
        LEADING_MIN.max(self.limit.saturating_mul(LEADING_PER_RESULT))
    }

    /// An upper bound on the starts of the postponed traces.
    pub(super) fn latest_postponed(&self) -> Option<u64> {
        self.postponed.lock().iter().map(Postponed::latest_start).max()
    }

    /// Scans a row group with `find`, which takes the ordinals of the traces to be searched, or `None` for all.
    pub(super) fn scan(
        &self,
        group: StoredGroup,
        floor: Option<Place>,
        budget: &Budget,
        find: impl Fn(Option<&RowSet>, &Budget) -> query::Result<Finds>,
    ) -> query::Result<Finds> {
        let cached = self.context.caches.get(&group.key);
        let Some(ranking) = cached.and_then(|ranking| ranking.valid_for(&self.snapshot, &self.long)) else {
            let finds = find(None, budget)?;
            self.note_if_crowded(group, &finds.split);
            return Ok(finds);
        };
        let useful = ranking.count_from(start_of(floor));
        let leading = useful.min(self.leading());
        let mut finds = find(Some(&ranking.ordinals_before(leading)), budget)?;
        let unranked = lower_starts(&mut finds.split, &ranking.traces[..leading]);
        self.note_if_crowded(group.clone(), &unranked);
        if leading == useful {
            return Ok(finds);
        }
        if finds.split.len() - unranked.len() >= self.limit {
            self.postponed.lock().push(Postponed {
                group,
                ranking,
                from: leading,
            });
        } else {
            // The page will probably need the rest, and the row group's columns are decoded now.
            finds.split.extend(candidates(&ranking, leading..useful, budget, find)?);
        }
        Ok(finds)
    }

    fn note_if_crowded(&self, group: StoredGroup, candidates: &[SplitCandidate]) {
        if candidates.len() > self.leading() {
            let long = candidates.iter().filter(|one| self.long.contains(&one.trace_id));
            let long = Vec::from_iter(long.copied());
            self.crowded
                .lock()
                .extend((long.len() > self.leading()).then_some((group, long)));
        }
    }

    /// Runs the jobs of a stage, and then ranks its crowded row groups.
    pub(super) async fn run(&self, driver: &mut Driver<'_, Search>, jobs: Vec<Job>) -> Result<()> {
        for job in jobs.iter().filter(|_| self.latest_postponed().is_some()) {
            if let Job::Join { traces, .. } = job {
                self.joined.lock().extend(traces);
            }
        }
        driver.run(jobs).await?;
        let mut crowded = std::mem::take(&mut *self.crowded.lock());
        // Short traces may have filled the page meanwhile.
        let floor = start_of(driver.operator.floor());
        crowded.retain_mut(|(_, candidates)| {
            candidates.retain(|one| one.start_unix_nanos >= floor);
            let latest = candidates.iter().map(|one| one.start_unix_nanos).max();
            candidates.len() > self.leading() && !driver.operator.is_cut_off(latest.unwrap_or(0), true)
        });
        if crowded.is_empty() {
            return Ok(());
        }
        let snapshot = Arc::clone(&self.snapshot);
        let context = self.context.clone();
        let long = Arc::clone(&self.long);
        let stages = Arc::clone(&driver.stages);
        let ranking = self.context.inspect(&self.snapshot.tenant, move |fetch_context| {
            let mut ranker = Ranker {
                snapshot: &snapshot,
                context: &context,
                fetch_context,
                long: &long,
                cost: ScanStats::default(),
            };
            let groups = Vec::from_iter(crowded.iter().map(|(group, _)| group.clone()));
            let rankings: HashMap<_, _> = ranker.rank(&groups)?.into_iter().collect();
            for (group, mut candidates) in crowded {
                if let Some(ranking) = rankings.get(&group.key) {
                    lower_starts(&mut candidates, &ranking.traces);
                    stages.join_later(candidates.iter().map(Piece::of), &fetch_context.budget)?;
                }
            }
            Ok::<_, query::Error>(ranker.cost)
        });
        driver.stats.count(ranking.await??);
        Ok(())
    }

    /// Scans and joins the postponed traces that may still be in the result. Call it after the last job.
    pub(super) async fn finish(&self, driver: &mut Driver<'_, Search>) -> Result<()> {
        let search = Arc::clone(&driver.operator);
        let mut postponed = std::mem::take(&mut *self.postponed.lock());
        postponed.retain(|rest| !search.is_below_floor(rest.latest_start()));
        if postponed.is_empty() || search.found.lock().has_unreadable {
            return Ok(());
        }
        let joined = std::mem::take(&mut *self.joined.lock());
        let stages = Arc::clone(&driver.stages);
        let scanning = self.context.inspect(&self.snapshot.tenant, move |fetch_context| {
            let floor = search.floor();
            let budget = &fetch_context.budget;
            let mut cost = ScanStats::default();
            for rest in postponed {
                if search.is_cut_off(rest.latest_start(), true) {
                    continue;
                }
                let chunk = rest.group.open(fetch_context);
                let find = |among: Option<&RowSet>, budget: &Budget| {
                    query::find_traces_among(&search.plan, &chunk, &|_| true, floor, among, budget)
                };
                let ranks = rest.from..rest.ranking.count_from(start_of(floor));
                let found = cost.if_readable(candidates(&rest.ranking, ranks, budget, find))?;
                chunk.count_reads(&mut cost);
                let new = found.iter().flatten().filter(|one| !joined.contains(&one.trace_id));
                stages.join_later(new.map(Piece::of), budget)?;
            }
            Ok::<_, query::Error>(cost)
        });
        driver.stats.count(scanning.await??);
        let mut waiting = driver.stages.take_waiting(&self.context.budget);
        // The pieces were seen in any stage.
        waiting.iter_mut().for_each(|(_, (_, stages))| *stages = 0..=usize::MAX);
        let jobs = driver.long_join_jobs(waiting);
        driver.run(jobs).await
    }
}

fn start_of(floor: Option<Place>) -> u64 {
    floor.map_or(0, |floor| floor.start_unix_nanos())
}

/// The candidates among the long traces with these ranks, in a row group whose spans the query has counted already.
fn candidates(
    ranking: &Ranking,
    ranks: Range<usize>,
    budget: &Budget,
    find: impl Fn(Option<&RowSet>, &Budget) -> query::Result<Finds>,
) -> query::Result<Vec<SplitCandidate>> {
    let mut found = find(Some(&ranking.ordinals(ranks.clone())), &budget.without_counting_spans())?.split;
    lower_starts(&mut found, &ranking.traces[ranks]);
    Ok(found)
}

/// Gives candidates the starts of their whole traces. Returns those that are not among the `ranked` ones.
fn lower_starts(candidates: &mut [SplitCandidate], ranked: &[RankedTrace]) -> Vec<SplitCandidate> {
    if candidates.is_empty() {
        return Vec::new();
    }
    let starts: HashMap<TraceId, u64> = ranked.iter().map(|trace| (trace.id, trace.start_unix_nanos)).collect();
    let mut unranked = Vec::new();
    for candidate in candidates {
        match starts.get(&candidate.trace_id) {
            Some(start) => candidate.start_unix_nanos = *start,
            None => unranked.push(*candidate),
        }
    }
    unranked
}
