//! Copies the Parquet file that a node streams for an hour into the export's store.
//!
//! A download that breaks is begun again. Its file appears only after its last bytes have arrived.

use anyhow::{Context as _, Result, ensure};
use object_store::buffered::BufWriter;
use object_store::path::Path;
use reqwest::Response;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt as _;

use super::Export;
use crate::window::{Window, timestamp};

const ATTEMPTS: u32 = 3;
/// The last bytes of a file, which have the key-value metadata of its footer, the footer's length and the format's mark.
const TAIL_BYTES: usize = 1024;

/// The description of a file. A Parquet file has it in the footer's key `vivace.contents` (`search::queries::export::file`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Contents {
    pub(super) rows: usize,
    /// A count that no arrival lowers. For Parquet: the rows that are not late events without their span. For OTLP: the traces
    /// that match in the file's hour, also if an earlier file holds them.
    pub(super) spans: usize,
    /// The latest start, end or event, in Unix nanoseconds.
    pub(super) latest: u64,
    /// Changes with every new, finished or extended span.
    pub(super) digest: u64,
}

impl Export {
    /// Writes the file of an hour if it has spans and `accepts` its contents, which are returned either way.
    pub(super) async fn download(
        &self,
        hour: Window,
        path: &Path,
        accepts: impl Fn(&Contents) -> bool,
    ) -> Result<Contents> {
        let [start, end] = [hour.start, hour.end].map(|time| timestamp(time).to_string());
        let query = [("q", self.query.clone()), ("start", start), ("end", end)];
        let mut attempt = 1;
        let (mut file, contents) = loop {
            let Some(response) = self.api.export(&query).await? else {
                return Ok(Contents::default());
            };
            let mut file = self.create(path);
            let error = match copy(response, &mut file).await {
                Ok(contents) => break (file, contents),
                Err(error) => error.context(format!(
                    "{path} is not written; if the node broke off, its log says why"
                )),
            };
            // The first error is the one to report; an abandoned upload is not visible.
            let _ = file.abort().await;
            ensure!(attempt < ATTEMPTS, error);
            eprintln!("{}", quoting::terminal::line(&format!("{error:#}; retrying")));
            attempt += 1;
        };
        match accepts(&contents) {
            true => file.shutdown().await?,
            false => file.abort().await?,
        }
        Ok(contents)
    }
}

/// Finds the contents without the whole footer, which has gone to the store by then. No text of a span is in a footer.
fn contents_in(tail: &[u8]) -> Option<Contents> {
    let tail = String::from_utf8_lossy(tail);
    let (_, rest) = tail.rsplit_once("vivace.contents")?;
    serde_json::Deserializer::from_str(&rest[rest.find("{\"")?..])
        .into_iter()
        .next()?
        .ok()
}

async fn copy(mut response: Response, file: &mut BufWriter) -> Result<Contents> {
    let mut tail = Vec::new();
    while let Some(piece) = response.chunk().await.map_err(reqwest::Error::without_url)? {
        tail.extend_from_slice(&piece[piece.len().saturating_sub(TAIL_BYTES)..]);
        tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
        file.put(piece).await?;
    }
    ensure!(tail.ends_with(b"PAR1"), "the response is no whole Parquet file");
    contents_in(&tail).context("the footer does not describe the file's contents")
}
