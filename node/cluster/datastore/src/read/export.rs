//! Runs an export ([`search::export`]) on this node alone, over one snapshot.

use std::time::Duration;

use backend::api_error::{ApiError, Kind};
use backend::querier::ExportQuery;
use bytes::Bytes;
use query::budget::Limits;
use tokio::sync::mpsc::Sender;

use super::reader::Reader;

/// A client that reads nothing for this long loses its export, which holds a snapshot and a place in the queue.
const STALL_MAX: Duration = Duration::from_secs(120);

impl Reader {
    pub(super) async fn run_export(&self, query: ExportQuery, sink: Sender<Bytes>) -> Result<(), ApiError> {
        // The client's pace bounds an export's cost in a second, and its window the whole.
        let limits = Limits {
            spans_max: u64::MAX,
            bytes_max: u64::MAX,
            ..query.limits
        };
        let (context, _cancel) = self.context(std::slice::from_ref(&query.tenant), query.view, limits);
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
        let writing = search::export::write(&snapshot, (query.selector, query.window), &context, send);
        let mut missing = Box::pin(writing).await?.missing;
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
