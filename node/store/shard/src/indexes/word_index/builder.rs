//! A worker's part: writes and uploads a word index, and commits nothing. Its reads bypass the caches of queries.

use std::fs::File;
use std::sync::Arc;

use block::word_index::{CoveredBlock, WordIndexWriter};
use block::{Block, Columns, Field, JoiningReader, RangeReader};
use catalog::{BlockRecord, CatalogView, Command, IndexKind, IndexRecord, ObjectId, ObjectRecord};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use hashbrown::HashSet;
use model::{BlockId, TenantId};
use parking_lot::Mutex;

use crate::disk::scratch::ScratchFile;
use crate::error::Result;
use crate::indexes::trace_index::Indexer;
use crate::jobs::{JobOutput, JobThreads};
use crate::read::blocks::location_of;
use crate::store::Store;

/// Row groups that are fetched at once, about 3 MB each.
const READS_IN_FLIGHT: usize = 3;

type SharedWriter = Arc<Mutex<WordIndexWriter<File>>>;

impl Indexer {
    /// Builds a word index of `blocks` and of the blocks of the indexes `old`, as far as they are in the catalog. If an input is
    /// damaged, the output only drops that index or names those blocks.
    ///
    /// Errors, cancel: nothing has changed; an orphan object may be left.
    #[boxed::future]
    pub async fn build_words(&self, tenant: &TenantId, old: Vec<ObjectId>, blocks: &[BlockId]) -> Result<JobOutput> {
        // Erasure relies on the name being older than the view.
        let id = ObjectId((self.new_block_id)());
        let view = self.catalog.view();
        let all = view.word_indexes_of(tenant).map(|index| &index.object);
        let inputs = Vec::from_iter(all.filter(|object| old.contains(&object.id)));
        if inputs.len() < old.len() {
            return Ok(JobOutput::Obsolete);
        }
        let mut damaged = Vec::new();
        let (old, new) = match self
            .write_words(id, &view, tenant, (&inputs, blocks), &mut damaged)
            .await
        {
            Ok(new) if damaged.is_empty() => (old, new),
            Ok(_) => (Vec::new(), None),
            Err(error) => {
                let path = error.damaged_object();
                let Some(input) = inputs
                    .iter()
                    .find(|input| path == Some(self.store.path(&input.path).as_ref()))
                else {
                    return Err(error);
                };
                self.blocks.note_word_index_error(input.id, &error);
                (vec![input.id], None)
            }
        };
        let tenant = tenant.clone();
        let command = Box::new(Command::PutTraceIndex { tenant, old, new });
        Ok(JobOutput::Change { command, damaged })
    }

    async fn write_words(
        &self,
        id: ObjectId,
        view: &CatalogView,
        tenant: &TenantId,
        (old, blocks): (&[&ObjectRecord], &[BlockId]),
        damaged: &mut Vec<BlockId>,
    ) -> Result<Option<IndexRecord>> {
        let reader = self.store.reader();
        let scratch = |suffix| self.scratch_dir.join(format!("{}{suffix}.parquet", id.0));
        let (_runs, spill) = ScratchFile::create_readable(scratch("-runs"))?;
        let (mut writer, mut listed) = (
            WordIndexWriter::new(tenant, self.memory as usize, spill),
            HashSet::new(),
        );
        for object in old {
            let index = self.blocks.open_word_index(tenant, object).await?;
            writer.add_index(index, |block| view.block(block.id).is_some() && listed.insert(block.id))?;
        }
        let writer = Arc::new(Mutex::new(writer));
        for block in blocks {
            // A merge may have replaced the block while the others were read.
            let view = self.catalog.view();
            let Some(record) = view
                .block(*block)
                .filter(|record| record.tenant == *tenant && listed.insert(record.id))
            else {
                continue;
            };
            match self.add_words(&view, record, &reader, &writer).await {
                Err(error) if error.damaged_object().is_some() => {
                    let error = &error as &dyn std::error::Error;
                    tracing::error!(error, %block, "the words of a damaged block cannot be indexed");
                    damaged.push(*block);
                }
                added => added?,
            }
        }
        if listed.is_empty() || !damaged.is_empty() {
            return Ok(None);
        }
        let writer = Arc::into_inner(writer).expect("every step has ended").into_inner();
        let (file, mut sink) = ScratchFile::create(scratch(""))?;
        let writing = self
            .threads
            .block_on(async move { (writer.write(&reader, &mut sink).await, sink) });
        let (written, sink) = writing.await.expect("writing an index does not panic");
        let (directory, entries) = written?;
        Ok(Some(IndexRecord {
            tenant: tenant.clone(),
            object: self
                .upload(id, Store::word_index_key(tenant, id.0), (&file, sink), directory)
                .await?,
            kind: IndexKind::Words {
                blocks: listed.len() as u32,
                entries,
            },
            // An empty range, so that no lookup of a trace id reads it.
            hashes: Some((0, 0)),
        }))
    }

    async fn add_words(
        &self,
        view: &CatalogView,
        record: &BlockRecord,
        reader: &Arc<dyn RangeReader>,
        writer: &SharedWriter,
    ) -> Result<()> {
        let path = self.blocks.path_of(view, record)?;
        let reader = Arc::new(JoiningReader::new(Arc::clone(reader)));
        let block = &Block::open(reader, path.as_ref(), &location_of(record), &record.tenant).await?;
        let covered = CoveredBlock {
            id: record.id,
            object: record.object.0,
            created_unix_nanos: record.created_unix_nanos,
            spans: record.spans,
            row_groups: block.index().fences().len() as u32,
        };
        let begun = block.clone();
        step(&self.threads, writer, move |writer| writer.add_block(covered, &begun)).await?;
        // Ids and times, which are half of the bytes, come before the name.
        let columns = &Vec::from_iter(Field::Name.ordinal()..block.index().schema().len());
        let adding = stream::iter(0..covered.row_groups as usize).map(|group| async move {
            let rows = block
                .read_row_group(group, Columns::Some(columns), |rows| {
                    rows.verify().map(|()| rows.clone())
                })
                .await?;
            step(&self.threads, writer, move |writer| writer.add_row_group(&rows)).await
        });
        adding.buffered(READS_IN_FLIGHT).try_collect().await
    }
}

/// Runs a step of the writer outside the async runtime.
async fn step(
    threads: &JobThreads,
    writer: &SharedWriter,
    work: impl FnOnce(&mut WordIndexWriter<File>) -> block::Result<()> + Send + 'static,
) -> Result<()> {
    let writer = Arc::clone(writer);
    let working = threads.spawn(move || work(&mut writer.lock()));
    Ok(working.await.expect("collecting words does not panic")?)
}
