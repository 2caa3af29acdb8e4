//! Finds the corrections for the split traces of one plan, and applies them.

use std::collections::BTreeSet;
use std::sync::Arc;

use counts::{Counts, Plan};
use model::BlockId;
use query::counting::window;

use super::{correction_sums, empty_sums};
use crate::context::QueryContext;
use crate::corrections::measures::CountsMeasure;
use crate::corrections::{Corrected, Correction, Corrections, Corrector, TailCounting, earlier};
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
    let mut found = Box::pin(corrector.correct(&measure, overlaps)).await?;
    let mut corrections = Corrections {
        list: Vec::new(),
        provisional_from: corrector.provisional_from,
        thinned_pieces_until: scanned.and_then(|_| corrector.thinned_pieces_until()),
    };
    // A view cannot judge services that have lost values of their resource.
    let is_lossy = |(_, correction): &Corrected<Counts>| correction.added.is_lossy;
    if found.iter().any(is_lossy) && empty_sums(plan, snapshot, context).lacks_spans {
        found.retain(|corrected| !is_lossy(corrected));
        corrections.provisional_from = Some(window(plan).start_unix_nanos);
    }
    // Live spans change far more often than blocks, so each has its own sum.
    let of_tails = Vec::from_iter(found.extract_if(.., |(overlap, _)| overlap.has_live_spans()));
    for group in [found, of_tails].into_iter().filter(|group| !group.is_empty()) {
        let by_minute = group.into_iter().map(|(_, correction)| correction).collect();
        let by_step = Box::pin(correction_sums::shared(by_minute, plan, snapshot, context)).await?;
        corrections.list.push(Correction::clone(&by_step));
    }
    Ok(corrections)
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
