//! A dry run: the share of the newest blocks that each rule would keep or erase. Nothing is changed.
//!
//! The traces that stay are chosen by the code of thinning ([`crate::kept`]), so shares of traces are exact for these blocks. Shares
//! of bytes are estimated from the size of the traces in a few row groups, which are a fair sample because trace ids are random.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use block::{Columns, RowGroup};
use catalog::BlockRecord;
use model::{TenantId, TraceId};
use search::context::QueryContext;
use search::queries::select::{SAMPLED, Selection, Target, select};
use search::snapshot::Snapshot;
use settings::retention_rules::{Inheritance, RetentionRules};
use settings::{Limits, Period};

use crate::kept::{Decision, KeepRules, decide};
use crate::{HOUR_NANOS, Host, nanos, pause, percent, rules, sorted, tenant_rules};

/// The dry run takes the newest blocks until it reaches either of these limits.
const BLOCKS_MAX: usize = 256;
const SPANS_MAX: u64 = 10_000_000;
/// Row groups are sampled for trace sizes until they hold this many spans.
const SIZE_SAMPLE_SPANS: usize = 200_000;
/// A dry run begins again if blocks are merged meanwhile.
const ATTEMPTS_MAX: usize = 3;

/// The outcome of [`run`]; prints as a table.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Trial {
    pub blocks: usize,
    pub traces: u64,
    pub rows: Vec<Share>,
    /// `None` if only `erase` was tried.
    pub prediction: Option<Prediction>,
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

/// The traces that stay until the end of the retention.
#[derive(Debug, Clone, PartialEq)]
pub struct Prediction {
    pub traces: u64,
    pub retention: Period,
    /// The age at which the others go, or why they do not.
    pub thin_after: Result<Period, &'static str>,
}

/// Runs `proposed`, which must be within the limits of the settings, on the tenant's newest blocks that are not thinned.
///
/// The contexts of `host` must classify spans as [`RetentionRules::applied_to`] says, and its snapshots must hide the traces
/// that are being erased.
///
/// Errors: a query does not parse, the budget is exhausted, a block cannot be read.
#[boxed::future]
pub async fn run(host: &dyn Host, tenant: &TenantId, proposed: &RetentionRules) -> anyhow::Result<Trial> {
    let limits = proposed.applied_to(&host.limits(), tenant.as_str());
    let own_keep = proposed.keep.as_deref().unwrap_or_default();
    let tries_keep = proposed.erase.is_empty()
        || !own_keep.is_empty()
        || proposed.keep_percent > Some(0.0)
        || proposed.thin_after.is_some();
    let keep = if tries_keep { &limits.keep[..] } else { &[] };
    let mut attempts = 0;
    let (snapshot, records, decision) = loop {
        let no_rules = rules(&[], None)?;
        let snapshot = host.unfiltered_snapshot(tenant, Target::Blocks(&[]), &no_rules).await?;
        let records = newest_blocks(&snapshot);
        let end = records.iter().map(|record| record.max_unix_nanos).max().unwrap_or(0);
        let age = nanos(limits.thin_after.unwrap_or(limits.retention).duration());
        let due = end.saturating_add(age).saturating_add(HOUR_NANOS);
        let thinned_at = due.max(host.catalog().now().unix_nanos);
        let rules = KeepRules::new(host, tenant, keep, limits.sample_percent(), end, thinned_at)?;
        let decision = decide(host, &Vec::from_iter(records.iter().map(Arc::as_ref)), &rules).await?;
        attempts += 1;
        if decision.has_all_blocks || attempts == ATTEMPTS_MAX {
            break (snapshot, records, decision);
        }
    };
    let mut table = Table {
        sizes: sample_trace_sizes(&snapshot, &records, &host.background_context()).await?,
        trial: Trial {
            blocks: records.len(),
            traces: decision.selection.traces,
            missing: decision.selection.missing.clone(),
            ..Trial::default()
        },
    };
    let thin_after = thin_after(host, tenant, &limits);
    if tries_keep {
        // A file with only rules shows what they would keep once `thin_after` is set.
        let is_only_rules = proposed.inherit == Inheritance::Tenant && thin_after == Err(NO_THIN_AFTER);
        table.add_keep(&decision, &limits, own_keep, thin_after.is_ok() || is_only_rules);
    }
    let mut erased = Vec::new();
    if !limits.erase.is_empty() {
        let ids = Vec::from_iter(records.iter().map(|record| record.id));
        let selection = select_erased(host, tenant, &limits.erase, Target::Blocks(&ids)).await?;
        for (number, query) in limits.erase.iter().enumerate() {
            table.add(
                format!("erase {query}"),
                &matches(&selection, |bits| bits & 1 << number != 0),
            );
        }
        erased = matches(&selection, |_| true);
        table.add("erase, all together".to_owned(), &erased);
        table.trial.missing.extend(selection.missing);
    }
    table.trial.prediction = tries_keep.then(|| Prediction {
        traces: match thin_after {
            Ok(_) => sorted::difference(&decision.traces, &erased).len() as u64,
            Err(_) => decision.selection.traces.saturating_sub(erased.len() as u64),
        },
        retention: limits.retention,
        thin_after,
    });
    Ok(table.trial)
}

const NO_THIN_AFTER: &str = "thin_after is not set";

/// [`Limits::thins_after`], or why the tenant would not be thinned.
fn thin_after(host: &dyn Host, tenant: &TenantId, limits: &Limits) -> Result<Period, &'static str> {
    if let Some(reason) = limits.keep.iter().find_map(|query| pause(host, tenant, query)) {
        return Err(reason);
    }
    limits.thins_after().ok_or(match limits.thin_after {
        _ if !limits.says_what_stays() => {
            "keep_percent is not set, and keep names only single traces or none. To delete the other traces, set keep_percent: 0"
        }
        None => NO_THIN_AFTER,
        Some(_) => "thin_after is not below the retention",
    })
}

async fn select_erased(
    host: &dyn Host,
    tenant: &TenantId,
    queries: &[String],
    target: Target<'_>,
) -> anyhow::Result<Selection> {
    let rules = tenant_rules(host, tenant, queries, None)?;
    let snapshot = Arc::new(host.unfiltered_snapshot(tenant, target, &rules).await?);
    let mut selection = select(&snapshot, target, &rules, &host.background_context()).await?;
    if let Target::Blocks(blocks) = target
        && blocks.iter().any(|block| snapshot.view.block(*block).is_none())
    {
        selection
            .missing
            .push("blocks were merged during the trial, so run it again".to_owned());
    }
    Ok(selection)
}

/// The traces of a selection whose bits are accepted, ascending.
fn matches(selection: &Selection, accepts: impl Fn(u64) -> bool) -> Vec<TraceId> {
    let found = selection.found.iter().filter(|(_, bits)| accepts(*bits));
    found.map(|(trace, _)| *trace).collect()
}

/// A trial whose rows are being added.
struct Table {
    trial: Trial,
    /// See [`sample_trace_sizes`].
    sizes: BTreeMap<TraceId, u64>,
}

impl Table {
    /// Inherited queries share one row without their text, because the caller may not be allowed to read the settings.
    fn add_keep(&mut self, decision: &Decision, limits: &Limits, own_keep: &[String], thins: bool) {
        let selection = &decision.selection;
        let mut inherited_bits = 0;
        for (number, query) in limits.keep.iter().enumerate() {
            match own_keep.contains(query) {
                true => self.add(
                    format!("keep {query}"),
                    &matches(selection, |bits| bits & 1 << number != 0),
                ),
                false => inherited_bits |= 1 << number,
            }
        }
        if inherited_bits != 0 {
            let inherited = matches(selection, |bits| bits & inherited_bits != 0);
            self.add("keep by the inherited rules".to_owned(), &inherited);
        }
        if limits.sample_percent() > 0.0 {
            let sampled = matches(selection, |bits| bits == SAMPLED);
            self.add(format!("keep {} % of the others", limits.sample_percent()), &sampled);
        }
        let written_bits = ((1 << limits.keep.len()) - 1) | SAMPLED;
        let others = sorted::difference(&decision.traces, &matches(selection, |bits| bits & written_bits != 0));
        if !others.is_empty() {
            self.add("keep linked, running and partly kept traces".to_owned(), &others);
        }
        let rule = "keep, all together".to_owned();
        match thins {
            true => self.add(rule, &decision.traces),
            false => self.trial.rows.push(Share {
                rule,
                traces: selection.traces,
                bytes_percent: 100.0,
            }),
        }
    }

    fn add(&mut self, rule: String, traces: &[TraceId]) {
        let sizes = &self.sizes;
        let matched_sizes = Vec::from_iter(traces.iter().filter_map(|trace| sizes.get(trace).copied()));
        let weight = match matched_sizes.len() {
            0 => 1.0,
            count => {
                let mean = sizes.values().sum::<u64>() as f64 / sizes.len() as f64;
                matched_sizes.iter().sum::<u64>() as f64 / count as f64 / mean
            }
        };
        let traces = traces.len() as u64;
        let bytes_percent = (weight * percent(traces, self.trial.traces)).min(100.0);
        self.trial.rows.push(Share {
            rule,
            traces,
            bytes_percent,
        });
    }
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
        if let Some(Prediction {
            traces,
            retention,
            thin_after,
        }) = &self.prediction
        {
            match thin_after {
                Ok(after) => writeln!(
                    f,
                    "\nAfter {after}, thinning leaves {traces} of these traces. They stay for {retention}."
                )?,
                Err(reason) => writeln!(
                    f,
                    "\nThis thins nothing, so {traces} of these traces stay for {retention}: {reason}."
                )?,
            }
        }
        self.missing
            .iter()
            .try_for_each(|reason| writeln!(f, "incomplete: {reason}"))
    }
}
