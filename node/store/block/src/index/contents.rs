//! The statistics by which a query skips single row groups: their resources, errors and longest spans.
//!
//! ```text
//! part ── rules:u64 sample_groups { flags:u8 longest_span resources:bitmap [latest_trace_start] } for each row group
//! ```

use std::ops::Range;

use classifier::RulesId;
use model::proto::{write_sized, write_varint};
use model::{ByteReader, TraceId};

use super::{BlockIndex, Fence};

const HAS_ERROR_STATUS: u8 = 1;
const MAY_HAVE_FAILURES: u8 = 2;
const FAILURES_HAVE_ERROR_STATUS: u8 = 4;
const HAS_LATEST_TRACE_START: u8 = 8;

/// The traces of a row group that may have a failed span; see [`classifier::Span::may_fail`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Failing {
    #[default]
    None,
    WithErrorStatus,
    Any,
}

/// The statistics of one row group.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct GroupContents {
    pub has_error_status: bool,
    pub longest_span_nanos: u64,
    /// Earlier than the latest start of a span if the newest spans continue older traces.
    pub latest_trace_start: Option<u64>,
    pub(crate) failing: Failing,
    /// A bit for each of the section's resources.
    resources: Vec<u8>,
}

impl GroupContents {
    pub(crate) fn add_resource(&mut self, id: u32) {
        let byte = id as usize / 8;
        if self.resources.len() <= byte {
            self.resources.resize(byte + 1, 0);
        }
        self.resources[byte] |= 1 << (id % 8);
    }

    pub fn has_resource(&self, id: usize) -> bool {
        self.resources
            .get(id / 8)
            .is_some_and(|bits| bits & (1 << (id % 8)) != 0)
    }

    /// The ids of the row group's resources, ascending.
    pub fn resources(&self) -> impl Iterator<Item = usize> {
        let bytes = self.resources.iter().enumerate();
        bytes.flat_map(|(at, bits)| crate::rle::ones((*bits).into()).map(move |bit| 8 * at + bit as usize))
    }
}

/// The statistics of a section's row groups.
#[derive(Debug, Clone)]
pub(crate) struct Contents {
    /// The rules by which failures were judged.
    rules: RulesId,
    /// See [`BlockIndex::sample_groups`].
    pub sample_groups: usize,
    pub groups: Vec<GroupContents>,
}

impl Contents {
    pub(crate) fn new(rules: RulesId) -> Self {
        Self {
            rules,
            sample_groups: 0,
            groups: Vec::new(),
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = self.rules.0.to_le_bytes().to_vec();
        write_varint(&mut out, self.sample_groups as u64);
        for group in &self.groups {
            out.push(
                u8::from(group.has_error_status) * HAS_ERROR_STATUS
                    + u8::from(group.failing != Failing::None) * MAY_HAVE_FAILURES
                    + u8::from(group.failing == Failing::WithErrorStatus) * FAILURES_HAVE_ERROR_STATUS
                    + u8::from(group.latest_trace_start.is_some()) * HAS_LATEST_TRACE_START,
            );
            write_varint(&mut out, group.longest_span_nanos);
            write_sized(&mut out, &group.resources);
            if let Some(start) = group.latest_trace_start {
                write_varint(&mut out, start);
            }
        }
        out
    }

    pub(super) fn decode(bytes: &[u8], groups: usize) -> Option<Self> {
        let mut reader = ByteReader::new(bytes);
        let mut contents = Self::new(RulesId(reader.u64()?));
        contents.sample_groups = reader.count(groups)?;
        for _ in 0..groups {
            let flags = reader.u8()?;
            contents.groups.push(GroupContents {
                has_error_status: flags & HAS_ERROR_STATUS != 0,
                failing: match flags & (MAY_HAVE_FAILURES | FAILURES_HAVE_ERROR_STATUS) {
                    0 => Failing::None,
                    MAY_HAVE_FAILURES => Failing::Any,
                    _ => Failing::WithErrorStatus,
                },
                longest_span_nanos: reader.varint()?,
                resources: reader.bytes()?.to_vec(),
                latest_trace_start: if flags & HAS_LATEST_TRACE_START != 0 {
                    Some(reader.varint()?)
                } else {
                    None
                },
            });
        }
        Some(contents)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.groups
            .iter()
            .map(|group| size_of::<GroupContents>() + group.resources.len())
            .sum()
    }
}

/// The longest sequences of row groups whose trace ids ascend.
pub(crate) fn sorted_runs(fences: &[Fence]) -> Vec<Range<usize>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    for run in fences.chunk_by(|one, next| one.last_trace <= next.first_trace) {
        let start = runs.last().map_or(0, |before| before.end);
        runs.push(start..start + run.len());
    }
    runs
}

pub(crate) fn trace_range(fences: &[Fence]) -> Option<(TraceId, TraceId)> {
    let smallest = fences.iter().map(|fence| fence.first_trace).min();
    smallest.zip(fences.iter().map(|fence| fence.last_trace).max())
}

impl BlockIndex {
    /// Whether similar traces share row groups. If not, the whole section is sorted by trace id.
    pub fn is_clustered(&self) -> bool {
        self.runs.len() > 1
    }

    /// The leading row groups of a clustered section, each of which is a uniform sample of its traces. Empty if it has none.
    pub fn sample_groups(&self) -> Range<usize> {
        0..self.contents.sample_groups
    }

    /// `None` for the only row group of a small section, and in blocks of format 1.
    pub fn contents(&self, group: usize) -> Option<&GroupContents> {
        self.contents.groups.get(group)
    }

    /// False only if no span of the row group's whole traces counts as failed by these rules.
    pub fn may_have_failures(&self, group: usize, rules: RulesId) -> bool {
        self.failing(group, rules) != Failing::None
    }

    /// False only if each of the row group's whole traces that has a failed span also has a span with an error status.
    pub fn may_fail_without_status(&self, group: usize, rules: RulesId) -> bool {
        self.failing(group, rules) == Failing::Any
    }

    fn failing(&self, group: usize, rules: RulesId) -> Failing {
        self.contents(group)
            .filter(|_| rules == self.contents.rules)
            .map_or(Failing::Any, |contents| contents.failing)
    }

    /// The smallest and the largest trace id; `None` without spans.
    pub fn trace_range(&self) -> Option<(TraceId, TraceId)> {
        trace_range(&self.fences)
    }

    /// The row groups that can hold a trace: one, or several adjacent ones for a split trace. In a clustered section that is all
    /// of them; [`crate::TraceFilter::groups_of_trace`] is precise for any section.
    pub fn groups_of_trace(&self, trace: &TraceId) -> Range<usize> {
        if self.is_clustered() {
            0..self.fences.len()
        } else {
            self.groups_in_run(0, trace)
        }
    }

    pub(crate) fn groups_in_run(&self, run: usize, trace: &TraceId) -> Range<usize> {
        let run = self.runs.get(run).cloned().unwrap_or_default();
        let fences = &self.fences[run.clone()];
        let first = fences.partition_point(|fence| fence.last_trace < *trace);
        run.start + first..run.start + fences.partition_point(|fence| fence.first_trace <= *trace)
    }
}
