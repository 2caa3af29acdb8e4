//! A run's fault schedule, drawn from the seed before it begins.

use crate::bucket::FaultRates;
use crate::entropy::Rng;
use crate::net::MachineId;

/// A fault, or the end of one.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Event {
    /// The process is killed; the machine keeps its writes.
    Kill(MachineId),
    /// The machine loses power: unsynced writes are gone, or torn.
    LosePower(MachineId, IsTorn),
    /// The machine loses power in the middle of a write.
    LosePowerWriting(MachineId),
    /// All machines lose power at once.
    Blackout,
    /// A graceful shutdown; the node is started again later.
    Stop(MachineId),
    Start(MachineId),
    /// The disk is lost; an empty one takes its place. At most one in a run: more may lose data beyond the durability
    /// guarantee.
    Wipe(MachineId),
    /// The machine crashes, and one bit of its log is flipped. Counts as the run's one lost disk,
    /// like [`Event::Wipe`].
    FlipBit(MachineId),
    /// The machine is paused, as by SIGSTOP.
    Pause(MachineId),
    Resume(MachineId),
    /// One of the next syncs fails.
    FailSync(MachineId),
    /// Syncs take this long.
    SlowDisk(MachineId, (u64, u64)),
    /// Pauses or resumes applying committed entries, as on an overloaded machine.
    PauseApply(MachineId, bool),
    /// A network partition between these machines and the others.
    Partition(Vec<MachineId>),
    /// An asymmetric partition: one direction of a link is cut.
    CutOneWay(MachineId, MachineId),
    Lossy(u64),
    HealNet,
    FaultRates(FaultRates),
    /// The wall clock is wrong by this many milliseconds.
    ClockSkew(MachineId, i64),
}

impl Event {
    /// Whether the event neither kills a process nor cuts a link.
    fn is_graceful(&self) -> bool {
        matches!(
            self,
            Self::Stop(_) | Self::Start(_) | Self::SlowDisk(..) | Self::PauseApply(..) | Self::FaultRates(_)
        )
    }
}

/// Whether parts of unsynced writes survive.
pub(crate) type IsTorn = bool;

/// The parameters and the fault schedule of one run.
#[derive(Debug, Clone)]
pub(crate) struct Scenario {
    pub(crate) machines: usize,
    /// Shards, a power of two.
    pub(crate) shards: u32,
    /// Age at which a tail is flushed.
    pub(crate) flush_millis: u64,
    /// New batches per thousand milliseconds.
    pub(crate) rate_per_mille: u64,
    /// Length of the phase with faults.
    pub(crate) length_millis: u64,
    pub(crate) merges: bool,
    /// Copies of each shard, where there are enough machines.
    pub(crate) replicas: u32,
    /// Whether `shards.count` doubles when the faults begin; each node applies it at its next start.
    pub(crate) splits: bool,
    /// Whether shards follow the nodes. They then change in number while the faults go on.
    pub(crate) follows_nodes: bool,
    /// Whether clients already send while the cluster grows.
    pub(crate) grows_under_load: bool,
    /// Whether garbage collection of orphaned objects is checked at the end.
    pub(crate) collects_orphans: bool,
    /// Whether a trace is erased and blocks are thinned at the end.
    pub(crate) has_rules: bool,
    /// If the oracle runs at the end, instead of the other checks there: whether it does so under faults.
    pub(crate) oracle_with_faults: Option<bool>,
    /// Whether a merge loses its lease at the end.
    pub(crate) loses_a_lease: bool,
    /// Whether a leader is cut off and queried at the end.
    pub(crate) deposes_a_leader: bool,
    /// Whether the oracle's blocks get word indexes, and are merged afterwards.
    pub(crate) indexes_words: bool,
    /// Whether merges write seams after the scenario.
    pub(crate) settles: bool,
    /// Whether a tenant is then sampled at ingestion.
    pub(crate) samples: bool,
    /// Whether the cluster then runs for two weeks without an administrator.
    pub(crate) runs_unattended: bool,
    /// Whether all clocks then jump, while backups run.
    pub(crate) has_clock_faults: bool,
    /// Whether nodes are only shut down gracefully or slowed, never killed or partitioned.
    pub(crate) is_graceful: bool,
    /// Sorted by time.
    pub(crate) events: Vec<(u64, Event)>,
}

impl Scenario {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut rng = Rng::of(seed, "story");
        let machines = match rng.below(10) {
            0 => 1,
            // All machines vote in the ring: with five, a leader without a majority can keep a bridge from electing another.
            1 => 5,
            _ => 3,
        };
        let length_millis = rng.between(15_000, 35_000);
        // Drawn from a separate stream, so that the rest of each scenario is unaffected.
        let mut later = Rng::of(seed, "copies and splits");
        let mut scenario = Self {
            machines,
            shards: if rng.per_mille(600) { 1 } else { 2 },
            flush_millis: rng.between(1_000, 6_000),
            rate_per_mille: rng.between(5, 20),
            length_millis,
            merges: rng.per_mille(400),
            replicas: if later.per_mille(500) { 5 } else { 3 },
            splits: later.per_mille(250),
            follows_nodes: false,
            grows_under_load: rng.per_mille(600),
            collects_orphans: seed % 20 == 3,
            // Rarely: it takes as long as several other runs.
            has_rules: seed % 40 == 2,
            oracle_with_faults: seed.is_multiple_of(4).then_some(seed % 12 == 8),
            indexes_words: matches!(seed % 40, 20 | 28 | 36),
            settles: seed % 20 == 6,
            samples: seed % 20 == 10,
            runs_unattended: seed % 20 == 5,
            has_clock_faults: seed % 20 == 15,
            loses_a_lease: machines >= 3 && seed % 10 == 1,
            deposes_a_leader: machines >= 3 && seed % 2 == 1,
            is_graceful: Rng::of(seed, "orderly").per_mille(100),
            events: Vec::new(),
        };
        let mut following = Rng::of(seed, "following");
        if !scenario.splits && following.per_mille(400) {
            scenario.follows_nodes = true;
            scenario.shards = if following.per_mille(500) { 4 } else { scenario.shards };
        }
        // Only scenarios with merges run garbage collection often enough.
        scenario.merges |= scenario.collects_orphans;
        let mut at = rng.between(500, 3_000);
        while at < length_millis {
            scenario.draw_event(at, &mut rng);
            at += rng.between(300, 5_000);
        }
        scenario.draw_late_flush(&mut Rng::of(seed, "late flush"));
        scenario.draw_paused_flush(&mut Rng::of(seed, "still flush"));
        scenario.draw_slow_store(&mut Rng::of(seed, "slow store"));
        scenario.draw_late_batches(&mut Rng::of(seed, "late batches"));
        scenario.draw_busy_machines(&mut Rng::of(seed, "busy machines"));
        if scenario.is_graceful {
            scenario.events.retain(|(_, event)| event.is_graceful());
        }
        scenario.events.sort_by_key(|(at, _)| *at);
        scenario
    }

    /// A leader's upload takes so long that its successor flushes the same range first, so its catalog command is
    /// stale. Independently drawn events rarely coincide like this.
    fn draw_late_flush(&mut self, rng: &mut Rng) {
        if self.machines < 3 || !rng.per_mille(400) {
            return;
        }
        let place = usize::try_from(rng.below(self.machines as u64)).unwrap_or(0);
        // Longer than it takes to replace a leader.
        let slow = FaultRates {
            delay_millis: (5_000, 9_000),
            ..FaultRates::default()
        };
        let at = rng.between(1_000, 5_000);
        let parted = at + self.flush_millis + rng.between(500, 2_500);
        self.events.extend([
            (at, Event::FaultRates(slow)),
            (parted, Event::Partition(vec![place])),
            (parted + 1, Event::FaultRates(FaultRates::default())),
            (parted + rng.between(4_500, 7_000), Event::HealNet),
        ]);
    }

    /// A leader is paused between its upload and its catalog command, while the garbage collector lists the store.
    fn draw_paused_flush(&mut self, rng: &mut Rng) {
        if !self.merges || self.machines < 3 || !rng.per_mille(600) {
            return;
        }
        let slow = FaultRates {
            delay_millis: (1_000, 2_500),
            ..FaultRates::default()
        };
        let at = rng.between(1_000, 5_000);
        self.events.push((at, Event::FaultRates(slow)));
        let mut stops = at + self.flush_millis;
        for _ in 0..3 {
            let place = usize::try_from(rng.below(self.machines as u64)).unwrap_or(0);
            stops += rng.between(500, 2_500);
            let resumes = stops + rng.between(6_000, 8_000);
            self.events
                .extend([(stops, Event::Pause(place)), (resumes, Event::Resume(place))]);
            stops = resumes;
        }
        self.events.push((stops, Event::FaultRates(FaultRates::default())));
        self.length_millis = self.length_millis.max(stops + 1_000);
    }

    /// Uploads take effect long before their sender learns of it, and the store is listed meanwhile.
    fn draw_slow_store(&mut self, rng: &mut Rng) {
        if self.merges && rng.per_mille(300) {
            let (delay_millis, late_millis) = match rng.per_mille(500) {
                true => ((500, 1_500), (0, 0)),
                false => ((2, 15), (1_000, 3_000)),
            };
            let slow = FaultRates {
                delay_millis,
                late_millis,
                ..FaultRates::default()
            };
            self.events.push((0, Event::FaultRates(slow)));
        }
    }

    /// A rolling restart raises the shard count. While the shards are split one after the other, nodes are
    /// paused in turn. They send the batches received meanwhile to a sealed generation, which the slow store keeps
    /// from retiring.
    fn draw_late_batches(&mut self, rng: &mut Rng) {
        if self.machines < 3 || !self.splits || !rng.per_mille(700) {
            return;
        }
        let mut at = rng.between(500, 3_000);
        for place in 0..self.machines {
            self.events
                .extend([(at, Event::Stop(place)), (at + 2_000, Event::Start(place))]);
            at += rng.between(3_000, 4_000);
        }
        let slow = FaultRates {
            delay_millis: (2_000, 5_000),
            ..FaultRates::default()
        };
        self.events.push((at, Event::FaultRates(slow)));
        for _ in 0..2 * self.machines {
            let place = usize::try_from(rng.below(self.machines as u64)).unwrap_or(0);
            let short = rng.between(500, 2_500);
            self.events
                .extend([(at, Event::Pause(place)), (at + short, Event::Resume(place))]);
            at += short + rng.between(100, 1_500);
        }
        self.events.push((at, Event::FaultRates(FaultRates::default())));
        self.length_millis = self.length_millis.max(at + 1_000);
    }

    /// Machines take turns being too busy to apply committed entries, so entries are still unapplied when a
    /// generation is retired and its log is deleted.
    fn draw_busy_machines(&mut self, rng: &mut Rng) {
        if self.machines < 3 || !rng.per_mille(400) {
            return;
        }
        // Where shards are split, longer than a generation takes to end once it is sealed.
        let longest = if self.splits { 12_000 } else { 2_500 };
        let mut at = rng.between(500, 3_000);
        while at < self.length_millis {
            let place = usize::try_from(rng.below(self.machines as u64)).unwrap_or(0);
            let busy = rng.between(200, longest);
            self.events.extend([
                (at, Event::PauseApply(place, true)),
                (at + busy, Event::PauseApply(place, false)),
            ]);
            at += busy + rng.between(200, 3_000);
        }
    }

    fn draw_event(&mut self, at: u64, rng: &mut Rng) {
        let place = usize::try_from(rng.below(self.machines as u64)).unwrap_or(0);
        let other = (place + 1) % self.machines;
        let short = rng.between(100, 4_000);
        let long = rng.between(2_000, 9_000);
        let is_loss = |event: &Event| matches!(event, Event::Wipe(_) | Event::FlipBit(_));
        let has_lost = self.events.iter().any(|(_, event)| is_loss(event));
        let mut add = |at, event| self.events.push((at, event));
        match rng.below(15) {
            0 => {
                add(at, Event::Kill(place));
                add(at + short, Event::Start(place));
            }
            1 | 2 => {
                add(at, Event::LosePower(place, rng.per_mille(500)));
                add(at + long, Event::Start(place));
            }
            3 => {
                add(at, Event::LosePowerWriting(place));
                add(at + long, Event::Start(place));
            }
            4 => {
                add(at, Event::Blackout);
                for place in 0..self.machines {
                    add(at + rng.between(500, 4_000), Event::Start(place));
                }
            }
            5 => {
                add(at, Event::Pause(place));
                add(at + long, Event::Resume(place));
            }
            6 => {
                add(at, Event::FailSync(place));
                add(at + long, Event::Start(place));
            }
            7 => {
                add(at, Event::SlowDisk(place, (50, 600)));
                add(at + long, Event::SlowDisk(place, (1, 4)));
            }
            8 | 9 => {
                add(at, Event::Partition(vec![place]));
                add(at + long, Event::HealNet);
            }
            10 => {
                add(at, Event::CutOneWay(place, other));
                add(at + long, Event::HealNet);
            }
            11 => {
                add(at, Event::Lossy(rng.between(10, 200)));
                add(at + long, Event::HealNet);
            }
            12 => {
                let rates = match rng.below(4) {
                    0 => FaultRates {
                        is_unavailable: true,
                        ..FaultRates::default()
                    },
                    1 => FaultRates {
                        lost_replies_per_mille: 500,
                        ..FaultRates::default()
                    },
                    2 => FaultRates {
                        refused_per_mille: 400,
                        ..FaultRates::default()
                    },
                    _ => FaultRates {
                        delay_millis: (300, 3_000),
                        ..FaultRates::default()
                    },
                };
                add(at, Event::FaultRates(rates));
                add(at + long, Event::FaultRates(FaultRates::default()));
            }
            13 if self.machines >= 3 && !has_lost => {
                let lost = match rng.per_mille(500) {
                    true => Event::Wipe(place),
                    false => Event::FlipBit(place),
                };
                add(at, lost);
                add(at + long, Event::Start(place));
            }
            _ => {
                if rng.per_mille(500) {
                    add(at, Event::Stop(place));
                    add(at + 4_000 + short, Event::Start(place));
                } else {
                    let hour = 3_600_000;
                    let wrong = [-hour, hour, 240_000, -10_000];
                    let wrong = rng.pick(&wrong).unwrap_or(hour);
                    add(at, Event::ClockSkew(place, wrong));
                    add(at + long, Event::ClockSkew(place, 0));
                }
            }
        }
    }
}
