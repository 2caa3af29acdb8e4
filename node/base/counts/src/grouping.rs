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

impl<K: Eq + Hash, V: Copy> Grouping<K, V> {
    #[inline]
    pub fn push(&mut self, key: K, value: V) {
        let next = self.numbers.len() as u32;
        self.keys.push(*self.numbers.entry(key).or_insert(next));
        self.values.push(value);
    }

    /// The keys in no order, each with the positions of its values.
    pub fn finish(self) -> (Vec<(K, Range<usize>)>, Vec<V>) {
        let (mut ranges, mut start) = (vec![Range::<usize>::default(); self.numbers.len()], 0_usize);
        self.keys.iter().for_each(|key| ranges[*key as usize].end += 1);
        for range in &mut ranges {
            start += std::mem::replace(range, start..start).end;
        }
        let mut sorted = self.values.clone();
        for (key, value) in self.keys.into_iter().zip(self.values) {
            let range = &mut ranges[key as usize];
            sorted[range.end] = value;
            range.end += 1;
        }
        let keys = self
            .numbers
            .into_iter()
            .map(|(key, number)| (key, ranges[number as usize].clone()));
        (keys.collect(), sorted)
    }
}
