//! A merge that puts traces with the same services into the same row groups: a distribution sort, whose inputs may have any order.
//!
//! ```text
//! ids, services and statuses of all inputs ─► a partition for each trace                        (`partitions`)
//! each row group of the inputs ─► a piece for each partition ─► the spill file                  (`piece`)
//! the pieces of each partition ─► sorted by trace id, folded and encoded ─► a row group
//! ```
//! Memory: 16 bytes for each trace, and one decoded [slice](crate::reader::slices) or partition. The spill file takes about twice the bytes of the inputs.

use std::fmt::Debug;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::sync::Arc;

use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use model::TraceId;

use super::partitions::{Partitions, hash_of};
use super::piece::{self, Gathered};
use super::seam::Seam;
use super::{decode_for, write_batch};
use crate::error::Result;
use crate::format::{MERGED_ROW_GROUP_ROWS, ROW_BYTES_MAX};
use crate::owner_ids::OwnerIds;
use crate::page::crc32;
use crate::reader::slices::SLICE_EXCESS_BYTES;
use crate::reader::{Block, Columns, RowGroup};
use crate::rows::{Owners, SpanRows};
use crate::writer::BlockWriter;

/// A typical service lies in about five row groups however many there are, so fewer than this are not worth clustering.
const ROW_GROUPS_MIN: u64 = 8;
/// Row groups grow beyond their planned size instead, because the number of pieces is up to the square of this.
const ROW_GROUPS_MAX: u64 = 512;
/// A partition with long values is divided into parts with this many bytes for each planned row. Writing a part copies its texts
/// several times.
const PART_BYTES_PER_ROW: u64 = 100;
const READS_IN_FLIGHT: usize = 3;

/// A temporary file.
pub trait SpillFile: Read + Write + Seek + Debug + Send {}

impl<T: Read + Write + Seek + Debug + Send> SpillFile for T {}

/// The parameters and the scratch space of a clustering merge.
#[derive(Debug)]
pub struct Clustering {
    row_group_rows: u32,
    file: Box<dyn SpillFile>,
    file_bytes: u64,
}

/// The location of a piece in the spill file.
struct Spilled {
    offset: u64,
    stored_bytes: usize,
    crc: u32,
    rows: usize,
    decoded_bytes: usize,
    /// The resources and scopes that its ids refer to.
    owners: Arc<Owners>,
}

type Partition = Vec<Spilled>;

impl Clustering {
    /// A row takes about 1 KB of memory while its row group is written.
    pub fn new(row_group_rows: u32, file: impl SpillFile + 'static) -> Self {
        Self {
            row_group_rows: row_group_rows.clamp(1, MERGED_ROW_GROUP_ROWS),
            file: Box::new(file),
            file_bytes: 0,
        }
    }

    pub(super) fn pays_for(&self, inputs: &[Block]) -> bool {
        spans_of(inputs) >= ROW_GROUPS_MIN * u64::from(self.row_group_rows)
    }

    pub(super) async fn write_rows<W: Write + Send>(
        &mut self,
        inputs: &[Block],
        writer: &mut BlockWriter<W>,
        mut seam: Option<&mut Seam<'_, W>>,
    ) -> Result<()> {
        self.row_group_rows = self.row_group_rows.max((spans_of(inputs) / ROW_GROUPS_MAX) as u32);
        let plan = Partitions::plan(inputs, self.row_group_rows, self.pays_for(inputs)).await?;
        let mut partitions = Vec::from_iter((0..plan.count).map(|_| Partition::new()));
        self.file_bytes = 0;
        let mut groups = read_groups(inputs, Columns::All, READS_IN_FLIGHT);
        while let Some(group) = groups.try_next().await? {
            for rows in group.slices()? {
                let spans = decode_for(writer.schema(), &group, rows)?;
                self.distribute(&spans, &|trace| plan.of(trace), &mut partitions)?;
            }
        }
        let sampled = plan.sampled;
        drop(plan);
        for (number, partition) in partitions.into_iter().enumerate() {
            for part in self.within_memory(partition)? {
                write_batch(writer, seam.as_deref_mut(), &self.load(&part)?, OwnerIds::new(), true)?;
                yield_now().await;
            }
            if number < sampled {
                writer.end_sample();
            }
        }
        Ok(())
    }

    fn distribute(
        &mut self,
        spans: &SpanRows,
        partition_of: &dyn Fn(&TraceId) -> usize,
        partitions: &mut [Partition],
    ) -> Result<()> {
        self.file.seek(SeekFrom::Start(self.file_bytes))?;
        for piece in piece::divide(spans, partition_of)? {
            let stored = lz4_flex::block::compress_prepend_size(&piece.bytes);
            self.file.write_all(&stored)?;
            partitions[piece.partition].push(Spilled {
                offset: self.file_bytes,
                stored_bytes: stored.len(),
                crc: crc32(&stored),
                rows: piece.rows,
                decoded_bytes: piece.decoded_bytes(),
                owners: Arc::clone(&spans.owners),
            });
            self.file_bytes += stored.len() as u64;
        }
        Ok(())
    }

    /// Divides a partition in which spans with long values have come together. The plan knows only their number.
    fn within_memory(&mut self, partition: Partition) -> Result<Vec<Partition>> {
        let bytes: usize = partition.iter().map(|piece| piece.decoded_bytes).sum();
        let at_most = |per_row: u64| (u64::from(self.row_group_rows) * per_row).max(1 << 20) as usize;
        let rows: u64 = partition.iter().map(|piece| piece.rows as u64).sum();
        if bytes <= at_most(ROW_BYTES_MAX).min((rows * ROW_BYTES_MAX + SLICE_EXCESS_BYTES) as usize) {
            return Ok(vec![partition]);
        }
        let count = bytes.div_ceil(at_most(PART_BYTES_PER_ROW));
        let mut parts = Vec::from_iter((0..count).map(|_| Partition::new()));
        for piece in partition {
            for spans in self.load(&[piece])? {
                self.distribute(&spans, &|trace| hash_of(trace) as usize % count, &mut parts)?;
            }
        }
        parts.retain(|part| !part.is_empty());
        Ok(parts)
    }

    fn load(&mut self, pieces: &[Spilled]) -> Result<Vec<SpanRows>> {
        let mut gathered = Gathered::default();
        for piece in pieces {
            let mut stored = vec![0; piece.stored_bytes];
            self.file.seek(SeekFrom::Start(piece.offset))?;
            self.file.read_exact(&mut stored)?;
            Some(stored)
                .filter(|stored| crc32(stored) == piece.crc)
                .and_then(|stored| lz4_flex::block::decompress_size_prepended(&stored).ok())
                .and_then(|bytes| gathered.add(&bytes, &piece.owners))
                .ok_or_else(|| io::Error::other("the spill file of a merge is corrupt"))?;
        }
        Ok(gathered.finish())
    }
}

fn spans_of(inputs: &[Block]) -> u64 {
    inputs.iter().map(|input| input.index().totals().spans).sum()
}

/// Columns of every row group of `inputs`, verified.
pub(super) fn read_groups<'a>(
    inputs: &'a [Block],
    columns: Columns<'a>,
    in_flight: usize,
) -> stream::BoxStream<'a, Result<RowGroup>> {
    let mut reads = Vec::new();
    for input in inputs {
        for group in 0..input.index().fences().len() {
            reads.push(input.read_row_group(group, columns, |rows| rows.verify().map(|()| rows.clone())));
        }
    }
    stream::iter(reads).buffered(in_flight).boxed()
}

/// Lets the caller cancel a merge that has no reads left.
async fn yield_now() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return std::task::Poll::Ready(());
        }
        context.waker().wake_by_ref();
        std::task::Poll::Pending
    })
    .await;
}
