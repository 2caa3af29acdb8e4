//! The I/O that a simulation replaces: the log's disk, the peer network, and the log's writer.
//!
//! A process uses [`Platform::machine`]; a simulation supplies its own platform and injects faults through it. The node
//! id, the spool and the caches use the real file system in both cases.

use std::sync::Arc;

use search::fair_scheduler::ScanDelay;
use tokio::sync::watch;
use wal::{RealVfs, Vfs, Wal, WalError};

use model::{BlockId, Clock};
use peer::stream_network::{StreamNetwork, Tcp};

#[derive(Clone)]
pub struct Platform {
    /// The file system of the log and the snapshots.
    pub vfs: Arc<dyn Vfs>,
    /// The network to the other nodes.
    pub network: Arc<dyn StreamNetwork>,
    /// Drives the log's writes. With `None` the log runs its own threads, and a write failure aborts the process.
    pub wal_driver: Option<Arc<dyn WalDriver>>,
    /// See [`consensus::GroupsOptions::apply_paused`].
    pub apply_paused: Option<watch::Receiver<bool>>,
    pub scan_delay: Option<ScanDelay>,
}

/// Drives the writes of a log that runs no threads of its own.
pub trait WalDriver: Send + Sync + 'static {
    /// Takes the opened log; the driver must call [`Wal::drive`] from now on.
    fn keep(&self, wal: Wal);
    /// Reports a fatal write error. The node must stop before anything more is acknowledged.
    fn failed(&self, error: &WalError);
}

impl Platform {
    /// The real file system and TCP.
    pub fn machine() -> Self {
        Self {
            vfs: Arc::new(RealVfs),
            network: Arc::new(Tcp::default()),
            wal_driver: None,
            apply_paused: None,
            scan_delay: None,
        }
    }
}

impl std::fmt::Debug for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Platform")
            .field("has_wal_driver", &self.wal_driver.is_some())
            .finish_non_exhaustive()
    }
}

/// Aborts the process, or reports the failure to the simulation's driver.
pub(super) fn abort(wal_driver: Option<&dyn WalDriver>, error: &WalError) {
    match wal_driver {
        Some(wal_driver) => wal_driver.failed(error),
        None => {
            telemetry::output::flush();
            std::process::abort()
        }
    }
}

/// A generator of block ids, which sort by time and never repeat. The catalog refuses ids that are too old by the
/// ring's time.
pub fn block_ids(clock: Arc<dyn Clock>) -> Arc<dyn Fn() -> BlockId + Send + Sync> {
    Arc::new(move || BlockId::from_parts(clock.unix_nanos() / 1_000_000, rand::random()))
}
