//! A run's fault schedule, drawn from the seed before it begins.

use crate::bucket::FaultRates;
use crate::entropy::Rng;
use crate::net::Place;

/// A fault, or the end of one.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Event {
    /// The process is killed; the machine keeps its writes.
    Kill(Place),
    /// The machine loses power: unsynced writes are gone, or torn.
    LosePower(Place, IsTorn),
    /// The machine loses power in the middle of a write.
    LosePowerWriting(Place),
    /// All machines lose power at once.
    Blackout,
    /// Stopped in an orderly way, to come back.
    Stop(Place),
    Start(Place),
    /// The disk is lost; an empty one takes its place. At most one in a run: more may lose data beyond the durability
    /// guarantee.
    Wipe(Place),
    /// One bit of the log is flipped when the machine comes back. Counts as a lost disk: with a second one more may go
    /// than the promise covers.
    Rot(Place),
    /// The machine is paused, as by SIGSTOP.
    StandStill(Place),
    GoOn(Place),
    /// One of the next syncs fails.
    FailSync(Place),
    /// Syncs take this long.
    SlowDisk(Place, (u64, u64)),
    /// Pauses or resumes applying committed entries, as on an overloaded machine.
    ApplyLater(Place, bool),
    /// A network partition between these machines and the others.
    Part(Vec<Place>),
    /// One direction alone.
    CutOneWay(Place, Place),
    Lossy(u64),
    HealNet,
    FaultRates(FaultRates),
    /// The wall clock is wrong by this many milliseconds.
    WrongClock(Place, i64),
}

impl Event {
    /// Whether no process is killed and no link cut by it.
    fn is_orderly(&self) -> bool {
        matches!(
            self,
            Self::Stop(_) | Self::Start(_) | Self::SlowDisk(..) | Self::ApplyLater(..) | Self::FaultRates(_)
        )
    }
}

/// Whether parts of unsynced writes survive.
pub(crate) type IsTorn = bool;

/// A run as it was drawn.
#[derive(Debug, Clone)]
pub(crate) struct Scenario {
    pub(crate) machines: usize,
    /// Shards, a power of two.
    pub(crate) shards: u32,
    /// Age at which a tail is flushed.
    pub(crate) flush_millis: u64,
    /// New batches per thousand milliseconds.
    pub(crate) rate_per_mille: u64,
    /// How long things go wrong.
    pub(crate) length_millis: u64,
    pub(crate) merges: bool,
    /// Copies of each shard, where there are enough machines.
    pub(crate) replicas: u32,
    /// Whether nodes ask for twice as many shards once the scenario has begun, each from its next start on.
    pub(crate) splits: bool,
    /// Whether clients already send while the cluster grows.
    pub(crate) grows_under_load: bool,
    /// Whether half a day passes at the end.
    pub(crate) has_night: bool,
    /// Whether a trace is erased and blocks are thinned at the end.
    pub(crate) has_rules: bool,
    /// Whether nodes are only stopped in order and busy, never killed or cut off.
    pub(crate) is_orderly: bool,
    /// In order.
    pub(crate) events: Vec<(u64, Event)>,
}

impl Scenario {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut rng = Rng::of(seed, "story");
        let machines = match rng.below(10) {
            0 => 1,
            // All of them vote in the ring: with five, a leader without a majority can keep a bridge from electing another.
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
            grows_under_load: rng.per_mille(600),
            has_night: later.per_mille(250),
            // Rarely: it takes as long as several other runs.
            has_rules: seed % 40 == 2,
            is_orderly: Rng::of(seed, "orderly").per_mille(100),
            events: Vec::new(),
        };
        // Orphans are collected where merges are made, on the same beats.
        scenario.has_night &= scenario.merges && !scenario.has_rules;
        let mut at = rng.between(500, 3_000);
        while at < length_millis {
            scenario.draw_event(at, &mut rng);
            at += rng.between(300, 5_000);
        }
        scenario.draw_late_flush(&mut Rng::of(seed, "late flush"));
        scenario.draw_still_flush(&mut Rng::of(seed, "still flush"));
        scenario.draw_slow_store(&mut Rng::of(seed, "slow store"));
        scenario.draw_late_batches(&mut Rng::of(seed, "late batches"));
        scenario.draw_busy_machines(&mut Rng::of(seed, "busy machines"));
        if scenario.is_orderly {
            scenario.events.retain(|(_, event)| event.is_orderly());
        }
        scenario.events.sort_by_key(|(at, _)| *at);
        scenario
    }

    /// A leader's upload takes so long that another one has flushed the same when it is done: its catalog command is
    /// then out of date. Of the events that are drawn one by one, too few meet like this.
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
            (parted, Event::Part(vec![place])),
            (parted + 1, Event::FaultRates(FaultRates::default())),
            (parted + rng.between(4_500, 7_000), Event::HealNet),
        ]);
    }

    /// A leader stands still when its upload is there and no record names it yet, and the store is looked through meanwhile.
    fn draw_still_flush(&mut self, rng: &mut Rng) {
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
            let goes_on = stops + rng.between(6_000, 8_000);
            self.events
                .extend([(stops, Event::StandStill(place)), (goes_on, Event::GoOn(place))]);
            stops = goes_on;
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

    /// All nodes are restarted one by one, as when there are to be more shards; while those are split one after the
    /// other, nodes stand still in turn. They send the batches received meanwhile to a sealed generation, which the
    /// slow store keeps.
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
                .extend([(at, Event::StandStill(place)), (at + short, Event::GoOn(place))]);
            at += short + rng.between(100, 1_500);
        }
        self.events.push((at, Event::FaultRates(FaultRates::default())));
        self.length_millis = self.length_millis.max(at + 1_000);
    }

    /// Machines take turns being too busy to apply committed entries: something is still to be applied when a
    /// generation is over and its log goes.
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
                (at, Event::ApplyLater(place, true)),
                (at + busy, Event::ApplyLater(place, false)),
            ]);
            at += busy + rng.between(200, 3_000);
        }
    }

    fn draw_event(&mut self, at: u64, rng: &mut Rng) {
        let place = usize::try_from(rng.below(self.machines as u64)).unwrap_or(0);
        let other = (place + 1) % self.machines;
        let short = rng.between(100, 4_000);
        let long = rng.between(2_000, 9_000);
        let is_loss = |event: &Event| matches!(event, Event::Wipe(_) | Event::Rot(_));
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
                add(at, Event::StandStill(place));
                add(at + long, Event::GoOn(place));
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
                add(at, Event::Part(vec![place]));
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
                let weather = match rng.below(4) {
                    0 => FaultRates {
                        is_away: true,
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
                add(at, Event::FaultRates(weather));
                add(at + long, Event::FaultRates(FaultRates::default()));
            }
            13 if self.machines >= 3 && !has_lost => {
                let lost = match rng.per_mille(500) {
                    true => Event::Wipe(place),
                    false => Event::Rot(place),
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
                    add(at, Event::WrongClock(place, wrong));
                    add(at + long, Event::WrongClock(place, 0));
                }
            }
        }
    }
}
