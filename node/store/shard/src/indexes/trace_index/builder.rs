//! A worker's part of indexing: writes and uploads an index, and commits nothing.

use std::sync::Arc;

use block::trace_index::TraceIndexWriter;
use catalog::{BlockRecord, CatalogView, Command, IndexKind, IndexRecord, ObjectId, ObjectRecord};
use hashbrown::HashSet;
use model::{BlockId, TenantId};

use super::Indexer;
use super::picker::{PlannedIndex, entries, hashes_of};
use crate::cataloging::announcements::{announce, withdraw_if_refused};
use crate::disk::scratch::{ScratchFile, Sink};
use crate::error::Result;
use crate::jobs::JobOutput;
use crate::read::blocks::location_of;
use crate::store::Store;

impl Indexer {
    /// Builds an index of those `blocks` that are still in the catalog, to replace the indexes `old`.
    ///
    /// Errors, cancel: nothing has changed; an orphan object may be left.
    #[boxed::future]
    pub async fn build(&self, tenant: &TenantId, old: Vec<ObjectId>, blocks: &[BlockId]) -> Result<JobOutput> {
        let view = self.catalog.view();
        let is_old = |index: &&Arc<IndexRecord>| old.contains(&index.object.id);
        if view.trace_indexes_of(tenant).filter(is_old).count() < old.len() {
            return Ok(JobOutput::Obsolete);
        }
        let blocks = blocks.iter().filter_map(|id| view.block(*id)).map(Arc::clone).collect();
        let (plan, mut damaged) = (PlannedIndex { old, blocks }, Vec::new());
        let new = self.write_index(&view, tenant, &plan, &mut damaged).await?;
        let (tenant, old) = (tenant.clone(), plan.old);
        let command = Box::new(Command::PutTraceIndex { tenant, old, new });
        Ok(JobOutput::Change { command, damaged })
    }

    /// Writes and uploads an index; `None` if no block is left to cover. Blocks that an old index covers are not read.
    /// Unreadable blocks are added to `damaged`.
    pub async fn write_index(
        &self,
        view: &CatalogView,
        tenant: &TenantId,
        plan: &PlannedIndex,
        damaged: &mut Vec<BlockId>,
    ) -> Result<Option<IndexRecord>> {
        let mut writer = TraceIndexWriter::new(tenant);
        let mut covered = Vec::new();
        let mut new: Vec<&Arc<BlockRecord>> = plan.blocks.iter().collect();
        for record in view
            .trace_indexes_of(tenant)
            .filter(|index| plan.old.contains(&index.object.id))
        {
            let index = match self.blocks.open_index(record).await {
                // A damaged index covers nothing, so its blocks are read.
                Err(error) if error.damaged_object().is_some() => continue,
                opened => opened?,
            };
            let mut kept = HashSet::new();
            new.retain(|block| match index.number_of(block) {
                Some(number) => {
                    kept.insert(number);
                    covered.push(*block);
                    false
                }
                None => true,
            });
            if !kept.is_empty() {
                writer.add_index(index.index(), |number| kept.contains(&number))?;
            }
        }
        let mut new_entries = 0;
        for record in new {
            new_entries += entries(record);
            // The blocks of a damaged index, or the plan of a leader with more memory, may not fit.
            if new_entries > self.new_entries_max() && new_entries > entries(record) {
                break;
            }
            match self.add(view, record, &mut writer).await {
                Ok(()) => covered.push(record),
                Err(error) if error.damaged_object().is_some() => {
                    tracing::error!(
                        error = &error as &dyn std::error::Error,
                        block = %record.id,
                        "the traces of a damaged block cannot be indexed"
                    );
                    damaged.push(record.id);
                }
                Err(error) => return Err(error),
            }
        }
        if covered.is_empty() {
            return Ok(None);
        }
        let id = ObjectId((self.new_block_id)());
        let (file, sink) = ScratchFile::create(self.scratch_dir.join(format!("{}.parquet", id.0)))?;
        let writing = self.threads.block_on(writer.write(sink));
        let (sink, directory, bytes) = writing.await.expect("writing an index does not panic")?;
        let key = Store::trace_index_key(tenant, id.0);
        Ok(Some(IndexRecord {
            tenant: tenant.clone(),
            object: self.upload(id, key, (&file, sink), directory..bytes).await?,
            kind: IndexKind::TraceIds {
                blocks: u32::try_from(covered.len()).unwrap_or(u32::MAX),
                entries: covered.iter().map(|record| entries(record)).sum(),
            },
            hashes: hashes_of(covered),
        }))
    }

    /// Announces and uploads a written index, whose `footer` extends from its directory to its end.
    pub(crate) async fn upload(
        &self,
        id: ObjectId,
        key: String,
        (file, sink): (&ScratchFile, Sink),
        footer: std::ops::Range<u64>,
    ) -> Result<ObjectRecord> {
        let (checksum, bytes) = (file.finish(sink)?, footer.end);
        announce(&*self.catalog, id).await?;
        let upload = self.store.upload_file(&key, file.path(), bytes).await;
        Ok(ObjectRecord {
            id,
            etag: withdraw_if_refused(&*self.catalog, &[id], upload).await?,
            path: Arc::from(key),
            bytes,
            footer: footer.into(),
            checksum,
        })
    }

    async fn add(&self, view: &CatalogView, record: &BlockRecord, writer: &mut TraceIndexWriter) -> Result<()> {
        let open = self.blocks.open(view, record).await?;
        Ok(writer.add(open.block(), &location_of(record)).await?)
    }
}
