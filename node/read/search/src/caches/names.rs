//! The cache of attribute name lists of open blocks.
//!
//! Building a list reads thousands of index entries (in older blocks, the spans themselves), and autocompletion
//! requests it repeatedly. Most blocks of a tenant have the same names, so equal lists are stored once.
//!
//! Invariants: the cache stays within its capacity. When it is full, it evicts the least recently used list of the
//! tenant that uses the most memory, so a tenant with many names never displaces one with few.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use model::TenantId;
use parking_lot::Mutex;

/// Sorted, distinct names.
pub(crate) type NameList = Arc<[Arc<str>]>;

/// Memory overhead per name: its list slot, reference counts and allocator overhead.
const NAME_BYTES: usize = 48;
const LIST_BYTES: usize = 256;

/// A cached list and the logical time of its last use.
#[derive(Debug)]
pub(crate) struct CachedList {
    names: NameList,
    last_used: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct NameLists {
    bytes_max: usize,
    state: Mutex<State>,
    /// A logical clock that advances with every use.
    clock: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    tenants: HashMap<TenantId, TenantLists>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct TenantLists {
    lists: HashMap<NameList, Arc<CachedList>>,
    bytes: usize,
}

fn bytes_of(list: &[Arc<str>]) -> usize {
    LIST_BYTES + list.iter().map(|name| name.len() + NAME_BYTES).sum::<usize>()
}

impl TenantLists {
    /// Evicts the least recently used list and returns its size in bytes.
    fn evict_oldest(&mut self) -> usize {
        let last_used = |list: &Arc<CachedList>| list.last_used.load(Ordering::Relaxed);
        let oldest = self.lists.values().min_by_key(|list| last_used(list)).map(Arc::clone);
        let bytes = oldest.map_or(0, |oldest| {
            self.lists.remove(&oldest.names);
            bytes_of(&oldest.names)
        });
        self.bytes -= bytes;
        bytes
    }
}

impl NameLists {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX),
            state: Mutex::default(),
            clock: AtomicU64::new(0),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.state.lock().bytes
    }

    /// Caches a tenant's list, or returns the equal list that is cached already. A list larger than the budget is
    /// returned without being cached.
    pub(crate) fn keep(&self, tenant: &TenantId, list: Vec<Arc<str>>) -> (NameList, Weak<CachedList>) {
        let now = self.clock.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.lock();
        let State { tenants, bytes } = &mut *state;
        if let Some(known) = tenants.get(tenant).and_then(|of| of.lists.get(&*list)) {
            known.last_used.store(now, Ordering::Relaxed);
            return (Arc::clone(&known.names), Arc::downgrade(known));
        }
        let (new, names) = (bytes_of(&list), NameList::from(list));
        let cached = Arc::new(CachedList {
            names: Arc::clone(&names),
            last_used: AtomicU64::new(now),
        });
        let weak = Arc::downgrade(&cached);
        if new > self.bytes_max {
            return (names, weak);
        }
        let of = tenants.entry(tenant.clone()).or_default();
        of.lists.insert(Arc::clone(&names), cached);
        of.bytes += new;
        *bytes += new;
        while *bytes > self.bytes_max {
            let largest = tenants.iter_mut().max_by_key(|(_, of)| of.bytes);
            let Some((_, of)) = largest else { break };
            *bytes -= of.evict_oldest();
        }
        tenants.retain(|_, of| !of.lists.is_empty());
        (names, weak)
    }

    /// Returns the list unless it was evicted.
    pub(crate) fn find(&self, known: &Weak<CachedList>) -> Option<NameList> {
        let known = known.upgrade()?;
        known
            .last_used
            .store(self.clock.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
        Some(Arc::clone(&known.names))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(of: &str, count: usize) -> Vec<Arc<str>> {
        (0..count).map(|n| format!("{of}.{n:05}").into()).collect()
    }

    fn tenant(name: &str) -> TenantId {
        TenantId::new(name).unwrap()
    }

    #[test]
    fn blocks_with_the_same_names_share_a_list() {
        let lists = NameLists::new(1 << 20);
        let (first, weak) = lists.keep(&tenant("a"), names("x", 5_000));
        let bytes = lists.bytes();
        let (second, _) = lists.keep(&tenant("a"), names("x", 5_000));
        assert!(Arc::ptr_eq(&first, &second) && lists.bytes() == bytes);
        assert!(Arc::ptr_eq(&lists.find(&weak).unwrap(), &first));
        let (other, _) = lists.keep(&tenant("b"), names("x", 5_000));
        assert!(!Arc::ptr_eq(&first, &other), "nothing is shared between tenants");
    }

    #[test]
    fn the_tenant_with_most_names_is_evicted_first() {
        let one = bytes_of(&names("m0", 1_000));
        let lists = NameLists::new(10 * one as u64);
        let (_, small_list) = lists.keep(&tenant("few"), names("f0", 10));
        let known: Vec<_> = (0..30)
            .map(|n| lists.keep(&tenant("many"), names(&format!("m{n}"), 1_000)).1)
            .collect();
        assert!(lists.bytes() <= 10 * one, "{} of {}", lists.bytes(), 10 * one);
        assert!(lists.find(&small_list).is_some());
        let left: Vec<bool> = known.iter().map(|known| lists.find(known).is_some()).collect();
        assert_eq!(left.iter().filter(|left| **left).count(), 9);
        assert!(left[21..].iter().all(|left| *left), "the oldest lists were evicted");
        // Larger than the whole cache.
        let (list, weak) = lists.keep(&tenant("many"), names("huge", 20_000));
        assert!(list.len() == 20_000 && lists.find(&weak).is_none() && lists.find(&small_list).is_some());
    }
}
