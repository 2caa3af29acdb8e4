//! Checks garbage collection after the scenario (I9). A young orphaned object must stay. Then all clocks advance by more
//! than half a day; orphaned objects must be deleted from the store, and all other objects must stay.

use catalog::{NAME_AGE_MAX_NANOS, ObjectId};
use futures::{FutureExt as _, StreamExt as _};
use object_store::ObjectStore as _;
use shard::deletion::garbage_collector::NAME_MARGIN_NANOS;
use shard::store::Store;
use wal::sim_vfs::Crash;

use super::{RECOVER_MILLIS, Run, SETTLE_MILLIS};
use crate::bucket::FaultRates;
use crate::machine::Machine;

/// The size of each clock step: too small for the ring to treat it as a jump, after which it would trust no age for an
/// hour.
pub(super) const STEP_MILLIS: i64 = 55 * 60 * 1000;
/// Time until the ring learns of a step through the voters' clock reports.
const CLOCK_REPORT_MILLIS: u64 = 90_000;
/// Timeout for two garbage collection passes.
const COLLECT_MILLIS: u64 = 60_000;
/// Long enough for the garbage collector to list the store twice.
const LIST_MILLIS: u64 = 20_000;
const NANOS_PER_MILLI: u64 = 1_000_000;

impl Run {
    pub(super) fn check_orphan_collection(&mut self) -> anyhow::Result<()> {
        let young = self.leave_an_orphan()?;
        self.wait(LIST_MILLIS)?;
        if let Some(young) = young.filter(|young| !self.orphans(u64::MAX).contains(young)) {
            self.world
                .record_violation(format!("I9 the young orphan {young:?} is gone"));
        }
        self.world.note("scenario", "clocks advance beyond the orphan age");
        let orphan_age_millis = (NAME_AGE_MAX_NANOS + NAME_MARGIN_NANOS) / NANOS_PER_MILLI;
        let advance_millis = i64::try_from(orphan_age_millis)?;
        // One extra step, so that the last upload is old too.
        for step in 1..=advance_millis / STEP_MILLIS + 2 {
            self.step_clocks(step)?;
        }
        // A node whose wall clock has jumped against its monotonic clock deletes nothing for a day, or until it restarts.
        self.restart_all()?;
        self.until("the cluster settles after the restart", SETTLE_MILLIS, Self::is_settled)?;
        let cutoff_millis = self.world.unix_nanos() / NANOS_PER_MILLI;
        self.until("orphaned objects are deleted (I9)", COLLECT_MILLIS, |run| {
            run.orphans(cutoff_millis).is_empty()
        })?;
        self.check_objects()?;
        self.query_all(false)
    }

    /// Sets all clocks `step` steps ahead, and waits until the ring's time has followed.
    pub(super) fn step_clocks(&mut self, step: i64) -> anyhow::Result<()> {
        for machine in &self.machines {
            machine.clock.set_skew(step * STEP_MILLIS);
        }
        let reached = self.world.unix_nanos() + u64::try_from(step * STEP_MILLIS)? * NANOS_PER_MILLI;
        self.until("the ring's time advances", CLOCK_REPORT_MILLIS, |run| {
            let views = run.machines.iter().filter_map(Machine::observer);
            views
                .map(|observer| observer.ring())
                .all(|view| view.state.clock.unix_nanos >= reached)
        })
    }

    /// Kills all nodes after an upload has arrived and before the catalog names its block.
    fn leave_an_orphan(&mut self) -> anyhow::Result<Option<ObjectId>> {
        self.bucket.set_fault_rates(FaultRates {
            late_millis: (300, 600),
            ..FaultRates::default()
        });
        self.clients.rate_per_mille = self.scenario.rate_per_mille;
        let earlier = self.orphans(u64::MAX);
        let uploaded = |run: &Self| {
            run.orphans(u64::MAX)
                .into_iter()
                .find(|object| !earlier.contains(object))
        };
        self.until("a block is uploaded", RECOVER_MILLIS, |run| uploaded(run).is_some())?;
        let orphan = uploaded(self);
        self.restart_all()?;
        self.clients.rate_per_mille = 0;
        self.bucket.set_fault_rates(FaultRates::default());
        self.until("every batch is accepted after the restart", RECOVER_MILLIS, |run| {
            run.clients.all_stored() && run.clients.has_no_queries() && run.is_settled()
        })?;
        Ok(orphan)
    }

    pub(super) fn restart_all(&mut self) -> anyhow::Result<()> {
        for machine in &mut self.machines {
            machine.crash(Crash::KeepAll);
            machine.start()?;
        }
        Ok(())
    }

    /// Objects created before `until_unix_millis` that the catalog does not know.
    fn orphans(&self, until_unix_millis: u64) -> Vec<ObjectId> {
        let Some(observer) = self.machines.iter().find_map(Machine::observer) else {
            return Vec::new();
        };
        let view = observer.ring();
        let catalog = view.state.catalog.view();
        let listed = self.bucket.objects().list(None).collect::<Vec<_>>().now_or_never();
        let listed = listed.into_iter().flatten().flatten();
        listed
            .filter_map(|found| Store::object_of_key(found.location.as_ref()))
            .filter(|object| object.0.unix_millis() < until_unix_millis && !catalog.knows_object(*object))
            .collect()
    }
}
