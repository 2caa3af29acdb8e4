//! The query pool of a run: real scanners that are killed, lose power, freeze and return, for as long as the run lasts.
//!
//! Their faults are no events of the scenario, and go on while it checks that answers are complete, because no fault of a scanner
//! may show in an answer. Scans take no simulated time, so many faults strike just when a scanner has scanned something.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use datastore::scanner::Scanner;
use tokio_util::sync::CancellationToken;

use crate::entropy::Rng;
use crate::host::Host;
use crate::machine::{Environment, address_of};
use crate::net::MachineId;
use crate::world::MachineClock;

/// Above the place of every node.
const FIRST_PLACE: MachineId = 100;
/// The time from a start or a return to the next fault, unless one strikes in a scan.
const UP_MILLIS: (u64, u64) = (2_000, 20_000);
/// On both sides of the times after which a node gives up on a scan or on a greeting.
const DOWN_MILLIS: (u64, u64) = (100, 8_000);
const FAULTS_PER_MILLE_OF_SCANS: u64 = 20;

struct Process {
    host: Host,
    scanner: Arc<OnceLock<Scanner>>,
    row_groups: u64,
    frozen_since: Option<u64>,
}

struct Slot {
    place: MachineId,
    process: Option<Process>,
    next_change: u64,
}

pub(crate) struct Scanners {
    environment: Environment,
    rng: Rng,
    slots: Vec<Slot>,
    /// Scanned by all processes so far.
    pub(crate) row_groups: u64,
}

impl Scanners {
    /// Half of all seeds have one to three scanners. The others run as a cluster without a pool.
    fn count_of(seed: u64) -> usize {
        Rng::of(seed, "number of scanners").below(6).saturating_sub(2) as usize
    }

    pub(crate) fn new(environment: Environment) -> Self {
        let slot = |at| Slot {
            place: FIRST_PLACE + at,
            process: None,
            next_change: 0,
        };
        Self {
            slots: (0..Self::count_of(environment.seed)).map(slot).collect(),
            rng: Rng::of(environment.seed, "scanners"),
            environment,
            row_groups: 0,
        }
    }

    /// Scales the pool to zero.
    pub(crate) fn stop(&mut self) {
        for slot in self.slots.drain(..) {
            self.environment.net.disconnect(slot.place, true);
        }
    }

    /// Advances every scanner by one millisecond.
    pub(crate) fn tick(&mut self) {
        let (world, now) = (&self.environment.world, self.environment.world.now_millis());
        for slot in &mut self.slots {
            if let Some(process) = slot.process.as_mut().filter(|process| process.frozen_since.is_none()) {
                process.host.run(Duration::from_millis(1));
                if process.host.was_stuck() {
                    world.record_violation("harness: a scanner's runtime and threads waited for each other");
                }
                let scanned = process.scanner.get().map_or(0, Scanner::row_groups);
                let new = scanned - std::mem::replace(&mut process.row_groups, scanned);
                self.row_groups += new;
                if new > 0 && self.rng.per_mille(FAULTS_PER_MILLE_OF_SCANS) {
                    slot.next_change = now;
                }
            }
            if now >= slot.next_change
                && let Err(error) = slot.change(&self.environment, &mut self.rng)
            {
                world.record_violation(format!("harness: a scanner cannot start: {error}"));
            }
        }
    }
}

impl Slot {
    /// Starts or thaws the scanner, or else lets a fault strike it.
    fn change(&mut self, environment: &Environment, rng: &mut Rng) -> std::io::Result<()> {
        let now = environment.world.now_millis();
        let (what, (least, most)) = match &mut self.process {
            None => {
                self.process = Some(self.start(environment)?);
                ("starts", UP_MILLIS)
            }
            Some(process) => match (process.frozen_since.take(), rng.below(3)) {
                (Some(since), _) => {
                    process.host.skip_time(Duration::from_millis(now - since));
                    ("resumes", UP_MILLIS)
                }
                (None, 0) => {
                    process.frozen_since = Some(now);
                    ("is paused", DOWN_MILLIS)
                }
                (None, how) => {
                    environment.net.disconnect(self.place, how == 1);
                    self.process = None;
                    (if how == 1 { "is killed" } else { "loses power" }, DOWN_MILLIS)
                }
            },
        };
        environment.world.note(&format!("scanner {}", self.place), what);
        self.next_change = now + rng.between(least, most);
        Ok(())
    }

    fn start(&self, environment: &Environment) -> std::io::Result<Process> {
        let nic = Arc::new(environment.net.nic(self.place, address_of(self.place)));
        environment.net.reset_streams_of(self.place);
        let mut settings = environment.settings.clone();
        // The scanner learns the other nodes' addresses from the greetings of these two.
        settings.cluster.join = vec![address_of(0).to_string(), address_of(1).to_string()];
        let (bucket, world) = (Arc::new(environment.bucket.clone()), Arc::clone(&environment.world));
        let process = Process {
            host: Host::new()?,
            scanner: Arc::default(),
            row_groups: 0,
            frozen_since: None,
        };
        let slot = Arc::clone(&process.scanner);
        process.host.spawn(async move {
            match Scanner::new(settings, bucket, nic, Arc::new(MachineClock::new(Arc::clone(&world)))) {
                Ok(scanner) => slot.get_or_init(|| scanner).run(CancellationToken::new()).await,
                Err(error) => world.record_violation(format!("harness: a scanner cannot start: {error:#}")),
            }
        });
        Ok(process)
    }
}
