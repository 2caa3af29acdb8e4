//! The write-ahead log (WAL): one stream of segments on disk, shared by all Raft groups of the node, durable before it
//! acknowledges.
//!
//! Owns a directory. Called by `consensus`, which gives records their meaning; here they are opaque bytes with a group,
//! an index and a term. Start at [`Wal::open`].
//!
//! Invariants:
//! - **A completion called with `Ok` means the record survives the loss of power.** Completions run in call order,
//!   across the votes and entries of all groups.
//! - **A read returns the appended bytes, or an error naming the position; never anything else.**
//! - **The first failed write or sync poisons the log**: every later call fails, the owner is notified first
//!   ([`WalOptions::on_fatal`]), and recovery at the next open determines the log's contents.
//! - **A full disk only refuses entries**: segments are zero-filled before they are used, so space runs out while a
//!   spare is created, never while a record is written.
//! - **Durable data is never dropped silently**: bad bytes below the durable mark are reported, and the groups
//!   concerned lose the right to vote and acknowledge ([`LostPromise`]).
//! - Memory is bounded: the queue, the cache and one batch by bytes; the index takes 64 bytes for each entry kept.
//!
//! Out of scope: the contents of entries, when to purge, clocks (except an injected stopwatch), randomness, and the
//! decision to abort.
//!
//! ```text
//! callers ──► Log (place, index, queue) ──► writer: pwritev, fdatasync ──► completions, in order
//!                  ▲                            │ frees and copies forward
//!                  └── spares ◄── Pool ◄────────┘
//! scrub: sealed segments, read again at the owner's pace
//! open:  survey ─► scan ─► replay ─► repaired tail
//! ```

mod error;
mod format;
#[doc(hidden)]
pub mod fuzzing;
mod group;
mod log;
mod metrics;
mod options;
mod pool;
mod read;
mod real_vfs;
mod record;
mod recovery;
mod replay;
mod scan;
mod scrub;
pub mod sim_vfs;
mod space;
mod state;
mod vfs;
mod wal;
mod wipe;
mod writer;

pub use error::{ErrorKind, WalError};
pub use metrics::WalMetrics;
pub use options::{WalOptions, WriterMode};
pub use real_vfs::RealVfs;
pub use record::{Completion, EntryRecord, GroupKey, GroupState, PurgeMark, SalvagedEntries, Space};
pub use recovery::{Damage, LostPromise, Recovery, TornTail};
pub use scrub::{DamagedPosition, Scrub, ScrubStep};
pub use sim_vfs::SimVfs;
pub use space::{Level, Shortage, Usage};
pub use vfs::{Vfs, VfsFile, VfsLock};
pub use wal::Wal;
