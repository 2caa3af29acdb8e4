//! After the scenario the ring's leader is cut off, and the others acknowledge a batch. It may still believe that it
//! leads the ring and the shards, but must not give a complete answer without that batch (I1).

use super::lost_lease::leads;
use super::{RECOVER_MILLIS, Run, SETTLE_MILLIS};
use crate::scenario::Event;

impl Run {
    pub(super) fn query_a_deposed_leader(&mut self) -> anyhow::Result<()> {
        self.until("the ring has a leader", SETTLE_MILLIS, |run| {
            run.is_settled() && run.machines.iter().any(leads)
        })?;
        let Some(leader) = self.machines.iter().position(leads) else {
            return Ok(());
        };
        self.inject(Event::Partition(vec![leader]))?;
        self.clients.send_next(&self.machines);
        self.until("the majority accepts a batch", RECOVER_MILLIS, |run| {
            run.clients.all_stored()
        })?;
        for tenant in self.clients.tenants() {
            // One by a scan, and one from summaries.
            for _ in 0..2 {
                self.clients.query_count(tenant.clone(), &self.machines[leader], false);
            }
        }
        self.until("counts are answered", SETTLE_MILLIS, |run| run.clients.has_no_queries())?;
        self.heal_all()
    }
}
