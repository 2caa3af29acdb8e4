//! Corrects the series from summaries for split traces.
//!
//! Most pieces add up: only a copy of a span, a late part, a model call or the sampling rate of a root counts differently in
//! the whole trace. So a first correction, which all queries share, finds the traces that have one. The query itself then runs
//! only on those traces.

use std::collections::BTreeSet;
use std::sync::Arc;

use query::metrics::{MetricsPartial, MetricsPlan};
use query::reason::Code;
use query::source::TimeRange;

use crate::context::QueryContext;
use crate::corrections::measures::{DependenceMeasure, SeriesMeasure};
use crate::corrections::{
    Correction, Corrections, Corrector, Overlap, TailCounting, earlier, provisional_note, thinned_pieces_note,
};
use crate::error::Result;
use crate::queries::metrics_query::MetricsAnswer;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// The corrections for the snapshot's live spans, which a scan has counted together. It is empty for a plan that summaries do not
/// answer.
///
/// Errors: the query was cancelled.
#[boxed::future]
pub(crate) async fn of_tails(
    snapshot: &Snapshot,
    plan: &Arc<MetricsPlan>,
    context: &QueryContext,
    stats: &mut ScanStats,
) -> Result<Corrections<MetricsPartial>> {
    if !snapshot.has_live_spans() || plan.summary_pipelines().is_none() {
        return Ok(Corrections::default());
    }
    let mut corrector = Box::pin(corrector_for(snapshot, plan, context)).await;
    let overlap = corrector.overlap_of_tails::<DependenceMeasure>(TailCounting::Together);
    let overlaps = Vec::from_iter(Box::pin(overlap).await);
    Box::pin(measure(corrector, overlaps, plan, context, stats)).await
}

/// Corrects an answer whose blocks were added up from summaries within `summed`, and whose live spans were scanned.
///
/// Errors: the query was cancelled.
#[boxed::future]
pub(super) async fn apply(
    answer: &mut MetricsAnswer,
    snapshot: &Snapshot,
    plan: &Arc<MetricsPlan>,
    summed: Option<TimeRange>,
    context: &QueryContext,
) -> Result<()> {
    let mut corrections = of_tails(snapshot, plan, context, &mut answer.stats).await?;
    corrections.add_of_leaders(snapshot, &mut answer.stats);
    if let Some(summed) = summed {
        // The edges of an instant query were scanned, which has joined their traces already.
        let plan = match plan.intervals().is_instant() {
            true => Arc::new(plan.over(summed)),
            false => Arc::clone(plan),
        };
        let corrector = Box::pin(corrector_for(snapshot, &plan, context)).await;
        let overlaps = corrector.overlaps_of_blocks(&BTreeSet::new());
        let thinned = corrector.thinned_pieces_until();
        let note = thinned.map(|until| thinned_pieces_note(Code::Estimated, until));
        answer.stats.missing.extend(note);
        corrections.add(Box::pin(measure(corrector, overlaps, &plan, context, &mut answer.stats)).await?);
    }
    for correction in &corrections.list {
        let added = correction.added.clone();
        answer.partial.merge(added, context.budget.limits().series_max);
    }
    let mut provisional_from = corrections.provisional_from;
    for Correction { added, removed } in &corrections.list {
        provisional_from = earlier(provisional_from, answer.partial.subtract(removed, added, plan));
    }
    answer.stats.missing.extend(provisional_from.map(provisional_note));
    Ok(())
}

fn counts_model_calls(plan: &MetricsPlan) -> bool {
    let pipelines = plan.summary_pipelines().unwrap_or_default();
    pipelines.iter().any(|pipeline| pipeline.usage.is_some())
}

async fn corrector_for<'a>(snapshot: &'a Snapshot, plan: &MetricsPlan, context: &'a QueryContext) -> Corrector<'a> {
    let mut corrector = Corrector::new(snapshot, plan.intervals().window(), context);
    if counts_model_calls(plan) {
        corrector.include_long_traces().await;
    } else {
        corrector.include_distant_parts().await;
    }
    corrector
}

async fn measure(
    mut corrector: Corrector<'_>,
    overlaps: Vec<Overlap>,
    plan: &Arc<MetricsPlan>,
    context: &QueryContext,
    stats: &mut ScanStats,
) -> Result<Corrections<MetricsPartial>> {
    let counts_model_calls = counts_model_calls(plan);
    let mut dependent = Vec::new();
    for (overlap, dependence) in Box::pin(corrector.correct(&Arc::new(DependenceMeasure), overlaps)).await? {
        dependent.push(overlap.only(dependence.dependent_traces(counts_model_calls)));
    }
    let series = Arc::new(SeriesMeasure::new(Arc::clone(plan), context));
    let mut list = Vec::new();
    for (_, correction) in Box::pin(corrector.correct(&series, dependent)).await? {
        for model in &correction.added.unpriced {
            context.budget.note_unpriced(model);
        }
        list.push(Correction {
            added: correction.added.partial.clone(),
            removed: correction.removed.partial.clone(),
        });
    }
    stats.note_unpriced(&context.budget);
    Ok(Corrections {
        list,
        provisional_from: corrector.provisional_from,
        thinned_pieces_until: None,
    })
}
