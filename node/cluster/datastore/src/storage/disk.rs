//! Opens the node's local storage: the write-ahead log and the disk cache of the object store.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use block::RangeReader;
use model::NodeId;
use settings::NodeSettings;
use shard::store::disk_cache::DiskCache;
use wal::{RealVfs, Vfs as _, Wal, WalError, WalOptions, WriterMode};

use crate::membership::snapshot_dir;
use crate::platform::{self, Platform};
use context::NodeContext;

/// Longest wait for another process to release the data directory.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(15);
const LOCK_RETRY: Duration = Duration::from_millis(100);

/// The directory of blocks that wait for their upload.
pub(crate) fn spool_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("spool")
}

/// Creates the data directory and its subdirectories.
pub(crate) fn prepare(data_dir: &Path, platform: &Platform) -> anyhow::Result<()> {
    let (spool_dir, snapshot_dir) = (spool_dir(data_dir), snapshot_dir(data_dir));
    for dir in [data_dir, &spool_dir, &snapshot_dir] {
        shard::disk::permissions::folder(dir).with_context(|| format!("cannot make the folder {}", dir.display()))?;
    }
    let created = platform.vfs.create_dir(&snapshot_dir);
    created.with_context(|| format!("cannot make the folder {}", snapshot_dir.display()))
}

/// Opens the log as soon as no other process holds its lock, and clears the spool, which is derived from it. The wait
/// is needed after a forced pod deletion, when the new pod starts while the old one is still terminating.
pub(crate) async fn lock_and_open_wal(context: &NodeContext, id: NodeId, platform: &Platform) -> anyhow::Result<Wal> {
    let data_dir = context.settings.node.data_dir.as_path();
    let begun = context.clock.monotonic();
    let mut is_logged = false;
    let wal = loop {
        let error = match open_wal(context, id, platform, &data_dir.join("wal")) {
            Ok(wal) => break wal,
            Err(error) => error,
        };
        let is_locked = matches!(error.downcast_ref(), Some(WalError::Locked { .. }));
        if !is_locked || context.clock.monotonic().saturating_sub(begun) >= LOCK_WAIT_MAX {
            return Err(error);
        }
        if !is_logged {
            tracing::warn!("another process uses the data directory; waiting for it to exit");
            is_logged = true;
        }
        tokio::time::sleep(LOCK_RETRY).await;
    };
    let spool_dir = spool_dir(data_dir);
    shard::live::spool::clear(&spool_dir).with_context(|| format!("cannot clear {}", spool_dir.display()))?;
    Ok(wal)
}

/// Opens the log and reports the outcome of its recovery.
pub(crate) fn open_wal(context: &NodeContext, id: NodeId, platform: &Platform, dir: &Path) -> anyhow::Result<Wal> {
    let settings = &context.settings.wal;
    let clock = Arc::clone(&context.clock);
    let wal_driver = platform.wal_driver.clone();
    // After a failed fsync the disk's contents are unknown: stop before anything more is acknowledged.
    let on_fatal = move |error: &WalError| {
        tracing::error!(
            error = error as &dyn std::error::Error,
            "the log cannot be written; stopping at once"
        );
        platform::abort(wal_driver.as_deref(), error);
    };
    let options = WalOptions {
        segment_bytes: u32::try_from(settings.segment_bytes.bytes()).context("wal.segment_bytes is too large")?,
        quota_bytes: settings.quota_bytes.bytes(),
        // A flush writes a block to the spool, and a copy of it to a store on the same volume.
        headroom_bytes: 2 * context.settings.flush.tail_bytes.bytes(),
        on_fatal: Box::new(on_fatal),
        stopwatch: Box::new(move || clock.monotonic()),
        writer_mode: match platform.wal_driver {
            Some(_) => WriterMode::Manual,
            None => WriterMode::Threads,
        },
        ..WalOptions::new(id.0)
    };
    let (wal, recovery) = Wal::open(Arc::clone(&platform.vfs), dir, options)
        .with_context(|| format!("cannot open the log in {}", dir.display()))?;
    tracing::info!(
        segments = recovery.segments,
        records = recovery.records,
        created = recovery.created,
        "log opened"
    );
    if let Some(torn) = &recovery.torn_tail {
        tracing::info!(
            segment = torn.segment,
            offset = torn.offset,
            "truncated unacknowledged records at the end of the log"
        );
    }
    for damage in &recovery.damage {
        tracing::error!(?damage, "durable bytes of the log are damaged");
    }
    for lost in &recovery.lost_promises {
        tracing::error!(?lost, "a Raft group may have lost acknowledged records");
    }
    if let Some(wal_driver) = &platform.wal_driver {
        wal_driver.keep(wal.clone());
    }
    Ok(wal)
}

/// Opens the disk cache of a remote object store; `None` if its capacity is 0.
pub(crate) fn cache(settings: &NodeSettings, reads: Arc<dyn RangeReader>) -> anyhow::Result<Option<Arc<DiskCache>>> {
    let capacity = settings.storage.read_cache_bytes();
    let dir = settings.node.data_dir.join("cache");
    if capacity == 0 {
        // Nothing else would delete these files, and they may hold traces that are erased later.
        let cleared = shard::store::disk_cache::clear(&dir);
        cleared.with_context(|| format!("cannot clear the cache in {}", dir.display()))?;
        return Ok(None);
    }
    let disk = dir.clone();
    let free = Arc::new(move || RealVfs.free_bytes(&disk));
    let cache = DiskCache::open(reads, &dir, capacity, free);
    let cache = cache.with_context(|| format!("cannot open the cache in {}", dir.display()))?;
    Ok(Some(Arc::new(cache)))
}
