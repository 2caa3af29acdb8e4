//! Reads the small bodies of queries and admin commands, within fixed bounds of size and time.
//!
//! Bodies with spans are read by [`super::body`], under admission control.

use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::Body;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use wire::inflate::{InflateLimits, inflate};

use super::grpc::framing;
use api_error::{ApiError, Kind};

/// The limits of a body: its size, and the time it may take to arrive.
const POSTED_BYTES_MAX: usize = 1 << 20;
const POSTED_TIME_MAX: Duration = Duration::from_secs(10);

/// Reads the body of a POST.
pub async fn read_posted<B>(body: B) -> Result<Bytes, ApiError>
where
    B: Body<Data = Bytes> + Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    read_bounded(body, POSTED_BYTES_MAX, POSTED_TIME_MAX).await
}

/// Reads a body within other limits. The caller bounds how many it reads at once.
pub async fn read_bounded<B>(body: B, bytes_max: usize, time_max: Duration) -> Result<Bytes, ApiError>
where
    B: Body<Data = Bytes> + Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let reading = Limited::new(body, bytes_max).collect();
    match tokio::time::timeout(time_max, reading).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            let message = format!("request body is larger than {bytes_max} bytes");
            Err(ApiError::new(Kind::TooLarge, message))
        }
        Ok(Err(_)) => Err(ApiError::new(Kind::Rejected, "request body is cut short")),
        Err(_) => {
            let message = format!("request body arrives too slowly: it may take {time_max:?}");
            Err(ApiError::new(Kind::TooSlow, message))
        }
    }
}

/// Reads the JSON body of a POST, as UTF-8: see [`wire::json::repaired`].
pub async fn read_json<B>(body: B) -> Result<Bytes, ApiError>
where
    B: Body<Data = Bytes> + Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let body = read_posted(body).await?;
    wire::json::check_encoding(&body).map_err(|reason| ApiError::new(Kind::Rejected, reason.to_string()))?;
    Ok(wire::json::repaired(&body).into())
}

/// Reads the one message of a gRPC call, decompressed and without its prefix.
pub async fn read_message<B>(headers: &HeaderMap, body: B) -> Result<Bytes, ApiError>
where
    B: Body<Data = Bytes> + Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let declared = framing::declared(headers)?;
    let mut body = read_posted(body).await?;
    let encoding = framing::open(&mut body, declared)?;
    let limits = InflateLimits {
        bytes_max: POSTED_BYTES_MAX,
        ..InflateLimits::default()
    };
    Ok(inflate(encoding, body, &limits)?)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body::Frame;
    use http_body_util::{Full, StreamBody};

    use super::*;

    #[tokio::test]
    async fn posted_body_sizes_around_the_limit() {
        for (length, expected) in [
            (POSTED_BYTES_MAX - 1, Ok(POSTED_BYTES_MAX - 1)),
            (POSTED_BYTES_MAX, Ok(POSTED_BYTES_MAX)),
            (POSTED_BYTES_MAX + 1, Err(Kind::TooLarge)),
        ] {
            let read = read_posted(Full::new(Bytes::from(vec![b'x'; length]))).await;
            assert_eq!(read.map(|body| body.len()).map_err(|refusal| refusal.kind), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_posted_body_must_arrive_within_the_timeout() {
        let milli = Duration::from_millis(1);
        for (after, expected) in [
            (POSTED_TIME_MAX - milli, Ok(1)),
            (POSTED_TIME_MAX + milli, Err(Kind::TooSlow)),
        ] {
            let frames = futures::stream::once(Box::pin(async move {
                tokio::time::sleep(after).await;
                Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"x")))
            }));
            let read = read_posted(StreamBody::new(frames)).await;
            assert_eq!(
                read.map(|body| body.len()).map_err(|refusal| refusal.kind),
                expected,
                "{after:?}"
            );
        }
    }
}
