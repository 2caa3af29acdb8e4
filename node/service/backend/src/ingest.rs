//! The interface between receivers and span storage.

use admin_protocol::receipt::Receipt;
use bytes::Bytes;
use futures::future::BoxFuture;
use model::TenantId;

pub use crate::api_error::IngestOutcome;
use crate::api_error::{ApiError, Kind};

const LIVE_TRACES_MAX: &str = "live_traces_max";

/// The refusal for a tenant that has reached its limit of live traces in one shard.
pub fn too_many_live_traces(tenant: &TenantId, count: usize, max: usize) -> ApiError {
    ApiError::over_limit(
        Kind::Throttled,
        format_args!("tenant {tenant} has {count} live traces in one shard"),
        (LIVE_TRACES_MAX, max),
        "send it again when some of them are in blocks",
    )
}

/// Whether [`Ingest::ingest`] has refused a request for its tenant's own limit, which says nothing about the node's load.
///
/// The setting's name in the message decides, because a shard's leader, of any release, passes on only the kind and the
/// message of a refusal.
pub fn is_tenant_limit(refusal: &ApiError) -> bool {
    refusal.kind == Kind::Throttled && refusal.message.contains(&format!("; {LIVE_TRACES_MAX} is "))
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
