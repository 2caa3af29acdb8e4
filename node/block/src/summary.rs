//! A block's summary (rollup): its spans counted by service, kind, status and time, with histograms of their durations.
//!
//! A flush counts its rows, a merge adds up the summaries of its inputs, and a rewrite keeps the summary of its input.
//! Each log entry is in one flush, so the summaries of any catalog revision count each flushed span once, even after
//! the span itself was removed. The module `stored` shows the byte layout.
//!
//! Out of scope: which queries summaries answer (`query::metrics::summary`).

mod stored;

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use model::cells::{Cell, CellTable, Histogram, interval_of};

pub(crate) use self::stored::fuzz;
pub use self::stored::{Detail, StoredSummary};
use crate::error::{Error, Result};
use crate::reader::{Block, Columns, RowGroup};
use crate::rows::RowsView;
use crate::section::service_name;

/// Maximum services that one summary lists by name; those with the most spans are chosen.
pub const SERVICES_MAX: usize = 1_000;
/// Maximum cells of one grain. A larger summary keeps only the next coarser grain.
const CELLS_MAX: usize = 1_000_000;
/// Maximum memory of the cells of one grain, enforced like [`CELLS_MAX`].
const BYTES_MAX: usize = 64 << 20;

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
}

/// A summary at one grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// Indexed by [`Cell::group`].
    pub groups: Vec<Group>,
    /// The unit of [`Cell::interval`]. `None`: there were too many cells at every grain, and the summary has none.
    pub grain: Option<Grain>,
    pub cells: CellTable,
}

/// The summary of no spans.
impl Default for Summary {
    fn default() -> Self {
        Self {
            groups: Vec::new(),
            grain: Some(Grain::FiveMinutes),
            cells: CellTable::default(),
        }
    }
}

impl Summary {
    /// Computes the summary of these rows.
    pub(crate) fn of_rows(sources: &[RowsView<'_>]) -> Result<Self> {
        let mut services: HashMap<Option<&[u8]>, u32> = HashMap::new();
        let mut durations: HashMap<(u32, u32, u8, u8), Vec<i64>> = HashMap::new();
        for rows in sources {
            let mut service_of = vec![None; rows.resources.len()];
            for row in 0..rows.len() {
                let resource = rows.resource[row] as usize;
                let service = match service_of[resource] {
                    Some(service) => service,
                    None => {
                        let (name, next) = (service_name(rows.resources.get(resource))?, services.len() as u32);
                        *service_of[resource].insert(*services.entry(name).or_insert(next))
                    }
                };
                let status = rows.status[row].saturating_sub(1);
                let cell = (service, interval_of(rows.start[row]), rows.kind[row], status);
                durations.entry(cell).or_default().push(rows.duration[row]);
            }
        }
        let mut names = vec![Service::Unnamed; services.len()];
        for (name, number) in services {
            names[number as usize] = name.map_or(Service::Unnamed, |name| Service::Named(name.into()));
        }
        // One group per cell; `sum` then merges equal groups.
        let (mut counted, mut histogram) = (Self::default(), Histogram::default());
        for (group, ((service, interval, kind, status), durations)) in (0..).zip(durations) {
            durations.iter().for_each(|nanos| histogram.add(*nanos));
            counted
                .cells
                .push_histogram(group, interval, durations.len() as u64, &mut histogram);
            let service = names[service as usize].clone();
            counted.groups.push(Group { service, kind, status });
        }
        Ok(Self::sum(&[&counted], counted.grain))
    }

    /// The summary stored in `block`, at its finest grain. For a block of a release without summaries, computes it from
    /// the rows.
    pub(crate) async fn of_block(block: &Block) -> Result<Self> {
        let (index, object) = (block.index(), block.object());
        if let Some(end) = index.summary_end {
            let stored = StoredSummary::read(&block.reader, object, end, Grain::FiveMinutes, Detail::Durations);
            let lost = || Error::corrupt(object, end, "summary");
            return stored.await?.ok_or_else(lost)?.decode(index.tenant());
        }
        let mut summary = Self::default();
        for group in 0..index.fences().len() {
            let spans = block.read_row_group(group, Columns::All, RowGroup::all_spans).await?;
            summary.add(&Self::of_rows(&[spans.view()])?);
        }
        Ok(summary)
    }

    /// Counts the spans of the services that `is_erased` accepts as those of no service.
    pub fn forget_services(&mut self, is_erased: &dyn Fn(&[u8]) -> bool) {
        let mut has_changed = false;
        for group in &mut self.groups {
            if matches!(&group.service, Service::Named(name) if is_erased(name)) {
                (group.service, has_changed) = (Service::Unnamed, true);
            }
        }
        if has_changed {
            *self = Self::sum(&[self], self.grain);
        }
    }

    /// Adds `other`, at the coarser grain of the two.
    pub(crate) fn add(&mut self, other: &Self) {
        let grain = self.grain.zip(other.grain).map(|(own, other)| own.max(other));
        *self = Self::sum(&[self, other], grain);
        if self.is_too_large(CELLS_MAX) {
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
        let mut cells = Vec::new();
        for part in parts {
            let number = |group: &Group| groups.partition_point(|other| other < group) as u32;
            let numbers: Vec<u32> = part.groups.iter().map(number).collect();
            let divisor = unit / part.grain.map_or(1, Grain::intervals);
            cells.extend(part.cells.iter().map(|cell| Cell {
                group: numbers[cell.group as usize],
                interval: cell.interval.div_ceil(divisor),
                ..cell
            }));
        }
        let cells = CellTable::sum(cells);
        Self { groups, grain, cells }
    }

    fn is_too_large(&self, cells_max: usize) -> bool {
        self.cells.iter().len() > cells_max || self.cells.heap_bytes() > BYTES_MAX
    }

    /// Brings the summary within its limits: first the services, then the cells.
    fn shrink(&mut self, cells_max: usize) {
        let mut spans: BTreeMap<&Arc<[u8]>, u64> = BTreeMap::new();
        for cell in self.cells.iter() {
            if let Service::Named(name) = &self.groups[cell.group as usize].service {
                let sum = spans.entry(name).or_default();
                *sum = sum.saturating_add(cell.spans);
            }
        }
        if spans.len() > SERVICES_MAX {
            let mut ranked: Vec<_> = spans.into_iter().collect();
            ranked.sort_by_key(|(_, spans)| std::cmp::Reverse(*spans));
            let rare = ranked.drain(SERVICES_MAX..);
            let rare: HashSet<Service> = rare.map(|(name, _)| Service::Named(Arc::clone(name))).collect();
            for group in self.groups.iter_mut().filter(|group| rare.contains(&group.service)) {
                group.service = Service::Overflow;
            }
            *self = Self::sum(&[self], self.grain);
        }
        for coarser in [Some(Grain::Hour), None] {
            if self.is_too_large(cells_max) {
                *self = Self::sum(&[self], coarser);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One span in each five-minute interval of two hours.
    fn two_hours() -> Summary {
        let mut summary = Summary::default();
        let (service, kind, status) = (Service::Unnamed, 0, 0);
        summary.groups.push(Group { service, kind, status });
        let mut histogram = Histogram::default();
        for interval in 1..=24 {
            histogram.add(5);
            summary.cells.push_histogram(0, interval, 1, &mut histogram);
        }
        summary
    }

    #[test]
    fn a_grain_with_too_many_cells_is_dropped_from_a_summary_and_its_merges() {
        let (fine, hour) = (Some(Grain::FiveMinutes), Some(Grain::Hour));
        for (cells_max, grain, spans) in [(24, fine, vec![2; 24]), (23, hour, vec![24; 2]), (1, None, Vec::new())] {
            let mut large = two_hours();
            large.shrink(cells_max);
            let mut merged = two_hours();
            merged.add(&large);
            assert_eq!(merged.grain, grain);
            assert_eq!(merged.cells.iter().map(|cell| cell.spans).collect::<Vec<_>>(), spans);
        }
    }
}
