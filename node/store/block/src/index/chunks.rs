//! Decodes the part of an index that says where each column chunk and its pages lie.

use std::ops::Range;

use model::ByteReader;
use model::casts::to_u32;

use super::BlockIndex;
use crate::format::TRACE_ROWS_MAX;
use crate::page::{ChunkMeta, Encoding, PageMeta};

impl BlockIndex {
    pub(super) fn read_chunks(&mut self, bytes: Vec<u8>) -> Option<()> {
        let mut c = ByteReader::new(&bytes);
        let lengths = self.fences.iter().map(|_| c.varint32()).collect::<Option<Vec<_>>>()?;
        let mut at = bytes.len() - c.len();
        let directory = self.schema.len() * 8;
        self.chunk_starts.push(to_u32(at));
        for length in lengths {
            at += length as usize;
            if at > bytes.len() || (length as usize) < directory {
                return None;
            }
            self.chunk_starts.push(to_u32(at));
        }
        self.chunks = bytes;
        (at == self.chunks.len()).then_some(())
    }

    /// A column's offset in its row group, and its pages. `None` if the index is inconsistent.
    pub(crate) fn chunk(&self, group: usize, column: usize) -> Option<(u32, ChunkMeta)> {
        let (directory, lists) = self.group_chunks(group)?;
        let [bytes, list] = directory_ranges(directory, self.schema.order.position_of(column))?;
        let meta = read_chunk(lists.get(list.start as usize..list.end as usize)?)?;
        (u64::from(bytes.start) + meta.len() == u64::from(bytes.end)).then_some((bytes.start, meta))
    }

    /// The byte range of a column, relative to its row group.
    pub(crate) fn chunk_range(&self, group: usize, column: usize) -> Option<Range<u32>> {
        let [range, _] = directory_ranges(self.group_chunks(group)?.0, self.schema.order.position_of(column))?;
        (range.start <= range.end && u64::from(range.end) <= self.fences.get(group)?.length).then_some(range)
    }

    /// A row group's directory and page lists, as [`super::put_chunks`] writes them.
    fn group_chunks(&self, group: usize) -> Option<(&[u8], &[u8])> {
        let range = *self.chunk_starts.get(group)? as usize..*self.chunk_starts.get(group + 1)? as usize;
        self.chunks.get(range)?.split_at_checked(self.schema.len() * 8)
    }
}

pub(crate) fn read_chunk(bytes: &[u8]) -> Option<ChunkMeta> {
    let mut c = ByteReader::new(bytes);
    let head = c.u8()?;
    let encoding = match head & 3 {
        0 => Encoding::Dict,
        1 => Encoding::Plain,
        2 => Encoding::Split,
        _ => return None,
    };
    let pages = c.count(TRACE_ROWS_MAX as usize)?;
    let dictionary = if head & 4 != 0 { Some(read_page(&mut c)?) } else { None };
    let pages = (0..pages).map(|_| read_page(&mut c)).collect::<Option<Vec<_>>>()?;
    (c.is_empty() && (encoding == Encoding::Dict) == dictionary.is_some()).then_some(ChunkMeta {
        encoding,
        dictionary,
        pages,
    })
}

fn read_page(c: &mut ByteReader<'_>) -> Option<PageMeta> {
    let head = c.varint32()?;
    let page = PageMeta {
        header: head >> 1,
        zstd: head & 1 != 0,
        stored: c.varint32()?,
        levels: c.varint32()?,
        plain: c.varint32()?,
        values: c.varint32()?,
        crc: c.u32()?,
    };
    (page.levels <= page.stored).then_some(page)
}

/// A column's byte range in its row group, and the range of its page list among the lists.
fn directory_ranges(directory: &[u8], position: usize) -> Option<[Range<u32>; 2]> {
    let ends = |position: usize| {
        let mut c = ByteReader::new(directory.as_chunks::<8>().0.get(position)?);
        Some((c.u32()?, c.u32()?))
    };
    let (start, end) = (position.checked_sub(1).map_or(Some((0, 0)), ends)?, ends(position)?);
    Some([start.0..end.0, start.1..end.1])
}
