//! One run: a cluster is bootstrapped and grows, faults are injected under client load, all faults end, and then every
//! acknowledged span must be found.

mod catalog_growth;
mod clock_faults;
mod deposed_leader;
mod detailed_counts;
mod liveness;
mod lost_lease;
mod oracle;
mod orphans;
mod request_counts;
mod resending;
mod retention_rules;
mod sampling;
mod settling;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Context as _;
use futures::{FutureExt as _, StreamExt as _};
use model::NodeId;
use object_store::path::Path;
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use shard::store::Store;
use wal::sim_vfs::Crash;

use crate::bucket::Bucket;
use crate::client::{Clients, RequestOutcomes};
use crate::machine::{Environment, Machine, Request, address_of};
use crate::net::Net;
use crate::scanners::Scanners;
use crate::scenario::{Event, Scenario};
use crate::world::World;

/// Timeout for a cluster to bootstrap and reach its replication factor.
const SETTLE_MILLIS: u64 = 120_000;
/// Timeout for every batch to be accepted after the faults end.
const RECOVER_MILLIS: u64 = 90_000;
/// Timeout for every span to be in a block.
const FLUSH_MILLIS: u64 = 60_000;
/// How often the logs of members are compared.
const COMPARE_MILLIS: u64 = 1_009;
/// One seed in this many writes the counts of the last release until its faults have ended.
const UPGRADED_SEEDS: u64 = 3;

#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) seed: u64,
    /// The violated invariant, if any.
    pub(crate) violation: Option<String>,
    /// Must be equal in every run of the seed.
    pub(crate) fingerprint: (u64, u64),
    pub(crate) simulated_millis: u64,
    pub(crate) tally: RequestOutcomes,
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            seed,
            violation,
            fingerprint: (hash, events),
            simulated_millis,
            tally,
        } = self;
        write!(
            f,
            "seed {seed}: {} s, {} batches stored, {} retried, answers {} complete {} partial {} failed, \
             {} row groups on scanners, {events} events {hash:016x}: ",
            simulated_millis / 1000,
            tally.acknowledged,
            tally.retries,
            tally.complete_answers,
            tally.partial_answers,
            tally.failed_answers,
            tally.row_groups_on_scanners,
        )?;
        match violation {
            None => f.write_str("ok"),
            Some(violation) => write!(f, "BROKEN: {violation}"),
        }
    }
}

struct Run {
    world: Arc<World>,
    net: Net,
    bucket: Bucket,
    machines: Vec<Machine>,
    scanners: Scanners,
    clients: Clients,
    scenario: Scenario,
    /// Nodes whose disks are gone.
    lost: Vec<NodeId>,
    /// The node whose log was corrupted.
    corrupted: Option<NodeId>,
    catalog_sample: Option<catalog_growth::CatalogSample>,
}

/// The parts of a seed that run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parts {
    /// The cluster, and in some seeds [`crate::ownership`] after it.
    All,
    Ownership,
}

/// Runs one seed to its end.
pub(crate) fn run(seed: u64, world: &Arc<World>, parts: Parts) -> anyhow::Result<Outcome> {
    let tally = match parts {
        Parts::All => run_cluster(seed, Arc::clone(world))?,
        Parts::Ownership => RequestOutcomes::default(),
    };
    if world.verdict().is_none() && (parts == Parts::Ownership || ignores_conditions(seed)) {
        crate::ownership::run(seed, world)?;
    }
    let (hash, events) = world.fingerprint();
    Ok(Outcome {
        seed,
        violation: world.verdict(),
        fingerprint: (hash ^ crate::entropy::drawn(), events),
        simulated_millis: world.now_millis(),
        tally,
    })
}

/// Whether the seed's store ignores conditional writes.
fn ignores_conditions(seed: u64) -> bool {
    seed % 3 == 1
}

fn run_cluster(seed: u64, world: Arc<World>) -> anyhow::Result<RequestOutcomes> {
    let scenario = Scenario::draw(seed);
    let net = Net::new(Arc::clone(&world), seed);
    let bucket = Bucket::new(Arc::clone(&world), seed);
    if ignores_conditions(seed) {
        bucket.ignore_conditions();
    }
    let environment = Environment {
        world: Arc::clone(&world),
        net: net.clone(),
        bucket: bucket.clone(),
        settings: settings_of(&scenario)?,
        seed,
        scan_delays: Arc::default(),
    };
    let machines = (0..scenario.machines).map(|place| Machine::new(place, environment.clone()));
    let mut run = Run {
        machines: machines.collect::<anyhow::Result<_>>()?,
        scanners: Scanners::new(environment.clone()),
        clients: Clients::new(Arc::clone(&world), seed)?,
        world: Arc::clone(&world),
        net,
        bucket,
        scenario,
        lost: Vec::new(),
        corrupted: None,
        catalog_sample: None,
    };
    world.note("scenario", &format!("{:?}", run.scenario));
    seeded_bugs::former_release::set(seed.is_multiple_of(UPGRADED_SEEDS));
    run.execute()?;
    Ok(RequestOutcomes {
        row_groups_on_scanners: run.scanners.row_groups,
        ..run.clients.tally
    })
}

fn settings_of(scenario: &Scenario) -> anyhow::Result<settings::NodeSettings> {
    let (merges, collects) = if scenario.merges { ("5s", "1s") } else { ("10m", "10m") };
    let text = format!(
        "
listen: {{otlp_grpc: '127.0.0.1:1', otlp_http: '127.0.0.1:2', http: '127.0.0.1:3', peer: '127.0.0.1:7946'}}
cluster: {{plaintext: true, voters: {}, replicas: {}}}
shards: {{count: {}, follow_nodes: {}}}
flush: {{tail_age: {}ms}}
wal: {{segment_bytes: 8MiB, quota_bytes: 512MiB}}
memory: {{heads: 64MiB, column_cache: 8MiB, block_cache: 8MiB}}
compaction: {{interval: {merges}, row_group_spans: 8}}
retention: {{interval: {collects}, orphan_age: 1h}}
query: {{threads: 1, share_after: 0s}}
scanners: {{spans_min: 1}}
span_metrics: {{defaults: {{processors: [span-metrics, service-graphs]}}}}
",
        scenario.machines, scenario.replicas, scenario.shards, scenario.follows_nodes, scenario.flush_millis
    );
    let mut settings = settings::parse(&text).context("settings of the run")?;
    // Below the minimum that the settings allow, so that segments roll over often.
    settings.wal.segment_bytes = settings::ByteSize::kib(256);
    settings.wal.quota_bytes = settings::ByteSize::mib(32);
    settings.storage.filesystem = Some(settings::storage::FilesystemSettings { path: None });
    Ok(settings)
}

impl Run {
    fn execute(&mut self) -> anyhow::Result<()> {
        self.machines[0].start()?;
        self.until("the first machine bootstraps a cluster", SETTLE_MILLIS, |run| {
            run.machines[0].observer().is_some()
        })?;
        let all: Vec<_> = (0..self.machines.len()).map(address_of).collect();
        for machine in &mut self.machines {
            machine.join = all.clone();
        }
        if self.scenario.grows_under_load {
            self.clients.rate_per_mille = self.scenario.rate_per_mille;
        }
        for place in 1..self.machines.len() {
            self.machines[place].start()?;
        }
        self.until("the cluster grows", SETTLE_MILLIS, Self::is_settled)?;
        if self.is_over() {
            return Ok(());
        }
        self.world.note("scenario", "begins");
        let begun = self.world.now_millis();
        self.clients.rate_per_mille = self.scenario.rate_per_mille;
        if self.scenario.splits {
            for machine in &mut self.machines {
                machine.shards = Some(2 * self.scenario.shards);
            }
        }
        let events = self.scenario.events.clone();
        let mut events = events.into_iter().peekable();
        while self.world.now_millis() < begun + self.scenario.length_millis && !self.is_over() {
            while let Some((_, event)) = events.next_if(|(at, _)| begun + at <= self.world.now_millis()) {
                self.inject(event)?;
            }
            self.replace_damaged()?;
            if self.world.now_millis().is_multiple_of(97) {
                self.clients.query_at_random(&self.machines);
            }
            if self.world.now_millis().is_multiple_of(COMPARE_MILLIS) {
                self.check_logs();
                self.check_ranges();
                self.check_counted(self.clients.sent_spans());
            }
            self.tick();
        }
        seeded_bugs::former_release::set(false);
        self.heal_all()?;
        self.verify()
    }

    fn is_over(&self) -> bool {
        self.world.verdict().is_some()
    }

    fn tick(&mut self) {
        self.world.tick();
        self.net.deliver();
        for machine in &mut self.machines {
            machine.tick();
        }
        self.scanners.tick();
        self.clients.tick(&self.machines);
        if self.world.now_millis().is_multiple_of(catalog_growth::SAMPLE_MILLIS) {
            self.check_catalog_growth();
        }
    }

    /// Advances time until the condition holds; a timeout fails the run.
    fn until(&mut self, what: &str, millis: u64, condition: impl Fn(&Self) -> bool) -> anyhow::Result<()> {
        let end = self.world.now_millis() + millis;
        while !condition(self) && !self.is_over() {
            if self.world.now_millis() >= end {
                let refusal = &self.clients.last_refusal;
                self.world.record_violation(format!(
                    "I7 timed out after {millis} ms waiting until {what}; {refusal}"
                ));
                break;
            }
            self.restart_exited()?;
            self.tick();
        }
        Ok(())
    }

    fn wait(&mut self, millis: u64) -> anyhow::Result<()> {
        let end = self.world.now_millis() + millis;
        self.until("time passes", millis + 1, |run| run.world.now_millis() >= end)
    }

    /// Replaces, as an operator would, each disk on which no node can start because the ring's log is damaged.
    fn replace_damaged(&mut self) -> anyhow::Result<()> {
        for machine in self.machines.iter_mut().filter(|machine| machine.is_damaged) {
            self.lost.extend(self.corrupted);
            machine.wipe()?;
            machine.start()?;
        }
        Ok(())
    }

    /// Restarts a process that has ended, as a supervisor would.
    fn restart_exited(&mut self) -> anyhow::Result<()> {
        if self.machines[0].join.is_empty() || !self.world.now_millis().is_multiple_of(1_000) {
            return Ok(());
        }
        self.replace_damaged()?;
        for machine in &mut self.machines {
            machine.start()?;
        }
        self.declare_lost_nodes();
        Ok(())
    }

    /// Declares the nodes with lost disks as lost, as an operator would.
    fn declare_lost_nodes(&self) {
        for lost in &self.lost {
            for machine in &self.machines {
                machine.submit(Request::DeclareLost(*lost));
            }
        }
    }

    fn is_settled(&self) -> bool {
        let copies = match self.machines.len() {
            1 => 1,
            machines => machines.min(self.scenario.replicas as usize),
        };
        self.machines.iter().all(|machine| {
            let Some(observer) = machine.observer() else {
                return false;
            };
            let view = observer.ring();
            let leads =
                |replica: &datastore::admin_api::observer::ReplicaStatus| replica.group.leadership.leader.is_some();
            view.state.nodes.len() == self.machines.len()
                && observer.is_settled(copies)
                && observer.replicas().iter().all(leads)
        })
    }

    fn inject(&mut self, event: Event) -> anyhow::Result<()> {
        self.world.note("scenario", &format!("{event:?}"));
        let all = 0..self.machines.len();
        match event {
            Event::Kill(place) => self.machines[place].crash(Crash::KeepAll),
            Event::LosePower(place, is_torn) => self.machines[place].crash(crash(is_torn)),
            Event::LosePowerWriting(place) => self.machines[place].crash_while_writing(Crash::Torn),
            Event::Blackout => {
                for machine in &mut self.machines {
                    machine.crash(Crash::DropUnsynced);
                }
            }
            Event::Stop(place) => {
                // A paused or starting node receives the request later, or never.
                self.machines[place].submit(Request::Stop);
            }
            Event::Start(place) => self.machines[place].start()?,
            Event::Wipe(place) => {
                // A node that is not open may not have joined with its former disk yet.
                if let Some(observer) = self.machines[place].observer() {
                    self.lost.push(observer.node());
                    self.machines[place].wipe()?;
                }
            }
            Event::FlipBit(place) => {
                if let Some(observer) = self.machines[place].observer() {
                    self.corrupted = Some(observer.node());
                    self.machines[place].flip_log_bit();
                }
            }
            Event::Pause(place) => self.machines[place].pause(),
            Event::Resume(place) => self.machines[place].resume(),
            Event::FailSync(place) => self.machines[place].fail_sync(),
            Event::SlowDisk(place, millis) => self.machines[place].sync_millis = millis,
            Event::PauseApply(place, yes) => {
                self.machines[place].apply_paused.send_replace(yes);
            }
            Event::Partition(some) => {
                for one in some {
                    for other in all.clone().filter(|other| *other != one) {
                        self.net.set_link(one, other, |link| link.is_cut = true);
                        self.net.set_link(other, one, |link| link.is_cut = true);
                    }
                }
            }
            Event::CutOneWay(from, to) => self.net.set_link(from, to, |link| link.is_cut = true),
            Event::Lossy(per_mille) => {
                for from in all.clone() {
                    for to in all.clone() {
                        self.net.set_link(from, to, |link| link.lost_per_mille = per_mille);
                    }
                }
            }
            Event::HealNet => {
                self.net.heal();
                self.declare_lost_nodes();
            }
            Event::FaultRates(rates) => self.bucket.set_fault_rates(rates),
            Event::ClockSkew(place, millis) => self.machines[place].clock.set_skew(millis),
        }
        Ok(())
    }

    /// Ends all faults.
    fn heal_all(&mut self) -> anyhow::Result<()> {
        self.world.note("scenario", "all faults end");
        self.clients.rate_per_mille = 0;
        self.net.heal();
        self.bucket.set_fault_rates(crate::bucket::FaultRates::default());
        for machine in &mut self.machines {
            machine.resume();
            machine.start()?;
            machine.sync_millis = (1, 4);
            machine.apply_paused.send_replace(false);
            machine.clock.set_skew(0);
        }
        self.until("every batch is accepted", RECOVER_MILLIS, |run| {
            run.clients.all_stored() && run.clients.has_no_queries() && run.is_settled()
        })
    }

    /// Checks that every node returns every span, once from the live tails and once from blocks alone.
    fn verify(&mut self) -> anyhow::Result<()> {
        self.check_logs();
        self.check_ranges();
        self.check_coverage();
        self.check_counted(self.clients.stored_spans());
        self.query_all(false)?;
        self.until("every span is in a block", FLUSH_MILLIS, |run| {
            run.stored_in_blocks()
                .is_some_and(|spans| spans >= run.clients.stored_spans())
        })?;
        if self.is_over() {
            return Ok(());
        }
        let (in_blocks, stored) = (self.stored_in_blocks().unwrap_or(0), self.clients.stored_spans());
        if in_blocks < stored || in_blocks > stored && self.deduplicates_retries() {
            self.world
                .record_violation(format!("I2 blocks hold {in_blocks} spans, {stored} were sent"));
        }
        self.check_objects()?;
        self.check_replicas();
        self.check_coverage();
        self.clients.deduplicates_retries = self.deduplicates_retries();
        self.query_all(true)?;
        self.clients.deduplicates_retries = false;
        if self.deduplicates_retries() && !self.is_over() {
            self.resend_after_a_restart()?;
        }
        if let Some(faults) = self.scenario.oracle_with_faults.filter(|_| !self.is_over()) {
            return self.run_oracle(self.machines[0].environment.seed, faults);
        }
        if self.scenario.loses_a_lease && !self.is_over() {
            self.merge_under_a_lost_lease()?;
        }
        if self.scenario.collects_orphans && !self.is_over() {
            self.check_orphan_collection()?;
        }
        if self.scenario.settles && !self.is_over() {
            self.settle_split_traces()?;
        }
        if self.scenario.has_rules && !self.is_over() {
            self.erase_and_thin()?;
        }
        // The remaining parts are about the nodes alone, and some last for hours.
        self.scanners.stop();
        if self.scenario.samples && !self.is_over() {
            self.sample_under_changing_rates()?;
        }
        if self.scenario.deposes_a_leader && !self.is_over() {
            self.query_a_deposed_leader()?;
        }
        if self.scenario.runs_unattended && !self.is_over() {
            self.run_unattended()?;
        }
        if self.scenario.has_clock_faults && !self.is_over() {
            self.run_with_clock_faults()?;
        }
        Ok(())
    }

    /// Whether every retried batch is deduplicated before it is stored. That fails across a change of generations, and
    /// after a clock jump beyond the five-minute window. Blocks may then hold spans twice, and only
    /// queries must count them once.
    fn deduplicates_retries(&self) -> bool {
        let is_jump = |event: &Event| matches!(event, Event::ClockSkew(..));
        let has_jumped = self.scenario.events.iter().any(|(_, event)| is_jump(event));
        !self.scenario.grows_under_load
            && !self.scenario.splits
            && !self.scenario.follows_nodes
            && self.lost.is_empty()
            && self.corrupted.is_none()
            && !has_jumped
    }

    /// The number of spans in the catalog's blocks; `None` if no node is open.
    fn stored_in_blocks(&self) -> Option<u64> {
        let observer = self.machines.iter().find_map(Machine::observer)?;
        let view = observer.ring();
        let catalog = view.state.catalog.view();
        let blocks = catalog.tenants().flat_map(|(_, blocks)| blocks.iter());
        Some(blocks.map(|block| block.spans).sum())
    }

    /// Looks up every trace, at one machine or `everywhere`, and queries every tenant's count at all machines.
    fn query_all(&mut self, everywhere: bool) -> anyhow::Result<()> {
        for (number, trace) in self.clients.traces().into_iter().enumerate() {
            for place in 0..self.machines.len() {
                if everywhere || place == number % self.machines.len() {
                    self.clients.query_trace(trace, &self.machines[place], true);
                }
            }
            if number % 16 == 15 {
                self.until("queries are answered", SETTLE_MILLIS, |run| {
                    run.clients.has_no_queries()
                })?;
            }
        }
        for tenant in self.clients.tenants() {
            for place in 0..self.machines.len() {
                self.clients.query_count(tenant.clone(), &self.machines[place], true);
                self.until("counts are answered", SETTLE_MILLIS, |run| run.clients.has_no_queries())?;
            }
        }
        self.until("queries are answered", SETTLE_MILLIS, |run| {
            run.clients.has_no_queries()
        })?;
        self.check_request_counts(self.clients.deduplicates_retries)?;
        self.check_detailed_counts(self.clients.deduplicates_retries)
    }

    /// The catalog names only existing objects, and knows of every object in the bucket (I8).
    fn check_objects(&self) -> anyhow::Result<()> {
        let Some(observer) = self.machines.iter().find_map(Machine::observer) else {
            return Ok(());
        };
        let view = observer.ring();
        let objects: Vec<_> = view.state.catalog.view().objects().cloned().collect();
        for object in objects {
            let path = Path::from(&*object.path);
            let found = self
                .bucket
                .objects()
                .head(&path)
                .now_or_never()
                .context("the in-memory store never blocks")?;
            match found {
                Ok(found) if found.size == object.bytes => {}
                found => self
                    .world
                    .record_violation(format!("I8 the catalog names {path}, but {found:?}")),
            }
        }
        // Every upload must be announced, because an unannounced object is never deleted.
        let listed: Vec<_> = self
            .bucket
            .objects()
            .list(None)
            .collect()
            .now_or_never()
            .context("the in-memory store never blocks")?;
        for found in listed {
            let key = found?.location;
            let Some(object) = Store::object_of_key(key.as_ref()) else {
                continue;
            };
            let catalog = view.state.catalog.view();
            if !catalog.knows_object(object) && !catalog.is_announced(object) {
                self.world
                    .record_violation(format!("I8 {key} was uploaded and never announced"));
            }
        }
        Ok(())
    }

    /// Members of a shard have the same entries at the same indexes, as far as both applied them and still have them (I11).
    fn check_logs(&self) {
        // Reading a damaged log here would reveal damage that the node must detect itself.
        if self.corrupted.is_some() {
            return;
        }
        let observers: Vec<_> = self.machines.iter().filter_map(Machine::observer).collect();
        let mut copies = BTreeMap::<_, Vec<_>>::new();
        for observer in &observers {
            for replica in observer.replicas() {
                copies.entry(replica.key).or_default().push((observer, replica.group));
            }
        }
        for (key, copies) in copies {
            let after = copies.iter().map(|(_, group)| group.purged).max().unwrap_or_default();
            let upto = copies.iter().map(|(_, group)| group.applied).min().unwrap_or_default();
            if after >= upto {
                continue;
            }
            let digests = copies
                .iter()
                .filter_map(|(observer, _)| observer.entries_digest(key, after, upto));
            let distinct: BTreeSet<u64> = digests.collect();
            if distinct.len() > 1 {
                self.world.record_violation(format!(
                    "I11 members of shard {key} have different entries above {after} up to {upto}"
                ));
            }
        }
    }

    /// No entry of a log is in two objects (I2). Queries deduplicate spans, so they would not reveal a violation.
    fn check_ranges(&self) {
        let observers = self.machines.iter().filter_map(Machine::observer);
        let Some(view) = observers
            .map(|observer| observer.ring())
            .max_by_key(|view| view.applied)
        else {
            return;
        };
        // Tenants' blocks from one cut are in one object, and have one range.
        let blocks = view
            .state
            .catalog
            .view()
            .tenants()
            .flat_map(|(_, blocks)| blocks.iter());
        let ranges = blocks.filter_map(|block| block.source.map(|from| (from.group, from.from, from.to, block.object)));
        let ranges: BTreeSet<_> = ranges.collect();
        for (one, next) in ranges.iter().zip(ranges.iter().skip(1)) {
            if one.0 == next.0 && next.1 < one.2 {
                self.world.record_violation(format!(
                    "I2 entries above {} up to {} of shard {} are in two objects",
                    next.1, one.2, one.0
                ));
            }
        }
    }

    /// Metrics from spans count each committed span at one node, and miss only the counts that a process held when it
    /// was killed or cut off (I14).
    fn check_counted(&self, spans: u64) {
        let counted: u64 = self.machines.iter().map(Machine::counted_spans).sum();
        if counted > spans && self.deduplicates_retries() {
            self.world
                .record_violation(format!("I14 nodes counted {counted} spans, {spans} were sent"));
        }
        let was_killed = self.machines.iter().any(|machine| machine.was_killed);
        if counted < spans && self.scenario.is_graceful && !was_killed && self.clients.all_stored() {
            self.world
                .record_violation(format!("I14 nodes counted {counted} spans, {spans} were stored"));
        }
    }

    /// Logs have purged only entries that blocks cover, and blocks cover only committed entries (I10).
    fn check_coverage(&self) {
        let observers: Vec<_> = self.machines.iter().filter_map(Machine::observer).collect();
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for replica in observers
            .iter()
            .flat_map(datastore::admin_api::observer::Observer::replicas)
        {
            groups.entry(replica.key).or_default().push(replica.group);
        }
        for (key, copies) in groups {
            // A member may learn of a flush from the shard's log before its view of the ring shows it.
            let known = observers.iter().map(|observer| observer.ring());
            let covered = known.filter_map(|view| view.state.catalog.view().watermark(key)).max();
            // The catalog drops a retired generation before its members do.
            let Some(covered) = covered else { continue };
            let purged = copies.iter().map(|copy| copy.purged).max().unwrap_or_default();
            let committed = copies.iter().map(|copy| copy.committed).max().unwrap_or_default();
            if purged > covered || covered > committed {
                self.world.record_violation(format!(
                    "I10 shard {key} purged its log up to {purged}, blocks cover {covered}, committed is {committed}"
                ));
            }
        }
    }

    /// Members that have applied the same ring entry have the same state (I11).
    fn check_replicas(&self) {
        let views = self
            .machines
            .iter()
            .filter_map(Machine::observer)
            .map(|observer| observer.ring());
        let states: Vec<_> = views.map(|view| (view.applied, view.state.digest())).collect();
        for (applied, digest) in &states {
            if states
                .iter()
                .any(|(other, theirs)| other == applied && theirs != digest)
            {
                self.world
                    .record_violation(format!("I11 two members differ at entry {applied} of the ring"));
            }
        }
    }
}

fn crash(is_torn: bool) -> Crash {
    if is_torn { Crash::Torn } else { Crash::DropUnsynced }
}
