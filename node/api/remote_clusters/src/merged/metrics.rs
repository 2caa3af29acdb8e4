//! Merges the partial aggregates of the clusters, and only then computes rates and quantiles.
//!
//! A cluster may answer with fewer steps, because the first have expired, or with longer ones, because it has only summaries. The
//! others are then asked again with the longest step.

use std::sync::Arc;

use query::metrics::{Intervals, MetricsPartial};
use query::reason::Reason;

use super::SeveralClusters;
use crate::protocol::question;
use crate::sources::off_runtime;
use crate::{Question, Reply};
use backend::api_error::ApiError;
use backend::querier::{MetricsAnswer, MetricsQuery};

impl SeveralClusters {
    pub(super) async fn merged_metrics(&self, query: MetricsQuery) -> Result<MetricsAnswer, ApiError> {
        let plan = query.plan;
        let series_max = query.limits.series_max;
        let asked = query::parse(plan.text())?;
        let question_for = |name: &str, intervals: Intervals| {
            Question::Metrics(question::Metrics {
                query: asked.for_source(name).to_string(),
                steps: Some(intervals.into()),
                exemplars: plan.exemplars() as u32,
                series_max: u32::try_from(series_max).unwrap_or(u32::MAX),
                is_long_range: plan.is_long_range(),
                prefers_estimate: plan.prefers_estimate(),
            })
        };
        let mut inquiry = self.sources.inquiry(self.metrics_timeout);
        let mut replies = inquiry.ask_all(|name| question_for(name, plan.intervals())).await?;

        // Only this one widening is accepted, so that no reply can choose the steps of the answer.
        let widened = plan.at_whole_cells()?.intervals();
        let has_step =
            |reply: &Reply, of: Intervals| reply.intervals.is_some_and(|own| own.step_nanos() == of.step_nanos());
        let mut all = plan.intervals();
        if !all.is_instant() && widened != all && replies.iter().any(|(_, reply)| has_step(reply, widened)) {
            all = widened;
            let shorter = replies.extract_if(.., |(_, reply)| reply.intervals.is_some() && !has_step(reply, all));
            let sources = Vec::from_iter(shorter.map(|(source, _)| source));
            let questions = sources
                .iter()
                .map(|source| (*source, question_for(inquiry.name(*source), all)));
            let again = inquiry.ask(questions.collect()).await?;
            replies.extend(
                sources
                    .into_iter()
                    .zip(again)
                    .filter_map(|(source, reply)| Some((source, reply?))),
            );
        }

        let mut parts = Vec::new();
        for (source, mut reply) in replies {
            let Some(intervals) = reply.intervals else { continue };
            if !is_tail_of(intervals, all) {
                inquiry.note_missing(
                    source,
                    Reason::unavailable("it has answered with other steps than the rest"),
                );
                continue;
            }
            match std::mem::take(&mut reply.partial).labelled(&plan, inquiry.name(source)) {
                Some(partial) => parts.push((source, Reply { partial, ..reply })),
                None => inquiry.note_invalid(source, "labels"),
            }
        }
        let (stats, held) = inquiry.finish();
        let used = parts.iter().filter_map(|(_, reply)| reply.intervals);
        let Some(longest) = used.min_by_key(|intervals| intervals.window().start_unix_nanos) else {
            return Ok(MetricsAnswer {
                step_nanos: all.step_nanos(),
                stats,
                ..MetricsAnswer::default()
            });
        };
        let merging = move |parts: Vec<(Arc<str>, Reply)>| {
            let plan = plan.with_intervals(longest);
            let mut sum = MetricsPartial::new(&plan);
            let mut charges = Vec::new();
            for (_, mut reply) in parts {
                let expired = longest.count() - reply.intervals.map_or(0, |own| own.count());
                reply.partial.shift(0, expired);
                sum.merge(reply.partial, plan.kept_series_max(series_max));
                charges.push(reply.held);
            }
            let answer = MetricsAnswer::of_partial(sum, &plan, series_max, stats, held.budget())?;
            Ok(MetricsAnswer { held, ..answer })
        };
        off_runtime(parts, &self.sources, merging).await
    }
}

/// Whether `part` is `all` without some of its beginning.
fn is_tail_of(part: Intervals, all: Intervals) -> bool {
    let (own, whole) = (part.window(), all.window());
    part.is_instant() == all.is_instant()
        && (all.is_instant() || part.step_nanos() == all.step_nanos())
        && own.end_unix_nanos == whole.end_unix_nanos
        && own.start_unix_nanos >= whole.start_unix_nanos
        && part.count() <= all.count()
}
