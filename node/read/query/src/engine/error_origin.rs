//! Reads `span:errorOrigin`: whether a failure began at a span.
//!
//! A failure usually marks every span above it too, so it began at a failed span without a failed descendant. A request that has
//! thrown counts too, unless a request below it has failed: any other error below it may have been handled.

use std::sync::Arc;

use counts::definitions::SERVICE_KEYS;
use model::column::{Column, ColumnCow, Dict, NULL_ID, OwnedValues};
use model::{Scope, Value};

use super::context::Context;
use super::physical::Physical;
use crate::error::Result;
use crate::rowset::RowSet;
use crate::source::ColumnRef;
use crate::trace_reader::TraceReader;

/// The values: the failure is the first of its branch of the trace, or only the first that its service has seen.
const EXTENTS: [&str; 2] = ["trace", "service"];

/// The failures among some descendants of a span.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Failed {
    #[default]
    Nothing,
    Step,
    Request,
}

#[derive(Clone, Copy, Default)]
struct Below {
    in_trace: Failed,
    in_service: Failed,
}

/// The values are right for `within`, which consists of whole traces.
pub(super) fn column<'c>(ctx: &Context<'c>, within: &RowSet, failed: impl Fn(u32) -> Failed) -> Result<Physical<'c>> {
    let rows = Vec::from_iter(within.iter().filter(|row| failed(*row) != Failed::Nothing));
    if rows.is_empty() {
        return Ok(Vec::new().into());
    }
    let reader = TraceReader::new(ctx.chunk, ctx.budget);
    let mut thrown = RowSet::empty(ctx.rows);
    reader.values(
        &ColumnRef::Attribute(Scope::Event, "exception.type".into()),
        &rows,
        &mut |row, _| thrown.insert(row),
    )?;
    let traces = ctx.traces()?;
    let mut failed_traces = RowSet::empty(traces.ids.len());
    rows.iter()
        .for_each(|row| failed_traces.insert(traces.ordinals[*row as usize]));

    let trace_rows = Vec::from_iter(ctx.rows_of_traces(&failed_traces)?.iter());
    let services = reader.resources_at(&SERVICE_KEYS.map(Arc::from), &trace_rows)?;
    let service_of = |row: u32| &services.values[services.of_row[row as usize] as usize];
    let mut ids = vec![NULL_ID; ctx.rows];
    let mut spans = Vec::new();
    for ordinal in failed_traces.iter() {
        reader.tree(ordinal, &mut spans)?;
        let mut below = vec![Below::default(); spans.len()];
        for (at, span) in spans.iter().enumerate().rev() {
            let own = failed(span.row);
            let Below { in_trace, in_service } = below[at];
            let rank = if thrown.contains(span.row) {
                own
            } else {
                own.min(Failed::Step)
            };
            let extent = [in_trace, in_service].iter().position(|below| *below < rank);
            ids[span.row as usize] = extent.map_or(NULL_ID, |extent| extent as u32);
            if let Some(parent) = below.get_mut(span.parent as usize) {
                parent.in_trace = parent.in_trace.max(in_trace).max(own);
                if in_service.max(own) > parent.in_service
                    && service_of(span.row) == service_of(spans[span.parent as usize].row)
                {
                    parent.in_service = in_service.max(own);
                }
            }
        }
    }
    let dict = Arc::new(Dict::Values(
        EXTENTS.map(|word| Some(Value::String(word.to_owned()))).into(),
    ));
    Ok(vec![ColumnCow::Owned(Arc::new(Column {
        rows: None,
        values: OwnedValues::Dict { ids, dict },
    }))]
    .into())
}
