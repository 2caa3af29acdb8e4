//! Imports history: one OTLP request becomes one block, without passing through a shard's log.
//!
//! ```text
//! validate ─► find stored spans ─► build the block ─► Announce ─► upload ─► check newer blocks ─► Adopt
//! ```
//! Imported spans take no head memory, are not counted by metrics from spans, and do not share a block with live spans.
//!
//! Invariants:
//! - Success means that the object store holds the block and the ring has committed its record.
//! - A span that a block of the tenant holds is not stored again ([`overlap`]). The catalog adopts the block only at the
//!   revision that was checked, so this also holds for retries and for concurrent imports on other nodes.
//! - A failure or cancellation leaves at most an announced object, which garbage collection deletes.
//!
//! Spans that are still in a log are not compared, because readers fold such copies. The exception are recent spans that an
//! export has shown under substitute ids: their traces are looked up.

mod overlap;

use std::sync::{Arc, OnceLock, Weak};

use admin_protocol::receipt::Receipt;
use block::{BlockStats, BlockWriter, Schema, SectionSummary};
use bytes::Bytes;
use catalog::{BlockRecord, ByteRange, CatalogError, Command, ObjectId, ObjectRecord};
use futures::stream::{self, StreamExt as _};
use model::times::SPAN_REACH_NANOS;
use model::{BlockId, ShardId, SpanTable, TenantId, TimeCoverage};
use settings::{Limits, Period};
use shard::cataloging::announcements::{announce, withdraw_if_refused};
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::flush::record_of_section;
use shard::live::spool::SectionTraces;
use shard::read::blocks::Blocks;
use shard::store::Store;
use tokio::sync::Semaphore;
use twox_hash::XxHash3_64;
use wire::frame::BatchHash;
use wire::ingest::{IngestLimits, Outcome, scan};

use self::overlap::Overlap;
use super::writer::ingest_limits;
use crate::membership::ring::RingClient;
use crate::storage::Storage;
use backend::api_error::{ApiError, Kind};
use backend::querier::{Consistency, Querier, TraceQuery, TraceSources};
use context::NodeContext;
use net::admission::RateLimiter;

/// Attempts to adopt one block while other commands keep changing the catalog.
const ADOPT_ATTEMPTS_MAX: usize = 32;
/// Unmerged blocks that a tenant may have imported within [`BACKLOG_NANOS`]; beyond it the import waits for compaction. Older
/// blocks do not count, because a block that is alone in its compaction window is never merged.
const BACKLOG_BLOCKS_MAX: usize = 1024;
const BACKLOG_NANOS: u64 = 3_600 * 1_000_000_000;
const LOOKUPS_IN_FLIGHT: usize = 8;

pub(crate) struct Importer {
    context: NodeContext,
    ring: Arc<RingClient>,
    store: Store,
    blocks: Arc<Blocks>,
    new_block_id: Arc<dyn Fn() -> BlockId + Send + Sync>,
    /// One request at a time bounds an import to one core and to a few times the request's size in memory.
    running: Semaphore,
    /// Separate from the receivers' rate limiter, so that an import does not use up the rate of live traffic.
    rates: RateLimiter,
    /// Set once the read path exists, which is built on the write path.
    pub(crate) querier: OnceLock<Weak<dyn Querier>>,
}

impl Importer {
    pub(crate) fn new(context: &NodeContext, ring: &Arc<RingClient>, storage: &Storage) -> Self {
        Self {
            context: context.clone(),
            ring: Arc::clone(ring),
            store: storage.stored.store.clone(),
            blocks: Arc::clone(&storage.stored.blocks),
            new_block_id: Arc::clone(&storage.new_block_id),
            running: Semaphore::new(1),
            rates: RateLimiter::default(),
            querier: OnceLock::new(),
        }
    }

    pub(crate) async fn import(&self, tenant: TenantId, body: Bytes) -> Result<Receipt, ApiError> {
        let busy = |_| {
            ApiError::new(
                Kind::Throttled,
                "this node takes one import request at a time, and is busy with another",
            )
        };
        let _running = self.running.try_acquire().map_err(busy)?;
        self.check_backlog(&tenant)?;
        let now = self.context.clock.unix_nanos().min(self.ring.now().unix_nanos);
        let limits = self.context.limits.load().of(tenant.as_str());
        if let Some(rate) = limits.ingest_rate_where(self.context.tenancy.is_multitenant()) {
            let (burst, at) = (limits.ingest_burst.bytes(), self.context.clock.monotonic());
            self.rates.take(&tenant, body.len(), rate.bytes(), burst, at)?;
        }
        let erased = lifecycle::tombstones::erased(&self.ring.view(), &tenant, &limits.erase);
        let thinning = thinning_notice(&limits, self.context.settings.retention.large_drop_wait);
        let limits = ingest_limits(&limits, now);
        let (oldest_unix_nanos, owner) = (limits.oldest_unix_nanos, tenant.clone());
        let (outcome, mut overlap) = self.context.cpu.run(move || decode(&owner, &body, &limits)).await??;

        overlap.refuse_erased(&erased);
        overlap
            .check(&self.blocks, &self.ring.view())
            .await
            .map_err(crate::error::of_storage)?;
        self.check_substitute_ids(&tenant, &mut overlap, now).await?;
        let rejected = outcome.reasons().map(|(reason, count)| (reason.label(), count));
        let rejected: Vec<_> = rejected.chain(overlap.refused()).collect();
        let stored = match overlap.new_spans() {
            0 => 0,
            _ => self.store_new_spans(&tenant, overlap).await?,
        };
        let changed = outcome.changes();
        Ok(Receipt {
            tenant: tenant.to_string(),
            oldest_unix_nanos,
            thinning,
            stored,
            duplicates: outcome.received - rejected.iter().map(|(_, count)| count).sum::<u64>() - stored,
            rejected: rejected
                .into_iter()
                .map(|(label, count)| (label.to_owned(), count))
                .collect(),
            changed: changed.map(|(label, count)| (label.to_owned(), count)).collect(),
        })
    }

    async fn check_substitute_ids(&self, tenant: &TenantId, overlap: &mut Overlap, now: u64) -> Result<(), ApiError> {
        let Some(querier) = self.querier.get().and_then(Weak::upgrade) else {
            return Ok(());
        };
        let look_up = |trace_id| {
            let finding = querier.trace_by_id(TraceQuery {
                view: None,
                tenants: vec![tenant.clone()].into(),
                consistency: Consistency::default(),
                trace_id,
                window: None,
                sources: TraceSources::All,
                bytes_max: u64::MAX,
                pick: None,
            });
            async move { (trace_id, finding.await) }
        };
        let traces = overlap.with_substitute_ids(now.saturating_sub(SPAN_REACH_NANOS));
        let mut lookups = stream::iter(traces).map(look_up).buffer_unordered(LOOKUPS_IN_FLIGHT);
        while let Some((trace, found)) = lookups.next().await {
            let found = found?;
            if let Some(missing) = found.stats.missing.first() {
                return Err(ApiError::new(
                    Kind::Unavailable,
                    format!("cannot compare with stored spans: {missing}"),
                ));
            }
            overlap.check_shown(trace, &found.trace).map_err(internal)?;
        }
        Ok(())
    }

    fn check_backlog(&self, tenant: &TenantId) -> Result<(), ApiError> {
        let since = self.ring.now().unix_nanos.saturating_sub(BACKLOG_NANOS);
        let is_pending =
            |block: &&Arc<BlockRecord>| block.level == 0 && block.source.is_none() && block.created_unix_nanos > since;
        if self.ring.view().blocks_of(tenant).filter(is_pending).count() >= BACKLOG_BLOCKS_MAX {
            return Err(ApiError::new(
                Kind::Throttled,
                format!("{BACKLOG_BLOCKS_MAX} imported blocks wait for compaction"),
            ));
        }
        Ok(())
    }

    /// Returns the number of spans in the new block.
    async fn store_new_spans(&self, tenant: &TenantId, overlap: Overlap) -> Result<u64, ApiError> {
        let owner = tenant.clone();
        let rules = self.context.classification_rules();
        let (block, mut overlap) = self
            .context
            .cpu
            .run(move || (build(&owner, &overlap, rules), overlap))
            .await?;
        let block = block.map_err(internal)?;
        let object = self.upload(&block).await.map_err(crate::error::of_storage)?;
        let (id, new_spans) = ((self.new_block_id)(), overlap.new_spans());
        for _ in 0..ADOPT_ATTEMPTS_MAX {
            let view = self.ring.view();
            overlap
                .check(&self.blocks, &view)
                .await
                .map_err(crate::error::of_storage)?;
            if overlap.new_spans() != new_spans {
                break;
            }
            let mut shared = overlap.shared(&block.traces.ids);
            shared.add(block.section.split_traces.iter().copied(), &TimeCoverage::default());
            shared.add(block.traces.long.iter().copied(), &block.traces.times);
            let record = record_of_section(&block.section, id, object.id, shared.into_record(block.traces.extent()));
            let command = Command::Adopt {
                revision: view.revision(),
                object: object.clone(),
                record: Box::new(record.ok_or_else(|| internal("it has no spans"))?),
            };
            match self.ring.change(command).await {
                Ok(_) => return Ok(block.section.totals.spans),
                Err(shard::Error::Refused(CatalogError::Stale { .. })) => {}
                Err(error) => return Err(crate::error::of_storage(error)),
            }
        }
        Err(ApiError::new(
            Kind::Unavailable,
            "other blocks were added during the import request: send it again",
        ))
    }

    async fn upload(&self, block: &BuiltBlock) -> shard::Result<ObjectRecord> {
        let id = ObjectId((self.new_block_id)());
        announce(&*self.ring, id).await?;
        let key = Store::imported_key(&block.section.tenant, id);
        let (bytes, offset) = (block.bytes.len() as u64, block.section.index.end);
        let upload = self.store.upload(&key, block.bytes.clone()).await;
        Ok(ObjectRecord {
            id,
            etag: withdraw_if_refused(&*self.ring, &[id], upload).await?,
            path: key.into(),
            bytes,
            footer: ByteRange {
                offset,
                length: bytes - offset,
            },
            checksum: XxHash3_64::oneshot(&block.bytes),
        })
    }
}

/// Names no query, because the role `write` may not read the settings.
fn thinning_notice(limits: &Limits, wait: Period) -> Option<String> {
    let (after, rules, percent) = (limits.thins_after()?, limits.keep.len(), limits.sample_percent());
    Some(format!(
        "traces older than {after} will be thinned (thin_after), between an hour and {wait} after the import: only those \
         that one of the {rules} queries of keep finds will stay, and {percent} % of the others. /status gives the share"
    ))
}

struct BuiltBlock {
    bytes: Bytes,
    section: SectionSummary,
    traces: SectionTraces,
}

/// Validates a request as ingest does, and collects its distinct spans.
fn decode(tenant: &TenantId, body: &[u8], limits: &IngestLimits) -> Result<(Outcome, Overlap), ApiError> {
    let scan = scan(body, limits, |_| ShardId(0))?;
    let (outcome, mut table) = (scan.outcome().clone(), SpanTable::new());
    for routed in scan.into_sub_batches(tenant, BatchHash::of_request(tenant, body)) {
        let contents = routed.sub_batch.contents()?;
        let resources = (0..contents.resource_count()).map(|index| contents.resource(index));
        let resources: Vec<u32> = resources
            .map(|blob| table.intern_resource(blob.message, blob.schema_url))
            .collect();
        let scopes = (0..contents.scope_count()).map(|index| contents.scope(index));
        let scopes: Vec<u32> = scopes
            .map(|blob| table.intern_scope(blob.message, blob.schema_url))
            .collect();
        for span in contents.spans() {
            let span = span?;
            table
                .append_distinct(
                    resources[span.resource as usize],
                    scopes[span.scope as usize],
                    span.span,
                )
                .map_err(internal)?;
        }
    }
    let folded = block::parts::fold_table(&table).map_err(internal)?;
    Ok((outcome, Overlap::new(tenant, folded.unwrap_or(table))))
}

fn build(tenant: &TenantId, overlap: &Overlap, rules: counts::TenantRules) -> anyhow::Result<BuiltBlock> {
    let table = overlap.new_rows()?;
    let mut stats = BlockStats::default();
    stats.add_table(&table);
    let mut writer = BlockWriter::new(Vec::new(), Schema::choose(&stats))?.with_rules(rules);
    writer.section(tenant, &[&table])?;
    let (bytes, mut summary) = writer.finish()?;
    Ok(BuiltBlock {
        bytes: bytes.into(),
        section: summary
            .sections
            .pop()
            .ok_or_else(|| anyhow::anyhow!("it has no section"))?,
        traces: SectionTraces::of(tenant, &[&table]),
    })
}

fn internal(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Kind::Internal, format!("cannot build the imported block: {error}"))
}
