//! Tests when the remaining blocks of a partly used object must move.

use catalog::{BlockExtent, BlockRecord, ByteRange, CatalogView, ObjectId, ObjectRecord, SplitTraces};
use lifecycle::shared_objects::overdue;
use model::{BlockId, TenantId, TraceId};
use settings::LimitSettings;

use crate::node::HOUR;

#[test]
fn a_mostly_unused_object_is_overdue_after_an_hour_and_another_after_a_day() {
    for (object_kib, block_kib, hours) in [(1_000, 1, 1), (1_000, 600, 24), (20, 1, 24)] {
        let object = ObjectRecord {
            id: ObjectId(BlockId(1)),
            path: "key".into(),
            bytes: object_kib << 10,
            footer: (object_kib << 10..object_kib << 10).into(),
            checksum: 0,
            etag: None,
        };
        let record = BlockRecord {
            id: BlockId(2),
            tenant: TenantId::new("quiet").unwrap(),
            object: object.id,
            row_groups: 1..2,
            bloom: ByteRange::default(),
            index: ByteRange::default(),
            bytes: block_kib << 10,
            spans: 1,
            traces: 1,
            min_unix_nanos: 0,
            max_unix_nanos: 0,
            min_trace: TraceId([1; 16]),
            max_trace: TraceId([1; 16]),
            level: 0,
            split_traces: SplitTraces::All,
            extent: BlockExtent::default(),
            source: None,
            created_unix_nanos: 1,
        };
        let view = CatalogView::of_object(object, vec![record]);
        let overdue_at = |now| overdue(&view, &LimitSettings::default(), now).len();
        let due = 1 + hours * HOUR;
        assert_eq!(
            [overdue_at(due - 1), overdue_at(due)],
            [0, 1],
            "{block_kib} of {object_kib} KiB"
        );
    }
}
