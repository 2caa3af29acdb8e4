//! The compaction policy: which blocks to merge next, trading write amplification against the number of blocks. Pure:
//! blocks in, jobs out.
//!
//! Blocks are merged with neighbours in time only, those that age from the same [`Window`], so that retention can drop
//! old data without newer data in the same block holding it back. The less data a tenant sends, the longer its windows
//! are ([`Rules::for_tenant`]): a tenant with a few spans a minute has a few blocks, not one for each hour. Inside a
//! window:
//!
//! - A block that has reached half of the maximum block size is *full*: it is not merged again.
//! - While the window is open, blocks of one size class (within a factor of four) are merged when [`FAN_IN`] of them
//!   exist. Unless they are tiny, the result has at least 2.75 times the size of the largest, and typically eight times.
//! - When the window is closed, everything that is not full is merged, smallest class first. A block is taken only if the
//!   smaller ones together make a quarter of it, or if it is small anyway: a few stragglers do not cause a large block
//!   to be rewritten. So a closed window ends with its full blocks and a few others, each over four times the size of
//!   the next smaller one.
//!
//! At high rates a window is divided by hash range ([`HashPartition`]), and these rules apply to each partition. Otherwise every
//! flush would have to be compared with the Bloom filters of the whole cluster's last hour, instead of its shard's. A
//! tenant that sends much stays divided. In a busy cluster the others are divided only while flushes are compared with
//! the window; then the partitions' remainders are merged with each other.
//!
//! Blocks with split traces have further rules ([`settling`]).
//!
//! Thinned blocks are merged only with each other, per day, once no block of that day is left to be thinned.
//!
//! Closed windows come first, oldest first. They receive only stragglers, so this work ends, and an open window waits
//! at most until it closes.

mod settling;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use model::times::JOINED_WITHIN_NANOS;
use model::{BlockId, TenantId};
use settings::CompactionSettings;

use catalog::{BlockRecord, CatalogView};

pub(super) use self::settling::SEAM_REACH_NANOS;
use self::settling::SettlementPlanner;
use crate::compaction::hash_partition::{HashPartition, depth_for, depth_of_shards};
use crate::jobs::JobSpec;

/// Maximum number of spans per block. A trace lookup costs the same in a block of any size; with ten million spans a
/// block is about 430 MB, is read by eighty jobs, and an hour of 30,000 spans a second is a dozen blocks.
pub const BLOCK_SPANS_MAX: u64 = 10_000_000;
/// The number of blocks of one size class that triggers a merge. With 8, a span is written about twice before its
/// window closes.
const FAN_IN: usize = 8;
/// In a closed window, a block is rewritten if the smaller blocks together reach its size divided by this.
pub(super) const STRAGGLER_DIVISOR: u64 = 4;
/// Blocks with fewer spans are rewritten whenever that saves a block, because it takes only milliseconds.
const SMALL_SPANS: u64 = 32 << 10;
/// Blocks with fewer spans form one size class, so that a quiet tenant does not keep blocks of several tiny classes.
const TINY_SPANS: u64 = 4 << 10;
/// A window is as long as a tenant takes to send this many spans. Longer windows would raise write amplification.
const WINDOW_SPANS: u64 = BLOCK_SPANS_MAX / 16;
/// A tenant's retention covers at least this many windows, because a block is kept until its latest span expires.
const WINDOWS_KEPT_MIN: u32 = 7;
/// Blocks are divided into partitions that each get at least this many spans in a window. The filters of a partition's hour then
/// take 16 to 32 MB at ten spans a trace, and its remainder is one block among five or more.
const PARTITION_SPANS: u64 = 4 * BLOCK_SPANS_MAX;
/// In a busy cluster a tenant's recent blocks are divided into partitions of at least this many spans an hour.
const RECENT_PARTITION_SPANS: u64 = 256 << 10;
/// The longest compaction window.
const WINDOW_NANOS_MAX: u64 = 7 * 24 * 3_600 * 1_000_000_000;
/// A window is closed this long after its end: flushes of its last spans are in the catalog by then.
const CLOSING_NANOS: u64 = 5 * 60 * 1_000_000_000;
const DAY_NANOS: u64 = 24 * 3_600 * 1_000_000_000;
/// Estimated bytes of one decoded row.
pub(super) const ROW_BYTES: u64 = 400;
/// The minimum number of rows that a merge decodes of each input.
const INPUT_ROWS: u64 = 8_192;

/// The parameters of the compaction policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules {
    /// Length of a window. Not 0.
    pub window_nanos: u64,
    /// Maximum number of inputs of one merge; at least 2.
    pub inputs_max: usize,
    pub block_bytes_max: u64,
    pub block_spans_max: u64,
    /// Bytes of memory that the inputs of one merge may need together. Two blocks are merged in any case.
    pub input_memory: u64,
    /// The depth of the partitions into which a window is divided.
    pub depth: u32,
    /// The same while new blocks are still compared with the window's, if that is deeper.
    pub recent_depth: u32,
    /// A tenant counts as sending for this long after a flush.
    pub sending_nanos: u64,
}

/// Blocks of one tenant to be merged: those of one window, or seams. A [batch](super::batching) also has those of further tenants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    pub tenant: TenantId,
    /// Oldest id first.
    pub inputs: Vec<Arc<BlockRecord>>,
    /// Whether the traces that other blocks share go into a seam.
    pub settles: bool,
}

impl Job {
    /// See [`BlockRecord::ages_from_unix_nanos`].
    pub(super) fn ages_from_unix_nanos(&self) -> u64 {
        self.inputs
            .iter()
            .map(|input| input.ages_from_unix_nanos())
            .fold(0, u64::max)
    }

    pub(super) fn spec(&self) -> JobSpec {
        let inputs = self.inputs.iter().map(|input| input.id).collect();
        match self.settles {
            true => JobSpec::Settle { inputs },
            false => JobSpec::Merge { inputs },
        }
    }

    /// Bytes of the inputs' row groups.
    pub fn bytes(&self) -> u64 {
        self.inputs.iter().map(|input| input.bytes).sum()
    }
}

/// A time range whose blocks are merged with each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Window {
    /// The nth window since the Unix epoch.
    At(u64),
    /// The thinned blocks of the nth day.
    Thinned(u64),
}

impl Rules {
    pub fn new(settings: &CompactionSettings) -> Self {
        let window = settings.window.duration().as_nanos();
        Self {
            window_nanos: u64::try_from(window).unwrap_or(u64::MAX).max(1),
            inputs_max: (settings.input_blocks_max as usize).clamp(2, block::MERGE_INPUTS_MAX),
            block_bytes_max: settings.block_bytes_max.bytes().max(2),
            block_spans_max: BLOCK_SPANS_MAX,
            // The other half is for the output batch while it is laid out and encoded.
            input_memory: settings.job_memory_bytes() / 2,
            depth: 0,
            recent_depth: 0,
            sending_nanos: u64::try_from(2 * settings.interval.duration().as_nanos()).unwrap_or(u64::MAX),
        }
    }

    /// The rules for shards that flush after `tail_age` at the latest. The last flush of a backlog takes that long, and has late
    /// spans for the flushes before it.
    pub(super) fn with_tail_age(self, tail_age: Duration) -> Self {
        let tail_nanos = u64::try_from(tail_age.as_nanos()).unwrap_or(u64::MAX);
        Self {
            sending_nanos: self.sending_nanos.saturating_add(tail_nanos),
            ..self
        }
    }

    /// The rules of each tenant of the catalog. `retention_of` returns a tenant's retention period.
    pub fn by_tenant<'a>(
        &self,
        view: &'a CatalogView,
        retention_of: &dyn Fn(&TenantId) -> Duration,
        now_unix_nanos: u64,
    ) -> Vec<(&'a TenantId, Self)> {
        let last_hour = |tenant| -> u64 {
            let from = now_unix_nanos.saturating_sub(JOINED_WITHIN_NANOS);
            view.blocks_ending_from(tenant, from)
                .filter(|record| record.ages_from_unix_nanos() >= from)
                .map(|record| record.spans)
                .sum()
        };
        let depth_max = depth_of_shards(view);
        let of_all = view.tenants().map(|(tenant, _)| last_hour(tenant)).sum();
        let recent_depth_max = depth_for(of_all, PARTITION_SPANS).min(depth_max);
        let rules = view.tenants().map(|(tenant, blocks)| {
            let mut rules = self.for_tenant(blocks.iter(), retention_of(tenant));
            rules.depth = rules.depth.min(depth_max);
            rules.recent_depth = depth_for(last_hour(tenant), RECENT_PARTITION_SPANS).min(recent_depth_max);
            (tenant, rules)
        });
        rules.collect()
    }

    /// The rules for a tenant with these `blocks` and retention `kept`: windows that hold about [`WINDOW_SPANS`], found
    /// by halving the longest one, so that blocks of short windows fit into long ones.
    pub fn for_tenant<'a>(&self, blocks: impl IntoIterator<Item = &'a Arc<BlockRecord>>, kept: Duration) -> Self {
        let (mut spans, mut first, mut last) = (0u64, u64::MAX, 0);
        for record in blocks.into_iter().filter(|record| !record.extent.is_thinned) {
            spans = spans.saturating_add(record.spans);
            let window = record.ages_from_unix_nanos() / self.window_nanos;
            (first, last) = (first.min(window), last.max(window));
        }
        let windows = last.saturating_sub(first) + 1;
        let longest = u64::try_from((kept / WINDOWS_KEPT_MIN).as_nanos()).unwrap_or(u64::MAX);
        let mut length = (longest.min(WINDOW_NANOS_MAX) / self.window_nanos).max(1);
        while length > 1 && u128::from(spans) * u128::from(length) > u128::from(WINDOW_SPANS) * u128::from(windows) {
            length /= 2;
        }
        Self {
            window_nanos: self.window_nanos * length,
            depth: depth_for(spans / windows, PARTITION_SPANS),
            ..*self
        }
    }

    pub fn window_of(&self, record: &BlockRecord) -> Window {
        if record.extent.is_thinned {
            return Window::Thinned(record.ages_from_unix_nanos() / DAY_NANOS);
        }
        Window::At(record.ages_from_unix_nanos() / self.window_nanos)
    }

    fn is_closed(&self, window: Window, now_unix_nanos: u64) -> bool {
        match window {
            Window::At(n) => {
                let end = n.saturating_add(1).saturating_mul(self.window_nanos);
                end.saturating_add(CLOSING_NANOS) <= now_unix_nanos
            }
            Window::Thinned(_) => true,
        }
    }

    /// The partition of a block in its `window`.
    fn partition_of(&self, record: &BlockRecord, window: Window, now_unix_nanos: u64) -> HashPartition {
        let is_recent = !self.is_closed(window, now_unix_nanos.saturating_sub(JOINED_WITHIN_NANOS));
        let depth = self.depth.max(if is_recent { self.recent_depth } else { 0 });
        HashPartition::of(record.extent.hashes, depth)
    }

    /// A block's size in spans: its span count, or the count that its bytes correspond to if that is larger.
    fn size(&self, record: &BlockRecord) -> u64 {
        let by_bytes = u128::from(record.bytes) * u128::from(self.block_spans_max) / u128::from(self.block_bytes_max);
        record.spans.max(u64::try_from(by_bytes).unwrap_or(u64::MAX)).max(1)
    }

    fn is_full(&self, size: u64) -> bool {
        size >= self.block_spans_max.div_ceil(2)
    }
}

/// The merges that are due among the blocks of one tenant, the most urgent first. No two share an input. The result
/// does not depend on the order of the blocks.
pub fn due<'a>(blocks: impl IntoIterator<Item = &'a Arc<BlockRecord>>, rules: &Rules, now_unix_nanos: u64) -> Vec<Job> {
    due_except(blocks, &HashSet::new(), rules, now_unix_nanos).jobs
}

pub(super) struct DueMerges {
    pub(super) jobs: Vec<Job>,
    /// The number of blocks that are old enough for a merge, but wait for the tenant's next flush.
    pub(super) postponed: usize,
}

/// [`due`] without the blocks that other jobs have `taken`.
pub(super) fn due_except<'a>(
    blocks: impl IntoIterator<Item = &'a Arc<BlockRecord>>,
    taken: &HashSet<BlockId>,
    rules: &Rules,
    now_unix_nanos: u64,
) -> DueMerges {
    let mut blocks: Vec<_> = blocks.into_iter().collect();
    let settling = SettlementPlanner::new(&blocks, rules, now_unix_nanos);
    blocks.retain(|record| !taken.contains(&record.id));
    let postponed = blocks.iter().filter(|record| settling.is_postponed(record)).count();
    blocks.retain(|record| !settling.waits(record));
    let mut jobs = settling.jobs_of_seams(&mut blocks);
    let windows = windows(blocks.iter().copied(), rules, now_unix_nanos).into_iter();
    let (closed, open): (Vec<_>, Vec<_>) =
        windows.partition(|((window, _), _)| rules.is_closed(*window, now_unix_nanos));
    jobs.extend(closed.into_iter().flat_map(|(_, blocks)| jobs_of_closed(blocks, rules)));
    jobs.extend(open.into_iter().flat_map(|(_, blocks)| jobs_of_open(blocks, rules)));
    let planned: HashSet<BlockId> = jobs.iter().flatten().map(|sized| sized.record.id).collect();
    blocks.retain(|record| !planned.contains(&record.id));
    jobs.extend(settling.jobs_of_unsettled(&blocks));
    let jobs = jobs.into_iter().map(|sized| {
        let settles = settling.applies_to(&sized);
        let mut inputs: Vec<_> = sized.into_iter().map(|sized| Arc::clone(sized.record)).collect();
        inputs.sort_by_key(|record| record.id);
        let tenant = inputs[0].tenant.clone();
        Job {
            tenant,
            inputs,
            settles,
        }
    });
    DueMerges {
        jobs: jobs.collect(),
        postponed,
    }
}

/// A block with its [`Rules::size`].
#[derive(Debug, Clone, Copy)]
struct BlockWithSize<'a> {
    size: u64,
    record: &'a Arc<BlockRecord>,
}

fn windows<'a>(
    blocks: impl IntoIterator<Item = &'a Arc<BlockRecord>>,
    rules: &Rules,
    now_unix_nanos: u64,
) -> BTreeMap<(Window, HashPartition), Vec<BlockWithSize<'a>>> {
    let mut windows = BTreeMap::<_, Vec<_>>::new();
    let mut unthinned_days = BTreeSet::new();
    for record in blocks {
        if !record.extent.is_thinned {
            unthinned_days.insert(record.ages_from_unix_nanos() / DAY_NANOS);
        }
        let size = rules.size(record);
        if !rules.is_full(size) {
            let window = rules.window_of(record);
            let partition = rules.partition_of(record, window, now_unix_nanos);
            windows
                .entry((window, partition))
                .or_default()
                .push(BlockWithSize { size, record });
        }
    }
    windows.retain(|(window, _), _| !matches!(window, Window::Thinned(day) if unthinned_days.contains(day)));
    windows
}

/// The inputs collected for one merge, within its limits.
struct Inputs<'a, 'r> {
    rules: &'r Rules,
    blocks: Vec<BlockWithSize<'a>>,
    size: u64,
    memory: u64,
}

impl<'a, 'r> Inputs<'a, 'r> {
    fn of(first: BlockWithSize<'a>, rules: &'r Rules) -> Self {
        Self {
            rules,
            blocks: vec![first],
            size: first.size,
            memory: input_memory(first.record),
        }
    }

    /// Adds a block if it fits. Two blocks that are not full always fit.
    fn take(&mut self, next: BlockWithSize<'a>) -> bool {
        let size = self.size + next.size;
        let memory = self.memory + input_memory(next.record);
        let is_pair = self.blocks.len() == 1;
        let fits = self.blocks.len() < self.rules.inputs_max
            && size <= self.rules.block_spans_max
            && (is_pair || memory <= self.rules.input_memory);
        if fits {
            self.blocks.push(next);
            (self.size, self.memory) = (size, memory);
        }
        fits
    }
}

/// Memory per merge input: one row group, stored and decoded.
fn input_memory(record: &BlockRecord) -> u64 {
    let groups = u64::from(record.row_groups.end - record.row_groups.start).max(1);
    record.bytes / groups + record.spans.min(INPUT_ROWS) * ROW_BYTES
}

/// Groups blocks of similar size, the smallest class first. Each class reaches down from its largest block, because a fixed
/// boundary would divide flushes of about that size, and twice as many would wait.
///
/// A class is in time order. Neighbours hold the pieces of the same traces, and their merge leaves few blocks for a short range.
fn size_classes(mut blocks: Vec<BlockWithSize<'_>>) -> Vec<Vec<BlockWithSize<'_>>> {
    blocks.sort_unstable_by_key(|block| block.size);
    let mut classes = Vec::new();
    while let Some(largest) = blocks.last() {
        let size_min = if largest.size < TINY_SPANS {
            0
        } else {
            largest.size / STRAGGLER_DIVISOR
        };
        let mut class = blocks.split_off(blocks.partition_point(|block| block.size < size_min));
        class.sort_unstable_by_key(|block| (block.record.ages_from_unix_nanos(), block.size, block.record.id));
        classes.push(class);
    }
    classes.reverse();
    classes
}

fn jobs_of_closed<'a>(blocks: Vec<BlockWithSize<'a>>, rules: &Rules) -> Vec<Vec<BlockWithSize<'a>>> {
    let mut jobs = Vec::new();
    let mut rest = size_classes(blocks).into_iter().flatten().peekable();
    while let Some(first) = rest.next() {
        let mut gathered = Inputs::of(first, rules);
        while let Some(next) = rest.peek() {
            let is_worth_rewriting = next.size < SMALL_SPANS || next.size / STRAGGLER_DIVISOR <= gathered.size;
            if !is_worth_rewriting || !gathered.take(*next) {
                break;
            }
            rest.next();
        }
        if gathered.blocks.len() > 1 {
            jobs.push(gathered.blocks);
        }
    }
    jobs
}

fn jobs_of_open<'a>(blocks: Vec<BlockWithSize<'a>>, rules: &Rules) -> Vec<Vec<BlockWithSize<'a>>> {
    let mut jobs = Vec::new();
    for class in size_classes(blocks) {
        let mut rest = class.into_iter().peekable();
        while let Some(first) = rest.next() {
            let mut gathered = Inputs::of(first, rules);
            while rest.next_if(|next| gathered.take(*next)).is_some() {}
            // If a limit stopped the collection, waiting for more blocks would not help.
            let is_bounded = rest.peek().is_some();
            let count = gathered.blocks.len();
            if count >= FAN_IN || (is_bounded && count > 1) {
                jobs.push(gathered.blocks);
            }
        }
    }
    jobs
}

#[cfg(test)]
mod tests;
