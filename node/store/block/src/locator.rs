//! The locator of a clustered section: maps a trace to the sorted run of row groups that holds it, in 20 bits for each trace.
//!
//! It is a static function in the manner of an xor filter: a key has three 16-bit cells, whose xor with its fingerprint is its
//! value. Any other key gets a random value, which is rarely the number of a run, so the locator is also a filter.
//!
//! ```text
//! locator ── seed:u64 runs:u16 zeros up to 32 bytes │ cells:u16, in three parts of equal length
//! ```

use model::ByteReader;

use crate::bloom::{self, BLOCK_BYTES};

/// The value of a trace that may be in any run, because another run has a trace with the same hash.
pub const ANY_RUN: u16 = u16::MAX;
const HEAD_BYTES: usize = BLOCK_BYTES;
/// With fewer cells, the construction nearly always fails.
const CELLS_PER_KEY: f64 = 1.23;
pub(crate) const BITS_PER_KEY: f64 = 16.0 * CELLS_PER_KEY;

/// A trace's hash and its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TraceLocation {
    /// Bytes, so that the struct has no padding.
    hash: [u8; 8],
    run: u16,
}

impl TraceLocation {
    pub fn new(hash: u64, run: usize) -> Self {
        Self {
            hash: hash.to_le_bytes(),
            run: u16::try_from(run).unwrap_or(ANY_RUN),
        }
    }

    pub(crate) fn hash(self) -> u64 {
        u64::from_le_bytes(self.hash)
    }
}

/// Sorts the traces, and leaves one entry for each hash.
pub fn deduplicate(traces: &mut Vec<TraceLocation>) {
    traces.sort_unstable_by_key(|trace| trace.hash());
    traces.dedup_by(|next, kept| {
        if next.hash == kept.hash && next.run != kept.run {
            kept.run = ANY_RUN;
        }
        next.hash == kept.hash
    });
}

fn cells_of(hash: u64, seed: u64, part_length: usize) -> [usize; 3] {
    let mixed = bloom::hash(seed, &hash.to_le_bytes());
    [0, 1, 2].map(|part| {
        let fraction = mixed.rotate_left(21 * part as u32) >> 32;
        part * part_length + ((fraction * part_length as u64) >> 32) as usize
    })
}

/// The locator of traces with [distinct hashes](deduplicate).
pub fn build(traces: &[TraceLocation], runs: usize) -> Vec<u8> {
    let part_length =
        ((traces.len() as f64 * CELLS_PER_KEY / 3.0) as usize + BLOCK_BYTES).next_multiple_of(BLOCK_BYTES);
    let mut solutions = (0u64..).filter_map(|seed| Some((seed, solve(traces, seed, part_length)?)));
    let (seed, cells) = solutions.next().expect("most seeds have a solution");
    let mut out = seed.to_le_bytes().to_vec();
    out.extend(u16::try_from(runs).unwrap_or(ANY_RUN).to_le_bytes());
    out.resize(HEAD_BYTES, 0);
    out.extend(cells.into_iter().flat_map(u16::to_le_bytes));
    out
}

/// Removes keys that have a cell to themselves until none is left, and sets those cells in the reverse order.
fn solve(traces: &[TraceLocation], seed: u64, part_length: usize) -> Option<Vec<u16>> {
    let cells_of_key = |key: u32| cells_of(traces[key as usize].hash(), seed, part_length);
    let mut key_counts = vec![0u8; 3 * part_length];
    let mut xor_of_keys = vec![0u32; 3 * part_length];
    for key in 0..traces.len() as u32 {
        for cell in cells_of_key(key) {
            key_counts[cell] = key_counts[cell].checked_add(1)?;
            xor_of_keys[cell] ^= key;
        }
    }
    let mut owned_cells: Vec<u32> = Vec::with_capacity(traces.len());
    let mut pending = Vec::new();
    for first in 0..key_counts.len() {
        pending.push(first);
        while let Some(cell) = pending.pop() {
            if key_counts[cell] != 1 {
                continue;
            }
            let key = xor_of_keys[cell];
            key_counts[cell] = 0;
            owned_cells.push(cell as u32);
            for other in cells_of_key(key).into_iter().filter(|other| *other != cell) {
                key_counts[other] -= 1;
                xor_of_keys[other] ^= key;
                pending.push(other);
            }
        }
    }
    let mut cells = vec![0u16; key_counts.len()];
    for cell in owned_cells.iter().rev().map(|cell| *cell as usize) {
        let trace = traces[xor_of_keys[cell] as usize];
        let wanted = trace.run ^ trace.hash() as u16;
        cells[cell] = cells_of_key(xor_of_keys[cell])
            .iter()
            .fold(wanted, |value, other| value ^ cells[*other]);
    }
    (owned_cells.len() == traces.len()).then_some(cells)
}

/// The parameters at the start of a locator.
pub(crate) struct Head {
    seed: u64,
    runs: u16,
    part_length: usize,
}

impl Head {
    /// `front` is the beginning of a locator of this size.
    pub(crate) fn read(front: &[u8], size: usize) -> Option<Self> {
        let mut reader = ByteReader::new(front);
        let part_length = size.saturating_sub(HEAD_BYTES) / size_of::<u16>() / 3;
        (part_length > 0).then_some(Self {
            seed: reader.u64()?,
            runs: reader.u16()?,
            part_length,
        })
    }

    /// The offsets of a trace's cells in the locator.
    pub(crate) fn offsets(&self, hash: u64) -> [usize; 3] {
        cells_of(hash, self.seed, self.part_length).map(|cell| HEAD_BYTES + cell * size_of::<u16>())
    }

    /// The run of a trace; `None` if the section lacks it. `bytes_at` gives the locator from one of the [offsets](Self::offsets) on.
    pub(crate) fn run<'a>(&self, hash: u64, bytes_at: impl Fn(usize) -> &'a [u8]) -> Option<u16> {
        let cells = self.offsets(hash).map(bytes_at);
        let run = cells
            .iter()
            .fold(hash as u16, |run, cell| run ^ u16::from_le_bytes([cell[0], cell[1]]));
        (run < self.runs || run == ANY_RUN).then_some(run)
    }
}

/// [`Head::run`] of a whole locator. Without a locator it is [`ANY_RUN`].
pub fn run_of(locator: &[u8], hash: u64) -> Option<u16> {
    Head::read(locator, locator.len()).map_or(Some(ANY_RUN), |head| head.run(hash, |at| &locator[at..]))
}
