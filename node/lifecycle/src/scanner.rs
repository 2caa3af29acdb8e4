//! Searches for the traces that match `erase`, on every node: the live spans in each pass, and each block once.
//!
//! Live spans are searched where they are; only the ids of the matches travel ([`search::live_scan`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::{BlockId, TenantId};
use search::select::{Selection, Target};
use search::snapshot::Snapshot;

use crate::erasures::{Erasures, Findings};
use crate::{Host, rules, select};

/// Blocks of one tenant in one pass, so that a long history delays neither live spans nor other tenants.
const BLOCKS_PER_PASS: usize = 64;
/// The delay before an unreadable block is retried.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// A full set of findings is rebuilt after this time, during which the leader has erased some of its traces.
const REBUILD_FULL_AFTER: Duration = Duration::from_secs(3_600);

#[derive(Debug)]
pub struct Scanner {
    erasures: Arc<Erasures>,
    /// Maximum number of hidden traces per tenant.
    traces_max: usize,
    tenants: BTreeMap<TenantId, Progress>,
    epochs: u64,
}

#[derive(Debug, Default)]
struct Progress {
    findings: Findings,
    seen: BTreeSet<BlockId>,
    /// The time and error of each block's last failed read. These blocks are retried one at a time.
    unreadable: BTreeMap<BlockId, (Duration, String)>,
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
    pub async fn pass(&mut self, host: &dyn Host, tenants: &BTreeSet<TenantId>) -> bool {
        self.tenants.retain(|tenant, _| tenants.contains(tenant));
        let published = &self.erasures.0;
        published.lock().findings.retain(|tenant, _| tenants.contains(tenant));
        let mut has_blocks_left = false;
        for tenant in tenants {
            let progress = self.tenants.entry(tenant.clone()).or_default();
            progress.sync_queries(
                host.limits().erase_of(tenant.as_str()),
                self.traces_max,
                host.clock().monotonic(),
            );
            if progress.findings.traces.len() < self.traces_max {
                match progress.search(host, tenant, self.traces_max).await {
                    Ok(has_more) => has_blocks_left |= has_more,
                    Err(error) => progress.findings.problem = Some(format!("{error:#}")),
                }
            }
            let findings = &mut progress.findings;
            if findings.traces.len() >= self.traces_max {
                findings.is_searched = true;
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
    /// Starts over if the queries have changed. Traces stay hidden meanwhile, unless a query was removed.
    fn sync_queries(&mut self, queries: &[String], traces_max: usize, now: Duration) {
        let is_full = self.findings.traces.len() >= traces_max;
        if self.findings.queries == queries && !(is_full && self.findings.changed_at + REBUILD_FULL_AFTER <= now) {
            return;
        }
        let before = std::mem::take(self).findings;
        if !is_full && before.queries.iter().all(|query| queries.contains(query)) {
            (self.findings.traces, self.findings.times) = (before.traces, before.times);
        }
        (self.findings.queries, self.has_changed) = (queries.to_vec(), true);
    }

    async fn search(&mut self, host: &dyn Host, tenant: &TenantId, traces_max: usize) -> anyhow::Result<bool> {
        let rules = rules(&self.findings.queries, None)?;
        let mut snapshot = host.unfiltered_snapshot(tenant, Target::Live, &rules).await?;
        let mut unavailable = std::mem::take(&mut snapshot.missing).pop();
        let (snapshot, now) = (Arc::new(snapshot), host.clock().monotonic());
        self.seen.retain(|block| snapshot.view.block(*block).is_some());
        self.unreadable.retain(|block, _| snapshot.view.block(*block).is_some());

        let live = self.add(select(host, &snapshot, Target::Live, &rules).await);
        let batch = self.next_batch(&snapshot, traces_max, now);
        let mut has_merged = false;
        if !batch.is_empty() {
            let target = Target::Blocks(&batch);
            let mut of_batch = host.unfiltered_snapshot(tenant, target, &rules).await?;
            // An unreachable shard must not make every block count as unreadable.
            unavailable = unavailable.or(std::mem::take(&mut of_batch.missing).pop());
            // The batch's blocks are those of the first snapshot. The output of a merge since then is searched next.
            has_merged = batch.iter().any(|block| of_batch.view.block(*block).is_none());
            match self.add(select(host, &Arc::new(of_batch), target, &rules).await) {
                Some(reason) => self
                    .unreadable
                    .extend(batch.iter().map(|block| (*block, (now, reason.clone())))),
                None => {
                    self.unreadable.retain(|block, _| !batch.contains(block));
                    self.seen.extend(batch);
                }
            }
        }
        let has_more = has_merged || !self.next_batch(&snapshot, traces_max, now).is_empty();
        let seen = snapshot.blocks().filter(|record| self.seen.contains(&record.id));
        self.findings.searched = seen.map(|record| record.traces).sum();
        self.findings.is_searched |= !has_more;
        self.findings.problem = unavailable
            .or(live)
            .or_else(|| Some(self.unreadable.values().next()?.1.clone()));
        Ok(has_more)
    }

    /// The newest blocks that were not tried, else an unreadable one whose retry delay has passed.
    fn next_batch(&self, snapshot: &Snapshot, traces_max: usize, now: Duration) -> Vec<BlockId> {
        let is_new = |block: &BlockId| !self.seen.contains(block) && !self.unreadable.contains_key(block);
        let mut unseen: Vec<_> = snapshot.blocks().filter(|record| is_new(&record.id)).collect();
        if unseen.is_empty() {
            let oldest = self.unreadable.iter().min_by_key(|(_, (failed, _))| *failed);
            let due = oldest.filter(|(_, (failed, _))| *failed + RETRY_AFTER <= now);
            return Vec::from_iter(due.map(|(block, _)| *block));
        }
        unseen.sort_by_key(|record| std::cmp::Reverse(record.max_unix_nanos));
        // Bounds the batch by its traces, because every trace may match.
        let mut traces = 0;
        let fit = unseen.into_iter().take(BLOCKS_PER_PASS).take_while(|record| {
            let has_capacity = traces <= traces_max as u64 / 2;
            traces += record.traces;
            has_capacity
        });
        fit.map(|record| record.id).collect()
    }

    /// Adds a selection to the findings. Returns why the selection is incomplete, if it is.
    fn add(&mut self, mut selection: Selection) -> Option<String> {
        let known = &self.findings.traces;
        let found = selection.found.iter().map(|(trace, _)| *trace);
        let mut traces: Vec<_> = found.filter(|trace| known.binary_search(trace).is_err()).collect();
        if !traces.is_empty() {
            // Two ascending runs: sorting them is one merge.
            traces.extend_from_slice(known);
            traces.sort();
            self.findings.traces = traces.into();
        }
        self.has_changed |= !selection.found.is_empty();
        self.findings.times.add_all(&selection.times);
        selection.missing.pop()
    }
}
