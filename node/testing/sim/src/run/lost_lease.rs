//! After the scenario the ring's leader is deposed while a merge that it has leased is being uploaded. Its successor
//! has the same blocks merged, and then the first result arrives. Blocks must hold no span twice (I2).

use model::BlockId;
use settings::Period;

use super::{FLUSH_MILLIS, RECOVER_MILLIS, Run, SETTLE_MILLIS};
use crate::machine::Machine;

/// Longer than an election, a plan and a merge.
const UPLOAD_MILLIS: u64 = 25_000;

impl Run {
    pub(super) fn merge_under_a_lost_lease(&mut self) -> anyhow::Result<()> {
        self.world.note("scenario", "a merge loses its lease");
        self.build_merge_backlog()?;
        self.clients.rate_per_mille = 0;
        self.until("every span is in a block", RECOVER_MILLIS + FLUSH_MILLIS, |run| {
            run.clients.all_stored() && run.stored_in_blocks() >= Some(run.clients.stored_spans())
        })?;
        // Batches that were stored twice count too, so the last ones may still be live.
        self.wait(3_000)?;
        let (before, inputs) = (self.stored_in_blocks(), self.flushed_blocks());

        self.bucket.delay_next_merge(UPLOAD_MILLIS);
        self.restart_merging(true)?;
        self.until("a merge is uploaded", SETTLE_MILLIS, |run| {
            !run.bucket.delays_next_merge()
        })?;
        let uploaded = self.world.now_millis() + UPLOAD_MILLIS;
        if let Some(leader) = self.machines.iter().position(leads) {
            self.machines[leader].pause();
            self.until("the ring has another leader", SETTLE_MILLIS, |run| {
                run.machines.iter().any(|other| other.place != leader && leads(other))
            })?;
            self.machines[leader].resume();
        }
        // Merges that duplicate spans get ever slower, so the first duplicate ends the waiting.
        let has_grown = |run: &Self| run.stored_in_blocks() > before;
        self.until("the late result arrives", 2 * UPLOAD_MILLIS, |run| {
            has_grown(run) || run.world.now_millis() > uploaded + 5_000
        })?;
        self.until("another node has merged the blocks", SETTLE_MILLIS, |run| {
            has_grown(run) || run.flushed_blocks().len() < inputs.len()
        })?;
        // A merge drops spans that were stored twice, so there may be fewer.
        let after = self.stored_in_blocks();
        if after > before {
            let violation =
                format!("I2 blocks hold {after:?} spans after a merge under a lost lease, {before:?} before");
            self.world.record_violation(violation);
        }
        self.check_objects()?;
        self.query_all(false)
    }

    /// Stops merging until enough blocks wait for it. The clients go on sending.
    pub(super) fn build_merge_backlog(&mut self) -> anyhow::Result<()> {
        self.restart_merging(false)?;
        self.clients.rate_per_mille = self.scenario.rate_per_mille;
        self.until("a merge is due", 2 * FLUSH_MILLIS, |run| {
            run.flushed_blocks().len() >= 20
        })
    }

    /// Restarts all nodes with merges on or off, and with a flush every second.
    pub(super) fn restart_merging(&mut self, is_enabled: bool) -> anyhow::Result<()> {
        for machine in &mut self.machines {
            let settings = &mut machine.environment.settings;
            (settings.compaction.enabled, settings.compaction.interval) = (is_enabled, Period::secs(1));
            settings.flush.tail_age = Period::secs(1);
        }
        self.restart_all()?;
        self.until("the cluster settles after the restart", SETTLE_MILLIS, Self::is_settled)
    }

    /// The blocks that have not been merged.
    fn flushed_blocks(&self) -> Vec<BlockId> {
        let Some(observer) = self.machines.iter().find_map(Machine::observer) else {
            return Vec::new();
        };
        let ring = observer.ring();
        let blocks = ring.state.catalog.view().blocks();
        blocks.filter(|block| block.level == 0).map(|block| block.id).collect()
    }
}

pub(super) fn leads(machine: &Machine) -> bool {
    let observer = machine.observer();
    observer.is_some_and(|observer| observer.ring_group().leadership.is_leader)
}
