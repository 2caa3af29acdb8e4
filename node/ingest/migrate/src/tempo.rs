//! Imports a bucket of Grafana Tempo: `<prefix>/<tenant>/<block id>/{meta.json, data.parquet}`.
//!
//! A block is live while its `meta.json` exists. Blocks are read newest first, one row group at a time. Tempo may keep
//! running: when its compactor deletes a block before it was read, the bucket is listed again for the block that
//! replaced it.
//!
//! Replicas of a span, and spans that recur in a compacted block, are all sent; the node deduplicates them.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

mod columns;
mod file;
mod meta;
mod otlp;
mod pages;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use wire::ingest::Rejection;

pub use self::file::read_file;
use self::file::{Footer, TAIL_BYTES};
pub use self::meta::BlockMeta;
use crate::import::{Import, TenantImport, ensure_complete};
use crate::window::{Window, unix_nanos};

const META_FILE: &str = "meta.json";
const META_BYTES_MAX: u64 = 1 << 20;
const METAS_IN_FLIGHT: usize = 16;
/// Maximum passes over a tenant whose blocks Tempo keeps deleting during the import.
const PASSES_MAX: usize = 10;

/// The blocks to import.
#[derive(Debug)]
pub struct Source {
    pub store: Arc<dyn ObjectStore>,
    pub prefix: Path,
    /// Empty: all tenants of the bucket.
    pub tenants: Vec<String>,
    /// Blocks that overlap the window are imported entirely.
    pub window: Window,
    /// Ids of blocks to leave out.
    pub skipped: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum BlockOutcome {
    Read,
    InCheckpoint,
    OutsideWindow,
    PastRetention,
    Vanished,
    Failed,
}

impl BlockOutcome {
    fn label(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::InCheckpoint => "finished by an earlier run",
            Self::OutsideWindow => "outside --since and --until",
            Self::PastRetention => "past the retention",
            Self::Vanished => "deleted by Tempo meanwhile",
            Self::Failed => "failed",
        }
    }
}

/// A source error fails one block; a destination error fails the command.
enum BlockError {
    Source(anyhow::Error),
    Destination(anyhow::Error),
}

impl Source {
    /// Imports the tenants one by one and reports on `out`. Fails at the end if any data was not imported.
    #[boxed::future]
    pub async fn import(&self, import: &mut Import, out: &mut (dyn Write + Send)) -> Result<()> {
        let (tenants, mut problems) = (self.tenants().await?, 0);
        for tenant in &tenants {
            let mut sink = TenantImport::begin(import, Some(tenant), out).await?;
            ensure!(
                tenants.len() == 1 || sink.totals.tenant == *tenant,
                "the spans of tenant {tenant} would be stored for tenant {}: enable multitenancy, or import one --tenant at a time",
                sink.totals.tenant
            );
            self.import_tenant(tenant, &mut sink).await?;
            problems += sink.finish().await?;
        }
        ensure_complete(problems)
    }

    /// The folders that hold at least one block.
    async fn tenants(&self) -> Result<Vec<String>> {
        let mut folders = self.tenants.clone();
        if folders.is_empty() {
            let listed = self.store.list_with_delimiter(Some(&self.prefix)).await?;
            folders.extend(
                listed
                    .common_prefixes
                    .iter()
                    .filter_map(|folder| folder.filename().map(str::to_owned)),
            );
        }
        let mut tenants = Vec::new();
        for folder in folders {
            match self.block_ids(&folder)?.try_next().await? {
                Some(_) => tenants.push(folder),
                None => ensure!(self.tenants.is_empty(), "the bucket has no blocks of tenant {folder}"),
            }
        }
        ensure!(
            !tenants.is_empty(),
            "no Tempo blocks found: --from must name the folder that holds <tenant>/<block id>/{META_FILE}"
        );
        Ok(tenants)
    }

    fn path(&self, relative: &str) -> Result<Path> {
        Ok(Path::parse(format!("{}/{relative}", self.prefix))?)
    }

    fn block_ids(&self, tenant: &str) -> Result<stream::BoxStream<'static, object_store::Result<String>>> {
        let folder = self.path(tenant)?;
        let depth = folder.parts().count();
        let ids = self.store.list(Some(&folder)).try_filter_map(move |object| {
            let parts: Vec<&str> = object.location.as_ref().split('/').skip(depth).collect();
            std::future::ready(Ok(match parts[..] {
                [id, META_FILE] => Some(id.to_owned()),
                _ => None,
            }))
        });
        Ok(ids.boxed())
    }

    async fn import_tenant(&self, tenant: &str, sink: &mut TenantImport<'_>) -> Result<()> {
        let (mut seen, mut outcomes) = (BTreeSet::new(), BTreeMap::<BlockOutcome, u64>::new());
        for pass in 1..=PASSES_MAX {
            let blocks = self.new_blocks(tenant, &mut seen).await?;
            let (count, mut has_vanished) = (blocks.len(), false);
            for (index, (block, meta)) in blocks.into_iter().enumerate() {
                writeln!(sink.out, "block {} of {count}: {block}", index + 1)?;
                let outcome = match self.import_block(&block, meta, sink).await {
                    Ok(outcome) => outcome,
                    Err(BlockError::Destination(error)) => return Err(error),
                    Err(BlockError::Source(_)) if self.has_vanished(&block).await? => BlockOutcome::Vanished,
                    Err(BlockError::Source(error)) => {
                        sink.report(&format!("block {block}: {error:#}"))?;
                        sink.finish_part(&block).await?;
                        BlockOutcome::Failed
                    }
                };
                has_vanished |= outcome == BlockOutcome::Vanished;
                *outcomes.entry(outcome).or_default() += 1;
            }
            if !has_vanished {
                break;
            } else if pass == PASSES_MAX {
                sink.report("Tempo keeps deleting blocks before they are read: stop its compaction and run again")?;
            }
        }
        let has_expired = outcomes.contains_key(&BlockOutcome::PastRetention)
            || sink.totals.rejected.contains_key(Rejection::TooOld.label());
        if has_expired && sink.expired_part(self.window).is_some() {
            sink.report_expired()?;
        }
        let outcomes: Vec<_> = outcomes
            .iter()
            .map(|(outcome, count)| format!("{count} {}", outcome.label()))
            .collect();
        Ok(writeln!(sink.out, "blocks of {tenant}: {}", outcomes.join(", "))?)
    }

    /// The blocks that are not in `seen` yet, as `<tenant>/<block id>`, newest first.
    async fn new_blocks(&self, tenant: &str, seen: &mut BTreeSet<String>) -> Result<Vec<(String, Result<BlockMeta>)>> {
        // A listing is not atomic: it can miss both the inputs and the output of a concurrent compaction. A second
        // listing then finds the output.
        let mut ids: BTreeSet<String> = self.block_ids(tenant)?.try_collect().await?;
        ids.append(&mut self.block_ids(tenant)?.try_collect().await?);
        ids.retain(|id| !self.skipped.contains(id) && seen.insert(id.clone()));
        let metas = stream::iter(ids).map(|id| async move {
            let block = format!("{tenant}/{id}");
            let meta = self.meta(&block).await.context(META_FILE);
            (block, meta)
        });
        let mut blocks: Vec<_> = metas.buffered(METAS_IN_FLIGHT).collect().await;
        blocks.sort_by_key(|(_, meta)| Reverse(meta.as_ref().ok().map(|meta| meta.end_time)));
        Ok(blocks)
    }

    async fn meta(&self, block: &str) -> Result<BlockMeta> {
        let object = self.store.get(&self.path(&format!("{block}/{META_FILE}"))?).await?;
        ensure!(object.meta.size <= META_BYTES_MAX, "larger than 1 MiB");
        Ok(serde_json::from_slice(&object.bytes().await?)?)
    }

    async fn has_vanished(&self, block: &str) -> Result<bool> {
        let meta = self.store.head(&self.path(&format!("{block}/{META_FILE}"))?).await;
        Ok(matches!(meta, Err(object_store::Error::NotFound { .. })))
    }

    async fn import_block(
        &self,
        block: &str,
        meta: Result<BlockMeta>,
        sink: &mut TenantImport<'_>,
    ) -> Result<BlockOutcome, BlockError> {
        use BlockError::{Destination, Source};
        let meta = meta.map_err(Source)?;
        if unix_nanos(meta.end_time) < self.window.start || unix_nanos(meta.start_time) > self.window.end {
            return Ok(BlockOutcome::OutsideWindow);
        }
        if unix_nanos(meta.end_time) < sink.totals.oldest_unix_nanos {
            return Ok(BlockOutcome::PastRetention);
        }
        meta.check_format().map_err(Source)?;
        let path = self.path(&format!("{block}/data.parquet")).map_err(Source)?;
        let footer = self.footer(&path).await.map_err(Source)?;
        let mut outcome = BlockOutcome::InCheckpoint;
        for group in 0..footer.row_groups() {
            let part = format!("{block} {group}");
            if sink.is_finished(&part) {
                continue;
            }
            let bytes = self
                .download(&path, footer.range(group).map_err(Source)?)
                .await
                .map_err(Source)?;
            for trace in footer.traces(group, bytes, &meta).map_err(Source)? {
                let pushed = match trace {
                    Ok(trace) => sink.push(&trace).await,
                    Err(error) => sink.report(&format!("block {block}, row group {group}: {error:#}")),
                };
                pushed.map_err(Destination)?;
            }
            sink.finish_part(&part).await.map_err(Destination)?;
            outcome = BlockOutcome::Read;
        }
        Ok(outcome)
    }

    async fn footer(&self, path: &Path) -> Result<Footer> {
        let size = self.store.head(path).await?.size;
        let tail = self.download(path, size.saturating_sub(TAIL_BYTES)..size).await?;
        Footer::decode(&self.download(path, Footer::locate(&tail, size)?).await?, size)
    }

    /// Reads in parallel parts: a row group of 100 MB in one request is slow and may exceed the store's request timeout.
    async fn download(&self, path: &Path, range: std::ops::Range<u64>) -> Result<bytes::Bytes> {
        const PART_BYTES: usize = 8 << 20;
        const PARTS_IN_FLIGHT: usize = 4;
        let (end, mut bytes) = (range.end, Vec::new());
        let part = |start: u64| self.store.get_range(path, start..end.min(start + PART_BYTES as u64));
        let mut parts = stream::iter(range.step_by(PART_BYTES))
            .map(part)
            .buffered(PARTS_IN_FLIGHT);
        while let Some(part) = parts.try_next().await? {
            bytes.extend_from_slice(&part);
        }
        Ok(bytes.into())
    }
}
