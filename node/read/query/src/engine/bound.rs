//! Values that come from the plan and not from the chunk: the time so far of running spans, followed links, and prices.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::column::{Column, ColumnCow, OwnedValues, Rows, Values};

use super::context::{Context, Ints};
use super::physical::Physical;
use super::search::span_id;
use crate::ast::Query;
use crate::error::{Error, Result};
use crate::links::{SpanRef, SpanSet};
use crate::prices::Prices;
use crate::rowset::RowSet;
use crate::source::ColumnRef;

#[derive(Clone, Debug, Default)]
pub(crate) struct Bindings {
    /// The time up to which running spans have lasted. With 0 they have no duration.
    pub(crate) now_unix_nanos: u64,
    /// `None` until links are resolved.
    pub(crate) waits: Option<Arc<BTreeMap<SpanRef, Vec<i64>>>>,
    pub(crate) prices: Prices,
}

impl Bindings {
    /// Errors: a malformed price.
    pub(crate) fn new(query: &Query) -> Result<Self> {
        Ok(Self {
            prices: Prices::new(query)?,
            ..Self::default()
        })
    }
}

pub(crate) fn links_unresolved() -> Error {
    Error::invalid("->>, <<- and link:wait work only in searches and metrics queries")
}

fn owned<'c>(rows: Option<Vec<u32>>, values: Vec<i64>) -> Physical<'c> {
    let values = OwnedValues::Int(values);
    vec![ColumnCow::Owned(Arc::new(Column { rows, values }))].into()
}

impl<'c> Context<'c> {
    /// The rows that are parts of spans, each with whether it is running.
    pub(crate) fn unfinished(&self) -> Result<Vec<(u32, bool)>> {
        let mut parts = Vec::new();
        for column in self.columns(&ColumnRef::Unfinished)?.iter() {
            match (column.view().rows, column.view().values) {
                (Rows::All, Values::Bool(running)) => parts.extend((0..).zip(running.iter().copied())),
                (Rows::Sparse(rows), Values::Bool(running)) => {
                    parts.extend(rows.iter().copied().zip(running.iter().copied()))
                }
                _ => return Err(Error::inconsistent("parts of spans are not marked by booleans")),
            }
        }
        Ok(parts)
    }

    pub(crate) fn unfinished_rows(&self) -> Result<RowSet> {
        let mut rows = RowSet::empty(self.rows);
        self.unfinished()?.into_iter().for_each(|(row, _)| rows.insert(row));
        Ok(rows)
    }

    /// The rows whose duration is their time so far, and not the stored one.
    pub(crate) fn running_rows(&self) -> Result<Vec<u32>> {
        if self.bindings.now_unix_nanos == 0 {
            return Ok(Vec::new());
        }
        let parts = self.unfinished()?.into_iter();
        Ok(parts
            .filter_map(|(row, is_running)| is_running.then_some(row))
            .collect())
    }

    /// Stored durations with the time so far of running spans, whose stored duration is minus their start.
    pub(super) fn with_time_so_far(&self, stored: Physical<'c>) -> Result<Physical<'c>> {
        let running = self.running_rows()?;
        let Some(view) = stored.first().map(ColumnCow::view).filter(|_| !running.is_empty()) else {
            return Ok(stored);
        };
        let mut durations = Ints::sparse(stored.clone())?.values().to_vec();
        for at in running
            .into_iter()
            .flat_map(|row| super::physical::positions(&view, row))
        {
            durations[at] = durations[at].saturating_add_unsigned(self.bindings.now_unix_nanos);
        }
        let rows = match view.rows {
            Rows::All => None,
            Rows::Sparse(rows) => Some(rows.to_vec()),
        };
        Ok(owned(rows, durations))
    }

    /// The rows of `within` in the traces that `has_trace` accepts, with their ids.
    fn spans_of(&self, within: &RowSet, has_trace: impl Fn(&model::TraceId) -> bool) -> Result<Vec<(u32, SpanRef)>> {
        let traces = self.traces()?;
        let mut rows = self.rows_of_traces(&RowSet::from_values(traces.ids, |trace| has_trace(&trace)))?;
        rows.intersect_with(within);
        let rows: Vec<u32> = rows.iter().collect();
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let ids = self.columns_at(&ColumnRef::SpanId, &rows)?;
        let span = |row: u32| (traces.ids[traces.ordinals[row as usize] as usize], span_id(&ids, row));
        Ok(rows.into_iter().map(|row| (row, span(row))).collect())
    }

    /// The rows of `within` that are in `spans`.
    pub(crate) fn rows_among(&self, spans: &SpanSet, within: &RowSet) -> Result<RowSet> {
        let mut found = RowSet::empty(self.rows);
        for (row, span) in self.spans_of(within, |trace| spans.traces().binary_search(trace).is_ok())? {
            if spans.contains(&span) {
                found.insert(row);
            }
        }
        Ok(found)
    }

    /// The column [`ColumnRef::LinkWait`].
    pub(super) fn link_waits(&self) -> Result<Physical<'c>> {
        let waits = self.bindings.waits.as_ref().ok_or_else(links_unresolved)?;
        let has_trace = |trace: &model::TraceId| {
            let next = waits.range((*trace, Default::default())..).next();
            next.is_some_and(|((known, _), _)| known == trace)
        };
        let (mut rows, mut values) = (Vec::new(), Vec::new());
        for (row, span) in self.spans_of(&RowSet::full(self.rows), has_trace)? {
            values.extend(waits.get(&span).into_iter().flatten());
            rows.resize(values.len(), row);
        }
        Ok(owned(Some(rows), values))
    }
}
