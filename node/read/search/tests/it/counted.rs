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
use opentelemetry_proto::tonic::trace::v1::span::Event;
use query::budget::{Budget, Limits};
use query::metrics::Intervals;
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use shard::cataloging::catalog_client::{CatalogClient, LocalCatalog};
use tokio::sync::watch;

use crate::fixture::{Fixture, NOW, SECOND, span, text};

/// An in-memory store that counts reads and writes.
#[derive(Debug, Default)]
pub(crate) struct CountingStore {
    inner: InMemory,
    requests: AtomicU64,
    bytes: AtomicU64,
    writes: AtomicU64,
}

impl fmt::Display for CountingStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Counting")
    }
}

impl CountingStore {
    /// Read requests and bytes since the last call.
    pub(crate) fn take(&self) -> (u64, u64) {
        let take = |counter: &AtomicU64| counter.swap(0, Ordering::Relaxed);
        (take(&self.requests), take(&self.bytes))
    }
}

#[async_trait::async_trait]
impl ObjectStore for CountingStore {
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

/// A catalog client whose ring has no quorum until the test restores it.
struct QuorumlessCatalog {
    catalog: Arc<LocalCatalog>,
    has_quorum: AtomicBool,
}

impl CatalogClient for QuorumlessCatalog {
    fn view(&self) -> Arc<CatalogView> {
        self.catalog.view()
    }

    fn watch(&self) -> watch::Receiver<Arc<CatalogView>> {
        self.catalog.watch()
    }

    fn change(&self, command: Command) -> BoxFuture<'_, shard::Result<Change>> {
        let is_block = matches!(command, Command::AddBlock { .. });
        Box::pin(async move {
            if is_block && !self.has_quorum.load(Ordering::Relaxed) {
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
async fn a_retried_flush_uploads_its_block_once() {
    let store = Arc::new(CountingStore::default());
    let mut fixture = Fixture::over(Arc::clone(&store) as _);
    let ring = Arc::new(QuorumlessCatalog {
        catalog: Arc::clone(&fixture.catalog),
        has_quorum: AtomicBool::new(false),
    });
    fixture.flusher.catalog = Arc::clone(&ring) as _;
    fixture.send(&[span(0, 0, 0, 0, 0)]);
    fixture.flusher.cut().await.unwrap();
    for _ in 0..3 {
        fixture.flusher.flush_oldest().await.unwrap_err();
    }
    ring.has_quorum.store(true, Ordering::Relaxed);
    assert_eq!(fixture.flusher.flush_oldest().await.unwrap(), Some(LogIndex(1)));
    assert_eq!(store.writes.load(Ordering::Relaxed), 1);
    assert_eq!(fixture.find("{}").await.len(), 1);
}

const BLOCKS: u8 = 60;

/// Sixty blocks. Each has its own trace of four spans, with `needle` values that no other block has.
async fn haystack(store: &Arc<CountingStore>) -> Fixture {
    let mut fixture = Fixture::over(Arc::clone(store) as _);
    for block in 0..BLOCKS {
        let spans: Vec<_> = (0..4u8)
            .map(|id| {
                let mut span = span(block, id, 0, u64::from(block) * 100 + u64::from(id), id);
                span.attributes.push(text("needle", format!("needle-{block}-{id}")));
                span
            })
            .collect();
        fixture.send(&spans);
        fixture.flush().await;
    }
    fixture
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_without_the_value_are_not_read() {
    let store = Arc::new(CountingStore::default());
    let mut fixture = haystack(&store).await;
    fixture.close_blocks();
    store.take();

    // An absent value costs each block's index and filter, plus the reads for false positives.
    let nowhere = "{ span.needle = \"nowhere\" }";
    let answer = fixture.search(nowhere, TimeRange::ALWAYS).await;
    let (requests, _) = store.take();
    assert_eq!((answer.traces.len(), answer.stats.blocks), (0, u32::from(BLOCKS)));
    assert!(answer.stats.row_groups <= 3, "{:?}", answer.stats);
    let opening = 2 * u64::from(BLOCKS);
    assert!(requests <= opening + 3 * 4, "{requests}");

    // With the blocks open, an absent value costs no request, and a value in one block costs that block's columns.
    let answer = fixture.search(nowhere, TimeRange::ALWAYS).await;
    assert!(store.take().0 <= 3 * 4 && answer.traces.is_empty());
    let answer = fixture
        .search("{ span.needle = \"needle-31-2\" }", TimeRange::ALWAYS)
        .await;
    let (requests, bytes) = store.take();
    assert_eq!(answer.traces.len(), 1);
    assert!(answer.stats.row_groups <= 4, "{:?}", answer.stats);
    assert!(
        requests <= 4 * 8 && bytes < answer.stats.block_bytes / 4,
        "{requests} requests, {bytes} bytes"
    );

    // A search reads only the blocks inside its window.
    let window = TimeRange {
        start_unix_nanos: NOW + 1_000 * SECOND,
        end_unix_nanos: NOW + 1_099 * SECOND,
    };
    let answer = fixture.search("{ name = \"op-1\" }", window).await;
    assert_eq!((answer.stats.row_groups, answer.traces.len()), (1, 1));
    let (requests, _) = store.take();
    assert!(requests <= 16, "{requests}");

    // A lookup by trace id reads only the spans of one block.
    assert_eq!(fixture.trace(31).await.len(), 4);
    let (requests, _) = store.take();
    assert!(requests <= 4, "{requests}");
}

/// The reported reads match the actual ones, and a query reads no column twice.
#[tokio::test(flavor = "multi_thread")]
async fn a_query_reads_its_columns_once() {
    let store = Arc::new(CountingStore::default());
    let mut fixture = haystack(&store).await;
    let range = Intervals::range(NOW, NOW + 7_000 * SECOND, 600 * SECOND).unwrap();
    for query in [
        "{ name = \"op-1\" }",
        "{ status = error } >> { name = \"op-1\" }",
        "{ kind != client } | by(span.flavour) | count() > 1",
    ] {
        fixture.close_blocks();
        store.take();
        let answer = fixture.search(query, TimeRange::ALWAYS).await;
        let (_, bytes) = store.take();
        assert!(bytes <= 2 * stored_bytes(&fixture), "{query}: {bytes}");
        assert!(answer.stats.bytes <= bytes, "{query}: {:?} of {bytes}", answer.stats);
    }
    for query in [
        "{} | rate() by(name)",
        "{} | quantile_over_time(duration, .5, .9) by(resource.service.name)",
        "{} | compare({ status = error })",
    ] {
        fixture.close_blocks();
        store.take();
        let (_, answer) = fixture.measure(query, range).await;
        let (_, bytes) = store.take();
        assert!(bytes <= 2 * stored_bytes(&fixture), "{query}: {bytes}");
        assert!(answer.stats.bytes <= bytes, "{query}: {:?} of {bytes}", answer.stats);
    }
}

/// Adjacent columns are fetched in one request, before the first is used. With 20 ms of latency per request, sequential
/// fetches would dominate the query's time.
#[tokio::test(flavor = "multi_thread")]
async fn columns_of_a_row_group_are_fetched_in_one_request() {
    let store = Arc::new(CountingStore::default());
    let mut fixture = haystack(&store).await;
    let range = Intervals::range(NOW, NOW + 7_000 * SECOND, 600 * SECOND).unwrap();
    let blocks = u64::from(BLOCKS);
    // Opening a block takes two requests: its index and its filters. Exemplars are off, because they need extra reads
    // for a few spans.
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
        fixture.close_blocks();
        store.take();
        let (_, answer) = fixture.measure(query, range).await;
        assert_eq!(answer.stats.row_groups, u32::from(BLOCKS));
        let (requests, _) = store.take();
        assert!(requests <= limit, "{query}: {requests}");
    }
    for (query, limit) in [
        ("{ span.flavour = \"nowhere\" && kind != client }", 3 * blocks),
        ("{ name = \"op-1\" && kind != client }", 4 * blocks),
        // The trace ids are read first, to find the split traces.
        ("{ traceDuration > 100h }", 4 * blocks),
        ("{ rootName = \"nowhere\" }", 4 * blocks),
        ("{ rootServiceName = \"nowhere\" }", 4 * blocks),
        ("{ span:childCount > 1000 }", 4 * blocks),
    ] {
        fixture.close_blocks();
        store.take();
        fixture.search(query, TimeRange::ALWAYS).await;
        let (requests, _) = store.take();
        assert!(requests <= limit, "{query}: {requests}");
    }
}

/// Traces that lie in every block are joined in a single pass, however many there are. Otherwise a query over blocks
/// that share traces would read the blocks once per trace.
#[tokio::test(flavor = "multi_thread")]
async fn joining_many_split_traces_reads_each_block_once_per_thread() {
    const TRACES: u8 = 250;
    let store = Arc::new(CountingStore::default());
    let mut fixture = Fixture::over(Arc::clone(&store) as _);
    for block in 0..12u8 {
        let one = |trace| span(trace, block, block.saturating_sub(1), u64::from(block), trace ^ block);
        fixture.send(&(0..TRACES).map(one).collect::<Vec<_>>());
        fixture.flush().await;
    }
    fixture.close_blocks();
    store.take();
    let range = Intervals::range(NOW, NOW + 20 * SECOND, 10 * SECOND).unwrap();
    let measured = "{ status = error } >> { name = \"op-1\" } | count_over_time()";
    let (found, answer) = fixture.measure(measured, range).await;
    assert_eq!((found.series.len(), answer.stats.joined), (1, u64::from(TRACES)));
    // The scan reads the blocks once, and so does each thread that joins, unless another has cached the columns by then.
    let bytes_max = (1 + fixture.context(Budget::default()).threads as u64) * stored_bytes(&fixture);
    let counted = (answer.stats.bytes, store.take().1);
    assert!(counted.0.max(counted.1) < bytes_max, "{counted:?} of {bytes_max}");
    // The search examines every trace, because none matches.
    let answer = fixture.search("{} | max(duration) > 1h", TimeRange::ALWAYS).await;
    assert_eq!((answer.traces.len(), answer.stats.joined), (0, u64::from(TRACES)));
    assert!(answer.stats.bytes < bytes_max, "{:?} of {bytes_max}", answer.stats);
}

/// Traces with adjacent ids lie in different blocks. The memory limit is too low for a row group of maximum size, but
/// these row groups are small.
#[tokio::test(flavor = "multi_thread")]
async fn small_row_groups_stay_open_in_little_memory() {
    let mut fixture = Fixture::new();
    for block in 0..12u8 {
        let here = (0..250).filter(|trace| trace % 6 == block % 6);
        let spans: Vec<_> = here.map(|trace| span(trace, block, 0, u64::from(block), 1)).collect();
        fixture.send(&spans);
        fixture.flush().await;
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
    let plan = SearchPlan::new(&query::parse("{} | max(duration) > 1h").unwrap(), request).unwrap();
    let (snapshot, context) = (fixture.snapshot().await, fixture.context(Budget::new(limits)));
    let answer = search::queries::search::search(&snapshot, &Arc::new(plan), &context, None)
        .await
        .unwrap();
    assert_eq!(answer.stats.joined, 250);
    assert!(answer.stats.bytes < 3 * stored_bytes(&fixture), "{:?}", answer.stats);
}

/// The block has 6 MB of messages in attributes, and as many in events.
#[tokio::test(flavor = "multi_thread")]
async fn messages_of_a_block_are_charged_once_and_only_where_they_are_read() {
    let mut fixture = Fixture::new();
    for step in 1..=40 {
        let (mut call, history) = (span(1, step, 0, 0, 1), format!("{step}:{}", "x".repeat(150_000)));
        call.attributes = vec![
            text("input.value", history.clone()),
            text("output.value", format!("{step}.")),
        ];
        call.events = vec![Event {
            name: "gen_ai.choice".to_owned(),
            attributes: vec![text("content", history)],
            ..Event::default()
        }];
        fixture.send(&[call]);
    }
    fixture.flush().await;
    // Refusals come first, while the cache has no column.
    for (query, memory_max, expected) in [
        (r#"{ span.* =~ "7:.*" } | count() > 1"#, 2 << 20, None),
        (r#"{ event.* =~ "7:.*" } | count() > 1"#, 2 << 20, None),
        (
            r#"{ span.output.value = "7." } | select(span.input.value)"#,
            2 << 20,
            Some(1),
        ),
        (r#"{ span.input.value =~ "7:.*" }"#, 9 << 20, Some(1)),
        (r#"{ event.content =~ "7:.*" }"#, 9 << 20, Some(1)),
    ] {
        let request = SearchRequest {
            window: TimeRange::ALWAYS,
            limit: 10,
            spans_per_spanset: 3,
            after: None,
        };
        let plan = Arc::new(SearchPlan::new(&query::parse(query).unwrap(), request).unwrap());
        let context = fixture.context(Budget::new(Limits {
            memory_max,
            ..Limits::default()
        }));
        match search::queries::search::search(&fixture.snapshot().await, &plan, &context, None).await {
            Ok(answer) => assert_eq!(Some(answer.traces.len()), expected, "{query}"),
            Err(error) => assert!(
                expected.is_none() && error.to_string().contains("query_memory_max"),
                "{query}: {error}"
            ),
        }
    }
}

/// Total bytes of all objects.
fn stored_bytes(fixture: &Fixture) -> u64 {
    fixture.catalog.view().objects().map(|object| object.bytes).sum()
}

/// Hundreds of rare attributes are stored together in the overflow; compare() needs all of them and reads the overflow once.
#[tokio::test(flavor = "multi_thread")]
async fn overflow_attributes_are_read_in_one_pass() {
    let store = Arc::new(CountingStore::default());
    let mut fixture = Fixture::over(Arc::clone(&store) as _);
    let spans: Vec<_> = (0..200u8)
        .map(|id| {
            let mut span = span(1, id, 0, u64::from(id), id);
            span.attributes
                .push(text(&format!("rare.{id}"), format!("value-{id}").repeat(20)));
            span
        })
        .collect();
    fixture.send(&spans);
    fixture.flush().await;
    fixture.close_blocks();
    store.take();
    let range = Intervals::range(NOW, NOW + 300 * SECOND, 100 * SECOND).unwrap();
    let (found, answer) = fixture.measure("{} | compare({ status = error }, 1000)", range).await;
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
