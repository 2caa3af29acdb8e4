//! Tests of row groups that read their pages from a file.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use block::{Block, Columns, Field, LocalFile, MemoryReader, RangeReader, Result, RowGroup};
use bytes::Bytes;
use futures::future::BoxFuture;

use crate::support::*;

/// Counts the bytes that are read as a file.
#[derive(Debug, Clone)]
struct File(Bytes, Arc<AtomicUsize>);

impl RangeReader for File {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        Box::pin(async move { MemoryReader::new(self.0.clone()).read(object, ranges).await })
    }

    fn open_local(&self, _: &str) -> Option<Arc<dyn LocalFile>> {
        Some(Arc::new(self.clone()))
    }
}

impl LocalFile for File {
    fn read_now(&self, offset: u64, bytes: &mut [u8]) -> bool {
        self.1.fetch_add(bytes.len(), Ordering::Relaxed);
        let stored = self.0.get(offset as usize..offset as usize + bytes.len());
        stored.map(|stored| bytes.copy_from_slice(stored)).is_some()
    }
}

/// A block with several pages in each column.
fn block_and_bytes_read() -> (Block, Arc<AtomicUsize>) {
    let (bytes, summary) = write(&[(&tenant("acme"), &[&table(&sample_spans(20_000))])]);
    let (block, read) = (open(&bytes, &summary, 0).unwrap(), Arc::default());
    (block.with_reader(Arc::new(File(bytes.into(), Arc::clone(&read)))), read)
}

#[test]
fn a_file_gives_the_values_of_fetched_columns() {
    let (block, _) = block_and_bytes_read();
    let fetched = wait(block.row_group(0, Columns::All)).unwrap();
    let local = block.local_row_group(0).unwrap();
    for column in 0..block.index().schema().len() {
        let values = |group: &RowGroup| {
            let rows = [&[][..], &[19_999], &[0, 1, 19_000], &[7, 8_192, 16_384]];
            let parts = rows.map(|rows| group.column_at(column, rows).unwrap());
            format!("{:?} {parts:?}", group.column(column).unwrap())
        };
        assert!(values(&local) == values(&fetched), "column {column}");
    }
}

#[test]
fn only_the_pages_of_the_wanted_rows_are_read() {
    let (block, read) = block_and_bytes_read();
    let local = block.local_row_group(0).unwrap();
    local.field(Field::SpanId).unwrap();
    let whole = read.swap(0, Ordering::Relaxed);
    local.field_at(Field::SpanId, &[9_000]).unwrap();
    assert!((1..whole / 2).contains(&read.load(Ordering::Relaxed)));
}
