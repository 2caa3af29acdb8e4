//! The leader's tenants, and whose turn it is.
//!
//! A round takes the tenants that have waited longest, up to a fixed number, so its cost does not grow with the tenants.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::TenantId;
use parking_lot::Mutex;

use crate::announcements::Announcements;
use crate::announcer::Errors;
use crate::coverage::Coverage;
use crate::journal::Journal;
use crate::policy::AppliedEraseRules;

/// The pause between two calls of [`crate::Monitor::round`].
pub const ROUND: Duration = Duration::from_secs(10);
/// The runs of a round. Tenants with an anomaly go first, but leave half of them to the others.
pub(crate) const RUNS_MAX: usize = 60;
/// A sender may begin with a backlog, which looks like a drop in traffic until it has arrived.
const FIRST_RUN_AFTER: Duration = Duration::from_secs(20);
/// A tenant is watched for this long after its last span, so that a drop to no traffic is seen.
pub(crate) const WATCHED_FOR: Duration = Duration::from_secs(30 * 60);

/// All that the leader knows. Another leader may have written since an earlier term.
pub(crate) struct Term {
    pub(crate) number: u64,
    pub(crate) tenants: Mutex<BTreeMap<TenantId, Arc<Tenant>>>,
    pub(crate) recorded_since: Mutex<Option<u64>>,
    pub(crate) coverage: Mutex<Coverage>,
    /// As it is in the bucket.
    pub(crate) stored_coverage: Mutex<Coverage>,
}

pub(crate) struct Tenant {
    pub(crate) id: TenantId,
    pub(crate) term: u64,
    /// As it is in the bucket.
    pub(crate) journal: Mutex<Arc<Journal>>,
    /// Held while the journal or the archive is changed.
    pub(crate) writer: tokio::sync::Mutex<ArchiveState>,
    /// As they are in the bucket. Held while they are changed.
    pub(crate) announcements: tokio::sync::Mutex<Announcements>,
    /// By receiver.
    pub(crate) errors: Mutex<BTreeMap<String, Arc<Errors>>>,
    pub(crate) schedule: Mutex<Schedule>,
}

/// Enough of an archive to tell whether a policy changes it.
#[derive(Default)]
pub(crate) struct ArchiveState {
    /// The start of its oldest record; `None` if it has none.
    pub(crate) oldest: Option<u64>,
    pub(crate) erase_hashes: AppliedEraseRules,
}

/// Durations are of the monotonic clock.
#[derive(Default)]
pub(crate) struct Schedule {
    received: u64,
    pub(crate) watched_until: Duration,
    pub(crate) due: Duration,
    /// The unix seconds in which a scrape gets the last result.
    pub(crate) fresh: std::ops::Range<u64>,
}

impl Tenant {
    pub(crate) fn journal(&self) -> Arc<Journal> {
        Arc::clone(&self.journal.lock())
    }

    /// Whether detection has run for it in this term.
    pub(crate) fn has_run(&self) -> bool {
        !self.schedule.lock().fresh.is_empty()
    }

    /// Whether it has sent spans, and waits for its first run.
    pub(crate) fn is_new(&self) -> bool {
        let has_spans = self.schedule.lock().received > 0;
        has_spans && !self.has_run()
    }
}

impl Term {
    pub(crate) fn tenant(&self, id: &TenantId) -> Arc<Tenant> {
        let new = || {
            Arc::new(Tenant {
                id: id.clone(),
                term: self.number,
                journal: Mutex::default(),
                writer: Default::default(),
                announcements: Default::default(),
                errors: Mutex::default(),
                schedule: Mutex::default(),
            })
        };
        Arc::clone(self.tenants.lock().entry(id.clone()).or_insert_with(new))
    }

    pub(crate) fn all(&self) -> Vec<Arc<Tenant>> {
        self.tenants.lock().values().cloned().collect()
    }

    pub(crate) fn note_traffic(&self, received: &BTreeMap<TenantId, u64>, now: Duration) {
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
    pub(crate) fn forget_unused(&self, received: &BTreeMap<TenantId, u64>, now: u64) {
        self.tenants.lock().retain(|id, tenant| {
            let has_archive = tenant
                .writer
                .try_lock()
                .map_or(true, |archive| archive.oldest.is_some());
            let is_in_use = Arc::strong_count(tenant) > 1 || tenant.schedule.lock().fresh.contains(&now);
            let has_announcements = tenant.announcements.try_lock().map_or(true, |all| !all.is_empty());
            is_in_use || has_archive || has_announcements || received.contains_key(id) || !tenant.journal().is_empty()
        });
    }

    /// The tenants of this round, those with an anomaly first.
    pub(crate) fn due(&self, now: Duration) -> Vec<Arc<Tenant>> {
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
