//! Scans for tag names and tag values. The caller merges the parts.

use std::sync::Arc;

use model::Scope;
use query::budget::Budget;
use query::field::Field;
use query::source::{Chunk, TimeRange};
use query::tags::{TagFilter, TagNames, TagValues, collect_tag_names, collect_tag_values};

use crate::context::QueryContext;
use crate::error::Result;
use crate::execute::scan::{ScanObserver, Scanned, scan_for};
use crate::snapshot::Snapshot;

/// The attribute names in `scopes` of the `wanted` spans. Errors: as [`crate::execute::scan::scan`].
#[boxed::future]
pub async fn names(
    snapshot: &Arc<Snapshot>,
    window: TimeRange,
    wanted: &Arc<TagFilter>,
    scopes: &[Scope],
    context: &QueryContext,
    observer: Option<ScanObserver<TagNames>>,
) -> Result<Scanned<TagNames>> {
    let (sought, wanted, scopes) = (wanted.sought(), Arc::clone(wanted), scopes.to_vec());
    let work = move |chunk: &dyn Chunk, names: &mut TagNames, budget: &Budget| {
        collect_tag_names(&wanted, &scopes, chunk, names, budget)
    };
    scan_for(snapshot, (window, sought), context, observer, work).await
}

/// The values of `field` in the `wanted` spans. Errors: as [`crate::execute::scan::scan`].
#[boxed::future]
pub async fn values(
    snapshot: &Arc<Snapshot>,
    window: TimeRange,
    wanted: &Arc<TagFilter>,
    field: &Field,
    context: &QueryContext,
    observer: Option<ScanObserver<TagValues>>,
) -> Result<Scanned<TagValues>> {
    let (sought, wanted, field) = (wanted.sought(), Arc::clone(wanted), field.clone());
    let work = move |chunk: &dyn Chunk, values: &mut TagValues, budget: &Budget| {
        collect_tag_values(&wanted, &field, chunk, values, budget)
    };
    scan_for(snapshot, (window, sought), context, observer, work).await
}
