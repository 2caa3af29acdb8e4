//! Streaming zstd: small chunks that are compressed with the history of the earlier ones.
//!
//! A chunk of 40 spans takes about twice the bytes alone that it takes in a stream. Each chunk is flushed, so it can be
//! decompressed as soon as it and its predecessors have arrived.
//!
//! Invariants: decompression yields exactly the declared length or an error, and allocates that length and one window.
//!
//! Out of scope: framing, checksums and the order of chunks (the callers).

use zstd::zstd_safe::{
    CCtx, CParameter, DCtx, DParameter, InBuffer, OutBuffer, ResetDirective, compress_bound, zstd_sys,
};

use crate::error::{Error, FrameReason};

/// zstd level 1: a third of the CPU of the default for a tenth more bytes, on spans.
pub(crate) const LEVEL: i32 = 1;
/// A history of 256 KiB, some 550 spans. A node keeps one window for each peer and direction.
const WINDOW_LOG: u32 = 18;

/// The sending side of a stream.
pub struct StreamCompressor(CCtx<'static>);

impl Default for StreamCompressor {
    fn default() -> Self {
        let mut context = CCtx::create();
        for parameter in [CParameter::CompressionLevel(LEVEL), CParameter::WindowLog(WINDOW_LOG)] {
            context.set_parameter(parameter).expect("the parameter is in range");
        }
        Self(context)
    }
}

impl StreamCompressor {
    /// Begins a new stream. Cheaper than a new compressor, whose memory the kernel has to zero.
    pub fn restart(&mut self) {
        let reset = self.0.reset(ResetDirective::SessionOnly);
        reset.expect("a session can be reset at any time");
    }

    /// Appends the chunk that holds `bytes` to `out`.
    pub fn compress(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        let mut input = InBuffer::around(bytes);
        loop {
            out.reserve(compress_bound(bytes.len() - input.pos()));
            let written = out.len();
            let mut output = OutBuffer::around_pos(out, written);
            let flush = zstd_sys::ZSTD_EndDirective::ZSTD_e_flush;
            let left = self.0.compress_stream2(&mut output, &mut input, flush);
            if left.expect("zstd compresses any bytes") == 0 && input.pos() == bytes.len() {
                return;
            }
        }
    }
}

/// The receiving side of a stream.
pub struct StreamDecompressor(DCtx<'static>);

impl Default for StreamDecompressor {
    fn default() -> Self {
        let mut context = DCtx::create();
        let window = DParameter::WindowLogMax(WINDOW_LOG);
        context.set_parameter(window).expect("the parameter is in range");
        Self(context)
    }
}

impl StreamDecompressor {
    /// Decompresses the next chunk, which must hold `length` bytes. The caller bounds `length`.
    ///
    /// Errors end the stream: later chunks cannot be decompressed.
    pub fn decompress(&mut self, chunk: &[u8], length: usize) -> Result<Vec<u8>, Error> {
        // The spare byte reveals a chunk that holds more than it declares.
        let mut bytes = Vec::with_capacity(length + 1);
        let mut input = InBuffer::around(chunk);
        while input.pos() < chunk.len() && bytes.len() <= length {
            let before = (input.pos(), bytes.len());
            let mut output = OutBuffer::around_pos(&mut bytes, before.1);
            let decompressed = self.0.decompress_stream(&mut output, &mut input);
            if decompressed.is_err() || (input.pos(), bytes.len()) == before {
                return Err(FrameReason::Payload.into());
            }
        }
        if bytes.len() != length {
            return Err(FrameReason::Payload.into());
        }
        Ok(bytes)
    }
}

impl std::fmt::Debug for StreamCompressor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StreamCompressor")
    }
}

impl std::fmt::Debug for StreamDecompressor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StreamDecompressor")
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn chunk(compressor: &mut StreamCompressor, bytes: &[u8]) -> Vec<u8> {
        let mut chunk = Vec::new();
        compressor.compress(bytes, &mut chunk);
        chunk
    }

    #[test]
    fn a_chunk_must_hold_its_declared_length() {
        let bomb = chunk(&mut StreamCompressor::default(), &vec![0; 8 << 20]);
        for length in [0, 1000, (8 << 20) - 1, (8 << 20) + 1] {
            assert!(StreamDecompressor::default().decompress(&bomb, length).is_err());
        }
        assert!(StreamDecompressor::default().decompress(&bomb, 8 << 20).is_ok());
    }

    proptest! {
        #[test]
        fn chunks_round_trip(pieces in vec((vec(any::<u8>(), 0..300), 0usize..2000), 1..8)) {
            let (mut compressor, mut decompressor) = (StreamCompressor::default(), StreamDecompressor::default());
            for (piece, times) in pieces {
                let bytes = piece.repeat(times);
                let found = decompressor.decompress(&chunk(&mut compressor, &bytes), bytes.len());
                prop_assert!(found.is_ok_and(|found| found == bytes));
            }
        }
    }
}
