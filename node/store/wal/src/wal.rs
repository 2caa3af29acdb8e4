//! The log's public handle.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use crate::WalError;
use crate::log::Log;
use crate::metrics::WalMetrics;
use crate::options::{WalOptions, WriterMode};
use crate::record::{Completion, EntryRecord, GroupKey, GroupState, PurgeMark, SalvagedEntries, Space};
use crate::recovery::{Recovery, clear_leftovers, open_dir};
use crate::scrub::{Scrub, ScrubStep};
use crate::space::{Level, Limits, Usage};
use crate::vfs::Vfs;

/// A handle to the log; clones share the same log.
///
/// Dropping the last handle closes the log, except under [`WriterMode::Manual`], where it is like the death of the
/// process: records not yet driven to disk are lost.
///
/// ```
/// use std::{path::Path, sync::{Arc, mpsc}};
/// use vivace_wal::{EntryRecord, GroupKey, SimVfs, Wal, WalOptions};
///
/// let vfs = Arc::new(SimVfs::new(1));
/// let options = WalOptions { segment_bytes: 65_536, quota_bytes: 1 << 20, ..WalOptions::new(7) };
/// let (wal, _) = Wal::open(vfs, Path::new("/wal"), options)?;
/// let (done, durable) = mpsc::channel();
/// let entry = EntryRecord { index: 1, term: 1, payload: "hello".into() };
/// wal.append(GroupKey(1), vec![entry.clone()], Box::new(move |result| done.send(result).expect("we wait")))?;
/// assert_eq!(wal.read(GroupKey(1), 1..2, 1024)?, [entry]); // at once
/// durable.recv().expect("called once")?; // after the sync
/// wal.close();
/// # Ok::<(), vivace_wal::WalError>(())
/// ```
#[derive(Clone)]
pub struct Wal {
    log: Arc<Log>,
    threads: Arc<Threads>,
}

/// Joins the threads when the last handle is dropped. The threads hold only the log, not this guard.
struct Threads {
    log: Arc<Log>,
    handles: Mutex<Vec<JoinHandle<()>>>,
}

impl Wal {
    /// Opens the log in `dir`, or creates it.
    ///
    /// Errors: `Foreign` kinds when the directory is in use or not this node's, with nothing touched; `Corrupt` when
    /// there are segments and none can be read; `Unavailable` when the file system fails. Damage that leaves the rest
    /// of the log usable is no error: read the [`Recovery`].
    pub fn open(vfs: Arc<dyn Vfs>, dir: &Path, options: WalOptions) -> Result<(Self, Recovery), WalError> {
        options.validate()?;
        vfs.create_dir(dir)
            .map_err(|error| WalError::io("create", dir, error))?;
        let lock_path = dir.join("LOCK");
        let lock = vfs.lock(&lock_path).map_err(|error| match error.kind() {
            std::io::ErrorKind::WouldBlock => WalError::Locked { dir: dir.to_owned() },
            _ => WalError::io("lock", &lock_path, error),
        })?;
        let opened = open_dir(&*vfs, dir, &options)?;
        let log = Arc::new(Log {
            vfs,
            dir: dir.to_owned(),
            limits: Limits::new(&options),
            options,
            metrics: WalMetrics::default(),
            state: Mutex::new(opened.state),
            work: Condvar::new(),
            capacity_freed: Condvar::new(),
            pool_work: Condvar::new(),
            stepping: Mutex::new(()),
            writing_since: Mutex::default(),
            lock: Mutex::new(Some(lock)),
        });
        if !opened.recovery.created {
            log.record_recovery(&opened.newly_lost)?;
        }
        clear_leftovers(&*log.vfs, dir, &opened.unfinished, &opened.set_aside)?;
        log.update_gauges(&log.state.lock());
        let threads = Arc::new(Threads {
            log: Arc::clone(&log),
            handles: Mutex::new(Vec::new()),
        });
        let wal = Self { log, threads };
        if wal.log.options.writer_mode == WriterMode::Threads {
            wal.spawn("wal-writer", Log::run_writer)?;
            wal.spawn("wal-pool", Log::run_pool)?;
        }
        Ok((wal, opened.recovery))
    }

    fn spawn(&self, name: &str, run: fn(&Log)) -> Result<(), WalError> {
        let log = Arc::clone(&self.log);
        let spawned = thread::Builder::new().name(name.to_owned()).spawn(move || run(&log));
        let handle = spawned.map_err(|error| WalError::io("start a thread for", &self.log.dir, error))?;
        self.threads.handles.lock().push(handle);
        Ok(())
    }

    /// Appends entries, which must follow the group's last one. They can be read when this returns; `done` is called
    /// when they are durable. All of them are accepted or none.
    ///
    /// Waits while the queue is full, at the speed of the disk, so call it where waiting is allowed or call
    /// [`Wal::admit`] first.
    ///
    /// Errors: `Full` when only the reserve is left; `Rejected` when the entries do not fit; `Corrupt` when the group
    /// lost its promise; `Fatal`.
    pub fn append(&self, group: GroupKey, entries: Vec<EntryRecord>, done: Completion) -> Result<(), WalError> {
        self.log.append(group, entries, Space::Ordinary, done)
    }

    /// As [`Wal::append`], with a choice of the space that may be used.
    pub fn append_with(
        &self,
        group: GroupKey,
        entries: Vec<EntryRecord>,
        space: Space,
        done: Completion,
    ) -> Result<(), WalError> {
        self.log.append(group, entries, space, done)
    }

    /// Saves the group's vote.
    pub fn save_vote(&self, group: GroupKey, payload: Bytes, done: Completion) -> Result<(), WalError> {
        self.log.save_vote(group, payload, done)
    }

    /// Saves the group's commit position, best effort: the record reaches the disk with the next batch.
    pub fn save_committed(&self, group: GroupKey, payload: Bytes) -> Result<(), WalError> {
        self.log.save_committed(group, payload)
    }

    /// Removes the entries after `index`, all of them for `None`.
    pub fn truncate_after(&self, group: GroupKey, index: Option<u64>, done: Completion) -> Result<(), WalError> {
        self.log.truncate_after(group, index, done)
    }

    /// Removes the entries up to and including `index` and stores the mark. A mark beyond the last entry empties the
    /// group, which then continues at `index + 1`; a mark that is not beyond the last mark changes nothing.
    pub fn purge_to(
        &self,
        group: GroupKey,
        index: u64,
        term: u64,
        payload: Bytes,
        done: Completion,
    ) -> Result<(), WalError> {
        self.log.purge_to(group, PurgeMark { index, term, payload }, done)
    }

    /// Removes the group with all its records, including a [`crate::LostPromise`].
    pub fn drop_group(&self, group: GroupKey, done: Completion) -> Result<(), WalError> {
        self.log.drop_group(group, done)
    }

    /// Returns entries of `range` (end excluded), in order and without gaps, up to `bytes_max` of payload but at least
    /// one. Empty when there are none; starts later than `range` when the first ones are purged.
    ///
    /// Errors: `Corrupt`, for corrupt bytes or for a group that lost its promise.
    pub fn read(&self, group: GroupKey, range: Range<u64>, bytes_max: usize) -> Result<Vec<EntryRecord>, WalError> {
        self.log.read(group, range, bytes_max)
    }

    /// Reads intact entries from entry `from` on, up to `bytes_max` of payload but at least one entry, also of a group
    /// that lost its promise and past its gaps. Each entry is one that was appended, but some may have been truncated
    /// since. For disaster recovery.
    pub fn salvage(&self, group: GroupKey, from: u64, bytes_max: usize) -> SalvagedEntries {
        self.log.salvage(group, from, bytes_max)
    }

    /// Returns the term of an entry, or of the purge mark if `index` is there.
    pub fn term_at(&self, group: GroupKey, index: u64) -> Option<u64> {
        let state = self.log.state.lock();
        let group = state.groups.get(&group)?;
        let purged = || {
            group
                .purged
                .as_ref()
                .filter(|(mark, _)| mark.index == index)
                .map(|(mark, _)| mark.term)
        };
        group.slot(index).map(|slot| slot.term).or_else(purged)
    }

    /// Returns the group's state; all `None` for an unknown one.
    pub fn state(&self, group: GroupKey) -> GroupState {
        self.log
            .state
            .lock()
            .groups
            .get(&group)
            .map(|group| group.state())
            .unwrap_or_default()
    }

    /// Returns, in order, the groups that have at least one entry or state record.
    pub fn groups(&self) -> Vec<GroupKey> {
        let state = self.log.state.lock();
        state
            .groups
            .iter()
            .filter(|(_, group)| !group.is_empty())
            .map(|(key, _)| *key)
            .collect()
    }

    /// Returns the disk usage of the log.
    pub fn usage(&self) -> Usage {
        self.log.usage_of(&self.log.state.lock())
    }

    /// Whether `group` should purge its entries, however few, because they keep much of the quota from being reused. Segments are
    /// freed oldest first, and only a nearly empty one is copied forward.
    pub fn is_pinned_by(&self, group: GroupKey) -> bool {
        self.log.is_pinned_by(&self.log.state.lock(), group)
    }

    /// Returns the memory of the log's index and of its cache of recent entries.
    pub fn heap_bytes(&self) -> usize {
        self.log.state.lock().heap_bytes()
    }

    /// The duration so far of the running write and sync; zero if there is none. Milliseconds on a healthy disk;
    /// seconds mean that the disk is stalled.
    pub fn writing_for(&self) -> Duration {
        let since = *self.log.writing_since.lock();
        since.map_or(Duration::ZERO, |since| {
            (self.log.options.stopwatch)().saturating_sub(since)
        })
    }

    /// Announces a period, counted from now, in which several groups will append. The first of their records waits for
    /// its end, so that all share one sync (group commit). A period that overlaps an announced one is ignored, and so is
    /// a third. Has no effect under [`WriterMode::Manual`].
    pub fn gather(&self, period: Range<Duration>) {
        let now = (self.log.options.stopwatch)();
        let gatherings = &mut self.log.state.lock().gatherings;
        gatherings.retain(|known| known.end > now);
        if gatherings.len() < 2 && gatherings.back().is_none_or(|last| last.end <= now + period.start) {
            gatherings.push_back(now + period.start..now + period.end);
        }
    }

    /// Admission control: whether data of this size should be accepted now. Call it before proposing data, and on a
    /// follower before taking a batch. Votes and other small records need no admission.
    ///
    /// Errors: `Full` (HTTP 503), `Throttled` (HTTP 429), `Fatal`.
    pub fn admit(&self, bytes: usize) -> Result<(), WalError> {
        self.admit_with_in_flight(bytes, bytes)
    }

    /// Admits `bytes` while `in_flight` admitted bytes, `bytes` among them, may not be in the log yet. There must be
    /// space for all of them, because an append that fails later stops its group.
    pub fn admit_with_in_flight(&self, bytes: usize, in_flight: usize) -> Result<(), WalError> {
        let state = self.log.state.lock();
        if let Some(error) = &state.poisoned {
            return Err(error.clone());
        }
        self.log.admit_to(&state, bytes, in_flight.max(bytes))
    }

    pub fn level(&self) -> Level {
        self.usage().level
    }

    /// Verifies the next part of the sealed segments, about `bytes_max` and at least one record, and reports corrupt
    /// locations. Blocks only on the disk and delays no other caller.
    pub fn scrub(&self, scrub: &mut Scrub, bytes_max: usize) -> ScrubStep {
        self.log.scrub(scrub, bytes_max)
    }

    /// Begins to remove every file that may hold bytes of entries purged so far. [`Wal::wipe`] does the work.
    pub fn begin_wipe(&self) -> Result<(), WalError> {
        self.log.begin_wipe()
    }

    /// Takes the next step of a wipe and returns the remaining files; call it until there are none. Blocks on the disk.
    pub fn wipe(&self) -> Result<Vec<PathBuf>, WalError> {
        self.log.wipe()
    }

    pub fn metrics(&self) -> &WalMetrics {
        &self.log.metrics
    }

    /// Writes one batch; returns whether there was one. Under [`WriterMode::Manual`] this is the only way records reach
    /// the disk; under [`WriterMode::Threads`] it has no use.
    pub fn drive(&self) -> bool {
        self.log.step()
    }

    /// Writes the queued records, joins the threads and unlocks the directory. Other handles then get `Closed`.
    pub fn close(self) {
        self.threads.shut_down();
        if self.log.options.writer_mode == WriterMode::Manual {
            while self.log.step() {}
            self.log.finish();
        }
        self.log.lock.lock().take();
    }
}

impl std::fmt::Debug for Wal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Wal")
            .field("dir", &self.log.dir)
            .field("options", &self.log.options)
            .finish_non_exhaustive()
    }
}

impl Threads {
    fn shut_down(&self) {
        self.log.state.lock().closing = true;
        self.log.work.notify_all();
        self.log.capacity_freed.notify_all();
        self.log.pool_work.notify_all();
        for handle in std::mem::take(&mut *self.handles.lock()) {
            // A completion that drops the last handle runs on the writer, which cannot wait for itself.
            if handle.thread().id() != thread::current().id() && handle.join().is_err() {
                tracing::error!("a thread of the log panicked");
            }
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.shut_down();
    }
}

impl Log {
    /// Records recovery's findings, under a mark that covers everything recovered.
    fn record_recovery(&self, newly_lost: &[(GroupKey, crate::format::Position)]) -> Result<(), WalError> {
        if !newly_lost.is_empty() && self.state.lock().pool.ready.is_empty() {
            self.grow_pool();
        }
        {
            let mut state = self.state.lock();
            state.marked = crate::format::Position::default();
            for (group, at) in newly_lost {
                self.place_lost(&mut state, *group, *at);
            }
        }
        self.place_mark();
        while self.step() {}
        match &self.state.lock().poisoned {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }
}
