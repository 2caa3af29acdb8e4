//! Writes the complete traces that match in one hour into an OTLP file.
//!
//! A window is halved if the node refuses its search as too large, or if more than a page of traces start in it; otherwise its
//! pages are followed. The hour's matches are then fetched by their ids: in bulk ([`super::bulk`]), and one by one if the node has left
//! them out. Only the lookup of one trace tells why it is incomplete.
//!
//! Invariants:
//! - A trace is written once, into the first hour in which it matches. Only the ids of traces that extend into the next
//!   window are kept for this.
//! - Only the node's cursor tells whether a search has more results, because the node may lower the requested limit.
//! - A partial response is retried and then fails the command. A trace at a size limit is written as far as the node
//!   returns it, and reported; it never stops the export.

use std::collections::{BTreeMap, HashSet};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, stream};
use model::TraceId;
use model::times::SPAN_REACH_NANOS;
use object_store::buffered::BufWriter;
use object_store::path::Path;
use serde::Deserialize;
use tokio::io::AsyncWriteExt as _;
use twox_hash::XxHash3_64;

use super::Export;
use super::bulk::BulkDownload;
use super::download::Contents;
use super::refresh::Exported;
use crate::endpoint::{Trace, exceeds_limit};
use crate::import::spans;
use crate::window::{Window, timestamp};

/// Below the default of `queries_concurrent_max`, so that the tenant's other queries still run.
const TRACES_IN_FLIGHT: usize = 8;
/// The most that a node takes in one request. Neighbouring ids lie in the same pages of a block, so a request has a range of them.
const TRACES_PER_REQUEST: usize = 25_000;

/// Tells from a trace's id and start whether the file of another hour holds it.
pub(super) type IsElsewhere<'a> = &'a (dyn Fn(&str, Option<u64>) -> bool + Sync);

/// The result of writing one hour.
pub(super) struct WrittenHour {
    pub(super) file: Exported,
    /// Written traces that a later window may find again, with the end of their last span.
    pub(super) continuing: BTreeMap<String, u64>,
    /// A line for each trace that is incomplete or left out.
    pub(super) truncated: Vec<String>,
}

impl WrittenHour {
    pub(super) fn new(hour: Window, continuing: BTreeMap<String, u64>) -> Self {
        Self {
            file: Exported::empty(hour),
            continuing,
            truncated: Vec::new(),
        }
    }
}

#[derive(Deserialize)]
struct SearchResponse {
    #[serde(default)]
    traces: Vec<Match>,
}

#[derive(Deserialize)]
struct Match {
    #[serde(rename = "traceID")]
    id: String,
    #[serde(rename = "startTimeUnixNano", default)]
    start: String,
}

impl Export {
    /// Writes the file of an hour if it has traces and `accepts` its contents, which are returned either way. The traces in
    /// `continuing` are written already.
    pub(super) async fn write_file(
        &self,
        hour: Window,
        path: &Path,
        continuing: BTreeMap<String, u64>,
        is_elsewhere: IsElsewhere<'_>,
        accepts: impl Fn(&Contents) -> bool,
    ) -> Result<WrittenHour> {
        let mut writer = self.create(path);
        let mut written = WrittenHour::new(hour, continuing);
        let outcome = self.write_hour(hour, is_elsewhere, &mut writer, &mut written).await;
        if outcome.is_ok() && written.file.traces > 0 && accepts(&written.file.contents) {
            writer.shutdown().await?;
        } else {
            // The first error is the one to report; an abandoned upload is not visible.
            let _ = writer.abort().await;
        }
        outcome.map(|()| written)
    }

    async fn write_hour(
        &self,
        hour: Window,
        is_elsewhere: IsElsewhere<'_>,
        writer: &mut BufWriter,
        written: &mut WrittenHour,
    ) -> Result<()> {
        // Pages are in one order whatever the window, so both halves continue from the cursor of the whole.
        let mut searches = vec![(hour, None::<String>)];
        let mut matched = HashSet::new();
        let mut wanted = Vec::new();
        while let Some((window, cursor)) = searches.pop() {
            let page = self.search(window, cursor.as_deref()).await;
            let is_too_large = match &page {
                Ok((matches, next)) => {
                    let oldest = matches.last().and_then(|found| found.start.parse::<u64>().ok());
                    cursor.is_none() && next.is_some() && oldest > Some(window.start)
                }
                Err(error) => exceeds_limit(error),
            };
            if is_too_large && let Some([older, newer]) = window.halves() {
                searches.extend([(newer, cursor.clone()), (older, cursor)]);
                continue;
            }
            let (matches, next) = page?;
            for found in matches {
                let id = TraceId::parse_hex(&found.id).context("invalid trace id in a search response")?;
                if matched.insert(id)
                    && !written.continuing.contains_key(&found.id)
                    && !is_elsewhere(&found.id, found.start.parse().ok())
                {
                    wanted.push((id, found.id));
                }
            }
            searches.extend(next.map(|next| (window, Some(next))));
        }
        written.file.contents.spans = matched.len();
        written.continuing.retain(|_, end| *end >= hour.end);
        wanted.sort_unstable();
        for traces in wanted.chunks(TRACES_PER_REQUEST) {
            let left_out = self.write_in_bulk(traces, writer, written).await?;
            self.write_singly(left_out, writer, written).await?;
        }
        Ok(())
    }

    /// `traces` ascend, and each has its id as the search has spelled it. Returns those that the node has not sent.
    async fn write_in_bulk(
        &self,
        traces: &[(TraceId, String)],
        writer: &mut BufWriter,
        written: &mut WrittenHour,
    ) -> Result<Vec<String>> {
        let mut download = BulkDownload::new(&self.api, BTreeMap::from_iter(traces.iter().cloned()));
        while let Some((id, message)) = download.next().await {
            let trace = Trace {
                message,
                incomplete: None,
            };
            self.write_trace(id, trace, writer, written).await?;
        }
        Ok(download.into_left_out())
    }

    async fn write_singly(&self, ids: Vec<String>, writer: &mut BufWriter, written: &mut WrittenHour) -> Result<()> {
        let fetch = |id: String| async move {
            let trace = self.fetch(&id).await;
            (id, trace)
        };
        let mut traces = stream::iter(ids).map(fetch).buffered(TRACES_IN_FLIGHT);
        let mut refused = Vec::new();
        while let Some((id, trace)) = traces.next().await {
            match trace {
                Err(error) if exceeds_limit(&error) => refused.push(id),
                trace => self.write_trace(id, trace?, writer, written).await?,
            }
        }
        // The limit may have been the memory of concurrent queries, so these are fetched again one by one.
        for id in refused {
            match self.fetch(&id).await {
                Err(error) if exceeds_limit(&error) => {
                    written.truncated.push(format!("trace {id} is left out: {error:#}"))
                }
                trace => self.write_trace(id, trace?, writer, written).await?,
            }
        }
        Ok(())
    }

    async fn write_trace(
        &self,
        id: String,
        trace: Trace,
        writer: &mut BufWriter,
        written: &mut WrittenHour,
    ) -> Result<()> {
        let problem = trace
            .incomplete
            .map(|reason| format!("trace {id} is incomplete: {reason}"));
        written.truncated.extend(problem);
        let file = &mut written.file;
        let mut last_end = None;
        for span in spans(&trace.message) {
            let start = span.start_unix_nanos;
            let end = match span.end_unix_nanos {
                // Searches find a running span for a day.
                0 => start.saturating_add(SPAN_REACH_NANOS),
                end => end.max(start),
            };
            last_end = last_end.max(Some(end));
            file.contents.rows += 1;
            file.contents.latest = file.contents.latest.max(start).max(span.end_unix_nanos);
            if start < file.start {
                file.earlier_traces.insert(id.clone());
            }
        }
        // Retention may have deleted the trace since the search.
        let Some(last_end) = last_end else { return Ok(()) };
        // A sum does not depend on the order of the spans, which merges change.
        for span in model::otlp::spans(&trace.message).flatten() {
            file.contents.digest = file.contents.digest.wrapping_add(XxHash3_64::oneshot(span));
        }
        file.traces += 1;
        if last_end >= file.end {
            written.continuing.insert(id, last_end);
        }
        Ok(writer.put(self.format.encode(&trace.message)?.into()).await?)
    }

    async fn fetch(&self, id: &str) -> Result<Trace> {
        let id = TraceId::parse_hex(id).context("invalid trace id in a search response")?;
        self.api.trace(id).await
    }

    /// One page, newest first, and the cursor of the next.
    async fn search(&self, window: Window, cursor: Option<&str>) -> Result<(Vec<Match>, Option<String>)> {
        let mut query = vec![
            ("q", self.query.clone()),
            ("start", timestamp(window.start).to_string()),
            ("end", timestamp(window.end).to_string()),
            ("limit", self.limit.to_string()),
            ("spss", "1".to_owned()),
        ];
        query.extend(cursor.map(|cursor| ("cursor", cursor.to_owned())));
        let (SearchResponse { traces }, next) = self.api.page("/api/search", &query).await?;
        ensure!(
            next.is_some() || traces.len() < self.limit as usize,
            "a full page came without the header X-Vivace-Cursor: let the proxy in front of the node pass it"
        );
        Ok((traces, next))
    }
}
