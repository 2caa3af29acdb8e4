//! Groups values by key with a counting sort. A list for each of thousands of keys would cost a cache miss for every value.

use std::hash::Hash;
use std::ops::Range;

use hashbrown::HashMap;

#[derive(Debug, Default)]
pub struct Grouping<K, V> {
    numbers: HashMap<K, u32>,
    /// Parallel to `values`: the number of each one's key.
    keys: Vec<u32>,
    values: Vec<V>,
}

impl<K: Eq + Hash + Copy, V: Copy> Grouping<K, V> {
    #[inline]
    pub fn push(&mut self, key: K, value: V) {
        let next = self.numbers.len() as u32;
        self.keys.push(*self.numbers.entry(key).or_insert(next));
        self.values.push(value);
    }

    /// The keys in no order, each with the positions of its values.
    pub fn finish(self) -> (Vec<(K, Range<usize>)>, Vec<V>) {
        self.grouped(|_| true)
    }

    /// [`Grouping::finish`] for the wanted keys that have values.
    pub fn grouped(&self, is_wanted: impl Fn(&K) -> bool) -> (Vec<(K, Range<usize>)>, Vec<V>) {
        let mut ranges = vec![None; self.numbers.len()];
        let wanted = Vec::from_iter(self.numbers.iter().filter(|(key, _)| is_wanted(key)));
        for (_, number) in &wanted {
            ranges[**number as usize] = Some(Range::<usize>::default());
        }
        for key in &self.keys {
            if let Some(range) = &mut ranges[*key as usize] {
                range.end += 1;
            }
        }
        let mut count = 0;
        for range in ranges.iter_mut().flatten() {
            count += std::mem::replace(range, count..count).end;
        }
        let mut sorted = self.values[..count].to_vec();
        for (key, value) in self.keys.iter().zip(&self.values) {
            if let Some(range) = &mut ranges[*key as usize] {
                sorted[range.end] = *value;
                range.end += 1;
            }
        }
        let groups = wanted.into_iter().filter_map(|(key, number)| {
            let range = ranges[*number as usize].take()?;
            (!range.is_empty()).then_some((*key, range))
        });
        (groups.collect(), sorted)
    }

    /// Replaces each value, or removes it.
    pub(crate) fn filter_map(&mut self, change: impl Fn(V) -> Option<V>) {
        let mut kept = 0;
        for at in 0..self.values.len() {
            if let Some(value) = change(self.values[at]) {
                self.keys[kept] = self.keys[at];
                self.values[kept] = value;
                kept += 1;
            }
        }
        self.keys.truncate(kept);
        self.values.truncate(kept);
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.keys.shrink_to_fit();
        self.values.shrink_to_fit();
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.numbers.allocation_size()
            + self.keys.capacity() * size_of::<u32>()
            + self.values.capacity() * size_of::<V>()
    }
}
