//! Ingests one request: scan, split by shard, submit, wait for all.

use std::sync::Arc;

use admin_protocol::receipt::Receipt;
use bytes::Bytes;
use consensus::ring::{HashRange, NodeState};
use futures::TryFutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use model::{ShardId, TenantId};
use settings::limits::Oversize;
use settings::{ByteSize, Limits};
use shard::cataloging::catalog_client::CatalogClient as _;
use tokio::time::Instant;
use wire::frame::BatchHash;
use wire::ingest::{IngestLimits, Outcome, RoutedBatch, scan};

use super::importer::Importer;
use super::router::Router;
use crate::membership::ring::RingClient;
use crate::proposals::pacing::{Pacing, RequestSize};
use crate::proposals::proposal_batcher::INLINE_BYTES_MAX;
use crate::storage::prefix_owner::OwnedStore;
use crate::storage::shards::Shards;
use backend::api_error::{ApiError, Kind};
use backend::ingest::{Ingest, IngestOutcome};
use context::NodeContext;

/// Takes the spans of a request that are stored already.
const NO_SHARD: ShardId = ShardId(u32::MAX);

/// The node's implementation of [`Ingest`].
pub(crate) struct Writer {
    pub(crate) context: NodeContext,
    pub(crate) ring: Arc<RingClient>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) router: Arc<Router>,
    pub(crate) ownership: Arc<OwnedStore>,
    pub(crate) importer: Importer,
    pub(crate) heads_max: usize,
    pub(super) pacing: Pacing,
}

impl Ingest for Writer {
    fn ingest(&self, tenant: TenantId, body: Bytes) -> BoxFuture<'_, Result<IngestOutcome, ApiError>> {
        Box::pin(self.write(tenant, body))
    }

    fn import(&self, tenant: TenantId, body: Bytes) -> BoxFuture<'_, Result<Receipt, ApiError>> {
        Box::pin(self.importer.import(tenant, body))
    }

    fn gateways(&self) -> usize {
        let view = self.ring.ring_view();
        let active = view.state.nodes.values().filter(|node| node.state == NodeState::Active);
        active.count().max(1)
    }
}

impl Writer {
    async fn write(&self, tenant: TenantId, body: Bytes) -> Result<IngestOutcome, ApiError> {
        // The spans could never leave the log.
        if self.ownership.loss().is_some() {
            return Err(ApiError::new(
                Kind::Unavailable,
                "this cluster is fenced: another one owns its prefix",
            ));
        }
        if self.shards.heap_bytes() >= self.heads_max {
            return Err(heads_are_full(self.heads_max));
        }
        let limits = self.context.limits.load().of(tenant.as_str());
        // Capped at the ring's time: with a local clock that is ahead, every span would be past its retention.
        let now = self.context.clock.unix_nanos().min(self.ring.now().unix_nanos);
        let limits = ingest_limits(&limits, now);
        let (mut unstored, mut excesses) = (vec![HashRange::of_shard(0, 1)], Vec::new());
        // Repeats for the hashes whose shards were replaced meanwhile: a new generation would store the others again.
        let mut outcome = loop {
            let ranges = Arc::new(ShardRanges::new(&self.ring, std::mem::take(&mut unstored)));
            let split = {
                let (tenant, body, ranges) = (tenant.clone(), body.clone(), Arc::clone(&ranges));
                let limits = limits.clone();
                move || split(&tenant, &body, &limits, &ranges)
            };
            let (outcome, routed) = if body.len() <= INLINE_BYTES_MAX {
                split()?
            } else {
                self.context.cpu.run(split).await??
            };
            if ranges.ranges.is_empty() {
                return Err(ApiError::new(
                    Kind::Unavailable,
                    "this node does not know the shards yet",
                ));
            }
            // Checked before anything is stored, for the shards that are led here.
            for routed in &routed {
                self.router.check_live_traces(routed.shard, &tenant)?;
            }
            let size = RequestSize::new(outcome.received, body.len());
            let hold = self.pacing.hold(size);
            let due = Instant::now() + hold.wait;
            let submissions = routed.into_iter().map(|routed| {
                let range = ranges.range_of(routed.shard);
                let storing = self.router.store(routed.shard, range, routed.sub_batch, size, due);
                storing.map_ok(move |excess| excess.ok_or(range))
            });
            // If one fails, the sub-batches already stored are deduplicated when the client sends the batch again.
            for stored in try_join_all(submissions).await? {
                match stored {
                    Ok(excess) => excesses.push(excess),
                    Err(range) => unstored.extend(ranges.wanted_within(range)),
                }
            }
            if unstored.is_empty() {
                break outcome;
            }
        };
        excesses.iter().for_each(|excess| outcome.count_excess(excess));
        let (rejected_spans, message) = outcome.partial_success(&limits).unwrap_or_default();
        Ok(IngestOutcome {
            accepted_spans: outcome.received - outcome.rejected(),
            rejected_spans,
            message,
            reasons: outcome
                .reasons()
                .map(|(reason, count)| (reason.label(), count))
                .collect(),
            explanations: outcome
                .reasons()
                .map(|(reason, _)| (reason.label(), outcome.reason(reason, &limits)))
                .collect(),
            cut: outcome.changes().collect(),
            ..IngestOutcome::default()
        })
    }
}

/// The backpressure error for when the heads have reached their memory limit.
pub(crate) fn heads_are_full(heads_max: usize) -> ApiError {
    ApiError::over_limit(
        Kind::Throttled,
        "live spans fill their memory",
        ("memory.heads", ByteSize(heads_max as u64)),
        "send it again when blocks are written",
    )
}

/// Maps placement hashes to shards.
struct ShardRanges {
    /// The hashes that are still to be stored.
    wanted: Vec<HashRange>,
    /// Each shard's hash range, ascending.
    ranges: Vec<(HashRange, ShardId)>,
}

impl ShardRanges {
    fn new(ring: &RingClient, wanted: Vec<HashRange>) -> Self {
        let view = ring.ring_view();
        let shards = view.state.map.shards.values();
        let mut ranges: Vec<_> = shards.map(|record| (record.range, record.id)).collect();
        ranges.sort_unstable_by_key(|(range, _)| range.first);
        Self { wanted, ranges }
    }

    fn shard_of(&self, hash: u64) -> ShardId {
        if !self.wanted.iter().any(|wanted| wanted.contains(hash)) {
            return NO_SHARD;
        }
        let at = self.ranges.partition_point(|(range, _)| range.last < hash);
        // Ranges cover every hash.
        self.ranges.get(at).map_or(ShardId(0), |(_, shard)| *shard)
    }

    fn wanted_within(&self, range: HashRange) -> impl Iterator<Item = HashRange> {
        let overlapping = self.wanted.iter().filter(move |wanted| wanted.overlaps(range));
        overlapping.map(move |wanted| HashRange {
            first: wanted.first.max(range.first),
            last: wanted.last.min(range.last),
        })
    }

    fn range_of(&self, shard: ShardId) -> HashRange {
        let found = self.ranges.iter().find(|(_, id)| *id == shard);
        found.map_or(HashRange::of_shard(0, 1), |(range, _)| *range)
    }
}

fn split(
    tenant: &TenantId,
    body: &[u8],
    limits: &IngestLimits,
    ranges: &ShardRanges,
) -> Result<(Outcome, Vec<RoutedBatch>), wire::Error> {
    let scan = scan(body, limits, |trace| ranges.shard_of(tenant.placement_hash(trace)))?;
    let outcome = scan.outcome().clone();
    let hash = BatchHash::of_request(tenant, body);
    let mut routed = scan.into_sub_batches(tenant, hash);
    routed.retain(|routed| routed.shard != NO_SHARD);
    Ok((outcome, routed))
}

/// The tenant's per-span limits, with the oldest accepted time as of `now_unix_nanos`.
pub(crate) fn ingest_limits(limits: &Limits, now_unix_nanos: u64) -> IngestLimits {
    let retention = u64::try_from(limits.retention.duration().as_nanos()).unwrap_or(u64::MAX);
    IngestLimits {
        attributes_max: limits.attributes_max as usize,
        events_max: limits.events_max as usize,
        links_max: limits.links_max as usize,
        key_bytes_max: limits.attribute_key_bytes_max.as_usize(),
        value_bytes_max: limits.attribute_value_bytes_max.as_usize(),
        oversize: match limits.attribute_oversize {
            Oversize::Truncate => wire::ingest::Oversize::Truncate,
            Oversize::Reject => wire::ingest::Oversize::Reject,
        },
        oldest_unix_nanos: now_unix_nanos.saturating_sub(retention),
        received_unix_nanos: now_unix_nanos,
        ..IngestLimits::default()
    }
}
