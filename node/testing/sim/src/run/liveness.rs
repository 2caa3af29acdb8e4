//! After the scenario the cluster runs for two weeks without an administrator (I16). It is stopped every night, and its tenants
//! change every day. The bucket times out for a day and denies writes for another. Then it gets a quota that is too small, for
//! good. Disks are lost meanwhile.
//!
//! Liveness: flushes resume, expired data leaves the bucket within [`OVERDUE_DAYS_MAX`], and no collection grows with the days.
//! Safety: the newest checkpoint lacks no object, every upload is announced (I8), and no span goes before its time (I13).

use std::sync::Arc;

use anyhow::Context as _;
use backend::querier::{Consistency, TraceQuery, TraceSources};
use consensus::ring::RingView;
use futures::FutureExt as _;
use model::{Clock as _, TenantId};
use settings::Period;
use shard::cataloging::catalog_checkpoint::read_newest;
use shard::store::Store;
use tokio::sync::oneshot;

use super::orphans::STEP_MILLIS;
use super::{Run, SETTLE_MILLIS};
use crate::bucket::UploadFault;
use crate::machine::{Machine, Request};
use crate::spans::Trace;

const DAYS: u64 = 14;
const DAY_OF_TIMEOUTS: u64 = 1;
const DAY_OF_DENIALS: u64 = 2;
/// From this day on, the quota leaves no free space in the morning, unless the bucket is below [`QUOTA_BYTES_MIN`].
const FIRST_DAY_OF_QUOTA: u64 = 3;
/// The reserve and about a day of blocks.
const QUOTA_BYTES_MIN: u64 = 400 << 10;
/// The wall clocks advance in steps of [`STEP_MILLIS`]. The cluster runs for the first ones of each day.
const STEPS_A_DAY: u64 = 26;
const WORKING_STEPS: u64 = 6;
/// The running time of a step, beyond that which the ring's time takes to follow.
const STEP_RUNS_MILLIS: u64 = 2_000;
/// Longer than a working day runs, and shorter than two.
const LARGE_DROP_WAIT: Period = Period::secs(24);
const RETENTION_DAYS: u64 = 1;
/// A block may miss one wait and have the next, of two days each. Its object goes that evening or the next day.
const OVERDUE_DAYS_MAX: u64 = 5;
const TENANTS_A_DAY: u64 = 3;
/// How long the uploads of jobs go on timing out after the last flush of their day: many times `compaction.interval`.
const TIMEOUTS_MILLIS: u64 = 180_000;
/// Above the batches of the scenario.
const FIRST_BATCH: u64 = 1 << 20;
const DAY_NANOS: u64 = 24 * 3_600 * 1_000_000_000;

/// An acknowledged batch.
struct Stored {
    batch: u64,
    tenant: TenantId,
    unix_nanos: u64,
}

#[derive(Default)]
struct History {
    batches_sent: u64,
    stored: Vec<Stored>,
    /// The time of the newest span that a block has had.
    flushed_unix_nanos: u64,
}

impl Run {
    pub(super) fn run_unattended(&mut self) -> anyhow::Result<()> {
        let limits = settings::parse(&format!("limits: {{defaults: {{retention: {RETENTION_DAYS}d}}}}"))?.limits;
        for machine in &mut self.machines {
            let settings = &mut machine.environment.settings;
            settings.limits = limits.clone();
            settings.flush.tail_age = Period::secs(1);
            settings.compaction.interval = Period::secs(1);
            settings.retention.interval = Period::secs(1);
            settings.retention.large_drop_wait = LARGE_DROP_WAIT;
            // More than the steps of a working day, and less than a night.
            settings.retention.clock_jump_max = Period::hours(12);
        }
        let mut history = History::default();
        for day in 0..DAYS {
            if !self.is_over() {
                self.work_for_a_day(day, &mut history)?;
            }
        }
        if !self.bucket.was_too_full_for_a_checkpoint() {
            self.world
                .record_violation("harness: the bucket was never too full for a checkpoint");
        }
        Ok(())
    }

    fn work_for_a_day(&mut self, day: u64, history: &mut History) -> anyhow::Result<()> {
        self.world.note("scenario", &format!("day {day} begins"));
        let morning = i64::try_from(day * STEPS_A_DAY)?;
        for machine in &self.machines {
            machine.clock.set_skew(morning * STEP_MILLIS);
        }
        self.restart_all()?;
        self.until("the nodes open", SETTLE_MILLIS, |run| {
            run.machines.iter().all(|machine| machine.observer().is_some())
        })?;
        self.step_clocks(morning)?;
        if day == FIRST_DAY_OF_QUOTA {
            // The denials have spent the reserve, and a quota that leaves no room for one needs an administrator.
            self.bucket.set_upload_fault(None);
            self.wait(STEP_RUNS_MILLIS)?;
        }
        match day {
            DAY_OF_TIMEOUTS => self.time_jobs_out(day, history)?,
            DAY_OF_DENIALS => self.bucket.set_upload_fault(Some(UploadFault::Denied)),
            FIRST_DAY_OF_QUOTA.. => self.bucket.set_upload_fault(Some(UploadFault::Quota {
                bytes: self.bucket.used_bytes().max(QUOTA_BYTES_MIN),
                is_reached: false,
            })),
            _ => {}
        }
        for step in 1..=WORKING_STEPS {
            self.send_for_each_tenant(day, history)?;
            self.step_clocks(morning + i64::try_from(step)?)?;
            self.wait(STEP_RUNS_MILLIS)?;
            let Some(ring) = self.newest_ring() else { continue };
            let newest = ring
                .state
                .catalog
                .view()
                .blocks()
                .map(|block| block.max_unix_nanos)
                .max();
            history.flushed_unix_nanos = history.flushed_unix_nanos.max(newest.unwrap_or(0));
            self.check_checkpoint(&ring)?;
            self.check_collections(&ring);
        }
        if day == DAY_OF_TIMEOUTS {
            self.wait(TIMEOUTS_MILLIS)?;
            self.check_collections(&*self.newest_ring().context("no node is open")?);
        }
        self.check_objects()?;
        self.check_nothing_is_overdue(history);
        self.check_oldest_retained_span(history)?;
        if day.is_multiple_of(4) {
            self.lose_a_disk(day)?;
        }
        Ok(())
    }

    /// Flushes enough blocks for merges and rollups, whose uploads then fail for a long time.
    fn time_jobs_out(&mut self, day: u64, history: &mut History) -> anyhow::Result<()> {
        self.bucket.set_upload_fault(Some(UploadFault::JobsTimeOut));
        for _ in 0..5 {
            self.send_for_each_tenant(day, history)?;
            self.wait(1_500)?;
        }
        Ok(())
    }

    fn lose_a_disk(&mut self, day: u64) -> anyhow::Result<()> {
        let place = usize::try_from(day)? % self.machines.len();
        let may_lose = self.machines.len() >= 3 && self.is_settled();
        if let Some(observer) = self.machines[place].observer().filter(|_| may_lose) {
            self.lost.push(observer.node());
            self.machines[place].wipe()?;
        }
        Ok(())
    }

    fn now_unix_nanos(&self) -> u64 {
        self.machines[0].clock.unix_nanos()
    }

    pub(super) fn newest_ring(&self) -> Option<Arc<RingView>> {
        let rings = self
            .machines
            .iter()
            .filter_map(Machine::observer)
            .map(|observer| observer.ring());
        rings.max_by_key(|ring| ring.applied)
    }

    /// Submits a request, and returns its answer; `None` if there is none in time.
    fn call<T>(&mut self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> anyhow::Result<Option<T>> {
        let (done, mut answer) = oneshot::channel();
        self.machines[0].submit(request(done));
        for _ in 0..1_000 {
            self.wait(20)?;
            if let Ok(answer) = answer.try_recv() {
                return Ok(Some(answer));
            }
        }
        Ok(None)
    }

    fn send_for_each_tenant(&mut self, day: u64, history: &mut History) -> anyhow::Result<()> {
        for number in day * TENANTS_A_DAY..(day + 1) * TENANTS_A_DAY {
            let sent = Stored {
                batch: FIRST_BATCH + history.batches_sent,
                tenant: TenantId::new(&format!("team-{number}"))?,
                unix_nanos: self.now_unix_nanos(),
            };
            history.batches_sent += 1;
            let tenant = sent.tenant.clone();
            let body = self.clients.spans.request_at(sent.batch, sent.unix_nanos).into();
            let outcome = self.call(|done| Request::Ingest { tenant, body, done })?;
            if outcome.is_some_and(|outcome| outcome.is_ok_and(|outcome| outcome.rejected_spans == 0)) {
                history.stored.push(sent);
            }
        }
        Ok(())
    }

    /// A rebuild finds every object that the newest checkpoint names.
    fn check_checkpoint(&self, ring: &RingView) -> anyhow::Result<()> {
        let store = Store::new(Arc::new(self.bucket.objects().fork()), "".into());
        let newest = read_newest(&store, ring.state.cluster).now_or_never();
        let newest = newest.context("the in-memory store never blocks")??;
        let listing = self.bucket.listing();
        for object in newest.iter().flat_map(|newest| newest.catalog.view().objects()) {
            if !listing.iter().any(|found| found.location.as_ref() == &*object.path) {
                let violation = format!("I8 the newest checkpoint names {}, which is deleted", object.path);
                self.world.record_violation(violation);
            }
        }
        Ok(())
    }

    /// Each bound is below what [`DAYS`] days would leave if nothing were removed.
    fn check_collections(&self, ring: &RingView) {
        let state = &ring.state;
        let catalog = state.catalog.view();
        // The tenants of the scenario, and those of each day whose spans may still wait for a flush or for their deletion.
        let tenants_max = 2 + TENANTS_A_DAY * (RETENTION_DAYS + OVERDUE_DAYS_MAX + 2);
        let listing = self.bucket.listing();
        let of_catalog = listing
            .iter()
            .filter(|object| object.location.as_ref().starts_with("catalog/"));
        let sizes = [
            ("nodes", state.nodes.len(), self.machines.len() as u64 + 1),
            ("leases", state.leases.iter().count(), self.machines.len() as u64 + 1),
            ("records in the ring", state.tenants.len(), tenants_max),
            ("tenants with blocks", catalog.tenants().count(), tenants_max),
            ("announcements", catalog.announced_count(), 100),
            ("objects of checkpoints and the reserve", of_catalog.count(), 50),
        ];
        self.world
            .note("sizes", &format!("{sizes:?}, {} bytes", self.bucket.used_bytes()));
        for (what, size, max) in sizes {
            if size as u64 > max {
                self.world
                    .record_violation(format!("I16 there are {size} {what}, more than {max}"));
            }
        }
    }

    fn check_nothing_is_overdue(&self, history: &History) {
        let days_since = |unix_nanos: u64| self.now_unix_nanos().saturating_sub(unix_nanos) / DAY_NANOS;
        // An object is named after its spans have ended.
        let objects = self.bucket.listing().into_iter();
        let named = objects.filter_map(|found| Store::object_of_key(found.location.as_ref()));
        let oldest_days = named.map(|object| days_since(object.0.unix_millis() * 1_000_000)).max();
        let unflushed_days = days_since(history.flushed_unix_nanos);
        self.world
            .note("ages", &format!("objects {oldest_days:?}, last flush {unflushed_days}"));
        if oldest_days >= Some(RETENTION_DAYS + OVERDUE_DAYS_MAX) {
            let violation = format!("I16 an object is still in the bucket {OVERDUE_DAYS_MAX} days after it expired");
            self.world.record_violation(violation);
        }
        if unflushed_days >= RETENTION_DAYS + OVERDUE_DAYS_MAX {
            let violation = format!("I16 no span of the last {unflushed_days} days is flushed");
            self.world.record_violation(violation);
        }
    }

    fn check_oldest_retained_span(&mut self, history: &History) -> anyhow::Result<()> {
        // With a minute for the query.
        let retained_from = self.now_unix_nanos() + 60_000_000_000 - RETENTION_DAYS * DAY_NANOS;
        let Some(oldest) = history.stored.iter().find(|stored| stored.unix_nanos > retained_from) else {
            self.world.record_violation("I16 no span was accepted for a day");
            return Ok(());
        };
        let query = TraceQuery {
            view: None,
            tenants: Arc::from([oldest.tenant.clone()]),
            consistency: Consistency::Strict,
            trace_id: self.clients.spans.trace_id(Trace::Own(oldest.batch)),
            window: None,
            sources: TraceSources::All,
            bytes_max: u64::MAX,
            pick: None,
        };
        let answer = self.call(|done| Request::Trace { query, done })?;
        if !answer.is_some_and(|answer| answer.is_ok_and(|answer| !answer.trace.is_empty())) {
            let violation = format!("I13 batch {} is not found within its retention", oldest.batch);
            self.world.record_violation(violation);
        }
        Ok(())
    }
}
