//! Once all spans are in blocks, every node restarts from its snapshots and the last batches are sent again. The nodes
//! must still recognise them, so blocks gain no span (I2).

use super::{RECOVER_MILLIS, Run, SETTLE_MILLIS};

/// Enough to reach every shard.
const BATCHES: u64 = 20;

impl Run {
    pub(super) fn resend_after_a_restart(&mut self) -> anyhow::Result<()> {
        self.world.note("scenario", "stored batches are sent again");
        let before = self.stored_in_blocks();
        self.restart_all()?;
        self.until("the cluster settles after the restart", SETTLE_MILLIS, Self::is_settled)?;
        self.clients.resend_last(BATCHES);
        self.until("resent batches are accepted", RECOVER_MILLIS, |run| {
            run.clients.all_stored()
        })?;
        self.wait(self.scenario.flush_millis + 3_000)?;
        let after = self.stored_in_blocks();
        if after != before {
            let violation = format!("I2 blocks hold {after:?} spans after batches were sent again, {before:?} before");
            self.world.record_violation(violation);
        }
        Ok(())
    }
}
