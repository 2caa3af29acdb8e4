//! After the scenario all clocks jump together, while backups run: a year ahead for a week, three days back, and three days ahead.
//!
//! Safety (I13): the wrong clocks delete no block and no snapshot. Liveness (I16): the last step is a sleep, after which both
//! expire without a restart, also the snapshots that the wrong clocks have dated.

use anyhow::Context as _;
use futures::FutureExt as _;
use settings::Period;
use shard::recovery::backup::Backup;

use super::orphans::STEP_MILLIS;
use super::{Run, SETTLE_MILLIS};
use crate::machine::Request;

/// In steps of [`STEP_MILLIS`].
const DAY: i64 = 26;
const LARGE_DROP_WAIT: Period = Period::secs(20);
/// For the clock to settle, for a large deletion, and for the runs after that.
const WAITS_MILLIS: u64 = 70_000;

/// What the wrong clocks must leave.
#[derive(Debug, PartialEq, Eq)]
struct Stored {
    spans: u64,
    oldest_snapshot: Option<u64>,
}

impl Run {
    pub(super) fn run_with_clock_faults(&mut self) -> anyhow::Result<()> {
        let folder = tempfile::tempdir()?;
        let written = settings::parse(&format!(
            "{{limits: {{defaults: {{retention: 2d}}}}, backup: {{interval: 20s, storage: {{filesystem: {{path: '{}'}}}}}}}}",
            folder.path().display()
        ))?;
        let backup =
            object_store_client::open_backup(written.backup.as_deref().context("the settings have a backup")?)?;
        for machine in &mut self.machines {
            let settings = &mut machine.environment.settings;
            (settings.limits, settings.backup) = (written.limits.clone(), written.backup.clone());
            settings.retention.interval = Period::secs(1);
            settings.retention.large_drop_wait = LARGE_DROP_WAIT;
            // More than the steps after which the ring trusts its time.
            settings.retention.clock_jump_max = Period::hours(12);
            machine.clock.set_skew(0);
        }
        self.restart_all()?;
        self.until("the cluster settles after the restart", SETTLE_MILLIS, Self::is_settled)?;
        self.wait(WAITS_MILLIS)?;
        let before = self.stored(&backup)?;
        if before.spans == 0 || before.oldest_snapshot.is_none() {
            self.world
                .record_violation(format!("harness: there is nothing to lose: {before:?}"));
        }

        for day in [365, 368, 372] {
            self.jump_clocks(day * DAY)?;
        }
        self.check_nothing_is_lost("a year ahead", &before, &backup)?;
        for (skew, fault) in [(-3 * DAY, "three days behind"), (0, "corrected")] {
            for machine in &self.machines {
                machine.clock.set_skew(skew * STEP_MILLIS);
            }
            self.wait(WAITS_MILLIS)?;
            self.check_nothing_is_lost(fault, &before, &backup)?;
        }
        let now = self.world.unix_nanos();
        self.machines[0].submit(Request::ResetClock(now));
        self.wait(WAITS_MILLIS)?;
        self.check_nothing_is_lost("reset", &before, &backup)?;

        let newest = snapshot_numbers(&backup)?.last().copied();
        self.jump_clocks(3 * DAY)?;
        let after = self.stored(&backup)?;
        if after.spans > 0 || after.oldest_snapshot < newest {
            self.world
                .record_violation(format!("I16 expiry has not resumed after a sleep: {after:?}"));
        }
        Ok(())
    }

    /// Steps on until the ring trusts its time, and runs through every wait.
    fn jump_clocks(&mut self, step: i64) -> anyhow::Result<()> {
        (step..=step + 2).try_for_each(|step| self.step_clocks(step))?;
        self.wait(WAITS_MILLIS)
    }

    fn stored(&self, backup: &Backup) -> anyhow::Result<Stored> {
        let ring = self.newest_ring().context("no node is open")?;
        Ok(Stored {
            spans: ring.state.catalog.view().blocks().map(|block| block.spans).sum(),
            oldest_snapshot: snapshot_numbers(backup)?.first().copied(),
        })
    }

    fn check_nothing_is_lost(&self, fault: &str, before: &Stored, backup: &Backup) -> anyhow::Result<()> {
        let after = self.stored(backup)?;
        // A merge may fold resent spans.
        if after.spans * 2 < before.spans || after.oldest_snapshot != before.oldest_snapshot {
            self.world
                .record_violation(format!("I13 with clocks that are {fault}, {before:?} became {after:?}"));
        }
        Ok(())
    }
}

fn snapshot_numbers(backup: &Backup) -> anyhow::Result<Vec<u64>> {
    let snapshots = backup
        .snapshots()
        .now_or_never()
        .context("outside a runtime, a folder is read at once")??;
    Ok(snapshots.iter().map(|snapshot| snapshot.number).collect())
}
