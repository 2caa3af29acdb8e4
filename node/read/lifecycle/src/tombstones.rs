//! Reads and writes the catalog's tombstones, by which a verdict on a trace holds for its parts in other blocks, for
//! its late spans, and after a restart.

use catalog::{CatalogView, Cause, Command, TOMBSTONES_MAX, TOMBSTONES_PER_COMMAND, Tombstones};
use model::{TenantId, TraceId};
use shard::cataloging::catalog_client::CatalogClient;

use crate::sorted;

/// The cause of the traces that a query of `erase` matched. The catalog holds no query, which may name the secret.
pub(crate) fn erased_by(query: &str) -> Cause {
    let rule = block::bloom::hash(u64::from_le_bytes(*b"erasures"), query.as_bytes());
    Cause::Erased { rule }
}

/// The traces of a tenant that these queries of `erase` have removed, ascending.
pub fn erased(view: &CatalogView, tenant: &TenantId, queries: &[String]) -> Vec<TraceId> {
    let causes: Vec<Cause> = queries.iter().map(|query| erased_by(query)).collect();
    of_causes(view, tenant, |cause| causes.contains(&cause))
}

/// The traces of a tenant that thinning has dropped from a block, ascending. Tombstones precede their rewrite, so they
/// count only once its input has left the catalog.
pub(crate) fn thinned(view: &CatalogView, tenant: &TenantId) -> Vec<TraceId> {
    of_causes(
        view,
        tenant,
        |cause| matches!(cause, Cause::Thinned { block, .. } if view.block(block).is_none()),
    )
}

pub(crate) fn of_causes(view: &CatalogView, tenant: &TenantId, counts: impl Fn(Cause) -> bool) -> Vec<TraceId> {
    let lists = view.tombstones().iter();
    let lists = lists.filter(|list| list.tenant == *tenant && counts(list.cause));
    sorted::union(lists.map(|list| list.traces.as_slice()))
}

/// Errors, cancel: some of the tombstones may be recorded.
pub(crate) async fn add(
    catalog: &dyn CatalogClient,
    tenant: &TenantId,
    cause: Cause,
    traces: &[TraceId],
) -> shard::Result<()> {
    for traces in traces[..traces.len().min(TOMBSTONES_MAX)].chunks(TOMBSTONES_PER_COMMAND) {
        put(catalog, tenant, cause, traces).await?;
    }
    Ok(())
}

/// Removes the tombstones that `is_obsolete` accepts.
pub(crate) async fn remove(
    catalog: &dyn CatalogClient,
    is_obsolete: impl Fn(&TenantId, Cause) -> bool,
) -> shard::Result<()> {
    let view = catalog.view();
    let lists = view.tombstones().iter().map(|list| (&list.tenant, list.cause));
    let lists: std::collections::BTreeSet<_> = lists.collect();
    for (tenant, cause) in lists {
        if is_obsolete(tenant, cause) {
            put(catalog, tenant, cause, &[]).await?;
        }
    }
    Ok(())
}

async fn put(catalog: &dyn CatalogClient, tenant: &TenantId, cause: Cause, traces: &[TraceId]) -> shard::Result<()> {
    let (tenant, traces) = (tenant.clone(), traces.to_vec());
    let command = Command::PutTombstones(Tombstones { tenant, cause, traces });
    catalog.change(command).await.map(drop)
}
