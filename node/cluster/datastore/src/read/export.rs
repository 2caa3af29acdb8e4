//! Runs an export over one snapshot: of spans, on this node and the scanners ([`search::queries::export`]), or of whole traces
//! ([`search::trace::bulk`]).

use std::sync::Arc;
use std::time::Duration;

use admin_protocol::arrivals::Arrivals;
use backend::api_error::{ApiError, Kind};
use backend::querier::{ExportQuery, TraceAnswer, TraceQuery, TraceSources, TracesQuery};
use bytes::Bytes;
use model::TraceId;
use query::budget::Limits;
use query::reason::Reason;
use query::source::TimeRange;
use search::trace::bulk::BulkLookup;
use tokio::sync::mpsc::Sender;

use super::reader::{Helpers, Reader};

/// A client that reads nothing for this long loses its export, which holds a snapshot and a place in the queue.
const STALL_MAX: Duration = Duration::from_secs(120);
/// Arrivals are those of the whole tenant, so a reader with a view learns only their hours.
const VIEW_GRAIN_NANOS: u64 = 3_600 * 1_000_000_000;

impl Reader {
    pub(super) async fn find_arrivals(&self, query: ExportQuery, since: u64) -> Result<Arrivals, ApiError> {
        let (now, grain) = (
            query.window.end_unix_nanos,
            query.view.as_ref().map_or(1, |_| VIEW_GRAIN_NANOS),
        );
        let (context, _cancel) = self.context(std::slice::from_ref(&query.tenant), query.view, query.limits);
        let snapshot = self
            .mirrored_snapshot(&query.tenant, query.consistency, &context)
            .await?;
        if !snapshot.missing.is_empty() {
            return Err(ApiError::new(Kind::Unavailable, snapshot.missing.join("; ")));
        }
        let [spans, parts] = search::queries::export::arrivals(&snapshot, since - since % grain, grain, &context).await;
        let arrived = snapshot.blocks().map(|record| record.arrived_unix_nanos());
        let latest = arrived.filter(|arrived| *arrived <= now).max().unwrap_or(0);
        let limits = self.node_context.limits.load().of(query.tenant.as_str());
        Ok(Arrivals {
            cursor: latest - latest % grain,
            spans,
            parts,
            retained_from: self.retained_from(&query.tenant),
            thinned_until: snapshot.thinned_until(TimeRange::ALWAYS).unwrap_or(0),
            is_erasing: !limits.erase.is_empty(),
        })
    }

    pub(super) async fn run_export(&self, query: ExportQuery, sink: Sender<Bytes>) -> Result<(), ApiError> {
        let cutoff = self.cutoff(&query.tenant, query.window);
        if let Some(mark) = cutoff.mark {
            return Err(ApiError::new(
                Kind::Unavailable,
                format!("the export is incomplete: {mark}"),
            ));
        }
        let Some(window) = cutoff.clamp(query.window) else {
            return Ok(());
        };
        // The client's pace bounds an export's cost in a second, and its window the whole.
        let limits = Limits {
            spans_max: u64::MAX,
            bytes_max: u64::MAX,
            ..query.limits
        };
        let tenants = std::slice::from_ref(&query.tenant);
        let (context, _cancel) = self.distributed_context(tenants, query.view, limits, (Helpers::Scanners, None));
        let snapshot = self
            .mirrored_snapshot(&query.tenant, query.consistency, &context)
            .await?;
        let has_stalled = std::sync::atomic::AtomicBool::new(false);
        let (sink, stalled) = (&sink, &has_stalled);
        let send = move |piece| async move {
            let is_sent = sink.send_timeout(piece, STALL_MAX).await.is_ok();
            stalled.store(!is_sent, std::sync::atomic::Ordering::Relaxed);
            is_sent
        };
        let writing = search::queries::export::write(&snapshot, (query.selector, window), &context, send);
        let mut missing = Reason::texts(&Box::pin(writing).await?.missing);
        missing.extend(
            has_stalled
                .into_inner()
                .then(|| "the client has stopped reading".to_owned()),
        );
        match missing.is_empty() {
            true => Ok(()),
            false => Err(ApiError::new(
                Kind::Unavailable,
                format!("the export is incomplete: {}", missing.join("; ")),
            )),
        }
    }

    pub(super) async fn run_trace_export(
        &self,
        query: TracesQuery,
        sink: Sender<(TraceId, TraceAnswer)>,
    ) -> Result<(), ApiError> {
        let incomplete = |reason: &str| ApiError::new(Kind::Unavailable, format!("the export is incomplete: {reason}"));
        let tenants: Arc<[_]> = Arc::new([query.tenant.clone()]);
        // The view is applied to each whole trace, as in a lookup of one.
        let (context, _cancel) = self.context(&tenants, None, query.limits);
        let snapshot = self
            .mirrored_snapshot(&query.tenant, query.consistency, &context)
            .await?;
        let mut lookup = BulkLookup::new(&snapshot, &context, query.trace_ids, query.bytes_max).await?;
        while let Some((trace_id, whole)) = lookup.next().await? {
            let one = TraceQuery {
                tenants: Arc::clone(&tenants),
                view: query.view.clone(),
                consistency: query.consistency,
                trace_id,
                window: None,
                sources: TraceSources::All,
                bytes_max: query.bytes_max,
                pick: None,
            };
            let answer = Box::pin(self.read_trace(one, Some(whole))).await?;
            let sending = sink.send_timeout((trace_id, answer), STALL_MAX).await;
            sending.map_err(|_| incomplete("the client has stopped reading"))?;
        }
        match &lookup.stats.missing[..] {
            [] => Ok(()),
            missing => Err(incomplete(&Reason::texts(missing).join("; "))),
        }
    }
}
