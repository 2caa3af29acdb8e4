//! The part of a summary that counts calls to language models and their tokens, by service, model, status and five minutes.
//!
//! ```text
//! groups; per group: service, model, status, cells; per cell: interval delta, the nine counts       numbers are LEB128
//! extension 3: flags; per cell, in the same order: the two counts of cache writes
//! ```
//! Tokens are stored without prices, so a corrected price also corrects the past.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::ByteReader;
use model::cells::interval_of;
use model::llm::duplicates::{self, Span};
use model::llm::{Resolver, Steps, TokenTally, UNCACHED};
use model::proto::{write_sized, write_varint};

use super::{Service, service_of};
use crate::error::Result;
use crate::order::{Layout, NONE, bases};
use crate::rows::RowsView;

/// A block with more cells stores none, and is scanned.
const CELLS_MAX: usize = 100_000;
/// Maximum calls that a reader accepts in one cell, so that sums of many summaries cannot overflow.
const CALLS_MAX: u64 = 1 << 32;
/// The counts of a cell in extension 2.
const FORMER_COUNTS: usize = 9;

/// A service, a model and an OTLP `StatusCode`.
pub type ModelGroup = (Service, Arc<str>, u8);

/// The counts of one cell.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage(pub TokenTally);

impl Usage {
    pub fn calls(&self) -> u64 {
        self.0[0]
    }

    /// The calls that report the count at this position of [`model::llm::Call::count`], and its sum.
    pub fn tokens(&self, position: usize) -> (u64, u64) {
        (self.0[1 + 2 * position], self.0[2 + 2 * position])
    }

    /// The calls that report any tokens, and the sums of [`model::llm::Call::billed`].
    pub fn billed(&self) -> (u64, [u64; 3]) {
        (
            self.tokens(UNCACHED).0,
            [UNCACHED, 1, 2].map(|position| self.tokens(position).1),
        )
    }
}

/// The cells of each group, by [`interval_of`] their calls' starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ModelUsage(pub BTreeMap<ModelGroup, BTreeMap<u32, Usage>>);

/// The reasons for which a scan may count a block's model calls otherwise than its summary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Caveats {
    /// Some calls are from a summary without extension 3: they count once for each span, and without cache writes.
    pub has_former_counts: bool,
    /// A request may have spans in two services. Under a view of one of them it counts for that one.
    pub crosses_services: bool,
}

impl Caveats {
    fn add(&mut self, other: Self) {
        self.has_former_counts |= other.has_former_counts;
        self.crosses_services |= other.crosses_services;
    }
}

fn steps_of(rows: &RowsView<'_>) -> Steps {
    let mut resolver = Resolver::default();
    for attribute in &rows.attributes {
        resolver.add_column(attribute.key, || attribute.column, &(0..rows.len() as u32));
    }
    for (row, fields) in rows.overflow.rows.iter().zip(rows.overflow.text.iter()) {
        resolver.add_fields(*row, fields);
    }
    resolver.finish()
}

/// The model calls of some spans.
#[derive(Debug, Clone)]
pub(super) struct ModelCalls {
    /// `None` if there are too many cells, or if some spans are from a summary without extension 2.
    pub(super) usage: Option<ModelUsage>,
    pub(super) caveats: Caveats,
}

/// The calls of no spans.
impl Default for ModelCalls {
    fn default() -> Self {
        Self {
            usage: Some(ModelUsage::default()),
            ..Self::UNKNOWN
        }
    }
}

impl ModelCalls {
    pub(super) const UNKNOWN: Self = Self {
        usage: None,
        caveats: Caveats {
            has_former_counts: false,
            crosses_services: false,
        },
    };

    /// Counts the finished spans in `layout`, each trace by itself.
    pub(super) fn count(sources: &[RowsView<'_>], layout: &Layout) -> Result<Self> {
        let (steps, bases) = (Vec::from_iter(sources.iter().map(steps_of)), bases(sources));
        let rows = rows_of_calling_traces(&steps, &bases, layout);
        let place = |row: u32| {
            let source = bases.partition_point(|base| *base <= row) - 1;
            (&sources[source], (row - bases[source]) as usize, &steps[source])
        };
        let (mut usage, mut caveats) = (ModelUsage::default(), Caveats::default());
        for of_trace in rows.chunk_by(|one, other| one.0 == other.0) {
            let mut spans = Vec::from_iter(of_trace.iter().filter_map(|&(_, row)| {
                let (rows, at, steps) = place(row);
                (!rows.completion(at).is_part()).then(|| Span {
                    row,
                    id: rows.span_id[at],
                    parent: rows.parent_span_id[at],
                    start_unix_nanos: rows.start[at],
                    duration_nanos: rows.duration[at],
                    step: steps.at(at as u32).cloned(),
                })
            }));
            let calls = Vec::from_iter((0..spans.len()).filter(|at| spans[*at].call().is_some()));
            duplicates::resolve(&mut spans);
            let (mut first_service, mut has_two_services, mut has_duplicate) = (None, false, false);
            for span in calls.into_iter().map(|at| &spans[at]) {
                let (rows, at, _) = place(span.row);
                let service = service_of(rows.resources.get(rows.resource[at] as usize))?;
                has_two_services |= *first_service.get_or_insert_with(|| service.clone()) != service;
                let Some(call) = span.call() else {
                    has_duplicate = true;
                    continue;
                };
                let group = (service, Arc::clone(&call.model), rows.status[at].saturating_sub(1));
                usage.add(group, [(interval_of(rows.start[at]), Usage(call.tally()))]);
            }
            caveats.crosses_services |= has_two_services && has_duplicate;
        }
        let usage = usage.bounded();
        Ok(Self { usage, caveats })
    }

    pub(super) fn add(&mut self, other: Self) {
        self.caveats.add(other.caveats);
        self.usage = self.usage.take().and_then(|usage| usage.plus(other.usage?));
    }
}

/// The laid-out rows of the traces with a model call, numbered through all sources. Each follows its trace's index, by which they ascend.
fn rows_of_calling_traces(steps: &[Steps], bases: &[u32], layout: &Layout) -> Vec<(u32, u32)> {
    let mut trace_at = Vec::new();
    for (steps, base) in steps.iter().zip(bases) {
        let positions = steps.calls().map(|(row, _)| layout.position[(base + row) as usize]);
        for position in positions.filter(|position| *position != NONE) {
            trace_at.resize(layout.rows(), NONE);
            if trace_at[position as usize] == NONE {
                let trace = layout.traces.partition_point(|slot| slot.end <= position);
                let slot = &layout.traces[trace];
                trace_at[slot.start as usize..slot.end as usize].fill(trace as u32);
            }
        }
    }
    if trace_at.is_empty() {
        return Vec::new();
    }
    let rows = layout.position.iter().zip(0..).filter_map(|(position, row)| {
        let trace = trace_at.get(*position as usize).filter(|trace| **trace != NONE)?;
        Some((*trace, row))
    });
    let mut rows = Vec::from_iter(rows);
    rows.sort_unstable();
    rows
}

impl ModelUsage {
    pub fn add(&mut self, group: ModelGroup, cells: impl IntoIterator<Item = (u32, Usage)>) {
        let known = self.0.entry(group).or_default();
        for (interval, usage) in cells {
            let sums = known.entry(interval).or_default().0.iter_mut();
            sums.zip(usage.0)
                .for_each(|(sum, count)| *sum = sum.saturating_add(count));
        }
    }

    fn bounded(self) -> Option<Self> {
        (self.0.values().map(BTreeMap::len).sum::<usize>() <= CELLS_MAX).then_some(self)
    }

    /// `None` if the sum has too many cells.
    fn plus(mut self, other: Self) -> Option<Self> {
        other.0.into_iter().for_each(|(group, cells)| self.add(group, cells));
        self.bounded()
    }

    /// Counts the calls of the services that `is_erased` accepts as those of no service.
    pub fn forget_services(&mut self, is_erased: &dyn Fn(&[u8]) -> bool) {
        for (mut group, cells) in std::mem::take(&mut self.0) {
            if matches!(&group.0, Service::Named(name) if is_erased(name)) {
                group.0 = Service::Unnamed;
            }
            self.add(group, cells);
        }
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        write_varint(out, self.0.len() as u64);
        for ((service, model, status), cells) in &self.0 {
            out.push(u8::from(matches!(service, Service::Named(_))));
            if let Service::Named(name) = service {
                write_sized(out, name);
            }
            write_sized(out, model.as_bytes());
            out.push(*status);
            write_varint(out, cells.len() as u64);
            let mut before = 0;
            for (interval, usage) in cells {
                write_varint(out, (interval - std::mem::replace(&mut before, *interval)).into());
                usage
                    .0
                    .into_iter()
                    .take(FORMER_COUNTS)
                    .for_each(|count| write_varint(out, count));
            }
        }
    }

    pub fn write_extension(&self, caveats: Caveats, out: &mut Vec<u8>) {
        out.push(u8::from(caveats.has_former_counts) | (u8::from(caveats.crosses_services) << 1));
        for usage in self.0.values().flat_map(BTreeMap::values) {
            usage
                .0
                .into_iter()
                .skip(FORMER_COUNTS)
                .for_each(|count| write_varint(out, count));
        }
    }

    /// Completes the cells; `None` if the bytes are malformed.
    pub fn read_extension(&mut self, from: &mut ByteReader<'_>) -> Option<Caveats> {
        let flags = from.u8()?;
        for Usage([.., calls, tokens]) in self.0.values_mut().flat_map(BTreeMap::values_mut) {
            (*calls, *tokens) = (from.varint().filter(|calls| *calls <= CALLS_MAX)?, from.varint()?);
        }
        Some(Caveats {
            has_former_counts: flags & 1 != 0,
            crosses_services: flags & 2 != 0,
        })
    }

    /// `None` if the bytes are malformed.
    pub fn read(from: &mut ByteReader<'_>) -> Option<Self> {
        let (mut read, mut cells_left) = (Self::default(), CELLS_MAX);
        for _ in 0..from.count(CELLS_MAX)? {
            let service = match from.u8()? {
                0 => Service::Unnamed,
                _ => Service::Named(from.bytes()?.into()),
            };
            let group = (service, std::str::from_utf8(from.bytes()?).ok()?.into(), from.u8()?);
            let (mut cells, mut interval) = (Vec::new(), 0_u32);
            for _ in 0..from.count(cells_left)? {
                interval = interval
                    .checked_add(from.varint32()?)
                    .filter(|sum| *sum <= interval_of(u64::MAX))?;
                let mut usage = Usage::default();
                for (at, count) in usage.0.iter_mut().take(FORMER_COUNTS).enumerate() {
                    let is_sum = at > 0 && at % 2 == 0;
                    *count = from.varint().filter(|count| is_sum || *count <= CALLS_MAX)?;
                }
                cells.push((interval, usage));
            }
            cells_left -= cells.len();
            read.add(group, cells);
        }
        Some(read)
    }
}
