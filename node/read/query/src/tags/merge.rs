//! K-way merge of ascending lists of values.
//!
//! A loser tree: each node of a binary tree records the list that lost there. Taking the smallest entry replays only the
//! nodes above its list: log2(k) comparisons, mostly of two integers.

use super::entry::{Entry, common};

/// A key greater than that of any entry.
const EXHAUSTED: u128 = u128::MAX;

/// Sorted entries and the buffer of their texts.
#[derive(Debug)]
struct List<'a> {
    entries: &'a [Entry],
    texts: &'a [u8],
}

impl<'a> List<'a> {
    /// The sort key of the first entry; see [`Entry::key`].
    #[inline]
    fn key(&self, skipped: usize) -> u128 {
        let first = self.entries.first();
        first.map_or(EXHAUSTED, |first| first.key(first.text(self.texts), skipped))
    }

    fn text(&self) -> &'a [u8] {
        self.entries.first().map_or(&[], |first| first.text(self.texts))
    }
}

/// All entries of several lists with their texts, ascending. Duplicates are not removed.
#[derive(Debug)]
pub struct Merge<'a> {
    lists: Vec<List<'a>>,
    /// The sort key of each list's first entry.
    keys: Vec<u128>,
    /// By tree node; node 0 holds the overall winner.
    losers: Vec<usize>,
    /// The length of the common prefix of all texts.
    common: usize,
}

impl<'a> Merge<'a> {
    pub fn new(lists: impl Iterator<Item = (&'a [Entry], &'a [u8])>) -> Merge<'a> {
        let lists = lists.map(|(entries, texts)| List { entries, texts });
        let lists: Vec<List<'a>> = lists.filter(|list| !list.entries.is_empty()).collect();
        let count = lists.len();
        // A prefix shared by a list's first and last text is shared by all between them.
        let ends = lists.iter().flat_map(|list| {
            let ends = list.entries.first().into_iter().chain(list.entries.last());
            ends.map(|entry| (entry.kind(), entry.text(list.texts)))
        });
        let common = common(ends);
        let mut merge = Merge {
            keys: lists.iter().map(|list| list.key(common)).collect(),
            common,
            losers: vec![0; count.max(1)],
            lists,
        };
        // Node `n` is the parent of `2n` and `2n + 1`; the leaves are the lists.
        let mut winners: Vec<usize> = vec![0; count];
        winners.extend(0..count);
        for node in (1..count).rev() {
            let (one, other) = (winners[2 * node], winners[2 * node + 1]);
            let (winner, loser) = if merge.is_before(one, other) {
                (one, other)
            } else {
                (other, one)
            };
            (winners[node], merge.losers[node]) = (winner, loser);
        }
        merge.losers[0] = winners.get(1).copied().unwrap_or_default();
        merge
    }

    /// Upper bounds of the entries and of their bytes of text.
    pub(super) fn size_bounds(&self) -> (usize, usize) {
        let lists = self.lists.iter();
        lists.fold((0, 0), |(entries, bytes), list| {
            (entries + list.entries.len(), bytes + list.texts.len())
        })
    }

    #[inline]
    fn is_before(&self, one: usize, other: usize) -> bool {
        let keys = (self.keys[one], self.keys[other]);
        // The order of two keys is unpredictable for the branch predictor, but equality is rare.
        if keys.0 == keys.1 {
            return self.lists[one].text() < self.lists[other].text();
        }
        keys.0 < keys.1
    }
}

impl<'a> Iterator for Merge<'a> {
    type Item = (Entry, &'a [u8]);

    fn next(&mut self) -> Option<(Entry, &'a [u8])> {
        let mut winner = self.losers[0];
        let list = self.lists.get_mut(winner)?;
        let (first, rest) = list.entries.split_first()?;
        let taken = (*first, first.text(list.texts));
        list.entries = rest;
        self.keys[winner] = list.key(self.common);
        let mut node = (self.lists.len() + winner) / 2;
        while node > 0 {
            let loser = self.losers[node];
            let (first, second) = if self.is_before(loser, winner) {
                (loser, winner)
            } else {
                (winner, loser)
            };
            self.losers[node] = second;
            winner = first;
            node /= 2;
        }
        self.losers[0] = winner;
        Some(taken)
    }
}
