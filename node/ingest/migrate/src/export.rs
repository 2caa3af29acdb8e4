//! Exports a tenant's traces through a node's query API into one file for each hour: as OTLP ([`otlp_file`]), or as Parquet that
//! the node writes ([`download`]). A repeated run first brings the earlier files up to date ([`refresh`]).
//!
//! Invariant: a file appears under its name when it is complete. [`Progress`] is saved after it, so a repeated run redoes at most
//! one hour.

mod bulk;
mod download;
mod otlp_file;
mod refresh;

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use model::TenantId;
use object_store::buffered::BufWriter;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use serde::{Deserialize, Serialize};
use wire::json::{self, Dialect};
use wire::tempopb::table;

use self::refresh::Exported;
use crate::endpoint::Endpoint;
use crate::window::{Window, timestamp};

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
    /// The files that may still get spans.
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
        let mut total = self.refresh(&mut progress, out).await?;
        let remaining = Window {
            start: progress.finished_unix_nanos,
            ..self.window
        };
        for hour in remaining.hours() {
            let path = self.path(&self.format.file_name(hour))?;
            let mut file = Exported::empty(hour);
            let mut truncated = Vec::new();
            if self.format == Format::Parquet {
                file.contents = self.download(hour, &path, |_| true).await?;
            } else {
                let continuing = std::mem::take(&mut progress.continuing);
                let written = self
                    .write_file(hour, &path, continuing, &|_, _| false, |_| true)
                    .await?;
                progress.continuing = written.continuing;
                file = written.file;
                truncated = written.truncated;
            }
            if file.contents.rows > 0 {
                writeln!(
                    out,
                    "{path}: {}",
                    self.format.describe(file.traces, ",", file.contents.rows)
                )?;
            }
            truncated.iter().try_for_each(|line| writeln!(out, "{line}"))?;
            total.traces += file.traces;
            total.spans += file.contents.rows;
            progress.incomplete += truncated.len();
            total.truncated.extend(truncated);
            progress.exported.push(file);
            progress.finished_unix_nanos = hour.end;
            self.save(&progress).await?;
        }
        writeln!(
            out,
            "exported {}",
            self.format.describe(total.traces, " with", total.spans)
        )?;
        let truncated = total.truncated.len();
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
