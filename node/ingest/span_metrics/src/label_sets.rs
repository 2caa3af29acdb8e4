//! The cardinality limit: one metric family's label sets and their counters, admitted up to a limit and expired when
//! idle.
//!
//! Label sets beyond the limit are counted in one overflow set per service, so that sums by service stay right.
//! Invariants:
//! - an admitted set stays until it is stale, regardless of newer sets;
//! - every increment is counted in exactly one set.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::{DefaultHashBuilder, HashMap};

use crate::memory::{Budgets, Reservation};
use crate::page_text::PageText;
use crate::series::{Labels, Series, Value};

/// Label that marks an overflow set.
const OVERFLOW: &str = "metric_overflow";
/// Maximum number of services with an overflow set of their own. Further services share one set without a service
/// label.
const OVERFLOW_SERVICES_MAX: usize = 5000;
/// The maximum number of distinct overflowed label sets that are tracked, to report their count.
const OVERFLOWED_MAX: usize = 100_000;
/// A set's overhead besides its labels and values: map entries and allocations.
const SET_BYTES: usize = 160;

/// The current wall-clock and monotonic time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    pub unix_ms: u64,
    pub monotonic: Duration,
}

/// When a series started and when it was first collected. Its first samples are 0, so that `increase()` includes its
/// first increments.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SeriesStart {
    pub(crate) started_ms: u64,
    first_seen: Option<Duration>,
}

impl SeriesStart {
    pub(crate) fn new(now: Now) -> Self {
        // The series must start before the spans counted at this moment.
        let started_ms = now.unix_ms.saturating_sub(1);
        Self {
            started_ms,
            first_seen: None,
        }
    }

    /// Whether the series shows 0 in a sample taken now.
    pub(crate) fn is_zero(&mut self, now: Now, interval: Duration) -> bool {
        let first = *self.first_seen.get_or_insert(now.monotonic);
        // Allows for jitter in the sampling times.
        now.monotonic.saturating_sub(first) < interval * 9 / 10
    }

    /// The later of this set's start and that of `part`, a metric that was reset in all sets at once.
    pub(crate) fn latest<'a>(&'a mut self, part: &'a mut Option<Self>) -> &'a mut Self {
        match part {
            Some(part) if part.started_ms > self.started_ms => part,
            _ => self,
        }
    }
}

/// A label set's size, excluding its labels.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SetSize {
    /// Heap bytes of the value.
    pub(crate) heap: usize,
    pub(crate) text: PageText,
}

/// One label set and its counters.
#[derive(Debug)]
pub(crate) struct Set<V> {
    pub(crate) labels: Labels,
    pub(crate) start: SeriesStart,
    pub(crate) value: V,
    /// The time of the last increment.
    last_seen: Duration,
    is_overflow: bool,
    memory: Reservation,
    page: Reservation,
}

/// Identifies a set until [`LabelSets::version`] changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SetId(u32);

#[derive(Debug)]
pub(crate) struct LabelSets<V> {
    /// The label that overflow sets keep.
    service: &'static str,
    budgets: Budgets,
    sets: Vec<Set<V>>,
    index: HashMap<Labels, u32>,
    overflow_sets: usize,
    /// Hashes of label sets in overflow, by the service, and when they were last seen.
    overflowed: HashMap<Option<Arc<str>>, HashMap<u64, Duration>>,
    overflowed_count: usize,
    hasher: DefaultHashBuilder,
    version: u64,
}

impl<V> LabelSets<V> {
    pub(crate) fn new(service: &'static str, budgets: &Budgets) -> Self {
        Self {
            service,
            budgets: budgets.clone(),
            sets: Vec::new(),
            index: HashMap::new(),
            overflow_sets: 0,
            overflowed: HashMap::new(),
            overflowed_count: 0,
            hasher: DefaultHashBuilder::default(),
            version: 0,
        }
    }

    /// Changes whenever a [`SetId`] may have become invalid.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Sets that were admitted.
    pub(crate) fn admitted(&self) -> usize {
        self.sets.len() - self.overflow_sets
    }

    /// The set with these labels, or the overflow set that replaces it. `size` is the size of a new set.
    pub(crate) fn admit(
        &mut self,
        labels: Labels,
        sets_max: usize,
        size: SetSize,
        now: Now,
        new_value: impl Fn() -> V,
    ) -> SetId {
        if let Some(position) = self.index.get(&labels) {
            return SetId(*position);
        }
        if self.admitted() < sets_max
            && let Some(memory) = self.budgets.memory.try_reserve(Self::bytes(&labels, size))
            && let Some(page) = self.budgets.page.try_reserve(size.text.with(&labels))
        {
            return self.insert(labels, (memory, page), false, now, new_value());
        }
        let service = self.note_overflow(&labels, now);
        let mut pairs = vec![(Arc::from(OVERFLOW), Arc::from("true"))];
        pairs.extend(service.map(|service| (Arc::from(self.service), service)));
        let labels = Labels::new(pairs);
        if let Some(position) = self.index.get(&labels) {
            return SetId(*position);
        }
        let memory = self.budgets.memory.force_reserve(Self::bytes(&labels, size));
        let page = self.budgets.page.force_reserve(size.text.with(&labels));
        self.insert(labels, (memory, page), true, now, new_value())
    }

    /// A set's memory usage.
    fn bytes(labels: &Labels, size: SetSize) -> usize {
        SET_BYTES + size_of::<Set<V>>() + labels.heap_bytes() + size.heap
    }

    fn insert(
        &mut self,
        labels: Labels,
        (memory, page): (Reservation, Reservation),
        is_overflow: bool,
        now: Now,
        value: V,
    ) -> SetId {
        let position = u32::try_from(self.sets.len()).expect("the number of label sets is bounded");
        self.overflow_sets += usize::from(is_overflow);
        self.index.insert(labels.clone(), position);
        self.sets.push(Set {
            labels,
            start: SeriesStart::new(now),
            value,
            last_seen: now.monotonic,
            is_overflow,
            memory,
            page,
        });
        SetId(position)
    }

    /// Records a label set that is not admitted. Returns the service under which it is counted.
    fn note_overflow(&mut self, labels: &Labels, now: Now) -> Option<Arc<str>> {
        let mut service = labels.value(self.service);
        if service.is_some()
            && !self.overflowed.contains_key(&service)
            && (self.overflowed.len() >= OVERFLOW_SERVICES_MAX || !self.budgets.page.fits())
        {
            service = None;
        }
        let hash = self.hasher.hash_one(labels);
        let last_seen_by_hash = self.overflowed.entry(service.clone()).or_default();
        if let Some(last_seen) = last_seen_by_hash.get_mut(&hash) {
            *last_seen = now.monotonic;
        } else if self.overflowed_count < OVERFLOWED_MAX {
            last_seen_by_hash.insert(hash, now.monotonic);
            self.overflowed_count += 1;
        }
        service
    }

    /// Marks a set as active and returns its value.
    #[inline]
    pub(crate) fn count(&mut self, id: SetId, now: Now) -> Option<&mut V> {
        let set = self.sets.get_mut(id.0 as usize)?;
        set.last_seen = now.monotonic;
        Some(&mut set.value)
    }

    /// A set's value, without marking the set as active. Call [`Self::count`] once after a batch of increments, or the
    /// set expires.
    #[inline]
    pub(crate) fn value_mut(&mut self, id: SetId) -> Option<&mut V> {
        self.sets.get_mut(id.0 as usize).map(|set| &mut set.value)
    }

    /// Expires the sets that had no increments for `stale_after`.
    pub(crate) fn expire(&mut self, now: Now, stale_after: Duration) {
        let is_fresh = |last_seen: Duration| now.monotonic.saturating_sub(last_seen) < stale_after;
        self.overflowed.retain(|_, last_seen_by_hash| {
            last_seen_by_hash.retain(|_, last_seen| is_fresh(*last_seen));
            !last_seen_by_hash.is_empty()
        });
        self.overflowed_count = self.overflowed.values().map(HashMap::len).sum();
        if self.sets.iter().all(|set| is_fresh(set.last_seen)) {
            return;
        }
        self.sets.retain(|set| is_fresh(set.last_seen));
        self.reindex();
    }

    /// Changes all values, each of which has `size` afterwards. Sets that no longer fit the budgets are removed.
    pub(crate) fn change_values(&mut self, size: SetSize, change: impl Fn(&mut V)) {
        self.sets.retain_mut(|set| {
            change(&mut set.value);
            let fits = set.memory.change(Self::bytes(&set.labels, size));
            fits & set.page.change(size.text.with(&set.labels)) || set.is_overflow
        });
        self.reindex();
    }

    /// Invalidates the ids of sets after some were removed.
    fn reindex(&mut self) {
        self.overflow_sets = self.sets.iter().filter(|set| set.is_overflow).count();
        self.index = (0..)
            .zip(&self.sets)
            .map(|(at, set)| (set.labels.clone(), at))
            .collect();
        self.version += 1;
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Set<V>> {
        self.sets.iter_mut()
    }

    /// How many label sets are in overflow, by service.
    pub(crate) fn overflowed(&self) -> impl Iterator<Item = (Option<&Arc<str>>, usize)> {
        self.overflowed
            .iter()
            .map(|(service, last_seen_by_hash)| (service.as_ref(), last_seen_by_hash.len()))
    }
}

/// Sets of an info metric: a gauge that is always 1, and whose labels are the information.
impl LabelSets<()> {
    pub(crate) fn admit_info(&mut self, metric: &str, labels: Labels, sets_max: usize, now: Now) -> SetId {
        let text = PageText::default().single(metric);
        self.admit(labels, sets_max, SetSize { heap: 0, text }, now, || ())
    }

    pub(crate) fn collect_info(&self, metric: &Arc<str>, now: Now, out: &mut Vec<Series>) {
        let series = |set: &Set<()>| Series::new(metric, &set.labels, now.unix_ms, Value::Gauge(1.0));
        out.extend(self.sets.iter().map(series));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Memory;

    fn budgets(memory: Arc<Memory>) -> Budgets {
        Budgets {
            memory,
            page: Memory::new(usize::MAX),
        }
    }

    fn at(seconds: u64) -> Now {
        Now {
            unix_ms: seconds * 1000,
            monotonic: Duration::from_secs(seconds),
        }
    }

    fn labels(service: u64, name: u64) -> Labels {
        let pair = |name: &str, value: String| (Arc::from(name), Arc::from(value));
        Labels::new(vec![
            pair("service", service.to_string()),
            pair("span_name", name.to_string()),
        ])
    }

    struct Fixture(LabelSets<u64>, usize);

    impl Fixture {
        fn add(&mut self, labels: Labels, now: Now) {
            let id = self.0.admit(labels, self.1, SetSize::default(), now, || 0);
            *self.0.count(id, now).unwrap() += 1;
        }

        /// Values by service and span name. The name of an overflow set is `-`.
        fn values(&mut self) -> Vec<(String, String, u64)> {
            let text = |labels: &Labels, name| labels.get(name).unwrap_or("-").to_owned();
            let values = self.0.iter_mut().map(|set| {
                let labels = &set.labels;
                (text(labels, "service"), text(labels, "span_name"), set.value)
            });
            let mut values: Vec<_> = values.collect();
            values.sort();
            values
        }
    }

    fn fixture(sets_max: usize) -> Fixture {
        Fixture(LabelSets::new("service", &budgets(Memory::new(usize::MAX))), sets_max)
    }

    #[test]
    fn label_sets_over_the_limit_are_counted_in_their_services_overflow_set() {
        let mut fixture = fixture(2);
        for (service, name) in [(1, 1), (1, 2), (1, 3), (2, 1), (1, 3), (1, 4), (1, 1)] {
            fixture.add(labels(service, name), at(0));
        }
        let row = |service: &str, name: &str, count| (service.to_owned(), name.to_owned(), count);
        let expected = [row("1", "-", 3), row("1", "1", 2), row("1", "2", 1), row("2", "-", 1)];
        assert_eq!(fixture.values(), expected);
        let mut overflowed: Vec<_> = fixture
            .0
            .overflowed()
            .map(|(service, sets)| (service.cloned(), sets))
            .collect();
        overflowed.sort();
        assert_eq!(overflowed, [(Some("1".into()), 2), (Some("2".into()), 1)]);
    }

    #[test]
    fn overflow_services_are_bounded() {
        let mut fixture = fixture(0);
        for service in 0..OVERFLOW_SERVICES_MAX as u64 + 5 {
            fixture.add(labels(service, 0), at(0));
        }
        let values = fixture.values();
        assert_eq!(values.len(), OVERFLOW_SERVICES_MAX + 1);
        assert_eq!(values[0], ("-".to_owned(), "-".to_owned(), 5));
    }

    #[test]
    fn memory_limits_label_sets_and_is_released() {
        let memory = Memory::new(2000);
        let mut sets = LabelSets::new("service", &budgets(Arc::clone(&memory)));
        for name in 0..100 {
            sets.admit(labels(1, name), usize::MAX, SetSize::default(), at(0), || ());
        }
        assert!((1..10).contains(&sets.admitted()), "{}", sets.admitted());
        sets.expire(at(10), Duration::from_secs(10));
        assert_eq!((sets.admitted(), memory.bytes()), (0, 0));
    }

    #[test]
    fn sets_are_evicted_when_grown_values_exceed_the_memory_budget() {
        let memory = Memory::new(80_000);
        let mut sets = LabelSets::new("service", &budgets(Arc::clone(&memory)));
        for name in 0..50 {
            sets.admit(labels(1, name), usize::MAX, SetSize::default(), at(0), || ());
        }
        sets.change_values(SetSize::default(), |_| {});
        assert_eq!(sets.admitted(), 50);
        let larger = SetSize {
            heap: 10_000,
            ..SetSize::default()
        };
        sets.change_values(larger, |_| {});
        assert!((1..10).contains(&sets.admitted()), "{}", sets.admitted());
        assert!(memory.bytes() <= 70_000);
    }

    #[test]
    fn expired_sets_free_capacity() {
        let mut fixture = fixture(1);
        let stale_after = Duration::from_secs(60);
        fixture.add(labels(1, 1), at(0));
        fixture.add(labels(1, 2), at(59));
        let version = fixture.0.version();
        fixture.0.expire(at(59), stale_after);
        assert_eq!(fixture.0.version(), version);
        fixture.0.expire(at(60), stale_after);
        assert_ne!(fixture.0.version(), version);
        fixture.add(labels(1, 2), at(60));
        let values = fixture.values();
        assert_eq!(values.len(), 2, "{values:?}");
        assert_eq!(values[1], ("1".to_owned(), "2".to_owned(), 1));
    }

    #[test]
    fn a_series_begins_with_one_interval_of_zeros() {
        let interval = Duration::from_secs(15);
        let mut start = SeriesStart::new(at(100));
        let values: Vec<bool> = [107, 110, 122, 137].map(|now| start.is_zero(at(now), interval)).into();
        assert_eq!(values, [true, true, false, false]);
        assert_eq!(start.started_ms, 99_999);
    }
}
