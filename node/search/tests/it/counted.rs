//! Counts the object store requests and bytes of each kind of query.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use catalog::{CatalogView, Change, Command, RingTime};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use model::LogIndex;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions,
    PutOptions, PutPayload, PutResult, Result,
};
use query::budget::{Budget, Limits};
use query::metrics::Intervals;
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use shard::catalog_client::{CatalogClient, LocalCatalog};
use tokio::sync::watch;

use crate::fixture::{Fixture, NOW, SECOND, span, text};

/// A store in memory that counts reads.
#[derive(Debug, Default)]
struct Counting {
    inner: InMemory,
    requests: AtomicU64,
    bytes: AtomicU64,
    writes: AtomicU64,
}

impl fmt::Display for Counting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Counting")
    }
}

impl Counting {
    /// Requests and bytes since the last time.
    fn take(&self) -> (u64, u64) {
        let take = |counter: &AtomicU64| counter.swap(0, Ordering::Relaxed);
        (take(&self.requests), take(&self.bytes))
    }
}

#[async_trait::async_trait]
impl ObjectStore for Counting {
    async fn put_opts(&self, location: &Path, payload: PutPayload, opts: PutOptions) -> Result<PutResult> {
        self.writes.fetch_add(1, Ordering::Relaxed);
        self.inner.put_opts(location, payload, opts).await
    }

    async fn put_multipart_opts(&self, location: &Path, opts: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(location, opts).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let is_read = !options.head;
        let result = self.inner.get_opts(location, options).await?;
        if is_read {
            self.requests.fetch_add(1, Ordering::Relaxed);
            self.bytes
                .fetch_add(result.range.end - result.range.start, Ordering::Relaxed);
        }
        Ok(result)
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.inner.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inner.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}

/// A ring that has no majority until the test restores it.
struct Voteless {
    catalog: Arc<LocalCatalog>,
    is_back: AtomicBool,
}

impl CatalogClient for Voteless {
    fn view(&self) -> Arc<CatalogView> {
        self.catalog.view()
    }

    fn watch(&self) -> watch::Receiver<Arc<CatalogView>> {
        self.catalog.watch()
    }

    fn change(&self, command: Command) -> BoxFuture<'_, shard::Result<Change>> {
        let is_block = matches!(command, Command::AddBlock { .. });
        Box::pin(async move {
            if is_block && !self.is_back.load(Ordering::Relaxed) {
                return Err(shard::Error::Ring("no majority".to_owned()));
            }
            self.catalog.change(command).await
        })
    }

    fn now(&self) -> RingTime {
        self.catalog.now()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_is_uploaded_once_however_often_its_flush_is_tried() {
    let store = Arc::new(Counting::default());
    let mut world = Fixture::over(Arc::clone(&store) as _);
    let ring = Arc::new(Voteless {
        catalog: Arc::clone(&world.catalog),
        is_back: AtomicBool::new(false),
    });
    world.flusher.catalog = Arc::clone(&ring) as _;
    world.send(&[span(0, 0, 0, 0, 0)]);
    world.flusher.cut().await.unwrap();
    for _ in 0..3 {
        world.flusher.flush_oldest().await.unwrap_err();
    }
    ring.is_back.store(true, Ordering::Relaxed);
    assert_eq!(world.flusher.flush_oldest().await.unwrap(), Some(LogIndex(1)));
    assert_eq!(store.writes.load(Ordering::Relaxed), 1);
    assert_eq!(world.find("{}").await.len(), 1);
}

const BLOCKS: u8 = 60;

/// Sixty blocks. Each has a trace of its own with four spans, which all have a needle that no other block has.
async fn hay(store: &Arc<Counting>) -> Fixture {
    let mut world = Fixture::over(Arc::clone(store) as _);
    for block in 0..BLOCKS {
        let spans: Vec<_> = (0..4u8)
            .map(|id| {
                let mut span = span(block, id, 0, u64::from(block) * 100 + u64::from(id), id);
                span.attributes.push(text("needle", format!("needle-{block}-{id}")));
                span
            })
            .collect();
        world.send(&spans);
        world.flush().await;
    }
    world
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_without_the_value_are_not_read() {
    let store = Arc::new(Counting::default());
    let mut world = hay(&store).await;
    world.close_blocks();
    store.take();

    // An absent value costs each block's index and filter, plus the reads for false positives.
    let nowhere = "{ span.needle = \"nowhere\" }";
    let answer = world.search(nowhere, TimeRange::ALWAYS).await;
    let (requests, _) = store.take();
    assert_eq!((answer.traces.len(), answer.stats.blocks), (0, u32::from(BLOCKS)));
    assert!(answer.stats.row_groups <= 3, "{:?}", answer.stats);
    let opening = 2 * u64::from(BLOCKS);
    assert!(requests <= opening + 3 * 4, "{requests}");

    // With the blocks open, an absent value costs no request, and a value in one block costs that block's columns.
    let answer = world.search(nowhere, TimeRange::ALWAYS).await;
    assert!(store.take().0 <= 3 * 4 && answer.traces.is_empty());
    let answer = world
        .search("{ span.needle = \"needle-31-2\" }", TimeRange::ALWAYS)
        .await;
    let (requests, bytes) = store.take();
    assert_eq!(answer.traces.len(), 1);
    assert!(answer.stats.row_groups <= 4, "{:?}", answer.stats);
    assert!(
        requests <= 4 * 8 && bytes < answer.stats.block_bytes / 4,
        "{requests} requests, {bytes} bytes"
    );

    // A window reads the blocks inside.
    let window = TimeRange {
        start_unix_nanos: NOW + 1_000 * SECOND,
        end_unix_nanos: NOW + 1_099 * SECOND,
    };
    let answer = world.search("{ name = \"op-1\" }", window).await;
    assert_eq!((answer.stats.row_groups, answer.traces.len()), (1, 1));
    let (requests, _) = store.take();
    assert!(requests <= 16, "{requests}");

    // A trace by its id: of one block its spans alone.
    assert_eq!(world.trace(31).await.len(), 4);
    let (requests, _) = store.take();
    assert!(requests <= 4, "{requests}");
}

/// The reported reads match the actual ones, and a query reads no column twice.
#[tokio::test(flavor = "multi_thread")]
async fn a_question_reads_its_columns_once() {
    let store = Arc::new(Counting::default());
    let mut world = hay(&store).await;
    let range = Intervals::range(NOW, NOW + 7_000 * SECOND, 600 * SECOND).unwrap();
    for query in [
        "{ name = \"op-1\" }",
        "{ status = error } >> { name = \"op-1\" }",
        "{ kind != client } | by(span.flavour) | count() > 1",
    ] {
        world.close_blocks();
        store.take();
        let answer = world.search(query, TimeRange::ALWAYS).await;
        let (_, bytes) = store.take();
        assert!(bytes <= 2 * whole(&world), "{query}: {bytes}");
        assert!(answer.stats.bytes <= bytes, "{query}: {:?} of {bytes}", answer.stats);
    }
    for query in [
        "{} | rate() by(name)",
        "{} | quantile_over_time(duration, .5, .9) by(resource.service.name)",
        "{} | compare({ status = error })",
    ] {
        world.close_blocks();
        store.take();
        let (_, answer) = world.measure(query, range).await;
        let (_, bytes) = store.take();
        assert!(bytes <= 2 * whole(&world), "{query}: {bytes}");
        assert!(answer.stats.bytes <= bytes, "{query}: {:?} of {bytes}", answer.stats);
    }
}

/// Columns that lie together are fetched together, and before the first is looked at: over a link where each request waits
/// for 20 ms, one after the other would be the time of the whole query.
#[tokio::test(flavor = "multi_thread")]
async fn columns_of_a_row_group_come_in_one_request() {
    let store = Arc::new(Counting::default());
    let mut world = hay(&store).await;
    let range = Intervals::range(NOW, NOW + 7_000 * SECOND, 600 * SECOND).unwrap();
    let blocks = u64::from(BLOCKS);
    // Opening a block takes two requests: its index and its filters. Exemplars are left out: they are read of few spans.
    for (query, limit) in [
        ("{} | rate() by(name) with(exemplars=false)", 3 * blocks),
        (
            "{} | quantile_over_time(duration, .5, .9) by(resource.service.name) with(exemplars=false)",
            3 * blocks,
        ),
        (
            "{ kind != client } | rate() by(span.needle) with(exemplars=false)",
            4 * blocks,
        ),
    ] {
        world.close_blocks();
        store.take();
        let (_, answer) = world.measure(query, range).await;
        assert_eq!(answer.stats.row_groups, u32::from(BLOCKS));
        let (requests, _) = store.take();
        assert!(requests <= limit, "{query}: {requests}");
    }
    for (query, limit) in [
        ("{ span.flavour = \"nowhere\" && kind != client }", 3 * blocks),
        ("{ name = \"op-1\" && kind != client }", 4 * blocks),
    ] {
        world.close_blocks();
        store.take();
        world.search(query, TimeRange::ALWAYS).await;
        let (requests, _) = store.take();
        assert!(requests <= limit, "{query}: {requests}");
    }
}

/// Traces that lie in every block are joined from a single read, however many there are: else a query over blocks that
/// share traces reads them as often as there are traces.
#[tokio::test(flavor = "multi_thread")]
async fn traces_in_many_blocks_cost_what_the_blocks_have_once() {
    const TRACES: u8 = 250;
    let store = Arc::new(Counting::default());
    let mut world = Fixture::over(Arc::clone(&store) as _);
    for block in 0..12u8 {
        let one = |trace| span(trace, block, block.saturating_sub(1), u64::from(block), trace ^ block);
        world.send(&(0..TRACES).map(one).collect::<Vec<_>>());
        world.flush().await;
    }
    world.close_blocks();
    store.take();
    let range = Intervals::range(NOW, NOW + 20 * SECOND, 10 * SECOND).unwrap();
    let measured = "{ status = error } >> { name = \"op-1\" } | count_over_time()";
    let (found, answer) = world.measure(measured, range).await;
    assert_eq!((found.series.len(), answer.stats.joined), (1, u64::from(TRACES)));
    // The scan reads the blocks once, and so does each thread that joins, unless another has cached the columns by then.
    let bytes_max = (1 + world.context(Budget::default()).threads as u64) * whole(&world);
    let counted = (answer.stats.bytes, store.take().1);
    assert!(counted.0.max(counted.1) < bytes_max, "{counted:?} of {bytes_max}");
    // The search examines every trace, because none matches.
    let answer = world.search("{} | count() > 100", TimeRange::ALWAYS).await;
    assert_eq!((answer.traces.len(), answer.stats.joined), (0, u64::from(TRACES)));
    assert!(answer.stats.bytes < bytes_max, "{:?} of {bytes_max}", answer.stats);
}

/// Neighbours by id lie in different blocks, and there is no memory for a row group as large as they get: these are small.
#[tokio::test(flavor = "multi_thread")]
async fn small_row_groups_stay_open_in_little_memory() {
    let mut world = Fixture::new();
    for block in 0..12u8 {
        let here = (0..250).filter(|trace| trace % 6 == block % 6);
        let spans: Vec<_> = here.map(|trace| span(trace, block, 0, u64::from(block), 1)).collect();
        world.send(&spans);
        world.flush().await;
    }
    let limits = Limits {
        memory_max: 8 << 20,
        ..Limits::default()
    };
    let request = SearchRequest {
        window: TimeRange::ALWAYS,
        limit: 10,
        spans_per_spanset: 3,
        after: None,
    };
    let plan = SearchPlan::new(&query::parse("{} | count() > 100").unwrap(), request).unwrap();
    let (snapshot, context) = (world.snapshot().await, world.context(Budget::new(limits)));
    let answer = search::search::search(&snapshot, &Arc::new(plan), &context, None)
        .await
        .unwrap();
    assert_eq!(answer.stats.joined, 250);
    assert!(answer.stats.bytes < 3 * whole(&world), "{:?}", answer.stats);
}

/// Bytes of all objects.
fn whole(world: &Fixture) -> u64 {
    world.catalog.view().objects().map(|object| object.bytes).sum()
}

/// Hundreds of attributes that few spans have lie together; compare() wants them all and reads them once.
#[tokio::test(flavor = "multi_thread")]
async fn attributes_that_lie_together_are_read_together() {
    let store = Arc::new(Counting::default());
    let mut world = Fixture::over(Arc::clone(&store) as _);
    let spans: Vec<_> = (0..200u8)
        .map(|id| {
            let mut span = span(1, id, 0, u64::from(id), id);
            span.attributes
                .push(text(&format!("rare.{id}"), format!("value-{id}").repeat(20)));
            span
        })
        .collect();
    world.send(&spans);
    world.flush().await;
    world.close_blocks();
    store.take();
    let range = Intervals::range(NOW, NOW + 300 * SECOND, 100 * SECOND).unwrap();
    let (found, answer) = world.measure("{} | compare({ status = error }, 1000)", range).await;
    let (_, bytes) = store.take();
    let has = |key: &str| {
        found
            .series
            .iter()
            .any(|series| series.labels.iter().any(|(label, _)| label == key))
    };
    assert!((0..200).all(|id| has(&format!("span.rare.{id}"))));
    let block_bytes = answer.stats.block_bytes;
    assert!(
        answer.stats.bytes < 8 * block_bytes && bytes < 8 * block_bytes,
        "{} counted, {bytes} read of {block_bytes}",
        answer.stats.bytes
    );
}
