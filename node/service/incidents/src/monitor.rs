//! Runs detection for the tenants that have traffic, and keeps their journals and their coverage, in memory and in the bucket.
//!
//! A scrape reads the last result, and runs detection itself only if the timer has none for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use model::{Clock, TenantId, TraceId};
use parking_lot::Mutex;
use prost::Message as _;
use root_causes::{Run, Watch};
use settings::incidents::{IncidentSettings, Topic};
use wire::tempopb::Trace;

use crate::announcer::ErrorTables;
use crate::coverage::{Attempt, Coverage};
use crate::example::{Example, Exception};
use crate::files::Files;
use crate::journal::{Journal, OpenIncident};
use crate::policy::Policy;
use crate::record::{Record, State};
use crate::routing::Entry;
use crate::schedule::{ArchiveState, ROUND, RUNS_MAX, Tenant, Term, WATCHED_FOR};
use crate::warnings::KnownService;

/// The shortest time between two runs for one tenant.
const INTERVAL: Duration = Duration::from_secs(30);
const CONCURRENT_RUNS: usize = 2;
/// The time that a run may spend on reading traces.
const PATIENCE: Duration = Duration::from_secs(20);
const EXAMPLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Scrapes within this many seconds of another's run get its result, so that two Prometheus servers cost as much as one.
const SCRAPE_REUSED_FOR: u64 = 20;
/// The timer leaves a tenant out this soon after a scrape's run.
const AFTER_SCRAPE: Duration = Duration::from_secs(5);

/// The node, as the monitor sees it.
pub trait Host: Sync {
    /// With the tenants' present choices of receivers.
    fn settings(&self) -> Arc<IncidentSettings>;
    /// The term in which this node leads the ring.
    fn leading_term(&self) -> Option<u64>;
    /// For each tenant a number that changes when any node receives its spans.
    fn received(&self) -> BoxFuture<'_, BTreeMap<TenantId, u64>>;
    fn policy(&self, tenant: &TenantId) -> Policy;
    /// See [`Watch::advance`]. Traces are read for `patience` at most.
    fn detect<'a>(
        &'a self,
        tenant: &'a TenantId,
        watch: Watch,
        patience: Duration,
    ) -> BoxFuture<'a, anyhow::Result<DetectionResult>>;
    /// The services that have sent spans of late, and the peers that they have called.
    fn services<'a>(
        &'a self,
        tenant: &'a TenantId,
        within: Duration,
    ) -> BoxFuture<'a, anyhow::Result<BTreeSet<KnownService>>>;
    /// The errors since a unix second, and their history. Errors: some could not be read.
    fn errors<'a>(&'a self, tenant: &'a TenantId, since: u64) -> BoxFuture<'a, anyhow::Result<ErrorTables>>;
    /// A trace as protobuf.
    fn trace<'a>(&'a self, tenant: &'a TenantId, id: TraceId) -> BoxFuture<'a, Option<Vec<u8>>>;
}

/// The result of [`Host::detect`].
#[derive(Debug, Default)]
pub struct DetectionResult {
    pub run: Run,
    /// The first reason why some spans could not be read.
    pub missing: Option<String>,
}

pub struct Monitor {
    pub files: Files,
    pub(crate) clock: Arc<dyn Clock>,
    /// Unix seconds.
    pub(crate) started: u64,
    term: tokio::sync::Mutex<Option<Arc<Term>>>,
}

impl std::fmt::Debug for Monitor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Monitor").finish_non_exhaustive()
    }
}

impl Monitor {
    pub fn new(files: Files, clock: Arc<dyn Clock>) -> Self {
        Self {
            files,
            started: clock.unix_nanos() / 1_000_000_000,
            clock,
            term: Default::default(),
        }
    }

    /// Unix seconds.
    pub fn now(&self) -> u64 {
        self.clock.unix_nanos() / 1_000_000_000
    }

    /// Detects incidents, unless that is turned off, and applies retention and erasure.
    ///
    /// Errors: the first of any tenant, also of an earlier round if it has not had another turn. The others have had theirs.
    #[boxed::future]
    pub async fn round(&self, host: &dyn Host) -> anyhow::Result<()> {
        let Some(term) = self.term(host).await? else {
            return Ok(());
        };
        let mut outcomes = Vec::new();
        let mut received = BTreeMap::new();
        if host.settings().enabled {
            received = host.received().await;
            term.note_traffic(&received, self.clock.monotonic());
            let rotation = INTERVAL.max(ROUND * received.len().div_ceil(RUNS_MAX) as u32);
            let runs = Vec::from_iter(
                term.due(self.clock.monotonic())
                    .into_iter()
                    .map(|tenant| self.run_on_timer(host, &term, tenant, rotation)),
            );
            outcomes = futures::stream::iter(runs)
                .buffer_unordered(CONCURRENT_RUNS)
                .collect()
                .await;
        }
        let has_run = outcomes.iter().any(Result::is_ok);
        for tenant in term.all() {
            outcomes.push(self.expire_announcements(host, &tenant).await);
            let mut archive = tenant.writer.lock().await;
            if archive.oldest.is_some() || !tenant.journal().is_empty() {
                outcomes.push(
                    self.commit(host, &tenant, &mut archive, Journal::clone(&tenant.journal()))
                        .await,
                );
            }
        }
        outcomes.push(self.review_damaged_files(host, &term).await);
        outcomes.push(self.save_coverage(host, &term, has_run).await);
        outcomes.extend(term.coverage.lock().problem().map(|problem| Err(anyhow!(problem))));
        term.forget_unused(&received, self.now());
        outcomes.into_iter().collect()
    }

    /// A tenant's open incidents; none unless this node leads.
    ///
    /// Errors: the counts or the bucket could not be read. The incidents then stay as they are.
    #[boxed::future]
    pub async fn scrape(
        &self,
        host: &dyn Host,
        id: &TenantId,
        patience: Duration,
    ) -> anyhow::Result<Vec<OpenIncident>> {
        let Some(term) = self.term(host).await? else {
            return Ok(Vec::new());
        };
        let tenant = term.tenant(id);
        let is_fresh = || tenant.schedule.lock().fresh.contains(&self.now());
        if !is_fresh() {
            let mut archive = tenant.writer.lock().await;
            if !is_fresh() {
                let now = self.now();
                self.run(host, &term, &tenant, &mut archive, patience, INTERVAL).await?;
                let mut schedule = tenant.schedule.lock();
                schedule.fresh = now..now + SCRAPE_REUSED_FOR;
                schedule.due = schedule.due.max(self.clock.monotonic() + AFTER_SCRAPE);
            }
        }
        Ok(tenant.journal().open_incidents(id, self.now()))
    }

    /// The open incidents of all tenants as of their last runs; none unless this node leads.
    #[boxed::future]
    pub async fn scrape_all(&self, host: &dyn Host) -> anyhow::Result<BTreeMap<TenantId, Vec<OpenIncident>>> {
        let tenants = self.tenants(host).await?;
        Ok(tenants
            .iter()
            .map(|tenant| {
                (
                    tenant.id.clone(),
                    tenant.journal().open_incidents(&tenant.id, self.now()),
                )
            })
            .collect())
    }

    /// The notice on the damaged files; `None` unless this node leads.
    pub fn damage(&self, host: &dyn Host) -> Option<String> {
        let damaged = host.leading_term().map(|_| self.files.damaged())?;
        let first = &damaged.first()?.key;
        Some(format!(
            "{} damaged files of incidents have been renamed, such as {first}: their records are missing. Delete them to end this notice",
            damaged.len()
        ))
    }

    pub(crate) async fn tenants(&self, host: &dyn Host) -> anyhow::Result<Vec<Arc<Tenant>>> {
        Ok(self.term(host).await?.map(|term| term.all()).unwrap_or_default())
    }

    /// Changes the entry of an incident, if the journal still has it.
    pub(crate) async fn update_entry(
        &self,
        host: &dyn Host,
        tenant: &Tenant,
        id: &str,
        update: impl FnOnce(&mut Entry),
    ) -> anyhow::Result<()> {
        let mut archive = tenant.writer.lock().await;
        let mut journal = Journal::clone(&tenant.journal());
        let mut entries = journal.entries.iter_mut().chain(&mut journal.missing_spans);
        if let Some(entry) = entries.find(|entry| entry.record.id == id) {
            update(entry);
        }
        self.commit(host, tenant, &mut archive, journal).await
    }

    /// Reads the journals once in each term of leadership.
    #[boxed::future]
    async fn term(&self, host: &dyn Host) -> anyhow::Result<Option<Arc<Term>>> {
        let mut known = self.term.lock().await;
        let leading = host.leading_term();
        known.take_if(|term| Some(term.number) != leading);
        if let Some(number) = leading.filter(|_| known.is_none()) {
            let ids = Vec::from_iter(self.files.tenants().await?);
            let recorded_since = self.files.recorded_since().await?;
            let stored = self.files.coverage(self.now()).await?;
            let coverage = stored.clone();
            let term = Term {
                number,
                tenants: Mutex::default(),
                recorded_since: Mutex::new(recorded_since),
                coverage: Mutex::new(coverage.unwrap_or_else(|| Coverage::without_file(recorded_since, self.now()))),
                stored_coverage: Mutex::new(stored.unwrap_or_default()),
            };
            for some in ids.chunks(RUNS_MAX) {
                futures::future::try_join_all(Vec::from_iter(some.iter().map(|id| self.load(term.tenant(id))))).await?;
            }
            *known = Some(Arc::new(term));
        }
        Ok(known.clone())
    }

    async fn load(&self, tenant: Arc<Tenant>) -> anyhow::Result<()> {
        let journal = self.files.journal(&tenant.id, self.now()).await?;
        *tenant.journal.lock() = Arc::new(journal);
        let announcements = self.files.announcements(&tenant.id, self.now()).await?;
        if announcements.is_busy() {
            tenant.schedule.lock().watched_until = self.clock.monotonic() + WATCHED_FOR;
        }
        *tenant.announcements.lock().await = announcements;
        // An archive that seems expired is read by the next commit.
        tenant.writer.lock().await.oldest = Some(0);
        Ok(())
    }

    /// A damaged file may hold any text, so it goes with the spans of its time, and when an erasure may concern it.
    async fn review_damaged_files(&self, host: &dyn Host, term: &Term) -> anyhow::Result<()> {
        if self.files.damaged().is_empty() {
            return Ok(());
        }
        for file in self.files.damaged() {
            let Some(tenant) = &file.tenant else { continue };
            term.coverage.lock().note_loss(tenant, file.found);
            let policy = host.policy(tenant);
            let may_be_erased = !policy.erase.is_empty() && (!policy.matched.is_empty() || policy.thinned_before > 0);
            if may_be_erased || file.found < policy.expired_before {
                self.files.delete_damaged(&file).await?;
            }
        }
        // A user may have deleted one.
        self.files.tenants().await.map(drop)
    }

    async fn save_coverage(&self, host: &dyn Host, term: &Term, has_run: bool) -> anyhow::Result<()> {
        let expired_before = |tenant: &TenantId| host.policy(tenant).expired_before;
        term.coverage.lock().prune(self.now(), expired_before);
        let coverage = term.coverage.lock().clone();
        if coverage != *term.stored_coverage.lock() {
            anyhow::ensure!(host.leading_term() == Some(term.number), "the leader has changed");
            self.files.save_coverage(&coverage).await?;
            *term.stored_coverage.lock() = coverage;
        }
        let is_enabled = host.settings().enabled;
        let is_outdated = term.recorded_since.lock().is_some() != is_enabled;
        if is_outdated && (has_run || !is_enabled) {
            let since = is_enabled.then(|| self.now());
            self.files.save_recorded_since(since).await?;
            *term.recorded_since.lock() = since;
        }
        Ok(())
    }

    /// `rotation` is the time in which every tenant has its turn.
    #[boxed::future]
    async fn run_on_timer(
        &self,
        host: &dyn Host,
        term: &Term,
        tenant: Arc<Tenant>,
        rotation: Duration,
    ) -> anyhow::Result<()> {
        let mut archive = tenant.writer.lock().await;
        tenant.schedule.lock().due = self.clock.monotonic() + INTERVAL;
        let now = self.now();
        let outcome = self.run(host, term, &tenant, &mut archive, PATIENCE, rotation).await;
        outcome.map_err(|error| error.context(format!("tenant {}", tenant.id)))?;
        tenant.schedule.lock().fresh = now..now + rotation.as_secs() * 3 / 2;
        drop(archive);
        let announced = self.announce_errors(host, &tenant).await;
        announced.map_err(|error| error.context(format!("new errors of tenant {} are not announced yet", tenant.id)))
    }

    /// Runs detection, and notes the attempt in the coverage.
    #[boxed::future]
    async fn run(
        &self,
        host: &dyn Host,
        term: &Term,
        tenant: &Tenant,
        archive: &mut ArchiveState,
        patience: Duration,
        rotation: Duration,
    ) -> anyhow::Result<()> {
        let mut attempt = Attempt {
            time: self.now(),
            rotation: rotation.as_secs(),
            is_success: false,
            has_baseline: false,
            problem: None,
        };
        let outcome = async {
            let mut journal = Journal::clone(&tenant.journal());
            journal.enforce(&host.policy(&tenant.id), attempt.time);
            let DetectionResult { run, missing } = host.detect(&tenant.id, journal.watch.clone(), patience).await?;
            anyhow::ensure!(!run.is_blind, missing.unwrap_or_default());
            journal.record(&tenant.id, run.watch, attempt.time);
            let records = journal.entries.iter_mut().map(|entry| &mut entry.record);
            let adding = records.map(|record| add_examples(host, &tenant.id, record));
            tokio::time::timeout(EXAMPLE_TIMEOUT, futures::future::join_all(Vec::from_iter(adding)))
                .await
                .ok();
            self.commit(host, tenant, archive, journal).await?;
            attempt.is_success = true;
            attempt.has_baseline = run.has_baseline;
            attempt.problem = missing.map(|reason| format!("detection runs without some spans: {reason}"));
            Ok(())
        };
        let outcome = outcome.await;
        if let Err(error) = &outcome {
            attempt.problem = Some(format!("detection cannot run: {error:#}"));
        }
        term.coverage.lock().note(&tenant.id, attempt);
        outcome
    }

    /// Stores a journal under the tenant's policy, if it differs from the stored one, and archives its finished records.
    #[boxed::future]
    async fn commit(
        &self,
        host: &dyn Host,
        tenant: &Tenant,
        state: &mut ArchiveState,
        mut journal: Journal,
    ) -> anyhow::Result<()> {
        anyhow::ensure!(host.leading_term() == Some(tenant.term), "the leader has changed");
        let policy = host.policy(&tenant.id);
        journal.enforce(&policy, self.now());
        let settings = host.settings();
        let receivers = Vec::from_iter(settings.receivers_for(tenant.id.as_str(), Topic::Incidents));
        for entry in &mut journal.entries {
            entry.route(&receivers, self.now());
        }
        let receivers = settings.receivers_for(tenant.id.as_str(), Topic::MissingSpans);
        journal.route_missing_spans(&Vec::from_iter(receivers), self.now());
        let finished = journal.take_finished(self.now());
        let is_rule_applicable = policy.is_searched || !policy.matched.is_empty();
        let has_other_rules = state.erase_hashes != policy.applied_after(&state.erase_hashes)
            || (is_rule_applicable && policy.has_new_rule(&state.erase_hashes));
        let is_outdated = |oldest: u64| oldest < policy.expired_before.max(1) || has_other_rules;
        if !finished.is_empty() || state.oldest.is_some_and(is_outdated) {
            let stored = self.files.archive(&tenant.id, self.now()).await?;
            let mut archive = stored.clone();
            archive.add(finished);
            archive.enforce(&policy);
            let stays_empty = archive.records.is_empty() && stored.records.is_empty();
            if archive != stored && !stays_empty {
                self.files.save_archive(&tenant.id, &archive).await?;
            }
            *state = ArchiveState {
                oldest: archive.records.last().map(|record| record.start),
                erase_hashes: archive.erase_hashes,
            };
        }
        let stored = tenant.journal();
        let is_unchanged = journal == *stored || (journal.is_empty() && stored.is_empty());
        if !is_unchanged {
            self.files.save_journal(&tenant.id, &journal).await?;
            *tenant.journal.lock() = Arc::new(journal);
        }
        Ok(())
    }
}

/// Fetches the traces of an open record that lacks them.
async fn add_examples(host: &dyn Host, tenant: &TenantId, record: &mut Record) {
    let traces = record.cause.traces.clone();
    for (is_affected, id) in [(true, traces.new), (false, traces.old)] {
        let is_known = record.examples.iter().any(|known| known.is_affected == is_affected);
        if record.state == State::Open
            && !is_known
            && let Some(parsed) = TraceId::parse_hex(&id)
            && let Some(encoded) = host.trace(tenant, parsed).await
            && let Ok(trace) = Trace::decode(&*encoded)
        {
            record.examples.extend(Example::of(&id, is_affected, &trace));
            if is_affected {
                record.exception = Exception::of(&trace, &record.cause);
            }
        }
    }
}

#[cfg(test)]
mod tests;
