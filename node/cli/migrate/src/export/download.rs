//! Copies the Parquet file that a node streams for an hour into the export's store.
//!
//! A download that breaks is begun again. Its file appears only after its last bytes have arrived.

use anyhow::{Context as _, Result, ensure};
use object_store::ObjectStoreExt as _;
use object_store::buffered::BufWriter;
use object_store::path::Path;
use parquet::file::metadata::ParquetMetaDataReader;
use reqwest::Response;
use tokio::io::AsyncWriteExt as _;

use super::{Counts, Export};
use crate::window::{Window, timestamp};

const ATTEMPTS: u32 = 3;

/// The length of a file's metadata, and the format's mark.
type Trailer = [u8; 8];

impl Export {
    pub(super) async fn download(&self, hour: Window, path: &Path) -> Result<Counts> {
        let [start, end] = [hour.start, hour.end].map(|time| timestamp(time).to_string());
        let query = [("q", self.query.clone()), ("start", start), ("end", end)];
        let mut attempt = 1;
        let (bytes, trailer) = loop {
            let Some(response) = self.api.export(&query).await? else {
                return Ok(Counts::default());
            };
            let mut file = self.create(path);
            let error = match copy(response, &mut file).await {
                Ok(copied) => break file.shutdown().await.map(|()| copied)?,
                Err(error) => error.context(format!(
                    "{path} is not written; if the node broke off, its log says why"
                )),
            };
            // The first error is the one to report; an abandoned upload is not visible.
            let _ = file.abort().await;
            ensure!(attempt < ATTEMPTS, error);
            eprintln!("{error:#}; retrying");
            attempt += 1;
        };
        let [length @ .., _, _, _, _] = trailer;
        let end = bytes - trailer.len() as u64;
        let metadata = end.saturating_sub(u32::from_le_bytes(length).into())..end;
        let metadata = ParquetMetaDataReader::decode_metadata(&self.store.get_range(path, metadata).await?);
        let rows = metadata
            .with_context(|| format!("cannot read {path} back"))?
            .file_metadata()
            .num_rows();
        Ok(Counts {
            spans: usize::try_from(rows)?,
            ..Counts::default()
        })
    }
}

/// Returns the file's size and its last bytes.
async fn copy(mut response: Response, file: &mut BufWriter) -> Result<(u64, Trailer)> {
    let (mut bytes, mut last) = (0, Vec::new());
    while let Some(piece) = response.chunk().await.map_err(reqwest::Error::without_url)? {
        bytes += piece.len() as u64;
        last.extend_from_slice(&piece[piece.len().saturating_sub(size_of::<Trailer>())..]);
        last.drain(..last.len().saturating_sub(size_of::<Trailer>()));
        file.put(piece).await?;
    }
    let trailer = Trailer::try_from(last)
        .ok()
        .filter(|trailer| trailer.ends_with(b"PAR1"));
    Ok((bytes, trailer.context("the response is no whole Parquet file")?))
}
