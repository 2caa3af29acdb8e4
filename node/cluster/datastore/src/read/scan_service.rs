//! Serves the scans of queries that other nodes coordinate: of row groups, and of the tails that this node leads.
//!
//! Invariants:
//! - a tail is scanned only after a majority has confirmed this node as its leader, unless the query asks for less;
//! - it is scanned above the watermark that the request names, while no other generation overlaps it;
//! - a request that uses a pin reads the snapshot of the request that took it, whoever leads by now;
//! - no trace that the request hides is in a result;
//! - a response has at most [`RESPONSE_BYTES_MAX`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::{LogIndex, TenantId, TraceId};
use query::codec::encode;
use search::distributed::live_scan::LiveScanResponse;
use search::distributed::remote_plan::HiddenTraceList;
use search::distributed::remote_scan::RemoteScanResponse;
use search::distributed::scan_request::{Pin, RowGroups, ScanQuery, ScanRequest, Tails};
use search::snapshot::Snapshot;
use seeded_bugs::SeededBug;

use super::live_tails::{LiveGeneration, ReadableShards};
use super::reader::Reader;
use backend::api_error::{ApiError, Kind};
use backend::querier::budget_limits;

/// Largest response to a scan. Beyond it, the coordinating node reads the row groups or the tails itself, within its
/// own memory limits.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// How long a node waits for an entry of the ring that another node has applied.
const RING_WAIT: Duration = Duration::from_secs(1);

impl Reader {
    pub(crate) async fn serve_scan(&self, request: &[u8]) -> Result<Bytes, ApiError> {
        let refusal = |why| ApiError::new(Kind::Rejected, why);
        let response = match ScanRequest::decode(request).map_err(|_| refusal("the scan has another format"))? {
            ScanRequest::RowGroups(query, source) => encode(&self.scan_row_groups(query, source).await?),
            ScanRequest::Tails(query, source) => {
                self.node_context.metrics.live_scans_for_others.inc();
                encode(&self.scan_tails(query, source).await?)
            }
            ScanRequest::Release(id) => {
                self.tails.pins.release(id);
                Vec::new()
            }
        };
        let fits = response.len() <= RESPONSE_BYTES_MAX;
        fits.then(|| response.into())
            .ok_or_else(|| refusal("the result is too large to send"))
    }

    /// Scans within the tenant's limits on this node.
    async fn scan_row_groups(&self, query: ScanQuery, source: RowGroups) -> Result<RemoteScanResponse, ApiError> {
        let Some((hidden, None)) = self.hidden(&query.tenant, &query.hidden) else {
            let message = "this node has not found all traces that are to be erased";
            return Err(ApiError::new(Kind::Unavailable, message));
        };
        let mut limits = budget_limits(&self.node_context.limits.load().of(query.tenant.as_str()));
        limits.bytes_max = limits.bytes_max.min(query.limits.bytes_max);
        limits.series_max = query.limits.series_max;
        let tenants = [query.tenant.clone()];
        let (context, _cancel) = self.context(&tenants, query.view.clone(), limits);
        let view = Arc::clone(self.ring.ring_view().state.catalog.view());
        let response = search::workers::remote_worker::run((query, source), view, hidden, &context).await?;
        self.node_context
            .metrics
            .row_groups_for_others
            .inc_by(response.stats.jobs_done.into());
        Ok(response)
    }

    /// Evaluates a live scan for another node or for this one.
    pub(super) async fn scan_tails(&self, query: ScanQuery, request: Tails) -> Result<LiveScanResponse, ApiError> {
        let snapshot = match request.pin {
            Some(Pin::Use(id)) => {
                let pinned = self.tails.pins.get(id).filter(|pinned| pinned.tenant == query.tenant);
                pinned.ok_or(LiveScanResponse::Declined)
            }
            Some(Pin::Take(id)) => match self.snapshot_as_leader(&query, &request).await {
                Ok(snapshot) if !self.tails.pins.insert(id, &snapshot) => Err(LiveScanResponse::Declined),
                taken => taken,
            },
            None => self.snapshot_as_leader(&query, &request).await,
        };
        let mut snapshot = match snapshot {
            Ok(snapshot) => snapshot,
            Err(response) => return Ok(response),
        };
        let gap = std::mem::take(&mut snapshot.missing);
        let (context, _cancel) = self.context(std::slice::from_ref(&query.tenant), query.view, query.limits);
        let mut result = search::workers::live_worker::run(snapshot, &query.plan, &context).await?;
        result.stats.jobs += gap.len() as u32;
        result.stats.note_unavailable(gap);
        Ok(LiveScanResponse::Scanned(result))
    }

    /// The tails that a request names, and the blocks below them.
    ///
    /// Errors: the response to a request that this node cannot serve.
    #[expect(
        clippy::result_large_err,
        reason = "the error is the response, and is made once for a request"
    )]
    async fn snapshot_as_leader(&self, query: &ScanQuery, request: &Tails) -> Result<Snapshot, LiveScanResponse> {
        let (hidden, gap) = self
            .hidden(&query.tenant, &query.hidden)
            .ok_or(LiveScanResponse::Declined)?;
        if !self.has_applied(request.ring_index).await {
            return Err(LiveScanResponse::Declined);
        }
        let (generations, _) = self.unchanged(query, request).map_err(LiveScanResponse::Outdated)?;
        let reading = generations.iter();
        let reading = reading.map(|generation| self.tails.read_as_leader(generation, request.needs_majority));
        let mut readable = ReadableShards::default();
        for (generation, read) in generations.iter().zip(futures::future::join_all(reading).await) {
            let (shard, life) = read.ok_or(LiveScanResponse::NotLeader)?;
            readable.add(generation, shard, life);
        }
        // A flush may have ended while the majorities answered.
        let (_, blocks) = self.unchanged(query, request).map_err(LiveScanResponse::Outdated)?;
        let snapshot = Snapshot::at(blocks.view, &readable.shards, &query.tenant);
        let is_complete = readable.is_complete() || seeded_bugs::is(SeededBug::DeposedLeaderScans);
        let snapshot = snapshot
            .ok()
            .filter(|_| is_complete)
            .ok_or(LiveScanResponse::NotLeader)?;
        Ok(Snapshot {
            ranges: readable.ranges,
            hidden,
            missing: Vec::from_iter(gap),
            ..snapshot
        })
    }

    /// The request's generations and the tenant's blocks in the newest view of the ring.
    ///
    /// Errors: the view's index, if a generation has another watermark there or is no longer alone in its range.
    fn unchanged(&self, query: &ScanQuery, request: &Tails) -> Result<(Vec<LiveGeneration>, Snapshot), LogIndex> {
        let view = self.ring.ring_view();
        let catalog = view.state.catalog.view();
        let is_unchanged = |generation: &LiveGeneration| {
            let watermark = catalog.watermark(generation.key).unwrap_or_default();
            let key = (generation.key.shard, generation.key.generation);
            generation.sole_leader.is_some() && request.generations.contains(&(key, watermark))
        };
        let generations: Vec<_> = LiveGeneration::all_of(&view.state.map).filter(is_unchanged).collect();
        match generations.len() == request.generations.len() {
            true => Ok((generations, Snapshot::of_blocks(Arc::clone(catalog), &query.tenant))),
            false => Err(view.applied),
        }
    }

    /// Waits briefly until the local view of the ring includes this entry; false if it does not.
    pub(super) async fn has_applied(&self, ring_index: LogIndex) -> bool {
        let mut views = self.ring.views();
        let applied = async { views.wait_for(|view| view.applied >= ring_index).await.is_ok() };
        tokio::time::timeout(RING_WAIT, applied).await.unwrap_or(false)
    }

    /// The traces that a request hides, and why some may be lacking. `None`: this node does not know them yet.
    fn hidden(&self, tenant: &TenantId, hidden: &HiddenTraceList) -> Option<(Arc<[TraceId]>, Option<String>)> {
        match hidden {
            HiddenTraceList::Listed(traces) => Some((traces.as_slice().into(), None)),
            HiddenTraceList::FoundBy(rules) => {
                let hiding = self.erasures.found_by(tenant, rules)?;
                Some((hiding.traces, hiding.gap))
            }
        }
    }
}
