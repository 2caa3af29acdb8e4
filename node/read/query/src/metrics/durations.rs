//! The durations that a metrics query measures, as numbers by row.

use crate::engine::context::{Context, Ints, Summary};
use crate::error::Result;
use crate::source::{ColumnRef, ExpectedReads};

pub(super) enum Durations<'c> {
    OfSpans(Ints<'c>),
    /// The ordinal of each row's trace, and the nanoseconds by ordinal.
    OfTraces(&'c [u32], Vec<i64>),
}

impl<'c> Durations<'c> {
    pub(super) fn of_traces(ctx: &Context<'c>) -> Result<Self> {
        ctx.chunk.expect(&ExpectedReads {
            columns: vec![ColumnRef::Start, ColumnRef::Duration],
            traces: true,
            ..ExpectedReads::default()
        })?;
        let (traces, starts, durations) = (ctx.traces()?, ctx.starts()?, ctx.durations()?);
        let mut summaries = vec![Summary::EMPTY; traces.ids.len()];
        for ((ordinal, start), duration) in traces.ordinals.iter().zip(starts.values()).zip(durations.values()) {
            summaries[*ordinal as usize].add(*start, *duration);
        }
        let nanos = |summary: &Summary| summary.duration_nanos().try_into().unwrap_or(i64::MAX);
        Ok(Self::OfTraces(traces.ordinals, summaries.iter().map(nanos).collect()))
    }

    pub(super) fn get(&self, row: u32) -> i64 {
        match self {
            Self::OfSpans(durations) => durations.get_sparse(row),
            Self::OfTraces(ordinals, nanos) => nanos[ordinals[row as usize] as usize],
        }
    }

    /// Replaces `out` by the duration of each of `rows`.
    pub(super) fn gather(&self, rows: &[u32], out: &mut Vec<i64>) {
        match self {
            Self::OfSpans(durations) => durations.gather(rows, out),
            Self::OfTraces(..) => {
                out.clear();
                out.extend(rows.iter().map(|row| self.get(*row)));
            }
        }
    }
}
