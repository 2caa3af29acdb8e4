//! Bloom filters for trace ids. A stored block may also have some for id-like attributes.
//!
//! A split-block filter as Parquet specifies it (eight odd multipliers, 256-bit blocks, the block picked by
//! multiply-shift), but with any number of blocks: Parquet's own writer rounds up to a power of two, which takes up to
//! twice the bytes. Parquet's sizing table gives 16.9 bits per key for a false positive rate of 0.1 %, and 10.5 for 1
//! %.
//!
//! A section's filters are stored consecutively, as little-endian 32-byte blocks, after a directory that lists them
//! (see [`crate::format`]). Hashes are xxh3-64 with a seed per column, so that the same value in two columns gives two
//! keys and one shared filter can serve every overflow attribute.
//!
//! A filter has false positives, but no false negatives.

use twox_hash::XxHash3_64;

const SALT: [u32; 8] = [
    0x47b6_137b,
    0x4497_4d91,
    0x8824_ad5b,
    0xa2b7_289d,
    0x7054_95c7,
    0x2df1_424b,
    0x9efc_4947,
    0x5c6b_fb31,
];

/// Bytes of one block of a filter.
pub(crate) const BLOCK_BYTES: usize = 32;

/// Hashes a filter key. `seed` identifies the column ([`crate::AttributeKey::seed`]).
pub fn hash(seed: u64, value: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(seed, value)
}

fn masks(hash: u64) -> [u32; 8] {
    SALT.map(|salt| 1u32 << ((hash as u32).wrapping_mul(salt) >> 27))
}

fn block_of(hash: u64, blocks: usize) -> usize {
    (((hash >> 32) * blocks as u64) >> 32) as usize
}

/// The size in bytes of a filter for `keys` distinct keys.
pub fn bytes_for(keys: usize, bits_per_key: f64) -> usize {
    ((keys as f64 * bits_per_key / 8.0) as usize)
        .div_ceil(BLOCK_BYTES)
        .max(1)
        * BLOCK_BYTES
}

/// Builds the bytes of a filter over distinct `hashes`, `size` bytes long (a multiple of 32).
pub fn build(hashes: impl Iterator<Item = u64>, size: usize) -> Vec<u8> {
    let blocks = size / BLOCK_BYTES;
    let mut words = vec![[0u32; 8]; blocks];
    for h in hashes {
        for (word, mask) in words[block_of(h, blocks)].iter_mut().zip(masks(h)) {
            *word |= mask;
        }
    }
    words.iter().flatten().flat_map(|w| w.to_le_bytes()).collect()
}

/// The offset of the only block that decides on a key, in a filter of this size.
pub(crate) fn offset_of(hash: u64, size: usize) -> usize {
    block_of(hash, size / BLOCK_BYTES) * BLOCK_BYTES
}

/// Probes a filter. An empty filter returns true.
pub fn may_contain(filter: &[u8], hash: u64) -> bool {
    if filter.len() < BLOCK_BYTES {
        return true;
    }
    let at = offset_of(hash, filter.len());
    filter[at..at + BLOCK_BYTES]
        .as_chunks::<4>()
        .0
        .iter()
        .zip(masks(hash))
        .all(|(word, mask)| u32::from_le_bytes(*word) & mask != 0)
}
