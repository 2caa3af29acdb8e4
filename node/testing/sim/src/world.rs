//! State shared by all machines of a run: the time and the event record.
//!
//! Owns [`World`]. Two runs of one seed must agree on [`World::fingerprint`]: every message between machines, every
//! write of a log, every object, every line that a node logs, every answer, in order and with its time.

use std::hash::Hasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use model::Clock;
use parking_lot::Mutex;
use twox_hash::XxHash3_64;

/// Name prefix of the simulated machines' folders in the real file system.
pub(crate) const FOLDER: &str = "vivace-sim-";
/// When the simulated world begins.
pub(crate) const START_UNIX_MILLIS: u64 = 1_767_225_600_000;

pub(crate) struct World {
    now_millis: AtomicU64,
    record: Mutex<Record>,
    verbosity: u8,
}

struct Record {
    hash: XxHash3_64,
    events: u64,
    /// The first violation of an invariant.
    violation: Option<String>,
}

impl std::fmt::Debug for World {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("World")
            .field("now", &self.now())
            .finish_non_exhaustive()
    }
}

impl World {
    pub(crate) fn new(verbosity: u8) -> Arc<Self> {
        let record = Record {
            hash: XxHash3_64::new(),
            events: 0,
            violation: None,
        };
        Arc::new(Self {
            now_millis: AtomicU64::new(0),
            record: Mutex::new(record),
            verbosity,
        })
    }

    /// Simulated time since the start of the run.
    pub(crate) fn now(&self) -> Duration {
        Duration::from_millis(self.now_millis.load(Ordering::Relaxed))
    }

    pub(crate) fn now_millis(&self) -> u64 {
        self.now_millis.load(Ordering::Relaxed)
    }

    pub(crate) fn tick(&self) {
        crate::clock::set(self.now_millis.fetch_add(1, Ordering::Relaxed) + 1);
    }

    /// Wall time without skew.
    pub(crate) fn unix_nanos(&self) -> u64 {
        (START_UNIX_MILLIS + self.now_millis()) * 1_000_000
    }

    /// Adds a frequent event to the fingerprint; it is printed only with `-vv`.
    pub(crate) fn count(&self, what: u8, a: u64, b: u64) {
        let mut record = self.record.lock();
        record.hash.write_u64(self.now_millis());
        record.hash.write_u8(what);
        record.hash.write_u64(a);
        record.hash.write_u64(b);
        record.events += 1;
        if self.verbosity > 1 {
            println!(
                "{:6} {} {a} {b} {}",
                self.now_millis(),
                char::from(what),
                crate::entropy::drawn()
            );
        }
    }

    /// Records an event.
    pub(crate) fn note(&self, who: &str, what: &str) {
        self.note_as(who, what, what);
    }

    /// Records an event of which only `counted` is deterministic.
    pub(crate) fn note_as(&self, who: &str, what: &str, counted: &str) {
        let mut record = self.record.lock();
        record.hash.write_u64(self.now_millis());
        record.hash.write(who.as_bytes());
        // Folder names differ between processes, so they are left out of the fingerprint.
        let mut parts = counted.split(FOLDER);
        record.hash.write(parts.next().unwrap_or_default().as_bytes());
        for part in parts {
            record
                .hash
                .write(part.trim_start_matches(char::is_alphanumeric).as_bytes());
        }
        record.events += 1;
        if self.verbosity > 0 {
            let now = self.now_millis();
            println!("{:6}.{:03} {who}: {what}", now / 1000, now % 1000);
        }
    }

    /// Records a violated invariant; only the first is kept.
    pub(crate) fn record_violation(&self, what: impl Into<String>) {
        let what = what.into();
        self.note("BROKEN", &what);
        self.record.lock().violation.get_or_insert(what);
    }

    /// The violated invariant, if any.
    pub(crate) fn verdict(&self) -> Option<String> {
        self.record.lock().violation.clone()
    }

    /// Hash and number of everything that happened.
    pub(crate) fn fingerprint(&self) -> (u64, u64) {
        let record = self.record.lock();
        (record.hash.finish(), record.events)
    }
}

/// The clocks of one machine: monotonic as the world's, wall time with an adjustable skew.
#[derive(Debug)]
pub(crate) struct MachineClock {
    world: Arc<World>,
    skew_millis: AtomicI64,
}

impl MachineClock {
    pub(crate) fn new(world: Arc<World>) -> Self {
        Self {
            world,
            skew_millis: AtomicI64::new(0),
        }
    }

    pub(crate) fn set_skew(&self, millis: i64) {
        self.skew_millis.store(millis, Ordering::Relaxed);
    }
}

impl Clock for MachineClock {
    fn unix_nanos(&self) -> u64 {
        let right = i64::try_from(self.world.unix_nanos()).unwrap_or(i64::MAX);
        let skew = self.skew_millis.load(Ordering::Relaxed) * 1_000_000;
        u64::try_from(right.saturating_add(skew)).unwrap_or(0)
    }

    fn monotonic(&self) -> Duration {
        self.world.now()
    }
}
