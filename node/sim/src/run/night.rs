//! A night after the scenario: the clocks of all machines go on by more than half a day. Objects that hold no block are
//! old then and must go from the store (I9); everything else must stay.

use catalog::{NAME_AGE_MAX_NANOS, ObjectId};
use futures::{FutureExt as _, StreamExt as _};
use object_store::ObjectStore as _;
use shard::garbage_collector::NAME_MARGIN_NANOS;
use shard::store::Store;
use wal::sim_vfs::Crash;

use super::{RECOVER_MILLIS, Run, SETTLE_MILLIS};
use crate::bucket::FaultRates;
use crate::machine::Machine;

/// The size of each clock step: not enough for the ring to call it a jump, after which it would trust no age for an
/// hour.
const STEP_MILLIS: i64 = 55 * 60 * 1000;
/// Time until the ring learns of a step through the voters' clock reports.
const HEARD_MILLIS: u64 = 90_000;
/// For the store to be looked through, twice.
const COLLECT_MILLIS: u64 = 60_000;
const NANOS_PER_MILLI: u64 = 1_000_000;

impl Run {
    pub(super) fn pass_a_night(&mut self) -> anyhow::Result<()> {
        self.leave_an_orphan()?;
        self.world.note("story", "a night passes");
        let orphan_age_millis = (NAME_AGE_MAX_NANOS + NAME_MARGIN_NANOS) / NANOS_PER_MILLI;
        let night_millis = i64::try_from(orphan_age_millis)?;
        // One extra step, so that the last upload is old too.
        for step in 1..=night_millis / STEP_MILLIS + 2 {
            self.step_clocks(step)?;
        }
        // A node whose clock has moved against the time that has passed deletes nothing until it is started again.
        self.restart_all()?;
        self.until("the cluster goes on in the morning", SETTLE_MILLIS, Self::is_settled)?;
        let dusk_millis = self.world.unix_nanos() / NANOS_PER_MILLI;
        self.until("what no block is in goes from the store (I9)", COLLECT_MILLIS, |run| {
            run.orphans(dusk_millis).is_empty()
        })?;
        self.check_objects()?;
        self.ask_all(false)
    }

    /// Sets all clocks so many steps ahead, and waits until the ring has heard of it.
    pub(super) fn step_clocks(&mut self, step: i64) -> anyhow::Result<()> {
        for machine in &self.machines {
            machine.clock.set_wrong_by(step * STEP_MILLIS);
        }
        let reached = self.world.unix_nanos() + u64::try_from(step * STEP_MILLIS)? * NANOS_PER_MILLI;
        self.until("the ring's time goes on", HEARD_MILLIS, |run| {
            let views = run.machines.iter().filter_map(Machine::observer);
            views
                .map(|observer| observer.ring())
                .all(|view| view.state.clock.unix_nanos >= reached)
        })
    }

    /// Kills all nodes after an upload has arrived and before the catalog names its block.
    fn leave_an_orphan(&mut self) -> anyhow::Result<()> {
        self.bucket.set_fault_rates(FaultRates {
            delay_millis: (300, 600),
            ..FaultRates::default()
        });
        self.clients.rate_per_mille = self.scenario.rate_per_mille;
        let later = u64::MAX;
        self.until("a block is uploaded", RECOVER_MILLIS, |run| {
            !run.orphans(later).is_empty()
        })?;
        self.restart_all()?;
        self.clients.rate_per_mille = 0;
        self.bucket.set_fault_rates(FaultRates::default());
        self.until("every batch of the evening is taken", RECOVER_MILLIS, |run| {
            run.clients.all_stored() && run.clients.is_quiet() && run.is_settled()
        })
    }

    pub(super) fn restart_all(&mut self) -> anyhow::Result<()> {
        for machine in &mut self.machines {
            machine.crash(Crash::KeepAll);
            machine.start()?;
        }
        Ok(())
    }

    /// Objects of before `until_unix_millis` that the catalog does not know.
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
