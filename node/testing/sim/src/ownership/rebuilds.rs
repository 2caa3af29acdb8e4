//! Rebuilds that meet an owner who wakes up, and rebuilds that are killed.

use anyhow::{Context as _, ensure};
use wal::sim_vfs::Crash;

use super::{Contest, OWNER};
use crate::net::MachineId;

/// Several flushes, and less than a lease.
const AWAKE_MILLIS: u64 = 2_500;
/// Longer than it takes to flush a span.
const FLUSH_MILLIS: u64 = 2_000;
/// A rebuild makes about this many writes until it has replaced `owner.json`, and as many to its log afterwards.
const PHASE_WRITES: u64 = 10;
/// The `accept` and the fence follow the first write of a claim.
const CLAIM_WRITES: u64 = 2;

impl Contest {
    /// The owner misses the ping of a rebuild without `--force`, and flushes just before it is fenced.
    pub(super) fn rebuild_beside_waking_owner(&mut self, owner: MachineId, next: MachineId) -> anyhow::Result<()> {
        self.machines[owner].pause();
        self.machines[next].wipe()?;
        let claims = self.fence_claims();
        self.start_rebuild_with(next, false)?;
        self.until("the rebuild claims a fence", |contest| contest.fence_claims() > claims)?;
        self.machines[next].pause();
        self.machines[owner].resume();
        self.load(AWAKE_MILLIS);
        self.machines[next].resume();
        self.has_load = true;
        self.finish_rebuild(next)?;
        self.has_load = false;
        let (stored, found) = (self.stored_spans(owner), self.stored_spans(next));
        ensure!(
            found >= stored,
            "a rebuild finds {found} of the {stored} spans of an owner that woke up"
        );
        self.machines[owner].wipe()
    }

    /// Kills one or two rebuilds after some write each. The next one must succeed, on the same disk or on an empty one.
    pub(super) fn kill_rebuilds(&mut self, owner: MachineId, next: MachineId) -> anyhow::Result<()> {
        self.load(AWAKE_MILLIS);
        self.wait(FLUSH_MILLIS);
        let stored = self.stored_spans(owner);
        self.machines[owner].wipe()?;
        self.machines[next].wipe()?;
        for _ in 0..self.rng.between(1, 2) {
            self.run_part_of_rebuild(next)?;
            ensure!(self.machines[next].is_up(), "a rebuild fails after one that was killed");
            let how = self.rng.pick(&[Crash::KeepAll, Crash::DropUnsynced]);
            self.machines[next].crash(how.unwrap_or(Crash::KeepAll));
            if self.rng.per_mille(300) {
                self.machines[next].wipe()?;
            }
        }
        self.start_rebuild(next)?;
        self.until("a rebuild ends", |contest| contest.has_ended(next))?;
        ensure!(self.is_open(next), "a rebuild fails after one that was killed");
        let found = self.stored_spans(next);
        ensure!(
            found == stored,
            "after a killed rebuild, the next finds {found} of {stored} spans"
        );
        let ring = self.machines[next].observer().context("the owner has stopped")?.ring();
        let (revision, epoch) = (
            ring.state.catalog.view().revision(),
            self.owner_file()?["epoch"].as_u64(),
        );
        ensure!(
            Some(revision) >= epoch,
            "after a killed rebuild, the next has the catalog of a fenced epoch"
        );
        self.check_objects(next)
    }

    /// Starts a rebuild, and returns after a random write. The few writes of the claim and those to the log are chosen more often.
    fn run_part_of_rebuild(&mut self, place: MachineId) -> anyhow::Result<()> {
        let (former_file, former_claims) = (self.read(OWNER)?, self.fence_claims());
        self.start_rebuild(place)?;
        let writes_max = match self.rng.below(3) {
            0 => PHASE_WRITES,
            1 => {
                self.until("a rebuild claims a fence", |contest| {
                    contest.fence_claims() > former_claims || contest.has_ended(place)
                })?;
                CLAIM_WRITES
            }
            _ => {
                self.until("a rebuild replaces the owner file", |contest| {
                    contest.read(OWNER).is_ok_and(|file| file != former_file) || contest.has_ended(place)
                })?;
                PHASE_WRITES
            }
        };
        let writes = |contest: &Self| contest.bucket.writes() + contest.machines[place].log_writes;
        let last_write = writes(self) + self.rng.between(1, writes_max);
        self.until("a rebuild is killed", |contest| {
            writes(contest) >= last_write || contest.has_ended(place)
        })
    }

    fn fence_claims(&self) -> usize {
        let is_claim = |key: &&String| key.starts_with("fences/") && key.ends_with(".prepare");
        self.contents().keys().filter(is_claim).count()
    }
}
