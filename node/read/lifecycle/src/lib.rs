//! Retention by rule: thinning keeps the traces that `keep` matches (tail sampling at rest), erasure deletes those that
//! `erase` matches.
//!
//! ```text
//! every node      erase ─► Scanner ─► findings ─► hidden from every snapshot
//! ring's leader                       findings ─► Eraser  ─┬► a job on any node (RuleJobs) ─► check again ─► Replace
//!                 thin_after, keep ─────────────► Thinner ─┘
//! ```
//! The settings are the desired state, the blocks record the progress, and tombstones keep a verdict whose spans are
//! gone. So any node may crash at any point, and the next leader continues.
//!
//! Invariants:
//! - Thinning drops nothing before `thin_after` has passed, or while a safeguard is on.
//! - A trace whose spans arrived before its first block was due is kept or dropped entirely.
//! - A trace is erased if one span matches, or if the whole trace matches an hour after its last span arrived.
//! - `keep` keeps the matches by the tenant's classification and by the built-in one. `erase` deletes only the former, as a search
//!   finds them. Neither deletes by a query that reads a classification which is lost from the settings.
//! - No block is thinned by a selection that could not read everything.
//! - Only the leader commits a rewrite, by its own rules and safeguards, whichever node wrote the block.
//! - Thinning changes no count of a summary, but drops the names that no kept span has. Erased spans leave the summary of a
//!   block that is not thinned.
//! - Erasure is reported as done only when no object, no archive, no log and no cache holds a matched span.
//! - An erasure whose queries are lost before that shows nothing and deletes nothing, and keeps its tombstones.
//!
//! Out of scope: deleting blocks past their retention (`shard::deletion::retention`), timers and the log's files (`datastore`).

mod archive;
mod bucket_copies;
mod eraser;
mod erasures;
mod jobs;
mod kept;
mod linked;
mod probes;
mod scanner;
pub mod shared_objects;
mod sorted;
mod split_traces;
mod stale_words;
mod suspects;
mod thinner;
pub mod tombstones;
pub mod trial;
mod verdicts;

use std::sync::Arc;
use std::time::Duration;

use catalog::{BlockRecord, CatalogView};
use futures::future::BoxFuture;
use model::{Clock, TenantId, TraceId};
use query::TraceSelector;
use query::budget::Budget;
use search::context::QueryContext;
use search::queries::select::{Rules, Selection, Target};
use search::snapshot::Snapshot;
use settings::{LimitSettings, RetentionSettings};
use shard::cataloging::catalog_client::CatalogClient;
use shard::indexes::long_traces::LongTraces;

pub use self::archive::ArchiveMatches;
pub use self::eraser::{Eraser, Erasure};
pub use self::erasures::{ErasureStatus, Erasures, HiddenTraces, MatchedTimes};
pub use self::jobs::RuleJobs;
pub use self::scanner::Scanner;
pub use self::thinner::Thinner;

const FORMER_RULE: &str = "a query is paused until it is written anew, because the values of span:error have changed";
const LOST_CLASSIFICATION: &str = "a query is paused, because it depends on the section classification, which is missing from the \
    settings or has no value. Set it again, or set it to {} for the built-in rules";
/// A deletion of more than `1 / LARGE_DROP_DIVISOR` of the whole waits for `retention.large_drop_wait`.
const LARGE_DROP_DIVISOR: u64 = 5;
const HOUR_NANOS: u64 = 3_600 * 1_000_000_000;

/// The setting that holds a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum List {
    Keep,
    Erase,
}

/// The node on which the rules run.
pub trait Host: Send + Sync {
    /// The limits in effect now.
    fn limits(&self) -> Arc<LimitSettings>;
    /// A rule's query that also finds the values which redaction has hashed, and why it may still miss some.
    fn with_hashes(&self, _: &TenantId, _: List, query: &str) -> anyhow::Result<(String, Option<String>)> {
        Ok((query.to_owned(), None))
    }
    /// Whether a query was written for other values of a field. It still hides its matches, and deletes nothing.
    fn is_paused(&self, _query: &str) -> bool {
        false
    }
    /// Whether a slip in the settings has taken away the tenant's rules of classification.
    fn has_lost_classification(&self, _: &TenantId) -> bool {
        false
    }
    fn settings(&self) -> &RetentionSettings;
    fn catalog(&self) -> &dyn CatalogClient;
    fn clock(&self) -> &dyn Clock;
    /// A tenant's spans, hidden ones too, for one selection: the leaders of other nodes' live spans have already
    /// evaluated `rules`, so the snapshot serves no other rules, and no other target. The host of a [`trial`] leaves the hidden
    /// traces out.
    fn unfiltered_snapshot<'a>(
        &'a self,
        tenant: &'a TenantId,
        target: Target<'_>,
        rules: &Rules,
    ) -> BoxFuture<'a, anyhow::Result<Snapshot>>;
    /// Whether a stored incident of the tenant may quote erased spans.
    fn has_quoting_incident<'a>(&'a self, _: &'a TenantId) -> BoxFuture<'a, anyhow::Result<bool>> {
        Box::pin(async { Ok(false) })
    }
    /// The tenant's archived copies that `queries` match, or whose trace `is_erased`. `None` if it has never had an archive.
    fn search_archive<'a>(
        &'a self,
        _: &'a TenantId,
        _queries: &'a [String],
        _is_erased: &'a (dyn Fn(&TraceId) -> bool + Sync),
    ) -> BoxFuture<'a, anyhow::Result<Option<ArchiveMatches>>> {
        Box::pin(async { Ok(None) })
    }
    /// Deletes the [`ArchiveMatches::copies`].
    fn delete_archived<'a>(&'a self, _: &'a TenantId, _copies: &'a [String]) -> BoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async { Ok(()) })
    }
    /// A query context with a fresh budget that limits only memory.
    fn background_context(&self) -> QueryContext;
}

/// Why a query must delete nothing now, if it must not.
fn pause(host: &dyn Host, tenant: &TenantId, query: &str) -> Option<&'static str> {
    if host.is_paused(query) {
        return Some(FORMER_RULE);
    }
    (host.has_lost_classification(tenant) && reads_classification(query)).then_some(LOST_CLASSIFICATION)
}

fn reads_classification(query: &str) -> bool {
    TraceSelector::parse(query).is_ok_and(|selector| selector.reads_classification())
}

/// The id of the tenant's rules of classification, unless the built-in rules give `queries` the same matches.
fn classification_of(host: &dyn Host, tenant: &TenantId, queries: &[String]) -> Option<u64> {
    let own = host.background_context().budget.for_tenant(tenant).rules().id();
    let matters = own != Budget::default().rules().id() && queries.iter().any(|query| reads_classification(query));
    matters.then_some(own.0)
}

/// The rules of the settings for one tenant's spans: those of `keep` with their sample, or those of `erase`.
fn tenant_rules(
    host: &dyn Host,
    tenant: &TenantId,
    queries: &[String],
    sample_percent: Option<f64>,
) -> anyhow::Result<Arc<Rules>> {
    let list = sample_percent.map_or(List::Erase, |_| List::Keep);
    let queries = queries.iter().map(|query| Ok(host.with_hashes(tenant, list, query)?.0));
    Ok(rules(&queries.collect::<anyhow::Result<Vec<_>>>()?, sample_percent)?)
}

fn rules(queries: &[String], sample_percent: Option<f64>) -> query::Result<Arc<Rules>> {
    let selectors = queries.iter().map(|query| TraceSelector::parse(query));
    Ok(Arc::new(Rules {
        selectors: selectors.collect::<query::Result<_>>()?,
        sample: sample_percent.map(|percent| percent / 100.0),
    }))
}

/// Runs a selection with its own budget. A failure is reported in [`Selection::missing`].
async fn select(host: &dyn Host, snapshot: &Arc<Snapshot>, target: Target<'_>, rules: &Arc<Rules>) -> Selection {
    let selected = search::queries::select::select(snapshot, target, rules, &host.background_context()).await;
    selected.unwrap_or_else(|error| {
        let mut failed = Selection::default();
        failed.missing.push(error.to_string());
        failed
    })
}

/// The long traces among `traces`, which ascend and have a part in `record`.
async fn long_traces_among(
    host: &dyn Host,
    view: &CatalogView,
    record: &BlockRecord,
    traces: &[TraceId],
) -> shard::Result<LongTraces> {
    let blocks = host.background_context().blocks;
    let lists = blocks.long_traces(view, &record.tenant, record.min_unix_nanos).await?;
    Ok(LongTraces::of(&lists, |trace| sorted::contains(traces, &trace.id)))
}

/// Whether a deletion is so large that it waits ([`shard::deletion::retention::waits`]).
fn is_large(part: u64, whole: u64) -> bool {
    part * LARGE_DROP_DIVISOR > whole
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn percent(part: u64, whole: u64) -> f64 {
    (100.0 * part as f64 / whole.max(1) as f64).min(100.0)
}
