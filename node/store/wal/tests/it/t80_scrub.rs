//! Tests that scrubbing finds damage in sealed segments and reports no false positives.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use crate::support::*;
use vivace_wal::{DamagedPosition, GroupKey, Scrub, ScrubStep, SimVfs, Vfs, VfsFile, VfsLock, Wal};

/// A log with some sealed segments.
fn sample() -> (SimVfs, Wal) {
    let vfs = SimVfs::new(1);
    let (wal, _) = open_ok(&vfs, tiny());
    for round in 0..12 {
        for group in 1..=3 {
            append(&wal, group, round, 300 * group as usize);
            wal.save_vote(GroupKey(group), payload(group, round, 9, 24), ignore())
                .unwrap();
        }
        drain(&wal);
    }
    (vfs, wal)
}

/// Runs one full scrub in steps of `bytes_max`.
fn pass(wal: &Wal, bytes_max: usize) -> ScrubStep {
    let (mut scrub, mut sum) = (Scrub::default(), ScrubStep::default());
    while !sum.is_over {
        let step = wal.scrub(&mut scrub, bytes_max);
        assert!(step.is_over || step.bytes > 0, "the scrub makes progress");
        sum.bytes += step.bytes;
        sum.damage.extend(step.damage);
        sum.is_over = step.is_over;
    }
    sum
}

/// Files by the number of the segment they hold, oldest first; the last one is the one being written.
fn segments(vfs: &SimVfs) -> Vec<(u64, PathBuf)> {
    let header = |path: &PathBuf| u64::from_le_bytes(vfs.contents(path).unwrap()[24..32].try_into().unwrap());
    let mut segments: Vec<_> = vfs
        .files()
        .into_iter()
        .filter(|path| path.extension().is_some_and(|ext| ext == "wal"))
        .map(|path| (header(&path), path))
        .filter(|(sequence, _)| *sequence > 0)
        .collect();
    segments.sort();
    segments
}

#[test]
fn an_intact_log_has_no_damage_at_any_step_size() {
    let (vfs, wal) = sample();
    let sealed = segments(&vfs).len() as u64 - 1;
    assert!(sealed >= 3);
    let single_step = pass(&wal, usize::MAX);
    assert_eq!(single_step.damage, []);
    assert!(
        single_step.bytes > (sealed * 6) << 10,
        "{} of {sealed} segments",
        single_step.bytes
    );
    for bytes_max in [1, 100, 4096, 10_000] {
        assert_eq!(pass(&wal, bytes_max), single_step, "{bytes_max}");
    }
    let counted = wal.metrics().scrubbed_bytes.load(std::sync::atomic::Ordering::Relaxed);
    assert_eq!(counted, 5 * single_step.bytes);
}

/// Flips each checksummed bit at the start of a sealed segment.
#[test]
fn every_flipped_bit_of_a_sealed_segment_is_found() {
    let (vfs, wal) = sample();
    let (sequence, path) = segments(&vfs).remove(1);
    let end = 4096 + 2048;
    let header_bits = (0..64 * 8).chain(2048 * 8..(2048 + 64) * 8);
    let mut in_payloads = 0;
    for bit in header_bits.chain(4096 * 8..end * 8) {
        vfs.flip_bit(&path, bit);
        let damage = pass(&wal, 1 << 20).damage;
        match damage[..] {
            [DamagedPosition { segment, offset }] => {
                assert_eq!(segment, sequence);
                let at = bit / 8;
                assert!(
                    u64::from(offset) <= at && at < u64::from(offset) + 4096,
                    "{bit}: {offset}"
                );
                in_payloads += u64::from(at >= u64::from(offset) + 64);
            }
            // The padding between records has no checksum.
            [] => assert_eq!(
                vfs.contents(&path).unwrap()[(bit / 8) as usize].count_ones(),
                1,
                "{bit}"
            ),
            _ => panic!("{bit}: {damage:?}"),
        }
        vfs.flip_bit(&path, bit);
    }
    assert!(in_payloads > 8 * 1024);
    assert_eq!(pass(&wal, 1 << 20).damage, []);
}

#[test]
fn the_active_segment_is_not_scrubbed() {
    let (vfs, wal) = sample();
    let (_, path) = segments(&vfs).pop().unwrap();
    vfs.flip_bit(&path, (4096 + 64 + 3) * 8);
    assert_eq!(pass(&wal, 1 << 20).damage, []);
}

/// Segments are freed and reused between the steps of one scrub.
#[test]
fn a_segment_recycled_during_a_scrub_is_not_damage() {
    let (_, wal) = sample();
    let (mut scrub, mut next) = (Scrub::default(), 12);
    // In the middle of the oldest segment.
    assert_eq!(wal.scrub(&mut scrub, 5000).damage, []);
    for _ in 0..12 {
        for group in 1..=3 {
            wal.purge_to(GroupKey(group), next - 1, 1, payload(group, next - 1, 1, 16), ignore())
                .unwrap();
            append(&wal, group, next, 700);
        }
        drain(&wal);
        next += 1;
        assert_eq!(wal.scrub(&mut scrub, 700).damage, []);
    }
    assert_eq!(pass(&wal, 1 << 20).damage, []);
}

/// A hook that the file system runs once, when the scrub begins a segment.
type Hook = Arc<Mutex<Option<Box<dyn FnOnce() + Send>>>>;

/// A simulated disk that runs a hook between two reads of one scrub step.
#[derive(Clone)]
struct HookedVfs {
    disk: SimVfs,
    hook: Hook,
}

#[derive(Debug)]
struct HookedFile {
    file: Arc<dyn VfsFile>,
    disk: HookedVfs,
}

impl std::fmt::Debug for HookedVfs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HookedVfs")
    }
}

impl HookedVfs {
    fn file(&self, file: Arc<dyn VfsFile>) -> Arc<dyn VfsFile> {
        Arc::new(HookedFile {
            file,
            disk: self.clone(),
        })
    }
}

impl Vfs for HookedVfs {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir(dir)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn VfsLock>> {
        self.disk.lock(path)
    }
    fn open(&self, path: &Path) -> io::Result<Arc<dyn VfsFile>> {
        self.disk.open(path).map(|file| self.file(file))
    }
    fn create(&self, path: &Path) -> io::Result<Arc<dyn VfsFile>> {
        self.disk.create(path).map(|file| self.file(file))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.list(dir)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }
    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.disk.free_bytes(dir)
    }
}

impl VfsFile for HookedFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }
    fn write_vectored_at(&self, slices: &[io::IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.file.write_vectored_at(slices, offset)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }
    fn drop_page_cache(&self) {
        let hook = self.disk.hook.lock().unwrap().take();
        if let Some(hook) = hook {
            hook();
        }
    }
}

#[test]
fn a_segment_recycled_within_a_scrub_step_is_not_damage() {
    let disk = HookedVfs {
        disk: SimVfs::new(1),
        hook: Hook::default(),
    };
    let (wal, _) = Wal::open(Arc::new(disk.clone()), dir(), tiny()).unwrap();
    for index in 0..40 {
        append(&wal, 1, index, 700);
        drain(&wal);
    }
    let writer = wal.clone();
    *disk.hook.lock().unwrap() = Some(Box::new(move || {
        // Every segment file is recycled.
        for index in 40..400 {
            append(&writer, 1, index, 700);
            writer
                .purge_to(GroupKey(1), index, 1, payload(1, index, 1, 16), ignore())
                .unwrap();
            drain(&writer);
        }
    }));
    let step = wal.scrub(&mut Scrub::default(), 4096);
    assert!(disk.hook.lock().unwrap().is_none(), "the hook ran");
    assert_eq!(step.damage, []);
}
