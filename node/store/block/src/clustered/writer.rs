//! Clusters the rows of an overflow by their keys, and compresses them in frames.

use std::io;
use std::ops::Range;

use hashbrown::HashMap;
use model::casts::to_u32;
use model::otlp::{attributes, span_field};
use model::proto::{write_sized, write_varint};
use zstd::bulk::Compressor;

use super::{OVERFLOW_BYTES_MAX, PREFIX_BYTES, key_hash};
use crate::format::{PAGE_ROWS, WHOLE_PAGE_BYTES_MAX};
use crate::rle;
use crate::rows::SparseView;

/// A frame ends with the entry that brings it to this size. Half of it would store 3 % more, and twice as much 2 % less.
const FRAME_BYTES: usize = 48 << 10;
/// The most bytes of a stripe with several pages.
const STRIPE_BYTES_MAX: usize = 3 << 19;

/// An overflow in the clustered encoding.
#[derive(Debug, Default)]
pub(crate) struct Clustered {
    /// For each row with an overflow.
    pub ids: Vec<u32>,
    pub distinct: u32,
    /// The stored bytes of the dictionary page.
    pub page: Vec<u8>,
    pub plain_bytes: usize,
}

/// `None` if the overflow should stay PLAIN: it is small, has pages that must be streamed, or would grow.
pub(crate) fn cluster(overflow: SparseView<'_>, zstd: &mut Compressor<'_>) -> io::Result<Option<Clustered>> {
    let offsets = overflow.text.offsets;
    let bytes_of =
        |values: &Range<usize>| (offsets[values.end] - offsets[values.start]) as usize + PREFIX_BYTES * values.len();
    let mut pages: Vec<Range<usize>> = Vec::new();
    for rows in overflow.rows.chunk_by(|one, next| one / PAGE_ROWS == next / PAGE_ROWS) {
        let start = pages.last().map_or(0, |page| page.end);
        pages.push(start..start + rows.len());
    }
    let bytes: usize = pages.iter().map(bytes_of).sum();
    let largest = pages
        .iter()
        .max_by_key(|page| bytes_of(page))
        .cloned()
        .unwrap_or_default();
    if !(2 * FRAME_BYTES..=OVERFLOW_BYTES_MAX).contains(&bytes) || bytes_of(&largest) > WHOLE_PAGE_BYTES_MAX as usize {
        return Ok(None);
    }
    let (mut out, mut directory) = (Clustered::default(), Vec::new());
    let mut pages = pages.into_iter().peekable();
    while let Some(mut stripe) = pages.next() {
        while let Some(page) = pages.next_if(|page| bytes_of(&(stripe.start..page.end)) <= STRIPE_BYTES_MAX) {
            stripe.end = page.end;
        }
        out.add_stripe(stripe.map(|at| overflow.text.get(at)), &mut directory, zstd)?;
    }
    directory.extend(to_u32(directory.len()).to_le_bytes());
    out.page.extend(zstd::zstd_safe::MAGIC_SKIPPABLE_START.to_le_bytes());
    out.page.extend(to_u32(directory.len()).to_le_bytes());
    out.page.extend(directory);

    // The ids cost more than clustering saves if all rows have the same keys, or if values repeat only within their trace.
    let id_bytes = out.ids.len() * usize::from(rle::bit_width(out.distinct - 1)) / 8;
    let mut sample = Vec::with_capacity(bytes_of(&largest));
    largest.for_each(|at| write_plain(overflow.text.get(at), &mut sample));
    let unclustered = zstd.compress(&sample)?.len() * bytes / sample.len();
    // A quarter of a byte for each span of the row group is under 1 % of a block.
    let allowance = overflow.rows.last().map_or(0, |row| *row as usize / 4);
    Ok((out.page.len() + id_bytes <= unclustered + allowance).then_some(out))
}

fn write_plain(value: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&to_u32(value.len()).to_le_bytes());
    out.extend_from_slice(value);
}

/// A sort key that is equal for equal lists of keys, and close for lists that begin alike.
fn sort_key(hashes: &[u16]) -> u64 {
    let nth = |at: usize| u64::from(hashes.get(at).copied().unwrap_or(0));
    let all = hashes.iter().fold(0u16, |all, hash| all.wrapping_mul(31) ^ hash);
    nth(0) << 24 | nth(1) >> 8 << 16 | u64::from(all)
}

impl Clustered {
    fn add_stripe<'t>(
        &mut self,
        rows: impl ExactSizeIterator<Item = &'t [u8]>,
        directory: &mut Vec<u8>,
        zstd: &mut Compressor<'_>,
    ) -> io::Result<()> {
        /// Enough for the rows of a row group.
        const NUMBER_BITS: u32 = 24;
        let (first_row, mut numbers) = (self.ids.len(), HashMap::with_capacity(rows.len()));
        let (mut entries, mut order, mut hashes) = (Vec::new(), Vec::new(), Vec::new());
        for fields in rows {
            let number = *numbers.entry(fields).or_insert(entries.len());
            if number == entries.len() {
                let first = hashes.len();
                for pair in attributes(fields, span_field::ATTRIBUTES) {
                    hashes.push(key_hash(pair.map_err(io::Error::other)?.0));
                }
                order.push(sort_key(&hashes[first..]) << NUMBER_BITS | number as u64);
                entries.push((fields, first..hashes.len()));
            }
            self.ids.push(to_u32(number));
        }
        order.sort_unstable();
        let mut order = order
            .into_iter()
            .map(|key| (key % (1 << NUMBER_BITS)) as usize)
            .peekable();
        let (mut id_of, mut plain, mut keys) = (vec![0; entries.len()], Vec::new(), Vec::<u16>::new());
        while order.peek().is_some() {
            let first_id = self.distinct;
            plain.clear();
            keys.clear();
            while let Some(number) = order.next_if(|_| plain.len() < FRAME_BYTES) {
                let (fields, own) = entries[number].clone();
                write_plain(fields, &mut plain);
                if !keys.ends_with(&hashes[own.clone()]) {
                    keys.extend_from_slice(&hashes[own]);
                }
                id_of[number] = self.distinct;
                self.distinct += 1;
            }
            keys.sort_unstable();
            keys.dedup();
            let packed = zstd.compress(&plain)?;
            for number in [(self.distinct - first_id) as usize, packed.len(), plain.len()] {
                write_varint(directory, number as u64);
            }
            write_sized(
                directory,
                &Vec::from_iter(keys.iter().flat_map(|hash| hash.to_be_bytes())),
            );
            self.page.extend(packed);
            self.plain_bytes += plain.len();
        }
        self.ids[first_row..]
            .iter_mut()
            .for_each(|id| *id = id_of[*id as usize]);
        Ok(())
    }
}
