//! Purges by fenced owners, beside a rebuild, and killed ones; then a new cluster on the emptied prefix.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::FutureExt as _;
use object_store::{ObjectStore, ObjectStoreExt as _};
use tokio::sync::oneshot;

use super::{Contest, LOAD_MILLIS, OWNER, TIMEOUT_MILLIS, path_of};
use crate::host::Host;
use crate::net::MachineId;

/// The process of `vivace purge --owner`. Dropping it kills it.
struct Purge {
    host: Host,
    outcome: oneshot::Receiver<anyhow::Result<usize>>,
}

impl Contest {
    /// While no node runs, `owner.json` is first stale and then missing. Each former owner tries a purge.
    pub(super) fn purge_as_former_owners(&mut self, owner: MachineId, first_file: &bytes::Bytes) -> anyhow::Result<()> {
        self.machines[owner].pause();
        let current_file = self.read(OWNER)?;
        self.write(OWNER, first_file)?;
        self.expect_refused_purges()?;
        let (objects, path) = (self.bucket.objects(), path_of(OWNER));
        objects.delete(&path).now_or_never().transpose()?;
        self.expect_refused_purges()?;
        self.write(OWNER, &current_file)?;
        self.machines[owner].resume();
        Ok(())
    }

    fn expect_refused_purges(&mut self) -> anyhow::Result<()> {
        let before = self.contents();
        let fenced = before.keys().filter_map(|key| key.strip_prefix("fences/"));
        for former in fenced.filter(|name| !name.contains('/')) {
            let mut purge = self.start_purge(former)?;
            let outcome = self.finish_purge(&mut purge)?;
            let is_refused = outcome.is_err_and(|error| error.is::<datastore::NotOwner>());
            ensure!(
                is_refused && self.contents() == before,
                "the purge of a fenced owner has deleted objects"
            );
        }
        Ok(())
    }

    /// The owner's purge is paused, and goes on when a rebuilt cluster has stored spans.
    pub(super) fn rebuild_during_purge(&mut self, owner: MachineId, next: MachineId) -> anyhow::Result<()> {
        self.machines[owner].wipe()?;
        let mut purge = self.start_purge(&self.owner_id()?)?;
        let last_write = self.bucket.writes() + 1;
        self.run_purge(&mut purge, last_write)?;
        let (inherited, paused_at) = (self.contents(), self.world.now_millis());
        self.start_rebuild(next)?;
        self.finish_rebuild(next)?;
        self.load(LOAD_MILLIS);
        self.machines[next].pause();
        let mut own = self.contents();
        own.retain(|key, _| key == OWNER || !inherited.contains_key(key));
        let paused = Duration::from_millis(self.world.now_millis() - paused_at);
        purge.host.skip_time(paused);
        let outcome = self.finish_purge(&mut purge)?;
        let left = self.contents();
        ensure!(
            outcome.is_err() && own.keys().all(|key| left.contains_key(key)),
            "a purge has gone on after a rebuild took the prefix"
        );
        Ok(())
    }

    /// The owner's purge is killed and run again. A new cluster then gets the prefix, whose listing may show all that was deleted.
    pub(super) fn purge_and_begin_again(&mut self, owner: MachineId) -> anyhow::Result<()> {
        self.machines[owner].wipe()?;
        let owner_id = self.owner_id()?;
        let last_write = self.bucket.writes() + self.rng.between(1, self.contents().len() as u64);
        self.run_purge(&mut self.start_purge(&owner_id)?, last_write)?;
        for _ in 0..2 {
            let outcome = self.finish_purge(&mut self.start_purge(&owner_id)?)?;
            outcome.context("the owner cannot repeat its purge")?;
            ensure!(self.contents().is_empty(), "a purge leaves {:?}", self.contents());
        }
        self.machines[owner].environment.settings.cluster.rebuild = false;
        self.machines[owner].start()?;
        self.until("a new cluster starts", |contest| contest.has_ended(owner))?;
        ensure!(self.is_open(owner), "a new cluster cannot use the purged prefix");
        self.load(LOAD_MILLIS);
        // A leader that suspects an older data directory writes no root, and without a root nothing is deleted.
        ensure!(
            self.newest_root().is_some(),
            "deleted objects stop a new cluster's retention"
        );
        self.check_objects(owner)
    }

    fn owner_id(&self) -> anyhow::Result<String> {
        let file = self.owner_file()?;
        let cluster = file["cluster"].as_str().context("the owner file names no cluster")?;
        Ok(format!("{cluster}-{}", file["epoch"]))
    }

    fn start_purge(&self, owner_id: &str) -> anyhow::Result<Purge> {
        self.world.note("purge", &format!("starts for {owner_id}"));
        let settings = self.machines[0].environment.settings.clone();
        let objects: Arc<dyn ObjectStore> = Arc::new(self.bucket.clone());
        let named = Some(owner_id.to_owned());
        let (sender, outcome) = oneshot::channel();
        let host = Host::new()?;
        host.spawn(async move { _ = sender.send(datastore::purge(&settings, &objects, named).await) });
        Ok(Purge { host, outcome })
    }

    /// Runs the purge until it ends, or until the bucket has had `last_write` writes. Returns its outcome if it has ended.
    fn run_purge(&mut self, purge: &mut Purge, last_write: u64) -> anyhow::Result<Option<anyhow::Result<usize>>> {
        let end = self.world.now_millis() + TIMEOUT_MILLIS;
        while self.bucket.writes() < last_write {
            ensure!(self.world.now_millis() < end, "timed out waiting until a purge ends");
            self.tick();
            purge.host.run(Duration::from_millis(1));
            if let Ok(outcome) = purge.outcome.try_recv() {
                self.world.note(
                    "purge",
                    &format!("ends: {:?}", outcome.as_ref().map_err(ToString::to_string)),
                );
                return Ok(Some(outcome));
            }
        }
        Ok(None)
    }

    fn finish_purge(&mut self, purge: &mut Purge) -> anyhow::Result<anyhow::Result<usize>> {
        self.run_purge(purge, u64::MAX)?.context("a purge does not end")
    }
}
