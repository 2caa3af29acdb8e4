//! Tests retries of corrupt reads: a bit flipped in transit costs only a second request, and one flipped at rest gives
//! an error with its location.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::support::*;
use block::trace_index::{TraceIndex, TraceIndexWriter};
use block::{
    Block, BlockSummary, Columns, Error, Filters, Kind, MemoryReader, MergeOptions, RangeReader, Result,
    SectionLocation, merge,
};
use bytes::Bytes;
use futures::future::BoxFuture;

/// Flips one bit in the `wrong`th read, and in its retry too if the bit is flipped at rest.
#[derive(Debug)]
struct BitFlipReader {
    inner: MemoryReader,
    wrong: usize,
    at_rest: bool,
    reads: AtomicUsize,
    again: AtomicUsize,
    damaged: AtomicUsize,
}

impl BitFlipReader {
    fn new(bytes: &[u8], wrong: usize, at_rest: bool) -> Arc<Self> {
        Arc::new(Self {
            inner: MemoryReader::new(Bytes::copy_from_slice(bytes)),
            wrong,
            at_rest,
            reads: AtomicUsize::new(0),
            again: AtomicUsize::new(0),
            damaged: AtomicUsize::new(0),
        })
    }

    async fn respond(&self, object: &Arc<str>, ranges: &[Range<u64>], is_wrong: bool) -> Result<Vec<Bytes>> {
        let mut parts = self.inner.read(object, ranges).await?;
        if is_wrong {
            let mut bytes = parts[0].to_vec();
            // The last byte of every read is covered by a checksum. Parquet page headers are not, and the reader
            // ignores them.
            let last = bytes.len() - 1;
            bytes[last] ^= 0x10;
            parts[0] = bytes.into();
        }
        Ok(parts)
    }
}

impl RangeReader for BitFlipReader {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        let is_wrong = self.reads.fetch_add(1, Ordering::Relaxed) == self.wrong;
        Box::pin(self.respond(object, ranges, is_wrong))
    }

    fn read_again<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        self.again.fetch_add(1, Ordering::Relaxed);
        Box::pin(self.respond(object, ranges, self.at_rest))
    }

    fn damaged(&self, error: &Error) {
        assert_eq!(error.kind(), Kind::Corrupt);
        self.damaged.fetch_add(1, Ordering::Relaxed);
    }
}

/// Performs every kind of read on a block, one request each.
async fn read_all(reader: Arc<dyn RangeReader>, block: &BlockSummary) -> Result<Vec<String>> {
    let section = &block.sections[0];
    let location = SectionLocation::from(section);
    let opened = Block::open(Arc::clone(&reader), "some/block", &location, &section.tenant).await?;
    let filters = Filters::read(&reader, "some/block", location.bloom.clone()).await?;
    let ids = opened.trace_ids(0).await?;
    let mut results = vec![format!("{ids:?} {}", filters.may_contain_trace(&ids[0]))];
    let rows = opened.trace_in(0, &ids[0]).await?.unwrap();
    results.push(format!("{:?}", spans_of_rows(&rows)));
    let all = |rows: &block::RowGroup| Ok(rows.all_spans()?.len());
    results.push(opened.read_row_group(0, Columns::All, all).await?.to_string());
    let (merged, summary) = merge(&[opened], Vec::new(), MergeOptions::default()).await?;
    results.push(format!("{} {}", merged.len(), summary.bytes));
    Ok(results)
}

const REQUESTS: usize = 9;

#[test]
fn a_bit_that_flips_on_the_wire_costs_one_request() {
    let (bytes, block) = write(&[(&tenant("acme"), &[&table(&sample_spans(12))])]);
    let good = BitFlipReader::new(&bytes, usize::MAX, false);
    let expected = wait(read_all(Arc::clone(&good) as _, &block)).unwrap();
    assert_eq!(good.reads.load(Ordering::Relaxed), REQUESTS);
    let mut rereads = 0;
    for wrong in 0..REQUESTS {
        let reader = BitFlipReader::new(&bytes, wrong, false);
        assert_eq!(
            wait(read_all(Arc::clone(&reader) as _, &block)).unwrap(),
            expected,
            "request {wrong}"
        );
        assert_eq!(reader.damaged.load(Ordering::Relaxed), 0);
        rereads += reader.again.load(Ordering::Relaxed);
    }
    // A reader that decodes only part of the fetched bytes misses some flipped bits.
    assert!((REQUESTS - 1..=REQUESTS).contains(&rereads), "{rereads}");
}

#[test]
fn a_bit_that_flipped_at_rest_is_reported() {
    let (bytes, block) = write(&[(&tenant("acme"), &[&table(&sample_spans(12))])]);
    for wrong in 0..REQUESTS {
        let reader = BitFlipReader::new(&bytes, wrong, true);
        let error = wait(read_all(Arc::clone(&reader) as _, &block)).unwrap_err();
        assert!(
            matches!(&error, Error::Corrupt { object, offset, .. } if &**object == "some/block" && *offset > 0),
            "request {wrong}: {error}"
        );
        let count = |of: &AtomicUsize| of.load(Ordering::Relaxed);
        assert_eq!(
            (count(&reader.again), count(&reader.damaged)),
            (1, 1),
            "request {wrong}"
        );
    }
}

#[test]
fn a_corrupt_read_of_a_trace_index_is_retried() {
    let acme = tenant("acme");
    let (bytes, block) = write(&[(&acme, &[&table(&sample_spans(12))])]);
    let opened = open(&bytes, &block, 0).unwrap();
    let mut writer = TraceIndexWriter::new(&acme);
    wait(writer.add(&opened, &(&block.sections[0]).into())).unwrap();
    let (index, directory) = writer.finish().unwrap();
    let trace = wait(opened.trace_ids(0)).unwrap()[0];
    let look_up = |reader: Arc<BitFlipReader>| {
        wait(async {
            let index = TraceIndex::open(reader, "index", directory..index.len() as u64, &acme).await?;
            index.find(&trace).await
        })
    };
    for wrong in 0..2 {
        let reader = BitFlipReader::new(&index, wrong, false);
        assert_eq!(look_up(Arc::clone(&reader)).unwrap().len(), 1);
        assert_eq!(reader.again.load(Ordering::Relaxed), 1);
        let reader = BitFlipReader::new(&index, wrong, true);
        assert_eq!(look_up(Arc::clone(&reader)).unwrap_err().kind(), Kind::Corrupt);
        assert_eq!(reader.damaged.load(Ordering::Relaxed), 1);
    }
}
