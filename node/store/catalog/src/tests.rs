//! Fixtures shared by the catalog's tests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{BlockId, Generation, LogIndex, ShardId, TenantId, TraceId};
use proptest::prelude::*;

use super::*;

mod blocks;
mod format;
mod objects;
mod properties;
mod tombstones;
mod trace_indexes;

const HOUR_NANOS: u64 = 3_600 * NANOS_PER_SECOND;
const START_NANOS: u64 = 1_700_000_000 * NANOS_PER_SECOND;

fn at(unix_nanos: u64) -> RingTime {
    RingTime {
        unix_nanos,
        is_trusted: true,
    }
}

fn group(shard: u32, generation: u64) -> GroupKey {
    GroupKey {
        shard: ShardId(shard),
        generation: Generation(generation),
    }
}

fn tenant(n: u8) -> TenantId {
    TenantId::new(&format!("tenant-{n}")).unwrap()
}

fn object_id(n: u64) -> ObjectId {
    object_named(n, START_NANOS)
}

fn object_named(n: u64, unix_nanos: u64) -> ObjectId {
    ObjectId(BlockId::from_parts(unix_nanos / NANOS_PER_MILLI, u128::from(n)))
}

fn object(id: ObjectId) -> ObjectRecord {
    ObjectRecord {
        id,
        path: Arc::from(format!("l0/{}", id.0)),
        bytes: 1_000,
        footer: ByteRange {
            offset: 900,
            length: 100,
        },
        checksum: 42,
        etag: Some(Arc::from("etag")),
    }
}

fn block_id(n: u64) -> BlockId {
    BlockId(u128::from(n))
}

fn block(id: u64, of: u8, in_object: ObjectId) -> BlockRecord {
    BlockRecord {
        id: block_id(id),
        tenant: tenant(of),
        object: in_object,
        row_groups: 0..2,
        bloom: ByteRange {
            offset: 100,
            length: 10,
        },
        index: ByteRange {
            offset: 110,
            length: 20,
        },
        bytes: 100,
        spans: 10,
        traces: 2,
        min_unix_nanos: 5,
        max_unix_nanos: 9,
        min_trace: TraceId([1; 16]),
        max_trace: TraceId([2; 16]),
        level: 0,
        split_traces: SplitTraces::Listed(Arc::from([TraceId([1; 16])])),
        extent: BlockExtent::default(),
        source: None,
        created_unix_nanos: 0,
    }
}

fn flush(of: GroupKey, from: u64, to: u64, n: u64, tenants: &[u8]) -> Command {
    let id = object_id(n);
    let records = tenants
        .iter()
        .map(|of| block(n * 100 + u64::from(*of), *of, id))
        .collect();
    Command::AddBlock {
        group: of,
        from: LogIndex(from),
        to: LogIndex(to),
        object: Some(object(id)),
        records,
    }
}

fn merge(old: &[u64], n: u64, of: u8) -> Command {
    let id = object_id(n);
    Command::Replace {
        old: old.iter().map(|id| block_id(*id)).collect(),
        objects: vec![object(id)],
        records: vec![BlockRecord {
            level: 1,
            ..block(n * 100 + u64::from(of), of, id)
        }],
    }
}

fn trace_index(n: u64, of: u8, named_unix_nanos: u64) -> IndexRecord {
    IndexRecord {
        tenant: tenant(of),
        object: object(object_named(n, named_unix_nanos)),
        kind: IndexKind::TraceIds { blocks: 3, entries: 70 },
        hashes: None,
    }
}

fn open_catalog() -> Catalog {
    let mut catalog = Catalog::new();
    assert!(catalog.open_group(group(0, 1)));
    catalog
}

fn ids(catalog: &Catalog, of: u8) -> Vec<u128> {
    catalog.view().blocks_of(&tenant(of)).map(|block| block.id.0).collect()
}

fn check_invariants(view: &CatalogView) {
    let mut blocks_in = BTreeMap::<ObjectId, usize>::new();
    let mut covered = BTreeMap::<GroupKey, Vec<(u64, u64)>>::new();
    let mut counted = 0;
    for (tenant, blocks) in view.tenants() {
        assert!(!blocks.is_empty(), "a tenant without blocks is listed");
        let by_end: BTreeSet<_> = view.blocks_ending_from(tenant, 0).map(|block| block.id).collect();
        assert!(blocks.iter().map(|block| block.id).eq(by_end));
        for block in blocks.iter() {
            assert_eq!(&block.tenant, tenant);
            assert_eq!(view.tenant_of.get(&block.id), Some(tenant));
            *blocks_in.entry(block.object).or_default() += 1;
            counted += 1;
            if let Some(source) = block.source {
                let ranges = covered.entry(source.group).or_default();
                if !ranges.contains(&(source.from.0, source.to.0)) {
                    ranges.push((source.from.0, source.to.0));
                }
            }
        }
    }
    assert_eq!(counted, view.block_count());
    let mut indexes = 0;
    for (tenant, blocks) in view.tenants() {
        for index in blocks.indexes.values() {
            assert_eq!(&index.tenant, tenant);
            assert_eq!(view.index_tenants.get(&index.object.id), Some(tenant));
            assert!(!view.pending.contains_key(&index.object.id) && !view.objects.contains_key(&index.object.id));
            indexes += 1;
        }
    }
    assert_eq!(indexes, view.trace_index_count());
    assert!(
        !view.announced().any(|object| view.knows_object(object)),
        "an object is both announced and added"
    );
    let live: BTreeMap<_, _> = view.objects.iter().map(|(id, live)| (*id, live.blocks)).collect();
    assert_eq!(live, blocks_in, "every live object has a correct, non-zero block count");
    for pending in view.pending() {
        assert!(
            !live.contains_key(&pending.object.id),
            "a live object must not be pending deletion"
        );
    }
    for (group, mut ranges) in covered {
        ranges.sort_unstable();
        for pair in ranges.windows(2) {
            assert!(pair[0].1 <= pair[1].0, "{group}: {pair:?} overlap");
        }
        if let Some(watermark) = view.watermark(group) {
            assert!(
                ranges.iter().all(|(_, to)| *to <= watermark.0),
                "{group} is covered beyond its watermark"
            );
        }
    }
}
