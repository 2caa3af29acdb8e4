//! Tests of `vivace_search::caches::shared_traces`.

use catalog::GroupKey;
use model::BlockId;
use model::LogIndex;
use model::TenantId;
use shard::read::cache::Caches;
use shard::read::cache::CatalogContents;
use shard::read::cache::Kind;
use std::sync::Arc;
use vivace_search::caches::shared_traces::{CopiesKey, FilterProbe, PartKey, ProbedKey, SharedKey, UnionKey};

#[test]
fn entries_of_merged_blocks_are_evicted() {
    let caches = Caches::with_pools_of(1 << 20);
    let part = PartKey {
        group: GroupKey {
            shard: model::ShardId(1),
            generation: model::Generation(1),
        },
        from: LogIndex(0),
        to: None,
        tenant: TenantId::single(),
    };
    let mut catalog = catalog::Catalog::new();
    catalog.open_group(part.group);
    let merged = (BlockId(1), BlockId(2));
    caches.insert(SharedKey(merged), Arc::default());
    caches.insert(CopiesKey(merged), Arc::default());
    caches.insert(UnionKey(1), Arc::default());
    caches.insert(ProbedKey { part, block: merged.0 }, FilterProbe::default());
    caches.keep_only(&CatalogContents {
        view: catalog.view(),
        objects: &Default::default(),
    });
    assert_eq!(caches.usage(Kind::SharedTraces).bytes, 0);
}
