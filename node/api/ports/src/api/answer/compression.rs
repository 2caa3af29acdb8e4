//! Compression of response bodies for clients that accept it.
//!
//! A large body is streamed, so the client reads the first pieces while the rest is compressed.

use std::io::Write as _;

use ::http::HeaderMap;
use ::http::header::ACCEPT_ENCODING;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::StreamExt as _;
use futures::channel::mpsc;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;

use super::response::{ApiBody, full};
use process::cpu::CpuPool;

/// Bodies below this are not worth compressing.
pub(crate) const BYTES_MIN: usize = 1024;
/// Bodies above this are compressed on the CPU pool.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// Input bytes compressed per piece: half a millisecond of work.
const PIECE_BYTES: usize = 128 << 10;

/// The body as gzip. Its trailer lets the client detect truncation.
pub(crate) fn gzip(body: Vec<u8>, pool: &CpuPool) -> ApiBody {
    if body.len() <= INLINE_BYTES_MAX {
        let mut whole = Vec::with_capacity(body.len() / 4);
        compress(&body, |piece| {
            whole.extend_from_slice(&piece);
            true
        });
        return full(whole);
    }
    // The body's size bounds this channel.
    let (sender, pieces) = mpsc::unbounded();
    let pool = pool.clone();
    tokio::spawn(async move {
        let send = move |piece| sender.unbounded_send(Bytes::from(piece)).is_ok();
        if let Err(refusal) = pool.run(move || compress(&body, send)).await {
            tracing::warn!(why = %refusal.message, "an answer was cut off");
        }
    });
    StreamBody::new(pieces.map(|piece| Ok(Frame::data(piece)))).boxed_unsync()
}

/// Passes each compressed piece to `send`, until that returns false.
fn compress(body: &[u8], mut send: impl FnMut(Vec<u8>) -> bool) {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    for piece in body.chunks(PIECE_BYTES) {
        // Writing into a Vec cannot fail.
        let _ = encoder.write_all(piece);
        let done = std::mem::take(encoder.get_mut());
        if !done.is_empty() && !send(done) {
            return;
        }
    }
    send(encoder.finish().unwrap_or_default());
}

/// Whether `Accept-Encoding` allows gzip.
pub(crate) fn wants_gzip(headers: &HeaderMap) -> bool {
    let values = headers
        .get_all(ACCEPT_ENCODING)
        .iter()
        .filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|item| {
        let mut parts = item.split(';').map(str::trim);
        let is_gzip = parts.next().is_some_and(|name| name.eq_ignore_ascii_case("gzip"));
        is_gzip
            && !parts.any(|part| {
                part.strip_prefix("q=")
                    .is_some_and(|q| q.parse::<f32>().is_ok_and(|q| q == 0.0))
            })
    })
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[tokio::test]
    async fn compressed_pieces_form_one_gzip_stream() {
        for length in [
            0,
            INLINE_BYTES_MAX,
            INLINE_BYTES_MAX + 1,
            3 * PIECE_BYTES,
            3 * PIECE_BYTES + 1,
        ] {
            let body: Vec<u8> = (0..length).map(|at| ((at * at) >> 7) as u8).collect();
            let sent = gzip(body.clone(), &CpuPool::new(1)).collect().await.unwrap().to_bytes();
            let mut read = Vec::new();
            flate2::read::GzDecoder::new(&*sent).read_to_end(&mut read).unwrap();
            assert!(read == body, "{length} bytes");
        }
    }
}
