//! Caches the lists of attribute names of open blocks.
//!
//! Building a list reads thousands of index entries (in older blocks, the spans themselves), and autocompletion
//! requests it repeatedly. Most blocks of a tenant have the same names, so a list is keyed by its content and stored once.

use std::sync::Arc;

use model::TenantId;
use shard::read::cache::{Caches, CatalogContents, Key, Kind};
use twox_hash::XxHash3_128;

/// Sorted, distinct names.
pub(crate) type NameList = Arc<[Arc<str>]>;

/// Memory overhead per name: its list slot, reference counts and allocator overhead.
const NAME_BYTES: usize = 48;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct NameListKey {
    tenant: TenantId,
    hash: u128,
}

impl Key for NameListKey {
    type Value = NameList;
    const KIND: Kind = Kind::AttributeNames;

    fn heap_bytes(&self, names: &Self::Value) -> usize {
        names.iter().map(|name| name.len() + NAME_BYTES).sum()
    }

    fn is_current(&self, _: &Self::Value, _: &CatalogContents<'_>) -> bool {
        // The key does not name the blocks that have these names. A list that is still in use is built again.
        false
    }
}

/// Caches a tenant's list, or returns the equal list that is cached already.
pub fn keep(caches: &Caches, tenant: &TenantId, names: Vec<Arc<str>>) -> (NameListKey, NameList) {
    let mut hasher = XxHash3_128::new();
    for name in &names {
        hasher.write(&name.len().to_le_bytes());
        hasher.write(name.as_bytes());
    }
    let key = NameListKey {
        tenant: tenant.clone(),
        hash: hasher.finish_128(),
    };
    let list = caches.get(&key).unwrap_or_else(|| {
        let list = NameList::from(names);
        caches.insert(key.clone(), Arc::clone(&list));
        list
    });
    (key, list)
}
