//! The interface between receivers and span storage.

use admin_protocol::receipt::Receipt;
use bytes::Bytes;
use futures::future::BoxFuture;
use model::TenantId;

use crate::api_error::{ApiError, Kind};

/// The outcome of a request that was acknowledged: everything accepted is durable.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IngestOutcome {
    /// Spans stored, now or by an earlier copy of the same batch.
    pub accepted_spans: u64,
    /// Spans rejected individually, which `partial_success` reports to the client.
    pub rejected_spans: u64,
    /// Why the first rejected span was rejected, or a warning. Empty if there is neither.
    pub message: String,
    /// The refused spans by the reason's metric label.
    pub reasons: Vec<(&'static str, u64)>,
    /// Counts of truncations and changes in accepted spans, by metric label.
    pub cut: Vec<(&'static str, u64)>,
}

impl IngestOutcome {
    /// Appends a note for the client, unless it is empty.
    #[must_use]
    pub fn with_note(mut self, note: String) -> Self {
        if self.message.is_empty() {
            self.message = note;
        } else if !note.is_empty() {
            self.message = format!("{}; {note}", self.message);
        }
        self
    }
}

/// Stores spans. The futures are boxed because receivers call the trait through `dyn`; tests substitute a recorder.
pub trait Ingest: Send + Sync + 'static {
    /// Stores an `ExportTraceServiceRequest`, decompressed protobuf that is not validated yet. Resolves when it is
    /// durable.
    ///
    /// Errors: no span of the request is guaranteed to be stored; a retry is deduplicated.
    /// Cancel: a dropped future leaves the request stored or not, as a crash would.
    fn ingest(&self, tenant: TenantId, body: Bytes) -> BoxFuture<'_, Result<IngestOutcome, ApiError>>;

    /// Stores the same message as a separate block, without the spans that existing blocks hold. Resolves when the
    /// catalog lists the block. Idempotent.
    fn import(&self, _tenant: TenantId, _body: Bytes) -> BoxFuture<'_, Result<Receipt, ApiError>> {
        Box::pin(async { Err(ApiError::new(Kind::NotFound, "this server stores no blocks")) })
    }

    /// The number of nodes that accept writes, at least 1. Each enforces that fraction of a tenant's rate limit.
    fn gateways(&self) -> usize;
}
