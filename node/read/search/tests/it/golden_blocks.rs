//! Queries over blocks that earlier versions wrote.

use std::path::Path;
use std::sync::Arc;

use catalog::{BlockExtent, BlockRecord, ByteRange, Command, ObjectId, ObjectRecord};
use object_store::ObjectStoreExt as _;
use shard::cataloging::catalog_client::CatalogClient as _;

use crate::fixture::{Fixture, NOW, span};
use crate::parts_and_links::count;

/// A store with the first section of a golden block of `node/store/block`, whose trace ids are `[1; 16]` to `[traces; 16]`.
pub(crate) async fn with_golden_block(name: &str, traces: u8) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.send(&[span(90, 0, 0, 0, 0)]);
    fixture.flush().await;
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../store/block/testdata/v1");
    let bytes = std::fs::read(folder.join(name).with_extension("block")).unwrap();
    let text = std::fs::read_to_string(folder.join(name).with_extension("txt")).unwrap();
    let mut numbers = text.lines().next().unwrap().split(' ').skip(1);
    let mut range = || {
        let mut number = || numbers.next().unwrap().parse::<u64>().unwrap();
        let (offset, end) = (number(), number());
        ByteRange {
            offset,
            length: end - offset,
        }
    };
    let spans = text.split("--").nth(1).unwrap().lines().skip(1).count();
    let view = fixture.catalog.view();
    let flushed = view.blocks_of(&fixture.tenant).last().unwrap();
    let id = ObjectId((fixture.flusher.new_block_id)());
    let object = ObjectRecord {
        id,
        path: Arc::from("old"),
        bytes: bytes.len() as u64,
        ..(**view.object(flushed.object).unwrap()).clone()
    };
    let record = BlockRecord {
        id: (fixture.flusher.new_block_id)(),
        object: id,
        row_groups: 0..1,
        index: range(),
        bloom: range(),
        spans: spans as u64,
        traces: traces.into(),
        min_unix_nanos: NOW,
        max_unix_nanos: NOW + 100,
        min_trace: model::TraceId([1; 16]),
        max_trace: model::TraceId([traces; 16]),
        extent: BlockExtent::default(),
        ..(**flushed).clone()
    };
    let store = &fixture.flusher.store;
    store.inner().put(&store.path("old"), bytes.into()).await.unwrap();
    let replace = Command::Replace {
        old: vec![flushed.id],
        objects: vec![object],
        records: vec![record],
    };
    let now = fixture.catalog.now();
    fixture.catalog.edit(|catalog| catalog.apply(replace, now)).unwrap();
    fixture
}

/// The block has `front > call > query`, and `call` twice: once with the attribute `early`, once with `late`.
#[tokio::test(flavor = "multi_thread")]
async fn copies_that_were_stored_as_two_spans_are_read_as_one() {
    let fixture = with_golden_block("copies", 1).await;
    assert_eq!(fixture.trace(0).await.len(), 3);
    for (filter, spans) in [
        ("{ }", 3),
        ("{ name = \"call\" }", 1),
        ("{ span.early = 1 }", 1),
        ("{ span.early = 1 && span.late = 1 }", 1),
        ("{ span.late = 1 } > { name = \"query\" }", 1),
        ("{ span.early = 1 } > { name = \"query\" }", 1),
        ("{ span:childCount = 1 }", 2),
    ] {
        let found = fixture.find(filter).await;
        let matched = Vec::from_iter(found.iter().map(|trace| trace.spansets[0].matched as f64));
        let spans = f64::from(spans);
        assert_eq!(
            (matched, count(&fixture, filter).await),
            (vec![spans], spans),
            "{filter}"
        );
    }
}
