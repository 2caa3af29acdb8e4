//! The node's caches in memory: four [pools](Pool), each with one capacity, which hold entries of many [kinds](Kind).
//!
//! A module that caches something defines a [`Key`], whose type determines the value, the kind and so the pool.
//!
//! Invariants:
//! - A pool never exceeds its capacity, including its [`Reservation`]s.
//! - A key names a tenant, or a block or stored range, whose tenant is checked when it is opened. It has all else that its value
//!   depends on, so no entry goes stale.
//! - [`Caches::keep_only`] is the only invalidation. It removes everything that was derived from a replaced or deleted block.
//! - Any entry may be evicted at any time, so no answer may depend on a hit.
//!
//! Out of scope: stored bytes on the node's disk ([`crate::store::disk_cache`]).

mod kinds;

use std::any::{Any, TypeId};
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use catalog::{CatalogView, ObjectId};
use model::BlockId;
use quick_cache::sync::{Cache, PlaceholderGuard};
use quick_cache::{DefaultHashBuilder, Equivalent, Lifecycle, OptionsBuilder, Weighter};

pub use self::kinds::{Kind, Pool};
use crate::store::range_cache::Objects;

/// Memory overhead per entry: its slot, and the headers of its allocations.
const ENTRY_BYTES: usize = 192;
/// Estimates the number of entries, which bounds how many evicted keys a pool remembers.
const TYPICAL_BYTES: u64 = 32 << 10;
/// The most of a pool that reservations may take. A live table without its counter is scanned by every reader.
const RESERVED_PERCENT: u64 = 75;

/// The key of one kind of entry.
pub trait Key: Hash + Eq + Send + Sync + 'static {
    /// Cloned by every hit.
    type Value: Clone + Send + Sync + 'static;
    const KIND: Kind;

    /// The heap memory of this key and its value.
    fn heap_bytes(&self, value: &Self::Value) -> usize;

    /// Whether all data from which the entry was derived is still stored.
    fn is_current(&self, value: &Self::Value, stored: &CatalogContents<'_>) -> bool;
}

/// The blocks and objects that the catalog names.
#[derive(Debug, Clone, Copy)]
pub struct CatalogContents<'a> {
    pub view: &'a CatalogView,
    pub objects: &'a Objects,
}

impl CatalogContents<'_> {
    pub fn has_block(&self, id: BlockId) -> bool {
        self.view.block(id).is_some()
    }

    /// False for an object that waits for its deletion.
    pub fn has_object(&self, id: ObjectId) -> bool {
        self.view.knows_object(id) && !self.view.is_pending(id)
    }
}

/// The use of the cache by one kind of entry, or by several.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    pub bytes: u64,
    pub hits: u64,
    /// Values that had to be read or computed.
    pub misses: u64,
}

#[derive(Debug, Default)]
struct Counters {
    bytes: AtomicU64,
    hits: AtomicU64,
    misses: AtomicU64,
}

/// A [`Key`] of any type.
trait AnyKey: Any + Send + Sync {
    fn hash_into(&self, state: &mut dyn Hasher);
    fn equals(&self, other: &dyn Any) -> bool;
    fn keeps(&self, entry: &Entry, stored: &CatalogContents<'_>) -> bool;
}

impl<K: Key> AnyKey for K {
    fn hash_into(&self, mut state: &mut dyn Hasher) {
        (TypeId::of::<K>(), self).hash(&mut state);
    }

    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }

    fn keeps(&self, entry: &Entry, stored: &CatalogContents<'_>) -> bool {
        self.is_current(entry.value::<K>(), stored)
    }
}

#[derive(Clone)]
struct OwnedKey(Arc<dyn AnyKey>);

/// Looks up an [`OwnedKey`] without an allocation.
struct BorrowedKey<'a>(&'a dyn AnyKey);

impl Hash for OwnedKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash_into(state);
    }
}

impl Hash for BorrowedKey<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash_into(state);
    }
}

impl PartialEq for OwnedKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.equals(&*other.0)
    }
}

impl Eq for OwnedKey {}

impl Equivalent<OwnedKey> for BorrowedKey<'_> {
    fn equivalent(&self, other: &OwnedKey) -> bool {
        self.0.equals(&*other.0)
    }
}

/// A value, which counts towards the bytes of its kind while it lives.
struct Entry {
    value: Box<dyn Any + Send + Sync>,
    bytes: u64,
    is_pinned: bool,
    counters: Arc<Counters>,
}

impl Entry {
    fn new(value: impl Any + Send + Sync, bytes: usize, counters: &Arc<Counters>) -> Self {
        counters.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        Self {
            value: Box::new(value),
            bytes: bytes as u64,
            is_pinned: false,
            counters: Arc::clone(counters),
        }
    }

    fn value<K: Key>(&self) -> &K::Value {
        self.value.downcast_ref().expect("a key's type determines its value's")
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.counters.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Weighs entries by their bytes, and keeps reservations from being evicted.
#[derive(Clone)]
struct Policy;

impl Weighter<OwnedKey, Arc<Entry>> for Policy {
    fn weight(&self, _: &OwnedKey, entry: &Arc<Entry>) -> u64 {
        entry.bytes
    }
}

impl Lifecycle<OwnedKey, Arc<Entry>> for Policy {
    /// Evicted entries, which are freed once the pool has released its lock.
    type RequestState = Vec<Arc<Entry>>;

    fn is_pinned(&self, _: &OwnedKey, entry: &Arc<Entry>) -> bool {
        entry.is_pinned
    }

    fn on_evict(&self, evicted: &mut Self::RequestState, _: OwnedKey, entry: Arc<Entry>) {
        evicted.push(entry);
    }
}

type Entries = Cache<OwnedKey, Arc<Entry>, Policy, DefaultHashBuilder, Policy>;

pub struct Caches {
    pools: [Entries; Pool::ALL.len()],
    /// By pool: the bytes of its reservations.
    reserved: [AtomicU64; Pool::ALL.len()],
    reservations: AtomicU64,
    counters: [Arc<Counters>; Kind::ALL.len()],
}

impl std::fmt::Debug for Caches {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Caches").finish_non_exhaustive()
    }
}

impl Caches {
    pub fn new(capacity_of: impl Fn(Pool) -> u64) -> Arc<Self> {
        let entries = |pool: Pool| {
            let capacity = capacity_of(pool);
            let options = OptionsBuilder::new()
                // An entry has to fit into one shard, and a filter or a sum may take much of its pool.
                .shards(1)
                .weight_capacity(capacity)
                .hot_allocation(pool.protected_share())
                .estimated_items_capacity((capacity / TYPICAL_BYTES).max(256) as usize)
                .build()
                .expect("both capacities are set");
            Cache::with_options(options, Policy, DefaultHashBuilder::default(), Policy)
        };
        Arc::new(Self {
            pools: Pool::ALL.map(entries),
            reserved: Default::default(),
            reservations: AtomicU64::new(0),
            counters: std::array::from_fn(|_| Arc::default()),
        })
    }

    /// Gives each pool the same capacity.
    pub fn with_pools_of(capacity: u64) -> Arc<Self> {
        Self::new(|_| capacity)
    }

    fn pool_of(&self, kind: Kind) -> &Entries {
        &self.pools[kind.pool() as usize]
    }

    pub fn get<K: Key>(&self, key: &K) -> Option<K::Value> {
        self.pool_of(K::KIND)
            .get(&BorrowedKey(key))
            .map(|entry| self.hit::<K>(&entry))
    }

    /// [`Caches::get`] that counts no hit and does not affect eviction.
    pub fn peek<K: Key>(&self, key: &K) -> Option<K::Value> {
        let entry = self.pool_of(K::KIND).peek(&BorrowedKey(key))?;
        Some(entry.value::<K>().clone())
    }

    /// Replaces any value of this key.
    pub fn insert<K: Key>(&self, key: K, value: K::Value) {
        let entry = self.miss(&key, value);
        self.pool_of(K::KIND).insert(OwnedKey(Arc::new(key)), entry);
    }

    /// The cached value, or that of a concurrent caller who is loading it. Otherwise this caller has to load it.
    ///
    /// Cancel: when a vacancy is dropped, a waiting caller gets it.
    pub async fn get_or_vacancy<K: Key>(&self, key: K) -> Result<K::Value, Vacancy<'_, K>> {
        let key = Arc::new(key);
        let owned = OwnedKey(Arc::clone(&key) as _);
        match self.pool_of(K::KIND).get_value_or_guard_async(&owned).await {
            Ok(entry) => Ok(self.hit::<K>(&entry)),
            Err(guard) => Err(Vacancy {
                caches: self,
                key,
                guard,
            }),
        }
    }

    /// The cached value, or else that of `load`, which concurrent callers share. An error is not cached.
    pub async fn get_or_load<K: Key, E>(
        &self,
        key: K,
        load: impl Future<Output = Result<K::Value, E>>,
    ) -> Result<K::Value, E> {
        let vacancy = match self.get_or_vacancy(key).await {
            Ok(value) => return Ok(value),
            Err(vacancy) => vacancy,
        };
        load.await.inspect(|value| vacancy.insert(value.clone()))
    }

    pub fn remove<K: Key>(&self, key: &K) {
        self.pool_of(K::KIND).remove(&BorrowedKey(key));
    }

    fn hit<K: Key>(&self, entry: &Entry) -> K::Value {
        self.counters[K::KIND as usize].hits.fetch_add(1, Ordering::Relaxed);
        entry.value::<K>().clone()
    }

    fn miss<K: Key>(&self, key: &K, value: K::Value) -> Arc<Entry> {
        let counters = &self.counters[K::KIND as usize];
        counters.misses.fetch_add(1, Ordering::Relaxed);
        let bytes = ENTRY_BYTES + size_of::<K>() + size_of::<K::Value>() + key.heap_bytes(&value);
        Arc::new(Entry::new(value, bytes, counters))
    }

    /// Evicts every entry that was derived from data that is no longer stored. A query that still reads such data loads it again, and
    /// the next call evicts that.
    pub fn keep_only(&self, stored: &CatalogContents<'_>) {
        for pool in &self.pools {
            pool.retain(|key, entry| key.0.keeps(entry, stored));
        }
    }

    /// A reservation of no bytes.
    pub fn reserve(self: &Arc<Self>, kind: Kind) -> Reservation {
        Reservation {
            caches: Arc::clone(self),
            kind,
            number: ReservationNumber(self.reservations.fetch_add(1, Ordering::Relaxed)),
            bytes: 0,
        }
    }

    pub fn capacity(&self, pool: Pool) -> u64 {
        self.pools[pool as usize].capacity()
    }

    pub fn usage(&self, kind: Kind) -> Usage {
        self.usage_where(|other| other == kind)
    }

    pub fn pool_usage(&self, pool: Pool) -> Usage {
        self.usage_where(|kind| kind.pool() == pool)
    }

    fn usage_where(&self, is_counted: impl Fn(Kind) -> bool) -> Usage {
        let mut usage = Usage::default();
        for kind in Kind::ALL.iter().filter(|kind| is_counted(**kind)) {
            let counters = &self.counters[*kind as usize];
            usage.bytes += counters.bytes.load(Ordering::Relaxed);
            usage.hits += counters.hits.load(Ordering::Relaxed);
            usage.misses += counters.misses.load(Ordering::Relaxed);
        }
        usage
    }
}

/// The right to load a missing value, for which other callers wait.
pub struct Vacancy<'a, K> {
    caches: &'a Caches,
    key: Arc<K>,
    guard: PlaceholderGuard<'a, OwnedKey, Arc<Entry>, Policy, DefaultHashBuilder, Policy>,
}

impl<K> std::fmt::Debug for Vacancy<'_, K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Vacancy").finish_non_exhaustive()
    }
}

impl<K: Key> Vacancy<'_, K> {
    pub fn insert(self, value: K::Value) {
        // This fails only if the key was inserted or removed meanwhile.
        _ = self.guard.insert(self.caches.miss(&*self.key, value));
    }
}

/// Room in a pool for a value that lives elsewhere, and so cannot be evicted. Dropping it frees the room.
#[derive(Debug)]
pub struct Reservation {
    caches: Arc<Caches>,
    kind: Kind,
    number: ReservationNumber,
    bytes: u64,
}

/// The key of the pinned entry that has a reservation's weight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ReservationNumber(u64);

impl AnyKey for ReservationNumber {
    fn hash_into(&self, mut state: &mut dyn Hasher) {
        self.hash(&mut state);
    }

    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }

    fn keeps(&self, _: &Entry, _: &CatalogContents<'_>) -> bool {
        true
    }
}

impl Reservation {
    /// Evicts entries to make room. False, and without effect, if the pool's reservations would exceed their share of it.
    pub fn resize(&mut self, bytes: usize) -> bool {
        let pool = self.caches.pool_of(self.kind);
        let total_max = pool.capacity() * RESERVED_PERCENT / 100;
        let resized = |total: u64| Some(total - self.bytes + bytes as u64).filter(|total| *total <= total_max);
        let total = &self.caches.reserved[self.kind.pool() as usize];
        if total.try_update(Ordering::Relaxed, Ordering::Relaxed, resized).is_err() {
            return false;
        }
        self.bytes = bytes as u64;
        if bytes == 0 {
            pool.remove(&BorrowedKey(&self.number));
        } else {
            let mut entry = Entry::new((), bytes, &self.caches.counters[self.kind as usize]);
            entry.is_pinned = true;
            pool.insert(OwnedKey(Arc::new(self.number)), Arc::new(entry));
        }
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests;
