//! Rollups ([`block::summary::rollup`]) let a long query read one summary for all blocks of an hour or a day. They take the path of
//! trace-id indexes through jobs and the catalog.
//!
//! ```text
//! job     summaries of an hour's blocks ─► rollup of the hour ─► rollup of the day
//! query   blocks in the window ─► cover: days, then hours ─► the other blocks, one by one
//! ```
//! Invariants:
//! - A rollup is the sum of the blocks that it lists, and is used only while all of them are in the reader's catalog. So late spans,
//!   merges, thinning, erasure and expiry change no answer through it.
//! - No block counts twice: the rollups of a cover are disjoint.
//! - A rollup that is lost, damaged or late costs only reads.

mod builder;
mod picker;
mod planner;

use std::collections::BTreeMap;
use std::sync::Arc;

use block::summary::rollup::{Directory, RollupBlock};
use block::summary::{Detail, Grain, StoredCounts, StoredSummary};
use catalog::{BlockRecord, CatalogView, IndexKind, IndexRecord, ObjectId, ObjectRecord};
use counts::{DAY_MINUTES, MINUTE_NANOS, Plan, RollupLength};
use futures::stream::{self, StreamExt as _};
use hashbrown::HashMap;
use model::{BlockId, TenantId};

pub(crate) use self::planner::commit;
pub use self::planner::{RollupPlanner, RollupReservation, discard};
use crate::error::Result;
use crate::read::blocks::Blocks;
use crate::read::cache::{CatalogContents, Key, Kind};

const HOUR_NANOS: u64 = 60 * MINUTE_NANOS;
const DIRECTORIES_IN_FLIGHT: usize = 64;
/// A rollup is read if at least its blocks divided by this are wanted.
const WANTED_DIVISOR: usize = 6;

/// An hour or a day of UTC. A block belongs to the one from which it ages, so that expiry touches only the oldest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Period {
    first_hour: u64,
    hours: u32,
}

impl Period {
    fn of_block(record: &BlockRecord, rolled: RollupLength) -> Self {
        let (hour, hours) = (record.ages_from_unix_nanos() / HOUR_NANOS, rolled.hours());
        Self {
            first_hour: hour - hour % u64::from(hours),
            hours,
        }
    }

    /// Any other kind of record has an empty period, to which no block belongs.
    fn of_rollup(record: &IndexRecord) -> Self {
        match record.kind {
            IndexKind::Rollup { first_hour, hours, .. } => Self {
                first_hour,
                hours: hours.into(),
            },
            _ => Self {
                first_hour: 0,
                hours: 0,
            },
        }
    }

    fn rollup_of(self, blocks: u32) -> IndexKind {
        IndexKind::Rollup {
            blocks,
            first_hour: self.first_hour,
            hours: u16::try_from(self.hours).expect("a period is an hour or a day"),
        }
    }

    fn end_unix_nanos(self) -> u64 {
        (self.first_hour + u64::from(self.hours)).saturating_mul(HOUR_NANOS)
    }
}

/// The purpose of a cover.
#[derive(Debug, Clone, Copy)]
pub enum Need<'a> {
    /// A rollup may also have blocks outside of the plan's range.
    Counts { plan: &'a Plan, has_view: bool },
    /// The summary of spans by the hour.
    Spans,
    /// Only [`Source::listed`].
    Directories,
    /// The inputs of a new rollup.
    Inputs(RollupLength),
}

impl Need<'_> {
    fn is_fine_enough(self, rolled: RollupLength) -> bool {
        match self {
            Self::Counts { plan, .. } => plan
                .breakdowns
                .iter()
                .all(|one| plan.is_at_whole(rolled.cell_minutes(*one))),
            Self::Spans | Self::Directories => true,
            Self::Inputs(own) => rolled.hours() <= own.hours(),
        }
    }

    fn is_met_by(self, directory: &Directory) -> bool {
        match self {
            Self::Counts { has_view, .. } => !(has_view && directory.is_lossy),
            Self::Spans => directory.has_spans,
            Self::Directories | Self::Inputs(_) => true,
        }
    }

    fn ignores(self, record: &BlockRecord) -> bool {
        match self {
            Self::Counts { plan, .. } => !record.overlaps(*plan.unix_nanos().start(), *plan.unix_nanos().end()),
            Self::Directories => true,
            Self::Spans | Self::Inputs(_) => false,
        }
    }
}

/// The place of a summary: a block, or a rollup.
#[derive(Debug, Clone)]
pub struct Source {
    /// The wanted blocks that it counts; never empty.
    pub records: Vec<Arc<BlockRecord>>,
    rollup: Option<Arc<IndexRecord>>,
    directory: Option<Arc<Directory>>,
}

impl Source {
    /// Its first unix minute, if one step of the plan has all its spans. See [`counts::Table::start_at`].
    pub fn start_within_step(&self, plan: &Plan) -> Option<u32> {
        let minute = |unix_nanos: u64| (unix_nanos / MINUTE_NANOS) as u32;
        let first = self.records.iter().map(|record| minute(record.min_unix_nanos)).min()?;
        let last = self.records.iter().map(|record| minute(record.max_unix_nanos)).max()?;
        let has_other_blocks = self.is_rollup() && self.listed().len() != self.records.len();
        (!has_other_blocks && plan.is_one_step(first..=last)).then_some(first)
    }

    pub fn block(record: &Arc<BlockRecord>) -> Self {
        Self {
            records: vec![Arc::clone(record)],
            rollup: None,
            directory: None,
        }
    }

    /// All blocks of a rollup; empty for a block.
    pub fn listed(&self) -> &[RollupBlock] {
        self.directory.as_ref().map_or(&[], |directory| &directory.blocks)
    }

    pub fn is_rollup(&self) -> bool {
        self.rollup.is_some()
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct DirectoryKey(ObjectId);

impl Key for DirectoryKey {
    type Value = Arc<Directory>;
    const KIND: Kind = Kind::RollupDirectory;

    fn heap_bytes(&self, directory: &Self::Value) -> usize {
        size_of_val(directory.blocks.as_slice())
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_object(self.0)
    }
}

impl Blocks {
    fn source_reader(&self, view: &CatalogView, source: &Source) -> Arc<dyn block::RangeReader> {
        if source.is_rollup() {
            Arc::clone(&self.reader)
        } else {
            self.reader_of(view, &source.records[0])
        }
    }

    /// One read, or none if it is cached.
    pub async fn rollup_directory(&self, tenant: &TenantId, object: &ObjectRecord) -> Result<Arc<Directory>> {
        let load = async {
            let path: Arc<str> = self.store().path(&object.path).as_ref().into();
            let read = Directory::read(&self.reader, &path, object.footer.range(), tenant).await;
            self.damaged_rollups.noting_damage(Some(object), read).map(Arc::new)
        };
        self.caches.get_or_load(DirectoryKey(object.id), load).await
    }

    /// Few sources that count each of these blocks of one tenant once. Takes two rounds of reads at most.
    pub async fn cover(&self, view: &CatalogView, records: &[Arc<BlockRecord>], need: Need<'_>) -> Vec<Source> {
        let mut left: BTreeMap<BlockId, &Arc<BlockRecord>> = records.iter().map(|record| (record.id, record)).collect();
        let mut sources = Vec::new();
        for rolled in [RollupLength::Day, RollupLength::Hour] {
            if left.len() < 2 || !need.is_fine_enough(rolled) {
                continue;
            }
            let mut wanted: HashMap<Period, usize> = HashMap::new();
            for record in left.values() {
                *wanted.entry(Period::of_block(record, rolled)).or_default() += 1;
            }
            let mut opening = Vec::new();
            for rollup in view.rollups_of(&records[0].tenant) {
                let count = wanted.get(&Period::of_rollup(rollup)).copied().unwrap_or(0);
                if count >= 2.max(rollup.blocks() as usize / WANTED_DIVISOR) && !self.damaged_rollups.is_damaged(rollup)
                {
                    opening.push(async move { (rollup, self.rollup_directory(&rollup.tenant, &rollup.object).await) });
                }
            }
            let opened: Vec<_> = stream::iter(opening).buffered(DIRECTORIES_IN_FLIGHT).collect().await;
            for (rollup, directory) in opened {
                let Some(directory) = directory.ok().filter(|directory| need.is_met_by(directory)) else {
                    continue;
                };
                let ids = || directory.blocks.iter().map(|block| &block.id);
                let is_ignored = |id: &BlockId| view.block(*id).is_some_and(|record| need.ignores(record));
                if ids().any(|id| left.contains_key(id)) && ids().all(|id| left.contains_key(id) || is_ignored(id)) {
                    let records = ids().filter_map(|id| left.remove(id)).cloned().collect();
                    sources.push(Source {
                        records,
                        rollup: Some(Arc::clone(rollup)),
                        directory: Some(directory),
                    });
                }
            }
        }
        sources.extend(left.into_values().map(Source::block));
        sources
    }

    /// The entries that rollups have for these blocks of one tenant, and for some others.
    pub async fn listed_in_rollups(&self, view: &CatalogView, records: &[Arc<BlockRecord>]) -> Vec<RollupBlock> {
        let sources = Box::pin(self.cover(view, records, Need::Directories)).await;
        sources.iter().flat_map(Source::listed).copied().collect()
    }

    /// The object of a summary, and the offset at which it ends.
    fn place_of(&self, view: &CatalogView, source: &Source) -> Result<(Arc<str>, u64)> {
        let (path, end) = match &source.rollup {
            Some(rollup) => (self.store().path(&rollup.object.path), rollup.object.footer.offset),
            None => (self.path_of(view, &source.records[0])?, source.records[0].index.offset),
        };
        Ok((path.as_ref().into(), end))
    }

    /// Fetches a summary of spans without opening a block. `None` if the source has none.
    pub async fn summary(
        &self,
        view: &CatalogView,
        source: &Source,
        grain: Grain,
        detail: Detail,
    ) -> Result<Option<StoredSummary>> {
        let (path, end) = self.place_of(view, source)?;
        let read = StoredSummary::read(&self.source_reader(view, source), &path, end, grain, detail).await;
        self.damaged_rollups
            .noting_damage(source.rollup.as_ref().map(|rollup| &rollup.object), read)
    }

    /// Fetches the counts of requests and calls that `plan` needs, likewise.
    pub async fn counts(&self, view: &CatalogView, source: &Source, plan: &Plan) -> Result<Option<StoredCounts>> {
        let (path, end) = self.place_of(view, source)?;
        let mut plan = plan.clone();
        if source.start_within_step(&plan).is_some() {
            // The coarsest cells serve, and they have the fewest bytes.
            plan.start_minute = 0;
            plan.step_minutes = DAY_MINUTES;
        }
        let read = StoredCounts::read(
            &self.source_reader(view, source),
            &path,
            end,
            &source.records[0].tenant,
            &plan,
        )
        .await;
        self.damaged_rollups
            .noting_damage(source.rollup.as_ref().map(|rollup| &rollup.object), read)
    }
}
