//! Erases matched traces from the bucket and reports when none of their bytes remain. Runs on the ring's leader,
//! which leases the reading and writing of blocks to all nodes.
//!
//! ```text
//! count the matches ─► rewrite their blocks ─► when none is left, record the objects that may still have their bytes
//!       ─► move other blocks out of those objects ─► wait until retention and the garbage collector delete the objects
//! ```
//! A flush puts all tenants into one object, which stays as long as any of its blocks does. The catalog does not record
//! the tenant of a replaced section, so every object with such a section is assumed to contain the bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{CatalogView, ObjectId};
use model::{BlockId, TenantId, TraceId};
use parking_lot::Mutex;
use search::error::chain;
use seeded_bugs::SeededBug;
use shard::compaction::{Claim, Compactor};
use shard::jobs::{JobRunner, JobSpec, TRACES_MAX};

use crate::erasures::{Erasures, Findings};
use crate::probes::probe;
use crate::{HOUR_NANOS, Host, must_wait, percent};

#[derive(Debug)]
pub struct Eraser {
    erasures: Arc<Erasures>,
    tenants: Mutex<BTreeMap<TenantId, Progress>>,
    queue: Mutex<Queue>,
    /// Per tenant, the error of the latest rewrite that failed since the last round.
    failures: Mutex<BTreeMap<TenantId, String>>,
}

/// Blocks to rewrite, by the end of their latest span.
type Queue = BTreeMap<(u64, BlockId), Matches>;

/// The traces to erase from one block; none if the block is only moved.
#[derive(Debug, Default)]
struct Matches {
    /// The rules that found them.
    queries: Arc<[String]>,
    /// Ascending.
    traces: Arc<[TraceId]>,
}

/// A claimed block and the traces to erase from it.
#[derive(Debug)]
pub struct Erasure {
    claim: Claim,
    matches: Matches,
}

#[derive(Debug, Default)]
struct Progress {
    /// The findings of the previous round. `None` in the first round, which only counts the matches.
    before: Option<Arc<Findings>>,
    /// Blocks that hold none of the matched traces.
    cleared: BTreeSet<BlockId>,
    large_since: Option<Duration>,
    clean: Option<Clean>,
}

/// The state since the moment from which no block holds a matched trace.
#[derive(Debug)]
struct Clean {
    epoch: u64,
    since_unix_nanos: u64,
    /// Objects that had bytes outside of any block at that moment.
    tainted: Arc<BTreeSet<ObjectId>>,
    /// Whether those objects were already deleted a round ago, so that every node has evicted them from its caches.
    were_deleted: bool,
}

/// The state of one call of [`Eraser::plan`].
struct Round<'a> {
    host: &'a dyn Host,
    runner: &'a dyn JobRunner,
    view: Arc<CatalogView>,
    queue: Queue,
    tainted: Option<Arc<BTreeSet<ObjectId>>>,
    /// Objects whose remaining blocks must be moved, so that the objects can be deleted.
    vacated: BTreeSet<ObjectId>,
}

impl Eraser {
    pub fn new(erasures: Arc<Erasures>) -> Self {
        Self {
            erasures,
            tenants: Mutex::default(),
            queue: Mutex::default(),
            failures: Mutex::default(),
        }
    }

    /// Discards all state when this node loses the ring's leadership.
    pub fn on_leadership_lost(&self) {
        self.tenants.lock().clear();
        self.queue.lock().clear();
        self.erasures.0.lock().bucket.clear();
    }

    /// Runs once per `retention.interval`: lists the blocks to rewrite and checks whether the bucket is clean.
    pub async fn plan(&self, host: &dyn Host, runner: &dyn JobRunner) {
        let findings = self.erasures.0.lock().findings.clone();
        let mut progress_by_tenant = std::mem::take(&mut *self.tenants.lock());
        let mut failures = std::mem::take(&mut *self.failures.lock());
        progress_by_tenant.retain(|tenant, progress| {
            let both = progress.before.as_ref().zip(findings.get(tenant));
            both.is_some_and(|(before, now)| before.queries == now.queries)
        });
        let view = host.catalog().view();
        let mut round = Round {
            host,
            runner,
            view,
            queue: Queue::new(),
            tainted: None,
            vacated: BTreeSet::new(),
        };
        let mut bucket = BTreeMap::new();
        for (tenant, findings) in findings.into_iter().filter(|(_, findings)| findings.is_searched) {
            let progress = progress_by_tenant.entry(tenant.clone()).or_default();
            let reason = match round.list_holders(&tenant, &findings, progress).await {
                Some(reason) => Some(reason),
                None => round.wait_for_objects(findings.epoch, &mut progress.clean),
            };
            let reason = reason.map(|reason| failures.remove(&tenant).unwrap_or(reason));
            bucket.insert(tenant, (findings.epoch, reason));
            progress.before = Some(findings);
        }
        if !round.vacated.is_empty() {
            let records = round.view.blocks();
            for record in records.filter(|record| round.vacated.contains(&record.object)) {
                round.queue.entry((record.max_unix_nanos, record.id)).or_default();
            }
        }
        *self.tenants.lock() = progress_by_tenant;
        *self.queue.lock() = round.queue;
        self.erasures.0.lock().bucket = bucket;
    }

    /// Whether the last plan has blocks left.
    pub fn has_planned(&self) -> bool {
        !self.queue.lock().is_empty()
    }

    /// Claims the newest listed block.
    pub fn next_planned(&self, compactor: &Compactor) -> Option<Erasure> {
        std::iter::from_fn(|| self.queue.lock().pop_last()).find_map(|((_, block), matches)| {
            let claim = compactor.claim(block)?;
            Some(Erasure { claim, matches })
        })
    }

    /// Has `runner` rewrite the claimed block, and commits the result.
    ///
    /// Cancel: the block stays as it is, and the next round lists it again.
    pub async fn erase(&self, host: &dyn Host, compactor: &Compactor, runner: &dyn JobRunner, erasure: Erasure) {
        let (claim, Matches { queries, traces }) = (erasure.claim, erasure.matches);
        let (tenant, block) = (claim.job().tenant.clone(), claim.job().inputs[0].id);
        let is_allowed = || {
            let limits = host.limits();
            let erase = limits.erase_of(tenant.as_str());
            queries.iter().all(|query| erase.contains(query))
        };
        let job = JobSpec::Erase { block, traces };
        match crate::rewrite(compactor, runner, claim, job, is_allowed).await {
            Ok(None) => {}
            Ok(Some(traces)) => {
                let queries: Vec<_> = queries.iter().map(|query| redact(query)).collect();
                tracing::info!(%tenant, %block, traces, ?queries, "rewrote a block for erasure");
            }
            Err(error) => {
                let failure = format!("block {block} cannot be rewritten: {}", chain(&error));
                tracing::warn!(%tenant, "erasure: {failure}");
                self.failures.lock().insert(tenant, failure);
            }
        }
    }
}

/// Redacts a query for the log: cuts it before its first string literal, which may be the secret.
fn redact(query: &str) -> String {
    query
        .split_once(['"', '`'])
        .map_or_else(|| query.to_owned(), |(head, _)| format!("{head}…"))
}

impl Round<'_> {
    /// Lists the blocks that hold matched traces. Returns why the tenant's blocks are not clean, if they are not.
    async fn list_holders(
        &mut self,
        tenant: &TenantId,
        findings: &Arc<Findings>,
        progress: &mut Progress,
    ) -> Option<String> {
        let is_stable = progress
            .before
            .as_ref()
            .is_some_and(|before| before.traces == findings.traces);
        progress
            .cleared
            .retain(|block| is_stable && self.view.block(*block).is_some());
        let (mut unknown, mut holders, mut traces, mut reason) = (Vec::new(), Vec::new(), 0, None);
        for record in self.view.blocks_of(tenant) {
            if findings.traces.is_empty() || progress.cleared.contains(&record.id) {
                continue;
            }
            // While new matches keep arriving, each round would otherwise read the filters of the whole history again.
            if !is_stable && !record.is_joined_with(&findings.times) {
                reason.get_or_insert_with(|| "the remaining blocks are checked for these traces next".to_owned());
                continue;
            }
            unknown.push(Arc::clone(record));
        }
        let probed = probe(self.runner, &self.view, tenant, &unknown, &findings.traces).await;
        let queries: Arc<[String]> = findings.queries.as_slice().into();
        for (record, held) in unknown.iter().zip(probed) {
            match held {
                Ok(held) if held.is_empty() => _ = progress.cleared.insert(record.id),
                Ok(held) => {
                    traces += held.len() as u64;
                    let matches = Matches {
                        queries: Arc::clone(&queries),
                        // The next round finds the others in the rewritten block.
                        traces: held[..held.len().min(TRACES_MAX)].into(),
                    };
                    holders.push(((record.max_unix_nanos, record.id), matches));
                }
                Err(error) => reason = Some(format!("block {} cannot be read: {error}", record.id)),
            }
        }
        let is_delayed = must_wait(self.host, &mut progress.large_since, traces, findings.searched);
        if holders.is_empty() {
            return reason;
        }
        progress.clean = None;
        let (blocks, share) = (holders.len(), percent(traces, findings.searched));
        let state = if is_delayed {
            format!(
                "a deletion this large waits for {} (retention.large_drop_wait)",
                self.host.settings().large_drop_wait
            )
        } else if progress.before.is_none() {
            "their deletion starts with the next run of retention".to_owned()
        } else {
            self.queue.extend(holders);
            "their blocks are being rewritten".to_owned()
        };
        Some(format!(
            "{traces} traces in {blocks} blocks are hidden, {share:.0} % of the tenant's: {state}"
        ))
    }

    /// Returns why the bucket may still have bytes that no block holds.
    fn wait_for_objects(&mut self, epoch: u64, clean: &mut Option<Clean>) -> Option<String> {
        let (view, now) = (&self.view, self.host.catalog().now());
        let Some(clean) = clean.as_mut().filter(|clean| clean.epoch == epoch && now.is_trusted) else {
            let tainted = Arc::clone(self.tainted.get_or_insert_with(|| Arc::new(tainted_objects(view))));
            *clean = Some(Clean {
                epoch,
                since_unix_nanos: now.unix_nanos,
                tainted,
                were_deleted: false,
            });
            return Some("no block holds a match; waiting for live spans and replaced objects".to_owned());
        };
        self.vacated
            .extend(clean.tainted.iter().filter(|object| view.object(**object).is_some()));
        let left = clean.tainted.iter().filter(|id| view.knows_object(**id)).count();
        // A merge chooses its output's id before it reads, so an earlier merge has an earlier id, whenever it is
        // announced.
        let announced_id_millis_max = (clean.since_unix_nanos + HOUR_NANOS / 4) / 1_000_000;
        let orphans = view
            .announced()
            .filter(|id| id.0.unix_millis() <= announced_id_millis_max)
            .count();
        let were_deleted = std::mem::replace(&mut clean.were_deleted, left == 0);
        if left > 0 {
            Some(format!(
                "{left} replaced objects are deleted after retention.delete_grace"
            ))
        } else if !were_deleted || now.unix_nanos < clean.since_unix_nanos + HOUR_NANOS {
            Some("waiting an hour after the last match, for merges that began before it".to_owned())
        } else {
            (orphans > 0).then(|| format!("{orphans} failed uploads are deleted after retention.orphan_age"))
        }
    }
}

/// Objects that are pending deletion, and objects with a replaced or expired section.
fn tainted_objects(view: &CatalogView) -> BTreeSet<ObjectId> {
    // Per object: row groups in its blocks, and the ends of the last row group and index among them.
    let mut named: BTreeMap<ObjectId, (usize, u32, Option<u64>)> = BTreeMap::new();
    for record in view.blocks() {
        let (groups, last, end) = named.entry(record.object).or_default();
        *groups += record.row_groups.len();
        (*last, *end) = (record.row_groups.end.max(*last), record.index.end().max(*end));
    }
    named.retain(|object, (groups, last, end)| {
        let is_fully_used =
            *groups == *last as usize && *end == view.object(*object).map(|object| object.footer.offset);
        !is_fully_used && !seeded_bugs::is(SeededBug::EraseLeavesSharedObject)
    });
    named
        .into_keys()
        .chain(view.pending().map(|pending| pending.object.id))
        .collect()
}
