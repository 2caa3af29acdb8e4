//! After the scenario a trace is erased, and then all blocks are thinned, while twenty leaders of the ring are killed.
//!
//! I15: once every node reports erasure as done, no object and no log holds the trace. Before `thin_after` everything else is
//! there; afterwards the kept traces are whole, and summaries still count every span. A trace that matches only
//! while it is incomplete stays, and so does history during its wait.

use anyhow::Context as _;
use futures::{FutureExt as _, TryStreamExt as _};
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use settings::Period;
use shard::recovery::fsck::absence::SecretSearch;
use wal::sim_vfs::Crash;

use super::{FLUSH_MILLIS, RECOVER_MILLIS, Run, SETTLE_MILLIS};
use crate::machine::Machine;
use crate::spans::{Spans, Trace};

const KILLS_PER_PHASE: u64 = 10;
/// Clock steps until a killed leader's upload is garbage collected, plus a margin.
const STEPS_MAX: i64 = 24;
/// Traces with a span of a batch below this number are kept.
const KEPT_BATCHES: u64 = 13;

impl Run {
    pub(super) fn erase_and_thin(&mut self) -> anyhow::Result<()> {
        self.send_a_trace_slowly()?;
        // Without merges the newest blocks stay in objects of both tenants.
        self.restart_with("{}")?;
        self.query_all(false)?;
        self.clients.rate_per_mille = 50;
        self.wait(2_000)?;
        self.clients.rate_per_mille = 0;
        self.until("the leak is in blocks", RECOVER_MILLIS + FLUSH_MILLIS, |run| {
            run.clients.all_stored()
                && run
                    .stored_in_blocks()
                    .is_some_and(|spans| spans >= run.clients.stored_spans())
        })?;
        let batch = self.clients.tally.sent - 20;
        let (leak, spans) = (Trace::Own(batch), self.clients.spans);
        let secret = spans.span(batch, 1).span_id;
        anyhow::ensure!(
            self.is_over() || self.holds(&secret)?,
            "the search for the secret does not find it before the erasure"
        );

        self.world.note("scenario", "a trace is erased");
        let (tenant, trace) = (spans.tenant_of(batch), spans.trace_id(leak));
        let keep = format!("keep: ['{{ span.sim.batch < {KEPT_BATCHES} }}']");
        self.restart_with(&format!(
            "{{tenants: {{{tenant}: {{thin_after: 10d, {keep}, erase: ['{{ trace:id = \"{trace}\" }}']}}}}}}"
        ))?;
        self.clients.erased.insert(leak);
        self.clients.may_be_removed.insert(leak);
        self.kill_leaders()?;
        let mut steps = 0;
        while !self.is_erased() && !self.is_over() {
            self.wait(10_000)?;
            steps += 1;
            self.step_clocks(steps)?;
            if steps == STEPS_MAX {
                self.world.record_violation("I7 erasure does not end".to_owned());
            }
        }
        if self.holds(&secret)? {
            self.world
                .record_violation("I15 erasure is reported as done, and the span is still stored".to_owned());
        }
        self.query_all(false)?;

        self.world.note("scenario", "blocks are thinned");
        for more in 1..=2 {
            self.step_clocks(steps + more)?;
        }
        // Without its entry the tenant would keep its last policy.
        let thinning = format!("{{defaults: {{thin_after: 1h, {keep}}}, tenants: {{{tenant}: {{}}}}}}");
        self.restart_with(&thinning)?;
        let others = self
            .clients
            .traces()
            .into_iter()
            .filter(|trace| Spans::batches_of(*trace).start >= KEPT_BATCHES);
        self.clients.may_be_removed.extend(others);
        self.kill_leaders()?;
        self.until("all blocks are thinned", SETTLE_MILLIS, |run| {
            run.machines.iter().filter_map(Machine::observer).all(|observer| {
                let ring = observer.ring();
                let mut blocks = ring
                    .state
                    .catalog
                    .view()
                    .tenants()
                    .flat_map(|(_, blocks)| blocks.iter());
                blocks.all(|record| record.extent.is_thinned)
            })
        })?;
        self.check_objects()?;
        self.query_all(false)?;

        self.world.note("scenario", "history arrives, and waits");
        // The spans of every batch have the times of the run's start.
        self.send_batches(5)?;
        self.wait(FLUSH_MILLIS)?;
        self.restart_waiting(&thinning, Period::days(1))?;
        for more in 3..=4 {
            self.step_clocks(steps + more)?;
        }
        self.wait(5_000)?;
        self.query_all(false)
    }

    /// Sends a trace that matches `erase` until its last batch has arrived.
    fn send_a_trace_slowly(&mut self) -> anyhow::Result<()> {
        self.world.note("scenario", "an incomplete trace matches");
        let (spans, [current, _]) = (self.clients.spans, Spans::traces_of(self.clients.tally.sent));
        let first = Spans::batches_of(current).end;
        let [trace, _] = Spans::traces_of(first);
        self.send_batches(first - self.clients.tally.sent)?;
        let (id, whole) = (spans.trace_id(trace), spans.of_trace(trace).len());
        self.restart_with(&format!(
            "{{defaults: {{erase: ['{{ trace:id = \"{id}\" }} | count() < {whole}']}}}}"
        ))?;
        self.send_batches(1)?;
        self.wait(FLUSH_MILLIS + 20_000)?;
        self.send_batches(Spans::batches_of(trace).end - first - 1)
    }

    fn send_batches(&mut self, count: u64) -> anyhow::Result<()> {
        for _ in 0..count {
            self.clients.send_next(&self.machines);
        }
        self.until("the batches are stored", RECOVER_MILLIS, |run| run.clients.all_stored())
    }

    fn restart_with(&mut self, limits: &str) -> anyhow::Result<()> {
        self.restart_waiting(limits, Period::secs(0))
    }

    fn restart_waiting(&mut self, limits: &str, large_drop_wait: Period) -> anyhow::Result<()> {
        let limits = settings::parse(&format!("limits: {limits}"))?.limits;
        for settings in self
            .machines
            .iter_mut()
            .map(|machine| &mut machine.environment.settings)
        {
            settings.limits = limits.clone();
            (settings.compaction.enabled, settings.compaction.interval) = (false, Period::secs(1));
            let retention = &mut settings.retention;
            (retention.interval, retention.large_drop_wait) = (Period::secs(1), large_drop_wait);
            // The clocks are moved on purpose.
            (retention.delete_grace, retention.clock_jump_max) = (Period::hours(1), Period::days(2));
        }
        self.restart_all()?;
        self.until(
            "the cluster settles with the new rules",
            SETTLE_MILLIS,
            Self::is_settled,
        )
    }

    /// Each leader lives a little longer than the one before, so that they die in different steps of their work.
    fn kill_leaders(&mut self) -> anyhow::Result<()> {
        let leads = |machine: &Machine| {
            machine
                .observer()
                .is_some_and(|observer| observer.ring_group().leadership.is_leader)
        };
        for kill in 0..KILLS_PER_PHASE {
            self.until("the ring has a leader", SETTLE_MILLIS, |run| {
                run.machines.iter().any(leads)
            })?;
            self.wait(600 + 330 * kill)?;
            for leader in self.machines.iter_mut().filter(|machine| leads(machine)) {
                leader.crash(Crash::Torn);
            }
        }
        self.until("the cluster settles", SETTLE_MILLIS, |run| {
            run.is_settled() && run.machines.iter().any(leads)
        })?;
        self.wait(15_000)
    }

    /// The operator's rule for the condition `Erased`.
    fn is_erased(&self) -> bool {
        let output: Option<Vec<_>> = self.machines.iter().map(Machine::erased).collect();
        output.is_some_and(|output| {
            output.iter().all(|(is_done, _)| *is_done) && output.iter().any(|(_, of_bucket)| *of_bucket)
        })
    }

    /// Whether an object of the bucket or a file of a log holds these bytes.
    fn holds(&self, secret: &[u8]) -> anyhow::Result<bool> {
        let objects = self.bucket.objects();
        let objects = &objects;
        let read = objects
            .list(None)
            .and_then(|meta| async move { Ok(objects.get(&meta.location).await?.bytes().await?.to_vec()) });
        let mut files: Vec<Vec<u8>> = read
            .try_collect()
            .now_or_never()
            .context("the in-memory store never blocks")??;
        for machine in &self.machines {
            files.extend(machine.log_files()?);
        }
        Ok(files
            .iter()
            .any(|bytes| SecretSearch::new(&[secret]).finds_in_next(bytes)))
    }
}
