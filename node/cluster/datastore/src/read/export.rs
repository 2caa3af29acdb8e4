//! Runs an export ([`search::queries::export`]) over one snapshot, on this node and the scanners.

use std::time::Duration;

use admin_protocol::arrivals::Arrivals;
use backend::api_error::{ApiError, Kind};
use backend::querier::ExportQuery;
use bytes::Bytes;
use query::budget::Limits;
use query::reason::Reason;
use query::source::TimeRange;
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
        let cut = self.cut(&query.tenant, query.window);
        if let Some(mark) = cut.mark {
            return Err(ApiError::new(
                Kind::Unavailable,
                format!("the export is incomplete: {mark}"),
            ));
        }
        let Some(window) = cut.clamp(query.window) else {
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
}
