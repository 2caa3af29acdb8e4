//! Trace lookup by id, on the leader of the trace's shard or locally.
//!
//! A trace lies in one shard, so that shard's leader can return all of it. A lookup that is not forwarded
//! asks the leader for the trace's live spans ([`super::snapshots`]).

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use model::TenantId;
use model::llm_messages::lookup_bytes_max;
use query::budget::{Limits, Reservation};
use query::source::TimeRange;
use search::context::QueryContext;
use search::distributed::remote_plan::RemotePlan;
use search::trace::{WholeTrace, whole_trace};

use wire::tempopb::table::TRACE_V1;

use super::reader::{CancelOnDrop, Reader};
use super::trace_assembly;
use backend::api_error::{ApiError, Kind};
use backend::querier::{Consistency, ScanStats, TraceAnswer, TraceQuery, TraceSources, budget_limits};
use peer::PeerTransport;
use peer::call::FindTrace;

/// Timeout of one request to a peer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an incomplete result is retried; long enough for an election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(150);

impl Reader {
    /// Looks the trace up on a node that has all its spans.
    pub(super) async fn find_trace(&self, query: TraceQuery) -> Result<TraceAnswer, ApiError> {
        // Peer messages cannot carry a pick or a view, and only a strict query that includes live spans needs the leader.
        let is_forwarded = query.sources != TraceSources::Blocks
            && query.pick.is_none()
            && query.view.is_none()
            && query.consistency == Consistency::Strict;
        let Some(peers) = self.peers.as_ref().filter(|_| is_forwarded) else {
            return self.find_trace_locally(query).await;
        };
        let mut whole = TraceAnswer {
            held: self.trace_context(&query).0.budget.into(),
            ..TraceAnswer::default()
        };
        for tenant in query.tenants.iter() {
            let one = TraceQuery {
                tenants: Arc::from([tenant.clone()]),
                ..query.clone()
            };
            let answer = self.find_at_leader(peers, tenant, one).await?;
            drop(answer.held);
            whole.held.grow(answer.trace.len())?;
            whole.is_truncated |= answer.is_truncated;
            whole.stats.add(answer.stats);
            // Concatenated protobuf messages decode as their merge.
            whole.trace = match whole.trace.is_empty() {
                true => answer.trace,
                false => [&whole.trace[..], &answer.trace[..]].concat().into(),
            };
        }
        if query.tenants.len() > 1 {
            let separate = move || {
                let _decoded = whole.held.reserve(TRACE_V1.decoded_bytes(&whole.trace))?;
                whole.replace_trace(trace_assembly::separate_shared_ids(whole.trace.clone())?)?;
                Ok(whole)
            };
            return self.assemble(separate).await;
        }
        Ok(whole)
    }

    /// Queries the shard's leader, and retries an incomplete result for up to [`RETRY_TIMEOUT`].
    async fn find_at_leader(
        &self,
        peers: &PeerTransport,
        tenant: &TenantId,
        query: TraceQuery,
    ) -> Result<TraceAnswer, ApiError> {
        let deadline = tokio::time::Instant::now() + RETRY_TIMEOUT;
        let hash = tenant.placement_hash(&query.trace_id);
        for tries in 0.. {
            let view = self.ring.ring_view();
            let record = view
                .state
                .map
                .shard_of(hash)
                .filter(|_| !self.tails.is_leaderless(hash));
            let leader = record.map(|record| (record.key(), self.router.target(record, tries)));
            let forwarded = match leader.filter(|(_, target)| *target != self.ring.node()) {
                Some((key, target)) => tokio::select! {
                    answer = peers.ask(target, FindTrace { query: Box::new(query.clone()) }, REQUEST_TIMEOUT) => answer.ok(),
                    // Stop waiting for a hanging node once another one leads.
                    _ = self.tails.shards.other_leader(key, target) => continue,
                },
                None => None,
            };
            let answer = match forwarded {
                Some(answer) => answer,
                None => self.find_trace_locally(query.clone()).await?,
            };
            let is_final = answer.stats.missing.is_empty() || tokio::time::Instant::now() >= deadline;
            if is_final || self.tails.has_lost_quorum(hash).await {
                return Ok(answer);
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.find_trace_locally(query).await
    }

    /// Looks the trace up in the blocks and in the live spans that this node reads, for a client or for another node.
    pub(crate) fn find_trace_locally(&self, query: TraceQuery) -> BoxFuture<'_, Result<TraceAnswer, ApiError>> {
        Box::pin(self.read_trace(query, None))
    }

    pub(super) fn trace_context(&self, query: &TraceQuery) -> (QueryContext, CancelOnDrop) {
        let tenants = query.tenants.iter().map(|tenant| tenant.as_str());
        // Trace size has its own limit; this budget only charges the memory shared with other queries.
        let limits = Limits {
            memory_max: u64::MAX,
            ..budget_limits(&self.node_context.limits.load().of_query(tenants))
        };
        // The view is applied to the whole trace, which decides whether its foreign spans are shown.
        self.context(&query.tenants, None, limits)
    }

    /// One tenant's stored spans of a trace, without a view, and whether the retention has hidden them.
    pub(super) async fn stored_trace(
        &self,
        tenant: &TenantId,
        query: &TraceQuery,
        context: &QueryContext,
    ) -> Result<(WholeTrace, bool), ApiError> {
        let sources = search::trace::TraceSources {
            blocks: query.sources != TraceSources::Recent,
            recent: query.sources != TraceSources::Blocks,
            leaders: true,
            window: query.window.unwrap_or(TimeRange::ALWAYS),
        };
        let plan = RemotePlan::Spans(query.trace_id, query.bytes_max);
        let snapshot = self.snapshot(tenant, query.consistency, Some(&plan), context).await?;
        let budget = &context.budget;
        let whole = whole_trace(
            &snapshot,
            &self.blocks,
            query.trace_id,
            sources,
            query.bytes_max,
            budget,
        )
        .await?;
        Ok(self.if_retained(tenant, whole))
    }

    /// The trace, without spans if it has expired, and whether it has.
    fn if_retained(&self, tenant: &TenantId, mut whole: WholeTrace) -> (WholeTrace, bool) {
        let latest = whole.spans.start_unix_nanos().iter().max();
        let end = latest.map(|start| whole.spans.max_end_unix_nanos().max(*start));
        let has_expired = end.is_some_and(|end| end < self.retained_from(tenant));
        if has_expired {
            whole.spans = model::SpanTable::default();
            whole.is_truncated = false;
        }
        (whole, has_expired)
    }

    /// `stored` has the first tenant's spans, if the caller has looked them up already.
    pub(super) async fn read_trace(
        &self,
        query: TraceQuery,
        mut stored: Option<WholeTrace>,
    ) -> Result<TraceAnswer, ApiError> {
        let mut answer = TraceAnswer::default();
        let (context, _cancel) = self.trace_context(&query);
        let budget = context.budget.clone();
        let held = Reservation::new(&budget);
        let (mut found, mut otlp_bytes_max) = (Vec::new(), query.bytes_max);
        for tenant in query.tenants.iter() {
            let (whole, has_expired) = match stored.take() {
                Some(whole) => self.if_retained(tenant, whole),
                None => self.stored_trace(tenant, &query, &context).await?,
            };
            otlp_bytes_max = otlp_bytes_max.max(whole.otlp_bytes_max(query.bytes_max));
            answer.stats.note_unavailable(whole.missing);
            answer.stats.add(ScanStats {
                bytes: whole.inspected_bytes,
                reads: whole.reads,
                ..ScanStats::default()
            });
            held.grow(whole.spans.heap_bytes())?;
            let spans = match query.view.clone() {
                Some(view) => {
                    self.assemble(move || Ok(search::trace::viewed_trace::apply(&view, &whole.spans)?))
                        .await?
                }
                None => whole.spans,
            };
            answer.is_truncated |= whole.is_truncated && (query.view.is_none() || !spans.is_empty());
            let spans = self
                .with_archived(tenant, &query, spans, &budget, &mut answer.stats)
                .await?;
            otlp_bytes_max = otlp_bytes_max.max(lookup_bytes_max(query.bytes_max, spans.repeated_bytes(0)));
            if has_expired && spans.is_empty() {
                answer.stats.missing.extend(self.mark_of_cutoff());
            }
            found.push(spans);
        }
        let bytes_max = usize::try_from(otlp_bytes_max).unwrap_or(usize::MAX);
        let otlp_bytes = found.iter().map(|spans| spans.otlp_bytes() as usize).sum::<usize>();
        // The assembler holds the spans, and then the message that it makes of them.
        held.grow(2 * otlp_bytes.min(bytes_max))?;
        let budgets = Vec::from_iter(query.tenants.iter().map(|tenant| budget.for_tenant(tenant)));
        let assembling =
            move || trace_assembly::assemble(query.trace_id, &found, query.pick.as_ref(), bytes_max, &budgets);
        let (assembled, is_picked) = self.assemble(assembling).await?;
        answer.is_truncated |= assembled.truncated;
        answer.is_picked = is_picked;
        answer.trace = assembled.bytes.into();
        drop(held);
        budget.hold(answer.trace.len())?;
        answer.held = budget.into();
        Ok(answer)
    }

    /// Runs `work` on the query threads: assembling a trace of megabytes takes milliseconds.
    pub(super) async fn assemble<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let assembled = self.scheduler.spawn(work).await;
        assembled.map_err(|_| ApiError::new(Kind::Internal, "the task that assembles the trace failed"))?
    }
}
