//! The Raft snapshot file of one group, the basis of log compaction. It holds the newest snapshot and is replaced
//! atomically.
//!
//! A snapshot (a watermark and dedup headers, or the ring's state) is written in one write beside the log: to a
//! temporary name, synced, renamed, directory synced. Only then may the log below it be purged.
//!
//! Invariants:
//! - The file under the group's name is complete. A power failure at any step leaves the old or the new snapshot.
//! - Whatever was stored is loaded, however large: the log below it is gone.
//! - The snapshot never regresses: one at or below the current index is not written. A slow builder that finishes after
//!   a newer snapshot was installed from the leader therefore changes nothing.
//! - A snapshot from the leader is on disk before it is passed to openraft, which stops the group if an install fails.
//!   A snapshot refused earlier is sent again.
//!
//! Out of scope: a snapshot's contents (the state machine), when one is taken ([`crate::Group::snapshot_and_purge`]).

use std::fmt;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use wal::Vfs;

use crate::codec::{decode_snapshot, encode_snapshot};
use crate::error::ConsensusError;
use crate::payload::GroupId;
use crate::raft::{SnapshotMeta, index_of};

/// The newest snapshot of one group, on disk.
pub(crate) struct SnapshotFile {
    vfs: Arc<dyn Vfs>,
    dir: PathBuf,
    group: GroupId,
    /// The current snapshot's metadata; `None` until the first one. The lock is held while writing, which serialises
    /// writers.
    current: Mutex<Option<SnapshotMeta>>,
    /// The metadata of a snapshot that is received but not yet installed.
    received: Mutex<Option<SnapshotMeta>>,
}

impl SnapshotFile {
    /// Finds the group's snapshot in `dir`, checks it, and removes leftovers of an interrupted write.
    pub(crate) fn open(vfs: Arc<dyn Vfs>, dir: &Path, group: GroupId) -> Result<Self, ConsensusError> {
        let file = Self {
            vfs,
            dir: dir.to_path_buf(),
            group,
            current: Mutex::new(None),
            received: Mutex::new(None),
        };
        let existing = file
            .vfs
            .list(dir)
            .map_err(|source| file.failed(dir.to_path_buf(), source))?;
        for leftover in [file.temporary(), file.received_path()] {
            if existing.contains(&leftover) {
                file.vfs
                    .remove(&leftover)
                    .map_err(|source| file.failed(leftover, source))?;
            }
        }
        if existing.contains(&file.path()) {
            let (meta, _) = file.load().map_err(|source| file.failed(file.path(), source))?;
            *file.current.lock() = Some(meta);
        }
        Ok(file)
    }

    fn path(&self) -> PathBuf {
        file_path(&self.dir, self.group)
    }

    fn temporary(&self) -> PathBuf {
        self.dir.join(format!("{}.snapshot.tmp", self.group))
    }

    fn received_path(&self) -> PathBuf {
        self.dir.join(format!("{}.snapshot.received", self.group))
    }

    fn failed(&self, path: PathBuf, source: io::Error) -> ConsensusError {
        ConsensusError::Snapshot { path, source }
    }

    /// The newest snapshot's metadata.
    pub(crate) fn current(&self) -> Option<SnapshotMeta> {
        self.current.lock().clone()
    }

    /// Writes a snapshot unless the current one is at least as new; returns the metadata that is current afterwards.
    pub(crate) fn store(&self, meta: &SnapshotMeta, state: &[u8]) -> io::Result<SnapshotMeta> {
        let mut current = self.current.lock();
        if let Some(stored) = current.as_ref()
            && index_of(stored.last_log_id.as_ref()) >= index_of(meta.last_log_id.as_ref())
        {
            return Ok(stored.clone());
        }
        let temporary = self.temporary();
        self.write(&temporary, meta, state)?;
        self.replace(&temporary)?;
        *current = Some(meta.clone());
        Ok(meta.clone())
    }

    /// Writes a snapshot from the leader beside the current one, for [`Self::install`]. Only one can be pending.
    pub(crate) fn receive(&self, meta: &SnapshotMeta, state: &[u8]) -> io::Result<()> {
        let mut received = self.received.lock();
        *received = None;
        self.write(&self.received_path(), meta, state)?;
        *received = Some(meta.clone());
        Ok(())
    }

    /// Discards a received snapshot that was not installed.
    pub(crate) fn discard_received(&self) {
        if self.received.lock().take().is_some() {
            // If the removal fails, the next snapshot overwrites the file.
            let _ = self.vfs.remove(&self.received_path());
        }
    }

    /// Like [`Self::store`], but needs no more disk space if the snapshot was received before.
    pub(crate) fn install(&self, meta: &SnapshotMeta, state: &[u8]) -> io::Result<()> {
        let mut received = self.received.lock();
        if received.as_ref() != Some(meta) {
            drop(received);
            return self.store(meta, state).map(drop);
        }
        let mut current = self.current.lock();
        if index_of(current.as_ref().and_then(|stored| stored.last_log_id.as_ref()))
            >= index_of(meta.last_log_id.as_ref())
        {
            return Ok(());
        }
        self.replace(&self.received_path())?;
        *received = None;
        *current = Some(meta.clone());
        Ok(())
    }

    /// Writes and syncs a complete file; removes it on failure.
    fn write(&self, path: &Path, meta: &SnapshotMeta, state: &[u8]) -> io::Result<()> {
        if self.vfs.list(&self.dir)?.iter().any(|stored| stored == path) {
            self.vfs.remove(path)?;
        }
        let bytes = encode_snapshot(self.group, meta, state);
        let write = || {
            let file = self.vfs.create(path)?;
            file.write_vectored_at(&[IoSlice::new(&bytes)], 0)?;
            file.sync_data()
        };
        let written = write();
        if written.is_err() {
            // Free the space, since the disk may be full. If the removal fails, the next attempt or the next start
            // removes the file.
            let _ = self.vfs.remove(path);
        }
        written
    }

    fn replace(&self, source_path: &Path) -> io::Result<()> {
        self.vfs.rename(source_path, &self.path())?;
        self.vfs.sync_dir(&self.dir)
    }

    /// Reads the newest snapshot back; `None` if there is none yet.
    pub(crate) fn read(&self) -> io::Result<Option<(SnapshotMeta, Bytes)>> {
        let current = self.current.lock();
        if current.is_none() {
            return Ok(None);
        }
        self.load().map(Some)
    }

    /// Removes the snapshot of a deleted group, if there is one.
    pub(crate) fn remove(vfs: &dyn Vfs, dir: &Path, group: GroupId) -> Result<(), ConsensusError> {
        let path = file_path(dir, group);
        let removed = || -> io::Result<()> {
            if vfs.list(dir)?.contains(&path) {
                vfs.remove(&path)?;
                vfs.sync_dir(dir)?;
            }
            Ok(())
        };
        removed().map_err(|source| ConsensusError::Snapshot {
            path: path.clone(),
            source,
        })
    }

    fn load(&self) -> io::Result<(SnapshotMeta, Bytes)> {
        let file = self.vfs.open(&self.path())?;
        let length = file.len()?;
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
        if file.read_at(&mut bytes, 0)? != bytes.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        decode_snapshot(self.group, &Bytes::from(bytes)).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
    }
}

fn file_path(dir: &Path, group: GroupId) -> PathBuf {
    dir.join(format!("{group}.snapshot"))
}

impl fmt::Debug for SnapshotFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotFile")
            .field("path", &self.path())
            .finish_non_exhaustive()
    }
}
