//! Compresses the small parts of a section with one zstd context for each thread. A new context costs more than such a part.

use std::cell::RefCell;

use zstd::bulk::Compressor;

/// A context keeps the memory of its largest input, so larger parts get their own.
const SMALL_BYTES_MAX: usize = 16 << 10;

thread_local! {
    static COMPRESSOR: RefCell<Compressor<'static>> = RefCell::default();
}

/// The same bytes as [`zstd::bulk::compress`].
pub(crate) fn compress(plain: &[u8], level: i32) -> std::io::Result<Vec<u8>> {
    if plain.len() > SMALL_BYTES_MAX {
        return zstd::bulk::compress(plain, level);
    }
    COMPRESSOR.with_borrow_mut(|compressor| {
        compressor.set_compression_level(level)?;
        compressor.compress(plain)
    })
}
