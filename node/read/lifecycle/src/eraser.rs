//! Erases matched traces from the bucket and reports when none of their bytes remain. Runs on the ring's leader,
//! which leases the reading and writing of blocks to all nodes.
//!
//! ```text
//! count the matches ─► judge the settled suspects ─► tombstones ─► rewrite their blocks ─► [`crate::archive`]
//!       ─► when none is left, record the objects that may still have their bytes ([`crate::shared_objects`])
//!       ─► rewrite the word indexes that have their words ([`crate::stale_words`])
//!       ─► move other blocks out of those objects ─► wait until retention and the garbage collector delete the objects
//!       ─► wait until the bucket and the backups have no copy of those objects ([`crate::bucket_copies`])
//! ```
//! The same moves free the objects in which expired spans lie beside another tenant's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{CatalogView, Cause, ObjectId};
use model::{BlockId, TenantId, TraceId};
use parking_lot::Mutex;
use search::error::chain;
use seeded_bugs::SeededBug;
use shard::compaction::{Compactor, MergeReservation};
use shard::deletion::retention::Safeguards;
use shard::deletion::retention::waits::{self, WaitKey, Waits};
use shard::jobs::{JobRunner, JobSpec, TRACES_MAX};

use crate::bucket_copies::{BucketCopies, soft_delete_key, wait_for_backups};
use crate::erasures::{Erasures, Findings};
use crate::probes::probe;
use crate::stale_words::StaleWords;
use crate::verdicts::{self, Holder, Verdicts};
use crate::{
    HOUR_NANOS, Host, archive, classification_of, is_large, pause, percent, shared_objects, sorted, tombstones,
};

/// While new matches keep arriving, the filters of all blocks are read this often, for the verdicts on suspects.
const FULL_PROBE_INTERVAL: Duration = Duration::from_secs(3_600);

#[derive(Debug)]
pub struct Eraser {
    erasures: Arc<Erasures>,
    safeguards: Arc<Safeguards>,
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
    /// See [`classification_of`].
    classification: Option<u64>,
    /// Ascending.
    traces: Arc<[TraceId]>,
    /// The same traces by the cause of their tombstone; without those that have one.
    by_cause: BTreeMap<Cause, Vec<TraceId>>,
}

/// A reserved block and the traces to erase from it.
#[derive(Debug)]
pub struct Erasure {
    reservation: MergeReservation,
    matches: Matches,
}

#[derive(Debug, Default)]
struct Progress {
    /// The findings of the previous round. `None` in the first round, which only counts the matches.
    before: Option<Arc<Findings>>,
    /// The traces that the previous round looked for.
    wanted: Arc<[TraceId]>,
    /// Blocks that hold none of them.
    cleared: BTreeSet<BlockId>,
    /// When all blocks were last probed, or the first round began.
    fully_probed: Option<Duration>,
    /// The queries that are not [paused](pause).
    deleting: Vec<String>,
    /// Suspects that match none of them as a whole, ascending.
    spared: Vec<TraceId>,
    /// Whether the tenant has ever archived a trace.
    has_archive: bool,
    clean: Option<Clean>,
}

/// The state since the moment from which no block holds a matched trace.
#[derive(Debug)]
struct Clean {
    epoch: u64,
    since_unix_nanos: u64,
    /// Objects that had bytes outside of any block at that moment.
    tainted: Arc<BTreeSet<ObjectId>>,
    words: StaleWords,
    /// Whether those objects were already deleted a round ago, so that every node has evicted them from its caches.
    were_deleted: bool,
    /// A revision of the catalog in which those objects hold no block.
    vacated_at: Option<u64>,
    /// A revision of the catalog from which on the archive holds no match.
    archive_clean_at: u64,
    copies: BucketCopies,
}

/// The state of one call of [`Eraser::plan`].
struct Round<'a> {
    host: &'a dyn Host,
    runner: &'a dyn JobRunner,
    waits: &'a Waits,
    view: Arc<CatalogView>,
    queue: Queue,
    tainted: Option<Arc<BTreeSet<ObjectId>>>,
    /// Objects whose remaining blocks must be moved, so that the objects can be deleted.
    vacated: BTreeSet<ObjectId>,
}

impl Eraser {
    pub fn new(erasures: Arc<Erasures>, safeguards: Arc<Safeguards>) -> Self {
        Self {
            erasures,
            safeguards,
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
    #[boxed::future]
    pub async fn plan(&self, host: &dyn Host, runner: &dyn JobRunner) {
        let findings = self.erasures.0.lock().findings.clone();
        let mut progress_by_tenant = std::mem::take(&mut *self.tenants.lock());
        let mut failures = std::mem::take(&mut *self.failures.lock());
        progress_by_tenant.retain(|tenant, progress| {
            let both = progress.before.as_ref().zip(findings.get(tenant));
            both.is_some_and(|(before, now)| {
                before.queries == now.queries && before.classification == now.classification
            })
        });
        let (view, limits) = (host.catalog().view(), host.limits());
        let waits = &self.safeguards.waits;
        // A tenant whose last block was erased may still wait for the bucket's soft delete.
        let erasing = self.erasures.tenants(&limits, Vec::new);
        let tenants = view.tenants().map(|(tenant, _)| tenant).chain(&erasing);
        let in_effect = tenants.flat_map(|tenant| {
            let queries = limits.erase_rules(tenant.as_str());
            [
                wait_key(tenant, &queries),
                soft_delete_key(tenant, &queries),
                archive::wait_key(tenant, &queries),
            ]
        });
        waits.keep_only(waits::Cause::Erasure, in_effect);
        let mut round = Round {
            host,
            runner,
            waits,
            vacated: shared_objects::overdue(&view, &limits, host.catalog().now().unix_nanos),
            view,
            queue: Queue::new(),
            tainted: None,
        };
        let mut bucket = BTreeMap::new();
        for (tenant, findings) in findings.into_iter().filter(|(_, findings)| findings.is_searched) {
            let progress = progress_by_tenant.entry(tenant.clone()).or_default();
            let (mut deleting, mut paused) = (Vec::new(), None);
            for query in &findings.queries {
                match pause(host, &tenant, query) {
                    Some(reason) => paused = Some(reason.to_owned()),
                    None => deleting.push(query.clone()),
                }
            }
            if progress.deleting != deleting {
                *progress = Progress {
                    deleting,
                    ..Progress::default()
                };
            }
            let mut reason = round.list_holders(&tenant, &findings, progress).await;
            let of_archive = round.clear_archive(&tenant, &findings, progress).await;
            if reason.is_none() && of_archive.is_none() {
                reason = round.wait_for_objects(&tenant, &findings, progress).await;
            }
            let reason = reason.map(|reason| failures.remove(&tenant).unwrap_or(reason));
            let reason = [paused, reason, of_archive]
                .into_iter()
                .flatten()
                .reduce(|one, other| format!("{one}; {other}"));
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
        let is_withdrawn = |tenant: &TenantId, cause: Cause| {
            if !matches!(cause, Cause::Erased { .. }) || self.erasures.loss(tenant).is_some() {
                return false;
            }
            let queries = host.limits().erase_rules(tenant.as_str());
            queries.iter().all(|query| tombstones::erased_by(query) != cause)
        };
        if let Err(error) = tombstones::remove(host.catalog(), is_withdrawn).await {
            tracing::warn!("erasure: obsolete tombstones stay: {}", chain(&error));
        }
    }

    /// Whether the last plan has blocks left.
    pub fn has_planned(&self) -> bool {
        !self.queue.lock().is_empty()
    }

    /// Reserves the newest listed block.
    pub fn next_planned(&self, compactor: &Compactor) -> Option<Erasure> {
        std::iter::from_fn(|| self.queue.lock().pop_last()).find_map(|((_, block), matches)| {
            let reservation = compactor.reserve(block)?;
            Some(Erasure { reservation, matches })
        })
    }

    /// Has `runner` rewrite the reserved block, and commits the result.
    ///
    /// Cancel: the block stays as it is, and the next round lists it again.
    pub async fn erase(&self, host: &dyn Host, compactor: &Compactor, runner: &dyn JobRunner, erasure: Erasure) {
        let Erasure { reservation, matches } = erasure;
        let (tenant, block) = (reservation.job().tenant.clone(), reservation.job().inputs[0].id);
        match rewrite(host, compactor, runner, reservation, &matches).await {
            Ok(None) => {}
            Ok(Some(_)) if matches.traces.is_empty() => {
                tracing::debug!(%tenant, %block, "moved a block out of a partly used object");
            }
            Ok(Some(traces)) => {
                let queries: Vec<_> = matches.queries.iter().map(|query| redact(query)).collect();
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

fn wait_key(tenant: &TenantId, queries: &[String]) -> WaitKey {
    WaitKey::new(waits::Cause::Erasure, Some(tenant), &queries.join("\0"))
}

/// Returns the number of removed traces; `None` if nothing changed.
async fn rewrite(
    host: &dyn Host,
    compactor: &Compactor,
    runner: &dyn JobRunner,
    reservation: MergeReservation,
    matches: &Matches,
) -> shard::Result<Option<u64>> {
    let (tenant, catalog) = (reservation.job().tenant.clone(), host.catalog());
    let is_allowed = || {
        let erase = host.limits().erase_rules(tenant.as_str());
        matches.queries.iter().all(|query| erase.contains(query))
            && classification_of(host, &tenant, &matches.queries) == matches.classification
    };
    if !is_allowed() {
        return Ok(None);
    }
    let job = JobSpec::Erase {
        block: reservation.job().inputs[0].id,
        traces: Arc::clone(&matches.traces),
        erase: matches.queries.to_vec(),
    };
    let output = runner.run(job).await?;
    for (cause, traces) in &matches.by_cause {
        // Another block of these traces may have been rewritten since the plan.
        let known = tombstones::of_causes(&catalog.view(), &tenant, |known| known == *cause);
        tombstones::add(catalog, &tenant, *cause, &sorted::difference(traces, &known)).await?;
    }
    // The rules may have changed while the job ran.
    match is_allowed() {
        true => compactor.commit_rewrite(reservation, output).await,
        false => Ok(None),
    }
}

/// The traces that are to be deleted in one round, and why.
struct Sentences<'a> {
    findings: &'a Findings,
    /// The queries that may delete.
    queries: Vec<String>,
    /// The cause of each.
    causes: Vec<Cause>,
    erased: Vec<TraceId>,
    verdicts: Verdicts,
}

impl Sentences<'_> {
    /// The position of a query that matches the trace for good.
    fn query_of(&self, trace: &TraceId) -> Option<usize> {
        let (queries, certain) = (&self.queries, &self.findings.certain);
        let matches = |query: &String| certain.get(query).is_some_and(|traces| sorted::contains(traces, trace));
        let judged = &self.verdicts.matching;
        let of_verdict = || Some(judged[judged.binary_search_by_key(trace, |(trace, _)| *trace).ok()?].1);
        queries.iter().position(matches).or_else(of_verdict)
    }

    fn is_suspect(&self, trace: &TraceId) -> bool {
        !sorted::contains(&self.erased, trace) && self.query_of(trace).is_none()
    }

    fn matches(&self, held: &[TraceId], queries: &Arc<[String]>) -> Matches {
        // The next round finds any others in the rewritten block.
        let traces = held.iter().filter(|trace| !self.is_suspect(trace)).take(TRACES_MAX);
        let (traces, mut by_cause): (Arc<[TraceId]>, BTreeMap<_, Vec<_>>) =
            (traces.copied().collect(), BTreeMap::new());
        for trace in traces.iter().filter(|trace| !sorted::contains(&self.erased, trace)) {
            if let Some(query) = self.query_of(trace) {
                by_cause.entry(self.causes[query]).or_default().push(*trace);
            }
        }
        Matches {
            queries: Arc::clone(queries),
            classification: self.findings.classification,
            traces,
            by_cause,
        }
    }
}

/// The blocks that hold the traces of one round.
struct Probed {
    holders: Vec<Holder>,
    /// Why other blocks may hold them too.
    gap: Option<String>,
    /// Whether all blocks were probed, not only those near the matches.
    is_full: bool,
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
        let mut sentences = Sentences {
            findings,
            queries: progress.deleting.clone(),
            causes: progress
                .deleting
                .iter()
                .map(|query| tombstones::erased_by(query))
                .collect(),
            erased: tombstones::erased(&self.view, tenant, &findings.queries),
            verdicts: Verdicts::default(),
        };
        let is_unsettled =
            |trace: &&TraceId| sentences.is_suspect(trace) && !seeded_bugs::is(SeededBug::EraseUnsettled);
        let unsettled: Vec<TraceId> = findings.unsettled.iter().filter(is_unsettled).copied().collect();
        // New spans of a spared trace make it unsettled, and call for a new verdict.
        progress.spared.retain(|trace| {
            sorted::contains(&findings.traces, trace)
                && sentences.is_suspect(trace)
                && !sorted::contains(&unsettled, trace)
        });
        let hidden = sorted::union([&*findings.traces, &sentences.erased]);
        let wanted = sorted::difference(&hidden, &sorted::union([&unsettled[..], &progress.spared]));
        let has_suspects = wanted.iter().any(|trace| sentences.is_suspect(trace));
        let Probed { holders, gap, is_full } = self.probe(tenant, findings, wanted, has_suspects, progress).await;
        let traces = holders.iter().map(|(_, held)| held.len() as u64).sum();
        let is_delayed = self.must_wait(tenant, findings, traces, !is_full);
        if holders.is_empty() && unsettled.is_empty() {
            return gap;
        }
        progress.clean = None;
        if holders.is_empty() {
            return Some(format!(
                "{} traces are hidden, and are judged an hour after their last span",
                unsettled.len()
            ));
        }
        self.waits.end(soft_delete_key(tenant, &findings.queries));
        let (blocks, share) = (holders.len(), percent(traces, findings.searched));
        let state = if is_delayed {
            format!(
                "a deletion this large waits for {} (retention.large_drop_wait)",
                self.host.settings().large_drop_wait
            )
        } else if progress.before.is_none() {
            "their deletion starts with the next run of retention".to_owned()
        } else {
            let mut unjudged = gap.filter(|_| has_suspects);
            if has_suspects && unjudged.is_none() {
                let is_suspect = |trace: &TraceId| sentences.is_suspect(trace);
                match verdicts::judge(self.host, tenant, &progress.deleting, &holders, is_suspect).await {
                    Ok(verdicts) => sentences.verdicts = verdicts,
                    Err(error) => unjudged = Some(format!("{error:#}")),
                }
                progress.spared = sorted::union([&progress.spared[..], &sentences.verdicts.spared]);
            }
            self.enqueue(&holders, &sentences);
            match unjudged {
                Some(reason) => format!("some are not judged yet: {reason}"),
                None => "their blocks are being rewritten".to_owned(),
            }
        };
        Some(format!(
            "{traces} traces in {blocks} blocks are hidden, {share:.0} % of the tenant's: {state}"
        ))
    }

    /// Deletes the matches among the archived traces. Returns why the archive is not clean, if it is not.
    async fn clear_archive(&self, tenant: &TenantId, findings: &Findings, progress: &mut Progress) -> Option<String> {
        // A view's copy may lack the span that has matched, so the verdict on the stored trace counts too.
        let erased = tombstones::erased(&self.view, tenant, &findings.queries);
        let certain = Vec::from_iter(progress.deleting.iter().filter_map(|query| findings.certain.get(query)));
        let is_erased = |trace: &TraceId| {
            sorted::contains(&erased, trace) || certain.iter().any(|traces| sorted::contains(traces, trace))
        };
        let matches = match self.host.search_archive(tenant, &progress.deleting, &is_erased).await {
            Ok(matches) => matches?,
            Err(error) => {
                tracing::warn!(%tenant, "erasure: the archive cannot be searched: {error:#}");
                return Some("the archived traces cannot be searched; the leader's log has the error".to_owned());
            }
        };
        progress.has_archive = true;
        let key = archive::wait_key(tenant, &findings.queries);
        // A mistaken query must not empty the archive while it can still be withdrawn for the blocks.
        let is_delayed = archive::must_wait(self.host, self.waits, key, &matches)
            || self.waits.has_begun(wait_key(tenant, &findings.queries));
        if matches.copies.is_empty() {
            return None;
        }
        progress.clean = None;
        self.waits.end(soft_delete_key(tenant, &findings.queries));
        let is_current = self.host.limits().erase_rules(tenant.as_str()) == findings.queries;
        let state = if is_delayed {
            "a deletion this large waits for retention.large_drop_wait"
        } else if progress.before.is_none() || !is_current {
            "their deletion starts with the next run of retention"
        } else if let Err(error) = self.host.delete_archived(tenant, &matches.copies).await {
            tracing::warn!(%tenant, "erasure: archived traces stay: {error:#}");
            "their deletion has failed; the leader's log has the error"
        } else {
            "they are being deleted"
        };
        Some(format!("{} archived traces are hidden: {state}", matches.copies.len()))
    }

    /// Whether the deletion of `traces` waits. A count that is partial, as after a restart, ends no wait.
    fn must_wait(&self, tenant: &TenantId, findings: &Findings, traces: u64, is_partial: bool) -> bool {
        let key = wait_key(tenant, &findings.queries);
        let length = self.host.settings().large_drop_wait.duration();
        let is_large = is_large(traces, findings.searched);
        let may_be_large = is_large || (is_partial && self.waits.has_begun(key));
        let now = self.host.catalog().now().unix_nanos;
        self.waits.judge(key, length, now, is_large, |_| may_be_large).is_none()
    }

    fn enqueue(&mut self, holders: &[Holder], sentences: &Sentences<'_>) {
        let queries: Arc<[String]> = sentences.findings.queries.as_slice().into();
        for (record, held) in holders {
            let matches = sentences.matches(held, &queries);
            if !matches.traces.is_empty() {
                self.queue.insert((record.max_unix_nanos, record.id), matches);
            }
        }
    }

    /// Finds the blocks that hold the `wanted` traces.
    async fn probe(
        &self,
        tenant: &TenantId,
        findings: &Findings,
        wanted: Vec<TraceId>,
        has_suspects: bool,
        progress: &mut Progress,
    ) -> Probed {
        let is_stable = progress.before.is_some() && *progress.wanted == *wanted;
        progress.wanted = wanted.into();
        progress
            .cleared
            .retain(|block| is_stable && self.view.block(*block).is_some());
        // While new matches keep arriving, each round would otherwise read the filters of the whole history again.
        let now = self.host.clock().monotonic();
        let fully_probed = progress.fully_probed.get_or_insert(now);
        let is_full = is_stable || (has_suspects && *fully_probed + FULL_PROBE_INTERVAL <= now);
        if is_full {
            *fully_probed = now;
        }
        let (mut unknown, mut holders, mut gap) = (Vec::new(), Vec::new(), None);
        for record in self.view.blocks_of(tenant) {
            if progress.wanted.is_empty() || progress.cleared.contains(&record.id) {
                continue;
            }
            if !is_full && !record.is_joined_with(&findings.times) {
                gap.get_or_insert_with(|| "the remaining blocks are checked for these traces next".to_owned());
                continue;
            }
            unknown.push(Arc::clone(record));
        }
        let probed = probe(self.runner, &self.view, tenant, &unknown, &progress.wanted).await;
        for (record, held) in unknown.into_iter().zip(probed) {
            match held {
                Ok(held) if held.is_empty() => _ = progress.cleared.insert(record.id),
                Ok(held) => holders.push((record, held)),
                Err(error) => gap = Some(format!("block {} cannot be read: {error}", record.id)),
            }
        }
        Probed { holders, gap, is_full }
    }

    /// Returns why the bucket may still have bytes that no block holds.
    async fn wait_for_objects(
        &mut self,
        tenant: &TenantId,
        findings: &Findings,
        progress: &mut Progress,
    ) -> Option<String> {
        let (clean, epoch) = (&mut progress.clean, findings.epoch);
        let (view, now) = (&self.view, self.host.catalog().now());
        let Some(clean) = clean.as_mut().filter(|clean| clean.epoch == epoch && now.is_trusted) else {
            let archive_clean_at = match progress.has_archive {
                true => match archive::advance_revision(self.host).await {
                    Ok(revision) => revision,
                    Err(reason) => return Some(reason),
                },
                false => 0,
            };
            let tainted = Arc::clone(self.tainted.get_or_insert_with(|| {
                let pending = view.pending().map(|pending| pending.object.id);
                Arc::new(pending.chain(shared_objects::partly_used(view)).collect())
            }));
            *clean = Some(Clean {
                epoch,
                since_unix_nanos: now.unix_nanos,
                tainted,
                words: StaleWords::new(Arc::clone(view), now.unix_nanos),
                were_deleted: false,
                vacated_at: None,
                archive_clean_at,
                copies: BucketCopies::new(!progress.wanted.is_empty() || progress.has_archive),
            });
            return Some("no block holds a match; waiting for live spans and replaced objects".to_owned());
        };
        self.vacated
            .extend(clean.tainted.iter().filter(|object| view.object(**object).is_some()));
        if clean.tainted.iter().all(|object| view.object(*object).is_none()) {
            clean.vacated_at.get_or_insert(view.revision());
        }
        let indexes = match clean.words.remove(self.host, self.runner, view, tenant).await {
            Ok(indexes) => indexes.into_iter().filter(|id| !clean.tainted.contains(id)).count(),
            Err(error) => return Some(format!("a word index cannot be rewritten: {}", chain(&error))),
        };
        let left = indexes + clean.tainted.iter().filter(|id| view.knows_object(**id)).count();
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
        } else if orphans > 0 {
            Some(format!(
                "{orphans} failed uploads are deleted after retention.orphan_age"
            ))
        } else {
            let copies = &mut clean.copies;
            if let Err(reason) = copies.remove(self.host, view, tenant, announced_id_millis_max).await {
                return Some(reason);
            }
            let key = soft_delete_key(tenant, &findings.queries);
            match copies
                .wait_for_soft_delete(self.host, view, tenant, self.waits, key)
                .await
            {
                Some(reason) => Some(reason),
                None => {
                    wait_for_backups(
                        self.host,
                        clean.vacated_at.unwrap_or(u64::MAX).max(clean.archive_clean_at),
                    )
                    .await
                }
            }
        }
    }
}
