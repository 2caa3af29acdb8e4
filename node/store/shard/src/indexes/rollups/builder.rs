//! A worker's part: writes and uploads a rollup, and commits nothing. It reads summaries and indexes past the caches of queries, and no span.

use std::io::Write as _;

use block::Block;
use block::summary::rollup::{Input, RollupBlock, RollupWriter};
use catalog::{CatalogView, Command, IndexRecord, ObjectId};
use counts::RollupLength;
use futures::stream::{self, StreamExt as _};
use model::{BlockId, TenantId};

use super::{Need, Period, Source};
use crate::disk::scratch::ScratchFile;
use crate::error::Result;
use crate::indexes::trace_index::Indexer;
use crate::jobs::{JobFailure, JobOutput};
use crate::read::blocks::location_of;
use crate::store::Store;

/// Summaries that are fetched at once, a few MB each.
const READS_IN_FLIGHT: usize = 4;

impl Indexer {
    /// Builds the rollup of `blocks`, which belong to one period of `hours`, to replace the rollups `old`. Blocks without readable
    /// counts are left out and named as damaged. If another rollup proves damaged, the output only drops that.
    ///
    /// Errors, cancel: nothing has changed; an orphan object may be left.
    #[boxed::future]
    pub async fn build_rollup(
        &self,
        tenant: TenantId,
        mut old: Vec<ObjectId>,
        blocks: &[BlockId],
        hours: u32,
    ) -> Result<JobOutput> {
        let rolled = [RollupLength::Hour, RollupLength::Day]
            .into_iter()
            .find(|rolled| rolled.hours() == hours);
        let rolled = rolled.ok_or_else(JobFailure::unexpected)?;
        // Erasure relies on the name being older than the view.
        let id = ObjectId((self.new_block_id)());
        let view = self.catalog.view();
        let own = |id: &BlockId| view.block(*id).filter(|record| record.tenant == tenant).cloned();
        let Some(records) = blocks.iter().map(own).collect::<Option<Vec<_>>>() else {
            return Ok(JobOutput::Obsolete);
        };
        let sources = self.blocks.cover(&view, &records, Need::Inputs(rolled)).await;
        let reading = Vec::from_iter(
            sources
                .iter()
                .map(|source| Box::pin(self.read_input(&view, source, rolled))),
        );
        let mut inputs = stream::iter(reading).buffered(READS_IN_FLIGHT);
        let (mut writer, mut listed, mut damaged) = (RollupWriter::new(tenant.clone(), rolled), Vec::new(), Vec::new());
        for source in &sources {
            let input = inputs.next().await.expect("each source is read");
            let add = move || {
                let added = input.and_then(|input| {
                    Ok(input
                        .map(|(input, blocks)| writer.add(input).map(|()| blocks))
                        .transpose()?)
                });
                (added, writer)
            };
            let added;
            (added, writer) = self.threads.spawn(add).await.expect("adding summaries does not panic");
            match (added, &source.rollup) {
                (Ok(Some(blocks)), _) => listed.extend(blocks),
                (Err(error), _) if error.damaged_object().is_none() => return Err(error),
                (_, None) => damaged.push(source.records[0].id),
                (_, Some(rollup)) => {
                    (old, listed) = (vec![rollup.object.id], Vec::new());
                    break;
                }
            }
        }
        let new = match listed.len() {
            0 | 1 => None,
            _ => Some(
                Box::pin(self.upload_rollup(id, writer, listed, (&tenant, Period::of_block(&records[0], rolled))))
                    .await?,
            ),
        };
        let command = Box::new(Command::PutTraceIndex { tenant, old, new });
        Ok(JobOutput::Change { command, damaged })
    }

    /// The summary of a source, and its blocks. `None`: it has no counts.
    async fn read_input(
        &self,
        view: &CatalogView,
        source: &Source,
        rolled: RollupLength,
    ) -> Result<Option<(Input, Vec<RollupBlock>)>> {
        let reader = self.store.reader();
        let ((path, end), record) = (self.blocks.place_of(view, source)?, &source.records[0]);
        let Some(input) = Input::read(&reader, &path, end, &record.tenant, rolled).await? else {
            return Ok(None);
        };
        let mut listed = source.listed().to_vec();
        if !source.is_rollup() {
            let block = Block::open(reader, &path, &location_of(record), &record.tenant).await?;
            listed.push(RollupBlock {
                id: record.id,
                created_unix_nanos: record.created_unix_nanos,
                has_parts: block.index().may_add_to_spans(),
            });
        }
        Ok(Some((input, listed)))
    }

    async fn upload_rollup(
        &self,
        id: ObjectId,
        writer: RollupWriter,
        listed: Vec<RollupBlock>,
        (tenant, period): (&TenantId, Period),
    ) -> Result<IndexRecord> {
        let blocks = listed.len() as u32;
        let (file, mut sink) = ScratchFile::create(self.scratch_dir.join(format!("{}.parquet", id.0)))?;
        let writing = self.threads.spawn(move || {
            let (bytes, directory) = writer.finish(listed)?;
            sink.write_all(&bytes)?;
            Ok::<_, block::Error>((sink, directory..bytes.len() as u64))
        });
        let (sink, footer) = writing.await.expect("writing a rollup does not panic")?;
        Ok(IndexRecord {
            object: self
                .upload(id, Store::rollup_key(tenant, id.0), (&file, sink), footer)
                .await?,
            tenant: tenant.clone(),
            kind: period.rollup_of(blocks),
            // An empty range, so that no lookup of a trace id reads it.
            hashes: Some((0, 0)),
        })
    }
}
