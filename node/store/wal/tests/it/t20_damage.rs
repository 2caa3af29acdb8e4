//! Tests corruption: it is distinguished from a torn tail, never read as an entry, and always reported.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::support::*;
use vivace_wal::sim_vfs::Crash;
use vivace_wal::{ErrorKind, GroupKey, Recovery, SimVfs, Wal};

/// A log of three groups and four segments with entries, votes, a truncation and a purge. It is closed, so a mark
/// covers all records.
fn sample() -> SimVfs {
    let vfs = SimVfs::new(1);
    let (wal, _) = open_ok(&vfs, tiny());
    for round in 0..6 {
        for group in 1..=3 {
            append(&wal, group, round, 300 * group as usize);
            wal.save_vote(GroupKey(group), payload(group, round, 9, 24), ignore())
                .unwrap();
        }
        drain(&wal);
    }
    wal.truncate_after(GroupKey(1), Some(3), ignore()).unwrap();
    append(&wal, 1, 4, 64);
    wal.purge_to(GroupKey(2), 0, 1, payload(2, 0, 1, 16), ignore()).unwrap();
    wal.close();
    vfs
}

type Contents = BTreeMap<u64, Vec<vivace_wal::EntryRecord>>;

fn contents(wal: &Wal) -> Contents {
    wal.groups()
        .into_iter()
        .map(|group| (group.0, read_all(wal, group.0).unwrap()))
        .collect()
}

fn expected() -> (Contents, Vec<vivace_wal::GroupState>) {
    let (wal, recovery) = open_ok(&sample(), tiny());
    assert_eq!(
        recovery,
        Recovery {
            segments: 4,
            records: recovery.records,
            ..Recovery::default()
        }
    );
    (
        contents(&wal),
        (1..=3).map(|group| wal.state(GroupKey(group))).collect(),
    )
}

fn segments(vfs: &SimVfs) -> Vec<PathBuf> {
    vfs.files()
        .into_iter()
        .filter(|path| path.extension().is_some_and(|ext| ext == "wal"))
        .collect()
}

/// Opens a damaged log and checks the invariants for any damage: no wrong entry, no unreported loss.
fn check_damaged(vfs: &SimVfs, expected: &(Contents, Vec<vivace_wal::GroupState>), case: &str) {
    let (wal, recovery) = match open(vfs, tiny()) {
        Ok(opened) => opened,
        Err(error) => {
            assert!(
                matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Foreign),
                "{case}: {error}"
            );
            return;
        }
    };
    for group in 1..=3u64 {
        let key = GroupKey(group);
        if recovery.lost_promises.iter().any(|lost| lost.group == key) {
            assert!(wal.state(key).lost_promise);
            assert_eq!(
                wal.read(key, 0..100, 1).unwrap_err().kind(),
                ErrorKind::Corrupt,
                "{case}"
            );
            continue;
        }
        if !recovery.damage.is_empty() && !wal.groups().contains(&key) {
            continue; // The damage is reported, and all records of the group are lost.
        }
        let found = wal.state(key);
        let wanted = &expected.1[group as usize - 1];
        assert_eq!(&found, wanted, "{case}: group {group}");
        for index in found.first.unwrap()..=found.last.unwrap().0 {
            match wal.read(key, index..index + 1, 1) {
                Ok(entries) => {
                    let wanted = expected.0[&group].iter().find(|entry| entry.index == index).unwrap();
                    assert_eq!(&entries[..], std::slice::from_ref(wanted), "{case}: group {group}");
                }
                Err(error) => assert_eq!(error.kind(), ErrorKind::Corrupt, "{case}: {error}"),
            }
        }
    }
}

#[test]
fn every_flipped_bit_is_detected_or_harmless() {
    let vfs = sample();
    let expected = expected();
    for (number, path) in segments(&vfs).into_iter().enumerate() {
        let bits = vfs.contents(&path).unwrap().len() as u64 * 8;
        // A prime step samples every position of every field over the records; every bit of the segment headers is
        // flipped.
        let header = (0..64 * 8).chain(2048 * 8..(2048 + 64) * 8);
        let records = (4096 * 8..bits).step_by(if number < 4 { 13 } else { 1009 });
        for bit in header.chain(records) {
            let copy = vfs.crashed_copy(0, Crash::DropUnsynced);
            copy.flip_bit(&path, bit);
            check_damaged(&copy, &expected, &format!("{} bit {bit}", path.display()));
        }
    }
}

#[test]
fn every_truncation_of_a_segment_is_detected() {
    let vfs = sample();
    let expected = expected();
    for path in segments(&vfs).iter().take(4) {
        for len in (0..8192).step_by(3) {
            let copy = vfs.crashed_copy(0, Crash::DropUnsynced);
            copy.cut(path, len);
            check_damaged(&copy, &expected, &format!("{} cut to {len}", path.display()));
        }
    }
}

/// A crash may persist any part of the last batch. Every durable entry must survive, and no torn entry may appear.
#[test]
fn a_torn_last_batch_is_truncated() {
    let vfs = SimVfs::new(1);
    let (wal, _) = open_ok(&vfs, tiny());
    for index in 0..3 {
        append(&wal, 1, index, 200);
        drain(&wal);
    }
    let durable = vfs.crashed_copy(0, Crash::DropUnsynced);
    let path = segments(&vfs).remove(0);
    let before = vfs.contents(&path).unwrap();
    for index in 3..6 {
        append(&wal, 1, index, 200);
    }
    drain(&wal);
    let after = vfs.contents(&path).unwrap();
    let from = before.iter().zip(&after).position(|(a, b)| a != b).unwrap();
    let to = before.len()
        - before
            .iter()
            .rev()
            .zip(after.iter().rev())
            .position(|(a, b)| a != b)
            .unwrap();
    let check = |bytes: Vec<u8>, case: &str| {
        let copy = durable.crashed_copy(0, Crash::DropUnsynced);
        copy.put(&path, bytes);
        // Recover twice, with an append in between whose size (136 and a mark of 64) makes it end where the second torn
        // record starts: truncated records must not reappear.
        let (wal, recovery) = open_ok(&copy, tiny());
        assert_eq!(
            (&recovery.damage[..], &recovery.lost_promises[..]),
            (&[][..], &[][..]),
            "{case}"
        );
        let last = wal.state(GroupKey(1)).last.unwrap().0;
        assert!(last >= 2, "{case}: a durable entry is lost");
        let found = read_all(&wal, 1).unwrap();
        append(&wal, 1, last + 1, 136);
        drain(&wal);
        copy.crash(Crash::DropUnsynced);
        let (wal, recovery) = open_ok(&copy, tiny());
        assert_eq!(
            (&recovery.damage[..], &recovery.lost_promises[..]),
            (&[][..], &[][..]),
            "{case}, again"
        );
        assert_eq!(wal.state(GroupKey(1)).last.unwrap().0, last + 1, "{case}, again");
        assert_eq!(read_all(&wal, 1).unwrap()[..last as usize + 1], found);
    };
    for at in from..=to {
        let prefix = [&after[..at], &before[at..]].concat();
        check(prefix, &format!("first bytes up to {at}"));
        let suffix = [&before[..at], &after[at..]].concat();
        check(suffix, &format!("last bytes from {at}"));
        let mut hole = after.clone();
        hole[at] ^= 0x40;
        check(hole, &format!("bad byte at {at}"));
    }
}

#[test]
fn bad_payload_below_the_mark_is_an_error_where_it_is_read() {
    let vfs = sample();
    let path = segments(&vfs).remove(0);
    // The first record is entry 0 of group 1.
    vfs.flip_bit(&path, (4096 + 64 + 10) * 8);
    let (wal, recovery) = open_ok(&vfs, tiny());
    assert_eq!(recovery.lost_promises, []);
    let error = wal.read(GroupKey(1), 0..1, 1000).unwrap_err();
    assert_eq!(
        error.to_string(),
        "bad record of group 0x1, index 0, in segment 1 at offset 4096"
    );
    assert_eq!(wal.read(GroupKey(1), 1..3, 1000).unwrap().len(), 2);
    assert_eq!(
        wal.metrics().corrupt_reads.load(std::sync::atomic::Ordering::Relaxed),
        1
    );
}

/// The per-group sequence numbers identify the group whose record was in a hole.
#[test]
fn only_the_group_that_lost_a_record_loses_its_promise() {
    let vfs = sample();
    let path = segments(&vfs).remove(0);
    vfs.flip_bit(&path, (4096 + 20) * 8);
    let (wal, recovery) = open_ok(&vfs, tiny());
    let lost: Vec<u64> = recovery.lost_promises.iter().map(|lost| lost.group.0).collect();
    assert_eq!((lost, recovery.damage.len()), (vec![1], 1));
    assert_eq!(recovery.torn_tail, None);

    let refused = wal.append(GroupKey(1), vec![entry(1, 5, 1, 10)], ignore()).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Corrupt);
    assert_eq!(
        wal.save_vote(GroupKey(1), payload(1, 1, 1, 8), ignore())
            .unwrap_err()
            .kind(),
        ErrorKind::Corrupt
    );
    append(&wal, 2, 6, 10);
    let saved = wal.salvage(GroupKey(1), 0, 10_000);
    let indexes: Vec<u64> = saved.entries.iter().map(|entry| entry.index).collect();
    assert_eq!(indexes, [1, 2, 3, 4], "all but the lost one");
    drain(&wal);

    // The lost promise persists, regardless of the segment, until the group is dropped.
    vfs.crash(Crash::DropUnsynced);
    let (wal, recovery) = open_ok(&vfs, tiny());
    assert_eq!(recovery.lost_promises.len(), 1);
    wal.drop_group(GroupKey(1), ignore()).unwrap();
    append(&wal, 1, 70, 10);
    wal.close();
    let (wal, recovery) = open_ok(&vfs, tiny());
    assert_eq!(recovery.lost_promises, []);
    assert_eq!(wal.state(GroupKey(1)).first, Some(70));
}

#[test]
fn a_missing_segment_marks_every_possibly_affected_group() {
    let vfs = sample();
    let path = segments(&vfs).remove(1);
    vivace_wal::Vfs::remove(&vfs, &path).unwrap();
    let (_, recovery) = open_ok(&vfs, tiny());
    assert_eq!(recovery.lost_promises.len(), 3);
    assert_eq!(recovery.damage.len(), 1);
    assert_eq!(recovery.damage[0].path, None);
}

/// Damage to an entry in the middle must not lose the later entries, which may exist nowhere else.
#[test]
fn intact_entries_are_salvaged_on_both_sides_of_damage() {
    let vfs = SimVfs::new(1);
    let (wal, _) = open_ok(&vfs, tiny());
    for index in 1..=6 {
        append(&wal, 1, index, 300);
        drain(&wal);
    }
    wal.close();
    let path = segments(&vfs).remove(0);
    let bytes = vfs.contents(&path).unwrap();
    // Entry 3's header and entry 5's payload.
    let places = [3, 5].map(|index| {
        let stored = payload(1, index, 1, 300);
        bytes
            .windows(stored.len())
            .position(|window| window == &stored[..])
            .unwrap() as u64
    });
    vfs.flip_bit(&path, (places[0] - 30) * 8);
    vfs.flip_bit(&path, (places[1] + 30) * 8);
    let (wal, recovery) = open_ok(&vfs, tiny());
    assert_eq!(recovery.lost_promises.len(), 1);
    assert!(wal.read(GroupKey(1), 1..7, 10_000).is_err());
    let mut indexes = Vec::new();
    let (mut from, mut damaged) = (1, 0);
    // In pages of one entry.
    while let saved = wal.salvage(GroupKey(1), from, 1)
        && let Some(reached) = saved.reached
    {
        indexes.extend(saved.entries.iter().map(|entry| entry.index));
        damaged += saved.damaged;
        from = reached + 1;
    }
    assert_eq!((indexes, damaged), (vec![1, 2, 4, 6], 1));
}
