//! A block's `data.parquet`, without I/O: the caller fetches the byte ranges that the footer names.
//!
//! One row is one trace. Memory holds one compressed row group and [`BATCH_ROWS`] decoded traces.

use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};

use super::columns::{RowGroupReader, chunk_range};
use super::meta::BlockMeta;
use super::otlp::Batch;
use model::casts::to_usize;

/// The end of a Parquet file: the footer's length and the magic number.
pub(super) const TAIL_BYTES: u64 = 8;
/// Maximum size of a footer or row group. Tempo's default for a row group is 100 MB.
const RANGE_BYTES_MAX: u64 = 2 << 30;
const BATCH_ROWS: usize = 128;

pub(super) struct Footer {
    metadata: ParquetMetaData,
    file_bytes: u64,
}

impl Footer {
    pub(super) fn locate(tail: &[u8], file_bytes: u64) -> Result<Range<u64>> {
        let length = tail
            .strip_suffix(b"PAR1")
            .and_then(<[u8]>::last_chunk)
            .context("not a Parquet file, or truncated")?;
        let (length, end) = (u64::from(u32::from_le_bytes(*length)), file_bytes - TAIL_BYTES);
        ensure!(length <= end.min(RANGE_BYTES_MAX), "the footer's length is impossible");
        Ok(end - length..end)
    }

    pub(super) fn decode(bytes: &[u8], file_bytes: u64) -> Result<Self> {
        let metadata = ParquetMetaDataReader::decode_metadata(bytes)?;
        Ok(Self { metadata, file_bytes })
    }

    pub(super) fn row_groups(&self) -> usize {
        self.metadata.num_row_groups()
    }

    pub(super) fn range(&self, group: usize) -> Result<Range<u64>> {
        let (mut start, mut end) = (u64::MAX, 0);
        for column in self.metadata.row_group(group).columns() {
            let chunk = chunk_range(column)?;
            (start, end) = (start.min(chunk.start), end.max(chunk.end));
        }
        ensure!(
            start <= end && end <= self.file_bytes,
            "row group {group} lies outside the file"
        );
        ensure!(end - start <= RANGE_BYTES_MAX, "row group {group} is larger than 2 GiB");
        Ok(start..end)
    }

    /// The traces of a row group as OTLP, given the bytes of [`Footer::range`]. Iteration continues after an error in
    /// one trace; a damaged page ends the row group.
    pub(super) fn traces(
        &self,
        group: usize,
        bytes: Bytes,
        meta: &BlockMeta,
    ) -> Result<impl Iterator<Item = Result<Vec<u8>>>> {
        let metadata = self.metadata.row_group(group);
        let mut reader = RowGroupReader::new(metadata, self.range(group)?.start, bytes)?;
        let mut rows_left = usize::try_from(metadata.num_rows())?;
        let (mut batch, mut rows) = (None, 0..0);
        Ok(std::iter::from_fn(move || {
            if rows.is_empty() && rows_left > 0 {
                let count = rows_left.min(BATCH_ROWS);
                match Batch::read(&mut reader, count, meta) {
                    Ok(read) => (batch, rows, rows_left) = (Some(read), 0..count, rows_left - count),
                    Err(error) => {
                        return Some(Err(error.context(format!("{} traces", std::mem::take(&mut rows_left)))));
                    }
                }
            }
            Some(batch.as_ref()?.trace(rows.next()?))
        }))
    }
}

/// The traces of a file that is in memory, each an OTLP `TracesData`.
pub fn read_file(file: &Bytes, meta: &BlockMeta) -> Result<Vec<Vec<u8>>> {
    let slice = |range: Range<u64>| file.slice(to_usize(range.start)..to_usize(range.end));
    let size = file.len() as u64;
    let footer = Footer::decode(&slice(Footer::locate(file, size)?), size)?;
    let mut traces = Vec::new();
    for group in 0..footer.row_groups() {
        for trace in footer.traces(group, slice(footer.range(group)?), meta)? {
            traces.push(trace?);
        }
    }
    Ok(traces)
}
