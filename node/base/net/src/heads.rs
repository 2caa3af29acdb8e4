//! Header read timeout (slowloris protection) at the socket, for every request of a connection.
//!
//! hyper's timeout for an HTTP/1 request head includes the idle time before it, and hyper has none for HTTP/2 heads.
//! [`HeaderTimeoutSocket`] sits between hyper and the socket, tracks whether the received bytes end inside a head
//! ([`Heads`], pure), and closes the connection if a head stays incomplete for longer than the header timeout. An idle
//! connection is not affected.
//!
//! The socket also adds a message to hyper's own HTTP/1 errors (400, 414 and 431, sent before there is a request),
//! which hyper writes without a body. For HTTP/2, [`too_large`] responds before hyper would.
//!
//! Out of scope: the idle timeout ([`super`]), slow bodies ([`crate::body`]) and unread bodies
//! ([`super::lingering`]).

use std::future::Future as _;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use super::lingering::Lingering;
use super::long_query::{RequestLine, TOO_LONG};
use super::{HEADER_BYTES_MAX, text_response};
use crate::client_identity::Client;
use api_error::{ApiError, Kind};

/// The overhead that RFC 9113 counts per header field.
const FIELD_BYTES: usize = 32;
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEAD_BYTES: usize = 9;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 4;

/// State that the service shares with the socket: the counts of complete heads and of open requests, and whether part
/// of the last request's body is unread.
#[derive(Debug, Default)]
pub(super) struct Requests {
    heads: AtomicU64,
    open: AtomicUsize,
    has_unread: AtomicBool,
    /// The end of the next request's URL, which hyper has not seen ([`super::long_query`]).
    pub(super) excess: parking_lot::Mutex<Vec<u8>>,
    client: Arc<Client>,
}

impl Requests {
    pub(super) fn of(client: Client) -> Self {
        Self {
            client: Arc::new(client),
            ..Self::default()
        }
    }

    pub(super) fn client(&self) -> &Arc<Client> {
        &self.client
    }

    /// A head is complete; its request is open until the returned guard is dropped.
    pub(super) fn begin(self: &Arc<Self>) -> OpenRequest {
        self.heads.fetch_add(1, Ordering::Relaxed);
        self.open.fetch_add(1, Ordering::Relaxed);
        self.leave_unread(false);
        OpenRequest(Arc::clone(self))
    }

    pub(super) fn leave_unread(&self, has_unread: bool) {
        self.has_unread.store(has_unread, Ordering::Relaxed);
    }

    /// Whether part of the last request's body is unread.
    fn has_unread(&self) -> bool {
        self.has_unread.load(Ordering::Relaxed)
    }

    pub(super) fn heads(&self) -> u64 {
        self.heads.load(Ordering::Relaxed)
    }
}

/// A request that is being served.
#[derive(Debug)]
pub(super) struct OpenRequest(Arc<Requests>);

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A response body that keeps its request open until the body is dropped.
#[derive(Debug)]
pub(super) struct ResponseBody<B> {
    pub(super) body: B,
    pub(super) _request: OpenRequest,
}

impl<B: Body + Unpin> Body for ResponseBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Tracks whether the received bytes end inside a request head.
#[derive(Debug)]
enum Heads {
    /// The protocol is undecided: this many bytes have matched HTTP/2's preface.
    Unknown(usize),
    /// `started` is the sequence number of the head whose first bytes have arrived.
    Http1 {
        started: Option<u64>,
    },
    Http2(Frames),
}

impl Heads {
    /// Consumes the next bytes of the connection.
    fn feed(&mut self, mut bytes: &[u8], requests: &Requests) {
        if let Self::Unknown(matched) = self {
            let of_preface = bytes.len().min(PREFACE.len() - *matched);
            if bytes[..of_preface] == PREFACE[*matched..*matched + of_preface] {
                *matched += of_preface;
                if *matched < PREFACE.len() {
                    return;
                }
                bytes = &bytes[of_preface..];
                *self = Self::Http2(Frames::default());
            } else {
                *self = Self::Http1 { started: None };
            }
        }
        match self {
            Self::Unknown(_) => {}
            // Bytes that arrive while a request is open are its body, or the start of the next head, which is tracked
            // once more of it arrives.
            Self::Http1 { started } => {
                if !bytes.is_empty() && requests.open.load(Ordering::Relaxed) == 0 {
                    *started = Some(requests.heads());
                }
            }
            Self::Http2(frames) => frames.feed(bytes),
        }
    }

    /// The sequence number of the incomplete head, if there is one.
    fn unfinished(&self, requests: &Requests) -> Option<u64> {
        match self {
            // The first head of a connection has its own timeout, which starts with the connection.
            Self::Unknown(_) => None,
            Self::Http1 { started } => started.filter(|number| *number == requests.heads()),
            Self::Http2(frames) => frames.unfinished(),
        }
    }
}

/// Tracks the boundaries of HTTP/2 frames.
#[derive(Debug, Default)]
struct Frames {
    head: [u8; FRAME_HEAD_BYTES],
    filled: usize,
    kind: u8,
    /// Bytes of the current frame's payload that have not arrived yet.
    remaining: usize,
    /// A header block has started, and its last CONTINUATION frame has not arrived.
    is_in_block: bool,
    /// The count of complete frames and header blocks.
    complete: u64,
}

impl Frames {
    fn feed(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.remaining > 0 {
                let taken = self.remaining.min(bytes.len());
                self.remaining -= taken;
                bytes = &bytes[taken..];
            } else {
                let taken = (FRAME_HEAD_BYTES - self.filled).min(bytes.len());
                self.head[self.filled..self.filled + taken].copy_from_slice(&bytes[..taken]);
                self.filled += taken;
                bytes = &bytes[taken..];
                if self.filled < FRAME_HEAD_BYTES {
                    return;
                }
                self.filled = 0;
                let [high, middle, low, kind, flags, ..] = self.head;
                self.remaining = u32::from_be_bytes([0, high, middle, low]) as usize;
                self.kind = kind;
                if kind == HEADERS || kind == CONTINUATION {
                    self.is_in_block = flags & END_HEADERS == 0;
                }
            }
            if self.remaining == 0 && !self.is_in_block {
                self.complete += 1;
            }
        }
    }

    fn unfinished(&self) -> Option<u64> {
        // A partial DATA frame is a slow body, which the body's reader detects.
        let is_partial = self.filled > 0 || (self.remaining > 0 && self.kind != DATA);
        (is_partial || self.is_in_block).then_some(self.complete)
    }
}

/// A socket that fails when a head takes too long.
#[derive(Debug)]
pub(super) struct HeaderTimeoutSocket<S> {
    socket: S,
    requests: Arc<Requests>,
    heads: Heads,
    line: RequestLine,
    header_timeout: Duration,
    /// The sequence number of the incomplete head, and its deadline.
    waiting: Option<(u64, Pin<Box<Sleep>>)>,
    /// The response that replaces hyper's refusal, and the number of its bytes written.
    refusal: Option<(Vec<u8>, usize)>,
    /// Set once the response is written while the client is still sending.
    lingering: Option<Lingering>,
}

impl<S> HeaderTimeoutSocket<S> {
    pub(super) fn new(socket: S, requests: Arc<Requests>, header_timeout: Duration) -> Self {
        Self {
            socket,
            requests,
            heads: Heads::Unknown(0),
            line: RequestLine::default(),
            header_timeout,
            waiting: None,
            refusal: None,
            lingering: None,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HeaderTimeoutSocket<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let before = buffer.filled().len();
        let read = Pin::new(&mut this.socket).poll_read(cx, buffer);
        this.heads.feed(&buffer.filled()[before..], &this.requests);
        let Some(number) = this.heads.unfinished(&this.requests) else {
            this.waiting = None;
            return read;
        };
        if this.waiting.as_ref().is_none_or(|(known, _)| *known != number) {
            this.waiting = Some((number, Box::pin(tokio::time::sleep(this.header_timeout))));
        }
        let is_timed_out = match &mut this.waiting {
            Some((_, until)) => until.as_mut().poll(cx).is_ready(),
            None => false,
        };
        if is_timed_out {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        if buffer.filled().len() > before && matches!(this.heads, Heads::Http1 { .. }) && !this.requests.has_unread() {
            let arrived = &mut buffer.filled_mut()[before..];
            let remaining = this.line.divert(number, arrived, &mut this.requests.excess.lock());
            buffer.set_filled(before + remaining);
            if remaining == 0 {
                // An empty read would mean that the connection has ended.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        }
        read
    }
}

/// The response to an HTTP/2 request whose headers are too large. For HTTP/1, hyper's parser enforces the limits.
pub(super) fn too_large<B>(request: &Request<B>) -> Option<Response<Bytes>> {
    if request.version() != Version::HTTP_2 {
        return None;
    }
    let path = request.uri().path_and_query().map_or(0, |path| path.as_str().len());
    let fields = request.headers().iter();
    let bytes: usize = fields
        .map(|(name, value)| name.as_str().len() + value.len() + FIELD_BYTES)
        .sum();
    if bytes + path <= HEADER_BYTES_MAX {
        return None;
    }
    let refusal = ApiError::new(
        Kind::TooLarge,
        format!("the head of the request is too large: more than {HEADER_BYTES_MAX} bytes"),
    );
    let content_type = request.headers().get(CONTENT_TYPE);
    if content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        return Some(crate::grpc::failure(&refusal).map(|_| Bytes::new()));
    }
    Some(text_response(
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        refusal.message.into_owned(),
    ))
}

/// The response to write instead of `written`, if `written` is one of hyper's own errors: a head without a body.
fn with_reason(written: &[u8]) -> Option<Vec<u8>> {
    let (status, reason) = [
        (
            "HTTP/1.1 400 ",
            "the request is not HTTP: its request line or a header cannot be read",
        ),
        ("HTTP/1.1 414 ", TOO_LONG),
        (
            "HTTP/1.1 431 ",
            "the head of the request is too large: more than 128 headers, or more than 408 KiB",
        ),
    ]
    .into_iter()
    .find(|(status, _)| written.starts_with(status.as_bytes()))?;
    let text = std::str::from_utf8(written).ok()?;
    let head = text
        .strip_suffix("\r\n\r\n")
        .filter(|head| !head.contains("\r\n\r\n"))?;
    let kept = head
        .split("\r\n")
        .filter(|line| !line.eq_ignore_ascii_case("content-length: 0"));
    let kept: Vec<_> = kept.collect();
    // A response from the service has its own length or content type.
    let is_bare = !kept.iter().any(|line| {
        let line = line.to_ascii_lowercase();
        line.starts_with("content-length:")
            || line.starts_with("transfer-encoding:")
            || line.starts_with("content-type:")
    });
    debug_assert!(kept.first().is_some_and(|line| line.starts_with(status)));
    is_bare.then(|| {
        format!(
            "{}\r\ncontent-type: text/plain; charset=utf-8\r\ncontent-length: {}\r\n\r\n{reason}",
            kept.join("\r\n"),
            reason.len()
        )
        .into_bytes()
    })
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for HeaderTimeoutSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        if this.refusal.is_none() && this.requests.open.load(Ordering::Relaxed) == 0 {
            this.refusal = with_reason(bytes).map(|text| (text, 0));
        }
        let Some((text, written)) = &mut this.refusal else {
            return Pin::new(&mut this.socket).poll_write(cx, bytes);
        };
        // After `Pending` the caller retries with the same bytes.
        while *written < text.len() {
            match ready!(Pin::new(&mut this.socket).poll_write(cx, &text[*written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                more => *written += more,
            }
        }
        this.refusal = None;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut full = slices.iter().filter(|slice| !slice.is_empty());
        match (full.next(), full.next()) {
            (Some(one), None) => self.poll_write(cx, one),
            _ => Pin::new(&mut self.socket).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.lingering.is_none() {
            ready!(Pin::new(&mut this.socket).poll_shutdown(cx))?;
            if !this.requests.has_unread() || !matches!(this.heads, Heads::Http1 { .. }) {
                return Poll::Ready(Ok(()));
            }
        }
        let lingering = this.lingering.get_or_insert_with(Lingering::begin);
        lingering.poll(&mut this.socket, cx).map(Ok)
    }
}

#[cfg(test)]
mod tests {
    //! Tests the detection of incomplete heads, the header size limit, and the messages for hyper's errors.

    use super::*;

    fn frame(length: usize, kind: u8, flags: u8) -> Vec<u8> {
        let mut bytes = vec![0, 0, u8::try_from(length).unwrap(), kind, flags, 0, 0, 0, 1];
        bytes.resize(FRAME_HEAD_BYTES + length, b'x');
        bytes
    }

    #[test]
    fn http2_headers_are_unfinished_until_their_block_ends() {
        let complete = [frame(3, 4, 0), frame(2, HEADERS, END_HEADERS), frame(5, DATA, 1)].concat();
        let cases: [(Vec<u8>, bool); 9] = [
            (vec![], false),
            (complete.clone(), false),
            (complete[..4].to_vec(), true),
            (complete[..FRAME_HEAD_BYTES + 1].to_vec(), true),
            // Half a DATA frame.
            (complete[..complete.len() - 2].to_vec(), false),
            (frame(2, HEADERS, 0), true),
            ([frame(2, HEADERS, 0), frame(0, CONTINUATION, 0)].concat(), true),
            (
                [frame(2, HEADERS, 0), frame(1, CONTINUATION, END_HEADERS)].concat(),
                false,
            ),
            ([frame(0, HEADERS, END_HEADERS), frame(8, 6, 0)].concat(), false),
        ];
        for (bytes, is_partial) in cases {
            let bytes = [PREFACE, &bytes].concat();
            for size in [1, 7, bytes.len()] {
                let (mut heads, requests) = (Heads::Unknown(0), Requests::default());
                for piece in bytes.chunks(size) {
                    heads.feed(piece, &requests);
                }
                assert_eq!(heads.unfinished(&requests).is_some(), is_partial, "{bytes:?} by {size}");
            }
        }
    }

    #[test]
    fn http1_headers_are_unfinished_until_the_service_has_them() {
        let (mut heads, requests) = (Heads::Unknown(0), Arc::new(Requests::default()));
        heads.feed(b"P", &requests);
        heads.feed(b"OST", &requests);
        let first = heads.unfinished(&requests);
        assert!(first.is_some());
        let open = requests.begin();
        assert_eq!(heads.unfinished(&requests), None);
        heads.feed(b"a body", &requests);
        assert_eq!(heads.unfinished(&requests), None);
        drop(open);
        assert_eq!(heads.unfinished(&requests), None, "idle");
        heads.feed(b"G", &requests);
        let second = heads.unfinished(&requests);
        assert!(second.is_some() && second != first);
    }

    #[test]
    fn http2_header_size_around_the_limit() {
        let of_bytes = |bytes: usize, version: Version, content_type: &str| {
            let head = "/a?b".len() + "content-type".len() + content_type.len() + "x".len() + 2 * FIELD_BYTES;
            let request = Request::builder().version(version).uri("http://host/a?b");
            let request = request.header(CONTENT_TYPE, content_type);
            let request = request.header("x", "y".repeat(bytes - head)).body(()).unwrap();
            too_large(&request)
        };
        assert!(of_bytes(HEADER_BYTES_MAX, Version::HTTP_2, "text/plain").is_none());
        assert!(of_bytes(HEADER_BYTES_MAX + 1, Version::HTTP_11, "text/plain").is_none());
        let plain = of_bytes(HEADER_BYTES_MAX + 1, Version::HTTP_2, "text/plain").unwrap();
        assert_eq!(plain.status(), 431);
        assert!(plain.body().ends_with(b"more than 65536 bytes"));
        let grpc = of_bytes(HEADER_BYTES_MAX + 1, Version::HTTP_2, "application/grpc").unwrap();
        assert_eq!(
            (grpc.status().as_u16(), &grpc.headers()["grpc-status"]),
            (200, &http::HeaderValue::from(8))
        );
    }

    #[test]
    fn only_hypers_own_refusals_get_a_reason() {
        let bare =
            "HTTP/1.1 431 Request Header Fields Too Large\r\nconnection: close\r\ncontent-length: 0\r\ndate: x\r\n\r\n";
        let text = String::from_utf8(with_reason(bare.as_bytes()).unwrap()).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(
            head.starts_with("HTTP/1.1 431 ") && head.contains("\r\nconnection: close\r\ndate: x\r\n"),
            "{head}"
        );
        assert!(head.ends_with(&format!("content-length: {}", body.len())) && body.contains("128 headers"));
        for other in [
            "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n",
            "HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n",
            "HTTP/1.1 400 Bad Request\r\ncontent-length: 2\r\n\r\n",
            "HTTP/1.1 400 Bad Request\r\ncontent-length: 2\r\n\r\nno",
            "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: 0\r\n\r\n",
            "HTTP/1.1 400 ",
        ] {
            assert_eq!(with_reason(other.as_bytes()), None, "{other}");
        }
    }
}
