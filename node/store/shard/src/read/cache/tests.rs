//! Tests the pools with keys whose value is its own size.

use futures::FutureExt as _;

use super::*;

const CAPACITY: u64 = 1 << 20;
const KIB: usize = 1 << 10;

macro_rules! key {
    ($name:ident, $kind:ident) => {
        #[derive(PartialEq, Eq, Hash)]
        struct $name(u32);

        impl Key for $name {
            type Value = usize;
            const KIND: Kind = Kind::$kind;

            fn heap_bytes(&self, bytes: &usize) -> usize {
                *bytes
            }

            fn is_current(&self, _: &usize, stored: &CatalogContents<'_>) -> bool {
                stored.objects.has(&self.0.to_string())
            }
        }
    };
}

key!(Day, DaySum);
key!(Count, CountSum);
key!(Column, Column);

#[test]
fn equal_keys_of_two_types_have_their_own_values_and_metrics() {
    let caches = Caches::with_pools_of(CAPACITY);
    caches.insert(Day(1), 10 * KIB);
    assert_eq!(caches.get(&Count(1)), None);
    caches.insert(Count(1), 20 * KIB);
    caches.insert(Count(1), 30 * KIB);
    assert_eq!(caches.get(&Day(1)), Some(10 * KIB));
    assert_eq!(caches.peek(&Count(1)), Some(30 * KIB));
    let figures = |usage: Usage| [usage.bytes >> 10, usage.hits, usage.misses];
    assert_eq!(figures(caches.usage(Kind::DaySum)), [10, 1, 1]);
    assert_eq!(figures(caches.usage(Kind::CountSum)), [30, 0, 2]);
    assert_eq!(figures(caches.pool_usage(Pool::Derived)), [40, 1, 3]);
}

#[test]
fn kinds_share_the_capacity_of_their_pool_and_evict_nothing_from_another() {
    let caches = Caches::with_pools_of(CAPACITY);
    caches.insert(Column(0), KIB);
    for number in 0..1_000 {
        caches.insert(Day(number), 10 * KIB);
        caches.insert(Count(number), 10 * KIB);
    }
    caches.insert(Day(1_000), 2 * CAPACITY as usize);
    let bytes = caches.pool_usage(Pool::Derived).bytes;
    assert!((CAPACITY / 2..=CAPACITY).contains(&bytes), "{bytes}");
    assert_eq!(caches.get(&Column(0)), Some(KIB));
}

#[test]
fn one_call_evicts_deleted_data_from_every_pool() {
    let caches = Caches::with_pools_of(CAPACITY);
    for number in [1, 2] {
        caches.insert(Day(number), KIB);
        caches.insert(Column(number), KIB);
    }
    caches.keep_only(&CatalogContents {
        view: catalog::Catalog::new().view(),
        objects: &["2"].into_iter().collect(),
    });
    assert_eq!([1, 2].map(|number| caches.get(&Day(number))), [None, Some(KIB)]);
    assert_eq!([1, 2].map(|number| caches.get(&Column(number))), [None, Some(KIB)]);
}

#[test]
fn a_reservation_displaces_entries_up_to_its_share_of_the_pool() {
    let caches = Caches::with_pools_of(CAPACITY);
    let fill = || (0..1_000).for_each(|number| caches.insert(Day(number), 10 * KIB));
    fill();
    let mut reservation = caches.reserve(Kind::LiveCounter);
    for kib in [100, 400] {
        assert!(reservation.resize(kib * KIB));
        assert!(caches.pool_usage(Pool::Derived).bytes <= CAPACITY);
    }
    assert!(!caches.reserve(Kind::LiveCounter).resize(400 * KIB));
    fill();
    assert_eq!(caches.usage(Kind::LiveCounter).bytes, 400 << 10);
    assert!(caches.pool_usage(Pool::Derived).bytes <= CAPACITY);

    drop(reservation);
    assert_eq!(caches.usage(Kind::LiveCounter).bytes, 0);
    assert!(caches.reserve(Kind::LiveCounter).resize(400 * KIB));
}

#[tokio::test]
async fn concurrent_callers_share_a_load_unless_it_fails() {
    let caches = Caches::with_pools_of(CAPACITY);
    assert_eq!(caches.get_or_load(Day(1), async { Err("away") }).await, Err("away"));
    let vacancy = caches.get_or_vacancy(Day(1)).await.unwrap_err();
    let mut waiting = Box::pin(caches.get_or_load(Day(1), async { Err("loaded twice") }));
    assert_eq!(waiting.as_mut().now_or_never(), None);
    vacancy.insert(KIB);
    assert_eq!(waiting.await, Ok(KIB));
}
