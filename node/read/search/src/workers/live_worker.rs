//! The leader's side of a live scan ([`crate::distributed::live_scan`]): runs another node's query on the tails of a snapshot.
//!
//! Every kind of query runs as on one node, but on a narrowed snapshot. Its catalog has only the blocks that may hold
//! parts of live traces, and only those traces are visible in them ([`shared_with_blocks`]).

mod shared_traces;

use std::sync::Arc;

use bytes::Bytes;
use comparison::scan::Collector;
use model::TraceId;
use query::codec::WithComparisons;
use query::source::TimeRange;
use seeded_bugs::SeededBug;
use shard::indexes::long_traces::LongTraces;
use surveys::Surveyor;

use self::shared_traces::shared_with_blocks;
use crate::context::QueryContext;
use crate::distributed::live_scan::LiveResult;
use crate::distributed::remote_plan::RemotePlan;
use crate::error::Result;
use crate::execute::copies::CopyFinder;
use crate::plan::long_traces::{self, Reach};
use crate::plan::scan_plan::{SplitTraceHandling, report};
use crate::queries::select::Target;
use crate::queries::{compare, metrics_query, request_counts, search, select, summary, survey, tags};
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;
use crate::trace;

/// Evaluates `plan` for the traces in the snapshot's tails.
///
/// Errors: budget errors. Unreadable data is reported in [`ScanStats::missing`].
#[boxed::future]
pub async fn run(mut snapshot: Snapshot, plan: &RemotePlan, context: &QueryContext) -> Result<LiveResult> {
    let mut result = LiveResult {
        has_spans: snapshot.has_live_spans(),
        ..LiveResult::default()
    };
    result.corrections = corrections(&snapshot, plan, context, &mut result.stats).await?;
    let split_handling = split_handling(&snapshot, plan, context, &mut result.stats).await?;
    if let Some(mut traces) = plan.only_traces() {
        traces.retain(|trace| snapshot.is_in_ranges(trace));
        result.joined_by_leader = traces;
    } else if let Some(window) = joined_window(&snapshot, plan, &split_handling, context) {
        let only = match &split_handling {
            SplitTraceHandling::JoinOnly(traces) => Some(&**traces),
            SplitTraceHandling::Join | SplitTraceHandling::Ignore => None,
        };
        let mut missing = Vec::new();
        // From here on the snapshot is a leader's.
        snapshot.only_in_blocks = Some(Arc::default());
        let long = match judges_whole_traces(plan).filter(|_| only.is_none()) {
            Some(judges_whole_traces) => {
                let reach = Reach {
                    window,
                    judges_whole_traces,
                };
                long_traces::select(&snapshot, reach, context, &mut missing).await
            }
            None => LongTraces::default(),
        };
        let shared = shared_with_blocks(&snapshot, window, (only, &long), context, &mut missing).await;
        report(missing, &mut result.stats);
        result.joined_by_leader.clone_from(&shared.traces);
        let starts = shared.blocks.iter().map(|record| record.min_unix_nanos);
        result.joined_from_unix_nanos = starts.min().unwrap_or(u64::MAX);
        snapshot.view = Arc::new(snapshot.view.only_with_indexes(&shared.blocks));
        snapshot.only_in_blocks = Some(shared.traces.into());
    } else {
        snapshot.view = Arc::default();
    }
    for table in snapshot.tails.iter_mut().flat_map(|(_, tail)| &mut tail.chunks) {
        *table = table
            .grown_by(SeededBug::ChoosesJoinsBeforeLaterSpans)
            .grown_by(SeededBug::JoinsUnreported);
    }
    let (found, stats) = evaluate(
        &Arc::new(snapshot),
        plan,
        &result.joined_by_leader,
        split_handling,
        context,
    )
    .await?;
    result.found = found.into();
    // The coordinating node counts the blocks.
    result.stats.add(ScanStats {
        blocks: 0,
        block_bytes: 0,
        blocks_outside: 0,
        ..stats
    });
    Ok(result)
}

/// See [`LiveResult::corrections`].
async fn corrections(
    snapshot: &Snapshot,
    plan: &RemotePlan,
    context: &QueryContext,
    stats: &mut ScanStats,
) -> Result<Bytes> {
    Ok(match plan {
        RemotePlan::LiveMetrics(plan) => summary::corrections_of_tails(snapshot, plan, context, stats)
            .await?
            .encode(),
        RemotePlan::Counts(query) if request_counts::reads_tables(&query.plan, snapshot, context) => {
            request_counts::corrections(snapshot, &query.plan, None, context)
                .await?
                .encode()
        }
        _ => Bytes::new(),
    })
}

/// The split traces that a metrics plan joins. Other plans choose for themselves.
async fn split_handling(
    snapshot: &Snapshot,
    plan: &RemotePlan,
    context: &QueryContext,
    stats: &mut ScanStats,
) -> Result<SplitTraceHandling> {
    let (metrics, snapshot) = match plan {
        RemotePlan::Metrics(metrics) if metrics.only_traces().is_none() => (metrics, snapshot),
        RemotePlan::LiveMetrics(metrics) => (metrics, &snapshot.without_blocks()),
        _ => return Ok(SplitTraceHandling::Join),
    };
    if metrics_query::joins_all(snapshot, metrics, None, context).await {
        return Ok(SplitTraceHandling::Join);
    }
    let copies = CopyFinder::new(snapshot, plan.window(), context);
    Ok(SplitTraceHandling::JoinOnly(Arc::new(copies.of_tails(stats).await?)))
}

/// [`Reach::judges_whole_traces`]; `None` for a plan that does not join long traces.
fn judges_whole_traces(plan: &RemotePlan) -> Option<bool> {
    match plan {
        RemotePlan::Search(plan) => Some(plan.needs_whole_trace()),
        RemotePlan::Metrics(plan) => Some(plan.needs_whole_trace()),
        RemotePlan::Select(..) | RemotePlan::Requests(..) | RemotePlan::Survey(_) | RemotePlan::Counts(_) => Some(true),
        _ => None,
    }
}

/// The window of a plan that joins live traces with their spans in blocks.
fn joined_window(
    snapshot: &Snapshot,
    plan: &RemotePlan,
    split_handling: &SplitTraceHandling,
    context: &QueryContext,
) -> Option<TimeRange> {
    match plan {
        _ if matches!(split_handling, SplitTraceHandling::JoinOnly(traces) if traces.is_empty()) => None,
        RemotePlan::Search(_) | RemotePlan::Metrics(_) => Some(plan.window()),
        RemotePlan::Requests(scan, _) => Some(scan.window),
        RemotePlan::Survey(survey) => Some(survey.window),
        RemotePlan::Counts(query) => {
            (!request_counts::reads_tables(&query.plan, snapshot, context)).then(|| plan.window())
        }
        RemotePlan::Select(rules, blocks) => rules.joins().then_some(blocks.unwrap_or(TimeRange::ALWAYS)),
        RemotePlan::LiveMetrics(_)
        | RemotePlan::Lookup(..)
        | RemotePlan::Spans(..)
        | RemotePlan::TagNames(..)
        | RemotePlan::TagValues(..)
        | RemotePlan::Pods(..)
        | RemotePlan::Export(..) => None,
    }
}

/// Returns the encoded result.
async fn evaluate(
    snapshot: &Arc<Snapshot>,
    plan: &RemotePlan,
    joined_by_leader: &[TraceId],
    split_handling: SplitTraceHandling,
    context: &QueryContext,
) -> Result<(Vec<u8>, ScanStats)> {
    let tenant = &snapshot.tenant;
    Ok(match plan {
        RemotePlan::Search(plan) => {
            let answer = search::search(snapshot, plan, context, None).await?;
            (context.encode(tenant, answer.traces).await?, answer.stats)
        }
        RemotePlan::Lookup(plan, _) => {
            let answer = search::look_up(snapshot, plan, joined_by_leader, context).await?;
            (context.encode(tenant, answer.traces).await?, answer.stats)
        }
        RemotePlan::Metrics(plan) | RemotePlan::LiveMetrics(plan) => {
            let answer = match plan.only_traces() {
                Some(_) => metrics_query::look_up(snapshot, plan, joined_by_leader, context).await?,
                None => {
                    metrics_query::scan_window(snapshot, plan, split_handling, ScanStats::default(), context, None)
                        .await?
                }
            };
            (
                context.encode(tenant, WithComparisons(answer.partial)).await?,
                answer.stats,
            )
        }
        RemotePlan::Spans(trace, bytes_max) => {
            let sources = trace::TraceSources {
                blocks: false,
                ..trace::TraceSources::ALL
            };
            let mut whole =
                trace::whole_trace(snapshot, &context.blocks, *trace, sources, *bytes_max, &context.budget).await?;
            let expanded = whole.spans.llm_messages().expanded_bytes() as usize;
            context.budget.hold(whole.spans.heap_bytes() + expanded)?;
            let mut stats = ScanStats::default();
            stats.note_unavailable(std::mem::take(&mut whole.missing));
            let encoding = context.compute(&snapshot.tenant, move |_| Ok(whole.encode()));
            (encoding.await?, stats)
        }
        RemotePlan::TagNames(lookup, scopes) => {
            let (parts, stats) = tags::names(snapshot, lookup, scopes, context, None)
                .await?
                .into_partial();
            (
                tags::encode_names(parts, lookup.count_max, tenant, context).await?,
                stats,
            )
        }
        RemotePlan::TagValues(lookup, field) => {
            let (parts, stats) = tags::values(snapshot, lookup, field, context, None)
                .await?
                .into_partial();
            (
                tags::encode_values(parts, lookup.count_max, tenant, context).await?,
                stats,
            )
        }
        RemotePlan::Export(..) => {
            let message = "an export copies the live spans to its own node".to_owned();
            return Err(query::Error::Invalid { message }.into());
        }
        RemotePlan::Select(rules, times) => {
            let blocks: Vec<_> = snapshot.blocks().map(|record| record.id).collect();
            let target = times.map_or(Target::Live, |_| Target::Blocks(&blocks));
            let mut selected = select::select(snapshot, target, &Arc::new(rules.clone()), context).await?;
            let mut stats = ScanStats::default();
            stats.note_unavailable(std::mem::take(&mut selected.missing));
            (context.encode(tenant, selected).await?, stats)
        }
        RemotePlan::Survey(plan) => {
            let surveyor = Arc::new(Surveyor::new(plan.clone()));
            let stats = survey::scan(snapshot, &surveyor, context).await?;
            (context.encode(tenant, surveyor.take()).await?, stats)
        }
        RemotePlan::Counts(plan) => {
            let (counts, stats) = request_counts::answer_as_leader(snapshot, plan, context).await?;
            (context.encode(tenant, counts).await?, stats)
        }
        RemotePlan::Pods(window, filter) => {
            let (inventory, stats) = compare::pods(snapshot, *window, filter.as_ref(), context).await?;
            (context.encode(tenant, inventory).await?, stats)
        }
        RemotePlan::Requests(scan, sampling) => {
            let collector = Arc::new(Collector::for_part(*sampling));
            let stats = compare::requests(snapshot, scan, &collector, context).await?;
            (context.encode(tenant, collector.finish()).await?, stats)
        }
    })
}
