//! A tenant's bytes by service, span name and attribute, from all its row groups or from a stratified sample.
//!
//! The blocks are laid end to end by age and cut into at least [`STRATA`] parts of equal bytes. Each part is represented by one
//! row group, of a block that is drawn in proportion to its bytes by a hash of its id. So all nodes draw the same
//! sample, it covers the whole retention, and a flush changes little of it, which keeps the cache useful.
//!
//! Invariant: the reads do not grow with the store. Out of scope: dividing one row group (`block::RowGroup::sizes`).

use std::collections::BTreeMap;
use std::sync::Arc;

use ::usage::savings::NO_SERVICE;
use ::usage::{Breakdown, OTHERS, Share};
use block::{Block, Columns, Field, RowGroup, RowGroupSizes, SpanPart};
use catalog::{BlockRecord, CatalogView};
use futures::StreamExt as _;
use futures::future::try_join_all;
use model::{BlockId, TraceId};
use tokio::sync::Semaphore;
use twox_hash::XxHash3_64;

use crate::cataloging::inventory::{SizedBlock, TenantInventory};
use crate::error::{Error, Result};
use crate::read::blocks::Blocks;
use crate::read::cache::{CatalogContents, Key, Kind};

/// Full row groups in a sample. They are fetched in one round, and dividing their million spans takes about 0.7 s of
/// CPU time, on two threads.
pub const STRATA: u64 = 16;
/// A tenant with no more row groups and spans than these is read whole, which costs no more than a sample.
const CENSUS_ROW_GROUPS: u64 = 128;
const CENSUS_SPANS: u64 = STRATA * block::format::ROW_GROUP_ROWS as u64;
/// Entries of a list, and services of an attribute, before the one for all others.
const ENTRIES_MAX: usize = 100;
const ATTRIBUTE_SERVICES_MAX: usize = 10;
/// Bounds on the memory of all breakdowns of a node: blocks that one has open, fetched KiB, concurrent decodes.
const BLOCKS_IN_FLIGHT: usize = STRATA as usize;
const FETCHED_KIB_MAX: u32 = 32 << 10;
const DECODES_MAX: usize = 2;
/// The bytes of an object beside its row groups. Resources are stored once in each block, in its index.
const OVERHEAD: &str = "(indexes and resources)";

/// Row groups to read, and the stored bytes that they stand for.
#[derive(Debug, Clone)]
struct Draw {
    block: SizedBlock,
    nth: Option<u64>,
    bytes: f64,
}

/// A number in (0, 1) that depends only on its arguments.
fn uniform(id: BlockId, seed: u64) -> f64 {
    let hash = XxHash3_64::oneshot_with_seed(seed, &id.0.to_le_bytes());
    ((hash >> 12) as f64 + 0.5) / (1u64 << 52) as f64
}

fn draws(stored: &TenantInventory) -> Vec<Draw> {
    let row_groups: usize = stored.blocks.iter().map(|block| block.record.row_groups.len()).sum();
    if row_groups as u64 <= CENSUS_ROW_GROUPS && stored.spans() <= CENSUS_SPANS {
        let whole = |block: &SizedBlock| Draw {
            block: block.clone(),
            nth: None,
            bytes: block.bytes as f64,
        };
        return stored.blocks.iter().map(whole).collect();
    }
    // Small row groups differ more and cost less. Powers of two keep the sample the same as the store grows.
    let affordable = CENSUS_SPANS * row_groups as u64 / stored.spans().max(1);
    let strata = 1usize << affordable.clamp(STRATA, CENSUS_ROW_GROUPS).ilog2();
    let width = stored.block_bytes() as f64 / strata as f64;
    let mut winners: Vec<Option<(f64, &SizedBlock)>> = vec![None; strata];
    let mut start = 0.0;
    for block in &stored.blocks {
        let end = start + block.bytes as f64;
        let first = (start / width) as usize;
        for (stratum, winner) in winners.iter_mut().enumerate().skip(first) {
            let overlap = end.min((stratum + 1) as f64 * width) - start.max(stratum as f64 * width);
            if stratum > first && overlap <= 0.0 {
                break;
            }
            // The least of exponential variates is each one's with a probability in proportion to its rate.
            let variate = -uniform(block.record.id, 0).ln() / overlap;
            if overlap > 0.0 && winner.is_none_or(|(least, _)| variate < least) {
                *winner = Some((variate, block));
            }
        }
        start = end;
    }
    let mut draws: Vec<Draw> = Vec::new();
    for (_, block) in winners.into_iter().flatten() {
        let earlier = draws.last().filter(|draw| draw.block.record.id == block.record.id);
        draws.push(Draw {
            block: block.clone(),
            nth: Some(earlier.and_then(|draw| draw.nth).map_or(0, |nth| nth + 1)),
            bytes: width,
        });
    }
    draws
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct SizesKey {
    block: BlockId,
    /// `None` stands for all row groups.
    nth_draw: Option<u64>,
    hidden_hash: u64,
}

impl Key for SizesKey {
    type Value = Arc<Vec<RowGroupSizes>>;
    const KIND: Kind = Kind::UsageSizes;

    fn heap_bytes(&self, groups: &Self::Value) -> usize {
        let bytes = |group: &RowGroupSizes| {
            let names = group
                .operations
                .iter()
                .map(|of| 128 + of.name.as_ref().map_or(0, |name| name.len()));
            names.sum::<usize>() + size_of_val(&*group.parts)
        };
        groups.iter().map(bytes).sum()
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.block)
    }
}

/// Reads row groups for breakdowns, and caches their sizes. One per node.
#[derive(Debug)]
pub struct Sampler {
    blocks: Arc<Blocks>,
    fetched_kib: Semaphore,
    decodes: Arc<Semaphore>,
}

impl Sampler {
    pub fn new(blocks: Arc<Blocks>) -> Self {
        Self {
            blocks,
            fetched_kib: Semaphore::new(FETCHED_KIB_MAX as usize),
            decodes: Arc::new(Semaphore::new(DECODES_MAX)),
        }
    }

    /// The breakdown of `stored`, and the number of draws that could not be read, whose bytes count for "others". So do
    /// those of the ascending `hidden` traces, which are being erased.
    #[boxed::future]
    pub async fn breakdown(
        &self,
        view: &CatalogView,
        stored: &TenantInventory,
        hidden: &Arc<[TraceId]>,
    ) -> (Breakdown, usize) {
        let hidden_hash = hidden
            .iter()
            .fold(0, |hash, trace| XxHash3_64::oneshot_with_seed(hash, &trace.0));
        let draws = draws(stored);
        let is_sampled = draws.iter().any(|draw| draw.nth.is_some());
        let read = |draw: Draw| async move {
            let record = &draw.block.record;
            let key = SizesKey {
                block: record.id,
                nth_draw: draw.nth,
                hidden_hash,
            };
            let load = self.read(view, record, draw.nth, hidden);
            let sizes = self.blocks.caches.get_or_load(key, load).await;
            (draw, sizes)
        };
        let mut reads = futures::stream::iter(draws).map(read).buffered(BLOCKS_IN_FLIGHT);
        let (mut sums, mut unread) = (Sums::default(), 0);
        while let Some((draw, sizes)) = reads.next().await {
            match sizes {
                Ok(groups) => sums.add(&draw, &groups),
                Err(error) => {
                    let (block, error) = (draw.block.record.id, &error as &dyn std::error::Error);
                    tracing::warn!(?block, error, "cannot read a block for the usage report");
                    unread += 1;
                }
            }
        }
        (sums.finish(stored, is_sampled), unread)
    }

    async fn read(
        &self,
        view: &CatalogView,
        record: &BlockRecord,
        nth: Option<u64>,
        hidden: &Arc<[TraceId]>,
    ) -> Result<Arc<Vec<RowGroupSizes>>> {
        if record.spans == 0 {
            return Ok(Arc::default());
        }
        let block = self.blocks.open_without_filters(view, record).await?;
        let fences = block.index().fences();
        let groups = match nth {
            None => 0..fences.len(),
            Some(nth) => {
                // Steps of the golden ratio keep the draws of one block apart.
                let position = (uniform(record.id, 1) + nth as f64 * 0.618_033_988_75).fract();
                // The other row groups of a clustered block have only a few services each.
                let sample = &fences[block.index().sample_groups()];
                let bytes = if sample.is_empty() {
                    record.bytes
                } else {
                    sample.iter().map(|fence| fence.length).sum()
                };
                let offset = fences.first().map_or(0, |first| first.offset) + (position * bytes as f64) as u64;
                let group = fences.partition_point(|fence| fence.offset <= offset).saturating_sub(1);
                group..group + 1
            }
        };
        let sizes = try_join_all(groups.map(|group| self.read_row_group(&block, group, Arc::clone(hidden))));
        Ok(Arc::new(sizes.await?))
    }

    async fn read_row_group(&self, block: &Block, group: usize, hidden: Arc<[TraceId]>) -> Result<RowGroupSizes> {
        let columns = RowGroup::size_columns(block.index(), &hidden);
        let ranges = block.ranges(group, Columns::Some(&columns))?;
        let kib = ranges.iter().map(|range| range.end - range.start).sum::<u64>() >> 10;
        let _fetched = self
            .fetched_kib
            .acquire_many(kib.min(FETCHED_KIB_MAX.into()) as u32)
            .await;
        let checked = |rows: &RowGroup| rows.verify().map(|()| rows.clone());
        let rows = block.read_row_group(group, Columns::Some(&columns), checked).await?;
        let decode = Arc::clone(&self.decodes).acquire_owned().await;
        let sizes = tokio::task::spawn_blocking(move || {
            let _decode = decode;
            rows.sizes(&hidden)
        });
        Ok(sizes.await.map_err(|error| Error::Ring(error.to_string()))??)
    }
}

/// Estimated bytes and spans.
#[derive(Debug, Clone, Copy, Default)]
struct Amount {
    bytes: f64,
    spans: f64,
}

#[derive(Debug, Default)]
struct Sums {
    /// By service and span name.
    operations: BTreeMap<(String, String), Amount>,
    /// By attribute, then service.
    parts: BTreeMap<String, BTreeMap<String, f64>>,
    spans_read: u64,
    /// The stored bytes that the draws so far stand for.
    bytes: f64,
}

fn text(bytes: Option<&[u8]>, otherwise: &str) -> String {
    bytes.map_or_else(
        || otherwise.to_owned(),
        |bytes| String::from_utf8_lossy(bytes).into_owned(),
    )
}

fn part_name(part: &SpanPart) -> String {
    let field = match part {
        SpanPart::SpanAttribute(key) => return format!("span.{}", String::from_utf8_lossy(key)),
        SpanPart::EventAttribute(key) => return format!("event.{}", String::from_utf8_lossy(key)),
        SpanPart::Field(field) => field,
    };
    let name = match field {
        Field::TraceId => "(trace ids)",
        Field::SpanId => "(span ids)",
        Field::ParentSpanId | Field::Descendants | Field::ParentDistance => "(parents)",
        Field::TraceStart | Field::Start | Field::StartSeconds => "(start times)",
        Field::Duration | Field::DurationBucket => "(durations)",
        Field::Name => "(span names)",
        Field::Status | Field::StatusMessage => "(statuses)",
        Field::Events => "(events)",
        Field::Links => "(links)",
        Field::TraceState => "(trace states)",
        Field::Overflow => "(rare attributes)",
        _ => "(other fields)",
    };
    name.to_owned()
}

impl Sums {
    fn add(&mut self, draw: &Draw, groups: &[RowGroupSizes]) {
        let operations = || groups.iter().flat_map(|group| &group.operations);
        let read: f64 = operations().map(|operation| operation.bytes).sum();
        let data_share = (draw.block.record.bytes as f64 / draw.block.bytes.max(1) as f64).min(1.0);
        let scale = draw.bytes * data_share / read;
        let service = |name: &Option<Arc<[u8]>>| text(name.as_deref(), NO_SERVICE);
        let mut charge = |part: String, service: String, bytes: f64| {
            *self.parts.entry(part).or_default().entry(service).or_default() += bytes;
        };
        if groups.is_empty() {
            // Thinning or erasure has left only the block's summary.
            charge(OVERHEAD.to_owned(), OTHERS.to_owned(), draw.bytes);
        }
        for (part, of, bytes) in groups.iter().flat_map(|group| &group.parts) {
            charge(part_name(part), service(of), bytes * scale);
        }
        for operation in operations() {
            let bytes = draw.bytes * operation.bytes / read;
            charge(
                OVERHEAD.to_owned(),
                service(&operation.service),
                bytes * (1.0 - data_share),
            );
            let key = (service(&operation.service), text(operation.name.as_deref(), OTHERS));
            let sum = self.operations.entry(key).or_default();
            sum.bytes += bytes;
            sum.spans += operation.spans as f64 * scale;
            self.spans_read += operation.spans;
        }
        self.bytes += draw.bytes;
    }

    fn finish(mut self, stored: &TenantInventory, is_sampled: bool) -> Breakdown {
        let (block_bytes, total) = (
            stored.block_bytes().max(1) as f64,
            (stored.bytes(), Some(stored.spans())),
        );
        let index_share = stored.index_bytes as f64 / block_bytes;
        let estimated: f64 = self.operations.values().map(|amount| amount.spans).sum();
        let span_scale = match is_sampled {
            true => stored.spans() as f64 * (self.bytes / block_bytes) / estimated,
            false => 1.0,
        };
        let share = |name: &str, service: Option<&str>, bytes: f64, spans: Option<f64>| Share {
            name: name.to_owned(),
            service: service.map(str::to_owned),
            bytes: bytes.round() as u64,
            spans: spans.map(|spans| (spans * span_scale).round() as u64),
            services: Vec::new(),
            saving: None,
        };
        let (mut services, mut names) = (BTreeMap::<&str, Amount>::new(), Vec::new());
        for ((service, name), amount) in &self.operations {
            let overhead = self.parts.entry(OVERHEAD.to_owned()).or_default();
            *overhead.entry(service.clone()).or_default() += amount.bytes * index_share;
            let (bytes, sum) = (amount.bytes * (1.0 + index_share), services.entry(service).or_default());
            (sum.bytes, sum.spans) = (sum.bytes + bytes, sum.spans + amount.spans);
            names.push(share(name, Some(service), bytes, Some(amount.spans)));
        }
        let attributes = self.parts.iter().map(|(name, services)| {
            let mut attribute = share(name, None, services.values().sum(), None);
            let services = services
                .iter()
                .map(|(service, bytes)| share(service, None, *bytes, None));
            attribute.services = largest(services.collect(), ATTRIBUTE_SERVICES_MAX, (attribute.bytes, None));
            attribute
        });
        let services = services
            .iter()
            .map(|(name, sum)| share(name, None, sum.bytes, Some(sum.spans)));
        Breakdown {
            is_sampled,
            spans_read: self.spans_read,
            services: largest(services.collect(), ENTRIES_MAX, total),
            span_names: largest(names, ENTRIES_MAX, total),
            attributes: largest(attributes.collect(), ENTRIES_MAX, (total.0, None)),
        }
    }
}

/// The `count` largest shares, and one for the rest of the total bytes and spans.
fn largest(mut shares: Vec<Share>, count: usize, (bytes, spans): (u64, Option<u64>)) -> Vec<Share> {
    shares.retain(|share| share.name != OTHERS);
    shares.sort_by_key(|share| std::cmp::Reverse(share.bytes));
    shares.truncate(count);
    let rest = bytes.saturating_sub(shares.iter().map(|share| share.bytes).sum());
    // Less than a byte for each entry is left by rounding.
    if rest > shares.len() as u64 {
        shares.push(Share {
            name: OTHERS.to_owned(),
            bytes: rest,
            spans: spans.map(|spans| spans.saturating_sub(shares.iter().filter_map(|share| share.spans).sum())),
            ..Share::default()
        });
    }
    shares
}
