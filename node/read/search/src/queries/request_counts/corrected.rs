//! Turns the corrections for split traces into counts by the steps of one plan, and applies them.

use std::collections::BTreeSet;
use std::sync::Arc;

use counts::{Counts, Plan};
use model::BlockId;
use query::budget::Budget;
use query::counting::window;
use summaries::CountSums;

use super::empty_sums;
use crate::context::QueryContext;
use crate::corrections::measures::CountsMeasure;
use crate::corrections::{Correction, Corrections, Corrector, TailCounting, earlier};
use crate::error::Result;
use crate::snapshot::Snapshot;

/// The corrections for the snapshot's live spans and, if `scanned` is given, for its blocks. `scanned` has the blocks whose traces
/// a scan has joined.
///
/// Errors: budget errors.
#[boxed::future]
pub(crate) async fn corrections(
    snapshot: &Snapshot,
    plan: &Plan,
    scanned: Option<&BTreeSet<BlockId>>,
    context: &QueryContext,
) -> Result<Corrections<Counts>> {
    let mut corrector = Corrector::new(snapshot, window(plan), context);
    corrector.include_long_traces().await;
    let mut overlaps = scanned.map_or_else(Vec::new, |scanned| corrector.overlaps_of_blocks(scanned));
    let of_tails = corrector.overlap_of_tails::<CountsMeasure>(TailCounting::EachAlone);
    overlaps.extend(Box::pin(of_tails).await);
    let measure = Arc::new(CountsMeasure::new(&snapshot.tenant, context));
    let found = Box::pin(corrector.correct(&measure, overlaps)).await?;
    let mut corrections = Corrections {
        list: Vec::new(),
        provisional_from: corrector.provisional_from,
    };
    if found.is_empty() {
        return Ok(corrections);
    }
    let added = empty_sums(plan, snapshot, context);
    let removed = empty_sums(plan, snapshot, context);
    let mut by_minute = Vec::from_iter(found.into_iter().map(|(_, correction)| correction));
    // A view cannot judge services that have lost values of their resource.
    if added.lacks_spans && by_minute.iter().any(|correction| correction.added.is_lossy) {
        by_minute.retain(|correction| !correction.added.is_lossy);
        corrections.provisional_from = Some(window(plan).start_unix_nanos);
    }
    let plan = plan.clone();
    let adding = context.compute(&snapshot.tenant, move |budget| {
        let mut by_step = Correction {
            added: sum_of(&added, by_minute.iter().map(|one| &one.added), &plan, budget)?,
            removed: sum_of(&removed, by_minute.iter().map(|one| &one.removed), &plan, budget)?,
        };
        by_step.added.cancel_out(&mut by_step.removed);
        Ok(by_step)
    });
    corrections.list.push(adding.await?);
    Ok(corrections)
}

/// The result is not charged to the budget.
fn sum_of<'a>(
    sums: &CountSums,
    by_minute: impl Iterator<Item = &'a Counts>,
    plan: &Plan,
    budget: &Budget,
) -> query::Result<Counts> {
    for counts in by_minute {
        for breakdown in &plan.breakdowns {
            sums.add_stored(*breakdown, &counts[*breakdown], budget)?;
        }
    }
    let sum = sums.finish(budget)?;
    budget.release(sum.heap_bytes());
    Ok(sum)
}

/// Returns the time from which the counts are provisional, if they are.
pub(super) fn apply(corrections: Corrections<Counts>, counts: &mut Counts, plan: &Plan) -> Option<u64> {
    let mut removed = Counts::default();
    for correction in corrections.list {
        add_tables(counts, correction.added);
        add_tables(&mut removed, correction.removed);
    }
    let steps = plan.used_steps();
    let start_of = |step: u32| {
        let offset = steps.step_nanos.saturating_mul(step.into());
        steps.start_unix_nanos.saturating_add(offset)
    };
    earlier(corrections.provisional_from, counts.subtract(removed).map(start_of))
}

fn add_tables(sum: &mut Counts, counts: Counts) {
    for (table, added) in sum.tables.iter_mut().zip(counts.tables) {
        table.add(added);
    }
}
