//! A dry run: the share of the newest blocks that each rule would keep or erase. Nothing is changed.
//!
//! Shares of traces are exact for these blocks. Shares of bytes are estimated from the size of the traces in a few row groups,
//! which are a fair sample because trace ids are random.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use block::{Columns, RowGroup};
use catalog::BlockRecord;
use model::TraceId;
use search::context::QueryContext;
use search::distributed::remote_plan::RemotePlan;
use search::queries::select::{SAMPLED, Selection, Target, select};
use search::snapshot::Snapshot;
use settings::retention_rules::RetentionRules;

use crate::{percent, rules};

/// The dry run takes the newest blocks until it reaches either of these limits.
const BLOCKS_MAX: usize = 256;
const SPANS_MAX: u64 = 10_000_000;
/// Row groups are sampled for trace sizes until they hold this many spans.
const SIZE_SAMPLE_SPANS: usize = 200_000;

/// The outcome of [`run`]; prints as a table.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Trial {
    pub blocks: usize,
    pub traces: u64,
    pub rows: Vec<Share>,
    /// Parts that could not be read.
    pub missing: Vec<String>,
}

/// The traces of one rule, or of several together.
#[derive(Debug, Clone, PartialEq)]
pub struct Share {
    pub rule: String,
    pub traces: u64,
    pub bytes_percent: f64,
}

/// Runs `proposed`, which must be within the limits of the settings, on the newest blocks that are not thinned.
///
/// `snapshot_for` takes the snapshot for a plan of [`search::queries::select::Rules::remote_plan`].
///
/// Errors: a query does not parse, the budget is exhausted, a block cannot be read to sample trace sizes.
pub async fn run<E, F>(
    snapshot_for: impl Fn(Option<RemotePlan>) -> F,
    proposed: &RetentionRules,
    context: &QueryContext,
) -> Result<Trial, E>
where
    E: From<search::Error>,
    F: Future<Output = Result<Arc<Snapshot>, E>>,
{
    let snapshot = snapshot_for(None).await?;
    let records = newest_blocks(&snapshot);
    let mut ids: Vec<_> = records.iter().map(|record| record.id).collect();
    let sizes = sample_trace_sizes(&snapshot, &records, context).await?;
    let mut trial = Trial::default();
    for (verb, queries, sample) in [
        ("keep", &proposed.keep, proposed.keep_percent),
        ("erase", &proposed.erase, 0.0),
    ] {
        if queries.is_empty() && sample == 0.0 {
            continue;
        }
        let rules = rules(queries, Some(sample)).map_err(search::Error::from)?;
        let latest = snapshot_for(rules.remote_plan(Target::Blocks(&ids), &snapshot.view)).await?;
        if ids.iter().any(|block| latest.view.block(*block).is_none()) {
            // Some were merged meanwhile.
            ids = newest_blocks(&latest).iter().map(|record| record.id).collect();
        }
        let selection = select(&latest, Target::Blocks(&ids), &rules, context).await?;
        let mut add_row = |rule, counts: &dyn Fn(u64) -> bool| trial.rows.push(share(rule, &selection, &sizes, counts));
        for (number, query) in queries.iter().enumerate() {
            add_row(format!("{verb} {query}"), &|bits| bits & 1 << number != 0);
        }
        if sample > 0.0 {
            add_row(format!("{verb} {sample} % of the others"), &|bits| bits == SAMPLED);
        }
        add_row(format!("{verb}, all together"), &|_| true);
        trial.traces = selection.traces;
        trial.missing.extend(selection.missing);
    }
    trial.blocks = ids.len();
    Ok(trial)
}

fn newest_blocks(snapshot: &Snapshot) -> Vec<Arc<BlockRecord>> {
    let mut records: Vec<_> = snapshot
        .blocks()
        .filter(|record| !record.extent.is_thinned && record.spans > 0)
        .cloned()
        .collect();
    records.sort_by_key(|record| std::cmp::Reverse(record.ages_from_unix_nanos()));
    records.truncate(BLOCKS_MAX);
    let mut spans = 0;
    records.retain(|record| {
        spans += record.spans;
        spans - record.spans < SPANS_MAX
    });
    records
}

/// OTLP bytes of the traces in the first row group of some blocks.
async fn sample_trace_sizes(
    snapshot: &Snapshot,
    records: &[Arc<BlockRecord>],
    context: &QueryContext,
) -> search::Result<BTreeMap<TraceId, u64>> {
    let (mut sizes, mut sampled_spans) = (BTreeMap::new(), 0);
    for record in records {
        if sampled_spans >= SIZE_SAMPLE_SPANS {
            break;
        }
        let open = context.blocks.open(&snapshot.view, record).await?;
        let rows = open.block().row_group(0, Columns::All).await;
        let rows = rows.map_err(shard::Error::from)?;
        sampled_spans += rows.len();
        // Decoded, numbers take some eight times their stored bytes, and texts their plain length.
        let held = 8 * rows.bytes() + rows.plain_bytes();
        context.budget.hold(held)?;
        let slot = context.scheduler.of(&snapshot.tenant);
        let thread = context.scheduler.spawn(move || {
            slot.take();
            add_sizes(&rows, &mut sizes).map(|()| sizes)
        });
        sizes = thread
            .await
            .map_err(|_| query::Error::Cancelled)?
            .map_err(shard::Error::from)?;
        context.budget.release(held);
    }
    Ok(sizes)
}

fn add_sizes(rows: &RowGroup, sizes: &mut BTreeMap<TraceId, u64>) -> block::Result<()> {
    let spans = rows.all_spans()?;
    let (view, mut span) = (spans.view(), Vec::new());
    for row in 0..spans.len() as u32 {
        span.clear();
        view.write_span(row, &mut span);
        *sizes.entry(spans.trace_id(row)).or_default() += span.len() as u64;
    }
    Ok(())
}

fn share(rule: String, selection: &Selection, sizes: &BTreeMap<TraceId, u64>, counts: impl Fn(u64) -> bool) -> Share {
    let found = selection.found.iter().filter(|(_, bits)| counts(*bits));
    let traces = found.clone().count() as u64;
    let matched_sizes: Vec<u64> = found.filter_map(|(trace, _)| sizes.get(trace).copied()).collect();
    let weight = match matched_sizes.len() {
        0 => 1.0,
        count => {
            matched_sizes.iter().sum::<u64>() as f64
                / count as f64
                / (sizes.values().sum::<u64>() as f64 / sizes.len() as f64)
        }
    };
    Share {
        rule,
        traces,
        bytes_percent: (weight * percent(traces, selection.traces)).min(100.0),
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.blocks == 0 {
            return writeln!(
                f,
                "There is no block to try the rules on yet: spans are flushed after flush.tail_age."
            );
        }
        writeln!(
            f,
            "Tried on the newest {} blocks, {} traces. Nothing was changed.\n",
            self.blocks, self.traces
        )?;
        writeln!(f, "{:>10} {:>8} {:>8}  RULE", "TRACES", "SHARE", "BYTES")?;
        for row in &self.rows {
            let (traces, bytes, share) = (row.traces, row.bytes_percent, percent(row.traces, self.traces));
            writeln!(f, "{traces:>10} {share:>6.2} % {bytes:>6.2} %  {}", row.rule)?;
        }
        self.missing
            .iter()
            .try_for_each(|reason| writeln!(f, "incomplete: {reason}"))
    }
}
