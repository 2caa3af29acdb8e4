//! A query's consistent read snapshot: the catalog at one revision and, above its watermarks, the tails of the shards.
//!
//! The order matters. The catalog view is taken first; then each shard returns its spans above that view's watermark.
//! Blocks and tails then partition the log: no span is missing or duplicated, at any step of a flush. If a shard has
//! already dropped spans whose block the view does not list, it reports the view as stale, and a newer one is taken.
//!
//! Invariant: a snapshot never changes. Each tail ends at the log entry that its shard had applied when the snapshot was
//! taken ([`Tail`]), so split traces, scans and joins all see the same spans.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{BlockRecord, CatalogView, GroupKey};
use model::{TenantId, TraceId};
use query::reason::{Code, Reason};
use query::source::TimeRange;
use seeded_bugs::SeededBug;
use shard::cataloging::catalog_client::CatalogClient;
use shard::error::StaleCatalog;
use shard::live::head::{LiveTable, Tail};
use shard::live::shard_state::Shard;
use shard::live::spool::SpooledBlock;
use shard::{Error, Result};

use crate::distributed::live_scan::ScannedTails;

/// Maximum number of catalog views tried for one snapshot. A flush takes seconds and drops its spans once, so a second
/// attempt is already rare.
const ATTEMPTS: usize = 16;

#[derive(Debug, Clone)]
pub struct Snapshot {
    /// The catalog. A reader's view is in [`crate::context::QueryContext::view`].
    pub view: Arc<CatalogView>,
    pub tenant: TenantId,
    /// Per shard: the spans above the catalog's watermark.
    pub tails: Vec<(Arc<Shard>, Tail)>,
    /// The first and last placement hash of the tails' generations. A generation without an entry may hold any trace.
    pub ranges: BTreeMap<GroupKey, (u64, u64)>,
    /// The results of the tails that are not in `tails`, because their leaders scanned them. If there are any, the
    /// snapshot serves only the plan that the leaders were given.
    pub scanned: Arc<ScannedTails>,
    /// In a leader's scan for another node: the only traces that are visible in blocks, ascending.
    pub only_in_blocks: Option<Arc<[TraceId]>>,
    /// Human-readable descriptions of unreachable live spans; reported in every answer from this snapshot.
    pub missing: Vec<String>,
    /// Traces that are being erased, ascending. They are excluded from every result.
    pub hidden: Arc<[TraceId]>,
    /// The `erase` rules that found the hidden traces.
    pub hidden_by: Vec<String>,
    /// The ring time by which the search for long traces counts as overdue; `None`: it does not.
    pub judged_at: Option<u64>,
}

impl Snapshot {
    /// Takes the catalog, then the tails of `shards`.
    ///
    /// Errors: [`Error::Stale`] if the shards keep dropping flushed spans before the catalog view lists their blocks.
    pub async fn take(catalog: &dyn CatalogClient, shards: &[Arc<Shard>], tenant: &TenantId) -> Result<Self> {
        let mut watch = catalog.watch();
        for _ in 0..ATTEMPTS {
            match Self::take_now(catalog, shards, tenant) {
                Ok(snapshot) => return Ok(snapshot),
                Err(stale) => {
                    if watch.changed().await.is_err() {
                        return Err(stale.into());
                    }
                }
            }
        }
        Err(Error::Ring("the catalog keeps falling behind the shards".to_owned()))
    }

    /// [`Snapshot::take`] without waiting: the caller has to bring the shards up to the catalog, not only the catalog
    /// up to the shards.
    pub fn take_now(
        catalog: &dyn CatalogClient,
        shards: &[Arc<Shard>],
        tenant: &TenantId,
    ) -> Result<Self, StaleCatalog> {
        Self::at(catalog.view(), shards, tenant)
    }

    /// The blocks of `view`, and the tails of `shards` above its watermarks.
    pub fn at(view: Arc<CatalogView>, shards: &[Arc<Shard>], tenant: &TenantId) -> Result<Self, StaleCatalog> {
        let tails: Result<Vec<_>, StaleCatalog> = shards
            .iter()
            .map(|shard| {
                let watermark = view.watermark(shard.group()).unwrap_or_default();
                Ok((Arc::clone(shard), shard.tail_above(tenant, watermark)?))
            })
            .collect();
        Ok(Self {
            tails: tails?,
            ..Self::of_blocks(view, tenant)
        })
    }

    /// A snapshot without live spans.
    pub fn of_blocks(view: Arc<CatalogView>, tenant: &TenantId) -> Self {
        Self {
            view,
            tenant: tenant.clone(),
            tails: Vec::new(),
            ranges: BTreeMap::new(),
            scanned: Arc::default(),
            only_in_blocks: None,
            missing: Vec::new(),
            hidden: Arc::default(),
            hidden_by: Vec::new(),
            judged_at: None,
        }
    }

    /// The same live spans, and no block of the catalog.
    pub(crate) fn without_blocks(&self) -> Self {
        Self {
            view: Arc::default(),
            ..self.clone()
        }
    }

    /// The same blocks, and no live spans.
    pub(crate) fn without_tails(self) -> Self {
        Self {
            hidden: self.hidden,
            hidden_by: self.hidden_by,
            ..Self::of_blocks(self.view, &self.tenant)
        }
    }

    /// Whether the tenant has no spans at all.
    pub fn is_empty(&self) -> bool {
        self.blocks().next().is_none()
            && !self.has_live_spans()
            && !self.scanned.results.iter().any(|result| result.has_spans)
    }

    /// Whether the tails hold spans of the tenant.
    pub(crate) fn has_live_spans(&self) -> bool {
        self.chunks().next().is_some() || self.spooled().any(|block| block.section_of(&self.tenant).is_some())
    }

    /// The first and last placement hash of a tail's traces.
    pub(crate) fn range_of(&self, group: GroupKey) -> (u64, u64) {
        self.ranges.get(&group).copied().unwrap_or((0, u64::MAX))
    }

    /// Whether live spans of the trace would be in these tails.
    pub(crate) fn is_in_ranges(&self, trace: &TraceId) -> bool {
        let hash = self.tenant.placement_hash(trace);
        let mut ranges = self.tails.iter().map(|(shard, _)| self.range_of(shard.group()));
        ranges.any(|(first, last)| (first..=last).contains(&hash))
    }

    /// Whether this node evaluates the trace's spans in the catalog's blocks.
    pub(crate) fn shows_in_blocks(&self, trace: &TraceId) -> bool {
        let only = self.only_in_blocks.as_ref();
        only.is_none_or(|only| only.binary_search(trace).is_ok()) || seeded_bugs::is(SeededBug::JoinsUnreported)
    }

    /// Whether the block may hold traces of the tails' hash ranges.
    pub(crate) fn overlaps_ranges(&self, record: &BlockRecord) -> bool {
        let mut ranges = self.tails.iter().map(|(shard, _)| self.range_of(shard.group()));
        ranges.any(|range| record.may_hold_hashes(Some(range)))
    }

    /// The tenant's blocks, oldest id first.
    pub fn blocks(&self) -> impl Iterator<Item = &Arc<BlockRecord>> {
        self.view.blocks_of(&self.tenant)
    }

    /// The tenant's blocks with spans that may count for `window`.
    pub fn blocks_in(&self, window: TimeRange) -> impl Iterator<Item = &Arc<BlockRecord>> {
        self.blocks()
            .filter(move |record| record.overlaps(window.start_unix_nanos, window.end_unix_nanos))
    }

    /// The latest time up to `unix_nanos` that spans may cover, in blocks or in the tails.
    pub fn latest_until(&self, unix_nanos: u64) -> Option<u64> {
        let of_blocks = self.blocks().filter(|record| record.min_unix_nanos <= unix_nanos);
        let of_blocks = of_blocks.filter_map(|record| record.times().latest_until(unix_nanos));
        let spooled = self
            .spooled()
            .filter_map(|block| block.section_traces(block.section_of(&self.tenant)?));
        let live = self
            .chunks()
            .map(LiveTable::times)
            .chain(spooled.map(|traces| &traces.times));
        of_blocks
            .chain(live.filter_map(|times| times.latest_until(unix_nanos)))
            .max()
    }

    /// The end of the latest thinned block in `window`.
    pub fn thinned_until(&self, window: TimeRange) -> Option<u64> {
        let thinned = self.blocks_in(window).filter(|record| record.extent.is_thinned);
        thinned.map(|record| record.ages_from_unix_nanos()).max()
    }

    /// The reason that marks a count as partial: the traces of thinned blocks are not a representative sample.
    pub(crate) fn thinned_note(&self, window: TimeRange) -> Option<Reason> {
        // A leader leaves the note to the coordinating node, which sees all blocks.
        let until = self.thinned_until(window).filter(|_| self.only_in_blocks.is_none())?;
        Some(Code::Thinned.because(format!("before {} only kept traces are counted", rfc3339(until))))
    }

    /// Live tables, newest last within a shard.
    pub fn chunks(&self) -> impl Iterator<Item = &LiveTable> {
        self.tails.iter().flat_map(|(_, tail)| &tail.chunks)
    }

    /// Spooled blocks: on local disk, not yet uploaded.
    pub fn spooled(&self) -> impl Iterator<Item = &Arc<SpooledBlock>> {
        self.tails.iter().flat_map(|(_, tail)| tail.spooled.iter())
    }
}

/// A time for messages, rounded up to the second.
pub fn rfc3339(unix_nanos: u64) -> jiff::Timestamp {
    jiff::Timestamp::from_second(unix_nanos.div_ceil(1_000_000_000).cast_signed()).unwrap_or(jiff::Timestamp::MAX)
}
