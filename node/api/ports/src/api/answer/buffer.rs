//! The body of a response, charged to its query while it is written.

use std::io;

use backend::api_error::{ApiError, Kind};
use backend::querier::HeldMemory;
use settings::ByteSize;

use super::{EncodedAnswer, too_large};

/// The memory pools are shared by all threads, so they are charged in steps.
const CHARGE_STEP_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct BodyBuffer {
    bytes: Vec<u8>,
    charge: BodyCharge,
}

#[derive(Debug)]
pub(super) struct BodyCharge {
    held: HeldMemory,
    charged_bytes: usize,
    bytes_max: ByteSize,
    /// Why the body may not grow. The errors of encoders have no room for it.
    refusal: Option<ApiError>,
}

impl BodyCharge {
    /// A charge that outlives that of `answer`, for a body of at most `bytes_max`.
    pub(super) fn new(answer: &HeldMemory, bytes_max: ByteSize) -> Self {
        Self {
            held: answer.further_budget().into(),
            charged_bytes: 0,
            bytes_max,
            refusal: None,
        }
    }

    /// Whether the body may have this length.
    pub(super) fn may_have(&mut self, length: usize) -> bool {
        if length as u64 > self.bytes_max.bytes() {
            self.refusal = Some(too_large(self.bytes_max));
        } else if length > self.charged_bytes {
            let growth = (length - self.charged_bytes).max(CHARGE_STEP_BYTES);
            match self.held.grow(growth) {
                Ok(()) => self.charged_bytes += growth,
                Err(error) => self.refusal = Some(error.into()),
            }
        }
        self.refusal.is_none()
    }

    /// The response with `body`, if `written` says that its encoder has succeeded.
    pub(super) fn finish(
        mut self,
        body: Vec<u8>,
        content_type: &'static str,
        written: Result<(), impl std::fmt::Display>,
    ) -> Result<EncodedAnswer, ApiError> {
        self.may_have(body.len());
        if let Some(refusal) = self.refusal {
            return Err(refusal);
        }
        written.map_err(|error| ApiError::new(Kind::Internal, format!("cannot write the answer: {error}")))?;
        Ok(EncodedAnswer {
            held: self.held,
            ..EncodedAnswer::new(body, content_type)
        })
    }
}

impl BodyBuffer {
    /// The response whose body `write` writes.
    ///
    /// Errors: the body exceeds `bytes_max` or the memory of the query that has found `answer`, or `write` fails.
    pub(crate) fn write(
        answer: &HeldMemory,
        bytes_max: ByteSize,
        content_type: &'static str,
        write: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> Result<EncodedAnswer, ApiError> {
        let mut buffer = Self {
            bytes: Vec::new(),
            charge: BodyCharge::new(answer, bytes_max),
        };
        let written = write(&mut buffer);
        buffer.charge.finish(buffer.bytes, content_type, written)
    }
}

impl io::Write for BodyBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.charge.may_have(self.bytes.len() + bytes.len()) {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
