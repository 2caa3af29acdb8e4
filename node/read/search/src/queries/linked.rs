//! Lists the traces that other traces link to, for thinning. Links in queries are in [`query::links`].

use std::sync::Arc;

use catalog::BlockRecord;
use model::TraceId;
use model::column::{Rows, Values, slice_at};
use model::otlp::linked_spans;
use query::source::{Chunk, ColumnRead, ColumnRef, Reuse, TimeRange};
use query::value::Static;

use crate::context::QueryContext;
use crate::error::Result;
use crate::snapshot::Snapshot;

/// The traces that `traces` link to from their spans in `records`. Both lists ascend.
///
/// Errors: budget errors, and unreadable blocks.
#[boxed::future]
pub async fn linked_from(
    snapshot: &Snapshot,
    records: &[Arc<BlockRecord>],
    traces: Arc<[TraceId]>,
    context: &QueryContext,
) -> Result<Vec<TraceId>> {
    let blocks = Arc::new(Snapshot::of_blocks(
        Arc::new(snapshot.view.only(records)),
        &snapshot.tenant,
    ));
    let list = move |chunk: &dyn Chunk, linked: &mut Vec<TraceId>, _: &query::budget::Budget| {
        if !chunk.may_contain(&ColumnRef::Links, &Static::Nil) || !chunk.may_hold_any(&traces) {
            return Ok(());
        }
        let own = chunk.traces()?;
        for column in chunk.read_column(ColumnRead::all(&ColumnRef::Links).with_reuse(Reuse::Once))? {
            let view = column.view();
            let (Rows::Sparse(rows), Values::Raw { offsets, bytes }) = (view.rows, view.values) else {
                continue;
            };
            for (at, row) in rows.iter().enumerate() {
                let trace = own.ids[own.ordinals[*row as usize] as usize];
                if traces.binary_search(&trace).is_ok() {
                    let targets = linked_spans(slice_at(offsets, bytes, at)).map(|(target, _)| target);
                    linked.extend(targets.filter(|target| *target != trace));
                }
            }
        }
        Ok(())
    };
    let scanned = crate::execute::scan::scan(&blocks, TimeRange::ALWAYS, context, None, list).await?;
    let (parts, stats) = scanned.into_partial();
    if let Some(message) = stats.missing.first().map(ToString::to_string) {
        return Err(query::Error::Invalid { message }.into());
    }
    let mut linked = parts.concat();
    linked.sort_unstable();
    linked.dedup();
    Ok(linked)
}
