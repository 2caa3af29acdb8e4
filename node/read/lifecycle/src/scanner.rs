//! Searches for the traces that match `erase`, on every node: the live spans in each pass, and each block once.
//!
//! A match of a single span is final. A match of a whole trace is not ([`crate::suspects`]). Live spans are searched
//! where they are; only the ids of the matches travel ([`search::distributed::live_scan`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use block::long_traces::LongTrace;
use catalog::{BlockRecord, CatalogView, ObjectId, Tombstones};
use model::{BlockId, TenantId, TimeCoverage, TraceId};
use search::queries::select::{Rules, Selection, Target};
use search::snapshot::Snapshot;
use shard::indexes::long_traces::{LongTraces, oldest_unjoined};

use crate::erasures::{Erasures, Findings};
use crate::suspects::{SETTLE_NANOS, Suspects};
use crate::{Host, List, select, sorted, tenant_rules, tombstones};

/// Blocks of one tenant in one pass, so that a long history delays neither live spans nor other tenants.
const BLOCKS_PER_PASS: usize = 64;
/// The delay before an unreadable block is retried.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// A full set of findings is rebuilt after this time, during which the leader has erased some of its traces.
const REBUILD_FULL_AFTER: Duration = Duration::from_secs(3_600);
/// For this long after the first pass, shards that do not answer are taken to be starting.
const START_TIME: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Scanner {
    erasures: Arc<Erasures>,
    /// Maximum number of matches per tenant.
    traces_max: usize,
    tenants: BTreeMap<TenantId, Progress>,
    epochs: u64,
}

#[derive(Debug, Default)]
struct Progress {
    findings: Findings,
    /// The queries with their hashes, which change with the keys.
    rewritten: Vec<String>,
    suspects: Suspects,
    /// The catalog's tombstones when they were last read.
    tombstones: Option<Arc<[Arc<Tombstones>]>>,
    /// The traces among them that this tenant's queries have erased, ascending.
    erased: Vec<TraceId>,
    /// The number of hidden traces that are not in `erased`.
    matches: usize,
    seen: BTreeSet<BlockId>,
    /// The time and error of each block's last failed read. These blocks are retried one at a time.
    unreadable: BTreeMap<BlockId, (Duration, String)>,
    /// The ring time at which the search for the queries began.
    began_unix_nanos: Option<u64>,
    /// The lists of long traces that were last read, and their traces with the time at which a part was last found.
    lists: Vec<ObjectId>,
    long: BTreeSet<(TraceId, u64)>,
    started: Option<Duration>,
    /// Whether the queries have changed or spans have matched in this pass.
    has_changed: bool,
}

impl Scanner {
    pub fn new(erasures: Arc<Erasures>, traces_max: usize) -> Self {
        Self {
            erasures,
            traces_max,
            tenants: BTreeMap::new(),
            epochs: 0,
        }
    }

    /// Searches the live spans and the newest unseen blocks of each of [`Erasures::tenants`]. True if blocks are left.
    #[boxed::future]
    pub async fn pass(&mut self, host: &dyn Host, tenants: &BTreeSet<TenantId>) -> bool {
        self.tenants.retain(|tenant, _| tenants.contains(tenant));
        let published = &self.erasures.0;
        published.lock().findings.retain(|tenant, _| tenants.contains(tenant));
        let mut has_blocks_left = false;
        for tenant in tenants {
            let progress = self.tenants.entry(tenant.clone()).or_default();
            let queries = host.limits().erase_rules(tenant.as_str());
            // The search reports an error.
            let rewritten = queries
                .iter()
                .flat_map(|query| host.with_hashes(tenant, List::Erase, query));
            let (rewritten, undecided): (_, Vec<_>) = rewritten.unzip();
            let classification = crate::classification_of(host, tenant, &queries);
            progress.sync_queries(
                queries,
                rewritten,
                classification,
                self.traces_max,
                host.clock().monotonic(),
            );
            progress.findings.undecided = undecided.into_iter().flatten().next();
            if progress.matches < self.traces_max {
                match progress.search(host, tenant, self.traces_max).await {
                    Ok(has_more) => has_blocks_left |= has_more,
                    Err(error) => progress.findings.problem = Some(format!("{error:#}")),
                }
            }
            progress.update_hidden(host, tenant);
            let findings = &mut progress.findings;
            if progress.matches >= self.traces_max {
                (findings.is_searched, findings.searched_from) = (true, Some(0));
                findings.problem = Some(format!(
                    "{} traces or more match, the others follow later",
                    self.traces_max
                ));
            }
            if std::mem::take(&mut progress.has_changed) {
                self.epochs += 1;
                (findings.epoch, findings.changed_at) = (self.epochs, host.clock().monotonic());
            }
            let findings = Arc::new(findings.clone());
            published.lock().findings.insert(tenant.clone(), findings);
        }
        has_blocks_left
    }
}

impl Progress {
    /// Starts over if the queries or their classification have changed. The matches of the remaining queries stay hidden meanwhile.
    fn sync_queries(
        &mut self,
        queries: Vec<String>,
        rewritten: Vec<String>,
        classification: Option<u64>,
        traces_max: usize,
        now: Duration,
    ) {
        let is_full = self.matches >= traces_max;
        let is_same = self.findings.queries == queries
            && self.rewritten == rewritten
            && self.findings.classification == classification;
        if is_same && !(is_full && self.findings.changed_at + REBUILD_FULL_AFTER <= now) {
            return;
        }
        let before = std::mem::take(self);
        (self.started, self.findings.searched_from) = (before.started, before.findings.searched_from);
        if !is_full {
            (self.findings.certain, self.findings.times) = (before.findings.certain, before.findings.times);
            (self.findings.traces, self.suspects) = (before.findings.traces, before.suspects);
            self.findings.certain.retain(|query, _| queries.contains(query));
            self.suspects.start_over();
        }
        (self.findings.queries, self.rewritten, self.has_changed) = (queries, rewritten, true);
        self.findings.classification = classification;
    }

    async fn search(&mut self, host: &dyn Host, tenant: &TenantId, traces_max: usize) -> anyhow::Result<bool> {
        let rules = tenant_rules(host, tenant, &self.findings.queries, None)?;
        let mut snapshot = host.unfiltered_snapshot(tenant, Target::Live, &rules).await?;
        let mut unavailable = std::mem::take(&mut snapshot.missing).pop();
        let (snapshot, now) = (Arc::new(snapshot), host.clock().monotonic());
        let ring_now = host.catalog().now().unix_nanos;
        self.seen.retain(|block| snapshot.view.block(*block).is_some());
        self.unreadable.retain(|block, _| snapshot.view.block(*block).is_some());
        self.suspects.begin_pass(&snapshot.view, &mut self.seen, ring_now);
        let mut awaits_joins = false;
        if rules.selectors.iter().any(query::TraceSelector::needs_whole_trace) {
            self.unsee_long_traces(host, &snapshot).await?;
            let began = *self.began_unix_nanos.get_or_insert(ring_now);
            awaits_joins = oldest_unjoined(&snapshot.view, tenant, ring_now).is_some_and(|arrived| arrived <= began);
        }

        let mut live = select(host, &snapshot, Target::Live, &rules).await;
        let suspects = self.add(&live, &rules, true);
        self.suspects.add_live(suspects, ring_now);
        let batch = self.next_batch(&snapshot, traces_max, now, ring_now);
        let mut has_merged = false;
        if !batch.is_empty() {
            let ids: Vec<BlockId> = batch.iter().map(|record| record.id).collect();
            let target = Target::Blocks(&ids);
            let mut of_batch = host.unfiltered_snapshot(tenant, target, &rules).await?;
            // An unreachable shard must not make every block count as unreadable.
            unavailable = unavailable.or(std::mem::take(&mut of_batch.missing).pop());
            // The batch's blocks are those of the first snapshot. The output of a merge since then is searched next.
            has_merged = ids.iter().any(|block| of_batch.view.block(*block).is_none());
            let mut selection = select(host, &Arc::new(of_batch), target, &rules).await;
            let suspects = self.add(&selection, &rules, false);
            self.suspects
                .add_blocks(&batch, suspects, &self.findings.traces, ring_now);
            match selection.missing.pop() {
                Some(reason) => self
                    .unreadable
                    .extend(ids.iter().map(|block| (*block, (now, reason.clone())))),
                None => {
                    self.unreadable.retain(|block, _| !ids.contains(block));
                    self.seen.extend(ids);
                }
            }
        }
        let has_more = has_merged || !self.next_batch(&snapshot, traces_max, now, ring_now).is_empty();
        let seen = snapshot.blocks().filter(|record| self.seen.contains(&record.id));
        self.findings.searched = seen.map(|record| record.traces).sum();
        self.findings.is_searched |= !has_more;
        self.findings.awaits_joins = awaits_joins || (self.findings.awaits_joins && has_more);
        let is_starting = unavailable.is_some() && now < *self.started.get_or_insert(now) + START_TIME;
        if !is_starting && !has_merged {
            self.note_coverage(&snapshot);
        }
        self.findings.problem = unavailable
            .or(live.missing.pop())
            .or_else(|| Some(self.unreadable.values().next()?.1.clone()));
        if !has_more && self.findings.problem.is_none() {
            self.suspects.release();
        }
        Ok(has_more)
    }

    /// Has the latest part of each long trace that is new, or has a new part, searched again.
    async fn unsee_long_traces(&mut self, host: &dyn Host, snapshot: &Snapshot) -> shard::Result<()> {
        let listed = Vec::from_iter(
            snapshot
                .view
                .long_traces_of(&snapshot.tenant)
                .map(|list| list.object.id),
        );
        if listed == self.lists {
            return Ok(());
        }
        let blocks = host.background_context().blocks;
        let lists = blocks.long_traces(&snapshot.view, &snapshot.tenant, 0).await?;
        let key_of = |trace: &LongTrace| (trace.id, trace.found_unix_nanos);
        let traces = || lists.iter().flat_map(|list| &list.traces);
        let new = traces().filter(|trace| !self.long.contains(&key_of(trace)));
        let latest_parts = Vec::from_iter(new.map(|trace| {
            (
                trace.id,
                TimeCoverage::from_iter(trace.times.intervals().last().copied()),
            )
        }));
        let new = LongTraces::from_iter(latest_parts.iter().map(|(trace, times)| (*trace, times)));
        for record in snapshot.blocks().filter(|record| new.may_be_in(record)) {
            self.seen.remove(&record.id);
        }
        self.lists = listed;
        self.long = traces().map(key_of).collect();
        Ok(())
    }

    /// Extends [`Findings::searched_from`].
    fn note_coverage(&mut self, snapshot: &Snapshot) {
        let unseen = snapshot.blocks().filter(|record| self.is_new(record.id));
        let from = unseen
            .map(|record| record.max_unix_nanos.saturating_add(SETTLE_NANOS))
            .max();
        let known = self.findings.searched_from.unwrap_or(u64::MAX);
        self.findings.searched_from = Some(from.unwrap_or(0).min(known));
    }

    fn is_new(&self, block: BlockId) -> bool {
        !self.seen.contains(&block) && !self.unreadable.contains_key(&block)
    }

    /// The newest blocks that were not tried, else an unreadable one whose retry delay has passed.
    fn next_batch(
        &self,
        snapshot: &Snapshot,
        traces_max: usize,
        now: Duration,
        ring_now: u64,
    ) -> Vec<Arc<BlockRecord>> {
        let mut unseen: Vec<_> = snapshot.blocks().filter(|record| self.is_new(record.id)).collect();
        unseen.sort_by_key(|record| std::cmp::Reverse(record.max_unix_nanos));
        // The suspects of a batch settle together, so its blocks are all settled, all unmerged, or all merged.
        let class =
            |record: &BlockRecord| (record.arrived_unix_nanos() + SETTLE_NANOS > ring_now).then_some(record.level > 0);
        let Some(first) = unseen.first().map(|record| class(record)) else {
            let oldest = self.unreadable.iter().min_by_key(|(_, (failed, _))| *failed);
            let due = oldest.filter(|(_, (failed, _))| *failed + RETRY_AFTER <= now);
            return Vec::from_iter(due.and_then(|(block, _)| snapshot.view.block(*block).cloned()));
        };
        // Bounds the batch by its traces, because every trace may match.
        let mut traces = 0;
        let alike = unseen.into_iter().filter(|record| class(record) == first);
        let fit = alike.take(BLOCKS_PER_PASS).take_while(|record| {
            let has_capacity = traces <= traces_max as u64 / 2;
            traces += record.traces;
            has_capacity
        });
        fit.cloned().collect()
    }

    /// Adds the final matches of a selection to the findings, and returns the others.
    fn add(&mut self, selection: &Selection, rules: &Rules, is_live: bool) -> Vec<TraceId> {
        let mut final_bits = 0;
        for (number, (query, selector)) in self.findings.queries.iter().zip(&rules.selectors).enumerate() {
            if selector.needs_whole_trace() {
                continue;
            }
            final_bits |= 1 << number;
            let found = selection.found.iter().filter(|(_, bits)| bits & 1 << number != 0);
            let found: Vec<TraceId> = found.map(|(trace, _)| *trace).collect();
            if !found.is_empty() {
                let known = self.findings.certain.entry(query.clone()).or_default();
                *known = sorted::union([&**known, &found]).into();
                self.has_changed = true;
            }
        }
        self.findings.times.add_all(&selection.times);
        let suspects = selection.found.iter().filter(|(_, bits)| bits & final_bits == 0);
        let suspects: Vec<TraceId> = suspects.map(|(trace, _)| *trace).collect();
        // A block that is searched again brings no new span.
        let is_new = |trace: &TraceId| is_live || !sorted::contains(&self.findings.traces, trace);
        self.has_changed |= suspects.iter().any(is_new);
        suspects
    }

    /// Recomputes the hidden traces: the final matches, the suspects, and the traces that are already erased.
    fn update_hidden(&mut self, host: &dyn Host, tenant: &TenantId) {
        let has_tombstones_changed = self.read_tombstones(&host.catalog().view(), tenant);
        if self.suspects.take_changed() || self.has_changed || has_tombstones_changed {
            let certain = self.findings.certain.values().map(|traces| &**traces);
            let traces = sorted::union(certain.chain(self.suspects.sets()).chain([self.erased.as_slice()]));
            self.matches = traces.len() - self.erased.len();
            // One query's matches are often all.
            let same = self.findings.certain.values().find(|known| known.len() == traces.len());
            self.findings.traces = same.map_or_else(|| traces.into(), Arc::clone);
        }
        let now = host.catalog().now();
        self.findings.unsettled = self.suspects.unsettled(if now.is_trusted { now.unix_nanos } else { 0 });
    }

    /// Returns whether this tenant's tombstones have changed.
    fn read_tombstones(&mut self, view: &CatalogView, tenant: &TenantId) -> bool {
        let (known, traces) = (&mut self.tombstones, &mut self.erased);
        if known
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, view.tombstones()))
        {
            return false;
        }
        *known = Some(Arc::clone(view.tombstones()));
        let before = std::mem::replace(traces, tombstones::erased(view, tenant, &self.findings.queries));
        before != *traces
    }
}
