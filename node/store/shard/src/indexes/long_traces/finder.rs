//! A worker's part: searches a hash partition for long traces and uploads their list, and commits nothing.
//!
//! Equal hashes are only candidates. The trace ids of their row groups confirm them, and the spans' times decide.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::sync::Arc;

use block::long_traces::{LongTrace, LongTraceList};
use block::trace_index::{Place, Repeats, hash_of};
use block::{Block, Columns, RowGroup};
use catalog::{BlockRecord, CatalogView, Command, IndexKind, IndexRecord, ObjectId};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use model::times::JOINED_WITHIN_NANOS;
use model::{BlockId, SpanTimes, TenantId, TimeCoverage, TraceId};

use super::progress::{ALL_HASHES, Watermarks};
use super::{length_of, watermark_of};
use crate::disk::scratch::ScratchFile;
use crate::error::Result;
use crate::indexes::trace_index::{Indexer, entries};
use crate::jobs::JobOutput;
use crate::store::Store;

/// A shorter list is written again with the new traces.
const ABSORBED_MAX: u32 = 32 << 10;
/// The memory for one place of a candidate, until its list is written.
const PLACE_BYTES: u64 = 128;
/// The memory for a trace of a block without an index.
const ENTRY_BYTES: u64 = 16;
/// Row groups that are read at once.
const READS_IN_FLIGHT: usize = 8;
/// A trace is forgotten once it is this much older than every block, which is longer than any window of merges.
const FORGOTTEN_NANOS: u64 = 10 * 24 * 3_600 * 1_000_000_000;

/// By block and row group, the hashes that other blocks have too.
type Candidates = BTreeMap<u32, BTreeMap<u32, Vec<u64>>>;

/// The search of one partition. A block's number is its position in `records`.
struct Search<'a> {
    indexer: &'a Indexer,
    view: &'a CatalogView,
    tenant: &'a TenantId,
    records: Vec<Arc<BlockRecord>>,
    damaged: BTreeSet<BlockId>,
}

impl Indexer {
    /// Lists the long traces that have a part in a block of these placement hashes after their watermark. If they are too many for
    /// the memory, the watermark advances only over the earlier blocks.
    ///
    /// Errors, cancel: nothing has changed; an orphan object may be left.
    #[boxed::future]
    pub async fn find_long_traces(&self, tenant: TenantId, hashes: (u64, u64)) -> Result<JobOutput> {
        // The time is read first, so that every block that the view lacks arrives at that time or later.
        let now = self.catalog.now().unix_nanos;
        let view = self.catalog.view();
        let in_partition = view
            .blocks_of(&tenant)
            .filter(|record| record.may_hold_hashes(Some(hashes)));
        let mut search = Search {
            indexer: self,
            view: &view,
            tenant: &tenant,
            records: in_partition.filter(|record| record.spans > 0).cloned().collect(),
            damaged: BTreeSet::new(),
        };
        let (old, mut list) = Box::pin(search.absorbed(hashes, now)).await?;
        let from = Watermarks::of(&view, &tenant, now).at(hashes);
        let (candidates, watermark) = Box::pin(search.of_new_blocks(from, now, &list.unread)).await?;
        let found = Box::pin(search.confirm(candidates)).await?;
        list.unread = search.damaged.into_iter().collect();
        list.traces.retain(|trace| !found.contains_key(&trace.id));
        list.traces.extend(found.into_iter().map(|(id, times)| LongTrace {
            id,
            found_unix_nanos: now,
            times,
        }));

        let id = ObjectId((self.new_block_id)());
        let (file, mut sink) = ScratchFile::create(self.scratch_dir.join(format!("{}.parquet", id.0)))?;
        let (bytes, length) = list.encode(&tenant)?;
        sink.write_all(&bytes).map_err(block::Error::from)?;
        let (key, footer) = (Store::long_traces_key(&tenant, id.0), length..bytes.len() as u64);
        let new = Some(IndexRecord {
            object: self.upload(id, key, (&file, sink), footer).await?,
            tenant: tenant.clone(),
            kind: IndexKind::LongTraces {
                length: u32::try_from(list.unread.len() + list.traces.len()).unwrap_or(u32::MAX - 1),
                watermark_unix_nanos: watermark,
            },
            hashes: Some(hashes),
        });
        Ok(JobOutput::change(Command::PutTraceIndex { tenant, old, new }))
    }
}

impl Search<'_> {
    /// The lists that the new one replaces, and their contents that still matter.
    async fn absorbed(&self, (first, last): (u64, u64), now: u64) -> Result<(Vec<ObjectId>, LongTraceList)> {
        let oldest = self
            .view
            .blocks_of(self.tenant)
            .map(|record| record.ages_from_unix_nanos())
            .min();
        let horizon = oldest.unwrap_or(0).saturating_sub(FORGOTTEN_NANOS);
        let (mut old, mut all) = (Vec::new(), LongTraceList::default());
        for record in Vec::from_iter(self.view.long_traces_of(self.tenant)) {
            let (from, to) = record.hashes.unwrap_or(ALL_HASHES);
            let is_absorbed = length_of(record) < ABSORBED_MAX || watermark_of(record) > now;
            if watermark_of(record) < horizon && length_of(record) >= ABSORBED_MAX {
                old.push(record.object.id);
            } else if first <= from && to <= last && is_absorbed {
                old.push(record.object.id);
                if length_of(record) > 0 {
                    let list = self.indexer.blocks.long_trace_list(record).await?;
                    all.unread.extend(&list.unread);
                    let matters = |trace: &&LongTrace| trace.times.overlaps(horizon, u64::MAX);
                    all.traces.extend(list.traces.iter().filter(matters).cloned());
                }
            }
        }
        Ok((old, all))
    }

    /// The candidates of the blocks that have arrived since `from` or were `unread`, and the watermark that they reach.
    async fn of_new_blocks(&mut self, from: u64, now: u64, unread: &[BlockId]) -> Result<(Candidates, u64)> {
        let arrivals = self.records.iter().map(|record| record.arrived_unix_nanos());
        let mut later = Vec::from_iter(BTreeSet::from_iter(
            arrivals.filter(|arrived| (from..now).contains(arrived)),
        ));
        let mut until = u64::MAX;
        loop {
            let is_new = |record: &Arc<BlockRecord>| {
                (from..until).contains(&record.arrived_unix_nanos()) || unread.contains(&record.id)
            };
            let is_new = Vec::from_iter(self.records.iter().map(is_new));
            let places_max = match later.len() {
                0 | 1 => u64::MAX,
                _ => self.indexer.memory / PLACE_BYTES,
            };
            if let Some(candidates) = self.candidates(&is_new, places_max).await? {
                return Ok((candidates, until.min(now)));
            }
            until = later[later.len() / 2];
            later.truncate(later.len() / 2);
        }
    }

    /// The hashes that a new block shares with others, which together last over an hour. `None` beyond `places_max`.
    async fn candidates(&mut self, is_new: &[bool], places_max: u64) -> Result<Option<Candidates>> {
        let Indexer { blocks, memory, .. } = self.indexer;
        let mut unindexed = Vec::from_iter(0..self.records.len() as u32);
        let mut indexes = Vec::new();
        for record in Vec::from_iter(self.view.trace_indexes_of(self.tenant)) {
            let is_in_partition = |block: &Arc<BlockRecord>| block.may_hold_hashes(record.hashes);
            let index = match self.records.iter().any(is_in_partition) {
                true => blocks.open_index(record).await,
                false => continue,
            };
            let index = match index {
                Err(error) if error.damaged_object().is_some() => continue,
                opened => opened?,
            };
            let mut numbers = vec![None; index.index().blocks().len()];
            unindexed.retain(|number| {
                let own = index.number_of(&self.records[*number as usize]);
                own.inspect(|own| numbers[*own as usize] = Some(*number)).is_none()
            });
            if numbers.iter().any(Option::is_some) {
                indexes.push((index, numbers));
            }
        }
        let unindexed_traces: u64 = unindexed
            .iter()
            .map(|number| entries(&self.records[*number as usize]))
            .sum();
        let slices = (unindexed_traces * ENTRY_BYTES).div_ceil(*memory).max(1);
        let (is_new, records): (Arc<[bool]>, Arc<[_]>) = (is_new.into(), self.records.as_slice().into());
        let (mut candidates, mut count) = (Candidates::new(), 0);
        for slice in 0..slices {
            let mut repeats = Repeats::of_slice(slice, slices);
            for (index, numbers) in &indexes {
                repeats.add_index(index.index(), numbers.clone());
            }
            for number in &unindexed {
                let added = async { Ok(repeats.add(&self.open(*number).await?, *number).await?) }.await;
                self.unless_damaged(*number, added)?;
            }
            let (is_new, records) = (Arc::clone(&is_new), Arc::clone(&records));
            let finding = self.indexer.threads.block_on(async move {
                let add = |hash, places: &[Place]| {
                    let holders = || places.iter().map(|place| &records[place.block as usize]);
                    let start = holders().map(|record| record.min_unix_nanos).min().unwrap_or(0);
                    let lasts_long = holders().any(|record| record.max_unix_nanos - start > JOINED_WITHIN_NANOS);
                    if lasts_long && places.iter().any(|place| is_new[place.block as usize]) {
                        for place in places {
                            let of_block = candidates.entry(place.block).or_default();
                            of_block.entry(place.row_group).or_default().push(hash);
                        }
                        count += places.len() as u64;
                    }
                    count <= places_max
                };
                repeats.find(add).await.map(|()| (candidates, count))
            });
            (candidates, count) = finding.await.expect("merging indexes does not panic")?;
            if count > places_max {
                return Ok(None);
            }
        }
        Ok(Some(candidates))
    }

    /// The long traces among the candidates, with their times.
    async fn confirm(&mut self, candidates: Candidates) -> Result<BTreeMap<TraceId, TimeCoverage>> {
        let mut found = BTreeMap::<TraceId, (usize, TimeCoverage)>::new();
        for (number, groups) in candidates {
            let read = async { parts_in(&self.open(number).await?, groups).await }.await;
            for (trace, times) in self.unless_damaged(number, read)?.unwrap_or_default() {
                let (holders, all) = found.entry(trace).or_default();
                *holders += 1;
                all.add_all(&times);
            }
        }
        let if_long = |(trace, (holders, times)): (TraceId, (usize, TimeCoverage))| {
            let lasts = times.intervals().last()?.1 - times.intervals().first()?.0;
            (holders > 1 && lasts > JOINED_WITHIN_NANOS).then_some((trace, times))
        };
        Ok(found.into_iter().filter_map(if_long).collect())
    }

    async fn open(&self, number: u32) -> Result<Block> {
        let record = &self.records[number as usize];
        self.indexer.blocks.open_without_filters(self.view, record).await
    }

    /// Leaves a damaged block to the next search, so that it holds up no other.
    fn unless_damaged<T>(&mut self, number: u32, read: Result<T>) -> Result<Option<T>> {
        match read {
            Err(error) if error.damaged_object().is_some() => {
                self.damaged.insert(self.records[number as usize].id);
                Ok(None)
            }
            read => read.map(Some),
        }
    }
}

/// The times of the traces that have these hashes, which ascend, in these row groups.
async fn parts_in(block: &Block, groups: BTreeMap<u32, Vec<u64>>) -> Result<BTreeMap<TraceId, TimeCoverage>> {
    let reading = Vec::from_iter(groups.into_iter().map(|(group, hashes)| async move {
        let times_in = |rows: &RowGroup| {
            let mut spans = Vec::new();
            rows.visit_members(
                |trace| hashes.binary_search(&hash_of(trace)).is_ok(),
                |span| {
                    let end = span.start_unix_nanos.saturating_add_signed(span.duration_nanos.max(0));
                    spans.push((
                        TraceId(span.trace.to_be_bytes()),
                        SpanTimes::new(span.start_unix_nanos, end),
                    ));
                },
            )?;
            Ok(spans)
        };
        let columns = RowGroup::member_columns(block.index(), group as usize);
        block
            .read_row_group(group as usize, Columns::Some(&columns), times_in)
            .await
    }));
    let (mut read, mut parts) = (stream::iter(reading).buffered(READS_IN_FLIGHT), BTreeMap::new());
    while let Some(spans) = read.try_next().await? {
        for (trace, times) in spans {
            let of_trace: &mut TimeCoverage = parts.entry(trace).or_default();
            of_trace.add_span(&times);
        }
        // Cached row groups would otherwise be decoded without ever yielding.
        tokio::task::yield_now().await;
    }
    Ok(parts)
}
