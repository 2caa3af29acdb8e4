//! Salvages the intact entries of a group with a corrupt log, bypassing Raft.
//!
//! A group that lost an entry must neither vote nor acknowledge, but its intact entries may exist nowhere else: the
//! group may have one voter, or this may be the only recovered disk. Each entry read here was appended once; whether it
//! was committed is unknown.

use model::LogIndex;
use openraft::EntryPayload;
use wal::Wal;

use crate::codec::decode_entry;
use crate::error::ConsensusError;
use crate::log_store::{group_key, group_of};
use crate::payload::{AppliedPosition, GroupId, Payload};

/// One batch of salvaged entries.
#[derive(Debug, Clone, Default)]
pub struct SalvagedBatch {
    /// The intact entries that carry a payload, oldest first.
    pub entries: Vec<(AppliedPosition, Payload)>,
    /// The last index that was examined; `None` if no entry was left.
    pub reached: Option<LogIndex>,
    /// The number of entries up to `reached` that are corrupt or missing.
    pub lost: u64,
}

/// The groups that have records in the WAL.
pub fn groups_in(wal: &Wal) -> Vec<GroupId> {
    wal.groups().into_iter().filter_map(group_of).collect()
}

/// Reads intact entries above `after`, about `bytes_max` of them and at least one entry.
///
/// Errors: the group's id is out of range.
pub fn salvage(wal: &Wal, group: GroupId, after: LogIndex, bytes_max: usize) -> Result<SalvagedBatch, ConsensusError> {
    let key = group_key(group)?;
    // Purged entries are in blocks, not lost.
    let purged = wal.state(key).purged.map_or(0, |mark| mark.index);
    let after = after.0.max(purged);
    let found = wal.salvage(key, after + 1, bytes_max);
    let mut salvaged = SalvagedBatch {
        reached: found.reached.map(LogIndex),
        lost: found.reached.map_or(0, |reached| reached - after),
        ..SalvagedBatch::default()
    };
    for record in found.entries {
        let index = LogIndex(record.index);
        let Ok(entry) = decode_entry(index, record.term, &record.payload) else {
            continue;
        };
        salvaged.lost -= 1;
        if let EntryPayload::Normal(payload) = entry.payload {
            let at = AppliedPosition {
                index,
                term: record.term,
                is_own: false,
            };
            salvaged.entries.push((at, payload));
        }
    }
    Ok(salvaged)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use wal::{SimVfs, Vfs as _, WalOptions};

    use super::*;
    use crate::harness::{WAL_DIR, propose, single};

    #[tokio::test]
    async fn intact_entries_of_a_damaged_group_are_salvaged() {
        let (node, group, _) = single().await;
        for number in 0..6 {
            propose(&group, &format!("entry {number}")).await.unwrap();
        }
        let (id, vfs) = (node.id, node.stop().await);
        flip(&vfs, b"entry 2", 0);
        // Corrupting the record's header hides the record from recovery.
        flip(&vfs, b"entry 4", 60);
        let options = WalOptions {
            segment_bytes: 1 << 20,
            quota_bytes: 64 << 20,
            ..WalOptions::new(id.0)
        };
        let (wal, _) = Wal::open(Arc::new(vfs), Path::new(WAL_DIR), options).unwrap();
        assert_eq!(groups_in(&wal), [GroupId::Ring]);
        let mut texts = Vec::new();
        let (mut after, mut lost) = (LogIndex(0), 0);
        while let salvaged = salvage(&wal, GroupId::Ring, after, 1).unwrap()
            && let Some(reached) = salvaged.reached
        {
            let payloads = salvaged.entries.iter().map(|(_, payload)| payload.data());
            texts.extend(payloads.map(|data| String::from_utf8_lossy(data).into_owned()));
            lost += salvaged.lost;
            after = reached;
        }
        assert_eq!(texts, ["entry 0", "entry 1", "entry 3", "entry 5"]);
        assert_eq!(lost, 2);
    }

    /// Flips a bit `before` bytes ahead of `text` in the log.
    fn flip(vfs: &SimVfs, text: &[u8], before: usize) {
        for path in vfs.list(Path::new(WAL_DIR)).unwrap() {
            let bytes = vfs.contents(&path).unwrap_or_default();
            if let Some(at) = bytes.windows(text.len()).position(|window| window == text) {
                vfs.flip_bit(&path, ((at - before) * 8) as u64);
                return;
            }
        }
        panic!("not in the log");
    }
}
