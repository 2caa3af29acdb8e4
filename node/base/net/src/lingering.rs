//! Lingering close: drains the rest of a request that was answered before it was fully read.
//!
//! **A small remainder** is read before the response is sent ([`drain_body`]). The connection can then be reused, by a
//! proxy even for another client's request, and HTTP/2 clients that treat an early end of the stream as a failure still
//! see the response.
//!
//! **A large remainder** closes an HTTP/1 connection. If a socket is closed with unread bytes, the kernel resets the
//! connection, and the client's kernel discards the response that it has not delivered yet. Clients that send their
//! whole body before reading then see "broken pipe" instead of the 413, and send everything again. So only the write
//! side is closed after the response, and further input is read and discarded, within [`BYTES_MAX`], [`TIME_MAX`] and
//! [`SILENCE_MAX`] (RFC 9112, 9.6). The response has `Connection: close`, so that the client sends no further request
//! on the connection.
//!
//! In HTTP/2 only the stream ends, not the connection.

use std::future::Future as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, Sleep};

use super::heads::Requests;
use crate::client_identity::Client;

/// Four times the default limit of a request's size.
const BYTES_MAX: usize = 256 << 20;
const TIME_MAX: Duration = Duration::from_secs(30);
/// A client that has read the response and stopped sending may leave the connection open and idle.
const SILENCE_MAX: Duration = Duration::from_secs(5);
const CHUNK_BYTES: usize = 16 << 10;
/// The largest remainder that is read before the response. Closing an HTTP/1 connection instead costs its client
/// little, but some HTTP/2 clients would never see why a normal batch was refused.
const DRAIN_BYTES_MAX: u64 = 64 << 10;
const DRAIN_BYTES_MAX_HTTP2: u64 = 8 << 20;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The slot for a request body that was dropped before its end.
pub(super) type UnreadBody = Arc<Mutex<Option<Incoming>>>;

/// A request body that hands its unread remainder to the connection when it is dropped.
#[derive(Debug)]
pub struct LingeringBody {
    /// `None` only while it is being dropped.
    body: Option<Incoming>,
    is_finished: bool,
    requests: Arc<Requests>,
    unread: UnreadBody,
}

impl LingeringBody {
    pub(super) fn new(body: Incoming, requests: Arc<Requests>, unread: UnreadBody) -> Self {
        Self {
            is_finished: body.is_end_stream(),
            body: Some(body),
            requests,
            unread,
        }
    }

    pub fn client(&self) -> Arc<Client> {
        Arc::clone(self.requests.client())
    }
}

impl Body for LingeringBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(&mut *body).poll_frame(cx));
        let is_finished = frame.is_none() || body.is_end_stream();
        self.is_finished = is_finished;
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

impl Drop for LingeringBody {
    fn drop(&mut self) {
        if let Some(body) = self.body.take().filter(|_| !self.is_finished) {
            self.requests.leave_unread(true);
            *self.unread.lock() = Some(body);
        }
    }
}

/// Reads and discards the remainder of a request, within limits of size and time. Returns whether it reached the end.
pub(super) async fn drain_body(mut body: Incoming, is_http2: bool) -> bool {
    let mut left = if is_http2 {
        DRAIN_BYTES_MAX_HTTP2
    } else {
        DRAIN_BYTES_MAX
    };
    if body.size_hint().lower() > left {
        return false;
    }
    let read = async {
        while let Some(frame) = body.frame().await {
            let Ok(frame) = frame else { return false };
            let length = frame.data_ref().map_or(0, Bytes::len) as u64;
            match left.checked_sub(length) {
                Some(rest) => left = rest,
                None => return false,
            }
        }
        true
    };
    tokio::time::timeout(DRAIN_TIMEOUT, read).await.unwrap_or(false)
}

/// Discards a client's remaining input.
#[derive(Debug)]
pub(super) struct Lingering {
    left: usize,
    until: Instant,
    silence: Pin<Box<Sleep>>,
}

impl Lingering {
    pub(super) fn begin() -> Self {
        Self {
            left: BYTES_MAX,
            until: Instant::now() + TIME_MAX,
            silence: Box::pin(tokio::time::sleep(SILENCE_MAX)),
        }
    }

    /// Ready when the client has closed, or a limit of bytes or time is reached.
    pub(super) fn poll(&mut self, socket: &mut (impl AsyncRead + Unpin), cx: &mut Context<'_>) -> Poll<()> {
        let mut buffer = [0; CHUNK_BYTES];
        while self.silence.as_mut().poll(cx).is_pending() {
            let mut chunk = ReadBuf::new(&mut buffer);
            let read = ready!(Pin::new(&mut *socket).poll_read(cx, &mut chunk));
            let (length, now) = (chunk.filled().len(), Instant::now());
            if read.is_err() || length == 0 || length > self.left || now > self.until {
                break;
            }
            self.left -= length;
            self.silence.as_mut().reset(now + SILENCE_MAX);
        }
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use futures::future::poll_fn;
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lingering_discards_a_bounded_number_of_bytes() {
        for (length, expected) in [(9, Poll::Pending), (10, Poll::Pending), (11, Poll::Ready(()))] {
            let (mut client, mut socket) = tokio::io::duplex(100);
            client.write_all(&vec![0; length]).await.unwrap();
            let mut lingering = Lingering::begin();
            lingering.left = 10;
            let polled = poll_fn(|cx| Poll::Ready(lingering.poll(&mut socket, cx))).await;
            assert_eq!(polled, expected, "{length}");
        }
    }
}
