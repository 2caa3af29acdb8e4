//! After the scenario, merges move split traces into seams while spans arrive, queries run and leaders of the ring are killed.
//! Every answer stays exact, and once the spans have stopped, no block lists a split trace.

use catalog::BlockRecord;
use wal::sim_vfs::Crash;

use super::lost_lease::leads;
use super::{FLUSH_MILLIS, RECOVER_MILLIS, Run, SETTLE_MILLIS};
use crate::machine::Machine;

impl Run {
    pub(super) fn settle_split_traces(&mut self) -> anyhow::Result<()> {
        self.world.note("scenario", "split traces are settled");
        // Small blocks are settled once their spans are an hour old, and give a seam if a merge cannot take them all.
        for machine in &mut self.machines {
            machine.environment.settings.compaction.input_blocks_max = 2;
        }
        (1..=2).try_for_each(|step| self.step_clocks(step))?;
        self.build_merge_backlog()?;
        self.restart_merging(true)?;
        for _ in 0..2 {
            self.until("a merge writes a seam", SETTLE_MILLIS, |run| {
                run.has_block(BlockRecord::is_seam)
            })?;
            for leader in self.machines.iter_mut().filter(|machine| leads(machine)) {
                leader.crash(Crash::Torn);
            }
            self.until("the cluster settles", SETTLE_MILLIS, Self::is_settled)?;
        }
        self.clients.rate_per_mille = 0;
        self.until(
            "every trace is whole",
            RECOVER_MILLIS + FLUSH_MILLIS + SETTLE_MILLIS,
            |run| {
                run.clients.all_stored()
                    && run.stored_in_blocks() >= Some(run.clients.stored_spans())
                    && !run.has_block(BlockRecord::lists_traces)
            },
        )?;
        self.check_objects()?;
        self.check_request_counts(true)?;
        self.check_detailed_counts(true)?;
        self.query_all(false)
    }

    fn has_block(&self, is_wanted: fn(&BlockRecord) -> bool) -> bool {
        let mut rings = self
            .machines
            .iter()
            .filter_map(Machine::observer)
            .map(|observer| observer.ring());
        rings.any(|ring| ring.state.catalog.view().blocks().any(|block| is_wanted(block)))
    }
}
