//! Lists of attribute names that were put together for open blocks.
//!
//! Building a list reads thousands of index entries, in older blocks the spans themselves, and autocompletion asks for
//! it again and again. Most blocks of a tenant have the same names, so that each list is kept once.
//!
//! Invariants: the lists never take more than their budget; when it is full, the tenant whose lists take most of it loses the
//! one that was unused for longest, so that a tenant with few names never pays for another with many.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use model::TenantId;
use parking_lot::Mutex;

/// Names, ascending and each once.
pub(crate) type NameList = Arc<[Arc<str>]>;

/// Memory overhead per name: its list slot, reference counts and allocator overhead.
const NAME_BYTES: usize = 48;
const LIST_BYTES: usize = 256;

/// A list that is kept, with when it was used last.
#[derive(Debug)]
pub(crate) struct CachedList {
    names: NameList,
    used: AtomicU64,
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct NameLists {
    bytes_max: usize,
    kept: Mutex<Kept>,
    /// Counts uses.
    now: AtomicU64,
}

#[derive(Debug, Default)]
struct Kept {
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
    /// Forgets the list that was unused for longest, and says how many bytes it had.
    fn evict_oldest(&mut self) -> usize {
        let used = |list: &Arc<CachedList>| list.used.load(Ordering::Relaxed);
        let oldest = self.lists.values().min_by_key(|list| used(list)).map(Arc::clone);
        let bytes = oldest.map_or(0, |oldest| {
            self.lists.remove(&oldest.names);
            bytes_of(&oldest.names)
        });
        self.bytes -= bytes;
        bytes
    }
}

impl NameLists {
    /// Keeps at most `bytes_max`.
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX),
            kept: Mutex::default(),
            now: AtomicU64::new(0),
        }
    }

    /// Bytes of all lists.
    pub(crate) fn bytes(&self) -> usize {
        self.kept.lock().bytes
    }

    /// Keeps a list of a tenant's, or finds that the same is there already. One that has no room is given back all the same,
    /// and forgotten with its last user.
    pub(crate) fn keep(&self, tenant: &TenantId, list: Vec<Arc<str>>) -> (NameList, Weak<CachedList>) {
        let now = self.now.fetch_add(1, Ordering::Relaxed);
        let mut kept = self.kept.lock();
        let Kept { tenants, bytes } = &mut *kept;
        if let Some(known) = tenants.get(tenant).and_then(|of| of.lists.get(&*list)) {
            known.used.store(now, Ordering::Relaxed);
            return (Arc::clone(&known.names), Arc::downgrade(known));
        }
        let (new, names) = (bytes_of(&list), NameList::from(list));
        let remembered = Arc::new(CachedList {
            names: Arc::clone(&names),
            used: AtomicU64::new(now),
        });
        let weak = Arc::downgrade(&remembered);
        if new > self.bytes_max {
            return (names, weak);
        }
        let of = tenants.entry(tenant.clone()).or_default();
        of.lists.insert(Arc::clone(&names), remembered);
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

    /// A list that was kept, if it still is.
    pub(crate) fn find(&self, known: &Weak<CachedList>) -> Option<NameList> {
        let known = known.upgrade()?;
        known
            .used
            .store(self.now.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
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
    fn a_tenant_with_many_names_forgets_its_own_first() {
        let one = bytes_of(&names("m0", 1_000));
        let lists = NameLists::new(10 * one as u64);
        let (_, of_few) = lists.keep(&tenant("few"), names("f0", 10));
        let known: Vec<_> = (0..30)
            .map(|n| lists.keep(&tenant("many"), names(&format!("m{n}"), 1_000)).1)
            .collect();
        assert!(lists.bytes() <= 10 * one, "{} of {}", lists.bytes(), 10 * one);
        assert!(lists.find(&of_few).is_some());
        let left: Vec<bool> = known.iter().map(|known| lists.find(known).is_some()).collect();
        assert_eq!(left.iter().filter(|left| **left).count(), 9);
        assert!(left[21..].iter().all(|left| *left), "the oldest went");
        // More than there is room for at all.
        let (list, weak) = lists.keep(&tenant("many"), names("huge", 20_000));
        assert!(list.len() == 20_000 && lists.find(&weak).is_none() && lists.find(&of_few).is_some());
    }
}
