//! A block's summary: its spans counted by [`Group`] and time, with histograms and sums of their durations.
//!
//! A block has two: one by five minutes, and one by the hour that also has span names. Names multiply the cells about as
//! much as hours divide them.
//!
//! Beside them lie the [`Counts`] of its requests and calls by minute, and its model calls.
//!
//! The writer counts the rows that it writes, so folded copies and erased spans leave the summaries. A thinned block *inherits* those
//! of its inputs instead. The modules `stored` and `stored_counts` show the byte layout.
//!
//! Out of scope: which queries summaries answer (`query::metrics::summary`).

mod counting;
mod folding;
pub mod model_usage;
mod request_counting;
pub mod rollup;
mod stored;
mod stored_counts;
pub mod totals;
mod weighted;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use counts::{Counts, Key, Plan, SpanTally, Table};
use hashbrown::HashSet;
use model::cells::{CellTable, Durations, SummaryCell};

pub(crate) use self::counting::RowCounter;
use self::model_usage::ModelCalls;
pub(crate) use self::stored::fuzz;
pub use self::stored::{Detail, StoredSummary};
pub use self::stored_counts::StoredCounts;
pub(crate) use self::stored_counts::fuzz as fuzz_counts;
pub use self::weighted::Weight;
use crate::error::{Error, Result};
use crate::owner_ids::{owner_ids, resources};
use crate::reader::{Block, Columns, RowGroup};
use crate::section::service_name;

/// Maximum services that one summary lists by name; those with the most spans are chosen.
pub const SERVICES_MAX: usize = 5_000;
/// Maximum pairs of service and span name that one summary lists, chosen in the same way.
pub const OPERATIONS_MAX: usize = 50_000;
/// Maximum pairs of service and [`Group::deployment`], chosen in the same way.
const DEPLOYMENTS_MAX: usize = 25_000;
/// Longer span names are not listed.
const NAME_BYTES_MAX: usize = 256;
/// Maximum sampling weights that one summary tells apart, chosen like services. The others are added up ([`weighted`]).
const WEIGHTS_MAX: usize = 16;
/// Maximum cells of one grain. A larger summary keeps only the next coarser grain.
const CELLS_MAX: usize = 1_000_000;
/// Maximum memory of the cells of one grain, enforced like [`CELLS_MAX`].
const BYTES_MAX: usize = 64 << 20;

/// OTLP's `StatusCode`.
const STATUS_ERROR: u8 = 2;

/// The length of a summary's intervals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grain {
    FiveMinutes,
    Hour,
}

impl Grain {
    /// The length in units of [`model::cells::INTERVAL_NANOS`].
    pub const fn intervals(self) -> u32 {
        match self {
            Self::FiveMinutes => 1,
            Self::Hour => 12,
        }
    }
}

/// The service of a [`Group`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Service {
    /// The resource has no `service.name`, or one that is not text.
    Unnamed,
    /// All services beyond [`SERVICES_MAX`].
    Overflow,
    Named(Arc<[u8]>),
}

/// Spans that are counted together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Group {
    pub service: Service,
    /// The OTLP `SpanKind`.
    pub kind: u8,
    /// The OTLP `StatusCode`.
    pub status: u8,
    /// `None` for spans from a summary without extension 1. They have no [`Summary::totals`] either.
    pub details: Option<Details>,
    /// The span name. `None` in five-minute cells, and for the spans whose names are not listed.
    pub name: Option<Arc<[u8]>>,
    /// An OTLP `Resource` with the namespace, environment and cluster ([`counts::definitions::DEPLOYMENT_KEYS`]). `None` without
    /// extension 4, if a value is no short text, or if there are too many.
    pub deployment: Option<Arc<[u8]>>,
}

/// The properties of a [`Group`] that extension 1 adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Details {
    /// The spans have no parent id, and share no id with a client span of their block.
    pub is_root: bool,
    /// The spans may have an attribute `service.name` that differs from their resource's.
    pub has_own_service: bool,
    pub weight: Weight,
}

/// A service and a span name.
type Operation = (Service, Arc<[u8]>);

impl Group {
    /// A group without details and name.
    pub fn new(service: Service, kind: u8, status: u8) -> Self {
        Self {
            service,
            kind,
            status,
            details: None,
            name: None,
            deployment: None,
        }
    }

    fn operation(&self) -> Option<Operation> {
        Some((self.service.clone(), self.name.clone()?))
    }
}

/// A summary at one grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// Indexed by [`SummaryCell::group`].
    pub groups: Vec<Group>,
    /// The unit of [`SummaryCell::interval`]. `None`: there were too many cells at every grain, and the summary has none.
    pub grain: Option<Grain>,
    pub cells: CellTable,
    /// The same cells with packed [`totals::Totals`] in place of their histograms.
    pub totals: CellTable,
}

/// The summary of no spans.
impl Default for Summary {
    fn default() -> Self {
        Self {
            groups: Vec::new(),
            grain: Some(Grain::FiveMinutes),
            cells: CellTable::default(),
            totals: CellTable::default(),
        }
    }
}

/// The summaries that count a block's spans.
#[derive(Debug, Clone)]
pub(crate) struct SpanSummaries {
    /// Without names.
    fine: Summary,
    hours: Summary,
    /// `None` if they are inherited from a summary without counts.
    counts: Option<Counts>,
    calls: ModelCalls,
}

/// The summaries of no spans.
impl Default for SpanSummaries {
    fn default() -> Self {
        Self {
            fine: Summary::default(),
            hours: Summary::default(),
            counts: Some(Counts::default()),
            calls: ModelCalls::default(),
        }
    }
}

impl From<Summary> for SpanSummaries {
    fn from(mut fine: Summary) -> Self {
        let hours = fine.by_hour();
        fine.forget_names();
        Self {
            fine,
            hours,
            counts: None,
            calls: ModelCalls::UNKNOWN,
        }
    }
}

impl SpanSummaries {
    pub(crate) fn add(&mut self, other: Self) {
        self.calls.add(other.calls);
        self.fine.add(&other.fine);
        self.hours.add(&other.hours);
        self.counts = self.counts.take().zip(other.counts).map(|(mut sum, other)| {
            sum.add(other);
            sum
        });
    }

    /// Keeps only the names that the `remaining` spans have: erasure finds a block by its spans, and would miss any other.
    pub(crate) fn thinned(mut self, remaining: &Self) -> Self {
        let known: HashSet<Operation> = remaining.hours.groups.iter().filter_map(Group::operation).collect();
        self.hours.regroup(|group| {
            let is_known = group.operation().is_some_and(|operation| known.contains(&operation));
            group.name.take_if(|_| !is_known);
        });
        self.counts = self
            .counts
            .zip(remaining.counts.as_ref())
            .map(|(all, remaining)| all.thinned(remaining));
        self
    }

    /// The summaries stored in `block`. For a block of a release without summaries, computes them from the rows.
    pub(crate) async fn of_block(block: &Block) -> Result<Self> {
        let (index, object) = (block.index(), block.object());
        let Some(end) = index.summary_end else {
            return Box::pin(Self::of_row_groups(block)).await;
        };
        let read = |grain| async move {
            let stored = StoredSummary::read(&block.reader, object, end, grain, Detail::Durations);
            let lost = || Error::corrupt(object, end, "summary");
            stored.await?.ok_or_else(lost)?.decode_with_caveats(index.tenant())
        };
        let (mut fine, usage, caveats) = read(Grain::FiveMinutes).await?;
        fine.forget_names();
        let hours = read(Grain::Hour).await?.0.by_hour();
        let counts = StoredCounts::read(&block.reader, object, end, index.tenant(), &Plan::everything()).await?;
        Ok(Self {
            fine,
            hours,
            counts: counts.as_ref().map(StoredCounts::decode).transpose()?,
            calls: ModelCalls { usage, caveats },
        })
    }

    /// Counts the rows of `block` again if other rules, or another grouping of errors, have made its counts. Thinning is the last
    /// chance for that, and would drop the texts of a former grouping.
    pub(crate) async fn recount_if_outdated(&mut self, block: &Block) -> Result<()> {
        let current = block.rules.of(block.index().tenant()).id().with_grouping();
        if self.counts.as_ref().is_some_and(|counts| counts.rules != Some(current)) {
            self.counts = Self::of_row_groups(block).await?.counts;
        }
        Ok(())
    }

    async fn of_row_groups(block: &Block) -> Result<Self> {
        let mut counter = RowCounter::new(block.rules.of(block.index().tenant()));
        let mut blobs = model::table::Interner::default();
        for group in 0..block.index().fences().len() {
            let spans = block.read_row_group(group, Columns::All, RowGroup::all_spans).await?;
            let sources = [spans.view()];
            let layout = crate::order::lay_out(&sources, &[], crate::format::ROW_GROUP_ROWS);
            let ids = owner_ids(&sources, &layout, Vec::new(), resources, |blob| Ok(blobs.intern(blob)))?;
            counter.add(&sources, &layout, &ids)?;
        }
        Ok(counter.finish())
    }

    /// Removes the names of the services that `is_erased` accepts.
    pub(crate) fn forget_services(&mut self, is_erased: &dyn Fn(&[u8]) -> bool) {
        let Self {
            fine,
            hours,
            counts,
            calls,
        } = self;
        calls
            .usage
            .iter_mut()
            .for_each(|usage| usage.forget_services(is_erased));
        hours.forget_services(is_erased);
        fine.forget_services(is_erased);
        for table in counts.iter_mut().flat_map(|counts| &mut counts.tables) {
            let mut erased: HashSet<&str> = table
                .keys()
                .iter()
                .flat_map(Key::services)
                .map(|one| one.name())
                .collect();
            erased.retain(|name| is_erased(name.as_bytes()));
            let rest = table.regroup(move |key| {
                key.services()
                    .all(|one| !erased.contains(one.name()))
                    .then(|| key.clone())
            });
            *table = rest;
        }
    }
}

/// The source of the [`SpanSummaries`] of a block that is made from others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Counting {
    Rows,
    Inherited,
}

/// The service of a resource, given as a blob.
pub(crate) fn service_of(resource: &[u8]) -> Result<Service> {
    Ok(service_name(resource)?.map_or(Service::Unnamed, |name| Service::Named(name.into())))
}

impl Summary {
    /// Counts the spans of the services that `is_erased` accepts as those of no service.
    pub fn forget_services(&mut self, is_erased: &dyn Fn(&[u8]) -> bool) {
        self.regroup(|group| {
            if matches!(&group.service, Service::Named(name) if is_erased(name)) {
                (group.service, group.name) = (Service::Unnamed, None);
            }
        });
    }

    /// The requests by service, for a block without [`Counts`]. Nested server spans all count, and only a status makes a failure.
    pub fn requests(&self) -> Table {
        let minutes = 5 * self.grain.map_or(1, Grain::intervals);
        let cells = self.cells.iter().filter_map(|cell| {
            let Group {
                service,
                kind,
                status,
                details,
                ..
            } = &self.groups[cell.group as usize];
            let is_root = details.is_some_and(|details| details.is_root);
            let durations =
                Durations::new(cell.durations).filter(|_| is_root || counts::definitions::is_incoming(*kind))?;
            let weight = details.map_or(Some(model::weight::ONE), |details| details.weight.of_counts())?;
            let spans = durations.map(|(code, spans)| ((model::log_buckets::representative(code) * 1e9) as i64, spans));
            let tally = SpanTally::of_durations(spans, *status == STATUS_ERROR, weight);
            let name = if let Service::Named(name) = service {
                &**name
            } else {
                b""
            };
            let service = counts::Service::new("", "", &String::from_utf8_lossy(name));
            Some((
                Key {
                    service,
                    kind: *kind,
                    is_root,
                    ..Key::default()
                },
                cell.interval.saturating_sub(1) * minutes,
                tally,
            ))
        });
        Table::from_iter(cells).coarsened(minutes)
    }

    /// Counts all spans without their name.
    pub fn forget_names(&mut self) {
        self.regroup(|group| group.name = None);
    }

    /// Changes each group, and adds up those that become equal.
    fn regroup(&mut self, change: impl FnMut(&mut Group)) {
        let before = self.groups.clone();
        self.groups.iter_mut().for_each(change);
        if self.groups != before {
            *self = Self::sum(&[self], self.grain);
        }
    }

    fn by_hour(&self) -> Self {
        Self::sum(&[self], self.grain.and(Some(Grain::Hour)))
    }

    /// Adds `other`, at the coarser grain of the two.
    pub fn add(&mut self, other: &Self) {
        let grain = self.grain.zip(other.grain).map(|(own, other)| own.max(other));
        *self = Self::sum(&[self, other], grain);
        self.fold_names();
        if self.is_too_large(CELLS_MAX) || self.groups.len() > 4 * OPERATIONS_MAX {
            self.shrink(CELLS_MAX);
        }
    }

    /// The sum at a grain that is no finer than that of any part. Groups ascend, so equal spans give equal bytes.
    fn sum(parts: &[&Self], grain: Option<Grain>) -> Self {
        let Some(unit) = grain.map(Grain::intervals) else {
            return Self {
                grain,
                ..Self::default()
            };
        };
        let mut groups: Vec<Group> = parts.iter().flat_map(|part| &part.groups).cloned().collect();
        groups.sort();
        groups.dedup();
        let (mut cells, mut totals) = (Vec::new(), Vec::new());
        for part in parts {
            let number = |group: &Group| groups.partition_point(|other| other < group) as u32;
            let numbers: Vec<u32> = part.groups.iter().map(number).collect();
            let divisor = unit / part.grain.map_or(1, Grain::intervals);
            for (all, table) in [(&mut cells, &part.cells), (&mut totals, &part.totals)] {
                all.extend(table.iter().map(|cell| SummaryCell {
                    group: numbers[cell.group as usize],
                    interval: cell.interval.div_ceil(divisor),
                    ..cell
                }));
            }
        }
        Self {
            groups,
            grain,
            cells: CellTable::sum(cells),
            totals: totals::sum(totals),
        }
    }

    /// The groups of both grains are stored in one list, of at most [`CELLS_MAX`].
    fn is_too_large(&self, cells_max: usize) -> bool {
        self.cells.iter().len() > cells_max || self.cells.heap_bytes() > BYTES_MAX || self.groups.len() > CELLS_MAX / 2
    }

    /// The values of `key` beyond the `count` that have the most spans.
    fn rarest<K: Ord>(&self, count: usize, key: impl Fn(&Group) -> Option<K>) -> BTreeSet<K> {
        if self.groups.len() <= count {
            return BTreeSet::new();
        }

        let mut spans: BTreeMap<K, u64> = BTreeMap::new();
        for (group, of_group) in self.groups.iter().zip(self.spans_by_group()) {
            if let Some(key) = key(group) {
                let sum = spans.entry(key).or_default();
                *sum = sum.saturating_add(of_group);
            }
        }
        let mut ranked = Vec::from_iter(spans);
        ranked.sort_by_key(|(_, spans)| std::cmp::Reverse(*spans));
        ranked.into_iter().skip(count).map(|(key, _)| key).collect()
    }

    /// Brings the summary within its limits: first the services, names and weights, then the cells.
    pub fn shrink(&mut self, cells_max: usize) {
        let named = |group: &Group| matches!(group.service, Service::Named(_)).then(|| group.service.clone());
        let services = self.rarest(SERVICES_MAX, named);
        let operations = self.rarest(OPERATIONS_MAX, Group::operation);
        let deployed = |group: &Group| Some((group.service.clone(), group.deployment.clone()?));
        let deployments = self.rarest(DEPLOYMENTS_MAX, deployed);
        self.mix_weights(&self.rarest(WEIGHTS_MAX, |group| group.details?.weight.each()));
        self.regroup(|group| {
            if services.contains(&group.service) {
                (group.service, group.name, group.deployment) = (Service::Overflow, None, None);
            }
            if deployed(group).is_some_and(|pair| deployments.contains(&pair)) {
                group.deployment = None;
            }
            if group
                .operation()
                .is_some_and(|operation| operations.contains(&operation))
            {
                group.name = None;
            }
        });
        if self.is_too_large(cells_max) {
            self.forget_names();
        }
        for coarser in [Some(Grain::Hour), None] {
            if self.is_too_large(cells_max) {
                *self = Self::sum(&[self], coarser);
            }
        }
    }
}
