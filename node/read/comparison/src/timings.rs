//! Reads the input of the critical path from a chunk, and gives each span of a trace its times.

use std::ops::Range;

use query::Result;
use query::classification::ClassifiedTraces;
use query::source::{Chunk, ColumnRef, ExpectedReads};
use query::trace_reader::{NONE, TraceReader};

use crate::critical_path::{CriticalPath, Timing};
use crate::pods::Pod;

#[derive(Debug)]
pub struct Timings {
    starts: Vec<u64>,
    durations: Vec<u64>,
    kinds: Vec<u64>,
    /// By row: an index into `pods` and `pod_ids`.
    resources: Vec<u32>,
    pods: Vec<Pod>,
    pod_ids: Vec<u64>,
}

impl Timings {
    pub fn read(chunk: &dyn Chunk, reader: &TraceReader<'_>) -> Result<Self> {
        let columns = [
            Pod::columns(),
            vec![ColumnRef::Start, ColumnRef::Duration, ColumnRef::Kind],
        ]
        .concat();
        chunk.expect(&ExpectedReads {
            columns,
            traces: true,
            structure: true,
            ..ExpectedReads::default()
        })?;
        let resources = reader.resources(&Pod::keys())?;
        let pods = Vec::from_iter(resources.values.iter().map(|values| Pod::of(values)));
        Ok(Self {
            starts: reader.numbers(&ColumnRef::Start)?,
            durations: reader.numbers(&ColumnRef::Duration)?,
            kinds: reader.numbers(&ColumnRef::Kind)?,
            resources: resources.of_row,
            pod_ids: pods.iter().map(Pod::id).collect(),
            pods,
        })
    }

    pub fn start(&self, row: u32) -> u64 {
        self.starts[row as usize]
    }

    pub fn of(&self, row: u32, classified: &ClassifiedTraces) -> Timing {
        let is_detached = classified.verdict(row).is_detached;
        let row = row as usize;
        Timing {
            is_detached,
            start: self.starts[row],
            duration: self.durations[row],
            kind: self.kinds[row],
            pod: self.pod_ids[self.resources[row] as usize],
        }
    }

    pub fn pod(&self, row: u32) -> &Pod {
        &self.pods[self.resources[row as usize] as usize]
    }
}

#[derive(Debug, Clone, Default)]
pub struct SpanTimes {
    /// The nanoseconds in which no child ran; `None` if that is the whole span.
    pub self_nanos: Option<u64>,
    /// The span's own parts of the critical path, in nanoseconds since its start; `None` if the root did not wait for it.
    pub critical_path: Option<Vec<Range<u64>>>,
}

/// By row. A trace's path begins at its root, or without one at the longest span whose parent is missing.
///
/// Errors: as [`query::search_chunk`].
pub fn span_times(
    chunk: &dyn Chunk,
    reader: &TraceReader<'_>,
    classified: &ClassifiedTraces,
) -> Result<Vec<SpanTimes>> {
    let timings = Timings::read(chunk, reader)?;
    let timing_of = |row| timings.of(row, classified);
    let mut by_row = vec![SpanTimes::default(); chunk.row_count()];
    let mut path = CriticalPath::default();
    let mut spans = Vec::new();
    for ordinal in 0..reader.traces()?.ids.len() as u32 {
        reader.tree(ordinal, &mut spans)?;
        let tops = (0..spans.len()).filter(|at| spans[*at].parent == NONE);
        let root = tops.max_by_key(|at| {
            (
                matches!(reader.is_root(spans[*at].row), Ok(true)),
                timing_of(spans[*at].row).duration,
            )
        });
        path.load(&spans, timing_of, true);
        path.times();
        for ((span, critical_path), self_nanos) in spans
            .iter()
            .zip(path.segments(root.unwrap_or(0)))
            .zip(path.self_times())
        {
            let self_nanos = (self_nanos < timing_of(span.row).duration).then_some(self_nanos);
            by_row[span.row as usize] = SpanTimes {
                self_nanos,
                critical_path,
            };
        }
    }
    Ok(by_row)
}
