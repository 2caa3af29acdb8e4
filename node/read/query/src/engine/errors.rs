//! Reads `span:errorOrigin`, and the row whose texts are a span's `span:error`. [`classifier::origins`] decides both.

use std::sync::Arc;

use classifier::origins::{Origin, Outcome, Reason, attribute_errors};
use counts::definitions::SERVICE_KEYS;
use fingerprint::ErrorTexts;
use model::Value;
use model::column::{Column, ColumnCow, Dict, NULL_ID, OwnedValues};

use super::context::Context;
use super::physical::Physical;
use super::templated::TextReader;
use crate::error::Result;
use crate::rowset::RowSet;
use crate::trace_reader::{NONE, TraceReader};

/// By [`Origin`].
const ORIGINS: [&str; 2] = ["trace", "service"];

#[derive(Clone, Copy)]
pub(super) struct FailedRow {
    pub(super) row: u32,
    origin: Option<Origin>,
    pub(super) described_by: u32,
}

/// The failed rows in the traces of `rows`, or else in all, ascending.
pub(super) fn failed_rows(ctx: &Context<'_>, rows: Option<&[u32]>) -> Result<Vec<FailedRow>> {
    let traces = ctx.traces()?;
    let mut suspects = ctx.traces_at(rows)?;
    suspects.intersect_with(&ctx.traces_with_failure_signs()?);
    if suspects.is_empty() {
        return Ok(Vec::new());
    }
    let of_suspects = ctx.rows_of_traces(&suspects)?;
    let asked = match rows {
        Some(rows) => Vec::from_iter(rows.iter().copied().filter(|row| of_suspects.contains(*row))),
        None => Vec::from_iter(of_suspects.iter()),
    };
    let verdicts = ctx.verdict_table(Some(&asked))?;
    let failed = Vec::from_iter(of_suspects.iter().filter(|row| verdicts.outcome(*row).is_some()));
    if failed.is_empty() {
        return Ok(Vec::new());
    }
    let mut failed_traces = RowSet::empty(traces.ids.len());
    failed
        .iter()
        .for_each(|row| failed_traces.insert(traces.ordinals[*row as usize]));

    let reader = TraceReader::new(ctx.chunk, ctx.budget);
    let trace_rows = Vec::from_iter(ctx.rows_of_traces(&failed_traces)?.iter());
    let services = reader.resources_at(&SERVICE_KEYS.map(Arc::from), &trace_rows)?;
    let service_of = |row: u32| &services.values[services.of_row[row as usize] as usize];
    let reasons = TextReader::new(ctx, ErrorTexts::sources(), Some(&failed))?;
    let mut positions = vec![NONE; ctx.rows];
    let mut found = Vec::with_capacity(failed.len());
    let mut tree = Vec::new();
    for ordinal in failed_traces.iter() {
        reader.tree(ordinal, &mut tree)?;
        tree.iter()
            .zip(0..)
            .for_each(|(span, at)| positions[span.row as usize] = at);
        let mut outcomes = Vec::with_capacity(tree.len());
        for span in &tree {
            let parent = tree.get(span.parent as usize);
            let outcome = verdicts.outcome(span.row).unwrap_or_default();
            outcomes.push(Outcome {
                parent: parent.map(|_| span.parent),
                has_local_parent: parent.is_some_and(|parent| service_of(parent.row) == service_of(span.row)),
                outer_layer: outcome.outer_layer.map(|row| positions[row as usize]),
                reason: match verdicts.outcome(span.row) {
                    Some(_) => reasons.read(ctx, span.row, |texts| Reason::of(&ErrorTexts::new(texts)))?,
                    None => None,
                },
                ..outcome
            });
        }
        for ((span, outcome), attribution) in tree.iter().zip(&outcomes).zip(attribute_errors(&outcomes)) {
            found.extend(outcome.failure.map(|_| FailedRow {
                row: span.row,
                origin: attribution.origin,
                described_by: tree[attribution.described_by as usize].row,
            }));
        }
    }
    found.sort_unstable_by_key(|failed| failed.row);
    Ok(found)
}

/// The values are right for `rows`, or else for all.
pub(super) fn origin_column<'c>(ctx: &Context<'c>, rows: Option<&[u32]>) -> Result<Physical<'c>> {
    let failed = failed_rows(ctx, rows)?;
    if failed.is_empty() {
        return Ok(Vec::new().into());
    }
    let mut ids = vec![NULL_ID; ctx.rows];
    for FailedRow { row, origin, .. } in failed {
        ids[row as usize] = origin.map_or(NULL_ID, |origin| origin as u32);
    }
    let dict = Arc::new(Dict::Values(
        ORIGINS.map(|word| Some(Value::String(word.to_owned()))).into(),
    ));
    Ok(vec![ColumnCow::Owned(Arc::new(Column {
        rows: None,
        values: OwnedValues::Dict { ids, dict },
    }))]
    .into())
}
