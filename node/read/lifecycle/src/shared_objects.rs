//! Objects with bytes that no block holds any more.
//!
//! A flush or a batch of merges puts several tenants into one object, which stays as long as any of its blocks does. The catalog does not record
//! the tenant of a removed section, so every such object may hold spans that were erased, thinned away or expired.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{BlockRecord, CatalogView, ObjectId};
use seeded_bugs::SeededBug;
use settings::{LimitSettings, Limits};

use crate::nanos;

/// The longest time for which the remaining blocks of an object may wait for a merge to move them.
const SHARED_FOR_MAX: Duration = Duration::from_secs(24 * 3_600);
/// The same in an object that is mostly unused, which the bucket and every backup would otherwise store for nothing.
const SPARSE_FOR_MAX: Duration = Duration::from_secs(3_600);
/// A move takes a job and an object for each block, so it must free this much for each.
const FREED_BYTES_MIN: u64 = 32 << 10;

/// Live objects with a replaced or expired section.
pub(crate) fn partly_used(view: &CatalogView) -> BTreeSet<ObjectId> {
    // Per object: row groups in its blocks, and the ends of the last row group and index among them.
    let mut named: BTreeMap<ObjectId, (usize, u32, Option<u64>)> = BTreeMap::new();
    for record in view.blocks() {
        let (groups, last, end) = named.entry(record.object).or_default();
        *groups += record.row_groups.len();
        (*last, *end) = (record.row_groups.end.max(*last), record.index.end().max(*end));
    }
    named.retain(|object, (groups, last, end)| {
        let is_fully_used =
            *groups == *last as usize && *end == view.object(*object).map(|object| object.footer.offset);
        !is_fully_used && !seeded_bugs::is(SeededBug::EraseLeavesSharedObject)
    });
    named.into_keys().collect()
}

/// The partly used objects that are older than the shortest time for which any tenant keeps all its spans, or than
/// [`SHARED_FOR_MAX`]. Their remaining blocks must be moved, so that no tenant's bytes outlive its retention in them. Sparse objects
/// are overdue after [`SPARSE_FOR_MAX`], and those that may hold a deleted tenant's blocks at once.
pub fn overdue(view: &CatalogView, limits: &LimitSettings, now_unix_nanos: u64) -> BTreeSet<ObjectId> {
    let kept = |limits: &Limits| limits.thins_after().unwrap_or(limits.retention).duration();
    let of_tenants = limits.tenants.keys().map(|tenant| kept(&limits.of(tenant)));
    let shortest = of_tenants.fold(kept(&limits.defaults).min(SHARED_FOR_MAX), Duration::min);
    let deletions = limits.delete_tenants.values();
    let deletions = deletions.filter_map(|until| u64::try_from(until.as_nanosecond()).ok());
    let last_deletion = deletions.filter(|until| *until <= now_unix_nanos).max();
    let objects = partly_used(view);
    let sparse = sparse(view, &objects);
    let is_old = |record: &&Arc<BlockRecord>| {
        let longest = match sparse.contains(&record.object) {
            true => shortest.min(SPARSE_FOR_MAX),
            false => shortest,
        };
        let arrived = record.arrived_unix_nanos();
        arrived <= now_unix_nanos.saturating_sub(nanos(longest)) || last_deletion.is_some_and(|until| arrived <= until)
    };
    let old = view.blocks().filter(is_old).map(|record| record.object);
    old.filter(|object| objects.contains(object)).collect()
}

/// The `objects` whose blocks take less than half of their bytes.
fn sparse(view: &CatalogView, objects: &BTreeSet<ObjectId>) -> BTreeSet<ObjectId> {
    #[derive(Default)]
    struct Used {
        blocks: u64,
        bytes: u64,
    }
    let mut used: BTreeMap<ObjectId, Used> = BTreeMap::new();
    for record in view.blocks().filter(|record| objects.contains(&record.object)) {
        let used = used.entry(record.object).or_default();
        used.blocks += 1;
        used.bytes += record.bytes + record.bloom.length + record.index.length;
    }
    used.retain(|id, used| {
        let unused = view
            .object(*id)
            .map_or(0, |object| object.footer.offset.saturating_sub(used.bytes));
        unused > used.bytes.max(used.blocks * FREED_BYTES_MIN)
    });
    used.into_keys().collect()
}
