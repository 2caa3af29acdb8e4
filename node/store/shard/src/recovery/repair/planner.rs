//! The leader's part of repair: finds the objects, hands them out in jobs, and keeps the hold and the record of a restore.
//!
//! Its state is in memory. A new leader reads the [`RestoreRecord`], the marks of damage and, during a restore, the bucket's listing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use catalog::ObjectId;
use futures::TryStreamExt as _;
use model::Clock;
use parking_lot::Mutex;

use super::Fallback;
use super::wanted::{Loss, Wanted};
use crate::cataloging::catalog_client::CatalogClient;
use crate::error::Result;
use crate::housekeeping::{HousekeepingMetrics, count};
use crate::jobs::{JobFailure, JobOutput, JobRunner, JobSpec};
use crate::recovery::backup::Hold;
use crate::recovery::restore::RestoreRecord;
use crate::store::transfer::marks::{Mark, marked_objects};
use crate::store::transfer::{Fault, MendOutcome};
use crate::store::{Store, object_of};

const LOSSES_NAMED_MAX: usize = 3;
/// A backup that does not answer must not hold up the plan.
const HOLD_TIMEOUT: Duration = Duration::from_secs(10);

pub struct RepairsOptions {
    pub store: Store,
    pub catalog: Arc<dyn CatalogClient>,
    /// `None` without a backup: only the record of a restore is reported then.
    pub fallback: Option<Arc<Fallback>>,
    pub cluster: u128,
    pub clock: Arc<dyn Clock>,
    /// The time between two listings of the marks that other processes have set.
    pub marks_interval: Duration,
    pub metrics: Arc<HousekeepingMetrics>,
}

/// Plans repairs. Every node has one, which passes on the damage that its reads find.
#[derive(Debug)]
pub struct Repairs {
    options: RepairsOptions,
    is_listing_due: AtomicBool,
    /// `None` unless this node leads and has read the record of the restore.
    state: Mutex<Option<State>>,
}

#[derive(Debug, Default)]
struct State {
    restore: Option<RestoreRecord>,
    wanted: Wanted,
    marked: BTreeSet<ObjectId>,
    /// When the marks were last listed.
    marks_listed: Option<Duration>,
    /// When the hold was last renewed.
    held: Option<Duration>,
    repaired_unix_nanos: Option<u64>,
}

/// The state of repairs, as the leader reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// `None` if the cluster was not restored.
    pub restore: Option<RestoreRecord>,
    pub objects_left: usize,
    pub bytes_left: u64,
    /// The objects left whose last attempt has failed.
    pub objects_failed: usize,
    /// The failed objects that the bucket has no damaged copy of.
    pub objects_missing: usize,
    /// Whether an object that is left may still come back whole.
    pub is_under_way: bool,
    /// The first few failed objects.
    pub losses: Vec<Loss>,
    /// When an object was last copied, apart from those of a restore.
    pub repaired_unix_nanos: Option<u64>,
}

/// The objects of one job.
#[derive(Debug)]
pub struct RepairReservation(Vec<ObjectId>);

impl std::fmt::Debug for RepairsOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RepairsOptions").finish_non_exhaustive()
    }
}

impl State {
    fn is_restoring(&self) -> bool {
        self.restore.as_ref().is_some_and(|restore| !restore.is_finished)
    }

    fn is_under_way(&self) -> bool {
        self.wanted.faults().any(|fault| fault.is_none_or(Fault::is_temporary))
    }
}

impl Repairs {
    pub fn new(options: RepairsOptions) -> Self {
        Self {
            options,
            is_listing_due: AtomicBool::new(false),
            state: Mutex::default(),
        }
    }

    pub fn has_backup(&self) -> bool {
        self.options.fallback.is_some()
    }

    /// Makes the next plan compare the bucket's listing with the catalog.
    pub fn request_listing(&self) {
        self.is_listing_due.store(true, Ordering::Relaxed);
    }

    /// `None` unless this node leads and has a state.
    fn with_state<T>(&self, visit: impl FnOnce(&mut State) -> T) -> Option<T> {
        self.state.lock().as_mut().map(visit)
    }

    /// Errors: those of the bucket. The next call makes up for it.
    #[boxed::future]
    pub async fn plan(&self, is_leader: bool) -> Result<()> {
        let store = &self.options.store;
        let findings = self
            .options
            .fallback
            .iter()
            .flat_map(|fallback| fallback.take_findings());
        let findings = Vec::from_iter(findings);
        let mut has_new_marks = false;
        for (object, fault) in &findings {
            if *fault == Fault::Damaged {
                Mark::Object(*object).set(store).await?;
                has_new_marks = true;
            }
        }
        if !is_leader {
            *self.state.lock() = None;
            return Ok(());
        }
        if self.state.lock().is_none() {
            self.take_over().await?;
        }
        if !self.has_backup() {
            return Ok(());
        }
        if self.is_listing_due.swap(false, Ordering::Relaxed) {
            let absent = self.absent_objects().await.inspect_err(|_| self.request_listing())?;
            self.with_state(|state| state.wanted.add(&self.options.catalog.view(), absent));
        }
        self.read_marks(has_new_marks).await?;
        let view = self.options.catalog.view();
        self.with_state(|state| {
            // The listing of a restore has them all, and a finding may be older than its object's copy.
            if !state.is_restoring() {
                state.wanted.add(&view, findings.into_iter().map(|(object, _)| object));
            }
            state.wanted.refresh(&view, self.options.clock.monotonic());
        });
        self.keep_restore().await
    }

    async fn take_over(&self) -> Result<()> {
        let mut state = State {
            restore: RestoreRecord::read(&self.options.store).await?,
            ..State::default()
        };
        if state.is_restoring() {
            // A new leader may not have applied the whole log yet.
            self.options.catalog.confirmed_view().await?;
            let absent = self.absent_objects().await?;
            state.wanted.add(&self.options.catalog.view(), absent);
        }
        *self.state.lock() = Some(state);
        Ok(())
    }

    /// The objects that the bucket does not have with their full length.
    async fn absent_objects(&self) -> Result<BTreeSet<ObjectId>> {
        let view = self.options.catalog.view();
        let mut absent = BTreeSet::from_iter(view.objects().map(|object| object.id));
        let is_named = |key: &str| object_of(key).is_some_and(|id| view.object(id).is_some());
        let mut listed = self.options.store.list_data(is_named);
        while let Some((key, meta)) = listed.try_next().await? {
            let object = object_of(&key).and_then(|id| view.object(id));
            if let Some(object) = object.filter(|object| object.bytes == meta.size) {
                absent.remove(&object.id);
            }
        }
        Ok(absent)
    }

    async fn read_marks(&self, has_new: bool) -> Result<()> {
        let now = self.options.clock.monotonic();
        let listed = self.with_state(|state| state.marks_listed).flatten();
        if !has_new && listed.is_some_and(|listed| now < listed + self.options.marks_interval) {
            return Ok(());
        }
        let marked = marked_objects(&self.options.store).await?;
        let view = self.options.catalog.view();
        let (marked, obsolete): (BTreeSet<_>, BTreeSet<_>) =
            marked.into_iter().partition(|id| view.object(*id).is_some());
        for object in obsolete {
            Mark::Object(object).remove(&self.options.store).await?;
        }
        self.with_state(|state| {
            state.wanted.add(&view, marked.iter().copied());
            state.marked = marked;
            state.marks_listed = Some(now);
        });
        Ok(())
    }

    /// Holds the snapshot while its objects are needed, and records the end of the restore.
    async fn keep_restore(&self) -> Result<()> {
        let restoring = self.with_state(|state| state.restore.clone().filter(|_| state.is_restoring()));
        let Some(record) = restoring.flatten() else {
            return Ok(());
        };
        let _ = tokio::time::timeout(HOLD_TIMEOUT, self.keep_hold(&record)).await;
        if self.with_state(|state| state.wanted.len()) == Some(0) {
            let record = RestoreRecord {
                is_finished: true,
                ..record
            };
            record.write(&self.options.store).await?;
            tracing::info!(source = record.source, "every block of the restore is copied");
            self.with_state(|state| state.restore = Some(record));
        }
        Ok(())
    }

    async fn keep_hold(&self, record: &RestoreRecord) -> Option<()> {
        let backup = self.options.fallback.as_ref()?.backup().ok()?;
        let hold = Hold {
            snapshot: record.snapshot.filter(|_| backup.location == record.source)?,
            holder: self.options.cluster,
        };
        let now = self.options.clock.monotonic();
        let held = self.with_state(|state| state.held)?;
        if self.with_state(|state| state.is_under_way())? {
            if held.is_none_or(|held| now >= held + Hold::RENEWAL) {
                self.with_state(|state| state.held = Some(now));
                hold.renew(&backup, self.options.clock.unix_nanos()).await;
            }
        } else if held.is_some() || self.with_state(|state| state.wanted.len())? == 0 {
            self.with_state(|state| state.held = None);
            hold.release(&backup).await;
        }
        Some(())
    }

    pub fn has_planned(&self) -> bool {
        self.has_backup() && self.with_state(|state| state.wanted.has_queued()) == Some(true)
    }

    /// Whether objects of a restore wait for their first job.
    pub fn is_restore_waiting(&self) -> bool {
        self.has_backup() && self.with_state(|state| state.is_restoring() && state.wanted.has_untried()) == Some(true)
    }

    /// Reserves the objects with the newest spans.
    pub fn next_planned(&self) -> Option<RepairReservation> {
        let objects = self.with_state(|state| state.wanted.take_job())?;
        (!objects.is_empty()).then_some(RepairReservation(objects))
    }

    /// Has `runner` repair the objects. Those that fail are tried again after a backoff.
    pub async fn repair(&self, reservation: RepairReservation, runner: &dyn JobRunner) {
        let RepairReservation(objects) = reservation;
        let job = JobSpec::Repair {
            objects: objects.clone(),
        };
        let outcomes = runner.run(job).await.and_then(|output| match output {
            JobOutput::Repaired(outcomes) if outcomes.len() == objects.len() => Ok(outcomes),
            _ => Err(JobFailure::unexpected()),
        });
        let outcomes = outcomes.unwrap_or_else(|error| {
            tracing::warn!(error = &error as &dyn std::error::Error, "a repair failed");
            vec![MendOutcome::Failed(Fault::Unreadable(error.with_causes())); objects.len()]
        });
        for (object, mended) in objects.into_iter().zip(outcomes) {
            self.record(object, mended).await;
        }
    }

    async fn record(&self, object: ObjectId, mended: MendOutcome) {
        let RepairsOptions { store, clock, .. } = &self.options;
        if let MendOutcome::Failed(fault) = mended {
            self.with_state(|state| state.wanted.fail(object, fault, clock.monotonic()));
            return;
        }
        if self.with_state(|state| state.marked.remove(&object)) == Some(true) {
            // A mark that stays only causes another verification.
            let _ = Mark::Object(object).remove(store).await;
        }
        self.with_state(|state| {
            state.wanted.remove(object);
            if mended == MendOutcome::Copied && !state.is_restoring() {
                tracing::warn!(object = %object.0, "copied a lost or damaged object back from the backup");
                count(&self.options.metrics.objects_repaired, 1);
                state.repaired_unix_nanos = Some(clock.unix_nanos());
            }
        });
    }

    /// `None` unless this node leads and has planned.
    pub fn progress(&self) -> Option<Progress> {
        self.with_state(|state| {
            let faults = || state.wanted.faults().flatten();
            Progress {
                restore: state.restore.clone(),
                objects_left: state.wanted.len(),
                bytes_left: state.wanted.bytes(),
                objects_failed: faults().count(),
                objects_missing: faults().filter(|fault| **fault != Fault::Damaged).count(),
                is_under_way: state.is_under_way(),
                losses: state.wanted.losses(&self.options.catalog.view(), LOSSES_NAMED_MAX),
                repaired_unix_nanos: state.repaired_unix_nanos,
            }
        })
    }
}
