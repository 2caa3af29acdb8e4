//! Streams the progress and partial results of a long query over plain HTTP, for the web UI.
//!
//! A client asks for them with [`PREVIEWS`] in `Accept`. A query that ends before its first preview has its usual response.
//! Any other gets 200 with that content type, and this body:
//!
//! ```text
//! {"preview":{"traces":[…],"metrics":{"completedJobs":40,"totalJobs":900}}}     once a second
//! {"status":200,"headers":{"content-type":"application/json",…}}                 the head of the usual response
//! its body, up to the end of the stream
//! ```
//! Invariant: the stream owns the query, so a client that disconnects cancels it.

use std::sync::Arc;
use std::time::Duration;

use backend::api_error::ApiError;
use backend::progress::{OnProgress, Progress};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Response};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::Frame;
use serde_json::json;
use tokio::sync::mpsc;

use crate::api::answer::EncodedAnswer;
use crate::api::answer::response::{ApiBody, NO_STORE};

const PREVIEWS: &str = "application/vnd.vivace.previews";
const INTERVAL: Duration = Duration::from_secs(1);

/// Takes the previews of one request's query to its response.
#[derive(Clone)]
pub(crate) struct Previews(mpsc::Sender<Bytes>);

/// The other end of [`Previews`].
pub(crate) struct PreviewStream(mpsc::Receiver<Bytes>);

/// `None` unless the request asks for previews.
pub(crate) fn channel(headers: &HeaderMap) -> Option<(Previews, PreviewStream)> {
    let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    accepted.any(|types| types.contains(PREVIEWS)).then(|| {
        // No further preview is built while the client has not read the last one.
        let (sender, receiver) = mpsc::channel(1);
        (Previews(sender), PreviewStream(receiver))
    })
}

/// Runs a query. If the client wants `previews`, `encode` turns each into JSON.
pub(crate) async fn run<A, R, E>(
    previews: Option<&Previews>,
    query: impl FnOnce(OnProgress<A>) -> R,
    encode: impl Fn(A) -> E,
) -> Result<A, ApiError>
where
    R: Future<Output = Result<A, ApiError>>,
    E: Future<Output = Result<EncodedAnswer, ApiError>>,
{
    let progress = previews.map(|_| Arc::<Progress<A>>::default());
    let running = query(progress.clone());
    let (Some(Previews(sender)), Some(progress)) = (previews, progress) else {
        return running.await;
    };
    let sending = async {
        while let Ok(place) = sender.reserve().await {
            tokio::time::sleep(INTERVAL).await;
            // The final answer reports why a preview is too large.
            if let Ok(EncodedAnswer { body, .. }) = encode(progress.next().await).await {
                place.send([br#"{"preview":"#, body.trim_ascii_end(), b"}\n"].concat().into());
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        answer = running => answer,
        never = sending => never,
    }
}

impl PreviewStream {
    /// The response of `serving`, as a stream if a preview comes first.
    pub(crate) async fn respond(mut self, serving: BoxFuture<'static, Response<ApiBody>>) -> Response<ApiBody> {
        let (line, serving) = match self.next(serving).await {
            Step::End(response) => return response,
            Step::Preview(line, serving) => (line, serving),
        };
        let rest = stream::unfold(Some((self, serving)), |state| async move {
            let (mut previews, serving) = state?;
            Some(match previews.next(serving).await {
                Step::Preview(line, serving) => (frame(line).left_stream(), Some((previews, serving))),
                Step::End(response) => {
                    let head = frame(head_of(&response));
                    (head.chain(BodyStream::new(response.into_body())).right_stream(), None)
                }
            })
        });
        let mut response = Response::new(StreamBody::new(frame(line).chain(rest.flatten())).boxed_unsync());
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(PREVIEWS));
        headers.insert(CACHE_CONTROL, NO_STORE);
        headers.insert("x-content-type-options", HeaderValue::from_static("nosniff"));
        // Otherwise nginx collects the previews before it sends them on.
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        response
    }

    async fn next(&mut self, mut serving: BoxFuture<'static, Response<ApiBody>>) -> Step {
        tokio::select! {
            biased;
            response = &mut serving => Step::End(response),
            Some(line) = self.0.recv() => Step::Preview(line, serving),
        }
    }
}

enum Step {
    Preview(Bytes, BoxFuture<'static, Response<ApiBody>>),
    End(Response<ApiBody>),
}

fn frame<E>(bytes: Bytes) -> impl futures::Stream<Item = Result<Frame<Bytes>, E>> {
    std::future::ready(Ok(Frame::data(bytes))).into_stream()
}

fn head_of(response: &Response<ApiBody>) -> Bytes {
    let headers = response.headers().iter();
    let headers = headers.map(|(name, value)| (name.to_string(), json!(String::from_utf8_lossy(value.as_bytes()))));
    let head = json!({"status": response.status().as_u16(), "headers": serde_json::Map::from_iter(headers)});
    format!("{head}\n").into()
}
