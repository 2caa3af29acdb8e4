//! The clustered encoding of the overflow, in which a scan decompresses only the rows that may have its key.
//!
//! ```text
//! dictionary page ── zstd frame 0 … n   the rows' fields, PLAIN; within a stripe, rows with the same keys lie together
//!                  └ skippable frame    for each frame: entries, stored and plain bytes, 16-bit hashes of its keys; length:u32
//! data pages      ── the dictionary id of each row
//! ```
//! Concatenated frames are one zstd stream, so other Parquet readers see an ordinary dictionary. Neighbours
//! that share their keys also compress to about half.
//!
//! A *stripe* is a run of data pages with frames of its own. A merge reads a few rows of many inputs at a time, and holds the
//! frames of one stripe for each.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

mod writer;

use std::ops::Range;

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use model::ByteReader;
use model::casts::to_u32;

pub(crate) use self::writer::{Clustered, cluster};
use crate::decode::{Chunk, CorruptPage, Dictionary, PlainValues, decompress_into};
use crate::format::PAGE_ROWS;
use crate::local::ReadBuffer;
use crate::rle;
use crate::rows::{SparseColumn, Text};

/// A larger overflow stays PLAIN, because other readers decompress a dictionary whole.
const OVERFLOW_BYTES_MAX: usize = 32 << 20;
/// The length before each PLAIN value.
pub(crate) const PREFIX_BYTES: usize = 4;
const BAD: CorruptPage = CorruptPage {
    at: 0,
    what: "dictionary page",
};

/// Part of the format.
#[expect(clippy::cast_possible_truncation, reason = "any bits of a hash will do")]
fn key_hash(key: &[u8]) -> u16 {
    twox_hash::XxHash3_64::oneshot(key) as u16
}

/// Decompressed frames by number, as [`Frame::decompress`] leaves them.
pub type OpenFrames = HashMap<usize, Text>;

#[derive(Debug)]
pub struct Frame<'a> {
    ids: Range<u32>,
    packed: &'a [u8],
    plain_bytes: usize,
    /// Big endian, ascending.
    key_hashes: &'a [[u8; 2]],
}

impl Frame<'_> {
    /// Replaces `entries` by those of the frame, each with its [prefix](PREFIX_BYTES).
    pub fn decompress(&self, entries: &mut Text) -> Result<(), CorruptPage> {
        decompress_into(self.packed, self.plain_bytes, &mut entries.bytes).ok_or(BAD)?;
        entries.offsets.truncate(1);
        let mut c = ByteReader::new(&entries.bytes);
        for _ in self.ids.clone() {
            c.u32().and_then(|length| c.take(length as usize)).ok_or(BAD)?;
            entries.offsets.push(to_u32(self.plain_bytes - c.len()));
        }
        c.is_empty().then_some(()).ok_or(BAD)
    }
}

/// Reads the directory at the end of a dictionary page.
pub fn read_frames(page: &[u8]) -> Option<Vec<Frame<'_>>> {
    let (page, length) = page.split_last_chunk()?;
    let (packed, directory) = page.split_at(page.len().checked_sub(u32::from_le_bytes(*length) as usize)?);
    let (mut packed, mut c) = (ByteReader::new(packed), ByteReader::new(directory));
    let (mut frames, mut next_id, mut bytes_left) = (Vec::new(), 0, OVERFLOW_BYTES_MAX);
    while !c.is_empty() {
        let (entries, stored, plain_bytes) = (c.varint32()?, c.varint32()? as usize, c.varint32()? as usize);
        bytes_left = bytes_left.checked_sub(plain_bytes)?;
        if !(1..=plain_bytes / PREFIX_BYTES).contains(&(entries as usize)) {
            return None;
        }
        frames.push(Frame {
            ids: next_id..next_id + entries,
            packed: packed.take(stored)?,
            plain_bytes,
            key_hashes: c.bytes()?.as_chunks().0,
        });
        next_id += entries;
    }
    Some(frames)
}

impl Chunk<'_> {
    /// The frames of a clustered overflow.
    pub(crate) fn frames<'s>(&'s self, buffer: &'s mut ReadBuffer) -> Result<Vec<Frame<'s>>, CorruptPage> {
        let page = self.meta.dictionary.as_ref().ok_or(BAD)?;
        let is_whole = |frames: &Vec<Frame<'_>>| frames.last().is_some_and(|last| last.ids.end == page.values);
        self.stored(0, page, buffer)
            .and_then(read_frames)
            .filter(is_whole)
            .ok_or(BAD)
    }

    /// The frames that hold the overflows of the ascending `rows`. The spans of one service share their keys, and so lie in few.
    pub(crate) fn frames_at<'s>(
        &'s self,
        rows: &[u32],
        buffer: &'s mut ReadBuffer,
    ) -> Result<Vec<Frame<'s>>, CorruptPage> {
        let skipped = self
            .meta
            .dictionary
            .map(|page| Dictionary::Skipped(page.values as usize));
        let PlainValues::Ids { mut ids, .. } = self.decode_with(skipped, rows)?.values else {
            return Err(BAD);
        };
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        ids.sort_unstable();
        let mut frames = self.frames(buffer)?;
        let ids_below = |end: u32| ids.partition_point(|id| *id < end);
        frames.retain(|frame| ids_below(frame.ids.start) < ids_below(frame.ids.end));
        Ok(frames)
    }

    /// The fields that `rows` have in a clustered overflow, numbered from the range's start. With a `key`, most rows that lack it are
    /// left out. `open` keeps the frames that the rows after these probably need.
    pub fn clustered_rows(
        &self,
        rows: &Range<u32>,
        key: Option<&[u8]>,
        open: &mut OpenFrames,
    ) -> Result<SparseColumn, CorruptPage> {
        let mut buffer = ReadBuffer::default();
        let (frames, hash) = (self.frames(&mut buffer)?, key.map(|key| key_hash(key).to_be_bytes()));
        let mut frame_of_id: Vec<Option<u16>> = Vec::new();
        for (number, frame) in (0..=u16::MAX).zip(&frames) {
            let is_wanted = hash.is_none_or(|hash| frame.key_hashes.binary_search(&hash).is_ok());
            frame_of_id.resize(frame.ids.end as usize, is_wanted.then_some(number));
        }
        let (mut found, mut present, mut ids) = (SparseColumn::default(), Vec::new(), Vec::new());
        let pages = (rows.start / PAGE_ROWS) as usize..rows.end.div_ceil(PAGE_ROWS) as usize;
        self.each_page(pages, |page| {
            if page.count == 0 {
                return Some(());
            }
            present.clear();
            rle::decode_rows(page.levels, page.rows as usize, page.first_row, &mut present)
                .filter(|count| *count == page.count)?;
            let (width, packed) = page.values.split_first()?;
            ids.resize(page.count, 0u32);
            rle::decode(packed, *width, &mut ids)?;
            let (lowest, highest) = ids
                .iter()
                .fold((u32::MAX, 0), |(low, high), id| (low.min(*id), high.max(*id)));
            open.retain(|number, _| {
                frames
                    .get(*number)
                    .is_some_and(|frame| lowest < frame.ids.end && frame.ids.start <= highest)
            });
            for (row, id) in present.iter().zip(&ids) {
                let Some(number) = frame_of_id
                    .get(*id as usize)?
                    .filter(|_| rows.contains(row))
                    .map(usize::from)
                else {
                    continue;
                };
                let entries = match open.entry(number) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(vacant) => {
                        let mut entries = Text::default();
                        frames[number].decompress(&mut entries).ok()?;
                        vacant.insert(entries)
                    }
                };
                let entry = entries.view().get((id - frames[number].ids.start) as usize);
                found.rows.push(row - rows.start);
                found.text.push(entry.get(PREFIX_BYTES..)?);
                if found.text.bytes.len() > OVERFLOW_BYTES_MAX {
                    return None;
                }
            }
            Some(())
        })?;
        if rows.end >= self.rows {
            open.clear();
        }
        Ok(found)
    }
}
