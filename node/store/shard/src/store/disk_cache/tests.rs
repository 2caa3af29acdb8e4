//! Tests of the disk cache: hits, misses, corrupt files and limits.

use std::sync::atomic::{AtomicU64, Ordering};

use block::Error;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::*;

/// A reader that fills each range with its start offset and records the requests.
#[derive(Debug, Default)]
struct Source {
    requests: Mutex<Vec<(Range<u64>, bool)>>,
}

impl Source {
    fn respond(&self, ranges: &[Range<u64>], is_reread: bool) -> Result<Vec<Bytes>, Error> {
        self.requests
            .lock()
            .extend(ranges.iter().map(|range| (range.clone(), is_reread)));
        let bytes = |range: &Range<u64>| vec![range.start as u8; (range.end - range.start) as usize].into();
        Ok(ranges.iter().map(bytes).collect())
    }

    fn take(&self) -> Vec<(Range<u64>, bool)> {
        std::mem::take(&mut self.requests.lock())
    }
}

impl RangeReader for Source {
    fn read<'a>(&'a self, _: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
        futures::future::ready(self.respond(ranges, false)).boxed()
    }

    fn read_again<'a>(&'a self, _: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
        futures::future::ready(self.respond(ranges, true)).boxed()
    }
}

struct Fixture {
    source: Arc<Source>,
    dir: tempfile::TempDir,
    free: Arc<AtomicU64>,
}

impl Fixture {
    fn new() -> Self {
        Self {
            source: Arc::default(),
            dir: tempfile::tempdir().unwrap(),
            free: Arc::new(AtomicU64::new(u64::MAX)),
        }
    }

    fn open(&self, capacity: u64) -> DiskCache {
        let free = Arc::clone(&self.free);
        let free: FreeBytes = Arc::new(move || Ok(free.load(Ordering::Relaxed)));
        DiskCache::open(Arc::clone(&self.source) as _, self.dir.path(), capacity, free).unwrap()
    }

    fn files(&self) -> Vec<PathBuf> {
        fs::read_dir(self.dir.path())
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect()
    }
}

async fn read_one(cache: &DiskCache, object: &str, range: Range<u64>) -> Vec<u8> {
    read(cache, object, std::slice::from_ref(&range)).await
}

/// Reads, and waits for the cache's disk writes.
async fn read(cache: &DiskCache, object: &str, ranges: &[Range<u64>]) -> Vec<u8> {
    let read = cache.read(&object.into(), ranges).await.unwrap();
    cache.written().await;
    for (range, bytes) in ranges.iter().zip(&read) {
        assert_eq!(bytes.len() as u64, range.end - range.start);
    }
    read.iter().map(|bytes| bytes[0]).collect()
}

#[tokio::test(start_paused = true)]
async fn only_missing_ranges_are_fetched_even_after_a_restart() {
    let fixture = Fixture::new();
    let cache = fixture.open(1 << 20);
    assert_eq!(read(&cache, "a", &[1..5, 20..30]).await, [1, 20]);
    assert_eq!(fixture.source.take(), [(1..5, false), (20..30, false)]);
    assert_eq!(read(&cache, "a", &[20..30, 7..9, 1..5]).await, [20, 7, 1]);
    assert_eq!(fixture.source.take(), [(7..9, false)]);
    assert_eq!((cache.stats().hits(), cache.stats().misses()), (2, 3));
    drop(cache);
    fs::write(fixture.dir.path().join(format!("{:032x}.7", 3)), "unfinished").unwrap();
    let cache = fixture.open(1 << 20);
    assert_eq!(fixture.files().len(), 3);
    assert_eq!(read(&cache, "a", &[1..5, 7..9, 20..30]).await, [1, 7, 20]);
    assert_eq!(fixture.source.take(), []);
    // Another object, or a different range over the same bytes, is a miss.
    assert_eq!(read_one(&cache, "b", 1..5).await, [1]);
    assert_eq!(read_one(&cache, "a", 1..4).await, [1]);
    assert_eq!(fixture.source.take(), [(1..5, false), (1..4, false)]);
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_truncated_or_missing_file_is_a_miss() {
    let fixture = Fixture::new();
    let cache = fixture.open(1 << 20);
    let corruptions: [fn(&Path); 4] = [
        |file| {
            let mut bytes = fs::read(file).unwrap();
            bytes[3] ^= 1;
            fs::write(file, bytes).unwrap();
        },
        |file| fs::write(file, fs::read(file).unwrap().split_last().unwrap().1).unwrap(),
        |file| fs::write(file, "").unwrap(),
        |file| fs::remove_file(file).unwrap(),
    ];
    read_one(&cache, "a", 1..50).await;
    fixture.source.take();
    for corrupt in corruptions {
        corrupt(&fixture.files()[0]);
        assert_eq!(read_one(&cache, "a", 1..50).await, [1]);
        assert_eq!(fixture.source.take(), [(1..50, false)], "the range is fetched again");
        assert_eq!(read_one(&cache, "a", 1..50).await, [1]);
        assert_eq!(fixture.source.take(), [], "the range is cached again");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reread_bypasses_the_cache_and_replaces_its_entry() {
    let fixture = Fixture::new();
    let cache = fixture.open(1 << 20);
    read_one(&cache, "a", 1..5).await;
    fixture.source.take();
    cache
        .read_again(&"a".into(), std::slice::from_ref(&(1..5)))
        .await
        .unwrap();
    cache.written().await;
    assert_eq!(fixture.source.take(), [(1..5, true)]);
    assert_eq!(read_one(&cache, "a", 1..5).await, [1]);
    assert_eq!(fixture.source.take(), []);
}

/// Deleted data must not stay in the disk cache of any node, even one that was down at the time.
#[tokio::test(start_paused = true)]
async fn files_of_deleted_objects_are_removed() {
    let fixture = Fixture::new();
    let cache = fixture.open(1 << 20);
    for object in ["a", "b", "c"] {
        read(&cache, object, &[1..5, 6..9]).await;
    }
    assert_eq!(fixture.files().len(), 6);
    assert_eq!(cache.keep_only(["a", "c", "d"].into_iter().collect()).await, 2);
    assert_eq!(fixture.files().len(), 4);
    assert_eq!(cache.kept_bytes(), 4 * PAGE_BYTES);
    drop(cache);
    let cache = fixture.open(1 << 20);
    assert_eq!(cache.keep_only(["c"].into_iter().collect()).await, 2);
    assert_eq!(fixture.files().len(), 2);
    fixture.source.take();
    read(&cache, "c", &[1..5, 6..9]).await;
    assert_eq!(fixture.source.take(), []);
    read_one(&cache, "b", 1..5).await;
    assert_eq!(fixture.source.take(), [(1..5, false)]);
}

#[tokio::test(start_paused = true)]
async fn files_never_take_more_than_the_capacity() {
    let fixture = Fixture::new();
    let capacity = 40 * PAGE_BYTES;
    let cache = fixture.open(capacity);
    for start in 0..200u64 {
        read_one(&cache, "a", start..start + PAGE_BYTES - CHECKSUM_BYTES).await;
        let taken: u64 = fixture.files().len() as u64 * PAGE_BYTES;
        assert!(taken <= capacity && taken == cache.kept_bytes(), "{taken}");
    }
    assert!(
        cache.kept_bytes() >= capacity / 2,
        "at least half of the capacity is used"
    );
    drop(cache);
    let smaller = fixture.open(capacity / 4);
    assert!(smaller.kept_bytes() <= capacity / 4);
    assert_eq!(fixture.files().len() as u64 * PAGE_BYTES, smaller.kept_bytes());
}

#[tokio::test(start_paused = true)]
async fn ranges_above_the_size_limit_are_not_cached() {
    let fixture = Fixture::new();
    let cache = fixture.open(1 << 30);
    for (length, kept) in [
        (CACHED_RANGE_MAX - 1, 1),
        (CACHED_RANGE_MAX, 2),
        (CACHED_RANGE_MAX + 1, 2),
    ] {
        read_one(&cache, "a", 0..length).await;
        assert_eq!(fixture.files().len(), kept, "{length}");
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_cached_on_a_full_disk() {
    let fixture = Fixture::new();
    let cache = fixture.open(1 << 20);
    for (free, kept) in [(0, 0), (FREE_MIN + 9, 0), (FREE_MIN + 10, 1), (FREE_MIN + 11, 2)] {
        fixture.free.store(free, Ordering::Relaxed);
        read_one(&cache, "a", free % 100..free % 100 + 10).await;
        assert_eq!(fixture.files().len(), kept, "{free}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_reads_is_cached_up_to_the_bytes_of_the_queue() {
    for (length, cached) in [(100, 60), (1 << 20, 47)] {
        let fixture = Fixture::new();
        let cache = fixture.open(1 << 30);
        // No write begins before this thread waits.
        for start in 0..60 {
            let (range, bytes) = (start..start + length, vec![0; length as usize].into());
            cache.ranges.keep(&"a".into(), &[range], &[bytes]);
        }
        cache.written().await;
        assert_eq!(fixture.files().len(), cached);
    }
}

#[tokio::test(start_paused = true)]
async fn a_range_that_waits_for_its_write_is_a_hit_unless_it_was_damaged() {
    let fixture = Fixture::new();
    let cache = fixture.open(1 << 20);
    let ranges = [1..3, 7..9];
    cache.read(&"a".into(), &ranges).await.unwrap();
    cache.ranges.remove(&"a".into(), &ranges[1]);
    assert_eq!(
        cache.ranges.find(&"a".into(), &ranges).await,
        [Some(vec![1, 1].into()), None]
    );

    cache.written().await;
    assert_eq!(fixture.files().len(), 1);
    assert!(cache.ranges.queued.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_queued_range_of_a_deleted_object_is_never_written() {
    let fixture = Fixture::new();
    let cache = fixture.open(1 << 20);
    for object in ["kept", "deleted"] {
        cache.read(&object.into(), &[1..3, 7..9]).await.unwrap();
    }
    cache.keep_only(["kept"].into_iter().collect()).await;
    cache.written().await;
    assert_eq!(fixture.files().len(), 2);
}

const COPY_BYTES: u64 = 40 << 10;

/// Gives the cache a copy that is filled with 200, and returns its object.
async fn adopt(cache: &DiskCache, number: u64) -> (ObjectId, String) {
    let (id, folder) = (
        ObjectId(model::BlockId::from_parts(number, 0)),
        tempfile::tempdir().unwrap(),
    );
    let file = folder.path().join("uploaded");
    fs::write(&file, [200; COPY_BYTES as usize]).unwrap();
    cache.adopt(id, &file, COPY_BYTES).await;
    (id, Store::batch_key(id))
}

#[tokio::test(start_paused = true)]
async fn a_copy_serves_any_range_across_restarts_until_it_is_damaged() {
    let fixture = Fixture::new();
    let (_, object) = adopt(&fixture.open(1 << 20), 1).await;
    let cache = fixture.open(1 << 20);
    assert_eq!(read(&cache, &object, &[1..5, 16_000..COPY_BYTES]).await, [200, 200]);
    let file = fixture
        .files()
        .into_iter()
        .find(|file| file.extension().unwrap() == "copy");
    let file = fs::File::options().write(true).open(file.unwrap()).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &[0], 100).unwrap();
    assert_eq!(read_one(&cache, &object, 1..5).await, [1]);
    assert_eq!(
        (fixture.source.take(), cache.kept_bytes()),
        (vec![(1..5, false)], PAGE_BYTES)
    );
}

#[tokio::test(start_paused = true)]
async fn the_oldest_copies_and_then_the_ranges_give_way() {
    let fixture = Fixture::new();
    let cache = fixture.open(4 * COPY_BYTES);
    read_one(&cache, "a", 1..5).await;
    let mut ids = Vec::new();
    for number in 1..=4 {
        ids.push(adopt(&cache, number).await.0);
    }
    assert_eq!(cache.ranges.files.copies.ids(), ids[1..]);
    fixture.free.store(FREE_MIN - COPY_BYTES, Ordering::Relaxed);
    cache.make_room().await;
    assert_eq!(cache.ranges.files.copies.ids(), ids[3..]);
    fixture.free.store(0, Ordering::Relaxed);
    cache.make_room().await;
    assert_eq!((fixture.files(), cache.kept_bytes()), (vec![], 0));
}

#[tokio::test(start_paused = true)]
async fn a_copy_stays_only_while_the_catalog_expects_its_object() {
    let fixture = Fixture::new();
    let cache = fixture.open(1 << 20);
    let [(announced, _), _] = [adopt(&cache, 1).await, adopt(&cache, 2).await];
    cache
        .keep_only_copies_in(|| Arc::new(CatalogView::of_announced([announced])))
        .await;
    assert_eq!(
        (cache.ranges.files.copies.ids(), fixture.files().len()),
        (vec![announced], 2)
    );
}

#[tokio::test]
async fn a_cache_that_is_shrunk_or_switched_off_leaves_no_file_that_it_does_not_know() {
    for capacity in [0, 1, PAGE_BYTES, 5 * PAGE_BYTES, 1 << 20] {
        let fixture = Fixture::new();
        let cache = fixture.open(1 << 30);
        for start in 0..8 {
            read_one(&cache, "a", start..start * PAGE_BYTES + 9).await;
            adopt(&cache, start + 1).await;
        }
        drop(cache);
        assert_eq!(fixture.files().len(), 24);
        if capacity == 0 {
            clear(fixture.dir.path()).unwrap();
        } else {
            let (cache, nothing) = (fixture.open(capacity), Arc::new(CatalogView::default()));
            let store = crate::fixture::Fixture::new().store;
            cache.keep_only(Objects::named(&nothing, &store)).await;
            cache.keep_only_copies_in(|| nothing).await;
        }
        assert_eq!(fixture.files(), Vec::<PathBuf>::new(), "{capacity}");
    }
}
