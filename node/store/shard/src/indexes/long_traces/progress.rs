//! Tells from the catalog which blocks have not been searched for parts of long traces. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use catalog::{BlockRecord, CatalogView, IndexRecord};
use model::TenantId;
use model::times::JOINED_WITHIN_NANOS;

use super::watermark_of;

/// A block is searched within four hours. After this time something keeps the job from running.
pub const OVERDUE: Duration = Duration::from_secs(6 * 3_600);

pub(super) const ALL_HASHES: (u64, u64) = (0, u64::MAX);

/// A tenant's watermarks, as steps over the hash space: the first hash of each, and its watermark.
pub(super) struct Watermarks(Vec<(u64, u64)>);

impl Watermarks {
    /// A watermark after `now` was set by a wrong clock, and does not count.
    pub(super) fn of(view: &CatalogView, tenant: &TenantId, now_unix_nanos: u64) -> Self {
        let lists = view.long_traces_of(tenant).map(|list| &**list);
        Self::of_lists(&Vec::from_iter(
            lists.filter(|list| watermark_of(list) <= now_unix_nanos),
        ))
    }

    fn of_lists(lists: &[&IndexRecord]) -> Self {
        let ranges = lists.iter().filter_map(|list| list.hashes);
        let firsts = ranges
            .flat_map(|(first, last)| [first, last.wrapping_add(1)])
            .chain([0]);
        let step = |hash: u64| {
            let covering = lists.iter().filter(|list| list.may_hold_hash(hash));
            (hash, covering.map(|list| watermark_of(list)).max().unwrap_or(0))
        };
        Self(BTreeSet::from_iter(firsts).into_iter().map(step).collect())
    }

    /// The earliest watermark of these hashes.
    pub(super) fn at(&self, (first, last): (u64, u64)) -> u64 {
        let from = self.0.partition_point(|(hash, _)| *hash <= first) - 1;
        let steps = self.0[from..].iter().take_while(|(hash, _)| *hash <= last);
        steps.map(|(_, watermark)| *watermark).min().unwrap_or(0)
    }
}

/// Whether two blocks of the tenant may have spans that are over an hour apart.
pub(super) fn may_have_long_traces(view: &CatalogView, tenant: &TenantId) -> bool {
    let (mut start, mut end) = (u64::MAX, 0);
    let mut with_spans = view.blocks_of(tenant).filter(|record| record.spans > 0).enumerate();
    with_spans.any(|(before, record)| {
        (start, end) = (start.min(record.min_unix_nanos), end.max(record.max_unix_nanos));
        before > 0 && end - start > JOINED_WITHIN_NANOS
    })
}

/// Whether the block waits for a search. One that a wrong clock has stamped with a later time is part of every search.
pub(super) fn is_unjoined(record: &BlockRecord, watermark: u64, now_unix_nanos: u64) -> bool {
    record.spans > 0 && (watermark..=now_unix_nanos).contains(&record.arrived_unix_nanos())
}

/// The earliest arrival of a block whose traces may have distant parts that no list has; `None` if all are joined.
pub fn oldest_unjoined(view: &CatalogView, tenant: &TenantId, now_unix_nanos: u64) -> Option<u64> {
    if !may_have_long_traces(view, tenant) {
        return None;
    }
    let watermarks = Watermarks::of(view, tenant, now_unix_nanos);
    let unjoined = view.blocks_of(tenant).filter(|record| {
        let watermark = watermarks.at(record.extent.hashes.unwrap_or(ALL_HASHES));
        is_unjoined(record, watermark, now_unix_nanos)
    });
    unjoined.map(|record| record.arrived_unix_nanos()).min()
}

#[cfg(test)]
mod tests {
    use catalog::{ByteRange, ObjectId, ObjectRecord};

    use super::*;

    fn list(first: u64, last: u64, watermark: u64) -> IndexRecord {
        IndexRecord {
            tenant: TenantId::single(),
            object: ObjectRecord {
                id: ObjectId::default(),
                path: "".into(),
                bytes: 0,
                footer: ByteRange::default(),
                checksum: 0,
                etag: None,
            },
            kind: catalog::IndexKind::LongTraces {
                length: 0,
                watermark_unix_nanos: watermark,
            },
            hashes: Some((first, last)),
        }
    }

    #[test]
    fn a_range_has_the_earliest_watermark_of_its_partitions_whatever_their_widths() {
        let (whole, low, high) = (list(0, u64::MAX, 5), list(0, 99, 9), list(100, u64::MAX, 7));
        let at = |lists: &[&IndexRecord]| {
            [(0, 99), (50, 100), (200, 300)].map(|range| Watermarks::of_lists(lists).at(range))
        };
        assert_eq!(at(&[]), [0, 0, 0]);
        assert_eq!(at(&[&low]), [9, 0, 0]);
        assert_eq!(at(&[&whole, &low]), [9, 5, 5]);
        assert_eq!(at(&[&whole, &low, &high]), [9, 7, 7]);
    }
}
