//! Framed streams: length-prefixed messages directly on a connection, for Raft's messages and forwarded writes.
//!
//! These are most of a cluster's packets. Over HTTP/2 each would pass two more tasks and buffers on either side.
//!
//! ```text
//! frame    kind:u8 length:u32 bytes      kind 0: a message; 1 + a gRPC code: the end of the stream, and its reason
//! ```
//! A connection carries one stream each way, so TCP is its flow control.
//!
//! Invariants: a frame above the reader's limit is refused before it is read; a connection that closes without the
//! last frame is an error, never the end of the stream.

use std::io;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, stream};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status};

use super::Duplex;

const MESSAGE: u8 = 0;
const HEAD_BYTES: usize = 5;

/// Messages of one direction; an error is the last item.
pub(super) type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// The calling side: sends `requests` from a task of its own, and returns the responses. Dropping them closes the
/// connection.
pub(super) fn exchange(connection: Box<dyn Duplex>, requests: BoxStream<'static, Bytes>, bytes_max: usize) -> Messages {
    let (reader, mut writer) = tokio::io::split(connection);
    // The reader reports a broken connection.
    let writing = tokio::spawn(async move { write_all(&mut writer, requests.map(Ok)).await.ok() });
    let writing = AbortOnDropHandle::new(writing);
    let responses = read_all(reader, bytes_max);
    let keep_writing = move |response| {
        let _owned = &writing;
        response
    };
    responses.map(keep_writing).boxed()
}

/// Reads messages of at most `bytes_max` until the stream's last frame.
pub(super) fn read_all(reader: impl AsyncRead + Send + Unpin + 'static, bytes_max: usize) -> Messages {
    let next = move |mut reader| async move {
        let message = read(&mut reader, bytes_max).await?;
        Ok(message.map(|message| (message, reader)))
    };
    stream::try_unfold(reader, next).boxed()
}

async fn read(reader: &mut (impl AsyncRead + Unpin), bytes_max: usize) -> Result<Option<Bytes>, Status> {
    let broken = |error: io::Error| Status::aborted(format!("the connection broke: {error}"));
    let mut head = [0; HEAD_BYTES];
    reader.read_exact(&mut head).await.map_err(broken)?;
    let [kind, length @ ..] = head;
    let length = u32::from_le_bytes(length) as usize;
    if length > bytes_max {
        let reason = format!("a message of {length} bytes exceeds the limit of {bytes_max}");
        return Err(Status::out_of_range(reason));
    }
    let mut bytes = BytesMut::with_capacity(length).limit(length);
    while bytes.has_remaining_mut() {
        if reader.read_buf(&mut bytes).await.map_err(broken)? == 0 {
            return Err(broken(io::ErrorKind::UnexpectedEof.into()));
        }
    }
    let bytes = bytes.into_inner().freeze();
    match kind.checked_sub(1).map(|code| Code::from_i32(code.into())) {
        None => Ok(Some(bytes)),
        Some(Code::Ok) => Ok(None),
        Some(code) => Err(Status::new(code, String::from_utf8_lossy(&bytes))),
    }
}

/// Writes `messages` up to their first error, and the last frame.
pub(super) async fn write_all(
    writer: &mut (impl AsyncWrite + Unpin),
    mut messages: impl Stream<Item = Result<Bytes, Status>> + Unpin,
) -> io::Result<()> {
    let end = loop {
        match messages.next().await {
            Some(Ok(message)) => write(writer, MESSAGE, &message).await?,
            Some(Err(status)) => break status,
            None => break Status::ok(""),
        }
    };
    write(writer, 1 + end.code() as u8, end.message().as_bytes()).await
}

async fn write(writer: &mut (impl AsyncWrite + Unpin), kind: u8, bytes: &[u8]) -> io::Result<()> {
    let mut head = [kind; HEAD_BYTES];
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    head[1..].copy_from_slice(&length.to_le_bytes());
    writer.write_all_buf(&mut bytes::Buf::chain(&head[..], bytes)).await?;
    writer.flush().await
}

/// The fuzz target: reads `bytes` as a stream, whose messages cannot be longer than they are.
pub(super) fn fuzz(bytes: &[u8]) {
    let messages = read_all(io::Cursor::new(bytes.to_vec()), 1 << 20);
    let messages: Vec<_> = futures::FutureExt::now_or_never(messages.collect()).expect("memory is always ready");
    let read = messages.iter().flatten().map(|message| HEAD_BYTES + message.len());
    assert!(read.sum::<usize>() <= bytes.len());
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn written(messages: &[Result<Bytes, Code>]) -> Vec<u8> {
        let status = |code| Status::new(code, "why");
        let messages = messages.iter().map(|message| message.clone().map_err(status));
        let mut bytes = Vec::new();
        block_on(write_all(&mut bytes, stream::iter(messages))).unwrap();
        bytes
    }

    fn read_back(bytes: &[u8], bytes_max: usize) -> Vec<Result<Bytes, Code>> {
        let messages = read_all(io::Cursor::new(bytes.to_vec()), bytes_max);
        block_on(messages.map(|read| read.map_err(|status| status.code())).collect())
    }

    #[test]
    fn a_frame_above_the_limit_is_refused_by_its_head() {
        let bytes = written(&[Ok(vec![0; 101].into())]);
        assert_eq!(read_back(&bytes[..HEAD_BYTES], 100), [Err(Code::OutOfRange)]);
        assert!(matches!(read_back(&bytes, 101)[..], [Ok(_)]));
    }

    proptest! {
        #[test]
        fn streams_round_trip_and_a_cut_one_is_an_error(
            messages in vec(vec(any::<u8>(), 0..50), 0..5),
            end in prop::option::of(1..=16),
            (at, flip) in (any::<prop::sample::Index>(), 1..=255u8),
        ) {
            let messages = messages.into_iter().map(|message| Ok(message.into()));
            let messages: Vec<_> = messages.chain(end.map(|code| Err(Code::from_i32(code)))).collect();
            let mut bytes = written(&messages);
            prop_assert_eq!(read_back(&bytes, 50), &messages[..]);
            let mut cut = read_back(&bytes[..at.index(bytes.len())], 50);
            prop_assert_eq!(cut.pop(), Some(Err(Code::Aborted)));
            prop_assert!(messages.starts_with(&cut));
            *at.get_mut(&mut bytes) ^= flip;
            fuzz(&bytes);
        }
    }
}
