//! Downloads many traces by their ids with one request, for which the node reads each row group once.
//!
//! The node may leave out any trace, for example one that is too large, or split traces for which it lacks the memory. The request
//! is repeated for those while that brings further traces. A failure only ends the download: the caller looks the rest up one by
//! one, which also works with a node that lacks the route, and reports any lasting problem.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use model::TraceId;
use reqwest::Response;

use crate::endpoint::{Endpoint, RESPONSE_BYTES_MAX, not_found};
use crate::import::trace_id;

/// Long enough for an election. The single lookups are retried for the whole of `--retry-for` afterwards.
const RETRY_MAX: Duration = Duration::from_secs(10);

pub(super) struct BulkDownload {
    api: Endpoint,
    /// The traces that have not arrived, each with the caller's name for it.
    pending: BTreeMap<TraceId, String>,
    /// The number of pending traces at the last request.
    requested: usize,
    response: Option<Response>,
    received: BytesMut,
}

impl BulkDownload {
    pub(super) fn new(api: &Endpoint, traces: BTreeMap<TraceId, String>) -> Self {
        Self {
            api: Endpoint {
                retry_for: api.retry_for.min(RETRY_MAX),
                ..api.clone()
            },
            pending: traces,
            requested: usize::MAX,
            response: None,
            received: BytesMut::new(),
        }
    }

    /// The next complete trace as OTLP `TracesData`, with its name. Each comes once at most.
    pub(super) async fn next(&mut self) -> Option<(String, Bytes)> {
        while !self.pending.is_empty() && (self.response.is_some() || self.pending.len() < self.requested) {
            match self.receive().await {
                Ok(Some(trace)) => return Some(trace),
                Ok(None) => {}
                Err(error) if not_found(&error).is_some() => {}
                Err(error) => eprintln!("{}", quoting::terminal::line(&format!("{error:#}; retrying"))),
            }
            self.response = None;
            self.received.clear();
        }
        None
    }

    pub(super) fn into_left_out(self) -> Vec<String> {
        self.pending.into_values().collect()
    }

    /// `None` at the end of a response.
    async fn receive(&mut self) -> Result<Option<(String, Bytes)>> {
        if self.response.is_none() {
            self.requested = self.pending.len();
            let ids = Vec::from_iter(self.pending.keys().copied());
            self.response = self.api.export_traces(&ids).await?;
        }
        let Some(response) = &mut self.response else {
            return Ok(None);
        };
        loop {
            if let Some(trace) = take_record(&mut self.received)? {
                let name = trace_id(&trace).and_then(|id| self.pending.remove(&id));
                return Ok(Some((
                    name.context("the node has sent a trace that was not requested")?,
                    trace,
                )));
            }
            match response.chunk().await.map_err(reqwest::Error::without_url)? {
                Some(piece) => self.received.extend_from_slice(&piece),
                None => return Ok(None),
            }
        }
    }
}

/// Removes the first record, if all of it has arrived.
fn take_record(received: &mut BytesMut) -> Result<Option<Bytes>> {
    let Some((length, rest)) = received.split_first_chunk() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*length) as usize;
    ensure!(length <= RESPONSE_BYTES_MAX, "a trace is larger than 1 GiB");
    if rest.len() < length {
        return Ok(None);
    }
    received.advance(size_of::<u32>());
    Ok(Some(received.split_to(length).freeze()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_whole_wherever_the_stream_is_cut() {
        let stream = b"\0\0\0\x02ab\0\0\0\0\0\0\0\x03cde\0\0\0\x09cut";
        for piece_bytes in 1..=stream.len() {
            let mut received = BytesMut::new();
            let mut records = Vec::new();
            for piece in stream.chunks(piece_bytes) {
                received.extend_from_slice(piece);
                records.extend(std::iter::from_fn(|| take_record(&mut received).unwrap()));
            }
            assert_eq!(records, ["ab", "", "cde"]);
        }
        assert!(take_record(&mut BytesMut::from("html")).is_err());
    }
}
