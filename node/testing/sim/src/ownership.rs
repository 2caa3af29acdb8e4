//! Standalone nodes, each a cluster of its own, compete for one prefix of a store that ignores conditional writes (I17).
//!
//! 1. They race for the vacant prefix while they crash and pause, and one write arrives late. Exactly one starts.
//! 2. The owner is paused while it writes a root, and two rebuilds race. Then that root arrives, and so does a renewal of
//!    `owner.json`, and the former owner resumes while no node of the new epoch runs. It changes nothing.
//! 3. One cluster goes on, and another rebuild finds all its blocks.
//! 4. An owner wakes up during a rebuild, and rebuilds are killed ([`rebuilds`]). No span is lost or counted twice.
//! 5. Fenced owners try a purge, a rebuild overtakes a purge, and a new cluster follows a killed purge ([`purges`]).
//!
//! In half of the seeds, listings show every object that was ever deleted.

mod purges;
mod rebuilds;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use futures::FutureExt as _;
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use shard::cataloging::catalog_checkpoint::ROOTS;
use tokio::sync::oneshot;
use wal::sim_vfs::Crash;

use crate::bucket::{Bucket, FaultRates};
use crate::entropy::Rng;
use crate::machine::{Environment, Machine, Request};
use crate::net::{MachineId, Net};
use crate::spans::Spans;
use crate::world::World;

const MACHINES: usize = 4;
/// A purge refuses to empty a whole bucket.
const PREFIX: &str = "traces-of-main";
const OWNER: &str = "owner.json";
const SETTINGS: &str = "
listen: {otlp_grpc: '127.0.0.1:1', otlp_http: '127.0.0.1:2', http: '127.0.0.1:3', peer: '127.0.0.1:7946'}
cluster: {plaintext: true, voters: 1, replicas: 1}
shards: {count: 1}
flush: {tail_age: 1s}
wal: {segment_bytes: 8MiB, quota_bytes: 512MiB}
memory: {heads: 64MiB, column_cache: 8MiB, block_cache: 8MiB}
compaction: {interval: 5s}
retention: {interval: 5s}
query: {threads: 1}
";
const FAULTS_MILLIS: u64 = 3_000;
const TIMEOUT_MILLIS: u64 = 120_000;
/// Longer than the lease, and than several flushes.
const LOAD_MILLIS: u64 = 8_000;
const BATCH_MILLIS: u64 = 500;

struct Contest {
    world: Arc<World>,
    net: Net,
    bucket: Bucket,
    machines: Vec<Machine>,
    rng: Rng,
    spans: Spans,
    /// Whether every open node gets spans.
    has_load: bool,
    /// The machines whose node has been open.
    opened: BTreeSet<MachineId>,
}

/// Records a violation in `world`.
pub(crate) fn run(seed: u64, world: &Arc<World>) -> anyhow::Result<()> {
    let (net, bucket) = (Net::new(Arc::clone(world), seed), Bucket::new(Arc::clone(world), seed));
    bucket.ignore_conditions();
    let mut settings = settings::parse(SETTINGS)?;
    settings.storage.prefix = PREFIX.to_owned();
    settings.wal.segment_bytes = settings::ByteSize::kib(256);
    settings.wal.quota_bytes = settings::ByteSize::mib(32);
    let environment = Environment {
        world: Arc::clone(world),
        net: net.clone(),
        bucket: bucket.clone(),
        settings,
        seed,
        scan_delays: Arc::default(),
    };
    let machines = (0..MACHINES).map(|place| Machine::new(place, environment.clone()));
    let mut contest = Contest {
        machines: machines.collect::<anyhow::Result<_>>()?,
        world: Arc::clone(world),
        net,
        bucket,
        rng: Rng::of(seed, "ownership"),
        spans: Spans::new(seed),
        has_load: false,
        opened: BTreeSet::new(),
    };
    world.note("scenario", "clusters compete for a prefix");
    if let Err(violation) = contest.execute() {
        world.record_violation(format!("I17 {violation:#}"));
    }
    Ok(())
}

fn path_of(key: &str) -> Path {
    Path::from(format!("{PREFIX}/{key}"))
}

impl Contest {
    fn execute(&mut self) -> anyhow::Result<()> {
        if self.rng.per_mille(500) {
            self.bucket.list_deleted_objects();
        }
        let first = self.race()?;
        let first_file = self.read(OWNER)?;
        let [one, other, last] = [1, 2, 3].map(|step| (first + step) % MACHINES);
        let second = self.fence(first, [one, other])?;
        let stored = self.stored_spans(second);
        self.machines.iter_mut().try_for_each(Machine::wipe)?;
        self.start_rebuild(last)?;
        self.finish_rebuild(last)?;
        let found = self.stored_spans(last);
        ensure!(found >= stored, "a rebuild finds {found} of {stored} spans");
        self.check_objects(last)?;

        self.rebuild_beside_waking_owner(last, one)?;
        self.kill_rebuilds(one, other)?;
        self.purge_as_former_owners(other, &first_file)?;
        self.rebuild_during_purge(other, one)?;
        self.purge_and_begin_again(one)
    }

    /// Returns the owner.
    fn race(&mut self) -> anyhow::Result<MachineId> {
        let slowest = self.rng.pick(&[15, 60, 200]).unwrap_or_default();
        let failing = self.rng.pick(&[0, 0, 30]).unwrap_or_default();
        self.bucket.set_fault_rates(FaultRates {
            delay_millis: (1, slowest),
            refused_per_mille: failing,
            lost_replies_per_mille: 3 * failing,
            ..FaultRates::default()
        });
        // The file itself, or one of its claims.
        let skipped = self.rng.below(2 * MACHINES as u64);
        match self.rng.per_mille(500) {
            true => self.bucket.hold_put(|key| key.ends_with(OWNER), 0),
            false => self.bucket.hold_put(|key| key.contains(OWNER), skipped),
        }
        for _ in 0..FAULTS_MILLIS {
            let place = self.rng.below(MACHINES as u64) as usize;
            match self.rng.below(1_000) {
                0..50 => self.machines[place].start()?,
                50 => self.machines[place].crash(Crash::KeepAll),
                51..53 => self.machines[place].pause(),
                53..57 => self.machines[place].resume(),
                _ => {}
            }
            self.tick();
        }
        self.bucket.set_fault_rates(FaultRates::default());
        self.machines.iter_mut().for_each(Machine::resume);
        let end = self.world.now_millis() + TIMEOUT_MILLIS;
        while !(0..MACHINES).any(|place| self.is_open(place)) {
            ensure!(self.world.now_millis() < end, "no retry has claimed the prefix");
            self.machines.iter_mut().try_for_each(Machine::start)?;
            self.wait(1_000);
        }
        self.bucket.land_held_put()?;
        self.machines.iter_mut().try_for_each(Machine::start)?;
        let writers = self.writers();
        ensure!(
            self.opened.len() == 1 && writers == self.opened,
            "the clusters of the machines {:?} have started, and those of {writers:?} write",
            self.opened
        );
        writers.first().copied().context("there is one")
    }

    /// Returns the new owner.
    fn fence(&mut self, former: MachineId, rivals: [MachineId; 2]) -> anyhow::Result<MachineId> {
        for machine in self.machines.iter_mut().filter(|machine| machine.place != former) {
            machine.wipe()?;
        }
        self.bucket.hold_put(|key| key.contains(ROOTS), 0);
        self.has_load = true;
        self.until("the owner writes a root", |contest| contest.bucket.holds_a_put())?;
        self.has_load = false;
        self.machines[former].pause();
        let (renewal, former_root) = (self.read(OWNER)?, self.newest_root());

        for rival in rivals {
            self.start_rebuild(rival)?;
            let millis = self.rng.pick(&[0, 30, 300]).unwrap_or_default();
            self.wait(millis);
        }
        self.until("a rebuild writes a root", |contest| {
            rivals.into_iter().all(|rival| contest.has_ended(rival)) && contest.newest_root() != former_root
        })?;
        // Requests that are under way may still arrive.
        self.wait(100);
        for rival in rivals {
            self.machines[rival].pause();
        }
        let root = self.newest_root();
        self.bucket.land_held_put()?;
        self.write(OWNER, &renewal)?;
        ensure!(self.newest_root() == root, "a late root has replaced {root:?}");
        self.machines[former].resume();
        self.wait(100);
        let before = self.contents();
        self.writers();
        ensure!(self.contents() == before, "a fenced cluster has changed the bucket");

        self.machines.iter_mut().for_each(Machine::resume);
        let writers = self.writers();
        let owner = writers.first().copied().filter(|owner| *owner != former);
        let owner = owner.filter(|_| writers.len() == 1);
        let owner = owner.with_context(|| format!("after a rebuild the machines {writers:?} write"))?;
        ensure!(self.read(OWNER)? != renewal, "{OWNER} keeps the former epoch");
        self.check_objects(owner)?;
        Ok(owner)
    }

    fn start_rebuild(&mut self, place: MachineId) -> anyhow::Result<()> {
        let is_forced = self.rng.per_mille(500);
        self.start_rebuild_with(place, is_forced)
    }

    fn start_rebuild_with(&mut self, place: MachineId, is_forced: bool) -> anyhow::Result<()> {
        let cluster = &mut self.machines[place].environment.settings.cluster;
        (cluster.rebuild, cluster.rebuild_force) = (true, is_forced);
        self.machines[place].start()
    }

    fn finish_rebuild(&mut self, place: MachineId) -> anyhow::Result<()> {
        self.until("a rebuild ends", |contest| contest.has_ended(place))?;
        ensure!(self.is_open(place), "a rebuild without a rival fails");
        Ok(())
    }

    /// Whether the start of a node has succeeded or failed.
    fn has_ended(&self, place: MachineId) -> bool {
        self.is_open(place) || !self.machines[place].is_up()
    }

    fn load(&mut self, millis: u64) {
        self.has_load = true;
        self.wait(millis);
        self.has_load = false;
    }

    /// Sends spans for a while, and returns the machines whose catalog has grown.
    fn writers(&mut self) -> BTreeSet<MachineId> {
        let before = Vec::from_iter((0..MACHINES).map(|place| self.stored_spans(place)));
        self.load(LOAD_MILLIS);
        (0..MACHINES)
            .filter(|place| self.stored_spans(*place) > before[*place])
            .collect()
    }

    fn tick(&mut self) {
        self.world.tick();
        self.net.deliver();
        let now = self.world.now_millis();
        for machine in &mut self.machines {
            machine.tick();
            if machine.observer().is_none() {
                continue;
            }
            self.opened.insert(machine.place);
            if self.has_load && now.is_multiple_of(BATCH_MILLIS) {
                let batch = now / BATCH_MILLIS;
                machine.submit(Request::Ingest {
                    tenant: self.spans.tenant_of(batch),
                    body: self.spans.request(batch).into(),
                    done: oneshot::channel().0,
                });
            }
        }
    }

    fn wait(&mut self, millis: u64) {
        (0..millis).for_each(|_| self.tick());
    }

    fn until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) -> anyhow::Result<()> {
        let end = self.world.now_millis() + TIMEOUT_MILLIS;
        while !condition(self) {
            ensure!(self.world.now_millis() < end, "timed out waiting until {what}");
            self.tick();
        }
        Ok(())
    }

    fn is_open(&self, place: MachineId) -> bool {
        self.machines[place].observer().is_some()
    }

    fn stored_spans(&self, place: MachineId) -> u64 {
        let ring = self.machines[place].observer().map(|observer| observer.ring());
        ring.map_or(0, |ring| {
            ring.state.catalog.view().blocks().map(|block| block.spans).sum()
        })
    }

    /// The ETag of each key below the prefix. It changes with every write.
    fn contents(&self) -> BTreeMap<String, Option<String>> {
        let listed = self.bucket.listing().into_iter();
        let key_of = |path: &Path| Path::from_iter(path.parts().skip(1)).to_string();
        listed.map(|object| (key_of(&object.location), object.e_tag)).collect()
    }

    fn newest_root(&self) -> Option<(String, Option<String>)> {
        self.contents().into_iter().rfind(|(key, _)| key.starts_with(ROOTS))
    }

    fn read(&self, key: &str) -> anyhow::Result<bytes::Bytes> {
        let read = async { self.bucket.objects().get(&path_of(key)).await?.bytes().await };
        Ok(read.now_or_never().context("the in-memory store never blocks")??)
    }

    fn owner_file(&self) -> anyhow::Result<serde_json::Value> {
        Ok(serde_json::from_slice(&self.read(OWNER)?)?)
    }

    fn write(&self, key: &str, content: &bytes::Bytes) -> anyhow::Result<()> {
        let path = path_of(key);
        let put = self.bucket.objects().put(&path, content.clone().into());
        put.now_or_never().context("the in-memory store never blocks")??;
        Ok(())
    }

    fn check_objects(&self, place: MachineId) -> anyhow::Result<()> {
        let ring = self.machines[place].observer().context("the owner has stopped")?.ring();
        let contents = self.contents();
        for key in ring.state.catalog.view().object_keys() {
            ensure!(contents.contains_key(key), "the owner's {key} is gone");
        }
        Ok(())
    }
}
