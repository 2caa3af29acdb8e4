//! Tests of `vivace_search::caches::names`.

use model::TenantId;
use shard::read::cache::Caches;
use std::sync::Arc;
use vivace_search::caches::names::keep;

#[test]
fn only_equal_lists_of_one_tenant_are_shared() {
    let caches = Caches::with_pools_of(1 << 20);
    let list =
        |tenant: &str, names: [&str; 2]| keep(&caches, &TenantId::new(tenant).unwrap(), names.map(Arc::from).into()).1;
    let first = list("a", ["x", "yz"]);
    assert!(Arc::ptr_eq(&first, &list("a", ["x", "yz"])));
    assert!(!Arc::ptr_eq(&first, &list("a", ["xy", "z"])));
    assert!(!Arc::ptr_eq(&first, &list("b", ["x", "yz"])));
}
