//! Exports complete traces through a node's query API into OTLP files, one per hour. Parquet files are written by the
//! node ([`download`], [`refresh`]), and share only the progress file with the rest of this module.
//!
//! Hours are searched oldest first. A window is halved if the node refuses its search as too large, or if more than a page
//! of traces start in it; otherwise its pages are followed. Every match is then fetched by id.
//!
//! Invariants:
//! - A trace is written once, into the first hour in which it matches. Only the ids of traces that extend into the next
//!   window are kept for this.
//! - A file appears under its name when it is complete. [`Progress`] is saved after it, so a repeated run redoes at most one hour.
//! - Only the node's cursor tells whether a search has more results, because the node may lower the requested limit.
//! - A partial response is retried and then fails the command. A trace at a size limit is written as far as the node
//!   returns it, and reported; it never stops the export.

mod download;
mod refresh;

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, stream};
use model::times::SPAN_REACH_NANOS;
use model::{TenantId, TraceId};
use object_store::buffered::BufWriter;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt as _;
use wire::json::{self, Dialect};
use wire::tempopb::table;

use self::refresh::Exported;
use crate::endpoint::{Endpoint, Trace, exceeds_limit};
use crate::import::spans;
use crate::window::{Window, timestamp};

/// Below the default of `queries_concurrent_max`, so that the tenant's other queries still run.
const TRACES_IN_FLIGHT: usize = 8;
/// S3 allows 10,000 parts, so a file may have 320 GiB.
const PART_BYTES: usize = 32 << 20;
pub(crate) const PROGRESS_FILE: &str = "export.progress";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// One line of OTLP/JSON per trace.
    Json,
    /// One `TracesData` per trace, after its length as four big-endian bytes.
    Proto,
    /// One row per span, in the file of the hour in which it starts.
    Parquet,
}

/// One run of `vivace export`.
#[derive(Debug)]
pub struct Export {
    pub api: Endpoint,
    /// A TraceQL search.
    pub query: String,
    pub window: Window,
    /// Traces per search.
    pub limit: u32,
    pub format: Format,
    pub store: Arc<dyn ObjectStore>,
    pub prefix: Path,
}

/// The state of an export, stored beside its files.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Progress {
    query: String,
    format: Format,
    /// For `vivace import file`.
    tenant: Option<String>,
    start_unix_nanos: u64,
    finished_unix_nanos: u64,
    /// Written traces that a later window may find again, with the end of their last span.
    continuing: BTreeMap<String, u64>,
    /// Traces, or Parquet files, that were reported as incomplete.
    #[serde(default)]
    incomplete: usize,
    /// The Parquet files that may still get spans.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    exported: Vec<Exported>,
    /// Those files have every span that arrived before this cursor.
    #[serde(default)]
    arrivals_cursor: u64,
}

/// The tenant whose traces lie beside this progress file.
pub(crate) fn tenant_of(progress: &[u8]) -> Option<String> {
    serde_json::from_slice::<Progress>(progress).ok()?.tenant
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

#[derive(Default)]
struct Counts {
    traces: usize,
    spans: usize,
    truncated: Vec<String>,
}

impl Export {
    /// Writes the hours that no earlier run has finished, and reports on `out`.
    #[boxed::future]
    pub async fn run(&self, out: &mut (dyn Write + Send)) -> Result<()> {
        let mut progress = self.load_progress().await?;
        if progress.finished_unix_nanos != self.window.start {
            writeln!(out, "continuing from {}", timestamp(progress.finished_unix_nanos))?;
        }
        let units = if self.format == Format::Parquet {
            "files"
        } else {
            "traces"
        };
        if progress.incomplete > 0 {
            writeln!(out, "earlier runs reported {} incomplete {units}", progress.incomplete)?;
        }
        let (mut traces, mut spans, mut truncated) = (0, 0, 0);
        if self.format == Format::Parquet {
            let gained = self.refresh(&mut progress, out).await?;
            (spans, truncated) = (gained.spans, gained.truncated.len());
        }
        let remaining = Window {
            start: progress.finished_unix_nanos,
            ..self.window
        };
        for hour in remaining.hours() {
            let path = self.path(&self.format.file_name(hour))?;
            let counts = match self.format {
                Format::Parquet => {
                    let (Window { start, end }, contents) = (hour, self.download(hour, &path, |_| true).await?);
                    progress.exported.push(Exported { start, end, contents });
                    Counts {
                        spans: contents.rows,
                        ..Counts::default()
                    }
                }
                Format::Json | Format::Proto => self.write_file(hour, &path, &mut progress).await?,
            };
            if counts.spans > 0 {
                writeln!(
                    out,
                    "{path}: {}",
                    self.format.describe(counts.traces, ",", counts.spans)
                )?;
            }
            counts.truncated.iter().try_for_each(|line| writeln!(out, "{line}"))?;
            traces += counts.traces;
            spans += counts.spans;
            truncated += counts.truncated.len();
            progress.incomplete += counts.truncated.len();
            progress.finished_unix_nanos = hour.end;
            self.save(&progress).await?;
        }
        writeln!(out, "exported {}", self.format.describe(traces, " with", spans))?;
        ensure!(
            truncated == 0,
            "{truncated} {units} are incomplete; all others were exported"
        );
        Ok(())
    }

    async fn save(&self, progress: &Progress) -> Result<()> {
        self.store
            .put(&self.path(PROGRESS_FILE)?, serde_json::to_vec(progress)?.into())
            .await?;
        Ok(())
    }

    /// A file that appears under its name once it is shut down.
    fn create(&self, path: &Path) -> BufWriter {
        BufWriter::with_capacity(Arc::clone(&self.store), path.clone(), PART_BYTES).with_max_concurrency(2)
    }

    async fn write_file(&self, hour: Window, path: &Path, progress: &mut Progress) -> Result<Counts> {
        let mut file = self.create(path);
        let written = self.write_hour(hour, progress, &mut file).await;
        match &written {
            Ok(counts) if counts.traces == 0 => {}
            Ok(_) => file.shutdown().await?,
            // The first error is the one to report; an abandoned upload is not visible.
            Err(_) => drop(file.abort().await),
        }
        written
    }

    fn path(&self, file: &str) -> Result<Path> {
        let tenant = self.api.tenant.as_deref().map(TenantId::new).transpose()?;
        let folder = tenant.map(|tenant| tenant.path_segment() + "/").unwrap_or_default();
        Ok(Path::parse(format!("{}/{folder}{file}", self.prefix))?)
    }

    async fn load_progress(&self) -> Result<Progress> {
        let path = self.path(PROGRESS_FILE)?;
        let saved: Progress = match self.store.get(&path).await {
            Err(object_store::Error::NotFound { .. }) => Progress {
                query: self.query.clone(),
                format: self.format,
                tenant: None,
                start_unix_nanos: self.window.start,
                finished_unix_nanos: self.window.start,
                continuing: BTreeMap::new(),
                incomplete: 0,
                exported: Vec::new(),
                arrivals_cursor: 0,
            },
            found => serde_json::from_slice(&found?.bytes().await?).with_context(|| format!("cannot read {path}"))?,
        };
        // A later start is the same export: a relative `--start` moves with every run.
        ensure!(
            saved.query == self.query && saved.format == self.format && saved.start_unix_nanos <= self.window.start,
            "{path} belongs to an export with another query, format or start: choose another --to"
        );
        let tenant = self.api.tenant.clone();
        Ok(Progress { tenant, ..saved })
    }

    async fn write_hour(&self, hour: Window, progress: &mut Progress, file: &mut BufWriter) -> Result<Counts> {
        // Pages are in one order whatever the window, so both halves continue from the cursor of the whole.
        let (mut searches, mut counts) = (vec![(hour, None::<String>)], Counts::default());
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
            let (mut matches, next) = page?;
            matches.retain(|found| !progress.continuing.contains_key(&found.id));
            self.write_traces(matches, progress, file, &mut counts).await?;
            match next {
                Some(_) => searches.push((window, next)),
                None => progress.continuing.retain(|_, end| *end >= window.end),
            }
        }
        Ok(counts)
    }

    async fn write_traces(
        &self,
        matches: Vec<Match>,
        progress: &mut Progress,
        file: &mut BufWriter,
        counts: &mut Counts,
    ) -> Result<()> {
        let fetch = |Match { id, .. }| async move {
            let trace = self.fetch(&id).await;
            (id, trace)
        };
        let mut traces = stream::iter(matches.into_iter().rev())
            .map(fetch)
            .buffered(TRACES_IN_FLIGHT);
        let mut refused = Vec::new();
        while let Some((id, trace)) = traces.next().await {
            match trace {
                Err(error) if exceeds_limit(&error) => refused.push(id),
                trace => self.write_trace(id, trace?, progress, file, counts).await?,
            }
        }
        // The limit may have been the memory of concurrent queries, so these are fetched again one by one.
        for id in refused {
            match self.fetch(&id).await {
                Err(error) if exceeds_limit(&error) => {
                    counts.truncated.push(format!("trace {id} is left out: {error:#}"))
                }
                trace => self.write_trace(id, trace?, progress, file, counts).await?,
            }
        }
        Ok(())
    }

    async fn write_trace(
        &self,
        id: String,
        trace: Trace,
        progress: &mut Progress,
        file: &mut BufWriter,
        counts: &mut Counts,
    ) -> Result<()> {
        let problem = trace
            .incomplete
            .map(|reason| format!("trace {id} is incomplete: {reason}"));
        counts.truncated.extend(problem);
        let ends: Vec<u64> = spans(&trace.message)
            .map(|span| match span.end_unix_nanos {
                // Searches find a running span for a day.
                0 => span.start_unix_nanos.saturating_add(SPAN_REACH_NANOS),
                end => end.max(span.start_unix_nanos),
            })
            .collect();
        // Retention may have deleted the trace since the search.
        let Some(end) = ends.iter().max() else { return Ok(()) };
        progress.continuing.insert(id, *end);
        counts.traces += 1;
        counts.spans += ends.len();
        Ok(file.put(self.format.encode(&trace.message)?.into()).await?)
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

impl Format {
    fn file_name(self, hour: Window) -> String {
        let extension = match self {
            Self::Json => "jsonl",
            Self::Proto => "binpb",
            Self::Parquet => "parquet",
        };
        format!("{}.{extension}", timestamp(hour.start).strftime("%Y%m%dT%H%M%S%.fZ"))
    }

    /// Parquet files divide traces between hours, so they are not counted.
    fn describe(self, traces: usize, joint: &str, spans: usize) -> String {
        match self {
            Self::Parquet => format!("{spans} spans"),
            Self::Json | Self::Proto => format!("{traces} traces{joint} {spans} spans"),
        }
    }

    fn encode(self, trace: &[u8]) -> Result<Vec<u8>> {
        if self == Self::Proto {
            return Ok([&u32::try_from(trace.len())?.to_be_bytes(), trace].concat());
        }
        let mut line = Vec::new();
        json::write(&table::TRACE, trace, Dialect::Otlp, &mut line)?;
        line.push(b'\n');
        Ok(line)
    }
}
