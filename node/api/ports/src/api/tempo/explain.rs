//! EXPLAIN for queries: the plan and the execution statistics, which show why a query is slow.
//!
//! `explain=true` on a search or metrics query runs it and returns this page instead of the results, because Tempo's
//! response bodies have no field for it.

use std::fmt::Write as _;
use std::time::Duration;

use query::SearchPlan;
use query::metrics::MetricsPlan;

use crate::api::answer::{EncodedAnswer, plain};
use crate::api::params::{Params, flag};
use crate::api::run::caller::{Caller, beyond_view};
use backend::api_error::ApiError;
use backend::querier::{MetricsAnswer, ScanStats, SearchAnswer};

pub(super) fn wants_explanation(params: &Params, caller: &Caller) -> Result<bool, ApiError> {
    match flag(params, "explain")?.unwrap_or(false) {
        true if caller.view.is_some() => Err(beyond_view("explain")),
        is_wanted => Ok(is_wanted),
    }
}

pub(super) fn search(plan: &SearchPlan, answer: &SearchAnswer, took: Duration) -> EncodedAnswer {
    let found = format!("{} traces", answer.traces.len());
    page(plan.explain(), &found, &answer.stats, took)
}

pub(super) fn metrics(plan: &MetricsPlan, answer: &MetricsAnswer, took: Duration) -> EncodedAnswer {
    let samples: usize = answer.series.iter().map(|series| series.samples.len()).sum();
    let found = format!("{} series, {samples} samples", answer.series.len());
    page(plan.explain(), &found, &answer.stats, took)
}

fn page(mut out: String, found: &str, stats: &ScanStats, took: Duration) -> EncodedAnswer {
    let ScanStats {
        inspected,
        bytes,
        reads,
        blocks,
        block_bytes,
        blocks_outside,
        blocks_summarised,
        blocks_cached,
        row_groups,
        row_groups_skipped,
        jobs,
        jobs_done,
        joined,
        memory_bytes,
        missing,
    } = stats;
    let _ = writeln!(out);
    let _ = writeln!(out, "found: {found}");
    let _ = writeln!(out, "time: {:.1} ms", took.as_secs_f64() * 1e3);
    let _ = writeln!(
        out,
        "blocks: {blocks} inside the window ({block_bytes} bytes), {blocks_outside} outside and not read"
    );
    if *blocks_cached > 0 {
        let _ = writeln!(out, "{blocks_cached} blocks from cached aggregates");
    }
    if *blocks_summarised > 0 {
        let _ = writeln!(out, "{blocks_summarised} blocks from summaries");
    }
    let _ = writeln!(
        out,
        "row groups: {row_groups} read, {row_groups_skipped} skipped by their index and filters"
    );
    let _ = writeln!(out, "jobs: {jobs_done} of {jobs}");
    let _ = writeln!(out, "spans inspected: {}", inspected.spans);
    let _ = writeln!(out, "traces joined: {joined}");
    let _ = writeln!(out, "read: {bytes} bytes in {reads} reads");
    let _ = writeln!(out, "memory: {memory_bytes} bytes at most");
    for reason in missing {
        let _ = writeln!(out, "not read: {reason}");
    }
    plain::text(&out)
}
