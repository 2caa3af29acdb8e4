//! Simulates a large store: registers one block under many ids and time ranges (its stand-ins), and counts reads.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use block::{RangeReader, StoreReader};
use bytes::Bytes;
use catalog::{BlockExtent, BlockRecord, CatalogView, ObjectId};
use futures::future::BoxFuture;
use model::{ManualClock, TimeCoverage};
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::store::circuit_breaker::CircuitBreakerReader;

use super::fixture::{Fixture, NOW, SECOND};

pub(crate) const DAY: u64 = 24 * 3_600 * SECOND;

/// The key prefix of stand-ins; the original's key follows.
const FOLDER: &str = "stand-ins/";

/// The key of the object that is read instead of a stand-in.
fn original(object: &str) -> Option<Arc<str>> {
    let (prefix, key) = object.split_once(FOLDER)?;
    let (original, _) = key.split_once('/')?;
    Some(format!("{prefix}{}", original.replace('~', "/")).into())
}

#[derive(Debug)]
struct Counting {
    inner: StoreReader,
    reads: Arc<AtomicU64>,
}

impl RangeReader for Counting {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, block::Result<Vec<Bytes>>> {
        self.reads.fetch_add(ranges.len() as u64, Ordering::Relaxed);
        match original(object) {
            None => self.inner.read(object, ranges),
            Some(original) => Box::pin(async move { self.inner.read(&original, ranges).await }),
        }
    }
}

/// Clears the caches, and counts reads from now on.
pub(crate) fn count_reads(fixture: &mut Fixture) -> Arc<AtomicU64> {
    let reads = Arc::new(AtomicU64::new(0));
    let counting = Counting {
        inner: StoreReader::new(Arc::clone(fixture.flusher.store.inner())),
        reads: Arc::clone(&reads),
    };
    let clock = Arc::new(ManualClock::at(NOW));
    fixture.read_through(Arc::new(CircuitBreakerReader::new(Arc::new(counting), clock)));
    reads
}

/// Adds `count` copies of the newest block to the catalog, each `apart` nanoseconds earlier than the previous one. They
/// are readable after [`count_reads`].
pub(crate) fn fill(fixture: &Fixture, count: u64, apart: u64) {
    let view = fixture.catalog.view();
    let record = view.blocks_of(&fixture.tenant).last().unwrap();
    let object = view.object(record.object).unwrap();
    for n in 1..=count {
        let mut object = (**object).clone();
        object.id = ObjectId((fixture.flusher.new_block_id)());
        object.path = format!("{FOLDER}{}/{}.parquet", object.path.replace('/', "~"), object.id.0).into();
        let (start, end) = (NOW - n * apart, NOW - (n - 1) * apart);
        let copy = BlockRecord {
            id: (fixture.flusher.new_block_id)(),
            object: object.id,
            // Large enough that compaction ignores the block.
            spans: 10_000_000,
            min_unix_nanos: start,
            max_unix_nanos: end,
            extent: BlockExtent {
                times: TimeCoverage::of(start, end),
                ..record.extent.clone()
            },
            ..(**record).clone()
        };
        let part = CatalogView::of_object(object, vec![copy]);
        fixture.catalog.edit(|catalog| catalog.absorb(&part)).unwrap();
    }
}
