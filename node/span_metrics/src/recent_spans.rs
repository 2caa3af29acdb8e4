//! Spans of one shard that came lately, to find every parent and child that belong together.
//!
//! A span is only appended when it comes. Parents are looked for when the metrics are read, and when there are many
//! spans: all at once, in an index that lives no longer than that. Invariants:
//! - a parent and its child meet if they came within the wait of each other, in whichever order;
//! - a child meets its parent once, and a span that came twice counts as one;
//! - where client and server have the same id, as Zipkin's do, the client is the server's parent, and further children are the
//!   server's;
//! - a span that ends its time without having met a child is told so once, if it asked for that.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashMap, HashTable};
use model::TraceId;

use crate::memory::{Memory, Reservation};

/// Spans that are kept at most; then the oldest go.
const SPANS_MAX: usize = 300_000;
/// Room for this many is always kept.
const ROOM_MIN: usize = 1000;
/// No parent.
const NONE: [u8; 8] = [0; 8];

/// A span, reduced to the fields needed for pairing.
#[derive(Debug)]
pub(crate) struct RecentSpan<H> {
    pub(crate) trace: TraceId,
    pub(crate) own: [u8; 8],
    /// Zeros: it has none, or has met it.
    pub(crate) parent: [u8; 8],
    /// When it came.
    pub(crate) arrived: Millis,
    /// Whether it serves or receives.
    pub(crate) serves: bool,
    /// Whether it is told when no child came.
    pub(crate) may_be_alone: bool,
    pub(crate) half: H,
}

/// On the monotonic clock. They wrap around after seven weeks, long after a span has gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Millis(u32);

impl Millis {
    pub(crate) fn new(time: Duration) -> Self {
        Self(time.as_millis() as u32)
    }

    /// Below zero if it was earlier.
    fn since(self, other: Self) -> i32 {
        self.0.wrapping_sub(other.0).cast_signed()
    }
}

/// The result of pairing spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome<'h, H> {
    /// A parent and its child.
    Paired(&'h H, &'h H),
    /// No child came.
    Alone {
        half: &'h H,
        /// The wait is not over, so a counterpart may still arrive.
        is_early: bool,
    },
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct RecentSpans<H> {
    /// In the order in which they came; the first one has the number `first`.
    spans: VecDeque<RecentSpan<H>>,
    first: u32,
    hasher: DefaultHashBuilder,
    /// Spans that went before their time because there were too many.
    dropped: u64,
    memory: Reservation,
}

impl<H> RecentSpans<H> {
    pub(crate) const BYTES: usize = size_of::<RecentSpan<H>>();

    pub(crate) fn new(memory: &Arc<Memory>) -> Self {
        Self {
            spans: VecDeque::new(),
            first: 0,
            hasher: DefaultHashBuilder::default(),
            dropped: 0,
            memory: memory.take_anyway(0),
        }
    }

    #[inline]
    pub(crate) fn push(&mut self, span: RecentSpan<H>) {
        self.spans.push_back(span);
    }

    /// The number of the next span.
    pub(crate) fn next_number(&self) -> u32 {
        self.first.wrapping_add(self.spans.len() as u32)
    }

    /// Whether the span of that number has gone.
    pub(crate) fn has_gone(&self, number: u32) -> bool {
        number.wrapping_sub(self.first).cast_signed() < 0
    }

    /// Whether [`Self::settle`] has to make room. To be asked after some were added.
    pub(crate) fn is_full(&mut self) -> bool {
        self.memory.resize(self.spans.len() * Self::BYTES);
        self.spans.len() > SPANS_MAX || !self.memory.fits()
    }

    /// Lets parents and children meet, and those go whose time is over. `is_pair` says whether a parent and its child are told:
    /// only then the parent is not alone.
    pub(crate) fn settle(
        &mut self,
        now: Duration,
        wait: Duration,
        is_pair: impl Fn(&H, &H) -> bool,
        mut done: impl FnMut(TraceId, Outcome<'_, H>),
    ) {
        let (now, wait) = (Millis::new(now), in_millis(wait));
        self.pair(wait, is_pair, &mut done);
        while self
            .spans
            .front()
            .is_some_and(|oldest| now.since(oldest.arrived) > wait)
            && let Some(oldest) = self.spans.pop_front()
        {
            self.first = self.first.wrapping_add(1);
            oldest.end(false, &mut done);
        }
        if self.is_full() {
            let kept = self.spans.len() / 2;
            self.drop_until(kept, &mut done);
        }
        self.give_room_back();
    }

    /// Pairs the spans one last time and removes them all.
    pub(crate) fn finish(
        &mut self,
        wait: Duration,
        is_pair: impl Fn(&H, &H) -> bool,
        mut done: impl FnMut(TraceId, Outcome<'_, H>),
    ) {
        self.pair(in_millis(wait), is_pair, &mut done);
        self.drop_until(0, &mut done);
        self.give_room_back();
    }

    fn drop_until(&mut self, kept: usize, mut done: impl FnMut(TraceId, Outcome<'_, H>)) {
        while self.spans.len() > kept
            && let Some(oldest) = self.spans.pop_front()
        {
            self.first = self.first.wrapping_add(1);
            self.dropped += u64::from(oldest.may_be_alone || oldest.parent != NONE);
            oldest.end(true, &mut done);
        }
    }

    fn pair(&mut self, wait: i32, is_pair: impl Fn(&H, &H) -> bool, mut done: impl FnMut(TraceId, Outcome<'_, H>)) {
        let (spans, hasher) = (&mut self.spans, &self.hasher);
        let mut index: HashTable<u32> = HashTable::with_capacity(spans.len());
        // Spans that have the id of another one, by that one's position.
        let mut twins: HashMap<usize, usize> = HashMap::new();
        for at in 0..spans.len() {
            let key = spans[at].key();
            let is_same = |known: &u32| spans[*known as usize].key() == key;
            let rehash = |known: &u32| hash_of(hasher, spans[*known as usize].key());
            match index.entry(hash_of(hasher, key), is_same, rehash) {
                Entry::Vacant(place) => {
                    place.insert(at as u32);
                }
                Entry::Occupied(known) => {
                    let known = *known.get() as usize;
                    if spans[known].serves != spans[at].serves && !twins.contains_key(&known) {
                        twins.insert(known, at);
                        continue;
                    }
                    // In a request that was sent again with others.
                    let again = &mut spans[at];
                    (again.parent, again.may_be_alone) = (NONE, false);
                }
            }
        }
        for at in 0..spans.len() {
            let child = &spans[at];
            if child.parent == NONE {
                continue;
            }
            let find = |key| index.find(hash_of(hasher, key), |known| spans[*known as usize].key() == key);
            let with_twin = |found: &u32| {
                let found = *found as usize;
                (found, twins.get(&found).copied())
            };
            let mut found = None;
            if !twins.is_empty() && child.serves {
                let own = find(child.key()).map(with_twin);
                found = own.and_then(|(one, other)| other.map(|other| if one == at { other } else { one }));
            }
            let found = found.or_else(|| {
                let (one, other) = find((child.trace, child.parent)).map(with_twin)?;
                Some(other.filter(|other| spans[*other].serves).unwrap_or(one))
            });
            // No span is its own parent.
            let Some(found) = found.filter(|found| *found != at) else {
                continue;
            };
            let parent = &spans[found];
            if child.arrived.since(parent.arrived).saturating_abs() > wait {
                continue;
            }
            if is_pair(&parent.half, &child.half) {
                done(child.trace, Outcome::Paired(&parent.half, &child.half));
                spans[found].may_be_alone = false;
            }
            spans[at].parent = NONE;
        }
    }

    /// Memory is charged per span, so the capacity must not exceed the length many times over.
    fn give_room_back(&mut self) {
        let room = self.spans.len().max(ROOM_MIN) * 2;
        if self.spans.capacity() > room * 2 {
            self.spans.shrink_to(room);
        }
        self.memory.resize(self.spans.len() * Self::BYTES);
    }

    /// Spans evicted before their pairing was settled.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }
}

impl<H> RecentSpan<H> {
    fn key(&self) -> (TraceId, [u8; 8]) {
        (self.trace, self.own)
    }

    fn end(&self, is_early: bool, mut done: impl FnMut(TraceId, Outcome<'_, H>)) {
        if self.may_be_alone {
            let half = &self.half;
            done(self.trace, Outcome::Alone { half, is_early });
        }
    }
}

fn in_millis(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}

/// As numbers, because byte strings take longer.
fn hash_of(hasher: &DefaultHashBuilder, (trace, span): (TraceId, [u8; 8])) -> u64 {
    hasher.hash_one((u128::from_ne_bytes(trace.0), u64::from_ne_bytes(span)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const WAIT: Duration = Duration::from_secs(10);

    /// A span that comes at some second, with its own id and its parent's. It is named by its position.
    type Coming = (u64, u8, u8);

    fn recent((second, id, parent): Coming, half: usize) -> RecentSpan<usize> {
        RecentSpan {
            trace: TraceId([1; 16]),
            own: [id; 8],
            parent: [parent; 8],
            arrived: Millis::new(Duration::from_secs(second)),
            serves: false,
            may_be_alone: true,
            half,
        }
    }

    /// The outcomes for spans, which are settled after each of `settled`. Every parent and child form a pair.
    fn run(coming: &[Coming], settled: &[bool]) -> Vec<String> {
        let memory = Memory::new(usize::MAX);
        let mut spans = RecentSpans::new(&memory);
        let mut told = Vec::new();
        let mut note = |_, outcome: Outcome<'_, usize>| {
            told.push(match outcome {
                Outcome::Paired(parent, child) => format!("{parent}>{child}"),
                Outcome::Alone { half, is_early } => format!("{half}{}", if is_early { "?" } else { "." }),
            });
        };
        for (name, one) in coming.iter().enumerate() {
            let now = Duration::from_secs(one.0);
            spans.push(recent(*one, name));
            if settled.get(name).copied().unwrap_or_default() {
                spans.settle(now, WAIT, |_, _| true, &mut note);
            }
        }
        spans.settle(Duration::from_secs(1000), WAIT, |_, _| true, &mut note);
        assert!(spans.spans.is_empty() && memory.bytes() == 0);
        told.sort();
        told
    }

    #[test]
    fn parents_and_children_meet_within_their_time_in_either_order() {
        for (coming, expected) in [
            (&[(0, 1, 0), (10, 2, 1)][..], &["0>1", "1."][..]),
            (&[(0, 2, 1), (10, 1, 0)], &["0.", "1>0"]),
            (&[(0, 1, 0), (11, 2, 1)], &["0.", "1."]),
            (&[(0, 2, 1), (11, 1, 0)], &["0.", "1."]),
            (&[(0, 1, 0), (1, 2, 1), (9, 3, 1)], &["0>1", "0>2", "1.", "2."]),
            // Each of them came twice.
            (&[(0, 1, 0), (1, 2, 1), (2, 1, 0), (3, 2, 1)], &["0>1", "1."]),
            // The span is its own parent.
            (&[(0, 1, 1)], &["0."]),
        ] {
            for settled in [&[][..], &[true; 4], &[false, true]] {
                assert_eq!(run(coming, settled), expected, "{coming:?} {settled:?}");
            }
        }
    }

    #[test]
    fn client_and_server_may_share_an_id() {
        let as_server = |span| RecentSpan { serves: true, ..span };
        for is_server_first in [false, true] {
            let mut spans = RecentSpans::new(&Memory::new(usize::MAX));
            let mut both = [recent((0, 1, 9), 1), as_server(recent((0, 1, 9), 2))];
            if is_server_first {
                both.reverse();
            }
            both.into_iter().for_each(|span| spans.push(span));
            spans.push(recent((0, 3, 1), 3));
            let mut pairs = Vec::new();
            for _ in 0..2 {
                spans.settle(
                    WAIT,
                    WAIT,
                    |_, _| true,
                    |_, outcome| {
                        if let Outcome::Paired(parent, child) = outcome {
                            pairs.push((*parent, *child));
                        }
                    },
                );
            }
            pairs.sort_unstable();
            assert_eq!(pairs, [(1, 2), (2, 3)]);
        }
    }

    proptest! {
        /// Each has its own id, so a list of all pairs is right.
        #[test]
        fn outcomes_are_those_of_a_naive_list(
            steps in proptest::collection::vec((0u64..4, 0u8..20, any::<bool>()), 0..20),
        ) {
            let (mut now, mut coming, mut settled) = (0, Vec::new(), Vec::new());
            for (id, (seconds, parent, is_settled)) in (1u8..).zip(steps) {
                now += seconds;
                coming.push((now, id, parent));
                settled.push(is_settled);
            }
            let mut expected = Vec::new();
            for (name, (at, id, _)) in coming.iter().enumerate() {
                let is_child = |(other, own, parent): &Coming| parent == id && own != id && at.abs_diff(*other) <= 10;
                let children: Vec<usize> = (0..coming.len()).filter(|child| is_child(&coming[*child])).collect();
                expected.extend(children.iter().map(|child| format!("{name}>{child}")));
                if children.is_empty() {
                    expected.push(format!("{name}."));
                }
            }
            expected.sort();
            prop_assert_eq!(run(&coming, &settled), expected);
        }
    }

    #[test]
    fn the_oldest_go_when_there_is_no_room() {
        let mut spans = RecentSpans::new(&Memory::new(4 * RecentSpans::<usize>::BYTES));
        for id in 1..=6 {
            spans.push(recent((10, id, 0), id.into()));
        }
        assert!(spans.is_full());
        let mut gone = Vec::new();
        spans.settle(
            WAIT,
            WAIT,
            |_, _| true,
            |_, outcome| {
                let Outcome::Alone { half, is_early: true } = outcome else {
                    panic!("{outcome:?}")
                };
                gone.push(*half);
            },
        );
        assert_eq!((gone, spans.dropped(), spans.spans.len()), (vec![1, 2, 3], 3, 3));
        assert!(spans.has_gone(2) && !spans.has_gone(3) && spans.next_number() == 6);
    }

    #[test]
    fn room_of_busier_times_is_given_back() {
        let mut spans = RecentSpans::new(&Memory::new(usize::MAX));
        for n in 0..50_000 {
            spans.push(recent((if n < 49_900 { 0 } else { 10 }, 1, 0), n));
        }
        spans.settle(Duration::from_secs(15), WAIT, |_, _| true, |_, _| {});
        assert_eq!(spans.spans.len(), 100);
        assert!(spans.spans.capacity() < 10_000);
    }
}
