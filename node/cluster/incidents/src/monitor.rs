//! Runs detection for the tenants that have traffic, and keeps their journals, in memory and in the bucket.
//!
//! A round takes the tenants that have waited longest, up to a fixed number, so its cost does not grow with the tenants. A scrape
//! reads the last result, and runs detection itself only if the timer has none for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use comparison::changes::{Incident, Watch};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use model::{Clock, TenantId, TraceId};
use parking_lot::Mutex;
use settings::incidents::IncidentSettings;

use crate::files::Files;
use crate::journal::{Entry, Journal, Policy, Status};
use crate::record::{Example, Record};

/// The pause between two calls of [`Monitor::round`].
pub const ROUND: Duration = Duration::from_secs(10);
/// The shortest time between two runs for one tenant.
const INTERVAL: Duration = Duration::from_secs(30);
/// The runs of a round. Tenants with an anomaly go first, but leave half of them to the others.
const RUNS_MAX: usize = 60;
const CONCURRENT_RUNS: usize = 2;
/// A sender may begin with a backlog, which looks like a drop in traffic until it has arrived.
const FIRST_RUN_AFTER: Duration = Duration::from_secs(20);
/// A tenant is watched for this long after its last span, so that a drop to no traffic is seen.
const WATCHED_FOR: Duration = Duration::from_secs(30 * 60);
/// The time that a run may spend on reading traces.
const PATIENCE: Duration = Duration::from_secs(20);
const EXAMPLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Scrapes within this many seconds of another's run get its result, so that two Prometheus servers cost as much as one.
const SCRAPE_REUSED_FOR: u64 = 20;
/// The timer leaves a tenant out this soon after a scrape's run.
const AFTER_SCRAPE: Duration = Duration::from_secs(5);

/// The node, as the monitor sees it.
pub trait Host: Sync {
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
    ) -> BoxFuture<'a, anyhow::Result<Watch>>;
    /// A trace as protobuf.
    fn trace<'a>(&'a self, tenant: &'a TenantId, id: TraceId) -> BoxFuture<'a, Option<Vec<u8>>>;
}

pub struct Monitor {
    pub files: Files,
    settings: IncidentSettings,
    clock: Arc<dyn Clock>,
    term: tokio::sync::Mutex<Option<Arc<Term>>>,
}

impl std::fmt::Debug for Monitor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Monitor").finish_non_exhaustive()
    }
}

/// All that the leader knows. Another leader may have written since an earlier term.
struct Term {
    number: u64,
    tenants: Mutex<BTreeMap<TenantId, Arc<Tenant>>>,
    recorded_since: Mutex<Option<u64>>,
}

pub(crate) struct Tenant {
    pub(crate) id: TenantId,
    term: u64,
    /// As it is in the bucket.
    journal: Mutex<Arc<Journal>>,
    /// Held while the journal or the archive is changed.
    writer: tokio::sync::Mutex<ArchiveState>,
    schedule: Mutex<Schedule>,
}

/// Enough of an archive to tell whether a policy changes it.
#[derive(Default)]
struct ArchiveState {
    /// The start of its oldest record; `None` if it has none.
    oldest: Option<u64>,
    erase_hashes: BTreeSet<u64>,
}

/// Durations are of the monotonic clock.
#[derive(Default)]
struct Schedule {
    received: u64,
    watched_until: Duration,
    due: Duration,
    /// The unix seconds in which a scrape gets the last result.
    fresh: std::ops::Range<u64>,
}

impl Tenant {
    pub(crate) fn journal(&self) -> Arc<Journal> {
        Arc::clone(&self.journal.lock())
    }
}

impl Term {
    fn tenant(&self, id: &TenantId) -> Arc<Tenant> {
        let new = || {
            Arc::new(Tenant {
                id: id.clone(),
                term: self.number,
                journal: Mutex::default(),
                writer: Default::default(),
                schedule: Mutex::default(),
            })
        };
        Arc::clone(self.tenants.lock().entry(id.clone()).or_insert_with(new))
    }

    fn all(&self) -> Vec<Arc<Tenant>> {
        self.tenants.lock().values().cloned().collect()
    }

    fn note_traffic(&self, received: &BTreeMap<TenantId, u64>, now: Duration) {
        for (id, &count) in received {
            let tenant = self.tenant(id);
            let mut schedule = tenant.schedule.lock();
            if schedule.received != count {
                if schedule.watched_until <= now && tenant.journal().is_empty() {
                    schedule.due = now + FIRST_RUN_AFTER;
                }
                schedule.received = count;
                schedule.watched_until = now + WATCHED_FOR;
            }
        }
    }

    /// Forgets the tenants that only a scrape has named.
    fn forget_unused(&self, received: &BTreeMap<TenantId, u64>, now: u64) {
        self.tenants.lock().retain(|id, tenant| {
            let has_archive = tenant
                .writer
                .try_lock()
                .map_or(true, |archive| archive.oldest.is_some());
            let is_in_use = Arc::strong_count(tenant) > 1 || tenant.schedule.lock().fresh.contains(&now);
            is_in_use || has_archive || received.contains_key(id) || !tenant.journal().is_empty()
        });
    }

    /// The tenants of this round, those with an anomaly first.
    fn due(&self, now: Duration) -> Vec<Arc<Tenant>> {
        let mut due = self.all();
        due.retain(|tenant| tenant.schedule.lock().due <= now);
        due.sort_by_cached_key(|tenant| tenant.schedule.lock().due);
        let (unwell, healthy): (Vec<_>, Vec<_>) = due.into_iter().partition(|tenant| !tenant.journal().is_empty());
        let watched = Vec::from_iter(
            healthy
                .into_iter()
                .filter(|tenant| now < tenant.schedule.lock().watched_until),
        );
        let unwell_max = RUNS_MAX - watched.len().min(RUNS_MAX / 2);
        unwell
            .into_iter()
            .take(unwell_max)
            .chain(watched)
            .take(RUNS_MAX)
            .collect()
    }
}

impl Monitor {
    pub fn new(files: Files, settings: IncidentSettings, clock: Arc<dyn Clock>) -> Self {
        Self {
            files,
            settings,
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
    /// Errors: the first of any tenant. The others have had their turn.
    #[boxed::future]
    pub async fn round(&self, host: &dyn Host) -> anyhow::Result<()> {
        let Some(term) = self.term(host).await? else {
            return Ok(());
        };
        let mut outcomes = Vec::new();
        let mut received = BTreeMap::new();
        if self.settings.enabled {
            received = host.received().await;
            term.note_traffic(&received, self.clock.monotonic());
            let rotation = INTERVAL.max(ROUND * received.len().div_ceil(RUNS_MAX) as u32);
            let runs = Vec::from_iter(
                term.due(self.clock.monotonic())
                    .into_iter()
                    .map(|tenant| self.run_on_timer(host, tenant, rotation)),
            );
            outcomes = futures::stream::iter(runs)
                .buffer_unordered(CONCURRENT_RUNS)
                .collect()
                .await;
        }
        if !self.settings.enabled || outcomes.iter().any(Result::is_ok) {
            outcomes.push(self.note_coverage(&term).await);
        }
        for tenant in term.all() {
            let mut archive = tenant.writer.lock().await;
            if archive.oldest.is_some() || !tenant.journal().is_empty() {
                outcomes.push(
                    self.commit(host, &tenant, &mut archive, Journal::clone(&tenant.journal()))
                        .await,
                );
            }
        }
        term.forget_unused(&received, self.now());
        outcomes.into_iter().collect()
    }

    /// A tenant's open incidents; none unless this node leads.
    ///
    /// Errors: the counts or the bucket could not be read. The incidents then stay as they are.
    #[boxed::future]
    pub async fn scrape(&self, host: &dyn Host, id: &TenantId, patience: Duration) -> anyhow::Result<Vec<Incident>> {
        let Some(term) = self.term(host).await? else {
            return Ok(Vec::new());
        };
        let tenant = term.tenant(id);
        let is_fresh = || tenant.schedule.lock().fresh.contains(&self.now());
        if !is_fresh() {
            let mut archive = tenant.writer.lock().await;
            if !is_fresh() {
                self.run(host, &tenant, &mut archive, patience, SCRAPE_REUSED_FOR)
                    .await?;
                let mut schedule = tenant.schedule.lock();
                schedule.due = schedule.due.max(self.clock.monotonic() + AFTER_SCRAPE);
            }
        }
        Ok(tenant.journal().watch.open_incidents())
    }

    /// The open incidents of all tenants as of their last runs; none unless this node leads.
    #[boxed::future]
    pub async fn scrape_all(&self, host: &dyn Host) -> anyhow::Result<BTreeMap<TenantId, Vec<Incident>>> {
        let tenants = self.tenants(host).await?;
        Ok(tenants
            .iter()
            .map(|tenant| (tenant.id.clone(), tenant.journal().watch.open_incidents()))
            .collect())
    }

    pub(crate) async fn tenants(&self, host: &dyn Host) -> anyhow::Result<Vec<Arc<Tenant>>> {
        Ok(self.term(host).await?.map(|term| term.all()).unwrap_or_default())
    }

    pub(crate) async fn note_delivery(
        &self,
        host: &dyn Host,
        tenant: &Tenant,
        id: &str,
        receiver: &str,
        status: Status,
    ) -> anyhow::Result<()> {
        let mut archive = tenant.writer.lock().await;
        let mut journal = Journal::clone(&tenant.journal());
        if let Some(entry) = journal.entries.iter_mut().find(|entry| entry.record.id == id) {
            entry.delivered.insert(receiver.to_owned(), Some(status));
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
            let recorded_since = Mutex::new(self.files.recorded_since().await?);
            let term = Term {
                number,
                tenants: Mutex::default(),
                recorded_since,
            };
            let ids = Vec::from_iter(self.files.tenants().await?);
            for some in ids.chunks(RUNS_MAX) {
                futures::future::try_join_all(Vec::from_iter(some.iter().map(|id| self.load(term.tenant(id))))).await?;
            }
            *known = Some(Arc::new(term));
        }
        Ok(known.clone())
    }

    async fn load(&self, tenant: Arc<Tenant>) -> anyhow::Result<()> {
        let journal = self.files.journal(&tenant.id).await?;
        *tenant.journal.lock() = Arc::new(journal);
        // An archive that seems expired is read by the next commit.
        tenant.writer.lock().await.oldest = Some(0);
        Ok(())
    }

    async fn note_coverage(&self, term: &Term) -> anyhow::Result<()> {
        if term.recorded_since.lock().is_some() != self.settings.enabled {
            let since = self.settings.enabled.then(|| self.now());
            self.files.save_recorded_since(since).await?;
            *term.recorded_since.lock() = since;
        }
        Ok(())
    }

    /// `rotation` is the time in which every tenant has its turn.
    #[boxed::future]
    async fn run_on_timer(&self, host: &dyn Host, tenant: Arc<Tenant>, rotation: Duration) -> anyhow::Result<()> {
        let mut archive = tenant.writer.lock().await;
        tenant.schedule.lock().due = self.clock.monotonic() + INTERVAL;
        let outcome = self
            .run(host, &tenant, &mut archive, PATIENCE, rotation.as_secs() * 3 / 2)
            .await;
        outcome.map_err(|error| error.context(format!("tenant {}", tenant.id)))
    }

    #[boxed::future]
    async fn run(
        &self,
        host: &dyn Host,
        tenant: &Tenant,
        archive: &mut ArchiveState,
        patience: Duration,
        fresh_seconds: u64,
    ) -> anyhow::Result<()> {
        let now = self.now();
        let policy = host.policy(&tenant.id);
        let mut journal = Journal::clone(&tenant.journal());
        journal.enforce(&policy, now);
        let watch = host.detect(&tenant.id, journal.watch.clone(), patience).await?;
        let known = journal.entries.len();
        journal.record(
            &tenant.id,
            if policy.erase.is_empty() {
                watch
            } else {
                watch.without_details()
            },
            now,
        );
        let new = Vec::from_iter(
            journal.entries[known..]
                .iter_mut()
                .map(|Entry { record, .. }| add_examples(host, &tenant.id, record)),
        );
        tokio::time::timeout(EXAMPLE_TIMEOUT, futures::future::join_all(new))
            .await
            .ok();
        self.commit(host, tenant, archive, journal).await?;
        tenant.schedule.lock().fresh = now..now + fresh_seconds;
        Ok(())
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
        journal.route(&tenant.id, &self.settings.receivers);
        let finished = journal.take_finished(self.now());
        let is_outdated =
            |oldest: u64| oldest < policy.expired_before.max(1) || state.erase_hashes != policy.erase_hashes();
        if !finished.is_empty() || state.oldest.is_some_and(is_outdated) {
            let stored = self.files.archive(&tenant.id).await?;
            let mut archive = stored.clone();
            archive.add(finished);
            archive.enforce(&policy);
            // Saving an empty archive also deletes a damaged one.
            if archive != stored || archive.records.is_empty() {
                self.files.save_archive(&tenant.id, &archive).await?;
            }
            *state = ArchiveState {
                oldest: archive.records.last().map(|record| record.start),
                erase_hashes: policy.erase_hashes(),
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

async fn add_examples(host: &dyn Host, tenant: &TenantId, record: &mut Record) {
    for is_affected in [true, false] {
        let id = if is_affected {
            &record.cause.traces.new
        } else {
            &record.cause.traces.old
        };
        if let Some(parsed) = TraceId::parse_hex(id)
            && let Some(trace) = host.trace(tenant, parsed).await
        {
            record.examples.extend(Example::of(id, is_affected, &trace));
        }
    }
}

#[cfg(test)]
mod tests;
