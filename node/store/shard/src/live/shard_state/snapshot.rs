//! A shard's replicated state as a Raft snapshot.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use model::LogIndex;
use seeded_bugs::SeededBug;

use super::Shard;
use crate::error::CommandError;
use crate::live::dedup::{Dedup, SeenBatch};
use crate::live::entry_streams::EntryStreams;

const SNAPSHOT_FORMAT: u8 = 1;
/// The snapshot format that begins with the index of the seal.
const SEALED_SNAPSHOT_FORMAT: u8 = 2;
const SEEN_BYTES: usize = 32;

impl Shard {
    /// The replicated state as of [`Shard::flushed`].
    pub fn snapshot(&self) -> (LogIndex, Bytes) {
        let state = self.state.lock();
        let mut out = BytesMut::new();
        // A seal above the snapshot is in the log that follows it.
        match state.sealed.filter(|sealed| *sealed <= state.flushed) {
            None => {
                out.put_u8(SNAPSHOT_FORMAT);
                out.put_u64_le(state.flushed.0);
            }
            Some(sealed) => {
                out.put_u8(SEALED_SNAPSHOT_FORMAT);
                out.put_u64_le(sealed.0);
                out.put_u64_le(state.flushed.0);
            }
        }
        for seen in state.dedup.up_to(state.flushed) {
            out.put_u128_le(seen.hash);
            out.put_u64_le(seen.stamped_unix_nanos);
            out.put_u64_le(seen.index.0);
        }
        (state.flushed, out.freeze())
    }

    /// Replaces the replicated state with a snapshot taken at `at`.
    pub fn install(&self, at: LogIndex, mut snapshot: Bytes) -> Result<(), CommandError> {
        let sealed = match snapshot.try_get_u8().map_err(|_| CommandError::Malformed)? {
            SNAPSHOT_FORMAT => None,
            SEALED_SNAPSHOT_FORMAT => {
                let sealed = snapshot.try_get_u64_le().map_err(|_| CommandError::Malformed)?;
                Some(LogIndex(sealed))
            }
            format => {
                return Err(CommandError::Format {
                    found: format,
                    supported: SEALED_SNAPSHOT_FORMAT,
                });
            }
        };
        if snapshot.len() < 8 || !(snapshot.len() - 8).is_multiple_of(SEEN_BYTES) {
            return Err(CommandError::Malformed);
        }
        let flushed = LogIndex(snapshot.get_u64_le());
        let mut seen = Vec::with_capacity(snapshot.len() / SEEN_BYTES);
        while snapshot.has_remaining() {
            let hash = snapshot.get_u128_le();
            let stamped_unix_nanos = snapshot.get_u64_le();
            seen.push(SeenBatch {
                hash,
                stamped_unix_nanos,
                index: LogIndex(snapshot.get_u64_le()),
            });
        }
        let mut state = self.state.lock();
        if seeded_bugs::is(SeededBug::DedupNotRestored) {
            seen.clear();
        }
        state.dedup = Dedup::from_seen(seen);
        state.repeats.clear();
        state.applied = at;
        state.streams = EntryStreams::default();
        state.covered = flushed;
        state.flushed = flushed;
        state.sealed = sealed;
        if state.is_live {
            state.filled = at;
        }
        Ok(())
    }
}
