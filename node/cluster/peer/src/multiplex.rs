//! Multiplexed calls: many small calls to one peer share one framed stream, and those that wait together one message.
//!
//! A unary gRPC call costs several frames, wake-ups and system calls on both sides. Heartbeats and forwarded writes are too
//! many and too small for that.
//!
//! ```text
//! request message    format:u8 length:u32 calls       calls are one chunk of a zstd stream if the stream is compressed
//!   call             varint length, bytes             numbered from 0 in the order of the stream
//! response message   format:u8 result…
//!   result           varint number, gRPC code:u8, varint length, bytes or the error's text
//! ```
//! Invariants:
//! - every call gets its own result, in any order: a slow or refused call delays and answers no other;
//! - a message is refused before it inflates beyond [`Mode::bytes_max`]; that ends its stream and fails its calls, and
//!   the next call opens a new one;
//! - a stream whose calls get no response ends, so a vanished peer holds nothing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{Stream, StreamExt as _, stream};
use model::proto::{write_sized, write_varint};
use model::{ByteReader, NodeId};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::{Code, Status};
use wire::zstd_stream::{StreamCompressor, StreamDecompressor};

use super::hello::ConnectionKind;
use super::{ASK_BYTES_MAX, CONTROL_BYTES_MAX, PING_TIMEOUT, PeerTransport};
use process::batch_queue::BatchQueue;

const FORMAT: u8 = 1;
/// Calls of one message. A larger call is sent alone.
pub(super) const BATCH_BYTES_MAX: usize = 512 << 10;
/// A call's length prefix, at most.
const PREFIX_BYTES: usize = 5;
/// Waiting calls are sent early from this size on: the cost of a message no longer matters.
const WORTH_SENDING_BYTES: usize = 128 << 10;
/// Half a millisecond of zstd. More is done on a blocking thread.
const INLINE_BYTES_MAX: usize = BATCH_BYTES_MAX;
/// An unused compressed stream ends, which frees its history on both sides.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// How long a result waits for the other results of its message.
const RESULT_WAIT: Duration = Duration::from_millis(2);
/// The callee gives up a call after its caller has.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Messages' results that are sent as one.
const RESULTS_MAX: usize = 64;

type CallResult = Result<Bytes, Status>;
type Calls = BatchQueue<Bytes, CallResult>;
/// The calls without a result, by number, with the time of their sending.
type Pending = Arc<Mutex<HashMap<u64, (oneshot::Sender<CallResult>, Instant)>>>;

/// The purpose of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Raft's small messages, uncompressed.
    Control,
    /// Forwarded writes, compressed.
    Forward,
}

impl Mode {
    /// The limit of a message's calls, uncompressed.
    fn bytes_max(self) -> usize {
        match self {
            Self::Control => CONTROL_BYTES_MAX,
            Self::Forward => ASK_BYTES_MAX + PREFIX_BYTES,
        }
    }

    /// The limit of a message as it is sent: incompressible bytes grow a little.
    pub(super) fn message_bytes_max(self) -> usize {
        self.bytes_max() + self.bytes_max() / 64
    }
}

/// The calling side. Dropping it ends the stream once the pending calls have their results.
#[derive(Debug)]
pub(super) struct Multiplexer {
    transport: PeerTransport,
    node: NodeId,
    mode: Mode,
    /// The queue of the current stream; closed if that has ended.
    calls: Mutex<Option<Arc<Calls>>>,
}

impl Multiplexer {
    pub(super) fn new(transport: PeerTransport, node: NodeId, mode: Mode) -> Self {
        Self {
            transport,
            node,
            mode,
            calls: Mutex::default(),
        }
    }

    /// Queues a call, to be sent by `due` at the latest.
    ///
    /// Cancel: the peer may still execute the call.
    pub(super) fn call(&self, mut request: Bytes, due: Instant) -> impl Future<Output = CallResult> + use<> {
        let bytes = request.len() + PREFIX_BYTES;
        let due = |queued| {
            if queued < WORTH_SENDING_BYTES {
                due
            } else {
                Instant::now()
            }
        };
        let mut slot = self.calls.lock();
        let result = loop {
            match slot.get_or_insert_with(|| self.open()).push(request, bytes, due) {
                Ok(result) => break result,
                Err(refused) => (request, *slot) = (refused, None),
            }
        };
        async { result.await.unwrap_or_else(|_| Err(ended())) }
    }

    fn open(&self) -> Arc<Calls> {
        let calls = Arc::new(Calls::new(BATCH_BYTES_MAX));
        self.transport.inner.runtime.spawn(run_stream(
            self.transport.clone(),
            self.node,
            self.mode,
            Arc::clone(&calls),
        ));
        calls
    }
}

impl Drop for Multiplexer {
    fn drop(&mut self) {
        self.calls.get_mut().take().inspect(|calls| calls.close());
    }
}

fn ended() -> Status {
    Status::aborted("the stream of calls has ended")
}

/// Drives one stream until it is idle or breaks; then fails the calls that are left.
async fn run_stream(transport: PeerTransport, node: NodeId, mode: Mode, calls: Arc<Calls>) {
    let pending = Pending::default();
    let exchange = async {
        let kind = match mode {
            Mode::Control => ConnectionKind::Calls,
            Mode::Forward => ConnectionKind::Forwards,
        };
        let requests = requests(mode, Arc::clone(&calls), Arc::clone(&pending));
        let responses = transport.exchange(node, kind, requests, mode.message_bytes_max());
        let mut responses = responses.await?;
        while let Some(message) = next_response(&mut responses, &pending).await? {
            let results = decode_results(&message).ok_or_else(malformed)?;
            let mut pending = pending.lock();
            for (number, result) in results {
                // The caller may have stopped waiting.
                let _ = pending.remove(&number).map(|(done, _)| done.send(result));
            }
        }
        Ok(())
    };
    let status = exchange.await.err().unwrap_or_else(ended);
    calls.close();
    let mut left: Vec<_> = pending.lock().drain().map(|(_, (done, _))| done).collect();
    while calls.wait().await {
        left.extend(calls.take().1);
    }
    left.into_iter().for_each(|done| drop(done.send(Err(status.clone()))));
}

/// The next response message. Errors: calls were pending for a whole [`PING_TIMEOUT`], and none was answered.
async fn next_response(responses: &mut super::frames::Messages, pending: &Pending) -> Result<Option<Bytes>, Status> {
    let mut since = Instant::now();
    loop {
        if let Ok(response) = tokio::time::timeout_at(since + PING_TIMEOUT, responses.next()).await {
            return response.transpose();
        }
        let oldest = pending.lock().values().map(|(_, sent)| *sent).min();
        if oldest.is_some_and(|sent| sent <= since) {
            return Err(Status::unavailable("the node does not answer"));
        }
        since = oldest.unwrap_or_else(Instant::now);
    }
}

/// The request messages of a stream.
fn requests(mode: Mode, calls: Arc<Calls>, pending: Pending) -> BoxStream<'static, Bytes> {
    let compressor = (mode == Mode::Forward).then(StreamCompressor::default);
    let next = move |(mut compressor, number): (Option<StreamCompressor>, u64)| {
        let (calls, pending) = (Arc::clone(&calls), Arc::clone(&pending));
        async move {
            let (requests, results) = loop {
                match tokio::time::timeout(IDLE_MAX, calls.wait()).await {
                    Ok(true) => match calls.take() {
                        (requests, _) if requests.is_empty() => {}
                        batch => break batch,
                    },
                    Ok(false) => return None,
                    Err(_) if compressor.is_some() => calls.close(),
                    Err(_) => {}
                }
            };
            let sent = results.into_iter().zip(std::iter::repeat(Instant::now()));
            pending.lock().extend((number..).zip(sent));
            let (number, bytes) = (number + requests.len() as u64, requests.iter().map(Bytes::len).sum());
            let encode = move || (encode_calls(&requests, compressor.as_mut()), compressor);
            let (message, compressor) = run_by_size(bytes, encode).await.ok()?;
            Some((message, (compressor, number)))
        }
    };
    stream::unfold((compressor, 0), next).boxed()
}

async fn run_by_size<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    if bytes <= INLINE_BYTES_MAX {
        return Ok(work());
    }
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| Status::internal("work was lost"))
}

/// The called side: passes each call of `messages` to `handle`, all at the same time, and returns the response messages.
pub(super) fn serve(
    mode: Mode,
    messages: impl Stream<Item = Result<Bytes, Status>> + Send + 'static,
    handle: impl Fn(Bytes) -> BoxFuture<'static, CallResult> + Send + 'static,
) -> BoxStream<'static, Result<Bytes, Status>> {
    let decompressor = (mode == Mode::Forward).then(StreamDecompressor::default);
    let next = move |(mut messages, mut decompressor): (BoxStream<'static, CallResult>, Option<_>)| async move {
        let Some(message) = messages.next().await.transpose()? else {
            return Ok(None);
        };
        let length = declared_length(&message).ok_or_else(malformed)?;
        if length > mode.bytes_max() {
            return Err(Status::out_of_range("the calls of one message exceed their limit"));
        }
        let decode = move || (decode_calls(&message, decompressor.as_mut()), decompressor);
        let (calls, decompressor) = run_by_size(length, decode).await?;
        Ok(Some((calls.ok_or_else(malformed)?, (messages, decompressor))))
    };
    let mut numbers = 0_u64..;
    let start = move |calls: Result<Vec<Bytes>, Status>| match calls {
        Err(status) => stream::iter([Err(status)]).boxed(),
        Ok(calls) => {
            let calls = calls.into_iter().zip(&mut numbers).map(|(call, number)| {
                let result = tokio::time::timeout(CALL_TIMEOUT, handle(call));
                async move {
                    (
                        number,
                        result.await.unwrap_or_else(|_| Err(Status::deadline_exceeded(""))),
                    )
                }
            });
            stream::unfold(calls.collect(), next_results).map(Ok).boxed()
        }
    };
    let messages = stream::try_unfold((messages.boxed(), decompressor), next);
    let results = messages.map(start).flatten_unordered(None).ready_chunks(RESULTS_MAX);
    let encode = |results: Vec<Result<Vec<_>, Status>>| {
        let results = results.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(encode_results(results.iter().flatten()))
    };
    results.map(encode).boxed()
}

/// The first result of `calls`, with those that follow within [`RESULT_WAIT`].
async fn next_results<F: Future>(mut calls: FuturesUnordered<F>) -> Option<(Vec<F::Output>, FuturesUnordered<F>)> {
    let mut results = vec![calls.next().await?];
    let deadline = Instant::now() + RESULT_WAIT;
    while let Ok(Some(result)) = tokio::time::timeout_at(deadline, calls.next()).await {
        results.push(result);
    }
    Some((results, calls))
}

fn malformed() -> Status {
    Status::invalid_argument("a message of calls is malformed")
}

fn encode_calls(calls: &[Bytes], compressor: Option<&mut StreamCompressor>) -> Bytes {
    let mut plain = Vec::with_capacity(calls.iter().map(|call| call.len() + PREFIX_BYTES).sum());
    calls.iter().for_each(|call| write_sized(&mut plain, call));
    let mut message = vec![FORMAT];
    message.extend_from_slice(&u32::try_from(plain.len()).unwrap_or(u32::MAX).to_le_bytes());
    match compressor {
        Some(compressor) => compressor.compress(&plain, &mut message),
        None => message.extend_from_slice(&plain),
    }
    message.into()
}

fn declared_length(message: &[u8]) -> Option<usize> {
    let mut reader = ByteReader::new(message);
    reader.u8().filter(|format| *format == FORMAT)?;
    usize::try_from(reader.u32()?).ok()
}

/// The caller has checked the declared length.
fn decode_calls(message: &Bytes, decompressor: Option<&mut StreamDecompressor>) -> Option<Vec<Bytes>> {
    let (length, rest) = (declared_length(message)?, message.slice(1 + size_of::<u32>()..));
    let plain = match decompressor {
        Some(decompressor) => decompressor.decompress(&rest, length).ok()?.into(),
        None => rest,
    };
    let (mut reader, mut calls) = (ByteReader::new(&plain), Vec::new());
    while !reader.is_empty() && calls.len() <= BATCH_BYTES_MAX / PREFIX_BYTES {
        calls.push(plain.slice_ref(reader.bytes()?));
    }
    (reader.is_empty() && plain.len() == length).then_some(calls)
}

fn encode_results<'a>(results: impl Iterator<Item = &'a (u64, CallResult)>) -> Bytes {
    let mut message = vec![FORMAT];
    for (number, result) in results {
        write_varint(&mut message, *number);
        let (code, bytes) = match result {
            Ok(response) => (Code::Ok, &response[..]),
            Err(status) => (status.code(), status.message().as_bytes()),
        };
        message.push(code as u8);
        write_sized(&mut message, bytes);
    }
    message.into()
}

fn decode_results(message: &Bytes) -> Option<Vec<(u64, CallResult)>> {
    let (mut reader, mut results) = (ByteReader::new(message), Vec::new());
    reader.u8().filter(|format| *format == FORMAT)?;
    while !reader.is_empty() {
        let (number, code, bytes) = (reader.varint()?, reader.u8()?, reader.bytes()?);
        results.push(match Code::from_i32(code.into()) {
            Code::Ok => (number, Ok(message.slice_ref(bytes))),
            code => (number, Err(Status::new(code, String::from_utf8_lossy(bytes)))),
        });
    }
    Some(results)
}

/// The fuzz target: decodes `bytes` as frames, and as a message of either direction. Decoded messages encode to the same
/// calls again.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    super::frames::fuzz(bytes);
    let message = Bytes::copy_from_slice(bytes);
    if let Some(results) = decode_results(&message) {
        let again = decode_results(&encode_results(results.iter()));
        assert_eq!(again.map(|again| again.len()), Some(results.len()));
    }
    if declared_length(&message).is_some_and(|length| length <= CONTROL_BYTES_MAX) {
        let compressed = decode_calls(&message, Some(&mut StreamDecompressor::default()));
        for calls in compressed.into_iter().chain(decode_calls(&message, None)) {
            assert_eq!(decode_calls(&encode_calls(&calls, None), None), Some(calls));
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests both sides without a network.

    use futures::FutureExt as _;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Serves `messages`; the call "hang" never ends, "refuse" fails, and any other is echoed.
    fn served(mode: Mode, messages: Vec<Bytes>) -> BoxStream<'static, Result<Bytes, Status>> {
        let handle = |call: Bytes| match &call[..] {
            b"hang" => std::future::pending().boxed(),
            b"refuse" => async { Err(Status::not_found("no such group")) }.boxed(),
            _ => async { Ok(call) }.boxed(),
        };
        serve(mode, stream::iter(messages).map(Ok), handle)
    }

    fn outcomes(message: &Bytes) -> Vec<(u64, Result<Bytes, Code>)> {
        let results = decode_results(message).unwrap().into_iter();
        let outcomes = results.map(|(number, result)| (number, result.map_err(|status| status.code())));
        outcomes.collect()
    }

    #[tokio::test(start_paused = true)]
    async fn each_call_has_its_own_result_and_a_hanging_one_delays_no_other() {
        let calls = ["hang", "a", "refuse"].map(Bytes::from);
        let (begun, mut responses) = (Instant::now(), served(Mode::Control, vec![encode_calls(&calls, None)]));
        let first = outcomes(&responses.next().await.unwrap().unwrap());
        assert_eq!(first, [(1, Ok("a".into())), (2, Err(Code::NotFound))]);
        assert_eq!(begun.elapsed(), RESULT_WAIT);
        let second = outcomes(&responses.next().await.unwrap().unwrap());
        assert_eq!(second, [(0, Err(Code::DeadlineExceeded))]);
        assert!(responses.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_stream_ends_one_timeout_after_its_oldest_pending_call() {
        let (mut silent, pending) = (stream::pending().boxed(), Pending::default());
        let idle = tokio::time::timeout(IDLE_MAX, next_response(&mut silent, &pending));
        assert!(idle.await.is_err());
        let waiting = tokio::time::timeout(IDLE_MAX, next_response(&mut silent, &pending));
        let sending = async {
            tokio::time::sleep(PING_TIMEOUT / 5).await;
            pending.lock().insert(0, (oneshot::channel().0, Instant::now()));
            Instant::now()
        };
        let (ended, sent) = tokio::join!(waiting, sending);
        assert_eq!(ended.unwrap().unwrap_err().code(), Code::Unavailable);
        assert_eq!(sent.elapsed(), PING_TIMEOUT);
    }

    #[tokio::test]
    async fn a_message_that_inflates_beyond_its_bound_ends_the_stream() {
        let bomb = vec![0; Mode::Forward.bytes_max()].into();
        let honest = encode_calls(&[bomb], Some(&mut StreamCompressor::default()));
        let mut lying = honest.to_vec();
        lying[1..5].copy_from_slice(&1000_u32.to_le_bytes());
        for (message, code) in [(honest, Code::OutOfRange), (lying.into(), Code::InvalidArgument)] {
            let responses: Vec<_> = served(Mode::Forward, vec![message]).collect().await;
            assert!(matches!(&responses[..], [Err(status)] if status.code() == code));
        }
    }

    proptest! {
        #[test]
        fn calls_round_trip_and_damage_never_panics(
            messages in vec(vec(vec(any::<u8>(), 0..200), 0..5), 1..4),
            (at, flip) in (any::<prop::sample::Index>(), 1..=255u8),
        ) {
            let (mut compressor, mut decompressor) = (StreamCompressor::default(), StreamDecompressor::default());
            for calls in messages {
                let calls: Vec<Bytes> = calls.into_iter().map(Bytes::from).collect();
                let compressed = encode_calls(&calls, Some(&mut compressor));
                prop_assert_eq!(decode_calls(&compressed, Some(&mut decompressor)), Some(calls.clone()));
                let results: Vec<_> = (0..).zip(calls.iter().cloned().map(Ok)).collect();
                for message in [compressed, encode_calls(&calls, None), encode_results(results.iter())] {
                    let mut damaged = message.to_vec();
                    *at.get_mut(&mut damaged) ^= flip;
                    fuzz(&damaged);
                }
            }
        }
    }
}
