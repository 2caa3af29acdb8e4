//! A rollup: the summaries of an hour's or a day's blocks, added up at a coarser grain, as an object of its own.
//!
//! ```text
//! file ── a summary as in a block (`stored`), without five-minute cells and model calls
//!       │ directory   a skippable zstd frame: version:u16, has spans:u8, is lossy:u8; per block: id:u128, created:u64, has parts:u8
//!       └ the directory and trailer of a trace-id index without blocks
//! ```
//!
//! Out of scope: which blocks get one, and when it is valid (`shard::indexes::rollups`).

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use counts::{Breakdown, Counts, Plan, RollupLength};
use model::casts::to_u32;
use model::{BlockId, ByteReader, TenantId};

use super::model_usage::ModelCalls;
use super::stored_counts::SKIPPABLE_FRAME;
use super::{CELLS_MAX, Detail, Grain, SpanSummaries, StoredCounts, StoredSummary, Summary};
use crate::error::{Error, Result};
use crate::range::{RangeReader, read_checked};
use crate::trace_index::{ending_without_blocks, open_directory};

const VERSION: u16 = 1;
/// A larger summary of spans is left out, because a query decodes it whole.
const SPAN_BYTES_MAX: usize = 8 << 20;

/// A block that a rollup counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RollupBlock {
    pub id: BlockId,
    /// Ring time at which the block entered the catalog.
    pub created_unix_nanos: u64,
    /// [`crate::BlockIndex::may_add_to_spans`], so that a search for running spans need not open every block of a day.
    pub has_parts: bool,
}

/// The contents of a rollup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Directory {
    pub blocks: Vec<RollupBlock>,
    /// Whether it has the hourly summary of spans, with every group of its blocks.
    pub has_spans: bool,
    /// See [`Counts::is_lossy`].
    pub is_lossy: bool,
}

impl Directory {
    /// Takes one request. `range` extends from the end of the summary to that of the object.
    pub async fn read(
        reader: &Arc<dyn RangeReader>,
        object: &Arc<str>,
        range: Range<u64>,
        tenant: &TenantId,
    ) -> Result<Self> {
        let offset = range.start;
        let open = |bytes: Bytes| {
            // The checksum of that directory covers the frame before it.
            if open_directory(object, offset, &bytes)?.0 != *tenant {
                let object = Arc::clone(object);
                return Err(Error::WrongTenant { object, offset });
            }
            Self::decode(&bytes).ok_or_else(|| Error::corrupt(object, offset, "rollup directory"))
        };
        read_checked(reader, object, range, open).await
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut frame = [VERSION.to_le_bytes(), [self.has_spans.into(), self.is_lossy.into()]].concat();
        for block in &self.blocks {
            frame.extend(block.id.0.to_le_bytes());
            frame.extend(block.created_unix_nanos.to_le_bytes());
            frame.push(block.has_parts.into());
        }
        [
            [SKIPPABLE_FRAME, to_u32(frame.len())]
                .map(u32::to_le_bytes)
                .as_flattened(),
            &frame,
        ]
        .concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut from = ByteReader::new(bytes);
        let (magic, length) = (from.u32()?, from.u32()?);
        let mut from = ByteReader::new(from.take(length as usize)?);
        let (version, has_spans, is_lossy) = (from.u16()?, from.u8()? != 0, from.u8()? != 0);
        let mut blocks = Vec::new();
        while !from.is_empty() {
            blocks.push(RollupBlock {
                id: BlockId(from.u128()?),
                created_unix_nanos: from.u64()?,
                has_parts: from.u8()? != 0,
            });
        }
        (magic == SKIPPABLE_FRAME && version == VERSION).then_some(Self {
            blocks,
            has_spans,
            is_lossy,
        })
    }
}

/// The summary of a block or of another rollup, still compressed.
#[derive(Debug)]
pub struct Input {
    counts: StoredCounts,
    spans: Option<StoredSummary>,
}

impl Input {
    /// Fetches the summary that ends at `end`. `None`: it has no counts.
    pub async fn read(
        reader: &Arc<dyn RangeReader>,
        object: &Arc<str>,
        end: u64,
        tenant: &TenantId,
        rolled: RollupLength,
    ) -> Result<Option<Self>> {
        let plan = Plan {
            step_minutes: rolled.cell_minutes(Breakdown::Services),
            ..Plan::everything()
        };
        let Some(counts) = StoredCounts::read(reader, object, end, tenant, &plan).await? else {
            return Ok(None);
        };
        let spans = StoredSummary::read(reader, object, end, Grain::Hour, Detail::Durations).await?;
        let spans = spans.filter(|spans| spans.grain() == Some(Grain::Hour));
        Ok(Some(Self { counts, spans }))
    }
}

/// Adds up summaries within the limits of one block's, however many they are.
#[derive(Debug)]
pub struct RollupWriter {
    tenant: TenantId,
    rolled: RollupLength,
    counts: Counts,
    /// `None` once an input lacks it, or it is too large.
    spans: Option<Summary>,
}

impl RollupWriter {
    pub fn new(tenant: TenantId, rolled: RollupLength) -> Self {
        Self {
            tenant,
            rolled,
            counts: Counts::default(),
            spans: Some(Summary::default()),
        }
    }

    /// Errors: the input is damaged, and nothing of it was added.
    pub fn add(&mut self, input: Input) -> Result<()> {
        let mut counts = input.counts.decode()?;
        let spans = input.spans.filter(|_| self.spans.is_some());
        let spans = spans.map(|spans| spans.decode(&self.tenant)).transpose()?;
        for breakdown in Breakdown::ALL {
            counts[breakdown] = counts[breakdown].coarsened(self.rolled.cell_minutes(breakdown));
        }
        self.counts.add(counts);
        let sum = self
            .spans
            .take()
            .zip(spans)
            .map(|(sum, spans)| Summary::sum(&[&sum, &spans], Some(Grain::Hour)));
        self.spans = sum.filter(|sum| sum.cells.heap_bytes() <= SPAN_BYTES_MAX);
        Ok(())
    }

    /// The file, and the offset of its directory. `blocks` are those of all inputs.
    pub fn finish(mut self, blocks: Vec<RollupBlock>) -> Result<(Vec<u8>, u64)> {
        self.spans.take_if(|spans| {
            let groups = spans.groups.clone();
            spans.shrink(CELLS_MAX);
            spans.groups != groups
        });
        let directory = Directory {
            blocks,
            has_spans: self.spans.is_some(),
            is_lossy: self.counts.is_lossy,
        };
        let absent = || Summary::sum(&[], None);
        let summaries = SpanSummaries {
            fine: absent(),
            hours: self.spans.unwrap_or_else(absent),
            counts: Some(self.counts),
            calls: ModelCalls::UNKNOWN,
        };
        let mut file = summaries.encode(&self.tenant)?;
        let offset = file.len() as u64;
        file.extend(ending_without_blocks(directory.encode(), &self.tenant, offset)?);
        Ok((file, offset))
    }
}
