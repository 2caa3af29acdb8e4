//! Scans for tag names and tag values. The caller merges the parts.

use std::sync::Arc;

use model::{Scope, TenantId};
use query::budget::Budget;
use query::codec::encode;
use query::field::Field;
use query::source::Chunk;
use query::tags::{TagFilter, TagNames, TagValues, collect_tag_names, collect_tag_values};

use crate::context::QueryContext;
use crate::distributed::remote_plan::{RemotePlan, TagLookup};
use crate::error::Result;
use crate::execute::scan::{ScanObserver, ScanResult, scan_for};
use crate::snapshot::Snapshot;

/// The attribute names in `scopes` of the spans of `lookup`. Errors: as [`crate::execute::scan::scan`].
#[boxed::future]
pub async fn names(
    snapshot: &Arc<Snapshot>,
    lookup: &TagLookup,
    scopes: &[Scope],
    context: &QueryContext,
    observer: Option<ScanObserver<TagNames>>,
) -> Result<ScanResult<TagNames>> {
    let wanted = Arc::new(lookup.compile()?);
    let remote = RemotePlan::TagNames(lookup.clone(), scopes.to_vec());
    let chunks = (lookup.window, wanted.sought(), Some(remote));
    scan_for(snapshot, chunks, context, observer, name_scan(wanted, scopes.to_vec())).await
}

/// The values of `field` in the spans of `lookup`. Errors: as [`crate::execute::scan::scan`].
#[boxed::future]
pub async fn values(
    snapshot: &Arc<Snapshot>,
    lookup: &TagLookup,
    field: &Field,
    context: &QueryContext,
    observer: Option<ScanObserver<TagValues>>,
) -> Result<ScanResult<TagValues>> {
    let wanted = Arc::new(lookup.compile()?);
    let remote = RemotePlan::TagValues(lookup.clone(), field.clone());
    let chunks = (lookup.window, wanted.sought(), Some(remote));
    scan_for(snapshot, chunks, context, observer, value_scan(wanted, field.clone())).await
}

pub(crate) fn name_scan(
    wanted: Arc<TagFilter>,
    scopes: Vec<Scope>,
) -> impl Fn(&dyn Chunk, &mut TagNames, &Budget) -> query::Result<()> + Send + Sync {
    move |chunk, names, budget| collect_tag_names(&wanted, &scopes, chunk, names, budget)
}

pub(crate) fn value_scan(
    wanted: Arc<TagFilter>,
    field: Field,
) -> impl Fn(&dyn Chunk, &mut TagValues, &Budget) -> query::Result<()> + Send + Sync {
    move |chunk, values, budget| collect_tag_values(&wanted, &field, chunk, values, budget)
}

/// The result for the coordinating node, with at most `count_max` names for each scope.
pub(crate) async fn encode_names(
    parts: Vec<TagNames>,
    count_max: usize,
    tenant: &TenantId,
    context: &QueryContext,
) -> query::Result<Vec<u8>> {
    let mut names = TagNames::new(count_max);
    parts.into_iter().for_each(|part| names.merge(part));
    context.encode(tenant, names).await
}

/// The result for the coordinating node, with at most `count_max` values.
pub(crate) async fn encode_values(
    parts: Vec<TagValues>,
    count_max: usize,
    tenant: &TenantId,
    context: &QueryContext,
) -> query::Result<Vec<u8>> {
    let merging = context.compute(tenant, move |_| {
        let mut values = TagValues::new(count_max);
        parts.into_iter().for_each(|part| values.merge(part));
        Ok(encode(&values))
    });
    merging.await
}
