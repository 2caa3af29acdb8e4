//! The scan planner: prunes blocks by time range and by words, and lists a query's jobs, stage by stage.
//!
//! ```text
//! records of the catalog ─► blocks in the window, newest first ─► a batch ─► those that fit in memory: a stage ─► jobs
//!                                       └► blocks within an hour that share traces with them ─► jobs for those parts
//! ```
//! Invariants:
//! - The time window determines the reads. A block outside it matters only if it holds part of a trace that also has
//!   spans inside. Only the row groups with that part are scanned, after their trace ids have confirmed it. Parts that are over an hour
//!   away are read only by joins ([`crate::plan::long_traces`]).
//! - A query holds the indexes of one stage, however many blocks its window has, and they are charged ([`crate::plan::opening`]). A search
//!   that has enough newer matches never opens the other blocks.
//! - Batches follow from the catalog alone, so a leader knows in which blocks its joins will hold. Stages depend on the free memory.

use std::cmp::Reverse;
use std::sync::Arc;

use catalog::{BlockRecord, SplitTraces};
use futures::FutureExt as _;
use hashbrown::{HashMap, HashSet};
use model::times::JOINED_WITHIN_NANOS;
use model::words::SoughtWords;
use model::{BlockId, TimeCoverage, TraceId};
use query::budget::Budget;
use query::source::TimeRange;
use shard::indexes::long_traces::LongTraces;
use shard::indexes::word_index::Pruning;
use shard::read::blocks::{Blocks, OpenBlock, Probes};

use crate::caches::shared_traces::{self, FilteredBlock};
use crate::context::QueryContext;
use crate::error::{chain, unreadable};
use crate::plan::job::{Job, JoinedPlaces, OutsideParts, RemainingWork, row_group_jobs};
use crate::plan::opening::{IndexCharge, Opened, StageProbes, few_listed, if_few, open_leading, read_filters};
use crate::plan::split_set::SplitSet;
use crate::plan::stage::Stage;
use crate::plan::tail_parts::{TailPart, live_times, shared_by_parts, shared_with_blocks, tail_parts};
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// A batch ends with the block that brings it to this size.
const BATCH_BYTES: u64 = 2 << 30;
/// Maximum number of blocks per batch.
const BATCH_BLOCKS_MAX: usize = 1024;

/// How a query treats split traces, whose spans lie in several chunks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SplitTraceHandling {
    /// The parts of each trace are joined.
    Join,
    /// Only these traces are joined, within the window: those with copies of a span ([`crate::execute::copies`]).
    JoinOnly(Arc<HashSet<TraceId>>),
    /// Chunks are scanned independently, for queries whose result is not changed by duplicates.
    Ignore,
}

/// Lists the chunks that a query has to scan, stage by stage.
pub(crate) struct ScanPlanner<'a> {
    snapshot: &'a Snapshot,
    context: &'a QueryContext,
    window: TimeRange,
    pub(crate) split_handling: SplitTraceHandling,
    /// They count as split in every block that may hold a part.
    pub(crate) long: Arc<LongTraces>,
    /// Blocks in the window, newest first.
    inside: Vec<Arc<BlockRecord>>,
    taken: usize,
    /// The end of the current batch in `inside`.
    batch_end: usize,
    /// Whether the leaders' joins hold in the current batch.
    leader_joins_hold: bool,
    /// The open blocks of the current stage.
    charge: IndexCharge,
    stages: usize,
    /// Set by [`ScanPlanner::tails_first`]: the spooled blocks, opened.
    scanned_spooled: Option<Vec<Arc<OpenBlock>>>,
    /// Whether every block within an hour is checked for parts of traces. Older records may not list the times of all
    /// blocks with which they share traces, and a deletion must not depend on that list.
    checks_all_neighbours: bool,
    /// Traces that lie in several parts of the live tails.
    split_tails: HashSet<TraceId>,
    /// Blocks outside the window of which at least one row group was scanned.
    scanned_outside: HashSet<BlockId>,
    pruning: Option<Pruning>,
    /// Row groups that words have ruled out since the last stage.
    pruned: usize,
    /// Blocks that stay out of the batches in which leaders' joins hold, although pruning has moved them up.
    without_leader_joins: HashSet<BlockId>,
}

impl<'a> ScanPlanner<'a> {
    /// Selects the blocks in `window` from the catalog, without opening any.
    pub(crate) fn new(
        snapshot: &'a Snapshot,
        context: &'a QueryContext,
        window: TimeRange,
        split_handling: SplitTraceHandling,
        stats: &mut ScanStats,
    ) -> Self {
        let inside = newest_first(snapshot, window);
        stats.note_unavailable(snapshot.missing.iter().cloned());
        stats.jobs += u32::try_from(snapshot.missing.len()).unwrap_or(u32::MAX);
        stats.blocks = u32::try_from(inside.len()).unwrap_or(u32::MAX);
        stats.block_bytes = inside.iter().map(|record| record.bytes).sum();
        stats.blocks_outside = (snapshot.blocks().count() - inside.len()) as u32;
        Self {
            snapshot,
            context,
            window,
            split_handling,
            long: Arc::default(),
            inside,
            taken: 0,
            batch_end: 0,
            leader_joins_hold: true,
            charge: IndexCharge::default(),
            stages: 0,
            scanned_spooled: None,
            split_tails: HashSet::new(),
            scanned_outside: HashSet::new(),
            checks_all_neighbours: false,
            pruning: None,
            pruned: 0,
            without_leader_joins: HashSet::new(),
        }
    }

    /// The jobs of the next stage, newest first; the first stage includes the live spans. Blocks that cannot be opened
    /// are reported in [`ScanStats::missing`].
    ///
    /// Errors: budget errors.
    #[boxed::future]
    pub(crate) async fn next(&mut self, stats: &mut ScanStats) -> query::Result<Option<(Vec<Job>, Stage)>> {
        self.charge = IndexCharge::default();
        let is_first = self.stages == 0;
        let records = self.rest_of_batch();
        if records.is_empty() && !is_first {
            return Ok(None);
        }
        let mut missing = Vec::new();
        let isolated = self.isolated(&records);
        let mut of_tails = Vec::new();
        let spooled = match self.scanned_spooled.clone() {
            _ if !is_first => Vec::new(),
            Some(spooled) => spooled,
            None => self.add_tails(&mut of_tails, &mut missing).await,
        };
        let few = self.few_split_traces(&records);
        let probes = few.as_deref().map_or(Probes::Any, Probes::Only);
        let stage_probes = StageProbes {
            traces: probes,
            isolated: Some(&isolated),
        };
        let open = open_leading(self.snapshot, self.context, &records, stage_probes, &mut missing).await?;
        self.taken += open.taken;
        self.charge = open.charge;
        let mut inside = open.blocks;
        let mut jobs: Vec<Job> = Vec::new();
        for (record, block) in &inside {
            jobs.extend(row_group_jobs(block, Some(record.id), 0..block.index().fences().len()));
        }
        inside.retain(|(record, _)| !isolated.contains(&record.id));
        let mut stage = Stage {
            later: self.inside.get(self.taken).map(|record| latest(record, self.window)),
            ..Stage::default()
        };
        jobs.append(&mut of_tails);
        match &self.split_handling {
            SplitTraceHandling::Ignore => {}
            SplitTraceHandling::JoinOnly(traces) => {
                stage.split = SplitSet {
                    listed: Arc::clone(traces),
                    joined_by_leader: self.joined_by_leader(),
                    scanned: inside.iter().map(|opened| (opened.0.id, filtered(opened))).collect(),
                    ..SplitSet::default()
                };
                let records = inside.into_iter().map(|(record, _)| record).collect();
                stage.places = Arc::new(JoinedPlaces { records, spooled });
            }
            SplitTraceHandling::Join => {
                let (split, records, outside) = self.split_traces(&inside, probes, &mut missing).await;
                for (record, block, parts) in outside {
                    self.charge.add(&block, &self.context.budget)?;
                    stats.blocks_outside -= u32::from(self.scanned_outside.insert(record.id));
                    let groups = parts.groups(&block);
                    let parts = Some(Arc::new(parts));
                    jobs.extend(groups.into_iter().map(|group| Job::RowGroup {
                        block: Arc::clone(&block),
                        group,
                        id: Some(record.id),
                        outside: parts.clone(),
                    }));
                }
                stage.split = split;
                stage.places = Arc::new(JoinedPlaces { records, spooled });
            }
        }
        stage.split.isolated = isolated;
        report(missing, stats);
        self.prune_jobs(&mut jobs, &stage.split, stats).await;
        self.stages += 1;
        Ok(Some((newest_jobs_first(jobs), stage)))
    }

    /// Whether the scan looks for traces by their ids, apart from split ones.
    fn probes_every_block(&self) -> bool {
        let snapshot = self.snapshot;
        let names_traces = !snapshot.hidden.is_empty()
            || snapshot.only_in_blocks.is_some()
            || !snapshot.scanned.joined_by_leader.is_empty();
        names_traces || self.checks_all_neighbours
    }

    /// All traces that a stage of these blocks looks for by their ids; `None` if they may be many.
    fn few_split_traces(&self, records: &[Arc<BlockRecord>]) -> Option<Vec<TraceId>> {
        match &self.split_handling {
            _ if self.probes_every_block() => None,
            SplitTraceHandling::Ignore => Some(Vec::new()),
            SplitTraceHandling::JoinOnly(traces) => if_few(traces.iter()),
            SplitTraceHandling::Join => {
                let live = live_times(self.snapshot);
                let near = || self.snapshot.blocks_in(self.window.widened(JOINED_WITHIN_NANOS));
                if near().any(|record| record.is_joined_with(&live)) {
                    return None;
                }
                let shares = |other: &&Arc<BlockRecord>| {
                    other.lists_traces() && records.iter().any(|record| record.may_share_traces(other))
                };
                if_few(
                    few_listed(records.iter().chain(near().filter(shares)))?
                        .iter()
                        .chain(&self.split_tails)
                        .chain(self.long.ids()),
                )
            }
        }
    }

    /// The blocks whose trace-id filters the scan does not need, which is most merged blocks.
    fn isolated(&self, records: &[Arc<BlockRecord>]) -> HashSet<BlockId> {
        let snapshot = self.snapshot;
        if self.probes_every_block() {
            return HashSet::new();
        }
        let joins_any = match &self.split_handling {
            SplitTraceHandling::Join => true,
            SplitTraceHandling::JoinOnly(traces) => !traces.is_empty(),
            SplitTraceHandling::Ignore => false,
        };
        let live = live_times(snapshot);
        let listing = Vec::from_iter(
            snapshot
                .blocks_in(self.window.widened(JOINED_WITHIN_NANOS))
                .filter(|record| record.lists_traces()),
        );
        // A trace that is split anyway is also joined with distant parts that no list has yet.
        let is_long = self.window.end_unix_nanos.saturating_sub(self.window.start_unix_nanos) > 2 * JOINED_WITHIN_NANOS;
        let may_have_distant_parts = is_long && !(listing.is_empty() && live.is_empty());
        let may_share = |record: &BlockRecord| {
            may_have_distant_parts
                || record.lists_traces()
                || self.long.may_be_in(record)
                || record.is_joined_with(&live)
                || listing.iter().any(|other| other.may_share_traces(record))
        };
        records
            .iter()
            .filter(|record| !joins_any || !may_share(record))
            .map(|record| record.id)
            .collect()
    }

    /// A stage of the tails alone, before all others, so that a search with enough live matches opens no block. `None`
    /// unless the tails' split traces are known already: at a leader, and where there are no tails.
    pub(crate) async fn tails_first(&mut self, stats: &mut ScanStats) -> Option<(Vec<Job>, Stage)> {
        let snapshot = self.snapshot;
        let Some(shared) = &snapshot.only_in_blocks else {
            let stage = Stage {
                later: Some(latest(self.inside.first()?, self.window)),
                ..Stage::default()
            };
            self.scanned_spooled = Some(snapshot.tails.is_empty().then(Vec::new)?);
            return Some((Vec::new(), stage));
        };
        // The leader's blocks outside the window count too: they may hold the matching spans of its traces.
        let later = snapshot.blocks().map(|record| record.max_unix_nanos).max()?;
        let (mut jobs, mut missing) = (Vec::new(), Vec::new());
        let spooled = self.add_tails(&mut jobs, &mut missing).await;
        report(missing, stats);
        self.scanned_spooled = Some(spooled.clone());
        let records = snapshot.blocks().cloned().collect();
        let stage = Stage {
            split: SplitSet {
                tail: self.split_tails.iter().chain(&**shared).copied().collect(),
                ..SplitSet::default()
            },
            places: Arc::new(JoinedPlaces { records, spooled }),
            later: Some(later),
        };
        Some((newest_jobs_first(jobs), stage))
    }

    /// Restricts the scan to these blocks; call it before the first stage. Other blocks are still read for parts of
    /// traces.
    pub(crate) fn only(&mut self, blocks: &[BlockId]) {
        let wanted: HashSet<&BlockId> = blocks.iter().collect();
        self.inside.retain(|record| wanted.contains(&record.id));
        self.checks_all_neighbours = true;
    }

    /// The blocks in the window that will be opened.
    pub(crate) fn blocks(&self) -> &[Arc<BlockRecord>] {
        &self.inside
    }

    /// The size of those blocks that no stage has taken.
    pub(crate) fn later(&self) -> RemainingWork {
        let records = || self.inside.iter().skip(self.taken);
        RemainingWork {
            jobs: records().map(|record| record.row_groups.len()).sum(),
            spans: records().map(|record| record.spans).sum(),
        }
    }

    /// Leaves out the blocks and row groups that word indexes rule out; call it before the first stage.
    pub(crate) async fn prune(&mut self, sought: Option<SoughtWords>) {
        let Some(sought) = sought.filter(|_| !self.inside.is_empty()) else {
            return;
        };
        let (snapshot, joins) = (self.snapshot, self.split_handling != SplitTraceHandling::Ignore);
        let near = self.window.widened(JOINED_WITHIN_NANOS);
        let records: Vec<&BlockRecord> = match joins {
            true => snapshot.blocks_in(near).map(Arc::as_ref).collect(),
            false => self.inside.iter().map(Arc::as_ref).collect(),
        };
        self.pruning = Pruning::look_up(&self.context.blocks, &snapshot.view, &records, sought)
            .boxed()
            .await;
        let Some(pruning) = &self.pruning else { return };
        let opened = pruning.blocks(&records, joins.then_some(&self.times(&[]).1));
        if !snapshot.scanned.joined_by_leader.is_empty() {
            let joined_from = snapshot
                .scanned
                .joined_from_unix_nanos
                .saturating_sub(JOINED_WITHIN_NANOS);
            let later = self.inside[next_batch(&self.inside).len()..].iter().rev();
            self.without_leader_joins = later
                .take_while(|record| record.max_unix_nanos < joined_from)
                .map(|record| record.id)
                .collect();
        }
        let has_long_piece = |record: &BlockRecord| self.long.may_be_in(record) && pruning.may_have_piece(record);
        let pruned = self
            .inside
            .extract_if(.., |record| !opened.contains(&record.id) && !has_long_piece(record));
        self.pruned = pruned.map(|record| record.row_groups.len()).sum();
    }

    async fn prune_jobs(&mut self, jobs: &mut Vec<Job>, split: &SplitSet, stats: &mut ScanStats) {
        let Some(pruning) = &self.pruning else { return };
        let (before, mut fetching) = (jobs.len(), Vec::new());
        jobs.retain(|job| {
            let Job::RowGroup {
                block,
                group,
                id: Some(id),
                outside,
            } = job
            else {
                return true;
            };
            fetching.extend(pruning.prefetch(*id, block, *group));
            pruning.scans(*id, block.index(), *group, || {
                outside.is_some() || split.may_be_in(block, Some(*id), *group)
            })
        });
        futures::future::join_all(fetching).await;
        // Pruned row groups count as jobs, so that the progress does not depend on values that a view hides.
        let pruned = (std::mem::take(&mut self.pruned) + before - jobs.len()) as u32;
        for count in [&mut stats.jobs, &mut stats.jobs_done, &mut stats.row_groups_skipped] {
            *count += pruned;
        }
    }

    /// Extrapolates the bytes read so far to all blocks in the window, and fails early if the query would far exceed
    /// its limit.
    pub(crate) fn check_projected_bytes(&self, budget: &Budget) -> query::Result<()> {
        if self.taken == 0 {
            return Ok(());
        }
        let bytes = |records: &[Arc<BlockRecord>]| records.iter().map(|record| record.bytes).sum::<u64>();
        let (done, all) = (bytes(&self.inside[..self.taken]), bytes(&self.inside));
        budget.foresee_bytes(done, all)
    }

    /// The blocks of the current batch that no stage has taken, or else those of the next batch.
    fn rest_of_batch(&mut self) -> Vec<Arc<BlockRecord>> {
        if self.taken < self.batch_end {
            return self.inside[self.taken..self.batch_end].to_vec();
        }
        let mut records = next_batch(self.inside.get(self.taken..).unwrap_or_default());
        if self.stages == 0
            || records
                .first()
                .is_some_and(|first| !self.without_leader_joins.contains(&first.id))
        {
            records.retain(|record| !self.without_leader_joins.contains(&record.id));
        }
        self.batch_end = self.taken + records.len();
        // A leader has not looked in later batches that lie more than an hour before the other parts of its traces.
        let leaders = &self.snapshot.scanned;
        let joined_from = leaders.joined_from_unix_nanos.saturating_sub(JOINED_WITHIN_NANOS);
        self.leader_joins_hold = self.stages == 0 || records.iter().any(|record| record.max_unix_nanos >= joined_from);
        records
    }

    /// Adds jobs for the live tables and spooled blocks in or near the window. Returns the spooled blocks, opened.
    async fn add_tails(&mut self, jobs: &mut Vec<Job>, missing: &mut Vec<String>) -> Vec<Arc<OpenBlock>> {
        let mut near = 0;
        if self.split_handling == SplitTraceHandling::Join {
            (self.split_tails, near) = (shared_by_parts(self.snapshot), JOINED_WITHIN_NANOS);
        }
        tail_jobs(self.snapshot, &self.context.blocks, (self.window, near), jobs, missing).await
    }

    /// The times covered by these blocks, and by the tails if this stage scans them.
    fn times(&self, inside: &[Opened]) -> (TimeCoverage, TimeCoverage) {
        let (mut times, mut live) = (TimeCoverage::default(), TimeCoverage::default());
        inside.iter().for_each(|(record, _)| times.add_all(&record.times()));
        if self.stages == 0 {
            tail_parts(self.snapshot).for_each(|(_, part)| live.add_all(&part.times()));
        }
        (times, live)
    }

    /// Returns the split traces of the opened blocks and of the tails; the records of all blocks that may hold parts of
    /// them; and those of these blocks that lie outside the window, opened, with the traces that they may share.
    async fn split_traces(
        &self,
        inside: &[Opened],
        probes: Probes<'_>,
        missing: &mut Vec<String>,
    ) -> (
        SplitSet,
        Vec<Arc<BlockRecord>>,
        Vec<(Arc<BlockRecord>, Arc<OpenBlock>, OutsideParts)>,
    ) {
        let (times, live) = self.times(inside);
        let (start, end) = (self.window.start_unix_nanos, self.window.end_unix_nanos);
        let is_live_inside = live.overlaps(start, end);
        let known: HashSet<BlockId> = inside.iter().map(|(record, _)| record.id).collect();
        let is_related = |record: &&Arc<BlockRecord>| {
            let shares =
                || self.checks_all_neighbours || inside.iter().any(|(other, _)| other.may_share_traces(record));
            !known.contains(&record.id)
                && ((is_live_inside && record.is_joined_with(&live)) || (record.is_joined_with(&times) && shares()))
        };
        let near = self.snapshot.blocks_in(self.window.widened(JOINED_WITHIN_NANOS));
        let related: Vec<_> = near.filter(is_related).map(Arc::clone).collect();
        let related = read_filters(self.snapshot, &self.context.blocks, related, probes, missing).await;
        let scanned: Vec<FilteredBlock> = inside.iter().map(filtered).collect();
        let both: Vec<FilteredBlock> = scanned.iter().chain(&related).cloned().collect();
        let records: Vec<_> = both.iter().map(|block| Arc::clone(&block.record)).collect();

        let caches = &self.context.caches;
        let tail_by_block = shared_with_blocks(self.snapshot, &both, caches);
        let mut tail = self.split_tails.clone();
        tail.extend(tail_by_block.values().flatten().copied());
        let mut unlisted: HashMap<BlockId, Vec<FilteredBlock>> = HashMap::new();
        if records.iter().any(|record| record.split_traces == SplitTraces::All) {
            for block in &scanned {
                let others = both.iter().filter(|other| is_unlisted_pair(block, other)).cloned();
                let others: Vec<_> = others.collect();
                if !others.is_empty() {
                    unlisted.insert(block.record.id, others);
                }
            }
        }
        let mut outside = Vec::new();
        for block in &related {
            if block.record.overlaps(start, end) {
                continue;
            }
            let mut parts = OutsideParts::default();
            if is_live_inside && let Some(traces) = tail_by_block.get(&block.record.id) {
                parts.live.extend(traces);
            }
            for ((record, open), other) in inside.iter().zip(&scanned) {
                if !record.may_share_traces(&block.record) {
                    continue;
                }
                match shared_traces::of_pair(caches, block, other) {
                    Some(shared) if shared.is_empty() => continue,
                    Some(shared) => parts.listed.extend(shared.iter().copied()),
                    None => parts.is_unlisted = true,
                }
                parts.inside.push(Arc::clone(open));
            }
            if parts.is_unlisted || !parts.live.is_empty() || !parts.listed.is_empty() {
                match self
                    .context
                    .blocks
                    .open_for(&self.snapshot.view, &block.record, probes)
                    .await
                {
                    Ok(open) => outside.push((Arc::clone(&block.record), open, parts)),
                    Err(error) => missing.push(unreadable(&block.record, &error)),
                }
            }
        }
        let split = SplitSet {
            listed: shared_traces::listed(caches, &records, &self.long),
            joined_by_leader: self.joined_by_leader(),
            tail,
            tail_by_block,
            unlisted,
            scanned: scanned.into_iter().map(|block| (block.record.id, block)).collect(),
            ..SplitSet::default()
        };
        (split, records, outside)
    }

    /// The traces that leaders have evaluated together with their spans in the blocks of this batch.
    fn joined_by_leader(&self) -> Arc<HashSet<TraceId>> {
        match self.leader_joins_hold {
            true => Arc::clone(&self.snapshot.scanned.joined_by_leader),
            false => Arc::default(),
        }
    }
}

/// Adds jobs for the live tables and spooled blocks within `near` nanoseconds of `window`. Returns the spooled blocks, opened.
pub(crate) async fn tail_jobs(
    snapshot: &Snapshot,
    blocks: &Blocks,
    (window, near): (TimeRange, u64),
    jobs: &mut Vec<Job>,
    missing: &mut Vec<String>,
) -> Vec<Arc<OpenBlock>> {
    let window = TimeCoverage::of(window.start_unix_nanos, window.end_unix_nanos);
    let mut open = Vec::new();
    for (_, part) in tail_parts(snapshot) {
        if !part.times().is_near(&window, near) {
            continue;
        }
        match part {
            TailPart::Live(chunk) => jobs.push(Job::Live(chunk.clone())),
            TailPart::Spooled(block, section) => match blocks.open_spooled(block, section).await {
                Ok(block) => {
                    jobs.extend(row_group_jobs(&block, None, 0..block.index().fences().len()));
                    open.push(block);
                }
                Err(error) => missing.push(format!("a block that waits for its upload: {}", chain(&error))),
            },
        }
    }
    open
}

fn newest_jobs_first(mut jobs: Vec<Job>) -> Vec<Job> {
    jobs.sort_by_cached_key(|job| Reverse(job.latest_start()));
    jobs
}

/// Reports blocks that could not be opened. They count as jobs too.
pub(crate) fn report(mut missing: Vec<String>, stats: &mut ScanStats) {
    missing.sort();
    missing.dedup();
    stats.jobs += u32::try_from(missing.len()).unwrap_or(u32::MAX);
    stats.note_unavailable(missing);
}

/// The blocks in `window`, in the order in which they are scanned.
fn newest_first(snapshot: &Snapshot, window: TimeRange) -> Vec<Arc<BlockRecord>> {
    let mut inside: Vec<_> = snapshot.blocks_in(window).cloned().collect();
    inside.sort_by_cached_key(|record| (Reverse(latest(record, window)), Reverse(record.id)));
    inside
}

/// The leading blocks of `rest` that form a batch.
fn next_batch(rest: &[Arc<BlockRecord>]) -> Vec<Arc<BlockRecord>> {
    let mut bytes = 0;
    let fit = rest.iter().take(BATCH_BLOCKS_MAX).take_while(|record| {
        let fits = bytes < BATCH_BYTES;
        bytes += record.bytes;
        fits
    });
    fit.map(Arc::clone).collect()
}

/// The blocks in which a leader's joins hold, however old they are.
pub(crate) fn first_batch(snapshot: &Snapshot, window: TimeRange) -> Vec<Arc<BlockRecord>> {
    next_batch(&newest_first(snapshot, window))
}

/// An upper bound on the start times of the block's traces that count for the window.
fn latest(record: &BlockRecord, window: TimeRange) -> u64 {
    let covered = record.extent.times.latest_until(window.end_unix_nanos);
    covered.unwrap_or(record.max_unix_nanos)
}

fn filtered((record, open): &Opened) -> FilteredBlock {
    FilteredBlock {
        record: Arc::clone(record),
        filter: Arc::clone(open.known_filter()),
    }
}

fn is_unlisted_pair(one: &FilteredBlock, other: &FilteredBlock) -> bool {
    let is_unlisted = |block: &FilteredBlock| block.record.split_traces == SplitTraces::All;
    (is_unlisted(one) || is_unlisted(other))
        && one.record.id != other.record.id
        && one.record.may_share_traces(&other.record)
}
