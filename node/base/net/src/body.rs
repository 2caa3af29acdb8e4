//! Reads a complete request body, with a size limit and a minimum rate.
//!
//! Owns [`collect`]. Invariants: nothing is buffered beyond the size limit, every buffered byte is covered by an
//! in-flight [`Permit`], and a slow sender is refused (slowloris): each [`BodyLimits::rate_window`] must deliver
//! [`BodyLimits::rate_min`] bytes per second, regardless of the body's size.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body::Body;
use http_body_util::BodyExt as _;
use settings::listen::ListenSettings;
use settings::{ByteSize, Period};
use tokio::time::Instant;

use crate::admission::Permit;
use api_error::{ApiError, Kind};

/// Bounds of one body as it is sent, before decompression.
#[derive(Debug, Clone, Copy)]
pub struct BodyLimits {
    pub wire_bytes_max: usize,
    /// The setting that `wire_bytes_max` comes from, for messages.
    pub wire_setting: &'static str,
    /// Bytes per second.
    pub rate_min: u64,
    /// How long the rate is averaged over.
    pub rate_window: Duration,
}

impl From<&ListenSettings> for BodyLimits {
    fn from(listen: &ListenSettings) -> Self {
        // A body that already exceeds the decompressed limit as sent need not be inflated.
        let sizes = [
            (listen.request_wire_bytes_max, "listen.request_wire_bytes_max"),
            (listen.request_bytes_max, "listen.request_bytes_max"),
        ];
        let (wire_bytes_max, wire_setting) = if sizes[1].0 < sizes[0].0 { sizes[1] } else { sizes[0] };
        Self {
            wire_bytes_max: wire_bytes_max.as_usize(),
            wire_setting,
            rate_min: listen.body_rate_min.bytes(),
            rate_window: listen.body_rate_grace.duration(),
        }
    }
}

/// Reads the body to its end.
///
/// Cancel: dropping the future drops the bytes read; the caller owns `permit` and releases it.
pub async fn collect<B>(body: B, limits: &BodyLimits, permit: &mut Permit) -> Result<Bytes, ApiError>
where
    B: Body<Data = Bytes>,
    B::Error: std::fmt::Display,
{
    let mut body = std::pin::pin!(body);
    let hint = body.size_hint();
    if hint.lower() > limits.wire_bytes_max as u64 {
        return Err(too_large(limits, &format!("{} bytes", hint.lower())));
    }
    permit.expect(hint.lower())?;
    let declared = usize::try_from(hint.exact().unwrap_or(0)).unwrap_or(0);
    let mut first = Bytes::new();
    let mut rest = BytesMut::new();
    let mut window = Window::new(limits);
    loop {
        let frame = match tokio::time::timeout_at(window.ends, body.frame()).await {
            Ok(Some(Ok(frame))) => frame,
            Ok(None) => break,
            Ok(Some(Err(error))) => return Err(ApiError::new(Kind::Rejected, format!("body is cut short: {error}"))),
            Err(_) => {
                window.roll(limits)?;
                continue;
            }
        };
        let Ok(data) = frame.into_data() else { continue };
        let length = first.len() + rest.len();
        if data.len() > limits.wire_bytes_max - length {
            return Err(too_large(limits, &format!("over {} bytes", limits.wire_bytes_max)));
        }
        permit.grow(data.len())?;
        window.bytes += data.len() as u64;
        // A body of one frame, which most are, is passed on without copying.
        if length == 0 {
            first = data;
            continue;
        }
        if rest.capacity() - rest.len() < data.len() || rest.is_empty() {
            // A declared length saves reallocations, but is trusted only up to a few times the bytes received: the
            // client may be lying about it.
            let reserved_max = declared.min((4 * length).max(1 << 20));
            rest.reserve((first.len() + data.len()).max(reserved_max.saturating_sub(rest.len())));
            rest.extend_from_slice(&std::mem::take(&mut first));
        }
        rest.extend_from_slice(&data);
        if Instant::now() >= window.ends {
            window.roll(limits)?;
        }
    }
    Ok(if rest.is_empty() { first } else { rest.freeze() })
}

fn too_large(limits: &BodyLimits, size: &str) -> ApiError {
    let (setting, limit) = (limits.wire_setting, ByteSize(limits.wire_bytes_max as u64));
    let message = format!("the request body has {size} as sent; {setting} is {limit}: send smaller batches");
    ApiError::new(Kind::TooLarge, message)
}

/// The current time window and the bytes received in it.
struct Window {
    ends: Instant,
    bytes: u64,
}

impl Window {
    fn new(limits: &BodyLimits) -> Self {
        Self {
            ends: Instant::now() + limits.rate_window,
            bytes: 0,
        }
    }

    /// Starts the next window, or fails if too few bytes arrived in this one.
    fn roll(&mut self, limits: &BodyLimits) -> Result<(), ApiError> {
        let needed = (limits.rate_min as f64 * limits.rate_window.as_secs_f64()) as u64;
        if self.bytes < needed.max(1) {
            let message = format!(
                "the request body delivered {} bytes in {}; listen.body_rate_min is {} per second: send it again",
                self.bytes,
                Period(limits.rate_window),
                ByteSize(limits.rate_min)
            );
            return Err(ApiError::new(Kind::TooSlow, message));
        }
        *self = Self::new(limits);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
